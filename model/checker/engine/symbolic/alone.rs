//! Judges the steps of one actor, whatever the states of the others are.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::{FxHashMap, FxHashSet};

use super::Symbolic;
use crate::engine::diagram::{Diagram, END, Node};
use crate::engine::observe::{Monitor, Observer};
use crate::engine::run::LocalConfiguration;
use crate::engine::universe::{
    CheckableActor, CoreId, MessageId, NOTHING, Outcome, Stimulus, UniverseError,
};

/// The result of judging the steps of one actor while ignoring the states of the other actors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alone {
    /// The number of the actor's steps that were judged. Steps that add no facts are neither judged nor counted.
    pub judged: u64,
    /// The local configuration and the stimulus of the first finding; the search ends at this finding.
    pub found: Option<(LocalConfiguration, Stimulus)>,
}

impl<A: CheckableActor> Symbolic<'_, A> {
    pub fn local_states(&self, states: Node, actor: usize) -> Vec<LocalConfiguration> {
        let block = self.block[actor];
        // A diagram of the outboxes without the blocks below them, so that states that differ only in the lower blocks
        // are merged.
        let (mut sent, mut known) = (Diagram::default(), FxHashMap::default());
        let mut by_core = BTreeMap::<CoreId, Vec<Node>>::new();
        for node in self.nodes(states, |node| self.diagram.variable(node).block() < block) {
            if self.diagram.variable(node).block() != block {
                continue;
            }
            for (core, child) in self.diagram.edges(node) {
                let outboxes = self.outboxes(*child, block, &mut sent, &mut known);
                by_core.entry(*core).or_default().push(outboxes);
            }
        }
        let mut all = Vec::new();
        for (core, outboxes) in by_core {
            let outboxes = sent.union_all(outboxes);
            let mut silent = LocalConfiguration::silent(core, self.order.len());
            spell_out(&sent, outboxes, &mut silent, &mut all);
        }
        all
    }

    /// Returns all nodes that can be reached from the root of a set. The function looks below a node only if `opens`
    /// returns true for this node.
    fn nodes(&self, states: Node, opens: impl Fn(Node) -> bool) -> Vec<Node> {
        let (mut nodes, mut seen) = (vec![states], FxHashSet::from_iter([states]));
        let mut next = 0;
        while let Some(node) = nodes.get(next).copied() {
            next += 1;
            if opens(node) {
                let children = self.diagram.edges(node).iter().map(|(_, child)| *child);
                nodes.extend(children.filter(|child| seen.insert(*child)));
            }
        }
        nodes
    }

    /// Copies the outboxes of a block, starting at this node, and replaces everything below the block with the end
    /// node.
    fn outboxes(
        &self,
        node: Node,
        block: u8,
        sent: &mut Diagram,
        known: &mut FxHashMap<Node, Node>,
    ) -> Node {
        let variable = self.diagram.variable(node);
        if variable.block() != block {
            return END;
        }
        if let Some(known) = known.get(&node) {
            return *known;
        }
        let edges = self.diagram.edges(node).iter();
        let edges = edges.map(|(set, child)| (*set, self.outboxes(*child, block, sent, known)));
        let edges: Vec<_> = edges.collect();
        let outboxes = sent.node(variable, edges);
        known.insert(node, outboxes);
        outboxes
    }

    /// Returns all messages that were sent to an actor in any state of the set.
    fn heard(&self, states: Node, actor: usize) -> BTreeSet<MessageId> {
        let nodes = self.nodes(states, |_| true).into_iter();
        let for_it = nodes.filter(|node| self.diagram.variable(*node).addressee() == Some(actor));
        let sets: BTreeSet<_> =
            for_it.flat_map(|node| self.diagram.edges(node)).map(|(set, _)| *set).collect();
        sets.into_iter().flat_map(|set| self.universe.members(set)).copied().collect()
    }

    /// Judges all steps of one actor, and ignores the states of the other actors. The search tries each local
    /// configuration that the actor has in any of these states. The search applies every timer, crash and recovery to
    /// each local configuration. The search also delivers every message that was sent to the actor in a state with this
    /// local configuration. The observer sees only the facts that this actor had before a step, not the facts of the
    /// whole state. The search ignores the limit for the crashes of all actors together, so the search may also judge
    /// crashes that exceed this limit. Apart from crashes above the limit, the search judges exactly the steps that the
    /// actor can take.
    pub fn finds_alone<O: Observer<A>>(
        &mut self,
        states: Node,
        actor: usize,
        watch: &mut Monitor<A, O>,
    ) -> Result<Alone, UniverseError> {
        let mut alone = Alone { judged: 0, found: None };
        for local_state in self.local_states(states, actor) {
            for stimulus in self.universe.own_stimuli(actor, local_state.core) {
                self.judge(actor, &local_state, stimulus, watch, &mut alone);
            }
        }
        for message in self.heard(states, actor) {
            let offered = self.filter(states, message);
            for local_state in self.local_states(offered, actor) {
                self.judge(actor, &local_state, Stimulus::Hear(message), watch, &mut alone);
            }
        }
        self.universe.healthy()?;
        Ok(alone)
    }

    fn judge<O: Observer<A>>(
        &mut self,
        actor: usize,
        local_state: &LocalConfiguration,
        stimulus: Stimulus,
        watch: &mut Monitor<A, O>,
        alone: &mut Alone,
    ) {
        if alone.found.is_some() {
            return;
        }
        let before = watch.local_state(self.universe, actor, local_state);
        for Outcome { core, sent } in self.universe.outcomes(actor, local_state.core, stimulus) {
            let after = local_state.follow(self.universe, core, sent);
            let after = watch.local_state(self.universe, actor, &after);
            if before != after {
                alone.judged += 1;
                let judged = watch.judged_step((before, before, after));
                watch.look(u64::from(judged.is_something()));
                if judged.is_found() {
                    alone.found = Some((local_state.clone(), stimulus));
                    return;
                }
            }
        }
    }
}

/// Lists all paths that start at a node. Each path gives, for every addressee, the set of messages sent to this
/// addressee.
fn spell_out(
    sent: &Diagram,
    node: Node,
    so_far: &mut LocalConfiguration,
    all: &mut Vec<LocalConfiguration>,
) {
    if node == END {
        all.push(so_far.clone());
    } else if let Some(to) = sent.variable(node).addressee() {
        for (set, child) in sent.edges(node) {
            so_far.sent[to] = *set;
            spell_out(sent, *child, so_far, all);
        }
        so_far.sent[to] = NOTHING;
    }
}
