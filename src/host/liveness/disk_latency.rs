//! Measures the disk latency of the cluster: the duration of disk syncs at this member and at its peers.
//!
//! Leaders extend their timeouts by the disk latency, so that they do not consider a member dead while it waits for its
//! disk. Safety never depends on time, but progress does. If a leader's timeout were shorter than a disk sync, the
//! leader would always give up before the answer arrives.
//!
//! Long timeouts also delay a failover, so slowness counts only while it lasts:
//!
//! - A single slow sync does not raise the estimate, because it may be a stall that is over. Two slow syncs do.
//! - Measurements expire. To keep the estimate current, an idle role (a leader or an acceptor) whose disk was slow
//!   **probes** the disk: now and then it makes a sync only to measure it.
//! - An acceptor with a slow disk announces that to the leaders. During each sync, its [keep-alive](super::keep_alive)
//!   thread repeats the announcement. So a second of silence is not due to the disk, and leaders then ignore the latency
//!   that the acceptor has reported. A primary (the elected leader) that hears no acceptor thus stops extending its timeout,
//!   and steps down.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use synod_paxos::{Invariants, holds};

use crate::bounded::BoundedQueue;
use crate::env::folder::SLOWEST;
use crate::host::outbox::{Outbox, Parcel};
use crate::host::view::View;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::status;
use crate::wire::Header;

/// An election timeout allows for this many syncs.
pub const ELECTION_SYNCS: u32 = 4;

/// The number of recent disk syncs that determine the latency.
const RECENT: usize = 8;

/// The age at which a measurement expires. It is long enough to measure the slowest supported disk twice.
const MAX_AGE: Duration = Duration::from_secs(25);

/// The latency of a disk whose measurements have expired. It is not zero, which stands for "never measured".
const MIN_LATENCY: Duration = Duration::from_micros(1);

/// If a disk's syncs take at least this long, an idle role keeps measuring the disk with extra syncs. Shorter syncs
/// cannot make a leader time out.
const SLOW: Duration = Duration::from_millis(100);

/// The pause between a slow sync and the next probe. A longer pause would delay a failover after the disks recover, because
/// timeouts stay extended until the next measurements.
const PAUSE_AFTER_SLOW: Duration = Duration::from_secs(1);
/// The pause between a fast sync and the next probe, while the estimate still says that the disk is slow. It is short for
/// the same reason: timeouts stay extended until enough fast syncs have lowered the estimate.
const PAUSE_AFTER_FAST: Duration = Duration::from_millis(100);

/// The disk latency that an acceptor has reported is ignored once the acceptor has sent nothing for this time.
const SILENCE: Duration = Duration::from_secs(1);

/// The interval at which the estimates of disk latency are recomputed, so that expired measurements drop out.
const REFRESH: Duration = Duration::from_millis(100);

/// The durations of disk syncs at this member, and the disk latencies that acceptors have reported.
#[derive(Clone, Debug)]
pub struct DiskLatency {
    epoch: u32,
    /// The size of the phase 1 quorum or of the phase 2 quorum, whichever is larger.
    quorum_size: usize,
    /// This member's recent disk syncs, with the newest last.
    syncs: BoundedQueue<Sample>,
    /// Flips with each sync. [`for_header`](Self::for_header) uses it to vary the reported latency, so that peers see
    /// each measurement as new.
    is_odd: bool,
    reports: BTreeMap<Party, Report>,
    /// The estimated disk latency of this member (`own`), and of the fastest quorum of acceptors (`quorum`). Both are
    /// cached, because they are read for every send.
    own: Duration,
    quorum: Duration,
    /// When `own` and `quorum` were computed; `None` if an acceptor's reported latency has changed since.
    refreshed_at: Option<Instant>,
    /// When to make the next extra sync that only measures the disk; `None` if no such sync is needed.
    next_probe: Option<Instant>,
    /// When this acceptor last told the leaders that its disk is slow; `None` while it is fast.
    announced_at: Option<Instant>,
}

