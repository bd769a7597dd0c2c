//! Bounded queues that several senders share, and that no sender can fill.
//!
//! A sender may hold no more than is still free (the dynamic threshold of Choudhury and Hahne). So one sender gets half
//! of a queue, two get a third each, and there is room for the next.

use std::collections::BTreeMap;
use std::hash::Hash;

use ahash::AHashMap;
use synod_paxos::{Invariants, holds};

/// A sender with fewer items than this may use any free place, so that a short queue is not wasted.
const FEW: usize = 8;

/// A number of items, and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub items: usize,
    pub bytes: usize,
}

impl Amount {
    fn sum(amounts: impl IntoIterator<Item = Amount>) -> Amount {
        amounts.into_iter().fold(Amount::default(), |sum, more| Amount {
            items: sum.items + more.items,
            bytes: sum.bytes + more.bytes,
        })
    }
}

/// How much of a queue each sender holds.
#[derive(Debug)]
pub struct Shares<K> {
    /// Invariant: each sender in this table holds at least one item.
    held: AHashMap<K, Amount>,
    /// Invariant: this is what the senders leave of `room`.
    free: Amount,
    room: Amount,
}

impl<K: Copy + Eq + Hash> Shares<K> {
    pub fn new(room: Amount) -> Self {
        Shares { held: AHashMap::new(), free: room, room }
    }

    /// Checks the shares against the sizes of the items that are in the queue.
    pub fn invariants(&self, sizes: impl Iterator<Item = usize>) -> Invariants {
        let queued = Amount::sum(sizes.map(|bytes| Amount { items: 1, bytes }));
        let held = Amount::sum(self.held.values().copied());
        holds(held == queued, "senders hold other shares than they have items in the queue")?;
        holds(Amount::sum([queued, self.free]) == self.room, "a queue has gained or lost room")?;
        holds(self.held.values().all(|share| share.items > 0), "an empty share is kept")
    }

    /// Takes the room for an item. Returns false if there is none for this sender.
    pub fn take(&mut self, sender: K, bytes: usize) -> bool {
        let free = &mut self.free;
        if free.items == 0 || free.bytes < bytes {
            return false;
        }
        let held = self.held.entry(sender).or_default();
        if held.items >= FEW && (held.items >= free.items || held.bytes >= free.bytes) {
            return false;
        }
        *held = Amount { items: held.items + 1, bytes: held.bytes + bytes };
        *free = Amount { items: free.items - 1, bytes: free.bytes - bytes };
        true
    }

    /// Gives back what [`take`](Self::take) has granted. Returns true if the sender holds nothing any more.
    pub fn release(&mut self, sender: K, bytes: usize) -> bool {
        self.free = Amount { items: self.free.items + 1, bytes: self.free.bytes + bytes };
        let held = self.held.entry(sender).or_default();
        *held = Amount { items: held.items - 1, bytes: held.bytes - bytes };
        held.items == 0 && self.held.remove(&sender).is_some()
    }
}

/// A queue that serves all senders with equally many bytes, and each in its own order (start-time fair queueing, by
/// Goyal, Vin and Cheng). The first items of senders are served in the order of their arrival, and each waits for about
/// one item of the mean size from each other sender.
#[derive(Debug)]
pub struct FairQueue<K, T> {
    shares: Shares<K>,
    /// The items with their senders and sizes, by start time and arrival. The time is counted in bytes.
    items: BTreeMap<(u64, u64), (K, usize, T)>,
    /// The start time of the next item of each sender that has items here.
    ends: AHashMap<K, u64>,
    /// The start time of a new sender: one mean size after that of the item that was served last. It never goes back.
    /// With the size of that item, a sender that came just after a large one would wait for several rounds.
    time: u64,
    /// The moving average of the sizes of served items.
    mean_bytes: Option<u64>,
    arrivals: u64,
}

