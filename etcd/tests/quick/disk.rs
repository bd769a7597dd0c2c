//! The store on its disk: power failures, damage, panics, large commands, and space.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::panic::catch_unwind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use prost::Message as _;
use redb::{BackendError, StorageBackend};
use synod::{DiskMachine, Instance};
use synod_etcd::Error;
use synod_etcd::api::*;
use synod_etcd::store::budget::Budget;
use synod_etcd::store::disk::{FILE, Failure, Kind, handle_panics};
use synod_etcd::store::{Command, Machine, Reply, Store, VERSION};

use crate::common::cluster::*;
use crate::common::draw::Draw;
use crate::common::*;
use crate::store::{Log, context, numbered, restore, snapshot};

const SECTOR: usize = 512;

/// A disk that can lose its power.
#[derive(Clone, Debug, Default)]
struct Medium(Arc<Mutex<Contents>>);

#[derive(Debug, Default)]
struct Contents {
    current: Vec<u8>,
    synced: Vec<u8>,
    /// The writes since the last sync, with their offsets.
    unsynced: Vec<(usize, Vec<u8>)>,
    /// The power fails after this many more writes and syncs.
    lasts: Option<u64>,
}

impl Medium {
    fn with(bytes: Vec<u8>) -> Self {
        let contents = Contents { current: bytes.clone(), synced: bytes, ..default() };
        Medium(Arc::new(Mutex::new(contents)))
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap()
    }

    fn powered(&self) -> io::Result<MutexGuard<'_, Contents>> {
        let mut contents = self.contents();
        if let Some(lasts) = &mut contents.lasts {
            *lasts = lasts.checked_sub(1).ok_or_else(|| io::Error::other("the power is off"))?;
        }
        Ok(contents)
    }

    /// Returns what is left after a power failure: each sector of each unsynced write, or not.
    fn torn(&self, random: &mut Rng) -> Medium {
        let mut contents = self.contents();
        contents.lasts = Some(0);
        let mut bytes = contents.synced.clone();
        if random.bool() {
            bytes.resize(contents.current.len(), 0);
        }
        let share = random.f32();
        for (offset, data) in &contents.unsynced {
            for (start, sector) in (*offset..).step_by(SECTOR).zip(data.chunks(SECTOR)) {
                if let Some(place) = bytes.get_mut(start..start + sector.len())
                    && random.f32() < share
                {
                    place.copy_from_slice(sector);
                }
            }
        }
        Medium::with(bytes)
    }
}

