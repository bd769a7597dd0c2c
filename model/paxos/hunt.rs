//! Searches for a single, shortest counterexample, and explains it in words.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use num_bigint::BigUint;
use stateright::{Expectation, Model};
use synod_checker::engine::bridge::Bridge;
use synod_checker::engine::explicit::{Until, explore_up_to};
use synod_checker::engine::liveness::fairness;
use synod_checker::engine::observe::{Monitor, Scope};
use synod_checker::engine::run::{Run, RunStep};
use synod_checker::engine::symbolic::Symbolic;
use synod_checker::engine::symmetry::Symmetry;
use synod_checker::engine::universe::{DiskModel, Universe};
use synod_paxos::{Members, Node, Rulebook};

use super::acceptor_symmetry::symmetry_for;
use super::backend::Backend;
use super::error::CheckError;
use super::facts::Facts;
use super::properties::{Kind, Property};
use super::property_observer::{PropertyObserver, watch};
use super::refinement::{STATES, STEPS, steps_of};
use super::stock::{self, StockHunt};
use super::system::System;
use super::trace::{InWords, Trace};

#[derive(Debug)]
pub struct Hunt {
    pub system: &'static System,
    pub property: &'static Property,
    pub trace: Option<Trace>,
    pub states: BigUint,
    /// The number of states, or of sets of facts, that the property has judged; see [`Monitor::looked`].
    pub looked: u64,
    pub elapsed: Duration,
}

impl Hunt {
    fn of_stock<R: Rulebook>(hunt: &StockHunt<R>, elapsed: Duration) -> Self {
        let (system, property, trace) = (hunt.model.cfg.system, hunt.property, hunt.trace());
        Hunt { system, property, trace, states: hunt.states.into(), looked: hunt.looked, elapsed }
    }
}

