//! The command line. It has synod's commands with etcd's store as the state machine, and adds `import` and `manpages`.
//! Without a command, it runs a cluster of one member.

use std::ffi::OsString;
use std::io::Write;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

use clap::{Args, CommandFactory, FromArgMatches, Parser};
use synod::AnyStateMachine;
use synod::cli::Application;
use synod_etcd::endpoint::Endpoint;
use synod_etcd::options::Options;
use synod_etcd::settings::{DEFAULT_DATA_DIR, Mode, Settings, config_of_one};
use synod_etcd::store::Store;
use synod_etcd::url::ListenUrl;
use synod_etcd::{Error, database, import, manual};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "synod-etcd";
/// The commands that synod's command line runs without any help from here.
const COMMANDS: [&str; 8] =
    ["init", "status", "member", "auth", "snapshot", "recover", "inspect", "log"];

/// A store with etcd's v3 API. Without a command, it runs a cluster of one member.
#[derive(Parser)]
#[command(name = NAME, version, no_binary_name = true)]
#[command(
    after_help = "--config-file FILE reads etcd's options from YAML. The other options of etcd 3.5 and 3.6 get a warning, or are
refused, as flags, as variables and in that file.

Commands, each with its own --help:
  init      Create a cluster of several members, also --from a snapshot of etcd
  node      Run one of them; it takes the options for clients too
  import    Copy the keys of a running etcd
  manpages  Write the manual page, which lists etcd's options
  status, member, auth, snapshot, recover, inspect, log     as those of synod

Examples:
  synod-etcd
  synod-etcd init three
  synod-etcd node n2 --config three/cluster.toml --listen-client-urls http://127.0.0.1:22379"
)]
struct Alone {
    /// Where the cluster of one keeps its data. The variable is ETCD_DATA_DIR
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
    /// off, error, warn, info, debug or trace. Also --log-level, SYNOD_LOG or ETCD_LOG_LEVEL. The default is info
    #[arg(long, value_name = "LEVEL")]
    log: Option<OsString>,
    /// The format of the log. The variable is ETCD_LOG_FORMAT
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"])]
    log_format: Option<String>,
    /// Serve synod's page and metrics at this address; a port alone is on 127.0.0.1. Or basic or extensive, as for etcd
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<OsString>,
}

/// Write the manual page.
#[derive(Args)]
struct Manpages {
    /// The folder for the page, which is created if necessary
    folder: PathBuf,
}

/// Exit codes, as synod has them: a wrong command line, a command that has failed, and output that cannot be written.
const EXIT_USAGE: u8 = 2;
const EXIT_FAILED: u8 = 4;
const EXIT_OUTPUT: u8 = 5;

/// An error with its exit code.
struct Failure {
    code: u8,
    why: Error,
}

impl Failure {
    fn new(code: u8, why: impl Into<Error>) -> Self {
        Failure { code, why: why.into() }
    }
}

fn main() -> ExitCode {
    match run(env::args_os().collect()) {
        Ok(code) => code,
        Err(Failure { code, why }) => {
            if let Some(usage) = why.downcast_ref::<clap::Error>() {
                usage.exit();
            }
            for line in why.to_string().lines() {
                complain(line);
            }
            ExitCode::from(code)
        }
    }
}

fn complain(line: &str) {
    let _ = writeln!(io::stderr(), "{NAME}: {line}");
}

/// Parses the arguments of a command, or exits with clap's message.
fn parse<T: Args + FromArgMatches>(
    name: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
) -> T {
    let matches =
        T::augment_args(clap::Command::new(name).no_binary_name(true)).get_matches_from(arguments);
    T::from_arg_matches(&matches).unwrap_or_else(|why| why.exit())
}

fn run(mut arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    let application = Application::new(NAME, AnyStateMachine::new(Store::default()))
        .tolerant_timing()
        .foreign_backups(|path| Ok(database::load_file(path)?.map(AnyStateMachine::new)));
    let prepared = match arguments.get(1).and_then(|command| command.to_str()) {
        Some("import") => return run_import(arguments.split_off(2)),
        Some("manpages") => return write_manual(arguments.split_off(2)),
        Some("node") if has_any(&arguments, &["--help", "-h"]) => {
            // The help of synod's `node` lacks the options for clients.
            let _ = Options::augment_args(clap::Command::new(NAME))
                .help_template("{all-args}\n\n")
                .disable_help_flag(true)
                .print_help();
            return Ok(application.main_with([NAME, "node", "--help"]));
        }
        Some("node") => prepare_node(arguments.split_off(2)),
        Some(command) if COMMANDS.contains(&command) => return Ok(application.main_with(arguments)),
        _ => prepare_alone(arguments.into_iter().skip(1).collect()),
    };
    let Prepared { settings, endpoint, for_node } =
        prepared.map_err(|why| Failure::new(EXIT_USAGE, why))?;
    let stopper = endpoint.stopper();
    Ok(application
        .preflight(|member| settings.check_member(member))
        .beside(|member, config| endpoint.start(member, config))
        .before_stop(move || stopper.stop())
        .main_with([NAME.into(), "node".into()].into_iter().chain(for_node)))
}

