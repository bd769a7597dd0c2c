//! etcd's options for peers.
//!
//! Each needs a row in [the table](crate::settings::table), through which its flag and its variable get here.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, ValueEnum};
use tokio_rustls::rustls::pki_types::ServerName;

use super::start::address_of;
use crate::settings::go;
use crate::tls::peers::PeerFiles;
use crate::tls::{self, Policy};
use crate::url::Url;

#[derive(Args, Debug)]
#[command(next_help_heading = "Options for peers")]
pub struct PeerOptions {
    /// The name of this member
    #[arg(long, env = "ETCD_NAME", default_value = "default")]
    pub name: String,
    /// Where to listen for peers, over UDP and TCP. The default is http://localhost:2380
    #[arg(long, value_name = "URLS", env = "ETCD_LISTEN_PEER_URLS", value_delimiter = ',')]
    #[arg(value_parser = Url::of_peer)]
    pub listen_peer_urls: Vec<Url>,
    /// Where peers reach this member. They use the first URL
    #[arg(
        long,
        value_name = "URLS",
        env = "ETCD_INITIAL_ADVERTISE_PEER_URLS",
        value_delimiter = ','
    )]
    #[arg(value_parser = Url::of_peer)]
    pub initial_advertise_peer_urls: Vec<Url>,
    /// All members as NAME=URL, separated by commas. It counts only at the first start, like the next two
    #[arg(long, value_name = "MEMBERS", env = "ETCD_INITIAL_CLUSTER")]
    pub initial_cluster: Option<InitialCluster>,
    /// Whether these members found a cluster, or this one joins it after `etcdctl member add`
    #[arg(long, value_name = "STATE", env = "ETCD_INITIAL_CLUSTER_STATE", default_value = "new")]
    pub initial_cluster_state: ClusterState,
    /// Tells apart clusters that are founded by the same members
    #[arg(
        long,
        value_name = "TEXT",
        env = "ETCD_INITIAL_CLUSTER_TOKEN",
        default_value = "etcd-cluster"
    )]
    pub initial_cluster_token: String,
    /// The time between two heartbeats after a write. It is at most 30 ms, because followers learn with them
    #[arg(long, value_name = "MS", env = "ETCD_HEARTBEAT_INTERVAL", default_value_t = 100)]
    #[arg(value_parser = milliseconds)]
    pub heartbeat_interval: u64,
    /// The silence after which a leader is replaced
    #[arg(long, value_name = "MS", env = "ETCD_ELECTION_TIMEOUT", default_value_t = 1000)]
    #[arg(value_parser = milliseconds)]
    pub election_timeout: u64,
    #[command(flatten)]
    pub tls: PeerTls,
}

fn milliseconds(text: &str) -> Result<u64, &'static str> {
    go::integer(text)
        .ok()
        .filter(|it| (1..=3_600_000).contains(it))
        .ok_or("take 1 to 3600000 milliseconds")
}

