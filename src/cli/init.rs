//! `synod init`: creates a new cluster.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use synod_paxos::AnyStateMachine;

use super::Application;
use super::bytes::for_shell;
use super::output::{Exit, Verdict, fail, fail_by, grouped, say};
use super::restore::{Restore, StateFile, convert, explain_revision};
use super::snapshot::open;
use crate::config::key_file::{KEY_FILE, KeyFile};
use crate::config::sample::{begin_with, with_key_file, with_tolerant_timing, without_keys};
use crate::config::{Address, BEGINS, ClusterConfig, ConfigError, MemberConfig, check_name};
use crate::env::Environment;
use crate::member::Member;
use crate::storage::snapshots::SnapshotFile;
use crate::system::files::sync_folder;

/// Create a new cluster.
///
/// Without --host, all members run on this machine, and the command writes the configuration file and an empty journal
/// for each role. With --host, one member runs on each machine, and the command writes no journals.
/// The secret keys of the cluster are in cluster.keys beside the configuration file.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod init local
  synod init five --members 5 --port 7501
  synod init prod --host node1.example.org --host node2.example.org --host node3.example.org
  synod init again --from monday.snapshot")]
pub(super) struct Args {
    #[command(flatten)]
    layout: Layout,
    /// Start the new cluster with the state in this file, which `synod snapshot save` has written. The old cluster does
    /// not change. The new cluster gets a new id, and numbers its log above that of the old one.
    #[arg(long = "from", value_name = "FILE")]
    state: Option<PathBuf>,
    /// Raise the revision of the saved state by exactly this much, if the state machine has revisions of its own. All
    /// earlier revisions then count as compacted. By default, a backup of synod goes on above all revisions that the old
    /// cluster can have had, and that of another program keeps its revision.
    #[arg(long, value_name = "N", requires = "state")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=MAX_BUMP))]
    bump_revision: Option<u64>,
    /// Keep the revision and the history of the saved state. Clients that have seen a later revision of the old cluster
    /// may then miss changes, and a lock may get a lower revision than its last holder had.
    #[arg(long, requires = "state", conflicts_with = "bump_revision")]
    keep_revision: bool,
}

/// Many clients keep numbers in a double, which is exact up to here.
const MAX_BUMP: u64 = 1 << 53;

/// The usual port of a leader.
pub(super) const PORT: u16 = 7101;

/// The name and the machines of a new cluster.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Layout {
    /// The name of the cluster. The command creates a folder with this name, which must not exist yet.
    name: String,
    /// The number of members. Each member is both a leader and an acceptor.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    members: u16,
    /// The name or the address of a machine that runs a member. Repeat the option for each machine. The members use the
    /// same two ports on all machines.
    #[arg(long = "host", value_name = "HOST", conflicts_with = "members")]
    hosts: Vec<String>,
    /// The lowest port that a member uses. Each member uses two ports.
    #[arg(long, default_value_t = PORT, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
    /// Create no keys, for a cluster on this machine. It encrypts all the same, but whoever knows its id can read and write.
    #[arg(long)]
    no_keys: bool,
    /// It has no effect, because all traffic is encrypted.
    #[arg(long, conflicts_with = "no_keys", hide = true)]
    encrypted: bool,
    #[arg(skip)]
    has_tolerant_timing: bool,
}

impl Layout {
    /// Returns the same layout, with the timing for real machines even if all members are on this one.
    pub(super) fn with_tolerant_timing(&self) -> Self {
        Layout { has_tolerant_timing: true, ..self.clone() }
    }
}

pub(super) fn run(args: &Args, application: &Application) -> Exit {
    let Some(path) = &args.state else { return found(&args.layout, None, application) };
    let converted = convert(path, application)?;
    let file = converted.as_ref().map_or(path.as_path(), StateFile::path);
    let backup = open(file)?;
    let restore = Restore { path, backup: &backup, application };
    restore.check()?;
    let has_revision = application.own_machine().is_some_and(AnyStateMachine::has_revision);
    // The backup of another program is the way in from it, and its clients go on where they were.
    let is_raised_by_default = has_revision && converted.is_none() && !args.keep_revision;
    if args.bump_revision.is_none() && !is_raised_by_default {
        return found(&args.layout, Some((file, &backup)), application);
    }
    let (file, revision) = restore.bumped(args.bump_revision)?;
    let verdict = found(&args.layout, Some((file.path(), &open(file.path())?)), application)?;
    explain_revision(revision);
    Ok(verdict)
}

