//! Tests of the model checks. The checks visit all states of every system and find no violation, but they detect every
//! fault. Reports claim no more than the checks have shown.

mod mutants;

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use stateright::actor::ActorModel;
use stateright::{Checker, Expectation, Model};
use synod_checker::engine::observe::Judged;
use synod_checker::engine::swarm::Walks;
use synod_checker::engine::universe::DiskModel;
use synod_paxos::{PAXOS, Paxos, Reductions, Saving, Timer};

pub(super) use self::mutants::mutant_with;
use self::mutants::{IN_TURN, TWO_INSTANCES, look_for};
use synod_systems::backend::{Backend, Held};
use synod_systems::catch::catch;
use synod_systems::check::check;
use synod_systems::error::CheckError;
use synod_systems::facts::Facts;
use synod_systems::features::{Feature, Matrix};
use synod_systems::hunt::{explorable, search};
use synod_systems::mutants::{mutant, mutants};
use synod_systems::properties::{Kind, PROPERTIES, property};
use synod_systems::refinement::{STATES, STEPS};
use synod_systems::report::{Report, Verdict};
use synod_systems::scope::{self, Measured};
use synod_systems::system::{Effort, LeftOut, System};
use synod_systems::systems::{LARGE, system, systems};
use synod_systems::walk::{Swarm, walk};

/// The maximum number of states of a system for which the tests also use the explicit back end.
const VISITED: u128 = 200_000;

/// The maximum number of states of a system for which the tests also use stock Stateright. The script `.ci/deep
/// systems` checks larger systems.
const VISITED_BY_STOCK: u64 = 10_000;

/// Checks all states of a system, and compares the number of states with the expected number. Each property must have
/// judged something, unless the system leaves the property out, or stock Stateright cannot judge it.
fn passes(system: &'static System, backend: Backend) -> Report {
    let report = check(system, Held::ToProperties, backend, &|_| {}).unwrap();
    let (name, by) = (system.name, backend.name());
    assert!(report.complete, "{name} was not exhausted by {by}");
    assert_eq!(Some(&report.states), report.expected().as_ref(), "{name} by {by}");
    assert!(report.outcomes.iter().any(|outcome| outcome.property.kind == Kind::Sometimes));
    for outcome in &report.outcomes {
        let shown = outcome.counterexample.iter().map(ToString::to_string).collect::<String>();
        let (property, looked) = (outcome.property, outcome.looked);
        let left_out = system.left_out.iter().any(|left_out| left_out.property == property.name);
        let fits = match outcome.verdict {
            Verdict::Holds => !left_out && looked > 0,
            Verdict::LeftOut(_) => left_out && looked == 0,
            Verdict::NotLookedAt(_) => {
                let of_runs = matches!(property.kind, Kind::AlwaysWithHistory | Kind::Eventually);
                backend == Backend::Stateright && of_runs && looked == 0
            }
            Verdict::Fails | Verdict::Vacuous => false,
        };
        let verdict = &outcome.verdict;
        assert!(fits, "{name} by {by}: '{}' {verdict}, judged {looked}\n{shown}", property.name);
    }
    assert_eq!(report.outcomes.len(), system.properties().count(), "{name} by {by}");
    assert!(report.passes());
    report
}

/// The systems that take only seconds. The test of the pairs of features exhausts those with a member's settings on
/// decision diagrams, and the tests of the program exhaust the others.
fn quick() -> impl Iterator<Item = &'static System> {
    systems().filter(|system| system.effort == Effort::Seconds)
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_explicit_search_finds_the_same_states_as_diagrams() {
    let small: Vec<_> = quick().filter(|system| system.states <= VISITED).collect();
    assert!(small.len() >= 40);
    for system in small {
        passes(system, Backend::Explicit);
    }
}

/// Stock Stateright counts states differently.
#[test]
fn stock_stateright_reaches_the_same_verdicts() {
    let is_small = |system: &&System| system.stock.is_some_and(|it| it <= VISITED_BY_STOCK);
    let small: Vec<_> = quick().filter(is_small).collect();
    assert!(small.len() >= 3);
    for system in small {
        passes(system, Backend::Stateright);
    }
}

