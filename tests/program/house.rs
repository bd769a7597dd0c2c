//! Tests of this project's own rules for source code, which no compiler checks.

use std::fs;
use std::path::{Path, PathBuf};

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All Rust files in these folders, with their contents.
pub(super) fn sources(paths: &[&str]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut paths: Vec<PathBuf> = paths.iter().map(|folder| root().join(folder)).collect();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            found.push((path, text));
        }
    }
    assert!(!found.is_empty(), "the sources were not found");
    found
}

/// True for a file in `src` or `model` that only tests compile.
pub(super) fn is_test(path: &Path) -> bool {
    let is_in_tests = path.parent().is_some_and(|folder| folder.ends_with("tests"));
    is_in_tests || path.ends_with("tests.rs") || path.ends_with("admission/system.rs")
}

/// Removes comments and the module of unit tests from the text of a file.
pub(super) fn code(text: &str) -> String {
    let begins_tests = |(at, _): &(usize, &str)| {
        let mut lines = text[at + 1..].lines();
        lines.next().is_some_and(|it| it.contains("(test"))
            && lines.next().is_some_and(|it| it.split(' ').any(|word| word == "mod"))
    };
    let body =
        text.match_indices("\n#[cfg(").find(begins_tests).map_or(text, |(at, _)| &text[..at]);
    body.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// The forbidden words that occur in the code of a file.
fn offences<'a>(text: &str, forbidden: &[&'a str]) -> Vec<&'a str> {
    let code = code(text);
    forbidden.iter().filter(|word| code.contains(*word)).copied().collect()
}

/// Words that the protocol must not use, because they mean sockets, threads, clocks, files, channels, encoding,
/// randomness, or the random order of hash maps.
const IMPURE: [&str; 16] = [
    "std::net",
    "std::thread",
    "std::fs",
    "std::io",
    "std::env",
    "std::process",
    "Instant::now",
    "SystemTime",
    "HashMap",
    "HashSet",
    "crossbeam",
    "bincode",
    "codec",
    "rand",
    "tracing",
    "Mutex",
];

#[test]
fn the_protocol_does_no_io_and_knows_no_clock() {
    let mut files = sources(&["src/paxos"]);
    // The tests read conversations from files.
    files.retain(|(path, _)| !path.starts_with(root().join("src/paxos/tests")));
    for (path, text) in files {
        assert_eq!(offences(&text, &IMPURE), [""; 0], "{}", path.display());
    }
    assert_eq!(offences("use std::net::UdpSocket;", &IMPURE), ["std::net"]);
}

/// Unique ids come from the operating system's randomness, in one place. Generators that can be seeded are only for
/// experiments.
#[test]
fn no_name_is_drawn_by_a_generator_that_can_be_seeded() {
    let may = ["demo/adversary.rs", "cli/demo.rs"];
    let mut found = 0;
    for (path, text) in sources(&["src"]) {
        let path = path.to_string_lossy().into_owned();
        let draws = !offences(&text, &["fastrand", "rand::"]).is_empty();
        assert!(!draws || may.iter().any(|may| path.contains(may)), "{path}");
        found += usize::from(draws);
    }
    assert!(found >= may.len(), "the search finds what there is");
}

/// The folders of members and clients, around the protocol.
const OF_MEMBERS: [&str; 11] = [
    "src/typed",
    "src/env",
    "src/membership",
    "src/wire",
    "src/storage",
    "src/net",
    "src/status.rs",
    "src/config",
    "src/host",
    "src/client",
    "src/member",
];

/// Calls that get the time or random numbers directly from the operating system, or that wait, instead of using the
/// environment.
const OUTSIDE: [&str; 8] = [
    "Instant::now",
    ".elapsed()",
    "SystemTime::now",
    "thread::sleep",
    "fastrand",
    "getrandom",
    "SystemClock",
    "SystemRandom",
];

