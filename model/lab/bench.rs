//! Benchmarks of clusters whose members are separate processes. The benchmarks measure throughput, latency and cost,
//! and the effect of other quorum sizes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap as HashMap;
use serde::Serialize;
use synod_paxos::{Decree, Instance, Outcome, RequestId};

use super::cleanup::Scratch;
use super::member::Program;
use super::processes::{ExperimentError, Processes, free_ports, system};
use crate::client::driver::ClientError;
use crate::client::status_client::{Endpoint, Found, StatusClient, StatusError};
use crate::config::ClusterConfig;
use crate::load::{self, KEYS, Load, LoadError, LoadGenerator, SettledPut, puts};
use crate::membership::party::RoleKind;
use crate::net::quic::USUAL_PACKET;
use crate::status::{RoleStatus, Status};

/// How datagrams travel in a benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Datagrams {
    /// The maximum size of a datagram, in bytes.
    pub datagram: usize,
}

impl Datagrams {
    /// As `synod init` makes a cluster for several machines.
    pub const USUAL: Datagrams = Datagrams { datagram: USUAL_PACKET };

    /// Adds the size to the text of a cluster's file.
    pub fn in_file(self, file: &str) -> String {
        format!("{file}\n[network]\ndatagram = {}\n", self.datagram)
    }
}

#[derive(Clone, Debug)]
pub struct Bench {
    /// The load to measure. Before the measurement, a warm-up sends a tenth of the number of measured puts.
    pub load: Load,
    /// The number of members, each with a leader and an acceptor.
    pub members: u16,
    pub datagrams: Datagrams,
    pub data: PathBuf,
}

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub members: u16,
    /// The size of each value, in bytes.
    pub value: usize,
    #[serde(flatten)]
    pub datagrams: Datagrams,
    #[serde(flatten)]
    pub load: load::LoadReport,
    /// The processor time of all members together, in microseconds per put; `None` if the operating system does not
    /// report it.
    pub processor_us: Option<f64>,
    /// The number of disk syncs per second and acceptor.
    pub syncs_per_s: f64,
    /// The number of puts over which `first_us` and `last_us` are measured.
    pub ends: u64,
    /// The time per put, measured over the first `ends` puts of the benchmark, in microseconds.
    pub first_us: f64,
    /// The time per put, measured over the last `ends` puts of the benchmark, in microseconds.
    pub last_us: f64,
    /// The time from the restart of all members to the first answer, in milliseconds. All members were killed before
    /// the restart.
    pub restart_ms: f64,
    /// True if no answered command was lost. To find lost commands, the benchmark kills and restarts all members, and
    /// compares their logs with the answers to clients. Every leader must have applied each answered command exactly
    /// once, at the instance that the answer names.
    pub verified: bool,
    pub problem: Option<String>,
    /// The folder with the members' files. The benchmark keeps this folder if there is a problem.
    pub folder: PathBuf,
}

/// The time per put at the beginning and at the end is measured over at most this number of puts.
const ENDS: u64 = 10_000;

struct Answered {
    start: Instant,
    all: u64,
    /// The time at which the first `ENDS` puts were answered.
    first: Option<Duration>,
    before_last: Option<Duration>,
    /// The instance at which each put was applied.
    done: Vec<(RequestId, Instance)>,
}

impl Answered {
    fn new(all: u64) -> Self {
        // The memory is touched now, so that its page faults are not measured.
        let mut done = vec![Default::default(); all as usize];
        done.clear();
        Answered { start: Instant::now(), all, first: None, before_last: None, done }
    }

    fn add(&mut self, settled: &SettledPut) {
        let (Some(id), Outcome::Done(done)) = (settled.id, &settled.outcome) else { return };
        self.done.push((id, done.instance));
        let count = self.done.len() as u64;
        if count == ENDS.min(self.all) {
            self.first = Some(self.start.elapsed());
        }
        if count == self.all.saturating_sub(ENDS) {
            self.before_last = Some(self.start.elapsed());
        }
    }
}

