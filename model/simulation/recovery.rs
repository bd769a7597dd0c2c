//! Judges disks without waiting for the crash that would need them. A role is started from a copy of its disk, and must
//! find all that it relies on. At the end of a run, each member's disk is also read as `synod recover` reads it.

use std::sync::Arc;

use fastrand::Rng;
use stateright::actor::{Actor, Out};

use super::Failure;
use super::disk::Disk;
use super::environment::{Disks, Seeded, VirtualClock};
use super::ledger::Claim;
use super::member::{Member, Role, base};
use super::moments::Glance;
use crate::cluster::config::ClusterConfig;
use crate::cluster::member::{Installation, RoleKind};
use crate::cluster::rescue::{RescueError, Rescued};
use crate::paxos::{AnyStateMachine, Instance, Snapshot, State};
use crate::runtime::environment::Environment;

/// Decides when a role is started from a copy: ever more rarely, because copies are expensive.
#[derive(Debug)]
pub(super) struct Rehearsals {
    random: Rng,
    done: u32,
}

impl Rehearsals {
    pub(super) fn new(seed: u64) -> Self {
        Rehearsals { random: Rng::with_seed(seed ^ 0x4e4e_a45a), done: 0 }
    }

    /// Whether the next turn is rehearsed, if it changes the names of files.
    pub(super) fn is_due(&mut self) -> bool {
        self.random.u32(..=self.done / 4) == 0
    }

    /// Judges a turn that has changed the names of files. `meanwhile` are copies from within the turn.
    pub(super) fn after_turn(
        &mut self,
        (home, role): (&Home<'_>, &Role),
        before: &Glance,
        meanwhile: &[Disk],
    ) -> Result<(), Failure> {
        self.done += 1;
        for copy in meanwhile {
            let kept = Glance::of(&home.restart(role, copy)?).kept;
            if kept < before.kept {
                let words = format!("its snapshot of all below {} ends at {kept}", before.kept);
                return Err(home.failure(role, &words));
            }
        }
        self.cut_power(home, role)
    }

    /// Judges a running role between two turns.
    pub(super) fn cut_power(&mut self, home: &Home<'_>, role: &Role) -> Result<(), Failure> {
        let Some(live) = role.state() else { return Ok(()) };
        let keeps = self.random.choice([0.0, 0.0, 0.5]).unwrap_or_default();
        let found = home.restart(role, &role.disk.cut_power(|_| self.random.f64() < keeps))?;
        let lost = match (live, &found) {
            (State::Leader(live), State::Leader(found)) => {
                let (then, now) = (live.snapshots(), found.snapshots());
                // A snapshot may be durable a moment before the leader hears of it.
                let is_later = now.kept_until() > then.kept_until();
                let is_same =
                    now.kept().map(|it| contents(it)) == then.kept().map(|it| contents(it));
                (found.round() != live.round())
                    .then_some("it has another round")
                    .or((!is_later && !is_same).then_some("it has another snapshot"))
            }
            _ => (live.durable() != found.durable()).then_some("it has other promises or votes"),
        };
        lost.map_or(Ok(()), |words| Err(home.failure(role, words)))
    }
}

fn contents(snapshot: &Snapshot) -> impl PartialEq {
    let Snapshot { until, applied, sessions, machine, epoch } = snapshot;
    (*until, *applied, sessions, machine.snapshot(), epoch)
}

/// A member, with what it needs to start.
#[derive(Debug)]
pub(super) struct Home<'a> {
    member: &'a Member,
    config: &'a ClusterConfig,
    machine: &'a AnyStateMachine,
}

impl<'a> Home<'a> {
    /// `founders` is the file of the founders.
    pub(super) fn of(
        member: &'a Member,
        founders: &'a ClusterConfig,
        machine: &'a AnyStateMachine,
    ) -> Self {
        Home { member, config: member.joins_with.as_ref().unwrap_or(founders), machine }
    }

    /// Another machine, with these disks in the folders of the member's roles.
    fn elsewhere<'d>(
        &self,
        copies: impl IntoIterator<Item = (RoleKind, &'d Disk)>,
    ) -> Result<Environment, Failure> {
        let (disks, clock) = (Disks::default(), VirtualClock::default());
        let data = base().join(&self.config.member(&self.member.name).map_err(Failure::new)?.data);
        copies.into_iter().for_each(|(kind, disk)| disks.mount(&data.join(kind.name()), disk));
        Ok(Environment::new(Arc::new(clock), Arc::new(Seeded::new(0)), Arc::new(disks)))
    }

    fn restart(&self, role: &Role, copy: &Disk) -> Result<State, Failure> {
        let environment = self.elsewhere([(role.kind, copy)])?;
        let prepared = Installation::new(self.config, base(), &self.member.name, &environment)
            .and_then(|it| it.prepare(role.kind, self.machine, &Default::default()))
            .map_err(|error| self.failure(role, &format!("it cannot start: {error}")))?;
        let ready = prepared.ready;
        Ok(ready.actor.on_start(Default::default(), &ready.storage, &mut Out::new()))
    }

    fn failure(&self, role: &Role, words: &str) -> Failure {
        let (name, kind) = (&self.member.name, role.kind.name());
        Failure::new(format!("if the power of {name}/{kind} fails now, {words}"))
    }

    /// What `synod recover` makes of a member that has caught up with a log that ends at `end`. Returns `None` if it
    /// may refuse or doubt this disk.
    pub(super) fn rescue(&self, end: Instance) -> Result<Option<Claim>, Failure> {
        let copies: Vec<_> = self.member.disks().map(|(kind, disk)| (kind, disk.copy())).collect();
        if copies.len() < 2 || end == Instance(0) {
            return Ok(None);
        }
        let environment = self.elsewhere(copies.iter().map(|(kind, disk)| (*kind, disk)))?;
        let (name, home) = (&self.member.name, (self.config, base(), &*self.member.name));
        match Rescued::read_in(&environment, home, self.machine, false) {
            Ok(rescued) => {
                let Snapshot { applied, machine, .. } = rescued.snapshot();
                let (by, machine) =
                    (format!("a rescue from {name}"), AnyStateMachine::clone(machine));
                Ok(Some(Claim { by, until: end, applied: *applied, machine }))
            }
            // An acceptor that has missed votes trims without waiting for its member's snapshot.
            Err(RescueError::Trimmed(..)) if self.has_hole() => Ok(None),
            Err(error) => Err(Failure::new(format!("a rescue from {name} fails: {error}"))),
        }
    }

    /// True if the member's acceptor has trimmed beyond the snapshot of its leader.
    fn has_hole(&self) -> bool {
        let glances = || self.member.roles.iter().filter_map(Role::state).map(Glance::of);
        glances().map(|it| it.trimmed).max() > glances().map(|it| it.kept).max()
    }

    /// An acceptor that has all votes keeps them until its own member has a snapshot.
    pub(super) fn judge_trim(&self, before: &Glance, after: &Glance) -> Result<(), Failure> {
        let had_all = before.epoch == after.epoch && after.trimmed <= before.voted;
        if had_all && self.member.roles.len() > 1 && self.has_hole() {
            let (name, until) = (&self.member.name, after.trimmed);
            return Err(Failure::new(format!(
                "{name} trims below {until}, beyond its own snapshot"
            )));
        }
        Ok(())
    }
}
