//! An acceptor corrects its votes for proposals that have lost, so that one disk gives the chosen log.
//!
//! Paxos does not need this: a quorum outvotes such a vote. But after the loss of most disks, an operator has only the
//! votes of one member. So an acceptor **doubts** its votes under earlier ballots than the primary's, and asks for
//! these instances as if it had missed them:
//!
//! - If the instance is decided, the primary proposes the chosen decree again. The acceptor votes for it only if it
//!   differs, so that a restart writes almost nothing.
//! - If the instance is beyond the end of the log, the primary decides no-ops up to there.
//!
//! A vote under the primary's own ballot is for the chosen decree once a heartbeat says that its instance is decided.
//! Nothing of this is saved, and agreement does not depend on it.

use std::ops::Range;

use super::leader::{Leader, Stance, State};
use super::message::{Ballot, Batch, Instance};
use super::node::Step;
use super::rules::Rules;
use super::setup::Switch;
use super::spans::{ALL, Spans, span};

/// What an acceptor knows about the outcome of its votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Audit {
    /// The highest ballot of any heartbeat.
    ballot: Ballot,
    /// Invariant: the proposals of `ballot` below this instance are for chosen decrees, and so is each vote below it
    /// that is not doubted.
    chosen: Instance,
    doubted: Spans,
}

impl Audit {
    pub(super) fn on_heartbeat(
        &mut self,
        ballot: Ballot,
        chosen: Instance,
        votes: &Spans<Ballot>,
        rules: &Rules,
    ) {
        if ballot == self.ballot {
            self.chosen = self.chosen.max(chosen);
        } else if ballot > self.ballot {
            let open = votes.spans(self.chosen..ALL.end);
            for (first, _, decrees) in open.filter(|(_, voted, _)| (rules.doubts)(*voted, ballot)) {
                self.doubted.insert(first, (), &decrees);
            }
            self.ballot = ballot;
            self.chosen = chosen;
        }
    }

    /// The instances to ask for: the last doubted ones that are decided, and the undecided ones. The last come first,
    /// because the proposals that lose are the last of their primary. Each range has at most `max` instances.
    pub(super) fn questions(&self, max: u64) -> impl Iterator<Item = Range<Instance>> {
        [Instance(0)..self.chosen, self.chosen..ALL.end].into_iter().filter_map(move |part| {
            let (first, (), last) = self.doubted.spans(part.clone()).next_back()?;
            let end = span(first, &last).end;
            let from = part.start.max(Instance(end.0.saturating_sub(max)));
            Some(self.doubted.spans(from..end).next()?.0..end)
        })
    }

    /// Returns the instance before which the primary of this ballot has said that it knows all decrees.
    pub(super) fn vouched_by(&self, ballot: Ballot) -> Instance {
        if ballot == self.ballot { self.chosen } else { Instance(0) }
    }

    /// Returns true if this proposal only tells that votes under earlier ballots are for the chosen decrees. The
    /// primary needs no answer then.
    #[inline]
    pub(super) fn acquits(&mut self, batch: &Batch, votes: &Spans<Ballot>) -> bool {
        let is_right = batch.ballot == self.ballot
            && batch.end() <= self.chosen
            && votes.entries(batch.instances()).any(|(_, ballot, _)| ballot < batch.ballot)
            && votes.entries(batch.instances()).map(|(.., decree)| decree).eq(batch.decrees.iter());
        if is_right {
            self.forget(batch.instances());
        }
        is_right
    }

    #[inline]
    pub(super) fn on_vote(&mut self, batch: &Batch) {
        self.forget(batch.instances());
        if batch.ballot < self.ballot {
            self.doubted.insert(batch.first, (), &batch.decrees);
        } else if batch.ballot > self.ballot {
            self.chosen = self.chosen.min(batch.first);
        }
    }

    #[inline]
    pub(super) fn forget(&mut self, instances: Range<Instance>) {
        if self.doubted.len() > 0 {
            self.doubted.remove(instances);
        }
    }
}

impl Leader {
    /// The instance below which a primary tells acceptors that its proposals are chosen.
    pub(super) fn vouched(&self, state: &State, rules: &Rules) -> Instance {
        let chosen = state.learner.first_unchosen();
        match &state.stance {
            Stance::Primary(primary) if self.setup.has(Switch::Audits) => {
                (rules.vouches)(chosen, primary.is_outvoted)
            }
            _ => chosen,
        }
    }

    /// An acceptor asks for the instances up to this one. The primary proposes no-ops in those that are still free.
    pub(super) fn fill_up_to(&self, state: &mut State, until: Instance, step: &mut Step) {
        let Stance::Primary(primary) = &mut state.stance else { return };
        if self.setup.has(Switch::Audits) && until > primary.next {
            let until = until.min(primary.next.plus(self.setup.limits.window));
            primary.gaps.end = (step.rules.fills)(primary.gaps.end, until);
            self.propose(state, step);
        }
    }
}
