//! What the log, `status` and the metrics say when the store does not serve.

use std::fs;

use synod_etcd::api::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::cluster::*;
use crate::common::*;
use crate::services::http_text;
use crate::store::Log;

/// A cluster of one with a small quota, and with metrics at the next port.
async fn start() -> Cluster {
    let mut cluster = Cluster::empty(1, &["--quota-backend-bytes", "100000"]);
    cluster.options.extend(["--metrics".to_owned(), (cluster.port + 1).to_string()]);
    cluster.init(&[]);
    cluster.start_all().await;
    cluster
}

async fn metrics(cluster: &Cluster) -> String {
    let mut socket = TcpStream::connect(("127.0.0.1", cluster.port + 1)).await.unwrap();
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).await.unwrap();
    text
}

/// Waits until the log and `status` have these words, and the metrics have the labels on which the alerts fire.
async fn reports(cluster: &Cluster, name: &str, state: &str, words: &str) {
    let labels = format!("about=\"application\",name=\"{name}\",state=\"{state}\"");
    let is_reported = async || {
        let log = fs::read_to_string(cluster.path("0.log")).unwrap();
        (log.contains(words) && metrics(cluster).await.contains(&labels)).then_some(())
    };
    eventually(words, is_reported).await;
    let status = cluster.output(&["status"]);
    let said = String::from_utf8_lossy(&status.stdout);
    assert!(said.starts_with(&format!("c is {state}")) && said.contains(words), "{said}");
    assert_eq!(status.status.code(), Some(1));
}

#[tokio::test]
async fn a_store_that_fills_up_is_not_healthy_until_its_alarm_is_cleared() {
    let cluster = start().await;
    let etcd = cluster.client(0).await;
    etcd.put(put("a", [0; 85_000])).await.unwrap();
    reports(&cluster, "quota", "degraded", "80 % of its quota of 100000 bytes").await;
    assert_eq!(etcd.put(put("b", [0; 85_000])).await, Err(status::NO_SPACE));
    reports(&cluster, "nospace", "down", "the alarm NOSPACE refuses puts").await;

    let revision = revision(&etcd.delete(delete_all()).await.unwrap().header);
    etcd.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let alarms = etcd.alarm(default()).await.unwrap().alarms;
    let disarm =
        AlarmRequest { action: DEACTIVATE, member_id: alarms[0].member_id, alarm: NOSPACE };
    etcd.alarm(disarm).await.unwrap();
    eventually("healthy", async || cluster.output(&["status"]).status.success().then_some(()))
        .await;
}

#[tokio::test]
async fn a_store_whose_import_is_abandoned_is_down() {
    let cluster = start().await;
    crate::operation::abandon_an_import(&cluster).await;
    reports(&cluster, "import", "down", "an import is not finished").await;
}

#[test]
fn the_digest_tells_stores_apart_and_outlasts_a_snapshot() {
    let with = |value: &str| {
        let mut log = Log::default();
        log.write(put("key", value));
        log
    };
    let digest = with("a").store.digest();
    assert_ne!(digest, with("b").store.digest());
    assert_eq!(with("a").clone().store.digest(), digest);
}

#[tokio::test]
async fn probes_write_nothing_into_the_log() {
    let cluster = start().await;
    let etcd = cluster.client(0).await;
    let is_idle = async || {
        let before = etcd.status().await.unwrap().raft_index;
        assert_eq!(http_text(&cluster.url(0), "GET /health", "").await.0, 200);
        (etcd.status().await.unwrap().raft_index == before).then_some(())
    };
    eventually("a probe leaves the log as it was", is_idle).await;
}
