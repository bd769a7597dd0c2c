//! The reason why the process of a member has ended by itself, or has not started.

use std::path::PathBuf;

use super::machines::AILING;
use crate::host::error::HostError;
use crate::host::stop::Stop;
use crate::member::{MemberError, StartError};

#[derive(Debug)]
pub struct Exit {
    pub cause: Cause,
    /// The message that an operator would read.
    pub words: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The process was killed at a system call.
    Killed,
    /// A disk is full or has failed.
    Disk,
    /// This snapshot file cannot be used.
    Snapshot(PathBuf),
    /// Another process has the data directory.
    InUse,
    /// The program lacks the version of the state machine that the cluster runs.
    OldMachine,
    /// The program lacks the version of the protocol that the cluster speaks.
    OldProtocol,
    /// The other members know another disk for the role, or none.
    UnknownDisk,
    Other,
}

impl From<Stop> for Exit {
    fn from(stop: Stop) -> Self {
        let cause = match &stop {
            Stop::Journal(_) => Cause::Disk,
            Stop::Machine(words) if words.ends_with(AILING) => Cause::Disk,
            Stop::OldMachine(_) => Cause::OldMachine,
            Stop::OldProtocol { .. } => Cause::OldProtocol,
            Stop::Lost { .. } | Stop::Removed { .. } => Cause::UnknownDisk,
            Stop::Broken(_) | Stop::Machine(_) | Stop::WentBack { .. } => Cause::Other,
        };
        Exit { cause, words: HostError::from(stop).to_string() }
    }
}

impl From<StartError> for Exit {
    fn from(error: StartError) -> Self {
        let cause = match &error {
            StartError::OldMachine(_) => Cause::OldMachine,
            StartError::Member(MemberError::InUse { .. }) => Cause::InUse,
            StartError::Member(error) if error.may_pass() => Cause::Disk,
            StartError::Member(MemberError::Snapshot { path, .. }) => Cause::Snapshot(path.clone()),
            StartError::Member(_) => Cause::Other,
        };
        Exit { cause, words: error.to_string() }
    }
}

impl From<MemberError> for Exit {
    fn from(error: MemberError) -> Self {
        StartError::from(error).into()
    }
}
