//! Activates a new version of the state machine once all leaders have it.
//!
//! While a primary has a newer version than the active one, it asks the other leaders at regular intervals for their
//! newest versions. Once all leaders have answered, the primary proposes a command that activates the newest common
//! version. All leaders activate this version at the same place in the log. A leader that has restarted with an older
//! program in the meantime stops there.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{Effects, Host, HostedActor};
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::paxos::{Command, Message};
use crate::status::{Report, StatusRequest};
use crate::storage::journal::Journal;

/// The interval at which a primary asks the other leaders for their versions.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Rollout {
    /// The newest version that each other leader reported in the last poll.
    newest: BTreeMap<Party, u32>,
    /// The time of the next poll; `None` before the first one.
    asks_at: Option<Instant>,
}

impl Rollout {
    pub(super) fn hear(&mut self, from: Party, report: &Report) {
        if let Report::Versions(Some(versions)) = report {
            self.newest.insert(from, versions.newest);
        }
    }
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Asks the other leaders for their versions if it is time to do so, and proposes a version that all leaders have.
    pub(super) fn roll_out(&mut self, effects: &mut Effects) {
        let leader = self.state.as_leader().filter(|it| self.held.is_none() && it.is_current());
        let Some(leader) = leader else { return };
        let (machine, end) = (leader.executor().machine(), leader.learner().first_unchosen());
        let (newest, active, now) = (machine.version(), machine.active(), self.environment.now());
        if newest <= active || self.rollout.asks_at.is_some_and(|at| now < at) {
            return;
        }
        let rollout = Rollout { asks_at: Some(now + INTERVAL), ..Rollout::default() };
        let answers = std::mem::replace(&mut self.rollout, rollout).newest;
        let others = self.other_leaders();
        let common =
            others.iter().try_fold(newest, |newest, other| Some(newest.min(*answers.get(other)?)));
        if let Some(version) = common.filter(|version| *version > active) {
            tracing::info!(
                "{}: all leaders have version {version} of the state machine",
                self.me.name()
            );
            self.tell(self.id, Message::Request(Command::activate(version, end)), effects);
        }
        for other in others.into_iter().filter_map(Party::id) {
            self.send_one(other, &StatusRequest::Versions);
        }
    }
}
