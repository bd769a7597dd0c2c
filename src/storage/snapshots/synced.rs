//! The snapshots of a state machine that [can sync](crate::DiskMachine::SYNC). Its own files and a
//! [checkpoint](super::checkpoint) take the place of full snapshots and increments, so each command is written only once.
//!
//! Other leaders still need two things, and only for them does a leader write more:
//!
//! - While one of them lags, the primary saves the decrees that leave its memory as increments. These are the **tail**.
//! - If one needs earlier decrees, it gets a **copy**: a full snapshot of the current state, which is deleted afterwards.
//!
//! **Architecture invariant: the machine is synced before its checkpoint gets a name.** The log is trimmed only below
//! checkpoints, so no command is lost that the machine has had only in memory.

use std::io;
use std::time::{Duration, Instant};

use synod_paxos::Instance;
use synod_paxos::spans::Spans;

use super::progress::Progress;
use super::snapshot_dir::{FETCHED_FOR, Form, SnapshotDir, Stored};
use super::transfer::Transfer;
use super::{Snapshotter, increment};
use crate::storage::disk_machine::OnDisk;

/// A follower makes a copy only for a leader that has got no further for this time. The primary may have the tail.
const FOLLOWER_WAITS: Duration = Duration::from_secs(1);

/// The decrees that a leader keeps on disk for others.
#[derive(Debug)]
pub struct Tail {
    /// Those that leave its memory with the next snapshot.
    pub decrees: Spans,
    /// No other leader needs earlier ones.
    pub needed_from: Instance,
    /// The bytes that all may take, unless somebody is fetching them.
    pub room: u64,
}

impl Default for Tail {
    fn default() -> Self {
        Tail { decrees: Spans::default(), needed_from: Instance(u64::MAX), room: 0 }
    }
}

/// The first decree that a leader is fetching, or will need after its copy.
#[derive(Debug, Default)]
pub(super) struct Demand(Option<(Instance, Instant)>);

impl Demand {
    /// Each leader asks many times in [`FETCHED_FOR`], so one that is behind the others soon counts again.
    pub(super) fn note(&mut self, from: Instance, now: Instant) {
        if self.0.is_none_or(|(lowest, at)| from <= lowest || at + FETCHED_FOR / 2 <= now) {
            self.0 = Some((from, now));
        }
    }

    pub(super) fn first(&self, now: Instant) -> Option<Instance> {
        self.0.filter(|(_, at)| now < *at + FETCHED_FOR).map(|(from, _)| from)
    }
}

impl SnapshotDir {
    /// Makes a snapshot durable without copying its state machine, and deletes the files that it replaces.
    pub(super) fn put_synced(&self, stored: &Stored) -> io::Result<()> {
        if let Some(machine) = OnDisk::of(&stored.snapshot.machine) {
            machine.sync()?;
        }
        self.write_checkpoint(stored)?;
        self.folder().sync()?;
        self.prune_checkpoints(stored.snapshot.until);
        for until in Self::ends(&*self.folder()).unwrap_or_default() {
            self.remove(Form::Complete, until);
        }
        Ok(())
    }

    /// Extends the tail, and deletes its oldest parts. Those from `in_demand` on stay, whatever their size.
    pub(super) fn put_tail(
        &self,
        tail: &Tail,
        in_demand: Option<Instance>,
        progress: &Progress,
    ) -> io::Result<()> {
        let mut folder = self.folder();
        let mut taken = tail.decrees.size() as u64;
        for name in folder.names()?.iter().rev() {
            let Some(instances) = increment::instances(name) else { continue };
            taken += folder.length(name)?;
            let is_needed = tail.needed_from < instances.end && taken <= tail.room;
            if !is_needed && in_demand.is_none_or(|from| instances.end <= from) {
                folder.remove(name)?;
            }
        }
        let Some(first) = tail.decrees.first() else { return Ok(()) };
        let mut new = tail.decrees.clone();
        new.remove(first..self.reach(first));
        self.put_increment(&new, progress)
    }
}

impl Snapshotter {
    /// Returns the offer of a copy for a leader that lacks the decrees from this instance on. If there is none yet, asks
    /// for the current state. `has_primary` tells that this leader follows a third one.
    pub fn offer_copy(&mut self, from: Instance, has_primary: bool) -> Option<Transfer> {
        let dir = self.dir.as_ref()?;
        let now = dir.environment().now();
        let is_writing = self.compaction.writing.is_some();
        match self.copy {
            Some(until) if from < until => {
                dir.request(Form::Copy, until);
                self.demand.note(until, now);
                if let Some(writing) = &self.compaction.writing {
                    return Some(Transfer::Copying(writing.progress.bytes()));
                }
                if let Ok(bytes) = dir.length(Form::Copy, until) {
                    return Some(Transfer::Offer { until, bytes });
                }
            }
            // It is of no use to this leader, but another one is fetching it.
            Some(until) if is_writing || !dir.is_idle(Form::Copy, until) => return None,
            _ => {}
        }
        let (_, since) = match self.declined {
            Some((lowest, since)) if from <= lowest => (lowest, since),
            _ => *self.declined.insert((from, now)),
        };
        self.compaction.is_wanted |= !has_primary || since + FOLLOWER_WAITS <= now;
        None
    }

    /// Deletes the copy if nobody has asked for it lately.
    pub(super) fn remove_idle_copy(&mut self) {
        if let Some((dir, until)) = self.dir.as_ref().zip(self.copy)
            && self.compaction.writing.is_none()
            && !dir.is_requested(Form::Copy, until)
        {
            dir.remove(Form::Copy, until);
            self.copy = None;
        }
    }
}
