//! Tests that follow the README and the pages in `docs` line by line. The tests run the commands exactly as the pages
//! show them. Each page has a new folder, `synod` is in the PATH, and no other programs need to be installed. The tests
//! also check examples for other machines, as far as possible on this machine.
#![cfg(unix)]

pub(crate) mod page;
mod shell;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Folder, Spawned, signal, text};
use page::{blocks, commands, differs};
use shell::Shell;
use synod::ClusterConfig;
use synod::lab::free_ports;

const SYNOD: &str = env!("CARGO_BIN_EXE_synod");

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// The README and the pages in `docs`, each with its name and its contents.
fn pages() -> Vec<(String, String)> {
    let docs = fs::read_dir(root().join("docs")).unwrap();
    let docs = docs.map(|entry| format!("docs/{}", entry.unwrap().file_name().display()));
    let mut names: Vec<String> = docs.filter(|name| name.ends_with(".md")).collect();
    names.push("README.md".to_owned());
    names.sort();
    names.into_iter().map(|name| (name.clone(), read(&name))).collect()
}

/// Commands that the tests do not run, each with the reason. The tests still parse those that start with `synod`. An
/// entry that ends with ` ...` covers all commands with this beginning.
const NOT_RUN: [(&str, &str); 19] = [
    ("cargo install --path . --locked", "it writes into the user's folder"),
    ("cargo test", "that is what runs this test"),
    ("synod check", "minutes; tests/program/check.rs checks the systems that take seconds"),
    ("synod check member-crashes", "minutes; .ci/release runs it"),
    ("synod mutants", "seconds to minutes; tests/program/check.rs hunts for all faults"),
    ("synod mutants --refinement", "minutes; model/paxos/tests/refinement.rs"),
    ("synod prove --sensitivity", "half a minute; proofs/tests"),
    ("synod prove --solver z3 --solver cvc5", "needs solvers that a fresh machine has not"),
    ("synod check --refinement", "minutes; model/paxos/tests/refinement.rs"),
    ("synod check --refinement --backend explicit heartbeats", "a minute; .ci/release runs it"),
    ("synod explore ...", "serves a browser until it is stopped"),
    ("synod simulate --mutants", "minutes; tests/library/simulation.rs looks for some"),
    (
        "synod simulate --coverage dueling",
        "half a minute; tests/library/simulation.rs counts a small one",
    ),
    ("synod replay recordings", "needs members that record; tests/program/node.rs has some"),
    ("synod chaos --rounds 200", "minutes; tests/program/offspring.rs runs one round"),
    (
        "synod check --all --table",
        "minutes, and writes into the repository; tests/program/check.rs",
    ),
    ("synod check --compare-stock dueling", "ten seconds; tests/program/check.rs"),
    ("synod check swarm member-everything", "a minute; model/paxos/tests/model"),
    ("synod bench engine --plot engine.svg", "minutes; tests/program/cli.rs runs it with a limit"),
];

/// The beginning of commands that run the program from a checkout, without installing it.
const IN_CHECKOUT: &str = "cargo run -- ";

/// Other programs that the tests run. Every system has these programs, and they do no harm in a new folder.
const HARMLESS: [&str; 6] = ["cat", "export", "kill", "ls", "rm", "unset"];

/// Commands that should fail, with their exit codes.
const EXIT_CODES: [(&str, i32); 5] = [
    ("synod check --progress --mutant idle-after-handover", 1),
    ("synod check --mutant amnesia", 1),
    ("synod check --mutant lost-command", 1),
    ("synod check --mutant stale-accept", 1),
    ("synod prove --fault stale-accept", 1),
];

/// This command fails until the cluster has recovered from earlier commands, so the test tries it several times.
const MAY_TAKE_A_MOMENT: &str = "synod status";

/// True if an entry in one of the lists above covers this command.
fn stands_for(entry: &str, command: &str) -> bool {
    match entry.strip_suffix(" ...") {
        Some(beginning) => command.starts_with(beginning),
        None => command == entry,
    }
}

