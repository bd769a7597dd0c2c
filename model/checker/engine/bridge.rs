//! Converts a universe (a system whose actors and messages have numbers) to a Stateright model, for Stateright's own
//! checkers and its Explorer.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::fmt::Write;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;
use stateright::actor::Actor;
use stateright::{Expectation, Model, Path, Property};

use super::local_states::{LocalStateId, Start, Steps};
use super::observe::{Monitor, Remember};
use super::run::{Run, RunStep};
use super::universe::{CheckableActor, Event, MessageId, Stimulus, Universe, UniverseError};

pub trait Words<A: Actor>: Send + Sync {
    fn actor(&self, actor: usize) -> String {
        format!("actor {actor}")
    }

    fn message(&self, message: &A::Msg) -> String {
        format!("{message:?}")
    }

    fn event(&self, actor: usize, event: &Event<A>) -> String {
        let name = self.actor(actor);
        match event {
            Event::Recover => format!("{name} recovers"),
            Event::Crash => format!("{name} crashes"),
            Event::Fire(timer) => format!("{name} times out: {timer:?}"),
            Event::Hear(from, text) => {
                let (from, text) = (self.actor(usize::from(*from)), self.message(text));
                format!("{name} hears from {from}: {text}")
            }
        }
    }
}

pub struct Seen {
    id: LocalStateId,
    /// A hash that depends only on the content of the local configuration, not on the ids in this universe.
    fingerprint: u64,
    sent: Vec<MessageId>,
    text: String,
}

/// A state: a local configuration for each actor, and the facts that observers remember from the run to this state.
pub struct BridgeState<F> {
    actors: Box<[Arc<Seen>]>,
    remembered: Arc<BTreeSet<F>>,
}

#[derive(Clone, PartialEq)]
pub struct BridgeStep {
    pub step: RunStep,
    after: LocalStateId,
    text: Arc<str>,
}

/// A universe as a Stateright model, with the properties to check.
///
/// The Stateright model adds to each state the facts that observers remember from a run. No other part of the checking
/// engine adds facts to states.
pub struct Bridge<A: Actor, O: Remember<A>> {
    inner: Arc<Mutex<Inner<A, O>>>,
    words: Arc<dyn Words<A>>,
}

