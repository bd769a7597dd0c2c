//! Clients that go beyond each limit at once, at a member whose memory is capped.

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use synod_etcd::api::*;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::cluster::*;
use crate::common::*;

/// For the data segment, which has the heap and the stacks.
const CAP: u64 = 1 << 30;

/// Field 2 of a transaction is an operation, and field 4 of that is a transaction.
fn nested(depth: usize) -> Vec<u8> {
    let (mut reversed, mut head) = (Vec::new(), Vec::new());
    for key in [4 << 3 | 2, 2 << 3 | 2].repeat(depth) {
        head.push(key);
        prost::encode_length_delimiter(reversed.len(), &mut head).unwrap();
        reversed.extend(head.drain(..).rev());
    }
    reversed.into_iter().rev().collect()
}

/// Sends a body over HTTP/1, where the format also follows from its type. Returns the open connection.
async fn post(cluster: &Cluster, path: &str, kind: &str, length: usize, body: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", cluster.port)).await.unwrap();
    let head =
        format!("POST {path} HTTP/1.1\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n");
    let _ =
        timeout(Duration::from_secs(5), socket.write_all(&[head.as_bytes(), body].concat())).await;
    socket
}

async fn requests_past_each_limit(cluster: &Cluster) {
    let framed = |body: Vec<u8>| [&[0][..], &(body.len() as u32).to_be_bytes(), &body].concat();
    let json = |text: String| ("/v3/kv/txn", "application/json", text.into_bytes());
    let grpc = |body| ("/etcdserverpb.KV/Txn", "application/grpc", body);
    for (path, kind, body) in [
        grpc(vec![0, 0xff, 0xff, 0xff, 0xff]),
        grpc(vec![1, 0, 0, 0, 0]),
        grpc(framed([0x12, 0].repeat(1_000_000))),
        grpc(framed([0x0a, 0].repeat(1_000_000))),
        grpc(framed(nested(200_000))),
        grpc(framed([0x7b].repeat(2_000_000))),
        json("[".repeat(4_000_000)),
        json(format!("{{\"success\":[{}{{}}]}}", "{},".repeat(900_000))),
        json(format!("{}{}", "{\"success\":[{\"request_txn\":".repeat(1000), "}]}".repeat(1000))),
        json(format!("{{\"compare\":\"{}", "a".repeat(20_000_000))),
    ] {
        let (began, mut answer) = (Instant::now(), vec![0; 1000]);
        let socket = post(cluster, path, kind, body.len(), &body).await;
        socket.readable().await.unwrap();
        let text = socket
            .try_read(&mut answer)
            .map(|length| String::from_utf8_lossy(&answer[..length]).into_owned());
        // A connection with unread bytes may be reset before its answer is read.
        let is_refused = text
            .as_ref()
            .map_or(true, |it| it.starts_with("HTTP/1.1 400") || it.contains("grpc-message"));
        assert!(is_refused, "{:?}: {text:?}", &body[..5]);
        println!("{} bytes of {kind}: refused in {:.1?}", body.len(), began.elapsed());
    }
}

async fn garbage(cluster: &Cluster) {
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..3000 {
        let mut bytes = [
            &b""[..],
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
            b"POST /v3/kv/put HTTP/1.1\r\n",
        ][round % 3]
            .to_vec();
        for _ in 0..5 {
            let length = random.u8(..);
            bytes.extend([0, 0, length, random.u8(..10), random.u8(..), 0, 0, 0, random.u8(..4)]);
            bytes.extend((0..length).map(|_| random.u8(..)));
        }
        let _ =
            TcpStream::connect(("127.0.0.1", cluster.port)).await.unwrap().write_all(&bytes).await;
    }
}

async fn must_serve(cluster: &Cluster, etcd: &Etcd, after: &str) {
    let began = Instant::now();
    etcd.put(put("probe", "")).await.and(etcd.range(get("probe")).await).unwrap();
    let (took, memory) = (began.elapsed(), cluster.memory(0, "VmHWM"));
    println!("{after}: served in {took:?}, at most {memory} MB so far");
}

async fn streams_and_connections(cluster: &Cluster, etcd: &Etcd) {
    let serves = async |after: &str| must_serve(cluster, etcd, after).await;
    let mut streams = Vec::new();
    for most in [6144, 8192] {
        let deaf = cluster.client(0).await;
        while let Ok(stream) = deaf.watch(all_from(0)).await {
            streams.push(stream);
        }
        assert_eq!(streams.len(), most);
    }
    for _ in 0..100 {
        etcd.put(put("noise", [0; 5000])).await.unwrap();
    }
    serves("8,192 streams that nobody reads").await;
    streams.clear();

    let mut stream =
        eventually("a stream", async || cluster.client(0).await.watch(all_from(0)).await.ok())
            .await;
    let mut count = 0;
    while !(
        stream.send(&create(WatchCreateRequest { key: Bytes::from(vec![1; 1000]), ..default() })),
        next(&mut stream).await,
    )
        .1
        .canceled
    {
        count += 1;
    }
    serves(&format!("{count} watchers, and one too many")).await;
    let mut open = Vec::new();
    for _ in 0..9000 {
        open.push(TcpStream::connect(("127.0.0.1", cluster.port)).await.unwrap());
    }
    serves("9,000 silent connections").await;
}

