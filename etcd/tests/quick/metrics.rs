//! The metrics with etcd's names, and the address that has only them and the probes.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Request;
use serde_json::json;
use synod_etcd::api::*;
use synod_etcd::client::Client;
use synod_etcd::metrics::page::{Kind, Page};
use synod_etcd::url::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::cluster::*;
use crate::common::*;
use crate::services::{http, http_text};

/// The value of each series, by its name with its labels.
struct Scraped(BTreeMap<String, f64>);

impl Scraped {
    /// Also checks what would make Prometheus drop the page.
    async fn of(url: &Url) -> Self {
        let (status, text) = http_text(url, "GET /metrics", "").await;
        assert_eq!(status, 200);
        let mut series = BTreeMap::new();
        let mut families = BTreeSet::new();
        let mut family = "";
        for line in text.lines().filter(|line| !line.starts_with("# HELP ")) {
            if let Some(declaration) = line.strip_prefix("# TYPE ") {
                family = declaration.split_once(' ').unwrap().0;
                assert!(families.insert(family), "{family} is declared twice");
            } else {
                let (name, value) = line.rsplit_once(' ').unwrap();
                assert!(name.starts_with(family), "{line}");
                assert_eq!(series.insert(name.to_owned(), value.parse().unwrap()), None, "{line}");
            }
        }
        Scraped(series)
    }

    /// Waits for a page that meets the condition.
    async fn with(url: &Url, what: &str, condition: impl Fn(&Scraped) -> bool) -> Self {
        eventually(what, async || Some(Scraped::of(url).await).filter(&condition)).await
    }

    /// Returns NaN for a series that is missing.
    fn get(&self, series: &str) -> f64 {
        self.0.get(series).copied().unwrap_or(f64::NAN)
    }
}

const PUT: &str = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";
const WATCHES: &str =
    r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;

fn handled(code: &str, method: &str) -> String {
    format!("grpc_server_handled_total{{grpc_code=\"{code}\",{method}}}")
}

#[tokio::test]
async fn calls_are_counted_by_how_they_end() {
    let cluster =
        Cluster::start(1, &["--metrics", "extensive", "--quota-backend-bytes", "100000"]).await;
    let (url, etcd) = (cluster.url(0), cluster.client(0).await);
    let before = Scraped::of(&url).await;
    assert_eq!(before.get(&handled("ResourceExhausted", PUT)), 0.0);
    etcd.put(put("a", [0; 60_000])).await.unwrap();
    assert_eq!(etcd.put(put("", "")).await, Err(status::EMPTY_KEY));
    assert_eq!(etcd.put(put("b", [0; 60_000])).await, Err(status::NO_SPACE));
    etcd.range(get("a")).await.unwrap();
    let watch = etcd.watch(all_from(0)).await.unwrap();

    let revision = "etcd_debugging_mvcc_current_revision";
    let after = Scraped::with(&url, "the put shows", |page| page.get(revision) == 2.0).await;
    for (series, expected) in [
        (format!("grpc_server_started_total{{{PUT}}}"), 3.0),
        (format!("grpc_server_handling_seconds_bucket{{{PUT},le=\"+Inf\"}}"), 3.0),
        (handled("OK", PUT), 1.0),
        (handled("InvalidArgument", PUT), 1.0),
        (handled("ResourceExhausted", PUT), 1.0),
        (format!("grpc_server_started_total{{{WATCHES}}}"), 1.0),
        (handled("Canceled", WATCHES), 0.0),
        ("etcd_debugging_mvcc_watch_stream_total".into(), 1.0),
        (WATCHERS.into(), 1.0),
        ("etcd_server_proposals_failed_total".into(), 0.0),
        ("etcd_debugging_mvcc_keys_total".into(), 1.0),
        ("etcd_mvcc_put_total".into(), 1.0),
        ("etcd_mvcc_range_total".into(), 1.0),
        ("etcd_mvcc_delete_total".into(), 0.0),
        ("etcd_mvcc_txn_total".into(), 0.0),
        ("etcd_server_quota_backend_bytes".into(), 100_000.0),
    ] {
        assert_eq!(after.get(&series), expected, "{series}");
    }
    for (series, bytes) in [
        ("etcd_network_client_grpc_received_bytes_total", 120_000.0),
        ("etcd_network_client_grpc_sent_bytes_total", 60_000.0),
        ("etcd_mvcc_db_total_size_in_bytes", 60_000.0),
    ] {
        assert!(
            (bytes..bytes + 20_000.0).contains(&after.get(series)),
            "{series}: {}",
            after.get(series)
        );
    }
    drop(watch);
    Scraped::with(&url, "the watch ends", |page| page.get(&handled("Canceled", WATCHES)) == 1.0)
        .await;
    Scraped::with(&url, "its watcher is gone", |page| page.get(WATCHERS) == 0.0).await;
}

