//! Keeps foreign web pages away from ours.
//!
//! Each page in a browser can send requests to a server on loopback. The browser then names the page in `Origin`. A
//! page can also let its own domain resolve to 127.0.0.1 (DNS rebinding), and then only `Host` gives it away.

use std::net::{IpAddr, SocketAddr};

use super::http::{Request, Response};

/// The names under which a server shows its page.
#[derive(Debug)]
pub struct Hosts {
    /// The names that the user has given, in lower case.
    allowed: Vec<String>,
    /// A server that is open to the network cannot know its names, unless it is told.
    takes_any: bool,
}

/// Reads the value of the option `--allow-host`.
pub fn host_name(text: &str) -> Result<String, &'static str> {
    let is_name =
        text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
    if text.is_empty() || !is_name {
        return Err("it must be a name without a scheme or a port, such as n1.example.org");
    }
    Ok(name_in(text))
}

/// Takes the port, the brackets of IPv6 and a final dot from the value of `Host`.
fn name_in(host: &str) -> String {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.unwrap_or_default().trim_end_matches('.').to_ascii_lowercase()
}

fn refuse(why: String) -> Response {
    Response::text("403 Forbidden", why)
}

impl Hosts {
    /// `allowed` are results of [`host_name`].
    pub fn new(listens_at: SocketAddr, allowed: &[String]) -> Self {
        let is_on_loopback = listens_at.ip().to_canonical().is_loopback();
        Hosts { allowed: allowed.to_vec(), takes_any: allowed.is_empty() && !is_on_loopback }
    }

    /// Refuses a request that may come from a foreign page.
    pub fn check(&self, request: &Request) -> Result<(), Response> {
        for name in request.headers("host").map(name_in) {
            // No stranger can make these resolve to this machine.
            let is_local = !name.contains('.') || name.ends_with(".localhost");
            let is_address = name.parse::<IpAddr>().is_ok();
            if !(self.takes_any || is_local || is_address || self.allowed.contains(&name)) {
                return Err(refuse(format!(
                    "This page is not served under the name {name}. If the name is yours, add --allow-host {name}."
                )));
            }
        }
        self.check_origin(request)
    }

    /// Refuses only a request that says that it comes from a foreign page.
    pub fn check_origin(&self, request: &Request) -> Result<(), Response> {
        for origin in request.headers("origin") {
            let host = origin.split_once("://").map_or("", |(_, host)| host);
            let is_own = request.headers("host").any(|own| own.eq_ignore_ascii_case(host));
            // A proxy may put our address into `Host`.
            let is_allowed = self.allowed.contains(&name_in(host));
            if host.is_empty() || !(is_own || is_allowed) {
                return Err(refuse(format!(
                    "Requests from the page at {origin} are refused. If it is this page behind a proxy, give its \
                     name to --allow-host."
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::http::tests::read;

    fn serves(listens_at: &str, allowed: &[&str], headers: &str) -> bool {
        let allowed: Vec<_> = allowed.iter().map(|name| host_name(name).unwrap()).collect();
        let request = read(format!("GET / HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).unwrap();
        Hosts::new(listens_at.parse().unwrap(), &allowed).check(&request).is_ok()
    }

    #[test]
    fn on_loopback_a_public_name_must_be_allowed() {
        for host in ["127.0.0.1:80", "[::1]:80", "LOCALHOST.", "a.localhost:1", "laptop:3000"] {
            assert!(serves("127.0.0.1:80", &[], &format!("Host: {host}")), "{host}");
        }
        for host in ["a.example", "localhost.example:80", "127.0.0.1.example"] {
            assert!(!serves("127.0.0.1:80", &[], &format!("Host: {host}")), "{host}");
            assert!(!serves("0.0.0.0:80", &["b.example"], &format!("Host: {host}")), "{host}");
            assert!(serves("0.0.0.0:80", &[], &format!("Host: {host}")), "{host}");
        }
        assert!(serves("[::1]:80", &["A.example"], "host: a.EXAMPLE.:80"));
        assert!(host_name("http://a.example").is_err());
    }

    #[test]
    fn a_foreign_origin_is_refused_at_every_address() {
        for address in ["127.0.0.1:80", "0.0.0.0:80"] {
            let from = |origin: &str, allowed: &[&str]| {
                serves(address, allowed, &format!("Host: localhost:80\r\nOrigin: {origin}"))
            };
            assert!(from("http://localhost:80", &[]));
            for origin in ["http://localhost:81", "https://a.example", "null", ""] {
                assert!(!from(origin, &[]), "{origin}");
            }
            assert!(from("https://a.example", &["a.example"]));
        }
    }
}
