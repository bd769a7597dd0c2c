//! Checks refinement: interprets the states and steps of the real actors as states and steps of the specification in
//! [`synod_proofs::spec`].
//!
//! The specification's state consists of everything that actors have ever sent or learned. The module `view` derives
//! the specification's state from messages and from the leaders' own states. The checks see an acceptor's memory only
//! through the messages that the acceptor sends. The checks require two things:
//!
//! - In every reachable state, each part of the invariant must be true, and so must the axioms about quorums and
//!   ballots (see [`STATES`]).
//! - Actions of the specification must explain everything that is new after a step, and the guards of these actions
//!   must be met (see [`STEPS`]). A single step of the code may perform several actions of the specification. A leader
//!   that learns something, for example, may propose in several instances at once. An acceptor may also crash after it
//!   has saved a vote but before it has sent the vote, and then report this vote in its next promise. Each proposal,
//!   vote and promise counts as a separate action, and votes come before promises. A step that adds nothing new is a
//!   stutter. A crash after which a leader knows less is also a stutter, since what was learned counts as learned for
//!   ever.
//!
//! Three parts of the invariant (promises bind, abstentions are final, and reported votes count as sent) are always
//! true, because of how the checks interpret promises. The checks evaluate even those parts of the invariant that are
//! always true.
//!
//! In systems with reads, the module `reads` explains their steps in the same way.
//!
//! # With decision diagrams
//!
//! Decision diagrams contain states, but do not distinguish steps. Most guards depend only on the messages of actors
//! other than the one that takes the step. A step does not change what other actors have sent, and the set of sent
//! messages only grows. If a guard depends only on other actors, it is enough to check in every state that everything
//! done so far satisfies the guard:
//!
//! | guard | holds in all steps if in all states |
//! | --- | --- |
//! | one proposal | one value a ballot |
//! | nobody has voted | proposals are explained |
//! | it was asked for | proposals are explained |
//! | a quorum has promised | proposals are explained |
//! | it was voted for | proposals are explained |
//! | nobody has voted since | proposals are explained |
//! | it is known to be chosen | proposals are explained |
//! | it was proposed | votes are for proposals |
//! | a quorum has voted | what is learned was chosen |
//! | reported votes were cast | reports are true |
//! | no vote is left out | abstentions are true: a claim that is false when it is made stays false |
//! | no higher ballot was promised | (acceptors keep their promises) |
//!
//! The last guard in the table compares what an acceptor does with its own earlier promises, so this guard is judged
//! separately for each step of each acceptor.

mod reads;
mod view;

use std::sync::LazyLock;

use synod_checker::engine::observe::Judged;
use synod_paxos::{Members, Vote};
use synod_proofs::logic::{Element, Formula, Valuation, Var};
use synod_proofs::spec::vocabulary::*;
use synod_proofs::spec::{Action, Specification, paxos};

pub use self::reads::READ_STEPS;
use self::view::{PromisePage, View};
use super::facts::Topic::{self, Cast, Learned, Page, Pledged, Proposed, Submitted, Told};
use super::facts::{Fact, Facts};
use super::properties::Find::{self, InEachActor, InStates, InSteps};
use super::properties::{Kind, Property, StepSeen};
use super::system::System;

const fn always(name: &'static str, topics: &'static [Topic], find: Find) -> Property {
    Property::that(name, Kind::Always, topics, find)
}

