//! The programs that use a simulated cluster. They run the product's own client code.
//!
//! | file | program |
//! | --- | --- |
//! | [`client`], [`commands`] | clients that write and read, and what they send |
//! | [`application`] | tasks that share one client |
//! | [`forger`] | sends what only members may send |
//! | [`readers`] | the program beside each member, which reads its state |
//! | [`watcher`] | follows the log, as `synod log` does |
//! | [`backups`] | saves one backup after another |
//! | [`administrator`] | adds, removes, replaces, moves and upgrades members |
//! | [`rival`], [`reckless`] | other administrators: one whose change competes with these, and one who must be refused |
//! | [`operator`], [`blocking`] | calls the library's blocking functions, as `synod status` and `synod put` do |

pub mod administrator;
pub mod application;
pub mod backups;
pub mod blocking;
pub mod client;
pub mod commands;
pub mod forger;
pub mod operator;
pub mod readers;
pub mod reckless;
pub mod rival;
pub mod watcher;
pub mod workload;

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use self::administrator::Administrator;
use self::application::Application;
use self::backups::BackupClient;
use self::client::{Client, Pace};
use self::commands::{Commands, Mix};
use self::forger::Forger;
use self::operator::Operator;
use self::readers::Readers;
use self::reckless::Reckless;
use self::watcher::Watcher;
use super::checkers::Checkers;
use super::checkers::progress::Wait;
use super::cluster::Cluster;
use super::cluster::endpoint::Place;
use super::cluster::environment::Time;
use super::cluster::keys::Holder;
use super::cluster::turn::Turn;
use super::failure::{Failure, fail};
use crate::config::ClusterConfig;
use crate::membership::identity::ClusterId;
use crate::model::lab::chaos::verdict::{Exchange, Told};

/// The programs of a run, and what they do.
#[derive(Clone, Debug, Default)]
pub struct Load {
    pub clients: usize,
    pub pace: Pace,
    pub mix: Mix,
    /// The pause of one more client, which writes all the time, so that the progress checker never lacks a request.
    pub probe_pause: Option<Duration>,
    pub surge: Option<Surge>,
    /// True if a client of another cluster has the addresses of this one.
    pub has_stranger: bool,
    /// The key of a client that tries what its key does not allow.
    pub intruder: Option<Holder>,
    pub has_forger: bool,
    /// True if the forger also sends frames that cannot be decoded.
    pub forger_garbles: bool,
    pub has_application: bool,
    /// The maximum pause between two backups; `None` if there are none.
    pub backup_pause: Option<Duration>,
    /// True if the disk for the backups is flaky, until the faults end.
    pub has_flaky_backups: bool,
    pub has_watcher: bool,
    pub has_operator: bool,
    /// True if the administrator lets new members begin as learners, and tells primaries to hand over. There is an
    /// administrator whenever there are spare machines.
    pub has_learners: bool,
    /// The administrator adds a member at the start of this time, and makes no other change before its end.
    pub first_change: Option<Range<Time>>,
    /// True if somebody tries to remove members that the cluster cannot spare.
    pub has_reckless_administrator: bool,
}

/// More clients, which together ask for more than the cluster can do.
#[derive(Clone, Debug)]
pub struct Surge {
    pub clients: usize,
    pub pace: Pace,
    pub mix: Mix,
    /// True if nothing but the load could cause [waste](super::checkers::waste).
    pub is_checked: bool,
}

#[derive(Debug)]
pub struct Clients {
    /// The clients that the cluster must serve.
    pub own: Vec<Client>,
    stranger: Option<Client>,
    intruder: Option<Client>,
    forger: Option<Forger>,
    application: Option<Application>,
    readers: Option<Readers>,
    watcher: Option<Watcher>,
    backups: Option<BackupClient>,
    pub administrator: Option<Administrator>,
    operator: Option<Operator>,
    reckless: Option<Reckless>,
}

