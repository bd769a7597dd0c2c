//! The state machine of the systems that judge what reaches an application: large commands, and a state on disk.

use super::facts::{Fact, Facts};
use crate::model::checker::engine::observe::Judged;
use crate::paxos::pieces::Piece;
use crate::paxos::{AnyStateMachine, Context, Instance, Members, RestoreError, StateMachine};

/// A command of two pieces.
pub(super) static LARGE: [u8; 40_000] = [7; 40_000];

/// Where a [`Tally`] keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    InMemory,
    /// A crash leaves the state that it had at its last flush, which may be ahead of the snapshot or behind it.
    OnDisk,
}

/// Lists the instance and the size of each command that it gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tally(Vec<[u64; 2]>);

impl Kept {
    pub(super) fn machine(self) -> AnyStateMachine {
        AnyStateMachine::of(
            Box::new(Tally::default()),
            (self == Kept::OnDisk).then_some(Instance(0)),
        )
    }
}

impl StateMachine for Tally {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn apply_at(&mut self, context: Context, command: &[u8], _: &mut Vec<u8>) {
        self.0.push([context.instance.0, command.len() as u64]);
    }

    fn largest_command(&self) -> usize {
        LARGE.len()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.iter().flatten().flat_map(|number| number.to_le_bytes()).collect()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Err(RestoreError::new("systems keep their snapshots in memory"))
    }
}

/// The payload of a leader's own command with this number, if its commands are the pieces of [`LARGE`].
pub(super) fn piece(number: u64) -> std::sync::Arc<[u8]> {
    Piece::of(&LARGE, (0, 0), number as usize)
}

pub(super) fn half_applied(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| {
        let Fact::Holds(leader, Tally(commands), ..) = fact else { return None };
        let part = commands.iter().find(|[_, size]| *size != LARGE.len() as u64);
        let words = |[at, size]: &[u64; 2]| {
            format!("{leader} has applied {size} of {} bytes at {at}", LARGE.len())
        };
        (!commands.is_empty()).then(|| part.map(words))
    });
    each.collect()
}

pub(super) fn not_once(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| {
        let Fact::Holds(leader, Tally(commands), end, count) = fact else { return None };
        let instances: Vec<u64> = commands.iter().map(|[at, _]| *at).collect();
        let is_right = instances.is_sorted_by(|one, next| one < next)
            && instances.iter().filter(|at| **at < end.0).count() as u64 == *count;
        Some((!is_right).then(|| {
            format!("{leader} has applied {count} commands below {end}, and its machine has those of {instances:?}")
        }))
    });
    each.collect()
}
