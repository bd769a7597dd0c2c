//! Limits the bytes of the writes that are being proposed, and decides which of the others is next.
//!
//! That limit is the **window**. It is fixed, because synod's client and the primary send and take only what can be done in time.
//!
//! Writes are admitted in order, and one that has waited for too long is refused. If far more arrive than can be done,
//! all would be admitted at the last moment. Two rules prevent that:
//!
//! - A large write is refused [before it is read](Admission::expect), because reading the surplus would take the time
//!   that the admitted writes need.
//! - In a [flood](FLOOD) of small writes or transactions, the newest goes first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::write_rate::WriteRate;

/// A write is refused unread if it would need more than this part of the time that it may wait.
const PART_IN_QUEUE: f64 = 0.75;

/// The newest write goes first if the queue needs so many times as long as that write may wait.
///
/// It must not go first under a lesser overload. Clients that get quick answers are back sooner, so that more writes
/// arrive, and each refusal takes the serving thread nearly as long as a write that is done. That leaves less time for
/// the writes, and the overload sustains itself.
const FLOOD: usize = 4;

/// A smaller write costs no more to read than to refuse, and its client would only be back sooner.
const LARGE_WRITE: usize = 8 << 10;

#[derive(Clone)]
pub struct Admission(Arc<Mutex<State>>);

/// All sizes are in bytes.
struct State {
    window: usize,
    in_flight: usize,
    /// The writes that wait, by the order of arrival.
    queue: BTreeMap<u64, Waiter>,
    queued: usize,
    next_number: u64,
    /// The number of [tickets](Ticket).
    expected: usize,
    rate: WriteRate,
}

struct Waiter {
    bytes: usize,
    may_wait: Duration,
    admit: oneshot::Sender<()>,
}

/// Counts a write that is being read, until it is dropped.
pub struct Ticket(Admission);

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.state().expected -= 1;
    }
}

/// Counts a write until it is dropped: first in the queue, and then in the window.
pub struct Permit {
    admission: Admission,
    number: u64,
    bytes: usize,
    is_done: bool,
}

impl Admission {
    /// A write that is larger than the window is admitted alone.
    pub fn new(window: usize) -> Self {
        Admission(Arc::new(Mutex::new(State {
            window,
            in_flight: 0,
            queue: BTreeMap::new(),
            queued: 0,
            next_number: 0,
            expected: 0,
            rate: WriteRate::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Announces a write that is not read yet. Returns `None` if so many large ones are ahead of it that it would
    /// hardly be admitted `within` this time.
    pub fn expect(&self, within: Duration) -> Option<Ticket> {
        let mut state = self.state();
        let mean_bytes = state.queued.checked_div(state.queue.len()).unwrap_or(0);
        // The unread writes may be small, or their clients may have stalled.
        let unread =
            state.expected.saturating_mul(mean_bytes).min(2 * (state.queued + state.window));
        let ahead = state.queued + unread;
        if mean_bytes > LARGE_WRITE && state.rate.needs_more(ahead, within.mul_f64(PART_IN_QUEUE)) {
            return None;
        }
        state.expected += 1;
        Some(Ticket(self.clone()))
    }

    pub fn has_queue(&self) -> bool {
        !self.state().queue.is_empty()
    }

    /// Waits for room, for at most the time `within`.
    pub async fn admit(&self, bytes: usize, within: Duration) -> Option<Permit> {
        let (number, turn) = self.state().enter(bytes, within);
        let permit = Permit { admission: self.clone(), number, bytes, is_done: false };
        if let Some(turn) = turn {
            timeout(within, turn).await.ok()?.ok()?;
        }
        Some(permit)
    }
}

impl Permit {
    /// Ends a write that the cluster has done. Dropping the permit counts as a failure.
    pub fn done(mut self) {
        self.is_done = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.admission.state();
        if state.queue.remove(&self.number).is_some() {
            state.queued -= self.bytes;
        } else {
            if !state.queue.is_empty() {
                state.rate.count(if self.is_done { self.bytes } else { 0 });
            }
            state.in_flight -= self.bytes;
        }
        state.fill_window();
    }
}

impl State {
    fn has_room(&self, bytes: usize) -> bool {
        self.in_flight == 0 || self.in_flight + bytes <= self.window
    }

    /// Returns the number of a new write, and the signal for its turn if it must wait.
    fn enter(&mut self, bytes: usize, may_wait: Duration) -> (u64, Option<oneshot::Receiver<()>>) {
        let number = self.next_number;
        self.next_number += 1;
        if self.queue.is_empty() {
            if self.has_room(bytes) {
                self.in_flight += bytes;
                return (number, None);
            }
            self.rate.resume();
        }
        let (admit, turn) = oneshot::channel();
        self.queue.insert(number, Waiter { bytes, may_wait, admit });
        self.queued += bytes;
        (number, Some(turn))
    }

    fn fill_window(&mut self) {
        while let Some(waiter) = self.take_next() {
            self.queued -= waiter.bytes;
            self.in_flight += waiter.bytes;
            // If the call is just ending, its permit gives the room back.
            let _ = waiter.admit.send(());
        }
    }

    /// Takes the write whose turn it is out of the queue, if there is room for it.
    fn take_next(&mut self) -> Option<Waiter> {
        let (_, newest) = self.queue.last_key_value()?;
        let (&number, next) = if self.rate.needs_more(self.queued / FLOOD, newest.may_wait) {
            self.queue.last_key_value()?
        } else {
            self.queue.first_key_value()?
        };
        if self.has_room(next.bytes) { self.queue.remove(&number) } else { None }
    }
}
