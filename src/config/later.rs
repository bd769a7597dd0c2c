//! Configurations of later epochs: how a file and the members that the cluster has decided on fit together.
//!
//! The identity of a cluster always names its founders. A file that lists other members has a section `[founders]`.

use std::sync::Arc;

use synod_paxos::LeaderId;

use super::{Address, ClusterConfig, ConfigError, Founders, MAX_MEMBERS, MemberConfig, Settings};
use crate::advice::{Remedy, advice, current_file, either};
use crate::membership::identity::Founder;
use crate::membership::party::{Party, ROLE_KINDS, RoleKind};
use crate::membership::{MemberRole, Membership};

/// The party under which a socket knows the address with this index, if the address belongs to no known role.
pub(crate) fn stand_in(index: usize) -> Party {
    Party::Leader(LeaderId(u16::MAX.saturating_sub(index as u16)))
}

impl MemberConfig {
    /// A member with these addresses, whose data directory is `data/NAME`. If its host is a name, it listens on all
    /// addresses of its machine.
    pub fn new(name: &str, leader: Option<Address>, acceptor: Option<Address>) -> Self {
        let is_named =
            leader.iter().chain(&acceptor).any(|it| it.ip().is_none() && !it.is_loopback());
        let bind = is_named.then_some(std::net::Ipv6Addr::UNSPECIFIED.into());
        MemberConfig {
            name: name.to_owned(),
            data: format!("data/{name}").into(),
            leader,
            acceptor,
            bind,
            bind_port: None,
            places: [None; 2],
            is_given: false,
        }
    }
}

impl ClusterConfig {
    /// The same cluster for a member that this configuration lacks, or has at other addresses. Start the member with
    /// the result. It becomes a member only through a [`Change`](crate::Change).
    pub fn with_member(&self, mut member: MemberConfig) -> Result<Self, ConfigError> {
        let listed = self.listed();
        member.places = ROLE_KINDS.map(|kind| {
            let own =
                listed.active().find(|it| it.member == member.name && RoleKind::of(it) == kind);
            kind.address(&member)
                .map(|_| own.map_or(kind.free_place(&listed), |role| role.party).place())
        });
        member.is_given = true;
        // An earlier member may have had the same addresses.
        let mut members = self.placed(&listed);
        let namesake = members.iter().filter(|it| it.name == member.name);
        let displaced = namesake.flat_map(MemberConfig::addresses).cloned().collect();
        members.retain(|it| {
            it.name != member.name
                && !it.addresses().any(|at| member.addresses().any(|own| own == at))
        });
        members.push(member);
        let mut config = self.with_members(members, self.epoch());
        config.settings.displaced = displaced;
        config.check_addresses().map(|()| config)
    }

    /// The same cluster with only this member in it, for reading the member's files.
    pub(crate) fn with_only(&self, member: MemberConfig) -> Self {
        self.with_members(vec![member], self.epoch())
    }

    /// The epoch whose members this configuration lists.
    pub fn epoch(&self) -> u32 {
        self.settings.epoch
    }

    pub(crate) fn founders(&self) -> Arc<Founders> {
        self.settings.founders.clone().unwrap_or_else(|| {
            let roles = |member: &MemberConfig| Founder {
                name: member.name.clone(),
                leader: member.leader.is_some(),
                acceptor: member.acceptor.is_some(),
            };
            Arc::new(Founders {
                members: self.members.iter().map(roles).collect(),
                quorums: self.quorums.clone(),
            })
        })
    }

    /// The members of epoch 0, with the addresses that this configuration has of them.
    pub(crate) fn founding(&self) -> Membership {
        let mut founding =
            Membership { quorums: self.founders().quorums.clone(), ..(&self.identity()).into() };
        for role in &mut founding.roles {
            role.address = self.address(role).map(|it| it.to_string()).unwrap_or_default();
        }
        founding
    }

    /// The roles that this configuration lists, for clients. A configuration knows no disks.
    #[doc(hidden)]
    pub fn listed(&self) -> Membership {
        let names = ROLE_KINDS
            .iter()
            .flat_map(|kind| self.members.iter().filter(|it| kind.address(it).is_some()));
        let roles = self.parties().zip(names).map(|((party, address), member)| {
            MemberRole::founder(&member.name, party, address.to_string())
        });
        let mut listed =
            Membership { roles: roles.collect(), quorums: self.quorums.clone(), ..self.founding() };
        listed.epoch.number = self.epoch();
        listed
    }

