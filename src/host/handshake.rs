//! Handshakes tell a role what its peers remember of its journal.

use serde::{Deserialize, Serialize};

use crate::storage::journal::identity::JournalId;
use crate::storage::journal::peers::Remembered;
use crate::wire::{Framed, Kind};

/// A handshake from one role to another. The header of a handshake's datagram contains the entry count of the sender's
/// journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handshake {
    /// The last epoch that the sender knows.
    pub epoch: u32,
    pub journal: JournalId,
    /// The name of the sender's current incarnation.
    pub incarnation: u128,
    /// The number of entries that the sender's journal had when this incarnation began.
    pub began: u64,
    /// What the sender remembers about the addressee's journal, if anything.
    pub remembers: Option<Remembered>,
    /// True if the sender expects an answer.
    pub asks: bool,
}

impl Framed for Handshake {
    const KIND: Kind = Kind::Handshake;
}
