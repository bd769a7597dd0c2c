//! Judges disks without waiting for the crash that would need them. A role is started from a copy of its disk, and must
//! find all that it relies on. At the end of a run, each member's disk is also read as `synod recover` reads it.

use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;
use stateright::actor::{Actor, Out};

use super::Failure;
use super::disk::{Copies, Disk, Watch};
use super::environment::{Disks, Seeded, VirtualClock};
use super::ledger::Claim;
use super::member::{Member, Role, Running, base};
use super::moments::Glance;
use super::scenario::Scenario;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::member::rescue::{RescueError, Rescued};
use crate::member::{Installation, PreparedRole, StartError};
use crate::membership::party::RoleKind;
use crate::paxos::{AnyStateMachine, Instance, Snapshot, State};
use crate::storage::journal::disk::DiskJournal;

/// Decides when a role is started from a copy: ever more rarely, because copies are expensive.
#[derive(Debug)]
pub(super) struct Rehearsals {
    random: Rng,
    /// Of leaders and of acceptors apart, or the many snapshots would leave none for the few segments.
    done: [u32; 2],
    torn: u32,
    /// How many rehearsals that of a leader counts for. A user's state machine may be slow to restore.
    weight: u32,
}

impl Rehearsals {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let random = Rng::with_seed(scenario.seed ^ 0x4e4e_a45a);
        Rehearsals {
            random,
            done: [0; 2],
            torn: 0,
            weight: if scenario.own.is_some() { 256 } else { 1 },
        }
    }

    /// What is rehearsed if it happens in the next turn of such a role.
    pub(super) fn next_turn(&mut self, kind: RoleKind) -> Watch {
        let done = *self.done(kind);
        let tears = (self.random.u32(..=self.torn.pow(3)) == 0).then(|| self.random.u64(..));
        Watch { names: self.random.u32(..=done / 4) == 0, tears }
    }

    fn done(&mut self, kind: RoleKind) -> &mut u32 {
        let [leaders, acceptors] = &mut self.done;
        if kind == RoleKind::Leader { leaders } else { acceptors }
    }

    /// Judges the copies from within a turn, and then the disk itself if the turn has changed the names of files.
    pub(super) fn after_turn(
        &mut self,
        home: &Home<'_>,
        role: &Role,
        before: &Glance,
        copies: Copies,
    ) -> Result<(), Failure> {
        if let Some(torn) = &copies.torn {
            self.torn += 1;
            home.restart_twice(role, torn, before)?;
        }
        if !copies.has_renamed {
            return Ok(());
        }
        *self.done(role.kind) += if role.kind == RoleKind::Leader { self.weight } else { 1 };
        for copy in &copies.at_names {
            home.restart_within_turn(role, copy, before)?;
        }
        self.cut_power(home, role)
    }

    /// Judges a running role between two turns.
    pub(super) fn cut_power(&mut self, home: &Home<'_>, role: &Role) -> Result<(), Failure> {
        let Some(Running { host, .. }) = &role.running else { return Ok(()) };
        let keeps = self.random.choice([0.0, 0.0, 0.5]).unwrap_or_default();
        let Restarted { state: found, journal, .. } =
            home.restart(role, &role.disk.cut_power(|_| self.random.f64() < keeps))?;
        let lost = match (host.state(), &found) {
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
            (live, _) => {
                (live.durable() != found.durable()).then_some("it has other promises or votes")
            }
        };
        let agrees = host.outbound.journal.journal.agrees_with(&journal);
        let lost = lost.or((!agrees).then_some("its journal is not what it has taken it for"));
        lost.map_or(Ok(()), |words| Err(home.failure(role, words)))
    }
}

fn contents(snapshot: &Snapshot) -> impl PartialEq {
    let Snapshot { until, applied, sessions, machine, epoch } = snapshot;
    // A state machine on disk has moved on, and a restart may have lost replies. The ledger judges its state.
    (*until, *applied, machine.has_applied().is_none().then_some((sessions, machine)), epoch)
}

