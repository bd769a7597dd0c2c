//! A simulated client that saves one backup after another, with the product's own code.
//!
//! A backup must contain all that any leader had learned when the backup began, and so every acknowledged write. Only
//! the ledger knows how much that is: the client has to ask the cluster.

use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use synod_paxos::{AnyStateMachine, Instance};

use super::Load;
use crate::client::backup::{Download, answer, ask};
use crate::client::census::Census;
use crate::client::net::{Inbox, Net};
use crate::config::ClusterConfig;
use crate::env::Clock;
use crate::env::folder::Folder;
use crate::membership::party::Party;
use crate::model::simulation::checkers::ledger::{Claim, Ledger};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::disk::{Call, Disk, Flakiness};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::{one_of, up_to};
use crate::storage::snapshots::{SnapshotFile, Transfer};

/// The time without progress after which the client gives up a backup.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum time for which a leader may tell the client to wait. A leader may have to wait until it counts two
/// earlier backups as abandoned.
const MAX_WAIT: Duration = Duration::from_secs(10);

const NAME: &str = "backup";

#[derive(Debug)]
pub struct BackupClient {
    pub(super) socket: Socket,
    net: Net,
    inbox: Inbox,
    random: Rng,
    asking: Option<Asking>,
    current: Option<Current>,
    begins_at: Time,
    /// The maximum pause between two backups.
    pause: Duration,
    has_flaky_disk: bool,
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
    /// Returns `None` if this load has no backups.
    pub(super) fn of(load: &Load, cluster: &mut Cluster, random: &mut Rng) -> Option<Self> {
        let pause = load.backup_pause?;
        let socket = cluster.connect(Holder::Reader);
        Some(BackupClient {
            net: socket.net(&cluster.config),
            socket,
            inbox: Inbox::default(),
            random: random.fork(),
            asking: None,
            current: None,
            begins_at: Time::ZERO,
            pause,
            has_flaky_disk: load.has_flaky_backups,
            last: None,
        })
    }

    /// Tells the client that the faults have ended. From now on, a backup must succeed.
    pub(super) fn conclude(&mut self) {
        self.last = Some(0);
        self.has_flaky_disk = false;
    }

    pub(super) fn is_done(&self) -> bool {
        self.last.is_some_and(|last| last > 0)
    }

    /// Does everything that is due, and returns the time of the next turn.
    pub(super) fn take_turn(
        &mut self,
        cluster: &Cluster,
        ledger: &mut Ledger,
    ) -> Result<Time, Failure> {
        let now = cluster.now();
        let instant = self.socket.clock.now();
        if self.current.is_none()
            && now >= self.begins_at
            && let Some(next) = self.confirm(&cluster.current_config, ledger.end())?
        {
            return Ok(next);
        }
        while self.socket.endpoint.has_news() {
            let frame = self.net.receive_once(&mut self.inbox, instant + Duration::from_nanos(1));
            if let Some(frame) = frame.map_err(Failure::new)?
                && let Some(current) = &mut self.current
                && let Some(answer) = answer(&self.net, current.leader, &frame)
            {
                current.check_wait(&answer, now)?;
                if current.download.hear(answer, instant).is_err() {
                    self.rest(now);
                }
            }
        }
        if let Some(current) = self.current.take_if(|current| current.download.is_whole()) {
            if let Some(claim) = current.finish(&cluster.new_state_machine())? {
                ledger.claim(claim);
                self.last = self.last.map(|last| last + 1);
            }
            self.rest(now);
        }
        let Some(Current { leader, download, .. }) = &mut self.current else {
            return Ok(self.begins_at);
        };
        let Ok(question) = download.next_question(instant) else {
            self.rest(now);
            return Ok(self.begins_at);
        };
        if let Some(question) = question {
            ask(&self.net, *leader, &question).map_err(Failure::new)?;
        }
        Ok(self.socket.clock.until(download.due()))
    }

