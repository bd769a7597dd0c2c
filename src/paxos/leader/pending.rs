//! The requests that a leader has taken, and not answered yet.

use std::collections::hash_map::Entry;

use stateright::actor::Id;
use synod_base::table::Table;

use super::command_queue::CommandQueue;
use crate::block::BlockBuilder;
use crate::executor::Executor;
use crate::message::{Command, CommandRef, Decree, DecreeRef, Message, Refusal, RequestId};
use crate::node::Step;
use crate::rules::Rules;
use crate::setup::Setup;

/// The requests that a leader has queued or proposed, but has not answered yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PendingRequests {
    /// The commands that have no instance yet, in order of arrival.
    pub(crate) waiting: CommandQueue,
    /// All waiting and proposed requests, each with the client that gets the answer, and with the
    /// size of the command in bytes. The leader's own commands have no client.
    pub(crate) in_flight: Table<RequestId, (Option<Id>, usize)>,
    /// Invariant: this is the total size of the commands in `in_flight`.
    pub(crate) bytes: usize,
}

impl PendingRequests {
    /// Queues a request, unless too many requests are waiting, or there is no memory for it. If the
    /// request is already pending, the leader only changes which client gets the answer.
    #[inline]
    pub(super) fn take(
        &mut self,
        client: Id,
        command: CommandRef<'_>,
        executor: &Executor,
        must_wait: bool,
        Setup { limits, capacities, store, .. }: &Setup,
        rules: &Rules,
    ) -> Result<(), Refusal> {
        let new = match self.in_flight.entry(command.id) {
            Entry::Vacant(new) => new,
            Entry::Occupied(mut taken) => {
                taken.get_mut().0 = Some(client);
                return Ok(());
            }
        };
        let bytes = self.bytes + command.payload.len();
        let follows_tick = || self.waiting.back().is_some_and(|last| last.time().is_some());
        // The host submits only few commands, and ticks matter most when clients must wait.
        if !command.is_reserved() {
            executor.takes(command.payload, must_wait, *store)?;
            // A tick goes before the command that has caused it, and must not take its place.
            if self.waiting.len() >= limits.waiting && !follows_tick()
                || self.bytes >= capacities.pending_bytes
            {
                return Err(Refusal::Overloaded);
            }
        }
        new.insert((Some(client), command.payload.len()));
        self.bytes = bytes;
        // No command would see the earlier tick. Otherwise each repeated request would make the queue longer.
        if command.time().is_some()
            && follows_tick()
            && let Some(earlier) = self.waiting.pop_back()
            && let Some((_, bytes)) = self.in_flight.remove(&earlier.id)
        {
            self.bytes -= bytes;
        }
        (rules.enqueue)(&mut self.waiting, command);
        Ok(())
    }

    /// Adds a command that has no waiting client, unless it is already pending.
    pub(crate) fn note(&mut self, command: &Command) {
        if let Entry::Vacant(entry) = self.in_flight.entry(command.id) {
            let bytes = command.payload.len();
            entry.insert((None, bytes));
            self.bytes += bytes;
        }
    }

    /// Removes the requests of clients that have no instance yet, and returns them.
    pub(crate) fn take_waiting(&mut self) -> PendingRequests {
        let mut taken = PendingRequests::default();
        for command in std::mem::take(&mut self.waiting).iter() {
            if let Some((client @ Some(_), bytes)) = self.in_flight.remove(&command.id)
                && !command.is_reserved()
            {
                taken.in_flight.insert(command.id, (client, bytes));
                taken.waiting.push_back(command);
                taken.bytes += bytes;
            }
        }
        self.bytes = self.in_flight.sum(|(_, bytes)| *bytes);
        taken
    }

    /// A builder with room for the waiting commands, in blocks of at most this size.
    pub(super) fn builder(&self, bytes: usize) -> BlockBuilder {
        match self.waiting.len() {
            0 => BlockBuilder::default(),
            waiting => BlockBuilder::with_capacity(
                waiting.min(bytes / Decree::size_of(None)),
                self.bytes.min(bytes),
            ),
        }
    }

    /// Removes the next command to propose, and passes it to `open`. Returns false if none is waiting.
    #[inline]
    pub(super) fn open_next(
        &mut self,
        executor: &Executor,
        step: &mut Step,
        open: impl FnOnce(DecreeRef<'_>),
    ) -> bool {
        while let Some(command) = self.waiting.pop_front() {
            let id = command.id;
            if !executor.has(id) {
                open(Some(command));
                return true;
            }
            self.answer(id, executor.verdict(id), step);
        }
        false
    }

    #[inline]
    pub(super) fn answer(&mut self, id: RequestId, answer: Message, step: &mut Step) {
        let Some((client, bytes)) = self.in_flight.remove(&id) else { return };
        self.bytes -= bytes;
        if let Some(client) = client {
            step.send(client, answer);
        }
    }
}
