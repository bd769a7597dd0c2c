//! An administrator who changes the members again and again while there are faults, with the product's own tool.
//!
//! Members are added, removed, moved and upgraded, and disks are lost for good and replaced. Former members are left
//! running or come back, until their machines are emptied for other members. Sometimes a new address is first given
//! under a name that only the administrator's machine resolves, and that change must be refused. Sometimes a [`Rival`]
//! closes the same epoch. Whatever the tool reports as done must be so.

use std::time::Duration;

use fastrand::Rng;
use synod_paxos::Quorums;

use super::Load;
use super::rival::Rival;
use crate::client::census::Census;
use crate::client::change::{Change, ChangeError, Changing};
use crate::config::{ClusterConfig, MemberConfig};
use crate::membership::Membership;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::{Place, alias};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::member::{Member, Software, Standing};
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::{millis, one_in, up_to};

/// The time after which the administrator gives a command up, and says it again.
const TIMEOUT: Duration = Duration::from_secs(8);

/// A rival begins up to this much earlier. Its change takes longer, because the members must try its addresses.
const RIVAL_LEAD: Duration = Duration::from_millis(120);

/// The checker of steps lists all quorums, and can number only those of so many acceptors.
const MAX_ACCEPTORS: usize = 9;

/// A change, with the numbers of the machines that it concerns.
#[derive(Clone, Copy, Debug)]
pub enum Plan {
    /// Installs a new member on a machine that is free.
    Add(usize),
    AddLearner(usize),
    Promote(usize),
    Remove(usize),
    /// Gives a member empty disks.
    Replace(usize),
    /// Moves a member to a machine that is free, with its disks or without them.
    Move {
        from: usize,
        to: usize,
        loses_disks: bool,
    },
    HandOver(usize),
}

impl Plan {
    /// Returns true if these members have what the plan asks for. The cluster still has the file from before.
    fn is_met(self, cluster: &Cluster, membership: &Membership) -> bool {
        let roles_of = |number: usize| {
            let name = &cluster.members[number].name;
            membership.active().filter(move |role| role.member == *name)
        };
        match self {
            Plan::Remove(old) => roles_of(old).next().is_none(),
            Plan::AddLearner(new) => roles_of(new).any(|role| role.is_learner),
            Plan::Promote(learner) => {
                let voters = roles_of(learner).filter(|role| !role.is_learner);
                voters.count() == cluster.members[learner].roles.len()
            }
            Plan::Add(new) | Plan::Replace(new) | Plan::Move { to: new, .. } => {
                let renewed =
                    roles_of(new).filter(|role| role.moved > cluster.current_config.epoch());
                renewed.count() == cluster.members[new].roles.len()
            }
            // Another leader may have taken over since.
            Plan::HandOver(_) => true,
        }
    }
}

#[derive(Debug)]
pub struct Administrator {
    pub(super) socket: Socket,
    random: Rng,
    /// The addresses and the data directory of each machine.
    machines: Vec<MemberConfig>,
    has_learners: bool,
    /// True if a test chooses all changes.
    is_scripted: bool,
    /// The change that comes next, instead of a random one.
    next: Option<Plan>,
    /// The time before which no change is a random one.
    draws_from: Time,
    ongoing: Option<(Change, Changing)>,
    /// The plan of the ongoing change.
    plan: Option<Plan>,
    rival: Option<Rival>,
    /// The change that is meant, while the ongoing one has addresses that no member reaches.
    meant: Option<Change>,
    /// The members after the last change.
    last: Option<Membership>,
    /// What the ongoing change waits for.
    waits_for: String,
    /// True if the administrator goes on before the release of the ongoing change.
    is_hasty: bool,
    /// True if the ongoing change was given up, and said again.
    is_repeated: bool,
    /// The version of the protocol that new members speak.
    protocol: u8,
    begins_at: Time,
    is_concluding: bool,
}

fn roles(member: &MemberConfig) -> (bool, bool) {
    (member.leader.is_some(), member.acceptor.is_some())
}

impl Administrator {
    pub(super) fn new(cluster: &mut Cluster, load: &Load, random: Rng) -> Result<Self, Failure> {
        let all = cluster.parse(&cluster.settings.file_of_all_machines()).map_err(Failure::new)?;
        let first_change = load.first_change.clone().unwrap_or_default();
        let first_spare = cluster.settings.founders().len();
        Ok(Administrator {
            socket: cluster.connect(Holder::Administrator),
            random,
            machines: all.members,
            has_learners: load.has_learners,
            is_scripted: false,
            next: load.first_change.is_some().then_some(Plan::Add(first_spare)),
            draws_from: first_change.end,
            ongoing: None,
            plan: None,
            rival: None,
            meant: None,
            last: None,
            waits_for: String::new(),
            is_hasty: false,
            is_repeated: false,
            protocol: cluster.config.id.first_version(),
            begins_at: first_change.start,
            is_concluding: false,
        })
    }

