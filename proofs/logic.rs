//! Many-sorted first-order logic, limited to what the proof needs. Formulas are data, which can be printed in
//! mathematical notation and evaluated in finite structures.
//!
//! The logic has no functions, and its constants are variables that no quantifier binds. Functions appear only when the
//! prover replaces existential quantifiers with Skolem functions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{BitAnd, BitOr, Not};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sort(pub &'static str);

/// A variable, which is either bound by a quantifier or stands for a constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Var {
    pub name: &'static str,
    pub sort: Sort,
    /// The index, which distinguishes variables with the same name.
    pub index: u32,
}

impl Var {
    pub const fn new(name: &'static str, sort: Sort) -> Self {
        Var { name, sort, index: 0 }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Relation {
    /// The name of the relation.
    pub name: &'static str,
    pub sorts: &'static [Sort],
    /// The symbol to write between the two arguments, if the relation is written in infix form.
    pub infix: Option<&'static str>,
}

/// A formula of the logic. The operators `&`, `|` and `!` build conjunctions, disjunctions and negations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formula {
    Holds(&'static Relation, Vec<Var>),
    Equal(Var, Var),
    Not(Box<Formula>),
    /// The conjunction of these formulas. An empty conjunction is true.
    And(Vec<Formula>),
    /// The disjunction of these formulas. An empty disjunction is false.
    Or(Vec<Formula>),
    Implies(Box<Formula>, Box<Formula>),
    Forall(Vec<Var>, Box<Formula>),
    Exists(Vec<Var>, Box<Formula>),
}

impl Relation {
    /// Creates a relation with this name, which is written in prefix form.
    pub const fn new(name: &'static str, sorts: &'static [Sort]) -> Self {
        Relation { name, sorts, infix: None }
    }

    /// Creates a binary relation with this name, which is written in infix form with this symbol.
    pub const fn infix(name: &'static str, infix: &'static str, sorts: &'static [Sort; 2]) -> Self {
        Relation { name, sorts, infix: Some(infix) }
    }

    pub fn of<const N: usize>(&'static self, args: [Var; N]) -> Formula {
        Formula::Holds(self, args.to_vec())
    }
}

pub fn equal(one: Var, two: Var) -> Formula {
    Formula::Equal(one, two)
}

pub fn forall<const N: usize>(vars: [Var; N], body: Formula) -> Formula {
    Formula::Forall(vars.to_vec(), Box::new(body))
}

pub fn exists<const N: usize>(vars: [Var; N], body: Formula) -> Formula {
    Formula::Exists(vars.to_vec(), Box::new(body))
}

impl BitAnd for Formula {
    type Output = Formula;
    fn bitand(self, other: Formula) -> Formula {
        match self {
            Formula::And(mut all) => {
                all.push(other);
                Formula::And(all)
            }
            one => Formula::And(vec![one, other]),
        }
    }
}

impl BitOr for Formula {
    type Output = Formula;
    fn bitor(self, other: Formula) -> Formula {
        match self {
            Formula::Or(mut all) => {
                all.push(other);
                Formula::Or(all)
            }
            one => Formula::Or(vec![one, other]),
        }
    }
}

impl Not for Formula {
    type Output = Formula;
    fn not(self) -> Formula {
        Formula::Not(Box::new(self))
    }
}

impl Formula {
    pub fn implies(self, then: Formula) -> Formula {
        Formula::Implies(Box::new(self), Box::new(then))
    }

    fn map(&self, part: &mut dyn FnMut(&Formula) -> Formula) -> Formula {
        match self {
            Formula::Holds(..) | Formula::Equal(..) => self.clone(),
            Formula::Not(f) => Formula::Not(Box::new(part(f))),
            Formula::And(all) => Formula::And(all.iter().map(part).collect()),
            Formula::Or(all) => Formula::Or(all.iter().map(part).collect()),
            Formula::Implies(one, two) => {
                Formula::Implies(Box::new(part(one)), Box::new(part(two)))
            }
            Formula::Forall(vars, f) => Formula::Forall(vars.clone(), Box::new(part(f))),
            Formula::Exists(vars, f) => Formula::Exists(vars.clone(), Box::new(part(f))),
        }
    }

    fn parts(&self) -> Vec<&Formula> {
        match self {
            Formula::Holds(..) | Formula::Equal(..) => Vec::new(),
            Formula::Not(f) | Formula::Forall(_, f) | Formula::Exists(_, f) => vec![f],
            Formula::And(all) | Formula::Or(all) => all.iter().collect(),
            Formula::Implies(one, two) => vec![one, two],
        }
    }

    /// True if each relation has arguments of the right sorts, and each equation is between variables of the same sort.
    pub fn is_well_sorted(&self) -> bool {
        let own = match self {
            Formula::Holds(relation, args) => {
                args.iter().map(|var| var.sort).eq(relation.sorts.iter().copied())
            }
            Formula::Equal(one, two) => one.sort == two.sort,
            _ => true,
        };
        own && self.parts().into_iter().all(Formula::is_well_sorted)
    }

    pub fn relations(&self) -> BTreeSet<&'static Relation> {
        let own = match self {
            Formula::Holds(relation, _) => Some(*relation),
            _ => None,
        };
        own.into_iter().chain(self.parts().into_iter().flat_map(Formula::relations)).collect()
    }

    /// Returns the free variables of this formula, which are its constants.
    pub fn constants(&self) -> BTreeSet<Var> {
        match self {
            Formula::Holds(_, args) => args.iter().copied().collect(),
            Formula::Equal(one, two) => BTreeSet::from([*one, *two]),
            Formula::Forall(vars, f) | Formula::Exists(vars, f) => {
                let mut free = f.constants();
                free.retain(|var| !vars.contains(var));
                free
            }
            _ => self.parts().into_iter().flat_map(Formula::constants).collect(),
        }
    }

    pub fn with(&self, values: &dyn Fn(Var) -> Var) -> Formula {
        match self {
            Formula::Holds(relation, args) => {
                Formula::Holds(relation, args.iter().map(|var| values(*var)).collect())
            }
            Formula::Equal(one, two) => Formula::Equal(values(*one), values(*two)),
            Formula::Forall(vars, _) | Formula::Exists(vars, _) => {
                let inner = |var| if vars.contains(&var) { var } else { values(var) };
                self.map(&mut |f| f.with(&inner))
            }
            _ => self.map(&mut |f| f.with(values)),
        }
    }

    /// Renames the bound variables, so that no two quantifiers bind the same variable. The new variables have indexes
    /// above `used`, and `used` is then set to the highest new index.
    pub fn apart(&self, used: &mut u32) -> Formula {
        let (Formula::Forall(vars, body) | Formula::Exists(vars, body)) = self else {
            return self.map(&mut |f| f.apart(used));
        };
        // Each variable gets its own index, because one quantifier may bind several variables with the same name.
        let fresh = |var: &Var| {
            *used += 1;
            (*var, Var { index: *used, ..*var })
        };
        let new: Vec<(Var, Var)> = vars.iter().map(fresh).collect();
        let renamed = |var| new.iter().find(|(old, _)| *old == var).map_or(var, |(_, new)| *new);
        let body = Box::new(body.with(&renamed).apart(used));
        let vars = new.iter().map(|(_, new)| *new).collect();
        match self {
            Formula::Exists(..) => Formula::Exists(vars, body),
            _ => Formula::Forall(vars, body),
        }
    }

    /// Replaces each application of a relation with the formula that the function `other` returns for this application.
    /// If the function `other` returns `None`, the application stays as it is. All applications are replaced at the
    /// same time, so nothing is replaced inside the new formulas. A free variable of a new formula must not be bound in
    /// the original formula; see [`Formula::apart`].
    pub fn where_holds(
        &self,
        other: &dyn Fn(&'static Relation, &[Var]) -> Option<Formula>,
    ) -> Formula {
        match self {
            Formula::Holds(relation, args) => other(relation, args).unwrap_or_else(|| self.clone()),
            _ => self.map(&mut |f| f.where_holds(other)),
        }
    }
}

pub type Element = u8;

/// The values of constants and bound variables. If a variable has several entries, the last entry counts.
pub type Valuation = Vec<(Var, Element)>;

/// A finite structure, which has a number of elements for each sort, and the relations between these elements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Structure {
    sizes: BTreeMap<Sort, Element>,
    tuples: BTreeMap<&'static Relation, BTreeSet<Vec<Element>>>,
}

impl Structure {
    pub fn new(sizes: impl IntoIterator<Item = (Sort, Element)>) -> Self {
        Structure { sizes: sizes.into_iter().collect(), tuples: BTreeMap::new() }
    }

