//! Checks the readings from which a member serves its metrics: they are fresh, and no counter falls.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use super::ledger::Ledger;
use crate::host::telemetry::meter::Reading;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};
use crate::status::RoleStatus;

/// A role that takes turns renews its reading within this time.
const MAX_AGE: Duration = Duration::from_secs(1);

const COUNTERS: [&str; 6] =
    ["campaigns", "reads", "syncs", "commits", "requests beyond a share", "refused requests"];

#[derive(Debug, Default)]
pub struct MetricsChecker {
    /// The time of each role's last reading, or else of its first turn, and the counters at that time.
    last: BTreeMap<Place, (Instant, [u64; 6])>,
}

/// Returns the values of the [`COUNTERS`].
fn counters(Reading { totals, tally, .. }: &Reading) -> [u64; 6] {
    let (syncs, commits) = (totals.syncs.count(), totals.commits.count());
    [totals.campaigns, totals.reads, syncs, commits, tally.beyond_share, tally.refused]
}

impl MetricsChecker {
    pub(super) fn check(
        &mut self,
        cluster: &Cluster,
        turn: &Turn,
        ledger: &Ledger,
    ) -> Result<(), Failure> {
        if turn.number == 0 {
            self.last.remove(&turn.place);
        }
        let role = cluster.role_at(turn.place);
        let Some(running) = &role.running else { return Ok(()) };
        let (party, now) = (role.party, running.host.core.view().now);
        let (read_at, before) = self.last.entry(turn.place).or_insert((now, [0; 6]));
        let reading = running.reading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(reading) = reading.as_ref().filter(|reading| reading.at > *read_at) {
            let after = counters(reading);
            if let Some(fallen) = (0..COUNTERS.len()).find(|it| after[*it] < before[*it]) {
                fail!("the metrics of {party} count fewer {} than before", COUNTERS[fallen]);
            }
            if matches!(&reading.role, RoleStatus::Leader(it) if it.first_unchosen > ledger.end()) {
                fail!("the metrics of {party} show a longer log than is chosen");
            }
            (*read_at, *before) = (reading.at, after);
        }
        if now > *read_at + MAX_AGE {
            fail!("{party} takes a turn, and has no metrics of the last second");
        }
        Ok(())
    }
}
