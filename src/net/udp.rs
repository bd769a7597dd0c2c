//! UDP sockets, the maximum size of their datagrams, and the addresses that belong to actor ids.

mod connections;
mod readable;
pub(crate) mod shared;
pub mod timer;
mod traffic;

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quinn_udp::RecvMeta;
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockRef, Socket, Type};
use stateright::actor::Id;
use synod_paxos::epoch::actor_id;
use synod_paxos::limits::MAX_DATAGRAM;

use self::readable::ReadableClients;
use self::shared::Reading;
use self::timer::Alarm;
use self::traffic::Traffic;
use super::floods::Floods;
use super::pump::{Received, Source};
use super::quic::{self, Quic, Ticket};
use crate::env::counters::Counter;
use crate::env::rate_limit::RateLimit;
use crate::env::{Clock, Random, SystemClock, SystemRandom};
use crate::membership::party::Party;
use crate::system::sockets::{self, Offload, PLAIN_DATAGRAM, dropped, is_passing, mtu_of_loopback};
use crate::wire::authenticator::{Authenticator, Denied, REFUSAL, room};
use crate::wire::datagram::Datagram;
use crate::wire::fragments::LEAST_PATH;
use crate::wire::keys::{Key, Keyring};

/// The size of the receive buffer that a socket requests, in bytes. The kernel may provide a smaller buffer.
const RECEIVE_BUFFER: usize = 4 * 1024 * 1024;

/// The size of the send buffer that a member's socket requests, in bytes. The kernel may provide a smaller one.
const MEMBER_SEND_BUFFER: usize = 1024 * 1024;

/// While a thread waits for a datagram, it checks at this interval whether it must stop, so the thread stops even if
/// its wake-up is lost.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(250);

/// While some address [floods](super::floods) the socket, a waiting thread looks for its datagrams at this interval.
const LANE_TIMEOUT: Duration = Duration::from_millis(1);

/// A UDP socket. It sends a frame by [QUIC](quic), or as a plain datagram, which it cuts into
/// [fragments](crate::wire::fragments) if the network path needs that.
///
/// **Architecture invariant: no send waits.** If the operating system has no room for a datagram, the send fails. For
/// some seconds, the operating system keeps datagrams to a machine that is off, and counts them against the socket that
/// has sent them. So a member sends to each other member through a socket of its own. If a machine is off, only the
/// datagrams to that machine are lost. The sending sockets have ports of their own, so nothing may depend on the source
/// port of a member's datagram. QUIC has no such sockets. It sends only a few packets a second to a peer that acknowledges
/// nothing, and the send buffer has room for those.
#[derive(Debug)]
pub struct Udp {
    socket: UdpSocket,
    offload: Arc<Offload>,
    address: SocketAddr,
    /// The sockets that send to other members. Those of former members are closed when the next one is opened.
    outgoing: Mutex<BTreeMap<Party, Arc<Outgoing>>>,
    addresses: Addresses,
    /// The maximum size of a sent datagram, in bytes.
    path: usize,
    /// The size of the receive buffer, in bytes.
    buffer: usize,
    /// True once the socket has logged the warning that its datagrams are too large for the network.
    has_warned: AtomicBool,
    /// The socket's read timeout.
    patience: Mutex<Duration>,
    /// These three, and `offload`, belong to both roles if the socket is [shared].
    authenticator: Arc<Authenticator>,
    quic: Arc<Quic>,
    alarm: Arc<Alarm>,
    floods: Floods,
    readable_clients: Mutex<ReadableClients>,
    /// The limits for refusals that the socket sends, and for warnings about keys.
    limits: Mutex<(RateLimit, RateLimit)>,
    reading: Reading,
    /// The numbers of datagrams that the authenticator has dropped.
    pub unauthenticated: Counter,
    pub replayed: Counter,
    /// The number of QUIC's packets that had no connection, or no room for their handshake.
    pub unconnected: Counter,
    pub traffic: Traffic,
}

/// A socket that only sends, to one member.
#[derive(Debug)]
struct Outgoing {
    socket: UdpSocket,
    /// Its own, so that no client's route can switch it off.
    offload: Offload,
}

