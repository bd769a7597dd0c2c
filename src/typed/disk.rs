//! A typed state machine on disk.

use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_paxos::{AnyStateMachine, Context, Instance};

use super::Typed;
use super::encoding::{decode, decode_trusted, encode, encode_own};
use crate::storage::disk_machine::{DiskError, DiskMachine, DiskSync};

/// A [`DiskMachine`] whose commands and replies are [encoded](crate::encode) by serde. Start a member with
/// [`Typed::on_disk`], and send commands with a [`TypedClient`](crate::TypedClient).
///
/// Each item means what its namesake in `DiskMachine` means. Above all, **the machine must store each command's changes
/// together with its instance, atomically.**
pub trait TypedDiskMachine: Send + 'static {
    /// See [`DiskMachine::NAME`].
    const NAME: &'static str;

    /// See [`DiskMachine::VERSION`].
    const VERSION: u32 = 0;

    /// See [`DiskMachine::SYNC`].
    const SYNC: Option<DiskSync<Self::View>> = None;

    /// What clients send. Bytes that are no such value are rejected before they reach the log.
    type Command: Serialize + DeserializeOwned;

    /// What clients get. For commands that can fail, make it a `Result`.
    type Reply: Serialize + DeserializeOwned;

    /// The state at one moment, such as a read transaction: see [`DiskMachine::View`].
    type View: Send + Sync + 'static;

    /// Returns `context.instance.next()` of the last stored command, or `Instance(0)` if there is none.
    fn applied(&self) -> Result<Instance, DiskError>;

    /// Applies a command, and stores `context.instance.next()` with its changes. **An error stops this member,** so return one
    /// only for a local cause, such as a full disk.
    fn apply(&mut self, context: Context, command: Self::Command)
    -> Result<Self::Reply, DiskError>;

    /// See [`DiskMachine::finish_batch`].
    fn finish_batch(&mut self) -> Result<(), DiskError> {
        Ok(())
    }

    /// See [`DiskMachine::view`].
    fn view(&self) -> Result<Self::View, DiskError>;

    /// See [`DiskMachine::save`].
    fn save(view: &Self::View, to: &mut dyn Write) -> Result<(), DiskError>;

    /// See [`DiskMachine::restore`].
    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError>;

    /// Answers a command that changes nothing as `apply` would, so that a [read](crate::TypedClient::read) needs no log entry.
    /// Returns `None` for all other commands.
    fn query(
        &self,
        _context: Context,
        _command: &Self::Command,
    ) -> Result<Option<Self::Reply>, DiskError> {
        Ok(None)
    }

    /// See [`DiskMachine::digest`].
    fn digest(_view: &Self::View) -> Result<Option<u64>, DiskError> {
        Ok(None)
    }

    /// See [`DiskMachine::bump_revision`].
    fn bump_revision(&mut self, _by: u64) -> Result<Option<u64>, DiskError> {
        Ok(None)
    }

    /// Tells the active version, for `due` and `elected`, which get no context: see [`DiskMachine::upgrade`].
    fn upgrade(&mut self, _version: u32) {}

    /// See [`StateMachine::due`](crate::StateMachine::due).
    fn due(&self, _time: Duration) -> Option<Self::Command> {
        None
    }

    /// See [`StateMachine::elected`](crate::StateMachine::elected).
    fn elected(&self, _member: &str) -> Option<Self::Command> {
        None
    }
}

impl<M: TypedDiskMachine> Typed<M> {
    /// Returns the machine for a member. `open` opens it in a folder, which is empty at first: see
    /// [`AnyStateMachine::on_disk`].
    pub fn on_disk(
        open: impl Fn(&Path) -> Result<M, DiskError> + Send + Sync + 'static,
    ) -> AnyStateMachine {
        AnyStateMachine::on_disk(move |folder| open(folder).map(Typed))
    }
}

impl<M: TypedDiskMachine> DiskMachine for Typed<M> {
    const NAME: &'static str = M::NAME;
    const VERSION: u32 = M::VERSION;
    const READS_TIME: bool = true;
    const SYNC: Option<DiskSync<M::View>> = M::SYNC;
    type View = M::View;

    fn applied(&self) -> Result<Instance, DiskError> {
        self.0.applied()
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        let command = decode_trusted(command).map_err(|why| {
            format!("cannot decode a command, which a newer program may have taken: {why}")
        })?;
        Ok(encode(&self.0.apply(context, command)?)?)
    }

    fn upgrade(&mut self, version: u32) {
        self.0.upgrade(version);
    }

    fn finish_batch(&mut self) -> Result<(), DiskError> {
        self.0.finish_batch()
    }

    fn view(&self) -> Result<M::View, DiskError> {
        self.0.view()
    }

    fn save(view: &M::View, to: &mut dyn Write) -> Result<(), DiskError> {
        M::save(view, to)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        M::restore(folder, from)
    }

    fn query_at(&self, context: Context, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let Ok(command) = decode(command) else { return Ok(None) };
        Ok(self.0.query(context, &command)?.as_ref().map(encode).transpose()?)
    }

    fn accepts(command: &[u8]) -> bool {
        decode::<M::Command>(command).is_ok()
    }

    fn digest(view: &M::View) -> Result<Option<u64>, DiskError> {
        M::digest(view)
    }

    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, DiskError> {
        self.0.bump_revision(by)
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        encode_own(&self.0.due(time)?)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        encode_own(&self.0.elected(member)?)
    }
}
