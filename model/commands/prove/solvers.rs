//! `synod prove --smt2` and `--solver`: write the proof obligations as queries for SMT solvers, and run installed
//! solvers on them.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde::Serialize;
use synod_proofs::smt::{Answer, Query};
use synod_proofs::spec::specifications;

use super::ProveError;
use super::changed::rows;
use crate::cli::output::{Bars, Verdict, json, say, table};
use crate::model::commands::in_parallel;
use crate::model::lab::cleanup::ChildProcess;
use crate::system::children::has_ended_well;

/// Creates all queries: the queries of the proof, and one query for each change to the specification.
pub(super) fn queries(progress: bool) -> Result<Vec<Query>, ProveError> {
    let mut queries: Vec<Query> = specifications().iter().flat_map(|it| it.queries()).collect();
    queries.extend(rows(progress)?.iter().filter_map(Query::of_row));
    Ok(queries)
}

pub(super) fn export(folder: &Path) -> Result<Verdict, ProveError> {
    fs::create_dir_all(folder)
        .map_err(|source| ProveError::Folder { folder: folder.to_owned(), source })?;
    let queries = queries(true)?;
    for query in &queries {
        let file = folder.join(format!("{}.smt2", query.name));
        fs::write(&file, &query.text).map_err(|source| ProveError::File { file, source })?;
    }
    let unsat = queries.iter().filter(|query| query.expected == Answer::Unsat).count();
    let (all, sat) = (queries.len(), queries.len() - unsat);
    let folder = folder.display();
    say(format_args!("{all} files are in {folder}: {unsat} that must be unsat, {sat} sat."));
    Ok(Verdict::Holds)
}

/// The number of failures after which a solver gets no more queries. A timeout counts as a failure. A missing answer
/// counts as a failure only if the solver has not answered any query yet.
const PATIENCE: usize = 3;
const NOT_ASKED: &str = "not asked, as earlier questions had no answer in time, or none at all";

#[derive(Serialize)]
struct Json {
    solvers: Vec<Asked>,
    holds: bool,
}

#[derive(Serialize)]
struct Asked {
    solver: String,
    version: Option<String>,
    queries: Vec<Answered>,
}

#[derive(Serialize)]
struct Answered {
    name: String,
    about: String,
    expected: String,
    answer: String,
    agrees: bool,
    seconds: f64,
}

pub(super) fn run(programs: &[String], seconds: u64, as_json: bool) -> Result<Verdict, ProveError> {
    // Check first that all solvers can be started.
    let start = |program: &String| {
        let solver = Solver::new(program, seconds);
        solver.version().map(|version| (program.clone(), solver, version))
    };
    let started: Result<Vec<_>, ProveError> = programs.iter().map(start).collect();
    let started = started?;
    let queries = queries(!as_json)?;
    let mut solvers = Vec::new();
    for (solver, process, version) in started {
        let queries = ask(&solver, &process, &queries, !as_json)?;
        solvers.push(Asked { solver, version, queries });
    }
    let holds = solvers.iter().all(|asked| asked.queries.iter().all(|answered| answered.agrees));
    if as_json {
        json(&Json { solvers, holds });
    } else {
        show(&solvers);
    }
    Ok(holds.into())
}

fn ask(
    name: &str,
    solver: &Solver,
    queries: &[Query],
    progress: bool,
) -> Result<Vec<Answered>, ProveError> {
    let bar = Bars::new(progress).add(name, u64::try_from(queries.len()).ok());
    let (misses, answered) = (AtomicUsize::new(0), AtomicBool::new(false));
    let answers = in_parallel(queries, |query| {
        let Query { name, about, expected, .. } = query;
        let asked = if misses.load(Ordering::Relaxed) < PATIENCE {
            solver.ask(query)
        } else {
            Ok((Said::Other(NOT_ASKED.to_owned()), Default::default()))
        };
        bar.inc(1);
        let (said, elapsed) = asked?;
        match &said {
            Said::Answer(_) => answered.store(true, Ordering::Relaxed),
            Said::Other(line) if line == "unknown" => answered.store(true, Ordering::Relaxed),
            Said::Other(_) if answered.load(Ordering::Relaxed) => {}
            Said::TooLate | Said::Other(_) => drop(misses.fetch_add(1, Ordering::Relaxed)),
        }
        Ok(Answered {
            name: name.clone(),
            about: about.clone(),
            expected: expected.to_string(),
            agrees: said == Said::Answer(*expected),
            answer: match said {
                Said::Answer(answer) => answer.to_string(),
                Said::TooLate => "too late".to_owned(),
                Said::Other(line) => line,
            },
            seconds: elapsed.as_secs_f64(),
        })
    });
    bar.finish_and_clear();
    answers.into_iter().collect()
}

