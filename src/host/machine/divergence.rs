//! Takes a replica out of service whose state differs from the others': because a command has panicked on only some of
//! them, or because a majority has another digest.
//!
//! A command that panics is skipped: it has no effect. That is harmless if it panics everywhere. But a panic may have a
//! local cause, such as a full disk, and then one replica lacks a command that the others have applied. So leaders send
//! each other reports of their panics ([`Panics`]).
//!
//! - A new panic is **unresolved** until the peers have reported what they did with the command, or until [`TIMEOUT`]
//!   has passed. Meanwhile the leader holds back its replies and its snapshots. The primary waits longer for a slow
//!   peer that is about to reach the command. A leader never goes on while most leaders are silent: they may have
//!   applied the command, and their state would then outlast its own.
//! - A panic is **confirmed** if, when that wait ends, no peer has reported that it applied the command, and the
//!   command has panicked on a majority of the leaders. Learners (leaders that cannot be elected) do not count for the
//!   majority. Leaders record the confirmed panics in a file, and skip these commands after a restart, even if they
//!   would not panic again. The file and the reports call a confirmed panic "final".
//! - If two leaders have treated a command differently, one of them has **diverged**. The first such command decides
//!   which one. Normally the leader that has panicked counts as diverged, because the other may have told a client that
//!   the command is done. But if the panic is confirmed, a client may have been told of the panic, so the leader that
//!   has applied the command counts as diverged.
//!
//! A diverged leader serves nobody until it has been restarted, and has replayed the log with the same results as its
//! peers.
//!
//! A leader is **outvoted** by a [`Verdict`] on its digest. It serves nobody either, but goes on following the log. Nobody
//! knows where its state went wrong, so a restart proves nothing: only a later verdict lets it serve again.
//!
//! This module only delays and drops messages, as a network may, so it cannot make Paxos unsafe.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::machine::{MOST_SKIPPED, Skipped};
use synod_paxos::{Instance, Invariants, Message, Timer, holds};

use crate::bounded::BoundedQueue;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::folder::Folder;
use crate::env::rate_limit::RateLimit;
use crate::host::outbox::{Input, Outbox, Parcel, TimerOrder};
use crate::host::view::{Soundness, Verdict, View};
use crate::membership::party::Party;
use crate::status::{
    BacklogReport, HealthState, Panics, Report, RoleFinding, StatusRequest, differs_in_words, topic,
};
use crate::storage::journal::identity::PANICS;

/// How long a leader waits for its peers to report whether a command has panicked for them too. Without a timeout, one
/// peer that is down would block all replies.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The interval at which peers are asked which commands have panicked for them, while a local panic awaits their
/// answers.
const URGENT_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at which peers are asked which commands have panicked for them, while no local panic awaits their
/// answers.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of client replies that are held back after a panic. It limits their memory to 32 MiB. Further
/// replies are dropped, and their clients retry.
const MAX_DELAYED: Limit = Limit::new(1024, Site::FewDelayedReplies, 1);

/// A panic of this leader's state machine.
#[derive(Clone, Copy, Debug)]
struct Panic {
    /// The deadline for the peers to report whether the same command has panicked for them; `None` once this leader has
    /// stopped waiting.
    deadline: Option<Instant>,
    /// True if the panic happened while the log was replayed after a restart. This leader never confirms such a panic,
    /// because every leader would then have to skip the command. But the command may have succeeded before the restart,
    /// and a client may have been told so.
    is_in_replay: bool,
}

/// The facts that are needed to check whether this leader's state machine has diverged from those of its peers.
struct Local<'a> {
    /// The log positions whose commands this leader has skipped, because they panicked.
    skipped: &'a Skipped,
    /// The first of them whose command had been applied before without a panic.
    fickle: Option<Instance>,
    /// The first log position that this leader has not executed.
    end: Instance,
    /// True if this leader may still be replaying commands that it had executed before its restart.
    is_replaying: bool,
    /// The other replicas of the state machine, including learners (non-voting members).
    peers: &'a [Party],
    /// The leaders that may become primary. A command is skipped for good once it has panicked on a majority of them.
    electable: &'a [Party],
}

