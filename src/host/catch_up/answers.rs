//! Sends a lagging leader the next answers before it has asked for them, if they go by QUIC.
//!
//! The last page of an answer says what is left, so the host knows the peer's next request. It gives the actor that request
//! early, and drops the real one, which then only shows that an answer has arrived. A request changes no state, so the
//! peer gets the same pages as it would have got later.
//!
//! A peer that repeats a request has missed something. Its transfer begins anew, with one answer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use stateright::actor::Id;

use crate::host::underway::Underway;
use crate::host::view::View;
use crate::membership::party::Party;
use crate::paxos::limits::ANSWERS_UNDER_WAY;
use crate::paxos::spans::span;
use crate::paxos::{Instance, Invariants, Message, holds};
use crate::read_ahead::ReadAhead;

#[derive(Debug, Default)]
pub struct Answers {
    transfers: BTreeMap<Id, Transfer>,
}

/// What was sent to one peer, of the instances before `until`.
#[derive(Debug)]
struct Transfer {
    epoch: u32,
    until: Instance,
    /// The first instance of each answer that was sent, and that the peer has not asked for yet.
    ahead: VecDeque<Instance>,
    /// The first instance of the next answer; `None` if the last answer has not said that more is left.
    next: Option<Instance>,
    read_ahead: ReadAhead,
}

impl Transfer {
    fn has_room(&self, now: Instant) -> bool {
        // The answer that the peer has last asked for is under way too.
        self.next.is_some() && self.ahead.len() + 1 < self.read_ahead.parts(now)
    }
}

impl Answers {
    /// Notes a received message. Returns true if it is a request whose answer is already sent.
    #[inline]
    pub fn is_answered(&mut self, peer: Id, message: &Message, now: Instant) -> bool {
        let &Message::CatchUp { from, .. } = message.parts().1 else { return false };
        let Some(transfer) = self.transfers.get_mut(&peer) else { return false };
        let reached = transfer.ahead.partition_point(|first| *first <= from);
        let is_sent = from < transfer.next.unwrap_or(transfer.until);
        if is_sent && reached == 0 {
            self.transfers.remove(&peer);
            return false;
        }
        transfer.read_ahead.on_arrival(now);
        transfer.ahead.drain(..reached);
        transfer.next.take_if(|_| !is_sent);
        is_sent
    }

    /// Notes the pages that say that more is left.
    #[inline]
    pub fn on_sending(&mut self, messages: &[(Id, Message)], underway: &Underway) {
        for (peer, message) in messages {
            if let (epoch, &Message::Chosen { first, ref decrees, until }) = message.parts()
                && let end = span(first, decrees).end
                && end < until
                && underway.is_by_quic(*peer)
            {
                let transfer = self.transfers.entry(*peer).or_insert_with(|| Transfer {
                    epoch,
                    until,
                    ahead: VecDeque::new(),
                    next: None,
                    read_ahead: ReadAhead::new(ANSWERS_UNDER_WAY),
                });
                (transfer.epoch, transfer.until, transfer.next) = (epoch, until, Some(end));
            }
        }
    }

    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.transfers.values().any(|transfer| transfer.has_room(now)).then_some(now)
    }

    /// Returns the next request of a peer that has room for its answer. A peer has another only after that was sent.
    pub fn next_request(&mut self, now: Instant) -> Option<(Id, Message)> {
        let (peer, transfer) = self.transfers.iter_mut().find(|(_, it)| it.has_room(now))?;
        let from = transfer.next.take()?;
        transfer.ahead.push_back(from);
        Some((*peer, Message::CatchUp { from, until: transfer.until }.in_epoch(transfer.epoch)))
    }

    pub fn forget_former_members(&mut self, view: View<'_>) {
        self.transfers.retain(|peer, _| view.has_role(Party::of(*peer)));
    }

    pub fn invariants(&self) -> Invariants {
        let are_bounded = self.transfers.values().all(|it| it.ahead.len() < ANSWERS_UNDER_WAY);
        holds(are_bounded, "too many answers are sent ahead")
    }
}
