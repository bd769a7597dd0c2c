//! Commands that are larger than a decree. They go through the log in pieces, which are ordinary commands.
//!
//! A client first has all pieces but the last one applied, which only stores them. The last piece joins them, and gives
//! the whole command to the state machine. So the request for the last piece is the command's name, and has its outcome.
//!
//! ```text
//! piece = label (192 bits), offset and size of the whole command (32 bits each), 32 KiB from that offset
//! ```
//!
//! All numbers are little-endian. The last piece overlaps the one before. So each piece is longer than any other
//! command: nothing else in a log looks like it, and leaders before 0.1.3 refuse it.
//!
//! **Architecture invariant: half a command is never applied.** If leaders have dropped a piece to make room, the last
//! piece has no effect, and its client begins again.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::invariants::{Invariants, holds};
use super::limits::{MAX_COMMAND, MAX_JOINED, STORED_PIECES};
use super::machine::Answer;
use super::message::Instance;
use super::rules::Rules;

/// The size of a piece.
pub const PIECE: usize = 32 + MAX_COMMAND;

/// The answer to a last piece that has had no effect. No real reply is too long at this length.
pub const INCOMPLETE: Answer = Answer::TooLong(0);

/// A command that has got no piece for this many instances makes room first.
const STALE: u64 = 2 * STORED_PIECES as u64;

/// Tells which pieces belong together: a client's number, and a number that this client uses only once.
pub type Label = (u128, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece<'a> {
    pub label: Label,
    pub offset: usize,
    /// The size of the whole command.
    pub whole: usize,
    pub bytes: &'a [u8],
}

impl<'a> Piece<'a> {
    /// The number of pieces of a command of this size.
    pub fn count(whole: usize) -> usize {
        whole.div_ceil(MAX_COMMAND)
    }

    /// Encodes the piece with this index.
    pub fn of(command: &[u8], (client, number): Label, index: usize) -> Arc<[u8]> {
        let offset = (index * MAX_COMMAND).min(command.len().saturating_sub(MAX_COMMAND));
        let [at, whole] = [offset, command.len()].map(|it| (it as u32).to_le_bytes());
        let bytes = command.get(offset..offset + MAX_COMMAND).unwrap_or_default();
        [&client.to_le_bytes()[..], &number.to_le_bytes(), &at, &whole, bytes].concat().into()
    }

    /// Returns `None` unless the payload is a sound piece.
    #[inline]
    pub fn decode(payload: &'a [u8]) -> Option<Self> {
        let (client, rest) = payload.split_first_chunk().filter(|_| payload.len() == PIECE)?;
        let (number, rest) = rest.split_first_chunk()?;
        let (offset, rest) = rest.split_first_chunk()?;
        let (whole, bytes) = rest.split_first_chunk()?;
        let [offset, whole] = [offset, whole].map(|it| u32::from_le_bytes(*it) as usize);
        let label = (u128::from_le_bytes(*client), u64::from_le_bytes(*number));
        let last =
            whole.checked_sub(MAX_COMMAND).filter(|last| *last > 0 && whole <= MAX_JOINED)?;
        (offset == last || offset < last && offset.is_multiple_of(MAX_COMMAND)).then_some(Piece {
            label,
            offset,
            whole,
            bytes,
        })
    }

    pub fn is_last(&self) -> bool {
        self.offset + MAX_COMMAND == self.whole
    }
}

/// What a piece leads to.
#[derive(Debug, PartialEq, Eq)]
pub enum Joined {
    NotYet,
    Whole(Arc<[u8]>),
    Incomplete,
}

