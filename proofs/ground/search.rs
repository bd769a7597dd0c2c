//! Searches for a set of clause instances that contradict one another. Nobody has to trust this search, because every
//! proof that it finds is checked.
//!
//! The SAT solver proposes truth values for all atoms over the terms that the search has met so far. If a clause is
//! false in the solver's candidate model, the search adds the false instances of the clause, and runs the solver again.
//! In the end, the search finds either a contradiction or a model.

use std::collections::BTreeMap;

use batsat::{Callbacks, ClauseKind, Lit, Solver, SolverInterface, SolverOpts, lbool};
use indexmap::{IndexMap, IndexSet};
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::{Atom, Clause, Instance, Literal, Problem, Proof, ProofError, Symbol, Term};
use crate::logic::{Relation, Sort};

/// The maximum number of instances of a clause that the search adds in one round.
const AT_A_TIME: usize = 8;

/// The number of clause instances after which the search gives up.
const MOST: usize = 20_000;

/// The result of a search for a proof.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The clauses cannot all be true at the same time, as this proof shows.
    Proved(Proof),
    /// The clauses have a model, so they can all be true at the same time.
    HasModel,
    /// The result is unknown, because there are too many instances, and possibly infinitely many.
    GivenUp,
}

struct Search<'p> {
    problem: &'p Problem,
    terms: Terms,
    /// All ground atoms, each with the SAT variable that represents the atom.
    atoms: IndexMap<Ground, Number, FxBuildHasher>,
    instances: IndexSet<(usize, Vec<TermId>), FxBuildHasher>,
    /// For each instance, the SAT variable that switches the instance on.
    selectors: Vec<Number>,
    numbers: Number,
    sat: Sat,
}

/// Searches for a proof that the clauses of a problem cannot all be true, or for a model. Returns an error if the check
/// rejects the proof that the search has found.
pub fn prove(problem: &Problem) -> Result<Outcome, ProofError> {
    if !problem.is_stratified() {
        return Ok(Outcome::GivenUp);
    }
    let mut search = Search {
        problem,
        terms: Terms::default(),
        atoms: IndexMap::default(),
        instances: IndexSet::default(),
        selectors: Vec::new(),
        numbers: 0,
        sat: Sat::new(),
    };
    search.meet_constants();
    while search.sat.solve(&search.selectors) {
        if !search.add_false_instances() {
            return Ok(Outcome::HasModel);
        }
        if search.instances.len() > MOST {
            return Ok(Outcome::GivenUp);
        }
    }
    let core = search.smallest_core();
    let instances = core.into_iter().map(|place| search.instance(place)).collect();
    let mut proof = Proof { instances, learned: Vec::new() };
    proof.learned = learned(&proof.clauses(problem)?);
    proof.check(problem)?;
    Ok(Outcome::Proved(proof))
}

/// Returns the clauses that a new SAT solver learns when it has to solve only the given clauses.
fn learned(clauses: &[Vec<Number>]) -> Vec<Vec<Number>> {
    let mut sat = Sat::new();
    clauses.iter().for_each(|clause| sat.add(clause));
    sat.solve(&[]);
    sat.learned().to_vec()
}

