//! The window of a client: how many bytes of requests it may have in flight.
//!
//! The window grows while it is used and answers come. It shrinks when the primary refuses a request, when the network
//! loses one, and when answers take too long for the callers' timeouts. Otherwise it does not depend on response times,
//! because only the primary can tell a queue from a slow disk.

use std::time::{Duration, Instant};

use synod_paxos::limits::WINDOW_BYTES;

/// The first window, in bytes. It is about what a socket's default buffer holds.
const INITIAL_BYTES: usize = 256 << 10;

/// Only refusals reduce the window below this. Losses and delays may have causes against which it does not help.
const MIN_BYTES: usize = 64 << 10;

/// After it has shrunk, and after a slow answer, the window grows by an eighth in each round trip, for this many round
/// trips. Then it doubles.
const CAUTIOUS_ROUNDS: usize = 8;

/// An answer is slow if it has taken this part of its caller's timeout.
const SLOW_PART: u32 = 8;

/// The window begins anew if the client has had nothing in flight for this long.
const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Window {
    /// While fewer bytes than this are in flight, a request of any size may be sent. It is never zero.
    pub(super) bytes: usize,
    pub(super) in_flight: usize,
    /// The size of all requests that were ever answered.
    pub(super) delivered: u64,
    /// The window grows slowly until `delivered` reaches this.
    cautious_until: u64,
    answered_at: Option<Instant>,
}

impl Default for Window {
    fn default() -> Self {
        Window {
            bytes: INITIAL_BYTES,
            in_flight: 0,
            delivered: 0,
            cautious_until: 0,
            answered_at: None,
        }
    }
}

impl Window {
    pub(super) fn has_room(&self) -> bool {
        self.in_flight < self.bytes
    }

    /// Forgets what the window has learned, if that is old.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.in_flight == 0 && self.answered_at.is_some_and(|at| now >= at + MAX_AGE) {
            *self = Window { delivered: self.delivered, ..Window::default() };
        }
    }

    /// Counts the answer to a request of this size, which still counts as in flight.
    pub(super) fn on_answer(&mut self, bytes: usize, now: Instant) {
        self.delivered += bytes as u64;
        self.answered_at = Some(now);
        // A window that is not used says nothing about what the path can carry.
        if 2 * self.in_flight >= self.bytes {
            let growth = if self.delivered < self.cautious_until { bytes / 8 } else { bytes };
            self.bytes = WINDOW_BYTES.min(self.bytes + growth);
        }
    }

    /// Shrinks the window below what the primary has taken. The refused request must no longer count as in flight.
    pub(super) fn on_refusal(&mut self) {
        self.shrink_to((self.in_flight / 4 * 3).max(1));
    }

    /// Shrinks the window after the loss of a request. `delivered_before` is the value of `delivered` when it was sent.
    ///
    /// What was answered since then shows what the path carries. That is about one window if the path is congested, and
    /// many if a fast path has lost a datagram by chance.
    pub(super) fn on_loss(&mut self, delivered_before: u64) {
        let carried = usize::try_from(self.delivered - delivered_before).unwrap_or(usize::MAX);
        self.shrink_to((carried / 2).max(MIN_BYTES));
    }

    /// Shrinks the window because a request of this size is sent with too little time left. Fewer requests at a time
    /// are each answered sooner.
    pub(super) fn on_late_request(&mut self, bytes: usize) {
        self.shrink_to(self.bytes.saturating_sub(bytes / 2).max(MIN_BYTES));
    }

    /// Heeds the time that a request of this size has taken, while others wait for room in the window.
    ///
    /// That time is of the window at which the request was sent, and the window may have doubled since. So the doubling
    /// ends early. Otherwise all requests would be too late before the first of them shows it.
    pub(super) fn on_response_time(&mut self, bytes: usize, took: Duration, timeout: Duration) {
        if took > timeout / 2 {
            self.on_late_request(bytes);
        } else if took > timeout / SLOW_PART {
            self.shrink_to(self.bytes);
        }
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.bytes = self.bytes.min(bytes);
        self.cautious_until = self.delivered + (CAUTIOUS_ROUNDS * self.bytes) as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers a window of requests while the client keeps the window full. Returns the new window.
    fn round_trip(window: &mut Window, now: Instant) -> usize {
        for _ in 0..window.bytes.div_ceil(1024) {
            window.in_flight = window.bytes;
            window.on_answer(1024, now);
        }
        window.bytes
    }

    #[test]
    fn a_window_doubles_only_while_it_is_used_and_is_forgotten_after_a_pause() {
        let now = Instant::now();
        let mut window = Window { in_flight: 1024, ..Window::default() };
        window.on_answer(1024, now);
        assert_eq!(window.bytes, INITIAL_BYTES);
        assert_eq!(round_trip(&mut window, now), 2 * INITIAL_BYTES);
        assert_eq!((0..9).map(|_| round_trip(&mut window, now)).max(), Some(WINDOW_BYTES));
        window.expire(now + MAX_AGE);
        assert_eq!(window.bytes, WINDOW_BYTES, "the client still waits");
        window.in_flight = 0;
        window.expire(now + MAX_AGE);
        assert_eq!(window.bytes, INITIAL_BYTES);
    }

    #[test]
    fn a_window_stops_doubling_and_then_shrinks_as_answers_use_up_their_timeout() {
        let (now, timeout) = (Instant::now(), Duration::from_secs(1));
        let mut window = Window::default();
        window.on_response_time(32 << 10, timeout / 10, timeout);
        assert_eq!(round_trip(&mut window, now), 512 << 10);
        window.on_response_time(32 << 10, timeout / 5, timeout);
        assert_eq!(round_trip(&mut window, now), 576 << 10);
        window.on_response_time(32 << 10, timeout * 3 / 5, timeout);
        assert_eq!(window.bytes, 560 << 10);
    }

    #[test]
    fn a_window_that_has_shrunk_grows_slowly_at_first() {
        let now = Instant::now();
        let mut window = Window { in_flight: 128 << 10, ..Window::default() };
        window.on_refusal();
        assert_eq!(window.bytes, 96 << 10);
        assert_eq!(round_trip(&mut window, now), 108 << 10);
        assert_eq!((0..15).map(|_| round_trip(&mut window, now)).max(), Some(WINDOW_BYTES));

        window.on_loss(window.delivered - 2 * WINDOW_BYTES as u64);
        assert_eq!(window.bytes, WINDOW_BYTES, "the path has carried two windows meanwhile");
        window.on_loss(window.delivered - WINDOW_BYTES as u64);
        assert_eq!(window.bytes, WINDOW_BYTES / 2);
        window.on_loss(window.delivered);
        assert_eq!(window.bytes, MIN_BYTES);
    }
}
