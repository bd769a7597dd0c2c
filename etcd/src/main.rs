//! The command line. It has synod's commands with etcd's store as the state machine, and adds `check`, `import` and `manpages`.
//! Without a command, it starts as etcd does.

use std::ffi::OsString;
use std::io::Write;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::{env, fs, io};

use clap::{Args, CommandFactory, FromArgMatches, Parser};
use synod::cli::Application;
use synod::{AnyStateMachine, ClusterConfig, Member};
use synod_etcd::check::Check;
use synod_etcd::data_dir::{DataDir, InUse, config_of_one};
use synod_etcd::endpoint::Endpoint;
use synod_etcd::log_outputs::LogOutputs;
use synod_etcd::options::Options;
use synod_etcd::peers::Peers;
use synod_etcd::peers::folder::{Folder, MemberName};
use synod_etcd::peers::options::PeerOptions;
use synod_etcd::peers::places::Places;
use synod_etcd::settings::{
    DEFAULT_DATA_DIR, Mode, Settings, advertised_version, go, peer_options_of_tool,
    without_flags_of_etcd,
};
use synod_etcd::store::Machine;
use synod_etcd::tls::peers::PeerCertificates;
use synod_etcd::url::{ListenUrl, Url};
use synod_etcd::{Error, database, import, manual, peers};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "synod-etcd";
/// The name of a member without peers.
const LONE_MEMBER: &str = "n1";
/// The commands that synod's command line runs without any help from here.
const COMMANDS: [&str; 8] =
    ["init", "status", "member", "auth", "snapshot", "recover", "inspect", "log"];

const NEEDS_CERTIFICATES: &str = "the members ask for a certificate: add the member's --peer-cert-file, \
                                  --peer-key-file and --peer-trusted-ca-file, or its --config-file";

/// A store with etcd's v3 API. Without a command, it starts as etcd does.
#[derive(Parser)]
#[command(name = NAME, version, no_binary_name = true, args_override_self = true)]
#[command(after_help = "--config-file FILE reads etcd's options from YAML.

Commands, each with its own --help:
  check     Say what would go wrong in the switch from etcd, while that still runs
  status, member, snapshot, inspect, log     as those of synod, with --config DATA-DIR/synod/cluster.toml
  init, node, auth, recover                  the same, for a cluster with synod's own file
  import    Copy the keys of a running etcd into such a cluster
  manpages  Write the manual page, which lists etcd's options

Examples:
  synod-etcd
  synod-etcd --name a --listen-peer-urls http://10.0.0.1:2380 --initial-cluster a=http://10.0.0.1:2380,b=http://...
  synod-etcd check --from store.db --config-file etcd.yml")]
struct Alone {
    /// Where the member keeps its data; with --name or peer URLs, the default is NAME.etcd. The variable is ETCD_DATA_DIR
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
    /// Become a cluster of one, with the data of this member, after most others are lost. The variable is
    /// ETCD_FORCE_NEW_CLUSTER
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = go::boolean)]
    force_new_cluster: Option<bool>,
    /// Start without this member, which will never answer: one of --initial-cluster that has never run. Repeat the option
    /// for several
    #[arg(long, value_name = "NAME")]
    without: Vec<String>,
    /// off, error, warn, info, debug or trace. Also --log-level, SYNOD_LOG or ETCD_LOG_LEVEL. The default is info
    #[arg(long, value_name = "LEVEL")]
    log: Option<OsString>,
    /// The format of the log. The variable is ETCD_LOG_FORMAT
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"])]
    log_format: Option<String>,
    /// Where the log goes, separated by commas: stderr, stdout or files. The variable is ETCD_LOG_OUTPUTS
    #[arg(long = "log-outputs", value_name = "OUTPUTS")]
    _log_outputs: Option<String>,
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

