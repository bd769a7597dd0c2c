//! A journal on disk, which stores entries in segments and makes one disk sync for each batch of entries.
//!
//! **Architecture invariant: the journal never removes anything on which a peer may rely.** When a member starts, the
//! journal removes the last batch only if some of the batch's sectors were never written. If the power fails during a
//! disk sync, sectors of the last batch may be missing, but the member has not yet sent any message that depends on
//! this batch. If the journal differs in any other way from what was written, the node stops.
//!
//! **Architecture invariant: when a member starts, the journal syncs to disk all records that it finds, before anybody
//! uses them.**
//!
//! This file has four parts: appending records, creating a new journal, reading, and errors.

use std::collections::VecDeque;
use std::io;

use synod_base::codec::DecodeError;
use synod_paxos::{DiskId, Instance, Invariants, Record, Standing, Storage, holds};
use thiserror::Error;
use tracing::warn;

use super::identity::{
    FIRST, IDENTITY, JournalId, Label, LabelFile, Listing, Owner, PEERS, SEGMENTS, bind, new_label,
    read_label, segment_name, write_label,
};
use super::peers::has_joined;
use super::segment::{
    self, Damage, EntryError, Payload, Position, SEAL, SMALLEST_SEGMENT, STANDING, Scanned, Why,
};
use super::{Journal, JournalStats};
use crate::advice::{self, Remedy};
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::folder::{Filling, Folder, LONGEST_WAIT, Made, Maker, Medium, SPARE};
use crate::membership::identity::ClusterIdentity;

/// A journal on disk.
#[derive(Debug)]
pub struct DiskJournal {
    /// The field `ahead` is declared before the folder, so that the background thread of `ahead` ends before the folder
    /// is unlocked.
    ahead: Ahead,
    folder: Box<dyn Folder>,
    id: JournalId,
    joins: bool,
    owner: Vec<u8>,
    /// The size in bytes up to which segments grow.
    full_size: usize,
    open: Open,
    /// The segments before the open segment.
    sealed: VecDeque<Sealed>,
    /// The records that the journal repeats in a new segment when it deletes older segments.
    standing: Standing,
    /// The sequence number of the next entry.
    next: u64,
    /// True once an error has occurred. After an error it is unknown which entries are durable, so the journal writes
    /// nothing more.
    failed: bool,
    syncs: u64,
    /// The memory in which batches are encoded. It is empty between them.
    buffer: Vec<u8>,
    buggify: Buggify,
}

/// The record that marks each start of the journal's role. Leaders save rounds from 1 on, so a role that finds round 0
/// learns nothing from it, and every version of synod can read the mark.
const START: Record = Record::Round(0);

/// The next segment, which is prepared in the background once half of the open segment is full.
#[derive(Debug)]
struct Ahead {
    maker: Box<dyn Maker>,
    /// True once the journal has tried to start the preparation of the next segment, even if the attempt has failed.
    tried: bool,
    /// The number of times that a turn had to wait for a new segment.
    late: u64,
    /// The number of batches that this process has written to the open segment, and their total size.
    written: (usize, usize),
}

/// After batches of this average size, the next segment is a hole instead of zeros. A sync then also records new blocks
/// of the file, which costs less than writing so many bytes twice.
const LARGE_BATCH: Limit = Limit::new(24 << 10, Site::SparseSegments, 0);

/// The buffer shrinks to this many bytes after a larger batch.
const MAX_KEPT_BUFFER: usize = 2 << 20;

/// A segment with more bytes in use than this takes no further batch, even if it has room.
const MAX_USED: Limit = Limit::new(usize::MAX, Site::ShortSegments, 8 << 10);

/// The space for the entries of one batch, in bytes, unless a segment has less. A longer entry is a batch by itself.
const MAX_BATCH: Limit = Limit::new(usize::MAX, Site::OneEntryPerBatch, 0);

/// The segment to which the journal appends entries.
#[derive(Debug)]
struct Open {
    file: Box<dyn Medium>,
    number: u64,
    size: usize,
    /// The offset in this segment at which the next entry begins.
    end: usize,
    /// The last instance for which this segment contains a vote.
    last: Option<Instance>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sealed {
    number: u64,
    size: usize,
    /// The last instance for which this segment contains a vote.
    last: Option<Instance>,
}

/// Returns the space that a segment of this size has for the entries of one batch, in bytes.
fn room_in(size: usize) -> usize {
    size.saturating_sub(segment::START + STANDING + SEAL)
}

fn last_vote<'a>(records: impl IntoIterator<Item = &'a Record>) -> Option<Instance> {
    records.into_iter().filter_map(Record::last_vote).max()
}

