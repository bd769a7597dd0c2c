//! Sends bursts of messages to an actor in three ways: over UDP to a socket that the actor reads itself, over UDP with
//! a separate reader thread, and over TCP.
//!
//! In a teaching implementation of Paxos, actors read their sockets themselves and lost messages. The authors of that
//! implementation then gave each actor a reader thread and a queue, and left open whether TCP would have helped. The
//! experiment measures how many messages get lost with each of the three ways to receive messages.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde::Serialize;
use socket2::SockRef;
use synod_paxos::limits::MAX_DATAGRAM;

use crate::env::counters::Counters;
use crate::env::threads::Native;
use crate::member::run::QUEUE;
use crate::net::pump::{End, Pump, Received, Source, Turn};
use crate::net::udp::Udp;
use crate::system::sockets::{allow_large_datagrams, is_passing};
use crate::wire::datagram::Datagram;

/// If no message arrives for this long, all missing messages of a burst count as lost.
const QUIET: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Way {
    /// Messages come over UDP, and the actor reads the socket itself.
    Alone,
    /// Messages come over UDP. While the actor is busy, another thread moves datagrams from the socket to a queue, as
    /// in a node.
    Reader,
    /// Messages come over one TCP connection, which the actor reads itself.
    Tcp,
}

pub const WAYS: [Way; 3] = [Way::Alone, Way::Reader, Way::Tcp];

/// A burst of messages: the sender sends them as fast as the operating system allows.
#[derive(Clone, Copy, Debug)]
pub struct Burst {
    pub messages: u64,
    /// The size of each message, in bytes.
    pub size: usize,
    /// The time that the actor spends on each message.
    pub work: Duration,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Delivery {
    pub way: Way,
    pub sent: u64,
    /// The number of messages that the actor handled. All messages of the burst that the actor did not handle were
    /// lost.
    pub handled: u64,
    /// The time between sending the first message and handling the last message, in milliseconds.
    pub ms: f64,
}

/// A socket whose datagrams are the messages themselves. QUIC would keep the sender from overflowing it.
struct Plain(Udp);

impl Source for Plain {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
        self.0.receive(buffer)
    }

    fn has_more(&self) -> bool {
        self.0.has_more()
    }

    fn wake(&self) {
        self.0.wake();
    }
}

impl Burst {
    pub fn run(&self, way: Way) -> io::Result<Delivery> {
        let start = Instant::now();
        let mut actor = Actor { work: self.work, handled: 0, last: start };
        match way {
            Way::Alone => self.alone(&mut actor)?,
            Way::Reader => actor = self.by_pump(actor)?,
            Way::Tcp => self.by_tcp(&mut actor)?,
        }
        let ms = (actor.last - start).as_secs_f64() * 1e3;
        Ok(Delivery { way, sent: self.messages, handled: actor.handled, ms })
    }

    fn alone(&self, actor: &mut Actor) -> io::Result<()> {
        let socket = Udp::bind(LOOPBACK)?;
        socket.set_patience(QUIET)?;
        let (sender, mut buffer) = (self.send(socket.address()), vec![0; MAX_DATAGRAM + 1]);
        loop {
            let is_sent = sender.is_finished();
            match socket.receive(&mut buffer)? {
                Received::Nothing if is_sent => return joined(sender),
                received => received.datagrams(&buffer).for_each(|_| actor.handle()),
            }
        }
    }

    fn by_pump(&self, actor: Actor) -> io::Result<Actor> {
        let (socket, counters) =
            (Arc::new(Plain(Udp::bind(LOOPBACK)?)), Arc::new(Counters::default()));
        let pump: Pump<Native, Plain> =
            Pump::new(Arc::clone(&socket), QUEUE, Arc::clone(&counters));
        let (sender, stopper) = (self.send(socket.0.address()), pump.stopper());
        let watch = thread::spawn(move || {
            let sent = joined(sender);
            let mut received = u64::MAX;
            while received != counters.received.get() {
                received = counters.received.get();
                thread::sleep(QUIET);
            }
            stopper.stop();
            sent
        });
        match pump.run(actor) {
            (End::Stopped, Some(actor)) => joined(watch).map(|()| actor),
            (End::Source(error) | End::Thread(error), _) => Err(error),
            _ => Err(io::Error::other("the actor has panicked")),
        }
    }

    fn by_tcp(&self, actor: &mut Actor) -> io::Result<()> {
        let listener = TcpListener::bind(LOOPBACK)?;
        let (Burst { messages, size, .. }, to) = (*self, listener.local_addr()?);
        let sender = thread::spawn(move || {
            let mut stream = TcpStream::connect(to)?;
            stream.set_nodelay(true)?;
            let message = vec![0; size];
            (0..messages).try_for_each(|_| stream.write_all(&message))
        });
        let (mut stream, mut message) = (listener.accept()?.0, vec![0; size]);
        for _ in 0..messages {
            stream.read_exact(&mut message)?;
            actor.handle();
        }
        joined(sender)
    }

    /// Sends the messages as UDP datagrams, from another thread and another socket.
    fn send(&self, to: SocketAddr) -> JoinHandle<io::Result<()>> {
        let Burst { messages, size, .. } = *self;
        thread::spawn(move || {
            let (socket, message) = (UdpSocket::bind(LOOPBACK)?, vec![0; size]);
            allow_large_datagrams(&SockRef::from(&socket))?;
            (0..messages).try_for_each(|_| match socket.send_to(&message, to) {
                // The BSDs tell the sender of a loss that Linux keeps quiet about.
                Err(error) if !is_passing(&error) => Err(error),
                _ => Ok(()),
            })
        })
    }
}

const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

fn joined(thread: JoinHandle<io::Result<()>>) -> io::Result<()> {
    thread.join().map_err(|_| io::Error::other("a thread has panicked"))?
}

struct Actor {
    work: Duration,
    handled: u64,
    last: Instant,
}

impl Actor {
    fn handle(&mut self) {
        let start = Instant::now();
        self.last = start;
        while self.last - start < self.work {
            std::hint::spin_loop();
            self.last = Instant::now();
        }
        self.handled += 1;
    }
}

impl Turn for Actor {
    type Error = !;

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), !> {
        batch.drain(..).for_each(|_| self.handle());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any socket buffer can hold a burst of 50 messages. TCP does not lose any messages.
    #[test]
    fn a_small_burst_is_handled_whole_on_every_way() {
        let small = Burst { messages: 50, size: 64, work: Duration::ZERO };
        for way in WAYS {
            let Delivery { sent, handled, .. } = small.run(way).unwrap();
            assert_eq!((sent, handled), (50, 50), "{way:?}");
        }
        let large = Burst { messages: 20_000, size: 64, work: Duration::ZERO };
        assert_eq!(large.run(Way::Tcp).unwrap().handled, 20_000);
    }
}
