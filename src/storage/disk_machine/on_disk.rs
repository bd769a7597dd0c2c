//! Lets a [`DiskMachine`] stand where the protocol expects a state machine in memory.
//!
//! Clones share the one open machine. A frozen copy also has a view, from which its snapshot is saved.
//!
//! **Architecture invariant: after a failure, the machine gets no command.** The host sees the failure before it sends
//! anything, and stops.
//!
//! **Architecture invariant: only `apply`, `finish_batch` and a sync can be such a failure.** All other calls change nothing.
//! What makes them fail at one member, such as a client's read, would make them fail at the next, and stop the cluster.

use std::any::Any;
use std::io::{self, BufWriter, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use synod_base::text::of_panic;
use synod_paxos::executor::Sessions;
use synod_paxos::limits::LARGEST_COMMAND;
use synod_paxos::machine::{AnyView, DigestJob, Object, Panicked, WrapsOnDisk};
use synod_paxos::{Answer, AnyStateMachine, Context, Instance, RestoreError};

use super::home::{Home, bytes_in};
use super::{DiskError, DiskMachine, DiskSync};
use crate::env::buggify::{Buggify, Limit, Site};

/// The size of the pieces of a snapshot, in bytes.
const PIECE: Limit = Limit::new(1 << 20, Site::ShortSnapshotParts, 200);

/// An object-safe version of [`DiskMachine`].
trait Open: Send {
    fn applied(&self) -> Result<Instance, DiskError>;
    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError>;
    fn finish_batch(&mut self) -> Result<(), DiskError>;
    fn view(&self) -> Result<AnyView, DiskError>;
    fn query(&self, context: Context, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError>;
    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, DiskError>;
    fn due(&self, time: Duration) -> Option<Vec<u8>>;
    fn elected(&self, member: &str) -> Option<Vec<u8>>;
    fn upgrade(&mut self, version: u32);
    fn admits_clients(&self) -> bool;
}

impl<M: DiskMachine> Open for M {
    fn applied(&self) -> Result<Instance, DiskError> {
        M::applied(self)
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        M::apply(self, context, command)
    }

    fn finish_batch(&mut self) -> Result<(), DiskError> {
        M::finish_batch(self)
    }

    fn view(&self) -> Result<AnyView, DiskError> {
        Ok(Arc::new(M::view(self)?))
    }

    fn query(&self, context: Context, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        M::query_at(self, context, command)
    }

    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, DiskError> {
        M::bump_revision(self, by)
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        M::due(self, time)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        M::elected(self, member)
    }

    fn upgrade(&mut self, version: u32) {
        M::upgrade(self, version);
    }

    fn admits_clients(&self) -> bool {
        M::admits_clients(self)
    }
}

type Opener = dyn Fn(&Path) -> Result<Box<dyn Open>, DiskError> + Send + Sync;

/// What belongs to the machine's type.
struct Kind {
    name: &'static str,
    version: u32,
    reads_time: bool,
    accepts: fn(&[u8]) -> bool,
    open: Box<Opener>,
    save: fn(&AnyView, &mut dyn Write) -> Result<(), DiskError>,
    restore: fn(&Path, &mut dyn Read) -> Result<(), DiskError>,
    digest: fn(&AnyView) -> Result<Option<u64>, DiskError>,
    sync: Option<DiskSync<AnyView>>,
}

fn sync<M: DiskMachine>(view: &AnyView) -> Result<(), DiskError> {
    let view = view.downcast_ref().ok_or("the view has another type")?;
    M::SYNC.ok_or("it cannot sync")?(view)
}

/// An open machine with its folder.
struct Generation {
    machine: Mutex<Box<dyn Open>>,
    /// True if the machine has applied a command since the end of its last batch. It changes only under the lock.
    is_in_batch: AtomicBool,
    /// The instance of the first command since the machine was opened, until it is [`CHECKED`].
    first_command: OnceLock<AtomicU64>,
    failure: OnceLock<String>,
    /// The number of calls that have failed without stopping the member.
    harmless_failures: AtomicU64,
    /// The size of the folder when it was opened, or at the last snapshot.
    bytes: AtomicU64,
    /// It is dropped after the machine.
    place: Arc<Place>,
}

/// Keeps the folder of a generation from being deleted.
#[derive(Debug)]
pub struct Place {
    home: Arc<Home>,
    number: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.home.leave(self.number);
    }
}

/// Turns the errors and the panics of the machine's code into words.
fn guarded<T>(call: impl FnOnce() -> Result<T, DiskError>) -> Result<T, String> {
    let result = catch_unwind(AssertUnwindSafe(call))
        .map_err(|panic| format!("it has panicked: {}", of_panic(&*panic)))?;
    result.map_err(|error| error.to_string())
}

const CHECKED: u64 = u64::MAX;

impl Generation {
    /// Catches a machine that stores the instance of a command, and not the next one. After each restart, it would get its last
    /// command again. Only the first batch is checked, because `applied` may be slow.
    fn check_applied(&self, machine: &dyn Open) -> Result<(), DiskError> {
        let first = self.first_command.get().map_or(CHECKED, |first| first.swap(CHECKED, Relaxed));
        if first != CHECKED && machine.applied()? == Instance(first) {
            return Err(format!("`applied` returns {first} after the command of that instance: store `context.instance.next()`").into());
        }
        Ok(())
    }
}

#[derive(Clone)]
pub struct OnDisk {
    kind: Arc<Kind>,
    /// `None` outside a member.
    home: Option<Arc<Home>>,
    /// Outside a member, the machine is opened at its first use.
    live: OnceLock<Result<Arc<Generation>, String>>,
    /// Only a frozen copy has one.
    view: Option<Arc<Mutex<FrozenView>>>,
}

/// What a frozen copy saves its snapshot from.
#[derive(Clone)]
enum FrozenView {
    Held(AnyView),
    /// The machine has given no view. The snapshot takes a later one: a machine may be ahead of its snapshot, as it is
    /// after a restart.
    Missing,
    /// See [`OnDisk::release`].
    Released,
}

impl<M: DiskMachine> WrapsOnDisk<OnDisk, M> for AnyStateMachine {
    fn wrap(open: impl Fn(&Path) -> Result<M, DiskError> + Send + Sync + 'static) -> Self {
        let kind = Kind {
            name: M::NAME,
            version: M::VERSION,
            reads_time: M::READS_TIME,
            accepts: M::accepts,
            open: Box::new(move |folder| Ok(Box::new(open(folder)?))),
            save: |view, to| M::save(view.downcast_ref().ok_or("the view has another type")?, to),
            restore: M::restore,
            digest: |view| M::digest(view.downcast_ref().ok_or("the view has another type")?),
            sync: M::SYNC.and(Some(sync::<M>)),
        };
        let unopened =
            OnDisk { kind: Arc::new(kind), home: None, live: OnceLock::new(), view: None };
        unopened.wrapped(Instance(0))
    }
}

impl OnDisk {
    /// `None` for a state machine in memory.
    #[inline]
    pub fn of(machine: &AnyStateMachine) -> Option<&Self> {
        machine.has_applied().and_then(|_| machine.as_any().downcast_ref())
    }

    fn wrapped(self, applied: Instance) -> AnyStateMachine {
        let can_sync = self.kind.sync.is_some();
        AnyStateMachine::of(Box::new(self), Some(applied)).with_own_snapshot(can_sync)
    }

    /// Opens the machine that a member has in this home, or a new one.
    pub fn open_at(&self, home: Home) -> Result<AnyStateMachine, String> {
        let number = match home.found() {
            [] => home.create(|_| Ok(())).map_err(|error| error.to_string())?,
            [only] => *only,
            several => self.furthest(&home, several)?,
        };
        home.keep(number);
        for other in home.found().iter().filter(|other| **other != number) {
            home.leave(*other);
        }
        let home = Arc::new(home);
        OnDisk { home: Some(Arc::clone(&home)), ..self.clone() }.opened(home, number)
    }

    /// Returns the generation with the most commands. That need not be the last one: a leader goes on during a restore,
    /// and may have synced more than that brings.
    fn furthest(&self, home: &Home, generations: &[u64]) -> Result<u64, String> {
        let mut best = (Instance(0), 0);
        for &number in generations {
            let applied = guarded(|| (self.kind.open)(&home.folder(number))?.applied())?;
            best = best.max((applied, number));
        }
        Ok(best.1)
    }

    /// A machine of the same type and home, which keeps no generation open.
    pub fn prototype(machine: &AnyStateMachine) -> AnyStateMachine {
        let Some(own) = OnDisk::of(machine) else { return machine.clone() };
        OnDisk { live: OnceLock::new(), view: None, ..own.clone() }.wrapped(Instance(0))
    }

    fn open(&self, home: Arc<Home>, number: u64) -> Result<Arc<Generation>, String> {
        let (folder, place) = (home.folder(number), Arc::new(Place { home, number }));
        let machine = Mutex::new(guarded(|| (self.kind.open)(&folder))?);
        let bytes = bytes_in(&folder).into();
        let harmless_failures = AtomicU64::new(0);
        Ok(Arc::new(Generation {
            machine,
            is_in_batch: AtomicBool::new(false),
            first_command: OnceLock::new(),
            failure: OnceLock::new(),
            harmless_failures,
            bytes,
            place,
        }))
    }

    fn opened(&self, home: Arc<Home>, number: u64) -> Result<AnyStateMachine, String> {
        let live = OnceLock::from(Ok(self.open(home, number)?));
        let opened = OnDisk { live, view: None, ..self.clone() };
        let applied = opened.call(|machine| machine.applied())?;
        Ok(opened.wrapped(applied))
    }

    fn home(&self) -> io::Result<Arc<Home>> {
        self.home.clone().map_or_else(|| Home::temporary().map(Arc::new), Ok)
    }

    fn live(&self) -> Result<&Generation, String> {
        let live = self.live.get_or_init(|| {
            let home = self.home().map_err(|error| error.to_string())?;
            let number = home.create(|_| Ok(())).map_err(|error| error.to_string())?;
            self.open(home, number)
        });
        live.as_deref().map_err(String::clone)
    }

    /// Lets the machine store the commands that it has applied. See [`failure`](Self::failure) for the result.
    pub fn finish_batch(&self) {
        if self.is_in_batch() {
            let _ = self.call(|_| Ok(()));
        }
    }

    pub(crate) fn is_in_batch(&self) -> bool {
        matches!(self.live.get(), Some(Ok(live)) if live.is_in_batch.load(Relaxed))
    }

    /// Calls any function but `apply`, after the end of the current batch.
    fn call<T>(
        &self,
        call: impl FnOnce(&mut dyn Open) -> Result<T, DiskError>,
    ) -> Result<T, String> {
        let live = self.live()?;
        let mut machine = live.machine.lock().unwrap_or_else(PoisonError::into_inner);
        if live.is_in_batch.swap(false, Relaxed)
            && live.failure.get().is_none()
            && let Err(words) =
                guarded(|| machine.finish_batch().and_then(|()| live.check_applied(&**machine)))
        {
            live.failure.get_or_init(|| words);
        }
        match live.failure.get() {
            None => guarded(|| call(&mut **machine)),
            Some(words) => Err(words.clone()),
        }
    }

    /// Calls a function that changes nothing, and logs its failure.
    fn ask<T>(
        &self,
        function: &str,
        call: impl FnOnce(&mut dyn Open) -> Result<T, DiskError>,
    ) -> Option<T> {
        let words = match self.call(call) {
            Ok(value) => return Some(value),
            Err(words) => words,
        };
        // The member ends with the first failure, which is not this function's.
        if self.failure().is_some() {
            return None;
        }
        let count = self.live().ok()?.harmless_failures.fetch_add(1, Relaxed) + 1;
        // A client that repeats a failing read must not fill the log.
        if count.is_power_of_two() {
            let name = self.kind.name;
            tracing::warn!(
                "`{function}` of the state machine {name} has failed: {words} (failure {count})"
            );
        }
        None
    }

    /// Why the machine must not be used any more.
    pub fn failure(&self) -> Option<&str> {
        match self.live.get()? {
            Ok(live) => live.failure.get().map(String::as_str),
            Err(words) => Some(words),
        }
    }

    /// Makes this generation the one that the next start finds. Others are deleted once nothing uses them.
    pub fn keep(&self) {
        if let Some(Ok(live)) = self.live.get() {
            live.place.home.keep(live.place.number);
        }
    }

    /// Whoever has a view must hold this too.
    pub fn place(&self) -> Option<Arc<Place>> {
        self.live().ok().map(|live| Arc::clone(&live.place))
    }

    /// Returns the size of the machine's files now, in bytes.
    pub fn measure(&self) -> u64 {
        self.live().map_or(0, |live| bytes_in(&live.place.home.folder(live.place.number)))
    }

    /// Drops the view of a frozen copy, which may keep the machine from reusing its files.
    pub fn release(&self) {
        if let Some(view) = &self.view {
            *view.lock().unwrap_or_else(PoisonError::into_inner) = FrozenView::Released;
        }
    }

    /// Saves the answers in the sessions of a leader that stops, and has executed the log before `end`.
    pub fn save_answers(&self, sessions: &Sessions, end: Instance) -> io::Result<()> {
        // After a failure, the sessions have answers to commands that the machine has not applied.
        let (Some(home), None) = (&self.home, self.failure()) else { return Ok(()) };
        let answers = sessions.answers().map(|(_, done)| (done.instance, done.answer.clone()));
        home.answers.save(answers, end)
    }

    /// The answers that the last stop has saved, and that the leader has not used yet.
    pub fn saved_answers(&self) -> Vec<(Instance, Answer)> {
        self.home.as_ref().map(|home| home.answers.to_vec()).unwrap_or_default()
    }

    /// Asks the machine itself for the instance after its last command.
    pub fn applied(&self) -> Result<Instance, String> {
        self.call(|machine| machine.applied())
    }

    fn frozen_view(&self) -> io::Result<AnyView> {
        let view = match &self.view {
            Some(view) => view.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            None => FrozenView::Missing,
        };
        match view {
            FrozenView::Held(view) => Ok(view),
            FrozenView::Missing => self.view().map_err(io::Error::other),
            FrozenView::Released => Err(io::Error::other("its view is gone")),
        }
    }

    /// Makes the state durable. An error is a [`failure`](Self::failure), because a second sync may succeed although the
    /// bytes are lost.
    pub fn sync(&self) -> io::Result<()> {
        let sync = self.kind.sync.ok_or(io::ErrorKind::Unsupported)?;
        let live = self.live().map_err(io::Error::other)?;
        let view = self.frozen_view()?;
        if live.failure.get().is_none()
            && let Err(words) = guarded(|| sync(&view))
        {
            live.failure.get_or_init(|| format!("it cannot sync: {words}"));
        }
        live.failure.get().map_or(Ok(()), |words| Err(io::Error::other(words.clone())))
    }

    /// Passes the pieces of the snapshot to `write`.
    pub fn save(&self, write: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let view = self.frozen_view()?;
        let max_piece = self.home.as_ref().map_or(Buggify::NONE, |home| home.buggify).limit(PIECE);
        let mut to = BufWriter::with_capacity(max_piece, Sink { write, max_piece, failure: None });
        let saved = guarded(|| (self.kind.save)(&view, &mut to)).map_err(io::Error::other);
        let saved = saved.and_then(|()| to.flush());
        // The machine may have ignored the error, and the file would then lack a part.
        to.into_parts().0.failure.map_or(saved, Err)
    }

    /// Opens a new generation with the state in these pieces.
    pub fn restored(
        &self,
        pieces: &mut dyn Iterator<Item = Result<Vec<u8>, String>>,
    ) -> Result<AnyStateMachine, RestoreError> {
        let mut from = Source { pieces, piece: io::Cursor::default(), failure: None };
        let restore = |folder: &Path| {
            let restored = guarded(|| (self.kind.restore)(folder, &mut from));
            from.failure.map_or(restored, Err).map_err(io::Error::other)
        };
        let made = self.home().and_then(|home| Ok((home.create(restore)?, home)));
        let opened = made
            .map_err(|error| error.to_string())
            .and_then(|(number, home)| self.opened(home, number));
        opened.map_err(RestoreError::new)
    }
}

struct Sink<'a> {
    write: &'a mut dyn FnMut(&[u8]) -> io::Result<()>,
    max_piece: usize,
    failure: Option<io::Error>,
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = bytes.get(..self.max_piece).unwrap_or(bytes);
        if self.failure.is_none() {
            self.failure = (self.write)(piece).err();
        }
        // `write_all` would try again after the error with which a snapshot is given up.
        self.failure
            .as_ref()
            .map_or(Ok(piece.len()), |error| Err(io::Error::other(error.to_string())))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Source<'a> {
    pieces: &'a mut dyn Iterator<Item = Result<Vec<u8>, String>>,
    piece: io::Cursor<Vec<u8>>,
    failure: Option<String>,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.failure.is_none() && self.piece.position() >= self.piece.get_ref().len() as u64 {
            match self.pieces.next() {
                None => break,
                Some(Ok(next)) => self.piece = io::Cursor::new(next),
                Some(Err(words)) => self.failure = Some(words),
            }
        }
        self.failure
            .clone()
            .map_or_else(|| self.piece.read(buffer), |words| Err(io::Error::other(words)))
    }
}

