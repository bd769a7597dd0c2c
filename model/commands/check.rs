//! `synod check`: visits every reachable state of each system.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use serde::Serialize;
use synod_base::text::{counted, unknown};
use synod_proofs::spec::faults::faults;
use synod_systems::acceptor_symmetry::AcceptorSymmetry;
use synod_systems::backend::{Backend, Held};
use synod_systems::mutants::{Mutant, mutant, mutants};
use synod_systems::report::Verdict as PropertyVerdict;
use synod_systems::scope::{self, Measured};
use synod_systems::system::{Effort, LeftOut, System};
use synod_systems::systems::{LARGEST, measured_system, system, systems};

use super::mutants::show_counterexample;
use super::output_file::NewFile;
use super::worker::{self, Checked, CheckedProperty, check_in_child};
use super::{in_parallel, swarm};
use crate::cli::output::{Bars, Exit, Verdict, fail, fail_by, grouped, json, say, table};

/// Visit every reachable state of each system, and check its properties.
#[derive(Debug, Parser)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  synod check                             every system but the three largest
  synod check dueling gap                 these two
  synod check five-acceptors-crashes      10^15 states, checked only if named
  synod check two-rounds-refused-all      10^16 states, checked only if named
  synod check dueling --backend explicit  state by state
  synod check dueling --properties        property by property
  synod check --all --table               and write what was checked to model/SCOPE.md
  synod check --compare-stock dueling     on stock Stateright and both back ends of the engine
  synod check --mutant stale-accept       the shortest counterexample of a fault
  synod check --refinement                hold every step to the specification that is proved
  synod check --progress member           look for dead ends, and probe the hypotheses of progress
  synod check swarm everything            random walks through what is too large

A check passes if it visited every reachable state, if there are as many as expected, and if every
property holds and had something to judge. \"least judged\" is the least that any property had to judge:
a number of states, or of different sets of facts on decision diagrams."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Subcommand>,
    /// The systems to check. By default, all systems but the three largest are checked.
    systems: Vec<String>,
    /// Check all systems but the three largest.
    #[arg(long, conflicts_with_all = ["mutant", "list"])]
    all: bool,
    /// How to explore the states.
    #[arg(long, value_enum, default_value_t = Choice::Auto)]
    backend: Choice,
    /// Print the names and purposes of all systems.
    #[arg(long, conflicts_with_all = ["mutant", "systems"])]
    list: bool,
    /// Show how the protocol fails with this fault.
    #[arg(long)]
    mutant: Option<String>,
    /// Check the systems against the specification that `synod prove` proves. The specification's invariant must hold
    /// in every state, and each step must be an action of the specification. With --mutant, show the first state or
    /// step that violates the specification.
    #[arg(long, conflicts_with_all = ["table", "compare_stock", "list"])]
    refinement: bool,
    /// Check that the actors do what the proof of progress assumes, in each state, and that no state of a system with a
    /// member's settings is a dead end. With --mutant, show a state in which that fails.
    #[arg(long, conflicts_with_all = ["table", "compare_stock", "list", "refinement"])]
    progress: bool,
    /// Check this system on stock Stateright and on both back ends of the engine, and compare the results. The exit
    /// code is 3 if one of them gives up.
    #[arg(long, conflicts_with_all = ["systems", "mutant", "list", "all"])]
    compare_stock: Option<String>,
    /// After all checks, save a page about their results in this file. The page lists what was checked, and what was
    /// not.
    #[arg(long, num_args = 0..=1, default_missing_value = "model/SCOPE.md")]
    table: Option<PathBuf>,
    /// Show the verdict on each property, and the number of states that the property judged.
    #[arg(long, conflicts_with_all = ["mutant", "list", "compare_stock", "json"])]
    properties: bool,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Check one system in this process, for the parent process.
    #[arg(long, hide = true)]
    worker: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Subcommand {
    Swarm(swarm::Args),
    Merge(swarm::MergeArgs),
}

/// The choice of a back end by the option `--backend`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Choice {
    /// Choose a back end by the size of the system.
    Auto,
    /// Use the checking engine to visit states one by one, which also gives steps, depths and shortest runs.
    Explicit,
    /// Like explicit, but if several states differ only in the order of acceptors, visit only one of them.
    Alike,
    /// Use the checking engine with decision diagrams, which suit systems with many states.
    Symbolic,
    /// Use Stateright's own actor model and checker, which suit systems with few states.
    Stock,
}

