//! SQLite as a replicated state machine. A command is SQL text, or what [`command`] makes of SQL and its parameters.
//! It runs as one transaction. Its reply is a line for each row, or begins with `error:`.
//!
//! Version 0 refuses too little, and knows no parameters. It stays because stored logs must replay as they were written.

mod command;
mod digest;
mod rules;
mod statements;

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use rusqlite::limits::Limit;
pub use rusqlite::types::Value;
use rusqlite::{Connection, Error};
use synod::{Context, DiskError, DiskMachine, DiskSync, Instance};

pub use self::command::command;
use self::rules::Guard;
use self::statements::is_local;

const FILE: &str = "db.sqlite";
const WAL_FILE: &str = "db.sqlite-wal";

/// SQLite starts its write-ahead log again a little below this size, unless a reader needs it.
const MAX_WAL_BYTES: u64 = 4 << 20;

pub struct Sqlite {
    pub db: Connection,
    folder: PathBuf,
    /// The version of behaviour for which the connection is set up.
    version: u32,
    /// The views that were made since the last command.
    latest_views: RefCell<Vec<Weak<Mutex<Sqlite>>>>,
}

/// A read transaction, which later commands neither change nor wait for.
pub struct View(pub Arc<Mutex<Sqlite>>);

impl View {
    fn lock(&self) -> Result<MutexGuard<'_, Sqlite>, DiskError> {
        Ok(self.0.lock().map_err(|_| "a reader has panicked")?)
    }

    /// Makes all transactions so far durable. SQLite itself syncs the database before it starts its write-ahead log again.
    /// It has no locks on that log, so closing the file releases none.
    fn sync(&self) -> Result<(), DiskError> {
        let folder = &self.lock()?.folder;
        File::open(folder.join(WAL_FILE))?.sync_all()?;
        Ok(File::open(folder)?.sync_all()?)
    }
}

fn connect(folder: &Path, version: u32) -> Result<Connection, Error> {
    let mut db = Connection::open(folder.join(FILE))?;
    // A power failure may take the last transactions away, and synod applies them again.
    db.execute_batch("PRAGMA journal_mode = wal; PRAGMA synchronous = normal")?;
    db.execute_batch(&format!("PRAGMA journal_size_limit = {MAX_WAL_BYTES}"))?;
    db.set_limit(Limit::SQLITE_LIMIT_LENGTH, 8 << 20)?;
    rules::replace_functions(&mut db, version)?;
    Ok(db)
}

impl Sqlite {
    pub fn open(folder: &Path) -> Result<Self, DiskError> {
        let db = connect(folder, Self::VERSION)?;
        Ok(Sqlite {
            db,
            folder: folder.to_owned(),
            version: Self::VERSION,
            latest_views: RefCell::default(),
        })
    }

    fn header(&self, field: &str) -> Result<u32, Error> {
        self.db.pragma_query_value(None, field, |row| row.get(0).map(i32::cast_unsigned))
    }

    /// Commits a command together with its instance, whose halves are in the file's header.
    fn commit(
        &mut self,
        instance: Instance,
        command: &[u8],
        guard: &Guard,
    ) -> Result<String, Error> {
        self.db.execute_batch("BEGIN")?;
        let rows = statements::run(&mut self.db, command, self.version, guard);
        let [high, low] = [32, 0].map(|shift| (instance.next().0 >> shift) as i32);
        let commit = format!("PRAGMA application_id = {high}; PRAGMA user_version = {low}; COMMIT");
        let done = rows.and_then(|rows| self.db.execute_batch(&commit).map(|()| rows));
        if !self.db.is_autocommit() {
            self.db.execute_batch("ROLLBACK")?;
        }
        done
    }

    fn begin_reading(&self) -> Result<(), Error> {
        self.db.execute_batch("BEGIN")?;
        // A transaction gets its state at its first read.
        self.header("user_version").map(drop)
    }

