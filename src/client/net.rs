//! The client's side of the network, which sends frames to the members and reassembles frames that arrive in parts.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use synod_machine::kv::KvStore;
use synod_paxos::Invariants;
use synod_paxos::limits::MAX_DATAGRAM;

use super::negotiation::Negotiation;
use crate::config::resolver::{keep_placed, place};
use crate::config::{Address, ClusterConfig};
use crate::env::Environment;
use crate::env::buggify::Site;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::net::local::{ClientEnd, LocalLink};
use crate::net::pump::{Received, Source};
use crate::net::quic::{FIRST_VERSION, Quic};
use crate::net::udp::{Udp, canonical};
use crate::net::waiter::Waiter;
use crate::system::sockets::is_full;
use crate::wire::datagram::{BATCH_BYTES, Datagram};
use crate::wire::fragments::Assembly;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::{Access, Keyring, Quota};
use crate::wire::me::Me;
use crate::wire::{Header, Kind, OpenedDatagram, Width, WireError, encode_one};

/// [`Net::receive_arrived`] reads at most this often, and at most [`BATCH_BYTES`], so that a flood cannot stop timers.
const MAX_READS: usize = 4096;

/// What has become of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendResult {
    Sent,
    /// Earlier frames fill the socket's buffer.
    Full,
    /// The operating system has no way to the addressee.
    Refused,
}

/// Carries frames between a client and the members, over a real socket or a simulated network.
pub trait Link: Debug + Send + Sync {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()>;

    /// Waits for a datagram until the time `until`, and writes the datagram to `buffer`. The call may return early
    /// without a datagram. If the time is over, it still takes a datagram that has arrived.
    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received>;

    fn address(&self, of: Party) -> Option<SocketAddr>;

    /// See [`Source::admit`].
    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        received.admit_all(buffer, frames);
    }

    /// The QUIC side of the socket; `None` if it only has plain datagrams.
    fn quic(&self) -> Option<&Quic> {
        None
    }

    /// If a member is known to be alive, and has not had time for this client's handshake yet, returns how long the
    /// client has waited behind others.
    fn handshake_wait(&self, _member: Party) -> Option<Duration> {
        None
    }

    /// What the client's key allows, and its quota. A client without a key may try everything.
    fn rights(&self) -> (Access, Option<Arc<Quota>>) {
        (Access::Member, None)
    }

    fn is_refused(&self) -> bool {
        false
    }

    /// Wakes the thread that is waiting in [`receive`](Link::receive), if there is one.
    fn wake(&self) {}

    /// Replaces the addresses of all parties.
    fn place(&self, _me: &Me, _book: &[(Party, Address)]) {}
}

/// A real socket.
#[derive(Debug)]
struct Socket {
    udp: Arc<Udp>,
    /// Only a client that other threads wake needs it.
    waiter: Option<Waiter>,
}

impl Link for Socket {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        let to = to.id().ok_or_else(|| io::Error::other("it is no member"))?;
        Udp::send(&self.udp, to, frame)
    }

    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let until = self.udp.run_timers().map_or(until, |deadline| until.min(deadline));
        match &self.waiter {
            Some(waiter) => waiter.receive_before(buffer, until),
            None => self.udp.receive_before(buffer, until),
        }
    }

    fn address(&self, of: Party) -> Option<SocketAddr> {
        self.udp.addresses().address(of.id()?)
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        self.udp.admit(received, buffer, frames);
    }

    fn quic(&self) -> Option<&Quic> {
        Some(self.udp.quic())
    }

    fn handshake_wait(&self, member: Party) -> Option<Duration> {
        self.udp.handshake_wait(member.id()?)
    }

    fn rights(&self) -> (Access, Option<Arc<Quota>>) {
        let keys = self.udp.keyring().read();
        keys.own
            .map_or((Access::Member, None), |own| (own.access, keys.quotas.get(&own.id).cloned()))
    }

    fn is_refused(&self) -> bool {
        self.udp.unauthenticated.get() > 0
    }

    fn wake(&self) {
        self.waiter.iter().for_each(Waiter::wake);
    }

    fn place(&self, me: &Me, book: &[(Party, Address)]) {
        place(&self.udp, me, book);
    }
}

/// The client's side of the network.
#[derive(Debug)]
pub struct Net {
    link: Arc<dyn Link>,
    /// The way to the leader of the same process, for a client of a member.
    local: Option<ClientEnd>,
    environment: Environment,
    /// The maximum size of a datagram.
    path: usize,
    /// The client's identity as a sender in its cluster.
    me: Me,
    config: ClusterConfig,
    /// The members of the configuration, or those of a later epoch that a leader has told of.
    members: Mutex<Membership>,
    /// `None` if the key and the file tell whether to use QUIC.
    negotiation: Option<Negotiation>,
}

