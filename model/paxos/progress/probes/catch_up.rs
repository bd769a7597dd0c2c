//! Probes how the log gets from the primary to the other leaders, and into their state machines.

use std::sync::Arc;

use synod_checker::engine::observe::Judged;
use synod_paxos::{Ballot, Decree, Instance, Message, Snapshot, Stance, Timer};

use super::{AGAIN, ProbedLeader, Subject, unless, verdict};

pub(crate) fn applies_backlog(mut subject: Subject) -> Judged<String> {
    let end = |subject: &Subject| subject.leader().map(|it| it.learner().first_unchosen());
    if !subject.leader().is_some_and(|leader| leader.learner().has_backlog()) {
        return Judged::Nothing;
    }
    let before = end(&subject);
    subject.fire(Timer::Apply);
    verdict(end(&subject) > before, || {
        format!("{} knows the next decree, and does not apply it", subject.name())
    })
}

pub(crate) fn sends_heartbeats(subject: Subject) -> Judged<String> {
    let Some((primary, ballot)) = ProbedLeader::primary(subject) else { return Judged::Nothing };
    let heartbeat = Message::Heartbeat { ballot, chosen: primary.end() };
    let each = primary.peers().into_iter().filter_map(|peer| {
        let mut after = primary.clone();
        let repeats = after.repeats(Timer::Heartbeat, peer, |message| *message == heartbeat);
        // A primary below the trim point steps down, and the proof assumes that it is not left behind.
        let is_behind = after.state().learner().backlog_end() < after.state().snapshots().trimmed();
        (!is_behind)
            .then(|| unless(repeats, || format!("{} stops sending heartbeats", after.name())))
    });
    each.collect()
}

/// Any leader without a backlog must ask, since a heartbeat of the highest ballot makes it a follower.
pub(crate) fn asks(subject: Subject) -> Judged<String> {
    let Some(leader) = ProbedLeader::of(subject) else { return Judged::Nothing };
    let (state, end) = (leader.state(), leader.end());
    let peers = leader.peers().into_iter().filter(|_| !state.learner().has_backlog());
    let each = peers.filter_map(|peer| {
        let owner = leader.members.leader_at(peer)?;
        let seen = Some(state.seen()).filter(|seen| leader.members.owns(peer, *seen));
        let ballot = seen.or_else(|| Ballot::next(owner, 0, state.seen()))?;
        let heartbeat = Message::Heartbeat { ballot, chosen: end.next() };
        let asks =
            |message: &Message| matches!(message, Message::CatchUp { from, .. } if *from == end);
        let mut after = leader.clone();
        let asks_again = (0..AGAIN).all(|_| after.hear(peer, heartbeat.clone()).to(peer).any(asks));
        Some(unless(asks_again, || {
            format!("{} hears that {owner} knows {end}, and does not ask for it", after.name())
        }))
    });
    each.collect()
}

pub(crate) fn answers(subject: Subject) -> Judged<String> {
    let Some((mut primary, _)) = ProbedLeader::primary(subject) else { return Judged::Nothing };
    primary.fire(Timer::Snapshot);
    let until = primary.end();
    let mut each = Vec::new();
    for peer in primary.peers() {
        for from in (0..until.0).map(Instance) {
            let has_decree = |message: &Message| match message {
                Message::Chosen { first, decrees, .. } => *first == from && !decrees.is_empty(),
                Message::Snapshot(snapshot) => from < snapshot.until,
                _ => false,
            };
            let question = Message::CatchUp { from, until };
            let answers =
                (0..AGAIN).all(|_| primary.hear(peer, question.clone()).to(peer).any(has_decree));
            each.push(unless(answers, || {
                format!("{} is asked for {from}, and does not send it", primary.name())
            }));
        }
    }
    each.into_iter().collect()
}

pub(crate) fn learns(subject: Subject) -> Judged<String> {
    let is_follower =
        |leader: &ProbedLeader| matches!(leader.state().stance(), Stance::Follower(_));
    let Some(follower) = ProbedLeader::of(subject).filter(is_follower) else {
        return Judged::Nothing;
    };
    let first = follower.state().learner().backlog_end();
    let until = first.next();
    let page = Message::Chosen { first, decrees: [Decree::Noop].into_iter().collect(), until };
    let snapshot = Message::Snapshot(Arc::new(Snapshot { until, ..follower.state().back_up() }));
    let mut each = Vec::new();
    for peer in follower.peers() {
        for answer in [&page, &snapshot] {
            let mut after = follower.clone();
            after.hear(peer, answer.clone());
            each.push(unless(after.knows(first), || {
                format!("{} hears '{answer}', and does not learn {first}", after.name())
            }));
        }
    }
    each.into_iter().collect()
}
