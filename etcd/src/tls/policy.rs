//! etcd's options that narrow what TLS accepts: versions, cipher suites and the names of clients.

use clap::{Args, ValueEnum};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    ConfigBuilder, Error, ServerConfig, SupportedCipherSuite, WantsVerifier,
};

use super::provider;
use super::verify::AllowedNames;

#[derive(Args, Clone, Debug, Default)]
pub struct Policy {
    /// Serve only clients whose certificate has one of these names or addresses, separated by commas
    #[arg(long, value_name = "NAMES", env = "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME")]
    #[arg(value_delimiter = ',', value_parser = host_name)]
    client_cert_allowed_hostname: Vec<ServerName<'static>>,
    /// Serve only clients whose certificate has one of these common names, separated by commas
    #[arg(long, value_name = "NAMES", env = "ETCD_CLIENT_CERT_ALLOWED_CN", value_delimiter = ',')]
    client_cert_allowed_cn: Vec<String>,
    /// The oldest version of TLS
    #[arg(long, value_name = "VERSION", env = "ETCD_TLS_MIN_VERSION")]
    tls_min_version: Option<Version>,
    /// The newest version of TLS
    #[arg(long, value_name = "VERSION", env = "ETCD_TLS_MAX_VERSION")]
    tls_max_version: Option<Version>,
    /// The cipher suites for TLS 1.2, separated by commas
    #[arg(long, value_name = "NAMES", env = "ETCD_CIPHER_SUITES", value_delimiter = ',')]
    cipher_suites: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Version {
    #[value(name = "TLS1.2")]
    Tls12,
    #[value(name = "TLS1.3")]
    Tls13,
}

pub fn host_name(text: &str) -> Result<ServerName<'static>, &'static str> {
    let bare = text.trim().trim_matches(['[', ']']);
    ServerName::try_from(bare.to_owned()).map_err(|_| "it is no host name and no IP address")
}

/// Returns true if this is a name that Go has for the suite.
fn is_name_of(name: &str, suite: &SupportedCipherSuite) -> bool {
    let own = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    own == name.trim() || own == format!("{}_SHA256", name.trim())
}

impl Policy {
    /// Peers always use TLS 1.3, because QUIC has no other.
    pub fn for_peers() -> Self {
        Policy { tls_min_version: Some(Version::Tls13), ..Policy::default() }
    }

    pub(super) fn allowed_names(&self) -> AllowedNames {
        AllowedNames {
            common: self.client_cert_allowed_cn.clone(),
            hosts: self.client_cert_allowed_hostname.clone(),
        }
    }

    /// Returns the options that are given, and that matter only if clients show certificates.
    pub fn guards(&self) -> impl Iterator<Item = &'static str> {
        let options = [
            ("--client-cert-allowed-hostname", !self.client_cert_allowed_hostname.is_empty()),
            ("--client-cert-allowed-cn", !self.client_cert_allowed_cn.is_empty()),
        ];
        options.into_iter().filter_map(|(name, is_given)| is_given.then_some(name))
    }

    /// As in Go, the list of suites does not apply to TLS 1.3.
    fn allows(&self, suite: &SupportedCipherSuite) -> bool {
        if suite.tls13().is_some() {
            return self.tls_max_version != Some(Version::Tls12);
        }
        let is_listed = self.cipher_suites.iter().any(|name| is_name_of(name, suite));
        self.tls_min_version != Some(Version::Tls13) && (is_listed || self.cipher_suites.is_empty())
    }

    pub(super) fn builder(&self) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, Error> {
        let mut provider = CryptoProvider::clone(provider());
        provider.cipher_suites.retain(|suite| self.allows(suite));
        let mut versions = vec![&TLS13, &TLS12];
        versions.retain(|version| {
            provider.cipher_suites.iter().any(|suite| suite.version() == *version)
        });
        if versions.is_empty() {
            let why =
                "--tls-min-version, --tls-max-version and --cipher-suites leave no cipher suite";
            return Err(Error::General(why.into()));
        }
        ServerConfig::builder_with_provider(provider.into()).with_protocol_versions(&versions)
    }

    /// Returns a warning for each option that has no effect, or only a part of it.
    pub fn warnings(&self, has_tls: bool) -> Vec<String> {
        if !has_tls {
            let options = [
                ("--tls-min-version", self.tls_min_version.is_some()),
                ("--tls-max-version", self.tls_max_version.is_some()),
                ("--cipher-suites", !self.cipher_suites.is_empty()),
            ];
            let given = options.iter().filter(|(_, is_given)| *is_given);
            return given
                .map(|(name, _)| format!("{name} has no effect: no URL has https"))
                .collect();
        }
        let suites = &provider().cipher_suites;
        let mut lacking: Vec<&str> = self.cipher_suites.iter().map(|name| name.trim()).collect();
        lacking.retain(|name| !suites.iter().any(|suite| is_name_of(name, suite)));
        if lacking.is_empty() {
            return Vec::new();
        }
        vec![format!(
            "--cipher-suites names suites that are not offered: {}. synod-etcd has ECDHE with AES-GCM or ChaCha20",
            lacking.join(", ")
        )]
    }
}
