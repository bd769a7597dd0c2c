//! Tests of single actors. Most are [`conversations`]; the others need large or random messages, or a state machine.

#![expect(clippy::unwrap_used, reason = "whoever sets up a test may panic")]

mod bench;
mod conversations;
mod epochs;
mod laws;
pub(crate) mod machines;
mod panics;
mod reads;
mod room;
mod senders;
mod snapshots;
