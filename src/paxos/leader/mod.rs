//! The leader: it takes commands from clients, proposes them while it is primary, learns the chosen decrees, and helps
//! other leaders to catch up.
//!
//! This file has the state. The first four modules follow a command through Paxos, and are best read in this order.
//!
//! | module | contents |
//! | --- | --- |
//! | [`election`] | phase 1: a leader becomes primary, and finds the decrees that may be chosen already |
//! | `requests` | a client's command is refused, answered from its session, or queued |
//! | `proposing` | phase 2a: the primary gives each instance a decree, and asks for votes |
//! | `learning` | phase 2b: votes are counted, and chosen decrees are executed and announced |
//! | [`catch_up`] | leaders and acceptors get the decrees that they have missed |
//! | [`promise_pages`] | a long promise comes in pages |
//! | [`contact`] | a leader leads only while it hears a quorum |
//! | [`pending`], [`command_queue`] | the requests that wait |
//! | [`reads`], [`local_reads`] | reads without a log entry, at the primary and at any leader |
//! | [`snapshot`] | snapshots, and the trimming of the log |
//! | `inspection` | what the model checks need to see of the state |

pub mod catch_up;
pub mod command_queue;
pub mod contact;
pub mod election;
mod inspection;
mod learning;
pub mod local_reads;
pub mod pending;
pub mod promise_pages;
mod proposing;
pub mod reads;
mod requests;
pub mod snapshot;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use stateright::actor::Id;

use self::contact::{Contact, PreVote};
use self::learning::Unannounced;
use self::local_reads::LocalReads;
use self::pending::PendingRequests;
use self::promise_pages::PromisePages;
use self::proposing::Stall;
use self::reads::Reads;
use self::snapshot::KnownSnapshots;
use super::executor::Executor;
use super::learner::Learner;
use super::machine::AnyStateMachine;
use super::message::{
    Ballot, Batch, Command, CommandRef, Decree, Instance, LeaderId, Message, RequestId,
};
use super::node::{Step, Timer};
use super::quorum::{AcceptorId, AcceptorSet};
use super::rules::Adopted;
use super::setup::Setup;
use super::spans::Spans;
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
    /// [upkeep](crate::Switch::AcceptorRepair) depends on it, so it stays false without upkeep.
    pub(super) is_outvoted: bool,
    /// The instance of the last Close that this primary has proposed. Later proposals would be
    /// void, so new commands wait for the next epoch.
    pub(super) close: Option<Instance>,
    pub(super) reads: Reads,
    pub(super) pending: PendingRequests,
}

impl Leader {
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

    /// The acceptors to which this leader sends messages.
    pub(super) fn acceptors(&self) -> impl Iterator<Item = (AcceptorId, Id)> {
        self.setup
            .members
            .numbered_acceptors()
            .filter(|(acceptor, _)| self.asks.contains(*acceptor))
    }

    /// The other leaders.
    pub(super) fn others(&self) -> impl Iterator<Item = &Id> {
        let me = self.setup.members.leader(self.me);
        self.setup.members.leaders().iter().filter(move |id| Some(**id) != me)
    }

    pub(super) fn send_to_acceptors(&self, message: &Message, step: &mut Step) {
        for (_, id) in self.acceptors() {
            step.send(id, message.clone());
        }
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

    /// Whether a higher ballot has chosen another decree than this primary has proposed.
    pub fn is_outvoted(&self) -> bool {
        matches!(&self.stance, Stance::Primary(primary) if primary.is_outvoted)
    }

    /// Whether a primary has taken this request, and has not executed it yet.
    pub fn is_pending(&self, id: RequestId) -> bool {
        matches!(&self.stance, Stance::Primary(primary) if primary.pending.in_flight.get(&id).is_some())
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
}
