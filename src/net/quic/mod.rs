//! QUIC under the frames, for encryption and congestion control. It shares its UDP socket with plain datagrams.
//!
//! A frame that fits into a packet of at most [`USUAL_PACKET`] bytes is sent as a QUIC datagram, and a larger one as a
//! stream of its own. Either may be lost, and may overtake others. So the actors see the same network as with plain
//! datagrams.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | decides which frames go by QUIC |
//! | [`connections`] | dials peers, accepts others, and routes packets and frames to connections |
//! | [`connection`], [`streams`] | one connection, and the frames in it |
//! | [`acknowledgements`] | when a connection acknowledges packets |
//! | [`queue`] | the frames that wait for a peer |
//! | [`initials`], [`handshakes`], [`accepted`] | the limits for those who dial this socket |
//! | [`crypto`], [`x509`], [`ids`], [`config`] | identities, connection ids, and settings |
//!
//! **Architecture invariant: this folder does no IO, and has no clock or thread.** So the simulator runs it. A seed fixes
//! the times and the sizes of its packets, but not their bytes.

mod accepted;
mod acknowledgements;
mod config;
mod connection;
mod connections;
mod crypto;
mod handshakes;
mod ids;
mod initials;
mod queue;
mod streams;
mod x509;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::config::{MIN_PACKET, Settings, USUAL_PACKET};
pub use self::connections::Connections;
pub use self::ids::{is_initial, is_packet};
pub use self::queue::{Ticket, Transit};
#[cfg(feature = "full")]
pub use self::{crypto::key_pair, ids::has_long_header};
use crate::membership::party::Party;

/// The first version of the protocol in which members dial each other, whatever their key says.
pub const FIRST_VERSION: u8 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// A role of a member, which is dialled if necessary.
    Member(SocketAddr),
    /// Whoever has sent a question from this address. It is never dialled.
    Asker(SocketAddr),
}

impl Addressee {
    pub fn address(self) -> SocketAddr {
        let (Addressee::Member(address) | Addressee::Asker(address)) = self;
        address
    }
}

/// What has happened with a peer, apart from its frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Connected,
    /// The peer does not accept the key with which it was dialled, or does not have it.
    Refused,
    /// The peer has dialled without a key that is valid here.
    Unauthenticated,
    /// A packet belongs to no connection, or there is no room for its handshake.
    Dropped,
}

/// The owner of a socket, as its connections see it.
pub trait Output {
    /// Sends packets that follow each other directly, without waiting. All but the last have `each` bytes.
    fn transmit(&mut self, to: SocketAddr, packets: &[u8], each: usize);

    fn report(&mut self, peer: SocketAddr, event: Event);

    /// Returns true if datagrams have arrived that are not read yet.
    fn has_unread(&self) -> bool {
        false
    }
}

/// The QUIC side of a socket, which several threads may use. It costs nothing until the first packet.
pub struct Quic {
    settings: Settings,
    /// True if the cluster speaks at least [`FIRST_VERSION`], and true if this program can.
    is_in_use: AtomicBool,
    is_spoken: AtomicBool,
    connections: OnceLock<io::Result<Mutex<Connections>>>,
}

impl Quic {
    pub fn new(settings: Settings) -> Self {
        Quic {
            settings,
            is_in_use: AtomicBool::new(false),
            is_spoken: AtomicBool::new(false),
            connections: OnceLock::new(),
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Notes the version of the protocol that the cluster speaks, and the newest that this program can.
    pub fn set_versions(&self, in_use: u8, newest: u8) {
        self.is_in_use.store(in_use >= FIRST_VERSION, Relaxed);
        self.is_spoken.store(newest >= FIRST_VERSION, Relaxed);
    }

    /// Returns true if frames to members go by QUIC.
    pub fn dials(&self) -> bool {
        (self.is_in_use.load(Relaxed) && self.can_dial())
            || self.settings.keyring.read().must_encrypt()
    }

    /// Returns true if this socket has a key, and its network carries QUIC's packets.
    pub fn can_dial(&self) -> bool {
        self.settings.keyring.read().own.is_some() && self.settings.path >= MIN_PACKET
    }

    /// Returns true if this socket has ever dialled, or been dialled.
    pub fn is_started(&self) -> bool {
        self.connections.get().is_some()
    }

    /// Returns what the party at an address is to this socket. Only a member gets questions, and answers them.
    pub fn addressee(&self, party: Party, address: SocketAddr) -> Addressee {
        if party == Party::Client && self.settings.role.is_some() {
            Addressee::Asker(address)
        } else {
            Addressee::Member(address)
        }
    }

    /// Returns true if a frame goes by QUIC. An answer does so if the question has.
    #[inline]
    pub fn carries(&self, to: Addressee) -> bool {
        match to {
            Addressee::Member(_) => self.dials(),
            Addressee::Asker(address) => {
                self.if_started(|connections| connections.is_connected(address)) == Some(true)
            }
        }
    }

    /// Returns true if a datagram must be given to the connections. Where nobody has a reason to dial, none is.
    #[inline]
    pub fn takes(&self, datagram: &[u8]) -> bool {
        if !is_packet(datagram) {
            return false;
        }
        // A member that has missed the switch to the new version is dialled too, and learns of it that way.
        let keys = self.settings.keyring.read();
        keys.has_encrypted_key() || (self.is_spoken.load(Relaxed) && !keys.valid.is_empty())
    }

    /// Returns the round trip to a peer; `None` if frames to it are plain datagrams.
    pub fn round_trip(&self, to: Addressee) -> Option<Duration> {
        if !self.carries(to) {
            return None;
        }
        let measured = self.if_started(|connections| connections.round_trip(to.address()));
        Some(measured.unwrap_or(config::INITIAL_ROUND_TRIP))
    }

    /// Works with the connections, which no other thread can use meanwhile. The first call sets them up. `work` gets the
    /// time at which it begins, so the time never goes back from one call to the next.
    pub fn with<T>(
        &self,
        clock: impl Fn() -> Instant,
        work: impl FnOnce(&mut Connections, Instant) -> T,
    ) -> io::Result<T> {
        let start = || Connections::new(self.settings.clone(), clock()).map(Mutex::new);
        match self.connections.get_or_init(start) {
            Ok(connections) => {
                let mut connections = connections.lock();
                Ok(work(&mut connections, clock()))
            }
            Err(error) => Err(io::Error::other(format!("cannot set up QUIC: {error}"))),
        }
    }

    /// Like [`with`](Self::with), but returns `None` if the connections were never needed.
    #[inline]
    pub fn if_started<T>(&self, work: impl FnOnce(&mut Connections) -> T) -> Option<T> {
        let connections = self.connections.get()?.as_ref().ok()?;
        Some(work(&mut connections.lock()))
    }
}

impl fmt::Debug for Quic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quic").field("role", &self.settings.role).finish_non_exhaustive()
    }
}

#[cfg(all(test, feature = "full"))]
mod tests;
