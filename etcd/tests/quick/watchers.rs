//! What watchers cost: the tests count the work, and do not time it.

use std::assert_matches;
use std::sync::Arc;

use fastrand::Rng;
use synod_etcd::api::*;
use synod_etcd::front::span_index::SpanIndex;
use synod_etcd::front::watchers::{Entry, StreamId, Watchers};
use synod_etcd::store::budget::Budget;
use synod_etcd::store::history_index::HistoryIndex;
use synod_etcd::store::keys::Keys;
use synod_etcd::store::span::Span;
use synod_etcd::store::watcher::{Step, Watcher};
use tokio::sync::Semaphore;

use crate::common::cluster::*;
use crate::common::draw::Draw;
use crate::common::*;
use crate::store::numbered;

fn of_key(n: usize, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(&numbered(n)), start_revision, ..default() }
}

fn write(keys: &mut Keys, n: usize, mod_revision: i64) {
    keys.change(KeyValue { key: bytes(&numbered(n)), mod_revision, version: 1, ..default() });
}

/// Returns a stream with an idle watcher for each of so many keys. Its id is the key's number.
fn idle_watchers(count: usize, keys: &Keys) -> (Watchers, StreamId) {
    let mut watchers = Watchers::default();
    let stream = watchers.open_stream();
    watchers.dispatch(keys);
    let memory = Arc::new(Semaphore::new(count));
    for n in 0..count {
        let watcher = Watcher::new(&of_key(n, 0), keys);
        let _memory = Arc::clone(&memory).try_acquire_owned().unwrap();
        let entry = Entry { watcher, wants_progress: false, is_quiet: true, _memory };
        watchers.add(stream, n as i64, entry);
        watchers.idle_if_caught_up(stream, n as i64, keys);
    }
    (watchers, stream)
}

#[test]
fn the_index_finds_the_spans_that_contain_a_key() {
    let mut draw = Draw::new(1);
    let mut index = SpanIndex::default();
    let mut spans: Vec<(usize, Span)> = Vec::new();
    let mut total = 0;
    for id in 0..1000 {
        if spans.len() > 20 {
            let (id, span) = spans.swap_remove(draw.random.usize(..spans.len()));
            index.remove(&span, id);
        }
        let request = draw.watch();
        let span = Span::new(&request.key, &request.range_end);
        index.insert(&span, id);
        spans.push((id, span));

        let key = draw.key();
        let mut found = Vec::new();
        index.find(&key, &mut found);
        let mut expected: Vec<usize> =
            spans.iter().filter(|(_, span)| span.contains(&key)).map(|(id, _)| *id).collect();
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
        total += found.len();
    }
    assert!(total > 1000);
}

#[test]
fn a_write_visits_few_of_many_watchers_and_wakes_only_its_own() {
    let mut keys = Keys::default();
    let (mut watchers, stream) = idle_watchers(3000, &keys);
    for (revision, n) in (2..).zip([0, 1500, 2999, 70_000]) {
        write(&mut keys, n, revision);
        let visited = watchers.dispatch(&keys);
        assert!((1..150).contains(&visited), "{visited}");
    }
    assert_eq!(watchers.stream(stream).behind, [0, 1500, 2999].into());
}

#[test]
fn many_changes_are_dispatched_in_several_steps() {
    let mut keys = Keys::default();
    let (mut watchers, stream) = idle_watchers(2, &keys);
    for n in (1..5000).rev() {
        write(&mut keys, n, 2);
    }
    watchers.dispatch(&keys);
    assert!(!watchers.is_dispatched(&keys) && watchers.stream(stream).behind.is_empty());
    watchers.dispatch(&keys);
    assert!(watchers.is_dispatched(&keys));
    assert_eq!(watchers.stream(stream).behind, [1].into());
}

#[test]
fn an_idle_watcher_is_cancelled_if_changes_are_gone_before_they_are_dispatched() {
    let mut keys = Keys::default();
    let (mut watchers, stream) = idle_watchers(1, &keys);
    write(&mut keys, 0, 2);
    write(&mut keys, 1, 3);
    keys.kept = 3;
    keys.sweep(10);
    watchers.dispatch(&keys);
    assert_eq!(watchers.stream(stream).behind, [0].into());
    let watcher = &mut watchers.entry(stream, 0).watcher;
    let step = watcher.step(&keys, &HistoryIndex::default(), &mut Budget::of(1000));
    assert_eq!(step, Step::Compacted);
}

