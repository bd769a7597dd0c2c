//! Routes the events of the host's event loop to the services of a role.
//!
//! A **role** is the leader or the acceptor of a member. Unlike in Raft, a **leader** need not be elected: it is a follower,
//! a candidate, or the elected **primary**.
//!
//! A **service** is a job that a member needs beside the protocol, such as writing snapshots or queueing the requests
//! of clients. It owns its state, reads a [`View`] of the role, and writes to the [`Outbox`].
//!
//! **Architecture invariant: a service knows neither the host, nor the network, nor another service.** If one service
//! needs a value from another, this file passes the value on.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::task::Waker;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Command, CommandRef, Invariants, Message, Timer};

use super::clients::{self, Sender, WaitingRequest};
use super::liveness::campaigns::Campaigns;
use super::liveness::late_heartbeats::LateHeartbeats;
use super::liveness::silence::Silence;
use super::machine::divergence::Divergence;
use super::membership::admission::Admission;
use super::membership::gossip::Gossip;
use super::membership::handshake::Handshake;
use super::outbox::{Input, Origin, Outbox, Parcel};
use super::prepared::{LeaderServices, PreparedServices};
use super::replication::Replication;
use super::stop::Stop;
use super::telemetry::reporter::Reporter;
use super::underway::Underway;
use super::view::{Soundness, View};
use crate::env::bell::Bell;
use crate::env::earlier;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::status::{Concerns, HealthState, Report, RoleFinding, StatusRequest, topic};
use crate::storage::snapshots::Transfer;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::Quota;
use crate::wire::me::Me;
use crate::wire::notice::Notice;
use crate::wire::reference::Reference;
use crate::wire::{Header, Kind};

/// The jobs that a leader or an acceptor runs beside Paxos. [`PreparedServices`] says when an optional one is `None`.
#[derive(Debug)]
pub(super) struct Services {
    admission: Option<Admission>,
    gossip: Option<Gossip>,
    replication: Replication,
    campaigns: Campaigns,
    late_heartbeats: LateHeartbeats,
    leader: Option<LeaderServices>,
    bell: Bell,
    reporter: Reporter,
    /// A random id that changes at each restart of the role; 0 for a role without a data directory.
    incarnation: u32,
}

/// What became of a client's requests in [`Services::take_in_requests`].
pub(super) struct Intake<'a, 'b> {
    /// The requests that the leader can take now, without queueing.
    pub(super) ready: &'a [CommandRef<'b>],
    /// True if requests were dropped, because the client has used up its share of the queue.
    pub(super) has_overflowed: bool,
}

/// Starting and stopping the services, and changes of membership.
impl Services {
    pub(super) fn new(prepared: PreparedServices, heartbeat_interval: Option<Duration>) -> Self {
        let PreparedServices { admission, gossip, replication, leader, bell, reporter, .. } =
            prepared;
        let campaigns = Campaigns::new(heartbeat_interval);
        let incarnation = admission.as_ref().map_or(0, Admission::incarnation);
        Services {
            admission,
            gossip,
            replication,
            campaigns,
            late_heartbeats: LateHeartbeats::default(),
            leader,
            bell,
            reporter,
            incarnation,
        }
    }

    /// Sets the waker by which other threads wake the host's event loop when they want to read the state machine.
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

    /// Returns the membership that was saved on disk, or else the initial one; `None` without a data directory.
    pub(super) fn saved_membership(&mut self, view: View<'_>) -> Option<Membership> {
        Some(self.gossip.as_mut()?.recall(view))
    }

    /// Returns the membership that the Paxos actor has learned from the log, if the host still uses an older one.
    pub(super) fn membership_of_actor(view: View<'_>) -> Option<Membership> {
        Gossip::news_of_actor(view)
    }

    /// Switches to a new membership, and returns this role's identity in it; `None` if the membership is fixed.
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

