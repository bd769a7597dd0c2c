//! Changes the members of a running cluster.
//!
//! A change is safe whatever it says, because it is a Close in the log. The checks here only keep the cluster
//! available: a Close cannot be undone, and the next epoch needs a quorum of its own. So a change first
//! [tries out](crate::wire::trial) what that epoch will depend on. If it would have no quorum without a
//! new member, the member's leader joins alone. Its acceptor follows in another epoch, once the leader holds the state.

mod fitness;
mod handover;

use std::time::{Duration, Instant};

use synod_base::text::unknown;
use synod_paxos::{AcceptorId, AcceptorSet, DiskId, Quorums};
use thiserror::Error;

use super::census::{Census, MemberList};
use super::net::Net;
use super::status_client::StatusError;
use crate::advice::{Remedy, advice, current_file, either, force, replace_disk, status};
use crate::config::{Address, ClusterConfig, MemberConfig, check_name};
use crate::env::LONGEST;
use crate::membership::identity::shown;
use crate::membership::party::{ROLE_KINDS, RoleKind};
use crate::membership::{MemberRole, Membership};
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::Access;
use crate::wire::trial::Trial;

/// A role that has not answered after this time counts as down.
const SURVEY: Duration = Duration::from_secs(1);

/// A refusal is final once it has lasted this long. A member that has just been started needs a moment.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A change of one member. Applying the same change again does nothing twice.
///
/// ```no_run
/// # use std::time::Duration;
/// # fn run(config: synod::ClusterConfig) -> Result<(), synod::ChangeError> {
/// // n3 has lost its disk, and was started again after `Member::join`.
/// let members = synod::Change::replace("n3").apply(&config, Duration::from_secs(60), |_| {})?;
/// println!("epoch {}", members.epoch);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Change {
    verb: Verb,
    /// The member, with its new addresses if it gets any.
    member: MemberConfig,
    quorums: Option<Quorums>,
    is_forced: bool,
    needs_spare: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Add,
    Remove,
    Replace,
    Move,
    AddLearner,
    Promote,
    HandOver,
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verb = format!("{:?}", self.verb).to_lowercase().replace("learner", " --learner");
        write!(f, "{verb} {}", self.member.name)?;
        self.member.addresses().try_for_each(|address| write!(f, " {address}"))
    }
}

/// The reason why a [`Change`] has not been completed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The change makes no sense for this cluster.
    #[error("{0}")]
    Invalid(String),
    /// The cluster is not ready for the change, and has not been asked to make it.
    #[error("{0}. Nothing was changed")]
    Refused(String),
    /// The change may have been made, or may still be made. Apply it again, and keep all members running.
    #[error(
        "the change is not complete: {0}. Keep all members running, and say the same again: nothing is done twice"
    )]
    Unfinished(String),
}

use ChangeError::{Invalid, Refused, Unfinished};

fn lacks_role(name: &str, kind: RoleKind) -> ChangeError {
    let kind = kind.name();
    let add = either(
        format_args!("say: synod member add {name} --{kind} HOST:PORT"),
        "apply `Change::add`",
    );
    Invalid(format!("{name} has no {kind}: leave that address out, or {add}"))
}

/// Advises to replace the disk of this member, as a part of a sentence.
fn replace(name: &str) -> String {
    either(format_args!("say: synod member replace {name}"), "apply `Change::replace`")
}

impl Change {
    fn new(verb: Verb, member: MemberConfig) -> Self {
        Change { verb, member, quorums: None, is_forced: false, needs_spare: true }
    }

    /// Adds a member that runs at these addresses, after [`Member::join`](crate::Member::join). A member that has one
    /// role gets the other.
    pub fn add(member: &MemberConfig) -> Self {
        Change::new(Verb::Add, member.clone())
    }

