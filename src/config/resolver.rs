//! Resolves the host names of members repeatedly, on background threads, so that other threads never wait for a slow
//! name server or for a name without an address. If a name has several addresses, the resolver asks the members at this
//! host for an answer, and uses an address from which they answer.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, bounded};
use synod_paxos::limits::MAX_DATAGRAM;

use super::{Address, ClusterConfig};
use crate::advice::listen_everywhere;
use crate::membership::party::Party;
use crate::net::pump::Received;
use crate::net::udp::{PATH, Udp, reaches};
use crate::status::StatusRequest;
use crate::wire::encode_one;
use crate::wire::keys::Keyring;
use crate::wire::me::Me;

/// The time between two lookups of a name without an address.
const SOON: Duration = Duration::from_secs(1);
/// After this many periods of [`SOON`], a name with a known address is looked up again, since the address may change.
const LATER: u32 = 10;
/// The maximum time to wait for the first lookups. Most names are resolved within this time.
const FIRST: Duration = Duration::from_millis(50);
/// How long the resolver waits at one address of a host before it tries the next: one timeout for each of the two
/// rounds.
const ROUNDS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(250)];

/// Finds the addresses of a host. Tests replace [`Address::look_up`], so that they need no name server.
type LookUp = fn(&Address) -> io::Result<Vec<SocketAddr>>;

/// A host name, with the roles of members at this host.
struct Name {
    host: Address,
    look_up: LookUp,
    /// The sender of the requests that test the addresses.
    me: Me,
    keys: Arc<Keyring>,
    parties: Vec<(Party, u16)>,
    /// The generation of the socket's addresses to which these parties belong.
    generation: u64,
    /// The last known address of the host.
    found: Option<IpAddr>,
    failed: bool,
    /// True if the host has several addresses, and the members have not answered at any of them.
    silent: bool,
}

/// Keeps the addresses of all members up to date for a socket, for as long as the socket exists. The call returns once
/// each name has been looked up, or after the time [`FIRST`].
pub(crate) fn keep_placed(socket: &Arc<Udp>, config: &ClusterConfig) {
    keep_placed_by(socket, config, Address::look_up);
}

fn keep_placed_by(socket: &Arc<Udp>, config: &ClusterConfig, look_up: LookUp) {
    let me = Me::new(Party::Client, Arc::new(config.identity()));
    let book: Vec<_> = config.parties().map(|(party, address)| (party, address.clone())).collect();
    let (looked_up, deadline) = (place_by(socket, &me, &book, look_up), Instant::now() + FIRST);
    while looked_up.recv_deadline(deadline).is_ok() {}
}

/// Replaces the addresses that a socket knows, without waiting. A role keeps its address until its host is looked up.
pub(crate) fn place(socket: &Arc<Udp>, me: &Me, book: &[(Party, Address)]) {
    place_by(socket, me, book, Address::look_up);
}

/// The returned channel closes once each name has been looked up.
fn place_by(
    socket: &Arc<Udp>,
    me: &Me,
    book: &[(Party, Address)],
    look_up: LookUp,
) -> Receiver<()> {
    let generation = socket.addresses().renew(|party| book.iter().any(|(it, _)| *it == party));
    let mut names: BTreeMap<&str, Name> = BTreeMap::new();
    for &(party, ref address) in book {
        match address.ip() {
            Some(ip) => socket.addresses().place(party, SocketAddr::new(ip, address.port())),
            None => {
                let new = || Name {
                    generation,
                    keys: Arc::clone(socket.keyring()),
                    ..Name::new(address, look_up, me.clone())
                };
                let name = names.entry(address.host()).or_insert_with(new);
                name.parties.push((party, address.port()));
            }
        }
    }
    let (done, looked_up) = bounded(names.len());
    for name in names.into_values() {
        let (socket, done) = (Arc::downgrade(socket), done.clone());
        let body = move || name.keep_looking(&socket, done);
        if let Err(error) = thread::Builder::new().name("synod-names".to_owned()).spawn(body) {
            tracing::error!(%error, "cannot start a thread that looks up names");
        }
    }
    looked_up
}

impl Name {
    fn new(host: &Address, look_up: LookUp, me: Me) -> Self {
        let (host, parties) = (host.clone(), Vec::new());
        Name {
            host,
            look_up,
            me,
            parties,
            generation: 0,
            keys: Arc::default(),
            found: None,
            failed: false,
            silent: false,
        }
    }

    /// Looks the name up repeatedly until the socket is dropped. A lookup may take long, but a lookup in progress does
    /// not keep the socket open.
    fn keep_looking(mut self, socket: &Weak<Udp>, first: Sender<()>) {
        let mut first = Some(first);
        while let Some(own) = socket.upgrade().map(|socket| socket.address().ip()) {
            let found = (self.look_up)(&self.host).map(|found| {
                let found = self.in_order(own, &found);
                // A socket without an address can use the first one while the resolver waits for answers.
                if let (Some(likely), None, Some(socket)) =
                    (found.first(), self.found, socket.upgrade())
                    && !self.is_placed(&socket)
                {
                    self.place(*likely, &socket);
                }
                self.choose(&found)
            });
            let Some(socket_) = socket.upgrade() else { return };
            self.note(found, &socket_);
            drop((socket_, first.take()));
            let rest = if self.failed || self.silent { 1 } else { LATER };
            for _ in 0..rest {
                thread::sleep(SOON);
                if !socket.upgrade().is_some_and(|it| it.addresses().place_in(self.generation, []))
                {
                    return;
                }
            }
        }
    }

