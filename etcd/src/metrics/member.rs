//! Takes etcd's metrics of the disk, the log and the peers from those of the member.

use std::collections::BTreeMap;

use synod::MetricSample;

use super::page::{Histogram, Kind, Page};

fn label<'a>(sample: &'a MetricSample, name: &str) -> Option<&'a str> {
    sample.labels().iter().find(|(label, _)| *label == name).map(|(_, value)| value.as_str())
}

fn named<'a>(samples: &'a [MetricSample], name: &'a str) -> impl Iterator<Item = &'a MetricSample> {
    samples.iter().filter(move |sample| sample.name() == name)
}

/// Returns the values of a metric for each other member. There is one for each pair of roles.
fn by_peer<'a>(samples: &'a [MetricSample], name: &'a str) -> BTreeMap<&'a str, Vec<f64>> {
    let mut values: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
    for sample in named(samples, name) {
        if let Some(peer) = label(sample, "peer") {
            values.entry(peer).or_default().push(sample.value());
        }
    }
    values
}

fn histogram(sample: &MetricSample) -> Option<Histogram> {
    Some(Histogram { buckets: sample.buckets()?, sum: sample.value() })
}

pub(super) fn sample_round_trips(
    samples: &[MetricSample],
    histograms: &mut BTreeMap<String, Histogram>,
) {
    let peers = by_peer(samples, "synod_peer_sent_bytes");
    histograms.retain(|name, _| peers.contains_key(name.as_str()));
    for (peer, times) in by_peer(samples, "synod_peer_round_trip_seconds") {
        // A connection that is idle keeps its last estimate, which may be that of a stall.
        let Some(time) = times.into_iter().reduce(f64::min) else { continue };
        let etcds_bounds = (0..16).map(|doublings| 0.0001 * f64::from(1 << doublings));
        histograms
            .entry(peer.to_owned())
            .or_insert_with(|| Histogram::new(etcds_bounds))
            .observe(time);
    }
}

pub(super) fn write_log(page: &mut Page, samples: &[MetricSample]) {
    // A leader's journal has only its ballots.
    let of_votes =
        named(samples, "synod_sync_seconds").find(|it| label(it, "role") == Some("acceptor"));
    if let Some(syncs) = of_votes.and_then(histogram) {
        let help = "Writes of votes to the journal, with their syncs";
        page.family("etcd_disk_wal_fsync_duration_seconds", Kind::Histogram, help)
            .histogram(&[], &syncs);
    }
    if let Some(syncs) = named(samples, "synod_snapshot_sync_seconds").next().and_then(histogram) {
        let help = "Syncs of the store's snapshots";
        page.family("etcd_disk_backend_commit_duration_seconds", Kind::Histogram, help)
            .histogram(&[], &syncs);
    }
    if let Some(chosen) = named(samples, "synod_chosen").next() {
        let help = "Entries of the log that this member knows to be chosen";
        page.gauge("etcd_server_proposals_committed_total", help, chosen.value());
    }
}

pub(super) fn write_peers(
    page: &mut Page,
    samples: &[MetricSample],
    round_trips: &BTreeMap<String, Histogram>,
    id_of: &dyn Fn(&str) -> u64,
) {
    let id = |peer: &str| format!("{:x}", id_of(peer));
    for (name, direction, source, help) in [
        (
            "etcd_network_peer_sent_bytes_total",
            "To",
            "synod_peer_sent_bytes",
            "Messages to another member",
        ),
        (
            "etcd_network_peer_received_bytes_total",
            "From",
            "synod_peer_received_bytes",
            "Messages from another member",
        ),
    ] {
        let mut family = page.family(name, Kind::Counter, help);
        for (peer, bytes) in by_peer(samples, source) {
            family.sample(&[(direction, &id(peer))], bytes.iter().sum());
        }
    }
    let help = "The round trip to another member, as QUIC has it at each sample";
    let mut family =
        page.family("etcd_network_peer_round_trip_time_seconds", Kind::Histogram, help);
    for (peer, times) in round_trips {
        family.histogram(&[("To", &id(peer))], times);
    }
}

/// Writes the metrics that have synod's names, with the labels that `docs/alerts.yml` needs.
pub(super) fn write_own(page: &mut Page, samples: &[MetricSample], names: &[(&str, &str)]) {
    for samples in samples.chunk_by(|one, other| one.name() == other.name()) {
        let first = &samples[0];
        let (kind, suffix) = match first.buckets() {
            Some(_) => (Kind::Histogram, ""),
            None if first.is_counter() => (Kind::Counter, "_total"),
            None => (Kind::Gauge, ""),
        };
        let name = format!("{}{suffix}", first.name());
        let mut family = page.family(&name, kind, first.help());
        for sample in samples {
            let own = sample.labels().iter().map(|(name, value)| (*name, value.as_str()));
            let labels: Vec<(&str, &str)> = names.iter().copied().chain(own).collect();
            match histogram(sample) {
                Some(histogram) => family.histogram(&labels, &histogram),
                None => family.sample(&labels, sample.value()),
            }
        }
    }
}
