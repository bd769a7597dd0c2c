//! The rates of a cluster, from what its leaders have counted between two check-ups.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use synod_base::text::grouped;

use crate::client::status_client::Checkup;
use crate::membership::party::Party;
use crate::status::Work;

/// Rates are averages over at least this time, once there are check-ups that old.
const SPAN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Rates {
    commands_per_second: f64,
    reads_per_second: f64,
    /// The mean time from the proposal of a command to its answer; `None` if there was none.
    commit_ms: Option<f64>,
}

#[derive(Debug)]
struct Sample {
    at: Instant,
    /// The most commands that any leader has had so far.
    applied: u64,
    work: BTreeMap<Party, Work>,
}

#[derive(Debug, Default)]
pub(super) struct RateMeter(VecDeque<Sample>);

impl RateMeter {
    /// Returns `None` until two check-ups have found a leader.
    pub fn measure(&mut self, checkup: &Checkup, at: Instant) -> Option<Rates> {
        let applied = checkup.found.iter().filter_map(|(_, found)| Some(found.leader()?.applied));
        let work = checkup.noticed.iter().map(|(party, it)| (*party, it.work)).collect();
        self.add(Sample { at, applied: applied.max()?, work })
    }

    fn add(&mut self, mut now: Sample) -> Option<Rates> {
        now.applied = now.applied.max(self.0.back().map_or(0, |it| it.applied));
        while self.0.get(1).is_some_and(|it| now.at.duration_since(it.at) >= SPAN) {
            self.0.pop_front();
        }
        let rates = self.0.front().filter(|it| it.at < now.at).map(|before| now.since(before));
        self.0.push_back(now);
        rates
    }
}

impl Sample {
    /// A leader that has restarted counts from 0 again, and adds nothing.
    fn since(&self, before: &Sample) -> Rates {
        let more = |of: fn(&Work) -> u64| -> f64 {
            let both =
                self.work.iter().filter_map(|(party, it)| Some((it, before.work.get(party)?)));
            both.fold(0.0, |sum, (now, before)| sum + of(now).saturating_sub(of(before)) as f64)
        };
        let (seconds, commits) =
            (self.at.duration_since(before.at).as_secs_f64(), more(|it| it.commits));
        Rates {
            commands_per_second: self.applied.saturating_sub(before.applied) as f64 / seconds,
            reads_per_second: more(|it| it.reads) / seconds,
            commit_ms: (commits > 0.0).then(|| more(|it| it.commit_us) / commits / 1e3),
        }
    }
}

impl fmt::Display for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [commands, reads] =
            [self.commands_per_second, self.reads_per_second].map(|it| grouped(it.round() as u64));
        write!(f, "a second: {commands} commands, {reads} reads")?;
        self.commit_ms.map_or(Ok(()), |ms| write!(f, "; a commit takes {ms:.2} ms"))
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::LeaderId;

    use super::*;

    #[test]
    fn rates_are_of_the_last_seconds_and_survive_a_restart() {
        let (start, mut meter) = (Instant::now(), RateMeter::default());
        let mut add = |second, applied, commits| {
            let work = Work { reads: 2 * commits, commits, commit_us: 500 * commits };
            let (at, work) =
                (start + Duration::from_secs(second), [(Party::Leader(LeaderId(0)), work)].into());
            meter.add(Sample { at, applied, work }).map(|it| it.to_string()).unwrap_or_default()
        };
        assert_eq!(add(0, 100, 0), "");
        assert_eq!(
            add(1, 1100, 1000),
            "a second: 1,000 commands, 2,000 reads; a commit takes 0.50 ms"
        );
        assert_eq!(
            add(2, 1100, 1000),
            "a second: 500 commands, 1,000 reads; a commit takes 0.50 ms"
        );
        assert_eq!(add(3, 7, 0), "a second: 0 commands, 0 reads");
        assert_eq!(add(4, 1100, 0), "a second: 0 commands, 0 reads");
    }
}
