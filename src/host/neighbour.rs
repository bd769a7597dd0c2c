//! Lets the leader and the acceptor of one member exchange the protocol's messages without a socket.
//!
//! After a change of membership, the same id may belong to a role of another process. So frames bypass the network only
//! while both roles are admitted and know the same epoch.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use stateright::actor::Id;

use super::view::View;
use crate::membership::party::Party;
use crate::wire::datagram::Datagram;

/// The source address of a frame that has bypassed the network. No real datagram has it.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A role's link to the other role of its member. The default is for a member with one role.
#[derive(Debug, Default)]
pub struct Neighbour {
    /// The [`identity`] of this role, which the other role reads; 0 until this role is admitted.
    own: Arc<AtomicU64>,
    /// The same of the other role.
    other: Arc<AtomicU64>,
    /// The frames for the other role that the pump has not taken yet.
    frames: Vec<Datagram>,
}

/// Packs a party and the current epoch into one number, which is never 0.
fn identity(party: Party, view: View<'_>) -> u64 {
    let [kind, low, high] = party.encode();
    let epoch = u64::from(view.membership().epoch.number);
    epoch << 32 | u64::from(u32::from_be_bytes([1, kind, high, low]))
}

impl Neighbour {
    pub fn pair() -> [Self; 2] {
        let first = Neighbour::default();
        let second = Neighbour {
            own: Arc::clone(&first.other),
            other: Arc::clone(&first.own),
            frames: Vec::new(),
        };
        [first, second]
    }

    /// Tells the other role the current party and epoch of this role.
    pub(super) fn publish_identity(&self, view: View<'_>) {
        let own = if view.is_admitted { identity(view.me.party(), view) } else { 0 };
        if self.own.load(Ordering::Relaxed) != own {
            self.own.store(own, Ordering::Relaxed);
        }
    }

    /// Returns true if this id belongs to the other role of this member.
    pub(super) fn is(&self, id: Id, view: View<'_>) -> bool {
        self.other.load(Ordering::Relaxed) == identity(Party::of(id), view)
    }

    pub(super) fn push(&mut self, frame: Vec<u8>) {
        self.frames.push(Datagram::new(NOWHERE, frame));
    }

    pub(super) fn take_frames(&mut self, frames: &mut Vec<Datagram>) {
        frames.append(&mut self.frames);
    }
}
