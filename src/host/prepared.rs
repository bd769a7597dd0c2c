//! Everything that a host needs to start a leader or an acceptor. A member reads these values from the data directory,
//! and may adjust them before the start.
//!
//! A member has one or both of two **roles**: an acceptor votes, and a leader holds the state machine, even as a follower.
//! Each role has its own **host**, which runs the role's Paxos actor, and its own **journal** (write-ahead log).

use std::sync::Arc;

use synod_paxos::{Instance, Storage};

use super::catch_up::answers::Answers;
use super::catch_up::early_pages::EarlyPages;
use super::clients::Clients;
use super::clients::backlog::Backlog;
use super::liveness::handover::Handover;
use super::liveness::keep_alive::KeepAlive;
use super::machine::digests::Digests;
use super::machine::divergence::Divergence;
use super::machine::readers::Readers;
use super::machine::snapshots::Snapshots;
use super::machine::submitter::Submitter;
use super::membership::admission::Admission;
use super::membership::gossip::Gossip;
use super::peers::neighbour::Neighbour;
use super::peers::relays::Relays;
use super::replication::Replication;
use super::replication::references::Proposals;
use super::replication::shared::{Common, Shared};
use super::telemetry::reporter::Reporter;
use crate::env::Environment;
use crate::env::bell::Bell;
use crate::env::buggify::Buggify;
use crate::membership::party::Party;
use crate::net::local::LocalLink;
use crate::storage::recording::Recorder;
use crate::wire::me::Me;

/// A leader or an acceptor that is ready to start.
#[derive(Debug)]
pub struct Prepared<A, J> {
    pub me: Me,
    pub actor: A,
    /// The records that the Paxos actor saved before this start; `None` if it never saved any.
    pub storage: Option<Storage>,
    pub journal: J,
    pub recorder: Recorder,
    pub neighbour: Neighbour,
    pub services: PreparedServices,
}

#[derive(Debug, Default)]
pub struct PreparedServices {
    /// Checks with the peers that the journal is up to date; `None` without a data directory, which needs no check.
    pub admission: Option<Admission>,
    /// Spreads changes of membership; `None` without a data directory, in which case the membership is fixed.
    pub gossip: Option<Gossip>,
    pub replication: Replication,
    /// The services that only a leader has; `None` for an acceptor.
    pub leader: Option<LeaderServices>,
    /// Connects the role to the rest of its member, and to the clients in its process.
    pub local_link: Arc<LocalLink>,
    /// Wakes the threads that wait for this role to be admitted: allowed to take part in the protocol, once it has passed
    /// the check in `admission`.
    pub bell: Bell,
    /// The health problems that the embedding application has reported. If a member has both a leader and an acceptor,
    /// only the first of the two gets them.
    pub reporter: Reporter,
    /// Shows the peers, from another thread, that the role is alive while a slow command or disk blocks its event loop.
    pub keep_alive: Arc<KeepAlive>,
    /// The simulator's fault injection, for the services that [`Prepared::together`] creates.
    pub buggify: Buggify,
}

/// The services that only a leader has.
#[derive(Debug)]
pub struct LeaderServices {
    pub clients: Clients,
    pub submitter: Submitter,
    pub snapshots: Snapshots,
    /// Silences a leader whose state differs from the others'; `None` for a leader without a data directory.
    pub divergence: Option<Divergence>,
    pub readers: Readers,
    pub relays: Relays,
    pub answers: Answers,
    pub early_pages: EarlyPages,
    pub digests: Digests,
    pub backlog: Backlog,
    pub handover: Handover,
}

impl<A, J> Prepared<A, J> {
    /// Prepares a leader or an acceptor that has no data directory, and has saved nothing yet.
    pub fn new(me: Me, actor: A, journal: J, environment: &Environment) -> Self {
        let mut services = PreparedServices::default();
        if let Party::Leader(_) = me.party() {
            services.leader = Some(LeaderServices {
                clients: Clients::default(),
                submitter: Submitter::new(environment, None),
                snapshots: Snapshots::default(),
                divergence: None,
                readers: Readers::default(),
                relays: Relays::default(),
                answers: Answers::default(),
                early_pages: EarlyPages::default(),
                digests: Digests::default(),
                backlog: Backlog::default(),
                handover: Handover::default(),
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

    /// Connects the leader and the acceptor of one member. The two are then admitted to the protocol together. They
    /// also share received commands, so a command need be sent to only one of them.
    ///
    /// Messages between the two bypass the network. The caller must take these messages from one host with
    /// [`take_local`](crate::net::pump::Turn::take_local), and give them to the other host.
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
