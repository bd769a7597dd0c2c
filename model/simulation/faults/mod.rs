//! Begins and ends the planned faults of a run, by the verbs of its cluster.

pub mod fault;
pub mod mistakes;
pub mod supervisor;

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use self::fault::{Fault, Planned};
use self::mistakes::OngoingMistake;
use super::cluster::Cluster;
use super::cluster::environment::Time;
use super::cluster::exit::{Cause, Exit};
use super::cluster::links::Noise;
use super::cluster::member::{Member, Standing};
use super::cluster::turn::Turn;
use super::failure::{Failure, fail};
use crate::storage::snapshots::is_snapshot;

/// The number of changes of key files in a rotation.
const ROTATION_STEPS: u32 = 6;

/// What is done for a fault. At the same time, faults are handled in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Begin,
    /// The operator makes a mistake, halfway through the fault.
    Err,
    ChangeKeys,
    End,
}

#[derive(Debug)]
pub struct Faults {
    planned: Vec<Planned>,
    /// The actions that are still to come, each with its time and the number of its fault.
    schedule: BTreeSet<(Time, usize, Action)>,
    /// The faults that wait for their moment.
    waiting: Vec<usize>,
    ongoing: BTreeMap<usize, Fault>,
    mistake: Option<OngoingMistake>,
    random: Rng,
}

impl Faults {
    pub fn new(planned: &[Planned], random: Rng) -> Self {
        let mut schedule = BTreeSet::new();
        for (number, planned) in planned.iter().enumerate() {
            schedule.insert((planned.at, number, Action::Begin));
            schedule.insert((planned.ends_at(), number, Action::End));
            if planned.fault.is_mistake() {
                schedule.insert((planned.at + planned.lasts / 2, number, Action::Err));
            }
            if matches!(planned.fault, Fault::RotateKeys) {
                let times = (0..ROTATION_STEPS)
                    .map(|step| planned.at + planned.lasts * step / ROTATION_STEPS);
                schedule.extend(times.map(|at| (at, number, Action::ChangeKeys)));
            }
        }
        Faults {
            planned: planned.to_vec(),
            schedule,
            waiting: Vec::new(),
            ongoing: BTreeMap::new(),
            mistake: None,
            random,
        }
    }

    /// Returns the time at which [`act`](Self::act) has something to do.
    pub fn deadline(&self) -> Option<Time> {
        self.schedule.first().map(|(at, ..)| *at)
    }

    /// Does the next thing that is planned. `is_changing` says whether a change of members is under way.
    pub fn act(&mut self, cluster: &mut Cluster, is_changing: bool) -> Result<(), Failure> {
        let Some((_, number, action)) = self.schedule.pop_first() else { return Ok(()) };
        let planned = &self.planned[number];
        match action {
            Action::Begin if planned.trigger.is_some() => self.waiting.push(number),
            Action::Begin => self.begin(cluster, number, planned.fault.clone(), is_changing)?,
            Action::Err => {
                if let Some(mistake) = &mut self.mistake {
                    mistake.make(cluster, is_changing, &mut self.random)?;
                }
            }
            Action::ChangeKeys => cluster.change_keys(),
            Action::End => {
                self.waiting.retain(|waiting| *waiting != number);
                // The first start of a cluster needs more members than a quorum has.
                if !(planned.stays && cluster.has_begun) {
                    self.end(cluster, number)?;
                }
            }
        }
        Ok(())
    }

    /// Begins a fault that has waited for a moment of this turn. Returns false if there is none.
    pub fn trigger(
        &mut self,
        cluster: &mut Cluster,
        turn: &Turn,
        is_changing: impl FnOnce(&Cluster) -> bool,
    ) -> Result<bool, Failure> {
        // These faults need all other members.
        if self.mistake.is_some() || cluster.members.iter().any(|member| member.software.is_ailing)
        {
            return Ok(false);
        }
        let due = self.waiting.iter().find_map(|number| {
            Some((*number, self.planned[*number].trigger?.member_in(cluster, turn)?))
        });
        let Some((number, member)) = due else { return Ok(false) };
        self.waiting.retain(|waiting| *waiting != number);
        let is_changing = is_changing(cluster);
        self.begin(cluster, number, self.planned[number].fault.aimed_at(member), is_changing)?;
        Ok(true)
    }

