//! A receipt tells a client that a busy primary has queued its request, or has refused it.
//!
//! Receipts are not part of the protocol. They change only when a client sends, and never an outcome: a refusal is
//! about one copy of a request, and another copy may have been taken. Only a client that states its
//! [timeout](super::Header::timeout) gets receipts.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_paxos::RequestId;

use super::{Framed, Kind};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub id: RequestId,
    /// True if the primary has the request, and false if it has dropped this copy.
    pub is_taken: bool,
    wait_millis: u32,
}

impl Receipt {
    /// The primary has the request, and expects to answer after `wait`.
    pub fn taken(id: RequestId, wait: Duration) -> Self {
        Receipt { id, is_taken: true, wait_millis: super::millis(wait) }
    }

    /// The primary has no time for the request. The client should come back after `wait`.
    pub fn refused(id: RequestId, wait: Duration) -> Self {
        Receipt { id, is_taken: false, wait_millis: super::millis(wait) }
    }

    /// Returns the time for which the client should not repeat the request.
    pub fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_millis.into())
    }
}

impl Framed for Receipt {
    const KIND: Kind = Kind::Receipts;
}
