//! Sends a batch without its decrees if the addressee's member has them already.
//!
//! A ballot proposes only one decree in each instance, so an epoch, a ballot and a range of instances identify the
//! decrees. The receiving host restores the very message that the sending actor has made. If it lacks the decrees, the
//! message counts as lost. So the actors see only a network that delays and loses messages, as in their models.
//!
//! | message | from, to | where the receiving host finds the decrees |
//! | --- | --- | --- |
//! | `Accept` | the primary, the acceptor of its own member | the member's [`Proposals`] |
//! | `Accepted` | an acceptor, the primary | the primary's open proposals |
//! | `Chosen` | the primary, a leader whose acceptor has voted | the member's [`Proposals`] |
//!
//! A repeated `Accept` or `Chosen` always has its decrees, so progress does not depend on what a member remembers.

use std::collections::VecDeque;
use std::ops::Range;

use stateright::actor::Id;

use super::joining::{WaitingBatches, join};
use super::shared::Shared;
use crate::bounded::BoundedQueue;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::membership::MemberRole;
use crate::membership::party::Party;
use crate::paxos::limits::{MAX_DATAGRAM, WINDOW_BYTES};
use crate::paxos::spans::{Spans, span};
use crate::paxos::{Ballot, Batch, Block, Instance, Invariants, Message, holds, leader};
use crate::wire::me::Me;
use crate::wire::reference::Reference;

/// A primary announces chosen blocks once they have this many bytes, so that followers wake rarely.
const ANNOUNCED_BYTES: Limit = Limit::new(128 << 10, Site::EarlyAnnouncements, 128);
/// The maximum size of the chosen blocks that wait for the vote of a follower's acceptor, in bytes.
const WAITING_BYTES: Limit = Limit::new(2 << 20, Site::EarlyAnnouncements, 512);
/// The maximum size of a member's [`Proposals`], in bytes. They share their memory with the log.
const PROPOSED_BYTES: Limit =
    Limit::new(WINDOW_BYTES + 2 * WAITING_BYTES.usual, Site::FewProposals, 4 << 10);
/// The number of separate ranges of votes that a primary remembers for each acceptor.
const RANGES: Limit = Limit::new(32, Site::OneVoteRange, 1);

/// The latest proposals under the highest ballot that a member has seen. Its leader and its acceptor share them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proposals {
    /// The epoch and the ballot.
    highest: (u32, Ballot),
    spans: Spans,
    buggify: Buggify,
}

impl Proposals {
    pub fn new(buggify: Buggify) -> Self {
        Proposals { buggify, ..Proposals::default() }
    }

    pub fn add(&mut self, epoch: u32, batch: &Batch) {
        if (epoch, batch.ballot) > self.highest {
            self.highest = (epoch, batch.ballot);
            self.spans = Spans::default();
        }
        if (epoch, batch.ballot) == self.highest {
            self.spans.insert(batch.first, (), &batch.decrees);
        }
        while self.spans.size() > self.buggify.limit(PROPOSED_BYTES) {
            self.spans.pop_first();
        }
    }

    pub fn invariants(&self) -> Invariants {
        holds(
            self.spans.size() <= self.buggify.limit(PROPOSED_BYTES),
            "too many proposals are kept",
        )
    }

    /// The batch to which this reference refers; `None` unless all its decrees are here.
    fn get(&self, Reference { epoch, ballot, instances }: Reference) -> Option<Batch> {
        let Proposals { highest, spans, .. } = self;
        let blocks = || spans.spans(instances.clone()).map(|(.., block)| block);
        let is_whole = |block: &Block| span(instances.start, block) == instances;
        let mut decrees = blocks().next().filter(|_| (epoch, ballot) == *highest)?;
        if !is_whole(&decrees) {
            decrees = spans.page(instances.clone(), MAX_DATAGRAM);
        }
        is_whole(&decrees).then_some(Batch { ballot, first: instances.start, decrees })
    }
}

/// The form in which a message is sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    Whole,
    Reference(Reference),
    /// The message waits, and [`References::due`] returns it later.
    Later,
}

