//! Counts and times what a role (a member's leader or acceptor) does, for the metrics.
//!
//! The role's event loop, the host, regularly stores a [`Reading`], a copy of all values, in a shared slot. Another
//! thread serves the metrics from that slot, and never waits for the host. So the metrics are still served while the
//! role hangs, and can reveal the hang.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use stateright::actor::Id;
use synod_paxos::{Ballot, Instance, Invariants, Message, holds};

use crate::env::histogram::Histogram;
use crate::host::events::Said;
use crate::host::outbox::Tally;
use crate::host::view::View;
use crate::membership::party::Party;
use crate::status::{Noticed, RoleStatus, Work};

/// The slot in which a host stores its latest metrics for another thread; `None` until it first does.
pub type LastReading = Arc<Mutex<Option<Reading>>>;

/// The values of a role's metrics at one moment.
#[derive(Clone, Debug)]
pub struct Reading {
    pub at: Instant,
    pub takes_part: bool,
    pub role: RoleStatus,
    pub noticed: Noticed,
    /// For each acceptor, the name of its member, and whether the acceptor answers. The flag is false only if this
    /// leader has been waiting too long for an answer.
    pub peers: Vec<(String, bool)>,
    /// The roles of all other members, each with the name of its member.
    pub others: Vec<(Party, String)>,
    pub epoch: u32,
    /// The protocol version that the cluster uses now, and the newest one that this program supports.
    pub versions: (u8, u8),
    /// The number of log entries by which this role is behind the primary.
    pub lag: u64,
    pub has_quorum: bool,
    pub journal_bytes: u64,
    pub tally: Tally,
    pub totals: Totals,
}

/// The counts and durations that a role has accumulated since its start.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    pub campaigns: u64,
    pub reads: u64,
    pub syncs: Histogram,
    /// The commit latency: for each command, the time from its proposal until it is applied.
    pub commits: Histogram,
}

impl Totals {
    pub(super) fn work(&self) -> Work {
        let commit_us = (self.commits.seconds * 1e6) as u64;
        Work { reads: self.reads, commits: self.commits.count(), commit_us }
    }
}

/// Derives counts and commit latencies from the messages that a role sends.
#[derive(Debug, Default)]
pub(super) struct Meter {
    pub(super) totals: Totals,
    /// The number of client writes that this leader has answered.
    pub(super) answered: u64,
    /// The number of writes that this leader has refused because it was overloaded.
    pub(super) overloaded: u64,
    /// The ballot (like a Raft term) with which this leader last stood for election.
    ballot: Ballot,
    /// The batches that this leader has proposed under `ballot` and not yet applied, oldest first.
    open: VecDeque<OpenBatch>,
    /// The log position after the last proposed batch. An `Accept` (the message that proposes a batch) that begins
    /// before this position is a resend, or a copy for another acceptor. So it starts no new measurement.
    proposed: Instance,
}

/// A proposed batch whose commit latency is being measured.
#[derive(Debug)]
struct OpenBatch {
    /// The log position just after the batch.
    end: Instance,
    commands: u64,
    proposed_at: Instant,
}

impl Meter {
    /// Checks that the list `open` cannot grow without bound: each batch in it must be listed once, must not be applied
    /// yet, and must be within the limit on proposals in flight.
    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        let window = view.setup.map_or(u64::MAX, |setup| setup.limits.window);
        let ends = || self.open.iter().map(|batch| batch.end);
        holds(ends().is_sorted_by(|one, next| one < next), "a batch is timed twice")?;
        let applied = view.end();
        let are_open = ends().all(|end| applied < end && end <= applied.plus(window));
        holds(are_open, "a batch is timed that is not open")
    }

    /// Records the commit latency of each proposed batch that ends at or before the log position `applied`.
    pub(super) fn on_applied(&mut self, applied: Instance, now: Instant) {
        while let Some(batch) = self.open.pop_front_if(|batch| batch.end <= applied) {
            let latency = now.saturating_duration_since(batch.proposed_at);
            self.totals.commits.add(latency, batch.commands);
        }
    }

    /// Updates the counts for a message that the role is about to send. Starts to measure the commit
    /// latency if the message proposes a new batch.
    #[inline]
    pub(super) fn send(&mut self, to: Id, message: &Message, now: Instant) {
        match Said::of(message).1 {
            Said::Reply(id, _) if id.is_read() => self.totals.reads += 1,
            Said::Reply(..) => self.answered += u64::from(Party::of(to) == Party::Client),
            Said::Overloaded(id) => self.overloaded += u64::from(!id.is_read()),
            Said::Prepare(ballot, from) if ballot != self.ballot => {
                self.ballot = ballot;
                self.proposed = from;
                self.totals.campaigns += 1;
                self.open.clear();
            }
            Said::Proposals(Range { start, end }) if start >= self.proposed => {
                self.proposed = end;
                self.open.push_back(OpenBatch { end, commands: end.0 - start.0, proposed_at: now });
            }
            _ => {}
        }
    }
}
