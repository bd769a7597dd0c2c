//! Collects the state of all parts of a host, for `synod status`, the log and the metrics.

use std::mem::{Discriminant, discriminant};
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Ballot, Stance};

use super::Host;
use super::actor::HostedActor;
use super::liveness::keep_alive::LastStatus;
use super::outbox::Parcel;
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::status::{Noticed, Report, RoleFinding, RoleStatus, Status, StatusRequest, Versions};
use crate::storage::journal::Journal;

/// How old the keep-alive's copy of the status may get before it is renewed. The keep-alive is a thread that answers
/// `synod status` while the leader is busy.
const STATUS_AGE: Duration = Duration::from_millis(250);

/// Describes the last status that a leader gave the keep-alive: the leader's stance (follower, candidate or primary), the
/// highest ballot that it had seen, and the time.
pub(super) type Published = ((Discriminant<Stance>, Ballot), Instant);

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    pub(super) fn on_status_request(&mut self, from: Id, request: StatusRequest) {
        match request {
            StatusRequest::Status => {
                let status = self.status();
                self.outbox.send(from, Parcel::Report(Report::Status(Box::new(status))));
            }
            StatusRequest::Noticed => {
                let noticed = self.noticed();
                self.outbox.send(from, Parcel::Report(Report::Noticed(noticed)));
            }
            _ => {
                let view = self.core.view();
                let out = &mut self.outbox;
                let leader = self.role.leader_mut();
                if leader.is_some_and(|leader| leader.on_status_request(from, request, view, out)) {
                    return;
                }
                match (request, Report::of(request, view.state)) {
                    (StatusRequest::MachineDigest(_), _) => out.reject(Party::of(from), &request),
                    (_, Some(report)) => out.send(from, Parcel::Report(report)),
                    (_, None) => {}
                }
            }
        }
    }

    fn status(&mut self) -> Status {
        let view = self.core.view();
        Status {
            role: RoleStatus::of(view.state),
            counts: self.outbox.counters.read(),
            network: self.outbound.network(view.now),
            journal: self.outbound.journal_stats(view.now),
            waits_for: self.membership.waits_for(view),
        }
    }

    /// Gives the keep-alive a new copy of this leader's status, if the last copy is outdated.
    pub(super) fn publish_status(&mut self) {
        let view = self.core.view();
        let Some(leader) = view.leader() else { return };
        let stance = (discriminant(leader.stance()), leader.seen());
        if self.published.is_some_and(|(last, at)| last == stance && view.now < at + STATUS_AGE) {
            return;
        }
        self.published = Some((stance, view.now));
        let me = view.me.clone();
        let versions = Versions::of(view.state);
        let last = LastStatus { me, versions, noticed: self.noticed(), status: self.status() };
        self.core.keep_alive.publish_status(last);
    }

    /// Returns the problems that this leader or acceptor has noticed, such as a slow disk or silent peers.
    pub fn noticed(&self) -> Noticed {
        self.noticed_with(self.findings_of_services())
    }

    fn findings_of_services(&self) -> Vec<RoleFinding> {
        let view = self.core.view();
        let mut findings = self.reporter.findings();
        findings.extend(self.membership.finding(view));
        if let Some(leader) = self.role.leader() {
            findings.extend(leader.findings(view));
        }
        findings
    }

    fn noticed_with(&self, findings_of_services: Vec<RoleFinding>) -> Noticed {
        let view = self.core.view();
        let mut noticed =
            self.telemetry.noticed(&self.liveness.disks, &self.liveness.silence, view);
        noticed.findings.extend(findings_of_services);
        if let Some(admission) = &self.membership.admission {
            noticed.refused = admission.refused();
        }
        if let Some(leader) = self.role.leader() {
            noticed.concerns = leader.concerns(view);
        }
        noticed
    }

    /// Logs what has changed in this turn, and updates the metrics. `replays` is true if the
    /// leader may still be replaying its log after a restart.
    pub(super) fn update_telemetry(&mut self, replays: bool) {
        let view = self.core.view();
        // Only a leader can detect unresponsive acceptors, because only a leader expects answers from them.
        if view.leader().is_some() {
            let changes = self.liveness.silence.update(view.now);
            self.telemetry.end_turn_of_leader(replays, &self.liveness.silence, &changes, view);
        }

        let is_check_due = self.telemetry.is_check_due(view.now);
        let is_reading_due = self.telemetry.is_reading_due(view.now);
        let findings =
            if is_check_due || is_reading_due { self.findings_of_services() } else { Vec::new() };
        if is_check_due {
            let transferred = self.role.leader().and_then(|leader| leader.snapshots.transferred());
            self.telemetry.check_progress(transferred, &findings, &self.liveness.silence, view);
        }
        let network = || self.outbound.network(view.now);
        self.telemetry.check_drops(network, view);
        if is_reading_due {
            let noticed = self.noticed_with(findings);
            let journal = self.outbound.journal_stats(view.now);
            let tally = self.outbox.tally;
            self.telemetry.publish_reading(noticed, journal, tally, &self.liveness.silence, view);
        }
    }
}
