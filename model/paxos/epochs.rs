//! Judges systems whose members change.
//!
//! Each epoch is a Paxos of its own, so the properties of Paxos judge the facts of one epoch at a time, with that
//! epoch's members. The properties in this file judge the chain of epochs. They compute it from the votes alone, as the
//! action "apply" of [`synod_proofs::chain`] does, and compare each role with the result.

use std::collections::BTreeSet;

use synod_checker::engine::observe::Judged;
use synod_paxos::{Decree, Done, Epoch, Instance, Members, Outcome};

use super::facts::{Fact, Facts, Topic};
use super::findings::chosen;

/// True if some fact is about a later epoch. Such facts are sorted last.
pub(super) fn has_later(facts: &Facts) -> bool {
    matches!(facts.last(), Some(Fact::Began(_) | Fact::In(..)))
}

/// Judges some sets of facts once for each epoch. If the topics are the same in all epochs, judges them together.
pub(super) fn each<const N: usize>(
    founders: &Members,
    topics: &[Topic],
    sets: [&Facts; N],
    judge: impl Fn(&Members, &[Facts; N]) -> Judged<String>,
) -> Judged<String> {
    if !topics.iter().any(|topic| topic.is_of_one_epoch()) {
        return judge(
            founders,
            &sets.map(|facts| facts.iter().map(|fact| fact.parts().1.clone()).collect()),
        );
    }
    let all = || sets.into_iter().flatten();
    let begun: Vec<&Epoch> = all().filter_map(began).collect();
    let numbers: BTreeSet<u32> = all()
        .map(|fact| fact.parts().0)
        .chain([0])
        .chain(begun.iter().map(|it| it.number))
        .collect();
    let judged = numbers.into_iter().map(|number| {
        // A single actor may have forgotten the members, but its properties do not count quorums.
        let members =
            begun.iter().find(|it| it.number == number).and_then(|it| it.roster()?.members());
        match judge(
            members.as_ref().unwrap_or(founders),
            &sets.map(|facts| only(number, &begun, facts)),
        ) {
            Judged::Found(words) => Judged::Found(format!("in epoch {number}, {words}")),
            other => other,
        }
    });
    judged.max().unwrap_or(Judged::Nothing)
}

fn began(fact: &Fact) -> Option<&Epoch> {
    if let Fact::Began(epoch) = fact { Some(epoch) } else { None }
}

/// The facts about one epoch, and those about no epoch in particular.
fn only(number: u32, begun: &[&Epoch], facts: &Facts) -> Facts {
    let owner = |at: &Instance| {
        begun.iter().filter(|it| it.begin <= *at).map(|it| it.number).max().unwrap_or(0)
    };
    let own = facts.iter().map(Fact::parts).filter(|(of, fact)| match fact {
        Fact::Learned(_, at, _) => owner(at).min(*of) == number,
        Fact::Answered(_, Done { instance, .. })
        | Fact::Settled { outcome: Outcome::Done(Done { instance, .. }), .. } => {
            owner(instance) == number
        }
        Fact::Read(_, end) | Fact::PassedOn(_, end) => owner(end) == number,
        Fact::Submitted(_) | Fact::Kept(..) | Fact::Applied(..) | Fact::Resumed(..) => true,
        Fact::Queried(_) | Fact::Cleared(..) => true,
        _ => *of == number,
    });
    own.map(|(_, fact)| fact.clone()).collect()
}

/// The log that follows from the votes.
struct Chain {
    log: Vec<Decree>,
    epochs: Vec<Epoch>,
    /// What an epoch has chosen above its Close.
    void: Vec<(Instance, Decree)>,
}

