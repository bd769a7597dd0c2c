//! The services of one role, and which of them gets what. No service knows another.

use std::time::Instant;

use stateright::actor::Id;

use super::admission::Admission;
use super::campaigns::Campaigns;
use super::clients::Clients;
use super::digests::Digests;
use super::divergence::Divergence;
use super::gossip::Gossip;
use super::neighbour::Neighbour;
use super::outbox::{Input, Outbox, Parcel};
use super::readers::Readers;
use super::replication::Replication;
use super::replication::references::Proposals;
use super::replication::shared::{Common, Shared};
use super::reporter::Reporter;
use super::snapshots::Snapshots;
use super::submitter::Submitter;
use super::view::{Soundness, View};
use crate::env::bell::Bell;
use crate::env::buggify::Buggify;
use crate::env::earlier;
use crate::membership::party::Party;
use crate::paxos::{Instance, Invariants, Storage};
use crate::status::{Concerns, HealthState, Report, RoleFinding, StatusRequest, topic};
use crate::storage::recording::Recorder;
use crate::wire::me::Me;

/// A role that is ready to start, with everything that its host needs.
#[derive(Debug)]
pub struct Prepared<A, J> {
    pub me: Me,
    pub actor: A,
    /// The records that the actor saved before this start; `None` if it never saved any.
    pub storage: Option<Storage>,
    pub journal: J,
    pub recorder: Recorder,
    pub services: Services,
}

/// A role without a folder takes part at once, and its members never change.
#[derive(Debug, Default)]
pub struct Services {
    pub admission: Option<Admission>,
    pub gossip: Option<Gossip>,
    pub replication: Replication,
    pub campaigns: Campaigns,
    pub leader: Option<LeaderServices>,
    pub neighbour: Neighbour,
    /// Rings when the role begins to take part.
    pub bell: Bell,
    /// The application's findings. Only the first role of a member has them.
    pub reporter: Reporter,
    /// For the services that [`Prepared::together`] creates.
    pub buggify: Buggify,
}

#[derive(Debug)]
pub struct LeaderServices {
    pub clients: Clients,
    pub submitter: Submitter,
    pub snapshots: Snapshots,
    pub divergence: Option<Divergence>,
    pub readers: Readers,
    pub digests: Digests,
}

impl<A, J> Prepared<A, J> {
    /// Prepares a role without a folder, which has saved nothing yet.
    pub fn new(me: Me, actor: A, journal: J, environment: &crate::env::Environment) -> Self {
        let leader = matches!(me.party(), Party::Leader(_)).then(|| LeaderServices {
            clients: Clients::default(),
            submitter: Submitter::new(environment, None),
            snapshots: Snapshots::default(),
            divergence: None,
            readers: Readers::default(),
            digests: Digests::default(),
        });
        let services = Services { leader, ..Services::default() };
        Prepared { me, actor, storage: None, journal, recorder: Recorder::default(), services }
    }

    /// Connects the roles of one member: they are admitted together, and share the decrees that one of them has. The
    /// caller must carry their [local frames](crate::net::pump::Turn::take_local).
    pub fn together(roles: Vec<&mut Self>) {
        let kept = (roles.len() > 1).then_some(Instance(0));
        let buggify = roles.first().map_or(Buggify::NONE, |role| role.services.buggify);
        let shared = Shared::new(Common { kept, proposals: Proposals::new(buggify) });
        let mut admissions = Vec::new();
        for (Prepared { me, services, .. }, neighbour) in roles.into_iter().zip(Neighbour::pair()) {
            services.neighbour = neighbour;
            services.replication = Replication::new(me, shared.clone(), buggify);
            if let Some(admission) = &mut services.admission {
                admission.was_named = services.gossip.as_ref().is_none_or(|it| it.was_named(me));
                admissions.push(admission);
            }
        }
        Admission::together(admissions.into_iter());
    }
}

