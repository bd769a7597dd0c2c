//! `synod prove`: proves the specification for any number of acceptors, and checks that the proof is not vacuous.

mod changed;
mod solvers;

use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(super) use changed::countermodels;
use clap::Parser;
use serde::Serialize;
use synod_proofs::countermodel::Explanation;
use synod_proofs::ground::{Outcome, Problem, ProofError, prove};
use synod_proofs::limit::{Basis, Limit};
use synod_proofs::obligation::Obligation;
use synod_proofs::sensitivity::Without;
use synod_proofs::spec::{Action, Effect, Named, Specification, specifications};
use thiserror::Error;

use crate::cli::output::{Verdict, fail, json, say, table};
use crate::cli::table::paragraph;

/// Prove agreement, linearizable reads and progress, for any number of acceptors, quorums, ballots, instances and values.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod prove                             every obligation, with nothing installed
  synod prove --each                      one row for each
  synod prove --spec                      what is proved, as mathematics
  synod prove --examples                  each action, in a small state in which it can happen
  synod prove --sensitivity               nothing can be left out, and faults are found
  synod prove --fault stale-accept        how it fails with a fault
  synod prove --without 'quorums meet'    how it fails without a part of the specification
  synod prove --smt2 obligations          files for solvers, in a folder
  synod prove --solver z3 --solver cvc5   what solvers that are installed say of them

Solvers: z3 and cvc5, by name or by path (Debian and Ubuntu: apt-get install z3 cvc5). They are told
apart by how the file's name begins. Any other program works too if it reads SMT-LIB 2 from its standard
input and answers sat or unsat.")]
pub(crate) struct Args {
    /// Print a row for each proof obligation.
    #[arg(long, conflicts_with_all = ["spec", "examples", "sensitivity", "fault", "without", "smt2", "solver"])]
    each: bool,
    /// Print the specification.
    #[arg(long, group = "what", conflicts_with = "json")]
    spec: bool,
    /// For each action, show a smallest example: a state that satisfies the invariant, and that the action changes.
    #[arg(long, group = "what", conflicts_with = "json")]
    examples: bool,
    /// Make one change to the specification after another, and show which proof obligations fail. Each change removes
    /// an axiom, conjunct, guard or hypothesis, or adds a fault.
    #[arg(long, group = "what")]
    sensitivity: bool,
    /// Show how the proof fails with this fault.
    #[arg(long, group = "what", value_name = "NAME")]
    fault: Option<String>,
    /// Show how the proof fails without this axiom, conjunct, guard or hypothesis.
    #[arg(long, group = "what", value_name = "NAME")]
    without: Option<String>,
    /// Write all queries to this folder, as files in the SMT-LIB 2 format.
    #[arg(long, group = "what", value_name = "DIR", conflicts_with = "json")]
    smt2: Option<PathBuf>,
    /// Run this SMT solver on all queries. The option can be given several times.
    #[arg(long, group = "what", value_name = "PROGRAM")]
    solver: Vec<String>,
    /// The time limit of a solver for each query, in seconds.
    #[arg(long, default_value_t = 20, value_name = "SECONDS", requires = "solver",
        value_parser = clap::value_parser!(u16).range(1..=3600))]
    timeout: u16,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Verdict {
    let ended = match args {
        Args { spec: true, .. } => {
            let [paxos, others @ ..] = specifications();
            print_specification(&paxos);
            for specification in &others {
                say(format_args!("\n{}\n", specification.title.to_uppercase()));
                print_specification(specification);
            }
            Ok(Verdict::Holds)
        }
        Args { examples: true, .. } => Ok(print_examples()),
        Args { sensitivity: true, json, .. } => changed::sensitivity(*json),
        Args { fault: Some(name), json, .. } => {
            changed::find_fault(name).and_then(|fault| changed::stories(&[fault], *json))
        }
        Args { without: Some(name), json, .. } => {
            changed::find_parts(name).and_then(|parts| changed::stories(&parts, *json))
        }
        Args { smt2: Some(folder), .. } => solvers::export(folder),
        Args { solver, timeout, json, .. } if !solver.is_empty() => {
            solvers::run(solver, u64::from(*timeout), *json)
        }
        Args { each, json, .. } => prove_all(*each, *json),
    };
    ended.unwrap_or_else(|error: ProveError| {
        let verdict = error.verdict();
        fail(error, verdict)
    })
}

