//! The reasons why a member cannot start, with advice to its operator.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use synod_paxos::{MembersError, Outdated};
use thiserror::Error;

use crate::advice::{self, Remedy, listen_everywhere};
use crate::config::Address;
use crate::storage::journal::disk::{JournalError, advice};
use crate::storage::journal::peers::PeersError;
use crate::storage::snapshots::SnapshotError;

/// The reason why a role cannot be prepared. It tells apart what [`MemberError`] has no variant for.
#[derive(Debug, Error)]
pub enum StartError {
    /// The last snapshot needs a newer state machine than this program has.
    #[error(transparent)]
    OldMachine(Outdated),
    #[error(transparent)]
    Member(#[from] MemberError),
}

impl From<StartError> for MemberError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::OldMachine(outdated) => MemberError::Unknown(outdated.to_string()),
            StartError::Member(error) => error,
        }
    }
}

/// The reason why a member cannot start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum MemberError {
    /// The configuration has no member with this name, or the member cannot use this state machine or its keys.
    /// The text says why.
    #[error("{0}")]
    Unknown(String),
    /// No member has told a [`ClusterBuilder`](crate::ClusterBuilder) what the cluster is. The text names the addresses.
    #[error("{0}")]
    NoAnswer(String),
    /// The member's own host name cannot be resolved.
    #[error(
        "{address} is where this member is, and cannot be resolved: {source}; mend the name, or {advice}",
        advice = advice::advice(
            Remedy::ListenEverywhere,
            "say bind = \"0.0.0.0\" beside it in the file, so that it listens everywhere"
        )
    )]
    Resolve {
        /// The configured address, with the host name that cannot be resolved.
        address: Address,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The member's socket cannot be bound to its address.
    #[error("cannot listen at {address}: {source}; {advice}", advice = where_to_listen(source))]
    Bind {
        /// The address that cannot be bound.
        address: SocketAddr,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The member's own host name resolves to a loopback address, which other machines cannot reach.
    #[error(
        "{address} is {ip} on this machine, where no other machine reaches it: {advice}",
        advice = listen_everywhere()
    )]
    Loopback {
        /// The configured address of the member.
        address: Address,
        /// The loopback address to which the host name resolves.
        ip: IpAddr,
    },
    /// The data directory cannot be used.
    #[error("cannot use {path}: {source}{advice}", path = path.display(), advice = advice(source))]
    Folder {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error("{path} is in use: is the member running already?", path = path.display())]
    InUse {
        /// The path of the data directory.
        path: PathBuf,
    },
    /// The journal cannot be used.
    #[error("{path}: {source}", path = path.display())]
    Journal {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from reading the journal.
        source: JournalError,
    },
    /// The member's file about the journals of other members cannot be read.
    #[error("{path}: {source}", path = path.display())]
    Peers {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from reading the file.
        source: PeersError,
    },
    /// A leader's snapshot cannot be used.
    #[error("{path}: {source}{advice}", path = path.display(), advice = snapshot_advice(source))]
    Snapshot {
        /// The path of the snapshot file.
        path: PathBuf,
        /// The error from reading the snapshot.
        source: SnapshotError,
    },
    /// The members in the configuration cannot form a cluster.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// The operating system provides no random numbers.
    #[error("the system gives no random number, by which this start is told from others: {0}")]
    Random(#[source] io::Error),
    /// The operating system cannot start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
}

impl MemberError {
    /// Returns the error of a folder that cannot be locked or used.
    pub(super) fn of_folder(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        if source.kind() == io::ErrorKind::WouldBlock {
            return MemberError::InUse { path };
        }
        MemberError::Folder { path, source }
    }

    /// True if the same start may succeed later without any change to the configuration or the data, for example
    /// because a host name can be resolved again.
    #[doc(alias = "is transient")]
    pub fn may_pass(&self) -> bool {
        match self {
            MemberError::Bind { source, .. } => source.kind() != io::ErrorKind::AddrNotAvailable,
            MemberError::NoAnswer(_)
            | MemberError::Resolve { .. }
            | MemberError::Folder { .. }
            | MemberError::InUse { .. }
            | MemberError::Random(_)
            | MemberError::Thread(_) => true,
            MemberError::Journal { source, .. } => matches!(source, JournalError::Io { .. }),
            MemberError::Peers { source, .. } => matches!(source, PeersError::Io(_)),
            MemberError::Snapshot { source, .. } => matches!(source, SnapshotError::File(_)),
            MemberError::Unknown(_) | MemberError::Members(_) | MemberError::Loopback { .. } => {
                false
            }
        }
    }
}

/// Advice to an operator about a snapshot that cannot be used, as the end of a sentence. A sound file must stay,
/// because it may be the last copy of the state.
fn snapshot_advice(error: &SnapshotError) -> &'static str {
    const REMOVE: &str = "; remove the file if the disk has damaged it: the leader fetches another from the others, of \
                          which enough must have one";
    match error {
        SnapshotError::File(error) => match advice(error) {
            "" => REMOVE,
            advice => advice,
        },
        // The checksum of an unknown format cannot be checked, so a wrong bit may have made the version.
        SnapshotError::Newer(_) => {
            "; keep the file, and start the program that has written it, or a later one. If no later program has run here, \
             the disk has damaged it: remove the file, and the leader fetches another from the others"
        }
        SnapshotError::Machine(_) | SnapshotError::Undecodable(_) => {
            "; keep the file, and start the program that has written it, or a later one"
        }
        SnapshotError::Foreign(_) => {
            "; see whether the file and the cluster's file belong together"
        }
        _ => REMOVE,
    }
}

/// Advice to an operator if the operating system refuses an address.
fn where_to_listen(source: &io::Error) -> String {
    match source.kind() {
        io::ErrorKind::AddrNotAvailable => format!(
            "it is no address of this machine: mend it, or if others reach it there all the same, {}",
            listen_everywhere()
        ),
        _ => "is the member running already?".to_owned(),
    }
}
