//! The clock by which leases age from version 1 on. It stands still during an outage, when nobody can renew them.
//!
//! While there are leases, the primary proposes a tick at each [`TICK_INTERVAL`], and the next only once the last is
//! applied. So a long gap between two ticks shows an outage. The commands of clients cannot show one: a primary whose
//! disks have stalled goes on taking them, and gives each a fresh time.
//!
//! An outage begins somewhere between two ticks, so its length is known to within one interval.

use synod::Instance;

use super::LeaseClock;

/// The time between two ticks, in milliseconds.
const TICK_INTERVAL: u64 = 250;
/// The longest gap between two ticks that is no outage, in milliseconds.
const MAX_GAP: u64 = 2 * TICK_INTERVAL;
/// A cluster that is restored from a backup skips at least this many log positions.
const SKIPPED_BY_RESTORE: u64 = 1_000_000_000;

impl LeaseClock {
    /// Starts a clock that shows `time` at the log's time `now`.
    pub(super) fn start(time: u64, now: u64, instance: Instance) -> Self {
        LeaseClock { time, last_tick: now, instance: instance.0, ..LeaseClock::default() }
    }

    /// Returns what the clock shows at the log's time `now`.
    pub(super) fn time_at(&self, now: u64) -> u64 {
        // If each gap is long, the cluster is slow but serves. Then the clock must go on, or no lease would ever end.
        if self.is_outage(now) && !self.follows_outage {
            return self.time;
        }
        self.time.saturating_add(self.gap(now).min(MAX_GAP))
    }

    pub(super) fn is_tick_due(&self, now: u64) -> bool {
        self.gap(now) >= TICK_INTERVAL
    }

    pub(super) fn on_tick(&mut self, now: u64, instance: Instance) {
        let follows_outage = self.is_outage(now);
        *self = LeaseClock::start(self.time_at(now), now, instance);
        self.follows_outage = follows_outage;
    }

    /// Returns true if the cluster has been restored from a backup since the last tick.
    pub(super) fn is_restored(&self, instance: Instance) -> bool {
        instance.0.saturating_sub(self.instance) >= SKIPPED_BY_RESTORE
    }

    fn gap(&self, now: u64) -> u64 {
        now.saturating_sub(self.last_tick)
    }

    fn is_outage(&self, now: u64) -> bool {
        self.has_election || self.gap(now) > MAX_GAP
    }
}
