//! The links between machines, which queue, delay, lose, repeat and corrupt datagrams.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use smallvec::SmallVec;
use synod_paxos::limits::MAX_DATAGRAM;

use super::environment::Time;
use super::settings::Network;
use crate::model::simulation::random::{micros, up_to};

/// The direction from one machine to another. Machines have the numbers of their members.
pub type Link = (usize, usize);

/// The number of the machine on which all clients run.
pub const CLIENTS: usize = usize::MAX;

/// The maximum delay of a late datagram, which is longer than an election.
pub const MAX_DELAY: Duration = Duration::from_secs(2);

pub(super) const LOOPBACK_DELAY: Duration = Duration::from_micros(10);

/// The bytes of the headers of Ethernet, IPv4 and UDP.
const HEADERS: usize = 42;

/// What goes wrong on all links. Each field is a number of datagrams in 1,000.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Noise {
    pub lost: u32,
    pub repeated: u32,
    /// They arrive after up to [`MAX_DELAY`].
    pub late: u32,
    /// They have a flipped bit.
    pub corrupted: u32,
}

#[derive(Debug)]
pub struct Links {
    random: Rng,
    network: Network,
    pub noise: Noise,
    /// The percentage of datagrams that each faulty link loses. A link may be listed several times.
    cuts: Vec<(Link, u32)>,
    /// The time at which the uplink of each machine has sent all that is in its queue.
    free_at: BTreeMap<usize, Time>,
}

impl Links {
    pub fn new(network: Network, random: Rng) -> Self {
        Links {
            random,
            network,
            noise: Noise::default(),
            cuts: Vec::new(),
            free_at: BTreeMap::new(),
        }
    }

    /// Lets these links lose this percentage of their datagrams.
    pub fn cut(&mut self, links: &[Link], percent: u32) {
        let between_machines = links.iter().filter(|(from, to)| from != to);
        self.cuts.extend(between_machines.map(|link| (*link, percent)));
    }

    /// Undoes one call of [`cut`](Self::cut).
    pub fn repair(&mut self, links: &[Link], percent: u32) {
        for link in links {
            if let Some(index) = self.cuts.iter().position(|cut| *cut == (*link, percent)) {
                self.cuts.swap_remove(index);
            }
        }
    }

    /// Returns the links that lose datagrams, beside the noise.
    pub fn faulty(&self) -> impl Iterator<Item = Link> {
        self.cuts.iter().map(|(link, _)| *link)
    }

    /// Returns true if a link loses all datagrams.
    pub fn is_cut(&self, link: Link) -> bool {
        self.cuts.contains(&(link, 100))
    }

    /// Flips a bit of a datagram, as often as the noise says. Returns true if it has.
    pub(super) fn corrupt(&mut self, bytes: &mut [u8]) -> bool {
        let is_corrupted = self.happens(self.noise.corrupted) && !bytes.is_empty();
        if is_corrupted {
            bytes[self.random.usize(..bytes.len())] ^= 1 << self.random.u8(..8);
        }
        is_corrupted
    }

    /// Puts a datagram into the queue of its sender's uplink. Returns when it leaves; `None` if the queue is full.
    pub fn enqueue(&mut self, (from, to): Link, bytes: usize, now: Time) -> Option<Time> {
        let Some(uplink) = self.network.uplink.filter(|_| from != to) else { return Some(now) };
        let free_at = self.free_at.entry(from).or_default();
        if *free_at > now + uplink.queue {
            return None;
        }
        *free_at = now.max(*free_at) + uplink.time_for(bytes + HEADERS);
        Some(*free_at)
    }

    /// Returns the delay of each copy of a datagram that arrives: none if it is lost, and two if it is repeated.
    pub fn delays(&mut self, link: Link, bytes: usize) -> SmallVec<Duration, 2> {
        if self.loses(link, bytes) {
            return SmallVec::new();
        }
        let copies = if self.happens(self.noise.repeated) { 2 } else { 1 };
        (0..copies).map(|_| self.delay(link)).collect()
    }

    fn loses(&mut self, link: Link, bytes: usize) -> bool {
        if link.0 == link.1 {
            return false;
        }
        for (cut, percent) in &self.cuts {
            if *cut == link && self.random.u32(..100) < *percent {
                return true;
            }
        }
        bytes > self.network.mtu.min(MAX_DATAGRAM) || self.happens(self.noise.lost)
    }

    fn delay(&mut self, (from, to): Link) -> Duration {
        let Network { delay, jitter, .. } = self.network;
        if from == to {
            LOOPBACK_DELAY
        } else if self.happens(self.noise.late) {
            micros(&mut self.random, delay.as_micros() as u64, MAX_DELAY.as_micros() as u64)
        } else {
            delay + up_to(&mut self.random, jitter)
        }
    }

    fn happens(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.random.u32(..1000) < per_mille
    }
}
