//! Reads the files of a stopped member. It changes nothing, so the disk may be read-only.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_machine::name_of;
use synod_paxos::{AnyStateMachine, Record, Snapshot};

use super::MemberError;
use crate::config::{BEGINS, ClusterConfig};
use crate::env::Environment;
use crate::env::folder::Folder;
use crate::host::machine::divergence::Divergence;
use crate::membership::Membership;
use crate::membership::identity::ClusterIdentity;
use crate::membership::party::{ROLE_KINDS, RoleKind};
use crate::storage::disk_machine::{self, Home, OnDisk};
use crate::storage::epoch;
use crate::storage::journal::disk::{JournalError, records};
use crate::storage::journal::identity::{Label, PANICS};
use crate::storage::journal::peers::check_machine;
use crate::storage::snapshots::{LastStateError, SnapshotDir, SnapshotError, SnapshotFile};

/// The data directory of a member.
#[derive(Debug)]
pub(super) struct StoppedMember {
    cluster: Arc<ClusterIdentity>,
    name: String,
    data: PathBuf,
    /// The file with the state that the cluster has begun with.
    begins: PathBuf,
    environment: Environment,
    /// The locks that keep the member from starting.
    _folders: Vec<Box<dyn Folder>>,
}

/// The records of a member's acceptor.
#[derive(Debug)]
pub(super) enum Votes {
    Kept(Vec<Record>),
    /// The cluster has gone on without this disk.
    Outdated(Vec<Record>),
    /// There are none. The text says why, and continues "the acceptor".
    Lacking(String),
}

impl StoppedMember {
    /// Takes no lock, so the member may be running.
    pub(super) fn look_at(
        environment: &Environment,
        config: &ClusterConfig,
        base: &Path,
        name: &str,
    ) -> Result<Self, MemberError> {
        let data = base.join(&config.member(name)?.data);
        if !environment.is_folder(&data) {
            return Err(MemberError::Folder { path: data, source: io::ErrorKind::NotFound.into() });
        }
        Ok(StoppedMember {
            cluster: Arc::new(config.identity()),
            name: name.to_owned(),
            data,
            begins: base.join(BEGINS),
            environment: environment.clone(),
            _folders: Vec::new(),
        })
    }

    /// Keeps the member from starting while the result lives. Returns an error if the member is running, or has run
    /// another state machine.
    pub(super) fn open(
        environment: &Environment,
        config: &ClusterConfig,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
    ) -> Result<Self, MemberError> {
        let unlocked = StoppedMember::look_at(environment, config, base, name)?;
        let StoppedMember { data, cluster, .. } = &unlocked;
        let share = |kind: RoleKind| {
            let path = data.join(kind.name());
            let folder = environment
                .share_folder(&path)
                .map_err(|source| MemberError::of_folder(&path, source))?;
            check_machine(&*folder, name_of(machine, &cluster.machine))
                .map_err(|source| MemberError::Peers { path, source })?;
            Ok(folder)
        };
        let _folders = ROLE_KINDS.into_iter().map(share).collect::<Result<_, MemberError>>()?;
        Ok(StoppedMember { _folders, ..unlocked })
    }

    /// Returns the last membership that either role has saved.
    pub(super) fn last_membership(&self) -> Option<Membership> {
        let folders =
            ROLE_KINDS.map(|kind| self.environment.look_at_folder(&self.data.join(kind.name())));
        let memberships = folders.iter().filter_map(|folder| epoch::load(&**folder));
        memberships.max_by_key(Membership::stage)
    }

    /// The leader's last snapshot, or else the state that the cluster has begun with.
    pub(super) fn snapshot(
        &self,
        machine: &AnyStateMachine,
    ) -> Result<Option<Arc<Snapshot>>, MemberError> {
        let path = self.data.join(RoleKind::Leader.name());
        let snapshots = SnapshotDir::new(&self.environment, &path, &self.cluster, machine);
        let last = if !self.environment.is_folder(&path) {
            Ok(None)
        } else if snapshots.has_checkpoints()
            && let Some(copy) = self.copy_of_machine(machine)?
        {
            snapshots.last_with(&copy)
        } else {
            snapshots.last()
        };
        let last = last.map_err(|error| match error {
            LastStateError::Folder(source) => MemberError::Folder { path, source },
            LastStateError::File(_, SnapshotError::Outdated(outdated)) => {
                MemberError::Unknown(outdated.to_string())
            }
            LastStateError::File(name, SnapshotError::Damaged) => MemberError::Unknown(format!(
                "{} is damaged. Move it away, or leave it out of a copy of the disk, and try again: an \
                 earlier snapshot and the votes may have the whole state",
                path.join(name).display()
            )),
            LastStateError::File(name, source) => {
                MemberError::Snapshot { path: path.join(name), source }
            }
        })?;
        let last = match (last, self.cluster.begins) {
            (None, Some(begins)) if self.begins.exists() => SnapshotFile::at(&self.begins)
                .and_then(|file| snapshots.first(&file, begins))
                .map(Some)
                .map_err(|source| MemberError::Snapshot { path: self.begins.clone(), source })?,
            (last, _) => last,
        };
        Ok(last.map(|stored| stored.snapshot))
    }

    /// Opens a copy of the member's state machine, if that is its own snapshot, and its folder is there.
    fn copy_of_machine(
        &self,
        machine: &AnyStateMachine,
    ) -> Result<Option<AnyStateMachine>, MemberError> {
        let path = self.environment.root_of_tree(&self.data.join(disk_machine::FOLDER));
        let Some(unopened) = OnDisk::of(machine) else { return Ok(None) };
        if !machine.is_own_snapshot() || !path.exists() {
            return Ok(None);
        }
        let copy =
            Home::copy_of(&path).and_then(|home| unopened.open_at(home).map_err(io::Error::other));
        copy.map(Some).map_err(|error| {
            let words = format!(
                "cannot open a copy of it below {}: {error}",
                disk_machine::temporary_folder().display()
            );
            MemberError::Folder { path, source: io::Error::other(words) }
        })
    }

    /// What the leader knows about the panics of its state machine.
    pub(super) fn panics(&self) -> Result<Divergence, MemberError> {
        let path = self.data.join(RoleKind::Leader.name());
        Divergence::open(self.environment.look_at_folder(&path))
            .map_err(|source| MemberError::Folder { path: path.join(PANICS), source })
    }

    pub(super) fn votes(&self) -> Result<Votes, MemberError> {
        let path = self.data.join(RoleKind::Acceptor.name());
        if !self.environment.is_folder(&path) {
            return Ok(Votes::Lacking(format!("has no folder {}", path.display())));
        }
        let (folder, member) =
            (self.environment.look_at_folder(&path), format!("{}/acceptor", self.name));
        let identity = Label { cluster: ClusterIdentity::clone(&self.cluster), member };
        let (records, disk) = match records(&*folder, &identity) {
            Ok(read) => read,
            Err(JournalError::Missing | JournalError::HalfMade) => {
                return Ok(Votes::Lacking(format!("has no journal in {}", path.display())));
            }
            Err(JournalError::Damaged { file, at, why, .. }) => {
                return Ok(Votes::Lacking(format!("has damage at byte {at} of {file} ({why})")));
            }
            Err(source) => return Err(MemberError::Journal { path, source }),
        };
        // Whichever role has heard of the removal first has stopped the other one.
        Ok(match self.last_membership() {
            _ if records.is_empty() => Votes::Lacking("has never taken part".to_owned()),
            Some(last) if last.role(&identity.member, disk).is_none() => Votes::Outdated(records),
            _ => Votes::Kept(records),
        })
    }
}
