//! The pump moves datagrams from a socket to an actor, through a bounded queue.
//!
//! A turn is one call of the actor's host, which handles a batch of datagrams. The pump has three threads. Two threads
//! read the socket, and a thread that has read a datagram also runs the actor's turn if the actor is free. While one
//! thread runs a turn, the other thread continues to read the socket. So a datagram is handled by the thread that it
//! wakes, and even a long turn does not block reading. The third thread runs a turn when a timer has run out.
//!
//! Waking a thread costs more than a short turn. So a pump may also have a single reader, which takes all datagrams that
//! have arrived before it runs the next turn. Leaders have one, unless the system grants less than 4 MiB as buffer.
//!
//! **Architecture invariant: every datagram is either queued, or dropped and counted.** Every queued datagram is
//! handled, unless the member has failed.
//!
//! **Architecture invariant: only one thread at a time runs the actor.** If a thread of the pump ends, for whatever
//! reason, the others stop too.
//!
//! The pump is generic over [`Threads`], so that `proofs/pump` can run the same code under loom.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use super::shares::{Amount, Shares};
use crate::env::counters::Counters;
use crate::env::threads::{Fault, Lock, Sleeper, Threads, waker};
use crate::paxos::limits::MAX_DATAGRAM;
use crate::wire::datagram::{BATCH_BYTES, Datagram};

/// The maximum number of datagrams in a turn. Each turn costs a disk sync, so large turns help if the disk is slow.
pub const BATCH: usize = 1024;

/// True if a turn with this many datagrams and bytes has space for one more datagram of any size.
fn has_room(datagrams: usize, bytes: usize) -> bool {
    datagrams < BATCH && bytes <= BATCH_BYTES - MAX_DATAGRAM
}

/// The result of a call of [`Source::receive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received {
    /// One or more datagrams from the same address. The datagrams follow each other directly in the buffer. Each
    /// datagram has `each` bytes, but the last datagram may be shorter.
    Datagrams {
        /// The source address of the datagrams, which may be forged.
        from: SocketAddr,
        /// The total size of all datagrams, in bytes.
        length: usize,
        /// The size of each datagram except the last, in bytes.
        each: usize,
    },
    /// No datagram has arrived yet.
    Nothing,
}

impl Received {
    /// A single datagram.
    pub fn one(length: usize, from: SocketAddr) -> Self {
        Received::Datagrams { from, length, each: length }
    }

    /// Splits the buffer of a [`Source::receive`] call into its datagrams.
    pub fn datagrams(self, buffer: &[u8]) -> impl Iterator<Item = (SocketAddr, &[u8])> {
        let (from, length, each) = match self {
            Received::Datagrams { from, length, each } => (Some(from), length, each),
            Received::Nothing => (None, 0, 0),
        };
        let bytes = buffer.get(..length).unwrap_or(buffer);

        bytes.chunks(each.max(1)).filter_map(move |bytes| Some((from?, bytes)))
    }
}

/// A source of datagrams, which several threads may read at the same time.
pub trait Source: Send + Sync + 'static {
    /// Waits for a datagram, and writes it to the start of `buffer`. If the operating system delivers several datagrams
    /// together, the buffer gets all of them. After an error, the source cannot be used any more.
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Received>;

    /// Decides whether a received datagram is let in.
    fn admit(&self, from: SocketAddr, bytes: &[u8]) -> Option<Datagram> {
        Some(Datagram::new(from, bytes.to_vec()))
    }

    /// True if the next call of [`receive`](Source::receive) is known to return at once, provided that no other thread
    /// reads first.
    fn has_more(&self) -> bool {
        false
    }

    /// Makes one waiting call of [`receive`](Source::receive) return early. If no call is waiting, the next call
    /// returns early.
    fn wake(&self);
}

/// A consumer of datagrams: an actor with its host.
pub trait Turn {
    /// The reason why the actor cannot continue.
    type Error;

    /// The time at which the actor needs a turn even if no datagram arrives.
    fn deadline(&self) -> Option<Instant>;