/// The only files that may call the operating system directly. All other code can run in the simulator.
const EDGES: [&str; 9] = [
    "client/links.rs",
    "env/mod.rs",
    "env/threads.rs",
    "net/waiter.rs",
    "net/udp/mod.rs",
    "net/udp/connections.rs",
    "membership/identity.rs",
    "config/resolver.rs",
    "config/key_watch.rs",
];

#[test]
fn whatever_runs_takes_time_and_chance_from_its_environment() {
    let mut edges = Vec::new();
    for (path, text) in sources(&OF_MEMBERS) {
        let (is_test, path) = (is_test(&path), path.to_string_lossy().into_owned());
        let found = offences(&text, &OUTSIDE);
        if is_test || found.is_empty() {
            continue;
        }
        match EDGES.iter().find(|edge| path.ends_with(*edge)) {
            Some(edge) => edges.push(*edge),
            None => panic!("{path} asks the system: {found:?}"),
        }
    }
    assert_eq!(edges.len(), EDGES.len(), "one of the edges is none any more: {edges:?}");
    let waits = "while since.elapsed() < time { std::thread::sleep(REST); }";
    assert_eq!(offences(waits, &OUTSIDE), [".elapsed()", "thread::sleep"]);
    assert_eq!(offences("let now = environment.now();", &OUTSIDE), [""; 0]);
}

/// Running members always follow the rules of Paxos. Only the model and the proofs can use other rules, or add faults.
#[test]
fn no_fault_can_be_switched_on_where_nodes_run() {
    let forbidden = [
        "with_rulebook",
        "Mutant",
        "Rules {",
        "const FAULT: Option<Fault> = Some",
        ".with_identity",
        "model::simulation",
        "Buggify::of",
        ".under_test(",
    ];
    for (path, text) in sources(
        &[&OF_MEMBERS[..], &["src/load", "src/gateway", "src/demo", "src/cli", "model/lab"]]
            .concat(),
    ) {
        let found = offences(&text, &forbidden);
        assert!(found.is_empty() || is_test(&path), "{}: {found:?}", path.display());
    }
}

/// The compiler takes each site for used, because the simulator can switch it on.
#[test]
fn each_site_of_a_rare_branch_is_in_the_code() {
    let (lists, others): (Vec<_>, Vec<_>) =
        sources(&["src"]).into_iter().partition(|(path, _)| path.ends_with("env/buggify.rs"));
    let list = code(&lists[0].1);
    let list = list.split("\nsites! {").nth(1).unwrap().split('}').next().unwrap();
    let sites: Vec<&str> = list.split_whitespace().map(|site| site.trim_end_matches(',')).collect();
    assert!(sites.contains(&"LateThreads"), "{sites:?}");
    let product: String = others.iter().map(|(_, text)| code(text)).collect();
    for site in sites {
        assert!(product.contains(&format!("Site::{site}")), "{site} does nothing");
    }
}

/// The simulator checks only the changes and syncs that it sees.
#[test]
fn the_folders_of_a_machine_on_disk_change_only_through_the_environment() {
    let forbidden =
        ["fs::create", "fs::write", "fs::rename", "fs::remove", "File::", "system::files"];
    for (path, text) in sources(&["src/storage/disk_machine"]) {
        assert_eq!(offences(&text, &forbidden), [""; 0], "{}", path.display());
    }
}

/// Returns the lines that name a command or an option of synod, unless they are close behind a call of `either`.
fn bare_commands(code: &str) -> Vec<&str> {
    let commands =
        ["auth", "init", "member", "node", "recover", "status"].map(|it| format!("synod {it}"));
    let options = ["--force", "--join", "--new", "--quorums", "--without"].map(str::to_owned);
    let lines: Vec<&str> = code.lines().collect();
    let is_bare = |(at, line): &(usize, &&str)| {
        commands.iter().chain(&options).any(|word| line.contains(word))
            && !lines[at.saturating_sub(2)..=*at].iter().any(|line| line.contains("either("))
    };
    lines.iter().enumerate().filter(is_bare).map(|(_, line)| line.trim()).collect()
}

