//! Checks that the log explains all that clients were told.

use synod_paxos::{Decree, leader};

use super::ledger::Ledger;
use crate::model::lab::chaos::verdict::{Exchange, History, judge_with_gap};
use crate::model::lab::chaos::workload::Workload;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::failure::{Failure, fail};

/// Checks the answers against the log of each leader. `exchanges` must have all requests whose commands may be in it.
pub fn check(
    cluster: &Cluster,
    ledger: &Ledger,
    workload: &impl Workload,
    mut exchanges: Vec<Exchange>,
) -> Result<(), Failure> {
    exchanges.extend(cluster.past.requests());
    let histories: Vec<History> = cluster.leaders().map(|leader| history(leader, ledger)).collect();
    let judged = judge_with_gap(
        workload,
        &exchanges,
        &histories,
        cluster.past.skipped(),
        &ledger.read_times,
    );
    if !judged.verdict.holds() {
        let problems: Vec<String> = judged.problems().collect();
        let what = format!("what clients were told is not true: {}", problems.join("; "));
        let instance = judged.wrong.map(|(instance, _)| instance);
        return Err(Failure { instance, ..Failure::new(what) });
    }

    let mut memories = cluster.leaders().map(|leader| {
        let executor = leader.executor();
        // A restart of a machine on disk may lose replies.
        let is_in_memory = executor.machine().has_applied().is_none();
        (executor.count(), is_in_memory.then(|| executor.sessions()))
    });
    let first = memories.next();
    if memories.any(|other| Some(other) != first) {
        fail!("leaders with equal logs remember different things");
    }
    Ok(())
}

/// Returns the log of a leader. What the leader has trimmed comes from the ledger.
fn history(leader: &leader::State, ledger: &Ledger) -> History {
    let applied = leader.executor().applied();
    let mut history = ledger.before(leader.learner().trimmed());
    for (instance, decree) in leader.learner().chosen() {
        history.push((Decree::copy_of(decree), applied.binary_search(&instance).is_ok()));
    }
    history
}
