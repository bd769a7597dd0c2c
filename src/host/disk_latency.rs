//! Measures the disk latency of the cluster: the duration of disk syncs at this member and at its peers.
//!
//! Leaders extend their timeouts by the disk latency, so that they do not consider a member dead while it waits for its
//! disk. Safety never depends on time, but progress does. If a leader's timeout were shorter than a disk sync, the
//! leader would always give up before the answer arrives.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use super::view::View;
use crate::env::folder::SLOWEST;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::paxos::Timer;
use crate::wire::Header;

/// The number of recent disk syncs that determine the latency. A member's latency is the duration of its slowest recent
/// sync.
const RECENT: usize = 8;

/// An acceptor does not count any more if a slower one answers this much later than its disk explains.
const OVERTAKEN: Duration = Duration::from_secs(1);

/// The number of disk syncs by which an election timeout is extended.
pub const ELECTION_SYNCS: u32 = 4;

/// The durations of disk syncs at this member, and the disk latencies that acceptors have reported.
#[derive(Clone, Debug, Default)]
pub struct DiskLatency {
    epoch: u32,
    /// The number of acceptors in the larger of the two quorums.
    quorum_size: usize,
    /// The durations of this member's recent disk syncs, with the newest last.
    own: VecDeque<Duration>,
    /// Invariant: this is the longest of them.
    slowest: Duration,
    /// The latency that each acceptor reported last, and when.
    peers: BTreeMap<Party, (Duration, Instant)>,
}

impl DiskLatency {
    pub fn new(membership: &Membership) -> Self {
        let ((phase1, phase2), epoch) = (membership.sizes(), membership.epoch.number);
        DiskLatency { epoch, quorum_size: phase1.max(phase2), ..DiskLatency::default() }
    }

    /// Continues with the acceptors of the last epoch.
    pub fn follow(&mut self, membership: &Membership) {
        if self.epoch != membership.epoch.number {
            let DiskLatency { own, slowest, mut peers, .. } = std::mem::take(self);
            peers.retain(|peer, _| membership.acceptors().any(|role| role.party == *peer));
            *self = DiskLatency { own, slowest, peers, ..DiskLatency::new(membership) };
        }
    }

    /// Notes the latency in the header of an acceptor. One that is leaving still decides its epoch.
    pub(super) fn hear(&mut self, header: &Header, view: View<'_>) {
        if view.membership().roles.iter().any(|it| it.party == header.from && !it.is_leader()) {
            self.add_peer(header.from, Duration::from_millis(header.sync.into()), view.now);
        }
    }

    pub fn add_own(&mut self, took: Duration) {
        if self.own.len() == RECENT {
            self.own.pop_front();
        }
        self.own.push_back(took.min(SLOWEST));
        self.slowest = self.own.iter().copied().max().unwrap_or_default();
    }

    /// The duration of this member's slowest recent disk sync.
    pub fn own(&self) -> Duration {
        self.slowest
    }

    /// The duration of this member's fastest recent disk sync; zero until there are [`ELECTION_SYNCS`] measurements.
    pub fn fastest(&self) -> Duration {
        let is_measured = self.own.len() >= ELECTION_SYNCS as usize;
        self.own.iter().copied().min().filter(|_| is_measured).unwrap_or_default()
    }

    /// Stores the disk latency that an acceptor has reported. No role waits for a leader's disk.
    pub fn add_peer(&mut self, from: Party, took: Duration, now: Instant) {
        let took = took.min(SLOWEST);
        // Otherwise a fast acceptor that is gone keeps the timeouts too short for the quorum that is left.
        self.peers.retain(|_, (other, at)| {
            *other >= took || now < *at + took * ELECTION_SYNCS + OVERTAKEN
        });
        self.peers.insert(from, (took, now));
    }

    /// The time that the fastest quorum of acceptors needs to save a record. Until a quorum of acceptors has reported
    /// its latencies, this is the highest that is known. A leader that catches up with an earlier epoch asks only some
    /// of them.
    pub fn quorum(&self) -> Duration {
        // An acceptor that has saved nothing yet reports zero.
        let known = self.peers.values().map(|(took, _)| *took).filter(|took| !took.is_zero());
        let mut all: Vec<Duration> = known.collect();
        all.sort_unstable();
        let last = self.quorum_size.checked_sub(1).and_then(|last| all.get(last)).copied();
        last.unwrap_or_else(|| all.into_iter().fold(self.own(), Duration::max))
    }

    /// The duration of a timer, extended by the disk latency if the timer covers a disk sync.
    pub fn extend(&self, timer: Timer, Range { start, end }: Range<Duration>) -> Range<Duration> {
        let more = match timer {
            // A member receives nothing while its own disk is busy.
            Timer::Election => self.quorum().max(self.own()) * ELECTION_SYNCS,
            Timer::Resend => self.quorum(),
            Timer::Heartbeat | Timer::Propose | Timer::Handover => Duration::ZERO,
            Timer::Retry | Timer::GiveUp | Timer::Idle => Duration::ZERO,
            Timer::Snapshot | Timer::HandoverTo(_) | Timer::Flush => Duration::ZERO,
        };
        start + more..end + more
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::AcceptorId;

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_slowest_of_the_recent_syncs_counts() {
        let mut latency = DiskLatency { quorum_size: 2, ..DiskLatency::default() };
        assert_eq!(latency.own(), millis(0));
        for (took, slowest) in [(3, 3), (500, 500), (1, 500), (90_000, 5000)] {
            latency.add_own(millis(took));
            assert_eq!(latency.own(), millis(slowest));
        }
        (0..RECENT).for_each(|_| latency.add_own(millis(2)));
        assert_eq!(latency.own(), millis(2), "older syncs do not count");
    }

    /// One slow disk among three does not delay a quorum, but two slow disks do.
    #[test]
    fn a_leader_waits_as_long_as_a_quorum_takes() {
        let mut latency = DiskLatency { quorum_size: 2, ..DiskLatency::default() };
        let now = Instant::now();
        latency.add_own(millis(7));
        let cases = [
            (0, 3, 7),
            (0, 300, 300),
            (1, 0, 300),
            (1, 2, 300),
            (2, 4, 4),
            (1, 200, 200),
            (0, 70_000, 200),
        ];
        for (acceptor, took, expected) in cases {
            latency.add_peer(Party::Acceptor(AcceptorId(acceptor)), millis(took), now);
            assert_eq!(latency.quorum(), millis(expected), "{acceptor} {took}");
        }

        let election = latency.extend(Timer::Election, millis(120)..millis(240));
        assert_eq!(election, millis(920)..millis(1040));
        let resend = latency.extend(Timer::Resend, millis(20)..millis(25));
        assert_eq!(resend, millis(220)..millis(225));
        let heartbeat = millis(30)..millis(38);
        assert_eq!(latency.extend(Timer::Heartbeat, heartbeat.clone()), heartbeat);
    }
}
