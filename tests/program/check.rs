//! Tests of `synod check`: what it lists, finds and shows. If a check ends early or has nothing to judge, the report
//! must not claim more than the check has shown.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Output};

use serde_json::Value;

use crate::common::{Folder, err, has_keys, json, out, synod};

/// Only Linux is known to limit the memory of a process, and to tell its peak.
const IS_LINUX: bool = cfg!(target_os = "linux");

fn files(folder: &Folder) -> usize {
    fs::read_dir(&**folder).unwrap().count()
}

/// Runs the program with so little memory that it cannot visit all states of most systems. The smallest check
/// needs about 14,000 KiB of data.
fn starved(args: &[&str]) -> Output {
    if !IS_LINUX {
        return synod(args);
    }
    let limited = "ulimit -d 18000 && exec \"$0\" \"$@\"";
    let program = env!("CARGO_BIN_EXE_synod");
    Command::new("sh").args(["-c", limited, program]).args(args).output().unwrap()
}

fn entries(output: &Output) -> Vec<Value> {
    json(output)["systems"].as_array().unwrap().clone()
}

fn row<'p>(page: &'p str, name: &str) -> Vec<&'p str> {
    let row = page.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
    row.unwrap_or_else(|| panic!("no row for {name}")).split(" | ").collect()
}

/// Most checks run out of memory. The page lists these checks, and claims nothing about their systems, or about all
/// systems together.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_table_claims_nothing_of_checks_that_died() {
    if !IS_LINUX {
        return eprintln!("left out: macOS does not limit the memory of a process");
    }
    let folder = Folder::new("starved");
    let path = folder.join("lie.md");
    fs::write(&path, "what was there before").unwrap();
    let path_text = path.to_str().unwrap();
    let args = ["check", "--all", "--backend", "explicit", "--json", "--table", path_text];
    let output = starved(&args);
    let page = fs::read_to_string(&path).unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    let (passed, died): (Vec<Value>, Vec<Value>) =
        entries(&output).into_iter().partition(|entry| entry["passes"] == true);
    let usual = listed_systems().iter().filter(|it| it["only_if_named"] != true).count();
    assert_eq!(passed.len() + died.len(), usual);
    assert!(died.len() > 10, "there was memory enough: {} died", died.len());

    assert!(!page.contains("Every reachable state of each system"), "{page}");
    assert!(!page.contains("in all, and"), "{page}");
    let head = format!("**Incomplete: {} of {usual} systems", passed.len());
    assert!(page.contains(&head), "{page}");
    let listed = page.lines().filter_map(|line| line.strip_prefix("- `")?.split('`').next());
    let listed: BTreeSet<&str> = listed.collect();
    let name = |entry: &Value| entry["name"].as_str().unwrap().to_owned();
    let names: Vec<String> = died.iter().map(name).collect();
    assert_eq!(listed, names.iter().map(String::as_str).collect());
    for entry in &died {
        let columns = row(&page, &name(entry));
        assert_eq!(columns[5], "-", "no states are claimed: {columns:?}");
        assert_eq!(columns[6], "not finished", "{columns:?}");
        let why = entry["error"].as_str().unwrap();
        // Several threads may have written to the error output at the same time, so line breaks can be anywhere.
        let in_a_line = why.split_whitespace().collect::<Vec<_>>().join(" ");
        let line = format!("- `{}`: not finished: {in_a_line}; states", name(entry));
        assert!(page.contains(&line), "{line}\n{page}");
        assert!(why.contains("its process ended without a result"), "{why}");
        assert!(err(&output).contains(why), "{why}");
    }
    for entry in &passed {
        let columns = row(&page, &name(entry));
        let states = columns[5].replace(',', "").parse::<u64>().unwrap();
        assert_eq!(entry["unique_states"], states, "{columns:?}");
        assert!(columns[6].starts_with("all "), "{columns:?}");
    }
    assert_eq!(files(&folder), 1, "nothing is left beside the page");
}

