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

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn_proto::{
    ClientConfig, ConnectionError, ConnectionHandle, ConnectionIdGenerator, DatagramEvent,
    Endpoint, EndpointEvent, Incoming, Transmit, TransportConfig,
};
use smallvec::SmallVec;

use super::accepted::{Accepted, MAX_ESTABLISHED, MAX_UNFINISHED};
use super::config::{INITIAL_ROUND_TRIP, MAX_PACKET, MIN_PACKET, Settings};
use super::connection::{Connection, DIAL_INTERVAL, HANDSHAKE_TIMEOUT, Phase};
use super::crypto::{Identities, server_name};
use super::handshakes::{self, Handshakes, Source};
use super::ids::{ConnectionIds, is_initial, mark_if_reset};
use super::queue::{Lane, MAX_WAIT, SendQueue, Ticket, Waiting};
use super::{Addressee, Event, Output};
use crate::env::earlier;
use crate::membership::party::Party;
use crate::paxos::{Invariants, holds};
use crate::wire::datagram::Datagram;
use crate::wire::keys::{Access, Key, Quota};
use crate::wire::{Kind, sender};

/// A peer is dialled again once it has acknowledged nothing for this time and some round trips.
const MEMBER_SILENCE: Duration = Duration::from_millis(500);
/// Clients wait longer. They are many, and their handshakes would only add to a member's overload.
const CLIENT_SILENCE: Duration = Duration::from_secs(1);

/// The number of connections to one peer. Earlier attempts go on, because the round trip may be longer than the interval.
const MAX_PER_PEER: usize = 4;

/// The number of clients' connections that may have large windows at the same time.
const MAX_WIDE_CLIENTS: usize = 32;

/// From this size on, repeating a frame costs far more than a stream for its reference.
const LARGE_FRAME: usize = 4 << 10;

#[derive(Debug)]
struct Peer {
    /// The established connections, and those that this side has dialled. The oldest comes first.
    /// Invariant: there is at least one.
    connections: SmallVec<[ConnectionHandle; 2]>,
    /// Invariant: this is one of `connections`, and is established.
    current: Option<ConnectionHandle>,
    queue: SendQueue,
    /// True once a frame was addressed to a member here. Only such a peer is dialled.
    is_member: bool,
}

