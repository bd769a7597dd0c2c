//! The options `--config` and `--timeout`, and those for a member's addresses.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};

use super::application::CERTIFICATES;
use super::init::{PORT, address};
use crate::config::{Address, ClusterConfig, MAX_FILE, MemberConfig, check_name};
use crate::wire::keys::Keyring;

const USUAL: &str = "cluster.toml";

/// The keys that all clients of this command share.
static KEYRING: OnceLock<Arc<Keyring>> = OnceLock::new();

/// Names this command's key, if a member has refused it.
pub(crate) fn key_refusal() -> Option<String> {
    KEYRING.get()?.refusal()
}

/// The option `--config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigFile {
    /// The cluster's configuration file.
    #[arg(
        long = "config",
        value_name = "FILE",
        env = "SYNOD_CONFIG",
        hide_env_values = true,
        default_value = USUAL,
        value_parser = OsStringValueParser::new().try_map(path)
    )]
    path: PathBuf,
    /// The secret keys. The default is cluster.keys beside the configuration file, or else its `key_file`.
    #[arg(long, value_name = "FILE", env = "SYNOD_KEY_FILE", hide_env_values = true)]
    key_file: Option<PathBuf>,
}

/// Refuses an empty path, which comes from an empty environment variable.
fn path(text: OsString) -> Result<PathBuf, &'static str> {
    match text.is_empty() {
        true => {
            Err("it is empty; name the cluster's file, or unset SYNOD_CONFIG to use cluster.toml")
        }
        false => Ok(text.into()),
    }
}

impl ConfigFile {
    pub(crate) fn read(&self) -> Result<ClusterConfig, String> {
        let (mut bytes, path) = (Vec::new(), self.path.display());
        let opened = File::open(&self.path);
        let read = opened.and_then(|file| file.take(MAX_FILE as u64 + 1).read_to_end(&mut bytes));
        read.map_err(|error| {
            format!(
                "cannot read {path}: {error}; name the cluster's file by --config or SYNOD_CONFIG, or \
                 let `synod init` write one"
            )
        })?;
        let mut config =
            ClusterConfig::from_bytes(&bytes).map_err(|error| format!("{path}, {error}"))?;
        self.key_file.iter().for_each(|path| config.set_key_file(path));
        config.find_key_file(self.folder());
        if let Some(certificates) = CERTIFICATES.get() {
            if self.key_file.is_some() {
                return Err(
                    "--key-file and SYNOD_KEY_FILE would have no effect beside certificates"
                        .to_owned(),
                );
            }
            config.set_certificates(Arc::clone(certificates));
        }
        Ok(config)
    }

    /// Also checks the keys, for commands that talk to members.
    pub(crate) fn read_for_client(&self) -> Result<ClusterConfig, String> {
        let config = self.read()?;
        let keyring = config.client_keys().map_err(|error| error.to_string())?;
        KEYRING.get_or_init(|| keyring);
        Ok(config)
    }

    /// The option as text, for printed commands that the user can copy. The text is empty if the printed commands work
    /// without the option `--config`.
    pub(crate) fn option(&self) -> String {
        use super::bytes::for_shell;
        match self.path.to_str() {
            Some(USUAL) if std::env::var_os("SYNOD_CONFIG").is_none() => String::new(),
            _ => format!(" --config {}", for_shell(self.path.display())),
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new(""))
    }
}

/// The addresses of a member that is not in the file, or has moved.
#[derive(Debug, Default, Args)]
pub(crate) struct AddressArgs {
    /// The name or the address of the member's machine, if the file lacks the member or has another machine.
    #[arg(long, conflicts_with_all = ["leader", "acceptor"])]
    host: Option<String>,
    /// The port of the member's leader; its acceptor has the next. The default is that in the file, or 7101.
    #[arg(long, requires = "host", value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: Option<u16>,
    /// The address of the member's leader, instead of --host.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    leader: Option<Address>,
    /// The address of the member's acceptor, instead of --host.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    acceptor: Option<Address>,
}

