//! The simulated network, with an endpoint for each party, and with delay and loss of datagrams.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fastrand::Rng;
use stateright::actor::Id;

use super::Failure;
use super::environment::VirtualClock;
use super::keys::Holder;
use super::mutants::ShellFault;
use super::scenario::{self, LATEST, Time, magnitude};
use crate::client::net::Link;
use crate::config::{Address, ClusterConfig};
use crate::host::gossip::Observer;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::net::pump::Received;
use crate::net::udp::{self, Transport};
use crate::paxos::Instance;
use crate::paxos::limits::MAX_DATAGRAM;
use crate::storage::snapshots::Transfer;
use crate::wire::authenticator::{Authenticator, room, untagged};
use crate::wire::datagram::Datagram;
use crate::wire::fragments::Assembly;
use crate::wire::keys::{Access, Quota};
use crate::wire::me::Me;
use crate::wire::reference::Reference;
use crate::wire::{Framed, Kind, encode_one, open};

/// The number of a party in a run. A party is either a role of a member, or a client. The members' roles get the first
/// numbers, in the order of [`ClusterConfig::parties`], and the clients get the numbers after them.
pub(super) type Place = usize;

const FIRST: u32 = u32::from_be_bytes([10, 0, 0, 1]);
const PORT: u16 = 7000;

pub(super) fn address(place: Place) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(FIRST + place as u32), PORT)
}

pub(super) fn place_of(address: SocketAddr) -> Place {
    match address {
        SocketAddr::V4(address) => address.ip().to_bits().wrapping_sub(FIRST) as Place,
        SocketAddr::V6(_) => Place::MAX,
    }
}

/// In a link, this stands for all clients.
pub(super) const CLIENTS: usize = usize::MAX;

/// Another name for an address, which no member can resolve.
pub(super) fn alias(of: &Address) -> Option<Address> {
    format!("alias-of-{of}").parse().ok()
}

#[derive(Debug)]
pub(super) struct Sent {
    /// The time on the sender's clock when the datagram was sent.
    pub(super) at: Duration,
    pub(super) to: Place,
    pub(super) bytes: Vec<u8>,
}

/// The network settings that all endpoints share.
#[derive(Clone, Debug)]
pub(super) struct Net {
    /// The maximum size of a sent datagram, in bytes.
    pub(super) datagram: usize,
    pub(super) places: Arc<BTreeMap<Party, Place>>,
    /// The place of each configured address.
    addresses: Arc<BTreeMap<Address, Place>>,
    /// The places of roles on machines that are off.
    off: Arc<Mutex<BTreeSet<Place>>>,
    pub(super) fault: Option<ShellFault>,
    /// The number of sockets so far; `None` if the cluster has no keys.
    sockets: Option<Arc<AtomicU64>>,
}

impl Net {
    pub(super) fn new(config: &ClusterConfig, fault: Option<ShellFault>) -> Self {
        let places = config.parties().enumerate().map(|(place, (party, _))| (party, place));
        let (places, off) = (Arc::new(places.collect()), Arc::default());
        let addresses = Arc::new(config.parties().map(|(_, at)| at.clone()).zip(0..).collect());
        Net { datagram: config.path(), places, addresses, off, fault, sockets: None }
    }

    pub(super) fn with_keys(self, has_keys: bool) -> Self {
        Net { sockets: has_keys.then(Arc::default), ..self }
    }

    /// The same network for a machine that also knows each address by its [`alias`].
    pub(super) fn with_aliases(&self) -> Self {
        let aliases = self.addresses.iter().filter_map(|(at, place)| Some((alias(at)?, *place)));
        let addresses = Arc::new(aliases.chain(BTreeMap::clone(&self.addresses)).collect());
        Net { addresses, ..self.clone() }
    }

