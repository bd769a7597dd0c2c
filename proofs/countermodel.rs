//! Finds countermodels and explains them in words. A countermodel is a small structure in which the hypotheses of a
//! proof obligation are true, but its goal is false.
//!
//! A SAT solver searches all structures of the same size at once. For this search, quantifiers are replaced by
//! conjunctions and disjunctions over all elements. Each countermodel is evaluated before it is shown, so nobody has to
//! trust the solver.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::ground::Sat;
use super::logic::{Element, Formula, Relation, Sort, Structure, Valuation, Var, values_in_words};
use super::obligation::{Moment, Obligation};
use super::spec::vocabulary::{BALLOT, BELOW, FIXED, MEMBER1, MEMBER2, NODE, name};
use super::spec::{Action, Named, Specification};

/// A countermodel: a structure in which the hypotheses of a proof obligation are true, but its goal is false.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Countermodel {
    pub structure: Structure,
    pub values: Valuation,
}

/// A truth value, or the SAT variable that represents an unknown truth value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Truth {
    False,
    True,
    Is(i32),
}

/// All structures of one size, encoded as clauses for a SAT solver.
struct Encoding {
    sat: Sat,
    numbers: i32,
    structure: Structure,
    atoms: BTreeMap<(&'static Relation, Vec<Element>), i32>,
    /// A list of SAT literals for each constant: one literal for each element that the constant may stand for.
    constants: BTreeMap<Var, Vec<i32>>,
}

type Sizes = Vec<(Sort, Element)>;

impl Obligation {
    /// Finds a smallest countermodel. The argument `most` limits the number of elements that each sort may have.
    pub fn countermodel(&self, most: &[(Sort, Element)]) -> Option<Countermodel> {
        let mut sizes = vec![Sizes::new()];
        for (sort, most) in most {
            let larger =
                |sizes: Sizes| (1..=*most).map(move |n| [&sizes[..], &[(*sort, n)]].concat());
            sizes = sizes.into_iter().flat_map(larger).collect();
        }
        sizes.sort_by_key(|sizes| sizes.iter().map(|(_, n)| u32::from(*n)).sum::<u32>());
        let found = sizes.into_iter().find_map(|sizes| Encoding::new(sizes).look_for(self));
        found
            .filter(|countermodel| self.is_refuted_by(countermodel))
            .map(|countermodel| self.smaller(countermodel))
    }

    fn known(&self) -> impl Iterator<Item = &Formula> {
        self.hypotheses.iter().map(|(_, formula)| formula).chain(&self.also)
    }

    /// True if the hypotheses of the obligation are true in this structure, but the goal is false.
    pub fn is_refuted_by(&self, countermodel: &Countermodel) -> bool {
        let Countermodel { structure, values } = countermodel;
        let is_true = |formula| structure.satisfies(formula, &mut values.clone());
        self.known().all(is_true) && !is_true(&self.goal)
    }

    /// Removes tuples from a countermodel, as long as the remaining structure is still a countermodel.
    fn smaller(&self, mut countermodel: Countermodel) -> Countermodel {
        for relation in countermodel.structure.relations() {
            let tuples: Vec<_> =
                countermodel.structure.tuples(relation).map(<[_]>::to_vec).collect();
            for tuple in tuples {
                let mut fewer = countermodel.clone();
                fewer.structure.remove(relation, &tuple);
                if self.is_refuted_by(&fewer) {
                    countermodel = fewer;
                }
            }
        }
        countermodel
    }
}

impl Encoding {
    fn new(sizes: Sizes) -> Self {
        Encoding {
            sat: Sat::new(),
            numbers: 0,
            structure: Structure::new(sizes),
            atoms: BTreeMap::new(),
            constants: BTreeMap::new(),
        }
    }

