//! Bounds the number of connections. Strangers cannot keep others out.
//!
//! A connection is a stranger until it has shown a certificate or made a request. When all seats are taken, a new
//! connection gets that of the oldest stranger.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

pub struct Seats {
    pub count: u32,
    free: Arc<Semaphore>,
    strangers: Mutex<Strangers>,
}

#[derive(Default)]
struct Strangers {
    /// What tells each that it must leave, the oldest first.
    by_age: BTreeMap<u64, Arc<Notify>>,
    next: u64,
}

impl Seats {
    pub fn new(count: u32) -> Arc<Self> {
        let free = Arc::new(Semaphore::new(count as usize));
        Arc::new(Seats { count, free, strangers: Mutex::default() })
    }

    fn strangers(&self) -> MutexGuard<'_, Strangers> {
        self.strangers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    /// Returns `None` if all seats are kept.
    pub async fn take(self: &Arc<Self>) -> Option<Seat> {
        if self.is_full() {
            let (_, oldest) = self.strangers().by_age.pop_first()?;
            oldest.notify_one();
        }
        // This waits until the stranger has closed its socket, so the limit of open files holds.
        let permit = Arc::clone(&self.free).acquire_owned().await.ok()?;
        let must_leave = Arc::new(Notify::new());
        let mut strangers = self.strangers();
        let number = strangers.next;
        strangers.next += 1;
        strangers.by_age.insert(number, Arc::clone(&must_leave));
        Some(Seat { seats: Arc::clone(self), number, must_leave, _permit: permit })
    }

    /// Waits until no connection is left.
    pub async fn empty(&self) {
        let _ = self.free.acquire_many(self.count).await;
    }
}

pub struct Seat {
    seats: Arc<Seats>,
    number: u64,
    must_leave: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

impl Seat {
    /// From now on, no other connection gets this seat.
    pub fn keep(&self) {
        self.seats.strangers().by_age.remove(&self.number);
    }

    /// Waits until a new connection needs this seat.
    pub async fn lost(&self) {
        self.must_leave.notified().await;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.strangers().by_age.remove(&self.number);
    }
}
