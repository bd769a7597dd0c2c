//! Tests of snapshots on disk, and of their transfer between leaders.

use std::assert_matches;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use proptest::prelude::*;
use stateright::actor::Id;
use synod_machine::kv::{KvCommand, KvStore};
use synod_paxos::executor::Sessions;
use synod_paxos::learner::Learner;
use synod_paxos::spans::Spans;
use synod_paxos::{
    AnyStateMachine, Block, Command, Context, Decree, Instance, LeaderId, RestoreError, Retention,
    Snapshot, StateMachine,
};

use super::applications::Listed;
use crate::client::backup::{BackupError, Download};
use crate::env::Environment;
use crate::env::folder::Medium;
use crate::fixtures::common::identity_of;
use crate::membership::identity::{ClusterId, ClusterIdentity};
use crate::membership::party::Party;
use crate::model::lab::cleanup::Scratch;
use crate::model::simulation::cluster::disk::{Call, Disk, Flakiness};
use crate::model::simulation::cluster::environment::{Disks, Seeded, VirtualClock};
use crate::storage::disk_machine::{DiskError, DiskMachine};
use crate::storage::history_hash::Chain;
use crate::storage::snapshots::{
    Fetch, History, LastStateError, MOST_HISTORIES, SnapshotDir, SnapshotError, Snapshotter,
    Stored, Task, Transfer,
};

fn cluster(id: u128) -> Arc<ClusterIdentity> {
    Arc::new(ClusterIdentity { id: ClusterId(id), ..identity_of(&[("n1", true, true)]) })
}

struct Machine {
    clock: VirtualClock,
    disk: Disk,
    environment: Environment,
    shelf: SnapshotDir,
}

fn machine() -> Machine {
    let (clock, disks, path) = (VirtualClock::default(), Disks::default(), Path::new("/data"));
    let random = Arc::new(Seeded::new(1));
    let environment = Environment::new(Arc::new(clock.clone()), random, Arc::new(disks.clone()));
    let store = AnyStateMachine::new(KvStore::default());
    let shelf = SnapshotDir::new(&environment, path, &cluster(7), &store);
    Machine { clock, disk: disks.at(path), environment, shelf }
}

/// Creates a snapshot that covers this number of instances, and has values of this total size.
pub(super) fn stored(until: u64, bytes: usize) -> Stored {
    let (mut history, mut chain) = (Learner::default(), Chain::default());
    (0..until).for_each(|at| history.learn(Instance(at), &Block::from_iter([Decree::Noop])));
    chain.follow(&history, Instance(until));
    let mut machine = AnyStateMachine::new(KvStore::default());
    let mut left = bytes;
    for key in 0_u32.. {
        let value = vec![key as u8; left.min(30_000)];
        left -= value.len();
        let put = KvCommand::Put { key: key.to_le_bytes().to_vec(), value }.encode().unwrap();
        machine.apply(&put).unwrap();
        if left == 0 {
            break;
        }
    }
    Stored { snapshot: snapshot(until, machine), chain: chain.end() }
}

fn snapshot(until: u64, machine: AnyStateMachine) -> Arc<Snapshot> {
    let (machine, sessions) = (Arc::new(machine), Sessions::default());
    Arc::new(Snapshot {
        until: Instance(until),
        applied: 0,
        sessions,
        machine,
        epoch: Default::default(),
    })
}

fn a_leader() -> Id {
    Party::Leader(LeaderId(2)).id().unwrap()
}

const CHUNK: u64 = 16 << 10;

/// Plays the host of a leader, which sends one chunk for each request.
pub(super) fn answers(giver: &mut Snapshotter, from: Id, question: Transfer) -> Vec<Transfer> {
    let (Transfer::Ask { until, at } | Transfer::Position { until, at, .. }) = question else {
        giver.hear(from, question, Instance(3)).unwrap();
        return Vec::new();
    };
    let is_client = Party::of(from) == Party::Client;
    let file = if is_client { giver.for_client(until) } else { giver.for_leader(until) };
    let Some(file) = file else { return Vec::new() };
    file.keep();
    let Ok((bytes, length)) = file.read(at, 8 * CHUNK as usize) else {
        return vec![Transfer::Gone(until)];
    };
    if is_client && at + bytes.len() as u64 == length {
        giver.on_backup_sent(until);
    }
    vec![Transfer::Chunk { until, at, bytes }]
}

fn put(shelf: &SnapshotDir, stored: &Stored) {
    shelf.put(stored, None).unwrap();
}

#[test]
fn the_last_snapshot_is_found_and_older_ones_go() {
    let Machine { disk, shelf, .. } = machine();
    assert!(shelf.last().unwrap().is_none());
    for until in [3, 2000, 17, 4000] {
        put(&shelf, &stored(until, 100));
    }
    let (found, expected) = (shelf.last().unwrap().unwrap(), stored(4000, 100));
    assert_eq!((found.snapshot, found.chain), (expected.snapshot, expected.chain));
    assert_eq!(disk.files().len(), 2);
}

#[test]
fn a_snapshot_is_read_from_a_real_disk() {
    let scratch = Scratch::new(&std::env::temp_dir(), "snapshots").unwrap();
    let store = AnyStateMachine::new(KvStore::default());
    let shelf = SnapshotDir::new(&Environment::system(), scratch.path(), &cluster(7), &store);
    let stored = stored(40, 3_000_000);
    let mut snapshotter = Snapshotter::new(shelf.clone());
    snapshotter.keep(&stored.snapshot, stored.chain, Spans::default());
    while !snapshotter.go_on().unwrap() {
        std::thread::yield_now();
    }
    assert_eq!(shelf.last().unwrap().unwrap().snapshot, stored.snapshot);
    let Some(Transfer::Offer { until, bytes }) = snapshotter.offer(Instance(40)) else { panic!() };
    let ask = Transfer::Ask { until, at: bytes - 7 };
    let last = answers(&mut snapshotter, a_leader(), ask);
    assert_matches!(&last[..], [Transfer::Chunk { bytes, .. }] if bytes.len() == 7);
}

