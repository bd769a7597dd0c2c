//! Does the IO for a leader's snapshots: writes them to disk, fetches them from peers, and serves them to peers and to
//! clients that make a backup.
//!
//! The Paxos actor (the protocol's logic) decides when to take a snapshot, but does no IO. When the actor has a new
//! snapshot, this service has the [`Snapshotter`] write it in the background. Once the snapshot is durable, the service
//! tells the actor by firing [`Timer::Snapshot`].
//!
//! # Terms
//!
//! - An **increment** is a file with the log entries between two snapshots. If the state is large, most snapshots are
//!   saved as an increment instead of in full.
//! - A **history** is a file with the log entries before a change of membership. The change forces a snapshot, and the
//!   history keeps these entries readable after they are trimmed from the log.
//! - The **chain** is a running hash of the log, by which the logs of two leaders can be compared. This service keeps
//!   it up to date, and stores it with each snapshot.

use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

use stateright::actor::Id;
use synod_paxos::learner::Learner;
use synod_paxos::limits::PAGE;
use synod_paxos::spans::{Spans, places};
use synod_paxos::{Instance, Invariants, Message, Snapshot, Stance, Timer, holds, leader};

use crate::env::buggify::Site;
use crate::env::rate_limit::RateLimit;
use crate::host::outbox::{Input, Outbox, Parcel};
use crate::host::stop::Stop;
use crate::host::view::{Soundness, View};
use crate::membership::party::Party;
use crate::status::{Page, Report, differs_in_words, outvoted_in_words};
use crate::storage::history_hash::Chain;
use crate::storage::snapshots::{
    Excerpt, History, ProgressLog, SnapshotError, Snapshotter, Stored, Tail, Task, TaskProgress,
    Transfer, Trouble,
};

/// The tail of a small state has room for the decrees of so many snapshots.
const MIN_TAIL_INTERVALS: u64 = 16;

/// Writes, fetches and serves the snapshots of one member. The default value has no directory to write to, so its
/// snapshots never become durable.
#[derive(Debug, Default)]
pub struct Snapshots {
    pub snapshotter: Snapshotter,
    /// The running hash of the log, by which the logs of two members can be compared.
    chain: Chain,
    /// A snapshot that was fetched from a peer and handed to the protocol. The next call of `poll` checks whether the
    /// protocol has installed it.
    fetched: Option<Stored>,
    /// The previous snapshot, once a newer one is durable. The next call of `poll` frees the previous one on a
    /// background thread.
    replaced: Option<Arc<Snapshot>>,
    warnings: RateLimit,
    /// Limits how often the progress of a fetch is logged; `None` while no snapshot is being fetched.
    fetch_log: Option<ProgressLog>,
}

/// Returns how many bytes of log entries go into one message.
fn page_size(view: View<'_>) -> usize {
    view.setup.map_or(PAGE, |setup| setup.limits.page)
}

impl Snapshots {
    /// Creates the service. `last` is the latest snapshot that the leader has found on disk at its start.
    pub fn new(snapshotter: Snapshotter, last: Option<Stored>) -> Self {
        let chain = last.as_ref().map(|stored| stored.chain.clone()).unwrap_or_default();
        Snapshots { snapshotter: snapshotter.after(last), chain, ..Snapshots::default() }
    }

    /// Returns the snapshot task that is currently failing, if any, such as a write or a fetch.
    pub fn trouble(&self) -> Option<&Trouble> {
        self.snapshotter.trouble()
    }

    /// Returns the progress of the snapshot that is being fetched or restored, if any.
    pub fn progress(&self) -> Option<TaskProgress> {
        self.snapshotter.progress()
    }

    /// Returns a number that changes while a snapshot is copied for this leader, fetched or restored.
    pub fn transferred(&self) -> Option<u64> {
        self.snapshotter.transferred()
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        let is_passed_on = self.fetched.is_none() && self.replaced.is_none();
        holds(is_passed_on, "a snapshot that is done with stays in memory")?;
        let saving = view.leader().and_then(|leader| leader.snapshots().saving());
        let is_written = saving.is_none_or(|saving| self.snapshotter.has(saving.until));
        holds(is_written, "the leader waits for a snapshot that nobody writes")?;
        self.snapshotter.invariants()?;
        self.chain.invariants(view.end())
    }

