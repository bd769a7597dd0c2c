//! Chaos experiments run a cluster of processes under load. The experiments kill, pause and cut off members, and then
//! judge the answers that clients got.
//!
//! | file | contents |
//! | --- | --- |
//! | [`plan`] | the schedule of faults, drawn from a seed, and operators' mistakes |
//! | [`workload`] | the commands that clients ask for, and the clients |
//! | [`verdict`] | the check of all answers against the log |

pub mod plan;
pub mod typed;
pub mod verdict;
pub mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fastrand::Rng;
use plan::{File, FileMember, Mistake, OLDER, Roster, Round, copy, empty, entries, replace};
use serde::Serialize;
use synod_paxos::{Command, Decree, Instance, LeaderId, Limits, RequestId};
use verdict::{Exchange, History, Told, judge};
use workload::{Acknowledged, Load, Workload};

use super::cleanup::Scratch;
use super::member::Program;
use super::processes::{ExperimentError, ProcessError, Processes, free_ports, system};
use crate::client::driver::ClientError;
use crate::client::status_client::{Endpoint, StatusClient, StatusError};
use crate::config::ClusterConfig;
use crate::env::folder::Directory;
use crate::membership::identity::ClusterId;
use crate::membership::party::RoleKind;
use crate::status::Page;

/// The parameters of a chaos experiment.
#[derive(Clone, Debug)]
pub struct Chaos {
    /// The number of rounds of faults. Each round kills at least one member.
    pub rounds: u64,
    /// The seed of the fault schedule. Two runs with the same seed still differ, because the operating system decides
    /// when datagrams arrive.
    pub seed: u64,
    /// The number of leaders in the cluster.
    pub leaders: u16,
    /// The number of acceptors in the cluster.
    pub acceptors: u16,
    /// The number of clients that send requests at the same time.
    pub clients: u64,
    /// The total size of new commands after which a leader makes a snapshot, in bytes. After making a snapshot, the
    /// leader deletes the commands that the snapshot covers.
    pub snapshot: u64,
    /// The folder that holds the members' files during the experiment.
    pub data: PathBuf,
}

/// The result of a chaos experiment.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The number of completed rounds.
    pub rounds: u64,
    /// The number of members that were killed.
    pub kills: u64,
    /// The number of times that a member was paused with SIGSTOP and later continued.
    pub pauses: u64,
    /// The number of rounds in which links lost datagrams.
    pub cuts: u64,
    /// The number of mistakes that a simulated operator made. After each operator's mistake, the member must refuse to
    /// start.
    pub mistakes: u64,
    /// The number of commands that the cluster acknowledged.
    pub acknowledged: u64,
    /// The number of commands whose outcome is unknown.
    pub unknown: u64,
    /// The number of lost commands. A command is lost if some leader's final log does not have it at the instance that
    /// the acknowledgement names, or has it there for another request.
    pub lost: u64,
    /// The number of commands that some leader applied more often than clients requested them.
    pub applied_twice: u64,
    /// True if all answers to clients are linearizable: the log explains all answers, and the order of the log respects
    /// real time.
    pub linearizable: bool,
    /// True if all leaders have the same log at the end of the experiment.
    pub histories_equal: bool,
    /// For each killed primary, the time until another leader gave its first answer. The time is measured only in
    /// rounds without paused members and without datagram loss.
    pub failover_ms: Failover,
    /// The seed of the fault schedule.
    pub seed: u64,
    /// A description of the problems that the experiment found, if any.
    pub problem: Option<String>,
    /// The folder with the members' files. The experiment keeps this folder if there is a problem.
    pub folder: PathBuf,
    /// All client requests with their outcomes.
    #[serde(skip)]
    pub exchanges: Vec<Exchange>,
}

/// The time without an answer after which a cluster counts as stuck.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum number of commands that the cluster must acknowledge between two rounds.
const BETWEEN: usize = 20;

/// Settings whose limits are so small that the experiment reaches them.
const SETTINGS: &str =
    "[limits]\nwindow = 256\nclient_window = 256\nlease = 1024\nreply_bytes = 32768\n";

impl Report {
    /// True if the experiment found no problem.
    pub fn holds(&self) -> bool {
        self.problem.is_none()
            && self.lost == 0
            && self.applied_twice == 0
            && self.linearizable
            && self.histories_equal
    }
}

