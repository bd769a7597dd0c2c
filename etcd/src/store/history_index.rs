//! Finds the changes of a range of keys in the history, for watchers that are far behind.
//!
//! Thousands of watchers resume at once when a member has failed. If each scanned the history, the work would be their
//! number times its length. Instead, the history is cut into blocks. The first watcher that needs a block scans it and
//! sorts its changes by key. All others only search it. The index takes two bytes for each change.
//!
//! It is a cache of one member, and no part of the replicated state. A change never moves to another point, so one index
//! serves all views of the store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::budget::Budget;
use super::keys::{Change, Keys, Point};
use super::span::Span;

/// The number of changes in a block. Sorting them takes about a millisecond.
const BLOCK_LENGTH: u64 = 4096;
/// Up to this many changes are scanned without the index. So watchers that keep up never build it, and the newest block
/// is not sorted again for each change.
const MAX_UNINDEXED: u64 = 256;
/// If a span has more than one in so many changes of a block, a scan is faster than looking up each.
const DENSE: usize = 8;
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
    /// The distance of each change from `points.start`, in the order of their keys.
    by_key: Vec<u16>,
    smallest_key: Bytes,
    largest_key: Bytes,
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

    pub fn changes(self, keys: &Keys) -> impl Iterator<Item = (Point, Change<'_>)> {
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
        let offsets = block.search(keys, span, budget);
        if offsets.len() * DENSE > block.by_key.len() {
            return all;
        }
        let mut found: Vec<Point> = offsets.iter().map(|offset| block.point(*offset)).collect();
        found.retain(|point| *point >= from);
        found.sort_unstable();
        Candidates { found, unindexed: block.points.end..end }
    }

    /// Returns a block that has these changes, except at most [`MAX_UNINDEXED`] at their end, and no others.
    fn block(&self, keys: &Keys, points: Range<Point>, budget: &mut Budget) -> Arc<Block> {
        let number = points.start / BLOCK_LENGTH;
        if let Some(block) = self.blocks().get(&number)
            && block.points.start == points.start
            && (block.points.end..=block.points.end + MAX_UNINDEXED).contains(&points.end)
        {
            return Arc::clone(block);
        }
        // The lock is not held meanwhile: the serving thread must not wait for a worker.
        let block = Arc::new(Block::new(keys, points));
        budget.count_keys(block.by_key.len());
        self.blocks().insert(number, Arc::clone(&block));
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

impl Block {
    fn new(keys: &Keys, points: Range<Point>) -> Self {
        let changes = keys.changes(points.start).take((points.end - points.start) as usize);
        let mut sorted: Vec<(&Bytes, u16)> =
            changes.map(|(_, change)| change.key()).zip(0..).collect();
        sorted.sort_unstable();
        let key_of = |entry: Option<&(&Bytes, u16)>| {
            entry.map_or_else(Bytes::new, |(key, _)| (*key).clone())
        };
        Block {
            points,
            by_key: sorted.iter().map(|(_, offset)| *offset).collect(),
            smallest_key: key_of(sorted.first()),
            largest_key: key_of(sorted.last()),
        }
    }

    fn point(&self, offset: u16) -> Point {
        self.points.start + u64::from(offset)
    }

    /// Returns the part of `by_key` whose keys are in the span.
    fn search(&self, keys: &Keys, span: &Span, budget: &mut Budget) -> &[u16] {
        budget.count_keys(1);
        if self.largest_key < span.start || !span.ends_after(&self.smallest_key) {
            return &[];
        }
        budget.count_keys(SEARCH_COST);
        let key_at = |offset: &u16| keys.change_at(self.point(*offset)).map(Change::key);
        let is_in_span = |offset: &u16| key_at(offset).is_some_and(|key| span.ends_after(key));
        let start = self.by_key.partition_point(|offset| key_at(offset) < Some(&span.start));
        let rest = &self.by_key[start..];
        // Most spans have no change in most blocks, which saves the second search.
        if !rest.first().is_some_and(is_in_span) {
            return &[];
        }
        &rest[..rest.partition_point(is_in_span)]
    }
}
