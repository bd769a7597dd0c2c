//! Builds the response of a transaction from its [`Trace`] and the history.
//!
//! Any later view of the store gives the same response, until that history is swept. So a large response is built by the
//! member that has the client, and neither the thread that applies commands nor the network between members bears it.

use std::cmp::Ordering;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;

use super::budget::Budget;
use super::keys::{Entry, Found, Keys, Point};
use super::span::Span;
use super::{Store, Trace};
use crate::api::*;

/// What the response of one operation counts beyond its keys, in bytes.
const OP_OVERHEAD: usize = 64;
/// Once a response has read values of this many bytes, it leaves the others on disk, and holds a view for them.
const MAX_READ_BYTES: usize = 1 << 20;

#[derive(Debug)]
struct UnreadValue(Arc<Keys>, Entry);

impl Unread for UnreadValue {
    fn length(&self) -> usize {
        self.1.value_len()
    }

    fn read(&self) -> Bytes {
        self.0.version(self.1).value.clone()
    }
}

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
            read_bytes: 0,
            view: None,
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
    read_bytes: usize,
    /// The clone of `keys` that the unread values share.
    view: Option<Arc<Keys>>,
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
            for (_, change) in self.keys.changes(self.point).take(count as usize) {
                if let Some(previous) = change.previous() {
                    replaced.push(self.spend_on(change.key().clone(), previous, true)?);
                }
            }
        }
        self.point += count;
        Ok(replaced)
    }

    /// Returns a version for the response, and counts it in the budget.
    fn spend_on(&mut self, key: Bytes, entry: Entry, wants_value: bool) -> Result<SharedKv> {
        let value_length = if wants_value { entry.value_len() } else { 0 };
        self.budget.spend_bytes(Budget::size_of(&key, value_length))?;
        if value_length == 0 {
            return Ok(entry.with_key(key).into());
        }
        if self.read_bytes < MAX_READ_BYTES {
            self.read_bytes += value_length;
            return Ok(self.keys.version(entry));
        }
        let view = Arc::clone(self.view.get_or_insert_with(|| Arc::new(self.keys.clone())));
        Ok(SharedKv::with_unread(entry.with_key(key), UnreadValue(view, entry)))
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse> {
        let keys = self.keys;
        let point =
            if request.revision > 0 { keys.point_after(request.revision) } else { self.point };
        let mut selection = Selection::new(request);
        // The count is that of all keys in the range, whatever the limit and the filters are.
        let mut count = 0;
        for found in keys.scan(Span::new(&request.key, &request.range_end), point) {
            self.budget.spend_keys(1)?;
            let Some(found) = found else { continue };
            count += 1;
            selection.offer(found, keys, self.budget)?;
            // This only ends a scan early whose response would be too large.
            if selection.least_bytes() > self.budget.bytes {
                return Err(RESPONSE_TOO_LARGE);
            }
        }
        let more = selection.offered > selection.limit;
        let mut kvs = Vec::new();
        for Candidate { version, entry } in selection.finish() {
            kvs.push(self.spend_on(version.key, entry, !request.keys_only)?);
        }
        Ok(RangeResponse { header: self.header(), kvs, more, count })
    }
}

/// A key that may be in the response of a range.
struct Candidate {
    /// It has its value only if the range is sorted by values.
    version: KeyValue,
    entry: Entry,
}

/// Selects the keys for the response of a range. It keeps at most twice as many as its limit, and a few.
struct Selection<'a> {
    request: &'a RangeRequest,
    limit: usize,
    is_cut_first: bool,
    candidates: Vec<Candidate>,
    /// The number of keys that have been candidates.
    offered: usize,
}

impl<'a> Selection<'a> {
    fn new(request: &'a RangeRequest) -> Self {
        let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
        let is_cut_first = is_cut_before_sorting(request);
        Selection { request, limit, is_cut_first, candidates: Vec::new(), offered: 0 }
    }

    fn offer(
        &mut self,
        Found { key, entry }: Found,
        keys: &Keys,
        budget: &mut Budget,
    ) -> Result<()> {
        // One key beyond the limit tells that there are more.
        let has_enough = self.is_cut_first && self.offered > self.limit;
        if has_enough || self.request.count_only || !passes_filters(self.request, entry) {
            return Ok(());
        }
        let version = match self.request.sort_target {
            BY_VALUE => {
                budget.spend_on_reading(entry.value_len())?;
                keys.version(entry).to_kv()
            }
            _ => entry.with_key(key),
        };
        self.candidates.push(Candidate { version, entry });
        self.offered += 1;
        if self.candidates.len() / 2 > self.limit.max(16) {
            self.sort_and_cut();
        }
        Ok(())
    }

    fn least_bytes(&self) -> usize {
        self.offered.min(self.limit).saturating_mul(Budget::KEY_OVERHEAD)
    }

    fn sort_and_cut(&mut self) {
        self.candidates.sort_by(|a, b| sort_order(self.request, &a.version, &b.version));
        self.candidates.truncate(self.limit);
    }

    fn finish(mut self) -> Vec<Candidate> {
        self.sort_and_cut();
        self.candidates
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

fn passes_filters(request: &RangeRequest, version: Entry) -> bool {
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
