//! An in-memory disk that can lose power, fill up or fail, and can end the process between any two system calls.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use fastrand::Rng;

use super::environment::VirtualClock;
use crate::env::folder::{Filling, Folder, Made, Maker, Medium, OpenFile};
use crate::model::simulation::mutants::ShellFault;
use crate::storage::journal::segment::used;
use crate::storage::snapshots::{PREFIX, is_snapshot, is_temporary};

/// The size of a sector, in bytes. A disk writes each sector completely or not at all.
pub const SECTOR: usize = 512;

/// A simulated disk with a single folder. After a power cut, any part of the unsynced data may survive: any sectors of
/// files, and any renames.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    state: Arc<Mutex<State>>,
    helper: Arc<Mutex<Helper>>,
    /// The lock on the folder, held by the process that has opened the folder.
    _held: Option<Arc<()>>,
}

/// A fault that slows a disk down. The disk must know its end, because a background thread does all its syncs ahead of
/// the cluster's time.
#[derive(Clone, Copy, Debug)]
pub struct Slowness {
    pub sync: Duration,
    /// A sync that begins at this time of the machine's clock, or later, has the usual speed.
    pub until: Duration,
}

/// A fault that lets single system calls fail, also those that only read. The next call may succeed again.
#[derive(Clone, Copy, Debug)]
pub struct Flakiness {
    /// The only kind of call that fails; `None` if all kinds do.
    pub only: Option<Call>,
    /// The percentage of those calls that fail.
    pub percent: u32,
    /// True if only calls for snapshots and for the folder itself fail. A member ends at the first error of its journal.
    pub spares_journal: bool,
}

/// A kind of system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Lists the folder, or opens, measures or reads a file.
    Read,
    /// Makes, writes, renames or deletes a file.
    Write,
    Sync,
}

#[derive(Clone, Debug, Default)]
struct State {
    files: Vec<Contents>,
    /// The file that belongs to each name, as processes currently see the folder. A power cut resets the names in the
    /// folder to `durable_names`.
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    /// The changes to the names of files since the last sync of the folder. The disk applies each change of names
    /// atomically.
    renames: Vec<Vec<(String, Option<usize>)>>,
    /// The number of system calls that will still succeed before all later calls fail; `None` if there is no such
    /// limit.
    works: Option<usize>,
    /// True once a call has failed for that reason. A process survives that if the call was for a snapshot.
    has_refused: bool,
    /// The number of system calls so far, including failed calls.
    calls: usize,
    sync_takes: Option<(VirtualClock, Duration)>,
    slowness: Option<Slowness>,
    /// The time that the reader of a snapshot needs for each KiB.
    snapshot_takes: Duration,
    /// No sync returns before the clock shows this time.
    stalls_until: Duration,
    is_full: bool,
    copies_on_write: bool,
    /// True if the disk has room for everything but snapshots.
    refuses_snapshots: bool,
    sync_fails: bool,
    flakiness: Option<(Flakiness, Rng)>,
    /// True once a call has failed since the disk became flaky.
    has_flaked: bool,
    /// True once a removal has failed since then.
    has_failed_removal: bool,
    lock: Weak<()>,
    /// True once a snapshot of another leader has come to this disk.
    has_fetched: bool,
    watch: Watch,
    copies: Copies,
    fault: Option<ShellFault>,
}

/// The moments of a turn at which a disk copies itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch {
    /// Before each rename, and after each removal.
    pub names: bool,
    /// During the sync of a journal's batch of several sectors. Each bit says whether one of them survives a power cut.
    pub tears: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct Copies {
    pub at_names: Vec<Disk>,
    /// True if a watched turn has removed a file, or has made a segment or a snapshot.
    pub has_renamed: bool,
    /// The disk after a power cut during the sync of a batch, and after a failure of that sync.
    pub interrupted: Vec<Disk>,
}