    /// Creates an administrator who makes only the changes that a test [orders](Self::order), and no mistake.
    #[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
    pub fn scripted(cluster: &mut Cluster) -> Result<Self, Failure> {
        Ok(Administrator {
            is_scripted: true,
            ..Self::new(cluster, &Load::default(), Rng::with_seed(0))?
        })
    }

    /// Begins this change at once.
    #[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
    pub fn order(&mut self, cluster: &mut Cluster, plan: Plan) {
        self.next = Some(plan);
        self.begins_at = cluster.now();
        cluster.wake_client(self.socket.place, cluster.now());
    }

    /// Lets the administrator only finish what is begun.
    pub(super) fn conclude(&mut self) {
        self.is_concluding = true;
    }

    pub(super) fn waits_for(&self) -> Option<&str> {
        let is_busy = self.ongoing.is_some() || self.next.is_some() || self.rival.is_some();
        is_busy.then_some(&*self.waits_for)
    }

    pub(super) fn has_rival_at(&self, place: Place) -> bool {
        self.rival.as_ref().is_some_and(|rival| rival.socket.place == place)
    }

    pub(super) fn take_turn_of_rival(&mut self) -> Option<Time> {
        let next = self.rival.as_mut()?.take_turn();
        if next.is_none() {
            self.rival = None;
        }
        next
    }

    /// Returns the members after the last change, unless another change is under way.
    pub(super) fn last_membership(&self) -> Option<&Membership> {
        if self.ongoing.is_some() { None } else { self.last.as_ref() }
    }

    /// Does everything that is due, and returns the time of the next turn.
    pub(super) fn take_turn(&mut self, cluster: &mut Cluster) -> Result<Time, Failure> {
        let now = cluster.now();
        let next_change_at = now + millis(&mut self.random, 5, 2_000);
        if self.ongoing.is_none() && now >= self.begins_at {
            self.begins_at = next_change_at;
            if let Some(founder) = self.draw_rivals_founder(cluster) {
                self.rival = Some(Rival::new(cluster, &founder)?);
                // The rival's epoch may not be released when the next plan is drawn.
                self.is_hasty = true;
                self.begins_at = now + up_to(&mut self.random, RIVAL_LEAD);
            } else if let Some(plan) = self.next_plan(cluster) {
                self.plan = Some(plan);
                let change = self.prepare(cluster, plan)?;
                cluster.note(|| format!("the administrator asks for {change}"));
                // If the tool advises against the change, the next attempt forces it.
                let is_forced = self.is_scripted || now < self.draws_from || self.random.bool();
                self.say(
                    if is_forced { change.forced() } else { change },
                    &cluster.current_config,
                )?;
            }
        }
        if let Some(membership) = self.go_on(&cluster.current_config)? {
            if let Some(plan) = self.plan.take().filter(|plan| !plan.is_met(cluster, &membership)) {
                fail!(
                    "{plan:?} is reported as done, and epoch {} lacks it",
                    membership.epoch.number
                );
            }
            self.rival = None;
            cluster.current_config = cluster.current_config.at(&membership);
            if membership.is_released {
                start_former_members(cluster);
            }
            self.last = Some(membership);
            self.begins_at = next_change_at;
        }
        Ok(match &self.ongoing {
            Some((_, changing)) => self.socket.clock.until(changing.census.sends_at),
            None => self.begins_at,
        })
    }

    fn say(&mut self, change: Change, config: &ClusterConfig) -> Result<(), Failure> {
        let census = Census::new(config, self.socket.net(config)).map_err(Failure::new)?;
        self.is_repeated = self.ongoing.is_some();
        self.ongoing = Some((change.clone(), Changing::new(change, census, TIMEOUT)));
        Ok(())
    }

    /// Continues the ongoing change, and returns the new members once the administrator has finished with it.
    fn go_on(&mut self, config: &ClusterConfig) -> Result<Option<Membership>, Failure> {
        while let Some((change, changing)) = &mut self.ongoing {
            let result = changing.turn(&mut |words| words.clone_into(&mut self.waits_for));
            if self.meant.is_some() && changing.may_have_begun() {
                fail!("nobody reaches '{change}', and it is proposed");
            }
            match result {
                // An earlier try has removed the member, and an upgrade has closed another epoch since.
                Err(ChangeError::Invalid(_))
                    if self.is_repeated
                        && change.removes_nobody_of(&changing.census.membership) =>
                {
                    changing.is_made = true;
                }
                Err(error @ ChangeError::Invalid(_)) => return Err(Failure::new(error)),
                Err(_) => {
                    let again = self.meant.take().unwrap_or_else(|| change.clone().forced());
                    self.say(again, config)?;
                }
                Ok(done) if done.is_some() || self.is_hasty && changing.is_made => {
                    return Ok(self.ongoing.take().map(|(_, changing)| changing.census.membership));
                }
                Ok(_) if self.socket.endpoint.has_news() => {}
                Ok(_) => break,
            }
        }
        Ok(None)
    }