impl Outgoing {
    /// Binds a socket to this address, at a port that the operating system chooses.
    fn bind(from: IpAddr) -> io::Result<Self> {
        let socket = open(SocketAddr::new(from, 0))?;
        let offload = Offload::new(&socket)?;
        socket.set_nonblocking(true)?;
        Ok(Outgoing { socket, offload })
    }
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

fn rate_limits() -> (RateLimit, RateLimit) {
    (RateLimit::new(10, Duration::from_secs(1)), RateLimit::new(1, Duration::from_secs(10)))
}

impl Udp {
    /// Binds a socket to an address. With port 0, the operating system chooses a port. On a loopback address, datagrams
    /// have at most [`loopback_path`] bytes, and otherwise at most [`PATH`] bytes.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let path = if address.ip().is_loopback() { loopback_path() } else { PATH };
        Udp::bind_to_path(address, path)
    }

    /// Binds a socket to an address, and limits its datagrams to `path` bytes.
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
        let (address, addresses) = (socket.local_addr()?, Addresses::default());
        addresses.keep(address);
        let name = SystemRandom.unique()? as u64;
        let (outgoing, has_warned) = (Mutex::default(), AtomicBool::new(false));
        let quic = Quic::new(quic::Settings {
            keyring: Arc::default(),
            role: None,
            path,
            batch: offload.together(),
            seed: SystemRandom.unique()?,
        });
        Ok(Udp {
            socket,
            offload: Arc::new(offload),
            address,
            outgoing,
            addresses,
            path,
            buffer,
            has_warned,
            patience: Mutex::new(TIMEOUT),
            authenticator: Arc::new(Authenticator::new(Arc::default(), name, false)),
            quic: Arc::new(quic),
            alarm: Arc::default(),
            floods: Floods::new(buffer),
            readable_clients: Mutex::default(),
            limits: Mutex::new(rate_limits()),
            reading: Reading::Alone,
            unauthenticated: Counter::default(),
            replayed: Counter::default(),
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
        let name = self.authenticator.name();
        self.authenticator =
            Arc::new(Authenticator::new(Arc::clone(keyring), name, role.is_some()));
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

    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.authenticator.keyring
    }

    pub fn quic(&self) -> &Quic {
        &self.quic
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The addresses of members and clients, as this socket knows them.
    pub fn addresses(&self) -> &Addresses {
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
    fn send(&self, to: Id, frame: &[u8]) -> io::Result<()>;

    /// Sends a frame whose answer goes to the source address, because the addressee knows no other address of the
    /// sender. So the frame comes from the address at which this transport listens.
    fn ask(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        self.send(to, frame)
    }

    /// Sends a frame that tests whether a firewall lets this member in. So it must not look like an answer, as a frame in
    /// a connection would. It has no secret, and is a plain datagram unless the key forbids that.
    fn probe(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        self.send(to, frame)
    }

    /// Like [`send`](Self::send), and keeps the ticket for as long as the frame is on its way.
    fn send_with_ticket(&self, to: Id, frame: &[u8], _ticket: Ticket) -> io::Result<()> {
        self.send(to, frame)
    }

    /// Returns the round trip to a peer that is reached by QUIC; `None` if it gets plain datagrams.
    fn round_trip(&self, _to: Id) -> Option<Duration> {
        None
    }

    /// Tells the transport which version of the protocol the cluster speaks, and the newest that this program can.
    fn set_versions(&self, _in_use: u8, _newest: u8) {}

    /// Says what others can read on the network although there are keys, and what an operator can do about that.
    fn readable_traffic(&self) -> Option<String> {
        None
    }

    fn network(&self) -> Network {
        Network::default()
    }
}

impl Transport for Arc<Udp> {
    fn id(&self, address: SocketAddr) -> Id {
        self.addresses.id(address)
    }

    fn send(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        self.send_from(Port::Any, to, frame, None)
    }

    fn probe(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        if self.keyring().read().must_encrypt() {
            return self.send_from(Port::Any, to, frame, None);
        }
        self.send_plain(Port::Any, Party::of(to), self.destination(to)?, frame)
    }

    fn send_with_ticket(&self, to: Id, frame: &[u8], ticket: Ticket) -> io::Result<()> {
        self.send_from(Port::Any, to, frame, Some(ticket))
    }

    fn round_trip(&self, to: Id) -> Option<Duration> {
        self.quic.round_trip(self.quic.addressee(Party::of(to), self.destination(to).ok()?))
    }

    fn set_versions(&self, in_use: u8, newest: u8) {
        self.quic.set_versions(in_use, newest);
    }

    fn readable_traffic(&self) -> Option<String> {
        Udp::readable_traffic(self, SystemClock.now())
    }

    fn ask(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        Udp::send(self, to, frame)
    }

    fn network(&self) -> Network {
        Udp::network(self)
    }
}

/// The port from which a plain datagram to a member is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Port {
    Listening,
    Any,
}

impl Udp {
    /// Sends a frame from the address of this socket.
    pub fn send(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        self.send_from(Port::Listening, to, frame, None)
    }

    fn send_from(
        &self,
        port: Port,
        to: Id,
        frame: &[u8],
        ticket: Option<Ticket>,
    ) -> io::Result<()> {
        // Any frame can name a member. Only one with an address may cost a socket or a connection.
        let address = self.destination(to)?;
        let party = Party::of(to);
        if self.authenticator.is_member {
            self.traffic.count_sent(party, frame);
        }
        let addressee = self.quic.addressee(party, address);
        if self.quic.carries(addressee) {
            return self.with_connections(|connections, now, output| {
                connections.send(addressee, frame, ticket, now, output)
            })?;
        }
        self.send_plain(port, party, address, frame)
    }

    fn send_plain(
        &self,
        port: Port,
        party: Party,
        address: SocketAddr,
        frame: &[u8],
    ) -> io::Result<()> {
        let asker = if party == Party::Client { Some(canonical(address)) } else { None };
        let key = self.authenticator.key_for(asker, self.quic.is_started())?;
        if port == Port::Listening || party == Party::Client {
            return self.send_through(&self.socket, &self.offload, key, address, frame);
        }
        let Outgoing { socket, offload } = &*self.outgoing(party)?;
        self.send_through(socket, offload, key, address, frame)
    }

    fn admit_datagrams(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        let mut has_packets = false;
        for (from, bytes) in received.datagrams(buffer) {
            if self.quic.takes(bytes) {
                has_packets = true;
            } else {
                frames.extend(self.admit_plain(from, bytes));
            }
        }
        if has_packets {
            self.admit_packets(received, buffer, frames);
        }
    }

    /// Returns the frame of a plain datagram, if it is let in.
    fn admit_plain(&self, from: SocketAddr, bytes: &[u8]) -> Option<Datagram> {
        let opened = self.authenticator.open(canonical(from), bytes);
        if self.authenticator.is_member && !opened.as_ref().is_ok_and(Datagram::is_of_member) {
            self.floods.count(from, bytes.len(), || self.has_more());
        }
        match opened {
            _ if bytes == REFUSAL => self.on_unauthenticated(from, true),
            // Somebody dials a member that has no keys.
            Ok(_) if quic::is_initial(bytes) => self.on_unauthenticated(from, false),
            Ok(opened) => {
                self.note_if_readable_request(&opened, || SystemClock.now());
                return Some(Datagram { from, ..opened });
            }
            Err(Denied::Unauthenticated) => self.on_unauthenticated(from, false),
            Err(Denied::Replayed) => self.replayed.add(1),
        }
        None
    }

    /// Sends a datagram. Threads wait for datagrams at this socket, so the socket is blocking, but this call never
    /// waits.
    fn send_now(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        sockets::send_now(&self.socket, datagram, to)
    }

    fn destination(&self, to: Id) -> io::Result<SocketAddr> {
        let nowhere = || {
            io::Error::other(
                "its address is unknown: the name has none, or the address was forgotten",
            )
        };
        Ok(self.mapped(self.addresses.address(to).ok_or_else(nowhere)?))
    }

    /// Tells the operators of both sides, now and then, that their keys do not match.
    fn on_unauthenticated(&self, from: SocketAddr, is_refusal: bool) {
        let (mut limits, now) =
            (self.limits.lock().unwrap_or_else(PoisonError::into_inner), SystemClock.now());
        self.unauthenticated.add(1);
        if !is_refusal && self.authenticator.is_member && limits.0.allows(now) {
            let _ = self.send_now(REFUSAL, from);
        }
        let from = canonical(from);
        if is_refusal {
            self.keyring().set_refuser(Some(from));
        }
        if limits.1.allows(now) {
            let words = match is_refusal {
                true => self.keyring().read().refused_by(from),
                false if self.keyring().read().is_certified => {
                    format!(
                        "{from} has shown no certificate of a member; its datagrams are dropped"
                    )
                }
                false => format!(
                    "{from} sends datagrams without a key that is valid here; they are dropped"
                ),
            };
            tracing::warn!(event = "keys", "{words}");
        }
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

    /// The socket that sends to this member. The first call for a member opens the socket.
    fn outgoing(&self, member: Party) -> io::Result<Arc<Outgoing>> {
        let mut outgoing = self.outgoing.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = outgoing.get(&member) {
            return Ok(Arc::clone(known));
        }
        outgoing.retain(|known, _| self.addresses.met().members.contains_key(known));
        let new = Arc::new(Outgoing::bind(self.address.ip())?);
        outgoing.insert(member, Arc::clone(&new));
        Ok(new)
    }

    /// The fragments of a large frame share a system call, if the system supports it.
    fn send_through(
        &self,
        socket: &UdpSocket,
        offload: &Offload,
        key: Option<Key>,
        to: SocketAddr,
        frame: &[u8],
    ) -> io::Result<()> {
        if frame.len() <= room(key, self.path) {
            return self.explained(sockets::send_now(
                socket,
                &self.authenticator.seal(key, frame),
                to,
            ));
        }
        let parts = self.authenticator.seal_parts(key, frame, self.path)?;
        let together = offload.together().min(MAX_DATAGRAM / self.path).max(1);
        let mut calls = parts.chunks(together * self.path);
        self.explained(calls.try_for_each(|all| offload.send(socket, all, self.path, to)))
    }

    /// Returns the argument `sent` unchanged. If `sent` shows that a datagram is too large for the network, the socket
    /// logs once what an operator can do. The operating system never fragments the datagrams of this socket.
    fn explained(&self, sent: io::Result<()>) -> io::Result<()> {
        let is_too_large = sent.as_ref().is_err_and(quinn_udp::is_msg_size_err);
        if is_too_large && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "datagrams of {} bytes are more than the network interface carries, and are not sent: \
                 the cluster's file should have less as `datagram` under [network]",
                self.path
            );
        }
        sent
    }

    pub(super) fn socket(&self) -> &UdpSocket {
        &self.socket
    }

    /// Receives by one system call, and passes on each of its errors.
    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<Received> {
        Ok(match self.offload.receive(&self.socket, buffer)? {
            // An empty datagram is a wake-up, or comes from a stranger. In both cases, there is nothing to read.
            RecvMeta { len: 0, .. } => Received::Nothing,
            ref came @ RecvMeta { addr: from, len: length, stride: each, .. } => {
                if self.floods.take_found(from) {
                    self.set_flood_apart(came);
                }
                Received::Datagrams { from, length, each }
            }
        })
    }

    pub fn network(&self) -> Network {
        let buffer = self.buffer;
        let dropped = if self.is_owner() { dropped(&self.socket) } else { Some(0) };
        let together = self.offload.together();
        Network { datagram: self.path, together, buffer_wanted: RECEIVE_BUFFER, buffer, dropped }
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
            Reading::Alone => self.admit_datagrams(received, buffer, frames),
            Reading::ForBoth(inlet) => {
                self.admit_datagrams(received, buffer, frames);
                inlet.divert(frames, earlier);
            }
            Reading::Through(inlet) => inlet.take(frames),
        }
        if self.authenticator.is_member {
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
        if let Err(error) = self.send_now(&[], own) {
            tracing::debug!(%error, address = %self.address, "cannot wake the thread that waits for a datagram");
        }
    }
}

/// The default maximum size of a datagram to another machine, in bytes. Every IPv6 link can carry datagrams of this
/// size without fragmentation (RFC 8200, section 5), and so can the usual tunnels.
pub const PATH: usize = 1280 - HEADERS;

/// The total size of an IPv6 header and a UDP header, in bytes; an IPv4 header is smaller.
const HEADERS: usize = 48;

/// The state of a socket, for status reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The maximum size of a sent datagram, in bytes. Larger frames are sent in fragments.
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
        Network { datagram: MAX_DATAGRAM, together, buffer_wanted, buffer, dropped: None }
    }
}

