//! Explicit-state search: visits the reachable states one by one, in breadth-first layers. Each state is packed into
//! one machine word.
//!
//! The results of handlers are stored in tables, so computing a successor usually takes only a table look-up and a few
//! bit operations. Threads expand the states of a layer in several **passes**. If a thread needs a missing table entry,
//! the thread notes the gap and puts the state aside. Between two passes, a single thread fills the gaps in a fixed
//! order, so the result does not depend on timing.
//!
//! The module `states` defines the machine words, and the set of visited states.

pub mod states;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;
use stateright::actor::Actor;

use self::states::{Batches, Layout, Store, Word};
use super::local_states::{Gap, LocalStateId, LocalStates, State};
use super::observe::{FactsId, Judged, Lookup, Monitor, NO_FACTS, Observer, Scope, StepFacts};
use super::run::{LocalConfiguration, Run, run_through};
use super::symmetry::{Group, Images, Symmetry};
use super::universe::{CheckableActor, Universe, UniverseError};

/// The number of states that a thread takes from the layer in one go.
const CHUNK: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    Exhausted,
    /// The search stops because an observer found something in the last layer.
    Found,
}

#[derive(Clone, Debug)]
pub struct Explored {
    pub exhausted: bool,
    pub states: usize,
    /// The number of steps from the visited states, including steps that lead to known states.
    pub steps: u64,
    /// The number of steps that add facts for the observers of steps. All other steps are stutters (steps without new
    /// facts), in which observers cannot find anything.
    pub judged: u64,
    /// The number of visited states together with all their images under symmetry.
    pub with_images: u64,
    /// The number of steps from the start to the most distant state.
    pub depth: usize,
    pub found: Vec<Option<Run>>,
}

/// The reason why a search ended early.
#[derive(Debug)]
enum Stop {
    Universe(UniverseError),
    /// The search ended because a state needs this number of bits, which is more than a machine word has.
    TooWide(u32),
}

/// Visits all reachable states, and packs each state into the shortest machine word that is long enough. Each monitor
/// counts the states or steps that it has judged.
pub fn explore<A: CheckableActor, O: Observer<A>>(
    universe: &mut Universe<A>,
    watches: &mut [Monitor<A, O>],
    until: Until,
    progress: impl FnMut(usize),
) -> Result<Explored, UniverseError> {
    explore_up_to(universe, watches, None, until, progress)
}

/// Visits all reachable states, but only one of several symmetric states. If permutations of actors map several states
/// to one another, the search visits only the state with the lowest machine word.
pub fn explore_up_to<A: CheckableActor, O: Observer<A>>(
    universe: &mut Universe<A>,
    watches: &mut [Monitor<A, O>],
    symmetry: Option<&dyn Symmetry<A>>,
    until: Until,
    mut progress: impl FnMut(usize),
) -> Result<Explored, UniverseError> {
    let mut local_states = LocalStates::new(universe.actors().len());
    let short = Search::<A, O, u64>::new(universe, watches, symmetry, &mut local_states);
    match short.run(until, &mut progress) {
        Err(Stop::Universe(error)) => return Err(error),
        Ok(explored) => return Ok(explored),
        Err(Stop::TooWide(_)) => {}
    }
    let long = Search::<A, O, u128>::new(universe, watches, symmetry, &mut local_states);
    long.run(until, &mut progress).map_err(|stop| match stop {
        Stop::Universe(error) => error,
        Stop::TooWide(bits) => UniverseError::TooWide { bits, most: <u128 as Word>::BITS },
    })
}

/// A layer: all states at the same distance from the start, split into pieces for the threads.
type Layer<W> = Vec<Vec<W>>;

struct Search<'u, A: Actor, O: Observer<A>, W> {
    universe: &'u mut Universe<A>,
    watches: &'u mut [Monitor<A, O>],
    local_states: &'u mut LocalStates,
    /// The facts of each local configuration, indexed by observer, actor and local configuration.
    facts: Vec<Vec<Vec<FactsId>>>,
    /// For each actor and local configuration, the id of the combined facts for all observers of steps.
    views: Vec<Vec<ViewId>>,
    different_views: IndexSet<Box<[FactsId]>, FxBuildHasher>,
    layout: Layout,
    store: Store<W>,
    layers: Vec<Layer<W>>,
    group: Option<Group<'u, A>>,
    images: Images,
}

