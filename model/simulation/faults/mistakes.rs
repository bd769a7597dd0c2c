//! The mistakes of an operator. After each, the member must refuse to start, and its message must name the mistake.

use std::collections::BTreeMap;

use fastrand::Rng;
use synod_machine::UNNAMED;
use synod_paxos::AnyStateMachine;

use crate::config::ClusterConfig;
use crate::env::folder::Folder;
use crate::env::tree::{TemporaryTree, Tree, copy_folder};
use crate::model::lab::chaos::plan::{Mistake, OLDER, entries};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::disk::{Disk, SECTOR};
use crate::model::simulation::cluster::machines::impostor;
use crate::model::simulation::cluster::member::{Member, Standing, StartOptions};
use crate::model::simulation::cluster::role::Role;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::mutants::ShellFault;
use crate::storage::journal::identity::{IDENTITY, segment_name};
use crate::storage::journal::segment::{oldest_needed, used};

/// In a cluster of fewer members than this, there may be too few others to refuse a member.
pub const MIN_MEMBERS: usize = 3;

#[derive(Debug)]
pub(super) struct OngoingMistake {
    member: usize,
    /// `None` for a damaged journal.
    mistake: Option<Mistake>,
    /// The member's disks when the fault began, and the number of its installation.
    older: Vec<Disk>,
    installation: u32,
    /// True if nobody needs to notice the mistake: a peer was stopped before it could hear of the member's last start,
    /// or the member may have been alone at the time of the copy. It then asks nobody, and its file is too old to tell.
    is_hidden: bool,
    /// The member's disks as they were before the mistake; empty until then.
    right: Vec<Disk>,
    /// The same for a state machine that is its own snapshot. A start with another journal deletes it.
    right_machine: Option<TemporaryTree>,
    /// True if the member was started with the mistake.
    is_made: bool,
    /// The message with which the member has refused to start, or has ended.
    pub(super) refusal: Option<String>,
}

impl OngoingMistake {
    pub(super) fn new(cluster: &Cluster, member: usize, mistake: Option<Mistake>) -> Self {
        let acceptors = cluster.listed().filter(|listed| listed.machine.has_acceptor).count();
        let may_be_alone = cluster.settings.has_spares() && acceptors < MIN_MEMBERS;
        OngoingMistake {
            member,
            mistake,
            older: cluster.members[member].copy_disks(),
            installation: cluster.members[member].installations,
            is_hidden: mistake == Some(Mistake::OlderCopy) && may_be_alone,
            right: Vec::new(),
            right_machine: None,
            is_made: false,
            refusal: None,
        }
    }

    pub(super) fn on_stop_of_peer(&mut self, cluster: &Cluster) {
        self.is_hidden |= !cluster.members[self.member].roles.iter().all(Role::is_known_to_all);
    }

    /// While members change, a mistake is made only between two changes, and once all members know each other's disks.
    fn would_be_noticed(&self, cluster: &Cluster, is_changing: bool) -> bool {
        let member = &cluster.members[self.member];
        if member.has_damaged_snapshot || !cluster.has_begun {
            return false;
        }
        !cluster.settings.has_spares()
            || member.standing == Standing::Listed
                && member.installations == self.installation
                && !self.is_hidden
                && !is_changing
                && cluster.listed().count() >= MIN_MEMBERS
                && cluster.listed_roles().all(Role::is_known_to_all)
    }

    /// Kills the member, makes the mistake, and starts the member again.
    pub(super) fn make(
        &mut self,
        cluster: &mut Cluster,
        is_changing: bool,
        random: &mut Rng,
    ) -> Result<(), Failure> {
        let would_be_noticed = self.would_be_noticed(cluster, is_changing);
        cluster.kill(self.member);
        if !would_be_noticed {
            return Ok(());
        }
        cluster.members[self.member].is_tampered = true;
        let member = &cluster.members[self.member];
        self.right = member.copy_disks();
        if cluster.settings.program.features().can_sync
            && let Some(folder) = member.machine_folder()
        {
            let copy = TemporaryTree::create(&std::env::temp_dir()).map_err(Failure::new)?;
            copy_folder(&folder, copy.root()).map_err(Failure::new)?;
            self.right_machine = Some(copy);
        }
        let mut config = Some(cluster.config.clone());
        self.is_made = match self.mistake {
            None => {
                let disk = &member.roles[random.usize(..member.roles.len())].disk;
                damage_one_of(needed_files(disk), disk, random)
            }
            Some(Mistake::OlderCopy) => {
                member.restore_disks(&self.older);
                let mut pairs = self.right.iter().zip(&self.older);
                !self.is_hidden && pairs.any(|(now, then)| entries(now) >= entries(then) + OLDER)
            }
            // The only founder asks nobody, and its file is the first one.
            Some(Mistake::MadeAnew) if self.member == 0 && cluster.config.members.len() == 1 => {
                false
            }
            Some(Mistake::Emptied | Mistake::MadeAnew) => {
                member.empty_disks();
                true
            }
            Some(Mistake::Exchanged) => exchange(cluster, self.member),
            Some(Mistake::OtherMachine) => has_named_machine(member),
            Some(mistake) => {
                let file =
                    mistake.file(&cluster.settings.file(), &member.name).map_err(Failure::new)?;
                config = file.and_then(|file| cluster.parse(&file).ok());
                // The changed quorums may be equal to the old ones.
                config.as_ref().is_none_or(|wrong| wrong.identity() != cluster.config.identity())
            }
        };
        match config {
            Some(config) if self.is_made => self.start(cluster, &config),
            Some(_) => {}
            // The file cannot even be parsed.
            None => self.refusal = Some(String::new()),
        }
        Ok(())
    }

