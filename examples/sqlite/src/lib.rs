//! SQLite as a replicated state machine. A command is SQL text, and runs as one transaction. Its
//! reply is a line for each row, or begins with `error:`.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{
    Batch, Connection, Error, ErrorCode::*, functions::FunctionFlags, limits::Limit,
    types::ValueRef,
};
use synod::{Context, DiskError, DiskMachine, Instance};

const FILE: &str = "db.sqlite";

/// Functions that may give another result at each member.
const UNSTEADY: &str = "random randomblob changes total_changes last_insert_rowid date time datetime \
    julianday unixepoch strftime timediff current_date current_time current_timestamp";

pub struct Sqlite {
    pub db: Connection,
    folder: PathBuf,
}

/// A read transaction, which later commands neither change nor wait for.
pub struct View(pub Mutex<Sqlite>);

impl Sqlite {
    pub fn open(folder: &Path) -> Result<Self, DiskError> {
        let db = Connection::open(folder.join(FILE))?;
        // A power failure may take the last transactions away, and synod applies them again.
        db.execute_batch("PRAGMA journal_mode = wal; PRAGMA synchronous = normal")?;
        db.set_limit(Limit::SQLITE_LIMIT_LENGTH, 8 << 20)?;
        for name in UNSTEADY.split(' ') {
            let refuse =
                move || Error::UserFunctionError(format!("{name}() is not deterministic").into());
            db.create_scalar_function(name, -1, FunctionFlags::SQLITE_UTF8, move |_| {
                Err::<u8, _>(refuse())
            })?;
        }
        Ok(Sqlite { db, folder: folder.to_owned() })
    }

    fn run(&mut self, sql: &[u8]) -> Result<String, Error> {
        let sql = str::from_utf8(sql)?;
        self.db.authorizer(Some(allowed))?;
        let rows = Batch::new(&self.db, sql).fold(String::new(), |all, it| Ok(all + &rows(it)?));
        self.db.authorizer(None::<fn(AuthContext) -> Authorization>).and(rows)
    }

    /// Commits the statements together with their instance, whose halves are in the file's header.
    fn commit(&mut self, instance: Instance, sql: &[u8]) -> Result<String, Error> {
        self.db.execute_batch("BEGIN")?;
        let rows = self.run(sql);
        let [high, low] = [32, 0].map(|shift| (instance.next().0 >> shift) as i32);
        let commit = format!("PRAGMA application_id = {high}; PRAGMA user_version = {low}; COMMIT");
        let done = rows.and_then(|rows| self.db.execute_batch(&commit).map(|()| rows));
        if !self.db.is_autocommit() {
            self.db.execute_batch("ROLLBACK")?;
        }
        done
    }
}

/// Refuses what reaches beyond the file or the transaction. AUTOINCREMENT can fail like a full disk.
fn allowed(AuthContext { action, .. }: AuthContext) -> Authorization {
    use AuthAction::*;
    match action {
        Pragma { .. }
        | Attach { .. }
        | Transaction { .. }
        | Savepoint { .. }
        | CreateVtable { .. }
        | Insert { table_name: "sqlite_temp_master" }
        | CreateTable { table_name: "sqlite_sequence" } => Authorization::Deny,
        _ => Authorization::Allow,
    }
}

fn rows(mut statement: rusqlite::Statement) -> Result<String, Error> {
    let (columns, mut rows, mut text) =
        (statement.column_count(), statement.query([])?, String::new());
    while let Some(row) = rows.next()? {
        let cells = (0..columns).map(|column| match row.get_ref_unwrap(column) {
            ValueRef::Null => "NULL".to_owned(),
            ValueRef::Integer(number) => number.to_string(),
            ValueRef::Real(number) => number.to_string(),
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes).into(),
        });
        text += &(cells.collect::<Vec<_>>().join("|") + "\n");
        if text.len() > 32 << 10 {
            return Err(Error::UserFunctionError("a reply has at most 32 KiB: use a view".into()));
        }
    }
    Ok(text)
}

/// True if the cause is at this member, and not in the command.
fn is_local(error: &Error) -> bool {
    let Some(code) = error.sqlite_error_code() else { return false };
    matches!(code, DiskFull | SystemIoFailure | CannotOpen | ReadOnly | DatabaseCorrupt)
        || matches!(code, OutOfMemory | DatabaseBusy | FileLockingProtocolFailed)
}

impl DiskMachine for Sqlite {
    const NAME: &str = "sqlite";
    type View = View;

    fn applied(&self) -> Result<Instance, DiskError> {
        let half = |name| self.db.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
        let [high, low] =
            [half("application_id")?, half("user_version")?].map(|it| u64::from(it as u32));
        Ok(Instance(high << 32 | low))
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        match self.commit(context.instance, command) {
            Err(error) if !is_local(&error) => {
                self.commit(context.instance, b"")?;
                Ok(format!("error: {error}").into_bytes())
            }
            done => Ok(done?.into_bytes()),
        }
    }

    /// What fails here, as a write does, goes through the log.
    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.view()?.0.get_mut().ok().and_then(|it| it.run(command).ok()).map(Vec::from))
    }

    fn view(&self) -> Result<View, DiskError> {
        let other = Sqlite::open(&self.folder)?;
        // A transaction gets its state at its first read.
        other.db.execute_batch("PRAGMA query_only = on; BEGIN")?;
        other.applied()?;
        Ok(View(Mutex::new(other)))
    }

    fn save(View(view): &View, to: &mut dyn Write) -> Result<(), DiskError> {
        let view = view.lock().map_err(|_| "a reader has panicked")?;
        let (copy, turn) = (view.folder.join("copy"), File::open(&view.folder)?);
        turn.lock()?; // saves may overlap
        File::create(&copy)?; // empties what a crash has left
        let made = view.db.backup("main", &copy, None::<fn(_)>);
        let mut file = File::open(&copy)?;
        fs::remove_file(copy).and(turn.unlock())?;
        Ok(made.map(|()| io::copy(&mut file, to).map(drop))??)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Ok(io::copy(from, &mut File::create(folder.join(FILE))?).map(drop)?)
    }
}