fn show(solvers: &[Asked]) {
    let headings = ["solver", "version", "must be", "asked", "agreed", "seconds", "slowest", ""];
    let mut rows = table(headings, &[3, 4, 5, 6]);
    for Asked { solver, version, queries } in solvers {
        for expected in [Answer::Unsat, Answer::Sat].map(|answer| answer.to_string()) {
            let queries = queries.iter().filter(|query| query.expected == expected);
            let slowest = queries.clone().max_by(|one, two| one.seconds.total_cmp(&two.seconds));
            rows.add_row([
                solver.clone(),
                version.clone().unwrap_or("-".to_owned()),
                expected.clone(),
                queries.clone().filter(|query| query.answer != NOT_ASKED).count().to_string(),
                queries.clone().filter(|query| query.agrees).count().to_string(),
                format!("{:.2}", queries.map(|query| query.seconds).sum::<f64>()),
                slowest.map_or("-".to_owned(), |query| format!("{:.2}", query.seconds)),
                slowest.map_or(String::new(), |query| query.about.clone()),
            ]);
        }
    }
    say(format_args!("{rows}\n"));
    let mut wrong = 0;
    for Asked { solver, queries, .. } in solvers {
        let mut left_out = 0;
        for Answered { about, expected, answer, .. } in queries.iter().filter(|q| !q.agrees) {
            wrong += 1;
            if answer == NOT_ASKED {
                left_out += 1;
                continue;
            }
            say(format_args!("{solver}: {about}: {answer}; must be {expected}"));
        }
        if left_out > 0 {
            say(format_args!("{solver}: {left_out} more questions were {NOT_ASKED}"));
        }
    }
    say(match wrong {
        0 => "All agree: what is to be shown follows, what is to be possible is.".to_owned(),
        1 => "1 ANSWER IS NOT AS IT MUST BE.".to_owned(),
        wrong => format!("{wrong} ANSWERS ARE NOT AS THEY MUST BE."),
    });
}

/// The maximum length of an answer, in bytes.
const MOST: u64 = 64 * 1024;

/// The time that a solver gets in addition to its own time limit, so that it can stop by itself.
const GRACE: Duration = Duration::from_secs(1);

/// An installed SMT solver. Each query starts the solver as a new process, which reads the query from its standard
/// input and writes the answer to its standard output.
struct Solver {
    program: String,
    kind: Kind,
    seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Z3,
    Cvc5,
    Other,
}

#[derive(Clone, Copy)]
enum Stream {
    Output,
    Errors,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Said {
    Answer(Answer),
    TooLate,
    /// The solver answered `unknown`, reported an error, or gave no answer.
    Other(String),
}

impl Solver {
    pub(super) fn new(program: &str, seconds: u64) -> Self {
        let file = Path::new(program).file_name().unwrap_or_default().to_string_lossy();
        let kind = match &*file {
            file if file.starts_with("z3") => Kind::Z3,
            file if file.starts_with("cvc5") => Kind::Cvc5,
            _ => Kind::Other,
        };
        Solver { program: program.to_owned(), kind, seconds }
    }

    fn flags(&self, expected: Answer) -> Vec<String> {
        let seconds = self.seconds;
        match (self.kind, expected) {
            (Kind::Z3, _) => vec!["-in".to_owned(), format!("-T:{seconds}")],
            (Kind::Cvc5, expected) => {
                // Without these flags, cvc5 answers `unknown`. The flags only select a search strategy, so the solver
                // can still give either answer.
                let how = match expected {
                    Answer::Unsat => "--full-saturate-quant",
                    Answer::Sat => "--finite-model-find",
                };
                let time = format!("--tlimit={}", seconds * 1000);
                vec!["--lang=smt2".to_owned(), time, how.to_owned()]
            }
            (Kind::Other, _) => Vec::new(),
        }
    }

    /// The time after which the solver's process is killed. A solver that knows its own time limit is killed a little
    /// later, so that it can stop by itself.
    fn limit(&self) -> Duration {
        let seconds = Duration::from_secs(self.seconds);
        if self.kind == Kind::Other { seconds } else { seconds + GRACE }
    }

