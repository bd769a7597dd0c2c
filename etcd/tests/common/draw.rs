//! Random requests about a few keys and leases, with all options, and now and then a wrong one.

use bytes::Bytes;
use fastrand::Rng;
use synod_etcd::api::*;
use synod_etcd::store::Command;

use super::bytes;

pub struct Draw {
    pub random: Rng,
    /// The store's revision, as far as it is known.
    pub revision: i64,
}

impl Draw {
    pub fn new(seed: u64) -> Self {
        Draw { random: Rng::with_seed(seed), revision: 1 }
    }

    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(..count) == 0
    }

    fn sometimes<T: Default>(&mut self, one_in: u32, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(one_in) { draw(self) } else { T::default() }
    }

    pub fn key(&mut self) -> Bytes {
        let key = self.random.choice(["a", "a\0", "ab", "b", "c", "d", "e", "\u{ff}"]).unwrap();
        bytes(if self.one_in(300) { "" } else { key })
    }

    fn end(&mut self) -> Bytes {
        self.sometimes(2, |it| if it.one_in(3) { bytes("\0") } else { it.key() })
    }

    fn value(&mut self) -> Bytes {
        "v".repeat(if self.one_in(40) { 9000 } else { self.random.usize(..4) }).into()
    }

    pub fn lease(&mut self) -> i64 {
        self.random.choice([1, 2, -3]).unwrap()
    }

    pub fn past(&mut self) -> i64 {
        (self.revision + self.random.i64(-12..=1)).max(0)
    }

    pub fn range(&mut self) -> RangeRequest {
        RangeRequest {
            key: self.key(),
            range_end: self.end(),
            limit: self.sometimes(3, |it| it.random.i64(-1..4)),
            revision: if self.one_in(100) { -1 } else { self.sometimes(4, Draw::past) },
            sort_order: self.sometimes(3, |it| it.random.i32(0..3)),
            sort_target: self.sometimes(3, |it| it.random.i32(0..5)),
            serializable: self.one_in(5),
            keys_only: self.one_in(5),
            count_only: self.one_in(10),
            min_mod_revision: self.sometimes(12, Draw::past),
            max_mod_revision: self.sometimes(12, Draw::past),
            min_create_revision: self.sometimes(12, Draw::past),
            max_create_revision: self.sometimes(12, Draw::past),
        }
    }

    pub fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.one_in(12), self.one_in(12));
        PutRequest {
            key: self.key(),
            value: self.sometimes(if ignore_value { 10 } else { 1 }, Draw::value),
            lease: self.sometimes(if ignore_lease { 10 } else { 5 }, Draw::lease),
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    pub fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest {
            key: self.key(),
            range_end: self.sometimes(2, Draw::end),
            prev_kv: self.one_in(2),
        }
    }

    fn compare(&mut self) -> Compare {
        let (result, target) = (self.random.i32(0..4), self.random.i32(0..5));
        let mut it =
            Compare { result, target, key: self.key(), range_end: self.end(), ..default() };
        match target {
            0 => it.version = self.random.i64(0..3),
            1 => it.create_revision = self.sometimes(2, Draw::past),
            2 => it.mod_revision = self.past(),
            3 => it.value = self.value(),
            _ => it.lease = self.sometimes(2, Draw::lease),
        }
        it
    }

    fn branch(&mut self, depth: u32) -> Vec<RequestOp> {
        let op = |it: &mut Self| match it.random.u32(..if depth == 0 { 6 } else { 7 }) {
            0..2 => it.range().into(),
            2..5 => it.put().into(),
            5 => it.delete().into(),
            _ => it.txn(depth - 1).into(),
        };
        (0..self.random.u32(..4)).map(|_| op(self)).collect()
    }

    pub fn txn(&mut self, depth: u32) -> TxnRequest {
        let compare = (0..self.random.u32(..3)).map(|_| self.compare()).collect();
        TxnRequest { compare, success: self.branch(depth), failure: self.branch(depth) }
    }

    pub fn watch(&mut self) -> WatchCreateRequest {
        WatchCreateRequest {
            key: self.key(),
            range_end: self.end(),
            start_revision: self.sometimes(2, Draw::past),
            filters: self.sometimes(4, |it| vec![it.random.i32(0..2)]),
            prev_kv: self.one_in(2),
            watch_id: self.sometimes(4, |it| it.random.i64(6..9)),
            fragment: self.one_in(4),
            progress_notify: false,
        }
    }

    /// A command that a front would propose.
    pub fn command(&mut self) -> Command {
        let mut command = Command::default();
        match self.random.u32(..24) {
            0 => {
                command.compact = Some(CompactionRequest { revision: self.past(), physical: false })
            }
            1..4 => {
                command.grant =
                    Some(LeaseGrantRequest { ttl: self.random.i64(1..4), id: self.lease() })
            }
            4 => command.revoke = Some(LeaseId { id: self.lease() }),
            5 => command.renew = vec![self.lease()],
            6..12 => command.txn = Some(TxnRequest::of(self.put())),
            _ => command.txn = Some(self.txn(2)),
        }
        let is_refused = command.txn.as_ref().is_some_and(|it| check::txn(it, 128).is_err());
        if is_refused { self.command() } else { command }
    }
}
