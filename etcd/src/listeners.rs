//! Opens the TCP sockets for clients. A URL gets the same addresses as it would at etcd.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};

use socket2::{Domain, Socket, Type};

use crate::url::Url;

/// The connections that may wait to be accepted, such as when all clients of a stopped member come at once. The system
/// cuts it to its own limit.
const BACKLOG: i32 = 65_535;

/// The sockets for one URL.
pub struct Listener {
    /// It has the port that the system has chosen, if it was given as 0.
    pub url: Url,
    /// The address of the first socket.
    pub address: SocketAddr,
    pub sockets: Vec<TcpListener>,
}

/// Opens the sockets for the URLs of one option.
pub fn open(urls: &[&Url], option: &str) -> Result<Vec<Listener>, String> {
    // People list `localhost` beside 127.0.0.1 or 0.0.0.0. The URL with the address gets the socket.
    let (localhost, others): (Vec<&Url>, Vec<&Url>) =
        urls.iter().copied().partition(|url| is_localhost(url));
    let mut listeners: Vec<Listener> = Vec::new();
    for url in others.into_iter().chain(localhost) {
        if listeners.iter().any(|earlier| earlier.url == *url) {
            continue;
        }
        let listener =
            open_first(url, &listeners).map_err(|why| cannot_listen(url, &why, option))?;
        listeners.push(listener);
    }
    let taken: Vec<SocketAddr> = listeners.iter().map(|listener| listener.address).collect();
    for listener in &mut listeners {
        add_ipv6(listener, &taken);
    }
    Ok(listeners)
}

pub fn cannot_listen(url: &impl Display, why: &io::Error, option: &str) -> String {
    format!("cannot listen at {url}: {why}; {option} sets another address")
}

fn is_localhost(url: &Url) -> bool {
    url.host.eq_ignore_ascii_case("localhost")
}

/// Listens at the first address of the URL's host that this machine has.
fn open_first(url: &Url, earlier: &[Listener]) -> io::Result<Listener> {
    let addresses: Vec<SocketAddr> = if is_localhost(url) {
        // The resolver may answer ::1 first, but etcdctl asks at 127.0.0.1.
        let ipv4 = SocketAddr::from((Ipv4Addr::LOCALHOST, url.port));
        let has_ipv4 = earlier.iter().map(|listener| listener.address).any(|address| {
            address == ipv4 || (address.ip().is_unspecified() && address.port() == url.port)
        });
        if has_ipv4 {
            return Ok(Listener { url: url.clone(), address: ipv4, sockets: Vec::new() });
        }
        vec![ipv4]
    } else {
        (url.bare_host(), url.port).to_socket_addrs()?.collect()
    };
    let mut result = Err(io::Error::other("the host has no address"));
    for address in addresses {
        result = bind(address, false);
        if result.is_ok() {
            break;
        }
    }
    let socket = result?;
    let address = socket.local_addr()?;
    Ok(Listener {
        url: Url { port: address.port(), ..url.clone() },
        address,
        sockets: vec![socket],
    })
}

/// Returns the IPv6 address that a URL stands for besides its IPv4 address: ::1 for `localhost`, and :: for 0.0.0.0.
pub fn ipv6_twin(url: &Url) -> Option<SocketAddr> {
    if is_localhost(url) {
        Some((Ipv6Addr::LOCALHOST, url.port).into())
    } else if url.host.parse() == Ok(Ipv4Addr::UNSPECIFIED) {
        Some((Ipv6Addr::UNSPECIFIED, url.port).into())
    } else {
        None
    }
}

/// Listens at the URL's [IPv6 address](ipv6_twin) too, if it has one. It is no error if the machine lacks IPv6.
fn add_ipv6(listener: &mut Listener, taken: &[SocketAddr]) {
    let Some(address) = ipv6_twin(&listener.url) else { return };
    let covers = |other: &SocketAddr| {
        *other == address || (other.ip().is_unspecified() && other.port() == address.port())
    };
    if is_localhost(&listener.url) && taken.iter().any(covers) {
        return;
    }
    match bind(address, true) {
        Ok(socket) => listener.sockets.push(socket),
        Err(why) if why.kind() == ErrorKind::AddrInUse => {
            tracing::warn!(
                "{} is served only over IPv4, because {address} is in use",
                listener.url
            );
        }
        Err(why) => tracing::debug!("cannot listen at {address}: {why}"),
    }
}

fn bind(address: SocketAddr, is_only_ipv6: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Otherwise, a restart would have to wait until the connections of the last run are forgotten.
    socket.set_reuse_address(true)?;
    if is_only_ipv6 {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}
