//! The clock by which leases age from version 1 on. It stands still during an outage, when nobody can renew them.
//!
//! While there are leases, the primary proposes a command of its own at each [`PULSE`], and the next only once the last
//! is applied. So a long gap between two pulses is an outage. The commands of clients prove nothing: a primary whose disks
//! have stalled goes on taking them, each with a fresh time.
//!
//! An outage begins somewhere between two pulses, so its length is known to within one pulse.

use synod::Instance;

use super::LeaseClock;

/// The time between two pulses, in milliseconds.
const PULSE: u64 = 250;
/// The longest gap between two pulses that is no outage, in milliseconds.
const MAX_GAP: u64 = 2 * PULSE;
/// A cluster that begins with a backup skips at least this many instances.
const SKIPPED_BY_RESTORE: u64 = 1_000_000_000;

impl LeaseClock {
    /// Starts a clock that shows `time` at the log's time `now`.
    pub(super) fn start(time: u64, now: u64, instance: Instance) -> Self {
        LeaseClock { time, last_pulse: now, instance: instance.0, ..LeaseClock::default() }
    }

    /// Returns what the clock shows at the log's time `now`.
    pub(super) fn time_at(&self, now: u64) -> u64 {
        // Gaps that are all long are those of a slow cluster, in which leases must end too.
        if self.is_outage(now) && !self.follows_outage {
            return self.time;
        }
        self.time.saturating_add(self.gap(now).min(MAX_GAP))
    }

    pub(super) fn is_pulse_due(&self, now: u64) -> bool {
        self.gap(now) >= PULSE
    }

    pub(super) fn on_pulse(&mut self, now: u64, instance: Instance) {
        let follows_outage = self.is_outage(now);
        *self =
            LeaseClock { follows_outage, ..LeaseClock::start(self.time_at(now), now, instance) };
    }

    /// Tells whether the last pulse was that of another cluster, whose backup this one has begun with.
    pub(super) fn is_restored(&self, instance: Instance) -> bool {
        instance.0.saturating_sub(self.instance) >= SKIPPED_BY_RESTORE
    }

    fn gap(&self, now: u64) -> u64 {
        now.saturating_sub(self.last_pulse)
    }

    fn is_outage(&self, now: u64) -> bool {
        self.has_election || self.gap(now) > MAX_GAP
    }
}
