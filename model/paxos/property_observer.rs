//! An observer that checks states, steps and whole runs against a single property.

use std::collections::BTreeSet;
use std::sync::Arc;

use stateright::actor::Id;
use synod_checker::engine::observe::{Judged, Monitor, Observer, Remember, Scope};
use synod_checker::engine::replay::{Replay, Replayed};
use synod_checker::engine::universe::Universe;
use synod_paxos::{Limits, Members, Message, Node, Role, Rulebook, State, Storage, Timer};

use super::acceptor_symmetry::AcceptorSymmetry;
use super::facts::{Fact, Facts, Observed, Place, Topic, said};
use super::progress::{self, unbounded::Unbounded};
use super::properties::{Kind, Property, StepSeen};
use super::system::Bounds;

#[derive(Debug)]
pub struct PropertyObserver {
    pub property: &'static Property,
    members: Members,
    roles: Vec<Role>,
    /// For each actor, true if the actor campaigns again whenever it hears from no other leader.
    insists: Vec<bool>,
    /// If this field is set, the observer sees only the proposals and promises for this ballot and instance.
    place: Option<Place>,
    /// The actors without the system's bounds, for a property of progress.
    unbounded: Option<Arc<Unbounded>>,
    /// True if acceptors may change places in each state of the system.
    is_symmetric: bool,
}

impl PropertyObserver {
    pub fn new<R: Rulebook>(
        property: &'static Property,
        members: &Members,
        nodes: &[Node<R>],
    ) -> Self {
        let roles = nodes.iter().map(|node| node.role().clone()).collect();
        let insists = nodes.iter().map(|node| node.timing().election.is_some()).collect();
        let unbounded = match property.topics {
            [Topic::Probed] => Some(Unbounded::new(nodes, u32::MAX)),
            [Topic::Calm] => Some(Unbounded::new(nodes, Limits::default().patience)),
            _ => None,
        };
        let members = members.clone();
        let (place, is_symmetric) = (None, false);
        PropertyObserver { property, members, roles, insists, place, unbounded, is_symmetric }
    }

    /// Creates the observers that judge a property on a whole decision diagram. That is usually one. If the property
    /// judges proposals one by one, each ballot and instance has its own.
    pub fn for_diagrams<R: Rulebook>(
        property: &'static Property,
        bounds: &Bounds,
        members: &Members,
        nodes: &[Node<R>],
    ) -> Vec<Self> {
        let whole = || Self::new(property, members, nodes);
        if !property.one_by_one {
            return vec![whole()];
        }
        bounds.places().into_iter().map(|place| whole().at(place)).collect()
    }

    /// Lets the observer skip states that differ from others only in the names of acceptors, if the system allows that.
    pub fn up_to_symmetry(self, bounds: &Bounds) -> Self {
        PropertyObserver { is_symmetric: AcceptorSymmetry::acceptors(bounds).is_some(), ..self }
    }

    pub fn at(self, place: Place) -> Self {
        PropertyObserver { place: Some(place), ..self }
    }

    pub fn judge(&self, facts: &Facts) -> Judged<String> {
        self.property.judge(&self.members, facts)
    }

    pub fn judge_step(&self, step: &StepSeen<'_>) -> Judged<String> {
        self.property.judge_step(&self.members, step)
    }
}

impl<R: Rulebook> Observer<Node<R>> for PropertyObserver {
    type Fact = Fact;

    fn core(
        &self,
        actor: usize,
        state: Option<&State>,
        storage: Option<&Storage>,
        timers: &[Timer],
    ) -> Vec<Fact> {
        if let Some(unbounded) = &self.unbounded {
            let local = unbounded.take_over(actor, state, storage, timers);
            return local.map(Fact::Local).into_iter().collect();
        }
        let mut facts = Facts::new();
        if let Some(role) = self.roles.get(actor) {
            Observed { role, state, storage }.observe(self.property.topics, &mut facts);
            if let Role::Leader(leader) = role
                && self.property.topics.contains(&Topic::Insisted)
                && self.insists.get(actor) == Some(&true)
            {
                facts.extend(leader.backlog.iter().cloned().map(Fact::Insisted));
            }
        }
        facts.into_iter().collect()
    }

