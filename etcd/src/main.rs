//! The command line: synod's commands with the store, `import`, `manpages`, and a cluster of one if there is no command.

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
use synod_etcd::settings::{Mode, Settings, config_of_one};
use synod_etcd::store::Store;
use synod_etcd::{Error, import, manual};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "synod-etcd";
const COMMANDS: [&str; 8] =
    ["init", "status", "member", "auth", "snapshot", "recover", "inspect", "log"];

/// A store with etcd's v3 API. Without a command, it runs a cluster of one member.
#[derive(Parser)]
#[command(name = NAME, version, no_binary_name = true)]
#[command(
    after_help = "The other options of etcd 3.5 and 3.6 get a warning, or are refused, as flags and as variables.

Commands, each with its own --help:
  init      Create a cluster of several members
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
    #[arg(long, value_name = "DIR", default_value = "default.synod")]
    data_dir: PathBuf,
    /// off, error, warn, info, debug or trace. Also --log-level, SYNOD_LOG or ETCD_LOG_LEVEL. The default is info
    #[arg(long, value_name = "LEVEL")]
    log: Option<OsString>,
    /// The format of the log. The variable is ETCD_LOG_FORMAT
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"])]
    log_format: Option<String>,
    /// Serve synod's metrics for Prometheus at this address. A port alone is on 127.0.0.1
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<OsString>,
}

/// Write the manual page.
#[derive(Args)]
struct Manpages {
    /// The folder for the page, which is created if necessary
    folder: PathBuf,
}

fn main() -> ExitCode {
    run(env::args_os().collect()).unwrap_or_else(|(code, why)| {
        if let Some(usage) = why.downcast_ref::<clap::Error>() {
            usage.exit();
        }
        why.to_string().lines().for_each(complain);
        ExitCode::from(code)
    })
}

fn complain(line: &str) {
    let _ = writeln!(io::stderr(), "{NAME}: {line}");
}

/// Exits with clap's message if the arguments are wrong.
fn parse<T: Args + FromArgMatches>(
    name: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
) -> T {
    let matches =
        T::augment_args(clap::Command::new(name).no_binary_name(true)).get_matches_from(arguments);
    T::from_arg_matches(&matches).unwrap_or_else(|why| why.exit())
}

/// An error comes with its exit code.
fn run(mut arguments: Vec<OsString>) -> Result<ExitCode, (u8, Error)> {
    let application =
        Application::new(NAME, AnyStateMachine::new(Store::default())).tolerant_timing();
    let prepared = match arguments.get(1).and_then(|it| it.to_str()) {
        Some("import") => {
            synod::cli::misspelt_variables().iter().for_each(|warning| complain(warning));
            let options = parse("synod-etcd import", arguments.split_off(2));
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|why| (4, why.into()))?;
            let told = runtime.block_on(import::run(options)).map_err(|why| (4, why))?;
            return writeln!(io::stdout(), "{told}")
                .map(|()| ExitCode::SUCCESS)
                .map_err(|why| (5, why.into()));
        }
        Some("manpages") => {
            let Manpages { folder } = parse("synod-etcd manpages", arguments.split_off(2));
            manual::write(command_alone(), &folder).map_err(|why| {
                (4, format!("cannot write into {}: {why}", folder.display()).into())
            })?;
            return Ok(ExitCode::SUCCESS);
        }
        Some("node") if arguments.iter().any(|it| it == "--help" || it == "-h") => {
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
    let Prepared { settings, endpoint, for_node } = prepared.map_err(|why| (2, why))?;
    let stopper = endpoint.stopper();
    Ok(application
        .preflight(|member| settings.check_member(member))
        .beside(|member, config| endpoint.start(member, config))
        .before_stop(move || stopper.stop())
        .main_with([NAME.into(), "node".into()].into_iter().chain(for_node)))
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

/// The log has not begun, so after an error this prints the warnings. One may name the cause, such as a misspelling.
fn checked_endpoint(options: Options, settings: &Settings) -> Result<Endpoint, Error> {
    Endpoint::new(options).inspect_err(|_| settings.warnings().iter().for_each(|it| complain(it)))
}

/// The command line without a command, with the options for clients in its help.
fn command_alone() -> clap::Command {
    let about = Alone::command().get_about().cloned().unwrap_or_default();
    Options::augment_args(Alone::command()).about(about)
}

fn prepare_alone(arguments: Vec<OsString>) -> Result<Prepared, Error> {
    if arguments.iter().any(|it| it == "--help" || it == "-h") {
        // No setting may stand in the way of the help.
        command_alone().mut_args(|it| it.hide_env_values(true)).try_get_matches_from(["--help"])?;
    }
    if arguments.iter().any(|it| it == "--version" || it == "-version" || it == "-V") {
        Alone::try_parse_from(["--version"])?;
    }
    let mut settings = Settings::read(Mode::Alone, arguments, env::vars_os())?;
    let command = command_alone().mut_args(|argument| argument.env(None));
    let alone = Alone::from_arg_matches(&command.try_get_matches_from(&settings.others)?)?;
    let options = settings.options()?;
    let port = options.urls()[0].port;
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

/// Returns the file of the cluster of one in this folder. Its two UDP ports are the first free ones from `port` on.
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
        .find(|it| is_free(*it) && is_free(it + 1))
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
