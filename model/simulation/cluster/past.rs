//! The commands from before a run. They are in the votes of the acceptors, as after a restart of the whole cluster, or in
//! a backup with which the cluster begins.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use synod_machine::kv::KvCommand;
use synod_paxos::learner::Learner;
use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::payload::Payload;
use synod_paxos::pieces::Piece;
use synod_paxos::{
    AnyStateMachine, Ballot, ClientId, Command, Decree, Instance, LeaderId, Record, RequestId,
    Retention, Snapshot, Vote,
};

use super::disk::Disk;
use super::environment::{Disks, VirtualClock, environment};
use super::settings::Settings;
use crate::config::ClusterConfig;
use crate::env::Clock;
use crate::membership::identity::StateDigest;
use crate::membership::party::Party;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::storage::history_hash::Chain;
use crate::storage::snapshots::{SnapshotDir, SnapshotFile, Stored};

/// The ballot under which the commands were proposed.
const BALLOT: Ballot = Ballot { round: 1, leader: LeaderId(0) };

#[derive(Clone, Debug, Default)]
pub struct Past {
    /// One for each instance from 0 on.
    commands: Vec<Command>,
    pub backup: Option<Backup>,
}

#[derive(Clone, Debug)]
pub struct Backup {
    pub bytes: Vec<u8>,
    /// The value of `begins` in the file of the new cluster.
    pub begins: StateDigest,
    /// The first instance of the new cluster.
    pub first: Instance,
}

/// Returns a command that needs two pieces.
fn large_command() -> Vec<u8> {
    (0..MAX_COMMAND as u64 / 8 + 100).flat_map(|index| (!index).to_be_bytes()).collect()
}

impl Past {
    /// Creates this number of puts, for which acceptors have voted.
    pub fn of_votes(count: u64) -> Self {
        let put = |sequence: u64| {
            let value = sequence.to_string().into_bytes();
            let payload = KvCommand::Put { key: b"past".to_vec(), value }.encode();
            let id = RequestId { client: ClientId::original(0), sequence };
            Command { id, acknowledged: sequence, payload: payload.unwrap_or_default().into() }
        };
        Past { commands: (0..count).map(put).collect(), backup: None }
    }

    /// Creates the past that these settings ask for. `machine` is the state machine before its first command.
    pub(super) fn new(
        settings: &Settings,
        config: &ClusterConfig,
        machine: &AnyStateMachine,
    ) -> io::Result<Self> {
        let mut past = Past::of_votes(settings.past);
        if settings.has_stored_pieces {
            for (index, command) in past.commands.iter_mut().take(2).enumerate() {
                command.payload = Piece::of(&large_command(), (0, 0), MAX_COMMAND, index);
            }
        }
        if settings.begins_with_backup {
            past.backup = Some(past.back_up(config, machine)?);
        }
        Ok(past)
    }

    fn back_up(&self, config: &ClusterConfig, machine: &AnyStateMachine) -> io::Result<Backup> {
        let mut log = Learner::after(Instance(0));
        log.learn(Instance(0), &self.decrees().map(|(_, decree)| decree).collect());
        let mut chain = Chain::default();
        chain.follow(&log, self.end());
        let empty = Snapshot {
            until: Instance(0),
            applied: 0,
            sessions: Default::default(),
            machine: Arc::new(machine.clone()),
            epoch: Default::default(),
        };
        let limits = &config.limits;
        // With a lease of one instance, the session would expire after its first command.
        let retention = Retention { lease: limits.lease.max(2), reply_bytes: limits.reply_bytes };
        let snapshot = Arc::new(empty.followed_by(&log, retention));

        let clock = VirtualClock::default();
        let disks = Disks::default();
        let path = Path::new("/");
        let environment = environment(&clock, 0, &disks);
        SnapshotDir::new(&environment, path, &Arc::new(config.identity()), machine)
            .put(&Stored { snapshot, chain: chain.end() }, None)?;

        let disk: Disk = disks.at(path);
        let (name, bytes) = disk.files().pop_first().ok_or(io::ErrorKind::NotFound)?;
        let file = SnapshotFile::open(Box::new(disk), &name).map_err(io::Error::other)?;
        let now = clock.since_1970();
        Ok(Backup { bytes, begins: file.begins(now), first: file.first_instance(now) })
    }

    /// Returns the instance after the last command.
    pub fn end(&self) -> Instance {
        Instance(self.commands.len() as u64)
    }

    /// Returns the instances that the log skips between the backup and the new cluster.
    pub fn skipped(&self) -> Range<Instance> {
        self.backup.as_ref().map_or(Range::default(), |backup| self.end()..backup.first)
    }

    pub fn decrees(&self) -> impl Iterator<Item = (Instance, Decree)> {
        (0..).map(Instance).zip(self.commands.iter().cloned().map(Decree::Command))
    }

    /// Returns the votes of an acceptor that lacks none.
    pub fn votes(&self) -> impl Iterator<Item = Vote> {
        let count = if self.backup.is_some() { 0 } else { self.commands.len() };
        self.decrees().take(count).map(|(instance, decree)| Vote {
            instance,
            ballot: BALLOT,
            decree,
        })
    }

    /// Returns the requests for the commands. Their outcome is unknown, because leaders may choose no-ops instead.
    pub fn requests(&self) -> impl Iterator<Item = Exchange> {
        self.commands.iter().filter_map(|command| {
            let whole = match Payload::decode(&command.payload) {
                Payload::Command(whole) | Payload::Conditional(_, whole) => whole.to_vec(),
                Payload::Piece(piece) => piece.is_last().then(large_command)?,
            };
            Some(Exchange {
                client: 0,
                command: whole,
                asked: 0,
                answered: 0,
                id: Some(command.id),
                told: Told::Unknown,
            })
        })
    }

    /// Returns the records with which the journal of this role begins.
    pub(super) fn records(&self, party: Party, vote_gap: u64) -> Vec<Record> {
        match party {
            Party::Acceptor(_) => {
                let is_there =
                    |vote: &Vote| vote_gap == 0 || !vote.instance.0.is_multiple_of(vote_gap);
                self.votes().filter(is_there).map(Record::Voted).collect()
            }
            Party::Leader(leader) if leader == BALLOT.leader && self.votes().next().is_some() => {
                vec![Record::Round(BALLOT.round)]
            }
            Party::Leader(_) | Party::Client => Vec::new(),
        }
    }
}
