//! The addresses that belong to actor ids.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stateright::actor::Id;
use synod_paxos::epoch::actor_id;

use crate::membership::party::{Party, without_channel};
use crate::net::quic::Ways;

/// The bit that is set in the actor ids of IPv6 addresses. The actor ids of IPv4 addresses have only 48 bits.
const V6: u64 = 1 << 63;

/// The maximum number of clients' IPv6 addresses that a node remembers. Beyond this number, the node forgets the oldest
/// address, and datagrams to that address are lost.
pub const MOST_ADDRESSES: usize = 16 * 1024;

/// The canonical form of an address, in which an IPv4 address mapped to IPv6 becomes a plain IPv4 address. A link-local
/// address keeps its scope, which says to which of several links it belongs.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    match (address, address.ip().to_canonical()) {
        (SocketAddr::V6(v6), IpAddr::V6(ip)) => {
            SocketAddrV6::new(ip, v6.port(), 0, v6.scope_id()).into()
        }
        (_, ip) => SocketAddr::new(ip, address.port()),
    }
}

/// Maps actor ids to addresses and back.
///
/// The actor id of a member contains its role ([`Party`]), so the member may have any address. The actor id of a client
/// contains its address. A Stateright id has 64 bits, which is enough for an IPv4 address with its port, but not for an
/// IPv6 address. Each node assigns numbers to the IPv6 addresses that it meets. These numbers are valid only at the
/// node that assigned them, and are never sent.
#[derive(Debug, Default)]
pub struct Addresses {
    met: Mutex<Met>,
    /// Wakes the threads that look up names.
    has_changed: Condvar,
}

/// The addresses of members, and the IPv6 addresses that have a number.
#[derive(Debug, Default)]
struct Met {
    members: BTreeMap<Party, Placed>,
    /// The number of times that the members have changed.
    generation: u64,
    /// The IPv6 addresses of clients, in a ring buffer. If the buffer is full, a new address replaces the oldest.
    ring: Vec<(u64, SocketAddrV6)>,
    ids: HashMap<SocketAddrV6, u64>,
    /// The number of addresses that were ever put into the ring buffer.
    count: u64,
}

#[derive(Debug)]
struct Placed {
    ways: Ways,
    /// True if a dial has got no answer since the role was placed.
    is_silent: bool,
}

impl Addresses {
    pub fn place(&self, member: Party, address: SocketAddr) {
        self.met().members.insert(member, Placed { ways: Ways::from([address]), is_silent: false });
    }

    /// Forgets the addresses of all other members. Returns the new generation.
    pub fn renew(&self, keeps: impl Fn(Party) -> bool) -> u64 {
        let mut met = self.met();
        met.members.retain(|member, _| keeps(*member));
        met.generation += 1;
        self.has_changed.notify_all();
        met.generation
    }

    /// Places a member, unless the addresses have been renewed since this generation.
    pub fn place_in(&self, generation: u64, member: Party, ways: Ways) {
        let mut met = self.met();
        if met.generation == generation {
            met.members.insert(member, Placed { ways, is_silent: false });
        }
    }

    /// Records that a dial of this address has got no answer.
    pub fn on_silence(&self, address: SocketAddr) {
        for placed in self.met().members.values_mut() {
            if !placed.is_silent && placed.ways.contains(&canonical(address)) {
                placed.is_silent = true;
                self.has_changed.notify_all();
            }
        }
    }

    /// Waits for at most `timeout` until one of these members is silent. Returns false, and at once, if the addresses are
    /// renewed after this generation.
    pub fn wait_for_silence(&self, generation: u64, members: &[Party], timeout: Duration) -> bool {
        let must_wait = |met: &mut Met| {
            let is_silent = |member| met.members.get(member).is_some_and(|placed| placed.is_silent);
            met.generation == generation && !members.iter().any(is_silent)
        };
        let waited = self.has_changed.wait_timeout_while(self.met(), timeout, must_wait);
        let (met, _) = waited.unwrap_or_else(PoisonError::into_inner);
        met.generation == generation
    }

    fn met(&self) -> MutexGuard<'_, Met> {
        self.met.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn id(&self, address: SocketAddr) -> Id {
        match canonical(address) {
            SocketAddr::V4(address) => Id::from(address),
            SocketAddr::V6(address) => {
                let mut met = self.met();
                let known = met.ids.get(&address).copied();
                actor_id::id_of(V6 | known.unwrap_or_else(|| met.number(address)))
            }
        }
    }

    /// Returns the addresses of a member; none if its name has none.
    pub fn ways(&self, member: Party) -> Ways {
        self.met().members.get(&member).map(|placed| placed.ways.clone()).unwrap_or_default()
    }

    /// Returns the address of a client; `None` if it was forgotten.
    pub fn of_client(&self, client: Id) -> Option<SocketAddr> {
        let client = without_channel(client);
        let number = actor_id::number_of(client);
        if number & V6 == 0 {
            return Some(SocketAddrV4::from(client).into());
        }
        self.met().address(number & !V6).map(SocketAddr::V6)
    }
}

impl Met {
    fn number(&mut self, address: SocketAddrV6) -> u64 {
        let number = self.count;
        self.count += 1;
        self.ids.insert(address, number);
        match self.ring.get_mut((number % MOST_ADDRESSES as u64) as usize) {
            None => self.ring.push((number, address)),
            Some(oldest) => {
                let (_, forgotten) = std::mem::replace(oldest, (number, address));
                self.ids.remove(&forgotten);
            }
        }
        number
    }

    fn address(&self, number: u64) -> Option<SocketAddrV6> {
        let (there, address) = self.ring.get((number % MOST_ADDRESSES as u64) as usize)?;
        (*there == number).then_some(*address)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use synod_paxos::LeaderId;

    use super::*;
    use crate::membership::party::on_channel;

    #[test]
    fn the_id_of_a_client_leads_back_to_its_address_until_too_many_have_followed() {
        let addresses = Addresses::default();
        let v6 =
            |number: usize| SocketAddr::from((Ipv6Addr::from_bits(1 << 120 | number as u128), 7));
        let v4: SocketAddr = "192.0.2.1:7".parse().unwrap();
        assert_eq!(addresses.id("[::ffff:192.0.2.1]:7".parse().unwrap()), addresses.id(v4));
        for address in [v4, v6(0)] {
            assert_eq!(addresses.of_client(on_channel(addresses.id(address), 9)), Some(address));
        }
        let first = addresses.id(v6(0));
        let later: Vec<Id> = (1..=MOST_ADDRESSES).map(|number| addresses.id(v6(number))).collect();
        assert_eq!(addresses.of_client(first), None);
        assert_eq!(addresses.of_client(later[0]), Some(v6(1)));
    }

    #[test]
    fn a_wait_ends_at_silence_and_at_a_renewal() {
        let addresses = Addresses::default();
        let member = Party::Leader(LeaderId(0));
        let address = "192.0.2.1:7".parse().unwrap();
        let generation = addresses.renew(|_| true);
        addresses.place(member, address);
        addresses.on_silence(address);
        assert!(addresses.wait_for_silence(generation, &[member], Duration::MAX));
        addresses.renew(|_| false);
        assert!(!addresses.wait_for_silence(generation, &[member], Duration::MAX));
        addresses.place_in(generation, member, Ways::from([address]));
        assert!(addresses.ways(member).is_empty());
    }
}
