//! Compares the [digests](crate::StateMachine::digest) of the leaders' state machines, so that a machine that is not
//! deterministic is noticed. It only reports: a digest is the application's code, and a bug in it must not stop a
//! cluster.
//!
//! Digests can be compared only at one place in the log. The primary picks the end of its log, sends all decrees before
//! it, and then asks the other leaders for a digest there. The question usually arrives before any later decree, so this
//! works under load too. A leader that has passed the instance misses the round.
//!
//! An idle primary keeps asking for the same instance. Only a leader that has restarted computes its digest again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError};

use super::outbox::{Outbox, Parcel};
use super::view::{Soundness, View};
use crate::env::buggify::{Limit, Site};
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::paxos::{AnyStateMachine, Instance, Invariants, holds};
use crate::status::{HealthState, MachineDigest, Report, RoleFinding, StatusRequest, topic};

/// The time between two questions of the primary, and the time for which a leader waits for the others' digests.
const INTERVAL: Limit<Duration> =
    Limit::new(Duration::from_secs(2), Site::FrequentDigests, Duration::from_millis(200));

/// The pause after a digest is this many times as long as the digest has taken.
const PAUSE_FACTOR: u32 = 100;

/// A digest that a background thread is computing.
#[derive(Debug)]
struct Job {
    at: Instance,
    /// The digest, and the time that it has taken.
    result: Receiver<(Result<Option<u64>, String>, Duration)>,
}

/// By default, it computes no digests.
#[derive(Debug, Default)]
pub struct Digests {
    /// False once the state machine is known to have no digests.
    is_enabled: bool,
    /// The instance that the primary has asked for, until this leader's log reaches it.
    wanted: Option<Instance>,
    job: Option<Job>,
    own: Option<MachineDigest>,
    /// The last digest of each other leader.
    peers: BTreeMap<Party, MachineDigest>,
    /// When to stop waiting for the digests of the remaining peers.
    compare_at: Option<Instant>,
    next_question: Option<Instant>,
    /// A primary begins no new round before this time.
    next_round: Option<Instant>,
    /// The result of the last comparison, if this leader was not in the majority.
    mismatch: Option<RoleFinding>,
    /// Why the last digest could not be computed.
    failure: Option<String>,
}

impl Digests {
    /// Creates the service for a state machine that has not applied anything yet.
    pub fn new(initial: &AnyStateMachine) -> Self {
        // Cloning a large state may take long, so a machine in memory is asked while it is still empty.
        let is_on_disk = initial.has_applied().is_some();
        let is_enabled = is_on_disk || initial.digest_job().and_then(|job| job()) != Ok(None);
        Digests { is_enabled, ..Digests::default() }
    }

    /// Handles the primary's question for the digest at this instance.
    pub(super) fn on_request(&mut self, at: Instance, view: View<'_>, out: &mut Outbox) {
        if self.own.is_some_and(|own| own.at == at) {
            self.broadcast(view, out);
        } else if self.is_enabled && view.takes_part {
            self.wanted = Some(at);
            self.after_step(view);
        }
    }

