//! Timestamps in the log, which make a lease last long enough at any throughput.
//!
//! A lease is a number of instances, which a fast cluster decides in less than a second. So a busy
//! primary proposes a **tick** with the time of its clock, several times in each lease. A lease ends
//! only when its instances have passed, and the ticks show that [`LEASE_TIME`] has passed too.
//!
//! Safety does not depend on any clock. The time is a function of the log, so all leaders agree on
//! it. It only advances a watermark: the instance before which leases have ended. The watermark
//! never moves back.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::message::Instance;

/// The shortest duration of a lease, in milliseconds, as long as the sessions fit into their memory.
pub const LEASE_TIME: u64 = 30_000;

/// The maximum number of remembered ticks. Older ticks count as passed, even if the time stands still.
const MOST_TICKS: usize = 4096;

/// The time between two ticks for a state machine that reads the time, in milliseconds.
pub const RESOLUTION: u64 = 10;

const _: () = assert!(RESOLUTION * MOST_TICKS as u64 > LEASE_TIME);

/// The number of instances from one tick to the next; `None` if the lease is too short for ticks.
pub fn tick_interval(lease: u64) -> Option<u64> {
    Some(lease / 16).filter(|interval| *interval >= 4)
}

/// The time by which keys expire, as a tick has recorded it. Only the host reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub instance: Instance,
    pub millis: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogTime {
    /// The ticks within the last [`LEASE_TIME`], each with its instance and the highest time so far.
    /// The clock of a new primary may be behind.
    ticks: VecDeque<(Instance, u64)>,
    /// Leases that began at this instance or later have not ended; `None` before the first tick.
    /// Invariant: this instance only grows.
    held: Option<Instance>,
    /// The last stamp; `None` while no key has a timer. Snapshot files store it separately.
    #[serde(skip)]
    pub stamp: Option<Stamp>,
}

impl LogTime {
    pub fn last_tick(&self) -> Option<Instance> {
        self.ticks.back().map(|(instance, _)| *instance)
    }

    /// The highest time of any tick; 0 before the first.
    pub fn now(&self) -> u64 {
        self.ticks.back().map_or(0, |(_, time)| *time)
    }

    /// The length of a lease at this instance, which is at least `lease` instances.
    #[inline]
    pub(super) fn lease_at(&self, instance: Instance, lease: u64) -> u64 {
        self.held.map_or(lease, |held| lease.max(instance.next().0.saturating_sub(held.0)))
    }

    /// Executes the tick at this instance.
    pub(super) fn tick(&mut self, instance: Instance, time: u64, lease: u64) {
        // The first tick does not bring back leases that have ended.
        self.held.get_or_insert(Instance(instance.next().0.saturating_sub(lease)));
        let now = self.ticks.back().map_or(time, |(_, last)| time.max(*last));
        self.ticks.push_back((instance, now));
        while let Some((oldest, then)) = self.ticks.front().copied()
            && (now.saturating_sub(then) >= LEASE_TIME || self.ticks.len() > MOST_TICKS)
        {
            self.ticks.pop_front();
            self.release(oldest);
        }
    }

    /// Executes the stamp of the tick at this instance, whose primary has known the log before `known`.
    pub(super) fn set_stamp(&mut self, instance: Instance, millis: Option<u64>, known: Instance) {
        // A deposed primary's tick may be chosen long after it was proposed. Its time could end its successor's timers.
        if self.stamp.is_none_or(|last| last.instance < known) {
            self.stamp = millis.map(|millis| Stamp { instance, millis });
        }
    }

    /// From now on, time does not prolong the leases that began before this instance.
    pub fn release(&mut self, before: Instance) {
        self.held = self.held.map(|held| held.max(before));
    }
}

/// A log without ticks adds nothing to a hash. Stored recordings contain such hashes.
impl Hash for LogTime {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for held in self.held.iter() {
            (held, &self.ticks).hash(hasher);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::{ClientId, Command, Executor, Limits, PAXOS, Refusal, RequestId, Retention};