/// The maximum size of a datagram over the loopback interface, in bytes. The size depends on the MTU of the interface,
/// and is 8 KiB if the MTU is unknown.
pub fn loopback_path() -> usize {
    let fits = |mtu: usize| mtu.saturating_sub(HEADERS).clamp(LEAST_PATH, MAX_DATAGRAM);
    mtu_of_loopback().map_or(PLAIN_DATAGRAM, fits)
}

/// The bit that is set in the actor ids of IPv6 addresses. The actor ids of IPv4 addresses have only 48 bits.
const V6: u64 = 1 << 63;

/// The maximum number of clients' IPv6 addresses that a node remembers. Beyond this number, the node forgets the oldest
/// address, and datagrams to that address are lost.
pub const MOST_ADDRESSES: usize = 16 * 1024;

/// The canonical form of an address, in which an IPv4 address mapped to IPv6 becomes a plain IPv4 address. A link-local
/// address keeps its scope, which says to which of several links it belongs.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    match (address, address.ip().to_canonical()) {
        (SocketAddr::V6(v6), IpAddr::V6(ip)) => {
            SocketAddrV6::new(ip, v6.port(), 0, v6.scope_id()).into()
        }
        (_, ip) => SocketAddr::new(ip, address.port()),
    }
}

/// Maps actor ids to addresses and back.
///
/// The actor id of a member contains its role ([`Party`]), so the member may have any address. The actor id of a client
/// contains its address. A Stateright id has 64 bits, which is enough for an IPv4 address with its port, but not for an
/// IPv6 address. Each node assigns numbers to the IPv6 addresses that it meets. These numbers are valid only at the
/// node that assigned them, and are never sent.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<Met>);

