//! The service that only an acceptor has: it speaks for a primary whose heartbeats are stuck behind its proposals.
//!
//! Acceptors forward each heartbeat to the followers. A burst of large proposals can fill the queue of a slow link at once.
//! The next heartbeat then waits for longer than any round trip so far, and the followers would depose a primary that is
//! merely busy. So an acceptor that still votes under the ballot of the last heartbeat forwards that one again.

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Ballot, Message};

use super::events::Said;
use super::outbox::Outbox;
use super::view::View;

/// A heartbeat is repeated at most this often. That is less than half of the shortest usual election timeout.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct AcceptorServices {
    /// The copies of the last heartbeat that the acceptor has forwarded.
    forwarded: Vec<(Id, Message)>,
    /// The epoch and the ballot of that heartbeat, and when it was last sent.
    last: Option<(u32, Ballot, Instant)>,
}

impl AcceptorServices {
    #[inline]
    pub(super) fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        let mut is_late = false;
        let mut heartbeat = None;
        for (_, message) in &out.messages {
            match Said::of(message) {
                (epoch, Said::Heartbeat(ballot)) => {
                    self.last = Some((epoch, ballot, view.now));
                    heartbeat = Some(message);
                }
                (epoch, Said::Votes(ballot)) => is_late |= self.is_due(epoch, ballot, view.now),
                _ => {}
            }
        }
        if let Some(heartbeat) = heartbeat {
            let copies = out.messages.iter().filter(|(_, message)| message == heartbeat);
            self.forwarded.clear();
            self.forwarded.extend(copies.cloned());
            self.forwarded.sort_unstable_by_key(|(to, _)| *to);
            self.forwarded.dedup();
        } else if is_late && let Some((.., sent_at)) = &mut self.last {
            *sent_at = view.now;
            out.messages.extend(self.forwarded.iter().cloned());
        }
    }

    fn is_due(&self, epoch: u32, ballot: Ballot, now: Instant) -> bool {
        self.last.is_some_and(|(of_epoch, of_ballot, sent_at)| {
            (of_epoch, of_ballot) == (epoch, ballot) && now >= sent_at + INTERVAL
        })
    }
}
