//! The checkers of a run. Each owns its state, and only reads the cluster.
//!
//! | checker | checks |
//! | --- | --- |
//! | [`steps`] | each step of an actor, against the model's properties and the proved specification |
//! | [`messages`], [`trimming`] | an actor hears only what was sent, and the log is trimmed only below enough snapshots |
//! | [`delivery`] | what an actor sends again and again is heard, as the proof of progress assumes |
//! | [`order`] | a leader queues commands in the order of their arrival, as that proof assumes too |
//! | [`turns`] | a role keeps its invariants and bounds, and rests when it has nothing to do |
//! | [`states`] | an actor takes nothing back, and its state machine follows from its log |
//! | [`disks`], [`files`] | a role that starts from a copy of its disk finds all that it relies on, old files go, and damaged ones are not offered |
//! | [`ledger`], [`store`] | each state is the one that the log gives, and the store's replies are those of a plain map |
//! | [`quota`] | a primary takes nothing beyond a quota |
//! | [`refusals`], [`answers`] | what clients are told is true |
//! | [`metrics`] | a role's metrics are fresh, and no counter falls |
//! | [`progress`], [`quorums`] | while a quorum is sound, clients are served within one bound |
//! | [`waste`] | under overload, the work and the bytes for each request that is done stay bounded |
//! | [`elections`] | nobody campaigns needlessly |
//! | [`convergence`] | after the last fault, all members come to the same state |

pub mod answers;
pub mod convergence;
pub mod delivery;
pub mod disks;
pub mod elections;
pub mod files;
pub mod ledger;
pub mod messages;
pub mod metrics;
pub mod order;
pub mod progress;
pub mod quorums;
pub mod quota;
pub mod refusals;
pub mod states;
pub mod steps;
pub mod store;
pub mod trimming;
pub mod turns;
pub mod waste;

use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;

use self::delivery::DeliveryChecker;
use self::disks::DiskChecker;
use self::elections::ElectionChecker;
use self::files::FileChecker;
use self::ledger::Ledger;
use self::messages::MessageChecker;
use self::metrics::MetricsChecker;
use self::order::OrderChecker;
use self::progress::ProgressChecker;
use self::quota::QuotaChecker;
use self::refusals::RefusalChecker;
use self::states::StateChecker;
use self::steps::{Cases, StepChecker};
use self::turns::TurnChecker;
use self::waste::WasteChecker;
use super::cluster::Cluster;
use super::cluster::environment::Time;
use super::cluster::turn::Turn;
use super::cluster::watched::Step;
use super::failure::{Failure, fail};
use crate::storage::disk_machine::OnDisk;

/// What the checkers must know about a run, beside its cluster.
#[derive(Clone, Debug, Default)]
pub struct Expectations {
    /// The queries by which the states of a user's machine are compared, or none to compare its snapshots. `None` for
    /// the key-value store.
    pub queries: Option<Arc<[Vec<u8>]>>,
    /// The size of the largest command, in bytes.
    pub largest_command: usize,
    /// The time in which the cluster is overloaded, and has no other trouble.
    pub steady_surge: Option<Range<Time>>,
}

#[derive(Debug)]
pub struct Checkers {
    pub expectations: Expectations,
    pub steps: StepChecker,
    pub messages: MessageChecker,
    pub delivery: DeliveryChecker,
    pub order: OrderChecker,
    pub turns: TurnChecker,
    pub states: StateChecker,
    pub disks: DiskChecker,
    pub files: FileChecker,
    pub ledger: Ledger,
    pub quota: QuotaChecker,
    pub refusals: RefusalChecker,
    pub metrics: MetricsChecker,
    pub progress: ProgressChecker,
    pub elections: ElectionChecker,
    pub waste: WasteChecker,
}

