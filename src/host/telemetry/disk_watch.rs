//! Warns the operator when this member's disk is too slow for the election timeout.
//!
//! While a role (the member's leader or acceptor) syncs its journal to disk, it neither sends nor receives. Normally a
//! sync is shorter than the election timeout, so followers do not notice the pause. With longer syncs, they would
//! depose a healthy primary. To prevent that, they [extend their timeouts](DiskLatency::extension),
//! which also delays failover.

use std::time::{Duration, Instant};

use crate::env::rate_limit::RateLimit;
use crate::host::liveness::disk_latency::DiskLatency;
use crate::status::SlowDisk;

/// Detects when this member's disk syncs take as long as the election timeout, and when they recover.
#[derive(Debug)]
pub(super) struct DiskWatch {
    /// The shortest election timeout. The disk counts as slow if its syncs take at least this long. With `None`, the
    /// disk never counts as slow.
    limit: Option<Duration>,
    /// The time at which the disk became slow; `None` if it is fast enough.
    slow_since: Option<Instant>,
    rate: RateLimit,
}

impl DiskWatch {
    pub(super) fn new(limit: Option<Duration>) -> Self {
        DiskWatch { limit, slow_since: None, rate: RateLimit::default() }
    }

    /// Returns a log line if the disk has just become slow, or has just recovered. A single slow or fast sync changes
    /// nothing, because the decision rests on several recent syncs.
    pub(super) fn look(&mut self, latency: &DiskLatency, now: Instant) -> Option<String> {
        let limit = self.limit?;
        let words = if self.slow_since.is_some() {
            if latency.own() >= limit {
                return None;
            }
            self.slow_since = None;
            "the disk is fast enough again".to_owned()
        } else {
            if latency.own() < limit {
                return None;
            }
            let fastest = latency.fastest();
            if fastest < limit {
                return None;
            }
            self.slow_since = Some(now);
            format!(
                "the disk is slow: each of the last syncs took {} ms or more, and leaders expect less than {} \
                 ms. Writes may be slow, and so may the change to another primary. See whether other programs \
                 use the disk, and whether the system's log reports errors of the disk",
                fastest.as_millis(),
                limit.as_millis()
            )
        };
        if self.rate.allows(now) { Some(words) } else { None }
    }

    /// Returns the disk's latency and how long it has been slow, for the status. Returns `None` if
    /// the disk is fast enough.
    pub(super) fn slow_disk(&self, latency: &DiskLatency, now: Instant) -> Option<SlowDisk> {
        // `slow_since` alone may be out of date: it is updated only after a sync, but the latency also falls without a
        // sync, when old measurements expire.
        if latency.own() < self.limit? {
            return None;
        }
        let seconds = now.saturating_duration_since(self.slow_since?).as_secs();
        Some(SlowDisk { sync_ms: latency.own().as_millis() as u64, seconds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One slow sync among fast ones, or one fast sync among slow ones, must not cause a log line.
    #[test]
    fn a_disk_is_slow_if_all_recent_syncs_are() {
        let start = Instant::now();
        let limit = Duration::from_millis(120);
        let mut latency = DiskLatency::default();
        let mut watch = DiskWatch::new(Some(limit));
        let mut logged = |syncs: &[u64], watch: &mut DiskWatch| {
            let lines = syncs.iter().filter_map(|sync| {
                latency.add_own(Duration::from_millis(*sync), start);
                watch.look(&latency, start)
            });
            let lines: Vec<String> = lines.collect();
            (lines.len(), lines.concat(), watch.slow_disk(&latency, start + 2 * limit).is_some())
        };
        let (lines, words, is_slow) = logged(&[400; 30], &mut watch);
        assert!(lines == 1 && is_slow && words.contains("took 400 ms or more"), "{words}");
        assert_eq!(logged(&[5, 400, 5, 400, 5, 5, 5, 5, 5], &mut watch), (0, String::new(), true));
        assert_eq!(logged(&[5], &mut watch).0, 1);
        assert_eq!(logged(&[5, 5, 5, 400, 5, 5], &mut watch), (0, String::new(), false));
        let mut unlimited = DiskWatch::new(None);
        assert_eq!(logged(&[400; 30], &mut unlimited), (0, String::new(), false));
    }
}