    /// Makes progress on writing and fetching snapshots. This may put an input for the protocol into `out`. If so, the
    /// caller must have the protocol handle that input, and then call this method again.
    pub fn poll(&mut self, state: Soundness, view: View<'_>, out: &mut Outbox) -> Result<(), Stop> {
        let Some(leader) = view.leader() else { return Ok(()) };
        let saving = leader.snapshots().saving();
        if let Some(old) = self.replaced.take() {
            // Free the old snapshot in the background, because freeing a large state would stall the leader. If no
            // thread can be started, it is freed here.
            let _ = view.environment.in_background("synod-snapshot", || drop(old));
        }
        if let Some(Stored { snapshot, chain }) = self.fetched.take()
            && saving.is_some_and(|saving| saving.until == snapshot.until)
        {
            self.chain = chain;
            tracing::info!("{}: has fetched a {snapshot}", view.me.name());
            // The fetched file is durable. But a machine that is its own snapshot does not keep it, and needs a checkpoint.
            if !snapshot.machine.is_own_snapshot() {
                self.on_durable(leader, out);
                return Ok(());
            }
        }
        if let Some(saving) = saving
            && !self.snapshotter.has(saving.until)
        {
            self.start_writing(saving, leader, view);
        }
        if view.is_primary() && view.setup.is_some_and(|setup| leader.must_wait_for_snapshot(setup))
        {
            self.snapshotter.hurry(view.now);
        }
        // Do not finish writing a snapshot that may lack a command after a panic: a restart would load that state.
        let saving_until = saving.map_or(Instance(0), |saving| saving.until);
        if state.may_keep(saving_until) {
            match self.snapshotter.go_on() {
                Ok(true) => {
                    self.on_durable(leader, out);
                    return Ok(());
                }
                Ok(false) => {}
                Err(error) => self.warn_of_retry(&error, view),
            }
        }
        if self.snapshotter.wants_state() && state.may_keep(view.end()) {
            self.write_state(leader, view);
        }
        self.fetch(view, out)?;
        // Extend the running hash of the log only here, after any fetched snapshot has been installed. Installing a
        // snapshot resets the hash to the snapshot's position, so the hash must then catch up with any later entries
        // that the leader already knows.
        self.chain.follow(leader.learner(), view.end());
        Ok(())
    }

    /// Starts to write the current state in full, for a leader that needs it.
    fn write_state(&mut self, leader: &leader::State, view: View<'_>) {
        let machine = leader.executor().machine();
        let name = view.me.name();
        if machine.is_own_snapshot() {
            tracing::info!("{name}: copies its state for a leader that is far behind");
        } else if machine.is_ahead_of(view.end()) {
            return;
        } else {
            tracing::warn!(
                "{name}: a snapshot file is damaged; it writes a new one. Check its disk"
            );
        }
        self.snapshotter.write_state(current_state(leader, &self.chain));
    }

    /// Starts to write the new snapshot `saving` in the background. For a large state, also gives the writer the log
    /// entries since the previous snapshot. The writer may save these entries instead of the whole state.
    fn start_writing(&mut self, saving: &Arc<Snapshot>, leader: &leader::State, view: View<'_>) {
        let log = leader.learner();
        let previous_until = leader.snapshots().kept_until();
        self.chain.follow(log, saving.until);

        let interval = view.setup.map_or(u64::MAX, |setup| setup.limits.snapshot);
        // Write a small state in full: that costs little more than writing the log entries since the last snapshot.
        let is_large = saving.machine.size() / 2 > interval.max(saving.machine.snapshot_interval());
        let increment = if saving.machine.is_own_snapshot() {
            self.snapshotter.keep_tail(tail(saving, leader, view));
            Spans::default()
        } else if is_large || view.environment.happens(Site::SmallIncrements, 0.75) {
            decrees_in(log, previous_until..saving.until)
        } else {
            Spans::default()
        };
        self.snapshotter.keep(saving, self.chain.end(), increment);

        // A change of membership forces a snapshot, after which even a short log is trimmed. So may a primary that has
        // taken its snapshot for the change later. Save the entries since the previous snapshot to a file, or the command
        // `synod log` could no longer show them.
        if saving.epoch.number > 0 {
            let decrees = decrees_in(log, previous_until..saving.until);
            if (decrees.size() as u64) < interval {
                let applied = leader.executor().applied().to_vec();
                self.snapshotter.keep_history(History { decrees, applied, room: interval });
            }
        }
    }

    /// Tells the protocol that its new snapshot is durable. Holds on to the previous snapshot, so that `poll` can free
    /// it in the background. The protocol would otherwise free it on this thread, which is slow for a large state.
    fn on_durable(&mut self, leader: &leader::State, out: &mut Outbox) {
        self.replaced = leader.snapshots().kept().cloned();
        out.submit(Input::Timer(Timer::Snapshot));
    }

