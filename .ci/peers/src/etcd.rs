//! Puts to the leader of a running cluster of etcd, over four connections.

use std::time::{Duration, Instant};

use etcd_client::{Client, KvClient};

use crate::{MEASURED, Result, WARM_UP};

const CONNECTIONS: usize = 4;
const KEYS: usize = 10_000;

/// Returns the time of each measured put.
pub fn load(clients: usize, leader: &str) -> Result<Vec<Duration>> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let (mut connections, mut latencies) = (Vec::new(), Vec::new());
        for _ in 0..CONNECTIONS {
            connections.push(Client::connect([leader], None).await?);
        }
        let begins = Instant::now() + WARM_UP;
        let start = |own: usize| {
            let keys = (own..).step_by(clients);
            tokio::spawn(put(connections[own % CONNECTIONS].kv_client(), keys, begins))
        };
        for client in (0..clients).map(start).collect::<Vec<_>>() {
            latencies.extend(client.await??);
        }
        Ok(latencies)
    })
}

async fn put(
    mut client: KvClient,
    keys: impl Iterator<Item = usize>,
    begins: Instant,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    for key in keys {
        let asked = Instant::now();
        if asked >= begins + MEASURED {
            break;
        }
        client.put(format!("synod-load/{:08}", key % KEYS), [7; 64], None).await?;
        latencies.extend((asked >= begins).then(|| asked.elapsed()));
    }
    Ok(latencies)
}
