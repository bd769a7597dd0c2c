//! A range of keys, as requests and watchers name it.

use bytes::Bytes;

/// The keys from `start` up to, but without, `end`.
#[derive(Clone, Debug)]
pub struct Span {
    pub start: Bytes,
    /// `None` if the span has all keys from `start` on.
    pub end: Option<Bytes>,
}

impl Span {
    pub const ALL: Span = Span { start: Bytes::new(), end: None };

    /// Reads the two fields of a request. An empty `range_end` means the key alone, and a zero byte means all keys from
    /// `key` on.
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        let end = match &range_end[..] {
            [] => Some([key, &[0][..]].concat().into()),
            [0] => None,
            _ => Some(range_end.max(key).clone()),
        };
        Span { start: key.clone(), end }
    }

    pub fn contains(&self, key: &Bytes) -> bool {
        self.start <= key && self.ends_after(key)
    }

    pub fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| key < &end[..])
    }

    pub fn is_one_key(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.strip_suffix(&[0]) == Some(&self.start[..]))
    }

    pub fn is_empty(&self) -> bool {
        !self.ends_after(&self.start)
    }
}
