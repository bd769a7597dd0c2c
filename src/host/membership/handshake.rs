//! The message by which two roles (leaders or acceptors) check each other's journals (write-ahead logs).
//!
//! A role cannot tell by itself that its disk was lost, or replaced by an older copy. A handshake tells it what a peer
//! remembers of its journal. [`admission`](super::admission) sends the handshakes and checks them.

use serde::{Deserialize, Serialize};

use crate::storage::journal::identity::JournalId;
use crate::storage::journal::peers::Remembered;
use crate::wire::{Framed, Kind};

/// A message that describes the sender's journal, and what the sender remembers of the receiver's journal. It omits the
/// current length of the sender's journal, which is in the header of every datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handshake {
    /// The number of the latest membership that the sender knows.
    pub epoch: u32,
    /// The id of the sender's journal.
    pub journal: JournalId,
    /// A random id that the sender chooses each time it starts.
    pub incarnation: u128,
    /// The number of entries that the sender's journal had at the sender's last start.
    pub began: u64,
    /// What the sender remembers about the receiver's journal, if anything.
    pub remembers: Option<Remembered>,
    /// True if the sender expects an answer.
    pub asks: bool,
}

impl Framed for Handshake {
    const KIND: Kind = Kind::Handshake;
}