    /// Called before the first turn. Another thread that brings the deadline forward must then use this waker.
    fn set_waker(&mut self, _waker: Waker) {}

    /// Handles a batch of datagrams, and leaves the batch empty. The batch contains no datagram if the turn is due only
    /// because of the deadline.
    fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), Self::Error>;
}

/// A handle with which any thread can stop a pump.
#[derive(Debug)]
pub struct Stopper<T: Threads, S> {
    stopped: Arc<T::Lock<bool>>,
    source: Arc<S>,
}

impl<T: Threads, S> Clone for Stopper<T, S> {
    fn clone(&self) -> Self {
        Stopper { stopped: Arc::clone(&self.stopped), source: Arc::clone(&self.source) }
    }
}

impl<T: Threads, S: Source> Stopper<T, S> {
    /// Tells the pump to stop reading the socket. The actor still handles all datagrams in the queue.
    pub fn stop(&self) {
        self.stopped.with(|stopped| *stopped = true);
        if T::FAULT != Some(Fault::LostWakeUp) {
            self.source.wake();
        }
    }

    fn is_stopped(&self) -> bool {
        self.stopped.with(|stopped| *stopped)
    }
}

/// The reason why a pump ended.
#[derive(Debug)]
pub enum End<E> {
    /// A thread has stopped the pump.
    Stopped,
    /// The source of datagrams failed.
    Source(io::Error),
    /// A turn of the actor failed.
    Turn(E),
    /// A turn of the actor panicked.
    Panicked,
    /// The threads of the pump could not be started.
    Thread(io::Error),
}

impl<E> End<E> {
    pub(crate) fn map<F>(self, change: impl FnOnce(E) -> F) -> End<F> {
        match self {
            End::Stopped => End::Stopped,
            End::Source(error) => End::Source(error),
            End::Turn(error) => End::Turn(change(error)),
            End::Panicked => End::Panicked,
            End::Thread(error) => End::Thread(error),
        }
    }
}

/// A pump that is not running yet.
#[derive(Debug)]
pub struct Pump<T: Threads, S> {
    stopper: Stopper<T, S>,
    counters: Arc<Counters>,
    queue: usize,
    readers: usize,
}

impl<T: Threads, S: Source> Pump<T, S> {
    /// Creates a pump whose queue holds at most `queue` datagrams.
    pub fn new(source: Arc<S>, queue: usize, counters: Arc<Counters>) -> Self {
        let stopped = Arc::new(T::Lock::new(false));
        Pump { stopper: Stopper { stopped, source }, counters, queue, readers: 2 }
    }

    /// Lets a single thread read the source. Datagrams that arrive during a turn then wake no thread, but the source
    /// must have room for them.
    pub fn with_one_reader(self) -> Self {
        Pump { readers: 1, ..self }
    }

    /// A handle with which another thread stops the pump.
    pub fn stopper(&self) -> Stopper<T, S> {
        self.stopper.clone()
    }

    /// Runs the pump until it is stopped, the source fails, or a turn fails. Returns the actor, unless the actor
    /// panicked. All threads of the pump have ended when the call returns.
    pub fn run<U>(self, mut actor: U) -> (End<U::Error>, Option<U>)
    where
        U: Turn<Error: Send> + Send + 'static,
    {
        let Pump { stopper, counters, queue, readers } = self;
        let timekeeper = T::Sleeper::current();
        actor.set_waker(waker(timekeeper.clone()));
        let (queue, free) = (Queue::new(queue), Some(Box::new(actor)));
        let mailbox = T::Lock::new(Mailbox { queue, free, failed: None, alarm: None });
        let own = Arc::new(Shared { stopper, counters, mailbox, timekeeper });
        let reads_alone = readers == 1;
        let readers = (0..readers).map(|_| {
            let shared = Arc::clone(&own);
            T::spawn("synod-reader", move || shared.read(reads_alone))
        });
        let readers: Vec<_> = readers.collect();
        let ended = match readers.iter().all(Result::is_ok) {
            true => own.keep_time(),
            false => {
                own.stopper.stop();
                Ok(())
            }
        };
        let readers = readers.into_iter().map(|reader| match reader {
            Ok(reader) => T::join(reader).unwrap_or(Err(End::Panicked)),
            Err(error) => Err(End::Thread(error)),
        });
        let end = readers.fold(ended, Result::and).err();
        let (left, actor) = own.mailbox.with(Mailbox::close);
        own.counters.abandoned.add(left);
        (end.unwrap_or(End::Stopped), actor.map(|actor| *actor))
    }
}

