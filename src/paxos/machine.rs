//! The state machine that applies the chosen commands, and its answers.
//!
//! **Architecture invariant: the active version of a state machine depends only on the log.** A
//! command that only a primary can propose activates a new one, and snapshots contain it.

mod any;
mod checkpointed;
mod defaults;
mod skipped;
pub mod timer_lag;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::any::{AnyStateMachine, AnyView, DigestJob, LEAST_DUE, Object, WrapsOnDisk};
pub(super) use self::checkpointed::Checkpointed;
pub use self::checkpointed::Panic;
use self::defaults::Method;
pub use self::skipped::{MOST_SKIPPED, Skipped};
use super::limits::{MAX_COMMAND, MAX_REPLY};
use super::message::Instance;

/// A replicated state machine.
///
/// Implement [`apply`](StateMachine::apply), [`snapshot`](StateMachine::snapshot) and
/// [`restore`](StateMachine::restore). All other methods are optional. `TypedMachine` does that for you, with serde.
///
/// ```
/// # use synod_paxos as synod;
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
///
/// Every leader runs a copy of the state machine, and all copies must reach the same state. The
/// result of a command may depend only on the state and on the command, not on a clock, randomness
/// or files. Commands come from clients. The state machine should not [accept](StateMachine::accepts) a
/// malformed command, or else answer it with an error.
///
/// # Panics
///
/// If [`apply`](StateMachine::apply) panics, the command has no effect, even if the state machine
/// had already applied half of the command. The client of a command that panics gets
/// [`Answer::Panicked`], and the command is not applied again. All leaders skip a command that
/// panics, even after a restart, because the panic depends only on the state and the command.
/// Leaders compare their panics. If only some of them panic, as on a full disk, these serve nobody
/// until an operator has restarted them. They do not compare replies, so a local failure must panic, and not
/// return an error. Leaders wait a second for each other before they answer after a panic, and longer for a slow one that
/// is about to reach the command. One that has panicked never goes on while most leaders are silent.
///
/// A panic in a function that changes nothing stops no member either. After one in `query`, the read is answered with
/// [`Answer::Panicked`]. One in `due`, `all_due` or `elected` gives no command, and one in `size` or `footprint` counts as 0.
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
/// out of memory. For a state that lives on disk, implement `DiskMachine` instead.
///
/// # Versions
///
/// A member that restarts loads its last snapshot, and applies all later commands again. So a new program must apply old
/// commands as before. To change what they do, the state machine needs a [name](StateMachine::name):
///
/// 1. Return a higher [`version`](StateMachine::version). [`upgrade`](StateMachine::upgrade) tells the state machine when to
///    switch.
/// 2. Restart one member after the other with the new program. Until the next step, you can go back.
/// 3. Once all leaders run it, the primary writes the version into the log. A leader with the old program then refuses to
///    start, or stops at that entry.
/// 4. Before a client sends a command that only the new version knows, call `StatusClient::wait_for_version`.
///
/// # Backups
///
/// A backup has the name of its state machine, and only a program with that name restores it. If a name is missing, the
/// `init --from` of a `cli::Application` tries to restore the state, unless that is on disk. `synod init --from` refuses
/// the backups of an `Application` with a named state machine, and takes those of other programs with a warning.
pub trait StateMachine: Clone + Send + Sync + 'static {
    /// Applies a command, and returns the reply to its client. A reply may have at most 32 KiB; if
    /// it is longer, the client gets only its length: [`Answer::TooLong`].
    fn apply(&mut self, command: &[u8]) -> Vec<u8>;

    /// Encodes the whole state. Equal states must give equal bytes, and different states different
    /// bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Decodes a snapshot. Returns an error if the bytes are not a snapshot.
    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError>;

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

    /// Answers a command that changes nothing, so that `Client::read` needs no
    /// log entry. Writes the reply of [`apply`](StateMachine::apply) to the empty buffer, and returns
    /// true. Returns false for all other commands, which then go through the log.
    fn query(&self, _command: &[u8], _reply: &mut Vec<u8>) -> bool {
        false
    }

    /// Does the same as [`query`](StateMachine::query), and also gets the end of the log. With
    /// [`reads_time`](StateMachine::reads_time), the context has the cluster's time, which goes on while no command is
    /// applied. It is not saved, so the first commands of the next primary may get a slightly earlier one.
    #[inline]
    fn query_at(&self, context: Context, command: &[u8], reply: &mut Vec<u8>) -> bool {
        let _ = context;
        self.query(command, reply)
    }

    /// Whether these bytes are a command at all. The primary rejects all others before they reach the log. The result must
    /// not depend on the state, and a newer program must accept all that an older one does.
    fn accepts(_command: &[u8]) -> bool {
        true
    }

    /// A command that the state machine wants at this time since 1970, such as one that deletes expired
    /// entries. The primary asks at least once for each heartbeat, so this method must be fast. It
    /// proposes the command like a client. Other commands may come first, and this one may be lost.
    /// With [`reads_time`](StateMachine::reads_time), its [`Context::time`] is at least this time.
    ///
    /// After an outage, the time is only as right as the clocks. To let durations survive a wrong clock, renew them in the
    /// command of [`elected`](StateMachine::elected). A wrapper of `KvStore` must pass on this method and
    /// [`all_due`](StateMachine::all_due), or keys expire late or never.
    fn due(&self, _time: Duration) -> Option<Vec<u8>> {
        None
    }

    /// All commands that the state machine wants at this time. The primary proposes as many of them
    /// together as it needs to keep up, and asks again once they are applied. Implement this method
    /// too if one command of [`due`](StateMachine::due) may not hold all that is due.
    fn all_due(&self, time: Duration) -> impl Iterator<Item = Vec<u8>> {
        self.due(time).into_iter()
    }

    /// A command that tells the state machine of a new primary, the member with this name. That member proposes it
    /// once it is elected, so all leaders learn of the change at the same place in the log. Commands that were waiting may
    /// come first. The command is also proposed if the same member is elected again, and after a change of members.
    /// With [`reads_time`](StateMachine::reads_time), its [`Context::time`] is no earlier than the start of that member's
    /// campaign.
    ///
    /// ```
    /// # use synod_paxos::{RestoreError, StateMachine};
    /// /// Counts the primaries.
    /// #[derive(Clone)]
    /// struct Terms(u8);
    ///
    /// impl StateMachine for Terms {
    ///     fn elected(&self, member: &str) -> Option<Vec<u8>> {
    ///         Some(format!("elected {member}").into_bytes())
    ///     }
    ///
    ///     fn apply(&mut self, command: &[u8]) -> Vec<u8> {
    ///         self.0 += u8::from(command.starts_with(b"elected "));
    ///         vec![self.0]
    ///     }
    /// #   fn snapshot(&self) -> Vec<u8> { vec![self.0] }
    /// #   fn restore(bytes: &[u8]) -> Result<Self, RestoreError> { Ok(Terms(bytes[0])) }
    /// }
    /// ```
    fn elected(&self, _member: &str) -> Option<Vec<u8>> {
        None
    }

    /// The size of the largest command that the state machine takes: from 32 KiB, the default, to
    /// `LARGEST_COMMAND`, which is 10 MiB.
    ///
    /// The result may depend only on the [`version`](StateMachine::version) that is active, and must never shrink. So in
    /// a running cluster, it takes a new version to raise it.
    fn largest_command(&self) -> usize {
        MAX_COMMAND
    }

    /// Whether the state machine reads [`Context::time`]. If so, a primary writes the time to the
    /// log every 10 ms while commands arrive, and before the commands of [`due`](StateMachine::due)
    /// and [`elected`](StateMachine::elected). Otherwise the time may be very old.
    fn reads_time() -> bool {
        false
    }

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

    /// Returns a checksum of the whole state. Leaders compare their digests at one place in the log, so that a state
    /// machine that is not deterministic is noticed. A leader serves nobody while more than half of the voting leaders
    /// agree on another digest. Without such a majority all serve, and the metric `synod_state_differs` is 1 at each.
    ///
    /// Equal states must have equal digests on every machine, and after a [`restore`](StateMachine::restore).
    /// `std`'s `Hash` does not promise that. To compute digests in another way, roll out a new
    /// [`version`](StateMachine::version).
    ///
    /// A leader calls this method on a clone, on another thread, at most every two seconds, and for about a hundredth
    /// of the time. If it returns `None` once, as it does by default, the leader does not call it again.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// The name of the state machine: up to 32 letters, digits, `-` and `_`. Members take part
    /// together only if their state machines have the same name. Without a name of its own, a state
    /// machine is called `unnamed`, which tells it only from the machines of this crate. The setting `machine` in the
    /// cluster's file has no effect on a program's own state machine: leave it as it is.
    ///
    /// To name the state machine of a running cluster, restart one member after the other, also those that have only an
    /// acceptor. Each waits until a quorum uses the name, so clients wait for a moment. From then on, these members refuse
    /// to start with another name.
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

    /// Raises the state machine's own revision by this much, and returns the new one. Implement this method if clients
    /// rely on numbers of the state machine that only grow, such as revisions or fencing tokens.
    ///
    /// A cluster that begins with a saved state lacks what the old one did later, and would hand out those numbers again.
    /// So `recover` and `init --bump-revision` of a `cli::Application` call this method once, on
    /// the saved state, and all members begin with the result. Refuse requests for earlier revisions from then on, so that
    /// clients notice the gap.
    ///
    /// With 0, nothing may change: that only asks whether there are revisions. By default there are none.
    fn bump_revision(&mut self, _by: u64) -> Option<u64> {
        None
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

    /// Whether the keys of readers and writers may be used in this state. If not, they get only the status, and their
    /// commands, reads, and requests for the log or a backup are dropped. A program with users of its own needs that:
    /// the log has all their data. This method must be fast.
    ///
    /// Each leader decides by its own state. It may still take a command that has arrived before the change.
    fn admits_clients(&self) -> bool {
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
    /// The [version](StateMachine::version) of behaviour that the log has reached.
    pub version: u32,
}

impl Context {
    /// Creates a context, for example for a test of a state machine.
    pub fn new(instance: Instance, time: Duration) -> Self {
        Context { instance, time, version: 0 }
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
    Reply(#[serde(with = "crate::encoding::bytes")] Arc<[u8]>),
    /// The command was applied, but its reply was longer than 32 KiB, which is too long to send.
    /// The field is the length of the reply in bytes.
    TooLong(u64),
    /// The command made the state machine panic. The command has had no effect, and never will have
    /// one.
    Panicked,
    /// The command was applied, but its reply was dropped to make room for other replies: see
    /// [`Limits::reply_bytes`](super::Limits::reply_bytes). The field is the length of the reply in
    /// bytes, or 0 if the reply was lost in a restart of a `DiskMachine`.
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
        let lacks_reply_of = |one: &Answer, other: &Answer| {
            *one == other.without_reply()
                || *one == Answer::NotKept(0) && *other != Answer::Panicked
        };
        self == other || lacks_reply_of(self, other) || lacks_reply_of(other, self)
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
            Answer::NotKept(0) => f.write_str("a reply that is not kept any more"),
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
        snapshot.is_empty().ok_or(RestoreError::new("it should be empty"))
    }
}

#[cfg(test)]
mod tests {
    use super::checkpointed::KEPT;
    use super::*;
    use crate::message::{ClientId, Command, RequestId};
    use crate::rules::PAXOS;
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

    /// Always wants the commands 0, 1, 2 and so on, and replies with the version that it is told.
    #[derive(Clone)]
    struct Eager;

    impl StateMachine for Eager {
        fn apply(&mut self, _: &[u8]) -> Vec<u8> {
            unreachable!("it has `apply_at`")
        }

        fn apply_at(&mut self, context: Context, _: &[u8], reply: &mut Vec<u8>) {
            reply.push(context.version as u8);
        }

        fn all_due(&self, _: Duration) -> impl Iterator<Item = Vec<u8>> {
            (0..).map(|number| vec![number])
        }

        fn version() -> u32 {
            2
        }

        fn upgrade(&mut self, version: u32) {
            assert!(version > 0, "every machine begins with version 0");
        }

        fn snapshot(&self) -> Vec<u8> {
            Vec::new()
        }

        fn restore(_: &[u8]) -> Result<Self, RestoreError> {
            Ok(Eager)
        }
    }

    #[test]
    fn nothing_is_due_by_default_and_no_more_than_is_asked_for() {
        let bytes = 2 * any::LEAST_DUE;
        assert!(AnyStateMachine::new(Echo::default()).due(1, bytes).is_empty());
        assert_eq!(AnyStateMachine::new(Eager).due(1, bytes), [[0], [1]]);
    }

    #[test]
    fn a_command_is_told_the_active_version() {
        let mut machine = AnyStateMachine::new(Eager).with_active(0).with_active(1);
        let context = Context::new(Instance(0), Duration::ZERO);
        let answer = machine.execute(context, Command::due(&[], Instance(0)).view());
        assert_eq!(answer, Ok(Answer::Reply([1].into())));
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
                &PAXOS,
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
