//! Estimates a duration from its last two measurements.

use std::time::Duration;

/// The lower of the last two measurements of a duration, or zero until there are two. So a single stall never counts,
/// and a slow period is forgotten with the first quick measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recent {
    earlier: Duration,
    last: Duration,
}

impl Recent {
    pub fn add(&mut self, measurement: Duration) {
        self.earlier = std::mem::replace(&mut self.last, measurement);
    }

    pub fn get(self) -> Duration {
        self.earlier.min(self.last)
    }
}
