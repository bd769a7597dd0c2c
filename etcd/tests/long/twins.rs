//! Sends the same random requests to etcd and to synod-etcd, and compares responses, errors and events. Users are
//! enabled in three rounds of four. `SYNOD_STEPS` and `SYNOD_SEED` choose them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use serde_json::Value;
use synod_etcd::api::framing::Format;
use synod_etcd::api::*;
use synod_etcd::client::Stream;
use synod_etcd::store::AuthChange;

use crate::common::cluster::*;
use crate::common::users::CHEAP_PASSWORDS;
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
    /// The clients that make the next request. Those of etcd come first.
    both: [Etcd; 2],
    /// The clients of each user that has ever logged in, and those without a token under the empty name.
    clients: BTreeMap<String, [Etcd; 2]>,
    has_users: bool,
    /// True for an etcd before 3.5.30, which lets some requests of users pass unchecked.
    has_gaps: bool,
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

    async fn ask_auth<R: Message>(&mut self, method: &str, request: impl Message + Clone + Debug) {
        self.ask((method, request), async |etcd: &Etcd, (method, request)| {
            etcd.auth::<R>(method, request).await
        })
        .await;
    }

    async fn log_in(&mut self, name: &str) {
        let [theirs, ours] = &self.clients[""];
        match tokio::join!(theirs.log_in(name), ours.log_in(name)) {
            (Ok(theirs), Ok(ours)) => drop(self.clients.insert(name.into(), [theirs, ours])),
            (theirs, ours) => assert_eq!(theirs.err(), ours.err(), "the login of {name}"),
        }
    }

    async fn switch_users(&mut self, has_users: bool) {
        self.both = self.clients["root"].clone();
        let method = if has_users { "AuthEnable" } else { "AuthDisable" };
        self.ask_auth::<Acknowledgement>(method, Empty {}).await;
        self.has_users = has_users;
        self.log_in("root").await;
        self.both = self.clients["root"].clone();
    }

    async fn step(&mut self) {
        let name = if self.draw.one_in(2) { "root".into() } else { self.draw.name() };
        let name = if self.clients.contains_key(&name) { name } else { String::new() };
        self.both = self.clients[&name].clone();
        // Whether etcd permits an empty range depends on the shape of its tree of permissions.
        let is_unrestricted = !self.has_users || name == "root";
        self.draw.has_empty_ranges = is_unrestricted;
        if self.draw.one_in(6) {
            self.step_on_users().await;
        } else if self.has_gaps && !is_unrestricted {
            self.step_of_user().await;
        } else {
            self.step_on_keys(is_unrestricted).await;
        }
        self.both = self.clients["root"].clone();
        self.draw.has_empty_ranges = true;
    }

    async fn step_on_users(&mut self) {
        let name = self.draw.name();
        let change = self.draw.auth_change();
        match self.draw.random.u32(..20) {
            0..3 if !name.is_empty() => self.log_in(&name).await,
            3 => {
                self.ask_auth::<RolesResponse>(
                    "UserGet",
                    NameRequest { name: if name.is_empty() { "nobody".into() } else { name } },
                )
                .await
            }
            4 => {
                // etcd's order of the permissions with one key is not defined.
                let ask = async |etcd: &Etcd, request| {
                    let mut role: RoleGetResponse = etcd.auth("RoleGet", request).await?;
                    role.perm.sort_by_key(|it| (it.key.clone(), it.range_end.clone()));
                    Ok(role)
                };
                self.ask(RoleRequest { role: name }, ask).await;
            }
            5 => self.ask_auth::<UserListResponse>("UserList", Empty {}).await,
            6 => self.ask_auth::<RolesResponse>("RoleList", Empty {}).await,
            7 => self.ask_auth::<AuthStatusResponse>("AuthStatus", Empty {}).await,
            _ => self.change_users(change).await,
        }
    }

    /// Makes the call that leads to this change, unless it could lock root out.
    async fn change_users(&mut self, change: AuthChange) {
        type Done = Acknowledgement;
        if let Some(user) = change.add_user {
            let request =
                UserAddRequest { password: user.name.clone(), name: user.name, ..default() };
            self.ask_auth::<Done>("UserAdd", request).await;
        } else if let Some(user) = change.set_password.filter(|user| user.name != "root") {
            let request =
                ChangePasswordRequest { password: user.name.clone(), name: user.name, ..default() };
            self.ask_auth::<Done>("UserChangePassword", request).await;
        } else if let Some(request) = change.add_role {
            self.ask_auth::<Done>("RoleAdd", request).await;
        } else if let Some(request) = change.grant_role {
            self.ask_auth::<Done>("UserGrantRole", request).await;
        } else if let Some(request) = change.revoke_permission {
            self.ask_auth::<Done>("RoleRevokePermission", request).await;
        } else if let Some(request) = change.grant_permission {
            // If a role has several ranges from one key, etcd may add a grant where it should replace one.
            let Permission { key, range_end, .. } = request.perm.clone().unwrap();
            let revoke = RevokePermissionRequest { role: request.name.clone(), key, range_end };
            self.ask_auth::<Done>("RoleRevokePermission", revoke).await;
            self.ask_auth::<Done>("RoleGrantPermission", request).await;
        } else if !self.has_users {
        } else if let Some(request) = change.delete_user {
            self.ask_auth::<Done>("UserDelete", request).await;
        } else if let Some(request) = change.delete_role {
            self.ask_auth::<Done>("RoleDelete", request).await;
        } else if let Some(request) = change.revoke_role {
            self.ask_auth::<Done>("UserRevokeRole", request).await;
        }
    }

    /// Makes one of the requests for which etcd 3.5.16 checks permissions as later versions do.
    async fn step_of_user(&mut self) {
        let draw = &mut self.draw;
        let (range, put, delete, mut txn) = (draw.range(), draw.put(), draw.delete(), draw.txn(0));
        for put in txn.success.iter_mut().chain(&mut txn.failure).flat_map(|op| &mut op.request_put)
        {
            put.prev_kv = false;
            put.lease = 0;
        }
        match draw.random.u32(..8) {
            0..2 => self.ask(range, Etcd::range).await,
            2..4 => self.ask(put, Etcd::put).await,
            4..7 if txn.ops().next().is_some() && !stops_etcd(&txn) => {
                self.ask(txn, Etcd::txn).await
            }
            _ => self.ask(delete, Etcd::delete).await,
        }
    }

    async fn step_on_keys(&mut self, is_unrestricted: bool) {
        let draw = &mut self.draw;
        let (range, put, delete, txn, id) =
            (draw.range(), draw.put(), draw.delete(), draw.txn(2), draw.lease());
        let compact = CompactionRequest { revision: draw.past(), physical: false };
        let ttl = draw.random.choice([9000, 9000, 9000, 9_000_000_001]).unwrap();
        match draw.random.u32(..64) {
            0..14 => self.ask(range, Etcd::range).await,
            14..30 => self.ask(put, Etcd::put).await,
            30..33 => self.ask(delete, Etcd::delete).await,
            // etcd answers a transaction without parts even to an anonymous client.
            33..54 if !is_unrestricted && txn.compare.is_empty() && !has_keys(&txn) => {}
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

fn has_keys(txn: &TxnRequest) -> bool {
    txn.ops().any(|op| match op {
        Op::Txn(nested) => !nested.compare.is_empty() || has_keys(nested),
        _ => true,
    })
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
        let began = Instant::now();
        loop {
            assert!(
                began.elapsed() < Duration::from_secs(30),
                "no progress up to {up_to}: {self:?}"
            );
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
    let (etcd, synod) = (
        Cluster::of_etcd(1, &["--unsafe-no-fsync", CHEAP_PASSWORDS]).await,
        Cluster::start(3, &[CHEAP_PASSWORDS]).await,
    );
    let both = [etcd.client(0).await, synod.client((synod.primary().await + 1) % 3).await];
    let version = both[0].status().await.unwrap().version;
    let numbers: Vec<u32> = version.split('.').map(|number| number.parse().unwrap()).collect();
    let roots = [both[0].enable_users().await, both[1].enable_users().await];
    let clients = BTreeMap::from([(String::new(), both), ("root".into(), roots.clone())]);
    let mut twins = Twins {
        both: roots,
        clients,
        has_users: true,
        has_gaps: numbers[..] < [3, 5, 30][..],
        draw: Draw::new(seed),
        errors: BTreeMap::new(),
        events: 0,
    };
    for round in 0..steps / 100 {
        twins.switch_users(round % 4 != 3).await;
        twins.watched(100).await;
    }
    println!(
        "{steps} steps and {} events are as in etcd {version}; errors: {:#?}",
        twins.events, twins.errors
    );
    assert!(twins.events as u64 > steps / 10);
    assert!(twins.errors[&*PERMISSION_DENIED.message] > steps / 100);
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
