//! The requests for which a leader has no room yet.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use stateright::actor::Id;

use crate::env::buggify::{Buggify, Limit, Site};
use crate::net::shares::{Amount, FairQueue};
use crate::paxos::limits::PENDING_BYTES;
use crate::paxos::{Command, CommandRef, Invariants, RequestId, holds};
use crate::wire::keys::Quota;

/// One sender can have half of each.
const MAX_REQUESTS: Limit = Limit::new(32 * 1024, Site::ShortQueue, 8);
const MAX_BYTES: usize = 2 * PENDING_BYTES;

/// The work for a request apart from its payload, as a number of bytes.
const REQUEST: usize = 256;

/// A request that was not repeated for so long is dropped, because its client has probably given up.
const ABANDONED: Limit<Duration> =
    Limit::new(Duration::from_secs(3), Site::EarlyAbandonment, Duration::from_millis(20));

/// A request, and the quota of its sender.
pub type WaitingRequest = (Command, Option<Arc<Quota>>);

#[derive(Debug)]
pub(super) struct Waiting {
    queue: FairQueue<Id, WaitingRequest>,
    /// When each request in the queue has last arrived. Repetitions take no room.
    arrived: AHashMap<(Id, RequestId), Instant>,
    abandoned_after: Duration,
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
            abandoned_after: buggify.limit(ABANDONED),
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

    /// Returns false if the sender has used up its share.
    pub(super) fn push(
        &mut self,
        src: Id,
        request: CommandRef<'_>,
        quota: Option<&Arc<Quota>>,
        now: Instant,
    ) -> bool {
        let kept = || (request.to_command(), quota.cloned());
        let waits = self.arrived.contains_key(&(src, request.id))
            || self.queue.push(src, REQUEST + request.payload.len(), kept);
        if waits {
            self.arrived.insert((src, request.id), now);
        }
        waits
    }

    pub(super) fn pop(&mut self, now: Instant) -> Option<(Id, WaitingRequest)> {
        loop {
            let (src, request) = self.queue.pop()?;
            let arrived = self.arrived.remove(&(src, request.0.id));
            if arrived.is_some_and(|at| now < at + self.abandoned_after) {
                return Some((src, request));
            }
        }
    }
}
