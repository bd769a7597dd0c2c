//! How far a leader is behind the primary.

use std::time::{Duration, Instant};

use crate::paxos::{Instance, Message, Stance, leader};

/// Once a follower has caught up with the primary, it gets this much longer to learn all commands from before its own
/// start. The first heartbeat of a new primary may not cover all of these commands yet.
const SETTLING: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Lag {
    /// The first instance whose chosen decree the primary did not know when it sent its last heartbeat.
    primary_knows: Instance,
    /// The time at which the leader has applied all commands from before its start, once that is known.
    replays_until: Option<Instant>,
}

impl Lag {
    #[inline]
    pub(super) fn hear(&mut self, message: &Message) {
        if let Message::Heartbeat { chosen, .. } = message.parts().1 {
            self.primary_knows = *chosen;
        }
    }

    pub(super) fn look(&mut self, leader: &leader::State, now: Instant) {
        let has_caught_up = self.behind(leader.learner().first_unchosen()) == 0;
        let settles = match leader.stance() {
            Stance::Primary(_) if leader.is_current() => Some(now),
            Stance::Follower(Some(_)) if has_caught_up => Some(now + SETTLING),
            _ => None,
        };
        self.replays_until = self.replays_until.into_iter().chain(settles).min();
    }

    /// The number of instances that the primary knows beyond this one.
    pub fn behind(&self, end: Instance) -> u64 {
        self.primary_knows.0.saturating_sub(end.0)
    }

    /// True if the leader may still apply commands that it has already applied before its start.
    pub fn replays(&self, now: Instant) -> bool {
        self.replays_until.is_none_or(|until| now < until)
    }
}
