//! The state machine alone, with a clock that the tests set.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use synod::{Context, DiskMachine, Instance};
use synod_etcd::Error;
use synod_etcd::api::*;
use synod_etcd::store::budget::Budget;
use synod_etcd::store::disk::Kind;
use synod_etcd::store::history_index::HistoryIndex;
use synod_etcd::store::watcher::{Step, Watcher};
use synod_etcd::store::{Command, Machine, Reply, Store, VERSION};

use crate::common::{draw::Draw, *};

pub fn snapshot(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    Machine::save(store, &mut bytes).unwrap();
    bytes
}

pub fn restore(mut snapshot: &[u8]) -> Result<Store, Error> {
    let mut store = Store::default();
    store.restore(&mut snapshot).map(|()| store)
}

pub fn context(instance: Instance, milliseconds: u64, version: u32) -> Context {
    let mut context = Context::new(instance, Duration::from_millis(milliseconds));
    context.version = version;
    context
}

#[derive(Default)]
pub struct Log {
    pub store: Store,
    /// In milliseconds.
    now: u64,
    instance: Instance,
    version: u32,
}

/// The clone is at a member that has started from a snapshot. So all its state is on disk.
impl Clone for Log {
    fn clone(&self) -> Self {
        let mut store = restore(&snapshot(&self.store)).unwrap();
        store.upgrade(self.version);
        Log { store, ..*self }
    }
}

impl Log {
    pub fn of_version(version: u32) -> Self {
        let mut log = Log { now: 1_000_000, ..Log::default() };
        log.upgrade(version);
        log.pass(10);
        log
    }

    fn upgrade(&mut self, version: u32) {
        self.version = version;
        self.store.upgrade(version);
    }

    fn apply(&mut self, command: &[u8], time: u64) -> Result<Reply> {
        let context = context(self.instance, time, self.version);
        let reply = self.store.apply(context, command.to_vec().into());
        assert!(reply.len() <= 32 << 10);
        Reply::decode(&reply[..]).unwrap().result()
    }

    pub fn run(&mut self, command: Command) -> Result<Reply> {
        self.apply(&command.encode_to_vec(), self.now)
    }

    pub fn write(&mut self, op: impl Into<RequestOp>) {
        self.run(Command { txn: Some(TxnRequest::of(op)), ..default() }).unwrap();
    }

    /// Puts the keys `k00000`, `k00001` and so on, in one revision.
    pub fn fill(&mut self, count: usize, lease: i64) {
        let puts = (0..count).map(|n| PutRequest { lease, ..put(&numbered(n), "") }.into());
        let txn = TxnRequest { success: puts.collect(), ..default() };
        self.run(Command { txn: Some(txn), ..default() }).unwrap();
    }

    pub fn compact(&mut self, revision: i64) {
        self.run(Command {
            compact: Some(CompactionRequest { revision, physical: false }),
            ..default()
        })
        .unwrap();
    }

    /// A primary works for this long. The log has no new time for its own commands.
    pub fn pass(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds / 10 {
            self.now += 10;
            if let Some(command) = self.store.due(Duration::from_millis(self.now)) {
                self.apply(&command, 0).unwrap();
            }
        }
    }

    pub fn read(&self, range: RangeRequest) -> Result<Vec<SharedKv>> {
        let mut response = self.store.read(&TxnRequest::of(range), &mut Budget::of(usize::MAX))?;
        Ok(response.responses.remove(0).response_range.unwrap().kvs)
    }

    fn elect(&mut self) {
        self.apply(&Command { elected: true, ..default() }.encode_to_vec(), 0).unwrap();
    }

    /// Lets a primary work until the lease has ended, and returns how long that takes.
    fn time_left(mut self) -> u64 {
        let began = self.now;
        while !self.read(get("held")).unwrap().is_empty() {
            assert!(self.now < began + 20_000, "the lease does not end");
            self.pass(10);
        }
        self.now - began
    }

    fn with_lease_of_ten_seconds(version: u32) -> Self {
        let mut log = Log::of_version(version);
        log.run(Command { grant: Some(LeaseGrantRequest { ttl: 10, id: 5 }), ..default() })
            .unwrap();
        log.write(PutRequest { lease: 5, ..put("held", "") });
        log
    }

