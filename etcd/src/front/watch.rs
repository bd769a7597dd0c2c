//! The service Watch: the watchers of one stream, and the order of their responses.
//!
//! A stream keeps no view while it waits for its client, so a client that does not read holds nothing of the store.

use std::collections::VecDeque;
use std::sync::Arc;

use synod::StateMachine;
use tokio::sync::Notify;

use super::Front;
use super::hub::{Entry, State, Stream, WATCHER};
use super::output::Share;
use crate::api::*;
use crate::store::Store;
use crate::store::watcher::{Step, Watcher};

/// The id of a response that is for no watcher, or for all.
const NO_ID: i64 = -1;

pub struct WatchStream<'a> {
    front: &'a Front,
    id: u64,
    wake: Arc<Notify>,
    next_id: i64,
    /// The first watcher whose turn it may be.
    turn: i64,
    /// The watchers that are owed a notice of progress. [`NO_ID`] stands for the whole stream.
    owed: VecDeque<i64>,
    /// True between the fragments of a revision, where no other response may come.
    pub is_in_fragments: bool,
}

enum Turn {
    Send(WatchResponse),
    Reserve(usize),
    Again,
    Wait,
}

impl<'a> WatchStream<'a> {
    pub async fn open(front: &'a Front) -> Result<Self> {
        let (view, stream) = (front.local().await?, Stream::default());
        let (wake, mut state) = (Arc::clone(&stream.wake), front.hub.lock());
        let id = state.next_id;
        state.next_id += 1;
        state.streams.insert(id, stream);
        drop(state);
        front.hub.advance(view);
        Ok(WatchStream {
            front,
            id,
            wake,
            next_id: 0,
            turn: 0,
            owed: VecDeque::new(),
            is_in_fragments: false,
        })
    }

    fn with<T>(&mut self, act: impl FnOnce(&mut Self, &mut Stream, &Store) -> T) -> T {
        let State { view, streams, .. } = &mut *self.front.hub.lock();
        let (stream, view) =
            streams.get_mut(&self.id).zip(view.as_ref()).expect("an open stream has a view");
        act(self, stream, view)
    }

    fn response(&self, watch_id: i64, store: &Store) -> WatchResponse {
        WatchResponse { header: self.front.header_of(store), watch_id, ..default() }
    }

    pub async fn on_request(&mut self, request: WatchRequest) -> Result<Option<WatchResponse>> {
        if let Some(request) = request.create_request {
            return self.create(&request).await.map(Some);
        }
        self.front.hub.advance(self.front.local().await?);
        if request.progress_request.is_some() && !self.owed.contains(&NO_ID) {
            self.owed.push_back(NO_ID);
        }
        let cancel = |WatchCancelRequest { watch_id }| {
            self.with(|me, stream, store| me.cancel(watch_id, stream, store))
        };
        Ok(request.cancel_request.and_then(cancel))
    }

    pub async fn create(&mut self, request: &WatchCreateRequest) -> Result<WatchResponse> {
        self.front.hub.advance(self.front.local().await?);
        Ok(self.with(|me, stream, store| match me.add(request, stream, store) {
            Ok(id) => WatchResponse { created: true, ..me.response(id, store) },
            Err(why) => WatchResponse {
                created: true,
                canceled: true,
                cancel_reason: why.into(),
                ..me.response(NO_ID, store)
            },
        }))
    }

