//! `synod explore`: shows runs of the protocol in a browser, where users can continue them step by step.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use std::{fmt, fs, thread};

use clap::Parser;
use crossbeam_channel::{RecvTimeoutError, bounded};
use num_bigint::BigUint;
use serde::Serialize;
use stateright::Model;
use tiny_http::{Header, Method, Request, Response, Server};

use super::check::{Choice, find_mutant, find_system};
use super::prove::countermodels;
use super::simulate::{ReductionArgs, faulty};
use crate::cli::config::ConfigFile;
use crate::cli::output::{Bars, Exit, Verdict, fail, fail_by, say, say_bytes, warn};
use crate::model::checker::engine::bridge::Bridge;
use crate::model::checker::engine::universe::DiskModel;
use crate::model::checker::page::{ENGINE, page, page_with_engine, page_with_stories};
use crate::model::checker::story::Story;
use crate::model::explorer::aim::Aim;
use crate::model::explorer::questions::{Question, answer, reply};
use crate::model::explorer::{ExploreError, Place};
use crate::model::lab::cleanup::{ChildProcess, obey_parent};
use crate::model::paxos::error::CheckError;
use crate::model::paxos::hunt::{Sought, explorable, search};
use crate::model::paxos::mutants::Mutant;
use crate::model::paxos::properties::property;
use crate::model::paxos::property_observer::PropertyObserver;
use crate::model::paxos::system::System;
use crate::model::simulation::Simulator;
use crate::model::simulation::replay::film;
use crate::model::simulation::trace::TraceLevel;
use crate::paxos::{Instance, Node, Paxos, Rulebook};
use crate::text::grouped;

/// Watch runs of the protocol in a browser, and continue them yourself.
///
/// The page shows the messages between the actors, the state after each step, and the verdict of each property. You
/// choose what happens next, for example that a message is delivered or lost, or that an actor crashes. You can also
/// search for what may still go wrong. With --mutant, the printed address leads to the run that violates the mutant's
/// property. The page also shows what `synod simulate`, `synod replay` and `synod prove` have found, and each of these
/// commands prints how to open the page.
#[derive(Debug, Parser)]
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
    /// Also check each step against the specification that is proved.
    #[arg(long, conflicts_with = "stateright")]
    refinement: bool,
    #[command(flatten)]
    story: StoryArgs,
    /// Serve Stateright's own Explorer instead of the page of this command.
    #[arg(long, requires = "system")]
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
        return serve(args.address, page_with_stories(&stories), || Ok(String::new()));
    }
    let mutant =
        args.mutant.as_deref().map(find_mutant).transpose().map_err(fail_by(Verdict::BadUse))?;
    let name = args.system.as_deref().or(mutant.map(|mutant| mutant.system));
    let system = name.map(find_system).transpose().map_err(fail_by(Verdict::BadUse))?;
    if let (true, Some(system)) = (args.stateright, system) {
        return Ok(run_stateright(system, mutant, args.address));
    }
    serve(args.address, page(), || {
        let place = Place { system: system.map_or("", |s| s.name).to_owned(), ..Place::default() };
        let place =
            mutant.map_or(Ok(place.clone()), |mutant| caught(mutant, place, args.refinement))?;
        Ok(place.link(args.refinement))
    })
}

