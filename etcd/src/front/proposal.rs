//! Hands a command to synod's client, and turns its outcome into a reply or into one of etcd's errors.

use std::time::Duration;

use prost::Message as _;
use synod::{Answer, Instance, Outcome, Pending, Rejected, SharedClient};
use tokio::runtime::Handle;

use super::admission::Permit;
use crate::api::*;
use crate::store::{Command, Reply};

/// Gets a command into the log. The store's own errors are in the reply.
pub async fn propose(
    client: &SharedClient,
    command: &Command,
    within: Duration,
) -> Result<(Instance, Reply)> {
    Proposal::submit(client, command, within)?.reply().await
}

/// A command that is under way.
pub(super) struct Proposal {
    /// `None` only while this is dropped.
    pending: Option<Pending>,
    permit: Option<Permit>,
}

impl Proposal {
    pub fn submit(client: &SharedClient, command: &Command, within: Duration) -> Result<Self> {
        match client.submit(&command.encode_to_vec(), within) {
            Ok(pending) => Ok(Proposal { pending: Some(pending), permit: None }),
            Err(synod::ClientError::Full { .. }) => Err(TOO_MANY_REQUESTS),
            Err(why) => Err(Status::new(UNAVAILABLE, why)),
        }
    }

    /// Keeps the permit for as long as synod's client has the command, even if the call ends before. Otherwise clients
    /// that leave early could fill the cluster with writes for which nobody waits.
    pub fn holding(mut self, permit: Permit) -> Self {
        self.permit = Some(permit);
        self
    }

    pub async fn reply(mut self) -> Result<(Instance, Reply)> {
        let pending = self.pending.as_mut().expect("it is not dropped");
        let outcome = (&mut *pending).await;
        if let Some(permit) = self.permit.take() {
            release(permit, &outcome);
        }
        match outcome {
            Outcome::Done(synod::Done { instance, answer: Answer::Reply(bytes), .. }) => {
                Ok((instance, Reply::decode(&*bytes).map_err(|_| RESPONSE_LOST)?))
            }
            Outcome::Done(_) => Err(RESPONSE_LOST),
            Outcome::Rejected(Rejected::TooLarge) => Err(TOO_LARGE),
            Outcome::Rejected(Rejected::NoRoom) => Err(TOO_MANY_REQUESTS),
            Outcome::Rejected(_) => Err(NO_LEADER),
            Outcome::Unknown(_) => Err(TIMEOUT),
        }
    }
}

impl Drop for Proposal {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take()
            && let Some(pending) = self.pending.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { release(permit, &pending.await) });
        }
    }
}

fn release(permit: Permit, outcome: &Outcome) {
    if matches!(outcome, Outcome::Done(_)) {
        permit.done();
    }
}
