//! Asks a cluster who its members are, and who answers at each address.
//!
//! Members may be behind, and may be cut off. What they say is current only once it is
//! [confirmed](super::confirmation).

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use serde::Serialize;
use synod_paxos::{DiskId, Instance, LeaderId};

use super::confirmation::{Confirmation, Confirmed};
use super::net::{Inbox, Net};
use super::status_client::StatusError;
use crate::config::later::stand_in;
use crate::config::{Address, ClusterConfig, MemberConfig};
use crate::env::LONGEST;
use crate::membership::party::{Party, RoleKind};
use crate::membership::{MemberRole, Membership};
use crate::wire::gossip::GossipMessage;
use crate::wire::notice::Notice;
use crate::wire::trial::Trial;
use crate::wire::{Kind, WireError, encode_one};

/// The time between two rounds of gossip messages.
const ROUND: Duration = Duration::from_millis(50);

/// An answer counts for this long. It covers a member that waits for a slow disk.
const FRESH: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Answer {
    gossip: GossipMessage,
    at: Instant,
    /// A random number that the sender has drawn at its start.
    incarnation: u32,
}

/// The last answers from one address. The two roles of a member may share it.
#[derive(Debug, Default)]
struct Answers {
    leader: Option<Answer>,
    acceptor: Option<Answer>,
}

impl Answers {
    fn set(&mut self, answer: Answer) {
        let is_of_leader = answer.gossip.role.ends_with(RoleKind::Leader.name());
        *if is_of_leader { &mut self.leader } else { &mut self.acceptor } = Some(answer);
    }

    fn recent(&self, kind: RoleKind, now: Instant) -> Option<&Answer> {
        let last = if kind == RoleKind::Leader { &self.leader } else { &self.acceptor };
        last.as_ref().filter(|answer| now < answer.at + FRESH)
    }
}

/// Greets addresses again and again, and keeps their last answers.
#[derive(Debug)]
pub(crate) struct Census {
    pub(super) config: ClusterConfig,
    /// The latest membership that anybody has told of.
    pub(crate) membership: Membership,
    /// Describes a process of another cluster that has answered.
    pub(super) stranger: Option<String>,
    net: Net,
    inbox: Inbox,
    answers: Vec<(Address, Answers)>,
    /// The token for the first address. Each further address has the next number.
    pub(super) token: u64,
    /// What a change asks of all roles with each gossip message.
    pub(super) trial: Option<Trial>,
    /// The leader to which primaries are told to hand over.
    pub(super) successor: Option<LeaderId>,
    /// The end of the primary's log at the last rounds, oldest first.
    ends: [Option<Instance>; 3],
    confirmation: Confirmation,
    pub(crate) sends_at: Instant,
}

impl Census {
    pub(crate) fn new(config: &ClusterConfig, net: Net) -> io::Result<Self> {
        let random = net.environment().unique()?;
        let mut census = Census {
            config: config.clone(),
            membership: config.founding(),
            stranger: None,
            inbox: Inbox::default(),
            answers: Vec::new(),
            token: random as u64,
            confirmation: Confirmation::new((random >> 64) as u64),
            trial: None,
            successor: None,
            ends: Default::default(),
            sends_at: net.now(),
            net,
        };
        census.include(config.parties().map(|(_, address)| address.clone()).collect());
        Ok(census)
    }

    pub(super) fn now(&self) -> Instant {
        self.net.now()
    }

    /// Looks for the disks that the cluster lists for this member, at all other addresses that it may have. Returns the one at
    /// which such a disk answers within this time.
    pub(crate) fn find_elsewhere(
        mut self,
        member: &MemberConfig,
        within: Duration,
    ) -> Result<Option<Address>, StatusError> {
        let roles: Vec<MemberRole> =
            self.membership.active().filter(|role| role.member == member.name).cloned().collect();
        let mut others: Vec<Address> =
            roles.iter().filter_map(|role| role.address.parse().ok()).collect();
        others.extend(self.config.settings.displaced.iter().cloned());
        others.retain(|other| member.addresses().all(|own| own != other));
        if others.is_empty() {
            return Ok(None);
        }
        self.include(others.clone());
        let census = self.wait(within, |_| false)?;
        let runs_at = |address: &Address, role: &MemberRole| {
            let answer = census.at(address, RoleKind::of(role));
            answer.is_some_and(|answer| answer.role == role.name() && answer.disk == role.disk)
        };
        Ok(others.into_iter().find(|address| roles.iter().any(|role| runs_at(address, role))))
    }

