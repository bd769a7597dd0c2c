//! Messages as JSON, by protobuf's mapping: bytes in base64, numbers of 64 bits as strings, and no empty fields.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::status::{INVALID, Result, Status};

/// `names` are those of the values of an enum, and are empty for other types.
pub trait Json: Sized {
    fn write(&self, names: &[&str], out: &mut Vec<u8>);
    fn read(value: &Value, names: &[&str]) -> Result<Self>;
}

pub fn write_field<T: Json + Default + PartialEq>(
    name: &str,
    value: &T,
    names: &[&str],
    out: &mut Vec<u8>,
) {
    if *value != T::default() {
        let comma = if out.last() == Some(&b'{') { "" } else { "," };
        let _ = write!(out, "{comma}\"{name}\":");
        value.write(names, out);
    }
}

/// Takes `rangeEnd` for `range_end` too.
pub fn read_field<T: Json + Default>(
    name: &str,
    object: &Map<String, Value>,
    names: &[&str],
) -> Result<T> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|it| *it != b'_').map(|it| it.to_ascii_lowercase())
    }
    match object.iter().find(|(key, _)| letters(key).eq(letters(name))) {
        None | Some((_, Value::Null)) => Ok(T::default()),
        Some((_, value)) => {
            T::read(value, names).map_err(|why| Status::new(INVALID, format_args!("{name}: {why}")))
        }
    }
}

pub fn object(value: &Value) -> Result<&Map<String, Value>> {
    expected(value.as_object(), "an object")
}

fn expected<T>(value: Option<T>, what: &str) -> Result<T> {
    value.ok_or_else(|| Status::new(INVALID, format_args!("expected {what}")))
}

macro_rules! numbers {
    ($($type:ty: $quote:literal),*) => {$(
        impl Json for $type {
            fn write(&self, names: &[&str], out: &mut Vec<u8>) {
                let _ = match usize::try_from(*self).ok().and_then(|at| names.get(at)) {
                    Some(name) => write!(out, "\"{name}\""),
                    None => write!(out, "{0}{self}{0}", $quote),
                };
            }

            fn read(value: &Value, names: &[&str]) -> Result<Self> {
                let number = match value {
                    Value::String(text) => (names.iter().position(|it| it == text).map(|at| at as $type)).or(text.parse().ok()),
                    Value::Number(number) => number.as_i128().and_then(|it| it.try_into().ok()),
                    _ => None,
                };
                expected(number, &[names, &["a whole number"]].concat().join(" or "))
            }
        }
    )*};
}
numbers!(i32: "", u32: "", i64: "\"", u64: "\"");

impl Json for bool {
    fn write(&self, _: &[&str], out: &mut Vec<u8>) {
        let _ = write!(out, "{self}");
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self> {
        expected(value.as_bool(), "true or false")
    }
}

impl Json for String {
    fn write(&self, _: &[&str], out: &mut Vec<u8>) {
        let _ = serde_json::to_writer(out, self);
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self> {
        expected(value.as_str().map(String::from), "a string")
    }
}

impl Json for Bytes {
    fn write(&self, _: &[&str], out: &mut Vec<u8>) {
        let _ = write!(out, "\"{}\"", STANDARD.encode(self));
    }

    /// Takes both alphabets, with or without padding, and in lines as the command `base64` prints them.
    fn read(value: &Value, _: &[&str]) -> Result<Self> {
        let text = expected(value.as_str(), "base64")?.replace(['\n', '\r'], "");
        let text = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
        expected(STANDARD_NO_PAD.decode(text).ok().map(Bytes::from), "base64")
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, names: &[&str], out: &mut Vec<u8>) {
        self.iter().for_each(|it| it.write(names, out));
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self> {
        T::read(value, names).map(Some)
    }
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, names: &[&str], out: &mut Vec<u8>) {
        out.push(b'[');
        for (at, item) in self.iter().enumerate() {
            out.extend((at > 0).then_some(b','));
            item.write(names, out);
        }
        out.push(b']');
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self> {
        expected(value.as_array(), "an array")?.iter().map(|it| T::read(it, names)).collect()
    }
}
