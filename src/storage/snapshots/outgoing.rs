//! Serves the pieces of snapshot files to other leaders, and to clients that make a backup.
//!
//! A request only notes which pieces are wanted. The leader reads them one at a time, between its other work, so a slow
//! disk delays the transfer and not the cluster's commands.

use std::collections::{BTreeSet, VecDeque};

use stateright::actor::Id;
use synod_paxos::{Instance, Invariants, holds};

use super::Snapshotter;
use super::snapshot_dir::Form;
use super::transfer::{MAX_PIECES, MOST, PIECE_SIZE, Transfer};
use crate::membership::party::Party;

/// The maximum number of clients that wait for pieces. Further ones must ask again.
const MAX_CLIENTS: usize = 64;

/// A request for pieces was dropped, because [`MAX_CLIENTS`] other clients wait.
#[derive(Debug, PartialEq, Eq)]
pub struct TooManyClients;

/// The receivers that wait for pieces, in the order of their turns.
#[derive(Debug, Default)]
pub(super) struct Outgoing(VecDeque<Wanted>);

/// The pieces that one receiver has asked for, and that are not read yet.
#[derive(Debug)]
struct Wanted {
    by: Id,
    /// The first instance after the snapshot.
    until: Instance,
    /// The size of the file, in bytes.
    length: u64,
    offsets: BTreeSet<u64>,
}

impl Outgoing {
    fn clients(&self) -> usize {
        self.0.iter().filter(|wanted| is_client(wanted.by)).count()
    }

    /// Adds to the pieces that a receiver waits for. It fetches one file at a time, so it no longer needs another.
    fn add(&mut self, mut new: Wanted) -> Result<(), TooManyClients> {
        if let Some(earlier) = self.0.iter_mut().find(|earlier| earlier.by == new.by) {
            if earlier.until == new.until {
                new.offsets.append(&mut earlier.offsets);
            }
            new.offsets = new.offsets.into_iter().take(MAX_PIECES).collect();
            *earlier = new;
        } else if is_client(new.by) && self.clients() >= MAX_CLIENTS {
            return Err(TooManyClients);
        } else {
            self.0.push_back(new);
        }
        Ok(())
    }

    pub(super) fn invariants(&self) -> Invariants {
        holds(self.clients() <= MAX_CLIENTS, "too many clients wait for pieces")?;
        let is_bounded = |wanted: &Wanted| wanted.offsets.len() <= MAX_PIECES;
        holds(self.0.iter().all(is_bounded), "a receiver waits for too many pieces")
    }
}

fn is_client(receiver: Id) -> bool {
    Party::of(receiver) == Party::Client
}

/// A backup names its [origin](super::origin), so its bytes differ from those of the snapshot at the same instance.
/// Clients get only the one, and leaders only the other.
fn form_for(receiver: Id) -> Form {
    if is_client(receiver) { Form::Backup } else { Form::Complete }
}

impl Snapshotter {
    /// Notes the pieces of a [`Transfer::Ask`], except those at whose offsets `is_under_way` returns true. Returns an
    /// answer only if the file is gone.
    pub fn on_ask(
        &mut self,
        by: Id,
        until: Instance,
        (at, pieces): (u64, u32),
        is_under_way: impl Fn(u64) -> bool,
    ) -> Result<Option<Transfer>, TooManyClients> {
        let Some(dir) = &self.dir else { return Ok(None) };
        let is_written = || self.backups.iter().any(|it| it.until == until && it.writing.is_none());
        if is_client(by) && !is_written() {
            return Ok(None);
        }
        let length = dir.length(form_for(by), until).unwrap_or(0);
        if at >= length {
            // The rest of a deleted file may be under way. Its receiver would give up a fetch that is about to succeed.
            return Ok(if is_under_way(at) { None } else { gone(by, until) });
        }
        dir.request(form_for(by), until);
        let size = dir.buggify().limit(PIECE_SIZE) as usize;
        let asked = (at..length).step_by(size).take(pieces.min(MOST) as usize);
        let offsets: BTreeSet<u64> = asked.filter(|at| !is_under_way(*at)).collect();
        if !offsets.is_empty() {
            self.outgoing.add(Wanted { by, until, length, offsets })?;
        }
        Ok(None)
    }

    /// Returns true if [`next_piece`](Self::next_piece) has work to do.
    pub fn owes_pieces(&self) -> bool {
        !self.outgoing.0.is_empty()
    }

    /// Reads a piece for the receiver whose turn it is. If its file cannot be read, a leader is told that it is gone.
    pub fn next_piece(&mut self) -> Option<(Id, Transfer)> {
        let dir = self.dir.as_ref()?;
        let mut wanted = self.outgoing.0.pop_front()?;
        let Wanted { by, until, length, .. } = wanted;
        let at = wanted.offsets.pop_first()?;
        let size = dir.buggify().limit(PIECE_SIZE);
        let bytes = dir.read_part(form_for(by), until, (at, size)).unwrap_or_default();
        if bytes.is_empty() {
            return gone(by, until).map(|answer| (by, answer));
        }
        if is_client(by)
            && let Some(backup) = self.backups.iter_mut().find(|backup| backup.until == until)
        {
            backup.is_sent |= at + size >= length;
        }
        if !wanted.offsets.is_empty() {
            self.outgoing.0.push_back(wanted);
        }
        Some((by, Transfer::Piece { until, at, bytes }))
    }
}

/// Tells a leader that a file is gone. Otherwise it would ask for seconds, before it takes the offer of a later snapshot.
fn gone(receiver: Id, until: Instance) -> Option<Transfer> {
    if is_client(receiver) { None } else { Some(Transfer::Behind(until)) }
}