fn host_and_port(text: &str) -> Result<Address, &'static str> {
    text.parse().map_err(|()| "say host:port, as in node4.example.org:7101")
}

impl AddressArgs {
    /// The member with these addresses; `None` if none is given.
    pub(crate) fn member(
        &self,
        name: &str,
        config: &ClusterConfig,
    ) -> Result<Option<MemberConfig>, String> {
        self.like(name, config.member(name).ok())
    }

    /// Like [`member`](Self::member), but with `--host` it has an acceptor even if the file has none.
    pub(crate) fn member_with_both_roles(
        &self,
        name: &str,
        config: &ClusterConfig,
    ) -> Result<Option<MemberConfig>, String> {
        let mut listed = config.member(name).ok().cloned();
        if let Some(MemberConfig { leader: Some(leader), acceptor: acceptor @ None, .. }) =
            &mut listed
        {
            *acceptor = Some(address(leader.host(), leader.port().saturating_add(1))?);
        }
        self.like(name, listed.as_ref())
    }

    fn like(
        &self,
        name: &str,
        listed: Option<&MemberConfig>,
    ) -> Result<Option<MemberConfig>, String> {
        let (mut leader, mut acceptor) = (self.leader.clone(), self.acceptor.clone());
        if let Some(host) = &self.host {
            let at = |listed: Option<&Option<Address>>, offset: u16| {
                let usual =
                    listed.map_or(Some(PORT + offset), |role| role.as_ref().map(Address::port));
                usual
                    .map(|usual| address(host, self.port.map_or(usual, |port| port + offset)))
                    .transpose()
            };
            (leader, acceptor) =
                (at(listed.map(|it| &it.leader), 0)?, at(listed.map(|it| &it.acceptor), 1)?);
        }
        if leader.is_none() && acceptor.is_none() {
            return Ok(None);
        }
        check_name(name, "a member")?;
        let new = MemberConfig::new(name, leader, acceptor);
        let Some(listed) = listed else { return Ok(Some(new)) };
        let bind = listed.bind.filter(|ip| ip.is_unspecified()).or(new.bind);
        Ok(Some(MemberConfig { data: listed.data.clone(), bind, ..new }))
    }
}

/// Checks that a member is a leader, because only leaders have a history.
pub(crate) fn check_leader(config: &ClusterConfig, name: Option<&str>) -> Result<(), String> {
    let Some(name) = name else { return Ok(()) };
    let member = config.member(name).map_err(|error| error.to_string())?;
    match member.leader {
        Some(_) => Ok(()),
        None => Err(format!("{name} is no leader, so it has no history")),
    }
}

/// Parses a time in seconds.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let seconds: f64 = text.parse().map_err(|error| format!("{error}"))?;
    let fits = (0.001..=86_400.0).contains(&seconds);
    if fits { Ok(seconds) } else { Err("take 0.001 to 86400 seconds".to_owned()) }
}

/// Parses a time with a unit, or a number of seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    // The length of a year or a month needs a date from which it counts.
    let with_unit = || {
        text.parse::<jiff::Span>()
            .ok()?
            .to_duration(jiff::civil::date(2001, 1, 1))
            .ok()?
            .try_into()
            .ok()
    };
    let fits = |time: &Duration| time.as_millis() > 0 && time.as_secs() <= 100 * 366 * 86_400;
    seconds
        .or_else(with_unit)
        .filter(fits)
        .ok_or("take a time from 1ms to 100y, such as 30s, 10m or 2h")
}

/// Parses the address of a TCP server. A port alone is on the loopback interface.
pub(crate) fn listen_at(text: &str) -> Result<SocketAddr, &'static str> {
    let port = text.trim_prefix("localhost:").parse::<u16>();
    port.map(|port| ([127, 0, 0, 1], port).into())
        .or_else(|_| text.parse())
        .map_err(|_| "say a port, or an IP address with a port, as in 10.0.0.1:9101")
}