/// The properties of states: the invariant, the safety properties, and the requirement that every proposal has an
/// explanation.
pub static STATES: [Property; 14] = [
    always("one value a ballot", &[Proposed], InStates(violated::<0>)),
    always("nothing is made up", &[Proposed, Submitted], InStates(violated::<1>)),
    always("votes are for proposals", &[Proposed, Told], InStates(violated::<2>)),
    always("promises bind", &[Page], InEachActor(violated::<3>)),
    always("abstentions are final", &[Page], InEachActor(violated::<4>)),
    always("abstentions are true", &[Page, Told], InEachActor(violated::<5>)),
    always("reports are true", &[Page, Told], InEachActor(violated::<6>)),
    always("lower ballots are over", &[Proposed, Pledged, Told], InStates(violated::<7>)),
    always("what is learned was chosen", &[Told, Learned], InStates(violated::<8>)),
    always("one value is chosen", &[Told], InStates(violated::<9>)),
    // With votes, each epoch is judged by itself. A leader may know a void decree, whose instance the next epoch decides.
    always("agreement", &[Told, Learned], InStates(violated::<10>)),
    always("validity", &[Submitted, Learned], InStates(violated::<11>)),
    always("what is assumed is true", &[Proposed], InStates(assumed_wrongly)),
    always(
        "proposals are explained",
        &[Submitted, Proposed, Page, Learned],
        InStates(unexplained_proposal),
    )
    .one_by_one(),
];

/// The properties of steps: every step must be an action of the specification, a series of several such actions, or a
/// stutter.
pub static STEPS: [Property; 4] = [
    always(
        "leaders propose as specified",
        &[Submitted, Proposed, Page, Learned],
        InSteps(proposals),
    ),
    always("acceptors vote as specified", &[Proposed, Pledged, Told], InSteps(votes)),
    always("acceptors promise as specified", &[Page, Told], InSteps(promises)),
    always("leaders learn as specified", &[Told, Learned], InSteps(learned)),
];

/// Returns the properties of the steps of a system.
pub fn steps_of(system: &System) -> impl Iterator<Item = &'static Property> + use<> {
    let has_reads = system.bounds.reads() > 0;
    STEPS.iter().chain(READ_STEPS.iter().filter(move |_| has_reads))
}

/// The only property of acceptors' steps that can be judged for each acceptor separately.
pub static ALONE: Property =
    always("acceptors keep their promises", &[Pledged, Told], InSteps(votes_below_promise));

/// Lists the actions of the specification that a step performs. The facts that this property needs also show which
/// decrees are chosen.
pub static EXPLAINED: Property = always(
    "a step performs actions",
    &[Submitted, Proposed, Page, Pledged, Told, Learned, Cast],
    InSteps(performed),
);

pub fn property(name: &str) -> Option<&'static Property> {
    STATES.iter().chain(&STEPS).chain([&ALONE]).find(|property| property.name == name)
}

/// Finds a violation of the formula with the number `PART`. The formulas are numbered in this order: first the
/// conjuncts of the invariant, then the safety properties.
fn violated<const PART: usize>(members: &Members, facts: &Facts) -> Judged<String> {
    let named = PAXOS.invariant.iter().chain(&PAXOS.safety).nth(PART);
    let Some(named) = named else { return Judged::Nothing };
    let view = View::of(members, facts, &Facts::new());
    let mut constants = view.constants();
    if let Some(refutation) = view.structure.refutation(&named.formula, &constants) {
        let values = view.in_words(refutation.get(constants.len()..).unwrap_or_default());
        return Judged::Found(format!(
            "it should be that {}, but not so for {values}",
            named.words
        ));
    }
    let premise = premise(&named.formula);
    if view.structure.satisfies(&premise, &mut constants) { Judged::Clear } else { Judged::Nothing }
}

/// Creates a formula that is true if `formula` has something to judge. There is something to judge if the premises at
/// the start of `formula` are true for some values.
fn premise(formula: &Formula) -> Formula {
    let (mut vars, mut premises) = (Vec::<Var>::new(), Vec::new());
    let mut rest = formula;
    loop {
        rest = match rest {
            Formula::Forall(more, body) => {
                vars.extend(more);
                body
            }
            Formula::Implies(premise, then) => {
                premises.push((**premise).clone());
                then
            }
            _ => return Formula::Exists(vars, Box::new(Formula::And(premises))),
        };
    }
}

