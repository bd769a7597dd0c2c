//! Large deletions that have taken effect, but are not carried out in the maps of [`Keys`](super::keys::Keys) yet.
//!
//! Moving a million keys from one map to the others takes a second, in which the member could apply nothing else. So a
//! large deletion only lists its keys. They stay in the map of live keys, where the list **hides** them from readers.
//! Later commands **settle** them, a batch at a time: they do the work that the deletion has put off.
//!
//! No reply, event, snapshot or digest shows how much is settled. So members may differ in that, and a member that
//! restores a snapshot, or runs a version that never defers a deletion, still has the same state as the others.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;

use super::keys::{Change, Point};
use super::span::Span;

#[derive(Clone, Debug)]
pub struct Deletion {
    /// Sorted. The key at index `i` is deleted by the change at `first + i`.
    keys: Arc<Vec<Bytes>>,
    first: Point,
    revision: i64,
    /// The number of keys, from the first on, that are settled.
    settled: usize,
    /// The indices of later keys that are hidden no more, because they have been written again.
    rewritten: OrdSet<usize>,
}

/// One key of a deletion, which the caller must now carry out.
pub struct Unsettled {
    pub key: Bytes,
    pub point: Point,
    pub revision: i64,
    /// False if the key has left the map of live keys already.
    pub is_hidden: bool,
}

impl Deletion {
    pub fn new(keys: Vec<Bytes>, first: Point, revision: i64) -> Self {
        Deletion { keys: Arc::new(keys), first, revision, settled: 0, rewritten: OrdSet::new() }
    }

    fn unsettled(&self) -> &[Bytes] {
        &self.keys[self.settled..]
    }

    /// Returns the number of keys that are not settled.
    pub fn remaining(&self) -> usize {
        self.unsettled().len()
    }

    /// Returns the number of keys in the span that are not settled.
    pub fn remaining_in(&self, span: &Span) -> usize {
        let start = self.unsettled().partition_point(|key| *key < span.start);
        self.unsettled()[start..].partition_point(|key| span.ends_after(key))
    }

    /// Returns the point of the first change that is not settled.
    pub fn next_point(&self) -> Point {
        self.first + self.settled as u64
    }

    /// Returns the change at this point, if it belongs to this deletion.
    pub fn change_at(&self, point: Point) -> Option<Change<'_>> {
        let key = self.keys.get(point.checked_sub(self.first)? as usize)?;
        Some(Change::Deferred { key, revision: self.revision })
    }

    /// Returns the point at which the key was deleted, if this deletion hides it.
    pub fn point_of(&self, key: &Bytes) -> Option<Point> {
        let keys = self.unsettled();
        if key < keys.first()? || key > keys.last()? {
            return None;
        }
        self.point_if_hidden(self.settled + keys.binary_search(key).ok()?)
    }

    fn point_if_hidden(&self, index: usize) -> Option<Point> {
        if self.rewritten.contains(&index) { None } else { Some(self.first + index as u64) }
    }

    /// Stops hiding a key that is about to be written. Returns the point at which it was deleted, if it was hidden.
    pub fn release(&mut self, key: &Bytes) -> Option<Point> {
        let point = self.point_of(key)?;
        self.rewritten.insert((point - self.first) as usize);
        Some(point)
    }

    /// Takes the first key that is not settled.
    pub fn pop(&mut self) -> Option<Unsettled> {
        let key = self.unsettled().first()?.clone();
        let point = self.next_point();
        let is_hidden = self.rewritten.remove(&self.settled).is_none();
        self.settled += 1;
        Some(Unsettled { key, point, revision: self.revision, is_hidden })
    }
}

/// Finds the hidden keys among ascending keys. It merges the lists of all deletions, so a scan needs no search for
/// each key.
pub struct HiddenKeys<'a> {
    deletions: &'a [Deletion],
    /// For each deletion: its next key, the deletion's index, and the key's index.
    heads: BinaryHeap<Reverse<(&'a Bytes, usize, usize)>>,
}

impl<'a> HiddenKeys<'a> {
    pub fn new(deletions: &'a [Deletion]) -> Self {
        let mut heads = BinaryHeap::new();
        for (number, deletion) in deletions.iter().enumerate() {
            if let Some(key) = deletion.unsettled().first() {
                heads.push(Reverse((key, number, deletion.settled)));
            }
        }
        HiddenKeys { deletions, heads }
    }

    /// Returns the point at which the key was deleted, if it is hidden. Each call must have a greater key than the last.
    pub fn point_of(&mut self, key: &Bytes) -> Option<Point> {
        loop {
            let mut head = self.heads.peek_mut()?;
            let Reverse((listed, number, index)) = *head;
            let deletion = &self.deletions[number];
            let order = listed.cmp(key);
            if order.is_gt() {
                return None;
            }
            let next = if order.is_eq() {
                index + 1
            } else {
                index + deletion.keys[index..].partition_point(|listed| listed < key)
            };
            match deletion.keys.get(next) {
                Some(listed) => *head = Reverse((listed, number, next)),
                None => drop(PeekMut::pop(head)),
            }
            if order.is_eq()
                && let Some(point) = deletion.point_if_hidden(index)
            {
                return Some(point);
            }
        }
    }
}
