//! Tries out what a change of members will depend on, before the change is made.
//!
//! A tool names the new addresses to all roles. Each role looks them up itself, and sends a probe there. The role at the
//! address tells the tool whose probes have arrived.

use serde::{Deserialize, Serialize};
use synod_paxos::AcceptorId;

/// The part of a [`GossipMessage`](super::gossip::GossipMessage) that belongs to a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trial {
    /// A tool asks for probes to these addresses, and for the role's findings.
    Ask {
        /// The name of the trial, which its probes repeat.
        number: u64,
        addresses: Vec<String>,
    },
    Probe(u64),
    Found(Findings),
}

/// What a role tells a tool that plans a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The name of the trial.
    pub number: u64,
    /// The roles whose probes of this trial have arrived.
    pub reached_by: Vec<String>,
    /// The acceptors that do not answer this leader.
    pub silent: Vec<AcceptorId>,
    /// The size of a leader's state machine.
    pub state: Option<Room>,
    /// The largest state that the role's memory allows, and its free disk.
    pub room: Room,
}

/// Sizes in memory and on disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    pub memory: u64,
    pub disk: u64,
}

impl Room {
    /// The room of a role whose system does not tell.
    pub const UNKNOWN: Room = Room { memory: u64::MAX, disk: u64::MAX };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::gossip::GossipMessage;
    use crate::wire::keys::Access;
    use crate::wire::{Header, encode_one, open};

    #[test]
    fn a_trial_needs_the_key_of_a_member() {
        let trial = Some(Trial::Ask { number: 1, addresses: vec!["node4:7101".to_owned()] });
        let plain = GossipMessage { asks: true, ..GossipMessage::default() };
        for gossip in [plain.clone(), GossipMessage { trial, ..plain.clone() }] {
            let frame = encode_one(Header::NOBODYS, &gossip).unwrap();
            let frame = open(&frame).unwrap();
            assert_eq!(frame.message::<GossipMessage>().unwrap(), gossip);
            assert_eq!(Access::Writer.permits(&frame), gossip.trial.is_none());
        }
    }
}
