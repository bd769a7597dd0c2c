//! Recovers from the panics of a state machine.
//!
//! A command that panics has no effect, but counts as applied. To undo it, a leader clones an
//! earlier state and applies the later commands again, so it need not copy the state before each
//! command.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use super::{Answer, AnyStateMachine, Context, Panicked};
use crate::invariants::{Invariants, holds};
use crate::message::{CommandRef, Instance};
use crate::payload::Payload;
use crate::rules::Rules;

/// A panic of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Panic {
    /// The instance of the command that made the state machine panic.
    pub instance: Instance,
    /// Whether the same command had been applied before without a panic. A command that panics only
    /// sometimes shows that the state machine is not deterministic: its behaviour depends on more
    /// than its state and the command.
    pub again: bool,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Panic { instance, again } = self;
        write!(f, "the state machine panicked at the command of instance {instance}")?;
        f.write_str(if *again {
            " when it was applied again, and had not before: the machine is not deterministic, and \
             leaders may differ from now on; the command is left out"
        } else {
            ": it has no effect, and its client is told so"
        })
    }
}

/// A state machine that recovers from panics.
///
/// After a panic, the state is rebuilt: all commands since a checkpoint are applied to a copy of
/// that checkpoint, except the command that has panicked. The checkpoint is the state at the last
/// [snapshot](crate::leader::snapshot), or the state after the last panic if the panic came later. No
/// command that has panicked is applied again. Each panic costs two clones, and the time to apply
/// the commands since the checkpoint. As long as the state machine does not panic, this recovery
/// costs nothing.
#[derive(Clone)]
pub(crate) struct Checkpointed {
    machine: AnyStateMachine,
    /// Invariant: the checkpoint and the commands after it give the state of `machine`.
    checkpoint: Arc<AnyStateMachine>,
    /// The number of commands that were applied before the checkpoint and are still in the log.
    applied: usize,
    /// The last panics, at most [`KEPT`] of them.
    panics: Vec<Panic>,
    count: u64,
    /// The buffer for replies, which is empty between two commands.
    reply: Vec<u8>,
    /// The time at the checkpoint and each later time, with the instance from which it holds.
    times: Vec<(Instance, Duration)>,
    /// The joined commands since the checkpoint, because their pieces may be from before it.
    joined: BTreeMap<Instance, Arc<Vec<u8>>>,
}

pub(super) const KEPT: usize = 16;

impl Checkpointed {
    pub(crate) fn new(machine: AnyStateMachine) -> Self {
        Checkpointed::at(Arc::new(machine), Instance(0))
    }

    /// Begins with the state after all decrees below `until`.
    pub(crate) fn at(checkpoint: Arc<AnyStateMachine>, until: Instance) -> Self {
        let mut machine = AnyStateMachine::clone(&checkpoint);
        machine.skipped.resume_at(until);
        Checkpointed {
            machine,
            checkpoint,
            applied: 0,
            panics: Vec::new(),
            count: 0,
            reply: Vec::new(),
            times: Vec::new(),
            joined: BTreeMap::new(),
        }
    }

    pub(crate) fn set_time(&mut self, from: Instance, millis: u64) {
        self.times.push((from, Duration::from_millis(millis)));
    }

    fn context(&self, instance: Instance) -> Context {
        let (earlier, _) =
            self.times.split_at(self.times.partition_point(|(at, _)| *at <= instance));
        Context::new(instance, earlier.last().map_or(Duration::ZERO, |(_, time)| *time))
    }

    /// Makes a checkpoint. `applied` is the number of applied commands that are still in the log.
    pub(crate) fn take(&mut self, applied: usize) -> Arc<AnyStateMachine> {
        self.checkpoint = Arc::new(self.machine.frozen());
        self.applied = applied;
        self.joined.clear();
        self.times.drain(..self.times.len().saturating_sub(1));
        Arc::clone(&self.checkpoint)
    }

    /// The oldest `commands` commands, which are all earlier than the checkpoint, were trimmed from
    /// the log.
    pub(crate) fn forget(&mut self, commands: usize) {
        self.applied = self.applied.saturating_sub(commands);
    }

    pub(crate) fn machine(&self) -> &AnyStateMachine {
        &self.machine
    }

    /// The last panics, in order, and the total number of panics.
    pub(crate) fn panics(&self) -> (&[Panic], u64) {
        (&self.panics, self.count)
    }

