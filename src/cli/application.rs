//! The command line for a state machine of one's own.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use synod_machine::Machine;
use synod_machine::kv::KvStore;
use synod_paxos::AnyStateMachine;
use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND};

use super::{command, main_of};
use crate::advice::{ADVISER, Remedy};
use crate::config::{ClusterConfig, MemberConfig};
use crate::member::Member;
use crate::storage::disk_machine::DiskError;
use crate::wire::certificates::Certificates;

/// The commands that do not depend on the key-value store.
const COMMANDS: [&str; 10] = [
    "init", "node", "status", "member", "auth", "snapshot", "recover", "inspect", "log", "propose",
];

/// The name of the application that this process runs, if it is not `synod`.
static PROGRAM: OnceLock<&'static str> = OnceLock::new();

/// The operator's names for the members of that application.
static NAMES: OnceLock<Box<Names>> = OnceLock::new();

/// The certificates of that application, for each configuration that it reads.
pub(super) static CERTIFICATES: OnceLock<Arc<dyn Certificates>> = OnceLock::new();

/// The help of `log` and `propose` without the key-value store.
const ABOUT_LOG: &str = "Print the history of a running cluster: the chosen commands, instance by instance.

The history is read from leaders, which may not know the latest commands yet, but the printed part of the history never \
changes. If no leader has kept instances that belong into the output, a line with the operation \"gap\" takes their \
place. Without --follow, the exit code is then 1.

With --json, the output has one object for each instance. The field `operation` is \"propose\", \"piece\" for a part of a \
large command of version 0.1, or \"no-op\". The field `bytes` has the command: a string if it is UTF-8, and {\"hex\": \"00ff\"} \
otherwise. The field `applied` is false for a no-op, and for a command that was already applied in an earlier instance. \
A `KvCommand` is shown with its keys, because a state machine may wrap `KvStore`.";
const ABOUT_PREFIX: &str = "For a state machine that wraps `KvStore`: print only the commands that may change keys with this prefix";
const ABOUT_PROPOSE: &str = "Send a command to the replicated state machine, and print its reply.

A long reply is shortened, except with --json.";

type Preflight = dyn FnOnce(&MemberConfig) -> Result<Vec<String>, DiskError>;
type Beside = dyn FnOnce(&Member, &ClusterConfig) -> Result<(), DiskError>;
type Names = dyn Fn() -> Vec<(String, String)> + Send + Sync;
type BeforeStop = dyn FnOnce();
type ReadForeign = dyn Fn(&Path) -> Result<Option<AnyStateMachine>, DiskError>;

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
    version: Option<&'static str>,
    /// `None` for the state machine that the cluster's file names.
    machine: Option<AnyStateMachine>,
    pub(super) has_tolerant_timing: bool,
    certificates: Option<Arc<dyn Certificates>>,
    pub(super) read_foreign: Option<Box<ReadForeign>>,
    pub(super) preflight: Option<Box<Preflight>>,
    pub(super) beside: Option<Box<Beside>>,
    pub(super) before_stop: Option<Box<BeforeStop>>,
}

impl Application {
    pub(super) const SYNOD: Application = Application {
        name: "synod",
        version: None,
        machine: None,
        has_tolerant_timing: false,
        certificates: None,
        read_foreign: None,
        preflight: None,
        beside: None,
        before_stop: None,
    };

    /// A program with this name, whose members run this state machine.
    pub fn new(name: &'static str, machine: AnyStateMachine) -> Self {
        Application { name, machine: Some(machine), ..Application::SYNOD }
    }

    /// Sets the version that `--version` prints before that of synod, such as `env!("CARGO_PKG_VERSION")`.
    pub fn version(self, version: &'static str) -> Self {
        Application { version: Some(version), ..self }
    }

    /// Lets `init` write the timing for real machines even if all members are on this one. A primary is then replaced
    /// after a second of silence, and not after 120 ms, so it outlasts a long command or a busy moment.
    pub fn tolerant_timing(self) -> Self {
        Application { has_tolerant_timing: true, ..self }
    }

    /// Lets all commands use these [certificates](ClusterConfig::set_certificates) in place of a key file.
    pub fn certificates(self, certificates: Arc<dyn Certificates>) -> Self {
        Application { certificates: Some(certificates), ..self }
    }

    /// Lets messages advise the program's own way to start and change members, where that is not `node` and `member`.
    /// This holds for the whole process.
    pub fn advice(self, words: impl Fn(Remedy) -> String + Send + Sync + 'static) -> Self {
        ADVISER.get_or_init(|| Box::new(words));
        self
    }

