//! Keeps a follower from asking other followers to relay its reads while the primary is merely slow.
//!
//! A follower that repeats a [local read](crate::paxos::leader::local_reads) also asks all other followers, in case it is
//! cut off from the primary. Each of them then asks the primary. If the primary is late because it is overloaded, these
//! requests multiply its work. Late answers from the primary show that it is slow, and that the link works in both
//! directions. A single one shows nothing: it also follows an election, or the loss of a datagram.

use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::outbox::Outbox;
use super::view::View;
use crate::membership::party::Party;
use crate::paxos::{Message, Stance};

/// Two late answers within this time show that the primary is slow.
const SLOW_WITHIN: Duration = Duration::from_secs(2);

/// After such an answer, a follower asks for no relay for this long.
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
    pub(super) fn hear(&mut self, from: Id, message: &Message, view: View<'_>) {
        if self.is_overdue
            && let Message::Reply { .. } = message.parts().1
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
    pub(super) fn route(&mut self, view: View<'_>, out: &mut Outbox) {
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
    matches!(message.parts().1, Message::Request(read) if read.view().is_relayed_read())
}