/// A program that embeds the library has no such commands. Only the comments in the files of `synod` name them anyway.
#[test]
fn the_library_advises_no_command_that_the_program_may_lack() {
    for (path, text) in sources(&[&OF_MEMBERS[..], &["src/advice.rs", "src/paxos"]].concat()) {
        let code = code(&text);
        let mut lines = bare_commands(&code);
        lines.retain(|line| !line.starts_with("# ") && !line.contains("\"# "));
        assert!(lines.is_empty() || is_test(&path), "{}: {lines:?}", path.display());
    }
    assert_eq!(bare_commands("say(\"see `synod status`\")").len(), 1);
}

/// The guide's code is compiled and tested as a part of its example.
#[test]
fn the_guide_quotes_its_example() {
    let squeeze = |text: &str| code(text).split_whitespace().collect::<String>();
    let example: String =
        sources(&["examples/shards"]).iter().map(|(_, text)| squeeze(text)).collect();
    let guide = fs::read_to_string(root().join("docs/embedding.md")).unwrap();
    let blocks = guide.split("```rust\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let parts: Vec<&str> = blocks.flat_map(|block| block.split("// ...")).collect();
    assert!(parts.len() > 5);
    for part in parts {
        assert!(example.contains(&squeeze(part)), "the example lacks {part}");
    }
}

/// The README and the manual show every command, and say how to list all commands.
#[test]
fn the_manual_names_every_command() {
    let pages = fs::read_dir(root().join("docs")).unwrap().map(|page| page.unwrap().path());
    let pages = pages.filter(|page| page.extension().is_some_and(|extension| extension == "md"));
    let pages = pages.chain([root().join("README.md")]);
    let manual: String = pages.map(|page| fs::read_to_string(page).unwrap()).collect();
    let program = synod::internals::command();
    let shown = program.get_subcommands().filter(|command| !command.is_hide_set());
    let names: Vec<&str> = shown.map(clap::Command::get_name).collect();
    assert!(names.len() >= 20, "{names:?}");
    assert_eq!(unnamed(&manual, &names), [""; 0], "these are not in the manual");
    assert_eq!(unnamed("`synod nodes`, `synod put`", &["node", "put"]), ["node"]);
    assert!(manual.contains("`synod --help`"), "the manual says where all commands are listed");
}

/// The commands that a page does not show.
fn unnamed<'n>(page: &str, names: &[&'n str]) -> Vec<&'n str> {
    let shows = |name: &str| {
        page.split(&format!("synod {name}"))
            .skip(1)
            .any(|after| !after.starts_with(|c: char| c.is_alphanumeric() || c == '-'))
    };
    names.iter().filter(|name| !shows(name)).copied().collect()
}

/// These leave a test out of a plain `cargo test`, and name the script that runs it.
const LONG: &str = "#[ignore = \"long: .ci/run runs it\"]";
const SLOW: &str = "#[ignore = \"slow: .ci/deep runs it\"]";

/// No test may be disabled, unfinished, or dependent on a fixed waiting time.
#[test]
fn no_test_is_skipped_or_sleeps() {
    let forbidden = ["#[ignore", "thread::sleep", "todo!("];
    let mut files =
        sources(&["tests", "proofs", "src/paxos", "model/checker", "model/paxos/tests"]);
    // This file names what it forbids.
    files.retain(|(path, _)| !path.ends_with(file!()));
    for (path, text) in files {
        let is_of_program = path.ancestors().any(|folder| folder.ends_with("tests/program"));
        let is_of_checks = path.ends_with("prove.rs") || path.ends_with("check.rs");
        let text = text.replace(if is_of_program && !is_of_checks { LONG } else { SLOW }, "");
        assert_eq!(offences(&text, &forbidden), [""; 0], "{}", path.display());
    }
}
