//! Tests of the connections of several sockets, on a network in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use proptest::prelude::*;
use quinn_proto::ConnectionHandle;

use super::accepted::{Accepted, MAX_ESTABLISHED, MAX_UNFINISHED};
use super::initials::{BURST, STRANGER_INTERVAL};
use super::*;
use crate::paxos::limits::MAX_DATAGRAM;
use crate::wire::datagram::Datagram;
use crate::wire::keys::{Access, Key, Keyring, Keys, Quota};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn key(number: u8, access: Access) -> Key {
    Key::new([number; 32], access)
}

fn member_key() -> Key {
    key(1, Access::Member)
}

fn writer_key() -> Key {
    key(2, Access::Writer)
}

/// Returns keys of which the first is the own one.
fn keys(valid: &[Key]) -> Keys {
    Keys {
        valid: valid.to_vec(),
        own: valid.first().copied(),
        is_required: true,
        ..Keys::default()
    }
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
    fn transmit(&mut self, to: SocketAddr, packets: &[u8], each: usize) {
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
    is_cut: bool,
    /// True if a socket sees the packets that arrive at the same time as unread, as a busy receiver does.
    is_busy: bool,
    sockets: BTreeMap<SocketAddr, Socket>,
    /// Further addresses of sockets. Packets to them arrive, but none come from them.
    aliases: BTreeMap<SocketAddr, SocketAddr>,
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
            is_cut: false,
            is_busy: false,
            sockets: BTreeMap::new(),
            aliases: BTreeMap::new(),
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
            path: 1232,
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
            assert!(is_packet(&bytes) && bytes.len() <= 1232, "{bytes:?}");
            self.inject(Packet { from: at, to, bytes });
        }
        result
    }

    fn inject(&mut self, packet: Packet) {
        self.sent.push(packet.clone());
        if !self.is_cut {
            self.in_flight.insert((self.now + self.delay, self.sent.len()), packet);
        }
    }

    fn try_send(&mut self, from: SocketAddr, to: Addressee, frame: &[u8]) -> io::Result<Transit> {
        let ticket = Ticket::default();
        let transit = ticket.watch();
        self.with(from, |socket, now, output| {
            socket.connections.send(to, frame, Some(ticket), now, output).map(|()| transit)
        })
    }

    fn send(&mut self, from: SocketAddr, to: SocketAddr, frame: &[u8]) -> Transit {
        self.try_send(from, Addressee::Member(to), frame).unwrap()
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
        let to = *self.aliases.get(&packet.to).unwrap_or(&packet.to);
        if self.sockets.contains_key(&to) {
            self.with(to, |Socket { connections, frames, .. }, now, output| {
                connections.receive(
                    packet.from,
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

#[test]
fn frames_of_any_size_arrive_with_the_rights_of_their_key_and_no_packet_shows_them() {
    let mut network = Network::new();
    let member = network.member(1);
    let client = network.client(2);
    let quota = Arc::new(Quota { prefix: "shop/".to_owned(), bytes: 7 });
    let quotas = [(writer_key().id, Arc::clone(&quota))].into();
    network.sockets[&member].keyring.set(Keys { quotas, ..keys(&[member_key(), writer_key()]) });
    let frame = |size| b"a secret".iter().copied().cycle().take(size).collect::<Vec<u8>>();
    let frames = [8, 1193, 1194, 1195, 9, 40_000, MAX_DATAGRAM, 10].map(frame);
    for frame in &frames {
        network.send(client, member, frame);
    }
    network.pass(SECOND);
    let expected = frames.map(|bytes| Datagram {
        from: client,
        bytes,
        access: Access::Writer,
        quota: Some(Arc::clone(&quota)),
    });
    assert_eq!(network.sockets[&member].frames, expected);
    let shows = |packet: &Packet, text: &[u8]| packet.bytes.windows(8).any(|part| part == text);
    assert!(network.sent.len() > 90);
    assert!(!network.sent.iter().any(|it| shows(it, b"a secret") || shows(it, &[2; 8])));
}

#[test]
fn answers_carry_the_acknowledgements_even_if_both_sides_have_dialled_at_once() {
    for seed in 0..8 {
        let mut network = Network { opened: 2 * seed, ..Network::new() };
        let (one, other) = (network.member(1), network.member(2));
        for _ in 0..3 {
            network.send(one, other, b"hello");
            network.send(other, one, b"hello");
            network.pass(50 * MILLI);
        }
        assert_eq!((network.frames(one).len(), network.frames(other).len()), (3, 3));
        assert_eq!(network.count(one, Event::Connected), 2, "the dials have crossed");
        let packets = network.packets_for_exchanges(one, other);
        assert!(packets <= 210, "{packets} packets");
    }
}

#[test]
fn a_late_answer_carries_the_acknowledgement_of_a_question_of_several_packets() {
    let mut network = Network { is_busy: true, ..Network::new() };
    let (member, client) = (network.member(1), network.client(2));
    network.time_to_reach(client, member);
    let before = network.sent.len();
    for _ in 0..100 {
        network.send(client, member, &[7; 5000]);
        network.pass(7 * MILLI);
        assert_eq!(network.frames(member).len(), 1);
        network.try_send(member, Addressee::Asker(client), b"answer").unwrap();
        network.pass(MILLI);
    }
    let packets = network.sent[before..].iter().filter(|packet| packet.from == member).count();
    assert!(packets <= 105, "{packets} packets");
}

#[test]
fn frames_that_get_no_answer_are_acknowledged_in_pairs_or_soon() {
    let mut network = Network { is_busy: true, ..Network::new() };
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    network.pass(SECOND);
    for (frames, time) in [(1, 12 * MILLI), (2, 2 * MILLI)] {
        let sent: Vec<_> = (0..frames).map(|_| network.send(one, other, &[7; 3000])).collect();
        network.pass(time);
        assert!(sent.iter().all(Transit::is_over), "{frames} frames");
    }
}

#[test]
fn a_wrong_key_is_refused_and_is_not_tried_again_at_once() {
    let unknown = key(3, Access::Writer);
    let with_known_id = Key { secret: [4; 32], ..writer_key() };
    for wrong in [unknown, with_known_id] {
        let mut network = Network::new();
        let member = network.member(1);
        let client = network.open(address(2), None, keys(&[wrong]));
        network.send_in_vain(client, member, SECOND);
        assert!((1..=2).contains(&network.count(client, Event::Refused)));
        assert!(network.count(member, Event::Unauthenticated) > 0);
        assert_eq!(network.count(member, Event::Connected), 0);
    }
}

#[test]
fn a_key_that_is_removed_neither_sends_nor_receives_on_its_old_connection() {
    for member_begins in [false, true] {
        let mut network = Network::new();
        let (member, client) = (network.member(1), network.client(2));
        network.time_to_reach(client, member);
        network.sockets[&member].keyring.set(keys(&[member_key()]));
        if member_begins {
            let _ = network.try_send(member, Addressee::Asker(client), b"answer");
        }
        network.send_in_vain(client, member, SECOND);
        assert_eq!(network.frames(client).len(), 0);
        assert!(network.count(client, Event::Refused) > 0);
    }
}

#[test]
fn a_rotation_loses_no_frame() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    let (old, new) = (writer_key(), key(3, Access::Writer));
    let steps = [
        (vec![member_key(), old, new], vec![old, new]),
        (vec![member_key(), old, new], vec![new, old]),
        (vec![member_key(), new], vec![new]),
    ];
    for (of_member, of_client) in steps {
        network.sockets[&member].keyring.set(keys(&of_member));
        network.sockets[&client].keyring.set(keys(&of_client));
        for size in [10, 20_000].repeat(10) {
            network.send(client, member, &vec![7; size]);
            network.pass(MILLI);
        }
        network.pass(100 * MILLI);
        assert_eq!(network.frames(member).len(), 20);
    }
    assert_eq!(network.count(client, Event::Connected), 2);
}

#[test]
fn a_client_at_the_address_of_a_member_gets_none_of_its_frames() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.time_to_reach(client, member);
    network.send_in_vain(member, client, SECOND);
    network.send(client, member, b"it dials again");
    network.send_in_vain(member, client, SECOND);
}

#[test]
fn the_end_of_a_cut_is_noticed_soon_however_long_it_has_lasted() {
    for seconds in [1, 3, 7, 9, 30] {
        let mut network = Network::new();
        let (one, other) = (network.member(1), network.member(2));
        network.time_to_reach(one, other);
        network.is_cut = true;
        let large = [(); 4].map(|()| network.send(one, other, &[7; 30_000]));
        network.send_in_vain(one, other, seconds * SECOND);
        network.is_cut = false;
        let took = network.time_to_reach(one, other);
        assert!(took <= 400 * MILLI, "{took:?} after {seconds} s");
        network.pass(SECOND);
        assert!(large.iter().all(Transit::is_over), "a lost frame stays under way");
    }
}

#[test]
fn late_packets_before_a_cut_do_not_delay_the_next_dial() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.time_to_reach(client, member);
    network.delay = 2 * SECOND;
    network.send(client, member, b"late");
    network.is_cut = true;
    network.pass(2 * SECOND - MILLI);
    network.is_cut = false;
    network.pass(20 * MILLI);
    network.is_cut = true;
    network.pass(2 * SECOND);
    let round_trip = network.sockets[&client].connections.round_trip(member);
    assert!(round_trip > 400 * MILLI, "{round_trip:?}");

    let before = network.sent.len();
    network.frames(member);
    network.send_in_vain(client, member, 1600 * MILLI);
    assert!(network.sent[before..].iter().any(|it| it.from == client && is_initial(&it.bytes)));
}

#[test]
fn a_member_that_has_restarted_resets_the_connections_of_its_predecessor() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.time_to_reach(client, member);
    network.member(1);
    assert_eq!(network.time_to_reach(client, member), 60 * MILLI);

    // Another role must not give away the token of such a reset.
    network.open(member, Some("n1/acceptor".to_owned()), keys(&[member_key(), writer_key()]));
    assert!(network.time_to_reach(client, member) > SECOND);
}

#[test]
fn a_client_whose_timers_have_not_run_for_long_loses_no_frame() {
    for pause in [5, 9, 10, 11, 60] {
        let mut network = Network::new();
        let (member, client) = (network.member(1), network.client(2));
        network.time_to_reach(client, member);
        let idle = network.sockets.remove(&client).unwrap();
        network.pass(pause * SECOND);
        network.sockets.insert(client, idle);
        assert_eq!(network.time_to_reach(client, member), 30 * MILLI, "after {pause} s");
    }
}

#[test]
fn the_pauses_of_a_client_slow_down_neither_its_questions_nor_its_answers() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.time_to_reach(client, member);
    for size in [10, 10, 10, 60_000, 10, 10, 60_000] {
        // The client reads what has come during its pause only after it has sent the next question.
        let idle = network.sockets.remove(&client).unwrap();
        let before = network.sent.len();
        network.pass(2 * SECOND);
        let unread = network.sent[before..].to_vec();
        network.sockets.insert(client, idle);
        network.send(client, member, &vec![7; size]);
        for packet in &unread {
            network.deliver(packet);
        }
        let time = if size == 10 { MILLI } else { 30 * MILLI };
        network.pass(time);
        assert_eq!(network.frames(member).len(), 1);
        network.try_send(member, Addressee::Asker(client), &vec![7; size]).unwrap();
        network.pass(time);
        assert_eq!(network.frames(client).len(), 1);
    }
    assert_eq!(network.count(client, Event::Connected), 1);
}

