//! The sockets of the simulated network. An endpoint seals and splits frames as a real socket does, and keeps the
//! datagrams until the cluster carries them. A frame that goes by [QUIC](super::quic) is kept whole.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Instance, Invariants};

use super::certificates::SimulatedCertificates;
use super::environment::VirtualClock;
use super::keys::{Holder, KeyFile, tenant_quota};
use super::quic::QuicState;
use super::settings::Settings;
use crate::client::net::Link;
use crate::config::{Address, ClusterConfig};
use crate::host::gossip::Observer;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::model::simulation::mutants::ShellFault;
use crate::net::pump::Received;
use crate::net::quic::{self, Addressee, Quic, Ticket};
use crate::net::udp::{self, Transport};
use crate::storage::snapshots::Transfer;
use crate::wire::authenticator::{Authenticator, room, untagged};
use crate::wire::datagram::Datagram;
use crate::wire::fragments::Assembly;
use crate::wire::keys::{Access, Keyring, Quota};
use crate::wire::me::Me;
use crate::wire::reference::Reference;
use crate::wire::{Framed, Kind, encode_one, open};

/// The number of a party in a run. A party is either a role of a member, or a client. The members' roles get the first
/// numbers, in the order of [`ClusterConfig::parties`], and the clients get the numbers after them.
pub type Place = usize;

const FIRST: u32 = u32::from_be_bytes([10, 0, 0, 1]);
const PORT: u16 = 7000;

pub fn address(place: Place) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(FIRST + place as u32), PORT)
}

pub fn place_of(address: SocketAddr) -> Place {
    match address {
        SocketAddr::V4(address) => address.ip().to_bits().wrapping_sub(FIRST) as Place,
        SocketAddr::V6(_) => Place::MAX,
    }
}

/// Another name for an address, which no member can resolve.
pub fn alias(of: &Address) -> Option<Address> {
    format!("alias-of-{of}").parse().ok()
}

#[derive(Debug)]
pub struct Sent {
    /// The time on the sender's clock when the datagram was sent.
    pub at: Duration,
    pub to: Place,
    pub bytes: Vec<u8>,
    pub by: Carriage,
}

impl Sent {
    pub fn plain(at: Duration, to: Place, bytes: Vec<u8>) -> Self {
        Sent { at, to, bytes, by: Carriage::Plain }
    }
}

#[derive(Debug)]
pub enum Carriage {
    /// The bytes are a datagram.
    Plain,
    /// The bytes are a frame for the sender's connections.
    Quic(Addressee, Option<Ticket>),
    /// The bytes are a frame for the other role of the same member.
    Memory,
}

/// What has reached a client.
#[derive(Debug)]
pub(super) enum Arrival {
    /// Its tag is not checked yet.
    Plain(Datagram),
    Frame(Datagram),
}

/// What all endpoints of a cluster share.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The maximum size of a sent datagram, in bytes.
    datagram: usize,
    pub places: Arc<BTreeMap<Party, Place>>,
    /// The place of each configured address. If two roles share one, it is that of the first.
    addresses: Arc<BTreeMap<Address, Place>>,
    /// For each role, the place of its address.
    sockets: Arc<[Place]>,
    /// The places of roles on machines that are off.
    off: Arc<Mutex<BTreeSet<Place>>>,
    pub(super) fault: Option<ShellFault>,
    pub(super) has_keys: bool,
    /// See [`Settings::encrypted_from`](super::settings::Settings::encrypted_from).
    pub(super) encrypted_from: Option<u8>,
    has_certificates: bool,
    quota: Arc<Quota>,
    /// The number of times that half of the key files have changed.
    pub(super) key_steps: u8,
    /// The number of endpoints so far.
    opened: Arc<AtomicU64>,
}

