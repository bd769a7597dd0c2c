//! The calls of the API at real members.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use synod_etcd::api::*;
use synod_etcd::url::Url;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::common::cluster::*;
use crate::common::*;

/// Returns the status and the body.
pub async fn http(url: &Url, head: &str, body: &str) -> (u16, Value) {
    let (status, text) = http_text(url, head, body).await;
    (status, serde_json::from_str(&text).unwrap())
}

pub async fn http_text(url: &Url, head: &str, body: &str) -> (u16, String) {
    http_over(TcpStream::connect((url.bare_host(), url.port)).await.unwrap(), head, body).await
}

pub async fn http_over(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    head: &str,
    body: &str,
) -> (u16, String) {
    let mut text = String::new();
    let (line, headers) = head.split_at(head.find('\r').unwrap_or(head.len()));
    let request =
        format!("{line} HTTP/1.0{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    socket.write_all(request.as_bytes()).await.unwrap();
    socket.read_to_string(&mut text).await.unwrap();
    (text[9..12].parse().unwrap(), text.split_once("\r\n\r\n").unwrap().1.to_owned())
}

#[tokio::test]
async fn json_has_the_forms_of_etcds_gateway() {
    let cluster = Cluster::start(1, &[]).await;
    let ask = async |head: &str, body: &str| http(&cluster.url(0), head, body).await;
    assert_eq!(ask("GET /health", "").await, (200, json!({"health": "true", "reason": ""})));
    assert_eq!(ask("GET /version", "").await.1["etcdcluster"], "3.5.0");
    assert_eq!(ask("POST /v3/lease/grant", r#"{"TTL": 60, "ID": 7}"#).await.1["TTL"], "60");
    assert_eq!(
        ask("POST /v3/kv/put", r#"{"key": "YQ==", "value": "Yg==", "lease": 7}"#).await.1["header"]
            ["revision"],
        "2"
    );
    let kv = json!({"key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "Yg==", "lease": "7"});
    assert_eq!(ask("POST /v3beta/kv/range", r#"{"key": "YQ=="}"#).await.1["kvs"], json!([kv]));
    assert_eq!(ask("POST /v3/lease/keepalive", r#"{"ID": "7"}"#).await.1["result"]["TTL"], "60");
    let text = "etcdserver: requested lease not found";
    assert_eq!(
        ask("POST /v3/lease/revoke", r#"{"ID": 8}"#).await,
        (404, json!({"error": text, "code": 5, "message": text}))
    );
    assert_eq!(
        ask("POST /v3/kv/deleterange\r\norigin: https://example.org", r#"{"key": "YQ=="}"#).await.0,
        403
    );
    let (status, body) = ask("POST /v3/maintenance/downgrade", "{}").await;
    assert!(status == 501 && body["code"] == 12, "{body}");
    let (status, body) =
        ask("POST /v3/cluster/member/add", r#"{"peerURLs": ["http://a:1"]}"#).await;
    assert_eq!((status, &body["message"]), (400, &json!(NO_PEERS.message)));
}

#[tokio::test]
async fn each_response_of_a_stream_in_json_is_one_chunk() {
    /// Reads a chunk of HTTP/1.1, and decodes it by itself.
    async fn result(socket: &mut BufReader<TcpStream>) -> Value {
        let mut line = String::new();
        socket.read_line(&mut line).await.unwrap();
        let mut chunk = vec![0; usize::from_str_radix(line.trim(), 16).unwrap() + "\r\n".len()];
        socket.read_exact(&mut chunk).await.unwrap();
        serde_json::from_slice::<Value>(&chunk).unwrap()["result"].take()
    }
    let cluster = Cluster::start(1, &[]).await;
    let open = async |path: &str, body: &str| {
        let socket = TcpStream::connect(("127.0.0.1", cluster.port)).await.unwrap();
        let mut socket = BufReader::new(socket);
        let head = format!("POST /v3/{path} HTTP/1.1\r\ncontent-length: {}", body.len());
        socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        while socket.read_line(&mut String::new()).await.unwrap() > "\r\n".len() {}
        socket
    };
    let etcd = cluster.client(0).await;
    let all = r#"{"create_request": {"key": "AA==", "range_end": "AA==", "prev_kv": true}}"#;
    let mut watch = open("watch", all).await;
    assert_eq!(result(&mut watch).await["created"], true);
    for key in ["a", "b", "c", "d", "e"] {
        etcd.put(put(key, vec![0; 900_000])).await.unwrap();
        let value = result(&mut watch).await["events"][0]["kv"]["value"].take();
        assert_eq!(value.as_str().unwrap().len(), 1_200_000);
    }
    let mut snapshot = open("maintenance/snapshot", "{}").await;
    assert!(result(&mut snapshot).await["blob"].is_string());
    // A worker encodes a response of this size.
    etcd.delete(delete_all()).await.unwrap();
    assert_eq!(result(&mut watch).await["events"].as_array().unwrap().len(), 5);
}

#[tokio::test]
async fn progress_comes_after_the_events_up_to_it() {
    let cluster = Cluster::start(1, &["--watch-progress-notify-interval", "100ms"]).await;
    let etcd = cluster.client(0).await;
    for _ in 0..30 {
        etcd.put(put("a", [0; 10_000])).await.unwrap();
    }
    let (mut stream, mut seen) =
        (etcd.0.open(WATCH, &create(all_from(2))).await.unwrap(), Vec::new());
    stream.send(&progress());
    loop {
        let response = next(&mut stream).await;
        seen.extend(response.events.iter().flat_map(|it| &it.kv).map(|it| it.mod_revision));
        if response.watch_id == -1 {
            assert_eq!((revision(&response.header), seen), (31, (2..=31).collect()));
            break;
        }
    }
    let mut quiet = etcd
        .watch(WatchCreateRequest { key: bytes("b"), progress_notify: true, ..default() })
        .await
        .unwrap();
    etcd.put(put("a", "")).await.unwrap();
    eventually("progress", async || (revision(&next(&mut quiet).await.header) == 32).then_some(()))
        .await;
}

/// A client that comes from a member that is further on would take either for a step back.
#[tokio::test]
async fn a_watcher_of_the_future_gets_no_earlier_event_or_progress() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    let mut stream = etcd.watch(all_from(6)).await.unwrap();
    for revision in 2..=6 {
        if revision < 4 {
            stream.send(&progress());
        }
        etcd.put(put("a", "")).await.unwrap();
    }
    assert_eq!(next(&mut stream).await.events[0].kv.as_ref().unwrap().mod_revision, 6);
}

/// etcd had these bugs: 15271 and 19487.
#[tokio::test]
async fn a_fetched_snapshot_moves_no_watcher() {
    let mut cluster = Cluster::empty(3, &[]);
    cluster.init(&[]);
    cluster.set("snapshot = 8388608", "snapshot = 30000");
    cluster.start_all().await;
    let primary = cluster.primary().await;
    let behind = (primary + 1) % 3;
    let (etcd, follower) = (cluster.client(primary).await, cluster.client(behind).await);
    // It fills the log and not the store, so the primary keeps only a short tail of the log.
    let ballast = TxnRequest {
        compare: vec![Compare { key: bytes("absent"), version: 1, ..default() }],
        ..TxnRequest::of(put("a", [0; 20_000]))
    };
    let (first, last) = (2, 23);
    let mut of_present = follower.watch(all_from(first)).await.unwrap();
    let mut of_future = follower.watch(all_from(last)).await.unwrap();

    cluster.signal(behind, Signal::STOP);
    for _ in 0..20 {
        etcd.put(put("a", "")).await.unwrap();
        for _ in 0..10 {
            assert!(!etcd.txn(ballast.clone()).await.unwrap().succeeded);
        }
    }
    // The others lose what they have in memory for the follower.
    let others = [primary, (primary + 2) % 3];
    others.into_iter().for_each(|n| cluster.kill(n));
    others.into_iter().for_each(|n| cluster.run(n, &[]));
    let etcd = cluster.client(primary).await;
    cluster.signal(behind, Signal::CONT);
    cluster.log_with(behind, "has fetched a").await;
    for _ in 0..2 {
        etcd.put(put("a", "")).await.unwrap();
    }
    for (stream, from) in [(&mut of_present, first), (&mut of_future, last)] {
        let mut revisions = Vec::new();
        while revisions.last() < Some(&last) {
            let events = next(stream).await.events;
            revisions.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        assert_eq!(revisions, Vec::from_iter(from..=last));
    }
}

#[tokio::test]
async fn a_lock_goes_to_the_next_who_still_waits() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    let queue_has = async |count| {
        eventually("the queue", async || {
            (etcd.range(get_all()).await.unwrap().count == count).then_some(())
        })
        .await
    };
    let mut waiters = Vec::new();
    for (place, ttl) in (1..).zip([600, 600, 600, 600]) {
        let (own, lease) = (etcd.clone(), etcd.lease(ttl).await);
        waiters.push((
            lease,
            tokio::spawn(async move {
                own.lock(CampaignRequest { name: bytes("l"), lease, ..default() }).await
            }),
        ));
        queue_has(place).await;
    }
    let [(_, holder), (_, leaves), (ends, loses), (lease, last)] =
        <[_; 4]>::try_from(waiters).unwrap();
    let key = holder.await.unwrap().unwrap().key;
    leaves.abort();
    etcd.revoke(LeaseId { id: ends }).await.unwrap();
    assert_eq!(loses.await.unwrap(), Err(status::SESSION_EXPIRED));
    queue_has(2).await;
    assert!(!last.is_finished());
    etcd.unlock(UnlockRequest { key }).await.unwrap();
    assert_eq!(last.await.unwrap().unwrap().key, format!("l/{lease:x}"));
}

#[tokio::test]
async fn a_waiter_is_withdrawn_by_its_last_call_only() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    let wait = |lease| {
        let (own, request) =
            (etcd.clone(), CampaignRequest { name: bytes("l"), lease, ..default() });
        tokio::spawn(async move { own.lock(request).await })
    };
    let reaches = async |wanted| {
        let is_there =
            async || (revision(&etcd.status().await.unwrap().header) >= wanted).then_some(());
        eventually("a key is put", is_there).await;
    };
    let (key, lease) =
        (wait(etcd.lease(600).await).await.unwrap().unwrap().key, etcd.lease(600).await);
    let first = wait(lease);
    reaches(3).await;
    let second = wait(lease);
    reaches(4).await;
    let leaving = etcd.lease(600).await;
    let calls = [wait(leaving), wait(leaving)];
    reaches(6).await;
    first.abort();
    calls.iter().for_each(|call| call.abort());
    reaches(7).await;
    assert_eq!(etcd.range(get_all()).await.unwrap().count, 2);
    etcd.unlock(UnlockRequest { key }).await.unwrap();
    let key = second.await.unwrap().unwrap().key;
    assert_eq!(etcd.range(RangeRequest { key, ..default() }).await.unwrap().count, 1);
}

#[tokio::test]
async fn an_observer_sees_each_leader_and_value_until_a_lease_ends() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    let candidate = |lease, value| CampaignRequest { name: bytes("e"), lease, value: bytes(value) };
    assert_eq!(etcd.leader(candidate(0, "")).await, Err(status::NOBODY_ELECTED));
    let unknown = Status { code: UNKNOWN, ..LEASE_NOT_FOUND };
    assert_eq!(etcd.campaign(candidate(7, "")).await, Err(unknown));
    let lease = etcd.lease(600).await;
    let leader = etcd.campaign(candidate(lease, "one")).await.unwrap().leader;
    let mut stream = etcd.0.open("v3electionpb.Election/Observe", &candidate(0, "")).await.unwrap();
    let proclaim =
        |value| etcd.proclaim(ProclaimRequest { leader: leader.clone(), value: bytes(value) });
    proclaim("two").await.unwrap();
    etcd.resign(ProclaimRequest { leader: leader.clone(), ..default() }).await.unwrap();
    assert_eq!(proclaim("late").await, Err(status::NOT_ELECTED));
    etcd.campaign(candidate(etcd.lease(3).await, "brief")).await.unwrap();
    etcd.campaign(candidate(lease, "heir")).await.unwrap();
    for value in ["one", "two", "brief", "heir"] {
        assert_eq!(
            stream.next::<LeaderResponse>().await.unwrap().unwrap().kv.unwrap().value,
            value
        );
    }
}

#[tokio::test]
async fn a_member_without_a_quorum_says_so_and_serves_what_it_has() {
    let mut cluster = Cluster::start(3, &[]).await;
    let etcd = cluster.client(cluster.primary().await).await;
    let members = etcd.members(MemberListRequest { linearizable: true }).await.unwrap().members;
    for (n, member) in members.iter().enumerate() {
        let own = cluster.client(n).await.status().await.unwrap().header.unwrap().member_id;
        assert_eq!((member.id, &member.client_urls[..]), (own, &[cluster.url(n).to_string()][..]));
    }
    let (primary, mut strict) = (cluster.primary().await, etcd.clone());
    strict.0.metadata.insert("hasleader", "true".parse().unwrap());
    etcd.put(put("a", "b")).await.unwrap();
    let mut stream = strict.watch(all_from(0)).await.unwrap();
    let mut renewals =
        etcd.0.open(KEEP_ALIVE, &LeaseId { id: etcd.lease(60).await }).await.unwrap();
    renewals.next::<LeaseResponse>().await.unwrap();
    (0..3).filter(|n| *n != primary).for_each(|n| cluster.kill(n));
    assert_eq!(stream.next::<WatchResponse>().await, Err(status::NO_LEADER));
    let ended = timeout(Duration::from_secs(60), renewals.next::<LeaseResponse>()).await;
    assert_eq!(ended, Ok(Err(status::NO_LEADER)));
    assert_eq!(strict.range(get("a")).await, Err(status::NO_LEADER));
    assert_eq!(http(&cluster.url(primary), "GET /health", "").await.0, 503);
    assert_eq!(etcd.range(RangeRequest { serializable: true, ..get("a") }).await.unwrap().count, 1);
    assert_eq!(etcd.status().await.unwrap().leader, 0);
}

#[tokio::test]
async fn leases_are_listed_in_the_order_in_which_they_end() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    for (id, ttl) in [(1, 3000), (2, 1000), (3, 2000)] {
        etcd.grant(LeaseGrantRequest { id, ttl }).await.unwrap();
    }
    let listed = etcd.leases(Empty {}).await.unwrap().leases;
    assert_eq!(Vec::from_iter(listed.iter().map(|lease| lease.id)), [2, 3, 1]);
}
