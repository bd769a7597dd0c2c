//! Sends snapshot files to the leaders and the clients that ask for them, each with a [`Cursor`] over its bytes.
//!
//! Background threads read the files, so a slow disk delays the transfers, and not the cluster's commands.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Instance, Invariants, holds};

use super::cursor::{Cursor, Window};
use crate::env::background::Pending;
use crate::env::buggify::{Limit, Site};
use crate::host::outbox::{Outbox, Parcel};
use crate::host::view::View;
use crate::membership::party::Party;
use crate::storage::snapshots::{FETCHED_FOR, FetchedFile, Snapshotter, Transfer};

/// The size of the part of a file in one message.
const CHUNK: Limit = Limit::new(16 << 10, Site::ShortTransfers, 512);

/// The window of each leader. All clients share one of this size.
const WINDOW: Limit = Limit::new(4 << 20, Site::ShortTransfers, 8 << 10);

/// The bytes that are read at a time, and then sent in one turn.
const MAX_READ: usize = 1 << 20;

/// The interval at which a leader looks whether a read has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The number of clients that may fetch at once. Further ones keep asking.
const MAX_CLIENTS: usize = 64;

#[derive(Debug, Default)]
pub struct Transfers {
    receivers: BTreeMap<Id, Receiver>,
    poll_at: Option<Instant>,
}

#[derive(Debug)]
struct Receiver {
    file: Arc<FetchedFile>,
    /// The size of the file, once it is known.
    length: Option<u64>,
    cursor: Cursor<u64>,
    reading: Option<Reading>,
    asked_at: Instant,
}

#[derive(Debug)]
struct Reading {
    at: u64,
    result: Pending<io::Result<(Vec<u8>, u64)>>,
}

fn is_client(id: Id) -> bool {
    Party::of(id) == Party::Client
}

impl Transfers {
    pub fn deadline(&self) -> Option<Instant> {
        self.poll_at
    }

    fn clients(&self) -> usize {
        self.receivers.keys().filter(|id| is_client(**id)).count()
    }

    fn window(&self, to: Id, view: View<'_>) -> Window {
        let shares = if is_client(to) { self.clients().max(1) } else { 1 };
        Window::of(view.limit(WINDOW) / shares)
    }

    /// Handles a request for the snapshot that ends at `until`, from this offset on.
    pub fn on_ask(
        &mut self,
        from: Id,
        (until, at): (Instance, u64),
        snapshotter: &Snapshotter,
        view: View<'_>,
    ) {
        if self.receivers.get(&from).is_none_or(|receiver| receiver.file.until() != until) {
            let file = match Party::of(from) {
                Party::Client if self.receivers.contains_key(&from) => {
                    snapshotter.for_client(until)
                }
                Party::Client if self.clients() < MAX_CLIENTS => snapshotter.for_client(until),
                leader if view.has_role(leader) => snapshotter.for_leader(until),
                _ => None,
            };
            let Some(file) = file else { return };
            // The parts of an earlier file still count in the window.
            let earlier = self.receivers.remove(&from);
            let mut cursor = earlier.map(|receiver| receiver.cursor).unwrap_or_default();
            cursor.move_to(at);
            let asked_at = view.now;
            let receiver = Receiver { file, length: None, cursor, reading: None, asked_at };
            self.receivers.insert(from, receiver);
        }
        let window = self.window(from, view);
        if let Some(receiver) = self.receivers.get_mut(&from) {
            receiver.asked_at = view.now;
            receiver.file.keep();
            receiver.cursor.on_request(at, window);
        }
    }

    /// Handles the answer to a probe.
    pub fn on_position(
        &mut self,
        from: Id,
        (until, at): (Instance, u64),
        probe: u8,
        view: View<'_>,
    ) {
        let window = self.window(from, view);
        if let Some(receiver) = self.receivers.get_mut(&from)
            && receiver.file.until() == until
        {
            receiver.cursor.on_position(probe, at, window);
        }
    }

    /// Sends what was read, and reads what the windows have room for.
    #[inline]
    pub fn poll(&mut self, snapshotter: &mut Snapshotter, view: View<'_>, out: &mut Outbox) {
        if self.receivers.is_empty() {
            return;
        }
        for to in self.receivers.keys().copied().collect::<Vec<_>>() {
            let window = self.window(to, view);
            let Some(receiver) = self.receivers.get_mut(&to) else { continue };
            let until = receiver.file.until();
            if view.now >= receiver.asked_at + FETCHED_FOR {
                self.receivers.remove(&to);
            } else if receiver.go_on(to, window, view, out).is_err() {
                self.receivers.remove(&to);
                out.send(to, Parcel::Transfer(Transfer::Gone(until)));
            } else if is_client(to) && receiver.is_at_end() {
                snapshotter.on_backup_sent(until);
            }
        }
        let is_reading = self.receivers.values().any(|receiver| receiver.reading.is_some());
        self.poll_at = is_reading.then(|| view.now + POLL_INTERVAL);
    }

    pub fn invariants(&self) -> Invariants {
        holds(self.clients() <= MAX_CLIENTS, "too many clients fetch a backup")
    }
}

impl Receiver {
    fn is_at_end(&self) -> bool {
        self.length.is_some_and(|length| self.cursor.next() >= length)
    }

    fn go_on(
        &mut self,
        to: Id,
        window: Window,
        view: View<'_>,
        out: &mut Outbox,
    ) -> io::Result<()> {
        let until = self.file.until();
        if let Some(Reading { at, result }) = &self.reading
            && let Some(result) = result.poll(view.environment)
        {
            let is_next = *at == self.cursor.next();
            self.reading = None;
            let (bytes, length) = result.map_err(|_| io::ErrorKind::Other)??;
            self.length = Some(length);
            if is_next && bytes.is_empty() && !self.is_at_end() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if is_next {
                for chunk in bytes.chunks(view.limit(CHUNK)) {
                    let at = self.cursor.next();
                    self.cursor.on_sent(at + chunk.len() as u64, chunk.len());
                    let chunk = Transfer::Chunk { until, at, bytes: chunk.to_vec() };
                    out.send(to, Parcel::Transfer(chunk));
                }
            }
        }
        if let Some(probe) = self.cursor.take_probe(window) {
            out.send(to, Parcel::Transfer(Transfer::Probe { until, probe }));
        }
        if self.reading.is_none() && !self.is_at_end() && self.cursor.has_room(window) {
            let at = self.cursor.next();
            if at == 0 {
                self.file = Arc::new(self.file.reopened());
            }
            let file = Arc::clone(&self.file);
            let max = self.cursor.room(window).clamp(view.limit(CHUNK), MAX_READ);
            let result =
                view.environment.in_background("synod-send", move || file.read(at, max))?;
            self.reading = Some(Reading { at, result });
        }
        Ok(())
    }
}
