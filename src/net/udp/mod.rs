//! UDP sockets, which carry frames by [QUIC](super::quic).

mod addresses;
mod connections;
pub(crate) mod shared;
pub mod timer;
mod traffic;

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quinn_udp::RecvMeta;
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockRef, Socket, Type};
use stateright::actor::Id;
use synod_paxos::limits::MAX_DATAGRAM;

pub use self::addresses::{Addresses, canonical};
use self::connections::Warnings;
use self::shared::Reading;
use self::timer::Alarm;
use self::traffic::Traffic;
use super::floods::Floods;
use super::local::{self, LocalLink};
use super::pump::{Received, Source};
use super::quic::{self, Addressee, Class, MIN_PACKET, Packets, Quic, USUAL_PACKET};
use crate::env::counters::Counter;
use crate::env::{Clock, Random, SystemClock, SystemRandom};
use crate::membership::party::Party;
use crate::system::sockets::{self, Offload, PLAIN_DATAGRAM, dropped, is_passing, mtu_of_loopback};
use crate::wire::datagram::Datagram;
use crate::wire::keys::Keyring;

/// The size of the receive buffer that a socket requests, in bytes. The kernel may provide a smaller buffer.
const RECEIVE_BUFFER: usize = 4 * 1024 * 1024;

/// The size of the send buffer that a member's socket requests, in bytes. The kernel may provide a smaller one.
const MEMBER_SEND_BUFFER: usize = 1024 * 1024;

/// While a thread waits for a datagram, it checks at this interval whether it must stop, so the thread stops even if
/// its wake-up is lost.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);

/// While some address [floods](super::floods) the socket, a waiting thread looks for its datagrams at this interval.
const LANE_TIMEOUT: Duration = Duration::from_millis(1);

/// A UDP socket with its connections.
///
/// **Architecture invariant: no send waits.** If the operating system has no room for a packet, the packet is lost. For some
/// seconds, the system keeps the packets to a machine that is off. But QUIC sends only a few a second to a peer that
/// acknowledges nothing, and the send buffer has room for those.
#[derive(Debug)]
pub struct Udp {
    socket: UdpSocket,
    address: SocketAddr,
    addresses: Arc<Addresses>,
    /// The size of the receive buffer, in bytes.
    buffer: usize,
    /// The socket's read timeout.
    patience: Mutex<Duration>,
    /// These three belong to both roles if the socket is [shared].
    offload: Arc<Offload>,
    quic: Arc<Quic>,
    alarm: Arc<Alarm>,
    /// The way to the roles and clients of the same member, and this role's address on it.
    local: Option<(Arc<LocalLink>, SocketAddr)>,
    floods: Floods,
    warnings: Warnings,
    reading: Reading,
    /// The number of handshakes that have failed for their key or their version.
    pub unauthenticated: Counter,
    /// The number of datagrams that had no connection, or no room for their handshake.
    pub unconnected: Counter,
    pub traffic: Traffic,
}

/// Binds a socket to an address. A socket at the IPv6 wildcard address also sends and receives IPv4 datagrams.
fn open(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if is_everywhere(address) {
        socket.set_only_v6(false)?;
    }
    sockets::allow_large_datagrams(&socket)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// True if no socket can have this port, whatever its address.
fn is_taken(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied)
}

fn is_everywhere(address: SocketAddr) -> bool {
    address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
}

