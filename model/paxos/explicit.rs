//! Checks a system state by state.

use num_bigint::BigUint;
use synod_checker::engine::explicit::{Until, explore_up_to};
use synod_checker::engine::observe::{Monitor, Scope};
use synod_checker::engine::symmetry::Symmetry;
use synod_checker::engine::universe::DiskModel;
use synod_paxos::{Node, Paxos, Rulebook};

use super::acceptor_symmetry::symmetry_for;
use super::backend::Backend;
use super::error::CheckError;
use super::hunt::hunt;
use super::properties::{Kind, Property};
use super::property_observer::watch;
use super::report::{Outcome, Report};
use super::system::System;
use super::trace::Trace;

pub(super) fn check_explicit(
    system: &'static System,
    held: &[&'static Property],
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Result<Report, CheckError> {
    let (mut universe, members) = system.universe(&Paxos, DiskModel::Sound)?;
    let now = |property: &&Property| matches!(property.kind, Kind::Always | Kind::Sometimes);
    let (now, of_runs): (Vec<&'static Property>, Vec<_>) = held.iter().copied().partition(now);
    let watch = |property: &&'static Property| watch(property, &members, &universe);
    let mut watches: Vec<_> = now.iter().map(watch).collect();
    let watched_steps = held.iter().any(|property| property.looks_at() == Scope::Steps);
    let symmetry = symmetry_for(system, backend)?;
    let symmetry = symmetry.as_ref().map(|symmetry| symmetry as &dyn Symmetry<Node>);
    let until = Until::Exhausted;
    let explored =
        explore_up_to(&mut universe, &mut watches, symmetry, until, |n| progress(&n.into()))?;
    let mut outcomes = Vec::new();
    let looked = watches.iter().map(Monitor::looked);
    for ((property, run), looked) in now.into_iter().zip(explored.found).zip(looked) {
        let holds = run.is_some() == (property.kind == Kind::Sometimes);
        let shows = run.filter(|_| property.kind == Kind::Always);
        let trace = shows.map(|run| Trace::of_run(system, &universe, &members, &run, property));
        outcomes.push(Outcome::new(system, property, holds, looked, trace.transpose()?));
    }
    for property in of_runs {
        outcomes.push(of_all_runs(system, &Paxos, DiskModel::Sound, property, progress)?);
    }
    Ok(Report {
        visited: Some(explored.states),
        steps: Some(explored.steps),
        judged: watched_steps.then_some(explored.judged),
        depth: Some(explored.depth),
        complete: explored.exhausted,
        outcomes,
        ..Report::new(system, backend, explored.with_images.into())
    })
}

/// Judges a property of whole runs, which needs a separate search.
pub(super) fn of_all_runs<R: Rulebook>(
    system: &'static System,
    rulebook: &R,
    machine: DiskModel,
    property: &'static Property,
    progress: &dyn Fn(&BigUint),
) -> Result<Outcome, CheckError> {
    let hunt = hunt(system, rulebook, machine, property, Backend::Symbolic, progress)?;
    // Remembered facts can split a state into several states, but never merge states, so a complete search finds at
    // least `system.states` states.
    let few =
        property.kind == Kind::AlwaysWithHistory && hunt.states < BigUint::from(system.states);
    if few && hunt.trace.is_none() {
        return Err(CheckError::Unfinished(property.name));
    }
    Ok(Outcome::new(system, property, hunt.trace.is_none(), hunt.looked, hunt.trace))
}
