//! The keys and their history.
//!
//! Each put or deletion of one key is a **change**, and changes are numbered. The state at a **point** has all changes
//! with lower numbers. A revision may have many changes, even of one key, so points are finer than revisions.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::api::status::{COMPACTED, FUTURE_REVISION, require};
use crate::api::{KeyValue, Result};

pub type Point = u64;

/// The memory that a version of a key or a lease takes beyond its key and value, in bytes.
pub const OVERHEAD: u64 = 320;

/// The keys from `start` up to, but without, `end`.
#[derive(Clone, Debug)]
pub struct Span {
    pub start: Bytes,
    pub end: Option<Bytes>,
}

impl Span {
    pub const ALL: Span = Span { start: Bytes::new(), end: None };

    /// An empty end means the key alone, and a zero byte means all keys from this one on.
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        let end = match &range_end[..] {
            [] => Some([key, &[0][..]].concat().into()),
            [0] => None,
            _ => Some(range_end.max(key).clone()),
        };
        Span { start: key.clone(), end }
    }

    pub fn contains(&self, key: &Bytes) -> bool {
        self.start <= key && self.end.as_ref().is_none_or(|end| key < end)
    }
}

#[derive(Clone, Debug)]
pub struct Keys {
    live: OrdMap<Bytes, Arc<KeyValue>>,
    /// The changes from `first` to `end`.
    history: OrdMap<Point, Arc<KeyValue>>,
    /// For the changes from `swept` to `end`, what the key had before.
    past: OrdMap<(Bytes, Point), Option<Arc<KeyValue>>>,
    /// Invariant: `first <= swept <= end`.
    pub first: Point,
    pub swept: Point,
    pub end: Point,
    pub revision: i64,
    /// Requests for earlier revisions are refused.
    pub compacted: i64,
    /// Earlier revisions may be gone. It follows `compacted` a little later.
    pub kept: i64,
    /// The memory that all versions take, in bytes.
    pub size: u64,
}

impl Default for Keys {
    fn default() -> Self {
        let (live, history, past) = Default::default();
        Keys {
            live,
            history,
            past,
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

fn size_of(version: &KeyValue) -> u64 {
    (version.key.len() + version.value.len()) as u64 + OVERHEAD
}

impl Keys {
    pub fn get(&self, key: &Bytes) -> Option<&KeyValue> {
        self.live.get(key).map(Arc::as_ref)
    }

    pub fn get_at(&self, key: &Bytes, point: Point) -> Option<&Arc<KeyValue>> {
        match self.past.range((key.clone(), point)..=(key.clone(), Point::MAX)).next() {
            Some((_, before)) => before.as_ref(),
            None => self.live.get(key),
        }
    }

    /// The versions that the keys of the span had at this point, in the order of the keys.
    pub fn range(&self, span: Span, point: Point) -> impl Iterator<Item = &Arc<KeyValue>> {
        self.scan(span, point).flatten()
    }

    /// The same, with `None` for each key that had to be looked at, but did not exist then.
    pub fn scan(&self, span: Span, point: Point) -> impl Iterator<Item = Option<&Arc<KeyValue>>> {
        let end = span.end.clone().map_or(Unbounded, Excluded);
        let mut live = self.live.range((Included(span.start.clone()), end)).peekable();
        let start = span.start.clone();
        let changed_from = move |from: (Bytes, Point)| {
            let next = if point < self.end { self.past.range(from..).next() } else { None };
            next.map(|((key, _), _)| key).filter(|key| span.contains(key))
        };
        let mut changed = changed_from((start, 0));
        std::iter::from_fn(move || {
            let is_unchanged = |(key, _): &(&Bytes, _)| changed.is_none_or(|it| *key < it);
            if let Some((_, version)) = live.next_if(is_unchanged) {
                return Some(Some(version));
            }
            let key = changed?;
            live.next_if(|(it, _)| *it == key);
            changed = changed_from((key.clone(), Point::MAX));
            Some(self.get_at(key, point))
        })
    }

    pub fn changes(&self, from: Point) -> impl Iterator<Item = (Point, &Arc<KeyValue>)> {
        self.history.range(from..).map(|(point, version)| (*point, version))
    }

    /// The point after all changes of this revision.
    pub fn point_after(&self, revision: i64) -> Point {
        let (mut low, mut high) =
            (if revision < self.revision { self.first } else { self.end }, self.end);
        while low < high {
            let middle = low.midpoint(high);
            match self.history[&middle].mod_revision <= revision {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// Whether a client may read this revision. Zero means the newest.
    pub fn check(&self, revision: i64) -> Result<()> {
        require(revision <= self.revision, FUTURE_REVISION)?;
        require(revision == 0 || revision >= self.compacted, COMPACTED)
    }

    /// Makes a change, and returns the version that it replaces.
    pub fn change(&mut self, version: KeyValue) -> Option<Arc<KeyValue>> {
        let (key, version) = (version.key.clone(), Arc::new(version));
        self.size += size_of(&version);
        self.revision = self.revision.max(version.mod_revision);
        let before = match version.is_deletion() {
            true => self.live.remove(&key),
            false => self.live.insert(key.clone(), Arc::clone(&version)),
        };
        self.history.insert(self.end, version);
        self.past.insert((key, self.end), before.clone());
        self.end += 1;
        before
    }

    /// Adds a key whose history is not known.
    pub fn load(&mut self, version: KeyValue) {
        self.size += size_of(&version);
        let before = self.live.insert(version.key.clone(), Arc::new(version));
        self.size -= before.as_deref().map_or(0, size_of);
    }

    /// Adds a change that is swept already, and is only kept for watchers.
    pub fn load_swept(&mut self, version: KeyValue) {
        self.history.insert(self.end, Arc::new(version));
        self.end += 1;
        self.swept = self.end;
    }

    /// The change at this point, if it is not later than this revision.
    fn up_to(&self, revision: i64, point: Point) -> Option<Arc<KeyValue>> {
        self.history.get(&point).filter(|it| it.mod_revision <= revision).cloned()
    }

    pub fn is_swept(&self) -> bool {
        self.up_to(self.kept, self.swept).or(self.up_to(self.kept - 1, self.first)).is_none()
    }

    /// Frees what only revisions before `kept` need, for at most this many changes.
    pub fn sweep(&mut self, most: usize) {
        for _ in 0..most {
            if let Some(change) = self.up_to(self.kept, self.swept) {
                let before = self.past.remove(&(change.key.clone(), self.swept)).flatten();
                self.size -= before.as_deref().map_or(0, size_of);
                self.size -= if change.is_deletion() { size_of(&change) } else { 0 };
                self.swept += 1;
            }
            // A watch may begin at the compacted revision, so its changes stay.
            if self.up_to(self.kept - 1, self.first).is_some() {
                self.history.remove(&self.first);
                self.first += 1;
            }
        }
    }
}