impl Udp {
    /// Binds a socket to an address. With port 0, the operating system chooses a port. Packets have at most
    /// [`loopback_path`] bytes at a loopback address, and otherwise at most [`USUAL_PACKET`].
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let path = if address.ip().is_loopback() { loopback_path() } else { USUAL_PACKET };
        Udp::bind_to_path(address, path)
    }

    /// Binds a socket to an address, and limits its packets to `path` bytes.
    ///
    /// A socket at the IPv6 wildcard address also receives IPv4 datagrams. If the operating system has no IPv6, the
    /// socket uses the IPv4 wildcard address instead.
    pub fn bind_to_path(address: SocketAddr, path: usize) -> io::Result<Self> {
        let socket = match open(address) {
            Err(error) if is_everywhere(address) && !is_taken(&error) => {
                return Udp::bind_to_path((Ipv4Addr::UNSPECIFIED, address.port()).into(), path);
            }
            socket => socket?,
        };
        let buffer = sockets::grow_receive_buffer(&socket, RECEIVE_BUFFER)?;
        let offload = Offload::new(&socket)?;
        // `Offload::new` has made the socket non-blocking, but the pump's threads must block until a datagram arrives.
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let quic = Quic::new(quic::Settings {
            keyring: Arc::default(),
            role: None,
            path,
            batch: offload.together(),
            seed: SystemRandom.unique()?,
        });
        Ok(Udp {
            address: socket.local_addr()?,
            socket,
            addresses: Arc::default(),
            buffer,
            patience: Mutex::new(TIMEOUT),
            offload: Arc::new(offload),
            quic: Arc::new(quic),
            alarm: Arc::default(),
            local: None,
            floods: Floods::new(buffer),
            warnings: Warnings::default(),
            reading: Reading::Alone,
            unauthenticated: Counter::default(),
            unconnected: Counter::default(),
            traffic: Traffic::default(),
        })
    }

    /// Binds a socket that can send to any address, at a port that the operating system chooses. The socket uses only
    /// IPv4 if `only_v4` is set or if the operating system has no IPv6, and otherwise both IPv4 and IPv6.
    pub fn bind_anywhere(path: usize, only_v4: bool) -> io::Result<Self> {
        let (v4, v6) = (Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into());
        let ip: IpAddr = if only_v4 { v4 } else { v6 };
        Udp::bind_to_path((ip, 0).into(), path)
    }

    /// Gives the socket its keys. `role` is the name of the member's role that listens here; `None` for a client.
    pub fn with_keys(mut self, keyring: &Arc<Keyring>, role: Option<String>) -> Self {
        if role.is_some()
            && let Err(error) = SockRef::from(&self.socket).set_send_buffer_size(MEMBER_SEND_BUFFER)
        {
            tracing::debug!(%error, "cannot enlarge the send buffer");
        }
        let keyring = Arc::clone(keyring);
        self.quic =
            Arc::new(Quic::new(quic::Settings { keyring, role, ..self.quic.settings().clone() }));
        self
    }

    /// Connects the socket of a role to the rest of its member. `own` is the role's [local address](local::address_of).
    pub fn set_local_link(&mut self, link: &Arc<LocalLink>, own: SocketAddr) {
        self.local = Some((Arc::clone(link), own));
    }

    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.quic.settings().keyring
    }

    fn is_of_member(&self) -> bool {
        self.quic.settings().role.is_some()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The addresses of members and clients, as this socket knows them.
    pub fn addresses(&self) -> &Arc<Addresses> {
        &self.addresses
    }

    /// The actor id of the socket's own address.
    pub fn id(&self) -> Id {
        self.addresses.id(self.address)
    }

    /// Waits for a datagram until the time `until`, and writes it to the start of `buffer`.
    pub fn receive_by(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let left = until.saturating_duration_since(SystemClock.now());
        if let Some(inlet) = self.inlet() {
            return Ok(inlet.wait(left));
        }
        // With a timeout of zero, the socket would wait forever.
        self.set_patience(left.max(Duration::from_millis(1)))?;
        self.receive(buffer)
    }

    /// Like [`receive_by`](Self::receive_by), but may give up after half of the time. Most calls then need no system
    /// call to change the timeout. If the time is over, it only takes what has arrived.
    pub fn receive_before(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let left = until.saturating_duration_since(SystemClock.now());
        // Other systems cannot tell whether a datagram has arrived, and wait for a millisecond.
        if left.is_zero() && cfg!(unix) && !self.has_more() {
            return Ok(Received::Nothing);
        }
        let millis = left.as_millis() as u64;
        self.set_patience(Duration::from_millis(1 << millis.max(1).ilog2()))?;
        self.receive(buffer)
    }

    pub(crate) fn set_patience(&self, patience: Duration) -> io::Result<()> {
        let mut current = self.patience.lock().unwrap_or_else(PoisonError::into_inner);
        if *current != patience {
            self.socket.set_read_timeout(Some(patience))?;
            *current = patience;
        }
        Ok(())
    }

    /// Converts an address to the form that this socket needs. An IPv6 socket reaches IPv4 addresses in their mapped
    /// form.
    fn mapped(&self, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.address.is_ipv6() => {
                SocketAddr::new(ip.to_ipv6_mapped().into(), address.port())
            }
            _ => address,
        }
    }
}

/// True if a socket bound to `own` can send to `other`.
pub fn reaches(own: IpAddr, other: IpAddr) -> bool {
    let version = own.is_ipv6() == other.is_ipv6() || own == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    version && (!own.is_loopback() || other.is_loopback())
}

