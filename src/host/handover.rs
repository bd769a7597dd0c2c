//! Lets a primary hand over if it refuses all writes because its own snapshot does not reach the disk.
//!
//! The log would outgrow the memory, so writes wait until the snapshot is saved. A follower with a later snapshot has
//! a shorter log, and can serve. No other one is asked, so no elections follow if all disks are full.

use std::time::{Duration, Instant};

use super::outbox::{Input, Outbox};
use super::view::View;
use crate::paxos::{LeaderId, Timer};

/// The time for which writes may wait for a snapshot that has not failed. A large one takes seconds.
pub const MAX_WAIT: Duration = Duration::from_secs(10);

/// The time after which the next follower is asked. The last one may be down.
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub struct Handover {
    /// Since when this primary's writes wait for its snapshot.
    waits_since: Option<Instant>,
    /// The follower that was asked last, and when.
    asked: Option<(LeaderId, Instant)>,
}

impl Handover {
    /// Asks a follower to take over, if it is time for that. `has_failed` says whether the snapshot has failed.
    pub(super) fn poll(
        &mut self,
        has_failed: impl FnOnce() -> bool,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let (Some(leader), Some(setup)) = (view.leader(), view.setup) else { return };
        if !view.is_primary() || !leader.must_wait_for_snapshot(setup) {
            *self = Handover::default();
            return;
        }
        let waits_since = *self.waits_since.get_or_insert(view.now);
        let is_due = has_failed() || view.now >= waits_since + MAX_WAIT;
        if !is_due || self.asked.is_some_and(|(_, at)| view.now < at + INTERVAL) {
            return;
        }
        let successors =
            || leader.snapshots().leaders_ahead().filter(|it| setup.members.is_electable(*it));
        let last = self.asked.map(|(successor, _)| successor);
        if let Some(successor) = successors().find(|it| Some(*it) > last).or(successors().next()) {
            self.asked = Some((successor, view.now));
            out.submit(Input::Timer(Timer::HandoverTo(successor)));
        }
    }
}
