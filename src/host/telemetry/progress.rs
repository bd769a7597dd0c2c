//! Detects that a role is stuck, and reports that to the operator as a **finding**: a health problem that appears in
//! the log, the status and the metrics.
//!
//! A role is stuck if it hears no primary, or if it is behind and does not catch up. A primary is
//! stuck if none of its proposals is chosen, or if it refuses all writes.
//!
//! Each check watches a symptom, such as a log that does not grow, so it also detects causes that nobody has thought
//! of. The checks look for known causes only to choose the advice in the message.

use std::time::{Duration, Instant};

use synod_paxos::{Instance, State, leader};

use crate::host::view::View;
use crate::status::{HealthState, RoleFinding, topic};

const LARGE_PACKETS_HINT: &str =
    "a link may have begun to drop large packets. See \"MTU\" in docs/machines.md";

/// A role is reported as stuck after this time without progress, or after five election timeouts if
/// that is longer.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest gap between two checks that counts in full as time without progress. Checks run at least once a second,
/// so a longer gap means that the process was paused. Such a gap counts as only this long.
const MAX_GAP: Duration = Duration::from_secs(2);

/// The facts, beyond the Paxos state, that are needed to decide whether a role is stuck.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signs {
    /// When the last heartbeat arrived.
    pub heartbeat: Option<Instant>,
    /// False if this leader has noticed that too few acceptors answer for a quorum.
    pub has_quorum: bool,
    /// How many bytes of a snapshot have been fetched or restored so far; `None` if no snapshot is
    /// being fetched or restored.
    pub transfer: Option<u64>,
    /// The number of client writes that this leader has answered so far.
    pub answered: u64,
    /// The number of writes that this leader has refused so far because it was overloaded.
    pub overloaded: u64,
    /// Whether the state machine has reached its size limit.
    pub is_store_full: bool,
}

/// Checks whether a role makes progress, by comparing its state from one check to the next.
#[derive(Debug)]
pub(super) struct Progress {
    /// How long a problem must last before it is reported.
    timeout: Duration,
    /// How long the role has been running, not counting long pauses of the process. All checks
    /// measure time on this clock, so that a pause is not reported as a lack of progress.
    clock: Duration,
    checked_at: Instant,
    /// The inputs of the previous check, to see which of them have changed.
    before: Signs,
    /// The value of `clock` from which the silence of the primary is measured. It is reset by each heartbeat, and also
    /// while the role is primary itself, or is not yet allowed to take part in Paxos.
    primary_at: Duration,
    catch_up: CatchUp,
    /// The end of the log at the previous check.
    end: Instance,
    /// The period in which this leader has had proposals in flight, and none was chosen.
    undecided: Streak,
    /// The period in which this primary has refused writes, and has completed none.
    refusing: Streak,
}

impl Progress {
    pub(super) fn new(election: Option<Duration>, now: Instant) -> Self {
        Progress {
            timeout: MIN_TIMEOUT.max(election.unwrap_or_default() * 5),
            clock: Duration::ZERO,
            checked_at: now,
            before: Signs::default(),
            primary_at: Duration::ZERO,
            catch_up: CatchUp::default(),
            end: Instance(0),
            undecided: Streak::default(),
            refusing: Streak::default(),
        }
    }

    /// Runs all progress checks, and returns the problems that the role has now.
    pub(super) fn check(&mut self, signs: Signs, view: View<'_>) -> Vec<RoleFinding> {
        self.clock += view.now.saturating_duration_since(self.checked_at).min(MAX_GAP);
        self.checked_at = view.now;
        if view.is_primary() || signs.heartbeat != self.before.heartbeat || !view.is_admitted {
            self.primary_at = self.clock;
        }
        let mut findings = Vec::from_iter(self.check_catch_up(signs, view));
        if let Some(leader) = view.leader() {
            findings.extend(self.check_primary());
            findings.extend(self.check_decisions(signs, leader));
            findings.extend(self.check_refusals(signs, leader, view));
        }
        self.before = signs;
        findings
    }

    fn hears_primary(&self) -> bool {
        self.clock - self.primary_at < self.timeout
    }

    /// Returns a health problem if this leader has not heard from any primary for too long.
    fn check_primary(&self) -> Option<RoleFinding> {
        if self.hears_primary() {
            return None;
        }
        let words = format!(
            "has heard of no primary for {} s. If the others have one, look at the network between them. If not, start \
             the members that are down",
            (self.clock - self.primary_at).as_secs()
        );
        Some(RoleFinding::new(topic::PRIMARY, "none", HealthState::Degraded, words))
    }