/// The queue of datagrams for an actor. While no thread runs a turn, the mailbox also holds the actor itself. A thread
/// must take the actor out of the mailbox before it runs a turn, so two turns never overlap.
struct Mailbox<U> {
    queue: Queue,
    free: Option<Box<U>>,
    /// The actor, if one of its turns has failed.
    failed: Option<Box<U>>,
    /// The time at which the timekeeper thread wakes up.
    alarm: Option<Instant>,
}

impl<U> fmt::Debug for Mailbox<U> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, actor free: {}", self.queue, self.free.is_some())
    }
}

impl<U: Turn> Mailbox<U> {
    /// Returns the actor with a batch of datagrams if a turn is due and no other thread holds the actor.
    ///
    /// A thread that has finished a turn returns the actor through the argument `back`. This function takes the actor
    /// back and checks the queue in a single step, so no datagram is forgotten. Only the timekeeper thread passes the
    /// time `now`, because only this thread runs the turns at the actor's deadlines.
    fn next(
        &mut self,
        back: Option<Box<U>>,
        batch: &mut Vec<Datagram>,
        now: Option<Instant>,
    ) -> Option<Box<U>> {
        let actor = back.or_else(|| self.free.take())?;
        self.queue.fill(batch);
        let is_due = || now.zip(actor.deadline()).is_some_and(|(now, at)| at <= now);
        if !batch.is_empty() || is_due() {
            return Some(actor);
        }
        self.free = Some(actor);
        None
    }

    /// The actor's deadline, if no thread holds the actor. If a thread holds the actor, that thread checks the alarm
    /// when it gives the actor back.
    fn deadline(&self) -> Option<Instant> {
        self.free.as_ref()?.deadline()
    }

    /// Sets the alarm to the actor's deadline if the deadline is earlier than the alarm. Returns true if the alarm has
    /// changed.
    fn advance_alarm(&mut self) -> bool {
        let deadline = self.deadline();
        let is_late = deadline.is_some_and(|at| self.alarm.is_none_or(|alarm| at < alarm));
        if is_late {
            self.alarm = deadline;
        }
        is_late
    }

    /// The number of datagrams that are left in the queue, and the actor unless it panicked.
    fn close(&mut self) -> (u64, Option<Box<U>>) {
        (self.queue.len() as u64, self.free.take().or(self.failed.take()))
    }
}

/// The state that all threads of the pump share.
struct Shared<T: Threads, S, U: Send + 'static> {
    stopper: Stopper<T, S>,
    counters: Arc<Counters>,
    mailbox: T::Lock<Mailbox<U>>,
    /// The thread that waits for the actor's deadlines.
    timekeeper: T::Sleeper,
}

/// Stops the other threads of the pump when the current thread ends, even if it panics.
struct StopsOthers<'a, T: Threads, S: Source>(&'a Stopper<T, S>, &'a T::Sleeper);

impl<T: Threads, S: Source> Drop for StopsOthers<'_, T, S> {
    fn drop(&mut self) {
        if T::FAULT != Some(Fault::SilentEnd) {
            self.0.stop();
            self.1.wake();
        }
    }
}

