//! Tests with cuts, delays, and peers that restart or are gone.

use super::*;
use crate::net::quic::config::{MAX_PACKET, USUAL_PACKET};

/// Sends one frame whose acknowledgement arrives after four seconds, and leaves the network cut. The receiver must
/// acknowledge `within` this time.
fn acknowledge_late(network: &mut Network, from: SocketAddr, to: SocketAddr, within: Duration) {
    network.delay = 2 * SECOND;
    network.send(from, to, b"late");
    network.is_cut = true;
    network.pass(2 * SECOND - MILLI);
    network.is_cut = false;
    network.pass(within);
    network.is_cut = true;
    network.pass(2 * SECOND);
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
    acknowledge_late(&mut network, client, member, 20 * MILLI);
    let round_trip =
        network.sockets[&client].connections.round_trip(&role_at(member), network.now).unwrap();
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
fn the_frame_for_which_a_client_or_a_member_dials_again_is_not_lost() {
    for open in [Network::client, Network::member] {
        let mut network = Network::new();
        let (member, caller) = (network.member(1), open(&mut network, 2));
        network.time_to_reach(caller, member);
        // No acknowledgement may be under way.
        network.pass(100 * MILLI);
        // The caller takes no reset from another role, nor from one with other keys.
        network.open(member, Some("n1/acceptor".to_owned()), keys(&[member_key(), writer_key()]));
        network.send(caller, member, b"first");
        network.pass(2 * SECOND);
        network.send(caller, member, b"again");
        network.pass(20 * MILLI);
        assert_eq!(network.frames(member), [b"again"]);
    }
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
    let round_trip =
        network.sockets[&client].connections.round_trip(&role_at(member), network.now).unwrap();
    assert!(round_trip <= 10 * MILLI, "{round_trip:?}");
}

#[test]
fn frames_for_a_peer_that_is_gone_are_bounded_in_bytes_and_in_age() {
    let mut network = Network::new();
    let member = network.member(1);
    let gone = role_at(address(2));
    let queued: Vec<Transit> =
        std::iter::from_fn(|| network.try_send(member, gone.clone(), &[0; 60_000]).ok())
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
fn dials_to_peers_that_are_gone_do_not_crowd_out_another_for_ever() {
    let mut network = Network::new();
    network.capacity = 2;
    let (from, to) = (network.member(1), network.member(4));
    let began = network.now;
    while network.frames(to).is_empty() {
        assert!(network.now < began + 2 * SECOND, "nothing arrives");
        for peer in [address(2), address(3), to] {
            network.send(from, peer, b"heartbeat");
        }
        network.pass(30 * MILLI);
    }
    assert!(network.now > began + 500 * MILLI, "the first dial was not lost");
}

#[test]
fn a_peer_that_is_gone_gets_only_ten_packets_a_second() {
    let mut network = Network::new();
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    network.is_cut = true;
    network.send_in_vain(one, other, 12 * SECOND);
    let before = network.sent.len();
    network.send_in_vain(one, other, 3 * SECOND);
    let packets = network.sent[before..].iter().filter(|packet| packet.from == one).count();
    // Each dial has its first packet, a knock, two probes, and its close.
    assert!((15..=30).contains(&packets), "{packets} packets");
}

#[test]
fn a_sender_that_hears_nothing_delivers_no_old_frames() {
    for seconds in [8, 20] {
        let mut network = Network::new();
        let (deaf, other) = (network.member(1), network.member(2));
        network.time_to_reach(deaf, other);
        network.deaf = Some(deaf);
        let mut sent_at = Vec::new();
        let mut ages = Vec::new();
        for step in 0..seconds * SECOND.as_millis() / 30 {
            if step < 90 {
                network.send(deaf, other, &[step as u8; 150]);
                sent_at.push(network.now);
            }
            network.pass(30 * MILLI);
            let arrived = network.frames(other);
            ages.extend(arrived.iter().map(|frame| network.now - sent_at[usize::from(frame[0])]));
        }
        assert!(ages.iter().all(|age| *age < 500 * MILLI), "{ages:?}");
        assert!((1..sent_at.len()).contains(&ages.len()), "the window was never full");
        assert_eq!(network.sockets[&deaf].connections.is_connected(other), seconds == 8);
        network.deaf = None;
        assert!(network.time_to_reach(deaf, other) <= 60 * MILLI);
    }
}

#[test]
fn answers_that_a_cut_has_held_up_go_on_when_the_client_asks_again() {
    let mut network = Network::new();
    let (member, client) = (network.member(1), network.client(2));
    network.time_to_reach(client, member);
    network.is_cut = true;
    // The congestion window has room for about half of them.
    for number in 0..24 {
        network.try_send(member, Addressee::Asker(client), &[number; 1000]).unwrap();
    }
    network.pass(3 * SECOND);
    network.is_cut = false;
    network.send(client, member, b"again");
    network.pass(100 * MILLI);
    assert_eq!(network.frames(client).last(), Some(&vec![23; 1000]));
}

#[test]
fn a_connection_that_is_replaced_and_silent_gives_up_its_frames_before_its_next_alarm() {
    let mut network = Network::new();
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    network.pass(SECOND);
    // After one late answer, QUIC waits for seconds before it repeats anything.
    acknowledge_late(&mut network, one, other, 50 * MILLI);
    let lost = network.send(one, other, &[7; 3000]);
    network.pass(200 * MILLI);

    network.delay = MILLI;
    network.is_cut = false;
    network.member(2);
    network.time_to_reach(other, one);
    assert!(!lost.is_over(), "the connection was silent when it was replaced");
    for _ in 0..40 {
        network.time_to_reach(one, other);
    }
    assert!(lost.is_over());
}

#[test]
fn a_handshake_has_the_smallest_packets_and_larger_ones_follow() {
    let mut network = Network { path: MAX_PACKET, ..Network::new() };
    let (one, other) = (network.member(1), network.member(2));
    network.time_to_reach(one, other);
    let of_handshake = network.sent.iter().filter(|packet| has_long_header(&packet.bytes));
    assert_eq!(of_handshake.map(|packet| packet.bytes.len()).max(), Some(MIN_PACKET));
    network.pass(SECOND);
    let before = network.sent.len();
    network.send(one, other, &[7; 30_000]);
    assert_eq!(network.sent[before].bytes.len(), MAX_PACKET);
}

#[test]
fn packets_shrink_while_the_path_loses_jumbo_packets() {
    let mut network = Network { path: MAX_PACKET, mtu: USUAL_PACKET, ..Network::new() };
    let (one, other) = (network.member(1), network.member(2));
    let mut largest_in_the_end = |mtu, seconds| {
        network.mtu = mtu;
        let mut before = 0;
        for _ in 0..seconds {
            before = network.sent.len();
            network.send(one, other, &[7; 30_000]);
            network.pass(SECOND);
        }
        assert_eq!(network.frames(other).len(), seconds);
        network.sent[before..].iter().map(|packet| packet.bytes.len()).max()
    };
    // The search ends within 20 bytes of the truth.
    assert!(
        (USUAL_PACKET - 20..=USUAL_PACKET).contains(&largest_in_the_end(USUAL_PACKET, 2).unwrap())
    );
    assert_eq!(largest_in_the_end(MAX_PACKET, 65), Some(MAX_PACKET));
}
