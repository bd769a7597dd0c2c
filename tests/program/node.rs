//! Tests of members as processes. The tests kill members, fill or slow down their disks, and check what members log and
//! record.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Write, pipe};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use synod::lab::{Chaos, Program, StoreWorkload, free_ports};
use synod::{Ballot, RoleStatus, StatusClient};

use crate::common::{self, CONFIG, Cluster, Log, Member, err, json, out, preload};

/// The test kills and restarts one primary after another. At the end, only one member keeps running.
#[test]
fn clients_are_answered_whoever_is_killed_and_told_what_became_of_a_request() {
    let (cluster, log) = (Cluster::new("clients"), Log::new());
    let mut members = cluster.start(&log);
    cluster.put("colour", "blue");
    for value in ["red", "green"] {
        let primary = common::primary(&cluster);
        let killed = members.extract_if(.., |member| member.name == primary).next().unwrap().name;
        cluster.put("colour", value);
        assert_eq!(cluster.done(&["get", "colour"]), value);
        log.unread();
        members.push(Member::start(&cluster, killed, &log));
        let (_, line) = log.wait_for(": leader at ");
        assert!(line.starts_with(killed) && !line.ends_with(" 0 entries"), "{line}");
    }

    let cas = cluster.ask(&["cas", "colour", "white", "--expect", "blue"]);
    assert_eq!(cas.status.code(), Some(1));
    assert!(err(&cas).contains("nothing was changed: there is \"green\""));
    let cas = json(&cluster.ask(&["cas", "colour", "white", "--expect", "green", "--json"]));
    assert_eq!((&cas["outcome"], &cas["previous"]), (&"done".into(), &"green".into()));
    cluster.done(&["delete", "colour"]);
    assert_eq!(cluster.ask(&["get", "colour"]).status.code(), Some(1));

    let is_not_done = |why: &str| {
        let put = [&["put", "colour", "grey", "--timeout", "0.4"][..], &CONFIG].concat();
        let put = cluster.synod(&put);
        let words = err(&put);
        assert_eq!(put.status.code(), Some(4), "{words}");
        assert!(words.contains(&format!("not done, and never will be: {why}")), "{words}");
    };
    let primary = common::primary(&cluster);
    log.unread();
    members.retain(|member| member.name == primary);
    // A primary that cannot reach a quorum steps down.
    log.wait_for("follower from now on");
    is_not_done("nobody is primary");
    drop(members);
    is_not_done("no leader has answered");
}

/// Clients send requests throughout the test. The script `.ci/run` runs more rounds.
#[test]
fn a_cluster_loses_nothing_while_members_are_killed_stopped_and_cut_off() {
    let program = Program::synod(env!("CARGO_BIN_EXE_synod"));
    let chaos = Chaos { rounds: 4, seed: 7, ..Chaos::default() };
    let report = chaos.run(program, &StoreWorkload::new(3), |_| {}).unwrap();
    assert!(report.holds(), "{report:?}");
    assert_eq!(report.rounds, 4);
    assert!(report.kills >= 4 && report.acknowledged >= 80, "{report:?}");
}

/// Runs the same command with a small maximum file size, which has the same effect as a full disk. Journal files
/// already have their full size, so writes within these files fail.
fn on_a_full_disk(command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\""]);
    shell.arg(command.get_program()).args(command.get_args()).env_remove("SYNOD_LOG");
    shell.current_dir(command.get_current_dir().unwrap());
    shell
}

/// The other members keep answering clients. Once there is space again, the member restarts, and its vote counts.
#[test]
fn a_member_whose_disk_is_full_stops_and_the_others_go_on() {
    let (cluster, log) = (Cluster::new("full"), Log::new());
    let full = Member::spawn("n1", on_a_full_disk(&cluster.node("n1")), &log);
    let start = |name| Member::start(&cluster, name, &log);
    let mut others = vec![start("n2"), start("n3")];
    (0..16).for_each(|_| cluster.put("colour", &"blue".repeat(250)));
    let (name, line) = log.wait_for("cannot save, so nothing more is sent");
    assert_eq!(name, "n1");
    assert!(line.contains("raise the limit, then start the member again"), "{line}");
    assert_eq!(full.wait(), Some(1));
    cluster.put("colour", "green");

    others.push(start("n1"));
    others.retain(|member| member.name != "n2");
    cluster.put("colour", "red");
    assert_eq!(cluster.done(&["get", "colour"]), "red");
    others.into_iter().for_each(|member| assert_eq!(member.terminate(), Some(0)));
}

