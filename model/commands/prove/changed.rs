//! `synod prove --sensitivity`, `--fault` and `--without`: show which proof obligations fail after a change to the
//! specification.

use serde::Serialize;
use synod_base::text::{counted, unknown};
use synod_checker::story::Story;
use synod_proofs::chain::EPOCH;
use synod_proofs::countermodel::{Countermodel, Explanation};
use synod_proofs::sensitivity::{Row, Without, changes};
use synod_proofs::spec::faults::faults;
use synod_proofs::spec::vocabulary::{BALLOT, INSTANCE, NODE, VALUE};
use synod_proofs::spec::{Specification, paxos, specifications};
use synod_systems::mutants::mutant;

use super::{ProveError, kind_and_name};
use crate::cli::bytes::for_shell;
use crate::cli::output::{Bars, Verdict, json, say, table, warn};
use crate::model::commands::in_parallel;

#[derive(Serialize)]
struct Json {
    actions: Vec<Happens>,
    /// The size of a model of all hypotheses about runs; `None` if no small one was found.
    model: Option<String>,
    changes: Vec<Changed>,
    holds: bool,
}

/// An action of the specification, with the size of a state in which the action is possible.
#[derive(Serialize)]
struct Happens {
    action: &'static str,
    /// The size of the smallest state in which the action is possible; `None` if no small state was found.
    example: Option<String>,
}

#[derive(Serialize)]
struct Changed {
    kind: &'static str,
    name: String,
    fails: usize,
    first: Option<String>,
    counterexample: Option<String>,
}

impl Changed {
    fn new(row: &Row) -> Self {
        let (kind, name) = kind_and_name(row.without);
        Changed {
            kind,
            name,
            fails: row.fails.len(),
            first: row.fails.first().map(ToString::to_string),
            counterexample: row.countermodel.as_ref().map(|(_, countermodel)| size(countermodel)),
        }
    }

    fn is_noticed(&self) -> bool {
        self.fails > 0 && self.counterexample.is_some()
    }
}

fn size(countermodel: &Countermodel) -> String {
    let has = |sort| countermodel.structure.sizes().contains_key(&sort);
    let [one, two] = if has(BALLOT) {
        [(NODE, "acceptor"), (BALLOT, "ballot")]
    } else if has(NODE) {
        [(NODE, "acceptor"), (INSTANCE, "instance")]
    } else {
        [(EPOCH, "epoch"), (INSTANCE, "instance")]
    };
    let each = [one, two, (VALUE, "value")]
        .map(|(sort, name)| counted(countermodel.structure.elements(sort).len(), name));
    each.join(", ")
}

pub(super) fn rows(progress: bool) -> Result<Vec<Row>, ProveError> {
    let changes = changes();
    let size = u64::try_from(changes.len()).ok();
    let bar = Bars::new(progress).add("left out one by one", size);
    let rows = in_parallel(&changes, |without| {
        let row = without.row();
        bar.inc(1);
        row
    });
    bar.finish_and_clear();
    Ok(rows.into_iter().collect::<Result<_, _>>()?)
}

/// Makes one change to the specification after another, and checks that at least one proof obligation fails after each
/// change. The command also checks that each action is possible, and that the hypotheses about runs have a model.
pub(super) fn sensitivity(as_json: bool) -> Result<Verdict, ProveError> {
    let changes: Vec<Changed> = rows(!as_json)?.iter().map(Changed::new).collect();
    let actions = in_parallel(&super::actions(&specifications()), |(specification, action)| {
        let example = specification.idle(action).countermodel(specification.small);
        Happens { action: action.name, example: example.as_ref().map(size) }
    });
    let happen = actions.iter().all(|action| action.example.is_some());
    let model_of = |it: &Specification| it.no_run()?.countermodel(it.small);
    let model = specifications().iter().find_map(model_of).as_ref().map(size);
    let holds = happen && model.is_some() && changes.iter().all(Changed::is_noticed);
    let all = Json { actions, model, changes, holds };
    if as_json {
        json(&all)
    } else {
        show(&all)
    }
    Ok(holds.into())
}

fn show(all: &Json) {
    let mut rows = table(["action", "can happen, and changes something, among"], &[]);
    for action in &all.actions {
        rows.add_row([action.action, action.example.as_deref().unwrap_or("NOTHING")]);
    }
    say(format_args!("{rows}\n"));
    let headings = ["changed", "name", "fails", "first", "counterexample"];
    let mut rows = table(headings, &[2]);
    for changed in &all.changes {
        let (fault, none) = (changed.kind == "fault", "NONE IS SMALL".to_owned());
        let first = changed
            .first
            .clone()
            .unwrap_or_else(|| if fault { "NOT FOUND" } else { "NOT NEEDED" }.to_owned());
        rows.add_row([
            changed.kind.to_owned(),
            changed.name.clone(),
            changed.fails.to_string(),
            first,
            changed.counterexample.clone().unwrap_or(none),
        ]);
    }
    say(rows);
    let noticed = all.changes.iter().filter(|changed| changed.is_noticed());
    let faults = |changed: &&Changed| changed.kind == "fault";
    let (found, needed): (Vec<_>, Vec<_>) = noticed.partition(faults);
    let faults = all.changes.iter().filter(faults).count();
    let parts = all.changes.len() - faults;
    let (needed, found) = (needed.len(), found.len());
    say(format_args!(
        "\n{needed} of {parts} axioms, conjuncts, guards and hypotheses are needed; {found} of \
         {faults} faults are found."
    ));
    match &all.model {
        Some(size) => say(format_args!("The hypotheses hold together among {size}.")),
        None => say("THE HYPOTHESES HAVE NO SMALL MODEL."),
    }
}

