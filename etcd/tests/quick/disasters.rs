//! A member serves only the data that its operator means. `.ci/etcd/disasters` has the same procedures beside etcd.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use synod_etcd::api::*;
use synod_etcd::data_dir::{DataDir, InUse, store_with_peers};
use synod_etcd::database;

use crate::common::cluster::*;
use crate::common::*;
use crate::restored::restore_alone;

const FORCE: &str = "--force-new-cluster";

async fn keys(etcd: &Etcd) -> Vec<String> {
    let all = eventually("a read", async || etcd.range(get_all()).await.ok()).await;
    all.kvs.iter().map(|it| String::from_utf8_lossy(&it.key).into_owned()).collect()
}

async fn add(cluster: &Cluster, at: usize, n: usize) {
    let request = MemberAddRequest { peer_urls: vec![cluster.peer_url(n)], is_learner: false };
    cluster.client(at).await.add_member(request).await.unwrap();
}

/// Returns a cluster that its first member has founded alone, as kubeadm's is. It has the key `a`.
async fn grown(size: usize) -> Cluster {
    let mut cluster = Cluster::empty(size, &[]).for_peers();
    cluster.run_among(0, &[0], &[]);
    cluster.client(0).await.put(put("a", "")).await.unwrap();
    for n in 1..size {
        add(&cluster, 0, n).await;
        cluster.run(n, &[EXISTING]);
        cluster.log_with(n, "ready for clients").await;
    }
    cluster
}

#[tokio::test]
async fn the_first_member_serves_no_empty_store_after_it_has_lost_its_disk() {
    let mut cluster = grown(3).await;
    let id = cluster.client(0).await.status().await.unwrap().header.unwrap().member_id;
    cluster.wipe(0);
    fs::remove_file(cluster.path("0.log")).unwrap();
    cluster.run_among(0, &[0], &[]);
    assert_eq!(cluster.exit_code(0).await, Some(2));
    let log = cluster.log(0);
    assert!(log.contains("has lost its disk") && !log.contains("ready for clients"), "{log}");

    // A supervisor starts it again between the two steps, when nobody calls it.
    let etcd = cluster.client(1).await;
    eventually("a removal", async || etcd.remove_member(MemberId { id }).await.ok()).await;
    cluster.run_among(0, &[0], &[]);
    assert_eq!(cluster.exit_code(0).await, Some(2));
    let command = format!("member add {} --peer-urls {}", peer_name(0), cluster.peer_url(0));
    assert!(cluster.log(0).trim_end().ends_with(&command), "{}", cluster.log(0));

    add(&cluster, 1, 0).await;
    cluster.run_among(0, &[0], &[]);
    assert_eq!(keys(&cluster.client(0).await).await, ["a"]);
}

#[tokio::test]
async fn a_lone_founder_stops_when_its_cluster_returns_and_force_keeps_its_store() {
    let mut cluster = grown(2).await;
    cluster.kill(1);
    cluster.wipe(0);
    cluster.run_among(0, &[0], &[]);
    cluster.client(0).await.put(put("new", "")).await.unwrap();
    cluster.run(1, &[EXISTING]);
    assert_eq!(cluster.exit_code(0).await, Some(2));
    assert!(cluster.log(0).contains("keep this store with --force-new-cluster"));

    cluster.run_among(0, &[0], &[FORCE]);
    cluster.log_with(1, "belongs to another cluster").await;
    assert_eq!(keys(&cluster.client(0).await).await, ["new"]);
}

