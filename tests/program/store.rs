//! Tests of client commands with a running cluster, as shells and scripts use them: keys and values with any bytes, the
//! log, repeated requests, load, and backups.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Output, Stdio};

use serde_json::{Value, json};
use synod::MAX_ENTRY;
use synod::lab::free_ports;

use crate::common::{self, CONFIG, Cluster, Log, Member, Spawned, err, out, text, wait_until};

struct Store {
    cluster: Cluster,
    members: Vec<Member>,
}

impl Store {
    fn start(name: &str) -> Self {
        let cluster = Cluster::new(name);
        let members = cluster.start(&Log::new());
        Store { cluster, members }
    }

    fn ask(&self, args: &[&[u8]], input: &[u8]) -> Output {
        let mut command = self.cluster.command(&[]);
        command.args(args.iter().map(|arg| OsStr::from_bytes(arg)));
        command.args(CONFIG).args(["--timeout", "10"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Spawned::new(&mut command);
        // A command that refuses its input may end before it has read all of it.
        let _ = process.stdin.take().unwrap().write_all(input);
        process.output()
    }

    fn ok(&self, args: &[&[u8]], input: &[u8]) -> Vec<u8> {
        let output = self.ask(args, input);
        assert_eq!(output.status.code(), Some(0), "{}", err(&output));
        output.stdout
    }

    fn json(&self, args: &[&[u8]]) -> Value {
        common::json(&self.ask(&[args, &[b"--json"]].concat(), b""))
    }
}

/// A value can be an argument, or come from the standard input.
#[test]
fn any_bytes_are_put_and_come_back() {
    let store = Store::start("bytes");
    let (all, key): (Vec<u8>, &[u8]) = ((0..=255).collect(), b"\xff key");
    let argument: Vec<u8> = (1..=255).collect();
    let longest = vec![b'x'; MAX_ENTRY - key.len()];
    for value in [&b"blue"[..], b"", b"two\nlines\n", &all, &longest] {
        let told = store.ok(&[b"put", key, b"-"], value);
        assert!(told.iter().all(|byte| !byte.is_ascii_control() || *byte == b'\n'), "{told:?}");
        assert!(told.len() < 500, "the value before is shortened");
        assert_eq!(store.ok(&[b"get", key], b""), value);
    }
    store.ok(&[b"put", key, &argument], b"");
    assert_eq!(store.ok(&[b"get", key], b""), argument);

    let too_long = store.ask(&[b"put", key, b"-"], &[b'x'; MAX_ENTRY + 1]);
    assert_eq!(too_long.status.code(), Some(2));
    assert!(err(&too_long).contains("more than 32,704 bytes"), "{too_long:?}");

    let lost = store.json(&[b"cas", key, b"new", b"--expect", b"\xfe"]);
    let hex: String = argument.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!((&lost["current"], &lost["applied"]), (&json!({ "hex": hex }), &json!(false)));
    let won = store.ask(&[b"cas", key, b"-", b"--expect", &argument, b"--json"], b"\0");
    assert_eq!(won.status.code(), Some(0), "{}", err(&won));
    assert_eq!(store.json(&[b"get", key])["value"], "\0");
    assert_eq!(store.json(&[b"delete", key])["previous"], "\0");

    // The output for a missing key differs from the output for every possible value.
    let nothing = store.ask(&[b"delete", key], b"");
    assert_eq!(nothing.status.code(), Some(0));
    assert_eq!(out(&nothing), "nothing to delete: there was no such key\n");
    assert_eq!(store.json(&[b"delete", key])["previous"], Value::Null);
    let none = store.ask(&[b"get", key], b"");
    assert_eq!((none.status.code(), none.stdout), (Some(1), Vec::new()));

    let proposed = store.ask(&[b"propose", b"-"], b"\xf0 what?");
    assert_eq!(proposed.status.code(), Some(1));
    assert!(err(&proposed).contains("no command of its own"), "{proposed:?}");
}

#[test]
fn keys_are_listed_by_prefix_and_the_history_without_loss() {
    let store = Store::start("keys");
    assert_eq!(store.ask(&[b"keys"], b"").status.code(), Some(1), "there is none yet");
    let long = [&b"b/"[..], &[b'y'; 20_000]].concat();
    for key in [&b"b/2"[..], b"a", b"b/\xff", "b/ключ".as_bytes(), b"b/1", &long, b"c"] {
        store.ok(&[b"put", key, b"a b"], b"");
    }
    // The long key fills a page, so the list needs two pages.
    let listed = text(&store.ok(&[b"keys", b"b/"], b""));
    let mut lines: Vec<&str> = listed.lines().collect();
    assert!(lines[2].ends_with("yyy\"... (20,002 bytes)"), "{listed}");
    lines.remove(2);
    assert_eq!(lines, ["b/1", "b/2", "b/ключ", "\"b/\\xff\""]);
    let json_of = |args: &[&[u8]]| store.json(&[&[&b"keys"[..]], args].concat());
    assert_eq!(json_of(&[b"--limit", b"2"]), json!({ "keys": ["a", "b/1"], "more": true }));
    assert_eq!(json_of(&[b"c"]), json!({ "keys": ["c"], "more": false }));
    assert_eq!(json_of(&[b"d"]), json!({ "keys": [], "more": false }));
    assert_eq!(json_of(&[b"b/"])["keys"][4], json!({ "hex": "622fff" }));

    let log = text(&store.ok(&[b"log", b"--json"], b""));
    let entries: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let put = entries.iter().find(|entry| entry["operation"] == "put").unwrap();
    assert_eq!((&put["key"], &put["value"]), (&json!("b/2"), &json!("a b")));
    assert!(put["applied"] == true && put["request"].is_string(), "{put}");
    assert!(entries.iter().all(|entry| entry["operation"] != "list"), "reads need no entry");
    let last = u64::MAX.to_string();
    assert_eq!(store.ok(&[b"log", b"--from", last.as_bytes()], b""), b"", "none is so late");
    let words = text(&store.ok(&[b"log"], b""));
    assert!(words.contains("  put b/ключ \"a b\"\n"), "{words}");
}

/// The program prints the id of a request whose outcome is unknown. The option `--again` repeats the request with this
/// id.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_put_whose_outcome_is_unknown_is_asked_again_by_its_name_and_done_once() {
    let cluster = Cluster::new("again");
    // The primary must not step down before the request arrives.
    cluster.edit(|file| file.replace("\nresend = 20\n", "\nresend = 1000\n"));
    let members = cluster.start(&Log::new());
    cluster.put("colour", "red");
    // The primary receives the request, but no other acceptor is running to vote for it.
    let primary = common::primary(&cluster);
    let others: Vec<&Member> = members.iter().filter(|member| member.name != primary).collect();
    others.iter().for_each(|member| member.signal("STOP"));
    let put = ["put", "colour", "dark blue"];
    let for_a_moment = [&put[..], &CONFIG, &["--timeout", "1"]].concat();
    let unknown = cluster.synod(&for_a_moment);
    let words = err(&unknown);
    assert_eq!(unknown.status.code(), Some(3), "{words}");
    assert!(words.contains("it may have been done, or may yet be"), "{words}");
    let (_, name) = words.split_once("--again ").unwrap_or_else(|| panic!("no name in {words}"));
    let again = ["--again", name.trim(), "--json"];
    let still = cluster.synod(&[&for_a_moment[..], &again].concat());
    assert_eq!(still.status.code(), Some(3), "{}", err(&still));
    let told = common::json(&still);
    assert_eq!((&told["outcome"], &told["request"]), (&"unknown".into(), &again[1].into()));
    others.iter().for_each(|member| member.signal("CONT"));

    let done = [(); 2].map(|()| cluster.done(&[&put[..], &again].concat()));
    assert_eq!(done[0], done[1], "whoever asks again is told the same");
    assert_eq!(serde_json::from_str::<Value>(&done[0]).unwrap()["previous"], "red");
    let in_history =
        |words: &str| cluster.done(&["log"]).lines().filter(|line| line.contains(words)).count();
    assert_eq!([in_history("dark blue"), in_history(again[1])], [1, 1]);
    // Without the id, the command sends a new request.
    cluster.done(&put);
    assert_eq!(in_history("dark blue"), 2);
    let bad = cluster.ask(&["put", "colour", "red", "--again", "C5#0"]);
    assert_eq!(bad.status.code(), Some(2), "{}", err(&bad));
    assert!(err(&bad).contains("no name of a request"), "{}", err(&bad));
}

/// A full store refuses puts, and goes on with everything else. Deleted keys make room, and so does a higher limit.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_full_store_refuses_puts_in_words_until_there_is_room() {
    let cluster = Cluster::new("full");
    cluster.edit(|file| file.replace("[limits]\n", "[limits]\nstore = 100000\n"));
    let log = Log::new();
    let members = cluster.start(&log);
    let load = ["load", "--clients", "1", "--commands", "500", "--value", "1000", "--json"];
    let loaded = cluster.ask(&load);
    assert_eq!(loaded.status.code(), Some(3), "{}", err(&loaded));
    let report = common::json(&loaded);
    let (done, refused) = (report["done"].as_u64().unwrap(), report["refused"].as_str().unwrap());
    assert!((80..100).contains(&done) && refused.contains("the store is full"), "{report}");

