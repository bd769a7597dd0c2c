//! Tests of the connections of several sockets, on a network in virtual time.

mod crowds;
mod frames;
mod keys;
mod outages;
mod ways;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ids::{is_initial, is_packet};
use super::*;
use crate::wire::datagram::Datagram;
use crate::wire::keys::{Access, Key, Keyring, Keys};

const ROLE: Party = Party::Leader(synod_paxos::LeaderId(0));
const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn key(number: u8, access: Access) -> Key {
    Key::new([number; 32], access)
}

fn role_at(address: SocketAddr) -> Addressee {
    Addressee::Role(ROLE, [address].into())
}

fn member_key() -> Key {
    key(1, Access::Member)
}

fn writer_key() -> Key {
    key(2, Access::Writer)
}

/// Returns keys of which the first is the own one.
fn keys(valid: &[Key]) -> Keys {
    Keys { valid: valid.to_vec(), own: valid.first().copied(), ..Keys::default() }
}

/// Returns the address of a machine of its own.
fn address(machine: u16) -> SocketAddr {
    let [high, low] = machine.to_be_bytes();
    ([10, 0, high, low], 7000).into()
}

struct Socket {
    connections: Connections,
    keyring: Arc<Keyring>,
    frames: Vec<Datagram>,
    events: Vec<Event>,
}

#[derive(Clone)]
struct Packet {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

#[derive(Default)]
struct Collected {
    packets: Vec<(SocketAddr, Vec<u8>)>,
    events: Vec<Event>,
    has_unread: bool,
}

impl Output for Collected {
    fn transmit(&mut self, to: SocketAddr, _: Option<IpAddr>, packets: &[u8], each: usize) {
        self.packets.extend(packets.chunks(each).map(|packet| (to, packet.to_vec())));
    }

    fn report(&mut self, _: SocketAddr, event: Event) {
        self.events.push(event);
    }

    fn has_unread(&self) -> bool {
        self.has_unread
    }
}

struct Network {
    now: Instant,
    delay: Duration,
    /// The size of the largest datagram.
    path: usize,
    /// Larger packets are lost.
    mtu: usize,
    is_cut: bool,
    /// The number of packets that can be in flight. Further ones are lost.
    capacity: usize,
    /// A socket whose packets arrive, but which receives none.
    deaf: Option<SocketAddr>,
    /// True if a socket sees the packets that arrive at the same time as unread, as a busy receiver does.
    is_busy: bool,
    sockets: BTreeMap<SocketAddr, Socket>,
    in_flight: BTreeMap<(Instant, usize), Packet>,
    /// All packets that were ever sent.
    sent: Vec<Packet>,
    opened: u128,
}

impl Network {
    fn new() -> Self {
        Network {
            now: Instant::now(),
            delay: MILLI,
            path: 1232,
            mtu: usize::MAX,
            is_cut: false,
            capacity: usize::MAX,
            deaf: None,
            is_busy: false,
            sockets: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: Vec::new(),
            opened: 0,
        }
    }

    /// Opens a socket, in place of any earlier one at this address.
    fn open(&mut self, at: SocketAddr, role: Option<String>, keys: Keys) -> SocketAddr {
        let keyring = Arc::<Keyring>::default();
        keyring.set(keys);
        self.opened += 1;
        let settings = Settings {
            keyring: Arc::clone(&keyring),
            role,
            path: self.path,
            batch: 8,
            seed: self.opened,
        };
        let connections = Connections::new(settings, self.now).unwrap();
        let socket = Socket { connections, keyring, frames: Vec::new(), events: Vec::new() };
        self.sockets.insert(at, socket);
        at
    }

    fn member(&mut self, machine: u16) -> SocketAddr {
        let role = format!("n{machine}/leader");
        self.open(address(machine), Some(role), keys(&[member_key(), writer_key()]))
    }

    fn client(&mut self, machine: u16) -> SocketAddr {
        self.open(address(machine), None, keys(&[writer_key()]))
    }

    fn with<T>(
        &mut self,
        at: SocketAddr,
        work: impl FnOnce(&mut Socket, Instant, &mut dyn Output) -> T,
    ) -> T {
        let socket = self.sockets.get_mut(&at).unwrap();
        let mut arrived = self.in_flight.range(..=(self.now, usize::MAX));
        let has_unread = self.is_busy && arrived.any(|(_, packet)| packet.to == at);
        let mut output = Collected { has_unread, ..Collected::default() };
        let result = work(socket, self.now, &mut output);
        socket.connections.invariants().unwrap();
        socket.events.append(&mut output.events);
        for (to, bytes) in output.packets {
            assert!(
                (ids::is_packet(&bytes) || bytes == knocks::KNOCK) && bytes.len() <= self.path,
                "{bytes:?}"
            );
            self.inject(Packet { from: at, to, bytes });
        }
        result
    }

