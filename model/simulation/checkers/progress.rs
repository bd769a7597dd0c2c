//! Checks the one bound on progress: while a [quorum](super::quorums) is sound and connected, nobody waits longer than
//! [`CONSTANT`] and [`ELECTION_TIMEOUTS`] election timeouts for an answer, or for a [true refusal](super::refusals).
//!
//! The bound has no term for faults that are over. Work counts as service in a few cases, where it is the only way to
//! serve: while no running leader with a ballot knows the whole log yet, and while more commands wait than the window
//! holds, or than the slowest state machine applies in a second. A reader is also served while its member applies a
//! backlog.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_paxos::Instance;

use super::ledger::Ledger;
use super::quorums::Quorums;
use crate::host::liveness::disk_latency::ELECTION_SYNCS;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Endpoint;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::member::Standing;
use crate::model::simulation::failure::{Failure, fail};

/// It covers the second for which a primary waits for a silent leader after a panic, and a client's pause before a retry.
pub const CONSTANT: Duration = Duration::from_secs(2);

/// A primary that hears nobody takes up to six to step down, and the campaign after it may fail once.
pub const ELECTION_TIMEOUTS: u32 = 10;

/// The time between two checks.
pub const INTERVAL: Duration = Duration::from_millis(50);

/// Somebody who waits for the cluster.
#[derive(Debug)]
pub struct Wait<'a> {
    pub who: Waiter<'a>,
    /// What it waits for, such as "a write".
    pub what: &'static str,
    /// The time of its oldest open request of this kind, or of its last answer if that is later.
    pub since: Time,
}

#[derive(Clone, Copy, Debug)]
pub enum Waiter<'a> {
    /// The client with this number. It can be served by a quorum of which it knows a leader.
    Client(u64, &'a Endpoint),
    /// The program beside this member. It can be served by a quorum that has the member, unless that is being removed.
    Reader(usize),
}

#[derive(Debug)]
pub struct ProgressChecker {
    quorums: Quorums,
    /// The end of the log at the last check, and the sum of the ends that leaders knew.
    log_end: Instance,
    known: u64,
    /// The last time at which work has counted as service.
    worked_at: Time,
    /// For each member, the end of what it has applied, and the last time at which it has got on with a backlog.
    backlogs: Vec<(Instance, Time)>,
    /// For each client, the last time at which it has waited and known no leader of a sound quorum.
    stranded_at: BTreeMap<u64, Time>,
    /// True if the bound applied to somebody at the last check.
    pub is_timing: bool,
    /// The longest wait while a quorum was sound.
    pub longest_wait: Duration,
}

/// Returns the longest time for which a leader waits for a heartbeat, with the syncs and the round trip of a campaign,
/// and one command of the state machine.
pub fn election_timeout(cluster: &Cluster) -> Duration {
    let timer = cluster.config.timing.election.as_ref().map_or(Duration::ZERO, |range| range.end);
    let settings = &cluster.settings;
    let work = ELECTION_SYNCS * settings.slowest_sync() + settings.slowest_apply();
    timer + work + settings.network.longest_round_trip()
}

pub fn bound(cluster: &Cluster) -> Duration {
    CONSTANT + ELECTION_TIMEOUTS * election_timeout(cluster)
}

/// Returns true if a command has panicked at the primary, and no majority has reached it. No answer would be safe, so the
/// primary waits for as long as a follower applies its log, as a failover to that follower would.
fn awaits_witness(cluster: &Cluster) -> bool {
    let primary = cluster.current_primary().and_then(|member| cluster.members[member].leader());
    let skipped = primary.map(|leader| &leader.executor().machine().skipped().instances);
    let Some(panic) = skipped.and_then(|instances| instances.last()) else { return false };
    let leaders = || cluster.listed().filter_map(|member| member.leader());
    let is_applying = leaders().any(|it| it.learner().has_backlog());
    let witnesses = leaders().filter(|it| it.learner().first_unchosen() > *panic).count();
    is_applying && 2 * witnesses <= cluster.listed().filter(|it| it.machine.has_leader).count()
}

impl ProgressChecker {
    pub(super) fn new(cluster: &Cluster, largest_command: usize) -> Self {
        ProgressChecker {
            quorums: Quorums::new(cluster, largest_command),
            log_end: Instance(0),
            known: 0,
            worked_at: Time::ZERO,
            backlogs: vec![(Instance(0), Time::ZERO); cluster.members.len()],
            stranded_at: BTreeMap::new(),
            is_timing: false,
            longest_wait: Duration::ZERO,
        }
    }