/// A reply to a client that is held back after a local panic, until the peers have reported whether the same command
/// has panicked for them.
#[derive(Debug)]
struct DelayedReply {
    /// The end of the executed log when the reply was made. Only a panic before this position can affect the reply.
    end: Instance,
    to: Id,
    reply: Message,
}

/// What the peers have reported about the panics of their state machines.
#[derive(Debug, Default)]
struct PeerReports {
    latest: BTreeMap<Party, Panics>,
    /// The peers that did not report in time, each with the log position of the panic that it failed to report on. This
    /// leader does not wait for such a peer again until the peer sends a report.
    overdue: BTreeMap<Party, Instance>,
}

impl PeerReports {
    /// Returns the peers that have yet to report whether the command at `at` has panicked for them. Leaves out peers
    /// whose state has diverged, and peers that have missed an earlier deadline.
    fn awaited(&self, at: Instance, peers: &[Party]) -> Vec<Party> {
        let is_awaited =
            |peer: &Party| !self.has_reported(*peer, at) && !self.overdue.contains_key(peer);
        peers.iter().copied().filter(is_awaited).collect()
    }

    fn has_reported(&self, peer: Party, at: Instance) -> bool {
        self.latest.get(&peer).is_some_and(|report| report.differs || report.end > at)
    }

    /// Returns true if most of the leaders that may become primary have not said what they did with the command at `at`.
    fn is_majority_silent(&self, at: Instance, local: &Local<'_>) -> bool {
        let is_silent = |it: &&Party| local.peers.contains(it) && !self.has_reported(**it, at);
        2 * local.electable.iter().filter(is_silent).count() > local.electable.len()
    }

    /// Returns true if the command at `at`, which has panicked on this leader, is known to have panicked on a majority
    /// of the leaders that may become primary.
    fn has_majority_panicked(&self, at: Instance, local: &Local<'_>) -> bool {
        let mut panicked = 0;
        for leader in local.electable {
            let is_this_leader = !local.peers.contains(leader);
            if is_this_leader || self.has_panicked(*leader, at) {
                panicked += 1;
            }
        }
        2 * panicked > local.electable.len()
    }

    /// Returns true if `peer` has reported a panic at `at`. The report of a peer that has diverged does not count.
    fn has_panicked(&self, peer: Party, at: Instance) -> bool {
        let Some(report) = self.latest.get(&peer) else { return false };
        !report.differs && report.skipped.instances.contains(&at)
    }
}

/// Compares the panics of this leader's state machine with those of its peers. If this leader's state has diverged,
/// keeps the leader from serving clients and from becoming primary.
#[derive(Debug)]
pub struct Divergence {
    /// The leader's data directory. A file in it records which commands have panicked on a majority, and whether this
    /// leader has diverged.
    folder: Box<dyn Folder>,
    /// False if the file that records panics and divergence must be written again.
    is_saved: bool,
    /// The log positions of the commands that have panicked on a majority. Every leader must skip these commands.
    confirmed: BTreeSet<Instance>,
    /// The log position at which this leader's state has diverged from that of its peers, if it has.
    diverged_at: Option<Instance>,
    /// The log position at which this leader's state had diverged before the restart. The field is cleared once the
    /// replay of the log has passed this position without diverging again.
    diverged_before_restart: Option<Instance>,
    /// True if the snapshot on disk may contain state that had diverged from the peers' before the restart. The flag is
    /// cleared once the snapshot is found to be older than the divergence.
    is_snapshot_suspect: bool,
    /// The log position at which a majority has first had another digest; `None` once the digests agree again.
    outvoted_at: Option<Instance>,
    /// This leader's own panics, by log position.
    panics: BTreeMap<Instance, Panic>,
    reports: PeerReports,
    /// When the peers were last asked which commands have panicked for them; `None` if they were never asked.
    last_request: Option<Instant>,
    /// When to compare this leader's panics with the peers' again. `None` means at once.
    next_check: Option<Instant>,
    /// The log position of the first confirmed panic whose command this leader has not executed yet. If this leader
    /// executes that command without a panic, its state has diverged.
    next_confirmed: Option<Instance>,
    /// The state machine's total number of panics when they were last compared with the peers'. A change of the number
    /// triggers a new comparison.
    panic_count: u64,
    delayed: BoundedQueue<DelayedReply>,
    warnings: RateLimit,
}