#[test]
fn a_flood_of_handshakes_from_one_machine_leaves_room_for_another() {
    let mut network = Network::new();
    let member = network.member(1);
    dial_at_once(&mut network, 100..101, member);
    network.sockets.remove(&address(100));
    let mut initial = network.sent[0].clone();
    for number in 0..4000_u16 {
        // Each gets a connection id of its own.
        initial.bytes[6..8].copy_from_slice(&number.to_be_bytes());
        network.deliver(&initial);
    }
    let client = network.client(2);
    assert_eq!(network.time_to_reach(client, member), 30 * MILLI);
}

/// Replays the first packets of 100 handshakes to a member, from each of 200 addresses in turn.
struct Flood {
    member: SocketAddr,
    initials: Vec<Packet>,
    sender: u16,
}

impl Flood {
    const BURST_INTERVAL: Duration = Duration::from_millis(5);

    fn new(network: &mut Network, member: SocketAddr) -> Self {
        dial_at_once(network, 100..200, member);
        network.sockets.retain(|at, _| *at == member);
        Flood { member, initials: network.sent.clone(), sender: 0 }
    }

    /// Returns the number of packets that the member has sent meanwhile.
    fn go_on(&mut self, network: &mut Network, time: Duration) -> usize {
        let (before, end) = (network.sent.len(), network.now + time);
        while network.now < end {
            self.sender = (self.sender + 1) % 200;
            self.initials.rotate_left(1);
            for initial in &mut self.initials {
                initial.from = address(100 + self.sender);
                network.deliver(initial);
            }
            network.pass(Self::BURST_INTERVAL);
        }
        network.sent[before..].iter().filter(|packet| packet.from == self.member).count()
    }
}

