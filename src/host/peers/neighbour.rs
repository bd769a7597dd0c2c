//! Lets the leader and the acceptor of one member exchange the protocol's messages without a socket.
//!
//! The leader and the acceptor are the member's two **roles**. Messages are addressed by a role's id, and after a
//! change of membership the same id may belong to a role of another process. So messages bypass the network only while
//! both roles are in the same epoch, and both are admitted.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use stateright::actor::Id;

use crate::host::view::View;
use crate::membership::party::Party;
use crate::wire::datagram::Datagram;

/// The source address of a message that was passed within this process. No real datagram has this address.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The in-process link between the two roles of a member, its leader and its acceptor. Each role holds one end. The
/// default value is unconnected, for a member with only one role.
#[derive(Debug, Default)]
pub struct Neighbour {
    /// The [`identity`] of this role (leader or acceptor), for the member's other role to read. It is 0 until peers
    /// have admitted this role after its start.
    own: Arc<AtomicU64>,
    /// The [`identity`] that the member's other role has published; 0 until that role is admitted.
    other: Arc<AtomicU64>,
    /// The encoded messages for the member's other role that the event loop has not collected yet.
    frames: Vec<Datagram>,
}

/// Packs a role's id (`party`) and the current epoch into one number, which is never 0.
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

    /// Publishes the id and the epoch of this role to the member's other role.
    pub fn publish_identity(&self, view: View<'_>) {
        let own = if view.is_admitted { identity(view.me.party(), view) } else { 0 };
        if self.own.load(Ordering::Relaxed) != own {
            self.own.store(own, Ordering::Relaxed);
        }
    }

    /// Returns true if `id` belongs to this member's other role: to the acceptor if the caller is the leader, or the
    /// reverse.
    pub fn is(&self, id: Id, view: View<'_>) -> bool {
        self.other.load(Ordering::Relaxed) == identity(Party::of(id), view)
    }

    pub fn push(&mut self, frame: Vec<u8>) {
        self.frames.push(Datagram::new(NOWHERE, frame));
    }

    pub fn take_frames(&mut self, frames: &mut Vec<Datagram>) {
        frames.append(&mut self.frames);
    }
}
