//! The thread primitives that the [`pump`](crate::net::pump) uses. The loom proof replaces them with its own.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::{Mutex, PoisonError};
use std::task::{Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

/// A mutex.
pub trait Lock<V>: Debug + Send + Sync + 'static {
    /// Protects this value.
    fn new(value: V) -> Self;

    /// Calls `work` with the protected value while no other thread can access it.
    fn with<R>(&self, work: impl FnOnce(&mut V) -> R) -> R;
}

/// A thread that can sleep, and that other threads can wake. As with [`std::thread::park`], the thread holds at most
/// one wake-up token, so a wake-up that comes before the sleep is not lost, and several wake-ups count as one wake-up.
pub trait Sleeper: Clone + Debug + Send + Sync + 'static {
    /// The calling thread.
    fn current() -> Self;

    /// The current time on this thread's clock.
    fn now(&self) -> Instant;

    /// Sleeps until another thread wakes this thread, or until `most` has passed. The sleep may also end earlier. Only
    /// the sleeping thread itself may call this method.
    fn sleep(&self, most: Option<Duration>);

    /// Wakes the thread, or makes its next sleep return at once.
    fn wake(&self);
}

/// Wakes this thread.
pub fn waker(sleeper: impl Sleeper) -> Waker {
    struct Wakes<S>(S);
    impl<S: Sleeper> Wake for Wakes<S> {
        fn wake(self: Arc<Self>) {
            self.0.wake();
        }
    }
    Arc::new(Wakes(sleeper)).into()
}

/// A fault that the loom proof adds to the pump on purpose, to show that the proof finds the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The pump does not count a datagram that it drops because the queue is full.
    UncountedDrop,
    /// After a turn, the thread does not check the queue again.
    LeavesQueued,
    /// The thread checks the queue and gives the actor back in two separate steps, between which another thread can put
    /// a datagram into the queue.
    LooksTooEarly,
    /// Stopping the pump does not wake the thread that is waiting for the socket.
    LostWakeUp,
    /// When a thread of the pump ends, it does not stop the other threads.
    SilentEnd,
    /// The thread that waits for deadlines is not woken when the next deadline becomes earlier.
    LateAlarm,
    /// Nobody reads the socket while the only reader visits the neighbour.
    DeafInVisit,
    /// A visitor wakes nobody for the datagrams that have come during its turn.
    VisitorLeavesQueued,
    /// A pump ends without waiting for its visitor.
    VisitorForgotten,
    /// The keep-alive reads the socket although the only reader has ended its turn.
    TwoReadAtOnce,
}

/// An implementation of threads, with locks and sleeping.
pub trait Threads: Debug + 'static {
    /// The fault that is added to the pump on purpose. With [`Native`] threads, the compiler removes all code for
    /// faults from the pump.
    const FAULT: Option<Fault> = None;

    /// The mutex of these threads.
    type Lock<V: Debug + Send + 'static>: Lock<V>;
    /// A thread, for those who wake it.
    type Sleeper: Sleeper;
    /// A thread, for those who wait for its result.
    type Handle<R: Send + 'static>;

    /// Starts a thread.
    fn spawn<R: Send + 'static>(
        name: &str,
        body: impl FnOnce() -> R + Send + 'static,
    ) -> std::io::Result<Self::Handle<R>>;

    /// Waits until a thread has ended, and returns its result; `None` if the thread panicked.
    fn join<R: Send + 'static>(handle: Self::Handle<R>) -> Option<R>;
}

/// The threads of the operating system.
#[derive(Debug)]
pub struct Native;

impl Threads for Native {
    type Lock<V: Debug + Send + 'static> = Mutex<V>;
    type Sleeper = Thread;
    type Handle<R: Send + 'static> = thread::JoinHandle<R>;

    fn spawn<R: Send + 'static>(
        name: &str,
        body: impl FnOnce() -> R + Send + 'static,
    ) -> std::io::Result<thread::JoinHandle<R>> {
        thread::Builder::new().name(name.to_owned()).spawn(body)
    }

    fn join<R: Send + 'static>(handle: thread::JoinHandle<R>) -> Option<R> {
        handle.join().ok()
    }
}

impl<V: Debug + Send + 'static> Lock<V> for Mutex<V> {
    fn new(value: V) -> Self {
        Mutex::new(value)
    }

    fn with<R>(&self, work: impl FnOnce(&mut V) -> R) -> R {
        work(&mut self.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Sleeper for Thread {
    fn current() -> Self {
        thread::current()
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    fn sleep(&self, most: Option<Duration>) {
        match most {
            None => thread::park(),
            Some(most) => thread::park_timeout(most),
        }
    }

    fn wake(&self) {
        self.unpark();
    }
}
