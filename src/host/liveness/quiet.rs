//! Lets a primary that has nothing to do send fewer heartbeats.
//!
//! Heartbeats have two jobs. They keep the followers from campaigning, for which a few in each election timeout are enough.
//! They also tell the others what they have missed, which must happen soon, but only after a write. Without that second job
//! a primary is **quiet**. It then checks its quorum together with a heartbeat, so that nobody wakes twice.

use std::time::{Duration, Instant};

use synod_paxos::{Instance, Timer};

use crate::host::view::View;

/// So many heartbeats of a quiet primary fall into the shortest election timeout. A follower gets each of them on several
/// ways, because the acceptors forward it.
const HEARTBEATS_PER_TIMEOUT: u32 = 4;

/// Followers count heartbeats to find [silent](super::silence) acceptors, which must not take longer with a long timeout.
const MAX_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct Quiet {
    /// The time between two heartbeats of a quiet primary; zero if the usual ones are rare enough.
    interval: Duration,
    /// When this leader last had a reason for frequent heartbeats, or was no primary.
    busy_at: Instant,
    /// The end of the log at that time.
    end: Instance,
    is_quiet: bool,
}

impl Quiet {
    pub fn new(heartbeat: Option<Duration>, election: Option<Duration>, view: View<'_>) -> Self {
        let interval = MAX_INTERVAL.min(election.unwrap_or_default() / HEARTBEATS_PER_TIMEOUT);
        let interval = if Some(interval) > heartbeat { interval } else { Duration::ZERO };
        Quiet { interval, busy_at: view.now, end: view.end(), is_quiet: false }
    }

    /// Returns to frequent heartbeats, at once.
    pub fn interrupt(&mut self, now: Instant) {
        self.busy_at = now;
        self.is_quiet = false;
    }

    /// Interrupts the quiet unless this is a primary whose log stands still.
    #[inline]
    pub fn follow_log(&mut self, view: View<'_>) {
        let has_writes = view.leader().is_some_and(|leader| leader.unanswered(false).0 > 0);
        if !view.is_primary() || has_writes || self.end != view.end() {
            self.end = view.end();
            self.interrupt(view.now);
        }
    }

    /// Decides whether the next heartbeat may wait. `has_work_within` tells whether anything else needs a turn in that time.
    pub fn on_heartbeat(&mut self, has_work_within: impl FnOnce(Duration) -> bool, now: Instant) {
        self.is_quiet = !self.interval.is_zero()
            && now >= self.busy_at + self.interval
            && !has_work_within(self.interval);
    }

    /// Returns how long a timer that was set at `began` runs at least.
    #[inline]
    pub fn min_duration(&self, timer: Timer, began: Instant, view: View<'_>) -> Duration {
        let may_wait = || match timer {
            Timer::Heartbeat => true,
            Timer::Resend => view.leader().is_some_and(|leader| !leader.awaits_acceptors()),
            _ => false,
        };
        if !self.is_quiet || !may_wait() {
            return Duration::ZERO;
        }
        // Both timers end a whole number of intervals after the same moment, and so fire in one turn.
        let elapsed = began.saturating_duration_since(self.busy_at);
        self.interval - Duration::from_nanos_u128(elapsed.as_nanos() % self.interval.as_nanos())
    }
}
