//! `synod inspect`: shows the contents of journals, and checks them.

use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use clap::Parser;
use serde::Serialize;
use synod_base::text::counted;
use synod_paxos::{Ballot, Decree, Instance, Record, Vote};

use super::application::for_operator;
use super::output::{Exit, Verdict, fail_by, grouped, json, say, table, warn, with_options};
use crate::env::folder::Directory;
use crate::membership::Membership;
use crate::membership::names::{NamedBallot, NamedRecord, Names};
use crate::membership::party::ROLE_KINDS;
use crate::storage::epoch;
use crate::storage::journal::disk::{Inspected, JournalError, inspect};

/// Show the contents of a journal, and check every byte of it. This command does not change the journals.
///
/// The member that owns the journals may be running. The exit code is 0 if all journals are sound, and 2 if the folder
/// does not belong to a member. The exit code is 1 if a journal is damaged or missing, and the output then shows the
/// error with which the member would stop.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod inspect local/data/n1                        all roles of a member
  synod inspect local/data/n1/acceptor --records     each record, in the order of writing
  synod inspect local/data/n1 --json")]
pub(super) struct Args {
    /// The data folder of a member, or of one of its roles.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// List each record.
    #[arg(long)]
    records: bool,
    /// Print one line of JSON: an object for one journal, or an array for several journals.
    #[arg(long)]
    json: bool,
}

/// If a journal seems to be damaged in a different way at each read, it is read at most this many times.
const LOOKS: usize = 8;
/// The time between two reads, which is far longer than one write of a member takes.
const MOMENT: Duration = Duration::from_millis(100);
/// The maximum number of bytes of a command that are shown.
const SHOWN: usize = 60;

#[derive(Serialize)]
struct Report {
    directory: PathBuf,
    sound: bool,
    /// The error with which the member would stop if it started with this journal.
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<Damage>,
    #[serde(flatten)]
    contents: Option<Contents>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Damage {
    file: String,
    byte: usize,
    /// The number of the last sound entry before the damage, counted from 1; all earlier entries are sound too. The
    /// number of the last sound entry is 0 if no entry is sound, and null if it is not known.
    last_sound_entry: Option<u64>,
}

struct Unsound {
    error: String,
    damage: Option<Damage>,
}

impl From<JournalError> for Unsound {
    fn from(error: JournalError) -> Self {
        let words = for_operator(&with_options(&error));
        let damage = match error {
            JournalError::Damaged { file, at, sound, .. } => {
                Some(Damage { file, byte: at, last_sound_entry: sound })
            }
            _ => None,
        };
        Unsound { error: words, damage }
    }
}

#[derive(Serialize)]
struct Contents {
    cluster: String,
    member: String,
    segments: u64,
    segment_bytes: usize,
    used_bytes: usize,
    /// The size in bytes of an incomplete batch, which the member clears at its next start.
    torn_bytes: usize,
    entries: u64,
    rounds: u64,
    promises: u64,
    votes: u64,
    last_round: Option<u32>,
    /// The highest ballot that the acceptor has promised: a round, and the member whose leader owns the ballot.
    highest_promise: Option<NamedBallot>,
    /// The first and the last instance that the acceptor has voted in.
    instances: Option<(Instance, Instance)>,
    /// The acceptor has deleted its votes below this instance.
    trimmed: Option<Instance>,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<Vec<NamedRecord>>,
}

pub(super) fn run(args: &Args) -> Exit {
    let directories = journals(&args.directory).map_err(fail_by(Verdict::BadUse))?;
    let reports: Vec<Report> = directories.into_iter().map(|it| look(it, args.records)).collect();
    if args.json {
        match reports.as_slice() {
            [report] => json(report),
            several => json(&several),
        }
    } else {
        reports.iter().for_each(show);
    }
    Ok(reports.iter().all(|report| report.sound).into())
}

/// The journals in a folder: one for each role of a member, or only the journal in the folder itself.
fn journals(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let roles = ROLE_KINDS.map(|part| directory.join(part.name()));
    let roles: Vec<PathBuf> = roles.into_iter().filter(|role| role.is_dir()).collect();
    if !roles.is_empty() {
        return Ok(roles);
    }
    let shown = directory.display();
    let is_journal = |it: io::Result<DirEntry>| {
        it.is_ok_and(|it| it.file_name().to_str().is_some_and(belongs_to_a_journal))
    };
    let named = ROLE_KINDS.iter().any(|part| directory.ends_with(part.name()));
    let take = "take one like local/data/n1, or local/data/n1/acceptor";
    match fs::read_dir(directory) {
        Err(error) => Err(format!("cannot look into {shown}: {error}; {take}")),
        Ok(mut files) => match named || files.any(is_journal) {
            true => Ok(vec![directory.to_owned()]),
            false => Err(format!(
                "{shown} is no data directory of a member or of a role, for there is no journal in it: {take}"
            )),
        },
    }
}

fn belongs_to_a_journal(name: &str) -> bool {
    name == "identity" || name.starts_with("journal-")
}

fn look(directory: PathBuf, records: bool) -> Report {
    match verify(&directory) {
        Ok(inspected) => {
            let contents =
                Some(Contents::new(inspected, epoch::load(&Directory::look(&directory)), records));
            Report { directory, sound: true, error: None, damage: None, contents }
        }
        Err(Unsound { error, damage }) => {
            Report { directory, sound: false, error: Some(error), damage, contents: None }
        }
    }
}

/// Reads a journal. A half-written batch of a running member looks like damage, so an error counts only if the next
/// read finds the same error.
fn verify(directory: &Path) -> Result<Inspected, Unsound> {
    let folder = Directory::look(directory);
    let mut before = String::new();
    for _ in 0..LOOKS {
        let error = match inspect(&folder) {
            Ok(inspected) => return Ok(inspected),
            Err(error) => Unsound::from(error),
        };
        if error.error == before {
            return Err(error);
        }
        before = error.error;
        thread::sleep(MOMENT);
    }
    let error = format!(
        "a node is writing here, so that nothing can be said: look again, or stop it first; the last \
         look has found: {before}"
    );
    Err(Unsound { error, damage: None })
}

impl Contents {
    fn new(
        Inspected { cluster, member, identity, segment, used, recovered }: Inspected,
        membership: Option<Membership>,
        listed: bool,
    ) -> Self {
        let records = recovered.storage.unwrap_or_default().0;
        let names = membership
            .or(identity.as_ref().map(Membership::from))
            .as_ref()
            .map(Names::of)
            .unwrap_or_default();
        let counted = Counted::of(&records);
        Contents {
            cluster,
            member,
            segments: recovered.segments,
            segment_bytes: segment,
            used_bytes: used,
            torn_bytes: recovered.torn,
            entries: recovered.entries,
            rounds: counted.rounds,
            promises: counted.promises,
            votes: counted.votes,
            last_round: counted.last_round,
            highest_promise: names.ballot(counted.highest_promise),
            instances: counted.instances,
            trimmed: counted.trimmed,
            records: listed.then(|| records.iter().flat_map(|it| names.records(it)).collect()),
        }
    }
}

/// A summary of the records in a journal.
#[derive(Default)]
struct Counted {
    rounds: u64,
    promises: u64,
    votes: u64,
    last_round: Option<u32>,
    highest_promise: Ballot,
    instances: Option<(Instance, Instance)>,
    trimmed: Option<Instance>,
}

impl Counted {
    fn of(records: &[Record]) -> Self {
        let mut counted = Counted::default();
        records.iter().for_each(|record| counted.count(record));
        counted
    }

