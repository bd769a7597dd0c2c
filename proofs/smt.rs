//! Writes proof obligations in the SMT-LIB 2 format, for solvers that know nothing about this project.
//!
//! A query asserts the hypotheses of a proof obligation and the negation of its goal. A solver answers `unsat` if the
//! obligation is proved, and `sat` if it has a countermodel. The query contains the expected answer only in a comment,
//! which solvers ignore.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::logic::{Element, Formula, Relation, Sort, Var, equal, forall};
use super::obligation::Obligation;
use super::sensitivity::Row;
use super::spec::Specification;

/// The answer of an SMT solver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// The answer `unsat`: no structure satisfies the assertions.
    Unsat,
    /// The answer `sat`: some structure satisfies the assertions.
    Sat,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The name of the query's file, which has only lower-case letters, digits and dashes.
    pub name: String,
    /// A description of the query, in one line.
    pub about: String,
    pub expected: Answer,
    /// The query itself, in the SMT-LIB 2 format.
    pub text: String,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Answer::Unsat => "unsat",
            Answer::Sat => "sat",
        })
    }
}

/// Creates the query whose answer is `unsat` if the proof obligation holds.
pub fn smt2(obligation: &Obligation) -> String {
    text(obligation, &obligation.to_string(), Answer::Unsat)
}

/// Creates the query for a realistic countermodel. The query includes the axioms in `also`. The answer to the query is
/// `sat` if the proof obligation has a countermodel.
pub fn smt2_countermodel(obligation: &Obligation) -> String {
    text(obligation, &obligation.to_string(), Answer::Sat)
}

impl Query {
    fn new(about: String, expected: Answer, obligation: &Obligation) -> Self {
        let text = text(obligation, &about, expected);
        Query { name: slug(&about), about, expected, text }
    }

    /// Creates the query for the first proof obligation that fails after this change to the specification. Returns
    /// `None` if all obligations still hold.
    pub fn of_row(row: &Row) -> Option<Self> {
        let mut first = row.fails.first()?.clone();
        // Without a bound, z3 overlooks some small models. A model within the bound is also one without it.
        let sizes = row.countermodel.iter().flat_map(|(_, found)| found.structure.sizes());
        first.also.extend(sizes.map(|(sort, size)| has_at_most(*sort, *size)));
        let query = Query::new(format!("{}, {first}", row.without), Answer::Sat, &first);
        Some(Query { name: slug(&row.without.to_string()), ..query })
    }
}

fn has_at_most(sort: Sort, size: Element) -> Formula {
    let any = Var::new("any", sort);
    let elements = (1..=size).map(|index| Var { name: "element", sort, index: index.into() });
    forall([any], Formula::Or(elements.map(|element| equal(any, element)).collect()))
}

impl Specification {
    /// Creates one query for each proof obligation, and one query for each action, which shows that the action is
    /// possible. One more shows that the hypotheses about runs have a model.
    pub fn queries(&self) -> Vec<Query> {
        let obligations = self.obligations();
        let shown = obligations.iter().map(|o| Query::new(o.to_string(), Answer::Unsat, o));
        let possible = self.actions.iter().map(|action| {
            let about = format!("{} can happen", action.name);
            Query::new(about, Answer::Sat, &self.idle(action))
        });
        let run = self
            .no_run()
            .map(|it| Query::new("the hypotheses have a model".into(), Answer::Sat, &it));
        shown.chain(possible).chain(run).collect()
    }
}

