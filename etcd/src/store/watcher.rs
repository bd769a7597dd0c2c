//! Turns the history into the events of one watcher.
//!
//! A watcher is only a position in the history. It buffers no events, so a slow one costs no memory. If a compaction
//! overtakes it, it is cancelled.

use bytes::Bytes;

use super::budget::Budget;
use super::history_index::HistoryIndex;
use super::keys::{Change, Keys, Point};
use super::span::Span;
use crate::api::*;

/// A revision with more bytes than this is sent in fragments, if the client takes them.
const FRAGMENT_BYTES: usize = 1 << 20;
/// What the lookup of an event's `prev_kv` counts, in keys.
const PREVIOUS_COST: usize = 4;

#[derive(Clone, Debug)]
pub struct Watcher {
    pub span: Span,
    /// The first revision that the client wants.
    pub start: i64,
    /// The first change that the watcher has not examined.
    next: Point,
    /// The store's compacted revision when the watcher was created.
    compacted: i64,
    skips_puts: bool,
    skips_deletions: bool,
    wants_previous: bool,
    takes_fragments: bool,
}

/// The result of [`Watcher::step`].
#[derive(Debug, PartialEq)]
pub enum Step {
    /// The next events. They may be none, even if more follow. With `fragment`, their last revision goes on in the next
    /// step.
    Events { events: Vec<Event>, fragment: bool },
    /// The events of the next revision need a budget of this many bytes.
    NeedsBytes(usize),
    /// The next revision has more changes than the budget allows to examine.
    NeedsKeys,
    /// Changes that the watcher has not examined are compacted.
    Compacted,
}

/// The events that one step has collected.
struct Batch {
    /// Only those that fit into `max_bytes`.
    events: Vec<Event>,
    /// The size of all events, also of those that do not fit.
    bytes: usize,
    max_bytes: usize,
    last: Option<LastRevision>,
    is_fragment: bool,
}

/// The newest revision of a batch. It is left for the next step if it is incomplete or does not fit.
#[derive(Clone, Copy)]
struct LastRevision {
    revision: i64,
    /// The point of its first event.
    first_event: Point,
    events_before: usize,
    bytes_before: usize,
}

impl Watcher {
    pub fn new(request: &WatchCreateRequest, keys: &Keys) -> Self {
        let key = if request.key.is_empty() { &Bytes::from_static(&[0]) } else { &request.key };
        let start =
            if request.start_revision == 0 { keys.revision + 1 } else { request.start_revision };
        Watcher {
            span: Span::new(key, &request.range_end),
            start,
            next: keys.point_after(start.saturating_sub(1)),
            compacted: keys.compacted,
            skips_puts: request.filters.contains(&NO_PUT),
            skips_deletions: request.filters.contains(&NO_DELETE),
            wants_previous: request.prev_kv,
            takes_fragments: request.fragment,
        }
    }

    /// Returns true if there are changes that the watcher has not examined.
    pub fn is_behind(&self, keys: &Keys) -> bool {
        self.next < keys.end
    }

    /// Skips the changes before this point, of which the caller knows that they are outside the span.
    pub fn skip_to(&mut self, point: Point) {
        self.next = self.next.max(point);
    }

    /// Takes the next events whose size is within the budget. It stops soon after the budget's keys are used up.
    pub fn step(&mut self, keys: &Keys, index: &HistoryIndex, budget: &mut Budget) -> Step {
        let is_overtaken = self.next < keys.first && self.start < keys.kept;
        if is_overtaken || self.start < self.compacted.max(0) {
            return Step::Compacted;
        }
        let mut batch = Batch {
            events: Vec::new(),
            bytes: 0,
            max_bytes: budget.bytes,
            last: None,
            is_fragment: false,
        };
        let mut position = self.next.max(keys.first);
        while position < keys.end && budget.keys > 0 {
            let candidates = index.candidates(keys, &self.span, position, budget);
            position = candidates.end();
            for (point, change) in candidates.changes(keys) {
                budget.count_keys(1);
                if !self.wants(&change) {
                    continue;
                }
                if self.ends_before(&change, &mut batch) {
                    return self.finish(batch, point, keys);
                }
                self.add(point, change, &mut batch, keys, budget);
            }
        }
        self.finish(batch, position, keys)
    }

    fn wants(&self, change: &Change) -> bool {
        let is_skipped = if change.is_deletion() { self.skips_deletions } else { self.skips_puts };
        change.revision() >= self.start && !is_skipped && self.span.contains(change.key())
    }

    /// Decides whether the batch ends before this wanted change, and marks it if it is then a fragment.
    fn ends_before(&self, change: &Change, batch: &mut Batch) -> bool {
        let is_overfull = batch.bytes > batch.max_bytes;
        match batch.last {
            Some(last) if last.revision == change.revision() => {
                batch.is_fragment =
                    self.takes_fragments && batch.bytes - last.bytes_before >= FRAGMENT_BYTES;
                // A first revision that does not fit is measured to its end, so that the caller learns its size.
                batch.is_fragment || (is_overfull && last.events_before > 0)
            }
            _ => is_overfull,
        }
    }

    fn add(
        &self,
        point: Point,
        change: Change,
        batch: &mut Batch,
        keys: &Keys,
        budget: &mut Budget,
    ) {
        let revision = change.revision();
        let last = match batch.last {
            Some(last) if last.revision == revision => last,
            _ => LastRevision {
                revision,
                first_event: point,
                events_before: batch.events.len(),
                bytes_before: batch.bytes,
            },
        };
        batch.last = Some(last);
        let entry = change.entry();
        let mut previous = None;
        if self.wants_previous
            && revision > self.compacted.max(keys.kept)
            && (change.is_deletion() || entry.create_revision != revision)
        {
            budget.count_keys(PREVIOUS_COST);
            previous = keys.before_revision(&change);
        }
        let sizes = previous.iter().chain([&entry]);
        batch.bytes += sizes.map(|it| Budget::size_of(change.key(), it.value_len())).sum::<usize>();
        if batch.bytes <= batch.max_bytes {
            batch.events.push(Event {
                kind: if change.is_deletion() { DELETE } else { PUT },
                kv: Some(keys.version_of(change)),
                prev_kv: previous.map(|previous| keys.version(previous)),
            });
        }
    }

    /// Ends a step that has examined the changes before `position`. Clients rely on getting a revision in one response,
    /// so a last revision that is incomplete or too large is left for the next step.
    fn finish(&mut self, batch: Batch, position: Point, keys: &Keys) -> Step {
        let Batch { mut events, bytes, max_bytes, last, is_fragment } = batch;
        if let Some(last) = last {
            let next_revision = keys.change_at(position).map(|change| change.revision());
            let is_complete = is_fragment || next_revision != Some(last.revision);
            if !is_complete || bytes > max_bytes {
                self.next = last.first_event;
                events.truncate(last.events_before);
                return if !events.is_empty() {
                    Step::Events { events, fragment: false }
                } else if is_complete {
                    Step::NeedsBytes(bytes)
                } else {
                    Step::NeedsKeys
                };
            }
        }
        self.next = position;
        Step::Events { events, fragment: is_fragment }
    }
}
