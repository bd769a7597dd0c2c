//! Keeps clients and peers from filling the log with one warning, and long work with its progress.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Throttle {
    last_warning: Mutex<Option<Instant>>,
}

impl Throttle {
    pub fn warn(&self, warning: std::fmt::Arguments<'_>) {
        let mut last = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() > INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!("{warning}");
        }
    }
}

/// Tells long work when to say how far it is.
#[derive(Debug)]
pub struct Progress {
    last: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Progress { last: Instant::now() }
    }
}

impl Progress {
    pub fn is_due(&mut self) -> bool {
        let is_due = self.last.elapsed() > INTERVAL / 2;
        if is_due {
            self.last = Instant::now();
        }
        is_due
    }
}