/// The default experiment has twenty rounds, with three leaders, three acceptors and three clients.
impl Default for Chaos {
    fn default() -> Self {
        let (leaders, acceptors, clients) = (3, 3, 3);
        let (snapshot, data) = (Limits::default().snapshot, std::env::temp_dir());
        Chaos { rounds: 20, seed: 1, leaders, acceptors, clients, snapshot, data }
    }
}

impl Chaos {
    /// Runs the experiment with members that are processes of this program. The function `progress` is called with the
    /// number of completed rounds.
    pub fn run(
        &self,
        program: Program,
        workload: &impl Workload,
        progress: impl Fn(u64),
    ) -> Result<Report, ExperimentError> {
        let judge = |rounds: Option<u64>, _: &ClusterConfig| {
            rounds.into_iter().for_each(&progress);
            None
        };
        self.run_alone(program, workload, judge)
    }

    /// Runs the experiment like [`run`](Chaos::run), but also calls a judge that the caller provides. The judge is
    /// called after each round with the number of completed rounds, and with `None` after all members have ended. If
    /// the judge finds a problem, the judge returns a description of the problem. The judge may propose commands
    /// through clients of its own.
    pub fn run_with(
        &self,
        program: Program,
        workload: &impl Workload,
        judge: impl FnMut(Option<u64>, &ClusterConfig) -> Option<String>,
    ) -> Result<Report, ExperimentError> {
        self.run_among(program, workload, judge, true)
    }

    /// Runs the experiment with a judge that proposes no commands. Then each command in the logs must come from a
    /// client of the experiment.
    pub(crate) fn run_alone(
        &self,
        program: Program,
        workload: &impl Workload,
        judge: impl FnMut(Option<u64>, &ClusterConfig) -> Option<String>,
    ) -> Result<Report, ExperimentError> {
        self.run_among(program, workload, judge, false)
    }

    fn run_among(
        &self,
        program: Program,
        workload: &impl Workload,
        mut judge: impl FnMut(Option<u64>, &ClusterConfig) -> Option<String>,
        has_others: bool,
    ) -> Result<Report, ExperimentError> {
        let scratch = Scratch::new(&self.data, "chaos").map_err(system("make a folder"))?;
        let (roster, file) = cluster(self)?;
        let mut cluster = Processes::new(program, scratch.path(), &file.to_string())?;
        cluster.start_all()?;
        let status_client = StatusClient::new(cluster.config()).map_err(ClientError::from)?;
        let log_reader = LogReader::begin(cluster.config())?;
        let load = Load::start(cluster.config(), self.clients, workload, self.seed)?;
        let tally = Disturbances::default();
        let mut experiment =
            Experiment { cluster, roster, file, status_client, log_reader, load, tally };
        let mut random = Rng::with_seed(self.seed);
        let mut problem = None;
        for number in 0..self.rounds {
            problem = experiment.round(&Round::next(&mut random, &experiment.roster))?;
            problem = judge(Some(number + 1), experiment.cluster.config()).or(problem);
            if let Some(problem) = &mut problem {
                *problem = format!("in round {}: {problem}", number + 1);
                break;
            }
        }
        let (folder, config) = (scratch.path().to_owned(), experiment.cluster.config().clone());
        let mut report = experiment.conclude(workload, has_others, self.seed, problem, folder)?;
        report.problem = report.problem.or_else(|| judge(None, &config));
        if !report.holds() {
            scratch.keep();
        }
        Ok(report)
    }
}

/// Creates names for the members, and the configuration file of the cluster.
fn cluster(chaos: &Chaos) -> Result<(Roster, File), ProcessError> {
    let roster = Roster::new(chaos.leaders, chaos.acceptors);
    let mut ports = free_ports(roster.leaders.len() + roster.acceptors.len())?.into_iter();
    let id = ClusterId::draw().map_err(system("draw an id"))?;
    let member = |name: &String| {
        let mut port = |all: &[String]| all.contains(name).then(|| ports.next()).flatten();
        FileMember {
            name: name.clone(),
            leader: port(&roster.leaders),
            acceptor: port(&roster.acceptors),
        }
    };
    let settings = format!("{SETTINGS}snapshot = {}\n", chaos.snapshot);
    let members = roster.members().into_iter().map(member).collect();
    Ok((roster, File { id, members, quorums: None, settings }))
}

