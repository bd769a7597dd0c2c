//! What is going to happen in a cluster, in the order of virtual time.

use std::collections::BTreeMap;

use super::endpoint::{Endpoint, Place, Sent};
use super::environment::Time;
use super::whole::WholeFrame;
use crate::wire::datagram::Datagram;

#[derive(Debug)]
pub(super) enum Due {
    /// A packet of QUIC arrives, or garbage.
    Arrival(Place, Datagram),
    /// A whole frame arrives, in a cluster without QUIC.
    WholeFrame(Place, Box<WholeFrame>),
    /// A frame arrives from the other role of the same member. It needs no key.
    LocalFrame(Place, Datagram),
    /// The endpoint at this place gives a frame to its connections.
    QuicFrame(Place, Endpoint, Box<Sent>),
    /// The timers of the connections at this place run, unless they have been moved to another time.
    QuicTimer(Place),
    /// The socket of a role that was shut down closes.
    Close(Place, Endpoint),
    /// A role or a client takes its turn, unless that turn has been moved to another time.
    Turn(Place),
    /// The member with this number starts, unless something keeps it down.
    Start(usize),
}

#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// What is due at the same time happens in the order in which it was added.
    entries: BTreeMap<(Time, u64), Due>,
    added: u64,
}

impl Agenda {
    pub(super) fn add(&mut self, at: Time, due: Due) {
        self.added += 1;
        self.entries.insert((at, self.added), due);
    }

    /// Removes the next entry, if it is due before this time.
    pub(super) fn take_before(&mut self, limit: Time) -> Option<(Time, Due)> {
        let next = self.entries.first_entry().filter(|next| next.key().0 < limit)?;
        let ((at, _), due) = next.remove_entry();
        Some((at, due))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}
