//! What the explorer's page asks, and what it is answered.

use serde::{Deserialize, Serialize};
use synod_checker::story::Story;
use synod_proofs::spec::paxos;

use super::aim::Aim;
use super::live::{Film, Visit};
use super::search::Found;
use super::{ExploreError, Place};
use crate::mutants::{Mutant, ORIGINS};
use crate::system::System;
use crate::systems::{LIVE, systems};

/// A question that the explorer's page can ask.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum Question {
    /// The question: which systems, faults and actions of the specification exist?
    Catalogue,
    /// The question: what has happened up to this place?
    Story {
        /// The place up to which to show the run.
        #[serde(flatten)]
        at: Place,
        /// True if the run must also be checked against the proved specification, and against what the proof of
        /// progress assumes.
        #[serde(default)]
        refinement: bool,
    },
    /// The question: what can still happen from this place?
    Search {
        /// The place at which the search starts.
        #[serde(flatten)]
        at: Place,
        /// What the search looks for.
        aim: Aim,
    },
    /// The question: what does the living cluster do in this span of time?
    Live(Visit),
}

/// An answer to a question of the explorer's page.
#[derive(Debug, Serialize)]
#[serde(untagged)]
#[allow(clippy::large_enum_variant, reason = "it is written out at once")]
pub enum Answer {
    /// The systems, the faults and the actions of the specification.
    Catalogue(Catalogue),
    /// A run of a system, step by step.
    Story(Story),
    /// The result of a search.
    Found(Found),
    /// A span of the living cluster's time.
    Film(Film),
}

impl Place {
    /// The fragment of the page's address that opens the run to this place at its start.
    pub fn link(&self, refinement: bool) -> String {
        let Place { system, fault, run } = self;
        let parts = [("system", system.as_str()), ("fault", fault), ("run", run)];
        let parts = parts.iter().filter(|(_, value)| !value.is_empty());
        let mut parts: Vec<String> = parts.map(|(name, value)| format!("{name}={value}")).collect();
        parts.extend((!run.is_empty()).then(|| "step=0".to_owned()));
        parts.extend(refinement.then(|| "proof=1".to_owned()));
        if parts.is_empty() { String::new() } else { format!("#{}", parts.join("&")) }
    }
}

/// Answers a question of the explorer's page.
pub fn answer(question: &Question) -> Result<Answer, ExploreError> {
    Ok(match question {
        Question::Catalogue => Answer::Catalogue(Catalogue::new()),
        Question::Story { at, refinement } => Answer::Story(at.story(*refinement)?),
        Question::Search { at, aim } => Answer::Found(at.search(aim)?),
        Question::Live(visit) => Answer::Film(visit.film()?),
    })
}

/// Answers a question that is given as JSON, and returns the answer as JSON.
pub fn reply(question: &[u8]) -> Result<Vec<u8>, ExploreError> {
    Ok(serde_json::to_vec(&answer(&serde_json::from_slice(question)?)?)?)
}

/// The catalogue of all systems, faults, and actions of the specification.
#[derive(Debug, Serialize)]
pub struct Catalogue {
    /// The systems that can be searched.
    systems: Vec<Entry>,
    /// The name of the living cluster's system, which has too many states for a search.
    living: &'static str,
    /// The number of commands that a visitor can send. The client sends its first by itself.
    sends: u64,
    /// The faults, grouped by their origin.
    origins: Vec<(&'static str, Vec<Fault>)>,
    actions: Vec<Action>,
}

#[derive(Debug, Serialize)]
struct Entry {
    name: &'static str,
    about: &'static str,
    bounds: String,
    states: String,
}

#[derive(Debug, Serialize)]
struct Fault {
    name: &'static str,
    about: &'static str,
    system: &'static str,
    property: &'static str,
}

#[derive(Debug, Serialize)]
struct Action {
    name: &'static str,
    about: &'static str,
    guards: Vec<Guard>,
}

/// A guard of an action, with the lines of code that enforce the guard.
#[derive(Debug, Serialize)]
struct Guard {
    name: &'static str,
    about: &'static str,
    upheld: Vec<(&'static str, &'static str)>,
}

impl Catalogue {
    /// Creates the whole catalogue.
    fn new() -> Self {
        let system = |system: &'static System| Entry {
            name: system.name,
            about: system.about,
            bounds: system.bounds.to_string(),
            states: system.states.to_string(),
        };
        let fault = |fault: &'static Mutant| Fault {
            name: fault.name,
            about: fault.fault,
            system: fault.system,
            property: fault.property,
        };
        let guard = |guard: &synod_proofs::spec::Guard| Guard {
            name: guard.named.name,
            about: guard.named.words,
            upheld: guard.upheld.to_vec(),
        };
        let actions = paxos().actions.into_iter().map(|action| Action {
            name: action.name,
            about: action.words,
            guards: action.guards.iter().map(guard).collect(),
        });
        Catalogue {
            systems: systems().map(system).collect(),
            living: LIVE.name,
            sends: LIVE.bounds.clients.iter().map(|client| client.commands - 1).sum(),
            origins: ORIGINS
                .iter()
                .map(|(from, all)| (*from, all.iter().map(fault).collect()))
                .collect(),
            actions: actions.collect(),
        }
    }
}