    /// Returns the resolved addresses that are reachable from `own`, in the order in which the resolver tries them. The
    /// last known address comes first, because name servers may change the order of the addresses.
    fn in_order(&self, own: IpAddr, found: &[SocketAddr]) -> Vec<IpAddr> {
        let reached = found.iter().map(SocketAddr::ip).filter(|ip| reaches(own, *ip));
        let mut reached: Vec<IpAddr> = reached.collect();
        reached.sort_by_key(|ip| Some(*ip) != self.found);
        reached
    }

    /// Chooses the address from which the members answer. If no member answers, chooses the first address.
    fn choose(&mut self, found: &[IpAddr]) -> Option<IpAddr> {
        let answers = match found {
            [] | [_] => None,
            several => self.first_answer(several).unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot ask for an answer");
                None
            }),
        };
        self.silent = found.len() > 1 && answers.is_none();
        answers.or(found.first().copied())
    }

    /// Asks the members at this host for their status, at one address after another. Returns the address from which the
    /// first answer comes; `None` if no answer comes in time.
    fn first_answer(&self, addresses: &[IpAddr]) -> io::Result<Option<IpAddr>> {
        let (socket, mut buffer) = (
            Udp::bind_anywhere(PATH, false)?.with_keys(&self.keys, None),
            vec![0; MAX_DATAGRAM + 1],
        );
        for (patience, ip) in
            ROUNDS.iter().flat_map(|patience| addresses.iter().map(move |ip| (*patience, ip)))
        {
            for (party, port) in &self.parties {
                let request = encode_one(self.me.header(*party, 0), &StatusRequest::Status);
                let to = socket.addresses().id(SocketAddr::new(*ip, *port));
                // If the system does not reach this address, the next one may do.
                let _ = socket.send(to, &request.map_err(io::Error::other)?);
            }
            let until = Instant::now() + patience;
            while Instant::now() < until {
                // With an encrypted key, it is QUIC that repeats what is lost.
                let wakes_at = socket.run_timers().map_or(until, |due| due.min(until));
                if let Received::Datagrams { from, .. } =
                    socket.receive_by(&mut buffer, wakes_at)?
                    && let from = from.ip().to_canonical()
                    && addresses.contains(&from)
                {
                    return Ok(Some(from));
                }
            }
        }
        Ok(None)
    }

    fn is_placed(&self, socket: &Udp) -> bool {
        self.parties
            .iter()
            .all(|(party, _)| party.id().and_then(|id| socket.addresses().address(id)).is_some())
    }

    fn place(&self, ip: IpAddr, socket: &Udp) {
        let placed = self.parties.iter().map(|(party, port)| (*party, SocketAddr::new(ip, *port)));
        socket.addresses().place_in(self.generation, placed);
    }

    /// Stores the address of the host, and logs each change once. Members log these changes, but clients do not.
    fn note(&mut self, found: io::Result<Option<IpAddr>>, socket: &Udp) {
        let (host, own) = (self.host.host(), socket.address().ip());
        match &found {
            Err(error) if !self.failed => {
                tracing::info!("{host} has no address: {error}; it is looked up every second");
            }
            Ok(None) if !self.failed => {
                tracing::info!(
                    "{host} has no address that a socket at {own} reaches: {}",
                    listen_everywhere()
                );
            }
            Ok(Some(ip)) if self.found.is_some_and(|before| before != *ip) => {
                tracing::info!("{host} has moved to {ip}");
            }
            Ok(Some(ip)) if self.failed => tracing::info!("{host} is at {ip} now"),
            _ => {}
        }
        let found = found.ok().flatten();
        self.failed = found.is_none();
        let Some(ip) = found else { return };
        self.found = Some(ip);
        self.place(ip, socket);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use synod_paxos::LeaderId;

    use super::*;

    const SILENT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

    fn config(port: u16) -> ClusterConfig {
        let file = ClusterConfig::sample("named", 1, port).unwrap();
        file.replace("127.0.0.1", "n1.invalid").parse().unwrap()
    }

    /// The members of a host with two addresses answer only at the second address.
    #[test]
    fn the_next_address_is_used_if_a_member_is_silent_at_the_first() {
        let member = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = member.local_addr().unwrap().port();
        let answers = member.try_clone().unwrap();
        thread::spawn(move || {
            while let Ok((length, from)) = answers.recv_from(&mut [0; 2000])
                && length > 0
            {
                answers.send_to(b"an answer", from).unwrap();
            }
        });
        let socket = Arc::new(Udp::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap());
        keep_placed_by(&socket, &config(port), |at| {
            let ips = [SILENT, Ipv4Addr::LOCALHOST];
            Ok(ips.map(|ip| SocketAddr::from((ip, at.port()))).into())
        });
        let leader = Party::Leader(LeaderId(0)).id().unwrap();
        let start = Instant::now();
        while socket.addresses().address(leader) != Some(member.local_addr().unwrap()) {
            assert!(start.elapsed() < Duration::from_secs(60), "it stays at the first address");
            thread::yield_now();
        }
        member.send_to(&[], member.local_addr().unwrap()).unwrap();
    }

    /// The order of the operating system counts, until a member has answered at one of the addresses.
    #[test]
    fn addresses_are_tried_in_the_order_of_the_system() {
        let me = Me::new(Party::Client, Arc::new(config(7101).identity()));
        let mut name = Name::new(&"n1.invalid:7101".parse().unwrap(), Address::look_up, me);
        let found = ["[2001:db8::1]:1", "192.0.2.1:1", "192.0.2.2:1"].map(|at| at.parse().unwrap());
        let [v6, one, two] = found.map(|at: SocketAddr| at.ip());
        let everywhere = "::".parse().unwrap();
        assert_eq!(name.in_order(everywhere, &found), [v6, one, two]);
        assert_eq!(name.in_order("0.0.0.0".parse().unwrap(), &found), [one, two]);
        name.found = Some(two);
        assert_eq!(name.in_order(everywhere, &found), [two, v6, one]);
    }
}
