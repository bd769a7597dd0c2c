//! Linearizable reads without a log entry (Ongaro's dissertation on Raft, 6.4).
//!
//! A primary may have been deposed without knowing it. So after a read has arrived, the primary
//!
//! 1. notes the **read index**: the end of all that it has proposed, or has found in phase 1;
//! 2. asks the acceptors whether they have promised a higher ballot;
//! 3. answers once a phase-2 quorum has said no, and it has applied everything below the index.
//!
//! That quorum meets every phase-1 quorum, so no higher ballot had proposed anything when the read
//! arrived. All that was chosen then is below the index. This includes a Close, and a primary that
//! applies a Close answers no more reads. Nothing is saved, and no clock is involved.
//!
//! A lease would save the round trip, but safety would then rest on clocks.

use std::collections::VecDeque;

use stateright::actor::Id;

use super::command_queue::CommandQueue;
use super::{Leader, Stance, State};
use crate::acceptor::{self, Acceptor};
use crate::budget::Work;
use crate::executor::{Done, Executor};
use crate::invariants::{Invariants, holds};
use crate::limits::MAX_COMMAND;
use crate::machine::Answer;
use crate::message::{Ballot, CommandRef, Instance, LeaderId, Message, Refusal, RequestId};
use crate::node::{Step, Timer};
use crate::quorum::{AcceptorId, AcceptorSet};
use crate::rules::PAXOS;
use crate::setup::{Setup, Switch};

/// A read [weighs](crate::limits::Capacities::read_weight) its reply, and this many times its query, which may
/// name many keys.
const QUERY_WEIGHT: usize = 16;

/// The reads that a primary has not answered yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reads {
    /// The reads in order of arrival, and their clients.
    queries: CommandQueue,
    clients: VecDeque<Id>,
    bytes: usize,
    /// The number of reads that have arrived since the last poll.
    gathered: usize,
    polls: VecDeque<Poll>,
    /// The number of the last poll. Invariant: no number is used twice under one ballot.
    polled: u64,
}

/// One question to the acceptors, for all reads that have arrived together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Poll {
    number: u64,
    /// Invariant: at least one read is unanswered.
    reads: usize,
    index: Instance,
    confirmed: AcceptorSet,
    /// The number of resend timeouts at which this was the oldest poll without a quorum.
    stalled: u32,
}

impl Reads {
    /// The number of reads, and their total size.
    pub(crate) fn unanswered(&self) -> (usize, usize) {
        (self.clients.len(), self.bytes)
    }

    pub(crate) fn waiting(&self) -> impl Iterator<Item = (Id, RequestId)> {
        self.clients.iter().copied().zip(self.queries.iter().map(|query| query.id))
    }

    /// Returns true if a read of `sender` with a query of this size may wait.
    ///
    /// Each leader may always have one read here, and so may all clients together. Otherwise, the senders that ask most
    /// often would take each place that becomes free.
    fn has_room(&self, sender: Id, bytes: usize, setup: &Setup) -> bool {
        let is_leader = |id: &Id| setup.members.leaders().contains(id);
        let has_one = || {
            if is_leader(&sender) {
                self.clients.contains(&sender)
            } else {
                !self.clients.iter().all(is_leader)
            }
        };
        self.bytes + bytes <= setup.capacities.pending_bytes
            && (self.clients.len() < setup.reads || !has_one())
    }

    /// Returns each read that a poll has begun for, with the number and the index of that poll.
    pub(super) fn polled(&self) -> impl Iterator<Item = (RequestId, u64, Instance)> {
        let polls = self.polls.iter().flat_map(|poll| std::iter::repeat_n(poll, poll.reads));
        self.queries.iter().zip(polls).map(|(query, poll)| (query.id, poll.number, poll.index))
    }

    pub(crate) fn invariants(&self) -> Invariants {
        let polled: usize = self.polls.iter().map(|poll| poll.reads).sum();
        holds(
            self.clients.len() == self.queries.len(),
            "a read has no client, or a client no read",
        )?;
        holds(polled + self.gathered == self.clients.len(), "a read is in no poll, or in two")?;
        holds(self.polls.iter().all(|poll| poll.reads > 0), "a poll has outlasted its reads")?;
        let numbers =
            self.polls.iter().map(|poll| poll.number).chain([self.polled.saturating_add(1)]);
        holds(numbers.is_sorted_by(|one, next| one < next), "the number of a poll is used twice")?;
        let bytes: usize = self.queries.iter().map(|query| query.payload.len()).sum();
        holds(bytes == self.bytes, "the reads have another number of bytes")
    }

    /// The number of the last poll; 0 before the first.
    pub(crate) fn last_poll(&self) -> u64 {
        self.polled
    }

    pub(crate) fn redirect(&self, primary: Option<LeaderId>, step: &mut Step) {
        for (client, id) in self.waiting() {
            step.send(client, Message::Redirect { id, primary });
        }
    }

    pub(crate) fn rename_acceptors(&mut self, name: &dyn Fn(AcceptorId) -> AcceptorId) {
        for Poll { confirmed, .. } in &mut self.polls {
            *confirmed = confirmed.iter().map(name).collect();
        }
    }
}

impl State {
    /// Returns true if some reads wait only because the last step had no time for them.
    pub fn has_ready_reads(&self, setup: &Setup) -> bool {
        let Stance::Primary(primary) = &self.stance else { return false };
        primary.reads.polls.front().is_some_and(|poll| {
            poll.index <= self.learner.first_unchosen()
                && (PAXOS.is_confirmed)(&setup.members, poll.confirmed)
        })
    }
}