#[test]
fn a_changed_bit_anywhere_is_refused() {
    let Machine { disk, shelf, .. } = machine();
    put(&shelf, &stored(40, 50));
    let (name, whole) = disk.files().pop_first().unwrap();
    for at in 0..whole.len() {
        assert!(disk.corrupt(&name, |bytes| bytes[at] ^= 1 << (at % 8)));
        assert!(shelf.last().is_err(), "byte {at}");
        disk.corrupt(&name, |bytes| bytes[at] ^= 1 << (at % 8));
    }
    for length in 0..whole.len() {
        disk.corrupt(&name, |bytes| bytes.truncate(length));
        assert!(shelf.last().is_err(), "{length} bytes");
        disk.corrupt(&name, |bytes| bytes.clone_from(&whole));
    }
    assert!(shelf.last().unwrap().is_some());
}

#[test]
fn a_snapshot_of_another_cluster_is_refused() {
    let Machine { environment, shelf, .. } = machine();
    put(&shelf, &stored(40, 50));
    let store = AnyStateMachine::new(KvStore::default());
    let other = SnapshotDir::new(&environment, Path::new("/data"), &cluster(8), &store);
    let Err(LastStateError::File(_, refused)) = other.last() else { panic!("it is not refused") };
    assert!(matches!(refused, SnapshotError::Foreign(_)), "{refused}");
}

#[test]
fn a_snapshot_that_cannot_be_written_is_tried_again() {
    let Machine { clock, disk, shelf, .. } = machine();
    let (mut snapshotter, stored) = (Snapshotter::new(shelf.clone()), stored(9, 100));
    snapshotter.keep(&stored.snapshot, stored.chain.clone(), Spans::default());
    assert!(snapshotter.has(Instance(9)) && !snapshotter.has(Instance(8)));
    disk.fill(true);
    assert!(!snapshotter.go_on().unwrap());
    assert!(snapshotter.go_on().is_err());
    assert_eq!(snapshotter.trouble().map(|trouble| trouble.task), Some(Task::Save));
    disk.fill(false);
    assert!(!snapshotter.go_on().unwrap(), "it rests");
    clock.pass(Duration::from_secs(11));
    assert!(!snapshotter.go_on().unwrap());
    assert!(snapshotter.go_on().unwrap());
    assert_eq!(snapshotter.trouble(), None);
    assert_eq!(shelf.last().unwrap().unwrap().snapshot, stored.snapshot);
}

/// Answers a leader, which then tells at once how far it is.
fn answer_with_probe(giver: &mut Snapshotter, taker: &mut Snapshotter, question: Transfer) {
    for answer in answers(giver, a_leader(), question) {
        let probe = match answer {
            Transfer::Chunk { until, .. } => Some(Transfer::Probe { until, probe: 0 }),
            _ => None,
        };
        for transfer in [answer].into_iter().chain(probe) {
            taker.hear(Id::from(0), transfer, Instance(3)).unwrap();
        }
    }
}

/// Lets a leader fetch a snapshot. Between two requests, the function `meanwhile` is called.
fn fetch(giver: &mut Snapshotter, taker: &mut Snapshotter, mut meanwhile: impl FnMut()) -> Stored {
    for _ in 0..1000 {
        if let Some((_, question)) = taker.next_question(Instance(3)).unwrap() {
            answer_with_probe(giver, taker, question);
        }
        if let Some((_, fetched)) = taker.take_fetched().unwrap() {
            return fetched;
        }
        meanwhile();
    }
    panic!("it does not arrive");
}

/// While a leader fetches a snapshot, the other leader makes many new ones.
#[test]
fn a_snapshot_stays_while_others_fetch_it() {
    let (from, to) = (machine(), machine());
    let old = stored(10, 2_000_000);
    put(&from.shelf, &old);
    let (mut giver, mut taker) = (Snapshotter::new(from.shelf.clone()), Snapshotter::new(to.shelf));
    taker.hear(Id::from(0), giver.offer(Instance(10)).unwrap(), Instance(3)).unwrap();
    let mut until = 20..;
    let fetched = fetch(&mut giver, &mut taker, || {
        put(&from.shelf, &stored(until.next().unwrap(), 100));
        assert!(from.disk.files().len() <= 3, "one more than without the fetch");
    });
    assert_eq!(fetched.snapshot, old.snapshot);
    assert!(until.next() > Some(23), "some snapshots were made meanwhile");
    from.clock.pass(Duration::from_secs(10));
    put(&from.shelf, &stored(99, 100));
    assert_eq!(from.disk.files().len(), 2);
}

#[test]
fn a_fetch_that_has_ended_does_not_cost_another_one_its_file() {
    let (from, to) = (machine(), machine());
    let mut giver = Snapshotter::new(from.shelf.clone());
    put(&from.shelf, &stored(5, 100));
    let ask = Transfer::Ask { until: Instance(5), at: 0 };
    answers(&mut giver, a_leader(), ask);
    from.clock.pass(Duration::from_secs(1));

    let wanted = stored(10, 500_000);
    put(&from.shelf, &wanted);
    let mut taker = Snapshotter::new(to.shelf);
    taker.hear(Id::from(0), giver.offer(Instance(10)).unwrap(), Instance(3)).unwrap();
    let mut until = 20..;
    let fetched =
        fetch(&mut giver, &mut taker, || put(&from.shelf, &stored(until.next().unwrap(), 100)));
    assert_eq!(fetched.snapshot, wanted.snapshot);
}

#[test]
fn a_leader_that_is_told_that_its_file_is_gone_takes_the_next_offer_at_once() {
    let (from, to) = (machine(), machine());
    let mut giver = Snapshotter::new(from.shelf.clone());
    let mut taker = Snapshotter::new(to.shelf);
    put(&from.shelf, &stored(10, 100));
    taker.hear(Id::from(0), giver.offer(Instance(10)).unwrap(), Instance(3)).unwrap();
    for until in [20, 30] {
        put(&from.shelf, &stored(until, 100));
    }
    let (_, question) = taker.next_question(Instance(3)).unwrap().unwrap();
    let gone = answers(&mut giver, a_leader(), question);
    for answer in gone.into_iter().chain(giver.offer(Instance(30))) {
        taker.hear(Id::from(0), answer, Instance(3)).unwrap();
    }
    assert_eq!(fetch(&mut giver, &mut taker, || ()).snapshot.until, Instance(30));
}