    fn message(&self, from: usize, to: usize, message: &Message) -> Vec<Fact> {
        // Messages that are under way count as lost there, and so tell no two states apart.
        if self.unbounded.is_some() {
            return Vec::new();
        }
        let facts = said(&self.members, Id::from(from), message, self.property.topics);
        if let [Fact::Read(read, end), ..] = facts[..]
            && self.property.topics.contains(&Topic::Polls)
            && let Some(Role::Leader(_)) = self.roles.get(to)
        {
            return vec![Fact::PassedOn(read, end), Fact::Cleared(read, end)];
        }
        let Some(place) = self.place else { return facts };
        facts.into_iter().filter_map(|fact| fact.at(place)).collect()
    }

    fn looks_at(&self) -> Scope {
        self.property.looks_at()
    }

    fn has_many_sets(&self) -> bool {
        self.property.topics == [Topic::Calm]
    }

    fn skips(&self, facts: &Facts) -> bool {
        self.is_symmetric && !progress::has_sorted_acceptors(facts)
    }

    fn judge(&self, facts: &Facts) -> Judged {
        PropertyObserver::judge(self, facts).bare()
    }

    fn judge_step(&self, all: &Facts, before: &Facts, after: &Facts) -> Judged {
        PropertyObserver::judge_step(self, &StepSeen { all, before, after }).bare()
    }
}

impl<R: Rulebook> Remember<Node<R>> for PropertyObserver {
    fn remembers(&self) -> bool {
        self.property.kind == Kind::AlwaysWithHistory
    }

    fn remember(&self, before: &Facts, after: &Facts) -> Vec<Fact> {
        (self.property.remember)(&self.members, before, after)
    }
}

pub(crate) fn watch<R: Rulebook>(
    property: &'static Property,
    members: &Members,
    universe: &Universe<Node<R>>,
) -> Monitor<Node<R>, PropertyObserver> {
    Monitor::new(PropertyObserver::new(property, members, universe.actors()))
}

/// Judges a run against one property while the run is being replayed, state by state and step by step.
pub(crate) struct RunJudge {
    observer: PropertyObserver,
    facts: Facts,
    /// The facts about the last state, separately for each actor.
    of_each: Vec<Facts>,
    remembered: Facts,
}

impl RunJudge {
    pub fn new(observer: PropertyObserver) -> Self {
        let (facts, remembered) = (Facts::new(), Facts::new());
        RunJudge { observer, facts, of_each: Vec::new(), remembered }
    }

    pub fn facts(&self) -> &Facts {
        &self.facts
    }

    pub fn into_remembered(self) -> Facts {
        self.remembered
    }

    /// Judges the current state of a replay, or its last step if the property judges steps. The argument `actor` is the
    /// actor that took the last step. The function describes a finding in words.
    pub fn judge<R: Rulebook>(
        &mut self,
        replay: &Replay<'_, Node<R>>,
        actor: Option<usize>,
    ) -> Judged<String> {
        let now = observed(&self.observer, replay);
        let all: Facts = now.iter().flatten().cloned().collect();
        self.remembered.extend(Remember::<Node<R>>::remember(&self.observer, &self.facts, &all));
        let judged = if Observer::<Node<R>>::looks_at(&self.observer) == Scope::Steps {
            let own = |of: &[Facts]| actor.and_then(|actor| of.get(actor).cloned());
            own(&self.of_each).zip(own(&now)).map_or(Judged::Nothing, |(before, after)| {
                let step = StepSeen { all: &self.facts, before: &before, after: &after };
                self.observer.judge_step(&step)
            })
        } else {
            let with_history: BTreeSet<_> = all.union(&self.remembered).cloned().collect();
            self.observer.judge(&with_history)
        };
        (self.facts, self.of_each) = (all, now);
        judged
    }
}

/// Returns the facts about each actor, which come from its state and from the messages that it has sent.
fn observed<R: Rulebook>(observer: &PropertyObserver, replay: &Replay<'_, Node<R>>) -> Vec<Facts> {
    let core = |(number, actor): (usize, &Replayed<Node<R>>)| {
        let (state, storage) = (actor.state.as_ref(), actor.storage());
        Observer::<Node<R>>::core(observer, number, state, storage, &actor.timers)
            .into_iter()
            .collect()
    };
    let mut each: Vec<Facts> = replay.actors.iter().enumerate().map(core).collect();
    for sent in &replay.sent {
        if let Some(facts) = each.get_mut(sent.0) {
            facts.extend(Observer::<Node<R>>::message(observer, sent.0, sent.1, &sent.2));
        }
    }
    each
}
