//! Estimates the memory that values of a user's types take, so that a search can stop before memory runs out.

use std::fmt::{self, Debug, Write};
use std::hash::{BuildHasher, Hash, Hasher};

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};

/// A table that numbers its values.
pub type Index<T> = IndexSet<T, FxBuildHasher>;

/// What a table needs for each entry besides the entry: its index, and room to grow.
pub const ENTRY: usize = 32;

/// The most distinct values that may have one hash. A table compares a new value with each of them.
pub const MOST_ALIKE: usize = 4096;

/// Weighs the values that enter tables.
#[derive(Debug, Default)]
pub struct Scale {
    pub bytes: usize,
    alike: FxHashMap<u64, usize>,
    /// True once more than [`MOST_ALIKE`] values have had the same hash.
    pub is_crowded: bool,
}

impl Scale {
    /// Returns the number of a value in its table. What a new value owns on the heap is estimated from the bytes that
    /// it hashes, or from its text: Stateright's own collections hash only eight bytes for each element.
    pub fn number<T: Debug + Eq + Hash>(&mut self, table: &mut Index<T>, value: T) -> u32 {
        let (number, is_new) = table.insert_full(value);
        if is_new {
            let (value, mut hashed, mut text) = (&table[number], Length(0), Length(0));
            value.hash(&mut hashed);
            let _ = write!(text, "{value:?}");
            self.bytes += 2 * ENTRY + size_of::<T>() + (2 * hashed.0).max(text.0 / 2);
            let alike = self.alike.entry(FxBuildHasher.hash_one(value)).or_default();
            *alike += 1;
            self.is_crowded |= *alike > MOST_ALIKE;
        }
        number as u32
    }

    /// Returns the number of a list of numbers in its table.
    pub fn list(&mut self, table: &mut Index<Box<[u32]>>, list: Vec<u32>) -> u32 {
        let bytes = 2 * ENTRY + size_of_val(&*list);
        let (number, is_new) = table.insert_full(list.into());
        self.bytes += if is_new { bytes } else { 0 };
        number as u32
    }
}

struct Length(usize);

impl Hasher for Length {
    fn finish(&self) -> u64 {
        self.0 as u64
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

impl Write for Length {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 += text.len();
        Ok(())
    }
}
