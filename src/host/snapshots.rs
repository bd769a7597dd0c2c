//! Saves, fetches and serves a leader's snapshots, and extends the hash of its history. The actor learns from a timer
//! that a snapshot is durable.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use stateright::actor::Id;

use super::outbox::{Input, Outbox, Parcel};
use super::stop::Stop;
use super::view::{Soundness, View};
use crate::env::buggify::Site;
use crate::env::rate_limit::RateLimit;
use crate::membership::party::Party;
use crate::paxos::limits::PAGE;
use crate::paxos::spans::{Spans, places};
use crate::paxos::{Instance, Invariants, Message, Snapshot, Timer, holds, leader};
use crate::status::{Page, Report, differs_in_words};
use crate::storage::history_hash::Chain;
use crate::storage::snapshots::{
    Excerpt, History, ProgressLog, SnapshotError, Snapshotter, Stored, Task, TaskProgress,
    Transfer, Trouble,
};

/// By default it has no folder, and no snapshot becomes durable.
#[derive(Debug, Default)]
pub struct Snapshots {
    pub snapshotter: Snapshotter,
    chain: Chain,
    /// The instances that each other leader has last asked for.
    asked: BTreeMap<Id, Range<Instance>>,
    /// The snapshot that the actor has just been offered.
    fetched: Option<Stored>,
    /// The snapshot that the actor has just replaced.
    replaced: Option<Arc<Snapshot>>,
    warnings: RateLimit,
    /// `None` unless a fetch is under way.
    fetch_log: Option<ProgressLog>,
}

fn page_size(view: View<'_>) -> usize {
    view.setup.map_or(PAGE, |setup| setup.limits.page)
}

impl Snapshots {
    /// `last` is the snapshot that the leader has found at its start.
    pub fn new(snapshotter: Snapshotter, last: Option<Stored>) -> Self {
        let chain = last.as_ref().map(|it| it.chain.clone()).unwrap_or_default();
        Snapshots { snapshotter: snapshotter.after(last), chain, ..Snapshots::default() }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.snapshotter.deadline()
    }

    /// The task whose last attempt has failed, until an attempt succeeds or is not needed any more.
    pub fn trouble(&self) -> Option<&Trouble> {
        self.snapshotter.trouble()
    }

    /// The fetch or the restore that is under way.
    pub fn progress(&self) -> Option<TaskProgress> {
        self.snapshotter.progress()
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        let are_members = self.asked.keys().all(|peer| view.has_role(Party::of(*peer)));
        holds(are_members, "the request of a former member for decrees is kept")?;
        let is_passed_on = self.fetched.is_none() && self.replaced.is_none();
        holds(is_passed_on, "a snapshot that is done with stays in memory")?;
        let saving = view.leader().and_then(|leader| leader.snapshots().saving());
        let is_written = saving.is_none_or(|saving| self.snapshotter.has(saving.until));
        holds(is_written, "the leader waits for a snapshot that nobody writes")?;
        self.snapshotter.invariants()?;
        self.chain.invariants(view.end())
    }

    pub fn forget_former_members(&mut self, view: View<'_>) {
        self.asked.retain(|peer, _| view.has_role(Party::of(*peer)));
    }

    #[inline]
    pub fn hear(&mut self, from: Id, message: &Message, view: View<'_>) {
        if let Message::CatchUp { from: first, until } = message.parts().1
            && view.has_role(Party::of(from))
        {
            self.asked.insert(from, *first..*until);
        }
    }

