//! Writes a full snapshot in place of the increments that lead to it.

use std::io;
use std::time::{Duration, Instant};

use synod_paxos::{Instance, Invariants, holds};

use super::background::Background;
use super::progress::{Progress, Task, Trouble};
use super::snapshot_dir::{SnapshotDir, Stored};
use crate::storage::disk_machine::OnDisk;

/// A failed compaction is reported for this long. It is tried again only with the next snapshot, so a cluster without
/// writes would report it for ever.
const COMPACTION_TROUBLE_AGE: Duration = Duration::from_secs(300);

/// While another leader waits for the snapshot, a failed attempt is repeated after this time, or after so many times as long
/// as it has taken.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_PER_ATTEMPT: u32 = 4;

/// Replaces increments by a full snapshot.
#[derive(Debug, Default)]
pub(super) struct Compaction {
    /// The last durable snapshot, unless it was fetched, or a later one that replaces a damaged file. It shares its
    /// memory with the actor's.
    pub(super) last: Option<Stored>,
    /// Its end, which stays known when it is [released](Compaction::release).
    pub(super) until: Instance,
    /// True if another leader needs a full snapshot, and this one has none that is sound.
    pub(super) is_wanted: bool,
    pub(super) writing: Option<Background<()>>,
    /// The time of the next attempt after an error.
    rests_until: Option<Instant>,
    /// The same if the snapshot is wanted.
    wanted_at: Option<Instant>,
    began_at: Option<Instant>,
    /// Why the last attempt has failed.
    pub(super) trouble: Option<Trouble>,
}

impl Compaction {
    pub(super) fn trouble(&self, now: Instant) -> Option<&Trouble> {
        let is_recent = self.rests_until.is_some_and(|at| now < at + COMPACTION_TROUBLE_AGE);
        if is_recent { self.trouble.as_ref() } else { None }
    }

    pub(super) fn follow(&mut self, last: Option<Stored>) {
        self.until = last.as_ref().map(|it| it.snapshot.until).unwrap_or_default();
        self.last = last;
    }

    pub(super) fn may_begin(&self, dir: &SnapshotDir) -> bool {
        let due = if self.is_wanted { self.wanted_at } else { self.rests_until };
        self.writing.is_none() && due <= Some(dir.environment().now())
    }

    /// Starts to write the last durable snapshot in full, unless an attempt is running or has just failed.
    pub(super) fn begin(&mut self, dir: &SnapshotDir) {
        if self.may_begin(dir)
            && let Some(last) = self.last.clone()
        {
            let compact = move |dir: &SnapshotDir, progress: &Progress| {
                let written = dir.compact(&last, progress);
                OnDisk::of(&last.snapshot.machine).into_iter().for_each(OnDisk::release);
                written
            };
            self.writing = Background::begin(dir, compact).ok();
            self.is_wanted = false;
            self.began_at = Some(dir.environment().now());
            self.last.take_if(|last| {
                self.writing.is_some() && last.snapshot.machine.has_applied().is_some()
            });
        }
    }

    /// The view of a state machine on disk must not wait for a later compaction.
    pub(super) fn release(&mut self) {
        let last = self.last.take_if(|last| last.snapshot.machine.has_applied().is_some());
        last.iter().filter_map(|it| OnDisk::of(&it.snapshot.machine)).for_each(OnDisk::release);
    }

    pub(super) fn invariants(&self) -> Invariants {
        let Some(last) = &self.last else { return Ok(()) };
        holds(
            last.snapshot.until == self.until,
            "the last snapshot has another end than is noted",
        )?;
        let is_on_disk = last.snapshot.machine.has_applied().is_some();
        holds(!is_on_disk, "the view of a machine on disk is kept after its snapshot")
    }

    /// Takes the result of the thread. After an error, the next attempt waits for `pause`.
    pub(super) fn go_on(&mut self, now: Instant, pause: Duration) -> io::Result<()> {
        let Some(written) = self.writing.as_ref().and_then(Background::result) else {
            return Ok(());
        };
        self.writing = None;
        match &written {
            Ok(()) => self.trouble = None,
            Err(error) => {
                let attempt = self.began_at.map_or(Duration::ZERO, |began| now - began);
                self.rests_until = Some(now + pause);
                self.wanted_at =
                    Some(now + pause.min(SHORT_PAUSE.max(PAUSE_PER_ATTEMPT * attempt)));
                Trouble::note(&mut self.trouble, Task::Save, error);
            }
        }
        written
    }
}
