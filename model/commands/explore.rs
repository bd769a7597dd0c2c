//! `synod explore`: shows runs of the protocol in a browser, where users can continue them step by step.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use clap::{ArgGroup, Parser};
use num_bigint::BigUint;
use stateright::Model;
use synod_base::text::grouped;
use synod_checker::engine::bridge::Bridge;
use synod_checker::engine::universe::DiskModel;
use synod_checker::page::{ENGINE, page, page_with_engine, page_with_stories};
use synod_checker::story::Story;
use synod_paxos::{Instance, Node, Paxos, Rulebook};
use synod_systems::error::CheckError;
use synod_systems::explorer::aim::Aim;
use synod_systems::explorer::{ExploreError, Place};
use synod_systems::hunt::{Sought, explorable, search};
use synod_systems::mutants::Mutant;
use synod_systems::properties::property;
use synod_systems::property_observer::PropertyObserver;
use synod_systems::system::System;

use super::check::{Choice, find_mutant, find_system};
use super::page_server::{self, ANSWER, answer_as_child};
use super::prove::countermodels;
use super::simulate::{ReductionArgs, faulty};
use crate::cli::config::ConfigFile;
use crate::cli::output::{Bars, Exit, Verdict, fail, fail_by, say, warn};
use crate::model::simulation::Simulator;
use crate::model::simulation::cluster::traced::TraceLevel;
use crate::model::simulation::replay::film;
use crate::web::hosts::{Hosts, host_name};

/// Watch runs of the protocol in a browser, and continue them yourself.
///
/// The page shows the messages between the actors, the state after each step, and the verdict of each property. You
/// choose what happens next, for example that a message is delivered or lost, or that an actor crashes. You can also
/// search for what may still go wrong. With --mutant, the printed address leads to the run that violates the mutant's
/// property. The page also shows what `synod simulate`, `synod replay` and `synod prove` have found, and each of these
/// commands prints how to open the page.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("subject").args(["system", "mutant"]).multiple(true))]
#[command(after_help = "Examples:
  synod explore                                  all systems and faults
  synod explore dueling
  synod explore --mutant stale-accept --address 127.0.0.1:8080
  synod explore acceptor-crashes --mutant send-before-save --refinement
  synod explore --seed 17                        a run of the simulator
  synod explore --replay recordings              members that ran with --record
  synod explore --prove stale-accept             why the proof fails with this fault
  synod explore dueling --stateright             in Stateright's own Explorer")]
pub(crate) struct Args {
    /// The system to explore. The command `synod check --list` prints the names of all systems.
    system: Option<String>,
    /// Add this fault to the protocol.
    #[arg(long)]
    mutant: Option<String>,
    /// Also check each step against the specification that is proved, and against what the proof of progress assumes.
    #[arg(long, conflicts_with = "stateright")]
    refinement: bool,
    #[command(flatten)]
    story: StoryArgs,
    /// Serve Stateright's own Explorer instead of the page of this command. It checks fewer properties, and the command
    /// says which it leaves out.
    #[arg(long, requires = "subject", conflicts_with_all = ["seed", "replay", "prove"])]
    stateright: bool,
    /// Write the page into this folder, so that it can be used without a server. The script `.ci/page` builds the
    /// page's engine, synod.wasm.
    #[arg(long = "static", value_name = "DIR", conflicts_with_all = ["system", "mutant", "address", "seed", "replay", "prove"])]
    folder: Option<PathBuf>,
    /// Answer this question of the page, as the child process of a search.
    #[arg(long = ANSWER, hide = true)]
    answer: Option<String>,
    /// The address at which to serve the page.
    #[arg(long, default_value = "127.0.0.1:3000")]
    address: SocketAddr,
    /// Serve the page under this DNS name too, for example behind a proxy. Without this option, a page on loopback
    /// refuses names with a dot, which a foreign site could point there. Repeat the option for several names.
    #[arg(long, value_name = "NAME", value_parser = host_name, conflicts_with_all = ["stateright", "folder"])]
    allow_host: Vec<String>,
}

fn write(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    fs::write(folder.join("index.html"), page_with_engine())?;
    fs::write(folder.join("engine.js"), ENGINE)
}

