//! The state machines of simulated members.

use std::panic::resume_unwind;
use std::time::Duration;

use crate::machine::kv::{KvCommand, KvStore};
use crate::paxos::{AnyStateMachine, RestoreError, StateMachine};

/// The state machine of simulated members: a key-value store that panics after writing the key [`PANICS`], or
/// after every put if the flag is set.
#[derive(Clone, Debug, Default)]
struct Fragile(KvStore, bool);

const PANICS: &[u8] = b"panic";

pub(super) fn fragile_machine() -> AnyStateMachine {
    AnyStateMachine::new(Fragile::default())
}

pub(super) fn ailing_machine() -> AnyStateMachine {
    AnyStateMachine::new(Fragile(KvStore::default(), true))
}

/// A command that makes the state machine panic. Each value of the argument gives a different command.
pub(super) fn command_that_panics(number: u64) -> Vec<u8> {
    let put = KvCommand::Put { key: PANICS.to_vec(), value: number.to_string().into_bytes() };
    put.encode().unwrap_or_default()
}

/// A state machine that has the name of another one, but ignores all commands.
#[derive(Clone, Debug)]
struct Impostor(KvStore);

pub(super) fn impostor() -> AnyStateMachine {
    AnyStateMachine::new(Impostor(KvStore::default()))
}

impl StateMachine for Impostor {
    fn name() -> Option<&'static str> {
        Fragile::name()
    }

    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        KvStore::restore(snapshot).map(Impostor)
    }
}

impl StateMachine for Fragile {
    fn name() -> Option<&'static str> {
        Some("fragile")
    }

    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let reply = self.0.apply(command);
        if matches!(KvCommand::decode(command), Some(KvCommand::Put { key, .. }) if key == PANICS || self.1)
        {
            // This way to panic prints no message.
            resume_unwind(Box::new("this key cannot be written"));
        }
        reply
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        KvStore::restore(snapshot).map(|store| Fragile(store, false))
    }

    /// The stores of simulations are small, so they claim to be larger. Many snapshots are incremental then.
    fn size(&self) -> u64 {
        8 * self.0.size()
    }

    fn snapshot_interval(&self) -> u64 {
        0
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        self.0.query(command, reply)
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.0.due(time)
    }

    fn footprint(&self) -> u64 {
        self.0.footprint()
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        self.0.may_grow(command)
    }
}
