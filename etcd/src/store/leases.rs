//! Leases. Times are those of the [`LeaseClock`](super::LeaseClock), in milliseconds.

use imbl::{OrdMap, OrdSet};

use super::keys::OVERHEAD;

/// The shortest and the longest time to live, in seconds.
pub const SHORTEST: i64 = 2;
pub const LONGEST: i64 = 9_000_000_000;
/// A lease lasts this much longer than its holder is told. It covers the time that a renewal takes to be answered, and
/// the time that a primary takes to notice that it is cut off.
pub const GRACE: u64 = 250;

#[derive(Clone, Copy, Debug)]
pub struct Lease {
    /// In seconds.
    pub ttl: i64,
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
    /// Has each lease once. It ignores `all_renewed`, so a lease may end later than it says.
    deadlines: OrdSet<(u64, i64)>,
    /// Each lease counts as renewed at this time.
    pub all_renewed: u64,
}

impl Leases {
    pub fn iter(&self) -> impl Iterator<Item = (i64, Lease)> {
        self.all.iter().map(|(id, lease)| (*id, *lease))
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn size(&self) -> u64 {
        self.all.len() as u64 * OVERHEAD
    }

    pub fn get(&self, id: i64) -> Option<Lease> {
        self.all.get(&id).map(|it| Lease { renewed: it.renewed.max(self.all_renewed), ..*it })
    }

    pub fn set(&mut self, id: i64, ttl: i64, renewed: u64) -> Lease {
        let lease = Lease { ttl: ttl.clamp(SHORTEST, LONGEST), renewed };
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

    /// No lease ends before this time.
    pub fn next_deadline(&self) -> u64 {
        self.deadlines.get_min().map_or(u64::MAX, |(deadline, _)| *deadline)
    }

    /// Looks at the lease with the next deadline, and returns it if it has ended.
    pub fn next_ended(&mut self, now: u64) -> Option<i64> {
        let id = self.deadlines.get_min()?.1;
        let Lease { ttl, renewed } = self.get(id)?;
        (self.set(id, ttl, renewed).deadline() <= now).then_some(id)
    }
}
