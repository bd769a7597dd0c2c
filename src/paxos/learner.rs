//! The learner of each leader: it counts votes, and stores the chosen decrees.
//!
//! A leader applies all decrees before [`Learner::first_unchosen`]. If its [budget](super::budget) is spent first, the
//! rest becomes its **backlog**. The backlog waits with the decrees beyond a gap, as if their messages were late.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::block::Block;
use super::invariants::{Invariants, holds};
use super::message::{Ballot, Batch, Decree, DecreeRef, Instance};
use super::quorum::{AcceptorId, AcceptorSet, Members};
use super::rules::Rules;
use super::spans::{ALL, Spans, places, span};

/// The number of decrees that leave the backlog in one step. Most may have to go back, which must be cheap.
const RESUMED: u64 = 16 * 1024;

/// The decrees that a leader knows to be chosen, and the votes that it has counted.
///
/// A primary learns from the votes of acceptors. The other leaders learn from the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Learner {
    /// The first instance whose decree is stored. A snapshot covers all instances before the first
    /// stored decree.
    trimmed: Instance,
    /// The decrees of consecutive instances, from the instance `trimmed` up to the first instance
    /// that is not known to be chosen.
    prefix: Spans,
    /// The backlog, and the chosen decrees beyond a gap. Invariant: none is below the first unchosen instance.
    beyond: Spans,
    /// Invariant: these are the instances in `prefix` and `beyond` that have a Close.
    closes: BTreeSet<Instance>,
    /// For each ballot with votes, the decree and the voters in each instance. Invariant: none of
    /// these instances is known to be chosen.
    votes: BTreeMap<Ballot, Spans<AcceptorSet>>,
}

impl Learner {
    /// Creates a learner that continues after a snapshot of all instances below `trimmed`.
    pub fn after(trimmed: Instance) -> Self {
        Learner { trimmed, ..Learner::default() }
    }

    /// The first instance whose decree is stored: 0, unless the log was trimmed.
    pub fn trimmed(&self) -> Instance {
        self.trimmed
    }

    /// Copies of the stored decrees before the first unchosen instance.
    pub fn prefix(&self) -> impl Iterator<Item = Decree> {
        self.prefix.entries(ALL).map(|(.., decree)| Decree::copy_of(decree))
    }

    /// The number of stored decrees.
    pub fn stored(&self) -> usize {
        self.prefix.len() + self.beyond.len()
    }

    /// The first instance that is not known to be chosen, or that is in the backlog.
    pub fn first_unchosen(&self) -> Instance {
        self.trimmed.plus(self.prefix.len() as u64)
    }

    #[inline]
    pub fn has_backlog(&self) -> bool {
        self.beyond.first() == Some(self.first_unchosen())
    }

    /// The first instance whose decree this leader lacks.
    pub fn backlog_end(&self) -> Instance {
        let first = self.first_unchosen();
        if self.has_backlog() { self.beyond.first_missing(first) } else { first }
    }

    /// Whether the backlog has less than this number of bytes, or is empty.
    pub(super) fn backlog_is_below(&self, max_bytes: usize) -> bool {
        if !self.has_backlog() || self.beyond.size() < max_bytes {
            return true;
        }
        let backlog = self.beyond.spans(self.first_unchosen()..self.backlog_end());
        backlog.map(|(_, (), decrees)| decrees.size()).sum::<usize>() < max_bytes
    }

    /// The first instance in the backlog that has a Close.
    pub(super) fn close_in_backlog(&self) -> Option<Instance> {
        let close = *self.closes.range(self.first_unchosen()..).next()?;
        (close < self.backlog_end()).then_some(close)
    }

    /// Moves the decrees from this instance on into the backlog.
    pub fn defer(&mut self, from: Instance) {
        let deferred = from..self.first_unchosen();
        for (first, (), decrees) in self.prefix.spans(deferred.clone()).rev() {
            self.beyond.insert(first, (), &decrees);
        }
        self.prefix.remove(deferred);
    }

    /// Takes the first decrees out of the backlog. The leader must apply them, or defer them again.
    pub(crate) fn resume(&mut self) {
        self.join(RESUMED);
    }

    /// Whether this instance is known to be decided, even if its decree is no longer stored.
    #[inline]
    pub fn knows(&self, instance: Instance) -> bool {
        instance < self.first_unchosen()
            || self.beyond.len() > 0 && self.beyond.get(instance).is_some()
    }

