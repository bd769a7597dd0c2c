//! `synod gateway`: serves the key-value store to Redis clients.

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use synod_machine::Machine;

use super::config::{ConfigFile, listen_at, seconds};
use super::node::listen;
use super::output::{Exit, Verdict, announce, fail, fail_by};
use crate::client::SharedClient;
use crate::config::{MAX_FILE, decode};
use crate::gateway::{MAX_PASSWORD, serve};

/// The time for writing the replies to commands whose time has run out, when the gateway stops.
const LAST_REPLIES: Duration = Duration::from_secs(1);

/// Serve the key-value store to Redis clients, until SIGTERM or SIGINT.
///
/// The gateway is a client of the cluster, and stores nothing. Its clients may do what its key allows. docs/gateway.md
/// lists the commands.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod gateway --redis 6379 --config local/cluster.toml --password-file password
  synod gateway --redis 6379 --config local/cluster.toml --no-password
  redis-cli set lock me NX EX 30")]
pub(super) struct Args {
    /// The address to listen at. A port alone is on 127.0.0.1.
    #[arg(long, value_name = "ADDRESS", default_value = "6379", value_parser = listen_at)]
    redis: SocketAddr,
    /// Ask clients for the password in the first line of this file.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Serve whoever can reach the address, with the rights of the key. Either this or --password-file is needed.
    #[arg(long, conflicts_with = "password_file")]
    no_password: bool,
    /// Answer each command within this many seconds. Clients should wait longer, or they may send a command twice.
    #[arg(long, default_value_t = 3.0, value_parser = seconds)]
    timeout: f64,
    #[command(flatten)]
    file: ConfigFile,
}

pub(super) fn run(args: &Args) -> Exit {
    let (config, address) =
        (args.file.read_for_client().map_err(fail_by(Verdict::BadUse))?, args.redis);
    if config.machine != Machine::Kv {
        return Err(fail("this cluster has no key-value store", Verdict::BadUse));
    }
    let password = args
        .password_file
        .as_deref()
        .map(password)
        .transpose()
        .map_err(fail_by(Verdict::BadUse))?;
    if password.is_none() && !args.no_password {
        let others =
            if address.ip().is_loopback() { "each user of this machine" } else { "other machines" };
        return Err(fail(
            format_args!(
                "{others} could use the gateway's key at {address}: say --password-file FILE, or --no-password"
            ),
            Verdict::BadUse,
        ));
    }
    let (signals, timeout) = (listen()?, Duration::from_secs_f64(args.timeout));
    let client = SharedClient::new(&config).map_err(fail_by(Verdict::NotDone))?;
    let served = serve(address, (&config, client), timeout, password.as_deref().map(str::as_bytes));
    let server = served.map_err(|error| {
        fail(format_args!("cannot listen at {address}: {error}"), Verdict::Fails)
    })?;
    announce(format_args!("{}: Redis clients are served at {}", config.cluster, server.address));
    let _ = signals.recv();
    server.stop(timeout + LAST_REPLIES);
    Ok(Verdict::Holds)
}

fn password(path: &Path) -> Result<String, String> {
    let (mut bytes, shown) = (Vec::new(), path.display());
    let read =
        File::open(path).and_then(|file| file.take(MAX_FILE as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot read {shown}: {error}"))?;
    let text = decode(&bytes).map_err(|error| format!("{shown}, {error}"))?;
    let line = text.trim_start_matches('\u{feff}').lines().next().filter(|line| !line.is_empty());
    match line {
        None => Err(format!("the first line of {shown} is empty")),
        Some(line) if line.len() > MAX_PASSWORD => {
            Err(format!("the password in {shown} is too long: take at most {MAX_PASSWORD} bytes"))
        }
        Some(line) => Ok(line.to_owned()),
    }
}
