//! The state that the two roles of one member (server) share, although each role has its own host (event loop). The
//! **acceptor** stores proposed log entries, each as a **vote**. The **leader** applies the committed entries and takes
//! snapshots, whether it is the primary (Raft's leader) or a follower.
//!
//! A host uses this state to change incoming protocol messages in two ways. It puts the log entries back into messages
//! that were [sent without them](super::references). And it [lowers trim points](Common::hold_back), which tell an
//! acceptor how much of its log to delete. The models in `tests/library/references.rs` check both changes with this same code.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_paxos::limits::LOG_SLACK;
use synod_paxos::{Instance, Message, acceptor};

use super::references::Proposals;

/// An acceptor normally keeps its log entries until its own member has a snapshot that covers them. Once the entries
/// exceed this many bytes, the acceptor deletes old ones without waiting for that snapshot.
const MAX_HELD_BYTES: u64 = 4 * LOG_SLACK;

/// The state that the leader and the acceptor of one member share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Common {
    pub proposals: Proposals,
    /// The first log position that the leader's last durable snapshot does not cover. It is `None` unless the member
    /// runs both roles, leader and acceptor.
    pub kept: Option<Instance>,
}

/// A handle by which the threads of a member's leader and acceptor reach their [`Common`] state.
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
    /// Records that the member's leader has a durable snapshot of the log before position `until`.
    pub fn on_kept(&mut self, until: Instance) {
        if let Some(kept) = &mut self.kept {
            *kept = until;
        }
    }

    /// Rewrites a `Trimmed` message, which tells an acceptor to delete old log entries. The acceptor then deletes only
    /// entries that its own member's snapshot covers. Returns true if the message was changed.
    ///
    /// This leaves no gap between the snapshot and the remaining entries, so `synod recover` can rebuild the whole
    /// state from this one disk.
    pub fn hold_back(&self, message: &mut Message, acceptor: &acceptor::State) -> bool {
        let (epoch, &Message::Trimmed { until }) = message.parts() else { return false };
        let Some(kept) = self.kept else { return false };
        let is_snapshot_behind = kept < until;
        // If the acceptor lacks a vote below the trim point, its disk has a gap anyway.
        let must_lower = is_snapshot_behind
            && until <= acceptor.first_missing()
            && acceptor.bytes() as u64 <= MAX_HELD_BYTES;
        if must_lower {
            *message = Message::Trimmed { until: kept }.in_epoch(epoch);
        }
        must_lower
    }
}