/// The maximum number of states for which the back end `auto` visits states one by one.
const FEW: u128 = 100_000;

impl Choice {
    /// Chooses the back end for a system. The choice `Auto` prefers a back end that visits states one by one, because
    /// such a search gives more information.
    pub(super) fn backend(self, system: &System) -> Backend {
        match self {
            Choice::Auto if system.states <= FEW => Backend::Explicit,
            Choice::Auto | Choice::Symbolic => Backend::Symbolic,
            Choice::Explicit => Backend::Explicit,
            Choice::Alike => Backend::Symmetry,
            Choice::Stock => Backend::Stateright,
        }
    }

    pub(super) fn for_mutant(self, mutant: &Mutant) -> Backend {
        system(mutant.system).map_or(Backend::Symbolic, |system| self.backend(system))
    }

    /// Back ends choose different runs among the shortest, and the explorer shows that of the diagrams.
    fn to_show(self, mutant: &Mutant) -> Backend {
        if let Choice::Auto = self { Backend::Symbolic } else { self.for_mutant(mutant) }
    }
}

impl Args {
    /// Returns an error if the user names systems together with `--mutant` or `--all`, which already determine the
    /// systems.
    fn needless_systems(&self) -> Option<String> {
        let systems = Some(self.systems.join(" ")).filter(|systems| !systems.is_empty())?;
        match &self.mutant {
            Some(name) => {
                let own = mutant(name).map_or(String::new(), |it| format!(", {}", it.system));
                Some(format!(
                    "--mutant {name} is caught in a system of its own{own}: leave out {systems}"
                ))
            }
            None if self.all => {
                Some(format!("--all is every system: leave out --all, or leave out {systems}"))
            }
            None => None,
        }
    }

    fn held(&self) -> Held {
        match (self.refinement, self.progress) {
            (true, _) => Held::ToSpecification,
            (_, true) => Held::ToProgress,
            _ => Held::ToProperties,
        }
    }
}

pub(crate) fn run(args: &Args) -> Exit {
    match &args.command {
        Some(Subcommand::Swarm(args)) => return swarm::run(args),
        Some(Subcommand::Merge(args)) => return swarm::merge(args),
        None => {}
    }
    if args.list {
        list(args.json);
        return Ok(Verdict::Holds);
    }
    if let Some(named) = args.needless_systems() {
        return Err(fail(named, Verdict::BadUse));
    }
    if let Some(name) = &args.mutant {
        let mutant = find_mutant(name).map_err(fail_by(Verdict::BadUse))?;
        let how = (args.held(), args.backend.to_show(mutant));
        return show_counterexample(mutant, how, args.json);
    }
    if args.table.is_some() && !args.all {
        return Err(fail("--table is written for --all systems together", Verdict::BadUse));
    }
    if let Some(name) = &args.compare_stock {
        let system = find_system(name).map_err(fail_by(Verdict::BadUse))?;
        return compare_stock(system, args.json).map_err(fail_by(Verdict::NotDone));
    }
    let find = |name: &String| match measured_system(name).filter(|_| args.worker) {
        Some(system) => Ok(system),
        None => find_among(systems().chain(&LARGEST), name),
    };
    let named: Result<Vec<&'static System>, String> = args.systems.iter().map(find).collect();
    let named = each_once(named.map_err(fail_by(Verdict::BadUse))?);
    match named.first() {
        Some(system) if args.worker => {
            Ok(worker::serve(system, args.held(), args.backend.backend(system)))
        }
        None if args.worker => Err(Verdict::BadUse),
        Some(_) => check_all(&named, args),
        None => check_all(&every_system(args.backend), args),
    }
}

fn each_once(systems: Vec<&'static System>) -> Vec<&'static System> {
    let mut once: Vec<&'static System> = Vec::new();
    for system in systems {
        if once.iter().all(|other| other.name != system.name) {
            once.push(system);
        }
    }
    once
}

pub(super) fn find_system(name: &str) -> Result<&'static System, String> {
    match LARGEST.iter().any(|system| system.name == name) {
        true => Err(format!("{name} is too large for this; `synod check {name}` checks it")),
        false => find_among(systems(), name),
    }
}

pub(super) fn find_among(
    systems: impl Iterator<Item = &'static System>,
    name: &str,
) -> Result<&'static System, String> {
    let systems: Vec<&'static System> = systems.collect();
    let named = systems.iter().copied().find(|system| system.name == name);
    named.ok_or_else(|| unknown("system", name, systems.iter().map(|system| system.name)))
}

