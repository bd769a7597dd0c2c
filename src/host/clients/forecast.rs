//! Predicts when a primary will answer a request, and decides whether that is soon enough to take it.

use std::time::Duration;

/// Forecasts are not exact, so a request is taken only if its answer is expected some margin before the client gives up.
/// The margin equals the predicted time in flight, capped at this duration. But it is never less than half of the time in
/// flight.
const USUAL_MARGIN: Duration = Duration::from_millis(100);

/// The time until a request that arrives now is answered.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forecast {
    /// The time for which it may have waited unread, while the last turn ran. Its client's timeout has run since then.
    pub(super) unread: Duration,
    /// The time in the queue.
    pub(super) queued: Duration,
    /// The time from leaving the queue until the answer.
    pub(super) in_flight: Duration,
}

impl Forecast {
    pub(super) fn total(self) -> Duration {
        self.queued.saturating_add(self.in_flight)
    }

    /// Returns true if the answer will probably reach a client that waits for `timeout`.
    pub(super) fn is_within(self, timeout: Duration) -> bool {
        let margin = self.in_flight.min(USUAL_MARGIN).max(self.in_flight / 2);
        self.total().saturating_add(margin) <= timeout.saturating_sub(self.unread)
    }

    /// Returns how long a refused client should wait before it tries again. The primary is then only about halfway
    /// through its current requests, so it does not run out of work.
    pub(super) fn pause(self) -> Duration {
        self.queued.max(self.in_flight) / 2
    }
}
