//! Checks any Stateright `ActorModel` on the engine.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | the builder |
//! | `property` | properties as closures over a state, and as facts of its parts |
//! | `tables` | the parts of states as numbers, and the model's steps between them |
//! | `states` | the search state by state, for every model |
//! | `fairness` | `Eventually` properties: runs that end without them, and fair cycles |
//! | `diagrams` | the search on decision diagrams, for a network that repeats |
//! | `run` | plays a run on the model itself, and tells it in words, as a page and as a test |
//! | `report` | verdicts and errors |
//!
//! **Architecture invariant: the search state by state has exactly the states and steps of the `ActorModel`.** Tests
//! compare both on random models, and `.ci/stateright` on Stateright's examples.
//!
//! **Architecture invariant: a run counts only after the `ActorModel` itself has played it.**

#![allow(clippy::indexing_slicing, reason = "numbers index the tables that handed them out")]

mod diagrams;
mod fairness;
mod property;
mod report;
mod run;
mod states;
mod tables;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use stateright::Expectation;
use stateright::actor::{Actor, ActorModel, Id};

pub use self::property::Part;
use self::property::{Condition, Facts, Property};
pub use self::report::{End, Error, Outcome, Report, Verdict};
pub use self::run::{Replayed, Run};
use super::engine::universe::Within;

/// An actor that [`ActorCheck`] can check. Each actor that Stateright's own checker takes is one.
pub trait Checkable:
    Actor<
        State: Send + Sync,
        Msg: Ord + Send + Sync,
        Timer: Ord + Send + Sync,
        Random: Send + Sync,
        Storage: Send + Sync,
    > + Sync
    + 'static
{
}

impl<A> Checkable for A where
    A: Actor<
            State: Send + Sync,
            Msg: Ord + Send + Sync,
            Timer: Ord + Send + Sync,
            Random: Send + Sync,
            Storage: Send + Sync,
        > + Sync
        + 'static
{
}

/// A history that [`ActorCheck`] can check. Each history that Stateright's own checker takes is one.
pub trait History: Clone + Debug + Hash + PartialEq + Send + Sync {}

impl<H: Clone + Debug + Hash + PartialEq + Send + Sync> History for H {}

type Search<A, C, H> = fn(&ActorCheck<A, C, H>) -> Result<Report, Error>;

/// An exhaustive check of a Stateright `ActorModel`. A plain `Model` is not taken.
///
/// The model says what it says to Stateright: actors, network, loss, crashes, history, boundary and properties.
/// `docs/actors.md` tells how to move a model over, and how to make its check fast.
///
/// ```
/// # use std::borrow::Cow;
/// # use stateright::Expectation;
/// # use stateright::actor::{Actor, ActorModel, Id, Out};
/// # mod synod { pub mod check { pub use synod_checker::actors::{self, ActorCheck}; } }
/// use synod::check::ActorCheck;
///
/// /// Counts to three, with a message to itself for each number.
/// struct Counter;
///
/// impl Actor for Counter {
///     type State = u8;
///     type Msg = u8;
///     # type Timer = ();
///     # type Random = ();
///     # type Storage = ();
///     fn on_start(&self, id: Id, _: &Option<()>, out: &mut Out<Self>) -> u8 {
///         out.send(id, 1);
///         0
///     }
///     fn on_msg(&self, id: Id, count: &mut Cow<u8>, _: Id, next: u8, out: &mut Out<Self>) {
///         if next == **count + 1 && next <= 3 {
///             *count.to_mut() = next;
///             out.send(id, next + 1);
///         }
///     }
/// }
///
/// let model = ActorModel::new((), ())
///     .actor(Counter)
///     .property(Expectation::Always, "at most 3", |_, state| *state.actor_states[0] <= 3)
///     .property(Expectation::Sometimes, "counts to 3", |_, state| *state.actor_states[0] == 3);
/// let report = ActorCheck::of(model).run()?;
/// report.assert_properties();
/// assert_eq!(report.discovery("counts to 3").map(|run| run.steps().len()), Some(3));
/// # Ok::<(), synod::check::actors::Error>(())
/// ```
pub struct ActorCheck<A: Checkable, C = (), H: History = ()> {
    model: ActorModel<A, C, H>,
    properties: Vec<Property<A, C, H>>,
    within: Option<Within<A>>,
    most_steps: usize,
    most_bytes: usize,
    most_time: Duration,
    stops_at_failure: bool,
    progress: Box<dyn Fn(u128) + Send + Sync>,
    search: Search<A, C, H>,
}

impl<A: Checkable, C: Sync, H: History> ActorCheck<A, C, H> {
    /// Begins a check of a model, with all its properties.
    pub fn of(model: ActorModel<A, C, H>) -> Self {
        let properties = model.properties.iter().map(|it| Property {
            name: it.name,
            expectation: it.expectation.clone(),
            condition: Condition::Closure(it.condition),
        });
        ActorCheck {
            properties: properties.collect(),
            model,
            within: None,
            most_steps: usize::MAX,
            most_bytes: 1_000_000_000,
            most_time: Duration::MAX,
            stops_at_failure: false,
            progress: Box::new(|_| ()),
            search: states::search,
        }
    }

