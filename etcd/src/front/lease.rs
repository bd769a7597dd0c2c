//! The service Lease. Renewals go through the log, so each member knows when a lease ends.

use bytes::Bytes;

use super::Front;
use super::login::now;
use super::response_memory::Reservation;
use crate::api::*;
use crate::store::auth::{Access, Rights};
use crate::store::budget::Budget;
use crate::store::{Caller, Command, Store};

/// The most renewals in one command. Their reply must fit into 32 KiB.
pub const MAX_RENEWALS: usize = 512;
/// What a lease counts in the list of leases, in bytes.
const LISTED_LEASE_BYTES: usize = 16;

impl Front {
    /// Proposes a command about leases, and returns a response for each lease.
    async fn propose_for_leases(
        &self,
        caller: &Caller,
        command: Command,
    ) -> Result<Vec<LeaseResponse>> {
        let (header, mut reply) = self.propose(caller, command).await?;
        for lease in &mut reply.leases {
            lease.header = header.clone();
        }
        Ok(reply.leases)
    }

    pub async fn grant(
        &self,
        caller: &Caller,
        request: LeaseGrantRequest,
    ) -> Result<LeaseResponse> {
        let command = Command { grant: Some(request), ..self.command_with_quota() };
        self.propose_for_leases(caller, command).await?.pop().ok_or(RESPONSE_LOST)
    }

    pub async fn revoke(&self, caller: &Caller, lease: LeaseId) -> Result<Acknowledgement> {
        let (header, _) =
            self.propose(caller, Command { revoke: Some(lease), ..default() }).await?;
        Ok(Acknowledgement { header })
    }

    pub async fn renew(&self, caller: &Caller, ids: Vec<i64>) -> Result<Vec<LeaseResponse>> {
        self.propose_for_leases(caller, Command { renew: ids, ..default() }).await
    }

    pub async fn time_to_live(
        &self,
        caller: &Caller,
        request: LeaseTimeToLiveRequest,
        reservation: &mut Reservation,
    ) -> Result<LeaseResponse> {
        let id = request.id;
        let command = Command { time_to_live: Some(LeaseId { id }), ..default() };
        let mut response =
            self.propose_for_leases(caller, command).await?.pop().ok_or(RESPONSE_LOST)?;
        if request.keys {
            let view = self.local().await?;
            let caller = caller.clone();
            let now = now(&view);
            let job = move |store: &Store, budget: &mut Budget| {
                let keys = list_keys(store, id, budget)?;
                store.rights(&caller, now)?.check_lease(id, Access::Read)?;
                Ok(keys)
            };
            (_, response.keys) = self.build_read(view, reservation, usize::MAX, job).await?;
        }
        Ok(response)
    }

    pub async fn leases(
        &self,
        caller: &Caller,
        reservation: &mut Reservation,
    ) -> Result<LeaseLeasesResponse> {
        let view = self.current().await?;
        let caller = caller.clone();
        let now = now(&view);
        let job = move |store: &Store, budget: &mut Budget| {
            list_leases(store, store.rights(&caller, now)?, budget)
        };
        let (header, leases) = self.build_read(view, reservation, usize::MAX, job).await?;
        Ok(LeaseLeasesResponse { header, leases })
    }
}

fn list_keys(store: &Store, lease: i64, budget: &mut Budget) -> Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    for key in store.keys.of_lease(lease, Bytes::new()) {
        budget.spend_keys(1)?;
        budget.spend_bytes(key.len() + size_of::<Bytes>())?;
        keys.push(key);
    }
    Ok(keys)
}

/// As at etcd, it fails if any lease has a key that the caller may not read.
fn list_leases(store: &Store, rights: Rights<'_>, budget: &mut Budget) -> Result<Vec<LeaseId>> {
    let mut leases = Vec::new();
    for id in store.leases.by_deadline() {
        budget.spend_keys(1)?;
        budget.spend_bytes(LISTED_LEASE_BYTES)?;
        rights.check_lease(id, Access::Read)?;
        leases.push(LeaseId { id });
    }
    Ok(leases)
}
