//! Limits the bytes of the writes that are being proposed, and decides which of the others is next.
//!
//! Writes are admitted in order. But if more arrive than can be done, all would then be admitted just before their
//! clients give up. So a write that has waited for a part of its time loses its place, and gets only the room that later
//! ones leave. After a burst, that is soon.
//!
//! Under lasting overload, reading the surplus would take the time that the admitted writes need. So a call can ask
//! whether its write [is surplus](Admission::is_surplus) before it reads the request.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{self, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

/// A write keeps its place for this part of the time that it may wait.
const PART_IN_ORDER: u32 = 16;

/// No write is surplus until this part of the capacity waits in order. Free room would otherwise go to old writes.
const RESERVE_PART: usize = 32;

/// A smaller write costs no more to read than to refuse, and its client would only be back sooner.
const LARGE_WRITE: usize = 8 << 10;

/// The interval at which a write that has lost its place looks for room.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub struct Admission {
    capacity: usize,
    /// Has a permit for each byte that may still be proposed.
    room: Semaphore,
    /// The writes that have lost their places queue for this lock, so that only one of them polls.
    overtaken: sync::Mutex<()>,
    queue: Mutex<Queue>,
}

/// The writes that wait.
#[derive(Default)]
struct Queue {
    writes: usize,
    /// Their size, in bytes.
    waiting: usize,
    /// The size of those that have not lost their places.
    in_order: usize,
    /// Since when some write has always been waiting, and what was admitted in that time.
    since: Option<Instant>,
    admitted: usize,
}

/// Counts a write in the [`Queue`], until it is admitted or its call ends.
struct Place<'a> {
    admission: &'a Admission,
    bytes: usize,
    is_in_order: bool,
}

impl<'a> Place<'a> {
    fn take(admission: &'a Admission, bytes: usize) -> Self {
        let mut queue = admission.queue();
        queue.since.get_or_insert_with(Instant::now);
        queue.writes += 1;
        queue.waiting += bytes;
        queue.in_order += bytes;
        Place { admission, bytes, is_in_order: true }
    }

    fn lose(&mut self) {
        if std::mem::take(&mut self.is_in_order) {
            self.admission.queue().in_order -= self.bytes;
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.lose();
        let mut queue = self.admission.queue();
        queue.waiting -= self.bytes;
        queue.writes -= 1;
        if queue.writes == 0 {
            *queue = Queue::default();
        }
    }
}

impl Admission {
    pub fn new(capacity: usize) -> Self {
        Admission {
            capacity,
            room: Semaphore::new(capacity),
            overtaken: sync::Mutex::new(()),
            queue: Mutex::default(),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if more large writes wait already than can be admitted `within` this time, and some of them are recent.
    pub fn is_surplus(&self, within: Duration) -> bool {
        let queue = self.queue();
        let Some(since) = queue.since else { return false };
        let are_small = queue.waiting < queue.writes * LARGE_WRITE;
        // While nothing is admitted, the cluster may be electing a primary, and then be quick.
        if are_small || queue.admitted == 0 || queue.in_order < self.capacity / RESERVE_PART {
            return false;
        }
        since.elapsed().mul_f64(queue.waiting as f64 / queue.admitted as f64) > within
    }

    /// Waits for room, for at most the time `within`.
    pub async fn admit(&self, bytes: u32, within: Duration) -> Option<SemaphorePermit<'_>> {
        match self.room.try_acquire_many(bytes) {
            Ok(permit) => Some(permit),
            // Boxed, because few writes need it, and all would carry its state.
            Err(_) => Box::pin(self.wait(bytes, within)).await,
        }
    }

    async fn wait(&self, bytes: u32, within: Duration) -> Option<SemaphorePermit<'_>> {
        let mut place = Place::take(self, bytes as usize);
        let in_order = within / PART_IN_ORDER;
        let permit = match timeout(in_order, self.room.acquire_many(bytes)).await {
            Ok(permit) => permit.ok()?,
            Err(_) => {
                place.lose();
                timeout(within - in_order, self.leftover(bytes)).await.ok()?
            }
        };
        self.queue().admitted += place.bytes;
        Some(permit)
    }

    async fn leftover(&self, bytes: u32) -> SemaphorePermit<'_> {
        let _turn = self.overtaken.lock().await;
        loop {
            // The semaphore gives its permits to those who wait in order first.
            if let Ok(permit) = self.room.try_acquire_many(bytes) {
                return permit;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
