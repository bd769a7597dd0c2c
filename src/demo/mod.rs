//! The demo: a cluster orders a client's commands, and all leaders have the same history.

mod adversary;
mod cluster;
mod spawn;

use std::collections::HashSet;
use std::time::Duration;

pub use cluster::{Cluster, ClusterError, Config, DemoMember, Runtime};
use serde::Serialize;
use synod_paxos::{AcceptorSet, Quorums, RequestId, leader};

use crate::env::counters::Counts;
use crate::load::Latency;
use crate::storage::history_hash::Chain;

#[derive(Clone, Debug, Serialize)]
pub struct DemoReport {
    pub commands: u64,
    /// The number of different commands in the longest history.
    pub decided: u64,
    pub answered: u64,
    /// The maximum number of commands that any leader has applied twice.
    pub duplicates: u64,
    pub no_ops: u64,
    /// The time from the cluster's start to the last answer, in milliseconds.
    pub elapsed_ms: f64,
    /// The number of answers per second.
    pub commands_per_s: f64,
    /// The time from the first sending of a command to its answer, in microseconds.
    pub latency_us: Latency,
    pub histories_equal: bool,
    pub leaders: Vec<LeaderReport>,
    /// The sum of all members' counters; `None` on Stateright's runtime.
    pub pump: Option<Counts>,
    pub adversary: Option<AdversaryReport>,
    pub seed: u64,
    pub runtime: Runtime,
    /// The reason why the demo did not finish; `None` if it did.
    pub problem: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct LeaderReport {
    pub id: String,
    /// Whether this leader was primary at the end.
    pub primary: bool,
    pub decided: u64,
    /// The digest of the leader's history, including no-ops.
    pub digest: String,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct AdversaryReport {
    pub lost: u64,
    pub repeated: u64,
    /// The number of datagrams that were delivered out of order, before a datagram that had arrived earlier.
    pub overtaken: u64,
}

impl DemoReport {
    /// Whether each command was chosen, answered and applied once, and all histories are equal.
    pub fn holds(&self) -> bool {
        self.problem.is_none()
            && self.decided == self.commands
            && self.answered == self.commands
            && self.duplicates == 0
            && self.histories_equal
    }
}

/// Runs the demo.
pub fn run(
    config: &Config,
    patience: Duration,
    started: impl FnOnce(&Cluster),
    progress: impl Fn(u64),
) -> Result<DemoReport, ClusterError> {
    let mut cluster = Cluster::start(config)?;
    started(&cluster);
    let finished = config.commands == 0 || cluster.wait_until_answered(patience, progress);
    let caught_up = cluster.wait_until_caught_up(patience);
    let primaries: Vec<bool> = cluster.leaders().map(|leader| leader.view.is_primary()).collect();
    cluster.stop();
    let problem = match (finished, caught_up) {
        (true, true) => None,
        (true, false) => Some(format!("a leader did not catch up within {patience:?}")),
        (false, _) => Some(why_stuck(config, patience)),
    };
    Ok(report(config, &cluster, &primaries, problem))
}

/// Explains why no answers come.
fn why_stuck(config: &Config, patience: Duration) -> String {
    let acceptors = usize::from(config.acceptors);
    let alive = acceptors.saturating_sub(config.failed.into());
    let up = AcceptorSet::all(alive);
    let phase1 = config.quorums.phase1(up, acceptors);
    if phase1 && config.quorums.phase2(up, acceptors) {
        return format!("no answer has come for {patience:?}, although a quorum is up");
    }
    let needed = match config.quorums {
        Quorums::Majority => format!("{} of {acceptors}", acceptors / 2 + 1),
        _ => "more".to_owned(),
    };
    format!(
        "nothing can be decided: only {alive} of {acceptors} acceptors are up, and a quorum needs \
         {needed}; gave up after {patience:?} without an answer"
    )
}

fn report(
    config: &Config,
    cluster: &Cluster,
    primaries: &[bool],
    problem: Option<String>,
) -> DemoReport {
    let histories: Vec<Option<&leader::State>> =
        cluster.leaders().map(|leader| leader.last_state()?.as_leader()).collect();
    let leaders: Vec<LeaderReport> = cluster
        .leaders()
        .zip(&histories)
        .zip(primaries)
        .map(|((handle, state), primary)| LeaderReport {
            id: handle.name.clone(),
            primary: *primary,
            decided: state.map_or(0, |state| state.learner().first_unchosen().0),
            digest: state
                .map_or("unknown".to_owned(), |state| Chain::of(state.learner()).to_string()),
        })
        .collect();
    let known = || histories.iter().flatten();
    let distinct: Vec<u64> = known().map(|state| distinct(state)).collect();
    let repeated =
        known().zip(&distinct).map(|(state, distinct)| state.commands().count() as u64 - distinct);
    let client = cluster.handles.iter().find_map(|handle| handle.view.client());
    let answered = client.as_ref().map_or(0, |client| client.answered);
    let end = client.as_ref().and_then(|client| client.last_answer);
    let elapsed = end.map_or(Duration::ZERO, |end| end.duration_since(cluster.started));
    DemoReport {
        commands: config.commands,
        decided: distinct.iter().copied().max().unwrap_or(0),
        answered,
        duplicates: repeated.max().unwrap_or(0),
        no_ops: known()
            .map(|it| it.learner().chosen().filter(|(_, decree)| decree.is_none()).count() as u64)
            .max()
            .unwrap_or(0),
        elapsed_ms: elapsed.as_secs_f64() * 1e3,
        commands_per_s: answered as f64 / elapsed.as_secs_f64().max(1e-9),
        latency_us: client.as_ref().map(|c| Latency::of(&c.latency)).unwrap_or_default(),
        histories_equal: histories.iter().all(Option::is_some)
            && leaders.windows(2).all(|pair| match pair {
                [one, two] => (one.decided, &one.digest) == (two.decided, &two.digest),
                _ => true,
            }),
        leaders,
        pump: cluster.counts(),
        adversary: config.adversarial.then(|| AdversaryReport {
            lost: cluster.impairments.lost.get(),
            repeated: cluster.impairments.repeated.get(),
            overtaken: cluster.impairments.overtaken.get(),
        }),
        seed: config.seed,
        runtime: config.runtime,
        problem,
    }
}

/// The number of different commands that a leader has applied. This function finds duplicates itself, and does not rely
/// on the leader's detection of duplicates.
fn distinct(state: &leader::State) -> u64 {
    let ids: HashSet<RequestId> = state.commands().map(|command| command.id).collect();
    ids.len() as u64
}