    /// Greets these addresses too.
    pub(super) fn include(&mut self, mut addresses: Vec<Address>) {
        let mut known: BTreeSet<Address> = self.answers.iter().map(|(at, _)| at.clone()).collect();
        addresses.retain(|address| known.insert(address.clone()));
        if !addresses.is_empty() {
            self.answers.extend(addresses.into_iter().map(|address| (address, Answers::default())));
            let book = self
                .answers
                .iter()
                .enumerate()
                .map(|(index, (at, _))| (stand_in(index), at.clone()));
            self.net.place(book.collect());
            self.sends_at = self.now();
        }
    }

    /// Greets all addresses if a round is due. Primaries also get this Close, unless it is empty. Returns true if a
    /// Close was sent.
    pub(crate) fn greet(&mut self, close: &[u8]) -> Result<bool, StatusError> {
        if self.now() < self.sends_at {
            return Ok(false);
        }
        self.sends_at = self.now() + ROUND;
        self.ends = [self.ends[1], self.ends[2], self.primary().and_then(|it| it.end)];
        let mut is_sent = false;
        for (index, (_, answers)) in self.answers.iter().enumerate() {
            let is_primary = answers.leader.as_ref().is_some_and(|answer| answer.gossip.is_primary);
            let close = if is_primary { close.to_vec() } else { Vec::new() };
            is_sent |= !close.is_empty();
            let (stage, token) = (self.membership.stage(), self.token.wrapping_add(index as u64));
            let trial = self.trial.clone();
            let gossip = GossipMessage {
                stage,
                token,
                close,
                trial,
                successor: self.successor.filter(|_| is_primary),
                asks: true,
                ..GossipMessage::default()
            };
            self.net.send(
                stand_in(index),
                &encode_one(self.net.me().header(Party::Client, 0), &gossip)?,
            );
        }
        if self.primary().is_none() {
            for role in self.membership.active().filter(|role| self.claim(role).is_some()) {
                self.send(role.party, &self.confirmation.read(self.net.me(), role.party)?);
            }
            self.follow_up()?;
        }
        Ok(is_sent)
    }

    fn follow_up(&self) -> Result<(), WireError> {
        let question = self.confirmation.follow_up(self.net.me(), self.membership.stage())?;
        question.iter().for_each(|(leader, frame)| self.send(*leader, frame));
        Ok(())
    }

    fn role(&self, party: Party) -> Option<&MemberRole> {
        self.membership.active().find(|role| role.party == party)
    }

    fn send(&self, to: Party, frame: &[u8]) {
        let address = self.role(to).and_then(|role| self.config.address(role));
        if let Some(index) = self.answers.iter().position(|(at, _)| Some(at) == address.as_ref()) {
            self.net.send(stand_in(index), frame);
        }
    }

