//! The file format of a journal: its segments, and the entries in them.
//!
//! # Segments
//!
//! A segment keeps its size, and reads as zeros before anything is written to it. The first segment is small, and each
//! further one is twice as large, up to the **full size** in the journal's label.
//!
//! ```text
//! segment = "synj", version (u32), number (u64), sequence of its first entry (u64),
//!           number of the oldest segment needed when this segment was created (u64), size (u64), zeros,
//!           and at byte 508 the CRC-32 of the journal's label and bytes 0 to 507; then entries
//! ```
//!
//! In version 1 of the format, all segments are needed, and the field for the oldest needed segment is zero. In version
//! 2, the field counts once the segment has an entry, because the first batch repeats what is needed of older segments.
//! Version 3 is for a segment below the full size. In the others, the field for the size is zero.
//!
//! Once the next segment exists, a full segment is **sealed** by an entry without records, so a reader notices if the
//! last segment is lost.
//!
//! # Entries
//!
//! ```text
//! entry   = header, groups            at a multiple of 32 bytes
//! header  = "syne", length of the payload (u32), sequence (u64), batch (u64),
//!           CRC-32 of the groups (u32), CRC-32 of the journal's label and the fields before (u32)
//! group   = 15 bytes of the payload, or fewer and zeros, and the byte 0xa5; an even number of them
//! payload = a sequence of records, as the codec encodes it
//! ```
//!
//! All numbers are little-endian. A **batch** consists of the entries that one disk sync makes durable. The name of a
//! batch is the sequence number of its first entry.
//!
//! # Power cuts and damage
//!
//! A disk writes each sector of 512 bytes completely or not at all, and may write the sectors in any order. If the
//! power fails before a disk sync returns, some sectors of the batch are written and all others still contain zeros.
//! The result is a torn batch. No group of an entry consists only of zeros, so a reader can distinguish a torn batch
//! from damage. A sector with a changed bit contains neither what was written nor only zeros.

use synod_base::codec::checksum::crc;
use synod_base::codec::{self, DecodeError, EncodeError};
use synod_paxos::Record;
use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND, MAX_DATAGRAM, MAX_FRAME};
use thiserror::Error;

use super::identity::FIRST;
use crate::wire::datagram::BATCH_BYTES;

/// The offset of the first entry in a segment.
pub(super) const START: usize = 512;
/// The space reserved for the entry that seals a segment, in bytes.
pub(super) const SEAL: usize = entry_space(1);

/// The space reserved for records that are repeated at the start of a segment, in bytes; see
/// [`Standing`](synod_paxos::Standing).
pub(super) const STANDING: usize = entry_space(codec::LENGTH + 64);

/// The default full size of a segment, in bytes. When a member starts, it reads all segments that are not trimmed.
pub const SEGMENT: usize = 16 << 20;

/// The minimum size of a segment, in bytes. Any record without a large command fits into it.
pub const SMALLEST_SEGMENT: usize = segment_for(0);

/// Returns the size of the first segment of a journal whose segments have this full size.
pub fn first_size(full_size: usize) -> usize {
    (full_size / 16).max(SMALLEST_SEGMENT)
}

/// Returns the size of the smallest segment that holds a command of this size.
pub const fn segment_for(command: usize) -> usize {
    let large = if command > MAX_COMMAND { command } else { 0 };
    let entry = entry_space(codec::LENGTH + MAX_DATAGRAM + large);
    (START + STANDING + entry + SEAL).next_multiple_of(4096)
}

/// The commands of one turn fit into one segment, so a turn with commands costs one sync. Many no-ops may need several
/// segments, because a no-op is shorter in a message than in the journal.
const _: () = {
    let turn = space_of_all(BATCH_BYTES, MAX_DATAGRAM);
    assert!(START + STANDING + turn + SEAL <= SEGMENT);
    assert!(segment_for(LARGEST_COMMAND) <= SEGMENT);
};

const MAGIC: &[u8; 4] = b"synj";
/// The newest version of the segment format.
pub(crate) const VERSION: u32 = 3;