    /// Continues to write and to fetch. If it submits an input, it must be called again after the actor's step.
    pub fn poll(&mut self, state: Soundness, view: View<'_>, out: &mut Outbox) -> Result<(), Stop> {
        let Some(leader) = view.leader() else { return Ok(()) };
        let saving = leader.snapshots().saving();
        if let Some(old) = self.replaced.take() {
            // Freeing a large state machine takes long. If no thread can be started, it is freed here.
            let _ = view.environment.in_background("synod-snapshot", || drop(old));
        }
        if let Some(Stored { snapshot, chain }) = self.fetched.take()
            && saving.is_some_and(|saving| saving.until == snapshot.until)
        {
            self.chain = chain;
            tracing::info!("{}: has fetched a {snapshot}", view.me.name());
            self.on_durable(leader, out);
            return Ok(());
        }
        if let Some(saving) = saving.filter(|saving| !self.snapshotter.has(saving.until)) {
            self.begin(saving, leader, view);
        }
        if state.covers(saving.map_or(Instance(0), |saving| saving.until))
            && self.snapshotter.go_on().inspect_err(|error| self.fail(error, view)).unwrap_or(false)
        {
            self.on_durable(leader, out);
            return Ok(());
        }
        if self.snapshotter.has_damaged_file()
            && state.covers(view.end())
            && !leader.executor().machine().is_ahead_of(view.end())
        {
            tracing::warn!(
                "{}: a snapshot file is damaged; it writes a new one. Check its disk",
                view.me.name()
            );
            self.snapshotter.replace_damaged(current_state(leader, &self.chain));
        }
        self.fetch(view, out)?;
        // This comes last, because a fetched snapshot replaces the chain, and the leader may know decrees after it.
        self.chain.follow(leader.learner(), view.end());
        Ok(())
    }

    fn begin(&mut self, saving: &Arc<Snapshot>, leader: &leader::State, view: View<'_>) {
        let (history, kept) = (leader.learner(), leader.snapshots().kept_until());
        self.chain.follow(history, saving.until);
        let since = || {
            let mut since = Spans::default();
            let blocks = history.blocks(kept..saving.until);
            blocks.for_each(|(first, block)| since.insert(first, (), &block));
            since
        };
        let interval = view.setup.map_or(u64::MAX, |setup| setup.limits.snapshot);
        // A full snapshot of a small state costs little more than an increment.
        let is_large = saving.machine.size() / 2 > interval.max(saving.machine.snapshot_interval())
            || view.environment.happens(Site::SmallIncrements, 0.75);
        self.snapshotter.keep(saving, self.chain.end(), is_large.then(since).unwrap_or_default());
        let of_change = (kept < saving.epoch.begin).then(since);
        if let Some(decrees) = of_change.filter(|it| (it.size() as u64) < interval) {
            let applied = leader.executor().applied().to_vec();
            self.snapshotter.keep_history(History { decrees, applied, room: interval });
        }
    }

    fn on_durable(&mut self, leader: &leader::State, out: &mut Outbox) {
        self.replaced = leader.snapshots().kept().cloned();
        out.submit(Input::Timer(Timer::Snapshot));
    }

    /// Asks for the next pieces. The actor gets a complete snapshot as if it had arrived in a message.
    fn fetch(&mut self, view: View<'_>, out: &mut Outbox) -> Result<(), Stop> {
        match self.snapshotter.next_question(view.end()) {
            Ok(Some((to, question))) => out.send(to, Parcel::Transfer(question)),
            Ok(None) => {}
            Err(error) => self.fail(&error, view),
        }
        match self.snapshotter.take_fetched() {
            Ok(Some((from, stored))) => {
                let epoch = stored.snapshot.epoch.number.max(view.membership().epoch.number);
                let message = Message::Snapshot(Arc::clone(&stored.snapshot)).in_epoch(epoch);
                out.submit(Input::Message(from, message));
                self.fetched = Some(stored);
            }
            Ok(None) => {}
            Err(SnapshotError::Outdated(outdated)) => return Err(outdated.into()),
            Err(error) => {
                // The pauses between the attempts limit the rate of this warning.
                match self.trouble() {
                    Some(trouble) => {
                        tracing::warn!("{}: {trouble}; it tries again", view.me.name())
                    }
                    None => self.fail(&error, view),
                }
            }
        }
        self.log_fetch(view);
        Ok(())
    }

    /// Logs the beginning of a fetch, and then its progress. A restore logs its own.
    fn log_fetch(&mut self, view: View<'_>) {
        let fetch = self.progress().filter(|progress| progress.task == Task::Fetch);
        let Some(fetch) = fetch else {
            self.fetch_log = None;
            return;
        };
        let is_new = self.fetch_log.is_none();
        let log = self.fetch_log.get_or_insert_with(|| ProgressLog::new(view.now));
        if is_new || log.is_due(view.now) {
            tracing::info!("{}: {fetch}", view.me.name());
        }
    }

