//! Keeps a follower from asking other followers to relay its reads while the primary is merely slow.
//!
//! A follower that repeats a [local read](crate::paxos::leader::local_reads) also asks all other followers, in case it is
//! cut off from the primary. Each of them then asks the primary. If the primary is late because it is overloaded, these
//! requests multiply its work. A recent answer from the primary shows that the link works in both directions.

use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::outbox::Outbox;
use super::view::View;
use crate::membership::party::Party;
use crate::paxos::{Message, Stance};

/// A follower asks for no relay until the primary has answered none of its reads for this long.
pub const PATIENCE: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub struct Relays {
    /// When the primary last answered a read of this follower; `None` if that was not within [`PATIENCE`].
    answered_at: Option<Instant>,
}

impl Relays {
    #[inline]
    pub(super) fn hear(&mut self, from: Id, message: &Message, view: View<'_>) {
        if let Message::Reply { .. } = message.parts().1
            && let Some(&Stance::Follower(Some(primary))) = view.leader().map(|it| it.stance())
            && Party::of(from) == Party::Leader(primary)
        {
            self.answered_at = Some(view.now);
        }
    }

    /// Drops the requests for a relay from the outbox, if the primary has answered lately.
    #[inline]
    pub(super) fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        self.answered_at = self.answered_at.filter(|at| view.now < *at + PATIENCE);
        if self.answered_at.is_some() {
            out.messages.retain(|(_, message)| !asks_for_relay(message));
        }
    }
}

fn asks_for_relay(message: &Message) -> bool {
    matches!(message.parts().1, Message::Request(read) if read.view().is_relayed_read())
}