impl<T: Threads, S: Source, U: Turn + Send + 'static> Shared<T, S, U> {
    /// Reads the socket, and runs the actor's turns for the datagrams.
    fn read(&self, reads_alone: bool) -> Result<(), End<U::Error>> {
        let _guard = StopsOthers(&self.stopper, &self.timekeeper);
        let (mut buffer, mut came, mut batch) = (vec![0; MAX_DATAGRAM + 1], Vec::new(), Vec::new());
        while !self.stopper.is_stopped() {
            let mut received = self.receive(&mut buffer, &mut came, reads_alone);
            // After a long turn, the actor must see what has arrived before the timekeeper can run its timers.
            let read_on = |came: &mut Vec<Datagram>| {
                if reads_alone
                    && received.is_ok()
                    && !self.stopper.is_stopped()
                    && self.stopper.source.has_more()
                {
                    received = self.receive(&mut buffer, came, reads_alone);
                }
            };
            if !came.is_empty() {
                self.take_turns(&mut came, &mut batch, None, read_on).map_err(End::Turn)?;
            }
            received.map_err(End::Source)?;
        }
        Ok(())
    }

    /// Waits for a datagram. A single reader also takes those that have arrived behind it, up to a full turn.
    fn receive(
        &self,
        buffer: &mut [u8],
        came: &mut Vec<Datagram>,
        reads_alone: bool,
    ) -> io::Result<()> {
        // Dropped datagrams count too, so that a flood does not hold up the turn.
        let (source, mut bytes, mut reads) = (&self.stopper.source, 0, 0);
        while let received @ Received::Datagrams { length, .. } = source.receive(buffer)? {
            came.extend(received.datagrams(buffer).filter_map(|(from, it)| source.admit(from, it)));
            (bytes, reads) = (bytes + length, reads + 1);
            if !(reads_alone && has_room(came.len().max(reads), bytes) && source.has_more()) {
                break;
            }
        }
        Ok(())
    }

    /// Runs the turns that are due at the actor's deadlines.
    fn keep_time(&self) -> Result<(), End<U::Error>> {
        let _guard = StopsOthers(&self.stopper, &self.timekeeper);
        let mut batch = Vec::new();
        while !self.stopper.is_stopped() {
            let now = Some(self.timekeeper.now());
            self.take_turns(&mut Vec::new(), &mut batch, now, |_| {}).map_err(End::Turn)?;
            let alarm = self.mailbox.with(|mailbox| {
                mailbox.alarm = mailbox.deadline();
                mailbox.alarm
            });
            let wait = alarm.map(|at| at.saturating_duration_since(self.timekeeper.now()));
            self.timekeeper.sleep(wait);
        }
        Ok(())
    }

    /// Queues received datagrams, and runs the actor's turns as long as a turn is due and no other thread holds the
    /// actor. After each turn, `read_on` may add more datagrams.
    fn take_turns(
        &self,
        came: &mut Vec<Datagram>,
        batch: &mut Vec<Datagram>,
        now: Option<Instant>,
        mut read_on: impl FnMut(&mut Vec<Datagram>),
    ) -> Result<(), U::Error> {
        let mut back = None;
        let next = |back, came: &mut Vec<Datagram>, batch: &mut Vec<Datagram>| {
            self.mailbox.with(|mailbox| {
                came.drain(..).for_each(|datagram| self.queue(mailbox, datagram));
                let next = mailbox.next(back, batch, now);
                if next.is_none() && now.is_none() && mailbox.advance_alarm() {
                    self.wake_timekeeper();
                }
                next
            })
        };
        while let Some(mut actor) = next(back.take(), came, batch) {
            self.counters.handled.add(batch.len() as u64);
            let turned = actor.turn(batch);
            batch.clear();
            if turned.is_err() {
                self.mailbox.with(|mailbox| mailbox.failed = Some(actor));
                return turned;
            }
            if self.leaves_by_fault() {
                self.mailbox.with(|mailbox| mailbox.free = Some(actor));
                return Ok(());
            }
            read_on(came);
            back = Some(actor);
        }
        Ok(())
    }

    fn wake_timekeeper(&self) {
        if T::FAULT != Some(Fault::LateAlarm) {
            self.timekeeper.wake();
        }
    }

    /// Puts a datagram into the queue, or counts it as dropped.
    fn queue(&self, mailbox: &mut Mailbox<U>, datagram: Datagram) {
        self.counters.received.add(1);
        if mailbox.queue.push(datagram) {
            self.counters.queued.add(1);
        } else if T::FAULT != Some(Fault::UncountedDrop) {
            self.counters.dropped.add(1);
        }
    }

    fn leaves_by_fault(&self) -> bool {
        let is_empty = || self.mailbox.with(|mailbox| mailbox.queue.len() == 0);
        T::FAULT == Some(Fault::LeavesQueued)
            || T::FAULT == Some(Fault::LooksTooEarly) && is_empty()
    }
}

