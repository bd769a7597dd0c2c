//! The leader: it takes commands from clients, proposes them while it is primary, learns the chosen
//! decrees, and helps other leaders to catch up.
//!
//! | module | contents |
//! | --- | --- |
//! | this file | the state, phase 2, and the answers to those that catch up |
//! | [`election`], [`promise_pages`] | phase 1 and heartbeats |
//! | [`contact`] | a leader leads only while it hears a quorum |
//! | [`pending`], [`command_queue`] | the requests that wait |
//! | [`reads`], [`local_reads`] | reads without a log entry, at the primary and at any leader |
//! | [`snapshot`] | snapshots, and the trimming of the log |
//! | `inspection` | what the model checks need to see of the state |
//!
//! If an acceptor has missed decrees that are chosen, the primary proposes them again under its own
//! ballot. It stops doing so once one of its own proposals has lost, so that its ballot never has
//! two decrees in one instance.

pub mod command_queue;
pub mod contact;
pub mod election;
#[cfg(feature = "check")]
mod inspection;
pub mod local_reads;
pub mod pending;
pub mod promise_pages;
pub mod reads;
pub mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use stateright::actor::Id;

use self::contact::{Contact, PreVote};
use self::local_reads::LocalReads;
use self::pending::PendingRequests;
use self::promise_pages::PromisePages;
use self::reads::Reads;
use self::snapshot::KnownSnapshots;
use super::block::Block;
use super::budget::Work;
use super::executor::Executor;
use super::learner::Learner;
use super::limits::{ANSWERS_UNDER_WAY, Limits};
use super::machine::AnyStateMachine;
use super::message::{
    Ballot, Batch, BatchesBuilder, ClientId, Command, CommandRef, Decree, DecreeRef, Instance,
    LeaderId, Message, Refusal, RequestId, batches,
};
use super::node::{Step, Timer};
use super::quorum::{AcceptorId, AcceptorSet};
use super::rules::Adopted;
use super::setup::{Setup, Switch};
use super::spans::{ALL, Spans, places, span};
use super::storage::{Record, Storage};
use super::succession::Seated;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Campaign,
    /// The leader waits for a heartbeat, and campaigns if no heartbeat comes.
    Follow,
}

/// The fixed configuration of a leader.
#[derive(Clone, Debug)]
pub struct Leader {
    pub me: LeaderId,
    pub start: Start,
    /// The acceptors to which this leader sends messages: all acceptors, or at least a quorum in
    /// models that must stay small.
    pub asks: AcceptorSet,
    /// The leader's own commands, which it proposes in each campaign.
    pub backlog: Vec<Command>,
    pub machine: AnyStateMachine,
    pub setup: Arc<Setup>,
}

/// The state of a leader. Only `round` and the last snapshot are durable, and the leader learns
/// everything else again after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The last round that this leader has used. Invariant: the round only grows, and is saved
    /// before it is used.
    pub(super) round: u32,
    /// The highest ballot seen in any message of this epoch.
    pub(super) seen: Ballot,
    /// The number of failed campaigns in a row, up to [`Limits::backoff`](super::Limits::backoff).
    pub(super) failed: u32,
    pub(super) stance: Stance,
    /// Invariant: only a follower has one.
    pub(super) pre_vote: Option<PreVote>,
    pub(super) learner: Learner,
    /// Invariant: the executor has executed exactly the chosen decrees in the learner's prefix.
    pub(super) executor: Executor,
    pub(super) snapshots: KnownSnapshots,
    pub(super) local_reads: LocalReads,
    /// The next request to catch up: the peer to ask, and the instances. It is sent once this leader has all earlier
    /// decrees, and its backlog has room.
    pub(super) postponed_catch_up: Option<(Id, Range<Instance>)>,
    /// Invariant: between two steps, this is the executor's epoch.
    pub(super) seated: Seated<Leader>,
}