// The file that preserves panics and divergence across a restart.
impl Divergence {
    /// Reads the file that records panics and divergence from the leader's data directory. A missing file counts as
    /// empty.
    ///
    /// Each line has a word and a log position:
    ///
    /// - `final`: the command has panicked on a majority, and must be skipped.
    /// - `differs`: this leader has diverged at this position, and its snapshot may contain the diverged state.
    /// - `differed`: this leader has diverged at this position, but its snapshot is known to be clean.
    /// - `outvoted`: a majority has had another digest at this position.
    pub fn open(folder: Box<dyn Folder>) -> io::Result<Self> {
        let bytes = match folder.read(PANICS, 64 * MOST_SKIPPED) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let mut confirmed = BTreeSet::new();
        let mut diverged_before_restart = None;
        let mut is_snapshot_suspect = false;
        let mut outvoted_at = None;
        for line in String::from_utf8_lossy(&bytes).lines() {
            match parse_line(line) {
                Some(("final", at)) => {
                    confirmed.insert(at);
                }
                Some((word @ ("differs" | "differed"), at)) => {
                    diverged_before_restart = Some(at);
                    is_snapshot_suspect = word == "differs";
                }
                Some(("outvoted", at)) => outvoted_at = Some(at),
                _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "it is damaged")),
            }
        }
        Ok(Divergence {
            folder,
            is_saved: true,
            confirmed,
            diverged_at: None,
            diverged_before_restart,
            is_snapshot_suspect,
            outvoted_at,
            panics: BTreeMap::new(),
            reports: PeerReports::default(),
            last_request: None,
            next_check: None,
            next_confirmed: None,
            panic_count: 0,
            delayed: BoundedQueue::new(MAX_DELAYED.usual),
            warnings: RateLimit::default(),
        })
    }

    /// Lets a simulation shrink the queue of delayed replies, so that a light load can fill it.
    pub fn buggified(self, buggify: Buggify) -> Self {
        Divergence { delayed: BoundedQueue::new(buggify.limit(MAX_DELAYED)), ..self }
    }

    /// Writes the file that records panics and divergence, if it is out of date. After an error, the next call tries
    /// again.
    fn save(&mut self) -> io::Result<()> {
        if self.is_saved {
            return Ok(());
        }
        let mut text = String::new();
        for at in &self.confirmed {
            text.push_str(&format!("final {}\n", at.0));
        }
        if let Some((word, at)) = self.divergence_line() {
            text.push_str(&format!("{word} {}\n", at.0));
        }
        if let Some(at) = self.outvoted_at {
            text.push_str(&format!("outvoted {}\n", at.0));
        }
        self.folder.replace(PANICS, text.as_bytes())?;
        self.is_saved = true;
        Ok(())
    }

    /// If this leader has diverged, returns the line to save in the file of panics: a keyword and a log position.
    /// The keyword is `differs` if the snapshot on disk may contain the diverged state, and `differed` otherwise.
    fn divergence_line(&self) -> Option<(&'static str, Instance)> {
        let at = self.diverged_at.or(self.diverged_before_restart)?;
        let may_be_in_snapshot = self.diverged_at.is_some() || self.is_snapshot_suspect;
        let word = if may_be_in_snapshot { "differs" } else { "differed" };
        Some((word, at))
    }

    /// Returns the log positions of the commands that have panicked on a majority. A replay of the log must skip them.
    pub fn finals(&self) -> &BTreeSet<Instance> {
        &self.confirmed
    }

    /// Returns a log position at which the state that was rebuilt from disk is known to differ from the peers'.
    pub fn taints(&self, skipped: &Skipped) -> Option<Instance> {
        self.lasting_divergence(skipped).or(self.outvoted_at)
    }

    /// Returns the log position at which this leader diverged before its restart, if the state that was rebuilt from
    /// disk is still affected. `skipped` lists the commands that the rebuilt state has skipped after a panic.
    ///
    /// The state is affected if it comes from a snapshot that was taken after the divergence, or if the same command
    /// has panicked again.
    fn lasting_divergence(&self, skipped: &Skipped) -> Option<Instance> {
        let at = self.diverged_before_restart?;
        let is_in_snapshot = self.is_snapshot_suspect && skipped.since() > at;
        let is_tainted = is_in_snapshot || self.is_unconfirmed_skip(skipped, at);
        is_tainted.then_some(at)
    }

    /// Returns true if this leader has skipped the command at `at` after a panic, but the command is not known to have
    /// panicked on a majority.
    fn is_unconfirmed_skip(&self, skipped: &Skipped, at: Instance) -> bool {
        skipped.instances.contains(&at) && !self.confirmed.contains(&at)
    }
}