pub(super) fn find_mutant(name: &str) -> Result<&'static Mutant, String> {
    let elsewhere = || faults().any(|fault| fault.name == name);
    mutant(name).ok_or_else(|| match elsewhere() {
        true => format!(
            "'{name}' is no mutant of the code, but a fault of the specification: synod prove --fault {name}"
        ),
        false => unknown("mutant", name, mutants().map(|mutant| mutant.name)),
    })
}

fn every_system(choice: Choice) -> Vec<&'static System> {
    let fits = |system: &&'static System| match choice {
        Choice::Alike => AcceptorSymmetry::acceptors(&system.bounds).is_some(),
        Choice::Stock => system.stock.is_some(),
        Choice::Auto | Choice::Explicit | Choice::Symbolic => true,
    };
    systems().filter(fits).collect()
}

fn check_all(systems: &[&'static System], args: &Args) -> Exit {
    let page =
        args.table.as_deref().map(NewFile::at).transpose().map_err(fail_by(Verdict::BadUse))?;
    let systems = check_each(systems, args);
    if args.json {
        json(&Json { systems: &systems });
    } else {
        show(&systems, args.properties);
        if args.refinement {
            show_steps(&systems);
        }
    }
    for Checked { name, error, .. } in &systems {
        if let Some(error) = error {
            fail(format_args!("the check of {name} is not finished: {error}"), Verdict::Fails);
        }
    }
    let measured = || systems.iter().map(measured).collect::<Vec<Measured>>();
    if let Some(page) = page {
        page.write(&scope::page(&measured())).map_err(fail_by(Verdict::NotWritten))?;
    }
    Ok(systems.iter().all(|checked| checked.passes).into())
}

/// Checks each system in a child process.
fn check_each(systems: &[&'static System], args: &Args) -> Vec<Checked> {
    let bars = Bars::new(!args.json);
    let check = |system: &&'static System| {
        let (backend, bar) = (args.backend.backend(system), bars.add(system.name, None));
        check_in_child((system, args.held(), backend), None, &bar)
    };
    // The explicit back end uses all processors for one system.
    match args.backend {
        Choice::Explicit | Choice::Alike => systems.iter().map(check).collect(),
        Choice::Auto | Choice::Symbolic | Choice::Stock => in_parallel(systems, check),
    }
}

#[derive(Serialize)]
struct Json<'c> {
    systems: &'c [Checked],
}

fn list(as_json: bool) {
    if !as_json {
        let mut rows = table(["system", "states", "what it is for"], &[1]);
        for system in systems() {
            rows.add_row([system.name, &grouped(system.states), system.about]);
        }
        for system in &LARGEST {
            let about = format!("{}; checked only if named", system.about);
            rows.add_row([system.name, &grouped(system.states), &about]);
        }
        return say(rows);
    }
    let largest = LARGEST.iter().map(|it| Listed { only_if_named: true, ..Listed::new(it) });
    let systems = systems().map(Listed::new).chain(largest).collect();
    json(&List { systems });
}

#[derive(Serialize)]
struct List {
    systems: Vec<Listed>,
}

#[derive(Serialize)]
struct Listed {
    name: &'static str,
    about: &'static str,
    bounds: String,
    leaves_out: Vec<&'static str>,
    states: u128,
    properties: Vec<&'static str>,
    left_out: &'static [LeftOut],
    only_if_named: bool,
    /// True if the check takes only seconds. `cargo test` checks these systems.
    quick: bool,
}

impl Listed {
    fn new(system: &'static System) -> Self {
        Listed {
            name: system.name,
            about: system.about,
            bounds: system.bounds.to_string(),
            leaves_out: system.bounds.leaves_out(),
            states: system.states,
            properties: system.properties().map(|property| property.name).collect(),
            left_out: system.left_out,
            only_if_named: false,
            quick: system.effort == Effort::Seconds,
        }
    }
}

