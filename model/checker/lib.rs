//! A model checker for any Stateright actors. It knows nothing of Paxos.
//!
//! | module | contents |
//! | --- | --- |
//! | [`engine`] | explores the states of actors, one by one or with decision diagrams |
//! | [`actors`] | checks a user's own Stateright model |
//! | [`story`], [`page`] | a run as plain data, and the page that shows it |

// Architecture invariant: outside its tests, this crate has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

pub mod actors;
pub mod engine;
pub mod page;
pub mod story;
