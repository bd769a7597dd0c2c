//! Tests of the simulator: the same seed repeats the same run, and the simulator detects faults of the protocol and of
//! the code around it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use synod_paxos::Answer;
use synod_systems::mutants::mutant;
use synod_systems::systems::system;

use crate::model::lab::chaos::plan::Mistake;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::cluster::traced::TraceLevel;
use crate::model::simulation::coverage::{Choice, Covered, Runs};
use crate::model::simulation::hunt::Found;
use crate::model::simulation::mutants::{SHELL_MUTANTS, ShellFault};
use crate::model::simulation::scenario::Scenario;
use crate::model::simulation::scenario::shrinking::Shrunk;
use crate::model::simulation::{Options, Simulator};

/// Runs these seeds. Returns the digest and the number of datagrams of each run.
fn digests(seeds: std::ops::Range<u64>) -> Vec<(u64, u64)> {
    let mut simulator = Simulator::default();
    let run = |seed| {
        let report = simulator.run(&Scenario::draw(seed), &Options::default());
        assert!(report.failure.is_none(), "seed {seed}: {:?}", report.failure);
        (report.digest, report.datagrams)
    };
    seeds.map(run).collect()
}

/// The run stays the same even if other threads keep the processor busy.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_seed_repeats_a_run_to_the_byte() {
    let alone = digests(0..6);
    assert!(alone.iter().all(|(_, datagrams)| *datagrams > 100), "{alone:?}");
    let distinct: std::collections::BTreeSet<_> = alone.iter().collect();
    assert_eq!(distinct.len(), alone.len(), "another seed, another run");
    let is_over = AtomicBool::new(false);
    let beside = thread::scope(|scope| {
        (0..2).for_each(|_| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        });
        let beside = digests(0..6);
        is_over.store(true, Ordering::Relaxed);
        beside
    });
    assert_eq!(alone, beside);
}

/// Checks that one of 200 runs detects a fault.
fn is_found(name: &str, options: &Options) -> Found {
    let mut runs = 0..200;
    let found = Simulator::default().hunt(1, options, || runs.next().is_some());
    found.unwrap_or_else(|| panic!("{name} is not found"))
}

/// The simulator detects these faults within its first 200 runs. The script `.ci/deep mutants` looks for all faults.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn faults_of_the_surroundings_are_found() {
    let soon = [
        "length-believed",
        "started-twice",
        "send-before-sync",
        "wrong-file-synced",
        "wrong-client",
        "other-machine",
        "panics-uncompared",
    ];
    for name in soon {
        let mutant = SHELL_MUTANTS.iter().find(|mutant| mutant.name == name).unwrap();
        is_found(name, &Options::default().with_fault(mutant.fault));
    }
}

/// Each of these faults is in the leaders, acceptors or clients. Some faults change only which commands are applied,
/// and not which commands are chosen.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn faults_of_the_protocol_are_found() {
    let soon = ["stale-accept", "amnesia", "answer-lost-with-its-reply", "done-before-chosen"];
    for name in soon {
        is_found(name, &Options::default().with_rules(&mutant(name).unwrap().rules));
    }
}

#[test]
fn a_trim_point_needs_the_snapshots_of_a_majority() {
    let options = Options::default().with_rules(&mutant("released-by-one").unwrap().rules);
    let failure = is_found("an early trim point", &options).failure;
    assert!(failure.what.contains("leaders have a snapshot of that"), "{failure:?}");
}

/// The explorer shows the instance of the first wrong answer.
#[test]
fn a_wrong_answer_is_named_with_its_instance() {
    let rules = &mutant("done-before-chosen").unwrap().rules;
    let (options, mut simulator) = (Options::default().with_rules(rules), Simulator::default());
    // In some runs, another checker objects before the answers are compared.
    let mut failures =
        (1..200).filter_map(|seed| simulator.run(&Scenario::draw(seed), &options).failure);
    let failure = failures.find(|failure| failure.what.contains("not true")).unwrap();
    let instance = failure.instance.unwrap();
    assert!(failure.what.contains(&format!("not true: at instance {instance}, ")), "{failure:?}");
}

/// The search simulates only runs in which an operator makes the mistake that nobody notices.
#[test]
fn runs_that_cannot_show_a_fault_are_skipped() {
    let fault = ShellFault::Unnoticed(Mistake::Shrunk);
    let found = is_found("the mistake", &Options::default().with_fault(fault));
    assert!(found.runs < 4 && found.seed > 4, "{found:?}");
}

