//! Runs a member of an experiment as a separate process, and defines the program for this process.

use std::env;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;

use crossbeam_channel::never;
use synod_paxos::AnyStateMachine;
use thiserror::Error;

use super::cleanup::obey_parent;
use crate::config::{Address, ClusterConfig, ConfigError};
use crate::env::SystemRandom;
use crate::member::{Conditions, FailedRole, Member, MemberError};
use crate::membership::party::ROLE_KINDS;
use crate::net::lossy::Losses;

/// A program that can run a member, together with the program's first arguments.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    arguments: Vec<String>,
}

impl Program {
    /// Uses the program `synod` at this path.
    pub fn synod(path: impl Into<PathBuf>) -> Self {
        let arguments = ["--log", "info", "node", "--faults"].map(str::to_owned).into();
        Program { path: path.into(), arguments }
    }

    /// Makes all members record the inputs to their actors in this folder.
    pub fn recording_in(mut self, folder: &Path) -> Self {
        self.arguments.extend(["--record".to_owned(), folder.display().to_string()]);
        self
    }

    /// Uses the current program, with these first arguments. All command-line arguments after the program's first
    /// arguments are for [`run_member`].
    pub fn this(arguments: &[&str]) -> io::Result<Self> {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        Ok(Program { path: env::current_exe()?, arguments })
    }

    /// Builds the command that starts a member. The argument `file` is the path of the cluster's configuration file. If
    /// `is_new` is true, the member creates its journals.
    pub(super) fn command(&self, name: &str, file: &Path, is_new: bool) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).args([name, "--config"]).arg(file);
        command.args(is_new.then_some("--new"));
        command
    }
}

#[derive(Debug, Error)]
enum MemberFailed {
    #[error("say a member's name, --config FILE, and --new if it has never run")]
    Arguments,
    #[error("cannot read the cluster's file: {0}")]
    Read(#[source] io::Error),
    #[error("the cluster's file, {0}")]
    Config(#[from] ConfigError),
    #[error("cannot take orders: {0}")]
    Orders(#[source] io::Error),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Stopped(#[from] FailedRole),
}

/// Runs a member until the experiment ends this process. The argument `arguments` contains the command-line arguments
/// that follow the first arguments of [`Program::this`]. The member applies commands to `machine`.
pub fn run_member(
    machine: &AnyStateMachine,
    arguments: impl IntoIterator<Item = String>,
) -> ExitCode {
    let arguments: Vec<String> = arguments.into_iter().collect();
    match run(machine, &arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

fn run(machine: &AnyStateMachine, arguments: &[String]) -> Result<(), MemberFailed> {
    let [name, option, file, rest @ ..] = arguments else { return Err(MemberFailed::Arguments) };
    let is_new = rest.iter().any(|argument| argument == "--new");
    if option != "--config" {
        return Err(MemberFailed::Arguments);
    }
    let config: ClusterConfig = fs::read_to_string(file).map_err(MemberFailed::Read)?.parse()?;
    let losses = losses_from_stdin(&config).map_err(MemberFailed::Orders)?;
    let base = Path::new(file).parent().unwrap_or(Path::new("."));
    if is_new {
        Member::create(&config, base, name)?;
    }
    let conditions = Conditions { losses: Some(losses), ..Conditions::default() };
    let member = Member::start_with(&config, base, name, machine, &conditions)?;
    match member.run_until(&never::<()>()).into_iter().next() {
        Some(failed) => Err(failed.into()),
        None => Ok(()),
    }
}

/// Reads from the standard input which datagrams this member must lose. For example, the line `n2 30` drops 30 % of all
/// datagrams from member n2. This process ends when its standard input is closed.
pub(crate) fn losses_from_stdin(config: &ClusterConfig) -> io::Result<Arc<Losses>> {
    let losses = Arc::new(Losses::new(Arc::new(SystemRandom)));
    let (controlled, config) = (Arc::clone(&losses), config.clone());
    obey_parent(move |line: &str| {
        if let Err(error) = set_loss(&config, &controlled, line) {
            say(&format!("cannot do '{}': {error}", line.escape_debug()));
        }
    })?;
    Ok(losses)
}

fn set_loss(config: &ClusterConfig, losses: &Losses, order: &str) -> Result<(), String> {
    let (name, percent) = order.split_once(' ').ok_or("say a member and how much is lost")?;
    let percent: u8 = percent.parse().map_err(|error| format!("{error}"))?;
    let member = config.member(name).map_err(|error| error.to_string())?;
    let is_its = |at: &Address| ROLE_KINDS.iter().any(|kind| kind.address(member) == Some(at));
    for (party, _) in config.parties().filter(|(_, address)| is_its(address)) {
        losses.set(party, percent.min(100));
    }
    Ok(())
}

/// Writes a line to the standard error. The function ignores errors, because the process that reads the standard error
/// may have ended.
fn say(line: &str) {
    let _ = writeln!(io::stderr(), "synod: {line}");
}
