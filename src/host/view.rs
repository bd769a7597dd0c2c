//! The read-only view that a service has of its role: the time, the membership, and the state of the actor.

use std::time::Instant;

use stateright::actor::Id;

use super::lag::Lag;
use crate::env::Environment;
use crate::env::buggify::Limit;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::paxos::{Instance, Setup, Stance, State, leader};
use crate::wire::me::Me;

/// The state of a role between two steps of its actor. A service gets a new view in each call.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The time at which the turn began, or at which its last commit ended.
    pub now: Instant,
    pub environment: &'a Environment,
    /// The role's identity and the current membership. A service that caches members must notice a new epoch here.
    pub me: &'a Me,
    pub state: &'a State,
    /// The settings of a leader; `None` for an acceptor.
    pub setup: Option<&'a Setup>,
    /// False until peers have confirmed the role's journal after its start. Until then the actor gets no input.
    pub is_admitted: bool,
    pub lag: &'a Lag,
}

impl<'a> View<'a> {
    pub fn membership(self) -> &'a Membership {
        self.me.membership()
    }

    /// Returns true if the membership has this role, even if the role is being removed.
    pub fn has_role(self, party: Party) -> bool {
        self.membership().roles.iter().any(|role| role.party == party)
    }

    /// Returns the value of a limit: the usual one in production, and sometimes a tiny one in the simulator.
    #[inline]
    pub fn limit<T>(self, limit: Limit<T>) -> T {
        self.environment.buggify().limit(limit)
    }

    pub fn leader(self) -> Option<&'a leader::State> {
        self.state.as_leader()
    }

    pub fn is_primary(self) -> bool {
        self.leader().is_some_and(|leader| matches!(leader.stance(), Stance::Primary(_)))
    }

    /// Returns true for the acceptor of a learner. It has nothing to do until the learner is promoted to a voter.
    pub fn is_spare(self) -> bool {
        let name = self.me.name();
        let is_of_learner = |learner| name.split('/').next() == Some(learner);
        self.leader().is_none() && self.membership().learners().any(is_of_learner)
    }

    /// Returns the end of a leader's log: the first instance that it does not know to be chosen. It is 0 for an acceptor.
    pub fn end(self) -> Instance {
        self.leader().map(|leader| leader.learner().first_unchosen()).unwrap_or_default()
    }

    pub fn other_leaders(self) -> impl Iterator<Item = Party> + 'a {
        let leaders = self.membership().active().filter(|role| role.is_leader());
        leaders.map(|role| role.party).filter(move |party| *party != self.me.party())
    }

    pub fn other_leader_ids(self) -> impl Iterator<Item = Id> + 'a {
        self.other_leaders().filter_map(Party::id)
    }
}

/// Whether a leader's state machine agrees with those of the other leaders. A panic in only one of them ends that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Soundness {
    #[default]
    Sound,
    /// The state machine has panicked at this instance, and the other leaders have not yet said whether theirs did too.
    Unresolved(Instance),
    /// The state machine has diverged at this instance: it has panicked and another has not, or the reverse.
    Diverged(Instance),
}

impl Soundness {
    /// Returns true if the state that results from the instances before `end` may be used for replies and snapshots.
    pub fn covers(self, end: Instance) -> bool {
        match self {
            Soundness::Sound => true,
            Soundness::Unresolved(at) => end <= at,
            Soundness::Diverged(_) => false,
        }
    }

    pub fn diverged_at(self) -> Option<Instance> {
        if let Soundness::Diverged(at) = self { Some(at) } else { None }
    }
}