/// Turns a file full of zeros into a segment. The segment is durable when the call returns.
fn begin_segment(
    folder: &mut dyn Folder,
    mut file: Box<dyn Medium>,
    owner: &[u8],
    position: Position,
) -> io::Result<Box<dyn Medium>> {
    file.write_at(0, &segment::head(owner, position))?;
    file.sync()?;
    folder.rename(SPARE, &segment_name(position.number))?;
    folder.sync()?;
    Ok(file)
}

impl DiskJournal {
    /// Opens a journal that [`create`] has made before. When the call returns, all records found are durable, the
    /// remains of a torn batch are cleared, and a segment that was only begun has its standing records.
    pub fn open(
        mut folder: Box<dyn Folder>,
        identity: &Label,
    ) -> Result<(Self, Recovered), JournalError> {
        let read = read(&*folder, Some(identity))?;
        clear_up(&mut *folder, identity, &read)?;
        let after = read.begins + read.scanned.len() as u64;
        let mut next = read.scanned.first().map_or(FIRST, |first| first.position.first);
        let (mut now, mut sealed, mut standing) = (None, VecDeque::new(), Standing::default());
        for (number, segment) in (read.begins..).zip(&read.scanned) {
            next += segment.entries.len() as u64;
            let records = || segment.entries.iter().flat_map(|entry| &entry.records);
            records().for_each(|record| standing.add(record));
            let last = last_vote(records());
            let size = segment.position.size.unwrap_or(read.owner.label.segment);
            if number + 1 < after {
                sealed.push_back(Sealed { number, size, last });
            }
            // The last process may have ended while it wrote to one of the last two segments. All earlier segments are
            // complete.
            if number + 2 < after {
                continue;
            }
            let file = segment_name(number);
            let opened = folder.open(&file).map_err(at(&file))?;
            let mut open = Open { file: opened, number, size, end: segment.end, last };
            open.renew(segment).map_err(at(&file))?;
            // Every segment but the last must be sealed.
            if number + 1 < after && !segment.is_sealed() {
                open.seal(&read.owner.bytes, &mut next).map_err(at(&file))?;
            }
            now = Some(open);
        }
        let Some(open) = now else { return Err(JournalError::Missing) };
        let ahead = Ahead { maker: folder.maker(), tried: false, late: 0, written: (0, 0) };
        let (id, owner, full_size) =
            (read.owner.label.id, read.owner.bytes.clone(), read.owner.label.segment);
        let (failed, syncs) = (false, 0);
        let mut journal = DiskJournal {
            ahead,
            folder,
            id,
            joins: read.owner.label.joins,
            owner,
            full_size,
            open,
            sealed,
            standing,
            next,
            failed,
            syncs,
            buffer: Vec::new(),
            buggify: Buggify::NONE,
        };
        if read.scanned.last().is_some_and(Scanned::lacks_standing) {
            let file = segment_name(journal.open.number);
            journal.append(journal.standing.records()).map_err(at(&file))?;
        }
        journal.begin_ahead();
        Ok((journal, read.recovered()))
    }

    pub(crate) fn buggified(self, buggify: Buggify) -> Self {
        DiskJournal { buggify, ..self }
    }

    /// The id of this journal.
    pub fn id(&self) -> JournalId {
        self.id
    }

    /// The id under which epochs name this journal.
    pub fn disk(&self) -> DiskId {
        disk_id(self.id, self.joins)
    }

    /// True if this journal knows about its files what `opened` has just read from them. A power cut may have brought
    /// deleted segments back.
    pub(crate) fn agrees_with(&self, opened: &DiskJournal) -> bool {
        let end = |it: &DiskJournal| (it.next, it.open.number, it.open.end, it.open.last);
        end(self) == end(opened)
            && self.standing == opened.standing
            && self.sealed.iter().all(|segment| opened.sealed.contains(segment))
    }

    /// The size of the segment that is prepared ahead.
    fn next_size(&self) -> usize {
        self.full_size.min(2 * self.open.size)
    }

    fn refuse_after_failure(&self) -> io::Result<()> {
        if self.failed { Err(io::Error::other("this journal has failed before")) } else { Ok(()) }
    }

    /// Encodes records as the payloads of entries.
    fn payloads(&self, records: &[Record]) -> Result<Vec<Payload>, EntryError> {
        let most = segment::payload_within(room_in(self.full_size)).min(segment::MOST_PAYLOAD);
        if !self.buggify.has(Site::OneRecordPerEntry) {
            return segment::payloads(records, most);
        }
        let mut payloads = Vec::new();
        for record in records.chunks(1) {
            payloads.extend(segment::payloads(record, most)?);
        }
        Ok(payloads)
    }