    /// Waits for one datagram, but not beyond the next round.
    pub(crate) fn listen(&mut self) -> io::Result<()> {
        let Some(datagram) = self.net.receive_once(&mut self.inbox, self.sends_at)? else {
            return Ok(());
        };
        let (opened, now) = (datagram.opened(), self.now());
        if opened.kind == Kind::Notice {
            let notice = opened.message::<Notice>().ok();
            self.stranger = notice.map(|it| it.in_words("a member", self.net.me().cluster()));
        }
        if !self.net.me().is_meant(&opened.header) {
            return Ok(());
        }
        if let Ok(gossip) = opened.message() {
            let incarnation = opened.header.incarnation;
            self.on_answer(Answer { gossip, at: now, incarnation });
        }
        if self.confirmation.hear(&opened) {
            self.follow_up().map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn on_answer(&mut self, answer: Answer) {
        if let Some(membership) = answer.gossip.news(&self.membership) {
            self.include(
                membership.needed().filter_map(|role| self.config.address(role)).collect(),
            );
            self.membership = membership;
        }
        if let Some((_, answers)) =
            self.answers.get_mut(answer.gossip.token.wrapping_sub(self.token) as usize)
        {
            answers.set(answer);
        }
    }

    fn recent(&self, address: &Address, kind: RoleKind) -> Option<&Answer> {
        self.answers.iter().find(|(at, _)| at == address)?.1.recent(kind, self.now())
    }

    /// The recent answer of a role of this kind from this address.
    pub(super) fn at(&self, address: &Address, kind: RoleKind) -> Option<&GossipMessage> {
        Some(&self.recent(address, kind)?.gossip)
    }

    /// True if this role answers at its known address, and another process may answer at this one. One process may have
    /// both, as when one address is the host name of the other.
    pub(super) fn runs_twice(&self, role: &MemberRole, address: &Address) -> bool {
        let incarnation = |at: &Address| Some(self.recent(at, RoleKind::of(role))?.incarnation);
        let Some(known) = self.config.address(role).filter(|known| known != address) else {
            return false;
        };
        let is_one_process = incarnation(&known).is_some_and(|it| Some(it) == incarnation(address));
        self.of(role).is_some() && !is_one_process
    }

    /// The recent answer from the address of a role, whichever role of the same kind has given it.
    pub(super) fn near(&self, role: &MemberRole) -> Option<&GossipMessage> {
        self.at(&self.config.address(role)?, RoleKind::of(role))
    }

    /// The recent answer of a role with the right disk.
    pub(super) fn of(&self, role: &MemberRole) -> Option<&GossipMessage> {
        self.near(role).filter(|answer| answer.disk == role.disk && answer.role == role.name())
    }

    /// Tells of a role that runs at its address in the file, while the members look for it at that of a later epoch.
    pub(super) fn misplaced(&self) -> Option<String> {
        self.membership.active().filter(|role| self.of(role).is_none()).find_map(|role| {
            let (written, words) = self.config.overruled(role)?;
            self.at(written, RoleKind::of(role))
                .filter(|it| it.disk == role.disk && it.role == role.name())?;
            Some(words)
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.membership.active().all(|role| self.near(role).is_some())
    }

    /// The recent answer of a role that calls itself the primary of the last epoch.
    fn claim(&self, role: &MemberRole) -> Option<&GossipMessage> {
        self.of(role).filter(|it| it.is_primary && it.reached == Some(self.membership.epoch.number))
    }

    /// `Some` once this census knows all changes of the members that were chosen before it began.
    pub(crate) fn confirmed(&self) -> Option<Confirmed> {
        self.confirmation.confirmed()
    }

    /// The recent answer of the primary, if a quorum has confirmed it since this census began.
    pub(crate) fn primary(&self) -> Option<&GossipMessage> {
        self.claim(self.role(self.confirmed()?.leader)?)
    }

    /// The end of the primary's log a moment ago. A follower that is well hears of it within a heartbeat.
    pub(super) fn earlier_end(&self) -> Option<Instance> {
        self.ends.into_iter().flatten().next()
    }

    /// True if somebody calls itself primary, and no quorum has confirmed that yet.
    pub(super) fn is_confirming(&self) -> bool {
        self.primary().is_none() && self.membership.active().any(|it| self.claim(it).is_some())
    }

    /// Returns an error unless somebody has answered who knows at least the epoch of the file.
    pub(super) fn has_answers(&self) -> Result<(), StatusError> {
        let is_answered =
            self.answers.iter().any(|(_, it)| it.leader.is_some() || it.acceptor.is_some());
        match &self.stranger {
            _ if is_answered && self.membership.epoch.number >= self.config.epoch() => Ok(()),
            Some(words) => Err(StatusError::Stranger(words.clone())),
            None => Err(StatusError::Silence("any member in the file".to_owned())),
        }
    }

    /// Asks until the answers are enough, or until the time is over.
    pub(crate) fn take(
        config: &ClusterConfig,
        within: Duration,
        is_enough: fn(&Census) -> bool,
    ) -> Result<Self, StatusError> {
        Census::new(config, Net::new(config)?)?.wait(within, is_enough)
    }

    /// Asks until the answers are enough, but for no longer than `within`.
    fn wait(
        mut self,
        within: Duration,
        is_enough: fn(&Census) -> bool,
    ) -> Result<Self, StatusError> {
        let deadline = self.now() + within.min(LONGEST);
        while !is_enough(&self) && self.now() < deadline {
            self.greet(&[])?;
            self.listen()?;
        }
        self.has_answers().map(|()| self)
    }

    pub(super) fn list(&self) -> MemberList {
        let Membership { epoch, is_released, version, .. } = &self.membership;
        let mut members: Vec<ListedMember> = Vec::new();
        for listed in self.membership.needed() {
            let state = match (self.of(listed), self.near(listed)) {
                (None, Some(other)) if other.role == listed.name() => RoleState::OtherDisk,
                (None, _) => RoleState::Silent,
                (Some(_), _) if listed.is_leaving => RoleState::Leaving,
                (Some(GossipMessage { reached: None, .. }), _) => RoleState::Starting,
                (Some(own), _) if own.reached < Some(epoch.number) => RoleState::CatchingUp,
                (Some(own), _) if self.primary() == Some(own) => RoleState::Primary,
                (Some(_), _) => RoleState::Up,
            };
            let role = ListedRole {
                address: self.config.address(listed).map(|it| it.to_string()).unwrap_or_default(),
                disk: (listed.disk != DiskId::FOUNDER).then(|| format!("{:032x}", listed.disk.0)),
                since: listed.since,
                speaks: self.of(listed).map(|answer| answer.speaks),
                state,
            };
            if members.iter().all(|member| member.name != listed.member) {
                members.push(ListedMember {
                    name: listed.member.clone(),
                    leader: None,
                    acceptor: None,
                    learner: self.membership.learners().any(|it| it == listed.member),
                });
            }
            if let Some(member) = members.iter_mut().find(|member| member.name == listed.member) {
                *if listed.is_leader() { &mut member.leader } else { &mut member.acceptor } =
                    Some(role);
            }
        }
        // The configuration of a member that waits to join lists that member already.
        let lists_others = self.config.parties().any(|(party, _)| self.role(party).is_none());
        let config = if epoch.number > 0 || lists_others {
            self.config.at(&self.membership)
        } else {
            self.config.clone()
        };
        MemberList {
            epoch: epoch.number,
            begin: epoch.begin,
            released: *is_released,
            version: *version,
            confirmed: self.confirmed().is_some(),
            members,
            config,
            misplaced: self.misplaced(),
        }
    }
}

/// The members of a running cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MemberList {
    /// The number of changes since the cluster was founded.
    pub epoch: u32,
    /// The first instance that these members decide.
    pub begin: Instance,
    /// False while the cluster still needs the members of an earlier epoch.
    pub released: bool,
    /// The version of the protocol that the members speak with each other.
    pub version: u8,
    /// True if a quorum has confirmed that the list has all changes from before it was asked for. Otherwise the list is
    /// only what the members that answer remember.
    pub confirmed: bool,
    /// The members, including removed ones that are still needed.
    pub members: Vec<ListedMember>,
    /// The configuration with these members. [`ClusterConfig::to_toml`] gives its file.
    #[serde(skip)]
    pub config: ClusterConfig,
    /// See [`Census::misplaced`].
    #[serde(skip)]
    pub(crate) misplaced: Option<String>,
}

/// A member in a [`MemberList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ListedMember {
    /// The name of the member.
    pub name: String,
    /// The member's leader, if it has one.
    pub leader: Option<ListedRole>,
    /// The member's acceptor, if it has one.
    pub acceptor: Option<ListedRole>,
    /// True if the member only follows.
    pub learner: bool,
}

/// A role of a [`ListedMember`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ListedRole {
    /// The host and the port.
    pub address: String,
    /// The id of the role's journal; `None` for the first journal of a founder.
    pub disk: Option<String>,
    /// The first epoch with this journal.
    pub since: u32,
    /// The newest version of the protocol that the role speaks; `None` if it does not answer.
    pub speaks: Option<u8>,
    /// What the role is doing.
    pub state: RoleState,
}

/// What a role is doing. Later variants deserve more attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RoleState {
    /// The role takes part.
    Up,
    /// The role is the primary leader, as a quorum has confirmed.
    Primary,
    /// The role is removed, and must keep running until the change is released.
    Leaving,
    /// The role has not reached the cluster's epoch yet.
    CatchingUp,
    /// The role waits for the handshakes of other members.
    Starting,
    /// The role answers with a disk that the cluster has not named.
    OtherDisk,
    /// The role does not answer.
    Silent,
}