    fn must_end_in_ten_seconds(&mut self) {
        self.pass(10_000);
        assert_eq!(self.read(get("held")).unwrap().len(), 1);
        self.pass(300);
        assert_eq!(
            (self.read(get("held")).unwrap().len(), self.store.leases.iter().count()),
            (0, 0)
        );
    }
}

pub fn numbered(n: usize) -> String {
    format!("k{n:05}")
}

fn step(watcher: &mut Watcher, store: &Store, max_bytes: usize) -> Step {
    watcher.step(&store.keys, &HistoryIndex::default(), &mut Budget::of(max_bytes))
}

#[test]
fn the_past_the_events_and_snapshots_agree_with_what_was_there() {
    for seed in 0..6 {
        let version = seed as u32 % (VERSION + 1);
        let (mut log, mut draw) = (Log::of_version(version), Draw::new(seed));
        let (mut watcher, mut watched) =
            (Watcher::new(&all_from(0), &log.store.keys), BTreeMap::new());
        let mut states = BTreeMap::new();
        for _ in 0..300 {
            let command = draw.command();
            let mut twin = log.clone();
            assert_eq!(log.run(command.clone()), twin.run(command), "seed {seed}");
            assert_eq!(
                (snapshot(&log.store), log.store.size()),
                (snapshot(&twin.store), twin.store.size())
            );
            states.insert(log.store.keys.revision, log.read(get_all()).unwrap());
            log.pass(draw.random.u64(..300));
            if draw.random.u8(..10) == 0 {
                log.store.commit(Kind::Durable);
            }
            draw.revision = log.store.keys.revision;

            while watcher.is_behind(&log.store.keys) {
                let Step::Events { events, .. } = step(&mut watcher, &log.store, 1 << 20) else {
                    panic!("seed {seed}")
                };
                for kv in events.into_iter().flat_map(|it| it.kv) {
                    drop(if kv.is_deletion() {
                        watched.remove(&kv.key)
                    } else {
                        watched.insert(kv.key.clone(), kv)
                    });
                }
            }
            assert_eq!(watched.values().cloned().collect::<Vec<_>>(), log.read(get_all()).unwrap());
            for (&revision, state) in states.iter().rev().take(15) {
                let expected = if revision < log.store.keys.compacted {
                    Err(status::COMPACTED)
                } else {
                    Ok(state.clone())
                };
                assert_eq!(
                    log.read(RangeRequest { revision, ..get_all() }),
                    expected,
                    "seed {seed}"
                );
            }
        }
        log.write(put("last", ""));
        log.write(delete_all());
        log.compact(log.store.keys.revision);
        log.pass(5000);
        assert_eq!(log.store.size(), 0, "all space is free again");
        assert_eq!(log.store.keys.uncompacted().filter(|it| !it.is_deletion()).count(), 0);
    }
}

#[test]
fn a_large_response_is_worked_out_later_until_its_history_is_swept() {
    let mut log = Log::default();
    log.write(put("a", [1; 40_000]));
    let ops = vec![
        get("a").into(),
        PutRequest { prev_kv: true, ..put("a", "two") }.into(),
        get("a").into(),
    ];
    let txn = TxnRequest { success: ops, ..default() };
    let trace = log.run(Command { txn: Some(txn.clone()), ..default() }).unwrap().trace.unwrap();
    log.write(delete_all());
    log.compact(4);
    let [before, replaced, after] =
        &log.store.answer(&txn, &trace, &mut Budget::of(1 << 20)).unwrap().responses[..]
    else {
        panic!()
    };
    let found = |op: &ResponseOp| op.response_range.as_ref().unwrap().kvs[0].clone();
    assert_eq!((found(before).value.len(), found(after).to_kv().value), (40_000, bytes("two")));
    assert_eq!(replaced.response_put.as_ref().unwrap().prev_kv, Some(found(before)));
    log.pass(2000);
    assert_eq!(
        log.store.answer(&txn, &trace, &mut Budget::of(1 << 20)),
        Err(status::RESPONSE_LOST)
    );
}

#[test]
fn a_lease_ends_after_its_time_from_the_last_renewal() {
    for version in 0..=VERSION {
        Log::with_lease_of_ten_seconds(version).must_end_in_ten_seconds();
        let mut log = Log::with_lease_of_ten_seconds(version);
        log.pass(9000);
        log.run(Command { renew: vec![5], ..default() }).unwrap();
        log.must_end_in_ten_seconds();
    }
}