/// Reads the log until one member is the primary, and all other members follow it.
fn wait_for_primary(log: &Log, members: &[Member]) -> &'static str {
    let mut stances = BTreeMap::new();
    loop {
        let (name, line) = log.wait_for("from now on");
        stances.insert(name, line);
        let is = |member: &Member, words: &str| {
            stances.get(member.name).is_some_and(|stance| stance.contains(words))
        };
        let is_primary_for_all = |primary: &&Member| {
            let follows =
                format!("follower from now on: {} leads or campaigns, under ", primary.name);
            members.iter().all(|member| {
                let own = member.name == primary.name;
                is(member, if own { "primary from now on, under " } else { &follows })
            })
        };
        if let Some(primary) = members.iter().find(is_primary_for_all) {
            return primary.name;
        }
    }
}

/// At the default log level, members log which member is the primary, which members do not answer, and whether there is
/// a quorum. The log uses the names from the configuration file.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_member_logs_each_change_and_nothing_in_calm() {
    let (cluster, log) = (Cluster::new("logged"), Log::new());
    let start = |name| {
        let command = cluster.command(&["node", name, CONFIG[0], CONFIG[1]]);
        Member::spawn(name, command, &log)
    };
    let mut members = Vec::from(["n1", "n2", "n3"].map(start));
    let first = wait_for_primary(&log, &members);
    cluster.put("colour", "blue");
    log.unread();
    (0..20).for_each(|_| cluster.put("colour", "blue"));
    assert_eq!(log.unread(), [], "in calm, nothing is logged");

    members.retain(|member| member.name != first);
    let second = wait_for_primary(&log, &members);
    log.says("/leader: candidate from now on, under ");
    log.says("no primary has been heard for ");
    log.says(&format!("elected without {first}/acceptor (no answer for "));
    log.says(&format!("{first}/acceptor is silent: no answer for "));
    members.retain(|member| member.name != second);
    log.says("the quorum is lost: 1 of 3 acceptors answer, 2 needed");
    members.extend([first, second].map(start));
    log.says("there is a quorum again: ");
    log.says(&format!("{first}/acceptor answers again"));
    let lines = log.lines();
    assert!(lines.len() < 150, "{lines:#?}");
    for (_, line) in lines {
        assert!(!line.contains('\u{1b}'), "colours in a file: {line}");
        assert!(!["L1", "L2", "L3"].iter().any(|id| line.contains(id)), "{line}");
    }
}

/// The test kills and restarts each member. With the recordings of all members, the replay must assume only the last
/// votes before each kill. Without the recordings of one member, the replay must assume more.
#[test]
fn the_recorded_steps_of_a_cluster_are_replayed_and_hold() {
    let (cluster, log) = (Cluster::new("recorded"), Log::new());
    let start = |name| Member::record(&cluster, name, "recordings", &log);
    let mut members = Vec::from(["n1", "n2", "n3"].map(start));
    (0..5).for_each(|value: u32| cluster.put("k", &value.to_string()));
    for name in ["n1", "n2", "n3"] {
        drop(members.remove(0));
        members.push(start(name));
        (0..3).for_each(|value: u32| cluster.put("k", &value.to_string()));
    }
    drop(members);
    let replay = || {
        let replayed = cluster.synod(&[&["replay", "recordings", "--json"][..], &CONFIG].concat());
        assert_eq!(replayed.status.code(), Some(0), "{}", out(&replayed));
        json(&replayed)
    };
    let whole = replay();
    // A recording has a life only if the role has sent something in this life. At any time, two acceptors answer and
    // one member is the primary.
    assert!(whole["lives"].as_u64() >= Some(6), "{whole}");
    assert!(whole["acts_judged"].as_u64() >= Some(14 * 3), "{whole}");
    let trusted = |replayed: &Value| replayed["trusted"].as_u64().unwrap();
    assert!(5 * trusted(&whole) < whole["steps"].as_u64().unwrap(), "{whole}");
    for name in fs::read_dir(cluster.folder.join("recordings")).unwrap() {
        let path = name.unwrap().path();
        if path.file_name().unwrap().to_string_lossy().starts_with("n2.") {
            fs::remove_file(path).unwrap();
        }
    }
    assert!(trusted(&replay()) > trusted(&whole));
}

/// A connection with a full buffer. Nobody reads it, so each write waits.
fn unread() -> (UnixStream, UnixStream) {
    let (mut writer, reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'.'; 512]).is_ok_and(|written| written > 0) {}
    writer.set_nonblocking(false).unwrap();
    (writer, reader)
}