/// A member runs with no reduction, so these are the systems whose claims are about it.
fn with_a_members_settings(system: &System) -> bool {
    system.bounds.reductions == Reductions::NONE
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn every_pair_of_features_meets_in_a_system_with_a_members_settings() {
    let each = systems().filter(|system| with_a_members_settings(system));
    let each: BTreeMap<&str, Matrix> =
        each.map(|system| (system.name, passes(system, Backend::Symbolic).matrix)).collect();
    let all = each.values().copied().fold(Matrix::default(), Matrix::union);
    assert_eq!(all.empty_cells(), []);
    // A feature that a system only switches on does not count: `member` has blocks, but only one instance.
    assert!(each["member"].meet(Feature::Reads, Feature::Crashes));
    assert!(!each["member"].meet(Feature::Reads, Feature::Blocks));
    // Nor does one kind of read or handover count for the other.
    assert!(!each["member-applications"].features().any(|it| it == Feature::Reads));
    assert!(!each["member-applications"].features().any(|it| it == Feature::Handovers));
}

#[test]
fn leaders_send_ahead_in_the_systems_whose_answers_are_short() {
    let short: Vec<_> = systems().filter(|system| system.bounds.answer.is_some()).collect();
    assert!(!short.is_empty());
    for system in short {
        let (nodes, _) = system.bounds.nodes(&Paxos, Saving::Everything).unwrap();
        let model = ActorModel::new((), ()).actors(nodes);
        let model = model.property(Expectation::Sometimes, "sends ahead", |_, state| {
            state.timers_set[0].iter().any(|timer| matches!(timer, Timer::SendAhead { .. }))
        });
        model.checker().spawn_bfs().join().assert_properties();
    }
}

/// Stateright's explorer can also show the runs in which mutants violate their properties.
#[test]
fn stateright_explores_the_states_of_the_engine() {
    for name in ["dueling", "gap", "progress"] {
        let system = system(name).unwrap();
        let model = explorable(system, &Paxos, DiskModel::Sound).unwrap();
        let checker = model.checker().spawn_bfs().join();
        assert_eq!(checker.unique_state_count() as u128, system.states, "{name}");
        checker.assert_properties();
    }
    for mutant in mutants().step_by(5) {
        let (system, property) =
            (system(mutant.system).unwrap(), property(mutant.property).unwrap());
        let by = Backend::Symbolic;
        let sought = search(system, &mutant, mutant.machine, property, by, &|_| {}).unwrap();
        let (model, run) = (sought.bridge, sought.run.unwrap());
        let path = model.path(&run).unwrap();
        assert_eq!(model.run(path.clone()).unwrap(), run, "{}", mutant.name);
        let picture = model.as_svg(path).unwrap();
        assert_eq!(picture.matches("svg-event-label").count(), run.steps.len(), "{}", mutant.name);
    }
}

/// A client sends one request after another, and the property remembers the order of the answers. Without this memory,
/// the check would not detect the fault.
#[test]
fn what_a_property_remembers_tells_states_apart() {
    let order = property("clients see one order").unwrap();
    let in_turn = system("clients-in-turn").unwrap();
    let hunt = look_for(order.name, PAXOS, in_turn);
    assert!(hunt.trace.is_none() && hunt.states > in_turn.states.into(), "nothing is remembered");
    let rules = mutant("stale-accept").unwrap().rules;
    let hunt = look_for(order.name, rules, &IN_TURN);
    assert_eq!(hunt.trace.unwrap().steps.len(), 15);
}

/// Random walks find no violation in systems without faults.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn random_walks_find_faults_in_what_cannot_be_exhausted() {
    let walks = Walks { seed: 1, walks: 50, steps: 300, part: (0, 1) };
    let broken = |swarm: Swarm| -> BTreeSet<&str> {
        let forbids = |kind| matches!(kind, Kind::Always | Kind::AlwaysWithHistory);
        let found = swarm.found.into_iter();
        let found = found.filter(|(property, found)| forbids(property.kind) && found.is_some());
        found.map(|(property, _)| property.name).collect()
    };
    for large in &LARGE {
        let sound =
            walk(large, large.properties(), &Paxos, DiskModel::Sound, walks, &|_| {}).unwrap();
        assert!(sound.found.iter().any(|(property, _)| property.kind == Kind::AlwaysWithHistory));
        assert_eq!(broken(sound), BTreeSet::new());
    }
    for name in ["stale-accept", "amnesia"] {
        let mutant = mutant(name).unwrap();
        let found = (0..20).any(|part| {
            let walks = Walks { walks: 200, part: (part, 20), ..walks };
            let faulty =
                walk(&LARGE[0], LARGE[0].properties(), &mutant, mutant.machine, walks, &|_| {})
                    .unwrap();
            broken(faulty).contains(mutant.property)
        });
        assert!(found, "{name}");
    }
}