#[tokio::test]
async fn metrics_and_probes_follow_the_disk_the_peers_and_the_quorum() {
    let mut cluster = Cluster::start(3, &[]).await;
    let primary = cluster.primary().await;
    let [other, third] = [(primary + 1) % 3, (primary + 2) % 3];
    let id = async |n| cluster.client(n).await.status().await.unwrap().header.unwrap().member_id;
    let (to, from) = (
        format!("{{To=\"{:x}\"}}", id(other).await),
        format!("{{From=\"{:x}\"}}", id(primary).await),
    );
    cluster.client(primary).await.put(put("a", [0; 500_000])).await.unwrap();
    let has_measured = |page: &Scraped| {
        page.get(&format!("etcd_network_peer_sent_bytes_total{to}")) > 500_000.0
            && page.get(&format!("etcd_network_peer_round_trip_time_seconds_sum{to}")) > 0.0
            && page.get("etcd_disk_wal_fsync_duration_seconds_count") > 0.0
    };
    let page = Scraped::with(&cluster.url(primary), "the primary has measured", has_measured).await;
    assert_eq!(page.get("etcd_server_is_leader"), 1.0);
    assert!(!page.0.keys().any(|series| series.starts_with("grpc_server_handling_seconds")));
    let url = cluster.url(other);
    let received = format!("etcd_network_peer_received_bytes_total{from}");
    let page =
        Scraped::with(&url, "the value arrives", |page| page.get(&received) > 500_000.0).await;
    assert_eq!((page.get("etcd_server_is_leader"), page.get("etcd_server_has_leader")), (0.0, 1.0));
    let own =
        format!("synod_has_quorum{{cluster=\"c\",member=\"n{}\",role=\"leader\"}}", other + 1);
    assert_eq!(page.get(&own), 1.0);
    let checks = json!({"linearizable_read": "ok", "data_corruption": "ok", "serializable_read": "ok", "non_learner": "ok"});
    let verbose = json!({"health": "true", "reason": "", "checks": checks});
    assert_eq!(http(&url, "GET /readyz?verbose", "").await, (200, verbose));

    let changes = "etcd_server_leader_changes_seen_total";
    cluster.kill(primary);
    Scraped::with(&url, "there is another primary", |now| now.get(changes) > page.get(changes))
        .await;
    cluster.kill(third);
    Scraped::with(&url, "the quorum is lost", |page| page.get("etcd_server_has_leader") == 0.0)
        .await;
    let checks = json!({"linearizable_read": "RAFT NO LEADER"});
    let verbose = json!({"health": "false", "reason": "RAFT NO LEADER", "checks": checks});
    assert_eq!(http(&url, "GET /readyz?verbose", "").await, (503, verbose));
    let named = "GET /readyz/linearizable_read?exclude=linearizable_read";
    assert_eq!(http(&url, named, "").await.0, 503);
    for path in ["livez", "readyz?exclude=linearizable_read", "readyz/serializable_read"] {
        assert_eq!(http(&url, &format!("GET /{path}"), "").await.0, 200, "{path}");
    }
    http(&url, "POST /v3/kv/put\r\ngrpc-timeout: 100m", r#"{"key": "YQ=="}"#).await;
    Scraped::with(&url, "the put fails", |page| {
        page.get("etcd_server_proposals_failed_total") >= 1.0
    })
    .await;
}

async fn with_metrics_url() -> (Cluster, Url) {
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(1);
    cluster.options.extend(["--listen-metrics-urls".to_owned(), url.to_string()]);
    cluster.init(&[]);
    cluster.start_all().await;
    (cluster, url)
}

#[tokio::test]
async fn the_address_for_metrics_serves_no_calls() {
    let (_cluster, url) = with_metrics_url().await;
    for path in ["health", "livez", "readyz"] {
        assert_eq!(http(&url, &format!("GET /{path}"), "").await.0, 200, "{path}");
    }
    assert_eq!(Scraped::of(&url).await.get("etcd_server_health_success"), 1.0);
    assert_eq!(http(&url, "POST /v3/kv/range", r#"{"key": "YQ=="}"#).await.0, 501);
    let etcd = Etcd(Client::connect(&url, None).await.unwrap());
    assert_eq!(etcd.put(put("a", "b")).await.unwrap_err().code, UNIMPLEMENTED);
}

#[tokio::test]
async fn those_who_stay_or_do_not_read_keep_out_no_probe_and_no_scrape() {
    let (_cluster, url) = with_metrics_url().await;
    let connect = async || TcpStream::connect((url.bare_host(), url.port)).await.unwrap();
    let mut idle = Vec::new();
    for _ in 0..100 {
        let mut socket = connect().await;
        socket.write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        assert!(socket.read(&mut [0; 1000]).await.unwrap() > 0);
        idle.push(socket);
    }
    let (mut calls, connection) = h2::client::handshake(connect().await).await.unwrap();
    tokio::spawn(connection);
    let mut unread = Vec::new();
    for _ in 0..3 {
        let request = Request::get(format!("{url}/metrics")).body(()).unwrap();
        unread.push(calls.send_request(request, true).unwrap().0.await.unwrap());
    }
    assert_eq!(
        unread.iter().map(|response| response.status().as_u16()).collect::<Vec<_>>(),
        [200, 200, 429]
    );
    assert_eq!(Scraped::of(&url).await.get("etcd_server_has_leader"), 1.0);
}

#[test]
fn the_value_of_a_label_stays_text() {
    let mut page = Page::default();
    page.family("a", Kind::Gauge, "Help").sample(&[("b", "\"} 1\n\\")], 2.0);
    assert_eq!(page.into_text(), "# HELP a Help\n# TYPE a gauge\na{b=\"\\\"} 1\\n\\\\\"} 2\n");
}

#[tokio::test]
async fn the_syncs_of_snapshots_count_as_commits_of_the_backend() {
    let mut cluster = Cluster::empty(1, &[]);
    cluster.init(&[]);
    cluster.set("snapshot = 8388608", "snapshot = 30000");
    cluster.start_all().await;
    let commits = |page: &Scraped| page.get("etcd_disk_backend_commit_duration_seconds_count");
    Scraped::with(&cluster.url(0), "there is no snapshot", |page| commits(page) == 0.0).await;
    cluster.client(0).await.put(put("a", [0; 100_000])).await.unwrap();
    Scraped::with(&cluster.url(0), "there is a snapshot", |page| commits(page) > 0.0).await;
}
