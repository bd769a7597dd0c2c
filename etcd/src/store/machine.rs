//! The store as synod's state machine on disk.
//!
//! A command only changes memory. Other threads commit: synod's, when it wants to trim its log, and our own, when much has
//! changed. Commands wait for them only if the disk does not keep up.

use std::io::{Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use synod::{AnyStateMachine, Context, DiskMachine, DiskSync, Instance};

use super::disk::{Disk, Kind};
use super::{Command, PROBE, Store, snapshot};
use crate::Error;
use crate::api::{NO_EFFECT, default};

/// Our thread begins a commit at this part of [`Store::max_recent_bytes`], and commands wait at the second.
const COMMITS_AT: usize = 6;
const WAITS_AT: usize = 3;

/// The most commands that are applied again after a panic, and their most bytes.
const MAX_REPEATED: usize = 256;
const MAX_REPEATED_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct Machine {
    shared: Arc<Shared>,
    committer: Option<JoinHandle<()>>,
}

/// What the threads share. They lock `turn`, `live` and the disk's writer, in this order.
#[derive(Debug)]
pub(super) struct Shared {
    /// Whoever commits beside the commands has it, so that they never wait for two commits. It has the position in the log
    /// before which such a commit has made all durable.
    turn: Mutex<Instance>,
    live: Mutex<Live>,
    /// Tells that the recent changes have grown or shrunk, or that the machine has ended.
    news: Condvar,
    disk: Arc<Disk>,
}

#[derive(Debug)]
struct Live {
    store: Store,
    undo: Option<Undo>,
    has_ended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    FreeMemory,
    /// The commands before this position must be durable.
    Sync(Instance),
    /// The file is then replaced by a dense copy.
    Defragment,
}

/// What is needed to undo a command that panics. A clone for each command would make each copy the nodes that it changes.
#[derive(Debug)]
struct Undo {
    /// No commit has begun since this state, but for those of the current command.
    before: Store,
    commands: Vec<(Context, Bytes)>,
    bytes: usize,
}

impl Live {
    fn has_more_than(&mut self, part: usize) -> bool {
        self.store.recent_bytes() > self.store.max_recent_bytes / part
    }

    fn apply(
        &mut self,
        context: Context,
        command: Bytes,
        run: impl FnOnce(&mut Store, Context, Bytes) -> Vec<u8>,
    ) -> Vec<u8> {
        let store = &mut self.store;
        let new = || Undo { before: store.clone(), commands: Vec::new(), bytes: 0 };
        let mut undo = self.undo.take().unwrap_or_else(new);
        let Ok(reply) = catch_unwind(AssertUnwindSafe(|| run(store, context, command.clone())))
        else {
            self.roll_back(undo);
            self.store.applied = context.instance.next();
            return self.store.encode_reply(Err(NO_EFFECT));
        };
        if store.is_partial {
            store.commit(Kind::Durable);
            return reply;
        }
        undo.bytes += command.len();
        undo.commands.push((context, command));
        if undo.commands.len() < MAX_REPEATED && undo.bytes < MAX_REPEATED_BYTES {
            self.undo = Some(undo);
        }
        reply
    }

    fn roll_back(&mut self, Undo { mut before, commands, .. }: Undo) {
        let disk = Arc::clone(&before.disk);
        // A failure of the disk is no panic of a command: other members do not have it.
        disk.failure.guard(|| disk.failure.check());
        let mut writer = disk.writer();
        writer.roll_back();
        before.rebase(&mut writer);
        drop(writer);
        self.store = before;
        for (context, command) in commands {
            self.store.apply(context, command);
        }
    }
}

impl Shared {
    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_while<'a>(
        &self,
        live: MutexGuard<'a, Live>,
        condition: impl Fn(&mut Live) -> bool,
    ) -> MutexGuard<'a, Live> {
        let waited = self.news.wait_while(live, |live| !live.has_ended && condition(live));
        waited.unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the current state durable, while commands go on.
    fn commit(&self, purpose: Purpose) -> Result<(), Error> {
        let mut durable = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(purpose, Purpose::Sync(applied) if applied <= *durable) {
            return Ok(());
        }
        self.disk.failure.catch(|| {
            let mut live = self.live();
            // A sync may have come first.
            if purpose == Purpose::FreeMemory && !live.has_more_than(COMMITS_AT) {
                return Ok(());
            }
            let mut writer = self.disk.writer();
            live.store.freeze(&mut writer, Kind::Durable);
            let mut frozen = live.store.clone();
            let mut garbage = vec![live.undo.take()];
            drop(live);
            self.news.notify_all();

            writer.commit(&frozen.tables(), Kind::Durable);
            *durable = frozen.applied;
            let mut result = Ok(());
            if purpose == Purpose::Defragment {
                let commit = writer.finished.clone();
                frozen.rebase(&mut writer);
                writer.finished = commit;
                result = self.disk.replace(&mut writer, &frozen.tables());
            }
            drop(writer);

            let mut live = self.live();
            live.store.rebase(&mut self.disk.writer());
            garbage.push(live.undo.take());
            // Freeing the changes takes milliseconds.
            drop(live);
            result
        })?
    }

    fn commit_when_needed(&self) {
        while !self.wait_while(self.live(), |live| !live.has_more_than(COMMITS_AT)).has_ended {
            if self.commit(Purpose::FreeMemory).is_err() {
                self.end();
            }
        }
    }

    fn end(&self) {
        self.live().has_ended = true;
        self.news.notify_all();
    }
}

