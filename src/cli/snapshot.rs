//! `synod snapshot`: saves the state of a cluster to a file, and shows saved states.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Parser, Subcommand};
use serde::Serialize;
use synod_machine::Machine;
use synod_machine::kv::KvStore;

use super::Application;
use super::config::{ConfigFile, check_leader};
use super::output::{Bars, Exit, Verdict, fail, fail_by, grouped, json, say, table, warn};
use super::recover::{doubts, with_advice};
use crate::client::backup::{Backup, BackupError};
use crate::member::rescue::Rescued;
use crate::storage::snapshots::{SnapshotError, SnapshotFile};

/// Save the state of a running cluster to a file, or show what is in such a file.
///
/// `synod init --from` creates a new cluster with a saved state. A running cluster cannot go back to a saved state.
/// Never put a saved state into the data directory of a member: that member would lose all later writes, while the
/// other members would keep them.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod snapshot save monday.snapshot --config prod/cluster.toml
  synod snapshot show monday.snapshot
  synod init again --from monday.snapshot
  synod snapshot rescue n2 rescued.snapshot      after the loss of a majority of disks")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Save(SaveArgs),
    Show(ShowArgs),
    Rescue(RescueArgs),
}

/// Save the state of a running cluster to a new file.
///
/// The saved state includes every command that was acknowledged before the save started. A quorum must confirm that. A
/// command is saved either completely or not at all. The cluster stays available during the save. If the save fails, no
/// incomplete file is left.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod snapshot save monday.snapshot --config prod/cluster.toml
  synod snapshot save monday.snapshot --leader n2 --json")]
struct SaveArgs {
    /// The new file, which must not exist yet.
    #[arg(value_name = "FILE")]
    new: PathBuf,
    #[command(flatten)]
    file: ConfigFile,
    /// The member that sends the state, which must be a leader. The default is the leader with the longest history.
    #[arg(long)]
    leader: Option<String>,
    /// Give up after this many seconds without progress.
    #[arg(long, default_value_t = 5.0, value_parser = super::config::seconds)]
    timeout: f64,
    /// Print one line of JSON.
    #[arg(long)]
    json: bool,
}

/// Check every byte of a saved state, and show what it contains.
///
/// Equal digests mean equal states, even in different clusters.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod snapshot show monday.snapshot
  synod snapshot show monday.snapshot --json")]
struct ShowArgs {
    /// The file with the saved state.
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// Print one line of JSON.
    #[arg(long)]
    json: bool,
}

/// Save what a stopped member knows, after a majority of the cluster's disks is lost.
///
/// The saved state is the member's last snapshot, followed by all later votes of the member. Without a majority, nobody
/// can tell which votes count. So the saved state may contain writes that were never acknowledged, and it lacks
/// acknowledged writes for which only lost members have voted. If a majority of members can still start, start them
/// instead.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod snapshot rescue n2 rescued.snapshot --config prod/cluster.toml
  synod init again --from rescued.snapshot")]
struct RescueArgs {
    /// The name of the stopped member, whose data directory must be on this machine.
    name: String,
    /// The new file, which must not exist yet.
    #[arg(value_name = "FILE")]
    new: PathBuf,
    #[command(flatten)]
    file: ConfigFile,
    /// Take the part that the disk has, even if it cannot have all writes, for example because its votes are lost.
    #[arg(long)]
    partial: bool,
    /// Print one line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    cluster: String,
    id: String,
    /// As in the cluster's file.
    machine: String,
    /// The name of the state machine that the members have run, if the file has it.
    state_machine: Option<String>,
    /// The first instance that the state does not cover.
    until: u64,
    commands: u64,
    clients: usize,
    /// The number of keys, if the state is that of a key-value store.
    keys: Option<usize>,
    bytes: u64,
    digest: String,
}

pub(super) fn run(args: &Args, application: &Application) -> Exit {
    match &args.command {
        Command::Save(args) => save(args),
        Command::Show(args) => Ok(show(&open(&args.path)?, args.json)),
        Command::Rescue(args) => rescue_member(args, application),
    }
}

fn rescue_member(
    RescueArgs { name, new, file, partial, json }: &RescueArgs,
    application: &Application,
) -> Exit {
    let mut config = file.read().map_err(fail_by(Verdict::BadUse))?;
    application.sign(&mut config);
    if new.exists() {
        return Err(fail(BackupError::Exists(new.clone()), Verdict::NotDone));
    }
    let rescued =
        Rescued::read(&config, file.folder(), name, &application.machine(&config), *partial)
            .map_err(|error| fail(with_advice(&error), Verdict::NotDone))?;
    rescued.save(&config, new).map_err(|source| {
        fail(BackupError::File { path: new.clone(), source }, Verdict::NotDone)
    })?;
    warn(format_args!("The state of {name} is saved."));
    doubts(name, &rescued).iter().for_each(warn);
    Ok(show(&open(new)?, *json))
}

/// Opens and checks a saved state, or prints the error and returns the verdict for this error.
pub(super) fn open(path: &Path) -> Result<SnapshotFile, Verdict> {
    SnapshotFile::at(path).map_err(|error| {
        let is_unread = matches!(error, SnapshotError::File(_));
        let verdict = if is_unread { Verdict::BadUse } else { Verdict::Fails };
        fail(format_args!("{}: {error}", path.display()), verdict)
    })
}

fn save(args: &SaveArgs) -> Exit {
    let mut config = args.file.read().map_err(fail_by(Verdict::BadUse))?;
    if args.leader.is_some() {
        config = config.current();
    }
    check_leader(&config, args.leader.as_deref()).map_err(fail_by(Verdict::BadUse))?;
    let within = Duration::from_secs_f64(args.timeout);
    let backup = Backup { config: &config, leader: args.leader.as_deref(), within };
    let bar = Bars::new(!args.json).add("bytes saved", Some(0));
    let saved = backup.save(&args.new, |come, all| {
        bar.set_length(all);
        bar.set_position(come);
    });
    bar.finish_and_clear();
    Ok(show(&saved.map_err(fail_by(Verdict::NotDone))?, args.json))
}

fn show(file: &SnapshotFile, as_json: bool) -> Verdict {
    let cluster = file.cluster();
    let state_machine = file.origin().machine.as_ref();
    let machine = state_machine.unwrap_or(&cluster.machine);
    let keys = if *machine == Machine::Kv.to_string() {
        match file.machine(&Machine::Kv.start()) {
            Ok(machine) => machine.downcast_ref::<KvStore>().map(KvStore::count),
            // A program that embeds `synod` may use this name for a state machine of its own.
            Err(_) => None,
        }
    } else {
        None
    };
    let report = Report {
        cluster: cluster.name.clone(),
        id: cluster.id.to_string(),
        machine: cluster.machine.clone(),
        state_machine: state_machine.cloned(),
        until: file.until().0,
        commands: file.applied(),
        clients: file.sessions(),
        keys,
        bytes: file.bytes(),
        digest: file.digest().to_string(),
    };
    if as_json {
        json(&report);
        return Verdict::Holds;
    }
    let mut rows = table(["state of", &cluster.called()], &[]);
    rows.add_row(["machine", machine]);
    rows.add_row(["instances", &format!("all below {}", grouped(report.until))]);
    rows.add_row(["commands", &grouped(report.commands)]);
    rows.add_row(["clients remembered", &grouped(report.clients)]);
    report.keys.iter().for_each(|keys| rows.add_row(["keys", &grouped(*keys)]));
    rows.add_row(["bytes", &grouped(report.bytes)]);
    rows.add_row(["digest", &report.digest]);
    say(rows);
    Verdict::Holds
}