impl Topology {
    pub fn new(
        config: &ClusterConfig,
        has_keys: bool,
        quota: u64,
        fault: Option<ShellFault>,
    ) -> Self {
        let is_too_large = fault == Some(ShellFault::FragmentsNeeded);
        let mut addresses = BTreeMap::new();
        let each = config.parties().zip(0..);
        let sockets = each.map(|((_, at), place)| *addresses.entry(at.clone()).or_insert(place));
        Topology {
            sockets: sockets.collect(),
            datagram: if is_too_large { MAX_DATAGRAM } else { config.path() },
            places: Arc::new(config.parties().map(|(party, _)| party).zip(0..).collect()),
            addresses: Arc::new(addresses),
            off: Arc::default(),
            fault,
            has_keys,
            encrypted_from: None,
            has_certificates: false,
            quota: Arc::new(tenant_quota(quota)),
            key_steps: 0,
            opened: Arc::default(),
        }
    }

    /// Returns the network of a cluster with these settings. `config` has all its machines.
    pub(super) fn of(
        settings: &Settings,
        config: &ClusterConfig,
        fault: Option<ShellFault>,
    ) -> Self {
        let plain = Topology::new(config, settings.has_keys, settings.quota, fault);
        let Settings { encrypted_from, has_certificates, .. } = *settings;
        Topology { encrypted_from, has_certificates, ..plain }
    }

    /// Returns the place whose address the party at this place has.
    pub(super) fn socket_of(&self, place: Place) -> Place {
        self.sockets.get(place).copied().unwrap_or(place)
    }

    /// Returns the keys of a new socket, which are empty unless it has a certificate.
    fn keyring(&self, holder: Holder, name: &str) -> Keyring {
        if !self.has_certificates || holder == Holder::Nobody {
            return Keyring::default();
        }
        let admits_all = self.fault == Some(ShellFault::AnyCertificate);
        let certificates = SimulatedCertificates::new(name, holder != Holder::Forger, admits_all);
        certificates.map_or_else(Keyring::default, |own| Keyring::certified(Arc::new(own)))
    }

    /// Returns the same network for a machine that also knows each address by its [`alias`].
    pub(super) fn with_aliases(&self) -> Self {
        let aliases = self.addresses.iter().filter_map(|(at, place)| Some((alias(at)?, *place)));
        let addresses = Arc::new(aliases.chain(BTreeMap::clone(&self.addresses)).collect());
        Topology { addresses, ..self.clone() }
    }

    /// Switches the machine of the role at this place off or on.
    pub(super) fn switch(&self, place: Place, is_off: bool) {
        let mut off = self.off.lock().unwrap_or_else(PoisonError::into_inner);
        if is_off {
            off.insert(place);
        } else {
            off.remove(&place);
        }
    }

    fn is_off(&self, place: Place) -> bool {
        self.off.lock().unwrap_or_else(PoisonError::into_inner).contains(&place)
    }
}

/// The time for which the operating system keeps datagrams to a machine that is off.
const KEPT: Duration = Duration::from_secs(3);
/// The number of datagrams to machines that are off for which a socket has room.
const ROOM: usize = 100;

#[derive(Clone, Debug)]
pub struct Endpoint(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clock: VirtualClock,
    topology: Topology,
    holder: Holder,
    port: Arc<Port>,
    boxes: Mutex<Boxes>,
}

/// What the two roles of a member have in common if they share a port.
#[derive(Debug)]
struct Port {
    /// A number that no other port of the cluster has.
    number: u64,
    keyring: Arc<Keyring>,
    authenticator: Authenticator,
    quic: Quic,
    quic_state: Mutex<QuicState>,
    /// The beginning of the run, as the connections see it.
    origin: Instant,
}

#[derive(Debug, Default)]
struct Boxes {
    /// The places at which this party expects the members.
    book: BTreeMap<Party, Place>,
    sent: Vec<Sent>,
    /// Datagrams that have arrived at a client's endpoint, but that the client has not received yet.
    arrived: VecDeque<Arrival>,
    /// True if the last of them that the client has received is an [`Arrival::Frame`].
    has_received_frame: bool,
    /// The tickets that a mutant never gives back.
    kept_tickets: Vec<Ticket>,
    /// The datagrams to machines that are off: each with its destination, and with the time at which the operating
    /// system drops it.
    kept: VecDeque<(Duration, Place)>,
    /// The total time for which sends have waited.
    waited: Duration,
}

