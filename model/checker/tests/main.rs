//! Tests that compare the checking engine with a simple search, on small random actors. Other tests check that the
//! engine refuses unsuitable actors.

mod steps;
mod toys;

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::toys::{
    MESSAGES, STATES, Simple, Toy, What, simple_search, simple_start, simple_steps, toys,
};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use stateright::{Checker, Expectation, Model};
use synod_checker::engine::bridge::{Bridge, Words};
use synod_checker::engine::explicit::{Until, explore};
use synod_checker::engine::liveness::fairness;
use synod_checker::engine::observe::{Judged, Monitor, Observer, Remember, Scope};
use synod_checker::engine::replay::Replay;
use synod_checker::engine::swarm::{Walks, swarm};
use synod_checker::engine::symbolic::Symbolic;
use synod_checker::engine::universe::{Faults, Universe, UniverseError};

/// Looks for states, or for single actors, that show all facts in `shown` and none in `hidden`. Other states or actors
/// count as judged only if they show a fact in `judges`.
#[derive(Clone, Debug)]
struct Wanted {
    judges: BTreeSet<usize>,
    shown: BTreeSet<usize>,
    hidden: BTreeSet<usize>,
    looks_at: Scope,
}

impl Wanted {
    fn facts(state: Option<&usize>, saved: Option<&usize>) -> Vec<usize> {
        state.copied().into_iter().chain(saved.map(|saved| 10 + saved)).collect()
    }

    fn judges(&self, facts: &BTreeSet<usize>) -> Judged {
        if self.shown.is_subset(facts) && self.hidden.is_disjoint(facts) {
            Judged::Found(())
        } else if self.judges.is_disjoint(facts) {
            Judged::Nothing
        } else {
            Judged::Clear
        }
    }

    fn sees(&self, state: &[Simple]) -> BTreeSet<usize> {
        let facts = |simple: &Simple| {
            let sent = simple.sent.iter().map(|(_, message)| 20 + message);
            let seen = Self::facts(simple.state.as_ref(), simple.saved.as_ref()).into_iter();
            seen.chain(sent).collect::<Vec<_>>()
        };
        state.iter().flat_map(facts).collect()
    }

    /// The sets of facts that the observer judges in this state: one set for the whole state, or one set for each
    /// actor.
    fn shown_by(&self, state: &[Simple]) -> Vec<BTreeSet<usize>> {
        let together = if self.looks_at == Scope::EachActor { 1 } else { state.len() };
        state.chunks(together).map(|actors| self.sees(actors)).collect()
    }

    fn looks(&self, state: &[Simple]) -> bool {
        self.shown_by(state).iter().any(|facts| self.judges(facts).is_found())
    }

    /// Returns the number of states in which the observer judges something, and the number of distinct sets of facts
    /// that it judges.
    fn looked<'s>(&self, states: impl Iterator<Item = &'s Vec<Simple>>) -> (u64, u64) {
        let (mut count, mut different) = (0, BTreeSet::new());
        for state in states {
            let mut shown = self.shown_by(state);
            shown.retain(|facts| self.judges(facts).is_something());
            count += u64::from(!shown.is_empty());
            different.extend(shown);
        }
        (count, different.len() as u64)
    }
}

impl Observer<Toy> for Wanted {
    type Fact = usize;

    fn core(&self, _: usize, state: Option<&usize>, saved: Option<&usize>, _: &[()]) -> Vec<usize> {
        Self::facts(state, saved)
    }

    fn message(&self, _: usize, _: usize, message: &usize) -> Vec<usize> {
        vec![20 + message]
    }

    fn looks_at(&self) -> Scope {
        self.looks_at
    }

    fn judge(&self, facts: &BTreeSet<usize>) -> Judged {
        self.judges(facts)
    }
}

fn wanted() -> impl Strategy<Value = Wanted> {
    let fact = || prop_oneof![0..STATES, 10..10 + STATES, 20..20 + MESSAGES];
    let some = || proptest::collection::btree_set(fact(), 0..3);
    let looks_at = prop_oneof![Just(Scope::States), Just(Scope::EachActor)];
    (some(), some(), some(), looks_at).prop_map(|(judges, shown, hidden, looks_at)| Wanted {
        judges,
        shown,
        hidden,
        looks_at,
    })
}

fn universe(toys: &[Toy], crashes: &[u8], total: u8) -> Universe<Toy> {
    let faults = Faults { crashes: crashes.to_vec(), total, ..Faults::default() };
    Universe::new(toys.to_vec(), faults).unwrap()
}

