//! A map from instances to decrees, which stores whole [blocks](super::block).

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use super::block::Block;
use super::message::{Decree, DecreeRef, Instance};

/// All instances.
pub const ALL: Range<Instance> = Instance(0)..Instance(u64::MAX);

/// Maps instances to a decree and a tag, such as a ballot. A span is a block with the instance of
/// its first decree, and one tag for all its decrees.
///
/// Two maps are equal if they have the same entries, however these are divided into spans. The model
/// checker relies on this equality, so what an actor does must not depend on the division.
#[derive(Clone, Default)]
pub struct Spans<T = ()> {
    /// Invariant: the spans are in order, no block is empty, and no two spans overlap. Nearly all changes and questions
    /// are at one of the ends.
    spans: VecDeque<(Instance, T, Block)>,
    len: usize,
    size: usize,
}

/// The instances of a block that begins at `first`.
pub fn span(first: Instance, block: &Block) -> Range<Instance> {
    first..first.plus(block.len() as u64)
}

/// The indexes of these instances in a block that begins at `first`.
pub fn places(first: Instance, instances: &Range<Instance>) -> Range<usize> {
    let place = |at: Instance| at.0.saturating_sub(first.0).try_into().unwrap_or(usize::MAX);
    place(instances.start)..place(instances.end)
}

impl<T: Copy> Spans<T> {
    /// The number of instances with a decree.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The sum of the [sizes](Decree::size) of all decrees.
    pub fn size(&self) -> usize {
        self.size
    }

    pub fn blocks(&self) -> usize {
        self.spans.len()
    }

    pub fn first(&self) -> Option<Instance> {
        self.spans.front().map(|(first, ..)| *first)
    }

    /// The instance after the last decree.
    pub fn end(&self) -> Option<Instance> {
        self.spans.back().map(|(first, _, block)| span(*first, block).end)
    }

    /// The indexes of the spans that contain any of these instances.
    #[inline]
    fn indexes(&self, Range { start, end }: Range<Instance>) -> Range<usize> {
        let count = self.spans.len();
        match self.spans.back() {
            _ if start >= end => 0..0,
            None => 0..0,
            Some((first, _, block)) if start >= span(*first, block).end => count..count,
            Some((first, ..)) if start >= *first => count - 1..count,
            Some((last, ..)) => {
                let from = self.spans.partition_point(|(at, _, it)| span(*at, it).end <= start);
                from..if end > *last { count } else { self.spans.partition_point(|it| it.0 < end) }
            }
        }
    }

    /// The spans that contain any of these instances, in order.
    #[inline]
    fn touching(
        &self,
        instances: Range<Instance>,
    ) -> impl DoubleEndedIterator<Item = &(Instance, T, Block)> {
        self.spans.range(self.indexes(instances))
    }

    /// The parts of all spans that are within these instances, in order.
    pub fn spans(
        &self,
        within: Range<Instance>,
    ) -> impl DoubleEndedIterator<Item = (Instance, T, Block)> {
        self.touching(within.clone()).map(move |(first, tag, block)| {
            (within.start.max(*first), *tag, block.slice(places(*first, &within)))
        })
    }

    /// The tags within these instances, each with the instances of its span, in order.
    pub fn tags(&self, within: Range<Instance>) -> impl Iterator<Item = (T, Range<Instance>)> {
        self.touching(within.clone()).map(move |(first, tag, block)| {
            (*tag, within.start.max(*first)..within.end.min(span(*first, block).end))
        })
    }

    /// The entries within these instances, in order.
    pub fn entries(
        &self,
        within: Range<Instance>,
    ) -> impl Iterator<Item = (Instance, T, DecreeRef<'_>)> {
        self.touching(within.clone()).flat_map(move |(first, tag, block)| {
            let decrees = within.start.max(*first).number(block.range(places(*first, &within)));
            decrees.map(|(instance, decree)| (instance, *tag, decree))
        })
    }

    pub fn get(&self, instance: Instance) -> Option<(T, DecreeRef<'_>)> {
        let (first, tag, block) = self.touching(instance..instance.next()).next()?;
        Some((*tag, block.range(places(*first, &(instance..instance.next()))).next()?))
    }

    /// The longest ranges without decrees within these instances, in order.
    pub fn gaps(&self, within: Range<Instance>) -> impl Iterator<Item = Range<Instance>> {
        let Range { start: mut from, end } = within;
        let taken = self.touching(within).map(|(first, _, block)| span(*first, block));
        let between = taken
            .chain([end..end])
            .map(move |taken| std::mem::replace(&mut from, taken.end)..taken.start);
        between.filter(|gap| !gap.is_empty())
    }

    /// The first instance without a decree, searching from this instance on.
    pub fn first_missing(&self, from: Instance) -> Instance {
        self.gaps(from..ALL.end).next().map_or(ALL.end, |gap| gap.start)
    }

    /// The instance of the entry that has `count` entries before it.
    pub fn nth(&self, mut count: usize) -> Option<Instance> {
        for (first, _, block) in &self.spans {
            match count.checked_sub(block.len()) {
                Some(left) => count = left,
                None => return Some(first.plus(count as u64)),
            }
        }
        None
    }

    /// Adds a span, which replaces the entries of its instances.
    pub fn insert(&mut self, first: Instance, tag: T, block: &Block) {
        let is_next = self.end() <= Some(first);
        let index = if is_next { self.spans.len() } else { self.cut(span(first, block)) };
        self.add(index, (first, tag, block.slice(places(first, &ALL))));
    }