#[test]
fn a_lasting_flood_of_handshakes_gets_few_answers_and_leaves_room_for_a_stranger() {
    let mut network = Network::new();
    let member = network.member(1);
    let mut flood = Flood::new(&mut network, member);
    assert!(flood.go_on(&mut network, 3 * SECOND) > BURST);
    let answers = flood.go_on(&mut network, SECOND);
    let allowed = SECOND.div_duration_f64(STRANGER_INTERVAL) as usize;
    assert!((allowed / 2..allowed + 100).contains(&answers), "{answers} answers");
    for machine in 2..12 {
        let client = network.client(machine);
        network.send(client, member, b"request");
        flood.go_on(&mut network, 30 * MILLI);
        assert_eq!(network.frames(member), [b"request"], "machine {machine}");
    }
}

#[test]
fn a_flood_from_more_addresses_than_there_are_places_keeps_out_only_strangers() {
    let mut network = Network::new();
    let (member, earlier) = (network.member(1), network.client(2));
    network.time_to_reach(earlier, member);
    let [known, stranger] = [2, 3].map(|machine| network.client(machine));
    for client in [known, stranger] {
        network.send(client, member, b"request");
    }
    let mut forged = network.sent.last().unwrap().clone();
    for machine in (100..).take(BURST) {
        forged.from = address(machine);
        forged.bytes[6..8].copy_from_slice(&machine.to_be_bytes());
        // They arrive just before the packets of the clients.
        network.in_flight.insert((network.now + MILLI * 9 / 10, machine.into()), forged.clone());
    }
    network.pass(50 * MILLI);
    assert_eq!([known, stranger].map(|client| network.count(client, Event::Connected)), [1, 0]);
}