impl Endpoint {
    pub fn new(clock: &VirtualClock, topology: &Topology, holder: Holder) -> Self {
        Endpoint::create(clock, topology, holder, None)
    }

    /// Creates the endpoint of the role with this name, which accepts connections.
    pub fn of_role(clock: &VirtualClock, topology: &Topology, role: String) -> Self {
        Endpoint::create(clock, topology, Holder::Member, Some(role))
    }

    fn create(
        clock: &VirtualClock,
        topology: &Topology,
        holder: Holder,
        role: Option<String>,
    ) -> Self {
        let number = topology.opened.fetch_add(1, Ordering::Relaxed);
        let name = role.clone().unwrap_or_else(|| number.to_string());
        let keyring = Arc::new(topology.keyring(holder, &name));
        let port = Port {
            number,
            authenticator: Authenticator::new(
                Arc::clone(&keyring),
                number,
                holder == Holder::Member,
            ),
            quic: Quic::new(quic::Settings {
                keyring: Arc::clone(&keyring),
                role,
                path: topology.datagram,
                batch: 8,
                seed: number.into(),
            }),
            quic_state: Mutex::default(),
            origin: Instant::now(),
            keyring,
        };
        let endpoint = Endpoint::at(Arc::new(port), clock, topology, holder);
        endpoint.read_keys(topology.key_steps);
        endpoint
    }

    fn at(port: Arc<Port>, clock: &VirtualClock, topology: &Topology, holder: Holder) -> Self {
        let boxes = Boxes { book: BTreeMap::clone(&topology.places), ..Boxes::default() };
        let (clock, topology) = (clock.clone(), topology.clone());
        Endpoint(Arc::new(Inner { clock, topology, holder, port, boxes: Mutex::new(boxes) }))
    }

    /// Returns the endpoint of the member's other role, at the same port.
    pub(super) fn share(&self, clock: &VirtualClock) -> Self {
        Endpoint::at(Arc::clone(&self.0.port), clock, &self.0.topology, self.0.holder)
    }

    /// Takes the keys that the endpoint has after this number of steps. Every second endpoint is one step ahead.
    pub(super) fn read_keys(&self, steps: u8) {
        let Inner { topology, holder, port, .. } = &*self.0;
        let Port { number, keyring, .. } = &**port;
        if topology.has_keys && keyring.certificates().is_none() {
            let file = KeyFile((steps + (number % 2) as u8) / 2);
            keyring.set(holder.keys(file, &topology.quota, topology.encrypted_from));
        }
    }

    fn boxes(&self) -> MutexGuard<'_, Boxes> {
        self.0.boxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn quic(&self) -> &Quic {
        &self.0.port.quic
    }

    pub(super) fn quic_state(&self) -> MutexGuard<'_, QuicState> {
        self.0.port.quic_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Converts a time of the run for the connections.
    pub(super) fn instant(&self, time: Duration) -> Instant {
        self.0.port.origin + time
    }

    pub(super) fn on_connected(&self, peer: SocketAddr) {
        self.0.port.authenticator.forget(peer);
    }

    pub(super) fn invariants(&self) -> Invariants {
        self.0.port.quic.if_started(|connections| connections.invariants()).unwrap_or(Ok(()))
    }

    /// Takes all datagrams that this party has sent since the last call.
    pub fn take_sent(&self) -> Vec<Sent> {
        std::mem::take(&mut self.boxes().sent)
    }

    /// Returns the messages in the datagrams that [`take_sent`](Self::take_sent) would take.
    pub fn sent_messages<M: Framed>(&self) -> Vec<M> {
        messages_in(&self.boxes().sent)
    }

    pub(super) fn bring(&self, arrival: Arrival) {
        self.boxes().arrived.push_back(arrival);
    }

    /// Drops the datagrams that the client has not received yet.
    pub fn discard_arrived(&self) {
        self.boxes().arrived.clear();
    }

