//! Resolves the host names of members again and again, on background threads, so that other threads never wait for a slow
//! name server or for a name without an address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, bounded};

use super::{Address, ClusterConfig};
use crate::advice::listen_everywhere;
use crate::membership::party::Party;
use crate::net::udp::{Addresses, Udp, reaches};

/// The least time between two lookups of a name. It counts while the name has no address, or a role there is silent.
const SOON: Duration = Duration::from_millis(500);
/// The time after which any name is looked up again.
const LATER: Duration = Duration::from_secs(10);
/// The maximum time to wait for the first lookups. Most names are resolved within this time.
const FIRST: Duration = Duration::from_millis(50);

/// So many addresses of one name are dialled.
const MAX_ADDRESSES: usize = 8;

/// Finds the addresses of a host. Tests replace [`Address::look_up`], so that they need no name server.
type LookUp = fn(&Address) -> io::Result<Vec<SocketAddr>>;

/// Keeps a book of addresses up to date, until it is dropped.
#[derive(Debug)]
pub(crate) struct Resolver {
    book: Arc<Addresses>,
    /// The address of the socket that sends to them.
    own_ip: IpAddr,
    /// The addresses of the member in this process, each with the local one that stands for it. Its name may mean
    /// something else here than on other machines, as Debian's `127.0.1.1` does.
    own_addresses: Vec<(Address, SocketAddr)>,
    look_up: LookUp,
}

/// A host name, with the roles of members at this host.
struct Name {
    host: Address,
    roles: Vec<(Party, u16)>,
    book: Arc<Addresses>,
    /// The generation of the book to which these roles belong.
    generation: u64,
    own_ip: IpAddr,
    look_up: LookUp,
    /// The last known addresses of the host.
    found: Vec<IpAddr>,
    has_failed: bool,
}

impl Resolver {
    pub fn new(
        book: Arc<Addresses>,
        own_ip: IpAddr,
        own_addresses: Vec<(Address, SocketAddr)>,
    ) -> Self {
        Resolver { book, own_ip, own_addresses, look_up: Address::look_up }
    }

    /// Returns the resolver for the book of a socket.
    pub fn of(socket: &Udp, own_addresses: Vec<(Address, SocketAddr)>) -> Self {
        Resolver::new(Arc::clone(socket.addresses()), socket.address().ip(), own_addresses)
    }

    pub fn book(&self) -> &Addresses {
        &self.book
    }

    /// Places the members of a configuration. Returns once each name has been looked up, or after the time [`FIRST`].
    pub fn place_members(&self, config: &ClusterConfig) {
        let roles: Vec<_> =
            config.parties().map(|(party, address)| (party, address.clone())).collect();
        let looked_up = self.place(&roles);
        let deadline = Instant::now() + FIRST;
        while looked_up.recv_deadline(deadline).is_ok() {}
    }

    /// Replaces the addresses in the book, without waiting. A role keeps its address until its host is looked up. The
    /// returned channel closes once each name has been.
    pub fn place(&self, roles: &[(Party, Address)]) -> Receiver<()> {
        let generation = self.book.renew(|party| roles.iter().any(|(role, _)| *role == party));
        let mut names: BTreeMap<&str, Name> = BTreeMap::new();
        for (role, address) in roles {
            if let Some((_, local)) = self.own_addresses.iter().find(|(own, _)| own == address) {
                self.book.place(*role, *local);
            } else if let Some(ip) = address.ip() {
                self.book.place(*role, SocketAddr::new(ip, address.port()));
            } else {
                let name =
                    names.entry(address.host()).or_insert_with(|| self.name(address, generation));
                name.roles.push((*role, address.port()));
            }
        }
        let (done, looked_up) = bounded(0);
        for name in names.into_values() {
            let done = done.clone();
            let thread = thread::Builder::new().name("synod-names".to_owned());
            if let Err(error) = thread.spawn(move || name.keep_looking(done)) {
                tracing::error!(%error, "cannot start a thread that looks up names");
            }
        }
        looked_up
    }

    fn name(&self, host: &Address, generation: u64) -> Name {
        Name {
            host: host.clone(),
            roles: Vec::new(),
            book: Arc::clone(&self.book),
            generation,
            own_ip: self.own_ip,
            look_up: self.look_up,
            found: Vec::new(),
            has_failed: false,
        }
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        // This ends the threads.
        self.book.renew(|_| true);
    }
}