    /// Returns a health problem if this role's log is behind the cluster's, and does not catch up.
    fn check_catch_up(&mut self, signs: Signs, view: View<'_>) -> Option<RoleFinding> {
        let (end, trimmed) = match view.state {
            State::Leader(leader) => (view.end(), leader.snapshots().trimmed()),
            State::Acceptor(acceptor) => (acceptor.first_missing(), Instance(0)),
            State::Client(_) => return None,
        };
        let target = end.plus(view.lag.behind(end)).max(trimmed);
        let position = Position { at: self.clock, end, target, transfer: signs.transfer };
        let stuck = self.catch_up.check(position, self.timeout)?;
        let lag = position.lag();
        let seconds = (self.clock - stuck.since).as_secs();
        let (name, words) = if !self.hears_primary() {
            if trimmed <= end {
                // Do not report the lag. Its cause is that there is no primary, and `check_primary` reports that.
                return None;
            }
            let words = format!(
                "lacks the state below instance {trimmed}, and no leader sends a snapshot of it. Start the members \
                 that are down. If all leaders have lost their snapshots, bring a snapshot back. If there is none, keep \
                 all data directories: a new cluster from a backup would lack all later writes. See docs/recovery.md"
            );
            ("no-snapshot", words)
        } else if stuck.is_moving {
            let words = format!(
                "is {lag} instances behind, and has come no closer for {seconds} s: it is slower than the cluster's \
                 writes. Look at its processor, its disk and its network"
            );
            ("slow", words)
        } else {
            let words = format!(
                "is {lag} instances behind, and has got none of them for {seconds} s, although it hears heartbeats. \
                 Unless its log names another cause, {LARGE_PACKETS_HINT}"
            );
            ("stuck", words)
        };
        Some(RoleFinding::new(topic::BEHIND, name, HealthState::Degraded, words))
    }

    /// Returns a health problem if this primary gets none of its proposals chosen, although a quorum answers it.
    ///
    /// Such a primary steps down, and is often elected again. Each of its terms may be shorter than the timeout, so the
    /// measurement continues from one term to the next.
    fn check_decisions(&mut self, signs: Signs, leader: &leader::State) -> Option<RoleFinding> {
        let end = leader.learner().first_unchosen();
        let has_log_grown = self.end != end;
        self.end = end;
        if has_log_grown || !signs.has_quorum {
            self.undecided = Streak::default();
        } else if leader.open_blocks() > 0 {
            self.undecided.extend(self.clock, self.timeout);
        }
        let seconds = self.undecided.length(self.clock, self.timeout)?.as_secs();
        let words = format!(
            "has got no proposal decided for {seconds} s, although a quorum answers. Unless disks hang, {LARGE_PACKETS_HINT}"
        );
        Some(RoleFinding::new(topic::WRITES, "undecided", HealthState::Down, words))
    }

    /// Returns a health problem if this primary's state machine is full, or if it has refused all writes for too long.
    fn check_refusals(
        &mut self,
        signs: Signs,
        leader: &leader::State,
        view: View<'_>,
    ) -> Option<RoleFinding> {
        let must_wait = view.setup.is_some_and(|setup| leader.must_wait_for_snapshot(setup));
        if signs.answered != self.before.answered || !leader.is_current() {
            self.refusing = Streak::default();
        } else if must_wait || signs.overloaded != self.before.overloaded {
            self.refusing.extend(self.clock, self.timeout);
        }
        if signs.is_store_full && view.is_primary() {
            let words = "refuses puts, because the store has reached its limit. Delete keys, or raise `store` under \
                         [limits] at all members, if they have the memory";
            return Some(RoleFinding::new(
                topic::STORE,
                "full",
                HealthState::Degraded,
                words.into(),
            ));
        }
        let seconds = self.refusing.length(self.clock, self.timeout)?.as_secs();
        let machine = leader.executor().machine();
        let (name, why) = if must_wait {
            (
                "snapshot",
                "its log is too long for the memory until its snapshot is on disk. Look at its disk",
            )
        } else if machine.active() < machine.version() {
            (
                "version",
                "large commands wait for the new version of the state machine. Upgrade and start all leaders",
            )
        } else {
            ("overloaded", "too many requests wait. Reduce the load")
        };
        let words = format!("has refused all writes for {seconds} s: {why}");
        Some(RoleFinding::new(topic::WRITES, name, HealthState::Down, words))
    }
}

/// Measures for how long an event has kept recurring, without a long gap between two occurrences.
#[derive(Debug, Default)]
struct Streak {
    /// The times of the first and the latest occurrence; `None` if the event has not occurred.
    times: Option<(Duration, Duration)>,
}

impl Streak {
    /// Records that the event has occurred at `now`. Restarts the measurement if the previous occurrence was at least
    /// `timeout` ago.
    fn extend(&mut self, now: Duration, timeout: Duration) {
        let first = match self.times {
            Some((first, last)) if now - last < timeout => first,
            _ => now,
        };
        self.times = Some((first, now));
    }