    fn look_for(mut self, obligation: &Obligation) -> Option<Countermodel> {
        let mut bound = Valuation::new();
        for hypothesis in obligation.known() {
            let truth = self.truth(hypothesis, &mut bound);
            self.demand(&[truth]);
        }
        let goal = self.truth(&obligation.goal, &mut bound);
        self.demand(&[goal.not()]);
        if !self.sat.solve(&[]) {
            return None;
        }
        for ((relation, tuple), number) in &self.atoms {
            if self.sat.is_true(*number) {
                self.structure.insert(relation, tuple.clone());
            }
        }
        let chosen = |numbers: &[i32]| numbers.iter().position(|number| self.sat.is_true(*number));
        let values = self.constants.iter();
        let values = values.filter_map(|(var, n)| Some((*var, chosen(n)? as Element))).collect();
        Some(Countermodel { structure: self.structure, values })
    }

    fn fresh(&mut self) -> i32 {
        self.numbers += 1;
        self.numbers
    }

    fn demand(&mut self, any: &[Truth]) {
        if any.contains(&Truth::True) {
            return;
        }
        let numbers = any.iter().filter_map(|truth| match truth {
            Truth::Is(number) => Some(*number),
            _ => None,
        });
        self.sat.add(&numbers.collect::<Vec<_>>());
    }

    fn truth(&mut self, formula: &Formula, bound: &mut Valuation) -> Truth {
        match formula {
            Formula::Holds(relation, args) => self.holds(relation, args, Vec::new(), bound),
            Formula::Equal(one, two) => self.equal(*one, *two, bound),
            Formula::Not(f) => self.truth(f, bound).not(),
            Formula::And(all) => {
                let all: Vec<Truth> = all.iter().map(|f| self.truth(f, bound).not()).collect();
                self.any(all).not()
            }
            Formula::Or(all) => {
                let all = all.iter().map(|f| self.truth(f, bound)).collect();
                self.any(all)
            }
            Formula::Implies(one, two) => {
                let parts = vec![self.truth(one, bound).not(), self.truth(two, bound)];
                self.any(parts)
            }
            Formula::Forall(vars, f) => {
                let all = self.instances(vars, f, bound);
                self.any(all.into_iter().map(Truth::not).collect()).not()
            }
            Formula::Exists(vars, f) => {
                let all = self.instances(vars, f, bound);
                self.any(all)
            }
        }
    }

    /// Returns the truth value of the formula for each assignment of elements to these variables.
    fn instances(&mut self, vars: &[Var], formula: &Formula, bound: &mut Valuation) -> Vec<Truth> {
        let Some((var, rest)) = vars.split_first() else { return vec![self.truth(formula, bound)] };
        let mut all = Vec::new();
        for element in self.structure.elements(var.sort) {
            bound.push((*var, element));
            all.extend(self.instances(rest, formula, bound));
            bound.pop();
        }
        all
    }

    fn any(&mut self, mut all: Vec<Truth>) -> Truth {
        all.retain(|truth| *truth != Truth::False);
        all.sort_unstable();
        all.dedup();
        match all[..] {
            [] => Truth::False,
            [only] => only,
            _ if all.contains(&Truth::True) => Truth::True,
            _ => {
                let some = Truth::Is(self.fresh());
                all.iter().for_each(|truth| self.demand(&[truth.not(), some]));
                all.push(some.not());
                self.demand(&all);
                some
            }
        }
    }

    fn both(&mut self, one: Truth, two: Truth) -> Truth {
        self.any(vec![one.not(), two.not()]).not()
    }

    /// Returns the truth value of a relation between elements. The argument `known` contains the values of the
    /// relation's first arguments, and `args` contains the remaining arguments.
    fn holds(
        &mut self,
        relation: &'static Relation,
        args: &[Var],
        known: Vec<Element>,
        bound: &Valuation,
    ) -> Truth {
        let Some((var, rest)) = args.split_first() else {
            if let Some(number) = self.atoms.get(&(relation, known.clone())) {
                return Truth::Is(*number);
            }
            let number = self.fresh();
            self.atoms.insert((relation, known), number);
            return Truth::Is(number);
        };
        let cases = self.cases(*var, bound).into_iter();
        let cases: Vec<Truth> = cases
            .map(|(element, case)| {
                let known = [&known[..], &[element]].concat();
                let holds = self.holds(relation, rest, known, bound);
                self.both(case, holds)
            })
            .collect();
        self.any(cases)
    }

