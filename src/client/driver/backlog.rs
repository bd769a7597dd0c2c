//! Holds new requests back from their sessions while the window is full.
//!
//! A request in the backlog has no name yet. If its deadline comes, it is certainly not applied, and its session keeps
//! its lease. So under overload, callers learn that their commands had no effect, and the cluster never sees them.
//!
//! Requests leave in order, except those that have too little time left. If these kept their places, every request of
//! a long backlog would be sent just before its deadline, and none would be answered in time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::SessionKey;
use crate::env::recent::Recent;
use crate::paxos::{Handle, Invariants, holds};

/// A request that no session has seen.
#[derive(Debug)]
pub(super) struct NewRequest {
    pub(super) session: SessionKey,
    pub(super) payload: Arc<[u8]>,
    pub(super) is_read: bool,
    pub(super) asked_at: Instant,
    pub(super) deadline: Instant,
}

/// The backlog of either commands or reads.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The size of the requests that sessions have, in bytes.
    pub(super) admitted: usize,
    /// Handles ascend, so this is the order of arrival.
    requests: BTreeMap<Handle, NewRequest>,
    deadlines: BTreeSet<(Instant, Handle)>,
    /// Requests with lower handles have been passed over, because they had too little time left.
    first_timely: u64,
    /// How long a request takes once its session has it.
    response_time: Recent,
    measured_at: Option<Instant>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn push(&mut self, handle: Handle, request: NewRequest) {
        self.deadlines.insert((request.deadline, handle));
        self.requests.insert(handle, request);
    }

    /// Removes the oldest request that has enough time left. If there is none, removes the newest, which has the best
    /// chance.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Handle, NewRequest)> {
        let mut timely = self.requests.range(Handle(self.first_timely)..);
        let oldest = timely.find(|(_, request)| self.is_timely(request, now));
        let (&handle, _) = oldest.or(self.requests.last_key_value())?;
        self.first_timely = self.first_timely.max(handle.0 + 1);
        self.remove(handle)
    }

    /// Returns true if a request has enough time left to be answered.
    pub(super) fn is_timely(&self, request: &NewRequest, now: Instant) -> bool {
        request.deadline >= now + 2 * self.response_time.get()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Removes a request whose deadline is not after this time.
    pub(super) fn pop_expired(&mut self, time: Instant) -> Option<(Handle, NewRequest)> {
        let &(deadline, handle) = self.deadlines.first()?;
        if deadline <= time { self.remove(handle) } else { None }
    }

    fn remove(&mut self, handle: Handle) -> Option<(Handle, NewRequest)> {
        let request = self.requests.remove(&handle)?;
        self.deadlines.remove(&(request.deadline, handle));
        Some((handle, request))
    }

    /// Notes how long a request takes, which its session has got at `admitted_at`.
    #[inline]
    pub(super) fn observe(&mut self, admitted_at: Instant, took: Duration, now: Instant) {
        // Measurements do not overlap. Otherwise one stall would be measured by all requests that it holds up.
        if self.measured_at.is_none_or(|at| at <= admitted_at) {
            self.measured_at = Some(now);
            self.response_time.add(took);
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        let is_listed = |(handle, request): (&Handle, &NewRequest)| {
            self.deadlines.contains(&(request.deadline, *handle))
        };
        let are_equal =
            self.deadlines.len() == self.requests.len() && self.requests.iter().all(is_listed);
        holds(are_equal, "a request in the backlog has no deadline")
    }
}
