//! Runs a single actor on a single socket. This module contains all input and output of a node.
//!
//! | module | contents |
//! | --- | --- |
//! | [`run`] | starts and stops a role on threads of its own |
//! | [`pump`] | moves datagrams from the socket to the host, through a bounded queue |
//! | [`host`] | runs the actor: saves its records, then sends its messages, then sets its timers |
//! | [`journal`], [`snapshots`], [`recording`] | the files of a role |
//! | [`handshake`] | decides when a role may take part |
//! | [`wire`], [`parts`], [`udp`] | datagrams, from messages to sockets |
//! | [`keys`], [`guard`] | who may send what, and the tags that show it |
//! | [`shares`], [`floods`] | queues and buffers that no single sender can fill |
//! | [`identity`] | the identity of a cluster, and the names of its roles |
//! | [`membership`] | the members of an epoch, and greetings |
//! | [`status`], [`notice`] | what a node tells clients and strangers about itself |
//! | [`panics`] | keeps panics that repeat after a restart out of the log |
//! | [`environment`], [`threads`] | the clock, randomness, files and threads, which a simulator replaces |

pub mod chain;
pub mod disk_latency;
pub mod environment;
mod floods;
pub mod guard;
pub mod handshake;
pub mod host;
pub mod identity;
pub mod journal;
pub mod keys;
pub mod lossy;
pub mod membership;
pub mod notice;
pub mod panics;
pub mod parts;
pub mod pump;
pub mod recording;
pub mod references;
mod requests;
pub mod run;
pub mod shared;
pub mod shares;
pub mod snapshots;
pub mod status;
pub mod threads;
pub mod udp;
pub(crate) mod waiter;
pub mod wire;