/// Runs the benchmark, and calls `told` whenever the outcome of a put is known.
pub fn run(bench: &Bench, told: impl Fn(&SettledPut) + Sync) -> Result<Report, ExperimentError> {
    let (members, Load { commands, patience, .. }) = (bench.members, bench.load);
    let scratch = Scratch::new(&bench.data, "bench").map_err(system("make a folder"))?;
    let (mut cluster, status_client) = start_cluster(members, bench.datagrams, scratch.path(), "")?;
    let warm_up = Load { commands: commands.div_ceil(10), rate: None, ..bench.load };
    let warmed_up = load::run(&warm_up, cluster.config(), |_| {})?.done;
    let (syncs_before, spent_before) = (syncs(&status_client, patience)?, cluster.processor_time());
    let answered = Mutex::new(Answered::new(commands));
    let load = load::run(&bench.load, cluster.config(), |settled| {
        answered.lock().unwrap_or_else(PoisonError::into_inner).add(settled);
        told(settled);
    })?;
    let spent = cluster.processor_time().zip(spent_before);
    let syncs = syncs(&status_client, patience)?.saturating_sub(syncs_before);
    if load.done < commands {
        let logs = format!("see the members' logs in {}", scratch.keep().display());
        return Err(ExperimentError::Stuck(patience, logs));
    }
    let answered = answered.into_inner().unwrap_or_else(PoisonError::into_inner);
    let (restarted, problem) = verify(&mut cluster, &answered.done, warmed_up, patience)?;
    drop(cluster);
    let folder = scratch.path().to_owned();
    if problem.is_some() {
        scratch.keep();
    }
    let ends = ENDS.min(commands);
    let micros = |time: Duration, puts: u64| time.as_secs_f64() * 1e6 / puts as f64;
    let total = Duration::from_secs_f64(load.seconds);
    let before_last = answered.before_last.unwrap_or_default();
    Ok(Report {
        members,
        value: bench.load.value,
        datagrams: bench.datagrams,
        processor_us: spent.map(|(after, before)| micros(after.saturating_sub(before), commands)),
        syncs_per_s: syncs as f64 / f64::from(members) / load.seconds,
        ends,
        first_us: micros(answered.first.unwrap_or(total), ends),
        last_us: micros(total.saturating_sub(before_last), ends),
        load,
        restart_ms: restarted.as_secs_f64() * 1e3,
        verified: problem.is_none(),
        problem,
        folder,
    })
}

/// Starts a cluster on this machine, with free ports. Each member is a leader and an acceptor. The text in `settings`
/// is added to the configuration file of the cluster.
fn start_cluster(
    members: u16,
    datagrams: Datagrams,
    folder: &Path,
    settings: &str,
) -> Result<(Processes, StatusClient), ExperimentError> {
    let program = std::env::current_exe().map_err(ExperimentError::Program)?;
    let mut ports = free_ports(2 * usize::from(members))?.into_iter();
    let file = ClusterConfig::sample_at("bench", members, || ports.next().unwrap_or_default());
    let file = file.map_err(system("draw an id"))?;
    let file = datagrams.in_file(&format!("{file}\n{settings}"));
    let mut cluster = Processes::new(Program::synod(program), folder, &file)?;
    cluster.start_all()?;
    let status_client = StatusClient::new(cluster.config()).map_err(ClientError::from)?;
    Ok((cluster, status_client))
}

fn syncs(status_client: &StatusClient, patience: Duration) -> Result<u64, StatusError> {
    let statuses = status_client.status(patience)?;
    let asked = status_client.members().iter().zip(statuses);
    let acceptors = asked.filter(|(asked, _)| asked.part == RoleKind::Acceptor);
    let syncs = |status: Option<Status>| status.and_then(|s| s.journal).map_or(0, |j| j.syncs);
    Ok(acceptors.map(|(_, status)| syncs(status)).sum())
}

