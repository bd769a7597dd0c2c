//! Builds the response of a transaction from its [`Trace`] and the history.
//!
//! Any later view of the store gives the same response, until that history is swept. So a large response is built by the
//! member that has the client, and neither the thread that applies commands nor the network between members bears it.

use std::cmp::Ordering;
use std::slice;
use std::sync::Arc;

use super::budget::Budget;
use super::keys::{Keys, Point};
use super::span::Span;
use super::{Store, Trace};
use crate::api::*;

/// What the response of one operation counts beyond its keys, in bytes.
const OP_OVERHEAD: usize = 64;

impl Store {
    /// Builds the response of a transaction that has left this trace.
    pub fn answer(
        &self,
        txn: &TxnRequest,
        trace: &Trace,
        budget: &mut Budget,
    ) -> Result<TxnResponse> {
        require(self.keys.kept <= trace.compacted, RESPONSE_LOST)?;
        let mut replay = Replay {
            keys: &self.keys,
            trace,
            branches: trace.branches.iter(),
            deleted: trace.deleted.iter(),
            point: trace.point,
            budget,
        };
        let response = replay.txn(txn)?;
        Ok(TxnResponse { header: replay.header(), ..response })
    }
}

/// Walks through the operations of a transaction, and through the changes that they have made.
struct Replay<'a> {
    keys: &'a Keys,
    trace: &'a Trace,
    /// The rest of the trace's lists.
    branches: slice::Iter<'a, bool>,
    deleted: slice::Iter<'a, u64>,
    /// The state that the next operation has seen.
    point: Point,
    budget: &'a mut Budget,
}

impl Replay<'_> {
    /// The revision rises with the transaction's first change.
    fn header(&self) -> Header {
        let revision = self.trace.revision + i64::from(self.point > self.trace.point);
        Some(ResponseHeader { revision, ..default() })
    }

    fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let succeeded = *self.branches.next().ok_or(RESPONSE_LOST)?;
        let mut responses = Vec::new();
        for op in txn.branch(succeeded) {
            self.budget.spend_bytes(OP_OVERHEAD)?;
            let mut response = ResponseOp::default();
            match op {
                Op::Range(range) => response.response_range = Some(self.range(range)?),
                Op::Txn(nested) => response.response_txn = Some(self.txn(nested)?),
                Op::Put(put) => {
                    let prev_kv = self.pass_changes(1, put.prev_kv)?.pop();
                    response.response_put = Some(PutResponse { header: self.header(), prev_kv });
                }
                Op::Delete(delete) => {
                    let count = *self.deleted.next().ok_or(RESPONSE_LOST)?;
                    let prev_kvs = self.pass_changes(count, delete.prev_kv)?;
                    response.response_delete_range = Some(DeleteRangeResponse {
                        header: self.header(),
                        deleted: count as i64,
                        prev_kvs,
                    });
                }
            }
            responses.push(response);
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }

    /// Moves past this many changes. Returns the versions that they have replaced, if the client wants them.
    fn pass_changes(&mut self, count: u64, wants_previous: bool) -> Result<Vec<SharedKv>> {
        let mut replaced = Vec::new();
        if wants_previous {
            let keys = self.keys;
            for (point, change) in keys.changes(self.point).take(count as usize) {
                if let Some(version) = keys.get_at(change.key(), point) {
                    replaced.push(self.spend_on(SharedKv::new(version))?);
                }
            }
        }
        self.point += count;
        Ok(replaced)
    }

    fn spend_on(&mut self, version: SharedKv) -> Result<SharedKv> {
        self.budget.spend_bytes(version.key.len() + version.value_len() + Budget::KEY_OVERHEAD)?;
        Ok(version)
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse> {
        let keys = self.keys;
        let point =
            if request.revision > 0 { keys.point_after(request.revision) } else { self.point };
        let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
        let is_cut_first = is_cut_before_sorting(request);
        let mut found: Vec<&Arc<KeyValue>> = Vec::new();
        // The count is that of all keys in the range, whatever the limit and the filters are.
        let mut count = 0;
        for version in keys.scan(Span::new(&request.key, &request.range_end), point) {
            self.budget.spend_keys(1)?;
            let Some(version) = version else { continue };
            count += 1;
            // One key beyond the limit tells that there are more.
            let has_enough = request.count_only || (is_cut_first && found.len() > limit);
            if !has_enough && passes_filters(request, version) {
                found.push(version);
            }
        }
        found.sort_by(|a, b| sort_order(request, a, b));
        let share = if request.keys_only { SharedKv::without_value } else { SharedKv::new };
        let mut kvs = Vec::new();
        for version in found.iter().take(limit) {
            kvs.push(self.spend_on(share(version))?);
        }
        Ok(RangeResponse { header: self.header(), kvs, more: found.len() > limit, count })
    }
}

/// Returns true if only the first keys of the range can be in the response. Without an order or a filter, etcd applies
/// the limit before it sorts by the target.
fn is_cut_before_sorting(request: &RangeRequest) -> bool {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    let is_by_key = request.sort_target == BY_KEY && request.sort_order != DESCEND;
    is_by_key || (request.sort_order == UNSORTED && filters == [0; 4])
}

fn passes_filters(request: &RangeRequest, version: &KeyValue) -> bool {
    let is_within =
        |revision: i64, min: i64, max: i64| revision >= min && (max == 0 || revision <= max);
    is_within(version.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && is_within(
            version.create_revision,
            request.min_create_revision,
            request.max_create_revision,
        )
}

fn sort_order(request: &RangeRequest, a: &KeyValue, b: &KeyValue) -> Ordering {
    let order = match request.sort_target {
        BY_VERSION => a.version.cmp(&b.version),
        BY_CREATION => a.create_revision.cmp(&b.create_revision),
        BY_MODIFICATION => a.mod_revision.cmp(&b.mod_revision),
        BY_VALUE => a.value.cmp(&b.value),
        _ => a.key.cmp(&b.key),
    };
    if request.sort_order == DESCEND { order.reverse() } else { order }
}
