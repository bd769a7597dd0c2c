//! The service Lease. Renewals go through the log, so each member knows when a lease ends.

use super::Front;
use super::output::Share;
use crate::api::*;
use crate::store::Command;

/// The most renewals in one command. Their reply must fit into 32 KiB.
pub const MOST_RENEWALS: usize = 512;

impl Front {
    async fn leases_of(&self, command: Command) -> Result<Vec<LeaseResponse>> {
        let (header, reply) = self.propose(command).await?;
        Ok(reply
            .leases
            .into_iter()
            .map(|it| LeaseResponse { header: header.clone(), ..it })
            .collect())
    }

    pub async fn grant(&self, request: LeaseGrantRequest) -> Result<LeaseResponse> {
        self.leases_of(Command { grant: Some(request), ..self.growing() })
            .await?
            .pop()
            .ok_or(RESPONSE_LOST)
    }

    pub async fn revoke(&self, lease: LeaseId) -> Result<Acknowledgement> {
        let (header, _) = self.propose(Command { revoke: Some(lease), ..default() }).await?;
        Ok(Acknowledgement { header })
    }

    pub async fn renew(&self, ids: Vec<i64>) -> Result<Vec<LeaseResponse>> {
        self.leases_of(Command { renew: ids, ..default() }).await
    }

    pub async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
        share: &mut Share,
    ) -> Result<LeaseResponse> {
        let command = Command { time_to_live: Some(LeaseId { id: request.id }), ..default() };
        let mut response = self.leases_of(command).await?.pop().ok_or(RESPONSE_LOST)?;
        if request.keys {
            let view = self.local().await?;
            let list = move || {
                let keys: Vec<_> = view.leases.keys(request.id).cloned().collect();
                let bytes = keys.iter().map(|key| key.len() + size_of_val(key)).sum();
                Ok((keys, bytes))
            };
            response.keys = self.work(share, list).await?;
        }
        Ok(response)
    }

    pub async fn leases(&self, share: &mut Share) -> Result<LeaseLeasesResponse> {
        let view = self.current().await?;
        let header = self.header_of(&view);
        let list = move || {
            let leases: Vec<_> = view.leases.iter().map(|(id, _)| LeaseId { id }).collect();
            let bytes = 16 * leases.len();
            Ok((LeaseLeasesResponse { header: header.clone(), leases }, bytes))
        };
        self.work(share, list).await
    }
}
