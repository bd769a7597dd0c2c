//! What an operator does: start, secure, back up, recover, import.

use std::fs;
use std::time::Duration;

use synod::{ClusterConfig, SharedClient};
use synod_etcd::api::*;
use synod_etcd::client::Client;
use synod_etcd::options::Options;
use synod_etcd::store::{Command, Import};
use synod_etcd::url::Url;
use synod_etcd::{front, tls};

use crate::common::certificates::Holder;
use crate::common::cluster::*;
use crate::common::*;

#[tokio::test]
async fn without_a_command_it_is_a_durable_cluster_of_one() {
    let mut cluster = Cluster::empty(1, &[]);
    let url = cluster.url(0).to_string();
    for version in 1..=2 {
        cluster.spawn(0, PROGRAM, &["--listen-client-urls", &url]);
        let etcd = cluster.client(0).await;
        etcd.put(put("a", "")).await.unwrap();
        assert_eq!(etcd.range(get("a")).await.unwrap().kvs[0].version, version);
    }
    assert!(
        cluster
            .must(&["status", "--config", "default.synod/etcd/cluster.toml"])
            .contains("leader is n1")
    );
    let file = fs::read_to_string(cluster.path("default.synod/etcd/cluster.toml")).unwrap();
    assert!(file.contains("\nelection = 1000\nresend = 100\n"), "{file}");
    let second = cluster.output(&["--listen-client-urls", &url, "--data-dir", "other"]);
    assert!(String::from_utf8_lossy(&second.stderr).contains("cannot listen at"), "{second:?}");
}

#[test]
fn wrong_options_are_named_before_anything_is_made() {
    let cluster = Cluster::empty(1, &[]);
    fs::create_dir_all(cluster.path("real/member/wal")).unwrap();
    for (line, words) in [
        ("--listen-client-urls 127.0.0.1:1", "such as http://"),
        ("--listen-client-urls https://127.0.0.1:0", "needs --cert-file"),
        ("--listen-client-urls https://127.0.0.1:0 --cert-file no --key-file no", "cannot read no"),
        ("node n1 --auto-tls --listen-client-urls https://127.0.0.1:0", "needs --cert-file"),
        ("node n1 --log-outputs no/log", "cannot open no/log"),
        ("node n1 --auto-compaction-retention=soon", "retention soon"),
        ("--data-dir real", "synod-etcd import"),
    ] {
        let output = cluster.output(&line.split(' ').collect::<Vec<_>>());
        assert!(
            output.status.code() == Some(2)
                && String::from_utf8_lossy(&output.stderr).contains(words),
            "{line}: {output:?}"
        );
    }
    assert!(!cluster.path("default.synod").exists());
}

/// Writes NAME.ca, and NAME.crt with NAME.key, as Windows saves text. NAME.crl revokes another certificate, and
/// NAME.revoked this one.
fn certify(cluster: &Cluster, name: &str) {
    let write = |ending: &str, text: String| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        fs::write(cluster.path(&format!("{name}.{ending}")), text).unwrap();
    };
    let authority = Holder::root("authority");
    let holder = authority.issue("holder");
    write("ca", authority.pem.clone());
    write("crt", holder.pem.clone());
    write("key", holder.key.serialize_pem());
    write("crl", authority.revoke(&authority.issue("another")));
    write("revoked", authority.revoke(&holder));
}

#[tokio::test]
async fn tls_lets_in_only_trusted_clients_and_takes_new_certificates() {
    let options = "--cert-file server.crt --key-file server.key --trusted-ca-file friend.ca --client-cert-auth \
                   --client-crl-file friend.crl";
    let mut cluster = Cluster::empty(1, &options.split(' ').collect::<Vec<_>>());
    ["server", "friend", "stranger"].iter().for_each(|name| certify(&cluster, name));
    let url = Url { is_tls: true, ..cluster.url(0) };
    cluster.spawn(0, PROGRAM, &["--listen-client-urls", &url.to_string()]);
    let put_as = async |name: Option<&str>| {
        let files =
            name.map(|it| (cluster.path(&format!("{it}.crt")), cluster.path(&format!("{it}.key"))));
        let tls = tls::connector(
            &cluster.path("server.ca"),
            files.as_ref().map(|(cert, key)| (&**cert, &**key)),
        )
        .unwrap();
        Etcd(Client::connect(&url, Some(tls)).await.ok()?).put(put("a", "")).await.ok()
    };
    eventually("a friend is served", async || put_as(Some("friend")).await).await;
    assert_eq!((put_as(None).await, put_as(Some("stranger")).await), (None, None));
    assert!(fs::read_to_string(cluster.path("0.log")).unwrap().contains("TLS handshake of"));
    if let Ok(plain) = Client::connect(&cluster.url(0), None).await {
        Etcd(plain).status().await.unwrap_err();
    }
    certify(&cluster, "server");
    assert_eq!(revision(&put_as(Some("friend")).await.unwrap().header), 3);
    fs::copy(cluster.path("friend.revoked"), cluster.path("friend.crl")).unwrap();
    assert_eq!(put_as(Some("friend")).await, None);
}

