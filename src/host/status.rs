//! Collects the state of all parts of a host, for `synod status`, the log and the metrics.

use stateright::actor::Id;

use super::Host;
use super::actor::HostedActor;
use super::outbox::Parcel;
use crate::net::udp::Transport;
use crate::status::{Noticed, Report, RoleFinding, RoleStatus, Status, StatusRequest};
use crate::storage::journal::Journal;

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    pub(super) fn on_status_request(&mut self, from: Id, request: StatusRequest) {
        let view = self.core.view();
        match request {
            StatusRequest::Status => {
                let status = Status {
                    role: RoleStatus::of(view.state),
                    counts: self.outbox.counters.read(),
                    network: self.outbound.network(view.now),
                    journal: self.outbound.journal_stats(view.now),
                    waits_for: self.services.waits_for(view),
                };
                self.outbox.send(from, Parcel::Report(Report::Status(Box::new(status))));
            }
            StatusRequest::Noticed => {
                for report in self.noticed().reports() {
                    self.outbox.send(from, Parcel::Report(report));
                }
            }
            _ => self.services.on_status_request(from, request, view, &mut self.outbox),
        }
    }

    /// Returns the problems that the role has noticed, such as a slow disk or silent peers.
    pub fn noticed(&self) -> Noticed {
        self.noticed_with(self.services.findings(self.core.view()))
    }

    fn noticed_with(&self, findings_of_services: Vec<RoleFinding>) -> Noticed {
        let view = self.core.view();
        let mut noticed = self.telemetry.noticed(&self.latency, &self.silence, view);
        noticed.findings.extend(findings_of_services);
        noticed.refused = self.services.refused_peers();
        noticed.concerns = self.services.concerns(view);
        noticed
    }

    /// Logs what has changed in this iteration of the event loop, and updates the metrics. `replays` is true if the
    /// leader may still be replaying its log after a restart.
    pub(super) fn update_telemetry(&mut self, replays: bool) {
        let view = self.core.view();
        // Only a leader can detect unresponsive acceptors, because only a leader expects answers from them.
        if view.leader().is_some() {
            let changes = self.silence.update(view.now);
            self.telemetry.end_turn_of_leader(replays, &self.silence, &changes, view);
        }

        let is_check_due = self.telemetry.is_check_due(view.now);
        let is_reading_due = self.telemetry.is_reading_due(view.now);
        let findings =
            if is_check_due || is_reading_due { self.services.findings(view) } else { Vec::new() };
        if is_check_due {
            let transferred = self.services.transferred();
            self.telemetry.check_progress(transferred, &findings, &self.silence, view);
        }
        let network = || self.outbound.network(view.now);
        self.telemetry.check_drops(network, &self.outbox.counters, view);
        if is_reading_due {
            let noticed = self.noticed_with(findings);
            let journal = self.outbound.journal_stats(view.now);
            let tally = self.outbox.tally;
            self.telemetry.publish_reading(noticed, journal, tally, &self.silence, view);
        }
    }
}
