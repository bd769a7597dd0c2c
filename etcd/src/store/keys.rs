//! The keys and their history: what etcd calls the MVCC store.
//!
//! Each put or deletion of one key is a **change**, and changes are numbered. The state at a **point** has all changes
//! with lower numbers. A revision may have many changes, even of one key, so points are finer than revisions.
//!
//! A compaction only refuses requests for older revisions. A **sweep** frees their memory later, a batch at a time.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::deletion::{Deletion, HiddenKeys};
use super::span::Span;
use crate::api::status::{COMPACTED, FUTURE_REVISION, require};
use crate::api::{KeyValue, Result, default};

pub type Point = u64;

/// The memory that a version of a key or a lease takes beyond its key and value, in bytes.
pub const OVERHEAD: u64 = 320;

/// A deletion of at least this many keys is [deferred](super::deletion).
const MIN_DEFERRED_KEYS: usize = 256;
/// The most deferred deletions. Each lookup of a key asks them all.
const MAX_DEFERRED: usize = 128;
/// A write that scans hidden keys settles one of them for each so many. That costs about as much as the scan.
const SCANNED_PER_SETTLED: usize = 64;

/// A put or a deletion of one key.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    Stored(&'a Arc<KeyValue>),
    /// Part of a deferred deletion, which has no version in memory yet.
    Deferred {
        key: &'a Bytes,
        revision: i64,
    },
}

impl<'a> Change<'a> {
    pub fn key(self) -> &'a Bytes {
        match self {
            Change::Stored(version) => &version.key,
            Change::Deferred { key, .. } => key,
        }
    }

    pub fn revision(self) -> i64 {
        match self {
            Change::Stored(version) => version.mod_revision,
            Change::Deferred { revision, .. } => revision,
        }
    }

    /// Returns the new version of the key, unless the change is a deletion.
    pub fn put(self) -> Option<&'a KeyValue> {
        match self {
            Change::Stored(version) if !version.is_deletion() => Some(version),
            _ => None,
        }
    }

    pub fn to_version(self) -> Arc<KeyValue> {
        match self {
            Change::Stored(version) => Arc::clone(version),
            Change::Deferred { key, revision } => Arc::new(tombstone(key.clone(), revision)),
        }
    }
}

/// Returns the version that records a deletion.
fn tombstone(key: Bytes, mod_revision: i64) -> KeyValue {
    KeyValue { key, mod_revision, ..default() }
}

fn memory_of(version: &KeyValue) -> u64 {
    (version.key.len() + version.value.len()) as u64 + OVERHEAD
}

/// The maps are persistent: a clone is cheap, and later changes do not affect it.
#[derive(Clone, Debug)]
pub struct Keys {
    /// The newest version of each key that exists, or that a deferred deletion hides.
    live: OrdMap<Bytes, Arc<KeyValue>>,
    /// The lease and the key of each version in `live` that has a lease.
    by_lease: OrdSet<(i64, Bytes)>,
    /// The changes from `first` to `end`, except those that are in `deferred`.
    history: OrdMap<Point, Arc<KeyValue>>,
    /// For each change from `swept` to `end`, the version that the key had before. A hidden key lacks the entry for its
    /// deletion, since that version is still in `live`.
    past: OrdMap<(Bytes, Point), Option<Arc<KeyValue>>>,
    /// The deletions that are not settled, oldest first. Their remaining changes are all at `swept` or later.
    deferred: Vec<Deletion>,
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
    /// The memory that all versions take, in bytes.
    pub size: u64,
}

impl Default for Keys {
    fn default() -> Self {
        Keys {
            live: OrdMap::new(),
            by_lease: OrdSet::new(),
            history: OrdMap::new(),
            past: OrdMap::new(),
            deferred: Vec::new(),
            first: 0,
            swept: 0,
            end: 0,
            revision: 1,
            compacted: -1,
            kept: -1,
            size: 0,
        }
    }
}

