//! Bounds the memory of responses that clients have not read yet.
//!
//! A call has one response under way at a time. Small responses are bounded by the number of calls, and never wait. Any
//! other must reserve its size in a pool first, and waits its turn if the pool is full. There is a pool for each class
//! of sizes, so that a value of 20 kB does not wait until slow clients have read their lists.
//!
//! A response shares its keys and values with the store, and is encoded only as the client reads it. It counts with its
//! whole size all the same, because it keeps them in memory after a compaction.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::store::budget::Budget;

/// The size of the largest response that needs no reservation, in bytes.
const MAX_SMALL: usize = Budget::SMALL.bytes;
/// The sizes of the largest responses of the first two pools. The third pool takes all others.
const MAX_MEDIUM: usize = 256 << 10;
pub const MAX_LARGE: usize = 4 << 20;
/// The sizes of the first two pools.
const MEDIUM_POOL: usize = 32 << 20;
const LARGE_POOL: usize = 64 << 20;

#[derive(Debug)]
pub struct ResponseMemory {
    medium: Pool,
    large: Pool,
    huge: Pool,
}

#[derive(Debug)]
struct Pool {
    size: usize,
    /// Has a permit for each free byte, and one more. The first call that waits takes all permits that are free, so the
    /// last one is gone only while somebody waits.
    free: Arc<Semaphore>,
}

impl Pool {
    fn new(size: usize) -> Self {
        Pool { size, free: Arc::new(Semaphore::new(size + 1)) }
    }

    /// A response that is larger than the pool takes all of it, and so is sent alone.
    fn permits_for(&self, bytes: usize) -> u32 {
        bytes.min(self.size) as u32
    }
}

impl ResponseMemory {
    /// `size` is that of the pool for the largest responses. The other pools are not larger.
    pub fn new(size: usize) -> Self {
        ResponseMemory {
            medium: Pool::new(size.min(MEDIUM_POOL)),
            large: Pool::new(size.min(LARGE_POOL)),
            huge: Pool::new(size),
        }
    }

    /// Returns an empty reservation for a new call.
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation { memory: Arc::clone(self), granted: None }
    }

    /// Returns `None` for a small response.
    fn pool_for(&self, bytes: usize) -> Option<&Pool> {
        if bytes <= MAX_SMALL {
            None
        } else if bytes <= MAX_MEDIUM {
            Some(&self.medium)
        } else if bytes <= MAX_LARGE {
            Some(&self.large)
        } else {
            Some(&self.huge)
        }
    }
}

/// The memory for one response. Dropping it returns the memory to its pool.
#[derive(Debug)]
pub struct Grant {
    permit: OwnedSemaphorePermit,
    /// The size of the response.
    pub bytes: usize,
}

impl Grant {
    /// Returns a function that tells whether other responses wait for this pool. It does not keep the memory.
    pub fn contention(&self) -> impl Fn() -> bool + use<> {
        let free = Arc::clone(self.permit.semaphore());
        move || free.available_permits() == 0
    }
}

/// The memory that a call has reserved for its next response.
#[derive(Debug)]
pub struct Reservation {
    memory: Arc<ResponseMemory>,
    granted: Option<Grant>,
}

impl Reservation {
    /// Returns the size of the largest response that the call may send without reserving more.
    pub fn capacity(&self) -> usize {
        self.granted.as_ref().map_or(MAX_SMALL, |grant| grant.bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.granted.is_none()
    }

    /// Waits until there is memory for a response of this size.
    pub async fn reserve(&mut self, bytes: usize) {
        // Calls that held memory while they waited for more could block each other for ever.
        self.release();
        if let Some(pool) = self.memory.pool_for(bytes) {
            let permit = Arc::clone(&pool.free).acquire_many_owned(pool.permits_for(bytes)).await;
            self.granted = permit.ok().map(|permit| Grant { permit, bytes });
        }
    }

    /// Reserves memory for a response of this size, unless that means waiting.
    ///
    /// A response that is built again after a wait may have grown with the store. It may exceed its reservation by an
    /// eighth, or it would lose its turn each time while clients write.
    pub fn try_reserve(&mut self, bytes: usize) -> bool {
        if self.granted.as_ref().is_some_and(|grant| bytes <= grant.bytes + grant.bytes / 8) {
            return true;
        }
        self.release();
        let Some(pool) = self.memory.pool_for(bytes) else { return true };
        let permit = Arc::clone(&pool.free).try_acquire_many_owned(pool.permits_for(bytes));
        self.granted = permit.ok().map(|permit| Grant { permit, bytes });
        self.granted.is_some()
    }

    pub fn release(&mut self) {
        self.granted = None;
    }

    /// Moves the reserved memory into a new reservation, and leaves this one empty.
    pub fn take(&mut self) -> Reservation {
        Reservation { memory: Arc::clone(&self.memory), granted: self.granted.take() }
    }

    /// Hands the memory to the response that is about to be sent.
    pub fn take_grant(&mut self) -> Option<Grant> {
        self.granted.take()
    }
}
