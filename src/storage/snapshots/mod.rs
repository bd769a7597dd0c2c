//! Stores snapshots on disk, each in its own file beside the leader's journal.
//!
//! The module works in the background: it writes a leader's snapshots, and fetches snapshots from other leaders. The
//! module `snapshot_dir` defines the format of the snapshot files, and the folder that contains them. Most snapshots
//! of a large state are only an [increment]. A state machine on disk also gets a [checkpoint] with each.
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

mod beginning;
mod checkpoint;
mod history;
mod increment;
mod origin;
mod progress;
mod snapshot_dir;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

pub use self::beginning::BEGINNING;
#[cfg(feature = "full")]
pub use self::history::MOST_HISTORIES;
pub use self::history::{Excerpt, History};
pub use self::origin::Origin;
use self::progress::Progress;
pub use self::progress::{ProgressLog, Task, TaskProgress, Trouble};
use self::snapshot_dir::Form;
pub use self::snapshot_dir::{
    PREFIX, SnapshotDir, SnapshotError, SnapshotFile, Stored, is_snapshot, is_temporary,
};
use super::disk_machine::OnDisk;
use super::history_hash::Chain;
use crate::env::folder::Medium;
use crate::membership::party::Party;
use crate::paxos::spans::Spans;
use crate::paxos::{Block, Instance, Snapshot};
use crate::wire::{Framed, Kind};

/// The time after which a leader tries again to write a snapshot, if the first attempt has failed.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The pause after a restore has failed. It doubles with each further failure, up to [`MAX_RESTORE_PAUSE`].
const FIRST_RESTORE_PAUSE: Duration = Duration::from_secs(2);
const MAX_RESTORE_PAUSE: Duration = Duration::from_secs(30);

/// A failed compaction is reported for this long. It is tried again only with the next snapshot, so a cluster without
/// writes would report it for ever.
const COMPACTION_TROUBLE_AGE: Duration = Duration::from_secs(300);

/// The maximum number of snapshots for backups. While one client fetches a snapshot, the leader can write the next one.
const MOST_BACKUPS: usize = 2;

/// Writes a leader's snapshots, and fetches snapshots from other leaders, in the background. By default, a snapshotter
/// has no folder, and no snapshot becomes durable.
#[derive(Debug, Default)]
pub struct Snapshotter {
    dir: Option<SnapshotDir>,
    /// The snapshot that must be written next, and the decrees since the last one if an increment is enough.
    next: Option<(Stored, Arc<Spans>)>,
    /// The log that must outlast the next snapshot.
    history: Option<Arc<History>>,
    /// The thread that is writing a snapshot, and the first instance after this snapshot. The thread may still be
    /// writing an earlier snapshot than `next`.
    writing: Option<(Instance, Background<bool>)>,
    compaction: Compaction,
    /// The time of the next attempt after an error.
    rests_until: Option<Instant>,
    /// Why the last attempt to write a snapshot has failed.
    trouble: Option<Trouble>,
    incoming: Option<Incoming>,
    setbacks: Setbacks,
    /// The snapshots for backups, oldest first.
    backups: Vec<Backup>,
}

/// The failures on the way to a snapshot from another leader. They are forgotten once the leader has that state.
#[derive(Debug, Default)]
struct Setbacks {
    /// The first instance after the last snapshot that the leader has tried to fetch.
    until: Instance,
    /// Why the file cannot be written.
    fetch: Option<Trouble>,
    restore: Option<Trouble>,
    /// No restore begins before this time, and a file that was refused is not fetched again.
    rests_until: Option<Instant>,
}

impl Setbacks {
    fn on_write<T>(&mut self, written: io::Result<T>) -> io::Result<T> {
        match &written {
            Ok(_) => self.fetch = None,
            Err(error) => Trouble::note(&mut self.fetch, Task::Fetch, error),
        }
        written
    }

    fn on_failed_restore(&mut self, error: &SnapshotError, now: Instant) {
        let earlier = self.restore.as_ref().map_or(0, |trouble| trouble.failures);
        let pause = FIRST_RESTORE_PAUSE.saturating_mul(2_u32.saturating_pow(earlier));
        self.rests_until = Some(now + pause.min(MAX_RESTORE_PAUSE));
        Trouble::note(&mut self.restore, Task::Restore, error);
    }
}

