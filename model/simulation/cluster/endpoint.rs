//! The sockets of the simulated network. An endpoint keeps the frames that it is given until the cluster carries them: by
//! [QUIC](super::quic), or whole.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Instance, Invariants, Message};

use super::certificates::SimulatedCertificates;
use super::environment::VirtualClock;
use super::keys::{Holder, KeyFile, tenant_quota};
use super::quic::QuicState;
use super::settings::Settings;
use crate::client::net::Link;
use crate::config::{Address, ClusterConfig};
use crate::host::membership::gossip::Observer;
use crate::membership::Membership;
use crate::membership::party::{Party, without_channel};
use crate::model::simulation::mutants::ShellFault;
use crate::net::pump::Received;
use crate::net::quic::{self, Addressee, Class, Packets, Quic, Ways};
use crate::net::udp::{self, Transport};
use crate::storage::snapshots::Transfer;
use crate::wire::datagram::Datagram;
use crate::wire::keys::{Access, Key, Keyring, Quota};
use crate::wire::log::LogMessage;
use crate::wire::{Frame, Framed, Header, open, seal};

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

#[derive(Debug)]
pub enum Carriage {
    Network(Addressee, Class),
    /// The frame is for the other role of the same member.
    Memory,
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
    pub(super) fault: Option<ShellFault>,
    has_keys: bool,
    /// See [`Settings::has_quic`].
    pub(super) has_quic: bool,
    /// The round trip that is reported without QUIC, which would measure it.
    round_trip: Duration,
    has_certificates: bool,
    quota: Arc<Quota>,
    /// The number of times that half of the key files have changed.
    pub(super) key_steps: u8,
    /// The number of endpoints so far.
    opened: Arc<AtomicU64>,
}

impl Topology {
    /// Returns a network that carries whole frames, and has no keys.
    pub fn new(config: &ClusterConfig) -> Self {
        let mut addresses = BTreeMap::new();
        let each = config.parties().zip(0..);
        let sockets = each.map(|((_, at), place)| *addresses.entry(at.clone()).or_insert(place));
        Topology {
            sockets: sockets.collect(),
            datagram: config.max_packet(),
            places: Arc::new(config.parties().map(|(party, _)| party).zip(0..).collect()),
            addresses: Arc::new(addresses),
            fault: None,
            has_keys: false,
            has_quic: false,
            round_trip: Duration::ZERO,
            has_certificates: false,
            quota: Arc::new(tenant_quota(u64::MAX)),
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
        let Settings { has_keys, has_quic, has_certificates, quota, network, .. } = *settings;
        let quota = Arc::new(tenant_quota(quota));
        let round_trip = 2 * network.delay + network.jitter;
        Topology {
            fault,
            has_keys,
            has_quic,
            round_trip,
            has_certificates,
            quota,
            ..Topology::new(config)
        }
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
}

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
    /// Frames that have arrived at a client's endpoint, but that the client has not received yet.
    arrived: VecDeque<Datagram>,
    /// The frame that the last read has taken from there.
    received: Option<Datagram>,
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
        if !topology.has_keys {
            // All have the same key, as they have the open one in a real cluster.
            keyring.set(Holder::Member.keys(KeyFile(0), &topology.quota));
        } else if keyring.certificates().is_none() {
            let file = KeyFile((steps + (number % 2) as u8) / 2);
            keyring.set(holder.keys(file, &topology.quota));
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

    pub(super) fn bring(&self, frame: Datagram) {
        self.boxes().arrived.push_back(frame);
    }

    /// Drops the datagrams that the client has not received yet.
    pub fn discard_arrived(&self) {
        self.boxes().arrived.clear();
    }

    /// Lets a frame arrive that needs no key.
    pub fn bring_frame(&self, from: Place, frame: &[u8]) {
        self.bring(Datagram::new(address(from).into(), frame.to_vec()));
    }

    pub(super) fn own_key(&self) -> Option<Key> {
        self.0.port.keyring.read().own
    }

    /// Does for a whole frame what a handshake does for a connection. Returns `None` if the sender's key is not valid here.
    pub(super) fn admit_whole(&self, frame: Datagram, key: Option<Key>) -> Option<Datagram> {
        let keys = self.0.port.keyring.read();
        let key = key.filter(|key| keys.valid.contains(key))?;
        Some(Datagram { access: key.access, quota: keys.quotas.get(&key.id).cloned(), ..frame })
    }

    pub fn has_news(&self) -> bool {
        !self.boxes().arrived.is_empty()
    }

    /// Sends a frame to whoever is at this place.
    pub fn send_to(&self, to: Place, frame: &[u8]) {
        let way = address(self.0.topology.socket_of(to)).into();
        self.keep(Addressee::Role(Party::Client, Ways::from([way])), frame, Class::Plain);
    }

    fn keep(&self, to: Addressee, frame: &[u8], class: Class) {
        let mut boxes = self.boxes();
        let place = match &to {
            Addressee::Role(_, ways) => place_of(ways[0]),
            Addressee::Asker(address) => place_of(*address),
        };
        let by = Carriage::Network(to, class);
        boxes.sent.push(Sent { at: self.0.clock.elapsed(), to: place, bytes: frame.to_vec(), by });
    }

    /// Returns a member's frame as a mutant sends it.
    fn with_faults<'f>(&self, frame: &'f [u8]) -> Cow<'f, [u8]> {
        let changed = match self.0.topology.fault {
            Some(ShellFault::ConstantPatience) => without_sync(frame),
            Some(ShellFault::VotesForUnseen) => with_votes_from_the_start(frame),
            Some(ShellFault::ProbesLost) => without_probes(frame),
            _ => None,
        };
        changed.map_or(frame.into(), Cow::Owned)
    }

