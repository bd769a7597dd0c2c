//! Tests of `ActorCheck`: random models against a plain search of Stateright's `Model`, and hostile models.

use std::assert_matches;
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use stateright::Expectation::{Always, Eventually, Sometimes};
use stateright::Model;
use stateright::actor::{
    Actor, ActorModel, ActorModelAction, ActorModelState, Envelope, Id, LossyNetwork, Network, Out,
    model_timeout,
};
use stateright::util::HashableHashMap;

use synod::check::ActorCheck;
use synod::check::actors::{End, Error, History, Part, Report, Verdict};

const STATES: u8 = 4;
/// The inputs of a toy: a start without and with storage, three messages, two timers and two choices.
const INPUTS: usize = 9;

#[derive(Clone, Debug)]
enum Act {
    Become(u8),
    Send(usize, u8),
    Set(u8),
    Cancel(u8),
    Save(u8),
    Choose(Vec<u8>),
}

/// An actor that does what a table says for each state and input.
#[derive(Clone, Debug)]
struct Toy(Vec<Vec<Act>>);

impl Toy {
    fn act(&self, state: &mut Cow<'_, u8>, input: u8, out: &mut Out<Self>) {
        for act in &self.0[usize::from(**state) * INPUTS + usize::from(input)] {
            match act.clone() {
                Act::Become(next) => *state.to_mut() = next,
                Act::Send(to, message) => out.send(to.into(), message),
                Act::Set(timer) => out.set_timer(timer, model_timeout()),
                Act::Cancel(timer) => out.cancel_timer(timer),
                Act::Save(saved) => out.save(saved),
                Act::Choose(all) => out.choose_random("key", all),
            }
        }
    }
}

impl Actor for Toy {
    type State = u8;
    type Msg = u8;
    type Timer = u8;
    type Random = u8;
    type Storage = u8;

    fn on_start(&self, id: Id, saved: &Option<u8>, out: &mut Out<Self>) -> u8 {
        let mut state = Cow::Owned(saved.unwrap_or(0));
        out.send(usize::from(id == 0.into()).into(), 0);
        self.act(&mut state, saved.is_some().into(), out);
        *state
    }

    fn on_msg(&self, _: Id, state: &mut Cow<'_, u8>, _: Id, message: u8, out: &mut Out<Self>) {
        self.act(state, 2 + message, out);
    }

    fn on_timeout(&self, _: Id, state: &mut Cow<'_, u8>, timer: &u8, out: &mut Out<Self>) {
        self.act(state, 5 + timer, out);
    }

    fn on_random(&self, _: Id, state: &mut Cow<'_, u8>, choice: &u8, out: &mut Out<Self>) {
        self.act(state, 7 + choice, out);
    }
}

/// Three toys, which also send to two that do not exist.
fn toys(may_choose: bool) -> impl Strategy<Value = Vec<Toy>> {
    let choose = move |all| if may_choose { Act::Choose(all) } else { Act::Cancel(0) };
    let act = prop_oneof![
        8 => (0..STATES).prop_map(Act::Become),
        5 => (0..5usize, 0..3u8).prop_map(|(to, message)| Act::Send(to, message)),
        1 => (0..2u8).prop_map(Act::Set),
        1 => (0..2u8).prop_map(Act::Cancel),
        1 => (0..STATES).prop_map(Act::Save),
        1 => prop::collection::vec(0..2u8, 0..3).prop_map(choose),
    ];
    let table =
        prop::collection::vec(prop::collection::vec(act, 0..3), usize::from(STATES) * INPUTS);
    prop::collection::vec(table.prop_map(Toy), 3)
}

fn runner(cases: u32) -> TestRunner {
    TestRunner::new_with_rng(
        Config::with_cases(cases),
        TestRng::deterministic_rng(RngAlgorithm::ChaCha),
    )
}

type ToyModel<H> = ActorModel<Toy, (), H>;
type State<H> = ActorModelState<Toy, H>;

fn successors<H: History>(model: &ToyModel<H>, state: &State<H>) -> Vec<State<H>> {
    model
        .next_states(state)
        .into_iter()
        .filter(|next| Model::within_boundary(model, next))
        .collect()
}

