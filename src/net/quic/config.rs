//! The settings of QUIC's endpoint and connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quinn_proto::congestion::CubicConfig;
use quinn_proto::crypto::rustls::QuicServerConfig;
use quinn_proto::{
    AckFrequencyConfig, Endpoint, EndpointConfig, MtuDiscoveryConfig, ServerConfig,
    TransportConfig, VarInt,
};
use synod_paxos::limits::MAX_DATAGRAM;

use super::congestion;
use super::crypto::Identities;
use super::ids::{ConnectionIds, ResetKey};
use crate::wire::keys::{Access, Key, Keyring};

/// QUIC needs datagrams of at least this many bytes (RFC 9000, section 14).
pub const MIN_PACKET: usize = 1200;

/// Packets are never larger, even on loopback. This size fills a jumbo frame of Ethernet.
pub const MAX_PACKET: usize = 8952;

/// The default limit for packets between machines. It fills a frame of Ethernet, with IPv6.
pub const USUAL_PACKET: usize = 1452;

/// The congestion window begins with this many bytes, or with two packets (RFC 9002, section 7.2).
const INITIAL_WINDOW: usize = 12_000;

/// A connection ends after this time without a packet.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The round trip that is assumed until one is measured. With quinn's 333 ms, a lost handshake would cost a second.
pub(super) const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(10);

/// The bytes that a connection may have under way in each direction, at first and once it is widened.
pub(super) const NARROW_WINDOW: u32 = 64 << 10;
pub(super) const WIDE_WINDOW: u32 = 8 << 20;

/// The streams that a peer may have open, at first and once its connection is widened.
const NARROW_STREAMS: u32 = 16;
pub(super) const WIDE_STREAMS: u32 = 1024;

/// The bytes of datagrams that quinn holds for sending. They have no age there, so the others wait in our own queue.
pub(super) const DATAGRAM_BUFFER: usize = 32 << 10;

#[derive(Clone, Debug)]
pub struct Settings {
    pub keyring: Arc<Keyring>,
    /// The name of the role that accepts connections, such as "n1/leader". `None` for a client, which only dials.
    pub role: Option<String>,
    /// The limit for the size of packets, in bytes. QUIC finds out how much of it each path carries.
    pub path: usize,
    /// The number of packets that one system call can send.
    pub batch: usize,
    /// The source of all random numbers, except for those of TLS. No other socket may have the same.
    pub seed: u128,
}

impl Settings {
    pub fn packet_size(&self) -> usize {
        self.path.clamp(MIN_PACKET, MAX_PACKET)
    }

    pub(super) fn max_batch(&self) -> usize {
        self.batch.clamp(1, MAX_DATAGRAM / self.packet_size())
    }

    fn derive(&self, context: &str) -> [u8; 32] {
        blake3::derive_key(context, &self.seed.to_le_bytes())
    }

    /// Roles must not share this key. Anybody could otherwise get a reset for a connection of one role from another role
    /// (RFC 9000, section 21.11).
    fn reset_key(&self) -> ResetKey {
        ResetKey(match (&self.role, self.keyring.read().own) {
            (Some(role), Some(key)) => {
                let material = [&key.secret, role.as_bytes()].concat();
                blake3::derive_key("synod 8 stateless reset", &material)
            }
            _ => self.derive("synod 8 random reset key"),
        })
    }

    /// Returns the key with which a process dials that has none. The peer refuses it, and both sides can say why.
    pub(super) fn useless_key(&self) -> Key {
        Key::new(self.derive("synod 9 useless key"), Access::Reader)
    }

    pub(super) fn connection_ids(&self, purpose: &str) -> ConnectionIds {
        ConnectionIds::new(&self.derive("synod 8 connection ids"), purpose, self.reset_key())
    }

    /// Returns the settings of a connection. On loopback, the size that the path carries is known.
    pub(super) fn transport(&self, is_loopback: bool) -> Arc<TransportConfig> {
        let first_size = if is_loopback { self.packet_size() } else { MIN_PACKET };
        let mut cubic = CubicConfig::default();
        cubic.initial_window(INITIAL_WINDOW.max(2 * self.packet_size()) as u64);
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(self.packet_size() as u16).interval(Duration::from_secs(60));
        let mut config = TransportConfig::default();
        config
            .congestion_controller_factory(Arc::new(congestion::Config(Arc::new(cubic))))
            .initial_mtu(first_size as u16)
            // quinn falls back to this size if only larger packets get lost, and tries these again after a minute.
            .min_mtu(MIN_PACKET as u16)
            .mtu_discovery_config(Some(discovery))
            .initial_rtt(INITIAL_ROUND_TRIP)
            .max_idle_timeout(Some(VarInt::from_u32(IDLE_TIMEOUT.as_millis() as u32).into()))
            .max_concurrent_bidi_streams(0_u32.into())
            .max_concurrent_uni_streams(NARROW_STREAMS.into())
            .stream_receive_window(WIDE_WINDOW.into())
            .receive_window(NARROW_WINDOW.into())
            .send_window(NARROW_WINDOW.into())
            .datagram_send_buffer_size(DATAGRAM_BUFFER)
            // If streams took turns, all frames would arrive as late as the last one.
            .send_fairness(false)
            // The defaults take reordering for loss, and quinn never undoes a needless cut of the congestion window. So a
            // packet may be late by a round trip, which is the most that TCP allows (RFC 8985, section 6.2).
            .packet_threshold(u32::MAX)
            .time_threshold(2.0);
        if self.role.is_none() {
            // Each answer must acknowledge its request. A client would read a later acknowledgement only after its pause,
            // and take that for the round trip.
            let mut acknowledgements = AckFrequencyConfig::default();
            acknowledgements.ack_eliciting_threshold(0_u32.into());
            config.ack_frequency_config(Some(acknowledgements));
        }
        Arc::new(config)
    }

    pub(super) fn endpoint(&self, identities: &Arc<Identities>) -> io::Result<Endpoint> {
        let ids = self.connection_ids("own");
        let mut config = EndpointConfig::new(Arc::new(self.reset_key()));
        config
            .max_udp_payload_size(MAX_PACKET as u16)
            .map_err(io::Error::other)?
            .cid_generator(move || Box::new(ids.clone()))
            .supported_versions(vec![1])
            // After a restart, all clients need a reset at once.
            .min_reset_interval(Duration::ZERO)
            .rng_seed(Some(self.derive("synod 8 endpoint")));
        let mut server = None;
        if self.role.is_some() {
            server =
                Some(self.server(Arc::new(identities.server_config()?), self.transport(false)));
        }
        // The search never goes beyond the configured size, so it does not matter if the system fragments its probes.
        let allows_mtu_discovery = true;
        Ok(Endpoint::new(Arc::new(config), server, allows_mtu_discovery, None))
    }

    pub(super) fn server(
        &self,
        crypto: Arc<QuicServerConfig>,
        transport: Arc<TransportConfig>,
    ) -> Arc<ServerConfig> {
        let mut config = ServerConfig::with_crypto(crypto);
        // While a handshake waits for its turn, further packets only repeat the first.
        config.transport_config(transport).migration(false).incoming_buffer_size(0);
        Arc::new(config)
    }
}
