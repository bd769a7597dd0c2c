//! Tests of the simulator: the same seed repeats the same run, and the simulator detects faults of the protocol and of
//! the code around it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::model::lab::chaos::plan::Mistake;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::paxos::mutants::mutant;
use crate::model::paxos::systems::system;
use crate::model::simulation::coverage::{Choice, Covered, Runs};
use crate::model::simulation::mutants::{SHELL_MUTANTS, ShellFault};
use crate::model::simulation::scenario::{Fault, Planned, Reduction, Scenario};
use crate::model::simulation::trace::TraceLevel;
use crate::model::simulation::{Found, Options, Report, Simulator};
use crate::paxos::Answer;
use crate::storage::snapshots::RETRY_AFTER;

/// Checks that the run of this seed shows no fault.
#[track_caller]
fn is_sound(seed: u64) -> Report {
    ends_well(&Scenario::draw(seed), &Options::default())
}

#[track_caller]
fn ends_well(scenario: &Scenario, options: &Options) -> Report {
    let report = Simulator::default().run(scenario, options);
    assert!(report.failure.is_none(), "seed {}: {:?}", scenario.seed, report.failure);
    report
}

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

/// In these runs, the only member stops once more after the last fault has ended.
#[test]
fn campaigns_during_faults_do_not_count_as_late() {
    for seed in [1_100_048, 3_900_993] {
        assert!(is_sound(seed).late_rounds <= 2, "seed {seed}");
    }
}

/// Checks that one of 200 runs detects a fault.
fn is_found(name: &str, options: &Options) -> Found {
    let mut runs = 0..200;
    let found = Simulator::default().hunt(1, options, || runs.next().is_some());
    found.unwrap_or_else(|| panic!("{name} is not found"))
}

/// The simulator detects these faults within a second. The script `.ci/deep mutants` looks for all faults.
#[test]
fn faults_of_the_surroundings_are_found() {
    let soon = [
        "length-believed",
        "started-twice",
        "send-before-sync",
        "wrong-file-synced",
        "wrong-client",
        "one-socket",
        "other-machine",
        "panics-uncompared",
    ];
    for name in soon {
        let mutant = SHELL_MUTANTS.iter().find(|mutant| mutant.name == name).unwrap();
        is_found(name, &Options::default().with_fault(mutant.fault));
    }
}

/// An operator copies the disks of a member. The member restarts, and saves more while the third member is down. Then
/// the member starts from the copy, and only the third member answers, which must notice the copy.
#[test]
fn a_copy_from_before_the_last_start_is_noticed_by_a_member_that_was_there() {
    let is_hidden = |seed: &u64| Scenario::draw(*seed).hides_a_copy();
    let mutant = SHELL_MUTANTS.iter().find(|mutant| mutant.name == "start-unmarked").unwrap();
    let mut simulator = Simulator::default();
    let mut fails = |seed, options: &Options| simulator.run(&Scenario::draw(seed), options).failure;
    // About one such run in fifty shows the fault.
    let found = (6900..).filter(is_hidden).take(200).find(|seed| {
        let sound = fails(*seed, &Options::default());
        assert!(sound.is_none(), "seed {seed}: {sound:?}");
        fails(*seed, &Options::default().with_fault(mutant.fault)).is_some()
    });
    assert!(found.is_some());
}

