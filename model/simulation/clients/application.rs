//! A program whose tasks share one [`SharedClient`], as the gateway and synod-etcd do.
//!
//! Each request must end within its timeout. Some are asked for again, by two tasks at once, and all outcomes must agree.
//! No command may be sent under a second name, because the leaders would apply both.
//!
//! Some commands are conditional on the term of some leader's log, which may be over.
//!
//! In half of the runs the program is that of a member, and reaches its leader [in memory](crate::net::local).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crossbeam_channel::bounded;
use fastrand::Rng;
use synod_paxos::payload::Payload;
use synod_paxos::{Message, Outcome, RequestId, Term};

use super::blocking::{Call, Progress};
use super::commands::Commands;
use crate::client::net::Net;
use crate::client::{Pending, SharedClient};
use crate::membership::party::RoleKind;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::checkers::Checkers;
use crate::model::simulation::checkers::refusals::Refused;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::{micros, millis, one_in};

#[derive(Debug)]
pub struct Application {
    /// It must be dropped before `thread`, which waits until nobody uses the socket.
    client: SharedClient,
    /// The client's own thread.
    thread: Call<()>,
    pub(super) socket: Socket,
    /// The leader in the program's process, if there is one.
    own_leader: Option<Place>,
    commands: Commands,
    random: Rng,
    tasks: Vec<Task>,
    uses: BTreeMap<Vec<u8>, Uses>,
    /// The time of the next request; `None` once the faults have ended.
    asks_at: Option<Time>,
    pub(super) exchanges: Vec<Exchange>,
}

/// How often the tasks have asked for one command, and the names under which the client has sent it.
#[derive(Debug, Default)]
struct Uses {
    requests: usize,
    names: BTreeSet<RequestId>,
}

/// Waits for an outcome.
#[derive(Debug)]
struct Task {
    pending: Pending,
    /// The index of the request's exchange.
    exchange: usize,
    deadline: Time,
    /// False for a conditional request, and for one that is a repeat itself.
    may_repeat: bool,
}

impl Application {
    pub(super) fn new(
        cluster: &mut Cluster,
        commands: Commands,
        mut random: Rng,
    ) -> Result<Self, Failure> {
        let config = cluster.config.clone();
        let socket = cluster.connect(Holder::Writer);
        socket.endpoint.learn(config.parties());
        let (started, client) = bounded(1);
        let leaders = cluster.listed_roles().filter(|role| role.kind == RoleKind::Leader);
        let places: Vec<Place> = leaders.map(|role| role.place).collect();
        let own_leader = if random.bool() { random.choice(places) } else { None };
        let local_link = own_leader.map(|place| Arc::clone(&cluster.role_at(place).local_link));
        if let Some(leader) = own_leader {
            cluster.embed_client(socket.place, leader);
        }
        let connect = move |net: Net| {
            let net = match local_link {
                Some(local_link) => net.with_local_link(&local_link)?,
                None => net,
            };
            SharedClient::over(Arc::new(net), &config)
        };
        let start = move |net| drop(started.send(connect(net)));
        let mut thread = Call::new(&socket, &cluster.config, start).map_err(Failure::new)?;
        thread.resume()?;
        Ok(Application {
            client: client.recv().map_err(Failure::new)?.map_err(Failure::new)?,
            thread,
            socket,
            own_leader,
            commands,
            random,
            tasks: Vec::new(),
            uses: BTreeMap::new(),
            asks_at: Some(Time::ZERO),
            exchanges: Vec::new(),
        })
    }

    pub(super) fn conclude(&mut self) {
        self.asks_at = None;
    }

    pub(super) fn open_requests(&self) -> usize {
        self.tasks.len()
    }

    /// Lets the program look for answers in memory, after a turn of the role at this place.
    pub(super) fn after_turn_of(&self, place: Place, cluster: &mut Cluster) {
        if self.own_leader == Some(place) && !self.tasks.is_empty() {
            cluster.wake_client(self.socket.place, cluster.now());
        }
    }

