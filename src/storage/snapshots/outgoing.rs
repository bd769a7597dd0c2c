//! Gives other leaders, and clients that make a backup, access to snapshot files.

use std::io;
use std::sync::{Arc, OnceLock};

use synod_paxos::Instance;

use super::Snapshotter;
use super::snapshot_dir::{Form, SnapshotDir};
use crate::env::folder::OpenFile;

/// A file that somebody fetches. From its first read on it is open, so it can be read to its end even if it is deleted.
#[derive(Debug)]
pub struct FetchedFile {
    dir: SnapshotDir,
    form: Form,
    until: Instance,
    open: OnceLock<Box<dyn OpenFile>>,
}

impl FetchedFile {
    /// The first instance after the snapshot.
    pub fn until(&self) -> Instance {
        self.until
    }

    /// Returns the file that has this name now. A damaged snapshot is written again under its name.
    pub fn reopened(&self) -> Self {
        FetchedFile { dir: self.dir.clone(), open: OnceLock::new(), ..*self }
    }

    /// Keeps the file and the increments after it in the folder for a while.
    pub fn keep(&self) {
        self.dir.request(self.form, self.until);
    }

    /// Reads at most `max` bytes from this offset on. Also returns the size of the file.
    pub fn read(&self, at: u64, max: usize) -> io::Result<(Vec<u8>, u64)> {
        let file = if let Some(file) = self.open.get() {
            file
        } else {
            let file = self.dir.folder().open_to_read(&self.form.name(self.until))?;
            self.open.get_or_init(|| file)
        };
        Ok((file.read_at(at, max)?, file.length()))
    }
}

impl Snapshotter {
    /// Returns the snapshot with this end for another leader, which may be gone. Does no IO.
    pub fn for_leader(&self, until: Instance) -> Option<Arc<FetchedFile>> {
        let is_copy = self.copy == Some(until) && self.compaction.writing.is_none();
        self.fetched_file(if is_copy { Form::Copy } else { Form::Complete }, until)
    }

    /// Returns the snapshot with this end for a backup, if it is written. It names its [origin](super::origin), so its bytes
    /// differ from those that a leader gets.
    pub fn for_client(&self, until: Instance) -> Option<Arc<FetchedFile>> {
        let mut backups = self.backups.iter();
        backups.find(|backup| backup.until == until && backup.writing.is_none())?;
        self.fetched_file(Form::Backup, until)
    }

    fn fetched_file(&self, form: Form, until: Instance) -> Option<Arc<FetchedFile>> {
        Some(Arc::new(FetchedFile { dir: self.dir.clone()?, form, until, open: OnceLock::new() }))
    }

    /// Notes that the end of a backup was sent, so that its file may make room for the next.
    pub fn on_backup_sent(&mut self, until: Instance) {
        if let Some(backup) = self.backups.iter_mut().find(|backup| backup.until == until) {
            backup.is_sent = true;
        }
    }
}
