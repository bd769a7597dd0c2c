//! Drops the copies of reads that a slow primary is still working on.
//!
//! A client sends a read again if the answer is late. The protocol answers each copy, because it remembers nothing of a
//! read. If reads are slow, the copies would make them slower still, until none is answered in time.
//!
//! Looking for copies costs time too. So it is done only after a turn in which the
//! state machine has used up its [time slice](crate::host::liveness::time_slice).

use ahash::AHashSet;
use stateright::actor::Id;
use synod_paxos::{RequestId, leader};

#[derive(Debug, Default)]
pub struct RepeatedReads {
    is_on: bool,
    /// The reads that were unanswered when this turn began, or have arrived since, each with its client.
    current: AHashSet<(Id, RequestId)>,
    /// The reads of the previous turn. Their answers may still be on the way to the clients.
    previous: AHashSet<(Id, RequestId)>,
}

impl RepeatedReads {
    /// Turns the search for copies on or off for the next turn. The caller passes this member's state as `slow_primary`
    /// if the member is the primary and has just used up its time slice. `None` turns the search off.
    #[inline]
    pub fn end_turn(&mut self, slow_primary: Option<&leader::State>) {
        if let Some(primary) = slow_primary {
            self.is_on = true;
            self.previous = std::mem::replace(&mut self.current, primary.waiting_reads().collect());
        } else if self.is_on {
            *self = RepeatedReads::default();
        }
    }

    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns true if this request is a read that the primary already had in this turn or the previous one. Remembers a
    /// new read. Always returns false while the search for copies is off.
    #[inline]
    pub fn is_copy(&mut self, client: Id, id: RequestId) -> bool {
        self.is_on
            && id.is_read()
            && (self.previous.contains(&(client, id)) || !self.current.insert((client, id)))
    }
}