/// The addresses of members, and the IPv6 addresses that have a number.
#[derive(Debug, Default)]
struct Met {
    members: BTreeMap<Party, SocketAddr>,
    /// The number of times that the members have changed.
    generation: u64,
    /// The IPv6 addresses that the node never forgets.
    kept: Vec<SocketAddrV6>,
    /// The IPv6 addresses that the node may forget, in a ring buffer. If the buffer is full, a new address replaces the
    /// oldest address.
    passing: Vec<(u64, SocketAddrV6)>,
    ids: HashMap<SocketAddrV6, u64>,
    /// The number of addresses that were ever put into the ring buffer.
    count: u64,
}

impl Addresses {
    pub fn place(&self, member: Party, address: SocketAddr) {
        self.met().members.insert(member, address);
    }

    /// Forgets the addresses of all other members. Returns the new generation.
    pub fn renew(&self, keeps: impl Fn(Party) -> bool) -> u64 {
        let mut met = self.met();
        met.members.retain(|member, _| keeps(*member));
        met.generation += 1;
        met.generation
    }

    /// Places members, unless the addresses have been renewed since this generation. Returns false if they have.
    pub fn place_in(
        &self,
        generation: u64,
        members: impl IntoIterator<Item = (Party, SocketAddr)>,
    ) -> bool {
        let mut met = self.met();
        let is_current = met.generation == generation;
        met.members.extend(members.into_iter().filter(|_| is_current));
        is_current
    }