impl<'u, A: CheckableActor, O: Observer<A>, W: Word> Search<'u, A, O, W> {
    fn new(
        universe: &'u mut Universe<A>,
        watches: &'u mut [Monitor<A, O>],
        symmetry: Option<&'u dyn Symmetry<A>>,
        local_states: &'u mut LocalStates,
    ) -> Self {
        let actors = universe.actors().len();
        let facts = watches.iter().map(|_| vec![Vec::new(); actors]).collect();
        let layout = Layout::new((0..actors).map(|_| 1));
        let (store, layers) = (Store::new(), Vec::new());
        let group = symmetry.map(Group::new);
        let images = Images::new(group.as_ref(), actors);
        let (views, different_views) = (vec![Vec::new(); actors], IndexSet::default());
        Search {
            universe,
            watches,
            local_states,
            facts,
            views,
            different_views,
            layout,
            store,
            layers,
            group,
            images,
        }
    }

    fn run(mut self, until: Until, progress: &mut dyn FnMut(usize)) -> Result<Explored, Stop> {
        self.start()?;
        let mut found = vec![None; self.watches.len()];
        let mut counts = Counts::default();
        let mut looked = vec![0; self.watches.len()];
        let exhausted = loop {
            let layer = self.store.take_fresh();
            if layer.is_empty() {
                break true;
            }
            self.layers.push(layer);
            let (expanded, new) = self.expand_layer(&mut looked)?;
            counts = counts.and(expanded);
            for (found, new) in found.iter_mut().zip(new) {
                if found.is_none() {
                    *found = new.map(|place| (self.layers.len() - 1, place));
                }
            }
            progress(self.store.len());
            if until == Until::Found && found.iter().any(Option::is_some) {
                break false;
            }
        };
        self.watches.iter_mut().zip(looked).for_each(|(watch, looked)| watch.look(looked));
        let runs = found
            .into_iter()
            .map(|found| found.map(|(depth, place)| self.run_to(depth, place)).transpose());
        let found = runs.collect::<Result<Vec<_>, _>>().map_err(Stop::Universe)?;
        Ok(Explored {
            exhausted,
            states: self.layers.iter().flatten().map(Vec::len).sum(),
            steps: counts.steps,
            judged: counts.judged,
            with_images: counts.with_images,
            depth: self.layers.len() - 1,
            found,
        })
    }

    fn start(&mut self) -> Result<(), Stop> {
        let starts = self.local_states.starts(self.universe);
        self.note_images();
        self.note_facts();
        self.make_room()?;
        let mut batches = Batches::new();
        for (state, _) in starts {
            let word = self.images.lowest(&self.layout, self.layout.pack(&state)).0;
            self.store.add(word, &mut batches);
        }
        self.store.flush(&mut batches);
        Ok(())
    }

    /// Expands the last layer, repeats passes until no table entry is missing, and returns the counts. For each
    /// observer with a finding, the function also returns the state or step of the finding. The function counts in
    /// `looked` how many states or steps each observer judged.
    fn expand_layer(&mut self, looked: &mut [u64]) -> Result<(Counts, Found<State>), Stop> {
        let layer = self.layers.len() - 1;
        let mut pass = self.pass(&self.layers[layer]);
        let mut found = vec![None; self.watches.len()];
        let mut counts = Counts::default();
        loop {
            counts = counts.and(pass.counts);
            add(looked, &pass.looked);
            for (found, new) in found.iter_mut().zip(&pass.found) {
                let place = |(word, edge)| (self.layout.state(word), edge);
                *found = found.take().or_else(|| new.map(place));
            }
            if pass.again.is_empty() {
                return Ok((counts, found));
            }
            for gap in pass.gaps {
                self.local_states.fill(self.universe, gap);
            }
            for (watch, one, two) in pass.unions {
                let union = self.watches[watch].union(one, two);
                // Most unions are whole states, which would otherwise need one more pass.
                self.watches[watch].judged(union);
            }
            for (watch, facts) in pass.sets {
                self.watches[watch].judged(facts);
            }
            for (watch, step) in pass.verdicts {
                self.watches[watch].judged_step(step);
            }
            self.note_images();
            self.universe.healthy().map_err(Stop::Universe)?;
            self.note_facts();
            let old = self.layout.clone();
            let again = if self.make_room()? { self.repack(&old, pass.again) } else { pass.again };
            pass = self.pass(&vec![again]);
        }
    }