/// The requests of clients outside the experiment, as far as the logs tell.
fn of_others(exchanges: &[Exchange], histories: &[History]) -> Vec<Exchange> {
    let own: BTreeSet<u128> =
        exchanges.iter().filter_map(|it| Some(it.id?.client.number)).collect();
    let decrees = histories.iter().flatten().filter(|(_, applied)| *applied);
    let commands = decrees.filter_map(|(decree, _)| decree.command());
    let others: BTreeMap<RequestId, &Command> = commands
        .filter(|command| !own.contains(&command.id.client.number))
        .map(|command| (command.id, command))
        .collect();
    let request = |(id, command): (RequestId, &Command)| Exchange {
        client: u64::MAX,
        command: command.payload.to_vec(),
        asked: 0,
        answered: u64::MAX,
        id: Some(id),
        told: Told::Unknown,
    };
    others.into_iter().map(request).collect()
}

#[derive(Default)]
struct Disturbances {
    rounds: u64,
    kills: u64,
    pauses: u64,
    cuts: u64,
    mistakes: u64,
    failovers: Vec<Duration>,
}

struct Experiment {
    cluster: Processes,
    roster: Roster,
    file: File,
    status_client: StatusClient,
    log_reader: LogReader,
    load: Load,
    tally: Disturbances,
}

impl Experiment {
    /// Runs one round, which starts the planned faults and ends them again. Returns a description of the problem if
    /// something goes wrong in the round.
    fn round(&mut self, round: &Round) -> Result<Option<String>, ExperimentError> {
        if !self.answers(BETWEEN, |_| true) {
            return Ok(Some(format!("no {BETWEEN} answers within {TIMEOUT:?}")));
        }
        let primary = self.status_client.primary(Duration::from_secs(1))?;
        let mut kills = round.kills.clone();
        if let (true, Some((name, _)), Some(first)) = (round.primary, &primary, kills.first_mut())
            && !round.kills.contains(name)
        {
            first.clone_from(name);
        }
        let kills = self.roster.spare(kills);
        for (hearer, speaker, percent) in &round.losses {
            self.cluster.lose(hearer, speaker, *percent)?;
        }
        round.pause.iter().try_for_each(|name| self.cluster.pause(name))?;
        // No member may have ended by itself before the kills.
        if let Some(problem) = self.cluster.first_end()? {
            return Ok(Some(problem));
        }
        kills.iter().try_for_each(|name| self.cluster.kill(name))?;
        let killed = Instant::now();
        let stuck = self.await_the_next(round, &kills, primary, killed);
        round.pause.iter().try_for_each(|name| self.cluster.resume(name))?;
        for (hearer, speaker, _) in &round.losses {
            self.cluster.lose(hearer, speaker, 0)?;
        }
        let mistaken = match &round.mistake {
            Some((mistake, victim)) if kills.contains(victim) => self.mistake(*mistake, victim)?,
            _ => None,
        };
        kills.iter().try_for_each(|name| self.cluster.start(name))?;
        self.tally.rounds += 1;
        self.tally.kills += kills.len() as u64;
        self.tally.pauses += u64::from(round.pause.is_some());
        self.tally.cuts += u64::from(!round.losses.is_empty());
        Ok(stuck.or(mistaken))
    }

