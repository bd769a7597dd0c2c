//! The proof of progress: the leader of the highest ballot has each command chosen that it takes.
//!
//! All of it is about one leader and one ballot, in a run in which that leader stays candidate or primary under that ballot.
//! Its patience has no limit here. A real leader does the same until it gives up.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | two theorems of Paxos about the highest ballot, on which the actions rest |
//! | `vocabulary` | the relations of a state, and those of a whole run |
//! | `tenure` | what the leader may do with its queue and its log, and the invariant |
//! | `hypotheses` | what is assumed, and what timers and handlers do |
//! | `lemmas` | the steps of the argument |
//! | `faults` | bugs of progress, with which the proof must fail |

pub(super) mod faults;
mod hypotheses;
mod lemmas;
mod tenure;
mod vocabulary;

use self::vocabulary::*;
use super::limit::Limit;
use super::logic::{Element, Formula, Sort, equal, exists, forall};
use super::spec::invariant::named;
use super::spec::vocabulary::{ABSTAINED, B, BELOW, LEARNED, PROPOSED, W, X};
use super::spec::{Specification, paxos};

/// The maximum number of elements of each sort in countermodels.
const SMALL: [(Sort, Element); 6] =
    [(NODE, 2), (QUORUM1, 1), (QUORUM2, 1), (INSTANCE, 4), (VALUE, 2), (LEADER, 1)];

pub fn progress() -> Specification {
    Specification {
        title: "progress",
        base: None,
        fixed: vec![&EARLIER, &MEMBER1, &MEMBER2],
        state: STATE.to_vec(),
        axioms: tenure::axioms(),
        also: vec![
            named(
                "no instance is earlier than itself",
                "the order of instances is strict",
                forall([I], !EARLIER.of([I, I])),
            ),
            named(
                "quorums are not empty",
                "two quorums have a member in common",
                forall([P, Q], exists([N], MEMBER1.of([N, P]) & MEMBER2.of([N, Q]))),
            ),
        ],
        actions: tenure::actions(),
        invariant: tenure::invariant(),
        safety: Vec::new(),
        limit: Limit {
            relations: OF_THE_RUN.to_vec(),
            hypotheses: hypotheses::hypotheses(),
            lemmas: lemmas::lemmas(),
            example: Some(example()),
        },
        small: &SMALL,
    }
}

/// A leader takes two commands, fills a gap, reaches another leader, and then rests.
fn example() -> Formula {
    let needs_proposal = |command| TAKEN.of([command]) & !SETTLED.of([command]);
    exists([C, D], needs_proposal(C) & needs_proposal(D) & !equal(C, D))
        & forall([I, C, D], (CHOSEN.of([I, C]) & CHOSEN.of([I, D])).implies(equal(C, D)))
        & exists([I], GAP.of([I]))
        & exists([L], REACHES.of([L]))
        & exists([I], ENDS.of([I]))
}

/// What follows from the invariant of Paxos for a ballot above which nothing is proposed. These theorems are the guards of
/// the action "learn a decree".
pub fn highest_ballot() -> Specification {
    let is_highest = || forall([X, V], PROPOSED.of([X, I, V]).implies(!BELOW.of([B, X])));
    let has_no_votes = forall([X], BELOW.of([X, B]).implies(ABSTAINED.of([N, B, I, X])));
    let is_free = forall([N], MEMBER1.of([N, P]).implies(has_no_votes));
    let safety = vec![
        named(
            "the highest ballot wins",
            "where the highest ballot has proposed a value, no other is learned",
            forall(
                [B, I, V, W],
                (is_highest() & PROPOSED.of([B, I, V]) & LEARNED.of([I, W])).implies(equal(V, W)),
            ),
        ),
        named(
            "the highest ballot decides alone",
            "where phase 1 of the highest ballot has found no vote, only its own proposal is learned",
            forall(
                [B, I, W, P],
                (is_highest() & is_free & LEARNED.of([I, W])).implies(PROPOSED.of([B, I, W])),
            ),
        ),
    ];
    Specification { safety, ..Specification::on_top_of(paxos(), "the highest ballot") }
}
