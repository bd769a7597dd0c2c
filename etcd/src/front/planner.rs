//! Carries out the [plans](crate::store::plans) for members, at the primary.
//!
//! Each step is one of synod's checked changes, and may be repeated. So a new primary simply begins again.

use std::time::Duration;

use synod::Change;
use tokio::time::Instant;

use super::Front;
use crate::api::*;
use crate::store::plans::{DONE, MOVING, STARTED, WITHDRAWN};
use crate::store::{Caller, Plan};

/// The pause after a failure. An attempt asks all members twenty times a second, and a plan may wait for days.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The time for one step. A larger state needs several attempts, which go on where the last has ended.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

impl Front {
    pub(super) async fn carry_out_plans(&self) {
        let mut failures: Vec<(Plan, String)> = Vec::new();
        let mut retry_at = Instant::now();
        loop {
            self.next_chores().await;
            let plans = self.due_plans().await.unwrap_or_default();
            let have_all_failed =
                plans.iter().all(|plan| failures.iter().any(|(it, _)| it == plan));
            if have_all_failed && Instant::now() < retry_at {
                continue;
            }
            let earlier = std::mem::take(&mut failures);
            for plan in plans {
                if let Err(why) = self.carry_out(&plan).await {
                    let failure = (plan, why.to_string());
                    if !earlier.contains(&failure) {
                        report(&failure.0, &failure.1);
                    }
                    failures.push(failure);
                }
            }
            retry_at = Instant::now() + RETRY_INTERVAL;
        }
    }

    async fn due_plans(&self) -> Result<Vec<Plan>> {
        if !self.is_primary() {
            return Ok(Vec::new());
        }
        let is_due = |plan: &Plan| match plan.stage {
            STARTED | MOVING => true,
            WITHDRAWN => self.is_member(&plan.name),
            _ => false,
        };
        if !self.local().await?.meta.plans.iter().any(is_due) {
            return Ok(Vec::new());
        }
        // A primary that has been deposed must not add a member that has been removed since.
        Ok(self.current().await?.meta.plans.iter().filter(|plan| is_due(plan)).cloned().collect())
    }

    async fn carry_out(&self, plan: &Plan) -> Result<(), crate::Error> {
        for change in self.steps(plan).ok_or(BAD_PEER_URLS)? {
            let config = self.config.clone();
            let apply = move || change.apply(&config, STEP_TIMEOUT, |_| {}).map(drop);
            self.workers.plans.enter().await?.run(apply).await??;
        }
        Ok(self.advance_plan(&Caller::member(), Plan { stage: DONE, ..plan.clone() }).await?)
    }

    fn steps(&self, plan: &Plan) -> Option<Vec<Change>> {
        let member = self.config_at(&plan.name, &plan.peer_urls)?;
        let mut steps = Vec::new();
        match plan.stage {
            WITHDRAWN => steps.push(Change::remove(&plan.name).without_spare()),
            MOVING if self.is_member(&plan.name) => steps.push(Change::move_to(&member)),
            MOVING => {}
            _ => {
                // Each member joins as a learner first. If it fails while it fetches the state, nobody waits for it.
                if !self.voters().contains(&plan.name) {
                    steps.push(Change::add_learner(&member));
                }
                if !plan.is_learner {
                    steps.push(Change::promote(&member));
                }
            }
        }
        Some(steps)
    }
}

fn report(plan: &Plan, why: &str) {
    let url = plan.peer_urls.first().map_or("", String::as_str);
    match plan.stage {
        WITHDRAWN => tracing::warn!("cannot remove the member at {url} yet: {why}"),
        _ => {
            tracing::warn!("waits for the member at {url}, which must be reachable over UDP: {why}")
        }
    }
}
