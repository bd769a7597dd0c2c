//! Snapshots replace old log entries, so that logs do not grow for ever.
//!
//! A leader makes a snapshot once the decrees since the last snapshot have at least
//! [`Limits::snapshot`](crate::Limits::snapshot) bytes, and at least as many bytes as the
//! [state machine asks for](crate::StateMachine::snapshot_interval), now or by its size at the last
//! snapshot. Leaders with the same limit usually make their snapshots at the same instances. Once a
//! snapshot is on disk, the leader tells the primary.
//!
//! Once a majority of leaders has a snapshot on disk, the log entries that all these snapshots
//! cover are **trimmed**: acceptors delete their votes for these entries, and leaders delete the
//! decrees. A leader still keeps the last decrees before its last snapshot, because other leaders may
//! ask for them. A leader that has missed trimmed decrees gets a snapshot instead.
//!
//! A primary that has restarted lacks the decrees before its own snapshot, so it cannot send them to an acceptor that
//! has missed them. Only trimming closes that gap. The primary then tells the other leaders of its snapshot, and those
//! that have skipped it make one.
//!
//! A state machine on disk may be **its own snapshot**. The leader then saves only the sessions, and syncs the machine.
//!
//! Commands may arrive faster than a snapshot can be written. A primary whose log has twice as many
//! bytes as [`Setup::store`](crate::Setup::store) lets new commands wait until its snapshot is on
//! disk, so that the log does not outgrow the memory.
//!
//! Trimming is safe. An acceptor reports nothing about trimmed instances, not even that their votes
//! are missing, and its promise does not cover these instances. Before a candidate can become
//! primary, it must learn from another leader which decrees were chosen in the trimmed instances.
//! A primary that finds itself below the trim point steps down, and does the same.
//!
//! **Architecture invariant: an acceptor deletes only votes that the durable snapshots of a
//! majority of leaders cover.** The property "what is trimmed is kept" checks this.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use stateright::actor::Id;

use super::{Leader, Stance, State};
use crate::epoch::Epoch;
use crate::executor::{Executor, Retention, Sessions};
use crate::invariants::{Invariants, holds};
use crate::learner::Learner;
use crate::limits::KEPT_FACTOR;
use crate::machine::AnyStateMachine;
use crate::message::{Decree, DecreeRef, Instance, LeaderId, Message};
use crate::node::{Step, Timer};
use crate::rules::{PAXOS, Rules};
use crate::setup::{Setup, Switch};
use crate::storage::{Record, Storage};

/// The state after all decrees below the instance `until`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Snapshot {
    /// The first instance that the snapshot does not cover.
    pub until: Instance,
    /// The number of applied commands.
    pub applied: u64,
    pub sessions: Sessions,
    pub machine: Arc<AnyStateMachine>,
    /// The epoch that decides the instance `until`.
    pub epoch: Epoch,
}

/// Epoch 0 adds nothing to a hash. Stored recordings contain such hashes.
impl Hash for Snapshot {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.until, self.applied, &self.sessions, &self.machine).hash(hasher);
        if self.epoch.number > 0 {
            self.epoch.hash(hasher);
        }
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot of all below {}, {} commands applied", self.until, self.applied)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Snapshot {
    /// The same snapshot with a state machine on disk, which may be ahead of it; `None` if that one is behind.
    pub fn with_machine(&self, own: &AnyStateMachine, rules: &Rules) -> Option<Snapshot> {
        let machine = || Arc::new(own.clone().with_active(self.machine.active()));
        (rules.outlasts)(own.has_applied()?, self.machine.has_applied()?)
            .then(|| Snapshot { machine: machine(), ..self.clone() })
    }

    /// Returns false if the snapshot has no state machine but the one on disk, and that lacks some of its commands.
    pub fn is_whole_with(&self, on_disk: Option<&AnyStateMachine>) -> bool {
        let applied = on_disk.and_then(AnyStateMachine::has_applied).unwrap_or_default();
        !self.machine.is_own_snapshot() || self.machine.has_applied() <= Some(applied)
    }

    /// The state after the snapshot and the later decrees in this log. Instances without a decree count as no-ops.
    pub fn followed_by(&self, log: &Learner, retention: Retention) -> Snapshot {
        let mut executor = Executor::after(self);
        for (instance, decree) in log.chosen().skip_while(|(instance, _)| *instance < self.until) {
            if let Some(command) = decree {
                executor.execute(instance, command, |at| log.get(at)?, retention, &PAXOS);
            }
        }
        executor.snapshot(self.until.max(log.known_until()), &PAXOS)
    }
}