pub struct Connections {
    settings: Settings,
    endpoint: Endpoint,
    identities: Arc<Identities>,
    transport: Arc<TransportConfig>,
    /// Draws the first connection id of each dial.
    first_ids: ConnectionIds,
    connections: BTreeMap<ConnectionHandle, Box<Connection>>,
    peers: BTreeMap<SocketAddr, Peer>,
    /// The alarm of each connection. It may be too early, so that it seldom has to move.
    alarms: BTreeSet<(Instant, ConnectionHandle)>,
    handshakes: Handshakes,
    accepted: Accepted,
    /// Each wide connection of a client has a clone.
    wide_clients: Arc<()>,
    queued_bytes: Arc<AtomicUsize>,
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
            transport: settings.transport(),
            first_ids: settings.connection_ids("first"),
            connections: BTreeMap::new(),
            peers: BTreeMap::new(),
            alarms: BTreeSet::new(),
            handshakes: Handshakes::new(now),
            accepted: Accepted::default(),
            wide_clients: Arc::default(),
            queued_bytes: Arc::default(),
            large_frame_at: None,
            buffer: Vec::new(),
            settings,
        })
    }

    pub fn is_connected(&self, peer: SocketAddr) -> bool {
        self.current(peer).is_some()
    }

    /// Returns true if the peer has answered a dial, and has not had time for the handshake yet.
    pub fn is_queued_at(&self, peer: SocketAddr, now: Instant) -> bool {
        let is_queued = |(_, dial): (_, &Connection)| {
            dial.phase == Phase::Handshake
                && dial.has_heard_peer()
                && now < dial.began + CLIENT_SILENCE
        };
        !self.is_connected(peer) && self.connections_to(peer).any(is_queued)
    }

    /// Returns the smoothed round trip to a peer, or a guess if it is not connected.
    pub fn round_trip(&self, peer: SocketAddr) -> Duration {
        self.current(peer).map_or(INITIAL_ROUND_TRIP, |(_, connection)| connection.quic.rtt())
    }

    /// Queues a frame, and sends what congestion control allows. Fails like a full socket if too many frames wait.
    pub fn send(
        &mut self,
        to: Addressee,
        frame: &[u8],
        ticket: Option<Ticket>,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let address = to.address();
        // The owner may not have run the timers for long, and the connection may have ended meanwhile.
        if let Some((handle, connection)) = self.current(address)
            && connection.alarm.is_some_and(|alarm| alarm <= now)
        {
            self.on_alarm(handle, now, output);
        }
        if let Addressee::Member(_) = to {
            self.keep_connected(address, now, output)?;
        }
        let needs_stream = self.needs_stream(frame, now);
        let lane = match to {
            _ if needs_stream && Kind::of(frame) == Some(Kind::Transfer) => Lane::Bulk,
            Addressee::Member(_) if !needs_stream && self.settings.role.is_some() => Lane::Prompt,
            _ => Lane::InOrder,
        };
        let peer = self.peers.get_mut(&address).ok_or(io::ErrorKind::NotConnected)?;
        peer.queue.expire(now);
        let frame =
            Waiting { bytes: Bytes::copy_from_slice(frame), needs_stream, ticket, since: now };
        if !peer.queue.push(lane, frame) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if let Some(handle) = peer.current {
            self.flush(handle, now, output);
        }
        Ok(())
    }

    /// Handles packets from one address, and appends the frames that they complete. Returns true if all of them were for
    /// connections with other members.
    pub fn receive<'a>(
        &mut self,
        from: SocketAddr,
        packets: impl Iterator<Item = &'a [u8]>,
        frames: &mut Vec<Datagram>,
        now: Instant,
        output: &mut dyn Output,
    ) -> bool {
        let mut touched = SmallVec::<[ConnectionHandle; 2]>::new();
        let mut are_of_members = true;
        for packet in packets {
            match self.route(from, packet, now, output) {
                Some(handle) if touched.contains(&handle) => {}
                Some(handle) => touched.push(handle),
                None => are_of_members = false,
            }
        }
        for handle in touched {
            self.on_packets(handle, frames, now, output);
            are_of_members &= self.connections.get(&handle).is_some_and(|it| it.is_of_member);
        }
        are_of_members
    }

    pub fn deadline(&self) -> Option<Instant> {
        earlier(self.alarms.first().map(|(at, _)| *at), self.handshakes.deadline())
    }

    /// Runs the timers that are due, and begins one waiting handshake. `clock` also measures how long that takes.
    pub fn on_deadline(&mut self, clock: impl Fn() -> Instant, output: &mut dyn Output) {
        let now = clock();
        let due = self.alarms.iter().take_while(|(at, _)| *at <= now);
        for handle in due.map(|(_, handle)| *handle).collect::<Vec<_>>() {
            self.on_alarm(handle, now, output);
        }
        if self.handshakes.deadline().is_some_and(|at| at <= now) {
            let began = clock();
            self.accept_next(began, output);
            self.handshakes.pause(began, clock());
        }
    }

    /// Tells all peers that this socket closes, so that they need not wait for a timeout.
    pub fn close(&mut self, now: Instant, output: &mut dyn Output) {
        for handle in self.connections.keys().copied().collect::<Vec<_>>() {
            self.drop_connection(handle, "the socket closes", now, output);
        }
    }

    pub fn invariants(&self) -> Invariants {
        self.handshakes.invariants()?;
        let max_accepted = MAX_UNFINISHED + MAX_ESTABLISHED;
        holds(self.accepted.len() <= max_accepted, "too many connections are accepted")?;
        let are_known = self.endpoint.open_connections() == self.connections.len();
        holds(are_known, "the endpoint keeps a connection that is gone")?;
        holds(self.alarms.len() <= self.connections.len(), "an alarm outlasts its connection")?;
        let mut queued_bytes = 0;
        for (address, peer) in &self.peers {
            peer.queue.invariants()?;
            queued_bytes += peer.queue.bytes();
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

/// Dialling.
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

    fn silence(&self) -> Duration {
        if self.settings.role.is_some() { MEMBER_SILENCE } else { CLIENT_SILENCE }
    }

    /// Returns true if a frame is large, or may stand for a large one. If such a reference were lost, the protocol would
    /// send all its entries again.
    fn needs_stream(&mut self, frame: &[u8], now: Instant) -> bool {
        self.note_size(frame, now);
        let has_large_frames = self.large_frame_at.is_some_and(|at| now < at + MAX_WAIT);
        frame.len() > self.settings.max_small_frame()
            || (has_large_frames && Kind::of(frame) == Some(Kind::References))
    }

    fn note_size(&mut self, frame: &[u8], now: Instant) {
        if frame.len() >= LARGE_FRAME {
            self.large_frame_at = Some(now);
        }
    }

    /// Dials a member, unless it has a good connection, or a recent dial is still under way.
    fn keep_connected(
        &mut self,
        address: SocketAddr,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let own_key = self.settings.keyring.read().own;
        let key = own_key.ok_or_else(|| io::Error::other("there is no valid key"))?;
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
        self.dial(address, key, now, output)
    }

    fn dial(
        &mut self,
        address: SocketAddr,
        key: Key,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<()> {
        let first_id = self.first_ids.generate_cid();
        let mut config = ClientConfig::new(Arc::new(self.identities.client_config(&key)?));
        config.transport_config(Arc::clone(&self.transport));
        config.initial_dst_cid_provider(Arc::new(move || first_id));
        let connected = self.endpoint.connect(now, config, address, &server_name(&key));
        let (handle, quic) = connected.map_err(io::Error::other)?;
        self.connections.insert(handle, Connection::new(quic, Some(key), first_id, now));
        self.add_to_peer(address, handle, true, now, output);
        self.flush(handle, now, output);
        Ok(())
    }

    fn add_to_peer(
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

/// Receiving.
impl Connections {
    fn is_member(&self, address: SocketAddr) -> bool {
        self.peers.get(&address).is_some_and(|peer| peer.is_member)
    }

    fn source(&self, from: SocketAddr) -> Source {
        if self.is_member(from) { Source::Member(from) } else { Source::Machine(from.ip()) }
    }

    /// Gives a packet to its connection, and returns that. Returns `None` if there is no such connection.
    fn route(
        &mut self,
        from: SocketAddr,
        packet: &[u8],
        now: Instant,
        output: &mut dyn Output,
    ) -> Option<ConnectionHandle> {
        // A small packet begins no handshake. A few bytes of a huge one would keep all of it in memory.
        let may_begin = is_initial(packet) && packet.len() >= MIN_PACKET;
        if packet.len() > MAX_PACKET
            || (may_begin && !self.handshakes.allows_initial(self.source(from), now))
        {
            output.report(from, Event::Dropped);
            return None;
        }
        self.buffer.clear();
        match self.endpoint.handle(now, from, None, None, packet.into(), &mut self.buffer) {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                let connection = self.connections.get_mut(&handle)?;
                // A machine with several addresses may answer from another one than was dialled. QUIC would drop that.
                if connection.peer() != from {
                    let peer = connection.peer();
                    return if connection.is_dialled() {
                        self.route(peer, packet, now, output)
                    } else {
                        None
                    };
                }
                connection.quic.handle_event(event);
                connection.new_packets += 1;
                return Some(handle);
            }
            Some(DatagramEvent::NewConnection(incoming)) => self.on_incoming(incoming, now, output),
            Some(DatagramEvent::Response(response)) => {
                self.respond(&response, output);
                output.report(from, Event::Dropped);
            }
            None if is_initial(packet) => {}
            None => output.report(from, Event::Dropped),
        }
        None
    }

    /// Sends what the endpoint has written to the buffer.
    fn respond(&mut self, response: &Transmit, output: &mut dyn Output) {
        mark_if_reset(&mut self.buffer);
        output.transmit(response.destination, &self.buffer, response.size);
    }

    fn on_incoming(&mut self, incoming: Incoming, now: Instant, output: &mut dyn Output) {
        // Only we choose such ids. So this is a late packet of a connection that is gone, and no new one.
        if self.first_ids.validate(incoming.orig_dst_cid()).is_ok() {
            return self.endpoint.ignore(incoming);
        }
        let from = incoming.remote_address();
        let unwanted = if !incoming.remote_address_validated()
            && self.handshakes.needs_validation(self.accepted.unfinished())
        {
            match self.endpoint.retry(incoming, &mut self.buffer) {
                Ok(retry) => return self.respond(&retry, output),
                Err(error) => Some(error.into_incoming()),
            }
        } else {
            self.handshakes.push(handshakes::Waiting { incoming, since: now }, self.source(from))
        };
        if let Some(incoming) = unwanted {
            self.endpoint.ignore(incoming);
            output.report(from, Event::Dropped);
        }
    }

    /// Begins the next handshake whose other side still waits for it.
    fn accept_next(&mut self, now: Instant, output: &mut dyn Output) {
        let incoming = loop {
            match self.handshakes.pop() {
                Some(next) if now < next.since + HANDSHAKE_TIMEOUT => break next.incoming,
                Some(late) => self.endpoint.ignore(late.incoming),
                None => return,
            }
        };
        let from = incoming.remote_address();
        let rank = *incoming.orig_dst_cid();
        self.buffer.clear();
        match self.endpoint.accept(incoming, now, &mut self.buffer, None) {
            Ok((handle, quic)) => {
                let has_hello = quic.crypto_session().handshake_data().is_some();
                self.connections.insert(handle, Connection::new(quic, None, rank, now));
                // Our first message fits into one packet. With a second, the costly work would not wait for its turn.
                if !has_hello {
                    self.forget(handle);
                    return output.report(from, Event::Dropped);
                }
                if let Some(oldest) = self.accepted.on_begun(handle) {
                    self.forget(oldest);
                }
                self.flush(handle, now, output);
            }
            Err(error) => {
                let is_refusal = matches!(error.cause, ConnectionError::TransportError(_));
                match error.response {
                    Some(response) if is_refusal => {
                        self.respond(&response, output);
                        output.report(from, Event::Unauthenticated);
                    }
                    _ => output.report(from, Event::Dropped),
                }
            }
        }
    }

    /// Appends the frames that packets have completed, if the key of their connection is still valid.
    fn on_packets(
        &mut self,
        handle: ConnectionHandle,
        frames: &mut Vec<Datagram>,
        now: Instant,
        output: &mut dyn Output,
    ) {
        let arrived = self.poll(handle, now, output);
        let Some(connection) = self.connections.get(&handle) else { return };
        let from = connection.peer();
        let Some((access, quota)) = self.valid_key(connection).filter(|_| !arrived.is_empty())
        else {
            return self.flush(handle, now, output);
        };
        let may_wait = connection.may_delay_acknowledgement()
            && self.peers.get(&from).is_none_or(|peer| peer.queue.bytes() == 0);
        let is_of_role = |frame: &Vec<u8>| sender(frame).is_some_and(|it| it != Party::Client);
        let is_of_member = access == Access::Member && arrived.iter().any(is_of_role);
        for bytes in arrived {
            self.note_size(&bytes, now);
            frames.push(Datagram { from, bytes, access, quota: quota.clone() });
        }
        if let Some(connection) = self.connections.get_mut(&handle) {
            connection.is_of_member |= is_of_member;
            if !connection.is_of_member && !connection.is_dialled() {
                connection.forget_pauses(now);
            }
        }
        self.follow_peer(handle, now);
        if may_wait {
            self.set_alarm(handle, now);
        } else {
            self.flush(handle, now, output);
        }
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

    /// Moves to a connection on which the peer sends, if that is better than the current one.
    fn follow_peer(&mut self, handle: ConnectionHandle, now: Instant) {
        let Some(connection) = self.connections.get(&handle) else { return };
        let address = connection.peer();
        let is_better = self.current(address).is_none_or(|(_, current)| {
            let have_crossed = current.is_dialled() != connection.is_dialled();
            (have_crossed && current.rank < connection.rank)
                || current.is_silent(self.silence(), now)
        });
        if is_better
            && connection.phase == Phase::Established
            && let Some(peer) = self.peers.get_mut(&address)
        {
            peer.current = Some(handle);
        }
    }
}

/// The life of a connection.
impl Connections {
    fn on_alarm(&mut self, handle: ConnectionHandle, now: Instant, output: &mut dyn Output) {
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        if let Some(alarm) = connection.alarm {
            self.alarms.remove(&(alarm, handle));
        }
        connection.on_alarm(now);
        let address = connection.peer();
        self.poll(handle, now, output);

        // Its frames would count as under way, and so would not be repeated on the connection that works.
        let is_replaced = self.current(address).is_some_and(|(current, _)| current != handle);
        if is_replaced
            && self.connections.get(&handle).is_some_and(|it| it.is_silent(self.silence(), now))
        {
            return self.drop_connection(handle, "there is a newer connection", now, output);
        }

        // The sender repeats nothing that waits here, so no new frame may come that would cause a dial.
        let is_sending = self.current(address).is_some_and(|(_, current)| current.is_sending());
        let mut needs_connection = false;
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.queue.expire(now);
            needs_connection = peer.is_member && (is_sending || peer.queue.bytes() > 0);
        }
        if needs_connection && let Err(error) = self.keep_connected(address, now, output) {
            tracing::debug!(%error, %address, "cannot dial");
        }
        self.flush(handle, now, output);
    }

    /// Handles the events of a connection, and returns the frames that have arrived.
    fn poll(
        &mut self,
        handle: ConnectionHandle,
        now: Instant,
        output: &mut dyn Output,
    ) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        let Some(connection) = self.connections.get_mut(&handle) else { return frames };
        let news = connection.poll(&self.identities, now, &mut frames);
        let address = connection.peer();
        if news.is_refused {
            let is_dialled = connection.is_dialled();
            output
                .report(address, if is_dialled { Event::Refused } else { Event::Unauthenticated });
        }
        if connection.phase != Phase::Established {
            self.retire(address, handle);
        } else if news.is_established {
            self.on_established(handle, now, output);
        }
        frames
    }

    fn on_established(&mut self, handle: ConnectionHandle, now: Instant, output: &mut dyn Output) {
        let Some(connection) = self.connections.get(&handle) else { return };
        let address = connection.peer();
        let Some(key) = connection.key.filter(|_| self.valid_key(connection).is_some()) else {
            return self.drop_connection(handle, "the key is not valid", now, output);
        };
        let mut evicted = None;
        if !connection.is_dialled() {
            self.add_to_peer(address, handle, false, now, output);
            evicted = self.accepted.on_established(handle, (key.id, address.ip()));
        }
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.current = Some(handle);
        }
        // An established connection that still works keeps its streams, and ends once it is idle.
        let is_useless = |other: &Connection| {
            other.phase == Phase::Handshake || other.is_silent(self.silence(), now)
        };
        let others = self.connections_to(address).filter(|(other, _)| *other != handle);
        let useless: Vec<_> =
            others.filter(|(_, other)| is_useless(other)).map(|(other, _)| other).collect();
        for other in useless {
            self.drop_connection(other, "there is a newer connection", now, output);
        }
        output.report(address, Event::Connected);
        if let Some(evicted) = evicted {
            self.drop_connection(evicted, "there are too many connections", now, output);
        }
    }

    /// Gives a connection the frames that wait for it, sends its packets, and sets its alarm.
    fn flush(&mut self, handle: ConnectionHandle, now: Instant, output: &mut dyn Output) {
        let Some(connection) = self.connections.get(&handle) else { return };
        if connection.phase == Phase::Established && self.valid_key(connection).is_none() {
            return self.drop_connection(handle, "the key is not valid", now, output);
        }
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        if connection.is_over(now) {
            return self.forget(handle);
        }
        while let Some(event) = connection.quic.poll_endpoint_events() {
            // The endpoint would give the handle to another connection. `forget` tells it.
            if !event.is_drained()
                && let Some(answer) = self.endpoint.handle_event(handle, event)
            {
                connection.quic.handle_event(answer);
            }
        }
        if connection.wants_to_be_wide() {
            if connection.is_dialled() || connection.is_of_member {
                connection.widen(Arc::default());
            } else if Arc::strong_count(&self.wide_clients) <= MAX_WIDE_CLIENTS {
                connection.widen(Arc::clone(&self.wide_clients));
            }
        }
        if let Some(peer) = self.peers.get_mut(&connection.peer())
            && peer.current == Some(handle)
        {
            peer.queue.expire(now);
            connection.feed(&mut peer.queue, now);
        }
        connection.transmit(self.settings.max_batch(), &mut self.buffer, now, output);
        self.set_alarm(handle, now);
    }

    fn set_alarm(&mut self, handle: ConnectionHandle, now: Instant) {
        let Some(connection) = self.connections.get_mut(&handle) else { return };
        let Some(deadline) = connection.deadline(now) else { return };
        if connection.alarm.is_none_or(|alarm| deadline < alarm) {
            if let Some(later) = connection.alarm.replace(deadline) {
                self.alarms.remove(&(later, handle));
            }
            self.alarms.insert((deadline, handle));
        }
    }

    /// Closes a connection with one packet, and forgets it. If that packet is lost, the peer's next one gets a reset.
    fn drop_connection(
        &mut self,
        handle: ConnectionHandle,
        reason: &'static str,
        now: Instant,
        output: &mut dyn Output,
    ) {
        if let Some(connection) = self.connections.get_mut(&handle) {
            connection.close(reason, now);
            connection.transmit(1, &mut self.buffer, now, output);
        }
        self.forget(handle);
    }

    /// Sends no more frames over this connection.
    fn retire(&mut self, address: SocketAddr, handle: ConnectionHandle) {
        if self.peers.get(&address).is_none_or(|peer| peer.current != Some(handle)) {
            return;
        }
        let others = self.connections_to(address).filter(|(other, _)| *other != handle);
        let newest = others.filter(|(_, other)| other.phase == Phase::Established).last();
        let next = newest.map(|(other, _)| other);
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.current = next;
        }
    }

    fn forget(&mut self, handle: ConnectionHandle) {
        let Some(connection) = self.connections.remove(&handle) else { return };
        self.endpoint.handle_event(handle, EndpointEvent::drained());
        self.accepted.remove(handle);
        if let Some(alarm) = connection.alarm {
            self.alarms.remove(&(alarm, handle));
        }
        let address = connection.peer();
        self.retire(address, handle);
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.connections.retain(|other| *other != handle);
            if peer.connections.is_empty() {
                self.peers.remove(&address);
            }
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
