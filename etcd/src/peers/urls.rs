//! Where a member listens for its peers, and where they reach it.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use super::folder::Saved;
use super::options::{ClusterState, PeerOptions};
use crate::database::restored::Restored;
use crate::url::Url;

const DEFAULT_PORT: u16 = 2380;

#[derive(Debug)]
pub struct PeerUrls {
    /// Invariant: there is at least one, and so it is with `listen`.
    pub own: Vec<Url>,
    /// They have the scheme of the first own URL.
    pub listen: Vec<Url>,
    /// The other URLs of `--listen-peer-urls`.
    pub unused: Vec<Url>,
}

pub fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

impl PeerUrls {
    pub fn new(
        options: &PeerOptions,
        saved: Option<&Saved>,
        restored: Option<&Restored>,
    ) -> Result<Self, String> {
        let mut listen = options.listen_peer_urls.clone();
        let mut own = known_urls(options, saved, restored).unwrap_or_else(|| {
            let mut url = listen.first().cloned().unwrap_or_else(|| localhost(false));
            if url.bare_host().parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
                url.host = "localhost".into();
            }
            vec![url]
        });
        if listen.is_empty() {
            listen.push(localhost(own[0].is_tls));
        }
        let unused: Vec<Url> = listen.extract_if(.., |url| url.is_tls != own[0].is_tls).collect();
        if listen.is_empty() {
            return Err(format!(
                "the member listens at {} and is reached at {}: all peer URLs must have http, or all https",
                unused[0], own[0]
            ));
        }
        if listen.iter().chain(&own).any(|url| url.port == 0) {
            let port = free_port().map_err(|why| format!("no port is free for peers: {why}"))?;
            listen
                .iter_mut()
                .chain(&mut own)
                .filter(|url| url.port == 0)
                .for_each(|url| url.port = port);
        }
        Ok(PeerUrls { own, listen, unused })
    }

    /// Chooses the one address at which the member listens for UDP, among those of the URLs in `listen`.
    pub fn udp_address<'a>(
        &self,
        addresses: impl Iterator<Item = (&'a Url, SocketAddr)>,
    ) -> Option<SocketAddr> {
        let own = &self.own[0];
        let (_, mut best) = addresses.min_by_key(|(url, address)| {
            let ip = address.ip();
            (url.port != own.port, url.host != own.host, !ip.is_unspecified(), ip.is_loopback())
        })?;
        // As for TCP, 0.0.0.0 stands for IPv6 too.
        if best.ip().is_unspecified() {
            best.set_ip(Ipv6Addr::UNSPECIFIED.into());
        }
        Some(best)
    }
}

fn localhost(is_tls: bool) -> Url {
    Url { is_tls, host: "localhost".into(), port: DEFAULT_PORT }
}

/// Returns the member's own URLs, if anything names them. A member whose option has changed since its last start has moved.
fn known_urls(
    options: &PeerOptions,
    saved: Option<&Saved>,
    restored: Option<&Restored>,
) -> Option<Vec<Url>> {
    let given = &options.initial_advertise_peer_urls;
    if let Some(saved) = saved {
        let takes_any_port = saved.urls_of_others.is_empty()
            && options.listen_peer_urls.iter().any(|url| url.port == 0);
        let stays = !takes_any_port && (given.is_empty() || texts(given) == saved.advertised);
        let urls: Vec<Url> = if stays {
            saved.own_urls.iter().flat_map(|url| url.parse()).collect()
        } else {
            given.clone()
        };
        return Some(urls).filter(|urls| !urls.is_empty());
    }
    let listed = match restored {
        Some(restored) => restored.members.0.get(&restored.name),
        None => options.initial_cluster.as_ref().and_then(|all| all.0.get(&options.name)),
    };
    // The others look for this member as the list spells its URL. etcd ignores the option at a join.
    let joins = restored.is_none() && options.initial_cluster_state == ClusterState::Existing;
    let counts = |listed: &&Vec<Url>| {
        joins || given.is_empty() || given.iter().any(|url| url.leads_to_same(&listed[0]))
    };
    Some(listed.filter(counts).unwrap_or(given).clone()).filter(|urls| !urls.is_empty())
}

/// Returns a port that is free for both TCP and UDP.
fn free_port() -> io::Result<u16> {
    let attempt = |_| {
        let address = TcpListener::bind("0.0.0.0:0")?.local_addr()?;
        UdpSocket::bind(address).map(|_| address.port())
    };
    (0..100).map(attempt).find(Result::is_ok).unwrap_or_else(|| attempt(0))
}