/// Switches a link to QUIC if the members of this epoch speak it. It never switches back.
fn follow_version(link: &dyn Link, members: &Membership) {
    if members.version >= FIRST_VERSION
        && let Some(quic) = link.quic()
    {
        quic.set_versions(members.version, members.version);
    }
}

/// Ends the wait for a datagram.
struct WakesLink(Arc<dyn Link>);

impl Wake for WakesLink {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

/// Received datagrams, and the parts of incomplete messages.
#[derive(Debug)]
pub struct Inbox {
    buffer: Vec<u8>,
    /// Empty between two reads. It only saves an allocation.
    admitted: Vec<Datagram>,
    /// Datagrams that have arrived but are not handled yet.
    came: VecDeque<Datagram>,
    assembly: Assembly,
}

impl Default for Inbox {
    fn default() -> Self {
        let (buffer, came) = (vec![0; MAX_DATAGRAM + 1], VecDeque::new());
        Inbox { buffer, admitted: Vec::new(), came, assembly: Assembly::default() }
    }
}

impl Inbox {
    /// Returns true if all datagrams that were read have been handled.
    pub(crate) fn is_empty(&self) -> bool {
        self.came.is_empty()
    }

    pub(crate) fn invariants(&self) -> Invariants {
        self.assembly.invariants()
    }
}

impl Net {
    /// Opens a socket to the members of this cluster. Background threads keep the members' addresses up to date.
    pub(crate) fn new(config: &ClusterConfig) -> io::Result<Self> {
        Net::open(config, &config.client_keys()?, false)
    }

    /// Like [`new`](Self::new), for a client that other threads [`wake`](Self::wake).
    pub(crate) fn wakeable(config: &ClusterConfig) -> io::Result<Self> {
        Net::open(config, &config.client_keys()?, true)
    }

    /// Like [`wakeable`](Self::wakeable), for a client in the process of a member with these keys.
    pub(crate) fn of_member(
        config: &ClusterConfig,
        keys: &Arc<Keyring>,
        local_link: Arc<LocalLink>,
    ) -> io::Result<Self> {
        Net::open(config, keys, true)?.with_local_link(local_link)
    }

    /// Sends frames for the leader at the other end of this link in memory.
    pub(crate) fn with_local_link(self, local_link: Arc<LocalLink>) -> io::Result<Self> {
        let waker = Waker::from(Arc::new(WakesLink(Arc::clone(&self.link))));
        Ok(Net { local: Some(ClientEnd::new(local_link, waker)?), ..self })
    }

    fn open(config: &ClusterConfig, keys: &Arc<Keyring>, is_wakeable: bool) -> io::Result<Self> {
        let only_v4 = config.parties().all(|(_, it)| it.ip().is_some_and(|ip| ip.is_ipv4()));
        let udp = Arc::new(Udp::bind_anywhere(config.path(), only_v4)?.with_keys(keys, None));
        let waiter = is_wakeable.then(|| Waiter::new(Arc::clone(&udp))).transpose()?;
        keep_placed(&udp, config);
        Ok(Net::over(Box::new(Socket { udp, waiter }), config, Environment::system()))
    }

    pub fn over(link: Box<dyn Link>, config: &ClusterConfig, environment: Environment) -> Self {
        let members = config.listed();
        follow_version(&*link, &members);
        let is_undecided = link.quic().is_some_and(|quic| quic.can_dial() && !quic.dials());
        // A system without random numbers fails soon, when the client needs a number for itself.
        let token = || environment.unique().unwrap_or_default() as u64;
        let negotiation = is_undecided.then(|| Negotiation::new(token()));
        let me = Me::new(Party::Client, Arc::new(config.identity()));
        let link = link.into();
        Net {
            link,
            local: None,
            environment,
            path: config.path(),
            me,
            config: config.clone(),
            members: Mutex::new(members),
            negotiation,
        }
    }

    fn members(&self) -> MutexGuard<'_, Membership> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the version of the protocol that the cluster is known to have reached.
    pub(super) fn version(&self) -> u8 {
        self.members().version
    }

    pub(crate) fn place(&self, book: Vec<(Party, Address)>) {
        self.link.place(&self.me, &book);
    }