    /// The ranges within these instances that are not known to be decided, in order.
    pub(super) fn unknown(&self, within: Range<Instance>) -> impl Iterator<Item = Range<Instance>> {
        self.beyond.gaps(within.start.max(self.first_unchosen())..within.end)
    }

    pub fn next_unchosen(&self, from: Instance) -> Instance {
        self.beyond.first_missing(from.max(self.first_unchosen()))
    }

    /// The number of chosen decrees above the first unchosen instance.
    pub fn beyond(&self) -> usize {
        self.beyond.len()
    }

    /// The first decrees of a page from another leader, as many as the learner has room for. The buffer for
    /// out-of-order decrees and the backlog each take `limit` bytes, and `under_way` more for the answers that it
    /// awaits. The peer would not repeat those soon.
    pub(super) fn with_room(
        &self,
        first: Instance,
        decrees: Block,
        limit: usize,
        under_way: usize,
    ) -> Block {
        let with_answers = limit.saturating_add(under_way);
        if first <= self.backlog_end() && self.backlog_is_below(with_answers) {
            return decrees;
        }
        // New decrees may have filled the buffer. The pages of an answer lie below them, and come in any order.
        let max_early = if first < self.known_until() { with_answers } else { limit };
        match max_early.saturating_sub(self.beyond.size()) {
            0 => decrees.slice(0..0),
            room => decrees.up_to(room),
        }
    }

    /// The instance after the last instance that is known to be decided.
    pub fn known_until(&self) -> Instance {
        self.beyond.end().unwrap_or(self.first_unchosen())
    }

    /// The chosen decrees that are stored, in order of instances.
    pub fn chosen(&self) -> impl Iterator<Item = (Instance, DecreeRef<'_>)> {
        let all = self.prefix.entries(ALL).chain(self.beyond.entries(ALL));
        all.map(|(instance, (), decree)| (instance, decree))
    }

    /// The chosen decrees that are stored within these instances, in blocks with their first instances.
    pub fn blocks(&self, within: Range<Instance>) -> impl Iterator<Item = (Instance, Block)> {
        let all = self.prefix.spans(within.clone()).chain(self.beyond.spans(within));
        all.map(|(first, (), block)| (first, block))
    }