    /// Drops the services' state about removed members, which would otherwise pile up.
    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        let Some(leader) = &mut self.leader else { return };
        leader.submitter.forget_former_members(view);
        leader.snapshots.forget_former_members(view);
        leader.answers.forget_former_members(view);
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

/// The phases of one iteration of the host's event loop, in order. Receiving has its own `impl` block below.
impl Services {
    /// Returns when the host must next wake up for a service, even if no datagram arrives.
    pub(super) fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let admission = self.admission.as_ref().and_then(|admission| admission.deadline(view));
        let mut deadline = earlier(admission, self.gossip.as_ref().map(Gossip::deadline));
        if let Some(leader) = &self.leader {
            deadline = earlier(deadline, self.divergence().and_then(Divergence::deadline));
            deadline = earlier(deadline, leader.clients.deadline(view));
            deadline = earlier(deadline, leader.readers.deadline(view));
            deadline = earlier(deadline, leader.snapshots.deadline(view.now));
            deadline = earlier(deadline, leader.answers.deadline(view.now));
            deadline = earlier(deadline, self.replication.deadline());
        }
        deadline
    }

    /// Submits the commands that must precede the next client requests in the log, such as the expiry of keys.
    pub(super) fn begin_turn(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        leader.clients.begin_turn(view);
        leader.submitter.keep_time(view, out);
        if let Some(divergence) = &leader.divergence {
            divergence.resign(view, out);
        }
        leader.submitter.submit_due(leader.clients.window_bytes(), view, out);
    }

    /// Removes and returns the queued client requests that the leader can take now.
    pub(super) fn release_requests(
        &mut self,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Vec<(Id, WaitingRequest)> {
        match &mut self.leader {
            Some(leader) => leader.clients.release(view, out),
            None => Vec::new(),
        }
    }

    /// Submits the requests that come from no client: reads by the application that embeds this member, and the
    /// primary's own commands.
    pub(super) fn submit_own_requests(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        leader.readers.poll(view, out);
        leader.submitter.poll(leader.clients.window_bytes(), view, out);
    }

    /// Delays the primary's next proposal while the acceptors are busy, so that one disk sync covers more commands.
    pub(super) fn pace_proposals(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = &mut self.leader {
            leader.clients.pace(view, out);
        }
    }

    /// Asks the peers, when due, to confirm that this role's journal is up to date. Returns true once enough of them have,
    /// so that the role is admitted to the protocol. `entry_count` is the length of the journal.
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

    /// Returns a message with log entries that `intercept` has held back, if this leader can take the entries now.
    pub(super) fn release_page(&mut self, view: View<'_>) -> Option<(Id, Message)> {
        self.leader.as_mut()?.early_pages.release(view)
    }

    /// Makes the leader send each lagging peer its next batch of log entries before the peer asks for it, if the link to
    /// that peer has room.
    pub(super) fn send_ahead(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        while let Some((to, asked)) = leader.answers.next_request(view.now) {
            out.submit(Input::Timer(Timer::SendAhead { to, from: asked.start, until: asked.end }));
            leader.snapshots.on_asked(Party::Leader(to), asked);
        }
    }

    /// Continues to write and to fetch snapshots. If this call queues an input for the Paxos actor, the host must
    /// deliver the input and then call again.
    pub(super) fn poll_snapshots(
        &mut self,
        has_bad_links: bool,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<(), Stop> {
        let soundness = self.soundness();
        let Some(leader) = &mut self.leader else { return Ok(()) };
        leader.handover.poll(has_bad_links, || leader.snapshots.trouble().is_some(), view, out);
        leader.snapshots.poll(soundness, view, out)
    }

    /// Returns true if others wait for pieces of a snapshot file.
    pub(super) fn owes_pieces(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.snapshots.snapshotter.owes_pieces())
    }

    pub(super) fn send_pieces(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = &mut self.leader {
            leader.snapshots.send_pieces(view, out);
        }
    }

    /// Sends the periodic messages that are due: requests for hashes of the peers' state machines, a slow follower's report
    /// of its backlog (the committed commands that it has not applied yet), and gossip about the membership.
    pub(super) fn poll_peers(&mut self, view: View<'_>, out: &mut Outbox) {
        let soundness = self.soundness();
        if let Some(leader) = &mut self.leader {
            leader.clients.end_turn(view, out);
            leader.digests.poll(soundness, view, out);
            leader.backlog.poll(view, out);
            leader.clients.hold_back(leader.backlog.limit(view));
        }
        if let Some(gossip) = &mut self.gossip {
            gossip.poll(view, out);
        }
    }

    /// Checks the invariants of each service. [`Host::invariants`](super::Host::invariants) explains `began`.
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
        leader.answers.invariants()?;
        leader.early_pages.invariants(view)?;
        leader.readers.invariants(self.soundness(), began, view)?;
        leader.digests.invariants(view)?;
        leader.backlog.invariants(began, view)?;
        if let Some(divergence) = &leader.divergence {
            divergence.invariants(view)?;
        }
        Ok(())
    }
}