    /// Writes these records in one batch if a segment has enough space, and otherwise in several batches. All records
    /// are durable when the call returns.
    fn write(&mut self, mut records: &[Record], payloads: &[Payload]) -> io::Result<()> {
        let room = room_in(self.full_size).min(self.buggify.limit(MAX_BATCH));
        let mut rest = payloads;
        while !rest.is_empty() {
            let mut space = 0;
            let fits = rest.iter().take_while(|payload| {
                space += payload.space();
                space <= room
            });
            let (batch, later) = rest.split_at(fits.count().max(1));
            let count = batch.iter().map(|payload| payload.records).sum();
            let (now, others) = records.split_at_checked(count).unwrap_or((records, &[]));
            self.write_batch(now, batch)?;
            (records, rest) = (others, later);
        }
        Ok(())
    }

    fn write_batch(&mut self, records: &[Record], payloads: &[Payload]) -> io::Result<()> {
        let space: usize = payloads.iter().map(Payload::space).sum();
        let (mut again, mut oldest) = (Vec::new(), FIRST);
        if self.open.end + space + SEAL > self.open.size
            || self.open.end > self.buggify.limit(MAX_USED)
        {
            let standing = self.standing.records();
            // The members of several epochs may not fit beside this batch. Old segments then stay until the next one.
            let parts =
                segment::payloads(&standing, segment::MOST_PAYLOAD).map_err(io::Error::other)?;
            let with_standing = parts.iter().map(Payload::space).sum::<usize>() + space;
            let fits_into = |size| with_standing <= room_in(size) + STANDING;
            let size = if fits_into(self.next_size()) { self.next_size() } else { self.full_size };
            let fits = fits_into(size);
            oldest = self.begin_segment(size, fits)?;
            if oldest > FIRST && fits {
                again = standing;
            }
        }
        let batch = self.next;
        let mut bytes = std::mem::take(&mut self.buffer);
        bytes.reserve_exact(space);
        let first = match again.is_empty() {
            true => Vec::new(),
            false => segment::payloads(&again, segment::MOST_PAYLOAD).map_err(io::Error::other)?,
        };
        for Payload { bytes: payload, .. } in first.iter().chain(payloads) {
            segment::encode_entry(&self.owner, self.next, batch, payload, &mut bytes);
            self.next += 1;
        }
        if cfg!(debug_assertions) {
            let all: Vec<Record> = again.iter().chain(records).cloned().collect();
            segment::verify(&self.owner, &bytes, &all).map_err(io::Error::other)?;
        }
        self.open.write(&bytes)?;
        self.syncs += 1;
        self.ahead.written = (self.ahead.written.0 + 1, self.ahead.written.1 + bytes.len());
        bytes.clear();
        bytes.shrink_to(MAX_KEPT_BUFFER);
        self.buffer = bytes;
        records.iter().for_each(|record| self.standing.add(record));
        self.open.last = self.open.last.max(last_vote(records));
        self.drop_before(oldest)
    }

    /// Starts the next segment, and then seals the open segment. Returns the number of the oldest segment that the
    /// journal still needs. That is the first segment with a vote that is not trimmed, or the new segment if there is
    /// no such vote.
    fn begin_segment(&mut self, size: usize, may_delete: bool) -> io::Result<u64> {
        let Open { number, last, .. } = self.open;
        self.sealed.push_back(Sealed { number, size: self.open.size, last });
        let (number, first) = (number + 1, self.next + 1);
        // Without a trim point, all votes are needed. A leader has neither, and needs only its last round.
        let trimmed = self.standing.trimmed();
        let stays = |last: Option<Instance>| !may_delete || last.is_some() && last >= trimmed;
        let needed = self.sealed.iter().find(|segment| stays(segment.last));
        let oldest = needed.map_or(number, |segment| segment.number);
        let file = self.spare(size)?;
        let position =
            Position { number, first, oldest, size: (size < self.full_size).then_some(size) };
        let file = begin_segment(&mut *self.folder, file, &self.owner, position)?;
        self.open.seal(&self.owner, &mut self.next)?;
        self.open = Open { file, number, size, end: segment::START, last: None };
        (self.ahead.tried, self.ahead.written) = (false, (0, 0));
        Ok(oldest)
    }

    /// Deletes all segments before the segment `oldest`. All votes in the deleted segments are trimmed. The new segment
    /// contains durable copies of all records that are still needed, except votes.
    fn drop_before(&mut self, oldest: u64) -> io::Result<()> {
        while let Some(segment) = self.sealed.pop_front_if(|segment| segment.number < oldest) {
            self.folder.remove(&segment_name(segment.number))?;
        }
        Ok(())
    }