#[test]
fn the_ids_of_leases_grow_from_version_1_on() {
    let grant = |log: &mut Log, instance, id| {
        log.instance = Instance(instance);
        let grant = Some(LeaseGrantRequest { ttl: 30, id });
        log.run(Command { grant, ..default() }).unwrap().leases[0].id
    };
    for version in [0, 1] {
        let log = &mut Log::of_version(version);
        let ids: Vec<i64> = (100..120).map(|instance| grant(log, instance, 0)).collect();
        assert_eq!(ids.is_sorted(), version == 1);
        let taken = grant(log, 120, ids[19] + 2);
        assert_ne!(grant(log, 121, 0), taken);
    }
}

#[test]
fn in_version_0_a_new_primary_gives_each_lease_its_whole_time() {
    let mut log = Log::with_lease_of_ten_seconds(0);
    log.now += 10_400;
    log.elect();
    log.must_end_in_ten_seconds();
}

#[test]
fn in_version_0_an_outage_without_an_election_gives_each_lease_its_whole_time() {
    for has_waiting_client in [false, true] {
        let mut log = Log::with_lease_of_ten_seconds(0);
        log.now += 60_000;
        if has_waiting_client {
            log.write(put("other", ""));
        }
        log.must_end_in_ten_seconds();
    }
}

/// An outage is measured to within a tick.
fn assert_near(left: u64, expected: u64) {
    assert!(left.abs_diff(expected) <= 260, "{left} ms are left, and not {expected}");
}

#[test]
fn an_outage_extends_a_lease_by_its_own_length() {
    for (outage, has_election) in [(400, true), (600, false), (3000, true), (3_600_000, false)] {
        for before in [10, 4100, 9990] {
            let mut log = Log::with_lease_of_ten_seconds(VERSION);
            log.pass(before);
            log.now += outage;
            let mut log = log.clone();
            if has_election {
                log.elect();
            }
            assert_near(log.time_left(), 10_250 - before);
        }
    }
}

#[test]
fn a_lease_ends_however_often_there_are_elections() {
    for between in [100, 1000] {
        let mut log = Log::with_lease_of_ten_seconds(1);
        let mut served = 0;
        while !log.store.leases.is_empty() {
            assert!(served < 14_000, "the lease does not end");
            log.pass(between);
            served += between;
            log.now += 20;
            log.elect();
        }
        assert!(log.now >= 1_010_000);
    }
}

#[test]
fn commands_that_a_stalled_primary_takes_do_not_age_a_lease() {
    let mut log = Log::with_lease_of_ten_seconds(1);
    log.pass(9000);
    for _ in 0..500 {
        log.now += 10;
        log.write(put("other", ""));
    }
    let asked = log.run(Command { time_to_live: Some(LeaseId { id: 5 }), ..default() });
    assert_eq!(asked.unwrap().leases[0].ttl, 1);
    assert_near(log.time_left(), 1250);
}

#[test]
fn a_renewal_at_the_end_of_an_outage_is_not_extended() {
    let mut log = Log::with_lease_of_ten_seconds(1);
    log.pass(5000);
    log.now += 60_000;
    log.run(Command { renew: vec![5], ..default() }).unwrap();
    log.must_end_in_ten_seconds();
}

#[test]
fn a_lease_ends_in_a_cluster_that_is_always_slow() {
    let mut log = Log::with_lease_of_ten_seconds(1);
    for _ in 0..22 {
        assert!(!log.store.leases.is_empty());
        log.now += 600;
        log.pass(10);
    }
    assert!(log.store.leases.is_empty());
}

#[test]
fn an_upgrade_leaves_a_lease_the_time_that_it_has() {
    let mut log = Log::with_lease_of_ten_seconds(0);
    log.pass(7000);
    log.upgrade(1);
    assert_eq!(log.time_left(), 3250);
}

#[test]
fn a_restored_backup_gives_each_lease_its_whole_time() {
    let mut log = Log::with_lease_of_ten_seconds(1);
    log.pass(9000);
    log.now += 60_000;
    log.instance = Instance(1_000_000_000);
    log.elect();
    log.must_end_in_ten_seconds();
}

