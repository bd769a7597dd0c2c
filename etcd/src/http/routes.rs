//! Finds the call that a request's path names, and runs it within its limits.

use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, Request, Response};
use tokio::time::{Instant, sleep};

use super::calls::{Io, serve};
use super::requests::{RequestBody, Requests};
use super::responses::{Outgoing, Responses};
use super::{Audience, Connection, Server, pages, timeout};
use crate::api::framing::{Decoder, Format};
use crate::api::*;
use crate::front::deadline;
use crate::metrics::calls::CountedCall;
use crate::store::Caller;

/// As at etcd, a message may exceed `--max-request-bytes` by this much before it is refused unread.
const GRPC_OVERHEAD: usize = 512 << 10;
/// Defines [`Route`], [`ROUTES`] and an enum for each service. A call is written as `Name ["path in JSON"]...,`.
macro_rules! routes {
    ($($service:ident $name:literal { $($call:ident $($path:literal)*,)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Route { $($service($service),)* }

        $(
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            #[allow(clippy::enum_variant_names, reason = "they are the names in gRPC")]
            pub enum $service { $($call,)* }
        )*

        /// Each call with its path in gRPC, and with those in JSON.
        const ROUTES: &[(Route, &str, &[&str])] = &[$($((
            Route::$service($service::$call),
            concat!("/", $name, "/", stringify!($call)),
            &[$($path),*],
        ),)*)*];
    };
}

routes! {
    Kv "etcdserverpb.KV" {
        Put "kv/put", Range "kv/range", Txn "kv/txn", DeleteRange "kv/deleterange", Compact "kv/compaction", RangeStream,
    }
    Watch "etcdserverpb.Watch" { Watch "watch", }
    Lease "etcdserverpb.Lease" {
        LeaseGrant "lease/grant", LeaseRevoke "lease/revoke" "kv/lease/revoke", LeaseKeepAlive "lease/keepalive",
        LeaseTimeToLive "lease/timetolive" "kv/lease/timetolive", LeaseLeases "lease/leases" "kv/lease/leases",
    }
    Cluster "etcdserverpb.Cluster" {
        MemberList "cluster/member/list", MemberAdd "cluster/member/add", MemberRemove "cluster/member/remove",
        MemberUpdate "cluster/member/update", MemberPromote "cluster/member/promote",
    }
    Maintenance "etcdserverpb.Maintenance" {
        Status "maintenance/status", Alarm "maintenance/alarm", Defragment "maintenance/defragment", Hash "maintenance/hash",
        HashKV "maintenance/hashkv", MoveLeader "maintenance/transfer-leadership", Snapshot "maintenance/snapshot",
    }
    Auth "etcdserverpb.Auth" {
        Authenticate "auth/authenticate", AuthEnable "auth/enable", AuthDisable "auth/disable", AuthStatus "auth/status",
        UserAdd "auth/user/add", UserGet "auth/user/get", UserList "auth/user/list", UserDelete "auth/user/delete",
        UserChangePassword "auth/user/changepw", UserGrantRole "auth/user/grant", UserRevokeRole "auth/user/revoke",
        RoleAdd "auth/role/add", RoleGet "auth/role/get", RoleList "auth/role/list", RoleDelete "auth/role/delete",
        RoleGrantPermission "auth/role/grant", RoleRevokePermission "auth/role/revoke",
    }
    Lock "v3lockpb.Lock" { Lock "lock/lock", Unlock "lock/unlock", }
    Election "v3electionpb.Election" {
        Campaign "election/campaign", Proclaim "election/proclaim", Leader "election/leader", Observe "election/observe",
        Resign "election/resign",
    }
    Health "grpc.health.v1.Health" { Check, Watch, }
    Peer "synod.Peer" { Identify, Join, }
}

/// Returns each call with its path in gRPC.
pub fn routes_in_grpc() -> impl Iterator<Item = (Route, &'static str)> {
    ROUTES.iter().map(|(route, path, _)| (*route, *path))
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

    /// Returns true for the calls of etcd that may send any number of responses.
    fn is_stream(self) -> bool {
        matches!(
            self,
            Route::Watch(_)
                | Route::Lease(Lease::LeaseKeepAlive)
                | Route::Election(Election::Observe)
                | Route::Maintenance(Maintenance::Snapshot)
        )
    }

    /// Returns the kind of the call, as the metrics of gRPC name it.
    pub fn grpc_type(self) -> &'static str {
        match self {
            Route::Watch(_) | Route::Lease(Lease::LeaseKeepAlive) => "bidi_stream",
            Route::Kv(Kv::RangeStream) | Route::Health(Health::Watch) => "server_stream",
            _ if self.is_stream() => "server_stream",
            _ => "unary",
        }
    }

    /// Returns true if the call may wait for any length of time.
    pub fn may_last(self) -> bool {
        self.is_stream()
            || matches!(
                self,
                Route::Lock(Lock::Lock)
                    | Route::Election(Election::Campaign)
                    | Route::Health(Health::Watch)
            )
    }
}

/// Returns the error for a path that is not served.
fn unknown_call(path: &str, is_grpc: bool) -> Status {
    if is_grpc || path.to_ascii_lowercase().contains("downgrade") {
        Status::new(UNIMPLEMENTED, "synod-etcd: there is no such call")
    } else {
        Status::new(NOT_FOUND, "Not Found")
    }
}

/// Fails unless this audience may make the call. The calls of peers check no rights, so clients must not reach them.
fn check_audience(audience: Audience, route: Result<Route>) -> Result<Route> {
    let why = match (audience, route) {
        (Audience::Peers, Ok(route @ Route::Peer(_))) => return Ok(route),
        (Audience::Peers, _) => "this address is for peers: call one of --listen-client-urls",
        (Audience::Monitors, _) => {
            "this address has only metrics and probes: call one of --listen-client-urls"
        }
        (Audience::Clients { .. }, Ok(Route::Peer(_))) => {
            "this address is for clients, and no peer URL"
        }
        (Audience::Clients { .. }, route) => return route,
    };
    Err(Status::new(UNIMPLEMENTED, format_args!("synod-etcd: {why}")))
}

/// What the head of a request asks for.
struct Call {
    route: Route,
    caller: Caller,
    timeout: Option<Duration>,
    /// True if the client gets an error in place of waiting while the member has no quorum.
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
    let is_grpc =
        head.method == Method::POST && header("content-type").starts_with(b"application/grpc");
    let route = Route::find(head.uri.path(), is_grpc);
    let format = match route {
        _ if is_grpc => Format::Grpc,
        Ok(route) if route.is_stream() => Format::JsonStream,
        _ => Format::Json,
    };
    if let Err(why) = connection.port.check(&head, is_grpc) {
        return Outgoing::error(format, &why);
    }
    if head.method != Method::POST {
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or(""));
        let page = pages::answer(&server, &connection, path, query).await;
        return page.unwrap_or_else(|| {
            Outgoing::error(Format::Json, &unknown_page(path, server.audience))
        });
    }
    let route = match check_audience(server.audience, route) {
        Ok(route) => route,
        Err(why) => return Outgoing::error(format, &why),
    };
    let counted = CountedCall::start(route, arrived_at);
    let timeout = match timeout::parse(header("grpc-timeout"), format) {
        Ok(timeout) => timeout.map(|timeout| timeout.saturating_sub(arrived_at.elapsed())),
        Err(why) => return refuse(counted, format, &why),
    };
    // A transaction may turn out to be a read, and the other writes are small.
    let ticket =
        match (route == Route::Kv(Kv::Put)).then(|| front.expect_write(timeout)).transpose() {
            Ok(ticket) => ticket,
            Err(why) => {
                *connection.refused_at() = Some(Instant::now());
                return refuse(counted, format, &why);
            }
        };
    let Some(permit) = server.admit(&connection, route.may_last()) else {
        return refuse(counted, format, &TOO_MANY_REQUESTS);
    };
    // The holder of a lease must renew it at another member, before it ends.
    let needs_leader = route == Route::Lease(Lease::LeaseKeepAlive)
        || header("hasleader") == b"true"
        || header("grpc-metadata-hasleader") == b"true";
    let mut tokens = ["token", "grpc-metadata-token", "authorization"].into_iter().map(header);
    let token = tokens.find(|token| !token.is_empty()).unwrap_or_default();
    let caller = front.caller(token, &connection.certified_user);
    let mut decoder = Decoder::new(format, front.limits.max_request_bytes() + GRPC_OVERHEAD);
    decoder.is_gzip = header("grpc-encoding") == b"gzip";
    // Thousands of calls may wait, and their headers are not needed any more.
    drop(head);
    let call = Call { route, caller, timeout, needs_leader };
    let requests = Requests::new(body, decoder, Arc::clone(&server.request_memory), ticket);
    let recipient = Arc::clone(&connection.recipient);
    let run = |responses| supervise(server, call, counted, requests, responses);
    Outgoing::start(format, &front, recipient, permit, run).await
}

