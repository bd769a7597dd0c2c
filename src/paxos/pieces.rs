//! Reads the **pieces** in which version 0.1 stored a large command. Each piece is a command to Paxos.
//!
//! All pieces but the last one are only kept. The last piece joins them, and gives the whole command to the state machine.
//!
//! ```text
//! piece = label (192 bits), offset and size of the whole command (32 bits each), its bytes from that offset on
//! ```
//!
//! All numbers are little-endian. All pieces of a command have equally many of its bytes. That number is the **stride**,
//! and is 32 KiB or the [even](Piece::even_stride) one. The last piece overlaps the one before.
//!
//! Only its length and its shape tell a piece from a command. So a command that looks like a piece gets a [mark](super::payload).
//!
//! **Architecture invariant: half a command is never applied.** If a piece is missing, the last piece has no effect.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::invariants::{Invariants, holds};
use super::limits::MAX_COMMAND;
use super::machine::Answer;
use super::message::Instance;
use super::rules::Rules;

/// The maximum size of a command in pieces.
const MAX_JOINED: usize = 2 << 20;

const MAX_STRIDE: usize = 40 * 1024;

/// The maximum number of pieces that wait for the rest of their commands. It decides which commands are applied, so it never
/// changes.
const STORED_PIECES: usize = 1024;

const HEAD: usize = 32;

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
    /// Returns the stride with which a command of this size needs one piece less, or else the least stride.
    pub fn even_stride(whole: usize) -> usize {
        let stride = whole.div_ceil((whole / MAX_COMMAND).max(2));
        if (MAX_COMMAND..=MAX_STRIDE).contains(&stride) { stride } else { MAX_COMMAND }
    }

    /// Encodes the piece with this index, for checks. The command has `command.len().div_ceil(stride)` pieces.
    pub fn of(command: &[u8], (client, number): Label, stride: usize, index: usize) -> Arc<[u8]> {
        let offset = (index * stride).min(command.len().saturating_sub(stride));
        let [at, whole] = [offset, command.len()].map(|it| (it as u32).to_le_bytes());
        let bytes = command.get(offset..offset + stride).unwrap_or_default();
        [&client.to_le_bytes()[..], &number.to_le_bytes(), &at, &whole, bytes].concat().into()
    }

    /// Returns `None` unless the payload is a sound piece.
    #[inline]
    pub(super) fn decode(payload: &'a [u8]) -> Option<Self> {
        if !(HEAD + MAX_COMMAND..=HEAD + MAX_STRIDE).contains(&payload.len()) {
            return None;
        }
        let (client, rest) = payload.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (offset, rest) = rest.split_first_chunk()?;
        let (whole, bytes) = rest.split_first_chunk()?;
        let [offset, whole] = [offset, whole].map(|it| u32::from_le_bytes(*it) as usize);
        let label = (u128::from_le_bytes(*client), u64::from_le_bytes(*number));
        let stride = bytes.len();
        let last = whole.checked_sub(stride).filter(|last| *last > 0 && whole <= MAX_JOINED)?;
        let has_stride = stride == MAX_COMMAND || stride == Piece::even_stride(whole);
        let has_offset = offset == last || offset < last && offset.is_multiple_of(stride);
        (has_stride && has_offset).then_some(Piece { label, offset, whole, bytes })
    }

    pub fn is_last(&self) -> bool {
        self.offset + self.bytes.len() == self.whole
    }
}

/// What a piece leads to.
#[derive(Debug, PartialEq, Eq)]
pub enum Joined {
    NotYet,
    Whole(Vec<u8>),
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
struct Part(#[serde(with = "crate::encoding::bytes")] Arc<[u8]>);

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
            let stride = piece.bytes.len();
            let mut parts = self.0.remove(&key).map(|partial| partial.parts).unwrap_or_default();
            parts.retain(|_, Part(bytes)| bytes.len() == stride);
            if !(rules.is_joined)(parts.len() + 1, piece.whole.div_ceil(stride)) {
                return Joined::Incomplete;
            }
            let mut whole = Vec::with_capacity(piece.whole);
            for Part(bytes) in parts.values() {
                whole.extend_from_slice(bytes);
            }
            whole.truncate(piece.offset);
            whole.extend_from_slice(piece.bytes);
            return Joined::Whole(whole);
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
        let is_stride = |Part(bytes): &Part| (MAX_COMMAND..=MAX_STRIDE).contains(&bytes.len());
        holds(parts.all(is_stride), "a piece has another size")?;
        holds(self.len() <= STORED_PIECES, "too many pieces are stored")
    }
}

