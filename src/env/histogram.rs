//! Collects durations for the metrics.

use std::time::Duration;

/// A histogram of durations. The upper bounds of its buckets double from 125 microseconds to about
/// 8 seconds, and one more bucket takes all longer durations.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    counts: [u64; 18],
    /// The sum of all recorded durations.
    pub seconds: f64,
}

impl Histogram {
    /// Records `times` events, each of which lasted for `took`.
    pub fn add(&mut self, took: Duration, times: u64) {
        let bucket = took.as_micros().div_ceil(125).next_power_of_two().ilog2().min(17);
        if let Some(count) = self.counts.get_mut(bucket as usize) {
            *count += times;
        }
        self.seconds += took.as_secs_f64() * times as f64;
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the upper bound in seconds and the count of each bucket. The last bound is infinite.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = (0..17).map(|bucket| f64::from(125 << bucket) / 1e6);
        bounds.chain([f64::INFINITY]).zip(self.counts).collect()
    }
}
