//! The services that only a leader has, and the values that they pass to each other.

use std::time::Instant;

use stateright::actor::Id;
use synod_paxos::{Command, Invariants};

use super::clients::Clients;
use super::clients::backlog::Backlog;
use super::events::Heard;
use super::liveness::handover::Handover;
use super::liveness::reachability::Reachability;
use super::machine::digests::Digests;
use super::machine::divergence::Divergence;
use super::machine::readers::Readers;
use super::machine::snapshots::Snapshots;
use super::machine::submitter::Submitter;
use super::outbox::{Input, Outbox, Parcel};
use super::peers::Peers;
use super::peers::relays::Relays;
use super::peers::transfers::Transfers;
use super::view::{Soundness, View};
use crate::env::{Environment, earlier};
use crate::membership::party::Party;
use crate::status::{Concerns, HealthState, Report, RoleFinding, StatusRequest, topic};
use crate::storage::snapshots::Transfer;

#[derive(Debug)]
pub struct LeaderServices {
    pub clients: Clients,
    pub backlog: Backlog,
    pub submitter: Submitter,
    pub snapshots: Snapshots,
    pub transfers: Transfers,
    /// `None` without a data directory.
    pub divergence: Option<Divergence>,
    pub digests: Digests,
    pub readers: Readers,
    pub relays: Relays,
    pub handover: Handover,
}

impl LeaderServices {
    /// Creates the services of a leader without a data directory.
    pub fn new(environment: &Environment) -> Self {
        LeaderServices {
            clients: Clients::new(environment.buggify()),
            backlog: Backlog::default(),
            submitter: Submitter::new(environment, None),
            snapshots: Snapshots::default(),
            transfers: Transfers::default(),
            divergence: None,
            digests: Digests::default(),
            readers: Readers::default(),
            relays: Relays::default(),
            handover: Handover::default(),
        }
    }

    pub(super) fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let mut deadline = self.divergence.as_ref().and_then(Divergence::deadline);
        deadline = earlier(deadline, self.clients.deadline(view));
        deadline = earlier(deadline, self.readers.deadline(view));
        deadline = earlier(deadline, self.snapshots.snapshotter.deadline());
        earlier(deadline, self.transfers.deadline())
    }

    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        self.submitter.forget_former_members(view);
        self.digests.forget_former_members(view);
        if let Some(divergence) = &mut self.divergence {
            divergence.forget_former_members(view);
        }
    }

    pub(super) fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        self.clients.invariants()?;
        self.backlog.invariants(began, view)?;
        self.submitter.invariants(view)?;
        self.snapshots.invariants(view)?;
        self.transfers.invariants()?;
        self.readers.invariants(self.soundness(), began, view)?;
        self.digests.invariants(view)?;
        self.divergence.as_ref().map_or(Ok(()), |divergence| divergence.invariants(view))
    }
}

/// The phases of a turn, in order.
impl LeaderServices {
    /// Submits the commands that must precede the next requests in the log, such as the expiry of keys.
    pub(super) fn begin_turn(&mut self, view: View<'_>, out: &mut Outbox) {
        self.clients.begin_turn(view);
        self.submitter.keep_time(view, out);
        if let Some(divergence) = &self.divergence {
            divergence.resign(view, out);
        }
        self.submitter.submit_due(self.clients.window_bytes(), view, out);
    }

    /// Submits the requests that come from no client: the reads of the program around the member, and the primary's own
    /// commands.
    pub(super) fn submit_own_requests(&mut self, view: View<'_>, out: &mut Outbox) {
        self.readers.poll(view, out);
        self.submitter.poll(self.clients.window_bytes(), view, out);
    }

    /// Sends what is due: files that others fetch, requests for digests and for a handover, and the report of a backlog.
    pub(super) fn end_turn(&mut self, has_bad_links: bool, view: View<'_>, out: &mut Outbox) {
        self.clients.end_turn(view, out);
        self.transfers.poll(&mut self.snapshots.snapshotter, view, out);
        self.digests.poll(self.soundness(), view, out);
        self.backlog.poll(view, out);
        self.clients.hold_back(self.backlog.limit(view));
        self.handover.poll(has_bad_links, || self.snapshots.trouble().is_some(), view, out);
    }
}

/// Around each step of the actor, and before its messages leave.
impl LeaderServices {
    /// Returns true if the actor must not get this input. A leader that could not serve soon does not take over, and neither
    /// does one that nobody can dial: it would hand back at once.
    #[inline]
    pub(super) fn withholds(
        &self,
        input: &Input<'_>,
        reachability: &Reachability,
        view: View<'_>,
    ) -> bool {
        let is_handover = matches!(Heard::of_input(input), Some((_, Heard::Handover)));
        (is_handover && (self.backlog.is_far_behind(view) || reachability.is_unreachable(view.now)))
            || self.divergence.as_ref().is_some_and(|divergence| divergence.ignores(input, view))
    }

