//! A gateway through which Redis clients use the key-value store.
//!
//! Clients send a command again if their connection breaks or stays silent. So each command is answered by its deadline,
//! and whatever goes wrong with it is an error on an open connection.

mod commands;
mod connection;
mod output;
mod pipeline;
mod resp;
mod session;
mod time;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use self::commands::Cursors;
use self::connection::Connection;
use self::pipeline::Shared;
pub use self::resp::STRANGERS_WORD as MAX_PASSWORD;
use crate::cluster::client::SharedClient;
use crate::cluster::config::ClusterConfig;
use crate::runtime::environment::Environment;
use crate::tcp;

/// With one request each, so many connections stay within the limits of a [`SharedClient`], and within 1,024 open files.
const CONNECTIONS: (usize, &str) = (1000, "-ERR max number of clients reached\r\n");

#[derive(Debug)]
struct Gateway {
    client: SharedClient,
    password: Option<blake3::Hash>,
    shared: Arc<Shared>,
}

/// Serves clients until the process ends, and returns the address.
pub fn serve(
    address: SocketAddr,
    (config, client): (&ClusterConfig, SharedClient),
    timeout: Duration,
    password: Option<&[u8]>,
) -> io::Result<SocketAddr> {
    client.gather();
    let cursors = Cursors::new(Environment::system().unique()? as u64);
    let shared = Arc::new(Shared::new(timeout, cursors));
    shared.time.follow(config)?;
    let gateway = Arc::new(Gateway { client, password: password.map(blake3::hash), shared });
    tcp::serve(address, CONNECTIONS, move |stream, seat| {
        Connection::new(Arc::clone(&gateway), seat).run(stream)
    })
}
