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
//! The two pumps of a member are neighbours, and reach each other through a [`door`].
//!
//! **Architecture invariant: every datagram is either queued, or dropped and counted.** Every queued datagram is
//! handled, unless the member has failed.
//!
//! **Architecture invariant: only one thread at a time runs the actor.** If a thread of the pump ends, for whatever
//! reason, the others stop too.
//!
//! The pump is generic over [`Threads`], so that `tests/pump` can run the same code under loom.

pub mod door;
mod mailbox;
mod queue;
mod source;

use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use self::door::{Door, GLANCE};
use self::mailbox::Mailbox;
pub(crate) use self::queue::Queue;
use self::source::Reader;
pub use self::source::{Received, Source};
use crate::env::counters::Counters;
use crate::env::earlier;
use crate::env::threads::{Fault, Lock, Sleeper, Threads, waker};
use crate::wire::datagram::Datagram;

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

    /// Moves the frames that the last turn has left for the neighbour to this list.
    fn take_local(&mut self, _frames: &mut Vec<Datagram>) {}

    /// True if the next turn will probably be so short that a thread of the neighbour may run it.
    fn is_quick(&self) -> bool {
        false
    }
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

/// The reason why the threads of a role have ended.
#[derive(Debug)]
pub enum End<E> {
    /// The role was told to stop.
    Stopped,
    /// The source of datagrams failed.
    Source(io::Error),
    /// The role has failed with this error.
    Turn(E),
    /// The role has panicked.
    Panicked,
    /// The threads could not be started.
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
    /// The pump's own door, and that of its neighbour.
    doors: Option<[Door<T>; 2]>,
    side_door: Option<Door<T>>,
}

impl<T: Threads, S: Source> Pump<T, S> {
    /// Creates a pump whose queue holds at most `queue` datagrams.
    pub fn new(source: Arc<S>, queue: usize, counters: Arc<Counters>) -> Self {
        let stopped = Arc::new(T::Lock::new(false));
        Pump {
            stopper: Stopper { stopped, source },
            counters,
            queue,
            readers: 2,
            doors: None,
            side_door: None,
        }
    }

    /// Lets a single thread read the source. Datagrams that arrive during a turn then wake no thread, but the source
    /// must have room for them.
    pub fn with_one_reader(self) -> Self {
        Pump { readers: 1, ..self }
    }

    /// Gives the pump its own door, and that of its neighbour.
    pub fn with_doors(self, doors: Option<[Door<T>; 2]>) -> Self {
        Pump { doors, ..self }
    }

