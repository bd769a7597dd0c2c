//! An import from a store that changes meanwhile.

use std::process::Output;

use synod_etcd::api::*;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;

use crate::common::cluster::*;
use crate::common::*;

/// Imports through a relay that holds back the source's first keys until `change` is done.
async fn import_around(
    change: impl Future,
    source: &Cluster,
    target: &Cluster,
    more: &[&str],
) -> Output {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};

    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", relay.local_addr().unwrap());
    let mut import = std::process::Command::new(PROGRAM);
    import.args(["import", "--json", "--from", &url]).args(more);
    import.arg("--config").arg(target.path("c/cluster.toml"));
    let import = spawn_blocking(move || import.output().unwrap());
    let (mut from_importer, mut to_importer) = relay.accept().await.unwrap().0.into_split();
    let socket = TcpStream::connect(("127.0.0.1", source.port)).await.unwrap();
    let (mut from_source, mut to_source) = socket.into_split();
    tokio::spawn(async move { copy(&mut from_importer, &mut to_source).await });
    // The key may come in two reads.
    let (mut bytes, mut relayed) = (Vec::new(), 0);
    while !bytes.windows(5).any(|window| window == b"plain") {
        to_importer.write_all(&bytes[relayed..]).await.unwrap();
        relayed = bytes.len();
        let read = from_source.read_buf(&mut bytes).await.unwrap();
        assert!(read > 0, "the import has ended early: {:?}", import.await);
    }
    change.await;
    to_importer.write_all(&bytes[relayed..]).await.unwrap();
    tokio::spawn(async move { copy(&mut from_source, &mut to_importer).await });
    import.await.unwrap()
}

fn assert_names(key: &str, output: &Output) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(4), "{error}");
    assert!(error.contains(&format!("has changed {key} during the import")), "{error}");
}

#[tokio::test]
async fn an_import_fails_if_a_client_writes_but_not_if_a_lease_ends() {
    let (source, target) = tokio::join!(Cluster::start(1, &[]), Cluster::start(1, &[]));
    let etcd = source.client(0).await;
    let lease = etcd.lease(600).await;
    for (key, lease) in [("plain", 0), ("leased", lease), ("lock", lease)] {
        etcd.put(PutRequest { lease, ..put(key, "") }).await.unwrap();
    }
    let delete = |key| etcd.delete(DeleteRangeRequest { key: bytes(key), ..default() });
    assert_names("new", &import_around(etcd.put(put("new", "")), &source, &target, &[]).await);
    assert_names("new", &import_around(delete("new"), &source, &target, &[]).await);
    assert_names("lock", &import_around(delete("lock"), &source, &target, &[]).await);
    assert_eq!(target.client(0).await.range(get_all()).await, Err(status::IMPORTING));

    let ended = import_around(etcd.revoke(LeaseId { id: lease }), &source, &target, &[]).await;
    assert_eq!(ended.stdout, b"{\"keys\":2,\"leases\":1,\"revision\":9}\n", "{ended:?}");
}

#[tokio::test]
async fn a_rehearsal_may_ignore_writes() {
    let (source, target) = tokio::join!(Cluster::start(1, &[]), Cluster::start(1, &[]));
    let etcd = source.client(0).await;
    etcd.put(put("plain", "")).await.unwrap();
    let write = etcd.put(put("new", ""));
    let output = import_around(write, &source, &target, &["--ignore-writes"]).await;
    assert_eq!(output.stdout, b"{\"keys\":1,\"leases\":0,\"revision\":4}\n", "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("lacks the last 1 revisions"));
}
