//! Stores that are far larger than their members' memory. It prints the figures, and asserts what does not depend on time.
//!
//! It needs root, for a control group, and 30 GB in `TMPDIR`. `SYNOD_MB` sets the size of the largest store, and
//! `SYNOD_WITH_ETCD=1` runs etcd in the place of synod-etcd.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_etcd::api::*;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::common::cluster::*;
use crate::common::*;
use crate::setting;
use crate::timing::{Puts, Times, random_bytes};

const OPTIONS: &[&str] = &["--quota-backend-bytes=100000000000"];
const VALUE: usize = 4096;
const MB: u64 = 1_000_000;

/// A control group that caps the memory of a member, with the system's cache of its files.
struct Cap(PathBuf);

impl Cap {
    fn new(megabytes: u64) -> Self {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let (parent, limit) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, group)) => (format!("/sys/fs/cgroup/memory{group}"), "memory.limit_in_bytes"),
            None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
        };
        let group = Path::new(&parent).join(format!("synod-{}-{megabytes}", std::process::id()));
        fs::create_dir(&group).unwrap();
        fs::write(group.join(limit), (megabytes * MB).to_string()).unwrap();
        Cap(group)
    }

    /// Starts the only member, and waits until it answers a read.
    async fn start(&self, cluster: &mut Cluster) -> Etcd {
        cluster.run(0, &[]);
        fs::write(self.0.join("cgroup.procs"), cluster.pid(0).as_raw_nonzero().to_string())
            .unwrap();
        let etcd = cluster.client(0).await;
        etcd.range(get("a")).await.unwrap();
        etcd
    }
}

impl Drop for Cap {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

fn empty(members: usize) -> Cluster {
    let cluster = Cluster::empty(members, OPTIONS);
    if setting("SYNOD_WITH_ETCD", 0) == 1 { cluster.for_etcd() } else { cluster.for_peers() }
}

/// Neighbours in number are far apart in order.
fn key(n: usize) -> Bytes {
    format!("key{:016x}", (n as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)).into()
}

/// Puts these keys, so many in each transaction.
async fn fill(etcd: &Etcd, keys: std::ops::Range<usize>, bytes: usize, together: usize) {
    const CLIENTS: usize = 8;
    let value = Bytes::from(random_bytes(bytes));
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let (etcd, value, keys) = (etcd.clone(), value.clone(), keys.clone());
        clients.spawn(async move {
            for first in keys.clone().step_by(together).skip(client).step_by(CLIENTS) {
                let put = |n| PutRequest { key: key(n), value: value.clone(), ..default() }.into();
                let success = (first..keys.end.min(first + together)).map(put).collect();
                etcd.txn(TxnRequest { success, ..default() }).await.unwrap();
            }
        });
    }
    clients.join_all().await;
}

async fn compact_often(etcd: &Etcd) {
    loop {
        sleep(Duration::from_secs(2)).await;
        let revision = revision(&etcd.status().await.unwrap().header);
        let _ = etcd.compact(CompactionRequest { revision, physical: false }).await;
    }
}

/// Prints the median times of one client with random keys.
async fn time_calls(etcd: &Etcd, keys: usize) {
    let (mut puts, mut gets) = (Vec::new(), Vec::new());
    let value = Bytes::from(random_bytes(VALUE));
    for _ in 0..3000 {
        let [to_put, to_get] = [(); 2].map(|()| key(fastrand::usize(..keys)));
        let began = Instant::now();
        etcd.put(PutRequest { key: to_put, value: value.clone(), ..default() }).await.unwrap();
        puts.push(began.elapsed());
        let began = Instant::now();
        assert_eq!(etcd.range(RangeRequest { key: to_get, ..default() }).await.unwrap().count, 1);
        gets.push(began.elapsed());
    }
    let [put, get] = [puts, gets].map(|times| Times::of(times).at(0.5));
    println!(
        "with {} MB, a put takes {put:.3} ms, and a get {get:.3} ms",
        (keys * VALUE) as u64 / MB
    );
}

async fn list_in_pages(etcd: &Etcd) -> usize {
    let mut page = RangeRequest { limit: 10_000, ..get_all() };
    let mut count = 0;
    loop {
        let RangeResponse { kvs, more, header, .. } = etcd.range(page.clone()).await.unwrap();
        assert!(kvs.iter().all(|kv| kv.value.len() == VALUE));
        count += kvs.len();
        let Some(last) = kvs.last().filter(|_| more) else { return count };
        page.key = [&last.key[..], &[0]].concat().into();
        page.revision = revision(&header);
    }
}

fn bytes_below(path: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(path) else {
        return fs::metadata(path).map_or(0, |about| about.blocks() * 512);
    };
    entries.map(|entry| bytes_below(&entry.unwrap().path())).sum()
}

async fn timed<T>(what: &str, work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = work.await;
    println!("{what}: {:.1?}", began.elapsed());
    result
}

fn print_sizes(cluster: &Cluster) {
    let (files, memory) = (bytes_below(&cluster.path("")) / MB, cluster.memory(0, "VmHWM"));
    println!("the files take {files} MB, and the memory has been at most {memory} MB");
}

