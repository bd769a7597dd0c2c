//! The keys and their history: what etcd calls the MVCC store.
//!
//! Each put or deletion of one key is a **change**, and changes are numbered. The state at a **point** has all changes
//! with lower numbers. A revision may have many changes, even of one key, so points are finer than revisions.
//!
//! Each change names the version that it has replaced, and a read of the past follows these links. It starts at the
//! first **mark** of the key from its point on, or else at the newest version. Each deletion is a mark, and so is each
//! sixteenth version.
//!
//! A compaction only refuses requests for older revisions. A **sweep** frees their space later, a batch at a time.

use bytes::Bytes;

use super::disk::table::{AnyTable, Table};
use super::span::Span;
use super::versions::Versions;
pub use super::versions::{Change, Entry};
use crate::api::status::{COMPACTED, FUTURE_REVISION, require};
use crate::api::{KeyValue, Result, SharedKv, default};

pub type Point = u64;

/// What a version of a key or a lease counts beyond its key and value, in bytes. It decides what the quota refuses, so
/// all members must have the same number.
pub const OVERHEAD: u64 = 320;

const VERSIONS_PER_MARK: i64 = 16;

/// A version of a key, whose value is not read yet.
#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    pub key: Bytes,
    pub entry: Entry,
}

fn size_of(key: &[u8], entry: Entry) -> u64 {
    (key.len() + entry.value_len()) as u64 + OVERHEAD
}

/// A deletion has the version 0.
fn is_mark(entry: Entry) -> bool {
    entry.version % VERSIONS_PER_MARK == 0
}

/// A clone is cheap, and later changes do not affect it.
#[derive(Clone, Debug)]
pub struct Keys {
    /// The newest version of each key that exists.
    live: Table<Bytes, Entry>,
    /// The lease and the key of each version in `live` that has a lease.
    by_lease: Table<(i64, Bytes), ()>,
    /// The key and the point of each mark from `swept` on.
    marks: Table<(Bytes, Point), ()>,
    /// The state at `swept`, and the changes from `first` to `end`.
    versions: Versions,
    /// The oldest change that watchers can get. Invariant: `first <= swept <= end`.
    pub first: Point,
    /// The oldest point whose state can be read.
    pub swept: Point,
    /// The number of the next change.
    pub end: Point,
    pub revision: i64,
    /// Requests for earlier revisions are refused.
    pub compacted: i64,
    /// Earlier revisions may be swept. It follows `compacted` a little later.
    pub kept: i64,
    /// The number of keys that exist.
    pub count: u64,
    /// What all versions count in the quota, in bytes.
    pub size: u64,
    /// The number of versions that were [loaded](Self::load). Members may differ in it.
    pub(super) loaded: u64,
    /// A value of `kept` for which nothing is left to sweep. It saves looking at the disk.
    swept_for: i64,
}

impl Default for Keys {
    fn default() -> Self {
        Keys {
            live: Table::new("live"),
            by_lease: Table::new("by lease"),
            marks: Table::new("marks"),
            versions: Versions::default(),
            first: 0,
            swept: 0,
            end: 0,
            revision: 1,
            compacted: -1,
            kept: -1,
            count: 0,
            size: 0,
            loaded: 0,
            swept_for: -1,
        }
    }
}

/// Reading.
impl Keys {
    pub fn get(&self, key: &Bytes) -> Option<Entry> {
        self.live.get(key)
    }

    pub fn get_at(&self, key: &Bytes, point: Point) -> Option<Entry> {
        self.rewind(key, self.get(key), point)
    }

    /// Returns the version that a key had at this point, given its newest one.
    fn rewind(&self, key: &Bytes, newest: Option<Entry>, point: Point) -> Option<Entry> {
        if point >= self.end || newest.is_some_and(|entry| entry.is_before(point)) {
            return newest;
        }
        let mut marks = self.marks.range((key.clone(), point), Some((key.clone(), Point::MAX)));
        let mut entry = match marks.next() {
            Some(((_, mark), ())) => self.versions.change_at(mark).previous()?,
            None => newest?,
        };
        while !entry.is_before(point) {
            entry = self.versions.change_of(entry).previous()?;
        }
        Some(entry)
    }

    /// Returns the version that the key of a change had before the change's revision.
    pub fn before_revision(&self, change: &Change) -> Option<Entry> {
        let previous = change.previous().filter(|entry| entry.mod_revision < change.revision());
        previous.or_else(|| self.get_at(change.key(), self.point_after(change.revision() - 1)))
    }

    /// Reads a version with its value.
    pub fn version(&self, entry: Entry) -> SharedKv {
        self.version_of(self.versions.change_of(entry))
    }

    /// Returns the version that a change has made, or that records a deletion.
    pub fn version_of(&self, change: Change) -> SharedKv {
        self.versions.whole(change)
    }

