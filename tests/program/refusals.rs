//! Tests of members that refuse to start, and of clients that the cluster refuses. The tests check the error messages
//! and exit codes that users see. The tests of the underlying rules are in `src/host/admission`,
//! `src/membership/identity.rs` and `tests/library/recovery.rs`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use synod::internals::env::folder::Directory;
use synod::internals::storage::journal::Journal;
use synod::internals::storage::journal::disk::DiskJournal;
use synod::internals::storage::journal::identity::Label;
use synod::lab::free_ports;
use synod_paxos::{Ballot, LeaderId, Record};

use crate::common::{CONFIG, Cluster, Log, Member, Spawned, err, json, out, text, wait_until};

const N1: [&str; 3] = ["n1", CONFIG[0], CONFIG[1]];
const NEW_N1: [&str; 4] = ["n1", CONFIG[0], CONFIG[1], "--new"];

/// Checks that a text has all of these words.
fn has(text: &str, words: &[&str]) {
    words.iter().for_each(|words| assert!(text.contains(words), "'{words}' is not in {text}"));
}

fn remove(path: &Path) {
    let _ = fs::remove_file(path);
    let _ = fs::remove_dir_all(path);
}

fn swap(cluster: &Cluster, one: &str, two: &str) {
    let [one, two, aside] = [one, two, "aside"].map(|path| cluster.data(path));
    fs::rename(&one, &aside).unwrap();
    fs::rename(&two, &one).unwrap();
    fs::rename(&aside, &two).unwrap();
}

#[test]
fn a_member_with_a_damaged_foreign_or_lost_journal_is_refused() {
    let cluster = Cluster::new("refused");
    let journal = cluster.data("n1/acceptor/journal-00000001");
    let mut bytes = fs::read(&journal).unwrap();
    bytes[700] ^= 4;
    fs::write(&journal, bytes).unwrap();
    let damaged = "journal-00000001 is damaged at byte 512";
    has(&cluster.cannot_start(&N1, 4), &[damaged, "synod member replace"]);

    let n2 = ["n2", CONFIG[0], CONFIG[1]];
    swap(&cluster, "n2", "n3");
    has(&cluster.cannot_start(&n2, 4), &["the journal of n3/leader, not of n2/leader"]);
    swap(&cluster, "n2", "n3");
    swap(&cluster, "n2/leader", "n2/acceptor");
    has(&cluster.cannot_start(&n2, 4), &["the journal of n2/acceptor, not of n2/leader"]);
    swap(&cluster, "n2/leader", "n2/acceptor");

    let log = Log::new();
    let _running = Member::start(&cluster, "n2", &log);
    log.wait_for("acceptor at");
    has(&cluster.cannot_start(&n2, 1), &["in use"]);

    let n3 = ["n3", CONFIG[0], CONFIG[1]];
    fs::remove_dir_all(cluster.data("n3/acceptor")).unwrap();
    fs::create_dir(cluster.data("n3/acceptor")).unwrap();
    has(&cluster.cannot_start(&n3, 4), &["its disk is lost"]);
    fs::remove_dir_all(cluster.data("n3")).unwrap();
    has(&cluster.cannot_start(&n3, 4), &["its disk is lost"]);
}

/// The configuration file is invalid, or does not match the command or the journal.
#[test]
fn a_member_whose_file_is_wrong_is_refused() {
    let cluster = Cluster::new("wrong-file");
    let right = fs::read_to_string(cluster.folder.join(CONFIG[1])).unwrap();
    let other = |name: &str, text: String| {
        assert_ne!(text, right);
        fs::write(cluster.folder.join(name), text).unwrap();
    };
    other("test/twice.toml", right.replace("name = \"n2\"", "name = \"n1\""));
    let line_of = |name: &str| {
        let at = right.find(&format!("name = \"{name}\"")).unwrap();
        right[..at].matches('\n').count() + 1
    };
    let (first, again) = (line_of("n1"), line_of("n2"));
    let twice = format!("test/twice.toml, line {again}: \"n1\" stands in line {first} already");
    has(&cluster.cannot_start(&["n1", "--config", "test/twice.toml"], 2), &[&twice]);

    other("test/quorums.toml", format!("{right}\n[quorums]\nphase1 = 3\nphase2 = 1\n"));
    has(
        &cluster.cannot_start(&["n1", "--config", "test/quorums.toml"], 4),
        &["its quorums are 2 and 2 and not 3 and 1", "use the file that the journal was made with"],
    );

    let alone = [&N1[..], &["--without", "n1"]].concat();
    has(&cluster.cannot_start(&alone, 2), &["n1 cannot do without itself"]);
    let n7 = ["n7", CONFIG[0], CONFIG[1]];
    has(&cluster.cannot_start(&n7, 2), &["no member 'n7'; there are n1, n2, n3"]);
}

