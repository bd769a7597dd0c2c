//! Packs states into machine words, and stores the set of visited states.
//!
//! A machine word has a bit field for each actor's local configuration. The encoding is exact: two different states
//! never have the same word.

use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::engine::local_states::{LocalStateId, State};

pub trait Word: Copy + Ord + Hash + Send + Sync + std::fmt::Debug {
    /// The number of bits of the word that can be used. One bit of the word stays unused, so that no state has the same
    /// word as [`Word::NONE`].
    const BITS: u32;
    /// A special word that never represents a state.
    const NONE: Self;
    const ZERO: Self;
    /// Shifts `value` left by `shift` bits, and returns the XOR of the word and the shifted value.
    fn flip(self, shift: u32, value: LocalStateId) -> Self;
    /// Reads `width` bits of the word, starting at bit `shift`.
    fn get(self, shift: u32, width: u32) -> LocalStateId;
    fn mix(self) -> u64;
}

/// An odd multiplier whose multiples are spread evenly (Knuth, TAOCP 3, 6.4).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

fn mix(word: u64) -> u64 {
    let once = word.wrapping_mul(SPREAD);
    (once ^ (once >> 32)).wrapping_mul(SPREAD)
}

impl Word for u64 {
    const BITS: u32 = 63;
    const NONE: u64 = u64::MAX;
    const ZERO: u64 = 0;

    fn flip(self, shift: u32, value: LocalStateId) -> u64 {
        self ^ (u64::from(value) << shift)
    }

    fn get(self, shift: u32, width: u32) -> LocalStateId {
        ((self >> shift) & ((1 << width) - 1)) as LocalStateId
    }

    fn mix(self) -> u64 {
        mix(self)
    }
}

impl Word for u128 {
    const BITS: u32 = 127;
    const NONE: u128 = u128::MAX;
    const ZERO: u128 = 0;

    fn flip(self, shift: u32, value: LocalStateId) -> u128 {
        self ^ (u128::from(value) << shift)
    }

    fn get(self, shift: u32, width: u32) -> LocalStateId {
        ((self >> shift) & ((1 << width) - 1)) as LocalStateId
    }

    fn mix(self) -> u64 {
        mix(mix(self as u64) ^ (self >> 64) as u64)
    }
}

/// The layout of a machine word, with a bit field for each actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// For each actor, the shift and the width of the actor's field.
    fields: Vec<(u32, u32)>,
}

impl Layout {
    /// Creates a layout for actors with these numbers of local configurations. Each field has room for at least twice
    /// the given number of local configurations.
    pub fn new(local_states: impl Iterator<Item = usize>) -> Self {
        let mut shift = 0;
        let field = |count: usize| {
            let width = count.bit_width() + 1;
            shift += width;
            (shift - width, width)
        };
        Layout { fields: local_states.map(field).collect() }
    }

    pub fn bits(&self) -> u32 {
        self.fields.last().map_or(0, |(shift, width)| shift + width)
    }

    pub fn holds(&self, local_states: impl Iterator<Item = usize>) -> bool {
        self.fields.iter().zip(local_states).all(|((_, width), count)| count <= 1 << width)
    }

    pub fn pack<W: Word>(&self, state: &[LocalStateId]) -> W {
        let fields = self.fields.iter().zip(state);
        fields.fold(W::ZERO, |word, ((shift, _), id)| word.flip(*shift, *id))
    }

    pub fn unpack<W: Word>(&self, word: W, state: &mut Vec<LocalStateId>) {
        state.clear();
        state.extend(self.fields.iter().map(|(shift, width)| word.get(*shift, *width)));
    }

    pub fn state<W: Word>(&self, word: W) -> State {
        self.fields.iter().map(|(shift, width)| word.get(*shift, *width)).collect()
    }

    /// Returns the machine word of the state in which one actor's local configuration has changed from `old` to `new`.
    pub fn replace<W: Word>(
        &self,
        word: W,
        actor: usize,
        old: LocalStateId,
        new: LocalStateId,
    ) -> W {
        word.flip(self.fields[actor].0, old ^ new)
    }
}

/// The number of parts into which the state set is split, given as an exponent of two.
const PARTS: u32 = 7;

/// Each thread gathers this number of states for a part of the state set, and then adds them to this part together.
const BATCH: usize = 256;

/// The set of visited states. The set is split into parts, so that threads seldom contend for a lock.
pub(super) struct Store<W> {
    parts: Vec<Mutex<Part<W>>>,
}

/// One part of the state set, as an open-addressing hash table.
struct Part<W> {
    slots: Vec<W>,
    count: usize,
    /// The states that the search has added, but not expanded yet.
    fresh: Vec<W>,
}

/// States that a thread has gathered, but has not added to the state set yet.
pub(super) struct Batches<W> {
    parts: Vec<Vec<W>>,
}

impl<W: Word> Store<W> {
    pub(super) fn new() -> Self {
        let part = || Part { slots: Vec::new(), count: 0, fresh: Vec::new() };
        Store { parts: (0..1 << PARTS).map(|_| Mutex::new(part())).collect() }
    }

    fn part(&self, number: usize) -> MutexGuard<'_, Part<W>> {
        self.parts[number].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a state to the set. The state may first wait in a batch, until the next flush.
    pub(super) fn add(&self, word: W, batches: &mut Batches<W>) {
        let number = (word.mix() >> (64 - PARTS)) as usize;
        let batch = &mut batches.parts[number];
        batch.push(word);
        if batch.len() >= BATCH {
            self.hand_over(number, batch);
        }
    }

    fn hand_over(&self, number: usize, batch: &mut Vec<W>) {
        let mut part = self.part(number);
        batch.drain(..).for_each(|word| part.add(word));
    }

    pub(super) fn flush(&self, batches: &mut Batches<W>) {
        for (number, batch) in batches.parts.iter_mut().enumerate() {
            self.hand_over(number, batch);
        }
    }

    pub(super) fn take_fresh(&self) -> Vec<Vec<W>> {
        let take = |number| {
            let mut fresh = std::mem::take(&mut self.part(number).fresh);
            fresh.shrink_to_fit();
            fresh
        };
        (0..self.parts.len()).map(take).filter(|fresh: &Vec<W>| !fresh.is_empty()).collect()
    }

    pub(super) fn len(&self) -> usize {
        (0..self.parts.len()).map(|number| self.part(number).count).sum()
    }
}

impl<W> Batches<W> {
    pub(super) fn new() -> Self {
        Batches { parts: (0..1 << PARTS).map(|_| Vec::with_capacity(BATCH)).collect() }
    }
}

impl<W: Word> Part<W> {
    fn add(&mut self, word: W) {
        if self.count * 8 >= self.slots.len() * 7 {
            self.grow();
        }
        if self.insert(word) {
            self.count += 1;
            self.fresh.push(word);
        }
    }

    fn insert(&mut self, word: W) -> bool {
        let mut slot = (((word.mix() & 0xffff_ffff) * self.slots.len() as u64) >> 32) as usize;
        loop {
            let there = self.slots[slot];
            if there == W::NONE {
                self.slots[slot] = word;
                return true;
            }
            if there == word {
                return false;
            }
            slot += 1;
            if slot == self.slots.len() {
                slot = 0;
            }
        }
    }

    /// Enlarges the hash table by half.
    fn grow(&mut self) {
        let size = (self.slots.len() * 3 / 2).max(64);
        let old = std::mem::replace(&mut self.slots, vec![W::NONE; size]);
        for word in old.into_iter().filter(|word| *word != W::NONE) {
            self.insert(word);
        }
    }
}
