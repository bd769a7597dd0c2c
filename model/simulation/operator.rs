//! Starts and ends the faults of a run, which include an operator's mistakes. After an operator's mistake, the member
//! must refuse to start.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::disk::Disk;
use super::faults::ENOUGH;
use super::machines::{Program, impostor};
use super::member::{LastWords, Standing, StartOptions};
use super::moments::Glance;
use super::mutants::ShellFault;
use super::scenario::{Fault, Planned};
use super::world::{Event, World};
use super::{Failure, Time};
use crate::config::ClusterConfig;
use crate::membership::party::Party;
use crate::model::lab::chaos::plan::{Mistake, OLDER, entries};
use crate::paxos::AnyStateMachine;
use crate::storage::journal::segment::used;
use crate::wire::datagram::Datagram;

/// An address that no party of the cluster has.
const NOBODY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

#[derive(Debug)]
pub(super) struct OngoingMistake {
    pub(super) member: usize,
    /// The error with which the member refused to start, or with which the member ended.
    pub(super) refused: Option<String>,
    /// The member's disks as they were before the mistake; empty until then.
    pub(super) aside: Vec<Disk>,
    older: Vec<Disk>,
    /// True if another member was stopped before it could hear of the last start. It need not notice an older copy.
    /// Also true if the machine has got another member since the copy, or if the member may have been alone at the time
    /// of the copy: it then asks nobody, and its file is too old to tell.
    pub(super) is_hidden: bool,
    /// True once the operator has made the mistake.
    is_made: bool,
}

fn is_of_file(fault: &Fault) -> bool {
    use Mistake::{Grown, OtherCluster, OtherQuorums, Reordered, Shrunk};
    matches!(fault, Fault::Mistake(_, Reordered | Grown | Shrunk | OtherQuorums | OtherCluster))
}

