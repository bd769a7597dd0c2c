//! Checks that no step leads out of a set of states, so that a fault of the search cannot hide a reachable state.
//!
//! The check uses neither the environments of the search nor its operations on sets. For each step, it walks down from
//! the states before the step and from the states after it, side by side. It only reads, so threads can share the work.
//!
//! One walk from the top checks each actor's own steps, and the messages from the blocks above it. Most of the work is
//! in the messages from below, because only some states have sent them. They are checked message by message: walks for
//! different messages share few results, so each thread can take the next message, and keep a cache of its own.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustc_hash::FxHashMap;
use stateright::actor::Actor;

use super::Symbolic;
use super::moves::{Offered, Offers};
use crate::engine::diagram::{Cache, Diagram, EMPTY, END, Node, Value, Variable};
use crate::engine::universe::{
    CheckableActor, CoreId, MessageId, NOTHING, Outcome, SetId, Universe,
};
use crate::engine::weight::Index;

/// A step as the variables below the actor's core see it. A field that no longer matters has the value that it has in
/// [`Step::NONE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Step {
    /// The message that must have been sent.
    needs: MessageId,
    /// The messages that the step sends.
    sends: SetId,
    /// The most crashes that the lower blocks may have had.
    budget: u8,
}

impl Step {
    const NONE: Step = Step { needs: MessageId::MAX, sends: NOTHING, budget: u8::MAX };
}

type ListId = u32;

/// For each block, its nodes that test the core, each with the crashes that the upper blocks have left.
type Cores = Vec<Vec<(Node, u8)>>;

/// The work that the threads of one check share.
#[derive(Default)]
pub(super) struct Shared {
    /// What the walk from the top has found; `None` if a step leads out.
    cores: OnceLock<Option<Cores>>,
    /// The first message that no thread has taken.
    next: AtomicUsize,
}

pub(super) struct Closure<'s, A: Actor> {
    universe: &'s Universe<A>,
    diagram: &'s Diagram,
    offers: &'s Offers,
    order: &'s [usize],
    block: &'s [u8],
    /// Sorted lists of messages that upper blocks have sent to lower blocks.
    lists: Index<Box<[MessageId]>>,
    /// A list with the messages of an outbox added.
    extended: FxHashMap<(ListId, SetId), ListId>,
    /// For two lists: what only the first has, and what either has.
    compared: FxHashMap<(ListId, ListId), (ListId, ListId)>,
    /// For each budget of crashes and each node: the messages from above for which it was checked, if it was visited.
    checked: Vec<Vec<Option<ListId>>>,
    /// The steps that are known to lead from a first set into a second one.
    inside: Cache<(Node, Node, Step)>,
}

impl<'s, A: CheckableActor> Closure<'s, A> {
    pub(super) fn new(symbolic: &'s Symbolic<'_, A>) -> Self {
        let Symbolic { universe, diagram, offers, order, block, .. } = symbolic;
        let (extended, compared, inside) = Default::default();
        let lists = [Box::default()].into_iter().collect();
        let checked = vec![Vec::new(); usize::from(universe.crash_budget()) + 1];
        Closure {
            universe,
            diagram,
            offers,
            order,
            block,
            lists,
            extended,
            compared,
            checked,
            inside,
        }
    }

    /// Takes work until none is left. If this returns true on all threads, `states` contains `start` and all its own
    /// successors. The offers of `states` must be noted.
    pub(super) fn holds(mut self, start: Node, states: Node, shared: &Shared) -> bool {
        let universe = self.universe;
        let cores = shared.cores.get_or_init(|| {
            let stays = self.leads_into(start, states, Step::NONE)
                && self.stays(states, 0, universe.crash_budget());
            stays.then(|| self.cores())
        });
        let Some(cores) = cores else { return false };
        let all: Vec<_> = self.order.iter().flat_map(|actor| universe.inbox(*actor)).collect();
        while let Some(message) = all.get(shared.next.fetch_add(1, Ordering::Relaxed)) {
            let block = self.block[universe.message(**message).1];
            if !self.delivers_within(&cores[usize::from(block)], **message) {
                return false;
            }
        }
        true
    }

