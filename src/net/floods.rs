//! Gives an address that floods a member's socket a receive buffer of its own.
//!
//! The system drops whatever arrives at a full buffer, heartbeats and votes too. So a flooding address gets a **lane**: a
//! second socket at the flooded address and port, which is connected to the flooding address. Linux prefers it for that
//! address's datagrams. Other systems have no lanes.
//!
//! Lanes are read mostly while the member's socket is empty, so what the flood sends too much is dropped there, at no cost.

use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use quinn_udp::RecvMeta;
use socket2::{Domain, SockRef, Socket, Type};

use super::pump::Received;
use super::udp::canonical;
use crate::env::rate_limit::RateLimit;
use crate::system::sockets::{Offload, dropped, share_port};

/// What a datagram takes of a buffer apart from its content, in bytes.
const DATAGRAM: usize = 512;

const MOST_LANES: usize = 16;

/// While the socket is never empty, the lanes get one in so many reads.
const TURN: usize = 8;

/// A lane is closed once it has had no backlog for this time.
const CALM: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Floods {
    /// The size of the socket's receive buffer, and of each lane's.
    buffer: usize,
    /// The bytes that were counted since the socket was last seen empty.
    counted: AtomicUsize,
    /// The senders of those bytes, except of the first quarter of a buffer.
    senders: Mutex<AHashMap<SocketAddr, usize>>,
    /// An address that floods, and gets a lane at its next datagram.
    found: Mutex<Option<SocketAddr>>,
    /// Whether `found` has an address. Spares all other datagrams the lock.
    has_found: AtomicBool,
    reads: AtomicUsize,
    /// The lane that is read next comes first.
    lanes: Mutex<VecDeque<Lane>>,
    /// False until the first lane is opened. Spares the datagrams of all other sockets the lock.
    had_lanes: AtomicBool,
    log_limit: Mutex<RateLimit>,
    /// The drops at lanes that are closed. Invariant: changes only while `lanes` is locked.
    dropped_before: AtomicU64,
}

#[derive(Debug)]
struct Lane {
    from: SocketAddr,
    to: SocketAddr,
    socket: Arc<UdpSocket>,
    /// A busy client with large commands gets a lane too. It would be slow if its datagrams came one by one.
    offload: Offload,
    /// The bytes that were read since the lane was last empty.
    backlog: usize,
    busy_at: Instant,
}

impl Floods {
    pub(super) fn new(buffer: usize) -> Self {
        Floods { buffer, ..Floods::default() }
    }

