//! Lets an acceptor repeat the primary's last heartbeat to the followers, while proposals arrive in place of the next.
//!
//! A burst of large proposals can fill the queue of a slow link at once. The next heartbeat then waits in that queue for
//! longer than any round trip that was measured, and the followers would depose a primary that is merely sending.

use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::outbox::Outbox;
use super::view::View;
use crate::paxos::{Ballot, Message};

/// A heartbeat is repeated at most this often. That is less than half of the shortest usual election timeout.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct LateHeartbeats {
    /// The copies of the last heartbeat that the acceptor has forwarded.
    forwarded: Vec<(Id, Message)>,
    /// The epoch and the ballot of these copies, and when they were last sent.
    last: Option<(u32, Ballot, Instant)>,
}

impl LateHeartbeats {
    #[inline]
    pub(super) fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        if view.leader().is_some() {
            return;
        }
        let mut is_late = false;
        let mut heartbeat = None;
        for (_, message) in &out.messages {
            match message.parts() {
                (epoch, Message::Heartbeat { ballot, .. }) => {
                    self.last = Some((epoch, *ballot, view.now));
                    heartbeat = Some(message);
                }
                (epoch, Message::Accepted(batch)) => {
                    is_late |= self.is_due(epoch, batch.ballot, view.now);
                }
                _ => {}
            }
        }
        if let Some(heartbeat) = heartbeat {
            self.forwarded.clear();
            self.forwarded.extend(out.messages.iter().filter(|(_, it)| it == heartbeat).cloned());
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