/// The contents of a segment, as a reader found them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scanned {
    pub(super) position: Position,
    pub(super) entries: Vec<Entry>,
    /// The offset at which the next entry begins.
    pub(super) end: usize,
    /// The bytes of the last batch, which ends at the offset `end`.
    pub(super) last_batch: Vec<u8>,
    /// The offset at which a torn batch ends; equal to `end` if there is no torn batch.
    pub(super) torn_until: usize,
}

impl Scanned {
    /// True if the segment is sealed. A sealed segment must have a next segment.
    pub(super) fn is_sealed(&self) -> bool {
        self.entries.last().is_some_and(|entry| entry.records.is_empty())
    }

    /// True if the head says that earlier segments are obsolete, but the process has ended before it could repeat
    /// their [`Standing`](synod_paxos::Standing) records.
    pub(super) fn lacks_standing(&self) -> bool {
        self.position.oldest > FIRST && self.entries.is_empty()
    }
}

/// Damage that a reader found in a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Damage {
    pub(super) at: usize,
    pub(super) why: Why,
    /// The number of intact entries before the damage.
    pub(super) sound: u64,
}

/// The reason why a part of a segment cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// The bytes have changed since they were written.
    Changed(&'static str),
    /// The bytes have not changed, but this version of the program cannot decode them.
    Unreadable(DecodeError),
    /// The segment has a newer format than this program can read.
    Newer(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) number: u64,
    /// The sequence number of the segment's first entry.
    pub(super) first: u64,
    /// The number of the oldest segment that the journal still needed when this segment was created.
    pub(super) oldest: u64,
    /// The size in bytes, if that is less than the full size.
    pub(super) size: Option<usize>,
}

impl Position {
    /// Reads the position from the first bytes of a segment, without checking these bytes. If the checksum of the first
    /// bytes is wrong, the position may be wrong too.
    pub(super) fn claimed(number: u64, bytes: &[u8]) -> Self {
        let word = |at: usize| bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes);
        let (first, oldest) = (word(16).unwrap_or_default(), word(24).unwrap_or_default());
        let size = word(32).and_then(|size| usize::try_from(size).ok()).filter(|size| *size > 0);
        Position { number, first, oldest: oldest.max(FIRST), size }
    }
}

/// The number of the oldest segment that is needed beside this one, according to its head.
pub(crate) fn oldest_needed(bytes: &[u8]) -> u64 {
    Position::claimed(FIRST, bytes).oldest
}

/// Creates the first bytes of a segment, up to the offset [`START`].
pub(super) fn head(owner: &[u8], Position { number, first, oldest, size }: Position) -> Vec<u8> {
    let mut head = Vec::with_capacity(START);
    // A stored head is compared with these bytes, so each position has one version.
    let (version, oldest): (u32, _) = match size {
        Some(_) => (3, oldest),
        None if oldest > FIRST => (2, oldest),
        None => (1, 0),
    };
    head.extend_from_slice(MAGIC);
    head.extend_from_slice(&version.to_le_bytes());
    head.extend_from_slice(&number.to_le_bytes());
    head.extend_from_slice(&first.to_le_bytes());
    head.extend_from_slice(&oldest.to_le_bytes());
    head.extend_from_slice(&(size.unwrap_or(0) as u64).to_le_bytes());
    head.resize(START - 4, 0);
    let checksum = crc(&[owner, &head]);
    head.extend_from_slice(&checksum.to_le_bytes());
    head
}

/// Checks that this program can read the format version of a segment.
///
/// In every version, a segment begins with the magic bytes and the version number, and both are read before any
/// checksum. If the version number is too new, but all other bytes are exactly what this program writes, then the
/// version number is damaged.
pub(super) fn version(owner: &[u8], bytes: &[u8], position: Position) -> Result<(), Damage> {
    let version = bytes.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk);
    let version = version.map_or(VERSION, |version| u32::from_le_bytes(*version));
    let (from, expected) = (MAGIC.len() + size_of::<u32>(), head(owner, position));
    if version <= VERSION || bytes.get(from..START) == expected.get(from..) {
        return Ok(());
    }
    Err(Damage { at: MAGIC.len(), why: Why::Newer(version), sound: 0 })
}