    fn lanes(&self) -> MutexGuard<'_, VecDeque<Lane>> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_lanes(&self) -> bool {
        self.had_lanes.load(Ordering::Relaxed) && !self.lanes().is_empty()
    }

    /// Whether the next read goes to the lanes.
    pub(super) fn have_turn(&self, has_more: impl FnOnce() -> bool) -> bool {
        self.has_lanes()
            && (self.reads.fetch_add(1, Ordering::Relaxed).is_multiple_of(TURN) || !has_more())
    }

    /// Counts a datagram that is not a member's.
    pub(super) fn count(&self, from: SocketAddr, length: usize, has_more: impl FnOnce() -> bool) {
        if let Some(flood) = self.find(from, length, has_more) {
            let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
            *found = Some(flood);
            self.has_found.store(true, Ordering::Relaxed);
        }
    }

    /// True, once, if [`count`](Self::count) has found that this address floods.
    pub(super) fn take_found(&self, from: SocketAddr) -> bool {
        if !self.has_found.load(Ordering::Relaxed) {
            return false;
        }
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let is_it = found.take_if(|found| *found == from).is_some();
        self.has_found.store(found.is_some(), Ordering::Relaxed);
        is_it
    }

    /// Returns an address that floods: the socket was never empty for half a buffer, and at least a quarter of that came
    /// from this address.
    fn find(
        &self,
        from: SocketAddr,
        length: usize,
        has_more: impl FnOnce() -> bool,
    ) -> Option<SocketAddr> {
        let counted = self.counted.fetch_add(DATAGRAM + length, Ordering::Relaxed);
        // Most datagrams cost no system call.
        let watched = counted.checked_sub(self.buffer / 4)?;
        let mut senders = self.senders.lock().unwrap_or_else(PoisonError::into_inner);
        *senders.entry(from).or_default() += DATAGRAM + length;
        let has_more = has_more();
        if has_more && watched < self.buffer / 2 {
            return None;
        }
        self.counted.store(0, Ordering::Relaxed);
        let (heaviest, bytes) = senders.drain().max_by_key(|(_, bytes)| *bytes)?;
        (has_more && bytes >= watched / 4).then_some(heaviest)
    }

    /// Opens a lane beside this socket. Returns false if these two addresses have one, or if there are too many.
    pub(super) fn open(
        &self,
        shared: &UdpSocket,
        from: SocketAddr,
        to: SocketAddr,
        now: Instant,
    ) -> io::Result<bool> {
        let mut lanes = self.lanes();
        if lanes.len() >= MOST_LANES || lanes.iter().any(|lane| (lane.from, lane.to) == (from, to))
        {
            return Ok(false);
        }
        let shared = SockRef::from(shared);
        let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
        if to.is_ipv6() {
            socket.set_only_v6(shared.only_v6()?)?;
        }
        socket.set_recv_buffer_size(self.buffer)?;
        share_port(&socket, true)?;
        share_port(&shared, true)?;
        let bound = socket.bind(&to.into());
        share_port(&shared, false).and(bound)?;
        socket.connect(&from.into())?;
        let socket = Arc::new(UdpSocket::from(socket));
        let offload = Offload::new(&socket)?;
        socket.set_nonblocking(true)?;
        lanes.push_back(Lane { from, to, socket, offload, backlog: 0, busy_at: now });
        self.had_lanes.store(true, Ordering::Relaxed);
        drop(lanes);
        if self.log_limit.lock().unwrap_or_else(PoisonError::into_inner).allows(now) {
            let (from, to) = (canonical(from), canonical(to));
            // This is no warning, for a client with large commands does it too. Drops get their own.
            tracing::info!(
                event = "drops",
                "{from} keeps {to} busy, and is served after all others"
            );
        }
        Ok(true)
    }

    /// The number of datagrams that the system has dropped at all lanes so far.
    pub(super) fn dropped(&self) -> u64 {
        let lanes = self.lanes();
        let before = self.dropped_before.load(Ordering::Relaxed);
        let open: Vec<_> = lanes.iter().map(|lane| Arc::clone(&lane.socket)).collect();
        // The system takes a while to tell, and the member must not wait for that.
        drop(lanes);
        before + open.iter().filter_map(|socket| dropped(socket)).sum::<u64>()
    }

    /// Receives from the lanes in turn, without waiting, and closes those that are calm.
    pub(super) fn receive(&self, buffer: &mut [u8], now: Instant) -> Option<Received> {
        let mut lanes = self.lanes();
        for _ in 0..lanes.len() {
            let mut lane = lanes.pop_front()?;
            // Before it was connected, a lane may have got datagrams of others.
            let received = lane.offload.receive(&lane.socket, buffer).ok();
            lane.backlog = received.map_or(0, |came| lane.backlog + DATAGRAM + came.len);
            if lane.backlog >= self.buffer / 2 {
                (lane.backlog, lane.busy_at) = (0, now);
            }
            if received.is_some() || now < lane.busy_at + CALM {
                lanes.push_back(lane);
            } else {
                self.dropped_before
                    .fetch_add(dropped(&lane.socket).unwrap_or(0), Ordering::Relaxed);
            }
            if let Some(RecvMeta { addr: from, dst_ip: to, len: length, stride: each, .. }) =
                received
            {
                return Some(Received::Datagrams { from, to, length, each });
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: usize) -> SocketAddr {
        ([127, 0, 0, 1], port as u16).into()
    }

    #[test]
    fn only_an_address_that_keeps_the_socket_busy_is_a_flood() {
        let found = |senders: usize, empty_every: usize| {
            let floods = Floods::new(100 * DATAGRAM);
            (1..1000).find_map(|it| floods.find(at(it % senders), 0, || it % empty_every != 0))
        };
        assert_eq!(found(1, 1000), Some(at(0)));
        assert!(found(3, 1000).is_some());
        assert_eq!((found(1, 40), found(10, 1000)), (None, None));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_lane_takes_the_datagrams_of_its_address_until_it_is_calm() {
        let [shared, flood] = [0; 2].map(|port| UdpSocket::bind(at(port)).unwrap());
        shared.set_nonblocking(true).unwrap();
        let (to, from) = (shared.local_addr().unwrap(), flood.local_addr().unwrap());
        let (floods, now, mut buffer) = (Floods::new(1 << 16), Instant::now(), [0; 9]);
        assert_eq!([0; 2].map(|_| floods.open(&shared, from, to, now).unwrap()), [true, false]);
        let second = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
        second.set_reuse_address(true).unwrap();
        assert!(second.bind(&to.into()).is_err());
        for other in [0; 8].map(|port| UdpSocket::bind(at(port)).unwrap()) {
            other.send_to(b"other", to).unwrap();
            assert_eq!(shared.recv(&mut buffer).unwrap(), 5);
        }
        assert!(
            floods.open(&shared, at(9), to, now - CALM).unwrap(),
            "a second lane, which is calm"
        );
        assert_eq!((0..2 * TURN).filter(|_| floods.have_turn(|| true)).count(), 2);
        let offload = Offload::new(&flood).unwrap();
        offload.send(&flood, b"lanelane", 4, (None, to)).unwrap();
        let joined = Received::Datagrams { from, to: Some(to.ip()), length: 8, each: 4 };
        assert_eq!(floods.receive(&mut buffer, now), Some(joined));
        flood.send_to(b"lane", to).unwrap();
        assert_eq!(
            floods.receive(&mut buffer, now + CALM),
            Some(Received::Datagrams { from, to: Some(to.ip()), length: 4, each: 4 })
        );
        assert!(floods.receive(&mut buffer, now).is_none() && floods.has_lanes());
        assert!(floods.receive(&mut buffer, now + CALM).is_none() && !floods.has_lanes());
        flood.send_to(b"back again", to).unwrap();
        assert_eq!(shared.recv(&mut buffer).unwrap(), 9);
    }
}
