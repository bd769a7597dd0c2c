//! The metrics of a member: their names, and where each value comes from.

use std::path::PathBuf;
use std::sync::PoisonError;
use std::time::SystemTime;

use self::Value::{Counter, FloatCounter, FloatGauge, Gauge, Seconds};
use super::Member;
use super::run::Probe;
use crate::env::Environment;
use crate::env::histogram::Histogram;
use crate::host::telemetry::meter::Reading;
use crate::host::telemetry::reporter::{Reporter, Series};
use crate::membership::party::{Party, RoleKind};
use crate::net::udp::Udp;
use crate::status::{HealthState, LeaderStatus, RoleStatus, topic};
use crate::system::files::free_bytes;

/// Reads the metrics of a member, for a program that serves them itself.
///
/// They are those that `synod node --metrics` serves, and `docs/reference.md` lists, but without the labels `cluster`
/// and `member`. Memory and free disk need the feature `operator`. Reading never waits for a role's turn, so it works
/// while the member hangs.
///
/// ```
/// fn is_behind(member: &synod::Member) -> bool {
///     let samples = member.metrics().read();
///     samples.iter().any(|sample| sample.name() == "synod_lag" && sample.value() > 1000.0)
/// }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetricsReader {
    roles: Vec<(RoleKind, Probe)>,
    data: PathBuf,
    reporter: Reporter,
    pub(super) cluster: String,
    pub(super) member: String,
}

/// The value of one metric, for one set of labels.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetricSample {
    name: &'static str,
    help: &'static str,
    labels: Vec<(&'static str, String)>,
    pub(crate) value: Value,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Gauge(u64),
    Counter(u64),
    Seconds(Histogram),
    FloatGauge(f64),
    FloatCounter(f64),
}

impl MetricsReader {
    pub(super) fn new(member: &Member) -> Self {
        MetricsReader {
            roles: member.roles.iter().map(|role| (role.kind, role.running.probe())).collect(),
            data: member.data.clone(),
            reporter: member.reporter(),
            cluster: member.config().cluster.clone(),
            member: member.name.clone(),
        }
    }

    /// Returns the metrics of the member and of its [`Reporter`], sorted by name. A role renews most of its values at
    /// least once a second. It has none before its first turn, or after its end.
    pub fn read(&self) -> Vec<MetricSample> {
        let build = sample("synod_build_info", "The program", Gauge(1));
        let mut all = vec![build.with("version", env!("CARGO_PKG_VERSION"))];
        #[cfg(feature = "operator")]
        if let Some(bytes) = crate::system::process::resident_bytes() {
            all.push(sample("synod_memory_bytes", "Resident memory", Gauge(bytes)));
        }
        if let Some(bytes) = free_bytes(&self.data) {
            all.push(sample("synod_disk_free_bytes", "Room in the data directory", Gauge(bytes)));
        }
        for (kind, probe) in &self.roles {
            let samples = of_role(probe).unwrap_or_default();
            all.extend(samples.into_iter().map(|sample| sample.with("role", kind.name())));
        }
        for Series { name, help, is_counter, labels, metric } in self.reporter.series() {
            let value =
                if is_counter { FloatCounter(metric.get()) } else { FloatGauge(metric.get()) };
            all.push(MetricSample { name, help, labels, value });
        }
        all.sort_by_key(|sample| sample.name);
        all
    }
}

impl MetricSample {
    /// The name of the metric. That of a counter lacks the suffix `_total`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// One line that says what the metric measures.
    pub fn help(&self) -> &'static str {
        self.help
    }

    /// The names and the values of the labels.
    pub fn labels(&self) -> &[(&'static str, String)] {
        &self.labels
    }

    /// True for a counter, and false for a gauge or a histogram.
    pub fn is_counter(&self) -> bool {
        matches!(self.value, Counter(_) | FloatCounter(_))
    }

    /// The value of a gauge or a counter, or the sum of all that a histogram has observed.
    pub fn value(&self) -> f64 {
        match &self.value {
            Gauge(value) | Counter(value) => *value as f64,
            FloatGauge(value) | FloatCounter(value) => *value,
            Seconds(histogram) => histogram.seconds,
        }
    }

    /// For a histogram, the upper bound of each bucket, with the number of observations between it and the bound before.
    /// The last bound is infinite.
    pub fn buckets(&self) -> Option<Vec<(f64, u64)>> {
        match &self.value {
            Seconds(histogram) => Some(histogram.buckets()),
            _ => None,
        }
    }

    fn with(mut self, label: &'static str, value: &str) -> Self {
        self.labels.push((label, value.to_owned()));
        self
    }
}

fn sample(name: &'static str, help: &'static str, value: Value) -> MetricSample {
    MetricSample { name, help, labels: Vec::new(), value }
}

