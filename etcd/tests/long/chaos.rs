//! Kills, stops, cuts off and replaces members while clients write, read, watch and lock. `SYNOD_ROUNDS` and `SYNOD_SEED` choose how.
//!
//! Revisions tell the order in which requests claim to have taken effect. The history is linearizable if this order
//! explains each response and respects real time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use rustix::process::Signal;
use synod_etcd::api::*;
use synod_etcd::client::Client;
use synod_etcd::url::Url;
use tokio::task::{LocalSet, spawn_blocking, spawn_local};
use tokio::time::{interval, timeout};

use crate::common::cluster::*;
use crate::common::*;
use crate::setting;

const PATIENCE: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(2);

/// Reads a key. With a value, it also puts it, if the key's `mod_revision` is as expected or nothing is expected.
#[derive(Clone, Debug)]
struct Call {
    key: Bytes,
    value: Option<Bytes>,
    expected: Option<i64>,
    asked: Instant,
    answer: Option<Answer>,
}

#[derive(Clone, Debug)]
struct Answer {
    at: Instant,
    revision: i64,
    found: Option<KeyValue>,
    has_put: bool,
}

#[derive(Clone, Default)]
struct History {
    calls: Vec<Call>,
    /// The changes of each revision from 2 on.
    log: Vec<Vec<KeyValue>>,
    /// From when until when somebody has relied on the lock.
    holds: Vec<(Instant, Instant)>,
    notices_of_progress: u64,
}

struct World {
    urls: Vec<Url>,
    history: RefCell<History>,
    is_over: Cell<bool>,
    /// The last revision that each watcher has had.
    watched: [Cell<i64>; 3],
}

async fn soon<T>(call: impl Future<Output = Result<T>>) -> Option<T> {
    timeout(PATIENCE, call).await.ok()?.ok()
}

impl World {
    async fn connect(&self, random: &mut Rng) -> Etcd {
        let connect = async || {
            timeout(PATIENCE, Client::connect(&self.urls[random.usize(..3)], None)).await.ok()?.ok()
        };
        Etcd(eventually("a connection", connect).await)
    }

    async fn write_and_read(self: Rc<Self>, mut random: Rng) {
        let (mut etcd, mut pace, mut last) =
            (self.connect(&mut random).await, interval(Duration::from_millis(10)), BTreeMap::new());
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        while !self.is_over.get() {
            pace.tick().await;
            let name = format!("key{}", random.u8(..3));
            let (key, value) =
                (bytes(&name), random.bool().then(|| bytes(&random.u64(..).to_string())));
            let expected = last.get(&key).copied().filter(|_| value.is_some() && random.bool());
            let compare = expected.map(|mod_revision| Compare {
                key: key.clone(),
                target: 2,
                mod_revision,
                ..default()
            });
            let success = [get(&name).into()]
                .into_iter()
                .chain(value.iter().map(|it| put(&name, it).into()))
                .collect();
            let txn = TxnRequest {
                compare: Vec::from_iter(compare),
                success,
                failure: vec![get(&name).into()],
            };
            let asked = Instant::now();
            let answer = soon(etcd.txn(txn)).await.map(|mut it| Answer {
                at: Instant::now(),
                revision: revision(&it.header),
                has_put: it.responses.len() == 2,
                found: it
                    .responses
                    .remove(0)
                    .response_range
                    .unwrap()
                    .kvs
                    .pop()
                    .map(|kv| kv.to_kv()),
            });
            last.extend(
                answer.iter().flat_map(|it| &it.found).map(|it| (key.clone(), it.mod_revision)),
            );
            if answer.is_none() || random.u8(..50) == 0 {
                etcd = self.connect(&mut random).await;
            }
            self.history.borrow_mut().calls.push(Call { key, value, expected, asked, answer });
        }
    }

    /// Follows all keys at one member after the other.
    async fn watch(self: Rc<Self>, mut random: Rng, number: usize) {
        let last = &self.watched[number];
        loop {
            let Some(mut stream) =
                soon(self.connect(&mut random).await.watch(all_from(last.get() + 1))).await
            else {
                continue;
            };
            while let Some(Some(response)) = soon(stream.next::<WatchResponse>()).await {
                assert!(!response.canceled, "{response:?}");
                let mut history = self.history.borrow_mut();
                if response.events.is_empty() {
                    assert_eq!(
                        revision(&response.header),
                        last.get(),
                        "progress is not at the last event"
                    );
                    history.notices_of_progress += 1;
                } else if random.u8(..4) == 0 {
                    stream.send(&progress());
                }
                let changes: Vec<_> =
                    response.events.into_iter().flat_map(|it| it.kv).map(|kv| kv.to_kv()).collect();
                for all in changes.chunk_by(|a, b| a.mod_revision == b.mod_revision) {
                    assert_eq!(
                        all[0].mod_revision,
                        last.replace(all[0].mod_revision) + 1,
                        "a revision is missing, or comes twice"
                    );
                    match history.log.get(last.get() as usize - 2) {
                        Some(known) => assert_eq!(known, all),
                        None => history.log.push(all.to_vec()),
                    }
                }
            }
        }
    }

