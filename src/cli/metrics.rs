//! Serves the metrics of a member over HTTP, as OpenMetrics text, and the page that shows its cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_base::drawing;
use tokio::io::BufReader;
use tokio::net::TcpStream;

use super::dashboard::Dashboard;
use crate::config::ClusterConfig;
use crate::member::Member;
use crate::member::metrics::MetricsReader;
use crate::tcp::{self, Seat};
use crate::web;
use crate::web::hosts::Hosts;
use crate::web::http::{self, NOT_FOUND, Request, Response};

/// Connections must not take the file descriptors that the journal needs.
const MAX_CONNECTIONS: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(3);

/// The page may load nothing from elsewhere.
const POLICY: &str = "default-src 'self'; img-src data:";

struct Served {
    hosts: Hosts,
    metrics: MetricsReader,
    dashboard: Dashboard,
}

pub(super) fn serve(
    address: SocketAddr,
    allowed_hosts: &[String],
    config: &ClusterConfig,
    member: &Member,
) -> io::Result<SocketAddr> {
    let served = Arc::new(Served {
        hosts: Hosts::new(address, allowed_hosts),
        metrics: member.metrics(),
        dashboard: Dashboard::start(config.clone(), member.name().to_owned())?,
    });
    tcp::serve(address, (MAX_CONNECTIONS, http::BUSY), move |stream, seat| {
        let answered = answer(stream, seat, Arc::clone(&served));
        async { tokio::time::timeout(TIMEOUT, answered).await? }
    })
    .map(|server| server.address)
}

async fn answer(stream: TcpStream, seat: Seat, served: Arc<Served>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let request = match Request::read(&mut stream).await? {
        Ok(request) => request,
        Err(refusal) => return refusal.send(&mut stream, "", POLICY).await,
    };
    let checked = match &*request.path {
        // Prometheus finds its targets under names that no member knows.
        "/metrics" => served.hosts.check_origin(&request),
        _ => served.hosts.check(&request),
    };
    let response = match checked {
        Ok(()) => served.respond(&request),
        Err(refusal) => refusal,
    };
    if response.is_ok() {
        seat.keep();
    }
    response.send(&mut stream, &request.method, POLICY).await
}

impl Served {
    fn respond(&self, request: &Request) -> Response {
        let is_get = matches!(&*request.method, "GET" | "HEAD");
        match (is_get, &*request.path) {
            (true, "/metrics") => Response::ok(MetricsReader::CONTENT_TYPE, self.metrics.text()),
            (true, "/") => Response::ok("text/html", web::DASHBOARD),
            (true, "/page.css") => Response::ok("text/css", drawing::STYLE),
            (true, "/page.js") => {
                Response::ok("text/javascript", [drawing::SCRIPT, web::DASHBOARD_SCRIPT].concat())
            }
            (true, "/page.json") => Response::ok("application/json", self.dashboard.json()),
            _ => Response::text(NOT_FOUND, "Only GET / and GET /metrics are served here."),
        }
    }
}
