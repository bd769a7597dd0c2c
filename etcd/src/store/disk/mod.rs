//! The store's file, which is a database of [redb](https://www.redb.org).
//!
//! **Architecture invariant: only the state after a whole command is ever durable.** A command may change more than fits
//! into memory. Its commits are then not synced, and a savepoint can undo them.

mod failure;
pub mod table;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::{
    Builder, Database, Durability, ReadTransaction, ReadableDatabase, Savepoint, StorageBackend,
    WriteTransaction,
};

pub use self::failure::{Damaged, Failure, handle_panics};
use self::table::AnyTable;
use crate::Error;

pub const FILE: &str = "store.redb";
/// The name of a file that is being created, or that is about to replace the store's.
const NEW_FILE: &str = "store.new";
/// The memory for pages of the file, in bytes. The system's cache has more of them.
const CACHE: usize = 32 << 20;

#[derive(Debug)]
pub struct Disk {
    /// `None` if the database has a backend of a test.
    folder: Option<PathBuf>,
    pub failure: Arc<Failure>,
    writer: Mutex<Writer>,
}

/// The right to commit.
pub struct Writer {
    database: Arc<Engine>,
    failure: Arc<Failure>,
    /// The last commit, until the store goes on from it.
    pub finished: Option<Arc<Commit>>,
    /// The state before the first commit of an unfinished command.
    savepoint: Option<Savepoint>,
}

/// The state that a commit has left. Its pages are not reused while this value lives.
pub struct Commit {
    transaction: ReadTransaction,
    failure: Arc<Failure>,
    _database: Arc<Engine>,
}

/// A database that is closed without a panic. redb commits then, and may meet damage.
struct Engine(Option<Database>);

impl Engine {
    fn get(&self) -> &Database {
        self.0.as_ref().expect("it is not dropped")
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _ = catch_unwind(AssertUnwindSafe(|| drop(self.0.take())));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Durable,
    /// It has a part of a command.
    Partial,
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE);
    builder
}

/// Commits durably, and so that a start after a crash need not read the whole file.
fn commit_durably(mut transaction: WriteTransaction) -> Result<(), Error> {
    transaction.set_quick_repair(true);
    Ok(transaction.commit()?)
}

fn remove_new_file(folder: &Path) -> std::io::Result<()> {
    match fs::remove_file(folder.join(NEW_FILE)) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl Disk {
    /// Opens the file in this folder. Returns true with it if it is new, and gets its name from [`Disk::install`].
    pub fn open(folder: &Path) -> Result<(Self, bool), Error> {
        let file = folder.join(FILE);
        Disk::of(Some(folder.to_owned()), Failure::of(file.clone()), || {
            remove_new_file(folder)?;
            if file.try_exists()? {
                Ok((builder().open(&file)?, false))
            } else {
                Ok((builder().create(folder.join(NEW_FILE))?, true))
            }
        })
    }

    /// Opens a database that has no file. Returns true with it if it is new.
    pub fn with_backend(backend: impl StorageBackend) -> Result<(Self, bool), Error> {
        Disk::of(None, Failure::default(), || {
            let is_new = backend.len()? == 0;
            Ok((builder().create_with_backend(backend)?, is_new))
        })
    }

    fn of(
        folder: Option<PathBuf>,
        failure: Failure,
        open: impl FnOnce() -> Result<(Database, bool), Error>,
    ) -> Result<(Self, bool), Error> {
        let (database, is_new) = failure.catch(|| failure.guard(open))?;
        let failure = Arc::new(failure);
        let writer = Writer {
            database: Arc::new(Engine(Some(database))),
            failure: Arc::clone(&failure),
            finished: None,
            savepoint: None,
        };
        Ok((Disk { folder, failure, writer: Mutex::new(writer) }, is_new))
    }

    /// Gives the new file the name of the store's.
    pub fn install(&self) -> Result<(), Error> {
        let Some(folder) = &self.folder else { return Ok(()) };
        fs::rename(folder.join(NEW_FILE), folder.join(FILE))?;
        Ok(File::open(folder)?.sync_all()?)
    }

    /// Waits until no commit runs.
    pub fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the space that the file takes, in bytes. Its end may have holes.
    pub fn bytes(&self) -> u64 {
        let about = self.folder.as_ref().and_then(|folder| fs::metadata(folder.join(FILE)).ok());
        about.map_or(0, |about| about.blocks() * 512)
    }

    /// Replaces the file by a copy of these tables, which must be at the last commit. Views go on reading the old file.
    /// After an error, such as a full disk, that file stays in use.
    pub fn replace(&self, writer: &mut Writer, tables: &[&mut dyn AnyTable]) -> Result<(), Error> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let copy = || -> Result<Database, Error> {
            let database = builder().create(folder.join(NEW_FILE))?;
            let transaction = database.begin_write()?;
            tables.iter().try_for_each(|table| table.copy_stored(&transaction))?;
            commit_durably(transaction)?;
            Ok(database)
        };
        let database = copy().inspect_err(|_| _ = remove_new_file(folder))?;
        self.failure.guard(|| self.install());
        writer.database = Arc::new(Engine(Some(database)));
        writer.finished = Some(writer.last_commit());
        Ok(())
    }
}

impl Writer {
    pub fn last_commit(&self) -> Arc<Commit> {
        Arc::new(Commit {
            transaction: self.failure.guard(|| Ok(self.database.get().begin_read()?)),
            failure: Arc::clone(&self.failure),
            _database: Arc::clone(&self.database),
        })
    }

    /// Commits the frozen changes of these tables.
    pub fn commit(&mut self, tables: &[&mut dyn AnyTable], kind: Kind) {
        self.failure.guard(|| {
            self.failure.check()?;
            let mut transaction = self.database.get().begin_write()?;
            if kind == Kind::Durable {
                self.savepoint = None;
            } else if self.savepoint.is_none() {
                self.savepoint = Some(transaction.ephemeral_savepoint()?);
            }
            tables.iter().try_for_each(|table| table.write_frozen(&transaction))?;
            if kind == Kind::Durable {
                return commit_durably(transaction);
            }
            transaction.set_durability(Durability::None)?;
            Ok(transaction.commit()?)
        });
        self.finished = Some(self.last_commit());
    }

    /// Undoes all partial commits since the last durable one.
    pub fn roll_back(&mut self) {
        if let Some(savepoint) = self.savepoint.take() {
            self.failure.guard(|| {
                let mut transaction = self.database.get().begin_write()?;
                transaction.restore_savepoint(&savepoint)?;
                commit_durably(transaction)
            });
        }
        self.finished = Some(self.last_commit());
    }
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").finish_non_exhaustive()
    }
}
