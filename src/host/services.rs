//! Routes the events of a turn to the services of a role.
//!
//! A **service** is a job that a member needs beside the protocol, such as writing snapshots or queueing the requests of
//! clients. It owns its state, reads a [`View`] of the role, and writes to the [`Outbox`].
//!
//! **Architecture invariant: a service knows neither the host, nor the network, nor another service.** If one needs what
//! another knows, this file passes it on.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::admission::Admission;
use super::campaigns::Campaigns;
use super::clients::{self, WaitingRequest};
use super::divergence::Divergence;
use super::gossip::Gossip;
use super::handshake::Handshake;
use super::outbox::{Input, Outbox, Parcel};
use super::prepared::{LeaderServices, PreparedServices};
use super::replication::Replication;
use super::reporter::Reporter;
use super::silence::Silence;
use super::stop::Stop;
use super::view::{Soundness, View};
use crate::env::bell::Bell;
use crate::env::earlier;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::paxos::{Command, CommandRef, Invariants, Message};
use crate::status::{Concerns, HealthState, Report, RoleFinding, StatusRequest, topic};
use crate::storage::snapshots::Transfer;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::Quota;
use crate::wire::me::Me;
use crate::wire::notice::Notice;
use crate::wire::reference::Reference;
use crate::wire::{Header, Kind};

/// The services of a running role. [`PreparedServices`] says when one is missing.
#[derive(Debug)]
pub(super) struct Services {
    admission: Option<Admission>,
    gossip: Option<Gossip>,
    replication: Replication,
    campaigns: Campaigns,
    leader: Option<LeaderServices>,
    bell: Bell,
    reporter: Reporter,
    /// The tag of this start of the role; 0 for a role without a folder.
    incarnation: u32,
}

/// The result of [`Services::take_in_requests`].
pub(super) struct Intake<'a, 'b> {
    /// The requests for which the leader has room now.
    pub(super) ready: &'a [CommandRef<'b>],
    /// True if requests were dropped, because the client has used up its share of the queue.
    pub(super) has_overflowed: bool,
}

/// Start, stop and membership.
impl Services {
    pub(super) fn new(prepared: PreparedServices, heartbeat_interval: Option<Duration>) -> Self {
        let PreparedServices { admission, gossip, replication, leader, bell, reporter, .. } =
            prepared;
        let campaigns = Campaigns::new(heartbeat_interval);
        let incarnation = admission.as_ref().map_or(0, Admission::incarnation);
        Services { admission, gossip, replication, campaigns, leader, bell, reporter, incarnation }
    }

    /// Sets the waker by which other threads ask for a turn, when they want to read the state machine.
    pub(super) fn set_waker(&mut self, waker: Waker) {
        if let Some(leader) = &self.leader {
            leader.readers.desk.set_waker(waker);
        }
    }

    pub(super) fn serves_clients(&self) -> bool {
        self.leader.is_some()
    }

    pub(super) fn has_folder(&self) -> bool {
        self.admission.is_some()
    }

    pub(super) fn incarnation(&self) -> u32 {
        self.incarnation
    }

    /// Returns the membership that the role saved before this start.
    pub(super) fn saved_membership(&mut self, view: View<'_>) -> Option<Membership> {
        Some(self.gossip.as_mut()?.recall(view))
    }

    /// Returns the membership that the actor has learned from the log, if it is newer than the host's.
    pub(super) fn membership_of_actor(view: View<'_>) -> Option<Membership> {
        Gossip::news_of_actor(view)
    }

    /// Returns the role's identity in a new membership; `None` if the role's membership never changes.
    pub(super) fn adopt(
        &mut self,
        membership: Membership,
        view: View<'_>,
    ) -> Result<Option<Me>, Stop> {
        match &mut self.gossip {
            Some(gossip) => Ok(Some(gossip.adopt(membership, view)?)),
            None => Ok(None),
        }
    }

    /// Drops what the services know about removed members, so that it does not pile up.
    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        let Some(leader) = &mut self.leader else { return };
        leader.submitter.forget_former_members(view);
        leader.snapshots.forget_former_members(view);
        leader.digests.forget_former_members(view);
        if let Some(divergence) = &mut leader.divergence {
            divergence.forget_former_members(view);
        }
    }

    pub(super) fn on_stop(&mut self) {
        if let Some(admission) = &mut self.admission {
            admission.on_stop();
        }
    }
}

