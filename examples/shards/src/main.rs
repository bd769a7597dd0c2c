//! Hands out leases on shards over HTTP. Each process is a member of the cluster.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, put};
use axum::{Json, Router};
use shards::{Command, Lease, Shards};
use synod::{
    Admin, Change, ClusterConfig, MetricsReader, ProposeError, Reader, Term, Typed, TypedClient,
};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

const USAGE: &str = "usage: SHARDS_KEY=HEX shards NAME FOLDER UDP-ADDRESS HTTP-ADDRESS PEER...
Each PEER is a founder, as NAME=UDP-ADDRESS, or the UDP-ADDRESS of any running member.";

/// The time for a change of members, and the longest wait of a watcher.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct App {
    client: TypedClient<Command, Option<Lease>>,
    reader: Reader<Typed<Shards>>,
    admin: Admin,
    metrics: MetricsReader,
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let Err(error) = run().await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, folder, address, http, peers @ ..] = &arguments[..] else {
        return Err(USAGE.into());
    };
    let key = std::env::var("SHARDS_KEY").map_err(|_| USAGE)?.parse()?;
    let listener = TcpListener::bind(http).await?;

    let mut cluster = ClusterConfig::builder("shards").key(key);
    for peer in peers {
        cluster = match peer.split_once('=') {
            Some((name, address)) => cluster.founder(name, address),
            None => cluster.contact(peer),
        };
    }
    let member = cluster.start(name, address, folder, Typed(Shards::default())).await?;
    member.ask_to_join(PATIENCE).await?;

    let app = App {
        client: member.client()?.typed(),
        reader: member.reader(),
        admin: member.admin(),
        metrics: member.metrics(),
    };
    let routes = Router::new()
        .route("/shards/{shard}", get(owner))
        .route("/shards/{shard}/{owner}", delete(release))
        .route("/shards/{shard}/{owner}/{seconds}", put(acquire))
        .route("/changes/{after}", get(changes))
        .route("/members", get(members))
        .route("/members/{name}", delete(remove))
        .route("/metrics", get(metrics))
        .with_state(app.clone());
    let result = tokio::select! {
        failure = member.failure() => Err(failure.into()),
        failure = member.while_primary(|term| sweep(&app, term)) => Err(failure.into()),
        served = axum::serve(listener, routes) => served.map_err(Into::into),
        signal = tokio::signal::ctrl_c() => signal.map_err(Into::into),
    };
    member.shutdown().await;
    result
}

/// The work of the primary. Its commands have no effect once another primary has taken over.
async fn sweep(app: &App, term: Term) {
    tracing::info!("sweeps in the term {term}");
    while let Ok(is_due) =
        app.reader.read_stale(|shards, now| shards.has_ended_leases(now.time)).await
    {
        if is_due && let Err(error) = app.client.propose_in(term, &Command::Sweep).await {
            tracing::warn!("cannot sweep: {error}");
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn owner(State(app): State<App>, Path(shard): Path<u32>) -> Response {
    answer(app.client.read(&Command::Get { shard }).await)
}

async fn acquire(
    State(app): State<App>,
    Path((shard, owner, seconds)): Path<(u32, String, u32)>,
) -> Response {
    answer(app.client.propose(&Command::Acquire { shard, owner, seconds }).await)
}

async fn release(State(app): State<App>, Path((shard, owner)): Path<(u32, String)>) -> Response {
    answer(app.client.propose(&Command::Release { shard, owner }).await)
}

fn answer(reply: Result<Option<Lease>, ProposeError>) -> Response {
    match reply {
        Ok(lease) => Json(lease).into_response(),
        Err(error) if error.may_have_applied() => {
            (StatusCode::GATEWAY_TIMEOUT, error.to_string()).into_response()
        }
        Err(error) => unavailable(error),
    }
}

/// Waits for changes. The caller asks again with the number of the last one.
async fn changes(State(app): State<App>, Path(after): Path<u64>) -> Response {
    let found = app.reader.wait_for(move |shards, _| shards.changes_after(after));
    let changes = timeout(PATIENCE, found).await.unwrap_or(Ok(Vec::new()));
    changes.map(Json).map_err(unavailable).into_response()
}

async fn members(State(app): State<App>) -> Response {
    app.admin.members(Duration::from_secs(1)).await.map(Json).map_err(unavailable).into_response()
}

async fn remove(State(app): State<App>, Path(name): Path<String>) -> Response {
    app.admin
        .change(Change::remove(&name), PATIENCE)
        .await
        .map(Json)
        .map_err(unavailable)
        .into_response()
}

async fn metrics(State(app): State<App>) -> impl IntoResponse {
    ([(CONTENT_TYPE, MetricsReader::CONTENT_TYPE)], app.metrics.text())
}

fn unavailable(error: impl Error) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response()
}