/// Both back ends reach the same states as the simple search, and find a wanted state after the same number of steps. A
/// replay confirms each run that they find. Both back ends also report correctly that they have visited all states, and
/// count what they have judged.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn back_ends_agree_with_a_simple_search() {
    let mut runner = TestRunner::new(Config::with_cases(400));
    let outcome = runner.run(&(toys(), wanted()), |((toys, crashes, total), wanted)| {
        let simple = simple_search(&toys, &crashes, total, 20_000);
        prop_assume!(simple.len() < 20_000);
        let looks = |state: &Vec<Simple>| wanted.looks(state);
        let nearest =
            simple.iter().filter(|(state, _)| looks(state)).map(|(_, depth)| *depth).min();

        let mut visited = universe(&toys, &crashes, total);
        let mut watches = [Monitor::new(wanted.clone())];
        let explored = explore(&mut visited, &mut watches, Until::Exhausted, |_| {}).unwrap();
        prop_assert_eq!(explored.states, simple.len());
        prop_assert_eq!(explored.depth, *simple.values().max().unwrap());
        prop_assert!(explored.exhausted);
        let (judged, different) = wanted.looked(simple.keys());
        prop_assert_eq!(watches[0].looked(), judged);
        let run = explored.found[0].clone();
        prop_assert_eq!(run.as_ref().map(|run| run.steps.len()), nearest);
        if let Some(run) = run {
            let replayed = Replay::new(&visited, &run, |_, _, _| ());
            prop_assert!(replayed.is_ok());
        }

        for (order, collects) in [(vec![0, 1, 2], false), (vec![2, 0, 1], true)] {
            let mut drawn = universe(&toys, &crashes, total);
            let mut symbolic = Symbolic::with_order(&mut drawn, order);
            if collects {
                symbolic.collect_often();
            }
            let reach = symbolic.reach().unwrap();
            prop_assert_eq!(symbolic.count(reach), simple.len().into());
            let mut watch = Monitor::new(wanted.clone());
            prop_assert_eq!(symbolic.finds(reach, &mut watch), nearest.is_some());
            prop_assert_eq!(watch.looked(), different);
            prop_assert!(symbolic.is_closed(reach, |_| ()).0);
            for pick in 1..8usize {
                let fewer = symbolic.without_one(reach, pick.wrapping_mul(0x9e37_79b9_7f4a_7c15));
                prop_assert!(!symbolic.is_closed(fewer, |_| ()).0);
            }
            let goal = symbolic.select(reach, &mut watch);
            // A smaller set is not closed: it lacks a start state, or some step leaves the set.
            prop_assert_eq!(symbolic.is_closed(goal, |_| ()).0, goal == reach);
            prop_assert_eq!(
                symbolic.count(goal),
                simple.keys().filter(|s| looks(s)).count().into()
            );
            let run = symbolic.shortest(&mut watch, &mut |_| {}).unwrap();
            prop_assert_eq!(run.as_ref().map(|run| run.steps.len()), nearest);
            // The search for a run may have collected the goal as garbage.
            let goal = symbolic.select(reach, &mut watch);
            let stuck = symbolic.stuck(reach, goal).unwrap();
            let stuck = symbolic.count(stuck);
            if let Some(run) = run {
                let replayed = Replay::new(&drawn, &run, |_, _, _| ());
                prop_assert!(replayed.is_ok());
            }
            prop_assert_eq!(stuck, stuck_states(&toys, &crashes, total, &simple, looks).into());
        }
        Ok(())
    });
    outcome.unwrap();
}

/// With Stateright's kind of crashes, a recovery gives the lower blocks more to do.
#[test]
fn crashes_that_end_leave_exactly_one_closed_set() {
    let mut runner = TestRunner::new(Config::with_cases(100));
    let outcome = runner.run(&(toys(), any::<usize>()), |((toys, _, total), pick)| {
        let faults = Faults { crashes: vec![1; 3], total, at_once: true, ..Faults::default() };
        let mut universe = Universe::new(toys, faults).unwrap();
        let mut symbolic = Symbolic::new(&mut universe);
        symbolic.collect_often();
        let reach = symbolic.reach().unwrap();
        let fewer = symbolic.without_one(reach, pick);
        prop_assert!(symbolic.is_closed(reach, |_| ()).0 && !symbolic.is_closed(fewer, |_| ()).0);
        Ok(())
    });
    outcome.unwrap();
}