    fn start(&mut self, cluster: &mut Cluster, config: &ClusterConfig) {
        let is_unnoticed = self
            .mistake
            .is_some_and(|mistake| cluster.variant.fault == Some(ShellFault::Unnoticed(mistake)));
        let options = StartOptions {
            is_new: self.mistake == Some(Mistake::MadeAnew),
            identity: is_unnoticed.then(|| cluster.config.identity()),
            skips_admission: is_unnoticed,
            machine: match self.mistake {
                Some(Mistake::OtherMachine) if is_unnoticed => Some(impostor()),
                Some(Mistake::OtherMachine) => Some(AnyStateMachine::default()),
                _ => None,
            },
        };
        if let Err(exit) = cluster.start_with(self.member, config, options) {
            cluster.members[self.member].end();
            self.refusal = Some(exit.words);
        }
    }

    /// Checks that the member has refused to take part. Then undoes the mistake, and starts the member.
    pub(super) fn undo(self, cluster: &mut Cluster) -> Result<(), Failure> {
        let member = &mut cluster.members[self.member];
        let is_admitted = member.roles.iter().any(Role::is_admitted);
        member.end();
        member.restore_disks(&self.right);
        if let Some((copy, folder)) = self.right_machine.as_ref().zip(member.machine_folder()) {
            std::fs::remove_dir_all(&folder).map_err(Failure::new)?;
            copy_folder(copy.root(), &folder).map_err(Failure::new)?;
        }
        member.is_tampered = false;
        cluster.start(self.member);

        let expected = self.mistake.map_or("", Mistake::refusal);
        let is_refused = if cluster.settings.has_spares() {
            // The words depend on who is left. The member may also wait for an operator.
            !is_admitted
        } else {
            self.refusal.as_ref().is_some_and(|words| words.is_empty() || words.contains(expected))
        };
        if self.is_made && !is_refused {
            let words = self.refusal.as_deref().unwrap_or("nothing, and takes part");
            fail!("a mistake is not refused by '{expected}': {words}");
        }
        Ok(())
    }
}

/// Replaces the data of a member by that of another one. Returns false if no other member has the same roles.
fn exchange(cluster: &Cluster, number: usize) -> bool {
    let roles = |member: &Member| (member.machine.has_leader, member.machine.has_acceptor);
    let member = &cluster.members[number];
    let mut others = cluster.members.iter().filter(|other| other.name != member.name);
    let Some(other) = others.find(|other| roles(other) == roles(member)) else { return false };
    member.restore_disks(&other.copy_disks());
    true
}

/// Returns true if the files of a member have the name of its state machine, because the member has taken part. Two
/// machines without a name cannot be told apart.
fn has_named_machine(member: &Member) -> bool {
    let is_name = |line: &str| line.strip_prefix("machine ").is_some_and(|name| name != UNNAMED);
    let mut files = member.disks().filter_map(|disk| disk.files().remove("peers"));
    files.any(|peers| String::from_utf8_lossy(&peers).lines().any(is_name))
}

/// Damages a segment or an identity file on a disk. Returns false if it has no such file.
pub fn damage_journal(disk: &Disk, random: &mut Rng) -> bool {
    damage_one_of(journal_files(disk), disk, random)
}

fn journal_files(disk: &Disk) -> BTreeMap<String, Vec<u8>> {
    let mut files = disk.files();
    files.retain(|name, _| name.starts_with("journal") || name == IDENTITY);
    files
}

/// The files of a journal without its obsolete segments. A power cut can bring these back, and nobody misses them.
fn needed_files(disk: &Disk) -> BTreeMap<String, Vec<u8>> {
    let mut files = journal_files(disk);
    // The head of a segment counts only once the segment has an entry.
    let last = files.iter().rfind(|(name, bytes)| *name != IDENTITY && used(bytes) > SECTOR);
    let Some((_, last)) = last else { return files };
    let oldest = segment_name(oldest_needed(last));
    files.retain(|name, _| name == IDENTITY || *name >= oldest);
    files
}

fn damage_one_of(files: BTreeMap<String, Vec<u8>>, disk: &Disk, random: &mut Rng) -> bool {
    let Some((name, contents)) = random.choice(files) else { return false };
    let at = random.usize(..used(&contents).max(1));
    match random.u8(..4) {
        0 => disk.clone().remove(&name).is_ok(),
        1 => disk.corrupt(&name, |bytes| bytes.truncate(at / 2)),
        _ => disk.corrupt(&name, |bytes| {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << random.u8(..8);
            }
        }),
    }
}