fn show(systems: &[Checked], each_property: bool) {
    let headings =
        ["system", "bounds", "back end", "states", "seconds", "MB", "least judged", "verdict"];
    let mut rows = table(headings, &[3, 4, 5, 6]);
    rows.may_leave_out(&[1, 6, 5]);
    for checked in systems {
        let is_finished = checked.error.is_none();
        rows.add_row([
            checked.name.clone(),
            checked.bounds.clone(),
            checked.backend.clone(),
            match checked.unique_states {
                0 if !is_finished => "-".to_owned(),
                states if !is_finished => format!("over {}", grouped(states)),
                states => grouped(states),
            },
            format!("{:.2}", checked.seconds),
            checked.peak_bytes.map_or("-".to_owned(), |bytes| (bytes / 1_000_000).to_string()),
            least_judged(checked),
            verdict(checked),
        ]);
    }
    say(format_args!("{rows}\n\n{}", in_all(systems)));
    if each_property {
        systems.iter().filter(|checked| checked.error.is_none()).for_each(properties);
    } else {
        say("The properties by name, and what each had to judge: --properties.");
    }
    for checked in systems {
        for property in checked.properties.iter().filter(|it| it.verdict.is_failure()) {
            let CheckedProperty { name, kind, verdict, counterexample, .. } = property;
            say(format_args!("\n{}: '{name}' ({kind}) {verdict}", checked.name));
            counterexample.iter().for_each(say);
        }
    }
}

/// The smallest number of judgements that any property made. The symbolic back end counts sets of facts, and the other
/// back ends count states.
fn least_judged(checked: &Checked) -> String {
    let unit = if checked.backend == Backend::Symbolic.name() { "sets" } else { "states" };
    checked.least_looked_at().map_or("-".to_owned(), |least| format!("{} {unit}", grouped(least)))
}

fn in_all(systems: &[Checked]) -> String {
    let finished = || systems.iter().filter(|checked| checked.error.is_none());
    let states: u128 = finished().map(|checked| checked.unique_states).sum();
    let (states, all) = (grouped(states), counted(systems.len(), "system"));
    match finished().count() {
        count if count == systems.len() => format!("{all}, {states} states"),
        count => format!("{count} of {all} finished, {states} states"),
    }
}

fn properties(checked: &Checked) {
    let mut rows = table(["property", "", "judged", "verdict"], &[2]);
    for property in &checked.properties {
        rows.add_row([
            property.name.clone(),
            property.kind.clone(),
            grouped(property.looked_at),
            property.verdict.to_string(),
        ]);
    }
    say(format_args!("\n{} by {}\n\n{rows}", checked.name, checked.backend));
}

fn show_steps(systems: &[Checked]) {
    let steps: u64 = systems.iter().filter_map(|checked| checked.total_states).sum();
    let new: u64 = systems.iter().filter_map(|checked| checked.judged_steps).sum();
    say(format_args!(
        "{} steps one by one; {} that say something new were held to the specification",
        grouped(steps),
        grouped(new)
    ));
}

fn verdict(checked: &Checked) -> String {
    let with = |is: fn(&PropertyVerdict) -> bool| {
        checked.properties.iter().filter(|property| is(&property.verdict)).count()
    };
    let all = checked.properties.len();
    let (fail, vacuous) = (
        with(|verdict| matches!(verdict, PropertyVerdict::Fails)),
        with(|verdict| matches!(verdict, PropertyVerdict::Vacuous)),
    );
    if checked.error.is_some() {
        return "NOT FINISHED".to_owned();
    }
    if !checked.complete {
        return "NOT COMPLETE".to_owned();
    }
    if fail > 0 {
        return format!("{fail} of {all} FAIL");
    }
    if vacuous > 0 {
        return format!("{vacuous} of {all} VACUOUS");
    }
    if !checked.as_expected() {
        return match checked.expected_states {
            Some(states) => format!("NOT THE {} STATES EXPECTED", grouped(states)),
            None => "NOT PINNED".to_owned(),
        };
    }
    let mut words =
        format!("all {} hold", with(|verdict| matches!(verdict, PropertyVerdict::Holds)));
    let others = [
        (with(|verdict| matches!(verdict, PropertyVerdict::LeftOut(_))), "left out"),
        (with(|verdict| matches!(verdict, PropertyVerdict::NotLookedAt(_))), "not looked at"),
    ];
    for (number, what) in others.into_iter().filter(|(number, _)| *number > 0) {
        words += &format!(", {number} {what}");
    }
    words
}

fn measured(checked: &Checked) -> Measured {
    let states = grouped(checked.unique_states);
    Measured {
        system: checked.name.clone(),
        backend: checked.backend.clone(),
        states: checked.complete.then_some(checked.unique_states),
        seconds: checked.seconds,
        peak_bytes: checked.peak_bytes,
        least_judged: checked.least_looked_at(),
        outcome: match &checked.error {
            Some(error) => Err(format!("not finished: {error}; states found: {states}")),
            None => outcome(checked),
        },
    }
}

