//! A checkpoint is a snapshot without its state machine, which is [on disk](crate::storage::disk_machine) anyway.
//!
//! It has the format of a snapshot. In the place of the machine, it says where the machine's commands ended. A leader
//! starts from the last checkpoint whose commands its machine has. If the machine has lost them, the leader restores the
//! last full snapshot instead. So a checkpoint that is missing or damaged costs only time.

use std::sync::Arc;

use synod_paxos::{AnyStateMachine, Instance, PAXOS, RestoreError, Snapshot, StateMachine};

use super::snapshot_dir::{Form, LastStateError, SnapshotDir, SnapshotFile, Stored};
use crate::env::buggify::Site;

pub const PREFIX: &str = "checkpoint-";

/// After a power failure, a machine may lack the commands of the last checkpoint.
pub const KEPT: usize = 2;

fn name(until: Instance) -> String {
    format!("{PREFIX}{:020}", until.0)
}

pub(super) fn end(name: &str) -> Option<Instance> {
    let until = name.strip_prefix(PREFIX)?.parse().ok().map(Instance)?;
    (self::name(until) == name).then_some(until)
}

/// Stands for the state machine, with the instance after its last command.
#[derive(Clone, Copy, Default)]
struct Applied(Instance);

impl StateMachine for Applied {
    fn version() -> u32 {
        u32::MAX
    }

    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.0.to_le_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let bytes = snapshot.try_into().map_err(|_| RestoreError::new("it is no checkpoint"))?;
        Ok(Applied(Instance(u64::from_le_bytes(bytes))))
    }
}

impl SnapshotDir {
    /// Adds a checkpoint to a snapshot that is durable, if its state machine is on disk.
    pub(super) fn put_checkpoint(&self, stored: &Stored) {
        let Some(applied) = stored.snapshot.machine.has_applied() else { return };
        self.write_checkpoint(stored, applied);
        // Also if the new one is missing, because a power failure can bring back a deleted file.
        let mut folder = self.folder();
        self.checkpoints().iter().skip(KEPT).for_each(|old| _ = folder.remove(&name(*old)));
    }

    fn write_checkpoint(&self, Stored { snapshot, chain }: &Stored, applied: Instance) {
        if self.environment().happens(Site::LostCheckpoints, 0.5) {
            return;
        }
        let machine =
            Arc::new(AnyStateMachine::new(Applied(applied)).with_active(snapshot.machine.active()));
        let (until, mut folder) = (snapshot.until, self.folder());
        let checkpoint = Stored {
            snapshot: Arc::new(Snapshot { machine, ..Snapshot::clone(snapshot) }),
            chain: chain.clone(),
        };
        if self.write(&checkpoint, Form::Checkpoint, None).is_ok() {
            let _ = folder.rename(&Form::Checkpoint.name(until), &name(until));
        }
    }

    /// The last one comes first.
    fn checkpoints(&self) -> Vec<Instance> {
        self.folder()
            .names()
            .unwrap_or_default()
            .iter()
            .rev()
            .filter_map(|name| end(name))
            .collect()
    }

    /// Like [`last`](Self::last), but goes on with this state machine on disk if it can.
    pub fn resume(&self, own: &AnyStateMachine) -> Result<Option<Stored>, LastStateError> {
        let end = self.last_full(Instance(u64::MAX)).map(|full| self.reach(full));
        let leading_there =
            self.checkpoints().into_iter().filter(|until| Some(self.reach(*until)) == end);
        let last = match leading_there.filter_map(|until| self.checkpoint(until, own)).next() {
            Some(checkpoint) => Some(self.with_increments(checkpoint)?),
            None => self.last()?,
        };
        let is_new = |last: &&Stored| self.checkpoints().first() != Some(&last.snapshot.until);
        last.iter().filter(is_new).for_each(|last| self.put_checkpoint(last));
        Ok(last)
    }

    fn checkpoint(&self, until: Instance, own: &AnyStateMachine) -> Option<Stored> {
        let file = SnapshotFile::open(self.folder(), &name(until)).ok()?;
        let stand_in = AnyStateMachine::new(Applied::default());
        let Stored { snapshot, chain } =
            file.stored(&self.cluster, &stand_in, &mut |_| Ok(())).ok()?;
        let (applied, active) =
            (*snapshot.machine.downcast_ref::<Applied>()?, snapshot.machine.active());
        own.knows(active).ok()?;
        let machine =
            Arc::new(AnyStateMachine::of(Box::new(applied), Some(applied.0)).with_active(active));
        let snapshot =
            Snapshot { machine, ..Arc::unwrap_or_clone(snapshot) }.with_machine(own, &PAXOS)?;
        Some(Stored { snapshot: Arc::new(snapshot), chain })
    }
}