    /// Returns the file that was prepared for the next segment. If none of this size was prepared, a file is created now.
    fn spare(&mut self, size: usize) -> io::Result<Box<dyn Medium>> {
        match self.ahead.maker.finish(LONGEST_WAIT) {
            Some(Made { file: Err(error), .. }) if error.kind() == io::ErrorKind::TimedOut => {
                Err(error)
            }
            // Only a large batch needs more. It must not wait until so many zeros are written.
            _ if size > self.next_size() => {
                self.ahead.late += 1;
                Filling::new(self.folder.make(SPARE)?, size).sparse().at_once()
            }
            Some(Made { file: Ok(file), late }) => {
                self.ahead.late += u64::from(late);
                Ok(file)
            }
            Some(Made { file: Err(_), .. }) | None => {
                self.ahead.late += 1;
                Filling::new(self.folder.make(SPARE)?, size).at_once()
            }
        }
    }

    /// Starts to prepare the next segment if half of the open segment is full. Errors are only logged here, because an
    /// error does not matter until the segment is needed.
    fn begin_ahead(&mut self) {
        if self.ahead.tried || self.open.end < self.open.size.min(self.buggify.limit(MAX_USED)) / 2
        {
            return;
        }
        self.ahead.tried = true;
        if self.buggify.has(Site::LateSegments) && self.open.number % 2 == 1 {
            return;
        }
        let begun = self.folder.make(SPARE).and_then(|file| {
            let filling = Filling::new(file, self.next_size()).buggified(self.buggify);
            let (batches, bytes) = self.ahead.written;
            let has_large_batches = bytes > batches * self.buggify.limit(LARGE_BATCH);
            self.ahead.maker.begin(if has_large_batches { filling.sparse() } else { filling })
        });
        if let Err(error) = begun {
            warn!(%error, "cannot begin to make the next segment ahead; it is made when it is needed");
        }
    }
}

/// Deletes unfinished files, and makes the names of all other files durable. The last process may have ended before it
/// made the names of its files durable.
fn clear_up(folder: &mut dyn Folder, identity: &Label, read: &Read) -> Result<(), JournalError> {
    let foreign = &read.listing.foreign;
    if !foreign.is_empty() {
        let (member, files) = (&identity.member, foreign.join(", "));
        warn!(%member, %files, "files in the data directory that are no journal's; they are left alone");
    }
    let dropped = read.listing.segments.iter().copied().filter(|number| *number < read.begins);
    let leftovers = read.listing.leftovers.iter().cloned().chain(dropped.map(segment_name));
    for name in leftovers {
        folder.remove(&name).map_err(at(&name))?;
    }
    folder.sync().map_err(at("the data directory"))
}

impl Open {
    /// Makes the last batch durable, and clears the remains of a torn batch.
    ///
    /// The journal writes the last batch again, because there are two reasons why the batch may not be durable. If the
    /// last process ended before a disk sync returned, the batch may exist only in the page cache. After a failed disk
    /// sync, the operating system may treat the batch as written although the disk does not contain it.
    fn renew(&mut self, segment: &Scanned) -> io::Result<()> {
        let mut bytes = segment.last_batch.clone();
        let from = self.end.saturating_sub(bytes.len());
        bytes.resize(segment.torn_until.saturating_sub(from), 0);
        self.file.write_at(from, &bytes)?;
        self.file.sync()
    }

    /// Appends encoded entries to the segment, and makes them durable.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(self.end, bytes)?;
        self.end += bytes.len();
        self.file.sync()
    }

    /// Seals the segment by appending an entry without records.
    fn seal(&mut self, owner: &[u8], next: &mut u64) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(SEAL);
        for payload in segment::payloads(&[], segment::MOST_PAYLOAD).map_err(io::Error::other)? {
            segment::encode_entry(owner, *next, *next, &payload.bytes, &mut bytes);
        }
        *next += 1;
        self.write(&bytes)
    }
}

impl Journal for DiskJournal {
    fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.refuse_after_failure()?;
        // If a record is too long, the error is returned before anything is written, so the journal stays usable.
        let payloads = self
            .payloads(&records)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        self.failed = true;
        self.write(&records, &payloads)?;
        self.failed = false;
        self.begin_ahead();
        Ok(())
    }

    fn mark_start(&mut self) -> io::Result<()> {
        self.append(vec![START])
    }

    /// An entry would do too, but an idle acceptor could never delete it: it keeps all segments from its first
    /// untrimmed vote on.
    fn probe(&mut self) -> io::Result<()> {
        self.refuse_after_failure()?;
        self.failed = true;
        // A sync without a write would not reach the disk. The place of the seal has zeros anyway.
        self.open.file.write_at(self.open.end, &[0; SEAL])?;
        self.open.file.sync()?;
        self.failed = false;
        self.syncs += 1;
        Ok(())
    }

    fn entry_count(&self) -> u64 {
        self.next - FIRST
    }

    fn invariants(&self) -> Invariants {
        let Open { number, size, end, .. } = self.open;
        let (units, fits) = (end % segment::ALIGN == 0, (segment::START..=size).contains(&end));
        holds(units && fits, "the end of the journal is not between the units of its segment")?;
        // Every segment but the last ends with a seal.
        let seals = number.checked_sub(FIRST).ok_or("the first segment is not reached")?;
        holds(self.next >= FIRST + seals, "there are fewer entries than seals")?;
        let numbers = self.sealed.iter().map(|segment| segment.number);
        let before = number.saturating_sub(self.sealed.len() as u64)..number;
        holds(
            self.failed || numbers.eq(before),
            "the sealed segments do not lead to the open one",
        )?;
        let begins = self.ahead.tried || end < size / 2;
        holds(self.failed || begins, "the next segment is not made ahead")
    }

    fn stats(&self) -> Option<JournalStats> {
        let sealed: u64 = self.sealed.iter().map(|segment| segment.size as u64).sum();
        Some(JournalStats {
            bytes: sealed + self.open.size as u64,
            used: sealed + self.open.end as u64,
            entries: self.entry_count(),
            syncs: self.syncs,
            late_segments: self.ahead.late,
            ..JournalStats::default()
        })
    }
}

