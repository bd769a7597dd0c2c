//! Computes the steps of one actor or of all actors, forwards and backwards, on sets of states that are stored as
//! decision diagrams.
//!
//! For a given core of an actor, most messages were sent either in none of the states or in all of them. If a message
//! was sent in none of the states or in all of them, the search does not have to filter the states. For each set of
//! states, `Offers` records which messages were sent in some of the states, and which messages were sent in all of
//! them.

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::{EnvironmentId, Symbolic};
use crate::engine::diagram::{EMPTY, END, Live, Node, Variable};
use crate::engine::universe::{CheckableActor, CoreId, MessageId, Outcome, SetId};
use crate::engine::weight::ENTRY;

/// Sets of messages, each with its outbox, in the order of the outboxes from the top down.
type Notes = Vec<(Variable, SetId)>;

pub(super) type Known = FxHashMap<(Node, Node, u32), Node>;

impl<A: CheckableActor> Symbolic<'_, A> {
    /// Returns the outcomes of the steps of an actor that has this core, where `states` is the diagram below the core.
    /// Each outcome comes with those states of `states` in which the outcome is possible. The returned sets of states
    /// do not contain the newly sent messages yet.
    pub(super) fn moves(
        &mut self,
        actor: usize,
        core: CoreId,
        states: Node,
        env: EnvironmentId,
    ) -> Vec<(Outcome, Node)> {
        let from_above = self.environments[env as usize].sent[actor];
        let alone = self.universe.alone(actor, core).iter();
        let mut moves: Vec<(Outcome, Node)> = alone.map(|outcome| (*outcome, states)).collect();
        for place in 0..self.universe.members(from_above).len() {
            let message = self.universe.members(from_above)[place];
            let outcomes = self.universe.hear(core, message).iter();
            moves.extend(outcomes.map(|outcome| (*outcome, states)));
        }
        self.note_offers(states);
        for place in 0..self.universe.inbox(actor).len() {
            let message = self.universe.inbox(actor)[place];
            let (from, to, _) = self.universe.message(message);
            if self.block[from] < self.block[to]
                || self.offers.in_set(states).of(message) == Offered::Nowhere
                || self.universe.hear(core, message).is_empty()
            {
                continue;
            }
            let offered = self.filter_noted(states, message);
            let outcomes = self.universe.hear(core, message).iter();
            moves.extend(outcomes.map(|outcome| (*outcome, offered)));
        }
        if self.universe.crash_budget() > 0 {
            self.keep_to_budget(actor, core, env, &mut moves);
        }
        moves
    }

    fn keep_to_budget(
        &mut self,
        actor: usize,
        core: CoreId,
        env: EnvironmentId,
        moves: &mut Vec<(Outcome, Node)>,
    ) {
        let budget = self.environments[env as usize].budget;
        let before = self.universe.crashes(actor, core);
        moves.retain(|(outcome, _)| self.universe.crashes(actor, outcome.core) <= budget);
        for (outcome, states) in moves {
            let after = self.universe.crashes(actor, outcome.core);
            if after > before {
                *states = self.trim(*states, budget - after);
            }
        }
    }

    pub(super) fn filter(&mut self, states: Node, message: MessageId) -> Node {
        self.note_offers(states);
        self.filter_noted(states, message)
    }

    /// Returns the states in which this message was sent. The caller must first have called `note_offers` for the given
    /// states.
    fn filter_noted(&mut self, states: Node, message: MessageId) -> Node {
        match self.offers.in_set(states).of(message) {
            Offered::Nowhere => return EMPTY,
            Offered::Everywhere => return states,
            Offered::Somewhere => {}
        }
        if let Some(known) = self.filtered.get((states, message)) {
            return known;
        }
        let (from, to, _) = self.universe.message(message);
        let outbox = Variable::outbox(self.block[from], to);
        let variable = self.diagram.variable(states);
        let (begun, mut edges) = (self.diagram.begin(), self.diagram.cursor(states));
        while let Some((value, child)) = self.diagram.next(&mut edges) {
            if variable != outbox {
                let child = self.filter_noted(child, message);
                self.diagram.push(value, child);
            } else if self.universe.members(value).binary_search(&message).is_ok() {
                self.diagram.push(value, child);
            }
        }
        let filtered = self.diagram.finish(begun, variable);
        self.filtered.put((states, message), filtered);
        filtered
    }

    fn notes(&self, sent: SetId) -> Notes {
        let Some(first) = self.universe.members(sent).first() else { return Notes::new() };
        let block = self.block[self.universe.message(*first).0];
        let parts = self.universe.by_addressee(sent);
        parts.map(|(to, sent)| (Variable::outbox(block, to), sent)).collect()
    }

    pub(super) fn note(&mut self, mut states: Node, sent: SetId) -> Node {
        for (outbox, sent) in self.notes(sent) {
            states = self.note_in(states, outbox, sent);
        }
        states
    }

    /// Adds messages to one outbox, in all given states. The cache key does not contain the outbox, because each set of
    /// messages belongs to only one outbox.
    fn note_in(&mut self, states: Node, outbox: Variable, sent: SetId) -> Node {
        if states == EMPTY {
            return EMPTY;
        }
        if let Some(known) = self.noted.get((states, sent)) {
            return known;
        }
        let variable = self.diagram.variable(states).min(outbox);
        let (begun, mut edges) = (self.diagram.begin(), self.diagram.cursor_at(states, variable));
        while let Some((value, child)) = self.diagram.next(&mut edges) {
            if variable == outbox {
                self.diagram.push(self.universe.union(value, sent), child);
            } else {
                let child = self.note_in(child, outbox, sent);
                self.diagram.push(value, child);
            }
        }
        let noted = self.diagram.finish_united(begun, variable);
        self.noted.put((states, sent), noted);
        noted
    }

    pub(super) fn trim(&mut self, states: Node, budget: u8) -> Node {
        if states == EMPTY || states == END || self.universe.crash_budget() == 0 {
            return states;
        }
        if let Some(known) = self.trimmed.get((states, budget)) {
            return known;
        }
        let variable = self.diagram.variable(states);
        let actor = self.order[usize::from(variable.block())];
        let mut edges = Vec::new();
        for (value, child) in self.diagram.edges(states).to_vec() {
            let core = variable.addressee().is_none();
            let crashes = if core { self.universe.crashes(actor, value) } else { 0 };
            if let Some(left) = budget.checked_sub(crashes) {
                edges.push((value, self.trim(child, left)));
            }
        }
        let trimmed = self.diagram.node(variable, edges);
        self.trimmed.put((states, budget), trimmed);
        trimmed
    }

    pub(super) fn after(&mut self, states: Node, env: EnvironmentId) -> Node {
        if states == EMPTY || states == END {
            return EMPTY;
        }
        if let Some(known) = self.stepped.get(&(states, env)) {
            return *known;
        }
        let top = self.diagram.variable(states);
        let actor = self.order[usize::from(top.block())];
        let begun = self.diagram.begin();
        for (value, child) in self.diagram.edges(states).to_vec() {
            let below = if top.addressee().is_some() {
                self.below_outbox(env, top, value)
            } else {
                for (outcome, states) in self.moves(actor, value, child, env) {
                    let noted = self.note(states, outcome.sent);
                    self.diagram.push(outcome.core, noted);
                }
                let crashes = self.universe.crashes(actor, value);
                self.below_core(env, top.block(), crashes)
            };
            let lower = self.after(child, below);
            self.diagram.push(value, lower);
        }
        let stepped = self.diagram.finish_united(begun, top);
        self.stepped.insert((states, env), stepped);
        stepped
    }

    pub(super) fn before(
        &mut self,
        states: Node,
        target: Node,
        env: EnvironmentId,
        known: &mut Known,
    ) -> Node {
        if states == EMPTY || target == EMPTY || states == END {
            return EMPTY;
        }
        if let Some(known) = known.get(&(states, target, env)) {
            return *known;
        }
        let top = self.diagram.top(states, target);
        let actor = self.order[usize::from(top.block())];
        let mut edges = Vec::new();
        for (value, child) in self.diagram.edges_at(states, top).to_vec() {
            let mut sources = Vec::new();
            let below = if top.addressee().is_some() {
                self.below_outbox(env, top, value)
            } else {
                for (outcome, from) in self.moves(actor, value, child, env) {
                    let into = self.diagram.child(target, top, outcome.core);
                    let notes = self.notes(outcome.sent);
                    sources.push(self.unsend(from, into, &notes));
                }
                let crashes = self.universe.crashes(actor, value);
                self.below_core(env, top.block(), crashes)
            };
            let same = self.diagram.child(target, top, value);
            sources.push(self.before(child, same, below, known));
            edges.push((value, self.diagram.union_all(sources)));
        }
        let before = self.diagram.node(top, edges);
        known.insert((states, target, env), before);
        before
    }

    /// Returns the states from which adding these messages to the outboxes leads to a state of `target`.
    fn unsend(&mut self, states: Node, target: Node, notes: &[(Variable, SetId)]) -> Node {
        let Some(((outbox, sent), rest)) = notes.split_first() else {
            return self.diagram.intersection(states, target);
        };
        if states == EMPTY || target == EMPTY {
            return EMPTY;
        }
        let top = self.diagram.top(states, target).min(*outbox);
        let mut edges = Vec::new();
        for (value, child) in self.diagram.edges_at(states, top).to_vec() {
            let (after, rest) = if top == *outbox {
                (self.universe.union(value, *sent), rest)
            } else {
                (value, notes)
            };
            let into = self.diagram.child(target, top, after);
            edges.push((value, self.unsend(child, into, rest)));
        }
        self.diagram.node(top, edges)
    }
}

