//! Tests that the actors do what the proof of progress assumes, and have no dead ends. `.ci/deep progress` checks the
//! large systems.

use std::assert_matches;
use std::collections::BTreeSet;

use synod_checker::engine::observe::Monitor;
use synod_checker::engine::symbolic::Symbolic;
use synod_checker::engine::universe::DiskModel;
use synod_paxos::{AcceptorId, AcceptorSet, Ballot, Instance, PAXOS, Rules};
use synod_proofs::limit::Basis;
use synod_proofs::progress::progress;

use super::model::mutant_with;
use synod_systems::backend::{Backend, Held};
use synod_systems::catch::catch_by_progress;
use synod_systems::check::check;
use synod_systems::hunt::hunt;
use synod_systems::mutants::mutant;
use synod_systems::progress::{NO_DEAD_END, PROBES};
use synod_systems::properties::property;
use synod_systems::property_observer::PropertyObserver;
use synod_systems::report::{Outcome, Verdict};
use synod_systems::system::{Bounds, LeaderBounds, System};
use synod_systems::systems::system;

#[test]
fn each_hypothesis_about_the_code_has_a_probe() {
    let proof = progress();
    let of_code = proof.limit.hypotheses.iter().filter(|it| it.basis == Basis::Code);
    let hypotheses: Vec<_> = of_code.map(|it| it.named.name).collect();
    let probes: Vec<_> = PROBES.iter().map(|probe| probe.name).collect();
    let (first, others) = probes.split_at(hypotheses.len());
    assert_eq!(first, hypotheses);
    assert!(others.iter().all(|name| proof.invariant.iter().any(|it| it.name == *name)));
}

#[test]
fn the_actors_pass_every_probe_and_have_no_dead_end() {
    let mut judged = BTreeSet::new();
    for name in ["member-cut-off", "member-failed-handover", "member-slow", "trimmed", "gap"] {
        let report = check(system(name).unwrap(), Held::ToProgress, Backend::Symbolic, &|_| {});
        let report = report.unwrap();
        for outcome in &report.outcomes {
            let shown: String = outcome.counterexample.iter().map(ToString::to_string).collect();
            assert_ne!(outcome.verdict, Verdict::Fails, "{name}: {shown}");
            judged.extend((outcome.looked > 0).then_some(outcome.property.name));
        }
        assert!(report.passes(), "{name}");
    }
    assert_eq!(judged.len(), PROBES.len() + 1, "{judged:?}");
}

#[test]
fn a_probe_that_judges_nothing_fails_unless_the_bounds_explain_that() {
    let verdict = |name, probe| {
        Outcome::new(system(name).unwrap(), property(probe).unwrap(), true, 0, None).verdict
    };
    assert_matches!(verdict("member-cut-off", "heartbeats go on"), Verdict::LeftOut(_));
    assert_eq!(verdict("dueling", "heartbeats go on"), Verdict::Vacuous);
    assert_eq!(verdict("member-cut-off", "votes decide"), Verdict::Vacuous);
}

/// The proof fails with the faults of the same names.
#[test]
fn the_faults_of_the_proof_fail_the_tie_to_the_code() {
    let faults = [
        ("lost-command", "no command is lost"),
        ("late-gap", "proposals leave no hole"),
        ("newest-first", "nobody overtakes"),
        ("only-the-newest-is-resent", "a primary proposes again"),
        ("gaps-wait-for-commands", "a gap is proposed"),
        ("idle-primary-is-silent", "heartbeats go on"),
        ("idle-after-handover", "a command is proposed"),
    ];
    for (name, probe) in faults {
        let hunt = catch_by_progress(mutant(name).unwrap(), &|_| {}).unwrap();
        assert!(hunt.trace.is_some(), "{name} is not found");
        assert_eq!(hunt.property.name, probe, "{name}");
    }
}

fn all_but_the_third(counted: &mut AcceptorSet, acceptor: AcceptorId) {
    if acceptor != AcceptorId(2) {
        counted.insert(acceptor);
    }
}

