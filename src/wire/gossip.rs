//! Gossip messages spread the members of an epoch.

use serde::{Deserialize, Serialize};
use synod_base::codec::{self, DecodeError};
use synod_paxos::{DiskId, Epoch, Instance, LeaderId};

use super::trial::Trial;
use super::{Framed, Kind};
use crate::membership::{Membership, Stage};

/// What a role or an operator's tool says about itself, and about the cluster's members.
///
/// A gossip message is addressed to whoever listens at an address, so its header names no role. Later versions may
/// [append fields](codec::extensible).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipMessage {
    /// The name of the sender's role; empty for a tool.
    pub role: String,
    pub disk: DiskId,
    /// The name of the sender's state machine.
    pub machine: String,
    /// The newest version of the protocol that the sender speaks.
    pub speaks: u8,
    pub stage: Stage,
    /// The epoch of that stage, if the addressee has named an earlier one.
    pub epoch: Option<Epoch>,
    /// True if the sender expects an answer.
    pub asks: bool,
    /// An answer repeats this number.
    pub token: u64,
    /// The epoch in which the sender's actor acts; `None` until the role takes part.
    pub reached: Option<u32>,
    pub is_primary: bool,
    /// For tools: the roles that have greeted the sender, as long as it does not take part.
    pub hears: Vec<String>,
    /// From tools: a Close that a primary is to propose, or nothing.
    #[serde(with = "serde_bytes")]
    pub close: Vec<u8>,
    pub trial: Option<Trial>,
    /// From tools: the leader to which a primary is to hand over.
    pub successor: Option<LeaderId>,
    /// For tools: the end of a leader's log.
    pub end: Option<Instance>,
    /// Whether the sender reaches the addressee at its address, and not only on the connection that the addressee has opened
    /// from another one. It is `None` in an answer, and if the sender cannot tell yet.
    pub is_at_address: Option<bool>,
}

impl GossipMessage {
    /// The membership that this gossip message tells of, if it is later than the known one.
    pub fn news(&self, known: &Membership) -> Option<Membership> {
        let (number, is_released) = Some(self.stage).filter(|stage| *stage > known.stage())?;
        let epoch = [&known.epoch].into_iter().chain(&self.epoch).find(|it| it.number == number)?;
        Membership::of(epoch, is_released)
    }
}

impl Framed for GossipMessage {
    const KIND: Kind = Kind::Gossip;

    fn take(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        codec::extensible::decode(std::mem::take(bytes))
    }
}
