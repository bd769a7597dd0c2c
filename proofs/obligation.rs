//! The proof obligations: the invariant holds at the start, each action preserves the invariant, and the invariant
//! implies the safety properties. Each proof obligation consists of hypotheses and a single formula to prove.

use std::fmt;

use super::limit::Lemma;
use super::logic::{Formula, Relation, Var};
use super::spec::vocabulary::{B, BELOW, X};
use super::spec::{Action, Effect, Named, Specification};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    Start,
    /// The formula must hold after this action, provided that the invariant held before the action.
    After(&'static str),
    /// The formula must hold in every state in which the invariant holds.
    Always,
    /// The formula must hold in the [limit](super::limit) of every run that satisfies the hypotheses.
    InTheEnd,
}

/// A proof obligation, which says that the goal is true in every structure in which the hypotheses are true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obligation {
    pub moment: Moment,
    pub holds: &'static str,
    pub hypotheses: Vec<(&'static str, Formula)>,
    /// The formula to prove, expressed in terms of the state before the action.
    pub goal: Formula,
    /// Additional axioms that only make countermodels realistic, and that no proof may use.
    pub also: Vec<Formula>,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moment::Start => f.write_str("start"),
            Moment::After(action) => f.write_str(action),
            Moment::Always => f.write_str("always"),
            Moment::InTheEnd => f.write_str("in the end"),
        }
    }
}

impl fmt::Display for Obligation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.moment, self.holds)
    }
}

/// The hypothesis that the relation does not hold between any elements.
fn empty(relation: &'static Relation) -> (&'static str, Formula) {
    let var = |(index, sort)| Var { name: "x", sort, index };
    let vars: Vec<Var> = (1..).zip(relation.sorts.iter().copied()).map(var).collect();
    let holds = Formula::Holds(relation, vars.clone());
    (relation.name, Formula::Forall(vars, Box::new(!holds)))
}

fn by_name<'n>(
    all: impl IntoIterator<Item = &'n Named>,
) -> impl Iterator<Item = (&'static str, Formula)> {
    all.into_iter().map(|named| (named.name, named.formula.clone()))
}

impl Specification {
    pub fn obligations(&self) -> Vec<Obligation> {
        let start = self.invariant.iter().map(|named| self.at_the_start(named));
        let each = |action| self.invariant.iter().map(move |named| self.after(action, named));
        let steps = self.all_actions().flat_map(each);
        let safety = self.safety.iter().map(|named| self.always(named));
        let lemmas = self.limit.lemmas.iter().map(|lemma| self.in_the_end(lemma));
        start.chain(steps).chain(safety).chain(lemmas).collect()
    }

    fn in_the_end(&self, lemma: &Lemma) -> Obligation {
        let earlier = self.limit.formulas().take_while(|named| named.name != lemma.named.name);
        let (used, unused): (Vec<_>, Vec<_>) =
            self.given().chain(earlier).partition(|named| lemma.uses.contains(&named.name));
        let Named { name, formula, .. } = &lemma.named;
        let hypotheses = by_name(used).collect();
        let mut obligation = self.obligation(Moment::InTheEnd, name, hypotheses, formula.clone());
        // A countermodel then shows that no other choice of hypotheses would prove the lemma either.
        obligation.also.extend(unused.into_iter().map(|named| named.formula.clone()));
        obligation
    }

    /// The obligation to prove that no run is like the [example](super::limit::Limit::example). Its proof must fail,
    /// because its countermodel shows that all hypotheses can hold together.
    pub fn no_run(&self) -> Option<Obligation> {
        let goal = !self.limit.example.clone()?;
        let hypotheses = by_name(self.given().chain(self.limit.formulas())).collect();
        Some(self.obligation(Moment::InTheEnd, "no run has all hypotheses", hypotheses, goal))
    }

    fn at_the_start(&self, named: &Named) -> Obligation {
        let state = self.state.iter().map(|relation| empty(relation));
        let hypotheses = by_name(self.all_axioms()).chain(state).collect();
        let (moment, goal) = (Moment::Start, named.formula.clone());
        self.obligation(moment, named.name, hypotheses, goal)
    }

    fn after(&self, action: &Action, named: &Named) -> Obligation {
        let guards = action.guards.iter().map(|guard| &guard.named);
        let hypotheses = by_name(self.given().chain(guards));
        let goal = action.before(&named.formula);
        self.obligation(Moment::After(action.name), named.name, hypotheses.collect(), goal)
    }

    /// The obligation to prove that an action changes nothing. The proof of this obligation must fail, because its
    /// countermodel shows that the action is possible.
    pub fn idle(&self, action: &Action) -> Obligation {
        let unchanged = action.changes.iter().map(|change| {
            let held = Formula::Holds(change.relation, change.vars.clone());
            let then = match change.effect {
                Effect::Adds => change.of.clone().implies(held),
                Effect::Drops => change.of.clone().implies(!held),
            };
            Formula::Forall(change.vars.clone(), Box::new(then))
        });
        let goal = Formula::And(unchanged.collect());
        let guards = action.guards.iter().map(|guard| &guard.named);
        let known = self.given().chain(&self.safety);
        let hypotheses = by_name(known.chain(guards)).collect();
        self.obligation(Moment::After(action.name), "nothing changes", hypotheses, goal)
    }

    /// Like the obligation of [`idle`](Self::idle), but each promise may only report votes under ballots that are lower
    /// than the promised ballot. The specification also allows a promise to report votes under the promised ballot or a
    /// higher ballot, because the proof does not need to forbid this. No acceptor of the real code sends a promise that
    /// reports votes under the promised ballot or a higher ballot.
    pub fn example(&self, action: &Action) -> Obligation {
        let mut idle = self.idle(action);
        if [X, B].iter().all(|var| action.parameters.contains(var)) {
            idle.also.push(BELOW.of([X, B]));
        }
        idle
    }

    fn obligation(
        &self,
        moment: Moment,
        holds: &'static str,
        hypotheses: Vec<(&'static str, Formula)>,
        goal: Formula,
    ) -> Obligation {
        let also = self.also.iter().map(|named| named.formula.clone()).collect();
        Obligation { moment, holds, hypotheses, goal, also }
    }

    fn always(&self, named: &Named) -> Obligation {
        let hypotheses = by_name(self.given()).collect();
        let (moment, goal) = (Moment::Always, named.formula.clone());
        self.obligation(moment, named.name, hypotheses, goal)
    }
}
