//! Tests that check the statements of the Paxos papers on real actors. Each test quotes or names a statement.
//!
//! "PMS" is Lamport, "Paxos Made Simple" (2001). "PMMC" is van Renesse and Altinbuken, "Paxos Made Moderately Complex"
//! (2015). "Flexible Paxos" is Howard, Malkhi and Spiegelman, "Flexible Paxos: Quorum Intersection Revisited" (2016).
//! "House rule" marks behaviour that no paper requires. For every comparison in a rule, the tests try a smaller, an
//! equal and a greater value.

#![expect(clippy::unwrap_used, reason = "whoever sets up a test may panic")]

mod acceptor;
mod audit;
mod bench;
mod faults;
mod laws;
mod members;
mod phase1;
mod phase2;
mod room;
