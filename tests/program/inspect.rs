//! Tests of `synod inspect`: what it shows of valid and of damaged journals, and that it changes no files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde_json::{Value, json};
use synod::internals::env::folder::Directory;
use synod::internals::storage::journal::Journal;
use synod::internals::storage::journal::disk::{DiskJournal, create};
use synod::internals::storage::journal::identity::{JournalId, Label};
use synod::internals::storage::journal::segment::SMALLEST_SEGMENT;
use synod_paxos::{Ballot, ClientId, Command, Decree, Instance, LeaderId, Record, RequestId, Vote};

use crate::common::{Cluster, err, out};

/// All files in a folder and its subfolders, with their contents and the times of their last changes.
fn snapshot(folder: &Path) -> Vec<(PathBuf, Vec<u8>, SystemTime)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let changed = fs::metadata(&path).unwrap().modified().unwrap();
        match path.is_dir() {
            true => {
                found.extend(snapshot(&path));
                found.push((path, Vec::new(), changed));
            }
            false => found.push((path.clone(), fs::read(&path).unwrap(), changed)),
        }
    }
    found.sort();
    found
}

/// Runs `synod inspect`, and checks that it changes no file. Returns the exit code, the standard output and the
/// standard error.
fn inspect(cluster: &Cluster, args: &[&str]) -> (i32, String, String) {
    let before = snapshot(&cluster.folder);
    let output = cluster.synod(&[&["inspect"], args].concat());
    assert!(before == snapshot(&cluster.folder), "{args:?} has changed something");
    (output.status.code().unwrap(), out(&output), err(&output))
}

fn ballot(round: u32) -> Ballot {
    Ballot { round, leader: LeaderId(1) }
}

/// Writes a journal with several segments for the role n9/acceptor.
fn written(cluster: &Cluster) -> PathBuf {
    let path = cluster.data("n9/acceptor");
    fs::create_dir_all(&path).unwrap();
    let identity = Label { cluster: cluster.config().identity(), member: "n9/acceptor".to_owned() };
    // The test locks the folder only once. A process that another test starts may inherit the lock for a moment, and
    // then a second attempt would fail.
    let mut folder = Directory::lock(&path).unwrap();
    create(&mut folder, &identity, SMALLEST_SEGMENT, JournalId(7)).unwrap();
    let (mut journal, _) = DiskJournal::open(Box::new(folder), &identity).unwrap();
    journal.append(vec![Record::Promised(ballot(3)), Record::Promised(ballot(2))]).unwrap();
    for instance in 4..14 {
        let id = RequestId { client: ClientId::original(6), sequence: instance };
        let command = Command { id, acknowledged: 0, payload: vec![b'x'; 20_000].into() };
        let (instance, decree) = (Instance(instance), Decree::Command(command));
        journal.append(vec![Record::Voted(Vote { instance, ballot: ballot(3), decree })]).unwrap();
    }
    path
}

