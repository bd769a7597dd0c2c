//! An ordered map on disk, whose recent changes are in memory.
//!
//! A table has three layers: the **recent** changes, the **frozen** ones that are being committed, and the last commit. A
//! clone shares all three, and later changes do not affect it.
//!
//! redb checks no checksum when it reads, so each stored value begins with the CRC-32 of its key and itself. A key may
//! also be missed because it is damaged, or because a page above it is. So a search checks the entries on both sides of
//! its result.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use redb::{
    AccessGuard, ReadOnlyTable, ReadableTable, TableDefinition, Value as _, WriteTransaction,
};

use super::{Commit, Damaged};
use crate::Error;

/// The memory that a change takes beyond its key and value, in bytes.
const OVERHEAD: usize = 160;

/// The key of a table. redb must sort its stored form in the same order.
pub trait Key: Ord + Clone + Send + Sync + 'static {
    type Stored: redb::Key + Send + Sync + 'static;

    fn to_stored(&self) -> StoredKey<'_, Self>;
    fn from_stored(stored: StoredKey<'_, Self>) -> Self;
}

pub type StoredKey<'a, K> = <<K as Key>::Stored as redb::Value>::SelfType<'a>;

macro_rules! keys_of_numbers {
    ($($key:ty),*) => {$(
        impl Key for $key {
            type Stored = $key;

            fn to_stored(&self) -> $key {
                *self
            }

            fn from_stored(stored: $key) -> $key {
                stored
            }
        }
    )*};
}

keys_of_numbers!(u8, u32, i64, u64);

impl Key for Bytes {
    type Stored = &'static [u8];

    fn to_stored(&self) -> &[u8] {
        self
    }

    fn from_stored(stored: &[u8]) -> Bytes {
        Bytes::copy_from_slice(stored)
    }
}

impl<A: Key, B: Key> Key for (A, B) {
    type Stored = (A::Stored, B::Stored);

    fn to_stored(&self) -> StoredKey<'_, Self> {
        (self.0.to_stored(), self.1.to_stored())
    }

    fn from_stored((a, b): StoredKey<'_, Self>) -> Self {
        (A::from_stored(a), B::from_stored(b))
    }
}

pub trait Value: prost::Message + Default + Clone + 'static {}

impl<V: prost::Message + Default + Clone + 'static> Value for V {}

/// `None` stands for a removal.
type Layer<K, V> = OrdMap<K, Option<V>>;

#[derive(Clone)]
pub struct Table<K: Key, V> {
    name: &'static str,
    recent: Layer<K, V>,
    recent_bytes: usize,
    frozen: Layer<K, V>,
    /// `None` before the first commit of a new store.
    stored: Option<Arc<Stored<K>>>,
}

/// A table as a commit has left it.
struct Stored<K: Key> {
    table: ReadOnlyTable<K::Stored, &'static [u8]>,
    /// The greatest key. Many searches are for later ones.
    last: Option<K>,
    commit: Arc<Commit>,
}

impl<K: Key, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl<K: Key, V: Value> Table<K, V> {
    pub fn new(name: &'static str) -> Self {
        Table { name, recent: Layer::new(), recent_bytes: 0, frozen: Layer::new(), stored: None }
    }

    pub fn get(&self, key: &K) -> Option<V> {
        match self.recent.get(key).or_else(|| self.frozen.get(key)) {
            Some(value) => value.clone(),
            None => self.stored_from(key)?.get(key),
        }
    }

    /// Returns the value of a key to which another entry refers. So the store is damaged if it is missing.
    pub fn referred(&self, key: &K) -> V {
        self.get(key).unwrap_or_else(|| self.damaged())
    }

    pub fn damaged(&self) -> ! {
        let stored = self.stored.as_ref().expect("what is in memory is whole");
        stored.commit.failure.raise(&Damaged.into())
    }

