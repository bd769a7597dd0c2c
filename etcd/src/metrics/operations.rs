//! Counts what is done with the keys. The counts are those of the process, which has one member.

use super::Counter;
use super::page::Page;

static PUTS: Counter = Counter::new();
static DELETES: Counter = Counter::new();
static RANGES: Counter = Counter::new();
static TRANSACTIONS: Counter = Counter::new();

/// The operations of one transaction. As at etcd, a comparison is a range.
#[derive(Clone, Copy, Debug, Default)]
pub struct Operations {
    pub puts: u64,
    pub deletes: u64,
    pub ranges: u64,
}

impl Operations {
    pub fn count(self) {
        let Operations { puts, deletes, ranges } = self;
        let transactions = (puts + deletes + ranges > 1).into();
        let all =
            [(&PUTS, puts), (&DELETES, deletes), (&RANGES, ranges), (&TRANSACTIONS, transactions)];
        for (counter, more) in all.into_iter().filter(|(_, more)| *more > 0) {
            counter.add(more);
        }
    }
}

#[rustfmt::skip]
pub(super) fn write(page: &mut Page) {
    page.counter("etcd_mvcc_put_total", "Puts that this member has applied", PUTS.get());
    page.counter("etcd_mvcc_delete_total", "Deletions of a key or a range that this member has applied", DELETES.get());
    page.counter("etcd_mvcc_range_total", "Reads and comparisons that this member has run", RANGES.get());
    page.counter("etcd_mvcc_txn_total", "Transactions with several of these", TRANSACTIONS.get());
}