    pub fn elements(&self, sort: Sort) -> std::ops::Range<Element> {
        0..self.sizes.get(&sort).copied().unwrap_or(0)
    }

    pub fn sizes(&self) -> &BTreeMap<Sort, Element> {
        &self.sizes
    }

    /// Makes the relation hold between these elements. Returns false if the relation already held between these
    /// elements.
    pub fn insert(&mut self, relation: &'static Relation, tuple: Vec<Element>) -> bool {
        self.tuples.entry(relation).or_default().insert(tuple)
    }

    /// Removes a tuple of elements, so that the relation no longer holds between them.
    pub fn remove(&mut self, relation: &'static Relation, tuple: &[Element]) {
        self.tuples.entry(relation).or_default().remove(tuple);
    }

    /// The relations that have an entry in this structure, even if the entry is empty.
    pub fn relations(&self) -> Vec<&'static Relation> {
        self.tuples.keys().copied().collect()
    }

    pub fn has(&self, relation: &Relation, tuple: &[Element]) -> bool {
        self.tuples.get(relation).is_some_and(|tuples| tuples.contains(tuple))
    }

    pub fn tuples(&self, relation: &Relation) -> impl Iterator<Item = &[Element]> {
        self.tuples.get(relation).into_iter().flatten().map(Vec::as_slice)
    }

