//! A page of a tree: some keys in order, with their values, in one buffer.
//!
//! The keys of a page usually begin with the same bytes. For each key, the page keeps the eight
//! bytes after this common prefix as a number. A search compares these numbers, and reads a whole
//! key only where they are equal.

/// The offset of a key in the buffer. Its value follows it.
#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    at: u32,
    key: u32,
    value: u32,
}

#[derive(Clone, Debug, Default)]
pub struct SortedPage {
    /// Invariant: all keys share a prefix of this many bytes.
    prefix: usize,
    /// Each key's [`head`] and offset, in the order of the keys.
    slots: Vec<(u64, Slot)>,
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
    #[inline]
    fn read(self, buffer: &[u8]) -> (&[u8], &[u8]) {
        let both = buffer.get(self.at as usize..self.at as usize + self.size());
        both.and_then(|both| both.split_at_checked(self.key as usize)).unwrap_or_default()
    }

    fn size(self) -> usize {
        self.key as usize + self.value as usize
    }
}

impl SortedPage {
    /// Creates a page from entries in the order of their keys.
    pub fn of<'a>(entries: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone) -> Self {
        let bytes = entries.clone().map(|(key, value)| key.len() + value.len()).sum();
        let mut page = SortedPage { buffer: Vec::with_capacity(bytes), ..SortedPage::default() };
        page.slots = entries.map(|(key, value)| (0, page.write(key, value))).collect();
        page.index();
        page
    }

    fn index(&mut self) {
        self.prefix = common_prefix(self.entry(0).0, self.entry(self.len().saturating_sub(1)).0);
        for (number, slot) in &mut self.slots {
            *number = head(slot.read(&self.buffer).0, self.prefix);
        }
    }

    #[inline]
    fn write(&mut self, key: &[u8], value: &[u8]) -> Slot {
        let slot =
            Slot { at: self.buffer.len() as u32, key: key.len() as u32, value: value.len() as u32 };
        // A buffer that doubles would leave up to half of the store's memory unused.
        if self.buffer.capacity() < self.buffer.len() + slot.size() {
            self.buffer.reserve_exact(slot.size().max(self.buffer.len() / 4));
        }
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        slot
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// The total size of all keys and values, in bytes.
    pub fn bytes(&self) -> usize {
        self.buffer.len() - self.waste
    }

    /// The key and the value at an index; both are empty if the index is out of range.
    #[inline]
    pub fn entry(&self, place: usize) -> (&[u8], &[u8]) {
        self.slots.get(place).map(|(_, slot)| slot.read(&self.buffer)).unwrap_or_default()
    }

    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        self.slots.iter().map(|(_, slot)| slot.read(&self.buffer))
    }

    fn common(&self) -> &[u8] {
        self.entry(0).0.get(..self.prefix).unwrap_or_default()
    }

    /// The index of a key, or the index at which to insert it.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Result<usize, usize> {
        if !key.starts_with(self.common()) {
            return Err(if key < self.common() { 0 } else { self.len() });
        }
        let wanted = head(key, self.prefix);
        let first = self.slots.partition_point(|(head, _)| *head < wanted);
        let later = self.slots.get(first..).unwrap_or_default();
        let (alike, _) =
            later.split_at(later.iter().take_while(|(head, _)| *head == wanted).count());
        let place = alike.binary_search_by_key(&key, |(_, slot)| slot.read(&self.buffer).0);
        place.map(|place| first + place).map_err(|place| first + place)
    }

    /// Inserts a new key at the index that [`find`](Self::find) has returned.
    pub fn insert(&mut self, place: usize, key: &[u8], value: &[u8]) {
        let has_prefix = self.len() > 0 && key.starts_with(self.common());
        let slot = self.write(key, value);
        self.slots.insert(place, (head(key, self.prefix), slot));
        if !has_prefix {
            self.index();
        }
    }

    /// Replaces the value of the key at this index.
    pub fn replace(&mut self, place: usize, key: &[u8], value: &[u8]) {
        let Some((_, slot)) = self.slots.get(place) else { return };
        let start = slot.at as usize + key.len();
        match self.buffer.get_mut(start..start + slot.value as usize) {
            Some(old) if old.len() == value.len() => old.copy_from_slice(value),
            _ => {
                self.remove(place);
                self.insert(place, key, value);
            }
        }
    }

    pub fn remove(&mut self, place: usize) {
        self.waste += self.slots.remove(place).1.size();
        if self.waste > self.bytes() / 4 || self.len() < self.slots.capacity() / 4 {
            *self = SortedPage::of(self.entries());
        }
    }

    /// Removes and returns the entries from this index on.
    pub fn split_off(&mut self, place: usize) -> Self {
        let later = SortedPage::of(self.entries().skip(place));
        *self = SortedPage::of(self.entries().take(place));
        later
    }
}