/// Two bits for each message: the first bit says whether the message was sent in some state, and the second bit says
/// whether it was sent in every state.
type Bits = Box<[(u64, u64)]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offered {
    Nowhere,
    Somewhere,
    Everywhere,
}

/// For each recorded set of states, the messages that were sent in some of its states, and the messages that were sent
/// in all of them.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// All distinct bit sets. Many nodes have the same bit set, so each bit set is stored only once.
    different: IndexSet<Bits, FxBuildHasher>,
    /// For each node, the index of its bit set.
    of: Vec<u32>,
}

/// The messages that were sent in one set of states.
#[derive(Clone, Copy)]
pub(super) struct Offer<'o>(&'o [(u64, u64)]);

impl Offer<'_> {
    #[inline]
    pub(super) fn of(self, message: MessageId) -> Offered {
        let (word, bit) = place(message);
        match self.0.get(word) {
            Some((_, each)) if each & bit != 0 => Offered::Everywhere,
            Some((some, _)) if some & bit != 0 => Offered::Somewhere,
            _ => Offered::Nowhere,
        }
    }
}

const UNKNOWN: u32 = u32::MAX;

impl Offers {
    #[inline]
    fn number(&self, states: Node) -> Option<usize> {
        let number = self.of.get(states as usize).copied().filter(|number| *number != UNKNOWN);
        number.map(|number| number as usize)
    }