/// Creates an empty journal with this id for a member that has never run. Segments grow up to `segment`
/// bytes. If the member already has a journal but has never run, the existing journal is kept.
///
/// The label is written last, because a folder becomes a journal only with the label. If the process ends before the
/// label is written, the next call starts from the beginning. A complete journal must be kept because other members may
/// already have saved its id.
pub fn create(
    folder: &mut dyn Folder,
    identity: &Label,
    segment: usize,
    id: JournalId,
) -> Result<(), JournalError> {
    create_as(folder, identity, segment, id, false)
}

/// Like [`create`], for a role that joins a running cluster. Any complete journal is kept, even if it has been in use.
pub fn create_to_join(
    folder: &mut dyn Folder,
    identity: &Label,
    segment: usize,
    id: JournalId,
) -> Result<(), JournalError> {
    if list(folder)?.identity { Ok(()) } else { create_as(folder, identity, segment, id, true) }
}

fn create_as(
    folder: &mut dyn Folder,
    identity: &Label,
    segment: usize,
    id: JournalId,
    joins: bool,
) -> Result<(), JournalError> {
    if is_made(folder, identity)? {
        return folder.sync().map_err(at("the data directory"));
    }
    let label = LabelFile { joins, ..new_label(identity, segment, id)? };
    let first = segment_name(FIRST);
    let size = segment::first_size(segment);
    let file = folder.make(SPARE).and_then(|file| Filling::new(file, size).at_once());
    let size = (size < segment).then_some(size);
    let position = Position { number: FIRST, first: FIRST, oldest: FIRST, size };
    let made =
        file.and_then(|file| begin_segment(folder, file, label.encode().as_bytes(), position));
    made.map_err(at(&first))?;
    bind(folder, &identity.cluster)?;
    write_label(folder, &label)
}

/// True if the folder has a complete journal of a member that has never run. False if the folder has no journal, or an
/// unfinished one. Returns an error if the member has run before, or if the journal belongs to another role or cluster.
pub fn is_made(folder: &dyn Folder, identity: &Label) -> Result<bool, JournalError> {
    let listing = list(folder)?;
    if listing.identity {
        let unused =
            read(folder, Some(identity))?.is_unused() && !has_joined(folder).map_err(at(PEERS))?;
        return if unused { Ok(true) } else { Err(JournalError::Exists(IDENTITY.to_owned())) };
    }
    if let Some(trace) = listing.trace() {
        return Err(JournalError::Exists(trace.to_owned()));
    }
    if listing.is_empty() || is_half_made(folder, &listing)? {
        return Ok(false);
    }
    Err(JournalError::Exists(segment_name(FIRST)))
}

/// Whether a folder has a journal that may have promised something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// The folder has no journal, or an unfinished one.
    Nothing,
    /// It has a founder's journal with this id, which has never taken part.
    UnusedFounder(JournalId),
    /// It has any other journal, or cannot be read.
    Other,
}

pub fn usage(folder: &dyn Folder) -> Usage {
    if has_joined(folder).unwrap_or(true) {
        return Usage::Other;
    }
    match read(folder, None) {
        Ok(read) if read.is_unused() && !read.owner.label.joins => {
            Usage::UnusedFounder(read.owner.label.id)
        }
        Err(JournalError::Missing | JournalError::HalfMade)
            if list(folder).is_ok_and(|it| it.trace().is_none()) =>
        {
            Usage::Nothing
        }
        _ => Usage::Other,
    }
}

/// What a member finds in its journal when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// All records that the journal has saved; `None` if it has never saved any.
    pub storage: Option<Storage>,
    /// The number of entries in the journal.
    pub entries: u64,
    /// The number of segments in the journal.
    pub segments: u64,
    /// The size of the last batch in bytes, if it was written only in part. No message depends on such a batch.
    pub torn: usize,
    /// The names of files in the folder that do not belong to a journal. The journal does not touch these files.
    pub foreign: Vec<String>,
}

