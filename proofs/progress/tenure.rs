//! What the leader may do with its queue and its log while it holds the highest ballot, and what then always holds.
//!
//! Nothing here says that the leader does anything. That is left to the [hypotheses](super::hypotheses).

use super::vocabulary::*;
use crate::logic::{Formula, Var, equal, exists, forall};
use crate::spec::actions::{action, adds, adds_one, guard};
use crate::spec::invariant::named;
use crate::spec::{Action, Change, Guard, Named};

const RULES: &str = "src/paxos/rules.rs";
const PROPOSING: &str = "src/paxos/leader/proposing.rs";
const LEARNING: &str = "src/paxos/leader/learning.rs";
const ELECTION: &str = "src/paxos/leader/election.rs";
const PENDING: &str = "src/paxos/leader/pending.rs";

pub(super) fn axioms() -> Vec<Named> {
    vec![
        named(
            "the log is a row",
            "of two instances, one is earlier",
            forall([I, J], EARLIER.of([I, J]) | EARLIER.of([J, I]) | equal(I, J)),
        ),
        named(
            "earlier goes on",
            "what is earlier than an instance is earlier than all later ones",
            forall(
                [I, J, K],
                (EARLIER.of([I, J]) & EARLIER.of([J, K])).implies(EARLIER.of([I, K])),
            ),
        ),
    ]
}

pub(super) fn actions() -> Vec<Action> {
    [of_gaps(), of_the_queue(), vec![propose_command()], of_the_log()].concat()
}

/// All instances before `j` become gaps.
fn gaps() -> Change {
    adds(&GAP, [I], |[i]| EARLIER.of([i, J]))
}

fn is_gap() -> Guard {
    guard(
        "it is a gap",
        "phase 1 forces a decree, or a no-op, only in a gap",
        &[(PROPOSING, "let gap = self.gaps.contains(&instance.0).then_some(Decree::Noop);")],
        GAP.of([I]),
    )
}

fn is_unknown() -> Guard {
    guard(
        "it is not decided",
        "a command gets no instance whose decree the leader knows",
        &[
            (ELECTION, "gaps.contains(&instance.0) && !learner.knows(*instance)"),
            (PROPOSING, "if learner.knows(instance) {"),
        ],
        !KNOWS.of([I]),
    )
}

fn of_gaps() -> Vec<Action> {
    let covers_the_log = guard(
        "the gaps cover the log",
        "new commands begin after all that the leader knows",
        &[(ELECTION, "let end = learner.end().max(voted);")],
        forall([I], KNOWS.of([I]).implies(EARLIER.of([I, J]))),
    );
    vec![
        action(
            "become primary",
            "the leader ends phase 1, and will propose new commands from the instance j on",
            &[J],
            vec![covers_the_log],
            vec![adds_one(&PRIMARY, []), gaps()],
        ),
        action(
            "extend the gaps",
            "an acceptor asks for instances in which it has votes of earlier ballots",
            &[J],
            Vec::new(),
            vec![gaps()],
        ),
        action(
            "find a command",
            "phase 1 has found a command in a gap, so it need not wait in the queue",
            &[I, C],
            vec![is_gap(), is_unknown()],
            vec![adds_one(&ASSIGNED, [I, C]), adds_one(&DEQUEUED, [C])],
        ),
        action(
            "fill a gap",
            "the leader proposes what phase 1 has found, or a no-op",
            &[I],
            vec![is_gap()],
            vec![adds_one(&OPENED, [I])],
        ),
    ]
}

fn of_the_queue() -> Vec<Action> {
    let is_settled = guard(
        "it is settled",
        "only a command that needs no proposal leaves the queue without one",
        &[
            (PENDING, "if !executor.has(id) {"),
            (PENDING, "let Some(earlier) = self.waiting.pop_back()"),
        ],
        SETTLED.of([C]),
    );
    let is_new = || !TAKEN.of([C]);
    vec![
        action(
            "take",
            "the leader puts a command at the end of its queue, unless it has taken it before",
            &[C],
            Vec::new(),
            vec![
                adds_one(&TAKEN, [C]),
                adds(&AHEAD, [D, C], |[d, c]| is_new() & TAKEN.of([d]) & equal(c, C)),
                adds(&YIELDS, [C, I], |[c, i]| is_new() & equal(c, C) & OPENED.of([i])),
            ],
        ),
        action(
            "settle",
            "a command comes to need no proposal: the leader would not apply it again, or a later tick replaces it",
            &[C],
            Vec::new(),
            vec![adds_one(&SETTLED, [C])],
        ),
        action(
            "skip",
            "a command leaves the queue without a proposal",
            &[C],
            vec![is_settled],
            vec![adds_one(&DEQUEUED, [C]), adds_one(&SKIPPED, [C])],
        ),
    ]
}

/// The leader has not passed over this instance.
fn is_attended(instance: Var) -> Formula {
    GAP.of([instance]) | OPENED.of([instance]) | KNOWS.of([instance])
}

/// The command has left the queue without an instance, and needs none.
pub(super) fn is_needless(command: Var) -> Formula {
    SKIPPED.of([command]) & SETTLED.of([command])
}

