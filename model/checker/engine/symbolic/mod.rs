//! Computes the set of all reachable states at once, using decision diagrams.
//!
//! Each actor has a block of variables: a core and, below the core, an outbox for each addressee. The value of an
//! outbox is the set of all messages sent to that addressee. A block affects the blocks below it only through the
//! messages that its actor has sent. The states of the lower blocks are computed *under an environment*, which stands
//! for the upper blocks. The environment consists of the messages that the upper blocks have sent to the lower blocks,
//! and of the number of crashes that are still allowed. A set of states of the lower blocks is **closed** under an
//! environment if no step of these blocks, and no delivery from the environment, leads to a state outside the set.
//! [`Symbolic::reach`] computes all reachable states by closing the set of initial states under the empty environment.
//!
//! The method for closing a set is saturation ("Saturation unbound", Ciardo, Marmorstein and Siminiceanu 2003), but
//! without a list of events. Once a message is sent, it counts as sent for ever. If a set is closed, the subset of its
//! states in which a certain message was sent is closed as well. Those states of the lower blocks in which a message
//! was sent need no further work when this message is delivered to an upper block. The search remembers which sets are
//! closed, and joins two of them by a plain union: each step begins in one state, so the union is closed too.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | environments; how sets are closed |
//! | `closure` | the check that no step leads out of a set |
//! | `moves` | one step, forwards and backwards, and the messages sent in the states of a set |
//! | `judge` | the states and steps in which an observer finds something, and shortest runs to them |
//! | `alone` | the steps of one actor, whatever the states of the others |
//! | `pairs` | the marks that some state has together |

mod alone;
mod closure;
mod judge;
mod moves;
mod pairs;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::thread;
use std::time::{Duration, Instant};

use indexmap::IndexSet;
use num_bigint::BigUint;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use stateright::actor::Actor;

pub use self::alone::Alone;
use self::closure::{Closure, Shared};
use self::moves::Offers;
pub use self::pairs::Marks;
use super::diagram::{Cache, Diagram, EMPTY, END, Node, Value, Variable};
use super::universe::{
    CheckableActor, MessageId, NOTHING, Outcome, SetId, Universe, UniverseError,
};
use super::weight::ENTRY;

/// An environment, which describes how the upper blocks affect a block and all blocks below it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Environment {
    /// The messages that the upper blocks have sent, by addressee. The set of messages is empty for addressees in the
    /// upper blocks.
    sent: Box<[SetId]>,
    budget: u8,
}

type EnvironmentId = u32;

/// The states that belong to one value of a core, while the diagram's node for this core is being built.
#[derive(Debug, Default)]
struct Slot {
    closed: Node,
    /// Sets of states that have not been added and closed yet.
    pending: Vec<Node>,
}

type Slots = BTreeMap<Value, Slot>;

/// A garbage collection starts after this many new edges, or after half of the living edges if that is more.
const COLLECT_AFTER: usize = 1 << 24;

pub type ProgressFn<'u> = &'u dyn Fn(&BigUint);

const REPORT_EVERY: Duration = Duration::from_secs(1);

pub type Progress<'p> = &'p mut dyn FnMut(BigUint);

pub struct Symbolic<'u, A: Actor> {
    universe: &'u mut Universe<A>,
    /// The actor to which each block belongs.
    order: Vec<usize>,
    /// The block that belongs to each actor.
    block: Vec<u8>,
    diagram: Diagram,
    environments: IndexSet<Environment, FxBuildHasher>,
    extended: FxHashMap<(EnvironmentId, usize, SetId), EnvironmentId>,
    below: FxHashMap<(EnvironmentId, u8, u8), EnvironmentId>,
    closed: FxHashMap<(Node, Node, EnvironmentId), Node>,
    /// Sets that are known to be closed under an environment.
    known_closed: FxHashSet<(Node, EnvironmentId)>,
    stepped: FxHashMap<(Node, EnvironmentId), Node>,
    filtered: Cache<(Node, MessageId)>,
    noted: Cache<(Node, SetId)>,
    offers: Offers,
    trimmed: Cache<(Node, u8)>,
    /// Unfinished nodes, which the garbage collection must keep together with everything below them.
    frames: Vec<Slots>,
    /// Sets in use, which the garbage collection must keep.
    kept: Vec<Node>,
    collect_after: usize,
    collect_at: usize,
    progress: Option<(ProgressFn<'u>, Instant)>,
}