/// The states that are reached through states for which `goes_on` is true, each with its distance; `None` if they
/// are too many for a quick test.
fn plain_search<H: History + Eq>(
    model: &ToyModel<H>,
    goes_on: impl Fn(&State<H>) -> bool,
) -> Option<HashMap<State<H>, usize>> {
    let (mut seen, mut layer) = (HashMap::new(), model.init_states());
    for depth in 0.. {
        layer.retain(|state| {
            goes_on(state)
                && !seen.contains_key(state)
                && seen.insert(state.clone(), depth).is_none()
        });
        if layer.is_empty() || seen.len() > 2_000 {
            break;
        }
        layer = layer.iter().flat_map(|state| successors(model, state)).collect();
    }
    (seen.len() <= 2_000).then_some(seen)
}

fn length(report: &Report, property: &str) -> Option<usize> {
    report.discovery(property).map(|run| run.steps().len())
}

fn is_rare<H>(state: &State<H>) -> bool {
    let is_sent = state.network.iter_deliverable().any(|it| *it.msg == 2 && it.dst == 1.into());
    let has_timer = state.timers_set[0].iter().any(|timer| *timer == 1);
    let is_saved = state.crashed[2] && state.actor_storages[2].is_some();
    *state.actor_states[0] == 3 && is_sent
        || has_timer && is_saved
        || !state.random_choices[1].map.is_empty()
}

fn is_goal<H>(state: &State<H>) -> bool {
    *state.actor_states[1] >= 2
}

/// What a plain search says of an `Eventually` property: the length of a shortest run that ends without the goal, and
/// whether a fair run without an end avoids the goal. The latter is Emerson and Lei's fixpoint, not a search for
/// components.
fn without_goal(model: &ToyModel<u8>) -> (Option<usize>, bool) {
    let states = plain_search(model, |state| !is_goal(state)).unwrap();
    let numbers: HashMap<_, _> = states.keys().zip(0..).collect();
    let duty = |action| match action {
        ActorModelAction::Drop(_) | ActorModelAction::Crash(_) => None,
        ActorModelAction::SelectRandom { actor, key, .. } => Some(format!("{actor:?} {key}")),
        action => Some(format!("{action:?}")),
    };
    let steps = |state| -> Vec<(Option<String>, Option<usize>)> {
        let all = model.next_steps(state).into_iter();
        let inside = all.filter(|(_, next)| Model::within_boundary(model, next));
        inside.map(|(action, next)| (duty(action), numbers.get(&next).copied())).collect()
    };
    let next: Vec<_> = states.keys().map(steps).collect();
    let ends = states
        .values()
        .zip(&next)
        .filter(|(_, next)| next.iter().all(|(duty, _)| duty.is_none()))
        .map(|(depth, _)| *depth)
        .min();
    let duties: BTreeSet<_> = next.iter().flatten().map(|(duty, _)| duty).chain([&None]).collect();
    let mut left = vec![true; next.len()];
    loop {
        let before = left.clone();
        for duty in &duties {
            // The states that can go on to a step that does the duty, or that begins where it is impossible.
            let mut pays = vec![false; next.len()];
            let can_pay = |pays: &[bool], state: usize| {
                let is_free = duty.is_none() || next[state].iter().all(|(it, _)| it != *duty);
                let stays = next[state]
                    .iter()
                    .filter_map(|(it, to)| Some((it, to.filter(|to| left[*to])?)));
                left[state] && stays.into_iter().any(|(it, to)| is_free || it == *duty || pays[to])
            };
            loop {
                let new: Vec<_> =
                    (0..next.len()).filter(|it| !pays[*it] && can_pay(&pays, *it)).collect();
                if new.is_empty() {
                    break;
                }
                new.into_iter().for_each(|it| pays[it] = true);
            }
            left = pays;
        }
        if left == before {
            return (ends, left.contains(&true));
        }
    }
}

