//! The protocol: Multi-Paxos as pure, deterministic actors.
//!
//! **Architecture invariant: the protocol uses no socket, thread, clock, file, codec, randomness or hash order.** The
//! result of every step depends only on the state, and on one message or timer.
//!
//! [`Node`] is one member, in the role of a [`Leader`], an [`Acceptor`] or a [`Client`]. Each role has a function
//! `on_<message>` for almost every message that it receives. [`Rules`] contains the decisions that safety and progress
//! depend on.
//!
//! # Reading order
//!
//! 1. `message.rs` has all that actors say, and `storage.rs` all that they save.
//! 2. [`acceptor`] is the whole of Paxos from one side.
//! 3. [`leader`] is the other side: its first four modules follow a command, and [`learner`] counts the votes.
//! 4. `rules.rs` has each decision, with its source in the papers.
//! 5. [`executor`] applies the log, and [`client`] sends each command until it is answered.
//! 6. [`epoch`] and [`succession`] change the members.
//!
//! # Names
//!
//! "PMS" is Lamport's "Paxos Made Simple" (2001). "PMMC" is van Renesse and Altinbuken's "Paxos Made Moderately
//! Complex" (2015). The last column of this table shows the names in the proof, which `proofs/spec/vocabulary.rs`
//! defines. Safety does not depend on messages that have no name in the proof.
//!
//! An accept request and its acceptance each carry a [`Batch`]: the decrees of consecutive instances, in one [`Block`].
//!
//! | here | PMS | PMMC | proof |
//! | --- | --- | --- | --- |
//! | [`Ballot`] | proposal number | ballot number | sort `ballot` |
//! | [`Instance`] | instance | slot | sort `instance` |
//! | [`Decree`], [`Command`] | value, command | command | sort `value` |
//! | [`Message::Prepare`] | prepare request | `p1a` | none |
//! | [`Message::Promise`] | its response | `p1b` | `promised(n, b)`, `reported(n, b, i, x, v)`, `abstained(n, b, i, x)` |
//! | [`Message::Accept`] | accept request | `p2a` | `proposed(b, i, v)` |
//! | [`Message::Accepted`] | acceptance | `p2b` | `voted(n, b, i, v)` |
//! | [`Message::Nack`] | (2.2) inform the proposer | `p1b`, `p2b` with a higher ballot | none |
//! | [`Message::Chosen`] | chosen | decision | `learned(i, v)` |
//! | [`Snapshot`], [`Message::Trimmed`] | none | (5.2) garbage collection | none |
//! | [`Quorums`] | majority | majority | sorts `quorum1`, `quorum2` |
//! | [`learner`] | learner | replica | `learned(i, v)` |
//! | [`Stance::Primary`] | distinguished proposer | active leader | none |

// Architecture invariant: outside its tests, this crate has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

pub mod acceptor;
mod audit;
pub mod block;
pub mod budget;
pub mod client;
mod encoding;
pub mod epoch;
pub mod executor;
mod invariants;
pub mod leader;
pub mod learner;
pub mod limits;
pub mod log_time;
pub mod machine;
mod message;
mod node;
pub mod payload;
pub mod pieces;
pub mod quorum;
mod rules;
mod session;
pub mod setup;
pub mod spans;
mod storage;
pub mod succession;
pub mod term;
#[cfg(test)]
mod tests;

pub use acceptor::Acceptor;
pub use block::Block;
pub use epoch::{DiskId, Epoch, Participant, Roster};
pub use executor::{Done, Retention};
pub use invariants::{Checks, Invariants, holds};
pub use leader::snapshot::Snapshot;
pub use leader::{Leader, Stance, Start};
pub use limits::Limits;
pub use machine::{Answer, AnyStateMachine, Context, Outdated, Panic, RestoreError, StateMachine};
pub use message::{
    Ballot, Batch, ClientId, Command, CommandRef, Decree, DecreeRef, Instance, LeaderId, Message,
    Refusal, RequestId, StoreFull, Vote,
};
pub use node::{Node, Role, State, Timer, Timing};
pub use quorum::{AcceptorId, AcceptorSet, MAX_ACCEPTORS, Members, MembersError, Quorums};
pub use rules::PAXOS;
pub use session::{Asking, Handle, Outcome, Rejected, Session, Settled, Unknown};
pub use setup::Setup;
pub use storage::{Record, Saving, Standing, Storage};
pub use term::Term;

pub use client::Client;
// Mutants and reduced systems replace parts of the protocol.
pub use {
    client::Script,
    executor::Executor,
    message::runs_of,
    rules::{Adopted, Paxos, Rulebook, Rules},
    session::AfterRefusal,
    setup::{Reductions, Switch},
};
