//! The changes of members that clients have asked for, and that are not made yet.
//!
//! At etcd, a member is added or given a new URL first, and started afterwards. synod changes its members only once the
//! new one runs, so that the cluster never waits for a vote that cannot come. A [`Plan`] spans the time between. It
//! decides nothing about quorums: only synod's own log does.
//!
//! ```text
//! MemberAdd     ADDED --> STARTED --> DONE
//!                            '------> WITHDRAWN, by MemberRemove
//! MemberUpdate  MOVING -------------> DONE
//! ```

use super::{MAX_MEMBERS, Meta, Plan, Published};
use crate::api::*;

/// The stages of a [`Plan`].
pub const ADDED: i32 = 0;
pub const STARTED: i32 = 1;
/// The plan stays, because a change that adds the member may still be under way, and must then be undone.
pub const WITHDRAWN: i32 = 2;
pub const MOVING: i32 = 3;
/// No stored plan has this stage.
pub const DONE: i32 = 4;

const MAX_PLANS: usize = 64;

impl Plan {
    /// Returns true if clients see a member that has not joined, or not completely.
    pub fn is_addition(&self) -> bool {
        matches!(self.stage, ADDED | STARTED)
    }
}

impl Meta {
    pub fn plan(&self, name: &str) -> Option<&Plan> {
        self.plans.iter().find(|plan| plan.name == name)
    }

    pub fn published(&self, name: &str) -> Option<&Published> {
        self.members.iter().find(|member| member.name == name)
    }

    pub(super) fn publish(&mut self, member: Published) {
        self.members.retain(|known| known.name != member.name);
        self.members.insert(0, member);
        self.members.truncate(MAX_MEMBERS);
    }

    /// Takes a member's plan to the stage of `next`, if its current stage allows that.
    pub(super) fn advance_plan(&mut self, next: Plan) -> Result<()> {
        let Some(current) = self.plan(&next.name).cloned() else {
            return match next.stage {
                ADDED | MOVING => self.set_plan(next),
                STARTED => Err(MEMBER_NOT_FOUND),
                _ => Ok(()),
            };
        };
        match (current.stage, next.stage) {
            (ADDED | STARTED, STARTED) => {
                self.set_plan(Plan { stage: STARTED, etcd_name: next.etcd_name, ..current })
            }
            (ADDED | STARTED | MOVING, MOVING) => {
                self.set_plan(Plan { peer_urls: next.peer_urls, ..current })
            }
            (STARTED, WITHDRAWN) => self.set_plan(Plan { stage: WITHDRAWN, ..current }),
            (ADDED | MOVING, WITHDRAWN) => {
                self.plans.retain(|plan| plan.name != current.name);
                Ok(())
            }
            // With other URLs, the plan has changed while it was carried out.
            (STARTED | MOVING, DONE) if current.peer_urls == next.peer_urls => {
                self.complete(current);
                Ok(())
            }
            (_, DONE | WITHDRAWN) => Ok(()),
            _ => Err(MEMBER_NOT_FOUND),
        }
    }

    fn set_plan(&mut self, plan: Plan) -> Result<()> {
        let has_same_url = |other: &Plan| {
            other.name != plan.name
                && other.stage != WITHDRAWN
                && other.peer_urls.iter().any(|url| plan.peer_urls.contains(url))
        };
        require(!self.plans.iter().any(has_same_url), PEER_URL_EXISTS)?;
        if let Some(stored) = self.plans.iter_mut().find(|stored| stored.name == plan.name) {
            *stored = plan;
            return Ok(());
        }
        if self.plans.len() >= MAX_PLANS {
            let oldest = self.plans.iter().position(|plan| plan.stage == WITHDRAWN);
            self.plans.remove(oldest.ok_or(TOO_MANY_PLANS)?);
        }
        self.plans.push(plan);
        Ok(())
    }

    /// The member may not have published its URLs yet, and must not vanish from the list meanwhile.
    fn complete(&mut self, Plan { name, etcd_name, peer_urls, .. }: Plan) {
        self.plans.retain(|plan| plan.name != name);
        let known = self.published(&name).cloned();
        self.publish(Published {
            peer_urls,
            ..known.unwrap_or(Published { name, etcd_name, ..default() })
        });
    }
}
