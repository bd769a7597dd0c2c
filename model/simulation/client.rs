//! A simulated client, which uses the product's real sessions and driver, and the workload of `synod chaos`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::environment::{Disks, Seeded, VirtualClock};
use super::keys::Holder;
use super::machines::command_that_panics;
use super::mutants::ShellFault;
use super::network::{End, Net as Network};
use super::own::AnyWorkload;
use super::scenario::{Load, Scenario, Time};
use super::watched::ActiveRules;
use crate::client::driver::{ClientError, Driver, EndedRequest, SessionKey};
use crate::client::net::Net;
use crate::config::ClusterConfig;
use crate::env::{Clock, Environment};
use crate::machine::batch::{KvCondition, KvOperation};
use crate::machine::kv::{Bytes, KvCommand};
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::lab::chaos::workload::{StoreWorkload, Workload};
use crate::paxos::{Asking, ClientId, Handle, Invariants, Outcome, RequestId, Session};

/// On average, one in this many commands is hostile to the state machine.
const HOSTILE: u64 = 100;

/// In runs with locks, so many of these commands are about locks.
const LOCKING: u64 = 40;

/// The beginning of a get command whose length field claims that the key is huge.
const FALSE_LENGTH: [u8; 10] = [0, 0xfd, 255, 255, 255, 255, 255, 255, 255, 255];

/// On average, the client stores the id of one in this many requests before it sends the request. After a restart, the
/// client can resume a request whose id it has stored.
const NAMED: u64 = 8;

/// On average, the client process ends after this many commands, and a new process replaces it.
const ENDS: u64 = 60;

/// The number of commands that each client issues after the faults have ended, and that the cluster must execute.
const LAST: u64 = 2;

#[derive(Debug)]
pub(super) struct Client {
    number: u64,
    config: ClusterConfig,
    rules: ActiveRules,
    /// True if the client's key gets no lease, so that it names its requests itself.
    is_rude: bool,
    clock: VirtualClock,
    pub(super) end: End,
    net: Arc<Net>,
    driver: Driver,
    session: SessionKey,
    reads: SessionKey,
    /// The session as it was after the client's last turn.
    before: Option<Session>,
    workload: AnyWorkload,
    /// What the client sends beside the commands of its workload.
    is_hostile: bool,
    sends_pieces: bool,
    random: Rng,
    load: Load,
    open: BTreeMap<(SessionKey, Handle), Request>,
    asked: u64,
    /// The number of commands that the client may have issued by now, while there are faults.
    allowed: u64,
    asks_at: Time,
    /// The time that the client waits for an answer.
    pub(super) patience: Duration,
    /// The number of commands that the client has issued since the faults ended; `None` while there are faults.
    last: Option<u64>,
    /// The number of commands that the client issued after the faults had ended, but that the cluster did not execute.
    pub(super) undone: usize,
    pub(super) exchanges: Vec<Exchange>,
}

/// A request that has no outcome yet.
#[derive(Clone, Debug)]
struct Request {
    command: Vec<u8>,
    asked: Time,
    /// The request id, if the client stored it before it sent the request.
    name: Option<RequestId>,
    /// True if the client issued this command after the faults had ended.
    is_last: bool,
}

fn begin(
    net: &Arc<Net>,
    config: &ClusterConfig,
    ActiveRules(rules): ActiveRules,
) -> Result<(Driver, SessionKey, SessionKey), ClientError> {
    let mut driver = Driver::new(Arc::clone(net), config);
    driver.asking = Asking::by(rules);
    let session = driver.new_session()?;
    let reads = driver.new_session()?;
    Ok((driver, session, reads))
}

/// Takes, prolongs, steals, frees or reads one of a few locks, which are keys that expire.
fn lock_command(client: u64, draw: &mut impl FnMut(u64) -> u64) -> Vec<u8> {
    let (key, value) = (format!("lock-{}", draw(3)).into_bytes(), client.to_string().into_bytes());
    match draw(16) {
        0 => KvCommand::Put { key, value }.encode(),
        1 => KvCommand::Delete { key }.encode(),
        2 => {
            KvOperation::encode(&[(); 3].map(|()| lock_operation(key.clone(), value.clone(), draw)))
        }
        _ => KvOperation::encode(&[lock_operation(key, value, draw)]),
    }
    .unwrap_or_default()
}

