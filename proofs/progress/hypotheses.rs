//! What the proof of progress takes as given about a whole run.

use super::vocabulary::*;
use crate::limit::{Basis, Hypothesis};
use crate::logic::{Formula, exists, forall};
use crate::spec::Named;
use crate::spec::invariant::named;

pub(super) fn hypotheses() -> Vec<Hypothesis> {
    let groups = [
        (Basis::Assumed, stability()),
        (Basis::Assumed, network()),
        (Basis::Counting, counting()),
        (Basis::Code, phase_one()),
        (Basis::Code, proposing()),
        (Basis::Code, phase_two()),
        (Basis::Code, catching_up()),
    ];
    let each = |(basis, all): (Basis, Vec<Named>)| {
        all.into_iter().map(move |named| Hypothesis { named, basis })
    };
    groups.into_iter().flat_map(each).collect()
}

fn primary() -> Formula {
    PRIMARY.of([])
}

fn stability() -> Vec<Named> {
    vec![
        named(
            "no acceptor has a higher ballot",
            "no acceptor ever promises a ballot above the leader's",
            forall([N], !REFUSES.of([N])),
        ),
        named(
            "no leader has a higher ballot",
            "no other leader ever uses or sees such a ballot",
            forall([L], !DEFECTS.of([L])),
        ),
        named(
            "a phase-1 quorum stays up",
            "from some time on, all of a phase-1 quorum run, and are connected to the leader",
            exists([P], forall([N], MEMBER1.of([N, P]).implies(UP.of([N])))),
        ),
        named(
            "a phase-2 quorum stays up",
            "the same holds for a phase-2 quorum",
            exists([Q], forall([N], MEMBER2.of([N, Q]).implies(UP.of([N])))),
        ),
        named(
            "the leader is not left behind",
            "the leader comes to know each instance that these acceptors trim",
            forall([N, I], (UP.of([N]) & TRIMS.of([N, I])).implies(KNOWS.of([I]))),
        ),
    ]
}

fn network() -> Vec<Named> {
    const WORDS: &str = "what is sent again and again on a working link is handled again and again";
    let with_acceptor = |name, traffic: &'static Traffic| {
        let is_sent = UP.of([N]) & traffic.sent.of([N, I]);
        named(name, WORDS, forall([N, I], is_sent.implies(traffic.heard.of([N, I]))))
    };
    let with_leader = |name, traffic: &'static Traffic| {
        let is_sent = REACHES.of([L]) & traffic.sent.of([L, I]);
        named(name, WORDS, forall([L, I], is_sent.implies(traffic.heard.of([L, I]))))
    };
    vec![
        with_acceptor("prepares arrive", &PREPARE),
        with_acceptor("promises arrive", &PROMISE),
        with_acceptor("proposals arrive", &ACCEPT),
        with_acceptor("votes arrive", &VOTE),
        with_leader("heartbeats arrive", &HEARTBEAT),
        with_leader("questions arrive", &QUESTION),
        with_leader("answers arrive", &ANSWER),
    ]
}

fn counting() -> Vec<Named> {
    let is_first_unapplied =
        !EXECUTED.of([J]) & forall([I], EARLIER.of([I, J]).implies(EXECUTED.of([I])));
    vec![
        named(
            "a promise has a last page",
            "an acceptor has finitely many votes, so if its promise stays incomplete, one unknown page stays missing",
            forall(
                [N],
                (!primary() & !COMPLETE.of([N]))
                    .implies(exists([I], LACKS.of([N, I]) & !KNOWS.of([I]))),
            ),
        ),
        named(
            "a log that stalls has an end",
            "if the leader never applies some instance, there is a first such instance",
            exists([I], !EXECUTED.of([I])).implies(exists([J], ENDS.of([J])))
                & forall([J], ENDS.of([J]).implies(is_first_unapplied)),
        ),
        named(
            "a command yields finitely often",
            "gaps only cover the finitely many votes of lower ballots, and finitely much comes before each command",
            forall([C], exists([I], !GAP.of([I]) & !YIELDS.of([C, I]))),
        ),
        named(
            "a follower that stalls has an end",
            "if another leader never learns some applied instance, there is a first such instance",
            forall(
                [L],
                exists([I], EXECUTED.of([I]) & !LEARNS.of([L, I]))
                    .implies(exists([J], STOPS.of([L, J]) & EXECUTED.of([J]) & !LEARNS.of([L, J]))),
            ),
        ),
    ]
}

