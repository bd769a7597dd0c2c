//! Lets a response share the versions of keys with the store, so that a long list takes only 16 bytes for each key.

use std::ops::Deref;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType};

use super::json::Json;
use super::pieces::{Field, Split};
use super::{KeyValue, Result};

/// It is encoded as a [`KeyValue`], and dereferences to one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SharedKv {
    version: Arc<KeyValue>,
    /// Leaves the value out of the encoding.
    omits_value: bool,
}

impl SharedKv {
    pub fn new(version: &Arc<KeyValue>) -> Self {
        SharedKv { version: Arc::clone(version), omits_value: false }
    }

    /// Shares a version for a client that has asked for keys only.
    pub fn without_value(version: &Arc<KeyValue>) -> Self {
        SharedKv { version: Arc::clone(version), omits_value: true }
    }

    /// Returns the length of the value that a client gets.
    pub fn value_len(&self) -> usize {
        if self.omits_value { 0 } else { self.version.value.len() }
    }

    /// Returns the version as a client gets it.
    pub fn to_kv(&self) -> KeyValue {
        let value = if self.omits_value { Bytes::new() } else { self.version.value.clone() };
        KeyValue { key: self.version.key.clone(), value, ..*self.version }
    }

    fn with_kv<T>(&self, use_kv: impl FnOnce(&KeyValue) -> T) -> T {
        if self.omits_value { use_kv(&self.to_kv()) } else { use_kv(&self.version) }
    }
}

impl Deref for SharedKv {
    type Target = KeyValue;

    fn deref(&self) -> &KeyValue {
        &self.version
    }
}

impl From<Arc<KeyValue>> for SharedKv {
    fn from(version: Arc<KeyValue>) -> Self {
        SharedKv { version, omits_value: false }
    }
}

impl From<KeyValue> for SharedKv {
    fn from(version: KeyValue) -> Self {
        SharedKv::from(Arc::new(version))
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
        self.with_kv(KeyValue::encoded_len)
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
