//! Keeps a primary from getting far ahead of followers whose state machines are slower than its own.
//!
//! A leader's **backlog** is the commands that it knows to be chosen, and has not applied yet. A new primary
//! serves only once it has applied its backlog. So if all followers have a long one, a failover is a long outage.
//!
//! A follower with a lasting backlog measures how many log entries it applies in [`TARGET`], and reports this **window**
//! to the primary, like the receive window of TCP. The primary takes a new command only if it fits into the windows of a
//! majority of the leaders. A follower that reports nothing counts as keeping up, so one that is down holds nothing back.
//!
//! Holding commands back only delays them, so the Paxos protocol need not know of it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_paxos::{Instance, Invariants, LeaderId, Stance, holds};

use crate::host::outbox::{Outbox, Parcel};
use crate::host::view::View;
use crate::membership::party::Party;
use crate::status::{BacklogReport, HealthState, Report, RoleFinding, topic};

/// The longest time that a follower should need to apply its backlog.
const TARGET: Duration = Duration::from_secs(1);

/// A backlog must last this long before the follower measures its window. A shorter one is a burst.
const MEASUREMENT: Duration = Duration::from_millis(300);

/// The smallest window, in log entries. Even a follower whose commands take very long to apply then has the next one
/// ready, and need not pause.
const MIN_WINDOW: u64 = 4;

/// A window is forgotten this long after its measurement.
const WINDOW_AGE: Duration = Duration::from_millis(1500);

/// The interval between the reports of a follower.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// The primary forgets a follower's last report after this time.
const REPORT_AGE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub struct Backlog {
    /// When the current measurement began, with the end of the applied log then; `None` without a backlog.
    measurement: Option<(Instant, Instance)>,
    /// This leader's window, and when it was measured; `None` if it keeps up.
    window: Option<(u64, Instant)>,
    reported_at: Option<Instant>,
    /// What this primary knows of its slow followers.
    followers: BTreeMap<LeaderId, Follower>,
}

#[derive(Clone, Copy, Debug)]
struct Follower {
    report: BacklogReport,
    heard_at: Instant,
    /// The end of the primary's log, and the end of what the follower had applied, when the primary began to pace the log
    /// for it.
    start: (Instance, Instance),
}

impl Follower {
    fn new(report: BacklogReport, end: Instance, now: Instant) -> Self {
        Follower { report, heard_at: now, start: (end, report.applied) }
    }

    /// Takes the follower's next report. `end` is the end of the primary's log.
    fn update(&mut self, report: BacklogReport, end: Instance, now: Instant) {
        // After a restart, a follower applies its log again, so `applied` goes back.
        let has_restarted = report.applied < self.report.applied;
        (self.report, self.heard_at) = (report, now);
        // The log passes the limit if the window shrinks, if other followers have room, or if the primary had a backlog
        // itself. Writes wait while the follower makes up for a small excess. For a large one, that would be an outage.
        let is_overtaken = end > self.limit().plus(report.window / 2);
        if has_restarted || is_overtaken {
            *self = Follower::new(report, end, now);
        }
    }

    /// Returns the log position below which this follower has room for new commands.
    ///
    /// By its window alone, a follower that is far behind would have no room for a long time, and blocking writes for
    /// that long would be an outage too. So the log may also grow by one entry for every two that the follower has
    /// applied since the start. Its backlog then shrinks while the cluster still serves.
    fn limit(&self) -> Instance {
        let BacklogReport { applied, window } = self.report;
        let (end, applied_at_start) = self.start;
        let since = applied.0.saturating_sub(applied_at_start.0);
        applied.plus(window).max(end.plus(1 + since / 2))
    }
}

/// Returns where a primary's log will end once it has applied the commands that it has taken.
fn end_with_pending(view: View<'_>) -> Instance {
    let pending = view.leader().map_or(0, |leader| leader.unanswered(false).0);
    view.end().plus(pending as u64)
}