/// Decides for one role which messages go without their decrees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct References {
    /// The messages of all other epochs go whole.
    epoch: u32,
    /// The acceptor of this leader's member.
    own_acceptor: Option<Party>,
    /// The highest ballot under which this leader has proposed, and the end of these proposals.
    proposed: (Ballot, Instance),
    followers: Vec<Follower>,
    buggify: Buggify,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Follower {
    id: Id,
    /// The acceptor of the follower's member.
    acceptor: Option<Party>,
    /// The latest votes of that acceptor, in order of arrival.
    votes: BoundedQueue<Reference>,
    /// The chosen blocks that are not announced yet, in order.
    waiting: WaitingBatches,
    /// The end of all blocks that have ever waited.
    end: Instance,
}

impl References {
    pub fn new(me: &Me, buggify: Buggify) -> Self {
        let membership = me.membership();
        let beside = |leader: &MemberRole| {
            membership.acceptors().find(|it| it.member == leader.member).map(|it| it.party)
        };
        let mut references =
            References { epoch: membership.epoch.number, buggify, ..References::default() };
        for role in membership.active().filter(|role| role.is_leader()) {
            match role.party.id().filter(|_| role.party != me.party()) {
                Some(id) => references.followers.push(Follower {
                    id,
                    acceptor: beside(role),
                    votes: BoundedQueue::new(buggify.limit(RANGES)),
                    waiting: WaitingBatches::new(buggify.limit(WAITING_BYTES)),
                    end: Instance(0),
                }),
                None => references.own_acceptor = beside(role),
            }
        }
        references
    }

    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    pub fn invariants(&self, is_primary: bool) -> Invariants {
        for Follower { votes, waiting, end, .. } in &self.followers {
            votes.invariants("too many ranges of votes are kept")?;
            waiting.invariants("too many chosen bytes wait for their announcement")?;
            holds(is_primary || waiting.is_empty(), "a former primary holds back chosen blocks")?;
            let is_last = waiting.back().is_none_or(|newest| newest.end() == *end);
            holds(is_last, "a chosen block could wait twice")?;
        }
        Ok(())
    }

    /// Remembers that an acceptor has voted, so that its member has these decrees.
    fn on_votes(&mut self, from: Party, votes: &Reference) {
        let Some(follower) = self
            .followers
            .iter_mut()
            .find(|it| it.acceptor == Some(from) && votes.epoch == self.epoch)
        else {
            return;
        };
        if has_voted(&follower.votes, votes) {
            return;
        }
        match follower.votes.newest_mut() {
            Some(last)
                if (last.ballot, last.instances.end) == (votes.ballot, votes.instances.start) =>
            {
                last.instances.end = votes.instances.end;
            }
            _ => follower.votes.push_evicting(votes.clone()),
        }
    }

    /// Restores the messages that a reference stands for, as far as the member has their decrees. `leader` is the state
    /// of the addressee if that is a leader. Returns `None` if the sender must not send this reference.
    pub fn restore(
        &mut self,
        from: Party,
        reference: Reference,
        leader: Option<&leader::State>,
        shared: &Shared,
    ) -> Option<Vec<Message>> {
        let epoch = reference.epoch;
        let (batches, message): (Vec<Batch>, fn(Batch) -> Message) = match (from, leader) {
            (Party::Acceptor(_), Some(leader)) => {
                self.on_votes(from, &reference);
                if epoch != leader.epoch().number {
                    return Some(Vec::new());
                }
                (leader.proposed(reference.ballot, reference.instances), Message::Accepted)
            }
            (Party::Leader(sender), _) if sender == reference.ballot.leader => {
                let batch = shared.lock().proposals.get(reference);
                (Vec::from_iter(batch), if leader.is_some() { chosen } else { Message::Accept })
            }
            _ => return None,
        };
        Some(batches.into_iter().map(|batch| message(batch).in_epoch(epoch)).collect())
    }

