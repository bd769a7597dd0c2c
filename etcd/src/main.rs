//! The command line: synod's commands with the store, `import`, and a cluster of one if there is no command.

use std::ffi::OsString;
use std::io::Write;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

use clap::{Args, FromArgMatches, Parser};
use synod::AnyStateMachine;
use synod::cli::Application;
use synod_etcd::endpoint::Endpoint;
use synod_etcd::options::Options;
use synod_etcd::store::Store;
use synod_etcd::{Error, import};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "synod-etcd";
const COMMANDS: [&str; 9] =
    ["init", "node", "status", "member", "auth", "snapshot", "recover", "inspect", "log"];

/// A store with etcd's v3 API. Without a command, it runs a cluster of one member.
#[derive(Parser)]
#[command(name = NAME, version, after_help = "Commands, each with its own --help:
  init      Create a cluster of several members
  node      Run one of them; it takes the options for clients too
  import    Copy the keys of a running etcd
  status, member, auth, snapshot, recover, inspect, log     as those of synod

Examples:
  synod-etcd
  synod-etcd init three
  synod-etcd node n2 --config three/cluster.toml --listen-client-urls http://127.0.0.1:22379")]
struct Alone {
    /// Where the cluster of one keeps its data
    #[arg(long, value_name = "DIR", env = "ETCD_DATA_DIR", default_value = "default.synod")]
    data_dir: PathBuf,
    /// off, error, warn, info, debug or trace
    #[arg(
        long,
        alias = "log-level",
        value_name = "LEVEL",
        env = "SYNOD_LOG",
        default_value = "info"
    )]
    log: OsString,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    run(env::args_os().collect()).unwrap_or_else(|(code, why)| {
        let _ = writeln!(io::stderr(), "{NAME}: {why}");
        ExitCode::from(code)
    })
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
    let application = Application::new(NAME, AnyStateMachine::new(Store::default()));
    let endpoint = match arguments.get(1).and_then(|it| it.to_str()) {
        Some("import") => {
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
        Some("node") if arguments.iter().any(|it| it == "--help" || it == "-h") => {
            let _ = Options::augment_args(clap::Command::new(NAME))
                .help_template("{all-args}\n\n")
                .disable_help_flag(true)
                .print_help();
            return Ok(application.main_with(arguments));
        }
        Some("node") => Endpoint::new(parse("synod-etcd node", Options::take_from(&mut arguments)))
            .map_err(|why| (2, why))?,
        Some(command) if COMMANDS.contains(&command) => return Ok(application.main_with(arguments)),
        _ => {
            let Alone { data_dir, log, options } = Alone::parse_from(&arguments);
            let port = options.urls()[0].port;
            let endpoint = Endpoint::new(options).map_err(|why| (2, why))?;
            let config = create_once(&data_dir, port).map_err(|why| (2, why))?;
            arguments = vec![
                NAME.into(),
                "node".into(),
                "n1".into(),
                "--config".into(),
                config.into(),
                "--log".into(),
                log,
            ];
            endpoint
        }
    };
    Ok(application.beside(|member, config| endpoint.start(member, config)).main_with(arguments))
}

/// Returns the file of the cluster of one in this folder. Its two UDP ports are the first free ones from `port` on.
fn create_once(folder: &Path, port: u16) -> Result<PathBuf, Error> {
    let config = folder.join("etcd").join("cluster.toml");
    if config.exists() {
        return Ok(config);
    } else if folder.join("member").join("wal").exists() {
        return Err(format!(
            "{} has the data of etcd: take another folder, and copy the keys with `{NAME} import`",
            folder.display()
        )
        .into());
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
