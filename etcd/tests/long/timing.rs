//! What the benchmarks share: a load of puts, and the times that it takes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_etcd::api::*;
use tokio::task::JoinSet;

use crate::common::cluster::{Cluster, Etcd};
use crate::setting;

pub fn rounds() -> u64 {
    setting("SYNOD_ROUNDS", 5)
}

/// Returns the value that this share of all does not exceed.
fn quantile<T: Copy>(sorted: &[T], share: f64) -> T {
    sorted[((sorted.len() - 1) as f64 * share) as usize]
}

pub fn median<T: Copy + PartialOrd>(mut all: Vec<T>) -> T {
    all.sort_by(|one, other| one.partial_cmp(other).unwrap());
    quantile(&all, 0.5)
}

/// Sorted times, in milliseconds.
pub struct Times(Vec<f64>);

impl Times {
    pub fn of(all: impl IntoIterator<Item = Duration>) -> Self {
        let mut all: Vec<_> = all.into_iter().map(|time| time.as_secs_f64() * 1000.0).collect();
        all.sort_by(f64::total_cmp);
        Times(all)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn at(&self, share: f64) -> f64 {
        quantile(&self.0, share)
    }
}

pub fn random_bytes(count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    fastrand::Rng::new().fill(&mut bytes);
    bytes
}

/// Clients that each wait for a put, and then send the next, to a random key.
#[derive(Clone, Copy)]
pub struct Puts {
    pub clients: usize,
    pub connections: usize,
    pub keys: usize,
    /// The size of a value.
    pub bytes: usize,
}

impl Puts {
    pub async fn connect(&self, cluster: &Cluster, member: usize) -> Vec<Etcd> {
        let mut connections = Vec::new();
        for _ in 0..self.connections {
            connections.push(cluster.client(member).await);
        }
        connections
    }

    pub async fn send(self, connections: &[Etcd], length: Duration) -> Times {
        let end = Instant::now() + length;
        let value = Bytes::from(random_bytes(self.bytes));
        let mut clients = JoinSet::new();
        for etcd in connections.iter().cycle().take(self.clients) {
            clients.spawn(self.send_until(etcd.clone(), value.clone(), end));
        }
        Times::of(clients.join_all().await.concat())
    }

    async fn send_until(self, etcd: Etcd, value: Bytes, end: Instant) -> Vec<Duration> {
        let mut times = Vec::new();
        while Instant::now() < end {
            let key = format!("key{:08}", fastrand::usize(..self.keys)).into();
            let began = Instant::now();
            etcd.put(PutRequest { key, value: value.clone(), ..default() }).await.unwrap();
            times.push(began.elapsed());
        }
        times
    }
}
