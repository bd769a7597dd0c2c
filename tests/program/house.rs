//! Tests of this project's own rules for source code, which no compiler checks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> &'static Path {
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

/// Removes comments and the module of unit tests from the text of a file.
fn code(text: &str) -> String {
    let body = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    let body = body.split("#[cfg(test)]\npub(super) mod ").next().unwrap_or_default();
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
    "crate::codec",
    "rand",
    "tracing",
    "Mutex",
];

#[test]
fn the_protocol_does_no_io_and_knows_no_clock() {
    for (path, text) in sources(&["src/paxos"]) {
        assert_eq!(offences(&text, &IMPURE), [""; 0], "{}", path.display());
    }
    assert_eq!(offences("use std::net::UdpSocket;", &IMPURE), ["std::net"]);
}

/// The folders of the checks that run the whole product. All other checks use only its actors.
const EXPERIMENTS: [&str; 3] = ["model/lab", "model/simulation", "model/commands"];

/// The product must not depend on its checks, and each layer of the product may depend only on lower layers.
#[test]
fn data_flows_one_way() {
    let checks = ["crate::model", "crate::proof", "crate::simulation"];
    let above = [&["crate::lab", "crate::cli", "crate::demo", "crate::load"], &checks[..]].concat();
    let above_runtime = [&["crate::cluster"], &above[..]].concat();
    let above_protocol = [&["crate::runtime"], &above_runtime[..]].concat();
    let rules: [(&str, &[&str]); 13] = [
        ("src/codec", &["crate::"]),
        ("src/paxos", &[&["crate::machine"], &above_protocol[..]].concat()),
        ("src/machine", &above_protocol),
        ("src/runtime", &above_runtime),
        ("src/cluster", &above),
        ("src/load.rs", &checks),
        ("src/demo", &checks),
        ("src/gateway", &above),
        ("src/cli", &checks),
        ("model/lab", &["crate::model", "crate::proof", "crate::cli"]),
        ("model/simulation", &["crate::cli"]),
        // The checking engine works with any actors, so it must not depend on the protocol.
        ("model/engine", &["crate::paxos", "crate::proof", "super::super::super"]),
        ("model/actors", &["crate::paxos", "crate::proof"]),
    ];
    for (folder, forbidden) in rules {
        for (path, text) in sources(&[folder]) {
            assert_eq!(offences(&text, forbidden), [""; 0], "{}", path.display());
        }
    }
    let experiments = EXPERIMENTS.map(|folder| root().join(folder));
    for (path, text) in sources(&["model"]) {
        if !experiments.iter().any(|folder| path.starts_with(folder)) {
            let forbidden = ["crate::runtime", "crate::cluster", "crate::lab", "crate::cli"];
            assert_eq!(offences(&text, &forbidden), [""; 0], "{}", path.display());
        }
    }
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
const EDGES: [&str; 7] = [
    "runtime/environment.rs",
    "runtime/waiter.rs",
    "runtime/threads.rs",
    "runtime/udp.rs",
    "runtime/identity.rs",
    "cluster/resolver.rs",
    "cluster/key_watch.rs",
];

#[test]
fn whatever_runs_takes_time_and_chance_from_its_environment() {
    let mut edges = Vec::new();
    for (path, text) in sources(&["src/runtime", "src/cluster"]) {
        let path = path.to_string_lossy().into_owned();
        let is_test = path.ends_with("/tests.rs") || path.contains("/tests/");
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

/// The proof must not depend on the code, so that no change to the code can affect the proof.
#[test]
fn the_proof_stands_alone() {
    let others = ["paxos", "runtime", "cluster", "lab", "model", "cli", "machine"];
    let others = others.map(|module| format!("crate::{module}"));
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    let pump = root().join("proofs/pump");
    for (path, text) in sources(&["proofs"]) {
        // The proof in `proofs/pump` is an exception, because it runs the code of the message pump.
        if !path.starts_with(&pump) {
            assert_eq!(offences(&text, &others), [""; 0], "{}", path.display());
        }
    }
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
        "crate::simulation",
    ];
    for (path, text) in
        sources(&["src/runtime", "src/cluster", "src/load.rs", "src/demo", "src/cli", "model/lab"])
    {
        assert_eq!(offences(&text, &forbidden), [""; 0], "{}", path.display());
    }
}

#[test]
fn every_module_says_what_it_is() {
    for (path, text) in sources(&["src", "model", "tests", "proofs"]) {
        let path = path.display();
        assert!(text.starts_with("//! "), "{path} does not begin with a sentence about itself");
    }
}

/// The README and the manual show every command, and say how to list all commands.
#[test]
fn the_manual_names_every_command() {
    let pages = fs::read_dir(root().join("docs")).unwrap().map(|page| page.unwrap().path());
    let pages = pages.filter(|page| page.extension().is_some_and(|extension| extension == "md"));
    let pages = pages.chain([root().join("README.md")]);
    let manual: String = pages.map(|page| fs::read_to_string(page).unwrap()).collect();
    let help = Command::new(env!("CARGO_BIN_EXE_synod")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let (_, listed) = help.split_once("Commands:\n").unwrap();
    let (listed, _) = listed.split_once("\n\n").unwrap();
    let names = listed.lines().filter_map(|line| line.split_whitespace().next());
    let names: Vec<&str> = names.filter(|name| *name != "help").collect();
    assert!(names.len() >= 20, "{help}");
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

/// No test may be disabled, unfinished, or dependent on a fixed waiting time.
#[test]
fn no_test_is_skipped_or_sleeps() {
    let forbidden = ["#[ignore", "thread::sleep", "todo!("];
    let mut files = sources(&["tests", "proofs"]);
    // This file names what it forbids.
    files.retain(|(path, _)| !path.ends_with(file!()));
    for (path, text) in files {
        assert_eq!(offences(&text, &forbidden), [""; 0], "{}", path.display());
    }
}
