//! What a command must not do, because members would differ afterwards.
//!
//! All that a command can see must be in the database's contents. A clock is not, and neither is what a connection
//! remembers, since a member that restarts has a new connection.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{Action, AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, Error};

/// Functions whose result depends on chance, on the clock or on the connection.
const NONDETERMINISTIC: [&str; 15] = [
    "random",
    "randomblob",
    "changes",
    "total_changes",
    "last_insert_rowid",
    "date",
    "time",
    "datetime",
    "julianday",
    "unixepoch",
    "strftime",
    "timediff",
    "current_date",
    "current_time",
    "current_timestamp",
];

/// Functions whose result depends on the program. Version 0 allows them.
const OF_THE_PROGRAM: [&str; 5] = [
    "sqlite_version",
    "sqlite_source_id",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "fts3_tokenizer",
];

const NO_TEMPORARY: &str =
    "temporary tables, views and triggers are refused: a restart would lose them";

/// Returns an error that is the command's own fault.
pub(crate) fn refusal(why: impl Into<String>) -> Error {
    Error::UserFunctionError(why.into().into())
}

fn refused_functions(version: u32) -> impl Iterator<Item = &'static str> {
    let later = if version == 0 { &[][..] } else { &OF_THE_PROGRAM };
    NONDETERMINISTIC.iter().chain(later).copied()
}

/// Replaces the refused functions by ones that fail.
pub(crate) fn replace_functions(db: &mut Connection, version: u32) -> Result<(), Error> {
    for name in refused_functions(version) {
        db.create_scalar_function(name, -1, FunctionFlags::SQLITE_UTF8, move |_| {
            Err::<u8, _>(refusal(format!("{name}() is not deterministic")))
        })?;
    }
    Ok(())
}

/// Says why an action is refused, if it is.
fn objection(action: &AuthAction, version: u32, is_altering: bool) -> Option<String> {
    let why = match *action {
        // ADD COLUMN runs this one to check the existing rows. It only reads them.
        AuthAction::Pragma { pragma_name: "quick_check", .. } if version > 0 => return None,
        AuthAction::Pragma { .. } => "PRAGMA is refused: it reaches beyond the database's contents",
        AuthAction::Attach { .. } => "ATTACH is refused: only one file is replicated",
        AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
            "a command is one transaction: leave out BEGIN, COMMIT and savepoints"
        }
        AuthAction::CreateVtable { .. } => "virtual tables are refused",
        AuthAction::Insert { table_name: "sqlite_temp_master" } => NO_TEMPORARY,
        AuthAction::CreateTable { table_name: "sqlite_sequence" } => {
            "AUTOINCREMENT is refused: it can fail like a full disk"
        }
        _ if version == 0 => return None,
        AuthAction::Read { table_name, .. } if table_name.eq_ignore_ascii_case("dbstat") => {
            "dbstat is refused: it describes the file, and not its contents"
        }
        // ALTER TABLE calls the built-in functions, and so does any call of fts3_tokenizer. Elsewhere, a function is
        // refused only when it is called: a table may have a default that its inserts never use.
        AuthAction::Function { function_name }
            if is_altering || function_name == "fts3_tokenizer" =>
        {
            let name =
                refused_functions(version).find(|name| name.eq_ignore_ascii_case(function_name))?;
            return Some(format!("{name}() is not deterministic"));
        }
        _ => return None,
    };
    Some(why.to_owned())
}

/// Watches one command.
#[derive(Clone, Default)]
pub(crate) struct Guard(Arc<Mutex<Observed>>);

#[derive(Default)]
struct Observed {
    /// The first rule that the command has broken.
    objection: Option<String>,
    touches_statistics: bool,
    /// True from an ALTER TABLE until the next CREATE TABLE.
    is_altering: bool,
}

impl Guard {
    /// Lets SQLite tell the guard what the next statements do, until [`remove`](Guard::remove) is called.
    pub(crate) fn install(&self, db: &mut Connection, version: u32) -> Result<(), Error> {
        let guard = self.clone();
        db.authorizer(Some(move |context: AuthContext| guard.authorize(&context.action, version)))?;
        let guard = self.clone();
        db.update_hook(Some(move |action, _: &str, _: &str, rowid| {
            if rowid == i64::MAX && action != Action::SQLITE_DELETE {
                let why =
                    "the largest rowid is refused: SQLite would choose the next ones at random";
                guard.observed().objection.get_or_insert_with(|| why.to_owned());
            }
        }))
    }

    pub(crate) fn remove(db: &mut Connection) -> Result<(), Error> {
        db.authorizer(None::<fn(AuthContext) -> Authorization>)?;
        db.update_hook(None::<fn(Action, &str, &str, i64)>)
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn authorize(&self, action: &AuthAction, version: u32) -> Authorization {
        let mut observed = self.observed();
        match *action {
            AuthAction::AlterTable { .. } => observed.is_altering = true,
            AuthAction::CreateTable { .. } => observed.is_altering = false,
            AuthAction::Analyze { .. } => observed.touches_statistics = true,
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => {
                observed.touches_statistics |= table_name.starts_with("sqlite_stat");
            }
            _ => {}
        }
        let Some(why) = objection(action, version, observed.is_altering) else {
            return Authorization::Allow;
        };
        observed.objection.get_or_insert(why);
        Authorization::Deny
    }

    /// Returns an error if the command has broken a rule. Version 0 has only the authorizer.
    pub(crate) fn check(&self, db: &Connection) -> Result<(), Error> {
        if let Some(why) = self.observed().objection.take() {
            return Err(refusal(why));
        }
        // The authorizer does not recognise all spellings, such as `CREATE TRIGGER temp.x`, so look at the result.
        if db.prepare("SELECT 1 FROM temp.sqlite_schema")?.exists([])? {
            return Err(refusal(NO_TEMPORARY));
        }
        Ok(())
    }

    /// Returns true if the command may have changed the statistics of the query planner, in the file or in memory.
    pub(crate) fn touches_statistics(&self) -> bool {
        self.observed().touches_statistics
    }
}
