use synod_paxos::LeaderId;

use super::*;
use crate::wire::keys::{Access, Key, Keys};

const MEMBER: Party = Party::Leader(LeaderId(0));

fn bind(address: &str, role: Option<&str>) -> io::Result<Arc<Udp>> {
    let keys = Arc::new(Keyring::new(Keys::only(Key::new([1; 32], Access::Member))));
    Ok(Arc::new(Udp::bind(address.parse().unwrap())?.with_keys(&keys, role.map(str::to_owned))))
}

/// Lets two sockets work until the second has a frame.
fn deliver(from: &Udp, to: &Udp) -> Datagram {
    let mut buffer = vec![0; MAX_DATAGRAM + 1];
    let mut frames = Vec::new();
    let deadline = Instant::now() + Duration::from_secs(20);
    while frames.is_empty() {
        assert!(Instant::now() < deadline, "nothing arrives");
        for socket in [from, to] {
            socket.run_timers();
            let received = socket.receive_before(&mut buffer, Instant::now()).unwrap();
            socket.admit(received, &buffer, &mut frames);
        }
    }
    frames.remove(0)
}

/// Sends a question to a member at this address of its machine, and the answer back.
fn there_and_back(client: &Arc<Udp>, member: &Arc<Udp>, ip: &str) {
    let address = SocketAddr::new(ip.parse().unwrap(), member.address().port());
    client.addresses().place(MEMBER, address);
    client.send(MEMBER.id().unwrap(), b"there").unwrap();
    let question = deliver(client, member);
    assert_eq!(question.bytes, b"there");
    let large = vec![7; MAX_DATAGRAM];
    member.send(Transport::id(member, question.from), &large).unwrap();
    let answer = deliver(member, client);
    assert_eq!((canonical(answer.from), answer.bytes), (address, large));
}

#[test]
fn frames_go_there_and_back_by_ipv4_and_ipv6() {
    for (at, ip) in [("127.0.0.1:0", "127.0.0.1"), ("[::1]:0", "::1")] {
        match (bind(at, None), bind(at, Some("n1"))) {
            (Ok(client), Ok(member)) => there_and_back(&client, &member, ip),
            _ => assert_eq!(ip, "::1", "only IPv6 may be missing"),
        }
    }
}

/// By itself, the system would answer from 127.0.0.1.
#[test]
#[cfg(target_os = "linux")]
fn a_member_answers_from_the_address_that_was_called() {
    for everywhere in ["0.0.0.0:0", "[::]:0"] {
        let client = bind("127.0.0.1:0", None).unwrap();
        there_and_back(&client, &bind(everywhere, Some("n1")).unwrap(), "127.0.0.2");
    }
}

#[test]
fn a_wake_up_is_no_datagram() {
    let socket = bind("127.0.0.1:0", None).unwrap();
    socket.wake();
    assert_eq!(socket.receive(&mut [0; 16]).unwrap(), Received::Nothing);
}

#[test]
fn the_connections_learn_whether_their_socket_has_unread_datagrams() {
    let udp = Udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let has_unread = || quic::Output::has_unread(&&udp);
    assert!(!has_unread());
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"unread", udp.address()).unwrap();
    // This waits for the datagram.
    udp.socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    udp.socket.peek_from(&mut [0; 10]).unwrap();
    assert!(has_unread());
    udp.socket.recv_from(&mut [0; 10]).unwrap();
    assert!(!has_unread());
}

#[test]
fn the_loopback_interface_takes_datagrams_of_loopback_path() {
    let path = loopback_path();
    assert!((MIN_PACKET..=MAX_DATAGRAM).contains(&path));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.send_to(&vec![0; path], socket.local_addr().unwrap()).unwrap();
    let mut buffer = vec![0; MAX_DATAGRAM + 1];
    assert_eq!(socket.recv(&mut buffer).unwrap(), path);
}

/// A connected socket takes the address that the route prefers, so a lane must be bound to the flooded one.
#[test]
#[cfg(target_os = "linux")]
fn a_flood_at_a_second_address_gets_a_lane_whose_drops_are_counted() {
    for everywhere in ["0.0.0.0:0", "[::]:0"] {
        let member = Udp::bind(everywhere.parse().unwrap()).unwrap();
        let mut member = member.with_keys(&Arc::default(), Some("n1/leader".to_owned()));
        member.floods = Floods::new(8192);
        let flood = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = SocketAddr::from(([127, 0, 0, 2], member.address().port()));
        let burst = || (0..100).for_each(|_| assert!(flood.send_to(&[0; 100], to).is_ok()));
        let mut buffer = [0; 200];
        burst();
        while member.has_more() {
            let received = member.receive(&mut buffer).unwrap();
            member.admit(received, &buffer, &mut Vec::new());
        }
        burst();
        assert!(!member.has_more(), "the flood stays out of the member's socket");
        let later = Instant::now() + Duration::from_secs(3600);
        let dropped = member.dropped_of_floods();
        let kept =
            std::iter::from_fn(|| member.floods.receive(&mut buffer, Instant::now())).count();
        assert!(dropped > 0 && dropped + kept as u64 == 100, "{dropped} and {kept}");
        assert!(member.floods.receive(&mut buffer, later).is_none() && !member.floods.has_lanes());
        assert_eq!(member.dropped_of_floods(), dropped, "a closed lane still counts");
    }
}
