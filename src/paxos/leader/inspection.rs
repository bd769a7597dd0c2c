//! Shows the model checks the parts of a leader's state that the proofs of reads and of progress are about.

use super::{Candidate, Primary, Stance, State};
use crate::paxos::message::{Instance, RequestId};
use crate::paxos::quorum::{AcceptorId, AcceptorSet};

impl State {
    /// Returns the acceptors whose promises a candidate lacks a page of, each with the first instance of that page.
    pub fn missing_pages(&self) -> Vec<(AcceptorId, Instance)> {
        let Stance::Candidate(candidate) = &self.stance else { return Vec::new() };
        let first = self.learner.first_unchosen();
        let each = candidate.pages.iter();
        each.filter_map(|(from, pages)| Some((*from, pages.missing(first, &self.learner)?)))
            .collect()
    }

    /// Returns the acceptors of whose promises a candidate lacks nothing, whether or not it has counted them.
    pub fn whole_promises(&self) -> AcceptorSet {
        let Stance::Candidate(candidate) = &self.stance else { return AcceptorSet::default() };
        let missing: AcceptorSet = self.missing_pages().into_iter().map(|(from, _)| from).collect();
        let whole = candidate.pages.keys().copied().filter(|from| !missing.contains(*from));
        whole.chain(candidate.promised.iter()).collect()
    }

    /// Returns the commands that have no instance yet, from the front of the queue on.
    pub fn queued(&self) -> impl Iterator<Item = RequestId> {
        let pending = match &self.stance {
            Stance::Follower(_) => None,
            Stance::Candidate(Candidate { pending, .. })
            | Stance::Primary(Primary { pending, .. }) => Some(pending),
        };
        pending.into_iter().flat_map(|pending| pending.waiting.iter()).map(|command| command.id)
    }

    /// Returns true if this leader is primary, and the instance may have votes under earlier ballots.
    pub fn is_gap(&self, instance: Instance) -> bool {
        matches!(&self.stance, Stance::Primary(primary) if primary.gaps.contains(&instance.0))
    }

    /// Returns each read for which a primary has begun a poll, with the number and the index of that poll.
    pub fn polled_reads(&self) -> Vec<(RequestId, u64, Instance)> {
        let Stance::Primary(primary) = &self.stance else { return Vec::new() };
        primary.reads.polled().collect()
    }
}
