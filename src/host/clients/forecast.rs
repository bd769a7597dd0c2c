//! Predicts when a primary will answer a request, and decides whether that is soon enough to take it.

use std::time::Duration;

/// Forecasts are not exact, so a request is taken only if its answer is expected some margin before the client gives up.
/// The margin is the predicted time in flight up to this long, and at least half of that time.
const USUAL_MARGIN: Duration = Duration::from_millis(100);

/// The time until a request that arrives now is answered.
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
        let margin = self.in_flight.min(USUAL_MARGIN).max(self.in_flight / 2);
        self.total().saturating_add(margin) <= timeout
    }

    /// Returns when a refused client should come back. Half of the queue is left by then, so the primary never idles.
    pub(super) fn pause(self) -> Duration {
        self.queued.max(self.in_flight) / 2
    }
}
