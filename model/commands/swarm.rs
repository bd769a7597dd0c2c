//! `synod check swarm` and `synod check merge`: take random walks through systems that are too large to visit all their
//! states. Any job scheduler can distribute the walks over many machines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{env, fs};

use clap::Parser;
use serde::{Deserialize, Serialize};
use synod_checker::engine::swarm::Walks;
use synod_checker::engine::universe::DiskModel;
use synod_paxos::Paxos;
use synod_systems::progress;
use synod_systems::properties::Kind;
use synod_systems::system::System;
use synod_systems::systems::{LARGE, LARGEST, systems};
use synod_systems::walk::{Swarm, walk};

use super::check::find_among;
use super::output_file::NewFile;
use crate::cli::output::{Bars, Exit, Verdict, fail_by, grouped, json, say, table};

/// Take random walks through a large system, and look for violations.
///
/// Random walks can find a fault, but cannot prove that there is none.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod check swarm everything --walks 10000
  synod check swarm everything --walks 10000 --shard 3/8 --output part-3.json
  synod check merge part-*.json

In a Slurm array, or an indexed job of Kubernetes, --shard need not be given: the part is taken
from SLURM_ARRAY_TASK_ID, SLURM_ARRAY_TASK_MIN and SLURM_ARRAY_TASK_COUNT, or from
JOB_COMPLETION_INDEX and JOB_COMPLETIONS, which the job's template must set.")]
pub(crate) struct Args {
    /// The system to explore: everything, everything-flexible, member-everything, member-everything-on-disk, or a
    /// system that `synod check --list` prints.
    system: String,
    /// The number of walks in all parts together.
    #[arg(long, default_value_t = 1000)]
    walks: u64,
    /// The maximum number of steps of each walk.
    #[arg(long, default_value_t = 500)]
    steps: usize,
    /// The seed of all walks.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Look for dead ends, and probe the hypotheses of progress, in place of the system's properties.
    #[arg(long)]
    progress: bool,
    /// Take only part i of n. The number i counts from 0.
    #[arg(long, value_name = "i/n", value_parser = parse_part)]
    shard: Option<(u64, u64)>,
    /// Write the results to this file, for `synod check merge`.
    #[arg(long)]
    output: Option<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

/// Merge the results from several parts of the random walks.
#[derive(Debug, Parser)]
#[command(after_help = "Example:
  synod check merge part-*.json")]
pub(super) struct MergeArgs {
    /// The files with the results of the separate parts of the random walks.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(super) fn parse_part(text: &str) -> Result<(u64, u64), String> {
    let (part, parts) = text.split_once('/').ok_or("say i/n, as in 3/8")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("'{text}': {error}"));
    check_part((number(part)?, number(parts)?))
}

fn check_part((part, parts): (u64, u64)) -> Result<(u64, u64), String> {
    if part < parts {
        return Ok((part, parts));
    }
    Err(format!("there is no part {part} of {parts}: parts are counted from 0"))
}

/// The part of the walks that a job scheduler has assigned to this process, if any.
fn part_from(variable: impl Fn(&str) -> Option<String>) -> Result<Option<(u64, u64)>, String> {
    let number = |name: &str| -> Result<Option<u64>, String> {
        let Some(text) = variable(name) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| format!("{name} is '{text}', which is no number"))
    };
    let slurm = (number("SLURM_ARRAY_TASK_ID")?, number("SLURM_ARRAY_TASK_COUNT")?);
    let first = number("SLURM_ARRAY_TASK_MIN")?.unwrap_or(0);
    let kubernetes = (number("JOB_COMPLETION_INDEX")?, number("JOB_COMPLETIONS")?);
    let part = match (slurm, kubernetes) {
        ((Some(id), Some(count)), _) => (id.saturating_sub(first), count),
        (_, (Some(index), Some(count))) => (index, count),
        (_, (Some(_), None)) => {
            return Err("JOB_COMPLETION_INDEX is set, but JOB_COMPLETIONS is not: set it to the \
                        number of parts in the job's template, or give --shard i/n"
                .to_owned());
        }
        _ => return Ok(None),
    };
    check_part(part).map(Some)
}

