//! Searches for a shortest run from a position, on decision diagrams.

use num_bigint::BigUint;
use serde::Serialize;
use synod_checker::engine::diagram::Node as Set;
use synod_checker::engine::observe::Monitor;
use synod_checker::engine::run::Run;
use synod_checker::engine::symbolic::Symbolic;
use synod_paxos::{Members, Node};

use super::position::{Position, START, codes};
use crate::error::CheckError;
use crate::mutants::Mutant;
use crate::properties::Property;
use crate::property_observer::PropertyObserver;
use crate::system::Bounds;

#[derive(Debug, Default, Serialize)]
pub struct Found {
    /// The codes of a whole run from the start to the finding, or `None` if the search found nothing.
    pub run: Option<String>,
    pub steps: usize,
    pub property: &'static str,
    /// True if only a story with the properties of the proofs shows the finding.
    pub proved: bool,
    /// True if `property` can be violated, but the run that was found delivers a message that is lost.
    pub needs_lost: bool,
    /// The number of visited states. If the search found nothing, the number includes all states that are reachable
    /// from the current position.
    states: String,
    /// If a search for any violation found nothing: the properties that it has judged.
    pub searched: Vec<&'static str>,
    /// If a search for any violation found nothing: the properties of steps that were too many to judge.
    pub unsearched: Vec<&'static str>,
}

/// All states that can come after a position.
pub(super) struct Reachable<'p> {
    symbolic: Symbolic<'p, Node<&'static Mutant>>,
    reach: Set,
    pub states: BigUint,
    bounds: &'static Bounds,
    members: &'p Members,
    before: &'p [String],
}

impl<'p> Reachable<'p> {
    pub fn from(at: &'p mut Position) -> Result<Self, CheckError> {
        at.search_from_here();
        let mut symbolic = Symbolic::new(&mut at.universe);
        let reach = symbolic.reach()?;
        let states = symbolic.count(reach);
        let bounds = &at.system.bounds;
        Ok(Reachable { symbolic, reach, states, bounds, members: &at.members, before: &at.codes })
    }

    /// Searches for a shortest run to a state in which one of these properties finds something.
    pub fn search(
        &mut self,
        properties: impl IntoIterator<Item = &'static Property>,
    ) -> Result<Found, CheckError> {
        let mut best: Option<(Run, &'static Property)> = None;
        for property in properties {
            let nodes = self.symbolic.universe().actors();
            for observer in
                PropertyObserver::for_diagrams(property, self.bounds, self.members, nodes)
            {
                let mut monitor = Monitor::new(observer);
                if !self.symbolic.finds(self.reach, &mut monitor) {
                    continue;
                }
                let run = self.symbolic.shortest(&mut monitor, &mut |_| {})?.unwrap_or_default();
                if best.as_ref().is_none_or(|(other, _)| run.steps.len() < other.steps.len()) {
                    best = Some((run, property));
                }
            }
        }
        let found =
            best.map(|(run, property)| (codes(self.symbolic.universe(), &run), property.name));
        Ok(Found::new(self.before, found, &self.states))
    }
}

impl Found {
    pub(super) fn new(
        before: &[String],
        found: Option<(Vec<String>, &'static str)>,
        states: &BigUint,
    ) -> Self {
        let nothing = Found { states: states.to_string(), ..Found::default() };
        let Some((more, property)) = found else { return nothing };
        let run = Some([before, &more].concat().join("."));
        // A crash in the start has a code, but is no step.
        let steps = more.iter().filter(|code| !code.starts_with(START)).count();
        Found { run, steps, property, ..nothing }
    }

    #[cfg(feature = "page")]
    pub(super) fn needing_a_lost_message(self, property: &'static str) -> Self {
        Found { property, needs_lost: true, ..self }
    }
}
