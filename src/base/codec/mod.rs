//! The codec: encodes plain data for datagrams, journals and state machines.
//!
//! The encoding is that of bincode 2 in its standard configuration. Decoding is stricter than in
//! bincode, because the bytes may come from anyone:
//!
//! - A limit is a number of encoded bytes, both for encoding and for decoding. (bincode's own limit
//!   counts the memory that decoding may need, so decoding may refuse a value that was encoded
//!   under the same limit.)
//! - A length in the input is compared with the number of remaining bytes before any memory is
//!   allocated for it. Sequences grow while their elements are read, so the memory for a decoded
//!   value is at most a constant factor larger than the encoding.
//! - If there are bytes after the value, decoding fails.
//!
//! The encoding of each element of a sequence must have at least one byte, which is true for all
//! types that the project encodes.
//!
//! **Architecture invariant: every value that can be encoded can be decoded, and no length is
//! trusted.**

pub mod checksum;
pub mod extensible;
pub mod fields;
mod untrusted;

use std::marker::PhantomData;

use bincode::config::standard;
use bincode::enc::write::Writer;
use bincode::error::EncodeError as Refusal;
use bincode::serde::{encode_into_writer, seed_decode_from_slice};
use serde::de::DeserializeSeed;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use untrusted::Untrusted;

/// The maximum size of an encoded length, in bytes.
pub const LENGTH: usize = 9;

/// The initial capacity of a buffer for encoded bytes, which is enough for most values.
pub const USUAL: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// The encoding is longer than the limit.
    #[error("it takes more than {0} bytes")]
    TooLong(usize),
    /// The type has no encoding, or its own `Serialize` implementation has failed.
    #[error("{0}")]
    Value(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The input is longer than the limit.
    #[error("{bytes} bytes, and {most} are the most")]
    TooLong {
        /// The size of the input, in bytes.
        bytes: usize,
        /// The maximum size of the input, in bytes.
        most: usize,
    },
    /// There are bytes after the value.
    #[error("{0} bytes too many")]
    Trailing(usize),
    /// The bytes end within the value, or a length in the input exceeds the number of remaining
    /// bytes.
    #[error("a length or a value goes beyond the {0} bytes that there are")]
    End(usize),
    /// The bytes are not a value of this type.
    #[error("{0}")]
    Value(String),
}

/// A writer that appends to a vector, up to a limit.
struct Bounded<'a> {
    out: &'a mut Vec<u8>,
    /// The maximum length of `out`.
    end: usize,
    /// Whether some bytes did not fit into `out`.
    full: bool,
}

impl Writer for Bounded<'_> {
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        if bytes.len() > self.end.saturating_sub(self.out.len()) {
            self.full = true;
            return Err(Refusal::UnexpectedEnd);
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends the encoding of a value to `out`. The encoding may have at most `most` bytes. After an
/// error, `out` is unchanged.
#[inline]
pub fn encode<T: Serialize + ?Sized>(
    value: &T,
    most: usize,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let before = out.len();
    let mut bounded = Bounded { out, end: before.saturating_add(most), full: false };
    let written = encode_into_writer(value, &mut bounded, standard());
    written.map_err(|error| {
        let full = bounded.full;
        bounded.out.truncate(before);
        if full { EncodeError::TooLong(most) } else { EncodeError::Value(error.to_string()) }
    })
}

pub fn to_vec<T: Serialize + ?Sized>(value: &T, most: usize) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::with_capacity(USUAL);
    encode(value, most, &mut bytes).map(|()| bytes)
}

/// Decodes a value from all of these bytes. Returns an error if there are more than `most` bytes.
#[inline]
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8], most: usize) -> Result<T, DecodeError> {
    if bytes.len() > most {
        return Err(DecodeError::TooLong { bytes: bytes.len(), most });
    }
    let mut rest = bytes;
    let value = take(&mut rest)?;
    if rest.is_empty() { Ok(value) } else { Err(DecodeError::Trailing(rest.len())) }
}

/// Decodes a value from the front of `bytes`, and removes the value's bytes from `bytes` unless
/// there is an error.
#[inline]
pub fn take<'de, T: Deserialize<'de>>(bytes: &mut &'de [u8]) -> Result<T, DecodeError> {
    take_seed(PhantomData, bytes)
}