#[test]
fn the_contents_of_a_journal_are_shown() {
    let cluster = Cluster::new("inspect");
    written(&cluster);
    let (code, out, error) = inspect(&cluster, &["test/data/n9", "--records"]);
    assert_eq!((code, error.as_str()), (0, ""));
    for line in ["member           n9/acceptor", "voted in         instances 4 to 13"] {
        assert!(out.contains(line), "'{line}' is not in {out}");
    }
    let lines: Vec<&str> = out.lines().collect();
    assert_eq!(lines[lines.len() - 12].trim(), "1  promised 3.n2");
    let last = format!("12  voted in 13 under 3.n2 for C7#13, 20000 bytes: {}...", "x".repeat(60));
    assert_eq!(lines[lines.len() - 1].trim(), last);

    let (_, out, _) = inspect(&cluster, &["test/data/n9", "--records", "--json"]);
    let shown: Value = serde_json::from_str(&out).unwrap();
    let entries = [
        ("sound", json!(true)),
        ("error", Value::Null),
        ("segments", json!(4)),
        ("segment_bytes", json!(SMALLEST_SEGMENT)),
        ("torn_bytes", json!(0)),
        ("entries", json!(11)),
        ("rounds", json!(0)),
        ("promises", json!(2)),
        ("votes", json!(10)),
        ("last_round", Value::Null),
        ("instances", json!([4, 13])),
        ("highest_promise", json!({ "round": 3, "leader": "n2" })),
    ];
    entries.iter().for_each(|(key, value)| assert_eq!(shown[key], *value, "{key}"));
    assert_eq!(shown["records"].as_array().unwrap().len(), 12);

    let (code, out, _) = inspect(&cluster, &["test/data/n1", "--json"]);
    let both: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        (code, &both[0]["member"], &both[1]["member"]),
        (0, &"n1/leader".into(), &"n1/acceptor".into())
    );
    assert!(both[0].get("records").is_none() && both[1]["entries"] == 0);
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn damage_torn_writes_and_missing_files_are_named() {
    let cluster = Cluster::new("inspect-damaged");
    let path = written(&cluster);
    let last = path.join("journal-00000004");
    let whole = fs::read(&last).unwrap();
    let mut torn = whole.clone();
    torn[1024..1536].fill(0);
    fs::write(&last, torn).unwrap();
    let (code, out, error) = inspect(&cluster, &["test/data/n9"]);
    assert!(code == 0 && out.contains("the next start clears them"), "{out}{error}");

    let mut flipped = whole.clone();
    flipped[600] ^= 1;
    fs::write(&last, flipped).unwrap();
    let (code, out, error) = inspect(&cluster, &["test/data/n9/acceptor"]);
    for line in [
        "damaged           journal-00000004, at byte 512",
        "last sound entry  10",
        "verdict           cannot be used",
    ] {
        assert!(out.contains(line), "'{line}' is not in {out}");
    }
    let wanted = "test/data/n9/acceptor: journal-00000004 is damaged at byte 512: ";
    assert!(code == 1 && error.contains(wanted), "{error}");
    assert!(error.contains("synod member replace"), "{error}");
    let (code, out, _) = inspect(&cluster, &["test/data/n9/acceptor", "--json"]);
    let shown: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &shown["sound"]), (1, &json!(false)));
    assert!(shown["error"].as_str().unwrap().contains("damaged at byte 512"), "{shown}");
    let damage = json!({ "file": "journal-00000004", "byte": 512, "last_sound_entry": 10 });
    assert_eq!(shown["damage"], damage);

    let mut head = whole.clone();
    head[300] ^= 1;
    fs::write(&last, head).unwrap();
    let (code, _, error) = inspect(&cluster, &["test/data/n9/acceptor"]);
    assert!(code == 1 && error.contains("is damaged at byte 300: its head"), "{error}");

    fs::remove_file(&last).unwrap();
    let (code, _, error) = inspect(&cluster, &["test/data/n9"]);
    assert!(code == 1 && error.contains("journal-00000004 is damaged at byte 0: it is missing"));
    // An empty disk may have folders for the roles, but without journals.
    fs::create_dir_all(cluster.data("n8/leader")).unwrap();
    for missing in ["test/data/n8", "test/data/n8/leader"] {
        let (code, _, error) = inspect(&cluster, &[missing]);
        assert!(code == 1 && error.contains("its disk is lost"), "{error}");
    }
    fs::create_dir(cluster.data("n7")).unwrap();
    for other in ["test/data", "test/cluster.toml", "test/data/n7", "test/data/nope"] {
        let (code, _, error) = inspect(&cluster, &[other]);
        assert!(code == 2 && error.contains("take one like local/data/n1"), "{error}");
        assert!(!error.contains("disk is lost"), "{error}");
    }
    assert_eq!(inspect(&cluster, &[]).0, 2);
}

/// Journals contain the data that clients have written, so other users must not read them.
#[test]
fn other_users_cannot_read_journals() {
    use std::os::unix::fs::PermissionsExt;

    let cluster = Cluster::new("inspect-private");
    let mut found = 0;
    for (path, ..) in snapshot(&cluster.folder.join("test/data")) {
        let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
        found += 1;
    }
    assert!(found >= 3 * (3 + 2 * 3), "{found} files and folders");
}