/// The phases of a turn, in their order. The receive phase has its own block below.
impl Services {
    /// Returns the time at which a service needs a turn, even if no datagram arrives.
    pub(super) fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let admission = self.admission.as_ref().and_then(|admission| admission.deadline(view));
        let mut deadline = earlier(admission, self.gossip.as_ref().map(Gossip::deadline));
        if let Some(leader) = &self.leader {
            deadline = earlier(deadline, self.divergence().and_then(Divergence::deadline));
            deadline = earlier(deadline, leader.clients.deadline(view));
            deadline = earlier(deadline, leader.readers.deadline(view));
            deadline = earlier(deadline, leader.snapshots.deadline());
            deadline = earlier(deadline, self.replication.deadline());
        }
        deadline
    }

    /// Submits the commands that must come before the requests of this turn, such as the expiry of keys.
    pub(super) fn begin_turn(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        leader.clients.begin_turn();
        leader.submitter.keep_time(view, out);
        if let Some(divergence) = &leader.divergence {
            divergence.resign(view, out);
        }
        leader.submitter.submit_due(leader.clients.window_bytes(), view, out);
    }

    /// Takes out of the queue the requests for which the leader has room now.
    pub(super) fn release_requests(&mut self, view: View<'_>) -> Vec<(Id, WaitingRequest)> {
        match &mut self.leader {
            Some(leader) => leader.clients.release(view),
            None => Vec::new(),
        }
    }

    /// Submits the reads of the program that embeds this member, and the commands that a primary proposes by itself.
    pub(super) fn submit_own_requests(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        leader.readers.poll(view, out);
        leader.submitter.poll(leader.clients.window_bytes(), view, out);
    }

    /// Delays a primary's next proposal while its acceptors are busy, so that more commands share their next sync.
    pub(super) fn pace_proposals(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = &mut self.leader {
            leader.clients.pace(view, out);
        }
    }

    /// Sends the handshakes that are due, and returns true if the role is admitted. `entry_count` is the length of the
    /// role's journal.
    pub(super) fn poll_admission(
        &mut self,
        entry_count: u64,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<bool, Stop> {
        match &mut self.admission {
            Some(admission) => admission.poll(entry_count, view, out),
            None => Ok(view.me.since.is_some()),
        }
    }

    pub(super) fn on_admitted(&self) {
        self.bell.ring();
    }

    /// Continues to write and to fetch snapshots. If this submits an input, the host must call it again after the step.
    pub(super) fn poll_snapshots(&mut self, view: View<'_>, out: &mut Outbox) -> Result<(), Stop> {
        let soundness = self.soundness();
        match &mut self.leader {
            Some(leader) => leader.snapshots.poll(soundness, view, out),
            None => Ok(()),
        }
    }

    /// Asks the other leaders for the digests of their states, and spreads the membership, whenever that is due.
    pub(super) fn poll_peers(&mut self, view: View<'_>, out: &mut Outbox) {
        let soundness = self.soundness();
        if let Some(leader) = &mut self.leader {
            leader.digests.poll(soundness, view, out);
        }
        if let Some(gossip) = &mut self.gossip {
            gossip.poll(view, out);
        }
    }

    /// See [`Host::invariants`](super::Host::invariants).
    pub(super) fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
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
        if let Some(divergence) = &leader.divergence {
            divergence.invariants(view)?;
        }
        Ok(())
    }
}

/// The receive phase.
impl Services {
    /// Returns false if the frame's sender has lost its journal, or runs from an older copy of it.
    pub(super) fn trusts(&mut self, header: &Header, view: View<'_>) -> bool {
        self.admission.as_mut().is_none_or(|admission| admission.trusts(header, view))
    }

    /// Sends the current membership to a client that uses an older one.
    pub(super) fn send_membership(&self, client: SocketAddr, view: View<'_>, out: &mut Outbox) {
        if let Some(gossip) = &self.gossip {
            gossip.update_client(client, view, out);
        }
    }

    pub(super) fn on_gossip(
        &mut self,
        address: SocketAddr,
        from: Party,
        message: &GossipMessage,
        silence: &Silence,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if let Some(gossip) = &mut self.gossip {
            gossip.hear(address, from, message, || silence.silent(view.now), view, out);
        }
    }

