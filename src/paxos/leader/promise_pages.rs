//! The pages of one acceptor's promise, as a candidate receives them.
//!
//! Pages may arrive in any order, because each names its instances. A candidate asks for several at
//! a time, and doubles their number until one is lost.

use std::collections::BTreeMap;

use crate::invariants::{Invariants, holds};
use crate::learner::Learner;
use crate::message::Instance;

/// A request to an acceptor for its votes, starting at the instance `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageRequest {
    pub from: Instance,
    /// The maximum number of pages in the answer.
    pub pages: u32,
}

/// The pages that a candidate has received from one acceptor, and the last request that the
/// candidate has sent to this acceptor.
///
/// The first page of an answer shows at which instance the answer ends. When the first page
/// arrives, the candidate requests the next pages at once, so two answers are under way at a time,
/// however long a round trip takes. Each request asks for twice as many pages as the previous
/// request, as long as no answer is lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PromisePages {
    /// The received instances, as spans: each key is the first instance of a span, and its value is
    /// the first instance after the span, or `None` for a span without an end. Invariant: the spans
    /// are disjoint and not adjacent.
    spans: BTreeMap<Instance, Option<Instance>>,
    /// The first instance of the last request; all earlier instances were requested before.
    requested: Instance,
    /// The maximum number of pages that the last request asked for.
    pages: u32,
    /// Whether a new page has come since the last timeout.
    new_page: bool,
    /// The number of timeouts in a row without a new page.
    quiet: u32,
    /// The number of consecutive timeouts without a new page after which pages count as lost. The
    /// value of `patience` is one more than the number of timeouts during the last round trip, so
    /// that slow answers do not count as lost.
    patience: u32,
    /// The number of timeouts since the last request. `None` once the request is answered, or once
    /// any request is repeated. The round trip is measured only with requests that were sent only
    /// once (RFC 6298, section 3). Answers to repeated requests are not measured, because a loss
    /// may have delayed them, and `patience` would grow with each loss.
    round_trip: Option<u32>,
}

impl PromisePages {
    /// Creates the state after a request for one page that starts at the instance `requested`,
    /// before any page has come.
    pub fn new(requested: Instance) -> Self {
        let spans = BTreeMap::new();
        let new_page = false;
        let quiet = 0;
        let patience = 0;
        let round_trip = Some(0);
        PromisePages { spans, requested, pages: 1, new_page, quiet, patience, round_trip }
    }

    pub(crate) fn invariants(&self) -> Invariants {
        let spans = || self.spans.iter();
        let apart = spans().zip(spans().skip(1)).all(|((_, end), (next, _))| *end < Some(*next));
        // Nothing comes after a span without an end.
        let last = spans().rev().skip(1).all(|(_, end)| end.is_some());
        holds(apart && last, "spans that were told of overlap, or are adjacent")?;
        let long = spans().all(|(start, end)| end.is_none_or(|end| *start < end));
        holds(long, "nothing is in a span that was told of")
    }

    /// Adds a page that covers the instances `from..next`. If `next` is `None`, the page covers the
    /// instance `from` and all later instances. Returns false if all these instances were already
    /// covered.
    pub fn receive(&mut self, from: Instance, next: Option<Instance>) -> bool {
        if self.covers(from, next) || next.is_some_and(|next| next <= from) {
            return false;
        }
        let fills_gap = self.spans.range(from..).next().is_some();
        let mut start = from;
        let mut end = next;
        let joins = |other: Option<Instance>, to: Instance| other.is_none_or(|end| end >= to);
        if let Some((before, until)) = self.spans.range(..=from).next_back()
            && joins(*until, from)
        {
            start = *before;
            end = later(end, *until);
        }
        while let Some((at, until)) = self.spans.range(start..).next().map(|(a, u)| (*a, *u))
            && end.is_none_or(|end| at <= end)
        {
            self.spans.remove(&at);
            end = later(end, until);
        }
        self.spans.insert(start, end);
        self.new_page = true;
        self.patience = match self.round_trip.take_if(|_| from == self.requested) {
            Some(timeouts) => timeouts + 1,
            // Later pages have overtaken this one, so its time says nothing about the round trip.
            None if fills_gap => self.patience,
            None => self.patience.max(self.quiet + 1),
        };
        true
    }

    fn covers(&self, from: Instance, next: Option<Instance>) -> bool {
        let Some((_, until)) = self.spans.range(..=from).next_back() else { return false };
        match (until, next) {
            (None, _) => true,
            (Some(until), Some(next)) => next <= *until,
            (Some(_), None) => false,
        }
    }

    /// The first instance of the first page that has come.
    pub fn first(&self) -> Option<Instance> {
        self.spans.keys().next().copied()
    }

