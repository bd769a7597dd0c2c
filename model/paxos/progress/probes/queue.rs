//! Probes what a leader does with its queue and its log, by letting it have everything decided that it proposes.

use synod_checker::engine::observe::Judged;
use synod_paxos::{Ballot, RequestId};

use super::{MAX_INSTANCES, ProbedLeader, Subject, unless, verdict};

/// A primary that has had all its proposals decided.
struct Drained {
    primary: ProbedLeader,
    /// The commands that it has proposed beyond its gaps, in the order of their instances.
    proposed: Vec<RequestId>,
    /// The commands that it has proposed in its gaps.
    found: Vec<RequestId>,
    /// The commands that were applied or acknowledged at some time. The leader forgets that when their lease ends.
    settled: Vec<RequestId>,
}

/// Returns `None` if the epoch ends on the way, as the proof does not cover that.
fn drain(mut primary: ProbedLeader, ballot: Ballot, arrived: &[RequestId]) -> Option<Drained> {
    let (mut proposed, mut found, mut settled) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..MAX_INSTANCES {
        primary.work();
        settled.extend(arrived.iter().filter(|it| primary.state().executor().has(**it)));
        let list = if primary.state().is_gap(primary.end()) { &mut found } else { &mut proposed };
        let Some(batch) = primary.decide_next(ballot) else { break };
        list.extend(batch.decrees.iter().flatten().map(|command| command.id));
    }
    primary.leads(ballot).then_some(Drained { primary, proposed, found, settled })
}

/// Gives a candidate or primary two new commands. Returns all commands that then wait, in the order of their arrival.
fn with_commands(subject: Subject) -> Option<(Subject, Vec<RequestId>)> {
    let mut leader = ProbedLeader::of(subject)?;
    let mut arrived: Vec<_> = leader.state().queued().collect();
    for client in 0..2 {
        let command = leader.submit(client);
        arrived.extend(leader.state().queued().find(|queued| *queued == command));
    }
    Some((leader.subject, arrived)).filter(|(_, arrived)| !arrived.is_empty())
}

fn drain_commands(subject: Subject) -> Option<(Drained, Vec<RequestId>)> {
    let (subject, arrived) = with_commands(subject)?;
    let (primary, ballot) = ProbedLeader::primary(subject)?;
    Some((drain(primary, ballot, &arrived)?, arrived))
}

pub(crate) fn leaves_no_hole(subject: Subject) -> Judged<String> {
    let Some((mut primary, _)) = ProbedLeader::primary(subject) else { return Judged::Nothing };
    primary.submit(0);
    primary.work();
    let holes = primary.state().neglected();
    verdict(holes.is_empty(), || {
        format!("{} passes over {holes:?}, and will never propose there", primary.name())
    })
}

pub(crate) fn keeps_order(subject: Subject) -> Judged<String> {
    let Some((drained, arrived)) = drain_commands(subject) else { return Judged::Nothing };
    let place = |command: &RequestId| drained.proposed.iter().rposition(|it| it == command);
    let places: Vec<_> = arrived.iter().filter_map(|it| Some((*it, place(it)?))).collect();
    let pairs = places.iter().zip(places.iter().skip(1));
    let each = pairs.map(|((older, own), (newer, other))| {
        unless(own < other, || {
            format!(
                "{} has taken {older} first, and proposes {newer} first",
                drained.primary.name()
            )
        })
    });
    each.collect()
}

pub(crate) fn loses_nothing(subject: Subject) -> Judged<String> {
    let Some((drained, arrived)) = drain_commands(subject) else { return Judged::Nothing };
    let state = drained.primary.state();
    let each = arrived.iter().map(|command| {
        let has_instance = drained.proposed.contains(command) || drained.found.contains(command);
        let is_settled = drained.settled.contains(command);
        unless(has_instance || is_settled || state.queued().any(|it| it == *command), || {
            format!("{command} leaves the queue of {} without an instance", drained.primary.name())
        })
    });
    each.collect()
}