    /// Switches the machine with these roles off or on.
    pub(super) fn switch(&self, places: impl IntoIterator<Item = Place>, is_off: bool) {
        let mut off = self.off.lock().unwrap_or_else(PoisonError::into_inner);
        for place in places {
            if is_off {
                off.insert(place)
            } else {
                off.remove(&place)
            };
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
pub(super) struct End(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clock: VirtualClock,
    net: Net,
    guard: Authenticator,
    quota: Option<Arc<Quota>>,
    boxes: Mutex<Boxes>,
}

#[derive(Debug, Default)]
struct Boxes {
    /// The places at which this party expects the members.
    book: BTreeMap<Party, Place>,
    sent: Vec<Sent>,
    /// The number of the last frame that was split into several datagrams.
    cut: u64,
    /// Datagrams that have arrived at a client's endpoint, but that the client has not received yet.
    came: VecDeque<Datagram>,
    /// The datagrams to machines that are off: each with its destination, and with the time at which the operating
    /// system drops it.
    kept: VecDeque<(Duration, Place)>,
    /// The total time for which sends have waited.
    waited: Duration,
}

impl End {
    pub(super) fn new(clock: &VirtualClock, net: &Net, holder: Holder) -> Self {
        let guard = match &net.sockets {
            Some(sockets) => holder.guard(sockets.fetch_add(1, Ordering::Relaxed)),
            None => Authenticator::new(Arc::default(), 0, holder == Holder::Member),
        };
        let (clock, mut net) = (clock.clone(), net.clone());
        if net.fault == Some(ShellFault::FragmentsNeeded) {
            net.datagram = MAX_DATAGRAM;
        }
        // The clock's value is higher than all frame numbers that earlier processes of this party have used.
        let boxes = Boxes {
            book: BTreeMap::clone(&net.places),
            cut: clock.elapsed().as_nanos() as u64,
            ..Boxes::default()
        };
        End(Arc::new(Inner { clock, net, guard, quota: holder.quota(), boxes: Mutex::new(boxes) }))
    }

    fn boxes(&self) -> MutexGuard<'_, Boxes> {
        self.0.boxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes all datagrams that this party has sent since the last call.
    pub(super) fn take_sent(&self) -> Vec<Sent> {
        std::mem::take(&mut self.boxes().sent)
    }

    pub(super) fn bring(&self, datagram: Datagram) {
        self.boxes().came.push_back(datagram);
    }

    /// Lets a frame arrive that is sealed with this party's own key.
    pub(super) fn bring_frame(&self, from: Place, frame: &[u8]) {
        let sealed = self.0.guard.seal(self.0.guard.key_for(None), frame);
        self.bring(Datagram::new(address(from).into(), sealed.into_owned()));
    }

    /// Returns a datagram without its tag, unless it is forged or replayed.
    pub(super) fn open(&self, datagram: Datagram) -> Option<Datagram> {
        match self.0.net.sockets {
            Some(_) => self.0.guard.open(datagram.from, &datagram.bytes).ok(),
            None => Some(datagram),
        }
    }

    pub(super) fn has_news(&self) -> bool {
        !self.boxes().came.is_empty()
    }

    /// Returns an error if a send of this party has waited. A turn may wait only for its own disk.
    pub(super) fn has_never_waited(&self) -> Result<(), Failure> {
        match self.boxes().waited {
            Duration::ZERO => Ok(()),
            waited => Err(Failure::new(format!("a turn has waited {waited:?} to send"))),
        }
    }

    /// Fails if the socket that sends to this place has no room. Each place has a socket of its own.
    fn make_room(&self, boxes: &mut Boxes, to: Place) -> io::Result<()> {
        let (clock, net) = (&self.0.clock, &self.0.net);
        let now = clock.elapsed();
        boxes.kept.retain(|(until, _)| *until > now);
        let has_one_socket = net.fault == Some(ShellFault::OneSocket);
        let same = |kept: &&(Duration, Place)| has_one_socket || kept.1 == to;
        if boxes.kept.iter().filter(same).count() >= ROOM {
            let Some((until, _)) = boxes.kept.pop_front().filter(|_| has_one_socket) else {
                return Err(io::ErrorKind::WouldBlock.into());
            };
            boxes.waited += until - now;
            clock.pass(until - now);
        }
        if net.is_off(to) {
            boxes.kept.push_back((clock.elapsed() + KEPT, to));
        }
        Ok(())
    }

    /// `asker` is the address of the addressee if the frame is an answer, which gets the key of its question.
    pub(super) fn send_to(
        &self,
        to: Place,
        asker: Option<SocketAddr>,
        frame: &[u8],
    ) -> io::Result<()> {
        let (mut boxes, Inner { clock, net, guard, .. }) = (self.boxes(), &*self.0);
        self.make_room(&mut boxes, to)?;
        let (at, key) = (clock.elapsed(), guard.key_for(asker));
        if frame.len() <= room(key, net.datagram) {
            boxes.sent.push(Sent { at, to, bytes: guard.seal(key, frame).into_owned() });
            return Ok(());
        }
        boxes.cut += 1;
        let parts = guard.seal_parts(key, frame, net.datagram, boxes.cut)?;
        boxes.sent.extend(parts.chunks(net.datagram).map(|it| Sent { at, to, bytes: it.to_vec() }));
        Ok(())
    }

    /// Like [`send_to`](Self::send_to), with the faults that change a member's frames.
    pub(super) fn send_of_member(
        &self,
        to: Place,
        asker: Option<SocketAddr>,
        frame: &[u8],
    ) -> io::Result<()> {
        let changed = match self.0.net.fault {
            Some(ShellFault::ConstantPatience) => Some(without_sync(frame)),
            Some(ShellFault::VotesForUnseen) => with_votes_from_the_start(frame),
            _ => None,
        };
        self.send_to(to, asker, changed.as_deref().unwrap_or(frame))
    }

    fn place(&self, of: Party) -> io::Result<Place> {
        self.boxes().book.get(&of).copied().ok_or(io::ErrorKind::NotFound.into())
    }

    pub(super) fn knows_any(&self, places: &[Place]) -> bool {
        self.boxes().book.values().any(|known| places.contains(known))
    }

    pub(super) fn learn<'a>(&self, book: impl Iterator<Item = (Party, &'a Address)>) {
        self.boxes().book =
            book.filter_map(|(party, at)| Some((party, *self.0.net.addresses.get(at)?))).collect();
    }
}

impl Observer for (End, ClusterConfig) {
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

impl Transport for End {
    fn id(&self, address: SocketAddr) -> Id {
        match address {
            SocketAddr::V4(address) => Id::from(address),
            SocketAddr::V6(_) => Id::default(),
        }
    }