#[test]
fn a_round_trip_that_is_longer_than_the_pause_between_dials_still_connects() {
    let mut network = Network { delay: 400 * MILLI, ..Network::new() };
    let (one, other) = (network.member(1), network.member(2));
    assert!(network.time_to_reach(one, other) < 2 * SECOND);
}

#[test]
fn a_late_handshake_does_not_count_as_a_round_trip() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.send(client, member, b"request");
    // Only the member's first answer arrives.
    network.delay = 600 * MILLI;
    network.pass(5 * MILLI);
    network.is_cut = true;
    network.pass(600 * MILLI);
    assert_eq!(network.count(client, Event::Connected), 1);
    let round_trip = network.sockets[&client].connections.round_trip(member);
    assert!(round_trip <= 10 * MILLI, "{round_trip:?}");
}

#[test]
fn a_member_may_answer_from_another_address_than_was_dialled() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.aliases.insert(address(3), member);
    network.send(client, address(3), b"question");
    network.pass(30 * MILLI);
    network.try_send(member, Addressee::Asker(client), b"answer").unwrap();
    network.pass(30 * MILLI);
    assert_eq!(network.frames(client), [b"answer"]);
}

#[test]
fn heartbeats_overtake_proposals_and_these_overtake_snapshots() {
    let mut network = Network::new();
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    let piece = [&b"....st"[..], &[0; 16_000]].concat();
    for frame in [&piece[..], &[1; 20_000], &[2; 100]] {
        for _ in 0..20 {
            network.send(one, other, frame);
        }
    }
    network.pass(SECOND);
    let sizes: Vec<usize> = network.frames(other).iter().map(Vec::len).collect();
    // The first piece has begun to leave before the proposals come.
    assert_eq!(sizes, [&[100; 20][..], &[piece.len()], &[20_000; 20], &[piece.len(); 19]].concat());
}