impl Clients {
    pub fn new(load: &Load, cluster: &mut Cluster, mut random: Rng) -> Result<Self, Failure> {
        let config = cluster.config.clone();
        let foreign = ClusterConfig { id: ClusterId(config.id.0 ^ 1 << 127), ..config.clone() };
        let mut numbers = 0..;
        let mut client = |config, holder, pace: &Pace, mix: &Mix| {
            let commands = Commands::new(numbers.next().unwrap_or_default(), holder, mix, cluster);
            Client::new(cluster, config, commands, pace.clone(), random.fork())
        };
        let Load { pace, mix, .. } = load;
        let mut own = Vec::new();
        for _ in 0..load.clients {
            own.push(client(&config, Holder::Writer, pace, mix)?);
        }
        if let Some(pause) = load.probe_pause {
            let pace = Pace { pause, ..Pace::PROBE };
            own.push(client(&config, Holder::Writer, &pace, &mix.plain())?);
        }
        if let Some(surge) = &load.surge {
            for _ in 0..surge.clients {
                own.push(client(&config, Holder::Writer, &surge.pace, &surge.mix)?);
            }
        }
        let stranger =
            load.has_stranger.then(|| client(&foreign, Holder::Writer, pace, mix)).transpose()?;
        let intruder =
            load.intruder.map(|holder| client(&config, holder, pace, mix)).transpose()?;
        let operator_number = numbers.start;

        let application = load.has_application.then(|| {
            let commands =
                Commands::new(operator_number + 1, Holder::Writer, &mix.plain(), cluster);
            Application::new(cluster, commands, random.fork())
        });

        let has_spares = cluster.settings.has_spares();
        Ok(Clients {
            own,
            stranger,
            intruder,
            application: application.transpose()?,
            forger: load
                .has_forger
                .then(|| Forger::new(cluster, load.forger_garbles, random.fork())),
            readers: cluster.settings.has_readers.then(|| Readers::new(cluster, random.fork())),
            watcher: load.has_watcher.then(|| Watcher::new(cluster, random.fork())),
            backups: BackupClient::of(load, cluster, &mut random),
            administrator: has_spares
                .then(|| Administrator::new(cluster, load, random.fork()))
                .transpose()?,
            operator: load.has_operator.then(|| {
                let commands =
                    Commands::new(operator_number, Holder::Writer, &mix.plain(), cluster);
                Operator::new(
                    cluster,
                    commands,
                    load.has_stranger.then_some(foreign),
                    random.fork(),
                )
            }),
            reckless: load
                .has_reckless_administrator
                .then(|| Reckless::new(cluster, random.fork())),
        })
    }

    fn all_clients(&mut self) -> impl Iterator<Item = &mut Client> {
        self.own.iter_mut().chain(&mut self.stranger).chain(&mut self.intruder)
    }

    /// Must be called whenever a fault has begun or ended.
    pub fn on_fault(&mut self, cluster: &Cluster) {
        if let Some(reckless) = &mut self.reckless {
            reckless.on_fault(cluster);
        }
    }

    /// Lets the program with a socket at this place do all that is due.
    pub fn take_turn(
        &mut self,
        place: Place,
        cluster: &mut Cluster,
        checkers: &mut Checkers,
    ) -> Result<(), Failure> {
        let client = self.all_clients().find(|client| client.socket.place == place);
        let next = if let Some(client) = client {
            client.take_turn(cluster, checkers)?
        } else if let Some(forger) = self.forger.as_mut().filter(|own| own.socket.place == place) {
            Some(forger.take_turn(cluster, checkers.ledger.end())?)
        } else if let Some(application) =
            self.application.as_mut().filter(|own| own.socket.place == place)
        {
            application.take_turn(cluster, checkers)?
        } else if let Some(readers) = self.readers.as_mut().filter(|own| own.place == place) {
            readers.order(cluster, &checkers.ledger)
        } else if let Some(watcher) = self.watcher.as_mut().filter(|own| own.socket.place == place)
        {
            Some(watcher.take_turn(cluster, checkers)?)
        } else if let Some(backups) = self.backups.as_mut().filter(|own| own.socket.place == place)
        {
            Some(backups.take_turn(cluster, &mut checkers.ledger)?)
        } else if let Some(operator) = self.operator.as_mut().filter(|own| own.place() == place) {
            operator.take_turn(cluster, checkers)?
        } else if let Some(reckless) =
            self.reckless.as_mut().filter(|own| own.socket.place == place)
        {
            Some(reckless.take_turn(cluster)?)
        } else if let Some(admin) =
            self.administrator.as_mut().filter(|own| own.has_rival_at(place))
        {
            admin.take_turn_of_rival()
        } else if let Some(admin) =
            self.administrator.as_mut().filter(|own| own.socket.place == place)
        {
            let next = admin.take_turn(cluster)?;
            if let Some(membership) = admin.last_membership() {
                for client in self.own.iter_mut().chain(&mut self.intruder) {
                    client.replace_useless_file(cluster, membership)?;
                }
            }
            Some(next)
        } else {
            // An answer has come for a tool that has ended.
            None
        };
        cluster.end_client_turn(place, next);
        Ok(())
    }

    /// Must be called after each turn of a role.
    pub fn after_turn_of_role(
        &mut self,
        cluster: &mut Cluster,
        turn: &Turn,
        checkers: &mut Checkers,
    ) -> Result<(), Failure> {
        if let Some(application) = &self.application {
            application.after_turn_of(turn.place, cluster);
        }
        match &mut self.readers {
            Some(readers) => readers.check_views(cluster, turn, &mut checkers.ledger),
            None => Ok(()),
        }
    }

