//! A snapshot is a row of [`Record`]s, each after its length. It has the oldest state that is kept, and all changes since.

use prost::Message as _;
use synod::RestoreError;

use super::span::Span;
use super::{Head, Record, SavedLease, Store};
use crate::api::{KeyValue, default};

/// A piece ends with the record that takes it beyond this many bytes.
const PIECE: usize = 64 << 10;

pub fn write(store: &Store) -> impl Iterator<Item = Vec<u8>> {
    let Store { keys, leases, meta, .. } = store;
    let head = Head {
        meta: Some(meta.clone()),
        revision: keys.revision,
        compacted: keys.compacted,
        kept: keys.kept,
        first: keys.first,
        all_renewed: leases.all_renewed,
    };
    let leases = leases.iter().map(|(id, it)| SavedLease { id, ttl: it.ttl, renewed: it.renewed });
    let changes = keys.changes(keys.first).map(|(point, change)| {
        let version = Some(KeyValue::clone(&change.to_version()));
        if point < keys.swept {
            Record { swept: version, ..default() }
        } else {
            Record { change: version, ..default() }
        }
    });
    let mut records = std::iter::once(Record { head: Some(head), ..default() })
        .chain(leases.map(|it| Record { lease: Some(it), ..default() }))
        .chain(
            keys.range(Span::ALL, keys.swept)
                .map(|it| Record { key: Some(KeyValue::clone(it)), ..default() }),
        )
        .chain(changes)
        .chain([Record { end: true, ..default() }]);
    std::iter::from_fn(move || {
        let mut piece = Vec::new();
        while piece.len() < PIECE
            && let Some(record) = records.next()
        {
            record.encode_length_delimited(&mut piece).expect("a vector grows");
        }
        (!piece.is_empty()).then_some(piece)
    })
}

pub fn read(pieces: impl Iterator<Item = impl AsRef<[u8]>>) -> Result<Store, RestoreError> {
    let (mut store, mut last) = (Store::default(), 0);
    let foreign = || RestoreError::new("it is no whole snapshot of synod-etcd");
    for piece in pieces {
        let mut bytes = piece.as_ref();
        while !bytes.is_empty() {
            let record = Record::decode_length_delimited(&mut bytes).map_err(|_| foreign())?;
            let field = add(&mut store, record, last).ok_or_else(foreign)?;
            if field < last || (last == 0) != (field == 1) {
                return Err(foreign());
            }
            last = field;
        }
    }
    if last == 6 { Ok(store) } else { Err(foreign()) }
}

/// Returns the number of the record's field.
fn add(store: &mut Store, record: Record, last: u8) -> Option<u8> {
    let is_sane = |revision: i64| (-1..i64::MAX / 4 * 3).contains(&revision);
    if let Some(head) = record.head.filter(|_| last == 0) {
        let keys = &mut store.keys;
        [head.revision, head.compacted, head.kept, head.first as i64]
            .into_iter()
            .all(is_sane)
            .then_some(())?;
        (keys.revision, keys.compacted, keys.kept) = (head.revision, head.compacted, head.kept);
        [keys.first, keys.swept, keys.end] = [head.first & u64::MAX >> 1; 3];
        (store.meta, store.leases.all_renewed) = (head.meta?, head.all_renewed);
        Some(1)
    } else if let Some(SavedLease { id, ttl, renewed }) = record.lease {
        store.leases.set(id, ttl, renewed);
        Some(2)
    } else if let Some(version) = record.key {
        store.keys.load(version);
        Some(3)
    } else if let Some(version) = record.swept {
        store.keys.load_swept(version);
        Some(4)
    } else if let Some(version) = record.change.filter(|it| it.mod_revision <= store.keys.revision)
    {
        store.keys.change(version);
        Some(5)
    } else {
        record.end.then_some(6)
    }
}
