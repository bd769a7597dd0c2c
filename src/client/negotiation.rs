//! Finds out whether a cluster speaks QUIC, before a client sends it anything that could be secret.
//!
//! A cluster that began before version 8 of the protocol switches once all its members are upgraded, and a client's file
//! does not tell of that. So the client holds its frames back, and asks for the membership instead, in a plain datagram.
//! The answer has a tag, and repeats a random number. Nobody without the key can make the client fall back.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::bounded::{BoundedQueue, Measure};
use crate::membership::party::Party;
use crate::wire::gossip::GossipMessage;

/// Beyond this number of bytes, or this age, the oldest frames are lost. Their senders repeat them.
const MAX_HELD_BYTES: usize = 1 << 20;
const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Held {
    to: Party,
    frame: Vec<u8>,
    since: Instant,
}

#[derive(Debug)]
struct Bytes;

impl Measure<Held> for Bytes {
    fn weight(held: &Held) -> usize {
        size_of::<Held>() + held.frame.len()
    }
}

#[derive(Debug)]
pub(super) struct Negotiation {
    token: u64,
    /// Invariant: this changes only while `held` is locked.
    is_over: AtomicBool,
    held: Mutex<BoundedQueue<Held, Bytes>>,
}

impl Negotiation {
    pub(super) fn new(token: u64) -> Self {
        let held = Mutex::new(BoundedQueue::new(MAX_HELD_BYTES));
        Negotiation { token, is_over: AtomicBool::new(false), held }
    }

    fn held(&self) -> MutexGuard<'_, BoundedQueue<Held, Bytes>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a frame, and returns the question to send in its place. Returns `None` if the frame may be sent.
    #[inline]
    pub(super) fn hold(
        &self,
        to: Party,
        frame: &[u8],
        clock: impl FnOnce() -> Instant,
    ) -> Option<GossipMessage> {
        if self.is_over.load(Relaxed) {
            return None;
        }
        let mut held = self.held();
        if self.is_over.load(Relaxed) {
            return None;
        }
        held.push_evicting(Held { to, frame: frame.to_vec(), since: clock() });
        // Each later epoch is sent in full to somebody who names the first.
        let stage = (0, true);
        Some(GossipMessage { stage, asks: true, token: self.token, ..GossipMessage::default() })
    }

    pub(super) fn is_answered_by(&self, message: &GossipMessage) -> bool {
        message.token == self.token && !message.role.is_empty()
    }

    /// Ends the negotiation, and returns the frames that are still worth sending.
    pub(super) fn end(&self, now: Instant) -> Vec<(Party, Vec<u8>)> {
        let mut held = self.held();
        self.is_over.store(true, Relaxed);
        let recent = held.drain().filter(|held| now < held.since + MAX_AGE);
        recent.map(|held| (held.to, held.frame)).collect()
    }
}