impl<'u, A: CheckableActor> Symbolic<'u, A> {
    /// Creates the diagrams for a universe, with the blocks in the order of the actors, from the top down.
    pub fn new(universe: &'u mut Universe<A>) -> Self {
        let actors = universe.actors().len();
        Self::with_order(universe, (0..actors).collect())
    }

    /// Creates the diagrams for a universe, with the blocks in the given order. The order of the blocks affects only
    /// time and memory. Actors that receive messages from all other actors should be at the top.
    pub fn with_order(universe: &'u mut Universe<A>, order: Vec<usize>) -> Self {
        let mut block = vec![0; order.len()];
        (0..).zip(&order).for_each(|(place, actor)| block[*actor] = place);
        // Garbage counts towards a limit of memory, and must remain a small part of it.
        let collect_after = COLLECT_AFTER.min(universe.most_bytes() / 64);
        Symbolic {
            universe,
            order,
            block,
            diagram: Diagram::default(),
            environments: IndexSet::default(),
            extended: FxHashMap::default(),
            below: FxHashMap::default(),
            closed: FxHashMap::default(),
            known_closed: FxHashSet::default(),
            stepped: FxHashMap::default(),
            filtered: Cache::default(),
            noted: Cache::default(),
            offers: Offers::default(),
            trimmed: Cache::default(),
            frames: Vec::new(),
            kept: Vec::new(),
            collect_after,
            collect_at: collect_after,
            progress: None,
        }
    }

    /// Collects garbage all the time, so that small tests exercise it.
    pub fn collect_often(&mut self) {
        (self.collect_after, self.collect_at) = (1, 0);
    }

    /// Returns the set without one of its states, which the number picks.
    pub fn without_one(&mut self, states: Node, mut pick: usize) -> Node {
        let (mut node, mut path) = (states, Vec::new());
        while node != END {
            let edges = self.diagram.edges(node);
            let (value, child) = edges[pick % edges.len()];
            path.push((self.diagram.variable(node), value));
            (node, pick) = (child, pick / edges.len());
        }
        let above = |below, (variable, value)| self.diagram.node(variable, [(value, below)]);
        let one = path.into_iter().rev().fold(END, above);
        self.diagram.minus(states, one)
    }

    pub fn universe(&self) -> &Universe<A> {
        self.universe
    }

    pub fn diagram(&self) -> &Diagram {
        &self.diagram
    }

    pub fn count(&self, states: Node) -> BigUint {
        self.diagram.count([states])
    }

    pub fn report_to(&mut self, progress: ProgressFn<'u>) {
        self.progress = Some((progress, Instant::now() + REPORT_EVERY));
    }

    pub fn reach(&mut self) -> Result<Node, UniverseError> {
        let start = self.start();
        let nothing = self.nothing();
        let reach = self.close(EMPTY, start, nothing);
        self.universe.healthy()?;
        self.kept.push(reach);
        Ok(reach)
    }

    fn start(&mut self) -> Node {
        let mut below = END;
        for block in (0..self.order.len()).rev() {
            let mut start = EMPTY;
            for Outcome { core, sent } in self.universe.starts(self.order[block]).to_vec() {
                let noted = self.note(below, sent);
                let one = self.diagram.node(Variable::core(block as u8), vec![(core, noted)]);
                start = self.diagram.union(start, one);
            }
            below = start;
        }
        self.trim(below, self.universe.crash_budget())
    }

    /// Returns the empty environment: no message has been sent, and no crash has happened.
    fn nothing(&mut self) -> EnvironmentId {
        let sent = vec![NOTHING; self.order.len()].into();
        let budget = self.universe.crash_budget();
        self.environment(Environment { sent, budget })
    }

    fn environment(&mut self, environment: Environment) -> EnvironmentId {
        self.environments.insert_full(environment).0 as EnvironmentId
    }

    fn below_outbox(&mut self, env: EnvironmentId, outbox: Variable, sent: SetId) -> EnvironmentId {
        let goes_down = |to: &usize| self.block[*to] > outbox.block();
        let Some(to) = outbox.addressee().filter(goes_down) else { return env };
        if let Some(known) = self.extended.get(&(env, to, sent)) {
            return *known;
        }
        let mut environment = self.environments[env as usize].clone();
        environment.sent[to] = self.universe.union(environment.sent[to], sent);
        let extended = self.environment(environment);
        self.extended.insert((env, to, sent), extended);
        extended
    }

