//! Bounds the memory of responses that clients have not read yet.
//!
//! A call has one response under way. Small ones are bounded by the number of calls, and never wait. Large ones share a
//! budget, and huge ones another. While one waits for room, connections that do not read theirs are closed.
//!
//! A response is encoded only as it is read, and shares its keys and values with the store. It counts with its whole size
//! all the same, because it keeps them in memory after a compaction. One that exceeds the budget is sent alone.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::store::txn::Room;

/// The size of the largest response that is not huge, and the budget for those, in bytes.
const LARGE: usize = 4 << 20;
const ALL_LARGE: usize = 64 << 20;

#[derive(Debug)]
pub struct Output([(usize, Arc<Semaphore>); 2]);

impl Output {
    pub fn new(size: usize) -> Self {
        // The last byte stays free until somebody waits, so that a slow reader who is alone is not closed.
        let budget = |size| (size, Arc::new(Semaphore::new(size + 1)));
        Output([size.min(ALL_LARGE), size].map(budget))
    }

    pub fn share(self: &Arc<Self>) -> Share {
        Share { output: Arc::clone(self), held: None, reserved: 0 }
    }
}

/// What one call holds of the budgets.
#[derive(Debug)]
pub struct Share {
    output: Arc<Output>,
    pub held: Option<OwnedSemaphorePermit>,
    /// The size of the response for which `held` was taken.
    reserved: usize,
}

impl Share {
    /// `None` if the response is small, or the call has reserved room already.
    fn needs(&self, bytes: usize) -> Option<(Arc<Semaphore>, u32)> {
        let (size, free) = &self.output.0[usize::from(bytes > LARGE)];
        let is_needed = bytes > Room::SMALL.bytes && self.held.is_none();
        is_needed.then(|| (Arc::clone(free), bytes.min(*size) as u32))
    }

    /// Waits for room for a response of this size.
    pub async fn reserve(&mut self, bytes: usize) {
        if let Some((free, permits)) = self.needs(bytes) {
            self.held = free.acquire_many_owned(permits).await.ok();
            self.reserved = bytes;
        }
    }

    pub fn try_reserve(&mut self, bytes: usize) -> bool {
        let Some((free, permits)) = self.needs(bytes) else { return true };
        self.held = free.try_acquire_many_owned(permits).ok();
        self.reserved = bytes;
        self.held.is_some()
    }

    /// The size of the response that needs no waiting.
    pub fn room(&self) -> usize {
        if self.held.is_some() { self.reserved } else { Room::SMALL.bytes }
    }
}