pub(crate) fn copy(cluster: &Cluster, from: &str, to: &str) {
    let _ = fs::remove_dir_all(cluster.data(to));
    for role in ["leader", "acceptor"] {
        fs::create_dir_all(cluster.data(to).join(role)).unwrap();
        for file in fs::read_dir(cluster.data(from).join(role)).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), cluster.data(to).join(role).join(file.file_name())).unwrap();
        }
    }
}

/// The number of entries in the journal of n1/acceptor.
fn entries(cluster: &Cluster) -> u64 {
    let looked = cluster.synod(&["inspect", "test/data/n1/acceptor", "--json"]);
    json(&looked)["entries"].as_u64().unwrap()
}

/// Waits until each role of n2 and n3 has saved that it has met all five other roles.
fn wait_until_all_are_remembered(cluster: &Cluster) {
    for role in ["n2/leader", "n2/acceptor", "n3/leader", "n3/acceptor"] {
        let file = cluster.data(role).join("peers");
        wait_until("a role remembers all others", || {
            let peers = fs::read_to_string(&file).unwrap_or_default();
            (peers.matches("\npeer ").count() >= 5).then_some(())
        });
    }
}

/// The other members remember this member's journal, and continue without the member.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_member_that_has_lost_its_disk_or_has_an_older_copy_is_refused_by_the_others() {
    let (cluster, log) = (Cluster::new("lost"), Log::new());
    let mut members = cluster.start(&log);
    cluster.put("colour", "blue");
    wait_until_all_are_remembered(&cluster);
    assert_eq!(members.remove(0).terminate(), Some(0));
    copy(&cluster, "n1", "backup");
    let first = Member::start(&cluster, "n1", &log);
    let before = entries(&cluster);
    wait_until("n1 votes again", || {
        cluster.put("colour", "red");
        (entries(&cluster) > before + 2).then_some(())
    });
    drop(first);

    copy(&cluster, "backup", "n1");
    has(
        &cluster.cannot_start(&N1, 4),
        &[" began with a journal of ", "this is an older copy, such as a backup"],
    );
    cluster.put("colour", "green");
    has(&out(&cluster.synod(&[&["status"][..], &CONFIG].concat())), &["the others refuse n1: "]);

    let lost =
        [" has run before with another journal (", "its disk is lost", "synod member replace"];
    remove(&cluster.data("n1"));
    has(&cluster.cannot_start(&NEW_N1, 4), &lost);
    cluster.put("colour", "grey");

    // While no other member is running, none can object, so the member waits.
    drop(members);
    remove(&cluster.data("n1"));
    let mut command = cluster.node("n1");
    command.arg("--new");
    let alone = Member::spawn("n1", command, &log);
    let (_, line) = log.wait_for("does not take part yet: its journal is empty");
    has(&line, &["n2/leader", "n3/acceptor", "can be named with --without"]);
    let _second = Member::start(&cluster, "n2", &log);
    log.wait_for("has run before with another journal (n2/");
    assert_eq!(alone.wait(), Some(4));
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_first_start_waits_for_a_missing_member_unless_it_is_named() {
    let (cluster, log) = (Cluster::new("first"), Log::new());
    let members = ["n1", "n2"].map(|name| Member::start(&cluster, name, &log));
    let status = [&["status", "--timeout", "5"][..], &CONFIG].concat();
    wait_until("all four roles wait for n3", || {
        let shown = out(&cluster.synod(&status));
        (shown.matches("waits for n3/leader").count() >= 4).then_some(())
    });
    drop(members);
    let _members = ["n1", "n2"].map(|name| {
        let mut command = cluster.node(name);
        command.args(["--without", "n3"]);
        Member::spawn(name, command, &log)
    });
    cluster.put("colour", "blue");
}

/// A cluster has run with one member, and an operator adds a second member to the configuration file. The configuration
/// file of another cluster has the address of the first member.
#[test]
#[ignore = "long: .ci/run runs it"]
fn members_and_clients_with_another_file_are_refused() {
    let (cluster, log) = (Cluster::new("another-file"), Log::new());
    let ports = free_ports(16).unwrap();
    let port = ports[0].to_string();
    for name in ["one", "other"] {
        let made = cluster.synod(&["init", name, "--no-keys", "--members", "1", "--port", &port]);
        assert!(made.status.success(), "{}", err(&made));
    }
    let spawn = |name, args: &[&str]| {
        let command = cluster.command(&[&["--log", "info", "node", name], args].concat());
        Member::spawn(name, command, &log)
    };
    let _old = spawn("n1", &["--config", "one/cluster.toml"]);
    let put = cluster.synod(&["put", "a", "old", "--config", "one/cluster.toml"]);
    assert_eq!(put.status.code(), Some(0), "{}", err(&put));

    let (leader, acceptor) = (ports[2], ports[3]);
    let added = format!(
        "\n[[member]]\nname = \"n2\"\ndata = \"data/n2\"\nleader = \"127.0.0.1:{leader}\"\n\
         acceptor = \"127.0.0.1:{acceptor}\"\n\n# All settings"
    );
    let file = fs::read_to_string(cluster.folder.join("one/cluster.toml")).unwrap();
    let grown = file.replace("\n# All settings", &added);
    assert_ne!(file, grown);
    fs::write(cluster.folder.join("one/grown.toml"), grown).unwrap();
    let _new = spawn("n2", &["--config", "one/grown.toml", "--new"]);
    log.wait_for("n2/leader does not take part: members that are up have another file");

    let refused = |args: &[&str], code: i32, words: &[&str]| {
        let output = cluster.synod(args);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {}", err(&output));
        has(&text(&[&output.stdout[..], &output.stderr].concat()), words);
    };
    let grown = ["--config", "one/grown.toml", "--timeout", "2"];
    refused(&[&["get", "a"], &grown[..]].concat(), 4, &["it has 1 members and not 2"]);
    let other_file = "is of this cluster by another file";
    refused(&[&["status"], &grown[..]].concat(), 1, &[other_file, "waits for"]);
    let other = ["--config", "other/cluster.toml", "--timeout", "2"];
    refused(&[&["put", "a", "new"], &other[..]].concat(), 4, &["is of another cluster"]);
    let got = cluster.synod(&["get", "a", "--config", "one/cluster.toml"]);
    assert_eq!(out(&got), "old");
}

