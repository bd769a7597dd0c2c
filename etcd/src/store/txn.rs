//! Transactions. Each read and write of keys is one.
//!
//! A transaction is planned, then executed, then answered. The answer needs only its [`Trace`] and the history, so a
//! member can work out a large one later from a view, and neither the log's thread nor the network has to bear it.

use std::cmp::Ordering;

use super::keys::{Keys, Point, Span};
use super::{Store, Trace};
use crate::api::*;

/// What an answer may still cost.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    pub bytes: usize,
    /// The number of keys to look at.
    keys: usize,
}

impl Room {
    /// Fits a reply of the state machine, and takes less than a millisecond.
    pub const SMALL: Room = Room { bytes: 16 << 10, keys: 2000 };

    /// For the comparisons of a write, during which the member does nothing else.
    const WRITE: Room = Room { bytes: 0, keys: 1_000_000 };

    pub fn of(bytes: usize) -> Self {
        Room { bytes, keys: 50_000_000 }
    }

    /// What a key counts in a response beyond its own bytes and those of its value. That is less than it counts in the quota.
    pub const OVERHEAD: usize = 128;

    /// The room that a response needs for this version.
    pub fn cost(version: &KeyValue) -> usize {
        version.key.len() + version.value.len() + Room::OVERHEAD
    }

    fn spend(&mut self, bytes: usize, keys: usize) -> Result<()> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(RESPONSE_TOO_LARGE)?;
        self.keys = self.keys.checked_sub(keys).ok_or(TOO_MANY_KEYS)?;
        Ok(())
    }

    fn add(&mut self, version: SharedKv) -> Result<SharedKv> {
        self.spend(version.key.len() + version.value_len() + Room::OVERHEAD, 0)?;
        Ok(version)
    }
}

impl Store {
    /// Answers a transaction that writes nothing.
    pub fn read(&self, txn: &TxnRequest, room: &mut Room) -> Result<TxnResponse> {
        self.answer(txn, &self.plan(txn, room)?.0, room)
    }

    /// Chooses the branches, and returns their operations. Nothing can fail after this.
    fn plan<'a>(&self, txn: &'a TxnRequest, room: &mut Room) -> Result<(Trace, Vec<Op<'a>>)> {
        let Keys { end: point, revision, compacted, .. } = self.keys;
        let (mut trace, mut ops) = (Trace { point, revision, compacted, ..default() }, Vec::new());
        self.choose(txn, &mut trace.branches, &mut ops, room)?;
        for op in &ops {
            let Op::Put(put) = op else { continue };
            require(
                !(put.ignore_value || put.ignore_lease) || self.keys.get(&put.key).is_some(),
                KEY_NOT_FOUND,
            )?;
            self.check_lease(put.lease)?;
        }
        ops.iter().try_for_each(|op| {
            if let Op::Range(it) = op { self.keys.check(it.revision) } else { Ok(()) }
        })?;
        Ok((trace, ops))
    }

    pub(super) fn check_lease(&self, id: i64) -> Result<()> {
        require(id == 0 || self.leases.get(id).is_some(), LEASE_NOT_FOUND)
    }

    /// Comparisons of nested transactions also see the state before the outermost one.
    fn choose<'a>(
        &self,
        txn: &'a TxnRequest,
        branches: &mut Vec<bool>,
        ops: &mut Vec<Op<'a>>,
        room: &mut Room,
    ) -> Result<()> {
        let holds = txn
            .compare
            .iter()
            .try_fold(true, |all, it| Ok::<_, Status>(all && self.holds(it, room)?))?;
        branches.push(holds);
        for op in branch(txn, holds) {
            match op {
                Op::Txn(nested) => self.choose(nested, branches, ops, room)?,
                _ => ops.push(op),
            }
        }
        Ok(())
    }

    fn holds(&self, compare: &Compare, room: &mut Room) -> Result<bool> {
        let holds_for = |it: &KeyValue| {
            let order = match compare.target {
                0 => it.version.cmp(&compare.version),
                1 => it.create_revision.cmp(&compare.create_revision),
                2 => it.mod_revision.cmp(&compare.mod_revision),
                3 => it.value.cmp(&compare.value),
                4 => it.lease.cmp(&compare.lease),
                _ => Ordering::Equal,
            };
            let results = [order.is_eq(), order.is_gt(), order.is_lt(), order.is_ne()];
            *results.get(compare.result as usize).unwrap_or(&true)
        };
        // A missing key has zeros, but no value.
        let mut holds = compare.target != 3 && holds_for(&KeyValue::default());
        for version in self.keys.range(Span::new(&compare.key, &compare.range_end), self.keys.end) {
            room.spend(0, 1)?;
            holds = holds_for(version);
            if !holds {
                break;
            }
        }
        Ok(holds)
    }

    pub(super) fn execute(&mut self, txn: &TxnRequest) -> Result<Trace> {
        let (mut trace, ops) = self.plan(txn, &mut { Room::WRITE })?;
        let revision = trace.revision + 1;
        for op in ops {
            match op {
                Op::Put(put) => self.put(put, revision),
                Op::Delete(it) => {
                    let span = Span::new(&it.key, &it.range_end);
                    let keys: Vec<_> =
                        self.keys.range(span, self.keys.end).map(|it| it.key.clone()).collect();
                    trace.deleted.push(keys.len() as u64);
                    self.delete(keys, revision);
                }
                Op::Range(_) | Op::Txn(_) => {}
            }
        }
        Ok(trace)
    }

    fn put(&mut self, put: &PutRequest, mod_revision: i64) {
        let new = || KeyValue { key: put.key.clone(), create_revision: mod_revision, ..default() };
        let old = self.keys.get(&put.key).cloned().unwrap_or_else(new);
        let value = if put.ignore_value { old.value } else { put.value.clone() };
        let lease = if put.ignore_lease { old.lease } else { put.lease };
        self.change(KeyValue {
            mod_revision,
            version: old.version.saturating_add(1),
            value,
            lease,
            ..old
        });
    }

    /// Answers an executed transaction, from this state or any later one that has its history.
    pub fn answer(&self, txn: &TxnRequest, trace: &Trace, room: &mut Room) -> Result<TxnResponse> {
        require(self.keys.kept <= trace.compacted, RESPONSE_LOST)?;
        let (branches, deleted) = (trace.branches.iter(), trace.deleted.iter());
        let mut answer =
            Answer { keys: &self.keys, trace, branches, deleted, point: trace.point, room };
        answer.txn(txn).map(|response| TxnResponse { header: answer.header(), ..response })
    }
}

