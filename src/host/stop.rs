//! The fatal errors after which a host stops its role (a leader or an acceptor), because it could not go on safely.

use std::io;

use synod_paxos::Outdated;

use crate::host::error::HostError;

/// The reason why a host must stop. The error messages are in the public [`HostError`], to which this is converted.
#[derive(Debug)]
pub enum Stop {
    /// A write to the journal, or to another file in the data directory, has failed.
    Journal(io::Error),
    /// A state machine that keeps its state on disk has failed, with this error message.
    Machine(String),
    /// An internal invariant is violated. Only debug builds and simulations check these invariants.
    Broken(&'static str),
    /// The cluster uses a newer version of the state machine than this program supports.
    OldMachine(Outdated),
    /// The cluster uses `version` of the protocol, but this program supports only versions up to `speaks`.
    OldProtocol { version: u8, speaks: u8 },
    /// `role` has lost its disk: `peer` remembers a different journal for `role`.
    Lost { role: String, peer: String },
    /// `role` runs from an older copy of its disk: `peer` remembers more journal entries than were found at the start.
    WentBack { role: String, peer: String, remembered: u64, found: u64 },
    /// A change of membership has removed `role`, or has replaced its disk with another one.
    Removed { role: String, epoch: u32, is_replaced: bool },
}

impl From<Outdated> for Stop {
    fn from(outdated: Outdated) -> Self {
        Stop::OldMachine(outdated)
    }
}

impl From<Stop> for HostError {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Journal(error) => HostError::Journal(error),
            Stop::Machine(words) => HostError::Machine(words),
            Stop::Broken(words) => HostError::Broken(words),
            Stop::OldMachine(outdated) => HostError::Outdated(outdated.to_string()),
            Stop::OldProtocol { version, speaks } => HostError::Outdated(format!(
                "the cluster speaks version {version} of the protocol, and this program speaks up to {speaks}: start \
                 the newer program"
            )),
            Stop::Lost { role, peer } => HostError::Lost { member: role, peer },
            Stop::WentBack { role, peer, remembered, found } => {
                HostError::WentBack { member: role, peer, remembered, found }
            }
            Stop::Removed { role, epoch, is_replaced } => {
                HostError::Removed { member: role, epoch, is_replaced }
            }
        }
    }
}
