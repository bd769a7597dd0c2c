//! Writes and reads snapshots of the store, for backups and for other members.
//!
//! A snapshot is a sequence of [`Record`]s, each after its length. It has the oldest state that is not swept, and all
//! changes since. Reading it makes those changes again, which rebuilds the indices.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::iter::once;

use bytes::Bytes;
use prost::Message as _;
use synod::Instance;

use super::auth::Auth;
use super::disk::Kind;
use super::{AuthHead, Head, Record, SavedLease, Store};
use crate::Error;
use crate::api::default;

const MALFORMED: &str = "it is no whole snapshot of synod-etcd";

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

pub(super) fn write(store: &Store, to: &mut dyn Write) -> io::Result<()> {
    let mut buffer = Vec::new();
    for record in records(store, head(store)) {
        buffer.clear();
        record.encode_length_delimited(&mut buffer).expect("a vector grows");
        to.write_all(&buffer)?;
    }
    Ok(())
}

pub(super) fn head(store: &Store) -> Head {
    Head {
        meta: Some(store.meta.clone()),
        revision: store.keys.revision,
        compacted: store.keys.compacted,
        kept: store.keys.kept,
        first: store.keys.first,
        all_renewed: store.leases.all_renewed,
        applied: store.applied.0,
    }
}

fn records(store: &Store, head: Head) -> impl Iterator<Item = Record> {
    let keys = &store.keys;
    let leases = store.leases.iter().map(|(id, lease)| {
        let saved = SavedLease { id, ttl: lease.ttl, renewed: lease.renewed };
        Record { lease: Some(saved), ..default() }
    });
    let oldest_state = keys
        .oldest_state()
        .map(|change| Record { key: Some(keys.version_of(change).to_kv()), ..default() });
    let changes = keys.changes(keys.first).map(|(point, change)| {
        let version = Some(keys.version_of(change).to_kv());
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

pub(super) fn encode_auth(auth: &Auth) -> Vec<u8> {
    auth_records(auth).flat_map(|record| record.encode_length_delimited_to_vec()).collect()
}

pub(super) fn decode_auth(mut bytes: &[u8]) -> Option<Auth> {
    let mut auth = Auth::default();
    while !bytes.is_empty() {
        load_auth(&mut auth, Record::decode_length_delimited(&mut bytes).ok()?)?;
    }
    Some(auth)
}

impl Store {
    /// Returns a checksum of the records of a snapshot, which has all that makes up the state.
    pub fn digest(&self) -> u64 {
        let mut in_order = crc32fast::Hasher::new();
        let mut of_oldest_state = 0_u32;
        for record in records(self, Head { applied: 0, ..head(self) }) {
            let bytes = record.encode_length_delimited_to_vec();
            match record.key {
                Some(_) => of_oldest_state = of_oldest_state.wrapping_add(crc32fast::hash(&bytes)),
                None => in_order.update(&bytes),
            }
        }
        u64::from(of_oldest_state) << 32 | u64::from(in_order.finalize())
    }

    /// Fills an empty store from a snapshot.
    pub fn restore(&mut self, from: &mut dyn Read) -> Result<(), Error> {
        let mut from = BufReader::new(from);
        let head = read_record(&mut from)?.and_then(|record| record.head).ok_or(MALFORMED)?;
        load_head(self, head).ok_or(MALFORMED)?;
        // Stores in memory did not know their place in the log. With zero, synod would take an empty folder for this one.
        self.applied = self.applied.max(Instance(1));
        let mut last_section = Section::Head;
        while let Some(record) = read_record(&mut from)? {
            last_section = load(self, record).filter(|it| *it >= last_section).ok_or(MALFORMED)?;
            self.make_room_for_loading();
        }
        if last_section != Section::End {
            return Err(MALFORMED.into());
        }
        self.finish_loading();
        Ok(())
    }

    /// Commits a new store that is filled.
    pub fn finish_loading(&mut self) {
        self.is_auth_recent = true;
        self.commit(Kind::Durable);
    }
}

/// Returns `None` at the end of the input.
fn read_record(from: &mut impl BufRead) -> Result<Option<Record>, Error> {
    if from.fill_buf()?.is_empty() {
        return Ok(None);
    }
    // The length ends with its first byte below 128.
    let mut prefix = Vec::new();
    for byte in from.bytes().take(10) {
        prefix.push(byte?);
        if prefix.last() < Some(&128) {
            break;
        }
    }
    let length = prost::decode_length_delimiter(&prefix[..]).map_err(|_| MALFORMED)?;
    let mut bytes = Vec::with_capacity(length.min(synod::LARGEST_COMMAND));
    if from.take(length as u64).read_to_end(&mut bytes)? < length {
        return Err(MALFORMED.into());
    }
    Ok(Some(Record::decode(Bytes::from(bytes)).map_err(|_| MALFORMED)?))
}

/// Returns `None` if the head is not valid.
pub(super) fn load_head(store: &mut Store, head: Head) -> Option<()> {
    // With greater numbers, later commands could overflow.
    let valid = -1..i64::MAX / 4 * 3;
    let numbers = [head.revision, head.compacted, head.kept, i64::try_from(head.first).ok()?];
    if !numbers.iter().all(|number| valid.contains(number)) {
        return None;
    }
    store.keys.revision = head.revision;
    store.keys.compacted = head.compacted;
    store.keys.kept = head.kept;
    store.keys.start_history_at(head.first);
    store.meta = head.meta?;
    store.leases.all_renewed = head.all_renewed;
    store.applied = Instance(head.applied);
    Some(())
}

/// Loads any record after the head, and returns its section. Returns `None` if it is not valid.
fn load(store: &mut Store, record: Record) -> Option<Section> {
    match record {
        Record { lease: Some(SavedLease { id, ttl, renewed }), .. } => {
            store.leases.set(id, ttl, renewed);
            Some(Section::Leases)
        }
        Record { key: Some(version), .. } => {
            store.keys.load(version);
            Some(Section::Keys)
        }
        Record { swept: Some(version), .. } => {
            store.keys.load_swept(version);
            Some(Section::SweptChanges)
        }
        Record { change: Some(version), .. } if version.mod_revision <= store.keys.revision => {
            store.keys.change(version);
            Some(Section::Changes)
        }
        Record { end: true, .. } => Some(Section::End),
        _ => load_auth(&mut store.auth, record).map(|()| Section::Auth),
    }
}

fn load_auth(auth: &mut Auth, record: Record) -> Option<()> {
    if let Some(AuthHead { is_enabled, changes }) = record.auth {
        auth.is_enabled = is_enabled;
        auth.changes = changes;
    } else if let Some(user) = record.user {
        auth.load_user(user).ok()?;
    } else if let Some(role) = record.role {
        auth.load_role(role).ok()?;
    } else {
        auth.tokens.load(record.token?);
    }
    Some(())
}