    let put = ["put", "colour", "blue"];
    let full = cluster.ask(&put);
    let words = err(&full);
    assert_eq!(full.status.code(), Some(3), "{words}");
    for part in ["refused", " and a limit of 100000", "delete keys, or raise `store`", "--again "] {
        assert!(words.contains(part), "'{part}': {words}");
    }
    let status = || cluster.ask(&["status"]);
    let advice = "puts are refused at the limit";
    assert!(out(&status()).contains(advice) && status().status.code() == Some(1), "{:?}", status());
    assert_eq!(cluster.done(&["keys", "--limit", "1"]), "synod-load/00000000\n");
    assert_eq!(cluster.done(&["get", "synod-load/00000001"]).len(), 1000);

    // Members with a full store start again.
    for member in members {
        assert_eq!(member.terminate(), Some(0));
    }
    let members = cluster.start(&log);
    assert_eq!(cluster.ask(&put).status.code(), Some(3));
    (0..done / 2).for_each(|key| drop(cluster.done(&["delete", &format!("synod-load/{key:08}")])));
    let name = words.trim().rsplit_once(' ').unwrap().1;
    cluster.done(&[&put[..], &["--again", name]].concat());
    assert!(!out(&status()).contains(advice));

    // Another limit applies after a restart, because the limit is not part of the cluster's identity.
    for member in members {
        assert_eq!(member.terminate(), Some(0));
    }
    cluster.edit(|file| file.replace("store = 100000\n", "store = 1000\n"));
    let _members = cluster.start(&log);
    assert_eq!(cluster.ask(&put).status.code(), Some(3));
    assert_eq!(cluster.done(&["get", "colour"]), "blue");
}