/// The results of one part of the walks, or of several merged parts.
#[derive(Debug, Serialize, Deserialize)]
struct Seen {
    system: String,
    bounds: String,
    seed: u64,
    /// True if the walks have judged the properties of progress.
    #[serde(default)]
    progress: bool,
    all_walks: u64,
    parts: BTreeSet<u64>,
    of_parts: u64,
    walks: u64,
    steps: u64,
    ended: u64,
    /// Always false, because random walks do not visit all states.
    exhausted: bool,
    #[serde(rename = "situations")]
    local_states: BTreeSet<u64>,
    properties: BTreeMap<String, SeenProperty>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SeenProperty {
    kind: String,
    /// The number of the first walk in which the property had a finding, and a description of that walk.
    found: Option<(u64, String)>,
}

impl SeenProperty {
    fn is_violated(&self) -> bool {
        [Kind::Always, Kind::AlwaysWithHistory].iter().any(|kind| kind.name() == self.kind)
            && self.found.is_some()
    }
}

impl Seen {
    fn new(system: &System, args: &Args, (part, parts): (u64, u64), swarm: &Swarm) -> Self {
        let property =
            |(property, found): &(&synod_systems::properties::Property, Option<(u64, _)>)| {
                let found: Option<&(u64, synod_systems::trace::Trace)> = found.as_ref();
                let found = found.map(|(walk, trace)| (*walk, trace.to_string()));
                (
                    property.name.to_owned(),
                    SeenProperty { kind: property.kind.name().to_owned(), found },
                )
            };
        let swarmed = &swarm.swarmed;
        Seen {
            system: system.name.to_owned(),
            bounds: system.bounds.to_string(),
            seed: args.seed,
            progress: args.progress,
            all_walks: args.walks,
            parts: [part].into(),
            of_parts: parts,
            walks: swarmed.walks,
            steps: swarmed.steps,
            ended: swarmed.ended,
            exhausted: false,
            local_states: swarmed.local_states.clone(),
            properties: swarm.found.iter().map(property).collect(),
        }
    }

    /// Merges the results of two parts of the random walks. The two results must come from different parts of the same
    /// set of random walks.
    fn and(mut self, other: Seen) -> Result<Seen, String> {
        let walks = |seen: &Seen| {
            (seen.system.clone(), seen.bounds.clone(), seen.seed, seen.all_walks, seen.of_parts)
        };
        if walks(&self) != walks(&other) || self.progress != other.progress {
            return Err("they are not parts of the same walks".to_owned());
        }
        if let Some(part) = self.parts.intersection(&other.parts).next() {
            return Err(format!("part {part} comes twice"));
        }
        self.parts.extend(other.parts);
        self.walks += other.walks;
        self.steps += other.steps;
        self.ended += other.ended;
        self.local_states.extend(other.local_states);
        for (name, theirs) in other.properties {
            let ours = self.properties.entry(name).or_insert_with(|| theirs.clone());
            let first = [ours.found.take(), theirs.found].into_iter().flatten().min();
            ours.found = first;
        }
        Ok(self)
    }

    fn show(&self) {
        say(format_args!("{}: {}\n", self.system, self.bounds));
        let headings = ["property", "", "found in walk"];
        let mut rows = table(headings, &[2]);
        for (name, property) in &self.properties {
            let walk = property.found.as_ref().map_or("-".to_owned(), |(walk, _)| walk.to_string());
            rows.add_row([name.clone(), property.kind.clone(), walk]);
        }
        say(&rows);
        say(format_args!(
            "\n{} walks of {}, {} steps, {} situations of actors; {} of {} parts. NOT exhausted.",
            grouped(self.walks),
            grouped(self.all_walks),
            grouped(self.steps),
            grouped(self.local_states.len()),
            self.parts.len(),
            self.of_parts,
        ));
        for (name, property) in self.properties.iter().filter(|(_, seen)| seen.is_violated()) {
            let shown = property.found.as_ref().map_or("", |(_, trace)| trace);
            say(format_args!("\n'{name}' is violated:\n{shown}"));
        }
    }

