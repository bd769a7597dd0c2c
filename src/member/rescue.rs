//! Saves what a stopped member knows, after a majority of the cluster's disks is lost.
//!
//! Without a majority, nobody can tell which votes belong to chosen decrees. So the saved state is the member's last
//! snapshot, followed by the member's last vote in each later instance. If the member has voted under the ballot that
//! chose a decree, its last vote in this instance is for this decree, because all higher ballots have the same decree.
//! A running acceptor also corrects the votes that have lost. So the disk of a member that has
//! caught up gives the chosen log. Any other disk may contain writes that were never chosen, and lacks writes that were
//! chosen without this member's vote.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use synod_paxos::learner::Learner;
use synod_paxos::{AnyStateMachine, Instance, Record, Retention, Snapshot, Standing, Vote};
use thiserror::Error;

use super::stopped::{StoppedMember, Votes};
use super::{Member, MemberError};
use crate::config::{BEGINS, ClusterConfig};
use crate::env::Environment;
use crate::membership::identity::ClusterIdentity;
use crate::storage::snapshots::{BEGINNING, Origin, SnapshotFile, Stored};

/// The reason why a member's state cannot be saved.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RescueError {
    /// The member is running, or its files cannot be used.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The member with this name lacks the votes below this instance, and its last snapshot does not cover them.
    #[error(
        "{0} has deleted its votes below log entry {1}, and has no snapshot that reaches this entry. Try \
         another member. An older snapshot or a backup lacks all later writes. See docs/recovery.md"
    )]
    Trimmed(String, Instance),
    /// The votes of the member with this name are missing, for this reason.
    #[error(
        "the acceptor of {0} {1}, so this disk lacks all writes after its last snapshot. Try another member"
    )]
    NoVotes(String, String),
    /// The cluster has gone on without this disk of the member with this name.
    #[error(
        "this disk of {0} was removed or replaced, so it lacks all later writes. Try another member"
    )]
    Removed(String),
    /// The disk of the member with this name has no part of the state.
    #[error(
        "this disk of {0} has neither a snapshot nor the votes from the beginning of the log, so it has no state. Try \
         another member, or a backup"
    )]
    Empty(String),
    /// The member with this name has treated the command of this instance differently from the other leaders.
    #[error(
        "the state of {0} differs from that of the other leaders since log entry {1}. Try another member"
    )]
    Differs(String, Instance),
}

/// The state on the disk of a stopped member, for a cluster that has lost most of its disks for good.
///
/// The state is the member's last snapshot, followed by its votes. It lacks what was decided without this member, and
/// may contain commands that were never decided.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Rescued {
    /// The number of commands in the state.
    pub commands: u64,
    /// The number of these commands that come from votes, and not from the snapshot.
    pub from_votes: u64,
    /// The number of log entries before the last vote that the state lacks.
    pub missing: u64,
    /// The number of log entries that come from votes for a primary that was replaced later. If the member had not
    /// caught up with the next primary, other commands may have been decided in their place.
    pub uncertain: u64,
    /// Why the state is only a part, if `partial` was needed.
    pub partial: Option<String>,
    #[serde(skip)]
    snapshot: Arc<Snapshot>,
}

impl Rescued {
    /// Reads the disk of a stopped member, which may be read-only. If the disk cannot have all writes, for example
    /// because its votes are lost, the result is an error, or with `partial` the part that it has.
    pub fn read(
        config: &ClusterConfig,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
        partial: bool,
    ) -> Result<Self, RescueError> {
        Rescued::read_in(&Environment::system(), (config, base, name), machine, partial)
    }

    pub(crate) fn read_in(
        environment: &Environment,
        (config, base, name): (&ClusterConfig, &Path, &str),
        machine: &AnyStateMachine,
        partial: bool,
    ) -> Result<Self, RescueError> {
        let stopped = StoppedMember::open(environment, config, base, name, machine)?;
        Rescued::read_from(&stopped, config, name, machine, partial)
    }