/// Each of these faults is in the leaders, acceptors or clients. Some faults change only which commands are applied,
/// and not which commands are chosen.
#[test]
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
    let failure = is_found("a wrong answer", &Options::default().with_rules(rules)).failure;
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
fn a_failing_run_is_made_smaller() {
    let mutant = SHELL_MUTANTS.iter().find(|mutant| mutant.name == "no-filling-up").unwrap();
    let (options, mut simulator) =
        (Options::default().with_fault(mutant.fault), Simulator::default());
    let found = simulator.hunt(1, &options, || true).unwrap();
    let mut runs = 0..40;
    let smaller = Reduction::find(&mut simulator, (found.seed, &options), || runs.next().is_some());
    let (whole, left) = (Scenario::draw(found.seed), smaller.of(found.seed));
    let size = |it: &Scenario| it.faults.len() + it.load.clients + it.load.commands as usize;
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

/// A regression test: in this run, all nine acceptors must vote, and one of them has a slow disk. No leader stays
/// primary until this acceptor takes part. The simulator once reported this delay as a failure.
#[test]
fn a_run_without_a_primary_for_long_can_be_sound() {
    is_sound(700_003_491);
}

/// A member is being removed, and restarts with an old program before its Close is chosen. The operator must give it the
/// new one again.
#[test]
fn a_member_that_is_being_removed_is_still_needed() {
    let options = Options::default().with_trace(TraceLevel::Words(usize::MAX));
    let mut quiet = Scenario::draw(2_102_302_388);
    quiet.file.members.truncate(2);
    quiet.machines.remove(2);
    quiet.faults.clear();
    quiet.calm = Duration::from_secs(4);
    quiet.load.commands = 5;
    let shows_the_case = |seed| {
        let mut scenario = Scenario { seed, ..quiet.clone() };
        // The new version becomes active only if no machine begins with the old program.
        let old: Vec<_> = (0..2).map(|it| scenario.old_program_of(it)).collect();
        if old.iter().any(|times| times.contains(&Duration::ZERO)) || old[0].is_empty() {
            return false;
        }
        let words = ends_well(&scenario, &options).words;
        let Some(removal) = words.iter().find(|it| it.ends_with("asks for remove n1")) else {
            return false;
        };
        let seconds: f64 = removal.split_whitespace().next().unwrap().parse().unwrap();
        let at = Duration::from_secs_f64(seconds) + Duration::from_micros(2);
        let lasts = Duration::from_millis(1);
        scenario.faults.push(Planned { at, lasts, fault: Fault::Kill(0, 0) });
        let words = ends_well(&scenario, &options).words;
        let mut rest = words.iter().skip_while(|it| *it != removal);
        rest.any(|it| it.contains("n1 ends: the cluster runs version 1"))
    };
    // The first seed shows the case. The others are for the day on which members behave a little differently.
    let mut seeds = (952..10_000_u64).map(|it| it.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    assert!(seeds.any(shows_the_case));
}

/// Pages overtake each other on their way to a new member, which needs longer than the judge's patience.
#[test]
fn a_leader_that_gets_on_is_waited_for() {
    let scenario = Scenario::draw(2_202_601_349);
    let is_slow = |seed| {
        let report = ends_well(&Scenario { seed, ..scenario.clone() }, &Options::default());
        report.healed.as_secs() >= 19
    };
    assert!((scenario.seed..).take(30).any(is_slow), "these seeds are not slow any more");
}

/// Two acceptors miss instances below and above the snapshot from which the primary restarts.
#[test]
fn an_acceptor_gets_the_part_of_a_gap_that_the_primary_has() {
    is_sound(5_202_801_726);
}

/// A follower with a local read catches up by a snapshot that ends with a Close, and no decree follows.
#[test]
fn a_snapshot_answers_a_local_read() {
    is_sound(9_101_303_012);
}

/// In the first run, a leader starts while a sync takes four seconds, and its clock must not go back afterwards. In the
/// second, a handover follows a change that is not released, so the only disk with the state must not be emptied.
#[test]
fn the_surroundings_keep_their_own_rules() {
    for seed in [12_003_101_781, 11_002_500_467] {
        is_sound(seed);
    }
}

/// The copy is from before a learner was promoted, and only its acceptor is out of date. Its leader must not be admitted
/// alone, because the others would then refuse the original. The second copy is from the moment of the learner's admission.
#[test]
fn a_refused_copy_of_a_learner_leaves_the_promoted_disk_valid() {
    for seed in [14_002_400_840, 833_434_893_000_767] {
        is_sound(seed);
    }
}

/// The primary's disk refuses a snapshot in the last moment before it has room again.
#[test]
fn a_change_of_members_waits_for_a_snapshot_that_is_tried_again() {
    let scenario = Scenario::draw(450_022_155_000_020);
    // Until the faults end, the attempt at which this run recovers fails too. So they should end right after it.
    let recovered = scenario.calm + is_sound(scenario.seed).healed;
    let waits = |tenths| {
        let calm = recovered - Duration::from_millis(100) * tenths;
        ends_well(&Scenario { calm, ..scenario.clone() }, &Options::default()).healed >= RETRY_AFTER
    };
    assert!((0..20).any(waits), "this seed does not wait any more");
}

/// The gate runs these seeds, and `.ci/faults` too.
#[test]
fn the_first_seeds_have_stalls_with_and_without_deadlines() {
    let has_stall = |it: &Scenario| it.faults.iter().any(|it| matches!(it.fault, Fault::Stall));
    let stalled = (1..=150).map(Scenario::draw).filter(has_stall);
    let (timed, mixed): (Vec<_>, Vec<_>) = stalled.partition(|it| it.uses.deadlines);
    assert!(timed.len() >= 5 && mixed.len() >= 5, "{} and {}", timed.len(), mixed.len());
}

/// Its sync takes longer than an election timeout.
#[test]
fn a_successor_with_a_slow_disk_becomes_primary() {
    is_sound(8_100_001_493);
}

/// A trace in words has the last lines of the full description. A story has the steps that matter for the instance of
/// the failure.
#[test]
fn a_run_is_told_in_words_or_as_a_story() {
    let part = Reduction { commands: Some(16), ..Reduction::default() };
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
