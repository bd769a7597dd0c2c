//! The format of commands: SQL text, or SQL with values for its parameters.
//!
//! ```text
//! command = SQL text | 0xC0, a field with the SQL text, a field for each parameter
//! field   = type (u8), size in bytes (u32, little-endian), bytes
//! ```
//!
//! No text has the byte 0xC0, so a cluster in version 0 answers the second form with an error.

use rusqlite::types::Value;

const WITH_PARAMETERS: u8 = 0xC0;

// The types of fields have the numbers that they have in SQLite.
const INTEGER: u8 = 1;
const REAL: u8 = 2;
const TEXT: u8 = 3;
const BLOB: u8 = 4;
const NULL: u8 = 5;

/// Encodes SQL with values for its parameters. Each statement takes as many of them as it has parameters.
///
/// ```
/// use synod_sqlite::{Value, command};
///
/// let name = Value::Text("Robert'); DROP TABLE students".into());
/// let bytes = command("INSERT INTO students VALUES (?, ?)", &[name, Value::Integer(7)]);
/// ```
pub fn command(sql: &str, parameters: &[Value]) -> Vec<u8> {
    let mut command = vec![WITH_PARAMETERS];
    let mut put = |kind: u8, bytes: &[u8]| {
        command.push(kind);
        // A field that does not fit is far larger than any command that a client sends.
        command.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
        command.extend(bytes);
    };
    put(TEXT, sql.as_bytes());
    for parameter in parameters {
        match parameter {
            Value::Integer(number) => put(INTEGER, &number.to_le_bytes()),
            Value::Real(number) => put(REAL, &number.to_le_bytes()),
            Value::Text(text) => put(TEXT, text.as_bytes()),
            Value::Blob(bytes) => put(BLOB, bytes),
            Value::Null => put(NULL, &[]),
        }
    }
    command
}

/// Returns the SQL text of a command and the values of its parameters, or says what is wrong with it.
pub(crate) fn decode(command: &[u8]) -> Result<(String, Vec<Value>), &'static str> {
    const MALFORMED: &str = "the command's parameters are malformed";
    let mut parameters = Vec::new();
    let sql = match command {
        [WITH_PARAMETERS, rest @ ..] => {
            let mut rest = rest;
            let Some(Value::Text(sql)) = take_field(&mut rest) else { return Err(MALFORMED) };
            while !rest.is_empty() {
                parameters.push(take_field(&mut rest).ok_or(MALFORMED)?);
            }
            sql
        }
        text => String::from_utf8(text.to_vec())
            .map_err(|_| "the command is not UTF-8: if it is UTF-16, convert it")?,
    };
    // SQLite would take the byte for the end of the text, and run only a part of the command.
    if sql.contains('\0') {
        return Err("the SQL has a zero byte: bind such a value as a parameter");
    }
    Ok((sql, parameters))
}

fn take_field(rest: &mut &[u8]) -> Option<Value> {
    let kind = *rest.split_off_first()?;
    let size = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
    let bytes = rest.split_off(..usize::try_from(size).ok()?)?;
    Some(match kind {
        INTEGER => Value::Integer(i64::from_le_bytes(bytes.try_into().ok()?)),
        REAL => Value::Real(f64::from_le_bytes(bytes.try_into().ok()?)),
        TEXT => Value::Text(str::from_utf8(bytes).ok()?.to_owned()),
        BLOB => Value::Blob(bytes.to_vec()),
        NULL if bytes.is_empty() => Value::Null,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command that is cut short or has a wrong bit is refused, or is exactly what it is decoded to.
    #[test]
    fn any_bytes_are_decoded_faithfully_or_refused() {
        let values = vec![
            Value::Integer(-1),
            Value::Real(0.5),
            Value::Text("a\0b".into()),
            Value::Blob(vec![0, 255]),
            Value::Null,
        ];
        let whole = command("SELECT ?", &values);
        assert_eq!(decode(&whole), Ok(("SELECT ?".to_owned(), values)));
        for bit in 8..8 * whole.len() {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            for bytes in [&damaged[..], &whole[..bit / 8]] {
                if let Ok((sql, values)) = decode(bytes) {
                    assert_eq!(command(&sql, &values), bytes);
                }
            }
        }
    }
}
