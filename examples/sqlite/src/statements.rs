//! Runs the statements of a command, and writes their rows as text.

use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::types::ValueRef;
use rusqlite::{Batch, Connection, Error, ErrorCode, Rows, params_from_iter};

use crate::command::decode;
use crate::rules::{Guard, refusal};

const MAX_REPLY: usize = 32 << 10;

/// Runs a command as this version does, and returns its rows. After an error, the caller must roll back.
pub(crate) fn run(
    db: &mut Connection,
    command: &[u8],
    version: u32,
    guard: &Guard,
) -> Result<String, Error> {
    guard.install(db, version)?;
    let reply = if version == 0 { run_text(db, command) } else { run_command(db, command) };
    Guard::remove(db)?;
    if version == 0 || reply.as_ref().is_err_and(is_local) {
        return reply;
    }
    // This comes first: after the largest rowid, even the command's error may be a matter of chance.
    guard.check(db)?;
    reply.map_err(|error| match error {
        // The whole error quotes all the rest of the command, which may not fit into a reply.
        Error::SqlInputError { msg, .. } => refusal(msg),
        error => error,
    })
}

fn run_command(db: &Connection, command: &[u8]) -> Result<String, Error> {
    let (mut sql, parameters) = decode(command).map_err(refusal)?;
    // Without a zero at the end, SQLite copies the rest of the text for each statement.
    sql.push('\0');
    let mut statements = Batch::new(db, &sql);
    let mut parameters = parameters.iter();
    let mut reply = String::new();
    while let Some(mut statement) = statements.next()? {
        if statement.is_explain() == 1 {
            return Err(refusal("EXPLAIN shows the state of a connection: use EXPLAIN QUERY PLAN"));
        }
        let columns = statement.column_count();
        let own = parameters.by_ref().take(statement.parameter_count());
        write_rows(statement.query(params_from_iter(own))?, columns, &mut reply)?;
    }
    if parameters.next().is_some() {
        return Err(refusal("the command has more values than its statements have parameters"));
    }
    Ok(reply)
}

/// Runs a command of version 0. Stored logs depend on all that this does, so it must not change.
fn run_text(db: &Connection, command: &[u8]) -> Result<String, Error> {
    let mut statements = Batch::new(db, str::from_utf8(command)?);
    let mut reply = String::new();
    while let Some(mut statement) = statements.next()? {
        let columns = statement.column_count();
        let mut rows = String::new();
        write_rows(statement.query([])?, columns, &mut rows)?;
        reply += &rows;
    }
    Ok(reply)
}

fn write_rows(mut rows: Rows, columns: usize, text: &mut String) -> Result<(), Error> {
    while let Some(row) = rows.next()? {
        for column in 0..columns {
            if column > 0 {
                text.push('|');
            }
            match row.get_ref(column)? {
                ValueRef::Null => *text += "NULL",
                ValueRef::Integer(number) => *text += &number.to_string(),
                ValueRef::Real(number) => *text += &number.to_string(),
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
                    *text += &String::from_utf8_lossy(bytes)
                }
            }
        }
        text.push('\n');
        if text.len() > MAX_REPLY {
            return Err(refusal("a reply has at most 32 KiB: use a view"));
        }
    }
    Ok(())
}

/// Returns true if the cause of an error is at this member, and not in the command.
pub(crate) fn is_local(error: &Error) -> bool {
    matches!(
        error.sqlite_error_code(),
        Some(
            ErrorCode::DiskFull
                | ErrorCode::SystemIoFailure
                | ErrorCode::CannotOpen
                | ErrorCode::ReadOnly
                | ErrorCode::DatabaseCorrupt
                | ErrorCode::OutOfMemory
                | ErrorCode::DatabaseBusy
                | ErrorCode::FileLockingProtocolFailed
        )
    )
}