/// The report also has the checks that finished.
#[test]
fn a_check_that_died_is_in_the_report_with_its_reason() {
    if !IS_LINUX {
        return eprintln!("left out: macOS does not limit the memory of a process");
    }
    let output = starved(&["check", "three-leaders", "gap", "--backend", "explicit", "--json"]);
    assert_eq!(output.status.code(), Some(1));
    let systems = entries(&output);
    let facts = |entry: &Value| (entry["name"].clone(), entry["complete"].clone());
    let expected = [("three-leaders", false), ("gap", true)];
    let expected = expected.map(|(name, complete)| (Value::from(name), Value::from(complete)));
    assert_eq!(systems.iter().map(facts).collect::<Vec<_>>(), expected);
    assert_eq!(systems[0]["passes"], false);
    assert!(systems[0]["error"].as_str().unwrap().contains("memory"), "{}", systems[0]);

    let output = starved(&["check", "three-leaders", "gap", "--backend", "explicit"]);
    assert_eq!(output.status.code(), Some(1));
    let shown = out(&output);
    assert!(shown.contains("NOT FINISHED"), "{shown}");
    assert!(shown.contains("1 of 2 systems finished, 293 states"), "{shown}");
}

#[test]
fn a_check_that_cannot_run_says_why_in_words_and_in_the_report() {
    let output = synod(&["check", "dueling", "--backend", "alike"]);
    assert!(out(&output).contains("0 of 1 system finished"), "{}", out(&output));
    assert!(err(&output).contains("are not alike"), "{}", err(&output));
    let output = synod(&["check", "dueling", "--backend", "alike", "--json"]);
    assert_eq!(output.status.code(), Some(1));
    let systems = entries(&output);
    assert_eq!(systems.len(), 1);
    let error = systems[0]["error"].as_str().unwrap();
    assert!(error.contains("the acceptors of system 'dueling' are not alike"), "{error}");
}

#[test]
fn a_file_that_cannot_be_written_is_refused_before_hours_of_work() {
    let folder = Folder::new("unwritable");
    let missing = folder.join("missing/lie.md");
    let missing = missing.to_str().unwrap();
    let table = ["check", "--all", "--backend", "explicit", "--table"];
    let walks = ["check", "swarm", "everything", "--walks", "100", "--output"];
    let written: [(&[&str], &str); 4] = [
        (&table, missing),
        (&table, folder.to_str().unwrap()),
        (&table, "/dev/null/lie.md"),
        (&walks, missing),
    ];
    for (args, path) in written {
        let output = starved(&[args, &[path]].concat());
        assert_eq!(output.status.code(), Some(2), "{path}");
        let error = err(&output);
        assert!(error.contains("cannot write") && error.contains("name a file"), "{error}");
        assert_eq!(error.lines().count(), 1, "nothing was begun: {error}");
        assert!(output.stdout.is_empty());
    }
    assert_eq!(files(&folder), 0);
}

