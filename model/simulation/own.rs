//! Runs the simulator with a state machine and a workload of the user's.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::clients::workload::AnyWorkload;
use super::scenario::{Application, Scenario};
use super::{Options, Simulator};
use crate::model::lab::chaos::workload::Workload;

/// Runs your state machine in simulated clusters, without sockets and in virtual time.
///
/// Each seed decides a cluster, a load and its faults: datagrams are lost, repeated and delayed, links are cut, members
/// are killed, paused, replaced and moved, power fails, and disks fill up. Every answer must be the one that your
/// machine gives when it applies the log in one go. So must the state of each member, backup and rescue. This finds a
/// machine that is not deterministic, leaves something out of its snapshots, or is wrong about what it has applied.
///
/// A [`DiskMachine`](crate::DiskMachine) keeps its files in a real folder: below `TMPDIR` if that is set, and otherwise
/// in `/dev/shm` if that has a gigabyte. On a real disk, the machine's own syncs take most of the time. It is closed and
/// opened again at each restart, and is restored from snapshots. The syncs that a member makes there are only noted, and
/// the run fails if the member renames or deletes a folder in an order that a power cut could damage.
///
/// **The faults of disks do not reach the machine's files:** nothing is torn, lost or full there, and it is never killed
/// within a call. [`Chaos`](super::super::lab::Chaos) kills real processes.
///
/// ```no_run
/// use synod::lab::{Simulation, StoreWorkload};
///
/// // Your `Workload` has your machine, and makes up the commands of clients.
/// let report = Simulation::new(StoreWorkload::new(4)).run(1..3).unwrap();
/// assert!(report.requests() > 0);
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Simulation {
    application: Application,
}

/// What a [`Simulation`] has tried.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SimulationReport {
    requests: u64,
    faults: u64,
    time: Duration,
}

impl SimulationReport {
    /// The number of requests of all clients.
    pub fn requests(&self) -> u64 {
        self.requests
    }

    /// The number of faults.
    pub fn faults(&self) -> u64 {
        self.faults
    }

    /// The virtual time of all runs.
    pub fn time(&self) -> Duration {
        self.time
    }
}

impl fmt::Display for SimulationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SimulationReport { requests, faults, time } = self;
        write!(f, "{requests} requests and {faults} faults in {time:.0?} of simulated time")
    }
}

/// The first run of a [`Simulation`] that has failed. `unwrap` prints it in words.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed} fails after {:.3} simulated seconds: {what}. Repeat it with `run({seed}..{})`", .at.as_secs_f64(), .seed + 1)]
#[non_exhaustive]
pub struct SimulationFailure {
    seed: u64,
    at: Duration,
    what: String,
}

impl SimulationFailure {
    /// The seed, which repeats the run.
    pub fn seed(&self) -> u64 {
        self.seed
    }
}

impl fmt::Debug for SimulationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Simulation {
    /// Simulates this workload and its state machine.
    pub fn new(workload: impl Workload) -> Self {
        let workload = AnyWorkload::new(workload);
        Simulation { application: Application { workload, queries: Arc::default() } }
    }

    /// Compares states by their answers to these [queries](crate::StateMachine::query), and not by their snapshots. A
    /// machine needs this if equal states may be saved as different bytes.
    pub fn comparing(self, queries: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        let queries = queries.into_iter().map(Into::into).collect();
        Simulation { application: Application { queries, ..self.application } }
    }

    /// Runs these seeds, up to the first one that fails.
    pub fn run(&self, seeds: Range<u64>) -> Result<SimulationReport, SimulationFailure> {
        let mut simulator = Simulator::default();
        let mut all = SimulationReport::default();
        for seed in seeds {
            let scenario = Scenario::draw_for(seed, Some(&self.application));
            let report = simulator.run(&scenario, &Options::default());
            if let Some(failure) = report.failure {
                return Err(SimulationFailure { seed, at: failure.at, what: failure.what });
            }
            all.requests += report.exchanges.len() as u64;
            all.faults += scenario.faults.len() as u64;
            all.time += report.time;
        }
        Ok(all)
    }
}
