//! The snapshot files in a leader's folder, and their format.
//!
//! ```text
//! file    = "syns", version (u32), size of the state in bytes (u64), state, machine, digest
//! state   = identity of the cluster as text, first instance after the snapshot, number of commands applied,
//!           hash chain of the history, sessions, from version 2 on the active version of the state machine, and in
//!           version 3 the time of the log, which version 4 follows by the epoch, version 5 by the pieces of
//!           large commands, and version 6 by the stamp of the timers; all encoded by the codec
//! machine = the pieces of the state machine's snapshot; each piece has its size in bytes (u64), and its bytes
//! digest  = BLAKE3 hash of all bytes before the digest
//! ```
//!
//! All numbers are little-endian. The identity in a backup also
//! has its [origin](super::origin).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use synod_base::codec::{self, DecodeError};
use synod_base::text::grouped;
use synod_paxos::executor::Sessions;
use synod_paxos::learner::Learner;
use synod_paxos::log_time::Stamp;
use synod_paxos::spans::Spans;
use synod_paxos::{
    AnyStateMachine, Block, Epoch, Instance, Outdated, RestoreError, Retention, Snapshot,
};
use thiserror::Error;

use super::origin::Origin;
use super::progress::{Progress, ProgressLog, Task, TaskProgress};
use super::{checkpoint, history, increment};
use crate::env::Environment;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::folder::{Directory, Folder, Medium, UNFINISHED};
use crate::env::histogram::Histogram;
use crate::env::panics::holding_panics;
use crate::membership::identity::{ClusterIdentity, NoIdentity, StateDigest};
use crate::storage::disk_machine::OnDisk;
use crate::storage::history_hash::Chain;

/// The prefix in the file names of snapshots.
pub const PREFIX: &str = "snapshot-";

/// The number of bytes written between two disk syncs; a larger number would delay the disk syncs of the journal.
const SYNCED_BYTES: Limit = Limit::new(256 << 10, Site::ShortSnapshotParts, 4 << 10);

/// The pause of the background thread after each piece, as a multiple of the time that the piece took. The pauses help
/// the journals on the same disk, but the old state stays in memory for longer.
const REST_FACTOR: u32 = 1;

/// The number of snapshots to keep: the last snapshot and the previous snapshot. One older snapshot stays for as long
/// as another leader fetches it.
const SNAPSHOTS_KEPT: usize = 2;

/// A file counts as being fetched for this time after the last request for it.
pub const FETCHED_FOR: Duration = Duration::from_secs(6);

/// A receiver that is still there asks more often than this.
const IDLE: Duration = Duration::from_secs(1);

/// The kinds of files that contain a snapshot. A starting member loads the last [`Complete`](Form::Complete) file, and
/// deletes all other kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// A durable snapshot of this leader.
    Complete,
    /// A snapshot that this leader is writing.
    Written,
    /// A snapshot that this leader is fetching from another leader.
    Fetched,
    /// A snapshot that exists only because clients fetch it as a backup.
    Backup,
    /// A snapshot that exists only because leaders fetch it, of a machine that is [its own](super::synced).
    Copy,
    /// A [checkpoint] that is being written.
    Checkpoint,
}

impl Form {
    const TEMPORARY: [Form; 5] =
        [Form::Written, Form::Fetched, Form::Backup, Form::Copy, Form::Checkpoint];

    fn suffix(self) -> &'static str {
        match self {
            Form::Complete => "",
            Form::Written => UNFINISHED,
            Form::Fetched => ".fetched.unfinished",
            Form::Backup => ".backup.unfinished",
            Form::Copy => ".copy.unfinished",
            Form::Checkpoint => ".checkpoint.unfinished",
        }
    }

    /// The name of the file with the snapshot of the history before this instance.
    pub(super) fn name(self, until: Instance) -> String {
        format!("{}{}", name(until), self.suffix())
    }
}

/// The file name of the durable snapshot of the history before this instance.
fn name(until: Instance) -> String {
    format!("{PREFIX}{:020}", until.0)
}

/// The first instance after the snapshot with this file name; `None` if the file is not a snapshot.
fn end(name: &str) -> Option<Instance> {
    let until = name.strip_prefix(PREFIX)?.parse().ok().map(Instance)?;
    (self::name(until) == name).then_some(until)
}

/// True for full snapshots, increments, histories and checkpoints.
pub fn is_snapshot(name: &str) -> bool {
    end(name).or(checkpoint::end(name)).is_some()
        || increment::instances(name).or(history::instances(name)).is_some()
}