/// The kind of a change, and the name of the part that the change affects.
fn kind_and_name(without: Without) -> (&'static str, String) {
    match without {
        Without::Axiom(name) => ("axiom", name.to_owned()),
        Without::Conjunct(name) => ("conjunct", name.to_owned()),
        Without::Hypothesis(name) => ("hypothesis", name.to_owned()),
        Without::Guard(action, name) => ("guard", format!("{action}: {name}")),
        Without::Fault(name) => ("fault", name.to_owned()),
    }
}

#[derive(Debug, Error)]
pub(super) enum ProveError {
    #[error("{0}")]
    NoFault(String),
    #[error(
        "'{0}' is no fault of the specification, but a mutant of the code: synod check --mutant {0}"
    )]
    Mutant(String),
    #[error("{0}")]
    NoPart(String),
    #[error("cannot make the folder {}: {source}; name one below a folder that you may write to",
        folder.display())]
    Folder { folder: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}; make room, or name a folder that you may write to",
        file.display())]
    File { file: PathBuf, source: io::Error },
    #[error(
        "cannot start the solver '{program}': {source}; install it (Debian and Ubuntu: \
        apt-get install z3 cvc5; z3 also by pip install z3-solver), or give the path of its program"
    )]
    NoSolver { program: String, source: io::Error },
    #[error("cannot talk to the solver '{program}': {source}; run synod prove again")]
    Talk { program: String, source: io::Error },
    #[error("the search has found a proof that is none, which is a fault of synod: {0}")]
    Proof(#[from] ProofError),
}

impl ProveError {
    pub(super) fn verdict(&self) -> Verdict {
        match self {
            ProveError::Proof(_) => Verdict::Fails,
            ProveError::Talk { .. } => Verdict::NotDone,
            ProveError::File { .. } => Verdict::NotWritten,
            ProveError::NoFault(_)
            | ProveError::Mutant(_)
            | ProveError::NoPart(_)
            | ProveError::Folder { .. }
            | ProveError::NoSolver { .. } => Verdict::BadUse,
        }
    }
}

#[derive(Serialize)]
struct Json<'a> {
    obligations: &'a [Shown],
    instances: usize,
    seconds: f64,
    holds: bool,
}

#[derive(Serialize)]
struct Shown {
    /// The title of the specification.
    proof: &'static str,
    moment: String,
    holds: &'static str,
    /// The number of clause instances in the contradiction; `None` if the obligation was not proved.
    instances: Option<usize>,
    learned: Option<usize>,
    /// The first release used this name for the field `learned`.
    lessons: Option<usize>,
    milliseconds: f64,
}

impl Shown {
    fn new(title: &'static str, obligation: &Obligation) -> Result<Self, ProveError> {
        let start = Instant::now();
        let proof = match prove(&Problem::new(obligation))? {
            Outcome::Proved(proof) => Some(proof),
            Outcome::HasModel | Outcome::GivenUp => None,
        };
        let learned = proof.as_ref().map(|proof| proof.learned.len());
        Ok(Shown {
            proof: title,
            moment: obligation.moment.to_string(),
            holds: obligation.holds,
            instances: proof.as_ref().map(|proof| proof.instances.len()),
            learned,
            lessons: learned,
            milliseconds: start.elapsed().as_secs_f64() * 1000.0,
        })
    }
}

fn prove_all(each: bool, as_json: bool) -> Result<Verdict, ProveError> {
    let start = Instant::now();
    let mut shown = Vec::new();
    for specification in specifications() {
        for obligation in specification.obligations() {
            shown.push(Shown::new(specification.title, &obligation)?);
        }
    }
    let elapsed = start.elapsed();
    let holds = shown.iter().all(|shown| shown.instances.is_some());
    if as_json {
        let instances = shown.iter().filter_map(|shown| shown.instances).sum();
        json(&Json { obligations: &shown, instances, seconds: elapsed.as_secs_f64(), holds });
        return Ok(holds.into());
    }
    if each {
        show_each(&shown)
    } else {
        show_proofs(&shown)
    }
    conclude(&shown, elapsed);
    Ok(holds.into())
}