struct Restarted {
    state: State,
    journal: DiskJournal,
    is_torn: bool,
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

    fn restart(&self, role: &Role, copy: &Disk) -> Result<Restarted, Failure> {
        let environment = self.elsewhere([(role.kind, copy)])?;
        let prepared = Installation::new(self.config, base(), &self.member.name, &environment)
            .map_err(StartError::from)
            .and_then(|it| it.prepare(role.kind, self.machine, &Default::default()))
            .map_err(|error| self.failure(role, &format!("it cannot start: {error}")))?;
        let PreparedRole { role: prepared, recovered } = prepared;
        let state = prepared.actor.on_start(Default::default(), &prepared.storage, &mut Out::new());
        Ok(Restarted { state, journal: prepared.journal, is_torn: recovered.torn > 0 })
    }

    /// Restarts from a copy that was made during a turn. All from before that turn must be there.
    fn restart_within_turn(
        &self,
        role: &Role,
        copy: &Disk,
        before: &Glance,
    ) -> Result<State, Failure> {
        let state = self.restart(role, copy)?.state;
        let found = Glance::of(&state);
        match found.lacks(before) {
            true => Err(self.failure(role, &format!("it goes back from {before:?} to {found:?}"))),
            false => Ok(state),
        }
    }

    /// A start after a torn batch must leave a sound journal for the next start.
    fn restart_twice(&self, role: &Role, torn: &Disk, before: &Glance) -> Result<(), Failure> {
        let state = self.restart_within_turn(role, torn, before)?;
        let again = self.restart(role, &torn.cut_power(|_| false))?;
        match again.is_torn
            || Glance::of(&again.state).lacks(&Glance::of(&state))
            || self.machine.has_applied().is_none() && again.state != state
        {
            true => Err(self.failure(role, "its next start does not mend the journal")),
            false => Ok(()),
        }
    }

    fn failure(&self, role: &Role, words: &str) -> Failure {
        let (name, kind) = (&self.member.name, role.kind.name());
        Failure::new(format!("if the power of {name}/{kind} fails now, {words}"))
    }

    /// What `synod recover` makes of a member that has caught up with this part of the log, which the primary has.
    /// Returns `None` if it may refuse or doubt this disk.
    pub(super) fn rescue(&self, log: Range<Instance>) -> Result<Option<Claim>, Failure> {
        let Range { start, end } = log;
        let copies: Vec<_> = self.member.disks().map(|(kind, disk)| (kind, disk.copy())).collect();
        if copies.len() < 2 || end == Instance(0) || self.lacks_votes_below(start) {
            return Ok(None);
        }
        let environment = self.elsewhere(copies.iter().map(|(kind, disk)| (*kind, disk)))?;
        let (name, home) = (&self.member.name, (self.config, base(), &*self.member.name));
        match Rescued::read_in(&environment, home, self.machine, false) {
            Ok(rescued) => {
                let Snapshot { applied, machine, .. } = rescued.snapshot();
                let (by, machine) =
                    (format!("a rescue from {name}"), AnyStateMachine::clone(machine));
                Ok(Some(Claim { by, until: end, applied: Some(*applied), machine }))
            }
            // An acceptor that has missed votes trims without waiting for its member's snapshot.
            Err(RescueError::Trimmed(..)) if self.has_hole() => Ok(None),
            Err(error) => Err(Failure::new(format!("a rescue from {name} fails: {error}"))),
        }
    }

    /// True if the member has no snapshot up to this instance, and its acceptor still asks for votes.
    fn lacks_votes_below(&self, first: Instance) -> bool {
        let states = || self.member.roles.iter().filter_map(Role::state);
        let asks = |state: &State| matches!(state, State::Acceptor(it) if it.first_missing() < first || it.has_doubts());
        states().all(|it| Glance::of(it).kept < first) && states().any(asks)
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
