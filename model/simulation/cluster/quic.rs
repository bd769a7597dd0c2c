//! Runs the product's QUIC connections for the endpoints of a cluster.
//!
//! A turn happens at once here, but its frames leave at the times that the role's clock has shown. Connections need a
//! time that never goes back. So the cluster gives them each frame when it leaves, and each packet when it arrives.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use super::Cluster;
use super::agenda::Due;
use super::endpoint::{Carriage, Endpoint, Place, Sent};
use super::environment::Time;
use crate::net::quic::{Connections, Event, Output};
use crate::wire::datagram::Datagram;

/// The number of packets that wait in the socket of a paused process.
const SOCKET_BUFFER: usize = 2000;

/// What the cluster keeps for the connections of one endpoint.
#[derive(Debug, Default)]
pub(super) struct QuicState {
    /// When their timers are planned to run.
    alarm: Option<Time>,
    /// The packets that have arrived while the process was paused.
    unread: Vec<Datagram>,
}

/// Collects the packets of one call.
#[derive(Default)]
struct Packets(Vec<(SocketAddr, Vec<u8>)>);

impl Output for Packets {
    fn transmit(&mut self, to: SocketAddr, _: Option<IpAddr>, packets: &[u8], each: usize) {
        self.0.extend(packets.chunks(each).map(|packet| (to, packet.to_vec())));
    }

    fn report(&mut self, _: SocketAddr, _: Event) {}
}

impl Cluster {
    /// Returns the endpoint of the role that runs at this place, or of the client there.
    pub(super) fn endpoint_at(&self, place: Place) -> Option<Endpoint> {
        match place.checked_sub(self.roles.len()) {
            None => Some(self.role_at(place).running.as_ref()?.endpoint.clone()),
            Some(client) => Some(self.clients.get(client)?.socket.endpoint.clone()),
        }
    }

    pub(super) fn is_paused_at(&self, place: Place) -> bool {
        self.is_role(place) && self.members[self.member_at(place)].is_paused
    }

    /// Works with the connections of an endpoint, carries their packets, and plans their timers.
    fn with_connections(
        &mut self,
        place: Place,
        endpoint: &Endpoint,
        work: impl FnOnce(&mut Connections, Instant, &mut dyn Output),
    ) {
        let mut output = Packets::default();
        let now = endpoint.instant(self.now);
        let worked = endpoint.quic().with(
            || now,
            |connections, now| {
                work(connections, now, &mut output);
                connections.deadline()
            },
        );
        // Like a real endpoint, one that cannot set up QUIC sends nothing. The run then fails for lack of progress.
        let Ok(deadline) = worked else { return };
        for (to, packet) in output.0 {
            self.statistics.packets += 1;
            self.transmit(place, to, packet);
        }
        if let Some(deadline) = deadline {
            // Time must pass, or a timer that is due again would stop the run.
            let at = self.now + deadline.saturating_duration_since(now).max(Time::from_micros(1));
            let mut state = endpoint.quic_state();
            if state.alarm.is_none_or(|planned| at < planned) {
                state.alarm = Some(at);
                self.agenda.add(at, Due::QuicTimer(place));
            }
        }
    }

    /// Gives a frame to the connections of its sender, whose process may have ended since its turn.
    pub(super) fn send_by_quic(&mut self, place: Place, endpoint: &Endpoint, sent: Sent) {
        let Carriage::Network(to, class) = sent.by else { return };
        self.with_connections(place, endpoint, |connections, now, output| {
            // To the sender, a frame that is refused is lost.
            let _ = connections.send(&to, &sent.bytes, class, now, output);
        });
    }

    pub(super) fn close_connections(&mut self, place: Place, endpoint: &Endpoint) {
        if endpoint.quic().if_started(|_| ()).is_some() {
            self.with_connections(place, endpoint, Connections::close);
        }
    }

    /// Gives a datagram to the connections at this place.
    pub(super) fn deliver_packet(&mut self, place: Place, packet: Datagram) {
        let Some(endpoint) = self.endpoint_at(place) else { return };
        if self.is_paused_at(place) {
            let unread = &mut endpoint.quic_state().unread;
            if unread.len() < SOCKET_BUFFER {
                unread.push(packet);
            }
            return;
        }
        let mut frames = Vec::new();
        self.with_connections(place, &endpoint, |connections, now, output| {
            let packets = [&packet.bytes[..]].into_iter();
            connections.receive((packet.from, None), packets, &mut frames, now, output);
        });
        for frame in frames {
            self.deliver_frame(place, frame);
        }
    }

    pub(super) fn run_quic_timers(&mut self, place: Place) {
        let Some(endpoint) = self.endpoint_at(place) else { return };
        let is_due = endpoint.quic_state().alarm.take_if(|at| *at == self.now).is_some();
        if is_due && !self.is_paused_at(place) {
            self.with_connections(place, &endpoint, |connections, now, output| {
                connections.on_deadline(|| now, output);
            });
        }
    }

    /// Lets the connections of a process that was paused go on.
    pub(super) fn resume_connections(&mut self, place: Place) {
        let Some(endpoint) = self.endpoint_at(place) else { return };
        let unread = std::mem::take(&mut endpoint.quic_state().unread);
        for packet in unread {
            self.agenda.add(self.now, Due::Arrival(place, packet));
        }
        if endpoint.quic().if_started(|_| ()).is_some() {
            self.with_connections(place, &endpoint, |_, _, _| {});
        }
    }
}
