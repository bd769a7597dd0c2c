//! Finds out whether UDP passes between the peer ports. etcd uses them only for TCP.
//!
//! Each machine keeps sending a probe to each other one, which says whether it has heard that one. Nothing is ever
//! answered, so probes go only to the members.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::{Report, Verdict};
use crate::database::Tell;
use crate::peers::options::InitialCluster;
use crate::peers::urls::PeerUrls;
use crate::store::fnv_1a;

/// QUIC needs datagrams of this size.
const PROBE_BYTES: usize = 1200;
const INTERVAL: Duration = Duration::from_millis(100);
/// A machine goes on for this long after it knows all, so that the others hear of it too.
const FAREWELL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Contact {
    None,
    Inbound,
    BothWays,
}

struct Peer<'a> {
    name: &'a str,
    address: SocketAddr,
    contact: Contact,
}

fn probe(from: &str, to: &str, has_heard: bool) -> Vec<u8> {
    let [from, to] = [from, to].map(|name| fnv_1a(name.as_bytes()));
    let mut probe = format!("synod-etcd check {from:x} {to:x} {has_heard}").into_bytes();
    probe.resize(PROBE_BYTES, 0);
    probe
}

pub(super) fn check(
    own_name: &str,
    urls: &PeerUrls,
    members: &InitialCluster,
    wait: Duration,
    tell: Tell,
    report: &mut Report,
) {
    let mut peers = Vec::new();
    for (name, urls) in members.0.iter().filter(|(name, _)| *name != own_name) {
        if let Some(address) = report.unless_problem("UDP", urls[0].look_up()) {
            peers.push(Peer { name, address, contact: Contact::None });
        }
    }
    if peers.is_empty() {
        return;
    }
    let Some(socket) = report.unless_problem("UDP", listen(urls, &peers)) else { return };
    let names: Vec<&str> = peers.iter().map(|peer| peer.name).collect();
    tell(&format!("waits up to {} s for the same command at {}", wait.as_secs(), names.join(", ")));
    if report.unless_problem("UDP", exchange(&socket, own_name, &mut peers, wait)).is_none() {
        return;
    }
    for Peer { name, address, contact } in peers {
        let (verdict, words) = match contact {
            Contact::BothWays => (Verdict::Ok, "passes both ways"),
            Contact::Inbound => {
                (Verdict::Problem, "hears nothing from here: open that port for UDP")
            }
            Contact::None => (
                Verdict::Problem,
                "is not heard: run this command there at the same time, and open the peer port for UDP",
            ),
        };
        report.add(verdict, "UDP", format_args!("{name} at {address} {words}"));
    }
}

fn listen(urls: &PeerUrls, peers: &[Peer<'_>]) -> Result<UdpSocket, String> {
    let addresses = urls.listen.iter().filter_map(|url| Some((url, url.resolve().ok()?)));
    let mut address = urls.udp_address(addresses).ok_or("--listen-peer-urls has no address")?;
    if address.ip().is_unspecified() && peers.iter().all(|peer| peer.address.is_ipv4()) {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    let bind = || -> io::Result<UdpSocket> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&address.into())?;
        socket.set_read_timeout(Some(INTERVAL))?;
        Ok(socket.into())
    };
    bind().map_err(|why| format!("cannot listen at {address}: {why}"))
}

fn exchange(
    socket: &UdpSocket,
    own: &str,
    peers: &mut [Peer<'_>],
    wait: Duration,
) -> io::Result<()> {
    let is_ipv6 = socket.local_addr()?.is_ipv6();
    let mut end = Instant::now() + wait;
    let mut next_round = Instant::now();
    let mut buffer = [0; PROBE_BYTES];
    while Instant::now() < end {
        if next_round <= Instant::now() {
            next_round = Instant::now() + INTERVAL;
            for peer in &*peers {
                let to = match peer.address {
                    SocketAddr::V4(to) if is_ipv6 => (to.ip().to_ipv6_mapped(), to.port()).into(),
                    to => to,
                };
                // A send that a firewall refuses is one that does not arrive.
                let _ = socket.send_to(&probe(own, peer.name, peer.contact > Contact::None), to);
            }
        }
        let Ok(length) = socket.recv(&mut buffer) else { continue };
        for peer in &mut *peers {
            for (has_heard, contact) in [(false, Contact::Inbound), (true, Contact::BothWays)] {
                if buffer[..length] == probe(peer.name, own, has_heard) {
                    peer.contact = peer.contact.max(contact);
                }
            }
        }
        if peers.iter().all(|peer| peer.contact == Contact::BothWays) {
            end = end.min(Instant::now() + FAREWELL);
        }
    }
    Ok(())
}