impl Checkers {
    /// `cases` are those that the checker of steps has checked in earlier runs.
    pub fn new(
        cluster: &Cluster,
        expectations: Expectations,
        cases: Vec<Cases>,
        random: Rng,
    ) -> Result<Self, Failure> {
        let founders = cluster.config.roster().map_err(Failure::new)?;
        Ok(Checkers {
            steps: StepChecker::new(founders, &cluster.past, cases),
            messages: MessageChecker::new(cluster),
            delivery: DeliveryChecker::default(),
            order: OrderChecker::default(),
            turns: TurnChecker::default(),
            states: StateChecker::default(),
            disks: DiskChecker::new(cluster, random),
            files: FileChecker::default(),
            ledger: Ledger::new(&cluster.past, expectations.queries.clone()),
            quota: QuotaChecker::new(cluster),
            refusals: RefusalChecker::default(),
            metrics: MetricsChecker::default(),
            progress: ProgressChecker::new(cluster, expectations.largest_command),
            elections: ElectionChecker::default(),
            waste: WasteChecker::new(expectations.steady_surge.clone()),
            expectations,
        })
    }

    /// Gives each step to `trace` before it is checked, so that a trace ends with the step that fails.
    pub fn check_turn(
        &mut self,
        cluster: &Cluster,
        turn: &mut Turn,
        mut trace: impl FnMut(&Step),
    ) -> Result<(), Failure> {
        let quota = self.quota.check(cluster, turn);
        let order = self.order.check(cluster, turn, &self.steps);
        for step in turn.steps.drain(..) {
            trace(&step);
            self.ledger.note_reads(&step.submitted);
            self.ledger.learn(&step.learned, cluster.now())?;
            self.steps.check(step)?;
        }
        quota?;
        order?;
        self.messages.check_turn(cluster, turn)?;
        self.delivery.observe(turn, cluster.now());
        self.turns.check(cluster, turn)?;
        self.elections.check(cluster, turn)?;
        self.waste.check_turn(cluster, turn)?;
        self.refusals.observe(cluster, turn);
        if turn.has_failed {
            return Ok(());
        }
        if let Some(leader) = cluster.role_at(turn.place).leader() {
            let (active, newest) = (turn.after.version, leader.executor().machine().version());
            if active > newest {
                fail!("a leader with version {newest} goes on in a log of version {active}");
            }
            let has_learned = turn.before.chosen < turn.after.chosen;
            if has_learned {
                self.ledger.check_sessions(leader, &cluster.config.limits)?;
            }
            // A machine on disk is not asked again for the answers to the commands that it has.
            let has_replayed = turn.number == 0 || has_learned && turn.before.is_machine_ahead;
            if has_replayed && leader.executor().machine().has_applied().is_some() {
                self.ledger.claim_answers(leader);
            }
        }
        self.states.check(cluster, turn)?;
        self.metrics.check(cluster, turn, &self.ledger)?;
        self.files.check(cluster, turn)?;
        self.disks.check_turn(cluster, turn)
    }

    /// Checks the states of all leaders and disks of a cluster that has [converged](convergence), and all states that
    /// anybody has seen during the run.
    pub fn check_states(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let end = self.ledger.end();
        for machine in cluster.leaders().map(|leader| leader.executor().machine()) {
            if let Some(Ok(own)) = OnDisk::of(machine).map(OnDisk::applied)
                && machine.has_applied() < Some(own)
            {
                fail!("a leader does not know that its machine on disk has the log before {own}");
            }
        }
        let log = convergence::first_at_primary(cluster)..end;
        for member in cluster.listed() {
            if let Some(rescued) = self.disks.check_member(cluster, member, log.clone())? {
                self.ledger.claim(rescued);
            }
        }
        for leader in cluster.leaders() {
            self.ledger.claim(ledger::Claim {
                by: "a leader".to_owned(),
                until: end,
                applied: Some(leader.executor().count()),
                machine: leader.executor().machine().clone(),
            });
        }
        let round_trip = cluster.settings.network.longest_round_trip();
        self.ledger.audit(cluster.new_state_machine(), round_trip)
    }
}