    pub(super) fn on_handshake(
        &mut self,
        header: &Header,
        handshake: &Handshake,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<(), Stop> {
        match &mut self.admission {
            Some(admission) => admission.on_handshake(header, handshake, view, out)?,
            None => out.reject(header.from, handshake),
        }
        Ok(())
    }

    pub(super) fn on_notice(&mut self, notice: &Notice) {
        if let Some(admission) = &mut self.admission {
            admission.on_notice(notice);
        }
    }

    /// Handles a frame that comes from another cluster, or is addressed to another role.
    pub(super) fn on_foreign_frame(&mut self, from: Party, kind: Kind) {
        if kind == Kind::Handshake
            && let Some(admission) = &mut self.admission
        {
            admission.on_foreign(from);
        }
    }

    /// Handles a request for a part of a snapshot, or the answer to one.
    pub(super) fn on_transfer(
        &mut self,
        header: &Header,
        src: Id,
        transfer: Transfer,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if !self.trusts(header, view) {
            out.reject(header.from, &Kind::Transfer);
            return;
        }
        let soundness = self.soundness();
        if let Some(leader) = &mut self.leader {
            leader.snapshots.on_transfer(src, transfer, soundness, view, out);
        }
    }

    pub(super) fn on_report(&mut self, from: Party, report: Report, view: View<'_>) {
        // The services keep the last report of each sender, so reports of strangers would pile up.
        if !view.has_role(from) {
            return;
        }
        let Some(leader) = &mut self.leader else { return };
        match (report, &mut leader.divergence) {
            (Report::Panics(panics), Some(divergence)) => divergence.hear(from, panics),
            (Report::MachineDigest(digest), _) => leader.digests.on_digest(from, digest, view),
            (report, _) => leader.submitter.on_report(from, &report, view),
        }
    }

    /// Answers a status request that is about the actor or about a single service.
    pub(super) fn on_status_request(
        &mut self,
        from: Id,
        request: StatusRequest,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if let StatusRequest::MachineDigest(at) = request {
            // A digest of the state machine is costly, so clients must not ask for one.
            match (Party::of(from), &mut self.leader) {
                (Party::Leader(_), Some(leader)) => leader.digests.on_request(at, view, out),
                (party, _) => out.reject(party, &request),
            }
            return;
        }
        let of_service = self.leader.as_mut().and_then(|leader| match request {
            StatusRequest::Panics => leader.divergence.as_ref()?.report(view),
            StatusRequest::Clocks(question) => leader.submitter.answer(from, question, view, out),
            StatusRequest::Log(first) => leader.snapshots.page_of_history(first, view),
            StatusRequest::Digest(at) => leader.snapshots.digest(at, view),
            _ => None,
        });
        if let Some(report) = of_service.or_else(|| Report::of(request, view.state)) {
            out.send(from, Parcel::Report(report));
        }
    }

    /// Returns the messages that a reference stands for; none if this member lacks the commands that were left out.
    pub(super) fn restore(
        &mut self,
        from: Party,
        reference: Reference,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Vec<Message> {
        self.replication.restore(from, reference, view, out)
    }

    /// Shows the services a message before the actor gets it. Returns false if the actor's step must not ask for missing
    /// log entries, because an earlier such request is still being answered.
    #[inline]
    pub(super) fn before_message(
        &mut self,
        src: Id,
        message: &mut Message,
        view: View<'_>,
    ) -> bool {
        if let Some(leader) = &mut self.leader {
            leader.snapshots.hear(src, message, view);
        }
        self.replication.hear(src, message, view)
    }

    /// Drops the requests for missing log entries from the outbox. The first `earlier_messages` stay as they are.
    pub(super) fn drop_catch_up_requests(out: &mut Outbox, earlier_messages: usize) {
        Replication::drop_requests(out, earlier_messages);
    }

    /// Counts a new session of a client at this address. Returns false if the address has opened too many lately.
    pub(super) fn may_open_session(&mut self, address: IpAddr, view: View<'_>) -> bool {
        self.leader.as_mut().is_some_and(|leader| leader.clients.may_open(address, view))
    }

    /// Queues those of a client's requests for which the leader has no room now. Either all are reads, or none is.
    pub(super) fn take_in_requests<'a, 'b>(
        &mut self,
        src: Id,
        requests: &'a [CommandRef<'b>],
        quota: Option<&Arc<Quota>>,
        view: View<'_>,
    ) -> Intake<'a, 'b> {
        let Some(leader) = &mut self.leader else {
            return Intake { ready: &[], has_overflowed: false };
        };
        let (ready, waiting) = leader.clients.split(src, requests, view);
        let are_queued = leader.clients.keep(src, waiting, quota, view);
        Intake { ready, has_overflowed: !are_queued }
    }

    /// Refuses the requests that a client's quota forbids, and returns the others.
    #[inline]
    pub(super) fn apply_quota<'a>(
        src: Id,
        requests: &'a [CommandRef<'a>],
        quota: Option<&Quota>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Cow<'a, [CommandRef<'a>]> {
        clients::within_quota(src, requests, quota, view, out)
    }

    /// Submits the current time before a client's writes, if the state machine reads the time.
    pub(super) fn before_writes(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = &mut self.leader {
            leader.submitter.tick_for_machine(view, out);
        }
    }
}

