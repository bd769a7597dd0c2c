//! Leaves the decrees (log entries) out of a message if the receiving member already has them.
//!
//! A member (one server) may run two roles. Its **acceptor** stores proposed entries (`Accept`), and acknowledges them
//! with a **vote** (`Accepted`). Its **leader** learns which entries are committed (`Chosen`), and is either the
//! **primary** (Raft's leader) or a follower.
//!
//! A ballot (Raft's term) proposes only one decree at each instance (log position). So an epoch (membership version), a
//! ballot and a range of instances identify the decrees. These three values, called a **reference**, are sent instead.
//! The receiver looks the decrees up, and rebuilds exactly the original message. If the receiver lacks the decrees, the
//! message counts as lost. So the protocol sees only a network that delays and loses messages, which is what its models
//! assume.
//!
//! | message | from | to | where the receiving host finds the decrees |
//! | --- | --- | --- | --- |
//! | `Accept` | the primary | the acceptor of the same member | the member's [`Proposals`] |
//! | `Accepted` | an acceptor | the primary | the primary's open proposals |
//! | `Chosen` | the primary | a leader whose acceptor has voted | the member's [`Proposals`] |
//!
//! A resent `Accept` or `Chosen` always contains its decrees, so progress does not depend on what a
//! member remembers.

use std::collections::VecDeque;
use std::ops::Range;

use stateright::actor::Id;
use synod_paxos::limits::{MAX_DATAGRAM, WINDOW_BYTES};
use synod_paxos::spans::{Spans, span};
use synod_paxos::{Ballot, Batch, Block, Instance, Invariants, Message, holds, leader};

use super::joining::{WaitingBatches, join};
use super::shared::Shared;
use crate::bounded::BoundedQueue;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::membership::MemberRole;
use crate::membership::party::Party;
use crate::wire::me::Me;
use crate::wire::reference::Reference;

/// The primary collects this many bytes of committed entries before it tells a follower about them, so that followers
/// wake up less often. The collected entries also go out with each heartbeat.
const ANNOUNCE_AT_BYTES: Limit = Limit::new(128 << 10, Site::EarlyAnnouncements, 128);

/// The maximum size of the committed entries that the primary holds back from one follower, in bytes. The primary holds
/// entries back until the acceptor in the follower's member has stored them, because it then needs to send only their
/// positions.
const MAX_WAITING_BYTES: Limit = Limit::new(4 << 20, Site::EarlyAnnouncements, 512);

/// The maximum size of a member's cache of [`Proposals`], in bytes. The cached log entries are not copies: they share
/// their memory with the log.
const MAX_PROPOSED_BYTES: Limit =
    Limit::new(WINDOW_BYTES + 2 * MAX_WAITING_BYTES.usual, Site::FewProposals, 4 << 10);

/// The primary remembers which log positions each acceptor has acknowledged, as at most this many ranges.
const MAX_VOTE_RANGES: Limit = Limit::new(32, Site::OneVoteRange, 1);

/// A cache of the most recent log entries proposed under the highest ballot (Raft's term) that a member has seen. The
/// member uses the cache to rebuild messages that carry only the positions of their entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proposals {
    /// The epoch (membership version) and the ballot (Raft's term) that all cached proposals have.
    highest: (u32, Ballot),
    spans: Spans,
    buggify: Buggify,
}

impl Proposals {
    pub fn new(buggify: Buggify) -> Self {
        Proposals { buggify, ..Proposals::default() }
    }

    /// Caches a batch of proposed log entries, unless a higher ballot (Raft's term) has been seen. If the cache is
    /// full, evicts the entries with the lowest positions.
    pub fn add(&mut self, epoch: u32, batch: &Batch) {
        if (epoch, batch.ballot) > self.highest {
            self.highest = (epoch, batch.ballot);
            self.spans = Spans::default();
        }
        if (epoch, batch.ballot) == self.highest {
            self.spans.insert(batch.first, (), &batch.decrees);
        }
        while self.spans.size() > self.buggify.limit(MAX_PROPOSED_BYTES) {
            self.spans.pop_first();
        }
    }

    pub fn invariants(&self) -> Invariants {
        let max_bytes = self.buggify.limit(MAX_PROPOSED_BYTES);
        holds(self.spans.size() <= max_bytes, "too many proposals are kept")
    }

    /// Returns the log entries whose ballot and positions `reference` gives, or `None` if any of them is not cached.
    fn get(&self, reference: Reference) -> Option<Batch> {
        let Reference { epoch, ballot, instances } = reference;
        let (.., mut decrees) = self.spans.spans(instances.clone()).next()?;
        if (epoch, ballot) != self.highest {
            return None;
        }
        let is_complete = |block: &Block| span(instances.start, block) == instances;
        // Avoid a copy if the first cached block has all wanted log entries. Otherwise gather them into a new block.
        if !is_complete(&decrees) {
            decrees = self.spans.page(instances.clone(), MAX_DATAGRAM);
        }
        if !is_complete(&decrees) {
            return None;
        }
        Some(Batch { ballot, first: instances.start, decrees })
    }
}

