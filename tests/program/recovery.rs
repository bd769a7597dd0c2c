//! Follows the recoveries of docs/recovery.md. Where the page shows commands, the tests run these commands.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::SystemTime;

use synod::lab::free_ports;

use crate::common::{CONFIG, Cluster, Log, Member, err, json, out, wait_until};
use crate::readme::page::blocks;

const N1: [&str; 3] = ["n1", CONFIG[0], CONFIG[1]];

/// The first block of commands under this heading of the page.
fn shown(heading: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/recovery.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    blocks(section)[0].text.to_owned()
}

/// Runs a command beside the cluster's file. A new cluster gets free ports.
fn run(cluster: &Cluster, line: &str) {
    let port = free_ports(16).unwrap()[0].to_string();
    let mut args: Vec<&str> = line.strip_prefix("synod ").unwrap().split_whitespace().collect();
    if args[0] == "init" {
        args.extend(["--port", &port]);
    }
    let output = cluster.command(&args).current_dir(cluster.folder.join("test")).output().unwrap();
    assert!(output.status.success(), "{line}: {}", err(&output));
}

/// Starts all members of a new cluster, whose state must have this colour.
fn begins_with(cluster: &Cluster, name: &str, colour: &str) {
    let (log, file) = (Log::new(), format!("test/{name}/cluster.toml"));
    let start =
        |name| Member::spawn(name, cluster.command(&["node", name, "--config", &file]), &log);
    let _members = ["n1", "n2", "n3"].map(start);
    let get = cluster.synod(&["get", "colour", "--config", &file, "--timeout", "30"]);
    assert_eq!(out(&get), colour, "{}", err(&get));
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_new_cluster_has_all_data_after_the_loss_of_one_disk_or_of_a_majority() {
    let (cluster, log) = (Cluster::new("lost-disks"), Log::new());
    let mut members = cluster.start(&log);
    cluster.put("colour", "blue");
    drop(members.pop());
    fs::remove_dir_all(cluster.data("n3")).unwrap();
    cluster.put("colour", "green");
    run(&cluster, "synod snapshot save one.snapshot");
    run(&cluster, "synod init one --from one.snapshot");
    begins_with(&cluster, "one", "green");

    cluster.put("colour", "red");
    drop(members);
    fs::remove_dir_all(cluster.data("n1")).unwrap();
    shown("A majority of disks is lost").lines().for_each(|line| run(&cluster, line));
    begins_with(&cluster, "rescue", "red");
    let file = fs::read_to_string(cluster.folder.join("test/rescue/cluster.toml")).unwrap();
    assert!(file.contains("\nelection = 1000\nresend = 100\n"), "{file}");
}

/// Rewrites the names at the end of a backup's identity with others of the same length.
fn relabel(backup: &Path, from: &str, to: &str) {
    let mut bytes = fs::read(backup).unwrap();
    let at = bytes.windows(from.len()).position(|window| window == from.as_bytes()).unwrap();
    bytes[at..at + from.len()].copy_from_slice(to.as_bytes());
    let end = bytes.len() - 32;
    let digest = blake3::hash(&bytes[..end]);
    bytes[end..].copy_from_slice(digest.as_bytes());
    fs::write(backup, bytes).unwrap();
}

#[test]
fn a_backup_names_its_state_machine_and_synod_founds_no_cluster_of_another_program() {
    let (cluster, log) = (Cluster::of("named", "1"), Log::new());
    let _member = Member::start(&cluster, "n1", &log);
    let saved = json(&cluster.ask(&["snapshot", "save", "backup", "--json"]));
    assert_eq!([&saved["machine"], &saved["state_machine"]], ["kv", "kv"]);
    let port = free_ports(2).unwrap()[0].to_string();
    let init = ["init", "new", "--members", "1", "--port", &port, "--from", "backup"];
    let must_refuse = |more: &[&str], words: &str| {
        let output = cluster.synod(&[&init, more].concat());
        assert!(output.status.code() == Some(2) && err(&output).contains(words), "{output:?}");
        assert!(!cluster.folder.join("new").exists());
    };
    must_refuse(&["--bump-revision", "5"], "would have no effect");

    let backup = cluster.folder.join("backup");
    let of_program = "machine:db\nmember program:my-db";
    relabel(&backup, "machine:kv\nmember program:synod", of_program);
    must_refuse(&[], "state machine db, and this program runs kv: use the program my-db");

    // A program without a command line of its own needs `synod init`, and then only its members start.
    relabel(&backup, of_program, "machine:of-an-embedder-s-making");
    must_refuse(&["--bump-revision", "5"], "use the program that has run the cluster");
    let founded = cluster.synod(&init);
    assert!(founded.status.success() && err(&founded).contains("of-an-embedder-s-making"));
    let error = cluster.cannot_start(&["n1", "--config", "new/cluster.toml"], 4);
    assert!(error.contains("this program runs kv") && !error.contains("damaged"), "{error}");
}

/// No member has taken part yet, and somebody has emptied a data directory.
#[test]
fn a_cluster_whose_first_start_has_failed_can_start_anew() {
    let (cluster, log) = (Cluster::new("anew"), Log::new());
    let first = Member::start(&cluster, "n1", &log);
    let second = Member::start(&cluster, "n2", &log);
    wait_until("n2 remembers the journals of n1", || {
        let peers = fs::read_to_string(cluster.data("n2/leader/peers")).ok()?;
        (peers.matches("\npeer n1/").count() == 2).then_some(())
    });
    drop(first);
    let new = |name| {
        let mut command = cluster.node(name);
        command.arg("--new");
        Member::spawn(name, command, &log)
    };
    fs::remove_dir_all(cluster.data("n1")).unwrap();
    assert_eq!(new("n1").wait(), Some(4), "n2 remembers another journal");
    drop(second);
    fs::remove_dir_all(cluster.data("")).unwrap();
    let _members = ["n1", "n2", "n3"].map(new);
    cluster.put("colour", "blue");
}

fn last_snapshot(leader: &Path) -> Option<PathBuf> {
    let files = fs::read_dir(leader).unwrap().map(|file| file.unwrap().path());
    let is_snapshot = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("snapshot-") && !name.contains('.')
    };
    files.filter(is_snapshot).max()
}