/// The number of states from which no wanted state can be reached.
fn stuck_states(
    toys: &[Toy],
    crashes: &[u8],
    total: u8,
    all: &BTreeMap<Vec<Simple>, usize>,
    looks: impl Fn(&Vec<Simple>) -> bool,
) -> usize {
    let mut before = BTreeMap::<Vec<Simple>, Vec<&Vec<Simple>>>::new();
    for state in all.keys() {
        for (actor, _, after) in simple_steps(toys, state, |actor| crashes[actor].min(total)) {
            let mut to = state.clone();
            to[actor] = after;
            before.entry(to).or_default().push(state);
        }
    }
    let mut good: BTreeSet<&Vec<Simple>> = all.keys().filter(|state| looks(state)).collect();
    let mut open: Vec<&Vec<Simple>> = good.iter().copied().collect();
    while let Some(state) = open.pop() {
        for from in before.get(state).into_iter().flatten() {
            if good.insert(from) {
                open.push(from);
            }
        }
    }
    all.len() - good.len()
}

struct Plain;

impl Words<Toy> for Plain {}

/// The number of the first remembered fact. A visited state `n` is remembered as the fact `SEEN + n`.
const SEEN: usize = 100;

const NEVER: usize = 1000;

impl Remember<Toy> for Wanted {
    fn remembers(&self) -> bool {
        true
    }

    fn remember(&self, before: &BTreeSet<usize>, after: &BTreeSet<usize>) -> Vec<usize> {
        after.difference(before).filter(|fact| **fact < 10).map(|fact| fact + SEEN).collect()
    }
}

/// Returns the distance of each state from the start. A state counts once for each set of facts that is remembered on
/// the way to it.
fn with_memory(
    toys: &[Toy],
    crashes: &[u8],
    total: u8,
    starts: Vec<Vec<Simple>>,
) -> BTreeMap<(Vec<Simple>, BTreeSet<usize>), usize> {
    let seen = |state: &Vec<Simple>| -> BTreeSet<usize> {
        state.iter().filter_map(|simple| simple.state).map(|state| state + SEEN).collect()
    };
    let mut layer: Vec<_> = starts.into_iter().map(|state| (seen(&state), state)).collect();
    let mut depths = BTreeMap::new();
    for depth in 0.. {
        let mut next = Vec::new();
        for (memory, state) in layer {
            if depths.contains_key(&(state.clone(), memory.clone())) {
                continue;
            }
            for (actor, _, after) in simple_steps(toys, &state, |a| crashes[a].min(total)) {
                let mut to = state.clone();
                to[actor] = after;
                if to.iter().map(|s| s.crashes).sum::<u8>() <= total {
                    next.push((&memory | &seen(&to), to));
                }
            }
            depths.insert((state, memory), depth);
        }
        if next.is_empty() {
            return depths;
        }
        layer = next;
    }
    depths
}

/// In this test, the simple search also remembers facts. Stateright must visit the same combinations of states and
/// remembered facts, and find a wanted state after the same number of steps.
#[test]
fn stateright_agrees_with_a_simple_search() {
    let config = Config { cases: 150, max_global_rejects: 100_000, ..Config::default() };
    let cases = (toys(), wanted(), SEEN..SEEN + 3);
    let outcome = TestRunner::new(config).run(&cases, |((toys, crashes, total), wanted, seen)| {
        let simple = simple_search(&toys, &crashes, total, 2_000);
        prop_assume!(simple.len() < 2_000);
        let starts = simple.iter().filter(|(_, depth)| **depth == 0);
        let starts = starts.map(|(state, _)| state.clone()).collect();
        let all = with_memory(&toys, &crashes, total, starts);
        let mut wanted = Wanted { looks_at: Scope::States, ..wanted };
        wanted.shown.insert(seen);
        let nearest = all
            .iter()
            .filter(|((state, memory), _)| {
                wanted.judges(&(&wanted.sees(state) | memory)).is_found()
            })
            .map(|(_, depth)| *depth)
            .min();
        // Skip cases in which a start state is already a wanted state, or in which remembered facts make no difference.
        prop_assume!(nearest != Some(0) && all.len() > simple.len());

        let bridge = |expectation, wanted| {
            let bridge = Bridge::new(universe(&toys, &crashes, total), Arc::new(Plain));
            bridge.hold_to(expectation, "wanted", Monitor::new(wanted)).unwrap();
            bridge
        };
        // Stateright stops once it has an example for each property. A property without any example makes it visit all
        // states.
        let never = Wanted { shown: [NEVER].into(), ..wanted.clone() };
        let held = bridge(Expectation::Always, never.clone());
        let memory = held.clone().checker().spawn_bfs().join();
        prop_assert_eq!(memory.unique_state_count(), all.len());
        memory.assert_properties();
        let judged = |state: &Vec<Simple>, memory| never.judges(&(&never.sees(state) | memory));
        let judged = all.keys().filter(|(state, memory)| judged(state, memory).is_something());
        let judged = judged.count() as u64;
        let twice = held.init_states().len() - all.values().filter(|depth| **depth == 0).count();
        prop_assert!((judged..=judged + twice as u64).contains(&held.looked("wanted")));

        let bridge = bridge(Expectation::Sometimes, wanted);
        let found = bridge.clone().checker().spawn_bfs().join().discovery("wanted");
        prop_assert!(bridge.healthy().is_ok());
        prop_assert_eq!(found.clone().map(|path| path.into_actions().len()), nearest);
        if let Some(path) = found {
            let run = bridge.run(path.clone()).unwrap();
            let again = bridge.path(&run).unwrap();
            prop_assert!(path == again);
            let replayed = bridge.with_universe(|u| Replay::new(u, &run, |_, _, _| ()).is_ok());
            prop_assert!(replayed);
        }
        Ok(())
    });
    outcome.unwrap();
}