/// Reading.
impl Keys {
    pub fn get(&self, key: &Bytes) -> Option<&KeyValue> {
        self.live_at(key, self.end).map(Arc::as_ref)
    }

    pub fn get_at(&self, key: &Bytes, point: Point) -> Option<&Arc<KeyValue>> {
        let mut later_changes = self.past.range((key.clone(), point)..=(key.clone(), Point::MAX));
        match later_changes.next() {
            Some((_, before)) => before.as_ref(),
            None => self.live_at(key, point),
        }
    }

    /// Returns the version in `live`, unless a deferred deletion before this point hides it.
    fn live_at(&self, key: &Bytes, point: Point) -> Option<&Arc<KeyValue>> {
        let deleted = self.deferred.iter().find_map(|deletion| deletion.point_of(key));
        if deleted.is_some_and(|deleted| deleted < point) { None } else { self.live.get(key) }
    }

    /// Returns the versions that the keys of the span had at this point, in the order of the keys.
    pub fn range(&self, span: Span, point: Point) -> impl Iterator<Item = &Arc<KeyValue>> {
        self.scan(span, point).flatten()
    }

    /// Does the same as [`range`](Self::range), but yields `None` for each key that has a history and did not exist at
    /// an earlier `point`, so that callers can count their work.
    ///
    /// That count decides what a reply of the state machine contains. So a hidden key yields exactly what it would if it
    /// were settled.
    pub fn scan(&self, span: Span, point: Point) -> impl Iterator<Item = Option<&Arc<KeyValue>>> {
        let is_past = point < self.end;
        let end = span.end.clone().map_or(Unbounded, Excluded);
        let mut live = self.live.range((Included(span.start.clone()), end)).peekable();
        let mut hidden = HiddenKeys::new(&self.deferred);
        let mut next_changed = None;
        if is_past {
            next_changed = self.first_changed_key((span.start.clone(), 0), &span);
        }
        std::iter::from_fn(move || {
            while let Some((key, version)) =
                live.next_if(|(key, _)| next_changed.is_none_or(|changed| *key < changed))
            {
                match hidden.point_of(key) {
                    Some(_) if !is_past => {}
                    Some(deleted) if deleted < point => return Some(None),
                    _ => return Some(Some(version)),
                }
            }
            let changed = next_changed?;
            live.next_if(|(key, _)| *key == changed);
            next_changed = self.first_changed_key((changed.clone(), Point::MAX), &span);
            Some(self.get_at(changed, point))
        })
    }

    /// Returns the key of the first entry of `past` from this one on, if it is in the span.
    fn first_changed_key(&self, from: (Bytes, Point), span: &Span) -> Option<&Bytes> {
        let ((key, _), _) = self.past.range(from..).next()?;
        span.contains(key).then_some(key)
    }

    /// Returns the keys of a lease from this key on, in their order. It yields `None` for each hidden key that it passes,
    /// so that callers can count their work.
    pub fn scan_lease(&self, id: i64, from: Bytes) -> impl Iterator<Item = Option<&Bytes>> {
        let mut hidden = HiddenKeys::new(&self.deferred);
        self.by_lease
            .range((id, from)..)
            .take_while(move |(lease, _)| *lease == id)
            .map(move |(_, key)| hidden.point_of(key).is_none().then_some(key))
    }

    /// Returns the changes from this point on, as far as they are kept.
    pub fn changes(&self, from: Point) -> impl Iterator<Item = (Point, Change<'_>)> {
        let mut stored = self.history.range(from..).peekable();
        (from.max(self.first)..self.end).map_while(move |point| {
            let change = match stored.next_if(|(stored_at, _)| **stored_at == point) {
                Some((_, version)) => Change::Stored(version),
                None => self.deferred_change_at(point)?,
            };
            Some((point, change))
        })
    }

