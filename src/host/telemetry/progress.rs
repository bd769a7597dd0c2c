//! Notices that a role makes no progress, or that a primary takes no writes.
//!
//! Each check looks at an outcome, such as the end of the log, so it also notices causes that nobody has thought of. A
//! known cause only chooses the words.

use std::time::{Duration, Instant};

use crate::host::view::View;
use crate::paxos::{Instance, State, leader};
use crate::status::{HealthState, RoleFinding, topic};

/// The time for which a role must be stuck before it says so, unless five election timeouts are longer.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A role has a turn every second. A longer gap means that it was paused, and could not have made progress.
const MAX_GAP: Duration = Duration::from_secs(2);

/// What the checks need to know beyond the view.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signs {
    /// When the last heartbeat arrived.
    pub heartbeat: Option<Instant>,
    pub has_quorum: bool,
    /// A number that changes while a snapshot is being fetched or restored; `None` if none is.
    pub transfer: Option<u64>,
    /// The number of clients' writes that were answered so far, and of those that were refused as too many.
    pub answered: u64,
    pub overloaded: u64,
    /// Whether the state machine has reached its limit.
    pub is_store_full: bool,
}

/// All times are on a clock of its own, which stands still while the process is paused.
#[derive(Debug)]
pub(super) struct Progress {
    timeout: Duration,
    /// The size of the largest datagram that the role sends.
    datagram: usize,
    clock: Duration,
    checked_at: Instant,
    /// The signs at the last check.
    before: Signs,
    /// When the role last heard a primary, or was one.
    primary_at: Duration,
    catch_up: CatchUp,
    /// The end of the log at the last check.
    end: Instance,
    undecided: Streak,
    refusing: Streak,
}

impl Progress {
    pub(super) fn new(election: Option<Duration>, datagram: usize, now: Instant) -> Self {
        Progress {
            timeout: MIN_TIMEOUT.max(election.unwrap_or_default() * 5),
            datagram,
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

    /// Returns what holds now.
    pub(super) fn check(&mut self, signs: Signs, view: View<'_>) -> Vec<RoleFinding> {
        self.clock += view.now.saturating_duration_since(self.checked_at).min(MAX_GAP);
        self.checked_at = view.now;
        if view.is_primary() || signs.heartbeat != self.before.heartbeat || !view.takes_part {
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
                 Unless its log names another cause, {}",
                self.narrow_link_hint()
            );
            ("stuck", words)
        };
        Some(RoleFinding::new(topic::BEHIND, name, HealthState::Degraded, words))
    }

    fn narrow_link_hint(&self) -> String {
        format!(
            "a link may drop datagrams of {} bytes: lower `datagram` under [network] at all members. See \"MTU\" in \
             docs/machines.md",
            self.datagram
        )
    }

    /// A primary whose proposals get no votes steps down, and is often elected again. So its terms count together.
    fn check_decisions(&mut self, signs: Signs, leader: &leader::State) -> Option<RoleFinding> {
        let end = leader.learner().first_unchosen();
        if std::mem::replace(&mut self.end, end) != end || !signs.has_quorum {
            self.undecided = Streak::default();
        } else if leader.open_blocks() > 0 {
            self.undecided.extend(self.clock, self.timeout);
        }
        let seconds = self.undecided.length(self.clock, self.timeout)?.as_secs();
        let words = format!(
            "has got no proposal decided for {seconds} s, although a quorum answers. Unless disks hang, {}",
            self.narrow_link_hint()
        );
        Some(RoleFinding::new(topic::WRITES, "undecided", HealthState::Down, words))
    }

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

/// The time during which something has happened again and again.
#[derive(Debug, Default)]
struct Streak {
    /// The first and the last time; `None` before the first.
    times: Option<(Duration, Duration)>,
}

impl Streak {
    /// Notes that it has happened. After a gap of `timeout`, a new streak begins.
    fn extend(&mut self, now: Duration, timeout: Duration) {
        let first = match self.times {
            Some((first, last)) if now - last < timeout => first,
            _ => now,
        };
        self.times = Some((first, now));
    }

    /// Returns the length of a streak that has lasted for `timeout`, and is not over.
    fn length(&self, now: Duration, timeout: Duration) -> Option<Duration> {
        let (first, last) = self.times?;
        (last - first >= timeout && now - last < timeout).then(|| last - first)
    }
}

/// How far a role has come at one moment.
#[derive(Clone, Copy, Debug)]
struct Position {
    at: Duration,
    /// The first instance that the role lacks.
    end: Instance,
    /// The end of the cluster's log, as far as the role knows it.
    target: Instance,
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
    /// True if the role gets decrees, but too few.
    is_moving: bool,
}

/// Tells a role that catches up, or follows at a small distance, from one whose lag does not fall.
#[derive(Debug, Default)]
struct CatchUp {
    /// The position with which later ones are compared; `None` while the role lacks nothing.
    baseline: Option<Position>,
    stuck: Option<Stuck>,
}

impl CatchUp {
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

    /// Checks a role once a second for a minute. Returns the first second at which it is stuck, and whether it moves.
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