#[allow(clippy::large_enum_variant, reason = "there is one for each leader, not many")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Stance {
    /// The leader learns chosen decrees, and redirects clients to the primary. The field is the
    /// leader that this follower believes to be primary, if any.
    Follower(Option<LeaderId>),
    /// Phase 1: the leader has asked the acceptors to promise its ballot.
    Candidate(Candidate),
    /// Phase 2: the leader has the promises of a quorum, and proposes decrees.
    Primary(Primary),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Candidate {
    pub(super) ballot: Ballot,
    /// The acceptors whose promises are complete.
    pub(super) promised: AcceptorSet,
    /// The pages received so far from acceptors whose promises are not complete.
    pub(super) pages: BTreeMap<AcceptorId, PromisePages>,
    /// The number of resend timeouts in a row without a new page from any acceptor.
    pub(super) quiet: u32,
    pub(super) adopted: Adopted,
    pub(super) pending: PendingRequests,
}

/// The state of a leader in phase 2. A primary has a single phase-2 state for all instances.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Primary {
    pub(super) ballot: Ballot,
    /// The decrees that phase 1 has found in votes. The primary proposes each forced decree again
    /// once the window reaches the instance of the decree.
    pub(super) forced: BTreeMap<Instance, Decree>,
    /// The instances that may have votes under earlier ballots. If an instance in this range has no
    /// forced decree, the primary proposes a no-op in this instance.
    pub(super) gaps: Range<u64>,
    /// The first instance that is free for new commands.
    pub(super) end: Instance,
    /// The proposed decrees that are not yet known to be chosen.
    pub(super) open: Spans,
    /// The next instance in which the primary proposes a decree. Invariant: each earlier instance
    /// is open or known to be chosen.
    pub(super) next: Instance,
    pub(super) stall: Stall,
    pub(super) contact: Contact,
    pub(super) unannounced: Unannounced,
    /// Whether a higher ballot has chosen another decree than this primary has proposed. Only
    /// [upkeep](Switch::AcceptorRepair) depends on it, so it stays false without upkeep.
    pub(super) is_outvoted: bool,
    /// The instance of the last Close that this primary has proposed. Later proposals would be
    /// void, so new commands wait for the next epoch.
    pub(super) close: Option<Instance>,
    pub(super) reads: Reads,
    pub(super) pending: PendingRequests,
}

/// The stalled proposals that the last resend timeout has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stall {
    /// Every open proposal below this instance was already open at the last timeout.
    below: Instance,
    /// The oldest stalled proposal, and the number of timeouts in a row at which it was stalled.
    oldest: Option<(Instance, u32)>,
}

/// The chosen decrees that a primary has not sent to the other leaders yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Unannounced {
    from: Instance,
    bytes: usize,
}

impl Primary {
    /// Returns the number of timeouts in a row at which the oldest open proposal was stalled.
    fn count_stalled(&mut self) -> u32 {
        let oldest = self.open.first().filter(|oldest| *oldest < self.stall.below);
        let before = self.stall.oldest.filter(|(instance, _)| Some(*instance) == oldest);
        let times = before.map_or(0, |(_, times)| times) + 1;
        self.stall.oldest = oldest.map(|oldest| (oldest, times));
        if oldest.is_some() { times } else { 0 }
    }

    /// Takes the decree that phase 1 requires in this instance: a forced decree or a no-op.
    fn forced_decree(&mut self, instance: Instance) -> Option<Decree> {
        let gap = self.gaps.contains(&instance.0).then_some(Decree::Noop);
        self.forced.remove(&instance).or(gap)
    }
}

impl Stance {
    /// The ballot that this leader uses; `None` for a follower.
    pub fn ballot(&self) -> Option<Ballot> {
        match self {
            Stance::Follower(_) => None,
            Stance::Candidate(candidate) => Some(candidate.ballot),
            Stance::Primary(primary) => Some(primary.ballot),
        }
    }

    pub(super) fn pending_mut(&mut self) -> Option<&mut PendingRequests> {
        match self {
            Stance::Follower(_) => None,
            Stance::Candidate(candidate) => Some(&mut candidate.pending),
            Stance::Primary(primary) => Some(&mut primary.pending),
        }
    }

    /// The acceptors whose promises a candidate has; empty for followers and primaries.
    pub fn promises(&self) -> AcceptorSet {
        if let Stance::Candidate(own) = self { own.promised } else { AcceptorSet::default() }
    }
}

impl State {
    /// The last round that this leader has used, and its last durable snapshot.
    pub fn durable(&self) -> Storage {
        let snapshot = self.snapshots.kept().map(|kept| Record::Snapshot(Arc::clone(kept)));
        Storage([Record::Round(self.round)].into_iter().chain(snapshot).collect())
    }