/// Answers a read from the state before this instance. `reply` is a buffer.
#[inline]
pub(super) fn answer(
    query: CommandRef<'_>,
    instance: Instance,
    executor: &Executor,
    reply: &mut Vec<u8>,
) -> Message {
    let id = query.id;
    let position = executor.count();
    let answer = if query.asks_only_index() {
        Some(Answer::Reply([].into()))
    } else {
        executor.query(query, instance, reply)
    };
    match answer {
        Some(answer) => Message::Reply { id, done: Done { instance, position, answer } },
        // The state machine answers no queries.
        None => Message::Refused { id, reason: Refusal::Expired },
    }
}

impl Leader {
    pub(crate) fn on_read(
        &self,
        state: &mut State,
        src: Id,
        query: CommandRef<'_>,
        step: &mut Step,
    ) {
        let id = query.id;
        let bytes = query.payload.len();
        let is_from_peer = || self.others().any(|other| *other == src);
        let reads = match &mut state.stance {
            // Two followers that take each other for the primary must not pass a read back and forth.
            &mut Stance::Follower(Some(primary)) if query.is_local_read() && !is_from_peer() => {
                return self.on_local_read(state, src, query, primary, step);
            }
            &mut Stance::Follower(Some(primary)) if query.is_relayed_read() => {
                return self.on_relayed_read(state, src, query, primary, step);
            }
            Stance::Follower(known) => {
                return step.send(src, Message::Redirect { id, primary: *known });
            }
            Stance::Candidate(_) => return step.send(src, Message::Redirect { id, primary: None }),
            Stance::Primary(primary) => &mut primary.reads,
        };
        if bytes > MAX_COMMAND {
            return step.send(src, Message::Refused { id, reason: Refusal::TooLarge });
        }
        if !reads.has_room(src, bytes, &self.setup) {
            return step.send(src, Message::Refused { id, reason: Refusal::Overloaded });
        }
        if reads.polled < self.setup.polls {
            reads.queries.push_back(query);
            reads.clients.push_back(src);
            reads.bytes += bytes;
            reads.gathered += 1;
            if self.setup.has(Switch::Batching) {
                step.set(Timer::Propose)
            } else {
                self.serve_reads(state, step)
            }
        }
    }

    /// Starts a poll for the gathered reads, and answers the reads that need not wait any more.
    pub(crate) fn serve_reads(&self, state: &mut State, step: &mut Step) {
        let State { stance: Stance::Primary(primary), learner, executor, .. } = state else {
            return;
        };
        let reads = &mut primary.reads;
        let rules = step.rules;
        if reads.gathered > 0 {
            reads.polled += 1;
            reads.polls.push_back(Poll {
                number: reads.polled,
                reads: std::mem::take(&mut reads.gathered),
                index: (rules.read_index)(primary.end, primary.next),
                confirmed: AcceptorSet::default(),
                stalled: 0,
            });
            self.send_to_acceptors(
                &Message::Confirm { ballot: primary.ballot, poll: reads.polled },
                step,
            );
        }
        let instance = learner.first_unchosen();
        let mut reply = Vec::new();
        let is_ready = |poll: &&mut Poll| {
            poll.index <= instance && (rules.is_confirmed)(&self.setup.members, poll.confirmed)
        };
        let mut weight = 0;
        while let Some(poll) = reads.polls.front_mut().filter(is_ready) {
            let is_heavy =
                self.setup.has(Switch::Batching) && weight >= self.setup.capacities.read_weight;
            let asks_machine =
                reads.queries.iter().next().is_some_and(|query| !query.asks_only_index());
            if is_heavy || asks_machine && !step.begins(Work::Query) {
                return step.set(Timer::Propose);
            }
            poll.reads -= 1;
            reads.polls.pop_front_if(|poll| poll.reads == 0);
            let oldest = reads.clients.pop_front().zip(reads.queries.pop_front());
            let Some((client, query)) = oldest else { break };
            reads.bytes -= query.payload.len();
            step.send(client, answer(query, instance, executor, &mut reply));
            weight += QUERY_WEIGHT * query.payload.len() + reply.len();
        }
    }

    pub(crate) fn on_confirmed(
        &self,
        state: &mut State,
        acceptor: AcceptorId,
        answered: (Ballot, u64),
        step: &mut Step,
    ) {
        self.on_contact(state, acceptor, answered.0, step);
        let Stance::Primary(primary) = &mut state.stance else { return };
        for poll in &mut primary.reads.polls {
            if !(step.rules.confirms)(answered, (primary.ballot, poll.number)) {
                break;
            }
            poll.confirmed.insert(acceptor);
        }
        self.serve_reads(state, step);
    }

    /// Repeats the last poll if any has lacked a quorum since the last timeout. Returns the number of such timeouts.
    pub(crate) fn resend_poll(&self, ballot: Ballot, reads: &mut Reads, step: &mut Step) -> u32 {
        let is_open =
            |poll: &&mut Poll| !(step.rules.is_confirmed)(&self.setup.members, poll.confirmed);
        let Some(oldest) = reads.polls.iter_mut().find(is_open) else { return 0 };
        if oldest.stalled > 0 {
            self.send_to_acceptors(&Message::Confirm { ballot, poll: reads.polled }, step);
        }
        oldest.stalled += 1;
        oldest.stalled - 1
    }
}

impl Acceptor {
    pub(crate) fn on_confirm(
        &self,
        state: &acceptor::State,
        src: Id,
        ballot: Ballot,
        poll: u64,
        step: &mut Step,
    ) {
        if (step.rules.may_confirm)(state.promised(), ballot) {
            step.send(src, Message::Confirmed { ballot, poll })
        } else {
            self.refuse(state, src, ballot, step)
        }
    }
}
