//! Decides whether a member of a [`ClusterBuilder`] restarts, founds or joins, and prepares its folder.
//!
//! The folder has the cluster's file, which is written after the journals. Until it is there, a start begins anew. So does that
//! of a founder that has never taken part: it has promised nothing, and may have lost its disk when nobody could tell it so.
//!
//! **Architecture invariant: safety does not rest on this decision.** A disk that joins votes for nothing until the cluster
//! names it, and one that founds needs the confirmation of the other founders.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_paxos::AnyStateMachine;

use super::builder::ClusterBuilder;
use super::{Member, MemberError, invalid};
use crate::client::introduction::{FOUNDER_WAITS, Introduced};
use crate::config::{BEGINS, ClusterConfig, MAX_FILE, MemberConfig};
use crate::env::Environment;
use crate::env::folder::Folder;
use crate::membership::party::ROLE_KINDS;
use crate::storage::journal::disk::{Usage, usage};
use crate::storage::snapshots::SnapshotFile;
use crate::wire::introduction::Asker;

/// The name of the cluster's file in the member's folder.
const CONFIG: &str = "cluster.toml";

/// A member that joins waits this long for the first answer.
const JOINER_WAITS: Duration = Duration::from_secs(30);

/// Where the member's cluster may come from.
#[derive(Debug)]
pub(super) enum Origin {
    /// From the folder, from the other members, or from the founders.
    Any,
    /// The member founds it alone, with the state in this backup if there is one.
    Alone(Option<PathBuf>),
}

#[derive(Debug)]
pub(super) struct Start {
    pub(super) builder: ClusterBuilder,
    pub(super) own: MemberConfig,
    pub(super) folder: PathBuf,
    pub(super) machine: AnyStateMachine,
}

/// What the folder has of a member that has promised nothing.
#[derive(Debug)]
struct Unused {
    /// The ids of its journals.
    journals: Vec<u128>,
    /// The cluster in which they have run, so that others may remember them.
    cluster: Option<ClusterConfig>,
}

impl Start {
    pub(super) fn run(self, origin: Origin) -> Result<Member, MemberError> {
        let environment = Environment::system();
        environment.create_folder(&self.folder).map_err(|source| self.unusable(source))?;
        let mut folder =
            environment.lock_folder(&self.folder).map_err(|source| self.unusable(source))?;
        let saved = self.load(&*folder)?;
        let unused = self.unused_journals()?;
        if saved.is_some() && !self.data().exists() {
            return Err(MemberError::Unknown(format!(
                "{} is the folder of another member than {}, or has lost {}. Check the name. If the data is lost, remove the \
                 {CONFIG} too",
                self.folder.display(),
                self.own.name,
                self.own.data.display()
            )));
        }
        let cluster = match (saved, origin) {
            (Some(saved), Origin::Any) if !self.decides_again(&saved, unused.as_deref())? => {
                self.with_moved_founders(saved)?
            }
            (cluster, origin) => {
                let cluster = match (origin, unused.map(|journals| Unused { journals, cluster })) {
                    (Origin::Any, Some(unused)) => self.found_or_join(&unused)?,
                    (Origin::Any, None) => self.ask_for_file()?,
                    (Origin::Alone(backup), Some(unused)) if unused.cluster.is_none() => {
                        self.found_alone(backup.as_deref(), &unused)?
                    }
                    (Origin::Alone(_), _) => {
                        return Err(MemberError::Unknown(format!(
                            "{} has a member already: restart it with `start`, or take an empty folder for a new cluster",
                            self.folder.display()
                        )));
                    }
                };
                let saved = folder.replace(CONFIG, cluster.to_toml().as_bytes());
                saved.map_err(|source| self.unusable(source))?;
                cluster
            }
        };
        let config = self.for_member(&cluster)?;
        Member::start_with(
            &config,
            &self.folder,
            &self.own.name,
            &self.machine,
            &self.builder.conditions,
        )
    }

    fn data(&self) -> PathBuf {
        self.folder.join(&self.own.data)
    }

    /// Returns the ids of the member's journals, unless one of them may have promised something, or waits to be added.
    fn unused_journals(&self) -> Result<Option<Vec<u128>>, MemberError> {
        let mut journals = Vec::new();
        for path in ROLE_KINDS.map(|kind| self.data().join(kind.name())) {
            let folder = match Environment::system().lock_folder(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                folder => folder.map_err(|source| MemberError::of_folder(&path, source))?,
            };
            match usage(&*folder) {
                Usage::Nothing => {}
                Usage::UnusedFounder(id) => journals.push(id.0),
                Usage::Other => return Ok(None),
            }
        }
        Ok(Some(journals))
    }

    /// Returns true for a founder that has never taken part, and has others to ask.
    fn decides_again(
        &self,
        saved: &ClusterConfig,
        unused: Option<&[u128]>,
    ) -> Result<bool, MemberError> {
        let has_waited =
            unused.is_some_and(|journals| !journals.is_empty()) && saved.members.len() > 1;
        Ok(has_waited && self.own_founder()?.is_some())
    }

    /// Returns this member as the builder lists it, if it is one of several founders.
    fn own_founder(&self) -> Result<Option<MemberConfig>, MemberError> {
        let founders = self.builder.founders().map_err(invalid)?;
        let own = founders.iter().find(|founder| founder.name == self.own.name);
        Ok(own.filter(|_| founders.len() > 1).cloned())
    }