fn phase_one() -> Vec<Named> {
    let may_promise = !REFUSES.of([N]) & !TRIMS.of([N, I]);
    let all_complete = forall([N], MEMBER1.of([N, P]).implies(COMPLETE.of([N])));
    vec![
        named(
            "a candidate asks again",
            "the timer Resend asks each acceptor for the first page that its promise lacks",
            forall([N, I], LACKS.of([N, I]).implies(PREPARE.sent.of([N, I]))),
        ),
        named(
            "an acceptor promises",
            "it answers each Prepare with that page, unless it has a higher ballot or has trimmed the page",
            forall(
                [N, I],
                (PREPARE.heard.of([N, I]) & may_promise).implies(PROMISE.sent.of([N, I])),
            ),
        ),
        named(
            "a candidate takes a page",
            "a page that it has heard is no longer missing",
            forall([N, I], PROMISE.heard.of([N, I]).implies(!LACKS.of([N, I]))),
        ),
        named(
            "promises elect",
            "a candidate with the whole promises of a quorum becomes primary",
            forall([P], all_complete.implies(primary())),
        ),
    ]
}

fn proposing() -> Vec<Named> {
    let waits = TAKEN.of([C]) & !DEQUEUED.of([C]);
    let is_next = || primary() & ENDS.of([I]) & !KNOWS.of([I]);
    vec![
        named(
            "what is known is applied",
            "the timer Apply goes on until the leader lacks the next decree",
            forall([I], ENDS.of([I]).implies(!KNOWS.of([I]))),
        ),
        named(
            "a gap is proposed",
            "a primary whose log ends at a gap has a proposal there",
            forall([I], (is_next() & GAP.of([I])).implies(OPENED.of([I]))),
        ),
        named(
            "a command is proposed",
            "while a command waits, a primary has a proposal at the end of its log, or the timer Propose makes one",
            forall([I, C], (is_next() & waits).implies(OPENED.of([I]))),
        ),
    ]
}

fn phase_two() -> Vec<Named> {
    let is_oldest = primary() & ENDS.of([I]) & OPENED.of([I]) & !KNOWS.of([I]);
    let may_vote = !REFUSES.of([N]) & !TRIMS.of([N, I]) & !KNOWS.of([I]);
    let all_counted = forall([N], MEMBER2.of([N, Q]).implies(COUNTED.of([N, I])));
    vec![
        named(
            "a primary proposes again",
            "the timer Resend repeats the proposal at the end of the log to each acceptor whose vote is missing",
            forall([N, I], (is_oldest & !COUNTED.of([N, I])).implies(ACCEPT.sent.of([N, I]))),
        ),
        named(
            "an acceptor votes",
            "it answers each open proposal, also a repeated one, unless it has a higher ballot or has trimmed the instance",
            forall([N, I], (ACCEPT.heard.of([N, I]) & may_vote).implies(VOTE.sent.of([N, I]))),
        ),
        named(
            "a primary counts a vote",
            "it counts each vote for the proposal at the end of its log",
            forall(
                [N, I],
                (VOTE.heard.of([N, I]) & ENDS.of([I])).implies(COUNTED.of([N, I]) | KNOWS.of([I])),
            ),
        ),
        named(
            "votes decide",
            "a leader that has counted the votes of a quorum knows the decree",
            forall([Q, I], all_counted.implies(KNOWS.of([I]))),
        ),
    ]
}

fn catching_up() -> Vec<Named> {
    let is_behind = HEARTBEAT.heard.of([L, I]) & STOPS.of([L, I]) & !DEFECTS.of([L]);
    vec![
        named(
            "heartbeats go on",
            "the timer Heartbeat tells each other leader where the primary's log ends",
            forall([L, I], (primary() & EXECUTED.of([I])).implies(HEARTBEAT.sent.of([L, I]))),
        ),
        named(
            "a follower asks",
            "a leader that has applied all it knows, and hears of a longer log, asks for the first decree that it lacks",
            forall([L, I], is_behind.implies(QUESTION.sent.of([L, I]))),
        ),
        named(
            "a primary answers",
            "it sends the first decree that it is asked for, or a snapshot once that is durable",
            forall(
                [L, I],
                (QUESTION.heard.of([L, I]) & EXECUTED.of([I])).implies(ANSWER.sent.of([L, I])),
            ),
        ),
        named(
            "a follower learns",
            "it takes an answer with the first decree that it lacks",
            forall([L, I], (ANSWER.heard.of([L, I]) & STOPS.of([L, I])).implies(LEARNS.of([L, I]))),
        ),
    ]
}
