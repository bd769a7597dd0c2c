//! An ordered map for keys that usually come and go in order, such as those of open requests.
//!
//! Adding a new highest key and removing the lowest key take constant time, and do not allocate. Other changes move up
//! to half of the entries, so the map suits a few thousand entries.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueMap<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for QueueMap<K, V> {
    fn default() -> Self {
        QueueMap(VecDeque::new())
    }
}

impl<K: Ord, V> QueueMap<K, V> {
    #[inline(always)]
    fn place(&self, key: &K) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some((first, _)), _) if first == key => Ok(0),
            (_, Some((last, _))) if last >= key => self.search(key),
            _ => Err(self.0.len()),
        }
    }

    #[inline(never)]
    fn search(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(self.place(key).ok()?).map(|(_, value)| value)
    }

    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(self.place(key).ok()?).map(|(_, value)| value)
    }

    /// Returns the previous value of the key, if any.
    #[inline]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.place(&key) {
            Ok(place) => return Some(std::mem::replace(&mut self.0.get_mut(place)?.1, value)),
            Err(place) if place == self.0.len() => self.0.push_back((key, value)),
            Err(place) => self.0.insert(place, (key, value)),
        }
        None
    }

    #[inline]
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let removed = match self.place(key).ok()? {
            0 => self.0.pop_front(),
            place => self.0.remove(place),
        };
        removed.map(|(_, value)| value)
    }

    /// Removes the entry with the lowest key if this key is below `bound`.
    #[inline]
    pub fn pop_below(&mut self, bound: &K) -> Option<V> {
        self.0.pop_front_if(|(key, _)| *key < *bound).map(|(_, value)| value)
    }

    pub fn first_key(&self) -> Option<&K> {
        self.0.front().map(|(key, _)| key)
    }

    pub fn last_key(&self) -> Option<&K> {
        self.0.back().map(|(key, _)| key)
    }

    /// The lowest key that is not below `bound`.
    #[inline]
    pub fn key_from(&self, bound: &K) -> Option<&K> {
        let later =
            || self.0.get(self.place(bound).unwrap_or_else(|place| place)).map(|(key, _)| key);
        self.first_key().filter(|first| *first >= bound).or_else(later)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_queue_map_is_an_ordered_map_whatever_the_order_of_its_keys() {
        let (mut queue, mut map) = (QueueMap::default(), BTreeMap::new());
        for step in 0..5000_u32 {
            let [.., kind, key] =
                step.wrapping_mul(0x9e37_79b9).to_le_bytes().map(|byte| byte % 12);
            match kind {
                0..5 => assert_eq!(queue.insert(key, step), map.insert(key, step)),
                5..10 => assert_eq!(queue.remove(&key), map.remove(&key)),
                _ => {
                    let first = map.first_entry().filter(|first| *first.key() < key);
                    assert_eq!(queue.pop_below(&key), first.map(|first| first.remove()));
                }
            }
            assert!(queue.iter().eq(&map) && queue.get(&kind) == map.get(&kind));
            assert_eq!(queue.key_from(&kind), map.range(kind..).next().map(|(key, _)| key));
        }
    }
}