    /// The address of a role. This configuration decides, unless a later epoch has set another address.
    pub(crate) fn address(&self, role: &MemberRole) -> Option<Address> {
        let own = self.written(role);
        let is_given = self.members.iter().any(|it| it.name == role.member && it.is_given);
        let own = own.filter(|_| is_given || self.epoch() >= role.moved);
        own.cloned().or_else(|| role.address.parse().ok())
    }

    fn written(&self, role: &MemberRole) -> Option<&Address> {
        RoleKind::of(role).address(self.members.iter().find(|it| it.name == role.member)?)
    }

    /// The address that this configuration has for a role, if a later epoch has set another, with advice for the case
    /// that the role runs there.
    pub(crate) fn overruled(&self, role: &MemberRole) -> Option<(&Address, String)> {
        let written = self.written(role).filter(|it| self.address(role).as_ref() != Some(it))?;
        let MemberRole { member, address, moved, .. } = role;
        let advice = advice(
            Remedy::Move,
            format_args!(
                "If the others have a quorum, {} with its addresses. If not, write the new addresses into {}, and restart \
                 all members with that file",
                either(format_args!("say `synod member move {member}`"), "apply `Change::move_to`"),
                current_file()
            ),
        );
        let words = format!(
            "the file and the epoch differ: {} runs at {written}, as the file of epoch {} says, but epoch {moved} has \
             set {address}, and the members look for it there. {advice}",
            role.name(),
            self.epoch()
        );
        Some((written, words))
    }

    /// The addresses that a member needs. If this configuration is newer than the membership, all its addresses follow
    /// under [stand-ins](stand_in), which are also the second result.
    pub(crate) fn address_book(
        &self,
        membership: &Membership,
    ) -> (Vec<(Party, Address)>, Vec<Party>) {
        let known =
            membership.roles.iter().filter_map(|role| Some((role.party, self.address(role)?)));
        let newer = self.parties().filter(|_| self.epoch() > membership.epoch.number);
        let seeds: Vec<_> =
            newer.enumerate().map(|(index, (_, at))| (stand_in(index), at.clone())).collect();
        let parties = seeds.iter().map(|(party, _)| *party).collect();
        (known.chain(seeds).collect(), parties)
    }

    /// The [address book](Self::address_book) with these addresses [on trial](crate::wire::trial). Their
    /// stand-ins are the second result.
    pub(crate) fn trial_book(
        &self,
        membership: &Membership,
        addresses: &[String],
    ) -> (Vec<(Party, Address)>, Vec<Party>) {
        let parties = (ROLE_KINDS.len() * MAX_MEMBERS..).map(stand_in);
        let tried = parties.zip(addresses.iter().filter_map(|address| address.parse().ok()));
        let book = self.address_book(membership).0.into_iter().chain(tried.clone()).collect();
        (book, tried.map(|(party, _)| party).collect())
    }

    /// This configuration with the members of another epoch.
    pub(crate) fn at(&self, membership: &Membership) -> Self {
        let config = self.with_members(self.placed(membership), membership.epoch.number);
        ClusterConfig { quorums: membership.quorums.clone(), ..config }
    }

    fn placed(&self, membership: &Membership) -> Vec<MemberConfig> {
        let member = |name: &str| {
            let roles = ROLE_KINDS.map(|kind| {
                membership.active().find(|it| it.member == name && RoleKind::of(it) == kind)
            });
            let [leader, acceptor] = roles.map(|role| self.address(role?));
            let places = roles.map(|role| Some(role?.party.place()));
            let new = MemberConfig { places, ..MemberConfig::new(name, leader, acceptor) };
            let Some(known) = self.members.iter().find(|it| it.name == name) else { return new };
            let stays = known.addresses().eq(new.addresses())
                || known.bind.is_some_and(|ip| ip.is_unspecified());
            MemberConfig {
                data: known.data.clone(),
                is_given: known.is_given,
                bind: if stays { known.bind } else { new.bind },
                bind_port: known.bind_port,
                ..new
            }
        };
        membership.members().into_iter().map(member).collect()
    }

    fn with_members(&self, members: Vec<MemberConfig>, epoch: u32) -> Self {
        let settings = Settings { founders: Some(self.founders()), epoch, ..self.settings.clone() };
        ClusterConfig { members, settings, ..self.clone() }
    }
}

impl RoleKind {
    pub(crate) fn of(role: &MemberRole) -> Self {
        if role.is_leader() { RoleKind::Leader } else { RoleKind::Acceptor }
    }

    /// The first place of this kind that no role has.
    pub(crate) fn free_place(self, membership: &Membership) -> Party {
        let mut parties = (0..=membership.roles.len()).map(|place| self.party(place));
        parties
            .find(|party| membership.roles.iter().all(|role| role.party != *party))
            .unwrap_or(Party::Client)
    }
}
