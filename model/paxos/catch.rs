//! Looks for the run in which a mutant does harm.

use std::time::Instant;

use num_bigint::BigUint;
use synod_checker::engine::symbolic::Symbolic;
use synod_checker::engine::universe::DiskModel;

use super::backend::Backend;
use super::error::CheckError;
use super::hunt::{Hunt, Strayed, hunt, stray};
use super::mutants::Mutant;
use super::progress;
use super::properties::property;
use super::property_observer::watch;
use super::system::System;
use super::systems::system;
use super::trace::Trace;

fn system_of(mutant: &'static Mutant) -> Result<&'static System, CheckError> {
    system(mutant.system).ok_or(mutant.misnamed(mutant.system))
}

pub fn catch(
    mutant: &'static Mutant,
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Result<Hunt, CheckError> {
    let system = system_of(mutant)?;
    let property = property(mutant.property).ok_or(mutant.misnamed(mutant.property))?;
    if backend == Backend::Stateright && mutant.machine != DiskModel::Sound {
        return Err(CheckError::NotInStock(mutant.name));
    }
    hunt(system, &mutant, mutant.machine, property, backend, progress)
}

/// Looks for a run after which the mutant violates a property of [`progress`], the first that it violates at all.
pub fn catch_by_progress(
    mutant: &'static Mutant,
    progress: &dyn Fn(&BigUint),
) -> Result<Hunt, CheckError> {
    let start = Instant::now();
    let system = system_of(mutant)?;
    let (mut universe, members) = system.universe(&mutant, mutant.machine)?;
    let watch = |property| (property, watch(property, &members, &universe));
    let mut watches: Vec<_> = progress::properties_of(system).map(watch).collect();
    let mut symbolic = Symbolic::new(&mut universe);
    let reach = symbolic.reach()?;
    for (property, watch) in &mut watches {
        if symbolic.finds(reach, watch) {
            return hunt(system, &mutant, mutant.machine, property, Backend::Symbolic, progress);
        }
    }
    let (states, elapsed) = (symbolic.count(reach), start.elapsed());
    let looked = watches.iter().map(|(_, watch)| watch.looked()).sum();
    Ok(Hunt { system, property: &progress::NO_DEAD_END, trace: None, states, looked, elapsed })
}

pub fn catch_by_specification(
    mutant: &'static Mutant,
    progress: &dyn Fn(&BigUint),
) -> Result<Hunt, CheckError> {
    let start = Instant::now();
    let system = system_of(mutant)?;
    let (mut universe, members) = system.universe(&mutant, mutant.machine)?;
    let Strayed { property, run, states, looked } =
        stray(system, &mut universe, &members, progress)?;
    let in_words = |run| Trace::of_run(system, &universe, &members, &run, property);
    let trace = run.map(in_words).transpose()?;
    let (states, elapsed) = (states.into(), start.elapsed());
    Ok(Hunt { system, property, trace, states, looked, elapsed })
}
