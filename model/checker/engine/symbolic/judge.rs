//! Finds the states and steps of a set in which an observer finds something, and shortest runs to these states.

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use super::{Progress, Symbolic};
use crate::engine::diagram::{Diagram, EMPTY, END, Edge, Node, Value, Variable};
use crate::engine::observe::{FactsId, Judged, Monitor, NO_FACTS, Observer, Scope};
use crate::engine::run::{LocalConfiguration, Run, RunStep, cuts_of_start, step_between};
use crate::engine::universe::{CheckableActor, UniverseError};

impl<A: CheckableActor> Symbolic<'_, A> {
    /// Judges all states of the set, and returns true if the observer finds something in any of them. Values with the
    /// same facts are merged before the judgement, so only few distinct sets of facts remain. The observer judges and
    /// counts each distinct set once.
    pub fn finds<O: Observer<A>>(&self, states: Node, watch: &mut Monitor<A, O>) -> bool {
        // Without a limit there is always an answer. If there were none, a finding would be the safe one.
        self.finds_within(states, watch, usize::MAX).unwrap_or(true)
    }

    /// Like [`Symbolic::finds`], but `None` if the distinct sets of facts take more than so many bytes.
    pub fn finds_within<O: Observer<A>>(
        &self,
        states: Node,
        watch: &mut Monitor<A, O>,
        bytes: usize,
    ) -> Option<bool> {
        let mut facts = FactsOfValues::default();
        let mut judged = FxHashSet::default();
        if watch.observer().looks_at() == Scope::EachActor {
            // The facts of one actor do not depend on the blocks below, so no values need to be merged.
            let ends = |node, child| {
                self.diagram.variable(child).block() != self.diagram.variable(node).block()
            };
            gather(&self.diagram, states, |node, so_far, (value, child)| {
                let more = facts.get(self, self.diagram.variable(node), value, watch);
                let all = watch.union(so_far, more);
                judged.extend(ends(node, child).then_some(all));
                (watch.bytes() <= bytes).then_some(if ends(node, child) { NO_FACTS } else { all })
            })?;
        } else {
            let (mut shown, mut known) = (Diagram::default(), vec![EMPTY; self.diagram.numbers()]);
            let small = self.shown(states, watch, &mut facts, &mut shown, &mut known);
            if watch.observer().has_many_sets() {
                return Some(finds_on_a_path(&shown, small, &mut BTreeSet::new(), watch));
            }
            gather(&shown, small, |_, so_far, (more, child)| {
                let all = watch.union(so_far, more);
                judged.extend((child == END).then_some(all));
                (watch.bytes() <= bytes).then_some(all)
            })?;
        }
        let judged: Vec<Judged> = judged.into_iter().map(|facts| watch.judged(facts)).collect();
        watch.look(judged.iter().filter(|judged| judged.is_something()).count() as u64);
        Some(judged.iter().any(Judged::is_found))
    }

    /// Replaces each value in the diagram of a set of states with the facts that belong to this value.
    fn shown<O: Observer<A>>(
        &self,
        states: Node,
        watch: &mut Monitor<A, O>,
        facts: &mut FactsOfValues,
        shown: &mut Diagram,
        known: &mut [Node],
    ) -> Node {
        if states == EMPTY || states == END {
            return states;
        }
        if known[states as usize] == EMPTY {
            let (begun, variable) = (shown.begin(), self.diagram.variable(states));
            for (value, child) in self.diagram.edges(states) {
                let below = self.shown(*child, watch, facts, shown, known);
                shown.push(facts.get(self, variable, *value, watch), below);
            }
            known[states as usize] = shown.finish_united(begun, variable);
        }
        known[states as usize]
    }

    fn facts_of<O: Observer<A>>(
        &self,
        variable: Variable,
        value: Value,
        watch: &mut Monitor<A, O>,
    ) -> FactsId {
        match variable.addressee() {
            None => watch.core(self.universe, self.order[usize::from(variable.block())], value),
            Some(_) => watch.sent(self.universe, value),
        }
    }

    pub fn select<O: Observer<A>>(&mut self, states: Node, watch: &mut Monitor<A, O>) -> Node {
        self.select_below(states, NO_FACTS, watch, &mut FxHashMap::default())
    }

    fn select_below<O: Observer<A>>(
        &mut self,
        states: Node,
        facts: FactsId,
        watch: &mut Monitor<A, O>,
        known: &mut FxHashMap<(Node, FactsId), Node>,
    ) -> Node {
        if states == EMPTY || states == END {
            let at_states = watch.observer().looks_at() != Scope::EachActor;
            let found = at_states && watch.judged(facts).is_found();
            return if states == END && found { END } else { EMPTY };
        }
        if let Some(known) = known.get(&(states, facts)) {
            return *known;
        }
        let variable = self.diagram.variable(states);
        let mut edges = self.diagram.edges(states).to_vec();
        for (value, child) in &mut edges {
            let more = self.facts_of(variable, *value, watch);
            let mut all = watch.union(facts, more);
            let leaves = self.diagram.variable(*child).block() != variable.block();
            if watch.observer().looks_at() == Scope::EachActor && leaves {
                if watch.judged(all).is_found() {
                    continue;
                }
                all = NO_FACTS;
            }
            *child = self.select_below(*child, all, watch, known);
        }
        let selected = self.diagram.node(variable, edges);
        known.insert((states, facts), selected);
        selected
    }
}