pub(crate) fn run(args: &Args) -> Exit {
    if let Some(question) = &args.answer {
        return Ok(answer_as_child(question));
    }
    if let Some(folder) = &args.folder {
        let written = write(folder).map_err(|error| {
            let folder = folder.display();
            fail(format_args!("cannot write the page into {folder}: {error}"), Verdict::NotDone)
        });
        return written.map(|()| Verdict::Holds);
    }
    let stories = args.story.stories(args.mutant.as_deref());
    let stories = stories.map_err(|(error, verdict)| fail(error, verdict))?;
    if !stories.is_empty() {
        return serve(args, page_with_stories(&stories), || Ok(String::new()));
    }
    let mutant =
        args.mutant.as_deref().map(find_mutant).transpose().map_err(fail_by(Verdict::BadUse))?;
    let name = args.system.as_deref().or(mutant.map(|mutant| mutant.system));
    let system = name.map(find_system).transpose().map_err(fail_by(Verdict::BadUse))?;
    if let (true, Some(system)) = (args.stateright, system) {
        return Ok(run_stateright(system, mutant, args.address));
    }
    serve(args, page(), || {
        let place = Place { system: system.map_or("", |s| s.name).to_owned(), ..Place::default() };
        let place =
            mutant.map_or(Ok(place.clone()), |mutant| caught(mutant, place, args.refinement))?;
        Ok(place.link(args.refinement))
    })
}

fn serve(args: &Args, page: String, link: impl FnOnce() -> Result<String, ExploreError>) -> Exit {
    let hosts = Hosts::new(args.address, &args.allow_host);
    let address = page_server::start(args.address, hosts, page)
        .map_err(|error| cannot_serve(args.address, &error))?;
    let link = link().map_err(fail_by(Verdict::NotDone))?;
    say(format_args!("http://{address}/{link}"));
    warn("open this in a browser; end with Ctrl-C");
    loop {
        thread::park();
    }
}

fn cannot_serve(address: SocketAddr, error: &dyn std::fmt::Display) -> Verdict {
    fail(format_args!("cannot serve at {address}: {error}; try another --address"), Verdict::BadUse)
}

/// Finds a shortest run in which the mutant violates its property in this system, and returns the last position of the
/// run. If the argument `refinement` is true, the run ends with a step that the specification does not allow.
fn caught(
    mutant: &'static Mutant,
    in_system: Place,
    refinement: bool,
) -> Result<Place, ExploreError> {
    let place = Place { fault: mutant.name.to_owned(), ..in_system };
    let (aim, wanted) = match refinement {
        true => (Aim::Stray, "strays from what is proved".to_owned()),
        false => {
            let property = mutant.property;
            (Aim::Property(property.to_owned()), format!("violates '{property}'"))
        }
    };
    warn(format_args!("looking for a run that {wanted}"));
    let found = place.search(&aim)?;
    match &found.run {
        Some(_) => say(format_args!("violates '{}' in {} steps", found.property, found.steps)),
        None => {
            warn(format_args!("no run in {} {wanted}, in spite of {}", place.system, mutant.name))
        }
    }
    Ok(Place { run: found.run.unwrap_or_default(), ..place })
}

/// Options for runs that users can watch but not continue: runs that the simulator found, runs that members recorded,
/// and runs that the proof gives.
#[derive(Debug, clap::Args)]
pub(super) struct StoryArgs {
    /// Show the run of this seed, as `synod simulate` runs it. If --mutant names a fault, the simulated protocol has
    /// this fault.
    #[arg(long, conflicts_with = "system")]
    seed: Option<u64>,
    #[command(flatten)]
    reduction: ReductionArgs,
    /// Show the run of the members whose recordings are in these folders. The members must have run with --record.
    #[arg(long, value_name = "FOLDER", num_args = 1.., conflicts_with_all = ["system", "mutant", "seed"])]
    replay: Vec<PathBuf>,
    #[command(flatten)]
    file: ConfigFile,
    /// With --seed or --replay, show the steps that concern this instance. By default, the page shows the instance of
    /// the failure, or the last instance if there is no failure.
    #[arg(long, value_name = "NUMBER")]
    instance: Option<u64>,
    /// Show how the proof fails with this fault, or without this axiom, conjunct or guard.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["system", "mutant", "seed", "replay"])]
    prove: Option<String>,
}

type Failed = (String, Verdict);

impl StoryArgs {
    pub(super) fn stories(&self, mutant: Option<&str>) -> Result<Vec<Story>, Failed> {
        let instance = self.instance.map(Instance);
        if let Some(name) = &self.prove {
            let stories =
                countermodels(name).map_err(|error| (error.to_string(), error.verdict()))?;
            let none = || format!("no small structure shows how the proof fails with '{name}'");
            return if stories.is_empty() { Err((none(), Verdict::NotDone)) } else { Ok(stories) };
        }
        if !self.replay.is_empty() {
            let config = self.file.read().map_err(|error| (error, Verdict::BadUse))?;
            let film = film(&config, &self.replay, instance);
            let film = film.map_err(|error| (error.to_string(), Verdict::BadUse))?;
            return Ok(vec![Story {
                system: "recordings".to_owned(),
                about: "what members did that really ran".to_owned(),
                legend: format!(
                    "{}. A role records its steps only once others depend on them, and never its end. So a follower may be \
                     'not recorded' while it runs, and each time is the latest at which the step can have happened",
                    film.legend
                ),
                ..film
            }]);
        }
        let Some(seed) = self.seed else { return Ok(Vec::new()) };
        self.simulated(seed, mutant, instance).map(|story| vec![story])
    }

