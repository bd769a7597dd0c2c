//! The state machines of simulated members.

use std::cell::Cell;
use std::fs;
use std::hash::BuildHasher;
use std::io::{self, Read, Write};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustc_hash::FxBuildHasher;
use synod_machine::kv::{KvCommand, KvStore};
use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND};
use synod_paxos::machine::AnyView;
use synod_paxos::{AnyStateMachine, Context, Instance, RestoreError, StateMachine};

use crate::storage::disk_machine::{DiskError, DiskMachine, DiskSync};

/// The state machine that the members of a cluster run.
#[derive(Clone, Debug)]
pub enum Program {
    /// The key-value store itself.
    Store,
    /// A key-value store that panics at some commands, takes large ones, and whose state depends on their context.
    Fragile(Features),
    /// A key-value store with only the required methods. It answers reads through the log, and nothing expires.
    Minimal,
    Given(AnyStateMachine),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Features {
    pub reads_time: bool,
    /// True if there is a version 1.
    pub has_versions: bool,
    pub on_disk: bool,
    /// True if a machine on disk is its own snapshot.
    pub can_sync: bool,
}

impl Program {
    pub fn features(&self) -> Features {
        match self {
            Program::Store | Program::Minimal => Features::default(),
            Program::Fragile(features) => *features,
            Program::Given(machine) => Features {
                reads_time: machine.reads_time(),
                has_versions: machine.version() > 0,
                on_disk: machine.has_applied().is_some(),
                can_sync: machine.is_own_snapshot(),
            },
        }
    }

    /// A copy of a state machine on disk would keep its files, and that of a user may be slow to copy.
    pub fn can_be_copied(&self) -> bool {
        !self.features().on_disk && !matches!(self, Program::Given(_))
    }

    /// Returns the newest state machine, before its first command.
    pub fn machine(&self) -> AnyStateMachine {
        self.build(false)
    }

    /// Returns a state machine that may lack the newest version.
    pub(super) fn build(&self, is_old: bool) -> AnyStateMachine {
        let features = match self {
            Program::Store => return AnyStateMachine::new(KvStore::default()),
            Program::Minimal => return AnyStateMachine::new(Minimal::default()),
            Program::Given(machine) => return machine.clone(),
            Program::Fragile(features) => *features,
        };
        match (features.reads_time, features.has_versions && !is_old) {
            (false, false) => Fragile::<false, 0>::wrapped(features),
            (false, true) => Fragile::<false, 1>::wrapped(features),
            (true, false) => Fragile::<true, 0>::wrapped(features),
            (true, true) => Fragile::<true, 1>::wrapped(features),
        }
    }
}

/// Returns the snapshot of the state in a reader's view; `None` for a user's state machine.
pub fn snapshot_of(view: &AnyView) -> Option<Vec<u8>> {
    let store = view.downcast_ref().or(view.downcast_ref().map(|Minimal(store)| store));
    store
        .map(KvStore::snapshot)
        .or_else(|| Fragile::<false, 0>::snapshot_of(view))
        .or_else(|| Fragile::<false, 1>::snapshot_of(view))
        .or_else(|| Fragile::<true, 0>::snapshot_of(view))
        .or_else(|| Fragile::<true, 1>::snapshot_of(view))
}

thread_local! {
    /// A machine that is restored from a snapshot cannot know its member, so this is no field of it.
    static IS_AILING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a turn of a member. If it is ailing, a [fragile](Program::Fragile) machine fails at each put of that turn.
pub(super) fn ailing_if<T>(is_ailing: bool, turn: impl FnOnce() -> T) -> T {
    IS_AILING.set(is_ailing);
    let result = turn();
    IS_AILING.set(false);
    result
}

/// A key-value store that panics after writing the key [`PANICS`], and when it is asked for that key.
#[derive(Clone, Debug, Default)]
struct Fragile<const READS_TIME: bool, const VERSION: u32> {
    store: KvStore,
    /// A hash of the place, the time and the version of each command, so that the state depends on all three.
    trail: u64,
    active: u32,
}

impl<const READS_TIME: bool, const VERSION: u32> Fragile<READS_TIME, VERSION> {
    fn wrapped(features: Features) -> AnyStateMachine {
        match (features.on_disk, features.can_sync) {
            (false, _) => AnyStateMachine::new(Self::default()),
            (true, false) => AnyStateMachine::on_disk(Lazy::<READS_TIME, VERSION, false>::open),
            (true, true) => AnyStateMachine::on_disk(Lazy::<READS_TIME, VERSION, true>::open),
        }
    }

    fn snapshot_of(view: &AnyView) -> Option<Vec<u8>> {
        view.downcast_ref()
            .map(Lazy::<READS_TIME, VERSION, false>::contents)
            .or_else(|| view.downcast_ref().map(Lazy::<READS_TIME, VERSION, true>::contents))
            .or_else(|| view.downcast_ref().map(Self::snapshot))
    }
}

/// It is in a subfolder, so that the member must sync more than one level.
const FILE: &str = "tables/state";

/// The file begins with these bytes, so that even an empty store is saved in several short parts.
const HEADER: [u8; 256] = [b'#'; 256];

fn create(file: &Path) -> io::Result<fs::File> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    fs::File::create(file)
}

/// The error of a machine on disk that is meant to fail.
pub(super) const AILING: &str = "its disk is full";

/// The same store on disk. It writes its file only now and then, so a restart finds it ahead of its snapshot, or behind.
#[derive(Clone)]
struct Lazy<const READS_TIME: bool, const VERSION: u32, const CAN_SYNC: bool> {
    state: Fragile<READS_TIME, VERSION>,
    applied: Instance,
    is_in_batch: bool,
    file: PathBuf,
}

impl<const TIME: bool, const NEWEST: u32, const CAN_SYNC: bool> Lazy<TIME, NEWEST, CAN_SYNC> {
    fn open(folder: &Path) -> Result<Self, DiskError> {
        Self::read(folder.join(FILE))
    }