fn why_not_run(command: &str) -> Option<&'static str> {
    NOT_RUN.iter().find(|(entry, _)| stands_for(entry, command)).map(|(_, why)| *why)
}

impl Folder {
    fn synod(&self, args: &[&str]) -> Output {
        let mut command = Command::new(SYNOD);
        command.args(args).current_dir(&**self).env_remove("SYNOD_CONFIG").output().unwrap()
    }
}

/// Checks that the program accepts these arguments. The test adds `--help`, which has an effect only after all other
/// arguments have been parsed.
fn parses(folder: &Folder, command: &str) {
    let without_files = command.split(['<', '>']).next().unwrap_or_default();
    let args = without_files.split_whitespace().skip(1).chain(["--help"]);
    let output = folder.synod(&args.collect::<Vec<_>>());
    assert!(output.status.success(), "{command}: {}", text(&output.stderr));
}

/// Runs the commands of a page one after another, and compares their output with the page. Returns a transcript, or the
/// first difference. For `synod init`, the test chooses free ports, because the default ports may be in use.
fn follow(page: &str, folder: &Folder) -> Result<String, String> {
    let here = Path::new(SYNOD).parent().unwrap().display().to_string();
    let mut shell = Shell::new(folder, &format!("{here}:{}", std::env::var("PATH").unwrap()));
    let port = free_ports(16).unwrap()[0];
    let mut transcript = String::new();
    for page::Shown { command, sample } in commands(page) {
        if let Some(why) = why_not_run(command) {
            transcript.push_str(&format!("$ {command}\n(not run: {why})\n"));
            if command.starts_with("synod ") {
                parses(folder, command);
            }
            continue;
        }
        let run = command.replace(IN_CHECKOUT, "synod ");
        let program = run.split_whitespace().next().unwrap_or_default();
        if program != "synod" && !HARMLESS.contains(&program) {
            return Err(format!("'{command}' is neither run nor known: say in this test which"));
        }
        // Some shells, such as zsh, do not support comments at the prompt, and would pass them as arguments.
        if command.contains(" #") {
            return Err(format!("'{command}' has a comment, and may be copied with it"));
        }
        let run = match run.as_str() {
            "synod init local" => format!("synod init local --port {port}"),
            _ => run,
        };
        let expected = EXIT_CODES.iter().find(|(which, _)| *which == command);
        let expected = expected.map_or(0, |(_, code)| *code);
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            let (code, output) = shell.run(&run);
            let wrong = match differs(&sample, &output) {
                None if code == expected => None,
                None => Some(format!("it ended with {code}, not {expected}")),
                differs => differs,
            };
            let again = command == MAY_TAKE_A_MOMENT && Instant::now() < deadline;
            match wrong {
                Some(_) if again => continue,
                Some(wrong) => return Err(format!("'{run}': {wrong}\n{output}\n{transcript}")),
                None => transcript.push_str(&format!("$ {run}\n{output}")),
            }
            break;
        }
    }
    Ok(transcript)
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn the_commands_of_each_page_work_from_top_to_bottom() {
    let pages = pages();
    thread::scope(|scope| {
        for (name, page) in &pages {
            scope.spawn(move || {
                let folder = Folder::new(&format!("manual-{}", name.replace('/', "-")));
                let transcript = follow(page, &folder);
                let transcript = transcript.unwrap_or_else(|wrong| panic!("{name}: {wrong}"));
                println!("== {name}\n{transcript}");
            });
        }
    });
    // Every entry in the lists must match a command on some page.
    let shown: Vec<&str> =
        pages.iter().flat_map(|it| commands(&it.1)).map(|it| it.command).collect();
    assert!(shown.len() > 60, "{shown:?}");
    for entry in NOT_RUN.iter().map(|it| it.0).chain(EXIT_CODES.iter().map(|it| it.0)) {
        let is_shown = shown.iter().any(|command| stands_for(entry, command));
        assert!(is_shown, "'{entry}' is on no page any more");
    }
}