fn branch(txn: &TxnRequest, holds: bool) -> impl Iterator<Item = Op<'_>> {
    if holds { &txn.success } else { &txn.failure }.iter().filter_map(RequestOp::op)
}

/// Follows a trace through the history.
struct Answer<'a> {
    keys: &'a Keys,
    trace: &'a Trace,
    branches: std::slice::Iter<'a, bool>,
    deleted: std::slice::Iter<'a, u64>,
    point: Point,
    room: &'a mut Room,
}

impl Answer<'_> {
    fn header(&self) -> Header {
        let revision = self.trace.revision + i64::from(self.point > self.trace.point);
        Some(ResponseHeader { revision, ..default() })
    }

    fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let (succeeded, mut responses) = (*self.branches.next().ok_or(RESPONSE_LOST)?, Vec::new());
        for op in branch(txn, succeeded) {
            self.room.spend(64, 0)?;
            let mut response = ResponseOp::default();
            match op {
                Op::Range(it) => response.response_range = Some(self.range(it)?),
                Op::Txn(it) => response.response_txn = Some(self.txn(it)?),
                Op::Put(it) => {
                    let prev_kv = self.pass(1, it.prev_kv)?.pop();
                    response.response_put = Some(PutResponse { header: self.header(), prev_kv });
                }
                Op::Delete(it) => {
                    let count = *self.deleted.next().ok_or(RESPONSE_LOST)?;
                    let (prev_kvs, header) = (self.pass(count, it.prev_kv)?, self.header());
                    response.response_delete_range =
                        Some(DeleteRangeResponse { header, deleted: count as i64, prev_kvs });
                }
            }
            responses.push(response);
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }

    /// Goes past this many changes, and returns what they have replaced if that is wanted.
    fn pass(&mut self, count: u64, is_wanted: bool) -> Result<Vec<SharedKv>> {
        let changes = is_wanted.then(|| self.keys.changes(self.point).take(count as usize));
        self.point += count;
        let replaced = changes
            .into_iter()
            .flatten()
            .filter_map(|(point, it)| self.keys.get_at(&it.key, point));
        replaced.map(|it| self.room.add(SharedKv::new(it))).collect()
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse> {
        let point =
            if request.revision > 0 { self.keys.point_after(request.revision) } else { self.point };
        let limit = usize::try_from(request.limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
        let modified = (request.min_mod_revision, request.max_mod_revision);
        let created = (request.min_create_revision, request.max_create_revision);
        let within = |it: i64, (min, max): (i64, i64)| it >= min && (max == 0 || it <= max);
        // Without an order or a filter, etcd cuts before it sorts.
        let is_cut = (request.sort_order, modified, created) == (0, (0, 0), (0, 0))
            || (request.sort_target == 0 && request.sort_order != DESCEND);
        let (mut found, mut count) = (Vec::new(), 0);
        for it in self.keys.scan(Span::new(&request.key, &request.range_end), point) {
            self.room.spend(0, 1)?;
            let Some(it) = it else { continue };
            count += 1;
            let is_wanted = !(request.count_only || is_cut && found.len() > limit);
            if is_wanted && within(it.mod_revision, modified) && within(it.create_revision, created)
            {
                found.push(it);
            }
        }
        found.sort_by(|a, b| {
            let order = match request.sort_target {
                1 => a.version.cmp(&b.version),
                2 => a.create_revision.cmp(&b.create_revision),
                3 => a.mod_revision.cmp(&b.mod_revision),
                4 => a.value.cmp(&b.value),
                _ => a.key.cmp(&b.key),
            };
            if request.sort_order == DESCEND { order.reverse() } else { order }
        });
        let share = if request.keys_only { SharedKv::without_value } else { SharedKv::new };
        let kvs =
            found.iter().take(limit).map(|it| self.room.add(share(it))).collect::<Result<_>>()?;
        Ok(RangeResponse { header: self.header(), kvs, more: found.len() > limit, count })
    }
}
