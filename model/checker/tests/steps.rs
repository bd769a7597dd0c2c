//! Tests that compare the steps found by the checking engine with those of a simple search. The tests cover the
//! explicit back end, symmetric actors, and the steps of single actors on decision diagrams.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use synod_checker::engine::explicit::{Explored, Until, explore, explore_up_to};
use synod_checker::engine::observe::{Judged, Monitor, Observer, Scope};
use synod_checker::engine::replay::Replay;
use synod_checker::engine::run::{LocalConfiguration, Run};
use synod_checker::engine::symbolic::Symbolic;
use synod_checker::engine::symmetry::Symmetry;
use synod_checker::engine::universe::{Event, Stimulus, Universe};

use super::toys::{
    MESSAGES, STATES, SWAP, Simple, Toy, What, simple_heard, simple_search, simple_steps,
    simple_steps_alone, toys, toys_alike,
};
use super::{Wanted, universe, wanted};

/// Looks for steps in which an actor gains the facts in `comes`, and loses the facts in `goes`. Before the step, the
/// state must show all facts in `there`.
#[derive(Clone, Debug)]
struct WantedStep {
    there: BTreeSet<usize>,
    comes: BTreeSet<usize>,
    goes: BTreeSet<usize>,
}

type Facts = BTreeSet<usize>;

impl WantedStep {
    fn sees(actors: &[Simple]) -> Facts {
        let nothing = BTreeSet::new;
        let (judges, shown, hidden) = (nothing(), nothing(), nothing());
        Wanted { judges, shown, hidden, looks_at: Scope::States }.sees(actors)
    }

    /// True if the observer looks for this step of the simple search. A step that changes no facts never matches.
    fn matches(&self, all: &Facts, before: &Facts, after: &Facts) -> bool {
        before != after && self.judge_step(all, before, after).is_found()
    }
}

impl Observer<Toy> for WantedStep {
    type Fact = usize;

    fn core(&self, _: usize, state: Option<&usize>, saved: Option<&usize>, _: &[()]) -> Vec<usize> {
        Wanted::facts(state, saved)
    }

    fn message(&self, _: usize, _: usize, message: &usize) -> Vec<usize> {
        vec![20 + message]
    }

    fn looks_at(&self) -> Scope {
        Scope::Steps
    }

    fn judge(&self, _: &Facts) -> Judged {
        unreachable!("it looks at steps")
    }

    fn judge_step(&self, all: &Facts, before: &Facts, after: &Facts) -> Judged {
        assert!(before.is_subset(all) && before != after);
        let found = self.there.is_subset(all)
            && self.comes.is_subset(&(after - before))
            && self.goes.is_subset(&(before - after));
        match found {
            true => Judged::Found(()),
            false if self.there.is_disjoint(all) => Judged::Nothing,
            false => Judged::Clear,
        }
    }
}

fn wanted_step() -> impl Strategy<Value = WantedStep> {
    let fact = || prop_oneof![0..STATES, 10..10 + STATES, 20..20 + MESSAGES];
    let some = |most| proptest::collection::btree_set(fact(), 0..=most);
    let gone = proptest::collection::btree_set(0..STATES, 0..2);
    (some(3), some(2), gone).prop_map(|(there, comes, goes)| WantedStep { there, comes, goes })
}

/// Calls `each` for every step of the simple search. The arguments are the distance of the state before the step, that
/// state, the number of the actor, and the actor's next state.
fn all_steps(
    toys: &[Toy],
    crashes: &[u8],
    total: u8,
    simple: &BTreeMap<Vec<Simple>, usize>,
    mut each: impl FnMut(usize, &[Simple], usize, &Simple),
) {
    for (state, depth) in simple {
        for (actor, _, after) in simple_steps(toys, state, |actor| crashes[actor].min(total)) {
            let others = state.iter().map(|s| s.crashes).sum::<u8>() - state[actor].crashes;
            if others + after.crashes <= total && after != state[actor] {
                each(*depth, state, actor, &after);
            }
        }
    }
}

fn shortest(
    toys: &[Toy],
    crashes: &[u8],
    total: u8,
    simple: &BTreeMap<Vec<Simple>, usize>,
    wanted: &WantedStep,
) -> Option<usize> {
    let mut nearest = None::<usize>;
    all_steps(toys, crashes, total, simple, |depth, state, actor, after| {
        let before = WantedStep::sees(&state[actor..=actor]);
        let after = WantedStep::sees(std::slice::from_ref(after));
        if wanted.matches(&WantedStep::sees(state), &before, &after) {
            nearest = Some(nearest.map_or(depth + 1, |other| other.min(depth + 1)));
        }
    });
    nearest
}

