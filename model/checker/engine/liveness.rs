//! Checks that every fair run reaches a goal, on a state graph whose edges are labelled with actions.
//!
//! If a fair action stays possible for ever, a fair run takes this action at some point. The assumption that a fair run
//! takes each action that stays possible for ever is called weak fairness ("The temporal logic of actions", Lamport
//! 1994, section 5). From some point on, an infinite run stays in one strongly connected component. A fair run can stay
//! in a component for ever if each fair action is impossible in some state of the component, or is taken by some edge
//! within the component. If no fair run can stay in a component for ever, no fair run can stay in a subset of the
//! component either, so it is enough to check the maximal strongly connected components ("Model Checking", Clarke,
//! Grumberg and Peled 1999, section 6.3).

use std::collections::{BTreeSet, VecDeque};

use indexmap::{IndexMap, IndexSet};
use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};
use rustc_hash::FxBuildHasher;
use stateright::actor::Actor;

use super::local_states::{State, Steps};
use super::observe::{Monitor, Observer};
use super::run::{Run, RunStep};
use super::universe::{CheckableActor, CoreId, Stimulus, Universe, UniverseError};

/// A lasso: a fair run that never reaches the goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lasso {
    /// A shortest run from the start to the set of states in which the lasso stays for ever.
    pub stem: Run,
    /// The steps that lead from the end of the stem back there, and that a fair run may repeat for ever. There are none if
    /// no timer runs.
    pub cycle: Vec<RunStep>,
    /// The size of the set of states in which the lasso stays for ever. A lasso stays in a single state if the run may
    /// simply stop there.
    pub states: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fairness {
    pub states: usize,
    pub steps: usize,
    pub lasso: Option<Lasso>,
}

/// How the search first reached a state: the previous state, and the step from there; `None` for the initial state.
type Parent = Option<(u32, RunStep)>;

struct Builder<'u, A: Actor> {
    universe: &'u mut Universe<A>,
    steps: Steps,
    states: IndexSet<State, FxBuildHasher>,
    parents: Vec<Parent>,
    actions: IndexSet<(usize, Stimulus), FxBuildHasher>,
}

/// Searches for a fair run that never reaches a goal state. A goal state is a state in which the monitor has a finding.
/// All actions are fair except crashes.
pub fn fairness<A: CheckableActor, O: Observer<A>>(
    universe: &mut Universe<A>,
    watch: &mut Monitor<A, O>,
    mut progress: impl FnMut(usize),
) -> Result<Fairness, UniverseError> {
    let steps = Steps::new(universe.actors().len());
    let (states, parents) = (IndexSet::default(), Vec::new());
    let mut builder = Builder { universe, steps, states, parents, actions: IndexSet::default() };
    let mut graph = Graph::default();
    builder.start();
    while let Some(state) = builder.states.get_index(graph.edges.len()).cloned() {
        let meets = watch.finds_in(builder.universe, &builder.steps.in_full(&state));
        // Steps after the goal do not matter, so the graph does not contain them.
        let edges =
            if meets { Vec::new() } else { builder.expand(graph.edges.len() as u32, &state) };
        graph.edges.push(edges);
        graph.goal.push(meets);
        if graph.edges.len().is_multiple_of(4096) {
            progress(graph.edges.len());
        }
    }
    builder.universe.healthy()?;
    graph.fair = builder.actions.iter().map(|(_, what)| *what != Stimulus::Crash).collect();
    let steps = graph.edges.iter().map(Vec::len).sum();
    let lasso = graph.trap().map(|trap| builder.lasso(&graph, &trap));
    Ok(Fairness { states: graph.edges.len(), steps, lasso })
}

