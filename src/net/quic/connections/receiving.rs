//! Routes received packets to their connections, and lets new connections in.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::{ConnectionHandle, DatagramEvent, Incoming, Transmit};

use super::Connections;
use crate::net::quic::acknowledgements::Acknowledge;
use crate::net::quic::config::{MAX_PACKET, MIN_PACKET};
use crate::net::quic::connection::{
    Connection, HANDSHAKE_TIMEOUT, Phase, QUEUED_INTERVAL, refusal,
};
use crate::net::quic::handshakes::{self, Source};
use crate::net::quic::ids::{
    is_initial, is_marked, is_of_earlier_version, is_packet, is_retry, mark_if_reset,
};
use crate::net::quic::knocks::KNOCK;
use crate::net::quic::{Event, Output};
use crate::wire::datagram::Datagram;

impl Connections {
    fn source(&self, from: SocketAddr) -> Source {
        if self.is_member(from) { Source::Member(from) } else { Source::Machine(from.ip()) }
    }

    /// Gives a packet to its connection, and returns that. Returns `None` if there is no such connection.
    pub(super) fn route(
        &mut self,
        (from, to): (SocketAddr, Option<IpAddr>),
        packet: &[u8],
        now: Instant,
        output: &mut dyn Output,
    ) -> Option<ConnectionHandle> {
        if !is_packet(packet) {
            if is_of_earlier_version(packet) {
                output.report(from, Event::EarlierVersion);
            } else if packet != KNOCK {
                output.report(from, Event::Dropped);
            } else if self.knocks.on_knock(from) {
                output.report(from, Event::PathTooSmall);
            }
            return None;
        }
        // A small packet begins no handshake. A few bytes of a huge one would keep all of it in memory.
        let may_begin = is_initial(packet) && packet.len() >= MIN_PACKET;
        if may_begin {
            self.knocks.on_large_packet(from);
        }
        if packet.len() > MAX_PACKET || (may_begin && !self.initials.allows(self.source(from), now))
        {
            output.report(from, Event::Dropped);
            return None;
        }
        self.buffer.clear();
        match self.endpoint.handle(now, from, to, None, packet.into(), &mut self.buffer) {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                let connection = self.connections.get_mut(&handle)?;
                // Connections do not migrate. A peer at a new address dials again.
                if connection.peer() != from {
                    return None;
                }
                connection.quic.handle_event(event);
                connection.on_packet(now);
                if is_retry(packet)
                    && connection.is_dialled()
                    && connection.phase == Phase::Handshake
                {
                    self.on_retry(handle, now);
                }
                return Some(handle);
            }
            Some(DatagramEvent::NewConnection(incoming)) => self.on_incoming(incoming, now, output),
            Some(DatagramEvent::Response(response)) => {
                self.respond(&response, output);
                output.report(from, Event::Dropped);
            }
            None if is_initial(packet) => {}
            None => output.report(from, Event::Dropped),
        }
        None
    }

    /// Sends what the endpoint has written to the buffer.
    fn respond(&mut self, response: &Transmit, output: &mut dyn Output) {
        mark_if_reset(&mut self.buffer);
        output.transmit(response.destination, response.src_ip, &self.buffer, response.size);
    }

    fn on_incoming(&mut self, incoming: Incoming, now: Instant, output: &mut dyn Output) {
        // This is a late packet of a connection that is gone. The id's tag would not show that after a change of keys.
        if is_marked(incoming.orig_dst_cid()) {
            return self.endpoint.ignore(incoming);
        }
        let from = incoming.remote_address();
        let unwanted = if !incoming.remote_address_validated()
            && self.handshakes.needs_validation(self.accepted.unfinished())
        {
            match self.endpoint.retry(incoming, &mut self.buffer) {
                Ok(retry) => return self.respond(&retry, output),
                Err(error) => Some(error.into_incoming()),
            }
        } else {
            self.handshakes.push(handshakes::Waiting { incoming, since: now }, self.source(from))
        };
        if let Some(incoming) = unwanted {
            self.endpoint.ignore(incoming);
            output.report(from, Event::Dropped);
        }
    }

    /// Begins the next handshake whose other side still waits for it.
    pub(super) fn accept_next(&mut self, now: Instant, output: &mut dyn Output) {
        let incoming = loop {
            match self.handshakes.pop() {
                Some(next) if now < next.since + HANDSHAKE_TIMEOUT => break next.incoming,
                Some(late) => self.endpoint.ignore(late.incoming),
                None => return,
            }
        };
        let from = incoming.remote_address();
        let rank = *incoming.orig_dst_cid();
        let is_one_of_many = incoming.remote_address_validated();
        let server = match self.identities.server_config_for(from) {
            Ok(crypto) => self.settings.server(Arc::new(crypto), self.transport_to(from)),
            Err(error) => {
                tracing::debug!(%error, %from, "cannot accept a connection");
                self.endpoint.ignore(incoming);
                return output.report(from, Event::Dropped);
            }
        };
        self.buffer.clear();
        match self.endpoint.accept(incoming, now, &mut self.buffer, Some(server)) {
            Ok((handle, quic)) => {
                let has_hello = quic.crypto_session().handshake_data().is_some();
                let mut connection = Connection::new(quic, None, rank, now);
                if is_one_of_many {
                    connection.stay_quiet(now + QUEUED_INTERVAL);
                }
                self.connections.insert(handle, connection);
                // Our first message fits into one packet. With a second, the costly work would not wait for its turn.
                if !has_hello {
                    self.forget(handle);
                    return output.report(from, Event::Dropped);
                }
                if let Some(oldest) = self.accepted.on_begun(handle) {
                    self.forget(oldest);
                }
                self.flush(handle, now, output);
            }
            Err(error) => match (error.response, refusal(&error.cause, false)) {
                (Some(response), Some(refusal)) => {
                    self.respond(&response, output);
                    output.report(from, refusal);
                }
                _ => output.report(from, Event::Dropped),
            },
        }
    }

    /// Appends the frames that packets have completed, if the key of their connection is still valid.
    pub(super) fn on_packets(
        &mut self,
        handle: ConnectionHandle,
        frames: &mut Vec<Datagram>,
        now: Instant,
        output: &mut dyn Output,
    ) {
        let arrived = self.poll(handle, now, output);
        let Some(connection) = self.connections.get(&handle) else { return };
        let from = connection.peer();
        let Some((access, quota)) = self.valid_key(connection).filter(|_| !arrived.is_empty())
        else {
            return self.acknowledge(handle, false, now, output);
        };
        let mut is_of_member = false;
        for bytes in arrived {
            self.note_size(&bytes, now);
            let frame = Datagram { from, bytes, access, quota: quota.clone() };
            is_of_member |= frame.is_of_member();
            frames.push(frame);
        }
        if let Some(connection) = self.connections.get_mut(&handle) {
            connection.is_of_member |= is_of_member;
            if !connection.is_of_member && !connection.is_dialled() {
                connection.forget_pauses(now);
            }
        }
        self.follow_peer(handle, now);
        self.acknowledge(handle, true, now, output);
    }

    /// Acknowledges the packets of a connection, or sees to it that this happens soon.
    fn acknowledge(
        &mut self,
        handle: ConnectionHandle,
        has_new_frames: bool,
        now: Instant,
        output: &mut dyn Output,
    ) {
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        let peer = connection.peer();
        match connection.acknowledge(has_new_frames, self.settings.role.is_none()) {
            _ if self.has_queued(peer) => self.flush(handle, now, output),
            Acknowledge::WithAnswer => self.set_alarm(handle),
            Acknowledge::WithUnread if output.has_unread() => {
                self.gathering.insert(handle);
                self.set_alarm(handle);
            }
            Acknowledge::WithUnread | Acknowledge::AtOnce => self.flush(handle, now, output),
        }
    }

    /// Sends the gathered acknowledgements if the packets that they have waited for were of other connections.
    pub(super) fn end_gathering(
        &mut self,
        touched: &[ConnectionHandle],
        now: Instant,
        output: &mut dyn Output,
    ) {
        let has_just_asked = touched.iter().any(|handle| self.gathering.contains(handle));
        if !self.gathering.is_empty() && !has_just_asked && !output.has_unread() {
            while let Some(handle) = self.gathering.pop_first() {
                self.flush(handle, now, output);
            }
        }
    }

    fn has_queued(&self, peer: SocketAddr) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.queue.bytes() > 0)
    }

    /// Moves to a connection on which the peer sends, if that is better than the current one.
    fn follow_peer(&mut self, handle: ConnectionHandle, now: Instant) {
        let Some(connection) = self.connections.get(&handle) else { return };
        let address = connection.peer();
        let is_better = self.current(address).is_none_or(|(_, current)| {
            let have_crossed = current.is_dialled() != connection.is_dialled();
            (have_crossed && current.rank < connection.rank)
                || current.is_silent(self.silence(), now)
        });
        if is_better
            && connection.phase == Phase::Established
            && let Some(peer) = self.peers.get_mut(&address)
        {
            peer.set_current(Some(handle));
        }
    }
}