/// True if a replay confirms the run, and only the last step of the run is a wanted step.
fn ends_with_it(universe: &Universe<Toy>, run: &Run, wanted: &WantedStep) -> bool {
    let mut seen: Vec<Vec<Facts>> = Vec::new();
    let replayed = Replay::new(universe, run, |replay, _, _| {
        let actors = replay.actors.iter().enumerate();
        let shows = actors.map(|(number, actor)| {
            let core = Wanted::facts(actor.state.as_ref(), actor.storage());
            let sent = replay.sent.iter().filter(|(from, ..)| *from == number);
            core.into_iter().chain(sent.map(|(.., message)| 20 + message)).collect()
        });
        seen.push(shows.collect());
    });
    let steps = run.steps.iter().zip(seen.windows(2));
    let found: Vec<bool> = steps
        .map(|(step, seen)| {
            let all = seen[0].iter().flatten().copied().collect();
            wanted.matches(&all, &seen[0][step.actor], &seen[1][step.actor])
        })
        .collect();
    let (last, others) = found.split_last().unwrap();
    replayed.is_ok() && *last && !others.contains(&true)
}

/// Runs many random cases. Returns how often `each` returned true, and how often it returned false.
fn of_many<T: std::fmt::Debug>(
    cases: u32,
    strategy: impl Strategy<Value = T>,
    each: impl Fn(T) -> Result<bool, TestCaseError>,
) -> [u32; 2] {
    let config = Config { cases, max_global_rejects: 100_000, ..Config::default() };
    let mut runner = TestRunner::new(config);
    let counts = RefCell::new([0; 2]);
    let outcome = runner.run(&strategy, |case| {
        let said = each(case)?;
        counts.borrow_mut()[usize::from(!said)] += 1;
        Ok(())
    });
    outcome.unwrap();
    counts.into_inner()
}

/// The engine finds a shortest run to a wanted step, and a replay confirms the run. The engine does not judge a step
/// that changes no facts.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn steps_are_found_as_by_a_simple_search() {
    let [found, missed] =
        of_many(400, (toys(), wanted_step()), |((toys, crashes, total), wanted)| {
            let simple = simple_search(&toys, &crashes, total, 10_000);
            prop_assume!(simple.len() < 10_000);
            let nearest = shortest(&toys, &crashes, total, &simple, &wanted);

            let mut visited = universe(&toys, &crashes, total);
            let mut watches = [Monitor::new(wanted.clone())];
            let explored = explore(&mut visited, &mut watches, Until::Exhausted, |_| {}).unwrap();
            prop_assert_eq!(explored.states, simple.len());
            let run = explored.found[0].as_ref();
            prop_assert_eq!(run.map(|run| run.steps.len()), nearest);
            prop_assert!(run.is_none_or(|run| ends_with_it(&visited, run, &wanted)));

            // Different messages can cause the same step, and the engine may then count the step several times.
            let steps = |counts: &dyn Fn(&Facts, &Facts, &Facts) -> bool| {
                let (mut once, mut more) = (BTreeSet::new(), 0);
                all_steps(&toys, &crashes, total, &simple, |_, state, actor, after| {
                    let [all, before, then] =
                        [state, &state[actor..=actor], std::slice::from_ref(after)]
                            .map(WantedStep::sees);
                    if before != then && counts(&all, &before, &then) {
                        once.insert((state.to_vec(), actor, after.clone()));
                        more += 1;
                    }
                });
                once.len() as u64..=more
            };
            prop_assert!(steps(&|_, _, _| true).contains(&explored.judged));
            prop_assert!(explored.judged <= explored.steps);
            let something =
                steps(&|all, before, after| wanted.judge_step(all, before, after).is_something());
            prop_assert!(something.contains(&watches[0].looked()));
            prop_assert!(explored.exhausted);

            // With `Until::Found`, the search ends after the first layer with a wanted step, and finds the same run.
            let mut again = universe(&toys, &crashes, total);
            let mut watches = [Monitor::new(wanted)];
            let early = explore(&mut again, &mut watches, Until::Found, |_| {}).unwrap();
            prop_assert_eq!(&early.found[0], &explored.found[0]);
            prop_assert!(nearest.is_none_or(|nearest| early.depth == nearest - 1));
            prop_assert_eq!(early.exhausted, nearest.is_none());
            Ok(nearest.is_some())
        });
    assert!(found > 15 && missed > 15, "{found} found, {missed} not");
}

/// A symmetry that exchanges the last two actors.
struct Alike;

impl Symmetry<Toy> for Alike {
    fn group(&self) -> Vec<Vec<usize>> {
        vec![vec![0, 1, 2], SWAP.to_vec()]
    }

    fn state(&self, state: &usize, _: &[usize]) -> usize {
        *state
    }

