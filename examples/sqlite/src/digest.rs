//! The digest that members compare. It covers the schema and all rows, and not their places in the file.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, Statement};

pub(crate) fn digest(db: &Connection) -> Result<u64, Error> {
    let schema = db.prepare("SELECT type, name, tbl_name, sql FROM main.sqlite_schema")?;
    let mut sum = sum_of_rows("sqlite_schema", schema)?;
    let mut tables = db.prepare("SELECT name FROM main.sqlite_schema WHERE type = 'table'")?;
    for table in tables.query_map([], |row| row.get::<_, String>(0))? {
        let table = table?;
        sum = sum.wrapping_add(sum_of_rows(&table, select_all(db, &table)?)?);
    }
    Ok(sum)
}

/// Selects all that is stored in a table. A virtual generated column is not stored, and may fail when it is read.
fn select_all<'db>(db: &'db Connection, table: &str) -> Result<Statement<'db>, Error> {
    let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let mut stored = db.prepare("SELECT name FROM pragma_table_xinfo(?) WHERE hidden != 2")?;
    let columns = stored.query_map([table], |row| Ok(quoted(&row.get::<_, String>(0)?)))?;
    let columns = columns.collect::<Result<Vec<_>, _>>()?.join(", ");
    let table = quoted(table);
    // The first statement fails for a table WITHOUT ROWID.
    db.prepare(&format!("SELECT _rowid_, {columns} FROM main.{table}"))
        .or_else(|_| db.prepare(&format!("SELECT {columns} FROM main.{table}")))
}

/// Adds up the hashes of all rows, so that their order does not matter.
fn sum_of_rows(table: &str, mut statement: Statement) -> Result<u64, Error> {
    let columns = statement.column_count();
    let mut rows = statement.query([])?;
    let mut sum = 0_u64;
    while let Some(row) = rows.next()? {
        let mut hasher = blake3::Hasher::new();
        let mut add = |kind: u8, bytes: &[u8]| {
            hasher.update(&[kind]).update(&(bytes.len() as u64).to_le_bytes()).update(bytes);
        };
        add(b't', table.as_bytes());
        for column in 0..columns {
            match row.get_ref(column)? {
                ValueRef::Null => add(b'n', &[]),
                ValueRef::Integer(number) => add(b'i', &number.to_le_bytes()),
                ValueRef::Real(number) => add(b'r', &number.to_le_bytes()),
                ValueRef::Text(bytes) => add(b't', bytes),
                ValueRef::Blob(bytes) => add(b'b', bytes),
            }
        }
        let mut hash = [0; 8];
        hasher.finalize_xof().fill(&mut hash);
        sum = sum.wrapping_add(u64::from_le_bytes(hash));
    }
    Ok(sum)
}
