//! The command line. It has synod's commands with etcd's store as the state machine, and adds `import` and `manpages`.
//! Without a command, it starts as etcd does.

use std::ffi::OsString;
use std::io::Write;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::{env, fs, io};

use clap::{Args, CommandFactory, FromArgMatches, Parser};
use synod::AnyStateMachine;
use synod::cli::Application;
use synod_etcd::endpoint::Endpoint;
use synod_etcd::options::Options;
use synod_etcd::peers::folder::Folder;
use synod_etcd::peers::options::PeerOptions;
use synod_etcd::settings::{DEFAULT_DATA_DIR, Mode, Settings, config_of_one, peer_options_of_tool};
use synod_etcd::store::Store;
use synod_etcd::tls::peers::PeerCertificates;
use synod_etcd::url::{ListenUrl, Url};
use synod_etcd::{Error, database, import, manual, peers};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "synod-etcd";
/// The commands that synod's command line runs without any help from here.
const COMMANDS: [&str; 8] =
    ["init", "status", "member", "auth", "snapshot", "recover", "inspect", "log"];

/// A store with etcd's v3 API. Without a command, it starts as etcd does.
#[derive(Parser)]
#[command(name = NAME, version, no_binary_name = true)]
#[command(after_help = "--config-file FILE reads etcd's options from YAML.

Commands, each with its own --help:
  init      Create a cluster of several members, also --from a snapshot of etcd
  node      Run one of them; it takes the options for clients too
  import    Copy the keys of a running etcd
  manpages  Write the manual page, which lists etcd's options
  status, member, auth, snapshot, recover, inspect, log     as those of synod

Examples:
  synod-etcd
  synod-etcd --name a --listen-peer-urls http://10.0.0.1:2380 --initial-cluster a=http://10.0.0.1:2380,b=http://...
  synod-etcd init three
  synod-etcd node n2 --config three/cluster.toml --listen-client-urls http://127.0.0.1:22379")]
struct Alone {
    /// Where the member keeps its data; with peer URLs, the default is NAME.etcd. The variable is ETCD_DATA_DIR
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
        Some(command) if COMMANDS.contains(&command) => return run_tool(application, arguments),
        _ => prepare_without_command(arguments.into_iter().skip(1).collect()),
    };
    let Prepared { settings, endpoint, certificates, for_node } =
        prepared.map_err(|why| Failure::new(EXIT_USAGE, why))?;
    let application = match certificates {
        Some(certificates) => application.certificates(certificates),
        None => application,
    };
    let stopper = endpoint.stopper();
    Ok(application
        .preflight(|member| settings.check_member(member))
        .beside(|member, config| endpoint.start(member, config))
        .before_stop(move || stopper.stop())
        .main_with([NAME.into(), "node".into()].into_iter().chain(for_node)))
}

/// Runs one of synod's commands. With the file of a member that has certificates, it needs those too.
fn run_tool(application: Application, arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    let Ok(saved) = Folder::around(&config_file_in(&arguments)).load() else {
        return Ok(application.main_with(arguments));
    };
    let usage = |why| Failure::new(EXIT_USAGE, why);
    let (options, arguments) = peer_options_of_tool(arguments, env::vars_os()).map_err(usage)?;
    let urls = saved.own_urls.iter().chain(&saved.urls_of_others).flat_map(|url| url.parse());
    let urls: Vec<Url> = urls.collect();
    let Some(files) = options.tls.files().filter(|_| urls.iter().any(|url| url.is_tls)) else {
        return Ok(application.main_with(arguments));
    };
    let certificates = PeerCertificates::start(files).map_err(usage)?;
    certificates.expect(&urls);
    certificates.look_up();
    Ok(application.certificates(certificates).main_with(arguments))
}

fn config_file_in(arguments: &[OsString]) -> PathBuf {
    let apart = arguments.iter().skip_while(|argument| *argument != "--config").nth(1).cloned();
    let attached =
        arguments.iter().find_map(|it| Some(it.to_str()?.strip_prefix("--config=")?.into()));
    let given = apart.or(attached).or_else(|| env::var_os("SYNOD_CONFIG"));
    given.unwrap_or_else(|| "cluster.toml".into()).into()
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
    certificates: Option<Arc<PeerCertificates>>,
    /// The arguments for synod's command `node`.
    for_node: Vec<OsString>,
}

fn prepare_node(arguments: Vec<OsString>) -> Result<Prepared, Error> {
    let mut settings = Settings::read(Mode::Node, arguments, env::vars_os())?;
    let endpoint = checked_endpoint(settings.options()?, &settings)?;
    Ok(Prepared { for_node: settings.others.clone(), settings, endpoint, certificates: None })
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

/// Returns the definition of the command line without a command, with the options for clients and peers in its help.
fn command_alone() -> clap::Command {
    let about = Alone::command().get_about().cloned().unwrap_or_default();
    PeerOptions::augment_args(Options::augment_args(Alone::command())).about(about)
}

fn prepare_without_command(arguments: Vec<OsString>) -> Result<Prepared, Error> {
    if has_any(&arguments, &["--help", "-h"]) {
        // This comes before the settings are read, so that a wrong one does not hide the help.
        let rest = command_alone().get_after_help().cloned().unwrap_or_default();
        command_alone()
            .after_help(format!("{}\n\n{rest}", manual::idle_flags()))
            .mut_args(|argument| argument.hide_env_values(true))
            .try_get_matches_from(["--help"])?;
    }
    if has_any(&arguments, &["--version", "-version", "-V"]) {
        Alone::try_parse_from(["--version"])?;
    }
    let mut settings = Settings::read(None, arguments, env::vars_os())?;
    let command = command_alone().mut_args(|argument| argument.env(None));
    let alone = Alone::from_arg_matches(&command.try_get_matches_from(&settings.others)?)?;
    let options = settings.options()?;
    let port = options.urls().iter().find_map(ListenUrl::as_tcp).map_or(0, |url| url.port);
    let mut endpoint = checked_endpoint(options, &settings)?;
    let mut certificates = None;
    let mut for_node = if settings.mode == Mode::Peer {
        let options = settings.peer_options()?;
        let (folder, restored) = settings.check_peer(&options.name)?;
        let member = peers::start::prepare(&options, &folder, restored.as_ref(), &complain)?;
        settings.add_warnings(member.warnings);
        certificates = member.peers.certificates.clone();
        endpoint.set_peers(member.peers, member.listeners);
        member.for_node
    } else {
        settings.check_alone(&alone.data_dir)?;
        vec!["n1".into(), "--config".into(), create_once(&alone.data_dir, port)?.into()]
    };
    let log_format = alone.log_format.map(OsString::from);
    let passed_on =
        [("--log", alone.log), ("--log-format", log_format), ("--metrics", alone.metrics)];
    for (flag, value) in passed_on {
        if let Some(value) = value {
            for_node.extend([flag.into(), value]);
        }
    }
    Ok(Prepared { settings, endpoint, certificates, for_node })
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
