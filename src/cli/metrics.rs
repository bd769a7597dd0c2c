//! Serves the metrics of a member over HTTP, as OpenMetrics text, and the page that shows its cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::io::BufReader;
use tokio::net::TcpStream;

use super::dashboard::Dashboard;
use crate::config::ClusterConfig;
use crate::host::reporter::{Reporter, Series};
use crate::host::telemetry::meter::{Histogram, Reading};
use crate::member::Member;
use crate::member::run::Probe;
use crate::status::{HealthState, LeaderStatus, RoleStatus, topic};
use crate::system::files::free_bytes;
use crate::system::process::resident_bytes;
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
    data: PathBuf,
) -> io::Result<SocketAddr> {
    let labels = [("cluster", &*config.cluster), ("member", member.name())];
    let mut registry = Registry::with_labels(
        labels.into_iter().map(|(name, it)| (name.into(), it.to_owned().into())),
    );
    let roles =
        member.roles().iter().map(|role| (role.kind.name(), role.running.probe())).collect();
    registry
        .sub_registry_with_prefix("synod")
        .register_collector(Box::new(Metrics { roles, data }));
    registry.register_collector(Box::new(ApplicationMetrics(member.reporter())));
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
            (true, "/page.css") => Response::ok("text/css", web::STYLE),
            (true, "/page.js") => {
                Response::ok("text/javascript", [web::SCRIPT, web::DASHBOARD_SCRIPT].concat())
            }
            (true, "/page.json") => Response::ok("application/json", self.dashboard.json()),
            _ => Response::text(NOT_FOUND, "Only GET / and GET /metrics are served here."),
        })
    }
}