impl Search<'_> {
    /// Adds all constants to the known terms, so that there is at least one term of each sort that occurs in the
    /// problem.
    fn meet_constants(&mut self) {
        let problem = self.problem;
        for (symbol, signature) in problem.symbols.iter().enumerate() {
            if signature.args.is_empty() {
                self.terms.number(problem, &Term::Apply(symbol, Vec::new()), &[]);
            }
        }
    }

    fn fresh(&mut self) -> Number {
        self.numbers += 1;
        self.numbers
    }

    /// Adds the instances that are false in the solver's candidate model, and returns true if there are any.
    fn add_false_instances(&mut self) -> bool {
        let mut candidate = Candidate::default();
        for (atom, number) in &self.atoms {
            if self.sat.is_true(*number) {
                candidate.insert((self.problem, &self.terms), atom);
            }
        }
        let before = self.instances.len();
        for wanted in [Wanted::False, Wanted::Open] {
            for (place, clause) in self.problem.clauses.iter().enumerate() {
                let known = (self.problem, &self.terms);
                let found = instances(known, &candidate, clause, wanted, AT_A_TIME);
                found.into_iter().for_each(|values| self.add(place, values));
            }
            if self.instances.len() > before {
                return true;
            }
        }
        false
    }

    fn add(&mut self, clause: usize, values: Vec<TermId>) {
        if !self.instances.insert((clause, values.clone())) {
            return;
        }
        let selector = self.fresh();
        self.selectors.push(selector);
        let mut numbers = vec![-selector];
        for Literal { positive, atom } in &self.problem.clauses[clause].literals {
            match self.ground(atom, &values) {
                Ground::Equal(one, two) if one == two && *positive => return,
                Ground::Equal(one, two) if one == two => {}
                ground => {
                    let number = self.number(ground);
                    numbers.push(if *positive { number } else { -number });
                }
            }
        }
        self.sat.add(&numbers);
    }

    fn ground(&mut self, atom: &Atom, values: &[TermId]) -> Ground {
        let Search { problem, terms, .. } = self;
        let mut number = |term: &Term| terms.number(problem, term, values);
        match atom {
            Atom::Holds(relation, args) => {
                Ground::Holds(relation, args.iter().map(number).collect())
            }
            Atom::Equal(one, two) => equal(number(one), number(two)),
        }
    }

    fn number(&mut self, atom: Ground) -> Number {
        if let Some(number) = self.atoms.get(&atom) {
            return *number;
        }
        let number = self.fresh();
        self.atoms.insert(atom, number);
        number
    }

    /// Finds a minimal set of instances that cannot all be true: if any instance is omitted, the others can all be
    /// true.
    fn smallest_core(&mut self) -> Vec<usize> {
        let mut core = self.sat.core();
        let mut place = 0;
        while place < core.len() {
            let mut fewer = core.clone();
            fewer.remove(place);
            if self.sat.solve(&fewer) {
                place += 1;
            } else {
                let still = self.sat.core();
                core = fewer.into_iter().filter(|selector| still.contains(selector)).collect();
            }
        }
        let place = |selector: &Number| self.selectors.iter().position(|other| other == selector);
        core.iter().filter_map(place).collect()
    }

    fn instance(&self, place: usize) -> Instance {
        let (clause, values) = &self.instances[place];
        Instance { clause: *clause, values: values.iter().map(|v| self.terms.term(*v)).collect() }
    }
}

type TermId = usize;

/// The ground terms that the search has met so far, by number and by sort.
#[derive(Default)]
struct Terms {
    all: IndexSet<(Symbol, Vec<TermId>), FxBuildHasher>,
    by_sort: BTreeMap<Sort, Vec<TermId>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Ground {
    Holds(&'static Relation, Vec<TermId>),
    /// The atom says that both terms are equal. In an equation, the term with the lower number comes first.
    Equal(TermId, TermId),
}

/// A candidate model, which lists the atoms that are true. All atoms that the candidate model does not list are false.
#[derive(Default)]
struct Candidate {
    holds: BTreeMap<&'static Relation, Vec<Vec<TermId>>>,
    /// For each sort, the equations that are true in the candidate model, where each equation is stored in both
    /// directions.
    equal: BTreeMap<Sort, Vec<(TermId, TermId)>>,
    all: FxHashSet<Ground>,
}

/// The known values of a clause's variables.
struct Binding {
    values: Vec<Option<TermId>>,
    /// The variables that have a value, in the order in which they got their values.
    bound: Vec<usize>,
}

impl Binding {
    fn new(variables: usize) -> Self {
        Binding { values: vec![None; variables], bound: Vec::with_capacity(variables) }
    }

    /// Gives a value to a variable. Returns false if the variable already has another value.
    fn bind(&mut self, variable: usize, term: TermId) -> bool {
        if let Some(value) = self.values[variable] {
            return value == term;
        }
        self.values[variable] = Some(term);
        self.bound.push(variable);
        true
    }

    /// Keeps the `first` oldest values, and removes all newer values.
    fn keep(&mut self, first: usize) {
        for variable in self.bound.drain(first..) {
            self.values[variable] = None;
        }
    }
}

/// Searches for false instances of a single clause (quantifier instantiation by matching).
struct Matcher<'a> {
    problem: &'a Problem,
    terms: &'a Terms,
    candidate: &'a Candidate,
    clause: &'a Clause,
    negative: Vec<&'a Atom>,
    /// The atoms of those negative literals that may contain unknown terms. The search assumes that atoms with unknown
    /// terms are true.
    supposed: Vec<&'a Atom>,
    positive: Vec<&'a Atom>,
    most: usize,
    found: Vec<Vec<TermId>>,
}

impl Terms {
    /// Returns the number of the term that results when the variables have these values. A term that has no number yet
    /// gets the next number.
    fn number(&mut self, problem: &Problem, term: &Term, values: &[TermId]) -> TermId {
        match term {
            Term::Var(number) => values[*number],
            Term::Apply(symbol, args) => {
                let args = args.iter().map(|arg| self.number(problem, arg, values)).collect();
                let (number, new) = self.all.insert_full((*symbol, args));
                if new {
                    let sort = problem.symbols[*symbol].sort();
                    self.by_sort.entry(sort).or_default().push(number);
                }
                number
            }
        }
    }

