//! Bugs that endanger no agreement, and keep a command from being chosen or learned.

use super::progress;
use super::vocabulary::*;
use crate::logic::{Formula, Relation, equal, exists, forall};
use crate::spec::Specification;
use crate::spec::actions::adds;
use crate::spec::faults::{ALWAYS, Fault, change, weaken};

/// The primary has asked another leader to take over, which has never campaigned.
static HANDOVER_FAILED: Relation = Relation::new("handover_failed", &[]);

/// Lets a hypothesis of the form "for all, if ... then ..." hold only under a further condition.
fn restrict(specification: &mut Specification, name: &str, condition: Formula) {
    let mut hypotheses = specification.limit.hypotheses.iter_mut();
    if let Some(hypothesis) = hypotheses.find(|it| it.named.name == name)
        && let Formula::Forall(_, body) = &mut hypothesis.named.formula
    {
        **body = condition.implies((**body).clone());
    }
}

pub static FAULTS: [Fault; 7] = [
    Fault {
        name: "late-gap",
        words: "a new primary does not fill its first gap",
        of: progress,
        put: |s| {
            let later = adds(&GAP, [I], |[i]| EARLIER.of([i, J]) & exists([K], EARLIER.of([K, i])));
            change(s, "become primary", |action| {
                action.changes.retain(|change| change.relation != &GAP);
                action.changes.push(later.clone());
            });
        },
    },
    Fault {
        name: "lost-command",
        words: "a command leaves the queue although it has no instance",
        of: progress,
        put: |s| weaken(s, "skip", "it is settled", ALWAYS),
    },
    Fault {
        name: "newest-first",
        words: "a primary proposes its newest command first",
        of: progress,
        put: |s| {
            let is_newest = forall([D], AHEAD.of([C, D]).implies(DEQUEUED.of([D])));
            weaken(s, "propose a command", "it is the oldest", is_newest);
        },
    },
    Fault {
        name: "only-the-newest-is-resent",
        words: "a primary repeats only its newest proposal",
        of: progress,
        put: |s| {
            let is_newest = forall([J], OPENED.of([J]).implies(EARLIER.of([J, I]) | equal(J, I)));
            restrict(s, "a primary proposes again", is_newest);
        },
    },
    Fault {
        name: "gaps-wait-for-commands",
        words: "a primary fills its gaps only while a new command waits",
        of: progress,
        put: |s| restrict(s, "a gap is proposed", exists([C], TAKEN.of([C]) & !DEQUEUED.of([C]))),
    },
    Fault {
        name: "idle-primary-is-silent",
        words: "a primary sends heartbeats only while it has an open proposal",
        of: progress,
        put: |s| restrict(s, "heartbeats go on", exists([J], OPENED.of([J]) & !KNOWS.of([J]))),
    },
    Fault {
        name: "idle-after-handover",
        words: "a primary proposes nothing once it has asked a successor, even if that one never campaigns",
        of: progress,
        put: |s| {
            s.limit.relations.push(&HANDOVER_FAILED);
            restrict(s, "a command is proposed", !HANDOVER_FAILED.of([]));
        },
    },
];