impl MemberList {
    /// Asks the cluster. One address of the configuration must answer. Waits at most `within` for silent members, and
    /// for the list to be [confirmed](MemberList::confirmed).
    pub fn ask(config: &ClusterConfig, within: Duration) -> Result<Self, StatusError> {
        MemberList::ask_over(Net::new(config)?, config, within)
    }

    pub(crate) fn ask_over(
        net: Net,
        config: &ClusterConfig,
        within: Duration,
    ) -> Result<Self, StatusError> {
        let is_enough = |census: &Census| census.is_complete() && census.primary().is_some();
        Ok(Census::new(config, net)?.wait(within, is_enough)?.list())
    }
}

/// The longest time for which [`ClusterConfig::current`] waits.
const BRIEFLY: Duration = Duration::from_millis(500);

impl ClusterConfig {
    /// Like [`current`](Self::current), with an instance above all writes so far, if a quorum confirms one.
    pub(crate) fn current_with_end(
        &self,
        within: Duration,
    ) -> (Self, Option<synod_paxos::Instance>) {
        match Census::take(self, within, |it| it.confirmed().is_some()) {
            Ok(census) => (census.list().config, census.confirmed().map(|it| it.until)),
            Err(_) => (self.clone(), None),
        }
    }

    /// This configuration with the latest members that anybody tells of, for a [`StatusClient`](crate::StatusClient).
    /// Returns an unchanged copy if nobody answers within half a second. Other clients follow changes by themselves.
    /// [`MemberList::ask`] tells whether the members are certainly current.
    pub fn current(&self) -> Self {
        let is_enough = |it: &Census| it.primary().is_some() || it.is_complete();
        Census::take(self, BRIEFLY, is_enough)
            .map_or_else(|_| self.clone(), |census| census.list().config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::common::three_members;

    /// Lets the first role answer at its own address and at another, with these incarnations.
    fn runs_twice(incarnations: [u32; 2]) -> bool {
        let config = three_members("census");
        let mut census = Census::new(&config, Net::new(&config).unwrap()).unwrap();
        let role = census.membership.active().next().unwrap().clone();
        let other: Address = "127.0.0.1:1".parse().unwrap();
        census.include(vec![other.clone()]);
        for (address, incarnation) in
            [config.address(&role).unwrap(), other.clone()].into_iter().zip(incarnations)
        {
            let gossip = GossipMessage { role: role.name(), disk: role.disk, ..Default::default() };
            let answer = Answer { gossip, at: census.now(), incarnation };
            census.answers.iter_mut().find(|(at, _)| *at == address).unwrap().1.set(answer);
        }
        census.runs_twice(&role, &other)
    }

    #[test]
    fn two_addresses_belong_to_one_process_only_if_it_names_one_incarnation() {
        assert!(!runs_twice([7, 7]));
        assert!(runs_twice([7, 8]));
    }
}
