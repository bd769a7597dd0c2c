//! A workload of typed commands.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_paxos::AnyStateMachine;

use super::workload::Workload;
use crate::typed::encoding::{decode, encode};

type Draw<C> = dyn Fn(u64, &mut dyn FnMut(u64) -> u64) -> C + Send + Sync;

/// A [`Workload`] for a [`TypedMachine`](crate::TypedMachine) or a [`TypedDiskMachine`](crate::TypedDiskMachine) whose commands
/// have the type `C`.
pub struct TypedWorkload<C> {
    machine: Arc<dyn Fn() -> AnyStateMachine + Send + Sync>,
    command: Arc<Draw<C>>,
    is_read: fn(&C) -> bool,
}

impl<C> TypedWorkload<C> {
    /// `machine` makes a state machine in its initial state. `command` makes up the next command of the client with this
    /// number, where `random(n)` is a random number below `n`.
    pub fn new<M: Into<AnyStateMachine>>(
        machine: impl Fn() -> M + Send + Sync + 'static,
        command: impl Fn(u64, &mut dyn FnMut(u64) -> u64) -> C + Send + Sync + 'static,
    ) -> Self {
        let machine = Arc::new(move || machine().into());
        TypedWorkload { machine, command: Arc::new(command), is_read: |_| false }
    }

    /// Lets clients send these commands as [reads](crate::TypedClient::read).
    pub fn reading(self, is_read: fn(&C) -> bool) -> Self {
        TypedWorkload { is_read, ..self }
    }
}

impl<C: Serialize + DeserializeOwned + 'static> Workload for TypedWorkload<C> {
    fn machine(&self) -> AnyStateMachine {
        (self.machine)()
    }

    /// A cluster would rightly reject a command that cannot be decoded, and the run would pass without having tried it.
    #[expect(clippy::panic, reason = "it fails the user's test")]
    fn command(&mut self, client: u64, _: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        let bytes = encode(&(self.command)(client, random));
        let checked = bytes.and_then(|bytes| decode::<C>(&bytes).map(|_| bytes));
        checked.unwrap_or_else(|why| panic!("a command cannot be encoded and decoded: {why}"))
    }

    fn is_read(&self, command: &[u8]) -> bool {
        decode(command).is_ok_and(|command| (self.is_read)(&command))
    }
}

impl<C> Clone for TypedWorkload<C> {
    fn clone(&self) -> Self {
        TypedWorkload {
            machine: Arc::clone(&self.machine),
            command: Arc::clone(&self.command),
            ..*self
        }
    }
}

impl<C> fmt::Debug for TypedWorkload<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedWorkload").finish_non_exhaustive()
    }
}