/// The form in which a message is sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    /// The message is sent now, unchanged.
    Whole,
    /// Only the positions of the message's log entries are sent, because the receiver already has the entries.
    Reference(Reference),
    /// The message is delayed. A later call of [`References::due`] returns it.
    Later,
}

/// Decides which outgoing messages can be sent without their log entries, because the receiver already has the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct References {
    /// The current epoch (membership version). Messages of any other epoch are sent unchanged.
    epoch: u32,
    /// The acceptor that runs in the same member as this leader, if there is one.
    own_acceptor: Option<Party>,
    /// The highest ballot (Raft's term) under which this leader has proposed, and the log position after its last
    /// proposal. A proposal (`Accept`) that begins below this point is a resend.
    proposed: (Ballot, Instance),
    followers: Vec<Follower>,
    /// No notification spans this position, because followers must stop there to compute a digest.
    pub(super) digest_at: Instance,
    buggify: Buggify,
}

/// What the primary tracks for each follower, so that it needs few bytes to tell the follower which entries are
/// committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Follower {
    id: Id,
    /// The acceptor that runs in the same member as the follower, if there is one.
    acceptor: Option<Party>,
    /// The latest ranges of the log that the acceptor in the follower's member has acknowledged, in order of arrival.
    /// The follower can look up these entries locally.
    votes: BoundedQueue<Reference>,
    /// The batches of committed entries that the follower has not been told about yet, in log order.
    waiting: WaitingBatches,
    /// The log position after the last batch that was ever queued for this follower. A commit notification (`Chosen`)
    /// that begins below this position is sent at once and in full.
    end: Instance,
}

