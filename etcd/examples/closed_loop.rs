//! Sends puts over gRPC from clients that each wait for an answer before their next put, and prints what
//! `synod load --json` would. `.ci/measure BUILD networks` runs it against synod-etcd and against etcd.

use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use synod_etcd::Error;
use synod_etcd::api::{PutRequest, PutResponse, default};
use synod_etcd::client::Client;
use synod_etcd::url::Url;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// With the system's allocator, the load would take much of the time that the store needs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TIMEOUT: Duration = Duration::from_secs(12);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(50);

#[derive(Clone, Parser)]
struct Args {
    url: Url,
    /// Each client has a connection of its own.
    #[arg(long)]
    clients: u64,
    /// The puts of all clients together. Each has a new key.
    #[arg(long)]
    commands: u64,
    /// The bytes of each value.
    #[arg(long)]
    value: usize,
    /// No put begins after this time.
    #[arg(long)]
    seconds: f64,
}

/// Returns the time that each put has taken, or `None` for one that has failed.
async fn send(args: Args, client: Client, prefix: String) -> Vec<Option<Duration>> {
    let end = Instant::now() + Duration::from_secs_f64(args.seconds);
    let value: Bytes = std::iter::repeat_with(|| fastrand::u8(..)).take(args.value).collect();
    let mut latencies = Vec::new();
    for number in (0..args.commands / args.clients).take_while(|_| Instant::now() < end) {
        let key = format!("{prefix}/{number}").into();
        let put = PutRequest { key, value: value.clone(), ..default() };
        let began = Instant::now();
        let call = client.call::<PutResponse>("etcdserverpb.KV/Put", &put);
        if matches!(timeout(TIMEOUT, call).await, Ok(Ok(_))) {
            latencies.push(Some(began.elapsed()));
        } else {
            latencies.push(None);
            sleep(PAUSE_AFTER_FAILURE).await;
        }
    }
    latencies
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let args = Args::parse();
    let mut connections = Vec::new();
    for _ in 0..args.clients {
        connections.push(Client::connect(&args.url, None).await?);
    }

    let start = Instant::now();
    let mut clients = JoinSet::new();
    for client in connections {
        clients.spawn(send(args.clone(), client, format!("synod-load/{:08x}", fastrand::u32(..))));
    }
    let outcomes = clients.join_all().await.concat();
    let mut latencies: Vec<Duration> = outcomes.iter().flatten().copied().collect();
    latencies.sort_unstable();
    let percentile = |percent: usize| {
        latencies.get(latencies.len() * percent / 100).map_or(0, |it| it.as_micros() as u64)
    };
    let report = serde_json::json!({
        "done": latencies.len(),
        "unknown": outcomes.len() - latencies.len(),
        "seconds": start.elapsed().as_secs_f64(),
        "latency_us": { "p50": percentile(50), "p99": percentile(99) },
    });
    println!("{report}");
    Ok(())
}