    /// Returns true if some faults have outlasted their time.
    pub fn some_stay(&self) -> bool {
        !self.ongoing.is_empty()
    }

    pub fn end_all(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        while let Some(number) = self.ongoing.keys().next().copied() {
            self.end(cluster, number)?;
        }
        Ok(())
    }

    /// Handles a member that has ended by itself, or has not started.
    pub fn on_exit(
        &mut self,
        cluster: &mut Cluster,
        member: usize,
        exit: Exit,
    ) -> Result<(), Failure> {
        match &mut self.mistake {
            Some(mistake) if cluster.members[member].is_tampered => {
                mistake.refusal = Some(exit.words);
                Ok(())
            }
            _ => supervisor::on_exit(cluster, member, &exit),
        }
    }

    fn begin(
        &mut self,
        cluster: &mut Cluster,
        number: usize,
        fault: Fault,
        is_changing: bool,
    ) -> Result<(), Failure> {
        cluster.note(|| format!("fault {number}: {fault:?}"));
        self.ongoing.insert(number, fault.clone());
        match fault {
            Fault::Kill(member, 0) => cluster.kill(member),
            Fault::Kill(member, calls) => cluster.kill_after(member, calls),
            Fault::Stop(member) => {
                if let Some(mistake) = &mut self.mistake {
                    mistake.on_stop_of_peer(cluster);
                }
                cluster.stop(member);
            }
            Fault::Power(members) => {
                let survival = self.random.f64();
                for member in members {
                    cluster.power_off(member, survival);
                }
            }
            Fault::Reboot(members) => {
                let survival = self.random.f64();
                for member in members {
                    cluster.reboot(member, survival);
                }
            }
            Fault::KillInStart(member, calls) => cluster.restart_briefly(member, calls),
            Fault::Pause(member) => cluster.pause(member),
            Fault::Cut(links, percent) => cluster.links.cut(&links, percent),
            Fault::Noise(noise) => cluster.links.noise = noise,
            Fault::Flood(member, datagrams) => cluster.flood(member, datagrams),
            Fault::Slow(member, sync) => {
                let planned = &self.planned[number];
                cluster.slow_down_until(member, sync, (!planned.stays).then(|| planned.ends_at()));
            }
            Fault::Stall => cluster.stall(self.planned[number].ends_at() - cluster.now()),
            Fault::Full(member) => cluster.fill_disks(member, true),
            Fault::NoSnapshots(member) => {
                cluster.members[member].roles[0].disk.refuse_snapshots(true)
            }
            Fault::Fail(member) => cluster.fail_syncs(member),
            Fault::Flaky(member, flakiness) => cluster.set_flakiness(member, Some(flakiness)),
            Fault::DamageSnapshot(member) if !is_changing => self.damage_snapshot(cluster, member),
            Fault::DamageSnapshot(_) | Fault::RotateKeys => {}
            Fault::Twice(member) => start_twice(cluster, member)?,
            Fault::DamageJournal(member) => {
                self.mistake = Some(OngoingMistake::new(cluster, member, None))
            }
            Fault::Mistake(member, mistake) => {
                self.mistake = Some(OngoingMistake::new(cluster, member, Some(mistake)));
            }
            Fault::OldProgram(member) => cluster.install_old_program(member),
            Fault::RollBack(member) => {
                cluster.install_old_program(member);
                cluster.restart(member);
            }
            Fault::Panics(member) => {
                cluster.members[member].software.is_ailing =
                    !is_changing && others_can_object(cluster);
            }
            Fault::Step(member, millis) => cluster.step_clock(member, millis),
        }
        Ok(())
    }

