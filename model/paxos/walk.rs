//! Explores systems by random walks. Random walks are for systems with too many states to visit them all.

use synod_checker::engine::swarm::{Swarmed, Walks, swarm};
use synod_checker::engine::universe::DiskModel;
use synod_paxos::Rulebook;

use super::error::CheckError;
use super::properties::{Kind, Property};
use super::property_observer::watch;
use super::system::System;
use super::trace::Trace;

/// The result of exploring a system by random walks. Random walks can never show that a property holds.
#[derive(Debug)]
pub struct Swarm {
    pub swarmed: Swarmed,
    /// For each property, the number of the first walk in which the property had a finding, and a description of that
    /// walk.
    pub found: Vec<(&'static Property, Option<(u64, Trace)>)>,
}

/// Explores a system by random walks, and judges those of the properties that a single run can show.
pub fn walk<R: Rulebook>(
    system: &'static System,
    properties: impl IntoIterator<Item = &'static Property>,
    rulebook: &R,
    machine: DiskModel,
    walks: Walks,
    progress: &dyn Fn(u64),
) -> Result<Swarm, CheckError> {
    let (mut universe, members) = system.universe(rulebook, machine)?;
    let seen = |kind| matches!(kind, Kind::Always | Kind::AlwaysWithHistory | Kind::Sometimes);
    let held: Vec<_> = properties.into_iter().filter(|property| seen(property.kind)).collect();
    let watch = |property: &&'static Property| watch(property, &members, &universe);
    let mut watches: Vec<_> = held.iter().map(watch).collect();
    let swarmed = swarm(&mut universe, &mut watches, walks, progress)?;
    let mut found = Vec::new();
    for (property, first) in held.into_iter().zip(&swarmed.found) {
        let trace = first.as_ref().map(|(walk, run)| {
            let trace = Trace::of_run(system, &universe, &members, run, property);
            trace.map(|trace| (*walk, trace))
        });
        found.push((property, trace.transpose()?));
    }
    Ok(Swarm { swarmed, found })
}
