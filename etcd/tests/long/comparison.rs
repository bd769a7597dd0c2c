//! Measures the rates and latencies of etcd and synod-etcd. It prints a table, and asserts only that the work is done.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::common::cluster::Cluster;
use crate::kubernetes_load::KubernetesLoad;
use crate::setting;
use crate::side_by_side::{Figures, MEMBERS, Table, of_synod_etcd};
use crate::timing::Puts;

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
    async fn measure(self, cluster: &Cluster, length: Duration) -> Figures {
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

#[tokio::test]
async fn loads_beside_etcd() {
    let length = Duration::from_secs(setting("SYNOD_SECONDS", 3));
    let table = Table::begin(7);
    for (name, load) in LOADS {
        table.compare(name, async |cluster| load.measure(cluster, length).await).await;
    }
}

/// Runs each load once, and stops the members in order, so that they write their profiles.
#[tokio::test]
#[ignore = "packaging/train runs it"]
async fn training() {
    for (_, load) in LOADS {
        let mut cluster = of_synod_etcd();
        cluster.start_all().await;
        load.measure(&cluster, Duration::from_secs(5)).await;
        for member in 0..MEMBERS {
            cluster.signal(member, Signal::TERM);
            assert_eq!(cluster.exit_code(member).await, Some(0));
        }
    }
}