/// Returns the number of steps after which a run enters a cycle that leads to its end, and that a fair run may repeat for
/// ever. The cycle is empty if a fair run may stop at the end. Returns `None` if the run ends in no such cycle.
pub fn cycle_start<A: CheckableActor>(universe: &mut Universe<A>, run: &Run) -> Option<usize> {
    let mut steps = Steps::new(universe.actors().len());
    let (mut state, _) =
        steps.starts(universe).into_iter().find(|(_, cuts)| *cuts == run.starts)?;
    // Each state on the way, with the steps that would change it, and the step that is taken.
    let mut passed = Vec::new();
    for taken in &run.steps {
        let possible = steps.next(universe, &state);
        let after = possible.iter().find(|(step, _)| step == taken).map(|(_, after)| *after);
        let possible: Vec<RunStep> = possible.into_iter().map(|(step, _)| step).collect();
        passed.push((state.clone(), possible, taken));
        state[taken.actor] = after.unwrap_or(state[taken.actor]);
    }
    let is_fair = |step: &RunStep| step.cut.is_none() && step.stimulus != Stimulus::Crash;
    let Some(start) = passed.iter().position(|(earlier, ..)| *earlier == state) else {
        let may_stop = !steps.next(universe, &state).iter().any(|(step, _)| is_fair(step));
        return may_stop.then_some(passed.len());
    };
    let cycle = &passed[start..];
    let duties = cycle.iter().map(|(_, possible, _)| possible.iter().copied().filter(is_fair));
    owes_nothing(duties, cycle.iter().map(|(.., taken)| **taken)).then_some(start)
}

/// Returns true if it is fair to stay among some states for ever. `duties` has the fair actions that are possible in each
/// of them. Each action that is possible in all must be `taken`.
fn owes_nothing<T: PartialEq>(
    mut duties: impl Iterator<Item = impl Iterator<Item = T>>,
    taken: impl Iterator<Item = T>,
) -> bool {
    let mut owed: Vec<T> = duties.next().into_iter().flatten().collect();
    for here in duties {
        let here: Vec<T> = here.collect();
        owed.retain(|action| here.contains(action));
    }
    for action in taken {
        owed.retain(|other| *other != action);
    }
    owed.is_empty()
}

impl<A: CheckableActor> Builder<'_, A> {
    /// Adds to the graph the initial state in which no actor has crashed. All other initial states result from crashes,
    /// and crashes need not happen.
    fn start(&mut self) {
        let starts = self.steps.starts(self.universe).into_iter();
        let mut whole = starts.filter(|(_, cuts)| cuts.iter().all(Option::is_none));
        if let Some((state, _)) = whole.next() {
            self.states.insert(state);
            self.parents.push(None);
        }
    }

    fn expand(&mut self, from: u32, state: &State) -> Vec<(Action, u32)> {
        let mut edges = Vec::new();
        for (step, after) in self.steps.next(self.universe, state) {
            let mut next = state.clone();
            next[step.actor] = after;
            let (to, new) = self.states.insert_full(next);
            // A step that is interrupted by a crash counts as a crash. Crashes need not happen.
            let what = if step.cut.is_some() { Stimulus::Crash } else { step.stimulus };
            let action = self.actions.insert_full((step.actor, what)).0 as Action;
            if new {
                self.parents.push(Some((from, step)));
            }
            edges.push((action, to as u32));
        }
        edges
    }

    fn lasso(&mut self, graph: &Graph, trap: &Trap) -> Lasso {
        let step = |(action, _): (Action, u32)| {
            let (actor, stimulus) = self.actions[action as usize];
            RunStep { actor, stimulus, cut: None }
        };
        let mut cycle: Vec<RunStep> = trap.cycle(graph).into_iter().map(step).collect();
        if cycle.is_empty() {
            cycle = self.idle_steps(trap.states[0]);
        }
        Lasso { stem: self.run_to(trap.states[0]), cycle, states: trap.states.len() }
    }

    /// Returns what goes on in a state that no fair step changes: each timer runs out, and what it sends arrives.
    fn idle_steps(&mut self, state: u32) -> Vec<RunStep> {
        let all = self.states[state as usize].iter().enumerate();
        let cores: Vec<CoreId> =
            all.map(|(actor, id)| self.steps.local_states().get(actor, *id).core).collect();
        let mut steps = Vec::new();
        for (actor, core) in cores.iter().enumerate() {
            let own = self.universe.own_stimuli(actor, *core).into_iter();
            let timers = own.filter(|stimulus| matches!(stimulus, Stimulus::Fire(_)));
            let mut due: VecDeque<_> = timers.map(|timer| (actor, timer)).collect();
            while let Some((actor, stimulus)) = due.pop_front() {
                let step = RunStep { actor, stimulus, cut: None };
                if steps.contains(&step) {
                    continue;
                }
                steps.push(step);
                let whole = self.universe.outcomes(actor, cores[actor], stimulus).pop();
                let sent = whole.iter().flat_map(|outcome| self.universe.members(outcome.sent));
                due.extend(sent.map(|it| (self.universe.message(*it).1, Stimulus::Hear(*it))));
            }
        }
        steps
    }

    fn run_to(&self, mut state: u32) -> Run {
        let mut steps = Vec::new();
        while let Some((from, step)) = self.parents[state as usize] {
            steps.push(step);
            state = from;
        }
        steps.reverse();
        Run { starts: vec![None; self.universe.actors().len()], steps }
    }
}