/// Returns true if a segment is shorter or longer than it was made. A damaged head does not tell that size.
pub(super) fn is_resized(owner: &[u8], bytes: &[u8], position: Position, full_size: usize) -> bool {
    let has_other_size = bytes.len() != position.size.unwrap_or(full_size);
    bytes.len() < START || (has_other_size && bytes.starts_with(&head(owner, position)))
}

/// The number of bytes in a segment before the zeros at its end. Most of a segment consists of zeros, so this function
/// compares a whole page at a time.
pub(crate) fn used(bytes: &[u8]) -> usize {
    let mut used = bytes;
    while let Some(rest) = used.strip_suffix(&[0; 4096]) {
        used = rest;
    }
    used.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// True if the segment contains no entry, not even a part of an entry.
pub(super) fn is_empty(bytes: &[u8]) -> bool {
    bytes.get(START..).is_none_or(|entries| used(entries) == 0)
}

pub(super) fn scan(owner: &[u8], bytes: &[u8], position: Position) -> Result<Scanned, Damage> {
    let (first, head) = (position.first, head(owner, position));
    if let Some(at) = (0..START).find(|at| bytes.get(*at) != head.get(*at)) {
        let why = "its head, the first 512 bytes, is not the one that was written here";
        return Err(Damage { at, why: Why::Changed(why), sound: 0 });
    }
    let mut entries: Vec<Entry> = Vec::new();
    let (mut at, mut last) = (START, START);
    loop {
        let next = entries.last().map_or(first, |entry| entry.sequence + 1);
        let batch = entries.last().map_or(first, |entry| entry.batch);
        let may_be = |name: u64| name == batch || name == next;
        let seals = entries.last().is_some_and(|entry| entry.records.is_empty());
        let sound = entries.len() as u64 - u64::from(seals);
        let damage = |at, why| Err(Damage { at, why: Why::Changed(why), sound });
        match decode_entry(owner, bytes, at) {
            Found::Entry(entry, end) if entry.sequence == next && may_be(entry.batch) => {
                if entry.sequence == entry.batch {
                    last = at;
                }
                entries.push(entry);
                at = end;
            }
            Found::Entry(..) => return damage(at, "an entry that does not follow the one before"),
            Found::Damaged => {
                return damage(at, "neither an entry nor what a power cut leaves of one");
            }
            Found::Unreadable(error) => {
                return Err(Damage { at, why: Why::Unreadable(error), sound });
            }
            Found::Torn { batch } if !may_be(batch) => {
                return damage(at, "a part of an entry that does not follow the one before");
            }
            Found::Zeros | Found::Torn { .. } => {
                let torn_until = remains(owner, bytes, at, may_be).map_err(|(at, why)| Damage {
                    at,
                    why: Why::Changed(why),
                    sound,
                })?;
                let last_batch = bytes.get(last..at).unwrap_or_default().to_vec();
                return Ok(Scanned { position, entries, end: at, last_batch, torn_until });
            }
        }
    }
}

/// Finds the end of a torn batch that begins at the offset `from`. Returns an error if one torn batch cannot
/// explain these bytes. The function `may_be` returns true if a batch can have this name.
fn remains(
    owner: &[u8],
    bytes: &[u8],
    from: usize,
    may_be: impl Fn(u64) -> bool,
) -> Result<usize, (usize, &'static str)> {
    let rest = bytes.get(from..).unwrap_or_default();
    let used = used(rest).next_multiple_of(ALIGN);
    if !plausible(from, rest.get(..used).unwrap_or(rest)) {
        return Err((from, "not what a power cut leaves of an entry"));
    }
    let mut of_batch = None;
    for at in (from..from + used).step_by(ALIGN) {
        let Some(batch) = batch_at(owner, bytes, at) else { continue };
        if !may_be(batch) || of_batch.is_some_and(|other| other != batch) {
            return Err((at, "entries follow that were written after this place was durable"));
        }
        of_batch = Some(batch);
    }
    Ok(from + used)
}

/// The size of a sector in bytes, which a disk writes completely or not at all.
const SECTOR: usize = 512;
/// The alignment of entries in bytes, which keeps each entry's header within one sector.
pub(super) const ALIGN: usize = 32;
const ENTRY_HEADER: usize = 32;
const ENTRY_MAGIC: &[u8; 4] = b"syne";
/// The size of a group in bytes: 15 bytes of the payload, and the mark.
const GROUP: usize = 16;
/// The mark, which is the last byte of each group. The mark has four bits set, so a flipped bit cannot turn it into
/// zero.
const MARK: u8 = 0xa5;
/// The maximum size of an entry's payload, in bytes. Records that do not fit into the payload of one entry go into
/// further entries.
pub(super) const MOST_PAYLOAD: usize = codec::LENGTH + MAX_FRAME;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The sequence number of the entry in its journal, counted from 1.
    pub(super) sequence: u64,
    /// The sequence number of the first entry in the same batch.
    pub(super) batch: u64,
    pub(super) records: Vec<Record>,
}