    fn read_from(
        stopped: &StoppedMember,
        config: &ClusterConfig,
        name: &str,
        machine: &AnyStateMachine,
        partial: bool,
    ) -> Result<Self, RescueError> {
        let panics = stopped.panics()?;
        let machine = &machine.clone().skipping(panics.finals());
        let snapshot = stopped.snapshot(machine)?;
        let (votes, flaw) = match stopped.votes()? {
            Votes::Kept(votes) => (votes, None),
            Votes::Outdated(votes) => (votes, Some(RescueError::Removed(name.to_owned()))),
            Votes::Lacking(why) => (Vec::new(), Some(RescueError::NoVotes(name.to_owned(), why))),
        };
        let beginning = config.begins.map(|_| Record::Trimmed(BEGINNING));
        let records: Vec<Record> =
            snapshot.map(Record::Snapshot).into_iter().chain(beginning).chain(votes).collect();
        let retention =
            Retention { lease: config.limits.lease, reply_bytes: config.limits.reply_bytes };
        let (rescued, hole) = Rescued::of(&records, machine, retention);
        let differs = panics.taints(rescued.snapshot.machine.skipped());
        let flaw = flaw.or(differs.map(|at| RescueError::Differs(name.to_owned(), at)));
        match flaw.or(hole.map(|trimmed| RescueError::Trimmed(name.to_owned(), trimmed))) {
            Some(flaw @ RescueError::Trimmed(..)) if !partial => Err(flaw),
            _ if rescued.snapshot.until == Instance(0) => Err(RescueError::Empty(name.to_owned())),
            Some(flaw) if !partial => Err(flaw),
            flaw => Ok(Rescued { partial: flaw.map(|flaw| flaw.to_string()), ..rescued }),
        }
    }

