//! Joins each call to its function of the front: reads the requests, and sends the responses.
//!
//! A function that gets the caller checks that caller's rights. All others are guarded here.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::probes;
use super::requests::Requests;
use super::responses::Responses;
use super::routes::{Auth, Cluster, Election, Health, Kv, Lease, Lock, Maintenance, Peer, Route};
use crate::api::*;
use crate::front::{Backup, Front, MAX_RENEWALS, Observer, WatchStream};
use crate::store::{AuthChange, Caller};

/// The time that a client has for each message of a backup. Otherwise one that hangs would keep out all later backups.
const BACKUP_READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Both directions of a call.
pub struct Io {
    pub requests: Requests,
    pub out: Responses,
}

/// Runs a call with one request and one response. Each future is boxed, or each call would take the memory of the
/// largest.
macro_rules! unary {
    ($io:ident, $request:pat => $guard:expr, $call:expr) => {
        unary!($io, $request => async {
            $guard.await?;
            $call.await
        })
    };
    ($io:ident, $request:pat => $call:expr) => {
        Box::pin(async {
            let $request = $io.requests.only().await?;
            // Pinned here, or the future of `during` would have room for it twice.
            let work = pin!(async {
                let response = $call.await?;
                $io.out.send(response).await
            });
            $io.requests.during(work).await
        })
        .await
    };
}

pub async fn serve(front: &Arc<Front>, route: Route, mut caller: Caller, mut io: Io) -> Result<()> {
    if route.may_last() && route != Route::Health(Health::Watch) {
        caller = Box::pin(io.requests.during(front.for_lasting_call(caller))).await?;
    }
    let caller = &caller;
    let io = &mut io;
    match route {
        Route::Kv(call) => kv(front, call, caller, io).await,
        Route::Watch(_) => Box::pin(watch(front, caller, io)).await,
        Route::Lease(call) => lease(front, call, caller, io).await,
        Route::Cluster(call) => cluster(front, call, caller, io).await,
        Route::Peer(Peer::Identify) => unary!(io, request => front.identify(request)),
        Route::Peer(Peer::Join) => unary!(io, request => front.join(request)),
        Route::Maintenance(call) => maintenance(front, call, caller, io).await,
        Route::Auth(call) => auth(front, call, caller, io).await,
        Route::Lock(Lock::Lock) => unary!(io, request => front.lock(caller, request)),
        Route::Lock(Lock::Unlock) => unary!(io, request => front.unlock(caller, request)),
        Route::Election(call) => election(front, call, caller, io).await,
        Route::Health(Health::Check) => unary!(io, request => probes::check(front, request)),
        Route::Health(Health::Watch) => {
            Box::pin(probes::watch(front, &mut io.requests, &mut io.out)).await
        }
    }
}

async fn kv(front: &Front, call: Kv, caller: &Caller, io: &mut Io) -> Result<()> {
    match call {
        Kv::Put => unary!(io, request => front.put(caller, request, &mut io.out.reservation)),
        Kv::Range => unary!(io, request => front.range(caller, request, &mut io.out.reservation)),
        Kv::Txn => unary!(io, request => front.txn(caller, request, &mut io.out.reservation)),
        Kv::DeleteRange => {
            unary!(io, request => front.delete_range(caller, request, &mut io.out.reservation))
        }
        Kv::Compact => unary!(io, request => front.compact(caller, request)),
        Kv::RangeStream => Box::pin(range_stream(front, caller, io)).await,
    }
}

async fn lease(front: &Front, call: Lease, caller: &Caller, io: &mut Io) -> Result<()> {
    match call {
        Lease::LeaseGrant => unary!(io, request => front.grant(caller, request)),
        Lease::LeaseRevoke => unary!(io, request => front.revoke(caller, request)),
        Lease::LeaseKeepAlive => Box::pin(keep_alive(front, caller, io)).await,
        Lease::LeaseTimeToLive => {
            unary!(io, request => front.time_to_live(caller, request, &mut io.out.reservation))
        }
        Lease::LeaseLeases => unary!(io, Empty {} => front.leases(caller, &mut io.out.reservation)),
    }
}

async fn cluster(front: &Front, call: Cluster, caller: &Caller, io: &mut Io) -> Result<()> {
    match call {
        Cluster::MemberList => {
            unary!(io, request => front.check_login(caller), front.member_list(request))
        }
        Cluster::MemberAdd => unary!(io, request => front.member_add(caller, request)),
        Cluster::MemberRemove => unary!(io, request => front.member_remove(caller, request)),
        Cluster::MemberUpdate => unary!(io, request => front.member_update(caller, request)),
        Cluster::MemberPromote => unary!(io, request => front.member_promote(caller, request)),
    }
}