/// The test itself must detect a page with a command that does not work.
#[test]
fn a_command_that_does_not_work_is_noticed() {
    let folder = Folder::new("manual-notice");
    for (page, words) in [
        ("\n```console\n$ synod prove --spec\n```\n", ""),
        ("| `synod prove --nonsense` | anything |\n", "it ended with 2"),
        ("\n```console\n$ synod check --mutant amnesia\nsomething\n...\n```\n", "'something' is"),
        ("\n```console\n$ synod --version\nsynod 9.9\nmore\n```\n", "'more' is shown"),
        ("\n```console\n$ cat /dev/null; echo more\nless\n```\n", "'less' is shown"),
        ("\n```console\n$ echo more; echo even more\nmore\n```\n", "neither run nor known"),
        ("\n```console\n$ synod get colour # blue\n```\n", "has a comment"),
        ("\n```console\n$ curl example.org\n```\n", "neither run nor known"),
        ("\n```console\n$ cat nothing-here\n...\n```\n", "it ended with 1"),
    ] {
        let followed = follow(page, &folder);
        let wrong = followed.map_or_else(|wrong| wrong, |_| String::new());
        assert!(wrong.contains(words) && wrong.is_empty() == words.is_empty(), "{page}: {wrong}");
    }
    assert_eq!(differs(&["a 1 b", "c"], "c\na 2,000  b\n"), None);
    let digests = [&["d6f6b748bbfa6d4e"][..], &["d6f6b748bbfa6d4e0"]];
    assert_eq!(digests.map(|it| differs(it, "00f6b748bbfa6d4e").is_none()), [true, false]);
    assert!(differs(&["a"], "a\nb\n").is_some_and(|wrong| wrong.contains("'b' was printed")));
}

/// Every link to another page, to a source file or to a heading must have an existing target.
#[test]
fn links_lead_somewhere() {
    let others = ["CHANGELOG.md", "CONTRIBUTING.md", "proofs/README.md", "model/SCOPE.md"];
    let others = others.iter().map(|name| ((*name).to_owned(), read(name)));
    let mut followed = 0;
    for (name, page) in pages().into_iter().chain(others) {
        let folder = root().join(&name).parent().unwrap().to_owned();
        for link in page.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.starts_with("https://") {
                continue;
            }
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { root().join(&name) } else { folder.join(file) };
            assert!(target.exists(), "{name}: {link} leads nowhere");
            let headings = || fs::read_to_string(&target).unwrap();
            let leads = heading.is_empty() || page::anchors(&headings()).any(|it| it == heading);
            assert!(leads, "{name}: there is no heading for {link}");
            followed += 1;
        }
    }
    assert!(followed > 50, "only {followed} links were found");
}

/// The error for an unknown setting lists all known ones of its section.
#[test]
fn the_reference_has_every_setting_and_every_metric() {
    let reference = read("docs/reference.md");
    let mut names = Vec::new();
    for section in ["", "[[member]]", "[quorums]", "[timing]", "[limits]", "[network]"] {
        let error = format!("{section}\nunknown = 1").parse::<ClusterConfig>().unwrap_err().what;
        let (_, known) = error.split_once("expected").unwrap();
        names.extend(known.split('`').skip(1).step_by(2).map(str::to_owned));
    }
    let source = read("src/member/metrics.rs");
    let metrics = source.split("sample(\"").skip(1).map(|rest| rest.split('"').next().unwrap());
    names.extend(metrics.map(str::to_owned));
    assert!(names.len() > 60, "{names:?}");
    let forms = |name| [format!("`{name}`"), format!("[{name}]"), format!("`{name}_total`")];
    let missing = names.iter().filter(|name| !forms(*name).iter().any(|it| reference.contains(it)));
    assert_eq!(missing.collect::<Vec<_>>(), [""; 0]);
}

