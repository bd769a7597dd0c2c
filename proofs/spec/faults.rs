//! Versions of the specification with a single fault. For each faulty version of the specification, the proof of the
//! invariant must fail. The mutants in `model/paxos/mutants.rs` show that the same faults in the code lead to two
//! different chosen values.

use super::vocabulary::*;
use super::{Action, Change, Effect, Specification, paxos};
use crate::logic::{Formula, equal, exists, forall};
use crate::{progress, reads};

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The name of the fault. If a mutant of the code has the same fault, the mutant has the same name.
    pub name: &'static str,
    /// A description of the fault, in one sentence.
    pub words: &'static str,
    /// The specification that has the fault.
    pub of: fn() -> Specification,
    pub(crate) put: fn(&mut Specification),
}

impl Fault {
    pub fn specification(&self) -> Specification {
        let mut specification = (self.of)();
        (self.put)(&mut specification);
        specification
    }
}

pub(crate) fn change(specification: &mut Specification, action: &str, put: impl Fn(&mut Action)) {
    specification.actions.iter_mut().filter(|a| a.name == action).for_each(put);
}

pub(crate) fn weaken(specification: &mut Specification, action: &str, guard: &str, to: Formula) {
    change(specification, action, |action| {
        for own in action.guards.iter_mut().filter(|own| own.named.name == guard) {
            own.named.formula = to.clone();
        }
    });
}

/// Adds an action by which an acceptor that recovers from a crash forgets its promises.
fn forget_promises(specification: &mut Specification) {
    let vars = [N, X].map(|var| crate::logic::Var { index: 1, ..var });
    let of = equal(vars[0], N);
    specification.actions.push(Action {
        name: "come back",
        words: "an acceptor comes back from a crash",
        parameters: vec![N],
        claims: vec![],
        guards: vec![],
        changes: vec![Change { relation: &LEFT, vars: vars.to_vec(), effect: Effect::Drops, of }],
    });
}

pub(crate) const ALWAYS: Formula = Formula::And(Vec::new());

/// The faults of all specifications.
pub fn faults() -> impl Iterator<Item = &'static Fault> + Clone {
    FAULTS.iter().chain(&reads::faults::FAULTS).chain(&progress::faults::FAULTS)
}

static FAULTS: [Fault; 16] = [
    Fault {
        name: "stale-accept",
        words: "an acceptor votes under a ballot although it has promised a higher one",
        of: paxos,
        put: |s| weaken(s, "accept", "no higher ballot was promised", ALWAYS),
    },
    Fault {
        name: "unasked-votes",
        words: "an acceptor votes for what nobody has proposed",
        of: paxos,
        put: |s| weaken(s, "accept", "it was proposed", ALWAYS),
    },
    Fault {
        name: "promise-reports-wrong-ballot",
        words: "a promise reports a vote under the ballot promised, not the one it was cast under",
        of: paxos,
        put: |s| {
            change(s, "promise", |promise| {
                for change in promise.changes.iter_mut().filter(|c| c.relation == &REPORTED) {
                    let [n, b, i, x, v] = change.vars[..] else { continue };
                    let under = Y;
                    change.of = equal(n, N)
                        & equal(b, B)
                        & equal(x, B)
                        & exists([under], REPORT.of([i, under, v]));
                }
            });
        },
    },
    Fault {
        name: "promise-hides-votes",
        words: "a promise says that there were no votes where there were",
        of: paxos,
        put: |s| weaken(s, "promise", "no vote is left out", ALWAYS),
    },
    Fault {
        name: "promise-does-not-bind",
        words: "an acceptor promises, and goes on to vote under lower ballots",
        of: paxos,
        put: |s| change(s, "promise", |a| a.changes.retain(|c| c.relation != &LEFT)),
    },
    Fault {
        name: "promise-forgotten",
        words: "an acceptor that comes back from a crash does not remember its promise",
        of: paxos,
        put: forget_promises,
    },
    Fault {
        name: "only-last-promise-counts",
        words: "a leader looks only at the votes in one of the promises",
        of: paxos,
        put: |s| {
            let since = BELOW.of([X, Y]) & BELOW.of([Y, B]);
            let of_one = forall([Y], since.implies(ABSTAINED.of([M, B, I, Y])));
            weaken(s, "propose again", "nobody has voted since", of_one);
        },
    },
    Fault {
        name: "votes-are-ignored",
        words: "a leader proposes a value of its own whatever was voted for",
        of: paxos,
        put: |s| weaken(s, "propose", "nobody has voted", ALWAYS),
    },
    Fault {
        name: "ballot-reuse",
        words: "a leader uses a ballot once more",
        of: paxos,
        put: |s| {
            weaken(s, "propose", "one proposal", ALWAYS);
            weaken(s, "propose again", "one proposal", ALWAYS);
            weaken(s, "propose what is chosen", "one proposal", ALWAYS);
        },
    },
    Fault {
        name: "no-phase-one-after-crash",
        words: "a leader proposes without asking for promises",
        of: paxos,
        put: |s| {
            weaken(s, "propose", "nobody has voted", ALWAYS);
            weaken(s, "propose again", "a quorum has promised", ALWAYS);
            weaken(s, "propose again", "nobody has voted since", ALWAYS);
        },
    },
    Fault {
        name: "quorums-that-do-not-meet",
        words: "a phase-1 quorum and a phase-2 quorum may have no member in common",
        of: paxos,
        put: |s| s.axioms.retain(|axiom| axiom.name != "quorums meet"),
    },
    Fault {
        name: "one-vote-is-enough",
        words: "a leader takes a decree to be chosen once one acceptor has voted for it",
        of: paxos,
        put: |s| {
            let one = exists([N], MEMBER2.of([N, Q]) & VOTED.of([N, B, I, V]));
            weaken(s, "learn", "a quorum has voted", one);
        },
    },
    Fault {
        name: "votes-of-all-ballots-count",
        words: "a leader counts votes for a decree under whatever ballots",
        of: paxos,
        put: |s| {
            let voted = exists([X], VOTED.of([N, X, I, V]));
            let any = forall([N], MEMBER2.of([N, Q]).implies(voted));
            weaken(s, "learn", "a quorum has voted", any);
        },
    },
    Fault {
        name: "catch-up-tells-what-is-not-chosen",
        words: "a leader asks acceptors that have missed something to vote for what is not chosen",
        of: paxos,
        put: |s| weaken(s, "propose what is chosen", "it is known to be chosen", SUBMITTED.of([V])),
    },
    Fault {
        name: "missed-votes-without-promises",
        words: "a leader asks acceptors that have missed something to vote under a ballot that no \
                quorum has promised",
        of: paxos,
        put: |s| weaken(s, "propose what is chosen", "a quorum has promised", ALWAYS),
    },
    Fault {
        name: "made-up-commands",
        words: "a leader proposes what nobody has asked for",
        of: paxos,
        put: |s| weaken(s, "propose", "it was asked for", ALWAYS),
    },
];