    fn count(&mut self, record: &Record) {
        match record {
            Record::In(_, inner) => self.count(inner),
            Record::Began(_) | Record::Released(_) => {}
            Record::Round(round) => {
                self.rounds += 1;
                self.last_round = self.last_round.max(Some(*round));
            }
            Record::Promised(ballot) => {
                self.promises += 1;
                self.highest_promise = self.highest_promise.max(*ballot);
            }
            Record::Trimmed(until) => self.trimmed = self.trimmed.max(Some(*until)),
            // Snapshots are in separate files.
            Record::Snapshot(_) | Record::Machine(_) => {}
            // A vote is also a promise.
            Record::Voted(_) | Record::VotedBatch(_) => {
                for Vote { instance, ballot, .. } in record.votes() {
                    self.votes += 1;
                    self.highest_promise = self.highest_promise.max(ballot);
                    let (first, last) = self.instances.unwrap_or((instance, instance));
                    self.instances = Some((first.min(instance), last.max(instance)));
                }
            }
        }
    }
}

fn show(report: &Report) {
    let directory = report.directory.display();
    let mut shown = table(["journal", &directory.to_string()], &[]);
    let Some(contents) = &report.contents else {
        if let Some(Damage { file, byte, last_sound_entry }) = &report.damage {
            shown.add_row(["damaged", &format!("{file}, at byte {}", grouped(*byte as u64))]);
            let last = last_sound_entry.map_or("not known".to_owned(), |last| match last {
                0 => "none".to_owned(),
                last => grouped(last),
            });
            shown.add_row(["last sound entry", &last]);
        }
        shown.add_row(["verdict", "cannot be used"]);
        say(format_args!("{shown}\n"));
        let error = report.error.as_deref().unwrap_or_default();
        return warn(format_args!("synod: {directory}: {error}"));
    };
    let Contents { cluster, member, segments, segment_bytes, used_bytes, entries, .. } = contents;
    let kinds = [
        counted(contents.rounds, "round"),
        counted(contents.promises, "promise"),
        counted(contents.votes, "vote"),
    ];
    let torn = match contents.torn_bytes {
        0 => None,
        torn => Some(format!(
            "{}, of a batch that nobody was told of; the next start clears them, \
             unless a node is writing them now",
            counted(torn as u64, "byte")
        )),
    };
    let voted = contents.instances.map(|(first, last)| format!("instances {first} to {last}"));
    let or_none = |it: Option<String>| it.unwrap_or_else(|| "none".to_owned());
    let rows = [
        ("cluster", cluster.clone()),
        ("member", member.clone()),
        ("segments", format!("{} of up to {} bytes", grouped(segments), grouped(segment_bytes))),
        ("in use", counted(*used_bytes as u64, "byte")),
        ("torn", or_none(torn)),
        ("entries", grouped(entries)),
        ("records", kinds.join(", ")),
        ("last round", or_none(contents.last_round.map(grouped))),
        ("highest promise", or_none(contents.highest_promise.as_ref().map(NamedBallot::to_string))),
        ("voted in", or_none(voted)),
        ("trimmed below", or_none(contents.trimmed.map(|until| grouped(until.0)))),
        ("verdict", "sound".to_owned()),
    ];
    for (name, value) in rows {
        shown.add_row([name, &value]);
    }
    say(format_args!("{shown}\n"));
    for (number, record) in (1u64..).zip(contents.records.iter().flatten()) {
        say(format_args!("{number:>8}  {}", in_words(record)));
    }
}

/// Describes a record, with the first bytes of its command.
fn in_words(record: &NamedRecord) -> String {
    let NamedRecord::Voted { decree: Decree::Command(command), .. } = record else {
        return record.to_string();
    };
    let begins = command.payload.get(..SHOWN).unwrap_or(&command.payload).escape_ascii();
    let more = if command.payload.len() > SHOWN { "..." } else { "" };
    format!("{record}, {} bytes: {begins}{more}", command.payload.len())
}