    /// Returns the entries from `start` up to, but without, `end`.
    pub fn range(&self, start: K, end: Option<K>) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        let stored = self.stored_from(&start).map(|stored| stored.range(&start, end.clone()));
        let stored = stored.into_iter().flatten().map(|(key, value)| (key, Some(value)));
        let bounds = (Included(start), end.map_or(Unbounded, Excluded));
        let [recent, frozen] = [&self.recent, &self.frozen].map(|layer| {
            layer.range(bounds.clone()).map(|(key, value)| (key.clone(), value.clone()))
        });
        merge(recent, merge(frozen, stored)).filter_map(|(key, value)| Some((key, value?)))
    }

    /// Returns the last commit, unless all its keys are before this one.
    fn stored_from(&self, key: &K) -> Option<&Stored<K>> {
        self.stored.as_deref().filter(|stored| stored.last.as_ref().is_some_and(|last| key <= last))
    }

    pub fn insert(&mut self, key: K, value: V) {
        self.recent_bytes += value.encoded_len();
        self.set(key, Some(value));
    }

    pub fn remove(&mut self, key: K) {
        self.set(key, None);
    }

    fn set(&mut self, key: K, value: Option<V>) {
        self.recent_bytes += OVERHEAD + K::Stored::as_bytes(&key.to_stored()).as_ref().len();
        self.recent.insert(key, value);
    }

    fn definition(&self) -> TableDefinition<'static, K::Stored, &'static [u8]> {
        TableDefinition::new(self.name)
    }
}

/// Merges two sorted sequences. If both have a key, the entry of `newer` counts.
fn merge<K: Ord, V>(
    newer: impl Iterator<Item = (K, V)>,
    older: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, V)> {
    let (mut newer, mut older) = (newer.peekable(), older.peekable());
    std::iter::from_fn(move || {
        let order = match (newer.peek(), older.peek()) {
            (Some((new, _)), Some((old, _))) => new.cmp(old),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order.is_eq() {
            older.next();
        }
        if order.is_gt() { older.next() } else { newer.next() }
    })
}

fn checksum<K: Key>(key: &StoredKey<'_, K>, value: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new_with_initial(1);
    hasher.update(K::Stored::as_bytes(key).as_ref());
    hasher.update(value);
    hasher.finalize().to_le_bytes()
}

/// Returns the value without its checksum.
fn checked<'a, K: Key>(key: &StoredKey<'_, K>, stored: &'a [u8]) -> Result<&'a [u8], Damaged> {
    let (sum, value) = stored.split_first_chunk().ok_or(Damaged)?;
    if *sum == checksum::<K>(key, value) { Ok(value) } else { Err(Damaged) }
}

type Entry<'a, K> = (AccessGuard<'a, <K as Key>::Stored>, AccessGuard<'a, &'static [u8]>);

fn checked_key<K: Key>((key, value): Entry<'_, K>) -> Result<K, Damaged> {
    checked::<K>(&key.value(), value.value())?;
    Ok(K::from_stored(key.value()))
}

fn decode<K: Key, V: Value>(key: &StoredKey<'_, K>, stored: &[u8]) -> Result<V, Damaged> {
    V::decode(checked::<K>(key, stored)?).map_err(|_| Damaged)
}

impl<K: Key> Stored<K> {
    fn get<V: Value>(&self, key: &K) -> Option<V> {
        self.commit.failure.guard(|| match self.table.get(key.to_stored())? {
            Some(value) => Ok(Some(decode::<K, V>(&key.to_stored(), value.value())?)),
            None => self.seek(key).map(|_| None),
        })
    }

    /// Returns a cursor before the first entry from `start` on.
    fn seek(&self, start: &K) -> Result<redb::Cursor<'_, K::Stored, &'static [u8]>, Error> {
        let mut cursor = self.table.lower_bound(Included(start.to_stored()))?;
        let before = cursor.peek_prev()?.map(checked_key::<K>).transpose()?;
        // The table has a key from `start` on.
        let after = checked_key::<K>(cursor.peek_next()?.ok_or(Damaged)?)?;
        if before.is_none_or(|before| before < *start) && *start <= after {
            Ok(cursor)
        } else {
            Err(Damaged.into())
        }
    }