    /// Returns `None` if there is nothing to ask the cluster for.
    fn next_plan(&mut self, cluster: &mut Cluster) -> Option<Plan> {
        if self.may_draw(cluster) {
            self.draw_plan(cluster)
        } else if may_change(cluster) {
            self.next.take()
        } else {
            None
        }
    }

    /// Returns true if the next change is a random one.
    fn may_draw(&self, cluster: &Cluster) -> bool {
        // Such a member relies on its peers, so none of them may go.
        let relies = |member: &Member| member.has_damaged_snapshot || member.software.is_ailing;
        may_change(cluster)
            && self.next.is_none()
            && cluster.now() >= self.draws_from
            && !self.is_scripted
            && !self.is_concluding
            && !cluster.members.iter().any(relies)
    }

    /// Sometimes returns a founder that a rival is to move.
    fn draw_rivals_founder(&mut self, cluster: &Cluster) -> Option<MemberConfig> {
        if self.rival.is_some() || !self.may_draw(cluster) || !one_in(&mut self.random, 4) {
            return None;
        }
        let number = self.any_machine(cluster, &[Standing::Listed])?;
        cluster.members[number].joins_with.is_none().then(|| self.entry(cluster, number))
    }

    /// Draws a change. Sometimes changes the program of a member instead.
    fn draw_plan(&mut self, cluster: &mut Cluster) -> Option<Plan> {
        let old = self.any_machine(cluster, &[Standing::Listed])?;
        let free = self.any_machine(cluster, &[Standing::Spare, Standing::Former]);
        let member = self.entry(cluster, old);
        let has_rival = self.rival.is_some();
        if self.has_learners && member.leader.is_some() && !has_rival && one_in(&mut self.random, 3)
        {
            self.is_hasty = false;
            return Some(Plan::HandOver(old));
        }

        let config = &cluster.current_config;
        // A handover ends without a release, so it may follow a hasty change.
        let is_released = !self.is_hasty && self.last.as_ref().is_none_or(|last| last.is_released);
        let may_fail = is_released && can_spare(config, &member.name);
        let mut others = config.members.iter().filter(|other| other.name != member.name);
        let has_equal = others.any(|other| roles(other) == roles(&member));
        let has_room = config.listed().acceptors().count() < MAX_ACCEPTORS;
        // While a rival closes the epoch, members are only added or removed, so no disk is lost.
        let kind = if has_rival { self.random.u8(2..5) } else { self.random.u8(..10) };
        let plan = match (kind, free) {
            (0..3, Some(new)) if has_room => {
                if self.has_learners && self.machines[new].leader.is_some() {
                    self.next = Some(Plan::Promote(new));
                    Plan::AddLearner(new)
                } else {
                    Plan::Add(new)
                }
            }
            (3..5, _) if has_equal => Plan::Remove(old),
            (5, _) if may_fail => Plan::Replace(old),
            (6 | 7, Some(new)) if may_fail && roles(&self.machines[new]) == roles(&member) => {
                Plan::Move { from: old, to: new, loses_disks: kind == 6 }
            }
            (8.., _) => {
                self.change_program(cluster, old);
                return None;
            }
            _ => return None,
        };
        self.is_hasty = kind < 5 && one_in(&mut self.random, 4);
        Some(plan)
    }

    /// Prepares the machines for a change, and returns what the cluster must be asked for.
    fn prepare(&mut self, cluster: &mut Cluster, plan: Plan) -> Result<Change, Failure> {
        Ok(match plan {
            Plan::Add(new) => {
                let added = self.install_new_member(cluster, new)?;
                self.place(&added, |added| Change::add(added).with_quorums(Quorums::Majority))
            }
            Plan::AddLearner(new) => {
                let added = self.install_new_member(cluster, new)?;
                self.place(&added, Change::add_learner)
            }
            Plan::Promote(learner) => {
                Change::promote(&self.entry(cluster, learner)).with_quorums(Quorums::Majority)
            }
            Plan::Remove(old) => {
                cluster.members[old].standing = Standing::Leaving;
                Change::remove(&cluster.members[old].name).with_quorums(Quorums::Majority)
            }
            Plan::Replace(old) => {
                let member = self.entry(cluster, old);
                self.install(cluster, old, &member)?;
                Change::replace(&member.name)
            }
            Plan::Move { from, to, loses_disks } => {
                self.prepare_move(cluster, from, to, loses_disks)?
            }
            Plan::HandOver(successor) => Change::hand_over(&cluster.members[successor].name),
        })
    }