    /// Checks that the checkpoint and the commands after it give the machine's state. The arguments
    /// have the same meaning as those of [`apply`](Self::apply).
    pub(crate) fn invariants<'a>(
        &self,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
    ) -> Invariants {
        if self.machine.applied.is_some() {
            return Ok(());
        }
        let mut machine = AnyStateMachine::clone(&self.checkpoint);
        let since = self.since(before, log);
        let is_needed = |large: &Instance| since.iter().any(|(at, _)| at == large);
        holds(self.joined.keys().all(is_needed), "a large command is kept after its checkpoint")?;
        let applied =
            since.into_iter().all(|(at, command)| self.repeat(&mut machine, at, command).is_ok());
        holds(applied && machine == self.machine, "the checkpoint does not lead to the machine")
    }

    /// The commands since the checkpoint.
    fn since<'a>(
        &self,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
    ) -> Vec<(Instance, CommandRef<'a>)> {
        let since = before.get(self.applied..).unwrap_or_default();
        since.iter().filter_map(|i| Some((*i, log(*i)?))).collect()
    }

    /// Gives to a copy of the checkpoint what the machine has got for this command of the log.
    fn repeat(
        &self,
        to: &mut AnyStateMachine,
        at: Instance,
        command: CommandRef<'_>,
    ) -> Result<(), Panicked> {
        let payload = match (Payload::decode(command.payload), self.joined.get(&at)) {
            (Payload::Command(payload) | Payload::Conditional(_, payload), _) => payload,
            (Payload::Piece(_), Some(whole)) => whole.as_slice(),
            (Payload::Piece(_), None) => return Ok(()),
        };
        to.execute(self.context(at), CommandRef { payload, ..command }).map(drop)
    }

    fn note(&mut self, panic: Panic) {
        if self.panics.len() >= KEPT {
            self.panics.remove(0);
        }
        self.panics.push(panic);
        self.machine.skipped.add(panic.instance);
        self.count += 1;
    }

    /// Applies a command. `before` contains the instances of the commands that were applied
    /// earlier, and `log` returns these commands.
    #[inline]
    pub(crate) fn apply<'a>(
        &mut self,
        instance: Instance,
        command: CommandRef<'_>,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
        spare: Option<Answer>,
        rules: &Rules,
    ) -> Answer {
        let has_command =
            |applied| (rules.has_command)(instance, applied) && command.activates().is_none();
        if self.machine.applied.is_some_and(has_command) {
            return self.machine.saved_answer(instance);
        }
        let time = self.times.last().map_or(Duration::ZERO, |(_, time)| *time);
        let answer =
            match self.machine.execute_into(Context::new(instance, time), command, &mut self.reply)
            {
                Ok(()) => Answer::of(&self.reply, spare),
                Err(Panicked) => self.recover(instance, before, log),
            };
        self.reply.clear();
        answer
    }

    /// Applies a whole command in the place of its last piece.
    #[cold]
    pub(crate) fn apply_joined<'a>(
        &mut self,
        instance: Instance,
        last: CommandRef<'_>,
        whole: Vec<u8>,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
        rules: &Rules,
    ) -> Answer {
        let answer =
            self.apply(instance, CommandRef { payload: &whole, ..last }, before, log, None, rules);
        if self.machine.applied.is_none() && answer != Answer::Panicked {
            self.joined.insert(instance, Arc::new(whole));
        }
        answer
    }

    #[cold]
    fn recover<'a>(
        &mut self,
        instance: Instance,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
    ) -> Answer {
        self.note(Panic { instance, again: false });
        let since = self.since(before, log);
        let applied = before.len().saturating_sub(self.applied);
        debug_assert_eq!(since.len(), applied, "what was applied is in the log");
        let rebuilt = self.rebuild(&since);
        self.machine.take_state(rebuilt);
        self.joined.clear();
        self.checkpoint = Arc::new(self.machine.clone());
        self.applied = before.len() + 1;
        Answer::Panicked
    }

    /// Applies these commands, none of which has panicked before, to a copy of the checkpoint. A
    /// command that panics during the rebuild is skipped.
    fn rebuild(&mut self, commands: &[(Instance, CommandRef<'_>)]) -> AnyStateMachine {
        let mut left_out = BTreeSet::new();
        loop {
            let mut machine = AnyStateMachine::clone(&self.checkpoint);
            let mut kept = commands.iter().filter(|(instance, _)| !left_out.contains(instance));
            let panics = |(at, command): &&(Instance, CommandRef<'_>)| {
                self.repeat(&mut machine, *at, *command).is_err()
            };
            let Some((instance, _)) = kept.find(panics) else { return machine };
            left_out.insert(*instance);
            self.note(Panic { instance: *instance, again: true });
        }
    }
}

impl Default for Checkpointed {
    fn default() -> Self {
        Checkpointed::new(AnyStateMachine::default())
    }
}

/// Compares the machines, but not their checkpoints. Equal machines may have different checkpoints,
/// because a rebuild after a panic gives equal states from either checkpoint.
impl PartialEq for Checkpointed {
    fn eq(&self, other: &Self) -> bool {
        self.machine == other.machine
    }
}

impl Eq for Checkpointed {}

impl PartialOrd for Checkpointed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Checkpointed {
    fn cmp(&self, other: &Self) -> Ordering {
        self.machine.cmp(&other.machine)
    }
}

impl Hash for Checkpointed {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.machine.hash(hasher);
    }
}

impl fmt::Debug for Checkpointed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.machine.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_is_applied_again_gets_the_time_of_its_instance() {
        let mut machine = Checkpointed::new(AnyStateMachine::default());
        machine.set_time(Instance(2), 20);
        machine.set_time(Instance(4), 40);
        let times =
            [1, 2, 3, 4, 5].map(|instance| machine.context(Instance(instance)).time.as_millis());
        assert_eq!(times, [0, 20, 20, 40, 40]);
    }
}
