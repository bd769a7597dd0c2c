//! Notices tell strangers why they do not get an answer.
//!
//! A host counts and drops all datagrams that come from another cluster or are addressed to another role. If the sender
//! expects an answer, the host sends a notice. A notice is one small datagram with the names of the role and the
//! cluster at this address. A host limits the rate at which it sends notices. Notices are only shown to people and do
//! not affect the protocol, with one exception: if a notice shows that another member of the same cluster has a
//! different configuration, a role that has never run does not take part.

use serde::{Deserialize, Serialize};

use super::{Framed, Kind};
use crate::membership::identity::{Brief, ClusterIdentity, shown};

/// The answer to a datagram that comes from another cluster or is addressed to another role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The name of the role at this address, such as "n2/leader".
    pub here: String,
    /// The cluster of the role at this address.
    pub cluster: Brief,
}

impl Framed for Notice {
    const KIND: Kind = Kind::Notice;
}

impl Notice {
    /// Describes this notice to a member. The identity `cluster` has the name of the member's own state machine.
    pub fn to_member(&self, cluster: &ClusterIdentity) -> String {
        match self.cluster.other_machine(cluster) {
            Some(machine) => format!(
                "{} runs the state machine {machine}, and not {}: members with different state machines never take \
                 part together",
                shown(&self.here),
                cluster.machine
            ),
            None => self.in_words("a member", cluster),
        }
    }

    /// Describes this notice to a sender that expected the role `expected` of the cluster `cluster` at this address.
    pub fn in_words(&self, expected: &str, cluster: &ClusterIdentity) -> String {
        let here = shown(&self.here);
        let differences = Brief::differences(&self.cluster, &cluster.brief(), None).join("; ");
        if !self.cluster.is_of(cluster) {
            format!(
                "{here} of another cluster, {}, is where {expected} of {} should be: look at the \
                 addresses in the file",
                self.cluster.called(),
                cluster.called()
            )
        } else if differences.is_empty() {
            format!("{here} is where {expected} should be: look at the addresses in the file")
        } else {
            format!(
                "{here} is of this cluster by another file: {differences}. All members and clients \
                 must have the file that the journals were made with"
            )
        }
    }
}