/// The side of a follower.
impl Backlog {
    /// Measures this leader's window, reports it to the primary, and forgets old reports of others.
    pub fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        self.measure(leader.learner().has_backlog(), view.end(), view.now);
        if !self.followers.is_empty() {
            let is_primary = view.is_primary();
            self.followers.retain(|leader, follower| {
                is_primary
                    && view.now < follower.heard_at + REPORT_AGE
                    && view.has_role(Party::Leader(*leader))
            });
        }
        let (Some((window, _)), Stance::Follower(Some(primary))) = (self.window, leader.stance())
        else {
            return;
        };
        let primary = Party::Leader(*primary);
        if self.reported_at.is_none_or(|at| view.now >= at + REPORT_INTERVAL)
            && view.has_role(primary)
            && let Some(primary) = primary.id()
        {
            self.reported_at = Some(view.now);
            let report = BacklogReport { applied: view.end(), window };
            out.send(primary, Parcel::Report(Report::Backlog(report)));
        }
    }

    fn measure(&mut self, has_backlog: bool, applied: Instance, now: Instant) {
        if let Some((began, from)) = self.measurement
            && now >= began + MEASUREMENT
        {
            let rate = applied.0.saturating_sub(from.0) as f64 / (now - began).as_secs_f64();
            let window = MIN_WINDOW.max((rate * TARGET.as_secs_f64()) as u64);
            self.window = Some((window, now));
            self.measurement = None;
        }
        if has_backlog {
            self.measurement.get_or_insert((now, applied));
        } else {
            self.measurement = None;
        }
        self.window.take_if(|(_, measured_at)| now >= *measured_at + WINDOW_AGE);
    }

    /// Returns true if this leader has lately had a lasting backlog.
    pub fn is_slow(&self) -> bool {
        self.window.is_some()
    }

    /// Returns true if this leader needs much more than [`TARGET`] to catch up. It should then let another leader win an
    /// election.
    pub fn is_far_behind(&self, view: View<'_>) -> bool {
        let (Some((window, _)), Some(leader)) = (self.window, view.leader()) else { return false };
        let applied = view.end();
        let goal = leader.learner().backlog_end().max(applied.plus(view.lag.behind(applied)));
        BacklogReport { applied, window }.is_far_from(goal)
    }
}

/// The side of the primary.
impl Backlog {
    pub fn on_report(&mut self, from: Party, report: BacklogReport, view: View<'_>) {
        let Party::Leader(leader) = from else { return };
        if !view.is_primary() {
            return;
        }
        let end = end_with_pending(view);
        self.followers
            .entry(leader)
            .and_modify(|follower| follower.update(report, end, view.now))
            .or_insert_with(|| Follower::new(report, end, view.now));
    }

    /// Returns the log position below which new commands must stay; `None` if enough followers keep up.
    pub fn limit(&self, view: View<'_>) -> Option<Instance> {
        if self.followers.is_empty() {
            return None;
        }
        let mut limits: Vec<Instance> = self.slow_voters(view).map(|(_, limit)| limit).collect();
        limits.sort_unstable();
        // A majority remains if `may_lag` leaders fall behind. So skip that many of the lowest limits, and use the next.
        let may_lag = view.membership().electable().count().saturating_sub(1) / 2;
        limits.get(may_lag).copied()
    }

    /// Returns the slow followers that could become primary, each with its name and its limit.
    fn slow_voters<'a>(&'a self, view: View<'a>) -> impl Iterator<Item = (&'a str, Instance)> {
        view.membership().electable().filter_map(|role| {
            let Party::Leader(leader) = role.party else { return None };
            Some((role.member.as_str(), self.followers.get(&leader)?.limit()))
        })
    }

    pub fn finding(&self, view: View<'_>) -> Option<RoleFinding> {
        if self.limit(view)? > end_with_pending(view) {
            return None;
        }
        let names: Vec<&str> = self.slow_voters(view).map(|(name, _)| name).collect();
        let words = format!(
            "holds writes back, because {} cannot apply them faster, and a failover would take long. Look at their \
             processors and disks",
            names.join(" and ")
        );
        Some(RoleFinding::new(topic::WRITES, "held-back", HealthState::Degraded, words))
    }

    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        let is_current = |(leader, follower): (&LeaderId, &Follower)| {
            began < follower.heard_at + REPORT_AGE && view.has_role(Party::Leader(*leader))
        };
        holds(self.followers.iter().all(is_current), "a backlog counts that is over")
    }
}
