//! Sends a lagging leader the next answers before it has asked for them, if they go by QUIC.
//!
//! The last page of an answer says what is left, so the host knows what the peer will ask for next. It triggers
//! [`SendAhead`](crate::paxos::Timer::SendAhead) for that, and drops the request when it comes, which then only shows
//! that an answer has arrived.
//!
//! A peer that repeats a request has missed something. Its series begins anew, with one answer.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Instant;

use stateright::actor::Id;

use crate::host::underway::Underway;
use crate::host::view::View;
use crate::membership::party::Party;
use crate::paxos::limits::ANSWERS_UNDER_WAY;
use crate::paxos::spans::span;
use crate::paxos::{Instance, Invariants, LeaderId, Message, holds};
use crate::read_ahead::ReadAhead;

#[derive(Debug, Default)]
pub struct Answers {
    series: BTreeMap<LeaderId, Series>,
}

/// What was sent to one peer, of the instances before `until`.
#[derive(Debug)]
struct Series {
    until: Instance,
    /// The first instance of each answer that was sent, and that the peer has not asked for yet.
    ahead: VecDeque<Instance>,
    /// The first instance of the next answer; `None` if the last answer has not said that more is left.
    next: Option<Instance>,
    read_ahead: ReadAhead,
}

impl Series {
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
        let Party::Leader(peer) = Party::of(peer) else { return false };
        let Some(series) = self.series.get_mut(&peer) else { return false };
        let reached = series.ahead.partition_point(|first| *first <= from);
        let is_sent = from < series.next.unwrap_or(series.until);
        if is_sent && reached == 0 {
            self.series.remove(&peer);
            return false;
        }
        series.read_ahead.on_arrival(now);
        series.ahead.drain(..reached);
        series.next.take_if(|_| !is_sent);
        is_sent
    }

    /// Notes the pages that say that more is left.
    #[inline]
    pub fn on_sending(&mut self, messages: &[(Id, Message)], underway: &Underway) {
        for (peer, message) in messages {
            if let &Message::Chosen { first, ref decrees, until } = message.parts().1
                && let end = span(first, decrees).end
                && end < until
                && underway.is_by_quic(*peer)
                && let Party::Leader(peer) = Party::of(*peer)
            {
                let series = self.series.entry(peer).or_insert_with(|| Series {
                    until,
                    ahead: VecDeque::new(),
                    next: None,
                    read_ahead: ReadAhead::new(ANSWERS_UNDER_WAY),
                });
                (series.until, series.next) = (until, Some(end));
            }
        }
    }

    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.series.values().any(|series| series.has_room(now)).then_some(now)
    }

    /// Returns a peer that has room for its next answer, and what it will ask for. That peer is not returned again until
    /// [`on_sending`](Self::on_sending) has seen the answer.
    pub fn next_request(&mut self, now: Instant) -> Option<(LeaderId, Range<Instance>)> {
        let (peer, series) = self.series.iter_mut().find(|(_, it)| it.has_room(now))?;
        let from = series.next.take()?;
        series.ahead.push_back(from);
        Some((*peer, from..series.until))
    }

    pub fn forget_former_members(&mut self, view: View<'_>) {
        self.series.retain(|peer, _| view.has_role(Party::Leader(*peer)));
    }

    pub fn invariants(&self) -> Invariants {
        let are_bounded = self.series.values().all(|it| it.ahead.len() < ANSWERS_UNDER_WAY);
        holds(are_bounded, "too many answers are sent ahead")
    }
}
