//! Checks that a role finds all that it relies on when it starts again. The checker does not wait for a crash: it also
//! starts roles from copies of their disks. At the end of a run, each member's disk is also read as `synod recover` reads it.

use std::collections::BTreeMap;
use std::ops::Range;

use fastrand::Rng;
use stateright::actor::{Actor, Out};
use synod_paxos::{AnyStateMachine, Instance, Snapshot, State};

use super::ledger::Claim;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::env::buggify::{Buggify, Site};
use crate::env::tree::copy_folder;
use crate::member::rescue::{RescueError, Rescued};
use crate::member::{Installation, MemberError, PreparedRole, StartError};
use crate::membership::party::RoleKind;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::disk::{Disk, Watch};
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::environment::{Disks, VirtualClock, environment};
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::member::{Member, base};
use crate::model::simulation::cluster::role::Role;
use crate::model::simulation::cluster::summary::Summary;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::faults::mistakes::damage_journal;
use crate::model::simulation::random::one_of;
use crate::storage::journal::Journal;
use crate::storage::journal::disk::{DiskJournal, JournalError};

/// Starts roles from copies of their disks: ever more rarely, because copies are expensive.
#[derive(Debug)]
pub struct DiskChecker {
    random: Rng,
    /// The restarts after a renamed file so far. Leaders and acceptors count apart, or the many snapshots would leave
    /// none for the few segments.
    leader_restarts: u32,
    acceptor_restarts: u32,
    /// The restarts after a torn batch so far.
    torn_restarts: u32,
    /// Each role after its last turn, with the number of the installation on its machine.
    last: BTreeMap<Place, (u32, Summary)>,
    /// How many restarts that of a leader counts for. A user's state machine may be slow to restore.
    leader_weight: u32,
}

impl DiskChecker {
    pub(super) fn new(cluster: &Cluster, random: Rng) -> Self {
        let is_given = matches!(cluster.settings.program, Program::Given(_));
        DiskChecker {
            random,
            leader_restarts: 0,
            acceptor_restarts: 0,
            torn_restarts: 0,
            last: BTreeMap::new(),
            leader_weight: if is_given { 256 } else { 1 },
        }
    }

    pub(super) fn check_turn(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let member = &cluster.members[cluster.member_at(turn.place)];
        let role = cluster.role_at(turn.place);
        if has_faulty_files(member) {
            return Ok(());
        }
        if let Some((installation, last)) =
            self.last.insert(turn.place, (member.installations, turn.after))
            && installation == member.installations
            && turn.before.lacks(&last)
        {
            fail!("a restart takes {} back from {last:?} to {:?}", role.party, turn.before);
        }
        let home = Home::of(cluster, member);
        // A trim that is cut short does not show whether the acceptor had all votes below the trim point.
        if turn.before.trimmed < turn.after.trimmed && !home.buggify.has(Site::ShortTrims) {
            home.check_trim(&turn.before, &turn.after)?;
        }
        self.torn_restarts += u32::from(!turn.copies.interrupted.is_empty());
        for copy in &turn.copies.interrupted {
            home.restart_twice(role, copy, &turn.before)?;
        }
        if turn.copies.has_renamed {
            match role.kind {
                RoleKind::Leader => self.leader_restarts += self.leader_weight,
                RoleKind::Acceptor => self.acceptor_restarts += 1,
            }
            for copy in &turn.copies.at_names {
                home.restart_within_turn(role, copy, &turn.before)?;
            }
        }
        // A leader that overlooks a failed sync relies on a snapshot that is not durable, but only until the next sync.
        let may_overlook = turn.before.kept < turn.after.kept && role.disk.has_flaked();
        if turn.copies.has_renamed || may_overlook {
            self.check_power_cut(&home, role)?;
        }
        role.disk.watch(self.next_watch(role.kind));
        Ok(())
    }

    /// Decides which copies a disk makes in the next turn of its role.
    fn next_watch(&mut self, kind: RoleKind) -> Watch {
        let restarts = match kind {
            RoleKind::Leader => self.leader_restarts,
            RoleKind::Acceptor => self.acceptor_restarts,
        };
        let tears = self.random.u32(..=self.torn_restarts.pow(3)) == 0;
        Watch {
            names: self.random.u32(..=restarts / 4) == 0,
            tears: tears.then(|| self.random.u64(..)),
        }
    }

    /// Checks the disks of a member that has caught up with this part of the log, which the primary has. Returns what
    /// `synod recover` makes of them, unless it may refuse or doubt them.
    pub(super) fn check_member(
        &mut self,
        cluster: &Cluster,
        member: &Member,
        log: Range<Instance>,
    ) -> Result<Option<Claim>, Failure> {
        if has_faulty_files(member) {
            return Ok(None);
        }
        let home = Home::of(cluster, member);
        for role in &member.roles {
            self.check_power_cut(&home, role)?;
            self.check_damage(&home, role)?;
        }
        home.rescue(log)
    }

