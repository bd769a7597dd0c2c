//! Drops the repetitions of large replies that the transport is still carrying.
//!
//! A client repeats a request whose answer is late. On a slow link, each copy of the reply would wait behind the first, and
//! delay the other replies further.

use std::time::{Duration, Instant};

use ahash::AHashMap;
use stateright::actor::Id;
use synod_paxos::{Invariants, Message, RequestId, holds};

use crate::host::events::Said;
use crate::net::quic::{MIN_PACKET, Ticket, Transit};

/// After its arrival, a reply counts as on its way for this time and two round trips. The client may have repeated its
/// request just before.
const LINGER: Duration = Duration::from_millis(20);

/// A longer round trip means that the client was stalled.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(500);

/// Further replies are not remembered, so their repetitions are sent.
const MAX_REPLIES: usize = 64 * 1024;

#[derive(Debug, Default)]
pub struct Replies {
    sent: AHashMap<(Id, RequestId), Sent>,
    /// The tickets for the frames of this commit.
    tickets: AHashMap<Id, Ticket>,
    expired_at: Option<Instant>,
}

#[derive(Debug)]
struct Sent {
    transit: Transit,
    linger: Duration,
    /// `None` while the transport has the reply.
    expires: Option<Instant>,
}

impl Replies {
    /// Drops the large replies that are on their way from `messages`, and remembers the other large ones.
    #[inline]
    pub fn drop_repeated(
        &mut self,
        messages: &mut Vec<(Id, Message)>,
        round_trip: impl Fn(Id) -> Option<Duration>,
        now: Instant,
    ) {
        if !self.sent.is_empty() {
            self.expire(now);
        }
        messages.retain(|(to, message)| match Said::of(message).1 {
            Said::Reply(id, bytes) if bytes > MIN_PACKET => {
                if self.sent.contains_key(&(*to, id)) {
                    return false;
                }
                if self.sent.len() < MAX_REPLIES
                    && let Some(round_trip) = round_trip(*to)
                {
                    let transit = self.tickets.entry(*to).or_default().watch();
                    let linger = LINGER + 2 * round_trip.min(MAX_ROUND_TRIP);
                    self.sent.insert((*to, id), Sent { transit, linger, expires: None });
                }
                true
            }
            _ => true,
        });
    }

    fn expire(&mut self, now: Instant) {
        if self.expired_at.is_some_and(|at| now < at + LINGER / 4) {
            return;
        }
        self.expired_at = Some(now);
        self.sent.retain(|_, sent| {
            !sent.transit.is_over() || now < *sent.expires.get_or_insert(now + sent.linger)
        });
    }

    /// Returns the ticket that must go with the frames of this commit to a client.
    #[inline]
    pub fn ticket(&self, to: Id) -> Option<Ticket> {
        if self.tickets.is_empty() { None } else { self.tickets.get(&to).cloned() }
    }

    /// Leaves the tickets to the transport.
    #[inline]
    pub fn on_sent(&mut self) {
        self.tickets.clear();
    }

    pub fn invariants(&self) -> Invariants {
        holds(self.sent.len() <= MAX_REPLIES, "too many replies are remembered")?;
        holds(self.tickets.is_empty(), "a reply would count as on its way for ever")
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{Answer, ClientId, Done, Instance};

    use super::*;

    #[test]
    fn a_large_reply_is_repeated_only_after_it_has_arrived() {
        let client = Id::from(1);
        let began = Instant::now();
        let mut replies = Replies::default();
        let is_sent = |replies: &mut Replies, sequence: u64, size: usize, lingers: u32| {
            let id = RequestId { client: ClientId::original(1), sequence };
            let answer = Answer::Reply(vec![0; size].into());
            let done = Done { instance: Instance(0), position: 0, answer };
            let mut messages = vec![(client, Message::Reply { id, done })];
            replies.drop_repeated(
                &mut messages,
                |_| Some(Duration::ZERO),
                began + lingers * LINGER,
            );
            !messages.is_empty()
        };
        assert!(is_sent(&mut replies, 0, 5000, 0));
        let ticket = replies.ticket(client).unwrap();
        replies.on_sent();
        assert!(!is_sent(&mut replies, 0, 5000, 1) && !is_sent(&mut replies, 0, 5000, 9));
        assert!(is_sent(&mut replies, 1, 5000, 9), "this reply is to another request");
        assert!(is_sent(&mut replies, 2, 10, 9) && is_sent(&mut replies, 2, 10, 9));
        drop(ticket);
        assert!(!is_sent(&mut replies, 0, 5000, 10));
        assert!(is_sent(&mut replies, 0, 5000, 11));
    }
}
