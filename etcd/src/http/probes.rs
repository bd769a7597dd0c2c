//! Answers health probes: the pages `/health`, `/livez` and `/readyz`, and the service `grpc.health.v1`.

use std::time::Duration;

use hyper::Response;
use serde_json::{Map, Value, json};

use super::requests::Requests;
use super::responses::{Outgoing, Responses};
use crate::api::messages;
use crate::api::status::{NOT_FOUND, Result, Status};
use crate::front::Front;

/// The time between two checks for a client that watches the health.
const PERIOD: Duration = Duration::from_secs(1);

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;

messages! {
    HealthCheckRequest { service: String = 1, string; }
    HealthCheckResponse { status: i32 = 1, int32; }
}

/// A part of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug)]
enum Check {
    /// The process answers. It has the name of etcd's check, which reads.
    Alive,
    /// A write would be done too, as at etcd, where both take the same way.
    LinearizableRead,
    DataCorruption,
    SerializableRead,
    /// The member votes.
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::LinearizableRead => "linearizable_read",
            Check::DataCorruption => "data_corruption",
            Check::Alive | Check::SerializableRead => "serializable_read",
            Check::NonLearner => "non_learner",
        }
    }

    async fn failure(self, front: &Front) -> Option<&'static str> {
        match self {
            Check::Alive => None,
            Check::LinearizableRead => front.health(false, false).await,
            Check::DataCorruption => {
                front.health(true, false).await.filter(|reason| *reason == "ALARM CORRUPT")
            }
            Check::SerializableRead => front.health(true, false).await,
            Check::NonLearner => (!front.votes()).then_some("MEMBER IS A LEARNER"),
        }
    }
}

/// The checks of `/readyz`. At a member that has never had a quorum, the first fails at once, and the second after
/// seconds. The third would wait as long, and then pass.
const READY: [Check; 4] =
    [Check::LinearizableRead, Check::SerializableRead, Check::DataCorruption, Check::NonLearner];

/// Returns the checks of a path, or `None` if it is no probe.
fn checks_of(path: &str, is_excluded: impl Fn(&Check) -> bool) -> Option<Vec<Check>> {
    match path {
        "/livez" | "/livez/serializable_read" => Some(vec![Check::Alive]),
        "/readyz" => Some(READY.into_iter().filter(|check| !is_excluded(check)).collect()),
        _ => {
            let name = path.strip_prefix("/readyz/")?;
            Some(vec![READY.into_iter().find(|check| check.name() == name)?])
        }
    }
}

/// Answers a probe over HTTP. Returns `None` for any other path.
pub(super) async fn page(front: &Front, path: &str, query: &str) -> Option<Response<Outgoing>> {
    let has = |wanted: &str| query.split('&').any(|pair| pair == wanted);
    if path == "/health" {
        let reason = front.health(has("serializable=true"), !has("exclude=NOSPACE")).await;
        let metrics = &front.metrics;
        let probes =
            if reason.is_none() { &metrics.healthy_probes } else { &metrics.failed_probes };
        probes.add(1);
        return Some(respond(reason, None));
    }
    let checks = checks_of(path, |check| has(&format!("exclude={}", check.name())))?;
    let mut results = Map::new();
    let mut reason = None;
    for check in checks {
        reason = check.failure(front).await;
        results.insert(check.name().to_owned(), reason.unwrap_or("ok").into());
        if reason.is_some() {
            break;
        }
    }
    let is_verbose = query.split('&').any(|pair| pair.split('=').next() == Some("verbose"));
    Some(respond(reason, is_verbose.then_some(results)))
}

fn respond(reason: Option<&str>, checks: Option<Map<String, Value>>) -> Response<Outgoing> {
    let mut body = json!({"health": reason.is_none().to_string(), "reason": reason.unwrap_or("")});
    if let Some(checks) = checks {
        body["checks"] = checks.into();
    }
    Outgoing::json(if reason.is_none() { 200 } else { 503 }, &body)
}

/// Returns the status for gRPC. As at etcd, only the server as a whole has one. It needs no quorum: a probe that
/// restarted members for the lack of one would prolong the outage.
async fn status(front: &Front, request: &HealthCheckRequest) -> i32 {
    if !request.service.is_empty() {
        SERVICE_UNKNOWN
    } else if front.health(true, false).await.is_some() {
        NOT_SERVING
    } else {
        SERVING
    }
}

pub(super) async fn check(
    front: &Front,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse> {
    match status(front, &request).await {
        SERVICE_UNKNOWN => Err(Status::new(NOT_FOUND, "unknown service")),
        status => Ok(HealthCheckResponse { status }),
    }
}

/// Sends the status, and then each change of it.
pub(super) async fn watch(
    front: &Front,
    requests: &mut Requests,
    out: &mut Responses,
) -> Result<()> {
    let request = requests.only().await?;
    let follow = async {
        let mut sent = None;
        loop {
            let status = status(front, &request).await;
            if sent != Some(status) {
                sent = Some(status);
                out.send(HealthCheckResponse { status }).await?;
            }
            tokio::time::sleep(PERIOD).await;
        }
    };
    requests.during(follow).await
}