/// Clients get an answer that says that the state machine panicked.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn machines_that_panic_agree() {
    let panicked = |exchange: &Exchange| matches!(&exchange.told, Told::Done(done) if done.answer == Answer::Panicked);
    let mut simulator = Simulator::default();
    let told = (1..20).map(|seed| {
        let report = simulator.run(&Scenario::draw(seed), &Options::default());
        assert!(report.failure.is_none(), "seed {seed}: {:?}", report.failure);
        report.exchanges.iter().filter(|it| panicked(it)).count()
    });
    assert!(told.sum::<usize>() > 0);
}

/// The reduced run must fail with the same fault.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_failing_run_is_made_smaller() {
    let mutant = SHELL_MUTANTS.iter().find(|mutant| mutant.name == "no-filling-up").unwrap();
    let (options, mut simulator) =
        (Options::default().with_fault(mutant.fault), Simulator::default());
    let found = simulator.hunt(1, &options, || true).unwrap();
    let mut runs = 0..40;
    let smaller = Shrunk::find(found.seed, |smaller| {
        runs.next().is_some() && simulator.run(smaller, &options).failure.is_some()
    });
    let (whole, left) = (Scenario::draw(found.seed), smaller.of(found.seed));
    let size = |it: &Scenario| it.faults.len() + it.load.clients + it.load.pace.commands as usize;
    assert!(size(&left) < size(&whole), "{smaller}");
    assert!(simulator.run(&left, &options).failure.is_some());
}

/// The simulator reaches most states of the system, and reaches the same states when a run is repeated.
#[test]
fn the_covered_share_of_an_exhausted_system_is_known() {
    let gap = system("gap").unwrap();
    let mut covered = Covered::new(gap).unwrap();
    assert_eq!(covered.whole.states as u128, gap.states);
    for choice in [Choice::Timed, Choice::Plain] {
        let (mut runs, mut again) = (Runs::new(choice, 1), Runs::new(choice, 1));
        (0..4000).for_each(|_| covered.take_a_run(&mut runs));
        (0..4000).for_each(|_| covered.take_a_run(&mut again));
        let (reached, whole) = (runs.reached(), covered.whole);
        assert_eq!(reached, again.reached());
        assert!(reached.states <= whole.states && reached.steps <= whole.steps, "{reached:?}");
        assert!(2 * reached.states > whole.states, "{choice:?}: {reached:?} of {whole:?}");
    }
}

/// The gate runs these seeds.
#[test]
fn the_first_seeds_have_every_condition_several_times() {
    let mut runs = std::collections::BTreeMap::<_, u32>::new();
    for kind in (1..=150).flat_map(|seed| Scenario::draw(seed).kinds()) {
        *runs.entry(kind).or_default() += 1;
    }
    for kind in (151..2000).flat_map(|seed| Scenario::draw(seed).kinds()) {
        assert!(runs.get(kind) >= Some(&2), "{kind}: {runs:?}");
    }
}

/// A trace in words has the last lines of the full description. A story has the steps that matter for the instance of
/// the failure.
#[test]
fn a_run_is_told_in_words_or_as_a_story() {
    let part = Shrunk { commands: Some(16), ..Shrunk::default() };
    let mut simulator = Simulator::default();
    let options = Options::default().with_rules(&mutant("stale-accept").unwrap().rules);
    let fails = |scenario: &Scenario| simulator.run(scenario, &options).failure.is_some();
    let scenario = (12..200).map(|seed| part.of(seed)).find(fails).unwrap();
    let mut run = |telling| simulator.run(&scenario, &options.with_trace(telling));
    let whole = run(TraceLevel::Words(usize::MAX));
    let last = run(TraceLevel::Words(7));
    assert!(
        whole.words.len() > 1000 && whole.words.ends_with(&last.words) && last.words.len() == 7
    );
    let failure = whole.failure.unwrap();
    let told = run(TraceLevel::Story(failure.instance.unwrap()));
    assert_eq!(told.digest, whole.digest, "whoever is told changes nothing");
    let story = told.story.unwrap();
    assert!((20..=300).contains(&story.frames.len()), "{}", story.frames.len());
    let (step, property, _) = story.violation().unwrap();
    assert_eq!((step, property), (story.frames.len() - 1, failure.broken[0].0));
    let words = &story.frames[step].event;
    assert!(words.contains(": Accept "), "the step that strays is the last: {words}");
}
