//! Gives the [metrics](crate::metrics) what the front knows.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::Front;
use super::cluster::member_id;
use crate::metrics::Standing;

const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(2);

impl Front {
    /// Returns the page `/metrics`.
    pub fn scrape(&self) -> String {
        let watches = self.hub.lock().watchers.figures();
        self.metrics.render(&Standing {
            names: [("cluster", &self.config.cluster), ("member", &self.name)],
            member_id: self.member_id,
            primary: self.primary(),
            is_learner: self.is_learner(),
            quota: self.limits.quota(),
            version: self.limits.advertise_version,
            is_extensive: self.limits.has_extensive_metrics,
            watches,
            id_of: &|name| member_id(&self.config, name),
        })
    }

    pub(super) async fn sample_round_trips(&self) {
        let mut interval = interval(ROUND_TRIP_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            self.metrics.sample_round_trips();
        }
    }
}
