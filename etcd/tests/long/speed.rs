//! Measures etcd and synod-etcd with many watchers, many keys and a large store. It prints the figures, and asserts only
//! that the work is done.

use std::time::{Duration, Instant};

use synod_etcd::api::*;
use tokio::task::JoinSet;

use crate::common::cluster::*;
use crate::common::*;
use crate::timing::{Puts, Times};

const NAMES: [&str; 2] = ["etcd", "synod-etcd"];

async fn start(name: &str, options: &[&str]) -> Cluster {
    if name == "etcd" {
        return Cluster::of_etcd(3, options).await;
    }
    let mut cluster = Cluster::empty(3, options);
    cluster.init(&[]);
    cluster.set("# store = 1000000000", "store = 8000000000");
    cluster.start_all().await;
    cluster
}

#[tokio::test]
async fn a_thousand_watchers_beside_etcd() {
    for name in NAMES {
        let cluster = start(name, &[]).await;
        let primary = cluster.primary().await;
        let (writer, follower) = (cluster.client(primary).await, (primary + 1) % 3);
        for is_shared in [false, true] {
            let (key, mut streams) =
                (|n: usize| format!("key{}", if is_shared { 0 } else { n }), Vec::new());
            for hundred in 0..10 {
                let etcd = cluster.client(follower).await;
                for n in hundred * 100..(hundred + 1) * 100 {
                    streams.push(
                        etcd.watch(WatchCreateRequest { key: bytes(&key(n)), ..default() })
                            .await
                            .unwrap(),
                    );
                }
            }
            let mut times = Vec::new();
            for n in 0..if is_shared { 100 } else { 1000 } {
                let began = Instant::now();
                writer.put(put(&key(n), [7; 64])).await.unwrap();
                for stream in &mut streams[if is_shared { 0..1000 } else { n..n + 1 }] {
                    assert_eq!(next(stream).await.events.len(), 1);
                }
                times.push(began.elapsed());
            }
            let what = if is_shared { "one key, until the last has it" } else { "a key each" };
            println!(
                "{name}, 1,000 watchers, {what}: {}; {} MB",
                Times::of(times),
                cluster.memory(follower, "VmRSS")
            );
        }
    }
}

#[tokio::test]
async fn a_million_keys_beside_etcd() {
    for name in NAMES {
        let cluster = start(name, &[]).await;
        let etcd = cluster.client(cluster.primary().await).await;
        for first in (0..1_000_000).step_by(125) {
            let success =
                (first..first + 125).map(|n| put(&format!("key{n:08}"), [7; 64]).into()).collect();
            etcd.txn(TxnRequest { success, ..default() }).await.unwrap();
        }
        let (memory, began) = (cluster.memory(0, "VmRSS"), Instant::now());
        assert_eq!(etcd.range(get_all()).await.unwrap().kvs.len(), 1_000_000);
        let read = began.elapsed();
        let deleted = etcd.delete(delete_all()).await.map(|it| it.deleted);
        let (took, term) = (began.elapsed() - read, etcd.status().await.unwrap().raft_term);
        println!(
            "{name}, a million keys: {memory} MB; read in {read:.1?}; {deleted:?} deleted in {took:.1?}; term {term}"
        );
    }
}

#[tokio::test]
async fn a_gigabyte_with_compaction_beside_etcd() {
    const KEYS: usize = 100_000;
    for name in NAMES {
        let cluster = start(name, &["--quota-backend-bytes", "8000000000"]).await;
        let (primary, began, mut loaders) =
            (cluster.primary().await, Instant::now(), JoinSet::new());
        for first in 0..32 {
            let etcd = cluster.client(primary).await;
            loaders.spawn(async move {
                for n in (first..KEYS).step_by(32) {
                    etcd.put(put(&format!("key{n:08}"), [7; 10_000])).await.unwrap();
                }
            });
        }
        loaders.join_all().await;
        let (loaded, etcd) = (began.elapsed(), cluster.client(primary).await);
        let compact = async {
            let mut pace = tokio::time::interval(Duration::from_secs(5));
            loop {
                pace.tick().await;
                let revision = revision(&etcd.status().await.unwrap().header);
                etcd.compact(CompactionRequest { revision, physical: false }).await.unwrap();
            }
        };
        let puts = Puts { clients: 8, connections: 1, keys: KEYS, bytes: 10_000 };
        let connections = puts.connect(&cluster, primary).await;
        let times = tokio::select! {
            times = puts.send(&connections, Duration::from_secs(60)) => times,
            () = compact => unreachable!(),
        };
        assert_eq!(
            etcd.range(RangeRequest { count_only: true, ..get_all() }).await.unwrap().count,
            KEYS as i64
        );
        let [most, own] = ["VmHWM", "RssAnon"].map(|field| cluster.memory(primary, field));
        let term = etcd.status().await.unwrap().raft_term;
        println!(
            "{name}, 1 GB loaded in {loaded:.0?}; then {} puts/s, {times}; at most {most} MB, {own} MB without files; term {term}",
            times.count() / 60
        );
    }
}
