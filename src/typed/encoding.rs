//! Turns typed commands, replies and states into bytes, and back.
//!
//! Logs and snapshots outlive the program that has written them. So the format has the names of fields and variants: with
//! their positions, a new variant in the middle of an enum would silently change what a stored log means.

use rmp_serde::Deserializer;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use thiserror::Error;

use super::exact;

/// Decoding is recursive, and a stack overflow would end each member that gets the command.
const MAX_DEPTH: u16 = 128;

/// The reason why a value cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct EncodingError(String);

/// Encodes a value as typed machines and clients do: as MessagePack, with the names of fields and variants.
///
/// So a later program may reorder them, add variants, and add fields with `#[serde(default)]`. A renamed one needs
/// `#[serde(alias)]`. The format cannot tell `Some(None)` or `Some(())` from `None`, so these are an error.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodingError> {
    exact::check(value)
        .and_then(|()| rmp_serde::to_vec_named(value))
        .map_err(|why| EncodingError(why.to_string()))
}

/// Decodes what [`encode`] has written. Values may be nested up to 128 deep.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    // The decoder does not count the depth of enums, so it first reads the bytes without their type.
    decode_within::<IgnoredAny>(MAX_DEPTH, bytes)?;
    decode_trusted(bytes)
}

/// Decodes what a member has accepted or encoded. A state or a reply may hold the deepest command, and more around it.
pub(super) fn decode_trusted<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    decode_within(u16::MAX, bytes)
}

fn decode_within<T: DeserializeOwned>(depth: u16, mut bytes: &[u8]) -> Result<T, EncodingError> {
    let mut deserializer = Deserializer::new(&mut bytes);
    deserializer.set_max_depth(depth.into());
    let value = T::deserialize(&mut deserializer).map_err(|why| EncodingError(why.to_string()))?;
    match bytes.len() {
        0 => Ok(value),
        left => Err(EncodingError(format!("{left} bytes follow the value"))),
    }
}

/// Encodes a command that a machine proposes itself. The primary does not check these, so it is decoded here.
pub(super) fn encode_own<C: Serialize + DeserializeOwned>(command: &C) -> Option<Vec<u8>> {
    let checked = encode(command).and_then(|bytes| decode::<C>(&bytes).map(|_| bytes));
    checked
        .inspect_err(|why| tracing::error!("a command of the state machine is dropped: {why}"))
        .ok()
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Old {
        Get,
        Put { key: u8 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        Put {
            #[serde(default)]
            ttl: u8,
            key: u8,
        },
        Nested(Box<New>),
        Get,
    }

    #[test]
    fn the_format_never_changes_and_a_later_program_reads_it() {
        let put = b"\x81\xa3Put\x81\xa3key\x07";
        assert_eq!(encode(&Old::Put { key: 7 }).unwrap(), put);
        assert_eq!(decode(put), Ok(New::Put { ttl: 0, key: 7 }));
        assert_eq!(decode(&encode(&Old::Get).unwrap()), Ok(New::Get));
    }

    #[test]
    fn a_value_is_read_as_it_was_written_or_is_refused() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Unit;
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Wrapped(Option<u8>);
        fn is_kept<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(
            value: T,
        ) -> bool {
            encode(&value).map(|bytes| assert_eq!(decode(&bytes), Ok(value))).is_ok()
        }
        assert!(is_kept((
            None::<()>,
            Some(Some(u128::MAX)),
            Some(Unit),
            Some([()]),
            Some(Ok::<_, u8>(()))
        )));
        assert!(
            !is_kept(Some(())) && !is_kept(vec![Some(None::<u8>)]) && !is_kept(Some(Wrapped(None)))
        );
    }

    #[test]
    fn bad_bytes_are_refused_without_much_stack_or_memory() {
        let deep_variants = [b"\x81\xa6Nested".repeat(100_000), b"\xa3Get".to_vec()].concat();
        let deep_unknown =
            [&b"\x81\xa3Put\x82\xa3key\x07\xa1x"[..], &[0x91; 100_000], &[0]].concat();
        let long_name = b"\xdb\xff\xff\xff\xff";
        for bytes in
            [&b""[..], b"\xa3Get\x00", b"\xa3Set", long_name, &deep_variants, &deep_unknown]
        {
            let memory = allocation_counter::measure(|| assert!(decode::<New>(bytes).is_err()));
            assert!(memory.bytes_max < 1 << 20);
        }
    }
}
