//! Estimates the **window**: how many bytes of requests a primary must have in flight to reach its
//! full throughput. More bytes would only sit in queues, and delay every later request.
//!
//! As in TCP Vegas, the estimate is the measured throughput times a small multiple of the shortest
//! round trip. A round trip is the time until a new request is answered. So the window grows on long
//! links and slow disks, and stays small where the processor is the limit.

use std::time::{Duration, Instant};

use synod_paxos::limits::WINDOW_BYTES;
use synod_paxos::{Invariants, holds};

use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::recent::Recent;

/// The initial and the lowest limit on the bytes of requests in flight.
const MIN_BYTES: Limit = Limit::new(512 << 10, Site::SmallByteWindow, 256);

/// The bytes in flight are limited so that answering a request takes three times the shortest round trip, plus this
/// time.
const SLACK: Duration = Duration::from_millis(2);

/// After this many measured round trips, the limit on the bytes in flight is reset to [`MIN_BYTES`]. Queues then drain,
/// so the shortest round trip can be measured again, in case it has changed.
const MAX_SAMPLES: Limit<u32> = Limit::new(256, Site::SmallByteWindow, 8);

/// The limit on the bytes in flight is also reset after this many measured round trips, if together they took at least
/// [`SLOW_SAMPLES_TIME`]. On a slow link or disk, waiting for [`MAX_SAMPLES`] round trips would take too long.
const SLOW_SAMPLES: u32 = 16;
const SLOW_SAMPLES_TIME: Duration = Duration::from_secs(10);

/// The measured round-trip time is forgotten if the primary has had no requests in flight for this long.
const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Window {
    pub(super) bytes: usize,
    /// The time for which a request is in flight, under the current load.
    pub(super) round_trip: Recent,
    /// The last time at which requests were in flight, or were answered.
    busy_at: Option<Instant>,
    sample: Option<Sample>,
    /// The number of requests that were answered or in flight at the previous call of `update`.
    end: u64,
    /// The shortest time to answer a request, since the limit on the bytes in flight was last reset.
    shortest: Duration,
    /// The number of round trips measured since the limit on the bytes in flight was last reset.
    sample_count: u32,
    /// The total duration of the round trips measured since the limit on the bytes in flight was last reset.
    sampled_time: Duration,
    buggify: Buggify,
}

/// A running measurement of one round trip. It ends when all requests that were in flight at its start are answered.
#[derive(Debug)]
struct Sample {
    began: Instant,
    /// The total size of the requests that were in flight when the measurement began.
    bytes: usize,
    /// The number of requests that were answered or in flight when the measurement began.
    end: u64,
}

impl Default for Window {
    fn default() -> Self {
        Window::new(Buggify::NONE)
    }
}

impl Window {
    pub(super) fn new(buggify: Buggify) -> Self {
        Window {
            bytes: buggify.limit(MIN_BYTES),
            round_trip: Recent::default(),
            busy_at: None,
            sample: None,
            end: 0,
            shortest: Duration::MAX,
            sample_count: 0,
            sampled_time: Duration::ZERO,
            buggify,
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        let sizes = self.buggify.limit(MIN_BYTES)..=WINDOW_BYTES;
        holds(sizes.contains(&self.bytes), "the window in bytes is out of range")?;
        let max_samples = self.buggify.limit(MAX_SAMPLES);
        holds(self.sample_count < max_samples, "the shortest round trip never expires")
    }

    /// Recomputes the limit on the bytes in flight if a measured round trip has ended, and starts to measure the next.
    ///
    /// `answered` counts all answered requests. `requests` and `bytes` are the number and the total size of the
    /// requests in flight.
    pub(super) fn update(&mut self, now: Instant, answered: u64, requests: usize, bytes: usize) {
        if let Some(sample) = self.sample.take_if(|sample| sample.end <= answered) {
            self.resize(&sample, now);
            self.busy_at = Some(now);
        }
        let end = answered.saturating_add(requests as u64);
        let has_new_request = self.end < end;
        self.end = end;
        if requests == 0 {
            self.sample = None;
            if self.busy_at.take_if(|at| now >= *at + MAX_AGE).is_some() {
                self.round_trip = Recent::default();
            }
            return;
        }
        self.busy_at = Some(now);
        // Start timing a round trip only with a new request, because an older one is already part of the way. Do not
        // start while the bytes in flight far exceed their limit (`self.bytes`), as they do after the limit has shrunk.
        // Such a measurement would mostly show time spent in queues.
        if has_new_request && bytes <= 2 * self.bytes {
            self.sample.get_or_insert(Sample { began: now, bytes, end });
        }
    }

    /// Computes the limit on the bytes in flight from `sample`, a round trip that ends `now`. After enough samples,
    /// resets the limit to its minimum.
    fn resize(&mut self, sample: &Sample, now: Instant) {
        let took = now.saturating_duration_since(sample.began).max(Duration::from_micros(1));
        self.round_trip.add(took);
        self.sample_count += 1;
        self.sampled_time += took;
        self.shortest = self.shortest.min(took);

        let target_time = 3 * self.shortest + SLACK;
        let wanted = sample.bytes as f64 * target_time.div_duration_f64(took);
        self.bytes = (wanted as usize).clamp(self.buggify.limit(MIN_BYTES), WINDOW_BYTES);

        let is_slow = self.sample_count >= SLOW_SAMPLES && self.sampled_time >= SLOW_SAMPLES_TIME;
        if self.sample_count >= self.buggify.limit(MAX_SAMPLES) || is_slow {
            *self =
                Window { end: self.end, round_trip: self.round_trip, ..Window::new(self.buggify) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a primary that always has as many bytes in flight as allowed, and returns that limit after each round.
    /// `round_trip` gives the link's latency in each round, in microseconds. `rate` is the link's bandwidth, in bytes a
    /// second.
    fn windows(round_trip: fn(u64) -> u64, rate: f64) -> Vec<usize> {
        let mut window = Window::default();
        let mut now = Instant::now();
        let round = |at| {
            window.update(now, at, 1, window.bytes);
            now += Duration::from_micros(round_trip(at))
                .max(Duration::from_secs_f64(window.bytes as f64 / rate));
            window.update(now, at + 1, 0, 0);
            window.bytes
        };
        (0..4 * u64::from(MAX_SAMPLES.usual)).map(round).collect()
    }

    #[test]
    fn a_long_link_gets_the_whole_window_and_a_busy_processor_a_small_one() {
        let long = windows(|_| 50_000, 1e9);
        assert!(long.iter().filter(|it| **it == WINDOW_BYTES).count() > long.len() * 98 / 100);
        let busy = windows(|_| 300, 1e8);
        assert!(busy.iter().all(|it| *it <= 4 * MIN_BYTES.usual), "{busy:?}");
        let slowed = windows(|at| if at < 5 { 500 } else { 500_000 }, 1e9);
        assert_eq!(slowed[30], WINDOW_BYTES);
    }

    #[test]
    fn the_last_votes_of_a_burst_are_no_round_trip() {
        let mut window = Window::default();
        let start = Instant::now();
        let updates = [(0, 0, 1), (1, 0, 2), (50, 1, 1), (51, 2, 0), (52, 2, 1), (102, 3, 0)];
        for (millis, answered, requests) in updates {
            window.update(
                start + Duration::from_millis(millis),
                answered,
                requests,
                MIN_BYTES.usual,
            );
        }
        assert!(window.bytes > 3 * MIN_BYTES.usual, "{window:?}");
    }
}