    fn note_images(&mut self) {
        if let Some(group) = &mut self.group {
            self.images.complete(self.universe, self.local_states, group);
        }
    }

    fn note_facts(&mut self) {
        for (watch, facts) in self.watches.iter_mut().zip(&mut self.facts) {
            for (actor, facts) in facts.iter_mut().enumerate() {
                for id in facts.len()..self.local_states.len(actor) {
                    let local_state = self.local_states.get(actor, id as LocalStateId);
                    facts.push(watch.local_state(self.universe, actor, local_state));
                    watch.judged(facts[id]);
                }
            }
        }
        let at_steps: Vec<usize> =
            (0..self.watches.len()).filter(|watch| self.looks_at_steps(*watch)).collect();
        for (actor, views) in self.views.iter_mut().enumerate() {
            for id in views.len()..self.local_states.len(actor) {
                let view = at_steps.iter().map(|watch| self.facts[*watch][actor][id]).collect();
                views.push(self.different_views.insert_full(view).0 as ViewId);
            }
        }
    }

    fn looks_at_steps(&self, watch: usize) -> bool {
        self.watches[watch].observer().looks_at() == Scope::Steps
    }

    /// Widens the bit fields of the machine words if an actor has more local configurations than its field can hold.
    /// Returns true if any bit field was widened.
    fn make_room(&mut self) -> Result<bool, Stop> {
        let actors = self.universe.actors().len();
        if self.layout.bits() > W::BITS {
            return Err(Stop::TooWide(self.layout.bits()));
        }
        if self.layout.holds((0..actors).map(|actor| self.local_states.len(actor))) {
            return Ok(false);
        }
        let wider = Layout::new((0..actors).map(|actor| self.local_states.len(actor)));
        if wider.bits() > W::BITS {
            return Err(Stop::TooWide(wider.bits()));
        }
        let old = std::mem::replace(&mut self.layout, wider);
        let fresh = self.store.take_fresh();
        self.store = Store::new();
        let layers = std::mem::take(&mut self.layers);
        let repack = |layer: Layer<W>| layer.into_iter().map(|p| self.repack(&old, p)).collect();
        let layers: Vec<Layer<W>> = layers.into_iter().map(repack).collect();
        let fresh: Layer<W> = repack(fresh);
        let mut batches = Batches::new();
        let known = layers.iter().flatten().flatten();
        known.for_each(|word| self.store.add(*word, &mut batches));
        self.store.flush(&mut batches);
        drop(self.store.take_fresh());
        fresh.iter().flatten().for_each(|word| self.store.add(*word, &mut batches));
        self.store.flush(&mut batches);
        self.layers = layers;
        Ok(true)
    }

    fn repack(&self, old: &Layout, mut piece: Vec<W>) -> Vec<W> {
        let mut state = Vec::new();
        for word in &mut piece {
            old.unpack(*word, &mut state);
            *word = self.layout.pack(&state);
        }
        piece
    }