async fn maintenance(front: &Front, call: Maintenance, caller: &Caller, io: &mut Io) -> Result<()> {
    let login = || front.check_login(caller);
    let root = || front.check_root(caller);
    match call {
        Maintenance::Status => unary!(io, Empty {} => login(), front.status()),
        Maintenance::Alarm => unary!(io, request => login(), front.alarm(caller, request)),
        Maintenance::Defragment => unary!(io, Empty {} => root(), front.defragment()),
        Maintenance::Hash => unary!(io, Empty {} => root(), front.hash()),
        Maintenance::HashKV => unary!(io, request => root(), front.hash_kv(request)),
        Maintenance::MoveLeader => unary!(io, request => root(), front.move_leader(request)),
        Maintenance::Snapshot => Box::pin(snapshot(front, caller, io)).await,
    }
}

async fn auth(front: &Front, call: Auth, caller: &Caller, io: &mut Io) -> Result<()> {
    macro_rules! change {
        ($request:pat => $field:ident: $value:expr) => {
            unary!(io, $request => front.change_auth(caller, AuthChange { $field: $value, ..default() }))
        };
    }
    match call {
        Auth::Authenticate => unary!(io, request => front.authenticate(request)),
        Auth::AuthEnable => change!(Empty {} => enable: true),
        Auth::AuthDisable => change!(Empty {} => disable: true),
        Auth::AuthStatus => unary!(io, Empty {} => front.auth_status(caller)),
        Auth::UserAdd => unary!(io, request => front.add_user(caller, request)),
        Auth::UserGet => unary!(io, request => front.user(caller, request)),
        Auth::UserList => unary!(io, Empty {} => front.users(caller)),
        Auth::UserDelete => change!(request => delete_user: Some(request)),
        Auth::UserChangePassword => unary!(io, request => front.change_password(caller, request)),
        Auth::UserGrantRole => change!(request => grant_role: Some(request)),
        Auth::UserRevokeRole => change!(request => revoke_role: Some(request)),
        Auth::RoleAdd => change!(request => add_role: Some(request)),
        Auth::RoleGet => unary!(io, request => front.role(caller, request)),
        Auth::RoleList => unary!(io, Empty {} => front.roles(caller)),
        Auth::RoleDelete => change!(request => delete_role: Some(request)),
        Auth::RoleGrantPermission => change!(request => grant_permission: Some(request)),
        Auth::RoleRevokePermission => change!(request => revoke_permission: Some(request)),
    }
}

async fn election(front: &Arc<Front>, call: Election, caller: &Caller, io: &mut Io) -> Result<()> {
    match call {
        Election::Campaign => unary!(io, request => front.campaign(caller, request)),
        Election::Proclaim => unary!(io, request => front.proclaim(caller, request)),
        Election::Leader => unary!(io, request => front.leader(caller, request)),
        Election::Resign => unary!(io, request => front.resign(caller, request)),
        Election::Observe => Box::pin(observe(front, caller, io)).await,
    }
}

async fn range_stream(front: &Front, caller: &Caller, Io { requests, out }: &mut Io) -> Result<()> {
    let request = requests.only().await?;
    let messages =
        requests.during(front.range_stream(caller, request, &mut out.reservation)).await?;
    requests.during(out.send_all(messages)).await
}

async fn snapshot(front: &Front, caller: &Caller, Io { requests, out }: &mut Io) -> Result<()> {
    let Empty {} = requests.only().await?;
    let send = async {
        let mut backup = Backup::open(front, caller).await?;
        while let Some(message) = backup.next().await? {
            let sent = tokio::time::timeout(BACKUP_READ_TIMEOUT, out.send(message)).await;
            sent.map_err(|_| BACKUP_NOT_READ)??;
        }
        Ok(())
    };
    requests.during(send).await
}

/// Runs a watch stream. Its watchers go on after the client has sent its last request, as clients of JSON expect.
async fn watch(front: &Front, caller: &Caller, Io { requests, out }: &mut Io) -> Result<()> {
    let mut stream = requests.during(WatchStream::open(front, caller)).await?;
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
async fn keep_alive(front: &Front, caller: &Caller, Io { requests, out }: &mut Io) -> Result<()> {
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
        requests.during(renew(front, caller, ids, out)).await?;
    }
    Ok(())
}

/// Renews these leases, and sends their responses. A lease that is denied does not keep the others from their renewal.
async fn renew(front: &Front, caller: &Caller, ids: Vec<i64>, out: &mut Responses) -> Result<()> {
    let (responses, ended) = match front.renew(caller, ids.clone()).await {
        Err(why) if why == PERMISSION_DENIED && ids.len() > 1 => {
            let mut responses = Vec::new();
            for id in ids {
                responses.extend(front.renew(caller, vec![id]).await.unwrap_or_default());
            }
            (responses, Err(why))
        }
        other => (other?, Ok(())),
    };
    for response in responses {
        out.send(response).await?;
    }
    ended
}

async fn observe(front: &Front, caller: &Caller, Io { requests, out }: &mut Io) -> Result<()> {
    let CampaignRequest { name, .. } = requests.only().await?;
    let mut observer = requests.during(Observer::open(front, caller, &name)).await?;
    loop {
        requests.during(async { out.send(observer.next().await?).await }).await?;
    }
}