/// The result of [`inspect`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspected {
    /// The role that the journal belongs to, such as "n1/leader".
    pub member: String,
    /// The name of the journal's cluster, for display.
    pub cluster: String,
    /// The identity of the cluster, which includes the members' names; `None` if the journal does not contain it.
    pub identity: Option<ClusterIdentity>,
    /// The size in bytes up to which segments grow.
    pub segment: usize,
    /// The number of bytes in use, in all segments together.
    pub used: usize,
    /// What the member would find in the journal at its next start.
    pub recovered: Recovered,
}

/// Reads the journal of any member without changing anything. If a node is writing to the journal at the same time, the
/// result may show damage that the next call no longer finds.
pub fn inspect(folder: &dyn Folder) -> Result<Inspected, JournalError> {
    use super::identity::Bound;
    let read = read(folder, None)?;
    let LabelFile { member, segment, cluster, .. } = read.owner.label.clone();
    let cluster = match (&read.owner.cluster, cluster) {
        (Some(cluster), _) => cluster.called(),
        (None, Bound::InWords(words)) => words,
        (None, Bound::To(digest)) => digest.to_string(),
    };
    let used = read.scanned.iter().map(|segment| segment.end).sum();
    let identity = read.owner.cluster.clone();
    Ok(Inspected { member, cluster, identity, segment, used, recovered: read.recovered() })
}

/// Reads the records of this role, and the id of its disk, without changing anything.
pub fn records(
    folder: &dyn Folder,
    identity: &Label,
) -> Result<(Vec<Record>, DiskId), JournalError> {
    let read = read(folder, Some(identity))?;
    let disk = disk_id(read.owner.label.id, read.owner.label.joins);
    Ok((read.recovered().storage.unwrap_or_default().0, disk))
}

fn disk_id(journal: JournalId, joins: bool) -> DiskId {
    if joins { DiskId(journal.0.max(1)) } else { DiskId::FOUNDER }
}

fn list(folder: &dyn Folder) -> Result<Listing, JournalError> {
    folder.names().map(Listing::of).map_err(at("the data directory"))
}

/// Reads a journal without changing anything. If `expected` is given, the journal must belong to that role.
fn read(folder: &dyn Folder, expected: Option<&Label>) -> Result<Read, JournalError> {
    let listing = list(folder)?;
    if listing.is_empty() {
        return Err(JournalError::Missing);
    }
    if !listing.identity {
        let half_made = is_half_made(folder, &listing)?;
        let missing = damaged(IDENTITY, 0, "it is missing");
        return Err(if half_made { JournalError::HalfMade } else { missing });
    }
    let owner = read_label(folder, &listing, expected)?;
    let segment_size = owner.label.segment;
    let mut scanned: Vec<Scanned> = Vec::new();
    let numbers = listing.last_segments();
    let begins = numbers.first().copied().unwrap_or(FIRST);
    // The sequence number of a segment's first entry follows from the previous segment. If the previous segment is
    // deleted, the number is read from the segment itself.
    let (mut first, mut oldest) = (None, FIRST);
    for number in begins..begins + numbers.len().max(1) as u64 {
        let file = segment_name(number);
        let bytes = match folder.read(&file, segment_size + 1) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(damaged(&file, 0, "it is missing"));
            }
            read => read.map_err(at(&file))?,
        };
        let claimed = Position::claimed(number, &bytes);
        let next = first.unwrap_or(if number == FIRST { FIRST } else { claimed.first });
        let position = Position { first: next, ..claimed };
        // The seals between segments do not count as entries.
        let before = next.saturating_sub(number);
        segment::version(&owner.bytes, &bytes, position)
            .map_err(|damage| damage.of(&file, before))?;
        if segment::is_resized(&owner.bytes, &bytes, position, segment_size) {
            return Err(damaged(&file, bytes.len(), "it ends here, and segments keep their size"));
        }
        let segment = segment::scan(&owner.bytes, &bytes, position)
            .map_err(|damage| damage.of(&file, before))?;
        first = Some(next + segment.entries.len() as u64 + u64::from(!segment.is_sealed()));
        // A segment makes earlier ones obsolete only with its first entry, which repeats the standing records.
        if !segment.entries.is_empty() {
            oldest = position.oldest;
        }
        scanned.push(segment);
    }
    if begins > oldest {
        return Err(damaged(&segment_name(begins - 1), 0, "it is missing"));
    }
    if scanned.last().is_some_and(Scanned::is_sealed) {
        return Err(damaged(&segment_name(begins + scanned.len() as u64), 0, "it is missing"));
    }
    // The process that created the last segment may have ended before it sealed the previous segment.
    let made = scanned.last().is_some_and(|last| last.entries.is_empty());
    let may_be_open = |number: usize| number + 1 + usize::from(made) >= scanned.len();
    for (number, segment) in scanned.iter().enumerate() {
        if !segment.is_sealed() && !may_be_open(number) {
            let file = segment_name(begins + number as u64);
            return Err(damaged(&file, segment.end, "its last entries are missing"));
        }
    }
    Ok(Read { owner, begins, scanned, listing })
}

