//! The members of an [epoch](synod_paxos::epoch) with their names and addresses.
//!
//! The log alone decides who votes: the actors read the Closes themselves. A host needs the membership to find the
//! other members, to shake hands with them, and to notice that its role has been removed.

pub mod identity;
pub mod names;
pub mod party;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use synod_base::codec;
use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::{DiskId, Epoch, LeaderId, Participant, Quorums, Roster};

use self::identity::ClusterIdentity;
use self::party::Party;

/// The version of the protocol that this program speaks. Each epoch names one, so that a later program can raise it once all
/// members run that. Stored epochs may name an earlier one, which counts as this: its members cannot have taken part since.
pub const VERSION: u8 = 9;

/// One role of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRole {
    pub member: String,
    pub party: Party,
    pub disk: DiskId,
    /// The first epoch that has named this disk.
    pub since: u32,
    pub address: String,
    /// The epoch that has set the address. Configuration files of earlier epochs have an outdated address.
    pub moved: u32,
    /// True if the role is removed, and only serves earlier epochs until they are released.
    pub is_leaving: bool,
    /// True for a leader that only follows. The protocol reads this too, so a Close has it apart from the details.
    #[serde(skip)]
    pub is_learner: bool,
}

impl MemberRole {
    pub fn founder(member: &str, party: Party, address: String) -> Self {
        let (member, disk) = (member.to_owned(), DiskId::FOUNDER);
        MemberRole {
            member,
            party,
            disk,
            since: 0,
            address,
            moved: 0,
            is_leaving: false,
            is_learner: false,
        }
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.party, Party::Leader(_))
    }

    /// The name of the role, such as "n2/acceptor".
    pub fn name(&self) -> String {
        format!("{}/{}", self.member, if self.is_leader() { "leader" } else { "acceptor" })
    }
}

/// How far a cluster has come: the number of an epoch, and whether all earlier epochs are released.
pub type Stage = (u32, bool);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub epoch: Epoch,
    pub is_released: bool,
    /// The version of the protocol that members speak in this epoch.
    pub version: u8,
    pub quorums: Quorums,
    pub roles: Vec<MemberRole>,
}

/// Epoch 0, without addresses.
impl From<&ClusterIdentity> for Membership {
    fn from(cluster: &ClusterIdentity) -> Self {
        let roles = cluster.roles().filter_map(|(party, _, at)| {
            Some(MemberRole::founder(&cluster.members.get(at)?.name, party, String::new()))
        });
        let (phase1, phase2) = cluster.quorums;
        let (epoch, quorums) = (Epoch::default(), Quorums::Sizes { phase1, phase2 });
        let version = cluster.id.first_version();
        Membership { epoch, is_released: true, version, quorums, roles: roles.collect() }
    }
}

impl Membership {
    /// Reads the members from the Close of an epoch; `None` if they are malformed. Later versions may append details.
    pub fn of(epoch: &Epoch, is_released: bool) -> Option<Self> {
        let Roster { leaders, acceptors, quorums, learners, details, .. } = epoch.roster()?;
        let (version, mut roles): (u8, Vec<MemberRole>) = codec::take(&mut &details[..]).ok()?;
        for role in &mut roles {
            role.is_learner = matches!(role.party, Party::Leader(id) if learners.contains(&id));
        }
        let is_plain = |role: &MemberRole| {
            let mut text = role.member.bytes().chain(role.address.bytes());
            role.party != Party::Client
                && text.all(|it| it.is_ascii_alphanumeric() || b"-_.:[]".contains(&it))
        };
        let names: BTreeSet<String> =
            roles.iter().filter(|it| is_plain(it)).map(MemberRole::name).collect();
        let parties: BTreeSet<Party> = roles.iter().map(|role| role.party).collect();
        let is_sound = names.len() == roles.len() && parties.len() == roles.len();
        let version = version.max(VERSION);
        let read = Membership { epoch: epoch.clone(), is_released, version, quorums, roles };
        (is_sound && read.participants(true) == leaders && read.participants(false) == acceptors)
            .then_some(read)
    }

    /// A copy to change, which describes the next epoch. Roles that are not needed any more are left out.
    pub fn draft(&self) -> Self {
        Membership { roles: self.needed().cloned().collect(), ..self.clone() }
    }

    /// The Close that makes this draft the next epoch; `None` if it is not a safe cluster, or too large for a command.
    pub fn close(&self) -> Option<Vec<u8>> {
        let roster = Roster {
            number: self.epoch.number.checked_add(1)?,
            leaders: self.participants(true),
            acceptors: self.participants(false),
            quorums: self.quorums.clone(),
            learners: self
                .active()
                .filter(|it| it.is_learner)
                .map(|it| LeaderId(it.party.place()))
                .collect(),
            details: codec::to_vec(&(self.version, &self.roles), MAX_COMMAND).ok()?,
        };
        Some(roster.encode()).filter(|close| self.after(close).is_some())
    }

    /// The membership that this Close would bring; `None` unless it is a sound Close of this epoch.
    pub fn after(&self, close: &[u8]) -> Option<Self> {
        let next = Epoch::after(self.epoch.begin, close).filter(|_| close.len() <= MAX_COMMAND)?;
        Membership::of(&next, false)
            .filter(|_| Some(next.number) == self.epoch.number.checked_add(1))
    }

    fn participants(&self, of_leaders: bool) -> Vec<Participant> {
        let participant = |MemberRole { party, disk, .. }: &MemberRole| {
            Some(Participant { place: party.place(), id: party.id()?, disk: *disk })
        };
        let mut participants: Vec<Participant> = self
            .active()
            .filter(|it| it.is_leader() == of_leaders)
            .filter_map(participant)
            .collect();
        participants.sort_by_key(|participant| participant.place);
        participants
    }

    pub fn stage(&self) -> Stage {
        (self.epoch.number, self.is_released)
    }

    /// The roles that decide this epoch.
    pub fn active(&self) -> impl Iterator<Item = &MemberRole> + Clone {
        self.roles.iter().filter(|role| !role.is_leaving)
    }

    /// The roles that must keep running.
    pub fn needed(&self) -> impl Iterator<Item = &MemberRole> {
        self.roles.iter().filter(|role| !role.is_leaving || !self.is_released)
    }

    pub fn acceptors(&self) -> impl Iterator<Item = &MemberRole> {
        self.active().filter(|role| !role.is_leader())
    }

    /// The leaders that may become primary.
    pub fn electable(&self) -> impl Iterator<Item = &MemberRole> + Clone {
        self.active().filter(|role| role.is_leader() && !role.is_learner)
    }

    /// The names of the members that only follow.
    pub fn learners(&self) -> impl Iterator<Item = &str> {
        self.active().filter(|role| role.is_learner).map(|role| &*role.member)
    }

    /// The needed role with this name, if it has this disk.
    pub fn role(&self, role: &str, disk: DiskId) -> Option<&MemberRole> {
        self.needed().find(|listed| listed.disk == disk && listed.name() == role)
    }

    /// The names of the members, in order of their first roles.
    pub fn members(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        self.active().map(|role| &*role.member).filter(|name| seen.insert(*name)).collect()
    }

    /// The sizes of the smallest quorums of both phases.
    pub fn sizes(&self) -> (usize, usize) {
        self.quorums.sizes(self.acceptors().count())
    }
}