#[test]
fn the_walks_with_all_features_reach_all_of_them() {
    let walks = Walks { seed: 1, walks: 20, steps: 500, part: (1, 2) };
    let system = LARGE.iter().find(|it| it.name == "member-everything").unwrap();
    let swarm =
        walk(system, system.properties(), &Paxos, DiskModel::Sound, walks, &|_| {}).unwrap();
    for (property, found) in swarm.found {
        assert_eq!(found.is_some(), property.kind == Kind::Sometimes, "{}", property.name);
    }
}

/// The verdicts and the lengths of the shortest runs stay the same. The visited states and their symmetric images
/// together are all reachable states.
#[test]
fn states_that_differ_only_in_the_names_of_acceptors_are_visited_once() {
    let report = passes(system("passive").unwrap(), Backend::Symmetry);
    let visited = report.visited.unwrap();
    assert!(visited * 6 >= 431_984 && visited * 5 < 431_984, "{visited}");
    for name in ["quorums-that-do-not-meet", "one-vote-is-enough"] {
        let mutant = mutant(name).unwrap();
        let [alike, all] = [Backend::Symmetry, Backend::Symbolic].map(|backend| {
            let trace = catch(mutant, backend, &|_| {}).unwrap().trace;
            trace.unwrap_or_else(|| panic!("{name} is not caught by {}", backend.name()))
        });
        assert_eq!(alike.steps.len(), all.steps.len(), "{name}");
        assert!(alike.finding.contains(mutant.property), "{alike}");
    }
    // In these systems, acceptors are not symmetric. Either a leader asks only some of them, or a leader can crash
    // after it has sent a message to only one of them.
    for name in ["dueling", "leader-crashes"] {
        let refused = check(system(name).unwrap(), Held::ToProperties, Backend::Symmetry, &|_| {});
        assert_matches!(refused, Err(CheckError::NotAlike(other)) if other == name);
    }
}

/// Each state that a property requires to be reachable is required by some system, and no system starts in it.
#[test]
fn no_example_is_trivial() {
    for property in PROPERTIES.iter().filter(|property| property.kind == Kind::Sometimes) {
        let members = system("dueling").unwrap().model(&synod_paxos::Paxos).unwrap().cfg.members;
        let nothing = property.judge(&members, &Facts::new());
        assert_eq!(nothing, Judged::Nothing, "'{}'", property.name);
        let asked = systems().any(|system| system.also.contains(&property.name));
        assert!(asked || property.name == TWO_INSTANCES, "nobody asks for '{}'", property.name);
    }
    let names: BTreeSet<&str> = PROPERTIES.iter().map(|property| property.name).collect();
    assert_eq!(names.len(), PROPERTIES.len());
    systems().flat_map(|s| s.also).for_each(|name| assert!(names.contains(name), "{name}"));
}

const EACH: [Backend; 3] = [Backend::Symbolic, Backend::Explicit, Backend::Stateright];