impl Object for OnDisk {
    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        let Ok(live) = self.live() else { return };
        let mut machine = live.machine.lock().unwrap_or_else(PoisonError::into_inner);
        if live.failure.get().is_some() {
            return;
        }
        live.first_command.get_or_init(|| {
            let before = guarded(|| machine.applied());
            AtomicU64::new(if before.is_ok_and(|it| it != context.instance) {
                context.instance.0
            } else {
                CHECKED
            })
        });
        live.is_in_batch.store(true, Relaxed);
        match guarded(|| machine.apply(context, command)) {
            Ok(own) => *reply = own,
            Err(words) => {
                _ = live
                    .failure
                    .get_or_init(|| format!("at instance {}: {words}", context.instance))
            }
        }
    }

    fn saved_answer(&self, instance: Instance) -> Option<Answer> {
        self.home.as_ref()?.answers.take(instance)
    }

    fn reads_time(&self) -> bool {
        self.kind.reads_time
    }

    fn due(&self, time: Duration, _: usize) -> Vec<Vec<u8>> {
        Vec::from_iter(self.ask("due", |machine| Ok(machine.due(time))).flatten())
    }

    fn accepts(&self, command: &[u8]) -> bool {
        (self.kind.accepts)(command)
    }

    fn query(
        &self,
        context: Context,
        command: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<bool, Panicked> {
        let own = self.ask("query", |machine| machine.query(context, command)).ok_or(Panicked)?;
        let Some(own) = own else { return Ok(false) };
        *reply = own;
        Ok(true)
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.save(&mut |piece| bytes.write_all(piece)).map(|()| bytes).unwrap_or_default()
    }

    fn restore(&self, snapshot: &[u8]) -> Result<AnyStateMachine, RestoreError> {
        self.assemble(&mut std::iter::once(snapshot.to_vec()))
    }

    fn pieces(&self) -> Box<dyn Iterator<Item = Vec<u8>> + '_> {
        Box::new(std::iter::once(self.snapshot()))
    }

    fn assemble(
        &self,
        pieces: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<AnyStateMachine, RestoreError> {
        self.restored(&mut pieces.map(Ok))
    }

    fn size(&self) -> u64 {
        self.live
            .get()
            .and_then(|live| live.as_ref().ok())
            .map_or(0, |live| live.bytes.load(Relaxed))
    }

    /// A view is cheap, so snapshots are incremental.
    fn snapshot_interval(&self) -> u64 {
        0
    }

    fn name(&self) -> Option<&'static str> {
        Some(self.kind.name)
    }

    fn version(&self) -> u32 {
        self.kind.version
    }

    fn upgrade(&mut self, version: u32) {
        if self.live.get().is_some() {
            self.ask("upgrade", |machine| {
                machine.upgrade(version);
                Ok(())
            });
        }
    }

    fn admits_clients(&self) -> bool {
        self.ask("admits_clients", |machine| Ok(machine.admits_clients())).unwrap_or(false)
    }

    fn footprint(&self) -> u64 {
        0
    }

    fn may_grow(&self, _: &[u8]) -> bool {
        false
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        self.ask("elected", |machine| Ok(machine.elected(member)))?
    }

    fn largest_command(&self) -> usize {
        LARGEST_COMMAND
    }

    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, String> {
        self.call(|machine| machine.bump_revision(by))
    }

    fn copy(&self) -> Box<dyn Object> {
        Box::new(OnDisk { view: None, ..self.clone() })
    }

    fn frozen(&self) -> Box<dyn Object> {
        let view = self.ask("view", |machine| machine.view());
        let view = Some(Arc::new(Mutex::new(view.map_or(FrozenView::Missing, FrozenView::Held))));
        if let Ok(live) = self.live() {
            live.bytes.store(self.measure(), Relaxed);
        }
        Box::new(OnDisk { view, ..self.clone() })
    }

    fn view(&self) -> Result<AnyView, String> {
        self.call(|machine| machine.view())
    }

    fn digest_job(&self) -> Result<DigestJob, String> {
        let view = self.view()?;
        let place = self.place();
        let digest = self.kind.digest;
        Ok(Box::new(move || {
            let result = guarded(|| digest(&view));
            // The folder must outlast the view.
            drop(view);
            drop(place);
            result
        }))
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
