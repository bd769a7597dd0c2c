//! The client's side of the network, which sends frames to the members and receives their answers.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use synod_machine::kv::KvStore;
use synod_paxos::limits::MAX_DATAGRAM;

use super::links::{Socket, ThroughMember};
use crate::config::{Address, ClusterConfig};
use crate::env::Environment;
use crate::env::buggify::Site;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::net::local::{ClientEnd, LocalLink};
use crate::net::pump::Received;
use crate::net::quic::Ways;
use crate::net::udp::canonical;
use crate::system::sockets::is_full;
use crate::wire::datagram::{BATCH_BYTES, Datagram};
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::{Access, Keyring, Quota};
use crate::wire::me::Me;
use crate::wire::{Header, OpenedDatagram};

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

    fn addresses(&self, of: Party) -> Ways;

    /// See [`Source::admit`](crate::net::pump::Source::admit).
    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        received.admit_all(buffer, frames);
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
    fn place(&self, _book: &[(Party, Address)]) {}
}

/// The client's side of the network.
#[derive(Debug)]
pub struct Net {
    link: Arc<dyn Link>,
    /// Where the answers arrive, for a client that uses the socket of a member.
    local: Option<ClientEnd>,
    environment: Environment,
    /// The client's identity as a sender in its cluster.
    me: Me,
    config: ClusterConfig,
    /// The members of the configuration, or those of a later epoch that a leader has told of.
    members: Mutex<Membership>,
}

/// Ends the wait for a datagram.
struct WakesLink(Arc<dyn Link>);

impl Wake for WakesLink {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

/// Received frames.
#[derive(Debug)]
pub struct Inbox {
    buffer: Vec<u8>,
    /// Empty between two reads. It only saves an allocation.
    admitted: Vec<Datagram>,
    /// Datagrams that have arrived but are not handled yet.
    came: VecDeque<Datagram>,
}

impl Default for Inbox {
    fn default() -> Self {
        let (buffer, came) = (vec![0; MAX_DATAGRAM + 1], VecDeque::new());
        Inbox { buffer, admitted: Vec::new(), came }
    }
}

impl Inbox {
    /// Returns true if all datagrams that were read have been handled.
    pub(crate) fn is_empty(&self) -> bool {
        self.came.is_empty()
    }
}

impl Net {
    /// Opens the way to the members of this cluster. Background threads keep the members' addresses up to date.
    pub(crate) fn new(config: &ClusterConfig) -> io::Result<Self> {
        Net::open(config, false)
    }

    /// Like [`new`](Self::new), for a client that other threads [`wake`](Self::wake).
    pub(crate) fn wakeable(config: &ClusterConfig) -> io::Result<Self> {
        Net::open(config, true)
    }

    fn open(config: &ClusterConfig, is_wakeable: bool) -> io::Result<Self> {
        match &config.settings.own_port {
            Some(port) => {
                let link = Box::new(ThroughMember::new(config, port));
                Net::over(link, config, Environment::system()).with_local_link(&port.link)
            }
            None => Net::with_keys(config, &config.client_keys()?, is_wakeable),
        }
    }

    /// Opens a socket of the client's own.
    pub(crate) fn with_keys(
        config: &ClusterConfig,
        keys: &Arc<Keyring>,
        is_wakeable: bool,
    ) -> io::Result<Self> {
        let socket = Socket::open(config, keys, is_wakeable)?;
        Ok(Net::over(Box::new(socket), config, Environment::system()))
    }

    /// Takes a channel of this link, on which the answers arrive.
    pub(crate) fn with_local_link(mut self, local_link: &LocalLink) -> io::Result<Self> {
        let waker = Waker::from(Arc::new(WakesLink(Arc::clone(&self.link))));
        let end = ClientEnd::new(local_link, waker)?;
        self.me.channel = end.channel;
        Ok(Net { local: Some(end), ..self })
    }

    pub fn over(link: Box<dyn Link>, config: &ClusterConfig, environment: Environment) -> Self {
        Net {
            link: link.into(),
            local: None,
            environment,
            me: Me::new(Party::Client, Arc::new(config.identity())),
            config: config.clone(),
            members: Mutex::new(config.listed()),
        }
    }

    fn members(&self) -> MutexGuard<'_, Membership> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn place(&self, book: Vec<(Party, Address)>) {
        self.link.place(&book);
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
    pub fn header(&self, to: Party) -> Header {
        Header { epoch: Some(self.members().epoch.number), ..self.me.header(to, 0) }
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
        !self.link.addresses(party).is_empty()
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
        match self.link.send(to, frame) {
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
        self.link.addresses(party).into_iter().any(|own| place(own) == place(address))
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

    /// Waits for one datagram, and returns the frame that this datagram contains or completes. Returns `None` if there
    /// is no such frame, if the time `until` passes, or if another thread calls [`wake`](Self::wake).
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
        let frame = OpenedDatagram::new(datagram);
        Ok(frame.inspect_err(|error| tracing::debug!(%from, %error, "malformed frame")).ok())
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
}