    fn read(file: PathBuf) -> Result<Self, DiskError> {
        let mut lazy =
            Lazy { state: Fragile::default(), applied: Instance(0), is_in_batch: false, file };
        if lazy.file.exists() {
            let contents = fs::read(&lazy.file)?;
            let parts = contents.strip_prefix(&HEADER).and_then(<[u8]>::split_first_chunk);
            let (applied, state) = parts.ok_or("it is cut short")?;
            lazy.applied = Instance(u64::from_le_bytes(*applied));
            lazy.state = Fragile::restore(state)?;
        }
        Ok(lazy)
    }

    fn sync(&self) -> Result<(), DiskError> {
        if Self::read(self.file.clone())?.applied < self.applied {
            Self::save(self, &mut create(&self.file)?)?;
        }
        Ok(())
    }

    /// Returns the contents of its file, which are also its snapshot.
    fn contents(&self) -> Vec<u8> {
        [&HEADER[..], &self.applied.0.to_le_bytes(), &self.state.snapshot()].concat()
    }
}

impl<const TIME: bool, const NEWEST: u32, const CAN_SYNC: bool> DiskMachine
    for Lazy<TIME, NEWEST, CAN_SYNC>
{
    const NAME: &'static str = NAME;
    const VERSION: u32 = NEWEST;
    const READS_TIME: bool = TIME;
    const SYNC: Option<DiskSync<Self>> = if CAN_SYNC { Some(Self::sync) } else { None };
    type View = Self;

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(self.applied)
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        self.state.active = context.version;
        self.applied = context.instance.next();
        self.state.leave_trail(context, command);
        let reply = self.state.store.apply(command);
        if IS_AILING.get() {
            return Err(AILING.into());
        }
        self.is_in_batch = true;
        Ok(reply)
    }

    fn finish_batch(&mut self) -> Result<(), DiskError> {
        self.is_in_batch = false;
        if self.state.trail.is_multiple_of(4 + self.applied.0 / 64) {
            Self::save(self, &mut create(&self.file)?)?;
        }
        Ok(())
    }

    fn view(&self) -> Result<Self, DiskError> {
        if self.is_in_batch {
            return Err("its batch is not finished".into());
        }
        Ok(self.clone())
    }

