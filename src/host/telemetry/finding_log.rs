//! Logs the health problems of a role (a member's leader or acceptor), without repeating them at every check.
//!
//! A **finding** is one result of a health check, such as "has heard of no primary". It is logged
//! when it appears, when its severity changes, every few minutes while it lasts, and when it ends.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::env::rate_limit::RateLimit;
use crate::status::{HealthState, RoleFinding, topic};

/// A problem that persists is logged again at this interval, so that an operator who reads only the
/// end of the log still sees it.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct FindingLog {
    /// The problems that have been logged and have not ended, keyed by topic and name. Each has the
    /// severity and the time of its last log line.
    logged: BTreeMap<(String, String), (HealthState, Instant)>,
    /// Limits the rate of log lines. A suppressed line is logged by a later call of `update`, if it still applies.
    rate: RateLimit,
}

impl Default for FindingLog {
    fn default() -> Self {
        FindingLog { logged: BTreeMap::new(), rate: RateLimit::of_events() }
    }
}

impl FindingLog {
    /// Compares the role's current health problems (`findings`) with those logged before. Logs each problem that is
    /// new, has ended, has changed in severity, or is due for a reminder.
    pub(super) fn update(&mut self, role: &str, findings: &[RoleFinding], now: Instant) {
        // Skip the finding that the role is still waiting to be admitted to Paxos after its start. `Admission` already
        // logs that wait, so it would appear twice.
        let is_logged_here = |finding: &&RoleFinding| {
            finding.state > HealthState::Healthy && finding.about != topic::WAITS
        };
        let current = || findings.iter().filter(is_logged_here);
        self.logged.retain(|(about, name), _| {
            let lasts = current().any(|finding| finding.about == *about && finding.name == *name);
            if lasts || !self.rate.allows(now) {
                return true;
            }
            tracing::info!(event = "finding", role, about, name, "{role}: {about}/{name} is over");
            false
        });
        for RoleFinding { about, name, state, words } in current() {
            let key = (about.clone(), name.clone());
            let last = self.logged.get(&key);
            let is_up_to_date =
                last.is_some_and(|(logged, at)| logged == state && now < *at + REMINDER_INTERVAL);
            if is_up_to_date || !self.rate.allows(now) {
                continue;
            }
            self.logged.insert(key, (*state, now));
            if *state == HealthState::Degraded {
                tracing::warn!(event = "finding", role, about, name, "{role}: {words}");
            } else {
                tracing::error!(event = "finding", role, about, name, "{role}: {words}");
            }
        }
    }
}