impl World<'_> {
    pub(super) fn begin(&mut self, number: usize) -> Result<(), Failure> {
        match self.scenario.faults.get(number).map(|planned| &planned.fault) {
            Some(Fault::At(moment, _)) => self.ambushes.push((*moment, number)),
            Some(fault) => self.cause(number, fault.bare().clone())?,
            None => {}
        }
        Ok(())
    }

    /// Lets a fault hit this member, if the member has just had the moment for which the fault waits.
    pub(super) fn ambush(
        &mut self,
        member: usize,
        before: &Glance,
        after: &Glance,
    ) -> Result<(), Failure> {
        let due = self.ambushes.iter().position(|(moment, _)| moment.lies_between(before, after));
        let Some((_, number)) = due.map(|at| self.ambushes.remove(at)) else { return Ok(()) };
        let Some(Planned { fault, .. }) = self.scenario.faults.get(number) else { return Ok(()) };
        self.cause(number, fault.bare().aimed_at(member, self.members.len()))
    }

    fn cause(&mut self, number: usize, fault: Fault) -> Result<(), Failure> {
        self.trace(|| format!("fault {number}: {fault:?}"));
        self.ongoing.insert(number, fault.clone());
        match fault {
            Fault::Kill(member, 0) => self.bring_down(member),
            Fault::Kill(member, calls) => {
                let Some(member) = self.members.get_mut(member) else { return Ok(()) };
                member.kept_down += 1;
                let role = calls % member.roles.len().max(1);
                member.roles.get(role).into_iter().for_each(|role| role.disk.works(Some(calls)));
            }
            Fault::Stop(member) => self.stop(member)?,
            Fault::Step(member, by) => self.roles_of(member, |role| role.clock().step(by)),
            Fault::At(..) | Fault::Stays(_) => {}
            Fault::Power(members) => {
                let keeps = self.random.f64();
                for member in members {
                    self.switch(member, true);
                    self.bring_down(member);
                    let Some(member) = self.members.get(member) else { continue };
                    for (_, disk) in member.disks() {
                        disk.lose_power(|| self.random.f64() < keeps);
                    }
                }
            }
            Fault::Pause(member) => {
                self.members.get_mut(member).into_iter().for_each(|member| member.is_paused = true);
            }
            Fault::Cut(links, percent) => self.links.cut(&links, percent),
            Fault::Slow(member, time) => self.roles_of(member, |role| role.syncs_take(time)),
            Fault::Stall => self.stall(number),
            Fault::Full(member) => self.roles_of(member, |role| role.disk.fill(true)),
            Fault::Fail(member) => self.roles_of(member, |role| role.disk.fail_sync()),
            Fault::Flood(member, datagrams) => self.flood(member, datagrams),
            Fault::Twice(member) => return self.start_again(member),
            Fault::Panics(member) => {
                self.members.get_mut(member).into_iter().for_each(|member| member.end());
                let ailing = self.program_of(member).map(|it| Program { is_ailing: true, ..it });
                let options =
                    StartOptions { machine: ailing.map(Program::machine), ..Default::default() };
                let started = self.start_with(member, &self.config.clone(), options);
                return started.or_else(|refusal| self.has_ended(member, refusal));
            }
            Fault::Flip(member) | Fault::Mistake(member, _) => {
                let older = self.copies(member);
                let acceptors =
                    self.listed_roles().filter(|it| matches!(it.party, Party::Acceptor(_))).count();
                let is_hidden = matches!(fault, Fault::Mistake(_, Mistake::OlderCopy))
                    && !self.scenario.spares.is_empty()
                    && acceptors < ENOUGH;
                let (refused, aside, is_made) = (None, Vec::new(), false);
                self.trial =
                    Some(OngoingMistake { member, refused, aside, older, is_hidden, is_made });
                let lasts = self.scenario.faults.get(number).map_or(Time::ZERO, |it| it.lasts);
                self.plan(self.now + lasts / 2, Event::Mistaken(number));
            }
        }
        Ok(())
    }

    /// A first start needs more answers than a core can give, so faults stay only once all members have taken part.
    pub(super) fn end_as_planned(&mut self, number: usize) -> Result<(), Failure> {
        self.ambushes.retain(|(_, waiting)| *waiting != number);
        match self.scenario.faults.get(number) {
            Some(Planned { fault: Fault::Stays(_), .. }) if self.has_begun => Ok(()),
            _ => self.end(number),
        }
    }

    pub(super) fn end(&mut self, number: usize) -> Result<(), Failure> {
        let Some(fault) = self.ongoing.remove(&number) else { return Ok(()) };
        self.trace(|| format!("fault {number} ends"));
        match fault {
            Fault::Kill(member, 0) | Fault::Stop(member) => self.bring_up(member),
            Fault::Kill(member, _) | Fault::Panics(member) => {
                self.members.get_mut(member).into_iter().for_each(|member| member.end());
                self.bring_up(member);
            }
            Fault::Power(members) => {
                for member in members {
                    self.switch(member, false);
                    self.bring_up(member);
                }
            }
            Fault::Pause(member) => {
                let Some(member) = self.members.get_mut(member) else { return Ok(()) };
                member.is_paused = false;
                let places: Vec<_> = member.roles.iter().map(|role| role.place).collect();
                places.into_iter().for_each(|place| self.wake(place, self.now));
            }
            Fault::Cut(links, percent) => self.links.mend(&links, percent),
            Fault::Slow(member, _) => {
                let usual = self.scenario.machines.get(member).map(|machine| machine.sync);
                let usual = usual.unwrap_or_default();
                self.roles_of(member, |role| role.syncs_take(usual));
                // A sync that is in progress still takes the longer time.
                let roles = self.members.get(member).into_iter().flat_map(|it| &it.roles);
                let busy = roles.filter_map(|role| role.running.as_ref()).map(|it| it.free_at);
                self.calm = busy.fold(self.calm, Time::max);
            }
            Fault::Full(member) => self.roles_of(member, |role| role.disk.fill(false)),
            Fault::Fail(_)
            | Fault::Stall
            | Fault::Flood(..)
            | Fault::Twice(_)
            | Fault::At(..)
            | Fault::Stays(_) => {}
            Fault::Step(member, by) => self.roles_of(member, |role| role.clock().step(-by)),
            Fault::Flip(_) => return self.put_right(""),
            Fault::Mistake(_, mistake) => return self.put_right(mistake.refusal()),
        }
        Ok(())
    }

    /// Holds up the syncs of all disks for as long as the fault with this number lasts.
    fn stall(&self, number: usize) {
        let lasts = self.scenario.faults.get(number).map_or(Time::ZERO, |it| it.lasts);
        for member in &self.members {
            let ends = member.local(self.now + lasts);
            member.roles.iter().for_each(|role| role.disk.stall_until(ends));
        }
    }

    /// Switches the machine of a member off or on.
    fn switch(&self, member: usize, is_off: bool) {
        let roles = self.members.get(member).into_iter().flat_map(|member| &member.roles);
        self.net.switch(roles.map(|role| role.place), is_off);
    }

    fn roles_of(&self, member: usize, act: impl Fn(&super::member::Role)) {
        self.members.get(member).into_iter().flat_map(|member| &member.roles).for_each(act);
    }

    /// Sends random datagrams from an unknown address to all roles of a member.
    fn flood(&mut self, member: usize, datagrams: usize) {
        let roles = self.members.get(member).into_iter().flat_map(|member| &member.roles);
        let places: Vec<_> = roles.map(|role| role.place).collect();
        for place in places.into_iter().flat_map(|place| std::iter::repeat_n(place, datagrams)) {
            let bytes = (0..self.random.usize(..40)).map(|_| self.random.u8(..)).collect();
            let datagram = Datagram::new(NOBODY, bytes);
            self.plan(self.now, Event::Arrive(place, datagram));
        }
    }

    pub(super) fn copies(&self, member: usize) -> Vec<Disk> {
        let member = self.members.get(member).into_iter();
        member.flat_map(|member| member.disks().map(|(_, disk)| disk.copy())).collect()
    }

    fn bring_down(&mut self, member: usize) {
        if let Some(member) = self.members.get_mut(member) {
            member.kept_down += 1;
            member.end();
        }
    }

    pub(super) fn stop(&mut self, number: usize) -> Result<(), Failure> {
        if let Some(trial) = &mut self.trial {
            let mut roles = self.members.get(trial.member).into_iter().flat_map(|it| &it.roles);
            trial.is_hidden |=
                !roles.all(|role| role.running.as_ref().is_some_and(|it| it.host.has_told_all()));
        }
        let Some(member) = self.members.get_mut(number) else { return Ok(()) };
        member.kept_down += 1;
        let local = member.local(self.now);
        for LastWords { place, by, record, sent } in member.stop(local) {
            record.traffic(|traffic| self.carrier.judge(by, traffic))?;
            self.carry((place, number, local), sent);
        }
        Ok(())
    }

    pub(super) fn bring_up(&mut self, number: usize) {
        if let Some(member) = self.members.get_mut(number) {
            member.kept_down = member.kept_down.saturating_sub(1);
            self.plan(self.now, Event::Start(number));
        }
    }

    /// While members change, a mistake is made only between two changes, and once all members know each other's disks.
    fn would_notice(&self, trial: &OngoingMistake) -> bool {
        let is_listed =
            self.members.get(trial.member).is_some_and(|it| it.standing == Standing::Listed);
        let mut roles = self.listed_roles();
        self.scenario.spares.is_empty()
            || is_listed
                && !trial.is_hidden
                && self.change().is_none()
                && self.listed().count() >= ENOUGH
                && roles.all(|role| role.running.as_ref().is_some_and(|it| it.host.has_told_all()))
    }

    /// Stops a member, makes the operator's mistake, and starts the member again.
    pub(super) fn mistaken(&mut self, number: usize) -> Result<(), Failure> {
        let Some(Planned { fault, .. }) = self.scenario.faults.get(number).cloned() else {
            return Ok(());
        };
        let Some(mut trial) = self.trial.take() else { return Ok(()) };
        let member = trial.member;
        let would_notice = self.would_notice(&trial);
        self.bring_down(member);
        if !would_notice {
            self.trial = Some(trial);
            return Ok(());
        }
        trial.aside = self.copies(member);
        let older = std::mem::take(&mut trial.older);
        let grown =
            trial.aside.iter().zip(&older).any(|(now, then)| entries(now) >= entries(then) + OLDER);
        let (mut config, mut is_new) = (Some(self.config.clone()), false);
        trial.is_made = true;
        match fault {
            Fault::Mistake(_, Mistake::OlderCopy) => {
                trial.is_made = grown && !trial.is_hidden;
                self.replace(member, &older);
            }
            Fault::Mistake(_, Mistake::Emptied) => self.empty(member),
            // The only founder asks nobody, and its file is the first one.
            Fault::Mistake(0, Mistake::MadeAnew) if self.config.members.len() == 1 => {
                trial.is_made = false;
            }
            Fault::Mistake(_, Mistake::MadeAnew) => {
                self.empty(member);
                is_new = true;
            }
            Fault::Mistake(_, Mistake::Exchanged) => trial.is_made = self.exchange(member),
            Fault::Mistake(_, Mistake::OtherMachine) => {
                trial.is_made = self.has_named_machine(member);
            }
            Fault::Mistake(_, mistake) => config = self.mistaken_file(member, mistake)?,
            _ => trial.is_made = self.flip(member),
        }
        // The changed quorums may be equal to the old ones.
        let is_same = config.as_ref().is_some_and(|it| it.identity() == self.config.identity());
        trial.is_made &= !(is_of_file(&fault) && is_same);
        let is_made = trial.is_made;
        self.trial = Some(trial);
        if is_made {
            self.start_mistaken(member, &fault, config, is_new);
        }
        Ok(())
    }

    /// Starts a member after a mistake, and notes whether it refuses.
    fn start_mistaken(
        &mut self,
        member: usize,
        fault: &Fault,
        config: Option<ClusterConfig>,
        is_new: bool,
    ) {
        let is_unnoticed = match *fault {
            Fault::Mistake(_, mistake) => self.net.fault == Some(ShellFault::Unnoticed(mistake)),
            _ => false,
        };
        let started = match config {
            Some(config) => {
                let identity = is_unnoticed.then(|| self.config.identity());
                let machine = match fault {
                    Fault::Mistake(_, Mistake::OtherMachine) if is_unnoticed => Some(impostor()),
                    Fault::Mistake(_, Mistake::OtherMachine) => Some(AnyStateMachine::default()),
                    _ => None,
                };
                let options = StartOptions { is_new, identity, is_rash: is_unnoticed, machine };
                self.start_with(member, &config, options).map_err(|refusal| refusal.words)
            }
            // The file cannot be parsed.
            None => Err(String::new()),
        };
        if let (Err(words), Some(trial)) = (started, &mut self.trial) {
            self.members.get_mut(member).into_iter().for_each(|member| member.end());
            trial.refused = Some(words);
        }
    }

    /// The configuration file with the operator's mistake, or `None` if the file cannot be parsed.
    fn mistaken_file(
        &self,
        member: usize,
        mistake: Mistake,
    ) -> Result<Option<ClusterConfig>, Failure> {
        let name = self.members.get(member).map(|member| member.name.as_str());
        let file = mistake.file(&self.scenario.file, name.unwrap_or_default());
        let file = file.map_err(Failure::new)?;
        Ok(file.and_then(|file| file.to_string().parse().ok()))
    }

    pub(super) fn replace(&self, member: usize, disks: &[Disk]) {
        let member = self.members.get(member).into_iter().flat_map(|member| member.disks());
        member.zip(disks).for_each(|((_, disk), from)| disk.restore(from));
    }

    pub(super) fn empty(&self, member: usize) {
        self.roles_of(member, |role| role.disk.restore(&Disk::default()));
    }

    /// Replaces the data of a member by the data of another member. Returns false if no other member has the same
    /// roles.
    fn exchange(&self, member: usize) -> bool {
        let roles = |number: usize| -> Vec<_> {
            self.members.get(number).into_iter().flat_map(|it| it.disks().map(|it| it.0)).collect()
        };
        let alike = |other: &usize| *other != member && roles(*other) == roles(member);
        let Some(other) = (0..self.members.len()).find(alike) else { return false };
        self.replace(member, &self.copies(other));
        true
    }

    /// True if the files of a member contain the name of its state machine, because the member has taken part.
    fn has_named_machine(&self, member: usize) -> bool {
        let mut disks = self.members.get(member).into_iter().flat_map(|member| member.disks());
        disks.any(|(_, disk)| {
            let files = disk.files();
            let peers = files.get("peers").map(|bytes| String::from_utf8_lossy(bytes));
            peers.is_some_and(|peers| peers.contains("\nmachine "))
        })
    }

    /// Flips a bit in a journal file or identity file of a member. Returns false if the member has no such file.
    fn flip(&mut self, member: usize) -> bool {
        let disks: Vec<Disk> = self
            .members
            .get(member)
            .into_iter()
            .flat_map(|member| member.disks().map(|(_, disk)| disk.clone()))
            .collect();
        let Some(disk) = self.random.choice(disks) else { return false };
        let files = disk.files();
        let is_checked = |name: &str| name.starts_with("journal") || name == "identity";
        let journals = files.iter().filter(|(name, _)| is_checked(name));
        let journals: Vec<_> = journals.collect();
        let Some((name, contents)) = self.random.choice(journals) else { return false };
        let (at, bit) = (self.random.usize(..used(contents).max(1)), self.random.u8(..8));
        disk.corrupt(name, |bytes| bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << bit))
    }

    /// Checks that a member refused to start after the operator's mistake, with this error message. The function then
    /// undoes the mistake, and starts the member.
    fn put_right(&mut self, refusal: &str) -> Result<(), Failure> {
        let Some(trial) = self.trial.take() else { return Ok(()) };
        let OngoingMistake { member, refused, aside, is_made, .. } = trial;
        let mut roles = self.members.get(member).into_iter().flat_map(|it| &it.roles);
        let takes_part = roles
            .any(|role| role.running.as_ref().is_some_and(|it| it.host.core.view().takes_part));
        self.members.get_mut(member).into_iter().for_each(|member| member.end());
        self.replace(member, &aside);
        self.bring_up(member);
        let said = refused.as_deref();
        // After a change of members, the words depend on who is left. The member may also wait for an operator.
        let is_refused = match self.scenario.spares.is_empty() {
            true => said.is_some_and(|words| words.is_empty() || words.contains(refusal)),
            false => !takes_part,
        };
        if is_made && !is_refused {
            let words = said.unwrap_or("nothing, and takes part");
            return Err(Failure::new(format!("a mistake is not refused by '{refusal}': {words}")));
        }
        Ok(())
    }
}
