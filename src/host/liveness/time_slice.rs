//! Limits the time that the state machine gets in each turn. Otherwise a
//! slow state machine would keep its member from sending and receiving heartbeats.
//!
//! Once this **slice** of time is over, the member begins no further command. It goes on in the next turn, after it has
//! handled its datagrams and timers. A single command cannot be interrupted. During a long one, the
//! [keep-alive](super::keep_alive) repeats the heartbeats from another thread.
//!
//! A turn may have many **steps**. In each step, the Paxos actor handles one input, such as a message or a timer.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use synod_paxos::budget::{Budget, Work};

use super::keep_alive::KeepAlive;
use crate::env::Environment;
use crate::env::buggify::Site;
use crate::storage::recording::Interruption;

/// The time for commands in one turn. Reads get as much again, so that neither starves the other.
pub const SLICE: Duration = Duration::from_millis(10);

/// The [`Budget`] that measures real time. Only the thread that runs the turn uses it. Its fields are still atomic,
/// because the actor and the host both hold it, and may move from one thread to another.
#[derive(Debug)]
pub struct TimeSlice {
    environment: Environment,
    origin: Instant,
    keep_alive: Arc<KeepAlive>,
    applies: Account,
    queries: Account,
    /// When the first work of this turn began, in nanoseconds since the origin; 0 before that.
    began: AtomicU64,
    /// True if the current step has begun any work.
    is_working: AtomicBool,
    /// True if the current step was told to stop.
    is_interrupted: AtomicBool,
}

#[derive(Debug, Default)]
struct Account {
    /// When the slice of this turn ends, in nanoseconds since the origin; 0 before the first work of the turn.
    ends: AtomicU64,
    /// How many checks have found time left, since the actor began to handle its current input.
    granted: AtomicU32,
    /// The [coarse time](Environment::coarse_time) of the last check that found time left; 0 before that.
    checked_at: AtomicU64,
}

impl TimeSlice {
    pub fn new(environment: &Environment, keep_alive: Arc<KeepAlive>) -> Self {
        TimeSlice {
            environment: environment.clone(),
            origin: environment.now(),
            keep_alive,
            applies: Account::default(),
            queries: Account::default(),
            began: AtomicU64::new(0),
            is_working: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
        }
    }

    fn account(&self, work: Work) -> &Account {
        match work {
            Work::Apply => &self.applies,
            Work::Query => &self.queries,
        }
    }

    fn nanos(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.origin).as_nanos() as u64
    }

    /// Returns true if the slice of `account` has ended. Reading the exact time costs nearly as much as a small command, so
    /// it is read only when the cheaper, coarse clock has advanced. A slice may thus overrun by one tick of that clock.
    #[inline]
    fn is_over(&self, account: &Account) -> bool {
        let ends = account.ends.load(Relaxed);
        if ends == 0 {
            return false;
        }
        let coarse_time = self.environment.coarse_time();
        if coarse_time == Some(account.checked_at.load(Relaxed)) {
            return false;
        }
        let is_over = self.nanos(self.environment.now()) >= ends;
        if !is_over {
            account.checked_at.store(coarse_time.unwrap_or(0), Relaxed);
        }
        is_over
    }

    /// Records that the current step has begun to work, and starts the slice of `account` if this turn has not started it
    /// yet.
    #[cold]
    fn begin_work(&self, account: &Account) {
        let now = self.environment.now();
        self.is_working.store(true, Relaxed);
        if self.began.load(Relaxed) == 0 {
            self.began.store(self.nanos(now), Relaxed);
        }
        // Tell the keep-alive when the work of the turn began, not that of this step: several short steps delay the
        // heartbeats as much as one long step.
        self.keep_alive.begin_work(self.origin + Duration::from_nanos(self.began.load(Relaxed)));
        if account.ends.load(Relaxed) == 0 {
            account.ends.store(self.nanos(now + SLICE), Relaxed);
        }
    }

    /// Renews the slices after a turn that has ended at `now`. Returns true if the turn has used up a slice.
    ///
    /// While the member is shutting down, a used-up slice is not renewed, so no further command delays the shutdown.
    pub fn end_turn(&self, now: Instant) -> bool {
        let mut has_used_up = false;
        self.began.store(0, Relaxed);
        for account in [&self.applies, &self.queries] {
            let ends = account.ends.load(Relaxed);
            let is_used_up = ends != 0 && self.nanos(now) >= ends;
            if !is_used_up || !self.keep_alive.is_stopping() {
                account.ends.store(0, Relaxed);
            }
            has_used_up |= is_used_up;
        }
        has_used_up
    }

    /// Ends the current step. If the step had to stop early, returns how many commands and reads it was allowed before that.
    #[inline]
    pub fn end_step(&self) -> Option<Interruption> {
        let is_interrupted = self.is_interrupted.load(Relaxed);
        if !is_interrupted && !self.is_working.load(Relaxed) {
            return None;
        }
        self.keep_alive.end_work();
        self.is_working.store(false, Relaxed);
        self.is_interrupted.store(false, Relaxed);
        let take = |account: &Account| {
            let granted = account.granted.load(Relaxed);
            account.granted.store(0, Relaxed);
            granted
        };
        let interruption =
            Interruption { applies: take(&self.applies), queries: take(&self.queries) };
        is_interrupted.then_some(interruption)
    }
}

