//! The options of the endpoint. They have etcd's names, on the command line and in the environment.
//!
//! Each needs a row in [the table](crate::settings::table), through which its flag and its variable get here.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::front::Retention;
use crate::settings::go;
use crate::url::{ListenUrl, Url};
use crate::{Error, tls};

#[derive(Args, Debug)]
#[command(next_help_heading = "Options for clients")]
pub struct Options {
    /// Where to listen, separated by commas, also at unix://PATH. The default is http://127.0.0.1:2379, with --cert-file https
    #[arg(long, value_name = "URLS", env = "ETCD_LISTEN_CLIENT_URLS", value_delimiter = ',')]
    pub listen_client_urls: Vec<ListenUrl>,
    /// Where to serve JSON, metrics and probes. The URLs above then have only gRPC
    #[arg(long, value_name = "URLS", env = "ETCD_LISTEN_CLIENT_HTTP_URLS", value_delimiter = ',')]
    pub listen_client_http_urls: Vec<ListenUrl>,
    /// Where clients reach this member, for the list of members. The default is where it listens
    #[arg(long, value_name = "URLS", env = "ETCD_ADVERTISE_CLIENT_URLS", value_delimiter = ',')]
    pub advertise_client_urls: Vec<ListenUrl>,
    /// Where to serve only /metrics and the probes, which are at --listen-client-urls too
    #[arg(long, value_name = "URLS", env = "ETCD_LISTEN_METRICS_URLS", value_delimiter = ',')]
    pub listen_metrics_urls: Vec<ListenUrl>,
    /// The certificate for URLs with https
    #[arg(long, value_name = "FILE", env = "ETCD_CERT_FILE")]
    cert_file: Option<PathBuf>,
    /// The private key of this certificate. For the keys of the cluster, set SYNOD_KEY_FILE
    #[arg(long, value_name = "FILE", env = "ETCD_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// Without these two files, sign a certificate, and keep it in the folder `fixtures` of --data-dir
    #[arg(long, value_name = "BOOL", env = "ETCD_AUTO_TLS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = go::boolean)]
    auto_tls: Option<bool>,
    /// How long that certificate lasts
    #[arg(long, value_name = "YEARS", env = "ETCD_SELF_SIGNED_CERT_VALIDITY", default_value_t = 1)]
    #[arg(value_parser = go::integer::<u64>)]
    self_signed_cert_validity: u64,
    /// Serve only clients with a certificate that this authority has signed
    #[arg(long, value_name = "FILE", env = "ETCD_TRUSTED_CA_FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Take the common name of a client's certificate for its user. Without --trusted-ca-file, the authorities are those of the system
    #[arg(long, value_name = "BOOL", env = "ETCD_CLIENT_CERT_AUTH", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = go::boolean)]
    client_cert_auth: Option<bool>,
    /// The list of revoked certificates of clients
    #[arg(long, value_name = "FILE", env = "ETCD_CLIENT_CRL_FILE")]
    client_crl_file: Option<PathBuf>,
    #[command(flatten)]
    policy: tls::Policy,
    /// The hosts that a request of HTTP without TLS may name, separated by commas
    #[arg(
        long,
        value_name = "HOSTS",
        env = "ETCD_HOST_WHITELIST",
        value_delimiter = ',',
        default_value = "*"
    )]
    pub host_whitelist: Vec<String>,
    /// Serve the calls in JSON too
    #[arg(long, value_name = "BOOL", env = "ETCD_ENABLE_GRPC_GATEWAY", num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true", value_parser = go::boolean)]
    #[arg(action = clap::ArgAction::Set)]
    pub enable_grpc_gateway: bool,
    /// Whether the retention is a time, or a number of revisions
    #[arg(
        long,
        value_name = "MODE",
        env = "ETCD_AUTO_COMPACTION_MODE",
        default_value = "periodic"
    )]
    auto_compaction_mode: Mode,
    /// The history to keep, such as 30m. A time without a unit is in hours. With 0, only clients compact
    #[arg(
        long,
        value_name = "AMOUNT",
        env = "ETCD_AUTO_COMPACTION_RETENTION",
        default_value = "0"
    )]
    auto_compaction_retention: String,
    #[command(flatten)]
    pub limits: Limits,
}

