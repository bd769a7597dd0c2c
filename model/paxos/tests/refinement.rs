//! Tests that the code does what the specification says: the specification allows every state and every step of the
//! actors. With a fault that endangers agreement, some step is not allowed.

use std::assert_matches;

use synod_checker::engine::universe::DiskModel;
use synod_paxos::{
    Adopted, Ballot, ClientId, Command, Decree, Instance, LeaderId, PAXOS, RequestId, Rules, Vote,
};
use synod_proofs::spec::paxos;

use super::model::mutant_with;
use synod_systems::backend::{Backend, Held};
use synod_systems::catch::catch_by_specification;
use synod_systems::check::{check, check_mutant};
use synod_systems::error::CheckError;
use synod_systems::hunt::hunt;
use synod_systems::mutants::{Mutant, Strays, mutant, mutants};
use synod_systems::refinement::{self, ALONE, READ_STEPS, STATES, STEPS, steps_of};
use synod_systems::report::{Report, Verdict};
use synod_systems::systems::{system, systems};

/// The maximum number of states of a system that the tests visit one by one. The script `.ci/run` checks a larger
/// system.
const VISITED: u128 = 250_000;

fn refines(name: &str, backend: Backend) -> Report {
    let report = check(system(name).unwrap(), Held::ToSpecification, backend, &|_| {}).unwrap();
    for outcome in &report.outcomes {
        let shown = outcome.counterexample.iter().map(ToString::to_string).collect::<String>();
        let (property, verdict) = (outcome.property, &outcome.verdict);
        let asked = !STEPS.iter().chain(&READ_STEPS).any(|step| step.name == property.name);
        let fits = match verdict {
            Verdict::Holds => outcome.looked > 0,
            Verdict::LeftOut(_) => outcome.looked == 0,
            Verdict::NotLookedAt(_) => backend == Backend::Symbolic && !asked,
            _ => false,
        };
        assert!(fits, "{name}: '{}' {verdict}\n{shown}", property.name);
    }
    assert!(report.passes(), "{name}");
    report
}

#[test]
fn every_step_is_one_of_the_specification() {
    let (mut steps, mut judged) = (0, 0);
    for system in systems().filter(|system| system.states <= VISITED) {
        let report = refines(system.name, Backend::Explicit);
        assert_eq!(report.outcomes.len(), STATES.len() + steps_of(system).count());
        let new = report.judged.unwrap();
        assert!(new > 0, "{} says nothing", system.name);
        steps += report.steps.unwrap();
        judged += new;
    }
    assert!(steps > 1_000_000 && judged > 300_000, "{steps} steps, {judged} judged");
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn steps_of_states_that_are_alike_are_judged_once() {
    let (all, alike) =
        (refines("passive", Backend::Explicit), refines("passive", Backend::Symmetry));
    assert_eq!(all.states, alike.states);
    assert!(alike.judged < all.judged);
}

/// With decision diagrams, the check judges whole states, but only the steps of single acceptors.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn large_systems_are_as_specified() {
    for name in [
        "heartbeats",
        "acceptor-crashes",
        "flexible",
        "pages",
        "candidacies",
        "missed-votes",
        "grown",
        "slept",
    ] {
        let report = refines(name, Backend::Symbolic);
        assert_eq!(report.outcomes.len(), STATES.len() + 1 + STEPS.len());
        assert!(report.judged.unwrap() > 0);
    }
}

#[test]
fn stock_stateright_does_not_look_at_steps() {
    let refused =
        check(system("dueling").unwrap(), Held::ToSpecification, Backend::Stateright, &|_| {});
    assert_matches!(refused, Err(CheckError::StepsInStock("dueling")));
}

/// Checks that a fault violates this property of the specification, after a run of this length.
fn strays(name: &str, property: &str, steps: usize) {
    let hunt = catch_by_specification(mutant(name).unwrap(), &|_| {}).unwrap();
    let trace = hunt.trace.unwrap_or_else(|| panic!("{name} is not found"));
    assert_eq!((hunt.property.name, trace.steps.len()), (property, steps), "{trace}");
    assert!(trace.finding.contains("is not met"), "{trace}");
}