fn lock_operation(key: Bytes, value: Bytes, draw: &mut impl FnMut(u64) -> u64) -> KvOperation {
    let expire = (draw(8) > 0).then(|| Duration::from_millis(1 << draw(12)));
    let (own, prefix) = (KvCondition::Equal(value.clone()), b"lock-".to_vec());
    match draw(11) {
        0..3 => KvOperation::Set { key, value, condition: KvCondition::Absent, expire },
        3 => KvOperation::Set { key, value, condition: own, expire },
        4 => KvOperation::Set { key, value, condition: KvCondition::Present, expire },
        5 | 6 => KvOperation::Set { key, value, condition: KvCondition::Always, expire },
        7 => KvOperation::Delete { key, condition: own },
        8 => KvOperation::Get(key),
        9 => KvOperation::Expiry(key),
        _ => {
            let after = (draw(2) == 0).then(|| b"0".to_vec());
            KvOperation::List { prefix, after, limit: 2, values: draw(2) == 0 }
        }
    }
}

fn is_batch_read(command: &[u8]) -> bool {
    KvOperation::decode(command).is_some_and(|batch| batch.iter().all(KvOperation::is_read))
}

impl Client {
    pub(super) fn new(
        (number, seed): (u64, u64),
        config: &ClusterConfig,
        &Scenario { load, uses, ref own, .. }: &Scenario,
        (network, holder, rules): (&Network, Holder, ActiveRules),
    ) -> Result<Self, ClientError> {
        let clock = VirtualClock::default();
        let end = End::new(&clock, network, holder);
        end.learn(config.parties());
        // With this fault, clients that start at the same time draw the same numbers.
        let is_weak = network.fault == Some(ShellFault::WeakNames);
        let random = Arc::new(Seeded::new(if is_weak { 0 } else { seed }));
        let environment =
            Environment::new(Arc::new(clock.clone()), random, Arc::new(Disks::default()));
        let net = Arc::new(Net::over(Box::new(end.clone()), config, environment));
        let (driver, session, reads) = begin(&net, config, rules)?;
        let mut random = Rng::with_seed(seed.wrapping_add(1));
        let asks_at = load.rest.mul_f64(random.f64());
        // An intruder also tries requests that take several datagrams.
        let value = if holder == Holder::Writer { load.value } else { load.value.max(4_000) };
        let store = || AnyWorkload::new(StoreWorkload::new(load.keys).with_values_of(value));
        let workload = own.as_ref().map_or_else(store, |own| own.workload.clone());
        Ok(Client {
            number,
            config: config.clone(),
            rules,
            is_rude: matches!(holder, Holder::Reader | Holder::Forger | Holder::Nobody),
            clock,
            end,
            net,
            driver,
            session,
            reads,
            before: None,
            workload,
            is_hostile: own.is_none(),
            sends_pieces: uses.pieces && holder == Holder::Writer,
            random,
            load,
            open: BTreeMap::new(),
            asked: 0,
            allowed: 0,
            asks_at,
            patience: Duration::ZERO,
            last: None,
            undone: 0,
            exchanges: Vec::new(),
        })
    }

    /// Lets the client issue its last commands, because the faults have ended. The argument `patience` is the time
    /// limit for answers.
    pub(super) fn conclude(&mut self, now: Time, patience: Duration) {
        (self.last, self.patience) = (Some(0), patience);
        self.asks_at = now;
    }

    /// Lets the client issue one more of so many parts of its commands.
    pub(super) fn allow(&mut self, parts: u64) {
        self.allowed = self.load.commands.min(self.allowed + self.load.commands.div_ceil(parts));
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty() && self.last.is_some_and(|asked| asked == LAST)
    }

    /// Does everything that is due for the client, and returns the time of the client's next turn. If a datagram
    /// arrives earlier, the client's next turn is earlier too.
    pub(super) fn turn(&mut self, now: Time) -> Result<Option<Time>, ClientError> {
        self.clock.set(now);
        while now >= self.asks_at && self.may_ask() {
            self.ask(now)?;
        }
        loop {
            // The driver sends its reaction to a datagram in the next turn.
            let mut has_news = self.end.has_news();
            self.driver.turn(self.clock.now() + Duration::from_nanos(1))?;
            while let Some((session, handle, name)) = self.driver.next_named() {
                has_news = true;
                let request = self.open.remove(&(session, handle));
                request.map_or(Ok(()), |it| self.resume(Request { name: Some(name), ..it }))?;
            }
            while let Some(ended) = self.driver.next_ended() {
                has_news = true;
                self.settle(ended, now);
            }
            if !has_news {
                break;
            }
        }
        let due = self.driver.deadline().map(|at: Instant| self.clock.until(at));
        let asks = self.may_ask().then_some(self.asks_at);
        Ok(due.into_iter().chain(asks).min().map(|at| at.max(now + Duration::from_nanos(1))))
    }

    pub(super) fn invariants(&mut self) -> Invariants {
        let Some(session) = self.driver.session(self.session) else { return Ok(()) };
        let before = self.before.replace(session.clone());
        session.invariants()?;
        before.map_or(Ok(()), |before| session.follows(&before))
    }

