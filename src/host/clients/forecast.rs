//! Predicts when a primary will answer a command, and decides whether that is soon enough to take it.

use std::time::Duration;

/// A command is taken only if it is expected this long before its client gives up, because forecasts are not exact. A
/// forecast that is shorter than this margin counts twice instead.
const MAX_MARGIN: Duration = Duration::from_millis(100);

/// The time until a command that arrives now is answered.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forecast {
    /// The time in the queue.
    pub(super) queued: Duration,
    /// The time from the end of the queue to the answer.
    pub(super) in_flight: Duration,
}

impl Forecast {
    pub(super) fn total(self) -> Duration {
        self.queued.saturating_add(self.in_flight)
    }

    /// Returns true if the answer will probably reach a client that waits for `timeout`.
    pub(super) fn is_within(self, timeout: Duration) -> bool {
        self.total().saturating_add(self.in_flight.min(MAX_MARGIN)) <= timeout
    }

    /// Returns when a refused client should come back. Half of the queue is left by then, so the primary never idles.
    pub(super) fn pause(self) -> Duration {
        self.queued.max(self.in_flight) / 2
    }
}