/// Splits a line such as `final 17` into its word and its log position.
fn parse_line(line: &str) -> Option<(&str, Instance)> {
    let (word, number) = line.split_once(' ')?;
    Some((word, Instance(number.parse().ok()?)))
}

// Comparing this leader's panics with those of its peers.
impl Divergence {
    /// Checks, when due, whether this leader's state has diverged from its peers'. Then removes from the outbox the
    /// messages that could spread a diverged state. The host calls this before each send.
    pub fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        let executor = leader.executor();
        if !view.is_admitted {
            // Readers get the state from the disk before the peers have answered.
            if self.diverged_at.is_none() {
                self.diverged_at = self.lasting_divergence(executor.machine().skipped());
                self.log_divergence(view);
            }
            return;
        }
        let end = view.end();
        let (_, panic_count) = executor.panics();
        if self.is_check_due(panic_count, end, view.now) {
            self.panic_count = panic_count;
            self.run_check(executor.machine().skipped(), view, out);
        }
        if self.differs() {
            self.delayed.clear();
            out.messages.retain(|(_, message)| self.may_send(message, view));
        } else {
            self.delay_and_release_replies(&mut out.messages, end);
        }
    }

    /// Takes this leader out of service if a majority has another digest, and back once it has the same.
    pub fn on_verdict(&mut self, verdict: Verdict, out: &mut Outbox) {
        match self.outvoted_at {
            None if !verdict.agrees => self.outvoted_at = Some(verdict.at),
            Some(at) if verdict.agrees && verdict.at >= at => {
                self.outvoted_at = None;
                // Exchange reports again, or the peers would go on ignoring this leader's panics.
                self.reports.latest.clear();
                // The election timer may have expired, and only a heartbeat would set it again.
                out.timers.entry(Timer::Election).or_insert(TimerOrder::Start(TIMEOUT));
            }
            _ => return,
        }
        self.is_saved = false;
        self.next_check = None;
    }

    fn differs(&self) -> bool {
        self.diverged_at.is_some() || self.outvoted_at.is_some()
    }

    fn log_divergence(&self, view: View<'_>) {
        if let Some(at) = self.diverged_at {
            let name = view.me.name();
            tracing::error!(event = "state", role = name, "{}", differs_in_words(&name, at));
        }
    }

    /// Returns true if this leader's panics must be compared with the peers' now. The triggers are a new panic, the
    /// periodic deadline, and executing a command that has panicked on a majority.
    fn is_check_due(&self, panic_count: u64, end: Instance, now: Instant) -> bool {
        panic_count != self.panic_count
            || self.next_check.is_none_or(|at| at <= now)
            || self.next_confirmed.is_some_and(|at| at < end)
    }

    /// Checks whether this leader's state has diverged, and logs and saves the result. When due, also asks the peers
    /// which commands have panicked for them.
    fn run_check(&mut self, skipped: &Skipped, view: View<'_>, out: &mut Outbox) {
        let now = view.now;
        let name = view.me.name();
        let peers: Vec<Party> = view.other_leaders().collect();
        let electable: Vec<Party> = view.membership().electable().map(|role| role.party).collect();
        let panics = view.leader().map(|leader| leader.executor().panics().0).unwrap_or_default();
        let local = Local {
            skipped,
            fickle: panics.iter().filter(|panic| panic.again).map(|panic| panic.instance).min(),
            end: view.end(),
            is_replaying: view.lag.replays(now),
            peers: &peers,
            electable: &electable,
        };
        let had_diverged = self.diverged_at.is_some();
        let unresolved_before = self.first_unresolved();
        self.check(&local, now);
        let is_request_due = self.schedule_requests(unresolved_before, now);

        if !had_diverged {
            self.log_divergence(view);
        }
        if let Err(error) = self.save()
            && self.warnings.allows(now)
        {
            tracing::warn!("{name}: cannot save what it knows about panics: {error}");
        }
        if is_request_due {
            self.request_reports(&peers, view, out);
        }
    }

    /// Records this leader's new panics, and compares all its panics with those that the peers have reported. Stops
    /// waiting for peers that have answered or are overdue.
    fn check(&mut self, local: &Local<'_>, now: Instant) {
        self.reports.latest.retain(|peer, _| local.peers.contains(peer));
        self.panics.retain(|at, _| local.skipped.instances.contains(at));
        let new_panic = Panic { deadline: Some(now + TIMEOUT), is_in_replay: local.is_replaying };
        for at in &local.skipped.instances {
            self.panics.entry(*at).or_insert(new_panic);
        }

        let line_before = self.divergence_line();
        if self.diverged_at.is_none() {
            self.diverged_at = self.recheck_old_divergence(local);
        }
        if self.diverged_at.is_none() {
            self.diverged_at = self.find_divergence(local);
        }
        if self.divergence_line() != line_before {
            self.is_saved = false;
        }

        self.resolve_panics(local, now);
        self.next_confirmed = self.confirmed.range(local.end..).next().copied();
    }

    /// Checks whether a divergence from before the restart still affects the current state, and returns its log
    /// position if so. If not, forgets the divergence once the replay of the log has passed its position.
    fn recheck_old_divergence(&mut self, local: &Local<'_>) -> Option<Instance> {
        if let Some(at) = self.lasting_divergence(local.skipped) {
            return Some(at);
        }
        self.is_snapshot_suspect = false;
        if self.diverged_before_restart.is_some_and(|at| at < local.end) {
            self.diverged_before_restart = None;
        }
        None
    }

    /// Returns the first log position at which this leader has diverged from its peers. The command at that position
    /// has either panicked here but succeeded on a peer, or succeeded here but panicked on a majority.
    fn find_divergence(&self, local: &Local<'_>) -> Option<Instance> {
        let reports = self.reports.latest.values().filter(|report| !report.differs);
        let wrongly_skipped = reports
            .filter_map(|report| {
                // A peer that has begun with a later snapshot cannot tell, but this leader has shown that the command works.
                let unwitnessed = local.fickle.filter(|at| *at < report.skipped.since());
                unwitnessed.or(first_difference(local, report))
            })
            .filter(|at| self.is_unconfirmed_skip(local.skipped, *at));

        let executed = local.skipped.since()..local.end;
        let is_applied =
            |at: &Instance| executed.contains(at) && !local.skipped.instances.contains(at);
        let wrongly_applied = self.confirmed.iter().copied().find(is_applied);

        wrongly_skipped.chain(wrongly_applied).min()
    }

    /// Stops waiting for the peers' reports on a local panic once all have arrived or the deadline has passed, unless
    /// most leaders are silent. If the same command has panicked on a majority, records that every leader must skip it.
    fn resolve_panics(&mut self, local: &Local<'_>, now: Instant) {
        let mut newly_confirmed = Vec::new();
        for (&at, panic) in &mut self.panics {
            let Some(deadline) = panic.deadline else { continue };
            if self.diverged_at.is_some() || self.confirmed.contains(&at) {
                panic.deadline = None;
                continue;
            }
            if self.reports.is_majority_silent(at, local) {
                continue;
            }
            let awaited = self.reports.awaited(at, local.peers);
            if awaited.is_empty() || now >= deadline {
                panic.deadline = None;
                self.reports.overdue.extend(awaited.into_iter().map(|peer| (peer, at)));
                if !panic.is_in_replay && self.reports.has_majority_panicked(at, local) {
                    newly_confirmed.push(at);
                }
            }
        }
        self.add_confirmed(newly_confirmed.into_iter());
    }

    /// Records that the commands at these log positions have panicked on a majority. Keeps only the latest
    /// [`MOST_SKIPPED`] positions.
    fn add_confirmed(&mut self, positions: impl Iterator<Item = Instance>) {
        let before = self.confirmed.clone();
        self.confirmed.extend(positions);
        while self.confirmed.len() > MOST_SKIPPED {
            self.confirmed.pop_first();
        }
        if self.confirmed != before {
            self.is_saved = false;
        }
    }

    /// Schedules the next comparison of panics, and returns true if the peers must be asked for their panics now.
    /// `unresolved_before` is the position of the first unresolved panic, as it was before the comparison that has just
    /// run.
    fn schedule_requests(&mut self, unresolved_before: Option<Instance>, now: Instant) -> bool {
        let unresolved = self.first_unresolved();
        let interval = if unresolved.is_some() { URGENT_INTERVAL } else { IDLE_INTERVAL };
        let is_interval_over = self.last_request.is_none_or(|at| now >= at + interval);
        // Ask about a new panic at once, because replies to clients are held back until the peers have answered.
        let is_new_panic = unresolved.is_some() && unresolved != unresolved_before;
        let is_request_due = is_interval_over || is_new_panic;
        if is_request_due {
            self.last_request = Some(now);
        }
        self.next_check = self.last_request.map(|at| at + interval);
        is_request_due
    }

    /// Sends this leader's list of panics to each peer whose own list is missing or out of date here, and asks for the
    /// peer's current list.
    fn request_reports(&self, peers: &[Party], view: View<'_>, out: &mut Outbox) {
        let to_ask = peers.iter().copied().filter(|peer| self.needs_report_from(*peer));
        for to in to_ask.filter_map(Party::id) {
            // Tell the peers at once which commands are chosen. A peer must execute a command before it can report
            // whether the command panics.
            out.is_urgent = true;
            if let Some(report) = self.report(view) {
                out.send(to, Parcel::Report(report));
            }
            out.send(to, Parcel::StatusRequest(StatusRequest::Panics));
        }
    }

    /// Returns true if `peer` has not reported its panics yet, or if its last report is out of date. Returns false if
    /// the state of this leader or of the peer has diverged.
    fn needs_report_from(&self, peer: Party) -> bool {
        if self.diverged_at.is_some() {
            return false;
        }
        let Some(report) = self.reports.latest.get(&peer) else { return true };
        let last_panic = self.panics.last_key_value();
        let is_before_last_panic = last_panic.is_some_and(|(at, _)| report.end <= *at);
        let lacks_last_confirmed = report.finals.last() < self.confirmed.last();
        !report.differs && (is_before_last_panic || lacks_last_confirmed)
    }

    /// Returns the message that tells a peer which commands have panicked here. Returns `None` until this leader is
    /// admitted: after each start, other members must first confirm that its journal is up to date.
    pub fn report(&self, view: View<'_>) -> Option<Report> {
        if !view.is_admitted {
            return None;
        }
        let machine = view.leader()?.executor().machine();
        Some(Report::Panics(Panics {
            skipped: machine.skipped().clone(),
            end: view.end(),
            finals: self.confirmed.clone(),
            differs: self.differs(),
        }))
    }

    /// Stores a peer's report of its panics, and schedules an immediate comparison with this leader's own.
    pub fn hear(&mut self, from: Party, panics: Panics) {
        self.add_confirmed(panics.finals.iter().copied());
        self.reports.overdue.remove(&from);
        self.reports.latest.insert(from, panics);
        self.next_check = None;
    }

    /// Handles a peer's report of how far it has applied the log. Extends the deadline of each unresolved panic whose
    /// command the peer will reach soon.
    ///
    /// Under load, a peer with a slow state machine is always about a second behind, so it would otherwise miss every
    /// deadline. A peer that is far behind gets no extension, because this leader answers no client while it waits.
    pub fn on_backlog(&mut self, from: Party, backlog: BacklogReport, view: View<'_>) {
        if !backlog.is_far_from(view.end()) {
            self.reports.overdue.remove(&from);
        }
        for (at, panic) in self.panics.range_mut(backlog.applied..) {
            if panic.deadline.is_some() && !backlog.is_far_from(*at) {
                panic.deadline = Some(view.now + TIMEOUT);
            }
        }
    }

    /// Returns the log position of the first local panic for which this leader still awaits the peers' results.
    fn first_unresolved(&self) -> Option<Instance> {
        self.panics.iter().find(|(_, panic)| panic.deadline.is_some()).map(|(at, _)| *at)
    }

    /// Returns whether this leader's state has diverged, may have diverged, or agrees with that of its peers.
    pub fn soundness(&self) -> Soundness {
        if let Some(at) = self.diverged_at {
            Soundness::Diverged(at)
        } else if let Some(at) = self.outvoted_at {
            Soundness::Outvoted(at)
        } else if let Some(at) = self.first_unresolved() {
            Soundness::Unresolved(at)
        } else {
            Soundness::Sound
        }
    }

    /// Returns a finding if a panic is unresolved beyond its deadline.
    pub fn finding(&self, view: View<'_>) -> Option<RoleFinding> {
        let at = self.first_unresolved()?;
        if view.now < self.panics.get(&at)?.deadline? + TIMEOUT {
            return None;
        }
        let words = format!(
            "holds its replies back: the command at instance {at} has panicked here, and most leaders have not said \
             what they did with it. Start the members that are down, and look at the links to them"
        );
        Some(RoleFinding::new(topic::STATE, "in-doubt", HealthState::Degraded, words))
    }

    /// Returns when the host must wake up to compare panics with the peers; `None` unless a local panic awaits the
    /// peers' results.
    pub fn deadline(&self) -> Option<Instant> {
        if self.first_unresolved().is_some() { self.next_check } else { None }
    }

    pub fn forget_former_members(&mut self, view: View<'_>) {
        self.reports.latest.retain(|peer, _| view.has_role(*peer));
        self.reports.overdue.retain(|peer, _| view.has_role(*peer));
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        let mut peers = self.reports.latest.keys().chain(self.reports.overdue.keys());
        holds(peers.all(|peer| view.has_role(*peer)), "the panics of a former member are kept")?;
        let mut overdue = self.reports.overdue.iter();
        let are_silent = overdue.all(|(peer, at)| !self.reports.has_reported(*peer, *at));
        holds(are_silent, "a peer that has reported is not waited for")?;
        let are_few = self.confirmed.len() <= MOST_SKIPPED && self.panics.len() <= MOST_SKIPPED;
        holds(are_few, "too many panics are kept")?;
        self.delayed.invariants("too many replies are delayed")?;
        let unresolved = self.first_unresolved();
        let must_all_wait = self.delayed.iter().all(|delayed| delayed.must_wait_for(unresolved));
        holds(must_all_wait, "a reply is delayed that no panic concerns")?;
        if unresolved.is_some() {
            holds(self.next_check.is_some(), "a panic in doubt has no deadline")?;
            holds(self.diverged_at.is_none(), "a leader that differs is still in doubt")?;
        }
        Ok(())
    }
}