    /// Makes the relation hold between the elements of each given tuple, and between no other elements.
    pub fn set(&mut self, relation: &'static Relation, tuples: BTreeSet<Vec<Element>>) {
        self.tuples.insert(relation, tuples);
    }

    pub fn all(&self, sorts: &[Sort]) -> Vec<Vec<Element>> {
        sorts.iter().fold(vec![Vec::new()], |lists, sort| {
            let longer = |list: Vec<Element>| {
                self.elements(*sort).map(move |element| [list.as_slice(), &[element]].concat())
            };
            lists.into_iter().flat_map(longer).collect()
        })
    }

    /// True if the formula is true when its constants have these values. An atom is false if it contains a constant
    /// without a value.
    pub fn satisfies(&self, formula: &Formula, values: &mut Valuation) -> bool {
        match formula {
            Formula::Holds(relation, args) => {
                let tuple: Option<Vec<Element>> = args.iter().map(|v| value(values, *v)).collect();
                tuple.is_some_and(|tuple| self.has(relation, &tuple))
            }
            Formula::Equal(one, two) => {
                let (one, two) = (value(values, *one), value(values, *two));
                one.is_some() && one == two
            }
            Formula::Not(f) => !self.satisfies(f, values),
            Formula::And(all) => all.iter().all(|f| self.satisfies(f, values)),
            Formula::Or(all) => all.iter().any(|f| self.satisfies(f, values)),
            Formula::Implies(one, two) => {
                !self.satisfies(one, values) || self.satisfies(two, values)
            }
            Formula::Forall(vars, f) => self.countermodel(vars, f, true, values).is_none(),
            Formula::Exists(vars, f) => self.countermodel(vars, f, false, values).is_some(),
        }
    }

