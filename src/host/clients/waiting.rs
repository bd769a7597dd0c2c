//! Queues the client requests that a leader cannot take yet, because too many are in flight.
//!
//! The queue serves all clients at the same rate in bytes, however much each client sends. It keeps a resent request
//! only once, and drops a request that its client has stopped resending.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use stateright::actor::Id;

use crate::env::buggify::{Buggify, Limit, Site};
use crate::net::shares::{Amount, FairQueue};
use crate::paxos::limits::PENDING_BYTES;
use crate::paxos::{Command, CommandRef, Invariants, RequestId, holds};
use crate::wire::keys::Quota;

/// The maximum number of queued requests. A single client can have half as many.
const MAX_REQUESTS: Limit = Limit::new(32 * 1024, Site::ShortQueue, 8);

/// The maximum total size of the queued requests, in bytes. A single client can use half of it.
const MAX_BYTES: usize = 2 * PENDING_BYTES;

/// The queue counts each request as its payload plus this many bytes, because even an empty request
/// costs the leader some work.
const REQUEST_OVERHEAD: usize = 256;

/// A queued request is dropped if its client has not resent it for this long. The client has then
/// probably given up.
const ABANDON_TIMEOUT: Limit<Duration> =
    Limit::new(Duration::from_secs(3), Site::EarlyAbandonment, Duration::from_millis(20));

/// A queued request, with the quota of its client if the client has one.
pub type WaitingRequest = (Command, Option<Arc<Quota>>);

#[derive(Debug)]
pub(super) struct Waiting {
    queue: FairQueue<Id, WaitingRequest>,
    /// When the latest copy of each queued request arrived. A resent request only updates this time,
    /// and is not queued again.
    arrived: AHashMap<(Id, RequestId), Instant>,
    abandon_timeout: Duration,
}

impl Default for Waiting {
    fn default() -> Self {
        Waiting::new(Buggify::NONE)
    }
}

impl Waiting {
    pub(super) fn new(buggify: Buggify) -> Self {
        Waiting {
            queue: FairQueue::new(Amount { items: buggify.limit(MAX_REQUESTS), bytes: MAX_BYTES }),
            arrived: AHashMap::new(),
            abandon_timeout: buggify.limit(ABANDON_TIMEOUT),
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        let are_equal = self.arrived.len() == self.queue.len();
        holds(are_equal, "a request waits twice, or is remembered after it has left the queue")?;
        self.queue.invariants()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.arrived.is_empty()
    }

    /// Queues a request, unless it is already queued. Returns false if the request was dropped
    /// because the client `src` has used up its share of the queue.
    pub(super) fn push(
        &mut self,
        src: Id,
        request: CommandRef<'_>,
        quota: Option<&Arc<Quota>>,
        now: Instant,
    ) -> bool {
        let key = (src, request.id);
        let bytes = REQUEST_OVERHEAD + request.payload.len();
        let to_owned = || (request.to_command(), quota.cloned());
        let is_queued = self.arrived.contains_key(&key) || self.queue.push(src, bytes, to_owned);
        if is_queued {
            self.arrived.insert(key, now);
        }
        is_queued
    }

    /// Removes and returns the next request. Discards any request ahead of it whose client has stopped resending.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Id, WaitingRequest)> {
        while let Some((src, (request, quota))) = self.queue.pop() {
            let arrived = self.arrived.remove(&(src, request.id));
            if arrived.is_some_and(|at| now < at + self.abandon_timeout) {
                return Some((src, (request, quota)));
            }
        }
        None
    }
}
