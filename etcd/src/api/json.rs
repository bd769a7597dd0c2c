//! Messages as JSON, by protobuf's mapping: bytes in base64, numbers of 64 bits as strings, and no empty fields.

use std::fmt::Display;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::status::{INVALID, Result, Status};

/// A value with an encoding in JSON. `names` are those of the values of an enum, and are empty for other types.
pub trait Json: Sized {
    fn write(&self, names: &[&str], out: &mut Vec<u8>);
    fn read(value: &Value, names: &[&str]) -> Result<Self>;
}

/// Writes a field of the object that `out` ends in, unless it has its default value.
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

/// Reads a field, which may be spelt as `range_end` or as `rangeEnd`. Any other spelling is an unknown field, as at etcd.
/// The exceptions are `ttl` and `id`, which the manual of 0.1.4 shows.
pub fn read_field<T: Json + Default>(
    name: &str,
    object: &Map<String, Value>,
    names: &[&str],
) -> Result<T> {
    let invalid = |why: &dyn Display| Status::new(INVALID, format_args!("{name}: {why}"));
    let is_meant = |key: &str| {
        key == name
            || key.bytes().eq(in_camel_case(name))
            || matches!((key, name), ("ttl", "TTL") | ("id", "ID"))
    };
    let mut found = object.iter().filter(|(key, _)| is_meant(key));
    match (found.next(), found.next()) {
        (_, Some(_)) => Err(invalid(&"it is given in both spellings")),
        (None | Some((_, Value::Null)), None) => Ok(T::default()),
        (Some((_, value)), None) => T::read(value, names).map_err(|why| invalid(&why)),
    }
}

fn in_camel_case(name: &str) -> impl Iterator<Item = u8> {
    let before = std::iter::once(0).chain(name.bytes());
    before.zip(name.bytes()).filter_map(|pair| match pair {
        (_, b'_') => None,
        (b'_', letter) => Some(letter.to_ascii_uppercase()),
        (_, letter) => Some(letter),
    })
}

/// Takes a number or a string, also with a fraction of zero or an exponent: some languages have only floating point.
fn whole_number(value: &Value) -> Option<i128> {
    /// From this magnitude on, floating point cannot tell neighbouring integers apart.
    const INEXACT: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;
    let (exact, float) = match value {
        Value::Number(number) => (number.as_i128(), number.as_f64()?),
        Value::String(text) => (text.parse().ok(), text.parse().ok()?),
        _ => return None,
    };
    exact.or((float.fract() == 0.0 && float.abs() < INEXACT).then_some(float as i128))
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
                let named = names.iter().position(|name| value == name).map(|at| at as $type);
                let number = named.or_else(|| whole_number(value)?.try_into().ok());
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
        if let Some(value) = self {
            value.write(names, out);
        }
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self> {
        T::read(value, names).map(Some)
    }
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, names: &[&str], out: &mut Vec<u8>) {
        out.push(b'[');
        for (at, item) in self.iter().enumerate() {
            if at > 0 {
                out.push(b',');
            }
            item.write(names, out);
        }
        out.push(b']');
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self> {
        expected(value.as_array(), "an array")?.iter().map(|item| T::read(item, names)).collect()
    }
}