    fn save(view: &Self, to: &mut dyn Write) -> Result<(), DiskError> {
        Ok(to.write_all(&view.contents())?)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Ok(io::copy(from, &mut create(&folder.join(FILE))?).map(drop)?)
    }

    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let mut reply = Vec::new();
        Ok(self.state.query(command, &mut reply).then_some(reply))
    }

    fn digest(view: &Self) -> Result<Option<u64>, DiskError> {
        Ok(view.state.digest())
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.state.due(time)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        Some(format!("{member} is elected").into_bytes())
    }
}

impl<const READS_TIME: bool, const VERSION: u32> Fragile<READS_TIME, VERSION> {
    fn leave_trail(&mut self, context: Context, command: &[u8]) {
        self.trail =
            FxBuildHasher.hash_one((self.trail, context.instance, context.time, self.active));
        if command.len() > MAX_COMMAND {
            self.trail = FxBuildHasher.hash_one((self.trail, command));
        }
    }
}

const NAME: &str = "fragile";
const PANICS: &[u8] = b"panic";

/// A command that makes the state machine panic. Each value of the argument gives a different command.
pub fn command_that_panics(number: u64) -> Vec<u8> {
    let put = KvCommand::Put { key: PANICS.to_vec(), value: number.to_string().into_bytes() };
    put.encode().unwrap_or_default()
}

/// A read that makes the state machine panic.
pub fn read_that_panics() -> Vec<u8> {
    KvCommand::Get { key: PANICS.to_vec() }.encode().unwrap_or_default()
}

fn panic_if_fragile(command: &[u8]) {
    let panics = match KvCommand::decode(command) {
        Some(KvCommand::Put { key, .. }) => key == PANICS || IS_AILING.get(),
        Some(KvCommand::Get { key }) => key == PANICS,
        _ => false,
    };
    if panics {
        // This way to panic prints no message.
        resume_unwind(Box::new("this key cannot be used"));
    }
}

#[derive(Clone, Debug, Default)]
struct Minimal(KvStore);

impl StateMachine for Minimal {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.0.apply(command)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        KvStore::restore(snapshot).map(Minimal)
    }
}

/// A state machine that has the name of another one, but ignores all commands.
#[derive(Clone, Debug)]
struct Impostor(KvStore);

pub fn impostor() -> AnyStateMachine {
    AnyStateMachine::new(Impostor(KvStore::default()))
}

impl StateMachine for Impostor {
    fn name() -> Option<&'static str> {
        Some(NAME)
    }

    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        KvStore::restore(snapshot).map(Impostor)
    }
}

impl<const READS_TIME: bool, const VERSION: u32> StateMachine for Fragile<READS_TIME, VERSION> {
    fn name() -> Option<&'static str> {
        Some(NAME)
    }

    fn reads_time() -> bool {
        READS_TIME
    }

    fn version() -> u32 {
        VERSION
    }

    fn upgrade(&mut self, version: u32) {
        self.active = version;
    }

    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let reply = self.store.apply(command);
        panic_if_fragile(command);
        reply
    }

    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        self.leave_trail(context, command);
        *reply = self.apply(command);
    }

    fn largest_command(&self) -> usize {
        LARGEST_COMMAND
    }

    fn snapshot(&self) -> Vec<u8> {
        [&self.trail.to_le_bytes()[..], &self.store.snapshot()].concat()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let (trail, store) =
            snapshot.split_first_chunk().ok_or_else(|| RestoreError::new("it is cut short"))?;
        Ok(Self {
            store: KvStore::restore(store)?,
            trail: u64::from_le_bytes(*trail),
            ..Self::default()
        })
    }

    fn digest(&self) -> Option<u64> {
        Some(FxBuildHasher.hash_one((self.trail, self.store.size())))
    }

    /// The stores of simulations are small, so they claim to be larger. Many snapshots are incremental then.
    fn size(&self) -> u64 {
        8 * self.store.size()
    }

    fn snapshot_interval(&self) -> u64 {
        0
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        let is_read = self.store.query(command, reply);
        if is_read {
            panic_if_fragile(command);
        }
        is_read
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.store.due(time)
    }

    fn footprint(&self) -> u64 {
        self.store.footprint()
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        self.store.may_grow(command)
    }
}
