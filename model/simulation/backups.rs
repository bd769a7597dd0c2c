//! A simulated client that saves one backup after another, with the product's own code.
//!
//! A backup must contain all that any leader had learned when the backup began, and so every acknowledged write. Only
//! the judge knows how much that is: the client has to ask the cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;

use super::disk::Disk;
use super::environment::{Disks, Seeded, VirtualClock};
use super::keys::Holder;
use super::ledger::{Claim, Ledger};
use super::network::{End, Net as Network};
use super::scenario::{Scenario, Time};
use crate::client::backup::{Download, answer, ask};
use crate::client::census::Census;
use crate::client::net::{Inbox, Net};
use crate::client::status_client::StatusError;
use crate::config::ClusterConfig;
use crate::env::folder::Folder;
use crate::env::{Clock, Environment};
use crate::membership::party::Party;
use crate::paxos::{AnyStateMachine, Instance};
use crate::storage::snapshots::{SnapshotFile, Transfer};

/// The time without progress after which the client gives up a backup.
const WITHIN: Duration = Duration::from_secs(5);
/// The maximum pause between two backups, and the same in a duel.
const REST: [Duration; 2] = [Duration::from_secs(2), Duration::from_millis(100)];
/// The maximum time for which a leader may tell the client to wait. A leader may have to wait until it counts two
/// earlier backups as abandoned.
const LONGEST: Duration = Duration::from_secs(10);

const NAME: &str = "backup";

#[derive(Debug)]
pub(super) struct BackupClient {
    clock: VirtualClock,
    pub(super) end: End,
    /// The client's file, which the administrator keeps up to date.
    pub(super) config: ClusterConfig,
    machine: AnyStateMachine,
    net: Net,
    inbox: Inbox,
    random: Rng,
    asking: Option<Asking>,
    current: Option<Current>,
    begins_at: Time,
    rest: Duration,
    /// The number of complete backups since the faults ended; `None` while there are faults.
    last: Option<u64>,
}

/// A backup that waits for a confirmed read.
#[derive(Debug)]
struct Asking {
    census: Census,
    /// The epoch of the file with which the client asks.
    file: u32,
    /// The backup must contain all instances before this one.
    known: Instance,
}

#[derive(Debug)]
struct Current {
    leader: Party,
    download: Download,
    disk: Disk,
    /// The backup must contain all instances before this one.
    known: Instance,
    /// The time at which the leader first told the client to wait.
    waits_since: Option<Time>,
}

impl BackupClient {
    pub(super) fn new(
        seed: u64,
        config: &ClusterConfig,
        network: &Network,
        machine: AnyStateMachine,
    ) -> Self {
        let clock = VirtualClock::default();
        let end = End::new(&clock, network, Holder::Reader);
        let random = Arc::new(Seeded::new(seed));
        let environment =
            Environment::new(Arc::new(clock.clone()), random, Arc::new(Disks::default()));
        BackupClient {
            clock,
            net: Net::over(Box::new(end.clone()), config, environment),
            config: config.clone(),
            end,
            inbox: Inbox::default(),
            machine,
            random: Rng::with_seed(seed),
            asking: None,
            current: None,
            begins_at: Time::ZERO,
            rest: if Scenario::is_duel(seed) { REST[1] } else { REST[0] },
            last: None,
        }
    }

    /// Tells the client that the faults have ended. From now on, backups must succeed.
    pub(super) fn conclude(&mut self) {
        self.last = Some(0);
    }

    pub(super) fn is_done(&self) -> bool {
        self.last.is_some_and(|last| last > 0)
    }