macro_rules! faults {
    ($($(#[$slow:meta])? $test:ident: $name:literal, $property:literal, $steps:literal;)*) => {
        mod faults {
            $(#[test] $(#[$slow])? fn $test() { super::strays($name, $property, $steps); })*
        }
        const STRAY: &[&str] = &[$($name),*];
    };
}

faults! {
    swapped_ballot_order: "swapped-ballot-order", "acceptors vote as specified", 7;
    stale_accept: "stale-accept", "acceptors vote as specified", 6;
    wrong_ballot: "promise-reports-wrong-ballot", "acceptors vote as specified", 6;
    last_promise: "only-last-promise-counts", "leaders propose as specified", 9;
    duplicate_votes: "duplicate-votes-count", "leaders learn as specified", 7;
    amnesia: "amnesia", "acceptors vote as specified", 7;
    ballot_reuse: "ballot-reuse", "leaders propose as specified", 6;
    send_before_save: "send-before-save", "acceptors vote as specified", 7;
    last_save_lost: "last-save-lost", "acceptors vote as specified", 7;
    promise_forgotten: "promise-forgotten", "acceptors vote as specified", 7;
    quorums_apart: "quorums-that-do-not-meet", "leaders propose as specified", 2;
    one_vote: "one-vote-is-enough", "leaders learn as specified", 6;
    no_phase_one: "no-phase-one-after-crash", "leaders propose as specified", 1;
    part_of_a_promise: "part-of-a-promise-counts", "leaders propose as specified", 10;
    #[ignore = "slow: .ci/deep runs it"]
    catch_up: "catch-up-trusts-votes", "leaders learn as specified", 15;
    runs_over_gaps: "runs-over-gaps", "leaders propose as specified", 11;
    part_of_a_run: "part-of-a-run", "acceptors promise as specified", 6;
    run_one_too_far: "run-one-too-far", "acceptors vote as specified", 6;
    outvoted: "outvoted-proposes-again", "leaders propose as specified", 17;
    trimmed_looks_empty: "trimmed-looks-empty", "acceptors promise as specified", 16;
    trimmed_counts_as_told: "trimmed-counts-as-told", "leaders propose as specified", 19;
    old_messages_count: "old-messages-count", "leaders learn as specified", 9;
    void_votes_are_kept: "void-votes-are-kept", "acceptors vote as specified", 10;
    old_quorum_counts: "old-quorum-counts", "leaders propose as specified", 7;
    deposed_primary_reads: "deposed-primary-reads", "leaders answer reads as specified", 6;
    one_confirms: "one-confirms", "leaders answer reads as specified", 8;
    confirms_any_ballot: "confirms-any-ballot", "acceptors confirm as specified", 8;
    old_poll_counts: "old-poll-counts", "leaders answer reads as specified", 10;
    old_ballot_confirms: "old-ballot-confirms", "leaders answer reads as specified", 10;
    read_overtakes_proposal: "read-overtakes-proposal", "primaries poll as specified", 4;
    follower_reads_early: "follower-reads-early", "leaders answer reads as specified", 11;
    relay_answers_at_once: "relay-answers-at-once", "leaders answer reads as specified", 6;
}

/// The specification does not cover clients, so this test leaves out the faults of clients. The script `.ci/deep
/// refinement` checks the large systems.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn other_faults_keep_to_the_specification() {
    for mutant in mutants() {
        let strays = matches!(mutant.strays, Strays::Yes | Strays::InReads);
        assert_eq!(strays, STRAY.contains(&mutant.name), "{}", mutant.name);
        if mutant.strays == Strays::No && system(mutant.system).unwrap().states <= VISITED {
            let hunt = catch_by_specification(mutant, &|_| {}).unwrap();
            assert_eq!(hunt.trace, None, "{}", mutant.name);
        }
    }
    let of_clients = mutants().filter(|mutant| mutant.strays == Strays::OfClient);
    assert_eq!(of_clients.count(), 9);
}

#[test]
fn states_are_held_to_the_invariant_that_is_proved() {
    let paxos = paxos();
    let proved = paxos.invariant.iter().chain(&paxos.safety).map(|named| named.name);
    let looked_at = STATES.iter().map(|property| property.name);
    let own = ["what is assumed is true", "proposals are explained"];
    let looked_at: Vec<_> = looked_at.filter(|name| !own.contains(name)).collect();
    assert_eq!(proved.collect::<Vec<_>>(), looked_at);
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn diagrams_find_the_same_faults() {
    let (mut stray, mut keep) = (0, 0);
    let small = |mutant: &&Mutant| system(mutant.system).unwrap().states <= 2_000_000;
    let held = mutants().filter(|mutant| matches!(mutant.strays, Strays::Yes | Strays::No));
    for mutant in held.filter(small) {
        let report = check_mutant(mutant, Held::ToSpecification, &|_| {}).unwrap();
        let broken = report.outcomes.iter().filter(|outcome| outcome.verdict == Verdict::Fails);
        let broken: Vec<&str> = broken.map(|outcome| outcome.property.name).collect();
        assert_eq!(!broken.is_empty(), mutant.strays == Strays::Yes, "{}: {broken:?}", mutant.name);
        if mutant.strays == Strays::Yes { stray += 1 } else { keep += 1 }
    }
    assert!(stray >= 9 && keep >= 5, "{stray} stray, {keep} do not");
}

/// A fault that no mutant has: a leader proposes a command that no client has sent.
fn make_up(adopted: &mut Adopted, votes: Vec<Vote>) {
    (PAXOS.adopt)(adopted, votes);
    let id = RequestId { client: ClientId::original(999), sequence: 0 };
    let command = Command { id, acknowledged: 0, payload: b"made up"[..].into() };
    let ballot = Ballot { round: 1, leader: LeaderId(0) };
    adopted.entry(Instance(0)).or_insert((ballot, Decree::Command(command)));
}

/// Checks that a fault violates a property of the specification, both state by state and on decision diagrams.
fn broken(by: &&'static Mutant, machine: DiskModel, name: &str, property: &str) {
    let (system, property) = (system(name).unwrap(), refinement::property(property).unwrap());
    for backend in [Backend::Explicit, Backend::Symbolic] {
        let hunt = hunt(system, by, machine, property, backend, &|_| {}).unwrap();
        let trace = hunt.trace.unwrap_or_else(|| panic!("'{}' holds in {name}", property.name));
        assert!(trace.finding.starts_with(&format!("violates '{}': ", property.name)), "{trace}");
    }
}

/// The only exceptions are properties that always hold because of the way in which the check interprets promises.
#[test]
fn every_property_is_broken_by_some_fault() {
    let faults = [
        ("ballot-reuse", "one value a ballot"),
        ("promise-reports-wrong-ballot", "votes are for proposals"),
        ("amnesia", "abstentions are true"),
        ("stale-accept", "lower ballots are over"),
        ("one-vote-is-enough", "what is learned was chosen"),
        ("stale-accept", "one value is chosen"),
        ("stale-accept", "agreement"),
        ("only-last-promise-counts", "proposals are explained"),
        ("only-last-promise-counts", "leaders propose as specified"),
        ("stale-accept", "acceptors vote as specified"),
        ("amnesia", "acceptors promise as specified"),
        ("one-vote-is-enough", "leaders learn as specified"),
        ("stale-accept", "acceptors keep their promises"),
    ];
    for (name, property) in faults {
        let mutant = mutant(name).unwrap();
        broken(&mutant, mutant.machine, mutant.system, property);
    }
    let makes_up = mutant_with(Rules { adopt: make_up, ..PAXOS });
    for property in ["nothing is made up", "validity"] {
        broken(&makes_up, DiskModel::Sound, "dueling", property);
    }
    // No fault violates these properties. For example, one property says that quorums intersect, and other quorums
    // cannot be configured.
    let by_reading =
        ["promises bind", "abstentions are final", "reports are true", "what is assumed is true"];
    let all = STATES.iter().chain(&STEPS).chain([&ALONE]).map(|property| property.name);
    let broken = faults.map(|(_, property)| property);
    let open = |name: &&str| !broken.contains(name) && !by_reading.contains(name);
    assert_eq!(all.filter(open).collect::<Vec<_>>(), ["nothing is made up", "validity"]);
}