/// Steps and commits, which happen in any phase.
impl Services {
    /// Returns true if the actor must not get this input, because its state machine has diverged from the others.
    #[inline]
    pub(super) fn withholds(&self, input: &Input<'_>, view: View<'_>) -> bool {
        self.divergence().is_some_and(|divergence| divergence.ignores(input, view))
    }

    /// Must be called after each step. If the step has begun a campaign, returns the commands that the candidate must get
    /// before any client's.
    #[inline]
    pub(super) fn after_step(&mut self, view: View<'_>) -> Option<Vec<Command>> {
        let leader = self.leader.as_mut()?;
        leader.digests.after_step(view);
        leader.submitter.on_campaign(view)
    }

    /// Holds back the replies that rest on a state which may have diverged, and serves the reads of the program that
    /// embeds this member.
    pub(super) fn filter_messages(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        let mut soundness = Soundness::default();
        if let Some(divergence) = &mut leader.divergence {
            divergence.poll(view, out);
            soundness = divergence.soundness();
        }
        leader.readers.deliver(soundness, view, out);
    }

    /// Decides when and in which form the messages in the outbox are sent, and how long the election timer runs.
    pub(super) fn route_messages(&mut self, view: View<'_>, out: &mut Outbox) {
        self.campaigns.pace(view, out);
        self.replication.route(view, out);
        if let Some(leader) = &mut self.leader {
            leader.snapshots.route(view, out);
        }
    }
}

/// Status.
impl Services {
    fn divergence(&self) -> Option<&Divergence> {
        self.leader.as_ref()?.divergence.as_ref()
    }

    fn soundness(&self) -> Soundness {
        self.divergence().map(Divergence::soundness).unwrap_or_default()
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.soundness().diverged_at().is_some()
    }

    /// Returns true if all other roles have confirmed this role's journal since it started.
    pub(super) fn is_confirmed_by_all(&self) -> bool {
        self.admission.as_ref().is_none_or(Admission::is_confirmed_by_all)
    }

    /// Returns who must act before the role is admitted: peers, or an operator.
    pub(super) fn waits_for(&self, view: View<'_>) -> Vec<String> {
        if let Some(gossip) = &self.gossip
            && view.me.since.is_none()
        {
            let invitation = gossip.invitation(view);
            return vec![format!("an operator, as its disk is new and needs {invitation}")];
        }
        self.admission.as_ref().map(Admission::waits_for).unwrap_or_default()
    }

    /// Returns the names of the peers that have lost their journals, or run from older copies.
    pub(super) fn refused_peers(&self) -> Vec<String> {
        self.admission.as_ref().map(Admission::refused).unwrap_or_default()
    }

    /// Returns the problems that the services and the application report.
    pub(super) fn findings(&self, view: View<'_>) -> Vec<RoleFinding> {
        let mut findings = self.reporter.findings();
        let degraded =
            |topic, name, words| RoleFinding::new(topic, name, HealthState::Degraded, words);
        if !view.is_admitted && !view.is_spare() {
            let words = format!("waits for {}", self.waits_for(view).join(", "));
            findings.push(degraded(topic::WAITS, "admission", words));
        }
        let Some(leader) = &self.leader else { return findings };
        findings.extend(leader.digests.findings());
        if let Some(trouble) = leader.snapshots.trouble() {
            let words =
                format!("{trouble}. It tries again. See whether its disk is full or failing");
            findings.push(degraded(topic::SNAPSHOTS, "failing", words));
        }
        if let Some(progress) = leader.snapshots.progress() {
            let words = progress.to_string();
            findings.push(RoleFinding::new(
                topic::SNAPSHOTS,
                "under-way",
                HealthState::Healthy,
                words,
            ));
        }
        findings
    }

    /// Returns the bytes of a snapshot that are fetched or restored so far; `None` if no snapshot is under way.
    pub(super) fn transferred(&self) -> Option<u64> {
        Some(self.leader.as_ref()?.snapshots.progress()?.done)
    }

    /// Returns whether the state machine has diverged, and which clocks disagree.
    pub(super) fn concerns(&self, view: View<'_>) -> Concerns {
        let clocks = self.leader.as_ref().map(|leader| leader.submitter.concerns(view));
        Concerns { differs: self.soundness().diverged_at(), clocks: clocks.unwrap_or_default() }
    }
}
