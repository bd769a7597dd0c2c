//! The state machines that come with the crate: the key-value store in [`kv`], and [`Ledger`].
//! Users can implement [`StateMachine`] for state machines of their own.
//!
//! If a state machine is full, the primary refuses to propose commands that may make it larger. So the result of a
//! chosen command does not depend on the limit, and members may have different limits.

// Architecture invariant: outside its tests, this crate has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

pub mod batch;
mod expiry;
pub mod kv;
mod shared_map;
mod sorted_page;

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use synod_base::codec;
use synod_paxos::{AnyStateMachine, RestoreError, StateMachine};

/// A state machine that comes with the crate, as named in the cluster's configuration file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Machine {
    /// The key-value store.
    #[default]
    Kv,
    /// The list of all commands.
    Ledger,
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Machine::Kv => "kv",
            Machine::Ledger => "ledger",
        })
    }
}

impl Machine {
    /// Creates a state machine in its initial state.
    pub fn start(self) -> AnyStateMachine {
        match self {
            Machine::Kv => AnyStateMachine::new(kv::KvStore::default()),
            Machine::Ledger => AnyStateMachine::new(Ledger::default()),
        }
    }
}

/// The name under which an embedder's state machine takes part if it has none of its own.
pub const UNNAMED: &str = "unnamed";

/// Returns the name under which a state machine takes part in a cluster whose file names the machine `of_file`.
///
/// Only the machines of this crate may go by that name. Otherwise `synod node` would join an embedder's members, and
/// apply their commands to a key-value store.
pub fn name_of<'a>(machine: &AnyStateMachine, of_file: &'a str) -> &'a str {
    let is_of_crate = machine.as_any().is::<kv::KvStore>() || machine.as_any().is::<Ledger>();
    machine.name().unwrap_or(if is_of_crate { of_file } else { UNNAMED })
}

/// Returns true if the cluster's file can name a machine so.
pub fn is_built_in(name: &str) -> bool {
    [Machine::Kv, Machine::Ledger].iter().any(|machine| machine.to_string() == name)
}

/// Encodes plain data, which cannot fail because all types used here have an encoding.
fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    codec::to_vec(value, usize::MAX).unwrap_or_default()
}

/// Like [`encode`], at the end of a buffer.
fn append(value: &impl Serialize, out: &mut Vec<u8>) {
    codec::encode(value, usize::MAX, out).unwrap_or_default();
}

fn restore<'de, T: Deserialize<'de>>(snapshot: &'de [u8]) -> Result<T, RestoreError> {
    codec::decode(snapshot, usize::MAX).map_err(|error| RestoreError::new(error.to_string()))
}

/// A state machine that lists all commands. The reply to a command is its index in
/// the list, in decimal, counted from 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    commands: Vec<ByteBuf>,
    /// The total size of all commands, in bytes.
    bytes: u64,
}

impl Ledger {
    pub fn commands(&self) -> impl Iterator<Item = &[u8]> {
        self.commands.iter().map(|command| command.as_slice())
    }
}

impl StateMachine for Ledger {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let place = self.commands.len();
        self.commands.push(ByteBuf::from(command));
        self.bytes += command.len() as u64;
        place.to_string().into_bytes()
    }

    fn snapshot(&self) -> Vec<u8> {
        encode(&self.commands)
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let commands: Vec<ByteBuf> = restore(snapshot)?;
        let bytes = commands.iter().map(|command| command.len() as u64).sum();
        Ok(Ledger { commands, bytes })
    }

    fn footprint(&self) -> u64 {
        // The size of a `ByteBuf` with 64 bits. All members must count alike.
        self.bytes + self.commands.len() as u64 * 24
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_kept_in_order() {
        let mut ledger = Ledger::default();
        assert_eq!((ledger.apply(b"a"), ledger.apply(b"")), (b"0".to_vec(), b"1".to_vec()));
        assert!(ledger.commands().eq([&b"a"[..], b""]));
        assert_eq!(Ledger::restore(&ledger.snapshot()), Ok(ledger));
        assert!(Ledger::restore(b"\xff").is_err());
    }

    #[test]
    fn a_length_that_is_not_true_is_no_snapshot() {
        let claimed = |bytes: &[u8]| Ledger::restore(&[bytes, &[0xff; 8], &[1, 7]].concat());
        assert!(claimed(&[0xfd]).is_err(), "of the list");
        assert!(claimed(&[1, 0xfd]).is_err(), "of a command");
    }
}
