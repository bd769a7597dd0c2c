//! The explorer shows runs of a system as pictures, and lets users continue them step by step.
//!
//! The explorer's page sends a question, and the engine answers it. Neither the page nor the engine
//! stores anything between two questions, so a link contains everything that is needed to show a view. The explorer
//! replays every run on the actors themselves before the page shows it, and judges each property in the displayed
//! state.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | a place in a run, and the replay of saved runs |
//! | `questions` | questions and answers; the catalogue of systems, faults and the proof |
//! | `live` | the living cluster of the first page |
//! | `code` | the code that stands for a step in a link |
//! | `position` | a position in a run, with the possible next steps |
//! | `search`, `aim` | searches from a position, and what the page may search for |
//! | `story`, `countermodel` | a run or a countermodel, step by step, as the page shows it |
//! | `goal` | the verdicts on goals, and why a goal is out of reach |
//! | `picture` | pictures of leaders, acceptors and clients |

#[cfg(feature = "page")]
pub mod aim;
mod code;
#[cfg(feature = "full")]
pub mod countermodel;
mod goal;
#[cfg(feature = "page")]
pub mod live;
pub mod picture;
pub mod position;
#[cfg(feature = "page")]
pub mod questions;
pub mod search;
pub mod story;

use serde::{Deserialize, Serialize};
use synod_checker::story::Story;
use thiserror::Error;

use self::position::Position;
use crate::error::CheckError;
use crate::mutants::{Mutant, SOUND, mutant, mutants};
use crate::system::System;
use crate::systems::{LIVE, system};

/// A place in a run of a system, which stands for the state that the run has reached there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The name of the system.
    pub system: String,
    /// The name of the fault in the protocol. The name of the fault is empty if the protocol has no fault.
    #[serde(default)]
    pub fault: String,
    /// The codes of the run's steps, separated by points.
    #[serde(default)]
    pub run: String,
}

/// The reason why a question has no answer.
#[derive(Debug, Error)]
pub enum ExploreError {
    /// The question names a system, fault, property or step that does not exist.
    #[error("there is no {0} named '{1}': the link is of another version, or was changed")]
    Unknown(&'static str, String),
    /// The system has too many states for a search.
    #[error("the states of '{0}' are too many to be searched")]
    TooLarge(&'static str),
    /// The check that would answer the question could not be run.
    #[error(transparent)]
    Check(#[from] CheckError),
    /// The question is not valid JSON, or the answer could not be written as JSON.
    #[error("not a question: {0}")]
    Json(#[from] serde_json::Error),
}

impl Place {
    /// Creates the story of the run up to this place. For the last state of the run, the story also judges goals that
    /// must stay reachable, and goals that a cycle at the end of the run misses for ever.
    pub fn story(&self, refinement: bool) -> Result<Story, ExploreError> {
        let mut position = Position::of(self)?;
        let mut story = story::of(&mut position, refinement)?;
        self.judge_goals(&mut position, &mut story)?;
        Ok(story)
    }

    fn codes(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.run.split('.').filter(|code| !code.is_empty())
    }

    /// True if all steps of the run are possible with some fault, or with none. Then all its codes are understood.
    fn is_a_run(&self) -> bool {
        let faults = mutants().map(|it| it.name).chain([""]);
        let mut places = faults.map(|fault| Place { fault: fault.to_owned(), ..self.clone() });
        places.any(|place| Position::of(&place).is_ok_and(|end| end.left == 0))
    }

    fn system(&self) -> Result<&'static System, ExploreError> {
        let live = (self.system == LIVE.name).then_some(&LIVE);
        live.or_else(|| system(&self.system))
            .ok_or_else(|| ExploreError::Unknown("system", self.system.clone()))
    }

    fn fault(&self) -> Result<&'static Mutant, ExploreError> {
        if self.fault.is_empty() {
            return Ok(&SOUND);
        }
        mutant(&self.fault).ok_or_else(|| ExploreError::Unknown("fault", self.fault.clone()))
    }
}

/// A run that was replayed, and that violates no property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayedRun {
    /// The number of steps of the run that were replayed. The number of replayed steps is smaller than the number of
    /// steps in the run if some step needs a fault that was left out.
    pub steps: usize,
    /// The goals and examples that the run has reached at its end, such as "a command is chosen".
    pub reached: Vec<&'static str>,
}

/// A violation of a property in a replayed run.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("after step {step}, '{property}' is violated: {words}")]
pub struct Violation {
    /// The number of the step that violates the property.
    pub step: usize,
    /// The name of the violated property.
    pub property: &'static str,
    /// A description of the violation.
    pub words: String,
}

impl Violation {
    fn new((step, property, words): (usize, &'static str, &str)) -> Self {
        Violation { step, property, words: words.to_owned() }
    }

    /// Replays a run as [`replay_run`] does, but goes on after a violation. Returns the violations after each step, in
    /// the order of the steps.
    pub fn all(system: &str, fault: Option<&str>, run: &str) -> Result<Vec<Self>, ExploreError> {
        Ok(replayed(system, fault, run)?.violations().map(Self::new).collect())
    }
}

/// The reason why [`replay_run`] returned an error.
#[derive(Debug, Error)]
pub enum ReplayedRunError {
    /// The replay failed because the run violates a property.
    #[error(transparent)]
    Violation(#[from] Violation),
    /// The replay failed because the actors cannot repeat the run.
    #[error(transparent)]
    Explore(#[from] ExploreError),
}

/// Replays a run that the explorer has saved, and checks every property after each step.
///
/// The function returns an error if the run violates a property. A run that was saved with a fault may be replayed
/// without it, and then ends before the first step that needs the fault. A run that ends early for any other reason is
/// [`ExploreError::Unknown`], so that a test does not pass because its steps are not understood.
///
/// When the explorer saves a run as a test, the test calls this function.
pub fn replay_run(
    system: &str,
    fault: Option<&str>,
    run: &str,
) -> Result<ReplayedRun, ReplayedRunError> {
    let story = replayed(system, fault, run)?;
    match story.violation() {
        None => Ok(ReplayedRun { steps: story.steps(), reached: story.reached() }),
        Some(violation) => Err(Violation::new(violation).into()),
    }
}

fn replayed(system: &str, fault: Option<&str>, run: &str) -> Result<Story, ExploreError> {
    let (system, fault) = (system.to_owned(), fault.unwrap_or_default().to_owned());
    let place = Place { system, fault, run: run.to_owned() };
    let story = place.story(false)?;
    match story.left.checked_sub(1).and_then(|after| place.codes().nth_back(after)) {
        Some(code) if story.violation().is_none() && !place.is_a_run() => {
            Err(ExploreError::Unknown("possible step", code.to_owned()))
        }
        _ => Ok(story),
    }
}
