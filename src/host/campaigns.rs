//! Shortens a leader's wait for its next campaign where a long one would only delay service.
//!
//! An election timeout is long so that it outlasts a primary that is busy. The protocol may have the timer run out at
//! any time, so this changes nothing that is checked.

use std::ops::Range;
use std::time::Duration;

use super::outbox::{Outbox, TimerOrder};
use super::view::View;
use crate::membership::party::Party;
use crate::paxos::{Ballot, Instance, Stance, Timer};

/// A leader that listens for so many heartbeats hears a primary, if there is one.
const HEARTBEATS: u32 = 8;

/// Failed campaigns widen the range of the election timeout, but only up to this multiple of its start, or up to this
/// time if that is longer. Otherwise a leader would still wait for minutes when the cause of the failures is over.
const MAX_BACKOFF: (u32, Duration) = (4, Duration::from_secs(2));

#[derive(Debug, Default)]
pub struct Campaigns {
    /// The time for which a leader listens for a primary; `None` if it always waits for an election timeout.
    listens_for: Option<Duration>,
    has_started: bool,
    last_resignation: Option<Resignation>,
}

/// A leader has given up its ballot, because the acceptors did not answer in time.
#[derive(Clone, Copy, Debug)]
struct Resignation {
    ballot: Ballot,
    /// The end of the log at that time.
    end: Instance,
    /// False if nothing was decided since the resignation before. The trouble may then lie with this leader, and the
    /// others get their chance.
    tries_again_soon: bool,
}

impl Campaigns {
    pub fn new(heartbeat: Option<Duration>) -> Self {
        let listens_for = heartbeat.map(|interval| interval * HEARTBEATS);
        Campaigns { listens_for, ..Campaigns::default() }
    }

    /// Changes the duration of the election timer, if the leader has just set it.
    pub(super) fn pace(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(order) = out.timers.get_mut(&Timer::Election) else { return };
        let TimerOrder::Set(Range { start, end }) = *order else { return };
        let short = self.listens_for.map_or(start, |time| time.min(start));
        let is_first = !std::mem::replace(&mut self.has_started, true);
        *order = if self.tries_again_soon(view) {
            // After a stall, the others first hear this leader's old heartbeats, and wait for a whole timeout. Its
            // pre-vote shows when the acceptors are back, and deposes nobody until then.
            TimerOrder::SetExactly(short)
        } else if is_first && short < start {
            // The whole cluster may be starting.
            TimerOrder::Set(short..short + short / 2)
        } else {
            let (factor, time) = MAX_BACKOFF;
            TimerOrder::Set(start..end.min(time.max(start * factor)))
        };
    }

    /// Returns true if the leader has resigned, has heard of no other campaign since, and may try again first.
    fn tries_again_soon(&mut self, view: View<'_>) -> bool {
        let Some(leader) = view.leader() else { return false };
        let ballot = leader.seen();
        let is_own = ballot != Ballot::NONE && Party::Leader(ballot.leader) == view.me.party();
        if !is_own || !matches!(leader.stance(), Stance::Follower(None)) {
            return false;
        }
        let resignation = match self.last_resignation {
            Some(last) if last.ballot == ballot => last,
            last => {
                let tries_again_soon = last.is_none_or(|last| last.end < view.end());
                Resignation { ballot, end: view.end(), tries_again_soon }
            }
        };
        self.last_resignation = Some(resignation);
        resignation.tries_again_soon && self.listens_for.is_some()
    }
}
