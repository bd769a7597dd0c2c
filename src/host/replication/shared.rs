//! What the leader and the acceptor of one member know of each other.
//!
//! With this knowledge a host changes messages of the protocol, in two ways: it restores
//! [references](super::references), and it [holds back](Common::hold_back) trim points. The systems in
//! `tests/library/hosted` check both with this very code.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::references::Proposals;
use crate::paxos::limits::LOG_SLACK;
use crate::paxos::{Instance, Message, acceptor};

/// An acceptor whose votes have more bytes than this trims them without waiting for its own member's snapshot.
const HELD_BYTES: u64 = 4 * LOG_SLACK;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Common {
    pub proposals: Proposals,
    /// The end of the last durable snapshot of the member's leader; `None` unless the member has both roles.
    pub kept: Option<Instance>,
}

/// The [`Common`] of a member, for the threads of its roles.
#[derive(Clone, Debug, Default)]
pub struct Shared(Arc<Mutex<Common>>);

impl Shared {
    pub fn new(common: Common) -> Self {
        Shared(Arc::new(Mutex::new(common)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Common> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Common {
    pub fn on_kept(&mut self, until: Instance) {
        self.kept = self.kept.and(Some(until));
    }

    /// Lowers the trim point that an acceptor is told to the last snapshot of its own member. The member's disk then has
    /// the whole state by itself, for `synod recover`. Returns true if the message has changed.
    pub fn hold_back(&self, message: &mut Message, acceptor: &acceptor::State) -> bool {
        let ((epoch, Message::Trimmed { until }), Some(kept)) = (message.parts(), self.kept) else {
            return false;
        };
        let holds = kept < *until
            && *until <= acceptor.first_missing()
            && acceptor.bytes() as u64 <= HELD_BYTES;
        if holds {
            *message = Message::Trimmed { until: kept }.in_epoch(epoch);
        }
        holds
    }
}
