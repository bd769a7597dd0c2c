//! Tests of how frames travel: their order, their way back, and their acknowledgements.

use super::*;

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
fn packets_are_as_large_as_the_network_allows_up_to_a_jumbo_frame() {
    for (path, is_client, largest) in
        [(1452, false, 1452), (8952, false, 8952), (65_507, false, 8952), (65_507, true, 8952)]
    {
        let mut network = Network { path, ..Network::new() };
        let one = if is_client { network.client(1) } else { network.member(1) };
        let other = network.member(2);
        network.time_to_reach(one, other);
        let is_tracked = !network.send(one, other, &[7; 2000]).is_over();
        assert!(is_tracked, "a frame of 2,000 bytes has no stream");
        network.send(one, other, &[7; 60_000]);
        network.try_send(other, Addressee::Asker(one), &[7; 60_000]).unwrap();
        network.pass(100 * MILLI);
        assert_eq!((network.frames(one).len(), network.frames(other).len()), (1, 2));
        assert_eq!(network.sent.iter().map(|packet| packet.bytes.len()).max(), Some(largest));
    }
}

/// The two roles of a member may share a socket.
#[test]
fn a_socket_reaches_itself() {
    let mut network = Network::new();
    let member = network.member(1);
    assert!(network.time_to_reach(member, member) <= 30 * MILLI);
    network.send(member, member, &[7; 50_000]);
    network.pass(100 * MILLI);
    assert_eq!(network.frames(member), [[7; 50_000]]);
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
fn heartbeats_go_first_and_proposals_share_a_link_with_a_snapshot() {
    let mut network = Network::new();
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    for (size, class) in [(20_001, Class::Bulk), (20_000, Class::Live), (100, Class::Plain)] {
        for _ in 0..20 {
            network.send_as(one, other, &vec![7; size], class.clone());
        }
    }
    network.pass(SECOND);
    let sizes: Vec<usize> = network.frames(other).iter().map(Vec::len).collect();
    assert_eq!((sizes.len(), &sizes[..20]), (60, &[100; 20][..]));
    let proposals = sizes[20..40].iter().filter(|size| **size == 20_000).count();
    assert!((7..=13).contains(&proposals), "{sizes:?}");
}

/// Small proposals come at several times the rate that the congestion window allows.
#[test]
fn small_proposals_hold_up_neither_heartbeats_nor_an_earlier_large_frame() {
    let mut network = Network { delay: 50 * MILLI, ..Network::new() };
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    network.pass(SECOND);
    network.frames(other);
    let propose = |network: &mut Network, count| {
        (0..count).for_each(|_| network.send_as(one, other, &[1; 1000], Class::Live));
    };
    propose(&mut network, 50);
    network.send_as(one, other, &[2; 20_000], Class::Live);
    propose(&mut network, 200);
    network.send_as(one, other, b"heartbeat", Class::Plain);
    network.pass(2 * SECOND);
    let sizes: Vec<usize> = network.frames(other).iter().map(Vec::len).collect();
    let place = |size| sizes.iter().position(|it| *it == size).expect("a frame is lost");
    assert_eq!(sizes.len(), 252);
    assert!(place(9) < 60 && place(20_000) < 60, "{} and {}", place(9), place(20_000));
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
