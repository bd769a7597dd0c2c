//! How far the work on a snapshot has come, and what keeps it from succeeding.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use synod_base::text::grouped;

/// The progress of a background thread, which the thread shares with its leader.
#[derive(Debug, Default)]
pub struct Progress {
    is_stopped: AtomicBool,
    /// The number of bytes written or restored so far.
    bytes: AtomicU64,
}

impl Progress {
    /// Tells the thread to stop.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts bytes. Returns an error if the thread must stop.
    pub(super) fn add(&self, bytes: usize) -> io::Result<()> {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        match self.is_stopped.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::Interrupted.into()),
            false => Ok(()),
        }
    }
}

/// What a leader does with a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// It writes its own state to a file.
    Save,
    /// It copies a file from another leader.
    Fetch,
    /// It loads the state machine from a file.
    Restore,
}

/// A fetch or a restore that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskProgress {
    pub task: Task,
    /// The number of bytes that are done.
    pub done: u64,
    /// The size of the snapshot file, in bytes.
    pub total: u64,
}

impl fmt::Display for TaskProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.task {
            Task::Save => "saves",
            Task::Fetch => "fetches",
            Task::Restore => "restores",
        };
        write!(f, "{verb} a snapshot: {} of {} bytes", grouped(self.done), grouped(self.total))
    }
}

/// A task whose last attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub task: Task,
    /// The number of attempts in a row that have failed.
    pub failures: u32,
    /// The text of the last error.
    pub error: String,
}

impl Trouble {
    /// Counts a failure of `task` in the trouble that it already has, if any.
    pub(super) fn note(trouble: &mut Option<Trouble>, task: Task, error: &impl fmt::Display) {
        let failures = trouble.as_ref().map_or(0, |earlier| earlier.failures).saturating_add(1);
        *trouble = Some(Trouble { task, failures, error: error.to_string() });
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.task {
            Task::Save => "save",
            Task::Fetch => "fetch",
            Task::Restore => "restore",
        };
        write!(f, "cannot {verb} a snapshot (attempt {}): {}", self.failures, self.error)
    }
}

/// The time between two log lines about the progress of a task.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Decides when the progress of a task is logged.
#[derive(Debug)]
pub struct ProgressLog {
    logged_at: Instant,
}

impl ProgressLog {
    pub fn new(began: Instant) -> Self {
        ProgressLog { logged_at: began }
    }

    /// Returns true once in each interval.
    pub fn is_due(&mut self, now: Instant) -> bool {
        let is_due = now >= self.logged_at + LOG_INTERVAL;
        if is_due {
            self.logged_at = now;
        }
        is_due
    }
}
