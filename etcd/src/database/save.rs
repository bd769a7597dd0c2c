//! Writes the store as a snapshot of etcd.

use std::sync::Arc;

use prost::Message as _;
use ring::digest::{Context, SHA256};

use super::bolt::{Bucket, Value, Writer};
use super::*;
use crate::api::{KeyValue, SnapshotResponse, default};
use crate::store::keys::Keys;
use crate::store::span::Span;
use crate::store::{Store, User};

/// A message ends with the node that takes it to this size. With the largest value, it still fits into the 4 MiB that
/// clients of gRPC take by default.
const MESSAGE_BYTES: usize = 1 << 20;

/// Where a snapshot was taken. `etcdutl snapshot restore` replaces this.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub member_id: u64,
    /// The position in the log.
    pub index: u64,
    /// True if no quorum has confirmed the state. A restore keeps this mark.
    pub may_be_stale: bool,
}

/// Returns the messages of the call `Snapshot`. As at etcd, the last one has only the checksum.
///
/// This function examines all versions, but copies none. The messages do not refer to the store.
pub fn save(store: &Store, origin: Origin) -> impl Iterator<Item = SnapshotResponse> + use<> {
    let mut writer = Writer::new(buckets(store, origin));
    let mut hash = Some(Context::new(&SHA256));
    std::iter::from_fn(move || {
        let mut blob = writer.next_bytes(MESSAGE_BYTES);
        if blob.is_empty() {
            blob.extend(hash.take()?.finish().as_ref());
        } else {
            hash.as_mut()?.update(&blob);
        }
        let remaining_bytes = writer.remaining_bytes();
        Some(SnapshotResponse { remaining_bytes, blob: blob.into(), ..default() })
    })
}

fn entry(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> (Vec<u8>, Value) {
    (key.into(), Value::Bytes(value.into()))
}

fn buckets(store: &Store, origin: Origin) -> Vec<Bucket> {
    let leases = store.leases.iter().map(|(id, lease)| {
        entry(id.to_be_bytes(), LeaseEntry { id, ttl: lease.ttl }.encode_to_vec())
    });
    let users = store.auth.users().map(|user| {
        entry(&*user.name, User { password_revision: 0, ..user.clone() }.encode_to_vec())
    });
    let roles = store.auth.roles().map(|role| entry(&*role.name, role.encode_to_vec()));
    let auth = vec![
        entry(AUTH_ENABLED, [u8::from(store.auth.is_enabled)]),
        entry(AUTH_REVISION, store.auth.revision().to_be_bytes()),
    ];
    let mut buckets = vec![
        Bucket { name: KEYS, entries: history(&store.keys) },
        Bucket { name: LEASES, entries: leases.collect() },
        Bucket { name: USERS, entries: users.collect() },
        Bucket { name: ROLES, entries: roles.collect() },
        Bucket { name: AUTH, entries: auth },
        Bucket { name: META, entries: meta(store, origin) },
    ];
    for name in ["alarm", "cluster", "members", "members_removed"] {
        buckets.push(Bucket { name, entries: Vec::new() });
    }
    buckets
}

fn meta(store: &Store, origin: Origin) -> Vec<(Vec<u8>, Value)> {
    // etcd takes a database without a term and members for one of version 3.4.
    let mut entries = vec![
        entry("consistent_index", origin.index.to_be_bytes()),
        entry("term", store.meta.term.max(1).to_be_bytes()),
        entry("confState", serde_json::json!({"voters": [origin.member_id]}).to_string()),
    ];
    if origin.may_be_stale {
        entries.push(entry(MAY_BE_STALE, [1]));
    }
    if store.keys.compacted >= 0 {
        let compacted = Position { revision: store.keys.compacted, ..default() }.encode();
        entries.push(entry(SCHEDULED_COMPACTION, compacted.clone()));
        entries.push(entry(FINISHED_COMPACTION, compacted));
    }
    entries
}

/// Returns the versions that a client can still read or watch, in the order of their revisions.
fn history(keys: &Keys) -> Vec<(Vec<u8>, Value)> {
    // A watch may begin at the compacted revision, so the changes of that revision come from the history.
    let mut versions: Vec<Arc<KeyValue>> = keys
        .range(Span::ALL, keys.point_after(keys.compacted))
        .filter(|version| version.mod_revision < keys.compacted)
        .cloned()
        .collect();
    versions.sort_by_key(|version| version.mod_revision);
    let changes = keys.changes(keys.point_after(keys.compacted - 1));
    versions.extend(changes.map(|(_, change)| change.to_version()));

    let mut entries = Vec::with_capacity(versions.len());
    let mut position = Position::default();
    for version in versions {
        let revision = version.mod_revision;
        let index = if revision == position.revision { position.index + 1 } else { 0 };
        position = Position { revision, index, is_deletion: version.is_deletion() };
        entries.push((position.encode(), Value::Version(version)));
    }
    entries
}