/// Creates a copy of a system that leaves out exactly these properties.
fn leaving_out(name: &str, left_out: &'static [LeftOut]) -> &'static System {
    Box::leak(Box::new(System { left_out, ..*system(name).unwrap() }))
}

/// Without clients, all properties about answers hold without judging anything. A system must leave such properties out
/// explicitly.
#[test]
fn a_property_that_has_nothing_to_judge_fails_the_check() {
    let unanswered = [
        "done is chosen and applied",
        "rejected is never done",
        "unknown only if sent and not answered",
        "only what has ended is acknowledged",
        "one answer per request",
    ];
    for backend in EACH {
        let report = check(leaving_out("gap", &[]), Held::ToProperties, backend, &|_| {}).unwrap();
        assert!(report.complete && report.as_expected() && !report.passes());
        let vacuous = report.outcomes.iter().filter(|o| o.verdict == Verdict::Vacuous);
        let vacuous: Vec<_> = vacuous.map(|o| (o.property.name, o.looked)).collect();
        assert_eq!(vacuous, unanswered.map(|name| (name, 0)), "{}", backend.name());
    }
    // A system can leave out only properties that exist.
    for system in systems() {
        let held = system.properties().chain(&STATES).chain(&STEPS).map(|property| property.name);
        let held: BTreeSet<_> = held.collect();
        system.left_out.iter().for_each(|out| assert!(held.contains(out.property), "{out:?}"));
    }
}

#[test]
fn a_property_that_is_left_out_is_judged_if_it_can_be() {
    const OUT: LeftOut = LeftOut { property: "one value per instance", why: "nobody votes" };
    for backend in EACH {
        let report =
            check(leaving_out("gap", &[OUT]), Held::ToProperties, backend, &|_| {}).unwrap();
        let outcome = report.outcomes.iter().find(|o| o.property.name == OUT.property).unwrap();
        assert!(outcome.verdict == Verdict::Holds && outcome.looked > 0, "{outcome:?}");
    }
}

#[test]
fn a_report_that_lacks_anything_does_not_pass() {
    let with = |change: fn(&mut Report)| {
        let mut report =
            check(system("gap").unwrap(), Held::ToProperties, Backend::Explicit, &|_| {}).unwrap();
        change(&mut report);
        report.passes()
    };
    assert!(with(|_| {}));
    assert!(!with(|report| report.complete = false));
    assert!(!with(|report| report.states += 1u8));
    assert!(!with(|report| report.outcomes[0].verdict = Verdict::Fails));
    assert!(!with(|report| report.outcomes[0].verdict = Verdict::Vacuous));
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// The table is in the file `model/SCOPE.md`.
#[test]
fn the_scope_table_names_every_system_with_its_bounds_and_states() {
    let path = root().join("model/SCOPE.md");
    let page = fs::read_to_string(&path).unwrap();
    let again = "write it anew by `synod check --all --table`";
    let measured: Vec<Measured> = systems().map(|system| in_page(&page, system)).collect();
    for (system, one) in systems().zip(&measured) {
        assert_eq!(one.states, Some(system.states), "{}; {again}", system.name);
        assert!(matches!(&*one.backend, "symbolic" | "explicit"), "{}; {again}", one.backend);
        assert!(one.least_judged.is_some_and(|judged| judged > 0), "{}; {again}", system.name);
    }
    // Writing the page again from the parsed values must give the same page.
    assert_eq!(page, scope::page(&measured), "{again}");
}

/// Parses the row of a system.
fn in_page(page: &str, system: &System) -> Measured {
    let again = "write it anew by `synod check --all --table`";
    let row = scope::row(system);
    let line = page.lines().find(|line| line.starts_with(&row));
    let line = line.unwrap_or_else(|| panic!("no row is '{row}'; {again}"));
    let columns: Vec<&str> = line[row.len()..].split('|').map(str::trim).collect();
    let [states, outcome, least_judged, backend, seconds, megabytes, ""] = columns[..] else {
        panic!("{line}; {again}");
    };
    let number = |text: &str| text.replace(',', "").parse::<u128>().ok();
    Measured {
        system: system.name.to_owned(),
        backend: backend.to_owned(),
        states: number(states),
        seconds: seconds.parse().unwrap(),
        peak_bytes: number(megabytes).map(|megabytes| megabytes as u64 * 1_000_000),
        least_judged: number(least_judged).map(|judged| judged as u64),
        outcome: match outcome {
            holds if holds.starts_with("all ") => Ok(holds.to_owned()),
            less => Err(less.to_owned()),
        },
    }
}