/// Gives the store a history, a lease and a large value.
async fn fill(etcd: &Etcd) -> (i64, RangeResponse) {
    let lease = etcd.lease(600).await;
    for n in 0..60 {
        etcd.put(PutRequest {
            lease: lease * (n % 2),
            ..put(&format!("key{}", n % 50), vec![1; if n == 55 { 1 << 20 } else { 9 }])
        })
        .await
        .unwrap();
    }
    (lease, etcd.range(get_all()).await.unwrap())
}

async fn must_have(etcd: &Etcd, (lease, all): &(i64, RangeResponse)) {
    let found = etcd.range(get_all()).await.unwrap();
    assert!(revision(&found.header) == revision(&all.header) && found.kvs == all.kvs);
    let lease = etcd.time_to_live(LeaseTimeToLiveRequest { id: *lease, keys: true }).await.unwrap();
    assert_eq!((lease.granted_ttl, lease.keys.len()), (600, 25));
}

#[tokio::test]
async fn a_replaced_member_a_backup_and_a_recovery_have_all() {
    let mut cluster = Cluster::start(3, &[]).await;
    let filled = fill(&cluster.client(0).await).await;
    cluster.replace(1);
    must_have(&cluster.client(1).await, &filled).await;
    let hash = async |n| cluster.client(n).await.hash(HashKvRequest::default()).await.unwrap().hash;
    assert_eq!(hash(0).await, hash(1).await);

    cluster.must(&["snapshot", "save", "backup"]);
    let mut restored = Cluster::empty(1, &[]);
    restored.init(&["--keep-revision", "--from", cluster.path("backup").to_str().unwrap()]);
    restored.start_all().await;
    must_have(&restored.client(0).await, &filled).await;
    assert_eq!(
        next(&mut restored.client(0).await.watch(all_from(2)).await.unwrap()).await.events[0]
            .kv
            .as_ref()
            .unwrap()
            .key,
        "key0"
    );

    (0..3).for_each(|n| cluster.kill(n));
    let mut recovered = Cluster::empty(1, &[]);
    let (folder, port) = (cluster.path("c").display().to_string(), recovered.port + 8);
    let line = format!(
        "recover c --members 1 --port {port} --config {folder}/cluster.toml --from {folder}/data/n1"
    );
    recovered.must(&line.split(' ').collect::<Vec<_>>());
    recovered.start_all().await;
    let etcd = recovered.client(0).await;
    let header = etcd.status().await.unwrap().header;
    assert!(revision(&header) > revision(&filled.1.header));
    must_have(&etcd, &(filled.0, RangeResponse { header, ..filled.1 })).await;
}

pub async fn abandon_an_import(cluster: &Cluster) {
    let file = fs::read(cluster.path("c/cluster.toml")).unwrap();
    let mut config = ClusterConfig::from_bytes(&file).unwrap();
    config.set_key_file(&cluster.path("c/cluster.keys"));
    let keys = vec![KeyValue { key: bytes("left"), version: 1, ..default() }];
    let import = Some(Import { id: 1, begins: true, keys, ..default() });
    let (client, command) = (SharedClient::new(&config).unwrap(), Command { import, ..default() });
    let (_, reply) = front::propose(&client, &command, Duration::from_secs(60)).await.unwrap();
    reply.result().unwrap();
}

#[tokio::test]
async fn an_import_keeps_revisions_and_leases_and_needs_a_new_store() {
    let (source, target) = (Cluster::start(1, &[]).await, Cluster::start(1, &[]).await);
    let (filled, etcd) = (fill(&source.client(0).await).await, target.client(0).await);
    let mut early = etcd.watch(all_from(0)).await.unwrap();
    abandon_an_import(&target).await;
    let (code, health) = crate::services::http(&target.url(0), "GET /health", "").await;
    assert_eq!((code, &health["reason"]), (503, &"IMPORT NOT FINISHED".into()));
    assert_eq!(etcd.range(get_all()).await, Err(status::IMPORTING));
    assert_eq!(etcd.put(put("a", "")).await, Err(status::IMPORTING));
    let import = ["import", "--json", "--from", &source.url(0).to_string()];
    assert_eq!(target.must(&import), "{\"keys\":50,\"leases\":1,\"revision\":62}\n");
    let (lease, all) = filled;
    let header = Some(ResponseHeader { revision: 62, ..default() });
    must_have(&etcd, &(lease, RangeResponse { header, ..all })).await;
    assert_eq!(next(&mut etcd.watch(all_from(61)).await.unwrap()).await.compact_revision, 62);
    assert_eq!(next(&mut early).await.compact_revision, 62);
    assert_eq!(
        etcd.range(RangeRequest { revision: 60, ..get_all() }).await,
        Err(status::COMPACTED)
    );
    let again = target.output(&import);
    assert!(
        again.status.code() == Some(4)
            && String::from_utf8_lossy(&again.stderr).contains("new cluster"),
        "{again:?}"
    );
}

#[test]
fn a_retention_of_nothing_is_no_compaction() {
    use clap::{Args, FromArgMatches};
    for text in ["0", "0s", "0h"] {
        let command = Options::augment_args(clap::Command::new("test"));
        let matches = command.get_matches_from(["test", "--auto-compaction-retention", text]);
        assert_eq!(Options::from_arg_matches(&matches).unwrap().retention(), Ok(None));
    }
}
