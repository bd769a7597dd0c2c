//! Writes the store as a snapshot of etcd.

use std::io;

use aws_lc_rs::digest::{Context, SHA256};
use prost::Message as _;

use super::bolt::{self, Bucket, Entry, Value};
use super::*;
use crate::api::{SnapshotResponse, default};
use crate::store::keys::Keys;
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

/// Passes the messages of the call `Snapshot` to `send`. As at etcd, the last one has only the checksum.
pub fn save(
    store: &Store,
    origin: Origin,
    mut send: impl FnMut(SnapshotResponse) -> io::Result<()>,
) -> io::Result<()> {
    let mut hash = Context::new(&SHA256);
    let mut blob = Vec::new();
    let emit = |node: Vec<u8>, remaining_bytes| {
        hash.update(&node);
        blob.extend_from_slice(&node);
        if blob.len() < MESSAGE_BYTES && remaining_bytes > 0 {
            return Ok(());
        }
        send(SnapshotResponse {
            remaining_bytes,
            blob: std::mem::take(&mut blob).into(),
            ..default()
        })
    };
    bolt::write(|| buckets(store, origin), emit)?;
    send(SnapshotResponse { blob: hash.finish().as_ref().to_vec().into(), ..default() })
}

fn entry<'a>(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Entry<'a> {
    (key.into(), value.into().into())
}

fn buckets(store: &Store, origin: Origin) -> Vec<Bucket<'_>> {
    let leases = store.leases.iter_unsigned().map(|(id, lease)| {
        entry(id.to_be_bytes(), LeaseEntry { id, ttl: lease.ttl }.encode_to_vec())
    });
    let users = store.auth.users().map(|user| {
        entry(&*user.name, User { password_revision: 0, ..user.clone() }.encode_to_vec())
    });
    let roles = store.auth.roles().map(|role| entry(&*role.name, role.encode_to_vec()));
    let auth = [
        entry(AUTH_ENABLED, [u8::from(store.auth.is_enabled)]),
        entry(AUTH_REVISION, store.auth.revision().to_be_bytes()),
    ];
    let mut buckets = vec![
        Bucket { name: KEYS, entries: Box::new(history(&store.keys)) },
        Bucket { name: LEASES, entries: Box::new(leases) },
        Bucket { name: USERS, entries: Box::new(users) },
        Bucket { name: ROLES, entries: Box::new(roles) },
        Bucket { name: AUTH, entries: Box::new(auth.into_iter()) },
        Bucket { name: META, entries: Box::new(meta(store, origin).into_iter()) },
    ];
    for name in ["alarm", "cluster", "members", "members_removed"] {
        buckets.push(Bucket { name, entries: Box::new(std::iter::empty()) });
    }
    buckets
}

fn meta<'a>(store: &Store, origin: Origin) -> Vec<Entry<'a>> {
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
    entries.sort_by(|(left, _), (right, _)| left.cmp(right));
    entries
}

fn history(keys: &Keys) -> impl Iterator<Item = Entry<'_>> {
    let mut position = Position::default();
    keys.uncompacted().map(move |change| {
        let revision = change.revision();
        let index = if revision == position.revision { position.index + 1 } else { 0 };
        position = Position { revision, index, is_deletion: change.is_deletion() };
        let length = change.encoded_len();
        let encode = Box::new(move || keys.version_of(change).encode_to_vec());
        (position.encode(), Value { length, encode })
    })
}
