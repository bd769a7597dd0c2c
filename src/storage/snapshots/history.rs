//! Keeps the log that a change of members would delete before its time.
//!
//! A change is released by a snapshot, however short the log is, and acceptors then delete their votes. So a leader
//! first writes the decrees since its last snapshot to a file `history-FIRST-END`, and so it does for each later
//! snapshot that comes early. It reads these files for `synod log` and for new leaders,
//! and deletes them once a snapshot is due by the limit `snapshot`. None is ever due if changes come more often, so it
//! also deletes the oldest files when all together exceed that limit, or number more than [`MOST_HISTORIES`].
//!
//! The format is that of an [increment], whose chunks also list the instances that were applied.

use std::io;
use std::ops::Range;

use synod_paxos::spans::Spans;
use synod_paxos::{Block, Instance};

use super::increment;
use super::progress::Progress;
use super::snapshot_dir::{Form, SnapshotDir, SnapshotError};
use crate::env::buggify::{Limit, Site};
use crate::env::folder::Folder;

const PREFIX: &str = "history-";

/// The maximum number of histories that a leader keeps.
pub const MOST_HISTORIES: usize = 64;
const KEPT: Limit = Limit::new(MOST_HISTORIES, Site::OneHistory, 1);

/// Consecutive decrees, and the instances among them whose commands were applied, in order.
#[derive(Debug)]
pub struct History {
    pub decrees: Spans,
    pub applied: Vec<Instance>,
    /// The bytes that this history and the earlier ones may take.
    pub room: u64,
}

/// A part of a [`History`] on disk.
#[derive(Debug)]
pub struct Excerpt {
    pub first: Instance,
    pub decrees: Block,
    pub applied: Vec<Instance>,
}

/// The instances of the history with this file name; `None` for other files.
pub(super) fn instances(name: &str) -> Option<Range<Instance>> {
    increment::instances_after(PREFIX, name)
}

/// Deletes the oldest histories, until at most `kept` are left, and have room. The newest one always stays.
fn trim(folder: &mut dyn Folder, kept: usize, room: u64) -> io::Result<()> {
    let names = folder.names()?.into_iter().filter(|name| instances(name).is_some());
    let mut taken = 0;
    for (newer, name) in names.rev().enumerate() {
        taken += folder.length(&name)?;
        if newer >= kept || (newer > 0 && taken > room) {
            folder.remove(&name)?;
        }
    }
    Ok(())
}

impl SnapshotDir {
    /// The history is durable when the call returns.
    pub(super) fn put_history(&self, history: &History, progress: &Progress) -> io::Result<()> {
        let History { decrees, applied, room } = history;
        let (Some(first), Some(end)) = (decrees.first(), decrees.end()) else { return Ok(()) };
        let among = |instances: Range<Instance>| {
            let place = |of: Instance| applied.partition_point(|it| *it < of);
            applied.get(place(instances.start)..place(instances.end)).unwrap_or_default()
        };
        self.write_file(Form::Written, end, Some(progress), 0, |out| {
            increment::write(self, decrees, among, out)
        })?;
        let mut folder = self.folder();
        folder.rename(&Form::Written.name(end), &increment::name_after(PREFIX, &(first..end)))?;
        folder.sync()?;
        trim(&mut *folder, self.buggify().limit(KEPT), *room)
    }

    /// If a file cannot be deleted, the next snapshot tries again.
    pub(super) fn remove_history(&self) {
        let mut folder = self.folder();
        for name in folder.names().unwrap_or_default() {
            if instances(&name).is_some() {
                let _ = folder.remove(&name);
            }
        }
    }

    /// The first decrees that a history has at or after this instance.
    pub(super) fn history(&self, from: Instance) -> Result<Option<Excerpt>, SnapshotError> {
        let folder = self.folder();
        let mut files = folder.names()?.into_iter().filter_map(|it| Some((instances(&it)?, it)));
        let Some((instances, name)) = files.find(|(instances, _)| from < instances.end) else {
            return Ok(None);
        };
        let first = from.max(instances.start);
        let (decrees, applied) =
            increment::read_from((&*folder, &name), self.cluster.digest(), first)?;
        Ok(Some(Excerpt { first, decrees, applied }))
    }
}
