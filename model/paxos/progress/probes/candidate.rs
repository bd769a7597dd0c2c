//! Probes a candidate.

use synod_checker::engine::observe::Judged;
use synod_paxos::{Message, Timer};

use super::{ProbedLeader, Subject, unless};

pub(crate) fn asks_again(subject: Subject) -> Judged<String> {
    let Some((candidate, ballot)) = ProbedLeader::candidate(subject) else {
        return Judged::Nothing;
    };
    let missing = candidate.state().missing_pages();
    let each = candidate.acceptors().into_iter().filter_map(|(acceptor, id)| {
        let &(_, first) = missing.iter().find(|(from, _)| *from == acceptor)?;
        let asks = |message: &Message| {
            matches!(message, Message::Prepare { ballot: to, from, .. } if (*to, *from) == (ballot, first))
        };
        Some(unless(candidate.clone().repeats(Timer::Resend, id, asks), || {
            format!("{} stops asking {acceptor} for its page from {first}", candidate.name())
        }))
    });
    each.collect()
}

pub(crate) fn takes_page(subject: Subject) -> Judged<String> {
    let Some((candidate, ballot)) = ProbedLeader::candidate(subject) else {
        return Judged::Nothing;
    };
    let mut each = Vec::new();
    for (acceptor, from) in candidate.state().missing_pages() {
        for next in [Some(from.next()), None] {
            let mut after = candidate.clone();
            after.hear_page(acceptor, ballot, from, next);
            each.push(unless(!after.state().missing_pages().contains(&(acceptor, from)), || {
                format!(
                    "{} hears the page of {acceptor} from {from}, and still lacks it",
                    after.name()
                )
            }));
        }
    }
    each.into_iter().collect()
}

/// Looks at the state itself, and at each state on the way if the promises are completed one after the other.
pub(crate) fn is_elected(subject: Subject) -> Judged<String> {
    let Some((mut candidate, ballot)) = ProbedLeader::candidate(subject) else {
        return Judged::Nothing;
    };
    let waits_needlessly = |candidate: &ProbedLeader| {
        let whole = candidate.state().whole_promises();
        unless(!candidate.members.phase1(whole), || {
            format!("{} has the whole promises of {whole}, and stays candidate", candidate.name())
        })
    };
    let mut each = vec![waits_needlessly(&candidate)];
    for (acceptor, from) in candidate.state().missing_pages() {
        candidate.hear_page(acceptor, ballot, from, None);
        each.push(waits_needlessly(&candidate));
    }
    each.into_iter().collect()
}
