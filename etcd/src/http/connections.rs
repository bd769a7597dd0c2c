//! Bounds the number of connections, so that idle sockets of outsiders cannot keep clients out.
//!
//! A connection is **unproven** until it has shown a certificate or made a request. When all slots are taken, a new
//! connection evicts the oldest unproven one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The slots for connections.
pub struct Slots {
    pub count: u32,
    free: Arc<Semaphore>,
    unproven: Mutex<Unproven>,
    takes_proofs: bool,
}

#[derive(Default)]
struct Unproven {
    /// The signal that evicts each connection, by the order of arrival.
    by_age: BTreeMap<u64, Arc<Notify>>,
    next_number: u64,
}

impl Slots {
    pub fn new(count: u32) -> Arc<Self> {
        Slots::with(count, true)
    }

    /// Returns slots whose connections all stay unproven. Where anybody may make requests, they prove nothing.
    pub fn without_proofs(count: u32) -> Arc<Self> {
        Slots::with(count, false)
    }

    fn with(count: u32, takes_proofs: bool) -> Arc<Self> {
        let free = Arc::new(Semaphore::new(count as usize));
        Arc::new(Slots { count, free, unproven: Mutex::default(), takes_proofs })
    }

    fn unproven(&self) -> MutexGuard<'_, Unproven> {
        self.unproven.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    /// Takes a slot for a new connection. Returns `None` if proven connections have all of them.
    pub async fn take(self: &Arc<Self>) -> Option<Slot> {
        if self.is_full() {
            let (_, oldest) = self.unproven().by_age.pop_first()?;
            oldest.notify_one();
        }
        // Wait until the evicted connection has closed its socket, or the limit of open files could be passed.
        let permit = Arc::clone(&self.free).acquire_owned().await.ok()?;
        let eviction = Arc::new(Notify::new());
        let mut unproven = self.unproven();
        let number = unproven.next_number;
        unproven.next_number += 1;
        unproven.by_age.insert(number, Arc::clone(&eviction));
        Some(Slot { slots: Arc::clone(self), number, eviction, _permit: permit })
    }

    /// Waits until no connection is left.
    pub async fn all_free(&self) {
        let _ = self.free.acquire_many(self.count).await;
    }
}

/// The slot of one connection. Dropping it frees the slot.
pub struct Slot {
    slots: Arc<Slots>,
    number: u64,
    eviction: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// Protects the connection from eviction.
    pub fn mark_proven(&self) {
        if self.slots.takes_proofs {
            self.slots.unproven().by_age.remove(&self.number);
        }
    }

    /// Waits until a new connection needs this slot.
    pub async fn evicted(&self) {
        self.eviction.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.unproven().by_age.remove(&self.number);
    }
}
