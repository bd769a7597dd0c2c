//! Passes the contents of each received datagram to the Paxos actor, or to the service (such as gossip) that handles
//! them.

use stateright::actor::Id;
use synod_paxos::payload::Payload;
use synod_paxos::{CommandRef, Message};

use super::Host;
use super::actor::HostedActor;
use super::clients::{Sender, within_quota};
use super::events::Heard;
use super::inbound::{Arrival, Content};
use super::outbox::{Input, Origin};
use super::stop::Stop;
use super::view::View;
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::status::Report;
use crate::storage::journal::Journal;
use crate::storage::snapshots::Transfer;
use crate::wire::datagram::Datagram;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::Quota;
use crate::wire::log::LogMessage;
use crate::wire::{Header, Kind};

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    pub(super) fn receive(&mut self, datagram: &Datagram) -> Result<(), Stop> {
        let view = self.core.view();
        let out = &mut self.outbox;
        let id_of = |address| self.outbound.id(address);
        let Some(arrival) = self.inbound.receive(datagram, id_of, view, out) else { return Ok(()) };
        let Arrival { header, src, is_behind, content } = arrival;
        let from = header.from;
        let origin = Origin { address: datagram.from, channel: header.channel };
        if is_behind && let Some(gossip) = &self.membership.gossip {
            gossip.update_client(origin, view, out);
        }
        if is_of_peer(from, &content, view) {
            self.outbound.on_call(from, datagram.from);
        }
        let client = Sender { id: src, quota: datagram.quota.as_ref(), timeout: header.timeout() };
        match (content, &mut self.membership.admission) {
            (Content::Requests(requests), _) => {
                self.on_frame_of_requests(client, datagram, &requests);
            }
            (Content::Messages(messages), _) => self.on_messages(&header, src, datagram, messages),
            (Content::Log(messages), _) => self.on_log_messages(&header, src, datagram, messages),
            (Content::StatusRequest(request), _) => self.on_status_request(src, request),
            (Content::Report(report), _) => self.on_report(&header, report),
            (Content::Transfer(transfer), _) => self.on_transfer(&header, src, transfer),
            (Content::Gossip(gossip), _) => self.on_gossip(origin, from, &gossip)?,
            (Content::Introduction(asker), _) => {
                self.membership.introduce(origin, &asker, view, out)
            }
            (Content::Handshake(handshake), Some(admission)) => {
                admission.on_handshake(datagram.from, &header, &handshake, view, out)?;
            }
            (Content::Handshake(handshake), None) => out.reject(from, &handshake),
            (Content::Notice(notice), Some(admission)) => admission.on_notice(&notice),
            (Content::Foreign(Kind::Handshake), Some(admission)) => admission.on_foreign(from),
            (Content::Notice(_) | Content::Foreign(_), _) => {}
        }
        Ok(())
    }

    fn on_report(&mut self, header: &Header, report: Report) {
        let view = self.core.view();
        match (report, header.from, self.role.leader_mut()) {
            (Report::SlowDisk, ..) => self.liveness.disks.on_header(header, view),
            (report, Party::Leader(_), Some(leader)) => leader.on_report(header.from, report, view),
            (_, Party::Leader(_), None) => {}
            (report, from, _) => self.outbox.reject(from, &report),
        }
    }

    fn on_transfer(&mut self, header: &Header, src: Id, transfer: Transfer) {
        let view = self.core.view();
        if !self.membership.trusts(header, view) {
            self.outbox.reject(header.from, &Kind::Transfer);
        } else if let Some(leader) = self.role.leader_mut() {
            leader.on_transfer(src, transfer, view, &mut self.outbox);
        }
    }

    fn on_gossip(
        &mut self,
        origin: Origin,
        from: Party,
        gossip: &GossipMessage,
    ) -> Result<(), Stop> {
        if from != Party::Client {
            self.adopt(gossip.news(self.core.me.membership()))?;
        }
        let view = self.core.view();
        if let Some(is_reached) = gossip.is_at_address {
            self.liveness.reachability.on_report(from, is_reached, view);
        }
        if let Some(own) = &mut self.membership.gossip {
            let silent = || self.liveness.silence.silent(view.now);
            own.hear(origin, from, gossip, silent, view, &mut self.outbox);
        }
        Ok(())
    }

    /// Records what a message header says about the sender's disk and journal. Returns true if the messages under this
    /// header may be passed to the Paxos actor.
    fn accept_header(&mut self, header: &Header) -> bool {
        let view = self.core.view();
        self.liveness.disks.on_header(header, view);
        let is_trusted = self.membership.trusts(header, view);
        if !is_trusted || !view.is_admitted {
            return false;
        }
        self.liveness.silence.on_answer(header.from);
        true
    }

    fn on_messages(
        &mut self,
        header: &Header,
        src: Id,
        datagram: &Datagram,
        messages: Vec<Message>,
    ) {
        let is_accepted = self.accept_header(header);
        for message in messages {
            if is_accepted {
                self.on_message(header, src, datagram, message);
            } else {
                self.outbox.reject(header.from, &message);
            }
        }
    }

    fn on_log_messages(
        &mut self,
        header: &Header,
        src: Id,
        datagram: &Datagram,
        messages: Vec<LogMessage>,
    ) {
        let is_accepted = self.accept_header(header);
        for message in messages {
            if !is_accepted {
                self.outbox.reject(header.from, &message);
                continue;
            }
            for message in self.peers.receive(src, message, self.core.view()) {
                self.on_message(header, src, datagram, message);
            }
        }
    }

    fn on_message(&mut self, header: &Header, src: Id, datagram: &Datagram, mut message: Message) {
        let from = Party::of(src);
        let view = self.core.view();
        match (self.role.leader_mut(), &message) {
            (Some(_), Message::Request(request))
                if from == Party::Client && !request.view().is_reserved() =>
            {
                let quota = datagram.quota.as_ref();
                let client = Sender { id: src, quota, timeout: header.timeout() };
                return self.on_requests(client, &[request.view()]);
            }
            (Some(leader), Message::Open { .. }) if from == Party::Client => {
                if !leader.clients.may_open(datagram.from.ip(), view) {
                    self.outbox.tally.beyond_share += 1;
                    return;
                }
            }
            (Some(_), _) if from == Party::Client => return self.outbox.reject(from, &message),
            _ if !self.core.admits(src, &message) => return self.outbox.reject(from, &message),
            (Some(leader), _) => leader.relays.hear(src, &message, view),
            (None, _) => {}
        }
        // A peer repeats such a request at each heartbeat, and only then.
        if Heard::of(&message) == Heard::CatchUp {
            self.liveness.quiet.interrupt(view.now);
        }
        if self.peers.hear(src, &mut message, view) {
            self.step(Input::Message(src, message));
        }
    }

    fn on_frame_of_requests(
        &mut self,
        client: Sender<'_>,
        datagram: &Datagram,
        requests: &[CommandRef<'_>],
    ) {
        let src = client.id;
        if !self.core.view().is_admitted {
            for request in requests {
                self.outbox.reject(Party::of(src), &request.id);
            }
            return;
        }
        self.outbound.wide_clients.on_frame(src, datagram.bytes.len(), requests.len());
        self.on_requests(client, requests);
    }

    /// Gives the leader as many of a client's requests as the leader can take now, and queues the rest.
    fn on_requests(&mut self, client: Sender<'_>, requests: &[CommandRef<'_>]) {
        // Reads and writes have separate queues.
        for same_kind in requests.chunk_by(|one, next| one.id.is_read() == next.id.is_read()) {
            let view = self.core.view();
            let out = &mut self.outbox;
            let Some(leader) = self.role.leader_mut() else { return };
            leader.clients.confirm_pending(client, same_kind, view, out);
            let (ready, waiting) = leader.clients.split(client, same_kind, view);
            if !leader.clients.keep(client, waiting, view, out) {
                self.inbound.exhaust(client.id, out);
            }
            self.step_requests(client.id, ready, client.quota.map(AsRef::as_ref));
        }
    }

    /// Gives the leader those requests that the client's storage quota allows. `requests` must be all reads or all
    /// writes.
    pub(super) fn step_requests(
        &mut self,
        src: Id,
        requests: &[CommandRef<'_>],
        quota: Option<&Quota>,
    ) {
        let Some(first) = requests.first() else { return };
        let are_reads = first.id.is_read();
        let view = self.core.view();
        // A local read is one that even a follower answers from its own replica. A follower has capacity only for the
        // local reads of its own member, so reject those of clients. The exception is the empty read with which a client
        // looks for the primary (the elected leader). Only the primary may answer that read.
        if are_reads && requests.iter().any(CommandRef::is_local_read) {
            if !matches!(requests, [probe] if probe.asks_only_index()) {
                self.outbox.reject(Party::Client, &first.id);
                return;
            }
            if !view.is_primary() {
                return;
            }
        }
        // Only stored logs have pieces. The state machine would get their command without having accepted it.
        if !are_reads && requests.iter().any(|it| Payload::decode(it.payload).command().is_none()) {
            self.outbox.reject(Party::Client, &first.id);
            return;
        }
        let mut allowed = within_quota(src, requests, quota, view, &mut self.outbox);
        if allowed.is_empty() {
            return;
        }
        let Some(leader) = self.role.leader_mut() else { return };
        if !are_reads {
            leader.submitter.tick_for_machine(view, &mut self.outbox);
            self.step_submitted();
        } else if let Some(millis) = leader.submitter.read_time(view) {
            allowed = allowed.iter().map(|read| read.read_at(millis)).collect();
        }
        self.step(Input::Requests(src, &allowed));
    }
}

/// Returns true if a frame has come from the role of this cluster that its header names.
fn is_of_peer(from: Party, content: &Content<'_>, view: View<'_>) -> bool {
    match content {
        _ if from == Party::Client => false,
        Content::Foreign(_) | Content::Notice(_) | Content::Introduction(_) => false,
        // A role that waits to be added only guesses its place.
        Content::Gossip(gossip) => {
            view.membership().role(&gossip.role, gossip.disk).is_some_and(|role| role.party == from)
        }
        _ => view.has_role(from),
    }
}
