//! Drives a connection from its handshake to its end: its events, its alarm, and its packets.

use std::net::SocketAddr;
use std::time::Instant;

use quinn_proto::{ConnectionHandle, EndpointEvent};

use super::Connections;
use crate::net::quic::connection::{Connection, Phase};
use crate::net::quic::queue::Lane;
use crate::net::quic::{Event, Output};

impl Connections {
    pub(super) fn on_alarm(
        &mut self,
        handle: ConnectionHandle,
        now: Instant,
        output: &mut dyn Output,
    ) {
        let silence = self.silence();
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        if let Some(alarm) = connection.alarm.take() {
            self.alarms.remove(&(alarm, handle));
        }
        // An early alarm must not send the acknowledgement that waits for an answer.
        if connection.deadline().is_some_and(|deadline| now < deadline) {
            return self.set_alarm(handle);
        }
        connection.on_alarm(silence, now);
        let address = connection.peer();
        self.poll(handle, now, output);

        self.drop_replaced(address, now, output);
        if !self.connections.contains_key(&handle) {
            return;
        }

        // The sender repeats nothing that waits here, so no new frame may come that would cause a dial.
        let is_sending = self.current(address).is_some_and(|(_, current)| current.is_sending());
        let mut needs_connection = false;
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.queue.expire(now);
            needs_connection = peer.is_member && (is_sending || peer.queue.bytes() > 0);
        }
        if needs_connection && let Err(error) = self.keep_connected(address, now, output) {
            tracing::debug!(%error, %address, "cannot dial");
        }
        self.flush(handle, now, output);
    }

    /// Drops the silent connections to a peer that has another one. Their frames would count as under way, and so would
    /// not be repeated on the connection that works.
    pub(super) fn drop_replaced(
        &mut self,
        address: SocketAddr,
        now: Instant,
        output: &mut dyn Output,
    ) {
        while let Some(replaced) = self.replaced_and_silent(address, now) {
            self.drop_connection(replaced, "there is a newer connection", now, output);
        }
    }

    fn replaced_and_silent(&self, address: SocketAddr, now: Instant) -> Option<ConnectionHandle> {
        let peer = self.peers.get(&address)?;
        let current = peer.current?;
        let is_silent = |handle| {
            self.connections.get(handle).is_some_and(|it| it.is_silent(self.silence(), now))
        };
        peer.connections.iter().find(|handle| **handle != current && is_silent(handle)).copied()
    }

    /// Handles the events of a connection, and returns the frames that have arrived.
    pub(super) fn poll(
        &mut self,
        handle: ConnectionHandle,
        now: Instant,
        output: &mut dyn Output,
    ) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        let Some(connection) = self.connections.get_mut(&handle) else { return frames };
        let news = connection.poll(&self.identities, &self.arriving_bytes, now, &mut frames);
        let address = connection.peer();
        if let Some(refusal) = news.refusal {
            output.report(address, refusal);
        }
        if connection.phase != Phase::Established {
            self.retire(address, handle);
        } else if news.is_established {
            self.on_established(handle, now, output);
        }
        frames
    }

    fn on_established(&mut self, handle: ConnectionHandle, now: Instant, output: &mut dyn Output) {
        let Some(connection) = self.connections.get(&handle) else { return };
        let address = connection.peer();
        let Some(key) = connection.key.filter(|_| self.valid_key(connection).is_some()) else {
            return self.drop_connection(handle, "the key is not valid", now, output);
        };
        self.initials.on_authenticated(address.ip());
        let mut evicted = None;
        if !connection.is_dialled() {
            self.add_to_peer(address, handle, false, now, output);
            evicted = self.accepted.on_established(handle, (key.id, address.ip()));
        }
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.set_current(Some(handle));
            // A frame that still waits needs no copy, and a copy must not fall behind later frames.
            if let Some(frame) = peer.doubtful.take()
                && peer.queue.bytes() == 0
            {
                peer.queue.push(Lane::Plain, frame);
            }
        }
        // An established connection that still works keeps its streams, and ends once it is idle.
        let is_useless = |other: &Connection| {
            other.phase == Phase::Handshake || other.is_silent(self.silence(), now)
        };
        let others = self.connections_to(address).filter(|(other, _)| *other != handle);
        let useless: Vec<_> =
            others.filter(|(_, other)| is_useless(other)).map(|(other, _)| other).collect();
        for other in useless {
            self.drop_connection(other, "there is a newer connection", now, output);
        }
        output.report(address, Event::Connected);
        if let Some(evicted) = evicted {
            self.drop_connection(evicted, "there are too many connections", now, output);
        }
    }

    /// Gives a connection the frames that wait for it, sends its packets, and sets its alarm.
    pub(super) fn flush(
        &mut self,
        handle: ConnectionHandle,
        now: Instant,
        output: &mut dyn Output,
    ) {
        self.gathering.remove(&handle);
        let Some(connection) = self.connections.get(&handle) else { return };
        if connection.phase == Phase::Established && self.valid_key(connection).is_none() {
            return self.drop_connection(handle, "the key is not valid", now, output);
        }
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        if connection.is_over(now) {
            return self.forget(handle);
        }
        while let Some(event) = connection.quic.poll_endpoint_events() {
            // The endpoint would give the handle to another connection. `forget` tells it.
            if !event.is_drained()
                && let Some(answer) = self.endpoint.handle_event(handle, event)
            {
                connection.quic.handle_event(answer);
            }
        }
        if connection.wants_to_be_wide()
            && (connection.is_dialled() || connection.is_of_member || self.accepted.widen(handle))
        {
            connection.widen();
        }
        if let Some(peer) = self.peers.get_mut(&connection.peer())
            && peer.current == Some(handle)
        {
            peer.queue.expire(now);
            connection.feed(&mut peer.queue, now);
        } else {
            connection.finish_frames();
        }
        connection.transmit(self.settings.max_batch(), &mut self.buffer, now, output);
        self.set_alarm(handle);
    }

    pub(super) fn set_alarm(&mut self, handle: ConnectionHandle) {
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        let Some(deadline) = connection.deadline() else { return };
        if connection.alarm.is_none_or(|alarm| deadline < alarm) {
            if let Some(later) = connection.alarm.replace(deadline) {
                self.alarms.remove(&(later, handle));
            }
            self.alarms.insert((deadline, handle));
        }
    }

    /// Closes a connection with one packet, and forgets it. If that packet is lost, the peer's next one gets a reset.
    pub(super) fn drop_connection(
        &mut self,
        handle: ConnectionHandle,
        reason: &'static str,
        now: Instant,
        output: &mut dyn Output,
    ) {
        if let Some(connection) = self.connections.get_mut(&handle) {
            connection.close(reason, now);
            connection.transmit(1, &mut self.buffer, now, output);
        }
        self.forget(handle);
    }

    /// Sends no more frames over this connection.
    fn retire(&mut self, address: SocketAddr, handle: ConnectionHandle) {
        if self.peers.get(&address).is_none_or(|peer| peer.current != Some(handle)) {
            return;
        }
        let others = self.connections_to(address).filter(|(other, _)| *other != handle);
        let newest = others.filter(|(_, other)| other.phase == Phase::Established).last();
        let next = newest.map(|(other, _)| other);
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.set_current(next);
        }
    }

    pub(super) fn forget(&mut self, handle: ConnectionHandle) {
        let Some(connection) = self.connections.remove(&handle) else { return };
        self.endpoint.handle_event(handle, EndpointEvent::drained());
        self.accepted.remove(handle);
        self.gathering.remove(&handle);
        if let Some(alarm) = connection.alarm {
            self.alarms.remove(&(alarm, handle));
        }
        let address = connection.peer();
        self.retire(address, handle);
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.connections.retain(|other| *other != handle);
            if peer.connections.is_empty() {
                self.peers.remove(&address);
            }
        }
    }
}