#[tokio::test]
async fn a_member_with_512_mb_takes_8_gb() {
    let keys = (setting("SYNOD_MB", 8000) * MB) as usize / VALUE;
    let cap = Cap::new(512);
    let mut cluster = empty(1);
    let etcd = cap.start(&mut cluster).await;
    timed("filling a tenth", fill(&etcd, 0..keys / 10, VALUE, 32)).await;
    time_calls(&etcd, keys / 10).await;
    timed("filling the rest", fill(&etcd, keys / 10..keys, VALUE, 32)).await;
    time_calls(&etcd, keys).await;
    print_sizes(&cluster);
    tokio::select! {
        () = timed("replacing all", fill(&etcd, 0..keys, VALUE, 32)) => {}
        () = compact_often(&etcd) => {}
    }
    print_sizes(&cluster);
    let etcd = timed("the start after a kill", cap.start(&mut cluster)).await;
    assert_eq!(timed("listing in pages", list_in_pages(&etcd)).await, keys);
    let mut backup = etcd.0.open("etcdserverpb.Maintenance/Snapshot", &Empty {}).await.unwrap();
    let save = async { while backup.next::<SnapshotResponse>().await.unwrap().is_some() {} };
    timed("a snapshot", save).await;
    timed("defragmenting", etcd.defragment(Empty {})).await.unwrap();
    print_sizes(&cluster);
}

#[tokio::test]
async fn a_member_with_1_gb_takes_ten_million_keys() {
    let keys = setting("SYNOD_MB", 8000) as usize * 1250;
    let cap = Cap::new(1000);
    let mut cluster = empty(1);
    let etcd = cap.start(&mut cluster).await;
    timed("filling", fill(&etcd, 0..keys, 64, 125)).await;
    print_sizes(&cluster);
    let etcd = timed("the start after a kill", cap.start(&mut cluster)).await;
    let count = async || etcd.range(RangeRequest { count_only: true, ..get_all() }).await;
    assert_eq!(timed("counting", count()).await.unwrap().count, keys as i64);
    let delete = async {
        // The call times out while the deletion goes on.
        let _ = etcd.delete(delete_all()).await;
        while !count().await.is_ok_and(|all| all.count == 0) {
            assert_eq!(cluster.exit_status(0), None);
        }
    };
    timed("deleting all", delete).await;
    print_sizes(&cluster);
}

#[tokio::test]
async fn large_values_are_written_about_twice() {
    const KEYS: usize = 5000;
    const BYTES: usize = 100_000;
    let mut cluster = empty(1);
    cluster.start_all().await;
    let etcd = cluster.client(0).await;
    tokio::select! {
        () = async { for _ in 0..4 { fill(&etcd, 0..KEYS, BYTES, 1).await } } => {}
        () = compact_often(&etcd) => {}
    }
    let io = fs::read_to_string(format!("/proc/{}/io", cluster.pid(0).as_raw_nonzero())).unwrap();
    let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
    let ratio = written.parse::<f64>().unwrap() / (4 * KEYS * BYTES) as f64;
    println!("for each byte of a value of 100 KB, {ratio:.2} are written");
    assert!((1.0..=2.6).contains(&ratio), "TMPDIR must be on a disk, where writes are counted");
}

/// Waits until a member has all that another has now.
async fn catch_up(member: &Etcd, with: &Etcd) {
    let wanted = revision(&with.status().await.unwrap().header);
    while !member.status().await.is_ok_and(|status| revision(&status.header) >= wanted) {
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn members_catch_up_with_2_gb_under_load() {
    let keys = (setting("SYNOD_MB", 8000) / 4 * MB) as usize / VALUE;
    let mut cluster = empty(3);
    cluster.start_all().await;
    let primary = cluster.primary().await;
    let follower = (primary + 1) % 3;
    let etcd = cluster.client(primary).await;
    timed("filling", fill(&etcd, 0..keys, VALUE, 32)).await;

    let campaigns = |cluster: &Cluster, n| cluster.log(n).matches("candidate from now on").count();
    let others = [follower, (primary + 2) % 3];
    let before = others.map(|n| campaigns(&cluster, n));

    cluster.kill(follower);
    let mut pace = interval(Duration::from_millis(20));
    for round in 0..3000 {
        pace.tick().await;
        fill(&etcd, round * 20 % keys..round * 20 % keys + 20, VALUE, 1).await;
    }
    cluster.run(follower, &[]);
    let back = async { catch_up(&cluster.client(follower).await, &etcd).await };
    timed("catching up after a minute at 1,000 puts a second", back).await;
    assert!((0..3).all(|n| !cluster.log(n).contains("copies its state")));

    cluster.wipe(follower);
    let replace = async {
        let starts = |cluster: &Cluster| cluster.log(follower).matches("ready for clients").count();
        let before = starts(&cluster);
        cluster.add_again(follower).await;
        while starts(&cluster) == before {
            assert_eq!(cluster.exit_status(follower), None);
            sleep(Duration::from_millis(100)).await;
        }
        catch_up(&cluster.client(follower).await, &etcd).await;
    };
    let puts = Puts { clients: 4, connections: 1, keys: 10_000, bytes: 256 };
    let mut slowest = 0.0_f64;
    let load = async {
        loop {
            let times = puts.send(std::slice::from_ref(&etcd), Duration::from_millis(500)).await;
            slowest = slowest.max(times.at(1.0));
        }
    };
    tokio::select! {
        () = timed("replacing a member", replace) => {}
        () = load => {}
    }
    println!("no put has failed, and the slowest has taken {slowest:.0} ms");
    // Each change of members raises the term, so that tells nothing.
    assert_eq!(others.map(|n| campaigns(&cluster, n)), before);
}
