//! Queues the client requests that a leader cannot take yet, because too many are in flight.
//!
//! The queue serves all clients at the same rate in bytes, however much each client sends. It keeps a resent request
//! only once, and drops a request whose client has given up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use stateright::actor::Id;
use synod_paxos::limits::PENDING_BYTES;
use synod_paxos::{Command, CommandRef, Invariants, RequestId, holds};

use super::Sender;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::net::shares::{Amount, FairQueue};
use crate::wire::keys::Quota;

/// The maximum number of queued requests. A single client can have half as many.
const MAX_REQUESTS: Limit = Limit::new(32 * 1024, Site::ShortQueue, 8);

/// The maximum total size of the queued requests, in bytes. A single client can use half of it.
const MAX_BYTES: usize = 2 * PENDING_BYTES;

/// The queue counts each request as its payload plus this many bytes, because even an empty request
/// costs the leader some work.
const REQUEST_OVERHEAD: usize = 256;

/// A client that states no timeout has probably given up a request if it has not resent it for this long.
const ABANDON_TIMEOUT: Limit<Duration> =
    Limit::new(Duration::from_secs(3), Site::EarlyAbandonment, Duration::from_millis(20));

/// A queued request, with the quota of its client if the client has one.
pub type WaitingRequest = (Command, Option<Arc<Quota>>);

#[derive(Debug)]
pub(super) struct Waiting {
    queue: FairQueue<Id, WaitingRequest>,
    /// When the client of each queued request gives up. A resent request only updates this, and is not queued again.
    deadlines: AHashMap<(Id, RequestId), Deadline>,
    abandon_timeout: Duration,
}

/// The time at which a client stops waiting for an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    pub(super) at: Instant,
    /// False if the time is only a guess, because the client has stated no timeout.
    pub(super) is_stated: bool,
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
            deadlines: AHashMap::new(),
            abandon_timeout: buggify.limit(ABANDON_TIMEOUT),
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        let are_equal = self.deadlines.len() == self.queue.len();
        holds(are_equal, "a request waits twice, or is remembered after it has left the queue")?;
        self.queue.invariants()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }

    pub(super) fn contains(&self, src: Id, id: RequestId) -> bool {
        self.deadlines.contains_key(&(src, id))
    }

    pub(super) fn has_requests_of(&self, src: Id) -> bool {
        self.queue.has_items_of(src)
    }

    /// Estimates how many queued requests, and how many bytes of payload, would be served before `request`.
    pub(super) fn ahead_of(&self, src: Id, request: CommandRef<'_>) -> Amount {
        let ahead = self.queue.ahead_of(src, REQUEST_OVERHEAD + request.payload.len());
        let bytes = ahead.bytes.saturating_sub(ahead.items * REQUEST_OVERHEAD);
        Amount { items: ahead.items, bytes }
    }

    /// Queues a request, unless it is already queued. Returns false if the request was dropped
    /// because its client has used up its share of the queue.
    pub(super) fn push(
        &mut self,
        sender: Sender<'_>,
        request: CommandRef<'_>,
        now: Instant,
    ) -> bool {
        let bytes = REQUEST_OVERHEAD + request.payload.len();
        let to_owned = || (request.to_command(), sender.quota.cloned());
        if !self.contains(sender.id, request.id) && !self.queue.push(sender.id, bytes, to_owned) {
            return false;
        }
        let at = now + sender.timeout.unwrap_or(self.abandon_timeout);
        let deadline = Deadline { at, is_stated: sender.timeout.is_some() };
        self.deadlines.insert((sender.id, request.id), deadline);
        true
    }

    /// Removes and returns the next request. Discards any request ahead of it whose client has given up.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Id, WaitingRequest, Deadline)> {
        while let Some((src, (request, quota))) = self.queue.pop() {
            if let Some(deadline) = self.deadlines.remove(&(src, request.id))
                && now < deadline.at
            {
                return Some((src, (request, quota), deadline));
            }
        }
        None
    }
}