fn toy_model(
    toys: Vec<Toy>,
    (network, loses, crashes, records): (usize, bool, usize, bool),
) -> ToyModel<u8> {
    let early = [Envelope { src: 2.into(), dst: 0.into(), msg: 1 }];
    let networks = [
        Network::new_unordered_duplicating,
        Network::new_unordered_nonduplicating,
        Network::new_ordered,
    ];
    let mut model = ActorModel::new((), 0u8)
        .actors(toys)
        .init_network(networks[network](early))
        .lossy_network(if loses { LossyNetwork::Yes } else { LossyNetwork::No })
        .max_crashes(crashes.saturating_sub(3))
        .within_boundary(|(), state| state.network.len() <= 6)
        .property(Always, "true", |_, _| true)
        .property(Always, "not rare", |_, state| !is_rare(state))
        .property(Sometimes, "history", |_, state| state.history == 2)
        .property(Eventually, "goal", |_, state| is_goal(state));
    if records {
        model = model.record_msg_in(|(), history, it| Some((history + it.msg) % 3));
        model = model.record_msg_out(|(), history, it| (*it.msg == 1).then_some(history * 2 % 3));
    }
    model
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn states_and_verdicts_are_those_of_the_model_on_each_network() {
    let verdicts = std::cell::RefCell::new(BTreeSet::new());
    let options = (toys(true), (0..3usize, any::<bool>(), 0..6usize, any::<bool>()));
    let outcome = runner(250).run(&options, |(toys, options)| {
        let model = toy_model(toys, options);
        prop_assume!(Model::within_boundary(&model, &model.init_states()[0]));
        let Some(all) = plain_search(&model, |_| true) else {
            return Err(TestCaseError::reject("large"));
        };
        let nearest =
            |is: fn(&State<u8>) -> bool| all.iter().filter(|it| is(it.0)).map(|it| *it.1).min();
        let (ends, loops) = without_goal(&model);
        let history = |part: Part<'_, Toy, u8>| matches!(part, Part::History(2)).then_some(());
        let check =
            ActorCheck::of(model).facts(Sometimes, "by facts", history, |facts| !facts.is_empty());
        let report = check.run().unwrap();
        prop_assert_eq!((report.states, &report.end), (all.len() as u128, &End::Exhausted));
        prop_assert_eq!(length(&report, "not rare"), nearest(is_rare));
        prop_assert_eq!(length(&report, "history"), nearest(|state| state.history == 2));
        prop_assert_eq!(length(&report, "by facts"), length(&report, "history"));
        let has_cycle = report.discovery("goal").is_some_and(|run| !run.cycle().is_empty());
        prop_assert_eq!(length(&report, "goal").filter(|_| !has_cycle), ends);
        prop_assert_eq!(has_cycle, ends.is_none() && loops);
        prop_assert_eq!(report.verdict("goal") == Some(&Verdict::Holds), ends.is_none() && !loops);
        verdicts.borrow_mut().extend(has_cycle.then(|| "a cycle".to_owned()));
        for outcome in &report.outcomes {
            verdicts.borrow_mut().insert(format!(
                "{} {:.5}",
                outcome.name,
                outcome.verdict.to_string()
            ));
            let Some(run) = &outcome.run else { continue };
            let replayed = check.replay(run.steps()).unwrap();
            let list = if outcome.verdict == Verdict::Fails {
                replayed.violated
            } else {
                replayed.reached
            };
            prop_assert!(list.contains(&outcome.name) && replayed.played == run.steps().len());
        }
        let near = check.max_steps(2).run().unwrap();
        prop_assert_eq!(near.states, all.values().filter(|depth| **depth <= 2).count() as u128);
        let is_cut = all.values().any(|depth| *depth >= 2);
        prop_assert_eq!(&near.end, &if is_cut { End::Steps(2) } else { End::Exhausted });
        prop_assert_eq!(length(&near, "not rare"), nearest(is_rare).filter(|depth| *depth <= 2));
        prop_assert!(!is_cut || near.verdict("true") == Some(&Verdict::HoldsSoFar));
        Ok(())
    });
    outcome.unwrap();
    for seen in
        ["not rare holds", "not rare FAILS", "history holds", "goal holds", "goal FAILS", "a cycle"]
    {
        assert!(verdicts.borrow().contains(seen), "no model has '{seen}'");
    }
}

/// Facts of all kinds of parts, of which some are rare together.
fn toy_facts(part: Part<'_, Toy>) -> Option<u8> {
    match part {
        Part::State(id, 2) => Some(usize::from(id) as u8),
        Part::Storage(_, 1) => Some(3),
        Part::Message(Envelope { dst, msg: 2, .. }) => Some(4 + usize::from(dst) as u8),
        _ => None,
    }
}

/// A state without what diagrams leave out.
fn as_on_diagrams(mut state: State<()>) -> State<()> {
    let sent = state.network.iter_deliverable().filter(|it| usize::from(it.dst) < 3);
    state.network =
        Network::new_unordered_duplicating(sent.map(|it| it.to_cloned_msg()).collect::<Vec<_>>());
    (0..3)
        .filter(|actor| state.crashed[*actor])
        .for_each(|actor| state.actor_states[actor] = 0.into());
    state
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn diagrams_agree_with_the_search_state_by_state() {
    let failed = AtomicU64::new(0);
    let outcome = runner(200).run(&(toys(false), 0..4usize), |(toys, crashes)| {
        let model = || ActorModel::new((), ()).actors(toys.clone()).max_crashes(crashes);
        let check = || {
            let within = |id: Id, state: &u8| id != 2.into() || *state < 3;
            let check = ActorCheck::of(model()).within(within).max_memory(3_000_000);
            let check = check.facts(Always, "few", toy_facts, |facts| facts.len() < 2);
            check.facts(Sometimes, "only these", toy_facts, |facts| facts.iter().eq(&[1, 4]))
        };
        let each = check().facts(Always, "true", toy_facts, |_| true).run();
        prop_assume!(each.as_ref().is_ok_and(|report| report.end == End::Exhausted));
        let (each, sets) =
            (each.unwrap(), check().max_memory(1 << 30).on_diagrams().run().unwrap());
        for name in ["few", "only these"] {
            prop_assert_eq!(length(&sets, name), length(&each, name));
            // Diagrams leave out the last message, so only there a single state may remain.
            prop_assert!(
                sets.states == 1 || sets.verdict(name) == each.verdict(name),
                "{sets}\n{each}"
            );
        }
        let bounded = model().within_boundary(|(), state| *state.actor_states[2] < 3);
        if let Some(all) = plain_search(&bounded, |_| true) {
            prop_assert_eq!(
                sets.states,
                all.into_keys().map(as_on_diagrams).collect::<HashSet<_>>().len() as u128
            );
        }
        failed.fetch_add(length(&sets, "few").is_some().into(), Ordering::Relaxed);
        Ok(())
    });
    outcome.unwrap();
    let failed = failed.into_inner();
    assert!((20..180).contains(&failed), "{failed} of 200 models have a counterexample");
}

/// An actor that sends itself a message at its start, and treats each message as its function says.
#[derive(Clone)]
struct Odd(fn(&mut Cow<'_, u64>, u64, &mut Out<Odd>));

impl Actor for Odd {
    type State = u64;
    type Msg = u64;
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, id: Id, _: &Option<()>, out: &mut Out<Self>) -> u64 {
        out.send(id, 0);
        0
    }

    fn on_msg(&self, _: Id, state: &mut Cow<'_, u64>, _: Id, message: u64, out: &mut Out<Self>) {
        self.0(state, message, out);
    }
}

const COUNTS: Odd = Odd(|state, _, _| *state.to_mut() += 1);

fn count(part: Part<'_, Odd>) -> Option<u64> {
    if let Part::State(_, count) = part { Some(*count) } else { None }
}

fn check_of(actor: Odd) -> ActorCheck<Odd> {
    let check = ActorCheck::of(ActorModel::new((), ()).actor(actor)).max_memory(5_000_000);
    check.facts(Always, "anything", count, |_| true)
}

/// The answers of both searches, in words.
fn answers(check: impl Fn() -> ActorCheck<Odd>) -> [String; 2] {
    [check(), check().on_diagrams()].map(|check| match check.run() {
        Ok(report) if report.holds() => panic!("{report}"),
        Ok(report) => report.to_string(),
        Err(error) => error.to_string(),
    })
}

#[track_caller]
fn says(answers: &[String], words: &str) {
    assert!(answers.iter().all(|answer| answer.contains(words)), "{answers:#?}");
}

#[test]
fn an_actor_that_is_not_deterministic_is_refused() {
    static CLOCK: AtomicU64 = AtomicU64::new(0);
    let fickle = Odd(|state, _, _| *state.to_mut() = CLOCK.fetch_add(1, Ordering::Relaxed));
    let answers = answers(|| check_of(fickle.clone()));
    says(&answers, "not deterministic");
    says(&answers, "   1. actor 0");
    let model = ActorModel::new((), 0).actor(COUNTS).property(Always, "true", |_, _| true);
    let model = model.record_msg_in(|(), _, _| Some(CLOCK.fetch_add(1, Ordering::Relaxed)));
    assert_matches!(ActorCheck::of(model).run(), Err(Error::NotDeterministic { .. }));
}

#[test]
fn a_run_that_the_model_does_not_repeat_is_no_counterexample() {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let tires =
        Odd(|state, _, _| *state.to_mut() = u64::from(CALLS.fetch_add(1, Ordering::Relaxed) < 4));
    let check = check_of(tires).facts(Always, "zero", count, |counts| counts.contains(&0));
    assert_matches!(check.run(), Err(Error::NotDeterministic { .. }));
}

#[test]
fn states_that_never_end_reach_the_memory_limit() {
    let answers = answers(|| check_of(COUNTS));
    says(&answers, "NOT FINISHED");
    says(&answers, "states of actor 0: ");
    says(&answers, "UNDECIDED");
    let early = check_of(COUNTS)
        .facts(Always, "small", count, |counts| !counts.contains(&7))
        .run()
        .unwrap();
    assert_eq!((length(&early, "small"), matches!(early.end, End::Memory(_))), (Some(7), true));
    let bounded = || check_of(COUNTS).within(|_, count| *count < 5);
    assert!(
        [bounded(), bounded().on_diagrams()].map(|it| it.run().unwrap()).iter().all(Report::holds)
    );
    let near = check_of(COUNTS).max_steps(3).run().unwrap();
    assert_eq!((near.states, near.verdict("anything")), (4, Some(&Verdict::HoldsSoFar)));
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn more_messages_than_memory_reach_the_memory_limit() {
    let floods =
        Odd(|_, number, out| (1..=1000).for_each(|it| out.send(0.into(), number * 1000 + it)));
    let answers = answers(|| check_of(floods.clone()));
    says(&answers, "NOT FINISHED");
    says(&answers, "distinct messages: ");
    // All messages stay in the network, and each can be the last one. Only one state in a row needs its deliveries.
    let drips =
        check_of(Odd(|_, number, out| out.send(0.into(), number + 1))).max_memory(100_000_000);
    assert!(drips.run().is_ok_and(|it| it.states > 1_000_000 && matches!(it.end, End::Memory(_))));
    // One state alone has more successors than there is memory for.
    let bursts = Odd(|_, number, out| match number {
        0 => (1..=20_000).for_each(|it| out.send(0.into(), it)),
        _ => out.send(0.into(), number + 20_000),
    });
    let roomy = || check_of(bursts.clone()).max_memory(20_000_000);
    for report in [roomy(), roomy().on_diagrams()].map(|it| it.run().unwrap()) {
        assert!(matches!(report.end, End::Memory(_)) && report.bytes < 25_000_000, "{report}");
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Load {
    count: u32,
    /// Not hashed.
    ghost: u32,
    /// Hashed as eight bytes for each entry.
    weights: HashableHashMap<u8, Vec<u8>>,
}

impl Hash for Load {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.count, &self.weights).hash(hasher);
    }
}

/// An actor whose timer applies a function to its state. At its start, it sends a message to so many actors.
#[derive(Clone)]
struct Ticks(fn(&mut Load), usize);

impl Actor for Ticks {
    type State = Load;
    type Msg = ();
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, _: Id, _: &Option<()>, out: &mut Out<Self>) -> Load {
        (0..self.1).for_each(|to| out.send(to.into(), ()));
        out.set_timer((), model_timeout());
        Load::default()
    }

    fn on_timeout(&self, _: Id, state: &mut Cow<'_, Load>, (): &(), out: &mut Out<Self>) {
        self.0(state.to_mut());
        out.set_timer((), model_timeout());
    }
}

fn ticking(actors: Vec<Ticks>) -> ActorCheck<Ticks> {
    let check = ActorCheck::of(ActorModel::new((), ()).actors(actors)).max_memory(30_000_000);
    check.facts(Always, "anything", |_| Some(()), |_| true)
}

#[test]
fn many_actors_are_judged_on_diagrams_or_refused() {
    let flips =
        |actors, greets| ticking(vec![Ticks(|it| it.count ^= 1, greets); actors]).on_diagrams();
    assert_eq!(flips(100, 100).max_memory(1 << 30).run().unwrap().states, 1 << 100);
    assert_matches!(flips(129, 0).run(), Err(Error::NotOnDiagrams(_)));
    assert_matches!(flips(0, 0).run(), Err(Error::NotOnDiagrams(_)));
    let who = |part: Part<'_, Ticks>| match part {
        Part::State(id, Load { count: 1, .. }) => Some(id),
        _ => None,
    };
    let report = flips(40, 0).facts(Always, "each", who, |_| true).run().unwrap();
    says(&[report.to_string()], "UNDECIDED: its distinct sets of facts");
}

#[test]
fn states_that_hide_from_their_hash_are_weighed_or_refused() {
    let ghost = || ticking(vec![Ticks(|it| it.ghost += 1, 0)]);
    assert_eq!(
        [ghost(), ghost().on_diagrams()].map(|it| it.run().err()),
        [const { Some(Error::WeakHash) }; 2]
    );
    let heavy = |it: &mut Load| {
        it.count += 1;
        it.weights.insert(0, vec![0; 100_000]);
    };
    assert!(ticking(vec![Ticks(heavy, 0)]).run().unwrap().states < 300);
}

#[test]
fn a_long_run_with_large_states_keeps_a_bounded_text() {
    let large = Ticks(|it| _ = it.weights.insert(0, vec![0; 30_000]), 0);
    let check = ticking(vec![large, Ticks(|it| it.count += 1, 0)]).within(|_, it| it.count <= 1000);
    let deep = |part: Part<'_, Ticks>| match part {
        Part::State(_, it) => (it.count == 1000 || !it.weights.is_empty()).then_some(it.count),
        _ => None,
    };
    let report = check.facts(Sometimes, "deep", deep, |both| both.len() == 2).run().unwrap();
    let run = report.discovery("deep").unwrap();
    assert!(run.steps().len() == 1001 && run.page().len() < 20_000_000);
    assert!(run.to_string().ends_with("actor 1: Load { count: 1000, ghost: 0, weights: {} }"));
}

#[test]
fn what_judges_nothing_does_not_hold() {
    let model = || ActorModel::new((), ()).actor(COUNTS);
    let bounded = |model| ActorCheck::of(model).within(|_, count| *count < 3);
    says(&answers(|| bounded(model())), "has no property");
    let no_facts =
        || bounded(model()).facts(Always, "empty", |_| None::<u8>, |facts| facts.len() < 2);
    says(&answers(no_facts), "VACUOUS: no part of any state has a fact");
    says(&answers(|| check_of(Odd(|_, _, _| ()))), "VACUOUS: no step leads out");
    says(&answers(|| check_of(COUNTS).within(|_, _| false)), "outside the boundary");
    says(
        &answers(|| check_of(COUNTS).facts(Always, "anything", count, |_| false)),
        "two properties are named",
    );
    let closure = bounded(model().property(Always, "true", |_, _| true)).run().unwrap();
    says(&[closure.to_string()], "Nothing shows that the closures had anything to judge");
}

#[test]
fn a_panic_is_an_error_with_the_run_to_it() {
    let panics =
        Odd(|state, _, _| *state.to_mut() = (**state < 2).then_some(**state + 1).expect("too far"));
    let answers = answers(|| check_of(panics.clone()));
    says(&answers, "the model panicked");
    says(
        &answers[..1],
        "too far\n   1. actor 0 hears from actor 0: 0\n   2. actor 0 hears from actor 0: 0\n   3. ",
    );
    let model = ActorModel::new((), ()).actor(COUNTS);
    let model = model.property(Always, "divides", |_, state| 6 / (2 - *state.actor_states[0]) > 0);
    assert!(
        matches!(ActorCheck::of(model).run(), Err(Error::Panicked { steps, .. }) if steps.len() == 2)
    );
}

#[test]
fn diagrams_refuse_what_they_cannot_judge() {
    let model = || ActorModel::new((), ()).actor(COUNTS);
    let check = |model| {
        ActorCheck::of(model)
            .within(|_, count| *count < 4)
            .facts(Always, "anything", count, |_| true)
    };
    let messages = |part: Part<'_, Odd>| matches!(part, Part::Message(_)).then_some(());
    let chooses = Odd(|_, _, out| out.choose_random("key", vec![()]));
    let early = [Envelope { src: 0.into(), dst: 0.into(), msg: 1 }];
    for refused in [
        check(model().init_network(Network::new_ordered([]))),
        check(model().init_network(Network::new_unordered_nonduplicating([]))),
        check(model().init_network(Network::new_unordered_duplicating(early))),
        check(model().lossy_network(LossyNetwork::Yes))
            .facts(Always, "sent", messages, |all| !all.is_empty()),
        check(model()).max_steps(2),
        check_of(chooses),
    ] {
        assert_matches!(refused.on_diagrams().run(), Err(Error::NotOnDiagrams(_)));
    }
    let closures = model()
        .within_boundary(|(), state| *state.actor_states[0] < 3)
        .property(Always, "true", |_, _| true)
        .property(Always, "zero", |_, state| *state.actor_states[0] == 0)
        .property(Eventually, "one", |_, state| *state.actor_states[0] == 1);
    let check = check(closures).facts(Sometimes, "two", count, |counts| counts.contains(&2));
    let report = check
        .facts(Sometimes, "three", count, |counts| counts.contains(&3))
        .on_diagrams()
        .run()
        .unwrap();
    for name in ["true", "one", "three"] {
        assert!(matches!(report.verdict(name), Some(Verdict::Undecided(_))), "{report}");
    }
    assert_eq!((length(&report, "two"), length(&report, "zero")), (Some(2), Some(1)));
}

/// An actor that counts to 2 and beyond, and one that stops at 1.
const FAULTY: Odd = Odd(|state, number, out| {
    *state.to_mut() = number + 1;
    out.send(0.into(), number + 1);
});
const MENDED: Odd = Odd(|state, _, _| *state.to_mut() = 1);

fn below_2(actor: Odd) -> ActorCheck<Odd> {
    check_of(actor).facts(Always, "below <2>", count, |counts| !counts.contains(&2))
}

#[test]
fn a_counterexample_is_told_in_words_as_a_page_and_as_a_test() {
    let report = below_2(FAULTY).stop_at_failure().run().unwrap();
    assert_matches!(report.verdict("anything"), Some(Verdict::Undecided(_)));
    let run = report.discovery("below <2>").unwrap();
    let words = "   0. the actors start
        actor 0 sends to actor 0: 0
   1. actor 0 hears from actor 0: 0
        sends to actor 0: 1
   2. actor 0 hears from actor 0: 1
        sends to actor 0: 2
  In the end:
        actor 0: 2";
    assert!(report.to_string().ends_with(words), "{report}");
    assert!(run.page().contains("actor 0 hears from actor 0: 1") && !run.page().contains("<2>"));
    assert_eq!(run.test(), include_str!("../fixtures/printed_test.txt"));
    assert_eq!(below_2(FAULTY).replay(run.steps()).unwrap().violated, ["below <2>"]);
    let mended = below_2(MENDED).replay(run.steps()).unwrap();
    assert_eq!((mended.played, mended.violated.len()), (1, 0));
}

/// The test that a counterexample has printed. It runs as it stands, on the mended actor.
mod printed {
    use std::cell::RefCell;

    use super::{ActorCheck, FAULTY, MENDED, Odd, below_2};

    thread_local!(static ACTOR: RefCell<Odd> = const { RefCell::new(MENDED) });

    fn check() -> ActorCheck<Odd> {
        below_2(ACTOR.with_borrow(Odd::clone))
    }

    include!("../fixtures/printed_test.txt");

    #[test]
    #[should_panic(expected = "replayed.violated")]
    fn fails_until_the_fault_is_mended() {
        ACTOR.set(FAULTY);
        replay_below_2();
    }

    #[test]
    #[should_panic(expected = "VACUOUS")]
    fn fails_if_the_new_search_judges_nothing() {
        ACTOR.set(Odd(|_, _, _| {}));
        replay_below_2();
    }

    #[test]
    #[should_panic(expected = "actor 0: 2")]
    fn fails_if_other_steps_show_the_fault() {
        ACTOR.set(Odd(|state, number, out| {
            *state.to_mut() = 1 + number / 7;
            out.send(0.into(), 7);
        }));
        replay_below_2();
    }
}

/// Actor 0 asks actor 1 whenever its timer fires, and is done once it has an answer. If `wavers`, actor 1 has a timer
/// too, by which it stops listening and begins again.
#[derive(Clone)]
struct Asker {
    wavers: bool,
}

impl Actor for Asker {
    type State = bool;
    type Msg = ();
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, id: Id, _: &Option<()>, out: &mut Out<Self>) -> bool {
        if id == 0.into() || self.wavers {
            out.set_timer((), model_timeout());
        }
        id == 1.into()
    }

    fn on_msg(&self, id: Id, state: &mut Cow<'_, bool>, from: Id, (): (), out: &mut Out<Self>) {
        match (usize::from(id), **state) {
            (0, _) => *state.to_mut() = true,
            (_, true) => out.send(from, ()),
            _ => {}
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, bool>, (): &(), out: &mut Out<Self>) {
        match usize::from(id) {
            0 => out.send(1.into(), ()),
            _ => *state.to_mut() ^= true,
        }
        out.set_timer((), model_timeout());
    }
}

#[test]
fn what_stays_possible_happens_and_what_can_starve_is_shown_with_its_cycle() {
    let check = |wavers, loses| {
        let model = ActorModel::new((), ()).actors(vec![Asker { wavers }; 2]).lossy_network(loses);
        ActorCheck::of(model.property(Eventually, "answered", |_, state| *state.actor_states[0]))
    };
    check(false, LossyNetwork::No).run().unwrap().assert_properties();
    for (check, step) in [
        (check(true, LossyNetwork::No), "actor 1 times out"),
        (check(false, LossyNetwork::Yes), "the network loses"),
    ] {
        let report = check.run().unwrap();
        let run = report.discovery("answered").unwrap();
        assert!(run.cycle().iter().any(|it| it.starts_with(step)), "{report}");
        assert!(report.to_string().contains("These steps can repeat for ever:"), "{report}");
        assert_eq!(check.replay(run.steps()).unwrap().violated, ["answered"]);
        assert_eq!(check.replay(&run.steps()[..run.steps().len() - 1]).unwrap().violated, [""; 0]);
    }
    // This cycle puts off a delivery that stays possible.
    let unfair = check(false, LossyNetwork::No).replay(&["actor 0 times out: ()"; 3]).unwrap();
    assert_eq!((unfair.played, unfair.violated.len()), (3, 0));
}

#[test]
fn a_search_ends_at_its_limit_of_time() {
    let endless = || check_of(COUNTS).max_memory(usize::MAX).max_time(Duration::from_millis(20));
    says(&answers(endless), "UNDECIDED: the search reached the limit of time");
}

#[test]
fn a_crash_that_would_help_need_not_happen() {
    struct Restarted;
    impl Actor for Restarted {
        type State = bool;
        type Msg = ();
        type Timer = ();
        type Random = ();
        type Storage = ();

        fn on_start(&self, _: Id, saved: &Option<()>, out: &mut Out<Self>) -> bool {
            out.save(());
            saved.is_some()
        }
    }
    let model = ActorModel::new((), ()).actor(Restarted).max_crashes(1);
    let model = model.property(Eventually, "restarted", |_, state| *state.actor_states[0]);
    let report = ActorCheck::of(model).run().unwrap();
    assert_eq!(length(&report, "restarted"), Some(0), "{report}");
}
