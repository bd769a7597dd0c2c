//! Everything that a host needs to start. A member reads it from the role's folder, and may adjust it before the start.

use super::admission::Admission;
use super::clients::Clients;
use super::digests::Digests;
use super::divergence::Divergence;
use super::gossip::Gossip;
use super::neighbour::Neighbour;
use super::readers::Readers;
use super::replication::Replication;
use super::replication::references::Proposals;
use super::replication::shared::{Common, Shared};
use super::reporter::Reporter;
use super::snapshots::Snapshots;
use super::submitter::Submitter;
use crate::env::Environment;
use crate::env::bell::Bell;
use crate::env::buggify::Buggify;
use crate::membership::party::Party;
use crate::paxos::{Instance, Storage};
use crate::storage::recording::Recorder;
use crate::wire::me::Me;

/// A role that is ready to start.
#[derive(Debug)]
pub struct Prepared<A, J> {
    pub me: Me,
    pub actor: A,
    /// The records that the actor saved before this start; `None` if it never saved any.
    pub storage: Option<Storage>,
    pub journal: J,
    pub recorder: Recorder,
    pub neighbour: Neighbour,
    pub services: PreparedServices,
}

#[derive(Debug, Default)]
pub struct PreparedServices {
    /// `None` for a role without a folder, which is admitted at once.
    pub admission: Option<Admission>,
    /// `None` for a role without a folder, whose membership never changes.
    pub gossip: Option<Gossip>,
    pub replication: Replication,
    /// `None` for an acceptor.
    pub leader: Option<LeaderServices>,
    /// Wakes the threads that wait for the role to be admitted.
    pub bell: Bell,
    /// The problems that the application has reported. It reports them only to the first role of its member.
    pub reporter: Reporter,
    /// The simulator's settings for the services that [`Prepared::together`] creates.
    pub buggify: Buggify,
}

/// The services that only a leader has.
#[derive(Debug)]
pub struct LeaderServices {
    pub clients: Clients,
    pub submitter: Submitter,
    pub snapshots: Snapshots,
    /// `None` for a leader without a folder.
    pub divergence: Option<Divergence>,
    pub readers: Readers,
    pub digests: Digests,
}

impl<A, J> Prepared<A, J> {
    /// Prepares a role without a folder, which has saved nothing yet.
    pub fn new(me: Me, actor: A, journal: J, environment: &Environment) -> Self {
        let mut services = PreparedServices::default();
        if let Party::Leader(_) = me.party() {
            services.leader = Some(LeaderServices {
                clients: Clients::default(),
                submitter: Submitter::new(environment, None),
                snapshots: Snapshots::default(),
                divergence: None,
                readers: Readers::default(),
                digests: Digests::default(),
            });
        }
        Prepared {
            me,
            actor,
            storage: None,
            journal,
            recorder: Recorder::default(),
            neighbour: Neighbour::default(),
            services,
        }
    }

    /// Connects the leader and the acceptor of one member. They are then admitted together, and a command that one of
    /// them has received need not be sent to the other.
    ///
    /// Their messages to each other bypass the network. The caller must take them from one host with
    /// [`take_local`](crate::net::pump::Turn::take_local), and give them to the other.
    pub fn together(roles: Vec<&mut Self>) {
        let kept = (roles.len() > 1).then_some(Instance(0));
        let buggify = roles.first().map_or(Buggify::NONE, |role| role.services.buggify);
        let shared = Shared::new(Common { kept, proposals: Proposals::new(buggify) });
        let mut admissions = Vec::new();
        for (role, neighbour) in roles.into_iter().zip(Neighbour::pair()) {
            role.neighbour = neighbour;
            let Prepared { me, services, .. } = role;
            services.replication = Replication::new(me, shared.clone(), buggify);
            if let Some(admission) = &mut services.admission {
                admission.was_named =
                    services.gossip.as_ref().is_none_or(|gossip| gossip.was_named(me));
                admissions.push(admission);
            }
        }
        Admission::together(admissions.into_iter());
    }
}
