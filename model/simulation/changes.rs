//! An administrator who changes the members again and again while there are faults, with the product's own tool.
//!
//! Members are added, removed, moved and upgraded, and disks are lost for good and replaced. Former members are left
//! running or come back, until their machines are emptied for other members. Sometimes a new address is first given
//! under a name that only the administrator's machine resolves, and that change must be refused.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;

use super::Failure;
use super::environment::{Disks, Seeded, VirtualClock};
use super::keys::Holder;
use super::member::{Member, Standing};
use super::network::{End, Net as Network, Place, alias};
use super::scenario::{Time, magnitude};
use super::world::{Event, World};
use crate::client::census::Census;
use crate::client::change::{Change, ChangeError, Changing};
use crate::client::net::Net;
use crate::config::{ClusterConfig, MemberConfig};
use crate::env::Environment;
use crate::membership::party::Party;
use crate::membership::{Membership, VERSION};
use crate::paxos::{LeaderId, Quorums};
use crate::wire::encode_one;
use crate::wire::gossip::GossipMessage;
use crate::wire::me::Me;

/// The time after which the administrator gives a command up, and says it again.
const WITHIN: Duration = Duration::from_secs(8);

/// The judge lists all quorums, and can number only those of so many acceptors.
const MOST_ACCEPTORS: usize = 9;

#[derive(Debug)]
pub(super) struct Administrator {
    pub(super) end: End,
    clock: VirtualClock,
    environment: Environment,
    random: Rng,
    /// The file of the current members.
    file: ClusterConfig,
    /// The addresses and the data directory of each machine.
    machines: Vec<MemberConfig>,
    ongoing: Option<(Change, Changing)>,
    /// The change that is meant, while the ongoing one has addresses that no member reaches.
    meant: Option<Change>,
    /// The member that has joined as a learner, and is promoted next.
    learner: Option<MemberConfig>,
    /// The members after the last change.
    last: Option<Membership>,
    /// What the ongoing change waits for.
    waits_for: String,
    /// True if the administrator goes on before the release of the current change.
    is_hasty: bool,
    /// True if the ongoing change was given up, and said again.
    is_repeated: bool,
    /// The version that new members speak.
    speaks: u8,
    begins_at: Time,
}

impl Administrator {
    pub(super) fn new(
        seed: u64,
        file: &ClusterConfig,
        machines: Vec<MemberConfig>,
        network: &Network,
    ) -> Self {
        let (clock, random) = (VirtualClock::default(), Arc::new(Seeded::new(!seed)));
        Administrator {
            end: End::new(&clock, &network.with_aliases(), Holder::Administrator),
            environment: Environment::new(
                Arc::new(clock.clone()),
                random,
                Arc::new(Disks::default()),
            ),
            clock,
            random: Rng::with_seed(seed ^ 0xe90c),
            file: file.clone(),
            machines,
            ongoing: None,
            meant: None,
            learner: None,
            last: None,
            waits_for: String::new(),
            is_hasty: false,
            is_repeated: false,
            speaks: VERSION,
            begins_at: Time::ZERO,
        }
    }

    pub(super) fn waits_for(&self) -> Option<&str> {
        (self.ongoing.is_some() || self.learner.is_some()).then_some(&*self.waits_for)
    }

    fn say(&mut self, change: Change) -> Result<(), Failure> {
        let net = Net::over(Box::new(self.end.clone()), &self.file, self.environment.clone());
        let census = Census::new(&self.file, net).map_err(Failure::new)?;
        self.is_repeated = self.ongoing.is_some();
        self.ongoing = Some((change.clone(), Changing::new(change, census, WITHIN)));
        Ok(())
    }

    /// Continues the ongoing change, and returns the new members once the administrator has finished with it.
    fn go_on(&mut self) -> Result<Option<Membership>, Failure> {
        while let Some((change, changing)) = &mut self.ongoing {
            match changing.turn(&mut |words| words.clone_into(&mut self.waits_for)) {
                _ if self.meant.is_some() && changing.may_have_begun() => {
                    return Err(Failure::new(format!(
                        "nobody reaches '{change}', and it is proposed"
                    )));
                }
                // An earlier try has removed the member, and an upgrade has closed another epoch since.
                Err(ChangeError::Invalid(_))
                    if self.is_repeated
                        && change.removes_nobody_of(&changing.census.membership) =>
                {
                    changing.is_made = true
                }
                Err(error @ ChangeError::Invalid(_)) => return Err(Failure::new(error)),
                Err(_) => {
                    let again = self.meant.take().unwrap_or_else(|| change.clone());
                    self.say(again)?;
                }
                Ok(done) if done.is_some() || self.is_hasty && changing.is_made => {
                    return Ok(self.ongoing.take().map(|(_, changing)| changing.census.membership));
                }
                Ok(_) if self.end.has_news() => {}
                Ok(_) => break,
            }
        }
        Ok(None)
    }

