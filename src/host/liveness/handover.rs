//! Lets a primary hand over to a follower if its links [lose packets](super::packet_loss), if
//! [nobody can dial it](super::reachability), or if it cannot save its snapshot, and so refuses all writes.
//!
//! The log stays in memory until a saved snapshot covers it. So if the log grows too long while a snapshot is being
//! saved, the primary makes writes wait. A follower that has saved a later snapshot than the primary has a shorter log,
//! and can serve writes. Only such followers are asked to take over. Otherwise, a cluster whose disks are all full
//! would hold useless elections.

use std::time::{Duration, Instant};

use synod_paxos::{LeaderId, Timer};

use crate::host::outbox::{Input, Outbox};
use crate::host::view::View;
use crate::membership::party::Party;

/// How long writes may wait for a snapshot before the primary hands over. Saving a large snapshot takes seconds. If
/// saving has failed, the primary hands over at once.
pub const MAX_WAIT: Duration = Duration::from_secs(10);

/// How long the primary waits for a follower to take over before it asks the next one. The follower may be down.
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub struct Handover {
    /// When this primary's writes began to wait for its snapshot; `None` if they are not waiting.
    waits_since: Option<Instant>,
    /// The follower that was asked last, and when.
    asked: Option<(LeaderId, Instant)>,
}

impl Handover {
    /// Asks a follower to take over if the links are bad, or if writes are waiting for the snapshot, and either they have
    /// waited too long or saving it has failed. `has_failed` returns true in the last case.
    pub fn poll(
        &mut self,
        has_bad_links: bool,
        has_failed: impl FnOnce() -> bool,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let (Some(leader), Some(setup)) = (view.leader(), view.setup) else { return };
        if !view.is_primary() || !(has_bad_links || leader.must_wait_for_snapshot(setup)) {
            *self = Handover::default();
            return;
        }
        let waits_since = *self.waits_since.get_or_insert(view.now);
        let is_due = has_bad_links || has_failed() || view.now >= waits_since + MAX_WAIT;
        if !is_due || self.asked.is_some_and(|(_, at)| view.now < at + INTERVAL) {
            return;
        }
        let is_better = |it: &LeaderId| {
            let is_ahead = || leader.snapshots().leaders_ahead().any(|ahead| ahead == *it);
            Party::Leader(*it) != view.me.party() && (has_bad_links || is_ahead())
        };
        let successors = || setup.members.electable().filter(is_better);
        let last = self.asked.map(|(successor, _)| successor);
        if let Some(successor) = successors().find(|it| Some(*it) > last).or(successors().next()) {
            self.asked = Some((successor, view.now));
            out.submit(Input::Timer(Timer::HandoverTo(successor)));
        }
    }
}
