//! The datagrams that wait for a turn.

use std::collections::VecDeque;
use std::net::SocketAddr;

use synod_paxos::Invariants;
use synod_paxos::limits::MAX_DATAGRAM;

use crate::net::shares::{Amount, Shares};
use crate::wire::datagram::{BATCH_BYTES, Datagram};

/// The maximum number of datagrams in a turn. Each turn costs a disk sync, so large turns help if the disk is slow.
pub const BATCH: usize = 1024;

/// True if a turn with this many datagrams and bytes has space for one more datagram of any size.
pub(super) fn has_room(datagrams: usize, bytes: usize) -> bool {
    datagrams < BATCH && bytes <= BATCH_BYTES - MAX_DATAGRAM
}

/// The maximum size of all frames behind the first in a queue, in bytes, which is enough for eight full turns.
const QUEUE_BYTES: usize = 8 * BATCH_BYTES;

/// The datagrams that wait for the actor, with limits on their number and their total size. Each address has a
/// [share](crate::net::shares) of both.
#[derive(Debug)]
pub(crate) struct Queue {
    /// A datagram that has found the queue empty. It needs no share, and is usually handled at once.
    first: Option<Datagram>,
    others: VecDeque<Datagram>,
    shares: Shares<SocketAddr>,
}

impl Queue {
    pub(crate) fn new(most: usize) -> Self {
        let others = Amount { items: most.saturating_sub(1), bytes: QUEUE_BYTES };
        Queue { first: None, others: VecDeque::new(), shares: Shares::new(others) }
    }

    pub(crate) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    pub(crate) fn invariants(&self) -> Invariants {
        self.shares.invariants(self.others.iter().map(|datagram| datagram.bytes.len()))
    }

    /// Appends a datagram to the queue. Returns false if the queue has no space for the datagram.
    pub(crate) fn push(&mut self, datagram: Datagram) -> bool {
        if self.len() == 0 {
            self.first = Some(datagram);
            return true;
        }
        let has_room = self.shares.take(datagram.from, datagram.bytes.len());
        if has_room {
            self.others.push_back(datagram);
        }
        has_room
    }

    /// Removes the datagrams for which `takes` returns true, and returns their number.
    pub(crate) fn take_if(&mut self, takes: &mut dyn FnMut(&Datagram) -> bool) -> usize {
        let before = self.len();
        self.first.take_if(|first| takes(first));
        self.others.retain(|datagram| {
            let is_taken = takes(datagram);
            if is_taken {
                self.shares.release(datagram.from, datagram.bytes.len());
            }
            !is_taken
        });
        before - self.len()
    }

    /// Moves datagrams from the front of the queue to an empty batch, as many as one turn can handle.
    pub(crate) fn fill(&mut self, batch: &mut Vec<Datagram>) {
        let mut bytes = self.first.as_ref().map_or(0, |first| first.bytes.len());
        batch.extend(self.first.take());
        while has_room(batch.len(), bytes)
            && let Some(next) = self.others.pop_front()
        {
            bytes += next.bytes.len();
            self.shares.release(next.from, next.bytes.len());
            batch.push(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_has_room_only_if_any_datagram_fits() {
        assert!(has_room(BATCH - 1, 0) && !has_room(BATCH, 0));
        let most = BATCH_BYTES - MAX_DATAGRAM;
        assert!(has_room(1, most) && !has_room(1, most + 1));
    }

    fn datagram(bytes: usize) -> Datagram {
        Datagram::new(([127, 0, 0, 1], 9).into(), vec![0; bytes])
    }

    #[test]
    fn a_queue_is_bounded_in_datagrams_and_in_bytes() {
        let mut small = Queue::new(3);
        assert_eq!(
            [1, 0, 2, 1].map(|bytes| small.push(datagram(bytes))),
            [true, true, true, false]
        );
        let (mut large, quarter) = (Queue::new(9), QUEUE_BYTES / 4);
        assert!(
            large.push(datagram(MAX_DATAGRAM)) && (0..4).all(|_| large.push(datagram(quarter)))
        );
        assert!(!large.push(datagram(4)) && large.push(datagram(0)));
        let mut batch = Vec::new();
        large.fill(&mut batch);
        assert_eq!(batch.len(), 2);
        assert!(large.push(datagram(quarter)) && !large.push(datagram(4)));
    }

    #[test]
    fn turns_take_all_datagrams_in_order() {
        let mut queue = Queue::new(4 * BATCH);
        assert!((0..BATCH + 2).all(|size| queue.push(datagram(size))));
        let sizes = (0..2).flat_map(|_| {
            let mut batch = Vec::new();
            queue.fill(&mut batch);
            assert!(batch.len() <= BATCH);
            batch.into_iter().map(|datagram| datagram.bytes.len())
        });
        assert!(sizes.eq(0..BATCH + 2));
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn a_flood_from_one_address_leaves_room_for_the_others() {
        let mut queue = Queue::new(100);
        assert_eq!((0..1000).filter(|_| queue.push(datagram(1))).count(), 51);
        assert!(queue.push(Datagram::new(([127, 0, 0, 1], 10).into(), vec![0])));
    }
}
