//! The tests that each change must pass.

mod certificates;
#[path = "../common/mod.rs"]
mod common;
mod decoders;
mod limits;
mod operation;
mod services;
mod store;