/// On a walk, the observer remembers only states that the walk has visited.
#[test]
fn walks_remember() {
    for (seen, found) in [(SEEN, true), (SEEN + 2, false)] {
        let (judges, shown, hidden) = ([].into(), [1, seen].into(), [].into());
        let wanted = Wanted { judges, shown, hidden, looks_at: Scope::States };
        let walks = Walks { seed: 1, walks: 3, steps: 5, part: (0, 1) };
        let toys = [Toy::stepping(1), Toy::idle(1), Toy::idle(1)];
        let mut universe = universe(&toys, &[0, 0, 0], 0);
        let swarmed = swarm(&mut universe, &mut [Monitor::new(wanted)], walks, |_| {}).unwrap();
        assert_eq!(swarmed.found[0].is_some(), found, "{seen}");
    }
}

type Simples = Vec<Simple>;

type Action = (usize, What);

const MOST_STATES: usize = 600;

/// All states that the actors can reach before the goal, each with its possible steps.
fn graph(
    toys: &[Toy],
    crashes: &[u8],
    total: u8,
    goal: impl Fn(&Simples) -> bool,
) -> BTreeMap<Simples, Vec<(Action, Simples)>> {
    let within = |state: &Simples| state.iter().map(|s| s.crashes).sum::<u8>() <= total;
    let mut graph = BTreeMap::new();
    let mut open = vec![simple_start(toys)];
    while graph.len() < MOST_STATES
        && let Some(state) = open.pop()
    {
        if goal(&state) || graph.contains_key(&state) {
            continue;
        }
        let mut edges = Vec::new();
        for (actor, what, after) in simple_steps(toys, &state, |a| crashes[a].min(total)) {
            let mut to = state.clone();
            to[actor] = after;
            if to != state && within(&to) {
                edges.push(((actor, what), to));
            }
        }
        open.extend(edges.iter().map(|(_, to)| to.clone()));
        graph.insert(state, edges);
    }
    graph
}

fn fair_run_misses_goal(
    start: &Simples,
    graph: &BTreeMap<Simples, Vec<(Action, Simples)>>,
) -> bool {
    let fair = |(_, what): &Action| *what != What::Crash;
    let actions: BTreeSet<Action> =
        graph.values().flatten().map(|(action, _)| *action).filter(fair).collect();
    let mut stays: BTreeSet<&Simples> = graph.keys().collect();
    loop {
        let before = stays.len();
        for action in &actions {
            let done = |state: &&Simples| {
                let mut edges = graph[*state].iter();
                let impossible = graph[*state].iter().all(|(other, _)| other != action);
                impossible || edges.any(|(other, to)| other == action && stays.contains(to))
            };
            let mut good: BTreeSet<&Simples> = stays.iter().copied().filter(done).collect();
            loop {
                let leads =
                    |state: &&Simples| graph[*state].iter().any(|(_, to)| good.contains(to));
                let more: Vec<&Simples> = stays.difference(&good).copied().filter(leads).collect();
                if more.is_empty() {
                    break;
                }
                good.extend(more);
            }
            stays = good;
        }
        if stays.len() == before {
            return stays.contains(start);
        }
    }
}

