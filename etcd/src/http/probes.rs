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

/// The checks of `/readyz`. etcd 3.6 also has `non_learner` among them, but a learner of synod-etcd serves all calls.
const READY: [&str; 3] = ["data_corruption", "serializable_read", "linearizable_read"];
const LIVE: [&str; 1] = ["serializable_read"];

/// Answers a probe over HTTP. Returns `None` for any other path.
pub(super) async fn page(front: &Front, path: &str, query: &str) -> Option<Response<Outgoing>> {
    let has = |wanted: &str| query.split('&').any(|pair| pair == wanted);
    if path == "/health" {
        let reason = front.health(has("serializable=true"), !has("exclude=NOSPACE")).await;
        let metrics = &front.metrics;
        let probes =
            if reason.is_none() { &metrics.healthy_probes } else { &metrics.failed_probes };
        probes.add(1);
        return Some(in_json(reason));
    }
    let (probe, part) = path.strip_prefix('/')?.split_once('/').unzip();
    let probe = probe.unwrap_or(&path[1..]);
    let mut checks = match probe {
        "readyz" if part == Some("non_learner") => vec!["non_learner"],
        "readyz" => READY.to_vec(),
        "livez" => LIVE.to_vec(),
        _ => return None,
    };
    match part {
        Some(part) => checks = vec![*checks.iter().find(|check| **check == part)?],
        None => checks.retain(|check| !has(&format!("exclude={check}"))),
    }
    let is_verbose = query.split('&').any(|pair| pair.split('=').next() == Some("verbose"));
    let needs = |check| probe == "readyz" && checks.contains(&check);
    let current = if needs("linearizable_read") { front.health(false, false).await } else { None };
    if current.is_some() && !is_verbose {
        // The other checks would wait for seconds at a member that has never had a quorum.
        return Some(in_json(current));
    }
    let needs_stale = needs("data_corruption") || needs("serializable_read");
    let stale = if needs_stale { front.health(true, false).await } else { None };
    let failure = |check| match check {
        "data_corruption" => stale.filter(|reason| *reason == "ALARM CORRUPT"),
        "linearizable_read" => current,
        "non_learner" => front.is_learner().then_some("MEMBER IS A LEARNER"),
        _ => stale,
    };
    let results: Vec<_> = checks.iter().map(|check| (*check, failure(check))).collect();
    if is_verbose {
        Some(in_lines(&results))
    } else {
        Some(in_json(results.iter().find_map(|(_, failure)| *failure)))
    }
}

fn in_json(reason: Option<&str>) -> Response<Outgoing> {
    let health = json!({"health": reason.is_none().to_string(), "reason": reason.unwrap_or("")});
    Outgoing::json(if reason.is_none() { 200 } else { 503 }, &health)
}

/// Returns the result of each check, in etcd's form.
fn in_lines(results: &[(&str, Option<&str>)]) -> Response<Outgoing> {
    let mut text = String::new();
    for (check, failure) in results {
        match failure {
            None => text.push_str(&format!("[+]{check} ok\n")),
            Some(reason) => text.push_str(&format!("[-]{check} failed: {reason}\n")),
        }
    }
    let has_passed = results.iter().all(|(_, failure)| failure.is_none());
    if has_passed {
        text.push_str("ok\n");
    }
    Outgoing::text(if has_passed { 200 } else { 503 }, "text/plain; charset=utf-8", text.into())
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