#[test]
fn a_store_without_leases_writes_nothing_while_it_is_idle() {
    let mut log = Log::with_lease_of_ten_seconds(1);
    log.must_end_in_ten_seconds();
    assert_eq!(log.store.due(Duration::from_secs(1 << 40)), None);
}

#[test]
fn a_revision_is_never_split_but_into_fragments() {
    let mut log = Log::default();
    (0..5).for_each(|key| log.write(put(&key.to_string(), vec![0; 600_000])));
    log.write(delete_all());
    log.write(put("after", ""));
    for (fragment, expected) in [
        (false, vec![(5, false), (1, false)]),
        (true, vec![(2, true), (2, true), (1, false), (1, false)]),
    ] {
        let mut watcher = Watcher::new(
            &WatchCreateRequest { fragment, prev_kv: true, ..all_from(7) },
            &log.store.keys,
        );
        let (mut steps, mut room) = (Vec::new(), 1000);
        while watcher.is_behind(&log.store.keys) {
            match step(&mut watcher, &log.store, std::mem::replace(&mut room, 1000)) {
                Step::NeedsBytes(bytes) => room = bytes,
                Step::Events { events, fragment } => steps.push((events.len(), fragment)),
                Step::Compacted | Step::NeedsKeys => panic!(),
            }
        }
        assert_eq!(steps, expected);
    }
}

#[test]
fn a_watcher_is_told_once_its_events_are_gone() {
    let mut log = Log::default();
    (0..4).for_each(|_| log.write(put("a", "")));
    let slow = |log: &Log| Watcher::new(&all_from(3), &log.store.keys);
    let (mut in_time, mut too_late) = (slow(&log), slow(&log));
    log.compact(4);
    assert_eq!(step(&mut slow(&log), &log.store, 1000), Step::Compacted);
    assert!(
        matches!(step(&mut in_time, &log.store, 1000), Step::Events { events, .. } if events.len() == 3)
    );
    log.pass(2000);
    assert_eq!(step(&mut too_late, &log.store, 1000), Step::Compacted);
}

#[test]
fn a_deletion_at_the_compacted_revision_is_still_watched_after_a_restart() {
    let mut log = Log::default();
    log.write(put("a", ""));
    log.write(delete_all());
    log.compact(3);
    log.pass(2000);
    let store = log.clone().store;
    let step = step(&mut Watcher::new(&all_from(3), &store.keys), &store, 1000);
    assert_matches!(step, Step::Events { events, .. } if events[0].kind == DELETE);
}

#[test]
fn keys_that_are_gone_count_as_work_too() {
    let mut log = Log::default();
    (0..2100).for_each(|key| log.write(put(&key.to_string(), "")));
    log.write(delete_all());
    let txn = TxnRequest { success: vec![get_all().into(), put("a", "").into()], ..default() };
    assert!(log.run(Command { txn: Some(txn), ..default() }).unwrap().trace.is_some());
}

#[test]
fn a_write_compares_at_most_a_million_keys() {
    let mut log = Log::default();
    (0..1000).for_each(|key| log.write(put(&key.to_string(), "")));
    let all = Compare { key: bytes("\0"), range_end: bytes("\0"), version: 1, ..default() };
    for (count, error) in [(1000, None), (1001, Some(status::TOO_MANY_KEYS))] {
        let txn = TxnRequest { compare: vec![all.clone(); count], ..TxnRequest::of(get("a")) };
        assert_eq!(log.run(Command { txn: Some(txn), ..default() }).err(), error);
    }
}

/// The file has a snapshot and commands as this program first stored them. It must never be written again.
#[test]
fn what_was_stored_still_opens() {
    let mut stored = &include_bytes!("stored.bin")[..];
    let mut next =
        || (!stored.is_empty()).then(|| Vec::decode_length_delimited(&mut stored).unwrap());
    let store = restore(&next().unwrap()).unwrap();
    let mut log = Log { store, now: 0, instance: Instance(7), version: 0 };
    let mut count = 0;
    while let Some((command, reply)) = next().zip(next()) {
        assert_eq!(log.apply(&command, 0), Reply::decode(&reply[..]).unwrap().result());
        count += 1;
    }
    assert_eq!(count, 150);
}
