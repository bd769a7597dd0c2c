//! Logs each finding of a role when it begins, now and then while it lasts, and when it ends.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::env::rate_limit::RateLimit;
use crate::status::{HealthState, RoleFinding, topic};

/// The time after which a lasting finding is logged again, so that the end of a log has it.
const REMINDER: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct FindingLog {
    /// The state with which each finding was last logged, and when, by its topic and its name.
    logged: BTreeMap<(String, String), (HealthState, Instant)>,
    /// A line that this limit suppresses is logged at a later call.
    rate: RateLimit,
}

impl Default for FindingLog {
    fn default() -> Self {
        FindingLog { logged: BTreeMap::new(), rate: RateLimit::of_events() }
    }
}

impl FindingLog {
    /// Logs how these findings of the role with this name differ from the earlier ones.
    pub(super) fn update(&mut self, role: &str, findings: &[RoleFinding], now: Instant) {
        // Admission logs for whom a role waits.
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
            let is_known = last.is_some_and(|(logged, at)| logged == state && now < *at + REMINDER);
            if is_known || !self.rate.allows(now) {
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