    /// Damages copies of a role's journal. It must report the damage, or lose nothing by it. That is possible because a
    /// segment stays on disk for a while after later ones have made its records obsolete.
    fn check_damage(&mut self, home: &Home<'_>, role: &Role) -> Result<(), Failure> {
        const COPIES: usize = 3;
        let Some(running) = &role.running else { fail!("{} is down at the end", role.party) };
        let entries = running.host.outbound.journal.journal.entry_count();
        for _ in 0..COPIES {
            let copy = role.disk.copy();
            damage_journal(&copy, &mut self.random);
            match home.start_in(&home.elsewhere(&[(role.kind, copy)])?, role) {
                Ok(Restarted { state, journal, .. }) => {
                    if journal.entry_count() < entries
                        || difference(running.host.state(), &state).is_some()
                    {
                        fail!("{} takes a damaged journal, and has lost state", role.party);
                    }
                }
                Err(error) if reports_damage(&error, entries) => {}
                Err(error) => fail!("{} mistakes a damaged journal: {error}", role.party),
            }
        }
        Ok(())
    }

    /// Checks a running role between two turns.
    fn check_power_cut(&mut self, home: &Home<'_>, role: &Role) -> Result<(), Failure> {
        let Some(running) = &role.running else { return Ok(()) };
        let survival = one_of(&mut self.random, &[0.0, 0.0, 0.5]);
        let restarted =
            home.restart(role, &role.disk.cut_power(|_| self.random.f64() < survival))?;
        if let Some(difference) = difference(running.host.state(), &restarted.state) {
            return Err(home.failure(role, difference));
        }
        if !running.host.outbound.journal.journal.agrees_with(&restarted.journal) {
            return Err(home.failure(role, "its journal is not what it has taken it for"));
        }
        Ok(())
    }
}

/// Returns true if a member may rightly refuse to start with its files.
fn has_faulty_files(member: &Member) -> bool {
    member.is_tampered || member.has_damaged_snapshot || member.software.is_ailing
}

/// Returns true if an error gives the right advice about a damaged journal that had so many entries.
fn reports_damage(error: &StartError, entries: u64) -> bool {
    let StartError::Member(MemberError::Journal { source, .. }) = error else { return false };
    match source {
        JournalError::Damaged { .. } => true,
        // An empty journal that has lost its identity looks like one whose creation was interrupted.
        JournalError::HalfMade => entries == 0,
        _ => false,
    }
}

/// Says how the state after a restart differs from the durable part of the running state.
fn difference(running: &State, restarted: &State) -> Option<&'static str> {
    let (State::Leader(running), State::Leader(restarted)) = (running, restarted) else {
        return (running.durable() != restarted.durable())
            .then_some("it has other promises or votes");
    };
    if running.round() != restarted.round() {
        return Some("it has another round");
    }
    let known = running.snapshots();
    let found = restarted.snapshots();
    // A snapshot may be durable a moment before the leader hears of it.
    let is_later = found.kept_until() > known.kept_until();
    let is_same =
        found.kept().map(|kept| contents(kept)) == known.kept().map(|kept| contents(kept));
    (!is_later && !is_same).then_some("it has another snapshot")
}

fn contents(snapshot: &Snapshot) -> impl PartialEq {
    let Snapshot { until, applied, sessions, machine, epoch } = snapshot;
    // A state machine on disk has moved on, and a restart may have lost replies. The ledger checks its state.
    let in_memory = machine.has_applied().is_none().then_some((sessions, machine));
    (*until, *applied, in_memory, epoch, machine.active())
}

struct Restarted {
    state: State,
    journal: DiskJournal,
    is_torn: bool,
}

/// A member, with what it needs to start.
struct Home<'a> {
    member: &'a Member,
    config: &'a ClusterConfig,
    machine: AnyStateMachine,
    buggify: Buggify,
}

impl<'a> Home<'a> {
    fn of(cluster: &'a Cluster, member: &'a Member) -> Self {
        let config = member.joins_with.as_ref().unwrap_or(&cluster.config);
        let machine =
            member.software.machine.clone().unwrap_or_else(|| cluster.new_state_machine());
        Home { member, config, machine, buggify: cluster.settings.buggify }
    }

    /// Creates another machine, with these disks in the folders of the member's roles.
    fn elsewhere(&self, copies: &[(RoleKind, Disk)]) -> Result<Environment, Failure> {
        let data = base().join(&self.config.member(&self.member.name).map_err(Failure::new)?.data);
        let disks = Disks::default();
        for (kind, disk) in copies {
            disks.mount(&data.join(kind.name()), disk);
        }
        let environment = environment(&VirtualClock::default(), 0, &disks);
        // Any other state machine must come back from the snapshots alone.
        if self.machine.is_own_snapshot()
            && copies.iter().any(|(kind, _)| *kind == RoleKind::Leader)
            && let Some(folder) = self.member.machine_folder()
        {
            let tree = environment.open_tree(&data).map_err(Failure::new)?;
            copy_folder(&folder, tree.root()).map_err(Failure::new)?;
        }
        Ok(environment.under_test(self.buggify))
    }