    /// The change that gives these addresses to a member, or sometimes one that names their aliases first.
    fn place(&mut self, member: &MemberConfig, change: fn(&MemberConfig) -> Change) -> Change {
        if self.random.u8(..8) > 0 {
            return change(member);
        }
        self.meant = Some(change(member).forced());
        let [leader, acceptor] = [&member.leader, &member.acceptor].map(|at| alias(at.as_ref()?));
        change(&MemberConfig { leader, acceptor, ..member.clone() })
    }

    /// True if the cluster works without this member.
    fn can_spare(&self, member: &MemberConfig) -> bool {
        let listed = self.file.listed();
        let (leaders, acceptors): (Vec<_>, Vec<_>) =
            listed.active().filter(|it| it.member != member.name).partition(|it| it.is_leader());
        let (phase1, phase2) = listed.sizes();
        !leaders.is_empty() && acceptors.len() >= phase1.max(phase2)
    }
}

impl World<'_> {
    /// Returns the time of the administrator's next turn.
    pub(super) fn administer(
        &mut self,
        admin: &mut Administrator,
    ) -> Result<Option<Time>, Failure> {
        admin.clock.set(self.now);
        let rest = Duration::from_millis(magnitude(&mut admin.random, 5, 2_000));
        if admin.ongoing.is_none() && self.now >= admin.begins_at {
            if self.now >= self.scenario.calm && admin.learner.is_none() {
                // A late gossip message may still lead a client to members that are all gone.
                admin.last.iter().try_for_each(|last| self.give_files(last))?;
                return Ok(Some(self.now + Duration::from_secs(1)));
            }
            admin.begins_at = self.now + rest;
            if self.has_begun
                && self.trial.as_ref().is_none_or(|trial| trial.aside.is_empty())
                && let Some(change) = self.prepare_change(admin)?
            {
                self.trace(|| format!("the administrator asks for {change}"));
                admin.say(change.forced())?;
            }
        }
        if let Some(membership) = admin.go_on()? {
            (admin.file, admin.begins_at) = (admin.file.at(&membership), self.now + rest);
            self.bring_back(&membership);
            self.backups.iter_mut().for_each(|client| client.config = admin.file.clone());
            self.give_files(admin.last.insert(membership))?;
        }
        let sends_at = admin.ongoing.as_ref().map(|(_, it)| admin.clock.until(it.census.sends_at));
        Ok(Some(sends_at.unwrap_or(admin.begins_at).max(self.now + Duration::from_micros(1))))
    }

    /// Draws a change, and prepares the machines for it. Returns `None` if there is nothing to ask the cluster for.
    fn prepare_change(&mut self, admin: &mut Administrator) -> Result<Option<Change>, Failure> {
        if let Some(learner) = admin.learner.take() {
            return Ok(Some(Change::promote(&learner).with_quorums(Quorums::Majority)));
        }
        let mut any = |standings: &[Standing]| self.any_machine(admin, standings);
        let (Some((old, member)), free) =
            (any(&[Standing::Listed]), any(&[Standing::Spare, Standing::Former]))
        else {
            return Ok(None);
        };
        if self.scenario.uses.learners && member.leader.is_some() && admin.random.u8(..3) == 0 {
            admin.is_hasty = false;
            return Ok(Some(Change::hand_over(&member.name)));
        }
        // A handover ends without a release, so it may follow a hasty change.
        let is_released = !admin.is_hasty && admin.last.as_ref().is_none_or(|it| it.is_released);
        let (name, may_fail) = (member.name.clone(), is_released && admin.can_spare(&member));
        let roles = |it: &MemberConfig| (it.leader.is_some(), it.acceptor.is_some());
        let others = admin.file.members.iter().filter(|it| it.name != name);
        let (is_last, kind) =
            (others.map(roles).all(|it| it != roles(&member)), admin.random.u8(..10));
        let change = match (kind, free) {
            (0..3, Some((new, machine)))
                if admin.file.listed().acceptors().count() < MOST_ACCEPTORS =>
            {
                self.prepare_addition(admin, new, machine)?
            }
            (3..5, _) if !is_last => {
                self.members
                    .get_mut(old)
                    .into_iter()
                    .for_each(|it| it.standing = Standing::Leaving);
                Change::remove(&name).with_quorums(Quorums::Majority)
            }
            (5, _) if may_fail => {
                self.install(admin, old, &member)?;
                Change::replace(&name)
            }
            (6 | 7, Some((new, machine))) if may_fail && roles(&machine) == roles(&member) => {
                let moved = MemberConfig { name, ..machine };
                self.install(admin, new, &moved)?;
                if let Some(member) = self.members.get_mut(old) {
                    member.end();
                    member.standing = if kind == 6 { Standing::Lost } else { Standing::Spare };
                }
                if kind == 6 {
                    admin.place(&moved, Change::replace_at)
                } else {
                    self.replace(new, &self.copies(old));
                    admin.place(&moved, Change::move_to)
                }
            }
            (8.., _) => {
                self.change_program(admin, old)?;
                return Ok(None);
            }
            _ => return Ok(None),
        };
        admin.is_hasty = kind < 5 && admin.random.u8(..4) == 0;
        Ok(Some(change))
    }

    fn prepare_addition(
        &mut self,
        admin: &mut Administrator,
        new: usize,
        machine: MemberConfig,
    ) -> Result<Change, Failure> {
        // Names come back too.
        let mut names = (1..).map(|number| format!("n{number}"));
        let is_free = |name: &String| {
            self.members.iter().all(|it| it.name != *name || it.standing < Standing::Leaving)
        };
        let added = MemberConfig { name: names.find(is_free).unwrap_or_default(), ..machine };
        self.install(admin, new, &added)?;
        if self.scenario.uses.learners && added.leader.is_some() {
            admin.learner = Some(added.clone());
            Ok(admin.place(&added, Change::add_learner))
        } else {
            Ok(admin.place(&added, |it| Change::add(it).with_quorums(Quorums::Majority)))
        }
    }

    fn any_machine(
        &self,
        admin: &mut Administrator,
        standings: &[Standing],
    ) -> Option<(usize, MemberConfig)> {
        let fitting = (0..).zip(&self.members).filter(|(_, it)| standings.contains(&it.standing));
        let (number, member) = admin.random.choice(fitting.collect::<Vec<(usize, &Member)>>())?;
        Some((
            number,
            MemberConfig { name: member.name.clone(), ..admin.machines.get(number)?.clone() },
        ))
    }

    /// Empties a machine, and starts it with `--join`.
    fn install(
        &mut self,
        admin: &Administrator,
        number: usize,
        own: &MemberConfig,
    ) -> Result<(), Failure> {
        let Some(member) = self.members.get_mut(number) else { return Ok(()) };
        member.end();
        let mut file = admin.file.clone();
        // Each data directory is on a machine of its own, and a file wants different names for them.
        file.members
            .iter_mut()
            .for_each(|other| other.data = format!("elsewhere/{}", other.name).into());
        member.joins_with = Some(file.with_member(own.clone()).map_err(Failure::new)?);
        (member.name, member.standing) = (own.name.clone(), Standing::Listed);
        (member.is_made, member.speaks, member.runs_old) = (true, admin.speaks, Default::default());
        self.trial.iter_mut().filter(|it| it.member == number).for_each(|it| it.is_hidden = true);
        self.empty(number);
        self.plan(self.now, Event::Start(number));
        Ok(())
    }

    /// Restarts a member with a program of a made-up next version, or sometimes with the old one again.
    fn change_program(&mut self, admin: &mut Administrator, number: usize) -> Result<(), Failure> {
        admin.speaks = VERSION + 1;
        self.stop(number)?;
        let speaks = VERSION + u8::from(admin.random.u8(..5) > 0);
        self.members.get_mut(number).into_iter().for_each(|member| member.speaks = speaks);
        self.bring_up(number);
        Ok(())
    }

    /// Starts the disks that are not needed any more.
    fn bring_back(&mut self, membership: &Membership) {
        for number in (0..self.members.len()).filter(|_| membership.is_released) {
            if let Some(Member {
                standing: standing @ (Standing::Lost | Standing::Leaving), ..
            }) = self.members.get_mut(number)
            {
                *standing = Standing::Former;
                self.plan(self.now, Event::Start(number));
            }
        }
    }

    /// Gives a new file to the clients that know no leader any more.
    fn give_files(&self, membership: &Membership) -> Result<(), Failure> {
        let leaders = self.listed_roles().filter(|role| matches!(role.party, Party::Leader(_)));
        let leaders: Vec<Place> = leaders.map(|role| role.place).collect();
        let me = Me::new(Party::Leader(LeaderId(0)), Arc::new(self.config.identity()));
        let file = GossipMessage {
            stage: membership.stage(),
            epoch: Some(membership.epoch.clone()),
            ..GossipMessage::default()
        };
        let bytes = encode_one(me.header(Party::Client, 0), &file).map_err(Failure::new)?;
        for client in self.clients.iter().filter(|client| !client.end.knows_any(&leaders)) {
            client.end.bring_frame(0, &bytes);
        }
        Ok(())
    }
}
