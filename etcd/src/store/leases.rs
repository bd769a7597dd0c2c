//! The leases and their deadlines. Times are those of the [`LeaseClock`](super::LeaseClock), in milliseconds.

use imbl::{OrdMap, OrdSet};

use super::keys::OVERHEAD;

/// The shortest and the longest time to live, in seconds.
pub const MIN_TTL: i64 = 2;
pub const MAX_TTL: i64 = 9_000_000_000;
/// A lease lasts this much longer than its holder is told. It covers the time that a renewal takes to be answered, and
/// the time that a primary takes to notice that it is cut off.
pub const GRACE: u64 = 250;

#[derive(Clone, Copy, Debug)]
pub struct Lease {
    /// The time to live, in seconds.
    pub ttl: i64,
    /// The time of the grant or of the last renewal.
    pub renewed: u64,
}

impl Lease {
    fn deadline(self) -> u64 {
        self.renewed.saturating_add(self.ttl as u64 * 1000 + GRACE)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Leases {
    all: OrdMap<i64, Lease>,
    /// The deadline and the id of each lease. It ignores `all_renewed`, so a lease may end later than it says.
    deadlines: OrdSet<(u64, i64)>,
    /// Each lease counts as renewed at this time. So one command can extend all leases without visiting them.
    pub all_renewed: u64,
}

impl Leases {
    pub fn iter(&self) -> impl Iterator<Item = (i64, Lease)> {
        self.all.iter().map(|(id, lease)| (*id, *lease))
    }

    /// Returns the ids in the order in which the leases end, if `all_renewed` extends none.
    pub fn by_deadline(&self) -> impl Iterator<Item = i64> {
        self.deadlines.iter().map(|(_, id)| *id)
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns what the leases count in the quota, in bytes.
    pub fn size(&self) -> u64 {
        self.all.len() as u64 * OVERHEAD
    }

    pub fn get(&self, id: i64) -> Option<Lease> {
        let lease = self.all.get(&id)?;
        Some(Lease { ttl: lease.ttl, renewed: lease.renewed.max(self.all_renewed) })
    }

    /// Grants or renews a lease, and returns it with the time to live that it has got.
    pub fn set(&mut self, id: i64, ttl: i64, renewed: u64) -> Lease {
        let lease = Lease { ttl: ttl.clamp(MIN_TTL, MAX_TTL), renewed };
        self.remove(id);
        self.all.insert(id, lease);
        self.deadlines.insert((lease.deadline(), id));
        lease
    }

    pub fn remove(&mut self, id: i64) {
        if let Some(lease) = self.all.remove(&id) {
            self.deadlines.remove(&(lease.deadline(), id));
        }
    }

    /// Returns a time before which no lease ends.
    pub fn next_deadline(&self) -> u64 {
        self.deadlines.get_min().map_or(u64::MAX, |(deadline, _)| *deadline)
    }

    /// Checks the lease with the next deadline, and returns its id if it has ended. If `all_renewed` has extended it,
    /// it gets its later place in `deadlines`.
    pub fn check_next(&mut self, now: u64) -> Option<i64> {
        let (_, id) = *self.deadlines.get_min()?;
        let lease = self.get(id)?;
        self.set(id, lease.ttl, lease.renewed);
        (lease.deadline() <= now).then_some(id)
    }
}