/// True for the files that a starting member deletes.
pub fn is_temporary(name: &str) -> bool {
    Form::TEMPORARY.iter().any(|form| name.strip_suffix(form.suffix()).is_some_and(is_snapshot))
}

#[derive(Clone, Debug)]
pub struct SnapshotDir {
    environment: Environment,
    path: PathBuf,
    pub(super) cluster: Arc<ClusterIdentity>,
    /// A state machine of the same type as the state machines in the snapshots.
    machine: Arc<AnyStateMachine>,
    /// The name of the program, for backups.
    program: Option<Arc<String>>,
    /// The time of the last request for each file that was fetched lately. All clones share these times.
    requests: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// How long the syncs of written snapshots have taken. All clones share these times too.
    pub(super) syncs: Arc<Mutex<Histogram>>,
}

impl SnapshotDir {
    /// Opens the snapshots in the folder `path`. The snapshots must belong to this cluster, and to a state machine of
    /// the same type as `machine`.
    pub fn new(
        environment: &Environment,
        path: &Path,
        cluster: &Arc<ClusterIdentity>,
        machine: &AnyStateMachine,
    ) -> Self {
        let (environment, machine) = (environment.clone(), Arc::new(OnDisk::prototype(machine)));
        let (path, cluster) = (path.to_owned(), Arc::clone(cluster));
        SnapshotDir {
            environment,
            path,
            cluster,
            machine,
            program: None,
            requests: Arc::default(),
            syncs: Arc::default(),
        }
    }

    /// Lets backups name the program that has saved them.
    pub fn of_program(self, program: Option<Arc<String>>) -> Self {
        SnapshotDir { program, ..self }
    }

