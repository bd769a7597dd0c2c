//! A position in a run: the steps taken so far, and the steps that are possible next.
//!
//! A link names each step by its code, so it does not depend on the order in which the search found
//! states. If the protocol has changed since a link was made, the run stops at the first step of the link that is
//! no longer possible.
//!
//! The network of a system may deliver each message at any time, or never, so its states know no losses. But a link may
//! have a step that loses a message. Nobody hears that message from then on, until it is sent again.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use synod_checker::engine::replay::Replay;
use synod_checker::engine::run::{LocalConfiguration, Run, RunStep, cut, starts, stimuli};
use synod_checker::engine::universe::{Event, MessageId, Outcome, SetId, Stimulus, Universe};
use synod_paxos::{Members, Node};

use super::code::Spelling;
use super::{ExploreError, Place};
use crate::error::CheckError;
use crate::facts::Facts;
use crate::mutants::Mutant;
use crate::progress;
use crate::properties::Property;
use crate::property_observer::{PropertyObserver, RunJudge};
use crate::refinement::{STATES, steps_of};
use crate::system::{Effort, System};

pub struct Position {
    pub system: &'static System,
    pub fault: &'static Mutant,
    pub members: Members,
    pub universe: Universe<Node<&'static Mutant>>,
    /// The steps of the actors, without the losses.
    pub run: Run,
    pub losses: Vec<Loss>,
    /// The messages that were lost, and not sent again since.
    pub lost: BTreeSet<MessageId>,
    pub codes: Vec<String>,
    /// The number of steps that were left out: the first impossible step of the link, and all steps after it.
    pub left: usize,
    pub state: Vec<LocalConfiguration>,
    whole_codes: FxHashMap<(usize, Stimulus), String>,
}

#[derive(Clone, Copy)]
pub struct Loss {
    /// The number of the actors' steps before the loss.
    pub after: usize,
    pub message: MessageId,
}

/// What a property has seen on the way to a position.
pub struct Past {
    pub has_found: bool,
    pub remembered: Facts,
}

pub struct Possible {
    pub code: String,
    pub step: RunStep,
    pub event: Event<Node<&'static Mutant>>,
    /// False if the step changes nothing.
    pub matters: bool,
    after: LocalConfiguration,
    sent: SetId,
}

pub(super) fn codes(universe: &Universe<Node<&'static Mutant>>, run: &Run) -> Vec<String> {
    let cuts = run.starts.iter().enumerate().filter_map(|(actor, cut)| Some((actor, (*cut)?)));
    let starts = cuts.map(|(actor, cut)| code_of_start(actor, cut));
    let steps = run.steps.iter().map(|step| {
        let RunStep { actor, stimulus, cut } = *step;
        Spelling::Current.code(actor, &universe.describe(actor, stimulus), cut)
    });
    starts.chain(steps).collect()
}

/// The code of a loss is this letter, followed by the code of the delivery.
const LOSS: char = 'l';

/// The code of a crash in an actor's start begins with this letter.
pub(super) const START: char = 's';

fn code_of_start(actor: usize, cut: usize) -> String {
    format!("{START}{actor}x{cut}")
}

impl Position {
    fn start(system: &'static System, fault: &'static Mutant) -> Result<Self, ExploreError> {
        let (universe, members) = system.universe(&fault, fault.machine)?;
        let actors = universe.actors().len();
        let run = Run { starts: vec![None; actors], steps: Vec::new() };
        let mut start = Position {
            system,
            fault,
            members,
            universe,
            run,
            losses: Vec::new(),
            lost: BTreeSet::new(),
            codes: Vec::new(),
            left: 0,
            state: Vec::new(),
            whole_codes: FxHashMap::default(),
        };
        for actor in 0..actors {
            let whole =
                starts(&mut start.universe, actor).into_iter().find(|(_, cut)| cut.is_none());
            start.state.extend(whole.map(|(state, _)| state));
        }
        Ok(start)
    }

