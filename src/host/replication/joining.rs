//! Joins short batches that have waited together, so that their addressee saves or applies them in one step.
//!
//! To an actor, a batch means the same as one message for each of its decrees.

use crate::bounded::{BoundedQueue, Measure};
use crate::env::buggify::{Buggify, Limit, Site};
use crate::paxos::{Batch, Block};

/// The maximum size of a joined batch, in bytes. It is about that of a block of new commands between machines.
const JOINED: Limit = Limit::new(8 << 10, Site::ShortJoins, 256);

/// Batches that wait, with a bound on the bytes of their decrees.
pub type WaitingBatches = BoundedQueue<Batch, DecreeBytes>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DecreeBytes;

impl Measure<Batch> for DecreeBytes {
    fn weight(batch: &Batch) -> usize {
        batch.decrees.size()
    }
}

/// The same proposals in the same order. Only batches under one ballot are joined, and only without a gap.
pub fn join(
    batches: impl IntoIterator<Item = Batch>,
    buggify: Buggify,
) -> impl Iterator<Item = Batch> {
    let max = buggify.limit(JOINED);
    let (mut batches, mut blocks) = (batches.into_iter().peekable(), Vec::new());
    std::iter::from_fn(move || {
        let head = batches.next()?;
        let (mut end, mut size) = (head.end(), head.decrees.size());
        blocks.clear();
        while let Some(next) = batches.next_if(|next| {
            next.ballot == head.ballot && next.first == end && size + next.decrees.size() <= max
        }) {
            (end, size) = (next.end(), size + next.decrees.size());
            blocks.push(next.decrees);
        }
        if blocks.is_empty() {
            return Some(head);
        }
        blocks.insert(0, head.decrees);
        Some(Batch { decrees: Block::concat(&blocks), ..head })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::paxos::{Ballot, Command, Decree, Instance, LeaderId};

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn joined_batches_have_the_same_votes_and_cannot_be_joined_further(
            steps in prop::collection::vec((0..8_u32, 0..8_u64, 1..4_u8, 0..3_000_usize), 0..20),
        ) {
            let (mut batches, mut round, mut first) = (Vec::new(), 0, Instance(0));
            for (election, gap, count, bytes) in steps {
                (round, first) = (round + election / 7, first.plus(gap / 7));
                let command = |byte| Command { id: Default::default(), acknowledged: first.0, payload: vec![byte; bytes].into() };
                let decrees = (0..count).map(command).map(Decree::Command).collect();
                batches.push(Batch { ballot: Ballot { round, leader: LeaderId(0) }, first, decrees });
                first = first.plus(count.into());
            }
            let joined: Vec<Batch> = join(batches.clone(), Buggify::NONE).collect();
            prop_assert!(joined.iter().flat_map(Batch::votes).eq(batches.iter().flat_map(Batch::votes)));
            prop_assert!(joined.iter().all(|it| it.decrees.size() <= JOINED.usual || batches.contains(it)));
            for [one, next] in joined.array_windows() {
                let is_next = (one.ballot, one.end()) == (next.ballot, next.first);
                prop_assert!(!is_next || one.decrees.size() + next.decrees.size() > JOINED.usual);
            }
        }
    }
}