/// Exit codes, as synod has them: a start that may work later, a wrong command line, a command that has failed, and
/// output that cannot be written.
const EXIT_NOT_NOW: u8 = 1;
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
    let application = |machine| {
        Application::new(NAME, machine)
            .tolerant_timing()
            .terms_of_raft()
            .foreign_backups(read_snapshot)
    };
    let prepared = match arguments.get(1).and_then(|command| command.to_str()) {
        Some("check") => return run_check(arguments.split_off(2)),
        Some("import") => return run_import(arguments.split_off(2)),
        Some("manpages") => return write_manual(arguments.split_off(2)),
        Some("node") if has_any(&arguments, &["--help", "-h"]) => {
            // The help of synod's `node` lacks the options for clients.
            let _ = Options::augment_args(clap::Command::new(NAME))
                .help_template("{all-args}\n\n")
                .disable_help_flag(true)
                .print_help();
            return Ok(application(Machine::on_disk()).main_with([NAME, "node", "--help"]));
        }
        Some("node") => prepare_node(arguments.split_off(2)),
        Some(command) if COMMANDS.contains(&command) => {
            return run_tool(application(Machine::on_disk()), arguments);
        }
        _ if has_any(&arguments, &["--version", "-version", "-V"]) => {
            return print_version(arguments.split_off(1));
        }
        _ => prepare_without_command(arguments.into_iter().skip(1).collect()),
    };
    let Prepared { settings, endpoint, log_outputs, peers, for_node, data_dir: _locked } = prepared
        .map_err(|why| {
            let code = if why.is::<InUse>() { EXIT_NOT_NOW } else { EXIT_USAGE };
            Failure::new(code, why)
        })?;
    let mut application = application(Machine::of_member(stop_for_store));
    if let Some(outputs) = log_outputs {
        application = application.log_to(outputs);
    }
    let application = match peers {
        Some(peers) => with_peers(application, &peers),
        None => application,
    };
    let stopper = endpoint.stopper();
    Ok(application
        .preflight(|member| settings.check_member(member))
        .beside(|member, config| endpoint.start(member, config))
        .before_stop(move || stopper.stop())
        .main_with([NAME.into(), "node".into()].into_iter().chain(for_node)))
}

/// Ends a member whose store has failed, on whichever thread has noticed. All that it has answered is in its journal.
fn stop_for_store(why: &str) {
    // The thread that writes the log would not get to it.
    complain(&format!(
        "{why}. If the disk is full, make room and start the member again. If the file is damaged, remove the folder \
         `machine` above it: the member then fetches the store from another. See \"A damaged store\" in docs/etcd/recover.md"
    ));
    std::process::exit(EXIT_NOT_NOW.into());
}

fn read_snapshot(path: &Path) -> Result<Option<AnyStateMachine>, Error> {
    let machine = database::load_file(path, complain)?;
    if machine.is_some() && database::may_be_stale(path) {
        complain(database::STALE);
    }
    Ok(machine)
}

fn with_peers(application: Application, peers: &Arc<Peers>) -> Application {
    let adviser = Arc::clone(peers);
    let named = Arc::clone(peers);
    let application = application
        .advice(move |remedy| adviser.advice(remedy))
        .member_names(move || named.names().into_iter().map(MemberName::into_pair).collect());
    match (peers.certificates.clone(), peers.keys.clone()) {
        (Some(certificates), _) => application.certificates(certificates),
        (None, Some(keys)) => application.certificates(keys),
        (None, None) => application,
    }
}