/// The handlers for received messages.
impl Services {
    /// Returns false if the sender of `header` has lost its journal, or runs from an older copy of the journal.
    pub(super) fn trusts(&mut self, header: &Header, view: View<'_>) -> bool {
        self.admission.as_mut().is_none_or(|admission| admission.trusts(header, view))
    }

    /// Sends the current membership to a client whose own copy is out of date.
    pub(super) fn send_membership(&self, client: Origin, view: View<'_>, out: &mut Outbox) {
        if let Some(gossip) = &self.gossip {
            gossip.update_client(client, view, out);
        }
    }

    pub(super) fn on_gossip(
        &mut self,
        origin: Origin,
        from: Party,
        message: &GossipMessage,
        silence: &Silence,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if let Some(gossip) = &mut self.gossip {
            gossip.hear(origin, from, message, || silence.silent(view.now), view, out);
        }
    }

    pub(super) fn on_handshake(
        &mut self,
        source: SocketAddr,
        header: &Header,
        handshake: &Handshake,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<(), Stop> {
        match &mut self.admission {
            Some(admission) => admission.on_handshake(source, header, handshake, view, out)?,
            None => out.reject(header.from, handshake),
        }
        Ok(())
    }

    pub(super) fn on_notice(&mut self, notice: &Notice) {
        if let Some(admission) = &mut self.admission {
            admission.on_notice(notice);
        }
    }

    /// Handles a message that comes from another cluster, or is addressed to another leader or acceptor.
    pub(super) fn on_foreign_frame(&mut self, from: Party, kind: Kind) {
        if kind == Kind::Handshake
            && let Some(admission) = &mut self.admission
        {
            admission.on_foreign(from);
        }
    }

    /// Handles a request for a chunk of a snapshot, or the answer to such a request.
    pub(super) fn on_transfer(
        &mut self,
        header: &Header,
        src: Id,
        transfer: Transfer,
        underway: &Underway,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if !self.trusts(header, view) {
            out.reject(header.from, &Kind::Transfer);
            return;
        }
        let soundness = self.soundness();
        if let Some(leader) = &mut self.leader {
            leader.snapshots.on_transfer(src, transfer, soundness, underway, view, out);
        }
    }

    pub(super) fn on_report(&mut self, from: Party, report: Report, view: View<'_>) {
        // Ignore senders outside the membership. One report is kept for each sender, so their number needs a bound.
        if !view.has_role(from) {
            return;
        }
        let Some(leader) = &mut self.leader else { return };
        match (report, &mut leader.divergence) {
            (Report::Panics(panics), Some(divergence)) => divergence.hear(from, panics),
            (Report::MachineDigest(digest), _) => leader.digests.on_digest(from, digest, view),
            (Report::Backlog(report), divergence) => {
                leader.backlog.on_report(from, report, view);
                if let Some(divergence) = divergence {
                    divergence.on_backlog(from, report, view);
                }
            }
            (report, _) => leader.submitter.on_report(from, &report, view),
        }
    }

    /// Answers a status request that the Paxos actor's state or a single service can answer alone.
    pub(super) fn on_status_request(
        &mut self,
        from: Id,
        request: StatusRequest,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if let StatusRequest::MachineDigest(at) = request {
            let soundness = self.soundness();
            // Hashing the state machine is costly, so only other leaders may ask for a digest.
            match (Party::of(from), &mut self.leader) {
                (Party::Leader(_), Some(leader)) => {
                    leader.digests.on_request(at, soundness, view, out)
                }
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

    /// Restores the full messages from `reference`, a message that was sent without its commands. Returns no messages
    /// if this member lacks those commands.
    pub(super) fn restore(
        &mut self,
        from: Party,
        reference: Reference,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Vec<Message> {
        self.replication.restore(from, reference, view, out)
    }

    /// Filters a received message, and returns it if the Paxos actor should handle it now. Returns `None` in two cases:
    ///
    /// - A lagging peer asks for log entries that were already sent to it. The request is dropped.
    /// - The message has log entries that this leader cannot take yet. It is held back until `release_page` returns it.
    #[inline]
    pub(super) fn intercept(
        &mut self,
        src: Id,
        message: Message,
        view: View<'_>,
    ) -> Option<Message> {
        let Some(leader) = &mut self.leader else { return Some(message) };
        if leader.answers.is_answered(src, &message, view.now) {
            return None;
        }
        leader.early_pages.hold(src, message, view)
    }

    /// Shows the services a message before the Paxos actor handles it. Returns false if the actor must not react by
    /// asking for missing log entries, because the answer to its previous request is still arriving.
    #[inline]
    pub(super) fn before_message(
        &mut self,
        src: Id,
        message: &mut Message,
        view: View<'_>,
    ) -> bool {
        if let Some(leader) = &mut self.leader {
            leader.snapshots.hear(src, message, view);
            leader.relays.hear(src, message, view);
        }
        self.replication.hear(src, message, view)
    }

    /// Drops the requests for missing log entries from the outbox, but leaves its first `earlier_messages` messages alone.
    pub(super) fn drop_catch_up_requests(out: &mut Outbox, earlier_messages: usize) {
        Replication::drop_requests(out, earlier_messages);
    }

    /// Counts a new client session from `address`. Returns false if that address has opened too many sessions lately.
    pub(super) fn may_open_session(&mut self, address: IpAddr, view: View<'_>) -> bool {
        self.leader.as_mut().is_some_and(|leader| leader.clients.may_open(address, view))
    }

    /// Returns those of a client's requests that the leader can take now, and queues or refuses the rest. `requests`
    /// must be all reads or all writes.
    pub(super) fn take_in_requests<'a, 'b>(
        &mut self,
        sender: Sender<'_>,
        requests: &'a [CommandRef<'b>],
        view: View<'_>,
        out: &mut Outbox,
    ) -> Intake<'a, 'b> {
        let Some(leader) = &mut self.leader else {
            return Intake { ready: &[], has_overflowed: false };
        };
        leader.clients.confirm_pending(sender, requests, view, out);
        let (ready, waiting) = leader.clients.split(sender, requests, view);
        let are_queued = leader.clients.keep(sender, waiting, view, out);
        Intake { ready, has_overflowed: !are_queued }
    }

    /// Refuses the requests that the client's storage quota forbids, and returns the rest.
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

    /// Proposes the current time as a command ahead of a client's writes, if the state machine uses the time.
    pub(super) fn before_writes(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = &mut self.leader {
            leader.submitter.tick_for_machine(view, out);
        }
    }
}

/// Hooks that run around each input to the Paxos actor, and before messages are sent.
impl Services {
    /// Returns true if the Paxos actor must not get this input. A leader that is too far behind to serve soon ignores a
    /// request to take over. A leader whose state machine has diverged from its peers' ignores whatever could make it
    /// primary, and also new log entries once its log is full.
    #[inline]
    pub(super) fn withholds(&self, input: &Input<'_>, view: View<'_>) -> bool {
        let Some(leader) = &self.leader else { return false };
        let is_handover = |message: &Message| matches!(message.parts().1, Message::Handover { .. });
        if matches!(input, Input::Message(_, message) if is_handover(message))
            && leader.backlog.is_far_behind(view)
        {
            return true;
        }
        leader.divergence.as_ref().is_some_and(|divergence| divergence.ignores(input, view))
    }

    /// Must be called after the Paxos actor has handled an input. If the leader has just become a candidate, returns
    /// the commands that it must propose ahead of any client's command.
    #[inline]
    pub(super) fn after_step(&mut self, view: View<'_>) -> Option<Vec<Command>> {
        let leader = self.leader.as_mut()?;
        leader.digests.after_step(view);
        leader.submitter.on_campaign(view)
    }

    /// Holds back replies to clients while this state machine may have diverged from its peers'. Also serves the reads
    /// of the application that embeds this member.
    pub(super) fn filter_messages(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = &mut self.leader else { return };
        let mut soundness = Soundness::default();
        if let Some(divergence) = &mut leader.divergence {
            if let Some(verdict) = leader.digests.take_verdict() {
                divergence.on_verdict(verdict, out);
            }
            divergence.poll(view, out);
            soundness = divergence.soundness();
        }
        leader.readers.deliver(soundness, leader.submitter.time(view), view, out);
    }

    /// Decides when and in which form the queued messages are sent. Also adjusts the election timeout.
    pub(super) fn route_messages(&mut self, underway: &Underway, view: View<'_>, out: &mut Outbox) {
        let is_far_behind =
            || self.leader.as_ref().is_some_and(|leader| leader.backlog.is_far_behind(view));
        self.campaigns.pace(is_far_behind, view, out);
        self.late_heartbeats.route(view, out);
        self.replication.route(underway, view, out);
        if let Some(leader) = &mut self.leader {
            leader.snapshots.route(view, out);
            leader.answers.on_sending(&out.messages);
            leader.relays.route(view, out);
        }
    }
}

/// Queries for the status and the health of the role.
impl Services {
    fn divergence(&self) -> Option<&Divergence> {
        self.leader.as_ref()?.divergence.as_ref()
    }

    fn soundness(&self) -> Soundness {
        self.divergence().map(Divergence::soundness).unwrap_or_default()
    }

    /// Returns true if this leader applies commands so slowly that it reports its backlog to the primary.
    pub(super) fn is_slow(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.backlog.is_slow())
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.soundness().differs()
    }

    /// Returns true if, since this role started, all peers have confirmed that its journal is up to date.
    pub(super) fn is_confirmed_by_all(&self) -> bool {
        self.admission.as_ref().is_none_or(Admission::is_confirmed_by_all)
    }

    /// Returns whom this role is waiting for before it may take part in Paxos: peers, or an operator.
    pub(super) fn waits_for(&self, view: View<'_>) -> Vec<String> {
        if let Some(gossip) = &self.gossip
            && view.me.since.is_none()
        {
            let invitation = gossip.invitation(view);
            return vec![format!("an operator, as its disk is new and needs {invitation}")];
        }
        self.admission.as_ref().map(Admission::waits_for).unwrap_or_default()
    }

    /// Returns the names of the peers that have lost their journals, or run from older copies of them.
    pub(super) fn refused_peers(&self) -> Vec<String> {
        self.admission.as_ref().map(Admission::refused).unwrap_or_default()
    }

    /// Returns the health problems that the services and the embedding application report.
    pub(super) fn findings(&self, view: View<'_>) -> Vec<RoleFinding> {
        let mut findings = self.reporter.findings();
        let degraded =
            |topic, name, words| RoleFinding::new(topic, name, HealthState::Degraded, words);
        if !view.is_admitted && !view.is_spare() {
            let words = format!("waits for {}", self.waits_for(view).join(", "));
            findings.push(degraded(topic::WAITS, "admission", words));
        }
        let Some(leader) = &self.leader else { return findings };
        findings.extend(leader.digests.findings(self.soundness()));
        findings.extend(leader.backlog.finding(view));
        findings.extend(leader.divergence.as_ref().and_then(|it| it.finding(view)));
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

    /// Returns how many bytes of a snapshot have been fetched or restored so far; `None` if neither is in progress.
    pub(super) fn transferred(&self) -> Option<u64> {
        Some(self.leader.as_ref()?.snapshots.progress()?.done)
    }

    /// Returns whether this state machine has diverged from its peers', and which members' clocks disagree.
    pub(super) fn concerns(&self, view: View<'_>) -> Concerns {
        let clocks = self.leader.as_ref().map(|leader| leader.submitter.concerns(view));
        Concerns { differs: self.soundness().diverged_at(), clocks: clocks.unwrap_or_default() }
    }
}
