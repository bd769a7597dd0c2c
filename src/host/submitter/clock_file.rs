//! Keeps how far the [cluster's time](super::steady) is ahead of a leader's wall clock, so that the time goes on after
//! all leaders have restarted. The file has one number, in milliseconds.

use std::io;

use crate::env::folder::Folder;
use crate::storage::journal::identity::CLOCK;

/// Smaller changes are not saved, in milliseconds.
const CHANGE: u64 = 200;

#[derive(Debug)]
pub struct ClockFile {
    folder: Box<dyn Folder>,
    ahead: i64,
}

impl ClockFile {
    /// `folder` is the folder of the leader's journal. Without a readable file, the wall clock is all that is known.
    pub fn open(folder: Box<dyn Folder>) -> Self {
        let bytes = folder.read(CLOCK, 32).unwrap_or_default();
        let ahead = String::from_utf8_lossy(&bytes).trim().parse().unwrap_or_default();
        ClockFile { folder, ahead }
    }

    pub(super) fn ahead(&self) -> i64 {
        self.ahead
    }

    /// Saves the number if it has changed enough. After an error, the next call tries again.
    pub(super) fn keep(&mut self, ahead: i64) -> io::Result<()> {
        if ahead.abs_diff(self.ahead) >= CHANGE {
            self.folder.replace(CLOCK, format!("{ahead}\n").as_bytes())?;
            self.ahead = ahead;
        }
        Ok(())
    }
}
