//! Stores snapshots on disk, each in its own file beside the leader's journal.
//!
//! The module works in the background: it writes a leader's snapshots, and fetches snapshots from other leaders. The
//! module `snapshot_dir` defines the format of the snapshot files, and the folder that contains them. Most snapshots
//! of a large state are only an [increment]. A state machine on disk also gets a [checkpoint] with each, and one that
//! can be [synced] gets nothing else.
//!
//! **Architecture invariant: a snapshot file is either complete or does not exist.** The file is written under a
//! temporary name, synced to disk, and then renamed. Each snapshot file ends with a digest of all its bytes, and a
//! reader checks this digest before it uses anything else.
//!
//! **Architecture invariant: the number of files is limited.** A leader keeps its last two snapshots, one older
//! snapshot while others fetch it, the snapshots that it is writing and fetching, and two snapshots for backups while
//! clients fetch them. It keeps the increments after the oldest of its snapshots, and a [history] for each of the last
//! changes of members since the last snapshot that was due. A state machine on disk gives up the earlier of its two
//! snapshots once all increments together are as large as its state.
//!
//! **Architecture invariant: a turn of the leader never waits for a background thread.** The leader waits only at
//! shutdown, so that no thread uses the folder after the folder is unlocked.
//!
//! The actor does not know of backups, so a backup does not change how much of the log the members keep.

mod background;
mod backups;
mod beginning;
mod checkpoint;
mod compaction;
mod history;
mod incoming;
mod increment;
mod origin;
mod outgoing;
mod progress;
mod snapshot_dir;
mod synced;
mod transfer;

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_paxos::spans::Spans;
use synod_paxos::{Block, Instance, Invariants, Snapshot, holds};

use self::background::Background;
use self::backups::Backup;
pub use self::beginning::BEGINNING;
#[cfg(feature = "simulator")]
pub use self::checkpoint::{KEPT as KEPT_CHECKPOINTS, PREFIX as CHECKPOINT_PREFIX};
use self::compaction::Compaction;
#[cfg(feature = "simulator")]
pub use self::history::MOST_HISTORIES;
pub use self::history::{Excerpt, History};
use self::incoming::{Incoming, Setbacks};
#[cfg(feature = "simulator")]
pub use self::increment::PREFIX as INCREMENT_PREFIX;
pub use self::origin::Origin;
pub use self::outgoing::FetchedFile;
pub use self::progress::{ProgressLog, Task, TaskProgress, Trouble};
use self::snapshot_dir::Form;
pub use self::snapshot_dir::{
    FETCHED_FOR, LastStateError, PREFIX, SnapshotDir, SnapshotError, SnapshotFile, Stored,
    is_snapshot, is_temporary,
};
use self::synced::Demand;
pub use self::synced::Tail;
pub use self::transfer::{Fetch, Transfer};
use super::history_hash::Chain;
use crate::env::buggify::{Limit, Site};
use crate::env::histogram::Histogram;

/// The time after which a leader tries again to write a snapshot, if the first attempt has failed.
pub const RETRY_AFTER: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Limit<Duration> =
    Limit::new(RETRY_AFTER, Site::EarlySnapshotRetries, Duration::from_millis(100));

/// The same time while writes wait for the snapshot. Otherwise attempts are rare, because each may fill the disk for a
/// moment, and so make a write of the journal fail.
const URGENT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Writes a leader's snapshots, and fetches snapshots from other leaders, in the background. By default, a snapshotter
/// has no folder, and no snapshot becomes durable.
#[derive(Debug, Default)]
pub struct Snapshotter {
    dir: Option<SnapshotDir>,
    /// The snapshot that must be written next, and the decrees since the last one if an increment is enough.
    next: Option<(Stored, Arc<Spans>)>,
    /// What must be on disk for other leaders after the next snapshot, if the state machine is [synced].
    tail: Arc<Tail>,
    demand: Demand,
    /// The end of the copy of such a machine. It is complete unless `compaction` is writing.
    copy: Option<Instance>,
    /// The last position from which a leader has wanted a copy, and when it has first asked.
    declined: Option<(Instance, Instant)>,
    /// How many bytes another leader has written of the copy for this one, when it has last told.
    awaited: Option<u64>,
    /// The log that must outlast the next snapshot.
    history: Option<Arc<History>>,
    /// The thread that is writing a snapshot, and the first instance after this snapshot. The thread may still be
    /// writing an earlier snapshot than `next`.
    writing: Option<(Instance, Background<bool>)>,
    compaction: Compaction,
    /// The end of the last snapshot that was written in place of a damaged file.
    replacement: Instance,
    /// The time of the next attempt after an error.
    rests_until: Option<Instant>,
    /// Why the last attempt to write a snapshot has failed.
    trouble: Option<Trouble>,
    incoming: Option<Incoming>,
    setbacks: Setbacks,
    /// The snapshots for backups, oldest first.
    backups: Vec<Backup>,
}