/// What a leader knows about its own snapshots, and about those of other leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KnownSnapshots {
    /// The last durable snapshot; `None` before the first snapshot.
    kept: Option<Arc<Snapshot>>,
    /// The snapshot that is being written to disk.
    saving: Option<Arc<Snapshot>>,
    /// The leader keeps all decrees from this instance on for other leaders: see [`State::first_kept_with`].
    before: Instance,
    /// The total size of the decrees that were executed since the last snapshot was due, in bytes.
    bytes: u64,
    /// The trim point: enough leaders have durable snapshots of all instances below it.
    trimmed: Instance,
    /// The ends of the other leaders' durable snapshots, as far as they are known.
    others: BTreeMap<LeaderId, Instance>,
}

impl KnownSnapshots {
    /// Returns the state after a restart with this snapshot on disk.
    fn found(kept: &Arc<Snapshot>) -> Self {
        KnownSnapshots {
            before: kept.until,
            kept: Some(Arc::clone(kept)),
            ..KnownSnapshots::default()
        }
    }

    pub fn kept(&self) -> Option<&Arc<Snapshot>> {
        self.kept.as_ref()
    }

    /// The end of another leader's last durable snapshot, as far as it is known.
    pub fn kept_by(&self, leader: LeaderId) -> Instance {
        self.others.get(&leader).copied().unwrap_or_default()
    }

    /// The other leaders that are known to have a later durable snapshot than this one, in order.
    pub fn leaders_ahead(&self) -> impl Iterator<Item = LeaderId> {
        let ahead = self.others.iter().filter(|(_, until)| **until > self.kept_until());
        ahead.map(|(leader, _)| *leader)
    }

    /// The snapshot that the runtime must write to disk. Once this snapshot is durable, the runtime
    /// triggers [`Timer::Snapshot`].
    pub fn saving(&self) -> Option<&Arc<Snapshot>> {
        self.saving.as_ref()
    }

    /// The end of the last durable snapshot, which covers all earlier instances.
    pub fn kept_until(&self) -> Instance {
        self.kept.as_ref().map_or(Instance(0), |kept| kept.until)
    }

    pub(crate) fn invariants(&self, learner: &Learner) -> Invariants {
        let kept = self.kept_until();
        let known = learner.first_unchosen();
        let saving = self.saving.as_ref().map_or(kept, |saving| saving.until);
        holds(self.before <= kept, "a snapshot is older than the one before")?;
        holds(kept <= saving, "a snapshot is saved that is older than the last one")?;
        holds(saving <= known, "a snapshot has decrees that are not known")?;
        holds(learner.trimmed() <= saving, "decrees were dropped that are in no snapshot")
    }

    /// The trim point that this leader knows: members may have deleted everything below it.
    pub fn trimmed(&self) -> Instance {
        self.trimmed
    }

    /// The first instance whose decree this leader must keep.
    pub fn first_needed(&self) -> Instance {
        self.trimmed.min(self.before)
    }

    /// Counts an executed decree, and makes a snapshot if one is due. No snapshot is made while
    /// another snapshot is being written.
    #[inline]
    pub(crate) fn executed(
        &mut self,
        instance: Instance,
        decree: DecreeRef<'_>,
        executor: &mut Executor,
        setup: &Setup,
        step: &mut Step,
    ) {
        self.bytes += Decree::size_of(decree) as u64;
        if self.bytes < setup.limits.snapshot || self.bytes < self.interval(executor, setup) {
            return;
        }
        self.bytes = 0;
        if self.saving.is_none() {
            let snapshot = executor.snapshot(instance.next(), step.rules);
            self.save(Arc::new(snapshot), step);
        }
    }

    /// The bytes of decrees that the state machine asks for between two snapshots. A state may grow
    /// faster than its commands, so the last snapshot sets a bound that the commands must reach.
    /// With the factor 2, the bound has no effect on a state that grows half as fast or slower.
    fn interval(&self, executor: &Executor, setup: &Setup) -> u64 {
        if !setup.has(Switch::Blocks) {
            return executor.machine().size();
        }
        let last = self.saving.as_ref().or(self.kept.as_ref());
        let before = last.map_or(0, |last| last.machine.snapshot_interval());
        executor.machine().snapshot_interval().min(before.saturating_mul(2))
    }

