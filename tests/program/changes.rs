//! Tests of what a change of members proves before it is made, and of what it must not lose: the log, and its watchers.

use std::assert_matches;
use std::fs;
use std::io::Write;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use synod::lab::free_ports;
use synod::{Client, KvCommand, Outcome};

use crate::common::{CONFIG, Cluster, Log, Member, err, json, out, wait_until};
use crate::members::{all_take_part, node, refusal};
use crate::refusals::copy;

/// The options that place a member at two free ports.
fn places() -> [String; 4] {
    let ports = free_ports(2).unwrap();
    let at = |place: usize| format!("127.0.0.1:{}", ports[place]);
    ["--leader".to_owned(), at(0), "--acceptor".to_owned(), at(1)]
}

fn with<'a>(args: &[&'a str], more: &'a [String]) -> Vec<&'a str> {
    args.iter().copied().chain(more.iter().map(String::as_str)).collect()
}

fn fill(cluster: &Cluster, values: u32) {
    let mut client = Client::new(&cluster.config()).unwrap();
    for key in 0..values {
        let put = KvCommand::Put { key: key.to_le_bytes().to_vec(), value: vec![7; 32_000] };
        let outcome = client.propose(&put.encode().unwrap(), Duration::from_secs(60)).unwrap();
        assert_matches!(outcome, Outcome::Done(_));
    }
}

fn set_snapshot(cluster: &Cluster, bytes: u64) {
    cluster.edit(|file| file.replace("\nsnapshot = ", &format!("\nsnapshot = {bytes} # ")));
}

/// Starts a member with `--join`, and waits until it listens.
fn join(cluster: &Cluster, name: &'static str, places: &[String]) -> Member {
    let log = Log::new();
    let member = node(cluster, name, &with(&["--join"], places), &log);
    log.says("acceptor at");
    member
}

fn replace_n3(cluster: &Cluster, members: &mut Vec<Member>) {
    members.pop();
    fs::remove_dir_all(cluster.data("n3")).unwrap();
    members.push(join(cluster, "n3", &[]));
    cluster.done(&["member", "replace", "n3"]);
}

#[test]
fn the_only_founder_is_neither_new_nor_an_older_copy_once_its_cluster_has_grown() {
    let (cluster, n2) = (Cluster::of("only-founder", "1"), places());
    let alone = Member::start(&cluster, "n1", &Log::new());
    cluster.done(&["put", "key", "old"]);
    drop(alone);
    copy(&cluster, "n1", "backup");
    let members = [Member::start(&cluster, "n1", &Log::new()), join(&cluster, "n2", &n2)];
    cluster.done(&with(&["member", "add", "n2"], &n2));
    let file = cluster.done(&["member", "list", "--file"]);
    cluster.edit(|_| file);
    drop(members);
    copy(&cluster, "backup", "n1");
    let refused = cluster.cannot_start(&["n1", CONFIG[0], CONFIG[1]], 2);
    assert!(refused.contains("this is an older copy, such as a backup"), "{refused}");
    fs::remove_dir_all(cluster.data("n1")).unwrap();
    let refused = cluster.cannot_start(&["n1", "--new", CONFIG[0], CONFIG[1]], 2);
    assert!(refused.contains("it has run before: start it with --join"), "{refused}");
}

/// Translates addresses as a router does. It passes on to a member what a tool sends, and nothing of other members.
struct Router {
    outside: Vec<String>,
    ends: Arc<AtomicBool>,
}