    pub fn change_at(&self, point: Point) -> Option<Change<'_>> {
        self.deferred_change_at(point).or_else(|| self.history.get(&point).map(Change::Stored))
    }

    fn deferred_change_at(&self, point: Point) -> Option<Change<'_>> {
        let count = self.deferred.partition_point(|deletion| deletion.next_point() <= point);
        self.deferred[..count].last()?.change_at(point)
    }

    /// Returns true if there is a change at this point, and it is not later than this revision.
    fn is_change_up_to(&self, point: Point, revision: i64) -> bool {
        self.change_at(point).is_some_and(|change| change.revision() <= revision)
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
            if self.is_change_up_to(middle, revision) {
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
    /// Makes a change. The version may be that of a deletion.
    pub fn change(&mut self, version: KeyValue) {
        let version = Arc::new(version);
        let key = &version.key;
        // `past` must have the deletion of a hidden key before it has any later change.
        if let Some(point) = self.deferred.iter_mut().find_map(|deletion| deletion.release(key)) {
            self.replace(key, None, point);
        }
        self.size += memory_of(&version);
        self.revision = self.revision.max(version.mod_revision);
        let new = if version.is_deletion() { None } else { Some(Arc::clone(&version)) };
        self.replace(key, new, self.end);
        self.history.insert(self.end, version);
        self.end += 1;
    }

    /// Gives a key its new version in `live`, or none, and keeps the old one in `past`.
    fn replace(&mut self, key: &Bytes, new: Option<Arc<KeyValue>>, point: Point) {
        let before = self.set_live(key, new);
        self.past.insert((key.clone(), point), before);
    }

    /// Updates `live` and `by_lease`, and returns the version that the key had.
    fn set_live(&mut self, key: &Bytes, new: Option<Arc<KeyValue>>) -> Option<Arc<KeyValue>> {
        let new_lease = new.as_ref().map_or(0, |version| version.lease);
        let before = match new {
            Some(version) => self.live.insert(key.clone(), version),
            None => self.live.remove(key),
        };
        let old_lease = before.as_ref().map_or(0, |version| version.lease);
        if old_lease != new_lease {
            if old_lease != 0 {
                self.by_lease.remove(&(old_lease, key.clone()));
            }
            if new_lease != 0 {
                self.by_lease.insert((new_lease, key.clone()));
            }
        }
        before
    }

    /// Deletes the keys of the span, and returns their number.
    pub fn delete_span(&mut self, span: Span, revision: i64) -> usize {
        let end = span.end.map_or(Unbounded, Excluded);
        let mut hidden = HiddenKeys::new(&self.deferred);
        // Unlike `range`, this does not touch the versions, which would cost a cache miss for each key.
        let keys = self.live.range((Included(span.start), end)).map(|(key, _)| key);
        let keys: Vec<Bytes> = keys.filter(|key| hidden.point_of(key).is_none()).cloned().collect();
        let count = keys.len();
        self.delete(keys, revision);
        count
    }

    pub fn delete_keys_of_lease(&mut self, id: i64, revision: i64) {
        let keys = self.scan_lease(id, Bytes::new()).flatten().cloned().collect();
        self.delete(keys, revision);
    }

    /// Deletes existing keys, which must be sorted.
    fn delete(&mut self, keys: Vec<Bytes>, revision: i64) {
        if keys.len() < MIN_DEFERRED_KEYS {
            for key in keys {
                self.change(tombstone(key, revision));
            }
            return;
        }
        let first = self.end;
        self.end += keys.len() as u64;
        self.size += keys.iter().map(|key| key.len() as u64 + OVERHEAD).sum::<u64>();
        self.revision = self.revision.max(revision);
        self.deferred.push(Deletion::new(keys, first, revision));
        if self.deferred.len() > MAX_DEFERRED {
            let sizes = self.deferred.iter().map(Deletion::remaining).enumerate();
            if let Some((smallest, size)) = sizes.min_by_key(|(_, size)| *size) {
                self.settle_deletion(smallest, size);
            }
        }
    }

    /// Sets the number of the first change, in a store that has no history yet.
    pub fn start_history_at(&mut self, point: Point) {
        self.first = point;
        self.swept = point;
        self.end = point;
    }

    /// Adds a key whose history is not known, from a snapshot or an import.
    pub fn load(&mut self, version: KeyValue) {
        self.size += memory_of(&version);
        let key = version.key.clone();
        if let Some(before) = self.set_live(&key, Some(Arc::new(version))) {
            self.size -= memory_of(&before);
        }
    }

    /// Adds a change that is swept already, and is only kept for watchers.
    pub fn load_swept(&mut self, version: KeyValue) {
        self.history.insert(self.end, Arc::new(version));
        self.end += 1;
        self.swept = self.end;
    }
}

/// The work that is done in batches.
impl Keys {
    /// Returns the number of deleted keys that are not settled.
    pub fn unsettled(&self) -> usize {
        self.deferred.iter().map(Deletion::remaining).sum()
    }

    /// Returns the number of those in this span. A scan of the span must pass them, and yields nothing for them.
    pub fn unsettled_in(&self, span: &Span) -> usize {
        self.deferred.iter().map(|deletion| deletion.remaining_in(span)).sum()
    }

    /// Settles at most this many keys, the oldest first.
    pub fn settle(&mut self, mut max_keys: usize) {
        while max_keys > 0 && !self.deferred.is_empty() {
            max_keys -= self.settle_deletion(0, max_keys);
        }
    }

    /// Settles some keys before a write scans this span. The write cannot be refused for the hidden keys that it passes,
    /// because other members may have none. Without this, a transaction could pass a million of them thousands of times.
    pub fn settle_for_scan(&mut self, span: &Span) {
        // Backwards, because a deletion that is finished leaves the list.
        for number in (0..self.deferred.len()).rev() {
            let count = self.deferred[number].remaining_in(span).div_ceil(SCANNED_PER_SETTLED);
            self.settle_deletion(number, count);
        }
    }

    /// Settles at most `max_keys` keys of one deletion, and returns their number.
    fn settle_deletion(&mut self, number: usize, max_keys: usize) -> usize {
        let mut count = 0;
        while count < max_keys
            && let Some(deleted) = self.deferred[number].pop()
        {
            if deleted.is_hidden {
                self.replace(&deleted.key, None, deleted.point);
            }
            self.history.insert(deleted.point, Arc::new(tombstone(deleted.key, deleted.revision)));
            count += 1;
        }
        if self.deferred[number].remaining() == 0 {
            self.deferred.remove(number);
        }
        count
    }

    pub fn is_swept(&self) -> bool {
        !self.can_sweep_past() && !self.can_sweep_history()
    }

    fn can_sweep_past(&self) -> bool {
        self.is_change_up_to(self.swept, self.kept)
    }

    /// A watch may begin at the compacted revision, so the changes of that revision stay in the history.
    fn can_sweep_history(&self) -> bool {
        self.is_change_up_to(self.first, self.kept - 1)
    }

    /// Frees what only revisions before `kept` need, for at most this many changes.
    pub fn sweep(&mut self, max_changes: usize) {
        for _ in 0..max_changes {
            if self.is_swept() {
                return;
            }
            if self.can_sweep_past() {
                self.sweep_past();
            }
            if self.can_sweep_history() {
                self.history.remove(&self.first);
                self.first += 1;
            }
        }
    }

    /// Frees the version that the change at `swept` has replaced.
    fn sweep_past(&mut self) {
        if self.deferred_change_at(self.swept).is_some() {
            self.settle(1);
        }
        let change = &self.history[&self.swept];
        if let Some(Some(before)) = self.past.remove(&(change.key.clone(), self.swept)) {
            self.size -= memory_of(&before);
        }
        if change.is_deletion() {
            self.size -= memory_of(change);
        }
        self.swept += 1;
    }
}
