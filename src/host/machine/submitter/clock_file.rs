//! Saves how far the [cluster's time](super::steady) is ahead of this member's wall clock.
//!
//! Without this file, the cluster's time would jump to the wall clock when the primary and all followers restart. The
//! file contains one number of milliseconds, which is negative if the cluster's time is behind.

use std::io;

use crate::env::folder::Folder;
use crate::storage::journal::identity::CLOCK;

/// The file is rewritten only if the offset between the cluster's time and the wall clock has changed by at least this
/// many milliseconds.
const MIN_CHANGE: u64 = 200;

#[derive(Debug)]
pub struct ClockFile {
    folder: Box<dyn Folder>,
    /// The saved offset: the cluster's time minus the wall clock, in milliseconds.
    ahead: i64,
}

impl ClockFile {
    /// Reads the saved offset between the cluster's time and the wall clock. `folder` is the directory of the leader's
    /// journal. If the file is missing or unreadable, the offset is zero.
    pub fn open(folder: Box<dyn Folder>) -> Self {
        let bytes = folder.read(CLOCK, 32).unwrap_or_default();
        let ahead = String::from_utf8_lossy(&bytes).trim().parse().unwrap_or_default();
        ClockFile { folder, ahead }
    }

    pub(super) fn ahead(&self) -> i64 {
        self.ahead
    }

    /// Saves the clock offset `ahead` if it differs from the saved offset by at least [`MIN_CHANGE`]. After an error,
    /// the next call tries again.
    pub(super) fn save(&mut self, ahead: i64) -> io::Result<()> {
        if ahead.abs_diff(self.ahead) >= MIN_CHANGE {
            self.folder.replace(CLOCK, format!("{ahead}\n").as_bytes())?;
            self.ahead = ahead;
        }
        Ok(())
    }
}