fn assumed_wrongly(members: &Members, facts: &Facts) -> Judged<String> {
    let view = View::of(members, facts, &Facts::new());
    let each = PAXOS.axioms.iter().chain(&PAXOS.also).map(|named| {
        let refutation = view.structure.refutation(&named.formula, &Valuation::new())?;
        Some(format!(
            "it is assumed that {}, but not so for {}",
            named.words,
            view.in_words(&refutation)
        ))
    });
    each.collect()
}

static PAXOS: LazyLock<Specification> = LazyLock::new(paxos);

const PROPOSE: [&str; 3] = ["propose", "propose again", "propose what is chosen"];

/// The name of the guard that is no longer true once the proposal is made.
const FRESH: &str = "one proposal";

/// The name of the guard that compares an acceptor's vote with the acceptor's own promises.
const PROMISED: &str = "no higher ballot was promised";

type Known = [(Var, Element)];

/// Returns the reason why none of these actions is possible, or `None` if at least one action is possible. The function
/// evaluates only those guards for which `counts` returns true.
fn unexplained(
    view: &View,
    actions: &[&str],
    known: &Known,
    counts: impl Fn(&str) -> bool,
) -> Option<String> {
    unexplained_in(&PAXOS, view, actions, known, counts)
}

/// Like [`unexplained`], for the actions of any specification.
fn unexplained_in(
    specification: &Specification,
    view: &View,
    actions: &[&str],
    known: &Known,
    counts: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut why = Vec::new();
    for action in actions.iter().filter_map(|name| specification.action(name)) {
        let guards = action.guards.iter().map(|guard| &guard.named);
        let guards: Vec<_> = guards.filter(|named| counts(named.name)).collect();
        let all = guards.iter().map(|named| named.formula.clone()).collect();
        if possible(view, action, known, Formula::And(all)) {
            return None;
        }
        let unmet =
            guards.iter().find(|named| !possible(view, action, known, named.formula.clone()));
        why.push(match unmet {
            Some(named) => {
                format!("'{}' of '{}' is not met: {}", named.name, action.name, named.words)
            }
            None => format!("the guards of '{}' are not met together", action.name),
        });
    }
    Some(why.join("; "))
}

fn possible(view: &View, action: &Action, known: &Known, guard: Formula) -> bool {
    let is_known = |var: &Var| known.iter().any(|(other, _)| other == var);
    let open = action.parameters.iter().copied().filter(|var| !is_known(var)).collect();
    let mut values = view.constants();
    values.extend_from_slice(known);
    view.structure.satisfies(&Formula::Exists(open, Box::new(guard)), &mut values)
}

fn any(_: &str) -> bool {
    true
}

fn proposal(view: &View, vote: &Vote) -> [(Var, Element); 3] {
    let [ballot, instance, value] = view.vote(vote);
    [(B, ballot), (I, instance), (V, value)]
}

fn said(vote: &Vote) -> String {
    format!("{} at {} under {}", vote.decree, vote.instance, vote.ballot)
}

fn proposed(fact: &Fact) -> Option<&Vote> {
    match fact {
        Fact::Proposed(vote) => Some(vote),
        _ => None,
    }
}

/// True if a step adds no fact of this kind. Most steps add no fact of the given kind, so the caller can usually avoid
/// creating a view, which is expensive.
fn adds_no(kind: impl Fn(&Fact) -> bool, step: &StepSeen<'_>) -> bool {
    !step.news().any(kind)
}

/// Finds a new proposal that no action of the specification explains.
fn proposals(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    if adds_no(|fact| matches!(fact, Fact::Proposed(_)), step) {
        return Judged::Nothing;
    }
    let mut view = View::of(members, step.all, step.after);
    let new = step.news().filter_map(|fact| Some((fact, proposed(fact)?)));
    let each = new.map(|(fact, vote)| {
        let why = unexplained(&view, &PROPOSE, &proposal(&view, vote), any);
        // The next proposal of the same step is judged as if this proposal had already been made.
        view.relate(fact);
        Some(format!("{} is proposed, but {}", said(vote), why?))
    });
    each.collect()
}

