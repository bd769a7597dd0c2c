//! Hides the type of a state machine, and keeps what the protocol knows about it: its version, and how far it has come.

use std::any::Any;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::defaults::{Method, runs_default};
use super::{Answer, Context, Outdated, Panicked, RestoreError, Skipped, StateMachine};
use crate::limits::{LARGEST_COMMAND, MAX_COMMAND};
use crate::message::{CommandRef, Instance};

/// A state machine of any type, and its active version. Two machines are equal if their active
/// versions and their snapshots are equal.
pub struct AnyStateMachine {
    object: Box<dyn Object>,
    active: u32,
    /// Only for a state machine on disk: the instance after its last command. After a restart, that may be ahead of the
    /// log.
    pub(super) applied: Option<Instance>,
    /// True for a state machine on disk whose files are its only snapshot.
    is_own_snapshot: bool,
    /// The commands that the state lacks. Like the next field, this is no part of the state.
    pub(super) skipped: Skipped,
    /// These commands count as panics, whatever they would do now.
    planned: BTreeSet<Instance>,
}

/// A state that does not change any more, for readers on other threads.
pub type AnyView = Arc<dyn Any + Send + Sync>;

/// Computes the digest of a view, which may take long. Gives `None` if the state machine has no digests.
pub type DigestJob = Box<dyn FnOnce() -> Result<Option<u64>, String> + Send>;

/// A due command counts as at least this many bytes, which bounds the number of short ones.
pub const LEAST_DUE: usize = 4096;