    /// Adds a **learner**: a member that only follows. It has the state and serves [readers](crate::Reader), but never
    /// campaigns, and counts in no quorum. Only its leader joins. If it runs an acceptor too, that one waits.
    ///
    /// ```no_run
    /// # use std::{error::Error, path::Path, time::Duration};
    /// # use synod::*;
    /// # fn run(config: ClusterConfig, base: &Path, machine: AnyStateMachine) -> Result<(), Box<dyn Error>> {
    /// let n4 = MemberConfig::new("n4", "node4.example.org:7101".parse().ok(), None);
    /// let own = config.with_member(n4.clone())?;
    /// Member::join(&own, base, "n4")?;
    /// let learner = Member::start(&own, base, "n4", &machine)?;
    /// Change::add_learner(&n4).apply(&config, Duration::from_secs(60), |step| println!("{step}"))?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn add_learner(member: &MemberConfig) -> Self {
        Change::new(Verb::AddLearner, MemberConfig { acceptor: None, ..member.clone() })
    }

    /// Makes a learner an ordinary member, once it has caught up. If `member` has an acceptor, that one joins too.
    pub fn promote(member: &MemberConfig) -> Self {
        Change::new(Verb::Promote, member.clone())
    }

    /// Makes this member the primary, once it has caught up. The members stay as they are, and none of them stops.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # fn run(config: synod::ClusterConfig) -> Result<(), synod::ChangeError> {
    /// synod::Change::hand_over("n2").apply(&config, Duration::from_secs(10), |_| {})?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn hand_over(name: &str) -> Self {
        Change::new(Verb::HandOver, MemberConfig::new(name, None, None))
    }

    /// Removes a member, which need not be running. If it runs, it stops by itself.
    pub fn remove(name: &str) -> Self {
        Change::new(Verb::Remove, MemberConfig::new(name, None, None))
    }

    /// Gives a member the new disk with which it runs, after [`Member::join`](crate::Member::join). Its old disk is
    /// refused from then on.
    pub fn replace(name: &str) -> Self {
        Change::replace_at(&MemberConfig::new(name, None, None))
    }

    /// Like [`replace`](Change::replace), for a member whose new disk is at these addresses.
    pub fn replace_at(member: &MemberConfig) -> Self {
        Change::new(Verb::Replace, member.clone())
    }

    /// Gives these addresses to a member that runs there with its old data directory.
    pub fn move_to(member: &MemberConfig) -> Self {
        Change::new(Verb::Move, member.clone())
    }

    /// Sets the quorums of the next epoch. A cluster with other quorums than majorities needs them whenever its number
    /// of acceptors changes.
    pub fn with_quorums(self, quorums: Quorums) -> Self {
        Change { quorums: Some(quorums), ..self }
    }

    /// Makes the change even if too few members answer, if the new member seems too small for the state, or if the last
    /// change is not released.
    pub fn forced(self) -> Self {
        Change { is_forced: true, ..self }
    }

    /// Makes the change even if the cluster survives no failure afterwards, as when three members become two. Unlike a
    /// [forced](Self::forced) change, it is still refused if the cluster would stop.
    pub fn without_spare(self) -> Self {
        Change { needs_spare: false, ..self }
    }

    /// Makes the change. Returns once it is released, and the member takes part or may be switched off. `progress` is
    /// told what the change waits for.
    pub fn apply(
        &self,
        config: &ClusterConfig,
        within: Duration,
        mut progress: impl FnMut(&str),
    ) -> Result<MemberList, ChangeError> {
        let census = Net::new(config)
            .and_then(|net| net.may(Access::Member).and_then(|_| Census::new(config, net)));
        let census = census.map_err(|error| Refused(StatusError::from(error).to_string()))?;
        let mut changing = Changing::new(self.clone(), census, within);
        loop {
            if let Some(members) = changing.turn(&mut progress)? {
                return Ok(members);
            }
        }
    }

    /// True if this change removes a member that the cluster has forgotten, or has never known.
    pub(crate) fn removes_nobody_of(&self, membership: &Membership) -> bool {
        self.verb == Verb::Remove
            && membership.roles.iter().all(|role| role.member != self.member.name)
    }

    /// The next membership; `None` if the cluster already has what this change asks for.
    fn draft(&self, census: &Census) -> Result<Option<Membership>, ChangeError> {
        let (name, now) = (&self.member.name, &census.membership);
        let is_member = now.members().contains(&&**name);
        if !is_member {
            check_name(name, "a member").map_err(Invalid)?;
        }
        let has_left = !is_member && now.roles.iter().any(|role| role.member == *name);
        let mut next = now.draft();
        match self.verb {
            Verb::Remove if has_left => return self.has_its_quorums(now).map(|()| None),
            Verb::Add | Verb::AddLearner
                if has_left && next.roles.iter().any(|role| role.member == *name) =>
            {
                return Err(Refused(format!("the removal of {name} is not released yet")));
            }
            Verb::Add | Verb::AddLearner => self.add_to(&mut next, census)?,
            _ if !is_member => {
                return Err(Invalid(unknown("member", name, now.members())));
            }
            Verb::Remove => {
                next.roles.iter_mut().for_each(|role| role.is_leaving |= role.member == *name)
            }
            Verb::Promote => self.promote_in(&mut next, census)?,
            Verb::HandOver => {}
            Verb::Replace | Verb::Move => {
                if let Some((kind, _)) = self.new_roles(now).next() {
                    return Err(lacks_role(name, kind));
                }
                let mut own = next.roles.iter_mut().filter(|role| role.member == *name);
                own.try_for_each(|role| self.renew(role, census))?;
            }
        }
        if next == now.draft() {
            // An upgrade may have closed further epochs since the same change was first applied.
            let newest = now.active().map(|role| role.since).fold(1, u32::max);
            let is_new = |role: &MemberRole| role.member == *name && role.since == newest;
            return match self.verb != Verb::Replace || now.active().any(is_new) {
                true => self.has_its_quorums(now).map(|()| None),
                false => Err(Refused(format!(
                    "{name} runs with the disk that the cluster knows: there is nothing to replace"
                ))),
            };
        }
        let after = next.acceptors().count();
        next.quorums = self.quorums_for(after, now)?;
        if let Some(kind) = ROLE_KINDS
            .into_iter()
            .find(|kind| next.active().all(|role| RoleKind::of(role) != *kind || role.is_learner))
        {
            return Err(Invalid(format!(
                "{name} is the only {}: add another one first",
                kind.name()
            )));
        }
        next.quorums.check(after).map_err(|error| Invalid(error.to_string()))?;
        census.config.at(&next).check_addresses().map_err(|error| Invalid(error.what))?;
        Ok(Some(next))
    }

    /// The quorums of the next epoch, which has this number of acceptors.
    fn quorums_for(&self, after: usize, now: &Membership) -> Result<Quorums, ChangeError> {
        let before = now.acceptors().count();
        match &self.quorums {
            Some(quorums) => Ok(quorums.clone()),
            None if before == after => Ok(now.quorums.clone()),
            None if now.sizes() == Quorums::Majority.sizes(before) => Ok(Quorums::Majority),
            None => Err(Invalid(format!(
                "this cluster has other quorums than majorities: name those for {after} acceptors with {}",
                either("--quorums", "`Change::with_quorums`")
            ))),
        }
    }

    /// Refuses quorums that differ from the cluster's, when there is nothing else to change.
    fn has_its_quorums(&self, now: &Membership) -> Result<(), ChangeError> {
        let plain = |quorums: &Quorums| {
            let (phase1, phase2) = quorums.sizes(now.acceptors().count());
            match quorums {
                Quorums::Majority => Quorums::Sizes { phase1, phase2 },
                _ => quorums.clone(),
            }
        };
        if self.quorums.as_ref().is_none_or(|quorums| plain(quorums) == plain(&now.quorums)) {
            return Ok(());
        }
        let (phase1, phase2) = now.sizes();
        Err(Refused(format!(
            "`{self}` has been done already, and the quorums are {phase1} and {phase2}. Other quorums can only come \
             with a change of members"
        )))
    }

    /// The roles that this change has addresses for, and that the member lacks.
    fn new_roles(&self, now: &Membership) -> impl Iterator<Item = (RoleKind, &Address)> {
        // A learner may run an acceptor, which waits for its promotion. It needs no change of its own until then.
        let stays_learner = matches!(self.verb, Verb::Replace | Verb::Move)
            && now.learners().any(|name| *name == self.member.name);
        let is_new = move |kind: &RoleKind| !stays_learner && self.role(now, *kind).is_none();
        let given = ROLE_KINDS.into_iter().filter(is_new);
        given.filter_map(|kind| Some((kind, kind.address(&self.member)?)))
    }

    fn role<'m>(&self, of: &'m Membership, kind: RoleKind) -> Option<&'m MemberRole> {
        of.active().find(|role| role.member == self.member.name && RoleKind::of(role) == kind)
    }

    fn add_to(&self, next: &mut Membership, census: &Census) -> Result<(), ChangeError> {
        let (name, now) = (&self.member.name, &census.membership);
        let is_learner = now.learners().any(|it| it == name);
        if now.members().contains(&&**name) && is_learner != (self.verb == Verb::AddLearner) {
            return Err(Invalid(match is_learner {
                true => format!(
                    "{name} only follows. {}",
                    either(
                        format_args!("Say: synod member promote {name}"),
                        "Apply `Change::promote`"
                    )
                ),
                false => format!("{name} is a member already, and more than a learner"),
            }));
        }
        let given =
            ROLE_KINDS.map(|kind| Some((kind.address(&self.member)?, self.role(now, kind))));
        let given = given.iter().flatten();
        if given.clone().next().is_none() {
            return Err(Invalid(format!("{name} has no address")));
        }
        let is_other = |(address, role): &(&Address, Option<&MemberRole>)| {
            role.is_some_and(|role| {
                census.config.address(role).as_ref() != Some(address)
                    || census.near(role).is_some_and(|answer| answer.disk != role.disk)
            })
        };
        let is_founder = given.clone().all(|(_, role)| role.is_some_and(|role| role.since == 0));
        if is_founder || given.clone().any(is_other) {
            return Err(Refused(format!(
                "{name} is a member already. For a new disk {}",
                replace(name)
            )));
        }
        self.add_new_roles(next, census)
    }

    fn promote_in(&self, next: &mut Membership, census: &Census) -> Result<(), ChangeError> {
        let name = &self.member.name;
        let Some(leader) = next.roles.iter_mut().find(|it| it.member == *name && it.is_learner)
        else {
            return Ok(());
        };
        if !self.is_forced && census.of(leader).is_none() {
            return Err(Refused(format!("{name} does not answer. Start it first")));
        }
        leader.is_learner = false;
        self.add_new_roles(next, census)
    }

    fn add_new_roles(&self, next: &mut Membership, census: &Census) -> Result<(), ChangeError> {
        let (name, number) = (&self.member.name, next.epoch.number.saturating_add(1));
        for (kind, address) in self.new_roles(&census.membership) {
            let (member, party, disk) =
                (name.clone(), kind.free_place(next), self.answer(kind, address, census)?.disk);
            next.roles.push(MemberRole {
                member,
                party,
                disk,
                since: number,
                address: address.to_string(),
                moved: number,
                is_leaving: false,
                is_learner: self.verb == Verb::AddLearner,
            });
        }
        Ok(())
    }

    /// Gives a role its new disk or its new address.
    fn renew(&self, role: &mut MemberRole, census: &Census) -> Result<(), ChangeError> {
        let (name, number) = (&self.member.name, census.membership.epoch.number.saturating_add(1));
        let (kind, old) = (RoleKind::of(role), census.config.address(role));
        let given = kind.address(&self.member);
        let address =
            given.or(old.as_ref()).ok_or_else(|| Invalid(format!("{name} has no address")))?;
        let answer = self.answer(kind, address, census)?;
        if census.runs_twice(role, address) {
            return Err(Refused(format!(
                "{name} answers at its old address too. Stop it there: two processes of one member must never run"
            )));
        }
        if answer.disk != role.disk {
            if self.verb == Verb::Move {
                return Err(Refused(format!(
                    "{name} has a new disk at {address}. If the old one is lost, {}",
                    advice(Remedy::ReplaceDisk, replace(name))
                )));
            }
            (role.disk, role.since) = (answer.disk, number);
        }
        // Until an epoch has set an address, each member takes it from its own file, which may differ from this one.
        let is_unset = self.verb == Verb::Move && role.moved == 0;
        if is_unset
            || role.since == number
            || given.is_some_and(|given| given.to_string() != role.address)
        {
            (role.address, role.moved) = (address.to_string(), number);
        }
        Ok(())
    }

    /// The answer of the member's role at this address, if the role is fit to take part.
    fn answer<'c>(
        &self,
        kind: RoleKind,
        address: &Address,
        census: &'c Census,
    ) -> Result<&'c GossipMessage, ChangeError> {
        let (name, membership) = (&self.member.name, &census.membership);
        let role = format!("{name}/{}", kind.name());
        // The answer of the other kind of role explains why this one is missing.
        let any_answer = || ROLE_KINDS.into_iter().find_map(|kind| census.at(address, kind));
        let Some(answer) = census.at(address, kind).or_else(any_answer) else {
            let given = ROLE_KINDS.iter().filter_map(|kind| {
                Some(format!(" --{} {}", kind.name(), kind.address(&self.member)?))
            });
            let given: String = given.collect();
            let advice = advice(
                Remedy::CompleteJoin,
                match self.verb {
                    Verb::Move => either(format_args!("synod node {name}{given}"), "restart it"),
                    _ => either(
                        format_args!("synod node {name} --join{given}"),
                        "see `ClusterBuilder::start`",
                    ),
                },
            );
            return Err(Refused(format!(
                "{name} does not answer at {address}. Start it there first: {advice}"
            )));
        };
        let is_known = membership.role(&role, answer.disk).is_some();
        let mut others = membership
            .active()
            .filter(|listed| listed.member != *name && census.of(listed).is_some());
        let unheard = others
            .find(|listed| answer.reached.is_none() && !answer.hears.contains(&listed.name()));
        let words = if answer.role != role {
            format!("{} answers at {address}, and not {role}", shown(&answer.role))
        } else if !is_known && (answer.disk == DiskId::FOUNDER || answer.reached.is_some()) {
            let advice = replace_disk();
            format!("{name} runs with a disk that it has had before: {advice}")
        } else if let Some(primary) = census.primary().filter(|it| it.machine != answer.machine) {
            format!(
                "{name} runs the state machine {}, and not {}",
                shown(&answer.machine),
                shown(&primary.machine)
            )
        } else if answer.speaks < membership.version {
            format!("{name} runs an older version of synod than the cluster needs")
        } else if let Some(other) = unheard {
            format!(
                "{name} gets no answer from {}. See whether the ports between them are open",
                other.name()
            )
        } else {
            return Ok(answer);
        };
        Err(Refused(words))
    }

    fn without_primary(&self, census: &Census) -> ChangeError {
        let is_stranded = |role: &&MemberRole| {
            role.moved > 0 && census.of(role).is_some_and(|it| it.reached < Some(role.moved))
        };
        let advice = match (census.misplaced(), census.membership.active().find(is_stranded)) {
            (Some(words), _) => format!("Here {words}"),
            (_, Some(role)) if self.verb != Verb::Move => format!(
                "{} runs, and has not caught up. Start the members that are down, or let the others reach it at {}. {}",
                role.name(),
                role.address,
                advice(
                    Remedy::Move,
                    format_args!(
                        "For another address, edit {}, and restart them with it",
                        current_file()
                    )
                )
            ),
            _ if self.verb == Verb::Move => advice(
                Remedy::Move,
                format_args!(
                    "If there is no quorum without this member, change its addresses in {}, and restart all members with it",
                    current_file()
                ),
            ),
            _ => advice(
                Remedy::RegainQuorum,
                format_args!(
                    "If most disks are lost for good, see {}",
                    either("`synod recover`", "`Rescued`")
                ),
            ),
        };
        Refused(format!(
            "nobody is primary, and even a forced change needs one: {} tells why. {advice}",
            status()
        ))
    }

    /// Checks that the next epoch can work, and can be released.
    fn check(&self, next: &Membership, census: &Census) -> Result<(), ChangeError> {
        let is_ready = |role: &MemberRole| match role.member == self.member.name {
            true => census.of(role).is_some(),
            false => takes_part(role, census),
        };
        let mut down = next.members();
        down.retain(|name| next.active().any(|role| role.member == *name && !is_ready(role)));
        let advice = match down.iter().find(|name| fitness::is_cut_off(census, name)) {
            Some(name) => {
                format!("{name} runs, and does not answer the primary: mend the network first")
            }
            None => format!("Start {} first", down.join(", ")),
        };
        let (down, all) = (down.join(", "), next.members().join(", "));
        let leaders = next.electable();
        let words = if spare(next, is_ready).is_none() {
            format!(
                "the cluster would stop: its members would be {all}, and it has no quorum without {down}. {advice}"
            )
        } else if 2 * leaders.clone().filter(|role| is_ready(role)).count() <= leaders.count() {
            format!(
                "the change could not be released: most of the leaders must save the state. {advice}"
            )
        } else if self.needs_spare
            && spare(next, is_ready) == Some(0)
            && spare(&census.membership, is_ready) > Some(0)
        {
            format!(
                "with {all}, the next failure would stop the cluster. Say {} if you want that",
                force()
            )
        } else {
            return Ok(());
        };
        if self.is_forced { Ok(()) } else { Err(Refused(words)) }
    }

    /// Checks what the trial has found out about the roles that get a disk or an address.
    fn check_trial(&self, next: &Membership, census: &Census) -> Result<(), ChangeError> {
        if let Some(words) = renewed(next).find_map(|role| fitness::unreached(census, role)) {
            return Err(Refused(words));
        }
        let mut empty = renewed(next).filter(|role| role.since > next.epoch.number);
        let words = empty.find_map(|role| fitness::cramped(census, role));
        words.filter(|_| !self.is_forced).map_or(Ok(()), |words| Err(Refused(words)))
    }

    /// The epoch that must come first: it has the new leader, but not yet the acceptor that would fail with it.
    fn first_step(&self, next: &Membership, census: &Census) -> Option<Membership> {
        let now = &census.membership;
        if self.new_roles(now).count() < ROLE_KINDS.len() || !needs_newcomer(next, census) {
            return None;
        }
        let mut first = Membership { quorums: now.quorums.clone(), ..next.clone() };
        first.roles.retain(|role| role.member != self.member.name || role.is_leader());
        Some(first)
    }

    /// True if this change promotes a learner that has not caught up yet.
    fn waits_for_learner(&self, census: &Census) -> bool {
        let leader = self.role(&census.membership, RoleKind::Leader);
        self.verb == Verb::Promote
            && !self.is_forced
            && leader.is_some_and(|it| it.is_learner && !handover::has_caught_up(it, census))
    }

    /// True after the [first step](Self::first_step), until the new leader has the state.
    fn waits_for_leader(&self, census: &Census) -> bool {
        let now = &census.membership;
        self.verb == Verb::Add
            && self.new_roles(now).any(|(kind, _)| kind == RoleKind::Acceptor)
            && self
                .role(now, RoleKind::Leader)
                .is_some_and(|it| it.since > 0 && !it.is_learner && !has_arrived(it, census))
    }
}

