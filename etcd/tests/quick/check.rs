//! The command `check` says what would go wrong in the switch.

use std::fs;
use std::thread;

use serde_json::Value;

use crate::common::certificates::Holder;
use crate::common::cluster::*;
use crate::common::put;

/// Returns the problems, of which the exit code tells too.
fn problems(cluster: &Cluster, arguments: &str) -> Vec<String> {
    let line = format!("check --json {arguments}");
    let output = cluster.output(&line.split_whitespace().collect::<Vec<_>>());
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let rows =
        report["checks"].as_array().unwrap().iter().filter(|row| row["verdict"] == "problem");
    let problems: Vec<_> = rows.map(|row| row["text"].as_str().unwrap().to_owned()).collect();
    assert_eq!(output.status.code(), Some((!problems.is_empty()).into()), "{report}");
    problems
}

#[tokio::test]
async fn each_problem_is_named_and_nothing_is_created() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    etcd.put(put("a", [0; 100_000])).await.unwrap();
    let snapshot = etcd.snapshot().await.unwrap();
    let root = Holder::root("root");
    let own = root.issue_for("own", &["192.0.2.1"]);
    fs::write(cluster.path("own"), own.pem + &own.key.serialize_pem()).unwrap();
    fs::write(cluster.path("root"), root.pem).unwrap();
    fs::write(cluster.path("whole.db"), &snapshot).unwrap();
    fs::write(cluster.path("cut.db"), &snapshot[..snapshot.len() / 2]).unwrap();

    assert_eq!(problems(&cluster, "--from whole.db --data-dir new --metrics extensive"), [""; 0]);
    let peers = "--name a --initial-cluster a=https://127.0.0.1:1,b=https://127.0.0.1:2 --peer-cert-file own \
                 --peer-key-file own --peer-trusted-ca-file root";
    let moved = "--name a --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:2 --initial-cluster-state existing \
                 --initial-advertise-peer-urls http://127.0.0.1:3";
    for (arguments, words) in [
        ("--from whole.db --quota-backend-bytes 100000", "set --quota-backend-bytes 262144"),
        ("--from cut.db", "cut short"),
        ("--from root", "no file of `etcdctl snapshot save`"),
        ("--discovery-srv example.org", "is refused"),
        ("--max-txn-ops many", "take a whole number"),
        ("--listen-client-urls https://a:1 --cert-file root --key-file own", "another certificate"),
        ("--name c --initial-cluster a=http://a:1", "--initial-cluster lacks \"c\""),
        (moved, "the others will look for \"a\" at http://127.0.0.1:1"),
        (peers, "the others would refuse this member at 127.0.0.1"),
    ] {
        let found = problems(&cluster, arguments);
        assert!(matches!(&found[..], [only] if only.contains(words)), "{arguments}: {found:?}");
    }
    assert!(!cluster.path("new").exists() && !cluster.path("a.etcd").exists());
}

#[test]
fn udp_must_pass_in_both_directions() {
    let cluster = Cluster::empty(3, &[]);
    let [a, b, nowhere] = [0, 1, 2].map(|n| cluster.peer_url(n));
    let check = |name: &str, own: &str, list: [&str; 2], wait: u32| {
        let list = format!("--initial-cluster a={},b={}", list[0], list[1]);
        problems(&cluster, &format!("--name {name} --listen-peer-urls {own} {list} --wait {wait}"))
            .concat()
    };
    let both = |b_for_a: &str, wait| {
        thread::scope(|scope| {
            let at_b = scope.spawn(|| check("b", &b, [&a, &b], wait));
            [check("a", &a, [&a, b_for_a], wait), at_b.join().unwrap()]
        })
    };
    assert_eq!(both(&b, 60), ["", ""]);
    let [at_a, at_b] = both(&nowhere, 5);
    assert!(
        at_a.contains("hears nothing from here") && at_b.contains("is not heard"),
        "{at_a} {at_b}"
    );
}
