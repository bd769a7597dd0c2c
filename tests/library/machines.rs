//! State machines for tests.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use crate::machine::Ledger;
use crate::{Context, LARGEST_COMMAND, RestoreError, StateMachine};

/// A state machine that appends each command to its state, and replies with the whole state. For some commands, it
/// panics after it has appended the first half of the command.
#[derive(Clone)]
pub(crate) struct Touchy {
    panics: fn(&[u8]) -> bool,
    kept: Vec<u8>,
}

impl Touchy {
    pub(crate) fn new(panics: fn(&[u8]) -> bool) -> Self {
        Touchy { panics, kept: Vec::new() }
    }
}

impl StateMachine for Touchy {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let (half, rest) = command.split_at(command.len().div_ceil(2));
        self.kept.extend_from_slice(half);
        assert!(!(self.panics)(command), "a command that this machine cannot stand");
        self.kept.extend_from_slice(rest);
        self.kept.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.kept.clone()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Err(RestoreError::new("nobody asks for that"))
    }
}

/// A state machine whose newest version is `NEWEST`. In version N, each command adds N to the sum. The reply contains
/// the version and the sum.
#[derive(Clone, Default)]
pub(crate) struct Sum<const NEWEST: u32> {
    version: u32,
    sum: u64,
}

impl<const NEWEST: u32> StateMachine for Sum<NEWEST> {
    fn name() -> Option<&'static str> {
        Some("sum")
    }

    fn version() -> u32 {
        NEWEST
    }

    fn upgrade(&mut self, version: u32) {
        assert!(version <= NEWEST);
        self.version = version;
    }

    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        self.sum += u64::from(self.version);
        [&self.version.to_le_bytes()[..], &self.sum.to_le_bytes()].concat()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.sum.to_le_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let sum = snapshot.try_into().map_err(|_| RestoreError::new("not eight bytes"))?;
        Ok(Sum { version: 0, sum: u64::from_le_bytes(sum) })
    }
}

/// Counts commands. It panics at "poison", and at "large" if its disk is full.
#[derive(Clone)]
pub(crate) struct Count<const IS_FULL: bool>(u8);

pub(crate) const WELL: Count<false> = Count(0);
pub(crate) const FULL: Count<true> = Count(0);

impl<const IS_FULL: bool> StateMachine for Count<IS_FULL> {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        if command == b"poison" || IS_FULL && command == b"large" {
            resume_unwind(Box::new("this prints nothing"));
        }
        self.0 += 1;
        vec![self.0]
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![self.0]
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Count(snapshot[0]))
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0.into())
    }
}

/// Adds up the lengths of commands. At "toss" it adds its own `salt`, which is no part of its state.
#[derive(Clone, Default)]
pub(crate) struct Salted {
    sum: u64,
    salt: u64,
    /// The number of digests that it has computed.
    pub(crate) digests: Arc<AtomicUsize>,
}

impl StateMachine for Salted {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.sum += if command == b"toss" { self.salt } else { command.len() as u64 };
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.sum.to_le_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Salted { sum: u64::from_le_bytes(snapshot.try_into().unwrap()), ..Salted::default() })
    }

    fn digest(&self) -> Option<u64> {
        self.digests.fetch_add(1, Relaxed);
        Some(self.sum)
    }
}

pub(crate) fn salted(salt: u64) -> Salted {
    Salted { salt, ..Salted::default() }
}

/// Keeps the place and the time of each command, and replies with all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Diary(Vec<u8>);

impl StateMachine for Diary {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        unreachable!("members know the context")
    }

    fn apply_at(&mut self, context: Context, _: &[u8], reply: &mut Vec<u8>) {
        self.0.extend(format!("{} {} ", context.instance.0, context.time.as_millis()).bytes());
        reply.extend(&self.0);
    }

    fn reads_time() -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Diary(snapshot.to_vec()))
    }
}

/// A ledger with a name. Without a name, it would have the name in the cluster's file, which is `kv`.
#[derive(Clone, Default)]
pub(crate) struct Bank(Ledger);

impl StateMachine for Bank {
    fn name() -> Option<&'static str> {
        Some("bank")
    }

    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.0.apply(command)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ledger::restore(snapshot).map(Bank)
    }
}

/// Has an alarm, which only the time of the log can end. Notes each command with that time.
#[derive(Clone, Default)]
pub(crate) struct Alarm {
    rings_at: Option<Duration>,
    pub(crate) applied: Vec<(Vec<u8>, Duration)>,
}

impl StateMachine for Alarm {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        unreachable!("members know the context")
    }

    fn apply_at(&mut self, context: Context, command: &[u8], _: &mut Vec<u8>) {
        self.applied.push((command.to_vec(), context.time));
        match command {
            b"elected" => self.rings_at = Some(context.time + Duration::from_secs(5)),
            _ => self.rings_at = self.rings_at.filter(|at| context.time < *at),
        }
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.rings_at.filter(|at| *at <= time).map(|_| b"ring".to_vec())
    }

    fn elected(&self, _: &str) -> Option<Vec<u8>> {
        Some(b"elected".to_vec())
    }

    fn reads_time() -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Alarm::default())
    }
}

/// Lists the size of each command, and the primaries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes(pub(crate) Vec<String>);

impl StateMachine for Sizes {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let name = command.strip_prefix(b"elected ").map(|name| name.escape_ascii().to_string());
        self.0.push(name.unwrap_or_else(|| command.len().to_string()));
        blake3::hash(command).as_bytes().to_vec()
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        Some(format!("elected {member}").into_bytes())
    }

    fn largest_command(&self) -> usize {
        LARGEST_COMMAND
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.join(" ").into_bytes()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Sizes(String::from_utf8_lossy(snapshot).split_whitespace().map(str::to_owned).collect()))
    }
}

/// A state machine whose size grows by this percentage of each command.
#[derive(Clone)]
pub(crate) struct Rows {
    pub(crate) bytes: u64,
    pub(crate) percent: u64,
}

impl StateMachine for Rows {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.bytes += command.len() as u64;
        Vec::new()
    }

    fn size(&self) -> u64 {
        self.bytes * self.percent / 100
    }

    fn snapshot(&self) -> Vec<u8> {
        self.bytes.to_le_bytes().to_vec()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Err(RestoreError::new("nobody asks for that"))
    }
}
