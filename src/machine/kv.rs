//! A key-value store.

use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use synod_base::codec::fields::{Reader, Writer};
use synod_base::codec::{self, LENGTH};
use synod_paxos::limits::{MAX_COMMAND, MAX_REPLY};
use synod_paxos::{RestoreError, StateMachine};
use thiserror::Error;

use super::batch::{CHANGED, KvCondition, KvOperation, answer, plain_set};
use super::expiry::{TIMER, Timers};
use super::shared_map::{SharedMap, Size};
use super::{append, encode, restore};

/// The bytes of a key or a value.
pub type Bytes = Vec<u8>;

/// A command to the store. The keys and values of a command are either owned, or borrowed from the
/// encoded command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(
    serialize = "B: serde_bytes::Serialize",
    deserialize = "B: serde_bytes::Deserialize<'de>"
))]
pub enum KvCommand<B = Bytes> {
    /// Reads the value of a key.
    Get {
        /// The key to read.
        #[serde(with = "serde_bytes")]
        key: B,
    },
    /// Sets the value of a key.
    Put {
        /// The key to write.
        #[serde(with = "serde_bytes")]
        key: B,
        /// The new value.
        #[serde(with = "serde_bytes")]
        value: B,
    },
    /// Removes a key.
    Delete {
        /// The key to remove.
        #[serde(with = "serde_bytes")]
        key: B,
    },
    /// Sets the value of a key if its current value is the expected one.
    CompareAndSet {
        /// The key to write.
        #[serde(with = "serde_bytes")]
        key: B,
        /// The expected current value; `None` if the key must be absent.
        #[serde(with = "serde_bytes")]
        expected: Option<B>,
        /// The new value.
        #[serde(with = "serde_bytes")]
        value: B,
    },
    /// Lists the keys with a prefix, in the order of their bytes, one page at a time.
    List {
        /// The prefix of the keys to list.
        #[serde(with = "serde_bytes")]
        prefix: B,
        /// The last key of the previous page, without the prefix; `None` for the first page.
        #[serde(with = "serde_bytes")]
        after: Option<B>,
        /// The maximum number of keys on the page. The page may have fewer keys, so that it fits
        /// into a reply.
        limit: u64,
    },
}

