//! Merges small batches of log entries that were delayed together, so that their receiver saves or applies them in one
//! step.
//!
//! A batch holds consecutive log entries. The protocol treats a batch like one message for each entry, so merging
//! batches does not change their meaning.

use synod_paxos::{Batch, Block};

use crate::bounded::{BoundedQueue, Measure};
use crate::env::buggify::{Buggify, Limit, Site};

/// The maximum size of a merged batch, in bytes. It is about the size of the largest batch of new commands that the
/// primary (Raft's leader) sends to another machine.
const MAX_JOINED_BYTES: Limit = Limit::new(8 << 10, Site::ShortJoins, 256);

/// A queue of delayed batches of log entries, with a limit on the total size of the entries.
pub type WaitingBatches = BoundedQueue<Batch, DecreeBytes>;

/// Makes a [`BoundedQueue`] measure each batch by the size of its log entries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DecreeBytes;

impl Measure<Batch> for DecreeBytes {
    fn weight(batch: &Batch) -> usize {
        batch.decrees.size()
    }
}

/// Merges neighbouring batches of log entries, up to [`MAX_JOINED_BYTES`] each, and keeps their order. Two batches are
/// merged only if they have the same ballot (Raft's term), and the second begins where the first ends.
pub fn join(
    batches: impl IntoIterator<Item = Batch>,
    buggify: Buggify,
) -> impl Iterator<Item = Batch> {
    let max_bytes = buggify.limit(MAX_JOINED_BYTES);
    let mut batches = batches.into_iter().peekable();
    let mut blocks = Vec::new();
    std::iter::from_fn(move || {
        let head = batches.next()?;
        let mut end = head.end();
        let mut bytes = head.decrees.size();
        blocks.clear();
        while let Some(next) = batches.next_if(|next| {
            let follows = next.first == end;
            next.ballot == head.ballot && follows && bytes + next.decrees.size() <= max_bytes
        }) {
            end = next.end();
            bytes += next.decrees.size();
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
    use synod_paxos::{Ballot, Command, Decree, Instance, LeaderId};

    use super::*;

    proptest! {
        #[test]
        fn joined_batches_have_the_same_votes_and_cannot_be_joined_further(
            steps in prop::collection::vec((0..8_u32, 0..8_u64, 1..4_u8, 0..3_000_usize), 0..20),
        ) {
            let mut batches = Vec::new();
            let mut round = 0;
            let mut first = Instance(0);
            for (election, gap, count, bytes) in steps {
                round += election / 7;
                first = first.plus(gap / 7);
                let command = |byte| Command { id: Default::default(), acknowledged: first.0, payload: vec![byte; bytes].into() };
                let decrees = (0..count).map(command).map(Decree::Command).collect();
                batches.push(Batch { ballot: Ballot { round, leader: LeaderId(0) }, first, decrees });
                first = first.plus(count.into());
            }
            let joined: Vec<Batch> = join(batches.clone(), Buggify::NONE).collect();
            prop_assert!(joined.iter().flat_map(Batch::votes).eq(batches.iter().flat_map(Batch::votes)));
            prop_assert!(joined.iter().all(|it| it.decrees.size() <= MAX_JOINED_BYTES.usual || batches.contains(it)));
            for [one, next] in joined.array_windows() {
                let is_next = (one.ballot, one.end()) == (next.ballot, next.first);
                prop_assert!(!is_next || one.decrees.size() + next.decrees.size() > MAX_JOINED_BYTES.usual);
            }
        }
    }
}
