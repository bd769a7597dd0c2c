//! Proofs that a chosen value stays chosen, that reads see it, and that a stable leader has its commands chosen. They use
//! first-order logic, and cover any number of acceptors, quorums, ballots, instances and values.
//!
//! The proof does not depend on the code that runs, but `model/paxos/refinement` checks that each step of the code is a
//! step of the specification, and `model/paxos/progress` that the code does what the proof of progress assumes.
//!
//! | module | what it holds |
//! | --- | --- |
//! | [`logic`] | formulas, and finite structures in which they are true or false |
//! | [`spec`] | the specification: actions, invariant, safety properties |
//! | [`chain`] | a second specification, of the epochs in which members change |
//! | [`reads`] | linearizable reads, on top of [`spec`] |
//! | [`progress`], [`limit`] | the proof of progress, and the means to reason about whole runs |
//! | [`obligation`] | the proof obligations, each as a single formula |
//! | [`ground`] | the prover: finds instances of the hypotheses that cannot all be true, and checks them |
//! | [`countermodel`] | small structures in which an obligation fails, and their explanation in words |
//! | [`sensitivity`] | checks that every part of the specification is needed, and that faults are found |
//! | [`smt`] | obligations for other solvers, as SMT-LIB 2 |
//!
//! **Architecture invariant: the proof imports no other crate of synod.** So running code cannot
//! influence it. The specification names the code behind each guard, and a test checks that this code exists.
//!
//! **Architecture invariant: no proof uses the extra axioms about ballots, which only keep counterexamples realistic.**
//! In a query for other solvers, the expected answer appears only in a comment.

// Architecture invariant: outside its tests, this crate has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

#[cfg(feature = "prover")]
pub mod chain;
#[cfg(feature = "prover")]
pub mod countermodel;
#[cfg(feature = "prover")]
pub mod ground;
pub mod limit;
pub mod logic;
#[cfg(feature = "prover")]
pub mod obligation;
#[cfg(feature = "prover")]
pub mod progress;
pub mod reads;
#[cfg(feature = "prover")]
pub mod sensitivity;
#[cfg(feature = "prover")]
pub mod smt;
pub mod spec;