impl Snapshotter {
    pub fn new(dir: SnapshotDir) -> Self {
        Snapshotter { dir: Some(dir), ..Snapshotter::default() }
    }

    /// Returns the times of the syncs so far, and of all later ones.
    pub fn syncs(&self) -> Option<Arc<Mutex<Histogram>>> {
        Some(Arc::clone(&self.dir.as_ref()?.syncs))
    }

    /// Tells the snapshotter which snapshot the leader has found at its start.
    pub fn after(mut self, last: Option<Stored>) -> Self {
        self.compaction.follow(last);
        self.compaction.release();
        self
    }

    /// True if the leader is writing the snapshot of the history before this instance.
    pub fn has(&self, until: Instance) -> bool {
        self.next.as_ref().is_some_and(|(next, _)| next.snapshot.until == until)
    }

    /// Starts to write a snapshot, together with the hash chain at the end of the snapshot. If an earlier snapshot is
    /// still unfinished, the snapshotter gives up the earlier snapshot.
    ///
    /// `since` has the decrees since the last durable snapshot if an increment is enough, and is empty otherwise.
    pub fn keep(&mut self, snapshot: &Arc<Snapshot>, chain: Chain, since: Spans) {
        self.next = Some((Stored { snapshot: Arc::clone(snapshot), chain }, Arc::new(since)));
        (self.history, self.rests_until) = (None, None);
        if let Some((_, writing)) = &self.writing {
            writing.progress.stop();
        }
    }

    /// Writes this tail before the snapshot of the last call of [`keep`](Self::keep).
    pub fn keep_tail(&mut self, tail: Tail) {
        self.tail = Arc::new(tail);
    }

    /// Writes this history before the snapshot of the last call of [`keep`](Self::keep), and keeps the earlier ones.
    pub fn keep_history(&mut self, history: History) {
        self.history = Some(Arc::new(history));
    }

    /// The first decrees that a history has at or after this instance.
    pub fn history(&self, from: Instance) -> Result<Option<Excerpt>, SnapshotError> {
        self.dir.as_ref().map_or(Ok(None), |dir| dir.history(from))
    }

    /// Shortens the pause after a failed attempt, because writes wait for the snapshot.
    pub fn hurry(&mut self, now: Instant) {
        self.rests_until = self.rests_until.min(Some(now + URGENT_RETRY_PAUSE));
    }

    /// Continues to write the snapshot. Returns true once the snapshot is durable. After an error, the snapshotter
    /// tries again later.
    pub fn go_on(&mut self) -> io::Result<bool> {
        self.remove_backups();
        self.remove_idle_copy();
        let Some(dir) = &self.dir else { return Ok(false) };
        let now = dir.environment().now();
        let pause = dir.buggify().limit(RETRY_PAUSE);
        self.compaction.go_on(now, pause)?;
        if let Some((until, writing)) = &self.writing {
            let (until, Some(written)) = (*until, writing.result()) else { return Ok(false) };
            self.writing = None;
            match &written {
                Ok(_) => self.trouble = None,
                Err(error) if self.has(until) => {
                    Trouble::note(&mut self.trouble, Task::Save, error)
                }
                Err(_) => {}
            }
            // The result does not matter if the snapshotter has given up this snapshot.
            if self.has(until) {
                let is_full_due = written.inspect_err(|_| self.rests_until = Some(now + pause))?;
                self.compaction.follow(self.next.take().map(|(stored, _)| stored));
                self.history = None;
                if dir.is_synced() {
                    self.tail = Arc::default();
                    self.compaction.release();
                    return Ok(true);
                }
                if self.compaction.trouble.is_some() && dir.last_full(until) == Some(until) {
                    self.compaction.trouble = None;
                }
                let is_early = dir.environment().happens(Site::EarlyCompactions, 0.25);
                if self.compaction.is_wanted || is_full_due || is_early {
                    self.compaction.begin(dir);
                }
                self.compaction.release();
                return Ok(true);
            }
        }
        if self.rests_until.is_none_or(|until| until <= now) {
            self.begin_next(now, pause)?;
        }
        Ok(false)
    }