impl<K: Copy + Eq + Hash, T> FairQueue<K, T> {
    pub fn new(room: Amount) -> Self {
        let (items, ends) = Default::default();
        FairQueue { shares: Shares::new(room), items, ends, time: 0, mean_bytes: None, arrivals: 0 }
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn invariants(&self) -> Invariants {
        self.shares.invariants(self.items.values().map(|(_, bytes, _)| *bytes))?;
        holds(self.ends.len() == self.shares.held.len(), "a sender without items has a start time")
    }

    /// Returns true if this sender has items in the queue.
    pub fn has_items_of(&self, sender: K) -> bool {
        self.ends.contains_key(&sender)
    }

    /// Estimates what would be served before a new item of this size: as much of each sender as this one then has.
    pub fn ahead_of(&self, sender: K, bytes: usize) -> Amount {
        let Shares { held, free, room } = &self.shares;
        let own = held.get(&sender).copied().unwrap_or_default();
        Amount {
            items: (room.items - free.items).min(held.len().saturating_mul(own.items + 1)),
            bytes: (room.bytes - free.bytes).min(held.len().saturating_mul(own.bytes + bytes)),
        }
    }

    /// Returns false if the sender has used up its share.
    pub fn push(&mut self, sender: K, bytes: usize, item: impl FnOnce() -> T) -> bool {
        let has_room = self.shares.take(sender, bytes);
        if has_room {
            let end = self.ends.entry(sender).or_insert(self.time);
            self.items.insert((*end, self.arrivals), (sender, bytes, item()));
            (*end, self.arrivals) = (*end + bytes as u64, self.arrivals + 1);
        }
        has_room
    }

    pub fn pop(&mut self) -> Option<(K, T)> {
        let ((start, _), (sender, bytes, item)) = self.items.pop_first()?;
        let mean = self.mean_bytes.map_or(bytes as u64, |mean| (15 * mean + bytes as u64) / 16);
        self.mean_bytes = Some(mean);
        self.time = self.time.max(start + mean);
        if self.shares.release(sender, bytes) {
            self.ends.remove(&sender);
        }
        Some((sender, item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_sender_gets_half_of_what_is_left_in_items_and_in_bytes() {
        for (items, bytes) in [(800, usize::MAX / 2), (usize::MAX / 2, 8000)] {
            let mut shares = Shares::new(Amount { items, bytes });
            let got = [0, 1, 2].map(|sender| (0..).take_while(|_| shares.take(sender, 10)).count());
            assert_eq!(got, [400, 200, 100]);
            let emptied =
                (0..3).zip(got).flat_map(|(sender, got)| std::iter::repeat_n(sender, got));
            assert_eq!(emptied.filter(|sender| shares.release(*sender, 10)).count(), 3);
            assert_eq!((shares.free, shares.held.len()), (Amount { items, bytes }, 0));
        }
    }

    #[test]
    fn senders_are_served_equally_many_bytes_however_late_they_come() {
        let mut queue = FairQueue::new(Amount { items: 99, bytes: 999 });
        assert!((0..6).all(|number| queue.push('a', 3, || number)));
        assert_eq!([queue.pop(), queue.pop()], [Some(('a', 0)), Some(('a', 1))]);
        assert!((0..6).all(|number| queue.push('b', 1, || number)));
        let served: Vec<(char, u8)> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(served.iter().map(|it| it.0).collect::<String>(), "abbbabbbaa");
        assert!(served.iter().filter(|it| it.0 == 'b').map(|it| it.1).eq(0..6));
        assert!(queue.ends.is_empty());
    }

    #[test]
    fn senders_that_wait_for_each_answer_take_turns_whatever_their_sizes() {
        let mut queue = FairQueue::new(Amount { items: 99, bytes: 99_999 });
        let size = |sender: usize| if sender == 3 { 3000 } else { 300 };
        assert!((0..10).all(|sender| queue.push(sender, size(sender), || ())));
        for expected in (0..10).cycle().take(100) {
            let (sender, ()) = queue.pop().unwrap();
            assert_eq!(sender, expected);
            assert!(queue.push(sender, size(sender), || ()));
        }
    }
}
