//! The state machine that applies the chosen commands, and its recovery from panics.
//!
//! A command that panics has no effect, but counts as applied. To undo it, a leader clones an
//! earlier state and applies the later commands again, so it need not copy the state before each
//! command.
//!
//! **Architecture invariant: the active version of a state machine depends only on the log.** A
//! command that only a primary can propose activates a new one, and snapshots contain it.

mod defaults;
mod skipped;

use std::any::Any;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::defaults::{Method, runs_default};
pub use self::skipped::{MOST_SKIPPED, Skipped};
use super::invariants::{Invariants, holds};
use super::limits::MAX_REPLY;
use super::message::{CommandRef, Instance};

/// A replicated state machine.
///
/// Every leader runs a copy of the state machine, and all copies must reach the same state. The
/// result of a command may depend only on the state and on the command, not on a clock, randomness
/// or files. Commands come from clients and are not checked. The state machine should answer a
/// malformed command with an error.
///
/// # Panics
///
/// If [`apply`](StateMachine::apply) panics, the command has no effect, even if the state machine
/// had already applied half of the command. The client of a command that panics gets
/// [`Answer::Panicked`], and the command is not applied again. All leaders skip a command that
/// panics, even after a restart, because the panic depends only on the state and the command.
/// Leaders compare their panics. If only some of them panic, as on a full disk, these serve nobody
/// until an operator has restarted them.
///
/// After a panic, the leader clones an earlier state and applies the later commands to it again.
/// This recovery clones the state twice, and replays at most the commands since the previous
/// panic. The recovery from panics is meant for bugs, not for rejecting commands.
///
/// A state machine must not do any of the following, because leaders cannot recover from it:
/// - end the process (overflow the stack, run out of memory, abort, panic during a panic, or be
///   compiled with `panic = "abort"`), because every leader would crash at the same command, and
///   again after each restart;
/// - never return;
/// - share mutable state with its clones or with anything else, through an `Arc`, a `static` or a
///   file, because shared state is not restored after a panic;
/// - panic in `clone`, `snapshot`, `restore`, `upgrade` or `drop`.
///
/// # Large machines
///
/// Leaders keep snapshots instead of the whole log. To make a snapshot, a leader clones the state
/// machine, and another thread writes the clone to disk. Cloning should be cheap: clones should
/// share the data that does not change. A state machine with gigabytes of data should also
/// implement [`pieces`](StateMachine::pieces) and [`assemble`](StateMachine::assemble), so that a
/// snapshot is never in memory as a whole. A large state machine should implement
/// [`size`](StateMachine::size) too, so that snapshots are not written too often, and
/// [`may_grow`](StateMachine::may_grow), so that primaries refuse commands before the members run
/// out of memory.
///
/// ```
/// use synod::{Answer, AnyStateMachine, RestoreError, StateMachine};
///
/// /// Counts bytes.
/// #[derive(Clone, Default)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     fn apply(&mut self, command: &[u8]) -> Vec<u8> {
///         self.0 += command.len() as u64;
///         self.0.to_be_bytes().to_vec()
///     }
///
///     fn snapshot(&self) -> Vec<u8> {
///         self.0.to_be_bytes().to_vec()
///     }
///
///     fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
///         let bytes = snapshot.try_into().map_err(|_| RestoreError::new("not eight bytes"))?;
///         Ok(Counter(u64::from_be_bytes(bytes)))
///     }
/// }
///
/// let mut machine = AnyStateMachine::new(Counter::default());
/// assert_eq!(machine.apply(b"abc"), Ok(Answer::Reply(3u64.to_be_bytes()[..].into())));
/// ```
pub trait StateMachine: Clone + Send + Sync + 'static {
    /// Applies a command, and returns the reply to its client. A reply may have at most 32 KiB; if
    /// it is longer, the client gets only its length: [`Answer::TooLong`].
    fn apply(&mut self, command: &[u8]) -> Vec<u8>;

    /// Does the same as [`apply`](StateMachine::apply), but writes the reply to an empty buffer
    /// that the leader reuses. Implement this method to save an allocation for each command.
    fn apply_into(&mut self, command: &[u8], reply: &mut Vec<u8>) {
        *reply = self.apply(command);
    }

    /// Does the same as [`apply_into`](StateMachine::apply_into), and also gets the place and the
    /// time of the command. Both are the same at all leaders, and after every restart.
    #[inline]
    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        let _ = context;
        self.apply_into(command, reply);
    }

    /// Answers a command that changes nothing, so that [`Client::read`](crate::Client::read) needs no
    /// log entry. Writes the reply of [`apply`](StateMachine::apply) to the empty buffer, and returns
    /// true. Returns false for all other commands, which then go through the log.
    fn query(&self, _command: &[u8], _reply: &mut Vec<u8>) -> bool {
        false
    }

    /// A command that the state machine wants at this time since 1970, such as one that deletes expired
    /// entries. The primary asks at least once for each heartbeat, so this method must be fast. It
    /// proposes the command like a client. Other commands may come first, and this one may be lost.
    fn due(&self, _time: Duration) -> Option<Vec<u8>> {
        None
    }

    /// All commands that the state machine wants at this time. The primary proposes as many of them
    /// together as it needs to keep up, and asks again once they are applied. Implement this method
    /// too if one command of [`due`](StateMachine::due) may not hold all that is due.
    fn all_due(&self, time: Duration) -> impl Iterator<Item = Vec<u8>> {
        self.due(time).into_iter()
    }

    /// Whether the state machine reads [`Context::time`]. If so, a primary writes the time to the
    /// log every 10 ms while commands arrive. Otherwise the time may be very old.
    fn reads_time() -> bool {
        false
    }

    /// Encodes the whole state. Equal states must give equal bytes, and different states different
    /// bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Decodes a snapshot. Returns an error if the bytes are not a snapshot.
    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError>;

    /// Encodes the whole state in pieces, so that a large snapshot is never in memory as a whole.
    /// Equal states must give equal pieces. By default, the whole snapshot is one piece.
    fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        std::iter::once(self.snapshot())
    }

    /// Decodes the pieces of a snapshot, in the order in which [`pieces`](StateMachine::pieces)
    /// returned them. Returns an error if the pieces are not a snapshot.
    fn assemble(pieces: impl Iterator<Item = Vec<u8>>) -> Result<Self, RestoreError> {
        Self::restore(&pieces.collect::<Vec<_>>().concat())
    }

    /// The approximate size of a snapshot, in bytes. A leader writes the whole state only after
    /// about this many bytes of commands, so that it does not write a large state again for a few
    /// changes. The default size is 0, which is right for a small state machine.
    fn size(&self) -> u64 {
        0
    }

    /// The minimum number of bytes of commands between two snapshots, for each of which a leader
    /// clones the state machine. Members keep these commands in memory.
    ///
    /// If clones are cheap, return a fraction of [`size`](StateMachine::size). Snapshots are then
    /// incremental: a leader writes only the new commands to disk, and writes the whole state once
    /// they add up to its size.
    fn snapshot_interval(&self) -> u64 {
        self.size()
    }

    /// The name of the state machine: up to 32 letters, digits, `-` and `_`. Members take part
    /// together only if their state machines have the same name. Without a name of its own, a state
    /// machine has the name in the cluster's file, such as `kv`.
    fn name() -> Option<&'static str> {
        None
    }

    /// The newest version of behaviour that the state machine implements. Only a state machine with
    /// a name of its own may have versions other than 0.
    fn version() -> u32 {
        0
    }

    /// Switches to the behaviour of the given version. A state machine begins with version 0, and
    /// gets each new version at the same place in the log on all leaders. In version N, `apply`,
    /// `snapshot` and `restore` must behave like those of the program whose newest version is N.
    ///
    /// A leader also calls this method after each [`restore`](StateMachine::restore), so snapshots
    /// need not contain the version. A state that already has this version must not change.
    fn upgrade(&mut self, version: u32) {
        let _ = version;
    }

    /// The approximate memory that the state takes, in bytes. Primaries compare it with
    /// the limit `store` before they accept a command, so this method must be
    /// fast.
    ///
    /// A state machine that implements neither this method nor [`may_grow`](StateMachine::may_grow)
    /// has a limit only if the cluster's configuration sets one.
    fn footprint(&self) -> u64 {
        defaults::note(Method::Footprint);
        self.size()
    }

    /// Whether this command may make the state larger. Once the state has reached the limit
    /// `store`, primaries refuse such commands. Commands that read or delete should return false,
    /// so that clients can make room.
    fn may_grow(&self, _command: &[u8]) -> bool {
        defaults::note(Method::MayGrow);
        true
    }
}