/// The options that the front needs while it serves.
#[derive(Args, Clone, Copy, Debug)]
pub struct Limits {
    /// The size of keys, history and leases, above which the alarm NOSPACE is raised. 0 means 2 GiB, and -1 no quota
    #[arg(
        long,
        value_name = "BYTES",
        env = "ETCD_QUOTA_BACKEND_BYTES",
        default_value_t = 0,
        allow_negative_numbers = true,
        value_parser = go::integer::<i64>
    )]
    quota_backend_bytes: i64,
    /// The size of the largest write, up to 10 MiB
    #[arg(long, value_name = "BYTES", env = "ETCD_MAX_REQUEST_BYTES", default_value_t = 3 << 19)]
    #[arg(value_parser = go::count)]
    max_request_bytes: u32,
    /// The size of the largest response, and of all large ones that are not read yet. By default, one response may be as
    /// large as the quota, and several share 256 MiB
    #[arg(long, value_name = "BYTES", env = "ETCD_MAX_RESPONSE_BYTES")]
    #[arg(value_parser = response_bytes)]
    max_response_bytes: Option<u32>,
    /// The most comparisons of a transaction, and the most operations of each branch
    #[arg(long, value_name = "COUNT", env = "ETCD_MAX_TXN_OPS", default_value_t = 128)]
    // A put is a transaction too.
    #[arg(value_parser = |text: &str| go::count(text).map(|count| count.max(1)))]
    pub max_txn_ops: u32,
    /// The most streams of all connections together, and the most other calls
    #[arg(long, value_name = "COUNT", env = "ETCD_MAX_CONCURRENT_STREAMS", default_value_t = DEFAULT_STREAMS)]
    #[arg(value_parser = streams)]
    pub max_concurrent_streams: u32,
    /// The time between two pings to a client of HTTP/2. 0 means two hours
    #[arg(long, value_name = "TIME", env = "ETCD_GRPC_KEEPALIVE_INTERVAL", default_value = "2m")]
    #[arg(value_parser = |text: &str| ping_time(text, Duration::from_hours(2)))]
    pub grpc_keepalive_interval: Duration,
    /// The time that the client has to answer. On a slow link, much may be ahead of the answer
    #[arg(long, value_name = "TIME", env = "ETCD_GRPC_KEEPALIVE_TIMEOUT", default_value = "2m")]
    #[arg(value_parser = |text: &str| ping_time(text, Duration::from_mins(2)))]
    pub grpc_keepalive_timeout: Duration,
    /// The time between notices of progress, for quiet watchers that want them. It is at least 100ms
    #[arg(long, value_name = "TIME", env = "ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", default_value = "10m", value_parser = period)]
    pub watch_progress_notify_interval: Duration,
    /// The version of etcd that clients are told. Some demand a recent one, and some choose their features by it
    #[arg(long, value_name = "VERSION", env = "ETCD_ADVERTISE_VERSION", default_value = "3.5.33")]
    pub advertise_version: Version,
    /// An empty value, or jwt without priv-key=, switches passwords and tokens off. With jwt, ttl= is the time of a token
    #[arg(long, value_name = "TYPE", env = "ETCD_AUTH_TOKEN", default_value = "simple")]
    auth_token: AuthToken,
    /// How long the token of a login lasts after its last use. 0 means 300
    #[arg(long, value_name = "SECONDS", env = "ETCD_AUTH_TOKEN_TTL", default_value_t = DEFAULT_TOKEN_TTL)]
    #[arg(value_parser = go::count)]
    auth_token_ttl: u32,
    /// The cost of hashing a new password, from 4 to 31. Each step doubles the time of a login
    #[arg(long, value_name = "COST", env = "ETCD_BCRYPT_COST", default_value_t = DEFAULT_BCRYPT_COST)]
    #[arg(value_parser = go::count)]
    bcrypt_cost: u32,
    /// True for `--metrics extensive`. clap does not see that flag, which synod has too.
    #[arg(skip)]
    pub has_extensive_metrics: bool,
}

