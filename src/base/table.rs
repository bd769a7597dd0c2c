//! A hash table that never exposes its hash order.
//!
//! The protocol must be deterministic, and looks up a client several times for each command. A table behaves exactly
//! like a `BTreeMap`, but finds a key faster, and sorts its entries whenever somebody lists them. Its hashes are keyed,
//! because clients choose their own names.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize, Serializer};

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Table<K: Hash + Ord, V>(HashMap<K, V, ahash::RandomState>);

impl<K: Hash + Ord, V> Table<K, V> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key)
    }

    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)
    }

    #[inline]
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        self.0.entry(key)
    }

    #[inline]
    pub fn insert(&mut self, key: K, value: V) {
        self.0.insert(key, value);
    }

    #[inline]
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key)
    }

    /// The sum of a number over all values, without the cost of sorting them.
    pub fn sum(&self, number: fn(&V) -> usize) -> usize {
        self.0.values().map(number).sum()
    }

    /// All entries, in the order of their keys.
    pub fn sorted(&self) -> std::vec::IntoIter<(&K, &V)> {
        let mut entries: Vec<_> = self.0.iter().collect();
        entries.sort_unstable_by_key(|(key, _)| *key);
        entries.into_iter()
    }
}

impl<K: Hash + Ord, V> Default for Table<K, V> {
    fn default() -> Self {
        Table(HashMap::default())
    }
}

impl<K: Hash + Ord, V: Ord> Ord for Table<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sorted().cmp(other.sorted())
    }
}

impl<K: Hash + Ord, V: Ord> PartialOrd for Table<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K: Hash + Ord, V: Hash> Hash for Table<K, V> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.sorted().as_slice().hash(hasher);
    }
}

impl<K: Hash + Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.sorted()).finish()
    }
}

impl<K: Hash + Ord + Serialize, V: Serialize> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.sorted())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::hash::BuildHasher;

    use super::*;
    use crate::codec;

    /// Stored snapshots and recordings contain the encoding and the hash of a `BTreeMap`.
    #[test]
    fn a_table_cannot_be_told_from_an_ordered_map() {
        let map: BTreeMap<u64, u64> = (0..999).map(|n| (n * 7919 % 1009, n)).collect();
        let bytes = codec::to_vec(&map, usize::MAX).unwrap();
        let table: Table<u64, u64> = codec::decode(&bytes, usize::MAX).unwrap();
        assert_eq!(codec::to_vec(&table, usize::MAX).unwrap(), bytes);
        assert_eq!(format!("{table:?}"), format!("{map:?}"));
        let hasher = rustc_hash::FxBuildHasher;
        assert_eq!(hasher.hash_one(&table), hasher.hash_one(&map));
    }
}
