//! The program starts with the settings that people have for etcd, or says why not.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use serde_json::Value;
use synod_etcd::api::*;
use synod_etcd::listeners::ipv6_twin;
use synod_etcd::url::Url;

use crate::common::cluster::*;
use crate::common::{get_all, put};
use crate::services::http;

/// Starts the program with these variables and arguments, which `env` tells apart.
fn spawn(cluster: &mut Cluster, variables: &str, arguments: &str) {
    let words = variables.split_whitespace().chain([PROGRAM]).chain(arguments.split_whitespace());
    cluster.spawn(0, "env", &words.collect::<Vec<_>>());
}

/// Returns what a start that is refused has said. Fails as soon as the program serves instead.
async fn refusal_of(cluster: &mut Cluster, variables: &str, arguments: &str) -> String {
    let url = cluster.url(0);
    spawn(cluster, variables, &format!("{arguments} --listen-client-urls {url}"));
    let ended = async || {
        let status = cluster.exit_status(0);
        let log = fs::read_to_string(cluster.path("0.log")).unwrap();
        assert!(!log.contains("serves etcd's API"), "it serves instead of refusing");
        Some((status?, log))
    };
    let (status, log) = eventually("the program ends", ended).await;
    assert_eq!(status.code(), Some(2), "{log}");
    log
}

#[tokio::test]
async fn the_environment_of_three_members_stops_a_cluster_of_one_and_is_named_under_node() {
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0);
    let variables = format!(
        "ETCD_NAME=a ETCD_INITIAL_CLUSTER=a=http://a:2380,b=http://b:2380,c=http://c:2380 \
         ETCD_LISTEN_CLIENT_URLS={url} ETCD_LOG_FORMAT=json ETCD_LOG_LEVEL=error SYNOD_KEYFILE=k"
    );
    spawn(&mut cluster, "", &format!("--listen-client-urls {url}"));
    cluster.client(0).await;
    spawn(&mut cluster, &variables, "--data-dir default.synod");
    let refusal = cluster.log_with(0, "Take another --data-dir").await;
    assert!(refusal.contains("ETCD_INITIAL_CLUSTER"), "{refusal}");
    assert!(!cluster.path("a.etcd").exists());

    cluster.kill(0);
    fs::remove_file(cluster.path("0.log")).unwrap();
    cluster.init(&[]);
    spawn(&mut cluster, &variables, "node n1 --snapshot-count=10000");
    cluster.client(0).await;
    let log = cluster.log_with(0, "ETCD_NAME").await;
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for name in ["ETCD_INITIAL_CLUSTER", "ETCD_NAME", "--snapshot-count", "SYNOD_KEYFILE"] {
        let words = format!("{name} has no effect");
        let line = lines.iter().find(|line| line["message"].as_str().unwrap().contains(&words));
        assert_eq!(line.expect(name)["level"], "WARN");
    }
    assert!(!log.contains("ready for clients"), "the level is obeyed: {log}");
}

#[tokio::test]
async fn no_member_serves_the_store_of_another_name() {
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0);
    for name in ["a", "b", "default"] {
        spawn(&mut cluster, "", &format!("--name {name} --listen-client-urls {url}"));
        let etcd = cluster.client(0).await;
        assert_eq!(etcd.range(get_all()).await.unwrap().count, 0, "{name}");
        etcd.put(put("key", name)).await.unwrap();
    }
    cluster.kill(0);
    fs::remove_file(cluster.path("0.log")).unwrap();
    let refusal = refusal_of(&mut cluster, "", "--name c").await;
    assert!(refusal.contains("add --data-dir default.synod"), "{refusal}");
}

#[tokio::test]
async fn it_starts_from_the_configuration_file_of_etcd_and_not_without_it() {
    let mut cluster = Cluster::empty(1, &[]);
    let refusal = refusal_of(&mut cluster, "ETCD_CONFIG_FILE=etcd.yml", "").await;
    assert!(refusal.contains("ETCD_CONFIG_FILE etcd.yml: cannot read it"), "{refusal}");
    assert!(!cluster.path("default.synod").exists());

    let file = format!("data-dir: elsewhere\nlisten-client-urls: {}\n", cluster.url(0));
    fs::write(cluster.path("etcd.yml"), file).unwrap();
    spawn(&mut cluster, "ETCD_CONFIG_FILE=etcd.yml", "");
    cluster.client(0).await;
    assert!(cluster.path("elsewhere/etcd").exists() && !cluster.path("default.synod").exists());
}

#[tokio::test]
async fn no_store_is_founded_in_the_folder_of_an_etcd_whose_log_is_elsewhere() {
    let mut cluster = Cluster::empty(1, &[]);
    // With --wal-dir, etcd has no `member/wal`.
    fs::create_dir_all(cluster.path("old/member/snap")).unwrap();
    fs::write(cluster.path("old/member/snap/db"), "keys").unwrap();
    let refusal = refusal_of(&mut cluster, "", "--data-dir old").await;
    assert!(refusal.contains("has the data of etcd"), "{refusal}");
    assert_eq!(fs::read_dir(cluster.path("old")).unwrap().count(), 1);
}

