//! Measures the processor time that members and clients need for each command, not counting the operating system.
//!
//! A whole cluster and its clients run in one thread and in virtual time, with an in-memory network, so the same
//! commands always execute the same instructions. The measurement injects no faults and checks no properties.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use serde::Serialize;
use synod_machine::Machine;
use synod_machine::kv::TooLong;
use synod_paxos::Node;
use thiserror::Error;

use super::cluster::endpoint::{Endpoint, Place, Sent, Topology, address};
use super::cluster::environment::{Seeded, VirtualClock};
use super::cluster::keys::Holder;
use crate::client::driver::ClientError;
use crate::client::net::{Link, Net as ClientNet};
use crate::config::{ClusterConfig, ConfigError};
use crate::env::folder::SystemFiles;
use crate::env::{Clock, Environment};
use crate::host::Host;
use crate::host::error::HostError;
use crate::host::prepared::Prepared;
use crate::load::{KEYS, LoadGenerator, puts};
use crate::member::{Installation, MemberError, PreparedRole};
use crate::membership::party::Party;
use crate::model::lab::bench::Datagrams;
use crate::net::pump::{Queue, Received, Turn};
use crate::net::quic::Ways;
use crate::storage::journal::disk::DiskJournal;
use crate::wire::datagram::Datagram;

#[derive(Clone, Copy, Debug)]
pub struct Commands {
    pub members: u16,
    /// The number of clients, each with one command in flight at a time.
    pub clients: usize,
    pub count: u64,
    /// The size of each value, in bytes.
    pub value: usize,
    pub datagrams: Datagrams,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Cost {
    pub puts: u64,
    /// The processor time of all members together, in microseconds per put.
    pub members_us: f64,
    pub clients_us: f64,
    /// The number of datagrams per put.
    pub datagrams: f64,
}

#[derive(Debug, Error)]
pub enum CostError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Host(#[from] HostError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error(transparent)]
    System(#[from] io::Error),
}

/// The virtual time that a turn takes.
const TURN: Duration = Duration::from_micros(10);

/// The time limit for an answer, in virtual time.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The capacity of a role's queue, in datagrams.
const QUEUE: usize = 1 << 20;

struct Role {
    host: Host<Node, Endpoint, DiskJournal>,
    end: Endpoint,
    inbox: Queue,
    /// The place of the member's other role.
    neighbour: Place,
    /// The host's deadline, which changes only in its turns.
    deadline: Option<Instant>,
}

/// A whole cluster that runs in one thread.
struct Cluster {
    clock: VirtualClock,
    /// The roles of all members, indexed by place. All clients together have one place, which follows the places of the
    /// roles.
    roles: Vec<Role>,
    /// Datagrams that the clients have not received yet.
    answers: VecDeque<Datagram>,
    /// A buffer for the datagrams of a turn.
    batch: Vec<Datagram>,
    datagrams: u64,
    /// The real time that the members have needed so far.
    worked: Duration,
}

impl Cluster {
    fn new(
        config: &ClusterConfig,
        folder: &Path,
        clock: &VirtualClock,
        net: &Topology,
    ) -> Result<Self, CostError> {
        let mut roles: BTreeMap<Place, Role> = BTreeMap::new();
        for (number, member) in (1..).zip(&config.members) {
            let environment = environment(clock, number);
            let installation = Installation::new(config, folder, &member.name, &environment)?;
            installation.create_journals()?;
            let prepare = |(kind, _)| {
                installation
                    .prepare(kind, &Machine::Kv.start(), &BTreeSet::new())
                    .map_err(MemberError::from)
            };
            let mut prepared = installation.roles().map(prepare).collect::<Result<Vec<_>, _>>()?;
            Prepared::together(prepared.iter_mut().map(|it| &mut it.role).collect());
            let places: Vec<Place> = prepared
                .iter()
                .filter_map(|it| net.places.get(&it.role.me.party()).copied())
                .collect();
            for (PreparedRole { role: prepared, .. }, (place, neighbour)) in
                prepared.into_iter().zip(places.iter().zip(places.iter().rev()))
            {
                let end = Endpoint::new(clock, net, Holder::Member);
                let host = Host::start(prepared, end.clone(), Arc::default(), environment.clone())
                    .map_err(HostError::from)?;
                let (inbox, deadline) = (Queue::new(QUEUE), host.deadline());
                roles.insert(*place, Role { host, end, inbox, neighbour: *neighbour, deadline });
            }
        }
        let roles = roles.into_values().collect();
        let (answers, datagrams, worked) = (VecDeque::new(), 0, Duration::ZERO);
        let clock = clock.clone();
        Ok(Cluster { clock, roles, answers, batch: Vec::new(), datagrams, worked })
    }

    fn so_far(&self) -> (Duration, u64) {
        (self.worked, self.datagrams)
    }

    /// Runs the turns of the roles until an answer for the clients arrives, or until the time `until`.
    fn go_on(&mut self, until: Instant) -> Result<Option<Datagram>, HostError> {
        let (mut now, began) = (self.clock.now(), Instant::now());
        while self.answers.is_empty() && now < until {
            let is_due =
                |role: &Role| role.inbox.len() > 0 || role.deadline.is_some_and(|at| at <= now);
            let mut has_turned = false;
            for place in 0..self.roles.len() {
                if self.roles.get(place).is_some_and(is_due) {
                    self.turn(place)?;
                    has_turned = true;
                }
            }
            if !has_turned {
                let next =
                    self.roles.iter().filter_map(|role| role.deadline).fold(until, Instant::min);
                self.clock.pass(next - now);
            }
            now = self.clock.now();
        }
        self.worked += began.elapsed();
        Ok(self.answers.pop_front())
    }

    fn turn(&mut self, place: Place) -> Result<(), HostError> {
        let Some(role) = self.roles.get_mut(place) else { return Ok(()) };
        role.inbox.fill(&mut self.batch);
        role.host.turn(&mut self.batch)?;
        role.host.take_local(&mut self.batch);
        role.deadline = role.host.deadline();
        let (sent, neighbour) = (role.end.take_sent(), role.neighbour);
        if let Some(neighbour) = self.roles.get_mut(neighbour) {
            self.batch.drain(..).for_each(|frame| _ = neighbour.inbox.push(frame));
        }
        self.clock.pass(TURN);
        self.carry(place, sent);
        Ok(())
    }

    fn carry(&mut self, from: Place, sent: Vec<Sent>) {
        self.datagrams += sent.len() as u64;
        for Sent { to, bytes, .. } in sent {
            let datagram = Datagram::new(address(from).into(), bytes);
            match self.roles.get_mut(to) {
                Some(role) => _ = role.inbox.push(datagram),
                None => self.answers.push_back(datagram),
            }
        }
    }
}

/// The link from the clients to the cluster. While a client waits for an answer, the client's thread runs the members.
#[derive(Clone)]
struct ClientLink(Arc<Mutex<Cluster>>, Endpoint);

impl fmt::Debug for ClientLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientLink")
    }
}

