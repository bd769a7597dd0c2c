//! What must go on working while a member gets more writes than the cluster can do.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use rustix::process::Signal;
use synod_etcd::api::*;
use synod_etcd::http::probes::{HealthCheckRequest, HealthCheckResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::common::cluster::*;
use crate::common::*;

const MIB: usize = 1 << 20;
const SERVING: i32 = 1;
const LARGE_QUOTA: &[&str] = &["--quota-backend-bytes", "8000000000"];

#[derive(Default)]
struct Counts {
    done: AtomicUsize,
    refused: AtomicUsize,
}

/// Writes again and again, with a timeout of half a second.
async fn write(mut etcd: Etcd, request: PutRequest, as_txn: bool, counts: Arc<Counts>) {
    etcd.0.metadata.insert("grpc-timeout", "500m".parse().unwrap());
    loop {
        let outcome = if as_txn {
            etcd.txn(TxnRequest::of(request.clone())).await.map(drop)
        } else {
            etcd.put(request.clone()).await.map(drop)
        };
        if outcome.is_ok() {
            counts.done.fetch_add(1, Relaxed);
        } else if outcome == Err(TOO_MANY_REQUESTS) {
            counts.refused.fetch_add(1, Relaxed);
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Runs all other calls on the connection of the writers.
async fn other_calls_are_served(cluster: Cluster, writers: usize, value: usize, as_txn: bool) {
    let primary = cluster.primary().await;
    let etcd = cluster.client(primary).await;
    let follower = cluster.client((primary + 1) % 3).await;
    let watched = WatchCreateRequest { key: bytes("watched"), ..default() };
    let mut events = etcd.watch(watched).await.unwrap();
    let lease = LeaseId { id: etcd.lease(3).await };
    let mut renewals = etcd.0.open(KEEP_ALIVE, &lease).await.unwrap();

    let counts = Arc::<Counts>::default();
    let request = put("load", vec![7; value]);
    let mut load = JoinSet::new();
    for _ in 0..writers {
        load.spawn(write(etcd.clone(), request.clone(), as_txn, Arc::clone(&counts)));
    }
    let mut longest = Duration::ZERO;
    let end = Instant::now() + Duration::from_secs(8);
    while Instant::now() < end {
        let began = Instant::now();
        renewals.send(&lease);
        assert_eq!(renewals.next::<LeaseResponse>().await.unwrap().unwrap().ttl, 3);
        follower.put(put("watched", "")).await.unwrap();
        assert_eq!(next(&mut events).await.events.len(), 1);
        assert_eq!(etcd.range(get("watched")).await.unwrap().count, 1);
        let health: HealthCheckResponse = etcd
            .0
            .call("grpc.health.v1.Health/Check", &HealthCheckRequest::default())
            .await
            .unwrap();
        assert_eq!(health.status, SERVING);
        longest = longest.max(began.elapsed());
    }
    let done = counts.done.load(Relaxed);
    let refused = counts.refused.load(Relaxed);
    println!(
        "{done} writes done, {refused} refused; the five other calls took up to {longest:.1?} together"
    );
    assert!(done > 0 && refused > 0);

    let target_id = follower.status().await.unwrap().header.unwrap().member_id;
    etcd.move_leader(MoveLeaderRequest { target_id }).await.unwrap();
    let before = counts.done.load(Relaxed);
    eventually("writes go on", async || (counts.done.load(Relaxed) > before + 100).then_some(()))
        .await;
}

#[tokio::test]
async fn large_puts_keep_out_no_other_call() {
    other_calls_are_served(Cluster::start(3, LARGE_QUOTA).await, 60, MIB, false).await;
}

#[tokio::test]
async fn transactions_keep_out_no_other_call() {
    other_calls_are_served(Cluster::start(3, LARGE_QUOTA).await, 2000, 32_000, true).await;
}

#[tokio::test]
async fn members_with_one_port_keep_out_no_other_call() {
    for (writers, value, as_txn) in [(60, MIB, false), (2000, 32_000, true)] {
        for has_certificates in [false, true] {
            let plain = Cluster::empty(3, LARGE_QUOTA).for_peers();
            let mut cluster = if has_certificates { plain.with_tls() } else { plain };
            cluster.start_all().await;
            other_calls_are_served(cluster, writers, value, as_txn).await;
        }
    }
}

#[tokio::test]
async fn writes_that_their_clients_give_up_do_not_pile_up_in_the_cluster() {
    let cluster = Cluster::start(3, &[]).await;
    let primary = cluster.primary().await;
    let etcd = cluster.client(primary).await;
    let signal_followers =
        |signal| (1..3).for_each(|it| cluster.signal((primary + it) % 3, signal));
    signal_followers(Signal::STOP);
    for number in 0..10 {
        let call = etcd.put(put(&number.to_string(), vec![7; MIB]));
        timeout(Duration::from_millis(100), call).await.unwrap_err();
    }
    // The member has seen the last call end once it answers a later one.
    etcd.status().await.unwrap();
    signal_followers(Signal::CONT);
    for _ in 0..10 {
        etcd.put(put("0", vec![7; MIB])).await.unwrap();
    }
    let keys = etcd.range(RangeRequest { count_only: true, ..get_all() }).await.unwrap().count;
    assert_eq!(keys, 2, "the window has room for two");
}