pub type Action = u32;

/// A graph of reachable states. The first state is the initial state.
#[derive(Clone, Debug, Default)]
pub struct Graph {
    /// For each state, the possible actions and the states to which they lead.
    pub edges: Vec<Vec<(Action, u32)>>,
    pub goal: Vec<bool>,
    /// For each action, true if the action is fair. If a fair action stays possible for ever, a fair run takes this
    /// action at some point.
    pub fair: Vec<bool>,
}

/// A set of states in which a fair run may stay for ever without reaching the goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trap {
    /// The states of the trap (in which a fair run may stay for ever), in ascending order.
    pub states: Vec<u32>,
}

impl Graph {
    /// Returns the trap with the lowest state numbers, or `None` if every fair run reaches the goal. A trap is a set of
    /// states in which a fair run may stay for ever without reaching the goal.
    pub fn trap(&self) -> Option<Trap> {
        let mut graph = DiGraph::<(), (), u32>::with_capacity(self.edges.len(), 0);
        for _ in &self.edges {
            graph.add_node(());
        }
        let unmet = |state: u32| !self.goal[state as usize];
        for (from, edges) in (0..).zip(&self.edges) {
            for (_, to) in edges.iter().filter(|(_, to)| unmet(from) && unmet(*to)) {
                graph.add_edge(NodeIndex::from(from), NodeIndex::from(*to), ());
            }
        }
        let parts = kosaraju_scc(&graph).into_iter();
        let states = |part: Vec<NodeIndex<u32>>| {
            let mut states: Vec<u32> = part.into_iter().map(|node| node.index() as u32).collect();
            states.sort_unstable();
            states
        };
        let unmet_parts = parts.map(states).filter(|states| unmet(states[0]));
        unmet_parts
            .filter(|states| self.allows_fair_run(states))
            .min()
            .map(|states| Trap { states })
    }

    /// The fair actions that are possible in a state.
    fn duties(&self, state: u32) -> BTreeSet<Action> {
        let actions = self.edges[state as usize].iter().map(|(action, _)| *action);
        actions.filter(|action| self.fair[*action as usize]).collect()
    }

    fn allows_fair_run(&self, part: &[u32]) -> bool {
        let inside = |state: &u32| part.binary_search(state).is_ok();
        let edges = part.iter().flat_map(|state| &self.edges[*state as usize]);
        let taken = edges.filter(|(_, to)| inside(to)).map(|(action, _)| *action);
        owes_nothing(part.iter().map(|state| self.duties(*state).into_iter()), taken)
    }
}

impl Trap {
    /// The edges from a state that stay in the trap.
    fn edges(&self, graph: &Graph, from: u32) -> impl Iterator<Item = (Action, u32)> {
        let all = graph.edges[from as usize].iter().copied();
        all.filter(|(_, to)| self.states.binary_search(to).is_ok())
    }

    /// A cycle from the first state that a fair run may repeat for ever: each fair action is taken on the way, or is
    /// impossible somewhere.
    pub fn cycle(&self, graph: &Graph) -> Vec<(Action, u32)> {
        let (start, mut cycle) = (self.states[0], Vec::new());
        let mut owed = graph.duties(start);
        loop {
            let at = cycle.last().map_or(start, |(_, state)| *state);
            if owed.is_empty() && at == start && !cycle.is_empty() {
                return cycle;
            }
            let pays = |(action, to): (Action, u32)| match owed.is_empty() {
                true => to == start,
                false => owed.contains(&action) || !owed.is_subset(&graph.duties(to)),
            };
            let Some(path) = self.path(graph, at, pays) else { return cycle };
            for (action, to) in &path {
                let there = graph.duties(*to);
                owed.retain(|it| it != action && there.contains(it));
            }
            cycle.extend(path);
        }
    }