    /// Also returns the end of the deleted part, if the state ends before it.
    fn of(
        records: &[Record],
        machine: &AnyStateMachine,
        retention: Retention,
    ) -> (Self, Option<Instance>) {
        let (sessions, epoch) = Default::default();
        let mut last = Arc::new(Snapshot {
            until: Instance(0),
            applied: 0,
            sessions,
            machine: Arc::new(machine.clone()),
            epoch,
        });
        let (mut begins, mut trimmed) = (BTreeMap::new(), Instance(0));
        let mut standing = Standing::default();
        for record in records {
            standing.add(record);
            match record.parts().1 {
                Record::Snapshot(snapshot) => last = Arc::clone(snapshot),
                Record::Began(epoch) => drop(begins.insert(epoch.number, epoch.begin)),
                Record::Released(epoch) => {
                    trimmed = trimmed.max(begins.get(epoch).copied().unwrap_or_default())
                }
                Record::Trimmed(until) => trimmed = trimmed.max(*until),
                _ => {}
            }
        }
        begins.insert(last.epoch.number, last.epoch.begin);
        let votes = last_votes(records, last.until, &begins);
        // A member that has joined has no votes from before its first epoch.
        let first = votes.keys().next().copied();
        let begun = begins.into_values().filter(|begin| first.is_none_or(|first| *begin <= first));
        let trimmed = begun.fold(trimmed, Instance::max);
        let mut later = Learner::after(last.until);
        let mut overtaken = Vec::new();
        for (at, (epoch, vote)) in votes {
            overtaken.extend((Some(vote.ballot) != standing.promised(epoch)).then_some(at));
            later.learn(at, &[vote.decree].into_iter().collect());
        }
        let (end, hole) = (
            later.known_until().max(trimmed),
            Some(trimmed).filter(|it| *it > later.first_unchosen()),
        );
        if hole.is_some() {
            later.end_at(later.first_unchosen());
        }
        let snapshot = Arc::new(last.followed_by(&later, retention));
        let missing = (end.0 - last.until.0).saturating_sub(later.stored() as u64);
        (
            Rescued {
                commands: snapshot.applied,
                from_votes: snapshot.applied - last.applied,
                missing,
                uncertain: overtaken.partition_point(|at| *at < snapshot.until) as u64,
                partial: None,
                snapshot,
            },
            hole,
        )
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Writes the state to a file, with which `synod init --from` founds a new cluster.
    pub fn save(&self, config: &ClusterConfig, to: &Path) -> io::Result<()> {
        self.stored().save_as(to, &self.identity(config))
    }

    /// Returns the state machine with the saved state.
    pub fn machine(&self) -> &AnyStateMachine {
        &self.snapshot.machine
    }

    /// Returns the first instance that the state lacks.
    pub fn end(&self) -> Instance {
        self.snapshot.until
    }

    /// Lets the cluster of the configuration `new` begin with this state, which is saved in the folder `base`. Its
    /// instances and revisions go on above all that the old cluster can have had. Returns the new revision, if the state
    /// machine has revisions of its own.
    ///
    /// Call it before [`Member::create`]. Further founders need a copy of that file, and of the configuration.
    pub fn begin(mut self, new: &mut ClusterConfig, base: &Path) -> io::Result<Option<u64>> {
        let revision = self.raise_revision().map_err(io::Error::other)?;
        let path = base.join(BEGINS);
        self.save(new, &path)?;
        let file = SnapshotFile::at(&path).map_err(io::Error::other)?;
        new.begins = Some(file.begins(Environment::system().since_1970()));
        Ok(revision)
    }

    /// Raises the revision above all that the old cluster can have had, and returns it. Returns `None` if the state
    /// machine has no revisions.
    pub(crate) fn raise_revision(&mut self) -> Result<Option<u64>, String> {
        let mut state = self.stored();
        let revision = state.raise_revision(Environment::system().since_1970())?;
        self.snapshot = state.snapshot;
        Ok(revision)
    }

    pub(crate) fn stored(&self) -> Stored {
        Stored { snapshot: Arc::clone(&self.snapshot), chain: Default::default() }
    }

    /// The identity for a file with this state, which names the state machine too.
    pub(crate) fn identity(&self, config: &ClusterConfig) -> ClusterIdentity {
        let cluster = config.identity();
        let program = config.settings.program.clone();
        let program = program.as_deref().map(String::as_str);
        Origin::of(&cluster, &self.snapshot.machine, program).added_to(&cluster)
    }
}

/// The disk of a running [`Member`].
///
/// A member that restarts without a quorum cannot tell which of its votes were chosen, so it applies none, and its
/// [`Reader`](crate::Reader) has only the last snapshot or nothing. The disk has more.
#[derive(Clone, Debug)]
pub struct OwnDisk {
    /// The member's data directory has its path from the current folder.
    config: ClusterConfig,
    name: String,
}

impl OwnDisk {
    /// Reads the disk as [`Rescued::read`] would after a crash at this moment. It may fail if the member writes meanwhile.
    pub fn rescue(&self, machine: &AnyStateMachine) -> Result<Rescued, RescueError> {
        let OwnDisk { config, name } = self;
        let disk = StoppedMember::look_at(&Environment::system(), config, Path::new(""), name)?;
        Rescued::read_from(&disk, config, name, machine, false)
    }
}

impl Member {
    /// Lets the program read this member's disk while the cluster has no quorum.
    pub fn own_disk(&self) -> OwnDisk {
        let mut config = self.config.0.clone();
        for member in config.members.iter_mut().filter(|member| member.name == self.name) {
            member.data.clone_from(&self.data);
        }
        OwnDisk { config, name: self.name.clone() }
    }

    /// Returns true if the last epoch on the disk of this stopped member has no other member.
    pub fn is_alone(config: &ClusterConfig, base: &Path, name: &str) -> Result<bool, MemberError> {
        let disk = StoppedMember::look_at(&Environment::system(), config, base, name)?;
        let last = disk.last_membership().unwrap_or_else(|| config.listed());
        Ok(last.needed().all(|role| role.member == name))
    }
}

/// The last vote in each instance from `from` on, with its epoch. `begins` has the first instance of each epoch.
fn last_votes(
    records: &[Record],
    from: Instance,
    begins: &BTreeMap<u32, Instance>,
) -> BTreeMap<Instance, (u32, Vote)> {
    let mut votes = BTreeMap::new();
    for (epoch, record) in records.iter().map(Record::parts) {
        // Votes beyond the end of their epoch are void.
        let end = begins.range(epoch.saturating_add(1)..).next().map(|(_, begin)| *begin);
        let counts =
            |vote: &Vote| from <= vote.instance && end.is_none_or(|end| vote.instance < end);
        votes.extend(record.votes().filter(counts).map(|vote| (vote.instance, (epoch, vote))));
    }
    votes
}
