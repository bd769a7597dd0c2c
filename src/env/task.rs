//! Lets a task of any async runtime wait for work that blocks, and a thread for a future.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use super::bell::wake;
use super::threads::waker;
use super::{Environment, LONGEST};

/// A state machine may be restored or dropped on such a thread, so it gets the usual stack of a main thread.
pub const STACK: usize = 8 << 20;

/// A call that runs on a thread of its own. A task awaits it under any async runtime, and a thread calls
/// [`wait`](Task::wait). If it is dropped, the call goes on, and its result is dropped.
#[derive(Debug)]
#[must_use = "the result is lost if this is dropped"]
pub struct Task<T>(Arc<Mutex<Progress<T>>>);

#[derive(Debug)]
struct Progress<T> {
    result: Option<thread::Result<T>>,
    waker: Option<Waker>,
}

fn lock<T>(progress: &Mutex<Progress<T>>) -> MutexGuard<'_, Progress<T>> {
    progress.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: Send + 'static> Task<T> {
    /// Starts `work`. If the system has no thread for it, `failed` gives the result.
    pub(crate) fn spawn(
        work: impl FnOnce() -> T + Send + 'static,
        failed: impl FnOnce(io::Error) -> T,
    ) -> Self {
        let progress = Arc::new(Mutex::new(Progress { result: None, waker: None }));
        let shared = Arc::clone(&progress);
        let body = move || {
            let result = catch_unwind(AssertUnwindSafe(work));
            let mut progress = lock(&shared);
            progress.result = Some(result);
            let waker = progress.waker.take();
            // A waker may poll at once.
            drop(progress);
            if let Some(waker) = waker {
                wake(waker);
            }
        };
        let thread = thread::Builder::new().name("synod-task".to_owned()).stack_size(STACK);
        if let Err(error) = thread.spawn(body) {
            lock(&progress).result = Some(Ok(failed(error)));
        }
        Task(progress)
    }

    /// Blocks until the call has returned.
    pub fn wait(self) -> T {
        block_on(self)
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let mut progress = lock(&self.0);
        match progress.result.take() {
            Some(result) => Poll::Ready(result.unwrap_or_else(|panic| resume_unwind(panic))),
            None => {
                progress.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Blocks this thread until the future is ready.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Some(result) = block_for(LONGEST, future.as_mut()) {
            return result;
        }
    }
}

/// Blocks this thread until the future is ready. Returns `None` if that takes longer than `within`.
pub fn block_for<T>(within: Duration, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let clock = Environment::system();
    let waker = waker(thread::current());
    let deadline = clock.now() + within.min(LONGEST);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(result);
        }
        let left = deadline.checked_duration_since(clock.now()).filter(|left| !left.is_zero())?;
        thread::park_timeout(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_pending_until_its_work_ends_and_passes_on_a_panic() {
        let (go_on, told) = crossbeam_channel::bounded(1);
        let mut task = Task::spawn(move || told.recv().unwrap(), |_| 0);
        assert_eq!(block_for(Duration::ZERO, &mut task), None);
        go_on.send(7).unwrap();
        assert_eq!(task.wait(), 7);

        let task = Task::spawn(|| resume_unwind(Box::new("why")), |_| ());
        let panic = catch_unwind(AssertUnwindSafe(|| task.wait())).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"why"));
    }
}