/// Creates a cluster, which begins with the state in this file if there is one.
pub(super) fn found(
    args: &Layout,
    state: Option<(&Path, &SnapshotFile)>,
    application: &Application,
) -> Exit {
    check_name(&args.name, "a cluster, and of its folder").map_err(fail_by(Verdict::BadUse))?;
    let machines = machines(&args.hosts, args.port).map_err(fail_by(Verdict::BadUse))?;
    if args.no_keys && !machines.iter().all(|(leader, _)| leader.is_loopback()) {
        let why =
            "--no-keys is only for a cluster on one machine, at loopback addresses: leave it out";
        return Err(fail(why, Verdict::BadUse));
    }
    let mut ports = u32::from(args.port)..;
    let text = match args.hosts.is_empty() {
        true => without_keys(&args.name, args.members, || ports.next().unwrap_or_default()),
        false => ClusterConfig::sample_on(&args.name, &machines),
    };
    let mut text =
        text.map_err(|error| fail(format_args!("cannot draw an id: {error}"), Verdict::NotDone))?;
    if args.has_tolerant_timing || application.has_tolerant_timing {
        text = with_tolerant_timing(&text);
    }
    let mut first = None;
    if let Some((_, state)) = state {
        let now = Environment::system().since_1970();
        text = begin_with(&text, &state.cluster().machine, state.begins(now));
        first = Some((state.first_instance(now), now));
    }
    // The user has not seen the generated text, so the line number of an error would not help.
    let config: ClusterConfig =
        text.parse().map_err(|ConfigError { what, .. }| fail(what, Verdict::BadUse))?;
    let folder = PathBuf::from(&args.name);
    if let Err(error) = fs::create_dir(&folder) {
        let name = folder.display();
        return Err(match error.kind() {
            ErrorKind::AlreadyExists => fail(
                format_args!(
                    "cannot make {name}: it exists already; nothing was changed; take another name, \
                     or remove it"
                ),
                Verdict::BadUse,
            ),
            _ => fail(
                format_args!("cannot make {name}: {error}; nothing was changed"),
                Verdict::NotWritten,
            ),
        });
    }
    let here = if args.hosts.is_empty() { config.members.as_slice() } else { &[] };
    let state = state.map(|(path, _)| path);
    if let Err(error) = fill(&folder, &text, args, state, &config, here) {
        // This command has just created the folder, so the folder contains only incomplete files.
        let left = match fs::remove_dir_all(&folder) {
            Ok(()) => "nothing is left of it".to_owned(),
            Err(error) => format!("{} is incomplete: {error}; remove it", folder.display()),
        };
        return Err(fail(format_args!("{error}; {left}"), Verdict::NotWritten));
    }
    explain(&folder.join("cluster.toml"), &config, args, application.name);
    if let Some((first, now)) = first {
        explain_numbers(first.0, now);
    }
    Ok(Verdict::Holds)
}

/// Says at which instance the log of a restored cluster goes on, at this time since 1970.
fn explain_numbers(first: u64, now: Duration) {
    say(format_args!(
        "\nThe log goes on at instance {}, above those of the old cluster.",
        grouped(first)
    ));
    if let Some(ahead) = Duration::from_micros(first).checked_sub(now).filter(|it| !it.is_zero()) {
        say(format_args!(
            "That is ahead of the clock: for {} more minutes, another restore may get lower numbers than this one.",
            grouped(ahead.as_secs() / 60 + 1)
        ));
    }
}

/// The two addresses on each machine: one for the leader, and one for the acceptor.
fn machines(hosts: &[String], port: u16) -> Result<Vec<(Address, Address)>, String> {
    let mut seen = BTreeSet::new();
    if let Some(twice) = hosts.iter().find(|host| !seen.insert(*host)) {
        let shown = twice.escape_debug();
        return Err(format!("--host {shown} stands there twice: each machine runs one member"));
    }
    hosts.iter().map(|host| Ok((address(host, port)?, address(host, port + 1)?))).collect()
}

/// The address of a port on the machine that `--host` names.
pub(super) fn address(host: &str, port: u16) -> Result<Address, String> {
    let bracketed = host.parse::<Ipv6Addr>().map(|ip| format!("[{ip}]"));
    let written = bracketed.unwrap_or_else(|_| host.to_owned());
    format!("{written}:{port}").parse::<Address>().map_err(|()| {
        let shown = host.escape_debug();
        format!("--host {shown} is no machine: say its name or its address, without a port")
    })
}

/// Creates a file that only the current user can read. Without keys, whoever reads the configuration can
/// use the cluster like a member.
fn create_private(path: &Path) -> io::Result<File> {
    crate::system::files::private().create_new(true).open(path)
}

