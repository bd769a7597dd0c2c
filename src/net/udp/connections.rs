//! Joins the [QUIC connections](crate::net::quic) of a socket with the system's clock and with the socket itself.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::{Udp, canonical};
use crate::env::{Clock, SystemClock};
use crate::net::pump::{Received, Source};
use crate::net::quic::{self, Connections, Event, Output};
use crate::wire::datagram::Datagram;

impl Udp {
    /// Works with the connections, and sees to it that their timers run in time.
    pub(super) fn with_connections<T>(
        &self,
        work: impl FnOnce(&mut Connections, Instant, &mut dyn Output) -> T,
    ) -> io::Result<T> {
        let work = |connections: &mut Connections, now| {
            let result = work(connections, now, &mut &*self);
            self.alarm.advance(connections.deadline());
            result
        };
        self.quic.with(|| SystemClock.now(), work)
    }

    /// Runs the timers of QUIC that are due, and returns when the next one is.
    pub fn run_timers(&self) -> Option<Instant> {
        self.quic.if_started(|connections| {
            connections.on_deadline(|| SystemClock.now(), &mut &*self);
            let deadline = connections.deadline();
            self.alarm.set(deadline);
            deadline
        })?
    }

    /// See [`Connections::handshake_wait`].
    pub fn handshake_wait(&self, member: Id) -> Option<Duration> {
        self.quic.if_started(|connections| {
            connections.handshake_wait(self.destination(member).ok()?, SystemClock.now())
        })?
    }

    /// Returns the smoothed round trip to a role of a member; `None` without a connection that has measured it.
    pub fn measured_round_trip(&self, role: Id) -> Option<Duration> {
        let address = self.destination(role).ok()?;
        self.quic.if_started(|connections| {
            connections.is_connected(address).then(|| connections.round_trip(address))
        })?
    }

    pub(super) fn admit_packets(
        &self,
        received: Received,
        buffer: &[u8],
        frames: &mut Vec<Datagram>,
    ) {
        let Received::Datagrams { from, length, .. } = received else { return };
        let packets = received.datagrams(buffer).map(|(_, bytes)| bytes);
        let packets = packets.filter(|bytes| quic::is_packet(bytes));
        let are_of_member = self.with_connections(|connections, now, output| {
            connections.receive(from, packets, frames, now, output)
        });
        if self.authenticator.is_member && !matches!(are_of_member, Ok(true)) {
            self.floods.count(from, length, || self.has_more());
        }
    }
}

impl Output for &Udp {
    fn transmit(&mut self, to: SocketAddr, packets: &[u8], each: usize) {
        // To QUIC, a packet that the system does not take is lost.
        let _ = self.explained(self.offload.send(&self.socket, packets, each, to));
    }

    fn report(&mut self, peer: SocketAddr, event: Event) {
        match event {
            Event::Connected => self.authenticator.forget(canonical(peer)),
            Event::Refused => self.on_unauthenticated(peer, true),
            Event::Unauthenticated => self.on_unauthenticated(peer, false),
            Event::Dropped => self.unconnected.add(1),
        }
    }

    fn has_unread(&self) -> bool {
        self.has_more()
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        if self.is_owner() {
            self.quic.if_started(|connections| connections.close(SystemClock.now(), &mut &*self));
        }
    }
}
