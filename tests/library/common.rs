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
use crate::model::lab::cleanup::Scratch;
use crate::model::lab::processes::free_ports;
use crate::model::simulation::cluster::disk::Disk;
use crate::model::simulation::cluster::environment::{Seeded, VirtualClock};
use crate::paxos::{
    AnyStateMachine, Ballot, ClientId, Decree, Instance, LeaderId, Message, Record, RequestId,
    StateMachine, Vote,
};
use crate::storage::journal::disk::{DiskJournal, JournalError, create};
use crate::storage::journal::identity::{JournalId, Label};

/// An empty temporary folder, which is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Temporary {
    /// It is inside the scratch folder, which has a lock file too.
    path: PathBuf,
    _scratch: Scratch,
}

impl Temporary {
    pub(crate) fn new(name: &str) -> Self {
        let scratch = Scratch::new(&std::env::temp_dir(), "test").unwrap();
        let path = scratch.path().join(name);
        fs::create_dir(&path).unwrap();
        Temporary { path, _scratch: scratch }
    }
}

impl Deref for Temporary {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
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

/// Returns the first request of the client with this number.
pub(crate) fn first_request(client: u128, payload: &[u8]) -> Message {
    let id = RequestId { client: ClientId::original(client), sequence: 0 };
    Message::Request(crate::paxos::Command { id, acknowledged: 0, payload: payload.into() })
}

pub(crate) fn vote(instance: u64, payload: Vec<u8>) -> Record {
    let id = RequestId { client: ClientId::original(1), sequence: instance };
    let command = crate::paxos::Command { id, acknowledged: 0, payload: payload.into() };
    let ballot = Ballot { round: 1, leader: LeaderId(0) };
    Record::Voted(Vote { instance: Instance(instance), ballot, decree: Decree::Command(command) })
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