#[test]
fn a_start_says_that_it_restores_a_snapshot() {
    let (cluster, log) = (Cluster::of("restores", "1"), Log::new());
    cluster.edit(|file| file.replace("snapshot = 8388608", "snapshot = 100"));
    let member = Member::start(&cluster, "n1", &log);
    while last_snapshot(&cluster.data("n1/leader")).is_none() {
        cluster.put("colour", "blue");
    }
    drop(member);
    let _member = Member::start(&cluster, "n1", &log);
    log.says("restores the state machine from");
}

/// A full disk leaves the same traces as a power failure.
#[test]
fn a_start_after_a_torn_write_names_all_that_can_cause_one() {
    let (cluster, log) = (Cluster::of("torn", "1"), Log::new());
    let member = Member::start(&cluster, "n1", &log);
    cluster.put("colour", &"x".repeat(2000));
    drop(member);
    let journal = cluster.data("n1/acceptor/journal-00000001");
    let mut bytes = fs::read(&journal).unwrap();
    bytes[1536..1 << 16].fill(0);
    fs::write(journal, bytes).unwrap();
    let _member = Member::start(&cluster, "n1", &log);
    log.says("cut short, as by a crash, a power failure or a full disk");
}

/// The member was moved to another directory, where two files are damaged that it can do without.
#[test]
fn a_moved_and_mended_member_votes_again() {
    let (cluster, log) = (Cluster::new("mended"), Log::new());
    cluster.edit(|file| file.replace("snapshot = 8388608", "snapshot = 100"));
    let mut members = cluster.start(&log);
    while last_snapshot(&cluster.data("n1/leader")).is_none() {
        cluster.put("colour", "blue");
    }
    assert_eq!(members.remove(0).terminate(), Some(0));
    fs::rename(cluster.data("n1"), cluster.data("moved")).unwrap();
    cluster.edit(|file| file.replace("data/n1", "data/moved"));
    for (path, words) in [
        (cluster.data("moved/acceptor/peers"), "the file 'peers' is damaged"),
        (
            last_snapshot(&cluster.data("moved/leader")).unwrap(),
            "it is no snapshot, or it is damaged",
        ),
    ] {
        let mut bytes = fs::read(&path).unwrap();
        bytes[50] ^= 4;
        fs::write(&path, bytes).unwrap();
        let error = cluster.cannot_start(&N1, 4);
        assert!(error.contains(words), "{error}");
        fs::remove_file(&path).unwrap();
    }
    members.push(Member::start(&cluster, "n1", &log));
    drop(members.remove(0));
    cluster.put("colour", "red");
    assert_eq!(cluster.done(&["get", "colour"]), "red");
}

/// The primary loses its quorum, and does not notice for a minute. The others might have gone on without it.
#[test]
fn neither_a_backup_nor_a_list_of_members_rests_on_the_word_of_a_primary() {
    let (cluster, log) = (Cluster::new("unconfirmed"), Log::new());
    cluster.edit(|file| file.replace("\nresend = ", "\nresend = 6000\n# "));
    let mut members = cluster.start(&log);
    cluster.put("colour", "blue");
    let list = json(&cluster.ask(&["member", "list", "--json"]));
    let mut listed = list["members"].as_array().unwrap().iter();
    let primary = listed.find(|member| member["leader"]["state"] == "primary").unwrap();
    members.retain(|member| primary["name"] == member.name);

    let briefly = |args: &[&str]| cluster.synod(&[args, &CONFIG, &["--timeout", "0.5"]].concat());
    let save = briefly(&["snapshot", "save", "stale.snapshot"]);
    assert_eq!(save.status.code(), Some(4), "{}", out(&save));
    assert!(!cluster.folder.join("stale.snapshot").exists());
    let later = briefly(&["member", "list", "--json"]);
    assert_eq!([&list, &json(&later)].map(|it| it["confirmed"].as_bool()), [true, false].map(Some));
    assert!(!out(&later).contains("primary"), "{}", out(&later));
}