fn show_each(shown: &[Shown]) {
    let headings = ["when", "what holds", "instances", "learned", "ms", "verdict"];
    let mut rows = table(headings, &[2, 3, 4]);
    for one in shown {
        let number = |number: Option<usize>| number.map_or("-".to_owned(), |n| n.to_string());
        rows.add_row([
            one.moment.clone(),
            one.holds.to_owned(),
            number(one.instances),
            number(one.learned),
            format!("{:.2}", one.milliseconds),
            if one.instances.is_some() { "proved" } else { "NOT PROVED" }.to_owned(),
        ]);
    }
    say(&rows);
}

fn show_proofs(shown: &[Shown]) {
    let headings = ["proof", "obligations", "instances", "most", "learned", "ms", "verdict"];
    let mut rows = table(headings, &[1, 2, 3, 4, 5]);
    for of_proof in shown.chunk_by(|one, two| one.proof == two.proof) {
        let Some(first) = of_proof.first() else { continue };
        let instances = of_proof.iter().filter_map(|one| one.instances);
        let missing = of_proof.iter().filter(|one| one.instances.is_none()).count();
        rows.add_row([
            first.proof.to_owned(),
            of_proof.len().to_string(),
            instances.clone().sum::<usize>().to_string(),
            instances.max().unwrap_or(0).to_string(),
            of_proof.iter().filter_map(|one| one.learned).sum::<usize>().to_string(),
            format!("{:.1}", of_proof.iter().map(|one| one.milliseconds).sum::<f64>()),
            if missing == 0 { "proved".to_owned() } else { format!("{missing} NOT PROVED") },
        ]);
    }
    say(&rows);
}

fn conclude(shown: &[Shown], elapsed: Duration) {
    let proved: Vec<usize> = shown.iter().filter_map(|shown| shown.instances).collect();
    let instances: usize = proved.iter().sum();
    if proved.len() < shown.len() {
        let missing = shown.iter().filter(|shown| shown.instances.is_none());
        missing.for_each(|one| say(format_args!("\nnot proved: {}: {}", one.moment, one.holds)));
        return say(format_args!("\n{} of {} obligations proved.", proved.len(), shown.len()));
    }
    let (all, seconds) = (shown.len(), elapsed.as_secs_f64());
    say(format_args!("\n{all} obligations proved, {instances} instances, in {seconds:.2} s. So:"));
    say(paragraph(
        "for any number of acceptors, quorums, ballots, instances and values, whatever is lost, repeated, \
         delayed or reordered:",
    ));
    let all = specifications();
    show_results(all.iter().flat_map(|it| &it.safety));
    say(paragraph(
        "If one ballot stays the highest, its leader stays candidate or primary, a quorum stays up, and \
         what is sent again and again arrives:",
    ));
    let lemmas = all.iter().flat_map(|it| &it.limit.lemmas);
    show_results(lemmas.filter(|lemma| lemma.is_theorem).map(|lemma| &lemma.named));
    say(paragraph(
        "All this is proved of the specification, which synod prove --spec prints. Within bounds, synod \
         check --refinement shows that the code takes only the steps of agreement and of reads, crashes included, \
         and synod check --progress that it does what the proof of progress assumes.",
    ));
}

fn show_results<'a>(results: impl Iterator<Item = &'a Named>) {
    let mut rows = table(["", ""], &[]);
    for result in results {
        rows.add_row([format!("  {}", result.name), result.words.to_owned()]);
    }
    say(rows);
}

/// The maximum length of a line, in characters.
const WIDTH: usize = 80;

