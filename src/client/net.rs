//! The client's side of the network, which sends frames to the members and reassembles frames that arrive in parts.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::config::resolver::{keep_placed, place};
use crate::config::{Address, ClusterConfig};
use crate::env::Environment;
use crate::env::buggify::Site;
use crate::machine::kv::KvStore;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::net::pump::{Received, Source};
use crate::net::udp::{Udp, canonical};
use crate::net::waiter::Waiter;
use crate::paxos::Invariants;
use crate::paxos::limits::MAX_DATAGRAM;
use crate::wire::datagram::Datagram;
use crate::wire::fragments::Assembly;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::{Access, Quota};
use crate::wire::me::Me;
use crate::wire::{Header, Kind, OpenedDatagram, Width, WireError};

/// Carries frames between a client and the members, over a real socket or a simulated network.
pub(crate) trait Link: Debug + Send + Sync {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()>;

    /// Waits for a datagram until the time `until`, and writes the datagram to `buffer`. The call may return early
    /// without a datagram.
    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received>;

    fn address(&self, of: Party) -> Option<SocketAddr>;

    /// See [`Source::admit`].
    fn admit(&self, from: SocketAddr, bytes: &[u8]) -> Option<Datagram> {
        Some(Datagram::new(from, bytes.to_vec()))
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
        match &self.waiter {
            Some(waiter) => waiter.receive_before(buffer, until),
            None => self.udp.receive_before(buffer, until),
        }
    }

    fn address(&self, of: Party) -> Option<SocketAddr> {
        self.udp.addresses().address(of.id()?)
    }

    fn admit(&self, from: SocketAddr, bytes: &[u8]) -> Option<Datagram> {
        self.udp.admit(from, bytes)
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
pub(crate) struct Net {
    link: Box<dyn Link>,
    environment: Environment,
    /// The maximum size of a datagram.
    path: usize,
    /// The client's identity as a sender in its cluster.
    me: Me,
    config: ClusterConfig,
    /// The members of the configuration, or those of a later epoch that a leader has told of.
    members: Mutex<Membership>,
}

/// Received datagrams, and the parts of incomplete messages.
#[derive(Debug)]
pub(crate) struct Inbox {
    buffer: Vec<u8>,
    /// Datagrams that have arrived but are not handled yet.
    came: VecDeque<Datagram>,
    assembly: Assembly,
}

impl Default for Inbox {
    fn default() -> Self {
        let (buffer, came) = (vec![0; MAX_DATAGRAM + 1], VecDeque::new());
        Inbox { buffer, came, assembly: Assembly::default() }
    }
}

impl Inbox {
    pub(crate) fn invariants(&self) -> Invariants {
        self.assembly.invariants()
    }
}

impl Net {
    /// Opens a socket to the members of this cluster. Background threads keep the members' addresses up to date.
    pub(crate) fn new(config: &ClusterConfig) -> io::Result<Self> {
        Net::open(config, false)
    }

    /// Like [`new`](Self::new), for a client that other threads [`wake`](Self::wake).
    pub(crate) fn wakeable(config: &ClusterConfig) -> io::Result<Self> {
        Net::open(config, true)
    }

    fn open(config: &ClusterConfig, is_wakeable: bool) -> io::Result<Self> {
        let only_v4 = config.parties().all(|(_, it)| it.ip().is_some_and(|ip| ip.is_ipv4()));
        let udp = Arc::new(
            Udp::bind_anywhere(config.path(), only_v4)?.with_keys(&config.client_keys()?, false),
        );
        let waiter = is_wakeable.then(|| Waiter::new(Arc::clone(&udp))).transpose()?;
        keep_placed(&udp, config);
        Ok(Net::over(Box::new(Socket { udp, waiter }), config, Environment::system()))
    }

    pub(crate) fn over(
        link: Box<dyn Link>,
        config: &ClusterConfig,
        environment: Environment,
    ) -> Self {
        let members = Mutex::new(config.listed());
        let me = Me::new(Party::Client, Arc::new(config.identity()));
        Net { link, environment, path: config.path(), me, config: config.clone(), members }
    }

    fn members(&self) -> MutexGuard<'_, Membership> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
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
            *members = later;
        }
    }

    /// The header of requests, which asks the leader for the members of any later epoch.
    pub(crate) fn header(&self, to: Party) -> Header {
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

    pub(crate) fn wake(&self) {
        self.link.wake();
    }

    pub(crate) fn now(&self) -> Instant {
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
    pub(crate) fn send(&self, to: Party, frame: &[u8]) -> bool {
        if self.environment.happens(Site::RefusedSends, 0.05) {
            return false;
        }
        let sent = self.link.send(to, frame);
        if let Err(error) = &sent {
            tracing::debug!(%to, %error, "cannot send");
        }
        sent.is_ok()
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
    pub(crate) fn receive_once(
        &self,
        Inbox { buffer, came, assembly }: &mut Inbox,
        until: Instant,
    ) -> io::Result<Option<OpenedDatagram>> {
        if came.is_empty() && self.now() < until {
            let received = self.link.receive(buffer, until)?;
            came.extend(
                received.datagrams(buffer).filter_map(|(from, it)| self.link.admit(from, it)),
            );
        }
        let Some(datagram) = came.pop_front() else { return Ok(None) };
        let from = datagram.from;
        let frame = self.complete(assembly, datagram);
        Ok(frame.unwrap_or_else(|error| {
            tracing::debug!(%from, %error, "malformed datagram");
            None
        }))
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
