//! Answers the requests that are no calls: the version, the metrics and the probes.

use std::sync::Arc;

use bytes::Bytes;
use hyper::Response;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;

use super::responses::Outgoing;
use super::{Audience, Connection, Server, probes};
use crate::api::framing::Format;
use crate::api::status::TOO_MANY_REQUESTS;
use crate::metrics::page::CONTENT_TYPE;

/// The pages of metrics that a connection, and all connections of a server, may have left unread. Each has over 100 kB.
pub(super) const MAX_SCRAPES_OF_CONNECTION: usize = 2;
pub(super) const MAX_SCRAPES: usize = 128;

/// A page of metrics, which counts against the limits until the connection has sent it.
struct Scrape {
    text: String,
    _permits: [OwnedSemaphorePermit; 2],
}

impl AsRef<[u8]> for Scrape {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// Returns `None` if there is no page with this path.
pub(super) async fn answer(
    server: &Server,
    connection: &Connection,
    path: &str,
    query: &str,
) -> Option<Response<Outgoing>> {
    match path {
        "/version" => {
            let version = server.front.limits.advertise_version;
            let cluster = version.of_cluster().to_string();
            let versions = json!({"etcdserver": version.to_string(), "etcdcluster": cluster});
            Some(Outgoing::json(200, &versions))
        }
        _ if server.audience == Audience::Peers => None,
        "/metrics" => Some(scrape(server, connection)),
        _ => probes::page(&server.front, path, query).await,
    }
}

fn scrape(server: &Server, connection: &Connection) -> Response<Outgoing> {
    let limits = [&server.scrapes, &connection.scrapes];
    let [Ok(of_server), Ok(of_connection)] =
        limits.map(|limit| Arc::clone(limit).try_acquire_owned())
    else {
        return Outgoing::error(Format::Json, &TOO_MANY_REQUESTS);
    };
    let scrape = Scrape { text: server.front.scrape(), _permits: [of_server, of_connection] };
    Outgoing::text(200, CONTENT_TYPE, Bytes::from_owner(scrape))
}
