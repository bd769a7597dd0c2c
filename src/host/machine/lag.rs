//! Tracks how far a member's log is behind that of the primary, and whether the member is still
//! replaying its log.
//!
//! A restarted member **replays**: it applies commands again that it had applied before the restart. If such a command
//! makes the state machine panic again, the host must not report the panic as a new one.

use std::time::{Duration, Instant};

use synod_paxos::{Instance, Stance, leader};

use crate::env::earlier;

/// A restarted follower still counts as replaying for this long after it has reached the commit index in the primary's
/// heartbeat. The commit index in a new primary's first heartbeat may be lower than what the follower had applied
/// before its restart.
const REPLAY_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Lag {
    /// The end of the primary's committed log according to its last heartbeat, like Raft's `leaderCommit`.
    primary_end: Instance,
    /// When this member counts as having finished replaying the commands from before its restart; `None` until it first
    /// catches up with the primary.
    replays_until: Option<Instant>,
}

impl Lag {
    pub fn on_heartbeat(&mut self, primary_end: Instance) {
        self.primary_end = primary_end;
    }

    /// Checks whether `leader` has caught up since its start, and if so, sets the time at which its
    /// replay of old commands counts as finished.
    pub fn look(&mut self, leader: &leader::State, now: Instant) {
        let has_caught_up = self.behind(leader.learner().first_unchosen()) == 0;
        let replay_ends = match leader.stance() {
            Stance::Primary(_) if leader.is_current() => Some(now),
            Stance::Follower(Some(_)) if has_caught_up => Some(now + REPLAY_GRACE),
            _ => None,
        };
        self.replays_until = earlier(self.replays_until, replay_ends);
    }

    /// Returns by how many entries a log that ends at `end` is behind the primary's committed log.
    pub fn behind(&self, end: Instance) -> u64 {
        self.primary_end.0.saturating_sub(end.0)
    }

    /// Returns true if the leader may still be applying commands that it had already applied before
    /// it was restarted.
    pub fn replays(&self, now: Instant) -> bool {
        self.replays_until.is_none_or(|until| now < until)
    }
}
