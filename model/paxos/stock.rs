//! Models of the systems for stock Stateright. These models help readers who know Stateright, and their results are
//! compared with those of the checking engine.
//!
//! In stock Stateright, the state of the network includes the last delivered message, and no crash can interrupt a
//! step. In the checking engine, a state does not include the last delivered message, and a crash can interrupt a step.
//! Stateright and the checking engine find different numbers of states, but reach the same verdicts.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use stateright::actor::{ActorModel, ActorModelAction, ActorModelState, Envelope, Id, Network};
use stateright::{Checker, Expectation, HasDiscoveries, Model, Path};
use synod_checker::engine::bridge::{Numbered, numbered_properties};
use synod_checker::engine::observe::Judged;
use synod_paxos::{Members, Message, Node, Rulebook, Saving, Timer};

use super::error::CheckError;
use super::facts::{Facts, Observed, Topic, said};
use super::properties::{Kind, Property};
use super::system::{Bounds, Crashes, System};
use super::trace::{Trace, TraceStep, event_of, finding, in_words, newly_saved};

pub type Action = ActorModelAction<Message, Timer, ()>;

pub type StockRun<R> = Path<StockState<R>, Action>;

#[derive(Clone, Debug)]
pub struct Config {
    pub system: &'static System,
    pub members: Members,
    pub held: Vec<HeldTo>,
}

#[derive(Clone, Debug)]
pub struct HeldTo {
    pub property: &'static Property,
    /// The number of states in which the property had something to judge. All copies of the model share this counter.
    /// Stateright stops evaluating a property after the property's first finding.
    pub looked: Arc<AtomicU64>,
}

impl Config {
    pub fn looked(&self, property: &Property) -> u64 {
        let held = self.held.iter().find(|held| held.property.name == property.name);
        held.map_or(0, |held| held.looked.load(Ordering::Relaxed))
    }
}

pub type Stock<R> = ActorModel<Node<R>, Config>;

pub type StockState<R> = ActorModelState<Node<R>>;

impl System {
    /// Creates the model of the system under the rules of [`synod_paxos::Paxos`] or of a mutant, with all properties
    /// of the system.
    pub fn model<R: Rulebook>(&'static self, rulebook: &R) -> Result<Stock<R>, CheckError> {
        self.model_of(rulebook, self.properties())
    }

    /// Creates the model of the system under a rulebook, with only these properties. The model omits properties that
    /// judge more than one state, since Stateright cannot express them; see [`super::hunt`].
    pub fn model_of<R: Rulebook>(
        &'static self,
        rulebook: &R,
        properties: impl Iterator<Item = &'static Property>,
    ) -> Result<Stock<R>, CheckError> {
        let (nodes, members) = self.bounds.nodes(rulebook, Saving::Everything)?;
        let expectation = |property: &'static Property| match property.kind {
            Kind::Always => Some((property, Expectation::Always)),
            Kind::Sometimes => Some((property, Expectation::Sometimes)),
            Kind::AlwaysReachable | Kind::Eventually | Kind::AlwaysWithHistory => None,
        };
        let expected: Vec<_> = properties.filter_map(expectation).collect();
        let properties = expected.iter().map(|(property, _)| *property);
        let held = properties.map(|property| HeldTo { property, looked: Arc::default() }).collect();
        let names =
            expected.into_iter().map(|(property, expectation)| (expectation, property.name));
        let properties = numbered_properties::<Config, _>(names);
        let config = Config { system: self, members, held };
        let mut model = ActorModel::new(config, ())
            .actors(nodes)
            .init_network(Network::new_unordered_duplicating([]))
            .max_crashes(usize::from(self.bounds.crashes.total > 0))
            .within_boundary(only_expected_crashes);
        model.properties = properties;
        Ok(model)
    }
}

fn only_expected_crashes<R: Rulebook>(config: &Config, state: &StockState<R>) -> bool {
    let bounds = &config.system.bounds;
    let Crashes { who, .. } = bounds.crashes;
    let down = (0..).zip(&state.crashed).filter(|(_, crashed)| **crashed);
    down.map(|(i, _): (usize, _)| bounds.name(Id::from(i))).all(|name| who.contains(&name.as_str()))
}

