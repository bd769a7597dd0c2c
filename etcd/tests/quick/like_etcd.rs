//! What starts etcd starts synod-etcd, with the same effect. `.ci/installers` compares the two programs themselves.

use std::fs;
use std::net::UdpSocket;
use std::time::{Duration, Instant};

use rcgen::PKCS_ECDSA_P521_SHA512;
use synod_etcd::api::*;
use synod_etcd::client::Client;
use synod_etcd::tls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::certificates::Holder;
use crate::common::cluster::*;
use crate::common::users::CHEAP_PASSWORDS;
use crate::common::*;
use crate::services::{http, http_text};

/// Starts the first member, with these further arguments.
fn spawn(cluster: &mut Cluster, arguments: &str) {
    let line = format!("--name a --listen-client-urls {} {arguments}", cluster.url(0));
    cluster.spawn(0, PROGRAM, &line.split_whitespace().collect::<Vec<_>>());
}

async fn peer_urls(etcd: &Etcd) -> Vec<String> {
    let members = etcd.members(MemberListRequest { linearizable: true }).await.unwrap().members;
    let mut urls: Vec<_> = members.into_iter().flat_map(|member| member.peer_urls).collect();
    urls.sort();
    urls
}

#[tokio::test]
async fn a_member_advertises_all_addresses_and_another_port_than_it_listens_at() {
    let mut cluster = Cluster::empty(1, &[]);
    let (inner, published) = (cluster.port + 8, cluster.port + 9);
    let url = format!("http://0.0.0.0:{published}");
    let options = format!("--initial-advertise-peer-urls {url} --initial-cluster a={url}");
    spawn(&mut cluster, &format!("--listen-peer-urls http://0.0.0.0:{inner} {options}"));
    assert_eq!(peer_urls(&cluster.client(0).await).await, [url]);
    assert_eq!(
        [inner, published].map(|port| UdpSocket::bind(("0.0.0.0", port)).is_ok()),
        [false, true]
    );
}

#[tokio::test]
async fn a_member_without_others_stays_on_loopback_whatever_it_advertises() {
    let mut cluster = Cluster::empty(1, &["--max-txn-ops=0"]);
    let port = cluster.port + 8;
    let url = format!("http://192.0.2.1:{port}");
    spawn(
        &mut cluster,
        &format!("--listen-peer-urls http://127.0.0.1:{port} --initial-advertise-peer-urls {url}"),
    );
    let etcd = cluster.client(0).await;
    etcd.put(put("a", "1")).await.unwrap();
    assert_eq!(peer_urls(&etcd).await, [url]);
    cluster.log_with(0, &format!("acceptor at 127.0.0.1:{port}")).await;
}

#[tokio::test]
async fn a_member_without_others_takes_any_port_or_a_socket_for_its_peer_url() {
    let mut cluster = Cluster::empty(1, &[]);
    for (count, url) in ["http://localhost:0", "unixs://127.0.0.1:8003"].into_iter().enumerate() {
        let options = format!("--initial-advertise-peer-urls {url} --initial-cluster a={url}");
        spawn(
            &mut cluster,
            &format!("--listen-peer-urls {url} {options} --force-new-cluster --peer-auto-tls"),
        );
        let etcd = cluster.client(0).await;
        assert_eq!(etcd.range(get_all()).await.unwrap().count, count as i64);
        etcd.put(put(url, "")).await.unwrap();
    }
    spawn(&mut cluster, "--data-dir other --initial-cluster a=unix://a:1,b=unix://b:1");
    cluster.log_with(0, "neither port 0 nor a socket").await;
}

#[tokio::test]
async fn a_peer_url_keeps_the_spelling_of_the_list_also_after_a_restart() {
    let mut cluster = Cluster::empty(2, &[]).for_peers();
    let by_name = cluster.peer_url(0).replace("127.0.0.1", "localhost");
    cluster.run(1, &[]);
    let listen = format!("--listen-peer-urls=unix://a,{}", cluster.peer_url(0));
    for advertised in [&by_name, "", &by_name] {
        cluster.run(0, &[&listen, &format!("--initial-advertise-peer-urls={advertised}")]);
        assert_eq!(peer_urls(&cluster.client(0).await).await, [0, 1].map(|n| cluster.peer_url(n)));
    }
}

#[tokio::test]
async fn two_of_three_start_without_the_third_and_remove_it() {
    let mut cluster = Cluster::empty(3, &[]).for_peers();
    cluster.run(0, &[]);
    cluster.log_with(0, "--without NAME").await;
    (0..2).for_each(|n| cluster.run(n, &["--without", &peer_name(2)]));
    let etcd = cluster.client(0).await;
    cluster.client(1).await;
    let members = etcd.members(MemberListRequest { linearizable: true }).await.unwrap().members;
    let id = members.iter().find(|it| it.peer_urls == [cluster.peer_url(2)]).unwrap().id;
    eventually("it is removed", async || etcd.remove_member(MemberId { id }).await.ok()).await;
    assert_eq!(peer_urls(&etcd).await.len(), 2);
}

