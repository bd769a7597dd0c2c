//! QUIC under the frames, for encryption and congestion control.
//!
//! A frame of at most [`SMALL_FRAME`](crate::wire::SMALL_FRAME) bytes is sent as a QUIC datagram, and a larger one as a
//! stream of its own. Either may be lost, and may overtake those of another [`Class`]. So the actors see the network with which they are checked.
//!
//! | module | contents |
//! | --- | --- |
//! | [`connections`] | dials peers, accepts others, and routes packets and frames to connections |
//! | [`connection`], [`streams`] | one connection, and the frames in it |
//! | [`acknowledgements`] | when a connection acknowledges packets |
//! | [`queue`] | the frames that wait for a peer |
//! | [`initials`], [`handshakes`], [`accepted`] | the limits for those who dial this socket |
//! | [`knocks`] | tells a path for small datagrams only from no path at all |
//! | [`crypto`], [`x509`], [`ids`], [`config`] | identities, connection ids, and settings |
//!
//! **Architecture invariant: this folder does no IO, and has no clock or thread.** So the simulator runs it. A seed fixes
//! the times and the sizes of its packets, but not their bytes.

mod accepted;
mod acknowledgements;
mod arriving;
mod config;
mod congestion;
mod connection;
mod connections;
mod crypto;
mod handshakes;
mod ids;
mod initials;
mod knocks;
mod queue;
mod streams;
mod x509;

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use smallvec::SmallVec;

pub use self::config::{MIN_PACKET, Settings, USUAL_PACKET};
pub use self::connections::Connections;
pub use self::crypto::provider_for_certificates;
pub use self::queue::{Class, Ticket, Transit};
#[cfg(feature = "simulator")]
pub use self::{crypto::key_pair, ids::has_long_header};
use crate::membership::party::Party;

/// The addresses at which a role is expected. A host name may have several, or none.
pub type Ways = SmallVec<SocketAddr, 1>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// A role of a member, which is dialled if necessary.
    Role(Party, Ways),
    /// Whoever has sent a question from this address. It is never dialled.
    Asker(SocketAddr),
}

/// How many packets a connection has sent, and how many of these are known to be lost.
#[derive(Clone, Copy, Debug)]
pub struct Packets {
    pub sent: u64,
    pub lost: u64,
    /// True while a frame with a large command is arriving.
    pub has_large_arrival: bool,
}

/// What has happened with a peer, apart from its frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Connected,
    /// The peer is dialled again, because it does not answer.
    Unanswered,
    /// The peer does not accept the key with which it was dialled, or does not have it.
    Refused,
    /// The peer has dialled without a key that is valid here.
    Unauthenticated,
    /// The peer speaks a version of the protocol before 9.
    EarlierVersion,
    /// The peer dials, and only its small datagrams arrive.
    PathTooSmall,
    /// A packet belongs to no connection, or there is no room for its handshake.
    Dropped,
}

/// The owner of a socket, as its connections see it.
pub trait Output {
    /// Sends packets that follow each other directly, without waiting. All but the last have `each` bytes. `from` is the
    /// address that the peer has called: a firewall would take an answer from another one for a stranger's.
    fn transmit(&mut self, to: SocketAddr, from: Option<IpAddr>, packets: &[u8], each: usize);

    fn report(&mut self, peer: SocketAddr, event: Event);

    /// Returns true if datagrams have arrived that are not read yet.
    fn has_unread(&self) -> bool {
        false
    }
}

/// The QUIC side of a socket, which several threads may use. It costs nothing until the first packet.
pub struct Quic {
    settings: Settings,
    connections: OnceLock<io::Result<Mutex<Connections>>>,
}

impl Quic {
    pub fn new(settings: Settings) -> Self {
        Quic { settings, connections: OnceLock::new() }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the smoothed round trip to a peer, or a guess if it is not connected.
    pub fn round_trip(&self, to: &Addressee, now: Instant) -> Duration {
        let measured = self.if_started(|connections| connections.round_trip(to, now));
        measured.flatten().unwrap_or(config::INITIAL_ROUND_TRIP)
    }

    /// Returns the counts of the connection to a peer; `None` if none works.
    pub fn packets(&self, to: &Addressee, now: Instant) -> Option<Packets> {
        self.if_started(|connections| connections.packets(to, now))?
    }

    /// See [`Connections::is_at_address`].
    pub fn is_at_address(&self, to: &Addressee, now: Instant) -> Option<bool> {
        self.if_started(|connections| connections.is_at_address(to, now))?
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