#[test]
fn a_fetch_that_is_given_up_leaves_no_file() {
    let Machine { clock, disk, shelf, .. } = machine();
    let mut taker = Snapshotter::new(shelf);
    let offer = |until| Transfer::Offer { until: Instance(until), bytes: 9 * CHUNK };
    taker.hear(Id::from(0), offer(10), Instance(3)).unwrap();
    for _unanswered in 0..30 {
        taker.next_question(Instance(3)).unwrap();
        clock.pass(Duration::from_secs(1));
    }
    taker.hear(Id::from(1), offer(20), Instance(3)).unwrap();
    let files: Vec<String> = disk.files().into_keys().collect();
    assert_matches!(&files[..], [file] if file.contains("020."));
    assert!(taker.next_question(Instance(20)).unwrap().is_none(), "it knows everything itself");
    assert!(disk.files().is_empty() && taker.deadline().is_none());
}

#[test]
fn a_leader_can_write_the_snapshot_that_it_fetches() {
    let (from, to) = (machine(), machine());
    let stored = stored(40, 300_000);
    put(&from.shelf, &stored);
    let (mut giver, mut taker) = (Snapshotter::new(from.shelf), Snapshotter::new(to.shelf.clone()));
    taker.hear(Id::from(0), giver.offer(Instance(40)).unwrap(), Instance(3)).unwrap();
    taker.next_question(Instance(3)).unwrap();
    put(&to.shelf, &stored);
    to.clock.pass(Duration::from_secs(1));
    assert_eq!(fetch(&mut giver, &mut taker, || ()).snapshot, stored.snapshot);
}

/// Two leaders with a state machine on disk. The first has a snapshot that the second lacks.
struct Pair {
    giver: Snapshotter,
    taker: Snapshotter,
    giver_disk: Disk,
    taker_disk: Disk,
    /// The time that passes for each question of the second leader.
    round_trip: Duration,
    clock: VirtualClock,
    /// While this is true, the second leader's machine does not open after a restore.
    is_full: Arc<AtomicBool>,
}

/// What the second leader of a [`Pair`] has done.
#[derive(Debug, Default)]
struct Attempts {
    fetches: usize,
    questions: u32,
    failures: usize,
    is_restored: bool,
}

/// A state machine on disk whose state is a file of zeros.
struct Zeros;

impl Zeros {
    const BYTES: usize = 400_000;

    fn machine(is_full: Arc<AtomicBool>) -> AnyStateMachine {
        AnyStateMachine::on_disk(move |folder| {
            if is_full.load(Ordering::Relaxed) {
                return Err("no space is left".into());
            }
            std::fs::File::create(folder.join("zeros"))?.set_len(Zeros::BYTES as u64)?;
            Ok(Zeros)
        })
    }
}

impl DiskMachine for Zeros {
    const NAME: &str = "zeros";
    type View = ();

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(Instance(0))
    }

    fn apply(&mut self, _: Context, _: &[u8]) -> Result<Vec<u8>, DiskError> {
        Ok(Vec::new())
    }

    fn view(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn save((): &(), to: &mut dyn Write) -> Result<(), DiskError> {
        Ok(to.write_all(&vec![0; Zeros::BYTES])?)
    }

    fn restore(_: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Ok(io::copy(from, &mut io::sink()).map(drop)?)
    }
}

impl Pair {
    fn new() -> Self {
        let from = machine();
        let state = Zeros::machine(Arc::default()).frozen();
        put(&from.shelf, &Stored { snapshot: snapshot(10, state), ..stored(10, 0) });
        let to = machine();
        let is_full = Arc::new(AtomicBool::new(false));
        let own = Zeros::machine(Arc::clone(&is_full));
        let shelf = SnapshotDir::new(&to.environment, Path::new("/data"), &cluster(7), &own);
        Pair {
            giver: Snapshotter::new(from.shelf),
            taker: Snapshotter::new(shelf),
            giver_disk: from.disk,
            taker_disk: to.disk,
            round_trip: Duration::ZERO,
            clock: to.clock,
            is_full,
        }
    }

    /// Offers the snapshot ten times a second, until it is restored or this many seconds are over.
    fn run(&mut self, seconds: u32) -> Attempts {
        let known = Instance(3);
        let mut attempts = Attempts::default();
        for _ in 0..10 * seconds {
            self.taker.hear(Id::from(0), self.giver.offer(Instance(10)).unwrap(), known).unwrap();
            while let Some((_, question)) = self.taker.next_question(known).unwrap() {
                if !matches!(question, Transfer::Failed(_)) {
                    assert_eq!(self.taker.progress().unwrap().task, Task::Fetch);
                }
                attempts.fetches += usize::from(matches!(question, Transfer::Ask { at: 0, .. }));
                attempts.questions += 1;
                self.clock.pass(self.round_trip);
                answer_with_probe(&mut self.giver, &mut self.taker, question);
            }
            match self.taker.take_fetched() {
                Ok(None) => self.clock.pass(Duration::from_millis(100)),
                Ok(Some(_)) => return Attempts { is_restored: true, ..attempts },
                Err(_) => attempts.failures += 1,
            }
        }
        attempts
    }
}

#[test]
fn a_failed_restore_keeps_its_file_and_backs_off() {
    let mut pair = Pair::new();
    pair.is_full.store(true, Ordering::Relaxed);
    let attempts = pair.run(100);
    assert_eq!((attempts.fetches, attempts.failures), (1, 7), "after 0, 2, 6, 14, 30, 60 and 90 s");
    let trouble = pair.taker.trouble().unwrap();
    assert_eq!((trouble.task, trouble.failures), (Task::Restore, 7));
    assert!(trouble.error.contains("no space is left"), "{trouble}");

    pair.is_full.store(false, Ordering::Relaxed);
    let attempts = pair.run(30);
    assert!(attempts.is_restored && attempts.fetches == 0, "{attempts:?}");
    assert_eq!(pair.taker.trouble(), None);
}