/// The pieces that wait for the last one of their command. Like the sessions, they depend only on the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pieces(BTreeMap<(Label, u32), Partial>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Partial {
    /// The instances of the first and of the latest piece.
    first: Instance,
    latest: Instance,
    /// The bytes at each offset.
    parts: BTreeMap<u32, Part>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Part(#[serde(with = "crate::paxos::encoding::bytes")] Arc<[u8]>);

impl Pieces {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn len(&self) -> usize {
        self.0.values().map(|partial| partial.parts.len()).sum()
    }

    /// Executes the piece of this instance.
    pub fn add(&mut self, instance: Instance, piece: Piece<'_>, rules: &Rules) -> Joined {
        let key = (piece.label, piece.whole as u32);
        if piece.is_last() {
            let parts = self.0.remove(&key).map(|partial| partial.parts).unwrap_or_default();
            if !(rules.is_joined)(parts.len() + 1, Piece::count(piece.whole)) {
                return Joined::Incomplete;
            }
            let mut whole = Vec::with_capacity(piece.whole + MAX_COMMAND);
            parts.values().for_each(|Part(bytes)| whole.extend_from_slice(bytes));
            whole.truncate(piece.offset);
            whole.extend_from_slice(piece.bytes);
            return Joined::Whole(whole.into());
        }
        let new = Partial { first: instance, latest: instance, parts: BTreeMap::new() };
        let partial = self.0.entry(key).or_insert(new);
        partial.latest = instance;
        partial.parts.insert(piece.offset as u32, Part(piece.bytes.into()));
        if self.len() > STORED_PIECES {
            self.evict(instance);
        }
        Joined::NotYet
    }

    /// Drops an abandoned command, or else the youngest. So the oldest ones are completed, however many compete.
    fn evict(&mut self, now: Instance) {
        let rank = |it: &Partial| (it.latest.plus(STALE) <= now, it.first);
        if let Some(key) = self.0.iter().max_by_key(|(_, it)| rank(it)).map(|(key, _)| *key) {
            self.0.remove(&key);
        }
    }

    /// Drops the commands that have got no piece for a lease.
    pub(super) fn expire(&mut self, now: Instance, lease: u64) {
        self.0.retain(|_, partial| now < partial.latest.plus(lease));
    }

    pub(super) fn invariants(&self) -> Invariants {
        let mut parts = self.0.values().flat_map(|partial| partial.parts.values());
        holds(parts.all(|Part(bytes)| bytes.len() == MAX_COMMAND), "a piece has another size")?;
        holds(self.len() <= STORED_PIECES, "too many pieces are stored")
    }
}

/// A log without pieces adds nothing to a hash. Stored recordings contain such hashes.
impl Hash for Pieces {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().for_each(|partial| partial.hash(hasher));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::paxos::rules::PAXOS;

    fn command(size: usize) -> Vec<u8> {
        (0..size).map(|at| (at % 251) as u8).collect()
    }

    fn add(pieces: &mut Pieces, at: u64, command: &[u8], number: u64, index: usize) -> Joined {
        let payload = Piece::of(command, (1, number), index);
        let joined = pieces.add(Instance(at), Piece::decode(&payload).unwrap(), &PAXOS);
        assert_eq!(pieces.invariants(), Ok(()));
        joined
    }

    #[test]
    fn pieces_in_any_order_give_the_command_and_one_less_gives_nothing() {
        for size in [MAX_COMMAND + 1, 2 * MAX_COMMAND, 2 * MAX_COMMAND + 1, MAX_JOINED] {
            let (command, last) = (command(size), Piece::count(size) - 1);
            for (first, joined) in [(0, Joined::Whole(command[..].into())), (1, Joined::Incomplete)]
            {
                let pieces = &mut Pieces::default();
                for index in (first..last).rev().chain(first..last) {
                    assert_eq!(add(pieces, 0, &command, 0, index), Joined::NotYet);
                }
                assert!(add(pieces, 0, &command, 0, last) == joined && pieces.is_empty(), "{size}");
            }
        }
    }

    #[test]
    fn the_oldest_commands_are_completed_and_abandoned_ones_make_room() {
        let (command, pieces) = (command(MAX_JOINED), &mut Pieces::default());
        let last = Piece::count(MAX_JOINED) - 1;
        let in_turn = (0..last).flat_map(|index| (0..20).map(move |number| (number, index)));
        for (at, (number, index)) in (0..).zip(in_turn) {
            add(pieces, at, &command, number, index);
        }
        let later = 2_000 + STALE;
        (0..last).for_each(|index| _ = add(pieces, later, &command, 99, index));
        let mut is_whole =
            |number| add(pieces, later, &command, number, last) != Joined::Incomplete;
        assert_eq!([0, 13, 19, 99].map(&mut is_whole), [true, true, false, true]);
    }

    proptest! {
        #[test]
        fn only_a_piece_that_a_client_makes_is_decoded(
            offset in prop_oneof![any::<u32>(), (0..70_u32).prop_map(|it| it << 15)],
            whole in prop_oneof![any::<u32>(), (0..70_u32).prop_map(|it| it << 15)],
        ) {
            let head = [offset, whole].map(u32::to_le_bytes);
            let payload = [&[0; 24], head.as_flattened(), &[0; MAX_COMMAND]].concat();
            if let Some(Piece { offset, whole, .. }) = Piece::decode(&payload) {
                let made = Piece::of(&vec![0; whole], (0, 0), offset.div_ceil(MAX_COMMAND));
                prop_assert!(*made == payload && whole <= MAX_JOINED);
            }
        }
    }
}
