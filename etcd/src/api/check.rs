//! Refuses malformed requests, whatever the store contains.
//!
//! A request with several faults gets the error of the first check that fails, so the checks are in etcd's order.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::status::*;
use super::{
    BY_KEY, BY_VALUE, Compare, DESCEND, DeleteRangeRequest, Op, RequestOp, TxnRequest, UNSORTED,
    WatchRequest,
};

/// The most comparisons and operations in a transaction, with those of nested ones.
pub const MAX_PARTS: usize = 8192;
/// The most transactions inside one another.
pub const MAX_DEPTH: usize = 32;

/// Checks a transaction. `max_ops` limits the length of each of its three lists.
pub fn txn(txn: &TxnRequest, max_ops: usize) -> Result<()> {
    require(check_parts(txn, max_ops, 1)? <= MAX_PARTS, TOO_MANY_OPS)?;
    check_writes(&txn.success)?;
    check_writes(&txn.failure)?;
    Ok(())
}

pub fn watch(request: &WatchRequest) -> Result<()> {
    one_case([
        request.create_request.is_some(),
        request.cancel_request.is_some(),
        request.progress_request.is_some(),
    ])
}

/// Refuses a `oneof` of which several fields are set, because all but one would be dropped.
fn one_case(is_set: impl IntoIterator<Item = bool>) -> Result<()> {
    require(is_set.into_iter().filter(|is_set| *is_set).count() <= 1, SEVERAL_CASES)
}

/// Checks each comparison and operation, and returns their number, with those of nested transactions.
fn check_parts(txn: &TxnRequest, max_ops: usize, depth: usize) -> Result<usize> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    require(longest <= max_ops && depth <= MAX_DEPTH, TOO_MANY_OPS)?;
    require(txn.compare.iter().all(|compare| !compare.key.is_empty()), EMPTY_KEY)?;
    let mut count = txn.compare.len() + txn.success.len() + txn.failure.len();
    for Compare { version, create_revision, mod_revision, lease, value, .. } in &txn.compare {
        one_case([
            *version != 0,
            *create_revision != 0,
            *mod_revision != 0,
            *lease != 0,
            !value.is_empty(),
        ])?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        one_case([
            op.request_range.is_some(),
            op.request_put.is_some(),
            op.request_delete_range.is_some(),
            op.request_txn.is_some(),
        ])?;
        // This is the error that etcd has for an empty operation.
        match op.op().ok_or(KEY_NOT_FOUND)? {
            Op::Range(range) => {
                require(!range.key.is_empty(), EMPTY_KEY)?;
                require((UNSORTED..=DESCEND).contains(&range.sort_order), INVALID_SORT)?;
                require((BY_KEY..=BY_VALUE).contains(&range.sort_target), INVALID_SORT)?;
            }
            Op::Put(put) => {
                require(!put.key.is_empty(), EMPTY_KEY)?;
                require(!put.ignore_value || put.value.is_empty(), VALUE_PROVIDED)?;
                require(!put.ignore_lease || put.lease == 0, LEASE_PROVIDED)?;
            }
            Op::Delete(delete) => require(!delete.key.is_empty(), EMPTY_KEY)?,
            // As at etcd, a nested transaction gets what its parent leaves of the limit.
            Op::Txn(nested) => count += check_parts(nested, max_ops - longest, depth + 1)?,
        }
    }
    Ok(count)
}

/// The keys that a branch may put, and the ranges that it may delete.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletions: Vec<&'a DeleteRangeRequest>,
}

impl<'a> Writes<'a> {
    fn add_put(&mut self, key: &'a Bytes) -> Result<()> {
        let is_new = self.puts.insert(key);
        let is_deleted = self.deletions.iter().any(|deletion| deletes(deletion, key));
        require(is_new && !is_deleted, DUPLICATE_KEY)
    }
}

/// Like etcd's check, this takes a `range_end` of a zero byte literally, and so overlooks ranges without an end.
fn deletes(deletion: &DeleteRangeRequest, key: &Bytes) -> bool {
    if deletion.range_end.is_empty() {
        deletion.key == key
    } else {
        (&deletion.key..&deletion.range_end).contains(&key)
    }
}

/// Fails if a branch may put a key twice, or both put and delete it. Returns its writes.
fn check_writes(branch: &[RequestOp]) -> Result<Writes<'_>> {
    let ops = || branch.iter().filter_map(RequestOp::op);
    let mut writes = Writes::default();
    for op in ops() {
        if let Op::Delete(deletion) = op {
            writes.deletions.push(deletion);
        }
    }
    for op in ops() {
        let Op::Txn(nested) = op else { continue };
        let success = check_writes(&nested.success)?;
        let failure = check_writes(&nested.failure)?;
        // Only one of the two branches runs, so they may put the same key.
        for key in success.puts.union(&failure.puts) {
            writes.add_put(key)?;
        }
        writes.deletions.extend(success.deletions);
        writes.deletions.extend(failure.deletions);
    }
    for op in ops() {
        if let Op::Put(put) = op {
            writes.add_put(&put.key)?;
        }
    }
    Ok(writes)
}

/// Counts the parts of a transaction before it is decoded, because two bytes of it can take 400 in memory.
pub fn encoded_txn(bytes: &[u8]) -> Result<usize> {
    let mut parts = 0;
    count_encoded_parts(bytes, 0, &mut parts);
    require(parts <= MAX_PARTS, TOO_MANY_OPS)?;
    Ok(parts)
}

/// Adds the parts of one message to `parts`. Transactions and operations contain each other, so a message at an even
/// level is a transaction, and one at an odd level an operation. Returns `None` for malformed bytes, which the decoder
/// then reports.
fn count_encoded_parts(mut bytes: &[u8], level: usize, parts: &mut usize) -> Option<()> {
    // The numbers of the fields that lead to a nested transaction.
    const SUCCESS: u32 = 2;
    const FAILURE: u32 = 3;
    const REQUEST_TXN: u32 = 4;

    let is_txn = level.is_multiple_of(2);
    while !bytes.is_empty() && *parts <= MAX_PARTS {
        let (tag, wire_type) = decode_key(&mut bytes).ok()?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, tag, &mut bytes, DecodeContext::default()).ok()?;
            continue;
        }
        let length = decode_varint(&mut bytes).ok()?.try_into().ok()?;
        let field = bytes.split_off(..length)?;
        if level >= 2 * MAX_DEPTH {
            // This ends the recursion, and refuses the request.
            *parts += MAX_PARTS;
        } else if is_txn {
            *parts += 1;
        }
        let may_nest = if is_txn { tag == SUCCESS || tag == FAILURE } else { tag == REQUEST_TXN };
        if may_nest {
            count_encoded_parts(field, level + 1, parts)?;
        }
    }
    Some(())
}