#[tokio::test]
async fn a_forced_member_leaves_its_cluster_with_its_data_and_a_higher_revision() {
    let mut cluster = Cluster::of_peers(3, &[]).await;
    let old = cluster.client(0).await;
    add(&cluster, 0, 5).await;
    let seen = revision(&old.put(put("a", "")).await.unwrap().header);
    // The acceptor of a member that is not in the fastest quorum votes a moment later.
    cluster.kill(1);
    eventually("the third member votes", async || old.put(put("b", "")).await.ok()).await;
    cluster.run(1, &[]);

    cluster.run_among(2, &[2], &[FORCE]);
    let forced = cluster.client(2).await;
    assert_eq!(keys(&forced).await, ["a", "b"]);
    assert_eq!(forced.members(default()).await.unwrap().members.len(), 1);
    let deleted = forced.delete(DeleteRangeRequest { key: "a".into(), ..default() }).await;
    let after = revision(&deleted.unwrap().header);
    assert!(after > seen + 1_000_000_000, "{after}");
    assert_eq!(keys(&old).await, ["a", "b"]);

    // The flag is left in place.
    cluster.run_among(2, &[2], &[FORCE]);
    let all = cluster.client(2).await.range(get_all()).await.unwrap();
    assert_eq!((all.count, revision(&all.header)), (1, after));
}

#[tokio::test]
async fn a_survivor_that_has_restarted_gives_a_marked_snapshot_with_its_writes() {
    let mut cluster = Cluster::of_peers(2, &[]).await;
    let etcd = cluster.client(0).await;
    etcd.put(put("a", "")).await.unwrap();
    fs::write(cluster.path("current.db"), etcd.snapshot().await.unwrap()).unwrap();
    assert!(!database::may_be_stale(&cluster.path("current.db")));

    cluster.kill(1);
    cluster.run(0, &[]);
    let connect = async || synod_etcd::client::Client::connect(&cluster.url(0), None).await.ok();
    let survivor = Etcd(eventually("it listens", connect).await);
    fs::write(cluster.path("stale.db"), survivor.snapshot().await.unwrap()).unwrap();
    let said = cluster.must(&["init", "c", "--members", "1", "--from", "stale.db"]);
    assert!(said.contains(database::STALE), "{said}");
    let machine = database::load_file(&cluster.path("stale.db"), |_| {}).unwrap().unwrap();
    assert_eq!(machine.view_as::<synod_etcd::store::Store>().unwrap().keys.revision, 2);

    let log = cluster.log_with(0, "does not take part yet").await;
    assert!(log.contains(FORCE) && !log.contains("`without`"), "{log}");
}

#[tokio::test]
async fn a_snapshot_that_is_moved_into_the_folder_is_served_and_the_old_store_is_kept() {
    for has_peers in [true, false] {
        let mut cluster = Cluster::empty(1, &[]).for_peers();
        let data_dir = cluster.data_dir(0);
        let mut line =
            format!("--data-dir={} --listen-client-urls={}", data_dir.display(), cluster.url(0));
        if has_peers {
            line += &format!(" --listen-peer-urls={}", cluster.peer_url(0));
        }
        cluster.spawn(0, PROGRAM, &Vec::from_iter(line.split(' ')));
        let etcd = cluster.client(0).await;
        etcd.put(put("saved", "")).await.unwrap();
        let snapshot = etcd.snapshot().await.unwrap();
        etcd.put(put("later", "")).await.unwrap();
        cluster.kill(0);

        // etcd needs a folder here.
        assert!(data_dir.join("member").is_file());
        fs::remove_file(data_dir.join("member")).unwrap();
        restore_alone(&cluster, &snapshot);
        cluster.run_among(0, &[0], &[]);
        let etcd = cluster.client(0).await;
        assert_eq!(keys(&etcd).await, ["saved"]);
        assert!(data_dir.join(if has_peers { "synod.old-1" } else { "etcd.old-1" }).is_dir());

        etcd.put(put("then", "")).await.unwrap();
        cluster.run_among(0, &[0], &[]);
        assert_eq!(keys(&cluster.client(0).await).await, ["saved", "then"]);
    }
}