    /// Returns the entry of a machine in a file, with the name of its last member.
    fn entry(&self, cluster: &Cluster, number: usize) -> MemberConfig {
        MemberConfig { name: cluster.members[number].name.clone(), ..self.machines[number].clone() }
    }

    fn install_new_member(
        &self,
        cluster: &mut Cluster,
        new: usize,
    ) -> Result<MemberConfig, Failure> {
        // Names come back too.
        let is_free = |name: &String| {
            cluster
                .members
                .iter()
                .all(|other| other.name != *name || other.standing < Standing::Leaving)
        };
        let name = (1..).map(|number| format!("n{number}")).find(is_free).unwrap_or_default();
        let added = MemberConfig { name, ..self.machines[new].clone() };
        self.install(cluster, new, &added)?;
        Ok(added)
    }

    fn prepare_move(
        &mut self,
        cluster: &mut Cluster,
        old: usize,
        new: usize,
        loses_disks: bool,
    ) -> Result<Change, Failure> {
        let name = cluster.members[old].name.clone();
        let moved = MemberConfig { name, ..self.machines[new].clone() };
        self.install(cluster, new, &moved)?;
        cluster.members[old].end();
        if loses_disks {
            cluster.members[old].standing = Standing::Lost;
            Ok(self.place(&moved, Change::replace_at))
        } else {
            cluster.members[old].standing = Standing::Spare;
            cluster.members[new].restore_disks(&cluster.members[old].copy_disks());
            Ok(self.place(&moved, Change::move_to))
        }
    }

    /// Returns the change that gives these addresses to a member, or sometimes one that names their aliases first.
    fn place(&mut self, member: &MemberConfig, change: fn(&MemberConfig) -> Change) -> Change {
        if self.is_scripted || !one_in(&mut self.random, 8) {
            return change(member);
        }
        self.meant = Some(change(member).forced());
        let [leader, acceptor] = [&member.leader, &member.acceptor].map(|at| alias(at.as_ref()?));
        change(&MemberConfig { leader, acceptor, ..member.clone() })
    }

    fn any_machine(&mut self, cluster: &Cluster, standings: &[Standing]) -> Option<usize> {
        let fits = |number: &usize| standings.contains(&cluster.members[*number].standing);
        self.random.choice((0..cluster.members.len()).filter(fits).collect::<Vec<_>>())
    }

    /// Empties a machine, and starts it with `--join`.
    fn install(
        &self,
        cluster: &mut Cluster,
        number: usize,
        own: &MemberConfig,
    ) -> Result<(), Failure> {
        let mut file = cluster.current_config.clone();
        // Each data directory is on a machine of its own, and a file wants different names for them.
        for other in &mut file.members {
            other.data = format!("elsewhere/{}", other.name).into();
        }
        let member = &mut cluster.members[number];
        member.end();
        member.empty_disks();
        member.joins_with = Some(file.with_member(own.clone()).map_err(Failure::new)?);
        member.name.clone_from(&own.name);
        member.standing = Standing::Listed;
        member.software = Software::speaking(self.protocol);
        member.installations += 1;
        member.was_admitted = false;
        cluster.restart(number);
        Ok(())
    }

    /// Restarts a member with a program of the next version, or sometimes with the old one again.
    fn change_program(&mut self, cluster: &mut Cluster, member: usize) {
        let first = cluster.config.id.first_version();
        self.protocol = first + 1;
        cluster.stop(member);
        let goes_back = one_in(&mut self.random, 5);
        cluster.members[member].software.protocol = if goes_back { first } else { first + 1 };
        cluster.start(member);
    }
}

fn may_change(cluster: &Cluster) -> bool {
    cluster.has_begun && !cluster.members.iter().any(|member| member.is_tampered)
}

/// Returns true if the cluster works without the member of this name.
fn can_spare(config: &ClusterConfig, name: &str) -> bool {
    let listed = config.listed();
    let others = listed.active().filter(|role| role.member != name);
    let (leaders, acceptors): (Vec<_>, Vec<_>) = others.partition(|role| role.is_leader());
    let (phase1, phase2) = listed.sizes();
    !leaders.is_empty() && acceptors.len() >= phase1.max(phase2)
}

/// Starts the disks that are not needed any more.
fn start_former_members(cluster: &mut Cluster) {
    for number in 0..cluster.members.len() {
        if matches!(cluster.members[number].standing, Standing::Lost | Standing::Leaving) {
            cluster.members[number].standing = Standing::Former;
            cluster.start_after(number, Duration::ZERO);
        }
    }
}