impl Services {
    /// See [`Host::invariants`](super::Host::invariants).
    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        if let Some(admission) = &self.admission {
            admission.invariants(began, view)?;
        }
        if let Some(gossip) = &self.gossip {
            gossip.invariants(began, view)?;
        }
        self.replication.invariants(began, view)?;
        let Some(leader) = &self.leader else { return Ok(()) };
        leader.clients.invariants()?;
        leader.submitter.invariants(view)?;
        leader.snapshots.invariants(view)?;
        leader.readers.invariants(self.soundness(), began, view)?;
        leader.digests.invariants(view)?;
        leader.divergence.as_ref().map_or(Ok(()), |divergence| divergence.invariants(view))
    }

    /// Drops what the services know of roles that are gone, so that it does not pile up.
    pub fn forget_former_members(&mut self, view: View<'_>) {
        let Some(leader) = &mut self.leader else { return };
        leader.submitter.forget_former_members(view);
        leader.snapshots.forget_former_members(view);
        leader.digests.forget_former_members(view);
        if let Some(divergence) = &mut leader.divergence {
            divergence.forget_former_members(view);
        }
    }

    pub fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let admission = self.admission.as_ref().and_then(|it| it.deadline(view));
        let of_all = earlier(admission, self.gossip.as_ref().map(Gossip::deadline));
        let Some(it) = &self.leader else { return of_all };
        let doubt = it.divergence.as_ref().and_then(Divergence::deadline);
        let waiting = earlier(it.clients.deadline(view), it.readers.deadline(view));
        let sending = earlier(it.snapshots.deadline(), self.replication.deadline());
        earlier(earlier(of_all, doubt), earlier(waiting, sending))
    }

    pub fn soundness(&self) -> Soundness {
        self.divergence().map(Divergence::soundness).unwrap_or_default()
    }

    fn divergence(&self) -> Option<&Divergence> {
        self.leader.as_ref()?.divergence.as_ref()
    }

    /// Whether the actor must not get this input.
    #[inline]
    pub fn ignores(&self, input: &Input<'_>, view: View<'_>) -> bool {
        self.divergence().is_some_and(|it| it.ignores(input, view))
    }

    /// Submits what must come before the requests of a turn: what has expired is gone by then.
    pub fn begin_turn(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(LeaderServices { clients, submitter, divergence, .. }) = &mut self.leader else {
            return;
        };
        clients.begin_turn();
        submitter.keep_time(view, out);
        divergence.iter().for_each(|it| it.resign(view, out));
        submitter.submit_due(clients.window_bytes(), view, out);
    }

    /// Takes out of the outbox the messages that must not be sent yet.
    pub fn filter(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(divergence) = self.leader.as_mut().and_then(|it| it.divergence.as_mut()) {
            divergence.poll(view, out);
        }
    }

    /// Gives views to the readers of the member's own program.
    pub fn deliver(&mut self, view: View<'_>, out: &Outbox) {
        let state = self.soundness();
        self.leader.iter_mut().for_each(|it| it.readers.deliver(state, view, out));
    }

    /// Gives the messages in the outbox the form in which they travel, and the election timer its duration.
    pub fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        self.campaigns.pace(view, out);
        self.replication.route(view, out);
        self.leader.iter_mut().for_each(|it| it.snapshots.route(view, out));
    }

    pub fn on_report(&mut self, from: Party, report: Report, view: View<'_>) {
        // The services keep the last report of each sender.
        if !view.has_role(from) {
            return;
        }
        match (report, &mut self.leader) {
            (Report::Panics(panics), Some(LeaderServices { divergence: Some(it), .. })) => {
                it.hear(from, panics);
            }
            (Report::MachineDigest(digest), Some(leader)) => {
                leader.digests.on_digest(from, digest, view);
            }
            (report, Some(leader)) => leader.submitter.on_report(from, &report, view),
            (_, None) => {}
        }
    }

    /// Answers the requests that are about the actor or about a single service.
    pub fn answer(&mut self, to: Id, request: StatusRequest, view: View<'_>, out: &mut Outbox) {
        if let StatusRequest::MachineDigest(at) = request {
            // A digest is costly, so only the primary decides when one is due.
            match (Party::of(to), &mut self.leader) {
                (Party::Leader(_), Some(leader)) => leader.digests.on_request(at, view, out),
                (from, _) => out.reject(from, &request),
            }
            return;
        }
        let own = self.leader.as_mut().and_then(|it| match request {
            StatusRequest::Panics => it.divergence.as_ref()?.report(view),
            StatusRequest::Clocks(question) => it.submitter.answer(to, question, view, out),
            StatusRequest::Log(from) => it.snapshots.page_of_history(from, view),
            StatusRequest::Digest(at) => it.snapshots.digest(at, view),
            _ => None,
        });
        let report = own.or_else(|| Report::of(request, view.state));
        report.into_iter().for_each(|report| out.send(to, Parcel::Report(report)));
    }

    /// Who must act before the role takes part.
    pub fn waits_for(&self, view: View<'_>) -> Vec<String> {
        match self.gossip.as_ref().filter(|_| view.me.since.is_none()) {
            Some(gossip) => {
                vec![format!(
                    "an operator, as its disk is new and needs {}",
                    gossip.invitation(view)
                )]
            }
            None => self.admission.as_ref().map(Admission::waits_for).unwrap_or_default(),
        }
    }

    /// Returns what the services and the application find wrong.
    pub fn findings(&self, view: View<'_>) -> Vec<RoleFinding> {
        let mut findings = self.reporter.findings();
        if !view.takes_part && !view.is_spare() {
            let words = format!("waits for {}", self.waits_for(view).join(", "));
            findings.push(RoleFinding::new(
                topic::WAITS,
                "admission",
                HealthState::Degraded,
                words,
            ));
        }
        if let Some(leader) = &self.leader {
            findings.extend(leader.digests.findings());
            findings.extend(leader.snapshots.trouble().map(|trouble| {
                let words =
                    format!("{trouble}. It tries again. See whether its disk is full or failing");
                RoleFinding::new(topic::SNAPSHOTS, "failing", HealthState::Degraded, words)
            }));
            findings.extend(leader.snapshots.progress().map(|progress| {
                let words = progress.to_string();
                RoleFinding::new(topic::SNAPSHOTS, "under-way", HealthState::Healthy, words)
            }));
        }
        findings
    }

    /// Returns how many bytes of a snapshot are fetched or restored, while that is under way.
    pub fn transferred(&self) -> Option<u64> {
        Some(self.leader.as_ref()?.snapshots.progress()?.done)
    }

    pub fn concerns(&self, view: View<'_>) -> Concerns {
        let clocks = self.leader.as_ref().map(|it| it.submitter.concerns(view));
        Concerns { differs: self.soundness().differs(), clocks: clocks.unwrap_or_default() }
    }
}