    /// Begins the download once a read is confirmed. Until then, returns the time of the next turn.
    fn confirm(
        &mut self,
        config: &ClusterConfig,
        known: Instance,
    ) -> Result<Option<Time>, Failure> {
        let file = config.epoch();
        let mut asking = match self.asking.take() {
            Some(asking) if asking.file == file => asking,
            _ => Asking {
                census: Census::new(config, self.socket.net(config)).map_err(Failure::new)?,
                known,
                file,
            },
        };
        let census = &mut asking.census;
        census.greet(&[]).map_err(Failure::new)?;
        while self.socket.endpoint.has_news() {
            census.listen().map_err(Failure::new)?;
            // News of other members make the next round due, and a census does not listen beyond that.
            census.greet(&[]).map_err(Failure::new)?;
        }
        if let Some(confirmed) = census.confirmed() {
            if confirmed.until < asking.known {
                fail!(
                    "the end of the log is confirmed at {}, before {}",
                    confirmed.until,
                    asking.known
                );
            }
            // The census has put its own addresses into the book of the shared socket.
            let config = config.at(&census.membership);
            self.socket.endpoint.learn(config.parties());
            self.begin(&config, confirmed.until, asking.known).map_err(Failure::new)?;
            return Ok(None);
        }
        let next = self.socket.clock.until(census.sends_at);
        self.asking = Some(asking);
        Ok(Some(next))
    }

    fn begin(
        &mut self,
        config: &ClusterConfig,
        below: Instance,
        known: Instance,
    ) -> std::io::Result<()> {
        let parties = config.parties().map(|(party, _)| party);
        let leaders: Vec<Party> =
            parties.filter(|party| matches!(party, Party::Leader(_))).collect();
        let Some(leader) = self.random.choice(leaders) else { return Ok(()) };
        let mut disk = Disk::default();
        let file = (Path::new(NAME), disk.make(NAME)?);
        if self.has_flaky_disk {
            // A client only writes a backup, and syncs it once.
            let only = Some(one_of(&mut self.random, &[Call::Write, Call::Sync, Call::Sync]));
            let flakiness = Flakiness { only, percent: 50, spares_journal: false };
            disk.set_flakiness(Some((flakiness, self.random.fork())));
        }
        let download =
            Download::new(("the leader", below), file, (TIMEOUT, self.socket.clock.now()));
        self.current = Some(Current { leader, download, disk, known, waits_since: None });
        Ok(())
    }

    fn rest(&mut self, now: Time) {
        self.current = None;
        self.begins_at = now + up_to(&mut self.random, self.pause) + Duration::from_millis(1);
    }
}

impl Current {
    /// Checks that the leader does not put the client off for ever.
    fn check_wait(&mut self, answer: &Transfer, now: Time) -> Result<(), Failure> {
        if !matches!(answer, Transfer::Soon) {
            self.waits_since = None;
        } else if now > *self.waits_since.get_or_insert(now) + MAX_WAIT {
            fail!("{} promises a backup for ever", self.leader);
        }
        Ok(())
    }

    /// Saves the backup, and checks what a power cut leaves of it. Returns `None` if the client reports an error of its
    /// flaky disk.
    fn finish(mut self, machine: &AnyStateMachine) -> Result<Option<Claim>, Failure> {
        match self.download.finish() {
            Err(_) if self.disk.has_flaked() => return Ok(None),
            finished => finished.map_err(Failure::new)?,
        }
        // The download syncs only the file, and leaves its name to the caller.
        self.disk.set_flakiness(None);
        self.disk.sync().map_err(Failure::new)?;
        let file = SnapshotFile::open(Box::new(self.disk.cut_power(|_| false)), NAME)
            .map_err(|error| Failure::new(format!("a backup is not sound: {error}")))?;
        if file.until() < self.known {
            fail!("a backup ends at {}, before {}", file.until(), self.known);
        }
        Ok(Some(Claim {
            by: "a backup".to_owned(),
            until: file.until(),
            applied: Some(file.applied()),
            machine: file.machine(machine).map_err(Failure::new)?,
        }))
    }
}