#[test]
fn load_comes_from_one_socket_or_many() {
    let Store { cluster, members } = Store::start("load");
    for (more, sockets) in [(&[][..], 1), (&["--independent"], 5)] {
        let load = ["load", "--clients", "5", "--commands", "103", "--value", "100", "--json"];
        let report: Value = serde_json::from_str(&cluster.done(&[&load, more].concat())).unwrap();
        let counts = ["clients", "sockets", "done", "not_done", "unknown", "not_asked"];
        let counts = counts.map(|name| report[name].as_u64().unwrap());
        assert_eq!(counts, [5, sockets, 103, 0, 0, 0]);
        let latency = &report["latency_us"];
        assert!(latency["p50"].as_u64() <= latency["p90"].as_u64(), "{latency}");
        assert!(latency["p99"].as_u64() <= latency["max"].as_u64(), "{latency}");
    }
    let open_loop = ["load", "--open-loop", "--rate", "5000", "--commands", "50", "--json"];
    let report: Value = serde_json::from_str(&cluster.done(&open_loop)).unwrap();
    assert!(report["done"] == 50 && report["seconds"].as_f64() > Some(0.009), "{report}");
    assert_eq!(cluster.done(&["keys", "synod-load/", "--limit", "1"]), "synod-load/00000000\n");
    drop(members);
    let output = cluster.synod(&[&["load"][..], &CONFIG, &["--timeout", "0.3"]].concat());
    assert_eq!(output.status.code(), Some(4), "{}", err(&output));
    assert!(err(&output).contains("nothing was asked for"), "{}", err(&output));
}