/// Follows all paths of a diagram. `step` gets a node, the facts above it and an edge, and returns the facts above the
/// edge's child, or `None` to give up. Paths that reach a node with the same facts go on as one.
fn gather(
    diagram: &Diagram,
    root: Node,
    mut step: impl FnMut(Node, FactsId, Edge) -> Option<FactsId>,
) -> Option<()> {
    let mut first = vec![None; diagram.numbers()];
    let mut seen = FxHashSet::default();
    let mut open = vec![(root, NO_FACTS)];
    while let Some((node, facts)) = open.pop() {
        for (value, child) in diagram.edges(node).iter().copied() {
            let all = step(node, facts, (value, child))?;
            let is_new = match first[child as usize] {
                None => first[child as usize].replace(all).is_none(),
                Some(first) => first != all && seen.insert((child, all)),
            };
            open.extend(is_new.then_some((child, all)));
        }
    }
    Some(())
}

/// Judges the facts on each path of a diagram of facts, together with those `above` its root, and remembers no judgement.
fn finds_on_a_path<A: CheckableActor, O: Observer<A>>(
    diagram: &Diagram,
    root: Node,
    above: &mut BTreeSet<O::Fact>,
    watch: &mut Monitor<A, O>,
) -> bool {
    if watch.observer().skips(above) {
        return false;
    }
    if root == END {
        let judged = watch.observer().judge(above);
        watch.look(u64::from(judged.is_something()));
        return judged.is_found();
    }
    diagram.edges(root).iter().any(|(facts, child)| {
        let mut new = watch.members(*facts);
        new.retain(|fact| above.insert(fact.clone()));
        let is_found = finds_on_a_path(diagram, *child, above, watch);
        new.iter().for_each(|fact| _ = above.remove(fact));
        is_found
    })
}

/// The facts of the cores of each block, and of sets of messages, in plain lists: they are read once for each edge.
#[derive(Default)]
struct FactsOfValues(Vec<Vec<Option<FactsId>>>);

impl FactsOfValues {
    #[inline]
    fn get<A: CheckableActor, O: Observer<A>>(
        &mut self,
        symbolic: &Symbolic<'_, A>,
        variable: Variable,
        value: Value,
        watch: &mut Monitor<A, O>,
    ) -> FactsId {
        let list =
            if variable.addressee().is_some() { 0 } else { usize::from(variable.block()) + 1 };
        if self.0.len() <= list {
            self.0.resize(list + 1, Vec::new());
        }
        let list = &mut self.0[list];
        if list.len() <= value as usize {
            list.resize(value as usize + 1, None);
        }
        *list[value as usize].get_or_insert_with(|| symbolic.facts_of(variable, value, watch))
    }
}

type State = Vec<LocalConfiguration>;