#[test]
fn frames_for_a_peer_that_is_gone_are_bounded_in_bytes_and_in_age() {
    let mut network = Network::new();
    let member = network.member(1);
    let gone = Addressee::Member(address(2));
    let queued: Vec<Transit> =
        std::iter::from_fn(|| network.try_send(member, gone, &[0; 60_000]).ok())
            .take(999)
            .collect();
    assert!((140..160).contains(&queued.len()), "{}", queued.len());
    network.pass(SECOND);
    assert!(!queued.iter().any(Transit::is_over));
    network.pass(2 * SECOND);
    assert!(queued.iter().all(Transit::is_over));
    network.pass(10 * SECOND);
    assert_eq!(network.sockets[&member].connections.deadline(), None, "it dials for ever");
}

#[test]
fn a_peer_that_is_gone_gets_only_eight_packets_a_second() {
    let mut network = Network::new();
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    network.is_cut = true;
    network.send_in_vain(one, other, 12 * SECOND);
    let before = network.sent.len();
    network.send_in_vain(one, other, 3 * SECOND);
    let packets = network.sent[before..].iter().filter(|packet| packet.from == one).count();
    // Each dial has its first packet, two probes, and its close.
    assert!((12..=24).contains(&packets), "{packets} packets");
}

/// Lets clients on these machines dial a member at the same moment.
fn dial_at_once(network: &mut Network, machines: Range<u16>, member: SocketAddr) {
    for machine in machines {
        let client = network.client(machine);
        network.send(client, member, b"request");
    }
}

#[test]
fn many_clients_are_let_in_one_at_a_time_and_a_member_goes_first() {
    let mut network = Network::new();
    let (member, peer) = (network.member(1), network.member(2));
    network.time_to_reach(member, peer);
    dial_at_once(&mut network, 100..300, member);
    network.pass(20 * MILLI);
    assert!(network.count(member, Event::Connected) <= 41);
    let last = &network.sockets[&address(299)].connections;
    assert_eq!(last.handshake_wait(member, network.now), Some(20 * MILLI));

    network.member(2);
    network.send(peer, member, b"restarted");
    network.pass(6 * MILLI);
    let early = network.frames(member);
    assert!(early.contains(&b"restarted".to_vec()) && early.len() < 60);
    network.pass(100 * MILLI);
    assert_eq!(early.len() + network.frames(member).len(), 201);
}

#[test]
fn a_client_behind_a_queue_waits_until_its_handshake_times_out() {
    let mut network = Network::new();
    let member = network.member(1);
    dial_at_once(&mut network, 100..200, member);
    network.pass(10 * MILLI);
    network.sockets.remove(&member);
    network.pass(2 * SECOND);
    let is_queued = |network: &Network, machine| {
        network.sockets[&address(machine)].connections.handshake_wait(member, network.now).is_some()
    };
    assert!(is_queued(&network, 199));
    network.pass(SECOND);
    assert!(!is_queued(&network, 199));
}

