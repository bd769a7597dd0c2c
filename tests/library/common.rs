//! Helpers for many tests: temporary folders, clusters in this process, cluster identities, and journals on simulated
//! disks.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::env::folder::SystemFiles;
use crate::member::Member;
use crate::membership::identity::{ClusterId, ClusterIdentity, Founder};
use crate::model::lab::processes::free_ports;
use crate::model::simulation::cluster::disk::Disk;
use crate::model::simulation::cluster::environment::{Seeded, VirtualClock};
use crate::paxos::{
    AnyStateMachine, Ballot, ClientId, Decree, Instance, LeaderId, Message, Record, RequestId,
    RestoreError, StateMachine, Vote,
};
use crate::storage::journal::disk::{DiskJournal, JournalError, create};
use crate::storage::journal::identity::{JournalId, Label};

/// An empty temporary folder, which is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Temporary(PathBuf);

impl Temporary {
    pub(crate) fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("synod-test-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        Temporary(path)
    }
}

impl Deref for Temporary {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub(crate) fn three_members(name: &str) -> ClusterConfig {
    let mut ports = free_ports(6).unwrap().into_iter();
    let file = ClusterConfig::sample_at(name, 3, || ports.next().unwrap()).unwrap();
    file.parse().unwrap()
}

pub(crate) struct Cluster {
    pub(crate) config: ClusterConfig,
    pub(crate) members: Vec<Member>,
    /// The state machine of the members that start next.
    pub(crate) machine: AnyStateMachine,
    pub(crate) folder: Temporary,
}

impl Cluster {
    pub(crate) fn start(name: &str, machine: impl StateMachine) -> Self {
        Cluster::start_with(three_members(name), machine)
    }

    pub(crate) fn start_with(config: ClusterConfig, machine: impl StateMachine) -> Self {
        Cluster::start_any(config, AnyStateMachine::new(machine))
    }

    pub(crate) fn start_any(config: ClusterConfig, machine: AnyStateMachine) -> Self {
        let folder = Temporary::new(&config.cluster);
        let mut cluster = Cluster { config, members: Vec::new(), machine, folder };
        for member in &cluster.config.members {
            Member::create(&cluster.config, &cluster.folder, &member.name).unwrap();
        }
        cluster.start_all();
        cluster
    }

    pub(crate) fn start_all(&mut self) {
        self.members = (0..self.config.members.len()).map(|place| self.member(place)).collect();
    }

    /// Stops a member, and starts it again with the current state machine.
    pub(crate) fn restart(&mut self, place: usize) {
        drop(self.members.remove(place));
        let member = self.member(place);
        self.members.insert(place, member);
    }

    pub(crate) fn member(&self, place: usize) -> Member {
        let name = &self.config.members[place].name;
        Member::start(&self.config, &self.folder, name, &self.machine).unwrap()
    }

    /// Stops all members, and returns the final states of the leaders.
    pub(crate) fn stop(&mut self) -> Vec<crate::paxos::State> {
        let ended = self.members.drain(..).flat_map(Member::stop);
        let states = ended.map(|(_, ended)| ended.unwrap().state.unwrap());
        states.filter(|state| state.as_leader().is_some()).collect()
    }
}

/// A state machine that appends each command to its state, and replies with the whole state. For some commands, it
/// panics after it has appended the first half of the command.
#[derive(Clone)]
pub(crate) struct Touchy {
    panics: fn(&[u8]) -> bool,
    kept: Vec<u8>,
}

impl Touchy {
    pub(crate) fn new(panics: fn(&[u8]) -> bool) -> Self {
        Touchy { panics, kept: Vec::new() }
    }
}

impl StateMachine for Touchy {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let (half, rest) = command.split_at(command.len() / 2);
        self.kept.extend_from_slice(half);
        assert!(!(self.panics)(command), "a command that this machine cannot stand");
        self.kept.extend_from_slice(rest);
        self.kept.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.kept.clone()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Err(RestoreError::new("nobody asks for that"))
    }
}

/// A state machine whose newest version is `NEWEST`. In version N, each command adds N to the sum. The reply contains
/// the version and the sum.
#[derive(Clone, Default)]
pub(crate) struct Sum<const NEWEST: u32> {
    version: u32,
    sum: u64,
}

