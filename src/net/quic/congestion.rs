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

/// Limits the window at the beginning of a **flight**, which lasts from when about an initial window is in flight until the
/// next pause.
#[derive(Clone, Copy, Debug)]
struct Burst {
    /// The limit, in bytes. Each acknowledged byte raises it, as in a slow start.
    limit: u64,
    /// The most bytes that this flight has had in flight.
    peak: u64,
    /// The longest time that one of its packets has spent in queues.
    queued: Duration,
    /// How long they may.
    tolerated: Duration,
}

impl Default for Burst {
    fn default() -> Self {
        Burst { limit: u64::MAX, peak: 0, queued: Duration::ZERO, tolerated: BURST_DELAY }
    }
}

impl Burst {
    /// Sets the limit to the bytes that would have queued for the tolerated time.
    fn end_flight(&mut self, initial_window: u64) {
        let factor = self.tolerated.div_duration_f64(self.queued.max(Duration::from_micros(1)));
        let limit = ((self.peak as f64 * factor) as u64).max(initial_window);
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
        if self.in_flight + bytes >= self.initial_window() {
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
        let queued = now.saturating_duration_since(sent).saturating_sub(rtt.min());
        // If packets queue on the way, the link is the limit, and sending them sooner would only lose some.
        let has_headroom = queued > rtt.min() / 8 || self.window() >= HEADROOM * self.in_flight;
        let is_large_enough = is_idle && has_headroom || self.burst.limit < self.cubic.window();
        self.cubic.on_ack(now, sent, bytes, is_large_enough, rtt);
        if self.burst.peak > 0 {
            self.burst.limit = self.burst.limit.saturating_add(bytes);
            self.burst.queued = self.burst.queued.max(queued);
            self.burst.tolerated = BURST_DELAY + rtt.min();
        }
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_idle: bool, largest: Option<u64>) {
        self.in_flight = in_flight;
        if self.burst.peak > 0 && is_idle && in_flight < self.initial_window() / 4 {
            self.burst.end_flight(self.cubic.initial_window());
        }
        self.cubic.on_end_acks(now, in_flight, is_idle, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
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