    pub fn get(&self, instance: Instance) -> Option<DecreeRef<'_>> {
        self.prefix.get(instance).or_else(|| self.beyond.get(instance)).map(|((), decree)| decree)
    }

    /// The instance after the last instance that has a vote or a chosen decree.
    pub fn end(&self) -> Instance {
        self.votes.values().filter_map(Spans::end).fold(self.known_until(), Instance::max)
    }

    pub fn voters(&self, instance: Instance, ballot: Ballot) -> AcceptorSet {
        let tally = self.votes.get(&ballot).and_then(|votes| votes.get(instance));
        tally.map_or(AcceptorSet::default(), |(voters, _)| voters)
    }

    /// The decrees with votes in this instance, by ballot.
    pub fn voted(&self, instance: Instance) -> impl Iterator<Item = (Ballot, DecreeRef<'_>)> {
        self.votes.iter().filter_map(move |(ballot, votes)| Some((*ballot, votes.get(instance)?.1)))
    }

    pub(super) fn invariants(&self) -> Invariants {
        let first = self.first_unchosen();
        let beyond = self.beyond.first().is_none_or(|instance| instance >= first);
        holds(beyond, "an instance is both applied and waiting")?;
        holds(self.prefix.first_missing(self.trimmed) == first, "the log has a gap")?;
        let is_close = |decree: DecreeRef<'_>| decree.is_some_and(|command| command.is_close());
        let closes = self.chosen().filter(|(_, decree)| is_close(*decree));
        holds(closes.map(|(at, _)| at).eq(self.closes.iter().copied()), "a Close is overlooked")?;
        let mut counted = self.votes.values().flat_map(|votes| votes.entries(ALL));
        let open = !counted.any(|(instance, ..)| self.knows(instance));
        holds(open, "votes are counted in an instance that is known to be chosen")
    }

    pub(super) fn with_acceptors_renamed(&self, name: &dyn Fn(AcceptorId) -> AcceptorId) -> Self {
        let mut learner = self.clone();
        for voters in learner.votes.values_mut().flat_map(Spans::tags_mut) {
            *voters = voters.iter().map(name).collect();
        }
        learner
    }

    /// Counts the votes of a batch. A decree is chosen once a phase-2 quorum has voted for it under
    /// one ballot (PMS 2.2, 2.3). Ignores votes that are `window` or more instances above the first
    /// unchosen instance. The leader asks for the decrees of ignored votes when it catches up. A
    /// candidate counts all votes that promises report.
    pub fn count(
        &mut self,
        acceptor: AcceptorId,
        batch: &Batch,
        window: u64,
        members: &Members,
        rules: &Rules,
    ) {
        let mut from = batch.first;
        // Each pass counts consecutive instances that have the same voters so far.
        loop {
            let reach = batch.end().min(self.first_unchosen().plus(window));
            let Some(Range { start, end }) = self.unknown(from..reach).next() else { return };
            let votes = self.votes.entry(batch.ballot).or_default();
            let (mut voters, decrees) = match votes.spans(start..end).next() {
                Some((first, voters, decrees)) if first == start => (voters, decrees),
                later => {
                    let uncounted = start..later.map_or(end, |(first, ..)| first);
                    (AcceptorSet::default(), batch.decrees.slice(places(batch.first, &uncounted)))
                }
            };
            (rules.count)(&mut voters, acceptor);
            if (rules.is_chosen)(members, voters) {
                self.learn(start, &decrees)
            } else {
                votes.insert(start, voters, &decrees)
            }
            from = span(start, &decrees).end;
        }
    }

    /// Learns that these decrees are chosen, from the instance `first` on.
    pub fn learn(&mut self, first: Instance, decrees: &Block) {
        self.forget_votes(span(first, decrees));
        for new in self.unknown(span(first, decrees)).collect::<Vec<_>>() {
            let is_next = new.start == self.first_unchosen();
            let known = if is_next { &mut self.prefix } else { &mut self.beyond };
            let decrees = decrees.slice(places(first, &new));
            known.insert(new.start, (), &decrees);
            for (instance, decree) in new.start.number(decrees.iter()) {
                if decree.is_some_and(|command| command.is_close()) {
                    self.closes.insert(instance);
                }
            }
            if is_next {
                self.join(u64::MAX);
            }
        }
    }

    fn forget_votes(&mut self, instances: Range<Instance>) {
        self.votes.retain(|_, votes| {
            votes.remove(instances.clone());
            votes.len() > 0
        });
    }

    /// Moves up to this number of decrees from `beyond` to `prefix`, if there is no gap between them.
    fn join(&mut self, max: u64) {
        if !self.has_backlog() {
            return;
        }
        let from = self.first_unchosen();
        let end = from.plus(max);
        let joined = from..self.beyond.gaps(from..end).next().map_or(end, |gap| gap.start);
        for (first, (), decrees) in self.beyond.spans(joined.clone()) {
            self.prefix.insert(first, (), &decrees);
        }
        self.beyond.remove(joined);
    }

    /// The total size of the stored decrees up to the first unchosen instance, in bytes.
    pub fn bytes(&self) -> u64 {
        self.prefix.size() as u64
    }

    /// The start of the longest suffix of the stored decrees before `until` that fits into `bytes`
    /// bytes; 0 if they all fit.
    pub(super) fn last_within(&self, until: Instance, bytes: u64) -> Instance {
        let mut size = 0;
        for (first, (), decrees) in self.prefix.spans(self.trimmed..until).rev() {
            size += decrees.size() as u64;
            if size > bytes {
                return span(first, &decrees.up_to((size - bytes) as usize)).end;
            }
        }
        Instance(0)
    }

    pub(super) fn trim(&mut self, until: Instance, most: usize) {
        let until =
            until.clamp(self.trimmed, self.trimmed.plus(most.min(self.prefix.len()) as u64));
        self.prefix.remove(self.trimmed..until);
        self.closes.retain(|close| *close >= until);
        self.trimmed = until;
    }

    /// Forgets everything from this instance on, and all votes.
    pub fn end_at(&mut self, end: Instance) {
        self.prefix.remove(end..ALL.end);
        self.beyond = Spans::default();
        let kept = self.first_unchosen();
        self.closes.retain(|close| *close < kept);
        self.votes.clear();
    }

    /// Continues after a snapshot that covers all instances below `until`.
    pub(super) fn skip_to(&mut self, until: Instance) {
        self.trimmed = until;
        self.prefix = Spans::default();
        self.beyond.remove(Instance(0)..until);
        self.closes.retain(|close| self.beyond.get(*close).is_some());
        self.forget_votes(Instance(0)..until);
        self.join(u64::MAX);
    }

    /// The chosen decrees in the instances `from..until`, up to the first unchosen instance. The
    /// page is empty if `from` is trimmed. The page ends once it has `bytes` bytes, but it has at
    /// least one decree if any decree is left.
    pub fn page(&self, from: Instance, until: Instance, bytes: usize) -> Block {
        self.prefix.page(from..if from < self.trimmed { from } else { until }, bytes)
    }

    /// Fills up a [`page`](Self::page) of the `wanted` instances with decrees of the backlog. These end before any Close,
    /// because the decrees after a Close are void.
    pub(super) fn with_backlog(&self, page: Block, wanted: Range<Instance>, bytes: usize) -> Block {
        let next = span(wanted.start, &page).end;
        if !self.has_backlog() || next < self.first_unchosen() || page.size() >= bytes.max(1) {
            return page;
        }
        let until = wanted.end.min(self.close_in_backlog().unwrap_or(self.backlog_end()));
        let rest = self.beyond.page(next..until.max(next), bytes - page.size());
        Block::concat(&[page, rest])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::tests::decrees;
    use crate::message::{Command, LeaderId, Vote};
    use crate::quorum::Quorums;
    use crate::rules::PAXOS;
    use stateright::actor::Id;

    fn vote(instance: u64, round: u32) -> Vote {
        let ballot = Ballot { round, leader: LeaderId(0) };
        Vote { instance: Instance(instance), ballot, decree: Decree::Noop }
    }

    fn count(learner: &mut Learner, acceptor: u8, vote: Vote) {
        count_run(learner, acceptor, &Batch::of(vote));
    }

    fn count_run(learner: &mut Learner, acceptor: u8, batch: &Batch) {
        let members =
            Members::new(vec![Id::from(0)], (1..4).map(Id::from).collect(), Quorums::Majority);
        learner.count(AcceptorId(acceptor), batch, 8, &members.unwrap(), &PAXOS);
    }

    impl Learner {
        pub(crate) fn learn_one(&mut self, instance: Instance, decree: Decree) {
            self.learn(instance, &Block::from_iter([decree]));
        }
    }

    #[test]
    fn a_close_voids_what_is_known_beyond_a_gap_too() {
        let mut learner = Learner::after(Instance(0));
        for instance in [0, 1, 3] {
            learner.learn_one(Instance(instance), Decree::Noop);
        }
        count(&mut learner, 0, vote(4, 1));
        learner.end_at(Instance(1));
        assert_eq!((learner.get(Instance(3)), learner.end()), (None, Instance(1)));
    }

    #[test]
    fn a_page_goes_on_in_the_backlog_and_ends_before_a_gap_and_before_a_close() {
        let mut learner = Learner::default();
        learner.learn_one(Instance(0), Decree::Noop);
        let mut add = |instance, decree| {
            learner.learn_one(Instance(instance), decree);
            learner.defer(Instance(1));
            [(0, 9, 999), (0, 9, 1), (2, 9, 999), (4, 9, 999), (4, 0, 999)].map(
                |(from, until, bytes)| {
                    let (from, until) = (Instance(from), Instance(until));
                    learner.with_backlog(learner.page(from, until, bytes), from..until, bytes).len()
                },
            )
        };
        for instance in [1, 2] {
            add(instance, Decree::Noop);
        }
        assert_eq!(add(4, Decree::Noop), [3, 1, 1, 0, 0]);
        assert_eq!(add(3, Decree::Command(Command::close(b"", Instance(3)))), [3, 1, 1, 0, 0]);
    }

    proptest::proptest! {
        /// The checked systems have only short runs. This property extends their results to long
        /// runs.
        #[test]
        fn a_run_counts_like_its_votes_one_by_one(
            batches in proptest::collection::vec((0..3_u8, 1..3_u32, 0..12_u64, decrees()), 0..20),
        ) {
            let (mut at_once, mut one_by_one) = (Learner::default(), Learner::default());
            for (acceptor, round, first, decrees) in batches {
                let batch = Batch { decrees: Block::from_iter(decrees), ..Batch::of(vote(first, round)) };
                count_run(&mut at_once, acceptor, &batch);
                batch.votes().for_each(|vote| count(&mut one_by_one, acceptor, vote));
                assert_eq!((&at_once, at_once.invariants()), (&one_by_one, Ok(())));
            }
        }
    }

    #[test]
    fn a_quorum_under_one_ballot_chooses() {
        let mut learner = Learner::default();
        count(&mut learner, 0, vote(0, 1));
        assert_eq!(learner.first_unchosen(), Instance(0));
        count(&mut learner, 0, vote(0, 1));
        assert_eq!(learner.first_unchosen(), Instance(0), "the same acceptor twice is no quorum");
        count(&mut learner, 1, vote(0, 2));
        assert_eq!(learner.first_unchosen(), Instance(0), "votes of two ballots are no quorum");
        count(&mut learner, 1, vote(0, 1));
        assert_eq!(learner.first_unchosen(), Instance(1));
    }

    #[test]
    fn what_is_chosen_beyond_a_gap_joins_the_prefix_when_the_gap_closes() {
        let mut learner = Learner::default();
        learner.learn_one(Instance(2), Decree::Noop);
        learner.learn_one(Instance(1), Decree::Noop);
        assert_eq!((learner.first_unchosen(), learner.end()), (Instance(0), Instance(3)));
        learner.learn_one(Instance(0), Decree::Noop);
        assert_eq!(learner.first_unchosen(), Instance(3));
        assert_eq!(learner.chosen().count(), 3);
    }

    #[test]
    fn a_full_buffer_takes_the_pages_of_an_answer_but_no_newer_ones() {
        let noops = |count| Block::from_iter(vec![Decree::Noop; count]);
        let mut learner = Learner::default();
        learner.learn(Instance(100), &noops(5));
        let size = Decree::Noop.size();
        let taken = |first| learner.with_room(Instance(first), noops(4), 5 * size, 3 * size).len();
        assert_eq!([10, 105].map(taken), [3, 0]);
    }

    #[test]
    fn a_backlog_waits_until_it_is_resumed_and_has_a_bound_in_bytes() {
        let noops = |count| Block::from_iter(vec![Decree::Noop; count]);
        let mut learner = Learner::default();
        learner.learn(Instance(0), &noops(3));
        learner.learn(Instance(9), &noops(5));
        learner.defer(Instance(1));
        learner.learn(Instance(3), &noops(1));
        assert_eq!((learner.first_unchosen(), learner.backlog_end()), (Instance(1), Instance(4)));

        let size = Decree::Noop.size();
        let taken = |limit| learner.with_room(Instance(4), noops(2), limit, 0).len();
        assert_eq!([3 * size, 4 * size].map(taken), [0, 2]);
        learner.resume();
        assert_eq!((learner.first_unchosen(), learner.has_backlog()), (Instance(4), false));
    }

    #[test]
    fn a_broken_learner_is_found() {
        let mut learner = Learner::default();
        learner.learn_one(Instance(0), Decree::Noop);
        count(&mut learner, 0, vote(2, 1));
        assert_eq!(learner.invariants(), Ok(()));
        let mut twice = learner.clone();
        twice.beyond.insert(Instance(0), (), &Block::from_iter([Decree::Noop]));
        assert!(twice.invariants().unwrap_err().contains("both applied and waiting"));
        learner.beyond.insert(Instance(2), (), &Block::from_iter([Decree::Noop]));
        assert!(learner.invariants().unwrap_err().contains("votes are counted"));
    }

    #[test]
    fn the_last_decrees_within_some_bytes_are_found() {
        let mut learner = Learner::default();
        (0..9).for_each(|i| learner.learn_one(Instance(i), Decree::Noop));
        learner.trim(Instance(2), 9);
        let size = Decree::Noop.size() as u64;
        assert_eq!(learner.bytes(), 7 * size);
        let within = |until, bytes| learner.last_within(Instance(until), bytes).0;
        assert_eq!([0, size - 1, size, 3 * size].map(|bytes| within(6, bytes)), [6, 6, 5, 3]);
        assert_eq!((within(6, u64::MAX), within(1, 0)), (0, 0));
    }

    #[test]
    fn votes_far_ahead_are_not_kept() {
        let mut learner = Learner::default();
        count(&mut learner, 0, vote(8, 1));
        assert_eq!(learner.end(), Instance(0));
        count(&mut learner, 0, vote(7, 1));
        assert_eq!(learner.end(), Instance(8));
    }

    #[test]
    fn pages_hold_at_least_one_decree_and_no_more_than_fits() {
        let mut learner = Learner::default();
        (0..5).for_each(|i| learner.learn_one(Instance(i), Decree::Noop));
        let page = |from, until, bytes| learner.page(Instance(from), Instance(until), bytes).len();
        assert_eq!(page(0, 9, 1), 1);
        assert_eq!(page(1, 9, Decree::Noop.size() + 1), 2);
        assert_eq!(page(1, 3, 1 << 20), 2);
        assert_eq!(page(9, 12, 1 << 20), 0);
        assert_eq!(page(3, 1, 1 << 20), 0);
    }
}