    #[inline]
    pub fn route(&mut self, to: Id, message: &Message, shared: &Shared) -> Route {
        let (epoch, message) = message.parts();
        match message {
            _ if epoch != self.epoch => Route::Whole,
            Message::Accepted(batch) if Party::of(to) == Party::Leader(batch.ballot.leader) => {
                Route::Reference(Reference::of(self.epoch, batch))
            }
            Message::Accept(batch) => self.route_proposal(Party::of(to), batch, shared),
            Message::Chosen { first, decrees, until } if span(*first, decrees).end == *until => {
                self.route_chosen(
                    to,
                    Batch { ballot: self.proposed.0, first: *first, decrees: decrees.clone() },
                    shared,
                )
            }
            _ => Route::Whole,
        }
    }

    fn route_proposal(&mut self, to: Party, batch: &Batch, shared: &Shared) -> Route {
        if (batch.ballot, batch.first) < self.proposed
            || self.own_acceptor.is_some_and(|own| own != to)
        {
            return Route::Whole;
        }
        self.proposed = (batch.ballot, batch.end());
        shared.lock().proposals.add(self.epoch, batch);
        self.own_acceptor
            .map_or(Route::Whole, |_| Route::Reference(Reference::of(self.epoch, batch)))
    }

    fn route_chosen(&mut self, to: Id, batch: Batch, shared: &Shared) -> Route {
        let follower = self.followers.iter_mut().find(|it| it.id == to && batch.first >= it.end);
        // Other decrees than this leader's may have been chosen, under a higher ballot.
        let is_own = || {
            shared.lock().proposals.get(Reference::of(self.epoch, &batch)).as_ref() == Some(&batch)
        };
        let Some(follower) = follower.filter(|_| is_own()) else { return Route::Whole };
        debug_assert!(follower.waiting.back().is_none_or(|newest| newest.end() <= batch.first));
        follower.end = batch.end();
        follower.waiting.push_overfilling(batch);
        Route::Later
    }

    /// Removes the announcements that are due, and all to the followers for which it is urgent. Each comes with its
    /// reference if that is enough.
    pub fn due(&mut self, is_urgent: impl Fn(Id) -> bool) -> Vec<(Id, Message, Option<Reference>)> {
        let mut due = Vec::new();
        for follower in &mut self.followers {
            let all = !follower.waiting.is_empty() && is_urgent(follower.id);
            if !all && follower.waiting.weight() < self.buggify.limit(ANNOUNCED_BYTES) {
                continue;
            }
            let Follower { id, acceptor, votes, waiting, .. } = follower;
            let last = votes.back().map(|last| (last.ballot, last.instances.end));
            let may_vote =
                |batch: &Batch| acceptor.is_some() && last < Some((batch.ballot, batch.end()));
            let (mut known, mut unknown) = (Vec::new(), Vec::new());
            loop {
                let must_go = all || waiting.is_overfull();
                let Some(batch) = waiting.pop_if(|batch| must_go || !may_vote(batch)) else {
                    break;
                };
                let has_decrees = has_voted(votes, &Reference::of(self.epoch, &batch));
                if has_decrees { &mut known } else { &mut unknown }.push(batch);
            }
            for (batches, has_decrees) in [(known, true), (unknown, false)] {
                for batch in join(batches, self.buggify) {
                    let reference = has_decrees.then(|| Reference::of(self.epoch, &batch));
                    due.push((*id, chosen(batch).in_epoch(self.epoch), reference));
                }
            }
        }
        due
    }
}

fn has_voted(votes: &VecDeque<Reference>, of: &Reference) -> bool {
    let Range { start, end } = of.instances;
    let covers = |it: &Reference| it.instances.start <= start && end <= it.instances.end;
    votes.iter().rev().any(|it| it.ballot == of.ballot && covers(it))
}