    /// Creates the story of the simulated run with this seed. If the user has not named an instance, a first run
    /// determines which instance the story shows.
    fn simulated(
        &self,
        seed: u64,
        mutant: Option<&str>,
        instance: Option<Instance>,
    ) -> Result<Story, Failed> {
        let options = mutant.map(faulty).transpose().map_err(|error| (error, Verdict::BadUse))?;
        let ((words, options), scenario) =
            (options.unwrap_or_default(), self.reduction.reduction().of(seed));
        let mut simulator = Simulator::default();
        warn(format_args!("running seed {seed}"));
        let at = instance.unwrap_or_else(|| {
            let first = simulator.run(&scenario, &options);
            let failed = first.failure.and_then(|failure| failure.instance);
            failed.or(first.last).unwrap_or_default()
        });
        let told = simulator.run(&scenario, &options.with_trace(TraceLevel::Story(at)));
        let story = told.story.unwrap_or_default();
        Ok(Story {
            system: format!("seed {seed}"),
            about: "a whole cluster in virtual time".to_owned(),
            fault: mutant.unwrap_or_default().to_owned(),
            fault_is: words.to_owned(),
            ..story
        })
    }
}

/// The number of states that Stateright's checker visits in about a minute.
const MANY: u128 = 5_000_000;

/// Serves Stateright's Explorer until the process ends. With a mutant, the printed address leads to the state in which
/// the mutant violates its property.
///
/// Stateright's Explorer shows the states of the checking engine, so a crash may happen within a step.
fn run_stateright(
    system: &'static System,
    mutant: Option<&'static Mutant>,
    address: SocketAddr,
) -> Verdict {
    // Stateright panics if the address is not available, so try it first.
    let address = match TcpListener::bind(address).and_then(|socket| socket.local_addr()) {
        Ok(address) => address,
        Err(error) => return cannot_serve(address, &error),
    };
    let served = match mutant {
        None => explorable(system, &Paxos, DiskModel::Sound)
            .map(|model| serve_stateright(system, model, "", address)),
        Some(mutant) => serve_mutant(system, mutant, address),
    };
    served.map_or_else(|error| fail(error, Verdict::NotDone), |()| Verdict::Holds)
}

fn serve_mutant(
    system: &'static System,
    mutant: &'static Mutant,
    address: SocketAddr,
) -> Result<(), CheckError> {
    let property = property(mutant.property).ok_or(mutant.misnamed(mutant.property))?;
    let bars = Bars::new(true);
    let bar = bars.add(mutant.name, None);
    let progress = |states: &BigUint| bar.set_position(states.try_into().unwrap_or(u64::MAX));
    let backend = Choice::Auto.backend(system);
    let sought = search(system, &mutant, mutant.machine, property, backend, &progress);
    bar.finish_and_clear();
    let Sought { bridge, run, trace, .. } = sought?;
    match &trace {
        Some(trace) if property.kind.is_goal() => {
            say(trace);
            warn(format_args!(
                "Stateright cannot check '{}': it only marks the state in which this violation begins",
                property.name
            ));
        }
        Some(trace) => say(trace),
        None => {
            let (mutant, property) = (mutant.name, property.name);
            warn(format_args!("'{property}' holds in {} in spite of {mutant}", system.name));
        }
    }
    let path = run.map(|run| bridge.path(&run)).transpose()?;
    let path = path.map_or_else(String::new, |path| format!("/{}", path.encode(&bridge)));
    serve_stateright(system, bridge, &path, address);
    Ok(())
}

/// Says what `synod check` judges in a system, and Stateright's Explorer does not.
fn not_in_stateright(system: &System, listed: &[&str]) -> String {
    let goals = system.properties().filter(|it| !listed.contains(&it.name));
    let goals: String = goals.map(|it| format!("'{}', ", it.name)).collect();
    format!(
        "Stateright does not check {goals}the other properties of progress, or refinement, so it proves nothing about \
         them. Without --stateright, 'What can still go wrong?' searches for those too"
    )
}

fn serve_stateright<R: Rulebook>(
    system: &'static System,
    model: Bridge<Node<R>, PropertyObserver>,
    path: &str,
    address: SocketAddr,
) {
    say(format_args!("http://{address}/#/steps{path}"));
    warn("press 'Run to completion' there to decide the properties that it lists; end with Ctrl-C");
    let listed: Vec<&str> = model.properties().iter().map(|it| it.name).collect();
    warn(not_in_stateright(system, &listed));
    if system.states > MANY {
        warn(format_args!(
            "'Run to completion' would not end: Stateright visits {} states one by one",
            grouped(system.states.to_string())
        ));
    }
    model.checker().serve(address);
}
