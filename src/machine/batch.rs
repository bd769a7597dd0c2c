//! Batches: commands of the key-value store with several operations, conditions and expiry.
//!
//! A batch is [`MARK`] followed by its operations, and its reply is the same number of results.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use synod_base::codec::fields::Reader;
use synod_base::codec::{self, LENGTH};
use synod_paxos::limits::{MAX_COMMAND, MAX_REPLY};

use super::append;
use super::kv::{Bytes, KvStore, MAX_ENTRY, MAX_KEY, TooLong};

/// No [`KvCommand`](crate::kv::KvCommand) begins like this. Old logs may hold any bytes, which must not become commands.
pub const MARK: &[u8] = b"\xffkv2";

/// The index of [`KvOperation::Set`] in its enum, and the bytes after its value if it has no condition and no expiry.
pub const SET: u8 = 3;
pub const ALWAYS_FOR_EVER: [u8; 2] = [0, 0];

/// The reply to a batch with one write that has taken effect.
pub(super) const CHANGED: [u8; 2] = [3, 1];

/// The maximum number of operations in a batch.
pub const MAX_BATCH: usize = 1024;

/// The maximum size of a result without keys and values, in bytes.
const SMALL: usize = 16;

/// One operation of a batch. The store performs all operations of a batch in order, and nothing in between.
///
/// ```
/// use std::time::Duration;
/// # mod synod { pub use synod_machine::{batch::*, kv::*}; pub use synod_paxos::StateMachine; }
/// use synod::{KvCondition, KvOperation, KvResult, KvStore, StateMachine};
///
/// let (key, value) = (b"lock".to_vec(), b"mine".to_vec());
/// let expire = Some(Duration::from_secs(30));
/// let lock = KvOperation::Set { key, value, condition: KvCondition::Absent, expire };
/// let reply = KvStore::default().apply(&KvOperation::encode(&[lock.clone(), lock])?);
/// assert_eq!(KvResult::decode(&reply), Some(vec![KvResult::Changed(true), KvResult::Changed(false)]));
/// # Ok::<(), synod::TooLong>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KvOperation {
    /// Reads the value of this key.
    Get(#[serde(with = "serde_bytes")] Bytes),
    /// Reads when this key expires.
    Expiry(#[serde(with = "serde_bytes")] Bytes),
    /// Reads a page of entries, in the order of their keys.
    List {
        /// The prefix of the keys.
        #[serde(with = "serde_bytes")]
        prefix: Bytes,
        /// The last key of the previous page, without the prefix.
        #[serde(with = "serde_bytes")]
        after: Option<Bytes>,
        /// The maximum number of entries.
        limit: u64,
        /// If false, all values of the page are empty.
        values: bool,
    },
    /// Sets the value of a key, and replaces its expiry. Unlike [`KvCommand::Put`](crate::kv::KvCommand::Put), it does not
    /// return the old value, which makes it faster for long values.
    Set {
        /// The key to write.
        #[serde(with = "serde_bytes")]
        key: Bytes,
        /// The new value.
        #[serde(with = "serde_bytes")]
        value: Bytes,
        /// What the key must have now.
        condition: KvCondition,
        /// The time after which the key is deleted.
        expire: Option<Duration>,
    },
    /// Deletes a key.
    Delete {
        /// The key to delete.
        #[serde(with = "serde_bytes")]
        key: Bytes,
        /// What the key must have now.
        condition: KvCondition,
    },
    /// From a primary: starts the timers with numbers below `timers`.
    #[doc(hidden)]
    Start { timers: u64, time: u64 },
    /// From a primary: deletes a key if its timer has run out.
    #[doc(hidden)]
    Expire {
        #[serde(with = "serde_bytes")]
        key: Bytes,
        time: u64,
    },
}

/// What a key must have for a write to take effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KvCondition {
    /// Any value, or none.
    Always,
    /// No value.
    Absent,
    /// Any value.
    Present,
    /// This value.
    Equal(#[serde(with = "serde_bytes")] Bytes),
}

/// The result of one [`KvOperation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KvResult {
    /// The value; `None` if the key is absent.
    Value(#[serde(with = "serde_bytes")] Option<Bytes>),
    /// The expiry; `None` if the key is absent.
    Expiry(Option<KvExpiry>),
    /// A page of keys with their values, and whether more follow.
    Entries(Vec<(ByteBuf, ByteBuf)>, bool),
    /// Whether a write has taken effect.
    Changed(bool),
    /// What was read does not fit into the reply, which has at most 32 KiB. Or a key is too long to expire.
    TooLong,
}

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvExpiry {
    /// The key stays.
    Never,
    /// After this time. The primary has not started the timer yet.
    After(Duration),
    /// At this time since 1970, by the clock of the timers. That is the primary's clock, without the steps and the
    /// outages of the cluster while keys had timers.
    At(Duration),
}

fn decode_all<T: DeserializeOwned>(mut bytes: &[u8]) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !bytes.is_empty() && all.len() < MAX_BATCH {
        all.push(codec::take(&mut bytes).ok()?);
    }
    bytes.is_empty().then_some(all)
}