    /// A shortest path within the trap whose last edge `is_wanted`.
    fn path(
        &self,
        graph: &Graph,
        from: u32,
        is_wanted: impl Fn((Action, u32)) -> bool,
    ) -> Option<Vec<(Action, u32)>> {
        // Each state, with the place of the state before it, and the action from there.
        let mut found = IndexMap::<_, _, FxBuildHasher>::from_iter([(from, (0, 0))]);
        for place in 0.. {
            let state = *found.get_index(place)?.0;
            for (action, to) in self.edges(graph, state) {
                if is_wanted((action, to)) {
                    let (mut path, mut place) = (vec![(action, to)], place);
                    while place > 0 {
                        let (state, (before, action)) = found.get_index(place)?;
                        path.push((*action, *state));
                        place = *before;
                    }
                    path.reverse();
                    return Some(path);
                }
                found.entry(to).or_insert((place, action));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a graph in which every action except action 0 is fair.
    fn graph(edges: &[&[(Action, u32)]], goal: &[u32]) -> Graph {
        let met = (0..edges.len() as u32).map(|state| goal.contains(&state)).collect();
        let edges = edges.iter().map(|edges| edges.to_vec()).collect();
        Graph { edges, goal: met, fair: vec![false, true, true, true] }
    }

    fn trap(edges: &[&[(Action, u32)]], goal: &[u32]) -> Option<Vec<u32>> {
        graph(edges, goal).trap().map(|trap| trap.states)
    }

    #[test]
    fn what_must_happen_leads_to_the_goal() {
        assert_eq!(trap(&[&[(1, 1)], &[(2, 2)], &[]], &[2]), None);
    }

    #[test]
    fn what_need_not_happen_does_not() {
        assert_eq!(trap(&[&[(0, 1)], &[]], &[1]), Some(vec![0]));
    }

    #[test]
    fn an_end_without_the_goal_is_a_trap() {
        assert_eq!(trap(&[&[(1, 1), (2, 2)], &[], &[]], &[1]), Some(vec![2]));
    }

    #[test]
    fn a_cycle_is_left_if_the_way_out_is_open_all_the_time() {
        // Action 1 goes round the cycle, and action 2 leads out of the cycle from both states.
        assert_eq!(trap(&[&[(1, 1), (2, 2)], &[(1, 0), (2, 2)], &[]], &[2]), None);
    }

    #[test]
    fn a_cycle_may_go_on_if_the_way_out_closes_again_and_again() {
        assert_eq!(trap(&[&[(1, 1), (2, 2)], &[(1, 0)], &[]], &[2]), Some(vec![0, 1]));
    }

    #[test]
    fn a_cycle_may_go_on_if_all_that_must_happen_happens_in_it() {
        // Action 2 is possible in both states, and some edges of this action stay within the cycle.
        assert_eq!(trap(&[&[(2, 1)], &[(2, 0), (2, 2)], &[]], &[2]), Some(vec![0, 1]));
        // No action is possible in both states of the cycle.
        assert_eq!(trap(&[&[(1, 1)], &[(2, 0), (3, 2)], &[]], &[2]), Some(vec![0, 1]));
    }

    #[test]
    fn a_cycle_through_the_goal_is_no_trap() {
        assert_eq!(trap(&[&[(1, 1)], &[(1, 2)], &[(1, 1)]], &[1, 2]), None);
    }

    #[test]
    fn a_larger_part_is_fair_where_its_cycles_alone_are_not() {
        // Action 2 stays possible on the cycle 0-1, and action 3 stays possible on the cycle 0-2. On a run through both
        // cycles, neither action stays possible.
        let edges: &[&[(Action, u32)]] =
            &[&[(1, 1), (1, 2), (2, 3), (3, 3)], &[(1, 0), (2, 3)], &[(1, 0), (3, 3)], &[]];
        assert_eq!(trap(edges, &[3]), Some(vec![0, 1, 2]));
        let graph = graph(edges, &[3]);
        assert_eq!(graph.trap().unwrap().cycle(&graph), [(1, 1), (1, 0), (1, 2), (1, 0)]);
    }
}
