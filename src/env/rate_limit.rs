//! Limits how often something happens, such as a warning.

use std::time::{Duration, Instant};

/// Allows a limited number of events in each period.
#[derive(Debug)]
pub struct RateLimit {
    most: u32,
    period: Duration,
    /// The start of the current period; `None` before the first event.
    since: Option<Instant>,
    count: u32,
}

/// Two log lines in ten seconds, for warnings that may repeat.
impl Default for RateLimit {
    fn default() -> Self {
        RateLimit::new(2, Duration::from_secs(10))
    }
}

impl RateLimit {
    /// A limit of twenty log lines in ten seconds, for messages about elections and peers.
    pub fn of_events() -> Self {
        RateLimit::new(20, Duration::from_secs(10))
    }

    pub fn new(most: u32, period: Duration) -> Self {
        RateLimit { most, period, since: None, count: 0 }
    }

    /// Counts an event, and returns true if the limit allows it.
    pub fn allows(&mut self, now: Instant) -> bool {
        let goes_on = |since| now.saturating_duration_since(since) < self.period;
        if !self.since.is_some_and(goes_on) {
            (self.since, self.count) = (Some(now), 0);
        }
        self.count = self.count.saturating_add(1);
        self.count <= self.most
    }
}