    fn version(&self) -> Result<Option<String>, ProveError> {
        let heard = self.hear("(set-logic UF)\n(get-info :version)\n", Answer::Sat)?;
        let version = heard.as_deref().and_then(|heard| heard.trim().strip_prefix("(:version \""));
        Ok(version.and_then(|rest| rest.split('"').next()).map(str::to_owned))
    }

    fn ask(&self, query: &Query) -> Result<(Said, Duration), ProveError> {
        let start = Instant::now();
        let heard = self.hear(&query.text, query.expected)?;
        Ok((heard.as_deref().map_or(Said::TooLate, Said::new), start.elapsed()))
    }

    /// The solver's output for this input; `None` if the solver does not finish its output in time.
    fn hear(&self, question: &str, expected: Answer) -> Result<Option<String>, ProveError> {
        let program = || self.program.clone();
        let mut command = Command::new(&self.program);
        command.args(self.flags(expected));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = ChildProcess::start_group(&mut command);
        let child = child.map_err(|source| ProveError::NoSolver { program: program(), source })?;
        let mut running = Running(child);
        let told = running.tell(question.to_owned());
        let told = told.map_err(|source| ProveError::Talk { program: program(), source })?;
        let end = Instant::now() + self.limit();
        let (mut heard, mut errors) = (String::new(), String::new());
        for _ in [Stream::Output, Stream::Errors] {
            let left = end.saturating_duration_since(Instant::now());
            let Ok((from, part)) = told.recv_timeout(left) else { return Ok(None) };
            let part = String::from_utf8_lossy(&part);
            match from {
                Stream::Output => heard = part.into_owned(),
                // The standard error matters only if there is no answer.
                Stream::Errors => errors = part.into_owned(),
            }
        }
        let left = end.saturating_duration_since(Instant::now());
        if heard.trim().is_empty() {
            heard = joined("no answer", errors.trim());
        } else if running.ended_well(left) == Some(false) {
            heard = joined(&format!("it failed, and said: {}", heard.trim()), errors.trim());
        }
        Ok(Some(heard))
    }
}

fn joined(said: &str, errors: &str) -> String {
    if errors.is_empty() { said.to_owned() } else { format!("{said}; {errors}") }
}

/// A process that is killed, together with all processes that it has started, when this value is dropped.
struct Running(ChildProcess);

impl Running {
    /// True if the process exits with status 0; `None` if the process does not exit in time. Callers may use this
    /// function only after the process has closed its output. The function does not reap the process, so the operating
    /// system does not reuse the process id.
    fn ended_well(&self, within: Duration) -> Option<bool> {
        let end = Instant::now() + within;
        loop {
            match self.0.with(has_ended_well) {
                Ok(None) if Instant::now() < end => thread::sleep(Duration::from_millis(1)),
                ended => return ended.ok()?,
            }
        }
    }

    /// Writes the question to the standard input of the process. The returned channel delivers standard output and
    /// standard error separately, each as a whole when the stream ends.
    fn tell(&mut self, question: String) -> io::Result<Receiver<(Stream, Vec<u8>)>> {
        let (tell, told) = channel();
        if let Some(mut stdin) = self.0.take_stdin() {
            // A solver that does not read everything may still answer.
            let write = move || drop(stdin.write_all(question.as_bytes()));
            thread::Builder::new().spawn(write)?;
        }
        let (stdout, stderr) = self.0.with(|child| (child.stdout.take(), child.stderr.take()));
        let stdout = stdout.map(|from| Box::new(from) as Box<dyn Read + Send>);
        let stderr = stderr.map(|from| Box::new(from) as Box<dyn Read + Send>);
        for (stream, from) in [(Stream::Output, stdout), (Stream::Errors, stderr)] {
            let Some(from) = from else { continue };
            let tell = tell.clone();
            let read = move || {
                let mut heard = Vec::new();
                let _ = from.take(MOST).read_to_end(&mut heard);
                let _ = tell.send((stream, heard));
            };
            thread::Builder::new().spawn(read)?;
        }
        Ok(told)
    }
}

impl Said {
    fn new(heard: &str) -> Self {
        let mut lines = heard.lines().map(str::trim).filter(|line| !line.is_empty());
        match (lines.next(), lines.next()) {
            (Some("unsat"), None) => Said::Answer(Answer::Unsat),
            (Some("sat"), None) => Said::Answer(Answer::Sat),
            (Some("timeout"), None) => Said::TooLate,
            (Some(line), _) if line.contains("interrupted by timeout") => Said::TooLate,
            (Some(line), _) => Said::Other(line.chars().take(200).collect()),
            (None, _) => Said::Other("no answer".to_owned()),
        }
    }
}