    fn below_core(&mut self, env: EnvironmentId, block: u8, crashes: u8) -> EnvironmentId {
        if let Some(known) = self.below.get(&(env, block, crashes)) {
            return *known;
        }
        let mut environment = self.environments[env as usize].clone();
        environment.sent[self.order[usize::from(block)]] = NOTHING;
        environment.budget -= crashes;
        let below = self.environment(environment);
        self.below.insert((env, block, crashes), below);
        below
    }

    /// Closes the union of the sets `old` and `add`, where `old` is already closed.
    fn close(&mut self, old: Node, add: Node, env: EnvironmentId) -> Node {
        if old == add || add == EMPTY {
            return old;
        }
        if add == END && old == EMPTY {
            return END;
        }
        if self.known_closed.contains(&(add, env)) {
            return self.join_closed(old, add, env);
        }
        if let Some(known) = self.closed.get(&(old, add, env)) {
            return *known;
        }
        self.kept.extend([old, add]);
        self.collect_garbage();
        let top = self.diagram.top(old, add);
        let closed = match top.addressee() {
            None => self.close_core(old, add, top, env),
            Some(_) => self.close_outbox(old, add, top, env),
        };
        self.kept.truncate(self.kept.len() - 2);
        self.closed.insert((old, add, env), closed);
        self.known_closed.insert((closed, env));
        closed
    }

    fn join_closed(&mut self, one: Node, two: Node, env: EnvironmentId) -> Node {
        let union = self.diagram.union(one, two);
        self.known_closed.insert((union, env));
        union
    }

    /// True if one of these messages goes to a block below that of its sender.
    fn goes_down(&self, sent: SetId) -> bool {
        self.universe.members(sent).iter().any(|message| {
            let (from, to, _) = self.universe.message(*message);
            self.block[to] > self.block[from]
        })
    }

    /// Closes the blocks below an outbox, separately for each value of the outbox. The outbox affects only the
    /// environment of the blocks below it.
    fn close_outbox(&mut self, old: Node, add: Node, top: Variable, env: EnvironmentId) -> Node {
        let before = self.kept.len();
        let mut edges = Vec::new();
        for (sent, old, add) in self.diagram.overlay(old, add, top) {
            let below = self.below_outbox(env, top, sent);
            let closed = self.close(old, add, below);
            self.kept.push(closed);
            edges.push((sent, closed));
        }
        self.kept.truncate(before);
        self.diagram.node(top, edges)
    }

    /// Closes an actor's block by following the actor's steps from core to core until there is no new state.
    fn close_core(&mut self, old: Node, add: Node, top: Variable, env: EnvironmentId) -> Node {
        let actor = self.order[usize::from(top.block())];
        let mut slots = Slots::new();
        for (core, closed) in self.diagram.edges(old) {
            slots.entry(*core).or_default().closed = *closed;
        }
        for (core, child) in self.diagram.edges(add) {
            slots.entry(*core).or_default().pending.push(*child);
        }
        let mut open: BTreeSet<Value> = self.diagram.edges(add).iter().map(|edge| edge.0).collect();
        self.frames.push(slots);
        // Cores get their numbers in the order of discovery, so later cores are unlikely to add states to the open core
        // with the lowest number.
        while let Some(core) = open.pop_first().filter(|_| self.has_room()) {
            let slot = self.slot(core);
            let (closed, pending) = (slot.closed, std::mem::take(&mut slot.pending));
            let crashes = self.universe.crashes(actor, core);
            let below = self.below_core(env, top.block(), crashes);
            let (ready, pending): (Vec<Node>, Vec<Node>) =
                pending.into_iter().partition(|set| self.known_closed.contains(&(*set, below)));
            let ready = self.diagram.union_all(ready);
            let pending = self.diagram.union_all(pending);
            let base = self.join_closed(closed, ready, below);
            let more = self.close(base, pending, below);
            if more == closed {
                continue;
            }
            self.slot(core).closed = more;
            self.report();
            for (outcome, states) in self.moves(actor, core, more, env) {
                if !self.has_room() {
                    break;
                }
                let states = self.note(states, outcome.sent);
                let after = self.universe.crashes(actor, outcome.core);
                if !self.goes_down(outcome.sent) && after >= crashes {
                    // The step took a closed part of a closed set, and gives the lower blocks nothing new to do.
                    let below = self.below_core(env, top.block(), after);
                    self.known_closed.insert((states, below));
                }
                let slot = self.slot(outcome.core);
                if slot.closed != states {
                    slot.pending.push(states);
                    open.insert(outcome.core);
                }
            }
        }
        let slots = self.frames.pop().into_iter().flatten();
        let edges = slots.map(|(core, slot)| (core, slot.closed));
        self.diagram.node(top, edges)
    }