/// The part of a network that sends frames.
pub trait Transport: Send + 'static {
    /// The actor id that belongs to an address.
    fn id(&self, address: SocketAddr) -> Id;

    /// Sends a frame, without waiting. The network may lose the frame even if the result is `Ok`.
    fn send_as(&self, to: Id, frame: &[u8], class: Class) -> io::Result<()>;

    fn send(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        self.send_as(to, frame, Class::Plain)
    }

    /// Returns the round trip to a peer, or a guess; `None` if the transport cannot tell which frames are on their way.
    fn round_trip(&self, _to: Id) -> Option<Duration> {
        None
    }

    /// See [`Quic::packets`].
    fn packets(&self, _to: Id) -> Option<Packets> {
        None
    }

    /// See [`Quic::is_at_address`].
    fn is_at_address(&self, _to: Id) -> Option<bool> {
        None
    }

    /// Records that a role has called from this address. It can be reached there if it is silent at its own.
    fn on_call(&self, _role: Party, _from: SocketAddr) {}

    fn network(&self) -> Network {
        Network::default()
    }
}

impl Transport for Arc<Udp> {
    fn id(&self, address: SocketAddr) -> Id {
        self.addresses.id(address)
    }

    fn send_as(&self, to: Id, frame: &[u8], class: Class) -> io::Result<()> {
        self.send_frame(self.addressee(to)?, frame, class)
    }

    fn round_trip(&self, to: Id) -> Option<Duration> {
        Some(self.quic.round_trip(&self.addressee(to).ok()?, SystemClock.now()))
    }

    fn packets(&self, to: Id) -> Option<Packets> {
        self.quic.packets(&self.addressee(to).ok()?, SystemClock.now())
    }

    fn is_at_address(&self, to: Id) -> Option<bool> {
        self.quic.is_at_address(&self.addressee(to).ok()?, SystemClock.now())
    }

    fn on_call(&self, role: Party, from: SocketAddr) {
        self.quic.if_started(|connections| connections.on_call(role, from));
    }

    fn network(&self) -> Network {
        Udp::network(self)
    }
}

impl Udp {
    /// Sends a frame to a role of a member, at the addresses that this book has of it.
    pub fn send_by(&self, book: &Addresses, role: Party, frame: &[u8]) -> io::Result<()> {
        self.send_frame(self.role_in(book, role), frame, Class::Plain)
    }

    fn role_in(&self, book: &Addresses, role: Party) -> Addressee {
        let mut ways = book.ways(role);
        for way in &mut ways {
            *way = self.mapped(*way);
        }
        Addressee::Role(role, ways)
    }

    fn addressee(&self, to: Id) -> io::Result<Addressee> {
        match Party::of(to) {
            Party::Client => match self.addresses.of_client(to) {
                Some(address) => Ok(Addressee::Asker(self.mapped(address))),
                None => Err(io::Error::other("its address was forgotten")),
            },
            role => Ok(self.role_in(&self.addresses, role)),
        }
    }

    fn send_frame(&self, to: Addressee, frame: &[u8], class: Class) -> io::Result<()> {
        if let Addressee::Role(role, ways) = &to
            && let Some(way) = ways.first().map(|way| canonical(*way))
        {
            if let Some((link, own)) = self.local.as_ref().filter(|_| local::is_local(way)) {
                return link.send(*own, way, frame);
            }
            if self.is_of_member() {
                self.traffic.count_sent(*role, frame);
            }
        }
        self.with_connections(|connections, now, output| {
            connections.send(&to, frame, class, now, output)
        })?
    }

    /// Gives a flood its lane. Only a datagram tells which of the machine's addresses is flooded.
    #[cold]
    fn set_flood_apart(&self, came: &RecvMeta) {
        let mut to = self.address;
        if let Some(ip) = came.dst_ip.filter(|_| to.ip().is_unspecified()) {
            to = self.mapped(SocketAddr::new(ip, to.port()));
            // A link-local address needs its link.
            if let (SocketAddr::V6(to), Some(link)) = (&mut to, came.interface_index) {
                to.set_scope_id(link);
            }
        }
        if let Err(error) = self.floods.open(&self.socket, came.addr, to, SystemClock.now()) {
            tracing::debug!(%error, flood = %came.addr, "cannot set a flood apart");
        }
    }

    /// The number of datagrams of floods that the operating system has dropped at their lanes.
    pub fn dropped_of_floods(&self) -> u64 {
        self.floods.dropped()
    }

    pub(super) fn socket(&self) -> &UdpSocket {
        &self.socket
    }