    /// Returns for how long the event has kept recurring. Returns `None` if that time is less than `timeout`, or if the
    /// event has not occurred within the last `timeout`.
    fn length(&self, now: Duration, timeout: Duration) -> Option<Duration> {
        let (first, last) = self.times?;
        let length = last - first;
        if length >= timeout && now - last < timeout { Some(length) } else { None }
    }
}

/// The end of a role's log and the end of the cluster's log, at one moment.
#[derive(Clone, Copy, Debug)]
struct Position {
    at: Duration,
    /// The first log position that the role lacks.
    end: Instance,
    /// The end of the cluster's log, as far as the role knows it.
    target: Instance,
    /// How many bytes of a snapshot the role has fetched or restored, while it is doing so.
    transfer: Option<u64>,
}

impl Position {
    fn lag(self) -> u64 {
        self.target.0.saturating_sub(self.end.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stuck {
    since: Duration,
    /// True if the role's log grows, but too slowly to catch up. False if the log does not grow at all.
    is_moving: bool,
}

/// Detects a role that is behind and does not catch up. Being behind is not enough: under load, a healthy follower is
/// always a little behind.
#[derive(Debug, Default)]
struct CatchUp {
    /// The earlier position against which progress is measured; `None` while the role is not behind.
    baseline: Option<Position>,
    stuck: Option<Stuck>,
}

impl CatchUp {
    /// Returns `Some` if the role has been behind for at least `timeout` without progress. Each of these counts as
    /// progress since `baseline`:
    ///
    /// - The lag has shrunk.
    /// - The role's log has reached the position at which the cluster's log ended at `baseline`.
    /// - A snapshot transfer has advanced.
    /// - The role's log grows again after a standstill.
    fn check(&mut self, now: Position, timeout: Duration) -> Option<Stuck> {
        if now.lag() == 0 {
            *self = CatchUp::default();
            return None;
        }
        let then = *self.baseline.get_or_insert(now);
        let is_moving = now.end > then.end;
        let is_transferring = now.transfer.is_some() && now.transfer != then.transfer;
        let has_resumed = is_moving && self.stuck.is_some_and(|stuck| !stuck.is_moving);
        if now.end >= then.target || now.lag() < then.lag() || is_transferring || has_resumed {
            *self = CatchUp { baseline: Some(now), stuck: None };
        } else if now.at - then.at >= timeout {
            let since = self.stuck.map_or(then.at, |stuck| stuck.since);
            *self = CatchUp { baseline: Some(now), stuck: Some(Stuck { since, is_moving }) };
        }
        self.stuck
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates one check per second for a minute. Returns the first second at which the role counts as stuck, and
    /// whether its log still grows then. For each second, `position` gives the end of the role's log, the end of the
    /// cluster's log, and the progress of a snapshot transfer.
    fn first_stuck(position: impl Fn(u64) -> (u64, u64, Option<u64>)) -> Option<(u64, bool)> {
        let mut catch_up = CatchUp::default();
        (0..60).find_map(|second| {
            let (end, target, transfer) = position(second);
            let at = Duration::from_secs(second);
            let now = Position { at, end: Instance(end), target: Instance(target), transfer };
            catch_up.check(now, MIN_TIMEOUT).map(|stuck| (second, stuck.is_moving))
        })
    }

    #[test]
    fn a_lag_that_does_not_fall_is_found() {
        assert_eq!(first_stuck(|_| (7, 8, None)), Some((5, false)), "one instance never arrives");
        assert_eq!(first_stuck(|second| (second, 100 + 2 * second, None)), Some((5, true)));
        let hanging = |second: u64| (0, 900, Some(second.min(20)));
        assert_eq!(first_stuck(hanging), Some((25, false)), "a transfer stops");
    }

    #[test]
    fn a_role_that_catches_up_or_follows_closely_is_not_stuck() {
        assert_eq!(first_stuck(|second| (3 * second, 1000 + 2 * second, None)), None);
        assert_eq!(first_stuck(|second| (1000 * second, 1000 * (second + 3), None)), None);
        assert_eq!(first_stuck(|second| (0, 900 + second, Some(second))), None);
    }

    #[test]
    fn a_streak_needs_events_throughout_and_ends_without_them() {
        let seconds = Duration::from_secs;
        let mut streak = Streak::default();
        streak.extend(seconds(0), MIN_TIMEOUT);
        assert_eq!(streak.length(seconds(4), MIN_TIMEOUT), None);
        streak.extend(seconds(9), MIN_TIMEOUT);
        assert_eq!(streak.length(seconds(9), MIN_TIMEOUT), None, "the first is too long ago");
        streak.extend(seconds(12), MIN_TIMEOUT);
        streak.extend(seconds(15), MIN_TIMEOUT);
        assert_eq!(streak.length(seconds(19), MIN_TIMEOUT), Some(seconds(6)));
        assert_eq!(streak.length(seconds(20), MIN_TIMEOUT), None);
    }
}
