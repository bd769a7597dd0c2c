//! Tests of `synod status` with a real cluster. The tests in `src/client/health.rs` cover all other verdicts.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::common::{self, CONFIG, Cluster, Log, out, wait_until};

/// Waits until `synod status` ends with this exit code and prints these words. Returns the output.
fn status(cluster: &Cluster, code: i32, words: &str) -> String {
    wait_until(words, || {
        let output = cluster.synod(&[&["status", "--timeout", "1"][..], &CONFIG].concat());
        let is_it = output.status.code() == Some(code) && out(&output).contains(words);
        is_it.then(|| out(&output))
    })
}

#[test]
fn the_verdict_says_who_is_missing_and_what_that_means() {
    let cluster = Cluster::new("status");
    let mut members = cluster.start(&Log::new());
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| (0..9).for_each(|_| cluster.put("colour", &"blue".repeat(250))));
        // While a member writes a batch to its journal, `synod inspect` must not report damage.
        while !puts.is_finished() {
            let looked = cluster.synod(&["inspect", "test/data/n1"]);
            assert_eq!(looked.status.code(), Some(0), "{}", common::err(&looked));
        }
    });
    let well = status(&cluster, 0, "histories agree, of 3 leaders");
    for words in ["test is healthy", "primary is n", "3 of 3 acceptors answer, 2 needed"] {
        assert!(well.contains(words), "'{words}': {well}");
    }
    assert!(well.lines().all(|line| line.len() <= 80), "{well}");
    assert!(!well.contains("L1") && !well.contains(".L"), "{well}");

    let shown = common::json(&cluster.synod(&[&["status", "--json"], &CONFIG[..]].concat()));
    assert_eq!((&shown["cluster"], &shown["verdict"]), (&json!("test"), &json!("healthy")));
    let about: Vec<&Value> =
        shown["findings"].as_array().unwrap().iter().map(|it| &it["about"]).collect();
    assert!(about.contains(&&json!("quorum")) && about.contains(&&json!("histories")), "{shown}");
    let rows = shown["members"].as_array().unwrap();
    assert_eq!(rows.len(), 6);
    let leader = &rows[0]["status"]["role"]["leader"];
    let primary = leader["primary"].as_str().unwrap();
    assert!(["n1", "n2", "n3"].contains(&primary), "{leader}");
    assert_eq!(leader["ballot"]["leader"], leader["primary"], "{leader}");

    drop(members.pop());
    let less = status(&cluster, 1, "test is degraded");
    for words in ["no answer from n3", "2 of 3 acceptors answer, 2 needed"] {
        assert!(less.contains(words), "'{words}': {less}");
    }
    drop(members.pop());
    status(&cluster, 1, "the quorum is lost: 1 of 3 acceptors answers, 2 needed");
    drop(members);
    status(&cluster, 1, "test is down");
}

/// If the output is not a terminal, the command does not overwrite earlier lines, but adds new lines for each check.
#[test]
fn a_cluster_is_watched_until_the_command_is_ended() {
    let cluster = Cluster::new("watch");
    let args = [&["status", "--timeout", "0.05", "--watch", "0.05"], &CONFIG[..]].concat();
    let mut watch = cluster.command(&args).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut verdicts = lines.inspect(|line| assert!(!line.contains('\u{1b}'), "{line}"));
    assert_eq!(verdicts.by_ref().filter(|line| line == "test is down").take(3).count(), 3);
    let id = watch.id().to_string();
    // A shell can make background processes ignore SIGINT, and this test may run in such a process.
    assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
    assert_eq!(watch.wait().unwrap().code(), None);
}