/// The key and the value of a batch that only sets them, without a copy. This is a put whose reply lacks the old value.
#[inline]
pub(super) fn plain_set(command: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut from = Reader(command.strip_prefix(MARK)?);
    from.variant(SET)?;
    let entry = (from.bytes()?, from.bytes()?);
    (from.0 == ALWAYS_FOR_EVER && command.len() <= MAX_COMMAND).then_some(entry)
}

impl KvOperation {
    /// Encodes a batch of at most [`MAX_BATCH`] operations and 32 KiB.
    pub fn encode(batch: &[Self]) -> Result<Bytes, TooLong> {
        let mut builder = BatchBuilder::default();
        builder.push(batch).map(|()| builder.bytes)
    }

    /// Decodes a batch; `None` for all other commands.
    pub fn decode(command: &[u8]) -> Option<Vec<Self>> {
        decode_all(command.strip_prefix(MARK).filter(|_| command.len() <= MAX_COMMAND)?)
    }

    /// Whether the operation changes nothing.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Expiry(_) | Self::List { .. })
    }
}

impl KvResult {
    /// Decodes the reply to a batch; `None` if the cluster does not know batches.
    pub fn decode(reply: &[u8]) -> Option<Vec<Self>> {
        decode_all(reply)
    }
}

/// A batch that is being filled.
#[derive(Debug)]
pub struct BatchBuilder {
    pub bytes: Bytes,
    pub operations: usize,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        BatchBuilder { bytes: MARK.to_vec(), operations: 0 }
    }
}

impl BatchBuilder {
    /// Adds all of these operations, or none.
    pub fn push(&mut self, more: &[KvOperation]) -> Result<(), TooLong> {
        let before = self.bytes.len();
        more.iter().for_each(|operation| append(operation, &mut self.bytes));
        let after = self.bytes.len();
        let has_long_key =
            more.iter().any(|it| matches!(it, KvOperation::Set { key, .. } if key.len() > MAX_KEY));
        if has_long_key || after > MAX_COMMAND || self.operations + more.len() > MAX_BATCH {
            self.bytes.truncate(before);
            return Err(TooLong(after));
        }
        self.operations += more.len();
        Ok(())
    }
}

/// Writes the reply to a batch. `perform` also gets the number of bytes that its result may have.
pub(super) fn answer(
    batch: &[KvOperation],
    reply: &mut Bytes,
    mut perform: impl FnMut(&KvOperation, usize) -> KvResult,
) {
    for (later, operation) in (0..batch.len()).rev().zip(batch) {
        let (before, end) = (reply.len(), MAX_REPLY - later * SMALL);
        append(&perform(operation, end.saturating_sub(before)), reply);
        if reply.len() > end {
            reply.truncate(before);
            append(&KvResult::TooLong, reply);
        }
    }
}

impl KvStore {
    pub(super) fn read(&self, operation: &KvOperation, room: usize) -> KvResult {
        match operation {
            KvOperation::Get(key) => match self.entries.get(key) {
                Some(value) if value.len() > room => KvResult::TooLong,
                value => KvResult::Value(value.map(Bytes::from)),
            },
            KvOperation::Expiry(key) => {
                KvResult::Expiry(self.entries.get(key).map(|_| self.timers.get(key)))
            }
            KvOperation::List { prefix, after, limit, values } => {
                let shown = |value: &[u8]| ByteBuf::from(if *values { value } else { &[] });
                let size = |key: &[u8], value: &[u8]| {
                    key.len() + usize::from(*values) * value.len() + LENGTH
                };
                let (page, more) = self.page(
                    (prefix, after.as_deref()),
                    (*limit, room.saturating_sub(SMALL)),
                    size,
                );
                if page.first().is_some_and(|(key, value)| size(key, value) > room + LENGTH) {
                    return KvResult::TooLong;
                }
                KvResult::Entries(
                    page.into_iter()
                        .map(|(key, value)| (ByteBuf::from(key), shown(value)))
                        .collect(),
                    more,
                )
            }
            _ => KvResult::Changed(false),
        }
    }