#[derive(Debug)]
struct Metrics {
    roles: Vec<(&'static str, Probe)>,
    data: PathBuf,
}

enum Value {
    Gauge(u64),
    Counter(u64),
    Seconds(Histogram),
    FloatGauge(f64),
    FloatCounter(f64),
}

use Value::{Counter, FloatCounter, FloatGauge, Gauge, Seconds};

struct Sample {
    name: &'static str,
    help: &'static str,
    labels: Vec<(&'static str, String)>,
    value: Value,
}

fn sample(name: &'static str, help: &'static str, value: Value) -> Sample {
    Sample { name, help, labels: Vec::new(), value }
}

impl Sample {
    fn with(mut self, label: &'static str, value: &str) -> Self {
        self.labels.push((label, value.to_owned()));
        self
    }
}

#[rustfmt::skip]
fn of_leader(leader: &LeaderStatus, Reading { noticed, totals, lag, peers, has_quorum, .. }: &Reading) -> Vec<Sample> {
    let (store, chosen) = (noticed.store.unwrap_or_default(), leader.first_unchosen.0);
    let offset = noticed.concerns.clocks.offsets.iter().map(|(_, by)| by.unsigned_abs() / 1000).max();
    let digest_differs = noticed.findings.iter().any(|it| it.about == topic::STATE && it.state == HealthState::Inconsistent);
    let differs = digest_differs || noticed.concerns.differs.is_some();
    let mut all = vec![
        sample("primary", "1 if this member takes itself for the primary", Gauge((leader.stance == "primary").into())),
        sample("has_quorum", "0 if too many acceptors owe answers", Gauge((*has_quorum).into())),
        sample("elections", "Campaigns of this member", Counter(totals.campaigns)),
        sample("chosen", "Instances that are known to be chosen, without a gap", Gauge(chosen)),
        sample("applied", "Commands applied since the cluster began", Gauge(leader.applied)),
        sample("lag", "Instances behind the last heartbeat of the primary", Gauge(*lag)),
        sample("reads", "Reads answered without a log entry", Counter(totals.reads)),
        sample("commit_seconds", "From the proposal of a command to its answer", Seconds(totals.commits.clone())),
        sample("sessions", "Clients that are remembered", Gauge(leader.sessions)),
        sample("store_bytes", "Memory of the state machine", Gauge(store.bytes)),
        sample("store_limit_bytes", "The size at which puts are refused", Gauge(store.limit)),
        sample("state_differs", "1 if the state is not that of the other leaders", Gauge(differs.into())),
        sample("clock_offset_seconds", "The largest known difference from another leader's clock", Gauge(offset.unwrap_or(0))),
    ];
    for (peer, is_up) in peers {
        all.push(sample("peer_up", "0 if an acceptor owes answers", Gauge((*is_up).into())).with("peer", peer));
    }
    all
}

#[rustfmt::skip]
fn of_role(probe: &Probe) -> Option<Vec<Sample>> {
    let reading = probe.reading.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
    let (counts, socket) = (probe.counters.read(), probe.socket.upgrade()?);
    let (keys, (version, speaks)) = (socket.keyring().read().clone(), reading.versions);
    let mut all = vec![
        sample("takes_part", "0 while the role waits for others", Gauge(reading.takes_part.into())),
        sample("last_turn_age_seconds", "Time since the role last acted", Gauge(reading.at.elapsed().as_secs())),
        sample("epoch", "The number of the epoch", Gauge(reading.epoch.into())),
        sample("protocol_version", "The version that the cluster speaks", Gauge(version.into())),
        sample("newest_protocol_version", "The newest version of this program", Gauge(speaks.into())),
        sample("sync_seconds", "Writes to the journal, with their syncs", Seconds(reading.totals.syncs.clone())),
        sample("journal_bytes", "The size of the journal on disk", Gauge(reading.journal_bytes)),
        sample("received", "Datagrams that were let in", Counter(counts.received)),
        sample("sent", "Frames that were sent", Counter(counts.sent)),
        sample("keys_required", "0 if anybody is let in without a key", Gauge(keys.is_required.into())),
    ];
    if let Some(Ok(end)) = keys.expires.map(|end| end.duration_since(SystemTime::UNIX_EPOCH)) {
        all.push(sample("key_expiry_timestamp_seconds", "When a key without a successor ends", Gauge(end.as_secs())));
    }
    let dropped = [
        ("queue", counts.dropped),
        ("share", reading.tally.beyond_share),
        ("overload", reading.tally.refused),
        ("buffer", socket.network().dropped.unwrap_or_default()),
        ("flood", socket.dropped_of_floods()),
        ("unauthenticated", socket.unauthenticated.get()),
        ("replayed", socket.replayed.get()),
        ("unconnected", socket.unconnected.get()),
        ("malformed", counts.malformed),
        ("foreign", counts.foreign),
        ("incomplete", counts.incomplete),
        ("rejected", counts.rejected),
        ("unsent", counts.unsent),
    ];
    for (reason, count) in dropped {
        all.push(sample("dropped", "Dropped datagrams and messages", Counter(count)).with("reason", reason));
    }
    for finding in &reading.noticed.findings {
        let found = sample("finding", "1 for each finding that the role or its application reports", Gauge(1));
        all.push(found.with("about", &finding.about).with("name", &finding.name).with("state", finding.state.name()));
    }
    if let RoleStatus::Leader(leader) = &reading.role {
        all.extend(of_leader(leader, &reading));
    }
    Some(all)
}

impl Collector for Metrics {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let mut all = vec![
            sample("build_info", "The program", Gauge(1))
                .with("version", env!("CARGO_PKG_VERSION")),
        ];
        all.extend(
            resident_bytes().map(|bytes| sample("memory_bytes", "Resident memory", Gauge(bytes))),
        );
        let free = free_bytes(&self.data);
        all.extend(
            free.map(|free| sample("disk_free_bytes", "Room in the data directory", Gauge(free))),
        );
        for (role, probe) in &self.roles {
            all.extend(
                of_role(probe).into_iter().flatten().map(|sample| sample.with("role", role)),
            );
        }
        encode(all, encoder)
    }
}

#[derive(Debug)]
struct ApplicationMetrics(Reporter);

impl Collector for ApplicationMetrics {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let mut all = Vec::new();
        for Series { name, help, is_counter, labels, metric } in self.0.series() {
            let value =
                if is_counter { FloatCounter(metric.get()) } else { FloatGauge(metric.get()) };
            all.push(Sample { name, help, labels, value });
        }
        encode(all, encoder)
    }
}

/// Writes the samples of each name together, as OpenMetrics demands.
fn encode(mut all: Vec<Sample>, mut encoder: DescriptorEncoder) -> fmt::Result {
    all.sort_by_key(|sample| sample.name);
    for family in all.chunk_by(|one, other| one.name == other.name) {
        let [Sample { name, help, value, .. }, ..] = family else { continue };
        let kind = match value {
            Gauge(_) | FloatGauge(_) => MetricType::Gauge,
            Counter(_) | FloatCounter(_) => MetricType::Counter,
            Seconds(_) => MetricType::Histogram,
        };
        let mut encoder = encoder.encode_descriptor(name, help, None, kind)?;
        for Sample { labels, value, .. } in family {
            match labels.is_empty() {
                true => value.encode(&mut encoder)?,
                false => value.encode(&mut encoder.encode_family(labels)?)?,
            }
        }
    }
    Ok(())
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