/// Replaces increments by a full snapshot.
#[derive(Debug, Default)]
struct Compaction {
    /// The last durable snapshot, unless it was fetched. It shares its memory with the actor's.
    last: Option<Stored>,
    /// Its end, which stays known when it is [released](Compaction::release).
    until: Instance,
    /// True if a file is damaged, and the next durable snapshot must be written in full.
    is_wanted: bool,
    writing: Option<Background<()>>,
    /// The time of the next attempt after an error.
    rests_until: Option<Instant>,
    /// Why the last attempt has failed.
    trouble: Option<Trouble>,
}

impl Compaction {
    fn trouble(&self, now: Instant) -> Option<&Trouble> {
        let is_recent = self.rests_until.is_some_and(|at| now < at + COMPACTION_TROUBLE_AGE);
        if is_recent { self.trouble.as_ref() } else { None }
    }

    fn follow(&mut self, last: Option<Stored>) {
        self.until = last.as_ref().map(|it| it.snapshot.until).unwrap_or_default();
        self.last = last;
    }

    /// Starts to write the last durable snapshot in full, unless an attempt is running or has just failed.
    fn begin(&mut self, dir: &SnapshotDir) {
        if self.writing.is_none()
            && self.rests_until <= Some(dir.environment().now())
            && let Some(last) = self.last.clone()
        {
            let compact = move |dir: &SnapshotDir, progress: &Progress| {
                let written = dir.compact(&last, progress);
                OnDisk::of(&last.snapshot.machine).into_iter().for_each(OnDisk::release);
                written
            };
            self.writing = Background::begin(dir, compact).ok();
            self.last.take_if(|last| {
                self.writing.is_some() && last.snapshot.machine.has_applied().is_some()
            });
        }
    }

    /// The view of a state machine on disk must not wait for a later compaction.
    fn release(&mut self) {
        let last = self.last.take_if(|last| last.snapshot.machine.has_applied().is_some());
        last.iter().filter_map(|it| OnDisk::of(&it.snapshot.machine)).for_each(OnDisk::release);
    }

    fn go_on(&mut self, now: Instant) -> io::Result<()> {
        let Some(written) = self.writing.as_ref().and_then(Background::result) else {
            return Ok(());
        };
        self.writing = None;
        match &written {
            Ok(()) => self.trouble = None,
            Err(error) => {
                self.rests_until = Some(now + RETRY_AFTER);
                Trouble::note(&mut self.trouble, Task::Save, error);
            }
        }
        written
    }
}

/// A snapshot that this leader is receiving from another leader.
#[derive(Debug)]
enum Incoming {
    Fetch(Fetch),
    /// The file is complete, and waits for the next attempt to restore it.
    Waiting {
        file: Fetched,
        due: Instant,
    },
    /// A background thread restores the file. At `poll_at`, the leader checks whether the thread has ended.
    Restore {
        file: Fetched,
        thread: Background<Stored, SnapshotError>,
        poll_at: Instant,
    },
}

/// A snapshot file that has arrived completely.
#[derive(Clone, Copy, Debug)]
struct Fetched {
    /// The leader that has sent it.
    from: Id,
    until: Instance,
    bytes: u64,
}

/// A snapshot for clients that make a backup. Its file is separate from the leader's own snapshots, because a backup
/// must not change how much of the log the members keep.
#[derive(Debug)]
struct Backup {
    /// The first instance after the snapshot.
    until: Instance,
    /// The thread that is writing the file; `None` once the file is complete.
    writing: Option<Background<()>>,
    /// The number of written bytes when a client was last told to wait.
    told: u64,
    /// True once the end of the file was sent to a client. The file may then make room for the next backup, unless
    /// another client still fetches it.
    is_sent: bool,
}

/// The interval at which the leader checks whether a background thread has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A background thread that uses the folder of the snapshots. Dropping this value tells the thread to stop, and waits
/// until it has ended.
#[derive(Debug)]
struct Background<V, E = io::Error> {
    result: Receiver<Result<V, E>>,
    progress: Arc<Progress>,
}

impl<V: Send + 'static, E: From<io::Error> + Send + 'static> Background<V, E> {
    fn begin(
        dir: &SnapshotDir,
        work: impl FnOnce(&SnapshotDir, &Progress) -> Result<V, E> + Send + 'static,
    ) -> io::Result<Self> {
        let progress = Arc::new(Progress::default());
        let (own, shared) = (dir.clone(), Arc::clone(&progress));
        let work = move || work(&own, &shared);
        Ok(Background {
            result: dir.environment().in_background("synod-snapshot", work)?,
            progress,
        })
    }