    fn met(&self) -> MutexGuard<'_, Met> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the actor id of an address that the node must never forget, such as the socket's own address.
    pub fn keep(&self, address: SocketAddr) -> Id {
        self.id_of(address, Met::keep)
    }

    pub fn id(&self, address: SocketAddr) -> Id {
        self.id_of(address, Met::pass)
    }

    fn id_of(&self, address: SocketAddr, number: fn(&mut Met, SocketAddrV6) -> u64) -> Id {
        match canonical(address) {
            SocketAddr::V4(address) => Id::from(address),
            SocketAddr::V6(address) => {
                let mut met = self.met();
                let known = met.ids.get(&address).copied();
                actor_id::id_of(V6 | known.unwrap_or_else(|| number(&mut met, address)))
            }
        }
    }

    /// The address that belongs to an actor id; `None` if the node does not know the address or has forgotten it.
    pub fn address(&self, id: Id) -> Option<SocketAddr> {
        let member = Party::of(id);
        if member != Party::Client {
            return self.met().members.get(&member).copied();
        }
        let number = actor_id::number_of(id);
        if number & V6 == 0 {
            return Some(SocketAddrV4::from(id).into());
        }
        self.met().address(number & !V6).map(SocketAddr::V6)
    }
}

/// The addresses that the node never forgets have numbers below this limit.
const PASSING: u64 = 1 << 32;

