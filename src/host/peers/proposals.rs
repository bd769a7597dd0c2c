//! The proposals that a member has: the votes of its acceptor, and what its leader has proposed. They share their memory
//! with the actors.
//!
//! A ballot proposes only one decree in each instance. So whoever has these proposals needs only a [`Reference`] to them.

use std::collections::BTreeMap;
use std::ops::Range;

use synod_paxos::spans::{ALL, Spans, places};
use synod_paxos::{Ballot, Batch, Block, Instance, acceptor};

use crate::wire::log::{Holdings, Reference};

/// The maximum number of ranges in [`Holdings`].
const MAX_HELD: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proposals {
    epochs: BTreeMap<u32, OfEpoch>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct OfEpoch {
    /// Invariant: none is below `trimmed`.
    spans: Spans<Ballot>,
    trimmed: Instance,
}

impl OfEpoch {
    fn trim(&mut self, until: Instance) {
        if until > self.trimmed {
            self.trimmed = until;
            self.spans.remove(Instance(0)..until);
        }
    }
}

/// Changes.
impl Proposals {
    pub fn add(&mut self, epoch: u32, batch: &Batch) {
        let own = self.epochs.entry(epoch).or_default();
        if let Some(kept) = batch.part(own.trimmed..ALL.end) {
            own.spans.insert(kept.first, kept.ballot, &kept.decrees);
        }
    }

    /// Adds the votes with which an acceptor has started.
    pub fn add_votes(&mut self, acceptor: &acceptor::State) {
        for state in acceptor.epochs() {
            for batch in state.batches() {
                self.add(state.epoch().number, &batch);
            }
        }
    }

    /// Forgets the proposals of this epoch below an instance.
    pub fn trim(&mut self, epoch: u32, until: Instance) {
        self.epochs.entry(epoch).or_default().trim(until);
    }

    pub fn forget_epochs_before(&mut self, epoch: u32) {
        while self.epochs.first_key_value().is_some_and(|(first, _)| *first < epoch) {
            self.epochs.pop_first();
        }
    }
}

/// Questions.
impl Proposals {
    /// Returns the proposals that the reference names, as far as this member has them.
    pub fn get(&self, reference: &Reference) -> impl Iterator<Item = Batch> + use<'_> {
        let Reference { epoch, ballot, instances } = reference.clone();
        let spans = self.epochs.get(&epoch).map(|own| own.spans.spans(instances));
        spans.into_iter().flatten().filter_map(move |(first, under, decrees)| {
            (under == ballot).then_some(Batch { ballot, first, decrees })
        })
    }

    /// Returns true if this member can tell that the batch's ballot has proposed its decrees.
    pub fn has(&self, epoch: u32, batch: &Batch) -> bool {
        let mut next = batch.first;
        for own in self.get(&Reference::of(epoch, batch)) {
            let part = batch.decrees.slice(places(batch.first, &own.instances()));
            if own.first != next || own.decrees != part {
                return false;
            }
            next = own.end();
        }
        next == batch.end()
    }

    /// Returns what a peer need not send from this instance on.
    pub fn holdings(&self, epoch: u32, from: Instance, has_acceptor: bool) -> Holdings {
        let mut held: Vec<(Ballot, Range<Instance>)> = Vec::new();
        let mut expected_from = Instance(0);
        if let Some(own) = self.epochs.get(&epoch) {
            expected_from = own.trimmed;
            for (ballot, instances) in own.spans.tags(from..ALL.end) {
                if let Some((last_ballot, last)) = held.last_mut()
                    && (*last_ballot, last.end) == (ballot, instances.start)
                {
                    last.end = instances.end;
                } else if held.len() < MAX_HELD {
                    held.push((ballot, instances));
                } else {
                    // The peer would wait for votes that were cast long ago.
                    expected_from = own.spans.end().unwrap_or(expected_from);
                    break;
                }
            }
        }
        Holdings { epoch, held, expected_from: has_acceptor.then_some(expected_from) }
    }
}

/// Joins neighbouring batches of one ballot up to a size, so that their receiver saves or applies them in one step. A batch
/// means the same as one message for each decree.
pub fn join(
    batches: impl IntoIterator<Item = Batch>,
    max_bytes: usize,
) -> impl Iterator<Item = Batch> {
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
    use synod_paxos::{Command, Decree, LeaderId};

    use super::*;

    const MAX_BYTES: usize = 8 << 10;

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
            let joined: Vec<Batch> = join(batches.clone(), MAX_BYTES).collect();
            prop_assert!(joined.iter().flat_map(Batch::votes).eq(batches.iter().flat_map(Batch::votes)));
            prop_assert!(joined.iter().all(|it| it.decrees.size() <= MAX_BYTES || batches.contains(it)));
            for [one, next] in joined.array_windows() {
                let is_next = (one.ballot, one.end()) == (next.ballot, next.first);
                prop_assert!(!is_next || one.decrees.size() + next.decrees.size() > MAX_BYTES);
            }
        }
    }
}
