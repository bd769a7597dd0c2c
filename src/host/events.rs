//! What the protocol's messages mean to the services that only watch them. So these need not know the messages.

use std::ops::Range;

use stateright::actor::Id;
use synod_paxos::{Answer, Ballot, Instance, Message, Refusal, RequestId};

use super::outbox::Input;

/// What an actor hears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// The primary is alive, and its log ends here.
    Heartbeat(Instance),
    /// The primary asks this leader to take over.
    Handover,
    /// A peer asks for a part of the log.
    CatchUp,
    /// Another leader has answered a read.
    ReadIndex,
    /// A client asks for a session.
    Open,
    Request(RequestId),
    Other,
}

impl Heard {
    #[inline]
    pub fn of(message: &Message) -> Self {
        match message.parts().1 {
            Message::Heartbeat { chosen, .. } => Heard::Heartbeat(*chosen),
            Message::Handover { .. } => Heard::Handover,
            Message::CatchUp { .. } => Heard::CatchUp,
            Message::Reply { .. } => Heard::ReadIndex,
            Message::Open { .. } => Heard::Open,
            Message::Request(request) => Heard::Request(request.id),
            _ => Heard::Other,
        }
    }

    /// Returns the sender and the meaning of an input that is a message.
    #[inline]
    pub fn of_input(input: &Input<'_>) -> Option<(Id, Self)> {
        let Input::Message(from, message) = input else { return None };
        Some((*from, Heard::of(message)))
    }
}

/// What an actor says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    /// A request is done, and its reply has so many bytes.
    Reply(RequestId, usize),
    /// A request is refused, because too many wait.
    Overloaded(RequestId),
    /// A follower asks another one to relay a read.
    RelayedRead,
    /// A candidate asks for promises from this instance on.
    Prepare(Ballot, Instance),
    Candidacy(Ballot),
    Heartbeat(Ballot),
    Proposals(Range<Instance>),
    /// A leader asks whether its ballot is the highest.
    Poll,
    /// An acceptor answers that it is.
    Confirmation,
    Votes(Ballot),
    Other,
}

impl Said {
    /// Returns the epoch and the meaning of a message.
    #[inline]
    pub fn of(message: &Message) -> (u32, Self) {
        let (epoch, message) = message.parts();
        let said = match message {
            Message::Reply { id, done } => {
                let bytes = if let Answer::Reply(reply) = &done.answer { reply.len() } else { 0 };
                Said::Reply(*id, bytes)
            }
            Message::Refused { id, reason: Refusal::Overloaded } => Said::Overloaded(*id),
            Message::Request(read) if read.view().is_relayed_read() => Said::RelayedRead,
            Message::Prepare { ballot, from, .. } => Said::Prepare(*ballot, *from),
            Message::Candidacy { ballot } => Said::Candidacy(*ballot),
            Message::Heartbeat { ballot, .. } => Said::Heartbeat(*ballot),
            Message::Accept(batch) => Said::Proposals(batch.instances()),
            Message::Confirm { .. } => Said::Poll,
            Message::Confirmed { .. } => Said::Confirmation,
            Message::Accepted(batch) => Said::Votes(batch.ballot),
            _ => Said::Other,
        };
        (epoch, said)
    }
}

/// Returns the message that a candidate has sent to the other leaders, so that the host can repeat it.
pub fn candidacy(epoch: u32, ballot: Ballot) -> Message {
    Message::Candidacy { ballot }.in_epoch(epoch)
}