impl Router {
    fn to(cluster: &Cluster, inside: &[String]) -> Self {
        let file = fs::read_to_string(cluster.folder.join(CONFIG[1])).unwrap();
        let members = format!("{file}{inside:?}");
        let ends = Arc::new(AtomicBool::new(false));
        let translate = |word: &String| {
            let Ok(inside) = word.parse() else { return word.clone() };
            let (socket, ends) = (UdpSocket::bind("127.0.0.1:0").unwrap(), Arc::clone(&ends));
            socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            let outside = socket.local_addr().unwrap().to_string();
            let members = members.clone();
            thread::spawn(move || {
                let (mut tool, mut buffer) = (inside, vec![0; 1 << 16]);
                while !ends.load(Ordering::Relaxed) {
                    let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
                    let bytes = &buffer[..length];
                    if from == inside {
                        let _ = socket.send_to(bytes, tool);
                    } else if !members.contains(&format!("\"{from}\"")) {
                        tool = from;
                        let _ = socket.send_to(bytes, inside);
                    }
                }
            });
            outside
        };
        Router { outside: inside.iter().map(translate).collect(), ends }
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn an_address_that_only_the_operator_reaches_is_refused() {
    let (cluster, log) = (Cluster::new("unreached"), Log::new());
    let (mut members, inside) = (cluster.start(&log), places());
    all_take_part(&cluster);
    members.pop();
    let (_new, router) = (join(&cluster, "n4", &inside), Router::to(&cluster, &inside));
    let words = format!("does not reach n4/leader at {}", router.outside[1]);
    refusal(&cluster, &with(&["add", "n4", "--force"], &router.outside), 4, &words);
    cluster.put("decided by", "n1 and n2");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_member_that_only_the_operator_reaches_does_not_count() {
    let (cluster, log) = (Cluster::new("cut-off"), Log::new());
    let _others = ["n1", "n2"].map(|name| Member::start(&cluster, name, &log));
    let (orders, mut losses) = std::io::pipe().unwrap();
    let mut deaf = cluster.node("n3");
    deaf.arg("--faults").stdin(orders);
    let _deaf = Member::spawn("n3", deaf, &log);
    all_take_part(&cluster);
    losses.write_all(b"n1 100\nn2 100\n").unwrap();
    wait_until("the primary misses n3", || {
        let status = out(&cluster.ask(&["status"]));
        let misses = |it| {
            status.contains(&format!("primary is {it}"))
                && status.contains(&format!("{it} has had no answer from n3"))
        };
        ["n1", "n2"].into_iter().any(misses).then_some(())
    });
    refusal(&cluster, &["remove", "n2"], 4, "n3 runs, and does not answer the primary");
    cluster.put("decided by", "n1 and n2");
}

/// The first new member passes all checks, and dies while it fetches the state.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_quorum_needs_a_new_member_only_once_that_holds_the_state() {
    let (cluster, log) = (Cluster::new("two-steps"), Log::new());
    let (mut members, inside) = (cluster.start(&log), places());
    all_take_part(&cluster);
    fill(&cluster, 200);
    members.pop();
    let new = join(&cluster, "n4", &inside);
    let add = with(&["member", "add", "n4", CONFIG[0], CONFIG[1]], &inside);
    let adding = Member::spawn("add", cluster.command(&add), &log);
    log.says("epoch 1 begins");
    drop(new);
    cluster.put("decided by", "n1 and n2");
    drop(adding);
    cluster.done(&["member", "remove", "n4", "--force"]);

    let at = places();
    let _new = join(&cluster, "n5", &at);
    let add = ["member", "add", "n5", "--json", "--timeout", "60", CONFIG[0], CONFIG[1]];
    let list = json(&cluster.synod(&with(&add, &at)));
    assert_eq!(["leader", "acceptor"].map(|role| &list["members"][3][role]["since"]), [3, 4]);
    cluster.put("decided by", "n1, n2 and n5");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "long: .ci/run runs it"]
fn a_member_with_too_little_memory_is_refused() {
    let (cluster, log) = (Cluster::new("cramped"), Log::new());
    let (_members, at) = (cluster.start(&log), places());
    fill(&cluster, 700);
    let mut small = std::process::Command::new("sh");
    small.args(["-c", "ulimit -v 880000 && exec \"$@\"", "sh", env!("CARGO_BIN_EXE_synod")]);
    small.args(with(&["node", "n4", "--join", CONFIG[0], CONFIG[1]], &at));
    small.current_dir(&*cluster.folder).env("MALLOC_ARENA_MAX", "2");
    let _new = Member::spawn("n4", small, &log);
    log.says("n4: acceptor at");
    refusal(&cluster, &with(&["add", "n4"], &at), 4, "its memory allows a store of 16 MiB");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_change_does_all_that_it_is_told_or_is_refused() {
    let (cluster, log) = (Cluster::new("witness"), Log::new());
    let (_members, at) = (cluster.start(&log), places());
    all_take_part(&cluster);
    let witness = join(&cluster, "w", &at[2..]);
    cluster.done(&with(&["member", "add", "w"], &at[2..]));
    drop(witness);
    let _both = join(&cluster, "w", &at);
    refusal(&cluster, &with(&["move", "w"], &at), 2, "w has no leader");
    for again in [&["--json"][..], &["--json", "--quorums", "3", "3"]] {
        let list = json(&cluster.ask(&with(&[&["member", "add", "w"], again].concat(), &at)));
        assert_eq!([&list["epoch"], &list["members"][3]["leader"]["since"]], [2, 2]);
    }
    let other_quorums = with(&["add", "w", "--quorums", "4", "1"], &at);
    refusal(&cluster, &other_quorums, 4, "the quorums are 3 and 3");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn members_say_how_to_change_addresses_that_an_epoch_has_set() {
    let (cluster, log) = (Cluster::new("readdressed"), Log::new());
    let mut members = cluster.start(&log);
    all_take_part(&cluster);
    replace_n3(&cluster, &mut members);
    let (old, ports) = (cluster.config(), free_ports(6).unwrap());
    members.clear();
    let readdress = |file: String| {
        let moves = old.parties().zip(&ports);
        moves.fold(file, |file, ((_, at), port)| {
            file.replace(&at.to_string(), &format!("127.0.0.1:{port}"))
        })
    };
    cluster.edit(readdress);
    members = ["n1", "n3"].map(|name| Member::start(&cluster, name, &log)).into();
    let words = "the file and the epoch differ: n3/";
    log.says(words);
    let ask = |args: &[&str]| cluster.synod(&[args, &CONFIG].concat());
    let list = wait_until("the list tells", || {
        Some(ask(&["member", "list", "--file"])).filter(|list| err(list).contains(words))
    });
    wait_until("the status tells", || err(&ask(&["status"])).contains(words).then_some(()));

    members.clear();
    cluster.edit(|_| readdress(out(&list)));
    let _members = ["n1", "n3"].map(|name| Member::start(&cluster, name, &log));
    cluster.put("decided by", "n1 and n3");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_log_that_is_kept_outlasts_changes_and_restarts_and_reaches_new_leaders() {
    let (cluster, log) = (Cluster::new("kept-log"), Log::new());
    set_snapshot(&cluster, 1 << 40);
    let mut members = cluster.start(&log);
    all_take_part(&cluster);
    for key in ["first", "second"] {
        fill(&cluster, 10);
        cluster.put(key, "entry");
        replace_n3(&cluster, &mut members);
    }
    let whole = cluster.done(&["log", "--json"]);
    assert!(whole.starts_with(r#"{"instance":0,"#) && whole.contains("put second entry"));
    members.clear();
    let _members = cluster.start(&log);
    for leader in ["n1", "n2", "n3"] {
        wait_until("each leader has the whole log", || {
            out(&cluster.ask(&["log", "--json", "--leader", leader]))
                .starts_with(&whole)
                .then_some(())
        });
    }
}

fn watcher(cluster: &Cluster, log: &Log) -> Member {
    let args = ["log", "--follow", "--json", "--prefix", "w/", CONFIG[0], CONFIG[1]];
    let watcher = Member::spawn("watcher", cluster.command(&args), log);
    cluster.put("w/1", "x");
    log.says("put w/1");
    watcher
}

#[test]
fn the_log_has_a_gap_only_where_no_leader_has_kept_it_and_says_so() {
    let (cluster, log) = (Cluster::new("gap"), Log::new());
    set_snapshot(&cluster, 100_000);
    let mut members = cluster.start(&log);
    let watcher = watcher(&cluster, &log);
    watcher.signal("STOP");
    let trimmed = |leader: &str| {
        let output = cluster.ask(&["log", "--json", "--from", "1", "--leader", leader]);
        let first: Value = serde_json::from_str(out(&output).lines().next()?).unwrap();
        assert_eq!(output.status.code() == Some(1), out(&output).contains(r#""gap""#));
        first["last"].as_u64().filter(|last| *last > 8)
    };
    wait_until("all leaders trim", || {
        fill(&cluster, 4);
        ["n1", "n2", "n3"].into_iter().try_for_each(|leader| trimmed(leader).map(drop))
    });
    cluster.put("w/2", "x");
    watcher.signal("CONT");
    log.wait_for(r#""operation":"gap""#);
    log.wait_for("put w/2");

    // A leader that starts again has only the log after its snapshot.
    members.pop();
    members.push(Member::start(&cluster, "n3", &log));
    all_take_part(&cluster);
    let first = |args: &[&str]| -> u64 {
        let log = cluster.done(&[&["log"], args].concat());
        log.split_whitespace().next().unwrap().parse().unwrap()
    };
    assert!(first(&[]) <= first(&["--leader", "n1"]));
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_watcher_follows_the_members_when_all_leaders_are_exchanged() {
    let (cluster, log) = (Cluster::new("watched"), Log::new());
    let (mut members, at) = (cluster.start(&log), places());
    all_take_part(&cluster);
    let _watcher = watcher(&cluster, &log);
    let _new = join(&cluster, "n4", &at);
    cluster.done(&with(&["member", "add", "n4"], &at));
    cluster.put("w/2", "x");
    log.says("put w/2");
    let new = cluster.done(&["member", "list", "--file"]);
    fs::write(cluster.folder.join("test/new.toml"), new).unwrap();
    let done = |args: &[&str]| {
        let output = cluster.synod(&[args, &["--config", "test/new.toml"]].concat());
        assert!(output.status.success(), "{output:?}");
    };
    for old in ["n3", "n2", "n1"] {
        done(&["member", "remove", old, "--force"]);
        members.pop();
    }
    done(&["put", "w/3", "x"]);
    log.says("put w/3");
}