/// The store's reply to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvReply {
    /// The reply to `Get`: the value, or `None` if the key is absent.
    Value(#[serde(with = "serde_bytes")] Option<Bytes>),
    /// The key was written or removed. The field is the key's previous value, or `None` if the key
    /// was absent.
    Replaced(#[serde(with = "serde_bytes")] Option<Bytes>),
    /// The key did not have the expected value, so nothing was changed. The field is the key's
    /// current value, or `None` if the key is absent.
    Differs(#[serde(with = "serde_bytes")] Option<Bytes>),
    /// The bytes are not a command of this store.
    NoCommand,
    /// The reply to `List`: a page of keys.
    Keys {
        /// The keys, in the order of their bytes.
        keys: Vec<ByteBuf>,
        /// Whether there are more keys after the last key of this page.
        more: bool,
    },
}

/// The first variants of [`KvReply`], in the same order.
enum ValueReply {
    Value,
    Replaced,
    Differs,
}

impl ValueReply {
    /// Encodes the reply with a value that is borrowed from the store.
    #[inline]
    fn write(self, value: Option<&[u8]>, out: &mut Vec<u8>) {
        let out = Writer(out).variant(self as u8).variant(value.is_some().into());
        if let Some(value) = value {
            out.bytes(value);
        }
    }
}

/// The indexes of [`KvCommand::Get`] and [`KvCommand::Put`] in their enum.
pub const GET: u8 = 0;
const PUT: u8 = 1;

/// The error for a command that is too long to send. The field is the length of the command in
/// bytes.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("a command of {0} bytes is too long: keys and values together may have up to {MAX_ENTRY}")]
pub struct TooLong(pub usize);

/// The maximum number of bytes that the key and the values of a command may have together, so that
/// the command can be sent and the value fits into a reply.
pub const MAX_ENTRY: usize = if MAX_COMMAND < MAX_REPLY { MAX_COMMAND } else { MAX_REPLY } - 64;

/// The maximum length of a key that is written. A listing could not go on after a longer one, because the key and the
/// other operands must fit into the command for the next page.
pub const MAX_KEY: usize = MAX_COMMAND - 22;

/// The approximate memory that an entry takes in addition to its key and value, in bytes.
const ENTRY: u64 = 128;

/// A piece of a snapshot ends once it has this many bytes.
const PIECE: usize = 64 * 1024;

/// The first byte of the piece that separates entries from timers. No entry begins with it.
const TIMERS: u8 = 0xff;

impl KvCommand {
    /// Encodes the command. Returns an error if the command is too long to send.
    pub fn encode(&self) -> Result<Bytes, TooLong> {
        let bytes = encode(self);
        let has_long_key = matches!(self, Self::Put { key, .. } | Self::CompareAndSet { key, .. } if key.len() > MAX_KEY);
        let is_too_long = has_long_key || bytes.len() > MAX_ENTRY + 64;
        if is_too_long { Err(TooLong(bytes.len())) } else { Ok(bytes) }
    }

    /// Decodes a command into owned keys and values; `None` if the bytes are not a command of this
    /// store.
    pub fn decode_owned(command: &[u8]) -> Option<Self> {
        codec::decode(command, MAX_COMMAND).ok()
    }
}

impl<'a> KvCommand<&'a [u8]> {
    /// Decodes a command; `None` if the bytes are not a command of this store.
    #[inline]
    pub fn decode(command: &'a [u8]) -> Option<Self> {
        let put = |mut from: Reader<'a>| {
            from.variant(PUT)?;
            let put = KvCommand::Put { key: from.bytes()?, value: from.bytes()? };
            (from.0.is_empty() && command.len() <= MAX_COMMAND).then_some(put)
        };
        put(Reader(command)).or_else(|| codec::decode(command, MAX_COMMAND).ok())
    }
}

impl<B: AsRef<[u8]>> fmt::Display for KvCommand<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn text(bytes: &impl AsRef<[u8]>) -> std::slice::EscapeAscii<'_> {
            bytes.as_ref().escape_ascii()
        }
        match self {
            KvCommand::Get { key } => write!(f, "get {}", text(key)),
            KvCommand::Put { key, value } => write!(f, "put {} {}", text(key), text(value)),
            KvCommand::Delete { key } => write!(f, "delete {}", text(key)),
            KvCommand::CompareAndSet { key, expected, value } => {
                write!(f, "cas {} {}", text(key), text(value))?;
                match expected {
                    Some(expected) => write!(f, " --expect {}", text(expected)),
                    None => Ok(()),
                }
            }
            KvCommand::List { prefix, after, limit } => {
                write!(f, "list {} --limit {limit}", text(prefix))?;
                match after {
                    Some(after) => write!(f, " --after {}{}", text(prefix), text(after)),
                    None => Ok(()),
                }
            }
        }
    }
}

impl KvReply {
    /// Encodes the reply.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a reply; `None` if the bytes are not a reply of this store.
    pub fn decode(reply: &[u8]) -> Option<Self> {
        codec::decode(reply, MAX_REPLY).ok()
    }
}

/// A map from keys to values. Each entry was written by a single command, so each value fits into a
/// reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvStore {
    pub(super) entries: SharedMap,
    pub(super) timers: Timers,
}

type Entry<'a> = (&'a [u8], &'a [u8]);

impl KvStore {
    /// The number of keys.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The part of the [footprint](StateMachine::footprint) that belongs to the keys with this prefix.
    #[doc(hidden)]
    pub fn footprint_of(&self, prefix: &[u8]) -> u64 {
        self.footprint_by(|map| map.size_of(prefix))
    }

    fn footprint_by(&self, size: impl Fn(&SharedMap) -> Size) -> u64 {
        let memory = |Size { len, bytes }| bytes + len * ENTRY;
        memory(size(&self.entries)) + 2 * memory(size(&self.timers.by_key))
    }

