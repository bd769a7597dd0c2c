//! Creates the files of a member, and prepares its roles from them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_machine::UNNAMED;
use synod_paxos::{AnyStateMachine, DiskId, Node, Record, Saving};

use super::alone::forgotten_close;
use super::error::{MemberError, StartError};
use crate::config::{Address, BEGINS, ClusterConfig, MemberConfig, check_name};
use crate::env::Environment;
use crate::env::folder::Folder;
use crate::host::leader::LeaderServices;
use crate::host::machine::digests::Digests;
use crate::host::machine::divergence::Divergence;
use crate::host::machine::readers::Readers;
use crate::host::machine::snapshots::Snapshots;
use crate::host::machine::submitter::Submitter;
use crate::host::machine::submitter::clock_file::ClockFile;
use crate::host::membership::MembershipServices;
use crate::host::membership::admission::{Admission, OpenedJournal};
use crate::host::membership::gossip::Gossip;
use crate::host::peers::neighbour::Neighbour;
use crate::host::prepared::{Prepared, PreparedServices, RoleServices};
use crate::membership::identity::{ClusterIdentity, StateDigest};
use crate::membership::party::{Party, ROLE_KINDS, RoleKind};
use crate::storage::disk_machine::{self, Home, OnDisk};
use crate::storage::journal::Journal;
use crate::storage::journal::disk::{
    DiskJournal, JournalError, Recovered, create, create_to_join, is_made,
};
use crate::storage::journal::identity::{IDENTITY, JournalId, Label, PANICS};
use crate::storage::journal::peers::Peers;
use crate::storage::journal::segment::SEGMENT;
use crate::storage::recording::Recorder;
use crate::storage::snapshots::{
    BEGINNING, LastStateError, SnapshotDir, SnapshotError, SnapshotFile, Snapshotter, Stored,
};
use crate::wire::me::Me;

/// The files of a member that is not running yet.
///
/// An installation prepares the member's roles from their folders. The installation opens no socket and starts no
/// thread, so the simulator can prepare its members with the same code.
#[derive(Debug)]
pub struct Installation<'a> {
    config: &'a ClusterConfig,
    pub(super) member: &'a MemberConfig,
    /// The folder to which paths in the configuration are relative.
    base: &'a Path,
    cluster: Arc<ClusterIdentity>,
    environment: &'a Environment,
    /// The size of each segment in new journals, in bytes.
    segment: usize,
}

#[derive(Debug)]
pub struct PreparedRole {
    /// The contents of the role's journal, except the records, which the actor takes.
    pub recovered: Recovered,
    /// The actor, which has not started yet.
    pub role: Prepared<Node, DiskJournal>,
}

impl<'a> Installation<'a> {
    /// Creates the installation of the member with this name. Relative paths in the configuration start at the folder
    /// `base`.
    pub fn new(
        config: &'a ClusterConfig,
        base: &'a Path,
        name: &str,
        environment: &'a Environment,
    ) -> Result<Self, MemberError> {
        let (member, cluster) = (config.member(name)?, Arc::new(config.identity()));
        Ok(Installation { config, member, base, cluster, environment, segment: SEGMENT })
    }

    /// Sets the size of each segment in new journals, in bytes.
    pub fn with_segments(self, segment: usize) -> Self {
        Installation { segment, ..self }
    }

    /// Replaces the identity of the cluster. Only the simulator uses this method, to show what goes wrong if members
    /// have different identities.
    pub(crate) fn with_identity(self, identity: ClusterIdentity) -> Self {
        Installation { cluster: Arc::new(identity), ..self }
    }

