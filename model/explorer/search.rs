//! Searches for a shortest run from a position.

use num_bigint::BigUint;
use serde::Serialize;

use super::position::{Position, codes};
use crate::model::checker::engine::run::Run;
use crate::model::checker::engine::symbolic::Symbolic;
use crate::model::paxos::error::CheckError;
use crate::model::paxos::properties::Property;
use crate::model::paxos::property_observer::watch;

#[derive(Debug, Serialize)]
pub struct Found {
    /// The codes of a whole run from the start to the finding, or `None` if the search found nothing.
    pub run: Option<String>,
    pub steps: usize,
    pub property: &'static str,
    /// The number of visited states. If the search found nothing, the number includes all states that are reachable
    /// from the current position.
    states: String,
}

impl Position {
    /// True if the system can reach a state in which the property finds something.
    pub(super) fn reaches(mut self, property: &'static Property) -> Result<bool, CheckError> {
        self.search_from_here();
        Ok(self.search_for_any(&[property])?.run.is_some())
    }

    pub(super) fn search_for_any(
        mut self,
        properties: &[&'static Property],
    ) -> Result<Found, CheckError> {
        let mut monitors: Vec<_> = properties
            .iter()
            .map(|property| watch(property, &self.members, &self.universe))
            .collect();
        let mut symbolic = Symbolic::new(&mut self.universe);
        let reach = symbolic.reach()?;
        let states = symbolic.count(reach);
        let mut best: Option<(Run, &'static Property)> = None;
        for (property, monitor) in properties.iter().zip(&mut monitors) {
            if symbolic.finds(reach, monitor) {
                let run = symbolic.shortest(monitor, &mut |_| {})?.unwrap_or_default();
                let is_better = |(other, _): &(Run, _)| run.steps.len() < other.steps.len();
                if best.as_ref().is_none_or(is_better) {
                    best = Some((run, property));
                }
            }
        }
        let found = best.map(|(run, property)| (codes(&self.universe, &run), property));
        Ok(Found::new(&self.codes, found, &states))
    }
}

impl Found {
    pub(super) fn new(
        before: &[String],
        found: Option<(Vec<String>, &'static Property)>,
        states: &BigUint,
    ) -> Self {
        let states = states.to_string();
        let Some((more, property)) = found else {
            return Found { run: None, steps: 0, property: "", states };
        };
        let run = Some([before, &more].concat().join("."));
        Found { run, steps: more.len(), property: property.name, states }
    }
}