#[test]
fn a_client_that_is_behind_nobody_waits_a_second_for_the_rest_of_a_handshake() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.send(client, member, b"request");
    let wait = |network: &Network| {
        network.sockets[&client].connections.handshake_wait(member, network.now)
    };
    network.pass(MILLI * 3 / 2);
    assert_eq!(wait(&network), None, "the member has not answered yet");
    // Only the first packet in the member's answer arrives whole.
    network.in_flight.values_mut().for_each(|packet| packet.bytes.truncate(300));
    network.sockets.remove(&member);
    network.pass(900 * MILLI);
    assert_eq!(wait(&network), Some(Duration::ZERO));
    network.pass(100 * MILLI);
    assert_eq!(wait(&network), None);
}

#[test]
fn one_call_handles_only_some_of_many_alarms() {
    let mut network = Network::new();
    let member = network.member(1);
    dial_at_once(&mut network, 100..200, member);
    network.pass(SECOND);
    network.is_cut = true;
    for client in (100..200).map(address) {
        network.try_send(member, Addressee::Asker(client), b"answer").unwrap();
    }
    let connections = &mut network.sockets.get_mut(&member).unwrap().connections;
    let mut output = Collected::default();
    connections.on_deadline(|| network.now + SECOND, &mut output);
    let repeated_to: BTreeSet<_> = output.packets.iter().map(|(to, _)| to).collect();
    assert_eq!(repeated_to.len(), 16);
    assert!(connections.deadline().is_some_and(|at| at <= network.now + SECOND));
}

#[test]
fn a_client_behind_a_queue_seldom_repeats_its_dial() {
    let mut network = Network::new();
    let member = network.member(1);
    dial_at_once(&mut network, 100..200, member);
    network.pass(10 * MILLI);
    network.sockets.remove(&member);
    let before = network.sent.len();
    let repeats = |network: &Network| {
        network.sent[before..].iter().filter(|packet| packet.from == address(199)).count()
    };
    network.pass(200 * MILLI);
    assert_eq!(repeats(&network), 0);
    network.pass(100 * MILLI);
    assert!((1..=2).contains(&repeats(&network)));
}

#[test]
fn a_member_that_was_held_up_makes_up_for_it_only_while_it_has_read_everything() {
    for (has_unread, expected) in [(false, 21), (true, 1)] {
        let mut network = Network::new();
        let member = network.member(1);
        dial_at_once(&mut network, 100..200, member);
        network.pass(5 * MILLI);
        let connections = &mut network.sockets.get_mut(&member).unwrap().connections;
        let now = connections.deadline().unwrap() + 10 * MILLI;
        let mut output = Collected { has_unread, ..Collected::default() };
        while connections.deadline().is_some_and(|at| at <= now) {
            connections.on_deadline(|| now, &mut output);
        }
        let begun = output.packets.iter().filter(|(_, packet)| is_initial(packet));
        assert_eq!(begun.count(), expected);
    }
}

#[test]
fn packets_that_wait_together_share_an_acknowledgement_and_are_no_slower_for_it() {
    let transfer = |is_busy| {
        let mut network = Network { is_busy, ..Network::new() };
        let [receiver, senders @ ..] = [1, 2, 3].map(|machine| network.member(machine));
        for sender in senders {
            network.time_to_reach(sender, receiver);
        }
        let (began, before) = (network.now, network.sent.len());
        for sender in senders.repeat(10) {
            network.send(sender, receiver, &[7; 60_000]);
        }
        while network.sockets[&receiver].frames.len() < 20 {
            assert!(network.now < began + SECOND, "the frames do not arrive");
            network.pass(MILLI);
        }
        let answers = network.sent[before..].iter().filter(|packet| packet.from == receiver);
        (answers.count(), network.now - began)
    };
    let [(usual, usual_time), (gathered, time)] = [false, true].map(transfer);
    assert!(gathered < usual / 3, "{gathered} and {usual} packets");
    assert!(time <= usual_time + 2 * MILLI, "{time:?} and {usual_time:?}");
}