    fn send(&self, to: Id, frame: &[u8]) -> io::Result<()> {
        if self.0.net.fault == Some(ShellFault::FailureUntold) && is_failure(frame) {
            return Ok(());
        }
        let asker = (Party::of(to) == Party::Client).then(|| SocketAddrV4::from(to).into());
        let place = match asker {
            Some(asker) => {
                place_of(asker) + usize::from(self.0.net.fault == Some(ShellFault::WrongClient))
            }
            None => self.place(Party::of(to))?,
        };
        self.send_of_member(place, asker, frame)
    }

    fn network(&self) -> udp::Network {
        udp::Network { datagram: self.0.net.datagram, dropped: Some(0), ..udp::Network::default() }
    }
}

impl Link for End {
    fn place(&self, _: &Me, book: &[(Party, Address)]) {
        self.learn(book.iter().map(|(party, at)| (*party, at)));
    }

    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        self.send_to(self.place(to)?, None, frame)
    }

    fn admit(&self, from: SocketAddr, bytes: &[u8]) -> Option<Datagram> {
        self.open(Datagram::new(from, bytes.to_vec()))
    }

    /// An intruder ignores what its key allows.
    fn rights(&self) -> (Access, Option<Arc<Quota>>) {
        (Access::Member, self.0.quota.clone())
    }

    /// Returns without waiting, because only the simulator advances the time.
    fn receive(&self, buffer: &mut [u8], _: Instant) -> io::Result<Received> {
        let Some(Datagram { from, bytes, .. }) = self.boxes().came.pop_front() else {
            return Ok(Received::Nothing);
        };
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
    frame.get_mut(41..43).into_iter().for_each(|sync| sync.fill(0));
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

pub(super) fn messages_in<M: Framed>(sent: &[Sent]) -> Vec<M> {
    let (mut assembly, mut messages) = (Assembly::default(), Vec::new());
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

#[derive(Debug)]
pub(super) struct Links {
    random: Rng,
    network: scenario::Network,
    /// The percentage of datagrams that each faulty link loses. A link connects two members, or a member and the
    /// clients.
    cuts: Vec<(usize, usize, u32)>,
    is_calm: bool,
    pub(super) lost: u64,
}

impl Links {
    pub(super) fn new(network: scenario::Network, seed: u64) -> Self {
        let random = Rng::with_seed(seed);
        Links { random, network, cuts: Vec::new(), is_calm: false, lost: 0 }
    }

    pub(super) fn cut(&mut self, links: &[(usize, usize)], percent: u32) {
        self.cuts.extend(links.iter().map(|(from, to)| (*from, *to, percent)));
    }

    /// Ends the datagram loss that [`cut`](Links::cut) added.
    pub(super) fn mend(&mut self, links: &[(usize, usize)], percent: u32) {
        for (from, to) in links {
            let same = |cut: &(usize, usize, u32)| *cut == (*from, *to, percent);
            if let Some(at) = self.cuts.iter().position(same) {
                self.cuts.swap_remove(at);
            }
        }
    }

    pub(super) fn calm(&mut self) {
        self.is_calm = true;
    }

    /// Flips a bit of a datagram, with the probability that the scenario sets.
    pub(super) fn spoil(&mut self, bytes: &mut [u8]) {
        let Links { random, network, is_calm, .. } = self;
        if !*is_calm && random.u32(..1000) < network.spoiled {
            let at = random.usize(..bytes.len().max(1));
            bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << random.u8(..8));
        }
    }

    /// Returns the delays after which a datagram of this size arrives: no delay if the network loses the datagram, and
    /// two delays if the network duplicates it.
    pub(super) fn carry(
        &mut self,
        (from, to): (usize, usize),
        bytes: usize,
    ) -> impl Iterator<Item = Time> + use<> {
        let random = &mut self.random;
        let scenario::Network { delay, jitter, lost, repeated, late, mtu, .. } = self.network;
        let cuts = self.cuts.iter().filter(|cut| (cut.0, cut.1) == (from, to) && from != to);
        let is_cut = cuts.into_iter().any(|cut| random.u32(..100) < cut.2);
        let is_lost = !self.is_calm && from != to && random.u32(..1000) < lost;
        let gets_lost = is_cut || is_lost || (bytes > mtu.min(MAX_DATAGRAM) && from != to);
        self.lost += u64::from(gets_lost);
        let is_repeated = !self.is_calm && !gets_lost && random.u32(..1000) < repeated;
        let mut time = || match from == to {
            true => Duration::from_micros(10),
            false if !self.is_calm && late > 0 && random.u32(..1000) < late => {
                let (least, most) = (delay.as_micros() as u64, LATEST.as_micros() as u64);
                Duration::from_micros(magnitude(random, least, most))
            }
            false => delay + jitter.mul_f64(random.f64()),
        };
        let first = (!gets_lost).then(&mut time);
        first.into_iter().chain(is_repeated.then(time))
    }
}
