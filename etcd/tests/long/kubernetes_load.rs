//! A load like that of Kubernetes. Each member has an API server, which is one connection with a watcher on each
//! resource. Workers share these connections, and each has objects and a lease of its own.

use std::time::{Duration, Instant};

use synod_etcd::api::*;
use synod_etcd::client::Stream;
use tokio::task::JoinSet;

use crate::common::cluster::*;
use crate::common::*;
use crate::timing::{Times, random_bytes};

const API_SERVERS: usize = 3;
const RESOURCES: usize = 8;
const WORKERS: usize = 32;
const OBJECTS_OF_WORKER: usize = 32;
/// A resource has 128 objects, so a list has three pages.
const PAGE: i64 = 50;
/// The sizes of objects are spread evenly on a logarithmic scale.
const MIN_BYTES: f64 = 2_000.0;
const MAX_BYTES: f64 = 20_000.0;
/// Each watcher ends when this key of its resource is written.
const LAST: &str = "last";

pub struct KubernetesLoad {
    api_servers: Vec<Etcd>,
    workers: Vec<Worker>,
    watchers: Vec<Stream>,
    /// Each value begins with the time of its write, in microseconds since then.
    began: Instant,
}

pub struct Outcome {
    /// Each page of a list counts.
    pub requests: usize,
    /// The times from each write to each of its events.
    pub event_delays: Times,
}

struct Object {
    key: String,
    revision: i64,
}

struct Worker {
    etcd: Etcd,
    objects: Vec<Object>,
    lease: LeaseId,
    renewals: Stream,
    /// The source of all values.
    noise: Vec<u8>,
    began: Instant,
    requests: usize,
    writes: usize,
}

fn key(resource: usize, name: &str) -> String {
    format!("/registry/resource{resource}/{name}")
}

/// Returns the first key of a resource, and the end of its keys.
fn span(resource: usize) -> (String, String) {
    (key(resource, ""), format!("/registry/resource{resource}0"))
}

impl KubernetesLoad {
    /// Creates all objects, and then the watchers.
    pub async fn prepare(cluster: &Cluster) -> Self {
        let began = Instant::now();
        let mut api_servers = Vec::new();
        for member in 0..API_SERVERS {
            api_servers.push(cluster.client(member).await);
        }
        let mut workers = JoinSet::new();
        for (number, etcd) in api_servers.iter().cycle().take(WORKERS).enumerate() {
            workers.spawn(Worker::new(number, etcd.clone(), began));
        }
        let workers = workers.join_all().await;

        let created = workers.iter().flat_map(|worker| &worker.objects);
        let start_revision = created.map(|object| object.revision).max().unwrap() + 1;
        let mut watchers = Vec::new();
        for etcd in &api_servers {
            for (first, end) in (0..RESOURCES).map(span) {
                let request = WatchCreateRequest {
                    key: first.into(),
                    range_end: end.into(),
                    start_revision,
                    prev_kv: true,
                    ..default()
                };
                watchers.push(etcd.watch(request).await.unwrap());
            }
        }
        KubernetesLoad { api_servers, workers, watchers, began }
    }

    /// Returns once every watcher has the events of all writes.
    pub async fn run(self, length: Duration) -> Outcome {
        let end = Instant::now() + length;
        let watchers: JoinSet<_> =
            self.watchers.into_iter().map(|stream| event_delays(stream, self.began)).collect();
        let workers: JoinSet<_> = self.workers.into_iter().map(|it| it.work_until(end)).collect();
        let workers = workers.join_all().await;
        for resource in 0..RESOURCES {
            self.api_servers[0].put(put(&key(resource, LAST), "")).await.unwrap();
        }
        let event_delays = Times::of(watchers.join_all().await.concat());
        let writes: usize = workers.iter().map(|worker| worker.writes).sum();
        assert_eq!(event_delays.count(), API_SERVERS * writes);
        Outcome { requests: workers.iter().map(|worker| worker.requests).sum(), event_delays }
    }
}