#[test]
fn a_client_that_has_dialled_a_busy_member_twice_goes_on_with_one_dial() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.is_cut = true;
    network.send_in_vain(client, member, 570 * MILLI);
    let late = network.sent.clone();
    assert_eq!(late.iter().map(|it| &it.bytes[6..14]).collect::<BTreeSet<_>>().len(), 2);

    network.is_cut = false;
    dial_at_once(&mut network, 100..120, member);
    late.into_iter().for_each(|packet| network.inject(packet));
    network.pass(100 * MILLI);
    let is_answer = |it: &&Packet| it.to == client && is_initial(&it.bytes);
    assert_eq!(network.sent.iter().filter(is_answer).count(), 1);
    assert_eq!(network.count(client, Event::Connected), 1);
}

#[test]
fn handshakes_from_forged_addresses_keep_nobody_out() {
    let mut network = Network::new();
    let member = network.member(1);
    dial_at_once(&mut network, 100..400, member);
    network.sockets.retain(|at, _| *at == member);
    network.pass(100 * MILLI);
    let is_retry = |packet: &&Packet| packet.bytes[0] & 0xb0 == 0xb0;
    assert_eq!(network.sent.iter().filter(is_retry).count(), 300 - 8);
    let client = network.client(2);
    assert_eq!(network.time_to_reach(client, member), 30 * MILLI);
}

#[test]
fn the_oldest_handshake_and_the_largest_group_of_connections_make_room() {
    let mut accepted = Accepted::default();
    let mut handles = (0..).map(ConnectionHandle);
    for handle in handles.by_ref().take(MAX_UNFINISHED) {
        assert_eq!(accepted.on_begun(handle), None);
    }
    assert_eq!(accepted.on_begun(handles.next().unwrap()), Some(ConnectionHandle(0)));

    let (modest, greedy) = (([1; 4], address(1).ip()), ([2; 4], address(1).ip()));
    assert_eq!(accepted.on_established(ConnectionHandle(1), modest), None);
    assert_eq!(accepted.on_established(ConnectionHandle(2), greedy), None);
    for handle in handles.by_ref().take(MAX_ESTABLISHED - 2) {
        assert_eq!(accepted.on_established(handle, greedy), None);
    }
    let evicted = accepted.on_established(handles.next().unwrap(), modest);
    assert_eq!(evicted, Some(ConnectionHandle(2)));
}

#[test]
fn a_key_leaves_large_windows_to_others_and_gets_its_own_back() {
    let mut accepted = Accepted::default();
    let mut handles = (0..).map(ConnectionHandle);
    let mut widen_all = |accepted: &mut Accepted, key| {
        let are_widened = handles.by_ref().take_while(|handle| {
            accepted.on_established(*handle, ([key; 4], address(1).ip()));
            accepted.widen(*handle)
        });
        are_widened.count()
    };
    assert_eq!([1, 2, 3, 4].map(|key| widen_all(&mut accepted, key)), [32, 7, 1, 0]);
    (0..32).map(ConnectionHandle).for_each(|handle| accepted.remove(handle));
    assert_eq!(widen_all(&mut accepted, 1), 26);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn changed_and_replayed_packets_bring_no_frame(
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0..1300_usize, any::<u8>()), 50),
    ) {
        let mut network = Network::new();
        let (member, client) = (network.member(1), network.client(2));
        network.send(client, member, &[7; 3000]);
        network.time_to_reach(client, member);
        network.frames(member);
        let recorded = network.sent.clone();
        for (index, at, change) in changes {
            let mut packet = index.get(&recorded).clone();
            match packet.bytes.get_mut(at) {
                Some(byte) => *byte ^= change,
                None => packet.bytes.truncate(change.into()),
            }
            if is_packet(&packet.bytes) {
                network.inject(packet);
            }
        }
        network.pass(100 * MILLI);
        prop_assert_eq!(network.frames(member).len() + network.frames(client).len(), 0);
        prop_assert_eq!(network.time_to_reach(client, member), 30 * MILLI);
    }
}
