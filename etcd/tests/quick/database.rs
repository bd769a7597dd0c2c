//! Snapshots in etcd's format. `tests/long/round_trip.rs` shows them to etcd itself.

use std::fs;
use std::io::{Cursor, Write};

use aws_lc_rs::digest::{SHA256, digest};
use fastrand::Rng;
use synod_etcd::api::*;
use synod_etcd::database::{self, LoadError, Origin};
use synod_etcd::store::budget::Budget;
use synod_etcd::store::keys::{Keys, Point};
use synod_etcd::store::span::Span;
use synod_etcd::store::watcher::{Step, Watcher};
use synod_etcd::store::{Caller, Command, Store, User};

use crate::common::cluster::*;
use crate::common::draw::Draw;
use crate::common::users::{CHEAP_PASSWORDS, permission};
use crate::common::*;
use crate::decoders::rounds;
use crate::store::{Log, restore, snapshot};

fn save(store: &Store) -> Vec<u8> {
    let mut file = Vec::new();
    let origin = Origin { member_id: 1, index: 1, may_be_stale: false };
    database::save(store, origin, |message| file.write_all(&message.blob)).unwrap();
    file
}

fn load(file: &[u8]) -> Result<Store, LoadError> {
    let mut store = Store::default();
    database::load(Cursor::new(file), &mut store, |_| {}).map(|()| store)
}

fn versions_at(keys: &Keys, point: Point) -> Vec<SharedKv> {
    keys.range(Span::ALL, point).map(|found| keys.version(found.entry)).collect()
}

/// Returns a store with history, a compaction at some stage of its sweep, leases and users.
fn random_store(seed: u64, steps: usize) -> Store {
    let mut draw = Draw::new(seed);
    let mut log = Log::with_alice(&[permission(READ, "a", "c")]);
    for _ in 0..steps {
        let command = draw.command_of_user();
        let _ = log.run(Command { caller: Some(Caller::member()), ..command });
        draw.revision = log.store.keys.revision;
        log.pass(draw.random.u64(..60));
    }
    log.store
}

/// Returns all that clients can learn of a store.
fn answers(store: &Store) -> String {
    let keys = &store.keys;
    assert_eq!(keys.count, keys.range(Span::ALL, keys.end).count() as u64);
    let oldest = keys.compacted.max(1);
    let mut all = format!("{} {}\n", keys.revision, keys.compacted);
    for revision in oldest..=keys.revision {
        let state = versions_at(keys, keys.point_after(revision));
        all += &format!("{revision}: {state:?}\n");
    }
    let mut watcher = Watcher::new(&WatchCreateRequest { prev_kv: true, ..all_from(oldest) }, keys);
    while watcher.is_behind(keys) {
        let step = watcher.step(keys, &default(), &mut Budget::of(usize::MAX));
        let Step::Events { events, .. } = step else { panic!("{step:?}") };
        all.extend(events.iter().map(|event| format!("{event:?}\n")));
    }
    for (id, lease) in store.leases.iter() {
        let attached: Vec<_> = keys.of_lease(id, default()).collect();
        all += &format!("lease {id} of {} s: {attached:?}\n", lease.ttl);
    }
    let auth = &store.auth;
    let users: Vec<_> =
        auth.users().map(|user| User { password_revision: 0, ..user.clone() }).collect();
    let roles: Vec<_> = auth.roles().collect();
    all + &format!("{} {} {users:?} {roles:?}", auth.is_enabled, auth.revision())
}

#[test]
fn a_store_answers_alike_after_it_is_saved_and_loaded() {
    let mut stages = [0; 2];
    for seed in 0..100 {
        let store = random_store(seed, seed as usize * 2);
        let loaded = load(&save(&store)).unwrap();
        assert_eq!(answers(&store), answers(&loaded), "seed {seed}");
        assert_eq!(answers(&store), answers(&restore(&snapshot(&loaded)).unwrap()));
        stages[usize::from(store.keys.kept == store.keys.compacted)] += 1;
    }
    assert!(stages.iter().all(|count| *count > 10), "{stages:?}");
}

#[test]
fn a_tree_of_several_levels_is_small_and_whole() {
    let mut log = Log::of_version(1);
    // Each would take a page of its own, if leaves had one page.
    for number in 0..2500 {
        log.write(put(&number.to_string(), [7; 2100]));
    }
    let file = save(&log.store);
    assert!(file.len() < 2500 * 2100 / 4 * 5, "{}", file.len());
    let loaded = load(&file).unwrap().keys;
    let original = &log.store.keys;
    assert!(versions_at(&loaded, loaded.end) == versions_at(original, original.end));
}

