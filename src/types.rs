//! Names for the types that a program only meets in the fields, results and errors of others.
//!
//! ```
//! fn leaders(config: &synod::ClusterConfig) -> Vec<synod::types::Party> {
//!     config.parties().map(|(party, _)| party).filter(|it| matches!(it, synod::types::Party::Leader(_))).collect()
//! }
//! ```

/// Some acceptors, such as those of a quorum.
pub type AcceptorSet = synod_paxos::quorum::AcceptorSet;
/// Why a model check cannot be done.
#[cfg(feature = "check")]
pub type CheckError = synod_systems::error::CheckError;
/// Why a text is no [`ClusterId`](crate::ClusterId).
pub type ClusterIdError = crate::membership::identity::ClusterIdError;
/// The settings that all members of a cluster must share.
pub type ClusterIdentity = crate::membership::identity::ClusterIdentity;
/// A command with the name of its request, as a [`Decree`](crate::Decree) has it.
pub type Command = synod_paxos::Command;
/// One of the [`Counters`](crate::Counters).
pub type Counter = crate::env::counters::Counter;
/// A hash of the log up to an instance.
pub type HistoryDigest = crate::storage::history_hash::HistoryDigest;
/// Why a journal cannot be used.
pub type JournalError = crate::storage::journal::disk::JournalError;
/// What a journal has written.
pub type JournalStats = crate::storage::journal::JournalStats;
/// Why the load of an experiment has ended.
#[cfg(feature = "lab")]
pub type LoadError = crate::load::LoadError;
/// Drops datagrams on purpose.
pub type Losses = crate::net::lossy::Losses;
/// Why leaders, acceptors and quorums do not fit together.
pub type MembersError = synod_paxos::quorum::MembersError;
/// The state of a socket.
pub type Network = crate::net::udp::Network;
/// A part of the log of a leader.
pub type Page = crate::status::Page;
/// A state machine has panicked.
pub type Panicked = synod_paxos::machine::Panicked;
/// A leader, an acceptor or a client.
pub type Party = crate::membership::party::Party;
/// Why a role refuses its peers, or is refused by them.
pub type PeersError = crate::storage::journal::peers::PeersError;
/// Why quorums are not safe.
pub type QuorumError = synod_paxos::quorum::QuorumError;
/// Why a snapshot or a backup cannot be used.
pub type SnapshotError = crate::storage::snapshots::SnapshotError;
/// A snapshot or a backup on disk.
pub type SnapshotFile = crate::storage::snapshots::SnapshotFile;
/// A hash of the state with which a restored cluster begins.
pub type StateDigest = crate::membership::identity::StateDigest;
/// Why a datagram cannot be made or read.
pub type WireError = crate::wire::WireError;
/// The channel of [`Member::events`](crate::Member::events).
pub type Receiver<T> = crossbeam_channel::Receiver<T>;