/// The place and the time of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Context {
    /// The position of the command in the log. It grows from command to command, with gaps.
    pub instance: Instance,
    /// The time since 1970 by the clocks of the primaries; zero until the log has a time. It never
    /// goes back, and is only as exact as these clocks. It does not follow their steps, so that a
    /// duration stays that duration. See [`StateMachine::reads_time`].
    pub time: Duration,
}

impl Context {
    /// Creates a context, for example for a test of a state machine.
    pub fn new(instance: Instance, time: Duration) -> Self {
        Context { instance, time }
    }
}

/// The error of a program whose state machine is older than the version that the cluster runs.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the cluster runs version {active} of {name}, and this program has version {newest}: start the \
     newer program"
)]
pub struct Outdated {
    /// The name of the state machine.
    pub name: &'static str,
    /// The version that the cluster runs.
    pub active: u32,
    /// The newest version that this program has.
    pub newest: u32,
}

/// The reason why a snapshot cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the snapshot cannot be restored: {0}")]
pub struct RestoreError(String);

impl RestoreError {
    /// Creates an error with this reason.
    pub fn new(why: impl Into<String>) -> Self {
        RestoreError(why.into())
    }
}

/// The result of a command, as its client receives it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Answer {
    /// The reply of the state machine.
    Reply(#[serde(with = "crate::paxos::encoding::bytes")] Arc<[u8]>),
    /// The command was applied, but its reply was longer than 32 KiB, which is too long to send.
    /// The field is the length of the reply in bytes.
    TooLong(u64),
    /// The command made the state machine panic. The command has had no effect, and never will have
    /// one.
    Panicked,
    /// The command was applied, but its reply was dropped to make room for other replies: see
    /// [`Limits::reply_bytes`](super::Limits::reply_bytes). The field is the length of the reply in
    /// bytes.
    NotKept(u64),
}

