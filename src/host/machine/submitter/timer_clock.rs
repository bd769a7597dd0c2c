//! Keeps the time by which the keys of a [`KvStore`](crate::KvStore) expire.
//!
//! After a restart, only a wall clock could tell how long the cluster was down, and it may be wrong. So this clock
//! counts only time that a leader has seen pass. While keys have timers, the primary writes the time into the log
//! each second, as a [`Stamp`]. Each leader counts on from the last stamp, beginning when it has applied it. That is
//! never before the stamp was made, so no leader is ahead of the primary that has started a timer.
//!
//! Once no timer is left, the primary ends the stamps. The next ones begin at the [cluster's time](super::steady).

use std::time::{Duration, Instant};

use synod_paxos::Ballot;
use synod_paxos::log_time::Stamp;

use crate::host::view::View;

/// The time between two stamps. A restart of all leaders extends a timer by at most this time, and by the outage.
const INTERVAL: Duration = Duration::from_secs(1);

/// What the clock has shown at one moment.
#[derive(Clone, Copy, Debug)]
struct Reading {
    millis: u64,
    at: Instant,
    /// The ballot under which this leader has proposed the reading; `None` for that of another leader.
    ballot: Option<Ballot>,
}

#[derive(Debug, Default)]
pub(super) struct TimerClock {
    /// The last stamp in the log.
    applied: Option<(Stamp, Reading)>,
    /// The last stamp that this leader has proposed.
    proposed: Option<Reading>,
}

fn ballot(view: View<'_>) -> Option<Ballot> {
    view.leader()?.stance().ballot()
}

impl TimerClock {
    /// Takes over the last stamp that the leader has applied.
    pub(super) fn follow(&mut self, view: View<'_>) {
        let stamp = view.leader().and_then(|leader| leader.executor().sessions().time.stamp);
        if stamp == self.applied.map(|(applied, _)| applied) {
            return;
        }
        self.applied = stamp.map(|stamp| {
            // A primary knows when it has made its stamp. Otherwise it would lose a round trip with each.
            let own = self
                .proposed
                .take_if(|own| own.millis == stamp.millis && own.ballot == ballot(view));
            (stamp, own.unwrap_or(Reading { millis: stamp.millis, at: view.now, ballot: None }))
        });
    }

    /// Returns the time in milliseconds; `None` while the log has no stamp.
    pub(super) fn millis(&self, now: Instant) -> Option<u64> {
        let (_, last) = self.applied?;
        Some(last.millis.saturating_add(now.saturating_duration_since(last.at).as_millis() as u64))
    }

    /// Returns true if the primary must write a stamp, or end the stamps, before it starts or ends a timer. A new primary
    /// must, because that voids the stamps of its predecessors that may still be chosen.
    pub(super) fn is_stamp_due(&self, has_timers: bool, view: View<'_>) -> bool {
        match self.applied {
            Some((_, last)) => last.ballot != ballot(view) || view.now >= last.at + INTERVAL,
            None => has_timers,
        }
    }

    pub(super) fn on_proposed(&mut self, millis: u64, view: View<'_>) {
        self.proposed = Some(Reading { millis, at: view.now, ballot: ballot(view) });
    }
}