#[tokio::test]
async fn node_creates_nothing_in_the_folder_of_etcd() {
    let mut cluster = Cluster::empty(1, &[]);
    cluster.init(&[]);
    fs::create_dir_all(cluster.path("old/member/snap")).unwrap();
    let refusal = refusal_of(&mut cluster, "", "node n1 --join --data old").await;
    assert!(refusal.contains("has the data of etcd"), "{refusal}");
    assert_eq!(fs::read_dir(cluster.path("old")).unwrap().count(), 1);
}

#[tokio::test]
async fn it_starts_from_a_template_and_tells_systemd_when_it_serves() {
    let mut cluster = Cluster::empty(1, &[]);
    let systemd = UnixDatagram::bind(cluster.path("notify")).unwrap();
    systemd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let port = cluster.port;
    let variables = format!(
        "NOTIFY_SOCKET=notify ETCD_CERT_FILE= ETCD_DATA_DIR= ETCD_AUTO_COMPACTION_MODE= ETCD_CLIENT_CERT_AUTH=False \
         ETCD_AUTO_COMPACTION_RETENTION=.5h ETCD_LISTEN_CLIENT_URLS=http://localhost:{port}"
    );
    spawn(&mut cluster, &variables, "-name default");
    let mut message = [0; 64];
    let length = systemd.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1\n");
    let url = cluster.url(0);
    assert_eq!(http(&url, "GET /health", "").await.0, 200);
    if TcpListener::bind("[::1]:0").is_ok() {
        TcpStream::connect(("::1", port)).unwrap();
    }

    // kubeadm 1.34 demands 3.5.24.
    let version = http(&url, "GET /version", "").await.1;
    let patch = version["etcdserver"].as_str().unwrap().strip_prefix("3.5.").unwrap();
    assert!(patch.parse::<u32>().unwrap() >= 24);

    // At this error, etcd's clients go on without their password.
    let etcd = cluster.client(0).await;
    let refusal =
        etcd.0.call::<Empty>("etcdserverpb.Auth/Authenticate", &Empty {}).await.unwrap_err();
    assert_eq!(refusal, Status::new(PRECONDITION, "etcdserver: authentication is not enabled"));
    let answer =
        http(&url, "POST /v3/auth/authenticate", r#"{"name": "a", "password": "b"}"#).await;
    assert_eq!(answer.1["message"], *refusal.message);
}

#[tokio::test]
async fn the_version_is_an_option_and_localhost_may_stand_beside_its_address() {
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0);
    let urls = format!("http://localhost:{},{url}", cluster.port);
    spawn(&mut cluster, "", &format!("--advertise-version 3.6.4 --listen-client-urls {urls}"));
    assert_eq!(cluster.client(0).await.status().await.unwrap().version, "3.6.4");
    let version = http(&url, "GET /version", "").await.1;
    assert_eq!(
        (&version["etcdserver"], &version["etcdcluster"]),
        (&"3.6.4".into(), &"3.6.0".into())
    );
}

#[test]
fn import_names_a_misspelt_variable() {
    let mut command = std::process::Command::new(PROGRAM);
    let output = command.arg("import").env("SYNOD_CONFG", "cluster.toml").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("did you mean SYNOD_CONFIG?"));
}

#[test]
fn the_manual_page_has_the_options_of_both_programs() {
    let cluster = Cluster::empty(1, &[]);
    cluster.must(&["manpages", "man1"]);
    let page = fs::read_to_string(cluster.path("man1/synod-etcd.1")).unwrap().replace("\\-", "-");
    for words in [".TH synod-etcd 1", "--data-dir", "--tls-min-version", "--initial-cluster-token"]
    {
        assert!(page.contains(words), "{words}");
    }
}

#[tokio::test]
async fn all_addresses_of_ipv4_stand_for_those_of_ipv6_too() {
    let twin = |url: &str| ipv6_twin(&url.parse().unwrap()).map(|address| address.to_string());
    assert_eq!(twin("http://0.0.0.0:2379").unwrap(), "[::]:2379");
    assert_eq!(twin("http://127.0.0.1:2379"), None);

    let mut cluster = Cluster::empty(1, &[]);
    let port = cluster.port;
    spawn(&mut cluster, "", &format!("--listen-client-urls http://0.0.0.0:{port}"));
    cluster.client(0).await;
    if TcpListener::bind("[::1]:0").is_ok() {
        let over_ipv6: Url = format!("http://[::1]:{port}").parse().unwrap();
        assert_eq!(http(&over_ipv6, "GET /health", "").await.0, 200);
    }
}

#[test]
fn a_start_that_fails_names_the_misspelt_variable() {
    let mut command = std::process::Command::new(PROGRAM);
    command.args(["node", "n1", "--listen-client-urls", "https://127.0.0.1:0"]);
    let output = command.env("ETCD_CERTFILE", "a").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("needs --cert-file") && said.contains("mean ETCD_CERT_FILE?"), "{said}");
}