#[test]
fn fair_runs_are_found_as_by_a_fixpoint() {
    let config = Config { cases: 200, max_global_rejects: 100_000, ..Config::default() };
    let mut runner = TestRunner::new(config);
    let outcome = runner.run(&(toys(), wanted()), |((toys, crashes, total), wanted)| {
        let graph = graph(&toys, &crashes, total, |state| wanted.looks(state));
        prop_assume!(graph.len() < MOST_STATES);
        // Skip cases in which a start state already meets the goal, or in which the goal cannot be reached.
        let ways = graph.values().flatten().filter(|(_, to)| !graph.contains_key(to));
        prop_assume!(!graph.is_empty() && ways.count() > 0);
        let mut universe = universe(&toys, &crashes, total);
        let fairness = fairness(&mut universe, &mut Monitor::new(wanted.clone()), |_| {}).unwrap();
        let start = simple_start(&toys);
        prop_assert_eq!(fairness.lasso.is_some(), fair_run_misses_goal(&start, &graph));
        if let Some(lasso) = fairness.lasso {
            prop_assert!(Replay::new(&universe, &lasso.stem, |_, _, _| ()).is_ok());
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn actors_that_cannot_be_checked_are_refused_by_name() {
    let fickle = Universe::new(vec![Toy::fickle()], Faults::NONE);
    assert_matches!(fickle.err(), Some(UniverseError::NotDeterministic { .. }));
    let mut universe = Universe::new(vec![Toy::panicking()], Faults::NONE).unwrap();
    let error = Symbolic::new(&mut universe).reach().unwrap_err();
    assert!(
        matches!(&error, UniverseError::Panicked { input, .. } if input == "timer ()"),
        "{error}"
    );
}

struct Down;

impl Observer<Toy> for Down {
    type Fact = ();

    fn core(&self, _: usize, state: Option<&usize>, _: Option<&usize>, _: &[()]) -> Vec<()> {
        if state.is_none() { vec![()] } else { vec![] }
    }

    fn message(&self, _: usize, _: usize, _: &usize) -> Vec<()> {
        Vec::new()
    }

    fn judge(&self, facts: &BTreeSet<()>) -> Judged {
        if facts.is_empty() { Judged::Clear } else { Judged::Found(()) }
    }
}

/// In a fair run, an actor eventually receives each message, but it need not crash.
#[test]
fn a_fair_run_needs_no_crash() {
    let faults = Faults { crashes: vec![1], total: 1, ..Faults::default() };
    let mut universe = Universe::new(vec![Toy::stubborn()], faults).unwrap();
    let fairness = fairness(&mut universe, &mut Monitor::new(Down), |_| {}).unwrap();
    assert!(fairness.lasso.is_some(), "{fairness:?}");
}

struct Anything;

impl Observer<Toy> for Anything {
    type Fact = ();

    fn core(&self, _: usize, _: Option<&usize>, _: Option<&usize>, _: &[()]) -> Vec<()> {
        vec![]
    }

    fn message(&self, _: usize, _: usize, _: &usize) -> Vec<()> {
        Vec::new()
    }

    fn judge(&self, _: &BTreeSet<()>) -> Judged {
        Judged::Found(())
    }
}

#[test]
fn more_actors_than_a_byte_numbers_are_refused() {
    let too_many = Universe::new(vec![Toy::idle(0); 129], Faults::NONE);
    assert_matches!(too_many.err(), Some(UniverseError::TooMany { what: "actors", .. }));
    let mut universe = Universe::new(vec![Toy::idle(0); 128], Faults::NONE).unwrap();
    let mut symbolic = Symbolic::new(&mut universe);
    let reach = symbolic.reach().unwrap();
    assert_eq!(symbolic.count(reach), 1u8.into());
}

/// Each additional actor makes the encoding of a state longer. The maximum length is two machine words.
#[test]
fn many_actors_fit_or_are_refused() {
    for (actors, fits) in [(0, true), (1, true), (31, true), (32, true), (63, true), (64, false)] {
        let mut universe = Universe::new(vec![Toy::idle(0); actors], Faults::NONE).unwrap();
        let mut watches = [Monitor::new(Anything)];
        let explored = explore(&mut universe, &mut watches, Until::Exhausted, |_| {});
        match explored {
            Ok(explored) => assert!(fits && explored.states == 1, "{actors}"),
            Err(error) => {
                assert!(!fits && matches!(error, UniverseError::TooWide { .. }), "{error}")
            }
        }
    }
}