/// Writes the configuration file, the initial state of the cluster, and the journals of the members on this machine.
fn fill(
    folder: &Path,
    text: &str,
    layout: &Layout,
    state: Option<&Path>,
    config: &ClusterConfig,
    here: &[MemberConfig],
) -> Result<(), String> {
    let cannot =
        |path: &Path, error: io::Error| format!("cannot write {}: {error}", path.display());
    let (file, begins) = (folder.join("cluster.toml"), folder.join(BEGINS));
    let (keys, mut text) = (folder.join(KEY_FILE), text.to_owned());
    if !layout.no_keys {
        let new = KeyFile::draw(None).map_err(|error| cannot(&keys, error))?;
        let written = new.write(&keys).and_then(|()| keys.canonicalize());
        text = with_key_file(&text, &written.map_err(|error| cannot(&keys, error))?);
    }
    let write = |mut file: File| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    create_private(&file).and_then(write).map_err(|error| cannot(&file, error))?;
    if let Some(state) = state {
        let copy = |mut to: File| {
            io::copy(&mut File::open(state)?, &mut to)?;
            to.sync_all()
        };
        create_private(&begins).and_then(copy).map_err(|error| cannot(&begins, error))?;
    }
    sync_folder(folder).map_err(|error| cannot(folder, error))?;
    sync_folder(Path::new(".")).map_err(|error| cannot(folder, error))?;
    let mut names = here.iter().map(|member| &member.name);
    names
        .try_for_each(|name| Member::create(config, folder, name))
        .map_err(|error| error.to_string())
}

fn explain(
    file: &Path,
    config: &ClusterConfig,
    Layout { hosts, no_keys, .. }: &Layout,
    program: &str,
) {
    let (file, count) = (file.display(), config.members.len());
    if hosts.is_empty() {
        say(format_args!("{file} is written. Start its members, each in a terminal:\n"));
        for member in &config.members {
            say(format_args!("  {program} node {} --config {}", member.name, for_shell(&file)));
        }
    } else {
        let beside: Vec<&str> = (!no_keys)
            .then_some(KEY_FILE)
            .into_iter()
            .chain(config.begins.map(|_| BEGINS))
            .collect();
        let what = if beside.is_empty() {
            "it".to_owned()
        } else {
            format!("it with {}", beside.join(" and "))
        };
        say(format_args!("{file} is written.\nCopy {what} to all machines, and start there:\n"));
        let width = hosts.iter().map(String::len).max().unwrap_or_default();
        for (member, host) in config.members.iter().zip(hosts) {
            let name = &member.name;
            say(format_args!("  {host:width$}  {program} node {name} --config cluster.toml --new"));
        }
        say("\n--new is for the very first start only. docs/machines.md tells more.");
    }
    match no_keys {
        true => {
            say("\nOnly your user can read the file: whoever has it can read and write the store.")
        }
        false => say(format_args!(
            "\nOnly your user can read {KEY_FILE}: whoever has it can do everything.\n`synod auth export` writes keys for clients."
        )),
    }
    let others = count.saturating_sub(1);
    let first = if others == 0 { 1 } else { others / 2 + 2 };
    say(format_args!("\nThe first time, {first} of the {count} must be up before they take part."));
    say(failures(count));
}

fn failures(count: usize) -> String {
    let others = count.saturating_sub(1);
    let stands = match others / 2 {
        0 => "none of them may be down".to_owned(),
        down => format!("{down} of the {count} may be down"),
    };
    let odd = match count.is_multiple_of(2) {
        true => format!("; {count} stand no more failures than {others} would"),
        false => String::new(),
    };
    format!("From then on, {stands}{odd}.")
}

#[cfg(test)]
mod tests {
    use super::{failures, machines};

    fn machine(host: &str) -> Result<String, String> {
        let machines = machines(&[host.to_owned()], 7101)?;
        Ok(machines.iter().map(|(leader, acceptor)| format!("{leader} {acceptor}")).collect())
    }

    #[test]
    fn a_host_is_a_name_or_an_address_without_a_port() {
        for (host, expected) in [
            ("node-1.example.org", "node-1.example.org:7101 node-1.example.org:7102"),
            ("192.0.2.1", "192.0.2.1:7101 192.0.2.1:7102"),
            ("2001:db8::1", "[2001:db8::1]:7101 [2001:db8::1]:7102"),
            ("[2001:db8::1]", "[2001:db8::1]:7101 [2001:db8::1]:7102"),
        ] {
            assert_eq!(machine(host).as_deref(), Ok(expected));
        }
        for bad in ["", " ", "a:7101", "a/b", "a\"\nid = \"1", "[::", "ключ"] {
            assert!(machine(bad).unwrap_err().contains("is no machine"), "{bad}");
        }
        let twice = ["a".to_owned(), "a".to_owned()];
        assert!(machines(&twice, 7101).unwrap_err().contains("stands there twice"));
    }

    #[test]
    fn an_even_number_of_members_stands_no_more_failures() {
        for (count, expected) in [
            (1, "From then on, none of them may be down."),
            (2, "From then on, none of them may be down; 2 stand no more failures than 1 would."),
            (3, "From then on, 1 of the 3 may be down."),
            (4, "From then on, 1 of the 4 may be down; 4 stand no more failures than 3 would."),
            (5, "From then on, 2 of the 5 may be down."),
        ] {
            assert_eq!(failures(count), expected);
        }
    }
}
