//! The way into a pump, for the other pump of its member, and for its [keep-alive](crate::host::liveness::keep_alive).
//!
//! Frames between the two roles of a member need no socket. A reader whose own actor has nothing left to do also
//! **visits** the other actor: it runs one turn for these frames itself, if that actor is free and its turns are quick.
//! So a primary saves its own vote while the proposal travels to the others, and wakes no thread for it.
//!
//! **Architecture invariant: a visitor does not hold its own actor.** If the disk stalls in a visit, the visitor's
//! timekeeper goes on with the heartbeats, and reads the socket in its place.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::source::Reader;
use super::{End, Shared, Source, Turn};
use crate::env::counters::Counters;
use crate::env::threads::{Fault, Lock, Sleeper, Threads};
use crate::wire::datagram::Datagram;

/// While the only reader is on a visit, the timekeeper reads the socket at this interval.
pub const GLANCE: Duration = Duration::from_millis(3);

/// A running pump, whatever its actor and its source.
pub(super) trait Inside: Send + Sync {
    /// Queues these datagrams, and sees to it that they are handled.
    ///
    /// If the caller may visit, and does, `leaves` is called before the turn. The list then gets the turn's frames for
    /// the caller's own actor.
    fn enter(&self, datagrams: &mut Vec<Datagram>, leaves: Option<&mut dyn FnMut()>);

    /// See [`Door::serve_waiting`].
    fn serve_waiting(&self, serves: &mut dyn FnMut(&Datagram) -> bool);
}

/// The way into a pump. It drops and counts all datagrams while the pump does not run.
pub struct Door<T: Threads> {
    inside: Arc<T::Lock<Option<Weak<dyn Inside>>>>,
    counters: Arc<Counters>,
}

impl<T: Threads> Clone for Door<T> {
    fn clone(&self) -> Self {
        Door { inside: Arc::clone(&self.inside), counters: Arc::clone(&self.counters) }
    }
}

impl<T: Threads> fmt::Debug for Door<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Door")
    }
}

impl<T: Threads> Door<T> {
    /// A door to a pump with these counters.
    pub fn new(counters: Arc<Counters>) -> Self {
        Door { inside: Arc::new(T::Lock::new(None)), counters }
    }

    /// For each pump of a member, its own door and that of the other.
    pub(crate) fn pairs() -> [[Self; 2]; 2] {
        let [one, other] = [(); 2].map(|()| Door::new(Arc::default()));
        [[one.clone(), other.clone()], [other, one]]
    }

    /// The counters of the pump behind the door.
    pub fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    pub(super) fn open(&self, inside: Weak<dyn Inside>) {
        self.inside.with(|it| *it = Some(inside));
    }

    /// Offers `serves` the datagrams that wait for a long turn. Those for which it returns true count as handled.
    pub fn serve_waiting(&self, serves: &mut dyn FnMut(&Datagram) -> bool) {
        if let Some(inside) = self.inside.with(|inside| inside.as_ref()?.upgrade()) {
            inside.serve_waiting(serves);
        }
    }

    /// See [`Inside::enter`].
    pub(super) fn enter(&self, datagrams: &mut Vec<Datagram>, leaves: Option<&mut dyn FnMut()>) {
        match self.inside.with(|it| it.as_ref()?.upgrade()) {
            Some(inside) => inside.enter(datagrams, leaves),
            None => {
                let count = datagrams.drain(..).count() as u64;
                self.counters.received.add(count);
                self.counters.dropped.add(count);
            }
        }
    }
}

impl<T: Threads, S: Source, U: Turn<Error: Send> + Send + 'static> Inside for Shared<T, S, U> {
    fn enter(&self, datagrams: &mut Vec<Datagram>, leaves: Option<&mut dyn FnMut()>) {
        let actor = self.mailbox.with(|mailbox| {
            datagrams.drain(..).for_each(|datagram| self.queue(mailbox, datagram));
            let may_visit = leaves.is_some() && !mailbox.is_closed;
            let actor = mailbox.free.take_if(|actor| may_visit && actor.is_quick());
            if actor.is_some() {
                mailbox.has_visitor = true;
                mailbox.queue.fill(datagrams);
            } else if mailbox.free.is_some() {
                self.timekeeper.wake();
            }
            actor
        });
        if let Some((actor, leaves)) = actor.zip(leaves) {
            leaves();
            self.visit(actor, datagrams);
        }
    }

    fn serve_waiting(&self, serves: &mut dyn FnMut(&Datagram) -> bool) {
        self.mailbox.with(|mailbox| {
            // If the only reader runs the turn, the datagrams still wait in the socket. That reader finds them in the
            // queue afterwards.
            if mailbox.is_reader_busy && self.stopper.source.has_more() {
                let mut came = Vec::new();
                // The reader will meet an error of the source itself.
                let _ = Reader::new(&*self.stopper.source)
                    .receive_all(&mut came, || self.timekeeper.now());
                for datagram in came {
                    self.queue(mailbox, datagram);
                }
            }
            self.counters.handled.add(mailbox.queue.take_if(serves) as u64);
        });
    }
}

impl<T: Threads, S: Source, U: Turn<Error: Send> + Send + 'static> Shared<T, S, U> {
    /// Runs one turn on a thread of the neighbour. A failure ends this pump, and not the visitor's.
    fn visit(&self, mut actor: Box<U>, datagrams: &mut Vec<Datagram>) {
        let turned = catch_unwind(AssertUnwindSafe(|| self.turn(&mut actor, datagrams)));
        datagrams.clear();
        self.mailbox.with(|mailbox| {
            mailbox.has_visitor = false;
            match turned {
                Ok(Ok(())) => {
                    actor.take_local(datagrams);
                    mailbox.free = Some(actor);
                }
                Ok(Err(error)) => {
                    (mailbox.failed, mailbox.end) = (Some(actor), Some(End::Turn(error)))
                }
                Err(_) => mailbox.end = Some(End::Panicked),
            }
            let has_more = mailbox.queue.len() > 0 && T::FAULT != Some(Fault::VisitorLeavesQueued);
            let is_awaited = mailbox.is_closed || mailbox.end.is_some();
            if has_more || is_awaited || mailbox.advance_alarm(mailbox.deadline()) {
                self.timekeeper.wake();
            }
        });
    }
}
