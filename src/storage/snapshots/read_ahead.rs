//! Decides how many pieces of a snapshot may be requested and not have arrived, if they come by QUIC.
//!
//! QUIC paces the pieces, so the receiver only has to keep the sender's queue from running empty. It asks for as many as
//! have arrived in the last second. That covers any round trip, and no piece waits for so long that it is dropped.

use std::time::{Duration, Instant};

use crate::bounded::BoundedQueue;

const PERIOD: Duration = Duration::from_secs(1);

/// The number of pieces at the start, and after a pause.
const MIN_PIECES: usize = 8;

/// This fills a link of 400 Mbit/s at a round trip of 80 ms.
pub(super) const MAX_PIECES: usize = 256;

#[derive(Debug)]
pub(super) struct ReadAhead {
    arrivals: BoundedQueue<Instant>,
}

impl Default for ReadAhead {
    fn default() -> Self {
        ReadAhead { arrivals: BoundedQueue::new(MAX_PIECES - MIN_PIECES) }
    }
}

impl ReadAhead {
    pub(super) fn on_piece(&mut self, now: Instant) {
        self.arrivals.push_evicting(now);
    }

    pub(super) fn pieces(&mut self, now: Instant) -> u64 {
        while self.arrivals.pop_if(|arrival| *arrival + PERIOD <= now).is_some() {}
        (MIN_PIECES + self.arrivals.len()) as u64
    }
}