/// Kills and restarts all members, and then checks that every answered command is still there. Returns the time from
/// the restart to the first answer, and the first difference between the answers and the logs, if there is one.
fn verify(
    cluster: &mut Processes,
    done: &[(RequestId, Instance)],
    warmed_up: u64,
    patience: Duration,
) -> Result<(Duration, Option<String>), ExperimentError> {
    let names: Vec<String> = cluster.config().members.iter().map(|m| m.name.clone()).collect();
    names.iter().try_for_each(|name| cluster.kill(name))?;
    let start = Instant::now();
    cluster.start_all()?;
    let mut client = LoadGenerator::new(cluster.config(), 1)?;
    if client.run(puts(0..1, KEYS, 1)?, patience, drop)?.done == 0 {
        return Ok((start.elapsed(), Some("nobody answers after all were started again".into())));
    }
    let restarted = start.elapsed();
    let status_client = StatusClient::new(cluster.config()).map_err(ClientError::from)?;
    if !status_client.wait_until_level(patience)? {
        return Ok((restarted, Some("the leaders do not come to know equally much".to_owned())));
    }
    // The warm-up, the measurement, and the single put after the restart.
    let expected = warmed_up + done.len() as u64 + 1;
    let members = status_client.members().iter().cloned();
    let found: Vec<(Endpoint, Found)> = members.zip(status_client.survey(patience)?).collect();
    let mut end = Instance(0);
    for (leader, found) in &found {
        let Found::Up(status) = found else { continue };
        let RoleStatus::Leader(status) = &status.role else { continue };
        end = status.first_unchosen;
        let (history, applied) = (status_client.history(leader, patience)?, status.applied);
        let problem = missing(&history, done).or_else(|| {
            (applied != expected)
                .then(|| format!("{applied} commands were applied, and {expected} answered"))
        });
        if let Some(problem) = problem {
            return Ok((restarted, Some(format!("leader {}: {problem}", leader.member))));
        }
    }
    let digests = status_client.digests(end, &found, patience)?;
    let differ = digests.values().collect::<BTreeSet<_>>().len() != 1;
    Ok((restarted, differ.then(|| "the leaders' histories differ".to_owned())))
}

/// Finds the first command that a leader applied twice, or that a leader does not have at the instance that the
/// client's answer names. The search for missing commands skips instances that the leader has deleted.
fn missing(
    (first, history): &(Instance, Vec<(Decree, bool)>),
    done: &[(RequestId, Instance)],
) -> Option<String> {
    let mut found = HashMap::default();
    for (instance, (decree, _)) in (first.0..).zip(history).filter(|(_, (_, applied))| *applied) {
        let Some(command) = decree.command() else { continue };
        if let Some(before) = found.insert(command.id, Instance(instance)) {
            return Some(format!("{} was applied at {before} and at {instance}", command.id));
        }
    }
    let held = |(_, instance): &&(_, Instance)| instance >= first;
    let lost = done.iter().filter(held).find(|(id, instance)| found.get(id) != Some(instance));
    lost.map(|(id, instance)| format!("{id} is not at {instance}, as its client was told"))
}

/// A cluster counts as stopped if it gives no answer for this long. An election takes only a tenth of the time after
/// which a cluster counts as stopped.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for members to start, and for all leaders to reach the same log.
const START: Duration = Duration::from_secs(20);
/// The size of each value, in bytes.
const VALUE: usize = 64;

/// The sizes of the quorums for the two phases of Paxos. Every phase 1 quorum intersects every phase 2 quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Sizes {
    pub phase1: u16,
    pub phase2: u16,
}

impl Sizes {
    /// Returns three choices of quorum sizes. The first choice uses majorities. With the second choice, fewer votes
    /// than a majority are enough to choose a command. The third choice is known as "read one, write all": a leader
    /// needs a promise from only one acceptor, but votes from all acceptors.
    pub fn of(acceptors: u16) -> [Sizes; 3] {
        [acceptors / 2 + 1, acceptors / 2, acceptors]
            .map(|phase2| Sizes { phase1: acceptors + 1 - phase2, phase2 })
    }
}

