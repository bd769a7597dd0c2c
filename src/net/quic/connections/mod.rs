//! All QUIC connections of one socket, without IO, clock or thread.
//!
//! The owner calls [`send`](Connections::send) for each frame, [`receive`](Connections::receive) for the packets that
//! arrive, and [`on_deadline`](Connections::on_deadline) at the [`deadline`](Connections::deadline), which any of these
//! calls may bring forward. The time must never go back.
//!
//! A peer is an address. It may have several connections, of which one is **current** and takes the waiting frames:
//!
//! - A connection becomes current when its handshake ends, because the other side has dialled it for a reason.
//! - If both sides have dialled at once, they move to the connection with the higher rank. An answer could not carry an
//!   acknowledgement otherwise.
//! - QUIC doubles the time between its probes without a useful limit, so it would notice the end of a long cut seconds
//!   late. A silent peer is therefore dialled again, and its connection is kept until the new one is established.

mod dialling;
mod lifecycle;
mod receiving;
mod ways;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn_proto::{ConnectionHandle, Endpoint, TransportConfig};
use smallvec::SmallVec;
use synod_paxos::{Invariants, holds};

use super::accepted::{Accepted, MAX_ESTABLISHED, MAX_UNFINISHED};
use super::config::Settings;
use super::connection::{Connection, HANDSHAKE_TIMEOUT, Phase};
use super::crypto::Identities;
use super::handshakes::Handshakes;
use super::ids::ConnectionIds;
use super::initials::Initials;
use super::knocks::Knocks;
use super::queue::{Class, Lane, MAX_WAIT, QueuedFrame, SendQueue};
use super::{Addressee, Output, Packets};
use crate::env::earlier;
use crate::membership::party::Party;
use crate::wire::datagram::Datagram;
use crate::wire::keys::{Access, Quota};
use crate::wire::{Kind, SMALL_FRAME, sender};

/// A peer is dialled again once it has acknowledged nothing for this time and some round trips.
const MEMBER_SILENCE: Duration = Duration::from_millis(500);
/// Clients wait longer. They are many, and their handshakes would only add to a member's overload.
const CLIENT_SILENCE: Duration = Duration::from_secs(1);

/// The number of connections to one peer. Earlier attempts go on, because the round trip may be longer than the interval.
const MAX_PER_PEER: usize = 4;

/// So many alarms are handled in one call. The owner holds a lock meanwhile, for which a heartbeat may be waiting.
const MAX_ALARMS: usize = 16;

/// From this size on, repeating a frame costs far more than a stream for its reference.
const LARGE_FRAME: usize = 4 << 10;

#[derive(Debug)]
struct Peer {
    /// The established connections, and those that this side has dialled. The oldest comes first.
    /// Invariant: there is at least one.
    connections: SmallVec<ConnectionHandle, 2>,
    /// Invariant: this is one of `connections`, and is established.
    current: Option<ConnectionHandle>,
    queue: SendQueue,
    /// The last small frame, if its connection was silent. The next connection sends it again. A client would otherwise turn
    /// to the next member just as this one can be reached, and a member's peer would not learn who has called.
    doubtful: Option<QueuedFrame>,
    /// True once a frame was addressed to a member here. Only such a peer is dialled.
    is_member: bool,
}

impl Peer {
    fn set_current(&mut self, current: Option<ConnectionHandle>) {
        if std::mem::replace(&mut self.current, current) != current {
            self.queue.end_windows();
        }
    }
}

