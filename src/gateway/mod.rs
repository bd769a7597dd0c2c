//! A gateway through which Redis clients use the key-value store.
//!
//! Clients send a command again if their connection breaks or stays silent. So each command is answered by its
//! deadline, and whatever goes wrong with it is an error on an open connection.

mod commands;
mod connection;
mod output;
mod pipeline;
mod resp;
mod session;
mod time;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use synod_machine::batch::BatchBuilder;

use self::commands::Cursors;
use self::connection::Connection;
use self::pipeline::Pipelines;
pub use self::resp::STRANGERS_WORD as MAX_PASSWORD;
use crate::client::SharedClient;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::system::process::allow_files;
use crate::tcp::{self, Server};

/// With one request each, so many connections stay within the limits of a [`SharedClient`].
const CONNECTIONS: u64 = 1000;

/// The open files that connections must leave for the sockets to the cluster, and for reading the key file again.
const OWN_FILES: u64 = 24;

const REFUSAL: &str = "-ERR max number of clients reached\r\n";

/// The time between two reads that only keep the client in touch with the cluster.
const TOUCH: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Gateway {
    client: SharedClient,
    password: Option<blake3::Hash>,
    shared: Arc<Pipelines>,
}

/// Serves clients until the server is stopped.
pub fn serve(
    address: SocketAddr,
    (config, client): (&ClusterConfig, SharedClient),
    timeout: Duration,
    password: Option<&[u8]>,
) -> io::Result<Server> {
    client.gather();
    keep_in_touch(client.clone())?;
    let cursors = Cursors::new(Environment::system().unique()? as u64);
    let shared = Arc::new(Pipelines::new(timeout, cursors));
    shared.time.follow(config)?;
    let gateway = Arc::new(Gateway { client, password: password.map(blake3::hash), shared });
    tcp::serve(address, (seats(), REFUSAL), move |stream, seat| {
        Connection::new(Arc::clone(&gateway), seat).run(stream)
    })
}

fn seats() -> usize {
    let wanted = CONNECTIONS + OWN_FILES;
    let files = allow_files(wanted);
    let seats = files.saturating_sub(OWN_FILES).max(1);
    if seats < CONNECTIONS {
        tracing::warn!(
            "the gateway takes only {seats} connections, as only {files} files may be open: raise `ulimit -n` to {wanted}"
        );
    }
    seats as usize
}

/// A client learns of new members only from answers. An idle gateway would lose a cluster whose members are exchanged.
fn keep_in_touch(client: SharedClient) -> io::Result<()> {
    let (nothing, name) = (BatchBuilder::default().bytes, "synod-touch".to_owned());
    let touch = move || {
        loop {
            thread::sleep(TOUCH);
            drop(client.read(&nothing, TOUCH));
        }
    };
    thread::Builder::new().name(name).spawn(touch).map(drop)
}
