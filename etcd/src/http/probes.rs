//! Answers health probes: the pages `/health`, `/livez` and `/readyz`, and the service `grpc.health.v1`.

use std::time::Duration;

use hyper::Response;
use serde_json::json;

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

/// Answers a probe over HTTP. Returns `None` for any other path.
pub(super) async fn page(front: &Front, path: &str, query: &str) -> Option<Response<Outgoing>> {
    let has = |wanted| query.split('&').any(|pair| pair == wanted);
    let reason = match path {
        "/health" => front.health(has("serializable=true"), !has("exclude=NOSPACE")).await,
        "/readyz" => front.health(has("exclude=linearizable_read"), false).await,
        "/readyz/linearizable_read" => front.health(false, false).await,
        "/readyz/serializable_read" => front.health(true, false).await,
        "/readyz/data_corruption" => {
            front.health(true, false).await.filter(|reason| *reason == "ALARM CORRUPT")
        }
        "/livez" | "/livez/serializable_read" => None,
        _ => return None,
    };
    let health = json!({"health": reason.is_none().to_string(), "reason": reason.unwrap_or("")});
    Some(Outgoing::json(if reason.is_none() { 200 } else { 503 }, &health))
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