/// Returns the first log position whose command has panicked here but not on `peer`, or the reverse. Considers only
/// positions that both have executed. Later differences may be mere consequences of the first.
fn first_difference(local: &Local<'_>, peer: &Panics) -> Option<Instance> {
    let start = local.skipped.since().max(peer.skipped.since());
    let end = local.end.min(peer.end);
    let differences = local.skipped.instances.symmetric_difference(&peer.skipped.instances);
    differences.copied().find(|at| (start..end).contains(at))
}

// What a leader must not do after a panic, or after it has diverged.
impl Divergence {
    /// Holds back the client replies in `messages` while a local panic awaits the peers' results. Adds to `messages`
    /// the replies that were held back earlier, and are now safe to send. `end` is the end of the executed log.
    fn delay_and_release_replies(&mut self, messages: &mut Vec<(Id, Message)>, end: Instance) {
        let unresolved = self.first_unresolved();
        if unresolved.is_some() {
            let replies =
                messages.extract_if(.., |(_, message)| matches!(message, Message::Reply { .. }));
            for (to, reply) in replies {
                self.delayed.push_if_room(DelayedReply { end, to, reply });
            }
        }
        while let Some(released) = self.delayed.pop_if(|first| !first.must_wait_for(unresolved)) {
            messages.push((released.to, released.reply));
        }
    }

