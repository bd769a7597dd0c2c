//! Shortens a leader's election timeout where the full timeout would only prolong an outage.
//!
//! A **leader** is a Paxos proposer: a follower, a candidate, or the **primary** (Raft's leader). A **campaign** is a
//! candidate's attempt to become primary.
//!
//! The election timeout is long so that followers do not replace a primary that is merely busy. This service shortens
//! it in three cases:
//!
//! - The leader has just started, so the cluster may have no primary at all.
//! - The leader has **resigned**: it stepped down as primary or candidate, because the acceptors did not answer in
//!   time.
//! - The back-off after failed campaigns has grown too long.
//!
//! The service also lengthens the timeout of a leader with a long [backlog](crate::host::clients::backlog) of commands that it has not
//! applied yet. The election then goes to another leader, which can serve at once.
//!
//! The protocol is safe no matter when a timer expires, so these adjustments do not affect what the model checker
//! verifies.

use std::ops::Range;
use std::time::Duration;

use synod_paxos::{Ballot, Instance, Stance, Timer};

use crate::host::outbox::{Outbox, TimerOrder};
use crate::host::view::View;
use crate::membership::party::Party;

/// The length of the shortened election timeout, in heartbeat intervals. A member uses it after it starts or steps
/// down. It is long enough to hear from a primary, if there is one.
const SHORT_TIMEOUT_HEARTBEATS: u32 = 8;

/// Failed campaigns raise the upper bound of the random election timeout, but only to this multiple
/// of its lower bound. Without a cap, a leader could wait for minutes after the fault has ended.
const MAX_BACKOFF_FACTOR: u32 = 4;

/// Failed campaigns may always raise the election timeout to this duration, even if that is more than
/// [`MAX_BACKOFF_FACTOR`] allows.
const MIN_BACKOFF_CAP: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Campaigns {
    /// The shorter election timeout that applies after starting or stepping down; `None` if the full timeout always
    /// applies.
    short_timeout: Option<Duration>,
    /// True once the leader has set its first election timer.
    has_started: bool,
    last_resignation: Option<Resignation>,
}

/// Records that this leader stepped down as primary or candidate, because the acceptors did not answer in time.
#[derive(Clone, Copy, Debug)]
struct Resignation {
    ballot: Ballot,
    /// The end of the committed log when this leader stepped down.
    end: Instance,
    /// Whether this leader may campaign again before its peers do. False if nothing was committed since it last stepped
    /// down, because the fault may then lie with this leader itself.
    tries_again_soon: bool,
}

impl Campaigns {
    pub fn new(heartbeat: Option<Duration>) -> Self {
        let short_timeout = heartbeat.map(|interval| interval * SHORT_TIMEOUT_HEARTBEATS);
        Campaigns { short_timeout, ..Campaigns::default() }
    }

    /// Adjusts the election timeout, if the leader has just put an order to set that timer into the outbox.
    pub(crate) fn pace(
        &mut self,
        is_far_behind: impl FnOnce() -> bool,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let Some(order) = out.timers.get_mut(&Timer::Election) else { return };
        let TimerOrder::Set(Range { start, end }) = *order else { return };
        let short = self.short_timeout.map_or(start, |timeout| timeout.min(start));
        let is_first = !self.has_started;
        self.has_started = true;
        *order = if self.tries_again_soon(view) {
            // This leader has resigned, perhaps because the other members have stalled. When they resume, they first
            // read its old heartbeats, and then wait a full timeout before they campaign. So the cluster recovers
            // sooner if this leader retries early. Retrying deposes nobody: until the acceptors answer again, the
            // leader sends only pre-votes.
            TimerOrder::SetExactly(short)
        } else if is_first && short < start {
            // This member has just started, maybe with the whole cluster. A full timeout would delay the first
            // election.
            TimerOrder::Set(short..short + short / 2)
        } else {
            let cap = MIN_BACKOFF_CAP.max(start * MAX_BACKOFF_FACTOR);
            let end = end.min(cap);
            let delay = if is_far_behind() { end } else { Duration::ZERO };
            TimerOrder::Set(start + delay..end + delay)
        };
    }

    /// Returns true if this leader should campaign again before its peers do. It should if it has stepped down, and has
    /// seen no higher ballot (Raft's term) since. It should not if it has stepped down twice with no commit in between.
    fn tries_again_soon(&mut self, view: View<'_>) -> bool {
        let Some(leader) = view.leader() else { return false };
        let ballot = leader.seen();
        let is_own = ballot != Ballot::NONE && Party::Leader(ballot.leader) == view.me.party();
        if !is_own || !matches!(leader.stance(), Stance::Follower(None)) {
            return false;
        }
        let resignation = match self.last_resignation {
            Some(last) if last.ballot == ballot => last,
            previous => {
                let tries_again_soon = previous.is_none_or(|previous| previous.end < view.end());
                Resignation { ballot, end: view.end(), tries_again_soon }
            }
        };
        self.last_resignation = Some(resignation);
        resignation.tries_again_soon && self.short_timeout.is_some()
    }
}