#[test]
fn a_cut_or_changed_file_is_refused() {
    let file = save(&random_store(1, 50));
    for length in (0..file.len()).step_by(32) {
        assert!(load(&file[..length]).is_err(), "{length}");
    }
    let mut random = Rng::with_seed(1);
    for _ in 0..100 {
        let mut changed = file.clone();
        changed[random.usize(..file.len())] ^= 1 << random.u8(..8);
        assert!(load(&changed).unwrap_err().to_string().contains("checksum is wrong"));
    }
}

#[test]
fn a_user_whose_name_is_no_text_is_named() {
    let mut file = save(&Log::with_alice(&[]).store);
    file.truncate(file.len() - 32);
    while let Some(at) = file.windows(5).position(|bytes| bytes == b"alice") {
        file[at + 2] = 0xef;
    }
    file.extend(digest(&SHA256, &file).as_ref());
    let why = load(&file).unwrap_err().to_string();
    assert!(why.contains(r"the user 'al\xefce' is not UTF-8"), "{why}");
}

#[test]
fn no_file_with_a_right_checksum_makes_the_loader_or_the_store_panic() {
    let mut log = Log::with_alice(&[permission(READ, "a", "c")]);
    for _ in 0..3 {
        let large = Command { txn: Some(TxnRequest::of(put("a", [0; 17_000]))), ..default() };
        log.run_as(&Caller::member(), large).unwrap();
    }
    let files = [save(&log.store), save(&random_store(3, 40))];
    let mut random = Rng::with_seed(1);
    let mut outcomes = [0; 2];
    // Each file is a hundred times as large as a request.
    let rounds = rounds() as usize / 5;
    for round in 0..rounds {
        let mut file = files[round % 2].clone();
        file.truncate(file.len() - 32);
        for _ in 0..random.usize(1..4) {
            // The structure is at the start of pages.
            let reach = random.choice([16, 64, 512]).unwrap();
            let at = random.usize(..file.len() / 4096) * 4096 + random.usize(..reach);
            file[at] = random.choice([0, 1, 3, 255, file[at].wrapping_add(1)]).unwrap();
        }
        file.extend(digest(&SHA256, &file).as_ref());
        let loaded = load(&file);
        outcomes[usize::from(loaded.is_ok())] += 1;
        if let Ok(mut store) = loaded {
            store.keys.sweep(1000);
            restore(&snapshot(&store)).unwrap();
        }
    }
    assert!(outcomes.iter().all(|count| *count > rounds / 10), "{outcomes:?}");
}

#[tokio::test]
async fn a_cluster_begins_with_the_snapshot_of_another() {
    let old = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let etcd = old.client(0).await;
    let lease = etcd.lease(600).await;
    etcd.put(PutRequest { lease, ..put("a", "first") }).await.unwrap();
    etcd.put(put("large", vec![1; 1_400_000])).await.unwrap();
    etcd.add_user("alice", &[permission(READ, "a", "")]).await;
    let root = etcd.enable_users().await;
    let file = root.snapshot().await.unwrap();

    let mut new = Cluster::empty(3, &[]);
    let mut damaged = file.clone();
    damaged[5000] ^= 1;
    for (bytes, words) in [(&damaged[..], "checksum is wrong"), (&file[..8192], "cut short")] {
        fs::write(new.path("bad.db"), bytes).unwrap();
        let output = new.output(&["init", "c", "--from", "bad.db"]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && error.contains(words), "{error}");
    }
    fs::rename(new.path("bad.db"), new.path("good.db")).unwrap();
    fs::write(new.path("good.db"), &file).unwrap();
    new.must(&["init", "bumped", "--from", "good.db", "--bump-revision", "5", "--members", "1"]);
    new.init(&["--from", "good.db"]);
    assert_eq!(fs::read_dir(new.path("")).unwrap().count(), 3, "a file is left");
    assert_eq!(fs::read(new.path("good.db")).unwrap(), file);

    new.start_all().await;
    let anonymous = new.client(2).await;
    assert_eq!(anonymous.range(get("a")).await, Err(USER_EMPTY));
    assert_eq!(anonymous.with_token(root.token()).range(get("a")).await, Err(INVALID_TOKEN));
    let alice = anonymous.log_in("alice").await.unwrap();
    assert_eq!(alice.range(get("a")).await.unwrap().kvs, root.range(get("a")).await.unwrap().kvs);
    assert_eq!(alice.range(get("large")).await, Err(PERMISSION_DENIED));
    let left = alice.time_to_live(LeaseTimeToLiveRequest { id: lease, keys: true }).await.unwrap();
    assert!(left.ttl > 500 && left.keys == ["a"], "{left:?}");
}