    /// Whether a write of this value may raise the footprint.
    ///
    /// Other commands may come between this answer and the write. So neither a condition on the value nor the deletion
    /// of another key counts as room: many pipelined commands could claim the same room.
    fn needs_room(&self, (key, value): Entry<'_>, may_create: bool, expires: bool) -> bool {
        let Some(before) = self.entries.get(key) else { return may_create };
        let timer = |has_one| u64::from(has_one) * 2 * ((key.len() + TIMER) as u64 + ENTRY);
        let had_timer = self.timers.by_key.get(key).is_some();
        value.len() as u64 + timer(expires) > before.len() as u64 + timer(had_timer)
    }

    /// Whether this command changes no key that lacks the prefix.
    #[doc(hidden)]
    pub fn writes_only(prefix: &[u8], command: &[u8]) -> bool {
        use KvCommand::{CompareAndSet, Delete, Get, List, Put};
        match KvCommand::decode(command) {
            Some(Get { .. } | List { .. }) => true,
            Some(Put { key, .. } | Delete { key } | CompareAndSet { key, .. }) => {
                key.starts_with(prefix)
            }
            None => {
                KvOperation::decode(command).iter().flatten().all(|operation| match operation {
                    KvOperation::Set { key, .. } | KvOperation::Delete { key, .. } => {
                        key.starts_with(prefix)
                    }
                    other => other.is_read(),
                })
            }
        }
    }

    #[inline]
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8], look: impl FnOnce(Option<&[u8]>)) {
        self.timers.cancel(key);
        self.entries.insert(key, value, look);
    }

    /// Returns true if the key was there.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let before = self.count();
        self.timers.cancel(key);
        self.entries.remove(key);
        self.count() < before
    }

    /// Performs a command, and writes the encoded reply to `out`.
    #[inline]
    fn perform(&mut self, command: KvCommand<&[u8]>, out: &mut Vec<u8>) {
        let mut replaced = |before: Option<&[u8]>| ValueReply::Replaced.write(before, out);
        match command {
            KvCommand::Get { key } => ValueReply::Value.write(self.entries.get(key), out),
            KvCommand::Put { key, value } => self.insert(key, value, replaced),
            KvCommand::Delete { key } => {
                replaced(self.entries.get(key));
                self.remove(key);
            }
            KvCommand::CompareAndSet { key, expected, value } => match self.entries.get(key) {
                found if found == expected => self.insert(key, value, replaced),
                found => ValueReply::Differs.write(found, out),
            },
            KvCommand::List { prefix, after, limit } => {
                *out = self.list(prefix, after, limit).encode()
            }
        }
    }

    fn list(&self, prefix: &[u8], after: Option<&[u8]>, limit: u64) -> KvReply {
        let (page, more) =
            self.page((prefix, after), (limit, MAX_ENTRY), |key, _| key.len() + LENGTH);
        KvReply::Keys { keys: page.into_iter().map(|(key, _)| ByteBuf::from(key)).collect(), more }
    }

    /// At most `limit` entries whose sizes fit into `room`, and whether more follow.
    pub(super) fn page(
        &self,
        (prefix, after): (&[u8], Option<&[u8]>),
        (limit, mut room): (u64, usize),
        size: impl Fn(&[u8], &[u8]) -> usize,
    ) -> (Vec<Entry<'_>>, bool) {
        let (from, mut page) = ([prefix, after.unwrap_or_default()].concat(), Vec::new());
        let later = self.entries.from(&from).filter(|(key, _)| after.is_none() || **key != *from);
        for (key, value) in later.take_while(|(key, _)| key.starts_with(prefix)) {
            // The first entry always fits, so that every page makes progress.
            if page.len() as u64 >= limit || (!page.is_empty() && room < size(key, value)) {
                return (page, true);
            }
            room = room.saturating_sub(size(key, value));
            page.push((key, value));
        }
        (page, false)
    }
}