    /// Lets SQLite start its write-ahead log again, although there are views of the present state.
    ///
    /// A program that follows the state always holds a view, and the log would grow without end. A transaction that
    /// begins after a complete checkpoint does not need the log. Before the next command, it also sees the same state.
    fn release_wal(&mut self) -> Result<(), DiskError> {
        let views: Vec<_> = self.latest_views.take().iter().filter_map(Weak::upgrade).collect();
        if views.is_empty() || fs::metadata(self.folder.join(WAL_FILE))?.len() <= MAX_WAL_BYTES {
            return Ok(());
        }
        self.db.query_one("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))?;
        for view in &views {
            // A command must not wait for a reader.
            if let Ok(view) = view.try_lock() {
                view.db.execute_batch("COMMIT")?;
                view.begin_reading()?;
            }
        }
        Ok(())
    }
}

impl DiskMachine for Sqlite {
    const NAME: &str = "sqlite";
    const VERSION: u32 = 1;
    const SYNC: Option<DiskSync<View>> = Some(View::sync);
    type View = View;

    fn applied(&self) -> Result<Instance, DiskError> {
        let high = u64::from(self.header("application_id")?);
        Ok(Instance(high << 32 | u64::from(self.header("user_version")?)))
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        if context.version != self.version {
            // The temporary tables that version 0 has let through end here, at all members.
            self.db = connect(&self.folder, context.version)?;
            self.version = context.version;
        }
        self.release_wal()?;
        let schema = self.header("schema_version")?;
        let guard = Guard::default();
        let reply = match self.commit(context.instance, command, &guard) {
            Err(error) if !is_local(&error) => {
                self.commit(context.instance, b"", &Guard::default())?;
                format!("error: {error}")
            }
            done => done?,
        };
        // The planner's statistics decide the order of rows. Only a connection that reads them from the file again has
        // the same as a member that has restarted: ANALYZE, for one, changes them in memory even if it is rolled back.
        if self.version > 0
            && (guard.touches_statistics() || self.header("schema_version")? != schema)
        {
            self.db.execute_batch("PRAGMA writable_schema = RESET")?;
        }
        Ok(reply.into_bytes())
    }

    /// What fails here, as a write does, goes through the log.
    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let view = self.view()?;
        let rows = statements::run(&mut view.lock()?.db, command, Self::VERSION, &Guard::default());
        Ok(rows.ok().map(Vec::from))
    }

    fn view(&self) -> Result<View, DiskError> {
        let reader = Sqlite::open(&self.folder)?;
        reader.db.execute_batch("PRAGMA query_only = on")?;
        reader.begin_reading()?;
        let view = Arc::new(Mutex::new(reader));
        let mut latest = self.latest_views.borrow_mut();
        latest.retain(|view| view.strong_count() > 0);
        latest.push(Arc::downgrade(&view));
        Ok(View(view))
    }

    fn digest(view: &View) -> Result<Option<u64>, DiskError> {
        Ok(Some(digest::digest(&view.lock()?.db)?))
    }

    /// SQLite copies a database only to another one, so this needs a scratch file.
    fn save(view: &View, to: &mut dyn Write) -> Result<(), DiskError> {
        let view = view.lock()?;
        let path = view.folder.join("copy");
        let folder = File::open(&view.folder)?;
        folder.lock()?; // saves may overlap
        let copy =
            File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        let made = view.db.backup("main", &path, None::<fn(_)>);
        fs::remove_file(path)?;
        folder.unlock()?;
        made?;
        let mut sent = 0;
        while let bytes @ 1.. = io::copy(&mut (&copy).take(1 << 20), to)? {
            free(&copy, sent, bytes);
            sent += bytes;
        }
        Ok(())
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Ok(io::copy(from, &mut File::create(folder.join(FILE))?).map(drop)?)
    }
}

/// Gives a part of a file back to the file system if it can, so that the scratch file shrinks as the snapshot grows.
#[cfg(target_os = "linux")]
fn free(file: &File, offset: u64, bytes: u64) {
    use rustix::fs::{FallocateFlags, fallocate};
    let _ = fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, bytes);
}

#[cfg(not(target_os = "linux"))]
fn free(_: &File, _: u64, _: u64) {}
