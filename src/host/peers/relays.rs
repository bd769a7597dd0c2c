//! Keeps a follower from asking other followers to relay its reads while the primary is merely slow.
//!
//! To serve a [local read](synod_paxos::leader::local_reads), a follower asks the primary for the end
//! of the log, as in Raft's ReadIndex. If the client repeats the read, the follower may be cut off from the primary. So
//! it also asks all other followers to **relay** the question, and each of them asks the primary. If the primary is
//! only overloaded, these requests multiply its work.
//!
//! An answer from the primary is **late** if the follower has already wanted a relay. Late answers show that the
//! primary is slow, and that the link works in both directions. It takes two, because a single late answer also occurs
//! after an election, or after the loss of a datagram.

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Message, Stance};

use crate::host::events::{Heard, Said};
use crate::host::outbox::Outbox;
use crate::host::view::View;
use crate::membership::party::Party;

/// Two late answers within this time show that the primary is slow.
const SLOW_WITHIN: Duration = Duration::from_secs(2);

/// Once a late answer has shown that the primary is slow, the follower asks for no relay for this long.
const PATIENCE: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub struct Relays {
    /// True if the follower has wanted a relay since the primary's last answer. The next answer is then late.
    is_overdue: bool,
    last_late_answer: Option<Instant>,
    patient_until: Option<Instant>,
}

impl Relays {
    #[inline]
    pub fn hear(&mut self, from: Id, message: &Message, view: View<'_>) {
        if self.is_overdue
            && Heard::of(message) == Heard::ReadIndex
            && let Some(&Stance::Follower(Some(primary))) = view.leader().map(|it| it.stance())
            && Party::of(from) == Party::Leader(primary)
        {
            self.is_overdue = false;
            if self.last_late_answer.replace(view.now).is_some_and(|at| view.now < at + SLOW_WITHIN)
            {
                self.patient_until = Some(view.now + PATIENCE);
            }
        }
    }

    /// Drops the requests for a relay from the outbox, if the primary has just proved to be slow.
    #[inline]
    pub fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        if view.is_primary() || !out.messages.iter().any(|(_, message)| asks_for_relay(message)) {
            return;
        }
        self.is_overdue = true;
        if self.patient_until.is_some_and(|until| view.now < until) {
            out.messages.retain(|(_, message)| !asks_for_relay(message));
        }
    }
}

fn asks_for_relay(message: &Message) -> bool {
    Said::of(message).1 == Said::RelayedRead
}