/// Starts a member, and kills it as soon as it reports that it has started. Returns the error message if it does not
/// start.
fn starts(mut command: Command) -> Result<(), String> {
    let mut process = Spawned::new(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let out = process.stdout.take().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(out));
    let said = lines.next().transpose().unwrap();
    process.kill().unwrap();
    let output = process.output();
    said.map(drop).ok_or_else(|| err(&output))
}

fn new_node(cluster: &Cluster) -> Command {
    cluster.command(&[&["node"], &NEW_N1[..]].concat())
}

/// If one role of a member has already run and the journal of the other role is missing, that journal is lost. The
/// member must not create a new one.
#[test]
fn a_member_is_not_new_if_one_of_its_roles_has_run() {
    let cluster = Cluster::new("new-half");
    let folder = Directory::lock(&cluster.data("n1/acceptor")).unwrap();
    let me = Label { cluster: cluster.config().identity(), member: "n1/acceptor".to_owned() };
    let (mut journal, _) = DiskJournal::open(Box::new(folder), &me).unwrap();
    let ballot = Ballot { round: 1, leader: LeaderId(0) };
    journal.append(vec![Record::Promised(ballot)]).unwrap();
    drop(journal);
    fs::remove_dir_all(cluster.data("n1/leader")).unwrap();
    let there = "n1/acceptor: there is something here already (identity)";
    has(&cluster.cannot_start(&NEW_N1, 4), &[there]);
    assert!(!cluster.data("n1/leader/identity").exists());
    has(&cluster.cannot_start(&N1, 4), &["there is no journal here"]);
}

/// In place of a data directory or one of its files, the test puts a file, a broken link or a pipe.
#[test]
fn a_data_directory_that_cannot_be_used_is_named_with_what_to_do() {
    let cluster = Cluster::new("new-unusable");
    let path = cluster.data("n1");
    remove(&path);
    let says = |command: Command, words: &[&str]| {
        let error = starts(command).unwrap_err();
        has(&error, words);
        assert!(!error.contains("its disk is lost"), "{error}");
    };
    fs::write(&path, "a file").unwrap();
    says(cluster.node("n1"), &["n1/leader", "is where a folder should be"]);
    says(new_node(&cluster), &["n1/leader", "is where a folder should be"]);
    remove(&path);
    symlink("nowhere", &path).unwrap();
    says(cluster.node("n1"), &["n1 is a symbolic link that leads nowhere", "is the disk mounted"]);
    says(new_node(&cluster), &["n1", "is where a folder should be", "is the disk mounted"]);
    remove(&path);
    // A symbolic link to an existing folder is allowed.
    fs::create_dir(cluster.data("elsewhere")).unwrap();
    symlink("elsewhere", &path).unwrap();
    starts(new_node(&cluster)).unwrap();
    for name in ["identity", "journal-00000001", "peers"] {
        let file = cluster.data("n1/leader").join(name);
        let kept = fs::read(&file).ok();
        remove(&file);
        assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
        says(cluster.node("n1"), &[name, "Something else is where a file should be"]);
        remove(&file);
        kept.into_iter().for_each(|bytes| fs::write(&file, bytes).unwrap());
    }
    starts(cluster.node("n1")).unwrap();
}

/// Once there is enough space, the member can create its journal.
#[test]
fn a_disk_without_room_for_a_new_journal_is_named() {
    let cluster = Cluster::new("new-full");
    remove(&cluster.data("n1"));
    let node = new_node(&cluster);
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\""]);
    shell.arg(node.get_program()).args(node.get_args()).current_dir(&*cluster.folder);
    let error = starts(shell).unwrap_err();
    let remedy = "start the member again";
    has(&error, &["cannot use journal-00000001", "limits the size of files", remedy]);
    starts(new_node(&cluster)).unwrap();
}
