//! Moves a store from etcd to synod-etcd and back, by snapshots. `SYNOD_MEGABYTES` sets its size, and `SYNOD_SEED` its
//! history.

use std::fs;
use std::process::Command;
use std::time::Instant;

use prost::Message as _;
use synod_etcd::api::*;

use crate::common::cluster::*;
use crate::common::draw::Draw;
use crate::common::users::{CHEAP_PASSWORDS, permission};
use crate::common::*;
use crate::setting;

const ETCD_OPTIONS: [&str; 3] =
    [CHEAP_PASSWORDS, "--unsafe-no-fsync", "--quota-backend-bytes=8000000000"];

fn must_run(cluster: &Cluster, line: &str) {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    let output = command.args(words).current_dir(cluster.path("")).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn save_snapshot(from: &Cluster, to: &Cluster) {
    must_run(
        to,
        &format!("etcdctl --endpoints {} --user root:root snapshot save store.db", from.url(0)),
    );
    must_run(to, "etcdutl snapshot status store.db");
}

/// Makes random changes, and compacts in the middle of them. Returns the compacted revision.
async fn change_randomly(root: &Etcd, draw: &mut Draw) -> i64 {
    let mut compacted = 0;
    for step in 0..2000 {
        let id = draw.lease();
        let _ = match draw.random.u8(..20) {
            0 => root.revoke(LeaseId { id }).await.map(drop),
            1..4 => root.grant(LeaseGrantRequest { ttl: 9000 + id, id }).await.map(drop),
            4..7 => {
                let range_end = bytes(if draw.one_in(2) { "" } else { "f" });
                root.delete(DeleteRangeRequest { range_end, ..draw.delete() }).await.map(drop)
            }
            _ => root.put(draw.put()).await.map(drop),
        };
        if step == 1500 {
            let puts = ["a", "b"].map(|key| put(key, "at the compacted revision").into()).into();
            compacted = revision(
                &root.txn(TxnRequest { success: puts, ..default() }).await.unwrap().header,
            );
            root.compact(CompactionRequest { revision: compacted, physical: false }).await.unwrap();
        }
    }
    compacted
}

/// Returns a line for each answer that the store gives. Large answers are given by their checksums.
async fn answers(cluster: &Cluster, compacted: i64) -> Vec<String> {
    let anonymous = cluster.client(0).await;
    let root = anonymous.log_in("root").await.unwrap();
    let alice = anonymous.log_in("alice").await.unwrap();
    let newest = revision(&root.range(get("a")).await.unwrap().header);
    let mut lines = vec![format!("revision {newest}")];
    for client in [&anonymous, &alice] {
        for key in ["a", "c"] {
            lines.push(format!("{key}: {:?}", client.range(get(key)).await.map(|found| found.kvs)));
        }
    }
    for revision in compacted - 1..=newest {
        let small_keys = RangeRequest { range_end: bytes("f"), revision, ..get("a") };
        lines
            .push(format!("{revision}: {:?}", root.range(small_keys).await.map(|found| found.kvs)));
    }
    let mut page = RangeRequest { limit: 2000, ..get_all() };
    while let kvs = root.range(page.clone()).await.unwrap().kvs
        && let Some(last) = kvs.last()
    {
        page.key = [&last.key[..], b"\0"].concat().into();
        let checksum = crc32fast::hash(&RangeResponse { kvs, ..default() }.encode_to_vec());
        lines.push(format!("up to {:?}: {checksum}", page.key));
    }
    let mut stream =
        root.watch(WatchCreateRequest { prev_kv: true, ..all_from(compacted) }).await.unwrap();
    let mut seen = 0;
    while seen < newest {
        for event in next(&mut stream).await.events {
            seen = event.kv.as_ref().unwrap().mod_revision;
            lines.push(format!("{event:?}"));
        }
    }
    for id in [1, 2, -3, 50] {
        let mut lease = root.time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await.unwrap();
        lease.keys.sort();
        lines.push(format!(
            "lease {id}: {} {} {:?}",
            lease.ttl > 8000,
            lease.granted_ttl,
            lease.keys
        ));
    }
    let status: AuthStatusResponse = root.auth("AuthStatus", Empty {}).await.unwrap();
    let users: UserListResponse = root.auth("UserList", Empty {}).await.unwrap();
    let role: RoleGetResponse =
        root.auth("RoleGet", RoleRequest { role: "alice".into() }).await.unwrap();
    lines.push(format!("{} {:?} {:?}", status.auth_revision, users.users, role.perm));
    lines
}

fn assert_same(before: &[String], after: &[String]) {
    for (before, after) in before.iter().zip(after) {
        assert_eq!(before, after, "the old store is on the left");
    }
    assert_eq!(before.len(), after.len());
}

/// Puts values from 100 bytes to 1 MB, under keys that [`Draw`] does not have.
async fn fill(etcd: &Etcd, draw: &mut Draw, megabytes: u64) {
    let mut count = 0;
    for _ in 0..megabytes {
        let size = draw.random.choice([2100, 10_000, 10_000, 100_000, 1_000_000]).unwrap();
        let mut puts = Vec::new();
        for number in 0..(1_000_000 / size).max(100) {
            let mut value = vec![0; if number < 1_000_000 / size { size } else { 100 }];
            draw.random.fill(&mut value[..100]);
            count += 1;
            puts.push(put(&format!("fill/{count}"), value).into());
        }
        for some in puts.chunks(128) {
            etcd.txn(TxnRequest { success: some.to_vec(), ..default() }).await.unwrap();
        }
    }
}

#[tokio::test]
async fn etcd_and_synod_etcd_take_each_others_snapshots() {
    let mut draw = Draw::new(setting("SYNOD_SEED", 1));
    let megabytes = setting("SYNOD_MEGABYTES", 1000);
    let first = Cluster::of_etcd(1, &ETCD_OPTIONS).await;
    let etcd = first.client(0).await;
    fill(&etcd, &mut draw, megabytes).await;
    etcd.grant(LeaseGrantRequest { ttl: 9000, id: 50 }).await.unwrap();
    etcd.add_user("alice", &[permission(READ, "a", "b"), permission(WRITE, "c", "\0")]).await;
    let compacted = change_randomly(&etcd.enable_users().await, &mut draw).await;
    let expected = answers(&first, compacted).await;

    let mut second = Cluster::empty(1, &[CHEAP_PASSWORDS]);
    save_snapshot(&first, &second);
    drop(first);
    let began = Instant::now();
    second.init(&["--from", "store.db"]);
    second.start_all().await;
    println!("{megabytes} MB: synod-etcd serves {:.1?} after init has begun", began.elapsed());
    assert_same(&expected, &answers(&second, compacted).await);

    // The way back must also carry what synod-etcd has written itself.
    let root = second.client(0).await.log_in("root").await.unwrap();
    root.add_user("bob", &[permission(READ, "a", "")]).await;
    let compacted = change_randomly(&root, &mut draw).await;
    let expected = answers(&second, compacted).await;
    let mut third = Cluster::empty(1, &ETCD_OPTIONS).for_etcd();
    let began = Instant::now();
    save_snapshot(&second, &third);
    let sizes =
        [&second, &third].map(|it| fs::metadata(it.path("store.db")).unwrap().len() / 1_000_000);
    println!(
        "saved and checked in {:.1?}; the files of etcd and of synod-etcd have {sizes:?} MB",
        began.elapsed()
    );
    drop(second);
    let peer = third.url(8);
    must_run(
        &third,
        &format!(
            "etcdutl snapshot restore store.db --data-dir n1.etcd --name n1 \
             --initial-cluster n1={peer} --initial-advertise-peer-urls {peer}"
        ),
    );
    third.start_all().await;
    assert_same(&expected, &answers(&third, compacted).await);

    // etcd must be able to change the trees, too.
    let etcd = third.client(0).await;
    etcd.log_in("bob").await.unwrap().range(get("a")).await.unwrap();
    let root = etcd.log_in("root").await.unwrap();
    let revision = revision(&root.delete(delete_all()).await.unwrap().header);
    root.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    save_snapshot(&third, &third);
    println!("{} answers are the same", expected.len());
}