/// In seconds.
const DEFAULT_TOKEN_TTL: u32 = 300;
/// The range of `--auth-token-ttl`.
const MIN_TOKEN_TTL: Duration = Duration::from_secs(1);
const MAX_TOKEN_TTL: Duration = Duration::from_secs(u32::MAX as u64);
const DEFAULT_BCRYPT_COST: u32 = 10;
const DEFAULT_STREAMS: u32 = 8192;
const MAX_STREAMS: u32 = 1 << 20;
/// A member's own commands must fit.
const MIN_REQUEST_BYTES: usize = 1024;

/// Parses `--max-concurrent-streams`. The largest number is etcd's default, and zero means the same there.
fn streams(text: &str) -> Result<u32, &'static str> {
    Ok(match go::count(text)? {
        0 | u32::MAX => DEFAULT_STREAMS,
        count => count.min(MAX_STREAMS),
    })
}

fn response_bytes(text: &str) -> Result<u32, &'static str> {
    let bytes = go::integer::<i32>(text).ok().filter(|bytes| *bytes >= 8 << 20);
    bytes.map(i32::cast_unsigned).ok_or("take 8388608 to 2147483647 bytes")
}

fn ping_time(text: &str, for_zero: Duration) -> Result<Duration, &'static str> {
    Ok(match go::duration(text)? {
        Duration::ZERO => for_zero,
        time => time.clamp(Duration::from_secs(1), MAX_PERIOD),
    })
}

impl Limits {
    pub fn max_request_bytes(&self) -> usize {
        (self.max_request_bytes as usize).clamp(MIN_REQUEST_BYTES, synod::LARGEST_COMMAND)
    }

    /// Returns `None` if this member takes neither passwords nor tokens.
    pub fn token_ttl(&self) -> Option<Duration> {
        let seconds =
            if self.auth_token_ttl == 0 { DEFAULT_TOKEN_TTL } else { self.auth_token_ttl };
        match self.auth_token {
            AuthToken::Off => None,
            AuthToken::Jwt { ttl: Some(ttl) } => Some(ttl),
            AuthToken::Simple | AuthToken::Jwt { ttl: None } => {
                Some(Duration::from_secs(seconds.into()))
            }
        }
    }

    /// As at etcd, a cost that bcrypt does not have stands for the default.
    pub fn bcrypt_cost(&self) -> u32 {
        if (4..=31).contains(&self.bcrypt_cost) { self.bcrypt_cost } else { DEFAULT_BCRYPT_COST }
    }

    /// Returns the size of all large responses together that clients have not read yet.
    pub fn unread_responses(&self) -> usize {
        self.max_response_bytes.unwrap_or(256 << 20) as usize
    }

    /// Returns the size of the largest response. By default the whole store fits, even if an import has taken it beyond
    /// the quota.
    pub fn largest_response(&self, store_size: u64) -> usize {
        let whole_store = self.quota().max(store_size).max(self.unread_responses() as u64);
        // In gRPC, the length of a message has 32 bits.
        self.max_response_bytes.unwrap_or(u32::try_from(whole_store).unwrap_or(u32::MAX)) as usize
    }

    /// Returns the quota in bytes. A negative option gives a number that no store reaches.
    pub fn quota(&self) -> u64 {
        if self.quota_backend_bytes == 0 { 2 << 30 } else { self.quota_backend_bytes as u64 }
    }
}

/// The tokens that etcd would give at a login.
#[derive(Clone, Copy, Debug)]
enum AuthToken {
    Off,
    Simple,
    Jwt { ttl: Option<Duration> },
}

impl FromStr for AuthToken {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let value_of = |name| {
            let mut pairs = text.split(',').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.rfind(|(key, value)| *key == name && !value.is_empty())?;
            Some(value)
        };
        match text.split(',').next().unwrap_or_default() {
            "" => Ok(AuthToken::Off),
            "simple" => Ok(AuthToken::Simple),
            // etcd cannot sign a token then.
            "jwt" if value_of("priv-key").is_none() => Ok(AuthToken::Off),
            "jwt" => {
                let ttl = value_of("ttl").map(go::duration).transpose();
                let ttl = ttl.map_err(|why| format!("its ttl is no time: {why}"))?;
                Ok(AuthToken::Jwt { ttl: ttl.map(|ttl| ttl.clamp(MIN_TOKEN_TTL, MAX_TOKEN_TTL)) })
            }
            _ => Err("take simple, jwt with its options, or an empty value".into()),
        }
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    Periodic,
    Revision,
}

