//! Measures a role, and leaves the readings where another thread can fetch them. That thread never waits for a turn, so
//! a role that hangs can be seen.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use stateright::actor::Id;

use crate::host::outbox::Tally;
use crate::host::view::View;
use crate::membership::party::Party;
use crate::paxos::{Ballot, Instance, Invariants, Message, Refusal, holds};
use crate::status::{Noticed, RoleStatus, Work};

pub type LastReading = Arc<Mutex<Option<Reading>>>;

#[derive(Clone, Debug)]
pub struct Reading {
    pub at: Instant,
    pub takes_part: bool,
    pub role: RoleStatus,
    pub noticed: Noticed,
    /// The acceptors, each with true unless this leader finds it silent.
    pub peers: Vec<(String, bool)>,
    pub epoch: u32,
    /// The version of the epoch, and the newest that this program speaks.
    pub versions: (u8, u8),
    pub lag: u64,
    pub has_quorum: bool,
    pub journal_bytes: u64,
    pub tally: Tally,
    pub totals: Totals,
}

#[derive(Clone, Debug, Default)]
pub struct Totals {
    pub campaigns: u64,
    pub reads: u64,
    pub syncs: Histogram,
    /// The times from the proposal of a command until it is applied.
    pub commits: Histogram,
}

impl Totals {
    pub(super) fn work(&self) -> Work {
        let Histogram { counts, seconds } = &self.commits;
        Work { reads: self.reads, commits: counts.iter().sum(), commit_us: (seconds * 1e6) as u64 }
    }
}

/// Durations in buckets whose bounds double, from 125 microseconds to 8 seconds.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    counts: [u64; 18],
    pub seconds: f64,
}

impl Histogram {
    pub(super) fn add(&mut self, took: Duration, times: u64) {
        let bucket = took.as_micros().div_ceil(125).next_power_of_two().ilog2().min(17);
        self.counts.get_mut(bucket as usize).into_iter().for_each(|count| *count += times);
        self.seconds += took.as_secs_f64() * times as f64;
    }

    /// Each bucket with its upper bound in seconds, which is infinite for the last.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        (0..17)
            .map(|bucket| f64::from(125 << bucket) / 1e6)
            .chain([f64::INFINITY])
            .zip(self.counts)
            .collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    pub(super) totals: Totals,
    /// The number of replies to the writes of clients.
    pub(super) answered: u64,
    /// The number of writes that were refused as too many.
    pub(super) overloaded: u64,
    ballot: Ballot,
    /// The open batches under that ballot: the end and the length of each, and when it was proposed.
    open: VecDeque<(Instance, u64, Instant)>,
    proposed: Instance,
}

impl Meter {
    /// Checks that the open batches lie in the window, which bounds their number.
    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        let window = view.setup.map_or(u64::MAX, |setup| setup.limits.window);
        let ends = || self.open.iter().map(|(end, ..)| *end);
        holds(ends().is_sorted_by(|one, next| one < next), "a batch is timed twice")?;
        let applied = view.end();
        let are_open = ends().all(|end| applied < end && end <= applied.plus(window));
        holds(are_open, "a batch is timed that is not open")
    }

    pub(super) fn on_applied(&mut self, applied: Instance, now: Instant) {
        while let Some((_, commands, since)) = self.open.pop_front_if(|(end, ..)| *end <= applied) {
            self.totals.commits.add(now.saturating_duration_since(since), commands);
        }
    }

    #[inline]
    pub(super) fn send(&mut self, to: Id, message: &Message, now: Instant) {
        match message {
            Message::Reply { id, .. } if id.is_read() => self.totals.reads += 1,
            Message::Reply { .. } => self.answered += u64::from(Party::of(to) == Party::Client),
            Message::Refused { id, reason: Refusal::Overloaded } => {
                self.overloaded += u64::from(!id.is_read());
            }
            Message::Prepare { ballot, from, .. } if *ballot != self.ballot => {
                (self.ballot, self.proposed) = (*ballot, *from);
                self.totals.campaigns += 1;
                self.open.clear();
            }
            Message::Accept(batch) if batch.first >= self.proposed => {
                self.proposed = batch.end();
                self.open.push_back((batch.end(), batch.decrees.len() as u64, now));
            }
            _ => {}
        }
    }
}
