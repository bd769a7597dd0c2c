//! Tests of keys with real members.

use std::fs;

use synod::Client;

use crate::common::{CONFIG, Cluster, Log, Member, err, wait_until};
use crate::members::Load;

fn auth(cluster: &Cluster, args: &[&str]) {
    let output = cluster.synod(&[&["auth"], args, &CONFIG].concat());
    assert!(output.status.success(), "{}", err(&output));
}

/// Returns the message of a command that is not done with these keys.
fn refusal(cluster: &Cluster, keys: &str, args: &[&str]) -> Option<String> {
    let output = cluster.synod(&[args, &CONFIG, &["--key-file", keys, "--timeout", "1"]].concat());
    (output.status.code() == Some(4)).then(|| err(&output))
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_reader_cannot_write_whatever_its_file_claims_and_a_removed_key_cannot_read() {
    let (cluster, log) = (Cluster::new("roles"), Log::new());
    let _members = cluster.start(&log);
    auth(&cluster, &["export", "reader", "reader"]);
    auth(&cluster, &["export", "writer", "writer"]);
    cluster.done(&["put", "k", "1", "--key-file", "writer"]);
    for command in [
        &["get", "k"][..],
        &["keys"],
        &["log"],
        &["member", "list"],
        &["snapshot", "save", "saved"],
    ] {
        cluster.done(&[command, &["--key-file", "reader"]].concat());
    }
    assert!(refusal(&cluster, "reader", &["put", "k", "2"]).unwrap().contains("of a writer"));
    assert!(
        refusal(&cluster, "writer", &["member", "remove", "n3"]).unwrap().contains("of a member")
    );

    let path = cluster.folder.join("reader");
    fs::write(
        &path,
        fs::read_to_string(&path).unwrap().replace("role = \"reader", "role = \"member"),
    )
    .unwrap();
    refusal(&cluster, "reader", &["put", "k", "2"]).unwrap();
    refusal(&cluster, "reader", &["member", "remove", "n3", "--force"]);
    assert_eq!(cluster.done(&["get", "k"]), "1");
    assert_eq!(cluster.config().current().epoch(), 0);

    auth(&cluster, &["remove", "writer"]);
    let is_told = |words: &String| words.contains("does not accept the key writer");
    let get = || refusal(&cluster, "writer", &["get", "k", "--log", "off"]);
    wait_until("the key is refused", || get().filter(is_told));
    let status = cluster.synod(&[&["status", "--key-file", "writer"][..], &CONFIG].concat());
    assert!(err(&status).contains("cannot tell") && status.stdout.is_empty(), "{}", err(&status));
}

#[test]
fn a_key_keeps_its_quota_when_it_is_rotated_and_a_refusal_names_it() {
    let (cluster, log) = (Cluster::new("quota"), Log::new());
    auth(&cluster, &["add", "shop", "--role", "writer", "--prefix", "sh\"p/", "--quota", "100"]);
    auth(&cluster, &["rotate", "shop", "--overlap", "1ms"]);
    auth(&cluster, &["export", "shop", "shop"]);
    let _members = cluster.start(&log);
    let put = |key| cluster.ask(&["put", key, "1", "--key-file", "shop"]);
    let refused = refusal(&cluster, "shop", &["put", "other", "1"]).unwrap();
    assert!(refused.contains("not allowed: this client may write only below 'sh"), "{refused}");
    assert!(put("sh\"p/1").status.success());
    assert!(err(&put("sh\"p/2")).contains("135 bytes, and its quota is 100"));
    assert_eq!(cluster.done(&["keys"]).lines().count(), 1);
    let member = cluster
        .synod(&[&["auth", "add", "x", "--role", "member", "--prefix", "x"][..], &CONFIG].concat());
    assert_eq!(member.status.code(), Some(2));
}

#[test]
fn a_member_does_not_start_without_the_keys_that_its_file_names() {
    let (cluster, log) = (Cluster::new("lacks-keys"), Log::new());
    let (path, away) = (cluster.folder.join("test/cluster.keys"), cluster.folder.join("away"));
    fs::rename(&path, &away).unwrap();
    fs::remove_dir_all(cluster.data("n1")).unwrap();
    let first_start = || {
        let mut node = cluster.node("n1");
        node.arg("--new");
        Member::spawn("n1", node, &log)
    };
    assert_eq!(first_start().wait(), Some(2));
    log.says("Copy cluster.keys from another member");
    log.says("delete the line key_file");
    let client = cluster.synod(&["get", "k", CONFIG[0], CONFIG[1], "--timeout", "0.01"]);
    assert!(err(&client).contains("this client has no key"), "{}", err(&client));
    fs::rename(&away, &path).unwrap();
    let _member = first_start();
    log.says("n1: acceptor at");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_running_cluster_gets_keys_and_changes_them_and_no_request_fails() {
    let (cluster, log) = (Cluster::new("keyed"), Log::new());
    let path = cluster.folder.join("test/cluster.keys");
    fs::remove_file(&path).unwrap();
    cluster.edit(|text| text.replace("key_file", "#"));
    let members = cluster.start(&log);
    (0..3).for_each(|_| drop(log.wait_for("runs without keys")));
    // Clients in a program find the keys by this line, as soon as there are any.
    cluster.edit(|text| text.replace("# = ", "key_file = "));
    let load = Load::on(&cluster);
    auth(&cluster, &["init", "--overlap", "3s"]);
    (0..3).for_each(|_| drop(log.wait_for("keys are required")));
    let text = fs::read_to_string(cluster.folder.join(CONFIG[1])).unwrap();
    let mut keyless = Client::new(&text.replace("key_file", "#").parse().unwrap()).unwrap();
    let outcome = keyless.propose(b"", std::time::Duration::from_millis(500)).unwrap();
    assert_eq!(outcome, synod::Outcome::Rejected(synod::Rejected::Unreachable));

    auth(&cluster, &["export", "writer", "old"]);
    auth(&cluster, &["rotate", "--overlap", "3s"]);
    wait_until("the old key ends", || refusal(&cluster, "old", &["get", "k"]));
    load.was_applied_once(&cluster);
    drop(members);
    fs::remove_file(&path).unwrap();
    assert!(cluster.cannot_start(&["n1", CONFIG[0], CONFIG[1]], 2).contains("has had keys"));
}