    /// Continues with the members in a gossip message, if they are those of a later epoch.
    pub(crate) fn follow(&self, gossip: &GossipMessage) {
        let mut members = self.members();
        if let Some(later) = gossip.news(&members) {
            self.place(
                later
                    .active()
                    .filter_map(|role| Some((role.party, self.config.address(role)?)))
                    .collect(),
            );
            follow_version(&*self.link, &later);
            *members = later;
        }
    }

    /// Ends the negotiation if this frame answers its question, and then returns true.
    fn ends_negotiation(&self, frame: &OpenedDatagram) -> bool {
        let (Some(negotiation), opened) = (&self.negotiation, frame.opened()) else { return false };
        if opened.kind != Kind::Gossip || !self.me.is_of_cluster(&opened.header) {
            return false;
        }
        let Some(answer) = opened.message().ok().filter(|it| negotiation.is_answered_by(it)) else {
            return false;
        };
        if let Some(members) = answer.epoch.and_then(|epoch| Membership::of(&epoch, false)) {
            follow_version(&*self.link, &members);
        }
        for (to, frame) in negotiation.end(self.now()) {
            // Its sender repeats a frame that is lost.
            let _ = self.link.send(to, &frame);
        }
        true
    }

    /// Sends a frame over the link, or holds it back until the negotiation has ended.
    fn send_over_link(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        match self.negotiation.as_ref().and_then(|it| it.hold(to, frame, || self.now())) {
            None => self.link.send(to, frame),
            Some(question) => {
                let question = encode_one(self.me.header(Party::Client, 0), &question);
                self.link.send(to, &question.map_err(io::Error::other)?)
            }
        }
    }

    /// The header of requests, which asks the leader for the members of any later epoch.
    pub fn header(&self, to: Party) -> Header {
        self.me.header(to, u64::from(self.members().epoch.number) + 1)
    }

    /// The hosts of members that have no known address now.
    pub(crate) fn without_address(&self) -> Vec<String> {
        let members = self.members();
        let missing = members.active().filter(|role| !self.knows(role.party));
        let mut hosts: Vec<String> =
            missing.filter_map(|role| Some(self.config.address(role)?.host().to_owned())).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// A number that no other client has.
    pub(crate) fn client_number(&self) -> io::Result<u128> {
        let random = self.environment.unique()?;
        Ok(self.link.rights().1.map_or(random, |quota| quota.client_number(random)))
    }

    /// Refuses at once what members would drop. Returns the quota of the client's key.
    pub(crate) fn may(&self, needed: Access) -> io::Result<Option<Arc<Quota>>> {
        let (own, quota) = self.link.rights();
        if own >= needed {
            return Ok(quota);
        }
        let words = format!(
            "this needs the key of a {}, and the key file has that of a {}",
            needed.name(),
            own.name()
        );
        Err(io::Error::new(io::ErrorKind::PermissionDenied, words))
    }

    /// Refuses at once a command that the primary would refuse because of this client's key.
    pub(crate) fn may_send(&self, command: &[u8]) -> io::Result<()> {
        match self
            .may(Access::Writer)?
            .filter(|it| !KvStore::writes_only(it.prefix.as_bytes(), command))
        {
            Some(quota) => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!("this client may write only below '{}'", quota.prefix.escape_debug()),
            )),
            None => Ok(()),
        }
    }

    /// Whether a member has said that it does not accept this client's key, or its lack of one.
    pub(crate) fn is_refused(&self) -> bool {
        self.link.is_refused()
    }

    pub fn uses_quic(&self) -> bool {
        self.link.quic().is_some_and(Quic::dials)
    }

    /// See [`Link::handshake_wait`].
    pub(crate) fn handshake_wait(&self, member: Party) -> Option<Duration> {
        self.link.handshake_wait(member)
    }

    pub(crate) fn wake(&self) {
        self.link.wake();
    }

    pub fn now(&self) -> Instant {
        self.environment.now()
    }

    pub(crate) fn knows(&self, party: Party) -> bool {
        self.link.address(party).is_some()
    }

    pub(crate) fn me(&self) -> &Me {
        &self.me
    }

    /// The number of places for leaders. Nothing can be sent to an empty place, so clients soon try the next.
    pub(crate) fn leaders(&self) -> usize {
        let members = self.members();
        let leaders = members.active().filter(|role| role.is_leader());
        leaders.map(|role| usize::from(role.party.place()) + 1).max().unwrap_or(1)
    }

    /// The maximum size of a frame with several messages, in bytes.
    pub(crate) fn bundle(&self, width: Width) -> usize {
        width.bytes(self.path)
    }