    /// Starts the thread that writes the next snapshot, if there is one.
    fn begin_next(&mut self, now: Instant, pause: Duration) -> io::Result<()> {
        let (Some(dir), Some(next)) = (&self.dir, &self.next) else { return Ok(()) };
        // If no thread can be started, the next attempt comes later, too.
        self.rests_until = Some(now + pause);
        // During a compaction, the folder still has the increments that it replaces.
        let is_compacting = self.compaction.writing.is_some();
        let (until, (next, since)) = (next.0.snapshot.until, next.clone());
        let history = self.history.clone();
        let tail = Arc::clone(&self.tail);
        let in_demand = self.demand.first(now);
        let writing = Background::begin(dir, move |dir, progress| {
            match history {
                Some(history) => dir.put_history(&history, progress)?,
                None if next.snapshot.epoch.number > 0 => dir.remove_history(),
                None => {}
            }
            if dir.is_synced() {
                // Without the tail, another leader needs a copy. That is no reason to hold up the log.
                if let Err(error) = dir.put_tail(&tail, in_demand, progress) {
                    tracing::debug!(%error, "cannot save the tail of the log");
                }
                return dir.put_synced(&next).map(|()| false);
            }
            let is_full_due = dir.put_after(&next, &since, progress)?;
            dir.put_checkpoint(&next);
            Ok(is_full_due && !is_compacting)
        });
        let writing =
            writing.inspect_err(|error| Trouble::note(&mut self.trouble, Task::Save, error))?;
        self.writing = Some((until, writing));
        Ok(())
    }

    /// Reads the first few of these trimmed decrees; `None` if no increment or history has the first.
    ///
    /// A [tail](Tail) has a gap where this leader has not been primary, as at a change of members. The decrees before a
    /// gap count as missing, because the peer would need a copy after all.
    ///
    /// If no full snapshot covers the first either, a file is damaged or lost, and the snapshotter writes a new one.
    /// If it does not have that state any more, it [asks for the current one](Self::wants_state).
    pub fn decrees(&mut self, wanted: Range<Instance>) -> Result<Option<Block>, SnapshotError> {
        let Some(dir) = &self.dir else { return Ok(None) };
        let from = wanted.start;
        if dir.is_synced() {
            let end = dir.reach(from);
            if from < end && end < wanted.end {
                return Ok(None);
            }
        }
        let decrees = match dir.decrees(from) {
            Ok(None) => {
                dir.history(from).map(|it| it.filter(|it| it.first == from).map(|it| it.decrees))
            }
            decrees => decrees,
        };
        if dir.is_synced() {
            if matches!(decrees, Ok(Some(_))) {
                self.demand.note(from, dir.environment().now());
            }
            return decrees;
        }
        let until = self.compaction.until;
        if !matches!(decrees, Ok(Some(_))) && from < until && dir.last_full(until) <= Some(from) {
            self.compaction.is_wanted = self.compaction.writing.is_none();
            self.compaction.begin(dir);
        }
        decrees
    }

    /// Returns true if a file is damaged or a copy is needed, and [`write_state`](Self::write_state) can begin now.
    pub fn wants_state(&self) -> bool {
        let Some(dir) = self.dir.as_ref().filter(|_| self.compaction.is_wanted) else {
            return false;
        };
        (self.next.is_none() || dir.is_synced()) && self.compaction.may_begin(dir)
    }

    /// Starts to write this snapshot of the current state in full. The actor does not know of it, as with a backup.
    pub fn write_state(&mut self, current: Stored) {
        let Some(dir) = &self.dir else { return };
        let until = current.snapshot.until;
        self.replacement = until;
        if dir.is_synced() {
            if let Some(former) = self.copy.replace(until) {
                dir.remove(Form::Copy, former);
            }
            dir.request(Form::Copy, until);
        }
        self.compaction.follow(Some(current));
        self.compaction.begin(dir);
        self.compaction.release();
    }

    /// Creates the offer of the last full snapshot up to this instance, or of a later one that has replaced it.
    pub fn offer(&self, until: Instance) -> Option<Transfer> {
        let until = self.dir.as_ref()?.last_full(until.max(self.replacement))?;
        let bytes = self.dir.as_ref()?.length(Form::Complete, until).ok()?;
        Some(Transfer::Offer { until, bytes })
    }

    pub fn invariants(&self) -> Invariants {
        holds(self.history.is_none() || self.next.is_some(), "a history waits for no snapshot")?;
        self.compaction.invariants()?;
        self.invariants_of_backups()?;
        match &self.incoming {
            Some(Incoming::Fetch(fetch)) => fetch.invariants(),
            _ => Ok(()),
        }
    }

    /// The task whose last attempt has failed. If there are several, the one that keeps the leader behind comes first.
    pub fn trouble(&self) -> Option<&Trouble> {
        let now = self.dir.as_ref()?.environment().now();
        let incoming = self.setbacks.fetch.as_ref().or(self.setbacks.restore.as_ref());
        incoming.or(self.trouble.as_ref()).or(self.compaction.trouble(now))
    }
}