    pub(super) fn on_digest(&mut self, from: Party, digest: MachineDigest, view: View<'_>) {
        self.peers.insert(from, digest);
        self.forget_former_members(view);
        self.compare_if_complete(view);
    }

    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        self.peers.retain(|peer, _| view.other_leaders().any(|leader| leader == *peer));
    }

    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        let are_members = self.peers.keys().all(|peer| view.has_role(*peer));
        holds(are_members, "the digest of a former member is kept")?;
        let end = view.end();
        holds(self.wanted.is_none_or(|at| end < at), "a digest is wanted that the log has passed")?;
        let mut begun = self.own.iter().map(|own| own.at).chain(self.job.iter().map(|job| job.at));
        holds(begun.all(|at| at <= end), "a digest is ahead of the log")
    }

    /// Begins the digest that the primary has asked for, if the log ends at its instance now.
    #[inline]
    pub(super) fn after_step(&mut self, view: View<'_>) {
        if let Some(at) = self.wanted.take_if(|at| *at <= view.end())
            && at == view.end()
        {
            self.begin(view);
        }
    }

    /// Takes the result of the background thread, and lets a primary ask the other leaders.
    pub(super) fn poll(&mut self, soundness: Soundness, view: View<'_>, out: &mut Outbox) {
        if !self.is_enabled {
            return;
        }
        if self.compare_at.is_some_and(|at| at <= view.now) {
            self.compare(view);
        }
        self.finish(view, out);
        let is_current = view.leader().is_some_and(|leader| leader.is_current());
        if is_current && soundness == Soundness::Sound && self.next_question <= Some(view.now) {
            self.next_question = Some(view.now + view.limit(INTERVAL));
            self.ask(view, out);
        }
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = RoleFinding> {
        let failure = self.failure.as_ref().map(|why| {
            let words = format!("its state machine gives no digest, so nobody compares it: {why}");
            RoleFinding::new(topic::STATE, "no-digest", HealthState::Degraded, words)
        });
        self.mismatch.clone().into_iter().chain(failure)
    }

    fn ask(&mut self, view: View<'_>, out: &mut Outbox) {
        if view.other_leaders().next().is_none() {
            self.mismatch = None;
            return;
        }
        let has_changed = self.own.is_none_or(|own| own.at != view.end());
        if has_changed && self.next_round <= Some(view.now) {
            self.begin(view);
        }
        let running = self.job.as_ref().map(|job| job.at);
        let Some(at) = running.or(self.own.map(|own| own.at)) else { return };
        // Decrees that are held back would arrive together with later ones, and the followers would pass `at`.
        out.is_urgent = true;
        for leader in view.other_leader_ids() {
            out.send(leader, Parcel::StatusRequest(StatusRequest::MachineDigest(at)));
        }
        if running.is_none() {
            self.broadcast(view, out);
        }
    }

    /// Starts to compute the digest at the end of the log, unless an earlier one is unfinished.
    fn begin(&mut self, view: View<'_>) {
        let Some(leader) = view.leader() else { return };
        let machine = leader.executor().machine();
        if self.job.is_some() || machine.is_ahead_of(view.end()) {
            return;
        }
        let job = machine.digest_job();
        let environment = view.environment.clone();
        let work = move || {
            let began = environment.now();
            let digest = job.and_then(|job| job());
            (digest, environment.now().saturating_duration_since(began))
        };
        match view.environment.in_background("synod-digest", work) {
            Ok(result) => self.job = Some(Job { at: view.end(), result }),
            Err(error) => self.failure = Some(error.to_string()),
        }
    }

    fn finish(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(job) = &self.job else { return };
        if view.environment.is_thread_late() {
            return;
        }
        let at = job.at;
        let (digest, took) = match job.result.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Disconnected) => (Err("it has panicked".to_owned()), Duration::ZERO),
        };
        self.job = None;
        self.next_round = Some(view.now + took * PAUSE_FACTOR);
        match digest {
            Ok(Some(digest)) => {
                // A leader that is down must not keep the last round from ever being compared.
                self.compare(view);
                self.own = Some(MachineDigest { at, digest });
                self.failure = None;
                self.compare_at = Some(view.now + view.limit(INTERVAL).max(took));
                self.broadcast(view, out);
                self.compare_if_complete(view);
            }
            Ok(None) => *self = Digests::default(),
            Err(why) => self.failure = Some(why),
        }
    }

    fn broadcast(&self, view: View<'_>, out: &mut Outbox) {
        let Some(own) = self.own else { return };
        for leader in view.other_leader_ids() {
            out.send(leader, Parcel::Report(Report::MachineDigest(own)));
        }
    }

    /// Compares once all peers have answered, or the wait for them is over. Before that, a sound leader that has only
    /// heard from a diverged one would blame itself.
    fn compare_if_complete(&mut self, view: View<'_>) {
        let Some(own) = self.own else { return };
        let has_answered = |peer| self.peers.get(&peer).is_some_and(|digest| digest.at == own.at);
        if self.compare_at.is_none() || view.other_leaders().all(has_answered) {
            self.compare(view);
        }
    }

    /// Compares the digests of one instance. Without any, the last result stays.
    fn compare(&mut self, view: View<'_>) {
        self.compare_at = None;
        let Some(own) = self.own else { return };
        let comparable = self.peers.iter().filter(|(_, digest)| digest.at == own.at);
        let (equal, different): (Vec<_>, Vec<_>) =
            comparable.partition(|(_, digest)| **digest == own);
        if equal.is_empty() && different.is_empty() {
            return;
        }
        if equal.len() + 1 > different.len() {
            self.mismatch = None;
            return;
        }
        let names = Names::of(view.membership());
        let others: Vec<String> = different.iter().map(|(peer, _)| names.party(**peer)).collect();
        let words = format!(
            "has another state than {} before instance {}, after the same commands: the state machine is not \
             deterministic, or its files were changed. It still serves. Read \"A member has another state\" in \
             docs/recovery.md",
            others.join(" and "),
            own.at
        );
        self.mismatch =
            Some(RoleFinding::new(topic::STATE, "differs", HealthState::Inconsistent, words));
    }
}