    /// Receives by one system call, and passes on each of its errors.
    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<Received> {
        Ok(match self.offload.receive(&self.socket, buffer)? {
            // An empty datagram is a wake-up, or comes from a stranger. In both cases, there is nothing to read.
            RecvMeta { len: 0, .. } => Received::Nothing,
            ref came @ RecvMeta { addr: from, len: length, stride: each, dst_ip, .. } => {
                if self.floods.take_found(from) {
                    self.set_flood_apart(came);
                }
                // A socket with one address answers from that anyway.
                let to = dst_ip.filter(|_| self.address.ip().is_unspecified());
                Received::Datagrams { from, to, length, each }
            }
        })
    }

    pub fn network(&self) -> Network {
        let buffer = self.buffer;
        let dropped = if self.is_owner() { dropped(&self.socket) } else { Some(0) };
        let together = self.offload.together();
        let datagram = self.quic.settings().packet_size();
        Network { datagram, together, buffer_wanted: RECEIVE_BUFFER, buffer, dropped }
    }
}

impl Source for Udp {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
        if let Some(inlet) = self.inlet() {
            return Ok(inlet.wait(TIMEOUT));
        }
        if self.floods.have_turn(|| self.has_more()) {
            if let Some(received) = self.floods.receive(buffer, SystemClock.now()) {
                return Ok(received);
            }
            self.set_patience(if self.floods.has_lanes() { LANE_TIMEOUT } else { TIMEOUT })?;
        }
        match self.read(buffer) {
            Err(error) if is_passing(&error) => Ok(Received::Nothing),
            received => received,
        }
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        let earlier = frames.len();
        match &self.reading {
            Reading::Alone => self.admit_packets(received, buffer, frames),
            Reading::ForBoth(inlet) => {
                self.admit_packets(received, buffer, frames);
                inlet.divert(frames, earlier);
            }
            Reading::Through(inlet) => inlet.take(frames),
        }
        if self.is_of_member() {
            self.traffic.count_received(frames.split_at(earlier).1);
        }
    }

    fn has_more(&self) -> bool {
        match self.inlet() {
            Some(inlet) => inlet.has_frames(),
            None => sockets::has_datagram(&self.socket),
        }
    }

    /// Wakes the waiting thread by sending an empty datagram to the socket itself. If the empty datagram is lost, the
    /// waiting thread still checks after [`TIMEOUT`] whether it must stop. A longer wait needs a
    /// [`Waiter`](super::waiter::Waiter).
    fn wake(&self) {
        if let Some(inlet) = self.inlet() {
            return inlet.wake();
        }
        let local: IpAddr = match self.address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            // Many containers have no `::1`, and such a socket has both versions of IP.
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(),
            own => own,
        };
        let own = SocketAddr::new(local, self.address.port());
        if let Err(error) = sockets::send_now(&self.socket, &[], own) {
            tracing::debug!(%error, address = %self.address, "cannot wake the thread that waits for a datagram");
        }
    }
}

/// The total size of an IPv6 header and a UDP header, in bytes; an IPv4 header is smaller.
const HEADERS: usize = 48;

/// The state of a socket, for status reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The maximum size of a sent datagram, in bytes. QUIC finds out how much of that each path carries.
    pub datagram: usize,
    /// The maximum number of datagrams in one system call; 1 without segmentation offload.
    pub together: usize,
    /// The size of the receive buffer that the socket requested, in bytes.
    pub buffer_wanted: usize,
    /// The size of the receive buffer that the operating system provided, in bytes.
    pub buffer: usize,
    /// The number of datagrams that the operating system has dropped at this socket, mostly because the receive buffer
    /// was full. The number is `None` if the operating system does not report it.
    pub dropped: Option<u64>,
}

impl Default for Network {
    fn default() -> Self {
        let (together, buffer_wanted, buffer) = (1, 0, 0);
        Network { datagram: USUAL_PACKET, together, buffer_wanted, buffer, dropped: None }
    }
}

/// The maximum size of a datagram over the loopback interface, in bytes. The size depends on the MTU of the interface,
/// and is 8 KiB if the MTU is unknown.
pub fn loopback_path() -> usize {
    let fits = |mtu: usize| mtu.saturating_sub(HEADERS).clamp(MIN_PACKET, MAX_DATAGRAM);
    mtu_of_loopback().map_or(PLAIN_DATAGRAM, fits)
}

#[cfg(all(test, feature = "full"))]
mod tests;