    fn end(&self, as_json: bool) -> Verdict {
        if as_json {
            json(self);
        } else {
            self.show();
        }
        (!self.properties.values().any(SeenProperty::is_violated)).into()
    }
}

pub(super) fn run(args: &Args) -> Exit {
    let system = find_among(LARGE.iter().chain(systems()).chain(&LARGEST), &args.system)
        .map_err(fail_by(Verdict::BadUse))?;
    let part = args.shard.map_or_else(|| part_from(|name| env::var(name).ok()), |p| Ok(Some(p)));
    let part = part.map_err(fail_by(Verdict::BadUse))?.unwrap_or((0, 1));
    let output =
        args.output.as_deref().map(NewFile::at).transpose().map_err(fail_by(Verdict::BadUse))?;
    let walks = Walks { seed: args.seed, walks: args.walks, steps: args.steps, part };
    let bar = Bars::new(!args.json).add(system.name, None);
    let properties: Vec<_> = match args.progress {
        true => progress::properties_of(system).collect(),
        false => system.properties().collect(),
    };
    let on_steps = |steps| bar.set_position(steps);
    let swarm = walk(system, properties, &Paxos, DiskModel::Sound, walks, &on_steps);
    bar.finish_and_clear();
    let seen = Seen::new(system, args, part, &swarm.map_err(fail_by(Verdict::NotDone))?);
    let verdict = seen.end(args.json);
    if let Some(file) = output {
        write(&file, &seen).map_err(fail_by(Verdict::NotWritten))?;
    }
    Ok(verdict)
}

fn write(file: &NewFile, seen: &Seen) -> Result<(), String> {
    file.write(&serde_json::to_string(seen).map_err(|error| error.to_string())?)
}

fn read(path: &PathBuf) -> Result<Seen, String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
    let text = fs::read_to_string(path).map_err(|error| failed(&error))?;
    serde_json::from_str(&text).map_err(|error| failed(&error))
}

pub(super) fn merge(args: &MergeArgs) -> Exit {
    let mut joined: Option<Seen> = None;
    for path in &args.files {
        let both = read(path).and_then(|seen| match joined.take() {
            None => Ok(seen),
            Some(before) => before.and(seen).map_err(|why| format!("{}: {why}", path.display())),
        });
        joined = Some(both.map_err(fail_by(Verdict::BadUse))?);
    }
    joined.map(|seen| seen.end(args.json)).ok_or(Verdict::BadUse)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(set: &[(&str, &str)]) -> Result<Option<(u64, u64)>, String> {
        let value = |name: &str| set.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned());
        part_from(value)
    }

    #[test]
    fn schedulers_say_which_part_it_is() {
        assert_eq!(from(&[]), Ok(None));
        let slurm = [
            ("SLURM_ARRAY_TASK_ID", "7"),
            ("SLURM_ARRAY_TASK_COUNT", "4"),
            ("SLURM_ARRAY_TASK_MIN", "5"),
        ];
        assert_eq!(from(&slurm), Ok(Some((2, 4))));
        let kubernetes = [("JOB_COMPLETION_INDEX", "3"), ("JOB_COMPLETIONS", "8")];
        assert_eq!(from(&kubernetes), Ok(Some((3, 8))));
        assert!(from(&kubernetes[..1]).unwrap_err().contains("JOB_COMPLETIONS is not"));
        assert!(from(&[("JOB_COMPLETION_INDEX", "x")]).unwrap_err().contains("no number"));
    }

    #[test]
    fn parts_are_counted_from_zero() {
        assert_eq!(parse_part("3/8"), Ok((3, 8)));
        for bad in ["8/8", "1", "a/2", "1/0", "-1/2"] {
            assert!(parse_part(bad).is_err(), "{bad}");
        }
    }
}
