//! Lets a thread wait for a datagram in such a way that other threads can end the wait.
//!
//! **Architecture invariant: no wake-up depends on a datagram.** A firewall, a full buffer or a system without IPv6 drops
//! even a datagram that a socket sends to itself. So a thread that may wait for long is woken by an event of the system.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mio::net::UdpSocket;
use mio::{Events, Interest, Poll, Token, Waker};

use super::pump::Received;
use super::udp::Udp;
use crate::env::{Clock, SystemClock};
use crate::system::sockets::is_passing;

const READABLE: Token = Token(0);
const WOKEN: Token = Token(1);

/// Not every system takes a longer timeout than some days.
const LONGEST: Duration = Duration::from_secs(3600);

/// The only reader of a socket.
#[derive(Debug)]
pub(crate) struct Waiter {
    udp: Arc<Udp>,
    /// The same socket, as the poll knows it.
    polled: UdpSocket,
    waker: Waker,
    waiting: Mutex<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    poll: Poll,
    events: Events,
    /// The poll reports a socket again only after a read has found it empty.
    is_empty: bool,
}

impl Waiter {
    /// Makes the socket non-blocking.
    pub(crate) fn new(udp: Arc<Udp>) -> io::Result<Self> {
        udp.socket().set_nonblocking(true)?;
        let (mut polled, poll) = (UdpSocket::from_std(udp.socket().try_clone()?), Poll::new()?);
        poll.registry().register(&mut polled, READABLE, Interest::READABLE)?;
        let waker = Waker::new(poll.registry(), WOKEN)?;
        let waiting = Waiting { poll, events: Events::with_capacity(2), is_empty: false };
        Ok(Waiter { udp, polled, waker, waiting: Mutex::new(waiting) })
    }

    /// Like [`receive`](Self::receive), with a deadline.
    pub(crate) fn receive_before(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        self.receive(buffer, until.saturating_duration_since(SystemClock.now()))
    }

    /// Waits at most this long for a datagram, and writes it to the start of `buffer`. The call may return early.
    fn receive(&self, buffer: &mut [u8], within: Duration) -> io::Result<Received> {
        let waiting = &mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(received) = self.read(waiting, buffer)? {
            return Ok(received);
        }
        match waiting.poll.poll(&mut waiting.events, Some(within.min(LONGEST))) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(Received::Nothing),
            polled => polled?,
        }
        waiting.is_empty = waiting.events.iter().all(|event| event.token() != READABLE);
        Ok(self.read(waiting, buffer)?.unwrap_or(Received::Nothing))
    }

    /// Returns `None` if the socket is empty.
    fn read(&self, waiting: &mut Waiting, buffer: &mut [u8]) -> io::Result<Option<Received>> {
        if waiting.is_empty {
            return Ok(None);
        }
        // On Windows, `try_io` tells the poll that the socket is empty.
        match self.polled.try_io(|| self.udp.read(buffer)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                waiting.is_empty = true;
                Ok(None)
            }
            Err(error) if is_passing(&error) => Ok(Some(Received::Nothing)),
            received => received.map(Some),
        }
    }

    /// Ends the wait of [`receive`](Self::receive), or else its next wait.
    pub(crate) fn wake(&self) {
        if let Err(error) = self.waker.wake() {
            tracing::error!(%error, "cannot wake the thread that waits for a datagram");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// A waiter, and the only socket from which it gets datagrams.
    fn pair() -> (Waiter, std::net::UdpSocket) {
        let udp = Udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let other = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        udp.socket().connect(other.local_addr().unwrap()).unwrap();
        other.connect(udp.address()).unwrap();
        (Waiter::new(Arc::new(udp)).unwrap(), other)
    }

    #[test]
    fn a_wake_up_comes_through_where_no_datagram_does() {
        let ((waiter, _other), start) = (pair(), Instant::now());
        let wait = || assert_eq!(waiter.receive(&mut [0; 9], LONG).unwrap(), Received::Nothing);
        waiter.wake();
        wait();
        thread::scope(|scope| {
            scope.spawn(wait);
            waiter.wake();
        });
        assert!(start.elapsed() < LONG);
    }

    #[test]
    fn no_datagram_is_left_behind_an_empty_one_or_a_wake_up() {
        let ((waiter, other), start) = (pair(), Instant::now());
        for _ in 0..3 {
            assert_eq!(waiter.receive(&mut [0; 9], Duration::ZERO).unwrap(), Received::Nothing);
            [&b""[..], b"one", b"", b"four"].iter().for_each(|it| _ = other.send(it).unwrap());
            waiter.wake();
            let all = std::iter::repeat_with(|| waiter.receive(&mut [0; 9], LONG).unwrap());
            let datagrams = all.filter(|it| *it != Received::Nothing || start.elapsed() > LONG);
            let expected = [3, 4].map(|length| Received::one(length, other.local_addr().unwrap()));
            assert_eq!(datagrams.take(2).collect::<Vec<_>>(), expected);
        }
        assert!(start.elapsed() < LONG);
    }
}