/// For each probe, a fault that breaks what it checks, and a system that shows that.
fn breakers() -> [(&'static str, Rules, &'static str); 18] {
    let rules_of = |name| mutant(name).unwrap().rules;
    let any = "member-cut-off";
    [
        ("a candidate asks again", Rules { asks_again: |_, _, _, _| Vec::new(), ..PAXOS }, any),
        ("an acceptor promises", Rules { may_promise: |own, asked| asked > own, ..PAXOS }, any),
        (
            "a candidate takes a page",
            Rules {
                takes_page: |all, from, next| next.is_none() && all.receive(from, next),
                ..PAXOS
            },
            any,
        ),
        ("promises elect", Rules { may_propose: |_, all, _| all.len() == 3, ..PAXOS }, "dueling"),
        ("what is known is applied", Rules { resume: |_| {}, ..PAXOS }, "member-slow"),
        ("a gap is proposed", rules_of("gaps-wait-for-commands"), "gap"),
        ("a command is proposed", rules_of("idle-after-handover"), "member-failed-handover"),
        ("a primary proposes again", rules_of("only-the-newest-is-resent"), any),
        ("an acceptor votes", Rules { may_accept: |own, asked| asked == own, ..PAXOS }, any),
        ("a primary counts a vote", Rules { count: all_but_the_third, ..PAXOS }, "dueling"),
        ("votes decide", Rules { is_chosen: |_, all| all.len() == 3, ..PAXOS }, "dueling"),
        ("heartbeats go on", rules_of("idle-primary-is-silent"), "member-local-read"),
        (
            "a follower asks",
            Rules { catches_up_to: |end| Instance(end.0.saturating_sub(1)), ..PAXOS },
            "member-local-read",
        ),
        (
            "a primary answers",
            Rules { page: |learner, from, _, bytes| learner.page(from, from, bytes), ..PAXOS },
            "member-local-read",
        ),
        ("a follower learns", Rules { takes_on: |_, _| false, ..PAXOS }, "member-local-read"),
        ("proposals leave no hole", rules_of("late-gap"), "gap"),
        ("nobody overtakes", rules_of("newest-first"), any),
        ("no command is lost", rules_of("lost-command"), "dueling"),
    ]
}

#[test]
fn each_probe_is_failed_by_some_fault() {
    assert_eq!(breakers().map(|(probe, ..)| probe), PROBES.each_ref().map(|probe| probe.name));
    let is_passed = |(probe, rules, name): &(&str, Rules, &str)| {
        let (system, property) = (system(name).unwrap(), property(probe).unwrap());
        let (mutant, backend) = (mutant_with(*rules), Backend::Symbolic);
        hunt(system, &mutant, DiskModel::Sound, property, backend, &|_| {}).unwrap().trace.is_none()
    };
    let passed: Vec<_> = breakers().into_iter().filter(is_passed).map(|it| it.0).collect();
    assert_eq!(passed, [""; 0]);
}

/// Looks for a dead end in a system with three acceptors: in all states, and up to symmetry. Returns for each search
/// whether it finds one, and how many states it judges.
fn with_and_without_symmetry(rules: Rules) -> [(bool, u64); 2] {
    let small = system("member-cut-off").unwrap();
    let leader = LeaderBounds { asks: &[1, 2, 3], ..small.bounds.leaders[0] };
    let leaders = Box::leak(Box::new([leader]));
    let symmetric = System { bounds: Bounds { leaders, acceptors: 3, ..small.bounds }, ..*small };
    let (mut universe, members) =
        symmetric.universe(&mutant_with(rules), DiskModel::Sound).unwrap();
    let observer = || PropertyObserver::new(&NO_DEAD_END, &members, universe.actors());
    let monitors = [observer(), observer().up_to_symmetry(&symmetric.bounds)].map(Monitor::new);
    let mut symbolic = Symbolic::new(&mut universe);
    let reach = symbolic.reach().unwrap();
    monitors.map(|mut monitor| (symbolic.finds(reach, &mut monitor), monitor.looked()))
}

/// Three acceptors have six orders, so each state that is judged stands for at most six.
#[test]
fn states_that_differ_in_the_names_of_acceptors_are_judged_once() {
    let [(finds_in_all, all), (finds_in_some, some)] = with_and_without_symmetry(PAXOS);
    assert!(!finds_in_all && !finds_in_some);
    assert!(some < all && all <= 6 * some, "{some} of {all}");
}

/// These acceptors promise only once. So a dead end needs two of them that have promised, and a leader that has stepped down.
#[test]
fn symmetry_hides_no_dead_end() {
    let rules = Rules { may_promise: |own, asked| own == Ballot::NONE || own == asked, ..PAXOS };
    let [(finds_in_all, _), (finds_in_some, _)] = with_and_without_symmetry(rules);
    assert!(finds_in_all && finds_in_some);
}

/// A primary that writes on is not enough: each follower must answer a read too.
#[test]
fn a_follower_that_never_catches_up_is_a_dead_end() {
    let mutant = mutant_with(Rules {
        page: |learner, from, _, bytes| learner.page(from, from, bytes),
        ..PAXOS
    });
    let (system, backend) = (system("member-local-read").unwrap(), Backend::Symbolic);
    let hunt = hunt(system, &mutant, DiskModel::Sound, &NO_DEAD_END, backend, &|_| {}).unwrap();
    let finding = hunt.trace.unwrap().finding;
    assert!(finding.contains("answers no read with the new command"), "{finding}");
}
