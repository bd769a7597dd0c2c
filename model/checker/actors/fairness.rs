//! Judges `Eventually` properties under weak fairness.
//!
//! A run may end where no [`Duty`] is possible. A run without an end counts only if it is fair: each duty that stays
//! possible is done at some point.

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;
use stateright::actor::{Envelope, Id};

use super::Checkable;
use super::tables::Action;
use crate::engine::liveness::Graph;

/// A step that a fair run does not put off for ever. Losses and crashes are none.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Duty<Msg, Timer> {
    Deliver(Envelope<Msg>),
    Timeout(Id, Timer),
    /// Any one of the alternatives does it.
    Choose(Id, String),
    Recover(Id),
}

pub(super) type DutyOf<A> =
    Duty<<A as stateright::actor::Actor>::Msg, <A as stateright::actor::Actor>::Timer>;

pub(super) fn duty<A: Checkable>(action: Action<A>) -> Option<DutyOf<A>> {
    match action {
        Action::<A>::Deliver { src, dst, msg } => Some(Duty::Deliver(Envelope { src, dst, msg })),
        Action::<A>::Timeout(actor, timer) => Some(Duty::Timeout(actor, timer)),
        Action::<A>::SelectRandom { actor, key, .. } => Some(Duty::Choose(actor, key)),
        Action::<A>::Recover(actor) => Some(Duty::Recover(actor)),
        Action::<A>::Drop(_) | Action::<A>::Crash(_) => None,
    }
}

/// The states that a search has found, as far as an `Eventually` property needs them.
pub(super) trait States {
    /// The steps from a state, each with the number of its duty, or 0. `None` if the search has not taken them.
    fn steps(&mut self, state: usize) -> Option<Vec<(u32, usize)>>;

    /// Why no more may be done, if the graph takes this many bytes.
    fn limit(&self, bytes: usize) -> Option<&'static str>;
}

/// The memory that a state and an edge take in the graph, and in the search for its components.
const STATE: usize = 128;
const EDGE: usize = 32;

/// Returns the steps of a run that never satisfies the property, or `None` if there is none. The run is a shortest one
/// that ends, or else a lasso. The error says why that is not known.
pub(super) fn without_goal(
    states: &mut impl States,
    satisfied: &[bool],
) -> Result<Option<Vec<(u32, usize)>>, &'static str> {
    if satisfied[0] {
        return Ok(None);
    }
    // All states that satisfy the property are the last node of the graph, which is numbered afterwards.
    let mut reached = IndexSet::<usize, FxBuildHasher>::from_iter([0]);
    let (mut graph, mut parents, mut bytes) = (Graph::default(), vec![(0, 0)], 0);
    let stem = |reached: &IndexSet<usize, _>, parents: &[(u32, u32)], mut node: u32| {
        let mut steps = Vec::new();
        while node != 0 {
            let (duty, before) = parents[node as usize];
            steps.push((duty, reached[node as usize]));
            node = before;
        }
        steps.reverse();
        steps
    };
    let mut unknown = None;
    while let Some(state) = reached.get_index(graph.edges.len()).copied() {
        let (node, limit) = (graph.edges.len() as u32, states.limit(bytes));
        let steps = if limit.is_none() { states.steps(state) } else { None };
        if steps.as_ref().is_some_and(|all| all.iter().all(|(duty, _)| *duty == 0)) {
            return Ok(Some(stem(&reached, &parents, node)));
        }
        if steps.is_none() {
            unknown = limit.or(Some("some runs were cut off before they satisfied it"));
        }
        // What happens after a state that is cut off is not known, so no counterexample may stay there.
        graph.goal.push(steps.is_none());
        let edge = |(duty, after): (u32, usize)| {
            if satisfied[after] {
                return (duty, u32::MAX);
            }
            let (to, is_new) = reached.insert_full(after);
            parents.extend(is_new.then_some((duty, node)));
            (duty, to as u32)
        };
        let edges: Vec<_> = steps.into_iter().flatten().map(edge).collect();
        bytes += STATE + EDGE * edges.len();
        graph.edges.push(edges);
    }
    let (goal, mut duties) = (graph.edges.len() as u32, 0);
    for (duty, to) in graph.edges.iter_mut().flatten() {
        (duties, *to) = (duties.max(*duty), goal.min(*to));
    }
    graph.edges.push(Vec::new());
    graph.goal.push(true);
    graph.fair = (0..=duties).map(|duty| duty > 0).collect();
    let Some(trap) = graph.trap() else { return unknown.map_or(Ok(None), Err) };
    let cycle = trap.cycle(&graph).into_iter().map(|(duty, to)| (duty, reached[to as usize]));
    Ok(Some(stem(&reached, &parents, trap.states[0]).into_iter().chain(cycle).collect()))
}