impl Met {
    fn keep(&mut self, address: SocketAddrV6) -> u64 {
        let number = self.kept.len() as u64;
        self.kept.push(address);
        self.ids.insert(address, number);
        number
    }

    fn pass(&mut self, address: SocketAddrV6) -> u64 {
        let number = PASSING + self.count;
        let place = (self.count % MOST_ADDRESSES as u64) as usize;
        self.count += 1;
        self.ids.insert(address, number);
        match self.passing.get_mut(place) {
            None => self.passing.push((number, address)),
            Some(oldest) => {
                let (_, forgotten) = std::mem::replace(oldest, (number, address));
                self.ids.remove(&forgotten);
            }
        }
        number
    }

    fn address(&self, number: u64) -> Option<SocketAddrV6> {
        let Some(passing) = number.checked_sub(PASSING) else {
            return self.kept.get(number as usize).copied();
        };
        let place = (passing % MOST_ADDRESSES as u64) as usize;
        let (there, address) = self.passing.get(place)?;
        (*there == number).then_some(*address)
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{AcceptorId, LeaderId};

    use super::*;
    use crate::wire::keys::{Access, Keys};
    use crate::wire::{HEADER, Header, Kind, open, seal};

    /// Sends a datagram there and back between two sockets. A wake-up must not count as a datagram.
    fn there_and_back(local: &str) -> io::Result<()> {
        let bind = || Udp::bind(local.parse().unwrap()).map(Arc::new);
        let (one, two) = (bind()?, bind()?);
        let mut buffer = [0; 16];
        one.wake();
        assert_eq!(one.receive(&mut buffer)?, Received::Nothing);
        one.send(one.addresses().keep(two.address()), b"there")?;
        assert_eq!(two.receive(&mut buffer)?, Received::one(5, one.address()));
        let from = one.address();
        Transport::send(&two, Transport::id(&two, from), b"back")?;
        assert_eq!(one.receive(&mut buffer)?, Received::one(4, two.address()));
        Ok(())
    }

    /// The operating system counts the datagrams to a machine that is off against the socket that has sent them.
    #[test]
    fn each_member_has_a_socket_of_its_own() {
        let bind = || Udp::bind("127.0.0.1:0".parse().unwrap()).map(Arc::new).unwrap();
        let (one, two) = (bind(), bind());
        let members = [Party::Leader(LeaderId(0)), Party::Acceptor(AcceptorId(0))];
        members.iter().for_each(|member| one.addresses().place(*member, two.address()));
        let source = |sent: io::Result<()>| {
            sent.unwrap();
            match two.receive(&mut [0; 16]).unwrap() {
                Received::Datagrams { from, .. } => from,
                Received::Nothing => panic!("nothing has arrived"),
            }
        };
        let [leader, acceptor] = members.map(|member| member.id().unwrap());
        let first = source(Transport::send(&one, leader, b"one"));
        assert_eq!(source(Transport::send(&one, leader, b"two")), first);
        assert_ne!(source(Transport::send(&one, acceptor, b"three")), first);
        let client = Transport::id(&one, two.address());
        assert_eq!(source(Transport::send(&one, client, b"a reply")), one.address());
        assert_eq!(source(one.ask(leader, b"a stranger may answer")), one.address());
    }

    #[test]
    fn only_members_with_an_address_keep_a_socket() {
        let bind = || Udp::bind("127.0.0.1:0".parse().unwrap()).map(Arc::new).unwrap();
        let sender = bind();
        let receiver = bind();
        for place in 0..10 {
            let member = Party::Leader(LeaderId(place));
            sender.addresses().renew(|_| false);
            sender.addresses().place(member, receiver.address());
            Transport::send(&sender, member.id().unwrap(), b"to a member").unwrap();
            let unknown = Party::Leader(LeaderId(100 + place)).id().unwrap();
            Transport::send(&sender, unknown, b"to nobody").unwrap_err();
            assert!(sender.outgoing.lock().unwrap().keys().eq([&member]));
        }
    }

    /// Sends frames that are larger than the maximum size of a datagram.
    #[test]
    fn parts_arrive_as_they_were_cut() {
        let bind = || Udp::bind_to_path("127.0.0.1:0".parse().unwrap(), 1400).unwrap();
        let (one, two) = (bind(), bind());
        let one = Arc::new(one);
        let member = Party::Leader(LeaderId(0));
        one.addresses().place(member, two.address());
        let (client, member) = (one.addresses().keep(two.address()), member.id().unwrap());
        for (length, to) in [1401, 2800, 40_000, MAX_DATAGRAM - HEADER]
            .into_iter()
            .flat_map(|length| [(length, client), (length, member)])
        {
            let body = vec![7; length - HEADER];
            let frame = seal(Kind::Protocol, Header::NOBODYS, [vec![0; HEADER], body].concat());
            let (frame, mut buffer) = (frame.unwrap(), vec![0; MAX_DATAGRAM + 1]);
            Transport::send(&one, to, &frame).unwrap();
            let expected = crate::wire::fragments::cut(&frame, 1400).unwrap();
            let mut came = Vec::new();
            while came.len() < expected.len() {
                let received = two.receive(&mut buffer).unwrap();
                two.admit(received, &buffer, &mut came);
            }
            let lengths = |parts: &[Vec<u8>]| parts.iter().map(Vec::len).collect::<Vec<_>>();
            let came: Vec<Vec<u8>> = came.into_iter().map(|datagram| datagram.bytes).collect();
            assert_eq!(lengths(&came), lengths(&expected));
            assert!(came.iter().all(|part| open(part).unwrap().kind == Kind::Fragment));
        }
    }

    #[test]
    fn datagrams_go_there_and_back_by_ipv4_and_ipv6() {
        there_and_back("127.0.0.1:0").unwrap();
        if let Err(error) = UdpSocket::bind("[::1]:0") {
            return eprintln!("skipped, as this machine has no IPv6: {error}");
        }
        there_and_back("[::1]:0").unwrap();
    }

    /// A firewall that lets only answers in must stop a probe, and would pass a frame in a connection.
    #[test]
    fn a_probe_is_a_plain_datagram_from_another_port_unless_the_key_forbids_that() {
        for is_encrypted in [false, true] {
            let key = Key { is_encrypted, ..Key::new([1; 32], Access::Member) };
            let keyring = Arc::<Keyring>::default();
            keyring.set(Keys {
                valid: vec![key],
                own: Some(key),
                is_required: true,
                ..Keys::default()
            });
            let sender = Udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let sender = Arc::new(sender.with_keys(&keyring, Some("n1/leader".to_owned())));
            sender.set_versions(quic::FIRST_VERSION, quic::FIRST_VERSION);
            let (peer, party) =
                (UdpSocket::bind("127.0.0.1:0").unwrap(), Party::Leader(LeaderId(1)));
            peer.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            sender.addresses().place(party, peer.local_addr().unwrap());

            sender.probe(party.id().unwrap(), b"a probe").unwrap();
            let mut buffer = [0; 2000];
            let (length, from) = peer.recv_from(&mut buffer).unwrap();
            assert_eq!(quic::is_packet(&buffer[..length]), is_encrypted);
            assert_eq!(from == sender.address(), is_encrypted);
        }
    }

    #[test]
    fn the_connections_learn_whether_their_socket_has_unread_datagrams() {
        let udp = Udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let has_unread = || quic::Output::has_unread(&&udp);
        assert!(!has_unread());
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"unread", udp.address()).unwrap();
        // This waits for the datagram.
        udp.socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        udp.socket.peek_from(&mut [0; 10]).unwrap();
        assert!(has_unread());
        udp.socket.recv_from(&mut [0; 10]).unwrap();
        assert!(!has_unread());
    }

