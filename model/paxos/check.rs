//! Runs the checks of systems and mutants, and reports the results.
//!
//! **Architecture invariant: a check passes only if it has visited all states, and their number is the expected one.**
//!
//! **Architecture invariant: a property passes only if it has judged a state, or the system leaves it out with a
//! reason.**

use std::time::Instant;

use num_bigint::BigUint;
use stateright::HasDiscoveries;
use synod_checker::engine::diagram::{EMPTY, Node as Set};
use synod_checker::engine::observe::{Monitor, Scope};
use synod_checker::engine::symbolic::{Alone, Symbolic};
use synod_checker::engine::universe::{DiskModel, Universe};
use synod_paxos::{Members, Node, Paxos, Reductions, Role, Rulebook};

use super::backend::{Backend, Held};
use super::error::CheckError;
use super::explicit::{check_explicit, of_all_runs};
use super::features::{Matrix, of_core, of_message};
use super::hunt::hunt;
use super::mutants::Mutant;
use super::progress;
use super::properties::{Kind, Property};
use super::property_observer::PropertyObserver;
use super::refinement::{ALONE, STATES, steps_of};
use super::report::{Outcome, Report, Verdict};
use super::stock;
use super::system::{Effort, System};
use super::systems::system;

struct Plan {
    judged: Vec<&'static Property>,
    /// The properties that the back end cannot judge, each with the reason.
    beyond: Vec<(&'static Property, &'static str)>,
}

impl Plan {
    fn new(held: Held, system: &System, backend: Backend) -> Self {
        match (held, backend) {
            (Held::ToSpecification, Backend::Symbolic) => Plan {
                judged: STATES.iter().chain([&ALONE]).collect(),
                beyond: steps_of(system)
                    .map(|step| (step, "diagrams do not tell steps apart"))
                    .collect(),
            },
            (Held::ToSpecification, _) => {
                Plan { judged: STATES.iter().chain(steps_of(system)).collect(), beyond: Vec::new() }
            }
            (Held::ToProgress, _) => {
                Plan { judged: progress::properties_of(system).collect(), beyond: Vec::new() }
            }
            (Held::ToProperties, _) => {
                let mut plan = Plan { judged: Vec::new(), beyond: Vec::new() };
                for property in system.properties() {
                    match backend.cannot_look_at(property.kind) {
                        Some(why) => plan.beyond.push((property, why)),
                        None => plan.judged.push(property),
                    }
                }
                plan
            }
        }
    }

    /// Adds to a report the properties that the back end cannot judge, so that the report mentions every property.
    fn complete(self, mut report: Report) -> Report {
        let beyond = self.beyond.into_iter();
        report.outcomes.extend(beyond.map(|(property, why)| Outcome::not_looked_at(property, why)));
        report
    }
}

/// Visits every reachable state of a system under the rules of Paxos. Calls `progress` with the number of states found
/// so far.
pub fn check(
    system: &'static System,
    held: Held,
    backend: Backend,
    progress: &dyn Fn(&BigUint),
) -> Result<Report, CheckError> {
    let start = Instant::now();
    let plan = Plan::new(held, system, backend);
    let to = &plan.judged;
    let report = match backend {
        Backend::Stateright if held != Held::ToProperties => {
            return Err(CheckError::StepsInStock(system.name));
        }
        Backend::Stateright => check_stock(system, to, progress)?,
        Backend::Explicit | Backend::Symmetry => check_explicit(system, to, backend, progress)?,
        Backend::Symbolic => check_symbolic(system, &Paxos, DiskModel::Sound, to, progress)?,
    };
    Ok(plan.complete(Report { elapsed: start.elapsed(), ..report }))
}