    fn storage(&self, storage: &usize, _: &[usize]) -> usize {
        *storage
    }

    fn message(&self, message: &usize, _: &[usize]) -> usize {
        *message
    }
}

/// If several states differ only in the order of symmetric actors, the engine visits one of them.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn steps_are_found_where_actors_may_change_places() {
    let fewer = Cell::new(0);
    let [found, missed] =
        of_many(300, (toys_alike(), wanted_step()), |((toys, crashes, total), wanted)| {
            let simple = simple_search(&toys, &crashes, total, 10_000);
            prop_assume!(simple.len() < 10_000);
            let nearest = shortest(&toys, &crashes, total, &simple, &wanted);
            let mut visited = universe(&toys, &crashes, total);
            let mut watches = [Monitor::new(wanted.clone())];
            let (until, alike) = (Until::Exhausted, Some(&Alike as &dyn Symmetry<Toy>));
            let explored = explore_up_to(&mut visited, &mut watches, alike, until, |_| {}).unwrap();
            prop_assert_eq!(explored.with_images, simple.len() as u64);
            fewer.set(fewer.get() + usize::from(explored.states < simple.len()));
            let run = explored.found[0].as_ref();
            prop_assert_eq!(run.map(|run| run.steps.len()), nearest);
            prop_assert!(run.is_none_or(|run| ends_with_it(&visited, run, &wanted)));
            Ok(nearest.is_some())
        });
    let fewer = fewer.get();
    assert!(found > 15 && missed > 15 && fewer > 15, "{found} found, {missed} not; {fewer} fewer");
}

fn explored(toys: &[Toy], wanted: &[WantedStep]) -> Explored {
    let mut watches: Vec<_> = wanted.iter().cloned().map(Monitor::new).collect();
    let mut universe = universe(toys, &[0, 0, 0], 0);
    explore(&mut universe, &mut watches, Until::Exhausted, |_| {}).unwrap()
}

/// Two observers look for different steps, and each gets its own result.
#[test]
fn steps_that_change_no_fact_are_not_judged() {
    let any = WantedStep { there: [].into(), comes: [].into(), goes: [].into() };
    let into_two = WantedStep { comes: [2].into(), ..any.clone() };
    // The timer fires, but this step changes no facts.
    let unseen = [Toy::stepping(0), Toy::idle(0), Toy::idle(0)];
    let nothing = explored(&unseen, &[any.clone(), into_two.clone()]);
    assert_eq!((nothing.steps, nothing.judged, nothing.found), (1, 0, vec![None, None]));
    let seen = [Toy::stepping(1), Toy::idle(0), Toy::idle(0)];
    let one = explored(&seen, &[into_two, any]);
    assert_eq!((one.steps, one.judged), (1, 1));
    assert_eq!(one.found[0], None);
    assert_eq!(one.found[1].as_ref().map(|run| run.steps.len()), Some(1));
    // Without observers, the engine judges no steps.
    assert_eq!(explored(&seen, &[]).judged, 0);
}

fn simple_of(universe: &Universe<Toy>, actor: usize, local_state: &LocalConfiguration) -> Simple {
    let (state, saved) = universe.view(actor, local_state.core);
    let sets = local_state.sent.iter().enumerate();
    let sent = sets.flat_map(|(to, set)| {
        universe.members(*set).iter().map(move |message| (to, *universe.message(*message).2))
    });
    Simple {
        state: state.copied(),
        timer: universe.timers(actor, local_state.core).count() > 0,
        saved: saved.copied(),
        crashes: universe.crashes(actor, local_state.core),
        sent: sent.collect(),
    }
}

fn what_of(universe: &Universe<Toy>, actor: usize, stimulus: Stimulus) -> What {
    match universe.describe(actor, stimulus) {
        Event::Recover => What::Recover,
        Event::Crash => What::Crash,
        Event::Fire(()) => What::Fire,
        Event::Hear(from, message) => What::Hear(from.into(), message),
    }
}

