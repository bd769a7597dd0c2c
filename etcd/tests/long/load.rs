//! What many watchers and large deletions cost one member and its other clients. It prints the figures, and asserts only
//! that the work is done. Each processor time is the median of `SYNOD_ROUNDS` rounds.

use std::time::{Duration, Instant};

use synod_etcd::api::*;
use synod_etcd::client::Stream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::common::cluster::*;
use crate::common::*;
use crate::timing::{median, rounds};

const NAMES: [&str; 2] = ["etcd", "synod-etcd"];

async fn start(name: &str) -> Cluster {
    if name == "etcd" {
        return Cluster::of_etcd(1, &[]).await;
    }
    let mut cluster = Cluster::empty(1, &[]);
    cluster.init(&[]);
    cluster.start_all().await;
    cluster
}

/// Puts `count` keys in transactions, and returns the first revision.
pub async fn fill(etcd: &Etcd, count: usize, put_of: impl Fn(usize) -> PutRequest) -> i64 {
    let first_revision = revision(&etcd.status().await.unwrap().header) + 1;
    for first in (0..count).step_by(125) {
        let success = (first..count.min(first + 125)).map(|n| put_of(n).into()).collect();
        etcd.txn(TxnRequest { success, ..default() }).await.unwrap();
    }
    first_revision
}

/// Opens a stream, and asks for all these watchers at once.
pub async fn open(etcd: &Etcd, mut requests: impl Iterator<Item = WatchCreateRequest>) -> Stream {
    let mut stream = etcd.0.open(WATCH, &create(requests.next().unwrap())).await.unwrap();
    for request in requests {
        stream.send(&create(request));
    }
    stream
}

#[tokio::test]
async fn a_put_beside_50000_quiet_watchers() {
    const PUTS: u32 = 3000;
    let clusters = [start("synod-etcd").await, start("synod-etcd").await];
    let watched = clusters[1].client(0).await;
    let mut streams = Vec::new();
    for first in (0..50_000).step_by(2500) {
        let of_key = |n| WatchCreateRequest { key: bytes(&format!("key{n:05}")), ..default() };
        let mut stream = open(&watched, (first..first + 2500).map(of_key)).await;
        for _ in 0..2500 {
            assert!(!next(&mut stream).await.canceled);
        }
        streams.push(stream);
    }
    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..rounds() {
        for (cluster, costs) in clusters.iter().zip(&mut costs) {
            let etcd = cluster.client(0).await;
            let before = cluster.processor_time(0);
            for n in 0..PUTS {
                // Between two watched keys, where a search of the index takes longest.
                etcd.put(put(&format!("key{:05}x", n * 16), [7; 64])).await.unwrap();
            }
            costs.push((cluster.processor_time(0) - before) / PUTS);
        }
    }
    let [alone, beside] = costs.map(median);
    println!("processor time of a put: {alone:.2?} alone, {beside:.2?} beside 50,000 watchers");
}

/// Lets 2,000 watchers resume, each of its own prefix, and returns the member's processor time until all have their events.
async fn resume(cluster: &Cluster, start_revision: i64, streams: usize, events: usize) -> Duration {
    let per_stream = 2000 / streams;
    let mut connections = Vec::new();
    for _ in 0..20 {
        connections.push(cluster.client(0).await);
    }
    let before = cluster.processor_time(0);
    let mut tasks = JoinSet::new();
    for number in 0..streams {
        let etcd = connections[number % 20].clone();
        let of_prefix = move |n| WatchCreateRequest {
            key: bytes(&format!("{n:04}/")),
            range_end: bytes(&format!("{n:04}0")),
            start_revision,
            ..default()
        };
        tasks.spawn(async move {
            let prefixes = number * per_stream..(number + 1) * per_stream;
            let mut stream = open(&etcd, prefixes.map(of_prefix)).await;
            let mut missing = per_stream * events;
            while missing > 0 {
                missing -= next(&mut stream).await.events.len();
            }
            stream
        });
    }
    let _streams = tasks.join_all().await;
    cluster.processor_time(0) - before
}

