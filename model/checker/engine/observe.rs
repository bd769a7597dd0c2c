//! Defines observers, which judge states and steps by their facts.

use std::collections::BTreeSet;
use std::hash::Hash;

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};
use stateright::actor::Actor;

use super::run::LocalConfiguration;
use super::universe::{CheckableActor, CoreId, MessageId, SetId, Universe};
use super::weight::ENTRY;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// This observer judges states, and sees the facts of all actors together.
    States,
    /// This observer judges one actor at a time, and sees only the facts of this actor's local configuration.
    EachActor,
    /// This observer judges only steps.
    Steps,
}

/// The result of judging the facts of a state, of an actor or of a step.
///
/// A property that never has anything to judge holds trivially, and shows nothing ("Efficient detection of vacuity in
/// temporal model checking", Beer, Ben-David, Eisner and Rodeh 2001). Each judgement also reports whether there was
/// anything to judge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Judged<F = ()> {
    /// There was nothing to judge, because none of the facts could possibly violate the property.
    Nothing,
    Clear,
    Found(F),
}

impl<F> Judged<F> {
    pub fn found(self) -> Option<F> {
        match self {
            Judged::Found(found) => Some(found),
            Judged::Nothing | Judged::Clear => None,
        }
    }

    pub fn is_found(&self) -> bool {
        matches!(self, Judged::Found(_))
    }

    pub fn is_something(&self) -> bool {
        !matches!(self, Judged::Nothing)
    }

    pub fn bare(&self) -> Judged {
        match self {
            Judged::Nothing => Judged::Nothing,
            Judged::Clear => Judged::Clear,
            Judged::Found(_) => Judged::Found(()),
        }
    }
}

/// Combines the judgements of single items into one judgement. If there are several findings, the result contains the
/// first finding.
impl<F> FromIterator<Option<F>> for Judged<F> {
    fn from_iter<I: IntoIterator<Item = Option<F>>>(each: I) -> Self {
        let mut judged = Judged::Nothing;
        for one in each {
            match one {
                Some(found) => return Judged::Found(found),
                None => judged = Judged::Clear,
            }
        }
        judged
    }
}

/// An observer of states or steps. Each core and each sent message has facts, and the facts of a state are the union of
/// all these facts, so the same observer works on single states and on decision diagrams.
pub trait Observer<A: Actor> {
    type Fact: Clone + Ord + Hash;

    /// Returns the facts of an actor's local state, of its storage, and of the timers that are set. The argument `state`
    /// is `None` while the actor is down.
    fn core(
        &self,
        actor: usize,
        state: Option<&A::State>,
        storage: Option<&A::Storage>,
        timers: &[A::Timer],
    ) -> Vec<Self::Fact>;

    /// Returns the facts of a sent message. The facts of a message do not depend on when the actor sent the message.
    fn message(&self, from: usize, to: usize, message: &A::Msg) -> Vec<Self::Fact>;

    fn looks_at(&self) -> Scope {
        Scope::States
    }

    /// True if each fact belongs to one actor, and states have too many sets of facts to remember their judgements.
    fn has_many_sets(&self) -> bool {
        false
    }

    /// True if no state with these facts needs a judgement, because a symmetric state gets one. The engine asks only an
    /// observer with many sets.
    fn skips(&self, _facts: &BTreeSet<Self::Fact>) -> bool {
        false
    }

    /// Judges the facts of a state or of an actor. The engine does not call this method for observers that judge steps.
    fn judge(&self, facts: &BTreeSet<Self::Fact>) -> Judged;

    /// Judges a step. The set `all` contains the facts of the whole state before the step. The sets `before` and
    /// `after` contain the facts of the acting actor and of every message that it has sent. The sets `before` and
    /// `after` always differ, because a step that adds no facts is never judged. The engine calls this method only for
    /// observers that judge steps.
    fn judge_step(
        &self,
        _all: &BTreeSet<Self::Fact>,
        _before: &BTreeSet<Self::Fact>,
        _after: &BTreeSet<Self::Fact>,
    ) -> Judged {
        Judged::Nothing
    }
}

/// An observer that also remembers facts about the run that led to a state. The remembered facts are a history variable
/// ("The existence of refinement mappings", Abadi and Lamport 1991).
pub trait Remember<A: Actor>: Observer<A> {
    /// True if this observer remembers any facts about the run. An observer that remembers facts must judge states, not
    /// single actors or steps.
    fn remembers(&self) -> bool;

    /// Returns the facts that the observer remembers after a step. The arguments are the facts before the step and the
    /// facts after the step. For the initial state, the argument `before` is the empty set.
    fn remember(
        &self,
        before: &BTreeSet<Self::Fact>,
        after: &BTreeSet<Self::Fact>,
    ) -> Vec<Self::Fact>;
}

