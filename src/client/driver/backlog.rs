//! Holds new requests back from their sessions while the window is full.
//!
//! A request in the backlog has no name yet. If its deadline comes, it is certainly not applied, and its session keeps
//! its lease. So under overload, callers learn that their commands had no effect, and the cluster never sees them.
//!
//! Requests leave in order while the whole backlog can be sent in time. In a longer one, fresh requests pass those that
//! have waited long. Otherwise every request would be sent just before its deadline, and the least delay would make all fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_paxos::{Handle, Invariants, Term, holds};

use super::SessionKey;
use crate::env::recent::Recent;

/// A request is fresh until it has waited for this part of its timeout.
const FRESH_PART: u32 = 8;

/// A request should be sent with this part of its timeout left.
const RESERVE_PART: u32 = 4;

/// A request that no session has seen.
#[derive(Debug)]
pub(super) struct NewRequest {
    pub(super) session: SessionKey,
    pub(super) payload: Arc<[u8]>,
    pub(super) is_read: bool,
    /// The term on which a command is conditional.
    pub(super) term: Option<Term>,
    pub(super) asked_at: Instant,
    pub(super) deadline: Instant,
}

impl NewRequest {
    fn timeout(&self) -> Duration {
        self.deadline.saturating_duration_since(self.asked_at)
    }

    fn is_fresh(&self, now: Instant) -> bool {
        now <= self.asked_at + self.timeout() / FRESH_PART
    }

    /// Returns how much longer the request can wait before it uses up its reserve.
    fn slack(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now).saturating_sub(self.timeout() / RESERVE_PART)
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
    /// The same for requests that had no slack.
    first_with_slack: u64,
    /// The same for requests that were not fresh.
    first_fresh: u64,
    /// How long a request takes once its session has it.
    response_time: Recent,
    /// The mean time between the outcomes of two requests.
    interval: Recent,
    measured_at: Option<Instant>,
    /// The number of outcomes since `measured_at`.
    outcomes: u32,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn push(&mut self, handle: Handle, request: NewRequest) {
        self.deadlines.insert((request.deadline, handle));
        self.requests.insert(handle, request);
    }

    /// Chooses the oldest request that has enough time left. It prefers one with slack, or a fresh one if the backlog is
    /// too long. If none has enough time, chooses the newest, which has the best chance.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Handle, SessionKey)> {
        let (&newest, last) = self.requests.last_key_value()?;
        let count = u32::try_from(self.requests.len()).unwrap_or(u32::MAX);
        let preferred = if self.interval.get().saturating_mul(count) < last.slack(now) {
            let has_slack = |request: &NewRequest| !request.slack(now).is_zero();
            self.first_with_slack = self.first_from(self.first_with_slack, has_slack, now);
            self.first_with_slack
        } else {
            self.first_fresh = self.first_from(self.first_fresh, |it| it.is_fresh(now), now);
            self.first_fresh
        };
        self.first_timely = self.first_from(self.first_timely, |_| true, now);
        [Handle(preferred), Handle(self.first_timely), newest]
            .into_iter()
            .find_map(|handle| Some((handle, self.requests.get(&handle)?.session)))
    }

    /// Returns the first handle from `first` on whose request is timely and wanted, or else one after all of them.
    fn first_from(&self, first: u64, is_wanted: impl Fn(&NewRequest) -> bool, now: Instant) -> u64 {
        let mut end = first;
        for (handle, request) in self.requests.range(Handle(first)..) {
            if self.is_timely(request, now) && is_wanted(request) {
                return handle.0;
            }
            end = handle.0 + 1;
        }
        end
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
        self.outcomes = self.outcomes.saturating_add(1);
        // Measurements do not overlap. Otherwise one stall would be measured by all requests that it holds up.
        if self.measured_at.is_none_or(|at| at <= admitted_at) {
            let since = self.measured_at.replace(now).unwrap_or(admitted_at);
            let outcomes = std::mem::take(&mut self.outcomes);
            self.interval.add(now.saturating_duration_since(since) / outcomes);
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
