//! Holds new requests back from their sessions while the window is full.
//!
//! A request in the backlog has no name yet. If its deadline comes, it is certainly not applied, and its session keeps
//! its lease. So under overload, callers learn that their commands had no effect, and the cluster never sees them.
//!
//! Requests leave in order, except those that have waited long, or have too little time left. If these kept their places,
//! every request of a long backlog would be sent just before its deadline, and the least delay would make all fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::SessionKey;
use crate::env::recent::Recent;
use crate::paxos::{Handle, Invariants, holds};

/// A request is fresh until it has waited for this part of its timeout.
const FRESH_PART: u32 = 8;

/// A request that no session has seen.
#[derive(Debug)]
pub(super) struct NewRequest {
    pub(super) session: SessionKey,
    pub(super) payload: Arc<[u8]>,
    pub(super) is_read: bool,
    pub(super) asked_at: Instant,
    pub(super) deadline: Instant,
}

impl NewRequest {
    fn is_fresh(&self, now: Instant) -> bool {
        now <= self.asked_at + self.deadline.saturating_duration_since(self.asked_at) / FRESH_PART
    }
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
    /// The same for requests that were not fresh.
    first_fresh: u64,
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

    /// Chooses the oldest request that has enough time left, and prefers a fresh one. If none has enough time, chooses the
    /// newest, which has the best chance.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Handle, SessionKey)> {
        let (&newest, _) = self.requests.last_key_value()?;
        let first_from = |first: u64, must_be_fresh: bool| {
            let found = self.requests.range(Handle(first)..).find(|(_, request)| {
                self.is_timely(request, now) && (!must_be_fresh || request.is_fresh(now))
            });
            found.map_or(newest.0 + 1, |(handle, _)| handle.0).max(first)
        };
        let first_fresh = first_from(self.first_fresh, true);
        self.first_timely = first_from(self.first_timely, false);
        self.first_fresh = first_fresh;
        let candidates = [Handle(self.first_fresh), Handle(self.first_timely), newest];
        candidates
            .into_iter()
            .find_map(|handle| Some((handle, self.requests.get(&handle)?.session)))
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

    pub(super) fn remove(&mut self, handle: Handle) -> Option<(Handle, NewRequest)> {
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
