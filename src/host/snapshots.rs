//! Connects a leader to its keeper, which writes and fetches snapshots in the background. The host tells the actor when a
//! snapshot is durable.

use std::fmt::Display;
use std::sync::Arc;

use stateright::actor::{Id, Out};

use super::{Effects, Host, HostError, HostedActor};
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::paxos::limits::PAGE;
use crate::paxos::spans::Spans;
use crate::paxos::{Instance, Message, Timer};
use crate::status::{Page, Report, StatusRequest, differs_in_words};
use crate::storage::journal::Journal;
use crate::storage::snapshots::{Excerpt, History, SnapshotError, Stored, Transfer};

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Continues to write and to fetch snapshots, and extends the hash chain by the decrees that the leader has learned.
    pub(super) fn follow_history(&mut self) -> Result<(), HostError> {
        let Some(leader) = self.state.as_leader() else { return Ok(()) };
        let (history, saving) = (leader.learner(), leader.snapshots().saving());
        let known = history.first_unchosen();
        self.shared.lock().on_kept(leader.snapshots().kept_until());
        if let Some(saving) = saving.filter(|saving| !self.keeper.has(saving.until)) {
            self.chain.follow(history, saving.until);
            let (machine, kept) = (&saving.machine, leader.snapshots().kept_until());
            let since = || {
                let mut since = Spans::default();
                let blocks = history.blocks(kept..saving.until);
                blocks.for_each(|(first, block)| since.insert(first, (), &block));
                since
            };
            let interval =
                self.actor.leader_setup().map_or(u64::MAX, |setup| setup.limits.snapshot);
            // A full snapshot of a small state costs little more than an increment.
            let is_large = machine.size() / 2 > interval.max(machine.snapshot_interval());
            self.keeper.keep(saving, self.chain.end(), is_large.then(since).unwrap_or_default());
            let of_change = (kept < saving.epoch.begin).then(since);
            if let Some(decrees) = of_change.filter(|it| (it.size() as u64) < interval) {
                let applied = leader.executor().applied().to_vec();
                self.keeper.keep_history(History { decrees, applied, room: interval });
            }
        }
        let may_write = self.vouches_for(saving.map_or(Instance(0), |saving| saving.until));
        match if may_write { self.keeper.go_on() } else { Ok(false) } {
            Ok(false) => {}
            Ok(true) => self.on_snapshot_durable()?,
            Err(error) => self.snapshot_failed(&error),
        }
        match self.keeper.next_question(known) {
            Ok(question) => question.into_iter().for_each(|(to, it)| self.send_one(to, &it)),
            Err(error) => self.snapshot_failed(&error),
        }
        match self.keeper.take_fetched() {
            Ok(None) => {}
            Ok(Some((from, stored))) => self.on_fetched(from, stored)?,
            Err(SnapshotError::Outdated(outdated)) => return Err(outdated.into()),
            Err(error) => self.snapshot_failed(&error),
        }
        // This comes last, because a fetched snapshot replaces the chain, and the leader may know decrees after it.
        if let Some(leader) = self.state.as_leader() {
            self.chain.follow(leader.learner(), leader.learner().first_unchosen());
        }
        Ok(())
    }

    /// Answers a request for decrees that the leader has trimmed, if it has kept some of them as a history.
    pub(super) fn page_of_history(&mut self, request: StatusRequest) -> Option<Report> {
        let (StatusRequest::Log(asked), Some(leader)) = (request, self.state.as_leader()) else {
            return None;
        };
        let (trimmed, end) = (leader.learner().trimmed(), leader.learner().first_unchosen());
        let found = (asked < trimmed).then(|| self.keeper.history(asked))?;
        let found = found.inspect_err(|error| self.snapshot_failed(error)).ok()?;
        let Excerpt { first, decrees, applied } = found.filter(|it| it.first < trimmed)?;
        Some(Report::Log(Page::new(asked, (first, &decrees.up_to(PAGE)), &applied, end)))
    }

    fn on_snapshot_durable(&mut self) -> Result<(), HostError> {
        let leader = self.state.as_leader();
        let old = leader.and_then(|leader| leader.snapshots().kept().cloned());
        let mut effects = Effects::default();
        self.time_out(Timer::Snapshot, &mut effects);
        self.perform(effects)?;
        // Freeing a large state machine takes long, so a background thread does it. If the thread cannot be started,
        // the state machine is freed here.
        let _ = self.environment.in_background("synod-snapshot", || drop(old));
        Ok(())
    }

    pub(super) fn snapshot_failed(&mut self, error: &impl Display) {
        if self.warnings.allows(self.environment.now()) {
            tracing::warn!("{}: a snapshot is tried again later: {error}", self.me.name());
        }
    }

    /// Passes a fetched snapshot to the actor, as if the snapshot had arrived in a message from the other leader.
    fn on_fetched(&mut self, from: Id, stored: Stored) -> Result<(), HostError> {
        let Stored { snapshot, chain } = stored;
        let epoch = snapshot.epoch.number.max(self.membership().epoch.number);
        let (message, mut out) = (Message::Snapshot(snapshot.clone()).in_epoch(epoch), Out::new());
        self.recorder.stop_recording();
        self.actor.on_admitted(&mut self.state, from, message, &mut out);
        let mut effects = Effects::default();
        effects.add(out);
        self.perform(effects)?;
        let saving = self.state.as_leader().and_then(|leader| leader.snapshots().saving());
        if saving.is_some_and(|saving| saving.until == snapshot.until) {
            self.chain = chain;
            tracing::info!("{}: has fetched a {snapshot}", self.me.name());
            return self.on_snapshot_durable();
        }
        Ok(())
    }

    /// Handles a request from a client that makes a backup. The actor takes no part in a backup.
    pub(super) fn on_backup(&mut self, from: Id, transfer: &Transfer) {
        let known = self.state.as_leader().map(|leader| leader.learner().first_unchosen());
        match *transfer {
            Transfer::Want(_) if !self.vouches_for(known.unwrap_or_default()) => {
                let answer = self.differs().map(|at| differs_in_words(&self.me.name(), at));
                self.send_one(from, &answer.map_or(Transfer::Soon, Transfer::Failed));
            }
            Transfer::Ask { .. } => self.on_transfer(from, transfer.clone()),
            Transfer::Want(below) if self.held.is_none() => {
                let Some(leader) = self.state.as_leader() else { return };
                let known = leader.learner().first_unchosen();
                let make = || {
                    // A snapshot of this turn may still need the chain as it is.
                    let chain = self.chain.ahead(leader.learner(), known);
                    Stored { snapshot: Arc::new(leader.back_up()), chain }
                };
                let answer = match known < below {
                    true => Some(Transfer::Behind(known)),
                    false => self.keeper.back_up(below, make),
                };
                answer.iter().for_each(|answer| self.send_one(from, answer));
            }
            _ => self.reject(Party::Client, transfer),
        }
    }

    /// Handles a message from another leader about a snapshot file.
    pub(super) fn on_transfer(&mut self, from: Id, transfer: Transfer) {
        let takes_part = self.held.is_none() && self.differs().is_none();
        let Some(leader) = self.state.as_leader().filter(|_| takes_part) else { return };
        match self.keeper.hear(from, transfer, leader.learner().first_unchosen()) {
            Ok(answers) => answers.iter().for_each(|answer| self.send_one(from, answer)),
            Err(error) => self.snapshot_failed(&error),
        }
    }
}
