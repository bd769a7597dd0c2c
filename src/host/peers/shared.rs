//! What the leader and the acceptor of one member share, although each has its own host.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_paxos::limits::LOG_SLACK;
use synod_paxos::{Instance, State, acceptor};

use super::proposals::Proposals;

/// Once an acceptor's votes exceed this many bytes, it trims them without waiting for its own member's snapshot.
const MAX_HELD_BYTES: u64 = 4 * LOG_SLACK;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Common {
    pub proposals: Proposals,
    /// The end of the leader's last durable snapshot; `None` unless the member has both roles.
    pub kept: Option<Instance>,
}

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
    pub fn has_both_roles(&self) -> bool {
        self.kept.is_some()
    }

    /// Follows the snapshots and the trimming of a role.
    pub fn follow(&mut self, state: &State) {
        match state {
            State::Leader(leader) => {
                if let Some(kept) = &mut self.kept {
                    *kept = leader.snapshots().kept_until();
                }
                let epoch = leader.epoch().number;
                self.proposals.forget_epochs_before(epoch);
                self.proposals.trim(epoch, leader.snapshots().first_needed());
            }
            State::Acceptor(acceptor) => {
                if let Some(oldest) = acceptor.epochs().next() {
                    self.proposals.forget_epochs_before(oldest.epoch().number);
                }
                for own in acceptor.epochs() {
                    self.proposals.trim(own.epoch().number, own.trimmed());
                }
            }
            State::Client(_) => {}
        }
    }

    /// Returns the trim point that the acceptor is told in place of this one. It deletes only votes that its own member's
    /// snapshot covers, so that `synod recover` finds the whole state on this one disk.
    pub fn trim_point(&self, announced: Instance, acceptor: &acceptor::State) -> Instance {
        // If the acceptor lacks a vote below the trim point, its disk has a gap anyway.
        let may_wait =
            announced <= acceptor.first_missing() && acceptor.bytes() as u64 <= MAX_HELD_BYTES;
        match self.kept {
            Some(kept) if may_wait => kept.min(announced),
            _ => announced,
        }
    }
}
