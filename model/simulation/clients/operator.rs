//! An operator who runs one tool after another, by the library's blocking functions, and checks what they say.
//!
//! During faults a tool may fail, but it must not lie. After them, `status` must say that the cluster is healthy, and show
//! what the members' programs report.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use synod_paxos::{Decree, Instance, Outcome};

use super::blocking::{Call, Progress};
use super::commands::Commands;
use crate::client::Client;
use crate::client::census::MemberList;
use crate::client::health::Health;
use crate::client::net::Net;
use crate::client::status_client::{Found, StatusClient};
use crate::config::ClusterConfig;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::checkers::Checkers;
use crate::model::simulation::checkers::convergence::may_last;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::millis;
use crate::status::{HealthState, topic};

/// The time for which a tool waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The findings of `status` that may outlast the faults, because they tell of the recent past, or of the machines.
const LINGERING: [&str; 3] = ["refused", "disk", "clock"];

/// What the members' programs report once the faults have ended.
const REMARK: &str = "has no jobs left";

#[derive(Clone, Debug)]
enum Tool {
    Status,
    /// Asks for the status with the file of another cluster.
    ForeignStatus,
    Members,
    Log,
    WaitForVersion,
    WaitUntilLevel,
    /// Sends a command once, or twice under a name that it has reserved.
    Send {
        command: Vec<u8>,
        is_read: bool,
        is_named: bool,
    },
}

/// What a tool says. One that fails says nothing.
#[derive(Debug)]
enum Output {
    Status { health: Health, all_answer: bool },
    ForeignStatus { verdict: HealthState, some_answer: bool },
    Members(Box<MemberList>),
    Log(Instance, Vec<(Decree, bool)>),
    VersionIsActive,
    Sent { exchange: Exchange, repeated: Option<Outcome> },
}

#[derive(Debug)]
pub struct Operator {
    /// Each tool has a new socket, so that it gets no answers to another one's questions.
    socket: Socket,
    commands: Commands,
    /// The file of another cluster with the same addresses, which the operator sometimes takes by mistake.
    foreign: Option<ClusterConfig>,
    random: Rng,
    call: Option<Call<Option<Output>>>,
    begins_at: Time,
    /// The number of closed epochs when the tool began.
    closed_epochs: u32,
    is_concluding: bool,
    /// Why the operator is not content yet.
    complaint: Option<String>,
    pub(super) exchanges: Vec<Exchange>,
}

impl Operator {
    pub(super) fn new(
        cluster: &mut Cluster,
        commands: Commands,
        foreign: Option<ClusterConfig>,
        random: Rng,
    ) -> Self {
        Operator {
            socket: cluster.connect(Holder::Writer),
            commands,
            foreign,
            random,
            call: None,
            begins_at: Time::ZERO,
            closed_epochs: 0,
            is_concluding: false,
            complaint: Some("status has not answered".to_owned()),
            exchanges: Vec::new(),
        }
    }

    pub(super) fn place(&self) -> Place {
        self.socket.place
    }

    /// Lets the operator ask for the status until that is healthy.
    pub(super) fn conclude(&mut self) {
        self.is_concluding = true;
    }

    pub(super) fn waits_for(&self) -> Option<String> {
        self.complaint.clone()
    }

    pub(super) fn take_turn(
        &mut self,
        cluster: &mut Cluster,
        checkers: &Checkers,
    ) -> Result<Option<Time>, Failure> {
        let Some(call) = &mut self.call else {
            if cluster.now() < self.begins_at {
                return Ok(Some(self.begins_at));
            }
            if self.complaint.is_some() {
                self.begin(cluster, checkers)?;
            }
            return Ok(None);
        };
        match call.resume()? {
            Progress::Waits(until) => Ok(Some(until)),
            Progress::Returned(output) => {
                self.call = None;
                if let Some(output) = output {
                    self.check(output, cluster, checkers)?;
                }
                let longest = if self.is_concluding { 200 } else { 3_000 };
                self.begins_at = cluster.now() + millis(&mut self.random, 100, longest);
                Ok(Some(self.begins_at))
            }
        }
    }

    fn begin(&mut self, cluster: &mut Cluster, checkers: &Checkers) -> Result<(), Failure> {
        if self.is_concluding {
            for running in cluster.listed_roles().filter_map(|role| role.running.as_ref()) {
                running.reporter.raise("jobs", HealthState::Healthy, REMARK);
            }
        }
        let tool = match self.random.u8(..10) {
            _ if self.is_concluding => Tool::Status,
            0 => Tool::Members,
            1 => Tool::Log,
            2 => Tool::WaitForVersion,
            3 => Tool::WaitUntilLevel,
            // A user's workload may depend on the answers to its commands.
            4..7 if !self.commands.is_of_user() => {
                let command = self.commands.next(&mut self.random);
                let is_read = self.commands.is_read(&command);
                Tool::Send { command, is_read, is_named: self.random.bool() }
            }
            7 | 8 if self.foreign.is_some() => Tool::ForeignStatus,
            _ => Tool::Status,
        };
        let file = match (&tool, &self.foreign) {
            (Tool::ForeignStatus, Some(foreign)) => foreign.clone(),
            _ => cluster.current_config.clone(),
        };
        let config = file.clone();
        self.socket = cluster.connect(Holder::Writer);
        self.socket.endpoint.learn(config.parties());
        self.closed_epochs = checkers.steps.closed();
        let socket = self.socket.clone();
        let client = self.commands.client;
        let run = move |net| tool.run(net, &config, &socket, client);
        self.call = Some(Call::new(&self.socket, &file, run).map_err(Failure::new)?);
        Ok(())
    }

