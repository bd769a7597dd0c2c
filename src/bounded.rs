//! A queue with a bound on the number or the bytes of its items.
//!
//! The owner chooses what happens at the bound: it evicts the oldest items, refuses new ones, or empties the queue
//! before its turn ends. [`BoundedQueue::invariants`] notices an owner that does none of these.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::Deref;

/// A check of the invariants adds up the weights again only in a queue with at most this many items.
const MAX_RECOUNTED: usize = 8;

/// Says how much of a queue's bound an item takes. The weight of an item must not change while it is in a queue.
pub trait Measure<T> {
    fn weight(item: &T) -> usize;

    /// Adds up the weights of these items, unless that takes too long for each turn.
    fn recount(items: &VecDeque<T>) -> Option<usize> {
        (items.len() <= MAX_RECOUNTED).then(|| items.iter().map(Self::weight).sum())
    }
}

/// Bounds the number of items.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Count;

impl<T> Measure<T> for Count {
    fn weight(_: &T) -> usize {
        1
    }

    fn recount(items: &VecDeque<T>) -> Option<usize> {
        Some(items.len())
    }
}

/// The oldest item comes first. The queue can be read as a `VecDeque`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BoundedQueue<T, M = Count> {
    items: VecDeque<T>,
    /// Invariant: this is the total weight of the items.
    weight: usize,
    max_weight: usize,
    measure: PhantomData<M>,
}

impl<T, M> Deref for BoundedQueue<T, M> {
    type Target = VecDeque<T>;

    fn deref(&self) -> &VecDeque<T> {
        &self.items
    }
}

impl<T, M: Measure<T>> BoundedQueue<T, M> {
    pub fn new(max_weight: usize) -> Self {
        BoundedQueue { items: VecDeque::new(), weight: 0, max_weight, measure: PhantomData }
    }

    pub fn is_overfull(&self) -> bool {
        self.weight > self.max_weight
    }

    /// Appends an item, and drops the oldest items that no longer fit.
    pub fn push_evicting(&mut self, item: T) {
        self.push_overfilling(item);
        while self.is_overfull() && self.pop_if(|_| true).is_some() {}
    }

    /// Appends an item if it fits, and drops it otherwise.
    pub fn push_if_room(&mut self, item: T) {
        if self.weight + M::weight(&item) <= self.max_weight {
            self.push_overfilling(item);
        }
    }

    /// Appends an item even if it does not fit. The owner must take items out before its turn ends.
    #[inline]
    pub fn push_overfilling(&mut self, item: T) {
        self.weight += M::weight(&item);
        self.items.push_back(item);
    }

    /// Removes the oldest item if it is due.
    #[inline]
    pub fn pop_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        let item = self.items.pop_front_if(|item| is_due(item))?;
        self.weight -= M::weight(&item);
        Some(item)
    }

    pub fn clear(&mut self) {
        self.weight = 0;
        self.items.clear();
    }

    /// Fails with these words if the items exceed the bound. It takes constant time, so it can follow each turn. A
    /// wrong weight stays wrong, and shows as soon as the queue is short.
    pub fn invariants(&self, words: &'static str) -> Result<(), &'static str> {
        if M::recount(&self.items).is_some_and(|weight| weight != self.weight) {
            return Err("a bounded queue has miscounted its items");
        }
        if self.is_overfull() { Err(words) } else { Ok(()) }
    }
}

impl<T> BoundedQueue<T, Count> {
    /// Removes the oldest item that equals this one.
    #[inline]
    pub fn remove(&mut self, item: &T)
    where
        T: PartialEq,
    {
        if let Some(index) = self.items.iter().position(|other| other == item) {
            self.items.remove(index);
            self.weight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Length;

    impl Measure<&str> for Length {
        fn weight(item: &&str) -> usize {
            item.len()
        }
    }

    #[test]
    fn a_full_queue_evicts_or_refuses_and_an_overfull_one_is_reported() {
        let mut queue = BoundedQueue::<&str, Length>::new(5);
        for item in ["a", "bb", "cc", "ddd"] {
            queue.push_evicting(item);
        }
        queue.push_if_room("e");
        assert_eq!(*queue, ["cc", "ddd"]);
        assert_eq!(queue.invariants("too long"), Ok(()));

        queue.push_overfilling("f");
        assert_eq!(queue.invariants("too long"), Err("too long"));
        assert_eq!(queue.pop_if(|_| true), Some("cc"));
        queue.push_if_room("g");
        assert_eq!(queue.iter().copied().collect::<String>(), "dddfg");
        assert_eq!(queue.invariants("too long"), Ok(()));
    }
}