/// The test uses the set of all states, and the set of states with a wanted fact.
#[test]
fn the_local_states_of_an_actor_are_those_in_the_states_of_a_set() {
    let cases = (toys(), wanted());
    let [many, few] = of_many(300, cases, |((toys, crashes, total), wanted)| {
        let simple = simple_search(&toys, &crashes, total, 10_000);
        prop_assume!(simple.len() < 10_000);
        let mut fewer = false;
        for order in [vec![0, 1, 2], vec![2, 0, 1]] {
            let mut drawn = universe(&toys, &crashes, total);
            let mut symbolic = Symbolic::with_order(&mut drawn, order);
            let reach = symbolic.reach().unwrap();
            let goal = symbolic.select(reach, &mut Monitor::new(wanted.clone()));
            let lists = [reach, goal].map(|set| [0, 1, 2].map(|a| symbolic.local_states(set, a)));
            let [all, met] = &lists;
            fewer |= (0..3).any(|actor| !met[actor].is_empty() && met[actor] != all[actor]);
            for actor in 0..3 {
                let project = |looks: &dyn Fn(&[Simple]) -> bool| -> BTreeSet<Simple> {
                    let states = simple.keys().filter(|state| looks(state));
                    states.map(|state| state[actor].clone()).collect()
                };
                let projected = [project(&|_| true), project(&|state| wanted.looks(state))];
                for (list, projected) in lists.iter().zip(projected) {
                    let list = list[actor].iter();
                    let list: Vec<_> = list.map(|s| simple_of(&drawn, actor, s)).collect();
                    prop_assert_eq!(list.len(), projected.len());
                    prop_assert_eq!(BTreeSet::from_iter(list), projected);
                }
            }
        }
        Ok(fewer)
    });
    assert!(many > 15 && few > 15, "some, but not all, in {many} cases; not so in {few}");
}

/// All steps that a single actor can take. In each of its situations, the actor may receive any message that was sent
/// to it in some state with this situation.
fn all_alone(
    toys: &[Toy],
    crashes: &[u8],
    total: u8,
    simple: &BTreeMap<Vec<Simple>, usize>,
    actor: usize,
) -> Vec<(Simple, What, Simple)> {
    let mut local_states: BTreeMap<&Simple, BTreeSet<_>> = BTreeMap::new();
    for state in simple.keys() {
        local_states.entry(&state[actor]).or_default().extend(simple_heard(state, actor));
    }
    let steps = |(now, heard): (&Simple, BTreeSet<_>)| {
        let may_crash = now.crashes < crashes[actor].min(total);
        let heard: Vec<_> = heard.into_iter().collect();
        let steps = simple_steps_alone(&toys[actor], now, &heard, may_crash).into_iter();
        steps.map(|(what, after)| (now.clone(), what, after)).collect::<Vec<_>>()
    };
    local_states.into_iter().flat_map(steps).collect()
}

/// The search for steps does not change the decision diagrams.
#[test]
fn steps_alone_are_found_as_by_a_simple_search() {
    let cases = (toys(), wanted_step());
    let [found, missed] = of_many(300, cases, |((toys, crashes, total), wanted)| {
        let simple = simple_search(&toys, &crashes, total, 10_000);
        prop_assume!(simple.len() < 10_000);
        let mut any = false;
        for order in [vec![0, 1, 2], vec![2, 0, 1]] {
            let mut drawn = universe(&toys, &crashes, total);
            let mut symbolic = Symbolic::with_order(&mut drawn, order);
            let reach = symbolic.reach().unwrap();
            let before = [0, 1, 2].map(|actor| symbolic.local_states(reach, actor));
            let mut alone = Vec::new();
            for actor in 0..3 {
                let mut watch = Monitor::new(wanted.clone());
                alone.push(symbolic.finds_alone(reach, actor, &mut watch).unwrap());
            }
            // The search also includes situations that occur in no reachable state.
            prop_assert_eq!(before, [0, 1, 2].map(|actor| symbolic.local_states(reach, actor)));
            prop_assert!(symbolic.reach().unwrap() == reach);
            for (actor, alone) in alone.into_iter().enumerate() {
                let steps = all_alone(&toys, &crashes, total, &simple, actor);
                let sees = |simple: &Simple| WantedStep::sees(std::slice::from_ref(simple));
                let facts = |now: &Simple, after: &Simple| (sees(now), sees(after));
                let judged = steps.iter().map(|(now, _, after)| facts(now, after));
                let judged = judged.filter(|(now, after)| now != after).count() as u64;
                let matches = |now: &Simple, after: &Simple| {
                    let (now, after) = facts(now, after);
                    wanted.matches(&now, &now, &after)
                };
                let Some((local_state, stimulus)) = alone.found else {
                    prop_assert!(!steps.iter().any(|(now, _, after)| matches(now, after)));
                    prop_assert_eq!(alone.judged, judged);
                    continue;
                };
                any = true;
                prop_assert!((1..=judged).contains(&alone.judged));
                let local_state = simple_of(&drawn, actor, &local_state);
                // The simple search treats a step that a crash interrupts as a crash.
                let what = what_of(&drawn, actor, stimulus);
                let same = |(now, other, _): &&(Simple, What, Simple)| {
                    *now == local_state && (*other == what || *other == What::Crash)
                };
                prop_assert!(steps.iter().filter(same).any(|(now, _, after)| matches(now, after)));
            }
        }
        Ok(any)
    });
    assert!(found > 15 && missed > 15, "{found} found, {missed} not");
}
