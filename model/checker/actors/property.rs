//! Properties of a user's model: closures over a whole state, or facts of the parts of a state.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};

use stateright::Expectation;
use stateright::actor::{Actor, ActorModel, ActorModelState, Envelope, Id};

use super::tables::envelopes;
use super::{Checkable, History};
use crate::engine::observe::{Judged, Observer};
use crate::engine::weight::Index;

/// A part of a state, of which a property may state facts.
#[non_exhaustive]
pub enum Part<'s, A: Actor, H = ()> {
    /// The local state of an actor that has not crashed.
    State(Id, &'s A::State),
    /// What an actor has saved last. It remains while the actor is down.
    Storage(Id, &'s A::Storage),
    /// A message that is in the network, and whose addressee exists.
    Message(Envelope<&'s A::Msg>),
    /// The model's history.
    History(&'s H),
}

pub(super) struct Property<A: Checkable, C, H: History> {
    pub(super) name: &'static str,
    pub(super) expectation: Expectation,
    pub(super) condition: Condition<A, C, H>,
}

pub(super) type Closure<A, C, H> = fn(&ActorModel<A, C, H>, &ActorModelState<A, H>) -> bool;

pub(super) enum Condition<A: Checkable, C, H: History> {
    Closure(Closure<A, C, H>),
    Facts(Box<dyn AnyFacts<A, H>>),
}

impl<A: Checkable, C, H: History> Property<A, C, H> {
    /// The value of the condition that a search looks for: a violation of `Always`, or else a state that satisfies it.
    pub(super) fn wanted(&self) -> bool {
        self.expectation != Expectation::Always
    }

    /// Evaluates the condition in a state of the model itself, without the tables of a search.
    pub(super) fn is_true(
        &self,
        model: &ActorModel<A, C, H>,
        state: &ActorModelState<A, H>,
    ) -> bool {
        let facts = match &self.condition {
            Condition::Closure(closure) => return closure(model, state),
            Condition::Facts(facts) => facts,
        };
        let mut all = facts.of(Part::History(&state.history));
        for (actor, local) in state.actor_states.iter().enumerate() {
            let local = (!state.crashed[actor]).then_some(&**local);
            all.extend(facts.of_actor(actor, local, state.actor_storages[actor].as_ref()));
        }
        for Envelope { src, dst, msg } in envelopes(&state.network) {
            if usize::from(dst) < model.actors.len() {
                all.extend(facts.of(Part::Message(Envelope { src, dst, msg })));
            }
        }
        facts.hold(&all.into_iter().collect())
    }

    /// An observer that finds what a search looks for, or `None` for a closure.
    pub(super) fn observer<'p>(&'p self, history: Option<&'p H>) -> Option<FactObserver<'p, A, H>> {
        let Condition::Facts(facts) = &self.condition else { return None };
        Some(FactObserver { facts: &**facts, wanted: self.wanted(), history })
    }
}

/// A property whose facts are numbers, whatever their type is.
pub(super) trait AnyFacts<A: Actor, H>: Send + Sync {
    fn of(&self, part: Part<'_, A, H>) -> Vec<u32>;

    fn hold(&self, facts: &BTreeSet<u32>) -> bool;

    fn of_actor(
        &self,
        actor: usize,
        state: Option<&A::State>,
        saved: Option<&A::Storage>,
    ) -> Vec<u32> {
        let state = state.map(|state| Part::State(actor.into(), state));
        let saved = saved.map(|saved| Part::Storage(actor.into(), saved));
        state.into_iter().chain(saved).flat_map(|part| self.of(part)).collect()
    }
}

pub(super) struct Facts<F, Of, Holds> {
    numbers: Mutex<Index<F>>,
    of: Of,
    holds: Holds,
}

impl<F, Of, Holds> Facts<F, Of, Holds> {
    pub(super) fn new(of: Of, holds: Holds) -> Self {
        Facts { numbers: Mutex::default(), of, holds }
    }
}

impl<A: Actor, H, F, I, Of, Holds> AnyFacts<A, H> for Facts<F, Of, Holds>
where
    F: Clone + Ord + Hash + Send,
    I: IntoIterator<Item = F>,
    Of: Fn(Part<'_, A, H>) -> I + Send + Sync,
    Holds: Fn(&BTreeSet<F>) -> bool + Send + Sync,
{
    fn of(&self, part: Part<'_, A, H>) -> Vec<u32> {
        let mut numbers = self.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        (self.of)(part).into_iter().map(|fact| numbers.insert_full(fact).0 as u32).collect()
    }

    fn hold(&self, facts: &BTreeSet<u32>) -> bool {
        let numbers = self.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        (self.holds)(&facts.iter().map(|fact| numbers[*fact as usize].clone()).collect())
    }
}

pub(super) struct FactObserver<'p, A: Actor, H> {
    pub(super) facts: &'p dyn AnyFacts<A, H>,
    wanted: bool,
    /// A history that never changes. Its facts count as those of each actor.
    history: Option<&'p H>,
}

impl<A: Actor, H> Observer<A> for FactObserver<'_, A, H> {
    type Fact = u32;

    fn core(
        &self,
        actor: usize,
        state: Option<&A::State>,
        saved: Option<&A::Storage>,
        _: &[A::Timer],
    ) -> Vec<u32> {
        let mut facts = self.facts.of_actor(actor, state, saved);
        facts.extend(self.history.into_iter().flat_map(|it| self.facts.of(Part::History(it))));
        facts
    }

    fn message(&self, from: usize, to: usize, msg: &A::Msg) -> Vec<u32> {
        self.facts.of(Part::Message(Envelope { src: from.into(), dst: to.into(), msg }))
    }

    fn judge(&self, facts: &BTreeSet<u32>) -> Judged {
        match self.facts.hold(facts) == self.wanted {
            true => Judged::Found(()),
            false if facts.is_empty() => Judged::Nothing,
            false => Judged::Clear,
        }
    }
}