impl References {
    pub fn new(me: &Me, buggify: Buggify) -> Self {
        let membership = me.membership();
        let acceptor_of = |leader: &MemberRole| {
            let acceptor = membership.acceptors().find(|role| role.member == leader.member)?;
            Some(acceptor.party)
        };
        let mut references =
            References { epoch: membership.epoch.number, buggify, ..References::default() };
        for leader in membership.active().filter(|role| role.is_leader()) {
            match leader.party.id() {
                Some(id) if leader.party != me.party() => references.followers.push(Follower {
                    id,
                    acceptor: acceptor_of(leader),
                    votes: BoundedQueue::new(buggify.limit(MAX_VOTE_RANGES)),
                    waiting: WaitingBatches::new(buggify.limit(MAX_WAITING_BYTES)),
                    end: Instance(0),
                }),
                _ => references.own_acceptor = acceptor_of(leader),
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

    /// Records that the acceptor `from` has stored a range of log entries. The follower in the same member can look
    /// these entries up locally, so the primary need not send them again.
    fn on_votes(&mut self, from: Party, votes: &Reference) {
        if votes.epoch != self.epoch {
            return;
        }
        let Some(follower) = self.followers.iter_mut().find(|it| it.acceptor == Some(from)) else {
            return;
        };
        if has_voted(&follower.votes, votes) {
            return;
        }
        if let Some(last) = follower.votes.newest_mut()
            && last.ballot == votes.ballot
            && last.instances.end == votes.instances.start
        {
            last.instances.end = votes.instances.end;
        } else {
            follower.votes.push_evicting(votes.clone());
        }
    }

    /// Rebuilds full messages from `reference`, which has only the positions of their log entries. Skips a message if
    /// this member lacks its entries. Returns `None` if `from` is not allowed to send `reference`.
    ///
    /// `leader` is the state of the receiving role, or `None` if that role is an acceptor.
    pub fn restore(
        &mut self,
        from: Party,
        reference: Reference,
        leader: Option<&leader::State>,
        shared: &Shared,
    ) -> Option<Vec<Message>> {
        let epoch = reference.epoch;
        let (batches, to_message): (Vec<Batch>, fn(Batch) -> Message) = match (from, leader) {
            (Party::Acceptor(_), Some(leader)) => {
                self.on_votes(from, &reference);
                if epoch != leader.epoch().number {
                    return Some(Vec::new());
                }
                (leader.proposed(reference.ballot, reference.instances), Message::Accepted)
            }
            (Party::Leader(sender), _) if sender == reference.ballot.leader => {
                let batch = shared.lock().proposals.get(reference);
                let to_message = if leader.is_some() { chosen } else { Message::Accept };
                (Vec::from_iter(batch), to_message)
            }
            _ => return None,
        };
        Some(batches.into_iter().map(|batch| to_message(batch).in_epoch(epoch)).collect())
    }

    /// Decides whether an outgoing message is sent unchanged, sent without its log entries, or delayed.
    #[inline]
    pub fn route(&mut self, to: Id, message: &Message, shared: &Shared) -> Route {
        let (epoch, message) = message.parts();
        if epoch != self.epoch {
            return Route::Whole;
        }
        match message {
            Message::Accepted(batch) if Party::of(to) == Party::Leader(batch.ballot.leader) => {
                Route::Reference(Reference::of(self.epoch, batch))
            }
            Message::Accept(batch) => self.route_proposal(Party::of(to), batch, shared),
            Message::Chosen { first, decrees, until } if span(*first, decrees).end == *until => {
                let (ballot, _) = self.proposed;
                let batch = Batch { ballot, first: *first, decrees: decrees.clone() };
                self.route_chosen(to, batch, shared)
            }
            _ => Route::Whole,
        }
    }

    /// Decides how to send a proposal (`Accept`), and caches its log entries if they are new. The acceptor of the same
    /// member shares the cache, so it is sent only the entries' positions.
    fn route_proposal(&mut self, to: Party, batch: &Batch, shared: &Shared) -> Route {
        let is_resend = (batch.ballot, batch.first) < self.proposed;
        if is_resend || self.own_acceptor.is_some_and(|own| own != to) {
            return Route::Whole;
        }
        self.proposed = (batch.ballot, batch.end());
        shared.lock().proposals.add(self.epoch, batch);
        match self.own_acceptor {
            Some(_) => Route::Reference(Reference::of(self.epoch, batch)),
            None => Route::Whole,
        }
    }

    /// Decides how to send a commit notification (`Chosen`) to a follower. Delays the notification if this leader has
    /// itself proposed the entries, and has not told the follower about them before, or if they continue delayed ones.
    fn route_chosen(&mut self, to: Id, mut batch: Batch, shared: &Shared) -> Route {
        let Some(follower) = self.followers.iter_mut().find(|it| it.id == to) else {
            return Route::Whole;
        };
        if batch.first < follower.end {
            return Route::Whole;
        }
        // A higher ballot may have committed other entries than this leader proposed. Sending only their positions and
        // this leader's ballot would then make the follower learn the wrong ones.
        let proposed = shared.lock().proposals.get(Reference::of(self.epoch, &batch));
        if proposed.as_ref() != Some(&batch) {
            if follower.waiting.is_empty() || batch.first != follower.end {
                return Route::Whole;
            }
            // A new primary learns many entries from promises, in tiny batches. A frame for each would fill a slow link.
            // No acceptor votes under this ballot, so the entries are sent in full.
            batch.ballot = Ballot::NONE;
        }
        debug_assert!(follower.waiting.back().is_none_or(|newest| newest.end() <= batch.first));
        follower.end = batch.end();
        follower.waiting.push_overfilling(batch);
        Route::Later
    }

    /// Returns true if the commit notification (`Chosen`) for this log position is being delayed.
    pub fn is_waiting(&self, to: Id, at: Instance) -> bool {
        let Some(follower) = self.followers.iter().find(|it| it.id == to) else { return false };
        follower.waiting.front().is_some_and(|oldest| (oldest.first..follower.end).contains(&at))
    }

    /// Removes and returns the delayed commit notifications (`Chosen`) that must be sent now. A follower for which
    /// `is_urgent` is true gets all of its notifications, but only up to the first batch for which `is_coming` is true.
    /// Such a batch is still in flight to the acceptor in the follower's member. Its notification would have to contain
    /// the entries, so they would cross the same link twice.
    ///
    /// Each item has the follower, the full message, and maybe a short form to send instead. The short form has only
    /// the positions of the log entries. It is present if the follower's member already has the entries.
    pub fn due(
        &mut self,
        is_urgent: impl Fn(Id) -> bool,
        is_coming: impl Fn(Id, &Batch) -> bool,
    ) -> Vec<(Id, Message, Option<Reference>)> {
        let mut due = Vec::new();
        for follower in &mut self.followers {
            let sends_all = !follower.waiting.is_empty() && is_urgent(follower.id);
            if !sends_all && follower.waiting.weight() < self.buggify.limit(ANNOUNCE_AT_BYTES) {
                continue;
            }
            let mut parts: [(Vec<Batch>, Vec<Batch>); 2] = Default::default();
            while let Some(batch) = follower.pop_due(self.epoch, sends_all, &is_coming) {
                let [before, after] = &mut parts;
                let (voted, not_voted) = if batch.first < self.digest_at { before } else { after };
                if has_voted(&follower.votes, &Reference::of(self.epoch, &batch)) {
                    voted.push(batch);
                } else {
                    not_voted.push(batch);
                }
            }
            for (voted, not_voted) in parts {
                for batch in join(voted, self.buggify) {
                    let reference = Reference::of(self.epoch, &batch);
                    due.push((follower.id, chosen(batch).in_epoch(self.epoch), Some(reference)));
                }
                for batch in join(not_voted, self.buggify) {
                    due.push((follower.id, chosen(batch).in_epoch(self.epoch), None));
                }
            }
        }
        due
    }
}

impl Follower {
    /// Removes and returns the oldest batch that is queued for this follower. Returns `None` instead while the acceptor
    /// in the follower's member may still acknowledge that batch, unless the queue is over its limit.
    ///
    /// If `sends_all` is true, waits for the acknowledgement only if the batch is still in flight to the acceptor, as
    /// `is_coming` reports.
    fn pop_due(
        &mut self,
        epoch: u32,
        sends_all: bool,
        is_coming: impl Fn(Id, &Batch) -> bool,
    ) -> Option<Batch> {
        let is_overfull = self.waiting.is_overfull();
        let last_vote = self.votes.back().map(|last| (last.ballot, last.instances.end));
        let is_worth_waiting = |batch: &Batch| {
            let Some(acceptor) = self.acceptor.and_then(Party::id) else { return false };
            let is_next_to_vote = !sends_all && last_vote < Some((batch.ballot, batch.end()));
            is_next_to_vote
                || !has_voted(&self.votes, &Reference::of(epoch, batch))
                    && is_coming(acceptor, batch)
        };
        self.waiting.pop_if(|batch| is_overfull || !is_worth_waiting(batch))
    }
}

/// Returns true if a single range in `votes` has the same ballot as `wanted`, and covers all log positions of `wanted`.
fn has_voted(votes: &VecDeque<Reference>, wanted: &Reference) -> bool {
    let Range { start, end } = wanted.instances;
    votes.iter().rev().any(|vote| {
        vote.ballot == wanted.ballot && vote.instances.start <= start && end <= vote.instances.end
    })
}

fn chosen(batch: Batch) -> Message {
    Message::Chosen { first: batch.first, until: batch.end(), decrees: batch.decrees }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use synod_paxos::{AcceptorId, Command, Decree, LeaderId};

    use super::*;
    use crate::fixtures::common::identity_of;

    const LEADERS: [Party; 2] = [Party::Leader(LeaderId(0)), Party::Leader(LeaderId(1))];
    const ACCEPTORS: [Party; 2] = [Party::Acceptor(AcceptorId(0)), Party::Acceptor(AcceptorId(1))];

    /// Returns a batch of log entries under the ballot of `round`. Each entry has 16 KiB, and its contents depend on
    /// the round.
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
        let mut primary = primary();
        let own = batch(1, 0..1);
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
    fn the_decrees_of_other_ballots_wait_behind_delayed_ones_but_never_go_as_references() {
        let mut primary = primary();
        propose(&mut primary, &batch(2, 0..2));
        primary.0.on_votes(ACCEPTORS[1], &Reference::of(0, &batch(2, 0..2)));
        assert_eq!(announce(&mut primary, batch(2, 0..1)), Route::Later);
        assert_eq!(announce(&mut primary, batch(1, 1..2)), Route::Later);
        assert_eq!(announce(&mut primary, batch(1, 3..4)), Route::Whole);
        let due = primary.0.due(|_| true, |_, _| false);
        let forms = due.into_iter().map(|(_, message, reference)| (message, reference.is_some()));
        assert!(forms.eq([(chosen(batch(2, 0..1)), true), (chosen(batch(1, 1..2)), false)]));
    }

    #[test]
    fn a_follower_gets_the_decrees_only_where_its_acceptor_has_not_voted() {
        let mut primary = primary();
        let mut announced = Vec::new();
        for at in 0..1_000 {
            propose(&mut primary, &batch(1, at..at + 1));
            announce(&mut primary, batch(1, at..at + 1));
            announced.extend(primary.0.due(|_| false, |_, _| false));
            if at < 20 && at != 3 {
                primary.0.on_votes(ACCEPTORS[1], &Reference::of(0, &batch(1, at..at + 1)));
            }
        }
        assert_eq!(primary.0.invariants(true), Ok(()));
        assert_eq!(primary.1.lock().proposals.invariants(), Ok(()));
        announced.extend(primary.0.due(|_| true, |_, _| false));
        let mut are_references = BTreeMap::new();
        for (_, message, reference) in announced {
            let Message::Chosen { first, .. } = message else { unreachable!() };
            assert_eq!(are_references.insert(first.0, reference.is_some()), None);
        }
        assert!(are_references.into_iter().eq((0..1_000).map(|at| (at, at < 20 && at != 3))));
    }
}
