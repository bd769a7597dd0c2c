//! Finds the changes of a range of keys in the history, for watchers that are far behind.
//!
//! Thousands of watchers resume at once when a member has failed. If each scanned the history, the work would be their
//! number times its length. Instead, the history is cut into blocks. The first watcher that needs a block scans it and
//! sorts its changes by key. All others only search it. For each change, the index takes eight bytes and at most a
//! copy of its key's beginning. Looking up each key in the store instead would cost several cache misses.
//!
//! It is a cache of one member, and no part of the replicated state. A change never moves to another point, so one index
//! serves all views of the store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::budget::Budget;
use super::keys::{Change, Keys, Point};
use super::span::Span;

/// The number of changes in a block. Sorting them takes about a millisecond.
const BLOCK_LENGTH: u64 = 4096;
/// The most blocks that are kept. With keys of 50 bytes, they take 30 MB.
const MAX_BLOCKS: usize = 128;
/// Up to this many changes are scanned without the index. So watchers that keep up never build it, and the newest block
/// is not sorted again for each change.
const MAX_UNINDEXED: u64 = 256;
/// If a span has more than one in so many changes of a block, a scan is faster than looking up each.
const DENSE: usize = 8;
/// Only so many bytes of each key are indexed. Keys that differ later are candidates for each other's watchers.
const MAX_PREFIX: usize = 128;
/// What a binary search in a block counts, in keys.
const SEARCH_COST: usize = BLOCK_LENGTH.ilog2() as usize;

#[derive(Debug, Default)]
pub struct HistoryIndex {
    /// By the number of the block.
    blocks: Mutex<BTreeMap<u64, Arc<Block>>>,
}

#[derive(Debug)]
struct Block {
    /// The changes that the block had when it was sorted.
    points: Range<Point>,
    /// One for each change, in the order of their prefixes.
    entries: Vec<Entry>,
    /// The beginnings of the keys, each once.
    prefixes: Vec<u8>,
}

#[derive(Debug)]
struct Entry {
    /// The distance of the change from the block's first point.
    offset: u16,
    /// The place of its key's beginning in `prefixes`.
    prefix_start: u32,
    prefix_length: u8,
}

/// The changes in the rest of one block that may be in a span.
#[derive(Debug)]
pub struct Candidates {
    /// Those that the index has found, in ascending order.
    found: Vec<Point>,
    /// The later ones, which must all be examined. They reach to the end of the block.
    unindexed: Range<Point>,
}

impl Candidates {
    pub fn end(&self) -> Point {
        self.unindexed.end
    }

    pub fn changes(self, keys: &Keys) -> impl Iterator<Item = (Point, Change)> {
        let Candidates { found, unindexed } = self;
        let found = found.into_iter().filter_map(|point| Some((point, keys.change_at(point)?)));
        let count = (unindexed.end - unindexed.start) as usize;
        // Even an empty scan would cost a lookup.
        let scanned = (count > 0).then(|| keys.changes(unindexed.start).take(count));
        found.chain(scanned.into_iter().flatten())
    }
}

impl HistoryIndex {
    fn blocks(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Block>>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the candidates from the change at `from` to the end of its block, and counts the work in the budget.
    pub fn candidates(
        &self,
        keys: &Keys,
        span: &Span,
        from: Point,
        budget: &mut Budget,
    ) -> Candidates {
        let number = from / BLOCK_LENGTH;
        let end = keys.end.min((number + 1) * BLOCK_LENGTH);
        let all = Candidates { found: Vec::new(), unindexed: from..end };
        if end - from <= MAX_UNINDEXED {
            return all;
        }
        let block = self.block(keys, keys.first.max(number * BLOCK_LENGTH)..end, budget);
        let entries = block.search(span, budget);
        if entries.len() * DENSE > block.entries.len() {
            return all;
        }
        // The block may be that of an older or a newer view.
        let indexed_end = block.points.end.clamp(from, end);
        let points = entries.iter().map(|entry| block.points.start + u64::from(entry.offset));
        let mut found: Vec<Point> =
            points.filter(|point| (from..indexed_end).contains(point)).collect();
        found.sort_unstable();
        Candidates { found, unindexed: indexed_end..end }
    }

    /// Returns a block that has these changes, except at most [`MAX_UNINDEXED`] at their end.
    fn block(&self, keys: &Keys, points: Range<Point>, budget: &mut Budget) -> Arc<Block> {
        let number = points.start / BLOCK_LENGTH;
        if let Some(block) = self.blocks().get(&number)
            && block.points.start <= points.start
            && block.points.end + MAX_UNINDEXED >= points.end
        {
            return Arc::clone(block);
        }
        // The lock is not held meanwhile: the serving thread must not wait for a worker.
        let block = Arc::new(Block::new(keys, points));
        budget.count_keys(block.entries.len());
        let mut blocks = self.blocks();
        // Watchers move towards the newest blocks.
        if blocks.len() >= MAX_BLOCKS {
            blocks.pop_first();
        }
        blocks.insert(number, Arc::clone(&block));
        block
    }

    /// Frees the blocks whose changes are all before this point.
    pub fn forget_before(&self, point: Point) {
        let mut blocks = self.blocks();
        while let Some(oldest) = blocks.first_entry()
            && oldest.get().points.end <= point
        {
            oldest.remove();
        }
    }
}

fn prefix_of(key: &[u8]) -> &[u8] {
    &key[..key.len().min(MAX_PREFIX)]
}

impl Block {
    fn new(keys: &Keys, points: Range<Point>) -> Self {
        let changes = keys.changes(points.start).take((points.end - points.start) as usize);
        let mut sorted: Vec<(Vec<u8>, u16)> =
            changes.map(|(_, change)| prefix_of(change.key()).to_vec()).zip(0..).collect();
        sorted.sort_unstable();
        let mut entries = Vec::with_capacity(sorted.len());
        let mut prefixes = Vec::new();
        for (prefix, offset) in sorted {
            if !prefixes.ends_with(&prefix) {
                prefixes.extend_from_slice(&prefix);
            }
            let prefix_start = (prefixes.len() - prefix.len()) as u32;
            entries.push(Entry { offset, prefix_start, prefix_length: prefix.len() as u8 });
        }
        prefixes.shrink_to_fit();
        Block { points, entries, prefixes }
    }

    fn prefix(&self, entry: &Entry) -> &[u8] {
        &self.prefixes[entry.prefix_start as usize..][..usize::from(entry.prefix_length)]
    }

    /// Returns the entries whose keys may be in the span.
    fn search(&self, span: &Span, budget: &mut Budget) -> &[Entry] {
        let is_before = |entry: &Entry| self.prefix(entry) < prefix_of(&span.start);
        let is_after = |entry: &Entry| !span.ends_after(self.prefix(entry));
        budget.count_keys(1);
        // A large deletion fills many blocks in the order of its keys, so a span is outside most of them.
        if self.entries.last().is_none_or(is_before) || self.entries.first().is_none_or(is_after) {
            return &[];
        }
        budget.count_keys(SEARCH_COST);
        let rest = &self.entries[self.entries.partition_point(is_before)..];
        &rest[..rest.partition_point(|entry| !is_after(entry))]
    }
}
