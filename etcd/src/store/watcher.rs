//! A watcher is a place in the history. It holds no events, so a slow one costs nothing until compaction overtakes it.

use std::sync::Arc;

use bytes::Bytes;

use super::keys::{Keys, Point, Span};
use super::txn::Room;
use crate::api::*;

/// The most changes that one step looks at, unless they are of one revision.
const MOST_SCANNED: u64 = 4096;
/// A revision with more bytes than this is sent in fragments, if the client takes them.
const FRAGMENT: usize = 1 << 20;

#[derive(Debug)]
pub struct Watcher {
    pub span: Span,
    /// The first revision that it wants.
    pub start: i64,
    /// The first change that it may want and has not had. `None` if it has had all. Then somebody must set it when a key
    /// of its span changes.
    pub next: Option<Point>,
    /// The compacted revision when it was created.
    compacted: i64,
    /// By the type of the event.
    skips: [bool; 2],
    prev_kv: bool,
    fragment: bool,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    /// They may be none, and more may follow. With `fragment`, their last revision goes on in the next step.
    Events { events: Vec<Event>, fragment: bool },
    /// The next revision needs this many bytes.
    Needs(usize),
    /// Changes that it has not had are gone.
    Compacted,
}

impl Watcher {
    pub fn new(request: &WatchCreateRequest, keys: &Keys) -> Self {
        let key = if request.key.is_empty() { &Bytes::from_static(&[0]) } else { &request.key };
        let start =
            if request.start_revision == 0 { keys.revision + 1 } else { request.start_revision };
        Watcher {
            span: Span::new(key, &request.range_end),
            start,
            next: Some(keys.point_after(start.saturating_sub(1))),
            compacted: keys.compacted,
            skips: [0, 1].map(|kind| request.filters.contains(&kind)),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
        }
    }

    fn wants(&self, change: &KeyValue) -> bool {
        change.mod_revision >= self.start
            && !self.skips[usize::from(change.is_deletion())]
            && self.span.contains(&change.key)
    }

    fn previous<'a>(&self, keys: &'a Keys, change: &KeyValue) -> Option<&'a Arc<KeyValue>> {
        let is_kept = change.mod_revision > self.compacted.max(keys.kept);
        let has_one = self.prev_kv && is_kept && change.create_revision != change.mod_revision;
        has_one
            .then(|| keys.get_at(&change.key, keys.point_after(change.mod_revision - 1)))
            .flatten()
    }

    /// Takes the next events that fit into this many bytes.
    pub fn step(&mut self, keys: &Keys, room: usize) -> Step {
        let next = self.next.unwrap_or(keys.end);
        let is_gone = next < keys.first && self.start < keys.kept;
        if is_gone || self.start < self.compacted.max(0) {
            return Step::Compacted;
        }
        // `whole` is the end of the last revision that fits.
        let (mut whole, mut revision, mut bytes, mut fitting) = (next, None, 0, 0);
        let (mut end, mut fragment) = (keys.end, false);
        for (point, change) in keys.changes(next) {
            let begins =
                revision.replace(change.mod_revision).is_some_and(|it| it != change.mod_revision);
            if begins && bytes <= room {
                (whole, fitting) = (point, bytes);
            }
            fragment = !begins && self.fragment && bytes - fitting >= FRAGMENT;
            if fragment || (begins && (bytes > room || point - next >= MOST_SCANNED)) {
                end = point;
                break;
            } else if self.wants(change) {
                bytes += Room::cost(change);
                bytes += self.previous(keys, change).map_or(0, |it| Room::cost(it));
            }
        }
        if bytes > room && fitting == 0 {
            return Step::Needs(bytes);
        } else if bytes > room {
            (end, fragment) = (whole, false);
        }
        // A fragment promises more events of its revision.
        let mut rest = keys.changes(end).take_while(|(_, it)| Some(it.mod_revision) == revision);
        fragment = fragment && rest.any(|(_, it)| self.wants(it));
        let wanted = keys
            .changes(next)
            .take_while(|(point, _)| *point < end)
            .filter(|(_, it)| self.wants(it));
        let event = |(_, it): (Point, &Arc<KeyValue>)| Event {
            kind: i32::from(it.is_deletion()),
            kv: Some(SharedKv::new(it)),
            prev_kv: self.previous(keys, it).map(SharedKv::new),
        };
        let events = wanted.map(event).collect();
        self.next = (end < keys.end).then_some(end);
        Step::Events { events, fragment }
    }
}
