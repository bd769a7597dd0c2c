//! CUBIC, for a sender that pauses after each large frame.
//!
//! quinn spreads a congestion window over a round trip. It lets the window grow only if more waits to be sent when an
//! acknowledgement comes. So the window would stay at the size of one frame, and each frame would take a second round trip.
//!
//! A slow link with a deep queue has the opposite problem: it takes a large window at once, and loses nothing. The next
//! heartbeat would then wait for longer than an election timeout. So after a pause, only a [`Burst`] may leave at once.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, CubicConfig};

/// The window grows until it has this multiple of the bytes in flight. These then leave within a tenth of a round trip.
const HEADROOM: u64 = 8;

/// A burst may delay later packets by this time, and by one round trip. The shortest usual election timeout allows that.
const BURST_DELAY: Duration = Duration::from_millis(40);

#[derive(Debug)]
pub(super) struct Config(pub(super) Arc<CubicConfig>);

impl ControllerFactory for Config {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::clone(&self.0).build(now, mtu);
        Box::new(Congestion { cubic, in_flight: 0, burst: Burst::default() })
    }
}

/// Limits the window at the beginning of a **flight**, which lasts from when half an initial window is in flight until the
/// next pause.
#[derive(Clone, Copy, Debug)]
struct Burst {
    /// The limit, in bytes. Each acknowledged byte of a flight raises it, as in a slow start.
    limit: u64,
    /// The most bytes that this flight has had in flight; zero between flights.
    peak: u64,
    /// True if this flight has lost a packet.
    has_lost: bool,
    /// The longest time that one of its packets has spent in queues.
    queued: Duration,
    /// The shortest round trip since the last flight. quinn's own minimum never rises, although routes change.
    round_trip: Duration,
}

impl Default for Burst {
    fn default() -> Self {
        Burst {
            limit: u64::MAX,
            peak: 0,
            has_lost: false,
            queued: Duration::ZERO,
            round_trip: Duration::MAX,
        }
    }
}

impl Burst {
    /// Records an acknowledged packet. Returns true if it has waited in a queue.
    fn on_ack(&mut self, bytes: u64, round_trip: Duration) -> bool {
        self.round_trip = self.round_trip.min(round_trip);
        let queued = round_trip - self.round_trip;
        if self.peak > 0 {
            self.limit = self.limit.saturating_add(bytes);
            self.queued = self.queued.max(queued);
        }
        queued > self.round_trip / 8
    }

    /// Sets the limit to the bytes that would have queued for the tolerated time.
    fn end_flight(&mut self, initial_window: u64) {
        let tolerated = self.round_trip.saturating_add(BURST_DELAY);
        let factor = tolerated.div_duration_f64(self.queued.max(Duration::from_micros(1)));
        // A loss is noticed a round trip late. By then the bytes in flight may be twice what the queue holds.
        let carried = if self.has_lost { self.peak / 2 } else { self.peak };
        let limit = ((carried as f64 * factor) as u64).max(initial_window);
        *self = Burst { limit, ..Burst::default() };
    }
}

struct Congestion {
    cubic: Box<dyn Controller>,
    in_flight: u64,
    burst: Burst,
}

impl Controller for Congestion {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.in_flight += bytes;
        if self.in_flight >= self.initial_window() / 2 {
            self.burst.peak = self.burst.peak.max(self.in_flight);
        }
        self.cubic.on_sent(now, bytes, last_packet);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        is_idle: bool,
        rtt: &RttEstimator,
    ) {
        // If packets queue on the way, the link is the limit, and sending them sooner would only lose some.
        let has_queued = self.burst.on_ack(bytes, now.saturating_duration_since(sent));
        let has_headroom = has_queued || self.window() >= HEADROOM * self.in_flight;
        let is_large_enough = is_idle && has_headroom || self.burst.limit < self.cubic.window();
        self.cubic.on_ack(now, sent, bytes, is_large_enough, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_idle: bool, largest: Option<u64>) {
        self.in_flight = in_flight;
        if self.burst.peak > 0 && is_idle && in_flight < self.initial_window() / 4 {
            self.burst.end_flight(self.cubic.initial_window());
        }
        self.cubic.on_end_acks(now, in_flight, is_idle, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        self.burst.has_lost |= self.burst.peak > 0;
        self.cubic.on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().min(self.burst.limit)
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Congestion { cubic: self.cubic.clone_box(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit after a flight of 100,000 bytes whose packets take these round trips, in milliseconds.
    fn limit_after(burst: &mut Burst, round_trips: [u64; 2]) -> u64 {
        burst.peak = 100_000;
        for millis in round_trips {
            burst.on_ack(50_000, Duration::from_millis(millis));
        }
        burst.end_flight(12_000);
        burst.limit
    }

    #[test]
    fn a_burst_follows_the_queue_of_the_last_flight_also_after_a_change_of_route() {
        let burst = &mut Burst::default();
        assert_eq!(limit_after(burst, [2, 86]), 50_000);
        assert_eq!(limit_after(burst, [2, 2000]), 12_000);
        assert_eq!(limit_after(burst, [80, 95]), 800_000);
        burst.has_lost = true;
        assert_eq!(limit_after(burst, [2, 86]), 25_000);
    }
}
