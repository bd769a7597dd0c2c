//! How serde encodes some fields of messages and records.

use std::cell::Cell;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// Decodes the message or record inside the one that names its epoch. Refuses a deeper nesting,
/// with which a forged datagram would overflow the stack.
pub(super) fn inner<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    thread_local!(static IS_INSIDE: Cell<bool> = const { Cell::new(false) });
    if IS_INSIDE.replace(true) {
        return Err(D::Error::custom("an epoch is named twice"));
    }
    let inner = T::deserialize(from);
    IS_INSIDE.set(false);
    inner
}

/// For snapshots and state machines, which have files of their own. With `#[serde(skip)]`, later variants would be
/// decoded as others (serde-rs/serde#2614).
pub(super) mod never {
    use serde::{Deserializer, Serializer, de, ser};

    const WHY: &str = "a snapshot is only stored in a file";

    pub fn serialize<S: Serializer, T>(_: &T, _: S) -> Result<S::Ok, S::Error> {
        Err(ser::Error::custom(WHY))
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T>(_: D) -> Result<T, D::Error> {
        Err(de::Error::custom(WHY))
    }
}

/// Serializes `Arc<[u8]>` as a byte string. A sequence of numbers would take the same number of
/// bytes, but would be much slower to encode and decode.
pub(super) mod bytes {
    use std::fmt;
    use std::sync::Arc;

    use serde::de::{Error, SeqAccess, Visitor};
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Arc<[u8]>, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[u8]>, D::Error> {
        from.deserialize_bytes(Bytes)
    }

    struct Bytes;

    impl<'de> Visitor<'de> for Bytes {
        type Value = Arc<[u8]>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Arc<[u8]>, E> {
            Ok(bytes.into())
        }

        /// JSON has no byte strings, only sequences of numbers.
        fn visit_seq<A: SeqAccess<'de>>(self, mut numbers: A) -> Result<Arc<[u8]>, A::Error> {
            let mut bytes = Vec::new();
            while let Some(byte) = numbers.next_element()? {
                bytes.push(byte);
            }
            Ok(bytes.into())
        }
    }
}