    fn v6(number: u16) -> SocketAddr {
        format!("[2001:db8::{number:x}]:7101").parse().unwrap()
    }

    #[test]
    fn ids_and_addresses_belong_together() {
        let addresses = Addresses::default();
        let v4: SocketAddr = "192.0.2.1:7101".parse().unwrap();
        for address in [v4, v6(1), v6(2), v6(1)] {
            let id = addresses.id(address);
            assert_eq!(addresses.address(id), Some(address));
            assert_eq!(addresses.id(address), id);
        }
        assert_ne!(addresses.id(v6(1)), addresses.id(v6(2)));
        // The same link-local address on two links belongs to two clients.
        for address in ["[fe80::7%2]:7101", "[fe80::7%3]:7101"].map(|it| it.parse().unwrap()) {
            assert_eq!(addresses.address(addresses.id(address)), Some(address));
        }
        let mapped = "[::ffff:192.0.2.1]:7101".parse().unwrap();
        assert_eq!(addresses.id(mapped), addresses.id(v4));
    }

    #[test]
    fn the_oldest_addresses_are_forgotten_and_kept_ones_never() {
        let addresses = Addresses::default();
        let member = addresses.keep(v6(0));
        let first = addresses.id(v6(1));
        for number in 2..MOST_ADDRESSES as u16 + 2 {
            addresses.id(v6(number));
        }
        assert_eq!(addresses.address(first), None);
        assert_eq!(addresses.address(member), Some(v6(0)));
        assert_eq!(addresses.id(v6(0)), member);
        let again = addresses.id(v6(1));
        assert_ne!(again, first, "an id never stands for another address");
        assert_eq!(addresses.address(again), Some(v6(1)));
    }