impl StorageBackend for Medium {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.contents().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let contents = self.contents();
        Ok(io::Read::read_exact(&mut contents.current.get(offset as usize..).unwrap_or(&[]), out)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.powered()?.current.resize(length as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut contents = self.powered()?;
        contents.synced = contents.current.clone();
        contents.unsynced.clear();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut contents = self.powered()?;
        contents.current[offset as usize..][..data.len()].copy_from_slice(data);
        contents.unsynced.push((offset as usize, data.to_vec()));
        Ok(())
    }
}

fn txn(success: Vec<RequestOp>) -> Command {
    Command { txn: Some(TxnRequest { success, ..default() }), ..default() }
}

fn puts(count: usize, value: &[u8]) -> Command {
    txn((0..count).map(|n| put(&numbered(n), value).into()).collect())
}

/// Applies a command at a position of the log. The time grows with it, so that leases end.
fn apply(machine: &mut Machine, at: usize, command: &Command) -> Result<Reply, Error> {
    let context = context(Instance(at as u64), 1_000_000 + at as u64 * 200, VERSION);
    Ok(Reply::decode(&machine.apply(context, &command.encode_to_vec())?[..])?)
}

fn sync(machine: &Machine) -> Result<(), Error> {
    Machine::SYNC.unwrap()(&machine.view()?)
}

/// Returns a machine in which some dozen puts do not fit into memory.
fn cramped(medium: &Medium) -> Machine {
    let mut store = Store::with_backend(medium.clone()).unwrap();
    store.max_recent_bytes = 12_000;
    Machine::new(store).unwrap()
}

fn digest(machine: &Machine) -> u64 {
    machine.view().unwrap().digest()
}

/// Returns commands, with the digest before each and after the last.
fn history(draw: &mut Draw) -> (Vec<Command>, Vec<u64>) {
    let mut machine = Machine::new(Store::default()).unwrap();
    let mut commands = Vec::new();
    let mut digests = vec![digest(&machine)];
    for at in 0..40 {
        let command = match draw.random.u8(..12) {
            0 => puts(50, b"many"),
            1 => puts(1, &vec![7; draw.random.usize(..20_000)]),
            2 => Command { tick_time: 1, ..default() },
            _ => draw.command(),
        };
        draw.revision = apply(&mut machine, at, &command).unwrap().revision;
        commands.push(command);
        digests.push(digest(&machine));
    }
    (commands, digests)
}

/// `SYNOD_SEEDS` sets the number of seeds.
#[test]
fn a_power_failure_leaves_a_whole_state_with_all_that_was_synced() {
    let seeds = std::env::var("SYNOD_SEEDS").map_or(10, |it| it.parse().unwrap());
    let mut torn_writes = 0;
    for seed in 0..seeds {
        let mut draw = Draw::new(seed);
        let (commands, digests) = history(&mut draw);
        let mut medium = Medium::default();
        let mut synced = 0;
        while synced < commands.len() {
            let mut machine = cramped(&medium);
            let applied = machine.applied().unwrap().0 as usize;
            assert!(applied >= synced && digest(&machine) == digests[applied], "seed {seed}");
            medium.contents().lasts = Some(draw.random.u64(..150));
            synced = applied;
            let _ = (applied..commands.len()).try_for_each(|at| {
                apply(&mut machine, at, &commands[at])?;
                if draw.random.u8(..5) == 0 || at + 1 == commands.len() {
                    sync(&machine)?;
                    synced = at + 1;
                }
                Ok::<(), Error>(())
            });
            torn_writes += medium.contents().unsynced.len();
            medium = medium.torn(&mut draw.random);
        }
        assert_eq!(digest(&cramped(&medium)), digests[commands.len()], "seed {seed}");
    }
    assert!(torn_writes as u64 > 5 * seeds, "{torn_writes}");
}

#[test]
fn a_command_that_panics_has_no_effect_even_if_parts_of_it_are_on_disk() {
    for count in [1, 200] {
        let medium = Medium::default();
        let mut machine = cramped(&medium);
        apply(&mut machine, 0, &puts(2, b"committed")).unwrap();
        sync(&machine).unwrap();
        apply(&mut machine, 1, &puts(1, b"in memory")).unwrap();
        let before = digest(&machine);
        let command = puts(count, b"never").encode_to_vec();
        let reply =
            machine.apply_with(context(Instance(2), 0, VERSION), &command, |store, at, bytes| {
                store.apply(at, bytes);
                std::panic::resume_unwind(Box::new("a bug"))
            });
        assert_eq!(Reply::decode(&reply.unwrap()[..]).unwrap().result(), Err(NO_EFFECT));
        assert_eq!(digest(&machine), before);
        sync(&machine).unwrap();
        drop(machine);
        let machine = cramped(&medium);
        assert_eq!((digest(&machine), machine.applied().unwrap()), (before, Instance(3)));
    }
}

#[test]
fn a_large_deletion_is_whole_and_keeps_to_its_memory() {
    let grant = Command { grant: Some(LeaseGrantRequest { ttl: 60, id: 1 }), ..default() };
    let revoke = Command { revoke: Some(LeaseId { id: 1 }), ..default() };
    for deletion in [txn(vec![delete_all().into()]), revoke] {
        let mut log = Log::of_version(VERSION);
        log.run(grant.clone()).unwrap();
        log.fill(2500, 1);
        log.store.commit(Kind::Durable);
        log.store.max_recent_bytes = 200_000;
        log.run(deletion).unwrap();
        assert!(log.store.recent_bytes() <= 200_000);
        assert_eq!(log.read(get_all()).unwrap(), []);
        assert_eq!(log.read(RangeRequest { revision: 2, ..get_all() }).unwrap().len(), 2500);
    }
}

#[test]
fn each_old_version_of_a_busy_key_is_found() {
    let mut log = Log::default();
    for revision in 2..100 {
        match revision % 40 {
            0 => log.write(delete_all()),
            _ => log.write(put("a", revision.to_string())),
        }
    }
    for revision in 2..100 {
        let found = log.read(RangeRequest { revision, ..get("a") }).unwrap();
        let expected = (revision % 40 != 0).then(|| bytes(&revision.to_string()));
        assert_eq!(found.first().map(|it| it.value.clone()), expected);
    }
}

#[test]
fn puts_sweep_faster_than_they_write_without_any_tick() {
    let mut log = Log::of_version(VERSION);
    (0..3000).for_each(|_| log.write(put("a", "")));
    log.compact(3001);
    while log.store.keys.kept < 3001 {
        log.pass(10);
    }
    let size = log.store.size();
    log.fill(700, 0);
    assert!(log.store.keys.is_swept() && log.store.size() < size / 2);
}

/// Returns all that some reads and the digest tell.
fn answers(medium: Medium) -> Result<String, Error> {
    Store::with_backend(medium)?.attempt(|store| {
        let reads =
            (0..60).map(|n| get(&numbered(n))).chain([RangeRequest { revision: 2, ..get_all() }]);
        let reads = TxnRequest { success: reads.map(RequestOp::from).collect(), ..default() };
        format!("{:?} {}", store.read(&reads, &mut Budget::of(usize::MAX)), store.digest())
    })
}

#[test]
fn damage_is_never_served() {
    let medium = Medium::default();
    let mut machine = Machine::new(Store::with_backend(medium.clone()).unwrap()).unwrap();
    for (at, command) in
        [puts(50, &[1; 200]), puts(20, b"second"), puts(1, &[3; 5000])].iter().enumerate()
    {
        apply(&mut machine, at, command).unwrap();
    }
    sync(&machine).unwrap();
    drop(machine);
    let whole = medium.contents().current.clone();
    let expected = answers(Medium::with(whole.clone())).unwrap();
    let used: Vec<usize> = (0..whole.len()).filter(|at| whole[*at] != 0).collect();
    let mut random = Rng::with_seed(1);
    let mut noticed = 0;
    let rounds = crate::decoders::rounds() / 5;
    for _ in 0..rounds {
        let mut damaged = whole.clone();
        let at = used[random.usize(..used.len())];
        damaged[at] ^= 1 << random.u8(..8);
        match answers(Medium::with(damaged)) {
            Ok(answers) => assert!(answers == expected, "byte {at}"),
            Err(_) => noticed += 1,
        }
    }
    assert!(noticed > rounds / 4, "{noticed} of {rounds}");
}

/// A second panic, in a destructor, would abort the process without a word of advice.
#[test]
fn a_panic_of_the_engine_is_handled_before_its_destructors_run() {
    thread_local! {
        static EVENTS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    }
    fn record(event: &str) {
        EVENTS.with_borrow_mut(|events| events.push(event.to_owned()));
    }
    struct Transaction;
    impl Drop for Transaction {
        fn drop(&mut self) {
            record("dropped");
        }
    }

    handle_panics(record);
    let failure = Failure::of("store".into());
    failure.guard(|| Ok(()));
    assert!(catch_unwind(|| panic!("in a command")).is_err());
    let commit = || -> Result<(), Error> {
        let _transaction = Transaction;
        panic!("at a page")
    };
    assert!(failure.catch(|| failure.guard(commit)).is_err());
    assert_eq!(EVENTS.take(), ["cannot use store: it is damaged", "dropped"]);
}

#[test]
fn a_snapshot_of_a_store_in_memory_does_not_pass_for_an_empty_store() {
    assert!(restore(&snapshot(&Store::default())).unwrap().applied > Store::default().applied);
}

#[test]
fn values_of_any_size_fill_their_pages_and_their_space_is_reused() {
    for size in [4096, 9000, 66_000] {
        let medium = Medium::default();
        let mut machine = Machine::new(Store::with_backend(medium.clone()).unwrap()).unwrap();
        let count = 1_000_000 / size;
        for round in 0..8 {
            let revision =
                apply(&mut machine, 20 * round, &puts(count, &vec![1; size])).unwrap().revision;
            let compact = Some(CompactionRequest { revision, physical: false });
            apply(&mut machine, 20 * round + 1, &Command { compact, ..default() }).unwrap();
            apply(&mut machine, 20 * round + 19, &Command { tick_time: 1, ..default() }).unwrap();
            sync(&machine).unwrap();
        }
        let used = medium.contents().current.chunks(4096).filter(|page| *page != [0; 4096]).count();
        assert!(used * 4096 < 4_000_000, "{size}: {used} pages");
    }
}

fn file_of_first(cluster: &Cluster) -> std::path::PathBuf {
    let generations = fs::read_dir(cluster.path("c/data/n1/machine")).unwrap();
    generations.map(|it| it.unwrap().path().join(FILE)).find(|file| file.exists()).unwrap()
}

#[tokio::test]
async fn defragmenting_gives_space_back_while_a_watcher_goes_on() {
    let mut cluster = Cluster::of_peers(1, &[]).await;
    let etcd = cluster.client(0).await;
    for n in 0..10 {
        etcd.put(put(&numbered(n), vec![1; 1_000_000])).await.unwrap();
    }
    etcd.defragment(Empty {}).await.unwrap();
    assert!(etcd.status().await.unwrap().db_size > 10_000_000);
    let revision = revision(&etcd.delete(delete_all()).await.unwrap().header);
    etcd.compact(CompactionRequest { revision, physical: false }).await.unwrap();
    let mut watch = etcd.watch(all_from(0)).await.unwrap();
    etcd.defragment(Empty {}).await.unwrap();
    assert!(etcd.status().await.unwrap().db_size < 1_000_000);
    etcd.put(put("after", "")).await.unwrap();
    assert_eq!(next(&mut watch).await.events.len(), 1);

    cluster.kill(0);
    cluster.start_all().await;
    assert_eq!(cluster.client(0).await.range(get_all()).await.unwrap().count, 1);
}

#[tokio::test]
async fn a_member_with_a_damaged_store_stops_and_its_advice_works() {
    let mut cluster = Cluster::empty(3, &[]);
    cluster.init(&[]);
    cluster.set("snapshot = 8388608", "snapshot = 30000");
    cluster.start_all().await;
    let etcd = cluster.client(0).await;
    etcd.put(put("a", "a precious value")).await.unwrap();
    // These let the members trim their logs.
    for _ in 0..20 {
        etcd.put(put("b", [1; 20_000])).await.unwrap();
    }
    etcd.defragment(Empty {}).await.unwrap();
    cluster.kill(0);
    let file = file_of_first(&cluster);
    let mut bytes = fs::read(&file).unwrap();
    let at = bytes.windows(8).position(|it| it == b"precious").unwrap();
    bytes[at] ^= 1;
    fs::write(&file, bytes).unwrap();

    cluster.run(0, &[]);
    let read = async || {
        let client = synod_etcd::client::Client::connect(&cluster.url(0), None).await.ok()?;
        tokio::time::timeout(Duration::from_secs(1), Etcd(client).range(get("a"))).await.ok()?.ok()
    };
    let is_noticed = async || {
        assert_eq!(read().await, None);
        cluster.log(0).contains("it is damaged").then_some(())
    };
    eventually("the damage is noticed", is_noticed).await;
    assert_eq!(cluster.exit_code(0).await, Some(1));

    fs::remove_dir_all(file.ancestors().nth(2).unwrap()).unwrap();
    cluster.run(0, &[]);
    let found = cluster.client(0).await.range(get("a")).await.unwrap();
    assert_eq!(found.kvs[0].value, "a precious value");
}
