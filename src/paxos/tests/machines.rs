//! State machines for the tests of this crate.

use crate::{RestoreError, StateMachine};

/// Keeps all commands, and replies with its whole state. An empty command makes it forget them.
#[derive(Clone, Default)]
pub(crate) struct Tape {
    kept: Vec<u8>,
    /// The machine panics at this command, after it has kept it.
    poison: Option<&'static [u8]>,
}

impl Tape {
    pub(crate) fn that_panics_at(poison: &'static [u8]) -> Self {
        Tape { kept: Vec::new(), poison: Some(poison) }
    }
}

impl StateMachine for Tape {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.kept.extend_from_slice(command);
        assert_ne!(Some(command), self.poison);
        if command.is_empty() {
            self.kept.clear();
        }
        self.kept.clone()
    }

    fn footprint(&self) -> u64 {
        self.kept.len() as u64
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        !command.is_empty()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.kept.clone()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Tape { kept: snapshot.to_vec(), poison: None })
    }
}

/// A state machine whose size grows by this percentage of each command. Each reply is one byte.
#[derive(Clone)]
pub(crate) struct Rows {
    pub(crate) bytes: u64,
    pub(crate) percent: u64,
}

impl StateMachine for Rows {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.bytes += command.len() as u64;
        vec![0]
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