#[tokio::test]
async fn peers_and_clients_share_a_certificate_of_p521_with_a_critical_policy() {
    let mut cluster = Cluster::empty(2, &[]).for_peers();
    let shared = Holder::with_key("shared", None, &PKCS_ECDSA_P521_SHA512, |params| {
        params.custom_extensions.push(certificates::critical_policy());
    });
    cluster = cluster.with_certificate(&shared, &shared);
    cluster.start_all().await;
    cluster.client(0).await.put(put("a", "1")).await.unwrap();
    assert_eq!(cluster.client(1).await.range(get("a")).await.unwrap().count, 1);
}

#[tokio::test]
async fn auto_tls_signs_one_certificate_for_all_starts() {
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0).to_string().replace("http", "https");
    let mut first = None;
    for _ in 0..2 {
        spawn(&mut cluster, &format!("--auto-tls --listen-client-urls {url}"));
        let file = cluster.path("a.etcd/fixtures/client/cert.pem");
        let connector =
            eventually("there is a file", async || tls::connector(&file, None).ok()).await;
        let connector = first.get_or_insert(connector);
        let connect =
            async || Client::connect(&url.parse().unwrap(), Some(connector.clone())).await.ok();
        Etcd(eventually("it serves", connect).await).put(put("a", "1")).await.unwrap();
    }
}

#[tokio::test]
async fn grpc_and_http_have_their_own_urls_and_the_log_its_outputs() {
    let mut cluster = Cluster::empty(1, &[CHEAP_PASSWORDS]);
    let (of_grpc, of_http) = (cluster.url(0), cluster.url(1));
    let options = "--log-outputs stdout,etcd.log --host-whitelist ::1,b";
    spawn(&mut cluster, &format!("--listen-client-http-urls {of_http} {options}"));
    let root = cluster.client(0).await.enable_users().await;
    let refused = Etcd(Client::connect(&of_http, None).await.unwrap()).status().await.unwrap_err();
    assert!(refused.message.contains("has no gRPC"), "{refused}");
    let token = format!("\r\nGrpc-Metadata-Token: {}", root.token());
    for (url, headers, expected) in [
        (&of_http, format!("\r\nhost: b:1{token}"), 200),
        (&of_http, format!("\r\nhost: [::1]{token}"), 200),
        (&of_http, "\r\nhost: b".into(), 400),
        (&of_http, format!("\r\nhost: c{token}"), 403),
        (&of_grpc, format!("\r\nhost: b{token}"), 404),
    ] {
        let head = format!("POST /v3/kv/range{headers}");
        assert_eq!(http(url, &head, r#"{"key": "YQ=="}"#).await.0, expected, "{url} {headers}");
    }
    let disguised = "GET /metrics\r\nhost: c\r\ncontent-type: application/grpc";
    assert_eq!(http_text(&of_http, disguised, "").await.0, 403);
    cluster.log_with(0, "ready for clients").await;
    let has_line = async || {
        fs::read_to_string(cluster.path("etcd.log")).ok().filter(|it| it.contains("ready"))
    };
    eventually("the file has the log too", has_line).await;
}

#[tokio::test]
async fn json_can_be_switched_off_and_a_client_that_answers_no_ping_is_dropped() {
    let options = [
        "--enable-grpc-gateway=false",
        "--grpc-keepalive-interval=1s",
        "--grpc-keepalive-timeout=1s",
    ];
    let cluster = Cluster::start(1, &options).await;
    let url = cluster.url(0);
    assert_eq!(http(&url, "POST /v3/kv/range", r#"{"key": "YQ=="}"#).await.0, 404);
    assert_eq!(http_text(&url, "GET /health", "").await.0, 200);

    let mut socket = TcpStream::connect((url.bare_host(), url.port)).await.unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut rest = Vec::new();
    tokio::time::timeout(Duration::from_secs(20), socket.read_to_end(&mut rest))
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn a_request_waits_for_two_elections() {
    let mut cluster = Cluster::of_peers(2, &["--election-timeout=2000"]).await;
    let etcd = cluster.client(0).await;
    cluster.kill(1);
    let began = Instant::now();
    assert_eq!(etcd.range(get("a")).await, Err(TIMEOUT));
    assert!(began.elapsed() >= Duration::from_secs(9));
}

#[test]
fn the_version_begins_with_etcds_line() {
    let cluster = Cluster::empty(1, &[]);
    let own = format!("synod-etcd {}", env!("CARGO_PKG_VERSION"));
    assert!(cluster.must(&["-version"]).starts_with(&format!("etcd Version: 3.5.33\n{own}")));
    assert!(
        cluster
            .must(&["--version", "--advertise-version=3.6.4"])
            .starts_with("etcd Version: 3.6.4\n")
    );
}

#[tokio::test]
async fn tables_have_one_leader_and_its_followers() {
    let cluster = Cluster::of_peers(2, &[]).await;
    let file = format!("--config={}/synod/cluster.toml", cluster.data_dir(0).display());
    for command in [&["status"][..], &["member", "list"]] {
        let show = async || {
            Some(cluster.output(&[command, &[&file]].concat())).filter(|it| it.status.success())
        };
        let text = String::from_utf8(eventually("all is well", show).await.stdout).unwrap();
        assert!(text.contains(" leader") && text.contains(" follower"), "{text}");
        assert!(
            ["primary", "leaders", "acceptor"].iter().all(|word| !text.contains(word)),
            "{text}"
        );
    }
}