    fn pass(&self, states: &Layer<W>) -> Pass<W> {
        let chunks: Vec<&[W]> = states.iter().flat_map(|piece| piece.chunks(CHUNK)).collect();
        let processors = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let judges = (0..self.watches.len()).any(|watch| self.looks_at_steps(watch));
        let reader = Reader {
            local_states: &*self.local_states,
            facts: &self.facts,
            views: judges.then_some(&*self.views),
            layout: &self.layout,
            images: &self.images,
            store: &self.store,
            budget: self.universe.crash_budget(),
        };
        let watches: Vec<_> = self.watches.iter().map(Monitor::lookup).collect();
        let next = AtomicUsize::new(0);
        let work = || {
            let mut pass = Pass::new(watches.len());
            let mut batches = Batches::new();
            while let Some(chunk) = chunks.get(next.fetch_add(1, Ordering::Relaxed)) {
                chunk
                    .iter()
                    .for_each(|word| reader.expand(*word, &watches, &mut pass, &mut batches));
            }
            reader.store.flush(&mut batches);
            pass
        };
        if chunks.len() < 2 || processors < 2 {
            return work();
        }
        thread::scope(|scope| {
            let threads: Vec<_> = (0..processors).map(|_| scope.spawn(work)).collect();
            let passes = threads.into_iter().map(|thread| match thread.join() {
                Ok(pass) => pass,
                Err(panic) => std::panic::resume_unwind(panic),
            });
            passes.fold(Pass::new(watches.len()), Pass::and)
        })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    steps: u64,
    judged: u64,
    with_images: u64,
}

/// The place of a finding: a state, or a step from that state.
type Place<S> = (S, Option<Edge>);

/// For each observer, the place of its finding, or `None` if the observer has found nothing.
type Found<S> = Vec<Option<Place<S>>>;

/// A step from a known state: the acting actor, and the actor's new local configuration.
type Edge = (usize, LocalStateId);

impl Counts {
    fn and(self, other: Self) -> Self {
        Counts {
            steps: self.steps + other.steps,
            judged: self.judged + other.judged,
            with_images: self.with_images + other.with_images,
        }
    }
}

struct Pass<W> {
    /// A buffer for one state, which is reused to save allocations.
    state: Vec<LocalStateId>,
    /// A buffer for the steps from this state, which is reused to save allocations. The buffer contains only steps that
    /// add facts.
    edges: Vec<Edge>,
    counts: Counts,
    /// For each observer, the number of states or steps that the observer judged.
    looked: Vec<u64>,
    /// The number of judgements that each observer made in the current state. The number for the current state is added
    /// to `looked` once the state is fully expanded.
    looking: Vec<u64>,
    gaps: BTreeSet<Gap>,
    /// States that must be expanded again, because a table entry was missing the first time.
    again: Vec<W>,
    /// The finding of each observer; if there are several, the finding in the state with the lowest machine word.
    found: Found<W>,
    /// Pairs of sets of facts whose union is missing from the table.
    unions: BTreeSet<(usize, FactsId, FactsId)>,
    /// Sets of facts whose verdict is missing from the table.
    sets: BTreeSet<(usize, FactsId)>,
    /// Steps whose verdict is missing from the table.
    verdicts: BTreeSet<(usize, StepFacts)>,
}

/// The id of a local configuration's combined facts for all observers of steps.
type ViewId = u32;

struct Reader<'s, W> {
    local_states: &'s LocalStates,
    facts: &'s [Vec<Vec<FactsId>>],
    /// For each actor and local configuration, the id of the combined facts, or `None` if no observer judges steps.
    views: Option<&'s [Vec<ViewId>]>,
    layout: &'s Layout,
    images: &'s Images,
    store: &'s Store<W>,
    budget: u8,
}