    /// Tells all programs that the faults are over. Each does its job once more, and must succeed.
    pub fn conclude(&mut self, cluster: &mut Cluster) {
        for client in self.all_clients() {
            client.conclude(cluster);
        }
        if let Some(application) = &mut self.application {
            application.conclude();
        }
        if let Some(readers) = &mut self.readers {
            readers.conclude(cluster);
        }
        if let Some(watcher) = &mut self.watcher {
            watcher.conclude(cluster);
        }
        if let Some(backups) = &mut self.backups {
            backups.conclude();
        }
        if let Some(administrator) = &mut self.administrator {
            administrator.conclude();
        }
        if let Some(operator) = &mut self.operator {
            operator.conclude();
        }
    }

    /// Lets each client that has an earlier epoch than this one send another command. Returns false if there is none.
    pub fn update(&mut self, cluster: &mut Cluster, epoch: u32) -> Result<bool, Failure> {
        let mut are_outdated = false;
        for client in &mut self.own {
            are_outdated |= client.update(cluster, epoch)?;
        }
        Ok(are_outdated)
    }

    /// Returns all who wait for the cluster now.
    pub fn waits(&self) -> Vec<Wait<'_>> {
        let mut waits: Vec<Wait<'_>> = self.own.iter().flat_map(Client::waits).collect();
        if let Some(readers) = &self.readers {
            waits.extend(readers.waits());
        }
        waits
    }

    pub fn open_writes(&self) -> usize {
        let of_clients = self.own.iter().chain(&self.intruder).map(Client::open_writes);
        of_clients.chain(self.application.iter().map(Application::open_requests)).sum()
    }

    /// Says what the administrator's change still waits for.
    pub fn change(&self) -> Option<String> {
        Some(format!("a change waits: {}", self.administrator.as_ref()?.waits_for()?))
    }

    /// Describes a request that has no outcome yet, after [`conclude`](Self::conclude).
    pub fn unserved(&self) -> Option<String> {
        let client = self.own.iter().position(|client| !client.is_done())?;
        Some(format!("client {client} has requests without an outcome"))
    }

    /// Describes another job that is not done yet, after [`conclude`](Self::conclude).
    pub fn unfinished(&self, cluster: &Cluster, checkers: &Checkers) -> Option<String> {
        if self.application.as_ref().is_some_and(|application| application.open_requests() > 0) {
            return Some("a shared client has requests without an outcome".to_owned());
        }
        if self.backups.as_ref().is_some_and(|backups| !backups.is_done()) {
            return Some("no backup was saved".to_owned());
        }
        if self.watcher.as_ref().is_some_and(|watcher| watcher.seen < checkers.ledger.end()) {
            return Some("a watcher has not come to the end of the log".to_owned());
        }
        if self.readers.as_ref().is_some_and(|readers| !readers.is_done(cluster)) {
            return Some("a reader has got no view".to_owned());
        }
        self.operator.as_ref()?.waits_for()
    }

    /// Returns how far the watcher has come in the log.
    pub fn watched_until(&self) -> u64 {
        self.watcher.as_ref().map_or(0, |watcher| watcher.seen.0)
    }

    /// Returns the requests of the own clients that have ended.
    pub fn exchanges(&self) -> impl Iterator<Item = &Exchange> {
        self.own.iter().flat_map(|client| &client.exchanges)
    }

    /// Returns all requests whose commands may be in the log. Fails if any other request is done.
    pub fn permitted_exchanges(&self) -> Result<Vec<Exchange>, Failure> {
        let of_operator = self.operator.iter().flat_map(|operator| &operator.exchanges);
        let of_application = self.application.iter().flat_map(|application| &application.exchanges);
        let mut permitted: Vec<Exchange> =
            self.exchanges().chain(of_operator).chain(of_application).cloned().collect();
        let mut forbidden = Vec::new();
        if let Some(stranger) = &self.stranger {
            forbidden.extend(stranger.exchanges.iter().cloned());
        }
        if let Some(intruder) = &self.intruder {
            // The run does not wait for an intruder.
            for exchange in intruder.exchanges.iter().cloned().chain(intruder.open_exchanges()) {
                let is_permitted = intruder.commands.key_permits(&exchange);
                if is_permitted { &mut permitted } else { &mut forbidden }.push(exchange);
            }
        }
        if let Some(done) = forbidden.iter().find(|exchange| matches!(exchange.told, Told::Done(_)))
        {
            fail!("a client that has no access was told {:?}", done.told);
        }
        Ok(permitted)
    }
}