    /// The nodes for cores that [`Closure::stays`] has visited.
    fn cores(&self) -> Cores {
        let mut cores = vec![Vec::new(); self.order.len()];
        for (budget, checked) in (0..=u8::MAX).zip(&self.checked) {
            for (node, _) in (0..).zip(checked).filter(|(_, above)| above.is_some()) {
                let top = self.diagram.variable(node);
                if top.addressee().is_none() {
                    cores[usize::from(top.block())].push((node, budget));
                }
            }
        }
        cores
    }

    /// True if these blocks stay within the states by their own steps, where `budget` crashes are allowed, and by the
    /// messages `above`, which the upper blocks have sent. Only what is new since the last visit is checked.
    fn stays(&mut self, states: Node, above: ListId, budget: u8) -> bool {
        let checked = &mut self.checked[usize::from(budget)];
        checked.resize(self.diagram.numbers(), None);
        let before = checked[states as usize];
        if states == END || before == Some(above) {
            return true;
        }
        let (new, all) = self.compare(above, before.unwrap_or(0));
        if before == Some(all) {
            return true;
        }
        self.checked[usize::from(budget)][states as usize] = Some(all);
        let (universe, top) = (self.universe, self.diagram.variable(states));
        let mut edges = self.diagram.edges(states).iter().copied();
        if let Some(to) = top.addressee() {
            let adds = before.is_none() && self.block[to] > top.block();
            return edges.all(|(sent, child)| {
                let above = if adds { self.extend(new, sent) } else { new };
                self.stays(child, above, budget)
            });
        }
        let actor = self.order[usize::from(top.block())];
        let (heard, rest): (Vec<_>, Vec<_>) =
            self.lists[new as usize].iter().partition(|it| universe.message(**it).1 == actor);
        let rest = self.list(rest);
        edges.all(|(core, child)| {
            let mut lands =
                |outcomes| self.lands(states, core, child, outcomes, Step::NONE.needs, budget);
            heard.iter().all(|message| lands(universe.known_hear(core, *message)))
                && (before.is_some() || lands(universe.known_alone(actor, core)))
                && budget
                    .checked_sub(self.crashes(top, core))
                    .is_some_and(|left| self.stays(child, rest, left))
        })
    }

    fn list(&mut self, mut messages: Vec<MessageId>) -> ListId {
        messages.sort_unstable();
        messages.dedup();
        self.lists.insert_full(messages.into()).0 as ListId
    }

    fn extend(&mut self, list: ListId, sent: SetId) -> ListId {
        if let Some(known) = self.extended.get(&(list, sent)) {
            return *known;
        }
        let more = self.list([&*self.lists[list as usize], self.universe.members(sent)].concat());
        self.extended.insert((list, sent), more);
        more
    }

    fn compare(&mut self, one: ListId, two: ListId) -> (ListId, ListId) {
        if let Some(known) = self.compared.get(&(one, two)) {
            return *known;
        }
        let (mut only, other) = (self.lists[one as usize].to_vec(), &self.lists[two as usize]);
        only.retain(|message| other.binary_search(message).is_err());
        let all = [&*only, other].concat();
        let both = (self.list(only), self.list(all));
        self.compared.insert((one, two), both);
        both
    }

    /// True if the addressee of a message stays within each of these sets, wherever the set itself has sent the
    /// message.
    fn delivers_within(&mut self, sets: &[(Node, u8)], message: MessageId) -> bool {
        let (universe, diagram, offers) = (self.universe, self.diagram, self.offers);
        let is_sent = |states| offers.in_set(states).of(message) != Offered::Nowhere;
        let mut known = FxHashMap::default();
        sets.iter().filter(|(states, _)| is_sent(*states)).all(|(states, budget)| {
            diagram.edges(*states).iter().all(|&(core, below)| {
                let outcomes =
                    *known.entry(core).or_insert_with(|| universe.known_hear(core, message));
                matches!(outcomes, Some([]))
                    || !is_sent(below)
                    || self.lands(*states, core, below, outcomes, message, *budget)
            })
        })
    }