    fn inject(&mut self, packet: Packet) {
        self.sent.push(packet.clone());
        let fits = packet.bytes.len() <= self.mtu;
        if fits
            && !self.is_cut
            && self.deaf != Some(packet.to)
            && self.in_flight.len() < self.capacity
        {
            self.in_flight.insert((self.now + self.delay, self.sent.len()), packet);
        }
    }

    fn try_send(&mut self, from: SocketAddr, to: Addressee, frame: &[u8]) -> io::Result<Transit> {
        let ticket = Ticket::default();
        let transit = ticket.watch();
        self.with(from, |socket, now, output| {
            socket
                .connections
                .send(&to, frame, Class::Watched(ticket), now, output)
                .map(|()| transit)
        })
    }

    fn send(&mut self, from: SocketAddr, to: SocketAddr, frame: &[u8]) -> Transit {
        self.try_send(from, role_at(to), frame).unwrap()
    }

    fn send_as(&mut self, from: SocketAddr, to: SocketAddr, frame: &[u8], class: Class) {
        self.with(from, |socket, now, output| {
            socket.connections.send(&role_at(to), frame, class, now, output).unwrap();
        });
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let deadlines = self.sockets.iter().filter_map(|(at, socket)| {
                Some((socket.connections.deadline()?.max(self.now), *at))
            });
            let timer = deadlines.min().filter(|(due, _)| *due <= end);
            let limit = timer.map_or(end, |(due, _)| due);
            if let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= limit) {
                let ((at, _), packet) = next.remove_entry();
                self.now = at;
                self.deliver(&packet);
            } else if let Some((due, at)) = timer {
                self.now = due;
                self.with(at, |socket, now, output| socket.connections.on_deadline(|| now, output));
            } else {
                self.now = end;
                return;
            }
        }
    }

    fn deliver(&mut self, packet: &Packet) {
        let to = packet.to;
        if self.sockets.contains_key(&to) {
            self.with(to, |Socket { connections, frames, .. }, now, output| {
                connections.receive(
                    (packet.from, None),
                    [&packet.bytes[..]].into_iter(),
                    frames,
                    now,
                    output,
                )
            });
        }
    }

    /// Takes the frames that have arrived at a socket.
    fn frames(&mut self, at: SocketAddr) -> Vec<Vec<u8>> {
        self.sockets.get_mut(&at).unwrap().frames.drain(..).map(|frame| frame.bytes).collect()
    }

    fn count(&self, at: SocketAddr, event: Event) -> usize {
        self.sockets[&at].events.iter().filter(|other| **other == event).count()
    }

    /// Sends a small frame every 30 ms, like a heartbeat. Returns the time until one arrives.
    fn time_to_reach(&mut self, from: SocketAddr, to: SocketAddr) -> Duration {
        let began = self.now;
        self.frames(to);
        while self.frames(to).is_empty() {
            assert!(self.now < began + 20 * SECOND, "nothing arrives");
            self.send(from, to, b"heartbeat");
            self.pass(30 * MILLI);
        }
        self.now - began
    }

    /// Sends frames that must not arrive, every 30 ms for this time.
    fn send_in_vain(&mut self, from: SocketAddr, to: SocketAddr, time: Duration) {
        for _ in 0..time.as_millis() / 30 {
            self.send(from, to, b"heartbeat");
            self.pass(30 * MILLI);
        }
        assert_eq!(self.frames(to).len(), 0);
    }

    /// Returns the number of packets for 100 questions and their answers, one after the other.
    fn packets_for_exchanges(&mut self, asker: SocketAddr, to: SocketAddr) -> usize {
        let before = self.sent.len();
        for _ in 0..100 {
            self.send(asker, to, b"question");
            self.pass(self.delay);
            assert_eq!(self.frames(to), [b"question"]);
            self.try_send(to, Addressee::Asker(asker), b"answer").unwrap();
            self.pass(self.delay);
            assert_eq!(self.frames(asker), [b"answer"]);
        }
        self.sent.len() - before
    }
}
