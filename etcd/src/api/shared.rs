//! The version of a key in a response. Its value may stay on disk until it is encoded, so a long list is never in memory.

use std::fmt::Debug;
use std::ops::Deref;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType};

use super::json::Json;
use super::pieces::{Field, Split};
use super::{KeyValue, Result};

/// A value that is not read yet.
pub trait Unread: Debug + Send + Sync {
    fn length(&self) -> usize;
    fn read(&self) -> Bytes;
}

/// It is encoded as a [`KeyValue`], and dereferences to one, which lacks an unread value. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedKv {
    version: Arc<KeyValue>,
    unread: Option<Arc<dyn Unread>>,
}

impl SharedKv {
    pub fn with_unread(version: KeyValue, value: impl Unread + 'static) -> Self {
        SharedKv { version: Arc::new(version), unread: Some(Arc::new(value)) }
    }

    /// Returns the version as a client gets it.
    pub fn to_kv(&self) -> KeyValue {
        let value = self.unread.as_ref().map_or_else(|| self.value.clone(), |value| value.read());
        KeyValue { key: self.key.clone(), value, ..*self.version }
    }

    fn with_kv<T>(&self, use_kv: impl FnOnce(&KeyValue) -> T) -> T {
        if self.unread.is_some() { use_kv(&self.to_kv()) } else { use_kv(&self.version) }
    }
}

impl KeyValue {
    /// Returns the length that this version, which has no value, would have in protobuf with one of this length.
    pub fn encoded_len_with(&self, value_length: usize) -> usize {
        let head = if value_length > 0 { 1 + prost::length_delimiter_len(value_length) } else { 0 };
        prost::Message::encoded_len(self) + head + value_length
    }
}

impl PartialEq for SharedKv {
    fn eq(&self, other: &Self) -> bool {
        self.with_kv(|own| other.with_kv(|other| own == other))
    }
}

impl Deref for SharedKv {
    type Target = KeyValue;

    fn deref(&self) -> &KeyValue {
        &self.version
    }
}

impl From<KeyValue> for SharedKv {
    fn from(version: KeyValue) -> Self {
        SharedKv { version: Arc::new(version), unread: None }
    }
}

impl prost::Message for SharedKv {
    fn encode_raw(&self, out: &mut impl BufMut) {
        self.with_kv(|kv| kv.encode_raw(out));
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        Arc::make_mut(&mut self.version).merge_field(tag, wire_type, bytes, context)
    }

    fn encoded_len(&self) -> usize {
        match &self.unread {
            Some(value) => self.version.encoded_len_with(value.length()),
            None => self.version.encoded_len(),
        }
    }

    fn clear(&mut self) {
        *self = SharedKv::default();
    }
}

impl Json for SharedKv {
    fn write(&self, names: &[&str], out: &mut Vec<u8>) {
        self.with_kv(|kv| kv.write(names, out));
    }

    fn read(value: &serde_json::Value, names: &[&str]) -> Result<Self> {
        KeyValue::read(value, names).map(SharedKv::from)
    }
}

impl Split for SharedKv {
    fn into_fields(self) -> Vec<Field> {
        self.to_kv().into_fields()
    }
}