    /// The messages of a set of states. The caller must already have recorded them.
    #[inline]
    pub(super) fn in_set(&self, states: Node) -> Offer<'_> {
        Offer(self.number(states).map_or(&[], |number| &self.different[number]))
    }

    fn note(&mut self, states: Node, bits: &[(u64, u64)]) {
        let number = self.different.get_index_of(bits);
        let number = number.unwrap_or_else(|| self.different.insert_full(bits.into()).0);
        let place = states as usize;
        if self.of.len() <= place {
            self.of.resize(place + 1, UNKNOWN);
        }
        self.of[place] = number as u32;
    }

    pub(super) fn bytes(&self) -> usize {
        let each = self.different.last().map_or(0, |bits| size_of_val(&**bits)) + ENTRY;
        size_of_val(&*self.of) + self.different.len() * each
    }

    pub(super) fn retain(&mut self, live: &Live) {
        let mut moved = vec![UNKNOWN; self.different.len()];
        for (node, number) in (0..).zip(&mut self.of).filter(|(_, number)| **number != UNKNOWN) {
            if live.has(node) {
                moved[*number as usize] = 0;
            } else {
                *number = UNKNOWN;
            }
        }
        (0..).zip(moved.iter_mut().filter(|it| **it != UNKNOWN)).for_each(|(new, it)| *it = new);
        let mut each = moved.iter();
        self.different.retain(|_| each.next() != Some(&UNKNOWN));
        self.of.iter_mut().filter(|it| **it != UNKNOWN).for_each(|it| *it = moved[*it as usize]);
    }
}

fn place(message: MessageId) -> (usize, u64) {
    (message as usize / 64, 1 << (message % 64))
}

/// Records in `bits` that a message was sent in every state.
fn add(bits: &mut Vec<(u64, u64)>, message: MessageId) {
    let (word, bit) = place(message);
    if bits.len() <= word {
        bits.resize(word + 1, (0, 0));
    }
    bits[word].0 |= bit;
    bits[word].1 |= bit;
}

fn join(bits: &mut Vec<(u64, u64)>, other: &[(u64, u64)]) {
    if bits.len() < other.len() {
        bits.resize(other.len(), (0, 0));
    }
    for (word, (some, each)) in bits.iter_mut().enumerate() {
        let other = other.get(word).copied().unwrap_or_default();
        (*some, *each) = (*some | other.0, *each & other.1);
    }
}

impl<A: CheckableActor> Symbolic<'_, A> {
    /// Records which messages were sent in a set of states, and in each set below it in the diagram.
    pub(super) fn note_offers(&mut self, states: Node) {
        if self.offers.number(states).is_some() {
            return;
        }
        let outbox = self.diagram.variable(states).addressee().is_some();
        let (mut all, mut one) = (None, Vec::new());
        for place in 0..self.diagram.edges(states).len() {
            let (value, child) = self.diagram.edges(states)[place];
            self.note_offers(child);
            one.clear();
            one.extend_from_slice(self.offers.in_set(child).0);
            if outbox {
                self.universe.members(value).iter().for_each(|message| add(&mut one, *message));
            }
            match &mut all {
                None => all = Some(one.clone()),
                Some(all) => join(all, &one),
            }
        }
        self.offers.note(states, &all.unwrap_or_default());
    }
}
