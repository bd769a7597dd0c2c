//! Tests of the command line as shells and scripts use it: arguments, names, environment variables, the demo, `synod
//! init`, and output that cannot be written.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, pipe};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::common::{
    CONFIG, Cluster, Folder, Log, Member, Spawned, err, full_disk, has_keys, json, out, synod,
};

#[test]
fn impossible_arguments_are_refused() {
    let bad: [&[&str]; 14] = [
        &["bench", "engine", "--limit", "0"],
        &["check", "--all", "gap"],
        &["demo", "--failed", "6"],
        &["demo", "--acceptors", "0"],
        &["demo", "--acceptors", "65"],
        &["demo", "--leaders", "0"],
        &["demo", "--phase1", "2", "--phase2", "3"],
        &["demo", "--runtime", "spawn", "--adversarial"],
        &["check", "no-such-system"],
        &["check", "--mutant", "no-such-mutant"],
        &["check", "--compare-stock", "no-such-system"],
        &["check", "gap", "--table"],
        &["check", "gap", "--backend", "no-such-back-end"],
        &["explore", "dueling", "--address", "192.0.2.1:1"],
    ];
    for args in bad {
        let output = synod(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(!output.stderr.is_empty() && output.stdout.is_empty(), "{args:?}");
    }
}

#[test]
fn every_command_shows_an_example() {
    for command in [
        "demo", "init", "node", "put", "get", "delete", "cas", "check", "mutants", "prove",
        "explore",
    ] {
        let output = synod(&[command, "--help"]);
        assert_eq!(output.status.code(), Some(0));
        assert!(out(&output).contains(&format!("synod {command} ")), "{command}");
    }
}

/// The error also lists the known names, in lines of at most 80 characters.
#[test]
fn the_error_for_a_wrong_name_says_what_may_be_meant() {
    for (args, meant) in [
        (&["check", "duelin"][..], "did you mean 'dueling'?"),
        (&["check", "swarm", "everthing"], "did you mean 'everything'?"),
        (&["check", "--mutant", "amnesai"], "did you mean 'amnesia'?"),
        (&["explore", "delings"], "did you mean 'dueling'?"),
        (&["prove", "--fault", "stale-acept"], "did you mean 'stale-accept'?"),
        (&["prove", "--without", "quorum meet"], "did you mean 'quorums meet'?"),
        (&["prove", "--fault", "amnesia"], "synod check --mutant amnesia"),
        (
            &["check", "--mutant", "amnesia", "gap"],
            "a system of its own, acceptor-crash: leave out gap",
        ),
        (&["check", "--mutant", "made-up-commands"], "synod prove --fault made-up-commands"),
        (&["node", "n1", "--log", "debg"], "take off, error, warn, info, debug or trace"),
    ] {
        let output = synod(args);
        let error = err(&output);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {error}");
        assert!(error.contains(meant), "{args:?}: {error}");
        let mut listed = error.lines().skip(1);
        assert!(listed.all(|line| line.len() <= 80), "{args:?}: {error}");
    }
}

fn with(name: &str, value: impl AsRef<OsStr>, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
    command.env_remove("SYNOD_CONFIG").env_remove("SYNOD_LOG").env(name, value);
    command.args(args).output().unwrap()
}

#[test]
fn negative_numbers_are_values_and_no_options() {
    for (args, words) in [
        (&["get", "k", "--timeout", "-1"][..], "take 0.001 to 86400 seconds"),
        (&["load", "--clients", "-1"], "-1 is not in 1..=1024"),
        (&["chaos", "--seed", "-1"], "invalid value '-1' for '--seed"),
        (&["put", "k", "-5"], "cannot read /nowhere"),
        (&["cas", "-1", "-2.5", "--expect", "-3"], "cannot read /nowhere"),
    ] {
        let output = with("SYNOD_CONFIG", "/nowhere", args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(err(&output).contains(words), "{args:?}: {}", err(&output));
    }
}

#[test]
fn the_environment_names_the_file_and_the_level() {
    for args in [&["get", "k"][..], &["keys"], &["log"], &["status"], &["node", "n1"]] {
        let output = with("SYNOD_CONFIG", "/nowhere/cluster.toml", args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(err(&output).contains("cannot read /nowhere/cluster.toml"), "{args:?}");
        let args = [args, &["--config", "/elsewhere.toml"]].concat();
        let output = with("SYNOD_CONFIG", "/nowhere/cluster.toml", &args);
        assert!(err(&output).contains("cannot read /elsewhere.toml"), "{args:?}");
        let help = out(&with("SYNOD_CONFIG", "", &[args[0], "--help"]));
        assert!(help.contains("SYNOD_CONFIG"), "{help}");
    }
    for (variable, args) in
        [("", &["get", "k"][..]), ("/nowhere.toml", &["get", "k", "--config", ""])]
    {
        let output = with("SYNOD_CONFIG", variable, args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(err(&output).contains("it is empty; name the cluster's file"), "{}", err(&output));
    }
    let output = with("SYNOD_LOG", OsStr::from_bytes(b"\xff"), &["check", "--list"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(err(&output).contains("SYNOD_LOG is not understood"), "{}", err(&output));
    let output = with("SYNOD_LOG", "nonsense", &["check", "gap"]);
    assert_eq!(output.status.code(), Some(2));
    let words = "SYNOD_LOG is not understood: 'nonsense' is no level; take off, error,";
    assert!(err(&output).contains(words), "{}", err(&output));
    assert_eq!(with("SYNOD_LOG", "", &["check", "--list"]).status.code(), Some(0));
}

#[test]
fn every_shell_gets_completions() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = synod(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0));
        let script = out(&output);
        assert!(script.contains("synod") && script.contains("swarm"), "{shell}");
    }
}

#[test]
fn the_demo_reports_in_words_and_in_json() {
    let output = synod(&["demo", "--commands", "100"]);
    assert_eq!(output.status.code(), Some(0));
    let text = out(&output);
    assert!(text.contains("100 of 100") && text.contains("The histories are equal."), "{text}");

    let output = synod(&["demo", "--commands", "100", "--seed", "7", "--json"]);
    assert_eq!(output.status.code(), Some(0));
    let report = json(&output);
    let keys = [
        "commands",
        "decided",
        "answered",
        "duplicates",
        "no_ops",
        "elapsed_ms",
        "commands_per_s",
        "latency_us",
        "histories_equal",
        "leaders",
        "pump",
        "seed",
        "runtime",
    ];
    has_keys(&report, &keys);
    has_keys(&report["latency_us"], &["p50", "p99"]);
    has_keys(&report["pump"], &["received", "dropped"]);
    has_keys(&report["leaders"][1], &["id", "primary", "decided", "digest"]);
    assert_eq!((&report["seed"], &report["answered"]), (&Value::from(7), &Value::from(100)));
}

#[test]
fn a_demo_without_a_quorum_says_why_and_fails() {
    let output = synod(&["demo", "--failed", "3", "--patience", "1"]);
    assert_eq!(output.status.code(), Some(1));
    let error = err(&output);
    assert!(error.contains("nothing can be decided: only 2 of 5 acceptors are up"), "{error}");
}

fn init(folder: &Folder, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
    command.arg("init").args(args).current_dir(&**folder).output().unwrap()
}

#[test]
fn init_says_what_is_wrong_and_what_to_do() {
    let folder = Folder::new("init-local");
    let init = |args: &[&str]| init(&folder, args);
    let made = init(&["local", "--members", "2"]);
    assert_eq!(made.status.code(), Some(0), "{}", err(&made));
    assert!(out(&made).contains("2 stand no more failures than 1 would"), "{}", out(&made));
    let mode = fs::metadata(folder.join("local/cluster.toml")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "whoever reads the file can write to the cluster");
    let again = init(&["local"]);
    assert_eq!(again.status.code(), Some(2));
    let words = "cannot make local: it exists already; nothing was changed; take another name, or remove it";
    assert!(err(&again).contains(words), "{}", err(&again));
    for bad in ["a/b", "..", "", "a\"b", "x\nid = 1", "-x"] {
        let output = init(&["--", bad]);
        assert_eq!(output.status.code(), Some(2), "{bad}");
        let error = err(&output);
        assert!(error.contains("cannot be the name of a cluster, and of its folder"), "{error}");
        assert!(!error.contains("line "), "{error}");
    }
}

/// Each member creates its journals on its own machine. The lines of the output have at most 80 characters.
#[test]
fn init_writes_no_journals_for_several_machines() {
    let folder = Folder::new("init-hosts");
    let three = ["--host", "node-1", "--host", "node-2", "--host", "node-3"];
    let made = init(&folder, &[&["prod"], &three[..]].concat());
    assert_eq!(made.status.code(), Some(0), "{}", err(&made));
    let line = "  node-3  synod node n3 --config cluster.toml --new\n";
    assert!(out(&made).contains(line), "{}", out(&made));
    assert!(out(&made).lines().all(|line| line.len() <= 80), "{}", out(&made));
    let files: Vec<_> = fs::read_dir(folder.join("prod")).unwrap().collect();
    assert_eq!(files.len(), 2, "the journals of others are made where they run");
    for (args, words) in [
        (&["twice", "--host", "a", "--host", "a"][..], "--host a stands there twice"),
        (&["port", "--host", "a:7101"], "without a port"),
        (&["both", "--host", "a", "--members", "3"], "cannot be used with"),
        (&["lo", "--host", "127.0.0.1", "--host", "192.0.2.1"], "only its machine reaches it"),
    ] {
        let output = init(&folder, args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(err(&output).contains(words), "{}", err(&output));
        assert!(!err(&output).contains("line "), "{}", err(&output));
        assert!(!folder.join(args[0]).exists());
    }
}

#[test]
fn the_manual_page_has_the_groups_of_the_help_and_a_page_for_each_command() {
    let folder = Folder::new("manual");
    assert_eq!(synod(&["manpages", folder.to_str().unwrap()]).status.code(), Some(0));
    let (page, help) = (fs::read_to_string(folder.join("synod.1")).unwrap(), synod(&["--help"]));
    let (help, mut rest) = (out(&help), page.as_str());
    let groups = help.split_once("\nTry it:\n").unwrap().1.split_once("`synod help").unwrap().0;
    let mut commands = 0;
    for line in ["Try it:"].into_iter().chain(groups.lines().filter(|line| !line.is_empty())) {
        let expected = match line.trim_start().split_once(' ').filter(|_| line.starts_with(' ')) {
            Some((name, summary)) => {
                assert!(folder.join(format!("synod-{name}.1")).exists(), "{name}");
                commands += 1;
                format!("\\fBsynod\\-{name}\\fR(1)\n{}\n", summary.trim_start())
            }
            None => format!(".SH \"{}\"\n", line.trim_end_matches(':').to_uppercase()),
        };
        rest = rest.split_once(&expected).unwrap_or_else(|| panic!("{expected} in {page}")).1;
    }
    assert!(commands > 20, "{help}");
    assert!(rest.starts_with(".SH ") && !page.contains("SUBCOMMANDS"), "{page}");
}

/// Quick ways to use each command. `RUN` stands for a new name in each run. Commands that take long, or that run until
/// they are stopped, only show their help.
fn cheap(command: &str) -> &'static [&'static str] {
    match command {
        "" => &["--help", "--version", ""],
        "manpages" => &["manpages RUN"],
        "demo" => &["demo --commands 20 --acceptors 3"],
        "init" => &["init RUN --members 1"],
        "node" => &["node --help"],
        "gateway" => &["gateway --help", "gateway --password-file none"],
        "inspect" => &["inspect test/data/n1", "inspect test"],
        "put" => &["put k v", "put k v --json"],
        "get" => &["get k", "get nothing --json"],
        "delete" => &["delete gone", "delete gone --json"],
        "cas" => &["cas k v --expect v", "cas k v --expect w --json"],
        "keys" => &["keys", "keys --json", "keys none"],
        "propose" => &["propose text"],
        "log" => &["log", "log --json", "log --leader n7"],
        "status" => &["status", "status --json"],
        "auth" => &["auth --help"],
        "auth list" => &["auth list", "auth list --json"],
        "auth init" => &["auth init"],
        "auth add" => &["auth add reader --role reader"],
        "auth remove" => &["auth remove member"],
        "auth rotate" => &["auth rotate none"],
        "auth export" => &["auth export reader RUN"],
        "member" => &["member --help"],
        "member list" => &["member list", "member list --json", "member list --file"],
        "member add" => &["member add n7"],
        "member remove" => &["member remove n7"],
        "member replace" => &["member replace n7"],
        "member promote" => &["member promote n7"],
        "member handover" => &["member handover n7"],
        "member move" => &["member move n1"],
        "recover" => &["recover --help", "recover RUN --from nothing"],
        "snapshot" => &["snapshot --help"],
        "snapshot save" => &["snapshot save RUN", "snapshot save RUN --json"],
        "snapshot show" => &["snapshot show saved", "snapshot show none"],
        "snapshot rescue" => &["snapshot rescue --help", "snapshot rescue n1 RUN"],
        "load" => &["load --commands 20 --clients 3 --json"],
        "check" => &["check --list", "check gap", "check gap --json"],
        "check swarm" => &["check swarm gap --walks 2 --steps 9 --output RUN.json"],
        "check merge" => &["check merge part.json"],
        "mutants" => &["mutants --help"],
        "prove" => &["prove --spec", "prove --fault stale-accept"],
        "bench" => &["bench --help", "bench"],
        "bench engine" => &["bench engine --help"],
        "bench cluster" => &["bench cluster --help"],
        "bench durable" => &["bench durable --help"],
        "bench quorums" => &["bench quorums --help"],
        "bench work" => &["bench work --commands 50"],
        "bench pump" => &["bench pump --messages 50"],
        "chaos" => &["chaos --help"],
        "simulate" => &["simulate --seed 1", "simulate --mutant none"],
        "replay" => &["replay nothing", "replay recordings"],
        "explore" => &["explore --help"],
        "completions" => &["completions bash"],
        other => panic!("say here how 'synod {other}' is used at little cost"),
    }
}

fn commands(command: &clap::Command, path: &str, all: &mut Vec<String>) {
    all.push(path.to_owned());
    for inner in command.get_subcommands() {
        commands(inner, format!("{path} {}", inner.get_name()).trim(), all);
    }
}

struct Running {
    cluster: Cluster,
    log: Log,
    members: Vec<Member>,
    runs: usize,
}

impl Running {
    fn start(name: &str) -> Self {
        let (cluster, log) = (Cluster::new(name), Log::new());
        let record = |name| Member::record(&cluster, name, "recordings", &log);
        let members = ["n1", "n2", "n3"].map(record).into();
        cluster.put("k", "v");
        Running { cluster, log, members, runs: 0 }
    }

    fn command(&mut self, line: &str) -> Command {
        self.runs += 1;
        let line = line.replace("RUN", &format!("run-{}", self.runs));
        let mut command = self.cluster.command(&line.split_whitespace().collect::<Vec<_>>());
        command.env("SYNOD_CONFIG", CONFIG[1]).stdin(Stdio::null());
        command
    }

    fn run(&mut self, line: &str, output: impl Into<Stdio>) -> Output {
        self.command(line).stdout(output).stderr(Stdio::piped()).output().unwrap()
    }

    /// Runs a command that writes its output to a full disk. Returns `None` on macOS, which has no such device.
    fn run_full(&mut self, line: &str) -> Option<Output> {
        full_disk().map(|full| self.run(line, full))
    }

    /// Runs a command after the reader of its output has closed the pipe.
    fn run_closed(&mut self, line: &str) -> Output {
        let (reader, writer) = pipe().unwrap();
        drop(reader);
        self.run(line, writer)
    }
}

/// If a command cannot write its output, it reports an error with a specific exit code. If the reader has closed the
/// pipe, this is not an error. The test runs all commands, so each new command must be added to `cheap`.
#[test]
#[ignore = "long: .ci/run runs it"]
fn every_command_says_that_its_output_is_lost_and_lets_its_reader_go_away() {
    let mut running = Running::start("output");
    for line in ["check swarm gap --walks 2 --steps 9 --output part.json", "snapshot save saved"] {
        let output = running.run(line, Stdio::null());
        assert_eq!(output.status.code(), Some(0), "{line}: {}", err(&output));
    }
    let mut all = Vec::new();
    commands(&synod::internals::command(), "", &mut all);
    assert!(all.len() > 20, "{all:?}");
    let mut written = 0;
    for line in all.iter().flat_map(|command| cheap(command)) {
        let read = running.run(line, Stdio::piped());
        written += usize::from(!read.stdout.is_empty());
        if let Some(full) = running.run_full(line) {
            let (code, error) = (full.status.code(), err(&full));
            if read.stdout.is_empty() {
                assert_eq!(code, read.status.code(), "{line}: {error}");
            } else {
                assert_eq!(code, Some(5), "{line}: {error}");
                assert!(
                    error.contains("cannot write the output: No space left"),
                    "{line}: {error}"
                );
            }
        }
        let closed = running.run_closed(line);
        let error = err(&closed);
        assert_eq!(closed.status.code(), read.status.code(), "{line}: {error}");
        let quiet = !error.contains("panicked") && !error.contains("Broken pipe");
        assert!(quiet && !error.contains("cannot write"), "{line}: {error}");
    }
    assert!(written > 30, "{written}");
}

/// When the followed leader ends, `synod log --follow` switches to another leader at once. The command must not wait
/// for the dead leader, because its time limit is longer than this test may take.
#[test]
#[ignore = "long: .ci/run runs it"]
fn the_history_is_followed_until_nobody_reads_it_whichever_leader_dies() {
    let mut running = Running::start("follower");
    for line in ["log --follow", "log --follow --json"] {
        let full = running.run_full(line);
        assert!(full.is_none_or(|full| full.status.code() == Some(5)), "{line}");
        assert_eq!(running.run_closed(line).status.code(), Some(0), "{line}");
    }
    // The command ends when it writes its next entry, as with `| head -1`.
    let mut command = running.command("log --follow");
    let mut follower = Spawned::new(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let mut first = String::new();
    BufReader::new(follower.stdout.take().unwrap()).read_line(&mut first).unwrap();
    assert!(first.contains('0'), "{first}");
    running.cluster.put("k", "v");
    let ended = follower.output();
    assert_eq!((ended.status.code(), err(&ended)), (Some(0), String::new()));

    let mut command = running.command("log --follow --json --timeout 600");
    let mut follower = Spawned::new(command.stdout(Stdio::piped()));
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines().map(Result::unwrap);
    let shows = |value: &str, line: &String| line.contains(&format!("\"value\":\"{value}\""));
    assert!(lines.any(|line| shows("v", &line)));
    for value in ["one", "two", "three"] {
        // Each member is killed and restarted once, including the member that the command follows.
        let gone = running.members.remove(0);
        let name = gone.name;
        drop(gone);
        running.cluster.put("k", value);
        assert!(lines.any(|line| shows(value, &line)), "{value}");
        running.members.push(Member::start(&running.cluster, name, &running.log));
        running.cluster.put("again", value);
    }
}