#[derive(Clone, Debug)]
pub struct Experiment {
    pub members: u16,
    pub clients: usize,
    /// The number of puts for each measurement.
    pub commands: u64,
    pub data: PathBuf,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Pace {
    pub commands_per_s: f64,
    pub p50_us: u64,
}

/// The measurements for one choice of quorum sizes. Each field has the measurement for a different set of running
/// members, or `None` if the cluster stopped answering.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Row {
    #[serde(flatten)]
    pub sizes: Sizes,
    pub all_up: Option<Pace>,
    /// The measurement with one follower down.
    pub one_down: Option<Pace>,
    pub two_down: Option<Pace>,
    /// The measurement with the primary down, so that the cluster has to elect another leader.
    pub primary_down: Option<Pace>,
}

impl Experiment {
    pub fn run(&self, sizes: Sizes) -> Result<Row, ExperimentError> {
        let scratch = Scratch::new(&self.data, "quorums").map_err(system("make a folder"))?;
        let mut trial = Trial::start(self, sizes, scratch.path())?;
        let all_up = trial.pace()?;
        let primary = trial.primary()?;
        let names = trial.cluster.config().members.iter().map(|member| member.name.clone());
        let followers: Vec<String> = names.filter(|name| *name != primary).take(2).collect();
        let mut down = [None; 2];
        for (follower, pace) in followers.iter().zip(&mut down) {
            trial.cluster.kill(follower)?;
            *pace = trial.pace()?;
        }
        followers.iter().try_for_each(|follower| trial.cluster.start(follower))?;
        trial.wait_until_level()?;
        let primary = trial.primary()?;
        trial.cluster.kill(&primary)?;
        let [one_down, two_down] = down;
        Ok(Row { sizes, all_up, one_down, two_down, primary_down: trial.pace()? })
    }
}

struct Trial<'a> {
    experiment: &'a Experiment,
    cluster: Processes,
    status_client: StatusClient,
}

impl<'a> Trial<'a> {
    fn start(
        experiment: &'a Experiment,
        Sizes { phase1, phase2 }: Sizes,
        folder: &Path,
    ) -> Result<Self, ExperimentError> {
        let quorums = format!("[quorums]\nphase1 = {phase1}\nphase2 = {phase2}\n");
        let (cluster, status_client) =
            start_cluster(experiment.members, Datagrams::USUAL, folder, &quorums)?;
        let trial = Trial { experiment, cluster, status_client };
        trial.wait_until_level()?;
        Ok(trial)
    }

    fn wait_until_level(&self) -> Result<(), ExperimentError> {
        match self.status_client.wait_until_level(START)? {
            true => Ok(()),
            false => Err(ExperimentError::Stuck(START, "the members have not started".to_owned())),
        }
    }

    fn primary(&self) -> Result<String, ExperimentError> {
        let primary = self.status_client.primary(TIMEOUT)?;
        let nobody = || ExperimentError::Stuck(TIMEOUT, "there is no primary".to_owned());
        primary.map(|(name, _)| name).ok_or_else(nobody)
    }

    /// Measures the cluster with the members that are running now. Returns `None` if the cluster stops answering during
    /// the measurement.
    fn pace(&self) -> Result<Option<Pace>, ExperimentError> {
        let Experiment { clients, commands, .. } = *self.experiment;
        let (value, keys, patience) = (VALUE, KEYS, TIMEOUT);
        let load = Load {
            clients,
            independent: false,
            reads: false,
            commands,
            value,
            keys,
            rate: None,
            patience,
        };
        let report = match load::run(&load, self.cluster.config(), |_| {}) {
            Err(LoadError::NoPrimary(_)) => return Ok(None),
            report => report?,
        };
        let pace = Pace { commands_per_s: report.commands_per_s, p50_us: report.latency_us.p50 };
        Ok((report.done == commands).then_some(pace))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_quorum_of_phase_1_meets_every_quorum_of_phase_2() {
        for acceptors in 3..=9 {
            let all = Sizes::of(acceptors);
            assert!(all.iter().all(|Sizes { phase1, phase2 }| phase1 + phase2 > acceptors));
            assert!(all.iter().all(|Sizes { phase1, phase2 }| *phase1 > 0 && *phase2 > 0));
            assert_eq!(all[2], Sizes { phase1: 1, phase2: acceptors });
        }
    }
}