const MIN_PERIOD: Duration = Duration::from_millis(100);
/// A longer one might overflow the clock.
const MAX_PERIOD: Duration = Duration::from_secs(1 << 32);

/// Parses the interval of progress notifications. As at etcd, zero stands for the default.
fn period(text: &str) -> Result<Duration, &'static str> {
    Ok(match go::duration(text)? {
        Duration::ZERO => Duration::from_secs(600),
        period => period.clamp(MIN_PERIOD, MAX_PERIOD),
    })
}

impl Options {
    /// Returns a warning for each option that another one leaves without effect.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.policy.warnings(self.has_https());
        if matches!(self.auto_compaction_mode, Mode::Revision) && self.retention() == Ok(None) {
            let idle = "--auto-compaction-mode has no effect without --auto-compaction-retention";
            warnings.push(idle.into());
        }
        if matches!(self.auto_compaction_mode, Mode::Revision)
            && self.auto_compaction_retention.ends_with(char::is_alphabetic)
        {
            let idle = "--auto-compaction-retention is a time, so the mode `revision` keeps a revision for each of its \
                        nanoseconds, as at etcd. Take the mode `periodic`";
            warnings.push(idle.into());
        }
        let bytes = self.limits.max_request_bytes();
        if bytes != self.limits.max_request_bytes as usize {
            warnings
                .push(format!("--max-request-bytes is beyond its range, and counts as {bytes}"));
        }
        if self.limits.bcrypt_cost() != self.limits.bcrypt_cost {
            warnings.push("--bcrypt-cost has no effect: take a number from 4 to 31".into());
        }
        if matches!(self.limits.auth_token, AuthToken::Jwt { .. }) {
            let idle = "the keys of --auth-token have no effect: only tokens from a login are valid. They are in the \
                        log, so they work at each member, also after a restart";
            warnings.push(idle.into());
        }
        warnings.extend(self.warnings_of_tls());
        warnings
    }

    fn warnings_of_tls(&self) -> Vec<String> {
        let given = |options: &[(&'static str, bool)]| -> Vec<&'static str> {
            options.iter().filter_map(|(name, is_given)| is_given.then_some(*name)).collect()
        };
        let demands = given(&[
            ("--trusted-ca-file", self.trusted_ca_file.is_some()),
            ("--client-cert-auth", self.has_certified_users()),
        ]);
        let mut warnings = Vec::new();
        if let Some(option) = demands.first() {
            let urls = self.urls().into_iter().chain(self.listen_client_http_urls.clone());
            for url in urls.filter(|url| !url.is_tls()) {
                warnings.push(format!("{option} has no effect at {url}, which serves all"));
            }
        } else {
            let revocation = given(&[("--client-crl-file", self.client_crl_file.is_some())]);
            for option in revocation.into_iter().chain(self.policy.guards()) {
                warnings.push(format!(
                    "{option} has no effect: --trusted-ca-file would demand certificates"
                ));
            }
        }
        if self.has_https() && demands == ["--client-cert-auth"] {
            let risk = "without --trusted-ca-file, each authority of the system can name any user, also root";
            warnings.push(risk.into());
        }
        match (&self.cert_file, &self.key_file) {
            _ if self.has_https() => {}
            (Some(_), _) => warnings.push("--cert-file has no effect: no URL has https".into()),
            (None, Some(_)) => warnings.push(
                "--key-file has no effect: it is the key of --cert-file. For the keys of the cluster, set SYNOD_KEY_FILE"
                    .into(),
            ),
            (None, None) => {}
        }
        warnings
    }

    /// Returns how much history automatic compaction keeps, or `None` if it is off.
    pub fn retention(&self) -> Result<Option<Retention>, String> {
        let text = &self.auto_compaction_retention;
        let invalid = |why: &dyn fmt::Display| format!("--auto-compaction-retention {text}: {why}");
        let time = || go::duration(text).map_err(|why| invalid(&why));
        let retention = match (self.auto_compaction_mode, text.parse::<u64>()) {
            (Mode::Revision, Ok(count)) => {
                Retention::Revisions(count.try_into().unwrap_or(i64::MAX))
            }
            (Mode::Revision, Err(_)) => {
                Retention::Revisions(time()?.as_nanos().try_into().unwrap_or(i64::MAX))
            }
            (Mode::Periodic, Ok(hours)) => {
                Retention::Time(Duration::from_secs(hours.saturating_mul(3600)))
            }
            (Mode::Periodic, Err(_)) => Retention::Time(time()?),
        };
        Ok(Some(retention)
            .filter(|it| !matches!(it, Retention::Revisions(0) | Retention::Time(Duration::ZERO))))
    }

    /// Returns true if the common name of a client's certificate identifies a user.
    pub fn has_certified_users(&self) -> bool {
        self.client_cert_auth == Some(true)
    }

    fn has_https(&self) -> bool {
        self.all_urls().any(|url| url.is_tls())
    }

    fn all_urls(&self) -> impl Iterator<Item = ListenUrl> {
        let others = self.listen_client_http_urls.iter().chain(&self.listen_metrics_urls);
        self.urls().into_iter().chain(others.cloned())
    }

    /// Returns true if `--auto-tls` is all that serves a URL with https.
    pub fn needs_own_certificate(&self) -> bool {
        self.auto_tls == Some(true)
            && self.cert_file.is_none()
            && self.key_file.is_none()
            && self.has_https()
    }

    /// Obeys `--auto-tls`, with the files in this folder.
    pub fn create_certificate(&mut self, data_dir: &Path) -> Result<(), Error> {
        if self.needs_own_certificate() {
            let hosts =
                self.all_urls().filter_map(|url| Some(url.as_tcp()?.bare_host().to_owned()));
            let years = self.self_signed_cert_validity.max(1);
            let [cert, key] = tls::self_signed::create_once(data_dir, hosts.collect(), years)?;
            // Their default depends on whether there is a certificate.
            self.listen_client_urls = self.urls();
            (self.cert_file, self.key_file) = (Some(cert), Some(key));
        }
        Ok(())
    }

    /// Returns the URLs at which to listen for clients.
    pub fn urls(&self) -> Vec<ListenUrl> {
        let default =
            Url { is_tls: self.cert_file.is_some(), host: "127.0.0.1".into(), port: 2379 };
        if self.listen_client_urls.is_empty() {
            vec![ListenUrl::Tcp(default)]
        } else {
            self.listen_client_urls.clone()
        }
    }

    /// Returns the files for TLS, or `None` if no URL has https.
    pub fn tls(&self) -> Result<Option<tls::Files>, String> {
        if !self.has_https() {
            return Ok(None);
        }
        let (cert, key) = self
            .cert_file
            .clone()
            .zip(self.key_file.clone())
            .ok_or("https needs --cert-file and --key-file")?;
        let trusted = match self.trusted_ca_file.clone() {
            None if self.has_certified_users() => {
                Some(tls::authorities_of_system("--trusted-ca-file")?)
            }
            named => named,
        };
        let revoked = self.client_crl_file.clone().filter(|_| trusted.is_some());
        Ok(Some(tls::Files { cert, key, trusted, revoked, policy: self.policy.clone() }))
    }
}

/// A version of etcd 3.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    minor: u16,
    patch: u16,
}

impl Version {
    /// Returns the version that a cluster of such members has.
    pub fn of_cluster(self) -> Self {
        Version { patch: 0, ..self }
    }

    pub fn major_and_minor(self) -> String {
        format!("3.{}", self.minor)
    }
}

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (minor, patch) =
                text.trim_start_matches('v').strip_prefix("3.")?.split_once('.')?;
            Some(Version { minor: minor.parse().ok()?, patch: patch.parse().ok()? })
        };
        parse().ok_or("take a version of etcd 3, such as 3.5.33")
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}.{}", self.minor, self.patch)
    }
}