    /// If the step has begun a campaign, returns the commands that must be proposed before those of clients.
    #[inline]
    pub(super) fn after_step(&mut self, view: View<'_>) -> Option<Vec<Command>> {
        self.digests.after_step(view);
        self.submitter.on_campaign(view)
    }

    /// Holds back what must not leave yet, serves the program's reads, and puts files in the place of snapshots.
    pub(super) fn route(&mut self, peers: &Peers, view: View<'_>, out: &mut Outbox) {
        if let Some(divergence) = &mut self.divergence {
            if let Some(verdict) = self.digests.take_verdict() {
                divergence.on_verdict(verdict, out);
            }
            divergence.poll(view, out);
        }
        self.readers.deliver(self.soundness(), self.submitter.time(view), view, out);
        self.snapshots.route(|leader| peers.wanted_by(leader), view, out);
        self.relays.route(view, out);
    }
}

/// The messages that are not the actor's.
impl LeaderServices {
    pub(super) fn on_transfer(
        &mut self,
        from: Id,
        transfer: Transfer,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let soundness = self.soundness();
        match transfer {
            Transfer::Ask { .. } | Transfer::Position { .. }
                if !view.is_admitted || soundness.differs() => {}
            Transfer::Ask { until, at } => {
                self.transfers.on_ask(from, (until, at), &self.snapshots.snapshotter, view);
            }
            Transfer::Position { until, probe, at } => {
                self.transfers.on_position(from, (until, at), probe, view);
            }
            transfer => self.snapshots.on_transfer(from, transfer, soundness, view, out),
        }
    }

    pub(super) fn on_report(&mut self, from: Party, report: Report, view: View<'_>) {
        // One report is kept for each sender, so their number needs a bound.
        if !view.has_role(from) {
            return;
        }
        match (report, &mut self.divergence) {
            (Report::Panics(panics), Some(divergence)) => divergence.hear(from, panics),
            (Report::MachineDigest(digest), _) => self.digests.on_digest(from, digest, view),
            (Report::Backlog(report), divergence) => {
                self.backlog.on_report(from, report, view);
                if let Some(divergence) = divergence {
                    divergence.on_backlog(from, report, view);
                }
            }
            (report, _) => self.submitter.on_report(from, &report, view),
        }
    }

    /// Answers a request for the status that a single service can answer. Returns false if none does.
    pub(super) fn on_status_request(
        &mut self,
        from: Id,
        request: StatusRequest,
        view: View<'_>,
        out: &mut Outbox,
    ) -> bool {
        let report = match request {
            // A digest is costly, so only other leaders may ask for one.
            StatusRequest::MachineDigest(at) if matches!(Party::of(from), Party::Leader(_)) => {
                self.digests.on_request(at, self.soundness(), view, out);
                return true;
            }
            StatusRequest::Panics => self.divergence.as_ref().and_then(|own| own.report(view)),
            StatusRequest::Clocks(question) => self.submitter.answer(from, question, view, out),
            StatusRequest::Log(first) => self.snapshots.page_of_history(first, view),
            StatusRequest::Digest(at) => self.snapshots.digest(at, view),
            _ => None,
        };
        let Some(report) = report else { return false };
        out.send(from, Parcel::Report(report));
        true
    }
}

/// Health.
impl LeaderServices {
    pub(super) fn soundness(&self) -> Soundness {
        self.divergence.as_ref().map(Divergence::soundness).unwrap_or_default()
    }

    pub(super) fn findings(&self, view: View<'_>) -> Vec<RoleFinding> {
        let mut findings = Vec::from_iter(self.digests.findings(self.soundness()));
        findings.extend(self.backlog.finding(view));
        findings.extend(self.divergence.as_ref().and_then(|divergence| divergence.finding(view)));
        let mut of_snapshots = |name, state, words| {
            findings.push(RoleFinding::new(topic::SNAPSHOTS, name, state, words));
        };
        if let Some(trouble) = self.snapshots.trouble() {
            let words =
                format!("{trouble}. It tries again. See whether its disk is full or failing");
            of_snapshots("failing", HealthState::Degraded, words);
        }
        if let Some(progress) = self.snapshots.progress() {
            of_snapshots("under-way", HealthState::Healthy, progress.to_string());
        }
        findings
    }

    /// Returns whether this state has diverged from the others', and which members' clocks disagree.
    pub(super) fn concerns(&self, view: View<'_>) -> Concerns {
        Concerns { differs: self.soundness().diverged_at(), clocks: self.submitter.concerns(view) }
    }
}