impl Budget for TimeSlice {
    fn is_spent(&self, work: Work) -> bool {
        let account = self.account(work);
        if self.environment.happens(Site::ShortSlices, 0.3) {
            account.ends.store(1, Relaxed);
            account.checked_at.store(0, Relaxed);
        }
        let is_spent = self.is_over(account);
        if is_spent {
            self.is_interrupted.store(true, Relaxed);
        } else {
            account.granted.store(account.granted.load(Relaxed) + 1, Relaxed);
        }
        is_spent
    }

    fn spend(&self, work: Work) {
        let account = self.account(work);
        if account.ends.load(Relaxed) == 0 || !self.is_working.load(Relaxed) {
            self.begin_work(account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::folder::SystemFiles;
    use crate::env::{Clock, SystemRandom};

    /// Counts how often the exact time is read. Its coarse time advances every 4 ms.
    #[derive(Debug)]
    struct CountingClock {
        origin: Instant,
        micros: AtomicU64,
        reads: AtomicU32,
    }

    impl Clock for CountingClock {
        fn now(&self) -> Instant {
            self.reads.fetch_add(1, Relaxed);
            self.origin + Duration::from_micros(self.micros.load(Relaxed))
        }

        fn coarse_time(&self) -> Option<u64> {
            Some(1 + self.micros.load(Relaxed) / 4000)
        }
    }

    /// Applies commands that take these microseconds until the slice is over. Returns how many it has applied, and how
    /// often the time was read.
    fn apply_for_a_slice(costs: &[u64]) -> (usize, u32) {
        let origin = Environment::system().now();
        let clock = Arc::new(CountingClock { origin, micros: 0.into(), reads: 0.into() });
        let environment =
            Environment::new(clock.clone(), Arc::new(SystemRandom), Arc::new(SystemFiles));
        let slice = TimeSlice::new(&environment, Arc::default());
        let mut applied = 0;
        while !slice.is_spent(Work::Apply) {
            slice.spend(Work::Apply);
            clock.micros.fetch_add(costs[applied], Relaxed);
            applied += 1;
        }
        assert!(slice.is_spent(Work::Apply), "a slice stays over at the same coarse time");
        (applied, clock.reads.load(Relaxed))
    }

    #[test]
    fn quick_commands_seldom_read_the_time_and_stop_at_the_next_coarse_step() {
        let (applied, reads) = apply_for_a_slice(&[1; 20_000]);
        assert_eq!(applied, 12_000);
        assert!(reads < 10, "{reads}");
    }

    #[test]
    fn no_command_follows_a_long_one() {
        assert_eq!(apply_for_a_slice(&[1, 1, 1, 2_000_000, 1]).0, 4);
    }
}