    /// Sends a frame to a role of a member. Returns false if the operating system refused to send the frame. A refusal
    /// by the operating system is not an error, since UDP may lose any datagram.
    pub fn send(&self, to: Party, frame: &[u8]) -> bool {
        self.try_send(to, frame) == SendResult::Sent
    }

    /// Like [`send`](Self::send), for a caller that waits if the socket is full.
    pub(crate) fn try_send(&self, to: Party, frame: &[u8]) -> SendResult {
        if self.environment.happens(Site::RefusedSends, 0.05) {
            return SendResult::Refused;
        }
        if self.environment.happens(Site::RefusedSends, 0.05) {
            return SendResult::Full;
        }
        let in_memory = match &self.local {
            Some(local) => local.send((to, self.members().epoch.number), frame),
            None => None,
        };
        match in_memory.unwrap_or_else(|| self.send_over_link(to, frame)) {
            Ok(()) => SendResult::Sent,
            Err(error) if is_full(&error) => SendResult::Full,
            Err(error) => {
                tracing::debug!(%to, %error, "cannot send");
                SendResult::Refused
            }
        }
    }

    pub(crate) fn is_at(&self, party: Party, address: SocketAddr) -> bool {
        // The configured address of a member has no scope.
        let place = |address| (canonical(address).ip(), address.port());
        self.link.address(party).map(place) == Some(place(address))
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Waits for a frame. Returns `None` if no frame arrives by the time `until`.
    pub(crate) fn receive(
        &self,
        inbox: &mut Inbox,
        until: Instant,
    ) -> io::Result<Option<OpenedDatagram>> {
        while self.now() < until {
            if let Some(frame) = self.receive_once(inbox, until)? {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    /// Waits for one datagram, and returns the frame that this datagram contains or completes. Returns `None` if the
    /// frame is incomplete or malformed, if the time `until` passes, or if another thread calls [`wake`](Self::wake).
    pub fn receive_once(
        &self,
        inbox: &mut Inbox,
        until: Instant,
    ) -> io::Result<Option<OpenedDatagram>> {
        if inbox.is_empty() {
            self.read_local(inbox);
        }
        if inbox.is_empty() {
            self.read(inbox, until)?;
            self.read_local(inbox);
        }
        let Some(datagram) = inbox.came.pop_front() else { return Ok(None) };
        let from = datagram.from;
        let frame = self.complete(&mut inbox.assembly, datagram);
        let frame = frame.unwrap_or_else(|error| {
            tracing::debug!(%from, %error, "malformed datagram");
            None
        });
        Ok(frame.filter(|frame| !self.ends_negotiation(frame)))
    }

    /// Moves the datagrams that have arrived to the inbox, without waiting. It may use up a [`wake`](Self::wake).
    pub(crate) fn receive_arrived(&self, inbox: &mut Inbox) -> io::Result<()> {
        let now = self.now();
        let mut bytes = 0;
        for _ in 0..MAX_READS {
            let Received::Datagrams { length, .. } = self.read(inbox, now)? else { break };
            bytes += length;
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        self.read_local(inbox);
        Ok(())
    }

    fn read(&self, inbox: &mut Inbox, until: Instant) -> io::Result<Received> {
        let received = self.link.receive(&mut inbox.buffer, until)?;
        self.link.admit(received, &inbox.buffer, &mut inbox.admitted);
        inbox.came.extend(inbox.admitted.drain(..));
        Ok(received)
    }

    fn read_local(&self, inbox: &mut Inbox) {
        if let Some(local) = &self.local {
            local.receive(&mut inbox.came);
        }
    }

    /// Waits until the time `until`, and drops all frames that arrive in the meantime.
    pub(crate) fn rest(&self, inbox: &mut Inbox, until: Instant) -> io::Result<()> {
        while self.receive(inbox, until)?.is_some() {}
        Ok(())
    }

    /// Returns the frame that a datagram contains or completes.
    fn complete(
        &self,
        assembly: &mut Assembly,
        datagram: Datagram,
    ) -> Result<Option<OpenedDatagram>, WireError> {
        let (from, datagram) = (datagram.from, OpenedDatagram::new(datagram)?);
        let opened = datagram.opened();
        if opened.kind != Kind::Fragment {
            return Ok(Some(datagram));
        }
        // Parts from other clusters are dropped here, so that they use no memory.
        if !self.me.is_meant(&opened.header) {
            return Ok(None);
        }
        let whole = assembly.add(from, &opened, self.environment.now())?;
        whole.map(|bytes| OpenedDatagram::new(Datagram::new(from, bytes))).transpose()
    }
}
