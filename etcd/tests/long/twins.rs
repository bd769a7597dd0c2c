//! Sends the same random requests to etcd and to synod-etcd, and compares responses, errors and events.
//! `SYNOD_STEPS` and `SYNOD_SEED` choose them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use serde_json::Value;
use synod_etcd::api::framing::Format;
use synod_etcd::api::*;
use synod_etcd::client::Stream;

use crate::common::cluster::*;
use crate::common::{draw::Draw, *};
use crate::setting;

/// All of a response but the ids and the term in its header.
fn plain(response: Result<impl Message>) -> Result<Value> {
    let mut value: Value = serde_json::from_slice(&Format::Json.encode(&response?)).unwrap();
    if let Some(header) = value.get_mut("header") {
        *header = header["revision"].take();
    }
    Ok(value)
}

struct Twins {
    both: [Etcd; 2],
    draw: Draw,
    errors: BTreeMap<String, u64>,
    events: usize,
}

impl Twins {
    async fn ask<Q: Clone + Debug, R: Message>(
        &mut self,
        request: Q,
        call: impl AsyncFn(&Etcd, Q) -> Result<R>,
    ) {
        let (theirs, ours) = tokio::join!(
            call(&self.both[0], request.clone()),
            call(&self.both[1], request.clone())
        );
        let (theirs, ours) = (plain(theirs), plain(ours));
        assert_eq!(theirs, ours, "etcd is on the left, for {request:?}");
        match theirs {
            Ok(value) => {
                self.draw.revision =
                    value["header"].as_str().map_or(self.draw.revision, |it| it.parse().unwrap())
            }
            Err(why) => *self.errors.entry(why.message.into()).or_default() += 1,
        }
    }

    async fn step(&mut self) {
        let draw = &mut self.draw;
        let (range, put, delete, txn, id) =
            (draw.range(), draw.put(), draw.delete(), draw.txn(2), draw.lease());
        let compact = CompactionRequest { revision: draw.past(), physical: false };
        let ttl = draw.random.choice([9000, 9000, 9000, 9_000_000_001]).unwrap();
        match draw.random.u32(..64) {
            0..14 => self.ask(range, Etcd::range).await,
            14..30 => self.ask(put, Etcd::put).await,
            30..33 => self.ask(delete, Etcd::delete).await,
            33..54 if !stops_etcd(&txn) => self.ask(txn, Etcd::txn).await,
            54..56 => self.ask(compact, Etcd::compact).await,
            56..59 => self.ask(LeaseGrantRequest { ttl, id }, Etcd::grant).await,
            59 => self.ask(LeaseId { id }, Etcd::revoke).await,
            60 => self.ask(LeaseId { id }, Etcd::renew).await,
            61 => {
                let sorted = |mut it: LeaseResponse| {
                    (it.keys.sort(), LeaseResponse { ttl: it.ttl.signum(), ..it }).1
                };
                let ask = async |etcd: &Etcd, it| etcd.time_to_live(it).await.map(sorted);
                self.ask(LeaseTimeToLiveRequest { id, keys: true }, ask).await;
            }
            _ => {
                let sorted =
                    |mut it: LeaseLeasesResponse| (it.leases.sort_by_key(|it| it.id), it).1;
                self.ask(Empty {}, async |etcd: &Etcd, it| etcd.leases(it).await.map(sorted)).await;
            }
        }
    }

    /// Creates watchers, goes on for this many steps, and compares what each watcher has got.
    async fn watched(&mut self, steps: u64) {
        // A watcher that starts in the future would keep progress away.
        let (now, draw) = (self.draw.revision, &mut self.draw);
        let requests: Vec<_> = std::iter::repeat_with(|| draw.watch())
            .filter(|it| it.start_revision <= now)
            .filter(|it| it.watch_id == 0 || it.start_revision == 0)
            .take(6)
            .collect();
        let mut streams = Vec::new();
        for etcd in &self.both {
            let mut stream = etcd
                .0
                .open(WATCH, &create(WatchCreateRequest { key: bytes("none"), ..default() }))
                .await
                .unwrap();
            requests.iter().for_each(|it| stream.send(&create(it.clone())));
            // etcd lets watchers catch up later, and a compaction must not come between.
            let mut seen = Seen::default();
            seen.read(&mut stream, requests.len() + 1, self.draw.revision).await;
            streams.push((stream, seen));
        }
        for _ in 0..steps {
            self.step().await;
        }
        for (stream, seen) in &mut streams {
            stream.send(&cancel(0));
            stream.send(&create(WatchCreateRequest {
                key: bytes("none"),
                watch_id: 99,
                ..default()
            }));
            seen.read(stream, requests.len() + 2, self.draw.revision).await;
        }
        let [(_, theirs), (_, ours)] = &mut streams[..] else { unreachable!() };
        for (id, events) in &mut theirs.events {
            // etcd looks the previous version up when it sends the event, and then it may be compacted.
            for (event, own) in
                events.iter_mut().zip(&ours.events[id]).filter(|(it, _)| it.prev_kv.is_none())
            {
                let revision = own.kv.as_ref().unwrap().mod_revision - 1;
                if self.both[0].range(RangeRequest { revision, ..get("a") }).await
                    == Err(status::COMPACTED)
                {
                    event.prev_kv = own.prev_kv.clone();
                }
            }
            self.events += events.len();
        }
        assert_eq!(theirs, ours, "etcd is on the left, for {requests:?}");
    }
}