    fn range<V: Value>(
        &self,
        start: &K,
        end: Option<K>,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        let failure = &self.commit.failure;
        let mut cursor = failure.guard(|| self.seek(start));
        let next = move || {
            failure.guard(|| {
                let Some((key, value)) = cursor.next()? else { return Ok(None) };
                let value = decode::<K, V>(&key.value(), value.value())?;
                let key = K::from_stored(key.value());
                Ok(end.as_ref().is_none_or(|end| key < *end).then_some((key, value)))
            })
        };
        std::iter::from_fn(next).fuse()
    }
}

/// What a commit needs of a table of any type.
pub trait AnyTable {
    /// The memory that the recent changes take.
    fn recent_bytes(&self) -> usize;

    /// Sets the recent changes aside for a commit. None may be frozen yet.
    fn freeze(&mut self);

    fn write_frozen(&self, transaction: &WriteTransaction) -> Result<(), Error>;

    /// Goes on from a commit that has the frozen changes.
    fn rebase(&mut self, commit: &Arc<Commit>) -> Result<(), Error>;

    /// Copies the last commit into another database.
    fn copy_stored(&self, transaction: &WriteTransaction) -> Result<(), Error>;
}

impl<K: Key, V: Value> AnyTable for Table<K, V> {
    fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    fn freeze(&mut self) {
        assert!(self.frozen.is_empty(), "one commit runs at a time");
        self.frozen = std::mem::take(&mut self.recent);
        self.recent_bytes = 0;
    }

    fn write_frozen(&self, transaction: &WriteTransaction) -> Result<(), Error> {
        let mut table = transaction.open_table(self.definition())?;
        let mut buffer = Vec::new();
        let mut changes = self.frozen.iter().peekable();
        while let Some((key, value)) = changes.next_if(|(key, _)| self.stored_from(key).is_some()) {
            match value {
                Some(value) => table.insert(key.to_stored(), encode(key, value, &mut buffer))?,
                None => table.remove(key.to_stored())?,
            };
        }
        // A cursor appends faster, and fills its pages.
        let mut end = table.upper_bound_mut(Unbounded::<StoredKey<'_, K>>)?;
        for (key, value) in changes {
            if let Some(value) = value {
                end.insert_before(key.to_stored(), encode(key, value, &mut buffer))?;
            }
        }
        Ok(end.close()?)
    }

    fn rebase(&mut self, commit: &Arc<Commit>) -> Result<(), Error> {
        let table = commit.transaction.open_table(self.definition())?;
        let last = table.last()?.map(checked_key).transpose()?;
        self.stored = Some(Arc::new(Stored { table, last, commit: Arc::clone(commit) }));
        self.frozen = Layer::new();
        Ok(())
    }

    fn copy_stored(&self, transaction: &WriteTransaction) -> Result<(), Error> {
        let mut table = transaction.open_table(self.definition())?;
        let Some(stored) = &self.stored else { return Ok(()) };
        let failure = &stored.commit.failure;
        let mut entries = failure.guard(|| Ok(stored.table.iter()?));
        let mut end = table.upper_bound_mut(Unbounded::<StoredKey<'_, K>>)?;
        let mut next = || -> Result<_, Error> {
            let Some((key, value)) = entries.next().transpose()? else { return Ok(None) };
            checked::<K>(&key.value(), value.value())?;
            Ok(Some((key, value)))
        };
        while let Some((key, value)) = failure.guard(&mut next) {
            end.insert_before(key.value(), value.value())?;
        }
        Ok(end.close()?)
    }
}

fn encode<'a, K: Key>(key: &K, value: &impl Value, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    buffer.extend([0; 4]);
    value.encode(buffer).expect("a vector grows");
    let (sum, value) = buffer.split_at_mut(4);
    sum.copy_from_slice(&checksum::<K>(&key.to_stored(), value));
    buffer
}