/// Describes the verdict on a system in words. The result is an error if the check did not show everything that it
/// should show.
fn outcome(checked: &Checked) -> Result<String, String> {
    let words = verdict(checked);
    let shows_all = |verdict: &PropertyVerdict| {
        matches!(verdict, PropertyVerdict::Holds | PropertyVerdict::LeftOut(_))
    };
    let others = checked.properties.iter().filter(|property| !shows_all(&property.verdict));
    let others: Vec<String> =
        others.map(|property| format!("'{}' {}", property.name, property.verdict)).collect();
    match (checked.passes, others.is_empty()) {
        (true, true) => Ok(words),
        (_, true) => Err(words),
        (_, false) => Err(format!("{words}: {}", others.join(", "))),
    }
}

/// The time limit of stock Stateright, as a multiple of the time of the faster back end. The time limit of stock
/// Stateright is at least [`LEAST`] and at most [`MOST`].
const PATIENCE: f64 = 1000.0;
const LEAST: Duration = Duration::from_secs(10);
const MOST: Duration = Duration::from_secs(600);

#[derive(Serialize)]
struct Compared<'a> {
    system: &'a str,
    stock: Side,
    explicit: Side,
    symbolic: Side,
    /// True if all back ends have finished, and have the same results.
    agree: bool,
    /// True if the results differ. Both fields are false if a back end has given up, and the others agree.
    differ: bool,
}

/// Compares the results, and tells the verdict in words. Any two back ends must give the same verdict on each property
/// that both can judge. Both back ends of the checking engine must find the same number of states.
fn compare(sides @ [stock, explicit, symbolic]: &[Checked; 3]) -> (Verdict, String) {
    let same = |one: &Checked, two: &Checked| {
        one.judged().all(|property| {
            let mut others = two.judged().filter(|other| other.name == property.name);
            others.all(|other| other.holds == property.holds)
        })
    };
    let counts = !explicit.complete || explicit.unique_states == symbolic.unique_states;
    if !(counts && same(stock, symbolic) && same(explicit, symbolic)) {
        return (Verdict::Fails, "They DO NOT AGREE.".to_owned());
    }
    let gave_up: Vec<&str> =
        sides.iter().filter(|it| !it.complete).map(|it| &*it.backend).collect();
    if gave_up.is_empty() {
        return (Verdict::Holds, "They agree.".to_owned());
    }
    let gave_up = gave_up.join(" and ");
    (Verdict::Unknown, format!("NOT COMPARED: {gave_up} gave up. Take a system with fewer states."))
}

#[derive(Serialize)]
struct Side {
    seconds: f64,
    unique_states: u128,
    peak_bytes: Option<u64>,
    complete: bool,
}

impl From<&Checked> for Side {
    fn from(checked: &Checked) -> Self {
        let &Checked { seconds, unique_states, peak_bytes, complete, .. } = checked;
        Side { seconds, unique_states, peak_bytes, complete }
    }
}

/// Checks a system on stock Stateright and on both back ends of the engine. The checks run one after another, so that
/// they do not disturb each other's times.
fn compare_stock(system: &'static System, as_json: bool) -> Result<Verdict, String> {
    let check = |backend: Backend, limit| {
        let bar = Bars::new(!as_json).add(backend.name(), None);
        check_in_child((system, Held::ToProperties, backend), limit, &bar).or_timed_out()
    };
    let symbolic = check(Backend::Symbolic, None)?;
    let explicit = check(Backend::Explicit, Some(MOST))?;
    let quickest = symbolic.seconds.min(explicit.seconds);
    let limit = Duration::from_secs_f64(quickest * PATIENCE).clamp(LEAST, MOST);
    let sides = [check(Backend::Stateright, Some(limit))?, explicit, symbolic];
    let (verdict, words) = compare(&sides);
    if as_json {
        let [stock, explicit, symbolic] = sides.each_ref().map(Side::from);
        let (agree, differ) = (verdict == Verdict::Holds, verdict == Verdict::Fails);
        json(&Compared { system: system.name, stock, explicit, symbolic, agree, differ });
    } else {
        show_compared(system, &sides, &words);
    }
    Ok(verdict)
}