fn check_stock(
    system: &'static System,
    held: &[&'static Property],
    progress: &dyn Fn(&BigUint),
) -> Result<Report, CheckError> {
    let model = system.model(&Paxos)?;
    let config = model.cfg.clone();
    let finished = stock::breadth_first(model, HasDiscoveries::All, |n| progress(&n.into()))
        .ok_or(CheckError::Panicked(system.name))?;
    let mut outcomes = Vec::new();
    for property in held {
        let (holds, looked) = if property.kind == Kind::AlwaysReachable {
            let hunt = stock::hunt(system, &Paxos, property, &|n| progress(&n.into()))?;
            (hunt.run.is_none(), hunt.looked)
        } else {
            let found = finished.runs.contains_key(property.name);
            (found == (property.kind == Kind::Sometimes), config.looked(property))
        };
        outcomes.push(Outcome::new(system, property, holds, looked, None));
    }
    Ok(Report {
        visited: Some(finished.unique_states),
        steps: Some(finished.total_states as u64),
        depth: Some(finished.depth),
        complete: finished.complete,
        outcomes,
        ..Report::new(system, Backend::Stateright, finished.unique_states.into())
    })
}

/// Visits every reachable state of a mutant's system, using decision diagrams.
pub fn check_mutant(
    mutant: &'static Mutant,
    held: Held,
    progress: &dyn Fn(&BigUint),
) -> Result<Report, CheckError> {
    let start = Instant::now();
    let system = system(mutant.system).ok_or(mutant.misnamed(mutant.system))?;
    let plan = Plan::new(held, system, Backend::Symbolic);
    let report = check_symbolic(system, &mutant, mutant.machine, &plan.judged, progress)?;
    Ok(plan.complete(Report { elapsed: start.elapsed(), ..report }))
}

fn check_symbolic<R: Rulebook>(
    system: &'static System,
    rulebook: &R,
    machine: DiskModel,
    held: &[&'static Property],
    progress: &dyn Fn(&BigUint),
) -> Result<Report, CheckError> {
    let (mut universe, members) = system.universe(rulebook, machine)?;
    let looks = |property| (property, watches(system, property, &members, &universe));
    let looks: Vec<_> = held.iter().copied().map(looks).collect();
    let acceptors = acceptors(&universe);
    let mut symbolic = Symbolic::new(&mut universe);
    symbolic.report_to(&progress);
    let reach = symbolic.reach()?;
    let states = symbolic.count(reach);
    progress(&states);
    let (nodes, peak_nodes) = (symbolic.diagram().size(reach), symbolic.diagram().peak());
    let (complete, (looks, matrix)) = symbolic.is_closed(reach, |symbolic| {
        let judge = |(property, mut watches): (&'static Property, Vec<_>)| {
            let in_states = property.looks_at() != Scope::Steps && !is_of_runs(property);
            let finds = |watch: &mut _| in_states && symbolic.finds(reach, watch);
            let found: Vec<bool> = watches.iter_mut().map(finds).collect();
            (property, watches, found)
        };
        (looks.into_iter().map(judge).collect::<Vec<_>>(), matrix(system, symbolic, reach))
    });
    let (mut outcomes, mut judged) = (Vec::new(), None);
    for (property, mut watches, found) in looks {
        if is_of_runs(property) {
            outcomes.push(of_all_runs(system, rulebook, machine, property, progress)?);
            continue;
        }
        let mut holds = true;
        for (watch, found) in watches.iter_mut().zip(found) {
            holds &= if property.looks_at() == Scope::Steps {
                let alone = alone(&mut symbolic, reach, &acceptors, watch)?;
                judged = Some(judged.unwrap_or(0) + alone.judged);
                alone.found.is_none()
            } else {
                holds_in(&mut symbolic, reach, watch, found)?
            };
        }
        let looked = watches.iter().map(Monitor::looked).sum();
        outcomes.push(Outcome::new(system, property, holds, looked, None));
    }
    let unexplained = |outcome: &&mut Outcome| {
        let Outcome { property, verdict, counterexample, .. } = &**outcome;
        let fails = *verdict == Verdict::Fails && property.kind != Kind::Sometimes;
        fails && counterexample.is_none()
    };
    for outcome in outcomes.iter_mut().filter(unexplained) {
        let property = outcome.property;
        let backend = Backend::Symbolic;
        let hunt = hunt(system, rulebook, machine, property, backend, progress)?;
        outcome.counterexample = hunt.trace;
    }
    Ok(Report {
        judged,
        matrix,
        nodes: Some(nodes),
        peak_nodes: Some(peak_nodes),
        complete,
        outcomes,
        ..Report::new(system, Backend::Symbolic, states)
    })
}

/// Only systems with a member's settings count for the matrix, and the largest ones are spared its memory.
fn matrix<R: Rulebook>(system: &System, symbolic: &Symbolic<'_, Node<R>>, reach: Set) -> Matrix {
    match (system.bounds.reductions, system.effort) {
        (Reductions::NONE, Effort::Seconds) => Matrix(symbolic.pairs(reach, of_core, of_message)),
        _ => Matrix::default(),
    }
}

fn is_of_runs(property: &Property) -> bool {
    matches!(property.kind, Kind::Eventually | Kind::AlwaysWithHistory)
}

/// Whether a property of states holds, given whether its observer has `found` something in a reachable state.
fn holds_in<R: Rulebook>(
    symbolic: &mut Symbolic<'_, Node<R>>,
    reach: Set,
    watch: &mut Monitor<Node<R>, PropertyObserver>,
    found: bool,
) -> Result<bool, CheckError> {
    let kind = watch.observer().property.kind;
    if kind != Kind::AlwaysReachable {
        return Ok(found == (kind == Kind::Sometimes));
    }
    let goal = symbolic.select(reach, watch);
    Ok(symbolic.stuck(reach, goal)? == EMPTY)
}

/// Judges the steps of the given actors one actor at a time, and ignores the states of all other actors.
fn alone<R: Rulebook>(
    symbolic: &mut Symbolic<'_, Node<R>>,
    reach: Set,
    actors: &[usize],
    watch: &mut Monitor<Node<R>, PropertyObserver>,
) -> Result<Alone, CheckError> {
    let mut all = Alone { judged: 0, found: None };
    for actor in actors {
        let Alone { judged, found } = symbolic.finds_alone(reach, *actor, watch)?;
        all = Alone { judged: all.judged + judged, found: all.found.or(found) };
    }
    Ok(all)
}

fn acceptors<R: Rulebook>(universe: &Universe<Node<R>>) -> Vec<usize> {
    let nodes = universe.actors().iter().enumerate();
    nodes.filter(|(_, node)| matches!(node.role(), Role::Acceptor(_))).map(|(i, _)| i).collect()
}

fn watches<R: Rulebook>(
    system: &System,
    property: &'static Property,
    members: &Members,
    universe: &Universe<Node<R>>,
) -> Vec<Monitor<Node<R>, PropertyObserver>> {
    let observers =
        PropertyObserver::for_diagrams(property, &system.bounds, members, universe.actors());
    observers.into_iter().map(|it| Monitor::new(it.up_to_symmetry(&system.bounds))).collect()
}