    /// Reports the number of states found so far. States that are not closed yet are not counted.
    fn report(&mut self) {
        let (Some((progress, due)), [slots]) = (self.progress, &self.frames[..]) else { return };
        let now = Instant::now();
        if now >= due {
            progress(&self.diagram.count(slots.values().map(|slot| slot.closed)));
            // Counting walks the whole diagram, and must remain a small part of the work.
            let pause = REPORT_EVERY.max(now.elapsed() * 30);
            self.progress = Some((progress, Instant::now() + pause));
        }
    }

    /// Returns the slot for a core in the last entry of `frames`, which is the node that is being built.
    fn slot(&mut self, core: Value) -> &mut Slot {
        let now = self.frames.len() - 1;
        self.frames[now].entry(core).or_default()
    }

    /// False if the search must end, because it has used up its memory or an actor has failed.
    fn has_room(&mut self) -> bool {
        self.universe.has_room(self.own_bytes())
    }

    /// The estimated memory of the search and its universe.
    pub fn bytes(&self) -> usize {
        self.universe.bytes() + self.own_bytes()
    }

    fn own_bytes(&self) -> usize {
        let entries =
            self.closed.len() + self.known_closed.len() + self.stepped.len() + self.extended.len();
        let environments =
            self.environments.len() * (2 * ENTRY + self.order.len() * size_of::<SetId>());
        let slots = self.frames.iter().map(BTreeMap::len).sum::<usize>() * 4 * ENTRY;
        let caches = self.filtered.bytes() + self.noted.bytes() + self.trimmed.bytes();
        let sets = self.diagram.bytes() + self.offers.bytes();
        entries * ENTRY + environments + slots + caches + sets
    }

    fn collect_garbage(&mut self) {
        if self.diagram.stored_edges() < self.collect_at {
            return;
        }
        let slots = self.frames.iter().flat_map(BTreeMap::values);
        let slots = slots.flat_map(|slot| slot.pending.iter().copied().chain([slot.closed]));
        let roots: Vec<Node> = slots.chain(self.kept.iter().copied()).collect();
        let live = self.diagram.collect(roots);
        self.closed.retain(|key, result| [key.0, key.1, *result].iter().all(|n| live.has(*n)));
        self.known_closed.retain(|(set, _)| live.has(*set));
        self.stepped.retain(|key, result| live.has(key.0) && live.has(*result));
        self.filtered.retain(|key, result| live.has(key.0) && live.has(result));
        self.offers.retain(&live);
        self.noted.retain(|key, result| live.has(key.0) && live.has(result));
        self.trimmed.retain(|key, result| live.has(key.0) && live.has(result));
        let living = self.diagram.stored_edges();
        self.collect_at = living + self.collect_after.max(living / 2);
    }
}

/// A thread whose stack is deep enough for the diagrams of so many actors, even without optimisations. Operations
/// recurse once for each variable, and each actor may have an outbox for each actor.
pub fn deep_thread(actors: usize) -> thread::Builder {
    thread::Builder::new().stack_size((2 << 20) + actors * actors * 8192)
}

impl<A: CheckableActor> Symbolic<'_, A>
where
    Universe<A>: Sync,
{
    /// True if the set contains all initial states and all successors of its own states, and so every reachable state.
    /// A second thread begins the check. This thread joins it after the work `beside`, whose result is returned too.
    pub fn is_closed<T>(&mut self, states: Node, beside: impl FnOnce(&Self) -> T) -> (bool, T) {
        // The check takes over nothing that the search has worked out about sets, and needs the room.
        self.offers = Offers::default();
        (self.closed, self.known_closed, self.filtered, self.noted) = Default::default();
        self.diagram.shrink();
        let start = self.start();
        self.note_offers(states);
        let (first, second, shared) = (Closure::new(self), Closure::new(self), Shared::default());
        thread::scope(|scope| {
            let check = || second.holds(start, states, &shared);
            let second = deep_thread(self.order.len()).spawn_scoped(scope, check);
            let done = beside(self);
            let here = first.holds(start, states, &shared);
            // A thread that could not start has taken no work.
            let there = second.map_or(true, |it| it.join().unwrap_or(false));
            (here && there, done)
        })
    }
}
