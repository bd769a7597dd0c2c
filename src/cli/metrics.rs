//! Serves the metrics of a member over HTTP, as OpenMetrics text, and the page that shows its cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use synod_base::drawing;
use tokio::io::BufReader;
use tokio::net::TcpStream;

use super::dashboard::Dashboard;
use crate::config::ClusterConfig;
use crate::member::Member;
use crate::member::metrics::Value::{Counter, FloatCounter, FloatGauge, Gauge, Seconds};
use crate::member::metrics::{MetricsReader, Value};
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
    registry: Registry,
    dashboard: Dashboard,
}

pub(super) fn serve(
    address: SocketAddr,
    allowed_hosts: &[String],
    config: &ClusterConfig,
    member: &Member,
) -> io::Result<SocketAddr> {
    let labels = [("cluster", &*config.cluster), ("member", member.name())];
    let mut registry = Registry::with_labels(
        labels.into_iter().map(|(name, it)| (name.into(), it.to_owned().into())),
    );
    registry.register_collector(Box::new(Metrics(member.metrics())));
    let served = Arc::new(Served {
        hosts: Hosts::new(address, allowed_hosts),
        registry,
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
        Ok(()) => served.respond(&request)?,
        Err(refusal) => refusal,
    };
    if response.is_ok() {
        seat.keep();
    }
    response.send(&mut stream, &request.method, POLICY).await
}

impl Served {
    fn respond(&self, request: &Request) -> io::Result<Response> {
        let is_get = matches!(&*request.method, "GET" | "HEAD");
        Ok(match (is_get, &*request.path) {
            (true, "/metrics") => {
                let mut body = String::new();
                text::encode(&mut body, &self.registry).map_err(io::Error::other)?;
                Response::ok("application/openmetrics-text; version=1.0.0", body)
            }
            (true, "/") => Response::ok("text/html", web::DASHBOARD),
            (true, "/page.css") => Response::ok("text/css", drawing::STYLE),
            (true, "/page.js") => {
                Response::ok("text/javascript", [drawing::SCRIPT, web::DASHBOARD_SCRIPT].concat())
            }
            (true, "/page.json") => Response::ok("application/json", self.dashboard.json()),
            _ => Response::text(NOT_FOUND, "Only GET / and GET /metrics are served here."),
        })
    }
}

#[derive(Debug)]
struct Metrics(MetricsReader);

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        // OpenMetrics demands the samples of each name together.
        for family in self.0.read().chunk_by(|one, other| one.name() == other.name()) {
            let [first, ..] = family else { continue };
            let kind = match first.value {
                Gauge(_) | FloatGauge(_) => MetricType::Gauge,
                Counter(_) | FloatCounter(_) => MetricType::Counter,
                Seconds(_) => MetricType::Histogram,
            };
            let mut encoder = encoder.encode_descriptor(first.name(), first.help(), None, kind)?;
            for sample in family {
                match sample.labels() {
                    [] => sample.value.encode(&mut encoder)?,
                    labels => sample.value.encode(&mut encoder.encode_family(&labels)?)?,
                }
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, encoder: &mut MetricEncoder) -> fmt::Result {
        match self {
            Gauge(value) => encoder.encode_gauge(&i64::try_from(*value).unwrap_or(i64::MAX)),
            Counter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            FloatGauge(value) => encoder.encode_gauge(value),
            FloatCounter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Seconds(histogram) => {
                let buckets = histogram.buckets();
                encoder.encode_histogram::<NoLabelSet>(
                    histogram.seconds,
                    buckets.iter().map(|(_, count)| count).sum(),
                    &buckets,
                    None,
                )
            }
        }
    }
}
