//! The reasons for which a host stops its role.

use std::io;

use crate::compat::HostError;
use crate::paxos::Outdated;

/// People and programs get it as a [`HostError`], which has the words.
#[derive(Debug)]
pub enum Stop {
    /// A record could not be made durable.
    Journal(io::Error),
    /// A state machine on disk has failed, for this reason.
    Machine(String),
    /// An invariant is violated, which only debug builds and simulations check.
    Broken(&'static str),
    /// The cluster runs a newer state machine than this program has.
    OldMachine(Outdated),
    /// The cluster speaks a newer version of the protocol than this program.
    OldProtocol { version: u8, speaks: u8 },
    /// A peer remembers another journal for this role.
    Lost { role: String, peer: String },
    /// A peer remembers more entries than the journal had at the start.
    WentBack { role: String, peer: String, remembered: u64, found: u64 },
    /// An epoch has removed the role, or has named another disk for it.
    Unnamed { role: String, epoch: u32 },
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
            Stop::Machine(words) => HostError::Journal(io::Error::other(format!(
                "the state machine has failed: {words}"
            ))),
            Stop::Broken(words) => HostError::Broken(words),
            Stop::OldMachine(outdated) => HostError::outdated(outdated.to_string()),
            Stop::OldProtocol { version, speaks } => HostError::outdated(format!(
                "the cluster speaks version {version} of the protocol, and this program speaks up to {speaks}: start \
                 the newer program"
            )),
            Stop::Lost { role, peer } => HostError::Lost { member: role, peer },
            Stop::WentBack { role, peer, remembered, found } => {
                HostError::WentBack { member: role, peer, remembered, found }
            }
            Stop::Unnamed { role, epoch } => HostError::unnamed(role, epoch),
        }
    }
}