    pub fn stance(&self) -> &Stance {
        &self.stance
    }

    pub fn stance_name(&self) -> (&'static str, Option<Ballot>) {
        let name = match self.stance {
            Stance::Follower(_) => "follower",
            Stance::Candidate(_) => "candidate",
            Stance::Primary(_) => "primary",
        };
        (name, self.stance.ballot())
    }

    /// The highest ballot seen in any message.
    pub fn seen(&self) -> Ballot {
        self.seen
    }

    /// Whether this leader is primary and knows all decrees that were chosen before its election.
    /// Other leaders may have missed decrees without noticing.
    pub fn is_current(&self) -> bool {
        let first = self.learner.first_unchosen();
        matches!(&self.stance, Stance::Primary(primary) if first >= primary.end)
    }

    /// Whether a primary has taken this request, and has not executed it yet.
    pub fn is_pending(&self, id: RequestId) -> bool {
        matches!(&self.stance, Stance::Primary(it) if it.pending.in_flight.get(&id).is_some())
    }

    /// The number and the total size of the reads, or of the commands, that this leader has taken and not answered.
    pub fn unanswered(&self, reads: bool) -> (usize, usize) {
        match (&self.stance, reads) {
            (Stance::Primary(primary), true) => primary.reads.unanswered(),
            (
                Stance::Primary(Primary { pending, .. })
                | Stance::Candidate(Candidate { pending, .. }),
                false,
            ) => (pending.in_flight.len(), pending.bytes),
            _ => (0, 0),
        }
    }

    /// The reads that a primary has taken and not answered, each with its client.
    pub fn waiting_reads(&self) -> impl Iterator<Item = (Id, RequestId)> {
        let reads =
            if let Stance::Primary(primary) = &self.stance { Some(&primary.reads) } else { None };
        reads.into_iter().flat_map(Reads::waiting)
    }

    pub fn learner(&self) -> &Learner {
        &self.learner
    }

    pub fn executor(&self) -> &Executor {
        &self.executor
    }

    pub fn round(&self) -> u32 {
        self.round
    }

    /// The number of blocks for which a primary awaits votes. Equal states may differ in this
    /// number, so only the durations of timers may depend on it.
    pub fn open_blocks(&self) -> usize {
        if let Stance::Primary(primary) = &self.stance { primary.open.blocks() } else { 0 }
    }