/// The roles to which a draft gives a disk or an address.
fn renewed(draft: &Membership) -> impl Iterator<Item = &MemberRole> {
    draft.active().filter(|role| role.moved > draft.epoch.number)
}

/// The number of ready acceptors that may fail; `None` if they are no quorum.
fn spare(of: &Membership, is_ready: impl Fn(&MemberRole) -> bool) -> Option<usize> {
    let ready = of.acceptors().filter(|role| is_ready(role));
    let ready: AcceptorSet = ready.map(|role| AcceptorId(role.party.place() as u8)).collect();
    let (all, (phase1, phase2)) = (of.acceptors().count(), of.sizes());
    let works = of.quorums.phase1(ready, all) && of.quorums.phase2(ready, all);
    ready.len().checked_sub(phase1.max(phase2)).filter(|_| works)
}

/// True if the acceptors that take part now are no quorum of this draft.
fn needs_newcomer(draft: &Membership, census: &Census) -> bool {
    spare(draft, |role| role.moved <= draft.epoch.number && takes_part(role, census)).is_none()
}

/// That a role answers the tool is not enough: it may be cut off from the others.
fn takes_part(role: &MemberRole, census: &Census) -> bool {
    census.of(role).is_some_and(|it| it.reached.is_some())
        && !fitness::is_cut_off(census, &role.member)
}

