//! The settings of a role. [`Setup::new`] makes those of members, of the demo and of checked systems.
//!
//! **Architecture invariant: what a system leaves out of the protocol is in its [`Reductions`].** A
//! member has none.

use stateright::actor::Id;

use super::epoch::DiskId;
use super::limits::{Capacities, Limits, MOST_READS, TRIMMED};
use super::message::LeaderId;
use super::quorum::Members;

#[derive(Clone, Debug)]
pub struct Setup {
    /// A role starts with the members of epoch 0.
    pub members: Members,
    /// The role's own disk.
    pub disk: DiskId,
    /// Whether an id may belong to a member of a later epoch.
    pub may_be_member: fn(Id) -> bool,
    pub limits: Limits,
    pub capacities: Capacities,
    /// Once the state machine has this [size in memory](super::StateMachine::footprint), a primary
    /// refuses commands that [may grow](super::StateMachine::may_grow) the state. Only primaries
    /// apply this limit, and only before they propose a command, so members may have different
    /// limits.
    pub store: u64,
    /// The maximum number of trimmed decrees or votes that are deleted in one step.
    pub trims: usize,
    /// The maximum size of a block of new commands, in bytes.
    pub block: usize,
    /// The number of unanswered reads at which a primary refuses those of a sender that has one among them.
    pub reads: usize,
    /// The maximum number of polls for reads under one ballot. Only models reach it.
    pub polls: u64,
    /// The leaders to which a primary may be told to hand over at any time. Only models have any: a member is told by
    /// its operator.
    pub successors: &'static [LeaderId],
    /// True if a leader sets [`Timer::SendAhead`](super::Timer) after each answer that leaves a rest. Only models do: a
    /// member's host triggers it, and knows the link.
    pub sends_ahead: bool,
    pub reductions: Reductions,
}

impl Setup {
    /// The settings of a running member.
    pub fn new(members: Members, limits: Limits) -> Self {
        Setup {
            members,
            disk: DiskId::FOUNDER,
            may_be_member: |_| false,
            capacities: Capacities::default(),
            store: u64::MAX,
            trims: TRIMMED,
            block: limits.run,
            reads: MOST_READS,
            polls: u64::MAX,
            successors: &[],
            sends_ahead: false,
            reductions: Reductions::NONE,
            limits,
        }
    }

    #[inline]
    pub fn has(&self, switch: Switch) -> bool {
        self.reductions.keeps(switch)
    }
}

/// A part of the protocol that a running member always has, and that a model may leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// An acceptor sends its votes only to the leader that has proposed them (PMS 2.3). Otherwise
    /// all leaders learn from the votes, at the cost of more messages.
    DistinguishedLearner,
    /// A primary sends the chosen decrees to the other leaders. Progress does not depend on it,
    /// because they ask for missed decrees at each heartbeat.
    BroadcastCommits,
    /// An acceptor answers the messages that it refuses. Progress depends on it, safety does not.
    Nacks,
    /// A leader tells the other leaders at once when it campaigns and when it becomes primary.
    /// Progress depends on it if phase 1 takes about as long as an election timeout, or longer.
    Candidacies,
    /// A primary sends heartbeats to acceptors too. An acceptor forwards each heartbeat to the
    /// other leaders, and asks the primary for the instances that it has missed.
    AcceptorRepair,
    /// A primary gathers requests that arrive together, until [`Timer::Propose`](super::Timer).
    Batching,
    /// A primary announces each chosen block by itself and not page by page, its window has a
    /// limit in bytes, and snapshots may be incremental.
    Blocks,
    /// A leader leads and campaigns only while it [hears a quorum](super::leader::contact).
    QuorumChecks,
    /// Acceptors correct their votes for proposals that have lost, and followers
    /// repeat which snapshots they have, and make those that the primary asks for. This needs
    /// [`AcceptorRepair`](Switch::AcceptorRepair).
    Audits,
}

/// The switches that are off. Only models have any, and replays of what earlier versions have recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// One bit for each switch.
    off: u16,
}

impl Reductions {
    pub const NONE: Reductions = Reductions { off: 0 };

    pub const fn without(self, switches: &[Switch]) -> Self {
        Reductions { off: self.off | bits(switches) }
    }

    pub const fn with(self, switches: &[Switch]) -> Self {
        Reductions { off: self.off & !bits(switches) }
    }

    #[inline]
    pub const fn keeps(self, switch: Switch) -> bool {
        self.off & 1 << switch as u16 == 0
    }

    /// The switches that are off, in words.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        NAMES.into_iter().filter(move |(switch, _)| !self.keeps(*switch)).map(|(_, name)| name)
    }
}

pub const NAMES: [(Switch, &str); Switch::Audits as usize + 1] = [
    (Switch::DistinguishedLearner, "a distinguished learner"),
    (Switch::BroadcastCommits, "announcements"),
    (Switch::Nacks, "refusals"),
    (Switch::Candidacies, "candidacies"),
    (Switch::AcceptorRepair, "upkeep"),
    (Switch::Batching, "gathering"),
    (Switch::Blocks, "blocks"),
    (Switch::QuorumChecks, "checks of the quorum"),
    (Switch::Audits, "audits"),
];

const fn bits(switches: &[Switch]) -> u16 {
    match switches {
        [] => 0,
        [first, rest @ ..] => 1 << *first as u16 | bits(rest),
    }
}