impl<const NEWEST: u32> StateMachine for Sum<NEWEST> {
    fn name() -> Option<&'static str> {
        Some("sum")
    }

    fn version() -> u32 {
        NEWEST
    }

    fn upgrade(&mut self, version: u32) {
        assert!(version <= NEWEST);
        self.version = version;
    }

    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        self.sum += u64::from(self.version);
        [&self.version.to_le_bytes()[..], &self.sum.to_le_bytes()].concat()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.sum.to_le_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let sum = snapshot.try_into().map_err(|_| RestoreError::new("not eight bytes"))?;
        Ok(Sum { version: 0, sum: u64::from_le_bytes(sum) })
    }
}

pub(crate) fn environment(clock: &VirtualClock, seed: u64) -> Environment {
    let (clock, random) = (Arc::new(clock.clone()), Arc::new(Seeded::new(seed)));
    Environment::new(clock, random, Arc::new(SystemFiles))
}

/// The identity of the only acceptor in a cluster with a single member.
pub(crate) fn identity() -> Label {
    Label { cluster: identity_of(&[("n1", true, true)]), member: "n1/acceptor".to_owned() }
}

/// The identity of a cluster with these members. For each member, `members` has the name, whether the member is a
/// leader, and whether it is an acceptor.
pub(crate) fn identity_of(members: &[(&str, bool, bool)]) -> ClusterIdentity {
    let member = |(name, leader, acceptor): &(&str, bool, bool)| Founder {
        name: (*name).to_owned(),
        leader: *leader,
        acceptor: *acceptor,
    };
    let acceptors = members.iter().filter(|(.., acceptor)| *acceptor).count();
    ClusterIdentity {
        id: ClusterId(1 << 96),
        name: "test".to_owned(),
        machine: "kv".to_owned(),
        lease: 262_144,
        reply_bytes: 32 << 20,
        quorums: (acceptors / 2 + 1, acceptors / 2 + 1),
        begins: None,
        members: members.iter().map(member).collect(),
    }
}

pub(crate) fn new_journal(segment: usize) -> Disk {
    let mut disk = Disk::default();
    create(&mut disk, &identity(), segment, JournalId(7)).unwrap();
    disk
}

pub(crate) fn open(disk: &Disk) -> Result<(DiskJournal, Vec<Record>), JournalError> {
    let (journal, recovered) = DiskJournal::open(Box::new(disk.clone()), &identity())?;
    Ok((journal, recovered.storage.unwrap_or_default().0))
}

pub(crate) fn vote(instance: u64, payload: Vec<u8>) -> Record {
    let id = RequestId { client: ClientId::original(1), sequence: instance };
    let command = crate::paxos::Command { id, acknowledged: 0, payload: payload.into() };
    let ballot = Ballot { round: 1, leader: LeaderId(0) };
    Record::Voted(Vote { instance: Instance(instance), ballot, decree: Decree::Command(command) })
}

pub(crate) const KINDS: usize = 24;

pub(crate) fn kind_of(message: &Message) -> usize {
    match message {
        Message::Request(_) => 0,
        Message::Reply { .. } => 1,
        Message::Redirect { .. } => 2,
        Message::Refused { .. } => 3,
        Message::Prepare { .. } => 4,
        Message::Promise { .. } => 5,
        Message::Accept(_) => 6,
        Message::Accepted(_) => 7,
        Message::Nack { .. } => 8,
        Message::Candidacy { .. } => 9,
        Message::Heartbeat { .. } => 10,
        Message::CatchUp { .. } => 11,
        Message::Chosen { .. } => 12,
        Message::Open { .. } => 13,
        Message::Opened(_) => 14,
        Message::NotOpened { .. } => 15,
        Message::Handover { .. } => 16,
        Message::Kept { .. } => 17,
        Message::Trimmed { .. } => 18,
        Message::In { .. } => 19,
        Message::Begin(_) => 20,
        Message::NotBegun => 21,
        Message::Confirm { .. } => 22,
        Message::Confirmed { .. } => 23,
        Message::Snapshot(_) => unreachable!("it is fetched in pieces"),
    }
}

/// Runs the body of a test in a separate process, where no other test runs. The test starts its own program again as a
/// child process, and sets an environment variable that tells the child to run the body. Returns what the child has
/// written to its standard error, and `None` in the child itself.
pub(crate) fn alone(module: &str, test: &str, body: fn()) -> Option<String> {
    const CHILD: &str = "SYNOD_TEST_ALONE";
    if std::env::var(CHILD).is_ok_and(|child| child == test) {
        body();
        return None;
    }
    let name = format!("{}::{test}", module.trim_start_matches("synod::"));
    let mut child = Command::new(std::env::current_exe().unwrap());
    let output = child.args(["--exact", &name, "--nocapture"]).env(CHILD, test).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("1 passed"), "{said}{errors}");
    Some(errors.into_owned())
}
