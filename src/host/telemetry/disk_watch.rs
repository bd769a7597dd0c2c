//! Notices a disk that is too slow for the timeouts of leaders.

use std::time::{Duration, Instant};

use crate::env::rate_limit::RateLimit;
use crate::host::disk_latency::DiskLatency;
use crate::status::SlowDisk;

/// Notices when the syncs of this member's disk take longer than a leader waits for the primary.
///
/// While a member syncs, it neither sends nor receives. On a faster disk, the election timeout covers the syncs of a
/// healthy primary. On a slower disk, a healthy primary stays in place only because the leaders
/// [extend their timeouts](DiskLatency::extension).
#[derive(Debug)]
pub(super) struct DiskWatch {
    /// The shortest election timeout.
    limit: Option<Duration>,
    /// The time at which the disk became slow; `None` if it is fast enough.
    slow_since: Option<Instant>,
    rate: RateLimit,
}

impl DiskWatch {
    pub(super) fn new(limit: Option<Duration>) -> Self {
        DiskWatch { limit, slow_since: None, rate: RateLimit::default() }
    }

    /// Returns a log line if the disk has become slow, or fast enough again. A single slow or fast sync changes
    /// nothing.
    pub(super) fn look(&mut self, latency: &DiskLatency, now: Instant) -> Option<String> {
        let limit = self.limit.filter(|it| self.slow_since.is_some() || latency.own() >= *it)?;
        let fastest = latency.fastest();
        let words = match self.slow_since {
            None if fastest >= limit => {
                self.slow_since = Some(now);
                Some(format!(
                    "the disk is slow: each of the last syncs took {} ms or more, and leaders expect less than {} \
                     ms. Writes may be slow, and so may the change to another primary. See whether other programs \
                     use the disk, and whether the system's log reports errors of the disk",
                    fastest.as_millis(),
                    limit.as_millis()
                ))
            }
            Some(_) if latency.own() < limit => {
                self.slow_since = None;
                Some("the disk is fast enough again".to_owned())
            }
            _ => None,
        };
        words.filter(|_| self.rate.allows(now))
    }

    pub(super) fn slow_disk(&self, latency: &DiskLatency, now: Instant) -> Option<SlowDisk> {
        // The estimate also falls by syncs that `look` is not told of, and by age.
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

    /// The election timeout is the limit. One slow sync among fast ones, or one fast sync among slow ones, is no reason
    /// for a log line.
    #[test]
    fn a_disk_is_slow_if_all_recent_syncs_are() {
        let (start, limit) = (Instant::now(), Duration::from_millis(120));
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
