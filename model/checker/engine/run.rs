//! A run is a sequence of steps, and each step has an actor and a stimulus.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash};

use rustc_hash::FxBuildHasher;

use super::universe::{
    CheckableActor, CoreId, NOTHING, Outcome, SetId, Stimulus, Universe, UniverseError,
};

/// The local configuration of one actor: its core, and the messages that the actor has sent to each addressee.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LocalConfiguration {
    pub core: CoreId,
    pub sent: Box<[SetId]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunStep {
    pub actor: usize,
    pub stimulus: Stimulus,
    /// The number of commands that the actor performed before it crashed within the step; `None` if the actor did not
    /// crash.
    pub cut: Option<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// For each actor, the number of commands that it performed before it crashed during its start; `None` if it did
    /// not crash.
    pub starts: Vec<Option<usize>>,
    pub steps: Vec<RunStep>,
}

impl Run {
    /// Returns this run, followed by more steps.
    pub fn then(&self, more: &[RunStep]) -> Run {
        Run { starts: self.starts.clone(), steps: [&self.steps, more].concat() }
    }
}

impl LocalConfiguration {
    /// Creates a local configuration with this core, and without any sent messages.
    pub fn silent(core: CoreId, actors: usize) -> Self {
        LocalConfiguration { core, sent: vec![NOTHING; actors].into() }
    }

    /// Returns the actor's next local configuration, which has the given core, and contains the messages in `more`
    /// besides all messages sent before.
    pub fn follow<A: CheckableActor>(
        &self,
        universe: &mut Universe<A>,
        core: CoreId,
        more: SetId,
    ) -> Self {
        let mut sent = self.sent.clone();
        for (to, more) in universe.by_addressee(more).collect::<Vec<_>>() {
            sent[to] = universe.union(sent[to], more);
        }
        LocalConfiguration { core, sent }
    }

    /// A hash that depends only on the content of the local configuration, not on the ids in this universe.
    pub fn fingerprint<A: CheckableActor>(&self, universe: &Universe<A>, actor: usize) -> u64 {
        let (state, storage) = universe.view(actor, self.core);
        let timers = universe.timers(actor, self.core).map(|timer| FxBuildHasher.hash_one(timer));
        let timers: BTreeSet<u64> = timers.collect();
        let crashes = universe.crashes(actor, self.core);
        let sent = self.sent.iter().flat_map(|set| universe.members(*set));
        let sent = sent.map(|message| FxBuildHasher.hash_one(universe.message(*message)));
        let sent: BTreeSet<u64> = sent.collect();
        let replaced = universe.replaced(actor, self.core);
        FxBuildHasher.hash_one((actor, state, timers, storage, replaced, crashes, sent))
    }
}

/// Returns the initial local configurations of an actor. The number next to each local configuration says how many
/// commands the actor performed before it crashed during its start, and is `None` if it did not crash.
pub fn starts<A: CheckableActor>(
    universe: &mut Universe<A>,
    actor: usize,
) -> Vec<(LocalConfiguration, Option<usize>)> {
    let outcomes = universe.starts(actor).to_vec();
    let nothing = LocalConfiguration::silent(0, universe.actors().len());
    let each = |(place, outcome): (usize, &Outcome)| {
        (nothing.follow(universe, outcome.core, outcome.sent), cut(place, outcomes.len()))
    };
    outcomes.iter().enumerate().map(each).collect()
}

pub fn stimuli<'s, A: CheckableActor>(
    universe: &Universe<A>,
    state: impl Iterator<Item = &'s LocalConfiguration> + Clone,
    actor: usize,
) -> Vec<Stimulus> {
    let offered = state.clone().flat_map(|other| universe.members(other.sent[actor]));
    let own = state.skip(actor).take(1).flat_map(|own| universe.own_stimuli(actor, own.core));
    own.chain(offered.copied().map(Stimulus::Hear)).collect()
}

/// Finds the step by which this actor reaches the local configuration `after`, if there is such a step.
pub fn step_between<A: CheckableActor>(
    universe: &mut Universe<A>,
    before: &[LocalConfiguration],
    actor: usize,
    after: &LocalConfiguration,
) -> Option<RunStep> {
    let now = &before[actor];
    stimuli(universe, before.iter(), actor).into_iter().find_map(|stimulus| {
        let outcomes = universe.outcomes(actor, now.core, stimulus);
        let place = outcomes
            .iter()
            .position(|outcome| now.follow(universe, outcome.core, outcome.sent) == *after)?;
        Some(RunStep { actor, stimulus, cut: cut(place, outcomes.len()) })
    })
}

/// For one outcome of a step, returns the number of commands that the actor performs before it crashes. The result is
/// `None` for the last outcome, in which the actor does not crash.
pub fn cut(outcome: usize, outcomes: usize) -> Option<usize> {
    (outcome + 1 < outcomes).then_some(outcome + 1)
}

/// For each actor in an initial state, returns the number of commands that the actor performed before it crashed during
/// its start, or `None` if it did not crash.
pub(super) fn cuts_of_start<A: CheckableActor>(
    universe: &mut Universe<A>,
    state: &[LocalConfiguration],
) -> Result<Vec<Option<usize>>, UniverseError> {
    let cut = |(actor, local_state): (usize, &LocalConfiguration)| {
        let starts = starts(universe, actor).into_iter();
        let mut same = starts.filter(|(start, _)| start == local_state);
        same.next().map(|(_, cut)| cut).ok_or(UniverseError::LostRun)
    };
    state.iter().enumerate().map(cut).collect()
}

pub(super) fn run_through<A: CheckableActor>(
    universe: &mut Universe<A>,
    states: &[Vec<LocalConfiguration>],
) -> Result<Run, UniverseError> {
    let start = states.first().ok_or(UniverseError::LostRun)?;
    let starts = cuts_of_start(universe, start)?;
    let step = |pair: &[Vec<LocalConfiguration>]| {
        let moved = (0..pair[0].len()).find(|actor| pair[0][*actor] != pair[1][*actor]);
        let step = moved.and_then(|actor| step_between(universe, &pair[0], actor, &pair[1][actor]));
        step.ok_or(UniverseError::LostRun)
    };
    let steps = states.windows(2).map(step).collect::<Result<_, _>>()?;
    Ok(Run { starts, steps })
}
