//! Probes a primary at the end of its log.

use synod_checker::engine::observe::Judged;
use synod_paxos::{Ballot, Batch, Message, Timer};

use super::{MAX_INSTANCES, ProbedLeader, Subject, unless};

/// Follows the primary through all its gaps. No timer is needed to fill one.
pub(crate) fn proposes_gaps(subject: Subject) -> Judged<String> {
    let Some((mut primary, ballot)) = ProbedLeader::primary(subject) else {
        return Judged::Nothing;
    };
    let mut each = Vec::new();
    for _ in 0..MAX_INSTANCES {
        primary.fire(Timer::Apply);
        let end = primary.end();
        if !primary.leads(ballot) || primary.knows(end) || !primary.state().is_gap(end) {
            break;
        }
        each.push(unless(primary.decide_next(ballot).is_some(), || {
            format!("the log of {} ends at the gap {end}, and it proposes nothing", primary.name())
        }));
    }
    each.into_iter().collect()
}

/// Tries the commands that wait already, and then a new one.
pub(crate) fn proposes_command(subject: Subject) -> Judged<String> {
    let Some((mut primary, ballot)) = ProbedLeader::primary(subject) else {
        return Judged::Nothing;
    };
    let mut each = Vec::new();
    for is_new in [false, true] {
        if is_new {
            primary.submit(0);
        }
        primary.work();
        let end = primary.end();
        if !primary.leads(ballot) || primary.knows(end) {
            break;
        }
        let is_open = primary.proposal(ballot, end).is_some();
        let front = primary.state().queued().next();
        match front {
            Some(command) if !is_open => each.push(Some(format!(
                "{command} waits, and {} proposes nothing at {end}, where its log ends",
                primary.name()
            ))),
            _ => each.extend(is_open.then_some(None)),
        }
    }
    each.into_iter().collect()
}

/// Returns a primary with its proposal at the end of the log. It has got two more commands, so there are newer proposals
/// too, unless its window is full.
fn with_proposal(subject: Subject) -> Option<(ProbedLeader, Ballot, Batch)> {
    let (mut primary, ballot) = ProbedLeader::primary(subject)?;
    for client in 0..2 {
        primary.submit(client);
        primary.work();
    }
    let proposal = primary.proposal(ballot, primary.end()).filter(|_| primary.leads(ballot))?;
    Some((primary, ballot, proposal))
}

pub(crate) fn proposes_again(subject: Subject) -> Judged<String> {
    let Some((primary, ballot, proposal)) = with_proposal(subject) else { return Judged::Nothing };
    let end = proposal.first;
    let has_proposal = |message: &Message| matches!(message, Message::Accept(batch) if batch.part(end..end.next()).as_ref() == Some(&proposal));
    let voters = primary.state().learner().voters(end, ballot);
    let missing = primary.acceptors().into_iter().filter(|(place, _)| !voters.contains(*place));
    let each = missing.map(|(acceptor, id)| {
        unless(primary.clone().repeats(Timer::Resend, id, has_proposal), || {
            format!("{} stops repeating its proposal at {end} to {acceptor}", primary.name())
        })
    });
    each.collect()
}

pub(crate) fn counts_votes(subject: Subject) -> Judged<String> {
    let Some((primary, ballot, proposal)) = with_proposal(subject) else { return Judged::Nothing };
    let end = proposal.first;
    let each = primary.acceptors().into_iter().map(|(acceptor, id)| {
        let mut after = primary.clone();
        after.hear(id, Message::Accepted(proposal.clone()));
        let is_counted = after.state().learner().voters(end, ballot).contains(acceptor);
        unless(is_counted || after.knows(end), || {
            format!("{} does not count the vote of {acceptor} at {end}", after.name())
        })
    });
    each.collect()
}

/// Delivers the votes in turn, beginning with each acceptor, so that each is sometimes needed and sometimes not.
pub(crate) fn decides(subject: Subject) -> Judged<String> {
    let Some((primary, ballot, proposal)) = with_proposal(subject) else { return Judged::Nothing };
    let end = proposal.first;
    let mut acceptors = primary.acceptors();
    let mut each = Vec::new();
    for _ in 0..acceptors.len() {
        acceptors.rotate_left(1);
        let mut after = primary.clone();
        for (_, id) in &acceptors {
            after.hear(*id, Message::Accepted(proposal.clone()));
            let voters = after.state().learner().voters(end, ballot);
            each.push(unless(after.knows(end) || !after.members.phase2(voters), || {
                format!("{} has counted {voters} at {end}, and does not decide", after.name())
            }));
        }
    }
    each.into_iter().collect()
}
