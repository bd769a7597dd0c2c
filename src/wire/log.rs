//! The messages by which hosts carry the log. They keep their order, and leave out the decrees that their addressee has.
//!
//! [`host::peers`](crate::host::peers) says when each is sent.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use synod_paxos::{Ballot, Batch, Instance, Message};

use super::{Framed, Kind};

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LogMessage {
    /// A message of the protocol, as its actor has sent it.
    Whole(Message),
    /// Stands for an `Accept` of this ballot.
    Accept(Ballot, Reference),
    /// Stands for an `Accepted` of the reference's ballot.
    Accepted(Reference),
    /// Stands for a `Chosen`.
    Chosen(Reference),
    /// Goes before a `CatchUp`, and before a leader's answer to a probe.
    Holdings(Holdings),
    /// Asks for an answer once all earlier messages of the same cursor are handled, or lost.
    Probe(Probe),
    /// The answer to a probe. Only a leader has a position.
    Answer(Probe, Option<Position>),
}

impl Framed for LogMessage {
    const KIND: Kind = Kind::Log;
}

/// Names the decrees that a ballot has proposed in these instances. A ballot proposes only one decree in each.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    pub epoch: u32,
    pub ballot: Ballot,
    pub instances: Range<Instance>,
}

impl Reference {
    pub fn of(epoch: u32, batch: &Batch) -> Self {
        Reference { epoch, ballot: batch.ballot, instances: batch.instances() }
    }
}

/// The proposals that a member has, from the first instance on that it asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Holdings {
    pub epoch: u32,
    /// In the order of their instances.
    pub held: Vec<(Ballot, Range<Instance>)>,
    /// The member's acceptor gets all other proposals from this instance on. `None` if it has no acceptor.
    pub expected_from: Option<Instance>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Probe {
    pub flow: Flow,
    pub number: u8,
}

/// What a cursor sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Flow {
    /// New proposals, to an acceptor.
    Proposals,
    /// The proposals that an acceptor has missed.
    Repair,
    /// Chosen decrees, to a leader.
    Decrees,
}

/// How far a leader has the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The first instance whose decree it lacks.
    pub end: Instance,
    /// False if it must apply its backlog before it takes more.
    pub has_room: bool,
}
