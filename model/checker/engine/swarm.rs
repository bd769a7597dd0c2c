//! Explores systems by random walks through their states. Random walks are for systems that are too large for an
//! exhaustive search. Random walks can find a fault, but never prove that there is no fault.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;
use stateright::actor::Actor;

use super::local_states::{LocalStateId, Start, State, Steps};
use super::observe::{FactsId, Monitor, Remember};
use super::run::{Run, RunStep};
use super::universe::{CheckableActor, Stimulus, Universe, UniverseError};

/// Which random walks to take. Each walk depends only on the seed and on the walk's own number, so several machines can
/// share the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Walks {
    pub seed: u64,
    pub walks: u64,
    /// The maximum number of steps of each walk.
    pub steps: usize,
    /// Which part of the walks to take: the number of this part (from 0), and the total number of parts. Walk number
    /// `k` belongs to part number `k` modulo the number of parts.
    pub part: (u64, u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swarmed {
    pub walks: u64,
    /// The number of steps of all walks together.
    pub steps: u64,
    /// The number of walks that ended early because no step was possible.
    pub ended: u64,
    /// The fingerprints of all distinct local configurations that the walks have reached.
    pub local_states: BTreeSet<u64>,
    /// For each observer, the number of the first walk in which the observer found something, and the run to that
    /// finding.
    pub found: Vec<Option<(u64, Run)>>,
}

pub fn swarm<A: CheckableActor, O: Remember<A>>(
    universe: &mut Universe<A>,
    watches: &mut [Monitor<A, O>],
    walks: Walks,
    mut progress: impl FnMut(u64),
) -> Result<Swarmed, UniverseError> {
    let mut steps = Steps::new(universe.actors().len());
    let starts = steps.starts(universe);
    let found = vec![None; watches.len()];
    let swarmed = Swarmed { found, ..Swarmed::default() };
    let visited = BTreeSet::new();
    let mut walker = Walker { universe, watches, starts, steps, visited, swarmed };
    let (part, parts) = walks.part;
    for walk in (0..walks.walks).filter(|walk| walk % parts.max(1) == part) {
        walker.walk(walk, walks);
        walker.universe.healthy()?;
        progress(walker.swarmed.steps);
    }
    walker.fingerprint();
    Ok(walker.swarmed)
}

/// When a walk can take both crashes and other steps, it chooses a crash once in this many steps on average. If crashes
/// were as likely as other steps, all crashes would come in the first few steps of a walk.
pub const CRASH_ONE_IN: u32 = 32;

/// The rarest timer is among the possible steps once in two to this power.
const RAREST: u32 = 8;

fn is_crash((step, _): &(RunStep, LocalStateId)) -> bool {
    step.cut.is_some() || step.stimulus == Stimulus::Crash
}

pub fn any_step(
    random: &mut fastrand::Rng,
    steps: Vec<(RunStep, LocalStateId)>,
) -> Option<(RunStep, LocalStateId)> {
    let (crashes, others): (Vec<_>, Vec<_>) = steps.into_iter().partition(is_crash);
    let crash = others.is_empty() || random.u32(..CRASH_ONE_IN) == 0;
    random.choice(if crash && !crashes.is_empty() { crashes } else { others })
}

struct Walker<'u, A: Actor, O: Remember<A>> {
    universe: &'u mut Universe<A>,
    watches: &'u mut [Monitor<A, O>],
    starts: Vec<Start>,
    steps: Steps,
    visited: BTreeSet<(usize, LocalStateId)>,
    swarmed: Swarmed,
}

struct Walk<F> {
    number: u64,
    state: State,
    run: Run,
    /// For each observer, the facts of the last state and the remembered facts.
    memories: Vec<(Option<FactsId>, BTreeSet<F>)>,
}

impl<A: CheckableActor, O: Remember<A>> Walker<'_, A, O> {
    fn walk(&mut self, number: u64, Walks { seed, steps, .. }: Walks) {
        let mut random = fastrand::Rng::with_seed(FxBuildHasher.hash_one((seed, number)));
        let Some((state, starts)) = self.start(&mut random) else { return };
        let memories = self.watches.iter().map(|_| (None, BTreeSet::new())).collect();
        let run = Run { starts, steps: Vec::new() };
        let mut walk = Walk { number, state, run, memories };
        self.swarmed.walks += 1;
        self.look(&mut walk);
        for _ in 0..steps {
            let mut next = self.steps.next(self.universe, &walk.state);
            // Sorts the steps by content, because their ids depend on earlier walks.
            next.sort_by_cached_key(|(RunStep { actor, stimulus, cut }, _)| {
                (*actor, self.universe.fingerprint(*actor, *stimulus), *cut)
            });
            if number % 2 == 1 {
                next = self.with_fewer_timeouts(next, (seed, number), &mut random);
            }
            let Some((step, after)) = any_step(&mut random, next) else {
                self.swarmed.ended += 1;
                break;
            };
            self.swarmed.steps += 1;
            walk.state[step.actor] = after;
            walk.run.steps.push(step);
            self.look(&mut walk);
        }
    }

    /// Where timers fire as often as messages arrive, leaders hardly ever finish anything. So in every second walk,
    /// each timer of each actor has a pace of its own, as in swarm testing (Groce et al., 2012).
    fn with_fewer_timeouts(
        &self,
        all: Vec<(RunStep, LocalStateId)>,
        walk: (u64, u64),
        random: &mut fastrand::Rng,
    ) -> Vec<(RunStep, LocalStateId)> {
        let mut fewer = all.clone();
        fewer.retain(|(RunStep { actor, stimulus, .. }, _)| {
            let timer = (walk, actor, self.universe.fingerprint(*actor, *stimulus));
            let pace = fastrand::Rng::with_seed(FxBuildHasher.hash_one(timer)).u32(..=RAREST);
            !matches!(stimulus, Stimulus::Fire(_)) || random.u32(..1 << pace) == 0
        });
        if fewer.iter().all(is_crash) { all } else { fewer }
    }

    /// Chooses an initial state. At least half of the walks begin in a state in which no actor has crashed during its
    /// start.
    fn start(&self, random: &mut fastrand::Rng) -> Option<Start> {
        let whole = |(_, cuts): &&Start| cuts.iter().all(Option::is_none);
        let start = self.starts.iter().find(whole).filter(|_| random.bool());
        start.or_else(|| random.choice(&self.starts)).cloned()
    }

    fn look(&mut self, walk: &mut Walk<O::Fact>) {
        self.visited.extend(walk.state.iter().copied().enumerate());
        let state = self.steps.in_full(&walk.state);
        for (number, watch) in self.watches.iter_mut().enumerate() {
            let (before, memory) = &mut walk.memories[number];
            if watch.observer().remembers() {
                let now = watch.facts(self.universe, &state);
                memory.extend(watch.news(*before, now, memory));
                *before = Some(now);
            }
            let found = &mut self.swarmed.found[number];
            if found.is_none() && watch.finds_with(self.universe, &state, memory) {
                *found = Some((walk.number, walk.run.clone()));
            }
        }
    }

    fn fingerprint(&mut self) {
        for (actor, id) in &self.visited {
            let local_state = self.steps.local_states().get(*actor, *id);
            self.swarmed.local_states.insert(local_state.fingerprint(self.universe, *actor));
        }
    }
}
