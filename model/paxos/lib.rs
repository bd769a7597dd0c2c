//! All checks of the protocol, with their systems, properties and mutants. The checks use the same actors as the
//! product.
//!
//! | file | what it holds |
//! | --- | --- |
//! | [`system`], [`systems`] | small clusters of the real actors, with their bounds and numbers of states |
//! | [`facts`] | the observations on which properties are defined |
//! | [`properties`] | what must hold or be reachable, with the predicates in [`findings`] and `linearizability` |
//! | [`application`] | a state machine that shows what reaches it, with its predicates |
//! | [`property_observer`] | checks states, steps and runs against one property |
//! | [`features`] | which features meet in the states of a system |
//! | [`mutants`] | faults that the checks must find |
//! | [`check`] | checks a system with a [`backend`], and returns a [`report`] or an [`error`] |
//! | [`hunt`] | searches for one shortest counterexample |
//! | `walk` | explores systems by random walks if they have too many states to visit them all |
//! | [`trace`] | describes counterexamples in words |
//! | [`custom`] | checks a user's own state machine |
//! | [`acceptor_symmetry`] | symmetry reduction over acceptors |
//! | [`stock`] | the same systems in Stateright's own actor model |
//! | [`refinement`] | checks that the steps of the code are steps of the specification |
//! | [`progress`] | checks that the code does what the proof of progress assumes, and has no dead ends |
//! | [`explorer`] | shows runs as pictures, and continues them step by step |
//! | [`scope`] | the page that lists what was checked, and what was not |

// Architecture invariant: outside its tests, this crate has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

pub mod acceptor_symmetry;
pub mod application;
pub mod backend;
pub mod catch;
pub mod check;
pub mod custom;
mod epochs;
pub mod error;
mod explicit;
pub mod explorer;
pub mod facts;
pub mod features;
pub mod findings;
pub mod hunt;
pub mod journal;
mod linearizability;
pub mod mutants;
pub mod progress;
pub mod properties;
pub mod property_observer;
pub mod refinement;
pub mod report;
pub mod scope;
pub mod stock;
pub mod system;
pub mod systems;
mod terms;
pub mod trace;
#[cfg(feature = "full")]
pub mod walk;