fn facts<R: Rulebook>(model: &Stock<R>, state: &StockState<R>, topics: &[Topic]) -> Facts {
    let mut facts = Facts::new();
    let actors = model.actors.iter().zip(&state.actor_states);
    let durable = state.actor_storages.iter().zip(&state.crashed);
    for ((node, local), (storage, crashed)) in actors.zip(durable) {
        let state = (!*crashed).then_some(&**local);
        let storage = storage.as_ref();
        Observed { role: node.role(), state, storage }.observe(topics, &mut facts);
    }
    let members = &model.cfg.members;
    facts.extend(state.network.iter_all().flat_map(|e| said(members, e.src, e.msg, topics)));
    facts
}

fn judge<R: Rulebook>(
    property: &Property,
    model: &Stock<R>,
    state: &StockState<R>,
) -> Judged<String> {
    property.judge(&model.cfg.members, &facts(model, state, property.topics))
}

impl<R: Rulebook> Numbered<Stock<R>> for Config {
    fn holds(model: &Stock<R>, number: usize, state: &StockState<R>) -> bool {
        let Some(HeldTo { property, looked }) = model.cfg.held.get(number) else { return true };
        let judged = judge(property, model, state);
        looked.fetch_add(u64::from(judged.is_something()), Ordering::Relaxed);
        judged.is_found() == (property.kind == Kind::Sometimes)
    }
}

pub struct StockHunt<R: Rulebook> {
    pub model: Stock<R>,
    pub property: &'static Property,
    pub run: Option<StockRun<R>>,
    pub states: usize,
    pub looked: u64,
}

impl<R: Rulebook> StockHunt<R> {
    pub fn trace(&self) -> Option<Trace> {
        let run = self.run.as_ref()?;
        let found = judge(self.property, &self.model, run.last_state()).found();
        Some(told(&self.model, run, finding(self.property, found)))
    }
}

pub fn hunt<R: Rulebook>(
    system: &'static System,
    rulebook: &R,
    property: &'static Property,
    progress: &dyn Fn(usize),
) -> Result<StockHunt<R>, CheckError> {
    let model = system.model_of(rulebook, [property].into_iter())?;
    let looked = Cell::new(0);
    let (run, states) = if property.kind == Kind::AlwaysReachable {
        let goal = |state: &StockState<R>| {
            let judged = judge(property, &model, state);
            looked.set(looked.get() + u64::from(judged.is_something()));
            judged.is_found()
        };
        let graph = stays_reachable(&model, goal, progress);
        (graph.stuck.and_then(|states| run_through(&model, states)), graph.unique_states)
    } else {
        let finished = breadth_first(model.clone(), HasDiscoveries::Any, progress)
            .ok_or(CheckError::Panicked(system.name))?;
        looked.set(model.cfg.looked(property));
        (finished.runs.get(property.name).cloned(), finished.unique_states)
    };
    Ok(StockHunt { looked: looked.get(), model, property, run, states })
}

fn told<R: Rulebook>(model: &Stock<R>, run: &StockRun<R>, finding: String) -> Trace {
    let bounds = &model.cfg.system.bounds;
    let mut delivered = HashSet::new();
    let (mut start, mut steps) = (Vec::new(), Vec::new());
    let mut before: Option<(StockState<R>, Action)> = None;
    for (state, action) in run.clone().into_vec() {
        let old = before.as_ref().map(|(state, _)| state);
        let sent = newly_sent(bounds, old, &state);
        let on_disk = old.map_or(&[][..], |state| &state.actor_storages);
        let saved = newly_saved(bounds, on_disk, &state.actor_storages);
        match before {
            None => start = [saved, sent].concat(),
            Some((_, action)) => {
                let again = !delivered.insert(action.clone());
                let event = event_of(bounds, &action, again);
                steps.push(TraceStep { event, saved, sent });
            }
        }
        before = action.map(|action| (state, action));
    }
    Trace { start, steps, cycle: Vec::new(), finding }
}

/// Describes the messages that are in the network for the first time. If the same message goes to several actors, there
/// is only one description for it.
fn newly_sent<R: Rulebook>(
    bounds: &Bounds,
    before: Option<&StockState<R>>,
    after: &StockState<R>,
) -> Vec<String> {
    let old: HashSet<Envelope<&Message>> =
        before.iter().flat_map(|state| state.network.iter_all()).collect();
    let new = after.network.iter_all().filter(|envelope| !old.contains(envelope));
    let new = new.map(|e| (usize::from(e.src), usize::from(e.dst), e.msg.clone()));
    in_words(bounds, &new.collect::<Vec<_>>())
}

