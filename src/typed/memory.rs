//! A typed state machine in memory.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_paxos::limits::LARGEST_COMMAND;
use synod_paxos::{AnyStateMachine, Context, RestoreError, StateMachine};

use super::Typed;
use super::encoding::{EncodingError, decode, decode_trusted, encode, encode_own};

/// A replicated state machine whose commands, replies and state are [encoded](crate::encode) by serde. Start a member with
/// [`Typed`]`(machine)`, and send commands with a [`TypedClient`](crate::TypedClient).
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use synod::{Context, TypedMachine};
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Sum(i64);
///
/// #[derive(Serialize, Deserialize)]
/// enum Command {
///     Add(i64),
///     Get,
/// }
///
/// impl TypedMachine for Sum {
///     const NAME: &str = "sum";
///     type Command = Command;
///     type Reply = i64;
///
///     fn apply(&mut self, _: Context, command: Command) -> i64 {
///         if let Command::Add(more) = command {
///             self.0 = self.0.saturating_add(more);
///         }
///         self.0
///     }
///
///     fn query(&self, _: Context, command: &Command) -> Option<i64> {
///         matches!(command, Command::Get).then_some(self.0)
///     }
/// }
/// ```
///
/// All that [`StateMachine`] says of determinism and of panics holds here too. Equal states must be encoded as equal bytes, so
/// keep a `BTreeMap`, and no `HashMap`. A command may have 10 MiB, and a reply 32 KiB.
///
/// For a limit on the state's memory, or snapshots in pieces, implement `StateMachine` instead. With [`encode`] and
/// [`decode`], it serves the same clients.
pub trait TypedMachine: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the state machine: see [`StateMachine::name`].
    const NAME: &'static str;

    /// The newest version of behaviour that the machine implements: see [`StateMachine::version`]. Each command has the
    /// active version in its [`Context`].
    const VERSION: u32 = 0;

    /// What clients send. Bytes that are no such value are rejected before they reach the log.
    type Command: Serialize + DeserializeOwned;

    /// What clients get. For commands that can fail, make it a `Result`.
    type Reply: Serialize + DeserializeOwned;

    /// Applies a command. The result may depend only on the state, the context and the command.
    fn apply(&mut self, context: Context, command: Self::Command) -> Self::Reply;

    /// Answers a command that changes nothing as `apply` would, so that a [read](crate::TypedClient::read) needs no log entry.
    /// Returns `None` for all other commands.
    fn query(&self, _context: Context, _command: &Self::Command) -> Option<Self::Reply> {
        None
    }

    /// Tells the active version, for `due` and `elected`, which get no context: see [`StateMachine::upgrade`].
    fn upgrade(&mut self, _version: u32) {}

    /// See [`StateMachine::due`].
    fn due(&self, _time: Duration) -> Option<Self::Command> {
        None
    }

    /// See [`StateMachine::elected`].
    fn elected(&self, _member: &str) -> Option<Self::Command> {
        None
    }

    /// See [`StateMachine::size`].
    fn size(&self) -> u64 {
        0
    }

    /// See [`StateMachine::digest`].
    fn digest(&self) -> Option<u64> {
        None
    }

    /// See [`StateMachine::bump_revision`].
    fn bump_revision(&mut self, _by: u64) -> Option<u64> {
        None
    }
}

/// A state machine tells of a local failure by a panic. Leaders compare those, so one whose program is too old for a
/// command does not go on with another state.
#[expect(clippy::panic)]
fn or_panic<T>(result: Result<T, EncodingError>, what: &str) -> T {
    result.unwrap_or_else(|why| panic!("cannot {what}: {why}"))
}

impl<M: TypedMachine> StateMachine for Typed<M> {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let mut reply = Vec::new();
        self.apply_at(Context::default(), command, &mut reply);
        reply
    }

    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        let command = or_panic(
            decode_trusted(command),
            "decode a command, which a newer program may have taken",
        );
        *reply = or_panic(encode(&self.0.apply(context, command)), "encode a reply");
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        self.query_at(Context::default(), command, reply)
    }

    fn query_at(&self, context: Context, command: &[u8], reply: &mut Vec<u8>) -> bool {
        let Ok(command) = decode(command) else { return false };
        let Some(answer) = self.0.query(context, &command) else { return false };
        *reply = or_panic(encode(&answer), "encode a reply");
        true
    }

    fn accepts(command: &[u8]) -> bool {
        decode::<M::Command>(command).is_ok()
    }

    fn snapshot(&self) -> Vec<u8> {
        or_panic(encode(&self.0), "encode the state")
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        decode_trusted(snapshot).map(Typed).map_err(|why| RestoreError::new(why.to_string()))
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        encode_own(&self.0.due(time)?)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        encode_own(&self.0.elected(member)?)
    }

    fn largest_command(&self) -> usize {
        LARGEST_COMMAND
    }

    fn reads_time() -> bool {
        true
    }

    fn size(&self) -> u64 {
        self.0.size()
    }

    fn digest(&self) -> Option<u64> {
        self.0.digest()
    }

    fn name() -> Option<&'static str> {
        Some(M::NAME)
    }

    fn upgrade(&mut self, version: u32) {
        self.0.upgrade(version);
    }

    fn version() -> u32 {
        M::VERSION
    }

    fn bump_revision(&mut self, by: u64) -> Option<u64> {
        self.0.bump_revision(by)
    }
}

impl<M: TypedMachine> From<Typed<M>> for AnyStateMachine {
    fn from(machine: Typed<M>) -> Self {
        AnyStateMachine::new(machine)
    }
}