    #[test]
    fn the_loopback_interface_takes_datagrams_of_loopback_path() {
        let path = loopback_path();
        assert!((LEAST_PATH..=MAX_DATAGRAM).contains(&path));
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.send_to(&vec![0; path], socket.local_addr().unwrap()).unwrap();
        let mut buffer = vec![0; MAX_DATAGRAM + 1];
        assert_eq!(socket.recv(&mut buffer).unwrap(), path);
    }

    /// A connected socket takes the address that the route prefers, so a lane must be bound to the flooded one.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_flood_at_a_second_address_gets_a_lane_whose_drops_are_counted() {
        for everywhere in ["0.0.0.0:0", "[::]:0"] {
            let member = Udp::bind(everywhere.parse().unwrap()).unwrap();
            let mut member = member.with_keys(&Arc::default(), Some("n1/leader".to_owned()));
            member.floods = Floods::new(8192);
            let flood = UdpSocket::bind("127.0.0.1:0").unwrap();
            let to = SocketAddr::from(([127, 0, 0, 2], member.address().port()));
            let burst = || (0..100).for_each(|_| assert!(flood.send_to(&[0; 100], to).is_ok()));
            let mut buffer = [0; 200];
            burst();
            while member.has_more() {
                let received = member.receive(&mut buffer).unwrap();
                member.admit(received, &buffer, &mut Vec::new());
            }
            burst();
            assert!(!member.has_more(), "the flood stays out of the member's socket");
            let later = Instant::now() + Duration::from_secs(3600);
            let dropped = member.dropped_of_floods();
            let kept =
                std::iter::from_fn(|| member.floods.receive(&mut buffer, Instant::now())).count();
            assert!(dropped > 0 && dropped + kept as u64 == 100, "{dropped} and {kept}");
            assert!(
                member.floods.receive(&mut buffer, later).is_none() && !member.floods.has_lanes()
            );
            assert_eq!(member.dropped_of_floods(), dropped, "a closed lane still counts");
        }
    }
}