impl ClientLink {
    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Link for ClientLink {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        self.1.send(to, frame)?;
        let mut cluster = self.cluster();
        let place = cluster.roles.len();
        cluster.carry(place, self.1.take_sent());
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let answer = self.cluster().go_on(until).map_err(io::Error::other)?;
        let Some(Datagram { from, bytes, .. }) = answer else { return Ok(Received::Nothing) };
        let room = buffer.get_mut(..bytes.len()).ok_or(io::ErrorKind::InvalidData)?;
        room.copy_from_slice(&bytes);
        Ok(Received::one(bytes.len(), from))
    }

    fn addresses(&self, of: Party) -> Ways {
        self.1.addresses(of)
    }
}

fn environment(clock: &VirtualClock, seed: u64) -> Environment {
    let (clock, random) = (Arc::new(clock.clone()), Arc::new(Seeded::new(seed)));
    Environment::new(clock, random, Arc::new(SystemFiles))
}

/// Measures the cost of the given commands, after a warm-up with a tenth as many commands. The members' journals are
/// created in `folder`.
pub fn measure(commands: &Commands, folder: &Path) -> Result<Cost, CostError> {
    let &Commands { members, clients, count, value, datagrams } = commands;
    let config: ClusterConfig =
        datagrams.in_file(&ClusterConfig::sample("cost", members, 7101)?).parse()?;
    let clock = VirtualClock::default();
    let net = Topology::new(&config);
    let cluster = Arc::new(Mutex::new(Cluster::new(&config, folder, &clock, &net)?));
    let link = ClientLink(cluster, Endpoint::new(&clock, &net, Holder::Writer));
    let net = ClientNet::over(Box::new(link.clone()), &config, environment(&clock, 0));
    let mut clients = LoadGenerator::over(Arc::new(net), &config, clients)?;
    let mut ask = |numbers: Range<u64>| -> Result<Cost, CostError> {
        let puts = puts(numbers, KEYS, value)?;
        let (began, (worked, datagrams)) = (Instant::now(), link.cluster().so_far());
        let puts = clients.run(puts, TIMEOUT, |_| {})?.done;
        let (took, (worked_now, datagrams_now)) = (began.elapsed(), link.cluster().so_far());
        let (worked, each) = (worked_now - worked, 1.0 / puts.max(1) as f64);
        Ok(Cost {
            puts,
            members_us: worked.as_secs_f64() * 1e6 * each,
            clients_us: took.saturating_sub(worked).as_secs_f64() * 1e6 * each,
            datagrams: (datagrams_now - datagrams) as f64 * each,
        })
    };
    let warm_up = count / 10;
    ask(0..warm_up)?;
    ask(warm_up..warm_up + count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lab::cleanup::Scratch;

    #[test]
    fn all_that_is_asked_for_is_answered() {
        let folder = Scratch::new(&std::env::temp_dir(), "cost").unwrap();
        let commands =
            Commands { members: 3, clients: 8, count: 200, value: 64, datagrams: Datagrams::USUAL };
        let cost = measure(&commands, folder.path()).unwrap();
        assert_eq!(cost.puts, 200);
        // Each put needs a request, an answer, proposals and votes, but eight clients share each datagram.
        assert!((0.5..0.8).contains(&cost.datagrams), "{cost:?}");
    }
}
