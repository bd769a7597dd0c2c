//! Names for the types that a program only meets in the fields, results and errors of others.
//!
//! ```
//! fn leaders(config: &synod::ClusterConfig) -> Vec<synod::types::Party> {
//!     config.parties().map(|(party, _)| party).filter(|it| matches!(it, synod::types::Party::Leader(_))).collect()
//! }
//! ```

/// Some acceptors, such as those of a quorum.
pub type AcceptorSet = crate::paxos::quorum::AcceptorSet;
/// Why a model check cannot be done.
#[cfg(feature = "check")]
pub type CheckError = crate::model::paxos::error::CheckError;
/// Why a text is no [`ClusterId`](crate::ClusterId).
#[cfg(not(target_family = "wasm"))]
pub type ClusterIdError = crate::membership::identity::ClusterIdError;
/// The settings that all members of a cluster must share.
#[cfg(not(target_family = "wasm"))]
pub type ClusterIdentity = crate::membership::identity::ClusterIdentity;
/// A command with the name of its request, as a [`Decree`](crate::Decree) has it.
pub type Command = crate::paxos::Command;
/// One of the [`Counters`](crate::Counters).
#[cfg(not(target_family = "wasm"))]
pub type Counter = crate::env::counters::Counter;
/// A hash of the log up to an instance.
#[cfg(not(target_family = "wasm"))]
pub type HistoryDigest = crate::storage::history_hash::HistoryDigest;
/// Why a journal cannot be used.
#[cfg(not(target_family = "wasm"))]
pub type JournalError = crate::storage::journal::disk::JournalError;
/// What a journal has written.
#[cfg(not(target_family = "wasm"))]
pub type JournalStats = crate::storage::journal::JournalStats;
/// Why the load of an experiment has ended.
#[cfg(feature = "lab")]
pub type LoadError = crate::load::LoadError;
/// Drops datagrams on purpose.
#[cfg(not(target_family = "wasm"))]
pub type Losses = crate::net::lossy::Losses;
/// Why leaders, acceptors and quorums do not fit together.
pub type MembersError = crate::paxos::quorum::MembersError;
/// The state of a socket.
#[cfg(not(target_family = "wasm"))]
pub type Network = crate::net::udp::Network;
/// A part of the log of a leader.
#[cfg(not(target_family = "wasm"))]
pub type Page = crate::status::Page;
/// A state machine has panicked.
pub type Panicked = crate::paxos::machine::Panicked;
/// A leader, an acceptor or a client.
#[cfg(not(target_family = "wasm"))]
pub type Party = crate::membership::party::Party;
/// Why a role refuses its peers, or is refused by them.
#[cfg(not(target_family = "wasm"))]
pub type PeersError = crate::storage::journal::peers::PeersError;
/// Why quorums are not safe.
pub type QuorumError = crate::paxos::quorum::QuorumError;
/// Why a snapshot or a backup cannot be used.
#[cfg(not(target_family = "wasm"))]
pub type SnapshotError = crate::storage::snapshots::SnapshotError;
/// A snapshot or a backup on disk.
#[cfg(not(target_family = "wasm"))]
pub type SnapshotFile = crate::storage::snapshots::SnapshotFile;
/// A hash of the state with which a restored cluster begins.
#[cfg(not(target_family = "wasm"))]
pub type StateDigest = crate::membership::identity::StateDigest;
/// Why a datagram cannot be made or read.
#[cfg(not(target_family = "wasm"))]
pub type WireError = crate::wire::WireError;
/// The channel of [`Member::events`](crate::Member::events).
#[cfg(not(target_family = "wasm"))]
pub type Receiver<T> = crossbeam_channel::Receiver<T>;