fn print_specification(specification: &Specification) {
    if let Some(base) = &specification.base {
        say(format_args!("All axioms, actions and conjuncts of {} count here too.", base.title));
    }
    say("A state is what was said so far, as relations. At first none of them holds of anything.");
    specification.state.iter().for_each(|relation| say(format_args!("    {relation}")));
    say("\nThese never change.");
    specification.fixed.iter().for_each(|relation| say(format_args!("    {relation}")));
    section("WHAT IS ASSUMED", &specification.axioms, part);
    section("WHAT IS ALSO TRUE, though no proof uses it", &specification.also, part);
    section("WHAT MAY HAPPEN, at any time, in any order", &specification.actions, action);
    section("WHAT ALWAYS HOLDS", &specification.invariant, part);
    section("WHAT FOLLOWS", &specification.safety, part);
    let Limit { relations, hypotheses, lemmas, .. } = &specification.limit;
    section("THESE DESCRIBE A WHOLE RUN", relations, |relation| line(relation, 4));
    for (basis, heading) in [
        (Basis::Assumed, "WHAT IS ASSUMED OF THE RUN"),
        (Basis::Counting, "WHAT IS FINITE"),
        (Basis::Code, "WHAT TIMERS AND HANDLERS DO"),
    ] {
        section(heading, hypotheses.iter().filter(|it| it.basis == basis), |it| part(&it.named));
    }
    section("WHAT HOLDS IN THE END", lemmas, |lemma| {
        part(&lemma.named);
        wrapped(&format!("by: {}", lemma.uses.join("; ")), 4);
    });
}

/// Prints nothing if there are no items.
fn section<T>(heading: &str, items: impl IntoIterator<Item = T>, print: impl Fn(T)) {
    for (place, item) in items.into_iter().enumerate() {
        if place == 0 {
            say(format_args!("\n{heading}"));
        }
        print(item);
    }
}

fn actions(all: &[Specification]) -> Vec<(&Specification, &Action)> {
    all.iter().flat_map(|it| it.actions.iter().map(move |action| (it, action))).collect()
}

fn print_examples() -> Verdict {
    let mut all = true;
    for (specification, action) in actions(&specifications()) {
        say(format_args!("{} can happen:", action.name));
        let idle = specification.example(action);
        match idle.countermodel(specification.small) {
            Some(countermodel) => {
                say(Explanation::new(specification, &idle, &countermodel));
            }
            None => {
                all = false;
                say("  NOT IN ANY SMALL STATE\n");
            }
        }
    }
    all.into()
}

fn part(part: &Named) {
    say(format_args!("\n  {}", part.name));
    meaning(part, 4);
}

fn meaning(Named { words, formula, .. }: &Named, indent: usize) {
    wrapped(words, indent);
    line(formula, indent);
}

fn line(text: impl Display, indent: usize) {
    say(format_args!("{:indent$}{text}", ""));
}

fn wrapped(words: &str, indent: usize) {
    let mut now = String::new();
    for word in words.split_whitespace() {
        if !now.is_empty() && indent + now.len() + 1 + word.len() > WIDTH {
            line(&now, indent);
            now.clear();
        }
        if !now.is_empty() {
            now.push(' ');
        }
        now += word;
    }
    line(now, indent);
}

fn action(action: &Action) {
    let parameters = action.parameters.iter().map(|var| format!("{var}: {}", var.sort));
    let parameters = parameters.collect::<Vec<_>>().join(", ");
    say(format_args!("\n  {}({parameters})", action.name));
    wrapped(action.words, 4);
    for claim in &action.claims {
        line(format_args!("with any {claim}"), 4);
    }
    for guard in &action.guards {
        line(format_args!("if {}", guard.named.name), 4);
        meaning(&guard.named, 7);
        for (file, code) in guard.upheld {
            line(format_args!("{file}: {code}"), 7);
        }
    }
    for change in &action.changes {
        let vars: Vec<String> = change.vars.iter().map(ToString::to_string).collect();
        let (name, vars, of) = (change.relation.name, vars.join(", "), &change.of);
        let not = match change.effect {
            Effect::Adds => "",
            Effect::Drops => "no more ",
        };
        line(format_args!("then {not}{name}({vars}) where {of}"), 4);
    }
}