#[inline]
fn take_seed<'de, T: DeserializeSeed<'de>>(
    seed: T,
    bytes: &mut &'de [u8],
) -> Result<T::Value, DecodeError> {
    let decoded = seed_decode_from_slice(Untrusted(seed), bytes, standard());
    let (value, used) = decoded.map_err(|error| match error {
        bincode::error::DecodeError::UnexpectedEnd { .. } => DecodeError::End(bytes.len()),
        error => DecodeError::Value(error.to_string()),
    })?;
    *bytes = bytes.get(used..).unwrap_or_default();
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    use proptest::prelude::*;
    use serde::de::DeserializeOwned;

    use super::*;

    /// One variant for each kind of value that the format can encode.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Unit,
        Small(u8, bool, u16),
        Numbers { two: u16, four: u32, eight: u64, sixteen: u128 },
        Text(String),
        Bytes(#[serde(with = "serde_bytes")] Vec<u8>),
        Maybe(Option<Box<Kind>>),
        Many(Vec<Kind>),
        Map(BTreeMap<String, u64>),
        Fixed([u8; 3], (), Wrapped),
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Wrapped(u32);

    /// Numbers of all sizes, especially numbers at which the size of the encoding changes.
    fn numbers() -> impl Strategy<Value = u128> {
        let edges = prop_oneof![
            Just(250u128),
            Just(251),
            Just(255),
            Just(1 << 16),
            Just(1 << 32),
            Just(1 << 64),
            Just(u128::MAX),
        ];
        prop_oneof![
            0u128..=251,
            any::<u128>(),
            any::<u64>().prop_map(u128::from),
            any::<u32>().prop_map(u128::from),
            (edges, any::<bool>()).prop_map(|(edge, below)| edge - u128::from(below)),
        ]
    }

    fn kinds() -> impl Strategy<Value = Kind> {
        let leaf = prop_oneof![
            Just(Kind::Unit),
            (any::<u8>(), any::<bool>(), numbers())
                .prop_map(|(a, b, n)| Kind::Small(a, b, n as u16)),
            numbers().prop_map(|n| Kind::Numbers {
                two: n as u16,
                four: n as u32,
                eight: n as u64,
                sixteen: n
            }),
            ".{0,300}".prop_map(Kind::Text),
            proptest::collection::vec(any::<u8>(), 0..600).prop_map(Kind::Bytes),
            proptest::collection::btree_map(".{0,3}", any::<u64>(), 0..6).prop_map(Kind::Map),
            (any::<[u8; 3]>(), any::<u32>()).prop_map(|(a, n)| Kind::Fixed(a, (), Wrapped(n))),
        ];
        leaf.prop_recursive(3, 400, 300, |inner| {
            let boxed = proptest::option::of(inner.clone().prop_map(Box::new));
            let many = proptest::collection::vec(inner, 0..300);
            prop_oneof![boxed.prop_map(Kind::Maybe), many.prop_map(Kind::Many)]
        })
    }

    fn by_bincode<T: Serialize>(value: &T) -> Vec<u8> {
        bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap()
    }

    /// Decodes a value with bincode. Returns the value and the size of its encoding, or `None` on
    /// an error.
    ///
    /// The limit is far above the size of all values in these tests. Without a limit, bincode
    /// allocates as much memory as a length in the input says, and panics if a `Vec` cannot be that
    /// large.
    fn taken_by_bincode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, usize)> {
        let limited = bincode::config::standard().with_limit::<{ 1 << 24 }>();
        bincode::serde::borrow_decode_from_slice(bytes, limited).ok()
    }

    /// Decodes a value with bincode. Returns `None` on an error, or if bytes are left.
    fn from_bincode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
        taken_by_bincode(bytes).filter(|(_, used)| *used == bytes.len()).map(|(value, _)| value)
    }

    /// Checks that the value has the same encoding as with bincode, and that the encoding decodes
    /// to the value. Also checks that decoding accepts the size of the encoding as a limit, but not
    /// a limit that is one byte smaller.
    fn holds<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
        let bytes = by_bincode(value);
        let size = bytes.len();
        assert_eq!(to_vec(value, size).as_ref(), Ok(&bytes));
        assert_eq!(decode::<T>(&bytes, size).as_ref(), Ok(value));
        let mut out = vec![7];
        let (below, above) = (size.saturating_sub(1), [&bytes[..], &[0]].concat());
        if below < size {
            assert_eq!(encode(value, below, &mut out), Err(EncodeError::TooLong(below)));
            assert_eq!(out, [7], "what was begun is taken back");
            let read = decode::<T>(&bytes, below);
            assert_eq!(read, Err(DecodeError::TooLong { bytes: size, most: below }));
        }
        assert_eq!(decode::<T>(&above, size + 1), Err(DecodeError::Trailing(1)));
        let mut rest = &*above;
        assert_eq!(take::<T>(&mut rest).as_ref(), Ok(value));
        assert_eq!(rest, [0]);
        for cut in [0, size / 2, below] {
            assert!(cut == size || decode::<T>(&bytes[..cut], size).is_err(), "cut at {cut}");
        }
    }

    proptest! {
        #[test]
        fn the_bytes_are_those_of_bincode_and_come_back(kind in kinds()) {
            holds(&kind);
        }

        /// The codec and bincode decode the same values from bytes with a random change, and from
        /// random bytes.
        #[test]
        fn what_is_decoded_is_what_bincode_decodes(
            numbers in proptest::collection::vec(numbers(), 0..9),
            text in proptest::option::of(".{0,9}"),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
            noise in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            type Values = (Vec<(u128, u64, u32, u16)>, Option<String>, Vec<bool>);
            let row = |n: u128| (n, n as u64, n as u32, n as u16);
            let values: Values = (numbers.into_iter().map(row).collect(), text, vec![true; 3]);
            let mut bytes = by_bincode(&values);
            let at = at.index(bytes.len());
            bytes[at] = byte;
            for bytes in [bytes, noise] {
                let ours = decode::<Values>(&bytes, bytes.len()).ok();
                prop_assert_eq!(ours, from_bincode::<Values>(&bytes));
            }
        }
    }

    #[test]
    fn a_claim_beyond_all_memory_is_an_error_on_both_sides() {
        for claimed in [1u64 << 20, 1 << 62, 1 << 63, u64::MAX] {
            let bytes = [by_bincode(&claimed), vec![b'a'; 20]].concat();
            assert_eq!(decode::<String>(&bytes, bytes.len()), Err(DecodeError::End(bytes.len())));
            assert_eq!(from_bincode::<String>(&bytes), None);
        }
    }

    /// A false length is refused before any memory is allocated for it.
    #[test]
    fn a_length_is_compared_with_what_is_left() {
        let claims = [0, 1, 249, 250, 251, 1 << 16, 1 << 32, 1 << 63, u64::MAX];
        for left in [0, 1, 250, 251, 70_000] {
            let near = [left as u64, (left as u64).saturating_sub(1), left as u64 + 1];
            for claimed in claims.into_iter().chain(near) {
                let bytes = [by_bincode(&claimed), vec![0; left]].concat();
                let told = decode::<Vec<u8>>(&bytes, usize::MAX);
                match claimed.cmp(&(left as u64)) {
                    std::cmp::Ordering::Equal => assert_eq!(told, Ok(vec![0; left])),
                    std::cmp::Ordering::Less => {
                        assert_eq!(told, Err(DecodeError::Trailing(left - claimed as usize)));
                    }
                    std::cmp::Ordering::Greater => {
                        assert_eq!(told, Err(DecodeError::End(bytes.len())));
                        let text = decode::<String>(&bytes, usize::MAX);
                        assert_eq!(text, Err(DecodeError::End(bytes.len())));
                        let map = decode::<BTreeMap<u8, u8>>(&bytes, usize::MAX);
                        assert_eq!(map, Err(DecodeError::End(bytes.len())));
                        let owned = decode::<serde_bytes::ByteBuf>(&bytes, usize::MAX);
                        assert_eq!(owned, Err(DecodeError::End(bytes.len())));
                    }
                }
            }
        }
    }

    #[test]
    fn an_error_says_what_was_met() {
        let said = |bytes: &[u8]| decode::<Kind>(bytes, 100).unwrap_err().to_string();
        assert_eq!(said(&[0; 101]), "101 bytes, and 100 are the most");
        assert_eq!(said(&[0, 0]), "1 bytes too many");
        let beyond =
            |there| format!("a length or a value goes beyond the {there} bytes that there are");
        assert_eq!(said(&[]), beyond(0));
        assert_eq!(said(&[4, 253, 255, 255, 255, 255, 255, 255, 255, 255]), beyond(10));
        for bytes in [&[1, 0, 2, 0][..], &[255], &[3, 1, 255], &[9]] {
            assert!(matches!(decode::<Kind>(bytes, 100), Err(DecodeError::Value(_))), "{bytes:?}");
        }
    }
}