pub struct Connections {
    settings: Settings,
    endpoint: Endpoint,
    identities: Arc<Identities>,
    /// The settings of connections to other machines, and of those on loopback.
    remote_transport: Arc<TransportConfig>,
    loopback_transport: Arc<TransportConfig>,
    /// Draws the first connection id of each dial.
    first_ids: ConnectionIds,
    connections: BTreeMap<ConnectionHandle, Box<Connection>>,
    peers: BTreeMap<SocketAddr, Peer>,
    /// See [`ways`].
    callers: BTreeMap<Party, ways::Calls>,
    knocks: Knocks,
    /// The alarm of each connection. It may be too early, so that it seldom has to move.
    alarms: BTreeSet<(Instant, ConnectionHandle)>,
    /// The connections that acknowledge their packets once the socket has no more, or at their alarm.
    gathering: BTreeSet<ConnectionHandle>,
    initials: Initials,
    handshakes: Handshakes,
    accepted: Accepted,
    queued_bytes: Arc<AtomicUsize>,
    /// The size of the large frames of clients that have arrived in part.
    arriving_bytes: Arc<AtomicUsize>,
    /// When the last frame of at least [`LARGE_FRAME`] bytes was sent or received.
    large_frame_at: Option<Instant>,
    /// The packets that are being sent.
    buffer: Vec<u8>,
}

/// The interface.
impl Connections {
    pub fn new(settings: Settings, now: Instant) -> io::Result<Self> {
        let identities = Identities::new(Arc::clone(&settings.keyring));
        Ok(Connections {
            endpoint: settings.endpoint(&identities)?,
            identities,
            remote_transport: settings.transport(false),
            loopback_transport: settings.transport(true),
            first_ids: settings.connection_ids("first"),
            connections: BTreeMap::new(),
            peers: BTreeMap::new(),
            callers: BTreeMap::new(),
            knocks: Knocks::default(),
            alarms: BTreeSet::new(),
            gathering: BTreeSet::new(),
            initials: Initials::new(now),
            handshakes: Handshakes::new(now),
            accepted: Accepted::default(),
            queued_bytes: Arc::default(),
            arriving_bytes: Arc::default(),
            large_frame_at: None,
            buffer: Vec::new(),
            settings,
        })
    }

    pub(super) fn is_connected(&self, peer: SocketAddr) -> bool {
        self.current(peer).is_some()
    }

    /// If the peer has answered a dial whose handshake is not over, returns how long that has waited behind others.
    pub fn handshake_wait(&self, peer: &Addressee, now: Instant) -> Option<Duration> {
        let Addressee::Role(_, ways) = peer else { return None };
        if ways.iter().any(|way| self.is_connected(*way)) {
            return None;
        }
        let is_answered =
            |dial: &&Connection| dial.phase == Phase::Handshake && dial.has_heard_peer();
        let dial = ways
            .iter()
            .flat_map(|way| self.connections_to(*way))
            .map(|(_, dial)| dial)
            .find(is_answered)?;
        let age = now.saturating_duration_since(dial.began);
        // A thousand clients take more than a second. If they went on to the next member, it would have a queue too.
        if dial.is_behind_others {
            Some(age).filter(|age| *age < HANDSHAKE_TIMEOUT)
        } else {
            (age < CLIENT_SILENCE).then_some(Duration::ZERO)
        }
    }

    /// Returns the smoothed round trip to a peer; `None` if it is not connected.
    pub fn round_trip(&self, peer: &Addressee, now: Instant) -> Option<Duration> {
        let first_way = || match peer {
            Addressee::Role(_, ways) => ways.first().copied(),
            Addressee::Asker(_) => None,
        };
        let (_, connection) = self.current(self.best_way(peer, now).or_else(first_way)?)?;
        Some(connection.quic.rtt())
    }

    pub(super) fn packets(&self, peer: &Addressee, now: Instant) -> Option<Packets> {
        let (_, connection) = self.current(self.best_way(peer, now)?)?;
        let path = connection.quic.stats().path;
        let has_large_arrival = connection.has_large_arrival(now);
        Some(Packets { sent: path.sent_packets, lost: path.lost_packets, has_large_arrival })
    }