    /// Finds values of these variables for which the truth value of the formula differs from `usual`.
    fn countermodel(
        &self,
        vars: &[Var],
        formula: &Formula,
        usual: bool,
        values: &mut Valuation,
    ) -> Option<Valuation> {
        let Some((var, rest)) = vars.split_first() else {
            return (self.satisfies(formula, values) != usual).then(|| values.clone());
        };
        for element in self.elements(var.sort) {
            values.push((*var, element));
            let found = self.countermodel(rest, formula, usual, values);
            values.pop();
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Finds values for which the formula is false. The result contains values for the constants, and for the
    /// universally quantified variables at the start of the formula. The result also contains values for universally
    /// quantified variables inside conclusions and conjunctions. Returns `None` if the formula is true.
    pub fn refutation(&self, formula: &Formula, values: &Valuation) -> Option<Valuation> {
        let mut values = values.clone();
        if self.satisfies(formula, &mut values) {
            return None;
        }
        match formula {
            Formula::Forall(vars, f) => {
                let countermodel = self.countermodel(vars, f, true, &mut values)?;
                self.refutation(f, &countermodel)
            }
            Formula::Implies(_, f) => self.refutation(f, &values),
            Formula::And(all) => all.iter().find_map(|f| self.refutation(f, &values)),
            _ => Some(values),
        }
    }
}

pub fn values_in_words(
    values: &[(Var, Element)],
    name: impl Fn(Sort, Element) -> String,
) -> String {
    let value =
        |(var, element): &(Var, Element)| format!("{} = {}", var.name, name(var.sort, *element));
    values.iter().map(value).collect::<Vec<_>>().join(", ")
}

fn value(values: &Valuation, var: Var) -> Option<Element> {
    let value = values.iter().rev().find(|(other, _)| *other == var);
    debug_assert!(value.is_some(), "{var} stands for nothing");
    value.map(|(_, element)| *element)
}

impl fmt::Display for Sort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl fmt::Display for Var {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        if self.index > 0 { write!(f, "{}", self.index) } else { Ok(()) }
    }
}

impl fmt::Display for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sorts: Vec<&str> = self.sorts.iter().map(|sort| sort.0).collect();
        write!(f, "{}({})", self.name, sorts.join(", "))
    }
}

/// The precedence of a formula's outermost operator. An operator with higher precedence binds more tightly. The output
/// has brackets only where they are necessary.
fn strength(formula: &Formula) -> u8 {
    match formula {
        Formula::Holds(Relation { infix: Some(_), .. }, _) | Formula::Equal(..) => 4,
        Formula::Holds(..) | Formula::Not(_) => 5,
        Formula::And(all) if !all.is_empty() => 3,
        Formula::Or(all) if !all.is_empty() => 2,
        Formula::And(_) | Formula::Or(_) => 5,
        Formula::Implies(..) => 1,
        Formula::Forall(..) | Formula::Exists(..) => 0,
    }
}

/// Writes a formula, with brackets if the precedence of the formula is below `least`.
fn part(f: &mut fmt::Formatter<'_>, formula: &Formula, least: u8) -> fmt::Result {
    if strength(formula) >= least { write!(f, "{formula}") } else { write!(f, "({formula})") }
}

fn list<T: fmt::Display>(f: &mut fmt::Formatter<'_>, all: &[T], between: &str) -> fmt::Result {
    for (place, one) in all.iter().enumerate() {
        write!(f, "{}{one}", if place > 0 { between } else { "" })?;
    }
    Ok(())
}

fn join(f: &mut fmt::Formatter<'_>, all: &[Formula], by: &str, least: u8) -> fmt::Result {
    for (place, one) in all.iter().enumerate() {
        f.write_str(if place > 0 { by } else { "" })?;
        part(f, one, least)?;
    }
    Ok(())
}