    fn save(&mut self, snapshot: Arc<Snapshot>, step: &mut Step) {
        self.saving = Some(snapshot);
        step.set(Timer::Snapshot);
    }
}

impl State {
    /// Whether the log has become too long for the memory while a snapshot is being written.
    pub fn must_wait_for_snapshot(&self, setup: &Setup) -> bool {
        let Some(saving) = &self.snapshots.saving else { return false };
        let slack = setup.capacities.log_slack;
        let for_state = if saving.machine.is_own_snapshot() { slack / 2 } else { setup.store / 4 };
        self.learner.bytes() > slack.saturating_add(for_state)
    }

    /// Continues after the last snapshot in storage, if there is one, and with the state machine on disk.
    pub(crate) fn recall(&mut self, storage: Option<&Storage>, rules: &Rules) {
        let mut last: Option<&Arc<Snapshot>> = None;
        let mut on_disk = None;
        for record in storage.iter().flat_map(|storage| &storage.0) {
            match record {
                Record::Snapshot(it) if last.is_none_or(|last| last.until <= it.until) => {
                    last = Some(it)
                }
                Record::Machine(machine) => on_disk = Some(&**machine),
                _ => {}
            }
        }
        if let Some(last) = last.filter(|last| last.is_whole_with(on_disk)) {
            let resumed = on_disk.and_then(|machine| last.with_machine(machine, rules));
            self.learner = Learner::after(last.until);
            self.executor = Executor::after(resumed.as_ref().unwrap_or(last));
            self.snapshots = KnownSnapshots::found(last);
        } else if let Some(machine) = on_disk {
            self.executor = Executor::new(AnyStateMachine::clone(machine));
        }
    }

    pub fn snapshots(&self) -> &KnownSnapshots {
        &self.snapshots
    }

    /// A snapshot of all decrees that are known to be chosen, for a backup. The leader does not
    /// remember this snapshot, so a backup does not change how much of the log the members keep.
    pub fn back_up(&self) -> Snapshot {
        let State { learner, executor, .. } = self;
        Snapshot {
            until: learner.first_unchosen(),
            applied: executor.count(),
            sessions: executor.sessions().clone(),
            machine: Arc::new(executor.machine().frozen()),
            epoch: executor.epoch().clone(),
        }
    }

    /// The first decree that stays in memory for other leaders once this snapshot is durable.
    pub fn first_kept_with(&self, snapshot: &Snapshot, setup: &Setup) -> Instance {
        let bytes = setup.capacities.kept_bytes;
        if snapshot.machine.is_own_snapshot() {
            let last = self.learner.last_within(snapshot.until, KEPT_FACTOR * bytes);
            last.max(self.snapshots.before).max(self.learner.trimmed())
        } else {
            self.learner.last_within(snapshot.until, bytes).max(self.snapshots.kept_until())
        }
    }

    /// The snapshot that was being written is now durable.
    pub(crate) fn on_snapshot_saved(&mut self, setup: &Setup, step: &mut Step) {
        let Some(saved) = self.snapshots.saving.take() else { return };
        self.snapshots.before = self.first_kept_with(&saved, setup);
        if (step.rules.syncs_machine)(saved.machine.is_own_snapshot()) {
            step.save(Record::Machine(Arc::clone(&saved.machine)));
        }
        step.save(Record::Snapshot(Arc::clone(&saved)));
        self.snapshots.kept = Some(saved);
        // A follower that catches up in an earlier epoch hears of no trim point. It drops what a restart would drop.
        if matches!(self.stance, Stance::Follower(_))
            && self.learner.bytes() > setup.capacities.log_slack / 2
        {
            self.learner.trim(self.snapshots.before, usize::MAX);
            self.executor.forget(self.learner.trimmed());
        }
        self.cover_close(step);
    }

    /// A new epoch has other leaders, and needs their snapshots for its release.
    pub(crate) fn snapshot_for_epoch(&mut self, step: &mut Step) {
        self.snapshots.others.clear();
        self.snapshots.bytes = 0;
        self.cover_close(step);
    }

    fn cover_close(&mut self, step: &mut Step) {
        self.cover(self.epoch().begin, step);
    }