    /// The first instance, starting at `from`, that is neither covered by a page nor known to be
    /// chosen.
    pub fn missing(&self, from: Instance, learner: &Learner) -> Option<Instance> {
        let mut at = from;
        loop {
            let unknown = learner.next_unchosen(at);
            match self.spans.range(..=unknown).next_back() {
                Some((_, None)) => return None,
                Some((_, Some(until))) if *until > unknown => at = *until,
                _ => return Some(unknown),
            }
        }
    }

    /// Returns the next request. `end` is the instance at which the current answer ends. Returns
    /// `None` if the next request was already sent, or if no instance is missing.
    pub fn next_request(
        &mut self,
        end: Option<Instance>,
        learner: &Learner,
        most: u32,
    ) -> Option<PageRequest> {
        let from = self.missing(end.filter(|end| *end > self.requested)?, learner)?;
        self.requested = from;
        self.round_trip = Some(0);
        self.pages = self.pages.saturating_mul(2).clamp(1, most.max(1));
        Some(PageRequest { from, pages: self.pages })
    }

    /// Returns the requests to repeat after a timeout. The candidate repeats a request only once
    /// its pages count as lost. It fills gaps between received pages one page at a time. A repeated
    /// page begins and ends at the same instances as before, because votes below a promised ballot
    /// do not change.
    ///
    /// The first repeat asks for up to `most` gaps, so that many losses cost one round trip
    /// together. If that brings nothing, each further repeat asks for less.
    pub fn on_timeout(
        &mut self,
        first: Instance,
        learner: &Learner,
        most: u32,
    ) -> Vec<PageRequest> {
        self.quiet = if std::mem::take(&mut self.new_page) { 0 } else { self.quiet + 1 };
        self.round_trip = self.round_trip.map(|timeouts| timeouts + 1);
        let is_patient = self.quiet <= self.patience;
        if is_patient {
            return Vec::new();
        }
        self.round_trip = None;
        self.pages = (self.pages / 2).max(1);
        let is_first_repeat = self.quiet == self.patience + 1;
        let max_requests = if is_first_repeat { most } else { self.pages };
        let mut requests = Vec::new();
        let mut at = first;
        while let Some(from) = self.missing(at, learner) {
            let hole = self.spans.range(from..).next().map(|(start, _)| *start);
            let pages = if hole.is_some() { 1 } else { self.pages };
            requests.push(PageRequest { from, pages });
            match hole {
                Some(start) if requests.len() < max_requests as usize => at = start,
                _ => break,
            }
        }
        requests
    }

    /// Whether a new page has come since the last [timeout](Self::on_timeout).
    pub fn has_news(&self) -> bool {
        self.new_page
    }
}