    /// Lets the log, `status` and `member list` call members as the operator does, if the program has made up their
    /// names in the configuration. This holds for the whole process.
    ///
    /// The function returns pairs of a made-up name and the operator's. A made-up name is replaced wherever it stands in
    /// a message, so it must be no part of any other word.
    pub fn member_names(
        self,
        pairs: impl Fn() -> Vec<(String, String)> + Send + Sync + 'static,
    ) -> Self {
        NAMES.get_or_init(|| Box::new(pairs));
        self
    }

    /// Lets tables and pages say leader, follower and learner, for operators who know Raft. This holds for the whole process.
    pub fn terms_of_raft(self) -> Self {
        super::terms::ARE_OF_RAFT.store(true, std::sync::atomic::Ordering::Relaxed);
        self
    }

    /// Lets the log go to this writer, and not to the standard error. This holds for the whole process.
    pub fn log_to(self, writer: impl std::io::Write + Send + 'static) -> Self {
        super::log_queue::DESTINATION.get_or_init(|| std::sync::Mutex::new(Box::new(writer)));
        self
    }

    /// Lets `init --from` also take the backups of another program, such as one that this program replaces.
    ///
    /// The function gets the file first, and returns its state, or `None` if the file is not of its format. The new cluster
    /// begins with that state, in the newest [version](crate::StateMachine::version). An error ends the command with exit
    /// code 1, as for any damaged backup.
    pub fn foreign_backups(
        self,
        read: impl Fn(
            &Path,
        )
            -> Result<Option<AnyStateMachine>, Box<dyn std::error::Error + Send + Sync>>
        + 'static,
    ) -> Self {
        Application { read_foreign: Some(Box::new(read)), ..self }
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

    /// Lets `node` call this function when the member is about to stop, because of a signal or a failed role.
    ///
    /// After a signal, the member serves until the function returns, so the program can finish its clients' requests and
    /// propose last commands. The function must bound its time: the cluster may have no quorum.
    pub fn before_stop(self, finish: impl FnOnce() + 'static) -> Self {
        Application { before_stop: Some(Box::new(finish)), ..self }
    }

    /// Parses the arguments of the process, and runs the command.
    pub fn main(self) -> ExitCode {
        self.main_with(std::env::args_os())
    }

    /// Like [`main`](Self::main), for a program that has taken options of its own out of the arguments. The first
    /// argument is the program's name. A process may call one of the two, once.
    pub fn main_with(self, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
        PROGRAM.get_or_init(|| self.name);
        if let Some(certificates) = &self.certificates {
            CERTIFICATES.get_or_init(|| Arc::clone(certificates));
        }
        main_of(self.command(), arguments.into_iter().map(Into::into).collect(), self)
    }

    /// The definition of the program's command line.
    fn command(&self) -> clap::Command {
        let all = command();
        let own = COMMANDS.iter().filter_map(|name| all.find_subcommand(name));
        let own = own.map(|command| renamed(command.clone(), self.name));
        let of_synod = concat!("(synod ", env!("CARGO_PKG_VERSION"), ")");
        // clap takes only a static text, and a process makes one.
        let version: &'static str = match self.version {
            Some(version) => format!("{version} {of_synod}").leak(),
            None => of_synod,
        };
        let command = clap::Command::new(self.name)
            .about("A replicated state machine on synod")
            .version(version)
            .propagate_version(true)
            .args(all.get_arguments())
            .subcommands(own)
            .subcommand_required(true)
            .arg_required_else_help(true);
        if !self.has_own_commands() {
            return command;
        }
        command
            .mut_subcommand("log", |log| {
                log.long_about(ABOUT_LOG)
                    .mut_arg("prefix", |prefix| prefix.help(ABOUT_PREFIX).long_help(None))
            })
            .mut_subcommand("propose", |propose| propose.long_about(ABOUT_PROPOSE))
    }

