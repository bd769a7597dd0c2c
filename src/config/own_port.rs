//! Lets the clients in a member's process use its socket, so that the member needs no other port.

use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock, Weak};

use super::{Address, MemberConfig};
use crate::membership::party::ROLE_KINDS;
use crate::net::local::{self, LocalLink};
use crate::net::udp::Udp;
use crate::wire::keys::Keyring;

/// What the clients of a running member share with it.
#[derive(Clone)]
pub(crate) struct OwnPort {
    socket: Arc<RwLock<Weak<Udp>>>,
    pub link: Arc<LocalLink>,
    pub keys: Arc<Keyring>,
    pub own_addresses: Vec<(Address, SocketAddr)>,
}

impl OwnPort {
    pub fn new(member: &MemberConfig, socket: &Arc<Udp>, link: &Arc<LocalLink>) -> Self {
        OwnPort {
            socket: Arc::new(RwLock::new(Arc::downgrade(socket))),
            link: Arc::clone(link),
            keys: Arc::clone(socket.keyring()),
            own_addresses: member.local_addresses(),
        }
    }

    /// Works with the member's socket. Returns `None` once a role has ended, because nobody may read the socket any more.
    pub fn with_socket<T>(&self, work: impl FnOnce(&Udp) -> T) -> Option<T> {
        let socket = self.socket.read().unwrap_or_else(PoisonError::into_inner);
        let udp = socket.upgrade().filter(|_| !self.link.is_closed())?;
        Some(work(&udp))
    }

    /// Waits until no client uses the socket, and lets none use it again.
    pub fn close(&self) {
        *self.socket.write().unwrap_or_else(PoisonError::into_inner) = Weak::new();
    }
}

impl std::fmt::Debug for OwnPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OwnPort").finish_non_exhaustive()
    }
}

impl PartialEq for OwnPort {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.socket, &other.socket)
    }
}

impl Eq for OwnPort {}

impl MemberConfig {
    /// Returns the addresses of the member's roles, each with its [local address](local::address_of).
    pub(crate) fn local_addresses(&self) -> Vec<(Address, SocketAddr)> {
        self.addresses().map(|address| (address.clone(), self.local_address(address))).collect()
    }

    pub(crate) fn local_address(&self, address: &Address) -> SocketAddr {
        local::address_of(ROLE_KINDS.into_iter().filter(|kind| kind.address(self) == Some(address)))
    }
}