impl Answer {
    /// The answer with this reply. It uses the memory of `spare` if that fits and is not shared.
    #[inline]
    fn of(reply: &[u8], spare: Option<Answer>) -> Answer {
        if let Some(Answer::Reply(mut spare)) = spare
            && spare.len() == reply.len()
            && let Some(bytes) = Arc::get_mut(&mut spare)
        {
            bytes.copy_from_slice(reply);
            return Answer::Reply(spare);
        }
        match reply.len() {
            0..=MAX_REPLY => Answer::Reply(reply.into()),
            length => Answer::TooLong(length as u64),
        }
    }

    /// The length of the reply in bytes; 0 if the answer has no reply.
    pub fn reply_bytes(&self) -> u64 {
        match self {
            Answer::Reply(bytes) => bytes.len() as u64,
            Answer::TooLong(_) | Answer::NotKept(_) | Answer::Panicked => 0,
        }
    }

    /// Returns what remains of this answer when its reply is dropped. An answer without reply bytes
    /// does not change.
    pub fn without_reply(&self) -> Answer {
        match self.reply_bytes() {
            0 => self.clone(),
            bytes => Answer::NotKept(bytes),
        }
    }

    /// Whether both answers can belong to the same command: they are equal, or they differ only
    /// because one of them has lost its reply.
    pub fn agrees_with(&self, other: &Answer) -> bool {
        self == other || *self == other.without_reply() || self.without_reply() == *other
    }
}

/// The error after a panic of the state machine, whose state is then undefined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the state machine has panicked")]
pub struct Panicked;

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Reply(bytes) => write!(f, "'{}'", bytes.escape_ascii()),
            Answer::TooLong(bytes) => write!(f, "a reply of {bytes} bytes, which is too long"),
            Answer::Panicked => f.write_str("a panic: the command has no effect"),
            Answer::NotKept(bytes) => {
                write!(f, "a reply of {bytes} bytes, which is not kept any more")
            }
        }
    }
}

/// The state machine that does nothing, for clusters that need only a log.
impl StateMachine for () {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        snapshot.is_empty().then_some(()).ok_or(RestoreError::new("it should be empty"))
    }
}

/// A state machine of any type, and its active version. Two machines are equal if their active
/// versions and their snapshots are equal.
pub struct AnyStateMachine(Box<dyn Object>, u32, Omissions);

/// The commands that a state lacks, or will lack. This is no part of the state.
#[derive(Clone, Default)]
struct Omissions {
    skipped: Skipped,
    /// These commands count as panics, whatever they would do now.
    planned: BTreeSet<Instance>,
}

/// A due command counts as at least this many bytes, which bounds the number of short ones.
pub(crate) const LEAST_DUE: usize = 4096;