fn cancel(watch_id: i64) -> WatchRequest {
    WatchRequest { cancel_request: Some(WatchCancelRequest { watch_id }), ..default() }
}

/// etcd lets a transaction put a key that it has deleted with a range without an end, but may crash then or later.
fn stops_etcd(txn: &TxnRequest) -> bool {
    fn has(txn: &TxnRequest, test: fn(Op<'_>) -> bool) -> bool {
        txn.ops().any(|op| if let Op::Txn(nested) = op { has(nested, test) } else { test(op) })
    }
    has(txn, |op| matches!(op, Op::Delete(it) if it.range_end == "\0")) && txn.puts()
}

#[derive(Debug, Default, PartialEq)]
struct Seen {
    created: Vec<Result<Value>>,
    canceled: BTreeMap<i64, Result<Value>>,
    events: BTreeMap<i64, Vec<Event>>,
}

impl Seen {
    /// Reads until this many watchers are created, and all have had their events.
    async fn read(&mut self, stream: &mut Stream, created: usize, up_to: i64) {
        let mut asks = tokio::time::interval(Duration::from_millis(20));
        loop {
            let response = tokio::select! {
                response = next(stream) => response,
                _ = asks.tick(), if self.created.len() == created => {
                    stream.send(&progress());
                    continue;
                }
            };
            if response.created {
                self.created.push(plain(Ok(response)));
            } else if response.canceled {
                // etcd gives no progress until the client also cancels a watcher that is compacted.
                if response.compact_revision != 0 {
                    stream.send(&cancel(response.watch_id));
                }
                self.canceled.entry(response.watch_id).or_insert(plain(Ok(response)));
            } else if response.watch_id != -1 {
                self.events.entry(response.watch_id).or_default().extend(response.events);
            } else if self.created.len() == created && revision(&response.header) == up_to {
                return;
            }
        }
    }
}

#[tokio::test]
async fn etcd_gives_the_same_answers() {
    let (steps, seed) = (setting("SYNOD_STEPS", 100_000), setting("SYNOD_SEED", 1));
    let (etcd, synod) =
        (Cluster::of_etcd(1, &["--unsafe-no-fsync"]).await, Cluster::start(3, &[]).await);
    let both = [etcd.client(0).await, synod.client((synod.primary().await + 1) % 3).await];
    let mut twins = Twins { both, draw: Draw::new(seed), errors: BTreeMap::new(), events: 0 };
    for _ in 0..steps / 100 {
        twins.watched(100).await;
    }
    let version = twins.both[0].status().await.unwrap().version;
    println!(
        "{steps} steps and {} events are as in etcd {version}; errors: {:#?}",
        twins.events, twins.errors
    );
    assert!(twins.events as u64 > steps / 10);
}

#[tokio::test]
async fn a_retention_of_revisions_leaves_older_ones_readable_while_there_is_room() {
    let options = [
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=2",
        "--quota-backend-bytes=1000000",
    ];
    let etcd = Cluster::of_etcd(1, &options).await;
    let synod = Cluster::start(1, &options).await;
    let theirs = etcd.client(0).await;
    let ours = synod.client(0).await;
    for number in 2..=10 {
        for client in [&theirs, &ours] {
            let written = client.put(put("a", number.to_string())).await.unwrap();
            assert_eq!(revision(&written.header), number);
        }
    }
    // A member asks each second whether a compaction is due.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let oldest = || RangeRequest { revision: 2, ..get("a") };
    assert_eq!(theirs.range(oldest()).await.expect("etcd keeps it").kvs[0].value, "2");
    assert_eq!(ours.range(oldest()).await.expect("synod-etcd keeps it").kvs[0].value, "2");

    // The retention was in force: with half of the room used, the revision goes.
    ours.put(put("large", vec![0; 600_000])).await.unwrap();
    let refusal = eventually("a compaction", async || ours.range(oldest()).await.err()).await;
    assert_eq!(refusal, status::COMPACTED);
}
