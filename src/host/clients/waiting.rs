//! The requests for which a leader has no room yet.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use stateright::actor::Id;

use crate::net::shares::{Amount, FairQueue};
use crate::paxos::limits::PENDING_BYTES;
use crate::paxos::{Command, CommandRef, RequestId};
use crate::wire::keys::Quota;

/// One sender can have half of this.
const ROOM: Amount = Amount { items: 32 * 1024, bytes: 2 * PENDING_BYTES };

/// The work for a request apart from its payload, as a number of bytes.
const REQUEST: usize = 256;

/// A request that was not repeated for so long is dropped, because its client has probably given up.
const ABANDONED: Duration = Duration::from_secs(3);

/// A request, and the quota of its sender.
pub type WaitingRequest = (Command, Option<Arc<Quota>>);

#[derive(Debug)]
pub(super) struct Waiting {
    queue: FairQueue<Id, WaitingRequest>,
    /// When each request in the queue has last arrived. Repetitions take no room.
    arrived: AHashMap<(Id, RequestId), Instant>,
}

impl Default for Waiting {
    fn default() -> Self {
        Waiting { queue: FairQueue::new(ROOM), arrived: AHashMap::new() }
    }
}

impl Waiting {
    /// A queue for only this many requests.
    pub(super) fn short(items: usize) -> Self {
        Waiting { queue: FairQueue::new(Amount { items, ..ROOM }), arrived: AHashMap::new() }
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
            if self.arrived.remove(&(src, request.0.id)).is_some_and(|at| now < at + ABANDONED) {
                return Some((src, request));
            }
        }
    }
}
