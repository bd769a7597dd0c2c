//! Connection ids, and how our packets are told from other datagrams before any work is spent on them.
//!
//! In a packet with a long header, byte 4 is the last byte of QUIC's version. In any other it belongs to a connection id.
//! The receiver has chosen that id, and sets the byte's highest bit.

use std::time::Duration;

use quinn_proto::crypto::{CryptoError, HmacKey};
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};

const LONG_HEADER: u8 = 0x80;
/// The bits of a long header's first byte that are zero in an Initial packet (RFC 9000, section 17.2).
const PACKET_TYPE: u8 = 0x30;
const MARK: u8 = 0x80;

/// A connection id has this many random bytes, and then a tag.
const RANDOM_BYTES: usize = 5;
const ID_BYTES: usize = 8;
/// This byte of a connection id is byte 4 of a packet with a short header.
const MARKED_BYTE: usize = 3;

/// Returns true if a datagram looks like a packet of our QUIC.
pub(super) fn is_packet(datagram: &[u8]) -> bool {
    match *datagram {
        [first, 0, 0, 0, 1, ..] if first & LONG_HEADER != 0 => true,
        [first, _, _, _, marked, ..] => first & LONG_HEADER == 0 && marked & MARK != 0,
        _ => false,
    }
}

/// Returns true if a datagram looks like those that synod 0.1 sent without QUIC. Their bytes 4 and 5 name their kind.
pub(super) fn is_of_earlier_version(datagram: &[u8]) -> bool {
    matches!(datagram, [_, _, _, _, b's', kind, ..] if b"cghiknprtvy".contains(kind))
}

/// Returns true if a packet belongs to a handshake.
#[cfg(feature = "simulator")]
pub fn has_long_header(packet: &[u8]) -> bool {
    packet.first().is_some_and(|first| first & LONG_HEADER != 0)
}

/// Returns true if a datagram is a packet that may begin a handshake.
pub(super) fn is_initial(datagram: &[u8]) -> bool {
    matches!(*datagram, [first, 0, 0, 0, 1, ..] if first & (LONG_HEADER | PACKET_TYPE) == LONG_HEADER)
}

/// Returns true if a packet asks its receiver to dial again with a token. Only a member under load sends one.
pub(super) fn is_retry(packet: &[u8]) -> bool {
    packet
        .first()
        .is_some_and(|first| first & (LONG_HEADER | PACKET_TYPE) == LONG_HEADER | PACKET_TYPE)
}

/// Returns true if the receiver has chosen this id, and false if it is the first id of a dial.
pub(super) fn is_marked(id: &ConnectionId) -> bool {
    id.get(MARKED_BYTE).is_some_and(|byte| byte & MARK != 0)
}

/// Marks a stateless reset as a packet. It has random bytes in the place of a connection id.
pub(super) fn mark_if_reset(packet: &mut [u8]) {
    if let [first, _, _, _, marked, ..] = packet
        && *first & LONG_HEADER == 0
    {
        *marked |= MARK;
    }
}

/// The key of stateless resets, and of the tags in connection ids. The next process of the same role has it too. So it
/// can tell the peers of its predecessor at once that their connections are gone.
#[derive(Clone, Copy)]
pub(super) struct ResetKey(pub(super) [u8; 32]);

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature: &mut [u8]) {
        blake3::Hasher::new_keyed(&self.0).update(data).finalize_xof().fill(signature);
    }

    fn signature_len(&self) -> usize {
        blake3::OUT_LEN
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        // `Hash` compares in constant time.
        if blake3::keyed_hash(&self.0, data) == *signature { Ok(()) } else { Err(CryptoError) }
    }
}

/// Draws connection ids from a seed. Their tags keep random datagrams from being answered with a reset.
#[derive(Clone)]
pub(super) struct ConnectionIds {
    random: blake3::OutputReader,
    tag_key: [u8; 32],
}

impl ConnectionIds {
    /// `purpose` tells apart the generators that have the same seed.
    pub(super) fn new(seed: &[u8; 32], purpose: &str, reset_key: ResetKey) -> Self {
        ConnectionIds {
            random: blake3::Hasher::new_keyed(seed).update(purpose.as_bytes()).finalize_xof(),
            // Ids are public, and must not give away anything about the tokens of resets.
            tag_key: blake3::derive_key("synod 8 connection id", &reset_key.0),
        }
    }

    /// Draws the first id of a dial. It lacks the mark, or the peer would take the dial for a late packet.
    pub(super) fn generate_first(&mut self) -> ConnectionId {
        let mut random = self.draw();
        random[MARKED_BYTE] &= !MARK;
        self.with_tag(random)
    }

    fn draw(&mut self) -> [u8; RANDOM_BYTES] {
        let mut random = [0; RANDOM_BYTES];
        self.random.fill(&mut random);
        random
    }

    fn with_tag(&self, random: [u8; RANDOM_BYTES]) -> ConnectionId {
        let mut id = [0; ID_BYTES];
        let (head, tag) = id.split_at_mut(RANDOM_BYTES);
        head.copy_from_slice(&random);
        ResetKey(self.tag_key).sign(&random, tag);
        ConnectionId::new(&id)
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut random = self.draw();
        random[MARKED_BYTE] |= MARK;
        self.with_tag(random)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        match id.first_chunk() {
            Some(random) if self.with_tag(*random) == *id => Ok(()),
            _ => Err(InvalidCid),
        }
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