/// The member is the only one of its cluster, so it is always primary, and logs that it is.
#[test]
fn a_log_that_cannot_be_written_neither_ends_nor_delays_a_member() {
    let cluster = Cluster::new("unwritten");
    let port = free_ports(16).unwrap()[0].to_string();
    let made = cluster.synod(&["init", "one", "--members", "1", "--port", &port]);
    assert!(made.status.success(), "{}", err(&made));
    let (writer, _reader) = unread();
    let stuck = || Stdio::from(OwnedFd::from(writer.try_clone().unwrap()));
    let gone = || Stdio::from(pipe().unwrap().1);
    let full = common::full_disk().map(|full| (Stdio::null(), full.into()));
    let logs = [(stuck(), stuck()), (gone(), gone())].into_iter().chain(full);
    for (case, (out, err)) in logs.enumerate() {
        let config = ["--config", "one/cluster.toml"];
        let node = cluster.command(&[&["--log", "debug", "node", "n1"], &config[..]].concat());
        let member = Member::logging_to(node, out, err);
        let put = cluster.synod(&[&["put", "k", "v", "--timeout", "30"], &config[..]].concat());
        assert_eq!(put.status.code(), Some(0), "{case}: {}", common::err(&put));
        assert_eq!(member.terminate(), Some(0), "{case}");
    }
}

/// The duration of a sync on a slow disk, which is longer than an election timeout.
const SYNC: Duration = Duration::from_millis(300);
/// The minimum duration of the load, which is many election timeouts long.
const LOAD: Duration = Duration::from_secs(3);
/// The additional time that a put may take on a busy machine, apart from its syncs.
const SLACK: Duration = Duration::from_secs(2);
/// The number of attempts. On a machine that is busy with other tests, a primary may once pause for longer than an
/// election timeout. If slow disks were the reason, the primary would be replaced in every attempt.
const TRIES: u32 = 3;

/// Returns the highest ballot of all leaders, and the longest duration of the acceptors' last syncs.
fn highest_ballot(client: &StatusClient) -> (Ballot, Duration) {
    let (mut ballot, mut slowest) = (Ballot::default(), 0);
    for status in client.status(Duration::from_secs(20)).unwrap() {
        let status = status.expect("all members are up");
        match status.role {
            RoleStatus::Leader(leader) => ballot = ballot.max(leader.ballot),
            _ => slowest = slowest.max(status.journal.unwrap().last_sync_us),
        }
    }
    (ballot, Duration::from_micros(slowest))
}

/// Puts values on slow disks for a while. Returns the log if another leader became primary, or tried to.
fn deposed_on_slow_disks() -> Option<String> {
    let (cluster, log) = (Cluster::new("slow"), Log::new());
    let library = preload("slow_sync", &cluster.folder);
    let _members = ["n1", "n2", "n3"].map(|name| {
        let mut command = cluster.node(name);
        command.env("LD_PRELOAD", &library).env("SYNC_MS", SYNC.as_millis().to_string());
        Member::spawn(name, command, &log)
    });
    let put = || {
        let put = [&["put", "key", "value", "--timeout", "60"][..], &CONFIG].concat();
        let (began, output) = (Instant::now(), cluster.synod(&put));
        assert_eq!(output.status.code(), Some(0), "{}", err(&output));
        began.elapsed()
    };
    put();
    let client = StatusClient::new(&cluster.config()).unwrap();
    // A member that started slowly may have missed the first election.
    assert!(client.wait_until_level(Duration::from_secs(60)).unwrap());
    let (before, _) = highest_ballot(&client);
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    while began.elapsed() < LOAD {
        longest = longest.max(put());
    }
    let (after, slowest) = highest_ballot(&client);
    let status = cluster.synod(&[&["status", "--timeout", "20"], &CONFIG[..]].concat());
    assert!(out(&status).contains("the disk of n1 has been slow for "), "{}", out(&status));
    log.says("/acceptor: the disk is slow: each of the last syncs took ");
    assert!(slowest >= SYNC && longest >= SYNC, "the disks are slow: {slowest:?}, {longest:?}");
    assert!(longest <= 4 * SYNC + SLACK, "a put waits for four syncs at most: {longest:?}");
    (after != before).then(|| format!("{after}, not {before}: {:#?}", log.lines()))
}

/// The tests in `tests/library/elections.rs` use other disk speeds in virtual time, also with only some slow disks.
#[test]
#[ignore = "long: .ci/run runs it"]
fn slow_disks_depose_no_primary() {
    if !cfg!(target_os = "linux") {
        return eprintln!("left out: syncs are made slow by a library of Linux");
    }
    let deposed: Vec<String> = (0..TRIES).map_while(|_| deposed_on_slow_disks()).collect();
    assert!(deposed.len() < TRIES as usize, "{}", deposed.join("\n"));
}