    /// The open proposals that this leader has made under this ballot in these instances.
    pub fn proposed(&self, ballot: Ballot, instances: Range<Instance>) -> Vec<Batch> {
        match &self.stance {
            Stance::Primary(primary) if primary.ballot == ballot => {
                let open = primary.open.spans(instances);
                open.map(|(first, (), decrees)| Batch { ballot, first, decrees }).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The applied commands, in order, except trimmed ones.
    pub fn commands(&self) -> impl Iterator<Item = CommandRef<'_>> {
        self.executor.applied().iter().filter_map(|i| self.learner.get(*i)?)
    }

    /// The pending requests that this leader will neither propose nor answer; such requests exist
    /// only if the rules are faulty.
    pub fn forgotten(&self) -> Vec<RequestId> {
        let (pending, primary) = match &self.stance {
            Stance::Follower(_) => return Vec::new(),
            Stance::Candidate(candidate) => (&candidate.pending, None),
            Stance::Primary(primary) => (&primary.pending, Some(primary)),
        };
        let forced = primary.iter().flat_map(|primary| primary.forced.values().map(Decree::view));
        let open = primary.iter().flat_map(|primary| primary.open.entries(ALL).map(|(.., it)| it));
        let chosen = self.learner.chosen().map(|(_, decree)| decree);
        let known = forced.chain(open).chain(chosen).flatten();
        let mut forgotten: BTreeSet<RequestId> =
            pending.in_flight.sorted().map(|(id, _)| *id).collect();
        for command in known.chain(pending.waiting.iter()) {
            forgotten.remove(&command.id);
        }
        forgotten.into_iter().collect()
    }

    /// The instances that a primary has skipped although they are neither open nor known to be
    /// chosen. Neglected instances would never be decided, and exist only if the rules are faulty.
    pub fn neglected(&self) -> Vec<Instance> {
        let Stance::Primary(primary) = &self.stance else { return Vec::new() };
        let covered = |i: &Instance| self.learner.knows(*i) || primary.open.get(*i).is_some();
        let passed = self.learner.first_unchosen().0..primary.next.0;
        passed.map(Instance).filter(|i| !covered(i)).collect()
    }

    /// Returns the same state with the acceptors renamed, for a model checker that treats acceptors
    /// as symmetric.
    pub(super) fn with_acceptors_renamed(&self, name: &dyn Fn(AcceptorId) -> AcceptorId) -> Self {
        let mut state = self.clone();
        state.learner = self.learner.with_acceptors_renamed(name);
        if let Stance::Primary(primary) = &mut state.stance {
            primary.reads.rename_acceptors(name);
            primary.contact.heard = primary.contact.heard.iter().map(name).collect();
        }
        if let Some(PreVote { heard, .. }) = &mut state.pre_vote {
            *heard = heard.iter().map(name).collect();
        }
        if let Stance::Candidate(Candidate { promised, pages, .. }) = &mut state.stance {
            *promised = promised.iter().map(name).collect();
            *pages = std::mem::take(pages).into_iter().map(|(a, it)| (name(a), it)).collect();
        }
        state
    }
}

impl Leader {
    /// The acceptors to which this leader sends messages.
    pub(super) fn acceptors(&self) -> impl Iterator<Item = (AcceptorId, Id)> {
        self.setup
            .members
            .numbered_acceptors()
            .filter(|(acceptor, _)| self.asks.contains(*acceptor))
    }

    pub(super) fn send_to_acceptors(&self, message: &Message, step: &mut Step) {
        self.acceptors().for_each(|(_, id)| step.send(id, message.clone()));
    }

    pub(super) fn on_start(&self, storage: Option<&Storage>, step: &mut Step) -> State {
        let mut state = State {
            round: (step.rules.last_round)(storage),
            seen: Ballot::NONE,
            failed: 0,
            stance: Stance::Follower(None),
            pre_vote: None,
            learner: Learner::default(),
            executor: Executor::new(self.machine.clone()),
            snapshots: KnownSnapshots::default(),
            local_reads: LocalReads::default(),
            postponed_catch_up: None,
            seated: Seated::default(),
        };
        state.recall(storage, step.rules);
        state.seated = self.seated(state.executor.epoch(), step.rules);
        match self.start {
            Start::Campaign => self.act(&mut state, step, Leader::campaign),
            Start::Follow => step.set(Timer::Election),
        }
        state
    }

    /// Only the leader itself may tell the time, activate a version, or close the epoch.
    #[inline]
    pub(super) fn may_request(&self, src: Id, command: CommandRef<'_>) -> bool {
        !command.is_reserved() || self.setup.members.leader_at(src) == Some(self.me)
    }

    /// The only way for requests into a leader.
    pub(super) fn on_requests(
        &self,
        state: &mut State,
        src: Id,
        commands: &[CommandRef<'_>],
        step: &mut Step,
    ) {
        self.act(state, step, |leader, state, step| {
            for command in commands.iter().filter(|it| leader.may_request(src, **it)) {
                leader.on_request(state, src, *command, step);
            }
        });
    }

    #[inline]
    fn on_request(&self, state: &mut State, src: Id, command: CommandRef<'_>, step: &mut Step) {
        let id = command.id;
        if id.is_read() {
            return self.on_read(state, src, command, step);
        }
        if let Some(reply) = (step.rules.answer)(&state.executor, id) {
            return step.send(src, reply);
        }
        let limits = &self.setup.limits;
        let first = state.learner.first_unchosen();
        let is_current = state.is_current();
        let admitted = state.executor.admit(command, first, limits, step.rules);
        let must_wait = state.must_wait_for_snapshot(&self.setup);
        let taken = match (admitted, &mut state.stance) {
            (
                Ok(()) | Err(Refusal::WindowExceeded | Refusal::Overloaded),
                Stance::Follower(primary),
            ) => {
                return step.send(src, Message::Redirect { id, primary: *primary });
            }
            // A leader that has restarted knows few clients, so it cannot tell whether a high
            // sequence is valid.
            (Err(Refusal::WindowExceeded), _) if !is_current => Err(Refusal::Overloaded),
            (Err(reason), _) => Err(reason),
            (Ok(()), Stance::Candidate(Candidate { pending, .. }))
            | (Ok(()), Stance::Primary(Primary { pending, .. })) => {
                pending.take(src, command, &state.executor, must_wait, &self.setup, step.rules)
            }
        };
        match taken {
            Ok(()) if !self.setup.has(Switch::Batching) => self.propose(state, step),
            Ok(()) if matches!(state.stance, Stance::Primary(_)) => step.set(Timer::Propose),
            Ok(()) => {}
            Err(reason) => step.send(src, Message::Refused { id, reason }),
        }
    }

    /// Handles a client's request for a lease. The lease starts at the end of the log, which only a
    /// current primary knows. If a lease started too early, it could expire before the client uses
    /// it.
    pub(super) fn on_open(&self, state: &State, src: Id, number: u128, step: &mut Step) {
        let lease_start = state.learner.first_unchosen();
        let answer = match &state.stance {
            _ if state.is_current() => Message::Opened(ClientId { lease_start, number }),
            Stance::Follower(primary) => Message::NotOpened { number, primary: *primary },
            Stance::Candidate(_) | Stance::Primary(_) => {
                Message::NotOpened { number, primary: None }
            }
        };
        step.send(src, answer);
    }

    /// Phase 2a: proposes the decrees that phase 1 has found, and then new commands, until the
    /// window is full.
    pub(super) fn propose(&self, state: &mut State, step: &mut Step) {
        let State { stance: Stance::Primary(primary), learner, executor, .. } = state else {
            return;
        };
        let limits = &self.setup.limits;
        let reach = learner.first_unchosen().plus(limits.window).min(Instance(limits.instances));
        let reach = (step.rules.proposes_until)(reach, primary.pending.waiting.len());
        let (bytes, mut room) = match self.setup.has(Switch::Blocks) {
            true => (
                self.setup.block,
                self.setup.capacities.open_bytes.saturating_sub(primary.open.size()),
            ),
            false => (limits.run, usize::MAX),
        };
        let mut batches =
            BatchesBuilder::new(bytes, step.rules.continues, primary.pending.builder(bytes));
        let (first, mut close) = (learner.first_unchosen(), primary.close);
        while primary.next < reach && room > 0 && close < Some(first) {
            let (instance, ballot) = (primary.next, primary.ballot);
            let mut open = |decree: DecreeRef<'_>| {
                room = room.saturating_sub(Decree::size_of(decree));
                batches.push(instance, ballot, decree);
                if decree.is_some_and(|command| command.is_close()) {
                    close = Some(instance);
                }
            };
            if !learner.knows(instance) {
                if let Some(decree) = primary.forced_decree(instance) {
                    open(decree.view());
                } else if instance >= primary.end
                    && !primary.pending.open_next(executor, step, open)
                {
                    break;
                }
            }
            primary.next = instance.next();
        }
        primary.close = close;
        for batch in batches.finish() {
            primary.open.insert(batch.first, (), &batch.decrees);
            self.send_to_acceptors(&Message::Accept(batch), step);
        }
        if learner.first_unchosen().0 >= limits.instances {
            for command in std::mem::take(&mut primary.pending.waiting).iter() {
                let answer = (step.rules.beyond_history)(executor, learner, command, limits);
                primary.pending.answer(command.id, answer, step);
            }
        }
        self.serve_reads(state, step);
    }

    /// Groups resent proposals into batches. The batches are short, because the network has lost longer ones.
    fn batches<'a>(
        &self,
        ballot: Ballot,
        proposals: impl Iterator<Item = (Instance, DecreeRef<'a>)>,
        step: &Step,
    ) -> Vec<Batch> {
        let proposals = proposals.map(|(instance, decree)| (instance, ballot, decree));
        batches(proposals, self.setup.limits.run, step.rules.continues)
    }

    /// Phase 2b: an acceptor has voted for the decrees of a batch.
    pub(super) fn on_accepted(
        &self,
        state: &mut State,
        acceptor: AcceptorId,
        batch: &Batch,
        step: &mut Step,
    ) {
        self.on_sign_of_life(state, batch.ballot, step);
        self.on_contact(state, acceptor, batch.ballot, step);
        let before = state.learner.first_unchosen();
        let Setup { members, limits, .. } = &*self.setup;
        state.learner.count(acceptor, batch, limits.window, members, step.rules);
        let is_undecided =
            state.learner.unknown(batch.instances()).next() == Some(batch.instances());
        if !is_undecided {
            self.close_proposals(state, batch.instances());
            self.advance(state, before, step);
            // A promise need not cover what is known to be chosen, so this vote may have completed one.
            self.count_promises(state, step);
        }
    }

    /// Closes the proposals of the decided instances in this range. If another decree was chosen in
    /// an instance, the proposed command waits for a new instance. The executor applies the command
    /// only once, even if it is chosen twice.
    fn close_proposals(&self, state: &mut State, instances: Range<Instance>) {
        let State { stance: Stance::Primary(primary), learner, .. } = state else { return };
        let Some(oldest) = primary.open.first() else { return };
        for (first, chosen) in learner.blocks(instances.start.max(oldest)..instances.end) {
            for (from, (), proposed) in primary.open.spans(span(first, &chosen)) {
                let chosen = chosen.slice(places(first, &span(from, &proposed)));
                if chosen != proposed {
                    primary.is_outvoted = self.setup.has(Switch::AcceptorRepair);
                    let lost =
                        proposed.iter().zip(chosen.iter()).filter(|(own, other)| own != other);
                    for command in lost.filter_map(|(own, _)| own) {
                        primary.pending.waiting.push_front(command);
                    }
                }
            }
            primary.open.remove(span(first, &chosen));
        }
    }

    /// Executes newly chosen decrees, starting at instance `before`, and answers the clients that
    /// sent the commands.
    pub(super) fn advance(&self, state: &mut State, before: Instance, step: &mut Step) {
        self.execute(state, before, step);
        self.follow_up(state, before, step);
    }

    /// Goes on with the backlog.
    pub(super) fn on_apply_timeout(&self, state: &mut State, step: &mut Step) {
        let before = state.learner.first_unchosen();
        (step.rules.resume)(&mut state.learner);
        self.advance(state, before, step);
        self.continue_campaign(state, step);
        self.resume_catch_up(state, step);
    }

    /// Executes the decrees from `before` on, until the budget is spent. The rest becomes the backlog.
    #[inline]
    fn execute(&self, state: &mut State, before: Instance, step: &mut Step) {
        let State { stance, learner, executor, snapshots, .. } = state;
        let mut deferred = None;
        let limits = &self.setup.limits;
        let retention = (step.rules.retention)(limits, stance);
        let log = |i| learner.get(i).flatten();
        'log: for (first, decrees) in learner.blocks(before..learner.first_unchosen()) {
            for (instance, decree) in first.number((step.rules.executed)(&decrees).iter()) {
                if let Some(command) = decree
                    && !(step.rules.is_noop)(command.payload)
                {
                    if !step.begins(Work::Apply) {
                        deferred = Some(instance);
                        break 'log;
                    }
                    if executor.execute(instance, command, log, retention, step.rules) {
                        break 'log;
                    }
                    if let Some(pending) = stance.pending_mut() {
                        pending.answer(command.id, executor.verdict(command.id), step);
                    }
                }
                snapshots.executed(instance, decree, executor, &self.setup, step);
            }
        }
        if let Some(from) = deferred {
            (step.rules.defer)(learner, from);
        }
    }

    /// Does all that has waited for the decrees from `before` on, which are now executed.
    #[inline]
    fn follow_up(&self, state: &mut State, before: Instance, step: &mut Step) {
        if state.executor.machine().has_applied() > Some(before) {
            step.set(Timer::Flush);
        }
        if state.is_closed() {
            (step.rules.void)(&mut state.learner, state.executor.epoch().begin);
            state.serve_local_reads(step);
            return self.announce_chosen(state, before, step);
        }
        if state.learner.has_backlog() {
            step.set(Timer::Apply);
        }
        state.serve_local_reads(step);
        self.announce_chosen(state, before, step);
        self.propose(state, step);
    }

    /// Resends prepares and proposals that were not answered. A primary whose oldest proposal stays
    /// stalled is evidently not reaching a quorum, so it steps down and lets another leader try. So
    /// does an idle primary that has [lost its quorum](crate::paxos::leader::contact).
    pub(super) fn on_resend_timeout(&self, state: &mut State, step: &mut Step) {
        match &mut state.stance {
            Stance::Follower(_) => return self.resend_pre_vote(state, step),
            Stance::Candidate(_) => return self.resend_prepares(state, step),
            Stance::Primary(primary) => {
                let polls = self.resend_poll(primary.ballot, &mut primary.reads, step);
                let is_stalled = primary.count_stalled().max(polls) > self.setup.limits.patience;
                if is_stalled || self.has_lost_quorum(primary, step) {
                    return self.step_down(state, None, step);
                }
                self.resend_accepts(primary, &state.learner, step);
            }
        }
        step.set(Timer::Resend);
    }

    fn resend_accepts(&self, primary: &mut Primary, learner: &Learner, step: &mut Step) {
        let (mut stalled, mut size) = (Vec::new(), 0);
        for (at, (), decree) in primary.open.entries((step.rules.resent)(primary.stall.below)) {
            stalled.push((at, decree, learner.voters(at, primary.ballot)));
            size += Decree::size_of(decree);
            if size >= self.setup.limits.resend {
                break;
            }
        }
        for (acceptor, id) in self.acceptors() {
            let missing = stalled.iter().filter(|(_, _, voters)| !voters.contains(acceptor));
            for batch in
                self.batches(primary.ballot, missing.map(|(at, decree, _)| (*at, *decree)), step)
            {
                step.send(id, Message::Accept(batch));
            }
        }
        primary.stall.below = primary.next;
    }

    /// Sends newly chosen decrees to the other leaders, starting at instance `before`, block by
    /// block or page by page (PMS 2.3, the "distinguished learner"). Leaders that already have
    /// the chosen decrees can take over at once.
    fn announce_chosen(&self, state: &mut State, before: Instance, step: &mut Step) {
        let learner = &state.learner;
        let Stance::Primary(Primary { unannounced, .. }) = &mut state.stance else { return };
        if !self.setup.has(Switch::BroadcastCommits) {
            return;
        }
        if self.setup.has(Switch::Blocks) {
            for (first, decrees) in learner.blocks(before..learner.first_unchosen()) {
                let until = span(first, &decrees).end;
                step.broadcast(self.others(), &Message::Chosen { first, decrees, until });
            }
            return;
        }
        let page = self.setup.limits.page;
        for (mut until, mut rest) in learner.blocks(before..learner.first_unchosen()) {
            while !rest.is_empty() {
                let first = if unannounced.bytes == 0 { until } else { unannounced.from };
                let part = rest.up_to(page - unannounced.bytes);
                *unannounced = Unannounced { from: first, bytes: unannounced.bytes + part.size() };
                (until, rest) = (span(until, &part).end, rest.slice(part.len()..usize::MAX));
                if unannounced.bytes >= page {
                    let decrees = (step.rules.page)(learner, first, until, usize::MAX);
                    step.broadcast(self.others(), &Message::Chosen { first, decrees, until });
                    *unannounced = Unannounced::default();
                }
            }
        }
    }

    /// Answers another leader that lacks the decrees in these instances. This leader sends up to
    /// [`Limits::resend`] bytes of them, in pages. After the last page, the other leader asks for
    /// the remaining decrees. If the first decree is trimmed, this leader sends its last snapshot
    /// instead.
    fn send_decrees(
        &self,
        state: &State,
        to: LeaderId,
        instances: Range<Instance>,
        step: &mut Step,
    ) {
        let Some(peer) = self.setup.members.leader(to) else { return };
        let Range { start: from, end: until } = instances;
        if let Some(snapshot) = state.snapshots.kept().filter(|_| from < state.learner.trimmed()) {
            return step.send(peer, Message::Snapshot(Arc::clone(snapshot)));
        }
        let Limits { page, resend, .. } = self.setup.limits;
        let mut decrees = (step.rules.page)(&state.learner, from, until, resend);
        // A follower is asked by one that cannot reach the primary, and which may have the faster state machine.
        if let Stance::Follower(_) = state.stance {
            decrees = state.learner.with_backlog(decrees, from..until, resend);
        }
        let end = span(from, &decrees).end;
        if self.setup.sends_ahead && from < end && end < until {
            step.set(Timer::SendAhead { to, from: end, until });
        }
        pages(from..until, decrees, page).for_each(|page| step.send(peer, page));
    }

    /// An acceptor has missed the decrees in the instances `from..until`. The primary asks the
    /// acceptor to vote for the missed decrees, so that as many acceptors as possible store these
    /// decrees.
    ///
    /// Proposing a chosen decree again is safe even in an instance whose votes phase 1 has not
    /// reported: no other decree can be chosen there, and a quorum has promised this ballot. The
    /// proof calls this step "propose what is chosen".
    pub(super) fn on_missed(
        &self,
        state: &State,
        src: Id,
        from: Instance,
        until: Instance,
        step: &mut Step,
    ) {
        let Stance::Primary(primary) = &state.stance else { return };
        if !(step.rules.proposes_chosen)(primary.is_outvoted) {
            return;
        }
        // After a restart, the log begins at the own snapshot, which may be above the trim point.
        if from < state.learner.trimmed() {
            self.ask_for_snapshots(state, step);
        }
        let (from, limit) = (from.max(state.learner.trimmed()), self.setup.limits.resend);
        let decrees = (step.rules.page)(&state.learner, from, until, limit);
        for batch in self.batches(primary.ballot, from.number(decrees.iter()), step) {
            step.send(src, Message::Accept(batch));
        }
    }

    /// Learns one page of chosen decrees. Ignores decrees for which the learner has no room, as if the message had been
    /// lost.
    ///
    /// The last page of an answer says if more is left. It may overtake other pages, so the next request waits for
    /// those. A page without new decrees causes no request, because that would start a second series.
    pub(super) fn on_chosen(
        &self,
        state: &mut State,
        src: Id,
        first: Instance,
        decrees: Block,
        until: Instance,
        step: &mut Step,
    ) {
        // Relays of each other would pass the pages of followers around for ever.
        let sender = self.setup.members.leader_at(src);
        if matches!(state.stance, Stance::Follower(primary) if primary == sender)
            && state.forward_page(first, &decrees, until, step)
            && state.learner.backlog_end() < first
        {
            // This page lies ahead of the relay's own log, so it must not steer the relay's own requests.
            return;
        }
        let before = state.learner.first_unchosen();
        let rest = span(first, &decrees).end..until;
        if !rest.is_empty() && state.learner.backlog_end() < rest.start {
            state.postponed_catch_up = Some((src, rest));
        }
        let Setup { capacities, limits, .. } = &*self.setup;
        let under_way = limits.resend.saturating_mul(ANSWERS_UNDER_WAY);
        let decrees = state.learner.with_room(first, decrees, capacities.beyond_bytes, under_way);
        state.learner.learn(first, &decrees);
        self.close_proposals(state, span(first, &decrees));
        self.advance(state, before, step);
        self.continue_campaign(state, step);
        self.resume_catch_up(state, step);
    }

    /// Sends the postponed request, if its time has come.
    fn resume_catch_up(&self, state: &mut State, step: &mut Step) {
        let State { postponed_catch_up, learner, .. } = state;
        let due = postponed_catch_up.take_if(|(_, rest)| rest.start <= learner.backlog_end());
        if let Some((peer, rest)) = due {
            self.catch_up(state, peer, rest.end, step);
        }
    }

    /// Asks a leader for the decrees before `until` that this one lacks, as soon as its backlog has room for them.
    pub(super) fn catch_up(&self, state: &mut State, peer: Id, until: Instance, step: &mut Step) {
        let from = state.learner.backlog_end();
        if from >= until {
            return;
        }
        match &state.postponed_catch_up {
            // Pages of the last answer are missing. A request for more than these would start a second series.
            Some((_, rest)) if from < rest.start => {
                step.send(peer, Message::CatchUp { from, until: until.min(rest.start) });
            }
            _ if state.learner.backlog_is_below(self.setup.capacities.beyond_bytes) => {
                state.postponed_catch_up = None;
                step.send(peer, Message::CatchUp { from, until });
            }
            _ => state.postponed_catch_up = Some((peer, from..until)),
        }
    }
}

/// The answer to a leader that has asked for these instances: the decrees of the first of them, in
/// pages of this size.
pub fn pages(asked: Range<Instance>, decrees: Block, page: usize) -> impl Iterator<Item = Message> {
    let (mut end, mut rest) = (asked.start, decrees);
    std::iter::from_fn(move || {
        let (first, decrees) = (end, Some(rest.up_to(page)).filter(|page| !page.is_empty())?);
        (end, rest) = (span(first, &decrees).end, rest.slice(decrees.len()..usize::MAX));
        Some(Message::Chosen {
            first,
            decrees,
            until: if rest.is_empty() { asked.end } else { end },
        })
    })
}