/// Lets a new watcher catch up in small steps, and checks its events. Returns the work.
fn resume(request: &WatchCreateRequest, keys: &Keys, index: &HistoryIndex, log: &[usize]) -> usize {
    const MAX_KEYS: usize = 10_000;
    let mut watcher = Watcher::new(request, keys);
    let mut revisions = Vec::new();
    let mut work = 0;
    while watcher.is_behind(keys) {
        let mut budget = Budget { bytes: 4000, keys: MAX_KEYS };
        let Step::Events { events, .. } = watcher.step(keys, index, &mut budget) else { panic!() };
        revisions.extend(events.iter().flat_map(|event| &event.kv).map(|kv| kv.mod_revision));
        work += MAX_KEYS - budget.keys;
    }
    let number = |key: &[u8]| str::from_utf8(&key[1..6]).unwrap().parse::<usize>().unwrap();
    let first = number(&request.key);
    let end = if request.range_end.is_empty() { first + 1 } else { number(&request.range_end) };
    let wanted = |(revision, n): &(i64, &usize)| {
        *revision >= request.start_revision && (first..end).contains(*n)
    };
    let expected: Vec<i64> = (2..).zip(log).filter(wanted).map(|(revision, _)| revision).collect();
    assert_eq!(revisions, expected);
    work
}

#[test]
fn watchers_that_resume_share_one_scan_of_the_history() {
    let mut random = Rng::with_seed(1);
    let mut keys = Keys::default();
    let mut log = Vec::new();
    let mut write_some = |keys: &mut Keys, log: &mut Vec<usize>, count| {
        for _ in 0..count {
            log.push(random.usize(..1000));
            write(keys, log[log.len() - 1], log.len() as i64 + 1);
        }
    };
    write_some(&mut keys, &mut log, 9000);
    let index = HistoryIndex::default();
    let work: usize = (0..50).map(|n| resume(&of_key(n, 2), &keys, &index, &log)).sum();
    assert!((log.len()..2 * log.len()).contains(&work), "{work}");

    // The index stays right for newer and older views, for wide spans, and after a compaction.
    let older = (keys.clone(), log.clone());
    for (count, kept) in [(100, 0), (400, 1000)] {
        write_some(&mut keys, &mut log, count);
        keys.kept = kept;
        keys.sweep(usize::MAX);
        for (width, start) in [(3, 1500), (60, 4000), (200, 7000)] {
            let request =
                WatchCreateRequest { range_end: bytes(&numbered(width)), ..of_key(0, start) };
            resume(&request, &keys, &index, &log);
            resume(&request, &older.0, &index, &older.1);
        }
    }
}

#[test]
fn the_index_of_the_history_finds_keys_that_differ_only_at_the_end() {
    let long_key = |n: i64| bytes(&format!("{}{n:0200}", n % 20));
    let mut keys = Keys::default();
    for n in 2..400 {
        keys.change(KeyValue { key: long_key(n), mod_revision: n, version: 1, ..default() });
    }
    let request = WatchCreateRequest { key: long_key(205), start_revision: 2, ..default() };
    let step = Watcher::new(&request, &keys).step(&keys, &default(), &mut Budget::of(1000));
    assert_matches!(step, Step::Events { events, .. } if events.len() == 1);
}

/// The revision is too long for one step on the serving thread, and for one call that dispatches.
#[tokio::test]
async fn a_large_deletion_reaches_each_watcher_whole_and_before_progress() {
    const KEYS: usize = 10_000;
    let cluster = Cluster::start(1, &["--max-txn-ops", "2000"]).await;
    let etcd = cluster.client(0).await;
    for first in (0..KEYS).step_by(2000) {
        let success = (first..first + 2000).map(|n| put(&numbered(n), "").into()).collect();
        etcd.txn(TxnRequest { success, ..default() }).await.unwrap();
    }
    let mut wide = etcd.watch(WatchCreateRequest { prev_kv: true, ..all_from(0) }).await.unwrap();
    let mut narrow = etcd.watch(of_key(KEYS - 1, 0)).await.unwrap();
    let deleted = etcd.delete(delete_all()).await.unwrap();
    narrow.send(&progress());
    assert_eq!(next(&mut narrow).await.events.len(), 1);
    let notice = next(&mut narrow).await;
    assert_eq!((notice.watch_id, revision(&notice.header)), (-1, revision(&deleted.header)));
    let events = next(&mut wide).await.events;
    assert_eq!(events.len(), KEYS);
    assert!(events.iter().all(|event| event.kind == DELETE && event.prev_kv.is_some()));
}

#[test]
fn a_step_stops_early_in_a_long_revision_and_never_splits_it() {
    let mut keys = Keys::default();
    for n in 0..4500 {
        write(&mut keys, n, 2);
    }
    let index = HistoryIndex::default();
    let mut watcher = Watcher::new(&all_from(2), &keys);
    let mut step =
        |bytes, max_keys| watcher.step(&keys, &index, &mut Budget { bytes, keys: max_keys });
    assert_eq!(step(usize::MAX, 100), Step::NeedsKeys);
    let Step::NeedsBytes(bytes) = step(1000, usize::MAX) else { panic!() };
    assert_matches!(step(bytes, usize::MAX), Step::Events { events, .. } if events.len() == 4500);
}
