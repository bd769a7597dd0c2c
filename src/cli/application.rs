//! The command line for a state machine of one's own.

use std::ffi::OsString;
use std::process::ExitCode;

use super::{command, main_of};
use crate::config::{ClusterConfig, MemberConfig};
use crate::member::Member;
use crate::paxos::AnyStateMachine;
use crate::storage::disk_machine::DiskError;

/// The commands that do not depend on the key-value store.
const COMMANDS: [&str; 10] = [
    "init", "node", "status", "member", "auth", "snapshot", "recover", "inspect", "log", "propose",
];

type Preflight = dyn FnOnce(&MemberConfig) -> Result<Vec<String>, DiskError>;
type Beside = dyn FnOnce(&Member, &ClusterConfig) -> Result<(), DiskError>;

/// A program that is `synod` with another state machine.
///
/// Its command `node` is a whole member, with all options, logs, metrics, signals and exit codes of `synod node`. It also
/// has `init`, `status`, `member`, `auth`, `snapshot`, `recover`, `inspect`, `log` and `propose`.
///
/// ```no_run
/// use synod::{AnyStateMachine, KvStore, cli::Application};
///
/// fn main() -> std::process::ExitCode {
///     Application::new("mine", AnyStateMachine::new(KvStore::default()))
///         .beside(|member, _config| {
///             let reader = member.reader::<KvStore>();
///             std::thread::spawn(move || drop(reader)); // serve your own clients here
///             Ok(())
///         })
///         .main()
/// }
/// ```
#[non_exhaustive]
pub struct Application {
    pub(super) name: &'static str,
    /// `None` for the state machine that the cluster's file names.
    machine: Option<AnyStateMachine>,
    pub(super) preflight: Option<Box<Preflight>>,
    pub(super) beside: Option<Box<Beside>>,
}

impl Application {
    pub(super) const SYNOD: Application =
        Application { name: "synod", machine: None, preflight: None, beside: None };

    /// A program with this name, whose members run this state machine.
    pub fn new(name: &'static str, machine: AnyStateMachine) -> Self {
        Application { name, machine: Some(machine), preflight: None, beside: None }
    }

    /// Lets `node` call this function before the member creates or opens anything, to check the program's own settings.
    ///
    /// The function gets the member's configuration, whose `data` is a path from the current folder. It returns
    /// warnings, which the log shows at every level. An error ends the command with exit code 2.
    pub fn preflight(
        self,
        check: impl FnOnce(
            &MemberConfig,
        ) -> Result<Vec<String>, Box<dyn std::error::Error + Send + Sync>>
        + 'static,
    ) -> Self {
        Application { preflight: Some(Box::new(check)), ..self }
    }

    /// Lets `node` call this function once the member runs, which may be before it takes part. The function should start
    /// threads and return. An error ends the member with exit code 1.
    pub fn beside(
        self,
        start: impl FnOnce(
            &Member,
            &ClusterConfig,
        ) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
        + 'static,
    ) -> Self {
        Application { beside: Some(Box::new(start)), ..self }
    }

    /// Parses the arguments of the process, and runs the command.
    pub fn main(self) -> ExitCode {
        self.main_with(std::env::args_os())
    }

    /// Like [`main`](Self::main), for a program that has taken options of its own out of the arguments. The first
    /// argument is the program's name. A process may call one of the two, once.
    pub fn main_with(self, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
        let all = command();
        let own = COMMANDS.iter().filter_map(|name| all.find_subcommand(name));
        let own = own.map(|command| renamed(command.clone(), self.name));
        let command = clap::Command::new(self.name)
            .about("A replicated state machine on synod")
            .args(all.get_arguments())
            .subcommands(own)
            .subcommand_required(true)
            .arg_required_else_help(true);
        main_of(command, arguments.into_iter().map(Into::into).collect(), self)
    }

    pub(super) fn machine(&self, config: &ClusterConfig) -> AnyStateMachine {
        self.machine.clone().unwrap_or_else(|| config.machine.start())
    }
}

impl std::fmt::Debug for Application {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Application({})", self.name)
    }
}

/// The same command with examples for the program of this name.
fn renamed(command: clap::Command, name: &str) -> clap::Command {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    command
        .after_help(help.replace(" synod ", &format!(" {name} ")))
        .mut_subcommands(|it| renamed(it, name))
}