    /// Does everything that is due, and returns the time of the next turn. A new backup must contain all of the ledger.
    /// Returns an error if a leader or a backup is faulty.
    pub(super) fn turn(&mut self, now: Time, ledger: &mut Ledger) -> Result<Time, String> {
        self.clock.set(now);
        let at = self.clock.now();
        if self.current.is_none()
            && now >= self.begins_at
            && let Some(next) = self.confirm(ledger.end()).map_err(|error| error.to_string())?
        {
            return Ok(next.max(now + Duration::from_nanos(1)));
        }
        while self.end.has_news() {
            let frame = self.net.receive_once(&mut self.inbox, at + Duration::from_nanos(1));
            let frame = frame.map_err(|error| error.to_string())?;
            let Some(current) = &mut self.current else { continue };
            let Some(answer) = frame.and_then(|it| answer(&self.net, current.leader, &it)) else {
                continue;
            };
            current.check_wait(&answer, now)?;
            if current.download.hear(answer, at).is_err() {
                self.rest(now);
            }
        }
        if let Some(current) = self.current.take_if(|it| it.download.is_whole()) {
            ledger.claim(current.check(&self.machine)?);
            self.last = self.last.map(|last| last + 1);
            self.rest(now);
        }
        let Some(Current { leader, download, .. }) = &mut self.current else {
            return Ok(self.begins_at);
        };
        match download.next_question(at) {
            Ok(question) => {
                let sent = question.map_or(Ok(()), |it| ask(&self.net, *leader, &it));
                sent.map_err(|error| error.to_string())?;
                Ok(self.clock.until(download.due()).max(now + Duration::from_nanos(1)))
            }
            Err(_) => {
                self.rest(now);
                Ok(self.begins_at)
            }
        }
    }

    /// Begins the download once a read is confirmed. Until then, returns the time of the next turn.
    fn confirm(&mut self, known: Instance) -> Result<Option<Time>, StatusError> {
        let Asking { mut census, known, file } = match self
            .asking
            .take()
            .filter(|it| it.file == self.config.epoch())
        {
            Some(asking) => asking,
            None => {
                let (end, environment) = (self.end.clone(), self.net.environment().clone());
                let net = Net::over(Box::new(end), &self.config, environment);
                Asking { census: Census::new(&self.config, net)?, known, file: self.config.epoch() }
            }
        };
        census.greet(&[])?;
        while self.end.has_news() {
            census.listen()?;
            // News of other members make the next round due, and a census does not listen beyond that.
            census.greet(&[])?;
        }
        if let Some(confirmed) = census.confirmed() {
            // The census has put its own addresses into the book of the shared socket.
            let config = self.config.at(&census.membership);
            self.end.learn(config.parties());
            self.begin(&config, confirmed.until, known)?;
            return Ok(None);
        }
        let next = self.clock.until(census.sends_at);
        self.asking = Some(Asking { census, known, file });
        Ok(Some(next))
    }

    fn begin(
        &mut self,
        config: &ClusterConfig,
        below: Instance,
        known: Instance,
    ) -> std::io::Result<()> {
        let leaders =
            config.parties().map(|(it, _)| it).filter(|it| matches!(it, Party::Leader(_)));
        let Some(leader) = self.random.choice(leaders.collect::<Vec<_>>()) else { return Ok(()) };
        let mut disk = Disk::default();
        let file = (Path::new(NAME), disk.make(NAME)?);
        let download = Download::new(("the leader", below), file, (WITHIN, self.clock.now()));
        self.current = Some(Current { leader, download, disk, known, waits_since: None });
        Ok(())
    }

    fn rest(&mut self, now: Time) {
        self.current = None;
        self.begins_at = now + self.rest.mul_f64(self.random.f64()) + Duration::from_millis(1);
    }
}

impl Current {
    /// Checks that the leader does not put the client off for ever.
    fn check_wait(&mut self, answer: &Transfer, now: Time) -> Result<(), String> {
        match answer {
            Transfer::Soon if now > *self.waits_since.get_or_insert(now) + LONGEST => {
                Err(format!("{} promises a backup for ever", self.leader))
            }
            Transfer::Soon => Ok(()),
            _ => {
                self.waits_since = None;
                Ok(())
            }
        }
    }

    fn check(self, machine: &AnyStateMachine) -> Result<Claim, String> {
        self.download.finish().map_err(|error| error.to_string())?;
        let file = SnapshotFile::open(Box::new(self.disk), NAME);
        let file = file.map_err(|error| format!("a backup is not sound: {error}"))?;
        let machine = file.machine(machine).map_err(|error| error.to_string())?;
        match file.until() >= self.known {
            true => Ok(Claim {
                by: "a backup".to_owned(),
                until: file.until(),
                applied: Some(file.applied()),
                machine,
            }),
            false => Err(format!("a backup ends at {}, before {}", file.until(), self.known)),
        }
    }
}