    /// Relies on the lock as long as its lease is sure to last. One holder in eight lets the lease run out.
    async fn lock(self: Rc<Self>, mut random: Rng) {
        while !self.is_over.get() {
            let (etcd, sure_until) =
                (self.connect(&mut random).await, Cell::new(Instant::now() + TTL));
            let Some(LeaseResponse { id, .. }) =
                soon(etcd.grant(LeaseGrantRequest { ttl: TTL.as_secs() as i64, id: 0 })).await
            else {
                continue;
            };
            let renew = async {
                let mut pace = interval(TTL / 4);
                loop {
                    let asked = (pace.tick().await, Instant::now()).1;
                    let Some(LeaseResponse { ttl: 1.., .. }) =
                        soon(etcd.renew(LeaseId { id })).await
                    else {
                        return;
                    };
                    sure_until.set(asked + TTL);
                }
            };
            let locked = tokio::select! {
                locked = etcd.lock(CampaignRequest { name: bytes("lock"), lease: id, ..default() }) => locked.ok(),
                () = renew => None,
            };
            let (from, lets_it_end) = (Instant::now(), random.u8(..8) == 0);
            let until =
                if lets_it_end { sure_until.get() } else { sure_until.get().min(from + TTL / 50) };
            if locked.is_some() && from < until {
                self.history.borrow_mut().holds.push((from, until));
                let _ = timeout(until - from, std::future::pending::<()>()).await;
            }
            if locked.is_none() || !lets_it_end {
                soon(etcd.revoke(LeaseId { id })).await;
            }
        }
    }
}

fn judge(History { calls, log, holds, .. }: &History) -> std::result::Result<(), String> {
    let require = |holds: bool, what: &str, call: &dyn std::fmt::Debug| {
        holds.ok_or_else(|| format!("{what}: {call:?}"))
    };
    let versions: BTreeMap<_, _> = log
        .iter()
        .flatten()
        .filter(|it| it.key.starts_with(b"key"))
        .map(|it| ((&it.key, it.mod_revision), it))
        .collect();
    let at =
        |key, revision| versions.range((key, 0)..=(key, revision)).next_back().map(|(_, it)| *it);
    let mut written = BTreeMap::new();
    for version in versions.values() {
        require(
            written.insert(&version.value, version.mod_revision).is_none(),
            "written twice",
            version,
        )?;
    }
    let mut answered: Vec<_> =
        calls.iter().flat_map(|it| &it.answer).map(|it| (it.at, it.revision)).collect();
    answered.sort();
    (1..answered.len()).for_each(|n| answered[n].1 = answered[n].1.max(answered[n - 1].1));
    for call in calls {
        let put_at = call.value.as_ref().and_then(|it| written.remove(it));
        let Some(read_at) = put_at.map(|it| it - 1).or(call.answer.as_ref().map(|it| it.revision))
        else {
            continue;
        };
        let before = answered[..answered.partition_point(|it| it.0 < call.asked)]
            .last()
            .map_or(0, |it| it.1);
        require(read_at >= before, "it lacks what was answered before", call)?;
        let found = at(&call.key, read_at);
        let must_put = call.value.is_some()
            && call.expected.is_none_or(|it| it == found.map_or(0, |it| it.mod_revision));
        require(must_put == put_at.is_some(), "the comparison does not explain it", call)?;
        if let Some(answer) = &call.answer {
            let is_right = (answer.found.as_ref(), answer.has_put, answer.revision)
                == (found, must_put, put_at.unwrap_or(read_at));
            require(is_right, "the answer is wrong", call)?;
        }
    }
    require(written.is_empty(), "nobody has asked for these", &written)?;
    let mut holds = holds.clone();
    holds.sort();
    holds
        .windows(2)
        .try_for_each(|two| require(two[0].1 <= two[1].0, "the lock has two holders", &two))
}

fn nft(command: &str) {
    assert!(std::process::Command::new("nft").arg(command).status().unwrap().success());
}

