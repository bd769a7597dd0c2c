//! A position in a run: the steps taken so far, and the steps that are possible next.
//!
//! A link names each step by its [code](super::code), so it does not depend on the order in which the search found
//! states. If the protocol has changed since a link was made, the run stops at the first step of the link that is
//! no longer possible.

use rustc_hash::FxHashMap;

use super::code::Spelling;
use super::{ExploreError, Place};
use crate::model::checker::engine::run::{LocalConfiguration, Run, RunStep, cut, starts, stimuli};
use crate::model::checker::engine::universe::{Event, Outcome, Stimulus, Universe};
use crate::model::paxos::error::CheckError;
use crate::model::paxos::mutants::Mutant;
use crate::model::paxos::properties::{Property, property};
use crate::model::paxos::system::System;
use crate::paxos::{Members, Node};

pub(super) struct Position {
    pub system: &'static System,
    pub fault: &'static Mutant,
    pub members: Members,
    pub universe: Universe<Node<&'static Mutant>>,
    pub run: Run,
    pub codes: Vec<String>,
    /// The number of steps that were left out: the first impossible step of the link, and all steps after it.
    pub left: usize,
    pub state: Vec<LocalConfiguration>,
    whole_codes: FxHashMap<(usize, Stimulus), String>,
}

pub(super) struct Possible {
    pub code: String,
    pub step: RunStep,
    pub event: Event<Node<&'static Mutant>>,
    /// False if the step changes nothing.
    pub matters: bool,
    after: LocalConfiguration,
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

fn code_of_start(actor: usize, cut: usize) -> String {
    format!("s{actor}x{cut}")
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
            if !position.begin_with(code) && !position.go(code) {
                position.left = codes.len() - done;
                break;
            }
        }
        position.universe.healthy().map_err(CheckError::from)?;
        Ok(position)
    }

    /// Returns the properties of the system, and that of the fault if it is one of progress.
    pub fn properties(&self) -> impl Iterator<Item = &'static Property> + use<> {
        let of_fault = property(self.fault.property).filter(|it| it.is_of_progress());
        self.system.properties().chain(of_fault)
    }

    /// If this code stands for a crash during an actor's start, the function applies the crash and returns true. The
    /// function returns false if the code stands for something else, or if the crash is not possible.
    fn begin_with(&mut self, code: &str) -> bool {
        let numbers = code.strip_prefix('s').and_then(|rest| rest.split_once('x'));
        let meant = numbers.and_then(|(actor, cut)| actor.parse().ok().zip(cut.parse().ok()));
        let Some((actor, cut)) = meant.filter(|_| self.run.steps.is_empty()) else { return false };
        self.crash_in_start(actor, cut)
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
        (0..self.state.len()).flat_map(of).collect()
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
            let (step, matters) = (RunStep { actor, stimulus, cut }, after != own);
            let code = Spelling::Current.code(actor, &event, cut);
            all.push(Possible { code, step, event, matters, after });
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
            let sent = own.sent.iter().fold(0, |all, more| self.universe.union(all, *more));
            starts.push(Outcome { core: own.core, sent });
        }
        self.universe.begin_with(starts.into_iter());
    }
}