    /// True if all these outcomes of a core are in the states. `None` is a step that the search has never tried.
    fn lands(
        &mut self,
        states: Node,
        core: CoreId,
        from: Node,
        outcomes: Option<&[Outcome]>,
        needs: MessageId,
        budget: u8,
    ) -> bool {
        let top = self.diagram.variable(states);
        let lands = |outcome: &Outcome| {
            let crashes = self.crashes(top, outcome.core);
            let Some(left) = budget.checked_sub(crashes) else { return true };
            let budget = if crashes > self.crashes(top, core) { left } else { Step::NONE.budget };
            let into = self.diagram.child(states, top, outcome.core);
            self.leads_into(from, into, Step { needs, sends: outcome.sent, budget })
        };
        outcomes.is_some_and(|outcomes| outcomes.iter().all(lands))
    }

    /// True if the step leads into `into` from each state of `from` in which it is possible.
    #[inline]
    fn leads_into(&mut self, from: Node, into: Node, mut step: Step) -> bool {
        if from == into && step.sends == NOTHING {
            return true;
        }
        if step.needs != Step::NONE.needs {
            match self.offers.in_set(from).of(step.needs) {
                Offered::Nowhere => return true,
                Offered::Everywhere => step.needs = Step::NONE.needs,
                Offered::Somewhere => {}
            }
        }
        // A look into the cache costs more than one edge does.
        if self.diagram.edges(from).len() == 1 {
            return self.edges_lead_into(from, into, step);
        }
        if self.inside.get((from, into, step)).is_some() {
            return true;
        }
        let is_inside = self.edges_lead_into(from, into, step);
        if is_inside {
            self.inside.put((from, into, step), END);
        }
        is_inside
    }

    fn edges_lead_into(&mut self, from: Node, into: Node, step: Step) -> bool {
        let mut top = self.diagram.top(from, into);
        let mut sent = NOTHING;
        let mut rest = step;
        if let Some((outbox, here, later)) = self.first_outbox(step.sends).filter(|it| it.0 <= top)
        {
            (top, sent, rest.sends) = (outbox, here, later);
        } else if from == END && self.diagram.variable(into) == self.diagram.variable(END) {
            return false;
        }
        let needed = step.needs != Step::NONE.needs && self.outbox(step.needs) == top;
        let mut edges = self.diagram.cursor_at(from, top);
        while let Some((value, child)) = self.diagram.next(&mut edges) {
            let mut rest = rest;
            if needed {
                if self.universe.members(value).binary_search(&step.needs).is_err() {
                    continue;
                }
                rest.needs = Step::NONE.needs;
            }
            if step.budget != Step::NONE.budget {
                let Some(left) = step.budget.checked_sub(self.crashes(top, value)) else {
                    continue;
                };
                rest.budget = left;
            }
            let after = self.universe.known_union(value, sent);
            let below = after.map_or(EMPTY, |after| self.diagram.child(into, top, after));
            if !self.leads_into(child, below, rest) {
                return false;
            }
        }
        true
    }

    fn outbox(&self, message: MessageId) -> Variable {
        let (from, to, _) = self.universe.message(message);
        Variable::outbox(self.block[from], to)
    }

    /// Splits messages into the topmost outbox, the messages for it, and all other messages.
    fn first_outbox(&self, sent: SetId) -> Option<(Variable, SetId, SetId)> {
        let (first, rest) = self.universe.first_addressee(sent)?;
        Some((self.outbox(self.universe.members(first)[0]), first, rest))
    }

    fn crashes(&self, variable: Variable, value: Value) -> u8 {
        if variable.addressee().is_some() || self.universe.crash_budget() == 0 {
            return 0;
        }
        self.universe.crashes(self.order[usize::from(variable.block())], value)
    }
}