impl Default for DiskLatency {
    fn default() -> Self {
        DiskLatency {
            epoch: 0,
            quorum_size: 0,
            syncs: BoundedQueue::new(RECENT),
            is_odd: false,
            reports: BTreeMap::new(),
            own: Duration::ZERO,
            quorum: Duration::ZERO,
            refreshed_at: None,
            next_probe: None,
            announced_at: None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    took: Duration,
    ended: Instant,
}

/// The disk latency that an acceptor has reported in the header of its last message.
#[derive(Clone, Copy, Debug)]
struct Report {
    latency: Duration,
    heard_at: Instant,
}

/// Includes acceptors that are being removed: they still vote on the log entries of the old membership.
fn has_acceptor(membership: &Membership, party: Party) -> bool {
    membership.roles.iter().any(|role| role.party == party && !role.is_leader())
}

/// Returns `latency`, unless its measurement has expired.
fn aged(latency: Duration, measured_at: Instant, now: Instant) -> Duration {
    if now < measured_at + MAX_AGE { latency } else { latency.min(MIN_LATENCY) }
}

/// Returns true if `value` is the `rank`-th lowest of the latencies. If there are fewer latencies, it must be the
/// highest, and if there are none, it must be zero.
fn has_rank(value: Duration, rank: usize, latencies: impl Iterator<Item = Duration>) -> bool {
    let mut all = 0;
    let mut lower = 0;
    let mut equal = 0;
    for latency in latencies {
        all += 1;
        lower += usize::from(latency < value);
        equal += usize::from(latency == value);
    }
    if all == 0 { value.is_zero() } else { (lower + 1..=lower + equal).contains(&rank.min(all)) }
}

impl Report {
    /// Returns the acceptor's disk latency as of `now`; `None` if the acceptor has stopped answering, or has saved
    /// nothing yet.
    fn current(&self, now: Instant) -> Option<Duration> {
        let latency = self.latency.min(SLOWEST);
        let is_silent = now >= self.heard_at + SILENCE;
        (!is_silent && !latency.is_zero()).then_some(latency)
    }
}

impl DiskLatency {
    /// Updates the estimates of disk latency, and schedules the next measurement. The host calls this after each send.
    pub fn update(&mut self, view: View<'_>) {
        self.follow(view.membership());
        self.refresh(view.now);
        // Do not measure until this role is admitted to the protocol: before that, nobody waits for its disk.
        self.next_probe = if view.is_admitted { self.probe_at() } else { None };
    }

    /// Switches to the acceptors and the quorum size of `membership`, if the membership has changed.
    fn follow(&mut self, membership: &Membership) {
        if self.quorum_size == 0 || self.epoch != membership.epoch.number {
            let (phase1, phase2) = membership.sizes();
            self.epoch = membership.epoch.number;
            self.quorum_size = phase1.max(phase2);
            self.reports.retain(|peer, _| has_acceptor(membership, *peer));
            self.refreshed_at = None;
        }
    }

    /// Records the disk latency that an acceptor reports in a message header. Ignores the headers of leaders, because
    /// nobody waits for a leader's disk.
    pub fn on_header(&mut self, header: &Header, view: View<'_>) {
        if has_acceptor(view.membership(), header.from) {
            let latency = Duration::from_millis(header.sync.into());
            self.add_report(header.from, latency, view.now);
        }
    }

    /// Announces to the leaders, at intervals, that this acceptor's disk is slow. Returns false, and sends nothing, unless
    /// this role is an admitted acceptor with a slow disk.
    pub fn announce(&mut self, view: View<'_>, out: &mut Outbox) -> bool {
        if self.own < SLOW || view.leader().is_some() || !view.is_admitted {
            self.announced_at = None;
        } else if self.announced_at.is_none_or(|at| view.now >= at + REFRESH) {
            self.announced_at = Some(view.now);
            for leader in view.other_leader_ids() {
                out.send(leader, Parcel::Report(status::Report::SlowDisk));
            }
        }
        self.is_announced()
    }

    pub fn is_announced(&self) -> bool {
        self.announced_at.is_some()
    }

    /// Records the disk latency that the acceptor `from` has reported.
    fn add_report(&mut self, from: Party, latency: Duration, now: Instant) {
        let before = self.reports.get(&from);
        let report = Report { latency, heard_at: now };
        let is_known = |before: &Report| {
            before.latency == latency && before.current(now) == report.current(now)
        };
        if !before.is_some_and(is_known) {
            self.refreshed_at = None;
        }
        self.reports.insert(from, report);
    }

    /// Records the duration of a sync of this member's disk. The sync has ended at `now`.
    pub fn add_own(&mut self, took: Duration, now: Instant) {
        // This role could not receive during the sync, so that time must not count as the silence of a peer.
        for report in self.reports.values_mut() {
            report.heard_at = now.min(report.heard_at + took);
        }
        self.syncs.push_evicting(Sample { took: took.min(SLOWEST), ended: now });
        self.is_odd.toggle();
        self.estimate(now);
    }

    fn refresh(&mut self, now: Instant) {
        if self.refreshed_at.is_none_or(|at| now >= at + REFRESH) {
            self.estimate(now);
        }
    }

    fn estimate(&mut self, now: Instant) {
        self.own = self.estimate_own(now);
        self.quorum = self.estimate_quorum(now);
        self.refreshed_at = Some(now);
    }

    /// Checks that the estimates of disk latency are recent, and agree with the measurements.
    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        self.syncs.invariants("too many syncs are remembered")?;
        let are_members = self.reports.keys().all(|peer| view.has_role(*peer));
        holds(are_members, "the disk of a former member counts")?;
        let refreshed_at = self.refreshed_at.filter(|at| began < *at + REFRESH);
        let at = refreshed_at.ok_or("the estimates of disks are outdated")?;

        let syncs = self.syncs.iter().map(|sync| aged(sync.took, sync.ended, at));
        let rank = self.syncs.len().saturating_sub(1).max(1);
        holds(has_rank(self.own, rank, syncs), "the own latency is not that of the recent syncs")?;
        let reports = self.reports.values().filter_map(|report| report.current(at));
        holds(
            has_rank(self.quorum, self.quorum_size, reports),
            "the latency is not that of a quorum",
        )
    }

    /// Returns the duration of the second slowest recent sync, so that one outlier is ignored. If there is only one
    /// sync so far, returns its duration.
    fn estimate_own(&self, now: Instant) -> Duration {
        let mut slowest = Duration::ZERO;
        let mut second = Duration::ZERO;
        for sync in self.syncs.iter() {
            let took = aged(sync.took, sync.ended, now);
            second = second.max(took.min(slowest));
            slowest = slowest.max(took);
        }
        if self.syncs.len() == 1 { slowest } else { second }
    }

    /// Returns the time that the fastest quorum of acceptors needs to save a record. If less than a quorum has reported
    /// a disk latency, returns the highest reported one.
    fn estimate_quorum(&self, now: Instant) -> Duration {
        let current = self.reports.values().filter_map(|report| report.current(now));
        let mut latencies: SmallVec<Duration, 8> = current.collect();
        latencies.sort_unstable();
        latencies.truncate(self.quorum_size);
        latencies.pop().unwrap_or_default()
    }

    /// Returns the latency of this member's disk; zero until it has been measured.
    pub fn own(&self) -> Duration {
        self.own
    }

    /// Returns the latency of this member's disk in milliseconds, as reported to peers in each message header.
    pub fn for_header(&self) -> u16 {
        // Round up, because 0 means that the member has saved nothing yet. The cast is safe: the latency is capped at a
        // value that fits into a u16.
        let millis = self.own.as_micros().div_ceil(1000) as u16;
        // Leaders let a report expire unless its latency or its count of journal entries changes, and a probe adds no
        // entry. So add a millisecond after every other sync, or the report of an idle, slow disk could expire.
        millis + u16::from(self.is_odd && self.own >= SLOW)
    }

    /// Returns the duration of this member's slowest recent disk sync, even if it is an outlier.
    pub fn slowest(&self) -> Duration {
        self.syncs.iter().map(|sync| sync.took).max().unwrap_or_default()
    }

    /// Returns the duration of this member's fastest recent sync; zero until there are [`ELECTION_SYNCS`] measurements.
    pub fn fastest(&self) -> Duration {
        if self.syncs.len() < ELECTION_SYNCS as usize {
            return Duration::ZERO;
        }
        self.syncs.iter().map(|sync| sync.took).min().unwrap_or_default()
    }

    /// Returns when to make an extra sync that only measures the disk; `None` if the disk is fast.
    pub fn next_probe(&self) -> Option<Instant> {
        self.next_probe
    }

    fn probe_at(&self) -> Option<Instant> {
        let last = self.syncs.back()?;
        if last.took >= SLOW {
            Some(last.ended + PAUSE_AFTER_SLOW)
        } else {
            (self.own >= SLOW).then(|| last.ended + PAUSE_AFTER_FAST)
        }
    }

    /// Returns the time that the fastest quorum of acceptors needs to save a record.
    pub fn of_quorum(&self) -> Duration {
        self.quorum
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::AcceptorId;

    use super::*;

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn of_three() -> DiskLatency {
        DiskLatency { quorum_size: 2, ..DiskLatency::default() }
    }

    fn acceptor(place: u8) -> Party {
        Party::Acceptor(AcceptorId(place))
    }

    fn quorum(latency: &mut DiskLatency, now: Instant) -> Duration {
        latency.refresh(now);
        latency.of_quorum()
    }

    #[test]
    fn it_takes_two_slow_syncs_to_set_the_estimate() {
        let mut latency = of_three();
        let now = Instant::now();
        assert_eq!(latency.own(), millis(0));
        for (took, own) in [(3, 3), (500, 3), (1, 3), (90_000, 500), (90_000, 5000)] {
            latency.add_own(millis(took), now);
            assert_eq!(latency.own(), millis(own));
        }
        (1..RECENT).for_each(|_| latency.add_own(millis(2), now));
        assert_eq!((latency.own(), latency.slowest()), (millis(2), SLOWEST));
    }

    #[test]
    fn old_syncs_do_not_count_and_do_not_confirm_a_new_outlier() {
        let mut latency = of_three();
        let start = Instant::now();
        (0..2).for_each(|_| latency.add_own(millis(500), start));
        latency.refresh(start + MAX_AGE);
        assert_eq!(latency.own(), MIN_LATENCY);
        latency.add_own(millis(500), start + MAX_AGE);
        assert_eq!(latency.own(), MIN_LATENCY);
    }

    #[test]
    fn a_disk_is_probed_until_it_is_fast_again() {
        let mut latency = of_three();
        let mut now = Instant::now();
        (0..2).for_each(|_| latency.add_own(SLOWEST, now));
        for _ in 0..10 {
            now = latency.probe_at().unwrap() + SLOWEST;
            latency.refresh(now);
            assert_eq!(latency.own(), SLOWEST, "the estimate has expired between two probes");
            latency.add_own(SLOWEST, now);
        }
        let recovered = now;
        while let Some(at) = latency.probe_at() {
            now = at;
            latency.add_own(millis(1), now);
        }
        assert_eq!(latency.own(), millis(1));
        assert!(now < recovered + PAUSE_AFTER_SLOW + Duration::from_secs(1));
    }

    /// One slow disk among three does not delay a quorum, but two slow disks do.
    #[test]
    fn a_leader_waits_as_long_as_a_quorum_takes() {
        let mut latency = of_three();
        let now = Instant::now();
        latency.add_own(millis(7), now);
        let cases = [
            (0, 3, 3),
            (0, 300, 300),
            (1, 0, 300),
            (1, 2, 300),
            (2, 4, 4),
            (1, 200, 200),
            (0, 70_000, 200),
        ];
        for (place, took, expected) in cases {
            latency.add_report(acceptor(place), millis(took), now);
            assert_eq!(quorum(&mut latency, now), millis(expected), "{place} {took}");
        }
    }

    #[test]
    fn an_acceptor_counts_only_while_it_is_heard_or_the_own_disk_explains_its_silence() {
        let mut latency = of_three();
        let start = Instant::now();
        for (place, took) in [(0, 1), (1, 1), (2, 3000)] {
            latency.add_report(acceptor(place), millis(took), start);
        }
        latency.add_own(millis(4000), start + millis(4000));
        let later = [4000, 4900, 5100].map(|at| quorum(&mut latency, start + millis(at)));
        assert_eq!(later, [1, 1, 0].map(millis));
    }

    #[test]
    fn the_report_of_a_disk_whose_probes_all_take_equally_long_does_not_expire() {
        let mut leader = of_three();
        let mut prober = of_three();
        let mut now = Instant::now();
        for _ in 0..10 {
            prober.add_own(SLOWEST, now);
            leader.add_report(acceptor(0), millis(prober.for_header().into()), now);
            assert_eq!(quorum(&mut leader, now), SLOWEST);
            now = prober.probe_at().unwrap() + SLOWEST;
        }
    }
}
