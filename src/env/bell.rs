//! Wakes the tasks that wait for something, on any async runtime.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

/// Beyond this number, the tasks that wait are woken once, so that the wakers of those that have gone are dropped.
const MOST: usize = 4096;

#[derive(Clone, Debug, Default)]
pub struct Bell(Arc<Mutex<Vec<Waker>>>);

/// A waker is the program's code, and must not end the thread of a member.
pub fn wake(waker: Waker) {
    let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
}

impl Bell {
    pub fn ring(&self) {
        let waiting = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        waiting.into_iter().for_each(wake);
    }

    /// Calls `look` now and after each ring, until it finds something.
    pub async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        poll_fn(|context| {
            self.register(context.waker());
            look().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn register(&self, waker: &Waker) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.iter().any(|known| known.will_wake(waker)) {
            return;
        }
        let old = if waiting.len() >= MOST { std::mem::take(&mut *waiting) } else { Vec::new() };
        waiting.push(waker.clone());
        drop(waiting);
        old.into_iter().for_each(wake);
    }
}