impl Name {
    /// Looks the name up until the book is renewed. Drops `first` after the first lookup.
    fn keep_looking(mut self, first: Sender<()>) {
        self.look_up();
        drop(first);
        let roles: Vec<Party> = self.roles.iter().map(|(role, _)| *role).collect();
        while self.book.wait_for_silence(self.generation, &[], SOON)
            && (self.has_failed
                || self.book.wait_for_silence(self.generation, &roles, LATER - SOON))
        {
            self.look_up();
        }
    }

    /// Places the roles at the addresses of the host, or leaves them where they are if it has none. Logs each change once.
    fn look_up(&mut self) {
        let host = self.host.host();
        let found = match (self.look_up)(&self.host).map(|found| self.reachable(&found)) {
            Ok(found) if !found.is_empty() => found,
            _ if self.has_failed => return,
            Ok(_) => {
                self.has_failed = true;
                let own = self.own_ip;
                return tracing::info!(
                    "{host} has no address that a socket at {own} reaches: {}",
                    listen_everywhere()
                );
            }
            Err(error) => {
                self.has_failed = true;
                return tracing::info!(
                    "{host} has no address: {error}; it is looked up again and again"
                );
            }
        };
        let shown = || found.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" and ");
        if !self.found.is_empty() && self.found != found {
            tracing::info!("{host} has moved to {}", shown());
        } else if self.has_failed {
            tracing::info!("{host} is at {} now", shown());
        }
        for (role, port) in &self.roles {
            let ways = found.iter().map(|ip| SocketAddr::new(*ip, *port)).collect();
            self.book.place_in(self.generation, *role, ways);
        }
        self.found = found;
        self.has_failed = false;
    }

    /// Returns the addresses that the socket reaches. They are sorted, because name servers change their order.
    fn reachable(&self, found: &[SocketAddr]) -> Vec<IpAddr> {
        let mut reached: Vec<IpAddr> =
            found.iter().map(SocketAddr::ip).filter(|ip| reaches(self.own_ip, *ip)).collect();
        reached.sort_unstable();
        reached.dedup();
        reached.truncate(MAX_ADDRESSES);
        reached
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicU8, Ordering};

    use synod_paxos::LeaderId;

    use super::*;
    use crate::net::local;

    const ROLE: Party = Party::Leader(LeaderId(0));

    fn place(own_addresses: Vec<(Address, SocketAddr)>, look_up: LookUp) -> Resolver {
        let mut resolver =
            Resolver::new(Arc::default(), Ipv4Addr::UNSPECIFIED.into(), own_addresses);
        resolver.look_up = look_up;
        let _ = resolver.place(&[(ROLE, "n1.invalid:7".parse().unwrap())]).recv();
        resolver
    }

    fn addresses(all: &[&str]) -> Vec<SocketAddr> {
        all.iter().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn a_role_is_expected_at_all_addresses_of_its_host_that_the_socket_reaches() {
        let resolver = place(Vec::new(), |_| {
            Ok(addresses(&["192.0.2.2:7", "[2001:db8::1]:7", "192.0.2.1:7"]))
        });
        assert_eq!(resolver.book().ways(ROLE)[..], addresses(&["192.0.2.1:7", "192.0.2.2:7"]));
    }

    #[test]
    fn a_silent_role_is_looked_up_again_at_once() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let began = Instant::now();
        let resolver = place(Vec::new(), |_| {
            Ok(vec![([192, 0, 2, LOOKUPS.fetch_add(1, Ordering::Relaxed)], 7).into()])
        });
        let first = resolver.book().ways(ROLE);
        resolver.book().on_silence(first[0]);
        while resolver.book().ways(ROLE) == first {
            thread::yield_now();
        }
        assert!(began.elapsed() < LATER);
    }

    #[test]
    fn the_name_of_the_own_member_is_not_looked_up() {
        let own = local::address_of([crate::RoleKind::Leader]);
        let resolver = place(vec![("n1.invalid:7".parse().unwrap(), own)], |_| {
            Ok(addresses(&["127.0.1.1:7"]))
        });
        assert_eq!(resolver.book().ways(ROLE)[..], [own]);
    }
}
