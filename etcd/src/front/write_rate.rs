//! Measures how many bytes of writes the cluster does in a second, while more are waiting.

use std::time::Duration;

use tokio::time::Instant;

/// The rate is that of about this time. It is forgotten if no write has had to wait for as long.
const MEMORY: Duration = Duration::from_secs(4);

/// A pause between two outcomes counts as at most this, or as the time that was measured before it. A longer one is
/// probably an election, which says nothing about the rate after it.
const LONG_PAUSE: Duration = Duration::from_millis(100);

pub struct WriteRate {
    bytes: usize,
    time: Duration,
    measured_until: Instant,
}

impl WriteRate {
    pub fn new() -> Self {
        WriteRate { bytes: 0, time: Duration::ZERO, measured_until: Instant::now() }
    }

    /// Goes on measuring, after a time in which no write has waited.
    pub fn resume(&mut self) {
        if self.measured_until.elapsed() > MEMORY {
            *self = WriteRate::new();
        }
        self.measured_until = Instant::now();
    }

    /// Counts the outcome of a write. One that has failed has done no bytes.
    pub fn count(&mut self, done_bytes: usize) {
        let pause = self.measured_until.elapsed();
        self.measured_until += pause;
        self.time += pause.min(self.time.max(LONG_PAUSE));
        self.bytes += done_bytes;
        if self.time > MEMORY {
            self.time /= 2;
            self.bytes /= 2;
        }
    }

    /// Returns true if it is known that these bytes need more than this time. The first few writes of a burst are no
    /// basis for that.
    pub fn needs_more(&self, bytes: usize, time: Duration) -> bool {
        self.time > time / 6
            && self.time.as_secs_f64() * bytes as f64 > time.as_secs_f64() * self.bytes as f64
    }
}
