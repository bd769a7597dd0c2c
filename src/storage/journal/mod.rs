//! Journals store the records of a role on disk, so that the role knows its promises after a restart.
//!
//! | file | contents |
//! | --- | --- |
//! | this file | the interface of a journal, and a journal in memory |
//! | [`disk`] | the journal on disk: appending records, creating a journal, reading, and errors |
//! | [`segment`] | the format of a journal's segments and entries |
//! | [`identity`] | the label, which says to which role a journal belongs, and the names of a journal's files |
//! | [`peers`] | what a role remembers about the journals of other members |
//!
//! **Architecture invariant: a journal makes its system calls one after the other.** So tests can kill the process, or
//! cut the power, between any two of them.
//!
//! **Architecture invariant: every file begins with its type and version, which are read before any checksum.** So a
//! file of a newer version is reported as newer, and not as damaged.

pub mod disk;
pub mod identity;
pub mod peers;
pub mod segment;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use synod_paxos::{Invariants, Record, Storage};

/// Stores the records that a role needs at its next start.
pub trait Journal: Send {
    /// Appends records to the journal. The records are durable when the call returns. After an error, the node stops
    /// before it sends any message that depends on these records. The error
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) means that a record is too long, and that the journal has written
    /// nothing.
    fn append(&mut self, records: Vec<Record>) -> io::Result<()>;

    /// Increases the journal's entry count by appending one durable entry, which contains nothing that the role needs.
    /// A copy from before the start of a role is then an older copy, even if the role saves nothing else.
    fn mark_start(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Writes and syncs as an append does, so that the caller can measure the disk. The journal does not change.
    fn probe(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// The entry count of the journal, which is the number of entries ever written to it; 0 if the journal is not on
    /// disk. The entry count of a journal never decreases, so a journal with a lower entry count than its peers
    /// remember must be an older copy.
    fn entry_count(&self) -> u64 {
        0
    }

    /// Checks the invariants of the journal.
    fn invariants(&self) -> Invariants {
        Ok(())
    }

    /// The size of the journal and the costs of writing it; `None` if the journal is not on disk. A journal has no
    /// clock, so the host adds the times to these statistics.
    fn stats(&self) -> Option<JournalStats> {
        None
    }
}

/// The size of a journal on disk, and the costs of writing it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalStats {
    /// The size of all segments on disk, in bytes.
    pub bytes: u64,
    /// The number of bytes in use, in all segments together.
    pub used: u64,
    /// The number of entries ever written to the journal.
    pub entries: u64,
    /// The number of disk syncs since the role started.
    pub syncs: u64,
    /// The number of segments that were not yet prepared when a turn needed them, since the role started.
    pub late_segments: u64,
    /// The duration of the last append, including its disk sync, in microseconds.
    pub last_sync_us: u64,
    /// The time since the last disk sync, in milliseconds; `None` before the first disk sync.
    pub last_sync_ms_ago: Option<u64>,
}

/// A journal that keeps its records in memory. Records in memory survive the end of a node, but not the end of the
/// process.
#[derive(Clone, Debug, Default)]
pub struct MemoryJournal(Arc<Mutex<Option<Storage>>>);

impl MemoryJournal {
    /// All records appended so far; `None` if there are none.
    #[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
    pub fn storage(&self) -> Option<Storage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Journal for MemoryJournal {
    fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.get_or_insert_default().0.extend(records);
        Ok(())
    }
}
