//! The service that only an acceptor has: it speaks for a primary that is alive, but whose next heartbeat takes a while.
//!
//! Acceptors forward each heartbeat to the followers. A burst of large proposals can fill the queue of a slow link at once.
//! The next heartbeat then waits for longer than any round trip so far, and the followers would depose a primary that is
//! merely busy. So an acceptor that still votes under the ballot of the last heartbeat forwards that one again.
//!
//! A leader that has just started, or has a shorter timeout, may ask for a pre-vote between two heartbeats of a
//! [quiet](super::liveness::quiet) primary. It gets the last heartbeat before the answer, and so does not campaign.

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
    pub(super) fn route(&mut self, election: Option<Duration>, view: View<'_>, out: &mut Outbox) {
        let mut is_late = false;
        let mut heartbeat = None;
        let mut copies_for_askers = Vec::new();
        for (to, message) in &out.messages {
            match Said::of(message) {
                (epoch, Said::Heartbeat(ballot)) => {
                    self.last = Some((epoch, ballot, view.now));
                    heartbeat = Some(message);
                }
                (epoch, Said::Votes(ballot)) => is_late |= self.is_due(epoch, ballot, view.now),
                (_, Said::Confirmation) if self.is_recent(election, view.now) => {
                    let copy = self.forwarded.iter().find(|(follower, _)| follower == to);
                    copies_for_askers.extend(copy.cloned());
                }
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
        for copy in copies_for_askers {
            out.messages.insert(0, copy);
        }
    }

    /// Returns true if the last heartbeat is so recent that no follower with this election timeout can have missed it for
    /// long. An older one would put off the election after the primary's death.
    fn is_recent(&self, election: Option<Duration>, now: Instant) -> bool {
        self.last
            .zip(election)
            .is_some_and(|((.., sent_at), election)| now < sent_at + election / 2)
    }

    fn is_due(&self, epoch: u32, ballot: Ballot, now: Instant) -> bool {
        self.last.is_some_and(|(of_epoch, of_ballot, sent_at)| {
            (of_epoch, of_ballot) == (epoch, ballot) && now >= sent_at + INTERVAL
        })
    }
}