/// A cluster of one member, beside the cluster of a test.
struct Single<'a>(&'a Cluster, String);

impl<'a> Single<'a> {
    /// Runs `init` or `recover` with these arguments, of which the second is the new name.
    fn found(cluster: &'a Cluster, args: &[&str]) -> (Self, Member) {
        let port = free_ports(2).unwrap()[0].to_string();
        let made = cluster.synod(&[args, &["--members", "1", "--port", &port]].concat());
        assert!(made.status.success(), "{}", err(&made));
        let file = format!("{}/cluster.toml", args[1]);
        let node = cluster.command(&["node", "n1", "--config", &file]);
        (Single(cluster, file), Member::spawn("n1", node, &Log::new()))
    }

    fn ask(&self, args: &[&str]) -> Output {
        self.0.synod(&[args, &["--config", &self.1, "--timeout", "30", "--json"]].concat())
    }

    /// Returns the instance and the name of the request.
    fn put(&self, value: &str) -> (u64, String) {
        let done = json(&self.ask(&["put", "owner", value]));
        (done["instance"].as_u64().unwrap(), done["request"].as_str().unwrap().to_owned())
    }
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_new_cluster_gives_higher_numbers_and_applies_no_old_request_again() {
    let cluster = Cluster::new("numbers");
    let (old, member) = Single::found(&cluster, &["init", "old"]);
    let (_, request) = old.put("first");
    old.put("second");
    assert!(old.ask(&["snapshot", "save", "old.snapshot"]).status.success());
    let (mut highest, _) = old.put("second");
    drop(member);
    for args in [
        &["recover", "a", "--from", "old/data/n1", "--config", "old/cluster.toml"][..],
        &["init", "b", "--from", "old.snapshot"],
        &["init", "c", "--from", "b.snapshot"],
        &["recover", "d", "--from", "c/data/n1", "--config", "c/cluster.toml"],
    ] {
        let (new, _member) = Single::found(&cluster, args);
        let again = new.ask(&["put", "owner", "first", "--again", &request]);
        assert_eq!(again.status.code(), Some(3), "{args:?}: {}", out(&again));
        assert_eq!(json(&new.ask(&["get", "owner"]))["value"], "second");
        assert!(new.ask(&["snapshot", "save", &format!("{}.snapshot", args[1])]).status.success());
        let (instance, _) = new.put("second");
        assert!(instance > highest, "{args:?}: {instance} after {highest}");
        highest = instance;
    }
}

/// The names of the files of both roles, and the times of their last changes.
fn files(data: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let roles = ["leader", "acceptor"].map(|role| fs::read_dir(data.join(role)).unwrap());
    let files = roles.into_iter().flatten().map(Result::unwrap);
    files.map(|file| (file.path(), file.metadata().unwrap().modified().unwrap())).collect()
}

#[test]
fn a_disk_is_only_read_and_is_refused_if_it_cannot_have_the_state() {
    let (cluster, log) = (Cluster::new("bad-disks"), Log::new());
    let rescue = |name, more: &[&str]| {
        let _ = fs::remove_file(cluster.folder.join("rescued"));
        cluster.synod(&[&["snapshot", "rescue", name, "rescued", "--json"], more, &CONFIG].concat())
    };
    let is_refused = |name, more: &[&str], words| {
        let output = rescue(name, more);
        assert_eq!(output.status.code(), Some(4), "{name}: {}", out(&output));
        assert!(err(&output).contains(words), "{name}: {}", err(&output));
    };
    is_refused("n1", &[], "has no state");
    is_refused("n1", &["--partial"], "has no state");

    cluster.edit(|file| file.replace("snapshot = 8388608", "snapshot = 100"));
    let members = cluster.start(&log);
    let has_none = |name| last_snapshot(&cluster.data(name).join("leader")).is_none();
    while ["n1", "n2"].into_iter().any(has_none) {
        cluster.put("colour", "blue");
    }
    is_refused("n1", &[], "is in use");
    drop(members);

    fs::remove_file(cluster.data("n2/acceptor/lock")).unwrap();
    let before = files(&cluster.data("n2"));
    assert_eq!(json(&rescue("n2", &["--partial"]))["keys"], 1);
    assert_eq!(files(&cluster.data("n2")), before);

    fs::write(last_snapshot(&cluster.data("n2/leader")).unwrap(), "damaged").unwrap();
    is_refused("n2", &[], "is damaged. Move it away");

    fs::remove_dir_all(cluster.data("n1/acceptor")).unwrap();
    let recover =
        cluster.synod(&[&["recover", "new", "--from", "test/data/n1"][..], &CONFIG].concat());
    assert_eq!(recover.status.code(), Some(4), "{}", out(&recover));
    assert!(!cluster.folder.join("new").exists());
    is_refused("n1", &[], "the acceptor of n1 has no folder");
    let part = rescue("n1", &["--partial"]);
    assert!(json(&part)["keys"] == 1 && err(&part).contains("It is only a part"), "{part:?}");
}
