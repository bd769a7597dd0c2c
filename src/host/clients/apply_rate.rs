//! Limits the number of commands in flight by the rate at which the state machine applies them.
//!
//! The [window in bytes](super::window) would admit thousands of small commands. If each takes 10 ms to apply, the last
//! would wait for most of a minute, and a proposed command cannot be dropped once its client has given up.

use std::time::{Duration, Instant};

use crate::env::recent::Recent;
use crate::paxos::Instance;

/// The lowest limit: one command is applied while the next is chosen.
const MIN_COMMANDS: usize = 2;

/// The commands in flight may take this long to apply, plus three quarters of a round trip. A round trip includes the
/// time to apply them, so they settle at four times this duration, or more if the network or the disks are slow.
const BASE_WORK: Duration = Duration::from_millis(25);

/// A measurement ends after this much work, or this many commands, or as many commands as may be in flight.
const SAMPLE_WORK: Duration = Duration::from_millis(20);
const SAMPLE_COMMANDS: usize = 1024;

/// The estimate is forgotten if no command is applied for this long.
const MAX_AGE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ApplyRate {
    /// The limit on the commands in flight.
    pub(super) max_commands: usize,
    time_per_command: Recent,
    /// The running measurement: the duration of the turns that have applied commands, and the number of those.
    work: Duration,
    commands: usize,
    applied_at: Option<Instant>,
    /// When the current turn began, and the first instance that was not applied then.
    turn: Option<(Instant, Instance)>,
}

impl Default for ApplyRate {
    fn default() -> Self {
        ApplyRate {
            max_commands: usize::MAX,
            time_per_command: Recent::default(),
            work: Duration::ZERO,
            commands: 0,
            applied_at: None,
            turn: None,
        }
    }
}

impl ApplyRate {
    /// Estimates how long it takes to apply this many commands.
    pub(super) fn time_for(&self, commands: usize) -> Duration {
        self.time_per_command.get().saturating_mul(u32::try_from(commands).unwrap_or(u32::MAX))
    }

    /// Starts to time a turn. `applied` is the first instance that is not applied.
    pub(super) fn begin_turn(&mut self, now: Instant, applied: Instance) {
        if self.applied_at.is_some_and(|at| now >= at + MAX_AGE) {
            *self = ApplyRate::default();
        }
        self.turn = Some((now, applied));
    }

    /// Counts the turn if it has applied commands. `round_trip` is the time from a proposal to its answer.
    pub(super) fn end_turn(&mut self, now: Instant, applied: Instance, round_trip: Duration) {
        let Some((began, applied_before)) = self.turn.take() else { return };
        if applied <= applied_before {
            return;
        }
        let commands = usize::try_from(applied.0 - applied_before.0).unwrap_or(usize::MAX);
        self.applied_at = Some(now);
        self.work += now.saturating_duration_since(began);
        self.commands = self.commands.saturating_add(commands);
        if self.work >= SAMPLE_WORK || self.commands >= self.max_commands.min(SAMPLE_COMMANDS) {
            self.resize(round_trip);
        }
    }

    fn resize(&mut self, round_trip: Duration) {
        let work = std::mem::take(&mut self.work);
        let commands = std::mem::take(&mut self.commands);
        self.time_per_command.add(work.div_f64(commands as f64));
        let allowed_work = BASE_WORK + round_trip * 3 / 4;
        let fitting = allowed_work.div_duration_f64(self.time_per_command.get()) as usize;
        // A few quick commands among slow ones must not let thousands in.
        self.max_commands = fitting.min(self.max_commands.saturating_mul(2)).max(MIN_COMMANDS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// A primary that always has as many commands in flight as it may, and applies one in each turn.
    struct Primary {
        rate: ApplyRate,
        now: Instant,
        applied: Instance,
    }

    impl Primary {
        fn new() -> Self {
            Primary { rate: ApplyRate::default(), now: Instant::now(), applied: Instance(0) }
        }

        /// Returns the limit after so many commands of this duration, with this round trip to the acceptors.
        fn apply(&mut self, commands: usize, each: Duration, network: Duration) -> usize {
            for _ in 0..commands {
                let round_trip = network.max(each * self.rate.max_commands.min(4096) as u32);
                self.rate.begin_turn(self.now, self.applied);
                self.now += each;
                self.applied = self.applied.next();
                self.rate.end_turn(self.now, self.applied, round_trip);
            }
            self.rate.max_commands
        }
    }

    #[test]
    fn slow_commands_get_a_short_window_unless_the_network_needs_more() {
        assert!((7..=10).contains(&Primary::new().apply(100, 10 * MILLI, MILLI)));
        assert!((20..=30).contains(&Primary::new().apply(100, 10 * MILLI, 300 * MILLI)));
        assert_eq!(Primary::new().apply(100, 2000 * MILLI, MILLI), MIN_COMMANDS);
        assert!(Primary::new().apply(5000, MILLI / 200, MILLI) > 4096);
    }

    #[test]
    fn one_slow_command_does_not_count_and_a_slow_period_is_forgotten() {
        let mut primary = Primary::new();
        primary.apply(2 * SAMPLE_COMMANDS, MILLI / 200, MILLI);
        assert!(primary.apply(1, 5000 * MILLI, MILLI) > 4096);

        assert_eq!(primary.apply(100, 2000 * MILLI, MILLI), MIN_COMMANDS);
        assert_eq!(primary.apply(2, MILLI / 200, MILLI), 4);
        assert!(primary.apply(5000, MILLI / 200, MILLI) > 4096);

        primary.apply(100, 2000 * MILLI, MILLI);
        primary.rate.begin_turn(primary.now + MAX_AGE, primary.applied);
        assert_eq!(primary.rate.max_commands, usize::MAX);
    }
}
