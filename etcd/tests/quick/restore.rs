//! New clusters from a backup or from a member's disk: their revisions, and whose state they take.

use std::fs;
use std::process::Output;
use std::time::Duration;

use synod::{AnyStateMachine, Client, ClusterConfig, Member, RestoreError, StateMachine};
use synod_etcd::api::*;

use crate::common::cluster::*;
use crate::common::*;

/// Asserts that a client who has seen this revision in the old cluster cannot miss the gap. Returns the new revision.
async fn assert_goes_on_above(seen: i64, mut cluster: Cluster) -> i64 {
    cluster.start_all().await;
    let etcd = cluster.client(0).await;
    let found = etcd.range(get("saved")).await.unwrap();
    let first = revision(&found.header);
    assert!(first > seen && found.kvs[0].mod_revision == 2, "{found:?}");
    assert_eq!(revision(&etcd.put(put("new", "")).await.unwrap().header), first + 1);
    let old = etcd.range(RangeRequest { revision: seen, ..get("saved") }).await;
    assert_eq!(old, Err(status::COMPACTED));
    let mut resumed = etcd.watch(all_from(seen + 1)).await.unwrap();
    assert_eq!(next(&mut resumed).await.compact_revision, first);
    let mut anew = etcd.watch(all_from(first)).await.unwrap();
    assert_eq!(next(&mut anew).await.events[0].kv.as_ref().unwrap().key, "new");
    first
}

#[tokio::test]
async fn revisions_go_on_after_a_recovery_and_after_a_restore() {
    let mut old = Cluster::start(1, &[]).await;
    let etcd = old.client(0).await;
    etcd.put(put("saved", "")).await.unwrap();
    let saved = old.must(&["snapshot", "save", "backup", "--json"]);
    assert!(saved.contains(r#""machine":"kv","state_machine":"etcd""#), "{saved}");
    let seen = revision(&etcd.put(put("later", "")).await.unwrap().header);
    old.kill(0);
    let backup = old.path("backup").display().to_string();

    let mut kept = Cluster::empty(1, &[]);
    kept.init(&["--from", &backup, "--keep-revision"]);
    kept.start_all().await;
    assert_eq!(revision(&kept.client(0).await.range(get("saved")).await.unwrap().header), 2);

    let plain = Cluster::empty(1, &[]);
    plain.init(&["--from", &backup]);
    assert!(assert_goes_on_above(seen, plain).await > 1_000_000_000);

    let bumped = Cluster::empty(1, &[]);
    bumped.init(&["--from", &backup, "--bump-revision", "1000"]);
    let recovered = Cluster::empty(1, &[]);
    let folder = old.path("c").display().to_string();
    let port = recovered.port + 8;
    let line = format!(
        "recover c --members 1 --port {port} --config {folder}/cluster.toml --from {folder}/data/n1"
    );
    recovered.must(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(fs::read_dir(bumped.folder.path()).unwrap().count(), 1, "a file is left");
    let (bumped, recovered) =
        tokio::join!(assert_goes_on_above(seen, bumped), assert_goes_on_above(seen, recovered));
    assert_eq!(bumped, 1002);
    assert!(recovered > 1_000_000_000, "{recovered}");
}

/// Another program's state machine.
#[derive(Clone)]
struct Other<const HAS_NAME: bool>;

impl<const HAS_NAME: bool> StateMachine for Other<HAS_NAME> {
    fn name() -> Option<&'static str> {
        HAS_NAME.then_some("other")
    }

    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        b"other".to_vec()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Other)
    }
}

/// Runs this state machine, and saves its state as `backup` and as `rescued`.
fn with_backups_of(machine: impl StateMachine) -> Cluster {
    let cluster = Cluster::empty(1, &[]);
    cluster.init(&["--no-keys"]);
    let file = fs::read(cluster.path("c/cluster.toml")).unwrap();
    let config = ClusterConfig::from_bytes(&file).unwrap();
    let machine = AnyStateMachine::new(machine);
    let member = Member::start(&config, &cluster.path("c"), "n1", &machine).unwrap();
    Client::new(&config).unwrap().propose(b"", Duration::from_secs(60)).unwrap();
    cluster.must(&["snapshot", "save", "backup", "--timeout", "60"]);
    member.stop();
    let rescued = synod::Rescued::read(&config, &cluster.path("c"), "n1", &machine, false);
    rescued.unwrap().save(&config, &cluster.path("rescued")).unwrap();
    cluster
}

#[test]
fn the_backup_of_another_state_machine_is_refused_at_once() {
    for (cluster, words) in [
        (with_backups_of(Other::<true>), "state machine other, and this program runs etcd"),
        (with_backups_of(Other::<false>), "it is no whole snapshot of synod-etcd"),
    ] {
        for file in ["backup", "rescued"] {
            let Output { status, stderr, .. } = cluster.output(&["init", "new", "--from", file]);
            let error = String::from_utf8_lossy(&stderr);
            assert!(status.code() == Some(2) && error.contains(words), "{error}");
            assert!(!cluster.path("new").exists());
        }
    }
}
