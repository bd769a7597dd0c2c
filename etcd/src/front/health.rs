//! Finds out whether this member is **healthy**, which means that a write here would be done, and whether it votes.
//!
//! A linearizable read does not show that a write would be done: another follower can relay it. So a **probe** takes the
//! way of a write, through the member's client to the primary, which asks a quorum. It is a read there, and needs no disk.

use std::time::Duration;

use synod::{Instance, Outcome};
use tokio::sync::{Notify, watch as latest};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Front;
use crate::api::*;
use crate::store::PROBE;

/// If a probe has no answer for this long, clients are told that there is no leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between two probes for which nobody asks, and the shorter one after a probe has failed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two looks at a member that waits for its vote.
const JOIN_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Health {
    /// False from the start until the member votes, or has caught up if it is meant to be a learner.
    has_joined: latest::Sender<bool>,
    /// All calls share one probe at a time. Anybody may ask for the health, and must not fill the member's client.
    wants_probe: Notify,
    has_probed: Notify,
}

impl Front {
    /// Keeps `has_quorum` up to date, by one probe after the other.
    pub(super) async fn probe_quorum(&self) {
        let mut earlier_write = self.last_write();
        loop {
            let began = Instant::now();
            let read = timeout(PROBE_TIMEOUT, self.reader.current());
            let (reaches_primary, read) = tokio::join!(self.reaches_primary(earlier_write), read);
            earlier_write = self.last_write();
            let has_quorum = reaches_primary && read.is_ok_and(|view| view.is_ok());
            if *self.has_quorum.borrow() != has_quorum {
                self.has_quorum.send_replace(has_quorum);
            }
            self.health.has_probed.notify_waiters();
            let interval = if has_quorum { PROBE_INTERVAL } else { RETRY_INTERVAL };
            tokio::select! {
                () = sleep_until(began + interval) => {}
                () = self.health.wants_probe.notified() => {}
            }
        }
    }

    /// Returns true if the primary answers a probe, or has done a write of this member after `earlier_write`.
    async fn reaches_primary(&self, earlier_write: Instance) -> bool {
        if self.last_write() > earlier_write {
            return true;
        }
        let is_answered = match self.client.read(PROBE, PROBE_TIMEOUT) {
            Ok(probe) => matches!(probe.await, Outcome::Done(_)),
            Err(_) => false,
        };
        // An overloaded primary may refuse the probe, and still do writes.
        is_answered || self.last_write() > earlier_write
    }

    /// Fails unless the next probe shows that a write would be done. A member that has just started must also have its
    /// vote, because a rollout stops the next member at this signal.
    pub(super) async fn check_health(&self) -> Result<()> {
        require(*self.has_quorum.borrow(), NO_LEADER)?;
        let mut has_joined = self.health.has_joined.subscribe();
        let joined = timeout(PROBE_TIMEOUT, has_joined.wait_for(|has_joined| *has_joined));
        require(joined.await.is_ok(), NO_LEADER)?;
        let probed = self.health.has_probed.notified();
        self.health.wants_probe.notify_one();
        probed.await;
        require(*self.has_quorum.borrow(), NO_LEADER)
    }

    /// Returns the reason why this member cannot serve, in etcd's words, or `None` if it can.
    pub async fn health(&self, is_serializable: bool, counts_alarms: bool) -> Option<&'static str> {
        if self.metrics.state_differs() {
            return Some("ALARM CORRUPT");
        }
        if !is_serializable && self.check_health().await.is_err() {
            return Some("RAFT NO LEADER");
        }
        let view = if is_serializable { self.local().await } else { self.current().await };
        match view {
            Ok(view) if view.meta.import != 0 => Some("IMPORT NOT FINISHED"),
            Ok(view) if counts_alarms && !view.meta.alarms.is_empty() => Some("ALARM NOSPACE"),
            Ok(_) => None,
            Err(why) if why == CORRUPT => Some("ALARM CORRUPT"),
            Err(_) => Some("RAFT NO LEADER"),
        }
    }

    /// Returns true if this member is a voter, and the others have admitted its disk.
    pub fn votes(&self) -> bool {
        self.voters().contains(&self.name) && self.metrics.admitted_roles() == self.roles
    }

    /// Waits until this member has the part for which it was added. A new voter is a learner at first.
    pub(super) async fn wait_until_joined(&self) {
        while !self.votes() && !self.stays_learner().await {
            sleep(JOIN_INTERVAL).await;
        }
        self.health.has_joined.send_replace(true);
    }

    async fn stays_learner(&self) -> bool {
        let Ok(view) = self.local().await else { return false };
        let plan = view.meta.plan(&self.name).filter(|plan| plan.is_addition());
        self.is_learner() && plan.is_none_or(|plan| plan.is_learner)
    }
}