    fn equal(&mut self, one: Var, two: Var, bound: &Valuation) -> Truth {
        let (one, two) = (self.cases(one, bound), self.cases(two, bound));
        let pairs = one.iter().flat_map(|one| two.iter().map(move |two| (one, two)));
        let same: Vec<_> = pairs.filter(|(one, two)| one.0 == two.0).collect();
        let same = same.into_iter().map(|(one, two)| self.both(one.1, two.1)).collect();
        self.any(same)
    }

    /// Returns the elements for which a variable may stand. Each element comes with the condition under which the
    /// variable stands for this element.
    fn cases(&mut self, var: Var, bound: &Valuation) -> Vec<(Element, Truth)> {
        if let Some((_, element)) = bound.iter().rev().find(|(other, _)| *other == var) {
            return vec![(*element, Truth::True)];
        }
        let elements = self.structure.elements(var.sort);
        if !self.constants.contains_key(&var) {
            let numbers: Vec<i32> = elements.clone().map(|_| self.fresh()).collect();
            self.sat.add(&numbers);
            let pairs = numbers.iter().flat_map(|one| numbers.iter().map(move |two| (*one, *two)));
            let pairs: BTreeSet<_> = pairs.filter(|(one, two)| one < two).collect();
            pairs.into_iter().for_each(|(one, two)| self.sat.add(&[-one, -two]));
            self.constants.insert(var, numbers);
        }
        let numbers = self.constants.get(&var).into_iter().flatten();
        elements.zip(numbers.map(|number| Truth::Is(*number))).collect()
    }
}

impl Truth {
    fn not(self) -> Truth {
        match self {
            Truth::False => Truth::True,
            Truth::True => Truth::False,
            Truth::Is(number) => Truth::Is(-number),
        }
    }
}

/// The explanation of a countermodel: a state, the action performed in this state, and the property that is then
/// violated.
#[derive(Debug)]
pub struct Explanation<'s> {
    specification: &'s Specification,
    obligation: &'s Obligation,
    countermodel: &'s Countermodel,
}

impl<'s> Explanation<'s> {
    pub fn new(
        specification: &'s Specification,
        obligation: &'s Obligation,
        countermodel: &'s Countermodel,
    ) -> Self {
        Explanation { specification, obligation, countermodel }
    }

    /// Returns the action after which the property is violated, or `None` if the obligation is not about an action.
    pub fn action(&self) -> Option<&Action> {
        match self.obligation.moment {
            Moment::After(action) => self.specification.action(action),
            Moment::Start | Moment::Always | Moment::InTheEnd => None,
        }
    }

    fn formula(&self) -> Option<&Named> {
        let Specification { invariant, safety, limit, .. } = self.specification;
        invariant
            .iter()
            .chain(safety)
            .chain(limit.formulas())
            .find(|named| named.name == self.obligation.holds)
    }

    /// The name of an element for display. Ballots are numbered in ascending order.
    pub fn name(&self, sort: Sort, element: Element) -> String {
        let structure = &self.countermodel.structure;
        let place = match sort {
            BALLOT => structure
                .elements(BALLOT)
                .filter(|other| structure.has(&BELOW, &[*other, element]))
                .count(),
            _ => usize::from(element),
        };
        name(sort, place)
    }

    pub fn values(&self, values: &[(Var, Element)]) -> String {
        values_in_words(values, |sort, element| self.name(sort, element))
    }

    fn tuples(&self, relation: &Relation, structure: &Structure) -> Vec<String> {
        let tuple = |tuple: &[Element]| {
            let names = relation.sorts.iter().zip(tuple).map(|(sort, e)| self.name(*sort, *e));
            format!("{}({})", relation.name, names.collect::<Vec<_>>().join(", "))
        };
        structure.tuples(relation).map(tuple).collect()
    }