impl<A: CheckableActor> Symbolic<'_, A> {
    /// Returns a shortest run to a state in which the observer finds something, or `None` if there is no such state.
    pub fn shortest<O: Observer<A>>(
        &mut self,
        watch: &mut Monitor<A, O>,
        progress: Progress<'_>,
    ) -> Result<Option<Run>, UniverseError> {
        let hit = |symbolic: &mut Self, layer: Node| {
            if symbolic.finds(layer, watch) { symbolic.select(layer, watch) } else { EMPTY }
        };
        self.shortest_into(hit, progress)
    }

    pub fn shortest_to(
        &mut self,
        target: Node,
        progress: Progress<'_>,
    ) -> Result<Option<Run>, UniverseError> {
        let before = self.kept.len();
        self.kept.push(target);
        let hit = |symbolic: &mut Self, layer| symbolic.diagram.intersection(layer, target);
        let run = self.shortest_into(hit, progress);
        self.kept.truncate(before);
        run
    }

    fn shortest_into(
        &mut self,
        hit: impl FnMut(&mut Self, Node) -> Node,
        progress: Progress<'_>,
    ) -> Result<Option<Run>, UniverseError> {
        let before = self.kept.len();
        let run = self.search_in_layers(hit, progress);
        self.kept.truncate(before);
        run
    }

    /// Searches forwards layer by layer, and then traces the run backwards, state by state, to its start. The search
    /// keeps all layers in memory, because it needs them to trace the run.
    fn search_in_layers(
        &mut self,
        mut hit: impl FnMut(&mut Self, Node) -> Node,
        progress: Progress<'_>,
    ) -> Result<Option<Run>, UniverseError> {
        let mut layer = self.start();
        let mut reached = layer;
        let mut layers = Vec::new();
        let nothing = self.nothing();
        let found = loop {
            if layer == EMPTY {
                break None;
            }
            let found = hit(self, layer);
            if found != EMPTY {
                break Some(found);
            }
            layers.push(layer);
            self.kept.push(layer);
            let after = self.after(layer, nothing);
            self.has_room();
            self.universe.healthy()?;
            layer = self.diagram.minus(after, reached);
            reached = self.diagram.union(reached, layer);
            progress(self.count(reached));
            self.kept.extend([layer, reached]);
            self.collect_garbage();
            self.kept.truncate(self.kept.len() - 2);
        };
        found.map(|found| self.run_back(found, &layers)).transpose()
    }

    /// Returns the reachable states from which no state of `goal` can be reached.
    pub fn stuck(&mut self, reach: Node, goal: Node) -> Result<Node, UniverseError> {
        let before = self.kept.len();
        let (mut good, mut front) = (goal, goal);
        let mut rest = self.diagram.minus(reach, good);
        let nothing = self.nothing();
        while front != EMPTY {
            front = self.before(rest, front, nothing, &mut FxHashMap::default());
            good = self.diagram.union(good, front);
            rest = self.diagram.minus(rest, front);
            self.kept.extend([good, front, rest]);
            self.collect_garbage();
            self.kept.truncate(before);
        }
        self.universe.healthy()?;
        Ok(rest)
    }

    fn run_back(&mut self, found: Node, layers: &[Node]) -> Result<Run, UniverseError> {
        let mut state = self.first_state(found);
        let mut steps = Vec::new();
        for layer in layers.iter().rev() {
            let (before, step) = self.step_back(*layer, &state).ok_or(UniverseError::LostRun)?;
            steps.push(step);
            state = before;
        }
        steps.reverse();
        let starts = cuts_of_start(self.universe, &state)?;
        Ok(Run { starts, steps })
    }

    /// All variables of the diagram, from the top down.
    fn variables(&self) -> Vec<Variable> {
        let actors = self.order.len();
        let block = |block: u8| {
            let outboxes = (0..actors).map(move |to| Variable::outbox(block, to));
            std::iter::once(Variable::core(block)).chain(outboxes)
        };
        (0..actors as u8).flat_map(block).collect()
    }

    fn first_state(&self, mut node: Node) -> State {
        let nobody = LocalConfiguration::silent(0, self.order.len());
        let mut state = vec![nobody; self.order.len()];
        for variable in self.variables() {
            let edges = self.diagram.edges_at(node, variable);
            let Some((value, child)) = edges.first().copied() else { continue };
            let local = &mut state[self.order[usize::from(variable.block())]];
            match variable.addressee() {
                None => local.core = value,
                Some(to) => local.sent[to] = value,
            }
            node = child;
        }
        state
    }

    fn step_back(&mut self, layer: Node, state: &State) -> Option<(State, RunStep)> {
        for actor in 0..self.order.len() {
            for local in self.others(layer, state, actor) {
                let mut before = state.clone();
                before[actor] = local;
                if let Some(step) = step_between(self.universe, &before, actor, &state[actor]) {
                    return Some((before, step));
                }
            }
        }
        None
    }

    /// Returns the local configurations that `actor` has in those states of the layer in which all other actors are the
    /// same as in `state`.
    fn others(&self, layer: Node, state: &State, actor: usize) -> Vec<LocalConfiguration> {
        let nobody = LocalConfiguration::silent(0, self.order.len());
        let mut found = vec![(layer, nobody)];
        for variable in self.variables() {
            let who = self.order[usize::from(variable.block())];
            let mut next = Vec::new();
            for (node, local) in found {
                if who != actor {
                    let value = match variable.addressee() {
                        None => state[who].core,
                        Some(to) => state[who].sent[to],
                    };
                    next.push((self.diagram.child(node, variable, value), local));
                    continue;
                }
                for (value, child) in &*self.diagram.edges_at(node, variable) {
                    let mut local = local.clone();
                    match variable.addressee() {
                        None => local.core = *value,
                        Some(to) => local.sent[to] = *value,
                    }
                    next.push((*child, local));
                }
            }
            next.retain(|(node, _)| *node != EMPTY);
            found = next;
        }
        debug_assert!(found.iter().all(|(end, _)| *end == END));
        found.into_iter().map(|(_, local)| local).collect()
    }
}
