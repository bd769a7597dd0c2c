//! The versions of all keys, with their values, in the order of their revisions.
//!
//! redb gives a large entry a page whose size is a power of two, so it could take twice its size. A large value is
//! therefore cut into **pieces** that fill such pages. Only the rest stays in its [`Record`].

use bytes::{Bytes, BytesMut};

use super::disk::table::{AnyTable, Table};
use super::keys::Point;
use crate::api::{KeyValue, SharedKv, default};

/// The sizes of the pages that pieces fill, and the part of each that the piece leaves for its key and checksum.
const SMALLEST_PAGE: usize = 4 << 10;
const LARGEST_PAGE: usize = 64 << 10;
const PAGE_OVERHEAD: usize = 64;

/// The place of a version: its rank, and a number that tells those of one rank apart. The rank of a change is its point.
/// A version whose change is not known has a negative rank, which grows with its revision.
pub type Id = (i64, u64);

/// All that is known of a version without reading its value. It is stored, so a field never gets another number.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(sint64, tag = 1)]
    rank: i64,
    #[prost(uint64, tag = 2)]
    serial: u64,
    #[prost(int64, tag = 3)]
    pub create_revision: i64,
    #[prost(int64, tag = 4)]
    pub mod_revision: i64,
    #[prost(int64, tag = 5)]
    pub version: i64,
    #[prost(int64, tag = 6)]
    pub lease: i64,
    #[prost(uint32, tag = 7)]
    value_length: u32,
}

impl Entry {
    fn new((rank, serial): Id, version: &KeyValue, value_length: u32) -> Self {
        let KeyValue { create_revision, mod_revision, version, lease, .. } = *version;
        Entry { rank, serial, create_revision, mod_revision, version, lease, value_length }
    }

    fn id(self) -> Id {
        (self.rank, self.serial)
    }

    pub fn value_len(self) -> usize {
        self.value_length as usize
    }

    /// Returns true if the change that has made this version is before the point.
    pub fn is_before(self, point: Point) -> bool {
        self.rank < point as i64
    }

    /// Returns the version without its value.
    pub fn with_key(self, key: Bytes) -> KeyValue {
        let Entry { create_revision, mod_revision, version, lease, .. } = self;
        KeyValue { key, create_revision, mod_revision, version, lease, ..default() }
    }
}

/// A stored version, or the deletion of a key.
#[derive(Clone, prost::Message)]
struct Record {
    /// It has only the end of its value, which is in no piece.
    #[prost(message, required, tag = 1)]
    version: SharedKv,
    #[prost(uint32, tag = 2)]
    value_length: u32,
    /// The version that this one has replaced. That may be freed already.
    #[prost(message, optional, tag = 3)]
    previous: Option<Entry>,
    /// True if it is part of no state that can still be read, and is only kept for watchers.
    #[prost(bool, tag = 4)]
    is_obsolete: bool,
}

/// A put or a deletion of one key.
#[derive(Clone, Debug)]
pub struct Change {
    id: Id,
    record: Record,
}

impl Change {
    pub fn key(&self) -> &Bytes {
        &self.record.version.key
    }

    pub fn revision(&self) -> i64 {
        self.record.version.mod_revision
    }

    pub fn is_deletion(&self) -> bool {
        self.record.version.is_deletion()
    }

    pub fn is_obsolete(&self) -> bool {
        self.record.is_obsolete || self.is_deletion()
    }

    pub fn entry(&self) -> Entry {
        Entry::new(self.id, &self.record.version, self.record.value_length)
    }

    /// Returns the length of the encoding of its version, without reading the value.
    pub fn encoded_len(&self) -> usize {
        let entry = self.entry();
        entry.with_key(self.key().clone()).encoded_len_with(entry.value_len())
    }

    /// Returns the version that the key had just before.
    pub fn previous(&self) -> Option<Entry> {
        self.record.previous
    }
}

/// Returns the number and the length of each piece of a value.
fn pieces(mut value_length: usize) -> impl Iterator<Item = (u32, usize)> {
    let lengths = std::iter::from_fn(move || {
        let page = LARGEST_PAGE.min(1 << (value_length + PAGE_OVERHEAD).ilog2());
        let length = (page >= SMALLEST_PAGE).then(|| page - PAGE_OVERHEAD)?;
        value_length -= length;
        Some(length)
    });
    (0..).zip(lengths)
}

#[derive(Clone, Debug)]
pub struct Versions {
    records: Table<Id, Record>,
    pieces: Table<(Id, u32), Bytes>,
}

impl Default for Versions {
    fn default() -> Self {
        Versions { records: Table::new("records"), pieces: Table::new("pieces") }
    }
}

impl Versions {
    pub fn tables(&mut self) -> [&mut dyn AnyTable; 2] {
        [&mut self.records, &mut self.pieces]
    }

    /// Returns the change that has made this version.
    pub fn change_of(&self, entry: Entry) -> Change {
        Change { id: entry.id(), record: self.records.referred(&entry.id()) }
    }

    /// Returns a change that is kept.
    pub fn change_at(&self, point: Point) -> Change {
        let id = (point as i64, 0);
        Change { id, record: self.records.referred(&id) }
    }

    /// Returns the changes at these points, which must all be kept.
    pub fn changes(&self, points: std::ops::Range<Point>) -> impl Iterator<Item = (Point, Change)> {
        let mut records = self.records.range((points.start as i64, 0), None);
        points.map(move |point| match records.next() {
            Some((id, record)) if id == (point as i64, 0) => (point, Change { id, record }),
            _ => self.records.damaged(),
        })
    }

    /// Returns all that are kept from before this point.
    pub fn before(&self, point: Point) -> impl Iterator<Item = Change> {
        let records = self.records.range((i64::MIN, 0), Some((point as i64, 0)));
        records.map(|(id, record)| Change { id, record })
    }

    /// Returns the version that a change has made, with its value.
    pub fn whole(&self, Change { id, record }: Change) -> SharedKv {
        let length = record.value_length as usize;
        if record.version.value.len() == length {
            return record.version;
        }
        let mut value = BytesMut::with_capacity(length);
        for (number, _) in pieces(length) {
            value.extend_from_slice(&self.pieces.referred(&(id, number)));
        }
        value.extend_from_slice(&record.version.value);
        KeyValue { value: value.freeze(), ..record.version.to_kv() }.into()
    }

    pub fn insert(&mut self, id: Id, mut version: KeyValue, previous: Option<Entry>) -> Entry {
        let value_length = version.value.len() as u32;
        for (number, length) in pieces(version.value.len()) {
            self.pieces.insert((id, number), version.value.split_to(length));
        }
        let entry = Entry::new(id, &version, value_length);
        let record = Record { version: version.into(), value_length, previous, is_obsolete: false };
        self.records.insert(id, record);
        entry
    }

    pub fn mark_obsolete(&mut self, entry: Entry) {
        let record = Record { is_obsolete: true, ..self.records.referred(&entry.id()) };
        self.records.insert(entry.id(), record);
    }

    pub fn remove(&mut self, entry: Entry) {
        self.records.remove(entry.id());
        for (number, _) in pieces(entry.value_len()) {
            self.pieces.remove((entry.id(), number));
        }
    }
}
