//! Follows the member's store for all watch streams, so that they share one view of it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, Semaphore};

use super::watchers::Watchers;
use super::{Front, View};
use crate::store::history_index::HistoryIndex;
use crate::store::keys::Point;

/// The memory for all watchers, in bytes.
const WATCHER_MEMORY: usize = 64 << 20;

pub struct Hub {
    state: Mutex<State>,
    pub history: Arc<HistoryIndex>,
    /// Has a permit for each byte that watchers may still take.
    pub memory: Arc<Semaphore>,
    has_view: Notify,
}

#[derive(Default)]
pub struct State {
    /// Exists while there are streams, and is only ever replaced by a newer one.
    pub view: Option<View>,
    pub watchers: Watchers,
}

impl Default for Hub {
    fn default() -> Self {
        Hub {
            state: Mutex::default(),
            history: Arc::default(),
            memory: Arc::new(Semaphore::new(WATCHER_MEMORY)),
            has_view: Notify::new(),
        }
    }
}

impl Hub {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the streams to this view, unless they have a newer one.
    pub fn advance(&self, new: View) {
        let mut state = self.lock();
        let is_outdated = state.view.as_ref().is_some_and(|old| old.end() >= new.end());
        if is_outdated || !state.watchers.has_streams() {
            return;
        }
        let has_other_users =
            |old: &View| !old.auth.is_enabled || old.auth.revision() != new.auth.revision();
        if new.auth.is_enabled && state.view.as_ref().is_some_and(has_other_users) {
            // Otherwise a watcher without permission would only end at its next event, and so learn of that event.
            state.watchers.wake_all();
        }
        state.watchers.dispatch(&new.keys);
        self.history.forget_before(new.keys.first);
        let is_after_commit = state.view.as_ref().is_some_and(|old| !old.shares_commit(&new));
        match state.view.replace(new) {
            None => self.has_view.notify_one(),
            // The old view may be the last owner of many changes, or of a whole file.
            Some(old) if is_after_commit => {
                tokio::task::spawn_blocking(move || drop(old));
            }
            Some(_) => {}
        }
    }

    /// Dispatches some of the changes that [`advance`](Self::advance) has left. Returns false if there were none.
    fn dispatch_more(&self) -> bool {
        let State { view, watchers } = &mut *self.lock();
        match view {
            Some(view) if !watchers.is_dispatched(&view.keys) => {
                watchers.dispatch(&view.keys);
                true
            }
            _ => false,
        }
    }

    pub fn close_stream(&self, id: u64) {
        let mut state = self.lock();
        state.watchers.close_stream(id);
        if !state.watchers.has_streams() {
            // While a view exists, each write must copy the parts of the store that it shares with the view.
            state.view = None;
            self.history.forget_before(Point::MAX);
        }
    }
}

impl Front {
    /// Gives the hub each new state of the store, for as long as there are streams.
    pub(super) async fn follow_store(&self) {
        loop {
            if self.hub.dispatch_more() {
                tokio::task::yield_now().await;
                continue;
            }
            let end = self.hub.lock().view.as_ref().map(View::end);
            match end {
                None => self.hub.has_view.notified().await,
                Some(end) => match self.reader.after(end).await {
                    Ok(view) => self.hub.advance(view),
                    // The member has stopped or diverged. Asking again at once would spin.
                    Err(_) => tokio::time::sleep(self.request_timeout).await,
                },
            }
        }
    }
}
