//! `synod bench engine`: measures how states, time and memory grow with each bound.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use serde::{Deserialize, Serialize};
use synod_systems::backend::{Backend, Held};
use synod_systems::systems::{GRID, Point};

use super::plot::{Panel, plot};
use crate::cli::output::{Bars, Verdict, fail, grouped, json, say, table};
use crate::model::commands::output_file::NewFile;
use crate::model::commands::worker::{Checked, check_in_child};

/// Measure the checking engine: states per second, bytes per state, nodes of decision diagrams, and how these numbers
/// grow with leaders, acceptors, rounds, commands and crashes.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod bench engine
  synod bench engine --json > before.json     and, some commits later,
  synod bench engine --against before.json --plot engine.svg")]
pub(crate) struct Args {
    /// The time limit for each check, in seconds.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    /// Compare with an earlier run, whose --json output is in this file.
    #[arg(long)]
    against: Option<PathBuf>,
    /// The SVG file for a chart of how the number of states and the time grow.
    #[arg(long)]
    plot: Option<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Measured {
    dimension: String,
    value: u32,
    backend: String,
    /// True if the check finished within the time limit.
    complete: bool,
    states: u128,
    seconds: f64,
    states_per_second: f64,
    peak_bytes: Option<u64>,
    bytes_per_state: Option<f64>,
    /// The number of nodes in the decision diagram of all states.
    nodes: Option<usize>,
    peak_nodes: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Json {
    engine: Vec<Measured>,
}

impl Measured {
    fn new(point: &Point, checked: Checked) -> Self {
        let Checked { backend, complete, seconds, peak_bytes, nodes, peak_nodes, .. } = checked;
        let states = checked.unique_states;
        Measured {
            dimension: point.dimension.to_owned(),
            value: point.value,
            backend,
            complete,
            states,
            seconds,
            states_per_second: states as f64 / seconds,
            peak_bytes,
            bytes_per_state: peak_bytes.map(|bytes| bytes as f64 / states as f64),
            nodes,
            peak_nodes,
        }
    }
}

pub(super) fn run(args: &Args) -> Verdict {
    match engine(args) {
        Ok(()) => Verdict::Holds,
        Err((error, verdict)) => fail(error, verdict),
    }
}

/// Runs the checks one after another, so that they do not disturb each other's times.
fn engine(args: &Args) -> Result<(), (String, Verdict)> {
    let bad_use = |error| (error, Verdict::BadUse);
    let before = args.against.as_ref().map(read).transpose().map_err(bad_use)?;
    let drawing = args.plot.as_deref().map(NewFile::at).transpose().map_err(bad_use)?;
    let bars = Bars::new(!args.json);
    let limit = Some(Duration::from_secs(args.limit));
    let mut engine = Vec::new();
    for point in &GRID {
        for backend in [Backend::Explicit, Backend::Symbolic] {
            let bar = bars.add(&format!("{} by {}", point.system.name, backend.name()), None);
            let what = (&point.system, Held::ToProperties, backend);
            let checked = check_in_child(what, limit, &bar).or_timed_out();
            engine.push(Measured::new(point, checked.map_err(|error| (error, Verdict::NotDone))?));
        }
    }
    let drawn = drawing
        .map(|file| file.write(&draw(&engine).map_err(|error| format!("cannot draw: {error}"))?));
    if args.json {
        json(&Json { engine });
    } else {
        show(&engine, before.as_ref());
    }
    drawn.unwrap_or(Ok(())).map_err(|error| (error, Verdict::NotWritten))
}

fn read(path: &PathBuf) -> Result<Json, String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
    let text = fs::read_to_string(path).map_err(|error| failed(&error))?;
    serde_json::from_str(&text).map_err(|error| failed(&error))
}

fn show(engine: &[Measured], before: Option<&Json>) {
    let headings = [
        "bound",
        "",
        "back end",
        "states",
        "seconds",
        "states/s",
        "MB",
        "B/state",
        "nodes",
        "most nodes",
        "times before",
    ];
    let mut rows = table(headings, &[1, 3, 4, 5, 6, 7, 8, 9, 10]);
    rows.may_leave_out(if before.is_some() { &[9, 8, 7, 6] } else { &[10, 9, 8, 7, 6] });
    let dash = || "-".to_owned();
    for one in engine {
        let key = |m: &Measured| (m.dimension.clone(), m.value, m.backend.clone());
        let same = |other: &&Measured| key(other) == key(one) && other.complete && one.complete;
        let earlier = before.and_then(|before| before.engine.iter().find(same));
        let seconds = format!("{:.3}", one.seconds);
        rows.add_row([
            one.dimension.clone(),
            one.value.to_string(),
            one.backend.clone(),
            grouped(one.states),
            if one.complete { seconds } else { format!("over {seconds}") },
            grouped(one.states_per_second as u128),
            one.peak_bytes.map_or_else(dash, |bytes| (bytes / 1_000_000).to_string()),
            one.bytes_per_state.map_or_else(dash, |bytes| format!("{bytes:.4}")),
            one.nodes.map_or_else(dash, grouped),
            one.peak_nodes.map_or_else(dash, grouped),
            earlier.map_or_else(dash, |earlier| format!("{:.2}", one.seconds / earlier.seconds)),
        ]);
    }
    say(rows);
}

fn draw(engine: &[Measured]) -> Result<String, Box<dyn std::error::Error>> {
    let mut dimensions: Vec<&str> = engine.iter().map(|one| one.dimension.as_str()).collect();
    dimensions.dedup();
    let line = |dimension: &str, backend: &str, of: fn(&Measured) -> f64| -> Vec<(u32, f64)> {
        let here = |one: &&Measured| one.dimension == dimension && one.backend == backend;
        let here = engine.iter().filter(here).filter(|one| one.complete);
        here.map(|one| (one.value, of(one))).collect()
    };
    let states = dimensions.iter().map(|dimension| Panel {
        title: format!("states by {dimension}"),
        range: 1.0..1e13,
        lines: vec![("states", line(dimension, "symbolic", |one| one.states as f64))],
    });
    let seconds = dimensions.iter().map(|dimension| Panel {
        title: format!("seconds by {dimension}"),
        range: 1e-3..1e3,
        lines: ["explicit", "symbolic"]
            .map(|backend| (backend, line(dimension, backend, |one| one.seconds.max(1e-3))))
            .into(),
    });
    let panels: Vec<Panel<'_>> = states.chain(seconds).collect();
    plot(&panels, dimensions.len(), 260, 310, &u32::to_string)
}
