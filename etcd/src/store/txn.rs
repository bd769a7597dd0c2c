//! Runs transactions. Each read and each write of keys is one.
//!
//! A transaction is planned, then executed, then [answered](super::response). Only the first two steps must happen when
//! the command is applied. They leave a [`Trace`], from which the response can be built later.

use std::cmp::Ordering;

use super::budget::Budget;
use super::keys::Found;
use super::span::Span;
use super::{SWEPT_PER_PUT, Store, Trace};
use crate::api::*;
use crate::metrics::operations::Operations;

/// The most keys that the comparisons of a write may examine. The member applies nothing else meanwhile.
const MAX_COMPARED_KEYS: usize = 1_000_000;

/// What a transaction will do, once its comparisons are decided.
struct Plan<'a> {
    trace: Trace,
    /// The operations of the chosen branches, with those of nested transactions in their places.
    ops: Vec<Op<'a>>,
    operations: Operations,
}

impl Store {
    /// Answers a transaction that writes nothing.
    pub fn read(&self, txn: &TxnRequest, budget: &mut Budget) -> Result<TxnResponse> {
        let plan = self.plan(txn, budget)?;
        self.answer(txn, &plan.trace, budget).inspect(|_| plan.operations.count())
    }

    /// Chooses the branches, and checks their operations. A transaction is atomic, so nothing may fail after this.
    fn plan<'a>(&self, txn: &'a TxnRequest, budget: &mut Budget) -> Result<Plan<'a>> {
        let trace = Trace {
            point: self.keys.end,
            revision: self.keys.revision,
            compacted: self.keys.compacted,
            ..default()
        };
        let mut plan = Plan { trace, ops: Vec::new(), operations: default() };
        self.choose_branches(txn, &mut plan, budget)?;
        // The errors of puts come before those of ranges, as at etcd.
        for op in &plan.ops {
            if let Op::Put(put) = op {
                let needs_key = put.ignore_value || put.ignore_lease;
                require(!needs_key || self.keys.get(&put.key).is_some(), KEY_NOT_FOUND)?;
                self.check_lease(put.lease)?;
            }
        }
        for op in &plan.ops {
            if let Op::Range(range) = op {
                self.keys.check_revision(range.revision)?;
            }
        }
        Ok(plan)
    }

    /// Fails unless the lease exists. Zero stands for no lease.
    pub(super) fn check_lease(&self, id: i64) -> Result<()> {
        require(id == 0 || self.leases.get(id).is_some(), LEASE_NOT_FOUND)
    }

    /// Adds the chosen branch to the plan. As at etcd, the comparisons of nested transactions see the state before the
    /// outermost one.
    fn choose_branches<'a>(
        &self,
        txn: &'a TxnRequest,
        plan: &mut Plan<'a>,
        budget: &mut Budget,
    ) -> Result<()> {
        let mut succeeds = true;
        for compare in &txn.compare {
            succeeds = succeeds && self.holds(compare, budget)?;
        }
        plan.trace.branches.push(succeeds);
        plan.operations.ranges += txn.compare.len() as u64;
        for op in txn.branch(succeeds) {
            match op {
                Op::Txn(nested) => {
                    self.choose_branches(nested, plan, budget)?;
                    continue;
                }
                Op::Put(_) => plan.operations.puts += 1,
                Op::Delete(_) => plan.operations.deletes += 1,
                Op::Range(_) => plan.operations.ranges += 1,
            }
            plan.ops.push(op);
        }
        Ok(())
    }

    /// Returns true if the comparison holds for each key of its range.
    fn holds(&self, compare: &Compare, budget: &mut Budget) -> Result<bool> {
        let span = Span::new(&compare.key, &compare.range_end);
        let mut has_keys = false;
        for Found { key, entry } in self.keys.range(span, self.keys.end) {
            budget.spend_keys(1)?;
            let version = match compare.target {
                VALUE => {
                    if self.version >= 2 {
                        budget.spend_on_reading(entry.value_len())?;
                    }
                    self.keys.version(entry).to_kv()
                }
                _ => entry.with_key(key),
            };
            if !holds_for(compare, &version) {
                return Ok(false);
            }
            has_keys = true;
        }
        // A missing key has zeros for its numbers, but no value to compare.
        Ok(has_keys || (compare.target != VALUE && holds_for(compare, &KeyValue::default())))
    }

    pub(super) fn execute(&mut self, txn: &TxnRequest) -> Result<Trace> {
        let mut budget = Budget { bytes: 0, keys: MAX_COMPARED_KEYS };
        let Plan { mut trace, ops, operations } = self.plan(txn, &mut budget)?;
        operations.count();
        let revision = trace.revision + 1;
        for op in ops {
            match op {
                Op::Put(put) => self.put(put, revision),
                Op::Delete(delete) => {
                    let span = Span::new(&delete.key, &delete.range_end);
                    trace.deleted.push(self.delete_span(span, revision));
                }
                Op::Range(_) | Op::Txn(_) => {}
            }
        }
        Ok(trace)
    }

    fn put(&mut self, put: &PutRequest, revision: i64) {
        let old = self.keys.get(&put.key);
        let mut version = match old {
            Some(old) if put.ignore_value => self.keys.version(old).to_kv(),
            Some(old) => old.with_key(put.key.clone()),
            None => KeyValue { key: put.key.clone(), create_revision: revision, ..default() },
        };
        version.mod_revision = revision;
        version.version = version.version.saturating_add(1);
        if !put.ignore_value {
            version.value = put.value.clone();
        }
        if !put.ignore_lease {
            version.lease = put.lease;
        }
        self.keys.replace(old, version);
        if self.version >= 2 {
            self.keys.sweep(SWEPT_PER_PUT);
        }
        self.make_room();
    }
}

/// As at etcd, an unknown target counts as equal, and an unknown result holds.
fn holds_for(compare: &Compare, version: &KeyValue) -> bool {
    let order = match compare.target {
        VERSION => version.version.cmp(&compare.version),
        CREATION => version.create_revision.cmp(&compare.create_revision),
        MODIFICATION => version.mod_revision.cmp(&compare.mod_revision),
        VALUE => version.value.cmp(&compare.value),
        LEASE => version.lease.cmp(&compare.lease),
        _ => Ordering::Equal,
    };
    match compare.result {
        EQUAL => order.is_eq(),
        GREATER => order.is_gt(),
        LESS => order.is_lt(),
        NOT_EQUAL => order.is_ne(),
        _ => true,
    }
}
