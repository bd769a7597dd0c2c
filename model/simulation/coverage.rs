//! Measures coverage: the share of a system's states that the simulator's network and timers reach, compared with plain
//! random walks.
//!
//! Timed runs and random walks take steps of the same actors within the same bounds, but choose the next step
//! differently. A plain random walk takes any possible step, with no regard to time. With the simulator's timing, a
//! message arrives after a delay, and a timer fires when it is due.

use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use fastrand::Rng;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use serde::Serialize;
use synod_checker::engine::local_states::{LocalStateId, Start, State, Steps};
use synod_checker::engine::run::RunStep;
use synod_checker::engine::swarm::{CRASH_ONE_IN, any_step};
use synod_checker::engine::universe::{DiskModel, Stimulus, Universe};
use synod_paxos::{Node, Paxos};
use synod_systems::error::CheckError;
use synod_systems::system::System;

use super::cluster::environment::Time;
use super::cluster::links::Links;
use super::random::magnitude;
use super::scenario::hardware::{draw_network, draw_noise};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The simulator's network and timers decide which step of the run comes next.
    Timed,
    /// The next step of the run is chosen at random from all possible steps.
    Plain,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Part {
    pub states: usize,
    pub steps: usize,
}

/// A system of which the checker has visited every state.
pub struct Covered {
    universe: Universe<Node<Paxos>>,
    steps: Steps,
    starts: Vec<Start>,
    pub whole: Part,
}

#[derive(Debug)]
pub struct Runs {
    choice: Choice,
    random: Rng,
    states: FxHashSet<State>,
    steps: FxHashSet<u64>,
    pub took: Duration,
}

const LONGEST: usize = 400;

impl Covered {
    pub fn new(system: &'static System) -> Result<Self, CheckError> {
        let (mut universe, _) = system.universe(&Paxos, DiskModel::Sound)?;
        let mut steps = Steps::new(universe.actors().len());
        let starts = steps.starts(&mut universe);
        let (mut states, mut whole) = (FxHashSet::default(), Part::default());
        let mut open: Vec<State> = starts.iter().map(|(state, _)| state.clone()).collect();
        while let Some(state) = open.pop() {
            if !states.insert(state.clone()) {
                continue;
            }
            for (step, after) in steps.next(&mut universe, &state) {
                whole.steps += 1;
                let mut next = state.clone();
                next.get_mut(step.actor).into_iter().for_each(|it| *it = after);
                open.push(next);
            }
        }
        universe.healthy()?;
        whole.states = states.len();
        Ok(Covered { universe, steps, starts, whole })
    }

    /// Runs the system again and again until this much real time has passed.
    pub fn run(&mut self, runs: &mut Runs, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time {
            self.take_a_run(runs);
        }
        runs.took += began.elapsed();
    }

    pub fn take_a_run(&mut self, runs: &mut Runs) {
        let Some((mut state, _)) = runs.random.choice(&self.starts).cloned() else { return };
        let mut timing = Timing::new(&mut runs.random);
        for _ in 0..LONGEST {
            runs.states.insert(state.clone());
            let next = self.steps.next(&mut self.universe, &state);
            let chosen = match runs.choice {
                Choice::Plain => any_step(&mut runs.random, next),
                Choice::Timed => timing.choose(&self.universe, &mut runs.random, next),
            };
            let Some((step, after)) = chosen else { return };
            let RunStep { actor, stimulus, cut } = step;
            runs.steps.insert(FxBuildHasher.hash_one((&state, actor, stimulus, cut)));
            state.get_mut(actor).into_iter().for_each(|it| *it = after);
        }
    }
}

impl Runs {
    pub fn new(choice: Choice, seed: u64) -> Self {
        let (random, states) = (Rng::with_seed(seed), FxHashSet::default());
        Runs { choice, random, states, steps: FxHashSet::default(), took: Duration::ZERO }
    }

    pub fn reached(&self) -> Part {
        Part { states: self.states.len(), steps: self.steps.len() }
    }
}

struct Timing {
    links: Links,
    now: Time,
    /// The minimum and maximum timeout in this run, in milliseconds.
    timers: (u64, u64),
    due: FxHashMap<(usize, Stimulus), Time>,
}

impl Timing {
    fn new(random: &mut Rng) -> Self {
        let mut links = Links::new(draw_network(random), random.fork());
        links.noise = draw_noise(random);
        let least = magnitude(random, 1, 100);
        let timers = (least, magnitude(random, least, 20 * least));
        Timing { links, now: Time::ZERO, timers, due: FxHashMap::default() }
    }

    fn choose(
        &mut self,
        universe: &Universe<Node<Paxos>>,
        random: &mut Rng,
        next: Vec<(RunStep, LocalStateId)>,
    ) -> Option<(RunStep, LocalStateId)> {
        let time = |step: &RunStep| (step.actor, step.stimulus);
        // A timer gets a new time if it was set again, or if its actor restarted.
        let possible: FxHashSet<_> = next.iter().map(|(step, _)| time(step)).collect();
        let is_message = |stimulus: &Stimulus| matches!(stimulus, Stimulus::Hear(_));
        self.due.retain(|it, _| is_message(&it.1) || possible.contains(it));
        for (step, _) in &next {
            if !self.due.contains_key(&time(step)) {
                let at = self.now + self.after(universe, random, step);
                self.due.insert(time(step), at);
            }
        }
        let due = |(step, _): &(RunStep, LocalStateId)| self.due.get(&time(step)).copied();
        let first = next.iter().filter_map(due).min()?;
        let now = next.iter().filter(|it| due(it) == Some(first));
        let (cut, whole): (Vec<_>, Vec<_>) = now.copied().partition(|(step, _)| step.cut.is_some());
        let dies = whole.is_empty() || random.u32(..CRASH_ONE_IN) == 0 && !cut.is_empty();
        let chosen = random.choice(if dies { cut } else { whole })?;
        self.now = self.now.max(first);
        self.due.remove(&time(&chosen.0));
        if is_message(&chosen.0.stimulus) {
            // The actor may send the message again, so the message can also arrive again.
            let again = Duration::from_millis(magnitude(random, self.timers.0, self.timers.1));
            self.due.insert(time(&chosen.0), self.now + again);
        }
        Some(chosen)
    }

    /// Returns the delay between the moment when a step becomes possible and the step itself.
    fn after(
        &mut self,
        universe: &Universe<Node<Paxos>>,
        random: &mut Rng,
        step: &RunStep,
    ) -> Duration {
        let timer = Duration::from_millis(magnitude(random, self.timers.0, self.timers.1));
        match step.stimulus {
            Stimulus::Hear(message) => {
                let (from, to, _) = universe.message(message);
                // A lost message is sent again when a timer fires.
                let mut waited = Duration::ZERO;
                for _ in 0..10 {
                    match self.links.delays((from, to), 0).pop() {
                        Some(after) => return waited + after,
                        None => waited += timer,
                    }
                }
                waited
            }
            Stimulus::Fire(_) => timer,
            Stimulus::Crash => Duration::from_millis(magnitude(random, 1, 5_000)),
            Stimulus::Recover => Duration::from_millis(magnitude(random, 1, 500)),
        }
    }
}
