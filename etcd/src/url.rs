//! The URLs in etcd's options.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub is_tls: bool,
    /// An address of IPv6 has its brackets.
    pub host: String,
    pub port: u16,
}

impl Url {
    pub fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// Returns the host and the port, if a member of synod can have them.
    pub fn address(&self) -> Option<synod::Address> {
        let address: synod::Address = format!("{}:{}", self.host, self.port).parse().ok()?;
        if address.ip().is_some_and(|ip| ip.is_unspecified()) { None } else { Some(address) }
    }
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(uri) = text.trim().parse::<hyper::Uri>()
            && uri.path_and_query().is_none_or(|path| path == "/")
            && let Some(scheme @ ("http" | "https")) = uri.scheme_str()
            && let Some(host) = uri.host()
            && let Some(port) = uri.port_u16()
        {
            return Ok(Url { is_tls: scheme == "https", host: host.into(), port });
        }
        Err("it must have http or https, a host and a port, such as http://127.0.0.1:2379")
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}", self.scheme(), self.host, self.port)
    }
}

/// A URL at which a member may listen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenUrl {
    Tcp(Url),
    /// As at etcd, all that follows `unix://` is the path, even if it looks like a host and a port.
    Unix {
        is_tls: bool,
        path: String,
    },
}

impl ListenUrl {
    pub fn is_tls(&self) -> bool {
        match self {
            ListenUrl::Tcp(Url { is_tls, .. }) | ListenUrl::Unix { is_tls, .. } => *is_tls,
        }
    }

    pub fn as_tcp(&self) -> Option<&Url> {
        match self {
            ListenUrl::Tcp(url) => Some(url),
            ListenUrl::Unix { .. } => None,
        }
    }
}

impl FromStr for ListenUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim().split_once("://") {
            Some(("unix" | "unixs", "")) => {
                Err("it needs the path of a socket, such as unix:///run/etcd.sock")
            }
            Some((scheme @ ("unix" | "unixs"), path)) => {
                Ok(ListenUrl::Unix { is_tls: scheme == "unixs", path: path.to_owned() })
            }
            _ => text.parse().map(ListenUrl::Tcp),
        }
    }
}

impl fmt::Display for ListenUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenUrl::Tcp(url) => url.fmt(f),
            ListenUrl::Unix { is_tls: false, path } => write!(f, "unix://{path}"),
            ListenUrl::Unix { is_tls: true, path } => write!(f, "unixs://{path}"),
        }
    }
}
