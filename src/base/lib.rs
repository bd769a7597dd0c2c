//! What the crates of synod share. Nothing here knows Paxos.

// Architecture invariant: outside its tests, this crate has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

pub mod codec;
pub mod drawing;
pub mod queue_map;
pub mod table;
pub mod text;
