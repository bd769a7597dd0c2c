//! Decides when a member is dialled, and dials it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::{ClientConfig, ConnectionHandle};
use smallvec::SmallVec;

use super::{Connections, MAX_PER_PEER, Peer};
use crate::net::quic::connection::{
    Connection, DIAL_INTERVAL, HANDSHAKE_TIMEOUT, Phase, QUEUED_INTERVAL,
};
use crate::net::quic::crypto::server_name;
use crate::net::quic::knocks::KNOCK;
use crate::net::quic::queue::SendQueue;
use crate::net::quic::{Event, Output};
use crate::wire::keys::Key;

/// A client repeats its dial for the first time after this pause. It may be one of many, and the member only late.
const CLIENT_FIRST_REPEAT: Duration = Duration::from_millis(100);

/// While earlier dials are unanswered, a new one is repeated only once, after this pause. The system keeps the packets
/// for a machine that is off for some seconds, and they take the room of all other peers in the socket's send buffer.
const REDIAL_REPEAT: Duration = Duration::from_millis(260);

/// That pause is longer by a random part of this time. A member dials all its peers at once, and in the same order, so a
/// link with a short queue would otherwise drop the same dials each time.
const REDIAL_JITTER: Duration = Duration::from_millis(80);

impl Connections {
    /// Dials a member, unless it has a good connection, or a recent dial is still under way.
    pub(super) fn keep_connected(
        &mut self,
        address: SocketAddr,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let own_key = self.settings.keyring.read().own;
        let key = own_key.unwrap_or_else(|| self.settings.useless_key());
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.is_member = true;
        }
        if let Some((handle, current)) = self.current(address) {
            // After a rotation, the old key ends soon, and its connections with it.
            let has_old_key = current.is_dialled() && current.key != Some(key);
            if self.valid_key(current).is_none() {
                self.drop_connection(handle, "the key is not valid", now, output);
            } else if current.is_stale(now) {
                self.drop_connection(handle, "the connection is idle", now, output);
            } else if !has_old_key && !current.is_silent(self.silence(), now) {
                return Ok(());
            }
        }
        let is_recent_dial = |(_, dial): (_, &Connection)| match dial.phase {
            Phase::Handshake if dial.has_heard_peer() => true,
            Phase::Handshake | Phase::Failed => now < dial.began + DIAL_INTERVAL,
            Phase::Established | Phase::Closed => false,
        };
        if self.connections_to(address).any(is_recent_dial) {
            return Ok(());
        }
        let has_failed = |(_, earlier): (_, &Connection)| {
            earlier.is_unanswered_dial() || earlier.is_silent(self.silence(), now)
        };
        let is_unanswered = self.connections_to(address).any(has_failed);
        self.dial(address, key, now, output)?;
        if is_unanswered {
            output.transmit(address, None, KNOCK, KNOCK.len());
            output.report(address, Event::Unanswered);
        }
        Ok(())
    }

    fn dial(
        &mut self,
        address: SocketAddr,
        key: Key,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let first_id = self.first_ids.generate_first();
        let mut config = ClientConfig::new(Arc::new(self.identities.client_config(&key, address)?));
        config.transport_config(self.transport_to(address));
        config.initial_dst_cid_provider(Arc::new(move || first_id));
        let connected = self.endpoint.connect(now, config, address, &server_name(&key));
        let (handle, quic) = connected.map_err(io::Error::other)?;
        // Earlier dials only listen from now on.
        let unanswered = self.unanswered_dials(address);
        for earlier in &unanswered {
            if let Some(earlier) = self.connections.get_mut(earlier) {
                earlier.stay_quiet(now + HANDSHAKE_TIMEOUT);
            }
        }
        let mut connection = Connection::new(quic, Some(key), first_id, now);
        if !unanswered.is_empty() {
            let random = first_id.first().copied().unwrap_or_default();
            let jitter = REDIAL_JITTER * u32::from(random) / u32::from(u8::MAX);
            connection.stay_quiet(now + REDIAL_REPEAT + jitter);
        } else if self.settings.role.is_none() {
            connection.stay_quiet(now + CLIENT_FIRST_REPEAT);
        }
        self.connections.insert(handle, connection);
        self.add_to_peer(address, handle, true, now, output);
        self.flush(handle, now, output);
        Ok(())
    }

    /// A member asks for a dial again with a token. So it is busy with handshakes, and must get only this one.
    pub(super) fn on_retry(&mut self, handle: ConnectionHandle, now: Instant) {
        let Some(dial) = self.connections.get_mut(&handle) else { return };
        dial.is_behind_others = true;
        dial.stay_quiet(now + QUEUED_INTERVAL);
        let address = dial.peer();
        for other in self.unanswered_dials(address) {
            self.forget(other);
        }
    }

    fn unanswered_dials(&self, peer: SocketAddr) -> Vec<ConnectionHandle> {
        let dials = self.connections_to(peer).filter(|(_, dial)| dial.is_unanswered_dial());
        dials.map(|(handle, _)| handle).collect()
    }

    pub(super) fn add_to_peer(
        &mut self,
        address: SocketAddr,
        handle: ConnectionHandle,
        is_member: bool,
        now: Instant,
        output: &mut dyn Output,
    ) {
        let peer = self.peers.entry(address).or_insert_with(|| Peer {
            connections: SmallVec::new(),
            current: None,
            queue: SendQueue::new(Arc::clone(&self.queued_bytes)),
            doubtful: None,
            is_member,
        });
        peer.connections.push(handle);
        if peer.connections.len() > MAX_PER_PEER
            && let Some(&oldest) = peer.connections.iter().find(|it| Some(**it) != peer.current)
        {
            self.drop_connection(oldest, "there is a newer connection", now, output);
        }
    }
}