/// True if a call of [`create`] was interrupted in this folder. If a member has run, its folder also contains a label,
/// the journals that the member remembers, or an entry.
fn is_half_made(folder: &dyn Folder, listing: &Listing) -> Result<bool, JournalError> {
    if listing.identity || listing.segments.len() > 1 || listing.trace().is_some() {
        return Ok(false);
    }
    let first = segment_name(FIRST);
    match listing.segments.len() {
        0 => Ok(listing.cluster || !listing.leftovers.is_empty()),
        _ => match folder.read(&first, *SEGMENTS.end()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            read => read.map(|bytes| segment::is_empty(&bytes)).map_err(at(&first)),
        },
    }
}

/// The contents of a journal.
struct Read {
    owner: Owner,
    /// The number of the journal's first segment.
    begins: u64,
    scanned: Vec<Scanned>,
    listing: Listing,
}

impl Read {
    fn recovered(self) -> Recovered {
        let mut recovered = Recovered {
            segments: self.scanned.len() as u64,
            foreign: self.listing.foreign,
            ..Recovered::default()
        };
        let each = self.scanned.iter().flat_map(|segment| &segment.entries);
        let mut records = Vec::with_capacity(each.map(|entry| entry.records.len()).sum());
        for Scanned { entries, end, torn_until, .. } in self.scanned {
            recovered.torn += torn_until - end;
            for entry in entries.into_iter().filter(|entry| !entry.records.is_empty()) {
                recovered.entries += 1;
                records.extend(entry.records.into_iter().filter(|record| *record != START));
            }
        }
        recovered.storage = (!records.is_empty()).then_some(Storage(records));
        recovered
    }

    /// True if the journal contains no entry, not even a part of an entry.
    fn is_unused(&self) -> bool {
        let unused = |it: &Scanned| it.entries.is_empty() && it.torn_until == it.end;
        self.scanned.iter().all(unused)
    }
}

#[derive(Debug, Error)]
pub enum JournalError {
    #[error("cannot use {what}: {source}{advice}", advice = advice(source))]
    Io {
        /// The file or folder that the system call was about.
        what: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The folder contains no journal. A folder also contains no journal if the disk was lost.
    #[error(
        "there is no journal here. {}",
        advice::advice(
            Remedy::Rejoin,
            format_args!(
                "If this member has never run, call `Member::create` once, which makes one. If it has run, its disk is \
                 lost, and so is what it promised: {}. See docs/recovery.md",
                advice::either("call `Member::join`, and say `synod member replace`", advice::REJOIN)
            )
        )
    )]
    Missing,
    /// The creation of a journal was interrupted.
    #[error(
        "a journal was begun here, and not finished, so this member has never run: call `Member::create` \
         once, which finishes it"
    )]
    HalfMade,
    /// The folder is not empty, so no journal is created in it. The text is the name of a file in the folder.
    #[error(
        "there is something here already ({0}), so no journal is made: a member that has run is started \
         without `Member::create`"
    )]
    Exists(String),
    /// The journal belongs to another role.
    #[error(
        "this is the journal of {found}, not of {expected}: look whether data directories were \
         exchanged, and put each back in its place"
    )]
    OtherMember {
        /// The name of the role to which the journal belongs.
        found: String,
        /// The name of the role that tried to use the journal.
        expected: String,
    },
    /// The journal belongs to another cluster, or to this cluster with a different configuration file.
    #[error(
        "this journal was not made for the cluster in the file: {differences}. A cluster's members, \
         their order and roles, quorums, state machine and lease cannot be changed in the file: use the file that \
         the journal was made with, and {} to change members",
        advice::either("`synod member`", "a `Change`")
    )]
    OtherCluster {
        /// A description of the differences between the two configurations.
        differences: String,
    },
    /// A file has a newer format than this program can read.
    #[error(
        "{file} was written by a newer version of synod: it is of version {version}, and this program \
         reads up to {known}. Start the member with the newer program; nothing is lost, and nothing here \
         was changed"
    )]
    Newer {
        /// The name of the file.
        file: String,
        /// The version of the file's format.
        version: u32,
        /// The newest format version that this program can read.
        known: u32,
    },
    /// An entry is undamaged, but this version of the program cannot decode it.
    #[error(
        "the entry at byte {at} of {file} is as it was written, by its checksums, but this version \
         cannot read it: {why}. Start the member with the version that wrote it; until then nothing \
         is lost, and nothing here was changed"
    )]
    Unreadable {
        /// The name of the file with this entry.
        file: String,
        /// The offset of the entry in the file, in bytes.
        at: usize,
        /// The error from decoding the entry.
        why: DecodeError,
    },
    /// The segment size is too small for some records, or too large for a file.
    #[error("a segment of {0} bytes cannot be made: take {SMALLEST_SEGMENT} to {most}",
        most = SEGMENTS.end())]
    SegmentSize(usize),
    /// The contents of a file have changed since they were written.
    #[error(
        "{file} is damaged at byte {at}: {why}. What this member promised is not known any more, so \
         it must not vote again. An older copy of its files does not help, and must not be used. {advice}",
        advice = advice::advice(
            Remedy::Rejoin,
            advice::either(
                "Give it a new disk with `synod member replace`. See docs/recovery.md",
                format_args!("Give it a new disk: {}. See docs/recovery.md", advice::REJOIN)
            )
        )
    )]
    Damaged {
        /// The name of the damaged file.
        file: String,
        /// The offset of the damage in the file, in bytes.
        at: usize,
        /// A description of the damage.
        why: String,
        /// The number of intact entries before the damage; `None` if it is unknown.
        sound: Option<u64>,
    },
}