/// An object-safe version of [`StateMachine`].
trait Object: Send + Sync {
    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>);
    fn reads_time(&self) -> bool;
    fn due(&self, time: Duration, bytes: usize) -> Vec<Vec<u8>>;
    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool;
    fn snapshot(&self) -> Vec<u8>;
    fn restore(&self, snapshot: &[u8]) -> Result<AnyStateMachine, RestoreError>;
    fn pieces(&self) -> Box<dyn Iterator<Item = Vec<u8>> + '_>;
    fn assemble(
        &self,
        pieces: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<AnyStateMachine, RestoreError>;
    fn size(&self) -> u64;
    fn snapshot_interval(&self) -> u64;
    fn name(&self) -> Option<&'static str>;
    fn version(&self) -> u32;
    fn upgrade(&mut self, version: u32);
    fn footprint(&self) -> u64;
    fn may_grow(&self, command: &[u8]) -> bool;
    fn copy(&self) -> AnyStateMachine;
    fn as_any(&self) -> &dyn Any;
}

impl<M: StateMachine> Object for M {
    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        StateMachine::apply_at(self, context, command, reply);
    }

    fn reads_time(&self) -> bool {
        M::reads_time()
    }

    fn due(&self, time: Duration, bytes: usize) -> Vec<Vec<u8>> {
        let (mut all, mut commands, mut taken) = (self.all_due(time), Vec::new(), 0);
        while taken < bytes
            && let Some(command) = all.next()
        {
            taken += command.len().max(LEAST_DUE);
            commands.push(command);
        }
        commands
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        StateMachine::query(self, command, reply)
    }

    fn snapshot(&self) -> Vec<u8> {
        StateMachine::snapshot(self)
    }

    fn restore(&self, snapshot: &[u8]) -> Result<AnyStateMachine, RestoreError> {
        M::restore(snapshot).map(AnyStateMachine::new)
    }

    fn pieces(&self) -> Box<dyn Iterator<Item = Vec<u8>> + '_> {
        Box::new(StateMachine::pieces(self))
    }

    fn assemble(
        &self,
        pieces: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<AnyStateMachine, RestoreError> {
        M::assemble(pieces).map(AnyStateMachine::new)
    }

    fn size(&self) -> u64 {
        StateMachine::size(self)
    }

    fn snapshot_interval(&self) -> u64 {
        StateMachine::snapshot_interval(self)
    }

    fn name(&self) -> Option<&'static str> {
        M::name()
    }

    fn version(&self) -> u32 {
        M::version()
    }

    fn upgrade(&mut self, version: u32) {
        StateMachine::upgrade(self, version);
    }

    fn footprint(&self) -> u64 {
        StateMachine::footprint(self)
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        StateMachine::may_grow(self, command)
    }

    fn copy(&self) -> AnyStateMachine {
        AnyStateMachine::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl AnyStateMachine {
    /// Wraps a state machine.
    pub fn new(machine: impl StateMachine) -> Self {
        AnyStateMachine(Box::new(machine), 0, Omissions::default())
    }

    /// Executes a command of the log: activates a version, or applies the command. After an error,
    /// the state is undefined, and the machine must not be used again.
    pub(crate) fn execute(
        &mut self,
        context: Context,
        command: CommandRef<'_>,
    ) -> Result<Answer, Panicked> {
        let mut reply = Vec::new();
        self.execute_into(context, command, &mut reply).map(|()| Answer::of(&reply, None))
    }

    #[inline]
    fn execute_into(
        &mut self,
        context: Context,
        command: CommandRef<'_>,
        reply: &mut Vec<u8>,
    ) -> Result<(), Panicked> {
        // An outdated state machine applies nothing, and its leader stops before it sends anything.
        if self.1 > 0 && self.knows(self.1).is_err() {
            return Ok(());
        }
        if !self.2.planned.is_empty() && self.2.planned.contains(&context.instance) {
            return Err(Panicked);
        }
        let Some(version) = command.activates() else {
            return self.apply_at(context, command.payload, reply);
        };
        if version > self.1 {
            self.1 = version;
            if self.knows(version).is_ok() {
                let upgrade = AssertUnwindSafe(|| self.0.upgrade(version));
                catch_unwind(upgrade).map_err(|_| Panicked)?;
            }
        }
        Ok(())
    }

    /// Applies a command. After an error, the state is undefined, and the machine must not be used
    /// again.
    pub fn apply(&mut self, command: &[u8]) -> Result<Answer, Panicked> {
        self.apply_in(Context::default(), command)
    }

    pub(crate) fn apply_in(
        &mut self,
        context: Context,
        command: &[u8],
    ) -> Result<Answer, Panicked> {
        let mut reply = Vec::new();
        self.apply_at(context, command, &mut reply).map(|()| Answer::of(&reply, None))
    }

    #[inline]
    fn apply_at(
        &mut self,
        context: Context,
        command: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<(), Panicked> {
        // Unwind safety: the caller drops a machine that has panicked.
        catch_unwind(AssertUnwindSafe(|| self.0.apply_at(context, command, reply)))
            .map_err(|_| Panicked)
    }

    /// Encodes the whole state.
    pub fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    /// The state machine itself, if its type is `M`.
    pub fn downcast_ref<M: StateMachine>(&self) -> Option<&M> {
        self.0.as_any().downcast_ref()
    }

    /// Decodes a snapshot into a machine of the same type and version.
    pub fn restored(&self, snapshot: &[u8]) -> Result<Self, RestoreError> {
        self.0.restore(snapshot).map(|restored| restored.with_active(self.1))
    }

    /// Encodes the whole state in pieces.
    pub fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        self.0.pieces()
    }

    /// Decodes the pieces of a snapshot into a machine of the same type.
    pub fn assembled(
        &self,
        pieces: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<Self, RestoreError> {
        self.0.assemble(pieces).map(|assembled| assembled.skipping(&self.2.planned))
    }

    /// Lets the commands of these instances count as panics, in snapshots that this machine
    /// assembles too.
    pub(crate) fn skipping(mut self, instances: &BTreeSet<Instance>) -> Self {
        self.2.planned.clone_from(instances);
        self
    }

    pub(crate) fn skipped(&self) -> &Skipped {
        &self.2.skipped
    }

    /// The approximate size of a snapshot, in bytes; 0 for a small state machine.
    pub fn size(&self) -> u64 {
        self.0.size()
    }

    /// Answers a read with the help of this buffer; `None` if the command must go through the log.
    pub(crate) fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> Option<Answer> {
        reply.clear();
        match catch_unwind(AssertUnwindSafe(|| self.0.query(command, reply))) {
            Ok(is_read) => is_read.then(|| Answer::of(reply, None)),
            Err(_) => Some(Answer::Panicked),
        }
    }

    /// The first commands that are due, until they have this many bytes.
    pub(crate) fn due(&self, millis: u64, bytes: usize) -> Vec<Vec<u8>> {
        let due = AssertUnwindSafe(|| self.0.due(Duration::from_millis(millis), bytes));
        catch_unwind(due).unwrap_or_default()
    }

    pub(crate) fn reads_time(&self) -> bool {
        self.0.reads_time()
    }

    pub(crate) fn snapshot_interval(&self) -> u64 {
        self.0.snapshot_interval()
    }

    /// The name of the state machine, if it has one of its own.
    pub fn name(&self) -> Option<&'static str> {
        self.0.name()
    }

    /// The newest version that the state machine has.
    pub fn version(&self) -> u32 {
        self.0.version()
    }

    /// The version that the state machine has reached in the log.
    pub fn active(&self) -> u32 {
        self.1
    }

    /// Gives this version to a state machine that is new or restored.
    pub(crate) fn with_active(mut self, version: u32) -> Self {
        if version > 0 {
            self.0.upgrade(version);
        }
        AnyStateMachine(self.0, version, self.2)
    }

    /// Returns an error if the state machine is older than this version.
    pub(crate) fn knows(&self, active: u32) -> Result<(), Outdated> {
        let (name, newest) = (self.name().unwrap_or("the state machine"), self.version());
        if active <= newest { Ok(()) } else { Err(Outdated { name, active, newest }) }
    }

    /// The approximate memory that the state takes, in bytes.
    pub fn footprint(&self) -> u64 {
        self.0.footprint()
    }

    /// Whether this command may make the state larger. Returns true if the state machine panics
    /// during the check.
    pub fn may_grow(&self, command: &[u8]) -> bool {
        catch_unwind(AssertUnwindSafe(|| self.0.may_grow(command))).unwrap_or(true)
    }

    /// Whether the state machine implements `footprint` or `may_grow`. If not, it was not written
    /// for a limit, at which even its reads and deletes would be refused.
    pub(crate) fn expects_limit(&self) -> bool {
        !runs_default(Method::Footprint, || self.footprint())
            || !runs_default(Method::MayGrow, || self.may_grow(&[]))
    }
}

impl Default for AnyStateMachine {
    fn default() -> Self {
        AnyStateMachine::new(())
    }
}

impl Clone for AnyStateMachine {
    fn clone(&self) -> Self {
        AnyStateMachine(self.0.copy().0, self.1, self.2.clone())
    }
}

impl PartialEq for AnyStateMachine {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1 && self.snapshot() == other.snapshot()
    }
}