/// A backup that is saved under load has all commands that were acknowledged before. A new cluster starts with the
/// state of the backup. One of the new leaders has lost the backup file, and fetches the state from the other leaders.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_cluster_begins_with_the_backup_of_another() {
    let Store { cluster, members: _members } = Store::start("backup");
    let load = [&["load", "--commands", "5000", "--clients", "8"][..], &CONFIG].concat();
    let mut load = Spawned::new(cluster.command(&load).stdout(Stdio::null()));
    let told = |args: &[&str]| {
        let output = cluster.synod(&[args, &["--json"]].concat());
        assert_eq!(output.status.code(), Some(0), "{args:?}: {}", err(&output));
        common::json(&output)
    };
    for number in 0..3 {
        cluster.put(&format!("k{number}"), "before");
        let name = format!("{number}.snapshot");
        let saved = told(&[&["snapshot", "save", &name, "--timeout", "30"], &CONFIG[..]].concat());
        assert!(saved["keys"].as_u64().unwrap() > number, "{saved}");
    }
    assert!(load.wait().unwrap().success());
    let saved = told(&["snapshot", "show", "2.snapshot"]);

    let port = free_ports(16).unwrap()[0].to_string();
    let made = cluster.synod(&["init", "again", "--from", "2.snapshot", "--port", &port]);
    assert!(made.status.success(), "{}", err(&made));
    let [begins, aside] = ["again/begins.snapshot", "aside"].map(|path| cluster.folder.join(path));
    let log = Log::new();
    let config = ["--config", "again/cluster.toml"];
    let start =
        |name| Member::spawn(name, cluster.command(&[&["node", name], &config[..]].concat()), &log);
    fs::rename(&begins, &aside).unwrap();
    let _first = start("n1");
    log.wait_for("n1 asks the other leaders for the state that the cluster begins with");
    fs::rename(&aside, &begins).unwrap();
    let _others = ["n2", "n3"].map(start);
    let again = |args: &[&str]| cluster.synod(&[args, &config].concat());
    assert_eq!(out(&again(&["get", "k2"])), "before");
    for leader in ["n1", "n2", "n3"] {
        let name = format!("again-{leader}");
        let begun = told(&[&["snapshot", "save", &name, "--leader", leader], &config[..]].concat());
        assert_eq!((&begun["digest"], &begun["keys"]), (&saved["digest"], &saved["keys"]));
        assert_ne!(begun["id"], saved["id"]);
    }
    assert!(again(&["put", "k2", "after"]).status.success());
    assert_eq!(cluster.done(&["get", "k2"]), "before", "the other cluster goes on");

    // The command does not overwrite an existing file, and the program refuses a backup with a changed byte.
    let path = cluster.folder.join("2.snapshot");
    let whole = fs::read(&path).unwrap();
    let save = cluster.ask(&["snapshot", "save", "2.snapshot"]);
    assert_eq!(save.status.code(), Some(4), "{}", err(&save));
    assert_eq!(fs::read(&path).unwrap(), whole);
    for at in [0, 9, whole.len() / 2, whole.len() - 1] {
        let mut changed = whole.clone();
        changed[at] ^= 1;
        fs::write(&path, &changed).unwrap();
        let uses =
            [&["snapshot", "show", "2.snapshot"][..], &["init", "new", "--from", "2.snapshot"]];
        for args in uses {
            assert_eq!(cluster.synod(args).status.code(), Some(1), "byte {at}: {args:?}");
        }
        assert!(!cluster.folder.join("new").exists());
    }
}

#[test]
fn a_lock_is_released_by_its_owner_or_expires_even_across_a_restart() {
    let (cluster, log) = (Cluster::new("expiry"), Log::new());
    let members = cluster.start(&log);
    let code = |args: &[&str]| cluster.ask(args).status.code().unwrap();
    cluster.put("other", "1");
    assert_eq!(code(&["cas", "lock/a", "me", "--expire", "1h"]), 0);
    assert_eq!(code(&["cas", "lock/a", "you", "--expire", "1h"]), 1);
    assert_eq!(code(&["delete", "lock/a", "--expect", "you"]), 1);
    assert_eq!(code(&["put", "lock/b", "me", "--expire", "0.5"]), 0);
    drop(members);
    let _members = cluster.start(&log);
    wait_until("the key expires", || (code(&["get", "lock/b"]) == 1).then_some(()));
    assert_eq!(cluster.done(&["keys", "--values"]), "lock/a me\nother 1\n");
    assert_eq!(code(&["delete", "lock/a", "--expect", "me"]), 0);
    let changes = cluster.done(&["log", "--prefix", "lock/b"]);
    let changes: Vec<_> = changes.lines().filter_map(|line| line.rsplit("  ").next()).collect();
    assert_eq!(changes, ["put lock/b me for 500ms", "expire lock/b"]);
}