/// Creates a file name from the letters and digits of a text.
fn slug(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// Creates a comment line. Each character that is not printable ASCII is replaced with `?`, so the comment stays on one
/// line.
fn comment(text: &str) -> String {
    let line = text.chars().map(|c| if c == ' ' || c.is_ascii_graphic() { c } else { '?' });
    format!("; {}\n", line.collect::<String>())
}

fn text(obligation: &Obligation, about: &str, expected: Answer) -> String {
    let also = match expected {
        Answer::Unsat => &[][..],
        Answer::Sat => &obligation.also,
    };
    let negated = !obligation.goal.clone();
    let formulas = obligation.hypotheses.iter().map(|(_, formula)| formula);
    let all: Vec<&Formula> = formulas.chain(also).chain([&negated]).collect();
    let symbols = Symbols::new(&all);
    let mut text = comment(about) + &comment(&format!("expected: {expected}"));
    text += &format!("(set-logic UF)\n\n{}", symbols.declarations());
    let mut assert = |of: String, formula: &Formula| {
        let term = list([word("assert"), symbols.term(formula)]);
        text += &format!("\n{}{term}\n", comment(&of));
    };
    for (name, formula) in &obligation.hypotheses {
        assert(format!("known: {name}"), formula);
    }
    also.iter()
        .for_each(|formula| assert("asked of the model, though no proof uses it".into(), formula));
    assert(format!("the goal is false: {}", obligation.holds), &negated);
    text + "\n(check-sat)\n"
}

/// The SMT-LIB names of all sorts, relations and variables. All these names are distinct.
#[derive(Default)]
struct Symbols<'f> {
    sorts: BTreeMap<Sort, String>,
    relations: BTreeMap<&'f Relation, String>,
    vars: BTreeMap<Var, String>,
    constants: BTreeSet<Var>,
    taken: BTreeSet<String>,
}

/// The reserved words of SMT-LIB and of the solvers.
const RESERVED: [&str; 62] = [
    "",
    "BINARY",
    "DECIMAL",
    "HEXADECIMAL",
    "NUMERAL",
    "STRING",
    "_",
    "as",
    "exists",
    "forall",
    "lambda",
    "let",
    "match",
    "par",
    "and",
    "assert",
    "assert-soft",
    "check-sat",
    "check-sat-assuming",
    "declare-const",
    "declare-datatype",
    "declare-datatypes",
    "declare-fun",
    "declare-sort",
    "define-const",
    "define-fun",
    "define-fun-rec",
    "define-funs-rec",
    "define-sort",
    "distinct",
    "echo",
    "eval",
    "exit",
    "false",
    "get-assertions",
    "get-assignment",
    "get-info",
    "get-model",
    "get-option",
    "get-proof",
    "get-unsat-assumptions",
    "get-unsat-core",
    "get-value",
    "if",
    "iff",
    "implies",
    "include",
    "ite",
    "maximize",
    "minimize",
    "not",
    "or",
    "pop",
    "push",
    "reset",
    "reset-assertions",
    "set-info",
    "set-logic",
    "set-option",
    "true",
    "xor",
    "Bool",
];