    fn restart(&self, role: &Role, copy: &Disk) -> Result<Restarted, Failure> {
        self.start_in(&self.elsewhere(&[(role.kind, copy.clone())])?, role)
            .map_err(|error| self.failure(role, &format!("it cannot start: {error}")))
    }

    fn start_in(&self, environment: &Environment, role: &Role) -> Result<Restarted, StartError> {
        let installed = Installation::new(self.config, base(), &self.member.name, environment)?;
        let PreparedRole { role: prepared, recovered } =
            installed.prepare(role.kind, &self.machine, &Default::default())?;
        let state = prepared.actor.on_start(Default::default(), &prepared.storage, &mut Out::new());
        Ok(Restarted { state, journal: prepared.journal, is_torn: recovered.torn > 0 })
    }

    /// Restarts from a copy that was made during a turn. All from before that turn must be there.
    fn restart_within_turn(
        &self,
        role: &Role,
        copy: &Disk,
        before: &Summary,
    ) -> Result<State, Failure> {
        let state = self.restart(role, copy)?.state;
        let found = Summary::of(&state);
        if found.lacks(before) {
            return Err(self.failure(role, &format!("it goes back from {before:?} to {found:?}")));
        }
        Ok(state)
    }

    /// Checks that a start after a torn batch or a failed sync makes all that it finds durable.
    fn restart_twice(&self, role: &Role, copy: &Disk, before: &Summary) -> Result<(), Failure> {
        let state = self.restart_within_turn(role, copy, before)?;
        let again = self.restart(role, &copy.cut_power(|_| false))?;
        if again.is_torn
            || Summary::of(&again.state).lacks(&Summary::of(&state))
            || self.machine.has_applied().is_none() && again.state != state
        {
            return Err(self.failure(role, "its next start does not repair the journal"));
        }
        Ok(())
    }

    fn failure(&self, role: &Role, words: &str) -> Failure {
        let name = &self.member.name;
        Failure::new(format!("if the power of {name}/{} fails now, {words}", role.kind.name()))
    }

    fn rescue(&self, log: Range<Instance>) -> Result<Option<Claim>, Failure> {
        let Member { name, roles, .. } = self.member;
        if roles.len() < 2 || log.end == Instance(0) || self.lacks_votes_below(log.start) {
            return Ok(None);
        }
        let copies: Vec<_> = roles.iter().map(|role| (role.kind, role.disk.copy())).collect();
        let environment = self.elsewhere(&copies)?;
        match Rescued::read_in(&environment, (self.config, base(), name), &self.machine, false) {
            Ok(rescued) => Ok(Some(Claim {
                by: format!("a rescue from {name}"),
                until: log.end,
                applied: Some(rescued.snapshot().applied),
                machine: AnyStateMachine::clone(&rescued.snapshot().machine),
            })),
            // An acceptor that has missed votes trims without waiting for its member's snapshot.
            Err(RescueError::Trimmed(..)) if self.has_hole() => Ok(None),
            Err(error) => fail!("a rescue from {name} fails: {error}"),
        }
    }

    fn states(&self) -> impl Iterator<Item = &State> {
        self.member.roles.iter().filter_map(Role::state)
    }

    /// Returns the end of the last durable snapshot of the member's leader.
    fn kept(&self) -> Instance {
        self.member.leader().map(|leader| leader.snapshots().kept_until()).unwrap_or_default()
    }

    /// Returns true if the member has no snapshot up to this instance, and its acceptor still asks for votes.
    fn lacks_votes_below(&self, first: Instance) -> bool {
        let asks = |state: &State| match state {
            State::Acceptor(acceptor) => acceptor.first_missing() < first || acceptor.has_doubts(),
            _ => false,
        };
        self.kept() < first && self.states().any(asks)
    }

    /// Returns true if the member's acceptor has trimmed beyond the snapshot of its leader.
    fn has_hole(&self) -> bool {
        self.states().any(|state| Summary::of(state).trimmed > self.kept())
    }

    /// Checks that an acceptor that has all votes keeps them until its own member has a snapshot.
    fn check_trim(&self, before: &Summary, after: &Summary) -> Result<(), Failure> {
        let had_all = before.epoch == after.epoch && after.trimmed <= before.voted;
        if had_all && self.member.roles.len() > 1 && self.has_hole() {
            fail!("{} trims below {}, beyond its own snapshot", self.member.name, after.trimmed);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operator who is told that a journal is missing would create a new one, and lose its votes.
    #[test]
    fn a_damaged_journal_must_not_be_reported_as_missing_or_as_unfinished() {
        let report =
            |source| StartError::Member(MemberError::Journal { path: Default::default(), source });
        assert!(!reports_damage(&report(JournalError::Missing), 0));
        assert!(!reports_damage(&report(JournalError::HalfMade), 1));
        assert!(reports_damage(&report(JournalError::HalfMade), 0));
    }
}
