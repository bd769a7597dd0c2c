//! When a store compacts by itself.

use std::time::{Duration, Instant};

use synod_etcd::api::*;
use synod_etcd::front::{Retention, Schedule};

use crate::common::cluster::*;
use crate::common::*;

/// Returns the seconds in which a store is compacted that gets 500 revisions in each, and has these sizes of at most 1,000.
fn compactions(retention: Retention, sizes: impl Iterator<Item = u64>) -> Vec<(u64, i64)> {
    let start = Instant::now();
    let mut schedule = Schedule::new(retention, 1000, start);
    let mut all: Vec<(u64, i64)> = Vec::new();
    for (second, size) in (1..).zip(sizes) {
        let now = start + Duration::from_secs(second);
        let target = schedule.target(second as i64 * 500, size, now);
        if target > all.last().map_or(0, |(_, last)| *last) {
            all.push((second, target));
        }
    }
    all
}

#[test]
fn a_retention_of_revisions_compacts_every_five_minutes() {
    let found = compactions(Retention::Revisions(1000), [100; 700].into_iter());
    assert_eq!(found, [(300, 149_000), (600, 299_000)]);
}

#[test]
fn it_compacts_sooner_once_half_of_the_room_is_used() {
    let sizes = [100, 499, 500, 200, 599, 600, 1000, 1000];
    let found = compactions(Retention::Revisions(100), sizes.into_iter());
    assert_eq!(found, [(3, 1400), (6, 2900), (7, 3400), (8, 3900)]);
}

#[test]
fn live_keys_that_fill_most_of_the_store_do_not_make_it_compact_each_second() {
    let found = compactions(Retention::Revisions(100), [800; 400].into_iter());
    assert_eq!(found, [(1, 400), (301, 150_400)]);
}

#[test]
fn a_retention_of_time_keeps_all_of_that_time_even_in_a_full_store() {
    let found = compactions(Retention::Time(Duration::from_secs(60)), [1000; 62].into_iter());
    assert_eq!(found, [(61, 500), (62, 1000)]);
}

/// Writes the revisions 2 to 6, which take 550 KB, and waits for a compaction to `last_kept`.
async fn assert_compacts(options: &str, last_kept: i64) {
    let cluster = Cluster::start(1, &options.split(' ').collect::<Vec<_>>()).await;
    let etcd = cluster.client(0).await;
    for _ in 2..=6 {
        etcd.put(put("a", vec![0; 110_000])).await.unwrap();
    }
    let at = |revision| etcd.range(RangeRequest { revision, count_only: true, ..get("a") });
    eventually(options, async || at(last_kept - 1).await.err()).await;
    at(last_kept).await.unwrap();
}

#[tokio::test]
async fn history_is_compacted_by_time_or_when_the_quota_is_near() {
    let by_revisions = "--auto-compaction-mode revision --auto-compaction-retention 2";
    let with_quota = format!("{by_revisions} --quota-backend-bytes 1000000");
    tokio::join!(
        assert_compacts("--auto-compaction-retention 1s", 6),
        assert_compacts(&with_quota, 4),
    );
}