impl Store {
    fn commit_machine(&self, purpose: Purpose) -> Result<(), Error> {
        self.machine.upgrade().ok_or("the store is closed")?.commit(purpose)
    }

    /// Gives the free space in the file of this view's machine back to the system. Commands go on until their changes fill
    /// the memory. It needs room for a second file, without that free space.
    pub fn defragment(&self) -> Result<(), Error> {
        self.commit_machine(Purpose::Defragment)
    }
}

impl Machine {
    /// Returns the machine for a tool.
    pub fn on_disk() -> AnyStateMachine {
        AnyStateMachine::on_disk(|folder| Machine::new(Store::open(folder)?))
    }

    /// Returns the machine for a member. `on_failure` is called if its disk fails or has damage, and should end the process.
    pub fn of_member(on_failure: fn(&str)) -> AnyStateMachine {
        AnyStateMachine::on_disk(move |folder| {
            super::disk::handle_panics(on_failure);
            let store = Store::open(folder)?;
            store.disk.failure.set_handler(on_failure);
            Machine::new(store)
        })
    }

    pub fn new(mut store: Store) -> Result<Self, Error> {
        let shared = Arc::new_cyclic(|machine| {
            store.machine = machine.clone();
            let disk = Arc::clone(&store.disk);
            let live = Mutex::new(Live { store, undo: None, has_ended: false });
            Shared { turn: Mutex::default(), live, news: Condvar::new(), disk }
        });
        let own = Arc::clone(&shared);
        let committer = thread::Builder::new().name("etcd-commits".into());
        Ok(Machine { shared, committer: Some(committer.spawn(move || own.commit_when_needed())?) })
    }

    /// Applies a command with this function. If that panics, the command has no effect.
    pub fn apply_with(
        &mut self,
        context: Context,
        command: &[u8],
        run: impl FnOnce(&mut Store, Context, Bytes) -> Vec<u8>,
    ) -> Result<Vec<u8>, Error> {
        let shared = &self.shared;
        let mut live = shared.wait_while(shared.live(), |live| live.has_more_than(WAITS_AT));
        let was_due = live.has_more_than(COMMITS_AT);
        let command = Bytes::copy_from_slice(command);
        let reply = shared.disk.failure.catch(|| live.apply(context, command, run))?;
        if !was_due && live.has_more_than(COMMITS_AT) {
            shared.news.notify_all();
        }
        Ok(reply)
    }

    /// Changes the store without a command.
    fn change<T>(&mut self, change: impl FnOnce(&mut Store) -> T) -> T {
        let mut live = self.shared.live();
        live.undo = None;
        change(&mut live.store)
    }
}

/// What is not committed is in the log.
impl Drop for Machine {
    fn drop(&mut self) {
        self.shared.end();
        if let Some(committer) = self.committer.take() {
            let _ = committer.join();
        }
    }
}

impl DiskMachine for Machine {
    const NAME: &str = "etcd";
    const VERSION: u32 = super::VERSION;
    const READS_TIME: bool = true;
    const SYNC: Option<DiskSync<Store>> =
        Some(|view| view.commit_machine(Purpose::Sync(view.applied)));

    type View = Store;

    fn applied(&self) -> Result<Instance, Error> {
        Ok(self.shared.live().store.applied)
    }

    fn upgrade(&mut self, version: u32) {
        self.change(|store| store.upgrade(version));
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, Error> {
        self.apply_with(context, command, Store::apply)
    }

    fn view(&self) -> Result<Store, Error> {
        self.shared.disk.failure.check()?;
        Ok(self.shared.live().store.clone())
    }

    fn save(view: &Store, to: &mut dyn Write) -> Result<(), Error> {
        Ok(view.disk.failure.catch(|| snapshot::write(view, to))??)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), Error> {
        Store::open(folder)?.attempt(|store| store.restore(from))?
    }

    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok((command == PROBE).then(Vec::new))
    }

    fn digest(view: &Store) -> Result<Option<u64>, Error> {
        view.disk.failure.catch(|| Some(view.digest()))
    }

    fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, Error> {
        Ok(self.change(|store| store.bump_revision(by)))
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.shared.live().store.due(time)
    }

    fn elected(&self, _member: &str) -> Option<Vec<u8>> {
        Some(Command { elected: true, ..default() }.encode_to_vec())
    }

    /// The log has the data of all users, and a command says itself who has given it.
    fn admits_clients(&self) -> bool {
        !self.shared.live().store.auth.is_enabled
    }
}
