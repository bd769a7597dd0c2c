//! Activates a new version of the state machine once all leaders have it.
//!
//! While a primary has a newer version than the active one, it asks the other leaders at regular intervals for their
//! newest versions. Once all leaders have answered, the primary proposes a command that activates the newest common
//! version. All leaders activate this version at the same place in the log. A leader that has restarted with an older
//! program in the meantime stops there.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::host::outbox::{Input, Outbox, Parcel};
use crate::host::view::View;
use crate::membership::party::Party;
use crate::paxos::Command;
use crate::status::StatusRequest;

/// The interval at which a primary asks the other leaders for their versions.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Rollout {
    /// The newest version that each other leader reported in the last poll.
    newest: BTreeMap<Party, u32>,
    /// The time of the next poll; `None` before the first one.
    asks_at: Option<Instant>,
    /// True if the last poll has ended with a submitted version.
    has_submitted: bool,
}

impl Rollout {
    pub(super) fn hear(&mut self, from: Party, newest: u32) {
        self.newest.insert(from, newest);
    }

    /// Returns true if all leaders have answered with a newer version. Waiting for the next poll would give the first
    /// commands of a new cluster the behaviour of version 0.
    fn may_end_early(&self, active: u32, view: View<'_>) -> bool {
        !self.has_submitted
            && view.other_leaders().all(|peer| self.newest.get(&peer) > Some(&active))
    }

    /// Asks the other leaders for their versions if it is time to do so, and submits a version that all leaders have.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader().filter(|it| view.takes_part && it.is_current()) else {
            return;
        };
        let machine = leader.executor().machine();
        let (newest, active) = (machine.version(), machine.active());
        if newest <= active || self.asks_at > Some(view.now) && !self.may_end_early(active, view) {
            return;
        }
        self.asks_at = Some(view.now + INTERVAL);
        let answers = std::mem::take(&mut self.newest);
        let common = view
            .other_leaders()
            .try_fold(newest, |newest, it| Some(newest.min(*answers.get(&it)?)));
        self.has_submitted = common > Some(active);
        if let Some(version) = common.filter(|version| *version > active) {
            tracing::info!(
                "{}: all leaders have version {version} of the state machine",
                view.me.name()
            );
            out.submit(Input::Own(Command::activate(version, view.end())));
        }
        view.other_leader_ids()
            .for_each(|to| out.send(to, Parcel::StatusRequest(StatusRequest::Versions)));
    }
}
