//! What the page may search for.

use serde::Deserialize;

use super::ExploreError;
use super::position::{Position, codes};
use super::search::Found;
use crate::model::paxos::backend::Backend;
use crate::model::paxos::hunt::{Sought, Strayed, search_in, stray};
use crate::model::paxos::properties::Kind;
use crate::model::paxos::system::Effort;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aim {
    /// The search looks for a violation of any property of states.
    Wrong,
    /// The search looks for the goal that the system must always be able to reach, or, if there is no such goal, for
    /// the system's first example.
    Right,
    /// The search looks for a state or a step that the proved specification does not allow.
    Stray,
    /// The search looks for a violation or an example of the property with this name, as `synod check` does.
    Property(String),
}

impl Position {
    pub(super) fn search(mut self, aim: &Aim) -> Result<Found, ExploreError> {
        if self.system.effort == Effort::Never {
            return Err(ExploreError::TooLarge(self.system.name));
        }
        self.search_from_here();
        let of_kind = |kind: Kind| self.properties().filter(move |p| p.kind == kind);
        let meant: Vec<_> = match aim {
            Aim::Wrong => of_kind(Kind::Always).collect(),
            Aim::Right => {
                let goals = of_kind(Kind::AlwaysReachable).chain(of_kind(Kind::Sometimes));
                goals.take(1).collect()
            }
            Aim::Stray => return self.search_for_stray(),
            Aim::Property(name) => return self.search_for(name),
        };
        Ok(self.search_for_any(&meant)?)
    }

    fn search_for_stray(mut self) -> Result<Found, ExploreError> {
        let Strayed { property, run, states, .. } =
            stray(self.system, &mut self.universe, &self.members, &|_| {})?;
        let found = run.map(|run| (codes(&self.universe, &run), property));
        Ok(Found::new(&self.codes, found, &states.into()))
    }

    fn search_for(self, name: &str) -> Result<Found, ExploreError> {
        let property = self.properties().find(|property| property.name == name);
        let property =
            property.ok_or_else(|| ExploreError::Unknown("property", name.to_owned()))?;
        let Position { system, universe, members, codes: before, .. } = self;
        let universe = (system, universe, &members);
        let Sought { bridge, run, cycle, states, .. } =
            search_in(universe, property, Backend::Symbolic, &|_| {})?;
        let run = run.map(|stem| stem.then(&cycle));
        let found =
            run.map(|run| (bridge.with_universe(|universe| codes(universe, &run)), property));
        Ok(Found::new(&before, found, &states))
    }
}