    /// Finds the position that a link describes. If a step of the link is not possible, the run stops before that step.
    pub fn of(place: &Place) -> Result<Self, ExploreError> {
        let mut position = Self::start(place.system()?, place.fault()?)?;
        let codes: Vec<&str> = place.codes().collect();
        for (done, code) in codes.iter().enumerate() {
            if !position.begin_with(code) && !position.lose(code) && !position.go(code) {
                position.left = codes.len() - done;
                break;
            }
        }
        position.universe.healthy().map_err(CheckError::from)?;
        Ok(position)
    }

    /// Returns the properties of the system, and that of the fault if it is one of progress.
    pub fn properties(&self) -> impl Iterator<Item = &'static Property> + use<> {
        let of_fault =
            progress::properties_of(self.system).find(|it| it.name == self.fault.property);
        self.system.properties().chain(of_fault)
    }

    /// Returns the other properties that `synod check` judges: those of `--refinement` and of `--progress`. The latter
    /// would take too long for the thousands of steps of the living cluster.
    pub fn properties_of_proofs(&self) -> Vec<&'static Property> {
        let mut all: Vec<_> = STATES.iter().chain(steps_of(self.system)).collect();
        if self.system.effort != Effort::Never {
            let of_progress = progress::properties_of(self.system);
            all.extend(of_progress.filter(|it| it.name != self.fault.property));
        }
        all
    }

    pub fn past(&self, property: &'static Property) -> Result<Past, CheckError> {
        let observer = PropertyObserver::new(property, &self.members, self.universe.actors());
        let mut judge = RunJudge::new(observer);
        let mut has_found = false;
        Replay::new(&self.universe, &self.run, |replay, happened, _| {
            has_found |= judge.judge(replay, happened.map(|(actor, ..)| actor)).is_found();
        })?;
        Ok(Past { has_found, remembered: judge.into_remembered() })
    }

    /// Returns the messages that the network can lose now, each with the code of that step.
    pub fn losable(&self) -> impl Iterator<Item = (MessageId, String)> {
        self.stimuli().into_iter().filter_map(|(actor, stimulus)| {
            let Stimulus::Hear(message) = stimulus else { return None };
            let delivery =
                Spelling::Current.code(actor, &self.universe.describe(actor, stimulus), None);
            Some((message, format!("{LOSS}{delivery}")))
        })
    }

    /// Loses a message, if this code stands for a loss that is possible. Returns false otherwise.
    fn lose(&mut self, code: &str) -> bool {
        if !code.starts_with(LOSS) {
            return false;
        }
        let Some((message, code)) = self.losable().find(|(_, other)| other == code) else {
            return false;
        };
        self.losses.push(Loss { after: self.run.steps.len(), message });
        self.lost.insert(message);
        self.codes.push(code);
        true
    }

    /// If this code stands for a crash during an actor's start, the function applies the crash and returns true. The
    /// function returns false if the code stands for something else, or if the crash is not possible.
    fn begin_with(&mut self, code: &str) -> bool {
        let numbers = code.strip_prefix(START).and_then(|rest| rest.split_once('x'));
        let meant = numbers.and_then(|(actor, cut)| actor.parse().ok().zip(cut.parse().ok()));
        let Some((actor, cut)) = meant else { return false };
        self.run.steps.is_empty() && self.losses.is_empty() && self.crash_in_start(actor, cut)
    }

    fn crash_in_start(&mut self, actor: usize, cut: usize) -> bool {
        let may_crash = self.crashes() < u32::from(self.universe.crash_budget());
        if self.run.starts.get(actor) != Some(&None) || !may_crash {
            return false;
        }
        let all = starts(&mut self.universe, actor);
        let Some((after, _)) = all.into_iter().find(|(_, other)| *other == Some(cut)) else {
            return false;
        };
        let own = self.run.starts.get_mut(actor).zip(self.state.get_mut(actor));
        own.into_iter().for_each(|(start, state)| (*start, *state) = (Some(cut), after.clone()));
        self.codes.push(code_of_start(actor, cut));
        true
    }

    fn go(&mut self, code: &str) -> bool {
        let is_meant = |Possible { code: current, step, event, .. }: &Possible| {
            current == code || Spelling::First.code(step.actor, event, step.cut) == code
        };
        // Most steps are whole, and then only one stimulus has to be tried.
        let whole = self.whole_step(code).map(|(actor, it)| self.possible_by(actor, it));
        let next = whole.into_iter().flatten().find(is_meant);
        let Some(next) = next.or_else(|| self.possible().into_iter().find(is_meant)) else {
            return false;
        };
        self.take(next);
        true
    }

    /// The actor and the stimulus of the step with this code, if no crash cuts it.
    fn whole_step(&mut self, code: &str) -> Option<(usize, Stimulus)> {
        let all = self.stimuli();
        let Position { universe, whole_codes, .. } = self;
        all.into_iter().find(|&(actor, it)| {
            let spell = || Spelling::Current.code(actor, &universe.describe(actor, it), None);
            whole_codes.entry((actor, it)).or_insert_with(spell) == code
        })
    }

    fn take(&mut self, next: Possible) {
        if let Some(state) = self.state.get_mut(next.step.actor) {
            *state = next.after;
        }
        self.lost.retain(|message| !self.universe.members(next.sent).contains(message));
        self.run.steps.push(next.step);
        self.codes.push(next.code);
    }

    fn crashes(&self) -> u32 {
        let each = self.state.iter().enumerate();
        each.map(|(actor, own)| u32::from(self.universe.crashes(actor, own.core))).sum()
    }

    /// All that may happen next, with the actor to which it happens.
    fn stimuli(&self) -> Vec<(usize, Stimulus)> {
        let of = |actor| {
            stimuli(&self.universe, self.state.iter(), actor).into_iter().map(move |it| (actor, it))
        };
        let is_lost =
            |it: &Stimulus| matches!(it, Stimulus::Hear(message) if self.lost.contains(message));
        (0..self.state.len()).flat_map(of).filter(|(_, it)| !is_lost(it)).collect()
    }

    pub fn possible(&mut self) -> Vec<Possible> {
        self.stimuli().into_iter().flat_map(|(actor, it)| self.possible_by(actor, it)).collect()
    }

    /// The steps that a stimulus may cause: the whole one, and those that a crash cuts.
    fn possible_by(&mut self, actor: usize, stimulus: Stimulus) -> Vec<Possible> {
        let Some(own) = self.state.get(actor).cloned() else { return Vec::new() };
        let (before, budget) = (self.crashes(), self.universe.crash_budget());
        let outcomes = self.universe.outcomes(actor, own.core, stimulus);
        let mut all = Vec::new();
        for (place, outcome) in outcomes.iter().enumerate() {
            let of_own = |core| u32::from(self.universe.crashes(actor, core));
            if before + of_own(outcome.core) - of_own(own.core) > u32::from(budget) {
                continue;
            }
            let after = own.follow(&mut self.universe, outcome.core, outcome.sent);
            let (cut, event) =
                (cut(place, outcomes.len()), self.universe.describe(actor, stimulus));
            let step = RunStep { actor, stimulus, cut };
            let resends =
                self.universe.members(outcome.sent).iter().any(|it| self.lost.contains(it));
            let matters = after != own || resends;
            let code = Spelling::Current.code(actor, &event, cut);
            all.push(Possible { code, step, event, matters, after, sent: outcome.sent });
        }
        all
    }

    /// Makes the current state the initial state for later searches. Before the first step, the function changes
    /// nothing, because actors may still crash during their start.
    pub fn search_from_here(&mut self) {
        if self.codes.is_empty() {
            return;
        }
        let mut starts = Vec::new();
        for own in self.state.clone() {
            let sets = own.sent.iter().flat_map(|set| self.universe.members(*set));
            let mut sent: Vec<MessageId> = sets.copied().collect();
            for message in sent.iter_mut().filter(|it| self.lost.contains(it)) {
                *message = self.universe.lost(*message);
            }
            starts.push(Outcome { core: own.core, sent: self.universe.set(sent) });
        }
        self.universe.begin_with(starts.into_iter());
    }
}