/// Searches for a shortest run that violates a property, or that shows an example of the property, and stops at the
/// first run that it finds.
///
/// For some kinds of properties, the search method is the same for every back end:
/// - [`Kind::AlwaysWithHistory`] is judged state by state, on states that hold what is remembered.
/// - [`Kind::Eventually`] is judged on the graph of fair runs.
/// - [`Kind::AlwaysReachable`] is judged with decision diagrams. Stock Stateright is an exception, because it has its
///   own search for this kind of property.
/// - The properties of [`progress`](super::progress) are always judged by the engine.
pub fn hunt<R: Rulebook>(
    system: &'static System,
    rulebook: &R,
    machine: DiskModel,
    property: &'static Property,
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Result<Hunt, CheckError> {
    let start = Instant::now();
    if backend == Backend::Stateright
        && !matches!(property.kind, Kind::AlwaysWithHistory | Kind::Eventually)
        && !property.is_of_progress()
    {
        return stock::hunt(system, rulebook, property, &|n| progress(&n.into()))
            .map(|hunt| Hunt::of_stock(&hunt, start.elapsed()));
    }
    let sought = search(system, rulebook, machine, property, backend, progress)?;
    let Sought { trace, states, looked, .. } = sought;
    Ok(Hunt { system, property, trace, states, looked, elapsed: start.elapsed() })
}

pub struct Sought<R: Rulebook> {
    pub bridge: Bridge<Node<R>, PropertyObserver>,
    pub run: Option<Run>,
    /// The steps that can repeat for ever after the run, if that is how it violates the property.
    pub cycle: Vec<RunStep>,
    pub trace: Option<Trace>,
    pub states: BigUint,
    pub looked: u64,
}

/// Searches like [`hunt`], but always uses the checking engine. The function also returns the run that it has found.
/// The returned Stateright model has all properties of the system that Stateright can judge. It also has the property that
/// was sought, unless Stateright cannot judge that and no run violates it.
pub fn search<R: Rulebook>(
    system: &'static System,
    rulebook: &R,
    machine: DiskModel,
    property: &'static Property,
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Result<Sought<R>, CheckError> {
    let (universe, members) = system.universe(rulebook, machine)?;
    let sought = search_in((system, universe, &members), property, None, backend, progress)?;
    let in_words = |run| {
        let words = |u: &_| Trace::of_lasso(system, u, &members, run, &sought.cycle, property);
        sought.bridge.with_universe(words)
    };
    let trace = sought.run.as_ref().map(in_words).transpose()?;
    hold_to_all(system.properties().chain([property]), &members, &sought.bridge)?;
    if let (true, Some(run)) = (property.kind.is_goal(), &sought.run) {
        sought.bridge.refute(property.name, run)?;
    }
    Ok(Sought { trace, ..sought })
}

/// Searches the universe of a system, starting from the initial states of its actors. The result does not describe the
/// run in words yet. If a run has led to these states, `past` has what the property remembers of it.
pub(crate) fn search_in<R: Rulebook>(
    (system, mut universe, members): (&'static System, Universe<Node<R>>, &Members),
    property: &'static Property,
    past: Option<Facts>,
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Result<Sought<R>, CheckError> {
    let mut look = watch(property, members, &universe);
    // Only the explicit back end judges steps one by one.
    let steps = property.looks_at() == Scope::Steps;
    let backend = if steps { Backend::Explicit } else { backend };
    if property.kind == Kind::AlwaysWithHistory {
        let bridge = bridge(system, universe);
        bridge.hold_to(Expectation::Always, property.name, look)?;
        if let Some(past) = past {
            bridge.remember(past);
        }
        let (run, states) = bridge.first_violation(|n| progress(&n.into()))?;
        let states = states.into();
        let looked = bridge.looked(property.name);
        return Ok(Sought { bridge, run, cycle: Vec::new(), trace: None, states, looked });
    }
    let mut cycle = Vec::new();
    let (run, states) = match (property.kind, backend) {
        (Kind::Eventually, _) => {
            let fairness = fairness(&mut universe, &mut look, |n| progress(&n.into()))?;
            cycle.extend(fairness.lasso.iter().flat_map(|lasso| &lasso.cycle));
            (fairness.lasso.map(|lasso| lasso.stem), fairness.states.into())
        }
        (Kind::Always | Kind::Sometimes, Backend::Explicit | Backend::Symmetry) => {
            explicit(system, &mut universe, &mut look, backend, progress)?
        }
        _ => symbolic(&mut universe, &mut look, progress)?,
    };
    let (bridge, looked) = (bridge(system, universe), look.looked());
    Ok(Sought { bridge, run, cycle, trace: None, states, looked })
}

/// Prepares a system for Stateright's Explorer, with all properties that Stateright can judge.
pub fn explorable<R: Rulebook>(
    system: &'static System,
    rulebook: &R,
    machine: DiskModel,
) -> Result<Bridge<Node<R>, PropertyObserver>, CheckError> {
    let (universe, members) = system.universe(rulebook, machine)?;
    let bridge = bridge(system, universe);
    hold_to_all(system.properties(), &members, &bridge)?;
    Ok(bridge)
}

fn bridge<R: Rulebook>(
    system: &'static System,
    universe: Universe<Node<R>>,
) -> Bridge<Node<R>, PropertyObserver> {
    Bridge::new(universe, Arc::new(InWords(&system.bounds)))
}

fn hold_to_all<R: Rulebook>(
    properties: impl Iterator<Item = &'static Property>,
    members: &Members,
    bridge: &Bridge<Node<R>, PropertyObserver>,
) -> Result<(), CheckError> {
    let mut held: BTreeSet<_> = bridge.properties().into_iter().map(|p| p.name).collect();
    for property in properties {
        if !held.insert(property.name) {
            continue;
        }
        let expectation = match property.kind {
            Kind::Always | Kind::AlwaysWithHistory => Expectation::Always,
            Kind::Sometimes => Expectation::Sometimes,
            Kind::AlwaysReachable | Kind::Eventually => continue,
        };
        let watch = bridge.with_universe(|universe| watch(property, members, universe));
        bridge.hold_to(expectation, property.name, watch)?;
    }
    Ok(())
}

type Found = Result<(Option<Run>, BigUint), CheckError>;

fn explicit<R: Rulebook>(
    system: &'static System,
    universe: &mut Universe<Node<R>>,
    watch: &mut Monitor<Node<R>, PropertyObserver>,
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Found {
    let symmetry = symmetry_for(system, backend)?;
    let symmetry = symmetry.as_ref().map(|symmetry| symmetry as &dyn Symmetry<Node<R>>);
    let progress = |n: usize| progress(&n.into());
    let watches = std::slice::from_mut(watch);
    let explored = explore_up_to(universe, watches, symmetry, Until::Found, progress)?;
    Ok((explored.found.into_iter().flatten().next(), explored.states.into()))
}

fn symbolic<R: Rulebook>(
    universe: &mut Universe<Node<R>>,
    watch: &mut Monitor<Node<R>, PropertyObserver>,
    progress: &dyn Fn(&BigUint),
) -> Found {
    let mut symbolic = Symbolic::new(universe);
    let mut states = BigUint::ZERO;
    let mut count = |reached| {
        progress(&reached);
        states = reached;
    };
    let run = if watch.observer().property.kind == Kind::AlwaysReachable {
        let reach = symbolic.reach()?;
        symbolic.finds(reach, watch);
        let goal = symbolic.select(reach, watch);
        let stuck = symbolic.stuck(reach, goal)?;
        symbolic.shortest_to(stuck, &mut count)?
    } else {
        symbolic.shortest(watch, &mut count)?
    };
    Ok((run, states))
}

/// The first state or step that the specification does not allow, and the property that this state or step violates.
/// The specification and its checks are described in [`refinement`](super::refinement). If the specification allows all
/// states and steps, the field `property` contains the first of the checked properties.
pub(crate) struct Strayed {
    pub property: &'static Property,
    pub run: Option<Run>,
    pub states: usize,
    pub looked: u64,
}

pub(crate) fn stray<R: Rulebook>(
    system: &System,
    universe: &mut Universe<Node<R>>,
    members: &Members,
    progress: &dyn Fn(&BigUint),
) -> Result<Strayed, CheckError> {
    let held: Vec<_> = steps_of(system).chain(&STATES).collect();
    let mut watches: Vec<_> = held.iter().map(|p| watch(p, members, universe)).collect();
    let progress = |n: usize| progress(&n.into());
    let explored = explore_up_to(universe, &mut watches, None, Until::Found, progress)?;
    let place = explored.found.iter().position(Option::is_some).unwrap_or(0);
    let property = held.get(place).copied().unwrap_or(&STEPS[0]);
    let looked = watches.get(place).map_or(0, Monitor::looked);
    let run = explored.found.into_iter().flatten().next();
    Ok(Strayed { property, run, states: explored.states, looked })
}