    /// Does everything that is due, and returns the time of the next turn.
    pub(super) fn take_turn(
        &mut self,
        cluster: &mut Cluster,
        checkers: &Checkers,
    ) -> Result<Option<Time>, Failure> {
        let now = cluster.now();
        if self.asks_at.is_some_and(|at| at <= now) {
            for _ in 0..self.random.usize(1..=3) {
                let terms: Vec<Term> =
                    cluster.leaders().filter_map(|leader| leader.executor().term()).collect();
                let term =
                    if one_in(&mut self.random, 4) { self.random.choice(terms) } else { None };
                self.ask(term, now)?;
            }
            self.asks_at = Some(now + millis(&mut self.random, 20, 2_000));
        }
        let Progress::Waits(until) = self.thread.resume()? else {
            fail!("the thread of a shared client has ended");
        };
        self.check_names()?;
        let mut has_repeated = false;
        for mut task in std::mem::take(&mut self.tasks) {
            match Pin::new(&mut task.pending).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(outcome) => {
                    self.check_refusal(&task, &outcome, cluster, checkers)?;
                    has_repeated |= self.settle(&task, outcome, now)?;
                }
                Poll::Pending if now < task.deadline => self.tasks.push(task),
                Poll::Pending => fail!("a request of a shared client outlasts its timeout"),
            }
        }
        let deadlines = self.tasks.iter().map(|task| task.deadline);
        let next = if has_repeated { now } else { until };
        Ok(deadlines.chain(self.asks_at).chain([next]).min())
    }

    fn check_names(&mut self) -> Result<(), Failure> {
        for message in self.socket.endpoint.sent_messages() {
            if let Message::Request(command) = message
                && !command.id.is_read()
                && let Some(payload) = Payload::decode(&command.payload).command()
            {
                let uses = self.uses.entry(payload.to_vec()).or_default();
                uses.names.insert(command.id);
                if uses.names.len() > uses.requests {
                    fail!("a shared client sends {command}, for which no task has asked");
                }
            }
        }
        Ok(())
    }

    fn ask(&mut self, term: Option<Term>, now: Time) -> Result<(), Failure> {
        let command = self.commands.next(&mut self.random);
        self.uses.entry(command.clone()).or_default().requests += 1;
        let timeout = micros(&mut self.random, 500, 3_000_000);
        let pending = if self.commands.is_read(&command) {
            self.client.read(&command, timeout)
        } else if let Some(term) = term {
            self.client.submit_in(term, &command, timeout)
        } else {
            self.client.submit(&command, timeout)
        };
        self.tasks.push(Task {
            pending: pending.map_err(Failure::new)?,
            exchange: self.exchanges.len(),
            deadline: now + timeout,
            may_repeat: term.is_none(),
        });
        self.exchanges.push(Exchange {
            client: self.commands.client,
            command,
            asked: now.as_nanos() as u64,
            answered: u64::MAX,
            id: None,
            told: Told::Unknown,
        });
        Ok(())
    }

    /// Checks the reason if a task is told that the store is full.
    fn check_refusal(
        &self,
        task: &Task,
        outcome: &Outcome,
        cluster: &Cluster,
        checkers: &Checkers,
    ) -> Result<(), Failure> {
        let full = task.pending.store_full();
        if full.is_none() {
            return Ok(());
        }
        let command = &self.exchanges[task.exchange].command;
        let refused = Refused { command, id: task.pending.request(), outcome, full };
        checkers.refusals.check(cluster, &checkers.ledger, &refused, self.commands.holder)
    }

    /// Notes the outcome of a task. Returns true if its request is asked for again.
    fn settle(&mut self, task: &Task, outcome: Outcome, now: Time) -> Result<bool, Failure> {
        let exchange = &mut self.exchanges[task.exchange];
        exchange.id = exchange.id.or(task.pending.request());
        match (&exchange.told, Told::from(outcome)) {
            (Told::Unknown, told) => {
                exchange.told = told;
                exchange.answered = now.as_nanos() as u64;
            }
            (_, Told::Unknown) | (Told::Rejected, Told::Rejected) => {}
            (Told::Done(first), Told::Done(second))
                if first.instance == second.instance
                    && first.answer.agrees_with(&second.answer) => {}
            (first, second) => {
                fail!("a request gets {first:?}, and {second:?} when it is repeated")
            }
        }

        let Some(id) = exchange.id.filter(|id| !id.is_read()) else { return Ok(false) };
        if !task.may_repeat || exchange.told == Told::Rejected || !one_in(&mut self.random, 3) {
            return Ok(false);
        }
        for _ in 0..2 {
            let timeout = micros(&mut self.random, 500, 3_000_000);
            let pending =
                self.client.ask_again(id, &exchange.command, timeout).map_err(Failure::new)?;
            let deadline = now + timeout;
            self.tasks.push(Task { pending, exchange: task.exchange, deadline, may_repeat: false });
        }
        Ok(true)
    }
}