fn fail_all(call: Call, disk: &Disk) {
    let flakiness = Flakiness { only: Some(call), percent: 100, spares_journal: true };
    disk.set_flakiness(Some((flakiness, fastrand::Rng::with_seed(1))));
}

#[test]
fn a_small_snapshot_is_restored_within_a_second_after_the_disk_is_mended() {
    let mut pair = Pair::new();
    fail_all(Call::Sync, &pair.taker_disk);
    let attempts = pair.run(20);
    assert!((20..50).contains(&attempts.failures), "{attempts:?}");
    pair.taker_disk.set_flakiness(None);
    assert!(pair.run(1).is_restored);
}

#[test]
fn a_failing_disk_leaves_most_of_a_slow_link_to_others() {
    let mut pair = Pair::new();
    fail_all(Call::Sync, &pair.taker_disk);
    pair.run(5);
    pair.round_trip = Duration::from_millis(50);
    let began = pair.clock.elapsed();
    let attempts = pair.run(100);
    let (fetching, all) = (attempts.questions * pair.round_trip, pair.clock.elapsed() - began);
    assert!(attempts.fetches > 5 && 4 * fetching < all, "{attempts:?} in {all:?}");
}

#[test]
fn a_folder_that_cannot_be_listed_is_not_taken_for_a_damaged_file() {
    let Machine { disk, shelf, .. } = machine();
    put(&shelf, &stored(10, 0));
    fail_all(Call::Read, &disk);
    assert_matches!(shelf.last(), Err(LastStateError::Folder(_)));
}

#[test]
fn a_fetched_file_gives_way_to_a_later_one_only_after_its_second_restore_has_failed() {
    let mut pair = Pair::new();
    pair.is_full.store(true, Ordering::Relaxed);
    let takes_later_offer = [1, 2].map(|seconds| {
        assert_eq!(pair.run(seconds).failures, 1);
        let offer = Transfer::Offer { until: Instance(20), bytes: CHUNK };
        pair.taker.hear(Id::from(0), offer, Instance(3)).unwrap();
        pair.taker.progress().is_some_and(|progress| progress.task == Task::Fetch)
    });
    assert_eq!(takes_later_offer, [false, true]);
}

#[test]
fn a_damaged_snapshot_is_fetched_again_soon_and_then_after_longer_pauses() {
    let mut pair = Pair::new();
    let (name, _) = pair.giver_disk.files().pop_first().unwrap();
    pair.giver_disk.corrupt(&name, |bytes| bytes[1000] ^= 1);
    assert!(!pair.giver.wants_state());
    let attempts = pair.run(5);
    assert_eq!((attempts.fetches, attempts.failures), (6, 6));
    assert!(pair.giver.wants_state(), "the sender is told");
    pair.giver_disk.corrupt(&name, |bytes| bytes[1000] ^= 1);
    assert!(pair.run(5).is_restored);
}

#[test]
fn a_wrong_bit_that_makes_an_absurd_version_is_damage() {
    let mut pair = Pair::new();
    let (name, _) = pair.giver_disk.files().pop_first().unwrap();
    pair.giver_disk.corrupt(&name, |bytes| bytes[6] ^= 4);
    pair.run(5);
    assert!(pair.giver.wants_state(), "the sender is told");
}

#[test]
fn a_failed_restore_is_forgotten_once_the_leader_has_caught_up_without_it() {
    let mut pair = Pair::new();
    pair.is_full.store(true, Ordering::Relaxed);
    assert_eq!(pair.run(1).failures, 1);
    pair.taker.next_question(Instance(10)).unwrap();
    assert_eq!((pair.taker.trouble(), pair.taker.deadline()), (None, None));
}

/// With the state itself, that is the four times that `DiskMachine` documents.
#[test]
fn the_snapshots_of_a_machine_on_disk_take_three_times_its_state() {
    const COMMAND: usize = 20_000;
    let Machine { disk, shelf, .. } = machine();
    let mut snapshotter = Snapshotter::new(shelf);
    let state = Zeros::machine(Arc::default());
    let mut full_snapshots = std::collections::BTreeSet::new();
    for until in 1..60 {
        let mut since = Spans::default();
        since.insert(Instance(until - 1), (), &Block::from_iter([numbered_put(until, COMMAND)]));
        snapshotter.keep(&snapshot(until, state.frozen()), Chain::default(), since);
        while !snapshotter.go_on().unwrap() {}
        let files = disk.files();
        let bytes: usize = files.values().map(Vec::len).sum();
        assert!(bytes <= 3 * Zeros::BYTES + COMMAND, "{bytes} bytes at {until}");
        full_snapshots.extend(files.into_keys().filter(|name| name.starts_with("snapshot")));
    }
    assert_eq!(full_snapshots.len(), 4);
}

/// A file whose first write fails.
#[derive(Debug)]
struct FailsOnce(bool);

