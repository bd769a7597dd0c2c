//! Checks that a primary takes no new put of the tenant once the tenant's entries have reached their quota.

use std::collections::BTreeSet;

use synod_machine::kv::KvStore;
use synod_paxos::RequestId;

use super::store::may_write;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::keys::tenant_quota;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};
use crate::wire::keys::Quota;

#[derive(Debug)]
pub struct QuotaChecker {
    quota: Quota,
    /// The primaries at which the quota was reached after their last turn. The tenant never deletes anything.
    full: BTreeSet<Place>,
    /// The tenant's requests that some leader has taken. A copy of one may come again at any time.
    taken: BTreeSet<RequestId>,
}

impl QuotaChecker {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let quota = tenant_quota(cluster.settings.quota);
        QuotaChecker { quota, full: BTreeSet::new(), taken: BTreeSet::new() }
    }

    pub(super) fn check(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let role = cluster.role_at(turn.place);
        let Some(leader) = role.leader() else { return Ok(()) };
        if self.quota.bytes == u64::MAX {
            return Ok(());
        }
        let has_led = turn.before.leads.is_some() && turn.before.leads == turn.after.leads;
        let was_full = self.full.remove(&turn.place) && has_led;
        for command in turn.steps.iter().flat_map(|step| &step.submitted) {
            let number = command.id.client.number;
            let is_tenants = self.quota.client_number(number) == number;
            if is_tenants
                && may_write(&command.payload)
                && self.taken.insert(command.id)
                && was_full
            {
                fail!("{} takes {command}, although the quota of its client is full", role.party);
            }
        }
        if let Some(store) = leader.executor().machine().downcast_ref::<KvStore>()
            && store.footprint_of(self.quota.prefix.as_bytes()) >= self.quota.bytes
        {
            self.full.insert(turn.place);
        }
        Ok(())
    }
}
