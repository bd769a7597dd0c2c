//! What is served at one URL.

use std::sync::Arc;

use hyper::http::request::Parts;
use hyper::http::uri::Authority;

use crate::api::*;
use crate::tls::Acceptor;

pub struct Port {
    pub tls: Option<Arc<Acceptor>>,
    pub serves_grpc: bool,
    pub serves_http: bool,
    /// Whether HTTP has the calls in JSON, beside the pages.
    pub serves_json: bool,
    /// If there are any, a request of HTTP without TLS must name one of these hosts.
    pub hosts: Vec<String>,
}

impl Port {
    /// Returns a port that refuses nothing by itself.
    pub fn new(tls: Option<Arc<Acceptor>>) -> Self {
        Port { tls, serves_grpc: true, serves_http: true, serves_json: true, hosts: Vec::new() }
    }

    pub(super) fn check(&self, head: &Parts, is_grpc: bool) -> Result<()> {
        let refuse = |code, why| Err(Status::new(code, format_args!("synod-etcd: {why}")));
        if head.headers.contains_key("origin") {
            // Any page in a browser on this machine could otherwise write to a store on loopback.
            refuse(DENIED, "requests from web pages are refused")
        } else if is_grpc && !self.serves_grpc {
            refuse(UNIMPLEMENTED, "this address has no gRPC: call one of --listen-client-urls")
        } else if is_grpc {
            Ok(())
        } else if !self.serves_http {
            refuse(NOT_FOUND, "this address has only gRPC: call one of --listen-client-http-urls")
        } else if !self.serves_json && head.uri.path().starts_with("/v3") {
            refuse(NOT_FOUND, "--enable-grpc-gateway has switched JSON off")
        } else if self.tls.is_none() && !self.allows_host(head) {
            refuse(DENIED, "the host of this request is not in --host-whitelist")
        } else {
            Ok(())
        }
    }

    fn allows_host(&self, head: &Parts) -> bool {
        if self.hosts.is_empty() || self.hosts.iter().any(|host| host == "*") {
            return true;
        }
        let of_header = || Authority::try_from(head.headers.get("host")?.as_bytes()).ok();
        let authority = head.uri.authority().cloned().or_else(of_header);
        authority.is_some_and(|it| {
            self.hosts.iter().any(|host| host == it.host().trim_matches(['[', ']']))
        })
    }
}