fn chosen(batch: Batch) -> Message {
    Message::Chosen { first: batch.first, until: batch.end(), decrees: batch.decrees }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::paxos::{AcceptorId, Command, Decree, LeaderId};
    use crate::tests::common::identity_of;

    const LEADERS: [Party; 2] = [Party::Leader(LeaderId(0)), Party::Leader(LeaderId(1))];
    const ACCEPTORS: [Party; 2] = [Party::Acceptor(AcceptorId(0)), Party::Acceptor(AcceptorId(1))];

    /// The decrees of a batch have 16 KiB each, and differ from round to round.
    fn batch(round: u8, instances: Range<u64>) -> Batch {
        let command = |acknowledged| Command {
            id: Default::default(),
            acknowledged,
            payload: vec![round; 16 << 10].into(),
        };
        let ballot = Ballot { round: round.into(), leader: LeaderId(0) };
        Batch {
            ballot,
            first: Instance(instances.start),
            decrees: instances.map(command).map(Decree::Command).collect(),
        }
    }

    fn primary() -> (References, Shared) {
        let cluster = identity_of(&[("n1", true, true), ("n2", true, true)]);
        (References::new(&Me::new(LEADERS[0], Arc::new(cluster)), Buggify::NONE), Shared::default())
    }

    fn propose((primary, shared): &mut (References, Shared), batch: &Batch) -> [Route; 2] {
        ACCEPTORS.map(|to| primary.route(to.id().unwrap(), &Message::Accept(batch.clone()), shared))
    }

    fn announce((primary, shared): &mut (References, Shared), batch: Batch) -> Route {
        primary.route(LEADERS[1].id().unwrap(), &chosen(batch), shared)
    }

    #[test]
    fn a_reference_gives_all_decrees_of_its_own_ballot_or_nothing() {
        let mut proposals = Proposals::default();
        for seen in [batch(1, 0..4), batch(2, 0..2), batch(2, 2..3), batch(1, 3..4), batch(2, 4..5)]
        {
            proposals.add(0, &seen);
        }
        for known in [batch(2, 0..2), batch(2, 1..2), batch(2, 1..3)] {
            assert_eq!(proposals.get(Reference::of(0, &known)), Some(known));
        }
        for unknown in [
            batch(1, 0..2),
            batch(3, 0..2),
            batch(2, 3..4),
            batch(2, 2..5),
            batch(2, 3..5),
            batch(2, 1..1),
        ] {
            assert_eq!(proposals.get(Reference::of(0, &unknown)), None, "{unknown}");
        }
    }

    #[test]
    fn repeated_messages_and_the_decrees_of_other_ballots_go_whole() {
        let (mut primary, own) = (primary(), batch(1, 0..1));
        assert_eq!(
            propose(&mut primary, &own),
            [Route::Reference(Reference::of(0, &own)), Route::Whole]
        );
        assert_eq!(propose(&mut primary, &own), [Route::Whole, Route::Whole]);
        assert_eq!(announce(&mut primary, batch(2, 0..1)), Route::Whole);
        assert_eq!(announce(&mut primary, own.clone()), Route::Later);
        assert_eq!(announce(&mut primary, own), Route::Whole);
    }

    #[test]
    fn a_follower_gets_the_decrees_only_where_its_acceptor_has_not_voted() {
        let mut primary = primary();
        let mut announced = Vec::new();
        for at in 0..1_000 {
            propose(&mut primary, &batch(1, at..at + 1));
            announce(&mut primary, batch(1, at..at + 1));
            announced.extend(primary.0.due(|_| false));
            if at < 20 && at != 3 {
                primary.0.on_votes(ACCEPTORS[1], &Reference::of(0, &batch(1, at..at + 1)));
            }
        }
        assert_eq!(primary.0.invariants(true), Ok(()));
        assert_eq!(primary.1.lock().proposals.invariants(), Ok(()));
        announced.extend(primary.0.due(|_| true));
        let mut are_references = BTreeMap::new();
        for (_, message, reference) in announced {
            let Message::Chosen { first, .. } = message else { unreachable!() };
            assert_eq!(are_references.insert(first.0, reference.is_some()), None);
        }
        assert!(are_references.into_iter().eq((0..1_000).map(|at| (at, at < 20 && at != 3))));
    }
}