impl Medium for FailsOnce {
    fn write_at(&mut self, _: usize, _: &[u8]) -> io::Result<()> {
        match std::mem::replace(&mut self.0, true) {
            true => Ok(()),
            false => Err(io::ErrorKind::StorageFull.into()),
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn chunk(index: u64) -> Transfer {
    Transfer::Chunk { until: Instance(9), at: index * CHUNK, bytes: vec![0; CHUNK as usize] }
}

/// Returns the chunk before which a fetch says that it has all.
fn position(fetch: &mut Fetch, now: Instant) -> u64 {
    fetch.hear(fetch.from(), &Transfer::Probe { until: Instance(9), probe: 5 }, now).unwrap();
    let Some(Transfer::Position { probe: 5, at, .. }) = fetch.next_message(now) else { panic!() };
    at / CHUNK
}

#[test]
fn a_fetch_lacks_a_chunk_that_cannot_be_written_and_keeps_those_beyond_a_gap() {
    let now = Instant::now();
    let sender = Id::from(0);
    let mut fetch = Fetch::new(Instance(9), 4 * CHUNK, Box::new(FailsOnce(false)), sender, now);
    assert!(fetch.hear(sender, &chunk(0), now).is_err());
    let positions = [2, 4, 0, 0, 1, 3].map(|index| {
        fetch.hear(sender, &chunk(index), now).unwrap();
        position(&mut fetch, now)
    });
    assert_eq!(positions, [0, 0, 1, 1, 3, 4]);
    assert!(fetch.is_whole());
}

#[test]
fn a_file_can_be_read_to_its_end_after_it_is_deleted() {
    let scratch = Scratch::new(&std::env::temp_dir(), "deleted").unwrap();
    let store = AnyStateMachine::new(KvStore::default());
    let shelf = SnapshotDir::new(&Environment::system(), scratch.path(), &cluster(7), &store);
    put(&shelf, &stored(10, 100));
    let giver = Snapshotter::new(shelf.clone());
    let [early, late] = [(); 2].map(|()| giver.for_leader(Instance(10)).unwrap());
    let whole = early.read(0, 1 << 20).unwrap();
    for until in [20, 30] {
        put(&shelf, &stored(until, 100));
    }
    assert_eq!(early.read(0, 1 << 20).unwrap(), whole);
    assert!(late.read(0, 1).is_err());
}

/// A leader that lacks the log, and is offered a file of 100 pieces by one leader after the other.
struct Taker {
    machine: Machine,
    snapshotter: Snapshotter,
    /// The leader that was last asked for pieces.
    sender: Option<Id>,
}

impl Taker {
    fn new() -> Self {
        let machine = machine();
        Taker { snapshotter: Snapshotter::new(machine.shelf.clone()), machine, sender: None }
    }

    fn hear(&mut self, leader: usize, transfer: Transfer) {
        self.snapshotter.hear(Id::from(leader), transfer, Instance(3)).unwrap();
        if let Some((to, _)) = self.snapshotter.next_question(Instance(3)).unwrap() {
            self.sender = Some(to);
        }
    }

    /// Repeats the offer until it is taken, and returns how many milliseconds that has taken.
    fn takes_offer(&mut self, leader: usize, until: u64) -> u64 {
        // The size tells the snapshots apart.
        let (until, bytes) = (Instance(until), 100 * CHUNK + until);
        for millis in (0..5000).step_by(10) {
            self.hear(leader, Transfer::Offer { until, bytes });
            if self.snapshotter.progress().is_some_and(|progress| progress.total == bytes) {
                assert_eq!(self.sender, Some(Id::from(leader)));
                return millis;
            }
            self.machine.clock.pass(Duration::from_millis(10));
        }
        panic!("the offer is never taken");
    }
}

/// The sender has lost power, and the piece is the last that it has sent.
#[test]
fn a_late_piece_keeps_no_fetch_from_giving_way_to_another_leader() {
    let mut taker = Taker::new();
    taker.takes_offer(0, 10);
    taker.machine.clock.pass(Duration::from_millis(1200));
    let bytes = vec![0; CHUNK as usize];
    taker.hear(0, Transfer::Chunk { until: Instance(10), at: 0, bytes });
    assert_eq!(taker.takes_offer(1, 20), 700);
}

/// Nothing arrives. The senders may have lost power, or the link is very slow.
#[test]
fn a_fetch_gives_way_to_other_leaders_ever_more_slowly() {
    let mut taker = Taker::new();
    let offers = [(0, 10), (1, 20), (2, 30), (0, 40)];
    let waits = offers.map(|(leader, until)| taker.takes_offer(leader, until));
    assert_eq!(waits, [0, 700, 1400, 2800]);
}

/// A state machine whose snapshots take until the gate is opened, but no longer than `patience`.
#[derive(Clone)]
pub(super) struct Gate {
    patience: Duration,
    begun: (Sender<()>, Receiver<()>),
    opened: (Sender<()>, Receiver<()>),
    /// True if the gate was opened in time for each snapshot.
    is_in_time: Arc<AtomicBool>,
}

/// The gate that the next restored machine waits for.
static RESTORED: Mutex<Option<Gate>> = Mutex::new(None);

impl Gate {
    fn new(patience: Duration) -> Self {
        let is_in_time = Arc::new(AtomicBool::new(true));
        Gate { patience, begun: unbounded(), opened: unbounded(), is_in_time }
    }

    pub(super) fn open(&self) {
        self.opened.0.send(()).unwrap();
    }

    pub(super) fn was_in_time(&self) -> bool {
        self.is_in_time.load(Ordering::Relaxed)
    }

    fn await_snapshot(&self) {
        self.begun.1.recv_timeout(Duration::from_secs(20)).unwrap();
    }

    /// Creates a snapshotter whose background thread is writing a snapshot, or reading a fetched one. The thread
    /// continues for a short time, unless the gate is opened before.
    pub(super) fn snapshotter(folder: &Path, reads: bool) -> (Self, Snapshotter) {
        let gate = Gate::new(Duration::from_millis(100));
        let machine = AnyStateMachine::new(gate.clone());
        let shelf = SnapshotDir::new(&Environment::system(), folder, &cluster(7), &machine);
        let stored = Stored { snapshot: snapshot(5, machine), chain: Chain::default() };
        let mut snapshotter = Snapshotter::new(shelf.clone());
        if reads {
            gate.open();
            shelf.put(&stored, None).unwrap();
            gate.await_snapshot();
            let mut giver = Snapshotter::new(shelf);
            *RESTORED.lock().unwrap() = Some(gate.clone());
            snapshotter.hear(Id::from(0), giver.offer(Instance(5)).unwrap(), Instance(3)).unwrap();
            let (_, question) = snapshotter.next_question(Instance(3)).unwrap().unwrap();
            for answer in answers(&mut giver, a_leader(), question) {
                snapshotter.hear(Id::from(0), answer, Instance(3)).unwrap();
            }
            assert!(snapshotter.next_question(Instance(3)).unwrap().is_none());
        } else {
            snapshotter.keep(&stored.snapshot, stored.chain, Spans::default());
            assert!(!snapshotter.go_on().unwrap());
        }
        gate.await_snapshot();
        (gate, snapshotter)
    }
}

impl StateMachine for Gate {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.begun.0.send(()).unwrap();
        if self.opened.1.recv_timeout(self.patience).is_err() {
            self.is_in_time.store(false, Ordering::Relaxed);
        }
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        let gate = RESTORED.lock().unwrap().take().ok_or(RestoreError::new("nobody asks"))?;
        gate.snapshot();
        Ok(gate)
    }
}

/// The leader gives up a snapshot that takes long, because it has fetched a later one. A turn must not wait for the
/// thread that writes the earlier snapshot.
#[test]
fn a_turn_does_not_wait_for_an_earlier_snapshot() {
    let scratch = Scratch::new(&std::env::temp_dir(), "gate").unwrap();
    let gate = Gate::new(Duration::from_secs(5));
    let machine = AnyStateMachine::new(gate.clone());
    let shelf = SnapshotDir::new(&Environment::system(), scratch.path(), &cluster(7), &machine);
    let mut snapshotter = Snapshotter::new(shelf);
    snapshotter.keep(&snapshot(3, machine.clone()), Chain::default(), Spans::default());
    assert!(!snapshotter.go_on().unwrap());
    gate.await_snapshot();
    snapshotter.keep(&snapshot(4, machine), Chain::default(), Spans::default());
    assert!(!snapshotter.go_on().unwrap());
    gate.open();
    gate.open();
    while !snapshotter.go_on().unwrap() {
        std::thread::yield_now();
    }
    assert!(gate.was_in_time());
    assert!(snapshotter.offer(Instance(3)).is_none() && snapshotter.offer(Instance(4)).is_some());
}

#[test]
fn a_follower_makes_a_copy_only_for_a_leader_that_gets_no_further() {
    let Machine { clock, shelf, .. } = machine();
    let mut snapshotter = Snapshotter::new(shelf.clone());
    let mut wants_state_for = |from| {
        clock.pass(Duration::from_millis(600));
        assert_eq!(snapshotter.offer_copy(Instance(from), true), None);
        snapshotter.wants_state()
    };
    assert_eq!([1, 2, 3, 3, 3].map(&mut wants_state_for), [false, false, false, false, true]);

    let mut of_primary = Snapshotter::new(shelf);
    of_primary.offer_copy(Instance(1), false);
    assert!(of_primary.wants_state());
}

#[test]
fn a_copy_that_is_being_written_counts_as_progress_of_the_leader_that_waits_for_it() {
    let mut snapshotter = Snapshotter::new(machine().shelf);
    let told = [10, 20].map(|bytes| {
        snapshotter.hear(Id::from(1), Transfer::Copying(bytes), Instance(0)).unwrap();
        snapshotter.transferred()
    });
    assert_eq!(told, [Some(10), Some(20)]);
}

/// Clients fetch backups one after another, while commands are applied. The leader keeps no more than two backups, and
/// deletes them when nobody needs them any more.
#[test]
fn backups_are_kept_only_while_clients_fetch_them() {
    let Machine { clock, disk, shelf, .. } = machine();
    let mut snapshotter = Snapshotter::new(shelf.clone());
    for until in 10..20 {
        let mut want = || snapshotter.back_up(Instance(until), || stored(until, 100)).unwrap();
        assert_eq!(want(), Transfer::Soon);
        let Transfer::Offer { bytes, .. } = want() else { panic!() };
        let ask = Transfer::Ask { until: Instance(until), at: 0 };
        let pieces = answers(&mut snapshotter, Id::from(2), ask);
        assert!(
            matches!(&pieces[..], [Transfer::Chunk { bytes: it, .. }] if it.len() as u64 == bytes)
        );
        assert!(disk.files().len() <= 2);
        clock.pass(Duration::from_secs(1));
    }
    // Both files were sent whole, and slower clients still fetch them.
    let fetch_both = |snapshotter: &mut Snapshotter| {
        [18, 19].map(Instance).map(|until| {
            let ask = Transfer::Ask { until, at: 0 };
            answers(snapshotter, Id::from(3), ask).len()
        })
    };
    assert_eq!(fetch_both(&mut snapshotter), [1, 1]);
    assert_eq!(snapshotter.back_up(Instance(20), || stored(20, 100)), Some(Transfer::Soon));
    assert_eq!(fetch_both(&mut snapshotter), [1, 1], "a later backup waits");
    assert!(shelf.last().unwrap().is_none(), "a member does not start from a backup");
    clock.pass(Duration::from_secs(10));
    snapshotter.go_on().unwrap();
    assert!(disk.files().is_empty());
    disk.fill(true);
    let mut want = || snapshotter.back_up(Instance(20), || stored(20, 100)).unwrap();
    assert_eq!(want(), Transfer::Soon);
    let refused = want();
    assert_matches!(&refused, Transfer::Failed(why) if !why.is_empty());
    assert!(disk.files().is_empty(), "nothing is left on a full disk");
}

#[test]
fn a_leader_gets_the_snapshot_and_a_client_the_backup_of_one_instance() {
    let Machine { disk, shelf, .. } = machine();
    let until = Instance(10);
    put(&shelf, &stored(10, 100));
    let mut snapshotter = Snapshotter::new(shelf);
    let fetch = |snapshotter: &mut Snapshotter, by: Id| match answers(
        snapshotter,
        by,
        Transfer::Ask { until, at: 0 },
    )
    .pop()?
    {
        Transfer::Chunk { bytes, .. } => Some(bytes),
        other => panic!("{other:?}"),
    };
    let client = Id::from(2);
    assert_eq!(fetch(&mut snapshotter, client), None, "there is no backup yet");
    // Another state stands for the names that only a backup has.
    while snapshotter.back_up(until, || stored(10, 200)) == Some(Transfer::Soon) {}
    let files: Vec<_> = disk.files().into_values().map(Some).collect();
    assert_ne!(files[0], files[1]);
    assert_eq!(files, [a_leader(), client].map(|by| fetch(&mut snapshotter, by)));
}

/// A client gives up if a leader makes no progress, and says why.
#[test]
fn a_backup_ends_in_time_if_there_is_no_progress() {
    let (start, second) = (Instant::now(), Duration::from_secs(1));
    let download = || {
        let file = (Path::new("backup"), Box::new(FailsOnce(true)) as Box<dyn Medium>);
        Download::new(("n1", Instance(9)), file, (second, start))
    };
    let ends = |mut download: Download, answer: &dyn Fn(u64) -> Option<Transfer>| {
        for tenth in 0..1000 {
            let now = start + second / 10 * tenth;
            if let Err(error) = download.next_question(now) {
                return (tenth, error);
            }
            if let Some(answer) = answer(tenth.into())
                && let Err(error) = download.hear(answer, now)
            {
                return (tenth, error);
            }
        }
        panic!("it waits for ever");
    };
    let silence = ends(download(), &|_| None);
    assert_matches!(silence, (10, BackupError::Silence));
    let behind = ends(download(), &|tenth| Some(Transfer::Behind(Instance(tenth.min(5)))));
    assert!(
        matches!(&behind, (15, error) if error.to_string().contains("lacks 4 instances")),
        "{behind:?}"
    );
    let full = ends(download(), &|tenth| match tenth {
        0..50 => Some(Transfer::Soon),
        _ => Some(Transfer::Failed("no space left".to_owned())),
    });
    assert!(
        matches!(&full, (50, error) if error.to_string().contains("no space left")),
        "{full:?}"
    );
    let mut fetching = download();
    fetching.hear(Transfer::Offer { until: Instance(8), bytes: 9 }, start).unwrap();
    let question = fetching.next_question(start).unwrap();
    assert_eq!(question, Some(Transfer::Want(Instance(9))), "an older state is not fetched");
    fetching.hear(Transfer::Offer { until: Instance(9), bytes: 9 }, start).unwrap();
    let silence = ends(fetching, &|_| None);
    assert_matches!(silence, (10, BackupError::Silence));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// Two leaders have the snapshot, and up to half of the datagrams are lost.
    #[test]
    fn a_snapshot_is_fetched(
        bytes in prop_oneof![0..2_000_usize, 0..3_000_000_usize],
        lost in proptest::collection::vec(any::<bool>(), 1..40),
    ) {
        let (from, other, to) = (machine(), machine(), machine());
        let stored = stored(50, bytes);
        [&from, &other].iter().for_each(|it| put(&it.shelf, &stored));
        let [mut one, mut two, mut taker] =
            [from.shelf, other.shelf, to.shelf].map(Snapshotter::new);
        let mut number = 0;
        let mut arrives = || {
            number += 1;
            // At least every second datagram arrives.
            number % 2 == 0 || !lost[number / 2 % lost.len()]
        };
        for step in 0..20_000 {
            // Two leaders take turns in offering the snapshot.
            if step % 50 == 0 {
                let offer = one.offer(Instance(50)).unwrap();
                taker.hear(Id::from(step / 50 % 2), offer, Instance(3)).unwrap();
            }
            if let Some((whom, question)) = taker.next_question(Instance(3)).unwrap() {
                let giver = if whom == Id::from(0) { &mut one } else { &mut two };
                let pieces = answers(giver, a_leader(), question);
                for answer in pieces.into_iter().filter(|_| arrives()) {
                    taker.hear(whom, answer, Instance(3)).unwrap();
                }
            }
            if let Some((_, fetched)) = taker.take_fetched().unwrap() {
                prop_assert_eq!(fetched.snapshot, stored.snapshot);
                prop_assert_eq!(fetched.chain, stored.chain);
                return Ok(());
            }
            to.clock.pass(Duration::from_millis(20));
        }
        prop_assert!(false, "it does not arrive");
    }
}

/// A leader that restarts without the time would end leases earlier than the other leaders.
#[test]
fn a_snapshot_keeps_the_time_of_the_log() {
    let Stored { snapshot, mut chain } = stored(3, 10);
    let tick = Decree::Command(Command::tick(77, Instance(3)));
    let retention = Retention { lease: 7, reply_bytes: 0 };
    let mut log = Learner::after(Instance(3));
    log.learn(Instance(3), &[tick.clone()].into_iter().collect());
    let snapshot = Arc::new(snapshot.followed_by(&log, retention));
    assert_eq!(snapshot.sessions.time.last_tick(), Some(Instance(3)));
    let mut history = Learner::after(Instance(3));
    history.learn(Instance(3), &Block::from_iter([tick]));
    chain.follow(&history, Instance(4));
    let shelf = machine().shelf;
    shelf.put(&Stored { snapshot: Arc::clone(&snapshot), chain }, None).unwrap();
    assert_eq!(shelf.last().unwrap().unwrap().snapshot, snapshot);
}

/// A leader with a full snapshot of a store of 2 MB, which then makes incremental snapshots.
pub(super) struct Incremental {
    pub(super) snapshotter: Snapshotter,
    pub(super) last: Stored,
}

impl Incremental {
    pub(super) fn new(shelf: &SnapshotDir) -> Self {
        let last = stored(1, 2_000_000);
        put(shelf, &last);
        Incremental { snapshotter: Snapshotter::new(shelf.clone()), last }
    }

    /// Applies this many puts of this size, and makes a snapshot.
    pub(super) fn apply(&mut self, puts: u64, bytes: usize) {
        let (first, mut since) = (self.last.snapshot.until, Spans::default());
        let decrees = (first.0..first.0 + puts).map(|at| numbered_put(at, bytes)).collect();
        let mut log = Learner::after(first);
        log.learn(first, &decrees);
        since.insert(first, (), &decrees);
        let ClusterIdentity { lease, reply_bytes, .. } = *cluster(7);
        self.last.snapshot =
            Arc::new(self.last.snapshot.followed_by(&log, Retention { lease, reply_bytes }));
        self.last.chain.follow(&log, log.first_unchosen());
        self.snapshotter.keep(&self.last.snapshot, self.last.chain.end(), since);
        while !self.snapshotter.go_on().unwrap() {}
    }

    fn is_on(&self, shelf: &SnapshotDir) -> bool {
        let found = shelf.last().unwrap().unwrap();
        (&found.snapshot, found.chain) == (&self.last.snapshot, self.last.chain.end())
    }
}

pub(super) fn numbered_put(sequence: u64, bytes: usize) -> Decree {
    let id = synod_paxos::RequestId { sequence, ..Default::default() };
    Decree::Command(Command {
        id,
        acknowledged: sequence,
        payload: crate::load::puts(sequence..sequence + 1, 3, bytes).unwrap().next().unwrap(),
    })
}

#[test]
fn a_snapshot_costs_what_has_changed_and_the_files_do_not_pile_up() {
    let Machine { disk, shelf, .. } = machine();
    let (mut leader, mut written) = (Incremental::new(&shelf), std::collections::BTreeMap::new());
    for _ in 0..30 {
        leader.apply(30, 10_000);
        assert!(leader.is_on(&shelf));
        let files = disk.files();
        assert!(files.values().map(Vec::len).sum::<usize>() < 9_000_000);
        written.extend(files.into_iter().map(|(name, bytes)| (name, bytes.len())));
    }
    assert!(written.values().sum::<usize>() < 21_000_000, "full snapshots would have 60 MB");

    // Another leader gets a full snapshot, and all decrees after it.
    assert!(leader.snapshotter.decrees(Instance(5)..Instance(6)).unwrap().is_none());
    let Some(Transfer::Offer { until, .. }) = leader.snapshotter.offer(Instance(901)) else {
        panic!()
    };
    assert!(until < Instance(901));
    for at in until.0..901 {
        let decrees = leader.snapshotter.decrees(Instance(at)..Instance(at + 1)).unwrap().unwrap();
        assert_eq!(decrees.decrees().next(), Some(numbered_put(at, 10_000)));
    }
}

#[test]
fn a_damaged_increment_is_named_or_gives_the_right_state() {
    let Machine { disk, shelf, .. } = machine();
    let mut leader = Incremental::new(&shelf);
    leader.apply(1, 5);
    let (name, whole) = disk.files().pop_first().unwrap();
    for at in 0..whole.len() {
        disk.corrupt(&name, |bytes| bytes[at] ^= 1 << (at % 8));
        assert!(
            matches!(shelf.last(), Err(LastStateError::File(file, _)) if file == name)
                || leader.is_on(&shelf),
            "byte {at}"
        );
        disk.corrupt(&name, |bytes| bytes.truncate(at));
        assert!(
            Snapshotter::new(shelf.clone()).decrees(Instance(1)..Instance(2)).is_err(),
            "{at} bytes"
        );
        disk.corrupt(&name, |bytes| bytes.clone_from(&whole));
    }

    // A leader that needs these decrees gets a new full snapshot instead.
    disk.corrupt(&name, Vec::clear);
    assert!(leader.snapshotter.decrees(Instance(1)..Instance(2)).is_err());
    assert_matches!(
        leader.snapshotter.offer(Instance(2)),
        Some(Transfer::Offer { until: Instance(2), .. })
    );
    assert!(leader.is_on(&shelf));
}

/// Its view is gone once a snapshot is durable.
#[test]
fn after_a_damaged_increment_a_machine_on_disk_writes_its_next_snapshot_in_full() {
    let Machine { disk, shelf, .. } = machine();
    let mut machine = Listed::machine(Arc::default());
    (0..1000).for_each(|_| drop(machine.apply(b"").unwrap()));
    let mut snapshotter = Snapshotter::new(shelf);
    let keep = |snapshotter: &mut Snapshotter, until: u64| {
        let (Stored { chain, .. }, mut since) = (stored(until, 0), Spans::default());
        since.insert(Instance(until - 1), (), &Block::from_iter([Decree::Noop]));
        snapshotter.keep(&snapshot(until, machine.frozen()), chain, since);
        while !snapshotter.go_on().unwrap() {}
        match snapshotter.offer(Instance(until)) {
            Some(Transfer::Offer { until, .. }) => until.0,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!([1, 2, 3].map(|until| keep(&mut snapshotter, until)), [1, 1, 1]);
    let increment = disk.files().into_keys().find(|name| name.starts_with("increment")).unwrap();
    disk.corrupt(&increment, Vec::clear);
    assert!(snapshotter.decrees(Instance(1)..Instance(2)).is_err());
    assert_eq!([4, 5].map(|until| keep(&mut snapshotter, until)), [4, 4]);
}

#[test]
fn after_a_missing_file_the_next_snapshot_is_a_full_one() {
    for (missing, reach) in [(0, Some(1)), (1, Some(3)), (2, None)] {
        let Machine { disk, shelf, environment, .. } = machine();
        let mut leader = Incremental::new(&shelf);
        (0..2).for_each(|_| leader.apply(2, 5));
        let name = disk.files().into_keys().nth(missing).unwrap();
        environment.look_at_folder(Path::new("/data")).remove(&name).unwrap();
        assert_eq!(shelf.last().unwrap().map(|it| it.snapshot.until.0), reach);
        leader.apply(2, 5);
        assert!(leader.is_on(&shelf));
    }
}

/// No snapshot is ever due by its limit, so nothing else deletes these files.
#[test]
fn the_histories_of_frequent_changes_are_bounded() {
    let kept = |room| {
        let Machine { shelf, environment, .. } = machine();
        let mut snapshotter = Snapshotter::new(shelf);
        for at in 0..100 {
            let (mut decrees, Stored { snapshot, chain }) = (Spans::default(), stored(at + 1, 1));
            decrees.insert(Instance(at), (), &[Decree::Noop].into_iter().collect());
            snapshotter.keep(&snapshot, chain, Spans::default());
            snapshotter.keep_history(History { decrees, applied: Vec::new(), room });
            while !snapshotter.go_on().unwrap() {}
        }
        let folder = environment.look_at_folder(Path::new("/data"));
        let files = folder.names().unwrap().into_iter().filter(|it| it.starts_with("history-"));
        let bytes: u64 = files.map(|it| folder.length(&it).unwrap()).sum();
        (100 - snapshotter.history(Instance(0)).unwrap().unwrap().first.0, bytes)
    };
    assert_eq!(kept(u64::MAX).0, MOST_HISTORIES as u64);
    let (histories, bytes) = kept(1_000);
    assert!(histories > 1 && bytes <= 1_000, "{histories} histories of {bytes} bytes");
    assert_eq!(kept(1).0, 1);
}