#[derive(Clone, Debug, Default)]
struct Contents {
    durable: Vec<u8>,
    /// The contents that processes see, which include unsynced writes.
    cached: Vec<u8>,
    /// All data that was written to this file since the file's last sync. Each write consists of an offset, and of the
    /// contents of whole sectors at the time of the write.
    dirty: Vec<(usize, Vec<u8>)>,
    /// The sectors that a failed sync should have written. As on Linux, a later sync does not write the sectors of a
    /// failed sync, unless the process writes them again. After a power cut, the disk may or may not contain the
    /// sectors of a failed sync.
    unsynced: Vec<(usize, Vec<u8>)>,
}

/// The helper that prepares the next journal file in the background. The product runs this helper as a thread. To make
/// runs deterministic, a fixed schedule decides between which system calls of the process the helper makes its own
/// calls.
#[derive(Debug, Default)]
struct Helper {
    filling: Option<Filling>,
    filled: Option<io::Result<Box<dyn Medium>>>,
    /// The clock of the process, if syncs take time, and the time at which the helper's last call has returned.
    time: Option<(VirtualClock, Duration)>,
    schedule: Vec<usize>,
    turn: usize,
}

#[derive(Debug)]
struct DiskFile {
    disk: Disk,
    file: usize,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    fn call(&mut self) -> io::Result<()> {
        self.calls += 1;
        match &mut self.works {
            Some(0) => {
                self.has_refused = true;
                Err(io::ErrorKind::StorageFull.into())
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Fails now and then if the disk is flaky. `name` is `None` if the call concerns the folder itself.
    fn flake(&mut self, call: Call, name: Option<&str>) -> io::Result<()> {
        let Some((flakiness, random)) = &mut self.flakiness else { return Ok(()) };
        let is_spared =
            flakiness.spares_journal && name.is_some_and(|name| !is_snapshot_file(name));
        let may_fail = !is_spared && flakiness.only.is_none_or(|only| only == call);
        if may_fail && random.u32(..100) < flakiness.percent {
            self.has_flaked = true;
            return Err(io::Error::other("the disk is flaky"));
        }
        Ok(())
    }

    /// Like [`flake`](Self::flake), for a call on an open file.
    fn flake_open(&mut self, call: Call, file: usize) -> io::Result<()> {
        if self.flakiness.is_none() {
            return Ok(());
        }
        let named = self.names.iter().find(|(_, named)| **named == file);
        let name = named.map(|(name, _)| name.clone()).unwrap_or_default();
        self.flake(call, Some(&name))
    }

    /// Lets the time pass that it takes to read so many bytes of this file, if it is a snapshot.
    fn read_snapshot(&self, name: &str, bytes: usize) {
        if let Some((clock, _)) = &self.sync_takes
            && name.starts_with(PREFIX)
        {
            clock.pass(self.snapshot_takes * bytes as u32 / 1024);
        }
    }

    fn read_part(
        &mut self,
        name: &str,
        file: usize,
        from: u64,
        most: usize,
    ) -> io::Result<Vec<u8>> {
        let all = &self.contents(file)?.cached;
        let rest = usize::try_from(from).ok().and_then(|from| all.get(from..)).unwrap_or_default();
        let part = rest.get(..most).unwrap_or(rest).to_vec();
        self.read_snapshot(name, part.len());
        Ok(part)
    }

    fn named(&self, name: &str) -> io::Result<usize> {
        self.names.get(name).copied().ok_or(io::ErrorKind::NotFound.into())
    }

    fn contents(&mut self, file: usize) -> io::Result<&mut Contents> {
        self.files.get_mut(file).ok_or(io::ErrorKind::NotFound.into())
    }

    fn rename(&mut self, changes: Vec<(String, Option<usize>)>) {
        apply(&mut self.names, &changes);
        self.renames.push(changes);
    }

    fn keep_a_copy(&mut self, matters: bool) {
        if self.watch.names {
            let copy = self.after_power_cut(|_| true);
            self.copies.at_names.push(copy);
            self.copies.has_renamed |= matters;
        }
    }

    /// This file is about to be synced.
    fn keep_interrupted_copies(&mut self, file: usize) {
        let is_long = |it: &Contents| it.dirty.iter().any(|(_, bytes)| bytes.len() > SECTOR);
        if let Some(bits) = self.watch.tears
            && self.files.get(file).is_some_and(is_long)
            && self.names.iter().any(|(name, it)| *it == file && name.starts_with("journal-"))
        {
            let torn = self.after_power_cut(|part| bits >> (part % 64) & 1 == 1);
            let mut failed = self.copy();
            failed.files[file].fail_sync();
            self.copies.interrupted = vec![torn, failed.into_disk()];
            self.watch.tears = None;
        }
    }

    /// The files that have a name, or may get one back, on a disk without faults.
    fn copy(&self) -> State {
        let renamed = self.renames.iter().flatten().filter_map(|(_, file)| file.as_ref());
        let named: BTreeSet<&usize> =
            self.names.values().chain(self.durable_names.values()).chain(renamed).collect();
        let file = |(number, file): (usize, &Contents)| {
            if named.contains(&number) { file.clone() } else { Contents::default() }
        };
        State {
            files: self.files.iter().enumerate().map(file).collect(),
            names: self.names.clone(),
            durable_names: self.durable_names.clone(),
            renames: self.renames.clone(),
            has_fetched: self.has_fetched,
            ..State::default()
        }
    }

    fn after_power_cut(&self, mut keeps: impl FnMut(usize) -> bool) -> Disk {
        let (mut state, mut numbers) = (self.copy(), 0..);
        state.lose_power(|| numbers.next().is_some_and(&mut keeps));
        state.into_disk()
    }

    fn into_disk(self) -> Disk {
        Disk { state: Arc::new(Mutex::new(self)), ..Disk::default() }
    }

    fn lose_power(&mut self, mut keeps: impl FnMut() -> bool) {
        for changes in std::mem::take(&mut self.renames) {
            if keeps() {
                apply(&mut self.durable_names, &changes);
            }
        }
        self.files.iter_mut().for_each(|file| file.lose_power(&mut keeps));
        self.names.clone_from(&self.durable_names);
        (self.works, self.sync_fails) = (None, false);
        self.has_refused = false;
    }
}

fn is_snapshot_file(name: &str) -> bool {
    is_snapshot(name) || is_temporary(name)
}

fn apply(names: &mut BTreeMap<String, usize>, changes: &[(String, Option<usize>)]) {
    for (name, file) in changes {
        match file {
            Some(file) => names.insert(name.clone(), *file),
            None => names.remove(name),
        };
    }
}

/// Returns the contents of a journal segment as a faulty reader sees them. The faulty reader mistakes the last entry of
/// a segment for an incomplete write.
fn without_last_unit(bytes: &[u8]) -> Vec<u8> {
    let (mut bytes, unit) = (bytes.to_vec(), 32);
    let last = used(&bytes).saturating_sub(1) / unit * unit;
    // The header of a segment is not an entry.
    if last >= SECTOR {
        bytes.get_mut(last..).into_iter().for_each(|rest| rest.fill(0));
    }
    bytes
}

/// Writes bytes into a file, which grows if necessary.
fn put(contents: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    let end = at + bytes.len();
    if contents.len() < end {
        contents.resize(end, 0);
    }
    if let Some(place) = contents.get_mut(at..end) {
        place.copy_from_slice(bytes);
    }
}

impl Contents {
    /// Writes bytes to the cached contents of a file, without syncing them.
    fn write(&mut self, at: usize, bytes: &[u8]) {
        put(&mut self.cached, at, bytes);
        let first = at / SECTOR * SECTOR;
        let end = (at + bytes.len()).next_multiple_of(SECTOR).min(self.cached.len());
        let written = self.cached.get(first..end).unwrap_or_default().to_vec();
        self.dirty.push((first, written));
    }

    fn sync(&mut self) {
        for (first, written) in std::mem::take(&mut self.dirty) {
            let sectors = first..first + written.len();
            put(&mut self.durable, first, self.cached.get(sectors.clone()).unwrap_or_default());
            self.unsynced.retain(|(other, _)| !sectors.contains(other));
        }
    }

    /// Makes a file sync fail. A failed sync may have written any part of the data.
    fn fail_sync(&mut self) {
        self.unsynced.extend(self.dirty.drain(..).flat_map(sectors));
    }

    fn lose_power(&mut self, mut keeps: impl FnMut() -> bool) {
        let uncertain = !self.unsynced.is_empty() || !self.dirty.is_empty();
        for (at, bytes) in self.unsynced.drain(..).chain(self.dirty.drain(..).flat_map(sectors)) {
            if keeps() {
                put(&mut self.durable, at, &bytes);
            }
        }
        if uncertain {
            self.cached.clone_from(&self.durable);
        }
    }
}

fn sectors((first, written): (usize, Vec<u8>)) -> impl Iterator<Item = (usize, Vec<u8>)> {
    let sectors: Vec<Vec<u8>> = written.chunks(SECTOR).map(<[u8]>::to_vec).collect();
    (first..).step_by(SECTOR).zip(sectors)
}

impl Disk {
    /// Locks the folder, or returns `None` if another process holds the lock.
    pub fn lock(&self) -> Option<Disk> {
        let mut state = locked(&self.state);
        if state.lock.upgrade().is_some() && state.fault != Some(ShellFault::StartedTwice) {
            return None;
        }
        let held = Arc::new(());
        state.lock = Arc::downgrade(&held);
        Some(Disk { _held: Some(held), ..self.clone() })
    }

    /// Lets this number of system calls succeed from now on, and lets all later calls fail. With `None`, the number of
    /// successful calls is not limited.
    pub fn works(&self, calls: Option<usize>) {
        let mut state = locked(&self.state);
        (state.works, state.sync_fails) = (calls, false);
        state.has_refused = false;
    }

    /// True if the limit that [`works`](Disk::works) has set is reached, so that all further calls fail.
    pub fn has_ended(&self) -> bool {
        locked(&self.state).works == Some(0)
    }

    pub fn syncs_take(&self, clock: &VirtualClock, time: Duration) {
        locked(&self.state).sync_takes = Some((clock.clone(), time));
    }

    pub fn set_slowness(&self, slowness: Option<Slowness>) {
        locked(&self.state).slowness = slowness;
    }

    /// Lets each KiB of a snapshot take its reader this time, on the clock of [`syncs_take`](Self::syncs_take). Its length
    /// takes as long as a KiB.
    pub fn snapshots_take(&self, time: Duration) {
        locked(&self.state).snapshot_takes = time;
    }

    /// Holds up each sync until the disk's clock shows this time.
    pub fn stall_until(&self, ends: Duration) {
        let mut state = locked(&self.state);
        state.stalls_until = state.stalls_until.max(ends);
    }

    /// Makes the disk full, or frees its space again. While the disk is full, files cannot grow.
    pub fn fill(&self, is_full: bool) {
        locked(&self.state).is_full = is_full;
    }

    /// Lets every write need free space, even if it overwrites a part of a file, as on btrfs.
    pub fn copy_on_write(&self) {
        locked(&self.state).copies_on_write = true;
    }

    /// Makes the disk too full for snapshots, or frees its space again.
    pub fn refuse_snapshots(&self, refuses: bool) {
        locked(&self.state).refuses_snapshots = refuses;
    }

    /// Makes the disk flaky, or reliable again. The generator decides which calls fail.
    pub fn set_flakiness(&self, flakiness: Option<(Flakiness, Rng)>) {
        let mut state = locked(&self.state);
        state.flakiness = flakiness;
        state.has_flaked = false;
        state.has_failed_removal = false;
    }

    /// Returns true if the disk is flaky, and has shown it.
    pub fn has_flaked(&self) -> bool {
        locked(&self.state).has_flaked
    }

    /// Returns true if the disk is flaky, and has failed to remove a file.
    pub fn has_failed_removal(&self) -> bool {
        locked(&self.state).has_failed_removal
    }

    pub fn has_room(&self) -> bool {
        let state = locked(&self.state);
        !state.is_full && !state.refuses_snapshots && !state.has_refused
    }

    pub fn suffer(&self, fault: Option<ShellFault>) {
        locked(&self.state).fault = fault;
    }

    pub fn fail_sync(&self) {
        locked(&self.state).sync_fails = true;
    }

    /// Cuts the power of the disk. The function `keeps` decides for each unsynced part whether this part survives.
    pub fn lose_power(&self, mut keeps: impl FnMut() -> bool) {
        locked(&self.state).lose_power(&mut keeps);
        *locked(&self.helper) = Helper::default();
    }

    /// Copies the disk, with the contents that processes see now. The copy treats all contents as durable.
    pub fn copy(&self) -> Disk {
        self.cut_power(|_| true)
    }

    /// Creates a copy of the disk in the state that a power cut leaves behind. The function `keeps` gets the number of
    /// each unsynced part, and decides whether the part survives.
    pub fn cut_power(&self, keeps: impl FnMut(usize) -> bool) -> Disk {
        locked(&self.state).after_power_cut(keeps)
    }

    pub fn watch(&self, watch: Watch) {
        locked(&self.state).watch = watch;
    }

    /// Ends the [`watch`](Disk::watch), and returns the copies that it has kept.
    pub fn end_watch(&self) -> Copies {
        let mut state = locked(&self.state);
        state.watch = Watch::default();
        std::mem::take(&mut state.copies)
    }

    pub fn has_fetched(&self) -> bool {
        locked(&self.state).has_fetched
    }

    pub fn restore(&self, from: &Disk) {
        let State { files, names, durable_names, has_fetched, .. } =
            locked(&from.copy().state).clone();
        let state = &mut *locked(&self.state);
        (state.files, state.names, state.durable_names) = (files, names, durable_names);
        state.renames.clear();
        state.has_fetched |= has_fetched;
    }

    /// The names of all files, sorted. Unlike [`Folder::names`], this is no system call, so it cannot fail.
    pub fn file_names(&self) -> Vec<String> {
        locked(&self.state).names.keys().cloned().collect()
    }

    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = locked(&self.state);
        let contents = |file: &usize| state.files.get(*file).map(|it| it.cached.clone());
        let named = state.names.iter();
        named.map(|(name, file)| (name.clone(), contents(file).unwrap_or_default())).collect()
    }

    /// Changes the contents of a file, as bit rot or a broken controller might. Returns false if the file does not
    /// exist.
    pub fn corrupt(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let state = &mut *locked(&self.state);
        let Ok(file) = state.named(name) else { return false };
        let Ok(contents) = state.contents(file) else { return false };
        change(&mut contents.durable);
        contents.cached.clone_from(&contents.durable);
        true
    }

    /// Sets the schedule of the background helper, which says how many calls the helper makes before each call of the
    /// process. When the schedule ends, it starts again from the beginning.
    pub fn helps(&self, schedule: &[usize]) {
        locked(&self.helper).schedule = schedule.to_vec();
    }

    /// Makes a system call for the file with this name, or for the folder itself.
    fn call<T>(
        &self,
        kind: Call,
        name: Option<&str>,
        call: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.help();
        let mut state = locked(&self.state);
        state.call()?;
        state.flake(kind, name)?;
        call(&mut state)
    }

    fn help(&self) {
        // Each call of the helper also runs this function, so the function takes the helper out first, to prevent a
        // recursion.
        let mut helper = std::mem::take(&mut *locked(&self.helper));
        let calls = helper.schedule.get(helper.turn % helper.schedule.len().max(1)).copied();
        helper.turn += 1;
        (0..calls.unwrap_or(0)).for_each(|_| helper.step());
        *locked(&self.helper) = helper;
    }

    fn file(&self, file: usize) -> Box<dyn Medium> {
        Box::new(DiskFile { disk: Disk { _held: None, ..self.clone() }, file })
    }
}

impl Helper {
    /// Makes the next call. It takes no time of the process.
    fn step(&mut self) {
        let Some(filling) = self.filling.take() else { return };
        let Some((clock, from)) = self.time.take() else { return self.fill(filling) };
        let end = clock.run_thread(from, || self.fill(filling));
        self.time = Some((clock, end));
    }

    fn fill(&mut self, mut filling: Filling) {
        match filling.step() {
            Ok(false) => self.filling = Some(filling),
            Ok(true) => self.filled = Some(Ok(filling.into_file())),
            Err(error) => self.filled = Some(Err(error)),
        }
    }
}

/// Prepares journal files whenever the schedule of the simulated disk says so. If this value is dropped before a file
/// is finished, the file stays unfinished.
#[derive(Debug)]
struct Scheduled(Disk);

impl Maker for Scheduled {
    fn begin(&mut self, filling: Filling) -> io::Result<()> {
        let clock = locked(&self.0.state).sync_takes.clone().map(|(clock, _)| clock);
        let helper = &mut *locked(&self.0.helper);
        helper.time = clock.map(|clock| (clock.clone(), clock.elapsed()));
        helper.filling = Some(filling);
        Ok(())
    }

    fn finish(&mut self, _: Duration) -> Option<Made> {
        let mut helper = std::mem::take(&mut *locked(&self.0.helper));
        let late = helper.filling.is_some();
        while let Some(filling) = &mut helper.filling {
            // The thread has made its earlier calls before anybody waited.
            if helper.time.as_ref().is_none_or(|(clock, at)| *at >= clock.elapsed()) {
                filling.hurry();
            }
            helper.step();
        }
        if let Some((clock, end)) = helper.time.take() {
            clock.pass_until(end);
        }
        let file = helper.filled.take();
        *locked(&self.0.helper) = helper;
        file.map(|file| Made { file, late })
    }
}

impl Drop for Scheduled {
    fn drop(&mut self) {
        let Helper { filling, filled, .. } = &mut *locked(&self.0.helper);
        (*filling, *filled) = (None, None);
    }
}

#[derive(Debug)]
struct ReadFile {
    disk: Disk,
    name: String,
    file: usize,
    length: u64,
}

impl OpenFile for ReadFile {
    fn length(&self) -> u64 {
        self.length
    }

    fn read_at(&self, from: u64, most: usize) -> io::Result<Vec<u8>> {
        let state = &mut *locked(&self.disk.state);
        state.flake(Call::Read, Some(&self.name))?;
        if state.fault == Some(ShellFault::FetchedRemoved) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.read_part(&self.name, self.file, from, most)
    }
}

impl Folder for Disk {
    fn names(&self) -> io::Result<Vec<String>> {
        locked(&self.state).flake(Call::Read, None)?;
        Ok(self.file_names())
    }

    fn read(&self, name: &str, most: usize) -> io::Result<Vec<u8>> {
        let state = &mut *locked(&self.state);
        state.flake(Call::Read, Some(name))?;
        let file = state.named(name)?;
        let is_cut = state.fault == Some(ShellFault::SegmentCut) && name.starts_with("journal-");
        let bytes = &state.contents(file)?.cached;
        if bytes.len() > most {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(if is_cut { without_last_unit(bytes) } else { bytes.clone() })
    }

    fn length(&self, name: &str) -> io::Result<u64> {
        let state = &mut *locked(&self.state);
        state.flake(Call::Read, Some(name))?;
        state.read_snapshot(name, 1024);
        let file = state.named(name)?;
        Ok(state.contents(file)?.cached.len() as u64)
    }

    fn read_part(&self, name: &str, from: u64, most: usize) -> io::Result<Vec<u8>> {
        let state = &mut *locked(&self.state);
        state.flake(Call::Read, Some(name))?;
        let file = state.named(name)?;
        state.read_part(name, file, from, most)
    }

    fn open_to_read(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        let length = self.length(name)?;
        let file = locked(&self.state).named(name)?;
        let disk = Disk { _held: None, ..self.clone() };
        Ok(Box::new(ReadFile { disk, name: name.to_owned(), file, length }))
    }

    fn make(&mut self, name: &str) -> io::Result<Box<dyn Medium>> {
        let file = self.call(Call::Write, Some(name), |state| {
            if state.refuses_snapshots && name.starts_with(PREFIX) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.has_fetched |= name.contains(".fetched");
            let file = state.files.len();
            state.files.push(Contents::default());
            state.rename(vec![(name.to_owned(), Some(file))]);
            Ok(file)
        })?;
        Ok(self.file(file))
    }

    fn open(&mut self, name: &str) -> io::Result<Box<dyn Medium>> {
        let file = self.call(Call::Read, Some(name), |state| state.named(name))?;
        Ok(self.file(file))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.call(Call::Write, Some(from), |state| {
            let file = state.named(from)?;
            state.keep_a_copy(to.starts_with("journal") || is_snapshot(to));
            state.rename(vec![(from.to_owned(), None), (to.to_owned(), Some(file))]);
            Ok(())
        })
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let removed = self.call(Call::Write, Some(name), |state| {
            state.named(name)?;
            state.rename(vec![(name.to_owned(), None)]);
            state.keep_a_copy(true);
            Ok(())
        });
        let mut state = locked(&self.state);
        state.has_failed_removal |= state.has_flaked && state.names.contains_key(name);
        removed
    }

    /// If a sync of the folder fails, it is uncertain until the next successful sync whether the renames survive a
    /// power cut.
    fn sync(&mut self) -> io::Result<()> {
        self.call(Call::Sync, None, |state| {
            if state.fault != Some(ShellFault::FolderNotSynced) {
                state.renames.clear();
                state.durable_names.clone_from(&state.names);
            }
            Ok(())
        })
    }

    fn maker(&self) -> Box<dyn Maker> {
        Box::new(Scheduled(Disk { _held: None, ..self.clone() }))
    }
}

impl Medium for DiskFile {
    /// A failed write may still have written the first part of the data. The kernel stops between two pages of the file,
    /// so that part ends with a sector.
    fn write_at(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.disk.help();
        let state = &mut *locked(&self.disk.state);
        let result = state.call().and_then(|()| state.flake_open(Call::Write, self.file));
        let (is_full, fault) = (state.is_full, state.fault);
        let copies = state.copies_on_write;
        let contents = state.contents(self.file)?;
        if is_full && (copies || contents.cached.len() < offset + bytes.len()) {
            return match fault {
                Some(ShellFault::FailedWriteIgnored) => Ok(()),
                _ => Err(io::ErrorKind::StorageFull.into()),
            };
        }
        let middle = (offset + bytes.len() / 2) / SECTOR * SECTOR;
        let half = &bytes[..middle.saturating_sub(offset)];
        let done = if result.is_ok() { bytes } else { half };
        if !done.is_empty() {
            contents.write(offset, done);
        }
        result
    }

    fn sync(&mut self) -> io::Result<()> {
        self.disk.help();
        let state = &mut *locked(&self.disk.state);
        state.keep_interrupted_copies(self.file);
        let failed = std::mem::take(&mut state.sync_fails);
        let result = if failed {
            Err(io::Error::other("the disk has failed"))
        } else {
            state.call().and_then(|()| state.flake_open(Call::Sync, self.file))
        };
        if let Some((clock, time)) = &state.sync_takes {
            clock.pass_until(state.stalls_until);
            let slowness = state.slowness.filter(|slow| clock.time_of_thread() < slow.until);
            clock.pass(slowness.map_or(*time, |slow| slow.sync));
        }
        let fault = state.fault;
        let file = state.contents(self.file)?;
        match (&result, fault) {
            (Ok(()), Some(ShellFault::WrongFileSynced)) => {}
            (Ok(()), _) => file.sync(),
            (Err(_), _) => file.fail_sync(),
        }
        if failed && fault == Some(ShellFault::FailedSyncIgnored) { Ok(()) } else { result }
    }
}

#[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
#[allow(clippy::unwrap_used, reason = "only tests call these")]
impl Disk {
    pub fn calls(&self) -> usize {
        locked(&self.state).calls
    }

    pub fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Disk {
        let disk = self.copy();
        assert!(disk.corrupt(name, change), "there is no {name}");
        disk
    }

    pub fn add(&self, name: &str, contents: &[u8]) -> Disk {
        let mut disk = self.copy();
        disk.replace(name, contents).unwrap();
        disk
    }

    pub fn without(&self, name: &str) -> Disk {
        let mut disk = self.copy();
        disk.remove(name).unwrap();
        disk
    }

    pub fn segments(&self) -> usize {
        self.files().keys().filter(|name| name.starts_with("journal-")).count()
    }

    pub fn used(&self, name: &str) -> usize {
        used(&self.files()[name])
    }
}