    /// Makes an operator's mistake with a member that is down, and then undoes the mistake. Returns a description of
    /// the problem if the member does not refuse to start.
    fn mistake(
        &mut self,
        mistake: Mistake,
        victim: &str,
    ) -> Result<Option<String>, ExperimentError> {
        let (data, aside) = (self.cluster.data(victim), self.cluster.folder().join("aside"));
        let copied = || system(format!("copy the files of {victim}"));
        if mistake == Mistake::OlderCopy {
            copy(&data, &self.cluster.folder().join("older")).map_err(copied())?;
            let age = self.entries(victim);
            self.cluster.start(victim)?;
            let deadline = Instant::now() + TIMEOUT;
            while self.entries(victim) < age + OLDER {
                if Instant::now() >= deadline {
                    return Ok(Some(format!("{victim} does not vote any more")));
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            self.cluster.kill(victim)?;
        }
        copy(&data, &aside).map_err(copied())?;
        let older = self.cluster.folder().join("older");
        let mistaken = match mistake {
            Mistake::OlderCopy => replace(&older, &data).and_then(|()| fs::remove_dir_all(&older)),
            Mistake::Emptied | Mistake::MadeAnew => empty(&data),
            Mistake::Exchanged => {
                let other = self.roster.with_the_roles_of(victim).unwrap_or_default();
                replace(&self.cluster.data(other), &data)
            }
            _ => Ok(()),
        };
        mistaken.map_err(copied())?;
        let file = mistake.file(&self.file, victim).map_err(system("draw an id"))?;
        let name = file.as_ref().map_or("cluster.toml", |_| "mistaken.toml");
        if let Some(file) = &file {
            let written = fs::write(self.cluster.folder().join(name), file.to_string());
            written.map_err(system("write a file"))?;
        }
        let said = self.cluster.log(victim).len();
        self.cluster.start_by(victim, name, mistake == Mistake::MadeAnew)?;
        let refused = self.cluster.ends(victim, TIMEOUT)?;
        let words = self.cluster.log(victim).split_off(said);
        self.cluster.kill(victim)?;
        replace(&aside, &data).and_then(|()| fs::remove_dir_all(&aside)).map_err(copied())?;
        self.tally.mistakes += 1;
        let named = refused && words.contains(mistake.refusal());
        Ok((!named).then(|| format!("{victim} has accepted a mistake, {mistake:?}: {words}")))
    }

    /// The number of entries in a member's journal that can be read.
    fn entries(&self, name: &str) -> u64 {
        let role = if self.roster.votes(name) { RoleKind::Acceptor } else { RoleKind::Leader };
        entries(&Directory::look(&self.cluster.data(name).join(role.name())))
    }

    /// Waits until the round ends. If a killed primary is the only fault of the round, the function also measures the
    /// time until another leader answers.
    fn await_the_next(
        &mut self,
        round: &Round,
        kills: &[String],
        primary: Option<(String, LeaderId)>,
        killed: Instant,
    ) -> Option<String> {
        let measured = primary.filter(|(name, _)| round.only_kills() && kills.contains(name));
        if let Some((name, leader)) = measured {
            let since = move |at: Instant| at.saturating_duration_since(killed);
            let mut first = None;
            let answered = self.answers(1, |ack| {
                // A command that was requested before the kill may also have been chosen before the kill.
                let news = ack.by != leader && ack.asked > killed;
                first = first.or(news.then_some(since(ack.at)));
                news
            });
            if !answered {
                return Some(format!("{name} was killed, and no other has answered"));
            }
            self.tally.failovers.extend(first);
        }
        let left = Duration::from_millis(round.millis).saturating_sub(killed.elapsed());
        std::thread::sleep(left);
        None
    }

    /// Waits for `count` acknowledgements for which `wanted` is true. Returns false if the acknowledgements do not
    /// arrive in time.
    fn answers(&self, count: usize, mut wanted: impl FnMut(&Acknowledged) -> bool) -> bool {
        // Drops the acknowledgements of earlier rounds.
        if count > 1 {
            while self.load.acknowledged.try_recv().is_ok() {}
        }
        let deadline = Instant::now() + TIMEOUT;
        let mut left = count;
        while left > 0 {
            match self.load.acknowledged.recv_deadline(deadline) {
                Ok(ack) => left -= usize::from(wanted(&ack)),
                Err(_) => return false,
            }
        }
        true
    }

    /// Stops the clients, waits until all leaders have the whole log, and judges the answers.
    fn conclude(
        self,
        workload: &impl Workload,
        has_others: bool,
        seed: u64,
        problem: Option<String>,
        folder: PathBuf,
    ) -> Result<Report, ExperimentError> {
        let Experiment { mut cluster, status_client, log_reader, load, tally, .. } = self;
        let asked = load.finish()?;
        let level = status_client.wait_until_level(TIMEOUT)?;
        let leaders = status_client.members().iter().filter(|asked| asked.part == RoleKind::Leader);
        let told: Result<Vec<_>, StatusError> =
            leaders.map(|leader| status_client.history(leader, TIMEOUT)).collect();
        let silent =
            status_client.status(TIMEOUT / 4)?.iter().filter(|status| status.is_none()).count();
        let ended = cluster.first_end()?;
        drop(cluster);
        let unread = told.as_ref().err().map(ToString::to_string);
        let whole = told.unwrap_or_default().into_iter().map(|it| log_reader.complete(it));
        let histories: Option<Vec<History>> = whole.collect();
        let dropped = histories.is_none().then(|| {
            "commands were dropped before they were read: take a larger --snapshot".to_owned()
        });
        let histories = histories.unwrap_or_default();
        let mut all = asked.clone().unwrap_or_default();
        let others = if has_others { of_others(&all, &histories) } else { Vec::new() };
        let unknown_of_others = others.len() as u64;
        all.extend(others);
        let judged = judge(workload, &all, &histories);
        let verdict = &judged.verdict;
        let problems = [
            problem,
            ended,
            unread,
            dropped,
            (silent > 0).then(|| format!("{silent} do not answer in the end")),
            asked.is_none().then(|| "a client has panicked".to_owned()),
            (!level).then(|| "the leaders do not come to know equally much".to_owned()),
        ];
        let problems: Vec<String> =
            problems.into_iter().flatten().chain(judged.problems()).collect();
        let problem = (!problems.is_empty()).then(|| problems.join("; "));
        let Disturbances { rounds, kills, pauses, cuts, mistakes, failovers } = tally;
        Ok(Report {
            rounds,
            kills,
            pauses,
            cuts,
            mistakes,
            acknowledged: verdict.acknowledged,
            unknown: verdict.unknown - unknown_of_others,
            lost: verdict.lost,
            applied_twice: verdict.applied_twice,
            linearizable: verdict.is_linearizable() && !histories.is_empty(),
            histories_equal: verdict.histories_equal && !histories.is_empty(),
            failover_ms: Failover::of(failovers),
            seed,
            problem,
            folder,
            exchanges: asked.unwrap_or_default(),
        })
    }
}

/// The times that the cluster took to replace a killed primary, in milliseconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Failover {
    /// The median failover time; `None` if no failover was measured.
    pub median: Option<f64>,
    /// The longest failover time; `None` if no failover was measured.
    pub max: Option<f64>,
    /// The number of measured failovers.
    pub count: usize,
}

impl Failover {
    pub(super) fn of(mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        let millis = |time: Option<&Duration>| time.map(|time| time.as_secs_f64() * 1e3);
        let median = millis(times.get(times.len() / 2));
        Failover { median, max: millis(times.last()), count: times.len() }
    }
}

/// The chosen decrees from some instance on, each with a flag that is true if the leader applied the decree.
type Decrees = Vec<(Decree, bool)>;

/// How long a reader thread pauses after it has found nothing new in the log.
const REST: Duration = Duration::from_millis(5);
/// The time limit for a leader's answer. A leader that does not answer may be down.
const A_WHILE: Duration = Duration::from_millis(200);

/// Copies the log of a cluster while an experiment runs, because leaders delete log entries that a snapshot covers.
/// Each leader has its own reader thread.
#[derive(Debug)]
pub struct LogReader {
    known: Arc<Mutex<Decrees>>,
    is_over: Arc<AtomicBool>,
    readers: Vec<JoinHandle<()>>,
}

impl LogReader {
    /// Starts a reader thread for each leader.
    pub fn begin(config: &ClusterConfig) -> Result<Self, StatusError> {
        let (known, is_over) = (Arc::default(), Arc::new(AtomicBool::new(false)));
        let mut log_reader = LogReader { known, is_over, readers: Vec::new() };
        for leader in StatusClient::new(config)?.members() {
            if leader.part == RoleKind::Leader {
                let (known, is_over) =
                    (Arc::clone(&log_reader.known), Arc::clone(&log_reader.is_over));
                let (client, leader) = (StatusClient::new(config)?, leader.clone());
                let read = move || follow(&client, &leader, &known, &is_over);
                log_reader.readers.push(thread::spawn(read));
            }
        }
        Ok(log_reader)
    }

    /// Combines two parts of the log: the copied part, and the part that a leader still has. Returns `None` if all
    /// leaders deleted some instance before a reader thread could copy it.
    pub fn complete(&self, (first, held): (Instance, Decrees)) -> Option<Decrees> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let before = known.get(..usize::try_from(first.0).ok()?)?;
        Some(before.iter().cloned().chain(held).collect())
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.readers.drain(..).for_each(|reader| drop(reader.join()));
    }
}

fn follow(client: &StatusClient, leader: &Endpoint, known: &Mutex<Decrees>, is_over: &AtomicBool) {
    let end = || known.lock().unwrap_or_else(PoisonError::into_inner).len() as u64;
    while !is_over.load(Ordering::Relaxed) {
        let page = client.page(leader, Instance(end()), A_WHILE);
        let Ok(Page { first, entries, .. }) = page else { continue };
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        // Another reader thread may already have copied some of these instances. If this leader has deleted some
        // missing instances, another leader must provide them.
        let read = (known.len() as u64).checked_sub(first.0);
        let news = read.map(|read| entries.into_iter().skip(read as usize));
        let before = known.len();
        known.extend(news.into_iter().flatten());
        if known.len() == before {
            drop(known);
            thread::sleep(REST);
        }
    }
}