async fn disturb(mut cluster: Cluster, world: &World, random: &mut Rng) -> Cluster {
    let (primary, any) = (cluster.primary().await, random.usize(..3));
    let victim = if random.bool() { primary } else { any };
    let mut pause =
        interval(Duration::from_millis(random.u64(100..if victim == any { 900 } else { 2800 })));
    pause.tick().await;
    match random.u8(..if cluster.has_peers() { 30 } else { 20 }) {
        kind if kind < 3 && cluster.has_peers() => {
            cluster.wipe(victim);
            cluster.replace_by_api(victim).await;
        }
        kind @ 20.. => {
            let port = cluster.url(victim + 8).port;
            let directions =
                [&["sport", "dport"][..], &["sport"], &["dport"]][usize::from(kind % 3)];
            let rules: String =
                directions.iter().map(|side| format!("udp {side} {port} drop; ")).collect();
            nft(&format!(
                "table inet cut {{ chain input {{ type filter hook input priority 0; {rules}}}; }}"
            ));
            pause.tick().await;
            nft("delete table inet cut");
        }
        0 => cluster = spawn_blocking(move || (cluster.replace(victim), cluster).1).await.unwrap(),
        1 => {
            cluster = spawn_blocking(move || {
                (cluster.output(&["member", "handover", &format!("n{}", any + 1)]), cluster).1
            })
            .await
            .unwrap()
        }
        kind @ 2..11 => {
            let victims = if kind < 4 { 0..3 } else { victim..victim + 1 };
            victims.clone().for_each(|n| cluster.kill(n));
            pause.tick().await;
            victims.for_each(|n| cluster.run(n, &[]));
        }
        kind => {
            let victims = if kind < 13 { 0..3 } else { victim..victim + 1 };
            victims.clone().for_each(|n| cluster.signal(n, Signal::STOP));
            pause.tick().await;
            victims.for_each(|n| cluster.signal(n, Signal::CONT));
        }
    }
    let answered = || {
        world.history.borrow().calls.iter().rev().take(30).filter(|it| it.answer.is_some()).count()
    };
    let count = world.history.borrow().calls.len();
    eventually("clients are served", async || {
        (world.history.borrow().calls.len() > count + 100 && answered() == 30).then_some(())
    })
    .await;
    let revision = world.watched.iter().map(Cell::get).min().unwrap();
    soon(cluster.client(any).await.compact(CompactionRequest { revision, physical: false })).await;
    cluster
}

#[tokio::test]
async fn histories_watches_and_locks_are_right_in_chaos() {
    let mut cluster = Cluster::empty(3, &[]);
    cluster.init(&[]);
    cluster.set("snapshot = 8388608", "snapshot = 30000");
    cluster.start_all().await;
    run_chaos(cluster).await;
}

#[tokio::test]
#[ignore = "it changes the firewall, so `.ci/etcd/run chaos_of_peers` gives it a network of its own"]
async fn they_are_right_too_with_cuts_and_with_changes_through_the_api() {
    let links =
        std::process::Command::new("ip").args(["-brief", "link", "show", "up"]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&links.stdout).lines().count(),
        1,
        "it has more than loopback"
    );
    run_chaos(Cluster::of_peers(3, &[]).await).await;
}

async fn run_chaos(mut cluster: Cluster) {
    let (rounds, mut random) =
        (setting("SYNOD_ROUNDS", 200), Rng::with_seed(setting("SYNOD_SEED", 1)));
    let urls = (0..3).map(|n| cluster.url(n)).collect();
    let world = Rc::new(World {
        urls,
        history: RefCell::default(),
        is_over: Cell::new(false),
        watched: [1; 3].map(Cell::new),
    });
    let run = async {
        let watchers = [0, 1, 2].map(|n| spawn_local(Rc::clone(&world).watch(random.fork(), n)));
        let mut clients: Vec<_> =
            (0..5).map(|_| spawn_local(Rc::clone(&world).write_and_read(random.fork()))).collect();
        clients.extend((0..3).map(|_| spawn_local(Rc::clone(&world).lock(random.fork()))));
        for _ in 0..rounds {
            cluster = disturb(cluster, &world, &mut random).await;
            assert!(!watchers.iter().any(|it| it.is_finished()), "a watcher has failed");
        }
        world.is_over.set(true);
        for client in clients {
            client.await.unwrap();
        }
        let end = revision(&cluster.client(0).await.range(get("any")).await.unwrap().header);
        eventually("the watchers have all", async || {
            world.watched.iter().all(|it| it.get() >= end).then_some(())
        })
        .await;
    };
    LocalSet::new().run_until(run).await;

    let history = world.history.take();
    let History { calls, log, holds, notices_of_progress } = &history;
    let unknown = calls.iter().filter(|it| it.answer.is_none()).count();
    println!(
        "{rounds} rounds: {} calls, {unknown} unknown, {} revisions, {notices_of_progress} notices of progress, {} holders",
        calls.len(),
        log.len(),
        holds.len()
    );
    judge(&history).unwrap();
    assert!(holds.len() as u64 > rounds / 4 && *notices_of_progress > rounds);

    // The judge can fail.
    let is_read = |it: &&Call| it.value.is_none() && it.answer.is_some();
    let stale = Call { asked: Instant::now(), ..calls.iter().find(is_read).unwrap().clone() };
    assert!(
        judge(&History { calls: [calls.clone(), vec![stale]].concat(), ..history.clone() })
            .is_err()
    );
    assert!(judge(&History { log: log[..log.len() / 2].to_vec(), ..history.clone() }).is_err());
    assert!(judge(&History { holds: holds.repeat(2), ..history.clone() }).is_err());
}