impl<W: Word> Reader<'_, W> {
    fn expand(
        &self,
        word: W,
        watches: &[Lookup<'_>],
        pass: &mut Pass<W>,
        batches: &mut Batches<W>,
    ) {
        let mut state = std::mem::take(&mut pass.state);
        self.layout.unpack(word, &mut state);
        let mut complete = self.look(word, &state, watches, pass);
        let left = self.local_states.crashes_left(&state, self.budget).unwrap_or_default();
        // Most systems have no crashes. This check runs for every step, so it first tests whether crashes are possible
        // at all.
        let within =
            |actor, now, next| self.budget == 0 || self.local_states.within(left, actor, now, next);
        let mut edges = std::mem::take(&mut pass.edges);
        let mut steps = 0;
        self.local_states.successors(&state, |actor, list| match list {
            Err(gap) => {
                complete = false;
                pass.gaps.insert(gap);
            }
            Ok(next) => {
                let now = state[actor];
                let views = self.views.map(|views| &views[actor]);
                for id in next.iter().filter(|id| within(actor, now, **id)) {
                    steps += 1;
                    if views.is_some_and(|views| views[*id as usize] != views[now as usize]) {
                        edges.push((actor, *id));
                    }
                    let next = self.layout.replace(word, actor, now, *id);
                    self.store.add(self.images.lowest(self.layout, next).0, batches);
                }
            }
        });
        if !edges.is_empty() {
            complete &= self.judge(word, &state, &edges, watches, pass);
        }
        if complete {
            let with_images = self.images.lowest(self.layout, word).1;
            let judged = edges.len() as u64;
            pass.counts = pass.counts.and(Counts { steps, judged, with_images });
            add(&mut pass.looked, &pass.looking);
        } else {
            pass.again.push(word);
        }
        edges.clear();
        (pass.state, pass.edges) = (state, edges);
    }

    /// Lets every observer of states judge a state. Returns false if a table entry was missing.
    fn look(
        &self,
        word: W,
        state: &[LocalStateId],
        watches: &[Lookup<'_>],
        pass: &mut Pass<W>,
    ) -> bool {
        let mut complete = true;
        for (number, watch) in watches.iter().enumerate() {
            let judged = match watch.looks_at {
                Scope::Steps => Some(Judged::Nothing),
                Scope::EachActor => {
                    let mut each = self.facts[number].iter().zip(state);
                    each.try_fold(Judged::Nothing, |worst, (facts, id)| {
                        Some(worst.max(pass.judged(number, *watch, facts[*id as usize])?))
                    })
                }
                Scope::States => {
                    let all = self.all_facts(number, state, *watch, pass);
                    all.and_then(|all| pass.judged(number, *watch, all))
                }
            };
            complete &= judged.is_some();
            let judged = judged.unwrap_or(Judged::Nothing);
            pass.looking[number] = u64::from(judged.is_something());
            if judged.is_found() {
                pass.find(number, (word, None));
            }
        }
        complete
    }

    /// Lets every observer of steps judge the given steps, which all start from the same state. Returns false if a
    /// table entry was missing.
    fn judge(
        &self,
        word: W,
        state: &[LocalStateId],
        edges: &[Edge],
        watches: &[Lookup<'_>],
        pass: &mut Pass<W>,
    ) -> bool {
        let mut complete = true;
        let at_steps = |watch: &Lookup<'_>| watch.looks_at == Scope::Steps;
        for (number, watch) in watches.iter().enumerate().filter(|(_, watch)| at_steps(watch)) {
            let Some(all) = self.all_facts(number, state, *watch, pass) else {
                complete = false;
                continue;
            };
            let mut looking = 0;
            for (actor, next) in edges {
                let facts = &self.facts[number][*actor];
                let step = (all, facts[state[*actor] as usize], facts[*next as usize]);
                let Some(judged) = watch.judged_step(step) else {
                    pass.verdicts.insert((number, step));
                    complete = false;
                    continue;
                };
                looking += u64::from(judged.is_something());
                if judged.is_found() {
                    pass.find(number, (word, Some((*actor, *next))));
                }
            }
            pass.looking[number] = looking;
        }
        complete
    }

    /// Returns the facts of the whole state. If the union of two sets of facts is missing from the table, the function
    /// notes the gap and returns `None`.
    fn all_facts(
        &self,
        number: usize,
        state: &[LocalStateId],
        watch: Lookup<'_>,
        pass: &mut Pass<W>,
    ) -> Option<FactsId> {
        let mut each = self.facts[number].iter().zip(state);
        each.try_fold(NO_FACTS, |all, (facts, id)| {
            let more = facts[*id as usize];
            let union = watch.union(all, more);
            if union.is_none() {
                pass.unions.insert((number, all, more));
            }
            union
        })
    }
}

impl<W: Word> Pass<W> {
    fn new(watches: usize) -> Self {
        Pass {
            state: Vec::new(),
            edges: Vec::new(),
            counts: Counts::default(),
            looked: vec![0; watches],
            looking: vec![0; watches],
            gaps: BTreeSet::new(),
            again: Vec::new(),
            found: vec![None; watches],
            unions: BTreeSet::new(),
            sets: BTreeSet::new(),
            verdicts: BTreeSet::new(),
        }
    }

    /// Returns an observer's judgement of a set of facts. If it is missing from the table, notes the gap.
    fn judged(&mut self, number: usize, watch: Lookup<'_>, facts: FactsId) -> Option<Judged> {
        let judged = watch.judged(facts);
        if judged.is_none() {
            self.sets.insert((number, facts));
        }
        judged
    }

    fn find(&mut self, number: usize, place: Place<W>) {
        let found = &mut self.found[number];
        *found = Some(found.map_or(place, |other| other.min(place)));
    }

    fn and(mut self, other: Self) -> Self {
        self.counts = self.counts.and(other.counts);
        add(&mut self.looked, &other.looked);
        self.gaps.extend(other.gaps);
        self.again.extend(other.again);
        self.unions.extend(other.unions);
        self.sets.extend(other.sets);
        self.verdicts.extend(other.verdicts);
        for (number, place) in (0..).zip(other.found) {
            if let Some(place) = place {
                self.find(number, place);
            }
        }
        self
    }
}

fn add(sums: &mut [u64], more: &[u64]) {
    sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

impl<A: CheckableActor, O: Observer<A>, W: Word> Search<'_, A, O, W> {
    /// Finds a shortest run to a state of the layer at this depth. If a step is given, the run ends with this step. The
    /// search traces the run backwards, layer by layer. With symmetry reduction, the search then also traces the run
    /// forwards, and the run may end in a symmetric image of the given state and step.
    fn run_to(&mut self, depth: usize, (found, edge): Place<State>) -> Result<Run, UniverseError> {
        let mut words: Vec<W> = vec![self.layout.pack(&found)];
        for layer in self.layers[..depth].iter().rev() {
            let target = words[words.len() - 1];
            let leads = |word: &&W| self.leads_to(**word, target);
            let before = layer.iter().flatten().filter(leads).min().copied();
            words.push(before.ok_or(UniverseError::LostRun)?);
        }
        words.reverse();
        let states: Vec<State> = words.into_iter().map(|word| self.layout.state(word)).collect();
        let mut states = match self.group {
            Some(_) => self.walk_again(&states)?,
            None => states,
        };
        if let Some((actor, id)) = edge {
            let mut next = found.clone();
            next[actor] = id;
            let end = states.last().ok_or(UniverseError::LostRun)?;
            let next = self.images.along(&found, end, &next).ok_or(UniverseError::LostRun)?;
            states.push(next);
        }
        let in_full = |state: &State| {
            let each =
                |(actor, id): (usize, &LocalStateId)| self.local_states.get(actor, *id).clone();
            state.iter().enumerate().map(each).collect()
        };
        let states: Vec<Vec<LocalConfiguration>> = states.iter().map(in_full).collect();
        run_through(self.universe, &states)
    }

    /// Converts a sequence of symmetric images to the states of a real run, in which each state is a direct successor
    /// of the previous state.
    fn walk_again(&mut self, images: &[State]) -> Result<Vec<State>, UniverseError> {
        let mut states: Vec<State> = images.first().cloned().into_iter().collect();
        for target in images.iter().skip(1) {
            let Some(now) = states.last().cloned() else { break };
            let target = self.images.lowest_state(target);
            let successors = self.local_states.successors_of(self.universe, &now);
            self.note_images();
            let after = |(actor, id): (usize, LocalStateId)| {
                let mut next = now.clone();
                next[actor] = id;
                next
            };
            let mut all = successors.into_iter().map(after);
            let next = all.find(|next| self.images.lowest_state(next) == target);
            states.push(next.ok_or(UniverseError::LostRun)?);
        }
        Ok(states)
    }

    fn leads_to(&self, from: W, target: W) -> bool {
        let state = self.layout.state(from);
        let mut leads = false;
        self.local_states.successors(&state, |actor, list| {
            let into = |id: &LocalStateId| {
                let next = self.layout.replace(from, actor, state[actor], *id);
                self.images.lowest(&self.layout, next).0
            };
            leads |= list.unwrap_or_default().iter().any(|id| into(id) == target);
        });
        leads
    }
}
