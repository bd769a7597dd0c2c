//! The read-only view that a service (such as gossip) has of its role: the time, the membership, and the Paxos state.

use std::time::Instant;

use stateright::actor::Id;
use synod_paxos::{Instance, Setup, Stance, State, leader};

use super::machine::lag::Lag;
use crate::env::Environment;
use crate::env::buggify::Limit;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::wire::me::Me;

/// A read-only view of a leader or an acceptor, between two of its inputs. Services get a new view in each call.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The cached time. It is read at the start of each turn, and again before each send.
    pub now: Instant,
    pub environment: &'a Environment,
    /// This role's identity, and the current membership. A service that caches members must watch this for changes.
    pub me: &'a Me,
    pub state: &'a State,
    /// The settings of a leader, with the members as of its position in the log; `None` for an acceptor.
    pub setup: Option<&'a Setup>,
    /// True once peers have confirmed, after this start, that this role's journal is up to date. Until then the Paxos
    /// actor gets no input.
    pub is_admitted: bool,
    pub lag: &'a Lag,
}

impl<'a> View<'a> {
    pub fn membership(self) -> &'a Membership {
        self.me.membership()
    }

    /// Returns true if `party` is in the membership, even if it is being removed.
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

    /// Returns true if this role is the acceptor of a learner (a non-voting member). Such an acceptor is idle until the
    /// learner is promoted.
    pub fn is_spare(self) -> bool {
        let name = self.me.name();
        let is_of_learner = |learner| name.split('/').next() == Some(learner);
        self.leader().is_none() && self.membership().learners().any(is_of_learner)
    }

    /// Returns the first log position that this leader has not applied; 0 for an acceptor.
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

/// Whether a leader's state machine agrees with those of its peers. They disagree if a command has panicked on only
/// some of them, or if their digests differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Soundness {
    #[default]
    Sound,
    /// A command has panicked at this log position, and the peers have not yet reported whether it panicked for them.
    Unresolved(Instance),
    /// The command at this log position has panicked here but not on a peer, or the reverse.
    Diverged(Instance),
    /// More than half of the voting leaders have agreed on another digest of the state at this log position.
    Outvoted(Instance),
}

impl Soundness {
    /// Returns true if the state after applying the log up to `end` (exclusive) may be given to others.
    pub fn covers(self, end: Instance) -> bool {
        match self {
            Soundness::Sound => true,
            Soundness::Unresolved(at) => end <= at,
            Soundness::Diverged(_) | Soundness::Outvoted(_) => false,
        }
    }

    /// Returns true if the leader may save and hash its state at `end`. An outvoted leader may: it has to keep up with
    /// the log, or its digest could never agree again.
    pub fn may_keep(self, end: Instance) -> bool {
        self.covers(end) || matches!(self, Soundness::Outvoted(_))
    }

    /// Returns true if the leader serves nobody.
    pub fn differs(self) -> bool {
        matches!(self, Soundness::Diverged(_) | Soundness::Outvoted(_))
    }

    pub fn diverged_at(self) -> Option<Instance> {
        if let Soundness::Diverged(at) = self { Some(at) } else { None }
    }
}

/// How a leader's digest compares with the one on which more than half of the voting leaders agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The log position of the digests.
    pub at: Instance,
    pub agrees: bool,
}