    fn facts(&self, relations: &[&'static Relation], structure: &Structure) -> String {
        let each = relations.iter().flat_map(|relation| self.tuples(relation, structure));
        let facts: Vec<String> = each.collect();
        if facts.is_empty() { "nothing".to_owned() } else { facts.join(", ") }
    }

    /// Describes the elements of each sort, with ballots in ascending order and quorums with their members.
    pub fn things(&self) -> String {
        let structure = &self.countermodel.structure;
        let mut things = Vec::new();
        for sort in structure.sizes().keys() {
            let mut names: Vec<_> = structure
                .elements(*sort)
                .map(|e| (self.name(*sort, e), self.members(*sort, e)))
                .collect();
            names.sort();
            let names = names.into_iter().map(|(name, members)| name + &members);
            things.push(names.collect::<Vec<_>>().join(if *sort == BALLOT { " < " } else { ", " }));
        }
        things.join("; ")
    }

    fn members(&self, quorum: Sort, element: Element) -> String {
        let of = [&MEMBER1, &MEMBER2].into_iter().find(|member| member.sorts == [NODE, quorum]);
        let Some(member) = of else { return String::new() };
        let structure = &self.countermodel.structure;
        let nodes = structure.elements(NODE).filter(|n| structure.has(member, &[*n, element]));
        let nodes: Vec<String> = nodes.map(|n| self.name(NODE, n)).collect();
        format!(" = {{{}}}", nodes.join(", "))
    }

    fn news(&self, after: &Structure) -> String {
        let before = &self.countermodel.structure;
        let mut news = Vec::new();
        for relation in &self.specification.state {
            let (old, new) = (self.tuples(relation, before), self.tuples(relation, after));
            news.extend(new.iter().filter(|t| !old.contains(t)).map(|t| format!("+ {t}")));
            news.extend(old.iter().filter(|t| !new.contains(t)).map(|t| format!("- {t}")));
        }
        if news.is_empty() { "nothing changes".to_owned() } else { news.join(", ") }
    }
}

impl fmt::Display for Explanation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Countermodel { structure, values } = self.countermodel;
        writeln!(f, "  there are   {}", self.things())?;
        let Specification { fixed, state, limit, .. } = self.specification;
        // The line above has shown the order of the ballots, and the members of the quorums.
        let unshown: Vec<_> = fixed.iter().copied().filter(|it| !FIXED.contains(it)).collect();
        if !unshown.is_empty() {
            writeln!(f, "  for which   {}", self.facts(&unshown, structure))?;
        }
        if self.obligation.moment == Moment::InTheEnd {
            writeln!(f, "  in the end  {}", self.facts(state, structure))?;
            writeln!(f, "  in the run  {}", self.facts(&limit.relations, structure))?;
        } else {
            writeln!(f, "  said so far {}", self.facts(state, structure))?;
        }
        let mut after = structure.clone();
        if let Some(action) = self.action() {
            let parameter = |(var, _): &&(Var, Element)| action.parameters.contains(var);
            let parameters: Valuation = values.iter().filter(parameter).copied().collect();
            writeln!(f, "  then        {} ({})", action.words, action.name)?;
            if !parameters.is_empty() {
                writeln!(f, "  where       {}", self.values(&parameters))?;
            }
            if !action.claims.is_empty() {
                writeln!(f, "  who claims  {}", self.facts(&action.claims, structure))?;
            }
            after = action.perform(structure, values);
            writeln!(f, "  afterwards  {}", self.news(&after))?;
        }
        let Some(named) = self.formula() else { return Ok(()) };
        let refutation = after.refutation(&named.formula, values).unwrap_or_default();
        let bound = refutation.get(values.len()..).unwrap_or_default();
        writeln!(f, "  and yet     {}", named.words)?;
        if bound.is_empty() {
            return write!(f, "  wrong is    {}", named.formula);
        }
        write!(f, "  wrong for   {}, in  {}", self.values(bound), named.formula)
    }
}
