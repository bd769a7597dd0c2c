//! A member starts in a folder that etcd's tool has restored. `.ci/etcd/kubeadm` has the tool itself.

use std::fs;

use fastrand::Rng;
use prost::Message;
use serde_json::json;
use synod_etcd::api::*;
use synod_etcd::database::restored::*;

use crate::common::cluster::*;
use crate::common::users::CHEAP_PASSWORDS;
use crate::common::*;
use crate::decoders::{rounds, spoil};

fn record(kind: i64, data: impl Message) -> Vec<u8> {
    let mut record = Record { kind, data: data.encode_to_vec().into() }.encode_to_vec();
    let length = record.len() as u64;
    record.resize(record.len().next_multiple_of(8), 0);
    let padding = record.len() as u64 - length;
    let head = if padding == 0 { length } else { length | (0x80 | padding) << 56 };
    [&head.to_le_bytes()[..], &record].concat()
}

/// Returns the records that `etcdutl snapshot restore` writes for this member.
fn records(urls: &[String], own: usize) -> Vec<Vec<u8>> {
    let mut records = vec![record(1, Metadata { member_id: own as u64 + 1, cluster_id: 7 })];
    for (n, url) in urls.iter().enumerate() {
        let json = json!({"name": peer_name(n), "peerURLs": [url]}).to_string().into();
        let data = Addition { member_id: n as u64 + 1, json }.encode_to_vec().into();
        records.push(record(2, Entry { term: 1, data }));
    }
    records
        .extend([record(3, State { term: 1 }), record(5, Snapshot { index: urls.len() as u64 })]);
    records
}

fn log(records: &[Vec<u8>]) -> Vec<u8> {
    [records.concat(), vec![0; 64]].concat()
}

fn restore(cluster: &Cluster, n: usize, records: &[Vec<u8>], snapshot: &[u8]) {
    let member = cluster.data_dir(n).join("member");
    for (file, bytes) in
        [("wal/0-0.wal", &log(records)[..]), ("snap/db", &snapshot[..snapshot.len() - 32])]
    {
        fs::create_dir_all(member.join(file).parent().unwrap()).unwrap();
        fs::write(member.join(file), bytes).unwrap();
    }
}

/// Restores a snapshot into the folder of the first member, for a cluster of one.
pub fn restore_alone(cluster: &Cluster, snapshot: &[u8]) {
    restore(cluster, 0, &records(&[cluster.peer_url(0)], 0), snapshot);
}

#[tokio::test]
async fn founders_import_the_same_snapshot_once_and_refuse_any_other() {
    let source = Cluster::start(1, &[]).await;
    let etcd = source.client(0).await;
    let older = etcd.snapshot().await.unwrap();
    etcd.put(put("a", "1")).await.unwrap();
    let snapshot = etcd.snapshot().await.unwrap();

    let mut cluster = Cluster::empty(2, &[]).for_peers();
    let urls = [0, 1].map(|n| cluster.peer_url(n));
    restore(&cluster, 0, &records(&urls, 0), &snapshot);
    cluster.run_among(0, &[], &[]);
    cluster.log_with(0, "serves etcd's API").await;

    let has_run = [records(&urls, 1), vec![record(3, State { term: 2 })]].concat();
    for (records, snapshot, words) in [
        (&has_run, &snapshot, "has the data of etcd"),
        (&records(&urls, 1), &older, "restore the same snapshot for all founders"),
    ] {
        restore(&cluster, 1, records, snapshot);
        cluster.run_among(1, &[], &[]);
        assert_eq!(cluster.exit_code(1).await, Some(2));
        assert!(cluster.log(1).contains(words), "{}", cluster.log(1));
    }

    restore(&cluster, 1, &records(&urls, 1), &snapshot);
    cluster.run_among(1, &[], &[]);
    let written = cluster.client(1).await.put(put("b", "2")).await.unwrap();
    assert_eq!(revision(&written.header), 3);
    cluster.run_among(1, &[], &[]);
    assert_eq!(cluster.client(1).await.range(get_all()).await.unwrap().count, 2);
    let database = fs::read(cluster.data_dir(1).join("member.old-1/snap/db")).unwrap();
    assert!(database == snapshot[..snapshot.len() - 32], "etcd's files have changed");
}

/// etcd has had these bugs: 6361 and 7834 for a member that joins a restored cluster, 9629 and 13134 for the tokens at a
/// new member, 21694 for the update of a learner, 14070 and 20757 for a promotion at a follower with users, and 18347 for
/// a promotion that a restart undoes.
#[tokio::test]
async fn a_restored_member_with_users_grows_into_a_cluster() {
    let source = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let etcd = source.client(0).await;
    etcd.put(PutRequest { lease: etcd.lease(600).await, ..put("a", "1") }).await.unwrap();
    let snapshot = etcd.enable_users().await.snapshot().await.unwrap();

    let mut cluster = Cluster::empty(2, &[]).for_peers();
    restore_alone(&cluster, &snapshot);
    cluster.run_among(0, &[], &[]);
    let anonymous = cluster.client(0).await;
    let root = anonymous.log_in("root").await.unwrap();
    let add = MemberAddRequest { peer_urls: vec![cluster.peer_url(5)], is_learner: true };
    let id = root.add_member(add).await.unwrap().member.unwrap().id;
    let update = MemberUpdateRequest { id, peer_urls: vec![cluster.peer_url(1)] };
    assert!(root.update_member(update.clone()).await.unwrap().members[1].is_learner);

    cluster.run(1, &[EXISTING]);
    let follower = cluster.client(1).await.with_token(root.token());
    let last_member = async || root.members(default()).await.unwrap().members.pop();
    eventually("it has joined", async || last_member().await.filter(|it| !it.name.is_empty()))
        .await;
    assert!(follower.update_member(update).await.unwrap().members[1].is_learner);
    eventually("a promotion", async || follower.promote_member(MemberId { id }).await.ok()).await;

    cluster.kill(0);
    cluster.run_among(1, &[], &[]);
    cluster.run_among(0, &[], &[]);
    let second = cluster.client(1).await.with_token(root.token());
    assert_ne!(second.range(get("a")).await.unwrap().kvs[0].lease, 0);
    assert!(!second.status().await.unwrap().is_learner);
}

#[test]
fn only_a_whole_log_of_a_restore_counts() {
    let records = records(&["http://a:1".into(), "http://b:1".into()], 1);
    let whole = log(&records);
    assert_eq!(Restored::parse(&whole).unwrap().name, peer_name(1));
    for count in 0..records.len() {
        assert!(Restored::parse(&log(&records[..count])).is_none(), "{count} records");
    }
    let write = record(2, Entry { term: 2, data: default() });
    assert!(Restored::parse(&log(&[records, vec![write]].concat())).is_none());

    let mut random = Rng::with_seed(1);
    let parsed = (0..rounds()).filter_map(|_| Restored::parse(&spoil(whole.clone(), &mut random)));
    assert!(parsed.inspect(|it| assert!(!it.members.0[&it.name].is_empty())).count() > 0);
}
