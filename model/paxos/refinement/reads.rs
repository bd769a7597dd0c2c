//! Checks that the steps of a read are actions of the specification in [`synod_proofs::reads`].
//!
//! The specification has no numbers for polls. An acceptor's confirmation counts for each read whose poll has its ballot,
//! and at most its number. So a poll must get a number that nobody has confirmed yet, or a confirmation would come before
//! its read.

use std::sync::LazyLock;

use synod_checker::engine::observe::Judged;
use synod_paxos::spans::ALL;
use synod_paxos::{Ballot, Instance, Members, RequestId};
use synod_proofs::logic::Element;
use synod_proofs::reads::{BEGAN, CLEARED, CONFIRMED, POLLED, R, reads};
use synod_proofs::spec::Specification;
use synod_proofs::spec::vocabulary::{B, K, N};

use super::view::View;
use super::{always, any, unexplained_in};
use crate::facts::Fact;
use crate::facts::Topic::{Log, Page, Pledged, Polls, Proposed, Reads};
use crate::properties::Find::InSteps;
use crate::properties::{Property, StepSeen};

/// The properties of the steps of systems with reads.
pub static READ_STEPS: [Property; 3] = [
    always("primaries poll as specified", &[Reads, Polls, Proposed, Page], InSteps(polls)),
    always("acceptors confirm as specified", &[Polls, Pledged], InSteps(confirmations)),
    always("leaders answer reads as specified", &[Reads, Polls, Log], InSteps(answers)),
];

static READS: LazyLock<Specification> = LazyLock::new(reads);

/// A view is about one read at a time.
const THE_READ: Element = 0;

/// Returns the acceptors whose confirmations count for this poll.
fn confirmers(step: &StepSeen<'_>, ballot: Ballot, poll: u64) -> impl Iterator<Item = Element> {
    step.all.iter().filter_map(move |fact| match *fact {
        Fact::Confirmed(acceptor, to, number) if to == ballot && number >= poll => Some(acceptor.0),
        _ => None,
    })
}

fn polls(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    let each = step.news().filter_map(|fact| {
        let &Fact::Polled(read, ballot, poll, index) = fact else { return None };
        let mut view = View::with_order(members, step.all, step.after);
        // The proposals of this step come before its poll.
        step.news().for_each(|new| view.relate(new));
        if step.all.contains(&Fact::Queried(read)) {
            view.structure.insert(&BEGAN, vec![THE_READ]);
        }
        let known = [(R, THE_READ), (B, view.ballot(ballot)), (K, view.instance(index))];
        let why = match confirmers(step, ballot, poll).next() {
            Some(_) => {
                Some("'the read has begun' of 'confirm' is not met: the number is old".into())
            }
            None => unexplained_in(&READS, &view, &["poll"], &known, any),
        };
        Some(why.map(|why| format!("{read} gets the index {index} under {ballot}, but {why}")))
    });
    each.collect()
}

fn confirmations(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    let each = step.news().filter_map(|fact| {
        let &Fact::Confirmed(acceptor, ballot, _) = fact else { return None };
        let mut view = View::with_order(members, step.all, step.after);
        view.structure.insert(&BEGAN, vec![THE_READ]);
        let known = [(N, acceptor.0), (R, THE_READ), (B, view.ballot(ballot))];
        let why = unexplained_in(&READS, &view, &["confirm"], &known, any);
        Some(why.map(|why| format!("{acceptor} confirms {ballot}, but {why}")))
    });
    each.collect()
}

fn answers(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    let each = step.news().filter_map(|fact| {
        let (action, read, end) = match *fact {
            Fact::Read(read, end) => ("answer", read, end),
            Fact::PassedOn(read, end) => ("pass on", read, end),
            _ => return None,
        };
        let mut view = View::with_order(members, step.all, step.after);
        let refusal = clear(&mut view, step, read);
        view.relate_prefix(applied(step));
        let known = [(R, THE_READ), (K, view.instance(end))];
        let why = unexplained_in(&READS, &view, &[action], &known, any);
        Some(why.map(|why| format!("{read} is answered at {end}, but {}", refusal.unwrap_or(why))))
    });
    each.collect()
}

/// Returns the end of the log that the leader has applied after this step. If a crash has cut the step, that is not known,
/// and the whole step is judged in its place.
fn applied(step: &StepSeen<'_>) -> Instance {
    let ends = step.after.iter().filter_map(|fact| match fact {
        Fact::Reached(_, end, _) => Some(*end),
        _ => None,
    });
    ends.max().unwrap_or(ALL.end)
}

/// Adds the indexes that are cleared for a read: those that leaders have passed on, and those of this leader's polls that a
/// quorum has confirmed. If there is none, returns why a poll is not cleared.
fn clear(view: &mut View, step: &StepSeen<'_>, read: RequestId) -> Option<String> {
    let mut cleared = Vec::new();
    let mut refusal = None;
    for fact in step.all {
        match *fact {
            Fact::Cleared(own, index) if own == read => cleared.push(view.instance(index)),
            Fact::Polled(own, ballot, poll, index) if own == read && step.before.contains(fact) => {
                let (b, k) = (view.ballot(ballot), view.instance(index));
                let confirmed = confirmers(step, ballot, poll).map(|n| vec![n, THE_READ, b]);
                view.structure.set(&CONFIRMED, confirmed.collect());
                view.structure.insert(&POLLED, vec![THE_READ, b, k]);
                let known = [(R, THE_READ), (B, b), (K, k)];
                match unexplained_in(&READS, view, &["clear"], &known, any) {
                    None => cleared.push(k),
                    why => refusal = why,
                }
            }
            _ => {}
        }
    }
    view.structure.set(&CLEARED, cleared.iter().map(|index| vec![THE_READ, *index]).collect());
    refusal.filter(|_| cleared.is_empty())
}
