//! Counts the calls of clients and their bytes, with the names that gRPC's servers have in Go.
//!
//! Calls in JSON count too, as they do at etcd, whose gateway turns them into gRPC. The counts are those of the process,
//! which has one member.

use std::sync::{LazyLock, Mutex};

use tokio::time::Instant;

use super::page::{Histogram, Kind, Page};
use super::{Counter, lock};
use crate::api::status::{CANCELLED, INTERNAL};
use crate::http::{Route, routes_in_grpc};

pub static RECEIVED_BYTES: Counter = Counter::new();
pub static SENT_BYTES: Counter = Counter::new();

/// The names of gRPC's codes, in their order.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The buckets for the time of a call, in seconds. They are those of etcd.
const BOUNDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

struct Method {
    route: Route,
    path: &'static str,
    started: Counter,
    handled: [Counter; CODES.len()],
    seconds: Mutex<Histogram>,
}

static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    let method = |(route, path)| Method {
        route,
        path,
        started: Counter::new(),
        handled: Default::default(),
        seconds: Mutex::new(Histogram::new(BOUNDS)),
    };
    routes_in_grpc().map(method).collect()
});

impl Method {
    fn labels(&self) -> [(&'static str, &'static str); 3] {
        let (service, method) = self.path[1..].split_once('/').unwrap_or_default();
        [("grpc_method", method), ("grpc_service", service), ("grpc_type", self.route.grpc_type())]
    }
}

/// Counts a call as started, and as handled once it is dropped. A call whose client leaves ends as cancelled.
pub struct CountedCall {
    method: &'static Method,
    arrived_at: Instant,
    code: u32,
}

impl CountedCall {
    pub fn start(route: Route, arrived_at: Instant) -> Self {
        let method = METHODS.iter().find(|method| method.route == route);
        let method = method.expect("each route has a path");
        method.started.add(1);
        CountedCall { method, arrived_at, code: CANCELLED }
    }

    pub fn end(mut self, code: u32) {
        self.code = code;
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        let code = if std::thread::panicking() { INTERNAL } else { self.code };
        if let Some(handled) = self.method.handled.get(code as usize) {
            handled.add(1);
        }
        lock(&self.method.seconds).observe(self.arrived_at.elapsed().as_secs_f64());
    }
}

pub(super) fn write(page: &mut Page, is_extensive: bool) {
    let name = "etcd_network_client_grpc_received_bytes_total";
    page.counter(name, "Requests of clients", RECEIVED_BYTES.get());
    let name = "etcd_network_client_grpc_sent_bytes_total";
    page.counter(name, "Responses to clients", SENT_BYTES.get());

    let mut started =
        page.family("grpc_server_started_total", Kind::Counter, "Calls that have begun");
    for method in METHODS.iter() {
        started.sample(&method.labels(), method.started.get());
    }
    // Each code is there from the start. Prometheus would not count the failures with which a series begins.
    let mut handled =
        page.family("grpc_server_handled_total", Kind::Counter, "Calls that have ended");
    for method in METHODS.iter() {
        let [name, service, kind] = method.labels();
        for (code, count) in CODES.iter().zip(&method.handled) {
            handled.sample(&[("grpc_code", code), name, service, kind], count.get());
        }
    }
    if is_extensive {
        let help = "From the arrival of a call to its end";
        let mut seconds = page.family("grpc_server_handling_seconds", Kind::Histogram, help);
        for method in METHODS.iter() {
            seconds.histogram(&method.labels(), &lock(&method.seconds));
        }
    }
}
