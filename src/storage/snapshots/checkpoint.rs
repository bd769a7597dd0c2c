//! A checkpoint is a snapshot without its state machine, which is [on disk](crate::storage::disk_machine) anyway.
//!
//! It has the format of a snapshot. In the place of the machine, it says where the machine's commands ended. A leader
//! starts from the last checkpoint whose commands its machine has. If the machine has lost them, the leader restores the
//! last full snapshot instead, so a checkpoint that is missing or damaged costs only time. A machine that is
//! [its own snapshot](super::synced) has no full one, and its leader then needs the state of another.

use std::io;
use std::sync::Arc;

use synod_paxos::{AnyStateMachine, Instance, PAXOS, RestoreError, Snapshot, StateMachine};

use super::snapshot_dir::{Form, LastStateError, SnapshotDir, SnapshotError, SnapshotFile, Stored};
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
        if stored.snapshot.machine.has_applied().is_none() {
            return;
        }
        if !self.environment().happens(Site::LostCheckpoints, 0.5) {
            let _ = self.write_checkpoint(stored);
        }
        // Also if the new one is missing, because a power failure can bring back a deleted file.
        self.prune_checkpoints(Instance(u64::MAX));
    }

    /// Writes a checkpoint. Its name is durable after the next sync of the folder.
    pub(super) fn write_checkpoint(&self, Stored { snapshot, chain }: &Stored) -> io::Result<()> {
        let applied = Applied(snapshot.machine.has_applied().unwrap_or_default());
        let machine =
            Arc::new(AnyStateMachine::new(applied).with_active(snapshot.machine.active()));
        let checkpoint = Stored {
            snapshot: Arc::new(Snapshot { machine, ..Snapshot::clone(snapshot) }),
            chain: chain.clone(),
        };
        let until = snapshot.until;
        self.write(&checkpoint, Form::Checkpoint, None)?;
        let renamed = self.folder().rename(&Form::Checkpoint.name(until), &name(until));
        renamed.inspect_err(|_| self.remove(Form::Checkpoint, until))
    }

    /// Deletes all checkpoints but the last ones up to this instance. A later one is left from a machine that was lost.
    pub(super) fn prune_checkpoints(&self, newest: Instance) {
        let mut kept = 0;
        for until in self.checkpoints() {
            if until <= newest && kept < KEPT {
                kept += 1;
            } else {
                let _ = self.folder().remove(&name(until));
            }
        }
    }

    pub fn has_checkpoints(&self) -> bool {
        !self.checkpoints().is_empty()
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

    /// Like [`last`](Self::last), but goes on with this state machine on disk if it can. Changes no file.
    pub fn last_with(&self, own: &AnyStateMachine) -> Result<Option<Stored>, LastStateError> {
        let full = Self::ends(&*self.folder()).map_err(LastStateError::Folder)?;
        let end = full.first().map(|full| self.reach(*full));
        let leads_there = |until: &Instance| match end {
            Some(end) if self.is_synced() => self.reach(*until) >= end,
            Some(end) => self.reach(*until) == end,
            None => true,
        };
        let names = self.folder().names().map_err(LastStateError::Folder)?;
        for until in names.iter().rev().filter_map(|name| self::end(name)).filter(leads_there) {
            match self.checkpoint(until, own) {
                Ok(Some(checkpoint)) => return self.with_increments(checkpoint).map(Some),
                // No full snapshot would make up for it.
                Err(error) if self.is_synced() => {
                    return Err(LastStateError::File(name(until), error));
                }
                Ok(None) | Err(_) => {}
            }
        }
        self.last()
    }

    /// Returns the state with which a leader starts, and gives it the files that this kind of machine needs. An earlier
    /// version of the program may have had the other kind.
    pub fn resume(&self, own: &AnyStateMachine) -> Result<Option<Stored>, LastStateError> {
        let last = self.last_with(own)?;
        let until = last.as_ref().map(|last| last.snapshot.until);
        let newest = self.checkpoints().first().copied();
        if until < newest && self.is_synced() {
            tracing::warn!(
                "{}: the state machine lacks commands that it had synced, so this leader needs the state of another. \
                 If there is none, restore a backup",
                self.path().display()
            );
        }
        let Some(last) = last else { return Ok(None) };
        let has_full = !Self::ends(&*self.folder()).map_err(LastStateError::Folder)?.is_empty();
        match (self.is_synced(), has_full) {
            // After an error, the full snapshot stays until the next snapshot is durable.
            (true, true) => drop(self.put_synced(&last)),
            (true, false) => {}
            (false, true) if until == newest => {}
            (false, true) => self.put_checkpoint(&last),
            (false, false) => self.put(&last, None).map_err(LastStateError::Folder)?,
        }
        Ok(Some(last))
    }

    /// Returns `None` if the machine lacks some of its commands.
    fn checkpoint(
        &self,
        until: Instance,
        own: &AnyStateMachine,
    ) -> Result<Option<Stored>, SnapshotError> {
        let file = SnapshotFile::open(self.folder(), &name(until))?;
        let stand_in = AnyStateMachine::new(Applied::default());
        let Stored { snapshot, chain } = file.stored(&self.cluster, &stand_in, &mut |_| Ok(()))?;
        let applied: Applied = *snapshot.machine.downcast_ref().ok_or(SnapshotError::Damaged)?;
        let active = snapshot.machine.active();
        own.knows(active)?;
        let machine =
            Arc::new(AnyStateMachine::of(Box::new(applied), Some(applied.0)).with_active(active));
        let snapshot =
            Snapshot { machine, ..Arc::unwrap_or_clone(snapshot) }.with_machine(own, &PAXOS);
        Ok(snapshot.map(|snapshot| Stored { snapshot: Arc::new(snapshot), chain }))
    }
}