#[rustfmt::skip]
fn of_leader(leader: &LeaderStatus, Reading { noticed, totals, lag, peers, has_quorum, .. }: &Reading) -> Vec<MetricSample> {
    let (store, chosen) = (noticed.store.unwrap_or_default(), leader.first_unchosen.0);
    let offset = noticed.concerns.clocks.offsets.iter().map(|(_, by)| by.unsigned_abs() / 1000).max();
    let digest_differs = noticed.findings.iter().any(|it| it.about == topic::STATE && it.state == HealthState::Inconsistent);
    let differs = digest_differs || noticed.concerns.differs.is_some();
    let mut all = vec![
        sample("synod_primary", "1 if this member takes itself for the primary", Gauge((leader.stance == "primary").into())),
        sample("synod_has_quorum", "0 if too many acceptors owe answers", Gauge((*has_quorum).into())),
        sample("synod_elections", "Campaigns of this member", Counter(totals.campaigns)),
        sample("synod_chosen", "Instances that are known to be chosen, without a gap", Gauge(chosen)),
        sample("synod_applied", "Commands applied since the cluster began", Gauge(leader.applied)),
        sample("synod_lag", "Instances behind the last heartbeat of the primary", Gauge(*lag)),
        sample("synod_reads", "Reads answered without a log entry", Counter(totals.reads)),
        sample("synod_commit_seconds", "From the proposal of a command to its answer", Seconds(totals.commits.clone())),
        sample("synod_sessions", "Clients that are remembered", Gauge(leader.sessions)),
        sample("synod_store_bytes", "Memory of the state machine", Gauge(store.bytes)),
        sample("synod_store_limit_bytes", "The size at which puts are refused", Gauge(store.limit)),
        sample("synod_state_differs", "1 if the state is not that of the other leaders", Gauge(differs.into())),
        sample("synod_clock_offset_seconds", "The largest known difference from another leader's clock", Gauge(offset.unwrap_or(0))),
    ];
    for (peer, is_up) in peers {
        all.push(sample("synod_peer_up", "0 if an acceptor owes answers", Gauge((*is_up).into())).with("peer", peer));
    }
    all
}

#[rustfmt::skip]
fn of_role(probe: &Probe) -> Option<Vec<MetricSample>> {
    let reading = probe.reading.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
    let (counts, socket) = (probe.counters.read(), probe.socket.upgrade()?);
    let (keys, (version, speaks)) = (socket.keyring().read().clone(), reading.versions);
    let age = Environment::system().now().saturating_duration_since(reading.at);
    let mut all = vec![
        sample("synod_takes_part", "0 while the role waits for others", Gauge(reading.takes_part.into())),
        sample("synod_last_turn_age_seconds", "Time since the role last acted", Gauge(age.as_secs())),
        sample("synod_epoch", "The number of the epoch", Gauge(reading.epoch.into())),
        sample("synod_protocol_version", "The version that the cluster speaks", Gauge(version.into())),
        sample("synod_newest_protocol_version", "The newest version of this program", Gauge(speaks.into())),
        sample("synod_sync_seconds", "Writes to the journal, with their syncs", Seconds(reading.totals.syncs.clone())),
        sample("synod_journal_bytes", "The size of the journal on disk", Gauge(reading.journal_bytes)),
        sample("synod_received", "Datagrams that were let in", Counter(counts.received)),
        sample("synod_sent", "Frames that were sent", Counter(counts.sent)),
        sample("synod_keys_required", "0 if anybody is let in without a key", Gauge((!keys.is_open).into())),
    ];
    if let Some(Ok(end)) = keys.expires.map(|end| end.duration_since(SystemTime::UNIX_EPOCH)) {
        all.push(sample("synod_key_expiry_timestamp_seconds", "When a key without a successor ends", Gauge(end.as_secs())));
    }
    let dropped = [
        ("queue", counts.dropped + socket.dropped_at_inlet()),
        ("share", reading.tally.beyond_share),
        ("overload", reading.tally.refused),
        ("buffer", socket.network().dropped.unwrap_or_default()),
        ("flood", socket.dropped_of_floods()),
        ("unauthenticated", socket.unauthenticated.get()),
        ("unconnected", socket.unconnected.get()),
        ("malformed", counts.malformed),
        ("foreign", counts.foreign),
        ("rejected", counts.rejected),
        ("unsent", counts.unsent),
    ];
    for (reason, count) in dropped {
        all.push(sample("synod_dropped", "Dropped datagrams and messages", Counter(count)).with("reason", reason));
    }
    for finding in &reading.noticed.findings {
        let found = sample("synod_finding", "1 for each finding that the role or its application reports", Gauge(1));
        all.push(found.with("about", &finding.about).with("name", &finding.name).with("state", finding.state.name()));
    }
    if let Some(syncs) = &probe.snapshot_syncs {
        let syncs = syncs.lock().unwrap_or_else(PoisonError::into_inner).clone();
        all.push(sample("synod_snapshot_sync_seconds", "Syncs of snapshots, which are written in parts", Seconds(syncs)));
    }
    all.extend(of_links(&socket, &reading.others));
    if let RoleStatus::Leader(leader) = &reading.role {
        all.extend(of_leader(leader, &reading));
    }
    Some(all)
}

/// Returns what a role's socket has measured on its way to each role of the other members.
#[rustfmt::skip]
fn of_links(socket: &Udp, others: &[(Party, String)]) -> Vec<MetricSample> {
    let mut all = Vec::new();
    for (party, member) in others {
        let bytes = socket.traffic.of(*party);
        let mut samples = vec![
            sample("synod_peer_sent_bytes", "Frames to another member, without QUIC's overhead", Counter(bytes.sent)),
            sample("synod_peer_received_bytes", "Frames from another member", Counter(bytes.received)),
        ];
        if let Some(time) = socket.measured_round_trip(*party) {
            samples.push(sample("synod_peer_round_trip_seconds", "QUIC's smoothed round trip", FloatGauge(time.as_secs_f64())));
        }
        let kind = if matches!(party, Party::Leader(_)) { RoleKind::Leader } else { RoleKind::Acceptor };
        all.extend(samples.into_iter().map(|sample| sample.with("peer", member).with("peer_role", kind.name())));
    }
    all
}