    pub fn roles(&self) -> impl Iterator<Item = (RoleKind, &'a Address)> + use<'a> {
        let member = self.member;
        ROLE_KINDS.into_iter().filter_map(|kind| Some((kind, kind.address(member)?)))
    }

    /// Creates all missing or unfinished journals of a member that has never run.
    pub fn create_journals(&self) -> Result<(), MemberError> {
        if self.cluster.members.iter().all(|founder| founder.name != self.member.name) {
            let name = &self.member.name;
            return Err(MemberError::Unknown(format!(
                "{name} is not a founder of this cluster: call `Member::join`"
            )));
        }
        // Only founders confirm a founder's first start. This one has nobody to ask, and would begin a second log.
        if self.cluster.members.len() == 1 && self.config.epoch() > 0 {
            let name = &self.member.name;
            return Err(MemberError::Unknown(format!(
                "{name} has founded this cluster alone, so it has run before: call `Member::join`"
            )));
        }
        let mut folders = Vec::new();
        for (kind, _) in self.roles() {
            let path = self.path(kind);
            self.environment
                .create_folder(&path)
                .map_err(|source| MemberError::Folder { path: path.clone(), source })?;
            let (folder, identity) = (self.lock(&path)?, self.journal_identity(kind));
            // This check fails if the journal has been in use. The member is then not new, so no other journal is
            // created for it.
            is_made(&*folder, &identity)
                .map_err(|source| MemberError::Journal { path: path.clone(), source })?;
            folders.push((path, folder, identity));
        }
        for (path, mut folder, identity) in folders {
            let id = JournalId(self.environment.unique().map_err(MemberError::Random)?);
            create(&mut *folder, &identity, self.segment, id)
                .map_err(|source| MemberError::Journal { path, source })?;
        }
        Ok(())
    }

    /// Returns true if any role has a journal.
    pub(super) fn has_journals(&self) -> bool {
        let folder = |kind| self.environment.look_at_folder(&self.path(kind));
        self.roles().any(|(kind, _)| folder(kind).length(IDENTITY).is_ok())
    }

    /// Creates the missing journals of a member that joins a running cluster.
    pub fn create_to_join(&self) -> Result<(), MemberError> {
        for (kind, _) in self.roles() {
            let path = self.path(kind);
            self.environment
                .create_folder(&path)
                .map_err(|source| MemberError::Folder { path: path.clone(), source })?;
            let id = JournalId(self.environment.unique().map_err(MemberError::Random)?);
            create_to_join(&mut *self.lock(&path)?, &self.journal_identity(kind), self.segment, id)
                .map_err(|source| MemberError::Journal { path, source })?;
        }
        Ok(())
    }

    /// Prepares all roles, the leader first. At the first start, also checks the configuration.
    pub(super) fn prepare_all(
        &self,
        machine: &AnyStateMachine,
        without: &BTreeSet<String>,
    ) -> Result<Vec<(RoleKind, PreparedRole)>, StartError> {
        let mut prepared = Vec::new();
        for (kind, _) in self.roles() {
            prepared.push((kind, self.prepare(kind, machine, without)?));
        }
        // A member that has run may have data, which no setting must put out of reach.
        if prepared.iter().all(|(_, role)| role.recovered.entries == 0) {
            self.config.check_changeable().map_err(super::invalid)?;
        }
        Ok(prepared)
    }

    /// Prepares a role with the state from its journal. The role applies commands to the state machine `machine`. The
    /// role does not wait for the members in `without`.
    pub fn prepare(
        &self,
        kind: RoleKind,
        machine: &AnyStateMachine,
        without: &BTreeSet<String>,
    ) -> Result<PreparedRole, StartError> {
        let path = self.path(kind);
        let (folder, identity) = (self.lock(&path)?, self.journal_identity(kind));
        let (journal, mut recovered) = DiskJournal::open(folder, &identity)
            .map_err(|source| MemberError::Journal { path: path.clone(), source })?;
        let buggify = self.environment.buggify();
        let journal = journal.buggified(buggify);
        let name = self.name_of(machine)?;
        let peers = Peers::open(self.environment.look_at_folder(&path), &identity)
            .and_then(|peers| peers.with_machine(name))
            .and_then(|mut peers| Ok(peers.upgrade().map(|()| peers)?))
            .map_err(|source| MemberError::Peers { path: path.clone(), source })?;
        let (disk, founding) = (journal.disk(), self.config.founding());
        if kind == RoleKind::Acceptor {
            let records = recovered.storage.as_ref().map_or(&[][..], |storage| &storage.0);
            self.refuse_older_copy((&identity.member, disk), records)?;
        }
        let party =
            founding.role(&identity.member, disk).map_or(self.party(kind), |listed| listed.party);
        let me = Me::new(party, Arc::clone(&self.cluster)).with_machine(name);
        let mut me = me.with_name(identity.member).with_members(party, founding);
        me.since = (disk == DiskId::FOUNDER).then_some(0);
        let incarnation = self.environment.unique().map_err(MemberError::Random)?;
        let opened =
            OpenedJournal { journal: journal.id(), incarnation, began: journal.entry_count() };
        let now = self.environment.now();
        let admission = Admission::new(party, opened, peers, without, now);
        let admission = Some(if disk == DiskId::FOUNDER { admission } else { admission.joining() });
        let gossip = Some(Gossip::new(self.environment.look_at_folder(&path), disk, now));
        let (machine, role_services, recalled) = match kind {
            RoleKind::Leader => {
                let (machine, services, recalled) = self.prepare_leader(machine, opened)?;
                (machine, RoleServices::Leader(Box::new(services)), recalled)
            }
            // The state with which the cluster begins is only in snapshots, so acceptors have no votes for this state.
            RoleKind::Acceptor if self.config.begins.is_some() && disk == DiskId::FOUNDER => {
                (machine.clone(), RoleServices::default(), vec![Record::Trimmed(BEGINNING)])
            }
            RoleKind::Acceptor => (machine.clone(), RoleServices::default(), Vec::new()),
        };
        let role = self.config.buggified_role(party, disk, machine, buggify);
        let role = role.map_err(MemberError::from)?;
        let actor = Node::new(role, Saving::Changes, self.config.timing.clone());
        let mut storage = recovered.storage.take();
        recalled.into_iter().for_each(|record| storage.get_or_insert_default().0.push(record));
        let services = PreparedServices {
            role: role_services,
            membership: MembershipServices { admission, gossip },
            ..PreparedServices::default()
        };
        let role = Prepared {
            me,
            actor,
            storage,
            journal,
            recorder: Recorder::default(),
            neighbour: Neighbour::default(),
            services,
        };
        Ok(PreparedRole { recovered, role })
    }

    /// Returns the state machine before its first command, the services, and the records from outside the journal.
    fn prepare_leader(
        &self,
        machine: &AnyStateMachine,
        OpenedJournal { journal, incarnation, .. }: OpenedJournal,
    ) -> Result<(AnyStateMachine, LeaderServices, Vec<Record>), StartError> {
        let path = self.path(RoleKind::Leader);
        let divergence = Divergence::open(self.environment.look_at_folder(&path))
            .map_err(|source| MemberError::Folder { path: path.join(PANICS), source })?;
        let machine = match OnDisk::of(machine) {
            Some(unopened) => self.open_machine(unopened, journal)?,
            None => machine.clone().skipping(divergence.finals()),
        };
        let (folder, last) = self.recall_snapshot(&path, &machine)?;
        let mut records =
            Vec::from_iter(last.iter().map(|it| Record::Snapshot(Arc::clone(&it.snapshot))));
        let own = last.as_ref().map_or(&machine, |it| &it.snapshot.machine);
        if let Some(on_disk) = OnDisk::of(own) {
            on_disk.keep();
            records.push(Record::Machine(Arc::new(own.clone())));
        }
        let clock = ClockFile::open(self.environment.look_at_folder(&path));
        let services = LeaderServices {
            submitter: Submitter::new(self.environment, Some(clock)),
            snapshots: Snapshots::new(Snapshotter::new(folder), last),
            divergence: Some(divergence.buggified(self.environment.buggify())),
            readers: Readers::new(incarnation),
            digests: Digests::new(&machine),
            ..LeaderServices::new(self.environment)
        };
        Ok((OnDisk::prototype(&machine), services, records))
    }

    /// The name under which this state machine takes part.
    fn name_of(&self, machine: &AnyStateMachine) -> Result<&str, MemberError> {
        let name = synod_machine::name_of(machine, &self.cluster.machine);
        check_name(name, "a state machine").map_err(MemberError::Unknown)?;
        if machine.version() > 0 && [UNNAMED, &self.cluster.machine].contains(&name) {
            let words = format!(
                "a state machine with versions needs a name of its own, and not {name}: a member that runs \
                 {name} may know no versions"
            );
            return Err(MemberError::Unknown(words));
        }
        Ok(name)
    }

    fn refuse_older_copy(
        &self,
        acceptor: (&str, DiskId),
        records: &[Record],
    ) -> Result<(), MemberError> {
        let Some(epoch) = forgotten_close(self.config, acceptor, records) else { return Ok(()) };
        Err(MemberError::Unknown(format!(
            "{}: this is an older copy, such as a backup: it ends in epoch {epoch}, which it has decided \
             alone, and the cluster's file is of epoch {}. See docs/recovery.md",
            self.path(RoleKind::Acceptor).display(),
            self.config.epoch()
        )))
    }

    /// Opens the state machine on disk that belongs to the leader with this journal.
    fn open_machine(
        &self,
        machine: &OnDisk,
        journal: JournalId,
    ) -> Result<AnyStateMachine, MemberError> {
        let path = self.machine_folder();
        let cannot = |words| {
            io::Error::other(format!(
                "the state machine does not open: {words}. If the disk is full, make room. If the machine's files are \
                 damaged, remove this folder: the member fills it again, from its snapshots or from another member"
            ))
        };
        let opened = self
            .environment
            .open_tree(&path)
            .and_then(|tree| Home::open(tree, journal.0, self.environment.buggify()))
            .and_then(|home| machine.open_at(home).map_err(cannot));
        opened.map_err(|source| MemberError::Folder { path, source })
    }

    /// Returns the folder of a leader's snapshots, and the last of them.
    fn recall_snapshot(
        &self,
        path: &Path,
        machine: &AnyStateMachine,
    ) -> Result<(SnapshotDir, Option<Stored>), StartError> {
        let snapshots = SnapshotDir::new(self.environment, path, &self.cluster, machine)
            .of_program(self.config.settings.program.clone());
        let last = if machine.has_applied().is_some() {
            snapshots.resume(machine)
        } else {
            snapshots.last()
        };
        let last = last.map_err(|error| match error {
            LastStateError::Folder(source) => {
                MemberError::Folder { path: path.to_owned(), source }.into()
            }
            LastStateError::File(name, error) => self.unusable(path.join(name), error, machine),
        })?;
        let last = match (last, self.config.begins) {
            (None, Some(state)) => self
                .begin(&snapshots, state)
                .map_err(|error| self.unusable(self.base.join(BEGINS), error, machine))?,
            (last, _) => last,
        };
        Ok((snapshots, last))
    }

    /// Says why the snapshot at this path cannot be used.
    fn unusable(
        &self,
        path: PathBuf,
        source: SnapshotError,
        machine: &AnyStateMachine,
    ) -> StartError {
        match source {
            SnapshotError::Outdated(outdated) => StartError::OldMachine(outdated),
            // The file's digest is correct. As with `apply`, the errors of a machine on disk count as local.
            SnapshotError::Machine(error) if OnDisk::of(machine).is_some() => {
                let source = io::Error::other(format!(
                    "{error}. The file {} is sound: keep it. If the disk is full, make room, then start the member \
                     again: nothing is lost",
                    path.display()
                ));
                MemberError::Folder { path: self.machine_folder(), source }.into()
            }
            source => MemberError::Snapshot { path, source }.into(),
        }
    }

    /// The folder with the files of a state machine on disk.
    fn machine_folder(&self) -> PathBuf {
        self.base.join(&self.member.data).join(disk_machine::FOLDER)
    }

    /// Turns the state with which the cluster begins into the leader's first snapshot. Returns `None` if the file with
    /// that state is not on this machine. The leader then fetches the snapshot from another leader.
    fn begin(
        &self,
        snapshots: &SnapshotDir,
        state: StateDigest,
    ) -> Result<Option<Stored>, SnapshotError> {
        let folder = self.environment.look_at_folder(self.base);
        let file = match SnapshotFile::open(folder, BEGINS) {
            Err(SnapshotError::File(error)) if error.kind() == io::ErrorKind::NotFound => {
                let (name, path) = (&self.member.name, self.base.join(BEGINS));
                tracing::info!(
                    "{name} asks the other leaders for the state that the cluster begins with: if none of them \
                     has it, copy it to {}",
                    path.display()
                );
                return Ok(None);
            }
            file => file?,
        };
        let first = snapshots.first(&file, state)?;
        snapshots.put_first(&first)?;
        Ok(Some(first))
    }

    /// The member's role of this kind, with its index in the cluster.
    pub(crate) fn party(&self, kind: RoleKind) -> Party {
        let given = self.member.place(kind);
        kind.party(given.map_or(self.place(kind), usize::from))
    }

    /// The folder with the role's journal.
    pub(crate) fn path(&self, kind: RoleKind) -> PathBuf {
        self.base.join(&self.member.data).join(kind.name())
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn Folder>, MemberError> {
        self.environment.lock_folder(path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => {
                let (path, source) = (path.to_owned(), JournalError::Missing);
                MemberError::Journal { path, source }
            }
            _ => MemberError::of_folder(path, source),
        })
    }

    fn journal_identity(&self, kind: RoleKind) -> Label {
        let member = format!("{}/{}", self.member.name, kind.name());
        Label { cluster: ClusterIdentity::clone(&self.cluster), member }
    }

    /// The index of the role among all roles of the same kind, in the order of the configuration.
    fn place(&self, kind: RoleKind) -> usize {
        let before = self.config.members.iter().take_while(|other| other.name != self.member.name);
        before.filter(|other| kind.address(other).is_some()).count()
    }
}
