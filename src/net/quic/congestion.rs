//! CUBIC, for a sender that pauses after each large frame.
//!
//! quinn spreads a congestion window over a round trip. It lets the window grow only if more waits to be sent when an
//! acknowledgement comes. So the window would stay at the size of one frame, and each frame would take a second round trip.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, CubicConfig};

/// The window grows until it has this multiple of the bytes in flight. These then leave within a tenth of a round trip.
const HEADROOM: u64 = 8;

#[derive(Debug)]
pub(super) struct Config(pub(super) Arc<CubicConfig>);

impl ControllerFactory for Config {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Congestion { cubic: Arc::clone(&self.0).build(now, mtu), in_flight: 0 })
    }
}

struct Congestion {
    cubic: Box<dyn Controller>,
    in_flight: u64,
}

impl Controller for Congestion {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.in_flight += bytes;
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
        let has_queued = now.saturating_duration_since(sent) > rtt.min() + rtt.min() / 8;
        let is_large_enough = is_idle && (has_queued || self.window() >= HEADROOM * self.in_flight);
        self.cubic.on_ack(now, sent, bytes, is_large_enough, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_idle: bool, largest: Option<u64>) {
        self.in_flight = in_flight;
        self.cubic.on_end_acks(now, in_flight, is_idle, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Congestion { cubic: self.cubic.clone_box(), in_flight: self.in_flight })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
