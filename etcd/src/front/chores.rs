//! Paces the background tasks that look at the store, so that they run together, and seldom while it does not change.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Front;

/// The shortest time between two rounds. While a view exists, each write must copy what it shares with the view.
const INTERVAL: Duration = Duration::from_millis(250);
/// The longest further time. Not all that the tasks look at is in the log: the size of the store's file is not.
const MAX_REST: Duration = Duration::from_secs(2);

impl Front {
    pub(super) async fn pace_chores(&self) {
        let mut membership = self.membership.subscribe();
        let mut earlier_end = None;
        loop {
            let end = self.local().await.ok().map(|view| view.end());
            self.chores_are_due.notify_waiters();
            sleep(INTERVAL).await;
            // One more round follows each change, because a task may need what another one has just found.
            if let Some(end) = end
                && earlier_end == Some(end)
            {
                tokio::select! {
                    _ = timeout(MAX_REST, self.reader.after(end)) => {}
                    _ = membership.changed() => {}
                }
            }
            earlier_end = end;
        }
    }

    /// Waits for the next round.
    pub(super) async fn next_chores(&self) {
        self.chores_are_due.notified().await;
    }
}
