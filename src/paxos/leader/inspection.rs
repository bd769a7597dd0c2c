//! Shows the model checks the parts of a leader's state that only they need.

use std::collections::BTreeSet;

use super::contact::PreVote;
use super::{Candidate, Primary, Stance, State};
use crate::message::{Decree, Instance, RequestId};
use crate::quorum::{AcceptorId, AcceptorSet};
use crate::spans::ALL;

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

    /// The pending requests that this leader will neither propose nor answer; such requests exist
    /// only if the rules are faulty.
    pub fn forgotten(&self) -> Vec<RequestId> {
        let (pending, primary) = match &self.stance {
            Stance::Follower(_) => return Vec::new(),
            Stance::Candidate(candidate) => (&candidate.pending, None),
            Stance::Primary(primary) => (&primary.pending, Some(primary)),
        };
        let forced = primary.iter().flat_map(|primary| primary.forced.values().map(Decree::view));
        let open = primary.iter().flat_map(|primary| primary.open.entries(ALL).map(|(.., it)| it));
        let chosen = self.learner.chosen().map(|(_, decree)| decree);
        let known = forced.chain(open).chain(chosen).flatten();
        let mut forgotten: BTreeSet<RequestId> =
            pending.in_flight.sorted().map(|(id, _)| *id).collect();
        for command in known.chain(pending.waiting.iter()) {
            forgotten.remove(&command.id);
        }
        forgotten.into_iter().collect()
    }

    /// The instances that a primary has skipped although they are neither open nor known to be
    /// chosen. Neglected instances would never be decided, and exist only if the rules are faulty.
    pub fn neglected(&self) -> Vec<Instance> {
        let Stance::Primary(primary) = &self.stance else { return Vec::new() };
        let covered = |i: &Instance| self.learner.knows(*i) || primary.open.get(*i).is_some();
        let passed = self.learner.first_unchosen().0..primary.next.0;
        passed.map(Instance).filter(|i| !covered(i)).collect()
    }

    /// Returns the same state with the acceptors renamed, for a model checker that treats acceptors
    /// as symmetric.
    pub(crate) fn with_acceptors_renamed(&self, name: &dyn Fn(AcceptorId) -> AcceptorId) -> Self {
        let mut state = self.clone();
        state.learner = self.learner.with_acceptors_renamed(name);
        if let Stance::Primary(primary) = &mut state.stance {
            primary.reads.rename_acceptors(name);
            primary.contact.heard = primary.contact.heard.iter().map(name).collect();
        }
        if let Some(PreVote { heard, .. }) = &mut state.pre_vote {
            *heard = heard.iter().map(name).collect();
        }
        if let Stance::Candidate(Candidate { promised, pages, .. }) = &mut state.stance {
            *promised = promised.iter().map(name).collect();
            *pages = std::mem::take(pages).into_iter().map(|(a, it)| (name(a), it)).collect();
        }
        state
    }
}
