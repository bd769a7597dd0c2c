//! Blocks: the decrees of consecutive instances, in one piece of memory.
//!
//! A primary copies the commands of a turn into a block. Members then send, save and keep the same
//! bytes, and only the executor reads single commands. So the cost of agreement is paid for each
//! block, and not for each command.
//!
//! A block is only a representation. Paxos still decides each instance by itself, and two blocks are
//! equal if their decrees are.
//!
//! ```text
//! block = one head for each decree, the payloads, the number of decrees (u32)
//! head  = client number (u128), lease start (u64), sequence (u64), acknowledged (u64),
//!         end of the payload among all payloads (u32), 1 for a command or 0 for a no-op (u8)
//! ```
//!
//! All numbers are little-endian. Heads have a fixed size, so finding any part of a block takes
//! constant time.
//!
//! **Architecture invariant: what an actor does depends only on the decrees, not on their division
//! into blocks.** The only exception is that a primary announces each chosen block in a message of
//! its own. So a new primary may adopt any part of a block.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::Bytes;

use super::message::{ClientId, CommandRef, DECREE, Decree, DecreeRef, Instance, RequestId};

const HEAD: usize = 45;
/// The offset of the field "end of the payload" in a head.
const END: usize = 40;

/// The size of a decree is an upper bound for its share of an encoded block.
const _: () = assert!(HEAD <= DECREE);

type Head = [u8; HEAD];

#[inline]
fn field<const N: usize>(head: &Head, at: usize) -> [u8; N] {
    head.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

#[inline]
fn set<const N: usize>(head: &mut Head, at: usize, value: [u8; N]) {
    if let Some(field) = head.get_mut(at..).and_then(<[u8]>::first_chunk_mut) {
        *field = value;
    }
}

#[inline]
fn end(head: &Head) -> usize {
    u32::from_le_bytes(field(head, END)) as usize
}

#[inline]
fn read<'a>(head: &Head, payload: &'a [u8]) -> DecreeRef<'a> {
    let word = |at| u64::from_le_bytes(field(head, at));
    let client =
        ClientId { number: u128::from_le_bytes(field(head, 0)), lease_start: Instance(word(16)) };
    let id = RequestId { client, sequence: word(24) };
    (head[HEAD - 1] != 0).then_some(CommandRef { id, acknowledged: word(32), payload })
}

/// Some consecutive decrees. Clones and slices share their bytes.
#[derive(Clone)]
pub struct Block {
    /// Invariant: these bytes are an encoded block of `count` decrees.
    bytes: Arc<Vec<u8>>,
    count: u32,
    /// The decrees in `bytes` that belong to this block.
    own: Range<u32>,
}