fn show_compared(system: &System, sides: &[Checked], words: &str) {
    say(format_args!("{}: {}\n", system.name, system.bounds));
    let headings = ["", "states", "seconds", "states/s", "MB", "complete", "violated"];
    let mut rows = table(headings, &[1, 2, 3, 4]);
    for side in sides {
        let failed = side.failed();
        rows.add_row([
            side.backend.clone(),
            grouped(side.unique_states),
            format!("{:.2}", side.seconds),
            grouped((side.unique_states as f64 / side.seconds.max(1e-3)) as u128),
            side.peak_bytes.map_or("-".to_owned(), |bytes| (bytes / 1_000_000).to_string()),
            if side.complete { "yes" } else { "given up" }.to_owned(),
            if failed.is_empty() { "nothing".to_owned() } else { failed.join(", ") },
        ]);
    }
    say(rows);
    say(format_args!("\n{words}"));
}

#[cfg(test)]
mod tests {
    use synod_systems::catch::catch;
    use synod_systems::check::check;
    use synod_systems::explorer::Place;
    use synod_systems::explorer::aim::Aim;
    use synod_systems::explorer::questions::{Answer, Question, answer};

    use super::*;

    fn checked(system: &'static System) -> Checked {
        Checked::new(&check(system, Held::ToProperties, Backend::Explicit, &|_| {}).unwrap())
    }

    #[test]
    fn what_holds_of_something_is_shown() {
        let outcome = outcome(&checked(system("gap").unwrap()));
        assert_eq!(outcome.as_deref(), Ok("all 12 hold, 5 left out"));
    }

    #[test]
    fn check_and_explore_show_the_same_run_of_a_fault() {
        for fault in mutants().filter(|it| system(it.system).unwrap().states <= FEW / 10) {
            let trace = catch(fault, Choice::Auto.to_show(fault), &|_| {}).unwrap().trace.unwrap();
            let (system, run) = (fault.system.into(), String::new());
            let start = Place { system, fault: fault.name.into(), run };
            let run = start.search(&Aim::Property(fault.property.into())).unwrap().run.unwrap();
            let question = Question::Story { at: Place { run, ..start }, refinement: false };
            let Answer::Story(story) = answer(&question).unwrap() else { panic!() };
            let explored: Vec<_> = story.frames[1..].iter().map(|it| &it.event).collect();
            let steps = trace.steps.iter().chain(&trace.cycle);
            let checked: Vec<_> =
                steps.map(|it| it.event.trim_end_matches(" (once more)")).collect();
            assert_eq!(checked, explored, "{}", fault.name);
        }
    }

    #[test]
    fn a_back_end_that_has_given_up_agrees_with_nobody() {
        let whole = checked(system("gap").unwrap());
        let mut sides = [whole.clone(), whole.clone(), whole];
        assert_eq!(compare(&sides).0, Verdict::Holds);
        (sides[0].complete, sides[0].backend) = (false, "stock".to_owned());
        sides[0].properties.clear();
        let (verdict, words) = compare(&sides);
        assert!(verdict == Verdict::Unknown && words.contains("stock gave up"), "{words}");
        sides[1].unique_states += 1;
        assert_eq!(compare(&sides).0, Verdict::Fails);
    }

    /// The page reports a failure for each property that had nothing to judge, and for each property that a back end
    /// cannot judge.
    #[test]
    fn what_holds_of_nothing_is_not() {
        let gap = system("gap").unwrap();
        let checked_of = |system: System| checked(Box::leak(Box::new(system)));
        let vacuous = outcome(&checked_of(System { left_out: &[], ..*gap })).unwrap_err();
        assert!(vacuous.starts_with("5 of 17 VACUOUS: 'done is chosen and applied' VACUOUS"));
        let unpinned = outcome(&checked_of(System { states: 294, ..*gap })).unwrap_err();
        assert_eq!(unpinned, "NOT THE 294 STATES EXPECTED");
        let mut unseen = checked(gap);
        unseen.properties[0].verdict = PropertyVerdict::NotLookedAt("for some reason".into());
        let unseen = outcome(&unseen).unwrap_err();
        assert!(unseen.contains("'one value per instance' not looked at: for some reason"));
        let mut incomplete = checked(gap);
        (incomplete.complete, incomplete.passes) = (false, false);
        assert_eq!(outcome(&incomplete).unwrap_err(), "NOT COMPLETE");
    }
}