impl Eq for AnyStateMachine {}

impl Ord for AnyStateMachine {
    fn cmp(&self, other: &Self) -> Ordering {
        self.1.cmp(&other.1).then_with(|| self.snapshot().cmp(&other.snapshot()))
    }
}

impl PartialOrd for AnyStateMachine {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for AnyStateMachine {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.snapshot().hash(hasher);
    }
}

impl fmt::Debug for AnyStateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let snapshot = self.snapshot();
        write!(f, "AnyStateMachine({})", snapshot.escape_ascii())
    }
}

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
/// [snapshot](super::leader::snapshot), or the state after the last panic if the panic came later. No
/// command that has panicked is applied again. Each panic costs two clones, and the time to apply
/// the commands since the checkpoint. As long as the state machine does not panic, this recovery
/// costs nothing.
#[derive(Clone)]
pub(super) struct Checkpointed {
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
}

const KEPT: usize = 16;

impl Checkpointed {
    pub(super) fn new(machine: AnyStateMachine) -> Self {
        Checkpointed::at(Arc::new(machine), Instance(0))
    }

    /// Begins with the state after all decrees below `until`.
    pub(super) fn at(checkpoint: Arc<AnyStateMachine>, until: Instance) -> Self {
        let mut machine = AnyStateMachine::clone(&checkpoint);
        machine.2.skipped.resume_at(until);
        Checkpointed {
            machine,
            checkpoint,
            applied: 0,
            panics: Vec::new(),
            count: 0,
            reply: Vec::new(),
            times: Vec::new(),
        }
    }