/// Finds any proposal, old or new, that no action of the specification explains. The guards of a proposal stay true
/// after the proposal is made, except for the guard [`FRESH`].
fn unexplained_proposal(members: &Members, facts: &Facts) -> Judged<String> {
    let view = View::of(members, facts, &Facts::new());
    let each = facts.iter().filter_map(proposed).map(|vote| {
        let why = unexplained(&view, &PROPOSE, &proposal(&view, vote), |guard| guard != FRESH)?;
        Some(format!("{} was proposed, but {why}", said(vote)))
    });
    each.collect()
}

fn votes(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    unexplained_vote(members, step, any)
}

fn votes_below_promise(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    unexplained_vote(members, step, |guard| guard == PROMISED)
}

fn unexplained_vote(
    members: &Members,
    step: &StepSeen<'_>,
    counts: impl Fn(&str) -> bool + Copy,
) -> Judged<String> {
    if adds_no(|fact| matches!(fact, Fact::SaidVoted(..)), step) {
        return Judged::Nothing;
    }
    let view = View::of(members, step.all, step.after);
    let votes = step.news().filter_map(|fact| match fact {
        Fact::SaidVoted(acceptor, vote) => Some((acceptor, vote)),
        _ => None,
    });
    let each = votes.map(|(acceptor, vote)| {
        let [ballot, instance, value] = proposal(&view, vote);
        let known = [(N, acceptor.0), ballot, instance, value];
        let why = unexplained(&view, &["accept"], &known, counts)?;
        Some(format!("{acceptor} votes for {}, but {why}", said(vote)))
    });
    each.collect()
}

/// Finds a new page of a promise that no action of the specification explains. If the same step also reports votes for
/// the first time, these votes count as cast before the promise.
fn promises(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    if adds_no(|fact| matches!(fact, Fact::Page(..)), step) {
        return Judged::Nothing;
    }
    let mut view = View::of(members, step.all, step.after);
    for fact in step.news().filter(|fact| matches!(fact, Fact::SaidVoted(..))) {
        view.relate(fact);
    }
    let each = step.news().filter_map(PromisePage::of).map(|page| {
        view.claim(&page);
        let known = [(N, page.span.acceptor.0), (B, view.ballot(page.span.ballot))];
        let why = unexplained(&view, &["promise"], &known, any)?;
        Some(format!("{} promises {}, but {why}", page.span.acceptor, page.span.ballot))
    });
    each.collect()
}

fn learned(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    if adds_no(|fact| matches!(fact, Fact::Learned(..)), step) {
        return Judged::Nothing;
    }
    let view = View::of(members, step.all, step.after);
    let new = step.news().filter_map(|fact| match fact {
        Fact::Learned(leader, instance, decree) => Some((leader, *instance, decree)),
        _ => None,
    });
    let each = new.map(|(leader, instance, decree)| {
        let known = [(I, view.instance(instance)), (V, view.value(decree))];
        let why = unexplained(&view, &["learn"], &known, any)?;
        Some(format!("{leader} learns {decree} at {instance}, but {why}"))
    });
    each.collect()
}

fn performed(members: &Members, step: &StepSeen<'_>) -> Judged<String> {
    let view = View::of(members, step.all, step.after);
    let explains = |vote: &Vote, action: &&&str| {
        unexplained(&view, &[action], &proposal(&view, vote), any).is_none()
    };
    let mut names = Vec::new();
    for fact in step.news() {
        let name = match fact {
            Fact::Proposed(vote) => PROPOSE.iter().find(|action| explains(vote, action)).copied(),
            Fact::SaidVoted(..) => Some("accept"),
            Fact::Page(..) => Some("promise"),
            Fact::Learned(..) => Some("learn"),
            _ => None,
        };
        names.extend(name.filter(|name| !names.contains(name)));
    }
    if names.is_empty() { Judged::Nothing } else { Judged::Found(names.join("\n")) }
}