#[tokio::test]
async fn a_member_with_little_memory_refuses_and_serves_on() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    rustix::process::setrlimit(
        rustix::process::Resource::Nofile,
        rustix::process::Rlimit { current: limit.maximum, ..limit },
    )
    .unwrap();
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0).to_string();
    cluster.spawn(0, "prlimit", &[&format!("--data={CAP}"), PROGRAM, "--listen-client-urls", &url]);
    let etcd = cluster.client(0).await;
    let serves = async |after: &str| must_serve(&cluster, &etcd, after).await;
    requests_past_each_limit(&cluster).await;
    serves("requests past each limit").await;
    garbage(&cluster).await;
    serves("garbage").await;

    let (mut open, part) = (Vec::new(), [&b"{\"key\":\""[..], &[b'A'; 2_000_000]].concat());
    for _ in 0..1000 {
        open.push(post(&cluster, "/v3/kv/put", "application/json", 3_000_000, &part).await);
    }
    serves("1,000 requests that stop after 2 MB").await;
    open.clear();

    let large = || put("large", vec![0; 1 << 20]);
    eventually("large requests are taken again", async || etcd.put(large()).await.ok()).await;
    let read = TxnRequest { success: vec![get("large").into(); 100], ..default() }.encode_to_vec();
    let read = [&[0][..], &(read.len() as u32).to_be_bytes(), &read].concat();
    for _ in 0..30 {
        open.push(
            post(&cluster, "/etcdserverpb.KV/Txn", "application/grpc", read.len(), &read).await,
        );
    }
    let _ = timeout(Duration::from_secs(3), std::future::pending::<()>()).await;
    serves("30 responses of 100 MB that nobody reads").await;
    timeout(Duration::from_secs(2), etcd.range(get("large"))).await.unwrap().unwrap();
    let mut readers = JoinSet::new();
    for _ in 0..3000 {
        let (own, mut inner) = (etcd.clone(), TxnRequest::of(get("large")));
        inner.failure = vec![get("a").into(); 64];
        let txn = TxnRequest { success: vec![inner.into(); 34], ..default() };
        readers.spawn(async move { own.txn(txn).await.map(drop) });
    }
    assert_eq!(readers.join_next().await.unwrap().unwrap(), Err(status::TOO_MANY_REQUESTS));
    serves("3,000 transactions of 2,000 parts that wait behind them").await;
    readers.shutdown().await;
    open.clear();

    let mut writers = JoinSet::new();
    for _ in 0..200 {
        let own = cluster.client(0).await;
        writers
            .spawn(async move { own.put(PutRequest { lease: 1, ..large() }).await.unwrap_err() });
    }
    let mut errors = writers.join_all().await;
    errors.retain(|error| ![status::LEASE_NOT_FOUND, status::TOO_MANY_REQUESTS].contains(error));
    assert_eq!(errors, []);
    serves("200 writes of 1 MiB at once").await;

    streams_and_connections(&cluster, &etcd).await;
    assert_eq!(etcd.status().await.unwrap().raft_term, 1);
}

#[tokio::test]
async fn watchers_that_do_not_read_stop_nobody_and_see_no_gap() {
    let cluster = Cluster::start(1, &["--max-response-bytes", "8388608"]).await;
    let (etcd, mut deaf) = (cluster.client(0).await, Vec::new());
    for _ in 0..12 {
        deaf.push(cluster.client(0).await.watch(all_from(0)).await.unwrap());
    }
    let mut keen = etcd.watch(all_from(0)).await.unwrap();
    for revision in 2..8 {
        etcd.put(put("a", vec![0; 1 << 20])).await.unwrap();
        assert_eq!(next(&mut keen).await.events[0].kv.as_ref().unwrap().mod_revision, revision);
    }
    let mut closed = 0;
    for mut stream in deaf {
        let mut expected = 2;
        while expected < 8 {
            let Ok(response) = stream.next::<WatchResponse>().await else { break };
            assert_eq!(response.unwrap().events[0].kv.as_ref().unwrap().mod_revision, expected);
            expected += 1;
        }
        closed += usize::from(expected < 8);
    }
    assert!((1..12).contains(&closed), "{closed}");
}
