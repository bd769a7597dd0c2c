//! What the page may search for.

use num_bigint::BigUint;
use serde::Deserialize;
use synod_checker::engine::observe::Scope;

use super::position::{Position, codes};
use super::search::{Found, Reachable};
use super::{ExploreError, Place};
use crate::backend::Backend;
use crate::hunt::{Sought, Strayed, search_in, stray};
use crate::properties::{Kind, Property};
use crate::system::Effort;

/// The most states whose steps a search judges one by one. That takes some seconds.
const ONE_BY_ONE: u32 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aim {
    /// The search looks for a violation of any property that `synod check` judges, also with `--progress` and
    /// `--refinement`. Those of the system come first.
    Wrong,
    /// The search looks for the goal that the system must always be able to reach, or, if there is no such goal, for
    /// the system's first example.
    Right,
    /// The search looks for a state or a step that the proved specification does not allow.
    Stray,
    /// The search looks for a violation or an example of the property with this name, as `synod check` does.
    Property(String),
}

impl Place {
    /// Searches for a shortest run from this place to the aim of the search.
    pub fn search(&self, aim: &Aim) -> Result<Found, ExploreError> {
        let mut at = Position::of(self)?;
        if at.system.effort == Effort::Never {
            return Err(ExploreError::TooLarge(at.system.name));
        }
        match aim {
            Aim::Wrong => self.search_for_any_violation(at),
            Aim::Right => {
                let of_kind = |kind: Kind| at.properties().find(|it| it.kind == kind);
                let goal = of_kind(Kind::AlwaysReachable).or(of_kind(Kind::Sometimes));
                Ok(Reachable::from(&mut at)?.search(goal)?)
            }
            Aim::Stray => at.search_for_stray(),
            Aim::Property(name) => {
                let property = at.properties().find(|property| property.name == name);
                self.search_for(
                    property.ok_or_else(|| ExploreError::Unknown("property", name.clone()))?,
                )
            }
        }
    }

    fn search_for_any_violation(&self, mut at: Position) -> Result<Found, ExploreError> {
        let story = self.story(true)?;
        let before = at.codes.clone();
        let here = |proved: bool| {
            let held = story.violated_at_the_end().find(|held| held.proved == proved)?;
            Some(Found::new(&before, Some((Vec::new(), held.name)), &BigUint::from(1u8)))
        };
        if let Some(found) = here(false) {
            return Ok(found);
        }
        let own: Vec<_> = at.properties().filter(|it| it.kind != Kind::Sometimes).collect();
        let of_proofs = at.properties_of_proofs();
        let mut reachable = Reachable::from(&mut at)?;
        let found = reachable.search(own.iter().copied().filter(|it| it.kind == Kind::Always))?;
        if found.run.is_some() {
            return Ok(found);
        }
        for property in own.iter().filter(|it| it.kind != Kind::Always) {
            let found = self.search_for(property)?;
            if found.run.is_some() || found.needs_lost {
                return Ok(found);
            }
        }
        let is_small = reachable.states <= BigUint::from(ONE_BY_ONE);
        let (of_steps, of_states): (Vec<&Property>, _) =
            of_proofs.into_iter().partition(|it| it.looks_at() == Scope::Steps);
        let mut found = match here(true) {
            Some(found) => found,
            None => reachable.search(of_states.iter().copied())?,
        };
        if found.run.is_none() && is_small {
            found = Position::of(self)?.search_for_stray()?;
        }
        found.proved = found.run.is_some();
        if found.run.is_none() {
            found.searched = own.iter().chain(&of_states).map(|it| it.name).collect();
            let list = if is_small { &mut found.searched } else { &mut found.unsearched };
            list.extend(of_steps.iter().map(|it| it.name));
        }
        Ok(found)
    }

    fn search_for(&self, property: &'static Property) -> Result<Found, ExploreError> {
        let mut at = Position::of(self)?;
        let past = at.past(property)?;
        if property.kind == Kind::Eventually && past.has_found {
            return Ok(Found::new(
                &at.codes,
                None,
                &Reachable::from(&mut Position::of(self)?)?.states,
            ));
        }
        // A goal assumes a network that loses nothing for good. Otherwise losses would violate it without any fault.
        if property.kind.is_goal() {
            at.lost.clear();
        }
        at.search_from_here();
        let Position { system, universe, members, codes: before, .. } = at;
        let past = (!before.is_empty()).then_some(past.remembered);
        let Sought { bridge, run, cycle, states, .. } =
            search_in((system, universe, &members), property, past, Backend::Symbolic, &|_| {})?;
        let run = run.map(|stem| stem.then(&cycle));
        let more = run.map(|run| (bridge.with_universe(|it| codes(it, &run)), property.name));
        let found = Found::new(&before, more, &states);
        if let Some(run) = &found.run
            && Position::of(&Place { run: run.clone(), ..self.clone() })?.left > 0
        {
            let nothing = Found::new(&before, None, &states);
            return Ok(nothing.needing_a_lost_message(property.name));
        }
        Ok(found)
    }
}

impl Position {
    fn search_for_stray(mut self) -> Result<Found, ExploreError> {
        self.search_from_here();
        let Strayed { property, run, states, .. } =
            stray(self.system, &mut self.universe, &self.members, &|_| {})?;
        let found = run.map(|run| (codes(&self.universe, &run), property.name));
        Ok(Found::new(&self.codes, found, &states.into()))
    }
}
