//! At which address a role is reached.

use super::*;

#[track_caller]
fn assert_reaches(
    network: &mut Network,
    from: SocketAddr,
    expected: &[SocketAddr],
    at: SocketAddr,
) {
    network.try_send(from, Addressee::Role(ROLE, expected.into()), b"frame").unwrap();
    network.pass(20 * MILLI);
    assert_eq!(network.frames(at), [b"frame"]);
}

/// Lets a role send a frame from this address, as its host does.
fn call(network: &mut Network, from: SocketAddr, to: SocketAddr) {
    network.time_to_reach(from, to);
    network.with(to, |socket, _, _| socket.connections.on_call(ROLE, from));
}

#[test]
fn a_role_is_reached_at_whichever_of_its_addresses_works() {
    let mut network = Network::new();
    let [one, other] = [1, 2].map(|machine| network.member(machine));
    for _ in 0..3 {
        assert_reaches(&mut network, one, &[address(8), other, address(9)], other);
    }
}

#[test]
fn a_role_that_has_moved_is_reached_at_once_where_it_calls_from() {
    let mut network = Network::new();
    let [one, old] = [1, 2].map(|machine| network.member(machine));
    assert_reaches(&mut network, one, &[old], old);
    network.sockets.remove(&old);
    let new = network.member(3);
    call(&mut network, new, one);
    assert_reaches(&mut network, one, &[old], new);
    network.pass(SECOND);
    assert_reaches(&mut network, one, &[old], new);
    assert!(network.count(one, Event::Unanswered) > 0, "its name must be looked up again");
    assert_reaches(&mut network, one, &[], new);
}

#[test]
fn frames_on_a_dead_way_are_given_up_once_another_works() {
    let mut network = Network::new();
    let one = network.member(1);
    let expected = role_at(address(9));
    let mut lost = network.try_send(one, expected.clone(), &[7; 30_000]).unwrap();
    for machine in [2, 3] {
        let caller = network.member(machine);
        call(&mut network, caller, one);
        network.pass(SECOND);
        assert!(!lost.is_over());
        assert_reaches(&mut network, one, &[address(9)], caller);
        assert!(lost.is_over());
        network.sockets.remove(&caller);
        lost = network.try_send(one, expected.clone(), &[7; 30_000]).unwrap();
    }
}

#[test]
fn a_copy_takes_the_frames_of_the_original_for_one_round_trip_at_most() {
    let mut network = Network::new();
    let [one, original, copy] = [1, 2, 3].map(|machine| network.member(machine));
    assert_reaches(&mut network, one, &[original], original);
    network.pass(SECOND);
    call(&mut network, copy, one);
    network.try_send(one, Addressee::Role(ROLE, [original].into()), b"first").unwrap();
    network.pass(30 * MILLI);
    call(&mut network, copy, one);
    assert_reaches(&mut network, one, &[original], original);
}

#[test]
fn a_client_at_the_address_of_a_former_call_gets_nothing() {
    let mut network = Network::new();
    let one = network.member(1);
    let client = network.client(2);
    call(&mut network, client, one);
    network.try_send(one, Addressee::Role(ROLE, [address(9)].into()), b"secret").unwrap();
    network.pass(SECOND);
    assert_eq!(network.frames(client).len(), 0);
}

#[test]
fn packets_begin_small_and_grow_as_far_as_the_path_carries() {
    for mtu in [MIN_PACKET, 1300, USUAL_PACKET] {
        let mut network = Network { path: USUAL_PACKET, mtu, ..Network::new() };
        let [one, other] = [1, 2].map(|machine| network.member(machine));
        assert!(network.time_to_reach(one, other) <= 30 * MILLI);
        network.pass(2 * SECOND);
        network.sent.clear();
        network.send(one, other, &[7; 30_000]);
        network.pass(SECOND);
        assert_eq!(network.frames(other), [[7; 30_000]]);
        let mut sizes: Vec<usize> = network.sent.iter().map(|packet| packet.bytes.len()).collect();
        sizes.sort_unstable();
        let usual = sizes[sizes.len() - 10];
        assert!((mtu - 40..=mtu).contains(&usual), "{usual} of {mtu}");
    }
}

#[test]
fn a_path_that_carries_too_little_is_named_and_one_that_works_is_not() {
    for (mtu, is_named) in [(MIN_PACKET - 1, true), (MIN_PACKET, false)] {
        let mut network = Network { mtu, ..Network::new() };
        let [one, other] = [1, 2].map(|machine| network.member(machine));
        network.deaf = Some(one);
        network.send_in_vain(one, other, 10 * SECOND);
        assert_eq!(network.count(other, Event::PathTooSmall) > 0, is_named);
    }
}

#[test]
fn a_datagram_of_an_earlier_version_is_named() {
    let mut network = Network::new();
    let member = network.member(1);
    for bytes in [&b"\x01\x02\x03\x04sy\x06"[..], b"\0\0\0\0sk?", b"any other datagram"] {
        network.deliver(&Packet { from: address(2), to: member, bytes: bytes.to_vec() });
    }
    assert_eq!(
        [Event::EarlierVersion, Event::Dropped].map(|event| network.count(member, event)),
        [2, 1]
    );
}