/// What a reader finds at an offset of a segment.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// An intact entry, and the offset of the next entry.
    Entry(Entry, usize),
    /// An entry that is incomplete, because some of its sectors were not written.
    Torn { batch: u64 },
    /// There are only zeros, so no entry begins here.
    Zeros,
    /// Damaged bytes: the program never writes such bytes, and a power cut cannot leave them behind.
    Damaged,
    /// An entry with correct checksums that this version of the program cannot decode.
    Unreadable(DecodeError),
}

/// The reason why records cannot be written.
#[derive(Debug, Error)]
pub(super) enum EntryError {
    /// A record exceeds the maximum length.
    #[error("a record cannot be saved, since {0}")]
    Record(#[from] EncodeError),
    /// The encoded entries would be decoded to different records.
    #[error("an entry for {0} records would not be read as it was written, so it is not")]
    Unfaithful(usize),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Payload {
    pub(super) records: usize,
    pub(super) bytes: Vec<u8>,
}

impl Payload {
    /// The space that an entry with this payload takes, in bytes.
    pub(super) fn space(&self) -> usize {
        entry_space(self.bytes.len())
    }
}

/// Appends an encoded entry to `out`. The argument `owner` is the journal's label, which the checksums include. The
/// payload must have at most [`MOST_PAYLOAD`] bytes.
pub(super) fn encode_entry(
    owner: &[u8],
    sequence: u64,
    batch: u64,
    payload: &[u8],
    out: &mut Vec<u8>,
) {
    let start = out.len();
    out.resize(start + entry_space(payload.len()), 0);
    let (header, groups) = out.split_at_mut(start).1.split_at_mut(ENTRY_HEADER);
    // The mark overwrites the first byte of the next group, because copying 16 bytes is faster than copying 15.
    let whole = payload.len().saturating_sub(1) / (GROUP - 1);
    let (first, last) = groups.as_chunks_mut::<GROUP>().0.split_at_mut(whole);
    for (group, bytes) in first.iter_mut().zip(payload.array_windows().step_by(GROUP - 1)) {
        *group = *bytes;
        group[GROUP - 1] = MARK;
    }
    let rest = payload.split_at(whole * (GROUP - 1)).1;
    last.as_flattened_mut().split_at_mut(rest.len()).0.copy_from_slice(rest);
    last.iter_mut().for_each(|group| group[GROUP - 1] = MARK);
    let mut fields = [0; ENTRY_HEADER];
    fields[..4].copy_from_slice(ENTRY_MAGIC);
    fields[4..8].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    fields[8..16].copy_from_slice(&sequence.to_le_bytes());
    fields[16..24].copy_from_slice(&batch.to_le_bytes());
    fields[24..28].copy_from_slice(&crc(&[groups]).to_le_bytes());
    let checksum = crc(&[owner, &fields[..28]]);
    fields[28..].copy_from_slice(&checksum.to_le_bytes());
    header.copy_from_slice(&fields);
}

/// The size of an entry whose payload has this length, in bytes.
const fn entry_space(payload: usize) -> usize {
    ENTRY_HEADER + groups_size(payload)
}

/// The maximum length of a payload whose entry takes no more than `space` bytes.
pub(super) const fn payload_within(space: usize) -> usize {
    let groups = space.saturating_sub(ENTRY_HEADER) / ALIGN * ALIGN;
    groups / GROUP * (GROUP - 1)
}

/// An upper bound for the total size of the entries that store these records, in bytes. The records have `bytes` bytes
/// in total, and each record has at most `each` bytes. If the next record does not fit into an entry, a new entry
/// begins.
const fn space_of_all(bytes: usize, each: usize) -> usize {
    let entries = 1 + bytes / (MOST_PAYLOAD - codec::LENGTH - each);
    entry_space(bytes) + entries * (entry_space(codec::LENGTH) + ALIGN)
}

/// The space that the groups of a payload take, in bytes.
const fn groups_size(payload: usize) -> usize {
    (payload.div_ceil(GROUP - 1) * GROUP).next_multiple_of(ALIGN)
}

/// Decodes the entry, if any, that begins at the offset `at` of a segment. The offset must be a multiple of [`ALIGN`].
fn decode_entry(owner: &[u8], segment: &[u8], at: usize) -> Found {
    let Some(header) = segment.get(at..at + ENTRY_HEADER) else { return Found::Zeros };
    if header.iter().all(|byte| *byte == 0) {
        return Found::Zeros;
    }
    let Some(Header { length, sequence, batch, checksum }) = Header::decode(owner, header) else {
        return Found::Damaged;
    };
    if length > MOST_PAYLOAD {
        return Found::Unreadable(DecodeError::TooLong { bytes: length, most: MOST_PAYLOAD });
    }
    let start = at + ENTRY_HEADER;
    let end = start + groups_size(length);
    let Some(groups) = segment.get(start..end) else { return Found::Damaged };
    if crc(&[groups]) == checksum {
        return match codec::decode(&payload(groups, length), MOST_PAYLOAD) {
            Ok(records) => Found::Entry(Entry { sequence, batch, records }, end),
            Err(error) => Found::Unreadable(error),
        };
    }
    match sectors(start, groups).any(|part| part.iter().all(|byte| *byte == 0)) {
        true => Found::Torn { batch },
        false => Found::Damaged,
    }
}

/// The name of the batch to which the entry at this offset belongs; `None` if the entry has no valid header.
fn batch_at(owner: &[u8], segment: &[u8], at: usize) -> Option<u64> {
    Header::decode(owner, segment.get(at..at + ENTRY_HEADER)?).map(|header| header.batch)
}

/// True if a power cut can leave these bytes behind: each sector contains either only zeros, or only headers and
/// groups. The argument `start` is the offset of the bytes in the segment, and must be a multiple of [`ALIGN`].
fn plausible(start: usize, bytes: &[u8]) -> bool {
    let marked = |group: &[u8]| group.last() == Some(&MARK);
    let header = |two: &[u8]| two.starts_with(ENTRY_MAGIC);
    sectors(start, bytes).all(|sector| {
        sector.iter().all(|byte| *byte == 0)
            || sector.chunks(ALIGN).all(|two| {
                let zeros = two.iter().all(|byte| *byte == 0);
                zeros || header(two) || two.chunks(GROUP).all(marked)
            })
    })
}

/// Splits bytes at the boundaries of disk sectors.
fn sectors(start: usize, bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let first = (SECTOR - start % SECTOR).min(bytes.len());
    let (first, rest) = bytes.split_at_checked(first).unwrap_or((bytes, &[]));
    std::iter::once(first).chain(rest.chunks(SECTOR))
}

/// Extracts the payload from its groups. The argument `length` may be wrong, so it does not determine how much memory
/// is allocated.
fn payload(groups: &[u8], length: usize) -> Vec<u8> {
    let groups = groups.as_chunks::<GROUP>().0;
    let mut parts = vec![[0; GROUP - 1]; groups.len()];
    for (part, [bytes @ .., _mark]) in parts.iter_mut().zip(groups) {
        *part = *bytes;
    }
    let mut payload = parts.into_flattened();
    payload.truncate(length);
    payload
}

struct Header {
    length: usize,
    sequence: u64,
    batch: u64,
    checksum: u32,
}

impl Header {
    fn decode(owner: &[u8], bytes: &[u8]) -> Option<Self> {
        let (checked, own) = bytes.split_last_chunk::<4>()?;
        if u32::from_le_bytes(*own) != crc(&[owner, checked]) {
            return None;
        }
        let (magic, rest) = checked.split_first_chunk::<4>()?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let (sequence, rest) = rest.split_first_chunk::<8>()?;
        let (batch, rest) = rest.split_first_chunk::<8>()?;
        let (checksum, _) = rest.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes(*length) as usize;
        (magic == ENTRY_MAGIC).then_some(Header {
            length,
            sequence: u64::from_le_bytes(*sequence),
            batch: u64::from_le_bytes(*batch),
            checksum: u32::from_le_bytes(*checksum),
        })
    }
}

/// Encodes records into payloads of at most `most` bytes each.
pub(super) fn payloads(records: &[Record], most: usize) -> Result<Vec<Payload>, EntryError> {
    let room = most.saturating_sub(codec::LENGTH);
    let (mut payloads, mut open) = (Vec::new(), Part::new(&[]));
    let size = |record: &Record| match record.parts().1 {
        Record::VotedBatch(batch) => batch.decrees.size(),
        _ => 0,
    };
    open.bytes.reserve(records.iter().map(size).sum::<usize>().min(room));
    for record in records {
        let before = open.bytes.len();
        codec::encode(record, room, &mut open.bytes)?;
        if open.bytes.len() - 1 > room {
            let last = open.bytes.split_off(before);
            payloads.push(std::mem::replace(&mut open, Part::new(&last)).close()?);
        }
        open.records += 1;
    }
    payloads.push(open.close()?);
    Ok(payloads)
}

/// Encoded records, after one byte that is reserved for their number.
struct Part {
    records: usize,
    bytes: Vec<u8>,
}

impl Part {
    fn new(first: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(codec::USUAL + first.len());
        bytes.push(0);
        bytes.extend_from_slice(first);
        Part { records: 0, bytes }
    }

    /// Creates the payload, which consists of the number of records and the records themselves.
    fn close(mut self) -> Result<Payload, EncodeError> {
        match (self.bytes.first_mut(), self.records) {
            // The codec writes such a number as one byte.
            (Some(first), few @ ..=250) => *first = few as u8,
            (_, many) => {
                drop(self.bytes.splice(..1, codec::to_vec(&(many as u64), codec::LENGTH)?))
            }
        }
        Ok(Payload { records: self.records, bytes: self.bytes })
    }
}

/// Checks that the encoded entries are decoded to exactly these records.
pub(super) fn verify(owner: &[u8], entries: &[u8], records: &[Record]) -> Result<(), EntryError> {
    let (mut at, mut rest) = (0, records);
    while let Found::Entry(entry, end) = decode_entry(owner, entries, at) {
        let Some(left) = rest.strip_prefix(&*entry.records) else { break };
        (at, rest) = (end, left);
    }
    let faithful = at == entries.len() && rest.is_empty();
    faithful.ok_or(EntryError::Unfaithful(records.len()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use synod_paxos::{Ballot, ClientId, Command, Decree, Instance, LeaderId, RequestId, Vote};

    use super::*;

    const OWNER: &[u8] = b"somebody";

    /// Returns a record that contains a vote and is encoded to this many bytes.
    fn vote(bytes: usize) -> Record {
        let ballot = Ballot { round: 1, leader: LeaderId(0) };
        let vote = |decree| Record::Voted(Vote { instance: Instance(9), ballot, decree });
        let id = RequestId { client: ClientId::original(1), sequence: 2 };
        let command = |payload: usize| {
            let payload = vec![7; payload].into();
            vote(Decree::Command(Command { id, acknowledged: 1, payload }))
        };
        let size = |record: &Record| codec::to_vec(record, usize::MAX).unwrap().len();
        let noop = vote(Decree::Noop);
        if size(&noop) == bytes {
            return noop;
        }
        let fits = |payload: &usize| size(&command(*payload)) == bytes;
        (0..=bytes).rev().find(fits).map(command).unwrap()
    }

    fn entries(records: &[Record], most: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (at, payload) in (1..).zip(payloads(records, most).unwrap()) {
            encode_entry(OWNER, at, 1, &payload.bytes, &mut bytes);
        }
        bytes
    }

    /// Each payload contains consecutive records, is not too long, and has no space for the next record.
    #[test]
    fn records_are_split_by_their_bytes() {
        for most in [100, 1000, MOST_PAYLOAD] {
            let room = most - codec::LENGTH;
            for size in
                [5, 20, room / 3, room / 3 + 1, room - 1, room].into_iter().map(|s| s.max(20))
            {
                let records = vec![vote(size); 3 * room / size + 2];
                let payloads = payloads(&records, most).unwrap();
                let mut left = &*records;
                for (index, payload) in payloads.iter().enumerate() {
                    let (here, rest) = left.split_at(payload.records);
                    assert_eq!(
                        codec::decode::<Vec<Record>>(&payload.bytes, most).as_deref(),
                        Ok(here)
                    );
                    let last = index + 1 == payloads.len();
                    assert!(last || (payload.records + 1) * size > room, "{most}: {size}");
                    left = rest;
                }
                assert!(left.is_empty());
                verify(OWNER, &entries(&records, most), &records).unwrap();
            }
            let error = super::payloads(&[vote(5), vote(room + 1)], most).unwrap_err();
            assert!(
                matches!(error, EntryError::Record(EncodeError::TooLong(most)) if most == room)
            );
        }
    }

    #[test]
    fn entries_that_would_be_read_differently_are_not_written() {
        let records = [vote(5), vote(40), Record::Round(3)];
        let good = entries(&records, 50);
        verify(OWNER, &good, &records).unwrap();
        assert!(verify(OWNER, &good, &records[..2]).is_err(), "more is read");
        assert!(verify(OWNER, &good[..good.len() / 2], &records).is_err(), "less is read");
        let other = [vote(5), vote(41), Record::Round(3)];
        assert!(verify(OWNER, &good, &other).is_err(), "something else is read");
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(verify(OWNER, &bad, &records).is_err(), "bit {bit}");
        }
    }

    /// The checksums of the entry are correct, but this version of the program never writes such bytes.
    #[test]
    fn an_entry_that_cannot_be_decoded_is_not_damage() {
        let found = |payload: &[u8]| {
            let mut bytes = Vec::new();
            encode_entry(OWNER, 1, 1, payload, &mut bytes);
            decode_entry(OWNER, &bytes, 0)
        };
        assert_matches!(found(&[0]), Found::Entry(..));
        assert_eq!(found(&[0, 0]), Found::Unreadable(DecodeError::Trailing(1)));
        assert_matches!(found(&[1, 99]), Found::Unreadable(DecodeError::Value(_)));
        assert_matches!(found(&[9]), Found::Unreadable(DecodeError::End(1)));
        let long = DecodeError::TooLong { bytes: MOST_PAYLOAD + 1, most: MOST_PAYLOAD };
        assert_eq!(found(&vec![0; MOST_PAYLOAD + 1]), Found::Unreadable(long));
    }

    #[test]
    fn payload_within_is_the_longest_payload_that_fits() {
        for space_left in ENTRY_HEADER..4000 {
            let most = payload_within(space_left);
            assert!(
                entry_space(most) <= space_left && entry_space(most + 1) > space_left,
                "{space_left}"
            );
        }
        for (count, each) in [(1, 5), (40, 40_000), (300_000, 7), (200, 65_000)] {
            let records = vec![vote(each.max(20)); count];
            let bytes = count * each.max(20);
            assert!(entries(&records, MOST_PAYLOAD).len() <= space_of_all(bytes, each.max(20)));
        }
    }
}