fn only<'p>(page: &'p str, language: &str) -> &'p str {
    let of_language: Vec<_> =
        blocks(page).into_iter().filter(|block| block.language == language).collect();
    assert_eq!(of_language.len(), 1, "{language}");
    of_language[0].text
}

/// The example of a member on the page must match the file that `synod init` writes.
#[test]
fn the_file_that_is_shown_is_written_and_read() {
    let (folder, page) = (Folder::new("manual-machines"), read("docs/machines.md"));
    let shown = commands(&page);
    let init = shown.iter().find(|it| it.command.starts_with("synod init prod ")).unwrap();
    let args: Vec<&str> = init.command.split_whitespace().skip(1).collect();
    assert!(folder.synod(&args).status.success());
    let file = fs::read_to_string(folder.join("prod/cluster.toml")).unwrap();
    assert!(file.contains(only(&page, "toml")), "{file}");
    file.parse::<ClusterConfig>().unwrap();
}

/// The pages also show commands that the tests cannot run, for example commands for other machines. The program must
/// accept their arguments.
#[test]
fn commands_for_other_machines_are_understood() {
    let (folder, mut parsed) = (Folder::new("manual-parse"), 0);
    for (_, page) in pages() {
        let scripts = blocks(&page).into_iter().filter(|block| block.language == "sh");
        for line in scripts.flat_map(|block| block.text.lines()) {
            let plain = line.replace("sudo -u synod /usr/bin/synod ", "synod ");
            if plain.starts_with("synod ") {
                parses(&folder, &plain);
                parsed += 1;
            }
        }
    }
    assert!(parsed >= 8, "only {parsed} commands were found");
}

/// The package's systemd unit starts a member. After some errors, a restart would be useless or harmful, so the unit
/// does not restart the member.
#[test]
fn the_unit_starts_a_member_and_knows_when_not_to() {
    let (folder, unit) = (Folder::new("manual-unit"), read("packaging/deb/synod@.service"));
    let value = |key: &str| {
        let line = unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        line.unwrap_or_else(|| panic!("no {key} in {unit}"))
    };
    assert_eq!(value("Restart"), "on-failure");
    let hopeless: Vec<i32> = value("RestartPreventExitStatus")
        .split_whitespace()
        .map(|code| code.parse().unwrap())
        .collect();
    let port = free_ports(16).unwrap()[0].to_string();
    assert!(folder.synod(&["init", "unit", "--port", &port]).status.success());
    let start = |member: &str| {
        let line = value("ExecStart").replace("%i", member).replace(" $SYNOD_OPTIONS", "");
        let args = line.strip_prefix("/usr/bin/synod ").unwrap();
        let args = args.replace("/var/lib/synod", "unit");
        let mut command = Command::new(SYNOD);
        command.args(args.split_whitespace()).current_dir(&*folder);
        command.env_remove("SYNOD_CONFIG").env_remove("SYNOD_LOG");
        command
    };
    let mut running = Spawned::new(start("n1").stdout(Stdio::piped()).stderr(Stdio::null()));
    let said = BufReader::new(running.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let busy = start("n1").output().unwrap();
    signal(running.id(), "TERM");
    let stopped = running.wait().unwrap();
    assert!(said.starts_with("n1: leader at 127.0.0.1:"), "{said}");
    assert!(stopped.success(), "a stop is no failure: {stopped}");
    let may_start_again = |output: &Output| {
        let code = output.status.code().unwrap();
        assert_ne!(code, 0, "{}", text(&output.stderr));
        !hopeless.contains(&code)
    };
    assert!(may_start_again(&busy), "{}", text(&busy.stderr));
    fs::remove_dir_all(folder.join("unit/data/n2")).unwrap();
    let lost = start("n2").output().unwrap();
    assert!(!may_start_again(&lost), "{}", text(&lost.stderr));
    let unknown = start("n9").output().unwrap();
    assert!(!may_start_again(&unknown), "{}", text(&unknown.stderr));
}