    /// Adds a property that is stated by facts. It replaces the model's own property of the same name.
    ///
    /// `facts` returns what matters about one [`Part`] of a state. `holds` judges the facts of all parts together.
    /// Each function runs once for each distinct argument, so the property costs almost nothing for each state, and
    /// can be judged [on diagrams](Self::on_diagrams). An `Always` property is [vacuous](Verdict::Vacuous) if no part
    /// ever has a fact.
    pub fn facts<F, I>(
        mut self,
        expectation: Expectation,
        name: &'static str,
        facts: impl Fn(Part<'_, A, H>) -> I + Send + Sync + 'static,
        holds: impl Fn(&BTreeSet<F>) -> bool + Send + Sync + 'static,
    ) -> Self
    where
        F: Clone + Ord + Hash + Send + 'static,
        I: IntoIterator<Item = F>,
    {
        self.properties.retain(|it| it.name != name || matches!(it.condition, Condition::Facts(_)));
        let condition = Condition::Facts(Box::new(Facts::new(facts, holds)));
        self.properties.push(Property { name, expectation, condition });
        self
    }

    /// Bounds the local state of each actor: a step that would lead to a state for which `inside` is false does not
    /// happen. Unlike the model's `within_boundary`, this also bounds a search on diagrams. Several bounds apply
    /// together.
    pub fn within(
        mut self,
        inside: impl Fn(Id, &A::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        let before = self.within.take();
        self.within = Some(Arc::new(move |id, state| {
            before.as_ref().is_none_or(|it| it(id, state)) && inside(id, state)
        }));
        self
    }

    /// Follows runs for at most this many steps. Stateright's `target_max_depth(n)` judges runs of `n - 2` steps.
    pub fn max_steps(mut self, steps: usize) -> Self {
        self.most_steps = steps;
        self
    }

    /// Ends the search when its tables take about this many bytes; 1 GB by default. The report then says what grew.
    pub fn max_memory(mut self, bytes: usize) -> Self {
        self.most_bytes = bytes;
        self
    }

    /// Ends the search after about this time; there is no limit by default. What is open by then is undecided. The
    /// search looks at the time between batches of some thousand states, so slow closures make it late.
    pub fn max_time(mut self, time: Duration) -> Self {
        self.most_time = time;
        self
    }

    /// Ends a search state by state as soon as an `Always` property fails. Other properties may remain undecided.
    pub fn stop_at_failure(mut self) -> Self {
        self.stops_at_failure = true;
        self
    }

    /// Calls `progress` with the number of states found so far, at most once a second.
    pub fn progress(mut self, progress: impl Fn(u128) + Send + Sync + 'static) -> Self {
        self.progress = Box::new(progress);
        self
    }

    /// Runs the check. A property that fails is no error, but a verdict of the report.
    ///
    /// # Errors
    ///
    /// The model has no property, panics, is not deterministic, or needs what the chosen search cannot do.
    pub fn run(&self) -> Result<Report, Error> {
        if self.properties.is_empty() {
            return Err(Error::NoProperty);
        }
        let mut names = BTreeSet::new();
        if let Some(again) = self.properties.iter().find(|property| !names.insert(property.name)) {
            return Err(Error::SameName(again.name));
        }
        let start = Instant::now();
        let report = unless_it_panics(|| {
            run::start(self)?;
            (self.search)(self)
        })?;
        Ok(Report { elapsed: start.elapsed(), ..report })
    }

    /// Plays the [steps of a run](Run::steps) on the model, as far as they are possible, and judges each state.
    ///
    /// # Errors
    ///
    /// The model panics, or its initial state is outside the boundary.
    pub fn replay(&self, steps: &[impl AsRef<str>]) -> Result<Replayed, Error> {
        unless_it_panics(|| run::replay(self, steps))
    }
}

impl<A: Checkable, C, H: History> ActorCheck<A, C, H> {
    fn deadline(&self) -> Option<Instant> {
        Instant::now().checked_add(self.most_time)
    }
}

impl<A: Checkable<State: Eq, Storage: Eq> + Clone, C: Sync> ActorCheck<A, C, ()> {
    /// Computes sets of states on decision diagrams, instead of visiting states one by one.
    ///
    /// The model must have the duplicating network, no history and no random choices. Only `Always` and `Sometimes`
    /// properties that are stated by [facts](Self::facts) are decided. A closure over the state is judged along the
    /// runs that those find, and otherwise remains [undecided](Verdict::Undecided).
    pub fn on_diagrams(mut self) -> Self {
        self.search = diagrams::search;
        self
    }
}

fn unless_it_panics<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(Error::panicked(&*panic, Vec::new())))
}
