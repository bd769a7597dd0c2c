//! Sends log entries to a lagging peer before it has asked for them, if the peer is reached over QUIC.
//!
//! The peer requests a range of the log with a `CatchUp` message. The **answer** is a few **pages**: `Chosen` messages,
//! each with consecutive entries. If the answer covers only part of the range, its last page says what is left. So the
//! sender knows the peer's next request, and fires the timer [`SendAhead`](synod_paxos::Timer::SendAhead) to make the
//! protocol answer it in advance. When that request arrives, it is dropped. It serves only as a sign that an earlier
//! answer has reached the peer.
//!
//! The successive answers to one peer form a **series**. A peer that repeats a request has missed something, so its
//! series starts again, with only one answer in flight.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Instant;

use stateright::actor::Id;
use synod_paxos::limits::ANSWERS_UNDER_WAY;
use synod_paxos::spans::span;
use synod_paxos::{Instance, Invariants, LeaderId, Message, holds};

use crate::host::view::View;
use crate::membership::party::Party;
use crate::read_ahead::ReadAhead;

#[derive(Debug, Default)]
pub struct Answers {
    series: BTreeMap<LeaderId, Series>,
}

/// The progress of sending one peer the log entries before position `until`.
#[derive(Debug)]
struct Series {
    until: Instance,
    /// The first log position of each answer that was sent in advance, and that the peer has not asked for yet.
    ahead: VecDeque<Instance>,
    /// The first log position of the next answer; `None` unless the latest answer has said that more is left.
    next: Option<Instance>,
    read_ahead: ReadAhead,
}

impl Series {
    fn has_room(&self, now: Instant) -> bool {
        // Add 1 for the answer to the peer's latest request, which is in flight too but is not in `ahead`.
        self.next.is_some() && self.ahead.len() + 1 < self.read_ahead.parts(now)
    }
}

impl Answers {
    /// Updates the peer's series if `message` is a request for log entries. Returns true if the request was answered in
    /// advance, so that the caller must drop it.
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

    /// Looks through outgoing messages for pages that say that more is left, and records where the next answer to each
    /// such peer begins.
    #[inline]
    pub fn on_sending(&mut self, messages: &[(Id, Message)]) {
        for (peer, message) in messages {
            if let &Message::Chosen { first, ref decrees, until } = message.parts().1
                && let end = span(first, decrees).end
                && end < until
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

    /// Returns a peer that may have one more answer in flight, and the range of the log that it will request next. That
    /// peer is not returned again until [`on_sending`](Self::on_sending) has seen the answer for that range.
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