impl<'f> Symbols<'f> {
    fn new(formulas: &[&'f Formula]) -> Self {
        let mut symbols = Symbols::default();
        let relations: BTreeSet<_> = formulas.iter().flat_map(|f| f.relations()).collect();
        symbols.constants = formulas.iter().flat_map(|f| f.constants()).collect();
        let mut vars = symbols.constants.clone();
        formulas.iter().for_each(|formula| collect_bound(formula, &mut vars));
        let sorts = vars.iter().map(|var| var.sort);
        let sorts = sorts.chain(relations.iter().flat_map(|relation| relation.sorts).copied());
        for sort in sorts.collect::<BTreeSet<_>>() {
            let name = symbols.give(sort.0.to_owned());
            symbols.sorts.insert(sort, name);
        }
        for relation in relations {
            let name = symbols.give(relation.name.to_owned());
            symbols.relations.insert(relation, name);
        }
        for var in vars {
            let name = symbols.give(var.to_string());
            symbols.vars.insert(var, name);
        }
        symbols
    }

    /// Creates a name that is similar to `like`, but differs from all existing names.
    fn give(&mut self, like: String) -> String {
        let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
        let mut base: String = like.chars().map(plain).collect();
        if !base.starts_with(|c: char| c.is_ascii_alphabetic()) {
            base.insert_str(0, "s_");
        }
        let mut name = base.clone();
        let mut number = 1;
        while RESERVED.contains(&name.as_str()) || !self.taken.insert(name.clone()) {
            number += 1;
            name = format!("{base}_{number}");
        }
        name
    }

    fn sort(&self, sort: Sort) -> Term {
        word(self.sorts.get(&sort).map_or(sort.0, String::as_str))
    }

    fn var(&self, var: Var) -> Term {
        word(self.vars.get(&var).map_or(var.name, String::as_str))
    }

    fn declarations(&self) -> String {
        let sorts = self.sorts.values().map(|name| format!("(declare-sort {name} 0)\n"));
        let relations = self.relations.iter().map(|(relation, name)| {
            let sorts = list(relation.sorts.iter().map(|sort| self.sort(*sort)));
            format!("(declare-fun {name} {sorts} Bool)\n")
        });
        let constants = self
            .constants
            .iter()
            .map(|var| format!("(declare-const {} {})\n", self.var(*var), self.sort(var.sort)));
        sorts.chain(relations).chain(constants).collect()
    }

    fn term(&self, formula: &Formula) -> Term {
        match formula {
            Formula::Holds(relation, args) => {
                let name = word(self.relations.get(relation).map_or(relation.name, String::as_str));
                if args.is_empty() {
                    return name;
                }
                list([name].into_iter().chain(args.iter().map(|var| self.var(*var))))
            }
            Formula::Equal(one, two) => list([word("="), self.var(*one), self.var(*two)]),
            Formula::Not(inner) => list([word("not"), self.term(inner)]),
            Formula::And(all) => self.join("and", "true", all),
            Formula::Or(all) => self.join("or", "false", all),
            Formula::Implies(one, two) => with(word("=>"), self.term(one), self.term(two)),
            Formula::Forall(vars, body) => self.quantified("forall", vars, body),
            Formula::Exists(vars, body) => self.quantified("exists", vars, body),
        }
    }

    fn join(&self, by: &str, none: &str, all: &[Formula]) -> Term {
        match all {
            [] => word(none),
            [only] => self.term(only),
            _ => list([word(by)].into_iter().chain(all.iter().map(|formula| self.term(formula)))),
        }
    }

    fn quantified(&self, by: &str, vars: &[Var], body: &Formula) -> Term {
        if vars.is_empty() {
            return self.term(body);
        }
        let var = |var: &Var| list([self.var(*var), self.sort(var.sort)]);
        with(word(by), list(vars.iter().map(var)), self.term(body))
    }
}

fn collect_bound(formula: &Formula, vars: &mut BTreeSet<Var>) {
    match formula {
        Formula::Holds(..) | Formula::Equal(..) => {}
        Formula::Not(f) => collect_bound(f, vars),
        Formula::And(all) | Formula::Or(all) => all.iter().for_each(|f| collect_bound(f, vars)),
        Formula::Implies(one, two) => {
            collect_bound(one, vars);
            collect_bound(two, vars);
        }
        Formula::Forall(bound, f) | Formula::Exists(bound, f) => {
            vars.extend(bound);
            collect_bound(f, vars);
        }
    }
}

/// The maximum length of a line, in characters.
const WIDTH: usize = 100;

/// An S-expression, which is either a word or a list.
enum Term {
    Word(String),
    /// A list. The first items of a list stay on the first line, and all later items may follow on separate lines.
    List(Vec<Term>, Vec<Term>),
}

fn word(word: &str) -> Term {
    Term::Word(word.to_owned())
}

/// Creates a list whose first item stays on the first line.
fn list(items: impl IntoIterator<Item = Term>) -> Term {
    let mut items = items.into_iter();
    Term::List(items.next().into_iter().collect(), items.collect())
}

/// Creates a list of a word, an item on the same line (a quantifier's variables or a premise), and a body on the lines
/// below.
fn with(word: Term, beside: Term, then: Term) -> Term {
    Term::List(vec![word, beside], vec![then])
}

impl Term {
    /// The length of the expression in characters, if it is written on one line.
    fn len(&self) -> usize {
        match self {
            Term::Word(word) => word.len(),
            Term::List(head, rest) => {
                let items = head.iter().chain(rest);
                let lengths: usize = items.clone().map(Term::len).sum();
                lengths + items.count().saturating_sub(1) + 2
            }
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, indent: usize) -> fmt::Result {
        let Term::List(head, rest) = self else {
            let Term::Word(word) = self else { return Ok(()) };
            return f.write_str(word);
        };
        let fits = indent + self.len() <= WIDTH;
        f.write_str("(")?;
        for (place, item) in head.iter().enumerate() {
            f.write_str(if place > 0 { " " } else { "" })?;
            item.write(f, indent + 4)?;
        }
        for item in rest {
            if fits {
                f.write_str(" ")?;
            } else {
                write!(f, "\n{:1$}", "", indent + 2)?;
            }
            item.write(f, indent + 2)?;
        }
        f.write_str(")")
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}
