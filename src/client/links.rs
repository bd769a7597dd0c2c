//! The two ways of a real client to the members: a socket of its own, or that of a member in its process.

use std::io;
use std::net::Ipv6Addr;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use super::net::Link;
use crate::config::own_port::OwnPort;
use crate::config::resolver::Resolver;
use crate::config::{Address, ClusterConfig};
use crate::env::{Clock, SystemClock};
use crate::membership::party::Party;
use crate::net::pump::{Received, Source};
use crate::net::quic::Ways;
use crate::net::udp::Udp;
use crate::net::waiter::Waiter;
use crate::wire::datagram::Datagram;
use crate::wire::keys::{Access, Keyring, Quota};

/// A socket of the client's own.
#[derive(Debug)]
pub(super) struct Socket {
    udp: Arc<Udp>,
    resolver: Resolver,
    /// Only a client that other threads wake needs it.
    waiter: Option<Waiter>,
}

impl Socket {
    pub(super) fn open(
        config: &ClusterConfig,
        keys: &Arc<Keyring>,
        is_wakeable: bool,
    ) -> io::Result<Self> {
        let only_v4 = config.parties().all(|(_, it)| it.ip().is_some_and(|ip| ip.is_ipv4()));
        let udp = Arc::new(Udp::bind_anywhere(config.max_packet(), only_v4)?.with_keys(keys, None));
        let waiter = is_wakeable.then(|| Waiter::new(Arc::clone(&udp))).transpose()?;
        let resolver = Resolver::of(&udp, Vec::new());
        resolver.place_members(config);
        Ok(Socket { udp, resolver, waiter })
    }
}

impl Link for Socket {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        self.udp.send_by(self.resolver.book(), to, frame)
    }

    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let until = self.udp.run_timers().map_or(until, |deadline| until.min(deadline));
        match &self.waiter {
            Some(waiter) => waiter.receive_before(buffer, until),
            None => self.udp.receive_before(buffer, until),
        }
    }

    fn addresses(&self, of: Party) -> Ways {
        self.resolver.book().ways(of)
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        self.udp.admit(received, buffer, frames);
    }

    fn handshake_wait(&self, member: Party) -> Option<Duration> {
        self.udp.handshake_wait(self.resolver.book(), member)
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
        if let Some(waiter) = &self.waiter {
            waiter.wake();
        }
    }

    fn place(&self, book: &[(Party, Address)]) {
        self.resolver.place(book);
    }
}

/// The socket of a member in the client's process. Answers arrive on a [channel](crate::net::local).
#[derive(Debug)]
pub(super) struct ThroughMember {
    port: OwnPort,
    /// The client has a book of its own, because it may know another epoch than the member, or addresses on trial.
    resolver: Resolver,
    is_woken: Mutex<bool>,
    wake_up: Condvar,
    /// It is opened once the member has ended, with this configuration, and with the last book that was placed.
    own_socket: OnceLock<Socket>,
    config: ClusterConfig,
    last_book: Mutex<Option<Vec<(Party, Address)>>>,
}

impl ThroughMember {
    pub(super) fn new(config: &ClusterConfig, port: &OwnPort) -> Self {
        let own_ip =
            port.with_socket(|udp| udp.address().ip()).unwrap_or(Ipv6Addr::UNSPECIFIED.into());
        let resolver = Resolver::new(Arc::default(), own_ip, port.own_addresses.clone());
        resolver.place_members(config);
        ThroughMember {
            port: port.clone(),
            resolver,
            is_woken: Mutex::default(),
            wake_up: Condvar::new(),
            own_socket: OnceLock::new(),
            config: config.clone(),
            last_book: Mutex::default(),
        }
    }

    fn open_own_socket(&self) -> io::Result<&Socket> {
        let last_book = self.last_book.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(socket) = self.own_socket.get() {
            return Ok(socket);
        }
        let socket = Socket::open(&self.config, &self.port.keys, true)?;
        if let Some(book) = &*last_book {
            socket.place(book);
        }
        let socket = self.own_socket.get_or_init(|| socket);
        self.end_wait();
        Ok(socket)
    }

    fn end_wait(&self) {
        *self.is_woken.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.wake_up.notify_one();
    }
}

impl Link for ThroughMember {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        match self.port.with_socket(|udp| udp.send_by(self.resolver.book(), to, frame)) {
            Some(sent) => sent,
            None => self.open_own_socket()?.send(to, frame),
        }
    }

    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let mut is_woken = self.is_woken.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(socket) = self.own_socket.get().filter(|_| !*is_woken) {
            drop(is_woken);
            return socket.receive(buffer, until);
        }
        let left = until.saturating_duration_since(SystemClock.now());
        if !left.is_zero() {
            let waited = self.wake_up.wait_timeout_while(is_woken, left, |is_woken| !*is_woken);
            (is_woken, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        *is_woken = false;
        Ok(Received::Nothing)
    }

    fn addresses(&self, of: Party) -> Ways {
        match self.own_socket.get() {
            Some(socket) => socket.addresses(of),
            None => self.resolver.book().ways(of),
        }
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        if let Some(socket) = self.own_socket.get() {
            socket.admit(received, buffer, frames);
        }
    }

    fn handshake_wait(&self, member: Party) -> Option<Duration> {
        match self.own_socket.get() {
            Some(socket) => socket.handshake_wait(member),
            None => {
                self.port.with_socket(|udp| udp.handshake_wait(self.resolver.book(), member))?
            }
        }
    }

    fn wake(&self) {
        self.end_wait();
        if let Some(socket) = self.own_socket.get() {
            socket.wake();
        }
    }

    fn place(&self, book: &[(Party, Address)]) {
        let mut last_book = self.last_book.lock().unwrap_or_else(PoisonError::into_inner);
        *last_book = Some(book.to_vec());
        match self.own_socket.get() {
            Some(socket) => socket.place(book),
            None => drop(self.resolver.place(book)),
        }
    }
}
