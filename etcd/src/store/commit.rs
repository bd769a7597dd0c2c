//! Opens a store, and commits its recent changes to its [disk](super::disk).

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use redb::StorageBackend;
use redb::backends::InMemoryBackend;

use super::disk::table::{AnyTable, Table};
use super::disk::{Damaged, Disk, Kind, Writer};
use super::{Head, Store, snapshot};
use crate::Error;

/// The keys of the table [`Store::small`].
const SUMMARY: u8 = 0;
const AUTH: u8 = 1;

/// The layout of the tables.
const FORMAT: u32 = 2;

/// The default of [`Store::max_recent_bytes`].
const MAX_RECENT_BYTES: usize = 48 << 20;

/// The numbers of a store. It is stored, so a field never gets another number.
#[derive(prost::Message)]
struct Summary {
    #[prost(uint32, tag = 1)]
    format: u32,
    #[prost(message, required, tag = 2)]
    head: Head,
    #[prost(uint64, tag = 3)]
    swept: u64,
    #[prost(uint64, tag = 4)]
    end: u64,
    #[prost(uint64, tag = 5)]
    size: u64,
    #[prost(uint64, tag = 6)]
    loaded: u64,
    #[prost(uint64, tag = 7)]
    leases: u64,
    /// redb makes its last commit durable when it is closed, also if a failure has cut a command short.
    #[prost(bool, tag = 8)]
    is_partial: bool,
    #[prost(uint64, tag = 9)]
    keys: u64,
}

/// An empty store without a file.
impl Default for Store {
    fn default() -> Self {
        Store::with_backend(InMemoryBackend::new()).expect("memory does not fail")
    }
}

impl Store {
    /// Opens the store in this folder, or creates an empty one.
    pub fn open(folder: &Path) -> Result<Self, Error> {
        Store::on(Disk::open(folder)?)
    }

    /// Does the same with another medium than a file.
    pub fn with_backend(backend: impl StorageBackend) -> Result<Self, Error> {
        Store::on(Disk::with_backend(backend)?)
    }

    fn on((disk, is_new): (Disk, bool)) -> Result<Self, Error> {
        let disk = Arc::new(disk);
        let mut store = Store {
            keys: Default::default(),
            leases: Default::default(),
            auth: Default::default(),
            meta: Default::default(),
            applied: Default::default(),
            max_recent_bytes: MAX_RECENT_BYTES,
            version: 0,
            small: Table::new("small"),
            is_auth_recent: true,
            is_partial: false,
            commits: 0,
            disk: Arc::clone(&disk),
            machine: Default::default(),
        };
        let open = || {
            if is_new {
                store.commit(Kind::Durable);
                return disk.install();
            }
            let mut writer = disk.writer();
            writer.finished = Some(writer.last_commit());
            store.rebase(&mut writer);
            store.read_small_parts()
        };
        disk.failure.catch(|| disk.failure.guard(open))?;
        Ok(store)
    }

    fn read_small_parts(&mut self) -> Result<(), Error> {
        let summary = Summary::decode(self.small.referred(&SUMMARY))?;
        if summary.format != FORMAT {
            return Err("a later version of synod-etcd has written it".into());
        }
        if summary.is_partial {
            return Err(Damaged.into());
        }
        snapshot::load_head(self, summary.head).ok_or(Damaged)?;
        self.keys.swept = summary.swept;
        self.keys.end = summary.end;
        self.keys.count = summary.keys;
        self.keys.size = summary.size;
        self.keys.loaded = summary.loaded;
        self.keys.sweep(0);
        self.leases.resume(summary.leases);
        self.auth = snapshot::decode_auth(&self.small.referred(&AUTH)).ok_or(Damaged)?;
        self.is_auth_recent = false;
        Ok(())
    }

    pub(super) fn tables(&mut self) -> [&mut dyn AnyTable; 8] {
        let [live, by_lease, marks, records, pieces] = self.keys.tables();
        let [leases, deadlines] = self.leases.tables();
        [live, by_lease, marks, records, pieces, leases, deadlines, &mut self.small]
    }

    /// Returns the memory that the changes take for which no commit has begun, in bytes.
    pub fn recent_bytes(&mut self) -> usize {
        self.tables().iter().map(|table| table.recent_bytes()).sum()
    }

    /// Returns the space that the store's file takes, in bytes.
    pub fn file_size(&self) -> u64 {
        self.disk.bytes()
    }

    /// Returns true if both go on from the same commit. Otherwise the older one may be the last owner of much memory.
    pub fn shares_commit(&self, other: &Store) -> bool {
        Arc::ptr_eq(&self.disk, &other.disk) && self.commits == other.commits
    }

    /// Sets the recent changes aside for a commit.
    pub(super) fn freeze(&mut self, writer: &mut Writer, kind: Kind) {
        self.rebase(writer);
        self.is_partial = kind == Kind::Partial;
        let summary = Summary {
            format: FORMAT,
            head: snapshot::head(self),
            swept: self.keys.swept,
            end: self.keys.end,
            size: self.keys.size,
            loaded: self.keys.loaded,
            leases: self.leases.count(),
            is_partial: self.is_partial,
            keys: self.keys.count,
        };
        self.small.insert(SUMMARY, Bytes::from(summary.encode_to_vec()));
        if std::mem::take(&mut self.is_auth_recent) {
            self.small.insert(AUTH, snapshot::encode_auth(&self.auth).into());
        }
        self.tables().into_iter().for_each(AnyTable::freeze);
    }

    /// Goes on from the commit that has last finished, and so frees the changes that it has.
    pub(super) fn rebase(&mut self, writer: &mut Writer) {
        let Some(commit) = writer.finished.take() else { return };
        let failure = Arc::clone(&self.disk.failure);
        failure.guard(|| self.tables().into_iter().try_for_each(|table| table.rebase(&commit)));
        self.commits += 1;
    }

    /// Commits on this thread. Of a store and its clones, only one may ever do that.
    pub fn commit(&mut self, kind: Kind) {
        let disk = Arc::clone(&self.disk);
        let mut writer = disk.writer();
        self.freeze(&mut writer, kind);
        writer.commit(&self.tables(), kind);
        self.rebase(&mut writer);
    }

    /// Commits if the recent changes take too much memory, and then returns true. It is for the middle of a command.
    pub(super) fn make_room(&mut self) -> bool {
        self.commit_if_full(Kind::Partial)
    }

    /// Does the same while a new store is filled. That store counts only once it is whole, so nothing need be undone.
    pub fn make_room_for_loading(&mut self) -> bool {
        self.commit_if_full(Kind::Durable)
    }

    fn commit_if_full(&mut self, kind: Kind) -> bool {
        let is_full = self.recent_bytes() > self.max_recent_bytes;
        if is_full {
            self.commit(kind);
        }
        is_full
    }

    /// Runs work that uses the store, and returns a failure of its disk as an error.
    pub fn attempt<T>(&mut self, work: impl FnOnce(&mut Store) -> T) -> Result<T, Error> {
        Arc::clone(&self.disk.failure).catch(|| work(self))
    }
}