    fn end(&mut self, cluster: &mut Cluster, number: usize) -> Result<(), Failure> {
        let Some(fault) = self.ongoing.remove(&number) else { return Ok(()) };
        cluster.note(|| format!("fault {number} ends"));
        match fault {
            Fault::Kill(member, 0) | Fault::Stop(member) => cluster.start(member),
            Fault::Kill(member, _) => {
                // The process may not have made that many calls.
                cluster.members[member].end();
                cluster.start(member);
            }
            Fault::Power(members) => {
                for member in members {
                    cluster.start(member);
                }
            }
            Fault::KillInStart(member, _) => {
                for disk in cluster.members[member].disks() {
                    disk.works(None);
                }
            }
            Fault::Pause(member) => cluster.resume(member),
            Fault::Cut(links, percent) => cluster.links.repair(&links, percent),
            Fault::Noise(_) => cluster.links.noise = Noise::default(),
            Fault::Slow(member, _) => cluster.speed_up(member),
            Fault::Full(member) => cluster.fill_disks(member, false),
            Fault::NoSnapshots(member) => {
                cluster.members[member].roles[0].disk.refuse_snapshots(false)
            }
            Fault::Flaky(member, _) => cluster.set_flakiness(member, None),
            Fault::DamageJournal(_) | Fault::Mistake(..) => {
                if let Some(mistake) = self.mistake.take() {
                    mistake.undo(cluster)?;
                }
            }
            Fault::OldProgram(member) | Fault::RollBack(member) => {
                cluster.members[member].software.is_old = false
            }
            Fault::Panics(member) => {
                cluster.members[member].software.is_ailing = false;
                cluster.restart(member);
            }
            Fault::Step(member, millis) => cluster.step_clock(member, -millis),
            Fault::Flood(..)
            | Fault::Reboot(_)
            | Fault::Stall
            | Fault::Fail(_)
            | Fault::DamageSnapshot(_)
            | Fault::Twice(_)
            | Fault::RotateKeys => {}
        }
        Ok(())
    }

    /// Flips a bit of a snapshot file, if another leader has that state too.
    fn damage_snapshot(&mut self, cluster: &mut Cluster, number: usize) {
        let member = &cluster.members[number];
        let is_only_fault = |other: &Member| !other.has_damaged_snapshot && !other.is_tampered;
        let leaders = cluster.listed().filter(|listed| listed.machine.has_leader).count();
        if member.standing != Standing::Listed
            || leaders < 2
            || !cluster.members.iter().all(is_only_fault)
        {
            return;
        }
        let disk = &member.roles[0].disk;
        let mut names = disk.file_names();
        names.retain(|name| is_snapshot(name));
        // The last full snapshot is the one that other leaders fetch. It has the last name.
        let name = if self.random.bool() { names.pop() } else { self.random.choice(names) };
        let Some(name) = name else { return };
        disk.corrupt(&name, |bytes| {
            let at = self.random.usize(..bytes.len());
            bytes[at] ^= 1 << self.random.u8(..8);
        });
        cluster.members[number].has_damaged_snapshot = true;
        cluster.note(|| format!("a bit of {name} has flipped"));
    }
}

/// Returns true if a leader that panics alone hears of that within its second of doubt.
fn others_can_object(cluster: &Cluster) -> bool {
    let mut ends = cluster.leaders().map(|leader| leader.learner().first_unchosen());
    let first = ends.next().unwrap_or_default();
    cluster.current_config.listed().electable().count() > 1
        && cluster.all_are_admitted()
        && cluster.listed().all(|member| member.is_sound(cluster.now()))
        && ends.all(|end| end.0.abs_diff(first.0) < 100)
}

/// Checks that a second process of a running member is refused.
fn start_twice(cluster: &Cluster, member: usize) -> Result<(), Failure> {
    if !cluster.members[member].is_up() {
        return Ok(());
    }
    match cluster.start_twice(member) {
        Err(Exit { cause: Cause::InUse, .. }) => Ok(()),
        Err(Exit { words, .. }) => fail!("a second process is refused by '{words}'"),
        Ok(()) => fail!("two processes of {} run", cluster.members[member].name),
    }
}