    /// Returns the number of the term that results when the variables have these values, or `None` if the search has
    /// not met this term.
    fn known(&self, term: &Term, binding: &Binding) -> Option<TermId> {
        match term {
            Term::Var(number) => binding.values[*number],
            Term::Apply(symbol, args) => {
                let args: Option<Vec<_>> =
                    args.iter().map(|arg| self.known(arg, binding)).collect();
                self.all.get_index_of(&(*symbol, args?))
            }
        }
    }

    fn term(&self, number: TermId) -> Term {
        let (symbol, args) = &self.all[number];
        Term::Apply(*symbol, args.iter().map(|arg| self.term(*arg)).collect())
    }

    fn sort(&self, problem: &Problem, term: TermId) -> Sort {
        problem.symbols[self.all[term].0].sort()
    }

    fn of(&self, sort: Sort) -> &[TermId] {
        self.by_sort.get(&sort).map_or(&[], Vec::as_slice)
    }

    /// Gives values to the variables of a pattern, so that the pattern becomes equal to this term. Returns false if no
    /// values make the pattern equal to the term.
    fn unify(&self, pattern: &Term, term: TermId, binding: &mut Binding) -> bool {
        match pattern {
            Term::Var(number) => binding.bind(*number, term),
            Term::Apply(symbol, patterns) => {
                let (other, args) = &self.all[term];
                symbol == other
                    && patterns.iter().zip(args).all(|(p, arg)| self.unify(p, *arg, binding))
            }
        }
    }
}

impl Candidate {
    /// Makes an atom over these terms true in the candidate model.
    fn insert(&mut self, (problem, terms): (&Problem, &Terms), atom: &Ground) {
        match atom {
            Ground::Holds(relation, args) => {
                self.holds.entry(relation).or_default().push(args.clone());
            }
            Ground::Equal(one, two) => {
                let same_sort = self.equal.entry(terms.sort(problem, *one)).or_default();
                same_sort.extend([(*one, *two), (*two, *one)]);
            }
        }
        self.all.insert(atom.clone());
    }
}

impl<'a> Matcher<'a> {
    /// Matches the negative literals from number `next` on, and then tries all values for the variables that still have
    /// no value.
    fn extend(&mut self, next: usize, binding: &mut Binding) {
        if self.found.len() >= self.most {
            return;
        }
        let Some(atom) = self.negative.get(next).copied() else { return self.bind_rest(binding) };
        let candidate = self.candidate;
        match atom {
            Atom::Holds(relation, patterns) => {
                for tuple in candidate.holds.get(relation).into_iter().flatten() {
                    let pairs = patterns.iter().zip(tuple.iter().copied());
                    self.try_with(next, binding, pairs);
                }
            }
            Atom::Equal(one, two) => {
                let sort = self.sort(one);
                for (first, second) in candidate.equal.get(&sort).into_iter().flatten() {
                    self.try_with(next, binding, [(one, *first), (two, *second)].into_iter());
                }
                // In an equality axiom, `t = t` makes the instance trivial, so the search skips such instances.
                if self.clause.of != EQUALITY {
                    let terms = self.terms;
                    for term in terms.of(sort) {
                        self.try_with(next, binding, [(one, *term), (two, *term)].into_iter());
                    }
                }
            }
        }
    }

    fn try_with<'p>(
        &mut self,
        next: usize,
        binding: &mut Binding,
        mut pairs: impl Iterator<Item = (&'p Term, TermId)>,
    ) {
        let before = binding.bound.len();
        if pairs.all(|(pattern, term)| self.terms.unify(pattern, term, binding)) {
            self.extend(next + 1, binding);
        }
        binding.keep(before);
    }

    fn sort(&self, pattern: &Term) -> Sort {
        match pattern {
            Term::Var(number) => self.clause.vars[*number],
            Term::Apply(symbol, _) => self.problem.symbols[*symbol].sort(),
        }
    }

    fn bind_rest(&mut self, binding: &mut Binding) {
        let Some(open) = binding.values.iter().position(Option::is_none) else {
            if self.is_false(binding) {
                self.found.push(binding.values.iter().flatten().copied().collect());
            }
            return;
        };
        let terms = self.terms;
        for term in terms.of(self.clause.vars[open]) {
            if self.found.len() >= self.most {
                return;
            }
            let before = binding.bound.len();
            binding.bind(open, *term);
            self.bind_rest(binding);
            binding.keep(before);
        }
    }

    fn is_false(&self, binding: &Binding) -> bool {
        let met =
            |atom: &&Atom| atom.terms().iter().all(|t| self.terms.known(t, binding).is_some());
        let open = self.supposed.is_empty() || !self.supposed.iter().all(met);
        open && self.positive.iter().all(|atom| !self.is_true(atom, binding))
    }

