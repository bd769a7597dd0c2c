//! A page of a tree: some keys in order, with their short values, in one buffer.
//!
//! The keys of a page usually begin with the same bytes. For each key, the page keeps the eight
//! bytes after this common prefix as a number. A search compares these numbers, and reads a whole
//! key only where they are equal.

use std::sync::Arc;

/// A value of at least this many bytes has memory of its own, which copies of the page share.
const LONG: usize = 256;

#[derive(Clone, Debug)]
struct Slot {
    /// The offset of the key in the buffer, and its length.
    at: u32,
    key: u32,
    value: Value,
}

#[derive(Clone, Debug)]
enum Value {
    /// The value has this length, and follows its key in the buffer.
    Short(u32),
    Long(Arc<[u8]>),
}

#[derive(Clone, Debug, Default)]
pub struct SortedPage {
    /// Invariant: all keys share a prefix of this many bytes, and the buffer begins with it.
    prefix: usize,
    /// The entries, in the order of their keys.
    slots: Vec<Slot>,
    /// The [`head`] of each slot's key. They stand apart, so that a search reads few lines of the processor's cache.
    heads: Vec<u64>,
    buffer: Vec<u8>,
    /// The number of bytes in the buffer that belong to no entry any more.
    waste: usize,
}

/// The eight bytes of a key after a prefix, padded with zeros. A lower head means a lower key.
#[inline]
fn head(key: &[u8], prefix: usize) -> u64 {
    let rest = key.get(prefix..).unwrap_or_default();
    match (rest.first_chunk(), key.last_chunk()) {
        (Some(first), _) => u64::from_be_bytes(*first),
        (None, Some(last)) => u64::from_be_bytes(*last).unbounded_shl(64 - 8 * rest.len() as u32),
        (None, None) => u64::from_be_bytes(std::array::from_fn(|at| *rest.get(at).unwrap_or(&0))),
    }
}

pub fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

impl Slot {
    /// The number of the entry's bytes in the buffer.
    #[inline]
    fn size(&self) -> usize {
        self.key as usize + if let Value::Short(length) = self.value { length as usize } else { 0 }
    }

    #[inline]
    fn bytes<'a>(&self, buffer: &'a [u8]) -> &'a [u8] {
        buffer.get(self.at as usize..self.at as usize + self.size()).unwrap_or_default()
    }

    #[inline]
    fn read<'a>(&'a self, buffer: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        let (key, short) =
            self.bytes(buffer).split_at_checked(self.key as usize).unwrap_or_default();
        (key, if let Value::Long(long) = &self.value { long } else { short })
    }
}

impl SortedPage {
    /// Creates a page without waste from some entries of another page.
    fn of(mut slots: Vec<Slot>, old: &[u8]) -> Self {
        let mut buffer = Vec::with_capacity(slots.iter().map(Slot::size).sum());
        for slot in &mut slots {
            let bytes = slot.bytes(old);
            slot.at = buffer.len() as u32;
            buffer.extend_from_slice(bytes);
        }
        slots.shrink_to_fit();
        let mut page = SortedPage { slots, buffer, ..SortedPage::default() };
        page.index(common_prefix(page.entry(0).0, page.entry(page.len().saturating_sub(1)).0));
        page
    }

    fn index(&mut self, prefix: usize) {
        self.prefix = prefix;
        self.heads = self.entries().map(|(key, _)| head(key, prefix)).collect();
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// The total size of all keys and short values, in bytes.
    pub fn bytes(&self) -> usize {
        self.buffer.len() - self.waste
    }

    /// The key and the value at an index; both are empty if the index is out of range.
    #[inline]
    pub fn entry(&self, place: usize) -> (&[u8], &[u8]) {
        self.slots.get(place).map(|slot| slot.read(&self.buffer)).unwrap_or_default()
    }

    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.slots.iter().map(|slot| slot.read(&self.buffer))
    }

    #[inline]
    fn common(&self) -> &[u8] {
        self.buffer.get(..self.prefix).unwrap_or_default()
    }

    /// The index of a key, or the index at which to insert it.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Result<usize, usize> {
        if !key.starts_with(self.common()) {
            return Err(if key < self.common() { 0 } else { self.len() });
        }
        let wanted = head(key, self.prefix);
        let first = self.heads.partition_point(|head| *head < wanted);
        if self.heads.get(first) != Some(&wanted) {
            return Err(first);
        }
        match self.slots.get(first) {
            // The prefix and the head are the whole key.
            Some(slot) if slot.key as usize == key.len() && key.len() <= self.prefix + 8 => {
                Ok(first)
            }
            _ => self.find_among_equal_heads(key, wanted, first),
        }
    }

    fn find_among_equal_heads(&self, key: &[u8], head: u64, first: usize) -> Result<usize, usize> {
        let count = self.heads.iter().skip(first).take_while(|other| **other == head).count();
        let alike = self.slots.get(first..first + count).unwrap_or_default();
        let place = alike.binary_search_by_key(&key, |slot| slot.read(&self.buffer).0);
        place.map(|place| first + place).map_err(|place| first + place)
    }

    /// Inserts a new key at the index that [`find`](Self::find) has returned.
    pub fn insert(&mut self, place: usize, key: &[u8], value: &[u8]) {
        if self.buffer.is_empty() && self.slots.is_empty() {
            self.prefix = key.len();
        } else if !key.starts_with(self.common()) {
            self.index(common_prefix(key, self.common()));
        }
        let (short, value) = match value.len() {
            length @ ..LONG => (value, Value::Short(length as u32)),
            _ => (&[][..], Value::Long(value.into())),
        };
        let slot = Slot { at: self.buffer.len() as u32, key: key.len() as u32, value };
        // A buffer that doubles would leave up to half of the store's memory unused.
        if self.buffer.capacity() < self.buffer.len() + slot.size() {
            self.buffer.reserve_exact(slot.size().max(self.buffer.len() / 2));
        }
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(short);
        self.slots.insert(place, slot);
        self.heads.insert(place, head(key, self.prefix));
    }

    /// Replaces the value of the key at this index.
    #[inline]
    pub fn replace(&mut self, place: usize, key: &[u8], value: &[u8]) {
        let Some(slot) = self.slots.get_mut(place) else { return };
        let start = slot.at as usize + key.len();
        match (&mut slot.value, self.buffer.get_mut(start..start + value.len())) {
            (Value::Short(length), Some(old)) if *length as usize == value.len() => {
                old.copy_from_slice(value)
            }
            (Value::Long(old), _) if value.len() >= LONG => *old = value.into(),
            _ => {
                self.remove(place);
                self.insert(place, key, value);
            }
        }
    }

    pub fn remove(&mut self, place: usize) {
        self.heads.remove(place);
        self.waste += self.slots.remove(place).size();
        if self.waste > self.bytes() / 4 || self.len() < self.slots.capacity() / 4 {
            self.compact();
        }
    }

    fn compact(&mut self) {
        *self = SortedPage::of(std::mem::take(&mut self.slots), &self.buffer);
    }

    /// Removes and returns the entries from this index on.
    pub fn split_off(&mut self, place: usize) -> Self {
        let later = SortedPage::of(self.slots.split_off(place), &self.buffer);
        self.compact();
        later
    }
}
