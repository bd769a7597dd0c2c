//! Assigns a small integer to each local configuration of an actor, and stores the successors of each local
//! configuration in tables.
//!
//! A local configuration is an actor's core together with every message that the actor has sent. Some names in the code
//! call a local configuration a *local state*. The result of a delivery depends on two integers: the receiver's local
//! configuration, and the set of messages from the sender to the receiver.
//!
//! [`LocalStates`] returns only the successors of a state, without the steps to them, and is fast. [`Steps`] also
//! returns the stimulus for each successor, for searches that need the stimulus.

use std::hash::Hash;

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::run::{LocalConfiguration, RunStep, cut, starts, stimuli};
use super::universe::{CheckableActor, NOTHING, Outcome, SetId, Stimulus, Universe};

/// The id of a local configuration. Each actor numbers its own local configurations from 0.
pub type LocalStateId = u32;

/// A state: a local configuration for each actor.
pub type State = Box<[LocalStateId]>;

/// An initial state, and for each actor the number of commands that it performed before it crashed during its start
/// (`None` if it did not crash).
pub type Start = (State, Vec<Option<usize>>);

/// The id of the set of messages from one sender to one receiver. Each receiver has its own numbering of message sets.
/// The empty set has id 0.
type MailId = u32;

/// The id of a list of local configurations. The empty list has id 0.
type ListId = u32;

const UNKNOWN: ListId = ListId::MAX;

type Index<T> = IndexSet<T, FxBuildHasher>;

/// An entry that the search needs to compute a state's successors, but that is missing from the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Gap {
    /// The missing entry is about this actor's timers, crashes and recovery.
    Alone(usize, LocalStateId),
    /// The missing entry is about the delivery of these messages to this actor.
    Hears(usize, LocalStateId, MailId),
}

#[derive(Default)]
struct Table {
    local_states: Index<LocalConfiguration>,
    crashes: Vec<u8>,
    /// The messages that the actor has sent, indexed by local configuration and addressee.
    sent: Vec<Box<[MailId]>>,
    mail: Index<SetId>,
    alone: Vec<ListId>,
    hears: Vec<Vec<ListId>>,
}

pub struct LocalStates {
    tables: Vec<Table>,
    lists: Index<Box<[LocalStateId]>>,
}

impl LocalStates {
    pub fn new(actors: usize) -> Self {
        let table = || Table { mail: [NOTHING].into_iter().collect(), ..Table::default() };
        let lists = [Box::default()].into_iter().collect();
        LocalStates { tables: (0..actors).map(|_| table()).collect(), lists }
    }

    pub fn len(&self, actor: usize) -> usize {
        self.tables[actor].local_states.len()
    }

    pub fn get(&self, actor: usize, id: LocalStateId) -> &LocalConfiguration {
        &self.tables[actor].local_states[id as usize]
    }

    pub fn crashes(&self, actor: usize, id: LocalStateId) -> u8 {
        self.tables[actor].crashes[id as usize]
    }

    /// Returns the number of crashes that are still allowed in this state, or `None` if the state exceeds the crash
    /// budget.
    pub fn crashes_left(&self, state: &[LocalStateId], budget: u8) -> Option<u8> {
        let each = |(actor, id): (usize, &LocalStateId)| self.crashes(actor, *id);
        state.iter().enumerate().map(each).try_fold(budget, u8::checked_sub)
    }

    /// True if at most `left` crashes are needed for the step between these local configurations.
    pub fn within(&self, left: u8, actor: usize, now: LocalStateId, next: LocalStateId) -> bool {
        self.crashes(actor, next) - self.crashes(actor, now) <= left
    }

    pub fn number<A: CheckableActor>(
        &mut self,
        universe: &Universe<A>,
        actor: usize,
        local_state: LocalConfiguration,
    ) -> LocalStateId {
        let (core, sent) = (local_state.core, local_state.sent.clone());
        let (number, new) = self.tables[actor].local_states.insert_full(local_state);
        if new {
            let to_mail =
                |(to, set): (usize, &SetId)| self.tables[to].mail.insert_full(*set).0 as MailId;
            let mail = sent.iter().enumerate().map(to_mail).collect();
            let table = &mut self.tables[actor];
            table.sent.push(mail);
            table.crashes.push(universe.crashes(actor, core));
            table.alone.push(UNKNOWN);
            table.hears.push(Vec::new());
        }
        number as LocalStateId
    }

    pub fn starts<A: CheckableActor>(&mut self, universe: &mut Universe<A>) -> Vec<Start> {
        let mut all: Vec<(Vec<LocalStateId>, Vec<Option<usize>>)> = vec![Default::default()];
        for actor in 0..universe.actors().len() {
            let mut more = Vec::new();
            for (local_state, cut) in starts(universe, actor) {
                let id = self.number(universe, actor, local_state);
                more.extend(all.iter().cloned().map(|(mut state, mut cuts)| {
                    state.push(id);
                    cuts.push(cut);
                    (state, cuts)
                }));
            }
            all = more;
        }
        let budget = universe.crash_budget();
        all.retain(|(state, _)| self.crashes_left(state, budget).is_some());
        all.into_iter().map(|(state, cuts)| (state.into(), cuts)).collect()
    }

