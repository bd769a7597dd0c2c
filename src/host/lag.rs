//! Tracks how far a leader's log is behind the primary's, and whether the leader is still replaying.
//!
//! A restarted leader **replays**: it applies commands again that it had applied before the restart.
//! The host needs to know this, so that it does not report their panics as new ones.

use std::time::{Duration, Instant};

use crate::env::earlier;
use crate::paxos::{Instance, Message, Stance, leader};

/// A restarted follower still counts as replaying old commands for this long after it has caught up
/// with the primary's heartbeat. The first heartbeat of a new primary may not cover all of them.
const REPLAY_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Lag {
    /// The end of the primary's chosen log according to its last heartbeat, like Raft's
    /// `leaderCommit`.
    primary_end: Instance,
    /// The time from which this leader counts as having applied all commands from before its start;
    /// `None` until it first catches up.
    replays_until: Option<Instant>,
}

impl Lag {
    /// Records the end of the primary's log if `message` is a heartbeat.
    #[inline]
    pub(super) fn hear(&mut self, message: &Message) {
        if let Message::Heartbeat { chosen, .. } = message.parts().1 {
            self.primary_end = *chosen;
        }
    }

    /// Checks whether `leader` has caught up since its start, and if so, sets the time at which its
    /// replay of old commands counts as finished.
    pub(super) fn look(&mut self, leader: &leader::State, now: Instant) {
        let has_caught_up = self.behind(leader.learner().first_unchosen()) == 0;
        let replay_ends = match leader.stance() {
            Stance::Primary(_) if leader.is_current() => Some(now),
            Stance::Follower(Some(_)) if has_caught_up => Some(now + REPLAY_GRACE),
            _ => None,
        };
        self.replays_until = earlier(self.replays_until, replay_ends);
    }

    /// Returns by how many instances a log that ends at `end` is behind the primary's.
    pub fn behind(&self, end: Instance) -> u64 {
        self.primary_end.0.saturating_sub(end.0)
    }

    /// Returns true if the leader may still be applying commands that it had already applied before
    /// it was restarted.
    pub fn replays(&self, now: Instant) -> bool {
        self.replays_until.is_none_or(|until| now < until)
    }
}
