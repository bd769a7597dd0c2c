//! The moments of a role that are over too quickly for a fault at a random time to hit them.

use crate::paxos::{Ballot, Instance, Stance, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Campaign,
    /// A leader has become primary.
    Election,
    Promise,
    /// A primary has proposed something that is not chosen yet.
    Proposal,
    /// A primary has taken a read.
    Read,
    /// A leader has learned a decree.
    Choice,
    /// A leader's snapshot has become durable.
    Snapshot,
    Trim,
    /// A role has entered another epoch.
    Epoch,
}

impl Moment {
    pub(super) const ALL: [Moment; 9] = {
        use Moment::*;
        [Campaign, Election, Promise, Proposal, Read, Choice, Snapshot, Trim, Epoch]
    };

    pub(super) fn lies_between(self, before: &Glance, after: &Glance) -> bool {
        match self {
            Moment::Campaign => before.round < after.round,
            Moment::Election => before.leads.is_none() && after.leads.is_some(),
            Moment::Promise => before.promised < after.promised,
            Moment::Proposal => before.open < after.open,
            Moment::Read => before.reads < after.reads,
            Moment::Choice => before.chosen < after.chosen,
            Moment::Snapshot => before.kept < after.kept,
            Moment::Trim => before.trimmed < after.trimmed,
            Moment::Epoch => before.epoch < after.epoch,
        }
    }
}

/// A few numbers of a role's state. Those of the other kind of role are 0.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Glance {
    pub(super) epoch: u32,
    pub(super) round: u32,
    /// The ballot of a primary.
    pub(super) leads: Option<Ballot>,
    open: usize,
    reads: usize,
    chosen: Instance,
    pub(super) kept: Instance,
    promised: Ballot,
    pub(super) trimmed: Instance,
    /// The first instance without a vote.
    pub(super) voted: Instance,
}

impl Glance {
    /// True if a role that has restarted like this lacks something that was durable `before`.
    pub(super) fn lacks(&self, before: &Glance) -> bool {
        // A leader finds its epoch again in the log.
        let is_acceptor = before.promised > Ballot::default() || before.voted > Instance(0);
        let is_behind = self.promised < before.promised
            || self.trimmed < before.trimmed
            || self.voted < before.voted;
        self.round < before.round
            || self.kept < before.kept
            || is_acceptor && (self.epoch < before.epoch || self.epoch == before.epoch && is_behind)
    }

    pub(super) fn of(state: &State) -> Self {
        match state {
            State::Leader(leader) => Glance {
                epoch: leader.epoch().number,
                round: leader.round(),
                leads: leader
                    .stance()
                    .ballot()
                    .filter(|_| matches!(leader.stance(), Stance::Primary(_))),
                open: leader.open_blocks(),
                reads: leader.unanswered(true).0,
                chosen: leader.learner().first_unchosen(),
                kept: leader.snapshots().kept_until(),
                ..Glance::default()
            },
            State::Acceptor(acceptor) => Glance {
                epoch: acceptor.epoch().number,
                promised: acceptor.promised(),
                trimmed: acceptor.trimmed(),
                voted: acceptor.first_missing(),
                ..Glance::default()
            },
            State::Client(_) => Glance::default(),
        }
    }
}
