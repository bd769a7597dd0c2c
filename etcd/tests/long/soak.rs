//! Clients come and go for an hour, and the members' memory stays flat. `SYNOD_MINUTES` sets another time.

use std::time::Duration;

use synod_etcd::api::*;
use tokio::task::JoinSet;
use tokio::time::interval;

use crate::common::cluster::*;
use crate::common::users::CHEAP_PASSWORDS;
use crate::common::*;
use crate::setting;

const CLIENTS_PER_SECOND: u32 = 20;
const OPTIONS: &[&str] = &["--auto-compaction-retention=1m", CHEAP_PASSWORDS];

/// Does what a service does in a short life. Every other client leaves its lease and its lock behind.
async fn visit(etcd: Etcd, number: u64) -> Result<()> {
    let etcd = etcd.log_in("root").await?;
    let key = format!("service/{number}");
    let mut watch = etcd.watch(WatchCreateRequest { key: bytes(&key), ..default() }).await?;
    let lease = etcd.grant(LeaseGrantRequest { ttl: 5, id: 0 }).await?.id;
    let _renewals = etcd.0.open(KEEP_ALIVE, &LeaseId { id: lease }).await?;
    etcd.put(PutRequest { lease, ..put(&key, [7; 1000]) }).await?;
    assert_eq!(next(&mut watch).await.events.len(), 1);
    etcd.lock(CampaignRequest { name: bytes(&key), lease, ..default() }).await?;
    etcd.range(get_all()).await?;
    if number.is_multiple_of(2) {
        etcd.revoke(LeaseId { id: lease }).await?;
    }
    Ok(())
}

#[tokio::test]
async fn memory_stays_flat_while_clients_come_and_go() {
    let mut cluster = Cluster::empty(3, OPTIONS).for_peers().with_tls();
    cluster.start_all().await;
    cluster.client(0).await.enable_users().await;

    let mut pace = interval(Duration::from_secs(1) / CLIENTS_PER_SECOND);
    let mut clients = JoinSet::new();
    let mut number = 0;
    let mut failures = 0;
    let mut megabytes = Vec::new();
    for minute in 1..=setting("SYNOD_MINUTES", 60) {
        for _ in 0..60 * CLIENTS_PER_SECOND {
            pace.tick().await;
            number += 1;
            clients.spawn(visit(cluster.client(number as usize % 3).await, number));
            while let Some(outcome) = clients.try_join_next() {
                failures += u64::from(outcome.unwrap().is_err());
            }
        }
        let of_members = [0, 1, 2].map(|n| cluster.memory(n, "RssAnon"));
        println!("minute {minute}: {of_members:?} MB; {failures} of {number} clients have failed");
        megabytes.push(of_members.iter().sum::<u64>());
    }

    assert_eq!(failures, 0);
    // Caches fill in the first third.
    let peaks = megabytes.chunks(megabytes.len().div_ceil(3)).flat_map(|third| third.iter().max());
    let [_, middle, last] = peaks.collect::<Vec<_>>()[..] else { panic!("it needs more minutes") };
    assert!(last * 10 <= middle * 11, "the members have grown from {middle} to {last} MB");
}