    pub(super) fn set_time(&mut self, from: Instance, millis: u64) {
        self.times.push((from, Duration::from_millis(millis)));
    }

    fn context(&self, instance: Instance) -> Context {
        let (earlier, _) =
            self.times.split_at(self.times.partition_point(|(at, _)| *at <= instance));
        Context { instance, time: earlier.last().map_or(Duration::ZERO, |(_, time)| *time) }
    }

    /// Makes a checkpoint. `applied` is the number of applied commands that are still in the log.
    pub(super) fn take(&mut self, applied: usize) -> Arc<AnyStateMachine> {
        (self.checkpoint, self.applied) = (Arc::new(self.machine.clone()), applied);
        self.times.drain(..self.times.len().saturating_sub(1));
        Arc::clone(&self.checkpoint)
    }

    /// The oldest `commands` commands, which are all earlier than the checkpoint, were trimmed from
    /// the log.
    pub(super) fn forget(&mut self, commands: usize) {
        self.applied = self.applied.saturating_sub(commands);
    }

    pub(super) fn machine(&self) -> &AnyStateMachine {
        &self.machine
    }

    /// The last panics, in order, and the total number of panics.
    pub(super) fn panics(&self) -> (&[Panic], u64) {
        (&self.panics, self.count)
    }

    /// Checks that the checkpoint and the commands after it give the machine's state. The arguments
    /// have the same meaning as those of [`apply`](Self::apply).
    pub(super) fn invariants<'a>(
        &self,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
    ) -> Invariants {
        let mut machine = AnyStateMachine::clone(&self.checkpoint);
        let mut since = before
            .get(self.applied..)
            .unwrap_or_default()
            .iter()
            .filter_map(|i| Some((*i, log(*i)?)));
        let applied = since.all(|(at, command)| machine.execute(self.context(at), command).is_ok());
        holds(applied && machine == self.machine, "the checkpoint does not lead to the machine")
    }

    fn note(&mut self, panic: Panic) {
        if self.panics.len() >= KEPT {
            self.panics.remove(0);
        }
        self.panics.push(panic);
        self.machine.2.skipped.add(panic.instance);
        self.count += 1;
    }

    /// Applies a command. `before` contains the instances of the commands that were applied
    /// earlier, and `log` returns these commands.
    #[inline]
    pub(super) fn apply<'a>(
        &mut self,
        instance: Instance,
        command: CommandRef<'_>,
        before: &[Instance],
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
        spare: Option<Answer>,
    ) -> Answer {
        let time = self.times.last().map_or(Duration::ZERO, |(_, time)| *time);
        let answer =
            match self.machine.execute_into(Context { instance, time }, command, &mut self.reply) {
                Ok(()) => Answer::of(&self.reply, spare),
                Err(Panicked) => self.recover(instance, before, log),
            };
        self.reply.clear();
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
        let since = before.get(self.applied..).unwrap_or_default();
        let commands: Vec<_> = since.iter().filter_map(|i| Some((*i, log(*i)?))).collect();
        debug_assert_eq!(commands.len(), since.len(), "what was applied is in the log");
        let AnyStateMachine(state, version, _) = self.rebuild(&commands);
        (self.machine.0, self.machine.1) = (state, version);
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
                machine.execute(self.context(*at), *command).is_err()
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
    use crate::paxos::message::{ClientId, Command, RequestId};
    use proptest::prelude::*;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    /// A state machine whose state is the concatenation of all commands. Each reply is the whole
    /// state.
    #[derive(Clone, Default)]
    struct Echo(Vec<u8>);

    impl StateMachine for Echo {
        fn apply(&mut self, command: &[u8]) -> Vec<u8> {
            self.0.extend_from_slice(command);
            self.0.clone()
        }

        fn snapshot(&self) -> Vec<u8> {
            self.0.clone()
        }

        fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
            Ok(Echo(snapshot.to_vec()))
        }
    }

    #[test]
    fn machines_are_equal_if_their_snapshots_are() {
        let mut one = AnyStateMachine::new(Echo::default());
        let before = one.clone();
        assert_eq!(one.apply(b"a"), Ok(Answer::Reply(b"a"[..].into())));
        assert_ne!(one, before);
        assert_eq!(one.downcast_ref::<Echo>().unwrap().0, b"a");
        assert!(one.downcast_ref::<()>().is_none());
        assert_eq!(before.restored(&one.snapshot()).unwrap(), one);
        assert_eq!(before.assembled(&mut one.pieces()).unwrap(), one);
        assert!(AnyStateMachine::default().restored(b"a").is_err());
    }

    #[test]
    fn a_reply_that_is_too_long_is_not_sent() {
        let mut machine = AnyStateMachine::new(Echo::default());
        let longest = vec![7; MAX_REPLY];
        assert_eq!(machine.apply(&longest), Ok(Answer::Reply(longest.into())));
        assert_eq!(machine.apply(b"x"), Ok(Answer::TooLong(MAX_REPLY as u64 + 1)));
    }

    /// An answer whose reply was dropped agrees with any reply of the same length, and with nothing
    /// else.
    #[test]
    fn answers_agree_unless_they_tell_different_things() {
        let reply = |text: &str| Answer::Reply(text.as_bytes().into());
        let all = [reply(""), reply("a"), reply("b"), reply("cc"), Answer::NotKept(1)];
        let all = [&all[..], &[Answer::NotKept(2), Answer::TooLong(1)]].concat();
        let agree =
            [("a", 1), ("b", 1), ("cc", 2)].map(|(text, n)| (reply(text), Answer::NotKept(n)));
        for (one, two) in all.iter().flat_map(|one| all.iter().map(move |two| (one, two))) {
            let pair = |(a, b): &(Answer, Answer)| (a, b) == (one, two) || (b, a) == (one, two);
            let expected = one == two || agree.iter().any(pair);
            assert_eq!(one.agrees_with(two), expected, "{one} and {two}");
        }
        assert_eq!(reply("").without_reply(), reply(""), "nothing is gained");
        assert_eq!(reply("cc").without_reply(), Answer::NotKept(2));
        assert_eq!((reply("cc").reply_bytes(), Answer::NotKept(2).reply_bytes()), (2, 0));
    }

    /// A state machine that stores commands byte by byte, and panics when it reaches a byte 9.
    #[derive(Clone, Default)]
    struct Touchy {
        kept: Vec<u8>,
        copies: Arc<AtomicUsize>,
        applied: Arc<AtomicUsize>,
    }

    impl StateMachine for Touchy {
        fn apply(&mut self, command: &[u8]) -> Vec<u8> {
            self.applied.fetch_add(1, Relaxed);
            for byte in command {
                assert_ne!(*byte, 9, "half of it is kept");
                self.kept.push(*byte);
            }
            self.kept.clone()
        }

        fn snapshot(&self) -> Vec<u8> {
            self.kept.clone()
        }

        fn restore(_: &[u8]) -> Result<Self, RestoreError> {
            Err(RestoreError::new("nobody asks for that"))
        }
    }

    fn command(payload: &[u8]) -> Command {
        let id = RequestId { client: ClientId::original(1), sequence: 0 };
        Command { id, acknowledged: 0, payload: payload.into() }
    }

    /// Applies these commands, one per instance. Returns the machine and its answers.
    fn applied(machine: impl StateMachine, log: &[Command]) -> (Checkpointed, Vec<Answer>) {
        let mut machine = Checkpointed::new(AnyStateMachine::new(machine));
        let at: Vec<Instance> = (0..log.len() as u64).map(Instance).collect();
        let answers = log.iter().enumerate().map(|(n, command)| {
            machine.apply(
                at[n],
                command.view(),
                &at[..n],
                |i| log.get(i.0 as usize).map(Command::view),
                None,
            )
        });
        let answers = answers.collect();
        (machine, answers)
    }

    proptest! {
        /// A command that panics does not change the answers to the other commands, nor the final
        /// state.
        #[test]
        fn a_command_that_panics_has_no_effect(
            payloads in proptest::collection::vec(proptest::collection::vec(7u8..10, 0..4), 0..40),
        ) {
            let log: Vec<Command> = payloads.iter().map(|payload| command(payload)).collect();
            let (machine, answers) = applied(Touchy::default(), &log);
            let (mut alone, mut panics) = (Touchy::default(), Vec::new());
            for ((instance, payload), answer) in (0..).map(Instance).zip(&payloads).zip(answers) {
                if payload.contains(&9) {
                    panics.push(Panic { instance, again: false });
                    prop_assert_eq!(answer, Answer::Panicked);
                } else {
                    prop_assert_eq!(answer, Answer::Reply(StateMachine::apply(&mut alone, payload).into()));
                }
            }
            prop_assert_eq!(machine.machine().snapshot(), StateMachine::snapshot(&alone));
            let last = &panics[panics.len().saturating_sub(KEPT)..];
            prop_assert_eq!(machine.panics(), (last, panics.len() as u64));
        }
    }

    /// A [`Touchy`] state machine that also counts how often it is cloned.
    #[derive(Default)]
    struct Counting(Touchy);

    impl Clone for Counting {
        fn clone(&self) -> Self {
            self.0.copies.fetch_add(1, Relaxed);
            Counting(self.0.clone())
        }
    }

    impl StateMachine for Counting {
        fn apply(&mut self, command: &[u8]) -> Vec<u8> {
            StateMachine::apply(&mut self.0, command)
        }

        fn snapshot(&self) -> Vec<u8> {
            StateMachine::snapshot(&self.0)
        }

        fn restore(_: &[u8]) -> Result<Self, RestoreError> {
            Err(RestoreError::new("nobody asks for that"))
        }
    }

    #[test]
    fn a_panic_costs_two_copies_and_what_was_applied_since_the_last() {
        let cost = |payloads: &[&[u8]]| {
            let machine = Counting::default();
            let (copies, count) = (Arc::clone(&machine.0.copies), Arc::clone(&machine.0.applied));
            let log: Vec<Command> = payloads.iter().map(|payload| command(payload)).collect();
            applied(machine, &log);
            (copies.load(Relaxed), count.load(Relaxed))
        };
        let (good, bad): (&[u8], &[u8]) = (&[1], &[1, 9]);
        let first = 1;
        assert_eq!(cost(&[good; 100]), (first, 100), "no panic, no cost");
        assert_eq!(cost(&[&[good; 100][..], &[bad]].concat()), (first + 2, 201));
        assert_eq!(cost(&[&[good; 100][..], &[bad; 5]].concat()), (first + 10, 205));
        let twice = [&[good; 100][..], &[bad], &[good; 10], &[bad]].concat();
        assert_eq!(cost(&twice), (first + 4, 222));
    }

    /// A state machine that panics at every byte 9, and also when its copies together apply a byte
    /// 8 for the second time.
    #[derive(Clone, Default)]
    struct Fickle(Vec<u8>, Arc<[AtomicUsize; 10]>);

    impl StateMachine for Fickle {
        fn apply(&mut self, command: &[u8]) -> Vec<u8> {
            for byte in command {
                let times = self.1[usize::from(*byte)].fetch_add(1, Relaxed);
                assert!(*byte != 9 && (*byte != 8 || times != 1));
            }
            self.0.extend_from_slice(command);
            Vec::new()
        }

        fn snapshot(&self) -> Vec<u8> {
            self.0.clone()
        }

        fn restore(_: &[u8]) -> Result<Self, RestoreError> {
            Err(RestoreError::new("nobody asks for that"))
        }
    }

    #[test]
    fn a_machine_that_is_not_deterministic_is_noticed_and_goes_on() {
        let log = [&[1][..], &[8], &[2], &[9], &[3]].map(command);
        let (machine, _) = applied(Fickle::default(), &log);
        assert_eq!(machine.machine().snapshot(), [1, 2, 3]);
        let panic = |instance, again| Panic { instance: Instance(instance), again };
        assert_eq!(machine.panics().0, [panic(3, false), panic(1, true)]);
        let said = machine.panics().0.iter().map(Panic::to_string).collect::<Vec<_>>();
        assert!(said[0].contains("instance 3: it has no effect"), "{}", said[0]);
        assert!(said[1].contains("not deterministic"), "{}", said[1]);
    }
}
