//! The state machine of the systems that judge what reaches an application: large commands, and a state on disk.

use synod_checker::engine::observe::Judged;
use synod_paxos::executor::Sessions;
use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::pieces::Piece;
use synod_paxos::{
    Answer, AnyStateMachine, Context, Epoch, Executor, Instance, Members, Outcome, RestoreError,
    Snapshot, StateMachine,
};

use super::facts::{Fact, Facts};

/// A command of two pieces, which have the least stride.
pub(super) static LARGE: [u8; 40_000] = [7; 40_000];

/// A command of two pieces, which have an [even stride](Piece::even_stride).
pub(super) static EVEN: [u8; 70_000] = [7; 70_000];

/// A whole command with the length and the shape of the last piece of [`LARGE`].
pub(super) static LIKE_A_PIECE: [u8; 32 + MAX_COMMAND] = {
    let mut command = [7; _];
    let (offset, whole) = (LARGE.len() - MAX_COMMAND, LARGE.len());
    let numbers = ((whole as u64) << 32 | offset as u64).to_le_bytes();
    command.split_at_mut(24).1.split_at_mut(8).0.copy_from_slice(&numbers);
    command
};

fn is_whole_large_command(size: u64) -> bool {
    [LARGE.len(), EVEN.len(), LIKE_A_PIECE.len()].contains(&(size as usize))
}

/// Where a [`Tally`] keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    InMemory,
    /// A crash leaves the state that it had at its last flush, which may be ahead of the snapshot or behind it.
    OnDisk,
    /// The same, and snapshots have no copy of it.
    OwnSnapshot,
}

/// Lists the instance and the size of each command that it gets. A read returns the list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tally(Vec<[u64; 2]>);

impl Kept {
    pub(super) fn machine(self) -> AnyStateMachine {
        let applied = (self != Kept::InMemory).then_some(Instance(0));
        AnyStateMachine::of(Box::new(Tally::default()), applied)
            .with_own_snapshot(self == Kept::OwnSnapshot)
    }
}

impl Tally {
    /// Decodes the answer to a read. Returns `None` if it lists no command.
    pub(super) fn from_answer(answer: &Answer) -> Option<Tally> {
        let Answer::Reply(reply) = answer else { return None };
        let (numbers, _) = reply.as_chunks();
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        let (commands, _) = numbers.as_chunks();
        (!commands.is_empty()).then(|| Tally(commands.to_vec()))
    }

    pub(super) fn has_large_command(&self) -> bool {
        self.0.iter().any(|[_, size]| is_whole_large_command(*size))
    }

    fn below(&self, end: Instance) -> Vec<[u64; 2]> {
        self.0.iter().copied().filter(|[at, _]| *at < end.0).collect()
    }
}

impl StateMachine for Tally {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn apply_at(&mut self, context: Context, command: &[u8], _: &mut Vec<u8>) {
        self.0.push([context.instance.0, command.len() as u64]);
    }

    fn query(&self, _: &[u8], reply: &mut Vec<u8>) -> bool {
        *reply = self.snapshot();
        true
    }

    fn largest_command(&self) -> usize {
        EVEN.len()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.iter().flatten().flat_map(|number| number.to_le_bytes()).collect()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Err(RestoreError::new("systems keep their snapshots in memory"))
    }
}

/// The payload of a leader's own command with this number, if its commands are the pieces of `whole`.
pub(super) fn piece(whole: &[u8], number: u64) -> std::sync::Arc<[u8]> {
    Piece::of(whole, (0, 0), Piece::even_stride(whole.len()), number as usize)
}

/// What a leader or a snapshot has made of the log.
pub(super) struct Applied<'a> {
    count: u64,
    epoch: &'a Epoch,
    sessions: &'a Sessions,
    machine: &'a AnyStateMachine,
}

impl<'a> Applied<'a> {
    pub(super) fn of_executor(executor: &'a Executor) -> Self {
        Applied {
            count: executor.count(),
            epoch: executor.epoch(),
            sessions: executor.sessions(),
            machine: executor.machine(),
        }
    }

    pub(super) fn of_snapshot(snapshot: &'a Snapshot) -> Self {
        Applied {
            count: snapshot.applied,
            epoch: &snapshot.epoch,
            sessions: &snapshot.sessions,
            machine: &snapshot.machine,
        }
    }

    /// Compares the results of the log below `end`, if both have a [`Tally`] on disk. They need not be equal: after a
    /// restart, such a machine may have later commands too, and the replies to those that it had are lost.
    pub(super) fn agrees_on_disk(&self, other: &Applied<'a>, end: Instance) -> bool {
        let (Some(own_tally), Some(other_tally)) = (self.on_disk(), other.on_disk()) else {
            return false;
        };
        let mut answers = self.sessions.answers().zip(other.sessions.answers());
        let answers_agree = answers.all(|((own_id, own), (other_id, other))| {
            (own_id, own.instance, own.position) == (other_id, other.instance, other.position)
                && own.answer.agrees_with(&other.answer)
        });
        answers_agree
            && self.sessions.answers().count() == other.sessions.answers().count()
            && self.sessions.clients() == other.sessions.clients()
            && self.sessions.time == other.sessions.time
            && self.sessions.pieces == other.sessions.pieces
            && self.sessions.term == other.sessions.term
            && self.count == other.count
            && self.epoch == other.epoch
            && own_tally.below(end) == other_tally.below(end)
    }

    fn on_disk(&self) -> Option<&Tally> {
        self.machine.has_applied()?;
        self.machine.downcast_ref()
    }
}

/// Finds a command that is neither a small one nor all of a large one.
pub(super) fn half_applied(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| {
        let Fact::Holds(leader, Tally(commands), ..) = fact else { return None };
        let is_part = |size: u64| size >= MAX_COMMAND as u64 && !is_whole_large_command(size);
        let part = commands.iter().find(|[_, size]| is_part(*size));
        let words = |[at, size]: &[u64; 2]| {
            let whole = if *size > LIKE_A_PIECE.len() as u64 { EVEN.len() } else { LARGE.len() };
            format!("{leader} has applied {size} of {whole} bytes at {at}")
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

/// Finds a command that is done for its client, and that the state machine of a leader has passed without getting it.
pub(super) fn done_but_missing(_: &Members, facts: &Facts) -> Judged<String> {
    let mut each = Vec::new();
    for told in facts {
        let Fact::Settled { name, outcome: Outcome::Done(done), .. } = told else { continue };
        let instance = done.instance;
        for fact in facts {
            if let Fact::Holds(leader, Tally(commands), end, _) = fact
                && instance < *end
            {
                let is_missing = commands.iter().all(|[at, _]| *at != instance.0);
                each.push(is_missing.then(|| {
                    format!(
                        "{name} was told done at {instance}, and the machine of {leader} lacks it"
                    )
                }));
            }
        }
    }
    each.into_iter().collect()
}

/// Finds an answer to a read that has a command from beyond the instance that it names.
pub(super) fn read_is_ahead(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| {
        let Fact::Showed(id, end, Tally(commands)) = fact else { return None };
        let later = commands.iter().find(|[at, _]| *at >= end.0);
        Some(later.map(|[at, _]| {
            format!("{id} is answered from the log below {end}, with the command of {at}")
        }))
    });
    each.collect()
}
