//! Sends puts over gRPC at a fixed rate, whether or not the store keeps up, and prints what `synod load --json` would.
//! `.ci/measure BUILD overload` runs it against synod-etcd and against etcd.

use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use synod_etcd::Error;
use synod_etcd::api::{PutRequest, PutResponse, TOO_MANY_REQUESTS, default};
use synod_etcd::client::Client;
use synod_etcd::url::Url;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

/// With the system's allocator, the load would take much of the time that the store needs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CONNECTIONS: usize = 4;

/// A put that is due while this many are open, or this many bytes, is not sent, and counts as not done.
const MAX_OPEN: usize = 8192;
const MAX_OPEN_BYTES: usize = 256 << 20;

/// The same if this many bytes wait for one socket. In a longer queue, puts would outlive the timeouts that they
/// state, which no store can see.
const MAX_UNSENT_BYTES: usize = 2 << 20;

/// The options are those of `synod load`.
#[derive(Parser)]
struct Args {
    url: Url,
    #[arg(long)]
    rate: f64,
    #[arg(long)]
    commands: u64,
    #[arg(long)]
    value: usize,
    #[arg(long)]
    keys: u64,
    #[arg(long)]
    timeout: f64,
}

enum Outcome {
    Done { due_at: Instant, done_at: Instant },
    Unsent,
    Refused,
    Unknown,
}

async fn put(mut client: Client, put: PutRequest, due_at: Instant, timeout: Duration) -> Outcome {
    if client.unsent_calls() * put.value.len() >= MAX_UNSENT_BYTES {
        return Outcome::Unsent;
    }
    // As gRPC's libraries do, state the time that is left.
    let left = (due_at + timeout).saturating_duration_since(Instant::now());
    if let Ok(header) = format!("{}m", left.as_millis()).parse() {
        client.metadata.insert("grpc-timeout", header);
    }
    let call = client.call::<PutResponse>("etcdserverpb.KV/Put", &put);
    match timeout_at(due_at + timeout, call).await {
        Ok(Ok(_)) => Outcome::Done { due_at, done_at: Instant::now() },
        Ok(Err(status)) if status.code == TOO_MANY_REQUESTS.code => Outcome::Refused,
        Ok(Err(_)) | Err(_) => Outcome::Unknown,
    }
}

/// Returns the outcomes of the puts that were begun.
async fn send_all(args: &Args, clients: &[Client], start: Instant) -> Vec<Outcome> {
    let timeout = Duration::from_secs_f64(args.timeout);
    let value = Bytes::from(vec![7; args.value]);
    let max_open = MAX_OPEN.min(MAX_OPEN_BYTES / args.value.max(1));
    let mut open = JoinSet::new();
    let mut outcomes = Vec::new();
    for (number, client) in (0..args.commands).zip(clients.iter().cycle()) {
        let due_at = start + Duration::from_secs_f64(number as f64 / args.rate);
        if due_at > Instant::now() {
            sleep_until(due_at).await;
        }
        while let Some(ended) = open.try_join_next() {
            outcomes.push(ended.unwrap_or(Outcome::Unknown));
        }
        if open.len() < max_open {
            let key = format!("synod-load/{:08}", number % args.keys).into();
            let request = PutRequest { key, value: value.clone(), ..default() };
            open.spawn(put(client.clone(), request, due_at, timeout));
        }
    }
    outcomes.extend(open.join_all().await);
    outcomes
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let args = Args::parse();
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(Client::connect(&args.url, None).await?);
    }

    let start = Instant::now();
    let mut latencies = Vec::new();
    let mut last_done_at = start;
    let mut refused = 0;
    let mut unknown = 0;
    for outcome in send_all(&args, &clients, start).await {
        match outcome {
            Outcome::Done { due_at, done_at } => {
                latencies.push((done_at - due_at).as_micros() as u64);
                last_done_at = last_done_at.max(done_at);
            }
            Outcome::Unsent => {}
            Outcome::Refused => refused += 1,
            Outcome::Unknown => unknown += 1,
        }
    }
    latencies.sort_unstable();
    let done = latencies.len() as u64;
    let percentile = |percent| latencies.get(latencies.len() * percent / 100).copied().unwrap_or(0);
    let report = serde_json::json!({
        "sent": done + refused + unknown,
        "done": done,
        "not_done": args.commands - done - unknown,
        "unknown": unknown,
        "seconds": (last_done_at - start).as_secs_f64(),
        "latency_us": { "p50": percentile(50), "p99": percentile(99) },
    });
    println!("{report}");
    Ok(())
}