    fn fail(&mut self, error: &impl Display, view: View<'_>) {
        if self.warnings.allows(view.now) {
            tracing::warn!("{}: a snapshot is tried again later: {error}", view.me.name());
        }
    }

    /// Replaces each snapshot in the outbox by the decrees that were asked for, if they are still on disk. Otherwise it
    /// offers a snapshot file, which the other leader fetches in pieces.
    pub fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        let is_snapshot =
            |(_, it): &mut (Id, Message)| matches!(it.parts().1, Message::Snapshot(_));
        for (to, message) in out.messages.extract_if(.., is_snapshot).collect::<Vec<_>>() {
            let (epoch, Message::Snapshot(snapshot)) = message.parts() else { continue };
            let asked = self.asked.get(&to).cloned().unwrap_or_default();
            match self.snapshotter.decrees(asked.start).inspect_err(|error| self.fail(error, view))
            {
                Ok(Some(decrees)) => {
                    let most = view.setup.map_or(PAGE, |setup| setup.limits.resend);
                    let decrees = decrees.slice(places(asked.start, &asked)).up_to(most);
                    let pages = leader::pages(asked, decrees, page_size(view));
                    out.messages.extend(pages.map(|page| (to, page.in_epoch(epoch))));
                }
                Ok(None) | Err(_) => {
                    let offer = self.snapshotter.offer(snapshot.until);
                    offer.into_iter().for_each(|it| out.send(to, Parcel::Transfer(it)));
                }
            }
        }
    }

    /// Answers a request for decrees that the leader has trimmed, if it has kept some of them as a history.
    pub fn page_of_history(&mut self, asked: Instance, view: View<'_>) -> Option<Report> {
        let trimmed = view.leader()?.learner().trimmed();
        let found = (asked < trimmed).then(|| self.snapshotter.history(asked))?;
        let found = found.inspect_err(|error| self.fail(error, view)).ok()?;
        let Excerpt { first, decrees, applied } = found.filter(|it| it.first < trimmed)?;
        Some(Report::Log(Page::new(
            asked,
            first,
            &decrees.up_to(page_size(view)),
            &applied,
            view.end(),
        )))
    }

    pub fn digest(&self, at: Instance, view: View<'_>) -> Option<Report> {
        Some(Report::Digest(at, self.chain.at(at, view.leader()?.learner())))
    }

    /// Handles a message about a snapshot file, from another leader or from a client that makes a backup.
    pub fn on_transfer(
        &mut self,
        from: Id,
        transfer: Transfer,
        state: Soundness,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let answers = match (Party::of(from), transfer) {
            (Party::Client, Transfer::Want(_)) if !state.covers(view.end()) => {
                let why = state.differs().map(|at| differs_in_words(&view.me.name(), at));
                vec![why.map_or(Transfer::Soon, Transfer::Failed)]
            }
            (Party::Client, Transfer::Want(below)) if view.takes_part => {
                Vec::from_iter(self.back_up(below, view))
            }
            (Party::Client, it @ Transfer::Ask { .. }) | (Party::Leader(_), it) => {
                if !view.takes_part || state.differs().is_some() {
                    return;
                }
                let answers = self.snapshotter.hear(from, it, view.end());
                answers.inspect_err(|error| self.fail(error, view)).unwrap_or_default()
            }
            (from, transfer) => return out.reject(from, &transfer),
        };
        answers.into_iter().for_each(|answer| out.send(from, Parcel::Transfer(answer)));
    }

    /// The actor takes no part in a backup.
    fn back_up(&mut self, below: Instance, view: View<'_>) -> Option<Transfer> {
        let (leader, end) = (view.leader()?, view.end());
        if end < below || leader.executor().machine().is_ahead_of(end) {
            return Some(Transfer::Behind(end));
        }
        self.snapshotter.back_up(below, || current_state(leader, &self.chain))
    }
}

/// Makes a snapshot of all that the leader knows, without telling the actor.
fn current_state(leader: &leader::State, chain: &Chain) -> Stored {
    // A snapshot of this turn may still need the chain as it is.
    let chain = chain.ahead(leader.learner(), leader.learner().first_unchosen());
    Stored { snapshot: Arc::new(leader.back_up()), chain }
}
