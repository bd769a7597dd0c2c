//! Automatic compaction. Only the primary compacts, but each member keeps a schedule, so that a new primary goes on where
//! the last one has stopped.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::Front;
use crate::api::CompactionRequest;
use crate::store::Caller;

/// The time between two compactions by a number of revisions, as in etcd. A busy store passes that number within
/// seconds, and each compaction breaks the lists that clients are reading in pages.
const REVISIONS_PERIOD: Duration = Duration::from_secs(300);

/// How much history stays at least.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    Time(Duration),
    Revisions(i64),
}

/// Decides how far to compact, and when.
#[derive(Debug)]
pub struct Schedule {
    retention: Retention,
    /// The size at which the store refuses writes.
    quota: u64,
    /// The revision to which the store should be compacted by now.
    target: i64,
    /// For a retention by time: the revisions that are not old enough yet, each with the time at which it was the newest.
    samples: VecDeque<(Instant, i64)>,
    /// For a retention by revisions: when the target was last moved, and the store's smallest size since.
    target_moved_at: Instant,
    smallest_size: u64,
}

impl Schedule {
    pub fn new(retention: Retention, quota: u64, now: Instant) -> Self {
        let samples = VecDeque::new();
        Schedule { retention, quota, target: 0, samples, target_moved_at: now, smallest_size: 0 }
    }

    /// Returns the time between two calls of [`target`](Self::target).
    fn interval(&self) -> Duration {
        match self.retention {
            Retention::Time(time) => {
                (time / 10).clamp(Duration::from_millis(100), Duration::from_secs(360))
            }
            Retention::Revisions(_) => Duration::from_secs(1),
        }
    }

    /// Records the store's revision and size, and returns the revision to which it should be compacted.
    pub fn target(&mut self, revision: i64, size: u64, now: Instant) -> i64 {
        match self.retention {
            Retention::Time(time) => {
                self.samples.push_back((now, revision));
                let old = self.samples.partition_point(|(at, _)| now - *at >= time);
                if let Some((_, old_revision)) = self.samples.drain(..old).next_back() {
                    self.target = old_revision;
                }
            }
            Retention::Revisions(count) => {
                self.smallest_size = self.smallest_size.min(size);
                // Compact early once half of the free room is used. Half of the limit would not do: live keys alone may
                // take more than that, and each check would compact.
                let is_room_short = size >= self.smallest_size.midpoint(self.quota);
                if is_room_short || now - self.target_moved_at >= REVISIONS_PERIOD {
                    self.target = revision - count;
                    self.target_moved_at = now;
                    self.smallest_size = size;
                }
            }
        }
        self.target
    }
}

impl Front {
    pub(super) async fn compact_automatically(&self, retention: Option<Retention>) {
        let Some(retention) = retention else { return };
        let mut schedule = Schedule::new(retention, self.limits.quota(), Instant::now());
        loop {
            sleep(schedule.interval()).await;
            let Ok(view) = self.local().await else { continue };
            let revision = schedule.target(view.keys.revision, view.size(), Instant::now());
            let is_due = revision > view.keys.compacted.max(0);
            // A view that is held during the compaction would keep its space.
            drop(view);
            if is_due && self.is_primary() {
                // If it fails, it is still due at the next check.
                let request = CompactionRequest { revision, physical: false };
                let _ = self.compact(&Caller::member(), request).await;
            }
        }
    }
}