    /// Must be called at each [`INTERVAL`], and whenever a fault has begun or ended. `open_writes` is the number of
    /// commands for which clients wait.
    pub fn check(
        &mut self,
        cluster: &Cluster,
        ledger: &Ledger,
        waits: &[Wait<'_>],
        open_writes: usize,
    ) -> Result<(), Failure> {
        self.quorums.observe(cluster);
        if self.has_worked(cluster, ledger, open_writes) {
            self.worked_at = cluster.now();
        }
        self.follow_backlogs(cluster);
        self.is_timing = false;
        for wait in waits {
            let Some(sound_since) = self.servable_since(cluster, wait.who) else { continue };
            self.is_timing = true;
            let worked_at = match wait.who {
                Waiter::Reader(member) => self.worked_at.max(self.backlogs[member].1),
                Waiter::Client(..) => self.worked_at,
            };
            let waited = cluster.now() - wait.since.max(sound_since).max(worked_at);
            self.longest_wait = self.longest_wait.max(waited);
            if waited > bound(cluster) {
                let who = match wait.who {
                    Waiter::Client(number, _) => format!("client {number}"),
                    Waiter::Reader(member) => {
                        format!("a reader at {}", cluster.members[member].name)
                    }
                };
                fail!(
                    "a quorum has been sound since {sound_since:.3?}, and {who} has waited {waited:.1?} for {}",
                    wait.what
                );
            }
        }
        Ok(())
    }

    fn follow_backlogs(&mut self, cluster: &Cluster) {
        for (member, (end, worked_at)) in cluster.members.iter().zip(&mut self.backlogs) {
            let Some(learner) = member.leader().map(|leader| leader.learner()) else { continue };
            let has_applied =
                std::mem::replace(end, learner.first_unchosen()) < learner.first_unchosen();
            if has_applied && learner.has_backlog() && !member.machine.apply.is_zero() {
                *worked_at = cluster.now();
            }
        }
    }

    fn servable_since(&mut self, cluster: &Cluster, who: Waiter<'_>) -> Option<Time> {
        let (number, endpoint) = match who {
            Waiter::Reader(member) if cluster.members[member].standing != Standing::Listed => {
                return None;
            }
            Waiter::Reader(member) => return self.quorums.since(cluster, member),
            Waiter::Client(number, endpoint) => (number, endpoint),
        };
        let known = cluster.listed_roles().filter(|role| {
            role.leader().is_some()
                && role.me().is_some_and(|me| endpoint.knows(me.party(), role.place))
        });
        let sound_since = known
            .filter_map(|role| self.quorums.since(cluster, cluster.member_at(role.place)))
            .min();
        // A quorum may have been sound for long when a client first hears of its members.
        let stranded_at = self.stranded_at.entry(number).or_default();
        if sound_since.is_none() {
            *stranded_at = cluster.now();
        }
        Some(sound_since?.max(*stranded_at))
    }

    /// Returns true if the cluster has done work since the last check that counts as service.
    fn has_worked(&mut self, cluster: &Cluster, ledger: &Ledger, open_writes: usize) -> bool {
        let leaders = || cluster.members.iter().filter_map(|member| member.leader());
        let known = leaders().map(|leader| leader.learner().first_unchosen().0).sum();
        let has_learned = std::mem::replace(&mut self.known, known) < known;
        let has_chosen = std::mem::replace(&mut self.log_end, ledger.end()) < ledger.end();

        let end = ledger.end().max(cluster.past.end());
        // A paused primary cannot step down, and is of no more use to the others than a dead one.
        let running = cluster.members.iter().filter(|member| !member.is_paused());
        let mut with_ballot = running
            .filter_map(|member| member.leader())
            .filter(|leader| leader.stance().ballot().is_some());
        let is_catching_up = with_ballot.all(|leader| leader.learner().first_unchosen() < end);
        let queued =
            leaders().map(|leader| leader.unanswered(false).0).fold(open_writes, usize::max);
        let is_overloaded = queued as u64 > cluster.config.limits.window
            || cluster.settings.slowest_apply() * queued as u32 > CONSTANT / 2;
        (is_catching_up || awaits_witness(cluster)) && has_learned || is_overloaded && has_chosen
    }
}
