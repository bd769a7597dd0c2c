//! A simulated client, on the product's sessions and driver. Now and then its process ends, and a new one replaces it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use synod_paxos::{
    Asking, ClientId, Handle, Invariants, LeaderId, Outcome, Rejected, RequestId, Session, holds,
};

use super::commands::Commands;
use crate::client::RequestName;
use crate::client::driver::{ClientError, Driver, EndedRequest, SessionKey};
use crate::client::net::Net;
use crate::config::ClusterConfig;
use crate::env::Clock;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::checkers::Checkers;
use crate::model::simulation::checkers::progress::{Wait, Waiter};
use crate::model::simulation::checkers::refusals::Refused;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::cluster::watched::ActiveRules;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::{one_in, up_to};
use crate::wire::encode_one;
use crate::wire::gossip::GossipMessage;
use crate::wire::me::Me;

/// The number of commands that each client sends after the faults have ended.
const LAST_COMMANDS: u64 = 2;

/// A client that has an earlier epoch learns the current members within this many commands, once nothing is lost.
const MAX_OUTDATED_COMMANDS: u32 = 3;

/// The timeout of a client that does not give up.
pub const NEVER: Duration = Duration::from_secs(3600);

/// A client must not send a command under a lease that it has not used for this long, because that may have expired.
const MAX_IDLE_LEASE: Duration = Duration::from_millis(1_100);

/// When a client sends its commands.
#[derive(Clone, Debug)]
pub struct Pace {
    /// The maximum number of its open requests.
    pub at_once: usize,
    /// The maximum number of its commands before the faults have ended.
    pub commands: u64,
    /// The maximum pause between two requests.
    pub pause: Duration,
    /// The time after which it gives up a request.
    pub timeout: Duration,
    /// On average, the process of a client that gives up ends after this many commands.
    pub lifetime: u32,
    /// The client stores the name of one in this many requests before it sends it. It resumes these after a restart.
    pub named: u32,
    /// The client keeps an equal part of its commands until each of these times. They are in order.
    pub bursts: Vec<Time>,
}

impl Pace {
    pub const PROBE: Pace = Pace {
        at_once: 1,
        commands: u64::MAX,
        pause: Duration::from_millis(500),
        timeout: NEVER,
        lifetime: u32::MAX,
        named: 8,
        bursts: Vec::new(),
    };
}

impl Default for Pace {
    fn default() -> Self {
        Pace { commands: 0, pause: Duration::ZERO, ..Pace::PROBE }
    }
}

#[derive(Debug)]
pub struct Client {
    pub socket: Socket,
    pub(super) commands: Commands,
    pace: Pace,
    random: Rng,
    config: ClusterConfig,
    rules: ActiveRules,
    net: Arc<Net>,
    process: Process,
    /// Commands that a test has given. They come before any others.
    pub given: VecDeque<Vec<u8>>,
    open: BTreeMap<(SessionKey, Handle), Request>,
    asked: u64,
    asks_at: Time,
    /// The number of commands that it has sent since the faults ended; `None` while there are faults.
    last_commands: Option<u64>,
    /// The number of further commands that it has sent only to learn the current members.
    outdated_commands: u32,
    /// The last times at which a write and a read were answered or rightly refused, or at which it got a new file.
    write_served_at: Time,
    read_served_at: Time,
    pub exchanges: Vec<Exchange>,
}

#[derive(Debug)]
struct Process {
    driver: Driver,
    writes: SessionKey,
    reads: SessionKey,
    /// The session for writes as it was after the last turn.
    before: Option<Session>,
    /// The time since which the session for writes has no open request.
    idle_since: Option<Time>,
}

/// A request that has no outcome yet.
#[derive(Clone, Debug)]
struct Request {
    command: Vec<u8>,
    asked: Time,
    /// The time at which it was asked, or last resumed.
    sent: Time,
    gives_up_at: Time,
    /// Its name, if the client has stored that before it sent the request.
    name: Option<RequestId>,
}