    /// Queues a frame, and sends what congestion control allows. Fails like a full socket if too many frames wait.
    pub fn send(
        &mut self,
        to: &Addressee,
        frame: &[u8],
        class: Class,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let needs_stream = self.needs_stream(frame, now);
        // The clients in a member's process use its socket too.
        let is_of_client = Kind::of(frame).is_some() && sender(frame) == Some(Party::Client);
        let is_between_roles =
            matches!(to, Addressee::Role(..)) && self.settings.role.is_some() && !is_of_client;
        let (lane, ticket) = match class {
            Class::Plain if is_between_roles && !needs_stream => (Lane::Prompt, None),
            Class::Plain => (Lane::Plain, None),
            Class::Watched(ticket) => (Lane::Plain, Some(ticket)),
            Class::Live => (Lane::Live, None),
            Class::Bulk => (Lane::Bulk, None),
        };
        let bytes = Bytes::copy_from_slice(frame);
        let frame = QueuedFrame { bytes, needs_stream, ticket, since: now };
        let ways = self.open_ways(to, now, output)?;
        let (first, others) =
            ways.split_first().ok_or_else(|| io::Error::other("its name has no address"))?;
        for other in others {
            // The first way decides about the result.
            let _ = self.push(*other, frame.clone(), lane, output);
        }
        self.push(*first, frame, lane, output)
    }

    fn push(
        &mut self,
        address: SocketAddr,
        frame: QueuedFrame,
        lane: Lane,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let QueuedFrame { needs_stream, since: now, .. } = frame;
        let is_doubtful = !lane.has_windows()
            && !needs_stream
            && self.current(address).is_some_and(|(_, it)| it.is_silent(self.silence(), now));
        let peer = self.peers.get_mut(&address).ok_or(io::ErrorKind::NotConnected)?;
        peer.queue.expire(now);
        if lane.has_windows() && peer.current.is_none() {
            return Ok(());
        }
        peer.doubtful = if is_doubtful { Some(frame.clone()) } else { None };
        if !peer.queue.push(lane, frame) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if let Some(handle) = peer.current {
            self.flush(handle, now, output);
        }
        Ok(())
    }

    /// Handles packets from one address to one of this machine, and appends the frames that they complete. Returns true if all of them were for
    /// connections with other members.
    pub fn receive<'a>(
        &mut self,
        way: (SocketAddr, Option<IpAddr>),
        packets: impl Iterator<Item = &'a [u8]>,
        frames: &mut Vec<Datagram>,
        now: Instant,
        output: &mut dyn Output,
    ) -> bool {
        let mut touched = SmallVec::<ConnectionHandle, 2>::new();
        let mut are_of_members = true;
        for packet in packets {
            match self.route(way, packet, now, output) {
                Some(handle) if touched.contains(&handle) => {}
                Some(handle) => touched.push(handle),
                None => are_of_members = false,
            }
        }
        for &handle in &touched {
            self.on_packets(handle, frames, now, output);
            are_of_members &= self.connections.get(&handle).is_some_and(|it| it.is_of_member);
        }
        self.end_gathering(&touched, now, output);
        are_of_members
    }

    pub fn deadline(&self) -> Option<Instant> {
        earlier(self.alarms.first().map(|(at, _)| *at), self.handshakes.deadline())
    }

    /// Runs some timers that are due, and begins one waiting handshake. `clock` also measures how long that takes.
    pub fn on_deadline(&mut self, clock: impl Fn() -> Instant, output: &mut dyn Output) {
        let now = clock();
        let due = self.alarms.iter().take_while(|(at, _)| *at <= now).take(MAX_ALARMS);
        for handle in due.map(|(_, handle)| *handle).collect::<Vec<_>>() {
            self.on_alarm(handle, now, output);
        }
        if self.handshakes.deadline().is_some_and(|at| at <= now) {
            let began = clock();
            self.accept_next(began, output);
            self.handshakes.pause(began, clock(), output.has_unread());
        }
    }

    /// Tells all peers that this socket closes, so that they need not wait for a timeout.
    pub fn close(&mut self, now: Instant, output: &mut dyn Output) {
        for handle in self.connections.keys().copied().collect::<Vec<_>>() {
            self.drop_connection(handle, "the socket closes", now, output);
        }
    }

    pub fn invariants(&self) -> Invariants {
        self.initials.invariants()?;
        self.handshakes.invariants()?;
        let max_accepted = MAX_UNFINISHED + MAX_ESTABLISHED;
        holds(self.accepted.len() <= max_accepted, "too many connections are accepted")?;
        let are_known = self.endpoint.open_connections() == self.connections.len();
        holds(are_known, "the endpoint keeps a connection that is gone")?;
        holds(self.alarms.len() <= self.connections.len(), "an alarm outlasts its connection")?;
        let will_acknowledge =
            |handle| self.connections.get(handle).is_some_and(|it| it.alarm.is_some());
        holds(self.gathering.iter().all(will_acknowledge), "an acknowledgement may wait for ever")?;
        let mut queued_bytes = 0;
        for (address, peer) in &self.peers {
            peer.queue.invariants()?;
            queued_bytes += peer.queue.plain_bytes();
            let count = self.connections_to(*address).count();
            let is_bounded = (1..=MAX_PER_PEER).contains(&count) && count == peer.connections.len();
            holds(is_bounded, "a peer has no connection, or too many")?;
            let phase = self.current(*address).map(|(_, connection)| connection.phase);
            let is_usable = phase == peer.current.map(|_| Phase::Established);
            holds(is_usable, "the current connection of a peer is not established")?;
        }
        let is_counted = queued_bytes == self.queued_bytes.load(Ordering::Relaxed);
        holds(is_counted, "the bytes that wait are miscounted")?;
        self.connections.values().try_for_each(|connection| connection.invariants())
    }
}

