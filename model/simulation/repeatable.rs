//! The messages of which the [proof of progress](synod_proofs::progress) assumes that they arrive if they are repeated.

use std::ops::Range;

use synod_paxos::spans::span;
use synod_paxos::{Instance, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repeatable {
    Prepare,
    Promise,
    Proposal,
    Vote,
    Heartbeat,
    /// A leader's request to catch up.
    Question,
    /// Chosen decrees, or a snapshot.
    Answer,
}

impl Repeatable {
    /// Returns the kind of a message, and the instances that it is about. Any heartbeat stands for all earlier ones.
    pub fn of(message: &Message, is_between_leaders: bool) -> Option<(Self, Range<Instance>)> {
        let only = |instance: &Instance| *instance..instance.next();
        Some(match (message.parts().1, is_between_leaders) {
            (Message::Prepare { from, .. }, _) => (Repeatable::Prepare, only(from)),
            (Message::Promise { from, .. }, _) => (Repeatable::Promise, only(from)),
            (Message::Accept(batch), _) => (Repeatable::Proposal, batch.instances()),
            (Message::Accepted(batch), _) => (Repeatable::Vote, batch.instances()),
            (Message::Heartbeat { .. }, true) => (Repeatable::Heartbeat, only(&Instance(0))),
            (Message::CatchUp { from, .. }, true) => (Repeatable::Question, only(from)),
            (Message::Chosen { first, decrees, .. }, _) => {
                (Repeatable::Answer, span(*first, decrees))
            }
            (Message::Snapshot(snapshot), _) => (Repeatable::Answer, Instance(0)..snapshot.until),
            _ => return None,
        })
    }
}
