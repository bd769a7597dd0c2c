//! Knows the addresses of peers' host names. A thread looks them up, because a handshake must not wait for that.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

const MAX_NAMES: usize = 1024;
/// The longest and the shortest time between two rounds of lookups.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
const MIN_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub struct Hosts {
    known: Mutex<Known>,
    is_due: Condvar,
}

#[derive(Debug, Default)]
struct Known {
    addresses: BTreeMap<String, Vec<IpAddr>>,
    is_due: bool,
}

impl Hosts {
    /// The thread runs until the process ends.
    pub fn start() -> io::Result<Arc<Self>> {
        let hosts = Arc::<Hosts>::default();
        let shared = Arc::clone(&hosts);
        thread::Builder::new().name("etcd-hosts".into()).spawn(move || {
            loop {
                drop(
                    shared.is_due.wait_timeout_while(shared.known(), MAX_INTERVAL, |it| !it.is_due),
                );
                shared.look_up();
                thread::sleep(MIN_INTERVAL);
            }
        })?;
        Ok(hosts)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has these names, and all earlier ones, looked up soon.
    pub fn add<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let mut known = self.known();
        for name in names.filter(|name| name.parse::<IpAddr>().is_err() && !name.contains('*')) {
            if known.addresses.len() >= MAX_NAMES && !known.addresses.contains_key(name) {
                let unused = known.addresses.iter().min_by_key(|(_, found)| found.len());
                let unused = unused.map(|(name, _)| name.clone()).unwrap_or_default();
                known.addresses.remove(&unused);
            }
            known.addresses.entry(name.to_owned()).or_default();
        }
        known.is_due = true;
        self.is_due.notify_one();
    }

    /// Looks up all names now. While the name server fails, they keep their addresses.
    pub fn look_up(&self) {
        self.known().is_due = false;
        let names: Vec<String> = self.known().addresses.keys().cloned().collect();
        for name in names {
            if let Ok(found) = (name.as_str(), 0).to_socket_addrs()
                && let Some(addresses) = self.known().addresses.get_mut(&name)
            {
                *addresses = found.map(|address| address.ip().to_canonical()).collect();
            }
        }
    }

    /// Returns the names of the machine at this address.
    pub fn names_of(&self, address: IpAddr) -> Vec<String> {
        // Debian gives a machine's own name the address 127.0.1.1, but a connection to that comes from 127.0.0.1.
        let is_same =
            |own: &IpAddr| *own == address || (own.is_loopback() && address.is_loopback());
        let known = self.known();
        let names = known.addresses.iter().filter(|(_, addresses)| addresses.iter().any(is_same));
        names.map(|(name, _)| name.clone()).collect()
    }
}