/// An object-safe version of [`StateMachine`]. A state machine on disk implements it too.
pub trait Object: Send + Sync {
    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>);
    fn reads_time(&self) -> bool;
    fn due(&self, time: Duration, bytes: usize) -> Vec<Vec<u8>>;
    fn query(
        &self,
        context: Context,
        command: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<bool, Panicked>;
    fn accepts(&self, command: &[u8]) -> bool;
    /// The answer that a state machine on disk gave at this instance before its member was restarted.
    fn saved_answer(&self, _instance: Instance) -> Option<Answer> {
        None
    }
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
    fn admits_clients(&self) -> bool;
    fn elected(&self, member: &str) -> Option<Vec<u8>>;
    fn largest_command(&self) -> usize;
    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, String>;
    /// A state machine on disk is shared, and not copied.
    fn copy(&self) -> Box<dyn Object>;
    /// A copy whose snapshot stays as it is now.
    fn frozen(&self) -> Box<dyn Object>;
    fn view(&self) -> Result<AnyView, String>;
    /// Takes a view of the state as it is now, for a digest.
    fn digest_job(&self) -> Result<DigestJob, String>;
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
        let mut all = self.all_due(time);
        let mut commands = Vec::new();
        let mut taken = 0;
        while taken < bytes
            && let Some(command) = all.next()
        {
            taken += command.len().max(LEAST_DUE);
            commands.push(command);
        }
        commands
    }

    fn query(
        &self,
        context: Context,
        command: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<bool, Panicked> {
        Ok(self.query_at(context, command, reply))
    }

    fn accepts(&self, command: &[u8]) -> bool {
        M::accepts(command)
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

    fn admits_clients(&self) -> bool {
        StateMachine::admits_clients(self)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        StateMachine::elected(self, member)
    }

    fn largest_command(&self) -> usize {
        StateMachine::largest_command(self)
    }

    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, String> {
        let bump = AssertUnwindSafe(|| StateMachine::bump_revision(self, by));
        catch_unwind(bump).map_err(|_| "it has panicked".into())
    }

    fn copy(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn frozen(&self) -> Box<dyn Object> {
        self.copy()
    }

    fn view(&self) -> Result<AnyView, String> {
        Ok(Arc::new(self.clone()))
    }

    fn digest_job(&self) -> Result<DigestJob, String> {
        let view = self.clone();
        Ok(Box::new(move || {
            catch_unwind(AssertUnwindSafe(|| view.digest())).map_err(|_| "it has panicked".into())
        }))
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Lets [`AnyStateMachine::on_disk`] use files, which this crate never touches. The crate `synod` has the only
/// implementation, for each `DiskMachine`, and the compiler infers `Wrapper` from it.
#[diagnostic::on_unimplemented(message = "`{M}` does not implement `synod::DiskMachine`")]
pub trait WrapsOnDisk<Wrapper, M> {
    fn wrap(
        open: impl Fn(&Path) -> Result<M, Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self;
}

/// Calls a function of the state machine that changes nothing. It would panic at all leaders alike, so its panic must
/// not end one.
#[inline]
fn ask<T>(call: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|_| Panicked)
}

impl AnyStateMachine {
    /// Wraps a state machine.
    pub fn new(machine: impl StateMachine) -> Self {
        AnyStateMachine::of(Box::new(machine), None)
    }

    /// Wraps a `DiskMachine`, a state machine on disk. `open` opens it in a folder, which is empty at first.
    ///
    /// A member's folder is below `machine` in its data directory. Outside a member, the machine opens in a temporary
    /// folder when it is first used. From then on, its clones share its state.
    pub fn on_disk<M, Wrapper>(
        open: impl Fn(&Path) -> Result<M, Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self
    where
        Self: WrapsOnDisk<Wrapper, M>,
    {
        Self::wrap(open)
    }

    /// `applied` is the instance after the last command of a state machine on disk.
    #[doc(hidden)]
    pub fn of(object: Box<dyn Object>, applied: Option<Instance>) -> Self {
        AnyStateMachine {
            object,
            active: 0,
            applied,
            is_own_snapshot: false,
            skipped: Skipped::default(),
            planned: BTreeSet::new(),
        }
    }

    /// Marks a state machine on disk that is synced for each snapshot, and not copied.
    #[doc(hidden)]
    pub fn with_own_snapshot(self, is_own_snapshot: bool) -> Self {
        AnyStateMachine { is_own_snapshot, ..self }
    }

    #[doc(hidden)]
    pub fn is_own_snapshot(&self) -> bool {
        self.is_own_snapshot
    }

    fn with(&self, object: Box<dyn Object>) -> Self {
        let AnyStateMachine { active, applied, is_own_snapshot, ref skipped, ref planned, .. } =
            *self;
        AnyStateMachine {
            object,
            active,
            applied,
            is_own_snapshot,
            skipped: skipped.clone(),
            planned: planned.clone(),
        }
    }

    /// Takes the state of another machine, and goes on knowing what was skipped.
    pub(super) fn take_state(&mut self, of: AnyStateMachine) {
        self.object = of.object;
        self.active = of.active;
    }

    /// A copy for a snapshot. Unlike a clone, it stays as it is even if the state machine is on disk.
    #[doc(hidden)]
    pub fn frozen(&self) -> Self {
        self.with(self.object.frozen())
    }

    #[doc(hidden)]
    pub fn view(&self) -> Result<AnyView, String> {
        ask(|| self.object.view()).map_err(|error| error.to_string())?
    }

    /// The state as it is now. `V` is the `View` of a state machine on disk, or else the state machine itself. The view of one
    /// on disk must be dropped before this value.
    pub fn view_as<V: Send + Sync + 'static>(&self) -> Result<Arc<V>, String> {
        self.view()?.downcast().map_err(|_| "the view has another type".to_owned())
    }

    /// The answer to a command that a state machine on disk has applied before a restart.
    #[cold]
    pub(super) fn saved_answer(&self, instance: Instance) -> Answer {
        self.object.saved_answer(instance).unwrap_or(Answer::NotKept(0))
    }

    #[doc(hidden)]
    pub fn digest_job(&self) -> Result<DigestJob, String> {
        ask(|| self.object.digest_job()).map_err(|error| error.to_string())?
    }

    #[doc(hidden)]
    pub fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, String> {
        self.object.bump_revision(by)
    }

    /// Whether the state machine has revisions of its own.
    #[doc(hidden)]
    pub fn has_revision(&self) -> bool {
        self.clone().bump_revision(0).is_ok_and(|revision| revision.is_some())
    }

    #[doc(hidden)]
    pub fn as_any(&self) -> &dyn Any {
        self.object.as_any()
    }

    /// The instance after the last command of a state machine on disk; `None` for one in memory.
    #[inline]
    #[doc(hidden)]
    pub fn has_applied(&self) -> Option<Instance> {
        self.applied
    }

    /// Whether a state machine on disk has commands from beyond this end of the log.
    #[doc(hidden)]
    pub fn is_ahead_of(&self, end: Instance) -> bool {
        self.applied > Some(end)
    }

    #[doc(hidden)]
    pub fn elected(&self, member: &str) -> Option<Vec<u8>> {
        let command = ask(|| self.object.elected(member));
        command.ok()?.filter(|command| command.len() <= MAX_COMMAND)
    }

    #[doc(hidden)]
    pub fn admits_clients(&self) -> bool {
        ask(|| self.object.admits_clients()).unwrap_or(false)
    }

    #[doc(hidden)]
    pub fn largest_command(&self) -> usize {
        let largest = ask(|| self.object.largest_command());
        largest.unwrap_or_default().min(LARGEST_COMMAND)
    }

    /// Executes a command of the log: activates a version, or applies the command. After an error,
    /// the state is undefined, and the machine must not be used again.
    #[doc(hidden)]
    pub fn execute(
        &mut self,
        context: Context,
        command: CommandRef<'_>,
    ) -> Result<Answer, Panicked> {
        let mut reply = Vec::new();
        self.execute_into(context, command, &mut reply).map(|()| Answer::of(&reply, None))
    }

    #[inline]
    pub(super) fn execute_into(
        &mut self,
        context: Context,
        command: CommandRef<'_>,
        reply: &mut Vec<u8>,
    ) -> Result<(), Panicked> {
        // An outdated state machine applies nothing, and its leader stops before it sends anything.
        if self.active > 0 && self.knows(self.active).is_err() {
            return Ok(());
        }
        if !self.planned.is_empty() && self.planned.contains(&context.instance) {
            return Err(Panicked);
        }
        let Some(version) = command.activates() else {
            self.applied = self.applied.and(Some(context.instance.next()));
            return self.apply_at(
                Context { version: self.active, ..context },
                command.payload,
                reply,
            );
        };
        if version > self.active {
            self.active = version;
            if self.knows(version).is_ok() {
                let upgrade = AssertUnwindSafe(|| self.object.upgrade(version));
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

    #[doc(hidden)]
    pub fn apply_in(&mut self, context: Context, command: &[u8]) -> Result<Answer, Panicked> {
        let mut reply = Vec::new();
        let context = Context { version: self.active, ..context };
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
        catch_unwind(AssertUnwindSafe(|| self.object.apply_at(context, command, reply)))
            .map_err(|_| Panicked)
    }

    /// Encodes the whole state.
    pub fn snapshot(&self) -> Vec<u8> {
        self.object.snapshot()
    }

    /// The state machine itself, if its type is `M`.
    pub fn downcast_ref<M: StateMachine>(&self) -> Option<&M> {
        self.object.as_any().downcast_ref()
    }

    /// Decodes a snapshot into a machine of the same type and version.
    pub fn restored(&self, snapshot: &[u8]) -> Result<Self, RestoreError> {
        self.object.restore(snapshot).map(|restored| restored.with_active(self.active))
    }

    /// Encodes the whole state in pieces.
    pub fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        self.object.pieces()
    }

    /// Decodes the pieces of a snapshot into a machine of the same type.
    pub fn assembled(
        &self,
        pieces: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<Self, RestoreError> {
        self.object.assemble(pieces).map(|assembled| assembled.skipping(&self.planned))
    }

    /// Lets the commands of these instances count as panics, in snapshots that this machine
    /// assembles too.
    #[doc(hidden)]
    pub fn skipping(mut self, instances: &BTreeSet<Instance>) -> Self {
        self.planned.clone_from(instances);
        self
    }

    #[doc(hidden)]
    pub fn skipped(&self) -> &Skipped {
        &self.skipped
    }

    /// The approximate size of a snapshot, in bytes; 0 for a small state machine.
    pub fn size(&self) -> u64 {
        ask(|| self.object.size()).unwrap_or_default()
    }

    /// Answers a read with the help of this buffer; `None` if the command must go through the log.
    #[doc(hidden)]
    pub fn query(&self, context: Context, command: &[u8], reply: &mut Vec<u8>) -> Option<Answer> {
        reply.clear();
        let context = Context { version: self.active, ..context };
        match ask(|| self.object.query(context, command, reply)).flatten() {
            Ok(is_read) => is_read.then(|| Answer::of(reply, None)),
            Err(Panicked) => Some(Answer::Panicked),
        }
    }

    #[doc(hidden)]
    pub fn accepts(&self, command: &[u8]) -> bool {
        ask(|| self.object.accepts(command)).unwrap_or(false)
    }

    /// The first commands that are due, until they have this many bytes.
    #[doc(hidden)]
    pub fn due(&self, millis: u64, bytes: usize) -> Vec<Vec<u8>> {
        ask(|| self.object.due(Duration::from_millis(millis), bytes)).unwrap_or_default()
    }

    #[doc(hidden)]
    pub fn reads_time(&self) -> bool {
        self.object.reads_time()
    }

    #[doc(hidden)]
    pub fn snapshot_interval(&self) -> u64 {
        ask(|| self.object.snapshot_interval()).unwrap_or_default()
    }

    /// The name of the state machine, if it has one of its own.
    pub fn name(&self) -> Option<&'static str> {
        self.object.name()
    }

    /// The newest version that the state machine has.
    pub fn version(&self) -> u32 {
        self.object.version()
    }

    /// The version that the state machine has reached in the log.
    pub fn active(&self) -> u32 {
        self.active
    }

    /// Gives this version to a state machine that is new or restored.
    #[doc(hidden)]
    pub fn with_active(mut self, version: u32) -> Self {
        if version > 0 {
            self.object.upgrade(version);
        }
        AnyStateMachine { active: version, ..self }
    }

    /// Returns an error if the state machine is older than this version.
    #[doc(hidden)]
    pub fn knows(&self, active: u32) -> Result<(), Outdated> {
        let name = self.name().unwrap_or("the state machine");
        let newest = self.version();
        if active <= newest { Ok(()) } else { Err(Outdated { name, active, newest }) }
    }

    /// The approximate memory that the state takes, in bytes; 0 if the state machine panics.
    pub fn footprint(&self) -> u64 {
        ask(|| self.object.footprint()).unwrap_or_default()
    }

    /// Whether this command may make the state larger. Returns true if the state machine panics
    /// during the check.
    pub fn may_grow(&self, command: &[u8]) -> bool {
        ask(|| self.object.may_grow(command)).unwrap_or(true)
    }

    /// Whether the state machine implements `footprint` or `may_grow`. If not, it was not written
    /// for a limit, at which even its reads and deletes would be refused. The limit is one of memory,
    /// so a state machine on disk has none.
    #[doc(hidden)]
    pub fn expects_limit(&self) -> bool {
        if self.applied.is_some() {
            return false;
        }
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
        self.with(self.object.copy())
    }
}

impl PartialEq for AnyStateMachine {
    fn eq(&self, other: &Self) -> bool {
        self.active == other.active && self.snapshot() == other.snapshot()
    }
}

impl Eq for AnyStateMachine {}

impl Ord for AnyStateMachine {
    fn cmp(&self, other: &Self) -> Ordering {
        self.active.cmp(&other.active).then_with(|| self.snapshot().cmp(&other.snapshot()))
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
        match self.applied {
            Some(applied) => write!(f, "AnyStateMachine(on disk, below {applied})"),
            None => write!(f, "AnyStateMachine({})", self.snapshot().escape_ascii()),
        }
    }
}
