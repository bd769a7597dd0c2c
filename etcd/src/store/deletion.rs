//! Deletes any number of keys in bounded memory, a batch at a time. The member applies nothing else meanwhile.

use bytes::Bytes;

use super::Store;
use super::keys::{Found, Keys};
use super::span::Span;
use crate::api::{KeyValue, default};
use crate::throttle::Progress;

/// A batch ends at this number of keys, or at this many bytes of them.
const BATCH_KEYS: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;

fn batch(keys: impl Iterator<Item = Found>) -> Vec<Found> {
    let mut bytes = 0;
    let has_room = |found: &Found| {
        let has_room = bytes < BATCH_BYTES;
        bytes += found.key.len();
        has_room
    };
    keys.take(BATCH_KEYS).take_while(has_room).collect()
}

impl Store {
    /// Deletes the keys of the span, and returns their number.
    pub(super) fn delete_span(&mut self, span: Span, revision: i64) -> u64 {
        let find = |keys: &Keys, last: Option<Bytes>| match last {
            Some(_) if span.is_one_key() => Vec::new(),
            Some(start) => batch(keys.range(Span { start, ..span.clone() }, keys.end)),
            None => batch(keys.range(span.clone(), keys.end)),
        };
        self.delete_all(find, |keys, found| keys.delete(found, revision))
    }

    pub(super) fn delete_keys_of_lease(&mut self, id: i64, revision: i64) {
        let find = |keys: &Keys, last: Option<Bytes>| {
            let attached = keys.of_lease(id, last.unwrap_or_default());
            batch(attached.filter_map(|key| Some(Found { entry: keys.get(&key)?, key })))
        };
        self.delete_all(find, |keys, found| keys.delete(found, revision));
    }

    /// Empties a store that has no history.
    pub(super) fn discard_import(&mut self) {
        let find = |keys: &Keys, last: Option<Bytes>| {
            batch(keys.range(Span { start: last.unwrap_or_default(), end: None }, keys.end))
        };
        self.delete_all(find, |keys, Found { key, .. }| keys.load(KeyValue { key, ..default() }));
        self.keys.forget_revisions();
        while let Some(id) = self.leases.next_id() {
            self.leases.remove(id);
            self.make_room();
        }
        self.leases.all_renewed = 0;
    }

    /// Deletes the batches that `find` returns, and counts their keys. `find` gets the last key that was deleted.
    fn delete_all(
        &mut self,
        find: impl Fn(&Keys, Option<Bytes>) -> Vec<Found>,
        delete: impl Fn(&mut Keys, Found),
    ) -> u64 {
        let mut progress = None;
        let mut count = 0;
        let mut keys = find(&self.keys, None);
        while let Some(last) = keys.last().map(|found| found.key.clone()) {
            for found in keys {
                delete(&mut self.keys, found);
                count += 1;
                if self.make_room() && progress.get_or_insert_with(Progress::default).is_due() {
                    tracing::info!("a large deletion goes on after {count} keys");
                }
            }
            keys = find(&self.keys, Some(last));
        }
        count
    }
}
