//! What a role knows about itself and its cluster, from which it makes and checks headers.

use std::sync::Arc;

use stateright::actor::Id;

use super::Header;
use crate::membership::identity::{ClusterDigest, ClusterIdentity};
use crate::membership::party::Party;
use crate::membership::{Membership, VERSION};

#[derive(Clone, Debug)]
pub struct Me {
    party: Party,
    /// The actor's own id.
    id: Id,
    /// The first epoch that has named the role's disk; `None` while it waits for one.
    pub since: Option<u32>,
    /// The newest version of the protocol that the role speaks.
    pub speaks: u8,
    /// The channel of a client that uses a member's socket; otherwise 0.
    pub channel: u16,
    name: String,
    membership: Arc<Membership>,
    cluster: Arc<ClusterIdentity>,
    digest: ClusterDigest,
    /// The identity for other members, which has the name of the state machine that this member runs.
    running: Arc<ClusterIdentity>,
    running_digest: ClusterDigest,
}

impl Me {
    pub fn new(party: Party, cluster: Arc<ClusterIdentity>) -> Self {
        let (digest, running) = (cluster.digest(), Arc::clone(&cluster));
        let (name, membership) = (cluster.role_name(party), Arc::new(Membership::from(&*cluster)));
        let (id, since, speaks) = (party.id().unwrap_or_default(), Some(0), VERSION);
        Me {
            party,
            id,
            since,
            speaks,
            channel: 0,
            name,
            membership,
            cluster,
            digest,
            running,
            running_digest: digest,
        }
    }

    /// Sets the name of a role that need not be a founder.
    pub fn with_name(self, name: String) -> Self {
        Me { name, ..self }
    }

    pub fn with_members(self, party: Party, membership: Membership) -> Self {
        Me { party, id: party.id().unwrap_or_default(), membership: Arc::new(membership), ..self }
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// True if a header has the digest of clients and gossip messages, whoever it is addressed to.
    pub fn is_of_cluster(&self, header: &Header) -> bool {
        header.cluster == self.digest
    }

    /// Sets the name of the state machine that this member runs.
    pub fn with_machine(self, machine: &str) -> Self {
        let running = Arc::new(self.cluster.with_machine(machine));
        Me { running_digest: running.digest(), running, ..self }
    }

    pub fn party(&self) -> Party {
        self.party
    }

    pub fn id(&self) -> Id {
        self.id
    }

    /// The name of the role, such as "n2/acceptor".
    pub fn name(&self) -> String {
        self.name.clone()
    }

    /// The identity of the cluster in the configuration file.
    pub fn cluster(&self) -> &ClusterIdentity {
        &self.cluster
    }

    /// The identity of the cluster for other members, with the name of the state machine that this member runs.
    pub fn running(&self) -> &ClusterIdentity {
        &self.running
    }

    /// The digest in all datagrams between this role and the other party.
    fn digest(&self, other: Party) -> ClusterDigest {
        if other == Party::Client { self.digest } else { self.running_digest }
    }

    /// Creates the header of a datagram to the party `to`. The argument `entry_count` is the entry count of this role's
    /// journal.
    pub fn header(&self, to: Party, entry_count: u64) -> Header {
        Header {
            cluster: self.digest(to),
            from: self.party,
            to,
            channel: self.channel,
            entry_count,
            ..Header::NOBODYS
        }
    }

    /// True if a datagram with this header comes from the same cluster and is addressed to this role.
    pub fn is_meant(&self, header: &Header) -> bool {
        header.cluster == self.digest(header.from) && header.to == self.party
    }
}
