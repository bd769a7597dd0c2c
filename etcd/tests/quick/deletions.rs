//! Large deletions, which the store carries out in batches after they have taken effect.

use fastrand::Rng;
use synod::StateMachine;
use synod_etcd::api::*;
use synod_etcd::store::Command;
use synod_etcd::store::budget::Budget;
use synod_etcd::store::keys::Point;
use synod_etcd::store::span::Span;

use crate::common::*;
use crate::store::{Log, numbered};

fn grant(id: i64, ttl: i64) -> Command {
    Command { grant: Some(LeaseGrantRequest { ttl, id }), ..default() }
}

fn revoke(id: i64) -> Command {
    Command { revoke: Some(LeaseId { id }), ..default() }
}

fn txn(success: Vec<RequestOp>) -> Command {
    Command { txn: Some(TxnRequest { success, ..default() }), ..default() }
}

fn with_leased_keys(count: usize) -> Log {
    let mut log = Log::of_version(1);
    log.run(grant(1, 2)).unwrap();
    log.fill(count, 1);
    log
}

#[test]
fn no_command_carries_out_more_than_a_batch_of_a_large_deletion() {
    let full = with_leased_keys(2500);
    for way in ["range", "revocation", "expiry"] {
        let mut log = full.clone();
        match way {
            "range" => log.write(delete_all()),
            "revocation" => drop(log.run(revoke(1)).unwrap()),
            _ => {
                while !log.store.leases.is_empty() {
                    log.pass(10);
                }
            }
        }
        assert_eq!(log.read(get_all()).unwrap(), [], "{way}");
        let mut unsettled = 2500;
        while unsettled > 0 {
            let settled = unsettled - log.store.keys.unsettled();
            assert!(settled < 1100, "{way}: {settled}");
            unsettled -= settled;
            log.pass(10);
            assert!(unsettled == 0 || log.store.keys.unsettled() < unsettled, "{way}");
        }
    }
}

#[test]
fn passing_the_keys_of_a_large_deletion_is_paid_for() {
    let mut log = with_leased_keys(2500);
    log.write(delete_all());
    let read = log.store.read(&TxnRequest::of(get_all()), &mut { Budget::SMALL });
    assert_eq!(read, Err(status::TOO_MANY_KEYS), "a read must go to a worker");
    log.store.read(&TxnRequest::of(get("k00007")), &mut { Budget::SMALL }).unwrap();
    for op in [RequestOp::from(get_all()), delete_all().into()] {
        let mut log = log.clone();
        log.run(txn(vec![op; 100])).unwrap();
        assert!(log.store.keys.unsettled() < 600, "a write settles what it passes often");
    }
}

#[test]
fn hidden_keys_make_a_read_a_long_job_but_do_not_make_it_fail() {
    let mut log = with_leased_keys(2500);
    log.write(delete_all());
    let lists = TxnRequest { success: vec![get_all().into(); 128], ..default() };
    assert!(log.store.keys.unsettled() * lists.success.len() > 150_000);
    let read = |keys| log.store.read(&lists, &mut Budget { bytes: 1 << 20, keys }).map(drop);
    assert_eq!([50_000, 150_000].map(read), [Err(status::TOO_MANY_KEYS), Ok(())]);
}

const KEYS: usize = 600;

/// Draws a command that writes, deletes or reads many keys, or a few among them.
fn draw_command(random: &mut Rng, revision: i64) -> Command {
    let lease = random.i64(1..3);
    let start = random.usize(..KEYS / 2);
    let end = start + random.usize(KEYS / 3..KEYS);
    let key = bytes(&numbered(start));
    let range_end = bytes(&numbered(end));
    let range =
        RangeRequest { key: key.clone(), range_end: range_end.clone(), limit: 3, ..default() };
    let delete = DeleteRangeRequest { key, range_end, prev_kv: random.u8(..4) == 0 };
    let one =
        PutRequest { prev_kv: true, lease, ..put(&numbered(random.usize(start..end)), "new") };
    match random.u8(..12) {
        0..3 => {
            let puts = (start..end).map(|n| PutRequest { lease, ..put(&numbered(n), "") }.into());
            txn(puts.collect())
        }
        3..5 => txn(vec![range.clone().into(), delete.into(), one.into(), range.into()]),
        5 => txn(vec![delete.into()]),
        6 => revoke(lease),
        7 => {
            let revision = revision - random.i64(0..3);
            Command { compact: Some(CompactionRequest { revision, physical: false }), ..default() }
        }
        _ => txn(vec![one.into(), range.into()]),
    }
}

/// Returns what a scan yields, with the keys that only count as work.
fn scan(log: &Log, point: Point) -> Vec<Option<&KeyValue>> {
    log.store.keys.scan(Span::ALL, point).map(|version| version.map(|it| &**it)).collect()
}

#[test]
fn a_member_that_defers_deletions_cannot_be_told_from_one_that_does_not() {
    let mut random = Rng::with_seed(1);
    let mut lazy = Log::of_version(1);
    let mut eager = lazy.clone();
    let mut unsettled_steps = 0;
    for step in 0..70 {
        let command = draw_command(&mut random, lazy.store.keys.revision);
        let tick = Command { tick_time: lazy.store.meta.time + 1000, ..default() };
        let tick = (step % 9 == 8).then_some(tick);
        for command in [grant(1, 600), grant(2, 600), command].into_iter().chain(tick) {
            assert_eq!(lazy.run(command.clone()), eager.run(command), "step {step}");
            eager.store.keys.settle(usize::MAX);
        }
        unsettled_steps += usize::from(lazy.store.keys.unsettled() > 0);
        let keys = &lazy.store.keys;
        for point in [keys.end, keys.end.saturating_sub(random.u64(..500)).max(keys.swept)] {
            assert!(scan(&lazy, point) == scan(&eager, point), "step {step}");
        }
        assert!(
            keys.scan_lease(1, default()).flatten().eq(eager
                .store
                .keys
                .scan_lease(1, default())
                .flatten())
        );
        if step % 14 == 13 {
            // A restore makes each change by itself, as versions do that never defer.
            eager = eager.restarted(1);
            assert_eq!(lazy.store.digest(), eager.store.digest(), "step {step}");
        }
        assert_eq!(lazy.store.size(), eager.store.size());
    }
    assert!(unsettled_steps > 20 && lazy.store.keys.swept > 1000, "{unsettled_steps}");
}

#[test]
fn a_compaction_frees_a_deletion_that_is_not_settled() {
    let mut log = Log::default();
    log.fill(300, 0);
    log.write(delete_all());
    log.write(put("k00290", ""));
    let keys = &mut log.store.keys;
    keys.kept = keys.revision;
    assert!(keys.unsettled() > 200);
    keys.sweep(1000);
    assert_eq!((keys.unsettled(), keys.size, keys.first), (0, 6 + 320, 600));
}