    /// Lets a frame arrive that needs no key.
    pub fn bring_frame(&self, from: Place, frame: &[u8]) {
        self.bring(Arrival::Frame(Datagram::new(address(from).into(), frame.to_vec())));
    }

    /// Returns a datagram without its tag, unless it is forged or replayed.
    pub fn open(&self, datagram: Datagram) -> Option<Datagram> {
        if self.0.topology.has_keys {
            self.0.port.authenticator.open(datagram.from, &datagram.bytes).ok()
        } else {
            Some(datagram)
        }
    }

    pub fn has_news(&self) -> bool {
        !self.boxes().arrived.is_empty()
    }

    /// Returns true if a datagram waits that is no fragment of a larger frame.
    pub fn has_whole_frame(&self) -> bool {
        let is_whole = |arrival: &Arrival| match arrival {
            Arrival::Plain(datagram) => Kind::of(untagged(&datagram.bytes)) != Some(Kind::Fragment),
            Arrival::Frame(_) => true,
        };
        self.boxes().arrived.iter().any(is_whole)
    }

    /// Returns the total time for which sends have waited.
    pub fn waited(&self) -> Duration {
        self.boxes().waited
    }

    /// Fails if the socket that sends to this place has no room. Each place has a socket of its own.
    fn make_room(&self, boxes: &mut Boxes, to: Place) -> io::Result<()> {
        let Inner { clock, topology, .. } = &*self.0;
        let now = clock.elapsed();
        boxes.kept.retain(|(until, _)| *until > now);
        let has_one_socket = topology.fault == Some(ShellFault::OneSocket);
        let same = |kept: &&(Duration, Place)| has_one_socket || kept.1 == to;
        if boxes.kept.iter().filter(same).count() >= ROOM {
            let Some((until, _)) = boxes.kept.pop_front().filter(|_| has_one_socket) else {
                return Err(io::ErrorKind::WouldBlock.into());
            };
            boxes.waited += until - now;
            clock.set(until);
        }
        if topology.is_off(to) {
            boxes.kept.push_back((clock.elapsed() + KEPT, to));
        }
        Ok(())
    }

    /// `asker` is the address of the addressee if the frame is an answer, which gets the key of its question.
    pub fn send_to(&self, to: Place, asker: Option<SocketAddr>, frame: &[u8]) -> io::Result<()> {
        self.send_with(to, asker, frame, None)
    }

    fn send_with(
        &self,
        to: Place,
        asker: Option<SocketAddr>,
        frame: &[u8],
        ticket: Option<Ticket>,
    ) -> io::Result<()> {
        let to = self.0.topology.socket_of(to);
        let addressee = match asker {
            Some(_) => Addressee::Asker(address(to).into()),
            None => Addressee::Member(address(to).into()),
        };
        if !self.0.port.quic.carries(addressee) {
            return self.send_plain(to, asker, frame);
        }
        let mut boxes = self.boxes();
        if self.0.topology.fault == Some(ShellFault::TicketKept) {
            boxes.kept_tickets.extend(ticket.clone());
        }
        let by = Carriage::Quic(addressee, ticket);
        boxes.sent.push(Sent { at: self.0.clock.elapsed(), to, bytes: frame.to_vec(), by });
        Ok(())
    }

    fn send_plain(&self, to: Place, asker: Option<SocketAddr>, frame: &[u8]) -> io::Result<()> {
        let Inner { clock, topology, port, .. } = &*self.0;
        let authenticator = &port.authenticator;
        let mut boxes = self.boxes();
        self.make_room(&mut boxes, to)?;
        let at = clock.elapsed();
        let key = authenticator.key_for(asker, self.0.port.quic.is_started())?;
        if frame.len() <= room(key, topology.datagram) {
            boxes.sent.push(Sent::plain(at, to, authenticator.seal(key, frame).into_owned()));
            return Ok(());
        }
        let parts = authenticator.seal_parts(key, frame, topology.datagram)?;
        boxes
            .sent
            .extend(parts.chunks(topology.datagram).map(|it| Sent::plain(at, to, it.to_vec())));
        Ok(())
    }