    fn may_ask(&self) -> bool {
        self.open.len() < self.load.at_once
            && match self.last {
                Some(asked) => asked < LAST,
                None => self.asked < self.allowed,
            }
    }

    fn deadline(&self) -> Instant {
        self.clock.now() + self.patience
    }

    fn ask(&mut self, now: Time) -> Result<(), ClientError> {
        if self.last.is_none() && self.random.u64(..ENDS) == 0 {
            self.begin_again(now)?;
        }
        let random = &mut self.random;
        let mut draw = |below: u64| random.u64(..below.max(1));
        let command = match draw(HOSTILE) {
            0 if self.is_hostile && draw(2) == 0 => FALSE_LENGTH.to_vec(),
            0 if self.is_hostile => command_that_panics(self.number << 32 | self.asked),
            1..4 if self.sends_pieces => {
                let words =
                    (0..4_097 + draw(9_000)).map(|at| !(self.number << 48 | self.asked << 24 | at));
                words.flat_map(u64::to_be_bytes).collect()
            }
            1..LOCKING if self.load.locks => lock_command(self.number, &mut draw),
            _ => self.workload.command(self.number, self.asked, &mut draw),
        };
        let (is_named, deadline) = (draw(NAMED) == 0, self.deadline());
        let asked = match is_named {
            true => self.driver.name(deadline)?,
            false
                if self.workload.is_read(&command)
                    || self.is_hostile && is_batch_read(&command) =>
            {
                (
                    self.reads,
                    self.driver.read(
                        self.clock.now(),
                        self.reads,
                        command.clone().into(),
                        deadline,
                    )?,
                )
            }
            false if self.is_rude => {
                let client = ClientId::original(self.random.u64(..).into());
                let request = (RequestId { client, sequence: 0 }, command.clone().into());
                (self.session, self.driver.resume(self.session, request, deadline)?)
            }
            false => {
                let payload = command.clone().into();
                (self.session, self.driver.propose(self.session, payload, deadline)?)
            }
        };
        let is_last = self.last.is_some();
        self.open.insert(asked, Request { command, asked: now, name: None, is_last });
        self.asked += 1;
        self.last = self.last.map(|asked| asked + 1);
        self.rest(now);
        Ok(())
    }

    /// Sends a request again after a restart, if the request's id was stored.
    fn resume(&mut self, request: Request) -> Result<(), ClientError> {
        let Some(name) = request.name else { return Ok(()) };
        let (deadline, payload) = (self.deadline(), request.command.clone().into());
        let handle = self.driver.resume(self.session, (name, payload), deadline)?;
        self.open.insert((self.session, handle), request);
        Ok(())
    }

    /// Ends the client process and starts a new one. The new process resumes the requests whose ids were stored. The
    /// outcomes of requests whose ids were not stored stay unknown.
    fn begin_again(&mut self, now: Time) -> Result<(), ClientError> {
        (self.driver, self.session, self.reads) = begin(&self.net, &self.config, self.rules)?;
        self.before = None;
        for request in std::mem::take(&mut self.open).into_values() {
            match request.name {
                Some(_) => self.resume(request)?,
                None => self.note(request, None, Told::Unknown, now),
            }
        }
        Ok(())
    }

    fn settle(&mut self, EndedRequest { session, settled, .. }: EndedRequest, now: Time) {
        let Some(request) = self.open.remove(&(session, settled.handle)) else { return };
        if let Outcome::Done(done) = &settled.outcome {
            self.workload.on_answer(&done.answer);
        } else if request.is_last {
            self.undone += 1;
        }
        self.note(request, settled.id, settled.outcome.into(), now);
        self.rest(now);
    }

    fn note(&mut self, request: Request, id: Option<RequestId>, told: Told, now: Time) {
        let nanos = |time: Time| time.as_nanos() as u64;
        let Request { command, asked, name, .. } = request;
        let (client, id) = (self.number, id.or(name));
        let (asked, answered) = (nanos(asked), nanos(now));
        self.exchanges.push(Exchange { client, command, asked, answered, id, told });
    }

    /// The requests that still wait for their outcome, as exchanges.
    pub(super) fn unsettled(&self) -> impl Iterator<Item = Exchange> {
        self.open.values().map(|Request { command, asked, name, .. }| Exchange {
            client: self.number,
            command: command.clone(),
            asked: asked.as_nanos() as u64,
            answered: u64::MAX,
            id: *name,
            told: Told::Unknown,
        })
    }

    fn rest(&mut self, now: Time) {
        let rest = if self.last.is_some() { Duration::ZERO } else { self.load.rest };
        self.asks_at = now + rest.mul_f64(self.random.f64());
    }
}