impl fmt::Display for Formula {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Formula::Holds(Relation { infix: Some(infix), .. }, args) => {
                list(f, args, &format!(" {infix} "))
            }
            Formula::Holds(Relation { name, .. }, args) => {
                write!(f, "{name}(")?;
                list(f, args, ", ")?;
                f.write_str(")")
            }
            Formula::Equal(one, two) => write!(f, "{one} = {two}"),
            Formula::Not(inner) => match &**inner {
                Formula::Equal(one, two) => write!(f, "{one} ≠ {two}"),
                other => {
                    f.write_str("¬")?;
                    part(f, other, 5)
                }
            },
            Formula::And(all) if all.is_empty() => f.write_str("true"),
            Formula::Or(all) if all.is_empty() => f.write_str("false"),
            Formula::And(all) => join(f, all, " ∧ ", 4),
            Formula::Or(all) => join(f, all, " ∨ ", 3),
            Formula::Implies(one, two) => {
                part(f, one, 2)?;
                f.write_str(" → ")?;
                part(f, two, if matches!(**two, Formula::Implies(..)) { 2 } else { 0 })
            }
            Formula::Forall(vars, body) => {
                f.write_str("∀ ")?;
                list(f, vars, ", ")?;
                write!(f, ". {body}")
            }
            Formula::Exists(vars, body) => {
                f.write_str("∃ ")?;
                list(f, vars, ", ")?;
                write!(f, ". {body}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THING: Sort = Sort("thing");
    const X: Var = Var::new("x", THING);
    const Y: Var = Var::new("y", THING);
    static BELOW: Relation = Relation::infix("below", "<", &[THING, THING]);

    fn like(var: Var) -> Var {
        Var { index: 1, ..var }
    }

    fn chain(length: Element) -> Structure {
        let mut chain = Structure::new([(THING, length)]);
        for (low, high) in (0..length).flat_map(|h| (0..h).map(move |l| (l, h))) {
            chain.insert(&BELOW, vec![low, high]);
        }
        chain
    }

    #[test]
    fn quantifiers_mean_what_they_say() {
        let least = exists([X], forall([Y], BELOW.of([X, Y]) | equal(X, Y)));
        let endless = forall([X], exists([Y], BELOW.of([X, Y])));
        assert!(chain(3).satisfies(&least, &mut Vec::new()));
        assert!(!chain(3).satisfies(&endless, &mut Vec::new()));
        assert!(chain(0).satisfies(&endless, &mut Vec::new()));
        assert!(!chain(0).satisfies(&least, &mut Vec::new()));
    }

    #[test]
    fn a_refutation_says_where_a_formula_is_false() {
        let equal = forall([X], forall([Y], BELOW.of([X, Y]).implies(equal(X, Y))));
        let refutation = chain(2).refutation(&equal, &Vec::new());
        assert_eq!(refutation, Some(vec![(X, 0), (Y, 1)]));
        assert_eq!(chain(1).refutation(&equal, &Vec::new()), None);
    }

    #[test]
    fn formulas_read_as_mathematics() {
        let irreflexive = forall([X], !BELOW.of([X, X]));
        assert_eq!(irreflexive.to_string(), "∀ x. ¬(x < x)");
        let total = forall([X, Y], BELOW.of([X, Y]) | BELOW.of([Y, X]) | equal(X, Y));
        assert_eq!(total.to_string(), "∀ x, y. x < y ∨ y < x ∨ x = y");
        let nested = forall([X], BELOW.of([X, Y]).implies(!equal(X, Y)));
        assert_eq!(nested.to_string(), "∀ x. x < y → x ≠ y");
        assert_eq!(nested.constants().into_iter().collect::<Vec<_>>(), [Y]);
    }

    #[test]
    fn what_is_put_in_is_not_bound_by_accident() {
        let some = exists([X], BELOW.of([X, Y]));
        let (mut used, like_x) = (0, Var::new("x", THING));
        let apart = some.apart(&mut used).with(&|var| if var == Y { like_x } else { var });
        assert_eq!(apart.to_string(), "∃ x1. x1 < x");
        let both = forall([X, like(X)], BELOW.of([X, like(X)]));
        assert_eq!(both.apart(&mut 0).to_string(), "∀ x1, x2. x1 < x2");
    }
}
