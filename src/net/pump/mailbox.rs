//! What the threads of a pump share under one lock.

use std::fmt;
use std::time::Instant;

use super::queue::Queue;
use super::{End, Turn};
use crate::wire::datagram::Datagram;

/// The queue of datagrams for an actor. While no thread runs a turn, the mailbox also holds the actor itself. A thread
/// must take the actor out of the mailbox before it runs a turn, so two turns never overlap.
pub(super) struct Mailbox<U: Turn> {
    pub(super) queue: Queue,
    pub(super) free: Option<Box<U>>,
    /// The actor, if one of its turns has failed.
    pub(super) failed: Option<Box<U>>,
    /// The time at which the timekeeper thread wakes up.
    pub(super) alarm: Option<Instant>,
    /// True while the only reader runs a turn of the neighbour. The timekeeper then reads, under this lock.
    pub(super) is_reader_away: bool,
    /// True while the only reader runs a turn of its own actor. Another thread may then read, under this lock.
    pub(super) is_reader_busy: bool,
    /// True while a thread of the neighbour has the actor.
    pub(super) has_visitor: bool,
    /// How a visitor's turn has failed.
    pub(super) end: Option<End<U::Error>>,
    /// True once the readers have ended. What the neighbour brings is then dropped.
    pub(super) is_closed: bool,
}

impl<U: Turn> fmt::Debug for Mailbox<U> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, actor free: {}", self.queue, self.free.is_some())
    }
}

impl<U: Turn> Mailbox<U> {
    pub(super) fn new(queue: usize, actor: U) -> Self {
        Mailbox {
            queue: Queue::new(queue),
            free: Some(Box::new(actor)),
            failed: None,
            alarm: None,
            is_reader_away: false,
            is_reader_busy: false,
            has_visitor: false,
            end: None,
            is_closed: false,
        }
    }

    /// Returns the actor with a batch of datagrams if a turn is due and no other thread holds the actor.
    ///
    /// A thread that has finished a turn returns the actor through the argument `back`. This function takes the actor
    /// back and checks the queue in a single step, so no datagram is forgotten. Only the timekeeper thread passes the
    /// time `now`, because only this thread runs the turns at the actor's deadlines.
    pub(super) fn next(
        &mut self,
        back: Option<Box<U>>,
        batch: &mut Vec<Datagram>,
        now: Option<Instant>,
    ) -> Option<Box<U>> {
        let actor = back.or_else(|| self.free.take())?;
        self.queue.fill(batch);
        let is_due = |now| actor.deadline().is_some_and(|at| at <= now);
        if !batch.is_empty() || now.is_some_and(is_due) {
            return Some(actor);
        }
        self.free = Some(actor);
        None
    }

    /// The actor's deadline, if no thread holds the actor. If a thread holds the actor, that thread checks the alarm
    /// when it gives the actor back.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.free.as_ref()?.deadline()
    }

    /// Sets the alarm to this time if that is earlier. Returns true if the alarm has changed.
    pub(super) fn advance_alarm(&mut self, to: Option<Instant>) -> bool {
        let is_late = to.is_some_and(|at| self.alarm.is_none_or(|alarm| at < alarm));
        if is_late {
            self.alarm = to;
        }
        is_late
    }

    /// The number of datagrams that are left in the queue, and the actor unless it panicked.
    pub(super) fn take_rest(&mut self) -> (u64, Option<Box<U>>) {
        (self.queue.len() as u64, self.free.take().or(self.failed.take()))
    }
}