    /// Returns a door through which another thread [serves](Door::serve_waiting) datagrams during a long turn.
    pub fn side_door(&mut self) -> Door<T> {
        self.side_door.get_or_insert_with(|| Door::new(Arc::clone(&self.counters))).clone()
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
        let Pump { stopper, counters, queue, readers, doors, side_door } = self;
        let timekeeper = T::Sleeper::current();
        actor.set_waker(waker(timekeeper.clone()));
        let (door, neighbour) = doors.map(|[own, other]| (own, other)).unzip();
        let (mailbox, reads_alone) = (T::Lock::new(Mailbox::new(queue, actor)), readers == 1);
        let own =
            Arc::new(Shared { stopper, counters, mailbox, timekeeper, reads_alone, neighbour });
        for door in door.into_iter().chain(side_door) {
            door.open(Arc::<Shared<T, S, U>>::downgrade(&own));
        }
        let readers = (0..readers).map(|_| {
            let shared = Arc::clone(&own);
            T::spawn("synod-reader", move || shared.read())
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
        let end = readers.fold(ended, Result::and).and(own.close()).err();
        let (left, actor) = own.mailbox.with(Mailbox::take_rest);
        own.counters.abandoned.add(left);
        (end.unwrap_or(End::Stopped), actor.map(|actor| *actor))
    }
}

/// The state that all threads of the pump share.
struct Shared<T: Threads, S, U: Turn<Error: Send> + Send + 'static> {
    stopper: Stopper<T, S>,
    counters: Arc<Counters>,
    mailbox: T::Lock<Mailbox<U>>,
    /// The thread that waits for the actor's deadlines.
    timekeeper: T::Sleeper,
    reads_alone: bool,
    neighbour: Option<Door<T>>,
}

/// The lists of one thread, which keep their memory from turn to turn.
#[derive(Default)]
struct Lists {
    /// What the thread has received, and not queued yet.
    came: Vec<Datagram>,
    batch: Vec<Datagram>,
    /// What the last turn has left for the neighbour.
    local: Vec<Datagram>,
    /// True if no other thread of the pump reads the socket.
    is_only_reader: bool,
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

impl<T: Threads, S: Source, U: Turn<Error: Send> + Send + 'static> Shared<T, S, U> {
    /// Reads the socket, and runs the actor's turns for the datagrams.
    fn read(&self) -> Result<(), End<U::Error>> {
        let _guard = StopsOthers(&self.stopper, &self.timekeeper);
        let mut reader = Reader::new(&*self.stopper.source);
        let clock = || self.timekeeper.now();
        let mut lists = Lists { is_only_reader: self.reads_alone, ..Lists::default() };
        while !self.stopper.is_stopped() {
            let mut received = match self.reads_alone {
                true => reader.receive_all(&mut lists.came, clock),
                false => reader.receive(&mut lists.came).map(drop),
            };
            // After a long turn, the actor must see what has arrived before the timekeeper can run its timers.
            let mut read_on = |actor: &U, came: &mut Vec<Datagram>| {
                let is_due = || actor.deadline().is_some_and(|at| at <= clock());
                if self.reads_alone
                    && received.is_ok()
                    && reader.finds_more(is_due())
                    && !self.stopper.is_stopped()
                {
                    received = reader.receive_all(came, clock);
                }
            };
            while !lists.came.is_empty() {
                self.take_turns(&mut lists, None, &mut read_on)?;
                self.call_on_neighbour(&mut lists);
            }
            received.map_err(End::Source)?;
        }
        Ok(())
    }

    /// Brings the neighbour its frames, and visits it if possible.
    fn call_on_neighbour(&self, Lists { came, local, .. }: &mut Lists) {
        let Some(neighbour) = self.neighbour.as_ref().filter(|_| !local.is_empty()) else {
            return local.clear();
        };
        let mut is_away = false;
        let mut leaves = || {
            is_away = self.reads_alone && T::FAULT != Some(Fault::DeafInVisit);
            if is_away {
                let glance = Some(self.timekeeper.now() + GLANCE);
                self.mailbox.with(|mailbox| {
                    mailbox.is_reader_away = true;
                    self.advance_alarm(mailbox, glance);
                });
            }
        };
        neighbour.enter(local, Some(&mut leaves));
        if is_away {
            self.mailbox.with(|mailbox| mailbox.is_reader_away = false);
        }
        came.append(local);
    }

    /// Brings the neighbour its frames, for a thread that has other things to do.
    fn deliver(&self, local: &mut Vec<Datagram>) {
        match self.neighbour.as_ref().filter(|_| !local.is_empty()) {
            Some(neighbour) => neighbour.enter(local, None),
            None => local.clear(),
        }
    }

    /// Runs the turns that are due at the actor's deadlines, and those for what the neighbour has brought.
    fn keep_time(&self) -> Result<(), End<U::Error>> {
        let _guard = StopsOthers(&self.stopper, &self.timekeeper);
        let (mut reader, mut lists) = (Reader::new(&*self.stopper.source), Lists::default());
        let clock = || self.timekeeper.now();
        while !self.stopper.is_stopped() {
            let now = Some(clock());
            let received = self.neighbour.as_ref().map_or(Ok(()), |_| {
                self.mailbox.with(|mailbox| {
                    mailbox.end.take().map_or(Ok(()), Err)?;
                    match mailbox.is_reader_away && reader.finds_more(true) {
                        true => reader.receive_all(&mut lists.came, clock).map_err(End::Source),
                        false => Ok(()),
                    }
                })
            });
            self.take_turns(&mut lists, now, &mut |_, _| {})?;
            self.deliver(&mut lists.local);
            received?;
            let alarm = self.mailbox.with(|mailbox| {
                let glance = mailbox.is_reader_away.then(|| self.timekeeper.now() + GLANCE);
                mailbox.alarm = earlier(mailbox.deadline(), glance);
                mailbox.alarm
            });
            let wait = alarm.map(|at| at.saturating_duration_since(self.timekeeper.now()));
            self.timekeeper.sleep(wait);
        }
        Ok(())
    }

