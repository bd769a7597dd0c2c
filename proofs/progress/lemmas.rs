//! The steps of the argument. `proofs/README.md` tells it in words.

use super::tenure::is_needless;
use super::vocabulary::*;
use crate::limit::Lemma;
use crate::logic::{Formula, exists, forall};
use crate::spec::invariant::named;

pub(super) fn lemmas() -> Vec<Lemma> {
    vec![is_elected(), decides(), stops_only_when_idle(), dequeues(), chooses(), tells_others()]
}

fn lemma(
    name: &'static str,
    words: &'static str,
    formula: Formula,
    uses: &'static [&'static str],
) -> Lemma {
    Lemma { named: named(name, words, formula), uses, is_theorem: false }
}

fn is_elected() -> Lemma {
    let uses = &[
        "no acceptor has a higher ballot",
        "a phase-1 quorum stays up",
        "the leader is not left behind",
        "a promise has a last page",
        "a candidate asks again",
        "prepares arrive",
        "an acceptor promises",
        "promises arrive",
        "a candidate takes a page",
        "promises elect",
    ];
    lemma("the leader is elected", "the leader becomes primary", PRIMARY.of([]), uses)
}

fn decides() -> Lemma {
    let uses = &[
        "the leader is elected",
        "no acceptor has a higher ballot",
        "a phase-2 quorum stays up",
        "the leader is not left behind",
        "a primary proposes again",
        "proposals arrive",
        "an acceptor votes",
        "votes arrive",
        "a primary counts a vote",
        "votes decide",
    ];
    lemma(
        "a proposal is decided",
        "a proposal at the end of the log does not stay open",
        forall([I], (ENDS.of([I]) & OPENED.of([I])).implies(KNOWS.of([I]))),
        uses,
    )
}

fn stops_only_when_idle() -> Lemma {
    let uses = &[
        "the leader is elected",
        "a proposal is decided",
        "what is known is applied",
        "a gap is proposed",
        "a command is proposed",
    ];
    let is_untouched = !GAP.of([I]) & !OPENED.of([I]) & !KNOWS.of([I]);
    let nobody_waits = forall([C], TAKEN.of([C]).implies(DEQUEUED.of([C])));
    lemma(
        "the log ends only for lack of work",
        "where the log ends for good, there is no gap and no proposal, and no command waits",
        forall([I], ENDS.of([I]).implies(is_untouched & nobody_waits)),
        uses,
    )
}

fn dequeues() -> Lemma {
    let uses = &[
        "the leader is elected",
        "the log ends only for lack of work",
        "a log that stalls has an end",
        "a command yields finitely often",
        "what is applied is known",
        "the log is the primary's own",
        "nobody overtakes",
    ];
    lemma(
        "no command waits for ever",
        "each command leaves the queue, even if the log grows without end",
        forall([C], TAKEN.of([C]).implies(DEQUEUED.of([C]))),
        uses,
    )
}

fn chooses() -> Lemma {
    let uses = &[
        "no command waits for ever",
        "the log ends only for lack of work",
        "a log that stalls has an end",
        "the log is a row",
        "gaps come first",
        "proposals leave no hole",
        "what is applied is known",
        "no command is lost",
        "assigned instances are attended",
        "no command loses its instance",
    ];
    let is_executed = exists([I], CHOSEN.of([I, C]) & EXECUTED.of([I]));
    let lemma = lemma(
        "every command is chosen",
        "each command that the leader takes is chosen and executed, unless it needs no proposal when its turn comes",
        forall([C], TAKEN.of([C]).implies(is_executed | is_needless(C))),
        uses,
    );
    Lemma { is_theorem: true, ..lemma }
}

fn tells_others() -> Lemma {
    let uses = &[
        "the leader is elected",
        "no leader has a higher ballot",
        "a follower that stalls has an end",
        "heartbeats go on",
        "heartbeats arrive",
        "a follower asks",
        "questions arrive",
        "a primary answers",
        "answers arrive",
        "a follower learns",
    ];
    let lemma = lemma(
        "every leader learns it",
        "each leader that it reaches learns all that it applies",
        forall([L, I], (REACHES.of([L]) & EXECUTED.of([I])).implies(LEARNS.of([L, I]))),
        uses,
    );
    Lemma { is_theorem: true, ..lemma }
}