/// 0.1.4 has left the restored folder beside the store, and has ignored later ones.
#[tokio::test]
async fn no_snapshot_is_imported_into_a_folder_that_has_never_had_the_guard() {
    let source = Cluster::start(1, &[]).await;
    let snapshot = source.client(0).await.snapshot().await.unwrap();
    let mut cluster = Cluster::empty(1, &[]).for_peers();
    restore_alone(&cluster, &snapshot);
    cluster.run_among(0, &[], &[]);
    cluster.client(0).await.put(put("a", "")).await.unwrap();
    cluster.kill(0);
    let data_dir = cluster.data_dir(0);
    fs::remove_file(data_dir.join("synod/guarded")).unwrap();
    fs::remove_file(data_dir.join("member")).unwrap();
    fs::rename(data_dir.join("member.old-1"), data_dir.join("member")).unwrap();

    let database = File::open(data_dir.join("member/snap/db")).unwrap();
    let imported = database.metadata().unwrap().modified().unwrap();
    database.set_modified(SystemTime::now() + Duration::from_secs(1)).unwrap();
    cluster.run_among(0, &[], &[]);
    assert_eq!(cluster.exit_code(0).await, Some(2));
    assert!(cluster.log(0).contains("has another one of etcd"), "{}", cluster.log(0));

    database.set_modified(imported).unwrap();
    cluster.run_among(0, &[], &[]);
    assert_eq!(keys(&cluster.client(0).await).await, ["a"]);
    assert!(data_dir.join("member").is_file());
}

#[test]
fn a_crash_leaves_the_old_store_or_the_whole_new_one() {
    // The entries of the folder at each step of a replacement, and the one that is then the store.
    for (entries, expected) in [
        (&["synod", "synod.unfinished"][..], "synod"),
        (&["synod", "synod.new"], "synod.new"),
        (&["synod.old-1", "synod.new"], "synod.new"),
    ] {
        let folder = tempfile::TempDir::new().unwrap();
        for entry in entries {
            fs::create_dir(folder.path().join(entry)).unwrap();
            fs::write(folder.path().join(entry).join("was"), entry).unwrap();
        }
        let _data_dir = DataDir::open(folder.path()).unwrap();
        let was = fs::read_to_string(store_with_peers(folder.path()).path().join("was"));
        assert_eq!(was.unwrap(), expected);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "something is deleted");
        assert!(DataDir::open(folder.path()).unwrap_err().is::<InUse>());
    }
}

#[tokio::test]
async fn the_operators_keys_outlast_a_start_and_a_forced_one() {
    let mut cluster = grown(2).await;
    let folder = cluster.data_dir(0).join("synod");
    cluster.must(&["auth", "init", "--config", folder.join("cluster.toml").to_str().unwrap()]);
    let keys = fs::read(folder.join("cluster.keys")).unwrap();
    fs::copy(folder.join("cluster.keys"), cluster.data_dir(1).join("synod/cluster.keys")).unwrap();
    cluster.run(1, &[]);
    for more in [&[][..], &[FORCE]] {
        cluster.run(0, more);
        cluster.client(0).await;
        assert!(fs::read(folder.join("cluster.keys")).unwrap() == keys, "{more:?}");
    }
}

#[tokio::test]
async fn members_are_called_by_the_operators_names_and_get_advice_that_they_take() {
    let mut cluster = grown(3).await;
    let file = format!("{}.etcd/synod/cluster.toml", peer_name(0));
    for command in ["status", "status --json", "member list"] {
        let arguments: Vec<&str> = command.split(' ').chain(["--config", &file]).collect();
        eventually(command, async || {
            let said = String::from_utf8(cluster.output(&arguments).stdout).unwrap();
            let has_all = (0..3).all(|n| said.contains(&peer_name(n)));
            (has_all && !said.contains("127-0-0-1") && !said.contains("example-org")).then_some(())
        })
        .await;
    }

    let id = cluster.client(2).await.status().await.unwrap().header.unwrap().member_id;
    cluster.client(0).await.remove_member(MemberId { id }).await.unwrap();
    assert_eq!(cluster.exit_code(2).await, Some(4));
    let log = cluster.log(2);
    let last = log.lines().last().unwrap();
    assert!(last.contains(&peer_name(2)) && last.contains("was removed from the cluster"), "{log}");
    assert!(
        last.contains("etcdctl") && !log.contains("--join") && !log.contains("synod member"),
        "{log}"
    );
}