    /// Waits for a visitor, and handles what the neighbour has brought until now.
    fn close(&self) -> Result<(), End<U::Error>> {
        if self.neighbour.is_none() {
            return Ok(());
        }
        let is_visited = |mailbox: &mut Mailbox<U>| {
            mailbox.is_closed = true;
            mailbox.has_visitor && T::FAULT != Some(Fault::VisitorForgotten)
        };
        while self.mailbox.with(is_visited) {
            self.timekeeper.sleep(None);
        }
        self.mailbox.with(|mailbox| mailbox.end.take()).map_or(Ok(()), Err)?;
        let mut lists = Lists::default();
        self.take_turns(&mut lists, None, &mut |_, _| {})?;
        self.deliver(&mut lists.local);
        Ok(())
    }

    /// Queues received datagrams, and runs the actor's turns as long as a turn is due and no other thread holds the
    /// actor. After each turn, `read_on` may add more datagrams. The last turn's frames for the neighbour are left in
    /// their list.
    fn take_turns(
        &self,
        Lists { came, batch, local, is_only_reader }: &mut Lists,
        now: Option<Instant>,
        read_on: &mut impl FnMut(&U, &mut Vec<Datagram>),
    ) -> Result<(), End<U::Error>> {
        let is_only_reader = *is_only_reader;
        let mut back = None;
        let next = |back, came: &mut Vec<Datagram>, batch: &mut Vec<Datagram>| {
            self.mailbox.with(|mailbox| {
                came.drain(..).for_each(|datagram| self.queue(mailbox, datagram));
                let next = mailbox.next(back, batch, now);
                mailbox.is_reader_busy |= is_only_reader && next.is_some();
                if next.is_none() && now.is_none() {
                    self.advance_alarm(mailbox, mailbox.deadline());
                }
                next
            })
        };
        while let Some(mut actor) = next(back.take(), came, batch) {
            self.deliver(local);
            let turned = self.turn(&mut actor, batch);
            if is_only_reader && T::FAULT != Some(Fault::TwoReadAtOnce) {
                self.mailbox.with(|mailbox| mailbox.is_reader_busy = false);
            }
            if let Err(error) = turned {
                self.mailbox.with(|mailbox| mailbox.failed = Some(actor));
                return Err(End::Turn(error));
            }
            actor.take_local(local);
            if self.leaves_by_fault() {
                self.mailbox.with(|mailbox| mailbox.free = Some(actor));
                return Ok(());
            }
            read_on(&actor, came);
            back = Some(actor);
        }
        Ok(())
    }

    fn turn(&self, actor: &mut U, batch: &mut Vec<Datagram>) -> Result<(), U::Error> {
        self.counters.handled.add(batch.len() as u64);
        let turned = actor.turn(batch);
        batch.clear();
        turned
    }

    fn advance_alarm(&self, mailbox: &mut Mailbox<U>, to: Option<Instant>) {
        if mailbox.advance_alarm(to) && T::FAULT != Some(Fault::LateAlarm) {
            self.timekeeper.wake();
        }
    }

    /// Puts a datagram into the queue, or counts it as dropped.
    fn queue(&self, mailbox: &mut Mailbox<U>, datagram: Datagram) {
        self.counters.received.add(1);
        if !mailbox.is_closed && mailbox.queue.push(datagram) {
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