fn has_any(arguments: &[OsString], flags: &[&str]) -> bool {
    arguments.iter().any(|argument| flags.iter().any(|flag| argument == flag))
}

fn run_import(arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    for warning in synod::cli::misspelt_variables() {
        complain(&warning);
    }
    let options = parse("synod-etcd import", arguments);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|why| Failure::new(EXIT_FAILED, why))?;
    let summary =
        runtime.block_on(import::run(options)).map_err(|why| Failure::new(EXIT_FAILED, why))?;
    writeln!(io::stdout(), "{summary}").map_err(|why| Failure::new(EXIT_OUTPUT, why))?;
    Ok(ExitCode::SUCCESS)
}

fn write_manual(arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    let Manpages { folder } = parse("synod-etcd manpages", arguments);
    manual::write(command_alone(), &folder).map_err(|why| {
        Failure::new(EXIT_FAILED, format!("cannot write into {}: {why}", folder.display()))
    })?;
    Ok(ExitCode::SUCCESS)
}

/// A member that is about to start.
struct Prepared {
    settings: Settings,
    endpoint: Endpoint,
    /// The arguments for synod's command `node`.
    for_node: Vec<OsString>,
}

fn prepare_node(arguments: Vec<OsString>) -> Result<Prepared, Error> {
    let mut settings = Settings::read(Mode::Node, arguments, env::vars_os())?;
    let endpoint = checked_endpoint(settings.options()?, &settings)?;
    Ok(Prepared { for_node: settings.others.clone(), settings, endpoint })
}

/// Checks the options for clients. After an error it prints the warnings, which would otherwise wait for the member's
/// log. One of them may name the cause, such as a misspelt variable.
fn checked_endpoint(options: Options, settings: &Settings) -> Result<Endpoint, Error> {
    let endpoint = Endpoint::new(options);
    if endpoint.is_err() {
        for warning in settings.warnings() {
            complain(warning);
        }
    }
    endpoint
}

/// Returns the definition of the command line without a command, with the options for clients in its help.
fn command_alone() -> clap::Command {
    let about = Alone::command().get_about().cloned().unwrap_or_default();
    Options::augment_args(Alone::command()).about(about)
}

fn prepare_alone(arguments: Vec<OsString>) -> Result<Prepared, Error> {
    if has_any(&arguments, &["--help", "-h"]) {
        // This comes before the settings are read, so that a wrong one does not hide the help.
        command_alone()
            .mut_args(|argument| argument.hide_env_values(true))
            .try_get_matches_from(["--help"])?;
    }
    if has_any(&arguments, &["--version", "-version", "-V"]) {
        Alone::try_parse_from(["--version"])?;
    }
    let mut settings = Settings::read(Mode::Alone, arguments, env::vars_os())?;
    let command = command_alone().mut_args(|argument| argument.env(None));
    let alone = Alone::from_arg_matches(&command.try_get_matches_from(&settings.others)?)?;
    let options = settings.options()?;
    let port = options.urls().iter().find_map(ListenUrl::as_tcp).map_or(0, |url| url.port);
    let endpoint = checked_endpoint(options, &settings)?;
    settings.check_alone(&alone.data_dir)?;
    let config = create_once(&alone.data_dir, port)?;
    let mut for_node = vec!["n1".into(), "--config".into(), config.into()];
    let log_format = alone.log_format.map(OsString::from);
    let passed_on =
        [("--log", alone.log), ("--log-format", log_format), ("--metrics", alone.metrics)];
    for (flag, value) in passed_on {
        if let Some(value) = value {
            for_node.extend([flag.into(), value]);
        }
    }
    Ok(Prepared { settings, endpoint, for_node })
}

/// Creates the cluster of one in this folder unless it exists, and returns its file. A new cluster gets the first two free
/// UDP ports from `port` on.
fn create_once(folder: &Path, port: u16) -> Result<PathBuf, Error> {
    let config = config_of_one(folder);
    if config.exists() {
        return Ok(config);
    }
    fs::create_dir_all(folder)
        .map_err(|why| format!("cannot create {}: {why}", folder.display()))?;
    let is_free = |port: u16| UdpSocket::bind(("127.0.0.1", port)).is_ok();
    let from = if port == 0 { UdpSocket::bind("127.0.0.1:0")?.local_addr()?.port() } else { port };
    let port = (from..u16::MAX)
        .chain(1024..from)
        .find(|port| is_free(*port) && is_free(port + 1))
        .ok_or("no UDP port is free")?;
    let init = ["init", "etcd", "--members", "1", "--port", &port.to_string()];
    let done = Command::new(env::current_exe()?).args(init).current_dir(folder).output()?;
    let why = String::from_utf8_lossy(&done.stderr);
    if done.status.success() {
        Ok(config)
    } else {
        Err(format!("cannot create a cluster in {}: {}", folder.display(), why.trim()).into())
    }
}
