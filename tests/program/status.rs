//! Tests of `synod status` with a real cluster. The tests in `src/client/health.rs` cover all other verdicts.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::pty::{self, OpenptFlags};
use serde_json::{Value, json};

use crate::common::{self, CONFIG, Cluster, Log, Member, Spawned, out, signal, wait_until};

/// Waits until `synod status` ends with this exit code and prints these words. Returns the output.
fn status(cluster: &Cluster, code: i32, words: &str) -> String {
    wait_until(words, || {
        let output = cluster.synod(&[&["status", "--timeout", "1"][..], &CONFIG].concat());
        let is_it = output.status.code() == Some(code) && out(&output).contains(words);
        is_it.then(|| out(&output))
    })
}

#[test]
#[ignore = "long: .ci/run runs it"]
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
    let mut watch = Spawned::new(cluster.command(&args).stdout(Stdio::piped()));
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut verdicts = lines.inspect(|line| assert!(!line.contains('\u{1b}'), "{line}"));
    assert_eq!(verdicts.by_ref().filter(|line| line == "test is down").take(3).count(), 3);
    // A shell can make background processes ignore SIGINT, and this test may run in such a process.
    signal(watch.id(), "TERM");
    assert_eq!(watch.wait().unwrap().code(), None);
}

/// `synod status --watch` at work.
struct Watch {
    _process: Member,
    output: Box<dyn BufRead>,
}

impl Watch {
    fn command(cluster: &Cluster, more: &[&str]) -> Command {
        cluster
            .command(&[&["status", "--timeout", "0.5", "--watch", "0.05"], more, &CONFIG].concat())
    }

    fn start(command: Command, to: Stdio, from: impl Read + 'static) -> Self {
        let process = Member::logging_to(command, to, Stdio::inherit());
        Watch { _process: process, output: Box::new(BufReader::new(from)) }
    }

    fn on_terminal(command: Command) -> Self {
        let screen = pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        pty::grantpt(&screen).and_then(|()| pty::unlockpt(&screen)).unwrap();
        let name = pty::ptsname(&screen, Vec::new()).unwrap();
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let terminal = rustix::fs::open(OsStr::from_bytes(name.as_bytes()), flags, Mode::empty());
        Self::start(command, terminal.unwrap().into(), File::from(screen))
    }

    /// Returns the next line that is as wanted. The command prints without end, so the deadline is always looked at.
    fn line(&mut self, is_wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + Duration::from_secs(30);
        let lines = self.output.by_ref().lines().map(Result::unwrap);
        let mut lines = lines.inspect(|line| assert!(Instant::now() < deadline, "{line}"));
        lines.find(|line| is_wanted(line)).unwrap()
    }
}

#[test]
fn a_watched_cluster_shows_what_it_does_in_a_second() {
    let cluster = Cluster::new("rates");
    let _members = cluster.start(&Log::new());
    cluster.put("colour", "blue");
    let watch = |args: &[&str]| {
        let (from, to) = std::io::pipe().unwrap();
        Watch::start(Watch::command(&cluster, args), to.into(), from)
    };
    let (mut text, mut json) = (watch(&[]), watch(&["--json"]));
    let rates = |line: &str| serde_json::from_str::<Value>(line).unwrap().get("rates").cloned();
    assert_eq!(rates(&json.line(|_| true)), None);
    let calm = json!({"commands_per_second": 0.0, "reads_per_second": 0.0, "commit_ms": null});
    json.line(|line| rates(line).as_ref() == Some(&calm));
    text.line(|line| line == "  a second: 0 commands, 0 reads");

    cluster.put("colour", "red");
    text.line(|line| line.starts_with("  a second: ") && line.contains("0 reads; a commit takes "));
    let has =
        |line: &str, field: &str| rates(line).is_some_and(|it| it[field].as_f64() > Some(0.0));
    json.line(|line| has(line, "commands_per_second"));
    cluster.done(&["get", "colour"]);
    json.line(|line| has(line, "reads_per_second"));
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn on_a_terminal_the_verdict_has_a_colour_unless_none_is_wanted() {
    let cluster = Cluster::new("colours");
    let mut members = cluster.start(&Log::new());
    let watch = |no_color: &str| {
        let mut command = Watch::command(&cluster, &[]);
        command.env("NO_COLOR", no_color);
        Watch::on_terminal(command)
    };
    let mut coloured = watch("");
    coloured.line(|line| line.starts_with("\u{1b}[Htest is \u{1b}[32mhealthy\u{1b}[m\u{1b}[K"));
    drop(members.pop());
    coloured.line(|line| line.contains("test is \u{1b}[33mdegraded\u{1b}[m"));
    coloured.line(|line| line.starts_with("\u{1b}[33m! no answer from n3"));
    drop(members);
    coloured.line(|line| line.contains("test is \u{1b}[31mdown\u{1b}[m"));
    assert_eq!(watch("1").line(|_| true), "\u{1b}[Htest is down\u{1b}[K");
}