async fn event_delays(mut watcher: Stream, began: Instant) -> Vec<Duration> {
    let mut delays = Vec::new();
    loop {
        for event in next(&mut watcher).await.events {
            let written = event.kv.unwrap();
            let Some(time) = written.value.first_chunk() else { return delays };
            assert!(event.prev_kv.is_some());
            delays.push(began.elapsed() - Duration::from_micros(u64::from_le_bytes(*time)));
        }
    }
}

impl Worker {
    async fn new(number: usize, etcd: Etcd, began: Instant) -> Self {
        let lease = LeaseId { id: etcd.lease(60).await };
        let mut renewals = etcd.0.open(KEEP_ALIVE, &lease).await.unwrap();
        renewals.next::<LeaseResponse>().await.unwrap();
        let object = |index| Object {
            key: key(index % RESOURCES, &format!("namespace{number}/object{index}")),
            revision: 0,
        };
        let objects = (0..OBJECTS_OF_WORKER).map(object).collect();
        let noise = random_bytes(MAX_BYTES as usize);
        let mut worker =
            Worker { etcd, objects, lease, renewals, noise, began, requests: 0, writes: 0 };
        for object in 0..OBJECTS_OF_WORKER {
            worker.update(object).await;
        }
        Worker { requests: 0, writes: 0, ..worker }
    }

    async fn work_until(mut self, end: Instant) -> Self {
        while Instant::now() < end {
            let object = fastrand::usize(..OBJECTS_OF_WORKER);
            match fastrand::u8(..100) {
                0..60 => self.update(object).await,
                60..89 => self.get(object).await,
                89..99 => self.renew().await,
                _ => self.list(fastrand::usize(..RESOURCES)).await,
            }
        }
        self
    }

    /// Replaces an object if it still has the revision that the worker knows, and otherwise reads it.
    async fn update(&mut self, object: usize) {
        let Object { key, revision: known } = &mut self.objects[object];
        let size = MIN_BYTES * (MAX_BYTES / MIN_BYTES).powf(fastrand::f64());
        let time = (self.began.elapsed().as_micros() as u64).to_le_bytes();
        let value = [&time, &self.noise[time.len()..size as usize]].concat();
        let is_unchanged =
            Compare { target: MODIFICATION, key: bytes(key), mod_revision: *known, ..default() };
        let txn = TxnRequest {
            compare: vec![is_unchanged],
            success: vec![PutRequest { key: bytes(key), value: value.into(), ..default() }.into()],
            failure: vec![get(key).into()],
        };
        let response = self.etcd.txn(txn).await.unwrap();
        assert!(response.succeeded);
        *known = revision(&response.header);
        self.requests += 1;
        self.writes += 1;
    }

    async fn get(&mut self, object: usize) {
        let Object { key, revision } = &self.objects[object];
        assert_eq!(self.etcd.range(get(key)).await.unwrap().kvs[0].mod_revision, *revision);
        self.requests += 1;
    }

    async fn renew(&mut self) {
        self.renewals.send(&self.lease);
        assert!(self.renewals.next::<LeaseResponse>().await.unwrap().unwrap().ttl > 0);
        self.requests += 1;
    }

    /// Reads all objects of a resource in pages, at the revision of the first page.
    async fn list(&mut self, resource: usize) {
        let (first, end) = span(resource);
        let mut request = RangeRequest { range_end: end.into(), limit: PAGE, ..get(&first) };
        let mut listed = 0;
        loop {
            let page = self.etcd.range(request.clone()).await.unwrap();
            self.requests += 1;
            listed += page.kvs.len();
            if !page.more {
                break;
            }
            if request.revision == 0 {
                request.revision = revision(&page.header);
            }
            request.key = [&page.kvs.last().unwrap().key[..], b"\0"].concat().into();
        }
        assert_eq!(listed, WORKERS * OBJECTS_OF_WORKER / RESOURCES);
    }
}
