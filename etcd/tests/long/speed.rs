//! Measures etcd and synod-etcd with many watchers, many keys and a large store. It prints the figures, and asserts only
//! that the work is done.

use std::time::{Duration, Instant};

use synod_etcd::api::*;
use tokio::task::JoinSet;

use crate::common::cluster::*;
use crate::common::*;
use crate::side_by_side::{Figures, MEMBERS, Table};
use crate::timing::{Puts, Times};

const WATCHERS: usize = 1000;
const WATCHERS_OF_A_CONNECTION: usize = 100;

#[tokio::test]
async fn large_jobs_beside_etcd() {
    let table = Table::begin(3);
    table
        .compare("1,000 watchers, a key each", async |cluster| watch(cluster, WATCHERS).await)
        .await;
    table.compare("1,000 watchers of one key", async |cluster| watch(cluster, 1).await).await;
    table.compare("a million keys", read_and_delete_a_million_keys).await;
    table.compare("400 MB in values of 10 KB", replace_values).await;
}

/// Spreads the watchers of a follower evenly over so many keys, and writes these in turn.
async fn watch(cluster: &Cluster, keys: usize) -> Figures {
    let primary = cluster.primary().await;
    let follower = (primary + 1) % MEMBERS;
    let key = |n: usize| format!("key{}", n % keys);
    let mut streams = Vec::new();
    for first in (0..WATCHERS).step_by(WATCHERS_OF_A_CONNECTION) {
        let etcd = cluster.client(follower).await;
        for n in first..first + WATCHERS_OF_A_CONNECTION {
            let request = WatchCreateRequest { key: bytes(&key(n)), ..default() };
            streams.push(etcd.watch(request).await.unwrap());
        }
    }

    let writer = cluster.client(primary).await;
    let mut times = Vec::new();
    for n in 0..keys.max(100) {
        let began = Instant::now();
        writer.put(put(&key(n), [7; 64])).await.unwrap();
        for stream in streams.iter_mut().skip(n % keys).step_by(keys) {
            assert_eq!(next(stream).await.events.len(), 1);
        }
        times.push(began.elapsed());
    }
    vec![
        ("from a put to its last event, in ms", Times::of(times).at(0.5)),
        ("memory of their member, in MB", cluster.memory(follower, "VmRSS") as f64),
    ]
}

async fn read_and_delete_a_million_keys(cluster: &Cluster) -> Figures {
    const KEYS: usize = 1_000_000;
    const PUTS_OF_A_TRANSACTION: usize = 125;
    let primary = cluster.primary().await;
    let etcd = cluster.client(primary).await;
    for first in (0..KEYS).step_by(PUTS_OF_A_TRANSACTION) {
        let keys = first..first + PUTS_OF_A_TRANSACTION;
        let success = keys.map(|n| put(&format!("key{n:08}"), [7; 64]).into()).collect();
        etcd.txn(TxnRequest { success, ..default() }).await.unwrap();
    }
    let memory = cluster.memory(primary, "VmRSS");

    let began = Instant::now();
    assert_eq!(etcd.range(get_all()).await.unwrap().kvs.len(), KEYS);
    let reading = began.elapsed();

    let began = Instant::now();
    // At etcd, the call may time out while the deletion goes on.
    let _ = etcd.delete(delete_all()).await;
    let count = RangeRequest { count_only: true, ..get_all() };
    let left = eventually("a read", async || etcd.range(count.clone()).await.ok()).await;
    assert_eq!(left.count, 0);
    vec![
        ("memory of the primary, in MB", memory as f64),
        ("reading all, in s", reading.as_secs_f64()),
        ("deleting all, until a read finds none, in s", began.elapsed().as_secs_f64()),
    ]
}

/// Fills the store, and then replaces its values while it is compacted every two seconds.
async fn replace_values(cluster: &Cluster) -> Figures {
    const PUTS: Puts = Puts { clients: 8, connections: 1, keys: 40_000, bytes: 10_000 };
    const LOADERS: usize = 32;
    const LENGTH: Duration = Duration::from_secs(20);
    let primary = cluster.primary().await;
    let mut loaders = JoinSet::new();
    for first in 0..LOADERS {
        let etcd = cluster.client(primary).await;
        loaders.spawn(async move {
            for n in (first..PUTS.keys).step_by(LOADERS) {
                etcd.put(put(&format!("key{n:08}"), [7; PUTS.bytes])).await.unwrap();
            }
        });
    }
    loaders.join_all().await;

    let etcd = cluster.client(primary).await;
    let compact = async {
        let mut pace = tokio::time::interval(Duration::from_secs(2));
        loop {
            pace.tick().await;
            let revision = revision(&etcd.status().await.unwrap().header);
            etcd.compact(CompactionRequest { revision, physical: false }).await.unwrap();
        }
    };
    let connections = PUTS.connect(cluster, primary).await;
    let times = tokio::select! {
        times = PUTS.send(&connections, LENGTH) => times,
        () = compact => unreachable!(),
    };
    let count = RangeRequest { count_only: true, ..get_all() };
    assert_eq!(etcd.range(count).await.unwrap().count, PUTS.keys as i64);
    vec![
        ("puts a second", times.count() as f64 / LENGTH.as_secs_f64()),
        ("99th percentile in ms", times.at(0.99)),
        ("peak memory of the primary, in MB", cluster.memory(primary, "VmHWM") as f64),
        ("its memory at the end, without mapped files", cluster.memory(primary, "RssAnon") as f64),
    ]
}
