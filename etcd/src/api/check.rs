//! Refuses requests by their form, whatever the store has. The order of the checks decides the error, and is etcd's.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::status::*;
use super::{DeleteRangeRequest, Op, RequestOp, TxnRequest, WatchRequest};

/// The most comparisons and operations in a transaction, with those of nested ones.
pub const MOST_PARTS: usize = 8192;
/// The most transactions inside one another.
pub const DEEPEST: usize = 32;

/// `most` limits each list. A nested transaction has what its parent leaves.
pub fn txn(txn: &TxnRequest, most: usize) -> Result<()> {
    require(parts(txn, most, 1)? <= MOST_PARTS, TOO_MANY_OPS)?;
    writes(&txn.success).and(writes(&txn.failure)).map(drop)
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

fn parts(txn: &TxnRequest, most: usize, depth: usize) -> Result<usize> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    require(longest <= most && depth <= DEEPEST, TOO_MANY_OPS)?;
    require(txn.compare.iter().all(|it| !it.key.is_empty()), EMPTY_KEY)?;
    let mut count = txn.compare.len() + txn.success.len() + txn.failure.len();
    for compare in &txn.compare {
        let numbers =
            [compare.version, compare.create_revision, compare.mod_revision, compare.lease];
        one_case(numbers.map(|number| number != 0).into_iter().chain([!compare.value.is_empty()]))?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        one_case([
            op.request_range.is_some(),
            op.request_put.is_some(),
            op.request_delete_range.is_some(),
            op.request_txn.is_some(),
        ])?;
        match op.op().ok_or(KEY_NOT_FOUND)? {
            Op::Range(it) => {
                require(!it.key.is_empty(), EMPTY_KEY)?;
                require(matches!((it.sort_order, it.sort_target), (0..3, 0..5)), INVALID_SORT)?;
            }
            Op::Put(it) => {
                require(!it.key.is_empty(), EMPTY_KEY)?;
                require(!it.ignore_value || it.value.is_empty(), VALUE_PROVIDED)?;
                require(!it.ignore_lease || it.lease == 0, LEASE_PROVIDED)?;
            }
            Op::Delete(it) => require(!it.key.is_empty(), EMPTY_KEY)?,
            Op::Txn(it) => count += parts(it, most - longest, depth + 1)?,
        }
    }
    Ok(count)
}

/// The keys that a branch may put, and the ranges that it may delete.
#[derive(Default)]
struct Writes<'a>(BTreeSet<&'a Bytes>, Vec<&'a DeleteRangeRequest>);

impl<'a> Writes<'a> {
    fn put(&mut self, key: &'a Bytes) -> Result<()> {
        // Like etcd, this overlooks ranges without an end.
        let deletes = |it: &&DeleteRangeRequest| match it.range_end.is_empty() {
            true => it.key == key,
            false => (&it.key..&it.range_end).contains(&key),
        };
        require(self.0.insert(key) && !self.1.iter().any(deletes), DUPLICATE_KEY)
    }
}

fn writes(branch: &[RequestOp]) -> Result<Writes<'_>> {
    let ops = || branch.iter().filter_map(RequestOp::op);
    let mut all = Writes::default();
    all.1.extend(ops().filter_map(|op| if let Op::Delete(it) = op { Some(it) } else { None }));
    for op in ops() {
        let Op::Txn(nested) = op else { continue };
        let (success, failure) = (writes(&nested.success)?, writes(&nested.failure)?);
        success.0.union(&failure.0).try_for_each(|key| all.put(key))?;
        all.1.extend(success.1.into_iter().chain(failure.1));
    }
    ops().try_for_each(|op| if let Op::Put(it) = op { all.put(&it.key) } else { Ok(()) })?;
    Ok(all)
}

/// Counts the parts of a transaction before it is decoded, because two bytes of it can take 400 in memory.
pub fn encoded_txn(bytes: &[u8]) -> Result<usize> {
    use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
    /// Even levels are transactions, and odd ones are operations. The decoder reports what is malformed.
    fn count(mut bytes: &[u8], level: usize, parts: &mut usize) -> Option<()> {
        while !bytes.is_empty() && *parts <= MOST_PARTS {
            let (tag, kind) = decode_key(&mut bytes).ok()?;
            if kind != WireType::LengthDelimited {
                skip_field(kind, tag, &mut bytes, DecodeContext::default()).ok()?;
                continue;
            }
            let length = decode_varint(&mut bytes).ok()?.try_into().ok()?;
            let field = bytes.split_off(..length)?;
            *parts += if level >= 2 * DEEPEST { MOST_PARTS } else { 1 - level % 2 };
            if matches!((level % 2, tag), (0, 2 | 3) | (1, 4)) {
                count(field, level + 1, parts)?;
            }
        }
        Some(())
    }
    let mut parts = 0;
    count(bytes, 0, &mut parts);
    require(parts <= MOST_PARTS, TOO_MANY_OPS).map(|()| parts)
}