    /// Sends a frame to the other role of the same member.
    pub(super) fn send_to_neighbour(&self, to: Place, frame: &[u8]) {
        let bytes = self.with_faults(frame).into_owned();
        self.boxes().sent.push(Sent {
            at: self.0.clock.elapsed(),
            to,
            bytes,
            by: Carriage::Memory,
        });
    }

    fn send_of_member(&self, to: Id, frame: &[u8], class: Class) -> io::Result<()> {
        if self.0.topology.fault != Some(ShellFault::FailureUntold) || !is_failure(frame) {
            self.keep(self.addressee(to)?, &self.with_faults(frame), class);
        }
        Ok(())
    }

    fn addressee(&self, to: Id) -> io::Result<Addressee> {
        if Party::of(to) != Party::Client {
            return self.role(Party::of(to));
        }
        let asker = SocketAddrV4::from(without_channel(to)).into();
        Ok(Addressee::Asker(match self.0.topology.fault {
            Some(ShellFault::WrongClient) => address(place_of(asker) + 1).into(),
            _ => asker,
        }))
    }

    fn role(&self, role: Party) -> io::Result<Addressee> {
        Ok(Addressee::Role(role, Ways::from([address(self.place(role)?).into()])))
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

    fn send_as(&self, to: Id, frame: &[u8], class: Class) -> io::Result<()> {
        self.send_of_member(to, frame, class)
    }

    fn round_trip(&self, to: Id) -> Option<Duration> {
        if self.0.topology.fault == Some(ShellFault::RepeatsUnderway) {
            return None;
        }
        if !self.0.topology.has_quic {
            return Some(self.0.topology.round_trip);
        }
        Some(
            self.quic().round_trip(&self.addressee(to).ok()?, self.instant(self.0.clock.elapsed())),
        )
    }

    fn packets(&self, to: Id) -> Option<Packets> {
        self.quic().packets(&self.addressee(to).ok()?, self.instant(self.0.clock.elapsed()))
    }

    fn is_at_address(&self, to: Id) -> Option<bool> {
        self.quic().is_at_address(&self.addressee(to).ok()?, self.instant(self.0.clock.elapsed()))
    }

    fn on_call(&self, role: Party, from: SocketAddr) {
        if self.0.topology.fault != Some(ShellFault::CallsIgnored) {
            self.quic().if_started(|connections| connections.on_call(role, from));
        }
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
    fn place(&self, book: &[(Party, Address)]) {
        self.learn(book.iter().map(|(party, at)| (*party, at)));
    }

    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        self.keep(self.role(to)?, frame, Class::Plain);
        Ok(())
    }

    fn handshake_wait(&self, member: Party) -> Option<Duration> {
        let role = self.role(member).ok()?;
        let now = self.instant(self.0.clock.elapsed());
        self.quic().if_started(|connections| connections.handshake_wait(&role, now))?
    }

    /// An intruder ignores what its key allows.
    fn rights(&self) -> (Access, Option<Arc<Quota>>) {
        let is_tenant = self.0.holder == Holder::Tenant;
        (Access::Member, is_tenant.then(|| Arc::clone(&self.0.topology.quota)))
    }

    /// Returns without waiting, because only the simulator advances the time.
    fn receive(&self, buffer: &mut [u8], _: Instant) -> io::Result<Received> {
        let mut boxes = self.boxes();
        let Some(Datagram { from, bytes, .. }) = boxes.arrived.pop_front() else {
            return Ok(Received::Nothing);
        };
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        boxes.received = Some(Datagram::new(from, bytes));
        Ok(Received::one(length, from))
    }

    /// A frame with a large command exceeds the buffer.
    fn admit(&self, _: Received, _: &[u8], frames: &mut Vec<Datagram>) {
        frames.extend(self.boxes().received.take());
    }

    fn addresses(&self, of: Party) -> Ways {
        self.place(of).map(|place| address(place).into()).into_iter().collect()
    }
}

/// True if this frame tells a client that its backup has failed.
fn is_failure(frame: &[u8]) -> bool {
    open(frame).is_ok_and(|it| matches!(it.message(), Ok(Transfer::Failed(_))))
}

/// Copies the frame, but sets the latency of the sender's disk to 0.
fn without_sync(frame: &[u8]) -> Option<Vec<u8>> {
    let opened = open(frame).ok()?;
    seal(opened.kind, Header { sync: 0, ..opened.header }, frame.to_vec())
}

/// Copies a frame of the log, with a change to each message.
fn changed(frame: &[u8], change: impl Fn(&mut LogMessage)) -> Option<Vec<u8>> {
    let opened = open(frame).ok()?;
    let mut copy = Frame::new(opened.header, usize::MAX);
    for mut message in opened.messages().ok()? {
        change(&mut message);
        copy.push(&message).ok()?;
    }
    copy.finish()
}

/// Lets the votes in this frame begin at instance 0.
fn with_votes_from_the_start(frame: &[u8]) -> Option<Vec<u8>> {
    changed(frame, |message| {
        if let LogMessage::Accepted(votes) = message {
            votes.instances.start = Instance(0);
        }
    })
}

/// Gives each probe in this frame a number that no cursor knows.
fn without_probes(frame: &[u8]) -> Option<Vec<u8>> {
    changed(frame, |message| {
        if let LogMessage::Probe(probe) = message {
            probe.number = u8::MAX;
        }
    })
}

/// Returns the messages of the protocol that these frames carry whole.
pub fn whole_messages_in<'a>(sent: impl IntoIterator<Item = &'a Sent>) -> Vec<Message> {
    sent.into_iter().flat_map(|sent| whole_messages(&sent.bytes)).collect()
}

pub fn whole_messages(frame: &[u8]) -> Vec<Message> {
    let Ok(opened) = open(frame) else { return Vec::new() };
    let mut messages = opened.messages().unwrap_or_default();
    for message in opened.messages().unwrap_or_default() {
        if let LogMessage::Whole(message) = message {
            messages.push(message);
        }
    }
    messages
}

pub fn messages_in<'a, M: Framed>(sent: impl IntoIterator<Item = &'a Sent>) -> Vec<M> {
    let messages_of =
        |sent: &Sent| open(&sent.bytes).and_then(|frame| frame.messages()).unwrap_or_default();
    sent.into_iter().flat_map(messages_of).collect()
}
