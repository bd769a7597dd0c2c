//! Counts the bytes of the frames that a socket exchanges with each role of the other members, for the metrics.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::membership::party::Party;
use crate::wire::datagram::Datagram;
use crate::wire::sender;

#[derive(Clone, Copy, Debug, Default)]
pub struct Bytes {
    pub sent: u64,
    pub received: u64,
}

/// Has an entry only for roles to which something was sent. Those have an address, whereas a received frame may name
/// any sender.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<BTreeMap<Party, Bytes>>);

impl Traffic {
    pub fn of(&self, role: Party) -> Bytes {
        self.lock().get(&role).copied().unwrap_or_default()
    }

    pub(super) fn count_sent(&self, to: Party, frame: &[u8]) {
        if to != Party::Client {
            self.lock().entry(to).or_default().sent += frame.len() as u64;
        }
    }

    pub(super) fn count_received(&self, frames: &[Datagram]) {
        for frame in frames.iter().filter(|frame| frame.is_of_member()) {
            if let Some(from) = sender(&frame.bytes)
                && let Some(bytes) = self.lock().get_mut(&from)
            {
                bytes.received += frame.bytes.len() as u64;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Party, Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
