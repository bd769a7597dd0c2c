//! What HTTP and gRPC add to the calls: authorities, deadlines, probes, the limit of connections, and the stop.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use synod_etcd::api::*;
use synod_etcd::http::probes::{HealthCheckRequest, HealthCheckResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::common::cluster::*;
use crate::common::*;
use crate::services::http;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// A connection in HTTP/2, frame by frame.
struct Frames(TcpStream);

impl Frames {
    async fn connect(cluster: &Cluster) -> Self {
        let mut frames = Frames(TcpStream::connect(("127.0.0.1", cluster.port)).await.unwrap());
        frames.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        frames.send(SETTINGS, 0, 0, &[]).await;
        frames
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
        let head = [0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream];
        self.0.write_all(&[&head, payload].concat()).await.unwrap();
    }

    /// Skips to the next frame of one of these kinds, and returns its kind.
    async fn next_of(&mut self, kinds: &[u8]) -> u8 {
        loop {
            let mut head = [0; 9];
            timeout(Duration::from_secs(60), self.0.read_exact(&mut head)).await.unwrap().unwrap();
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            self.0.read_exact(&mut vec![0; length as usize]).await.unwrap();
            if kinds.contains(&head[3]) {
                return head[3];
            }
        }
    }
}

async fn has_keys(etcd: &Etcd, count: i64) {
    let has = async || (etcd.range(get_all()).await.ok()?.count == count).then_some(());
    eventually("the number of keys", has).await;
}

async fn candidate(etcd: &Etcd) -> CampaignRequest {
    CampaignRequest { name: bytes("l"), lease: etcd.lease(600).await, ..default() }
}

/// The C core spells out all names, sends the authority second, and refers to the dynamic table from then on.
#[tokio::test]
async fn a_list_of_endpoints_may_be_the_authority() {
    let cluster = Cluster::start(1, &[]).await;
    for authority in ["127.0.0.1:1,127.0.0.2:1", "127.0.0.1:1%2C127.0.0.2:1", "[::1]:1,[::1]:2"] {
        let literal = |name: &str, value: &str| {
            [&[0x40, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()]
                .concat()
        };
        let first = [
            literal(":path", "/etcdserverpb.Maintenance/Status"),
            literal(":authority", authority),
            vec![0x83, 0x86],
            literal("content-type", "application/grpc"),
        ];
        let second = vec![0x80 | 64, 0x80 | 63, 0x83, 0x86, 0x80 | 62];
        let mut frames = Frames::connect(&cluster).await;
        for (stream, fields) in [(1, first.concat()), (3, second)] {
            frames.send(HEADERS, 4, stream, &fields).await;
            frames.send(DATA, 1, stream, &[0; 5]).await;
            assert_eq!(frames.next_of(&[DATA, RESET, GOAWAY]).await, DATA, "{authority}");
        }
    }
}

#[tokio::test]
async fn a_call_ends_at_its_deadline_and_its_candidate_is_withdrawn() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    etcd.lock(candidate(&etcd).await).await.unwrap();
    let mut hasty = etcd.clone();
    hasty.0.metadata.insert("grpc-timeout", "100m".parse().unwrap());
    let ended = timeout(Duration::from_secs(60), hasty.lock(candidate(&etcd).await)).await;
    assert_eq!(ended, Ok(Err(DEADLINE_EXCEEDED)));
    let body = format!(r#"{{"name": "bA==", "lease": "{}"}}"#, etcd.lease(600).await);
    let (status, _) =
        http(&cluster.url(0), "POST /v3/lock/lock\r\nGrpc-Timeout: 100m", &body).await;
    assert_eq!(status, 504);
    // The lock, two candidates, and their two withdrawals.
    let has_ended = async || (revision(&etcd.status().await.ok()?.header) == 6).then_some(());
    eventually("both are withdrawn", has_ended).await;
    has_keys(&etcd, 1).await;
}

#[tokio::test]
async fn probes_are_answered_as_by_etcd() {
    let cluster = Cluster::start(1, &[]).await;
    let client = cluster.client(0).await.0;
    let [whole, other] = ["", "other"].map(|name| HealthCheckRequest { service: name.into() });
    let serving = HealthCheckResponse { status: 1 };
    assert_eq!(client.call("grpc.health.v1.Health/Check", &whole).await, Ok(serving.clone()));
    let unknown = client.call::<HealthCheckResponse>("grpc.health.v1.Health/Check", &other).await;
    assert_eq!(unknown.unwrap_err().code, NOT_FOUND);
    let mut stream = client.open("grpc.health.v1.Health/Watch", &whole).await.unwrap();
    assert_eq!(stream.next().await, Ok(Some(serving)));
    for (path, status) in [
        ("readyz/linearizable_read", 200),
        ("readyz/serializable_read", 200),
        ("readyz/data_corruption", 200),
        ("livez/serializable_read", 200),
        ("readyz/non_learner", 200),
        ("readyz/other", 404),
        ("livez/linearizable_read", 404),
    ] {
        assert_eq!(http(&cluster.url(0), &format!("GET /{path}"), "").await.0, status, "{path}");
    }
}

#[tokio::test]
async fn no_case_of_a_oneof_is_dropped() {
    let cluster = Cluster::start(1, &[]).await;
    let two_operations =
        r#"{"request_put": {"key": "dA=="}, "request_delete_range": {"key": "dQ=="}}"#;
    for (path, body) in [
        ("kv/txn", format!(r#"{{"success": [{two_operations}]}}"#)),
        (
            "kv/txn",
            format!(r#"{{"failure": [{{"request_txn": {{"success": [{two_operations}]}}}}]}}"#),
        ),
        ("kv/txn", r#"{"compare": [{"key": "dA==", "version": 1, "value": "dA=="}]}"#.into()),
        ("watch", r#"{"create_request": {"key": "dA=="}, "cancel_request": {}}"#.into()),
    ] {
        let (status, error) = http(&cluster.url(0), &format!("POST /v3/{path}"), &body).await;
        assert!(status == 400 && error.to_string().contains("oneof"), "{body}: {error}");
    }
    for status in [200, 400] {
        let granted =
            http(&cluster.url(0), "POST /v3/lease/grant", r#"{"TTL": 60, "ID": 7}"#).await;
        assert_eq!(granted.0, status);
    }
}

#[tokio::test]
async fn strangers_give_way_and_clients_keep_their_connections() {
    /// What a member with few open files takes.
    const SEATS: usize = 16;
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0).to_string();
    let limited =
        ["-c", "ulimit -n 256 && exec \"$@\"", "sh", PROGRAM, "--listen-client-urls", &url];
    cluster.spawn(0, "sh", &limited);
    let mut clients = vec![cluster.client(0).await];
    let connect = async || TcpStream::connect(("127.0.0.1", cluster.port)).await.unwrap();
    let mut strangers = Vec::new();
    for _ in 0..2 * SEATS {
        strangers.push(connect().await);
    }
    let is_closed = async |socket: &mut TcpStream| {
        // Sooner than a silent connection is closed in any case.
        matches!(timeout(Duration::from_secs(20), socket.read(&mut [0])).await, Ok(Ok(0)))
    };
    assert!(is_closed(&mut strangers[0]).await);
    while clients.len() < SEATS {
        clients.push(cluster.client(0).await);
    }
    assert!(is_closed(&mut connect().await).await);
    for client in clients {
        client.status().await.unwrap();
    }
    let log = fs::read_to_string(cluster.path("0.log")).unwrap();
    assert!(log.contains("all 16 connections are taken"), "{log}");
}

#[tokio::test]
async fn a_member_that_stops_ends_its_calls_and_withdraws_their_candidates() {
    let mut cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    let held = etcd.lock(candidate(&etcd).await).await.unwrap().key;
    let mut idle = Frames::connect(&cluster).await;
    idle.next_of(&[SETTINGS]).await;
    let mut watch =
        etcd.watch(WatchCreateRequest { key: bytes("quiet"), ..default() }).await.unwrap();
    let stop = async {
        has_keys(&etcd, 3).await;
        cluster.signal(0, Signal::TERM);
    };
    let (one, other) = (candidate(&etcd).await, candidate(&etcd).await);
    let (locked, elected, ()) = tokio::join!(etcd.lock(one), etcd.campaign(other), stop);
    assert_eq!(locked, Err(STOPPED));
    assert_eq!(elected, Err(STOPPED));
    assert_eq!(watch.next::<WatchResponse>().await, Err(STOPPED));
    // This client never answers, and holds up the stop only for a while.
    idle.next_of(&[GOAWAY]).await;
    let has_stopped = async || {
        let log = fs::read_to_string(cluster.path("0.log")).unwrap();
        log.lines().any(|line| line.ends_with("stopped")).then_some(())
    };
    eventually("the member stops", has_stopped).await;
    cluster.run(0, &[]);
    let left = cluster.client(0).await.range(get_all()).await.unwrap().kvs;
    assert_eq!(left.iter().map(|kv| &kv.key).collect::<Vec<_>>(), [&held]);
}