fn serve(
    address: SocketAddr,
    page: String,
    link: impl FnOnce() -> Result<String, ExploreError>,
) -> Exit {
    let server = Server::http(address).map_err(|error| cannot_serve(address, &error))?;
    let link = link().map_err(fail_by(Verdict::NotDone))?;
    say(format_args!("http://{}/{link}", server.server_addr()));
    warn("open this in a browser; end with Ctrl-C");
    let served = answer_requests(server, page).map_err(|error| cannot_serve(address, &error));
    served.map(|()| Verdict::Holds)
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

/// The number of requests that the server handles at the same time. The server handles several requests at once,
/// because the page asks other questions while a search is running.
const WORKERS: usize = 4;

/// The maximum length of a question, in bytes. A link that describes a thousand steps has a length of ten thousand
/// bytes.
const MOST: u64 = 64 * 1024;

/// The content security policy of the page, which allows only the page's own scripts and requests to this server.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; \
                      img-src data:";

#[derive(Serialize)]
struct Error {
    error: String,
}

fn in_json(error: &dyn fmt::Display) -> Vec<u8> {
    serde_json::to_vec(&Error { error: error.to_string() }).unwrap_or_default()
}

struct Served {
    server: Server,
    page: String,
    searches: Searches,
}

fn answer_requests(server: Server, page: String) -> io::Result<()> {
    let served = Arc::new(Served { server, page, searches: Searches::default() });
    let work = |served: Arc<Served>| {
        move || while served.server.recv().map(|request| served.respond(request)).is_ok() {}
    };
    let worker =
        |_| thread::Builder::new().name("synod-page".to_owned()).spawn(work(Arc::clone(&served)));
    let workers = (0..WORKERS).map(worker).collect::<io::Result<Vec<_>>>()?;
    workers.into_iter().for_each(|worker| drop(worker.join()));
    Ok(())
}

type Answered = Result<Vec<u8>, Box<dyn std::error::Error>>;

impl Served {
    /// Answers one request from a browser. The browser may have closed the connection before the answer is ready.
    fn respond(&self, mut request: Request) {
        let response = match (request.method(), request.url()) {
            (Method::Get, "/") => with_type("text/html; charset=utf-8", self.page.clone().into()),
            (Method::Post, "/ask") => match read(&mut request) {
                Ok((Question::Search { .. }, question)) => return self.search(request, &question),
                Ok((question, _)) => in_response(write_answer(&question)),
                Err(error) => in_response(Err(error)),
            },
            _ => with_type("text/plain", b"there is nothing here\n".to_vec()).with_status_code(404),
        };
        let _ = request.respond(response);
    }

    /// Answers a search for as long as the browser waits for the answer. The server sends an interim response again and
    /// again, and ends the search if the browser has closed the connection.
    fn search(&self, request: Request, question: &str) {
        let version = request.http_version().clone();
        let mut browser = request.into_writer();
        let is_awaited = || {
            // HTTP 1.0 has no interim responses.
            version < (1, 1) || browser.write_all(PROCESSING).and_then(|()| browser.flush()).is_ok()
        };
        let answer = match self.searches.answer(question, is_awaited) {
            Ok(answer) if answer.is_empty() => {
                Err("the search was stopped, or ran out of memory".into())
            }
            answer => answer.map_err(Into::into),
        };
        let sent = in_response(answer).raw_print(&mut browser, version, &[], false, None);
        let _ = sent.and_then(|()| browser.flush());
    }
}

/// Reads the question of a request. Also returns the question's text.
fn read(request: &mut Request) -> Result<(Question, String), Box<dyn std::error::Error>> {
    let mut body = String::new();
    request.as_reader().take(MOST + 1).read_to_string(&mut body)?;
    if body.len() as u64 > MOST {
        return Err("the question is too long".into());
    }
    Ok((serde_json::from_str(&body)?, body))
}

fn write_answer(question: &Question) -> Answered {
    Ok(serde_json::to_vec(&answer(question)?)?)
}

fn in_response(answer: Answered) -> Response<io::Cursor<Vec<u8>>> {
    match answer {
        Ok(answer) => with_type("application/json", answer),
        Err(error) => with_type("application/json", in_json(&*error)).with_status_code(400),
    }
}

fn with_type(kind: &str, body: Vec<u8>) -> Response<io::Cursor<Vec<u8>>> {
    let headers = [("Content-Type", kind), ("Content-Security-Policy", POLICY)];
    let headers = headers.iter().filter_map(|(name, value)| Header::from_bytes(*name, *value).ok());
    headers.fold(Response::from_data(body), Response::with_header)
}

/// The option that passes a question to the child process of a search.
const ANSWER: &str = "answer";

/// The search that is running now, if any. Each search runs in a child process, so that the server can stop it and free
/// its memory. A search may use a whole processor and much memory, so only one search runs at a time.
#[derive(Debug, Default)]
struct Searches(Mutex<Weak<ChildProcess>>);

/// The time between two checks whether somebody still waits for the answer of a search.
const PULSE: Duration = Duration::from_secs(1);

/// An interim response, which says that the final response will take longer (RFC 2518).
const PROCESSING: &[u8] = b"HTTP/1.1 102 Processing\r\n\r\n";

impl Searches {
    /// Stops the previous search, and answers a question in a new child process. The answer is empty if a later search
    /// stops this search, or if `is_awaited` has returned false.
    fn answer(&self, question: &str, mut is_awaited: impl FnMut() -> bool) -> io::Result<Vec<u8>> {
        let (mut output, input) = io::pipe()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["explore", &format!("--{ANSWER}={question}")]);
        // Dropping the child kills it.
        let child = ChildProcess::start(command.stdout(input).stderr(Stdio::null()))?;
        let child = Arc::new(child);
        // The output ends only after all writing ends of the pipe are closed, so this process must close its own
        // writing end.
        drop(command);
        if let Some(before) = self.replace(&child) {
            let _ = before.kill();
        }
        // Windows cannot wait for a pipe with a time limit. The thread ends with the child.
        let (tell, told) = bounded(1);
        thread::Builder::new().spawn(move || {
            let mut answer = Vec::new();
            let _ = tell.send(output.read_to_end(&mut answer).map(|_| answer));
        })?;
        loop {
            match told.recv_timeout(PULSE) {
                Ok(answer) => return answer,
                Err(RecvTimeoutError::Timeout) if is_awaited() => {}
                Err(_) => return Ok(Vec::new()),
            }
        }
    }

    fn replace(&self, next: &Arc<ChildProcess>) -> Option<Arc<ChildProcess>> {
        let mut now = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *now, Arc::downgrade(next)).upgrade()
    }
}

/// Answers a single question. The child process that runs a search calls this function.
fn answer_as_child(question: &str) -> Verdict {
    if let Err(error) = obey_parent(|_| ()) {
        return fail(
            format_args!("cannot wait for the end of its parent: {error}"),
            Verdict::NotDone,
        );
    }
    match reply(question.as_bytes()) {
        Ok(answer) => {
            say_bytes(&answer);
            Verdict::Holds
        }
        Err(error) => {
            say_bytes(&in_json(&error));
            Verdict::NotDone
        }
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

fn serve_stateright<R: Rulebook>(
    system: &'static System,
    model: Bridge<Node<R>, PropertyObserver>,
    path: &str,
    address: SocketAddr,
) {
    say(format_args!("http://{address}/#/steps{path}"));
    warn("press 'Run to completion' there to have every property decided; end with Ctrl-C");
    if system.states > MANY {
        warn(format_args!(
            "'Run to completion' would not end: Stateright visits {} states one by one",
            grouped(system.states.to_string())
        ));
    }
    model.checker().serve(address);
}
