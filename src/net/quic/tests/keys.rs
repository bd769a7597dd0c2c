//! Tests that only the owners of a valid key send and read frames.

use proptest::prelude::*;
use synod_paxos::limits::MAX_DATAGRAM;

use super::*;
use crate::net::quic::ids::is_initial;
use crate::wire::keys::Quota;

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
fn a_connection_that_is_replaced_finishes_the_frame_that_its_window_has_held_up() {
    let mut network = Network { delay: 20 * MILLI, ..Network::new() };
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    network.pass(SECOND);
    for member in [one, other] {
        network.sockets[&member].keyring.set(keys(&[key(3, Access::Member), member_key()]));
    }
    network.send(one, other, b"dials with the new key");
    network.pass(5 * MILLI);
    // The old connection takes both, although together they exceed its window.
    let transits = [1, 2].map(|byte| network.send(one, other, &vec![byte; 40_000]));
    network.pass(SECOND);
    assert_eq!(network.count(one, Event::Connected), 2);
    assert_eq!(network.frames(other).iter().filter(|frame| frame.len() == 40_000).count(), 2);
    assert!(transits.iter().all(Transit::is_over));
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

/// Such a packet is unreadable, and one in four looks like a first packet by chance. No seed would repeat its run.
#[test]
fn a_late_packet_of_a_handshake_begins_none_at_a_member_that_has_restarted_with_a_new_key() {
    let mut network = Network::new();
    for _ in 0..40 {
        let (member, client) = (network.member(1), network.client(2));
        network.sent.clear();
        network.time_to_reach(client, member);
        let mut initials =
            network.sent.iter().filter(|it| it.to == member && is_initial(&it.bytes));
        let late = initials.nth(1).expect("the client acknowledges the member's answer").clone();

        let new_keys = keys(&[key(3, Access::Member), member_key(), writer_key()]);
        network.open(member, Some("n1/leader".to_owned()), new_keys);
        network.deliver(&late);
        assert_eq!(network.sockets[&member].connections.deadline(), None);
    }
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
