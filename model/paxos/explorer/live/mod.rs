//! The living cluster: a run of the system [`LIVE`], whose steps a clock and a visitor choose.
//!
//! The run follows from the visitor's acts alone, so each question plays it again from the start. That is quick, because
//! the engine calls a handler only once for each state and input.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | the question, the answer, and the judging of each state |
//! | `world` | the clock, the timers and the network |

mod world;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use synod_checker::engine::observe::{FactsId, Monitor, Remember};
use synod_checker::story::{Cell, Picture};
use synod_paxos::Node;

use self::world::World;
use super::position::{Position, codes};
use super::{ExploreError, Place};
use crate::error::CheckError;
use crate::facts::Fact;
use crate::findings::chosen;
use crate::mutants::Mutant;
use crate::property_observer::{PropertyObserver, watch};
use crate::refinement::EXPLAINED;
use crate::systems::LIVE;

/// Microseconds of virtual time since the start.
pub type Time = u64;

/// A visit ends at this time, at this many acts, or when its run has this many steps, which a link can still hold.
const END: Time = 120_000_000;
const MOST_ACTS: usize = 100;
const MOST_STEPS: usize = 2000;

/// The longest span that one answer shows.
const LONGEST_SPAN: Time = 2_000_000;

/// What a visitor has done, and which span of time the page needs.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Visit {
    #[serde(default)]
    pub fault: String,
    pub acts: Vec<(Time, Act)>,
    pub from: Time,
    pub until: Time,
}

/// Members are counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Act {
    Send,
    Kill(usize),
    Start(usize),
    Pause(usize),
    Resume(usize),
    Cut(usize, usize),
    Mend(usize, usize),
}

#[derive(Debug, Serialize)]
pub struct Film {
    pub actors: Vec<String>,
    pub properties: Vec<&'static str>,
    /// The cluster at the start of the span, and after each change within it.
    pub moments: Vec<Moment>,
    pub flights: Vec<Flight>,
    /// The codes of a run to the state at the end of the span. Steps that lead back to an earlier state are left out.
    pub run: String,
    /// True if nothing happens after the last moment: a property is violated, or the visit has reached a limit.
    pub ended: bool,
}

#[derive(Debug, PartialEq, Serialize)]
pub struct Moment {
    pub at: Time,
    pub actors: Vec<Picture>,
    pub chosen: Vec<Cell>,
    /// For each member, when its election timer was started, and when it runs out.
    pub elections: Vec<Option<(Time, Time)>>,
    /// The name of a violated property, and what is wrong.
    pub violated: Option<(&'static str, String)>,
}

/// A message between two actors of different members.
#[derive(Debug, Serialize)]
pub struct Flight {
    pub from: usize,
    pub to: usize,
    pub sent: Time,
    pub arrives: Time,
    pub lost: bool,
    pub words: String,
}

type Watch = Monitor<Node<&'static Mutant>, PropertyObserver>;

/// Judges each state of the run against one property.
struct Judge {
    watch: Watch,
    before: Option<FactsId>,
    remembered: BTreeSet<Fact>,
}

impl Judge {
    fn violated(&mut self, at: &Position) -> Option<(&'static str, String)> {
        let Judge { watch, before, remembered } = self;
        let state: Vec<_> = at.state.iter().collect();
        let now = watch.facts(&at.universe, &state);
        if *before == Some(now) {
            return None;
        }
        if Remember::<Node>::remembers(watch.observer()) {
            remembered.extend(watch.news(*before, now, remembered));
        }
        *before = Some(now);
        let facts = watch.members(now).into_iter().chain(remembered.iter().cloned()).collect();
        Some((watch.observer().property.name, watch.observer().judge(&facts).found()?))
    }
}

impl Visit {
    pub fn film(&self) -> Result<Film, ExploreError> {
        let start =
            Place { system: LIVE.name.to_owned(), fault: self.fault.clone(), ..Place::default() };
        let at = Position::of(&start)?;
        let watch = |property| watch(property, &at.members, &at.universe);
        let judge = |it| Judge { watch: watch(it), before: None, remembered: BTreeSet::new() };
        let (mut judges, mut votes) =
            (LIVE.properties().map(judge).collect::<Vec<_>>(), watch(&EXPLAINED));
        let mut world = World::new(at, self.acts.get(..MOST_ACTS).unwrap_or(&self.acts));
        let until = self.until.min(END);
        let from = self.from.clamp(until.saturating_sub(LONGEST_SPAN), until);
        let (mut moments, mut flights, mut violated) = (Vec::<Moment>::new(), Vec::new(), None);
        loop {
            let is_over = violated.is_some() || world.at.run.steps.len() >= MOST_STEPS;
            let next = world.next_time().filter(|it| *it <= until && !is_over);
            if next.is_none_or(|it| it > from && it > world.now) {
                let now = moment(&world, &mut votes, violated.clone());
                let is_same =
                    |it: &Moment| (&it.actors, &it.elections) == (&now.actors, &now.elections);
                if next.is_none() || !moments.last().is_some_and(is_same) {
                    moments.push(now);
                }
            }
            if next.is_none() {
                world.at.universe.healthy().map_err(CheckError::from)?;
                let Position { universe, run, .. } = &world.at;
                return Ok(Film {
                    actors: (0..universe.actors().len())
                        .map(|it| LIVE.bounds.name(it.into()))
                        .collect(),
                    properties: LIVE.properties().map(|it| it.name).collect(),
                    moments,
                    flights,
                    run: codes(universe, run).join("."),
                    ended: is_over || until == END || self.acts.len() >= MOST_ACTS,
                });
            }
            if world.step(from, &mut flights) {
                violated = judges.iter_mut().find_map(|judge| judge.violated(&world.at));
            }
        }
    }
}

fn moment(world: &World, votes: &mut Watch, violated: Option<(&'static str, String)>) -> Moment {
    let Position { universe, state, members, .. } = &world.at;
    let picture = |(actor, node): (usize, &Node<_>)| {
        let (state, storage) = universe.view(actor, state.get(actor)?.core);
        Some(super::picture::of(node.role(), state, storage))
    };
    let facts = votes.facts(universe, &state.iter().collect::<Vec<_>>());
    Moment {
        at: world.now,
        actors: universe.actors().iter().enumerate().filter_map(picture).collect(),
        chosen: chosen(members, &votes.members(facts))
            .iter()
            .map(super::picture::cell_of_choice)
            .collect(),
        elections: world.elections(),
        violated,
    }
}
