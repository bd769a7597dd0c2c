//! The verdicts and errors of a check of a user's model.

use std::any::Any;
use std::fmt::{self, Write};
use std::time::Duration;

use stateright::Expectation;
use synod_base::text::counted;
use thiserror::Error;

use super::property::Condition;
use super::run::Run;
use super::{ActorCheck, Checkable, History};
use crate::engine::weight::MOST_ALIKE;

/// The reason why a model has no verdicts.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// The model has no property.
    #[error("the model has no property, so a check would judge nothing")]
    NoProperty,
    /// Two properties have this name.
    #[error("two properties are named '{0}'")]
    SameName(&'static str),
    /// Thousands of values that are not equal have the same hash.
    #[error(
        "over {MOST_ALIKE} states or messages have the same hash but are not equal: let `Hash` and `PartialEq` look at the same fields"
    )]
    WeakHash,
    /// The initial state is outside the boundary.
    #[error("the initial state is outside the boundary, so a check would judge nothing")]
    StartsOutside,
    /// A handler, a property or another function of the model panicked.
    #[error("the model panicked: {message}{}", listed(steps))]
    Panicked {
        /// The message of the panic.
        message: String,
        /// The run that leads to the panic, as far as it is known.
        steps: Vec<String>,
    },
    /// The same steps had two different results.
    #[error(
        "the model is not deterministic: the same {} had two results. Handlers and properties must not read a \
         clock, a random number, a shared variable or the order of a hash table; use Out::choose_random{}",
        if steps.is_empty() { "start" } else { "steps" },
        listed(steps)
    )]
    NotDeterministic {
        /// The steps, as far as they are known.
        steps: Vec<String>,
    },
    /// The model needs this, and diagrams do not have it.
    #[error("diagrams do not support {0}: leave out on_diagrams")]
    NotOnDiagrams(String),
    /// The engine has found a fault in itself.
    #[error("a fault of the checking engine, please report it: {0}")]
    Engine(String),
}

impl Error {
    pub(super) fn panicked(panic: &(dyn Any + Send), steps: Vec<String>) -> Self {
        Error::Panicked { message: synod_base::text::of_panic(panic).to_owned(), steps }
    }
}

fn listed(steps: &[String]) -> String {
    let mut list = String::new();
    (1..).zip(steps).for_each(|(number, step)| _ = write!(list, "\n{number:>4}. {step}"));
    list
}

/// Why a search ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// It has found every reachable state.
    Exhausted,
    /// It has found a run for each property, or the failure at which it was to stop.
    Decided,
    /// It has followed every run for this many steps, and some runs may be longer.
    Steps(usize),
    /// It has reached the memory limit. The text tells the sizes of its tables.
    Memory(String),
    /// It has reached the [limit of time](ActorCheck::max_time).
    Time,
}

pub(super) const LATE: &str = "the search reached the limit of time";

/// The verdict on one property.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// It holds in the model.
    Holds,
    /// An `Always` property holds in all runs of up to [`ActorCheck::max_steps`] steps.
    HoldsSoFar,
    /// It does not hold. The outcome has a counterexample, unless it is a `Sometimes` property.
    Fails,
    /// It has no counterexample, but had nothing to judge, for this reason.
    Vacuous(&'static str),
    /// The check does not know, for this reason.
    Undecided(&'static str),
}

/// A property with its verdict.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// The property's name.
    pub name: &'static str,
    /// The property's kind.
    pub expectation: Expectation,
    /// The verdict.
    pub verdict: Verdict,
    /// A shortest counterexample, or a shortest example of a `Sometimes` property. A shorter one may exist for a
    /// closure on diagrams, and for an `Eventually` property whose run has a [cycle](Run::cycle), or was cut off.
    pub run: Option<Run>,
}

/// The result of a check. It prints as a table, with each counterexample in words.
#[derive(Clone, Debug)]
#[must_use = "a property may have failed: call assert_properties or holds"]
#[non_exhaustive]
pub struct Report {
    /// The number of distinct states that were judged; `u128::MAX` if there are even more, and 0 if a search on
    /// diagrams did not finish.
    pub states: u128,
    /// Why the search ended.
    pub end: End,
    /// The time that the check took.
    pub elapsed: Duration,
    /// The estimated memory of the search's tables at its end.
    pub bytes: usize,
    /// The outcome of each property.
    pub outcomes: Vec<Outcome>,
    /// True if a closure holds always, and no example shows that anything of interest happens.
    pub(super) is_unwitnessed: bool,
}