pub(super) fn find_fault(name: &str) -> Result<Without, ProveError> {
    let fault = faults().find(|fault| fault.name == name);
    let known = || faults().map(|fault| fault.name);
    fault.map(|fault| Without::Fault(fault.name)).ok_or_else(|| match mutant(name) {
        Some(_) => ProveError::Mutant(name.to_owned()),
        None => ProveError::NoFault(unknown("fault", name, known())),
    })
}

/// Finds the axioms, conjuncts, guards and hypotheses with this name. The name of a guard may be preceded by the name of its
/// action.
pub(super) fn find_parts(name: &str) -> Result<Vec<Without>, ProveError> {
    let parts = changes().into_iter().filter(|part| !matches!(part, Without::Fault(_)));
    let (found, others): (Vec<_>, Vec<_>) = parts.partition(|part| match part {
        Without::Guard(_, own) if *own == name => true,
        part => kind_and_name(*part).1 == name,
    });
    if found.is_empty() {
        let known: Vec<String> = others.iter().map(|part| kind_and_name(*part).1).collect();
        let known = known.iter().map(String::as_str);
        return Err(ProveError::NoPart(unknown(
            "axiom, conjunct, guard or hypothesis",
            name,
            known,
        )));
    }
    Ok(found)
}

fn words(without: Without) -> &'static str {
    let whole = without.whole();
    let words = match without {
        Without::Axiom(name) | Without::Conjunct(name) | Without::Hypothesis(name) => {
            let mut parts = whole.given().chain(whole.limit.formulas());
            parts.find(|part| part.name == name).map(|part| part.words)
        }
        Without::Guard(action, name) => whole.action(action).and_then(|action| {
            action.guards.iter().find(|it| it.named.name == name).map(|it| it.named.words)
        }),
        Without::Fault(_) => without.fault().map(|fault| fault.words),
    };
    words.unwrap_or_default()
}

fn is_drawn(without: &Without) -> bool {
    without.whole().title == paxos().title
}

pub(in crate::model::commands) fn countermodels(name: &str) -> Result<Vec<Story>, ProveError> {
    let changes = find_fault(name).map(|fault| vec![fault]).or_else(|_| find_parts(name))?;
    if !changes.iter().all(is_drawn) {
        let option = if find_fault(name).is_ok() { "fault" } else { "without" };
        return Err(ProveError::NoPart(format!(
            "the explorer draws only the proof of agreement: see synod prove --{option} {}",
            for_shell(name)
        )));
    }
    let mut stories = Vec::new();
    for without in changes {
        let specification = without.specification();
        let shown = in_parallel(&specification.unprovable()?, |obligation| {
            let countermodel = obligation.countermodel(specification.small)?;
            Some(synod_systems::explorer::countermodel::story(
                &specification,
                obligation,
                &countermodel,
            ))
        });
        let (kind, name) = kind_and_name(without);
        let fault = if kind == "fault" { name } else { format!("without the {kind} '{name}'") };
        let fault_is = words(without);
        stories.extend(shown.into_iter().flatten().map(|story| Story {
            fault: fault.clone(),
            fault_is: fault_is.to_owned(),
            ..story
        }));
    }
    Ok(stories)
}

#[derive(Serialize)]
struct JsonStories {
    changes: Vec<JsonChange>,
}

#[derive(Serialize)]
struct JsonChange {
    kind: &'static str,
    name: String,
    words: &'static str,
    fails: Vec<JsonExplanation>,
}

#[derive(Serialize)]
struct JsonExplanation {
    obligation: String,
    explanation: Option<String>,
}

pub(super) fn stories(changes: &[Without], as_json: bool) -> Result<Verdict, ProveError> {
    let mut all = Vec::new();
    for without in changes {
        let specification = without.specification();
        let fails = specification.unprovable()?;
        let fails = in_parallel(&fails, |obligation| {
            let countermodel = obligation.countermodel(specification.small);
            let explanation =
                countermodel.as_ref().map(|c| Explanation::new(&specification, obligation, c));
            let explanation = explanation.map(|explanation| explanation.to_string());
            JsonExplanation { obligation: obligation.to_string(), explanation }
        });
        let (kind, name) = kind_and_name(*without);
        all.push(JsonChange { kind, name, words: words(*without), fails });
    }
    let holds = all.iter().all(|change| change.fails.is_empty());
    if as_json {
        json(&JsonStories { changes: all });
        return Ok(holds.into());
    }
    for (place, change) in all.iter().enumerate() {
        if place > 0 {
            say("");
        }
        show_stories(change);
        if !change.fails.is_empty() && changes.iter().all(is_drawn) {
            warn(format_args!("\nSee it: synod explore --prove {}", for_shell(&change.name)));
        }
    }
    Ok(holds.into())
}

fn show_stories(change: &JsonChange) {
    let JsonChange { kind, name, words, fails } = change;
    let how = if *kind == "fault" { "with" } else { "without" };
    say(format_args!("{how} the {kind} '{name}': {words}"));
    say(match fails.len() {
        0 => "everything can be proved all the same".to_owned(),
        1 => "1 obligation cannot be proved".to_owned(),
        many => format!("{many} obligations cannot be proved"),
    });
    for JsonExplanation { obligation, explanation, .. } in fails {
        let none = "  no small structure shows that it is wrong";
        say(format_args!("\n{obligation}\n{}", explanation.as_deref().unwrap_or(none)));
    }
}
