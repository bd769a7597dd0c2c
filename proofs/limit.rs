//! Reasoning about whole runs, which may be infinite.
//!
//! The relations of a state only grow. So a run has a **limit**: the structure of all facts that ever come to hold. Further
//! relations say what happens again and again, or from some time on. A claim of progress is then a formula about the limit,
//! and follows from other such formulas in plain first-order logic.

use super::logic::{Formula, Relation};
use super::spec::Named;

/// What a specification says about the limit of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limit {
    /// The relations that describe the whole run, and no single state.
    pub relations: Vec<&'static Relation>,
    pub hypotheses: Vec<Hypothesis>,
    /// Each may use the earlier ones.
    pub lemmas: Vec<Lemma>,
    /// Describes a run in which much happens. It must satisfy all hypotheses, or else these could prove anything.
    pub example: Option<Formula>,
}

impl Limit {
    /// The hypotheses, and then the lemmas.
    pub fn formulas(&self) -> impl Iterator<Item = &Named> {
        let hypotheses = self.hypotheses.iter().map(|hypothesis| &hypothesis.named);
        hypotheses.chain(self.lemmas.iter().map(|lemma| &lemma.named))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hypothesis {
    pub named: Named,
    pub basis: Basis,
}

/// The reason to believe a hypothesis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// It is a condition of the theorem.
    Assumed,
    /// It says that something is finite, which first-order logic cannot derive.
    Counting,
    /// It describes a handler or a timer of the actors.
    Code,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lemma {
    pub named: Named,
    /// The names of the axioms, conjuncts, hypotheses and lemmas from which it follows. All of them together would be
    /// outside the decidable fragment.
    pub uses: &'static [&'static str],
    /// True for a result, and false for a step on the way.
    pub is_theorem: bool,
}

/// Returns true if a formula that holds in all states of a run is sure to hold in its limit.
///
/// Each single fact settles at some time, so a formula without quantifiers carries over, and so does "for all". "There is"
/// carries over only if a witness stays a witness. Otherwise each state could have another one, and the limit none.
pub fn carries_over(formula: &Formula) -> bool {
    fn carries(formula: &Formula, is_positive: bool, must_stay: bool) -> bool {
        match formula {
            Formula::Holds(..) => is_positive || !must_stay,
            Formula::Equal(..) => true,
            Formula::Not(inner) => carries(inner, !is_positive, must_stay),
            Formula::And(all) | Formula::Or(all) => {
                all.iter().all(|part| carries(part, is_positive, must_stay))
            }
            Formula::Implies(premise, then) => {
                carries(premise, !is_positive, must_stay) && carries(then, is_positive, must_stay)
            }
            Formula::Forall(_, body) | Formula::Exists(_, body) => {
                let has_witness = matches!(formula, Formula::Exists(..)) == is_positive;
                // This is stricter than it need be: it allows no "for all" about a witness.
                (has_witness || !must_stay) && carries(body, is_positive, has_witness)
            }
        }
    }
    carries(formula, true, false)
}