fn has_arrived(role: &MemberRole, census: &Census) -> bool {
    census.of(role).is_some_and(|it| it.reached >= Some(role.since.max(role.moved)))
}

/// A change in progress. Its turns never wait beyond the next round of gossip messages.
#[derive(Debug)]
pub(crate) struct Changing {
    change: Change,
    pub(crate) census: Census,
    /// The last draft that was sent to a primary.
    sent: Option<Membership>,
    /// True once the cluster has what the change asks for.
    pub(crate) is_made: bool,
    /// True once the cluster has the first of two epochs.
    is_half_made: bool,
    waits_for: String,
    began: Instant,
    refused_since: Option<Instant>,
    deadline: Instant,
}

/// What a change does next.
enum Next {
    Wait(String),
    Send(Membership, Vec<u8>),
    Return,
}

impl Changing {
    pub(crate) fn new(change: Change, mut census: Census, within: Duration) -> Self {
        census.include(change.member.addresses().cloned().collect());
        // This asks each role for its findings.
        census.trial = Some(Trial::Ask { number: census.token, addresses: Vec::new() });
        let (began, waits_for) = (census.now(), String::new());
        let deadline = began + within.min(LONGEST);
        Changing {
            change,
            census,
            sent: None,
            is_made: false,
            is_half_made: false,
            waits_for,
            began,
            refused_since: None,
            deadline,
        }
    }