impl PeerOptions {
    /// Drops `--initial-cluster` if it is etcd's default, which stands for a cluster of this member under any name.
    pub fn without_default_list(mut self) -> Self {
        let default = "default=http://localhost:2380".parse().ok();
        if self.name != "default" && self.initial_cluster == default {
            self.initial_cluster = None;
        }
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClusterState {
    New,
    Existing,
}

/// The URLs of each member, by its name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InitialCluster(pub BTreeMap<String, Vec<Url>>);

impl InitialCluster {
    /// Returns an error unless the others would find the member `name`, which advertises the URL `own` first.
    pub fn check_place(&self, name: &str, own: &Url) -> Result<(), String> {
        let Some(listed) = self.0.get(name) else {
            return Err(format!(
                "--initial-cluster lacks {name:?}, which is the --name of this member"
            ));
        };
        if self.0.len() == 1 {
            return Ok(());
        }
        let listed = &listed[0];
        address_of(listed)?;
        if listed != own {
            return Err(format!(
                "the others will look for {name:?} at {listed}, but --initial-advertise-peer-urls begins with {own}"
            ));
        }
        Ok(())
    }

    /// Returns the first URL of each member but `name`, if all have the scheme of that member's URL `own`.
    pub fn others(&self, name: &str, own: &Url) -> Result<Vec<Url>, String> {
        let others = self.0.iter().filter(|(other, _)| *other != name);
        let urls: Vec<Url> = others.filter_map(|(_, urls)| urls.first().cloned()).collect();
        match urls.iter().find(|url| url.is_tls != own.is_tls) {
            Some(url) => {
                Err(format!("{url} is a peer: all peer URLs must have http, or all https"))
            }
            None => Ok(urls),
        }
    }
}

impl FromStr for InitialCluster {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
        for pair in text.split([',', ' ', '\r', '\n']).filter(|pair| !pair.is_empty()) {
            let (name, url) = pair.split_once('=').ok_or("write each member as NAME=URL")?;
            let url = Url::of_peer(url).map_err(|why| format!("the URL of {name:.100?}: {why}"))?;
            members.entry(name.to_owned()).or_default().push(url);
        }
        Ok(InitialCluster(members))
    }
}

#[derive(Args, Debug)]
pub struct PeerTls {
    /// The certificate for peer URLs with https
    #[arg(long, value_name = "FILE", env = "ETCD_PEER_CERT_FILE")]
    peer_cert_file: Option<PathBuf>,
    /// The private key of this certificate
    #[arg(long, value_name = "FILE", env = "ETCD_PEER_KEY_FILE")]
    peer_key_file: Option<PathBuf>,
    /// Another certificate, for the connections that this member opens
    #[arg(long, value_name = "FILE", env = "ETCD_PEER_CLIENT_CERT_FILE")]
    peer_client_cert_file: Option<PathBuf>,
    /// The private key of that certificate
    #[arg(long, value_name = "FILE", env = "ETCD_PEER_CLIENT_KEY_FILE")]
    peer_client_key_file: Option<PathBuf>,
    /// Admit only peers with a certificate that this authority has signed. The default is those of the system
    #[arg(long, value_name = "FILE", env = "ETCD_PEER_TRUSTED_CA_FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Peers need a certificate. With --peer-cert-file, they always do
    #[arg(long, value_name = "BOOL", env = "ETCD_PEER_CLIENT_CERT_AUTH", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = go::boolean)]
    peer_client_cert_auth: Option<bool>,
    /// The list of revoked certificates of peers
    #[arg(long, value_name = "FILE", env = "ETCD_PEER_CRL_FILE")]
    peer_crl_file: Option<PathBuf>,
    /// Admit only peers whose certificate has one of these common names, separated by commas
    #[arg(long, value_name = "NAMES", env = "ETCD_PEER_CERT_ALLOWED_CN", value_delimiter = ',')]
    peer_cert_allowed_cn: Vec<String>,
    /// Admit only peers whose certificate has one of these names or addresses, separated by commas
    #[arg(long, value_name = "NAMES", env = "ETCD_PEER_CERT_ALLOWED_HOSTNAME")]
    #[arg(value_delimiter = ',', value_parser = tls::host_name)]
    peer_cert_allowed_hostname: Vec<ServerName<'static>>,
    /// Admit a peer even if its certificate does not name the address from which it connects
    #[arg(long, value_name = "BOOL", env = "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", num_args = 0..=1)]
    #[arg(require_equals = true, default_missing_value = "true", value_parser = go::boolean)]
    peer_skip_client_san_verification: Option<bool>,
    /// Allow https without certificates. As with http, peers then encrypt, and learn each other's keys once
    #[arg(long, value_name = "BOOL", env = "ETCD_PEER_AUTO_TLS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = go::boolean)]
    peer_auto_tls: Option<bool>,
}

impl PeerTls {
    /// Returns true if an option is meant to keep out peers.
    pub fn has_guards(&self) -> bool {
        self.peer_trusted_ca_file.is_some()
            || self.peer_client_cert_auth == Some(true)
            || self.peer_crl_file.is_some()
            || !self.peer_cert_allowed_cn.is_empty()
            || !self.peer_cert_allowed_hostname.is_empty()
    }

    pub fn is_automatic(&self) -> bool {
        self.peer_auto_tls == Some(true)
    }

    /// Returns true if a peer is admitted by any authority that the system trusts.
    pub fn trusts_system(&self) -> bool {
        self.peer_cert_file.is_some() && self.peer_trusted_ca_file.is_none()
    }

    /// Returns `None` without a certificate and a key.
    pub fn files(&self) -> Result<Option<PeerFiles>, String> {
        let Some((cert, key)) = pair("peer", &self.peer_cert_file, &self.peer_key_file)? else {
            return Ok(None);
        };
        let trusted = match self.peer_trusted_ca_file.clone() {
            Some(file) => file,
            None => tls::authorities_of_system("--peer-trusted-ca-file")?,
        };
        let server = tls::Files {
            cert,
            key,
            trusted: Some(trusted),
            revoked: self.peer_crl_file.clone(),
            policy: Policy::for_peers(),
        };
        Ok(Some(PeerFiles {
            server,
            client: pair("peer-client", &self.peer_client_cert_file, &self.peer_client_key_file)?,
            common_names: self.peer_cert_allowed_cn.clone(),
            host_names: self.peer_cert_allowed_hostname.clone(),
            checks_client_address: self.peer_skip_client_san_verification != Some(true),
        }))
    }
}

/// Returns a certificate and its key, whose options begin with `prefix`.
fn pair(
    prefix: &str,
    cert: &Option<PathBuf>,
    key: &Option<PathBuf>,
) -> Result<Option<(PathBuf, PathBuf)>, String> {
    if cert.is_some() != key.is_some() {
        return Err(format!("--{prefix}-cert-file and --{prefix}-key-file need each other"));
    }
    Ok(cert.clone().zip(key.clone()))
}
