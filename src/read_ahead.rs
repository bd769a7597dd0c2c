//! Decides how many parts of a transfer may be under way.
//!
//! QUIC paces the parts, so it is enough to keep the sender's queue from running empty. As many may be under way as have
//! arrived in the last second. That covers any round trip, and no part waits for so long that it is dropped.

use std::time::{Duration, Instant};

use crate::bounded::BoundedQueue;

const PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct ReadAhead {
    arrivals: BoundedQueue<Instant>,
}

impl ReadAhead {
    pub fn new(max_parts: usize) -> Self {
        ReadAhead { arrivals: BoundedQueue::new(max_parts) }
    }

    pub fn on_arrival(&mut self, now: Instant) {
        self.arrivals.push_evicting(now);
    }

    pub fn parts(&self, now: Instant) -> usize {
        self.arrivals.len() - self.arrivals.partition_point(|arrival| *arrival + PERIOD <= now)
    }
}
