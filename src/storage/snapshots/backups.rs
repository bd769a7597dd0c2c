//! Writes the snapshots that clients fetch as backups, and deletes them afterwards.

use std::io;

use synod_paxos::{Instance, Invariants, holds};

use super::Snapshotter;
use super::background::Background;
use super::progress::Progress;
use super::snapshot_dir::{Form, SnapshotDir, Stored};
use super::transfer::Transfer;
use crate::env::buggify::{Limit, Site};

/// The maximum number of snapshots for backups. While one client fetches a snapshot, the leader can write the next one.
const MAX_BACKUPS: Limit = Limit::new(2, Site::OneBackup, 1);

/// A snapshot for clients that make a backup. Its file is separate from the leader's own snapshots, because a backup
/// must not change how much of the log the members keep.
#[derive(Debug)]
pub(super) struct Backup {
    /// The first instance after the snapshot.
    pub(super) until: Instance,
    /// The thread that is writing the file; `None` once the file is complete.
    pub(super) writing: Option<Background<()>>,
    /// The number of written bytes when a client was last told to wait.
    told: u64,
    /// True once the end of the file was sent to a client. The file may then make room for the next backup, unless
    /// another client still fetches it.
    pub(super) is_sent: bool,
}

impl Snapshotter {
    pub(super) fn invariants_of_backups(&self) -> Invariants {
        let max = self.dir.as_ref().map_or(0, |dir| dir.buggify().limit(MAX_BACKUPS));
        holds(self.backups.len() <= max, "too many backups are kept")?;
        let is_sorted = self.backups.is_sorted_by(|one, next| one.until < next.until);
        holds(is_sorted, "two backups share a file, or are out of order")
    }

    /// Deletes the snapshots for backups that no client has requested lately.
    pub(super) fn remove_backups(&mut self) {
        let Some(dir) = &self.dir else { return };
        self.backups.retain(|Backup { until, writing, .. }| {
            if dir.is_requested(Form::Backup, *until) {
                return true;
            }
            if let Some(writing) = writing {
                writing.progress.stop();
                if writing.result().is_none() {
                    return true;
                }
            }
            dir.remove(Form::Backup, *until);
            false
        });
    }

    /// Answers a client that needs a snapshot of at least the history before `below`. The function `make` makes a
    /// snapshot of everything that the leader knows. Returns `None` if nothing has happened since the last answer.
    pub fn back_up(&mut self, below: Instance, make: impl FnOnce() -> Stored) -> Option<Transfer> {
        self.remove_backups();
        let dir = self.dir.as_ref()?;
        let failed = |error: io::Error| Some(Transfer::Failed(error.to_string()));
        let Some(at) = self.backups.iter().position(|backup| backup.until >= below) else {
            if self.backups.len() >= dir.buggify().limit(MAX_BACKUPS) {
                let is_done = |it: &Backup| it.is_sent && dir.is_idle(Form::Backup, it.until);
                let Some(sent) = self.backups.iter().position(is_done) else {
                    return Some(Transfer::Soon);
                };
                dir.remove(Form::Backup, self.backups.remove(sent).until);
            }
            let stored = make();
            let until = stored.snapshot.until;
            let write = move |dir: &SnapshotDir, progress: &Progress| {
                dir.write(&stored, Form::Backup, Some(progress))
            };
            let writing = match Background::begin(dir, write) {
                Ok(writing) => Some(writing),
                Err(error) => return failed(error),
            };
            dir.request(Form::Backup, until);
            self.backups.push(Backup { until, writing, told: 0, is_sent: false });
            return Some(Transfer::Soon);
        };
        let backup = self.backups.get_mut(at)?;
        dir.request(Form::Backup, backup.until);
        if let Some(writing) = &backup.writing {
            match writing.result() {
                None => {
                    let written = writing.progress.bytes();
                    let before = std::mem::replace(&mut backup.told, written);
                    return (written > before).then_some(Transfer::Soon);
                }
                Some(Ok(())) => backup.writing = None,
                Some(Err(error)) => {
                    self.backups.remove(at);
                    return failed(error);
                }
            }
        }
        match dir.length(Form::Backup, backup.until) {
            Ok(bytes) => Some(Transfer::Offer { until: backup.until, bytes }),
            Err(error) => failed(error),
        }
    }
}
