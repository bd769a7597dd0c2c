//! The watchers of all streams of a member, and which of them a change concerns.
//!
//! A watcher is either **behind** or **idle**; etcd says unsynced and synced. One that is behind reads the history
//! itself, whenever its stream can send. One that has caught up is idle, and waits in an index of spans. Each new change
//! is **dispatched**: its key is looked up there, and the watchers that are found are behind again. So a write costs
//! nothing for the watchers that it does not concern.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::span_index::SpanIndex;
use crate::metrics::WatchFigures;
use crate::store::keys::{Keys, Point};
use crate::store::watcher::Watcher;

/// The most changes that one call of [`Watchers::dispatch`] looks up. That takes about a millisecond.
const MAX_DISPATCHED: usize = 4096;

pub type StreamId = u64;
/// The id that the client knows. It is unique only within its stream.
pub type WatchId = i64;

#[derive(Default)]
pub struct Watchers {
    streams: BTreeMap<StreamId, Stream>,
    next_stream: StreamId,
    /// Has each watcher that is not in its stream's `behind`.
    idle: SpanIndex<(StreamId, WatchId)>,
    /// No idle watcher wants a change before this point that it has not had.
    dispatched: Point,
    /// The streams to wake once all changes are dispatched.
    awaiting_dispatch: BTreeSet<StreamId>,
}

#[derive(Default)]
pub struct Stream {
    pub entries: BTreeMap<WatchId, Entry>,
    pub behind: BTreeSet<WatchId>,
    /// Tells the stream's task that it may have something to send.
    pub wake: Arc<Notify>,
}

pub struct Entry {
    pub watcher: Watcher,
    pub wants_progress: bool,
    /// True if the watcher has had no event in the current interval of progress notifications.
    pub is_quiet: bool,
    /// The watcher's part of the memory for all watchers.
    pub _memory: OwnedSemaphorePermit,
}

impl Watchers {
    pub fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    pub fn figures(&self) -> WatchFigures {
        WatchFigures {
            streams: self.streams.len(),
            watchers: self.streams.values().map(|stream| stream.entries.len()).sum(),
            behind: self.streams.values().map(|stream| stream.behind.len()).sum(),
        }
    }

    pub fn open_stream(&mut self) -> StreamId {
        let id = self.next_stream;
        self.next_stream += 1;
        self.streams.insert(id, Stream::default());
        id
    }

    pub fn close_stream(&mut self, id: StreamId) {
        self.awaiting_dispatch.remove(&id);
        let Some(stream) = self.streams.remove(&id) else { return };
        for (watch_id, entry) in stream.entries {
            self.idle.remove(&entry.watcher.span, (id, watch_id));
        }
    }

    /// Returns a stream, which must be open.
    pub fn stream(&mut self, id: StreamId) -> &mut Stream {
        self.streams.get_mut(&id).expect("a stream is closed only when it is dropped")
    }

    /// Returns a watcher, which must exist.
    pub fn entry(&mut self, stream: StreamId, id: WatchId) -> &mut Entry {
        self.stream(stream).entries.get_mut(&id).expect("only its stream removes a watcher")
    }

    /// Adds a watcher. It begins behind, because its first step tells whether its revision is compacted.
    pub fn add(&mut self, stream: StreamId, id: WatchId, entry: Entry) {
        let stream = self.stream(stream);
        stream.entries.insert(id, entry);
        stream.behind.insert(id);
    }

    /// Returns false if there is no such watcher.
    pub fn remove(&mut self, stream: StreamId, id: WatchId) -> bool {
        let Some(entry) = self.stream(stream).entries.remove(&id) else { return false };
        self.stream(stream).behind.remove(&id);
        self.idle.remove(&entry.watcher.span, (stream, id));
        true
    }

    /// Makes a watcher idle if it has examined all changes of `keys`, which must be the newest that were dispatched.
    pub fn idle_if_caught_up(&mut self, stream_id: StreamId, id: WatchId, keys: &Keys) {
        if let Some(stream) = self.streams.get_mut(&stream_id)
            && let Some(entry) = stream.entries.get(&id)
            && !entry.watcher.is_behind(keys)
            && stream.behind.remove(&id)
        {
            self.idle.insert(&entry.watcher.span, (stream_id, id));
        }
    }

    pub fn is_dispatched(&self, keys: &Keys) -> bool {
        self.dispatched >= keys.end
    }

    pub fn wake_when_dispatched(&mut self, stream: StreamId) {
        self.awaiting_dispatch.insert(stream);
    }

    /// Dispatches the next changes, but not so many that other clients notice. Returns the number of watchers that it
    /// has compared with a key.
    pub fn dispatch(&mut self, keys: &Keys) -> usize {
        let mut compared = 0;
        if self.dispatched < keys.first {
            // The changes are gone, as after a snapshot from another member, so any watcher may have missed one.
            self.wake_all();
        }
        if self.idle.is_empty() {
            self.dispatched = keys.end;
        }
        let mut concerned = Vec::new();
        for (point, change) in keys.changes(self.dispatched).take(MAX_DISPATCHED) {
            compared += self.idle.find(change.key(), &mut concerned);
            for (stream, id) in concerned.drain(..) {
                self.wake(stream, id, point);
            }
            self.dispatched = point + 1;
        }
        if self.is_dispatched(keys) {
            for stream in std::mem::take(&mut self.awaiting_dispatch) {
                self.stream(stream).wake.notify_one();
            }
        }
        compared
    }

    /// Puts an idle watcher behind, at the first change that it may want.
    fn wake(&mut self, stream_id: StreamId, id: WatchId, point: Point) {
        if let Some(stream) = self.streams.get_mut(&stream_id)
            && let Some(entry) = stream.entries.get_mut(&id)
        {
            self.idle.remove(&entry.watcher.span, (stream_id, id));
            entry.watcher.skip_to(point);
            stream.behind.insert(id);
            stream.wake.notify_one();
        }
    }

    /// Puts all watchers behind, so that each takes a turn.
    pub fn wake_all(&mut self) {
        self.idle = SpanIndex::default();
        for stream in self.streams.values_mut() {
            for (id, entry) in &mut stream.entries {
                if stream.behind.insert(*id) {
                    entry.watcher.skip_to(self.dispatched);
                }
            }
            stream.wake.notify_one();
        }
    }
}