struct Inner<A: Actor, O: Remember<A>> {
    universe: Universe<A>,
    steps: Steps,
    held: Vec<Held<A, O>>,
    /// A property that no monitor judges, with a state in which it is known to be violated.
    refuted: Option<(&'static str, Vec<LocalStateId>)>,
    /// What is remembered in the initial state, if a run has led there.
    past: Option<Arc<BTreeSet<O::Fact>>>,
    /// The local configurations that have already been described, indexed by actor and by id.
    seen: Vec<Vec<Option<Arc<Seen>>>>,
}

/// How a search has first reached a state.
enum Origin {
    /// It is an initial state, with these crashes.
    Start(Vec<Option<usize>>),
    /// By a step from the state at this place.
    Step(usize, RunStep),
}

fn run_to(origins: &[Origin], mut place: usize) -> Run {
    let mut steps = Vec::new();
    loop {
        match &origins[place] {
            Origin::Step(before, step) => {
                steps.push(*step);
                place = *before;
            }
            Origin::Start(cuts) => {
                steps.reverse();
                return Run { starts: cuts.clone(), steps };
            }
        }
    }
}

struct Held<A: Actor, O: Remember<A>>(Expectation, &'static str, Monitor<A, O>);

impl<A: CheckableActor, O: Remember<A>> Bridge<A, O> {
    pub fn new(universe: Universe<A>, words: Arc<dyn Words<A>>) -> Self {
        let actors = universe.actors().len();
        let (steps, seen) = (Steps::new(actors), vec![Vec::new(); actors]);
        let inner = Inner { universe, steps, held: Vec::new(), refuted: None, past: None, seen };
        let inner = Arc::new(Mutex::new(inner));
        Bridge { inner, words }
    }

    /// Adds a property to the model. All clones of this bridge share the model, so each clone gets the new property
    /// too. With [`Expectation::Always`], the monitor must never have a finding. With [`Expectation::Sometimes`], the
    /// monitor must have a finding in some state.
    pub fn hold_to(
        &self,
        expectation: Expectation,
        name: &'static str,
        watch: Monitor<A, O>,
    ) -> Result<(), UniverseError> {
        let held = &mut self.lock().held;
        // The last number is kept for a refuted property.
        if held.len() + 1 >= MOST_PROPERTIES {
            let (actor, what) = ("the system".to_owned(), "properties");
            return Err(UniverseError::TooMany { actor, what, most: MOST_PROPERTIES - 1 });
        }
        held.push(Held(expectation, name, watch));
        Ok(())
    }

    /// Adds a property that Stateright cannot judge, and that this run violates. Stateright finds it violated in the
    /// last state of the run, so it never shows it as holding.
    pub fn refute(&self, name: &'static str, run: &Run) -> Result<(), UniverseError> {
        let end = self.path(run)?.last_state().ids();
        self.lock().refuted = Some((name, end));
        Ok(())
    }

    /// Sets what observers remember of a run that has led to the initial state.
    pub fn remember(&self, past: BTreeSet<O::Fact>) {
        self.lock().past = Some(Arc::new(past));
    }

    /// Searches for a shortest run that violates the first property. Also returns the number of states found.
    ///
    /// Stateright's own checkers need threads, which a browser does not have.
    pub fn first_violation(
        &self,
        progress: impl Fn(usize),
    ) -> Result<(Option<Run>, usize), UniverseError> {
        let mut states = IndexSet::<_, FxBuildHasher>::default();
        let mut origins = Vec::new();
        for (state, (_, cuts)) in self.init_states().into_iter().zip(self.starts()) {
            if states.insert(state) {
                origins.push(Origin::Start(cuts));
            }
        }
        let mut place = 0;
        while let Some(state) = states.get_index(place).cloned()
            && Self::holds(self, 0, &state)
        {
            for (action, next) in self.next_steps(&state) {
                if states.insert(next) {
                    origins.push(Origin::Step(place, action.step));
                }
            }
            place += 1;
            if place.is_multiple_of(4096) {
                progress(states.len());
            }
        }
        self.healthy()?;
        Ok(((place < states.len()).then(|| run_to(&origins, place)), states.len()))
    }

    /// The number of states in which this property had something to judge, up to the property's first finding. An
    /// initial state that arises in two ways is counted twice. The result is zero if the model does not have the
    /// property.
    pub fn looked(&self, name: &str) -> u64 {
        let held = &self.lock().held;
        held.iter().find(|held| held.1 == name).map_or(0, |held| held.2.looked())
    }

    /// Returns an error if the engine cannot check the actors, for example because an actor panicked.
    pub fn healthy(&self) -> Result<(), UniverseError> {
        self.lock().universe.healthy()
    }

    pub fn with_universe<T>(&self, each: impl FnOnce(&Universe<A>) -> T) -> T {
        each(&self.lock().universe)
    }

    /// Converts a run to a Stateright path. Returns an error if the model has no path for this run.
    pub fn path(&self, run: &Run) -> Result<Path<BridgeState<O::Fact>, BridgeStep>, UniverseError> {
        self.walk(run).ok_or(UniverseError::LostRun)
    }

    fn walk(&self, run: &Run) -> Option<Path<BridgeState<O::Fact>, BridgeStep>> {
        let place = self.starts().iter().position(|(_, cuts)| *cuts == run.starts)?;
        let start = self.init_states().into_iter().nth(place)?;
        let (mut now, mut taken) = (start.clone(), Vec::new());
        for step in &run.steps {
            let (action, next) =
                self.next_steps(&now).into_iter().find(|(action, _)| action.step == *step)?;
            taken.push(action);
            now = next;
        }
        Path::from_actions(self, start, &taken)
    }

    pub fn run(&self, path: Path<BridgeState<O::Fact>, BridgeStep>) -> Result<Run, UniverseError> {
        let states = path.clone().into_states();
        let place = self.init_states().iter().position(|start| Some(start) == states.first());
        let start = place.and_then(|place| self.starts().into_iter().nth(place));
        let (_, starts) = start.ok_or(UniverseError::LostRun)?;
        let steps = path.into_actions().into_iter().map(|action| action.step).collect();
        Ok(Run { starts, steps })
    }

    fn starts(&self) -> Vec<Start> {
        let inner = &mut *self.lock();
        inner.steps.starts(&mut inner.universe)
    }

    fn lock(&self) -> MutexGuard<'_, Inner<A, O>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<A: CheckableActor, O: Remember<A>> Inner<A, O> {
    fn seen(&mut self, words: &dyn Words<A>, actor: usize, id: LocalStateId) -> Arc<Seen> {
        if let Some(Some(known)) = self.seen[actor].get(id as usize) {
            return Arc::clone(known);
        }
        let local_state = self.steps.local_states().get(actor, id);
        let fingerprint = local_state.fingerprint(&self.universe, actor);
        let sets = local_state.sent.iter().flat_map(|set| self.universe.members(*set));
        let sent: Vec<MessageId> = sets.copied().collect();
        let text = self.in_words(words, actor, id, &sent);
        let seen = Arc::new(Seen { id, fingerprint, sent, text });
        let row = &mut self.seen[actor];
        row.resize(row.len().max(id as usize + 1), None);
        row[id as usize] = Some(Arc::clone(&seen));
        seen
    }

    fn in_words(
        &self,
        words: &dyn Words<A>,
        actor: usize,
        id: LocalStateId,
        sent: &[MessageId],
    ) -> String {
        let core = self.steps.local_states().get(actor, id).core;
        let (state, storage) = self.universe.view(actor, core);
        let state = state.map_or_else(|| "down".to_owned(), |state| format!("{state:#?}"));
        let storage = storage.map_or_else(|| "nothing".to_owned(), |s| format!("{s:#?}"));
        let timers = self.universe.timers(actor, core).collect::<Vec<_>>();
        let name = words.actor(actor);
        let sent: String =
            sent.iter().map(|m| format!("\n  {}", self.addressed(words, *m))).collect();
        format!("{name}: {state}\nsaved: {storage}\ntimers: {timers:?}\nsent:{sent}\n")
    }

    fn addressed(&self, words: &dyn Words<A>, message: MessageId) -> String {
        let (_, to, text) = self.universe.message(message);
        format!("to {}: {}", words.actor(to), words.message(text))
    }

    /// Builds a state from these local configurations. The new state remembers all facts of the previous state, and
    /// also the facts that the observers add for this step.
    fn state(
        &mut self,
        words: &dyn Words<A>,
        ids: &[LocalStateId],
        before: Option<&BridgeState<O::Fact>>,
    ) -> BridgeState<O::Fact> {
        let actors = ids.iter().enumerate();
        let actors = actors.map(|(actor, id)| self.seen(words, actor, *id)).collect();
        if let (None, Some(past)) = (before, &self.past) {
            return BridgeState { actors, remembered: Arc::clone(past) };
        }
        let before_ids = before.map(BridgeState::ids);
        let mut remembered = before.map(|state| Arc::clone(&state.remembered)).unwrap_or_default();
        let remembering = |held: &&mut Held<A, O>| held.2.observer().remembers();
        for Held(.., watch) in self.held.iter_mut().filter(remembering) {
            let mut facts =
                |ids: &[LocalStateId]| watch.facts(&self.universe, &self.steps.in_full(ids));
            let (then, now) = (before_ids.as_deref().map(&mut facts), facts(ids));
            let news = watch.news(then, now, &remembered);
            if !news.is_empty() {
                Arc::make_mut(&mut remembered).extend(news);
            }
        }
        BridgeState { actors, remembered }
    }
}

impl<F> BridgeState<F> {
    fn ids(&self) -> Vec<LocalStateId> {
        self.actors.iter().map(|seen| seen.id).collect()
    }
}

impl<A: CheckableActor, O: Remember<A>> Numbered<Self> for Bridge<A, O> {
    fn holds(bridge: &Self, number: usize, state: &BridgeState<O::Fact>) -> bool {
        let Inner { universe, steps, held, refuted, .. } = &mut *bridge.lock();
        if let Some((_, end)) = refuted
            && number == held.len()
        {
            return state.ids() != *end;
        }
        // No property holds if the engine cannot check the actors.
        let healthy = universe.healthy().is_ok();
        let Some(Held(expectation, _, watch)) = held.get_mut(number).filter(|_| healthy) else {
            return false;
        };
        let ids = state.ids();
        let found = watch.finds_with(universe, &steps.in_full(&ids), &state.remembered);
        found == (*expectation == Expectation::Sometimes)
    }
}

impl<A: CheckableActor, O: Remember<A>> Model for Bridge<A, O> {
    type State = BridgeState<O::Fact>;
    type Action = BridgeStep;

    fn init_states(&self) -> Vec<Self::State> {
        let starts = self.starts();
        let mut inner = self.lock();
        starts.iter().map(|(ids, _)| inner.state(&*self.words, ids, None)).collect()
    }

    fn actions(&self, state: &Self::State, all: &mut Vec<Self::Action>) {
        let Inner { universe, steps, .. } = &mut *self.lock();
        let mut actions = Vec::new();
        for (step, after) in steps.next(universe, &state.ids()) {
            let event = universe.describe(step.actor, step.stimulus);
            let text = self.words.event(step.actor, &event);
            let within = |commands| format!(" (and crashes, {commands} commands in)");
            let text = format!("{text}{}", step.cut.map_or_else(String::new, within)).into();
            let place = universe.fingerprint(step.actor, step.stimulus);
            actions.push((BridgeStep { step, after, text }, place));
        }
        // Sorts the steps by content, because the Explorer's addresses consist of positions in this list. An order by
        // ids would depend on what was explored before.
        actions.sort_by_cached_key(|(BridgeStep { step, text, .. }, place)| {
            (step.actor, Arc::clone(text), step.cut, *place)
        });
        all.extend(actions.into_iter().map(|(step, _)| step));
    }

    fn next_state(&self, before: &Self::State, action: Self::Action) -> Option<Self::State> {
        let mut ids = before.ids();
        ids[action.step.actor] = action.after;
        Some(self.lock().state(&*self.words, &ids, Some(before)))
    }

    fn format_action(&self, action: &Self::Action) -> String {
        action.text.to_string()
    }

    fn format_step(&self, before: &Self::State, action: Self::Action) -> Option<String> {
        let actor = action.step.actor;
        let mut inner = self.lock();
        let after = inner.seen(&*self.words, actor, action.after);
        let new = after.sent.iter().filter(|message| !before.actors[actor].sent.contains(message));
        let sends: String = new
            .map(|m| {
                format!("{} sends {}\n", self.words.actor(actor), inner.addressed(&*self.words, *m))
            })
            .collect();
        Some(format!("{}\n\n{sends}\n{}", action.text, after.text))
    }

    fn as_svg(&self, path: Path<Self::State, Self::Action>) -> Option<String> {
        Some(self.with_universe(|universe| picture(universe, &*self.words, path.into_vec())))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let Inner { held, refuted, .. } = &*self.lock();
        let held = held.iter().map(|Held(expectation, name, _)| (expectation.clone(), *name));
        numbered_properties::<Self, _>(
            held.chain(refuted.iter().map(|(name, _)| (Expectation::Always, *name))),
        )
    }
}

impl<A: Actor, O: Remember<A>> Clone for Bridge<A, O> {
    fn clone(&self) -> Self {
        Bridge { inner: Arc::clone(&self.inner), words: Arc::clone(&self.words) }
    }
}

impl<F> Clone for BridgeState<F> {
    fn clone(&self) -> Self {
        BridgeState { actors: self.actors.clone(), remembered: Arc::clone(&self.remembered) }
    }
}

impl<F: PartialEq> PartialEq for BridgeState<F> {
    fn eq(&self, other: &Self) -> bool {
        let same = |(one, two): (&Arc<Seen>, &Arc<Seen>)| one.id == two.id;
        self.actors.iter().zip(&other.actors).all(same) && self.remembered == other.remembered
    }
}

impl<F: Eq> Eq for BridgeState<F> {}

impl<F: Hash> Hash for BridgeState<F> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.actors.iter().for_each(|seen| seen.fingerprint.hash(hasher));
        self.remembered.hash(hasher);
    }
}