impl Process {
    fn start(
        net: &Arc<Net>,
        config: &ClusterConfig,
        rules: ActiveRules,
    ) -> Result<Self, ClientError> {
        let mut driver = Driver::new(Arc::clone(net), config);
        driver.asking = Asking::by(rules.0);
        let writes = driver.new_session()?;
        let reads = driver.new_session()?;
        Ok(Process { driver, writes, reads, before: None, idle_since: None })
    }

    /// Checks the process after a turn.
    fn invariants(&mut self, now: Time) -> Invariants {
        self.driver.invariants()?;
        let Some(session) = self.driver.session(self.writes) else { return Ok(()) };
        if session.is_idle() {
            self.idle_since.get_or_insert(now);
        } else if self.idle_since.take().is_some_and(|since| now > since + MAX_IDLE_LEASE) {
            holds(session.client().is_none(), "a command goes under a lease that was long idle")?;
        }
        match self.before.replace(session.clone()) {
            Some(before) => session.follows(&before),
            None => Ok(()),
        }
    }
}

impl Client {
    pub fn new(
        cluster: &mut Cluster,
        config: &ClusterConfig,
        commands: Commands,
        pace: Pace,
        mut random: Rng,
    ) -> Result<Self, Failure> {
        let socket = cluster.connect(commands.holder);
        socket.endpoint.learn(config.parties());
        let net = Arc::new(socket.net(config));
        let rules = cluster.variant.rules;
        Ok(Client {
            socket,
            commands,
            asks_at: cluster.now() + up_to(&mut random, pace.pause),
            pace,
            random,
            config: config.clone(),
            rules,
            process: Process::start(&net, config, rules).map_err(Failure::new)?,
            net,
            given: VecDeque::new(),
            open: BTreeMap::new(),
            asked: 0,
            last_commands: None,
            outdated_commands: 0,
            write_served_at: Time::ZERO,
            read_served_at: Time::ZERO,
            exchanges: Vec::new(),
        })
    }

    /// Lets the client send its last commands, which it does not give up.
    pub(super) fn conclude(&mut self, cluster: &mut Cluster) {
        self.last_commands = Some(0);
        self.pace.timeout = NEVER;
        self.pace.pause = Duration::ZERO;
        self.asks_at = cluster.now();
        cluster.wake_client(self.socket.place, self.asks_at);
    }

    /// Lets a client that [is done](Self::is_done) send one more command if it does not know this epoch. Returns false
    /// if it does.
    pub(super) fn update(&mut self, cluster: &mut Cluster, epoch: u32) -> Result<bool, Failure> {
        if self.net.header(Party::Client).epoch >= Some(epoch) {
            return Ok(false);
        }
        if self.outdated_commands == MAX_OUTDATED_COMMANDS {
            fail!("client {} is not told the members of epoch {epoch}", self.commands.client);
        }
        self.outdated_commands += 1;
        self.last_commands = Some(LAST_COMMANDS - 1);
        cluster.wake_client(self.socket.place, cluster.now());
        Ok(true)
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty() && self.last_commands == Some(LAST_COMMANDS)
    }

    /// Does everything that is due, and returns the time of the next turn.
    pub(super) fn take_turn(
        &mut self,
        cluster: &Cluster,
        checkers: &Checkers,
    ) -> Result<Option<Time>, Failure> {
        let now = cluster.now();
        // The process ends just before an answer reaches it. A new one would not know how long the old one has waited.
        let may_end =
            self.pace.timeout < NEVER && !self.open.is_empty() && self.socket.endpoint.has_news();
        if may_end && one_in(&mut self.random, self.pace.lifetime) {
            self.socket.endpoint.discard_arrived();
            self.restart(now).map_err(Failure::new)?;
        }
        while let Some(command) = self.given.pop_front() {
            self.send(command, false, now).map_err(Failure::new)?;
        }
        while self.next_request_at().is_some_and(|at| at <= now) {
            self.ask(now).map_err(Failure::new)?;
        }
        loop {
            // The driver sends its reaction to a datagram in its next turn.
            let mut has_news = self.socket.endpoint.has_news();
            let soon = self.socket.clock.now() + Duration::from_nanos(1);
            self.process.driver.turn(soon).map_err(Failure::new)?;
            while let Some((session, handle, name)) = self.process.driver.next_named() {
                has_news = true;
                if let Some(request) = self.open.remove(&(session, handle)) {
                    // A program stores the name as text.
                    let stored = RequestName(name).to_string();
                    if stored.parse() != Ok(RequestName(name)) {
                        fail!("the name of the request {name:?} is not read back from '{stored}'");
                    }
                    self.resume(name, request, now).map_err(Failure::new)?;
                }
            }
            while let Some(ended) = self.process.driver.next_ended() {
                has_news = true;
                self.settle(ended, cluster, checkers)?;
            }
            if !has_news {
                break;
            }
        }
        self.process.invariants(now).map_err(Failure::new)?;
        // Every other client has no thread of its own, like `synod::Client`. Its timers do not run between two calls.
        if self.open.is_empty() && self.commands.client % 2 == 1 {
            return Ok(self.next_request_at());
        }
        let due = self.process.driver.deadline().map(|at| self.socket.clock.until(at));
        Ok(due.into_iter().chain(self.next_request_at()).min())
    }