    /// Returns true if `input` must be dropped because this leader's state differs from its peers'. Such a leader
    /// must not become primary, and accepts no more log entries once its log is full.
    #[inline]
    pub fn ignores(&self, input: &Input<'_>, view: View<'_>) -> bool {
        if !self.differs() {
            return false;
        }
        match input {
            Input::Timer(timer) => *timer == Timer::Election,
            Input::Message(_, message) => match message.parts().1 {
                Message::Handover { .. } => true,
                Message::Chosen { .. } => self.is_log_full(view),
                _ => false,
            },
            Input::Requests(..) | Input::Own(_) => false,
        }
    }

    /// Hands over to another leader if this leader is primary, and its state has diverged from its peers'.
    pub fn resign(&self, view: View<'_>, out: &mut Outbox) {
        if self.differs() && view.is_primary() {
            out.submit(Input::Timer(Timer::Handover));
        }
    }

    /// Returns true if a leader whose state differs may still send this message. Such a leader must not send replies or
    /// snapshots, stand for election, or ask for more entries while its log is full.
    fn may_send(&self, message: &Message, view: View<'_>) -> bool {
        match message.parts().1 {
            Message::Reply { .. }
            | Message::Snapshot(_)
            | Message::Prepare { .. }
            | Message::Candidacy { .. } => false,
            // The log must not be trimmed on the strength of a snapshot with a wrong state.
            Message::Kept { .. } => self.outvoted_at.is_none(),
            Message::CatchUp { .. } => !self.is_log_full(view),
            _ => true,
        }
    }

    /// Returns true if this leader has diverged, and its log in memory has exceeded the size limit. Such a leader saves no
    /// more snapshots, and so cannot trim its log.
    fn is_log_full(&self, view: View<'_>) -> bool {
        let Some((leader, setup)) = view.leader().zip(view.setup) else { return false };
        self.diverged_at.is_some() && leader.learner().bytes() > setup.capacities.log_slack
    }
}

impl DelayedReply {
    /// Returns true if this reply may depend on the command that has panicked at the log position `unresolved`.
    fn must_wait_for(&self, unresolved: Option<Instance>) -> bool {
        unresolved.is_some_and(|at| at < self.end)
    }
}
