//! Tests of `synod prove`: the proof, the specification, and SMT solvers that get the same queries.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::common::{Folder, err, json, out};

fn prove(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_synod")).arg("prove").args(args).output().unwrap()
}

/// Creates a fake solver, which reads a query into `$text`, and then runs this script.
fn solver(folder: &Folder, name: &str, script: &str) -> String {
    let path = folder.join(name).display().to_string();
    fs::write(&path, format!("#!/bin/sh\ntext=$(cat)\n{script}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// The script of a fake solver that always gives the expected answer.
const RIGHT: &str = "case \"$text\" in *'; expected: unsat'*) echo unsat;; *) echo sat;; esac";

#[test]
fn everything_is_proved_in_a_table_and_in_json() {
    let output = prove(&[]);
    assert_eq!(output.status.code(), Some(0));
    let text = out(&output);
    let rows = text.lines().filter(|line| line.trim_end().ends_with(" proved")).count();
    assert_eq!(rows, 5, "{text}");
    assert!(text.contains("353 obligations proved, ") && text.contains("agreement"), "{text}");

    let text = out(&prove(&["--each"]));
    let rows = text.lines().filter(|line| line.trim_end().ends_with(" proved")).count();
    assert_eq!(rows, 353, "{text}");

    let output = prove(&["--json"]);
    assert_eq!(output.status.code(), Some(0));
    let report = json(&output);
    assert_eq!(report["holds"], true);
    let obligations = report["obligations"].as_array().unwrap();
    assert_eq!(obligations.len(), 353);
    for one in obligations {
        for key in ["moment", "holds", "instances", "learned", "lessons", "milliseconds"] {
            assert!(!one[key].is_null(), "no '{key}' in {one}");
        }
    }
}

#[test]
fn the_specification_names_what_upholds_it() {
    let text = out(&prove(&["--spec"]));
    for part in [
        "quorums meet",
        "∀ p, q. ∃ n. n ∈ p ∧ n ∈ q",
        "accept(n: node, b: ballot, i: instance, v: value)",
        "src/paxos/rules.rs: may_accept: |promised, asked| asked >= promised",
        "then left(n1, x1) where n1 = n ∧ x1 < b",
        "∀ n, i. up(n) ∧ accept_sent(n, i) → accept_heard(n, i)",
        "by: the leader is elected; a proposal is decided;",
    ] {
        assert!(text.contains(part), "no '{part}' in {text}");
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn everything_is_needed_and_every_fault_is_found() {
    let output = prove(&["--sensitivity"]);
    assert_eq!(output.status.code(), Some(0));
    let text = out(&output);
    let last = "127 of 127 axioms, conjuncts, guards and hypotheses are needed; 29 of 29 faults";
    assert!(text.contains(last) && text.contains("2 acceptors, 3 ballots, 2 values"), "{text}");

    let report = json(&prove(&["--sensitivity", "--json"]));
    assert_eq!(report["holds"], true);
    assert_eq!(report["actions"].as_array().unwrap().len(), 28);
    assert_eq!(report["model"], "1 acceptor, 3 instances, 2 values");
    for change in report["changes"].as_array().unwrap() {
        assert!(change["fails"].as_u64().unwrap() > 0, "{change}");
        assert!(change["first"].is_string() && change["counterexample"].is_string(), "{change}");
    }
}

#[test]
fn each_action_is_shown_in_a_state_in_which_it_can_happen() {
    let output = prove(&["--examples"]);
    assert_eq!(output.status.code(), Some(0));
    let text = out(&output);
    assert_eq!(text.matches(" can happen:").count(), 28, "{text}");
    assert_eq!(text.matches("afterwards  + ").count(), 28, "{text}");
    assert!(text.contains("afterwards  + learned(i1, v1)"), "{text}");
}

#[test]
fn each_failure_is_told_as_a_story() {
    let output = prove(&["--fault", "stale-accept"]);
    assert_eq!(output.status.code(), Some(1));
    let text = out(&output);
    assert_eq!(text.matches("and yet").count(), 2, "{text}");
    assert!(text.starts_with("with the fault 'stale-accept': an acceptor votes under"), "{text}");

    // Three actions have a guard with this name.
    let text = out(&prove(&["--without", "one proposal"]));
    assert_eq!(text.matches("without the guard 'propose").count(), 3, "{text}");
    let report = json(&prove(&["--without", "propose again: one proposal", "--json"]));
    let fails = &report["changes"][0]["fails"];
    assert_eq!(fails[0]["obligation"], "propose again: one value a ballot");
    assert!(fails[0]["explanation"].as_str().unwrap().contains("wrong for"));
}

#[test]
fn a_bug_of_progress_is_told_as_a_run_that_gets_stuck() {
    let output = prove(&["--fault", "idle-after-handover"]);
    assert_eq!(output.status.code(), Some(1));
    let text = out(&output);
    for part in ["in the end: the log ends only for lack of work", "taken(v1)", "handover_failed()"]
    {
        assert!(text.contains(part), "no '{part}' in {text}");
    }
}

#[test]
fn impossible_arguments_are_refused() {
    let bad: [(&[&str], &str); 7] = [
        (&["--fault", "none"], "there is no fault 'none'; there are:\n  stale-accept, "),
        (
            &["--without", "none"],
            "no axiom, conjunct, guard or hypothesis 'none'; there are:\n  'ballots are in",
        ),
        (&["--solver", "/no/such/z3"], "cannot start the solver '/no/such/z3'"),
        (&["--solver", "/no/such/z3"], "apt-get install z3 cvc5"),
        (&["--smt2", "/dev/null/there"], "cannot make the folder /dev/null/there"),
        (&["--timeout", "1"], "--solver"),
        (&["--spec", "--sensitivity"], "cannot be used with"),
    ];
    for (args, message) in bad {
        let output = prove(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(output.stdout.is_empty() && err(&output).contains(message), "{}", err(&output));
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn every_question_is_written_into_a_file() {
    let folder = Folder::new("prove-files");
    let into = folder.join("a/b").display().to_string();
    let output = prove(&["--smt2", &into]);
    assert_eq!(output.status.code(), Some(0));
    assert!(out(&output).starts_with("538 files are in "), "{}", out(&output));
    let files: Vec<_> = fs::read_dir(&into).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(files.len(), 538);
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let code = text.lines().filter(|line| !line.starts_with(';')).collect::<String>();
        let (opened, closed) = (code.matches('(').count(), code.matches(')').count());
        assert_eq!(opened, closed, "{}", file.display());
    }
    assert!(Path::new(&into).join("accept-votes-are-for-proposals.smt2").exists());
    // The command overwrites the files of the first run, except for a file whose name now belongs to a folder.
    fs::remove_file(Path::new(&into).join("always-agreement.smt2")).unwrap();
    fs::create_dir(Path::new(&into).join("always-agreement.smt2")).unwrap();
    let output = prove(&["--smt2", &into]);
    assert_eq!(output.status.code(), Some(5), "it cannot be written");
    assert!(err(&output).contains("always-agreement.smt2"), "{}", err(&output));
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_solver_that_is_right_agrees() {
    let folder = Folder::new("prove-right");
    let output = prove(&["--solver", &solver(&folder, "z3", RIGHT), "--json"]);
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    let report = json(&output);
    assert_eq!(report["holds"], true);
    assert_eq!(report["solvers"][0]["queries"].as_array().unwrap().len(), 538);
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_solver_that_disagrees_or_does_not_know_fails() {
    let folder = Folder::new("prove-wrong");
    let wrong = solver(&folder, "wrong", "echo sat");
    let vague = solver(&folder, "vague", "echo unknown");
    let broken = solver(&folder, "broken", "echo unsat; echo 'no such option' >&2; exit 1");
    let silent = solver(&folder, "silent", "echo 'no such option' >&2; exit 1");
    let solvers = [&wrong, &vague, &broken, &silent].map(|solver| ["--solver", solver]);
    let output = prove(&solvers.concat());
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    let text = out(&output);
    for line in [
        format!("{wrong}: always: agreement: sat; must be unsat"),
        format!("{vague}: always: agreement: unknown; must be unsat"),
        format!("{vague}: accept can happen: unknown; must be sat"),
        ": it failed, and said: unsat; no such option; must be unsat".to_owned(),
        ": no answer; no such option; must be unsat".to_owned(),
        " more questions were not asked, as earlier ".to_owned(),
        "1967 ANSWERS ARE NOT AS THEY MUST BE.".to_owned(),
    ] {
        assert!(text.contains(&line), "no '{line}' in {text}");
    }
}

/// The solver has started a child process, which must be stopped too. All other queries get their answers.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_solver_that_hangs_is_stopped() {
    let folder = Folder::new("prove-hangs");
    let does = format!("case \"$text\" in '; always: agreement'*) sleep 100;; esac\n{RIGHT}");
    let output = prove(&["--solver", &solver(&folder, "slow", &does), "--timeout", "1"]);
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    let text = out(&output);
    assert!(text.contains("always: agreement: too late; must be unsat"), "{text}");
    assert!(text.contains("1 ANSWER IS NOT AS IT MUST BE."), "{text}");
}

/// In the example, the reported votes have lower ballots than the new proposal, as readers expect.
#[test]
fn the_example_of_a_new_proposal_is_a_natural_one() {
    let text = out(&prove(&["--examples"]));
    let again = text.split("propose again can happen:").nth(1).unwrap();
    let place = again.lines().find(|line| line.trim_start().starts_with("where")).unwrap();
    assert!(place.contains("b = b2") && place.contains("x = b1"), "{place}");
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_solver_that_always_hangs_is_soon_given_up() {
    let folder = Folder::new("prove-never");
    let output = prove(&["--solver", &solver(&folder, "never", "sleep 100"), "--timeout", "1"]);
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    let text = out(&output);
    assert!(text.contains(" more questions were not asked, as earlier "), "{text}");
    assert!(text.contains("538 ANSWERS ARE NOT AS THEY MUST BE."), "{text}");
    assert!(text.lines().count() < 20, "{text}");
}