    fn next_request_at(&self) -> Option<Time> {
        let Pace { at_once, commands, ref bursts, .. } = self.pace;
        if self.open.len() >= at_once {
            return None;
        }
        if let Some(sent) = self.last_commands {
            return (sent < LAST_COMMANDS).then_some(self.asks_at);
        }
        if self.asked >= commands {
            return None;
        }
        let burst = self.asked / commands.div_ceil(bursts.len().max(1) as u64);
        Some(self.asks_at.max(bursts.get(burst as usize).copied().unwrap_or_default()))
    }

    fn ask(&mut self, now: Time) -> Result<(), ClientError> {
        if let Some(sent) = &mut self.last_commands {
            *sent += 1;
        }
        let command = self.commands.next(&mut self.random);
        let is_named = one_in(&mut self.random, self.pace.named);
        self.send(command, is_named, now)?;
        self.asked += 1;
        self.rest(now);
        Ok(())
    }

    fn send(&mut self, command: Vec<u8>, is_named: bool, now: Time) -> Result<(), ClientError> {
        let Process { driver, writes, reads, .. } = &mut self.process;
        let instant = self.socket.clock.now();
        let deadline = instant + self.pace.timeout;
        let payload: Arc<[u8]> = command[..].into();
        let key = if is_named {
            driver.name(deadline)?
        } else if self.commands.is_read(&command) {
            (*reads, driver.read(instant, *reads, payload, deadline)?)
        } else if self.commands.holder.may_write() {
            (*writes, driver.propose(*writes, payload, deadline)?)
        } else {
            // Such a key gets no lease, so the client makes up a name.
            let id =
                RequestId { client: ClientId::original(self.random.u64(..).into()), sequence: 0 };
            (*writes, driver.resume(*writes, (id, payload), deadline)?)
        };
        let gives_up_at = now + self.pace.timeout;
        self.open.insert(key, Request { command, asked: now, sent: now, gives_up_at, name: None });
        Ok(())
    }

    /// Sends a request under its stored name.
    fn resume(&mut self, name: RequestId, request: Request, now: Time) -> Result<(), ClientError> {
        let timeout = self.pace.timeout;
        let Process { driver, writes, .. } = &mut self.process;
        let deadline = self.socket.clock.now() + timeout;
        let handle = driver.resume(*writes, (name, request.command[..].into()), deadline)?;
        let gives_up_at = now + timeout;
        self.open.insert(
            (*writes, handle),
            Request { name: Some(name), sent: now, gives_up_at, ..request },
        );
        Ok(())
    }

    /// Replaces the process by a new one, which resumes the requests with stored names. The other outcomes stay unknown.
    fn restart(&mut self, now: Time) -> Result<(), ClientError> {
        self.process = Process::start(&self.net, &self.config, self.rules)?;
        for request in std::mem::take(&mut self.open).into_values() {
            match request.name {
                Some(name) => self.resume(name, request, now)?,
                None => self.exchanges.push(self.exchange(request, None, Told::Unknown, now)),
            }
        }
        Ok(())
    }