/// What a search has found for one property.
pub(super) enum Finding {
    Run(Run),
    /// No state that was judged violates an `Always` property, or satisfies a `Sometimes` property.
    None {
        has_judged: bool,
    },
    /// Every fair run satisfies an `Eventually` property.
    Always,
    Unknown(&'static str),
}

impl Finding {
    fn verdict(&self, expectation: &Expectation, states: u128, end: &End) -> Verdict {
        let is_sometimes = *expectation == Expectation::Sometimes;
        match (self, end) {
            (Finding::Run(_), _) if !is_sometimes => Verdict::Fails,
            (Finding::Run(_) | Finding::Always, _) => Verdict::Holds,
            (Finding::Unknown(why), _) => Verdict::Undecided(why),
            (_, End::Memory(_)) => Verdict::Undecided("the search reached the memory limit"),
            (_, End::Time) => Verdict::Undecided(LATE),
            (_, End::Decided) => Verdict::Undecided("the search stopped at a failure"),
            (_, End::Steps(_)) if is_sometimes => {
                Verdict::Undecided("no run within max_steps has it")
            }
            _ if is_sometimes => Verdict::Fails,
            (_, End::Exhausted) if states == 1 => {
                Verdict::Vacuous("no step leads out of the initial state")
            }
            (Finding::None { has_judged: false }, _) => Verdict::Vacuous(
                "no part of any state has a fact; state as facts what you observe, not only what is wrong",
            ),
            (_, End::Steps(_)) => Verdict::HoldsSoFar,
            (_, End::Exhausted) => Verdict::Holds,
        }
    }
}

impl Report {
    pub(super) fn new<A: Checkable, C, H: History>(
        check: &ActorCheck<A, C, H>,
        states: u128,
        bytes: usize,
        end: End,
        findings: Vec<Finding>,
    ) -> Self {
        let (mut outcomes, mut trusts_a_closure, mut has_example) = (Vec::new(), false, false);
        for (property, finding) in check.properties.iter().zip(findings) {
            let verdict = finding.verdict(&property.expectation, states, &end);
            if verdict.passes() {
                has_example |= property.wanted();
                trusts_a_closure |= matches!(property.condition, Condition::Closure(_));
            }
            let run = if let Finding::Run(run) = finding { Some(run) } else { None };
            outcomes.push(Outcome {
                name: property.name,
                expectation: property.expectation.clone(),
                verdict,
                run,
            });
        }
        let is_unwitnessed = trusts_a_closure && !has_example;
        Report { states, end, elapsed: Duration::ZERO, bytes, outcomes, is_unwitnessed }
    }

    /// True if each verdict is [`Verdict::Holds`] or [`Verdict::HoldsSoFar`].
    pub fn holds(&self) -> bool {
        self.outcomes.iter().all(|outcome| outcome.verdict.passes())
    }

    /// Panics with the whole report unless it [holds](Self::holds).
    #[track_caller]
    pub fn assert_properties(&self) {
        assert!(self.holds(), "{self}");
    }

    /// The verdict on the property with this name.
    pub fn verdict(&self, property: &str) -> Option<&Verdict> {
        self.outcomes
            .iter()
            .find(|outcome| outcome.name == property)
            .map(|outcome| &outcome.verdict)
    }

    /// The counterexample, or the example, of the property with this name.
    pub fn discovery(&self, property: &str) -> Option<&Run> {
        self.outcomes.iter().find(|outcome| outcome.name == property)?.run.as_ref()
    }
}

impl Verdict {
    /// True for [`Verdict::Holds`] and [`Verdict::HoldsSoFar`].
    pub fn passes(&self) -> bool {
        matches!(self, Verdict::Holds | Verdict::HoldsSoFar)
    }
}

pub(super) fn kind(expectation: &Expectation) -> &'static str {
    match expectation {
        Expectation::Always => "always",
        Expectation::Sometimes => "sometimes",
        Expectation::Eventually => "eventually",
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Holds => f.write_str("holds"),
            Verdict::HoldsSoFar => f.write_str("holds within max_steps"),
            Verdict::Fails => f.write_str("FAILS"),
            Verdict::Vacuous(why) => write!(f, "VACUOUS: {why}"),
            Verdict::Undecided(why) => write!(f, "UNDECIDED: {why}"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, megabytes) = (self.elapsed.as_secs_f64(), self.bytes.div_ceil(1_000_000));
        if self.states > 0 {
            write!(f, "{} in ", counted(self.states, "state"))?;
        }
        write!(f, "{seconds:.2} s and {megabytes} MB: ")?;
        match &self.end {
            End::Exhausted => write!(f, "all that are reachable"),
            End::Decided => write!(f, "the search stopped at what it had found"),
            End::Steps(steps) => write!(f, "all within {}", counted(steps, "step")),
            End::Time => write!(f, "NOT FINISHED, the limit of time is reached"),
            End::Memory(sizes) => write!(
                f,
                "NOT FINISHED, the memory limit is reached\n  {sizes}\n  If one of these grows without end, bound it \
                 with `within`. Otherwise raise `max_memory`."
            ),
        }?;
        let width =
            self.outcomes.iter().map(|outcome| outcome.name.chars().count()).max().unwrap_or(0);
        for Outcome { name, expectation, verdict, run } in &self.outcomes {
            write!(f, "\n  {:<10}  {name:<width$}  {verdict}", kind(expectation))?;
            match run {
                Some(run) if !run.cycle().is_empty() => {
                    write!(f, " in a cycle of {}", counted(run.cycle().len(), "step"))?;
                }
                Some(run) => write!(f, " after {}", counted(run.steps().len(), "step"))?,
                None if *verdict == Verdict::Fails => write!(f, ": no state has it")?,
                None => {}
            }
        }
        if self.is_unwitnessed {
            write!(
                f,
                "\nNothing shows that the closures had anything to judge: add a `Sometimes` property."
            )?;
        }
        for outcome in self.outcomes.iter().filter(|outcome| outcome.verdict == Verdict::Fails) {
            if let Some(run) = &outcome.run {
                write!(f, "\n\nA counterexample of '{}':\n{run}", outcome.name)?;
            }
        }
        Ok(())
    }
}
