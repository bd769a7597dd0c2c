//! The state machines of simulated members.

use std::hash::BuildHasher;
use std::panic::resume_unwind;
use std::time::Duration;

use rustc_hash::FxBuildHasher;

use crate::machine::kv::{KvCommand, KvStore};
use crate::paxos::{AnyStateMachine, Context, RestoreError, StateMachine};

/// What a member's program has for a state machine, unless it is the plain store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Program {
    pub(super) reads_time: bool,
    /// True if it has version 1.
    pub(super) is_upgraded: bool,
    /// True if it panics after every put.
    pub(super) is_ailing: bool,
}

impl Program {
    pub(super) fn machine(self) -> AnyStateMachine {
        match (self.reads_time, self.is_upgraded) {
            (false, false) => Fragile::<false, 0>::wrapped(self.is_ailing),
            (false, true) => Fragile::<false, 1>::wrapped(self.is_ailing),
            (true, false) => Fragile::<true, 0>::wrapped(self.is_ailing),
            (true, true) => Fragile::<true, 1>::wrapped(self.is_ailing),
        }
    }
}

/// A key-value store that panics after writing the key [`PANICS`].
#[derive(Clone, Debug, Default)]
struct Fragile<const READS_TIME: bool, const VERSION: u32> {
    store: KvStore,
    /// A hash of the place, the time and the version of each command, so that the state depends on all three.
    trail: u64,
    active: u32,
    is_ailing: bool,
}

impl<const READS_TIME: bool, const VERSION: u32> Fragile<READS_TIME, VERSION> {
    fn wrapped(is_ailing: bool) -> AnyStateMachine {
        AnyStateMachine::new(Self { is_ailing, ..Self::default() })
    }
}

const NAME: &str = "fragile";
const PANICS: &[u8] = b"panic";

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
        Some(NAME)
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

impl<const READS_TIME: bool, const VERSION: u32> StateMachine for Fragile<READS_TIME, VERSION> {
    fn name() -> Option<&'static str> {
        Some(NAME)
    }

    fn reads_time() -> bool {
        READS_TIME
    }

    fn version() -> u32 {
        VERSION
    }

    fn upgrade(&mut self, version: u32) {
        self.active = version;
    }

    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let reply = self.store.apply(command);
        if matches!(KvCommand::decode(command), Some(KvCommand::Put { key, .. }) if key == PANICS || self.is_ailing)
        {
            // This way to panic prints no message.
            resume_unwind(Box::new("this key cannot be written"));
        }
        reply
    }

    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        self.trail =
            FxBuildHasher.hash_one((self.trail, context.instance, context.time, self.active));
        *reply = self.apply(command);
    }

    fn snapshot(&self) -> Vec<u8> {
        [&self.trail.to_le_bytes()[..], &self.store.snapshot()].concat()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let (trail, store) =
            snapshot.split_first_chunk().ok_or_else(|| RestoreError::new("it is cut short"))?;
        Ok(Self {
            store: KvStore::restore(store)?,
            trail: u64::from_le_bytes(*trail),
            ..Self::default()
        })
    }

    /// The stores of simulations are small, so they claim to be larger. Many snapshots are incremental then.
    fn size(&self) -> u64 {
        8 * self.store.size()
    }

    fn snapshot_interval(&self) -> u64 {
        0
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        self.store.query(command, reply)
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.store.due(time)
    }

    fn footprint(&self) -> u64 {
        self.store.footprint()
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        self.store.may_grow(command)
    }
}