impl Chain {
    fn of(founders: &Members, facts: &Facts) -> Self {
        let mut chain = Chain { log: Vec::new(), epochs: vec![Epoch::default()], void: Vec::new() };
        let mut members = Some(founders.clone());
        while let Some(deciding) = members.take() {
            let next = chain.epochs.len() as u32;
            let votes = only(next - 1, &[], facts);
            for (at, decree, ..) in chosen(&deciding, &votes) {
                if members.is_some() && at.0 >= chain.log.len() as u64 {
                    chain.void.push((at, decree.clone()));
                } else if at.0 == chain.log.len() as u64 {
                    chain.log.push(decree.clone());
                    let close = decree.view().filter(|command| command.is_close());
                    let epoch = close
                        .and_then(|it| Epoch::after(at, it.payload))
                        .filter(|it| it.number == next);
                    members = epoch.as_ref().and_then(|epoch| epoch.roster()?.members());
                    chain.epochs.extend(epoch);
                }
            }
        }
        chain
    }
}

pub(super) fn strays_from_the_chain(founders: &Members, facts: &Facts) -> Judged<String> {
    let Chain { log, epochs, .. } = Chain::of(founders, facts);
    let each = facts.iter().filter_map(|fact| match fact.parts().1 {
        Fact::InPrefix(leader, at, decree) => Some((log.get(at.0 as usize) != Some(decree)).then(|| {
            format!("{leader} applies {decree} at {at}, which the epoch of this instance has not chosen")
        })),
        Fact::Reached(leader, at, epoch) => {
            let right = epochs.iter().rfind(|it| it.begin <= *at).filter(|_| at.0 <= log.len() as u64);
            Some((right != Some(epoch)).then(|| format!("{leader} acts in {epoch} at {at}, where the log does not lead")))
        }
        Fact::Began(epoch) => Some((!epochs.contains(epoch)).then(|| format!("{epoch} has begun, and no Close leads there"))),
        _ => None,
    });
    each.collect()
}

/// Finds a disk that serves an epoch which does not name it, or has a vote there that nobody has asked for.
pub(super) fn begun_wrongly(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| match fact.parts() {
        (_, Fact::Serves(acceptor, disk, epoch)) => {
            let seats = epoch.roster()?.acceptors;
            let is_named =
                seats.iter().any(|seat| (seat.place, seat.disk) == (acceptor.0.into(), *disk));
            Some(
                (!is_named).then(|| format!("{acceptor} serves {epoch}, which names another disk")),
            )
        }
        (number @ 1.., Fact::Cast(acceptor, vote)) => {
            let is_proposed = facts.contains(&Fact::Proposed(vote.clone()).in_epoch(number));
            Some((!is_proposed).then(|| {
                format!(
                    "{acceptor} has a vote for {} in epoch {number}, where nobody has proposed it",
                    vote.decree
                )
            }))
        }
        _ => None,
    });
    each.collect()
}

pub(super) fn void_chosen(founders: &Members, facts: &Facts) -> Judged<String> {
    let void = Chain::of(founders, facts).void;
    void.iter()
        .map(|(at, decree)| Some(format!("{decree} is chosen at {at}, above a Close")))
        .collect()
}

/// Finds a command, other than a Close, that a later epoch has decided.
pub(super) fn next_epoch_decides(founders: &Members, facts: &Facts) -> Judged<String> {
    let Chain { log, epochs, .. } = Chain::of(founders, facts);
    let Some(last) = epochs.last().filter(|last| last.number > 0) else { return Judged::Nothing };
    log.iter()
        .skip(last.begin.0 as usize)
        .map(|decree| Some(format!("{last} decides {}", decree.command()?)))
        .collect()
}

pub(super) fn learner_campaigns(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| {
        let (number, Fact::Campaigned(ballot)) = fact.parts() else { return None };
        let roster = facts.iter().filter_map(began).find(|it| it.number == number)?.roster()?;
        let words = || {
            format!(
                "{} is a learner in epoch {number}, and campaigns under {ballot}",
                ballot.leader
            )
        };
        Some(roster.learners.contains(&ballot.leader).then(words))
    });
    each.collect()
}
