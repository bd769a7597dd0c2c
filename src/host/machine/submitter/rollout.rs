//! Activates a new version of the state machine once all leaders (the primary and its followers) have that version.
//!
//! While a primary has a newer version than the active one, it regularly asks the followers for their newest versions.
//! Once all have answered, the primary proposes a command that activates the newest common version. So all leaders
//! switch at the same log position. A leader that has meanwhile restarted with an older program stops at that position.
//!
//! A follower that knows no primary also asks for the versions, so that the activation can be its first command if it
//! is elected. Otherwise a new cluster would apply its first client commands with version 0.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_paxos::{Command, Stance};

use crate::host::outbox::{Input, Outbox, Parcel};
use crate::host::view::View;
use crate::membership::party::Party;
use crate::status::StatusRequest;

/// The interval at which a member asks its peers which versions of the state machine they have.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Rollout {
    /// The newest version of the state machine that each peer has, from its answer since the peers were last asked.
    newest: BTreeMap<Party, u32>,
    /// When the peers are next asked for their versions of the state machine; `None` until they are first asked.
    next_poll_at: Option<Instant>,
    /// True if the last call of `activation` returned a command to switch versions. The primary then waits until
    /// `next_poll_at` before it submits another such command.
    has_submitted: bool,
}

impl Rollout {
    pub(super) fn on_version(&mut self, from: Party, newest: u32) {
        self.newest.insert(from, newest);
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = Party> {
        self.newest.keys().copied()
    }

    pub(super) fn retain_peers(&mut self, keeps: impl Fn(Party) -> bool) {
        self.newest.retain(|peer, _| keeps(*peer));
    }

    /// Regularly asks the peers which versions of the state machine they have, while this member has a newer version
    /// than the active one. On a primary, also activates a newer version once all peers have it.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        let machine = leader.executor().machine();
        if !view.is_admitted || machine.version() <= machine.active() {
            return;
        }
        let is_poll_due = self.next_poll_at <= Some(view.now);
        if leader.is_current() {
            // Activate the newer version as soon as all peers are known to have it, even if `is_poll_due` is false.
            // Until the activation, commands are still applied with the old version.
            if is_poll_due || (!self.has_submitted && self.common_version(view).is_some()) {
                if let Some(activation) = self.activation(view) {
                    out.submit(Input::Own(activation));
                }
                self.send_poll(view, out);
            }
        } else if is_poll_due && matches!(leader.stance(), Stance::Follower(None)) {
            self.send_poll(view, out);
        }
    }

    /// Returns the command that activates a newer version of the state machine, if this member and all its peers have
    /// that version. The caller must submit the command.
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

    /// Returns the newest version of the state machine that this member and all its peers have, if it is newer than the
    /// active one. Returns `None` unless every peer has recently told its version.
    fn common_version(&self, view: View<'_>) -> Option<u32> {
        let machine = view.leader()?.executor().machine();
        // Do not trust a peer's old answer about its version: the peer may have been downgraded since.
        let is_recent = self.next_poll_at.is_some_and(|at| view.now < at + POLL_INTERVAL);
        let mut version = machine.version();
        for peer in view.other_leaders() {
            if !is_recent {
                return None;
            }
            version = version.min(*self.newest.get(&peer)?);
        }
        (version > machine.active()).then_some(version)
    }

    /// Forgets which versions of the state machine the peers have, and asks them all again.
    fn send_poll(&mut self, view: View<'_>, out: &mut Outbox) {
        self.next_poll_at = Some(view.now + POLL_INTERVAL);
        self.newest.clear();
        for leader in view.other_leader_ids() {
            out.send(leader, Parcel::StatusRequest(StatusRequest::Versions));
        }
    }
}
