//! Checks that a request ends without an answer only for a reason that is true.

use synod_paxos::payload::Payload;
use synod_paxos::{Context, Instance, Outcome, Rejected, RequestId, StoreFull, Unknown};

use super::ledger::Ledger;
use super::store::is_below_prefix;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};

/// The most that the store counts for an entry beside its key and its value, in bytes.
const MAX_ENTRY_OVERHEAD: usize = 256;

/// A request that has ended before its client would have given up, and is not done.
#[derive(Debug)]
pub struct Refused<'a> {
    pub command: &'a [u8],
    pub id: Option<RequestId>,
    pub outcome: &'a Outcome,
    pub full: Option<StoreFull>,
}

#[derive(Debug, Default)]
pub struct RefusalChecker {
    /// The highest instance that any leader could have given to its next command.
    horizon: Instance,
    /// The largest size that the state machine of any leader has had, in bytes.
    largest_state: u64,
}

impl RefusalChecker {
    pub(super) fn observe(&mut self, cluster: &Cluster, turn: &Turn) {
        let Some(leader) = cluster.role_at(turn.place).leader() else { return };
        let end = leader.learner().end().max(cluster.past.end());
        self.horizon = self.horizon.max(end.plus(leader.unanswered(false).0 as u64));
        if cluster.settings.store_limit.is_some() {
            self.largest_state = self.largest_state.max(leader.executor().machine().footprint());
        }
    }

    pub fn check(
        &self,
        cluster: &Cluster,
        ledger: &Ledger,
        refused: &Refused<'_>,
        holder: Holder,
    ) -> Result<(), Failure> {
        let Refused { command, id, outcome, full } = *refused;
        let is_tenant = holder == Holder::Tenant;
        let is_store = matches!(cluster.settings.program, Program::Store);
        let is_true = match (outcome, full, id) {
            (_, Some(StoreFull::FORBIDDEN), _) => {
                is_tenant && !(is_store && is_below_prefix(command))
            }
            (_, Some(StoreFull { limit, is_quota: true, .. }), _) => {
                let applied =
                    ledger.applied().filter_map(|it| Payload::decode(&it.payload).command());
                let stored = applied.filter(|command| is_below_prefix(command));
                let bytes: usize = stored.map(|put| put.len() + MAX_ENTRY_OVERHEAD).sum();
                is_tenant && limit == cluster.settings.quota && bytes as u64 >= limit
            }
            (_, Some(StoreFull { limit, .. }), _) => {
                cluster.settings.store_limit == Some(limit) && self.largest_state >= limit
            }
            // The state machine answers this read only through the log.
            (Outcome::Unknown(Unknown::Forgotten), _, Some(id)) if id.is_read() => cluster
                .new_state_machine()
                .query(Context::default(), command, &mut Vec::new())
                .is_none(),
            (Outcome::Unknown(Unknown::Forgotten), _, Some(id)) => {
                let lease_end = id.client.lease_start.plus(cluster.config.limits.lease);
                lease_end <= self.horizon || ledger.applied().any(|applied| applied.id == id)
            }
            (Outcome::Rejected(Rejected::TooLarge), ..) => {
                command.len() > cluster.new_state_machine().largest_command()
            }
            (Outcome::Rejected(Rejected::Malformed), ..) => {
                !cluster.new_state_machine().accepts(command)
            }
            _ => false,
        };
        if !is_true {
            let command = command.escape_ascii().to_string();
            let reason = full.map_or_else(|| format!("{outcome:?}"), |full| full.to_string());
            fail!("the request {id:?} for '{command:.40}' is refused without cause: {reason}");
        }
        Ok(())
    }
}