/// What all parts need to know.
impl Connections {
    fn current(&self, peer: SocketAddr) -> Option<(ConnectionHandle, &Connection)> {
        let handle = self.peers.get(&peer)?.current?;
        Some((handle, self.connections.get(&handle)?))
    }

    fn connections_to(
        &self,
        peer: SocketAddr,
    ) -> impl Iterator<Item = (ConnectionHandle, &Connection)> {
        let handles = self.peers.get(&peer).into_iter().flat_map(|peer| &peer.connections);
        handles.filter_map(|handle| Some((*handle, &**self.connections.get(handle)?)))
    }

    fn is_member(&self, address: SocketAddr) -> bool {
        self.peers.get(&address).is_some_and(|peer| peer.is_member)
    }

    /// Returns what the peer of a connection may do now; `None` if it has proved no key, or that key has ended.
    fn valid_key(&self, connection: &Connection) -> Option<(Access, Option<Arc<Quota>>)> {
        let proved = connection.key.filter(|_| connection.phase != Phase::Handshake)?;
        let keys = self.settings.keyring.read();
        let key = keys.find(proved.id).filter(|key| key.secret == proved.secret)?;
        // A client that has got hold of a member's address must not get the frames for that member.
        let is_impostor = !connection.is_dialled()
            && key.access < Access::Member
            && self.is_member(connection.peer());
        if is_impostor { None } else { Some((key.access, keys.quotas.get(&key.id).cloned())) }
    }

    fn transport_to(&self, peer: SocketAddr) -> Arc<TransportConfig> {
        let is_loopback = peer.ip().to_canonical().is_loopback();
        Arc::clone(if is_loopback { &self.loopback_transport } else { &self.remote_transport })
    }

    fn silence(&self) -> Duration {
        if self.settings.role.is_some() { MEMBER_SILENCE } else { CLIENT_SILENCE }
    }

    /// Returns true if a frame is large, or may stand for a large one. If such a reference were lost, the protocol would
    /// send all its entries again.
    fn needs_stream(&mut self, frame: &[u8], now: Instant) -> bool {
        self.note_size(frame, now);
        let has_large_frames = self.large_frame_at.is_some_and(|at| now < at + MAX_WAIT);
        frame.len() > SMALL_FRAME || (has_large_frames && Kind::of(frame) == Some(Kind::Log))
    }

    fn note_size(&mut self, frame: &[u8], now: Instant) {
        if frame.len() >= LARGE_FRAME {
            self.large_frame_at = Some(now);
        }
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        // quinn would log a warning for each.
        while let Some(waiting) = self.handshakes.pop() {
            self.endpoint.ignore(waiting.incoming);
        }
    }
}