/// Each piece has about 64 KiB of entries.
fn pieces_of(map: &SharedMap) -> impl Iterator<Item = Vec<u8>> {
    let mut entries = map.iter().peekable();
    std::iter::from_fn(move || {
        entries.peek()?;
        let mut piece = Vec::with_capacity(PIECE + MAX_COMMAND);
        while piece.len() < PIECE
            && let Some((key, value)) = entries.next()
        {
            append(&[key, value].map(serde_bytes::Bytes::new), &mut piece);
        }
        Some(piece)
    })
}

fn take<'de, T: Deserialize<'de>>(bytes: &mut &'de [u8]) -> Result<T, RestoreError> {
    codec::take(bytes).map_err(|error| RestoreError::new(error.to_string()))
}

impl StateMachine for KvStore {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let mut reply = Vec::new();
        self.apply_into(command, &mut reply);
        reply
    }

    fn apply_into(&mut self, command: &[u8], reply: &mut Vec<u8>) {
        if let Some((key, value)) = plain_set(command) {
            return self.insert(key, value, |_| reply.extend_from_slice(&CHANGED));
        }
        match KvCommand::decode(command) {
            Some(command) => self.perform(command, reply),
            None => match KvOperation::decode(command) {
                Some(batch) => answer(&batch, reply, |it, room| self.operate(it, room)),
                None => *reply = KvReply::NoCommand.encode(),
            },
        }
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        match KvCommand::decode(command) {
            Some(KvCommand::Get { key }) => ValueReply::Value.write(self.entries.get(key), reply),
            Some(KvCommand::List { prefix, after, limit }) => {
                *reply = self.list(prefix, after, limit).encode()
            }
            _ => {
                match KvOperation::decode(command).filter(|it| it.iter().all(KvOperation::is_read))
                {
                    Some(batch) => answer(&batch, reply, |it, room| self.read(it, room)),
                    None => return false,
                }
            }
        }
        true
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.all_due(time).next()
    }

    fn all_due(&self, time: Duration) -> impl Iterator<Item = Vec<u8>> {
        self.timers.due(time.as_millis() as u64)
    }

    /// A store that has never had a timer has the same snapshot and pieces as in earlier releases.
    fn snapshot(&self) -> Vec<u8> {
        match self.timers.count {
            0 => encode(&self.entries),
            count => encode(&(&self.entries, count, &self.timers.by_key)),
        }
    }

    fn restore(mut snapshot: &[u8]) -> Result<Self, RestoreError> {
        let (entries, mut timers) = (take(&mut snapshot)?, Timers::default());
        if !snapshot.is_empty() {
            let (count, by_key): (NonZeroU64, SharedMap) = restore(snapshot)?;
            timers.count = count.get();
            by_key.iter().try_for_each(|(key, timer)| timers.restore(key, timer))?;
        }
        Ok(KvStore { entries, timers })
    }

    fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        let separator = (self.timers.count > 0).then(|| encode(&(TIMERS, self.timers.count)));
        pieces_of(&self.entries).chain(separator).chain(pieces_of(&self.timers.by_key))
    }

    fn assemble(pieces: impl Iterator<Item = Vec<u8>>) -> Result<Self, RestoreError> {
        let KvStore { mut entries, mut timers } = KvStore::default();
        for piece in pieces {
            let mut rest = &piece[..];
            if let [TIMERS, count @ ..] = rest {
                timers.count = restore::<NonZeroU64>(count)?.get();
                continue;
            }
            while !rest.is_empty() {
                let (key, value) = take(&mut rest)?;
                match timers.count {
                    0 => entries.insert(key, value, |_| ()),
                    _ => timers.restore(key, value)?,
                }
            }
        }
        Ok(KvStore { entries, timers })
    }

    fn size(&self) -> u64 {
        self.entries.bytes()
    }

    fn snapshot_interval(&self) -> u64 {
        self.entries.bytes() / 32
    }

    fn footprint(&self) -> u64 {
        self.footprint_by(SharedMap::size)
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        match KvCommand::decode(command) {
            // Programs rely on the refusal of a repeated put to see that the store is full.
            Some(KvCommand::Put { key, value }) => {
                self.entries.get(key).is_none_or(|before| value.len() >= before.len())
            }
            Some(KvCommand::CompareAndSet { key, expected, value }) => {
                self.needs_room((key, value), expected.is_none(), false)
            }
            Some(_) => false,
            None => KvOperation::decode(command).iter().flatten().any(|operation| {
                let KvOperation::Set { key, value, condition, expire } = operation else {
                    return false;
                };
                let may_create = matches!(condition, KvCondition::Always | KvCondition::Absent);
                self.needs_room((key, value), may_create, expire.is_some())
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates commands whose keys and values consist of these bytes. Many keys are equal, and
    /// some values are long.
    fn commands(
        byte: impl Strategy<Value = u8> + Clone + 'static,
    ) -> impl Strategy<Value = KvCommand> {
        // A command has at most three keys and values, so even three long ones fit into it.
        let long =
            (0..MAX_ENTRY / 3 - 9, byte.clone()).prop_map(|(length, byte)| vec![byte; length]);
        let few = proptest::collection::vec(byte, 0..2);
        let any = prop_oneof![20 => few, 1 => long].boxed();
        let bytes = move || any.clone();
        prop_oneof![
            bytes().prop_map(|key| KvCommand::Get { key }),
            (bytes(), bytes()).prop_map(|(key, value)| KvCommand::Put { key, value }),
            bytes().prop_map(|key| KvCommand::Delete { key }),
            (bytes(), proptest::option::of(bytes()), bytes()).prop_map(|(key, expected, value)| {
                KvCommand::CompareAndSet { key, expected, value }
            }),
            (bytes(), proptest::option::of(bytes()), 0u64..4)
                .prop_map(|(prefix, after, limit)| KvCommand::List { prefix, after, limit }),
        ]
    }

    fn ask(store: &mut KvStore, command: &KvCommand) -> KvReply {
        KvReply::decode(&store.apply(&command.encode().unwrap())).unwrap()
    }

    #[test]
    fn the_four_commands() {
        let mut store = KvStore::default();
        let key = || b"k".to_vec();
        let value = |text: &str| Some(text.as_bytes().to_vec());
        let put = KvCommand::Put { key: key(), value: b"1".to_vec() };
        assert_eq!(ask(&mut store, &put), KvReply::Replaced(None));
        assert_eq!(ask(&mut store, &KvCommand::Get { key: key() }), KvReply::Value(value("1")));
        let swap =
            |expected| KvCommand::CompareAndSet { key: key(), expected, value: b"2".to_vec() };
        assert_eq!(ask(&mut store, &swap(None)), KvReply::Differs(value("1")));
        assert_eq!(ask(&mut store, &swap(value("1"))), KvReply::Replaced(value("1")));
        assert_eq!(
            ask(&mut store, &KvCommand::Delete { key: key() }),
            KvReply::Replaced(value("2"))
        );
        assert_eq!(ask(&mut store, &KvCommand::Get { key: key() }), KvReply::Value(None));
    }

    #[test]
    fn only_a_put_that_shrinks_its_value_needs_no_room() {
        let put =
            |length| KvCommand::Put { key: vec![1], value: vec![7; length] }.encode().unwrap();
        let mut store = KvStore::default();
        store.apply(&put(2));
        assert_eq!([1, 2, 3].map(|length| store.may_grow(&put(length))), [false, true, true]);
    }

    #[test]
    fn only_writes_that_create_a_key_may_make_an_empty_store_larger() {
        let grows = |command: &KvCommand| {
            StateMachine::may_grow(&KvStore::default(), &command.encode().unwrap())
        };
        for command in of_sizes(3, 5) {
            let writes = matches!(
                command,
                KvCommand::Put { .. } | KvCommand::CompareAndSet { expected: None, .. }
            );
            assert_eq!(grows(&command), writes, "{command}");
        }
        assert!(!StateMachine::may_grow(&KvStore::default(), b"\xf0"), "no command of the store");
    }

    #[test]
    fn the_longest_entry_can_be_put_and_read_again() {
        let mut store = KvStore::default();
        let value = vec![255; MAX_ENTRY];
        let put = KvCommand::Put { key: Vec::new(), value: value.clone() };
        assert!(put.encode().unwrap().len() <= MAX_COMMAND);
        assert_eq!(ask(&mut store, &put), KvReply::Replaced(None));
        let got = store.apply(&KvCommand::Get { key: Vec::new() }.encode().unwrap());
        assert!(got.len() <= MAX_REPLY);
        assert_eq!(KvReply::decode(&got), Some(KvReply::Value(Some(value))));
        let longer = KvCommand::Put { key: Vec::new(), value: vec![0; MAX_ENTRY + 64] };
        assert!(longer.encode().is_err());
    }

    /// Returns copies of an encoding, each with one byte replaced by the encoding of a false
    /// length.
    fn claims(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        (0..bytes.len()).flat_map(move |at| {
            let (before, after) = (&bytes[..at], &bytes[at + 1..]);
            let near = [0, after.len().saturating_sub(1), after.len(), after.len() + 1];
            let far = [1 << 16, 1 << 32, 1 << 63, u64::MAX - 1, u64::MAX];
            let all = near.map(|near| near as u64).into_iter().chain(far);
            all.map(move |claimed| [before, &encode(&claimed), after].concat())
        })
    }

    /// Commands of every kind, with keys and values of these sizes.
    fn of_sizes(key: usize, value: usize) -> Vec<KvCommand> {
        let (key, value) = (vec![1; key], vec![2; value]);
        let swap = |expected| {
            let (key, value) = (key.clone(), value.clone());
            KvCommand::CompareAndSet { key, expected, value }
        };
        vec![
            KvCommand::Get { key: key.clone() },
            KvCommand::Put { key: key.clone(), value: value.clone() },
            KvCommand::Delete { key: key.clone() },
            swap(None),
            swap(Some(value.clone())),
            KvCommand::List { prefix: key.clone(), after: None, limit: 9 },
            KvCommand::List { prefix: key.clone(), after: Some(value.clone()), limit: u64::MAX },
        ]
    }

    /// A regression test: a ten-byte `Get` with the length of a huge key once crashed every leader.
    #[test]
    fn a_length_that_is_not_true_is_no_command() {
        let mut store = KvStore::default();
        let no_command = encode(&KvReply::NoCommand);
        let poison = [&[0, 0xfd][..], &[0xff; 8]].concat();
        assert_eq!(store.apply(&poison), no_command);
        for command in of_sizes(3, 5).into_iter().chain(of_sizes(0, 300)) {
            let bytes = command.encode().unwrap();
            for bytes in claims(&bytes) {
                let reply = store.apply(&bytes);
                let understood = KvCommand::decode(&bytes).is_some();
                assert_eq!(reply == no_command, !understood, "{bytes:?}");
                assert_eq!(KvCommand::decode_owned(&bytes).is_some(), understood, "{bytes:?}");
            }
        }
        assert!(store.entries.iter().all(|(key, value)| key.len() + value.len() < 1000));
    }

    #[test]
    fn a_length_that_is_not_true_is_no_reply_and_no_snapshot() {
        let value = Some(vec![7; 5]);
        let replies = [
            KvReply::Value(value.clone()),
            KvReply::Replaced(value.clone()),
            KvReply::Differs(value),
            KvReply::NoCommand,
            KvReply::Keys { keys: vec![ByteBuf::from("a"), ByteBuf::from("bc")], more: true },
        ];
        for reply in replies {
            for bytes in claims(&encode(&reply)) {
                let read = KvReply::decode(&bytes);
                assert!(read.is_none_or(|read| encode(&read).len() <= bytes.len()));
            }
        }
        let mut store = KvStore::default();
        of_sizes(3, 5).iter().take(2).for_each(|command| drop(ask(&mut store, command)));
        for bytes in claims(&store.snapshot()) {
            let read = KvStore::restore(&bytes);
            assert!(read.is_err() || read.unwrap().snapshot().len() <= bytes.len());
        }
    }

    /// Tests keys and values whose size is just below, at and just above the limit.
    #[test]
    fn whatever_can_be_put_can_be_read_again() {
        for key in [0, 1, 250, 251, MAX_ENTRY / 2] {
            for less in [0, 1, 2, 250] {
                let value = MAX_ENTRY - key - less;
                let mut store = KvStore::default();
                let [get, put, delete, swap, ..] = &*of_sizes(key, value) else { unreachable!() };
                let there = Some(vec![2; value]);
                assert_eq!(ask(&mut store, put), KvReply::Replaced(None));
                assert_eq!(ask(&mut store, get), KvReply::Value(there.clone()));
                assert_eq!(ask(&mut store, swap), KvReply::Differs(there.clone()));
                assert_eq!(KvStore::restore(&store.snapshot()).as_ref(), Ok(&store));
                assert_eq!(ask(&mut store, delete), KvReply::Replaced(there));
            }
        }
        for more in 1..100 {
            let put = KvCommand::Put { key: Vec::new(), value: vec![0; MAX_ENTRY + more] };
            match put.encode() {
                Ok(bytes) => assert!(bytes.len() <= MAX_COMMAND),
                Err(TooLong(bytes)) => assert!(bytes > MAX_COMMAND),
            }
        }
    }

    proptest! {
        /// A plain `Set` has a short way, which must end where the long one does, also for changed bytes.
        #[test]
        fn a_plain_set_is_a_batch_like_any_other(
            length in prop_oneof![0..9_usize, 249..253_usize],
            (at, byte) in (any::<prop::sample::Index>(), prop_oneof![0..5_u8, 250..=255_u8]),
        ) {
            let (key, value, condition) = (vec![1], vec![7; length], KvCondition::Always);
            let set = |expire| KvOperation::Set { key: key.clone(), value: value.clone(), condition: condition.clone(), expire };
            let mut before = KvStore::default();
            before.apply(&KvOperation::encode(&[set(Some(Duration::from_secs(1)))]).unwrap());
            let whole = KvOperation::encode(&[set(None)]).unwrap();
            prop_assert_eq!(plain_set(&whole), Some((&key[..], &value[..])));
            let mut changed = whole.clone();
            *at.get_mut(&mut changed) = byte;
            for command in [whole, changed].iter().filter(|it| plain_set(it).is_some()) {
                let (mut short, mut long, mut reply) = (before.clone(), before.clone(), Vec::new());
                answer(&KvOperation::decode(command).unwrap(), &mut reply, |it, room| long.operate(it, room));
                prop_assert_eq!((short.apply(command), short), (reply, long));
            }
        }

        /// A write that takes effect may grow exactly if it raises the footprint.
        #[test]
        fn only_what_needs_room_may_grow(
            writes in proptest::collection::vec((0..2_u8, 0..4_usize, 0..4_usize, any::<bool>()), 1..20),
        ) {
            let mut store = KvStore::default();
            for (key, length, condition, expires) in writes {
                // A timer takes as much memory as 290 bytes of the value.
                let (key, value) = (vec![key], vec![7; [0, 1, 290, 291][length]]);
                let (before, equal) = (store.footprint(), KvCondition::Equal(vec![7]));
                let condition =
                    [KvCondition::Always, KvCondition::Absent, KvCondition::Present, equal][condition].clone();
                let expire = expires.then_some(Duration::from_secs(1));
                let command = KvOperation::encode(&[KvOperation::Set { key, value, condition, expire }]);
                let (command, earlier) = (command.unwrap(), store.clone());
                store.apply(&command);
                prop_assert!(store == earlier || earlier.may_grow(&command) == (store.footprint() > before));
            }
        }

        /// A restored store behaves like the original store. Equal stores have equal snapshots,
        /// whatever commands have created them.
        #[test]
        fn a_snapshot_is_the_whole_state(
            before in proptest::collection::vec(commands(0u8..3), 0..20),
            after in proptest::collection::vec(commands(0u8..3), 0..20),
        ) {
            let mut store = KvStore::default();
            before.iter().for_each(|command| drop(ask(&mut store, command)));
            let mut restored = KvStore::restore(&store.snapshot()).unwrap();
            for command in &after {
                prop_assert_eq!(ask(&mut store, command), ask(&mut restored, command));
            }
            prop_assert_eq!(store.snapshot(), restored.snapshot());
            prop_assert_eq!(&store, &restored);
            prop_assert!(store.pieces().eq(restored.pieces()));
            prop_assert_eq!(KvStore::assemble(store.pieces()), Ok(store));
        }

        /// The pieces depend only on the entries, and have about 64 KiB each. A truncated piece is
        /// refused.
        #[test]
        fn a_large_store_is_written_in_pieces(
            sizes in proptest::collection::vec(0..MAX_ENTRY - 8, 1..40),
        ) {
            let (mut store, mut backwards) = (KvStore::default(), KvStore::default());
            let put = |(number, size): (usize, &usize)| KvCommand::Put {
                key: number.to_be_bytes().to_vec(),
                value: vec![7; *size],
            };
            let puts: Vec<KvCommand> = sizes.iter().enumerate().map(put).collect();
            puts.iter().for_each(|put| drop(ask(&mut store, put)));
            puts.iter().rev().for_each(|put| drop(ask(&mut backwards, put)));
            let pieces: Vec<Vec<u8>> = store.pieces().collect();
            prop_assert!(pieces.iter().all(|piece| piece.len() < PIECE + MAX_COMMAND));
            prop_assert!(pieces.iter().rev().skip(1).all(|piece| piece.len() >= PIECE));
            prop_assert!(backwards.pieces().eq(pieces.iter().cloned()));
            prop_assert_eq!(store.size(), sizes.iter().map(|size| *size as u64 + 8).sum::<u64>());
            prop_assert_eq!(KvStore::assemble(pieces.iter().cloned()), Ok(store));
            let mut short = pieces;
            short.last_mut().unwrap().pop();
            prop_assert!(KvStore::assemble(short.into_iter()).is_err());
        }

        /// Whatever their size, the pages together contain every key with the prefix once, and in
        /// order. Every page fits into a reply.
        #[test]
        fn pages_join_into_the_whole_list(
            keys in proptest::collection::btree_set(
                proptest::collection::vec(0u8..3, 0..4).prop_flat_map(|key| {
                    prop_oneof![Just(key.clone()), Just([key, vec![1; MAX_ENTRY / 3]].concat())]
                }),
                0..20,
            ),
            prefix in proptest::collection::vec(0u8..3, 0..2),
            limit in prop_oneof![1u64..5, Just(u64::MAX)],
        ) {
            let mut store = KvStore::default();
            for key in &keys {
                ask(&mut store, &KvCommand::Put { key: key.clone(), value: Vec::new() });
            }
            let (mut listed, mut after) = (Vec::new(), None);
            loop {
                let command = KvCommand::List { prefix: prefix.clone(), after, limit };
                let reply = store.apply(&command.encode().unwrap());
                prop_assert!(reply.len() <= MAX_REPLY);
                let Some(KvReply::Keys { keys, more }) = KvReply::decode(&reply) else {
                    unreachable!()
                };
                prop_assert!(keys.len() as u64 <= limit && (!more || !keys.is_empty()));
                after = keys.last().map(|key| key[prefix.len()..].to_vec());
                listed.extend(keys.into_iter().map(ByteBuf::into_vec));
                if !more {
                    break;
                }
            }
            let expected: Vec<Bytes> =
                keys.into_iter().filter(|key| key.starts_with(&prefix)).collect();
            prop_assert_eq!(listed, expected);
        }

        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let mut store = KvStore::default();
            prop_assert!(KvReply::decode(&store.apply(&bytes)).is_some());
            let _: Result<_, _> = KvStore::restore(&bytes);
        }
    }
}
