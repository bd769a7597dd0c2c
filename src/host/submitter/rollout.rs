//! Activates a new version of the state machine once all leaders have it.
//!
//! While a primary has a newer version than the active one, it asks the other leaders at regular intervals for their
//! newest versions. Once all leaders have answered, the primary proposes a command that activates the newest common
//! version. All leaders activate this version at the same place in the log. A leader that has restarted with an older
//! program in the meantime stops there.
//!
//! A leader that knows no primary asks too, and proposes that command first if it is elected. Otherwise the commands
//! that wait for a new cluster would get the behaviour of version 0.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::host::outbox::{Input, Outbox, Parcel};
use crate::host::view::View;
use crate::membership::party::Party;
use crate::paxos::{Command, Stance};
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

    pub(super) fn peers(&self) -> impl Iterator<Item = Party> {
        self.newest.keys().copied()
    }

    pub(super) fn retain_peers(&mut self, keeps: impl Fn(Party) -> bool) {
        self.newest.retain(|peer, _| keeps(*peer));
    }

    /// Asks the other leaders for their versions if it is time to do so. A primary submits a version that all have.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader().filter(|_| view.takes_part) else { return };
        let machine = leader.executor().machine();
        if machine.version() <= machine.active() {
            return;
        }
        let is_due = self.asks_at <= Some(view.now);
        if leader.is_current() {
            // A version that all have named need not wait for the next poll.
            if is_due || !self.has_submitted && self.common_version(view).is_some() {
                out.inputs.extend(self.activation(view).map(Input::Own));
                self.ask(view, out);
            }
        } else if is_due && matches!(leader.stance(), Stance::Follower(None)) {
            self.ask(view, out);
        }
    }

    /// Returns the command that activates a newer version, if all leaders have one. The caller must submit it.
    pub(super) fn activation(&mut self, view: View<'_>) -> Option<Command> {
        let version = self.common_version(view);
        self.has_submitted = version.is_some();
        let version = version?;
        tracing::info!(
            "{}: all leaders have version {version} of the state machine",
            view.me.name()
        );
        Some(Command::activate(version, view.end()))
    }

    /// Returns the newest version that all leaders have named in the last poll, if it is not active yet.
    fn common_version(&self, view: View<'_>) -> Option<u32> {
        let machine = view.leader()?.executor().machine();
        // A leader may have gone back to an older program since a poll of long ago.
        let is_recent = self.asks_at.is_some_and(|at| view.now < at + INTERVAL);
        let mut version = machine.version();
        for peer in view.other_leaders() {
            if !is_recent {
                return None;
            }
            version = version.min(*self.newest.get(&peer)?);
        }
        (version > machine.active()).then_some(version)
    }

    fn ask(&mut self, view: View<'_>, out: &mut Outbox) {
        self.asks_at = Some(view.now + INTERVAL);
        self.newest.clear();
        for leader in view.other_leader_ids() {
            out.send(leader, Parcel::StatusRequest(StatusRequest::Versions));
        }
    }
}
