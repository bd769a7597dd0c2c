//! Tells a path that loses all packets of QUIC's least size from no path at all, so that the log can name the cause.
//!
//! Whoever dials again without an answer also sends a **knock**: a small datagram, which is never answered. Anybody can
//! forge it, so it only explains.

use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(super) const KNOCK: &[u8] = b"\0synod knocks";

/// So many knocks in a row without their dials are no chance.
const TELLING: u8 = 4;

const MAX_PEERS: usize = 256;

/// How often each peer has knocked since its last large packet.
#[derive(Debug, Default)]
pub(super) struct Knocks(BTreeMap<SocketAddr, u8>);

impl Knocks {
    /// Counts a knock. Returns true if the path from this peer is too small.
    pub(super) fn on_knock(&mut self, peer: SocketAddr) -> bool {
        if self.0.len() >= MAX_PEERS {
            self.0.clear();
        }
        let count = self.0.entry(peer).or_default();
        *count = count.saturating_add(1);
        *count >= TELLING
    }

    pub(super) fn on_large_packet(&mut self, peer: SocketAddr) {
        self.0.remove(&peer);
    }
}
