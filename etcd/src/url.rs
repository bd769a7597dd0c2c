//! The URLs in etcd's options.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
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

    /// Parses a peer URL. QUIC has no sockets in the file system, and only a member without peers can do without. Such a
    /// URL stands for any free port on this machine.
    pub fn of_peer(text: &str) -> Result<Self, &'static str> {
        Ok(match text.parse()? {
            ListenUrl::Tcp(url) => url,
            ListenUrl::Unix { is_tls, .. } => Url { is_tls, host: "localhost".into(), port: 0 },
        })
    }

    /// Returns the host and the port, if a member of synod can have them.
    pub fn address(&self) -> Option<synod::Address> {
        format!("{}:{}", self.dialled().host, self.port).parse().ok().filter(|_| self.port != 0)
    }

    /// As at etcd, whoever dials 0.0.0.0 reaches its own machine.
    fn dialled(&self) -> Url {
        let host = match self.bare_host().parse() {
            Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.to_string(),
            Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => format!("[{}]", Ipv6Addr::LOCALHOST),
            _ => self.host.clone(),
        };
        Url { host, ..*self }
    }

    fn addresses(&self) -> std::io::Result<Vec<SocketAddr>> {
        Ok((self.bare_host(), self.port).to_socket_addrs()?.collect())
    }

    /// Returns an address of the host. It is one of IPv4, if there is any.
    pub fn resolve(&self) -> Result<SocketAddr, String> {
        let addresses = self.addresses().map_err(|why| format!("cannot look up {self}: {why}"))?;
        addresses
            .into_iter()
            .min_by_key(SocketAddr::is_ipv6)
            .ok_or(format!("{self} has no address"))
    }

    /// Returns the address that a caller reaches.
    pub fn look_up(&self) -> Result<SocketAddr, String> {
        self.dialled().resolve()
    }

    /// Returns true if both lead to the same socket. Unless they are equal, it looks up their hosts.
    pub fn leads_to_same(&self, other: &Url) -> bool {
        let share_address = || {
            let [own, others] = [self, other].map(|url| url.addresses().unwrap_or_default());
            own.iter().any(|address| others.contains(address))
        };
        self == other || (self.is_tls == other.is_tls && self.port == other.port && share_address())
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