    /// Returns a member's frame as a mutant sends it.
    fn with_faults<'f>(&self, frame: &'f [u8]) -> Cow<'f, [u8]> {
        let changed = match self.0.topology.fault {
            Some(ShellFault::ConstantPatience) => Some(without_sync(frame)),
            Some(ShellFault::VotesForUnseen) => with_votes_from_the_start(frame),
            _ => None,
        };
        changed.map_or(frame.into(), Cow::Owned)
    }

    /// Sends a frame to the other role of the same member. It is a datagram on loopback, unless that could be refused.
    pub(super) fn send_to_neighbour(&self, to: Place, frame: &[u8]) -> io::Result<()> {
        let frame = self.with_faults(frame);
        if self.0.topology.encrypted_from.is_none() && !self.0.port.quic.dials() {
            return self.send_plain(to, None, &frame);
        }
        let at = self.0.clock.elapsed();
        self.boxes().sent.push(Sent { at, to, bytes: frame.into_owned(), by: Carriage::Memory });
        Ok(())
    }

    fn send_of_member(&self, to: Id, frame: &[u8], ticket: Option<Ticket>) -> io::Result<()> {
        if self.0.topology.fault == Some(ShellFault::FailureUntold) && is_failure(frame) {
            return Ok(());
        }
        let asker = (Party::of(to) == Party::Client).then(|| SocketAddrV4::from(to).into());
        let place = match asker {
            Some(asker) => {
                place_of(asker)
                    + usize::from(self.0.topology.fault == Some(ShellFault::WrongClient))
            }
            None => self.place(Party::of(to))?,
        };
        self.send_with(place, asker, &self.with_faults(frame), ticket)
    }

    fn place(&self, of: Party) -> io::Result<Place> {
        let place = self.boxes().book.get(&of).copied().ok_or(io::ErrorKind::NotFound)?;
        Ok(self.0.topology.socket_of(place))
    }

    pub fn knows_place(&self, place: Place) -> bool {
        self.boxes().book.values().any(|known| *known == place)
    }

    /// Returns true if the endpoint has the address of this place for this party.
    pub fn knows(&self, party: Party, place: Place) -> bool {
        self.boxes().book.get(&party) == Some(&place)
    }

    pub fn learn<'a>(&self, book: impl Iterator<Item = (Party, &'a Address)>) {
        self.boxes().book = book
            .filter_map(|(party, at)| Some((party, *self.0.topology.addresses.get(at)?)))
            .collect();
    }
}

impl Observer for (Endpoint, ClusterConfig) {
    fn on_members(&mut self, membership: &Membership) -> Vec<Party> {
        let (book, seeds) = self.1.address_book(membership);
        self.0.learn(book.iter().map(|(party, at)| (*party, at)));
        seeds
    }

    fn on_trial(&mut self, membership: &Membership, addresses: &[String]) -> Vec<Party> {
        let (book, tried) = self.1.trial_book(membership, addresses);
        self.0.learn(book.iter().map(|(party, at)| (*party, at)));
        tried
    }
}

impl Transport for Endpoint {
    fn id(&self, address: SocketAddr) -> Id {
        match address {
            SocketAddr::V4(address) => Id::from(address),
            SocketAddr::V6(_) => Id::default(),
        }
    }

    fn send(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        self.send_of_member(to, frame, None)
    }

    fn send_with_ticket(&self, to: Id, frame: &[u8], ticket: Ticket) -> io::Result<()> {
        self.send_of_member(to, frame, Some(ticket))
    }

    fn round_trip(&self, to: Id) -> Option<Duration> {
        if self.0.topology.fault == Some(ShellFault::RepeatsUnderway) {
            return None;
        }
        let at = match Party::of(to) {
            Party::Client => SocketAddrV4::from(to),
            member => address(self.place(member).ok()?),
        };
        self.0.port.quic.round_trip(self.0.port.quic.addressee(Party::of(to), at.into()))
    }

    fn set_versions(&self, in_use: u8, newest: u8) {
        self.0.port.quic.set_versions(in_use, newest);
    }