    /// Makes a snapshot if none covers the instances below `until`, and none is being written.
    fn cover(&mut self, until: Instance, step: &mut Step) {
        if self.snapshots.saving.is_none() && self.snapshots.kept_until() < until {
            let snapshot = self.executor.snapshot(self.learner.first_unchosen(), step.rules);
            self.snapshots.save(Arc::new(snapshot), step);
        }
    }

    /// Deletes trimmed decrees, at most `most` per call.
    fn trim(&mut self, most: usize) {
        self.learner.trim(self.snapshots.first_needed(), most);
        self.executor.forget(self.learner.trimmed());
    }
}

impl Leader {
    /// Tells all members the trim point, with each heartbeat of the primary.
    pub(crate) fn announce_trimmed(&self, state: &mut State, step: &mut Step) {
        let own = (step.rules.kept)(&state.snapshots);
        let others = state.snapshots.others.iter();
        let others = others.filter(|(it, _)| (step.rules.keeps_a_copy)(&self.setup.members, **it));
        let others: Vec<Instance> = others.map(|(_, until)| *until).collect();
        let until = (step.rules.trim_point)(&self.setup.members, own, &others);
        let until = until.max(state.snapshots.trimmed);
        if until > Instance(0) {
            state.snapshots.trimmed = until;
            let trimmed = Message::Trimmed { until };
            step.broadcast(self.others(), &trimmed);
            self.send_to_acceptors(&trimmed, step);
        }
        state.trim(self.setup.trims);
    }

    /// Tells the primary the end of the last durable snapshot, after each heartbeat. A primary that
    /// has restarted knows no trim point, and an acceptor may still ask it for trimmed instances.
    pub(crate) fn announce_snapshot(&self, state: &mut State, primary: Id, step: &mut Step) {
        let until = (step.rules.kept)(&state.snapshots);
        let known =
            if self.setup.has(Switch::Audits) { Instance(0) } else { state.snapshots.trimmed };
        if until > known {
            step.send(primary, Message::Kept { until });
        }
        state.trim(self.setup.trims);
    }

    /// An acceptor needs decrees that this primary no longer has. If they are not trimmed yet, other leaders lack a
    /// snapshot of them.
    pub(crate) fn ask_for_snapshots(&self, state: &State, step: &mut Step) {
        let until = state.learner.trimmed().min(state.snapshots.kept_until());
        if state.snapshots.trimmed < until && self.setup.has(Switch::Audits) {
            step.broadcast(self.others(), &Message::Kept { until });
        }
    }

    /// Another leader has a durable snapshot of all instances below `until`. If the primary says so, it needs more such
    /// snapshots.
    pub(crate) fn on_kept(
        &self,
        state: &mut State,
        peer: LeaderId,
        until: Instance,
        step: &mut Step,
    ) {
        let known = state.snapshots.others.entry(peer).or_default();
        *known = until.max(*known);
        if matches!(state.stance, Stance::Follower(Some(primary)) if primary == peer)
            && until <= state.learner.first_unchosen()
            && self.setup.has(Switch::Audits)
        {
            state.cover(until, step);
        }
    }

    /// Members may have deleted their votes and decrees below `until`. A candidate that does not
    /// know the decrees below `until` must ask the other leaders for them.
    pub(crate) fn on_trimmed(&self, state: &mut State, until: Instance, step: &mut Step) {
        state.snapshots.trimmed = until.max(state.snapshots.trimmed);
        let from = state.learner.backlog_end();
        if from < until && matches!(state.stance, Stance::Candidate(_)) {
            step.broadcast(self.others(), &Message::CatchUp { from, until });
        }
    }

    /// Takes over the snapshot of another leader if the snapshot covers more instances than this
    /// leader knows. A primary ignores the snapshot, because the primary has already learned
    /// everything from promises.
    pub(crate) fn on_snapshot(&self, state: &mut State, snapshot: Arc<Snapshot>, step: &mut Step) {
        let is_new = (step.rules.takes_on)(&state.learner, &snapshot);
        if !is_new || matches!(state.stance, Stance::Primary(_)) {
            return;
        }
        let until = snapshot.until;
        state.learner.skip_to(until);
        state.executor = Executor::after(&snapshot);
        state.snapshots.bytes = 0;
        state.snapshots.save(snapshot, step);
        if state.is_closed() {
            // Void decrees must go first, or a read would take them for a part of the log that it shows.
            (step.rules.void)(&mut state.learner, until);
            return state.serve_local_reads(step);
        }
        self.advance(state, until, step);
        self.continue_campaign(state, step);
    }
}