/// Runs one of synod's commands. It takes the key from a member's folder, or needs the member's certificates.
fn run_tool(application: Application, arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    let folder = Folder::around(&config_file_in(&arguments));
    let Ok(saved) = folder.load() else {
        return Ok(application.main_with(arguments));
    };
    let usage = |why| Failure::new(EXIT_USAGE, why);
    let (options, mut arguments) =
        peer_options_of_tool(arguments, env::vars_os()).map_err(usage)?;
    let names: Vec<_> = saved.names.into_iter().map(MemberName::into_pair).collect();
    // A command such as `member remove NAME` gets the name that the tools show.
    if arguments.get(1).is_some_and(|command| command == "member")
        && let Some(name) = arguments.get_mut(3)
        && let Some((of_synod, _)) = names.iter().find(|(_, of_etcd)| name == of_etcd.as_str())
    {
        *name = of_synod.into();
    }
    let application =
        application.advice(peers::advice::general).member_names(move || names.clone());
    let urls = saved.own_urls.iter().chain(&saved.urls_of_others).flat_map(|url| url.parse());
    let urls: Vec<Url> = urls.collect();
    let is_tls = urls.iter().any(|url| url.is_tls);
    let files = if is_tls { options.tls.files() } else { Ok(None) };
    let Some(files) = files.map_err(|why| usage(why.into()))? else {
        if folder.has_own_key() && !folder.has_keys() {
            let keys =
                folder.load_own_key(&Places(saved.places)).map_err(|why| usage(why.into()))?;
            return Ok(application.certificates(Arc::new(keys)).main_with(arguments));
        }
        let asks_members = ["status", "member"].iter().any(|command| arguments[1] == *command)
            || arguments[1..].starts_with(&["snapshot".into(), "save".into()]);
        if is_tls && asks_members && !folder.has_keys() {
            return Err(usage(NEEDS_CERTIFICATES.into()));
        }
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

/// Installers look for etcd's first line.
fn print_version(arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    let version = advertised_version(arguments, env::vars_os())
        .map_err(|why| Failure::new(EXIT_USAGE, why))?;
    let own = env!("CARGO_PKG_VERSION");
    writeln!(
        io::stdout(),
        "etcd Version: {version}\n{NAME} {own}, which serves the API of that version"
    )
    .map_err(|why| Failure::new(EXIT_OUTPUT, why))?;
    Ok(ExitCode::SUCCESS)
}

fn run_check(arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    let own =
        without_flags_of_etcd(arguments.clone()).map_err(|why| Failure::new(EXIT_USAGE, why))?;
    let check: Check = parse("synod-etcd check", own);
    let report = check.run(arguments, complain);
    check.print(&report, &mut io::stdout()).map_err(|why| Failure::new(EXIT_OUTPUT, why))?;
    Ok(if report.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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
    log_outputs: Option<LogOutputs>,
    peers: Option<Arc<Peers>>,
    /// `None` under `node`.
    data_dir: Option<DataDir>,
    /// The arguments for synod's command `node`.
    for_node: Vec<OsString>,
}

fn prepare_node(arguments: Vec<OsString>) -> Result<Prepared, Error> {
    let mut settings = Settings::read(Mode::Node, arguments, env::vars_os())?;
    let endpoint = checked_endpoint(settings.options()?, &settings)?;
    Ok(Prepared {
        for_node: settings.others.clone(),
        log_outputs: open_log(&settings)?,
        settings,
        endpoint,
        peers: None,
        data_dir: None,
    })
}

fn open_log(settings: &Settings) -> Result<Option<LogOutputs>, String> {
    settings.log_outputs.as_deref().map(LogOutputs::open).transpose()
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
    if has_any(&arguments, &["--help", "-help", "-h"]) {
        // This comes before the settings are read, so that a wrong one does not hide the help.
        let rest = command_alone().get_after_help().cloned().unwrap_or_default();
        command_alone()
            .after_help(format!("{}\n\n{rest}", manual::idle_flags()))
            .mut_args(|argument| argument.hide_env_values(true))
            .try_get_matches_from(["--help"])?;
    }
    let mut settings = Settings::read(None, arguments, env::vars_os())?;
    let command = command_alone().mut_args(|argument| argument.env(None));
    let alone = Alone::from_arg_matches(&command.try_get_matches_from(&settings.others)?)?;
    let mut options = settings.options()?;
    let port = options.urls().iter().find_map(ListenUrl::as_tcp).map_or(0, |url| url.port);
    let of_peers = (settings.mode == Mode::Peer).then(|| settings.peer_options()).transpose()?;
    let (path, restored) = match &of_peers {
        Some(options) => settings.check_peer(&options.name)?,
        None => settings.check_alone(&alone.data_dir).map(|()| (alone.data_dir, None))?,
    };
    options.create_certificate(&path)?;
    let mut endpoint = checked_endpoint(options, &settings)?;
    let data_dir = DataDir::open(&path)?;
    let log_outputs = open_log(&settings)?;
    let is_forced = alone.force_new_cluster == Some(true);
    let mut peers = None;
    let mut for_node = if let Some(options) = of_peers {
        let member =
            peers::start::prepare(&options, &data_dir, restored.as_ref(), is_forced, complain)?;
        settings.add_warnings(member.warnings);
        let shared = Arc::new(member.peers);
        endpoint.set_peers(Arc::clone(&shared), member.listeners);
        peers = Some(shared);
        member.for_node
    } else {
        let config = create_once(data_dir.path(), port)?;
        if is_forced {
            check_is_alone(&config)?;
        }
        data_dir.guard()?;
        vec![LONE_MEMBER.into(), "--config".into(), config.into()]
    };
    for name in &alone.without {
        for_node.push(format!("--without={}", peers::founder_name(name)).into());
    }
    let log_format = alone.log_format.map(OsString::from);
    let passed_on =
        [("--log", alone.log), ("--log-format", log_format), ("--metrics", alone.metrics)];
    for (flag, value) in passed_on {
        if let Some(value) = value {
            for_node.extend([flag.into(), value]);
        }
    }
    Ok(Prepared { settings, endpoint, log_outputs, peers, data_dir: Some(data_dir), for_node })
}

/// Fails if `synod-etcd member add` has given others to the cluster of one, whose data would still be served.
fn check_is_alone(file: &Path) -> Result<(), Error> {
    let config = ClusterConfig::from_bytes(&fs::read(file)?)?;
    if Member::is_alone(&config, file.parent().unwrap_or(file), LONE_MEMBER)? {
        return Ok(());
    }
    Err("--force-new-cluster is refused: this cluster has grown without peer URLs. `synod-etcd recover` creates a new \
         one from the disk of this member"
        .into())
}

/// Creates the cluster of one in this folder unless it exists, and returns its file. A new cluster gets the first two free
/// UDP ports from `port` on.
fn create_once(folder: &Path, port: u16) -> Result<PathBuf, Error> {
    let config = config_of_one(folder);
    if config.exists() {
        return Ok(config);
    }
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