/// The id of a set of facts. The empty set has id 0.
pub type FactsId = u32;

/// The facts that are needed to judge a step: the facts of the whole state before the step, and the facts of the acting
/// actor before and after the step.
pub type StepFacts = (FactsId, FactsId, FactsId);

pub const NO_FACTS: FactsId = 0;

pub struct Monitor<A: Actor, O: Observer<A>> {
    observer: O,
    facts: IndexSet<O::Fact, FxBuildHasher>,
    /// Each set as the sorted numbers of its facts.
    sets: IndexSet<Box<[u32]>, FxBuildHasher>,
    /// The judgement of each set. A set is judged when somebody asks, as most sets are only parts of states.
    judged: Vec<Option<Judged>>,
    steps: FxHashMap<StepFacts, Judged>,
    looked: u64,
    unions: FxHashMap<(FactsId, FactsId), FactsId>,
    cores: FxHashMap<(usize, CoreId), FactsId>,
    messages: Vec<FactsId>,
    sent: FxHashMap<SetId, FactsId>,
}

impl<A: Actor, O: Observer<A>> Monitor<A, O> {
    pub fn new(observer: O) -> Self {
        let mut watch = Monitor {
            observer,
            facts: IndexSet::default(),
            sets: IndexSet::default(),
            judged: Vec::new(),
            steps: FxHashMap::default(),
            looked: 0,
            unions: FxHashMap::default(),
            cores: FxHashMap::default(),
            messages: Vec::new(),
            sent: FxHashMap::default(),
        };
        watch.number([]);
        watch
    }

    pub fn observer(&self) -> &O {
        &self.observer
    }

    /// The number of judgements in which there was something to judge. The explicit search counts every judged state or
    /// step. The symbolic search counts the distinct sets of facts, and the steps of single actors.
    pub fn looked(&self) -> u64 {
        self.looked
    }

    pub(super) fn look(&mut self, more: u64) {
        self.looked += more;
    }

    /// Returns the id of a set of facts.
    pub fn number(&mut self, facts: impl IntoIterator<Item = O::Fact>) -> FactsId {
        let numbers = facts.into_iter().map(|fact| self.facts.insert_full(fact).0 as u32).collect();
        self.set(numbers)
    }

    fn set(&mut self, mut numbers: Vec<u32>) -> FactsId {
        numbers.sort();
        numbers.dedup();
        self.sets.insert_full(numbers.into()).0 as FactsId
    }

    /// The memory that the sets of facts and their unions take, roughly.
    pub fn bytes(&self) -> usize {
        let latest = self.sets.last().map_or(0, |set| size_of_val(&**set));
        self.sets.len() * (ENTRY + latest) + (self.unions.len() + self.facts.len()) * ENTRY
    }

    pub fn members(&self, facts: FactsId) -> BTreeSet<O::Fact> {
        self.sets[facts as usize].iter().map(|fact| self.facts[*fact as usize].clone()).collect()
    }

    pub fn union(&mut self, one: FactsId, two: FactsId) -> FactsId {
        if let Some(known) = self.lookup().union(one, two) {
            return known;
        }
        let key = (one.min(two), one.max(two));
        let union = self.set([one, two].map(|set| &*self.sets[set as usize]).concat());
        self.unions.insert(key, union);
        union
    }

    pub fn judged(&mut self, facts: FactsId) -> Judged {
        if let Some(known) = self.lookup().judged(facts) {
            return known;
        }
        let judged = match self.observer.looks_at() {
            Scope::Steps => Judged::Nothing,
            Scope::States | Scope::EachActor => self.observer.judge(&self.members(facts)),
        };
        self.judged.resize(self.sets.len(), None);
        self.judged[facts as usize] = Some(judged);
        judged
    }

    pub fn judged_step(&mut self, step: StepFacts) -> Judged {
        if let Some(known) = self.lookup().judged_step(step) {
            return known;
        }
        let (all, before, after) = step;
        let [all, before, after] = [all, before, after].map(|facts| self.members(facts));
        let judged = self.observer.judge_step(&all, &before, &after);
        self.steps.insert(step, judged);
        judged
    }

    pub fn lookup(&self) -> Lookup<'_> {
        let looks_at = self.observer.looks_at();
        Lookup { unions: &self.unions, judged: &self.judged, steps: &self.steps, looks_at }
    }
}

impl<A: CheckableActor, O: Observer<A>> Monitor<A, O> {
    pub fn core(&mut self, universe: &Universe<A>, actor: usize, core: CoreId) -> FactsId {
        if let Some(known) = self.cores.get(&(actor, core)) {
            return *known;
        }
        let (state, storage) = universe.view(actor, core);
        let timers: Vec<A::Timer> = universe.timers(actor, core).cloned().collect();
        let facts = self.observer.core(actor, state, storage, &timers);
        let facts = self.number(facts);
        self.cores.insert((actor, core), facts);
        facts
    }