    /// Goes on with the snapshot that is being fetched from a peer, if any. Once the snapshot is
    /// complete, hands it to the protocol as if it had arrived in one message.
    fn fetch(&mut self, view: View<'_>, out: &mut Outbox) -> Result<(), Stop> {
        match self.snapshotter.next_question(view.end()) {
            Ok(Some((to, question))) => out.send(to, Parcel::Transfer(question)),
            Ok(None) => {}
            Err(error) => self.warn_of_retry(&error, view),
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
            // Other failures are followed by ever longer pauses, so only those of the disk need a rate limit.
            Err(SnapshotError::File(_)) if !self.warnings.allows(view.now) => {}
            Err(error) => match self.trouble() {
                Some(trouble) => tracing::warn!("{}: {trouble}; it tries again", view.me.name()),
                None => self.warn_of_retry(&error, view),
            },
        }
        self.log_fetch(view);
        Ok(())
    }

    /// Logs when the fetch of a snapshot begins, its progress at intervals, and if the leader catches up without it.
    fn log_fetch(&mut self, view: View<'_>) {
        let progress = self.progress();
        let Some(fetch) = progress.filter(|progress| progress.task == Task::Fetch) else {
            let has_come = progress.is_some() || self.fetched.is_some() || self.trouble().is_some();
            if self.fetch_log.take().is_some() && !has_come {
                tracing::info!("{}: no longer needs that snapshot", view.me.name());
            }
            return;
        };
        let is_new = self.fetch_log.is_none();
        let log = self.fetch_log.get_or_insert_with(|| ProgressLog::new(view.now));
        if is_new || log.is_due(view.now) {
            tracing::info!("{}: {fetch}", view.me.name());
        }
    }

    /// Returns the value of a successful result. Logs a warning for an error, and returns `None`.
    fn ok_or_warn<T>(&mut self, result: Result<T, impl Display>, view: View<'_>) -> Option<T> {
        if let Err(error) = &result {
            self.warn_of_retry(error, view);
        }
        result.ok()
    }

    /// Logs, at a limited rate, that an operation on a snapshot has failed and will be retried.
    fn warn_of_retry(&mut self, error: &impl Display, view: View<'_>) {
        if self.warnings.allows(view.now) {
            tracing::warn!("{}: a snapshot is tried again later: {error}", view.me.name());
        }
    }

    /// Takes each snapshot message out of the outbox and sends a substitute, because a snapshot is too large for a
    /// message.
    ///
    /// The protocol sends a snapshot to a peer that has requested trimmed log entries. If these entries are still on
    /// disk, the peer gets them instead. Otherwise the peer is offered a snapshot file, to fetch.
    pub fn route(
        &mut self,
        wanted_by: impl Fn(Id) -> Option<Range<Instance>>,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let is_snapshot =
            |(_, message): &mut (Id, Message)| matches!(message.parts().1, Message::Snapshot(_));
        let snapshots: Vec<(Id, Message)> = out.messages.extract_if(.., is_snapshot).collect();
        for (to, message) in snapshots {
            let (epoch, Message::Snapshot(snapshot)) = message.parts() else { continue };
            let asked = wanted_by(to).unwrap_or_default();
            let trimmed = view.leader().map_or(asked.start, |leader| leader.learner().trimmed());
            let on_disk = self.snapshotter.decrees(asked.start..trimmed);
            if let Some(decrees) = self.ok_or_warn(on_disk, view).flatten() {
                let max_bytes = view.setup.map_or(PAGE, |setup| setup.limits.resend);
                let decrees = decrees.slice(places(asked.start, &asked)).up_to(max_bytes);
                let pages = leader::catch_up::pages(asked, decrees, page_size(view));
                out.messages.extend(pages.map(|page| (to, page.in_epoch(epoch))));
                continue;
            }
            let offer = if snapshot.machine.is_own_snapshot() {
                let has_primary = view.leader().is_some_and(|leader| {
                    matches!(leader.stance(), Stance::Follower(Some(it)) if Party::Leader(*it) != Party::of(to))
                });
                self.snapshotter.offer_copy(asked.start, has_primary)
            } else {
                self.snapshotter.offer(snapshot.until)
            };
            if let Some(offer) = offer {
                out.send(to, Parcel::Transfer(offer));
            }
        }
    }

