//! The service Watch: the requests of one stream, and the order of its responses.
//!
//! A stream holds no view of the store while it waits for its client, so a client that does not read keeps no old
//! versions in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Notify;

use super::hub::State;
use super::login::now;
use super::response_memory::Reservation;
use super::watchers::{Entry, Stream, StreamId, WatchId, Watchers};
use super::{Front, View};
use crate::api::*;
use crate::store::auth::Access;
use crate::store::budget::Budget;
use crate::store::span::Span;
use crate::store::watcher::{Step, Watcher};
use crate::store::{Caller, Store};

/// The id of a response that is for no watcher, or for all.
const NO_ID: WatchId = -1;
/// The memory of a watcher beyond the keys of its range, in bytes.
const WATCHER_OVERHEAD: usize = 512;
/// The most changes that a stream examines on the serving thread before it lets other tasks run.
const MAX_EXAMINED: usize = 16_384;
/// What a step counts beyond the changes that it examines.
const STEP_COST: usize = 64;

pub struct WatchStream<'a> {
    front: &'a Front,
    caller: &'a Caller,
    /// The time at which the caller's token counts. Its later expiry ends no stream.
    opened_at: u64,
    id: StreamId,
    wake: Arc<Notify>,
    /// The lowest id that a watcher may get whose client names none.
    next_watch_id: WatchId,
    /// Watchers that are behind take turns in the order of their ids. The next turn is that of the first from this id on.
    next_turn: WatchId,
    /// The watchers that are owed a progress notification. [`NO_ID`] stands for the whole stream.
    owed_progress: VecDeque<WatchId>,
    /// The changes that the stream has examined since it last let other tasks run.
    examined: usize,
    /// True between the fragments of a revision, where no other response may come.
    pub is_in_fragments: bool,
}

impl<'a> WatchStream<'a> {
    pub async fn open(front: &'a Front, caller: &'a Caller) -> Result<Self> {
        let view = front.local().await?;
        let opened_at = now(&view);
        let mut state = front.hub.lock();
        let id = state.watchers.open_stream();
        let wake = Arc::clone(&state.watchers.stream(id).wake);
        drop(state);
        front.hub.advance(view);
        Ok(WatchStream {
            front,
            caller,
            opened_at,
            id,
            wake,
            next_watch_id: 0,
            next_turn: 0,
            owed_progress: VecDeque::new(),
            examined: 0,
            is_in_fragments: false,
        })
    }

    /// Calls a function with the member's watchers and their view, under the hub's lock.
    fn with_hub<T>(&mut self, action: impl FnOnce(&mut Self, &mut Watchers, &View) -> T) -> T {
        let State { view, watchers } = &mut *self.front.hub.lock();
        action(self, watchers, view.as_ref().expect("the hub has a view while a stream is open"))
    }

    /// Moves the hub to a view with all writes of this member's clients, who would otherwise see the revision go back.
    async fn refresh(&self) -> Result<()> {
        self.front.hub.advance(self.front.local().await?);
        Ok(())
    }

    fn response(&self, watch_id: WatchId, store: &Store) -> WatchResponse {
        WatchResponse { header: self.front.header_of(store), watch_id, ..default() }
    }

    /// Handles a request, and returns its response if that is due at once.
    pub async fn on_request(&mut self, request: WatchRequest) -> Result<Option<WatchResponse>> {
        if let Some(request) = request.create_request {
            return Ok(Some(self.create(&request).await?));
        }
        self.refresh().await?;
        if request.progress_request.is_some() && !self.owed_progress.contains(&NO_ID) {
            self.owed_progress.push_back(NO_ID);
        }
        let Some(WatchCancelRequest { watch_id }) = request.cancel_request else { return Ok(None) };
        Ok(self.with_hub(|this, watchers, store| this.cancel(watch_id, watchers, store)))
    }

    pub async fn create(&mut self, request: &WatchCreateRequest) -> Result<WatchResponse> {
        self.refresh().await?;
        Ok(self.with_hub(|this, watchers, store| match this.add(request, watchers, store) {
            Ok(id) => WatchResponse { created: true, ..this.response(id, store) },
            Err(why) => WatchResponse {
                created: true,
                canceled: true,
                cancel_reason: why.into(),
                ..this.response(NO_ID, store)
            },
        }))
    }

