//! Estimates how many bytes a primary needs in flight. More would only wait, and delay every later command.
//!
//! As in TCP Vegas, the estimate is the measured throughput times a small multiple of the shortest round trip. So the
//! window grows on long links and slow disks, and stays small where the processor is the limit.

use std::time::{Duration, Instant};

use crate::env::buggify::{Buggify, Limit, Site};
use crate::paxos::limits::WINDOW_BYTES;
use crate::paxos::{Instance, Invariants, holds};

const LEAST: Limit = Limit::new(512 << 10, Site::SmallByteWindow, 256);

/// Commands may take three times the shortest round trip, and this time more.
const SLACK: Duration = Duration::from_millis(2);

/// After so many samples, the window begins at [`LEAST`] again, and so shows the round trip without a queue. On a slow
/// link or disk, fewer samples do if they have taken this time.
const SAMPLES: Limit<u32> = Limit::new(256, Site::SmallByteWindow, 8);
const SLOW_SAMPLES: (u32, Duration) = (16, Duration::from_secs(10));

#[derive(Debug)]
pub(super) struct Window {
    pub(super) bytes: usize,
    /// When the open sample began, the bytes in flight then, and the end of their instances.
    sample: Option<(Instant, usize, Instance)>,
    /// The end of the instances in flight at the last look.
    end: Instance,
    shortest: Duration,
    /// The number of samples, and their total time.
    samples: (u32, Duration),
    buggify: Buggify,
}

impl Default for Window {
    fn default() -> Self {
        Window::new(Buggify::NONE)
    }
}

impl Window {
    pub(super) fn new(buggify: Buggify) -> Self {
        Window {
            bytes: buggify.limit(LEAST),
            sample: None,
            end: Instance(0),
            shortest: Duration::MAX,
            samples: (0, Duration::ZERO),
            buggify,
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        let sizes = self.buggify.limit(LEAST)..=WINDOW_BYTES;
        holds(sizes.contains(&self.bytes), "the window in bytes is out of range")?;
        holds(self.samples.0 < self.buggify.limit(SAMPLES), "the shortest round trip never expires")
    }

    /// Takes note of the number of chosen instances, and of the number and the size of the commands in flight.
    pub(super) fn look(&mut self, now: Instant, chosen: Instance, commands: usize, bytes: usize) {
        if let Some((since, sampled, _)) = self.sample.take_if(|(.., end)| *end <= chosen) {
            let took = now.saturating_duration_since(since).max(Duration::from_micros(1));
            let (samples, time) = (self.samples.0 + 1, self.samples.1 + took);
            (self.shortest, self.samples) = (self.shortest.min(took), (samples, time));
            let wanted = sampled as f64 * (3 * self.shortest + SLACK).div_duration_f64(took);
            self.bytes = (wanted as usize).clamp(self.buggify.limit(LEAST), WINDOW_BYTES);
            if samples >= self.buggify.limit(SAMPLES)
                || samples >= SLOW_SAMPLES.0 && time >= SLOW_SAMPLES.1
            {
                *self = Window { end: self.end, ..Window::new(self.buggify) };
            }
        }
        let end = chosen.plus(commands as u64);
        // Only a new command has a whole round trip before it.
        let has_new = std::mem::replace(&mut self.end, end) < end;
        if commands == 0 {
            self.sample = None;
        } else if has_new && bytes <= 2 * self.bytes {
            // More is in flight only after the window has shrunk, and would show a queue.
            self.sample.get_or_insert((now, bytes, end));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The windows of a primary that always has commands, on a link with these round trips and this many bytes a
    /// second.
    fn windows(round_trip: fn(u64) -> u64, rate: f64) -> Vec<usize> {
        let (mut window, mut now) = (Window::default(), Instant::now());
        let round = |at| {
            window.look(now, Instance(at), 1, window.bytes);
            now += Duration::from_micros(round_trip(at))
                .max(Duration::from_secs_f64(window.bytes as f64 / rate));
            window.look(now, Instance(at + 1), 0, 0);
            window.bytes
        };
        (0..4 * u64::from(SAMPLES.usual)).map(round).collect()
    }

    #[test]
    fn a_long_link_gets_the_whole_window_and_a_busy_processor_a_small_one() {
        let long = windows(|_| 50_000, 1e9);
        assert!(long.iter().filter(|it| **it == WINDOW_BYTES).count() > long.len() * 98 / 100);
        let busy = windows(|_| 300, 1e8);
        assert!(busy.iter().all(|it| *it <= 4 * LEAST.usual), "{busy:?}");
        let slowed = windows(|at| if at < 5 { 500 } else { 500_000 }, 1e9);
        assert_eq!(slowed[30], WINDOW_BYTES);
    }

    #[test]
    fn the_last_votes_of_a_burst_are_no_round_trip() {
        let (mut window, start) = (Window::default(), Instant::now());
        let looks = [(0, 0, 1), (1, 0, 2), (50, 1, 1), (51, 2, 0), (52, 2, 1), (102, 3, 0)];
        for (millis, chosen, commands) in looks {
            window.look(
                start + Duration::from_millis(millis),
                Instance(chosen),
                commands,
                LEAST.usual,
            );
        }
        assert!(window.bytes > 3 * LEAST.usual, "{window:?}");
    }
}