fn run_through<R: Rulebook>(model: &Stock<R>, states: Vec<StockState<R>>) -> Option<StockRun<R>> {
    let step = |pair: &[StockState<R>]| -> Option<Action> {
        let (from, to) = (pair.first()?, pair.last()?);
        model.next_steps(from).into_iter().find(|(_, next)| next == to).map(|(action, _)| action)
    };
    let actions: Vec<Action> = states.windows(2).map(step).collect::<Option<_>>()?;
    Path::from_actions(model, states.into_iter().next()?, &actions)
}

pub struct Finished<M: Model> {
    pub unique_states: usize,
    /// The number of steps taken, including steps that lead to known states.
    pub total_states: usize,
    /// The number of steps from the start to the most distant state.
    pub depth: usize,
    pub complete: bool,
    /// For each property with a finding, a run that leads to the finding. If the search stops at the first finding, the
    /// run is as short as possible. If the search goes on after the first finding, Stateright 0.31 may replace a
    /// shortest run by a run that it finds later.
    pub runs: HashMap<&'static str, Path<M::State, M::Action>>,
}

/// Runs Stateright's own breadth-first search on a single thread, so that depths are exact. Returns `None` if an actor
/// panicked.
pub fn breadth_first<M>(
    model: M,
    until: HasDiscoveries,
    progress: impl Fn(usize),
) -> Option<Finished<M>>
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + PartialEq + Send + Sync,
{
    let mut checker = model.checker().finish_when(until).spawn_bfs();
    let handles = checker.handles();
    while !handles.iter().all(thread::JoinHandle::is_finished) {
        progress(checker.unique_state_count());
        thread::sleep(Duration::from_millis(20));
    }
    if handles.into_iter().any(|handle| handle.join().is_err()) {
        return None;
    }
    let runs = checker.discoveries();
    // Once every property is decided, the checker stops before it has visited every state.
    let complete = checker.is_done() && runs.len() < checker.model().properties().len();
    Some(Finished {
        unique_states: checker.unique_state_count(),
        total_states: checker.state_count(),
        depth: checker.max_depth(),
        complete,
        runs,
    })
}

/// The graph of reachable states, with all edges reversed.
struct Graph<S> {
    states: HashMap<S, usize>,
    goal: Vec<bool>,
    /// For each state, the predecessor from which the search first reached it. Going back from predecessor to
    /// predecessor gives a shortest path from the start to the state.
    parents: Vec<usize>,
    predecessors: Vec<Vec<usize>>,
}

#[derive(Debug)]
pub struct Reachability<S> {
    pub unique_states: usize,
    /// A shortest run to a state from which the goal cannot be reached, if there is such a state.
    pub stuck: Option<Vec<S>>,
}

/// Checks whether a goal stays reachable. The function builds the whole state graph of a model, and searches for a
/// state from which no path leads to the goal.
///
/// Stateright's own `eventually` properties miss some counterexamples in which a run reaches a state that the search
/// already knows. The function answers a question that can be decided exactly on a finite graph: does every reachable
/// state have a path to a state in which the goal holds?
pub fn stays_reachable<M>(
    model: &M,
    goal: impl Fn(&M::State) -> bool,
    progress: impl Fn(usize),
) -> Reachability<M::State>
where
    M: Model,
    M::State: Clone + Eq + Hash,
{
    let graph = extract(model, goal, progress);
    let reaches = backwards(&graph);
    let stuck = (0..graph.goal.len()).find(|state| reaches.get(*state) == Some(&false));
    Reachability {
        unique_states: graph.goal.len(),
        stuck: stuck.map(|state| run_to(&graph, state)),
    }
}

