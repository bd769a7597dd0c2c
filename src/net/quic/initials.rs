//! Limits how many first packets of handshakes a socket looks at. Anybody can send them, from any address, and even a
//! refusal costs ten times as much as another packet.
//!
//! Members, machines that have proved a key, and strangers each have a budget of their own. So a flood of strangers
//! keeps out nobody whom the socket knows. A budget allows a burst, for many clients that connect at once. After that it
//! allows only a rate that leaves most of a slow processor to the protocol.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use synod_paxos::Invariants;

use super::handshakes::Source;
use crate::bounded::BoundedQueue;
use crate::net::shares::{Amount, FairQueue};

/// The packets that a budget allows at once. One source may take half of them, and a handshake needs up to three.
pub(super) const BURST: usize = 4000;

/// After a burst, the budgets allow one packet in each of these times.
const MEMBER_INTERVAL: Duration = Duration::from_millis(1);
const KNOWN_INTERVAL: Duration = Duration::from_micros(250);
pub(super) const STRANGER_INTERVAL: Duration = Duration::from_micros(500);

/// The number of machines that are remembered for having proved a key.
const MAX_KNOWN: usize = 1024;

/// A leaky bucket that the sources share. They get their places back in turns, so each flooding source has its share
/// used up, and a place stays free for a new one.
#[derive(Debug)]
struct Budget {
    spent: FairQueue<Source, ()>,
    interval: Duration,
    refilled_at: Instant,
}

impl Budget {
    fn new(burst: usize, interval: Duration, now: Instant) -> Self {
        let spent = FairQueue::new(Amount { items: burst, bytes: burst });
        Budget { spent, interval, refilled_at: now }
    }

    fn allows(&mut self, source: Source, now: Instant) -> bool {
        while self.refilled_at + self.interval <= now {
            self.refilled_at = match self.spent.pop() {
                Some(_) => self.refilled_at + self.interval,
                None => now,
            };
        }
        self.spent.push(source, 1, || ())
    }
}

#[derive(Debug)]
pub(super) struct Initials {
    of_members: Budget,
    of_known: Budget,
    of_strangers: Budget,
    /// The machines that have proved a key. The one that has done so last comes last.
    known: BoundedQueue<IpAddr>,
}

impl Initials {
    pub(super) fn new(now: Instant) -> Self {
        Initials {
            of_members: Budget::new(BURST / 4, MEMBER_INTERVAL, now),
            of_known: Budget::new(BURST, KNOWN_INTERVAL, now),
            of_strangers: Budget::new(BURST, STRANGER_INTERVAL, now),
            known: BoundedQueue::new(MAX_KNOWN),
        }
    }

    /// Counts a packet that may begin a handshake. Returns false if it must be dropped unread.
    pub(super) fn allows(&mut self, source: Source, now: Instant) -> bool {
        let budget = match source {
            Source::Member(_) => &mut self.of_members,
            Source::Machine(machine) if self.known.contains(&machine) => &mut self.of_known,
            Source::Machine(_) => &mut self.of_strangers,
        };
        budget.allows(source, now)
    }

    pub(super) fn on_authenticated(&mut self, machine: IpAddr) {
        self.known.remove(&machine);
        self.known.push_evicting(machine);
    }

    pub(super) fn invariants(&self) -> Invariants {
        self.known.invariants("too many machines are remembered")
    }
}