    /// True unless the state machine is the key-value store, or the one that the cluster's file names.
    fn has_own_commands(&self) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.downcast_ref::<KvStore>().is_none())
    }

    /// The built-in state machine in whose terms replies are shown. Those of a ledger are any bytes.
    pub(super) fn shown_as(&self, config: &ClusterConfig) -> Machine {
        if self.has_own_commands() { Machine::Ledger } else { config.machine }
    }

    /// The size of the largest command that is worth sending. The cluster's limit depends on its active version.
    pub(super) fn max_command(&self) -> usize {
        if self.has_own_commands() { LARGEST_COMMAND } else { MAX_COMMAND }
    }

    /// Returns `None` for `synod` itself, which runs the state machine that the cluster's file names.
    pub(super) fn own_machine(&self) -> Option<&AnyStateMachine> {
        self.machine.as_ref()
    }

    /// Lets the backups that are made with this configuration name this program.
    pub(super) fn sign(&self, config: &mut ClusterConfig) {
        let program = Arc::new(self.name.to_owned());
        config.settings.program = Some(program.clone());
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

/// Lets a message advise the commands of the running program, and call members as its operator does. `synod node` would
/// start another state machine.
pub(super) fn for_operator(text: &str) -> String {
    let mut text =
        PROGRAM.get().map_or_else(|| text.to_owned(), |name| rename_commands(text, name));
    for (made_up, name) in NAMES.get().map(|pairs| pairs()).unwrap_or_default() {
        text = rename_member(&text, &made_up, &name);
    }
    text
}

fn rename_member(text: &str, made_up: &str, name: &str) -> String {
    // Such a name would break out of a string of JSON, or of a line.
    if name.is_empty() || name.contains(|it: char| it.is_control() || it == '"' || it == '\\') {
        return text.to_owned();
    }
    // The member's folder has the made-up name.
    let folder = format!("data/{made_up}");
    let parts: Vec<String> = text.split(&folder).map(|part| part.replace(made_up, name)).collect();
    parts.join(&folder)
}

fn rename_commands(text: &str, name: &str) -> String {
    let mut text = text.to_owned();
    for command in COMMANDS {
        for before in [' ', '`'] {
            text = text
                .replace(&format!("{before}synod {command}"), &format!("{before}{name} {command}"));
        }
    }
    text
}

/// The same command with help for the program of this name.
fn renamed(mut command: clap::Command, name: &str) -> clap::Command {
    let rename = |help: &clap::builder::StyledStr| rename_commands(&help.to_string(), name);
    if let Some(about) = command.get_about().map(rename) {
        command = command.about(about);
    }
    if let Some(about) = command.get_long_about().map(rename) {
        command = command.long_about(about);
    }
    if let Some(examples) = command.get_after_help().map(rename) {
        command = command.after_help(examples);
    }
    let rename_option = |option: clap::Arg| match option.get_help().map(rename) {
        Some(help) => option.help(help),
        None => option,
    };
    command.mut_args(rename_option).mut_subcommands(|subcommand| renamed(subcommand, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn application() -> Application {
        Application::new("mine", AnyStateMachine::default())
    }

    /// What the program prints for arguments that ask for its help or its version.
    fn printed(application: &Application, arguments: &[&str]) -> String {
        let error = application.command().try_get_matches_from(["mine"].iter().chain(arguments));
        let error = error.unwrap_err();
        assert!(!error.use_stderr(), "{error}");
        error.to_string()
    }

    #[test]
    fn an_application_tells_its_version_and_that_of_synod() {
        let of_synod = env!("CARGO_PKG_VERSION");
        assert_eq!(printed(&application(), &["--version"]), format!("mine (synod {of_synod})\n"));
        let versioned = application().version("2.1");
        assert_eq!(printed(&versioned, &["-V"]), format!("mine 2.1 (synod {of_synod})\n"));
    }

    #[test]
    fn the_help_of_an_application_names_its_own_commands_and_no_key_value_store() {
        for command in COMMANDS {
            let help = printed(&application(), &[command, "--help"]);
            assert!(!help.contains("key-value") && !help.contains("synod node n"), "{help}");
        }
        assert!(printed(&application(), &["member", "add", "--help"]).contains("`mine node NAME"));
        let advice = "Start it: synod node n4 --join. It runs synod 0.1.2, see `synod status`";
        let renamed = "Start it: mine node n4 --join. It runs synod 0.1.2, see `mine status`";
        assert_eq!(rename_commands(advice, "mine"), renamed);
    }

    #[test]
    fn a_member_is_renamed_but_not_its_folder_and_not_into_other_json() {
        let text = "a-07/leader has data/a-07/leader";
        assert_eq!(rename_member(text, "a-07", "m.1"), "m.1/leader has data/a-07/leader");
        for name in ["", "\"", "\\", "a\nb"] {
            assert_eq!(rename_member(text, "a-07", name), text);
        }
    }

    #[test]
    fn only_the_key_value_store_is_shown_and_limited_as_one() {
        let config: ClusterConfig = ClusterConfig::sample("c", 1, 7101).unwrap().parse().unwrap();
        let store = Application::new("mine", AnyStateMachine::new(KvStore::default()));
        for built_in in [Application::SYNOD, store] {
            assert_eq!(
                (built_in.shown_as(&config), built_in.max_command()),
                (Machine::Kv, 32 << 10)
            );
        }
        let own = application();
        assert_eq!((own.shown_as(&config), own.max_command()), (Machine::Ledger, 10 << 20));
    }
}