impl Block {
    /// Returns `None` if the bytes are not an encoded block.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (rest, count) = bytes.split_last_chunk()?;
        let count = u32::from_le_bytes(*count);
        let (heads, payloads) = rest.split_at_checked((count as usize).checked_mul(HEAD)?)?;
        let last = heads.as_chunks().0.iter().try_fold(0, |start, head: &Head| {
            let is_sound = match head[HEAD - 1] {
                0 => end(head) == start,
                kind => kind == 1 && end(head) >= start,
            };
            is_sound.then_some(end(head))
        });
        (last == Some(payloads.len())).then(|| Block {
            bytes: Arc::new(bytes.to_vec()),
            count,
            own: 0..count,
        })
    }

    fn encoded(&self) -> Cow<'_, [u8]> {
        if self.own == (0..self.count) {
            return Cow::Borrowed(&self.bytes);
        }
        Cow::Owned(Block::encode(std::slice::from_ref(self)))
    }

    fn encode(all: &[Block]) -> Vec<u8> {
        let parts = || all.iter().map(|block| block.parts(0..usize::MAX));
        let mut bytes = Vec::new();
        let mut before = 0;
        let count: usize = all.iter().map(Block::len).sum();
        let size: usize = all.iter().map(Block::size).sum();
        bytes.reserve_exact(size - count * (DECREE - HEAD) + size_of::<u32>());
        for (heads, start, _) in parts() {
            for mut head in heads.iter().copied() {
                let moved = end(&head) - start + before;
                set(&mut head, END, (moved as u32).to_le_bytes());
                bytes.extend_from_slice(&head);
            }
            before += heads.last().map_or(0, |last| end(last) - start);
        }
        for (heads, start, payloads) in parts() {
            let own = start..heads.last().map_or(start, end);
            bytes.extend_from_slice(payloads.get(own).unwrap_or_default());
        }
        bytes.extend_from_slice(&(count as u32).to_le_bytes());
        bytes
    }

    /// Copies the decrees of these blocks into a new one.
    pub fn concat(all: &[Block]) -> Block {
        let count = all.iter().map(Block::len).sum::<usize>() as u32;
        Block { bytes: Block::encode(all).into(), count, own: 0..count }
    }

    /// The heads of the decrees at these indexes, the start of the first one's payload, and all payloads.
    #[inline]
    fn parts(&self, places: Range<usize>) -> (&[Head], usize, &[u8]) {
        let Range { start, end: until } = self.within(places);
        let (heads, payloads) =
            self.bytes.split_at_checked(self.count as usize * HEAD).unwrap_or_default();
        let heads = heads.as_chunks().0.get(..until as usize).unwrap_or_default();
        let (before, own) = heads.split_at_checked(start as usize).unwrap_or_default();
        (own, before.last().map_or(0, end), payloads)
    }

    #[inline]
    fn within(&self, places: Range<usize>) -> Range<u32> {
        let until = places.end.min(self.len());
        self.own.start + places.start.min(until) as u32..self.own.start + until as u32
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.own.len()
    }

    pub fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    /// The sum of the [sizes](Decree::size) of all decrees.
    pub fn size(&self) -> usize {
        let (heads, start, _) = self.parts(0..usize::MAX);
        heads.len() * DECREE + heads.last().map_or(0, |last| end(last) - start)
    }

    /// The decrees in this range of indexes, clamped to the block's length.
    pub fn slice(&self, places: Range<usize>) -> Block {
        Block { own: self.within(places), ..self.clone() }
    }

    /// The shortest non-empty prefix of at least this size, or the whole block if it is smaller.
    pub fn up_to(&self, bytes: usize) -> Block {
        if self.size() < bytes {
            return self.clone();
        }
        let (heads, start, _) = self.parts(0..usize::MAX);
        let below =
            (1..).zip(heads).take_while(|(count, head)| count * DECREE + end(head) - start < bytes);
        self.slice(0..below.count() + 1)
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = DecreeRef<'_>> {
        self.range(0..usize::MAX)
    }

    #[inline]
    pub fn range(&self, places: Range<usize>) -> impl Iterator<Item = DecreeRef<'_>> {
        let (heads, mut start, payloads) = self.parts(places);
        heads.iter().map(move |head| {
            let payload = std::mem::replace(&mut start, end(head))..end(head);
            read(head, payloads.get(payload).unwrap_or_default())
        })
    }

    /// A copy of each decree.
    pub fn decrees(&self) -> impl Iterator<Item = Decree> {
        self.iter().map(Decree::copy_of)
    }
}

/// A block that is being filled.
#[derive(Debug, Default)]
pub struct BlockBuilder {
    heads: Vec<Head>,
    payloads: Vec<u8>,
}

impl BlockBuilder {
    /// Creates a builder with room for this many decrees, and this many bytes of payloads.
    pub fn with_capacity(decrees: usize, bytes: usize) -> Self {
        BlockBuilder { heads: Vec::with_capacity(decrees), payloads: Vec::with_capacity(bytes) }
    }

    pub fn len(&self) -> usize {
        self.heads.len()
    }

    /// The sum of the [sizes](Decree::size) of all decrees.
    pub fn size(&self) -> usize {
        self.len() * DECREE + self.payloads.len()
    }

    #[inline]
    pub fn push(&mut self, decree: DecreeRef<'_>) {
        let mut head = [0; HEAD];
        if let Some(CommandRef { id, acknowledged, payload }) = decree {
            set(&mut head, 0, id.client.number.to_le_bytes());
            set(&mut head, 16, id.client.lease_start.0.to_le_bytes());
            set(&mut head, 24, id.sequence.to_le_bytes());
            set(&mut head, 32, acknowledged.to_le_bytes());
            head[HEAD - 1] = 1;
            self.payloads.extend_from_slice(payload);
        }
        set(&mut head, END, (self.payloads.len() as u32).to_le_bytes());
        self.heads.push(head);
    }

    /// Returns the block, and begins an empty one.
    pub fn finish(&mut self) -> Block {
        let count = self.len() as u32;
        let bytes = [self.heads.as_flattened(), &self.payloads, &count.to_le_bytes()].concat();
        self.heads.clear();
        self.payloads.clear();
        Block { bytes: bytes.into(), count, own: 0..count }
    }
}

impl FromIterator<Decree> for Block {
    fn from_iter<I: IntoIterator<Item = Decree>>(decrees: I) -> Self {
        let mut builder = BlockBuilder::default();
        for decree in decrees {
            builder.push(decree.view());
        }
        builder.finish()
    }
}

