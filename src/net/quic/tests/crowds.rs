//! Tests with many clients at once, and with floods of handshakes.

use std::collections::BTreeSet;
use std::ops::Range;

use quinn_proto::ConnectionHandle;

use super::*;
use crate::net::quic::accepted::{Accepted, MAX_ESTABLISHED, MAX_UNFINISHED};
use crate::net::quic::initials::{BURST, STRANGER_INTERVAL};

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
    assert_eq!(last.handshake_wait(&role_at(member), network.now), Some(20 * MILLI));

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
        network.sockets[&address(machine)]
            .connections
            .handshake_wait(&role_at(member), network.now)
            .is_some()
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
        network.sockets[&client].connections.handshake_wait(&role_at(member), network.now)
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
fn a_client_that_has_dialled_a_busy_member_twice_goes_on_with_one_dial() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.is_cut = true;
    network.send_in_vain(client, member, 570 * MILLI);
    let late: Vec<_> = network.sent.iter().filter(|it| is_initial(&it.bytes)).cloned().collect();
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
