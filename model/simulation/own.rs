//! Runs the simulator with a state machine and a workload of the user's.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::scenario::{Fault, Scenario, Uses};
use super::{Options, Simulator};
use crate::model::lab::chaos::plan::Mistake;
use crate::model::lab::chaos::verdict::Exchange;
use crate::model::lab::chaos::workload::Workload;
use crate::paxos::{Answer, AnyStateMachine};

/// A [`Workload`] of any type.
pub(super) struct AnyWorkload(Box<dyn Object>);

trait Object: Send {
    fn machine(&self) -> AnyStateMachine;
    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8>;
    fn is_read(&self, command: &[u8]) -> bool;
    fn on_answer(&mut self, answer: &Answer);
    fn judge(&self, exchanges: &[Exchange]) -> Option<String>;
    fn copy(&self) -> AnyWorkload;
}

impl<W: Workload> Object for W {
    fn machine(&self) -> AnyStateMachine {
        W::machine(self)
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        W::command(self, client, number, random)
    }

    fn is_read(&self, command: &[u8]) -> bool {
        W::is_read(self, command)
    }

    fn on_answer(&mut self, answer: &Answer) {
        W::on_answer(self, answer);
    }

    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        W::judge(self, exchanges)
    }

    fn copy(&self) -> AnyWorkload {
        AnyWorkload::new(self.clone())
    }
}

impl AnyWorkload {
    pub(super) fn new(workload: impl Workload) -> Self {
        AnyWorkload(Box::new(workload))
    }
}

impl Clone for AnyWorkload {
    fn clone(&self) -> Self {
        self.0.copy()
    }
}

impl fmt::Debug for AnyWorkload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Workload")
    }
}

impl Workload for AnyWorkload {
    fn machine(&self) -> AnyStateMachine {
        self.0.machine()
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        self.0.command(client, number, random)
    }

    fn is_read(&self, command: &[u8]) -> bool {
        self.0.is_read(command)
    }

    fn on_answer(&mut self, answer: &Answer) {
        self.0.on_answer(answer);
    }

    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        self.0.judge(exchanges)
    }
}

/// Runs your state machine in simulated clusters, without sockets and in virtual time.
///
/// Each seed decides a cluster, a load and its faults: datagrams are lost, repeated and delayed, links are cut, members
/// are killed, paused, replaced and moved, power fails, and disks fill up. Every answer must be the one that your
/// machine gives when it applies the log in one go. So must the state of each member, backup and rescue. This finds a
/// machine that is not deterministic, leaves something out of its snapshots, or is wrong about what it has applied.
///
/// A [`DiskMachine`](crate::DiskMachine) keeps its files in a real folder: below `TMPDIR` if that is set, and otherwise
/// in `/dev/shm` if that has a gigabyte. On a real disk, its syncs take most of the time. It is closed and opened again
/// at each restart, and is restored from snapshots. **The faults of disks do not reach its files:** nothing is torn, lost
/// or full there, and it is never killed within a call. [`Chaos`](super::super::lab::Chaos) kills real processes.
///
/// ```
/// use synod::lab::{Simulation, StoreWorkload};
///
/// // Your `Workload` has your machine, and makes up the commands of clients.
/// let report = Simulation::new(StoreWorkload::new(4)).run(1..3).unwrap();
/// assert!(report.requests() > 0);
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Simulation {
    pub(super) workload: AnyWorkload,
    pub(super) queries: Arc<[Vec<u8>]>,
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
        Simulation { workload: AnyWorkload::new(workload), queries: Arc::default() }
    }

    /// Compares states by their answers to these [queries](crate::StateMachine::query), and not by their snapshots. A
    /// machine needs this if equal states may be saved as different bytes.
    pub fn comparing(self, queries: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        Simulation { queries: queries.into_iter().map(Into::into).collect(), ..self }
    }

    /// Runs these seeds, up to the first one that fails.
    pub fn run(&self, seeds: Range<u64>) -> Result<SimulationReport, SimulationFailure> {
        let (mut simulator, mut all) = (Simulator::default(), SimulationReport::default());
        for seed in seeds {
            let scenario = self.scenario(seed);
            let report = simulator.run(&scenario, &Options::default());
            if let Some(failure) = report.failure {
                return Err(SimulationFailure { seed, at: failure.at, what: failure.what });
            }
            all.requests += report.commands;
            all.faults += scenario.faults.len() as u64;
            all.time += report.time;
        }
        Ok(all)
    }

    /// Leaves out what needs the key-value store.
    fn scenario(&self, seed: u64) -> Scenario {
        let mut scenario = Scenario::draw(seed).with_long_leases();
        let Uses { keys, watcher, bursts, narrow_hosts, .. } = scenario.uses;
        let (time, readers) = (Workload::machine(&self.workload).reads_time(), true);
        scenario.uses =
            Uses { keys, watcher, bursts, narrow_hosts, time, readers, ..Uses::default() };
        scenario.faults.retain(|it| {
            !matches!(it.fault, Fault::Panics(_) | Fault::Mistake(_, Mistake::OtherMachine))
        });
        (scenario.past, scenario.load.locks, scenario.own) = (0, false, Some(self.clone()));
        scenario
    }
}
