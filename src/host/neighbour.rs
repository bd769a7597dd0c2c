//! Knows which frames are for the other role of the same member, so that they need no socket.
//!
//! A name or a place may pass to another process in a later epoch. So a role is the neighbour only while both know the
//! same epoch. At all other times, and for all frames but the protocol's, the network is the way.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use stateright::actor::Id;

use super::view::View;
use crate::membership::party::Party;
use crate::wire::datagram::Datagram;

/// The source of a frame that has come through no socket. No datagram has it.
const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// By default, a role has no neighbour.
#[derive(Debug, Default)]
pub struct Neighbour {
    /// The [`seat`] of this role, and that of the other; 0 while a role does not take part.
    own: Arc<AtomicU64>,
    other: Arc<AtomicU64>,
    pub(super) frames: Vec<Datagram>,
}

/// The number of a party in the epoch that this role knows.
fn seat(party: Party, view: View<'_>) -> u64 {
    let [kind, low, high] = party.encode();
    u64::from(view.membership().epoch.number) << 32
        | u64::from(u32::from_be_bytes([1, kind, high, low]))
}

impl Neighbour {
    pub fn pair() -> [Self; 2] {
        let one = Neighbour::default();
        let (own, other) = (Arc::clone(&one.other), Arc::clone(&one.own));
        [one, Neighbour { own, other, frames: Vec::new() }]
    }

    /// Tells the other role who this one is now.
    pub(super) fn introduce(&self, view: View<'_>) {
        let own = if view.takes_part { seat(view.me.party(), view) } else { 0 };
        if self.own.load(Ordering::Relaxed) != own {
            self.own.store(own, Ordering::Relaxed);
        }
    }

    pub(super) fn is(&self, to: Id, view: View<'_>) -> bool {
        self.other.load(Ordering::Relaxed) == seat(Party::of(to), view)
    }

    pub(super) fn push(&mut self, frame: Vec<u8>) {
        self.frames.push(Datagram::new(NOWHERE, frame));
    }
}
