//! All that a host needs to start a role. A member reads it from the data directory, and may adjust it before the start.

use std::sync::Arc;

use synod_paxos::{Instance, Storage};

use super::acceptor::AcceptorServices;
use super::leader::LeaderServices;
use super::liveness::keep_alive::KeepAlive;
use super::membership::MembershipServices;
use super::membership::admission::Admission;
use super::peers::neighbour::Neighbour;
use super::peers::shared::{Common, Shared};
use super::telemetry::reporter::Reporter;
use crate::env::Environment;
use crate::env::bell::Bell;
use crate::membership::party::Party;
use crate::net::local::LocalLink;
use crate::storage::recording::Recorder;
use crate::wire::me::Me;

#[derive(Debug)]
pub struct Prepared<A, J> {
    pub me: Me,
    pub actor: A,
    /// The records that the actor has saved before this start; `None` if it has never saved any.
    pub storage: Option<Storage>,
    pub journal: J,
    pub recorder: Recorder,
    pub neighbour: Neighbour,
    pub services: PreparedServices,
}

#[derive(Debug, Default)]
pub struct PreparedServices {
    pub role: RoleServices,
    pub membership: MembershipServices,
    pub shared: Shared,
    /// Connects the role to the rest of its member, and to the clients in its process.
    pub local_link: Arc<LocalLink>,
    /// Wakes the threads that wait for this role to be admitted.
    pub bell: Bell,
    /// The findings of the program around the member. Only the member's first role gets them.
    pub reporter: Reporter,
    pub keep_alive: Arc<KeepAlive>,
}

#[derive(Debug)]
pub enum RoleServices {
    Leader(Box<LeaderServices>),
    Acceptor(AcceptorServices),
}

impl Default for RoleServices {
    fn default() -> Self {
        RoleServices::Acceptor(AcceptorServices::default())
    }
}

impl RoleServices {
    #[inline]
    pub fn leader(&self) -> Option<&LeaderServices> {
        if let RoleServices::Leader(leader) = self { Some(leader) } else { None }
    }

    #[inline]
    pub fn leader_mut(&mut self) -> Option<&mut LeaderServices> {
        if let RoleServices::Leader(leader) = self { Some(leader) } else { None }
    }
}

impl<A, J> Prepared<A, J> {
    /// Prepares a role that has no data directory, and has saved nothing yet.
    pub fn new(me: Me, actor: A, journal: J, environment: &Environment) -> Self {
        let mut services = PreparedServices::default();
        if let Party::Leader(_) = me.party() {
            services.role = RoleServices::Leader(Box::new(LeaderServices::new(environment)));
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

    /// Connects the leader and the acceptor of one member. They are admitted together, and share the proposals.
    ///
    /// Their messages to each other bypass the network. The caller must take these from one host with
    /// [`take_local`](crate::net::pump::Turn::take_local), and give them to the other.
    pub fn together(roles: Vec<&mut Self>) {
        let kept = (roles.len() > 1).then_some(Instance(0));
        let shared = Shared::new(Common { kept, ..Common::default() });
        let mut admissions = Vec::new();
        for (role, neighbour) in roles.into_iter().zip(Neighbour::pair()) {
            role.neighbour = neighbour;
            role.services.shared = shared.clone();
            let MembershipServices { admission, gossip } = &mut role.services.membership;
            if let Some(admission) = admission {
                admission.was_named = gossip.as_ref().is_none_or(|it| it.was_named(&role.me));
                admissions.push(admission);
            }
        }
        Admission::together(admissions.into_iter());
    }
}