    fn add(
        &mut self,
        request: &WatchCreateRequest,
        stream: &mut Stream,
        store: &Store,
    ) -> Result<i64, &'static str> {
        let watcher = Watcher::new(request, &store.keys);
        if !watcher.span.contains(&watcher.span.start) {
            return Err("mvcc: watcher range is empty");
        } else if request.watch_id != 0 && stream.watchers.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream");
        }
        let bytes = WATCHER + 2 * request.key.len() + request.range_end.len();
        let memory = Arc::clone(&self.front.hub.memory).try_acquire_many_owned(bytes as u32);
        let _memory = memory.map_err(|_| "synod-etcd: this member has too many watchers")?;
        let mut id = request.watch_id;
        if id == 0 {
            id = (self.next_id..).find(|it| !stream.watchers.contains_key(it)).unwrap_or_default();
            self.next_id = id + 1;
        }
        stream.watchers.insert(
            id,
            Entry { watcher, wants_progress: request.progress_notify, is_quiet: true, _memory },
        );
        stream.behind.insert(id);
        Ok(id)
    }

    fn cancel(&mut self, id: i64, stream: &mut Stream, store: &Store) -> Option<WatchResponse> {
        stream.behind.remove(&id);
        self.is_in_fragments = false;
        stream
            .watchers
            .remove(&id)
            .map(|_| WatchResponse { canceled: true, ..self.response(id, store) })
    }

    /// Tells the progress to the watchers that want it, and that have had no event since the last call.
    pub fn on_interval(&mut self) {
        self.with(|me, stream, _| {
            me.owed.retain(|id| *id == NO_ID);
            for (id, entry) in &mut stream.watchers {
                if std::mem::replace(&mut entry.is_quiet, true) && entry.wants_progress {
                    me.owed.push_front(*id);
                }
            }
        });
    }

    /// Waits for the next response. Nothing is lost if the wait is given up.
    pub async fn next(&mut self, share: &mut Share) -> WatchResponse {
        loop {
            match self.with(|me, stream, store| me.take_turn(stream, store, share.room())) {
                Turn::Send(response) => return response,
                Turn::Reserve(bytes) => {
                    share.held = None;
                    share.reserve(bytes).await;
                }
                Turn::Again => tokio::task::yield_now().await,
                Turn::Wait => {
                    share.held = None;
                    self.wake.notified().await;
                }
            }
        }
    }

    fn take_turn(&mut self, stream: &mut Stream, store: &Store, room: usize) -> Turn {
        if let Some(id) = self.next_progress(stream, store.keys.revision) {
            return Turn::Send(self.response(id, store));
        }
        let Some(&id) = stream.behind.range(self.turn..).next().or(stream.behind.first()) else {
            return Turn::Wait;
        };
        let entry = stream.watchers.get_mut(&id).expect("only watchers are behind");
        self.turn = id;
        match entry.watcher.step(&store.keys, room) {
            Step::Needs(bytes) if bytes <= self.front.limits.largest_response(store.size()) => {
                Turn::Reserve(bytes)
            }
            Step::Needs(_) => {
                let cancel_reason =
                    "synod-etcd: a revision is larger than --max-response-bytes: ask for fragments"
                        .into();
                Turn::Send(WatchResponse {
                    cancel_reason,
                    ..self.cancel(id, stream, store).unwrap_or_default()
                })
            }
            Step::Compacted => {
                let (header, compact_revision) =
                    (self.front.header(0, store.meta.term), store.keys.compacted.max(1));
                Turn::Send(WatchResponse {
                    header,
                    compact_revision,
                    ..self.cancel(id, stream, store).unwrap_or_default()
                })
            }
            Step::Events { events, fragment } => {
                (self.turn, self.is_in_fragments) =
                    (id.wrapping_add(i64::from(!fragment)), fragment);
                if entry.watcher.next.is_none() {
                    stream.behind.remove(&id);
                }
                if events.is_empty() {
                    return Turn::Again;
                }
                entry.is_quiet = false;
                Turn::Send(WatchResponse { events, fragment, ..self.response(id, store) })
            }
        }
    }

    /// Progress says that all events up to its revision are sent. A client resumes from there, so a watcher that starts
    /// later must not get it.
    fn next_progress(&mut self, stream: &Stream, revision: i64) -> Option<i64> {
        let is_level = |it: &Entry| it.watcher.next.is_none() && it.watcher.start <= revision + 1;
        while !self.is_in_fragments
            && let Some(&id) = self.owed.front()
        {
            if id == NO_ID && !stream.behind.is_empty() {
                return None;
            }
            self.owed.pop_front();
            let is_due = match id {
                NO_ID => stream.watchers.values().all(is_level),
                _ => stream.watchers.get(&id).is_some_and(is_level),
            };
            if is_due {
                return Some(id);
            }
        }
        None
    }
}

impl Drop for WatchStream<'_> {
    fn drop(&mut self) {
        let mut state = self.front.hub.lock();
        state.streams.remove(&self.id);
        if state.streams.is_empty() {
            state.view = None;
        }
    }
}