    pub(super) fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Returns true if the state machine is [its own snapshot](super::synced).
    pub(super) fn is_synced(&self) -> bool {
        self.machine.is_own_snapshot()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn buggify(&self) -> Buggify {
        self.environment.buggify()
    }

    pub(super) fn folder(&self) -> Box<dyn Folder> {
        self.environment.look_at_folder(&self.path)
    }

    /// The files that were requested within the last [`FETCHED_FOR`], each with the time of its last request.
    fn requests(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.environment.now();
        requests.retain(|_, at| now < *at + FETCHED_FOR);
        requests
    }

    /// Remembers that somebody needs this file now.
    pub(super) fn request(&self, form: Form, until: Instance) {
        self.requests().insert(form.name(until), self.environment.now());
    }

    /// True if somebody has needed this file within the last [`FETCHED_FOR`].
    pub(super) fn is_requested(&self, form: Form, until: Instance) -> bool {
        self.requests().contains_key(&form.name(until))
    }

    /// True if nobody has needed this file within the last [`IDLE`].
    pub(super) fn is_idle(&self, form: Form, until: Instance) -> bool {
        self.requests().get(&form.name(until)).is_none_or(|at| *at + IDLE <= self.environment.now())
    }

    /// The first instance after each snapshot, starting with the last snapshot.
    pub(super) fn ends(folder: &dyn Folder) -> io::Result<Vec<Instance>> {
        let mut all: Vec<Instance> = folder.names()?.iter().filter_map(|name| end(name)).collect();
        all.sort_unstable_by(|one, other| other.cmp(one));
        Ok(all)
    }

    /// Reads the last full snapshot, if there is one, and applies the increments after it.
    pub fn last(&self) -> Result<Option<Stored>, LastStateError> {
        let folder = self.folder();
        let ends = Self::ends(&*folder).map_err(LastStateError::Folder)?;
        let Some(name) = ends.first().copied().map(name) else { return Ok(None) };
        let full = self
            .read(&name, &Progress::default())
            .map_err(|error| LastStateError::File(name, error))?;
        self.with_increments(full).map(Some)
    }

    pub(super) fn with_increments(&self, mut last: Stored) -> Result<Stored, LastStateError> {
        let later = Self::increments_from(&*self.folder(), last.snapshot.until);
        let later = later.map_err(LastStateError::Folder)?;
        let mut log = ProgressLog::new(self.environment.now());
        for (done, instances) in later.iter().enumerate() {
            if log.is_due(self.environment.now()) {
                let path = self.path.display();
                tracing::info!("{path}: has applied {done} of {} increments", later.len());
            }
            last = self
                .follow(last, instances)
                .map_err(|error| LastStateError::File(increment::name(instances), error))?;
        }
        Ok(last)
    }

    /// The end of the increments that continue the history from this instance on.
    pub(super) fn reach(&self, from: Instance) -> Instance {
        let later = Self::increments_from(&*self.folder(), from).unwrap_or_default();
        later.last().map_or(from, |last| last.end)
    }

    /// Applies the increment with these instances to a snapshot.
    fn follow(&self, before: Stored, instances: &Range<Instance>) -> Result<Stored, SnapshotError> {
        let Stored { snapshot, mut chain } = before;
        let (mut log, file) =
            (Learner::after(snapshot.until), (&*self.folder(), &*increment::name(instances)));
        while log.first_unchosen() < instances.end {
            let from = log.first_unchosen();
            let (decrees, ()) = increment::read_from(file, self.cluster.digest(), from)?;
            log.learn(from, &decrees);
        }
        chain.follow(&log, log.first_unchosen());
        let snapshot = Arc::new(holding_panics(|| snapshot.followed_by(&log, self.retention())));
        snapshot.machine.knows(snapshot.machine.active())?;
        Ok(Stored { snapshot, chain: chain.end() })
    }

    /// The instances of the increments that continue the history from this instance on without a gap, in order.
    fn increments_from(
        folder: &dyn Folder,
        mut from: Instance,
    ) -> io::Result<Vec<Range<Instance>>> {
        let mut chain = Vec::new();
        for instances in folder.names()?.iter().filter_map(|name| increment::instances(name)) {
            if instances.contains(&from) {
                from = instances.end;
                chain.push(instances);
            }
        }
        Ok(chain)
    }

    /// Some decrees from this instance on; `None` if no increment has this instance.
    pub(super) fn decrees(&self, from: Instance) -> Result<Option<Block>, SnapshotError> {
        let folder = self.folder();
        let name = Self::increments_from(&*folder, from)?.first().map(increment::name);
        let Some(name) = name else { return Ok(None) };
        let (decrees, ()) = increment::read_from((&*folder, &name), self.cluster.digest(), from)?;
        Ok(Some(decrees))
    }

    /// The end of the last full snapshot that does not reach beyond this instance.
    pub(super) fn last_full(&self, within: Instance) -> Option<Instance> {
        Self::ends(&*self.folder()).ok()?.into_iter().find(|until| *until <= within)
    }

    /// Makes a snapshot durable, given the last decrees before its end. Writes only these decrees if the folder has all
    /// earlier history. Returns true if a full snapshot is due, because the increments are about as large as the state.
    pub(super) fn put_after(
        &self,
        stored: &Stored,
        decrees: &Spans,
        progress: &Progress,
    ) -> io::Result<bool> {
        let (folder, until) = (self.folder(), stored.snapshot.until);
        let (full, first) = (self.last_full(until), decrees.first().unwrap_or(until));
        let before = Self::increments_from(&*folder, full.unwrap_or(until))?;
        let reach = full.map(|full| before.last().map_or(full, |last| last.end));
        if first == until || reach < Some(first) {
            return self.put(stored, Some(progress)).map(|()| false);
        }
        self.put_increment(decrees, progress)?;
        let bytes: u64 =
            before.iter().filter_map(|it| folder.length(&increment::name(it)).ok()).sum();
        let bytes = bytes + decrees.size() as u64;
        let size = stored.snapshot.machine.size();
        if OnDisk::of(&stored.snapshot.machine).is_none() {
            return Ok(bytes >= size);
        }
        // A state on disk may be as large as a quarter of the disk. Beside it, there is room for two full snapshots,
        // and for increments of its size. A quarter of those is left for the commands during a compaction.
        if Self::bytes_of_increments(&*folder)? >= size {
            self.prune(1)?;
        }
        Ok(bytes >= size / 4 * 3)
    }

    /// Writes consecutive decrees, if there are any. They are durable when the call returns.
    pub(super) fn put_increment(&self, decrees: &Spans, progress: &Progress) -> io::Result<()> {
        let Some((first, end)) = decrees.first().zip(decrees.end()) else { return Ok(()) };
        // The log grows in memory until the increment is durable, so there are no pauses.
        self.write_file(Form::Written, end, Some(progress), 0, |out| {
            increment::write(self, decrees, |_| (), out)
        })?;
        let mut folder = self.folder();
        folder.rename(&Form::Written.name(end), &increment::name(&(first..end)))?;
        folder.sync()
    }

    /// The size of all increments, also of those that the last full snapshot covers.
    fn bytes_of_increments(folder: &dyn Folder) -> io::Result<u64> {
        let names = folder.names()?;
        let increments = names.iter().filter(|name| increment::instances(name).is_some());
        Ok(increments.filter_map(|name| folder.length(name).ok()).sum())
    }

    /// Checks a snapshot file, and restores its state machine. That may take minutes, so the call logs its progress,
    /// and returns an error once it is told to stop.
    fn read(&self, name: &str, progress: &Progress) -> Result<Stored, SnapshotError> {
        let total = self.folder().length(name)?;
        let mut observe = self.observer(self.path.join(name), total, progress);
        let at_once = self.buggify().limit(READ_BYTES);
        let file = SnapshotFile::open_observed(self.folder(), name, at_once, &mut |_| observe(0))?;
        file.stored(&self.cluster, &self.machine, &mut observe)
    }

    /// Logs that a restore from this file of `total` bytes begins. Returns the [`Observer`] that logs its progress.
    fn observer(
        &self,
        path: PathBuf,
        total: u64,
        progress: &Progress,
    ) -> impl FnMut(usize) -> io::Result<()> {
        tracing::info!(
            "{}: restores the state machine from these {} bytes",
            path.display(),
            grouped(total)
        );
        let mut log = ProgressLog::new(self.environment.now());
        move |bytes| {
            if log.is_due(self.environment.now()) {
                let status = TaskProgress { task: Task::Restore, done: progress.bytes(), total };
                tracing::info!("{}: {status}", path.display());
            }
            progress.add(bytes)
        }
    }

    /// Makes the [first](Self::first) snapshot durable.
    pub fn put_first(&self, first: &Stored) -> io::Result<()> {
        if self.is_synced() { self.put_synced(first) } else { self.put(first, None) }
    }

    /// The first snapshot of a cluster that [begins](super::beginning) with the state in this file.
    pub fn first(&self, file: &SnapshotFile, begins: StateDigest) -> Result<Stored, SnapshotError> {
        let progress = Progress::default();
        let mut observe = self.observer(PathBuf::from(&file.name), file.bytes(), &progress);
        file.first_snapshot(begins, &self.machine, self.retention(), &mut observe)
    }

    fn retention(&self) -> Retention {
        Retention { lease: self.cluster.lease, reply_bytes: self.cluster.reply_bytes }
    }

    /// The size of a snapshot file, in bytes.
    pub(super) fn length(&self, form: Form, until: Instance) -> io::Result<u64> {
        self.folder().length(&form.name(until))
    }

    /// Creates the file for a snapshot from another leader.
    pub(super) fn begin(&self, until: Instance) -> io::Result<Box<dyn Medium>> {
        self.folder().make(&Form::Fetched.name(until))
    }

    /// Deletes a file, if it exists.
    pub(super) fn remove(&self, form: Form, until: Instance) {
        let _ = self.folder().remove(&form.name(until));
    }

    /// Checks a snapshot that was fetched, and renames its file to the final name. The snapshot is durable when the
    /// call returns, unless its state machine is its own snapshot: that one is saved once the leader has taken it.
    pub(super) fn take_on(
        &self,
        until: Instance,
        progress: &Progress,
    ) -> Result<Stored, SnapshotError> {
        // Until the restore is complete, the disk has the old state and the new one.
        if OnDisk::of(&self.machine).is_some() {
            self.prune(1)?;
        }
        let name = Form::Fetched.name(until);
        self.read(&name, progress).and_then(|stored| {
            if stored.snapshot.until != until {
                return Err(SnapshotError::Damaged);
            }
            if self.is_synced() {
                self.remove(Form::Fetched, until);
                return Ok(stored);
            }
            self.folder().open(&name)?.sync()?;
            self.finish(Form::Fetched, until)?;
            self.put_checkpoint(&stored);
            Ok(stored)
        })
    }

    /// Renames a complete snapshot file to its final name, and deletes older snapshots.
    fn finish(&self, form: Form, until: Instance) -> io::Result<()> {
        self.folder().rename(&form.name(until), &name(until))?;
        self.prune(SNAPSHOTS_KEPT)
    }

    /// Writes a full snapshot of a state that is already durable. Deletes older files first, to make room.
    pub(super) fn compact(&self, stored: &Stored, progress: &Progress) -> io::Result<()> {
        if self.is_synced() {
            return self.write(stored, Form::Copy, Some(progress));
        }
        self.prune(1)?;
        if self.environment.happens(Site::EarlySnapshotRetries, 0.25) {
            return Err(io::Error::other("this compaction fails on purpose"));
        }
        self.put(stored, Some(progress))
    }

    /// Syncs the folder. Then deletes all full snapshots but this many, and the increments before the remaining ones.
    fn prune(&self, kept: usize) -> io::Result<()> {
        let mut folder = self.folder();
        // Another thread may have renamed a file a moment ago. Only names from before the sync are durable.
        let mut durable = Self::ends(&*folder)?;
        folder.sync()?;
        let mut old = durable.split_off(kept.min(durable.len()));
        // If several old snapshots are being fetched, the oldest one stays, because it was requested first. But a fetch
        // that has paused may have ended, and gives way to one that moves.
        let is_moving = |old: &Instance| !self.is_idle(Form::Complete, *old);
        let is_fetched = |old: &Instance| self.is_requested(Form::Complete, *old);
        if let Some(fetched) = old.iter().rposition(is_moving).or(old.iter().rposition(is_fetched))
        {
            durable.push(old.remove(fetched));
        }
        // Another thread may have deleted some of them. If a file cannot be deleted, the next snapshot tries again.
        old.into_iter().for_each(|old| self.remove(Form::Complete, old));
        // Whoever fetches a snapshot needs the increments after it next.
        let oldest = durable.pop().unwrap_or_default();
        for name in folder.names()? {
            if increment::instances(&name).is_some_and(|instances| instances.end <= oldest) {
                let _ = folder.remove(&name);
            }
        }
        Ok(())
    }

    /// Writes a snapshot, and deletes older snapshots. The snapshot is durable when the call returns.
    ///
    /// With `progress`, the snapshot is written in the background: the write pauses most of the time, and returns an
    /// error once it is told to stop.
    pub fn put(&self, stored: &Stored, progress: Option<&Progress>) -> io::Result<()> {
        self.write(stored, Form::Written, progress)?;
        let until = stored.snapshot.until;
        self.finish(Form::Written, until).inspect_err(|_| self.remove(Form::Written, until))
    }

    /// Writes a snapshot to a temporary file of this form. After an error, the call deletes the incomplete file, which
    /// may have filled the disk.
    pub(super) fn write(
        &self,
        stored: &Stored,
        form: Form,
        progress: Option<&Progress>,
    ) -> io::Result<()> {
        let rest = if progress.is_some() { REST_FACTOR } else { 0 };
        let program = self.program.as_deref().map(String::as_str);
        let origin = match form {
            Form::Backup => Origin::of(&self.cluster, &self.machine, program),
            _ => Origin::default(),
        };
        self.write_file(form, stored.snapshot.until, progress, rest, |out| {
            write(&origin.added_to(&self.cluster), stored, out)
        })
    }

    /// Writes what `encode` produces. After each piece, the call pauses `rest` times as long as the piece took.
    pub(super) fn write_file(
        &self,
        form: Form,
        until: Instance,
        progress: Option<&Progress>,
        rest: u32,
        encode: impl FnOnce(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut file, mut at) = (self.folder().make(&form.name(until))?, 0);
        let (mut unsynced, mut since) = (0, self.environment.now());
        let max_unsynced = self.buggify().limit(SYNCED_BYTES);
        let written = encode(&mut |part| {
            for piece in part.chunks(max_unsynced) {
                file.write_at(at, piece)?;
                (at, unsynced) = (at + piece.len(), unsynced + piece.len());
                progress.map_or(Ok(()), |progress| progress.add(piece.len()))?;
                if unsynced >= max_unsynced {
                    self.timed(|| file.sync())?;
                    self.environment.rest(since, rest);
                    (unsynced, since) = (0, self.environment.now());
                }
            }
            Ok(())
        });
        let written = written.and_then(|()| self.timed(|| file.sync()));
        written.inspect_err(|_| self.remove(form, until))
    }

    fn timed(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let began = self.environment.now();
        let synced = sync();
        let took = self.environment.now().saturating_duration_since(began);
        self.syncs.lock().unwrap_or_else(PoisonError::into_inner).add(took, 1);
        synced
    }
}

const MAGIC: &[u8; 4] = b"syns";
const VERSION: u32 = 7;
/// The number of bytes in a snapshot file before the state.
const HEAD: usize = 16;
const DIGEST: usize = 32;
/// The number of bytes to read at a time.
const READ_BYTES: Limit<u64> = Limit::new(1 << 20, Site::ShortSnapshotParts, 100);

/// A snapshot, together with the hash chain of the history before it.
#[derive(Clone, Debug)]
pub struct Stored {
    pub snapshot: Arc<Snapshot>,
    /// The hash chain at the end of the snapshot.
    pub chain: Chain,
}

impl Stored {
    /// Saves the snapshot of this cluster's state to a file outside the leaders' folders. The file is durable when the
    /// call returns.
    pub fn save_as(&self, path: &Path, cluster: &ClusterIdentity) -> io::Result<()> {
        let (mut folder, name) = Directory::of(path)?;
        let unfinished = format!("{name}{UNFINISHED}");
        let (mut file, mut at) = (folder.make(&unfinished)?, 0);
        let written =
            write(cluster, self, &mut |part| file.write_at(at, part).map(|()| at += part.len()));
        let renamed =
            written.and_then(|()| file.sync()).and_then(|()| folder.rename(&unfinished, &name));
        renamed.inspect_err(|_| _ = folder.remove(&unfinished)).and_then(|()| folder.sync())
    }
}

/// The reason why a file cannot be used as a snapshot.
#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error(transparent)]
    File(#[from] io::Error),
    /// The file was written by a newer version of this program.
    #[error("it is of version {0}, and this program reads up to version {VERSION}")]
    Newer(u32),
    /// The file is not a snapshot, or its bytes have changed.
    #[error("it is no snapshot, or it is damaged")]
    Damaged,
    /// The snapshot belongs to another cluster, and the text describes the differences.
    #[error("{0}")]
    Foreign(String),
    /// The file is undamaged, but this version of the program cannot decode it.
    #[error("it cannot be decoded: {0}")]
    Undecodable(#[from] DecodeError),
    /// The identity of the snapshot's cluster cannot be read.
    #[error(transparent)]
    Nobodys(#[from] NoIdentity),
    /// The clients' sessions in the snapshot contradict each other.
    #[error("its sessions are not sound: {0}")]
    Unsound(&'static str),
    #[error(transparent)]
    Machine(#[from] RestoreError),
    #[error(transparent)]
    Outdated(#[from] Outdated),
}

impl SnapshotError {
    /// Returns the error for a file whose version is above the known ones. No program will have such a high one as 256.
    pub(super) fn of_unknown_version(version: u32) -> Self {
        if version < 256 { SnapshotError::Newer(version) } else { SnapshotError::Damaged }
    }
}

/// Why a leader's last state cannot be loaded from its folder.
#[derive(Debug)]
pub enum LastStateError {
    /// The folder cannot be listed.
    Folder(io::Error),
    /// The file with this name cannot be used.
    File(String, SnapshotError),
}

/// The part of a snapshot file before the state machine.
#[derive(Debug, Serialize, Deserialize)]
struct State<'a> {
    cluster: Cow<'a, str>,
    until: Instance,
    applied: u64,
    chain: Cow<'a, Chain>,
    sessions: Cow<'a, Sessions>,
}

/// Encodes a snapshot file, and passes its bytes to the function `write` part by part.
fn write(
    cluster: &ClusterIdentity,
    Stored { snapshot, chain }: &Stored,
    write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let Snapshot { until, applied, ref sessions, ref machine, ref epoch } = **snapshot;
    let (chain, sessions) = (Cow::Borrowed(chain), Cow::Borrowed(sessions));
    let state = State { cluster: cluster.to_string().into(), until, applied, chain, sessions };
    let Sessions { time, pieces, term, .. } = &snapshot.sessions;
    let state = codec::to_vec(
        &(state, machine.active(), time, epoch, pieces, time.stamp, term),
        usize::MAX,
    );
    let state = state.map_err(io::Error::other)?;
    let mut hasher = blake3::Hasher::new();
    let mut add = |bytes: &[u8]| {
        hasher.update(bytes);
        write(bytes)
    };
    add(MAGIC)?;
    add(&VERSION.to_le_bytes())?;
    add(&(state.len() as u64).to_le_bytes())?;
    add(&state)?;
    let mut add = |piece: &[u8]| add(&(piece.len() as u64).to_le_bytes()).and_then(|()| add(piece));
    match OnDisk::of(machine) {
        Some(machine) => machine.save(&mut add)?,
        None => machine.pieces().try_for_each(|piece| add(&piece))?,
    }
    write(hasher.finalize().as_bytes())
}

/// Is told the size of each part of a file that has been read. Its error ends the reading.
pub(super) type Observer<'a> = &'a mut dyn FnMut(usize) -> io::Result<()>;

/// A snapshot file whose digest is correct.
#[derive(Debug)]
pub struct SnapshotFile {
    folder: Box<dyn Folder>,
    name: String,
    cluster: ClusterIdentity,
    origin: Origin,
    state: State<'static>,
    /// The active version of the state machine.
    active: u32,
    epoch: Epoch,
    /// The offsets in the file at which the state machine begins and ends.
    machine: (u64, u64),
    digest: StateDigest,
}

impl SnapshotFile {
    pub fn at(path: &Path) -> Result<Self, SnapshotError> {
        let (folder, name) = Directory::of(path)?;
        SnapshotFile::open(Box::new(folder), &name)
    }

    /// Opens a snapshot file, and reads the whole file to check the digest.
    pub fn open(folder: Box<dyn Folder>, name: &str) -> Result<Self, SnapshotError> {
        SnapshotFile::open_observed(folder, name, READ_BYTES.usual, &mut |_| Ok(()))
    }

    /// Opens a snapshot file, of which it reads `at_once` bytes at a time.
    fn open_observed(
        folder: Box<dyn Folder>,
        name: &str,
        at_once: u64,
        observe: Observer<'_>,
    ) -> Result<Self, SnapshotError> {
        let head = folder.read_part(name, 0, HEAD)?;
        let head: [u8; HEAD] = head.try_into().map_err(|_| SnapshotError::Damaged)?;
        let (version, length) = head.strip_prefix(MAGIC).ok_or(SnapshotError::Damaged)?.split_at(4);
        let version = version.try_into().map_or(0, u32::from_le_bytes);
        if version > VERSION {
            return Err(SnapshotError::of_unknown_version(version));
        }
        let length = length.try_into().map_or(0, u64::from_le_bytes);
        let end = folder.length(name)?.checked_sub(DIGEST as u64);
        let begins = length.checked_add(HEAD as u64);
        let (Some(begins), Some(end)) = (begins.filter(|begins| Some(*begins) <= end), end) else {
            return Err(SnapshotError::Damaged);
        };
        let mut of_all = blake3::Hasher::new();
        let state = read(&*folder, name, 0, begins)?;
        of_all.update(&state);
        let (mut of_machine, mut at) = (blake3::Hasher::new(), begins);
        while at < end {
            let part = read(&*folder, name, at, end.min(at + at_once))?;
            observe(part.len())?;
            of_all.update(&part);
            of_machine.update(&part);
            at += part.len() as u64;
        }
        if read(&*folder, name, end, end + DIGEST as u64)? != of_all.finalize().as_bytes() {
            return Err(SnapshotError::Damaged);
        }
        let rest = &mut state.get(HEAD..).unwrap_or_default();
        let mut state: State<'static> = codec::take(rest)?;
        let active = if version >= 2 { codec::take(rest)? } else { 0 };
        if version >= 3 {
            state.sessions.to_mut().time = codec::take(rest)?;
        }
        let epoch = if version >= 4 { codec::take(rest)? } else { Epoch::default() };
        if version >= 5 {
            state.sessions.to_mut().pieces = codec::take(rest)?;
        }
        if version >= 6 {
            state.sessions.to_mut().time.stamp = codec::take(rest)?;
        }
        if version >= 7 {
            state.sessions.to_mut().term = codec::take(rest)?;
        }
        codec::decode::<()>(rest, 0)?;
        state.sessions.invariants().map_err(SnapshotError::Unsound)?;
        let mut cluster = state.cluster.parse()?;
        let origin = Origin::take_from(&mut cluster);
        let (name, digest) = (name.to_owned(), StateDigest::of(&of_machine));
        Ok(SnapshotFile {
            folder,
            name,
            cluster,
            origin,
            state,
            active,
            epoch,
            machine: (begins, end),
            digest,
        })
    }

    /// The same snapshot file after it was renamed within its folder.
    pub fn renamed(self, name: &str) -> Self {
        SnapshotFile { name: name.to_owned(), ..self }
    }

    pub fn cluster(&self) -> &ClusterIdentity {
        &self.cluster
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub fn until(&self) -> Instance {
        self.state.until
    }

    /// The number of commands that the state machine had applied.
    pub fn applied(&self) -> u64 {
        self.state.applied
    }

    /// The time of the log, in milliseconds since 1970; 0 if it has none.
    pub(super) fn time(&self) -> u64 {
        self.state.sessions.time.now()
    }

    pub(super) fn stamp(&self) -> Option<Stamp> {
        self.state.sessions.time.stamp
    }

    pub(crate) fn active(&self) -> u32 {
        self.active
    }

    /// The number of clients with a session in the snapshot.
    pub fn sessions(&self) -> usize {
        self.state.sessions.clients()
    }

    /// The size of the state machine in the snapshot, in bytes.
    pub fn bytes(&self) -> u64 {
        self.machine.1 - self.machine.0
    }

    pub fn digest(&self) -> StateDigest {
        self.digest
    }

    /// Restores the state machine, which must have the same type as `machine`.
    pub fn machine(&self, machine: &AnyStateMachine) -> Result<AnyStateMachine, SnapshotError> {
        self.machine_observed(machine, &mut |_| Ok(()))
    }

    pub(super) fn machine_observed(
        &self,
        machine: &AnyStateMachine,
        observe: Observer<'_>,
    ) -> Result<AnyStateMachine, SnapshotError> {
        machine.knows(self.active)?;
        let mut pieces = Pieces { file: self, at: self.machine.0, observe };
        let mut failed = None;
        let assembled = match OnDisk::of(machine) {
            Some(machine) => {
                machine.restored(&mut pieces.map(|it| it.map_err(|error| error.to_string())))
            }
            None => machine.assembled(
                &mut pieces.by_ref().map_while(|it| it.map_err(|error| failed = Some(error)).ok()),
            ),
        };
        failed.map_or_else(|| Ok(assembled?.with_active(self.active)), Err)
    }

    /// Reads the whole snapshot, which must belong to this cluster and to a state machine of `machine`'s type.
    pub(super) fn stored(
        self,
        cluster: &ClusterIdentity,
        machine: &AnyStateMachine,
        observe: Observer<'_>,
    ) -> Result<Stored, SnapshotError> {
        let differences = ClusterIdentity::differences(&self.cluster, cluster);
        if !differences.is_empty() {
            return Err(SnapshotError::Foreign(differences.join("; ")));
        }
        let machine = self.machine_observed(machine, observe)?;
        Ok(self.with_machine(machine))
    }

    /// Reads the whole snapshot, whichever cluster it belongs to.
    pub(crate) fn load(&self, machine: &AnyStateMachine) -> Result<Stored, SnapshotError> {
        Ok(self.with_machine(self.machine(machine)?))
    }

    fn with_machine(&self, machine: AnyStateMachine) -> Stored {
        let State { until, applied, ref chain, ref sessions, .. } = self.state;
        let snapshot = Snapshot {
            until,
            applied,
            sessions: Sessions::clone(sessions),
            machine: Arc::new(machine),
            epoch: self.epoch.clone(),
        };
        Stored { snapshot: Arc::new(snapshot), chain: Chain::clone(chain) }
    }
}

/// Reads all bytes of a file between two offsets. If the file ends before the second offset, it is damaged.
pub(super) fn read(
    folder: &dyn Folder,
    name: &str,
    from: u64,
    to: u64,
) -> Result<Vec<u8>, SnapshotError> {
    let length = usize::try_from(to - from).map_err(io::Error::other)?;
    let bytes = folder.read_part(name, from, length)?;
    if bytes.len() == length { Ok(bytes) } else { Err(SnapshotError::Damaged) }
}

/// The pieces of the state machine in a snapshot file, up to the first piece that cannot be read.
struct Pieces<'a> {
    file: &'a SnapshotFile,
    at: u64,
    observe: Observer<'a>,
}

impl Pieces<'_> {
    /// Reads the next `length` bytes of the state machine.
    fn take(&mut self, length: u64) -> Result<Vec<u8>, SnapshotError> {
        let (from, end) = (self.at, self.file.machine.1);
        let to = from.checked_add(length).filter(|to| *to <= end).ok_or(SnapshotError::Damaged)?;
        self.at = to;
        let bytes = read(&*self.file.folder, &self.file.name, from, to)?;
        (self.observe)(bytes.len())?;
        Ok(bytes)
    }

    fn piece(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let length = self.take(8)?.try_into().map_or(u64::MAX, u64::from_le_bytes);
        self.take(length)
    }
}

impl Iterator for Pieces<'_> {
    type Item = Result<Vec<u8>, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let end = self.file.machine.1;
        (self.at < end).then(|| self.piece().inspect_err(|_| self.at = end))
    }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use super::*;
    use crate::fixtures::common::{Temporary, identity_of};

    #[test]
    fn a_restore_counts_its_bytes_and_ends_when_it_is_told_to() {
        let folder = Temporary::new("restore-stops");
        let cluster = Arc::new(identity_of(&[("n1", true, true)]));
        let dir = SnapshotDir::new(
            &Environment::system(),
            &folder,
            &cluster,
            &AnyStateMachine::default(),
        );
        let snapshot = Arc::new(Snapshot {
            until: Instance(0),
            applied: 0,
            sessions: Sessions::default(),
            machine: Arc::default(),
            epoch: Epoch::default(),
        });
        dir.put(&Stored { snapshot, chain: Chain::default() }, None).unwrap();

        let progress = Progress::default();
        dir.read(&name(Instance(0)), &progress).unwrap();
        assert!(progress.bytes() > 0);
        progress.stop();
        let error = dir.read(&name(Instance(0)), &progress).unwrap_err();
        assert!(error.to_string().contains("interrupted"), "{error}");
    }
}
