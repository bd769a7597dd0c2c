//! A simulated bad network for the demo: it loses, repeats, delays and reorders the frames that a member receives.
//!
//! It stands behind QUIC, which would hide most of that from Paxos.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::env::counters::Counter;
use crate::net::pump::{Received, Source};
use crate::net::udp::{TIMEOUT, Udp};
use crate::wire::datagram::Datagram;

/// On average, one datagram out of this many is lost, and one is repeated.
const ODDS: u32 = 10;

/// The maximum number of delayed datagrams.
const HELD: usize = 256;

/// The maximum time to wait for the next datagram while other datagrams are delayed.
const GLANCE: Duration = Duration::from_millis(1);

/// Delays the datagrams of a socket, and returns them in random order.
#[derive(Debug)]
pub(super) struct Adversary {
    socket: Arc<Udp>,
    impairment: Mutex<Impairment>,
    counts: Arc<AdversaryCounts>,
}

#[derive(Debug, Default)]
pub(super) struct AdversaryCounts {
    pub lost: Counter,
    pub repeated: Counter,
    /// The number of datagrams that were returned out of order, before a datagram that had arrived earlier.
    pub overtaken: Counter,
}

#[derive(Debug)]
struct Impairment {
    random: fastrand::Rng,
    held: Vec<Datagram>,
}

impl Adversary {
    /// Puts a simulated bad network in front of a socket. The same seed gives the same random choices.
    pub(super) fn new(socket: Arc<Udp>, seed: u64, counts: Arc<AdversaryCounts>) -> Self {
        let impairment = Impairment { random: fastrand::Rng::with_seed(seed), held: Vec::new() };
        Adversary { socket, impairment: Mutex::new(impairment), counts }
    }
}

impl Source for Adversary {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
        // The lock is held while this thread waits for a datagram, so a second reader waits too.
        let mut impairment = self.impairment.lock().unwrap_or_else(PoisonError::into_inner);
        if impairment.held.len() < HELD {
            self.socket.set_patience(if impairment.held.is_empty() { TIMEOUT } else { GLANCE })?;
            let received = self.socket.receive(buffer)?;
            let mut frames = Vec::new();
            self.socket.admit(received, buffer, &mut frames);
            for frame in frames {
                impairment.take(frame, &self.counts);
            }
        }
        Ok(impairment.give(buffer, &self.counts))
    }

    fn wake(&self) {
        self.socket.wake();
    }
}

impl Impairment {
    fn take(&mut self, datagram: Datagram, counts: &AdversaryCounts) {
        let copies = match self.random.u32(..ODDS) {
            0 => 0,
            1 => 2,
            _ => 1,
        };
        match copies {
            0 => counts.lost.add(1),
            2 => counts.repeated.add(1),
            _ => {}
        }
        self.held.extend(std::iter::repeat_n(datagram, copies));
    }

    fn give(&mut self, buffer: &mut [u8], counts: &AdversaryCounts) -> Received {
        if self.held.is_empty() || (self.held.len() < HELD && self.random.bool()) {
            return Received::Nothing;
        }
        let at = self.random.usize(..self.held.len());
        counts.overtaken.add(u64::from(at > 0));
        let Datagram { from, bytes, .. } = self.held.remove(at);
        let Some(room) = buffer.get_mut(..bytes.len()) else { return Received::Nothing };
        room.copy_from_slice(&bytes);
        Received::one(bytes.len(), from)
    }
}
