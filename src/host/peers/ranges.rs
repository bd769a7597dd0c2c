//! A set of instances, as a bounded number of ranges.

use std::ops::Range;

use synod_paxos::Instance;

/// Invariant: the ranges are in order, and no two touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ranges(Vec<Range<Instance>>);

impl Ranges {
    /// Adds a range. If there are then more than `max`, the first is forgotten.
    pub fn insert(&mut self, new: Range<Instance>, max: usize) {
        if let Some(last) = self.0.last_mut()
            && last.end == new.start
        {
            last.end = last.end.max(new.end);
            return;
        }
        let first = self.0.partition_point(|range| range.end < new.start);
        let after = self.0.partition_point(|range| range.start <= new.end).max(first);
        let join = |all: Range<Instance>, range: Range<Instance>| {
            all.start.min(range.start)..all.end.max(range.end)
        };
        let joined = self.0.drain(first..after).fold(new, join);
        self.0.insert(first, joined);
        if self.0.len() > max {
            self.0.remove(0);
        }
    }

    /// Returns the first range that ends after this instance.
    pub fn next(&self, from: Instance) -> Option<&Range<Instance>> {
        self.0.iter().find(|range| from < range.end)
    }

    /// Returns the parts of these instances that are not in the set.
    pub fn gaps(&self, within: Range<Instance>) -> Vec<Range<Instance>> {
        let mut gaps = Vec::new();
        let mut from = within.start;
        for range in &self.0 {
            gaps.push(from..range.start.min(within.end));
            from = from.max(range.end);
        }
        gaps.push(from..within.end);
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_gaps_are_the_instances_that_were_not_inserted(
            inserted in prop::collection::vec((0..30_u64, 1..5_u64), 0..10),
            from in 0..40_u64,
            until in 0..40_u64,
        ) {
            let mut ranges = Ranges::default();
            for (first, count) in &inserted {
                ranges.insert(Instance(*first)..Instance(first + count), usize::MAX);
            }
            prop_assert!(ranges.0.array_windows().all(|[one, next]| one.end < next.start));
            let is_missing = |at: &u64| inserted.iter().all(|(first, count)| !(*first..first + count).contains(at));
            let gaps = ranges.gaps(Instance(from)..Instance(until));
            prop_assert!(gaps.into_iter().flat_map(|gap| gap.start.0..gap.end.0).eq((from..until).filter(is_missing)));
        }
    }
}