#[test]
fn the_report_says_how_much_each_property_has_judged() {
    let output = synod(&["check", "gap", "late", "--json"]);
    assert_eq!(output.status.code(), Some(0));
    let mut left_out = 0;
    for system in entries(&output) {
        for property in system["properties"].as_array().unwrap() {
            let judged = property["looked_at"].as_u64().unwrap();
            match property["verdict"].as_str().unwrap() {
                "holds" => assert!(property["holds"] == true && judged > 0, "{property}"),
                "left out" => {
                    left_out += 1;
                    assert!(property["holds"].is_null() && judged == 0, "{property}");
                    assert!(
                        property["why"].as_str().unwrap().contains("no client sends"),
                        "{property}"
                    );
                }
                other => panic!("'{other}': {property}"),
            }
        }
    }
    assert_eq!(left_out, 5, "nobody is answered where there are no clients");

    let shown = out(&synod(&["check", "gap", "gap"]));
    assert!(shown.contains("all 12 hold, 5 left out"), "{shown}");
    assert!(shown.contains("\n1 system, 293 states"), "{shown}");
    let shown = out(&synod(&["check", "gap", "--properties"]));
    let answered = shown.lines().find(|line| line.starts_with("one answer per request"));
    assert!(
        answered.is_some_and(|line| line.contains("left out: no client sends a command")),
        "{shown}"
    );
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_report_names_the_properties_that_a_back_end_cannot_judge() {
    let stock = synod(&["check", "leader-crash", "--backend", "stock", "--json"]);
    let steps = synod(&["check", "gap", "--refinement", "--backend", "symbolic", "--json"]);
    let not_looked_at = |output: &Output| -> Vec<Value> {
        assert_eq!(output.status.code(), Some(0));
        let properties = entries(output)[0]["properties"].as_array().unwrap().clone();
        let asked = properties.into_iter().filter(|p| p["verdict"] == "not looked at");
        asked.map(|property| property["name"].clone()).collect()
    };
    assert_eq!(not_looked_at(&stock), ["clients see one order"]);
    let as_specified = |name: &Value| name.as_str().unwrap().ends_with("as specified");
    let steps = not_looked_at(&steps);
    assert!(steps.len() == 4 && steps.iter().all(as_specified), "{steps:?}");
}

/// The entries for all systems in the JSON output of `synod check --list`.
fn listed_systems() -> Vec<Value> {
    let listed = synod(&["check", "--list", "--json"]);
    json(&listed)["systems"].as_array().unwrap().clone()
}

/// A check passes if it finds the expected number of states, and if no property fails or has nothing to judge.
#[test]
fn all_systems_that_take_seconds_are_exhausted() {
    let mut quick = listed_systems();
    quick.retain(|system| system["quick"] == true);
    // The library's test of the pairs of features exhausts these, and asks the same of them.
    quick.retain(|system| !system["name"].as_str().unwrap().starts_with("member-"));
    // These take two fifths of the time. `.ci/deep systems` exhausts them.
    quick.retain(|system| {
        system["name"] != "read-inherited" && system["name"] != "void-and-snapshot"
    });
    let names = quick.iter().map(|system| system["name"].as_str().unwrap());
    let check = ["check", "--backend", "symbolic", "--json"];
    let output = synod(&check.into_iter().chain(names).collect::<Vec<_>>());
    let reports = entries(&output);
    assert!(quick.len() >= 85 && reports.len() == quick.len(), "{}", err(&output));
    for system in &quick {
        let report = reports.iter().find(|it| it["name"] == system["name"]).unwrap();
        assert_eq!(report["passes"], true, "{report}");
        assert_eq!(report["unique_states"], system["states"], "{report}");
        let properties = report["properties"].as_array().unwrap();
        assert_eq!(properties.len(), system["properties"].as_array().unwrap().len(), "{report}");
        assert!(properties.iter().any(|it| it["kind"] == "sometimes"), "{report}");
        let left_out = system["left_out"].as_array().unwrap();
        for property in properties {
            let is_left_out = left_out.iter().any(|it| it["property"] == property["name"]);
            let verdict = if is_left_out { "left out" } else { "holds" };
            assert_eq!(property["verdict"], verdict, "{}: {property}", system["name"]);
        }
    }
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn all_mutants_are_caught() {
    let output = synod(&["mutants", "--json"]);
    let report = json(&output);
    let mutants = report["mutants"].as_array().unwrap();
    assert!(mutants.len() >= 70, "{report}");
    mutants.iter().for_each(|mutant| assert_eq!(mutant["caught"], true, "{mutant}"));
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn both_lists_of_systems_have_the_same_names() {
    let shown = out(&synod(&["check", "--list"]));
    let systems = listed_systems();
    assert!(systems.len() >= 40, "{} systems", systems.len());
    let largest = systems.iter().filter(|it| it["only_if_named"] == true).map(|it| &it["name"]);
    assert!(largest.eq(&["member-crashes", "five-acceptors-crashes", "two-rounds-refused-all"]));
    for system in systems {
        assert!(shown.contains(system["name"].as_str().unwrap()), "{system}");
        assert!(system["left_out"].is_array(), "{system}");
    }
}

#[test]
fn systems_are_checked_and_reported_in_json() {
    let output = synod(&["check", "progress", "gap", "--json"]);
    assert_eq!(output.status.code(), Some(0));
    let report = json(&output);
    let keys = [
        "name",
        "bounds",
        "backend",
        "unique_states",
        "total_states",
        "depth",
        "seconds",
        "complete",
        "properties",
    ];
    for system in report["systems"].as_array().unwrap() {
        has_keys(system, &keys);
        assert_eq!(system["peak_bytes"].is_u64(), IS_LINUX);
        assert_eq!(system["complete"], true);
        assert_eq!(system["unique_states"], system["expected_states"]);
        for property in system["properties"].as_array().unwrap() {
            has_keys(property, &["name", "kind", "verdict", "looked_at"]);
            let left_out = property["verdict"] == "left out" && !property["why"].is_null();
            assert!(left_out || property["holds"] == true, "{property}");
        }
    }
    assert_eq!(report["systems"].as_array().unwrap().len(), 2);
}

#[test]
fn a_counterexample_shows_what_an_acceptor_saves() {
    let text = out(&synod(&["check", "--mutant", "amnesia"]));
    assert!(text.contains("          A2 saves: voted in 0 under 1.L1 for C101#0"), "{text}");
}

#[test]
fn a_system_is_compared_with_stock_stateright() {
    let output = synod(&["check", "--compare-stock", "gap", "--json"]);
    assert_eq!(output.status.code(), Some(0));
    let report = json(&output);
    has_keys(&report, &["system", "stock", "explicit", "symbolic", "agree"]);
    for side in ["stock", "explicit", "symbolic"] {
        has_keys(&report[side], &["seconds", "unique_states", "complete"]);
        assert_eq!(report[side]["peak_bytes"].is_u64(), IS_LINUX);
        assert_eq!(report[side]["complete"], true, "{side}");
    }
    assert_eq!(report["explicit"]["unique_states"], report["symbolic"]["unique_states"]);
    assert_eq!(report["agree"], true);
}

#[test]
fn walks_shared_by_processes_find_what_one_process_finds() {
    let folder = Folder::new("swarm");
    let swarm = ["check", "swarm", "everything", "--walks", "9", "--steps", "100", "--json"];
    let whole = synod(&swarm);
    assert_eq!(whole.status.code(), Some(0));
    let mut files = Vec::new();
    for part in 0..3 {
        let file = folder.join(format!("{part}.json")).display().to_string();
        let shard = format!("{part}/3");
        let output = synod(&[&swarm[..], &["--shard", &shard, "--output", &file]].concat());
        assert_eq!(output.status.code(), Some(0));
        files.push(file);
    }
    let merge = |files: &[String]| {
        let files = files.iter().map(String::as_str);
        synod(&["check", "merge", "--json"].into_iter().chain(files).collect::<Vec<_>>())
    };
    let (whole, joined) = (json(&whole), json(&merge(&files)));
    assert_eq!(joined["exhausted"], false);
    for same in ["walks", "steps", "ended", "situations", "properties"] {
        assert_eq!(whole[same], joined[same], "{same}");
    }
    files.push(files[0].clone());
    assert_eq!(merge(&files).status.code(), Some(2), "a part comes twice");
}

#[test]
fn a_mutant_is_shown_step_by_step() {
    let output = synod(&["check", "--mutant", "stale-accept"]);
    assert_eq!(output.status.code(), Some(1));
    let text = out(&output);
    assert!(
        text.contains(" 12. ") && text.contains("=> violates 'one value per instance'"),
        "{text}"
    );

    let output = synod(&["check", "--mutant", "late-gap", "--json"]);
    assert_eq!(output.status.code(), Some(1));
    let report = json(&output);
    has_keys(&report, &["mutant", "system", "property", "steps", "caught", "finding"]);
    assert_eq!(report["steps"].as_array().unwrap().len(), 5);
}

#[test]
fn systems_and_mutants_are_held_to_the_specification() {
    let report = json(&synod(&["check", "--refinement", "dueling", "--json"]));
    let system = &report["systems"][0];
    assert_eq!((&system["passes"], system["total_states"].as_u64()), (&true.into(), Some(39_582)));
    let judged = system["judged_steps"].as_u64().unwrap();
    assert!((1..39_582).contains(&judged), "{judged}");

    let output = synod(&["check", "--refinement", "dueling", "--backend", "stock"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).contains("stock Stateright does not look at steps"), "{}", err(&output));

    let output = synod(&["check", "--refinement", "--mutant", "stale-accept"]);
    assert_eq!(output.status.code(), Some(1));
    let text = out(&output);
    let found = "=> violates 'acceptors vote as specified': A2 votes for";
    assert!(text.contains("  6. ") && text.contains(found), "{text}");

    let output = synod(&["check", "--refinement", "--mutant", "late-gap"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(out(&output).contains("this fault lies elsewhere"), "{}", out(&output));
}

#[test]
fn systems_and_mutants_are_held_to_the_proof_of_progress() {
    let report = json(&synod(&["check", "--progress", "member-cut-off", "--json"]));
    let system = &report["systems"][0];
    assert_eq!(system["passes"], true, "{system}");
    let dead_ends = system["properties"].as_array().unwrap().last().unwrap();
    assert!(dead_ends["name"] == "no dead end" && dead_ends["holds"] == true, "{dead_ends}");

    let walks = ["check", "swarm", "member-everything", "--progress", "--walks", "2", "--json"];
    let walked = json(&synod(&walks));
    assert_eq!(
        walked["properties"]["no dead end"],
        serde_json::json!({"kind": "always", "found": null})
    );

    let output = synod(&["check", "--progress", "gap", "--backend", "stock"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).contains("check its progress"), "{}", err(&output));

    let output = synod(&["check", "--progress", "--mutant", "late-gap"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(out(&output).contains("in a probe from this state"), "{}", out(&output));

    let output = synod(&["check", "--progress", "--mutant", "stale-accept"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(out(&output).contains("this fault lies elsewhere"), "{}", out(&output));
}