fn propose_command() -> Action {
    let from_the_queue = &[(PENDING, "while let Some(command) = self.waiting.pop_front() {")];
    let guards = vec![
        guard(
            "it waits",
            "the command is in the queue",
            from_the_queue,
            TAKEN.of([C]) & !DEQUEUED.of([C]),
        ),
        guard(
            "it is the oldest",
            "no command that was taken earlier still waits",
            from_the_queue,
            forall([D], AHEAD.of([D, C]).implies(DEQUEUED.of([D]))),
        ),
        guard(
            "no instance is passed over",
            "each earlier instance is a gap, or has a proposal, or is decided",
            &[(PROPOSING, "primary.next = instance.next();")],
            forall([J], EARLIER.of([J, I]).implies(is_attended(J))),
        ),
        is_unknown(),
    ];
    // A command leaves the queue once, so each makes those behind it yield at most one instance.
    let yields = adds(&YIELDS, [D, I], |[d, i]| !DEQUEUED.of([C]) & AHEAD.of([C, d]) & equal(i, I));
    let changes =
        vec![adds_one(&OPENED, [I]), adds_one(&ASSIGNED, [I, C]), adds_one(&DEQUEUED, [C]), yields];
    action("propose a command", "the leader gives a command an instance", &[I, C], guards, changes)
}

fn of_the_log() -> Vec<Action> {
    let is_chosen = &[(RULES, "is_chosen: Members::phase2")];
    let guards = vec![
        guard(
            "its proposals win",
            "the decree is the one that the leader has assigned, by the theorem 'the highest ballot wins'",
            is_chosen,
            forall([C], ASSIGNED.of([I, C]).implies(equal(C, V))),
        ),
        guard(
            "it has no rival",
            "beyond the gaps, only its own proposals are chosen, by the theorem 'the highest ballot decides alone'",
            is_chosen,
            PRIMARY.of([]).implies(GAP.of([I]) | OPENED.of([I])),
        ),
    ];
    let is_known = guard(
        "it is decided",
        "the leader applies only what it knows to be chosen",
        &[(LEARNING, "'log: for (first, decrees) in learner.blocks(")],
        KNOWS.of([I]),
    );
    vec![
        action(
            "learn a decree",
            "the leader finds out what is chosen in an instance",
            &[I, V],
            guards,
            vec![adds_one(&KNOWS, [I]), adds_one(&CHOSEN, [I, V])],
        ),
        action(
            "execute",
            "the leader applies a decree",
            &[I],
            vec![is_known],
            vec![adds_one(&EXECUTED, [I])],
        ),
    ]
}

pub(super) fn invariant() -> Vec<Named> {
    [of_instances(), of_commands()].concat()
}

fn of_instances() -> Vec<Named> {
    vec![
        named(
            "gaps come first",
            "each instance before a gap is a gap",
            forall([I, J], (GAP.of([J]) & EARLIER.of([I, J])).implies(GAP.of([I]))),
        ),
        named(
            "proposals leave no hole",
            "each instance before a proposal is a gap, or has a proposal, or is decided",
            forall([I, J], (OPENED.of([J]) & EARLIER.of([I, J])).implies(is_attended(I))),
        ),
        named(
            "the log is the primary's own",
            "what a primary knows is in a gap, or was its own proposal",
            forall([I], (PRIMARY.of([]) & KNOWS.of([I])).implies(GAP.of([I]) | OPENED.of([I]))),
        ),
        named(
            "what is applied is known",
            "the leader knows each decree that it has applied",
            forall([I], EXECUTED.of([I]).implies(KNOWS.of([I]))),
        ),
    ]
}

fn of_commands() -> Vec<Named> {
    let waits = TAKEN.of([C]) & !DEQUEUED.of([C]);
    vec![
        named(
            "the queue is a row",
            "of two commands, one was taken first",
            forall(
                [C, D],
                (TAKEN.of([C]) & TAKEN.of([D]))
                    .implies(AHEAD.of([C, D]) | AHEAD.of([D, C]) | equal(C, D)),
            ),
        ),
        named(
            "nobody overtakes",
            "while a command waits, each proposal beyond the gaps is one to which it yields",
            forall([C, I], (waits & OPENED.of([I]) & !GAP.of([I])).implies(YIELDS.of([C, I]))),
        ),
        named(
            "no command is lost",
            "a command that waits no more has an instance, or was skipped and is settled",
            forall(
                [C],
                DEQUEUED.of([C]).implies(exists([I], ASSIGNED.of([I, C])) | is_needless(C)),
            ),
        ),
        named(
            "assigned instances are attended",
            "the instance of a command is a gap, or has a proposal",
            forall([I, C], ASSIGNED.of([I, C]).implies(GAP.of([I]) | OPENED.of([I]))),
        ),
        named(
            "no command loses its instance",
            "once the instance of a command is decided, the command is chosen there",
            forall([I, C], (ASSIGNED.of([I, C]) & KNOWS.of([I])).implies(CHOSEN.of([I, C]))),
        ),
    ]
}
