//! Writes and reads snapshots of the store.
//!
//! A snapshot is a sequence of [`Record`]s, each after its length. It has the oldest state that is not swept, and all
//! changes since. Reading it makes those changes again, which rebuilds the indices.

use std::iter::once;

use prost::Message as _;
use synod::RestoreError;

use super::auth::Auth;
use super::span::Span;
use super::{AuthHead, Head, Record, SavedLease, Store};
use crate::api::{KeyValue, default};

/// A piece ends with the record that takes it beyond this many bytes.
const PIECE_BYTES: usize = 64 << 10;

/// The kinds of records, in the order that they have in a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Head,
    Leases,
    Keys,
    SweptChanges,
    Changes,
    Auth,
    End,
}

pub fn write(store: &Store) -> impl Iterator<Item = Vec<u8>> {
    let mut records = records(store);
    std::iter::from_fn(move || {
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES
            && let Some(record) = records.next()
        {
            record.encode_length_delimited(&mut piece).expect("a vector grows");
        }
        if piece.is_empty() { None } else { Some(piece) }
    })
}

fn records(store: &Store) -> impl Iterator<Item = Record> {
    let keys = &store.keys;
    let head = Head {
        meta: Some(store.meta.clone()),
        revision: keys.revision,
        compacted: keys.compacted,
        kept: keys.kept,
        first: keys.first,
        all_renewed: store.leases.all_renewed,
    };
    let leases = store.leases.iter().map(|(id, lease)| {
        let saved = SavedLease { id, ttl: lease.ttl, renewed: lease.renewed };
        Record { lease: Some(saved), ..default() }
    });
    let oldest_state = keys
        .range(Span::ALL, keys.swept)
        .map(|version| Record { key: Some(KeyValue::clone(version)), ..default() });
    let changes = keys.changes(keys.first).map(|(point, change)| {
        let version = Some(KeyValue::clone(&change.to_version()));
        if point < keys.swept {
            Record { swept: version, ..default() }
        } else {
            Record { change: version, ..default() }
        }
    });
    once(Record { head: Some(head), ..default() })
        .chain(leases)
        .chain(oldest_state)
        .chain(changes)
        .chain(auth_records(&store.auth))
        .chain(once(Record { end: true, ..default() }))
}

fn auth_records(auth: &Auth) -> impl Iterator<Item = Record> {
    let head = AuthHead { is_enabled: auth.is_enabled, changes: auth.changes };
    let head = (head != AuthHead::default()).then(|| Record { auth: Some(head), ..default() });
    let users = auth.users().map(|user| Record { user: Some(user.clone()), ..default() });
    let roles = auth.roles().map(|role| Record { role: Some(role.clone()), ..default() });
    let tokens = auth.tokens.iter().map(|token| Record { token: Some(token.clone()), ..default() });
    head.into_iter().chain(users).chain(roles).chain(tokens)
}

pub fn read(pieces: impl Iterator<Item = impl AsRef<[u8]>>) -> Result<Store, RestoreError> {
    let malformed = || RestoreError::new("it is no whole snapshot of synod-etcd");
    let mut store = Store::default();
    let mut last_section = None;
    for piece in pieces {
        let mut bytes = piece.as_ref();
        while !bytes.is_empty() {
            let record = Record::decode_length_delimited(&mut bytes).map_err(|_| malformed())?;
            let section = match last_section {
                None => load_head(&mut store, record),
                Some(_) => load(&mut store, record),
            };
            if section.is_none() || section < last_section {
                return Err(malformed());
            }
            last_section = section;
        }
    }
    if last_section == Some(Section::End) { Ok(store) } else { Err(malformed()) }
}

/// Loads the first record. Returns `None` if it is no valid head.
fn load_head(store: &mut Store, record: Record) -> Option<Section> {
    let head = record.head?;
    // With greater numbers, later commands could overflow.
    let valid = -1..i64::MAX / 4 * 3;
    let numbers = [head.revision, head.compacted, head.kept, head.first as i64];
    if !numbers.iter().all(|number| valid.contains(number)) {
        return None;
    }
    store.keys.revision = head.revision;
    store.keys.compacted = head.compacted;
    store.keys.kept = head.kept;
    store.keys.start_history_at(head.first & i64::MAX as u64);
    store.meta = head.meta?;
    store.leases.all_renewed = head.all_renewed;
    Some(Section::Head)
}

/// Loads any later record, and returns its section. Returns `None` if it is not valid.
fn load(store: &mut Store, record: Record) -> Option<Section> {
    if let Some(SavedLease { id, ttl, renewed }) = record.lease {
        store.leases.set(id, ttl, renewed);
        Some(Section::Leases)
    } else if let Some(version) = record.key {
        store.keys.load(version);
        Some(Section::Keys)
    } else if let Some(version) = record.swept {
        store.keys.load_swept(version);
        Some(Section::SweptChanges)
    } else if let Some(version) = record.change
        && version.mod_revision <= store.keys.revision
    {
        store.keys.change(version);
        Some(Section::Changes)
    } else if let Some(AuthHead { is_enabled, changes }) = record.auth {
        store.auth.is_enabled = is_enabled;
        store.auth.changes = changes;
        Some(Section::Auth)
    } else if let Some(user) = record.user {
        store.auth.load_user(user).ok()?;
        Some(Section::Auth)
    } else if let Some(role) = record.role {
        store.auth.load_role(role).ok()?;
        Some(Section::Auth)
    } else if let Some(token) = record.token {
        store.auth.tokens.load(token);
        Some(Section::Auth)
    } else {
        record.end.then_some(Section::End)
    }
}
