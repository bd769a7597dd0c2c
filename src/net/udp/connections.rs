//! Joins the [QUIC connections](crate::net::quic) of a socket with the system's clock and with the socket itself.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{Addresses, Udp, canonical};
use crate::env::rate_limit::RateLimit;
use crate::env::{Clock, SystemClock};
use crate::membership::VERSION;
use crate::membership::party::Party;
use crate::net::pump::{Received, Source};
use crate::net::quic::{Connections, Event, MIN_PACKET, Output};
use crate::wire::datagram::Datagram;

/// Limits the warnings of each topic, so that a frequent one hides no other.
#[derive(Debug, Default)]
pub(super) struct Warnings(Mutex<BTreeMap<&'static str, RateLimit>>);

impl Warnings {
    fn log(&self, topic: &'static str, words: impl FnOnce() -> String) {
        let mut limits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let limit =
            limits.entry(topic).or_insert_with(|| RateLimit::new(1, Duration::from_secs(10)));
        if limit.allows(SystemClock.now()) {
            tracing::warn!(event = topic, "{}", words());
        }
    }
}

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
    pub fn handshake_wait(&self, book: &Addresses, role: Party) -> Option<Duration> {
        let role = self.role_in(book, role);
        self.quic.if_started(|connections| connections.handshake_wait(&role, SystemClock.now()))?
    }

    /// Returns the smoothed round trip to a role of a member; `None` without a connection that has measured it.
    pub fn measured_round_trip(&self, role: Party) -> Option<Duration> {
        let role = self.role_in(&self.addresses, role);
        self.quic.if_started(|connections| connections.round_trip(&role, SystemClock.now()))?
    }

    pub(super) fn admit_packets(
        &self,
        received: Received,
        buffer: &[u8],
        frames: &mut Vec<Datagram>,
    ) {
        let Received::Datagrams { from, to, length, .. } = received else { return };
        let earlier = frames.len();
        let packets = received.datagrams(buffer).map(|(_, bytes)| bytes);
        let are_of_member = self.with_connections(|connections, now, output| {
            connections.receive((from, to), packets, frames, now, output)
        });
        if self.is_of_member() && !matches!(are_of_member, Ok(true)) {
            self.floods.count(from, length, || self.has_more());
        }
        if let Some((link, _)) = &self.local {
            link.divert_answers(frames, earlier);
        }
    }
}

impl Output for &Udp {
    fn transmit(&mut self, to: SocketAddr, from: Option<IpAddr>, packets: &[u8], each: usize) {
        // To QUIC, a packet that the system does not take is lost. That is how it finds the size that a path carries.
        let sent = self.offload.send(&self.socket, packets, each, (from, to));
        if each <= MIN_PACKET && sent.as_ref().is_err_and(quinn_udp::is_msg_size_err) {
            self.warnings.log("path", || too_small(format_args!("to {}", canonical(to))));
        }
    }

    fn report(&mut self, peer: SocketAddr, event: Event) {
        let peer = canonical(peer);
        match event {
            Event::Connected => tracing::debug!(%peer, "connected"),
            Event::Unanswered => self.addresses.on_silence(peer),
            Event::Dropped => self.unconnected.add(1),
            Event::PathTooSmall => {
                self.warnings.log("path", || too_small(format_args!("from {peer}")))
            }
            Event::Refused => {
                self.unauthenticated.add(1);
                let words = self.keyring().read().refused_by(peer);
                self.warnings.log("keys", || words.clone());
                self.keyring().set_refusal(words);
            }
            Event::Unauthenticated => {
                self.unauthenticated.add(1);
                let is_certified = self.keyring().read().is_certified;
                let proof = if is_certified {
                    "certificate or key that is admitted here"
                } else {
                    "key that is valid here"
                };
                self.warnings
                    .log("keys", || format!("{peer} has shown no {proof}, and is refused"));
            }
            Event::EarlierVersion => {
                self.unauthenticated.add(1);
                let words = || {
                    format!(
                        "{peer} runs synod 0.1.4 or earlier, with version 8 or less of the protocol, and this program \
                         speaks only version {VERSION}. Upgrade all members and clients: see CHANGELOG.md"
                    )
                };
                self.warnings.log("version", words);
                if !self.is_of_member() {
                    self.keyring().set_refusal(words());
                }
            }
        }
    }

    fn has_unread(&self) -> bool {
        self.has_more()
    }
}

fn too_small(direction: std::fmt::Arguments<'_>) -> String {
    format!(
        "the path {direction} does not carry UDP datagrams of {MIN_PACKET} bytes, so there is no connection. It needs an \
         MTU of at least 1228 with IPv4, and 1248 with IPv6"
    )
}

impl Drop for Udp {
    fn drop(&mut self) {
        if self.is_owner() {
            self.quic.if_started(|connections| connections.close(SystemClock.now(), &mut &*self));
        }
    }
}