fn extract<M>(
    model: &M,
    goal: impl Fn(&M::State) -> bool,
    progress: impl Fn(usize),
) -> Graph<M::State>
where
    M: Model,
    M::State: Clone + Eq + Hash,
{
    let mut graph = Graph {
        states: HashMap::new(),
        goal: Vec::new(),
        parents: Vec::new(),
        predecessors: Vec::new(),
    };
    let mut queue = std::collections::VecDeque::new();
    for state in model.init_states().into_iter().filter(|state| model.within_boundary(state)) {
        let next = graph.goal.len();
        graph.add(&state, next, &goal);
        queue.push_back((next, state));
    }
    while let Some((from, state)) = queue.pop_front() {
        for next in model.next_states(&state).into_iter().filter(|s| model.within_boundary(s)) {
            let to = match graph.states.get(&next) {
                Some(known) => *known,
                None => {
                    let new = graph.add(&next, from, &goal);
                    queue.push_back((new, next));
                    new
                }
            };
            if let Some(predecessors) = graph.predecessors.get_mut(to) {
                predecessors.push(from);
            }
        }
        progress(graph.goal.len());
    }
    graph
}

impl<S: Clone + Eq + Hash> Graph<S> {
    fn add(&mut self, state: &S, parent: usize, goal: impl Fn(&S) -> bool) -> usize {
        let new = self.goal.len();
        self.goal.push(goal(state));
        self.parents.push(parent);
        self.predecessors.push(Vec::new());
        self.states.insert(state.clone(), new);
        new
    }
}

/// For each state, true if some path leads from this state to the goal.
fn backwards<S>(graph: &Graph<S>) -> Vec<bool> {
    let mut reaches = graph.goal.clone();
    let mut found: Vec<usize> =
        (0..reaches.len()).filter(|s| reaches.get(*s) == Some(&true)).collect();
    while let Some(state) = found.pop() {
        for from in graph.predecessors.get(state).into_iter().flatten() {
            if let Some(reaches @ false) = reaches.get_mut(*from) {
                *reaches = true;
                found.push(*from);
            }
        }
    }
    reaches
}

fn run_to<S: Clone>(graph: &Graph<S>, mut state: usize) -> Vec<S> {
    let mut numbers = vec![state];
    while let Some(parent) = graph.parents.get(state).filter(|parent| **parent != state) {
        numbers.push(*parent);
        state = *parent;
    }
    let by_number: HashMap<usize, &S> =
        graph.states.iter().map(|(state, number)| (*number, state)).collect();
    numbers.iter().rev().filter_map(|n| by_number.get(n).map(|s| S::clone(s))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Hand(Vec<Vec<usize>>);

    impl Model for Hand {
        type State = usize;
        type Action = usize;
        fn init_states(&self) -> Vec<usize> {
            vec![0]
        }
        fn actions(&self, state: &usize, actions: &mut Vec<usize>) {
            actions.extend(&self.0[*state]);
        }
        fn next_state(&self, _: &usize, next: usize) -> Option<usize> {
            Some(next)
        }
    }

    fn stuck(successors: &[&[usize]], goal: usize) -> Option<Vec<usize>> {
        let hand = Hand(successors.iter().map(|s| s.to_vec()).collect());
        stays_reachable(&hand, |state| *state == goal, |_| {}).stuck
    }

    #[test]
    fn a_goal_at_the_end_of_every_path_stays_reachable() {
        assert_eq!(stuck(&[&[1, 2], &[3], &[3], &[]], 3), None);
    }

    #[test]
    fn a_cycle_with_a_way_out_is_no_trap() {
        assert_eq!(stuck(&[&[1], &[0, 2], &[]], 2), None);
    }

    #[test]
    fn a_dead_end_and_a_cycle_without_a_way_out_are_traps() {
        assert_eq!(stuck(&[&[1, 2], &[], &[]], 2), Some(vec![0, 1]));
        assert_eq!(stuck(&[&[1, 3], &[2], &[1], &[]], 3), Some(vec![0, 1]));
    }

    #[test]
    fn a_goal_passed_earlier_does_not_count() {
        assert_eq!(stuck(&[&[1], &[2], &[]], 1), Some(vec![0, 1, 2]));
    }

    #[test]
    fn the_shortest_run_into_a_trap_is_shown_and_states_are_counted() {
        let hand = Hand(vec![vec![1, 3], vec![2], vec![4], vec![4, 5], vec![], vec![]]);
        let graph = stays_reachable(&hand, |state| *state == 5, |_| {});
        assert_eq!(graph.stuck, Some(vec![0, 1]));
        assert_eq!(graph.unique_states, 6);
    }
}