/// A log without pieces adds nothing to a hash. Stored recordings contain such hashes.
impl Hash for Pieces {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for partial in self.0.iter() {
            partial.hash(hasher);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::rules::PAXOS;

    fn command(size: usize) -> Vec<u8> {
        (0..size).map(|at| (at % 251) as u8).collect()
    }

    fn add(pieces: &mut Pieces, at: u64, command: &[u8], number: u64, index: usize) -> Joined {
        execute(pieces, at, &Piece::of(command, (1, number), MAX_COMMAND, index))
    }

    fn execute(pieces: &mut Pieces, at: u64, payload: &[u8]) -> Joined {
        let joined = pieces.add(Instance(at), Piece::decode(payload).unwrap(), &PAXOS);
        assert_eq!(pieces.invariants(), Ok(()));
        joined
    }

    #[test]
    fn pieces_in_any_order_give_the_command_and_one_less_gives_nothing() {
        let sizes = [MAX_COMMAND + 1, 2 * MAX_COMMAND, 2 * MAX_COMMAND + 1, 100_001, MAX_JOINED];
        let cuts = sizes.map(|size| [(size, MAX_COMMAND), (size, Piece::even_stride(size))]);
        for &(size, stride) in cuts.as_flattened() {
            let (command, last) = (command(size), size.div_ceil(stride) - 1);
            let piece = |index| Piece::of(&command, (1, 0), stride, index);
            for (first, joined) in [(0, Joined::Whole(command[..].into())), (1, Joined::Incomplete)]
            {
                let pieces = &mut Pieces::default();
                for index in (first..last).rev().chain(first..last) {
                    assert_eq!(execute(pieces, 0, &piece(index)), Joined::NotYet);
                }
                assert!(execute(pieces, 0, &piece(last)) == joined && pieces.is_empty(), "{size}");
            }
        }
    }

    #[test]
    fn pieces_with_different_strides_give_nothing() {
        let (command, pieces) = (command(100_000), &mut Pieces::default());
        let even = Piece::even_stride(command.len());
        for (stride, index) in [(even, 0), (MAX_COMMAND, 1)] {
            execute(pieces, 0, &Piece::of(&command, (1, 0), stride, index));
        }
        let last = Piece::of(&command, (1, 0), even, 2);
        assert_eq!(execute(pieces, 0, &last), Joined::Incomplete);
    }

    #[test]
    fn even_strides_of_four_pieces_or_more_overlap_by_less_than_a_byte_each() {
        for whole in MAX_COMMAND + 1..=MAX_JOINED {
            let stride = Piece::even_stride(whole);
            let count = whole.div_ceil(stride);
            assert!(count >= 2 && (MAX_COMMAND..=MAX_STRIDE).contains(&stride), "{whole}");
            assert!(whole < 4 * MAX_COMMAND || count * stride - whole < count, "{whole}");
        }
    }

    #[test]
    fn the_oldest_commands_are_completed_and_abandoned_ones_make_room() {
        let (command, pieces) = (command(MAX_JOINED), &mut Pieces::default());
        let last = MAX_JOINED / MAX_COMMAND - 1;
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
        fn only_a_piece_that_a_client_has_made_is_decoded(
            offset in prop_oneof![any::<u32>(), (0..70_u32).prop_map(|it| it << 15)],
            whole in prop_oneof![any::<u32>(), (0..70_u32).prop_map(|it| it << 15), Just(100_000)],
            stride in prop_oneof![Just(MAX_COMMAND), Just(33_334), MAX_COMMAND - 1..=MAX_STRIDE + 1],
        ) {
            let head = [offset, whole].map(u32::to_le_bytes);
            let payload = [&[0; 24], head.as_flattened(), &vec![0; stride]].concat();
            if let Some(Piece { offset, whole, .. }) = Piece::decode(&payload) {
                let made = Piece::of(&vec![0; whole], (0, 0), stride, offset.div_ceil(stride));
                prop_assert!([MAX_COMMAND, Piece::even_stride(whole)].contains(&stride));
                prop_assert!(*made == payload && whole <= MAX_JOINED);
            }
        }
    }
}
