//! What the services of a host may read.

use std::time::Instant;

use stateright::actor::Id;

use super::lag::Lag;
use crate::env::Environment;
use crate::env::buggify::Limit;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::paxos::{Instance, Setup, Stance, State, leader};
use crate::wire::me::Me;

/// A role between two steps of its actor. A service gets a new view for each call, and never stores it.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The start of the turn, or the end of its last commit.
    pub now: Instant,
    pub environment: &'a Environment,
    /// The only source of the members. A service that derives something from them compares the epoch.
    pub me: &'a Me,
    pub state: &'a State,
    /// The settings of a leader.
    pub setup: Option<&'a Setup>,
    /// False until the role is admitted. The actor gets no input before.
    pub takes_part: bool,
    pub lag: &'a Lag,
}

impl<'a> View<'a> {
    pub fn membership(self) -> &'a Membership {
        self.me.membership()
    }

    /// Returns true if the members have this role, even if it is leaving.
    pub fn has_role(self, party: Party) -> bool {
        self.membership().roles.iter().any(|role| role.party == party)
    }

    /// Returns the value of a limit that holds in this environment.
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

    /// True for the acceptor of a learner, which has nothing to do until a promotion.
    pub fn is_spare(self) -> bool {
        let name = self.me.name();
        let is_of_learner = |learner| name.split('/').next() == Some(learner);
        self.leader().is_none() && self.membership().learners().any(is_of_learner)
    }

    /// The first instance whose decree a leader does not know.
    pub fn end(self) -> Instance {
        self.leader().map(|leader| leader.learner().first_unchosen()).unwrap_or_default()
    }

    pub fn other_leaders(self) -> impl Iterator<Item = Party> + 'a {
        let leaders = self.membership().active().filter(|role| role.is_leader());
        leaders.map(|role| role.party).filter(move |it| *it != self.me.party())
    }

    pub fn other_leader_ids(self) -> impl Iterator<Item = Id> + 'a {
        self.other_leaders().filter_map(Party::id)
    }
}

/// Whether a leader's state machine has the state of the other leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Soundness {
    #[default]
    Sound,
    /// It has panicked at this instance, and the others have not yet said what they did.
    Doubted(Instance),
    /// It has treated the command of this instance differently.
    Differs(Instance),
}

impl Soundness {
    /// Whether the state after the history before `end` may leave this leader.
    pub fn covers(self, end: Instance) -> bool {
        match self {
            Soundness::Sound => true,
            Soundness::Doubted(at) => end <= at,
            Soundness::Differs(_) => false,
        }
    }

    pub fn differs(self) -> Option<Instance> {
        if let Soundness::Differs(at) = self { Some(at) } else { None }
    }
}