    fn settle(
        &mut self,
        EndedRequest { session, settled, full, .. }: EndedRequest,
        cluster: &Cluster,
        checkers: &Checkers,
    ) -> Result<(), Failure> {
        let now = cluster.now();
        let Some(request) = self.open.remove(&(session, settled.handle)) else { return Ok(()) };
        // The client cannot know whether an earlier process has sent the request, so it must never say that none was sent.
        if let Outcome::Rejected(why @ (Rejected::Unreachable | Rejected::NoPrimary)) =
            settled.outcome
            && request.name.is_some()
        {
            fail!("a resumed request is rejected: {why}");
        }
        if let (Outcome::Unknown(_), Some(name)) = (&settled.outcome, request.name)
            && now >= request.gives_up_at
            && self.random.bool()
        {
            return self.resume(name, request, now).map_err(Failure::new);
        }
        let mut is_served = true;
        match &settled.outcome {
            Outcome::Done(done) => self.commands.on_answer(&done.answer),
            _ if now >= request.gives_up_at => is_served = false,
            outcome => {
                let refused = Refused { command: &request.command, id: settled.id, outcome, full };
                let holder = self.commands.holder;
                checkers.refusals.check(cluster, &checkers.ledger, &refused, holder)?;
            }
        }
        if is_served && session == self.process.reads {
            self.read_served_at = now;
        } else if is_served {
            self.write_served_at = now;
        }
        self.exchanges.push(self.exchange(request, settled.id, settled.outcome.into(), now));
        self.rest(now);
        Ok(())
    }

    fn exchange(
        &self,
        request: Request,
        id: Option<RequestId>,
        told: Told,
        answered: Time,
    ) -> Exchange {
        Exchange {
            client: self.commands.client,
            command: request.command,
            asked: request.asked.as_nanos() as u64,
            answered: u64::try_from(answered.as_nanos()).unwrap_or(u64::MAX),
            id: id.or(request.name),
            told,
        }
    }

    fn rest(&mut self, now: Time) {
        self.asks_at = now + up_to(&mut self.random, self.pace.pause);
    }

    /// Returns the requests that have no outcome yet.
    pub(super) fn open_exchanges(&self) -> impl Iterator<Item = Exchange> {
        let unknown =
            |request: &Request| self.exchange(request.clone(), None, Told::Unknown, Time::MAX);
        self.open.values().map(unknown)
    }

    pub(super) fn open_writes(&self) -> usize {
        self.open.keys().filter(|(session, _)| *session != self.process.reads).count()
    }

    pub(super) fn waits(&self) -> impl Iterator<Item = Wait<'_>> {
        let kinds =
            [(false, "a write", self.write_served_at), (true, "a read", self.read_served_at)];
        kinds.into_iter().filter_map(|(is_read, what, served_at)| {
            let open = self
                .open
                .iter()
                .filter(|((session, _), _)| (*session == self.process.reads) == is_read);
            let oldest = open.map(|(_, request)| request.sent).min()?;
            let who = Waiter::Client(self.commands.client, &self.socket.endpoint);
            Some(Wait { who, what, since: oldest.max(served_at) })
        })
    }

    /// Tells the client of these members if it knows no leader any more, as an operator would by a new file.
    pub(super) fn replace_useless_file(
        &mut self,
        cluster: &mut Cluster,
        membership: &Membership,
    ) -> Result<(), Failure> {
        let endpoint = &self.socket.endpoint;
        let mut leaders =
            cluster.listed_roles().filter(|role| matches!(role.party, Party::Leader(_)));
        if leaders.any(|leader| endpoint.knows_place(leader.place)) {
            return Ok(());
        }
        drop(leaders);
        let sender = Me::new(Party::Leader(LeaderId(0)), Arc::new(cluster.config.identity()));
        let file = GossipMessage {
            stage: membership.stage(),
            epoch: Some(membership.epoch.clone()),
            ..GossipMessage::default()
        };
        let frame = encode_one(sender.header(Party::Client, 0), &file).map_err(Failure::new)?;
        endpoint.bring_frame(0, &frame);
        cluster.wake_client(self.socket.place, cluster.now());
        self.write_served_at = cluster.now();
        self.read_served_at = cluster.now();
        Ok(())
    }
}
