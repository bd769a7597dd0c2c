//! Compares three members of synod-etcd with three of etcd, under the same loads from the same client.
//!
//! Both start with the same options, on one disk, with TLS to clients and between members. Each load of each round gets
//! new clusters, and the two take turns. The test prints a table, and asserts only that the work is done.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::common::cluster::{Cluster, PROGRAM};
use crate::kubernetes_load::KubernetesLoad;
use crate::setting;
use crate::timing::{Puts, median};

const MEMBERS: usize = 3;
const OPTIONS: &[&str] = &["--quota-backend-bytes=8000000000"];
/// Puts are sent for this time before they are measured, so that windows and buffers have grown.
const WARM_UP: Duration = Duration::from_millis(500);

const SMALL: Puts = Puts { clients: 64, connections: 8, keys: 1_000, bytes: 64 };

#[derive(Clone, Copy)]
enum Load {
    /// Puts at the primary, for their rate.
    Rate(Puts),
    /// Puts at the primary, for the time that each takes.
    Latency(Puts),
    Kubernetes,
}

const LOADS: [(&str, Load); 5] = [
    ("64 clients on 8 connections, 64 bytes", Load::Rate(SMALL)),
    ("256 connections, 64 bytes", Load::Rate(Puts { clients: 256, connections: 256, ..SMALL })),
    (
        "16 clients, 100 KB",
        Load::Rate(Puts { clients: 16, connections: 2, bytes: 100_000, ..SMALL }),
    ),
    ("one client, 64 bytes", Load::Latency(Puts { clients: 1, connections: 1, ..SMALL })),
    ("like Kubernetes", Load::Kubernetes),
];

/// What a round has measured, with the name of each number.
type Figures = Vec<(&'static str, f64)>;

/// Measures the rate of a load, and what it costs the members.
struct Meter<'c> {
    cluster: &'c Cluster,
    began: Instant,
    used_before: Duration,
}

fn processor_time(cluster: &Cluster) -> Duration {
    (0..MEMBERS).map(|member| cluster.processor_time(member)).sum()
}

impl<'c> Meter<'c> {
    fn start(cluster: &'c Cluster) -> Self {
        Meter { cluster, began: Instant::now(), used_before: processor_time(cluster) }
    }

    fn stop(self, requests: usize) -> Figures {
        let rate = requests as f64 / self.began.elapsed().as_secs_f64();
        let used = processor_time(self.cluster) - self.used_before;
        let cost = used.as_micros() as f64 / requests as f64;
        vec![("requests a second", rate), ("the members' processor time for each, in µs", cost)]
    }
}

impl Load {
    async fn measure(self, cluster: &mut Cluster, length: Duration) -> Figures {
        cluster.start_all().await;
        let (Load::Rate(puts) | Load::Latency(puts)) = self else {
            let load = KubernetesLoad::prepare(cluster).await;
            let meter = Meter::start(cluster);
            let outcome = load.run(length).await;
            let mut figures = meter.stop(outcome.requests);
            let delay = outcome.event_delays.at(0.99);
            figures.push(("from a write to its event, 99th percentile in ms", delay));
            return figures;
        };
        let connections = puts.connect(cluster, cluster.primary().await).await;
        puts.send(&connections, WARM_UP).await;
        let meter = Meter::start(cluster);
        let times = puts.send(&connections, length).await;
        if matches!(self, Load::Rate(_)) {
            return meter.stop(times.count());
        }
        vec![("median in ms", times.at(0.5)), ("99th percentile in ms", times.at(0.99))]
    }
}

/// Returns the median of the rounds, with the lowest and the highest.
fn with_spread(rounds: impl Iterator<Item = f64>) -> String {
    let rounds: Vec<f64> = rounds.collect();
    let lowest = rounds.iter().copied().fold(f64::INFINITY, f64::min);
    let highest = rounds.iter().copied().fold(0.0, f64::max);
    let median = median(rounds);
    let decimals = match median {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{median:.decimals$} ({lowest:.decimals$} to {highest:.decimals$})")
}

fn empty() -> Cluster {
    Cluster::empty(MEMBERS, OPTIONS).with_tls()
}

/// `SYNOD_PROGRAM` takes the place of the synod-etcd that cargo has built for the test.
fn of_synod_etcd() -> Cluster {
    let program = std::env::var("SYNOD_PROGRAM").unwrap_or_else(|_| PROGRAM.to_owned());
    empty().for_peers().with_program(&program)
}

/// `SYNOD_LOAD` picks the loads whose names contain it. `SYNOD_BASELINE` is another build of synod-etcd, which takes the
/// place of etcd.
#[tokio::test]
async fn loads_beside_etcd() {
    let wanted = std::env::var("SYNOD_LOAD").unwrap_or_default();
    let length = Duration::from_secs(setting("SYNOD_SECONDS", 3));
    let baseline = std::env::var("SYNOD_BASELINE").ok();
    let peer = || match &baseline {
        Some(program) => empty().for_peers().with_program(program),
        None => empty().for_etcd(),
    };
    let heading = if baseline.is_some() { "baseline" } else { "etcd" };
    println!(
        "\n| load | figure | {heading} | synod-etcd | ratio |\n| --- | --- | ---: | ---: | ---: |"
    );
    for (name, load) in LOADS.iter().filter(|(name, _)| name.contains(&wanted)) {
        let mut rounds = Vec::new();
        for _ in 0..setting("SYNOD_ROUNDS", 7) {
            let theirs = load.measure(&mut peer(), length).await;
            let ours = load.measure(&mut of_synod_etcd(), length).await;
            rounds.push((theirs, ours));
        }
        for (row, (figure, _)) in rounds[0].0.iter().enumerate() {
            let pairs = || rounds.iter().map(|(theirs, ours)| (theirs[row].1, ours[row].1));
            println!(
                "| {} | {figure} | {} | {} | {} |",
                if row == 0 { name } else { "" },
                with_spread(pairs().map(|(theirs, _)| theirs)),
                with_spread(pairs().map(|(_, ours)| ours)),
                with_spread(pairs().map(|(theirs, ours)| ours / theirs)),
            );
        }
    }
}

/// Runs each load once, and stops the members in order, so that they write their profiles.
#[tokio::test]
#[ignore = "packaging/train runs it"]
async fn training() {
    for (_, load) in LOADS {
        let mut cluster = of_synod_etcd();
        load.measure(&mut cluster, Duration::from_secs(5)).await;
        for member in 0..MEMBERS {
            cluster.signal(member, Signal::TERM);
            assert_eq!(cluster.exit_code(member).await, Some(0));
        }
    }
}
