//! Finds the call that a request's path names, and runs it.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, Request, Response};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::requests::{RequestBody, Requests};
use super::responses::{Outgoing, Responses};
use super::{Connection, Server, probes, timeout};
use crate::api::framing::{Decoder, Format};
use crate::api::*;
use crate::front::{Front, MAX_RENEWALS, Observer, WatchStream, deadline};

/// As at etcd, a message may exceed `--max-request-bytes` by this much before it is refused unread.
const GRPC_OVERHEAD: usize = 512 << 10;

/// Defines [`Route`] and [`ROUTES`]. A call is written as `Name [as "name in gRPC"] ["path in JSON"]...,`.
macro_rules! routes {
    ($($service:literal { $($call:ident $(as $name:literal)? $($path:literal)*,)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        enum Route { $($($call,)*)* }

        /// Each call with its path in gRPC, and with those in JSON.
        const ROUTES: &[(Route, &str, &[&str])] = &[$($((
            Route::$call,
            [$(concat!("/", $service, "/", $name),)? concat!("/", $service, "/", stringify!($call))][0],
            &[$($path),*],
        ),)*)*];
    };
}

routes! {
    "etcdserverpb.KV" {
        Put "kv/put", Range "kv/range", Txn "kv/txn", DeleteRange "kv/deleterange", Compact "kv/compaction", RangeStream,
    }
    "etcdserverpb.Watch" { Watch "watch", }
    "etcdserverpb.Lease" {
        LeaseGrant "lease/grant", LeaseRevoke "lease/revoke" "kv/lease/revoke", LeaseKeepAlive "lease/keepalive",
        LeaseTimeToLive "lease/timetolive" "kv/lease/timetolive", LeaseLeases "lease/leases" "kv/lease/leases",
    }
    "etcdserverpb.Cluster" { MemberList "cluster/member/list", }
    "etcdserverpb.Maintenance" {
        Status "maintenance/status", Alarm "maintenance/alarm", Defragment "maintenance/defragment", Hash "maintenance/hash",
        HashKV "maintenance/hashkv", MoveLeader "maintenance/transfer-leadership",
    }
    "v3lockpb.Lock" { Lock "lock/lock", Unlock "lock/unlock", }
    "v3electionpb.Election" {
        Campaign "election/campaign", Proclaim "election/proclaim", Leader "election/leader", Observe "election/observe",
        Resign "election/resign",
    }
    "grpc.health.v1.Health" { Check, WatchHealth as "Watch", }
}

impl Route {
    fn find(path: &str, is_grpc: bool) -> Result<Route> {
        let json_path = path.strip_prefix("/v3/").or(path.strip_prefix("/v3beta/")).unwrap_or("");
        for (route, grpc_path, json_paths) in ROUTES {
            let is_match =
                if is_grpc { *grpc_path == path } else { json_paths.contains(&json_path) };
            if is_match {
                return Ok(*route);
            }
        }
        Err(unknown_call(path, is_grpc))
    }

    /// Returns true for the calls of etcd that send responses for as long as the client stays.
    fn is_stream(self) -> bool {
        matches!(self, Route::Watch | Route::LeaseKeepAlive | Route::Observe)
    }

    /// Returns true if the call may wait for any length of time.
    fn may_last(self) -> bool {
        self.is_stream() || matches!(self, Route::Lock | Route::Campaign | Route::WatchHealth)
    }
}

/// Returns the error for a path that is not served. If it is a call of etcd, the error says what to use instead.
fn unknown_call(path: &str, is_grpc: bool) -> Status {
    let path = path.to_ascii_lowercase();
    if path.contains("/authenticate") {
        // At exactly this error, etcd's clients go on without their password.
        return Status::new(PRECONDITION, "etcdserver: authentication is not enabled");
    }
    let advice = if path.contains("auth") {
        "there are no users and roles: require certificates with --trusted-ca-file"
    } else if path.contains("member") {
        "change the members with `synod-etcd member`"
    } else if path.contains("snapshot") {
        "save a backup with `synod-etcd snapshot save`"
    } else if is_grpc || path.contains("downgrade") {
        "there is no such call"
    } else {
        return Status::new(NOT_FOUND, "Not Found");
    };
    Status::new(UNIMPLEMENTED, format_args!("synod-etcd: {advice}"))
}

/// What the head of a request asks for.
struct Call {
    route: Route,
    timeout: Option<Duration>,
    /// True if the client wants an error in place of waiting while the member has no quorum.
    needs_leader: bool,
}

/// Answers one HTTP request. It returns with the head of the response, and the call goes on while the body is sent.
///
/// The client's timeout counts from `arrived_at`. Under overload, thousands of tasks may have run since.
pub async fn answer(
    server: Arc<Server>,
    request: Request<RequestBody>,
    arrived_at: Instant,
    connection: Arc<Connection>,
) -> Response<Outgoing> {
    let (head, body) = request.into_parts();
    let header = |name| head.headers.get(name).map_or(&[][..], |value| value.as_bytes());
    let front = Arc::clone(&server.front);
    let is_grpc = header("content-type").starts_with(b"application/grpc");
    let route = Route::find(head.uri.path(), is_grpc);
    let format = match route {
        _ if is_grpc => Format::Grpc,
        Ok(route) if route.is_stream() => Format::JsonStream,
        _ => Format::Json,
    };
    if head.headers.contains_key("origin") {
        // Any page in a browser on this machine could otherwise write to a store on loopback.
        let why = Status::new(DENIED, "synod-etcd: requests from web pages are refused");
        return Outgoing::error(format, &why);
    }
    if head.method != Method::POST {
        return page(&front, head.uri.path(), head.uri.query().unwrap_or("")).await;
    }
    let route = match route {
        Ok(route) => route,
        Err(why) => return Outgoing::error(format, &why),
    };
    let timeout = match timeout::parse(header("grpc-timeout"), format) {
        Ok(timeout) => timeout.map(|timeout| timeout.saturating_sub(arrived_at.elapsed())),
        Err(why) => return Outgoing::error(format, &why),
    };
    // A transaction may turn out to be a read, and the other writes are small.
    let ticket = match (route == Route::Put).then(|| front.expect_write(timeout)).transpose() {
        Ok(ticket) => ticket,
        Err(why) => {
            *connection.refused_at() = Some(Instant::now());
            return Outgoing::error(format, &why);
        }
    };
    let Some(permit) = server.admit(&connection, route.may_last()) else {
        return Outgoing::error(format, &TOO_MANY_REQUESTS);
    };
    let needs_leader =
        header("hasleader") == b"true" || header("grpc-metadata-hasleader") == b"true";
    // Thousands of calls may wait, and their headers are not needed any more.
    drop(head);
    let call = Call { route, timeout, needs_leader };
    let decoder = Decoder::new(format, front.limits.max_request_bytes as usize + GRPC_OVERHEAD);
    let requests = Requests::new(body, decoder, Arc::clone(&server.request_memory), ticket);
    let recipient = Arc::clone(&connection.recipient);
    let run = |responses| supervise(server, call, requests, responses);
    Outgoing::start(format, &front, recipient, permit, run).await
}

/// Runs a call, and ends it early at its deadline, at a stop, or at the loss of the quorum.
async fn supervise(
    server: Arc<Server>,
    call: Call,
    requests: Requests,
    responses: Responses,
) -> Result<()> {
    let Call { route, timeout, needs_leader } = call;
    require(!route.may_last() || !*server.is_stopping.borrow(), STOPPED)?;
    let mut has_quorum = server.front.has_quorum.subscribe();
    require(!needs_leader || *has_quorum.borrow(), NO_LEADER)?;
    // Clients take "no leader" to mean that a write has had no effect, so it must not end a write that is under way.
    let ends_without_quorum = needs_leader && route.is_stream();
    // A `Lock` or `Campaign` must finish its writes even without its client, so that it can withdraw them.
    let write_timeout = if route.may_last() { None } else { timeout };
    let call = serve(&server.front, route, requests, responses);
    tokio::select! {
        _ = has_quorum.wait_for(|has_quorum| !has_quorum), if ends_without_quorum => Err(NO_LEADER),
        () = server.stopping(), if route.may_last() => Err(STOPPED),
        () = sleep(timeout.unwrap_or_default()), if timeout.is_some() => Err(DEADLINE_EXCEEDED),
        ended = deadline::with_timeout(write_timeout, call) => ended,
    }
}

/// Answers a request that is no POST.
async fn page(front: &Front, path: &str, query: &str) -> Response<Outgoing> {
    if path == "/version" {
        let version = front.limits.advertise_version;
        let cluster = version.of_cluster().to_string();
        Outgoing::json(200, &json!({"etcdserver": version.to_string(), "etcdcluster": cluster}))
    } else if let Some(health) = probes::page(front, path, query).await {
        health
    } else if Route::find(path, false).is_ok() {
        Outgoing::error(Format::Json, &Status::new(UNIMPLEMENTED, "Method Not Allowed"))
    } else {
        Outgoing::error(Format::Json, &Status::new(NOT_FOUND, "Not Found"))
    }
}

async fn serve(
    front: &Arc<Front>,
    route: Route,
    mut requests: Requests,
    mut out: Responses,
) -> Result<()> {
    // Runs a call with one request and one response. Each future is boxed, or each call would take the memory of the
    // largest.
    macro_rules! unary {
        ($request:pat => $call:expr) => {
            Box::pin(async {
                let $request = requests.only().await?;
                // Pinned here, or the future of `during` would have room for it twice.
                let work = pin!(async {
                    let response = $call.await?;
                    out.send(response).await
                });
                requests.during(work).await
            })
            .await
        };
    }
    match route {
        Route::Put => unary!(request => front.put(request, &mut out.reservation)),
        Route::Range => unary!(request => front.range(request, &mut out.reservation)),
        Route::Txn => unary!(request => front.txn(request, &mut out.reservation)),
        Route::DeleteRange => unary!(request => front.delete_range(request, &mut out.reservation)),
        Route::Compact => unary!(request => front.compact(request)),
        Route::RangeStream => Box::pin(range_stream(front, requests, out)).await,
        Route::Watch => Box::pin(watch(front, requests, out)).await,
        Route::LeaseGrant => unary!(request => front.grant(request)),
        Route::LeaseRevoke => unary!(request => front.revoke(request)),
        Route::LeaseKeepAlive => Box::pin(keep_alive(front, requests, out)).await,
        Route::LeaseTimeToLive => {
            unary!(request => front.time_to_live(request, &mut out.reservation))
        }
        Route::LeaseLeases => unary!(Empty {} => front.leases(&mut out.reservation)),
        Route::MemberList => unary!(request => front.member_list(request)),
        Route::Status => unary!(Empty {} => front.status()),
        Route::Alarm => unary!(request => front.alarm(request)),
        Route::Defragment => unary!(Empty {} => front.defragment()),
        Route::Hash => unary!(Empty {} => front.hash()),
        Route::HashKV => unary!(request => front.hash_kv(request)),
        Route::MoveLeader => unary!(request => front.move_leader(request)),
        Route::Lock => unary!(request => front.lock(request)),
        Route::Unlock => unary!(request => front.unlock(request)),
        Route::Campaign => unary!(request => front.campaign(request)),
        Route::Proclaim => unary!(request => front.proclaim(request)),
        Route::Leader => unary!(request => front.leader(request)),
        Route::Resign => unary!(request => front.resign(request)),
        Route::Observe => Box::pin(observe(front, requests, out)).await,
        Route::Check => unary!(request => probes::check(front, request)),
        Route::WatchHealth => Box::pin(probes::watch(front, requests, out)).await,
    }
}

async fn range_stream(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    let request = requests.only().await?;
    let messages = requests.during(front.range_stream(request, &mut out.reservation)).await?;
    requests.during(out.send_all(messages)).await
}

/// Runs a watch stream. Its watchers go on after the client has sent its last request, as clients of JSON expect.
async fn watch(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    let mut stream = requests.during(WatchStream::open(front)).await?;
    let mut has_more_requests = true;
    let period = front.limits.watch_progress_notify_interval;
    let mut progress = interval_at(Instant::now() + period, period);
    progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let response = tokio::select! {
            request = requests.next(), if has_more_requests && !stream.is_in_fragments => match request? {
                Some(request) => {
                    check::watch(&request)?;
                    requests.during(stream.on_request(request)).await?
                }
                None => {
                    has_more_requests = false;
                    None
                }
            },
            () = stream.ready() => requests.during(stream.take_turn(&mut out.reservation)).await?,
            _ = progress.tick() => {
                stream.on_interval();
                None
            }
        };
        if let Some(response) = response {
            requests.during(out.send(response)).await?;
        }
    }
}

/// Runs a stream of renewals. Those that have arrived together share one command of the log.
async fn keep_alive(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    while let Some(LeaseId { id }) = requests.next().await? {
        let mut ids = vec![id];
        while ids.len() < MAX_RENEWALS {
            // Take only a request that is there already.
            let next = tokio::select! {
                biased;
                next = requests.next() => next?,
                () = ready(()) => None,
            };
            let Some(LeaseId { id }) = next else { break };
            ids.push(id);
        }
        for response in requests.during(front.renew(ids)).await? {
            requests.during(out.send(response)).await?;
        }
    }
    Ok(())
}

async fn observe(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    let CampaignRequest { name, .. } = requests.only().await?;
    let mut observer = requests.during(Observer::open(front, &name)).await?;
    loop {
        requests.during(async { out.send(observer.next().await?).await }).await?;
    }
}
