//! Which path is which call.

use std::future::ready;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::requests::Requests;
use super::responses::{Outgoing, Responses};
use super::{Connection, Server, probes, timeout};
use crate::api::framing::{Decoder, Format};
use crate::api::*;
use crate::front::{Front, MAX_RENEWALS, Observer, WatchStream};

/// A call is `Name [as "name in gRPC"] ["path in JSON"]...,`.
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

fn route(path: &str, is_grpc: bool) -> Result<Route> {
    let short = ["/v3/", "/v3beta/"].iter().find_map(|it| path.strip_prefix(it)).unwrap_or("");
    let found = ROUTES
        .iter()
        .find(|(_, grpc, json)| if is_grpc { *grpc == path } else { json.contains(&short) });
    found.map(|it| it.0).ok_or_else(|| {
        let has = |word| path.to_ascii_lowercase().contains(word);
        let instead = match () {
            // At this error, etcd's clients go on without their password.
            () if has("/authenticate") => {
                return Status::new(PRECONDITION, "etcdserver: authentication is not enabled");
            }
            () if has("auth") => {
                "there are no users and roles: require certificates with --trusted-ca-file"
            }
            () if has("member") => "change the members with `synod-etcd member`",
            () if has("snapshot") => "save a backup with `synod-etcd snapshot save`",
            () if is_grpc || has("downgrade") => "there is no such call",
            () => return Status::new(NOT_FOUND, "Not Found"),
        };
        Status::new(UNIMPLEMENTED, format_args!("synod-etcd: {instead}"))
    })
}

pub async fn answer(
    server: Arc<Server>,
    request: Request<Incoming>,
    connection: Arc<Connection>,
) -> Response<Outgoing> {
    let (head, body) = request.into_parts();
    let header = |name| head.headers.get(name).map_or(&[][..], |it| it.as_bytes());
    let (is_grpc, front) =
        (header("content-type").starts_with(b"application/grpc"), Arc::clone(&server.front));
    let route = route(head.uri.path(), is_grpc);
    let is_stream = matches!(route, Ok(Route::Watch | Route::LeaseKeepAlive | Route::Observe));
    let format = if is_grpc {
        Format::Grpc
    } else if is_stream {
        Format::JsonStream
    } else {
        Format::Json
    };
    if head.headers.contains_key("origin") {
        // Any page in a browser on this machine could otherwise write to a store on loopback.
        return Outgoing::error(
            format,
            &Status::new(DENIED, "synod-etcd: requests from web pages are refused"),
        );
    } else if head.method != Method::POST {
        return page(&front, head.uri.path(), head.uri.query().unwrap_or("")).await;
    }
    let (route, timeout) = match (route, timeout::parse(header("grpc-timeout"), format)) {
        (Ok(route), Ok(timeout)) => (route, timeout),
        (Err(why), _) | (_, Err(why)) => return Outgoing::error(format, &why),
    };
    let may_last = is_stream || matches!(route, Route::Lock | Route::Campaign | Route::WatchHealth);
    let Some(place) = server.place(&connection, may_last) else {
        return Outgoing::error(format, &TOO_MANY_REQUESTS);
    };
    let needs_leader =
        [header("hasleader"), header("grpc-metadata-hasleader")].contains(&&b"true"[..]);
    let decoder = Decoder::new(format, front.limits.max_request_bytes as usize + (512 << 10));
    let requests = Requests::new(body, decoder, Arc::clone(&server.input));
    let shared_front = Arc::clone(&front);
    let run = |responses| async move {
        require(!may_last || !*server.is_stopping.borrow(), STOPPED)?;
        let mut has_quorum = front.has_quorum.subscribe();
        require(!needs_leader || *has_quorum.borrow(), NO_LEADER)?;
        // A write that is under way gets its own answer, for this error would say that it has had no effect.
        tokio::select! {
            _ = has_quorum.wait_for(|it| !it), if needs_leader && is_stream => Err(NO_LEADER),
            () = server.stopping(), if may_last => Err(STOPPED),
            () = sleep(timeout.unwrap_or_default()), if timeout.is_some() => Err(DEADLINE_EXCEEDED),
            ended = serve(&front, route, requests, responses) => ended,
        }
    };
    Outgoing::of(format, &shared_front, Arc::clone(&connection.recipient), place, run).await
}