    fn check(
        &mut self,
        output: Output,
        cluster: &Cluster,
        checkers: &Checkers,
    ) -> Result<(), Failure> {
        let ledger = &checkers.ledger;
        match output {
            Output::Status { health, all_answer } => {
                self.check_status(&health, all_answer, cluster)?
            }
            Output::ForeignStatus { verdict, some_answer } => {
                if some_answer || verdict == HealthState::Healthy {
                    fail!("status takes the members for those of another cluster");
                }
            }
            Output::Members(list) => {
                if list.confirmed && list.epoch < self.closed_epochs {
                    fail!("the members of epoch {} are confirmed after its Close", list.epoch);
                }
            }
            Output::Log(first, entries) => {
                for (at, (decree, is_applied)) in (first.0..).map(Instance).zip(entries) {
                    let right =
                        ledger.get(at).map(|(own, applied)| (Decree::shown(own.view()), applied));
                    if right != Some((decree.clone(), is_applied)) {
                        fail!("an operator is shown {decree} at {at}, and the log has {right:?}");
                    }
                }
            }
            Output::VersionIsActive => {
                if !ledger.applied().any(|command| command.view().activates().is_some()) {
                    fail!(
                        "an operator is told that a version is active, and the log does not say so"
                    );
                }
            }
            Output::Sent { exchange, repeated } => {
                if let (Told::Done(first), Some(Outcome::Done(second))) =
                    (&exchange.told, &repeated)
                    && (first.instance != second.instance
                        || !first.answer.agrees_with(&second.answer))
                {
                    fail!("a request gets {first:?}, and {second:?} when it is repeated");
                }
                self.exchanges.push(exchange);
            }
        }
        Ok(())
    }

    fn check_status(
        &mut self,
        health: &Health,
        all_answer: bool,
        cluster: &Cluster,
    ) -> Result<(), Failure> {
        if health.verdict == HealthState::Healthy && !all_answer {
            fail!("status calls the cluster healthy, although a role is silent");
        }
        let mut troubles =
            health.findings.iter().filter(|finding| finding.state > HealthState::Healthy);
        if let Some(finding) = troubles.clone().find(|finding| finding.about == "histories") {
            fail!("status says that {}", finding.words);
        }
        if self.is_concluding {
            let lasting = troubles.find(|finding| {
                !LINGERING.contains(&finding.about)
                    && !may_last(cluster, finding.about, &finding.words)
            });
            let remarking = remarking_members(health);
            let omitted = cluster.listed().find(|member| !remarking.contains(&&*member.name));
            self.complaint = match lasting {
                Some(finding) => Some(format!("status says that {}", finding.words)),
                None => omitted.map(|member| format!("status omits what {} reports", member.name)),
            };
        }
        Ok(())
    }
}

/// Returns the names of the members whose [`REMARK`] the status shows.
fn remarking_members(health: &Health) -> Vec<&str> {
    let reported = health.findings.iter().filter(|finding| finding.about == topic::APPLICATION);
    let names =
        reported.filter_map(|finding| finding.words.strip_suffix(REMARK)?.strip_suffix(": "));
    names.flat_map(|names| names.split(", ")).collect()
}

impl Tool {
    fn run(self, net: Net, config: &ClusterConfig, socket: &Socket, client: u64) -> Option<Output> {
        let status = |net| StatusClient::over(net, config);
        match self {
            Tool::Status => {
                let checkup = status(net).check_up(TIMEOUT).ok()?;
                let all_answer =
                    checkup.found.iter().all(|(_, found)| matches!(found, Found::Up(_)));
                Some(Output::Status { health: checkup.health(config), all_answer })
            }
            Tool::ForeignStatus => {
                let status = status(net);
                let checkup = status.check_up(TIMEOUT).ok()?;
                let some_answer = matches!(status.primary(TIMEOUT), Ok(Some(_)))
                    || checkup.found.iter().any(|(_, found)| matches!(found, Found::Up(_)));
                Some(Output::ForeignStatus { verdict: checkup.health(config).verdict, some_answer })
            }
            Tool::Members => {
                MemberList::ask_over(net, config, TIMEOUT).ok().map(Box::new).map(Output::Members)
            }
            Tool::Log => {
                let status = status(net);
                let primary = status.primary(TIMEOUT).ok()?.map(|(name, _)| name);
                let leader = status.most_advanced_leader(primary.as_deref(), TIMEOUT).ok()?;
                let (first, entries) = status.history(leader, TIMEOUT).ok()?;
                Some(Output::Log(first, entries))
            }
            Tool::WaitForVersion => {
                status(net).wait_for_version(1, TIMEOUT).ok().map(|()| Output::VersionIsActive)
            }
            Tool::WaitUntilLevel => {
                let _ = status(net).wait_until_level(TIMEOUT);
                None
            }
            Tool::Send { command, is_read, is_named } => {
                let mut sender = Client::over(Arc::new(net), config).ok()?;
                let name = if is_named { Some(sender.name(TIMEOUT).ok()?) } else { None };
                let asked = socket.clock.elapsed().as_nanos() as u64;
                let outcome = match name {
                    Some(name) => sender.ask_again(name, &command, TIMEOUT),
                    None if is_read => sender.read(&command, TIMEOUT),
                    None => sender.propose(&command, TIMEOUT),
                };
                let answered = socket.clock.elapsed().as_nanos() as u64;
                let id = sender.last_request();
                let told = outcome.ok()?.into();
                let repeated = name.and_then(|name| sender.ask_again(name, &command, TIMEOUT).ok());
                let exchange = Exchange { client, command, asked, answered, id, told };
                Some(Output::Sent { exchange, repeated })
            }
        }
    }
}