    pub fn sent(&mut self, universe: &Universe<A>, set: SetId) -> FactsId {
        if let Some(known) = self.sent.get(&set) {
            return *known;
        }
        let mut facts = NO_FACTS;
        for message in universe.members(set) {
            let shown = self.message(universe, *message);
            facts = self.union(facts, shown);
        }
        self.sent.insert(set, facts);
        facts
    }

    /// Returns the facts of a local configuration: the facts of its core, and the facts of every message that the actor
    /// has sent.
    pub fn local_state(
        &mut self,
        universe: &Universe<A>,
        actor: usize,
        local_state: &LocalConfiguration,
    ) -> FactsId {
        let mut all = self.core(universe, actor, local_state.core);
        for set in &local_state.sent {
            let more = self.sent(universe, *set);
            all = self.union(all, more);
        }
        all
    }

    pub fn facts(&mut self, universe: &Universe<A>, state: &[&LocalConfiguration]) -> FactsId {
        let mut all = NO_FACTS;
        for (actor, local_state) in state.iter().enumerate() {
            let shown = self.local_state(universe, actor, local_state);
            all = self.union(all, shown);
        }
        all
    }

    pub fn finds_in(&mut self, universe: &Universe<A>, state: &[&LocalConfiguration]) -> bool {
        let judged = if self.observer.looks_at() == Scope::EachActor {
            let mut judged = Judged::Nothing;
            for (actor, local_state) in state.iter().enumerate() {
                let shown = self.local_state(universe, actor, local_state);
                judged = judged.max(self.judged(shown));
            }
            judged
        } else {
            let all = self.facts(universe, state);
            self.judged(all)
        };
        self.look(u64::from(judged.is_something()));
        judged.is_found()
    }

    fn message(&mut self, universe: &Universe<A>, message: MessageId) -> FactsId {
        while self.messages.len() <= message as usize {
            let (from, to, text) = universe.message(self.messages.len() as MessageId);
            let facts = self.observer.message(from, to, text);
            let facts = self.number(facts);
            self.messages.push(facts);
        }
        self.messages[message as usize]
    }
}

impl<A: CheckableActor, O: Remember<A>> Monitor<A, O> {
    /// Returns the new facts to remember after a step. The result leaves out facts that `memory` already contains.
    pub fn news(
        &self,
        before: Option<FactsId>,
        after: FactsId,
        memory: &BTreeSet<O::Fact>,
    ) -> Vec<O::Fact> {
        if before == Some(after) {
            return Vec::new();
        }
        let before = self.members(before.unwrap_or(NO_FACTS));
        let mut news = self.observer.remember(&before, &self.members(after));
        news.retain(|fact| !memory.contains(fact));
        news
    }

    /// Judges a state together with the facts that are remembered from the run to this state. Returns true if the
    /// observer finds something.
    pub fn finds_with(
        &mut self,
        universe: &Universe<A>,
        state: &[&LocalConfiguration],
        memory: &BTreeSet<O::Fact>,
    ) -> bool {
        if !self.observer.remembers() {
            return self.finds_in(universe, state);
        }
        let (now, memory) = (self.facts(universe, state), self.number(memory.clone()));
        let all = self.union(now, memory);
        let judged = self.judged(all);
        self.look(u64::from(judged.is_something()));
        judged.is_found()
    }
}

/// A read-only view of a monitor's caches, which many threads can share.
#[derive(Clone, Copy, Debug)]
pub struct Lookup<'w> {
    unions: &'w FxHashMap<(FactsId, FactsId), FactsId>,
    judged: &'w [Option<Judged>],
    steps: &'w FxHashMap<StepFacts, Judged>,
    pub looks_at: Scope,
}

impl Lookup<'_> {
    /// Returns the union of two sets of facts, or `None` if the cache does not contain this union.
    #[inline]
    pub fn union(&self, one: FactsId, two: FactsId) -> Option<FactsId> {
        if one == two || two == NO_FACTS {
            return Some(one);
        }
        if one == NO_FACTS {
            return Some(two);
        }
        self.unions.get(&(one.min(two), one.max(two))).copied()
    }

    /// Returns the judgement of a set of facts, or `None` if nobody has asked the monitor for it yet.
    #[inline]
    pub fn judged(&self, facts: FactsId) -> Option<Judged> {
        *self.judged.get(facts as usize)?
    }

    /// Returns the verdict on a step with these facts, or `None` if the cache does not contain this verdict. If a step
    /// adds no facts, there is nothing to judge.
    pub fn judged_step(&self, step: StepFacts) -> Option<Judged> {
        let (_, before, after) = step;
        if before == after { Some(Judged::Nothing) } else { self.steps.get(&step).copied() }
    }
}