/// The system's number for an input/output error, which has no [`io::ErrorKind`].
const EIO: i32 = 5;

/// Advice to an operator about a system error in a data directory, as the end of a sentence. The text is empty if there
/// is no advice.
pub fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            ". The user that runs this program must be allowed to read and to write there: see who owns it \
             with `ls -la`"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            ". The file system is mounted for reading only, perhaps because the disk fails: see `dmesg`. If \
             the disk is sound, mount it for writing, then start the member again"
        }
        io::ErrorKind::StorageFull => ". Make room, then start the member again: nothing is lost",
        io::ErrorKind::QuotaExceeded => {
            ". Make room or raise the quota, then start the member again: nothing is lost"
        }
        io::ErrorKind::FileTooLarge => {
            ". The system limits the size of files (`ulimit -f`): raise the limit, then start the member \
             again: nothing is lost"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
            ". A file, or a symbolic link that leads nowhere, is where a folder should be: is the disk \
             mounted, and is `data` right in the cluster's file?"
        }
        io::ErrorKind::IsADirectory => {
            ". Something else is where a file should be: if it is not of synod, move it away"
        }
        _ if error.raw_os_error() == Some(EIO) => {
            ". The disk fails: see `dmesg`. Move the data directory to a sound disk, then start the member \
             again: it checks every byte. If the data cannot be read any more, see docs/recovery.md"
        }
        _ => "",
    }
}

/// Converts a system error to a [`JournalError`] about the file or folder `what`.
pub(super) fn at(what: &str) -> impl FnOnce(io::Error) -> JournalError {
    let what = what.to_owned();
    move |source| JournalError::Io { what, source }
}

pub(super) fn damaged(file: &str, at: usize, why: &str) -> JournalError {
    JournalError::Damaged { file: file.to_owned(), at, why: why.to_owned(), sound: None }
}

impl Damage {
    /// Creates the error for this damage. The files before the damaged file contain `before` entries.
    pub(super) fn of(self, file: &str, before: u64) -> JournalError {
        let (file, at) = (file.to_owned(), self.at);
        match self.why {
            Why::Changed(why) => {
                let sound = Some(before + self.sound);
                JournalError::Damaged { file, at, why: why.to_owned(), sound }
            }
            Why::Unreadable(why) => JournalError::Unreadable { file, at, why },
            Why::Newer(version) => JournalError::Newer { file, version, known: segment::VERSION },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::common::identity;
    use crate::model::simulation::cluster::disk::Disk;

    #[test]
    fn a_broken_journal_is_found() {
        let mut disk = Disk::default();
        create(&mut disk, &identity(), segment::SMALLEST_SEGMENT, JournalId(7)).unwrap();
        let broken = |breaks: fn(&mut DiskJournal)| {
            let folder = Box::new(disk.clone());
            let (mut journal, _) = DiskJournal::open(folder, &identity()).unwrap();
            assert_eq!(journal.invariants(), Ok(()));
            breaks(&mut journal);
            journal.invariants().unwrap_err()
        };
        assert!(broken(|it| it.open.end += 1).contains("between the units"));
        assert!(broken(|it| it.open.end = 0).contains("between the units"));
        assert!(broken(|it| it.open.end = 2 * it.open.size).contains("between the units"));
        assert!(broken(|it| it.open.number = 0).contains("first segment"));
        assert!(broken(|it| it.open.number += 5).contains("seals"));
        assert!(broken(|it| it.open.end = it.open.size / 2).contains("ahead"));
    }
}
