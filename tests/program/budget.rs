//! Tests of the features: their names, and the number of crates that each set depends on.

use std::collections::BTreeSet;
use std::process::Command;

/// The maximum number of crates for each feature set, not counting our own.
const CRATES: [(&[&str], usize); 4] = [
    (&["--no-default-features"], 96),
    (&["--no-default-features", "--features", "check"], 105),
    (&["--no-default-features", "--features", "lab"], 102),
    (&[], 154),
];

/// Crates that only the checks, the experiments and the command line need.
const NOT_IN_A_NODE: [&str; 7] =
    ["clap", "plotters", "batsat", "petgraph", "indicatif", "hdrhistogram", "tokio"];

fn tree(package: &str, options: &[&str]) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--offline", "--edges", "normal", "--prefix", "none"]);
    cargo.args(["--package", package]);
    let output = cargo.args(options).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The crates that `cargo tree` lists for these features.
fn crates(features: &[&str]) -> BTreeSet<String> {
    let tree = tree("synod", features);
    let package = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    let packages = tree.lines().filter(|line| !line.is_empty()).map(package);
    packages.filter(|package| !package.starts_with("synod")).collect()
}

#[test]
fn no_feature_set_brings_more_crates_than_its_budget() {
    for (features, budget) in CRATES {
        let crates = crates(features);
        assert!(crates.len() > 20, "cargo lists crates");
        assert!(crates.len() <= budget, "{features:?}: {} crates: {crates:?}", crates.len());
    }
}

/// `check` and `lab` give their modules, `operator` the program, and `full` its commands for checks and experiments.
#[test]
fn each_released_feature_gives_what_it_gave() {
    let all = &["check", "lab", "operator", "full"][..];
    for (feature, gives) in [
        ("default", all),
        ("cli", all),
        ("full", all),
        ("check", &["check"]),
        ("lab", &["lab"]),
        ("page", &["check", "page"]),
    ] {
        let only = ["--no-default-features", "--features", feature];
        let enabled = tree("synod", &[&only[..], &["--depth", "0", "--format", "{f}"]].concat());
        let enabled: Vec<&str> = enabled.trim().split(',').collect();
        assert!(gives.iter().all(|it| enabled.contains(it)), "{feature} gives only {enabled:?}");
    }
}

#[test]
fn a_node_is_built_without_checks_experiments_and_the_command_line() {
    let named = |crates: &BTreeSet<String>, name: &str| {
        crates.iter().any(|package| package.split(' ').next() == Some(name))
    };
    let (node, all) = (crates(&["--no-default-features"]), crates(&[]));
    for name in NOT_IN_A_NODE {
        assert!(!named(&node, name), "a node is built with {name}");
        assert!(named(&all, name), "{name} is a dependency");
    }
}

#[test]
fn the_simulator_needs_neither_the_command_line_nor_the_prover() {
    let crates = crates(&["--no-default-features", "--features", "simulator"]);
    for name in ["clap ", "plotters ", "batsat ", "tokio "] {
        assert!(!crates.iter().any(|package| package.starts_with(name)), "{name}");
    }
}

/// So running code cannot influence the proof either.
#[test]
fn the_checker_and_the_proof_know_no_paxos() {
    assert!(tree("synod-systems", &[]).contains("synod-paxos"));
    for package in ["synod-checker", "synod-proofs"] {
        assert!(!tree(package, &[]).contains("synod-paxos"), "{package}");
    }
}