#[tokio::test]
async fn watchers_resume_beside_etcd() {
    const CHANGES: usize = 100_000;
    for (streams, events) in [(20, 1), (2000, 50)] {
        let mut costs = Vec::new();
        for name in NAMES {
            let cluster = start(name).await;
            let put_of = |n| {
                // The changes that nobody wants come first, so no watcher finishes early.
                let is_watched = n >= CHANGES - 2000 * events;
                let separator = if is_watched { '/' } else { '-' };
                put(&format!("{:04}{separator}{n}", n * 7919 % 2000), [7; 64])
            };
            let first_revision = fill(&cluster.client(0).await, CHANGES, put_of).await;
            let mut times = Vec::new();
            for _ in 0..rounds() {
                // Once the streams of the last round are closed, synod-etcd forgets its index of the history.
                sleep(Duration::from_secs(1)).await;
                times.push(resume(&cluster, first_revision, streams, events).await);
            }
            costs.push(median(times));
        }
        println!(
            "2,000 watchers on {streams} streams resume, {events} of 100,000 changes each: etcd {:?}, synod-etcd {:?}",
            costs[0], costs[1]
        );
    }
}

/// Repeats a call until `until` is true, and returns the time of the slowest.
async fn slowest(call: impl AsyncFn(), until: &tokio::sync::watch::Receiver<bool>) -> Duration {
    let mut slowest = Duration::ZERO;
    while !*until.borrow() {
        let began = Instant::now();
        call().await;
        slowest = slowest.max(began.elapsed());
        sleep(Duration::from_millis(2)).await;
    }
    slowest
}

/// Deletes a million keys beside a watcher of one of them, and compacts. Returns the times of the slowest get and put.
async fn delete_a_million(name: &str, by_lease: bool) -> [Duration; 2] {
    const KEYS: usize = 1_000_000;
    let cluster = start(name).await;
    let etcd = cluster.client(0).await;
    let lease = if by_lease { etcd.lease(3600).await } else { 0 };
    fill(&etcd, KEYS, |n| PutRequest { lease, ..put(&format!("key{n:08}"), [7; 64]) }).await;
    let one_key = WatchCreateRequest { key: bytes("key00500000"), ..default() };
    let mut watcher = etcd.watch(one_key).await.unwrap();
    let (finish, is_finished) = tokio::sync::watch::channel(false);
    let delete = async {
        sleep(Duration::from_millis(100)).await;
        // etcd may answer with a timeout, and deletes the keys all the same.
        if by_lease {
            let _ = etcd.revoke(LeaseId { id: lease }).await;
        } else {
            let keys =
                DeleteRangeRequest { key: bytes("key"), range_end: bytes("kez"), ..default() };
            let _ = etcd.delete(keys).await;
        }
        let revision = revision(&next(&mut watcher).await.header);
        let _ = etcd.compact(CompactionRequest { revision, physical: name != "etcd" }).await;
        finish.send_replace(true);
    };
    let small_get = async || drop(etcd.range(get("other")).await);
    let small_put = async || drop(etcd.put(put("other", "")).await);
    let (get_time, put_time, ()) =
        tokio::join!(slowest(small_get, &is_finished), slowest(small_put, &is_finished), delete);
    assert_eq!(etcd.range(get_all()).await.unwrap().count, 1);
    [get_time, put_time]
}

/// Runs one round of each kind.
async fn measure_deletions(name: &str) {
    for by_lease in [false, true] {
        let [get, put] = delete_a_million(name, by_lease).await;
        let what = if by_lease { "a lease" } else { "a range" };
        println!("{name} deletes {what} of a million keys: slowest get {get:.0?}, put {put:.0?}");
    }
}

#[tokio::test]
async fn a_large_deletion_at_etcd() {
    measure_deletions("etcd").await;
}

#[tokio::test]
async fn a_large_deletion_at_synod_etcd() {
    measure_deletions("synod-etcd").await;
}