    fn network(&self) -> udp::Network {
        udp::Network {
            datagram: self.0.topology.datagram,
            dropped: Some(0),
            ..udp::Network::default()
        }
    }
}

impl Link for Endpoint {
    fn place(&self, _: &Me, book: &[(Party, Address)]) {
        self.learn(book.iter().map(|(party, at)| (*party, at)));
    }

    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        self.send_to(self.place(to)?, None, frame)
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        let is_frame = self.boxes().has_received_frame;
        for (from, bytes) in received.datagrams(buffer) {
            let datagram = Datagram::new(from, bytes.to_vec());
            frames.extend(if is_frame { Some(datagram) } else { self.open(datagram) });
        }
    }

    fn quic(&self) -> Option<&Quic> {
        Some(&self.0.port.quic)
    }

    fn handshake_wait(&self, member: Party) -> Option<Duration> {
        let place = self.place(member).ok()?;
        let now = self.instant(self.0.clock.elapsed());
        self.0.port.quic.if_started(|it| it.handshake_wait(address(place).into(), now))?
    }

    /// An intruder ignores what its key allows.
    fn rights(&self) -> (Access, Option<Arc<Quota>>) {
        let is_tenant = self.0.holder == Holder::Tenant;
        (Access::Member, is_tenant.then(|| Arc::clone(&self.0.topology.quota)))
    }

    /// Returns without waiting, because only the simulator advances the time.
    fn receive(&self, buffer: &mut [u8], _: Instant) -> io::Result<Received> {
        let mut boxes = self.boxes();
        let Some(arrival) = boxes.arrived.pop_front() else { return Ok(Received::Nothing) };
        boxes.has_received_frame = matches!(arrival, Arrival::Frame(_));
        let (Arrival::Plain(Datagram { from, bytes, .. })
        | Arrival::Frame(Datagram { from, bytes, .. })) = arrival;
        let room = buffer.get_mut(..bytes.len()).ok_or(io::ErrorKind::InvalidData)?;
        room.copy_from_slice(&bytes);
        Ok(Received::one(bytes.len(), from))
    }

    fn address(&self, of: Party) -> Option<SocketAddr> {
        self.place(of).ok().map(|place| address(place).into())
    }
}

/// True if this frame tells a client that its backup has failed.
fn is_failure(frame: &[u8]) -> bool {
    open(frame).is_ok_and(|it| matches!(it.message(), Ok(Transfer::Failed(_))))
}

/// Copies the frame, but sets the latency of the sender's disk to 0.
fn without_sync(frame: &[u8]) -> Vec<u8> {
    let mut frame = frame.to_vec();
    if let Some(sync) = frame.get_mut(41..43) {
        sync.fill(0);
    }
    if let Some((checksum, rest)) = frame.split_first_chunk_mut::<4>() {
        *checksum = crc32fast::hash(rest).to_le_bytes();
    }
    frame
}

/// Lets an acceptor's first reference in this frame begin at instance 0.
fn with_votes_from_the_start(frame: &[u8]) -> Option<Vec<u8>> {
    let opened = open(frame).ok().filter(|it| matches!(it.header.from, Party::Acceptor(_)))?;
    let mut votes: Reference = opened.messages().ok()?.into_iter().next()?;
    votes.instances.start = Instance(0);
    encode_one(opened.header, &votes).ok()
}

pub fn messages_in<'a, M: Framed>(sent: impl IntoIterator<Item = &'a Sent>) -> Vec<M> {
    let mut assembly = Assembly::default();
    let mut messages = Vec::new();
    for Sent { bytes, to, .. } in sent {
        let bytes = untagged(bytes);
        let Ok(opened) = open(bytes) else { continue };
        let whole = match opened.kind {
            Kind::Fragment => {
                assembly.add(address(*to).into(), &opened, Instant::now()).ok().flatten()
            }
            _ => Some(bytes.to_vec()),
        };
        let opened = whole.as_deref().and_then(|whole| open(whole).ok());
        messages.extend(opened.and_then(|opened| opened.messages().ok()).unwrap_or_default());
    }
    messages
}