/// The later of two ends, where `None` stands for no end and is later than any instance.
fn later(one: Option<Instance>, other: Option<Instance>) -> Option<Instance> {
    Some(one?.max(other?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Decree;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const END: u64 = 24;

    /// The set of instances in these spans. All instances beyond `END` count as `END`.
    fn all_of(spans: &[(u64, Option<u64>)]) -> BTreeSet<u64> {
        spans.iter().flat_map(|(from, next)| *from..next.unwrap_or(END + 1)).collect()
    }

    fn spans() -> impl Strategy<Value = Vec<(u64, Option<u64>)>> {
        let span = (0..END, prop_oneof![8 => (0..=END).prop_map(Some), 1 => Just(None)]);
        proptest::collection::vec(span, 0..12)
    }

    proptest! {
        /// The missing instances are the same as those computed with a plain set of instances.
        #[test]
        fn what_was_told_is_a_set_of_instances(
            told in spans(),
            chosen in proptest::collection::btree_set(0..END, 0..10),
            from in 0..END,
        ) {
            let (mut promise, mut known) = (PromisePages::new(Instance(0)), BTreeSet::new());
            for (start, next) in told {
                let more = all_of(&[(start, next)]);
                let news = promise.receive(Instance(start), next.map(Instance));
                prop_assert_eq!(news, !more.is_subset(&known));
                known.extend(more);
                prop_assert_eq!(promise.invariants(), Ok(()));
            }
            let mut learner = Learner::default();
            chosen.iter().for_each(|i| learner.learn_one(Instance(*i), Decree::Noop));
            let expected = (from..=END).find(|i| !known.contains(i) && !chosen.contains(i));
            prop_assert_eq!(promise.missing(Instance(from), &learner), expected.map(Instance));
        }
    }

    #[test]
    fn broken_spans_are_found() {
        for (spans, words) in [
            (&[(0, Some(2)), (2, Some(3))][..], "adjacent"),
            (&[(0, Some(3)), (2, Some(4))], "overlap"),
            (&[(0, None), (2, Some(4))], "overlap"),
            (&[(2, Some(2))], "nothing is in"),
        ] {
            let mut promise = PromisePages::new(Instance(0));
            let span = |(from, next): &(u64, Option<u64>)| (Instance(*from), next.map(Instance));
            promise.spans = spans.iter().map(span).collect();
            assert!(promise.invariants().unwrap_err().contains(words), "{spans:?}");
        }
    }

    fn request(from: u64, pages: u32) -> PageRequest {
        PageRequest { from: Instance(from), pages }
    }

    #[test]
    fn answers_are_asked_for_ahead_grow_and_are_asked_for_once() {
        let learner = Learner::default();
        let mut promise = PromisePages::new(Instance(0));
        promise.receive(Instance(0), Some(Instance(10)));
        let next = |promise: &mut PromisePages, end: u64| {
            promise.next_request(Some(Instance(end)), &learner, 4)
        };
        assert_eq!(next(&mut promise, 10), Some(request(10, 2)));
        assert_eq!(next(&mut promise, 10), None, "a page that comes twice");
        assert!(promise.receive(Instance(10), Some(Instance(20))), "the first of two");
        assert_eq!(next(&mut promise, 30), Some(request(30, 4)), "before the second has come");
        assert_eq!(next(&mut promise, 30), None);
        assert!(promise.receive(Instance(30), Some(Instance(40))));
        assert_eq!(next(&mut promise, 70), Some(request(70, 4)), "no more than that");
        assert_eq!(promise.next_request(None, &learner, 4), None, "these are the last");
    }

    #[test]
    fn what_is_lost_is_asked_for_again_and_less_at_a_time() {
        let learner = Learner::default();
        let mut promise = PromisePages::new(Instance(0));
        assert_eq!(promise.on_timeout(Instance(0), &learner, 4), [request(0, 1)]);
        promise.pages = 8;
        promise.receive(Instance(10), Some(Instance(20)));
        promise.receive(Instance(30), Some(Instance(40)));
        assert_eq!(promise.on_timeout(Instance(0), &learner, 4), [], "others are still coming");
        (0..2).for_each(|_| {
            assert_eq!(promise.on_timeout(Instance(0), &learner, 4), [], "that took two")
        });
        let lost = [request(0, 1), request(20, 1), request(40, 4)];
        assert_eq!(promise.on_timeout(Instance(0), &learner, 4), lost);
        assert_eq!(promise.on_timeout(Instance(0), &learner, 4), lost[..2], "two at a time now");
        promise.receive(Instance(40), None);
        assert!(promise.has_news());
        promise.receive(Instance(0), Some(Instance(10)));
        promise.receive(Instance(20), Some(Instance(30)));
        assert_eq!(promise.missing(Instance(0), &learner), None);
        assert_eq!(promise.on_timeout(Instance(0), &learner, 4), []);
    }

    /// Each repeated page takes a whole round trip of two timeouts.
    #[test]
    fn all_gaps_are_asked_for_together_and_do_not_lengthen_the_wait() {
        let learner = Learner::default();
        let mut promise = PromisePages::new(Instance(0));
        let timeout = |promise: &mut PromisePages| promise.on_timeout(Instance(0), &learner, 8);
        for page in [0, 2, 4, 6] {
            promise.receive(Instance(page), Some(Instance(page + 1)));
        }
        promise.receive(Instance(8), None);
        for gaps in [&[1, 3, 5, 7][..], &[3, 5, 7], &[5, 7]] {
            assert_eq!(timeout(&mut promise), []);
            assert_eq!(timeout(&mut promise), []);
            let requests: Vec<_> = gaps.iter().map(|gap| request(*gap, 1)).collect();
            assert_eq!(timeout(&mut promise), requests);
            assert_eq!(timeout(&mut promise), requests[..1]);
            promise.receive(Instance(gaps[0]), Some(Instance(gaps[0] + 1)));
        }
    }

    /// Every second answer is lost. Repeated requests are answered at once.
    #[test]
    fn losses_do_not_make_it_wait_longer_and_longer() {
        let (learner, mut promise) = (Learner::default(), PromisePages::new(Instance(0)));
        for page in (0..200).step_by(2) {
            promise.receive(Instance(page), Some(Instance(page + 1)));
            let end = Some(Instance(page + 1));
            assert!(promise.next_request(end, &learner, 1).is_some());
            promise.receive(Instance(page + 1), Some(Instance(page + 2)));
            assert!(promise.next_request(Some(Instance(page + 2)), &learner, 1).is_some());
            let timeouts = (0..).find(|_| !promise.on_timeout(Instance(0), &learner, 4).is_empty());
            assert!(timeouts <= Some(2), "{timeouts:?} at {page}");
        }
    }

    #[test]
    fn what_is_known_is_not_asked_for() {
        let mut learner = Learner::default();
        (1..50).for_each(|i| learner.learn_one(Instance(i), Decree::Noop));
        let mut promise = PromisePages::new(Instance(0));
        promise.receive(Instance(0), Some(Instance(10)));
        let asked = promise.next_request(Some(Instance(10)), &learner, 4);
        assert_eq!(asked, Some(request(50, 2)));
    }
}