    fn add(
        &mut self,
        request: &WatchCreateRequest,
        watchers: &mut Watchers,
        store: &Store,
    ) -> Result<WatchId, &'static str> {
        let watcher = Watcher::new(request, &store.keys);
        self.check_permission(&watcher.span, store).map_err(|why| cancel_reason(&why))?;
        if watcher.span.is_empty() {
            return Err("mvcc: watcher range is empty");
        }
        let entries = &watchers.stream(self.id).entries;
        if request.watch_id != 0 && entries.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream");
        }
        // The span of a single key has that key twice.
        let bytes = WATCHER_OVERHEAD + 2 * request.key.len() + request.range_end.len();
        let memory = Arc::clone(&self.front.hub.memory)
            .try_acquire_many_owned(bytes as u32)
            .map_err(|_| "synod-etcd: this member has too many watchers")?;
        let mut id = request.watch_id;
        if id == 0 {
            id = self.next_watch_id;
            while entries.contains_key(&id) {
                id += 1;
            }
            self.next_watch_id = id + 1;
        }
        let wants_progress = request.progress_notify;
        watchers.add(
            self.id,
            id,
            Entry { watcher, wants_progress, is_quiet: true, _memory: memory },
        );
        Ok(id)
    }

    fn check_permission(&self, span: &Span, store: &Store) -> Result<()> {
        if !store.auth.is_enabled {
            return Ok(());
        }
        store.rights(self.caller, self.opened_at)?.check_span(span, Access::Read)
    }

    /// Removes a watcher. Returns the response that says so, unless there is no such watcher.
    fn cancel(
        &mut self,
        id: WatchId,
        watchers: &mut Watchers,
        store: &Store,
    ) -> Option<WatchResponse> {
        self.is_in_fragments = false;
        if !watchers.remove(self.id, id) {
            return None;
        }
        Some(WatchResponse { canceled: true, ..self.response(id, store) })
    }

    /// Ends an interval of progress notifications. Each watcher that wants them and has had no event is owed one.
    pub fn on_interval(&mut self) {
        self.with_hub(|this, watchers, _| {
            this.owed_progress.retain(|id| *id == NO_ID);
            for (id, entry) in &mut watchers.stream(this.id).entries {
                if entry.is_quiet && entry.wants_progress {
                    this.owed_progress.push_front(*id);
                }
                entry.is_quiet = true;
            }
        });
    }

    /// Waits for the next response. It is for callers that send the stream no requests meanwhile.
    pub async fn next(&mut self, reservation: &mut Reservation) -> Result<WatchResponse> {
        loop {
            self.ready().await;
            if let Some(response) = self.take_turn(reservation).await? {
                return Ok(response);
            }
        }
    }

    /// Waits until [`take_turn`](Self::take_turn) has something to do. Nothing is lost if the wait is given up.
    pub async fn ready(&mut self) {
        while !self.with_hub(Self::is_ready) {
            self.wake.notified().await;
        }
    }

    fn is_ready(&mut self, watchers: &mut Watchers, view: &View) -> bool {
        if !watchers.stream(self.id).behind.is_empty() {
            return true;
        }
        if self.owed_progress.is_empty() {
            return false;
        }
        let is_dispatched = watchers.is_dispatched(&view.keys);
        if !is_dispatched {
            watchers.wake_when_dispatched(self.id);
        }
        is_dispatched
    }

    /// Returns a progress notification that is due, or lets one watcher take a step. That may give no response.
    ///
    /// The caller should see it through: starting again for each request would lose the place in the queues for memory
    /// and for a worker.
    pub async fn take_turn(
        &mut self,
        reservation: &mut Reservation,
    ) -> Result<Option<WatchResponse>> {
        if self.examined >= MAX_EXAMINED {
            self.examined = 0;
            tokio::task::yield_now().await;
        }
        if let Some(progress) = self.with_hub(Self::next_progress) {
            return Ok(Some(progress));
        }
        let Some(id) = self.with_hub(|this, watchers, _| this.whose_turn(watchers)) else {
            return Ok(None);
        };
        loop {
            let mut step = self.step_here(id, reservation.capacity());
            if step == Step::NeedsKeys {
                step = self.step_on_worker(id, reservation.capacity()).await?;
            }
            if let Step::NeedsBytes(bytes) = step
                && bytes <= self.largest_response()
            {
                reservation.reserve(bytes).await;
                continue;
            }
            let response = self.with_hub(|this, watchers, store| {
                this.respond_if_permitted(id, step, watchers, store)
            })?;
            if response.is_none() {
                reservation.release();
            }
            return Ok(response);
        }
    }

    fn whose_turn(&self, watchers: &mut Watchers) -> Option<WatchId> {
        let behind = &watchers.stream(self.id).behind;
        behind.range(self.next_turn..).next().or(behind.first()).copied()
    }

    fn largest_response(&mut self) -> usize {
        self.with_hub(|this, _, store| this.front.limits.largest_response(store.size()))
    }

    fn step_here(&mut self, id: WatchId, max_bytes: usize) -> Step {
        let mut budget = Budget { bytes: max_bytes, keys: MAX_EXAMINED };
        let step = self.with_hub(|this, watchers, store| {
            let watcher = &mut watchers.entry(this.id, id).watcher;
            watcher.step(&store.keys, &this.front.hub.history, &mut budget)
        });
        self.examined += STEP_COST + MAX_EXAMINED - budget.keys;
        step
    }

    /// Takes the step on another thread, for a revision with very many changes.
    async fn step_on_worker(&mut self, id: WatchId, max_bytes: usize) -> Result<Step> {
        let worker = self.front.workers.long.enter().await?;
        let history = Arc::clone(&self.front.hub.history);
        // The hub leaves a watcher alone while it is behind, so the copy can replace it afterwards.
        let (mut watcher, view) = self.with_hub(|this, watchers, view| {
            (watchers.entry(this.id, id).watcher.clone(), view.clone())
        });
        let job = move || {
            let mut budget = Budget { bytes: max_bytes, keys: usize::MAX };
            (watcher.step(&view.keys, &history, &mut budget), watcher)
        };
        let (step, watcher) = worker.run(job).await?;
        self.with_hub(|this, watchers, _| watchers.entry(this.id, id).watcher = watcher);
        Ok(step)
    }

    /// Checks the watcher's permission in a store that is at least as new as its events, so that none from after a
    /// revocation is sent.
    fn respond_if_permitted(
        &mut self,
        id: WatchId,
        step: Step,
        watchers: &mut Watchers,
        store: &Store,
    ) -> Result<Option<WatchResponse>> {
        match self.check_permission(&watchers.entry(self.id, id).watcher.span, store) {
            Ok(()) => Ok(self.respond(id, step, watchers, store)),
            Err(why) if why == PERMISSION_DENIED => {
                let cancel_reason = cancel_reason(&why).into();
                let response = self.cancel(id, watchers, store);
                Ok(response.map(|response| WatchResponse { cancel_reason, ..response }))
            }
            // At this error, etcd's client logs in again and resumes its watchers. It would drop a cancelled one.
            Err(_) => Err(LOGIN_ENDED),
        }
    }

    /// Turns the last step of a watcher's turn into its response.
    fn respond(
        &mut self,
        id: WatchId,
        step: Step,
        watchers: &mut Watchers,
        store: &Store,
    ) -> Option<WatchResponse> {
        match step {
            Step::Events { events, fragment } => {
                self.is_in_fragments = fragment;
                self.next_turn = if fragment { id } else { id.wrapping_add(1) };
                watchers.idle_if_caught_up(self.id, id, &store.keys);
                if events.is_empty() {
                    return None;
                }
                watchers.entry(self.id, id).is_quiet = false;
                Some(WatchResponse { events, fragment, ..self.response(id, store) })
            }
            Step::NeedsBytes(_) | Step::NeedsKeys => {
                let reason =
                    "synod-etcd: a revision is larger than --max-response-bytes: ask for fragments";
                let response = self.cancel(id, watchers, store)?;
                Some(WatchResponse { cancel_reason: reason.into(), ..response })
            }
            Step::Compacted => Some(WatchResponse {
                header: self.front.header(0, store.meta.term),
                compact_revision: store.keys.compacted.max(1),
                ..self.cancel(id, watchers, store)?
            }),
        }
    }

    /// Returns the next progress notification that may be sent. It promises that all events up to its revision are sent,
    /// which is unknown while some changes are not dispatched.
    fn next_progress(&mut self, watchers: &mut Watchers, view: &View) -> Option<WatchResponse> {
        if self.is_in_fragments || !watchers.is_dispatched(&view.keys) {
            return None;
        }
        let stream = watchers.stream(self.id);
        let revision = view.keys.revision;
        while let Some(&id) = self.owed_progress.front() {
            if id == NO_ID && !stream.behind.is_empty() {
                // The client has asked for it, so it is sent once the watchers have caught up.
                return None;
            }
            self.owed_progress.pop_front();
            let is_due = match id {
                NO_ID => stream.entries.keys().all(|id| has_reached(stream, *id, revision)),
                _ => has_reached(stream, id, revision),
            };
            if is_due {
                return Some(self.response(id, view));
            }
        }
        None
    }
}

/// Returns the reason that etcd has for a watcher that is refused with this error.
fn cancel_reason(why: &Status) -> &'static str {
    match why.code {
        UNAUTHENTICATED => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        INVALID => "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

/// Returns true if the watcher has had all events up to this revision, and wants all later ones. A client resumes from
/// the revision of its last notification, so a watcher that starts in the future must not get one.
fn has_reached(stream: &Stream, id: WatchId, revision: i64) -> bool {
    let has_started = |entry: &Entry| entry.watcher.start <= revision + 1;
    !stream.behind.contains(&id) && stream.entries.get(&id).is_some_and(has_started)
}

impl Drop for WatchStream<'_> {
    fn drop(&mut self) {
        self.front.hub.close_stream(self.id);
    }
}
