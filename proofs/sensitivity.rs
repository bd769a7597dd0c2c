//! Checks that the proof is not vacuous: each action is possible, no part of the specification can be omitted, and
//! every seeded fault makes the proof fail.

use std::fmt;

use super::countermodel::Countermodel;
use super::ground::{Outcome, Problem, ProofError, prove};
use super::obligation::Obligation;
use super::spec::faults::{Fault, faults};
use super::spec::{Specification, paxos, specifications};

/// A change to the specification after which the proof must fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Without {
    Axiom(&'static str),
    Conjunct(&'static str),
    Hypothesis(&'static str),
    /// A guard is removed from an action. The two values are the name of the action and the name of the guard.
    Guard(&'static str, &'static str),
    Fault(&'static str),
}

#[derive(Debug)]
pub struct Row {
    pub without: Without,
    pub fails: Vec<Obligation>,
    /// A countermodel for the first proof obligation that fails, together with the changed specification.
    pub countermodel: Option<(Specification, Countermodel)>,
}

impl Specification {
    /// Returns all proof obligations that cannot be proved. With some faults, the specification is outside the EPR
    /// fragment, so the search for a proof may never end. If the search for a proof may never end, the result contains
    /// the obligations that have a small countermodel.
    pub fn unprovable(&self) -> Result<Vec<Obligation>, ProofError> {
        self.unprovable_beside(&[])
    }

    /// Returns all proof obligations that cannot be proved. The function skips the obligations in `known`, because they
    /// are already proved.
    fn unprovable_beside(&self, known: &[Obligation]) -> Result<Vec<Obligation>, ProofError> {
        let mut fails = Vec::new();
        for obligation in self.obligations().into_iter().filter(|it| !known.contains(it)) {
            let problem = Problem::new(&obligation);
            let holds = if problem.is_stratified() {
                matches!(prove(&problem)?, Outcome::Proved(_))
            } else {
                obligation.countermodel(self.small).is_none()
            };
            if !holds {
                fails.push(obligation);
            }
        }
        Ok(fails)
    }
}

/// Returns all possible changes: the removal of each axiom, conjunct, guard and hypothesis, and the addition of each fault.
pub fn changes() -> Vec<Without> {
    let faults = faults().map(|fault| Without::Fault(fault.name));
    specifications().iter().flat_map(parts).chain(faults).collect()
}

fn parts(whole: &Specification) -> Vec<Without> {
    let axioms = whole.axioms.iter().map(|axiom| Without::Axiom(axiom.name));
    let conjuncts = whole.invariant.iter().map(|conjunct| Without::Conjunct(conjunct.name));
    let guards = whole.actions.iter().flat_map(|action| {
        action.guards.iter().map(|guard| Without::Guard(action.name, guard.named.name))
    });
    let hypotheses = whole.limit.hypotheses.iter().map(|it| Without::Hypothesis(it.named.name));
    axioms.chain(conjuncts).chain(guards).chain(hypotheses).collect()
}

/// Makes one change after another to the specification, and returns the proof obligations that fail after each change.
pub fn sensitivity() -> Result<Vec<Row>, ProofError> {
    changes().into_iter().map(Without::row).collect()
}

impl fmt::Display for Without {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Without::Axiom(name) => write!(f, "without the axiom '{name}'"),
            Without::Conjunct(name) => write!(f, "without the conjunct '{name}'"),
            Without::Hypothesis(name) => write!(f, "without the hypothesis '{name}'"),
            Without::Guard(action, name) => write!(f, "without the guard '{name}' of {action}"),
            Without::Fault(name) => write!(f, "with the fault '{name}'"),
        }
    }
}

impl Without {
    /// The specification to which this change applies.
    pub fn whole(self) -> Specification {
        if let Some(fault) = self.fault() {
            return (fault.of)();
        }
        let mut all = specifications().into_iter();
        all.find(|whole| parts(whole).contains(&self)).unwrap_or_else(paxos)
    }

    pub fn fault(self) -> Option<&'static Fault> {
        faults().find(|fault| self == Without::Fault(fault.name))
    }

    pub fn specification(self) -> Specification {
        let mut specification = self.whole();
        match self {
            Without::Axiom(name) => specification.axioms.retain(|axiom| axiom.name != name),
            Without::Conjunct(name) => specification.invariant.retain(|part| part.name != name),
            Without::Guard(name, guard) => {
                let of = specification.actions.iter_mut().filter(|action| action.name == name);
                of.for_each(|action| action.guards.retain(|own| own.named.name != guard));
            }
            Without::Hypothesis(name) => {
                specification.limit.hypotheses.retain(|it| it.named.name != name);
            }
            Without::Fault(_) => return self.fault().map_or(specification, Fault::specification),
        }
        specification
    }

    /// Finds the proof obligations that fail after this change to the specification.
    pub fn row(self) -> Result<Row, ProofError> {
        let specification = self.specification();
        // A change to one action does not affect the obligations of the other actions. The obligations of the other
        // actions are already proved.
        let fails = specification.unprovable_beside(&self.whole().obligations())?;
        let countermodel = fails.first().and_then(|first| first.countermodel(specification.small));
        let countermodel = countermodel.map(|countermodel| (specification, countermodel));
        Ok(Row { without: self, fails, countermodel })
    }
}