/// The maximum size of all datagrams in a queue, in bytes, which is enough for eight full turns.
const QUEUE_BYTES: usize = 8 * BATCH_BYTES;

/// The datagrams that wait for the actor, with limits on their number and their total size. Each address has a
/// [share](super::shares) of both.
#[derive(Debug)]
pub(crate) struct Queue {
    datagrams: VecDeque<Datagram>,
    shares: Shares<SocketAddr>,
}

impl Queue {
    pub(crate) fn new(most: usize) -> Self {
        let shares = Shares::new(Amount { items: most, bytes: QUEUE_BYTES });
        Queue { datagrams: VecDeque::new(), shares }
    }

    pub(crate) fn len(&self) -> usize {
        self.datagrams.len()
    }

    /// Appends a datagram to the queue. Returns false if the queue has no space for the datagram.
    pub(crate) fn push(&mut self, datagram: Datagram) -> bool {
        let has_room = self.shares.take(datagram.from, datagram.bytes.len());
        if has_room {
            self.datagrams.push_back(datagram);
        }
        has_room
    }

    /// Moves datagrams from the front of the queue to an empty batch, as many as one turn can handle.
    pub(crate) fn fill(&mut self, batch: &mut Vec<Datagram>) {
        let mut bytes = 0;
        while has_room(batch.len(), bytes)
            && let Some(next) = self.datagrams.pop_front()
        {
            bytes += next.bytes.len();
            self.shares.release(next.from, next.bytes.len());
            batch.push(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_has_room_only_if_any_datagram_fits() {
        assert!(has_room(BATCH - 1, 0) && !has_room(BATCH, 0));
        let most = BATCH_BYTES - MAX_DATAGRAM;
        assert!(has_room(1, most) && !has_room(1, most + 1));
    }

    fn datagram(bytes: usize) -> Datagram {
        Datagram::new(([127, 0, 0, 1], 9).into(), vec![0; bytes])
    }

    #[test]
    fn a_queue_is_bounded_in_datagrams_and_in_bytes() {
        let mut small = Queue::new(3);
        assert_eq!(
            [1, 0, 2, 1].map(|bytes| small.push(datagram(bytes))),
            [true, true, true, false]
        );
        let (mut large, quarter) = (Queue::new(9), QUEUE_BYTES / 4);
        assert!((0..4).all(|_| large.push(datagram(quarter))));
        assert!(!large.push(datagram(1)) && large.push(datagram(0)));
        let mut batch = Vec::new();
        large.fill(&mut batch);
        assert_eq!(batch.len(), 1);
        assert!(large.push(datagram(quarter)) && !large.push(datagram(1)));
    }

    #[test]
    fn turns_take_all_datagrams_in_order() {
        let mut queue = Queue::new(4 * BATCH);
        assert!((0..BATCH + 2).all(|size| queue.push(datagram(size))));
        let sizes = (0..2).flat_map(|_| {
            let mut batch = Vec::new();
            queue.fill(&mut batch);
            assert!(batch.len() <= BATCH);
            batch.into_iter().map(|datagram| datagram.bytes.len())
        });
        assert!(sizes.eq(0..BATCH + 2));
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn a_flood_from_one_address_leaves_room_for_the_others() {
        let mut queue = Queue::new(100);
        assert_eq!((0..1000).filter(|_| queue.push(datagram(1))).count(), 50);
        assert!(queue.push(Datagram::new(([127, 0, 0, 1], 10).into(), vec![0])));
    }
}
