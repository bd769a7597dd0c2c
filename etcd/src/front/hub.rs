//! Follows the member's store, and wakes the streams whose watchers have something to look at.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{Front, View};
use crate::store::watcher::Watcher;

/// The memory for all watchers, in bytes. Each counts with [`WATCHER`] and its range.
const MEMORY: usize = 64 << 20;
pub const WATCHER: usize = 512;

pub struct Hub {
    state: Mutex<State>,
    pub memory: Arc<Semaphore>,
    has_view: Notify,
}

#[derive(Default)]
pub struct State {
    /// There is one while there are streams. It only goes forward.
    pub view: Option<View>,
    pub streams: BTreeMap<u64, Stream>,
    pub next_id: u64,
}

#[derive(Default)]
pub struct Stream {
    pub watchers: BTreeMap<i64, Entry>,
    /// Invariant: these are the watchers whose `next` is set. The others have had all events of the view.
    pub behind: BTreeSet<i64>,
    pub wake: Arc<Notify>,
}

pub struct Entry {
    pub watcher: Watcher,
    pub wants_progress: bool,
    /// True if it has had no event since the last time for progress.
    pub is_quiet: bool,
    pub _memory: OwnedSemaphorePermit,
}

impl Default for Hub {
    fn default() -> Self {
        Hub {
            state: Mutex::default(),
            memory: Arc::new(Semaphore::new(MEMORY)),
            has_view: Notify::new(),
        }
    }
}

impl Hub {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn advance(&self, new: View) {
        let State { view, streams, .. } = &mut *self.lock();
        match view {
            _ if streams.is_empty() => return,
            None => self.has_view.notify_one(),
            Some(old) if old.end() >= new.end() => return,
            Some(old) if old.keys.end == new.keys.end => {}
            Some(old) => {
                let from = old.keys.end;
                let has_gap = from < new.keys.first;
                let mut changed: Vec<_> = new.keys.changes(from).map(|(_, it)| &it.key).collect();
                changed.sort_unstable();
                for Stream { watchers, behind, wake } in streams.values_mut() {
                    for (id, Entry { watcher, .. }) in
                        watchers.iter_mut().filter(|(_, it)| it.watcher.next.is_none())
                    {
                        let first =
                            changed.get(changed.partition_point(|key| **key < watcher.span.start));
                        if has_gap || first.is_some_and(|key| watcher.span.contains(key)) {
                            watcher.next = Some(from);
                            behind.insert(*id);
                            wake.notify_one();
                        }
                    }
                }
            }
        }
        *view = Some(new);
    }
}

impl Front {
    pub(super) async fn follow(&self) {
        loop {
            let end = self.hub.lock().view.as_ref().map(View::end);
            match end {
                None => self.hub.has_view.notified().await,
                Some(end) => match self.reader.after(end).await {
                    Ok(view) => self.hub.advance(view),
                    Err(_) => tokio::time::sleep(super::PATIENCE).await,
                },
            }
        }
    }
}