    /// Removes the member's [unused](Unused) files. The cluster's file goes first, so that a crash leads to no restart.
    fn discard(&self) -> Result<(), MemberError> {
        let discarded = self.folder.join("discarded");
        let mut folder = Environment::system().look_at_folder(&self.folder);
        let steps: [&mut dyn FnMut() -> io::Result<()>; 4] = [
            &mut || folder.remove(CONFIG).and_then(|()| folder.sync()),
            &mut || fs::remove_dir_all(&discarded),
            &mut || fs::rename(self.data(), &discarded),
            &mut || fs::remove_dir_all(&discarded),
        ];
        for step in steps {
            match step() {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(self.unusable(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn unusable(&self, source: io::Error) -> MemberError {
        MemberError::of_folder(&self.folder, source)
    }

    fn load(&self, folder: &dyn Folder) -> Result<Option<ClusterConfig>, MemberError> {
        let path = self.folder.join(CONFIG);
        let bytes = match folder.read(CONFIG, MAX_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.map_err(|source| MemberError::of_folder(&path, source))?,
        };
        let saved = ClusterConfig::from_bytes(&bytes)
            .map_err(|error| MemberError::Unknown(format!("{}: {error}", path.display())))?;
        self.builder.check_cluster(&saved, self.folder.display())?;
        Ok(Some(saved))
    }

    /// Gives the founders the addresses that the program has now. A change of members overrules these, as it does those of
    /// any file of epoch 0. In a later file, they would overrule the change.
    fn with_moved_founders(&self, mut saved: ClusterConfig) -> Result<ClusterConfig, MemberError> {
        if saved.epoch() > 0 {
            return Ok(saved);
        }
        for founder in self.builder.founders().map_err(invalid)? {
            if let Some(member) = saved.members.iter_mut().find(|it| it.name == founder.name) {
                *member =
                    MemberConfig { places: member.places, data: member.data.clone(), ..founder };
            }
        }
        Ok(saved)
    }

    /// Returns the configuration with which this member runs in that cluster.
    fn for_member(&self, cluster: &ClusterConfig) -> Result<ClusterConfig, MemberError> {
        Ok(self.builder.complete(cluster.with_member(self.own.clone()).map_err(invalid)?))
    }

    /// Creates the journals of a founder, unless it has them, and returns the cluster as it is to be saved.
    fn found(&self, cluster: ClusterConfig, unused: &Unused) -> Result<ClusterConfig, MemberError> {
        let adjusted = self.builder.complete(cluster.clone());
        adjusted.check().map_err(invalid)?;
        // These are part of the cluster's identity.
        let cluster =
            ClusterConfig { limits: adjusted.limits, quorums: adjusted.quorums, ..cluster };
        if unused.cluster.as_ref().is_none_or(|before| before.identity() != cluster.identity()) {
            self.discard()?;
        }
        Member::create(&self.for_member(&cluster)?, &self.folder, &self.own.name)?;
        Ok(cluster)
    }

    fn found_or_join(&self, unused: &Unused) -> Result<ClusterConfig, MemberError> {
        let name = &self.own.name;
        let Some(contacts) = self.builder.contacts(self.own.leader.as_ref()).map_err(invalid)?
        else {
            return Err(MemberError::Unknown(format!(
                "{} has no member, and {name} knows no other that could tell whether a disk is lost. Name the other \
                 founders, or a contact. A new cluster of one begins with `found_alone`",
                self.folder.display()
            )));
        };
        let founder = self.own_founder()?;
        tracing::info!("{name} has not taken part yet, and asks the other members for the cluster");
        let within = if founder.is_some() { FOUNDER_WAITS } else { JOINER_WAITS };
        let asker = Asker { member: name.clone(), journals: unused.journals.clone() };
        match (self.builder.introduce(&contacts, asker, within), founder) {
            (Ok(Introduced { config, may_found: true }), _) => self.found(config, unused),
            (Ok(Introduced { config, may_found: false }), _) => {
                let own = self.for_member(&config)?;
                self.discard()?;
                Member::join(&own, &self.folder, name)?;
                Ok(config)
            }
            (Err(MemberError::NoAnswer(_)), Some(founder)) if founder.leader != self.own.leader => {
                Err(MemberError::Unknown(format!(
                    "the list of founders has another address for {name} than the one at which it is started"
                )))
            }
            (Err(MemberError::NoAnswer(_)), Some(_)) => {
                let founders = self.builder.founders().map_err(invalid)?;
                self.found(self.builder.founding(founders).map_err(invalid)?, unused)
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Asks for the cluster's file, for a member that has journals without it, as after a crash while it began to join.
    fn ask_for_file(&self) -> Result<ClusterConfig, MemberError> {
        let contacts = self.builder.contacts(self.own.leader.as_ref()).map_err(invalid)?;
        let missing =
            || MemberError::of_folder(&self.folder.join(CONFIG), io::ErrorKind::NotFound.into());
        let contacts = contacts.ok_or_else(missing)?;
        let cluster = self.builder.introduce(&contacts, Asker::default(), JOINER_WAITS)?.config;
        Member::join(&self.for_member(&cluster)?, &self.folder, &self.own.name)?;
        Ok(cluster)
    }

    fn found_alone(
        &self,
        backup: Option<&Path>,
        unused: &Unused,
    ) -> Result<ClusterConfig, MemberError> {
        let mut cluster = self.builder.founding(vec![self.own.clone()]).map_err(invalid)?;
        if let Some(backup) = backup {
            let first = self.folder.join(BEGINS);
            let now = Environment::system().since_1970();
            let begins = SnapshotFile::at(backup)
                .and_then(|file| file.copy_to_begin(&self.machine, &first, now));
            let refuse =
                |why| MemberError::Unknown(format!("cannot restore {}: {why}", backup.display()));
            cluster.begins = Some(begins.map_err(refuse)?);
        }
        self.found(cluster, unused)
    }
}