fn refuse(counted: CountedCall, format: Format, why: &Status) -> Response<Outgoing> {
    counted.end(why.code);
    Outgoing::error(format, why)
}

/// Runs a call, and ends it early at its deadline, at a stop, or at the loss of the quorum.
async fn supervise(
    server: Arc<Server>,
    call: Call,
    counted: CountedCall,
    requests: Requests,
    responses: Responses,
) -> Result<()> {
    let Call { route, caller, timeout, needs_leader } = call;
    let mut has_quorum = server.front.has_quorum.subscribe();
    let may_start = require(!route.may_last() || !*server.is_stopping.borrow(), STOPPED)
        .and(require(!needs_leader || *has_quorum.borrow(), NO_LEADER));
    if let Err(why) = may_start {
        counted.end(why.code);
        return Err(why);
    }
    // Clients take "no leader" to mean that a write has had no effect, so it must not end a write that is under way.
    let ends_without_quorum = needs_leader && route.is_stream();
    // A `Lock` or `Campaign` must finish its writes even without its client, so that it can withdraw them.
    let write_timeout = if route.may_last() { None } else { timeout };
    let call = serve(&server.front, route, caller, Io { requests, out: responses });
    let ended = tokio::select! {
        _ = has_quorum.wait_for(|has_quorum| !has_quorum), if ends_without_quorum => Err(NO_LEADER),
        () = server.stopping(), if route.may_last() => Err(STOPPED),
        () = sleep(timeout.unwrap_or_default()), if timeout.is_some() => Err(DEADLINE_EXCEEDED),
        ended = deadline::with_timeout(write_timeout, call) => ended,
    };
    counted.end(ended.as_ref().err().map_or(status::OK, |why| why.code));
    ended
}

/// Returns the error for a request that is no call and asks for no page.
fn unknown_page(path: &str, audience: Audience) -> Status {
    if audience.is_clients() && Route::find(path, false).is_ok() {
        Status::new(UNIMPLEMENTED, "Method Not Allowed")
    } else {
        Status::new(NOT_FOUND, "Not Found")
    }
}
