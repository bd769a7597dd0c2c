//! Encodes a struct to whose end later versions may add fields, for `#[serde(with = "codec::extensible")]`.
//!
//! A reader skips the fields that it does not know. A field that the writer does not know must have `#[serde(default)]`.

use serde::de::value::{Error, SeqAccessDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, SeqAccess};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_bytes::ByteBuf;

use super::DecodeError;

/// Decodes a struct whose encoding may have more or fewer fields, and takes all of these bytes.
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, DecodeError> {
    T::deserialize(SeqAccessDeserializer::new(Fields(bytes)))
        .map_err(|error| DecodeError::Value(error.to_string()))
}

pub fn serialize<S: Serializer>(value: &impl Serialize, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(&super::to_vec(value, usize::MAX).map_err(ser::Error::custom)?)
}

pub fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    decode(&ByteBuf::deserialize(from)?).map_err(de::Error::custom)
}

/// The fields that are not read yet.
struct Fields<'de>(&'de [u8]);

impl<'de> SeqAccess<'de> for Fields<'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        field: T,
    ) -> Result<Option<T::Value>, Error> {
        if self.0.is_empty() {
            return Ok(None);
        }
        super::take_seed(field, &mut self.0).map(Some).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Earlier {
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Later {
        name: String,
        #[serde(default)]
        added: Vec<u64>,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(bound = "T: Serialize + DeserializeOwned")]
    struct Within<T>(#[serde(with = "super")] T, u8);

    fn read_as<T: Serialize + DeserializeOwned>(
        value: impl Serialize + DeserializeOwned,
    ) -> Within<T> {
        codec::decode(&codec::to_vec(&Within(value, 7), 100).unwrap(), 100).unwrap()
    }

    #[test]
    fn two_versions_read_each_other() {
        let earlier = || Earlier { name: "n1".to_owned() };
        let later = |added| Later { name: "n1".to_owned(), added };
        assert_eq!(read_as(later(vec![1, 2])), Within(earlier(), 7));
        assert_eq!(read_as(earlier()), Within(later(Vec::new()), 7));
        assert!(decode::<Earlier>(&[]).is_err());
    }
}
