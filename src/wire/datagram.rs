//! A received datagram, with what its sender may do.

use std::net::SocketAddr;
use std::sync::Arc;

use synod_paxos::limits::MAX_DATAGRAM;

use super::keys::{Access, Quota};
use super::sender;
use crate::membership::party::Party;

/// The maximum size of all frames in a turn, in bytes, unless the last one has a large command. The records of such a turn
/// fit into one segment of the journal.
pub const BATCH_BYTES: usize = 128 * MAX_DATAGRAM;

/// A datagram that has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The source address of the datagram, which may be forged.
    pub from: SocketAddr,
    /// Its contents.
    pub bytes: Vec<u8>,
    /// What the sender may do.
    pub access: Access,
    /// The quota of the sender's key, if it has one.
    pub quota: Option<Arc<Quota>>,
}

impl Datagram {
    /// A frame whose sender may do all that a member may.
    pub fn new(from: SocketAddr, bytes: Vec<u8>) -> Self {
        Datagram { from, bytes, access: Access::Member, quota: None }
    }

    /// Returns true if a role of a member has sent this frame. A client may have the key of a member too.
    pub fn is_of_member(&self) -> bool {
        self.access == Access::Member && sender(&self.bytes).is_some_and(|it| it != Party::Client)
    }
}
