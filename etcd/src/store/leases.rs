//! The leases and their deadlines. Times are those of the [`LeaseClock`](super::LeaseClock), in milliseconds.

use super::disk::table::{AnyTable, Table};
use super::keys::OVERHEAD;

/// The shortest and the longest time to live, in seconds.
pub const MIN_TTL: i64 = 2;
pub const MAX_TTL: i64 = 9_000_000_000;
/// A lease lasts this much longer than its holder is told. It covers the time that a renewal takes to be answered, and
/// the time that a primary takes to notice that it is cut off.
pub const GRACE: u64 = 250;

/// It is stored, so a field never gets another number.
#[derive(Clone, Copy, prost::Message)]
pub struct Lease {
    /// The time to live, in seconds.
    #[prost(int64, tag = 1)]
    pub ttl: i64,
    /// The time of the grant or of the last renewal.
    #[prost(uint64, tag = 2)]
    pub renewed: u64,
}

impl Lease {
    fn deadline(self) -> u64 {
        self.renewed.saturating_add(self.ttl as u64 * 1000 + GRACE)
    }
}

/// The deadline of a lease, and its id.
type Deadline = (u64, i64);

#[derive(Clone, Debug)]
pub struct Leases {
    all: Table<i64, Lease>,
    /// It ignores `all_renewed`, so a lease may end later than it says.
    deadlines: Table<Deadline, ()>,
    /// The first of `deadlines`. The primary asks for it in each turn.
    next: Option<Deadline>,
    count: u64,
    /// Each lease counts as renewed at this time. So one command can extend all leases without visiting them.
    pub all_renewed: u64,
}

impl Default for Leases {
    fn default() -> Self {
        let (all, deadlines) = (Table::new("leases"), Table::new("deadlines"));
        Leases { all, deadlines, next: None, count: 0, all_renewed: 0 }
    }
}

impl Leases {
    pub(super) fn tables(&mut self) -> [&mut dyn AnyTable; 2] {
        [&mut self.all, &mut self.deadlines]
    }

    /// Goes on with stored tables that have so many leases.
    pub(super) fn resume(&mut self, count: u64) {
        self.count = count;
        self.find_next((0, i64::MIN));
    }

    fn find_next(&mut self, from: Deadline) {
        self.next = self.deadlines.range(from, None).next().map(|(deadline, ())| deadline);
    }

    pub fn iter(&self) -> impl Iterator<Item = (i64, Lease)> {
        self.all.range(i64::MIN, None)
    }

    /// Returns the leases in the order of their ids as unsigned numbers.
    pub fn iter_unsigned(&self) -> impl Iterator<Item = (i64, Lease)> {
        self.all.range(0, None).chain(self.all.range(i64::MIN, Some(0)))
    }

    /// Returns the ids in the order in which the leases end, if `all_renewed` extends none.
    pub fn by_deadline(&self) -> impl Iterator<Item = i64> {
        self.deadlines.range((0, i64::MIN), None).map(|((_, id), ())| id)
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns what the leases count in the quota, in bytes.
    pub fn size(&self) -> u64 {
        self.count * OVERHEAD
    }

    pub fn get(&self, id: i64) -> Option<Lease> {
        let lease = self.all.get(&id)?;
        Some(Lease { ttl: lease.ttl, renewed: lease.renewed.max(self.all_renewed) })
    }

    /// Grants or renews a lease, and returns it with the time to live that it has got.
    pub fn set(&mut self, id: i64, ttl: i64, renewed: u64) -> Lease {
        let lease = Lease { ttl: ttl.clamp(MIN_TTL, MAX_TTL), renewed };
        self.remove(id);
        let deadline = (lease.deadline(), id);
        self.all.insert(id, lease);
        self.deadlines.insert(deadline, ());
        self.next = Some(self.next.map_or(deadline, |next| next.min(deadline)));
        self.count += 1;
        lease
    }

    pub fn remove(&mut self, id: i64) {
        let Some(lease) = self.all.get(&id) else { return };
        let deadline = (lease.deadline(), id);
        self.all.remove(id);
        self.deadlines.remove(deadline);
        self.count -= 1;
        if self.next == Some(deadline) {
            self.find_next(deadline);
        }
    }

    /// Returns the id of the lease with the next deadline.
    pub fn next_id(&self) -> Option<i64> {
        self.next.map(|(_, id)| id)
    }

    /// Returns a time before which no lease ends.
    pub fn next_deadline(&self) -> u64 {
        self.next.map_or(u64::MAX, |(deadline, _)| deadline)
    }

    /// Checks the lease with the next deadline, and returns its id if it has ended. If `all_renewed` has extended it,
    /// it gets its later place in `deadlines`.
    pub fn check_next(&mut self, now: u64) -> Option<i64> {
        let id = self.next_id()?;
        let lease = self.get(id)?;
        if lease.deadline() <= now {
            return Some(id);
        }
        self.set(id, lease.ttl, lease.renewed);
        None
    }
}