    /// Answers a request for trimmed log entries, from position `asked` on. Reads them from the files that are saved at
    /// each change of membership. Returns `None` if the entries are not trimmed, or are in no such file.
    pub fn page_of_history(&mut self, asked: Instance, view: View<'_>) -> Option<Report> {
        let trimmed = view.leader()?.learner().trimmed();
        if asked >= trimmed {
            return None;
        }
        let on_disk = self.snapshotter.history(asked);
        let Excerpt { first, decrees, applied } = self.ok_or_warn(on_disk, view).flatten()?;
        if first >= trimmed {
            return None;
        }
        let decrees = decrees.up_to(page_size(view));
        Some(Report::Log(Page::new(asked, first, &decrees, &applied, view.end())))
    }

    /// Answers a request for the hash of all log entries before position `at`.
    pub fn digest(&self, at: Instance, view: View<'_>) -> Option<Report> {
        let log = view.leader()?.learner();
        Some(Report::Digest(at, self.chain.at(at, log)))
    }

    /// Handles a client's wish for a backup, or a message about a file that another leader has.
    pub fn on_transfer(
        &mut self,
        from: Id,
        transfer: Transfer,
        state: Soundness,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        // An outvoted leader still fetches, because the state of another leader mends it.
        let may_fetch = view.is_admitted && state.diverged_at().is_none();
        match (Party::of(from), transfer) {
            // A backup must not contain a state that has diverged from the peers', or may have diverged.
            (Party::Client, Transfer::Want(_)) if !state.covers(view.end()) => {
                let name = view.me.name();
                let answer = match state {
                    Soundness::Diverged(at) => Transfer::Failed(differs_in_words(&name, at)),
                    Soundness::Outvoted(at) => {
                        Transfer::Failed(format!("{name} {}", outvoted_in_words(at)))
                    }
                    Soundness::Sound | Soundness::Unresolved(_) => Transfer::Soon,
                };
                out.send(from, Parcel::Transfer(answer));
            }
            (Party::Client, Transfer::Want(below)) if view.is_admitted => {
                if let Some(answer) = self.back_up(below, view) {
                    out.send(from, Parcel::Transfer(answer));
                }
            }
            (Party::Leader(_), _) if !may_fetch => {}
            (Party::Leader(_), transfer) => {
                let heard = self.snapshotter.hear(from, transfer, view.end());
                self.ok_or_warn(heard, view);
            }
            (sender, transfer) => out.reject(sender, &transfer),
        }
    }

    /// Answers a client that wants a backup that covers at least the log entries before position `below`. Starts to
    /// write a snapshot for the backup if necessary. The protocol is not told of that snapshot, so a backup does not
    /// cause the log to be trimmed.
    fn back_up(&mut self, below: Instance, view: View<'_>) -> Option<Transfer> {
        let leader = view.leader()?;
        let end = view.end();
        if end < below || leader.executor().machine().is_ahead_of(end) {
            return Some(Transfer::Behind(end));
        }
        self.snapshotter.back_up(below, || current_state(leader, &self.chain))
    }
}

/// Returns the decrees that a primary must keep on disk once this snapshot is durable. A longer tail than the state is of no
/// use. Followers do not know how far the others are.
fn tail(saving: &Snapshot, leader: &leader::State, view: View<'_>) -> Tail {
    let Some(setup) = view.setup.filter(|_| view.is_primary()) else { return Tail::default() };
    let others = setup.members.leader_places().filter(|it| Party::Leader(*it) != view.me.party());
    let Some(needed_from) = others.map(|other| leader.snapshots().kept_by(other)).min() else {
        return Tail::default();
    };
    let log = leader.learner();
    let end = leader.first_kept_with(saving, setup);
    let first = needed_from.max(log.trimmed()).min(end);
    let room = saving.machine.size().max(setup.limits.snapshot.saturating_mul(MIN_TAIL_INTERVALS));
    Tail { decrees: decrees_in(log, first..end), needed_from, room }
}

/// Collects the log entries in this range of positions.
fn decrees_in(log: &Learner, range: Range<Instance>) -> Spans {
    let mut decrees = Spans::default();
    for (first, block) in log.blocks(range) {
        decrees.insert(first, (), &block);
    }
    decrees
}

/// Takes a snapshot of the leader's current state, for a backup or to replace a damaged file. The protocol is not told
/// of this snapshot.
fn current_state(leader: &leader::State, chain: &Chain) -> Stored {
    // Extend a copy of the log's running hash, and not the original. A regular snapshot may have just been taken at an
    // earlier log position, and that snapshot still needs the hash at its own position.
    let chain = chain.ahead(leader.learner(), leader.learner().first_unchosen());
    Stored { snapshot: Arc::new(leader.back_up()), chain }
}