impl PartialEq for Block {
    fn eq(&self, other: &Self) -> bool {
        let is_copy = || Arc::ptr_eq(&self.bytes, &other.bytes) || self.bytes == other.bytes;
        self.own == other.own && is_copy() || self.iter().eq(other.iter())
    }
}

impl Eq for Block {}

impl Ord for Block {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}

impl PartialOrd for Block {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A block has the hash of a list of its decrees. Stored recordings contain such hashes.
impl Hash for Block {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.len().hash(hasher);
        for decree in self.iter() {
            decree.hash(hasher);
        }
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.decrees()).finish()
    }
}

/// The marker that precedes the bytes of a block. Recordings of earlier versions store the length
/// of a list of decrees there. The two cannot be confused: a list this long does not fit into a
/// datagram.
const PACKED: u64 = 0xffff;

impl Serialize for Block {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        if out.is_human_readable() {
            out.collect_seq(self.decrees())
        } else {
            (PACKED, Bytes::new(&self.encoded())).serialize(out)
        }
    }
}

impl<'de> Deserialize<'de> for Block {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            Vec::deserialize(from).map(Block::from_iter)
        } else {
            from.deserialize_tuple(usize::MAX, BytesOrList)
        }
    }
}

struct BytesOrList;

impl<'de> Visitor<'de> for BytesOrList {
    type Value = Block;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a block of decrees")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Block, A::Error> {
        let malformed = || A::Error::custom("the bytes are not a block of decrees");
        match fields.next_element::<u64>()?.ok_or_else(malformed)? {
            PACKED => fields.next_element()?.and_then(Block::decode).ok_or_else(malformed),
            length => (0..length).map(|_| fields.next_element()?.ok_or_else(malformed)).collect(),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::hash::BuildHasher;

    use proptest::prelude::*;
    use rustc_hash::FxBuildHasher;
    use synod_base::codec;

    use super::*;
    use crate::message::Command;

    pub(in super::super) fn decrees() -> impl Strategy<Value = Vec<Decree>> {
        let fields = (any::<(u128, u64, u64, u64)>(), prop::collection::vec(any::<u8>(), 0..9));
        let command = fields.prop_map(|((number, start, sequence, acknowledged), payload)| {
            let id =
                RequestId { client: ClientId { lease_start: Instance(start), number }, sequence };
            Decree::Command(Command { id, acknowledged, payload: payload.into() })
        });
        prop::collection::vec(prop_oneof![1 => Just(Decree::Noop), 3 => command], 0..9)
    }

    fn read(written: &impl Serialize) -> Block {
        codec::decode(&codec::to_vec(written, usize::MAX).unwrap(), usize::MAX).unwrap()
    }

    proptest! {
        #[test]
        fn any_slice_of_a_block_is_a_list_of_decrees(
            (all, other) in (decrees(), decrees()),
            (from, until, bytes) in (0..4_usize, 0..12_usize, 0..400_usize),
        ) {
            let block = Block::from_iter(all.clone()).slice(from..until);
            let list: Vec<Decree> = all.into_iter().take(until).skip(from).collect();
            prop_assert_eq!(&block.decrees().collect::<Vec<_>>(), &list);
            prop_assert_eq!(block.size(), list.iter().map(Decree::size).sum::<usize>());
            prop_assert_eq!(FxBuildHasher.hash_one(&block), FxBuildHasher.hash_one(&list));
            prop_assert_eq!(block.cmp(&Block::from_iter(other.clone())), list.cmp(&other));
            prop_assert_eq!(&read(&block), &block);
            prop_assert!(read(&list) == block, "as earlier versions wrote it");

            let page = block.up_to(bytes);
            prop_assert!(page == block || page.size() >= bytes.max(1));
            prop_assert!(page.len() <= 1 || page.slice(0..page.len() - 1).size() < bytes);

            let both = Block::concat(&[Block::from_iter(other.clone()), block]);
            prop_assert_eq!(both.bytes.len(), both.bytes.capacity());
            prop_assert!(both.decrees().eq(other.into_iter().chain(list)));
        }

        #[test]
        fn changed_bytes_are_refused_or_are_a_whole_block(
            all in decrees(),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let mut bytes = Block::from_iter(all).encoded().into_owned();
            *at.get_mut(&mut bytes) = byte;
            if let Some(block) = Block::decode(&bytes) {
                let again = Block::from_iter(block.decrees());
                prop_assert_eq!((again.size(), again.encoded().len()), (block.size(), bytes.len()));
            }
        }
    }
}
