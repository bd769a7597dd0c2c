//! Passes the contents of each received datagram to the Paxos actor, or to the service (such as gossip) that handles
//! them.

use stateright::actor::Id;
use synod_paxos::{CommandRef, Message};

use super::Host;
use super::actor::HostedActor;
use super::clients::Sender;
use super::inbound::{Arrival, Content};
use super::outbox::{Input, Origin};
use super::services::Services;
use super::stop::Stop;
use super::view::View;
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::status::Report;
use crate::storage::journal::Journal;
use crate::storage::snapshots::Transfer;
use crate::wire::Header;
use crate::wire::datagram::Datagram;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::Quota;
use crate::wire::reference::Reference;

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    pub(super) fn receive(&mut self, datagram: &Datagram) -> Result<(), Stop> {
        let view = self.core.view();
        let out = &mut self.outbox;
        let id_of = |address| self.outbound.id(address);
        let Some(arrival) = self.inbound.receive(datagram, id_of, view, out) else { return Ok(()) };
        let Arrival { header, src, is_behind, content } = arrival;
        let from = header.from;
        let origin = Origin { address: datagram.from, channel: header.channel };
        if is_behind {
            self.services.send_membership(origin, view, out);
        }
        if is_of_peer(from, &content, view) {
            self.outbound.on_call(from, datagram.from);
        }
        let client = Sender { id: src, quota: datagram.quota.as_ref(), timeout: header.timeout() };
        match content {
            Content::Requests(requests) => self.on_frame_of_requests(client, datagram, &requests),
            Content::Messages(messages) => self.on_messages(&header, src, datagram, messages),
            Content::References(references) => {
                self.on_references(&header, src, datagram, references);
            }
            Content::StatusRequest(request) => self.on_status_request(src, request),
            Content::Report(Report::SlowDisk) => self.latency.on_header(&header, view),
            Content::Report(report) if !matches!(from, Party::Leader(_)) => {
                out.reject(from, &report)
            }
            Content::Report(report) => self.services.on_report(from, report, view),
            // A leader looks up the file that is asked for. The keep-alive repeats its heartbeats if the disk is slow.
            Content::Transfer(ask @ Transfer::Ask { .. }) if view.leader().is_some() => {
                self.core.keep_alive.begin_work(view.now);
                self.services.on_transfer(&header, src, ask, &self.underway, view, out);
                self.core.keep_alive.end_work();
            }
            Content::Transfer(transfer) => {
                self.services.on_transfer(&header, src, transfer, &self.underway, view, out);
            }
            Content::Gossip(gossip) => self.on_gossip(origin, from, &gossip)?,
            Content::Handshake(handshake) => {
                self.services.on_handshake(datagram.from, &header, &handshake, view, out)?;
            }
            Content::Notice(notice) => self.services.on_notice(&notice),
            Content::Foreign(kind) => self.services.on_foreign_frame(from, kind),
        }
        Ok(())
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
            self.reachability.on_report(from, is_reached, view);
        }
        let out = &mut self.outbox;
        self.services.on_gossip(origin, from, gossip, &self.silence, view, out);
        Ok(())
    }

    /// Records what a message header says about the sender's disk and journal. Returns true if the messages under this
    /// header may be passed to the Paxos actor.
    fn accept_header(&mut self, header: &Header) -> bool {
        let view = self.core.view();
        self.latency.on_header(header, view);
        let is_trusted = self.services.trusts(header, view);
        if !is_trusted || !view.is_admitted {
            return false;
        }
        self.silence.on_answer(header.from);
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

    /// Handles messages that were sent without their commands, because this member already has those commands. Restores
    /// each full message, and then handles it as usual.
    fn on_references(
        &mut self,
        header: &Header,
        src: Id,
        datagram: &Datagram,
        references: Vec<Reference>,
    ) {
        let is_accepted = self.accept_header(header);
        self.underway.on_votes(src);
        for reference in references {
            if !is_accepted {
                self.outbox.reject(header.from, &reference);
                continue;
            }
            let view = self.core.view();
            for message in self.services.restore(header.from, reference, view, &mut self.outbox) {
                self.on_message(header, src, datagram, message);
            }
        }
    }

    fn on_message(&mut self, header: &Header, src: Id, datagram: &Datagram, message: Message) {
        let from = Party::of(src);
        let view = self.core.view();
        if from == Party::Client && self.services.serves_clients() {
            match &message {
                Message::Request(request) if !request.view().is_reserved() => {
                    let quota = datagram.quota.as_ref();
                    let client = Sender { id: src, quota, timeout: header.timeout() };
                    self.on_requests(client, &[request.view()]);
                    return;
                }
                Message::Open { .. } => {
                    if !self.services.may_open_session(datagram.from.ip(), view) {
                        self.outbox.tally.beyond_share += 1;
                        return;
                    }
                }
                _ => {
                    self.outbox.reject(from, &message);
                    return;
                }
            }
        } else if !self.core.admits(src, &message) {
            self.outbox.reject(from, &message);
            return;
        } else if self.underway.is_too_early(src, &message) {
            return;
        }
        if let Some(message) = self.services.intercept(src, message, view) {
            self.step_message(src, message);
        }
    }

    pub(super) fn step_message(&mut self, src: Id, mut message: Message) {
        let may_ask_to_catch_up = self.services.before_message(src, &mut message, self.core.view());
        let earlier_messages = self.outbox.messages.len();
        self.step(Input::Message(src, message));
        if !may_ask_to_catch_up {
            Services::drop_catch_up_requests(&mut self.outbox, earlier_messages);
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
        self.wide_clients.on_frame(src, datagram.bytes.len(), requests.len());
        self.on_requests(client, requests);
    }

    /// Gives the leader as many of a client's requests as the leader can take now, and queues the rest.
    fn on_requests(&mut self, client: Sender<'_>, requests: &[CommandRef<'_>]) {
        // Reads and writes have separate queues.
        for same_kind in requests.chunk_by(|one, next| one.id.is_read() == next.id.is_read()) {
            let view = self.core.view();
            let intake = self.services.take_in_requests(client, same_kind, view, &mut self.outbox);
            if intake.has_overflowed {
                self.inbound.exhaust(client.id, &mut self.outbox);
            }
            self.step_requests(client.id, intake.ready, client.quota.map(AsRef::as_ref));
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
        let allowed = Services::apply_quota(src, requests, quota, view, &mut self.outbox);
        if allowed.is_empty() {
            return;
        }
        if !are_reads {
            self.services.before_writes(view, &mut self.outbox);
            self.step_submitted();
        }
        self.step(Input::Requests(src, &allowed));
    }
}

/// Returns true if a frame has come from the role of this cluster that its header names.
fn is_of_peer(from: Party, content: &Content<'_>, view: View<'_>) -> bool {
    match content {
        _ if from == Party::Client => false,
        Content::Foreign(_) | Content::Notice(_) => false,
        // A role that waits to be added only guesses its place.
        Content::Gossip(gossip) => {
            view.membership().role(&gossip.role, gossip.disk).is_some_and(|role| role.party == from)
        }
        _ => view.has_role(from),
    }
}
