//! `synod mutants` and `synod check --mutant`: check that the properties detect every fault, and show how.

use clap::Parser;
use num_bigint::BigUint;
use serde::Serialize;
use synod_systems::backend::{Backend, Held};
use synod_systems::catch::{catch, catch_by_progress, catch_by_specification};
use synod_systems::error::CheckError;
use synod_systems::hunt::Hunt;
use synod_systems::mutants::{Mutant, Strays, mutants};
use synod_systems::trace::{Trace, TraceStep};

use super::check::Choice;
use super::in_parallel;
use crate::cli::output::{Bars, Exit, Verdict, fail_by, grouped, json, say, table, warn};

/// Add one fault after another to the protocol, and check that a property detects it.
#[derive(Debug, Parser)]
#[command(after_help = "Example:
  synod mutants --json
  synod mutants --refinement              which of them stray from what is proved
  synod check --mutant amnesia            one of them, step by step")]
pub(crate) struct Args {
    /// How to explore the states.
    #[arg(long, value_enum, default_value_t = Choice::Auto)]
    backend: Choice,
    /// Check the mutants against the specification that `synod prove` proves. A mutant that endangers agreement or
    /// reads must take a step that the specification does not allow.
    #[arg(long, conflicts_with = "backend")]
    refinement: bool,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Json {
    mutants: Vec<Caught>,
}

#[derive(Serialize)]
struct Caught {
    name: &'static str,
    fault: &'static str,
    system: &'static str,
    property: &'static str,
    steps: Option<usize>,
    states: u128,
    seconds: f64,
    caught: bool,
    /// True if the check must detect this mutant.
    expected: bool,
}

pub(crate) fn run(args: &Args) -> Exit {
    let bars = Bars::new(!args.json);
    let strays = |mutant: &Mutant| matches!(mutant.strays, Strays::Yes | Strays::InReads);
    let held = |mutant: &&Mutant| !args.refinement || strays(mutant) || mutant.strays == Strays::No;
    let mutants: Vec<&'static Mutant> = mutants().filter(held).collect();
    let hunts = in_parallel(&mutants, |mutant| {
        let bar = bars.add(mutant.name, None);
        let progress = |states: &BigUint| bar.set_position(states.try_into().unwrap_or(u64::MAX));
        let hunt = if args.refinement {
            catch_by_specification(mutant, &progress)
        } else {
            catch(mutant, args.backend.for_mutant(mutant), &progress)
        };
        bar.finish_and_clear();
        hunt.map(|hunt| {
            let (property, steps) = (hunt.property.name, hunt.trace.map(|trace| trace.steps.len()));
            let states = u128::try_from(&hunt.states).unwrap_or(u128::MAX);
            let seconds = hunt.elapsed.as_secs_f64();
            let Mutant { name, fault, system, .. } = *mutant;
            Caught {
                name,
                fault,
                system,
                property,
                steps,
                states,
                seconds,
                caught: steps.is_some(),
                expected: !args.refinement || strays(mutant),
            }
        })
    });
    let mutants = hunts.into_iter().collect::<Result<Vec<Caught>, CheckError>>();
    let mutants = mutants.map_err(fail_by(Verdict::NotDone))?;
    let all = mutants.iter().all(|mutant| mutant.caught == mutant.expected);
    if args.json {
        json(&Json { mutants })
    } else {
        show(&mutants)
    }
    Ok(all.into())
}

fn show(mutants: &[Caught]) {
    let headings = ["mutant", "system", "caught by", "steps", "states", "seconds"];
    let mut rows = table(headings, &[3, 4, 5]);
    rows.may_leave_out(&[5, 1]);
    for mutant in mutants {
        let property = match (mutant.caught, mutant.expected) {
            (true, true) => mutant.property,
            (false, false) => "nothing: every step is as specified",
            (true, false) => "A STEP THAT IS NOT AS SPECIFIED",
            (false, true) => "NOT CAUGHT",
        };
        rows.add_row([
            mutant.name.to_owned(),
            mutant.system.to_owned(),
            property.to_owned(),
            mutant.steps.map_or("-".to_owned(), |steps| steps.to_string()),
            grouped(mutant.states),
            format!("{:.1}", mutant.seconds),
        ]);
    }
    let caught = mutants.iter().filter(|mutant| mutant.caught).count();
    say(format_args!("{rows}\n\n{caught} of {} caught.", mutants.len()));
    if let Some(first) = mutants.iter().find(|mutant| mutant.caught) {
        warn(format_args!("See any of them: synod explore --mutant {}", first.name));
    }
    if mutants.iter().any(|mutant| !mutant.expected) {
        say("The others agree on what is chosen; they do wrong with it, or choose nothing.");
        say("Faults of clients are left out: the specification leaves open what clients ask for.");
    }
}

/// Searches for a counterexample for one mutant, and prints it, as `synod check --mutant` does.
pub(super) fn show_counterexample(
    mutant: &'static Mutant,
    (held, backend): (Held, Backend),
    as_json: bool,
) -> Exit {
    let bar = Bars::new(!as_json).add(mutant.name, None);
    let progress = |states: &num_bigint::BigUint| {
        bar.set_position(states.try_into().unwrap_or(u64::MAX));
    };
    let hunt = match held {
        Held::ToProperties => catch(mutant, backend, &progress),
        Held::ToSpecification => catch_by_specification(mutant, &progress),
        Held::ToProgress => catch_by_progress(mutant, &progress),
    };
    bar.finish_and_clear();
    let hunt = hunt.map_err(fail_by(Verdict::NotDone))?;
    if as_json {
        json(&JsonCounterexample::new(mutant, &hunt));
    } else {
        say(format_args!("{}: {}", mutant.name, mutant.fault));
        say(format_args!("{}: {}", mutant.system, hunt.system.bounds));
        say(format_args!("{} states visited\n", grouped(&hunt.states)));
        match (&hunt.trace, held) {
            (Some(trace), Held::ToProgress) => say(trace),
            (None, Held::ToProgress) => say(
                "the actors do what the proof of progress assumes all the same: this fault lies elsewhere",
            ),
            (Some(trace), _) => {
                say(trace);
                let refinement = if held == Held::ToSpecification { " --refinement" } else { "" };
                let name = mutant.name;
                let is_same = held == Held::ToSpecification || backend == Backend::Symbolic;
                let what = if is_same { "it" } else { "a run of the same length" };
                warn(format_args!("\nSee {what}: synod explore --mutant {name}{refinement}"));
            }
            (None, Held::ToProperties) => {
                say(format_args!("'{}' holds all the same", mutant.property));
            }
            (None, Held::ToSpecification) => say(
                "every step is one of the specification all the same: what is chosen is agreed on, \
                 and this fault lies elsewhere",
            ),
        }
    }
    Ok(hunt.trace.is_none().into())
}

#[derive(Serialize)]
struct JsonCounterexample<'a> {
    mutant: &'a str,
    fault: &'a str,
    system: &'a str,
    property: &'a str,
    caught: bool,
    start: &'a [String],
    steps: Vec<JsonStep<'a>>,
    /// The steps that can then repeat for ever.
    cycle: Vec<JsonStep<'a>>,
    finding: Option<&'a str>,
}

#[derive(Serialize)]
struct JsonStep<'a> {
    event: &'a str,
    saved: &'a [String],
    sent: &'a [String],
}

impl<'a> JsonCounterexample<'a> {
    fn new(mutant: &'a Mutant, hunt: &'a Hunt) -> Self {
        let Mutant { name, fault, system, .. } = mutant;
        let (property, trace) = (hunt.property.name, hunt.trace.as_ref());
        let steps = |of: fn(&Trace) -> &[TraceStep]| {
            let all = trace.map_or(&[][..], of).iter();
            all.map(|s| JsonStep { event: &s.event, saved: &s.saved, sent: &s.sent }).collect()
        };
        JsonCounterexample {
            mutant: name,
            fault,
            system,
            property,
            caught: trace.is_some(),
            start: trace.map_or(&[], |trace| &trace.start),
            steps: steps(|trace| &trace.steps),
            cycle: steps(|trace| &trace.cycle),
            finding: trace.map(|trace| trace.finding.as_str()),
        }
    }
}