    /// Returns the members once the change is complete.
    pub(crate) fn turn(
        &mut self,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Option<MemberList>, ChangeError> {
        self.census.listen().map_err(|error| self.failure(StatusError::from(error).to_string()))?;
        let now = self.census.now();
        if now < self.census.sends_at {
            return Ok(None);
        }
        let next = self.next();
        self.refused_since = next.is_err().then(|| self.refused_since.unwrap_or(now));
        let is_final = !self.may_have_begun()
            && self.refused_since.is_some_and(|since| now >= since + TIMEOUT);
        let (waits_for, draft, close) = match next {
            Ok(Next::Return) => return Ok(Some(self.census.list())),
            Ok(Next::Send(draft, close)) => {
                (format!("epoch {} is not closed yet", draft.epoch.number), Some(draft), close)
            }
            Err(error @ Invalid(_)) if self.sent.is_none() => return Err(error),
            Err(error @ Unfinished(_)) if is_final || now >= self.deadline => return Err(error),
            Ok(Next::Wait(words)) | Err(Refused(words) | Invalid(words) | Unfinished(words)) => {
                (words, None, Vec::new())
            }
        };
        if is_final || now >= self.deadline {
            return Err(self.failure(waits_for));
        }
        // The first questions are still to be sent.
        if self.waits_for != waits_for
            && (self.census.has_answers().is_ok() || now >= self.began + SURVEY)
        {
            progress(&waits_for);
            self.waits_for = waits_for;
        }
        if self.census.greet(&close).map_err(|error| self.failure(error.to_string()))? {
            self.sent = draft;
        }
        Ok(None)
    }

    /// A Close that seems lost may still be chosen, so nothing is certain once it was sent.
    pub(crate) fn may_have_begun(&self) -> bool {
        self.sent.is_some() || self.is_half_made
    }

    fn failure(&self, words: String) -> ChangeError {
        if self.may_have_begun() || self.is_made { Unfinished(words) } else { Refused(words) }
    }

    /// Puts the new addresses of this draft on trial. Returns false if they are on trial already.
    fn begin_trial(&mut self, draft: &Membership) -> bool {
        let new: Vec<String> = renewed(draft).map(|role| role.address.clone()).collect();
        let Some(Trial::Ask { number, addresses }) = &mut self.census.trial else { return false };
        let is_new = *addresses != new;
        if is_new {
            (*number, *addresses) = (number.wrapping_add(1), new);
        }
        is_new
    }

    fn next(&mut self) -> Result<Next, ChangeError> {
        self.census.has_answers().map_err(|error| Refused(error.to_string()))?;
        if self.change.verb == Verb::HandOver {
            return self.hand_over();
        }
        let now = &self.census.membership;
        if let Some(sent) = self.sent.take_if(|sent| sent.epoch.number < now.epoch.number) {
            let is_it = |kind| self.change.role(&sent, kind) == self.change.role(now, kind);
            let is_chosen = ROLE_KINDS.into_iter().all(is_it) && sent.quorums == now.quorums;
            self.is_made = is_chosen && self.change.new_roles(now).next().is_none();
            self.is_half_made |= is_chosen;
        }
        if !self.is_made {
            if let Some(next) = self.make()? {
                return Ok(next);
            }
            self.is_made = true;
        }
        let Changing { change, census, .. } = self;
        let (name, now) = (&change.member.name, &census.membership);
        let mut own = now.active().filter(|role| role.member == *name).peekable();
        if change.verb != Verb::Remove && own.peek().is_none() {
            return Err(Invalid(format!("another change has removed {name} in the meantime")));
        }
        Ok(match (own.all(|role| has_arrived(role, census)), now.is_released) {
            (false, _) => Next::Wait(format!(
                "epoch {} has begun, and {name} has not caught up yet",
                now.epoch.number
            )),
            (true, false) => Next::Wait(format!(
                "epoch {} has begun, and too few of its leaders have saved the state",
                now.epoch.number
            )),
            (true, true) => Next::Return,
        })
    }

    /// The next step towards a Close; `None` if the cluster already has what the change asks for.
    fn make(&mut self) -> Result<Option<Next>, ChangeError> {
        let wait = |words: &str| Ok(Some(Next::Wait(words.to_owned())));
        let (change, census) = (&self.change, &self.census);
        // A member that has just started would count as down.
        let starts = |role: &MemberRole| census.of(role).is_some_and(|it| it.reached.is_none());
        let is_early = !census.is_complete() || census.membership.active().any(starts);
        if is_early && census.now() < self.began + SURVEY {
            return wait("not all members have answered");
        }
        if census.is_confirming() && census.now() < self.began + TIMEOUT {
            return wait("no quorum has confirmed the primary yet");
        }
        if change.waits_for_leader(census) {
            self.is_half_made = true;
            return wait(&format!(
                "the leader of {0} has joined, and has not caught up yet, so its acceptor does not count. If {0} \
                 cannot hold the state, {1}",
                change.member.name,
                either(
                    format_args!("say: synod member remove {} --force", change.member.name),
                    "apply a forced `Change::remove`"
                )
            ));
        }
        let draft = change.draft(census);
        if matches!(draft, Ok(None)) && census.confirmed().is_none() {
            return Err(Unfinished(format!(
                "epoch {} has it, but no quorum confirms that no later one has undone it",
                census.membership.epoch.number
            )));
        }
        if census.primary().is_none() && !matches!(draft, Ok(None)) {
            return Err(change.without_primary(census));
        }
        let Some(draft) = draft? else { return Ok(None) };
        if change.waits_for_learner(census) {
            return wait(&format!("{} has not caught up with the primary", change.member.name));
        }
        change.check(&draft, census)?;
        if self.begin_trial(&draft) {
            return wait("the members try the new addresses");
        }
        let (change, census) = (&self.change, &self.census);
        change.check_trial(&draft, census)?;
        if !census.membership.is_released && !change.is_forced {
            return wait(&format!(
                "the last change is not released yet. If it waits for a member that is lost, say {}",
                force()
            ));
        }
        let too_many =
            || Invalid("these are too many members, or their names are too long".to_owned());
        let close = draft.close().ok_or_else(too_many)?;
        Ok(Some(match change.first_step(&draft, census) {
            Some(first) => {
                first.close().map(|close| Next::Send(first, close)).ok_or_else(too_many)?
            }
            None => Next::Send(draft, close),
        }))
    }
}