    struct Log {
        executor: Executor,
        end: Instance,
        lease: u64,
    }

    impl Log {
        fn new(lease: u64) -> Self {
            Log { executor: Executor::default(), end: Instance(0), lease }
        }

        /// Returns true if the command is applied.
        fn add(&mut self, command: &Command) -> bool {
            let (before, retention) =
                (self.executor.count(), Retention { lease: self.lease, reply_bytes: 0 });
            self.executor.execute(self.end, command.view(), |_| None, retention, &PAXOS);
            self.end = self.end.next();
            assert_eq!(self.executor.sessions().invariants(), Ok(()));
            self.executor.count() > before
        }

        fn tick(&mut self, time: u64) {
            assert!(!self.add(&Command::tick(time, self.end)));
        }

        /// Adds this number of commands of one busy client, each after a tick with this time.
        fn pass(&mut self, commands: usize, time: u64) {
            for _ in 0..commands {
                self.tick(time);
                assert!(self.add(&command(9, 0, self.end.0)));
            }
        }
    }

    fn command(number: u128, start: u64, sequence: u64) -> Command {
        let id = RequestId { client: ClientId { lease_start: Instance(start), number }, sequence };
        Command { id, acknowledged: sequence, payload: [][..].into() }
    }

    #[test]
    fn a_lease_ends_when_both_its_instances_and_its_time_have_passed() {
        let is_remembered = |commands, later| {
            let (mut log, first) = (Log::new(16), command(1, 0, 0));
            log.add(&first);
            log.tick(1000);
            log.pass(commands, later);
            let is_remembered = log.executor.reply(first.id).is_some();
            assert!(!log.add(&first), "it is applied twice");
            assert_eq!(log.add(&command(2, 0, 0)), is_remembered, "a name that was not used yet");
            is_remembered
        };
        assert!(is_remembered(100, 1000 + LEASE_TIME - 1));
        assert!(!is_remembered(100, 1000 + LEASE_TIME));
        assert!(is_remembered(5, u64::MAX), "an outage costs no lease");
        assert!(is_remembered(100, 0), "the clock goes back");
        assert!(!is_remembered(MOST_TICKS, 1000), "the clock stands still");
    }

    #[test]
    fn a_stamp_counts_only_if_its_primary_has_known_the_last_one() {
        let mut log = Log::new(16);
        let mut stamp = |millis, known| {
            log.add(&Command::tick(1000, Instance(known)).stamped(millis));
            log.executor.sessions().time.stamp.map(|stamp| stamp.millis)
        };
        assert_eq!(stamp(Some(7), 0), Some(7));
        assert_eq!(stamp(Some(900), 0), Some(7));
        assert_eq!(stamp(None, 0), Some(7));
        assert_eq!(stamp(Some(5), 1), Some(5));
        assert_eq!(stamp(None, 4), None);
    }

    proptest! {
        #[test]
        fn no_clock_lets_a_command_be_applied_twice_or_after_its_refusal(
            lease in 1..12_u64,
            steps in prop::collection::vec((0..4_u128, 0..3_u64, 0..9_u64), 0..120),
        ) {
            let (mut log, mut over) = (Log::new(lease), BTreeSet::new());
            let limits = Limits { lease, ..Limits::default() };
            for (number, start, sequence) in steps {
                if number == 0 {
                    log.tick(sequence * LEASE_TIME / 4);
                    continue;
                }
                let command = command(number, start * 9, sequence);
                if log.executor.admit(command.view(), log.end, &limits, &PAXOS) == Err(Refusal::Expired) {
                    over.insert(command.id);
                }
                prop_assert!(!log.add(&command) || over.insert(command.id), "{command} at {}", log.end);
                let sessions = log.executor.sessions();
                prop_assert!(sessions.answers().count().max(sessions.clients()) as u64 <= lease);
            }
        }
    }
}