async fn page(front: &Front, path: &str, query: &str) -> Response<Outgoing> {
    if path == "/version" {
        let version = front.limits.advertise_version;
        let cluster = version.of_cluster().to_string();
        Outgoing::json(200, &json!({"etcdserver": version.to_string(), "etcdcluster": cluster}))
    } else if let Some(health) = probes::page(front, path, query).await {
        health
    } else if route(path, false).is_ok() {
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
    // Each is boxed, or each call would take the memory of the largest.
    macro_rules! unary {
        ($request:pat => $call:expr) => {
            Box::pin(async {
                let $request = requests.only().await?;
                requests
                    .during(async {
                        let response = $call.await?;
                        out.send(response).await
                    })
                    .await
            })
            .await
        };
    }
    match route {
        Route::Put => unary!(it => front.put(it, &mut out.reservation)),
        Route::Range => unary!(it => front.range(it, &mut out.reservation)),
        Route::Txn => unary!(it => front.txn(it, &mut out.reservation)),
        Route::DeleteRange => unary!(it => front.delete_range(it, &mut out.reservation)),
        Route::Compact => unary!(it => front.compact(it)),
        Route::RangeStream => Box::pin(range_stream(front, requests, out)).await,
        Route::Watch => Box::pin(watch(front, requests, out)).await,
        Route::LeaseGrant => unary!(it => front.grant(it)),
        Route::LeaseRevoke => unary!(it => front.revoke(it)),
        Route::LeaseKeepAlive => Box::pin(keep_alive(front, requests, out)).await,
        Route::LeaseTimeToLive => unary!(it => front.time_to_live(it, &mut out.reservation)),
        Route::LeaseLeases => unary!(Empty {} => front.leases(&mut out.reservation)),
        Route::MemberList => unary!(it => front.member_list(it)),
        Route::Status => unary!(Empty {} => front.status()),
        Route::Alarm => unary!(it => front.alarm(it)),
        Route::Defragment => unary!(Empty {} => front.defragment()),
        Route::Hash => unary!(Empty {} => front.hash()),
        Route::HashKV => unary!(it => front.hash_kv(it)),
        Route::MoveLeader => unary!(it => front.move_leader(it)),
        Route::Lock => unary!(it => front.lock(it)),
        Route::Unlock => unary!(it => front.unlock(it)),
        Route::Campaign => unary!(it => front.campaign(it)),
        Route::Proclaim => unary!(it => front.proclaim(it)),
        Route::Leader => unary!(it => front.leader(it)),
        Route::Resign => unary!(it => front.resign(it)),
        Route::Observe => Box::pin(observe(front, requests, out)).await,
        Route::Check => unary!(it => probes::check(front, it)),
        Route::WatchHealth => Box::pin(probes::watch(front, requests, out)).await,
    }
}

async fn range_stream(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    let request = requests.only().await?;
    let messages = requests.during(front.range_stream(request, &mut out.reservation)).await?;
    requests.during(out.send_all(messages)).await
}

/// Watchers go on after the client has sent its last request.
async fn watch(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    let (mut stream, mut is_open) = (requests.during(WatchStream::open(front)).await?, true);
    let period = front.limits.watch_progress_notify_interval;
    let mut progress = interval_at(Instant::now() + period, period);
    progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let response = tokio::select! {
            request = requests.next(), if is_open && !stream.is_in_fragments => match request? {
                Some(request) => {
                    check::watch(&request)?;
                    requests.during(stream.on_request(request)).await?
                }
                None => {
                    is_open = false;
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

/// The renewals that have arrived together share a command.
async fn keep_alive(front: &Front, mut requests: Requests, mut out: Responses) -> Result<()> {
    while let Some(LeaseId { id }) = requests.next().await? {
        let mut ids = vec![id];
        while ids.len() < MAX_RENEWALS {
            let next = tokio::select! { biased; next = requests.next() => next?, none = ready(None) => none };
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