    /// Calls `each` with the successors of each actor in this state. If a table entry is missing, the function calls
    /// `each` with a description of the gap instead of the successors.
    pub fn successors(
        &self,
        state: &[LocalStateId],
        mut each: impl FnMut(usize, Result<&[LocalStateId], Gap>),
    ) {
        for (actor, id) in state.iter().enumerate() {
            let table = &self.tables[actor];
            let alone = table.alone[*id as usize];
            each(actor, self.list(alone).ok_or(Gap::Alone(actor, *id)));
            let row = &table.hears[*id as usize];
            for (sender, other) in state.iter().enumerate() {
                let mail = self.tables[sender].sent[*other as usize][actor];
                if mail == 0 {
                    continue;
                }
                let list = row.get(mail as usize).copied().unwrap_or(UNKNOWN);
                each(actor, self.list(list).ok_or(Gap::Hears(actor, *id, mail)));
            }
        }
    }

    fn list(&self, list: ListId) -> Option<&[LocalStateId]> {
        (list != UNKNOWN).then(|| &*self.lists[list as usize])
    }

    /// All successors of this state, each given as an actor and its new local configuration.
    pub fn successors_of<A: CheckableActor>(
        &mut self,
        universe: &mut Universe<A>,
        state: &[LocalStateId],
    ) -> Vec<(usize, LocalStateId)> {
        loop {
            let (mut next, mut gaps) = (Vec::new(), Vec::new());
            self.successors(state, |actor, list| match list {
                Err(gap) => gaps.push(gap),
                Ok(list) => next.extend(list.iter().map(|id| (actor, *id))),
            });
            if gaps.is_empty() {
                return next;
            }
            gaps.into_iter().for_each(|gap| self.fill(universe, gap));
        }
    }

    pub fn fill<A: CheckableActor>(&mut self, universe: &mut Universe<A>, gap: Gap) {
        match gap {
            Gap::Alone(actor, id) => {
                let now = self.get(actor, id).clone();
                let outcomes = universe.alone(actor, now.core).to_vec();
                let list = self.follow(universe, actor, id, &now, outcomes);
                self.tables[actor].alone[id as usize] = list;
            }
            Gap::Hears(actor, id, mail) => {
                let now = self.get(actor, id).clone();
                let set = self.tables[actor].mail[mail as usize];
                let mut outcomes = Vec::new();
                for message in universe.members(set).to_vec() {
                    outcomes.extend_from_slice(universe.hear(now.core, message));
                }
                let list = self.follow(universe, actor, id, &now, outcomes);
                let row = &mut self.tables[actor].hears[id as usize];
                if row.len() <= mail as usize {
                    row.resize(mail as usize + 1, UNKNOWN);
                }
                row[mail as usize] = list;
            }
        }
    }

    fn follow<A: CheckableActor>(
        &mut self,
        universe: &mut Universe<A>,
        actor: usize,
        id: LocalStateId,
        now: &LocalConfiguration,
        outcomes: Vec<Outcome>,
    ) -> ListId {
        let mut next: Vec<LocalStateId> = Vec::with_capacity(outcomes.len());
        for Outcome { core, sent } in outcomes {
            let after = now.follow(universe, core, sent);
            next.push(self.number(universe, actor, after));
        }
        next.retain(|after| *after != id);
        next.sort_unstable();
        next.dedup();
        self.lists.insert_full(next.into()).0 as ListId
    }
}

pub struct Steps {
    local_states: LocalStates,
    outcomes: FxHashMap<(usize, LocalStateId, Stimulus), Box<[LocalStateId]>>,
}

impl Steps {
    pub fn new(actors: usize) -> Self {
        Steps { local_states: LocalStates::new(actors), outcomes: FxHashMap::default() }
    }

    pub fn local_states(&self) -> &LocalStates {
        &self.local_states
    }

    pub fn starts<A: CheckableActor>(&mut self, universe: &mut Universe<A>) -> Vec<Start> {
        self.local_states.starts(universe)
    }

    /// Returns the possible steps in this state. Each step comes with the new local configuration of the actor that
    /// takes the step. The result leaves out steps that change nothing.
    pub fn next<A: CheckableActor>(
        &mut self,
        universe: &mut Universe<A>,
        state: &[LocalStateId],
    ) -> Vec<(RunStep, LocalStateId)> {
        let mut steps = Vec::new();
        let left =
            self.local_states.crashes_left(state, universe.crash_budget()).unwrap_or_default();
        for (actor, id) in state.iter().copied().enumerate() {
            let all = state.iter().enumerate().map(|(actor, id)| self.local_states.get(actor, *id));
            for stimulus in stimuli(universe, all, actor) {
                let outcomes = self.outcomes(universe, actor, id, stimulus).to_vec();
                for (place, after) in outcomes.iter().copied().enumerate() {
                    if after != id && self.local_states.within(left, actor, id, after) {
                        let cut = cut(place, outcomes.len());
                        steps.push((RunStep { actor, stimulus, cut }, after));
                    }
                }
            }
        }
        steps
    }

    fn outcomes<A: CheckableActor>(
        &mut self,
        universe: &mut Universe<A>,
        actor: usize,
        id: LocalStateId,
        what: Stimulus,
    ) -> &[LocalStateId] {
        if !self.outcomes.contains_key(&(actor, id, what)) {
            let now = self.local_states.get(actor, id).clone();
            let mut after = Vec::new();
            for outcome in universe.outcomes(actor, now.core, what) {
                let then = now.follow(universe, outcome.core, outcome.sent);
                after.push(self.local_states.number(universe, actor, then));
            }
            self.outcomes.insert((actor, id, what), after.into());
        }
        self.outcomes.get(&(actor, id, what)).map_or(&[], |after| after)
    }

    pub fn in_full(&self, state: &[LocalStateId]) -> Vec<&LocalConfiguration> {
        state.iter().enumerate().map(|(actor, id)| self.local_states.get(actor, *id)).collect()
    }
}