impl<F: fmt::Debug> fmt::Debug for BridgeState<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.actors.iter().try_for_each(|seen| writeln!(f, "{}", seen.text))?;
        write!(f, "remembered: {:#?}", self.remembered)
    }
}

impl fmt::Debug for BridgeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Judges the properties of a model by their numbers. Stateright needs a plain function pointer for each property, and a
/// function pointer cannot carry data.
pub trait Numbered<M: Model> {
    /// True if the condition of a property holds in a state. The condition of an `always` property holds in each state
    /// that does not violate the property. The condition of a `sometimes` property holds in each state that is an
    /// example of the property.
    fn holds(model: &M, number: usize, state: &M::State) -> bool;
}

type Condition<M> = fn(&M, &<M as Model>::State) -> bool;

fn condition<J: Numbered<M>, M: Model, const N: usize>(model: &M, state: &M::State) -> bool {
    J::holds(model, N, state)
}

macro_rules! conditions {
    ($($number:literal)*) => {
        pub const MOST_PROPERTIES: usize = [$($number),*].len();

        fn conditions<J: Numbered<M>, M: Model>() -> [Condition<M>; MOST_PROPERTIES] {
            [$(condition::<J, M, $number>),*]
        }
    };
}

conditions!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49);

/// Converts the first [`MOST_PROPERTIES`] of the given properties to Stateright properties.
pub fn numbered_properties<J: Numbered<M>, M: Model>(
    held: impl Iterator<Item = (Expectation, &'static str)>,
) -> Vec<Property<M>> {
    let with = |((expectation, name), condition)| Property { expectation, name, condition };
    held.zip(conditions::<J, M>()).map(with).collect()
}

/// The vertical distance between two steps, in pixels.
const MOMENT: usize = 30;
/// The minimum distance between two actors, in pixels.
const ACTOR: usize = 110;
/// The approximate width of a letter, in pixels.
const LETTER: usize = 10;
/// The width reserved for the labels of the last actor, in pixels.
const MARGIN: usize = 420;

const ARROW: &str = "<defs><marker class='svg-event-shape' id='arrow' markerWidth='12' \
    markerHeight='10' refX='12' refY='5' orient='auto'><polygon points='0 0, 12 5, 0 10' />\
    </marker></defs>";

/// Draws a run as a message sequence chart in SVG. Each actor is a vertical line, and time runs downwards. The SVG uses
/// the classes of the Explorer's style sheet.
fn picture<A: CheckableActor, F>(
    universe: &Universe<A>,
    words: &dyn Words<A>,
    run: Vec<(BridgeState<F>, Option<BridgeStep>)>,
) -> String {
    let actors = universe.actors().len();
    let names: Vec<String> = (0..actors).map(|actor| words.actor(actor)).collect();
    let apart = names.iter().map(|name| name.len() * LETTER).max().unwrap_or(0).max(ACTOR);
    let (width, height) = (actors * apart + MARGIN, (run.len() + 1) * MOMENT);
    let mut shapes = String::new();
    for (actor, name) in names.iter().enumerate() {
        let x = actor * apart;
        let _ = write!(
            shapes,
            "<line x1='{x}' y1='0' x2='{x}' y2='{}' class='svg-actor-timeline' />\
             <text x='{x}' y='0' class='svg-actor-label'>{}</text>",
            run.len() * MOMENT,
            escaped(name)
        );
    }
    let mut labels = String::new();
    let mut sent_at: HashMap<MessageId, usize> = HashMap::new();
    for (moment, (state, step)) in run.iter().enumerate() {
        for message in state.actors.iter().flat_map(|seen| &seen.sent) {
            sent_at.entry(*message).or_insert(moment);
        }
        let Some(BridgeStep { step, text, .. }) = step else { continue };
        let (x, y) = (step.actor * apart, (moment + 1) * MOMENT);
        let label = match step.stimulus {
            Stimulus::Hear(message) => {
                let (from, _, what) = universe.message(message);
                let sent = sent_at.get(&message).copied().unwrap_or(0) * MOMENT;
                let _ = write!(
                    shapes,
                    "<line x1='{}' y1='{sent}' x2='{x}' y2='{y}' marker-end='url(#arrow)' \
                     class='svg-event-line' />",
                    from * apart
                );
                let crash = if step.cut.is_some() { " (and crashes)" } else { "" };
                format!("{}{crash}", words.message(what))
            }
            _ => {
                let circle = format!("<circle cx='{x}' cy='{y}' r='10' class='svg-event-shape' />");
                shapes.push_str(&circle);
                text.to_string()
            }
        };
        let label = escaped(&label);
        let _ = write!(labels, "<text x='{x}' y='{y}' class='svg-event-label'>{label}</text>");
    }
    // Labels come last, so that nothing is drawn over them.
    format!(
        "<svg version='1.1' xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
         viewbox='-20 -20 {} {}'>{ARROW}{shapes}{labels}</svg>",
        width + 20,
        height + 20
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
