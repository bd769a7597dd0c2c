//! Each limit, from below and from above.

use synod_etcd::api::*;

use crate::common::cluster::*;
use crate::common::*;

#[tokio::test]
async fn requests_are_bounded() {
    let cluster = Cluster::start(1, &["--max-response-bytes", "8388608"]).await;
    let etcd = cluster.client(0).await;
    let of_size =
        async |size| etcd.put(PutRequest { prev_kv: true, ..put("a", vec![7; size]) }).await;
    of_size(3 << 19).await.unwrap();
    assert_eq!(of_size(0).await.unwrap().prev_kv.unwrap().value, vec![7; 3 << 19]);
    assert_eq!(of_size((3 << 19) + 100).await, Err(status::TOO_LARGE));
    assert_eq!(of_size(2 << 20).await.unwrap_err().code, status::EXHAUSTED);

    let reads = |count, revision| TxnRequest {
        success: vec![RangeRequest { revision, ..get("a") }.into(); count],
        ..default()
    };
    etcd.txn(reads(128, 0)).await.unwrap();
    assert_eq!(etcd.txn(reads(129, 0)).await, Err(status::TOO_MANY_OPS));
    etcd.txn(reads(5, 2)).await.unwrap();
    assert_eq!(etcd.txn(reads(6, 2)).await, Err(status::RESPONSE_TOO_LARGE));
    let nested =
        |depth| (1..depth).fold(TxnRequest::of(put("b", "")), |inner, _| TxnRequest::of(inner));
    etcd.txn(nested(check::MAX_DEPTH)).await.unwrap();
    assert_eq!(etcd.txn(nested(check::MAX_DEPTH + 1)).await, Err(status::TOO_MANY_OPS));
    let wide = |count| TxnRequest {
        success: vec![reads(63, 0).into(); 64],
        failure: vec![reads(63, 0).into(); count],
        ..default()
    };
    etcd.txn(wide(64)).await.unwrap();
    assert_eq!(etcd.txn(wide(65)).await, Err(status::TOO_MANY_OPS));
}

#[tokio::test]
async fn streams_are_bounded_and_keep_out_no_other_call() {
    let cluster = Cluster::start(1, &["--max-concurrent-streams", "2"]).await;
    let etcd = cluster.client(0).await;
    let mut streams =
        vec![etcd.watch(all_from(0)).await.unwrap(), etcd.watch(all_from(0)).await.unwrap()];
    assert_eq!(etcd.watch(all_from(0)).await.err(), Some(status::TOO_MANY_REQUESTS));
    etcd.put(put("a", "")).await.unwrap();
    streams.pop();
    eventually("a place is free", async || etcd.watch(all_from(0)).await.ok()).await;
}

#[tokio::test]
async fn a_full_store_raises_the_alarm_until_it_is_cleared() {
    let cluster = Cluster::start(1, &["--quota-backend-bytes", "250000"]).await;
    let etcd = cluster.client(0).await;
    let large = || etcd.put(put("a", [0; 100_000]));
    large().await.and(large().await).unwrap();
    assert_eq!(large().await, Err(status::NO_SPACE));
    assert_eq!(etcd.put(put("small", "")).await, Err(status::NO_SPACE));
    assert_eq!(etcd.grant(LeaseGrantRequest { ttl: 5, id: 0 }).await, Err(status::NO_SPACE));
    assert_eq!(
        crate::services::http(&cluster.url(0), "GET /health", "").await.1["reason"],
        "ALARM NOSPACE"
    );

    let revision = revision(&etcd.delete(delete_all()).await.unwrap().header);
    etcd.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    assert_eq!(
        (etcd.status().await.unwrap().db_size_in_use, large().await),
        (0, Err(status::NO_SPACE))
    );
    let [AlarmMember { member_id, alarm }] =
        etcd.alarm(AlarmRequest::default()).await.unwrap().alarms[..]
    else {
        panic!()
    };
    etcd.alarm(AlarmRequest { action: DEACTIVATE, member_id, alarm }).await.unwrap();
    large().await.unwrap();
}

#[tokio::test]
async fn a_burst_of_small_requests_is_served() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    let lease = LeaseId { id: etcd.lease(600).await };
    let mut stream = etcd.0.open(KEEP_ALIVE, &lease).await.unwrap();
    (1..5000).for_each(|_| stream.send(&lease));
    for _ in 0..5000 {
        assert_eq!(stream.next::<LeaseResponse>().await.unwrap().unwrap().ttl, 600);
    }
}
