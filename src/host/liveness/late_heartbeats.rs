//! Lets an acceptor repeat the primary's last heartbeat to the followers, while the next one is stuck behind proposals.
//!
//! The primary (Raft's leader) sends its heartbeats to the acceptors too, which forward them to the followers. A burst
//! of large proposals can suddenly fill the queue of a slow link. The next heartbeat then waits in that queue for
//! longer than any round trip measured so far, and the followers would depose a primary that is merely busy sending. So
//! an acceptor that still accepts proposals with the ballot (Raft's term) of the last heartbeat forwards that heartbeat
//! again.

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Ballot, Message};

use crate::host::outbox::Outbox;
use crate::host::view::View;

/// A heartbeat is repeated at most this often. That is less than half of the shortest usual election timeout.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct LateHeartbeats {
    /// The copies of the last heartbeat that the acceptor has forwarded.
    forwarded: Vec<(Id, Message)>,
    /// The epoch (the number of the membership) and the ballot of the heartbeat in `forwarded`, and when it was last
    /// sent.
    last: Option<(u32, Ballot, Instant)>,
}

impl LateHeartbeats {
    #[inline]
    pub(crate) fn route(&mut self, view: View<'_>, out: &mut Outbox) {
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