    pub(super) fn operate(&mut self, operation: &KvOperation, room: usize) -> KvResult {
        KvResult::Changed(match operation {
            // The key must also fit into the command that deletes it.
            KvOperation::Set { key, expire: Some(_), .. } if key.len() > MAX_ENTRY => {
                return KvResult::TooLong;
            }
            KvOperation::Set { key, value, condition, expire } if self.meets(key, condition) => {
                self.insert(key, value, |_| ());
                expire.iter().for_each(|after| self.timers.set(key, *after));
                true
            }
            KvOperation::Delete { key, condition } => {
                self.meets(key, condition) && self.remove(key)
            }
            KvOperation::Start { timers, time } => self.timers.start(*timers, *time),
            KvOperation::Expire { key, time } => {
                self.timers.has_run_out(key, *time) && self.remove(key)
            }
            _ => return self.read(operation, room),
        })
    }

    fn meets(&self, key: &[u8], condition: &KvCondition) -> bool {
        match condition {
            KvCondition::Always => true,
            KvCondition::Absent => self.entries.get(key).is_none(),
            KvCondition::Present => self.entries.get(key).is_some(),
            KvCondition::Equal(value) => self.entries.get(key) == Some(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use synod_paxos::StateMachine;

    use super::*;

    fn set(key: &[u8], value: &[u8]) -> KvOperation {
        let (condition, expire) = (KvCondition::Always, Some(Duration::MAX));
        KvOperation::Set { key: key.into(), value: value.into(), condition, expire }
    }

    fn list(values: bool) -> KvOperation {
        KvOperation::List { prefix: Vec::new(), after: None, limit: u64::MAX, values }
    }

    #[test]
    fn any_listing_can_go_on_after_the_longest_key() {
        let key = vec![7; MAX_KEY];
        let (prefix, after) = (key[..300].to_vec(), Some(key[300..].to_vec()));
        let next = KvOperation::List { prefix, after, limit: u64::MAX, values: false };
        assert_eq!(KvOperation::encode(&[next]).map(|it| it.len()), Ok(MAX_COMMAND));
    }

    #[test]
    fn a_page_that_cannot_fit_is_not_copied() {
        let (mut store, mut reply) = (KvStore::default(), Vec::new());
        store.apply(&KvOperation::encode(&[set(b"k", &[7; 30_000])]).unwrap());
        let pages = KvOperation::encode(&vec![list(true); MAX_BATCH]).unwrap();
        let allocated = allocation_counter::measure(|| assert!(store.query(&pages, &mut reply)));
        assert!(allocated.bytes_total < 2 << 20, "{allocated:?}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn a_damaged_batch_gets_one_result_for_each_operation_or_changes_nothing(
            damage in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![0..7_u8, 250..=255_u8]), 0..4),
        ) {
            let delete = KvOperation::Delete { key: b"b".into(), condition: KvCondition::Equal(b"2".into()) };
            let (start, expire) = (KvOperation::Start { timers: 2, time: 1 }, KvOperation::Expire { key: b"a".into(), time: u64::MAX });
            let batch = [set(b"a", b"1"), set(b"b", b"2"), start, list(false), KvOperation::Expiry(b"a".into()), delete, expire];
            let (mut bytes, mut store) = (KvOperation::encode(&batch).unwrap(), KvStore::default());
            damage.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes[MARK.len()..]) = *byte);
            let reply = store.apply(&bytes);
            match KvOperation::decode(&bytes) {
                Some(batch) => prop_assert_eq!(KvResult::decode(&reply).map(|it| it.len()), Some(batch.len())),
                None => prop_assert_eq!(&store, &KvStore::default()),
            }
            prop_assert_eq!(KvStore::restore(&store.snapshot()), Ok(store));
        }
    }
}
