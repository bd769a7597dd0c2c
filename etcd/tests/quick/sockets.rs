//! Clients at Unix sockets, and requests in gzip.

use std::fs;

use hyper::Request;
use prost::Message as _;
use rustix::process::Signal;
use tokio::net::UnixStream;

use crate::common::cluster::*;
use crate::common::*;
use crate::decoders::in_gzip;
use crate::services::http_over;

/// As at etcd, a path may look like a host and a port.
const ALONE: [&str; 2] = ["--listen-client-urls", "unix://localhost:1"];

async fn connect(cluster: &Cluster) -> UnixStream {
    let connect = async || UnixStream::connect(cluster.path("localhost:1")).await.ok();
    eventually("the socket listens", connect).await
}

#[tokio::test]
async fn a_put_in_gzip_over_a_unix_socket_outlasts_a_crash() {
    let mut cluster = Cluster::empty(1, &[]);
    cluster.spawn(0, PROGRAM, &ALONE);
    assert_eq!(http_over(connect(&cluster).await, "GET /health", "").await.0, 200);
    let (mut calls, connection) = h2::client::handshake(connect(&cluster).await).await.unwrap();
    tokio::spawn(connection);
    let head = Request::post("http://localhost/etcdserverpb.KV/Put")
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip");
    let (response, mut body) = calls.send_request(head.body(()).unwrap(), false).unwrap();
    body.send_data(in_gzip(&put("a", "b").encode_to_vec()).into(), true).unwrap();
    assert_eq!(response.await.unwrap().headers().get("grpc-status"), None);

    cluster.kill(0);
    assert!(cluster.path("localhost:1").exists());
    cluster.spawn(0, PROGRAM, &ALONE);
    let (_, range) =
        http_over(connect(&cluster).await, "POST /v3/kv/range", r#"{"key": "YQ=="}"#).await;
    assert!(range.contains(r#""value":"Yg==""#), "{range}");

    cluster.signal(0, Signal::TERM);
    eventually("the member stops", async || cluster.exit_status(0)).await;
    assert!(!cluster.path("localhost:1").exists());
}

#[tokio::test]
async fn neither_a_file_nor_the_socket_of_another_member_is_replaced() {
    let mut cluster = Cluster::empty(1, &[]);
    cluster.spawn(0, PROGRAM, &ALONE);
    connect(&cluster).await;
    fs::write(cluster.path("notes"), "text").unwrap();
    for url in ["unix://localhost:1", "unix://notes"] {
        let output = cluster.output(&["--data-dir", "other", "--listen-client-urls", url]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(&format!("cannot listen at {url}")), "{said}");
    }
    assert_eq!(fs::read_to_string(cluster.path("notes")).unwrap(), "text");
    assert_eq!(http_over(connect(&cluster).await, "GET /health", "").await.0, 200);
}
