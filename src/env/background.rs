//! Work that runs beside a role, and its result.

use std::time::Instant;

use crossbeam_channel::{Receiver, TryRecvError};

use super::Environment;
use super::buggify::Site;

/// The result of work in the background, which may not be ready yet.
#[derive(Debug)]
pub struct Pending<T> {
    pub(super) result: Receiver<T>,
    /// Only in a simulation, where the work is done at once: the time at which a thread would have finished it.
    pub(super) ready_at: Option<Instant>,
}

/// The work has panicked.
#[derive(Clone, Copy, Debug)]
pub struct Panicked;

impl<T> Pending<T> {
    /// Takes the result if it is ready. It must not be called again after that.
    pub fn poll(&self, environment: &Environment) -> Option<Result<T, Panicked>> {
        if self.ready_at.is_some_and(|at| environment.now() < at)
            || environment.happens(Site::LateThreads, 0.75)
        {
            return None;
        }
        match self.result.try_recv() {
            Ok(result) => Some(Ok(result)),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(Err(Panicked)),
        }
    }

    /// Waits until the work has ended.
    pub fn join(&self) {
        let _ = self.result.recv();
    }
}
