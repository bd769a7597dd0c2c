//! Commands and replies of the program's own types. This is a thin layer on the interface for bytes.

pub mod client;
pub mod disk;
pub mod encoding;
mod exact;
pub mod memory;

use std::ops::Deref;

/// Runs a [`TypedMachine`](crate::TypedMachine) as a [`StateMachine`](crate::StateMachine), or a
/// [`TypedDiskMachine`](crate::TypedDiskMachine) as a [`DiskMachine`](crate::DiskMachine). It dereferences to that machine.
#[derive(Clone, Debug, Default)]
pub struct Typed<M>(pub M);

impl<M> Deref for Typed<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0
    }
}