    /// The result of the thread; `None` if the thread has not ended yet.
    fn result(&self) -> Option<Result<V, E>> {
        match self.result.try_recv() {
            Ok(result) => Some(result),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                Some(Err(io::Error::other("its thread has panicked").into()))
            }
        }
    }
}

impl<V, E> Drop for Background<V, E> {
    fn drop(&mut self) {
        self.progress.stop();
        let _ = self.result.recv();
    }
}

impl Snapshotter {
    pub fn new(dir: SnapshotDir) -> Self {
        Snapshotter { dir: Some(dir), ..Snapshotter::default() }
    }

    /// Tells the snapshotter which snapshot the leader has found at its start.
    pub fn after(mut self, last: Option<Stored>) -> Self {
        self.compaction.follow(last);
        self.compaction.release();
        self
    }

    pub fn narrow(&mut self) {
        self.dir.iter_mut().for_each(|dir| dir.least_chunks = 3);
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

    /// Writes this history before the snapshot of the last call of [`keep`](Self::keep), and keeps the earlier ones.
    pub fn keep_history(&mut self, history: History) {
        self.history = Some(Arc::new(history));
    }

    /// The first decrees that a history has at or after this instance.
    pub fn history(&self, from: Instance) -> Result<Option<Excerpt>, SnapshotError> {
        self.dir.as_ref().map_or(Ok(None), |dir| dir.history(from))
    }

    /// Continues to write the snapshot. Returns true once the snapshot is durable. After an error, the snapshotter
    /// tries again later.
    pub fn go_on(&mut self) -> io::Result<bool> {
        self.remove_backups();
        let Some(dir) = &self.dir else { return Ok(false) };
        let now = dir.environment().now();
        self.compaction.go_on(now)?;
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
                let is_full_due =
                    written.inspect_err(|_| self.rests_until = Some(now + RETRY_AFTER))?;
                self.compaction.follow(self.next.take().map(|(stored, _)| stored));
                self.history = None;
                if self.compaction.trouble.is_some() && dir.last_full(until) == Some(until) {
                    self.compaction.trouble = None;
                }
                if std::mem::take(&mut self.compaction.is_wanted) || is_full_due {
                    self.compaction.begin(dir);
                }
                self.compaction.release();
                return Ok(true);
            }
        }
        if let Some(next) = &self.next
            && self.rests_until.is_none_or(|until| until <= now)
        {
            // If no thread can be started, the next attempt comes later, too.
            self.rests_until = Some(now + RETRY_AFTER);
            // During a compaction, the folder still has the increments that it replaces.
            let is_compacting = self.compaction.writing.is_some();
            let (until, (next, since)) = (next.0.snapshot.until, next.clone());
            let history = self.history.clone();
            let writing = Background::begin(dir, move |dir, progress| {
                match history {
                    Some(history) => dir.put_history(&history, progress)?,
                    None if next.snapshot.epoch.number > 0 => dir.remove_history(),
                    None => {}
                }
                let is_full_due = dir.put_after(&next, &since, progress)?;
                dir.put_checkpoint(&next);
                Ok(is_full_due && !is_compacting)
            });
            let writing =
                writing.inspect_err(|error| Trouble::note(&mut self.trouble, Task::Save, error))?;
            self.writing = Some((until, writing));
        }
        Ok(false)
    }

    /// Deletes the snapshots for backups that no client has requested lately.
    fn remove_backups(&mut self) {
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
            if self.backups.len() >= MOST_BACKUPS {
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

    /// Reads some trimmed decrees from this instance on; `None` if no increment or history has this instance.
    ///
    /// If no full snapshot covers the instance either, a file is damaged or lost, and the snapshotter writes a new one.
    /// For a state machine on disk, that has to wait for the next snapshot.
    pub fn decrees(&mut self, from: Instance) -> Result<Option<Block>, SnapshotError> {
        let Some(dir) = &self.dir else { return Ok(None) };
        let decrees = match dir.decrees(from) {
            Ok(None) => {
                dir.history(from).map(|it| it.filter(|it| it.first == from).map(|it| it.decrees))
            }
            decrees => decrees,
        };
        let until = self.compaction.until;
        if !matches!(decrees, Ok(Some(_))) && from < until && dir.last_full(until) <= Some(from) {
            self.compaction.begin(dir);
            self.compaction.is_wanted =
                self.compaction.last.is_none() && self.compaction.writing.is_none();
        }
        decrees
    }

    /// Creates the offer of the last full snapshot up to this instance, if there is one.
    pub fn offer(&self, until: Instance) -> Option<Transfer> {
        let until = self.dir.as_ref()?.last_full(until)?;
        let bytes = self.dir.as_ref()?.length(Form::Complete, until).ok()?;
        Some(Transfer::Offer { until, bytes })
    }

    /// Reads the pieces of a snapshot file that another leader or a client has requested.
    ///
    /// A backup names its [origin], so its bytes differ from those of the snapshot at the same instance. Clients get only
    /// the one, and leaders only the other.
    fn pieces(&mut self, to: Id, until: Instance, at: u64, pieces: u32) -> Vec<Transfer> {
        let Some(dir) = &self.dir else { return Vec::new() };
        let (form, mut backup) = if Party::of(to) == Party::Client {
            let is_ready = |backup: &&mut Backup| backup.until == until && backup.writing.is_none();
            let Some(backup) = self.backups.iter_mut().find(is_ready) else { return Vec::new() };
            (Form::Backup, Some(backup))
        } else {
            (Form::Complete, None)
        };
        let piece = |number: u32| {
            let at = at.saturating_add(u64::from(number) * PIECE);
            let bytes = dir.read_part(form, until, (at, PIECE)).ok()?;
            if let Some(backup) = &mut backup {
                backup.is_sent |= (bytes.len() as u64) < PIECE;
            }
            (!bytes.is_empty()).then_some(Transfer::Piece { until, at, bytes })
        };
        (0..pieces.min(MOST)).map_while(piece).collect()
    }

    /// Handles a message from another leader, or from a client that makes a backup, and returns the answers.
    pub fn hear(
        &mut self,
        from: Id,
        transfer: Transfer,
        known: Instance,
    ) -> io::Result<Vec<Transfer>> {
        if let Transfer::Ask { until, at, pieces } = transfer {
            return Ok(self.pieces(from, until, at, pieces));
        }
        let Some(dir) = &self.dir else { return Ok(Vec::new()) };
        let now = dir.environment().now();
        match (transfer, &mut self.incoming) {
            (Transfer::Piece { until, at, bytes }, Some(Incoming::Fetch(fetch)))
                if fetch.until() == until =>
            {
                self.setbacks.on_write(fetch.add(at, &bytes, now))?;
            }
            (Transfer::Offer { until, bytes }, Some(Incoming::Fetch(fetch)))
                if (until, bytes) == (fetch.until(), fetch.bytes()) =>
            {
                fetch.offered_by(from);
            }
            (Transfer::Offer { until, bytes }, incoming) if until > known => {
                match incoming {
                    // The leaders that had this snapshot may have deleted it.
                    Some(Incoming::Fetch(fetch)) if fetch.is_stuck() => {
                        dir.remove(Form::Fetched, fetch.until());
                    }
                    // A later state saves the increments in between, and may not have what the machine refuses.
                    Some(Incoming::Waiting { file, .. }) if until > file.until => {
                        dir.remove(Form::Fetched, file.until);
                    }
                    Some(_) => return Ok(Vec::new()),
                    None if self.setbacks.rests_until > Some(now) => return Ok(Vec::new()),
                    None => {}
                }
                self.incoming = None;
                self.setbacks.until = until;
                let file = self.setbacks.on_write(dir.begin(until))?;
                let fetch = Fetch::new(until, bytes, file, from, now);
                self.incoming = Some(Incoming::Fetch(fetch));
            }
            _ => {}
        }
        Ok(Vec::new())
    }

    /// The task whose last attempt has failed. If there are several, the one that keeps the leader behind comes first.
    pub fn trouble(&self) -> Option<&Trouble> {
        let now = self.dir.as_ref()?.environment().now();
        let incoming = self.setbacks.fetch.as_ref().or(self.setbacks.restore.as_ref());
        incoming.or(self.trouble.as_ref()).or(self.compaction.trouble(now))
    }

    /// The fetch or the restore that is under way.
    pub fn progress(&self) -> Option<TaskProgress> {
        let (task, done, total) = match self.incoming.as_ref()? {
            Incoming::Fetch(fetch) => (Task::Fetch, fetch.has_come(), fetch.bytes()),
            Incoming::Waiting { .. } => return None,
            Incoming::Restore { file, thread, .. } => {
                (Task::Restore, thread.progress.bytes(), file.bytes)
            }
        };
        Some(TaskProgress { task, done, total })
    }

    pub fn deadline(&self) -> Option<Instant> {
        Some(match self.incoming.as_ref()? {
            Incoming::Fetch(fetch) => fetch.due(),
            Incoming::Waiting { due, .. } => *due,
            Incoming::Restore { poll_at, .. } => *poll_at,
        })
    }

    /// The next request to another leader, if one is due. The argument `known` is the first instance whose chosen
    /// decree this leader does not know. If the leader has learned everything in the snapshot, the fetch ends.
    pub fn next_question(&mut self, known: Instance) -> io::Result<Option<(Id, Transfer)>> {
        if self.setbacks.until <= known {
            self.setbacks = Setbacks::default();
        }
        let (Some(dir), Some(incoming)) = (&self.dir, &mut self.incoming) else { return Ok(None) };
        let now = dir.environment().now();
        let file = match incoming {
            Incoming::Fetch(fetch) => {
                Fetched { from: fetch.from(), until: fetch.until(), bytes: fetch.bytes() }
            }
            Incoming::Waiting { file, .. } => *file,
            Incoming::Restore { .. } => return Ok(None),
        };
        if file.until <= known {
            self.incoming = None;
            dir.remove(Form::Fetched, file.until);
            return Ok(None);
        }
        if let Incoming::Fetch(fetch) = incoming
            && !fetch.is_whole()
        {
            return Ok(fetch.next_question(now).map(|question| (file.from, question)));
        }
        if let Some(due) = self.setbacks.rests_until.filter(|due| now < *due) {
            *incoming = Incoming::Waiting { file, due };
            return Ok(None);
        }
        match Background::begin(dir, move |dir, progress| dir.take_on(file.until, progress)) {
            Ok(thread) => *incoming = Incoming::Restore { file, thread, poll_at: now },
            Err(error) => {
                let due = now + LONGEST_WAIT;
                self.setbacks.rests_until = Some(due);
                *incoming = Incoming::Waiting { file, due };
                return Err(error);
            }
        }
        Ok(None)
    }

    /// Returns a snapshot that was fetched and is durable, with the leader that sent the snapshot. After an error, the
    /// snapshotter tries again later.
    pub fn take_fetched(&mut self) -> Result<Option<(Id, Stored)>, SnapshotError> {
        let Some((dir, Incoming::Restore { file, thread, poll_at })) =
            self.dir.as_ref().zip(self.incoming.as_mut())
        else {
            return Ok(None);
        };
        let now = dir.environment().now();
        let Some(restored) = thread.result() else {
            *poll_at = now + POLL_INTERVAL;
            return Ok(None);
        };
        let file = *file;
        self.incoming = None;
        let error = match restored {
            Ok(stored) => {
                self.compaction.follow(None);
                self.compaction.trouble = None;
                self.setbacks = Setbacks::default();
                return Ok(Some((file.from, stored)));
            }
            Err(error) => error,
        };
        self.setbacks.on_failed_restore(&error, now);
        match (&error, self.setbacks.rests_until) {
            // The file's digest is correct, so another fetch would bring the same bytes.
            (SnapshotError::Machine(_), Some(due)) => {
                self.incoming = Some(Incoming::Waiting { file, due });
            }
            // This includes a failed sync: a second one may succeed although the bytes are lost.
            _ => dir.remove(Form::Fetched, file.until),
        }
        Err(error)
    }
}

/// The size of a piece of a snapshot file, in bytes.
pub const PIECE: u64 = 16 * 1024;

/// The maximum number of pieces in one request.
pub const MOST: u32 = 64;

/// The time to wait for the first answer. The waiting time doubles after each request without an answer.
const FIRST_WAIT: Duration = Duration::from_millis(100);
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// A message about a snapshot file, between two leaders, or between a leader and a client that makes a backup.
///
/// The leader that has the file keeps no state about a transfer, because the receiver asks for each piece. If two
/// leaders have a snapshot file for the same instance, these files are equal, and each ends with a digest. The pieces
/// of a snapshot can come from any leader, and an interrupted transfer can continue where it stopped. The files of a
/// state machine on disk may differ. The digest then refuses a mixture, and the transfer begins again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// A client asks for a snapshot that covers at least the history before this instance. If the leader has no
    /// snapshot that covers this history, it makes a new snapshot.
    Want(Instance),
    /// The snapshot is not ready, but has progressed since the leader's last answer. The client must ask again.
    Soon,
    /// The sender has a snapshot that the addressee lacks.
    Offer {
        /// The first instance after the snapshot.
        until: Instance,
        /// The size of the snapshot file, in bytes.
        bytes: u64,
    },
    /// The sender asks for pieces of a snapshot file.
    Ask {
        /// The first instance after the snapshot.
        until: Instance,
        /// The offset of the first requested piece.
        at: u64,
        /// The number of requested pieces.
        pieces: u32,
    },
    /// A piece of a snapshot file.
    Piece {
        /// The first instance after the snapshot.
        until: Instance,
        /// The offset of the piece in the file.
        at: u64,
        /// The contents of the piece.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// The leader lacks a part of the history that the client wants. The field is the first instance whose chosen
    /// decree the leader does not know.
    Behind(Instance),
    /// The leader cannot make the snapshot, for this reason.
    Failed(String),
}

impl Framed for Transfer {
    const KIND: Kind = Kind::Transfer;
}

/// A snapshot file that is being fetched.
#[derive(Debug)]
pub struct Fetch {
    until: Instance,
    bytes: u64,
    file: Box<dyn Medium>,
    /// The leader from which the pieces are requested.
    from: Id,
    /// The offset before which all bytes have arrived.
    at: u64,
    /// The offsets of later pieces that have already arrived.
    beyond: BTreeSet<u64>,
    /// The offset at which the requested pieces end.
    asked: u64,
    /// The number of pieces in the last request.
    pieces: u32,
    wait: Duration,
    /// The time of the next request, if no answer arrives before.
    due: Instant,
}

impl Fetch {
    pub fn new(until: Instance, bytes: u64, file: Box<dyn Medium>, from: Id, now: Instant) -> Self {
        let (at, asked, beyond) = (0, 0, BTreeSet::new());
        Fetch { until, bytes, file, from, at, beyond, asked, pieces: 1, wait: FIRST_WAIT, due: now }
    }

    pub fn until(&self) -> Instance {
        self.until
    }

    pub fn from(&self) -> Id {
        self.from
    }

    /// Remembers that another leader offers the same snapshot file. If the current leader does not answer, the next
    /// requests go to the other leader.
    pub fn offered_by(&mut self, from: Id) {
        if self.wait > FIRST_WAIT {
            self.from = from;
        }
    }

    /// True if several requests in a row got no answer.
    pub fn is_stuck(&self) -> bool {
        self.wait >= LONGEST_WAIT
    }

    pub fn is_whole(&self) -> bool {
        self.at >= self.bytes
    }

    /// The number of bytes that have arrived without a gap, counted from the start of the file.
    pub fn has_come(&self) -> u64 {
        self.at.min(self.bytes)
    }

    /// The size of the file, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync()
    }

    pub fn due(&self) -> Instant {
        self.due
    }

    /// Writes a piece to the file. If the write fails, the piece is requested again.
    pub fn add(&mut self, at: u64, bytes: &[u8], now: Instant) -> io::Result<()> {
        let expected = PIECE.min(self.bytes.saturating_sub(at));
        let is_piece = at.is_multiple_of(PIECE) && bytes.len() as u64 == expected;
        if !is_piece || at < self.at || at >= self.asked || self.beyond.contains(&at) {
            return Ok(());
        }
        let offset = usize::try_from(at).map_err(io::Error::other)?;
        self.file.write_at(offset, bytes)?;
        self.beyond.insert(at);
        while self.beyond.remove(&self.at) {
            self.at += PIECE;
        }
        let wait = if self.is_whole() { Duration::ZERO } else { FIRST_WAIT };
        (self.wait, self.due) = (FIRST_WAIT, now + wait);
        Ok(())
    }

    /// The next request, if all pieces of the last request have arrived, or if the time to wait for them is over. Each
    /// request asks for more pieces than the previous request, as long as no piece is lost.
    pub fn next_question(&mut self, now: Instant) -> Option<Transfer> {
        let has_come = self.at >= self.asked;
        if self.is_whole() || !has_come && now < self.due {
            return None;
        }
        if has_come {
            self.pieces = (self.pieces * 2).min(MOST);
        } else {
            self.pieces = (self.pieces / 2).max(1);
            self.wait = (self.wait * 2).min(LONGEST_WAIT);
        }
        self.due = now + self.wait;
        self.asked = self.at + u64::from(self.pieces) * PIECE;
        Some(Transfer::Ask { until: self.until, at: self.at, pieces: self.pieces })
    }
}