    fn is_true(&self, atom: &Atom, binding: &Binding) -> bool {
        let known = |term: &Term| self.terms.known(term, binding);
        match atom {
            Atom::Holds(relation, args) => {
                let args: Option<Vec<TermId>> = args.iter().map(known).collect();
                args.is_some_and(|a| self.candidate.all.contains(&Ground::Holds(relation, a)))
            }
            Atom::Equal(one, two) => match (known(one), known(two)) {
                (Some(one), Some(two)) => {
                    one == two || self.candidate.all.contains(&equal(one, two))
                }
                _ => self.clause.of == EQUALITY,
            },
        }
    }
}

/// The name that the equality axioms have where other clauses have the name of a hypothesis.
const EQUALITY: &str = "equality";

/// The equation between two terms, with the lower number first.
fn equal(one: TermId, two: TermId) -> Ground {
    Ground::Equal(one.min(two), one.max(two))
}

/// The kind of instances that a search looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    /// The search looks for instances that are false in the candidate model.
    False,
    /// The search looks for instances that would be false if all their negated atoms with unknown terms were true. An
    /// instance with unknown terms may turn out to be false, so its terms must be added to the search.
    Open,
}

/// Finds up to `most` instances of the wanted kind, each given as the values of the clause's variables.
fn instances(
    (problem, terms): (&Problem, &Terms),
    candidate: &Candidate,
    clause: &Clause,
    wanted: Wanted,
    most: usize,
) -> Vec<Vec<TermId>> {
    let of = |sign: bool| {
        let literals = clause.literals.iter().filter(move |literal| literal.positive == sign);
        literals.map(|Literal { atom, .. }| atom)
    };
    let depends = |atom: &&Atom| wanted == Wanted::Open && atom.terms().iter().any(|t| t.depends());
    let (supposed, negative): (Vec<_>, Vec<_>) = of(false).partition(depends);
    if wanted == Wanted::Open && supposed.is_empty() {
        return Vec::new();
    }
    let (positive, found) = (of(true).collect(), Vec::new());
    let mut matcher =
        Matcher { problem, terms, candidate, clause, negative, supposed, positive, most, found };
    matcher.extend(0, &mut Binding::new(clause.vars.len()));
    matcher.found
}

/// A literal in the DIMACS format: the number of a variable, counted from 1. The literal is a negative number if the
/// variable is negated.
pub type Number = i32;

#[derive(Default)]
struct Learned(Vec<Vec<Number>>);

impl Callbacks for Learned {
    fn on_new_clause(&mut self, clause: &[Lit], _: ClauseKind) {
        self.0.push(clause.iter().map(|literal| number(*literal)).collect());
    }
}

/// An incremental SAT solver, together with the clauses that it has to satisfy. The solver is batsat, which is based on
/// MiniSat (Eén and Sörensson 2003). Nobody has to trust the solver, because the clauses that it learns are checked.
pub struct Sat {
    solver: Solver<Learned>,
}

fn number(literal: Lit) -> Number {
    let var = literal.var().idx() as Number + 1;
    if literal.sign() { var } else { -var }
}

impl Sat {
    pub fn new() -> Self {
        Sat { solver: Solver::new(SolverOpts::default(), Learned::default()) }
    }

    fn literal(&mut self, number: Number) -> Lit {
        let var = self.solver.var_of_int(number.unsigned_abs() - 1);
        Lit::new(var, number > 0)
    }

    pub fn add(&mut self, clause: &[Number]) {
        let mut clause: Vec<Lit> = clause.iter().map(|number| self.literal(*number)).collect();
        self.solver.add_clause_reuse(&mut clause);
    }

    /// True if all clauses can be true together with these assumed literals.
    pub fn solve(&mut self, assumed: &[Number]) -> bool {
        let assumed: Vec<Lit> = assumed.iter().map(|number| self.literal(*number)).collect();
        self.solver.solve_limited(&assumed) == lbool::TRUE
    }

    /// True if this variable is true in the model that the last successful call of `solve` found.
    pub fn is_true(&self, number: Number) -> bool {
        let place = number.unsigned_abs() as usize - 1;
        self.solver.get_model().get(place) == Some(&lbool::TRUE)
    }

    /// After an unsuccessful call of `solve`, returns the assumptions that cannot be true together.
    pub fn core(&self) -> Vec<Number> {
        self.solver.unsat_core().iter().map(|literal| -number(*literal)).collect()
    }

    /// The learned clauses, in the order in which the solver learned them. Each learned clause follows from the added
    /// clauses and from the learned clauses before it.
    pub fn learned(&self) -> &[Vec<Number>] {
        &self.solver.cb().0
    }
}