    /// Returns the index after the new span. An empty one is left out.
    fn add(&mut self, index: usize, span: (Instance, T, Block)) -> usize {
        if span.2.is_empty() {
            return index;
        }
        self.len += span.2.len();
        self.size += span.2.size();
        if index == self.spans.len() {
            self.spans.push_back(span)
        } else {
            self.spans.insert(index, span)
        }
        index + 1
    }

    pub fn remove(&mut self, instances: Range<Instance>) {
        match self.spans.front() {
            None => {}
            Some((first, _, block)) if span(*first, block) == instances => self.pop_first(),
            Some(_) => _ = self.cut(instances),
        }
    }

    /// Removes the entries of these instances, and returns the index at which they were.
    fn cut(&mut self, instances: Range<Instance>) -> usize {
        let indexes = self.indexes(instances.clone());
        let mut index = indexes.start;
        let mut before = None;
        let mut after = None;
        if indexes.is_empty() {
            return index;
        }
        for (first, tag, block) in self.spans.drain(indexes) {
            self.len -= block.len();
            self.size -= block.size();
            let removed = places(first, &instances);
            if removed.start > 0 {
                before = Some((first, tag, block.slice(0..removed.start)));
            }
            if removed.end < block.len() {
                after = Some((instances.end, tag, block.slice(removed.end..usize::MAX)));
            }
        }
        if let Some(before) = before {
            index = self.add(index, before);
        }
        if let Some(after) = after {
            self.add(index, after);
        }
        if self.spans.capacity() > 4 * self.spans.len().max(64) {
            self.spans.shrink_to(2 * self.spans.len());
        }
        index
    }

    /// Removes the first span.
    pub fn pop_first(&mut self) {
        if let Some((.., block)) = self.spans.pop_front() {
            self.len -= block.len();
            self.size -= block.size();
        }
    }

    /// Copies the first decrees within these instances into one block. The block ends once it has
    /// `bytes` bytes, but it has at least one decree if there is any.
    pub fn page(&self, within: Range<Instance>, bytes: usize) -> Block {
        let mut parts = Vec::new();
        let mut size = 0;
        for (.., decrees) in self.spans(within) {
            if size >= bytes.max(1) {
                break;
            }
            let part = decrees.up_to(bytes.saturating_sub(size));
            size += part.size();
            parts.push(part);
        }
        Block::concat(&parts)
    }

    pub fn tags_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.spans.iter_mut().map(|(_, tag, _)| tag)
    }
}

impl<T: Copy + PartialEq> PartialEq for Spans<T> {
    fn eq(&self, other: &Self) -> bool {
        self.spans == other.spans
            || self.len == other.len && self.entries(ALL).eq(other.entries(ALL))
    }
}

impl<T: Copy + Eq> Eq for Spans<T> {}

impl<T: Copy + Hash> Hash for Spans<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.len.hash(hasher);
        for (first, tag, block) in &self.spans {
            for entry in first.number(block.iter()) {
                (entry, tag).hash(hasher);
            }
        }
    }
}

impl<T: Copy + fmt::Debug> fmt::Debug for Spans<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries =
            self.entries(ALL).map(|(at, tag, decree)| (at, (tag, Decree::copy_of(decree))));
        f.debug_map().entries(entries).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::hash::BuildHasher;

    use proptest::prelude::*;
    use rustc_hash::FxBuildHasher;

    use super::*;
    use crate::block::tests::decrees;

    proptest! {
        /// The second range of instances reaches the last possible one, which never has a decree.
        #[test]
        fn spans_are_a_map_of_single_decrees(
            base in prop_oneof![Just(Instance(0)), Just(Instance(u64::MAX - 24))],
            steps in prop::collection::vec((0..24_u64, 0..4_u8, decrees()), 0..12),
            (from, until) in (0..24_u64, 0..32_u64),
        ) {
            let (mut spans, mut map) = (Spans::default(), BTreeMap::new());
            for (first, tag, decrees) in steps {
                let (first, block) = (base.plus(first), Block::from_iter(decrees.clone()));
                if tag == 0 {
                    spans.remove(span(first, &block));
                    map.retain(|at, _| !span(first, &block).contains(at));
                } else {
                    spans.insert(first, tag, &block);
                    map.extend(first.number(decrees).map(|(at, decree)| (at, (tag, decree))));
                    map.remove(&ALL.end);
                }
            }
            let within = base.plus(from)..base.plus(until);
            let entries = map.iter().map(|(at, (tag, decree))| (*at, *tag, decree.view()));
            prop_assert!(spans.entries(within.clone()).eq(entries.filter(|it| within.contains(&it.0))));
            prop_assert_eq!(spans.get(within.start), map.get(&within.start).map(|it| (it.0, it.1.view())));
            prop_assert_eq!(spans.nth(from as usize), map.keys().nth(from as usize).copied());
            let missing = (within.start.0..within.end.0).filter(|at| !map.contains_key(&Instance(*at)));
            prop_assert!(spans.gaps(within).flat_map(|gap| gap.start.0..gap.end.0).eq(missing));

            let mut singly = Spans::default();
            map.into_iter().for_each(|(at, (tag, it))| singly.insert(at, tag, &Block::from_iter([it])));
            let summary = |it: &Spans<u8>| (it.len(), it.size(), it.first(), it.end(), FxBuildHasher.hash_one(it));
            prop_assert_eq!(summary(&spans), summary(&singly));
            prop_assert_eq!(spans, singly);
        }
    }
}