    /// Returns the versions that the keys of the span had at this point, in the order of the keys.
    pub fn range(&self, span: Span, point: Point) -> impl Iterator<Item = Found> {
        self.scan(span, point).flatten()
    }

    /// Does the same as [`range`](Self::range), but yields `None` for each key that has a history and did not exist at
    /// an earlier `point`, so that callers can count their work.
    pub fn scan(&self, span: Span, point: Point) -> impl Iterator<Item = Option<Found>> {
        let mut live = self.live_in(&span).peekable();
        let mut next_marked = None;
        if point < self.end {
            next_marked = self.first_marked_key((span.start.clone(), 0), &span);
        }
        std::iter::from_fn(move || {
            let is_next = |(key, _): &(Bytes, _)| next_marked.as_ref().is_none_or(|it| key <= it);
            let (key, newest) = match live.next_if(is_next) {
                Some((key, newest)) => (key, Some(newest)),
                None => (next_marked.clone()?, None),
            };
            if next_marked.as_ref() == Some(&key) {
                next_marked = self.first_marked_key((key.clone(), Point::MAX), &span);
            }
            Some(self.rewind(&key, newest, point).map(|entry| Found { key, entry }))
        })
    }

    fn live_in(&self, span: &Span) -> impl Iterator<Item = (Bytes, Entry)> + use<'_> {
        let (one, many) = if span.is_one_key() {
            (self.get(&span.start).map(|entry| (span.start.clone(), entry)), None)
        } else {
            (None, Some(Box::new(self.live.range(span.start.clone(), span.end.clone()))))
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    /// Returns the key of the first mark from this one on, if it is in the span.
    fn first_marked_key(&self, from: (Bytes, Point), span: &Span) -> Option<Bytes> {
        let end = span.end.clone().map(|end| (end, 0));
        self.marks.range(from, end).next().map(|((key, _), ())| key)
    }

    /// Returns the keys of a lease from this key on, in their order.
    pub fn of_lease(&self, id: i64, from: Bytes) -> impl Iterator<Item = Bytes> {
        let end = id.checked_add(1).map(|next| (next, Bytes::new()));
        self.by_lease.range((id, from), end).map(|((_, key), ())| key)
    }

    /// Returns the changes from this point on, as far as they are kept.
    pub fn changes(&self, from: Point) -> impl Iterator<Item = (Point, Change)> {
        self.versions.changes(from.max(self.first)..self.end)
    }

    pub fn change_at(&self, point: Point) -> Option<Change> {
        (self.first..self.end).contains(&point).then(|| self.versions.change_at(point))
    }

    /// Returns the state at `swept` in the order of its revisions, in which it lies on disk. Members may differ in the order
    /// within a revision.
    pub fn oldest_state(&self) -> impl Iterator<Item = Change> {
        self.versions.before(self.swept).filter(|change| !change.is_obsolete())
    }

    /// Returns the versions that a client can still read or watch, in the order of their revisions.
    pub fn uncompacted(&self) -> impl Iterator<Item = Change> {
        // A watch may begin at the compacted revision, so all changes of that revision count.
        let start = self.point_after(self.compacted - 1);
        let oldest_state = self.point_after(self.compacted);
        let is_swept = (self.first, self.swept) == (start, oldest_state);
        let earlier = self.versions.before(start).filter(move |change| {
            change.revision() < self.compacted
                && (is_swept || self.get_at(change.key(), oldest_state) == Some(change.entry()))
        });
        earlier.chain(self.changes(start).map(|(_, change)| change))
    }

    /// Returns the change at this point, unless it is later than this revision.
    fn change_up_to(&self, point: Point, revision: i64) -> Option<Change> {
        self.change_at(point).filter(|change| change.revision() <= revision)
    }

    /// Returns the point after all changes of this revision.
    pub fn point_after(&self, revision: i64) -> Point {
        if revision >= self.revision {
            return self.end;
        }
        let mut low = self.first;
        let mut high = self.end;
        while low < high {
            let middle = low.midpoint(high);
            if self.change_up_to(middle, revision).is_some() {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Fails unless a client may read this revision. Zero means the newest.
    pub fn check_revision(&self, revision: i64) -> Result<()> {
        require(revision <= self.revision, FUTURE_REVISION)?;
        require(revision == 0 || revision >= self.compacted, COMPACTED)
    }
}

/// Writing.
impl Keys {
    pub(super) fn tables(&mut self) -> [&mut dyn AnyTable; 5] {
        let [records, pieces] = self.versions.tables();
        [&mut self.live, &mut self.by_lease, &mut self.marks, records, pieces]
    }

    /// Makes a change. The version may be that of a deletion.
    pub fn change(&mut self, version: KeyValue) {
        self.replace(self.get(&version.key), version);
    }

    /// Does the same, for a caller that has looked up the key.
    pub(super) fn replace(&mut self, previous: Option<Entry>, version: KeyValue) {
        let key = version.key.clone();
        let is_deletion = version.is_deletion();
        let entry = self.versions.insert((self.end as i64, 0), version, previous);
        if is_mark(entry) {
            self.marks.insert((key.clone(), self.end), ());
        }
        self.size += size_of(&key, entry);
        self.revision = self.revision.max(entry.mod_revision);
        self.end += 1;
        self.set_live(key, previous, (!is_deletion).then_some(entry));
    }

    pub(super) fn delete(&mut self, Found { key, entry }: Found, mod_revision: i64) {
        self.replace(Some(entry), KeyValue { key, mod_revision, ..default() });
    }

    /// Updates `live` and `by_lease`.
    fn set_live(&mut self, key: Bytes, old: Option<Entry>, new: Option<Entry>) {
        let [old_lease, new_lease] = [old, new].map(|entry| entry.map_or(0, |entry| entry.lease));
        if old_lease != new_lease {
            if old_lease != 0 {
                self.by_lease.remove((old_lease, key.clone()));
            }
            if new_lease != 0 {
                self.by_lease.insert((new_lease, key.clone()), ());
            }
        }
        self.count = (self.count + u64::from(new.is_some())).saturating_sub(old.is_some().into());
        match new {
            Some(entry) => self.live.insert(key, entry),
            None => self.live.remove(key),
        }
    }

    /// Gives a store without keys the revisions of a new one.
    pub(super) fn forget_revisions(&mut self) {
        let Keys { revision, compacted, kept, swept_for, .. } = Keys::default();
        (self.revision, self.compacted) = (revision, compacted);
        (self.kept, self.swept_for) = (kept, swept_for);
    }

    /// Sets the number of the first change, in a store that has no history yet.
    pub fn start_history_at(&mut self, point: Point) {
        self.first = point;
        self.swept = point;
        self.end = point;
    }

    /// Sets a key of the oldest state, from a snapshot or an import. The version may be that of a deletion.
    pub fn load(&mut self, version: KeyValue) {
        let key = version.key.clone();
        let old = self.get(&key);
        if let Some(old) = old {
            self.size -= size_of(&key, old);
            self.versions.remove(old);
        }
        let id = (i64::MIN + version.mod_revision.max(0), self.loaded);
        self.loaded += 1;
        let new = (!version.is_deletion()).then(|| self.versions.insert(id, version, None));
        self.size += new.map_or(0, |new| size_of(&key, new));
        self.set_live(key, old, new);
    }

    /// Adds a change that is swept already, and is only kept for watchers.
    pub fn load_swept(&mut self, version: KeyValue) {
        let entry = self.versions.insert((self.end as i64, 0), version, None);
        self.versions.mark_obsolete(entry);
        self.end += 1;
        self.swept = self.end;
    }
}

/// Sweeping.
impl Keys {
    pub fn is_swept(&self) -> bool {
        self.swept_for == self.kept || matches!(self.next_to_sweep(), (None, None))
    }

    /// Returns the changes at `swept` and at `first`, as far as they may be swept. A watch may begin at the compacted
    /// revision, so the changes of that revision stay in the history.
    fn next_to_sweep(&self) -> (Option<Change>, Option<Change>) {
        (self.change_up_to(self.swept, self.kept), self.change_up_to(self.first, self.kept - 1))
    }

    /// Frees what only revisions before `kept` need, for at most this many changes.
    pub fn sweep(&mut self, max_changes: usize) {
        let mut count = 0;
        while self.swept_for != self.kept {
            let (replacing, oldest) = self.next_to_sweep();
            if replacing.is_none() && oldest.is_none() {
                self.swept_for = self.kept;
            } else if count == max_changes {
                return;
            }
            count += 1;
            // This comes first, because the other step may make that change obsolete.
            if let Some(oldest) = oldest {
                if oldest.is_obsolete() {
                    self.versions.remove(oldest.entry());
                }
                self.first += 1;
            }
            if let Some(replacing) = replacing {
                self.sweep_past(&replacing);
            }
        }
    }

    /// Frees the version that the change at `swept` has replaced.
    fn sweep_past(&mut self, change: &Change) {
        if let Some(previous) = change.previous() {
            self.size -= size_of(change.key(), previous);
            if previous.is_before(self.first) {
                self.versions.remove(previous);
            } else {
                self.versions.mark_obsolete(previous);
            }
        }
        if change.is_deletion() {
            self.size -= size_of(change.key(), change.entry());
        }
        if is_mark(change.entry()) {
            self.marks.remove((change.key().clone(), self.swept));
        }
        self.swept += 1;
    }
}
