//! Finds a path from a holder's certificate to a trusted one.
//!
//! It has the rules of Go, so that those who get in at etcd get in here, and no others. The crate webpki has the rules of
//! the web, and differs in both directions.

use std::time::Duration;

use tokio_rustls::rustls::pki_types::UnixTime;

use super::issuance;
use super::x509::{Certificate, date};

/// Anybody can show certificates that lead to each other in many ways.
const MAX_SIGNATURES: u32 = 100;
/// Of names with constraints, in one path. Go has the same limit.
const MAX_COMPARISONS: usize = 250_000;

/// For what, and when, a certificate is shown.
#[derive(Clone, Copy)]
pub struct Usage {
    pub is_of_client: bool,
    pub now: UnixTime,
}

impl Usage {
    pub fn check(self, certificate: &Certificate) -> Result<(), String> {
        let now = Duration::from_secs(self.now.as_secs());
        if now < certificate.not_before {
            Err(format!("{certificate} is not valid before {}", date(certificate.not_before)))
        } else if now > certificate.not_after {
            Err(format!("{certificate} has expired at {}", date(certificate.not_after)))
        } else if self.is_of_client && !certificate.is_for_clients {
            Err(format!("{certificate} lacks clientAuth in its extended key usage"))
        } else if !self.is_of_client && !certificate.is_for_servers {
            Err(format!("{certificate} lacks serverAuth in its extended key usage"))
        } else if certificate.has_unknown_restriction {
            Err(format!("{certificate} has a critical extension that is not known"))
        } else {
            Ok(())
        }
    }

    /// Checks a path whose signatures are right. It leads from the holder to a trusted certificate.
    pub fn check_path(self, path: &[&Certificate]) -> Result<(), String> {
        let last = path.len() - 1;
        for (place, issuer) in path.iter().enumerate().skip(1) {
            // Version 1 has no extensions that could tell an authority from a holder.
            if !(issuer.may_sign || (issuer.is_version_1 && place == last)) {
                return Err(format!(
                    "{issuer} has signed another, but is not that of an authority"
                ));
            }
            let between = place - 1;
            if issuer.max_path.is_some_and(|max| between > max as usize) {
                return Err(format!("{issuer} allows fewer than {between} authorities below it"));
            }
            self.check(issuer)?;
        }
        check_names(path)?;
        let policies: Vec<_> = path[..last].iter().map(|it| &it.issuance).collect();
        if !issuance::is_valid(&policies) {
            return Err(format!("{} lacks a policy that its authorities demand", path[0]));
        }
        Ok(())
    }
}

/// Checks the constraints of each authority, from the trusted one downwards.
fn check_names(path: &[&Certificate]) -> Result<(), String> {
    let mut comparisons = 0;
    for (place, issuer) in path.iter().enumerate().rev() {
        for below in &path[..place] {
            comparisons += issuer.constraints.count() * below.names.count();
            if comparisons > MAX_COMPARISONS {
                return Err(format!("{issuer} has too many constraints for the names of {below}"));
            }
            if let Some(name) = issuer.constraints.violation(&below.names) {
                return Err(format!("{issuer} does not allow the name {name:.100?} in {below}"));
            }
        }
    }
    Ok(())
}

/// Tries the paths from the first certificate of `shown` until `check` accepts one. Otherwise it returns the last refusal,
/// or `None` if no path leads to a trusted certificate.
pub fn find(
    shown: &[Certificate],
    trusted: &[Certificate],
    check: &dyn Fn(&[&Certificate]) -> Result<(), String>,
) -> Result<(), Option<String>> {
    let path = vec![&shown[0]];
    let mut search = Search { shown, trusted, check, path, signatures: 0, refusal: None };
    if search.extend() { Ok(()) } else { Err(search.refusal) }
}

struct Search<'a> {
    shown: &'a [Certificate],
    trusted: &'a [Certificate],
    check: &'a dyn Fn(&[&Certificate]) -> Result<(), String>,
    path: Vec<&'a Certificate>,
    signatures: u32,
    refusal: Option<String>,
}

impl Search<'_> {
    /// Returns true once a path is accepted. A refusal does not end it, because a renewed authority may follow an expired one.
    fn extend(&mut self) -> bool {
        let last = self.path[self.path.len() - 1];
        let trusted = self.trusted.iter().map(|issuer| (issuer, true));
        for (issuer, is_trusted) in trusted.chain(self.shown.iter().map(|issuer| (issuer, false))) {
            if issuer.subject != last.issuer || self.path.iter().any(|it| it.is_twin_of(issuer)) {
                continue;
            }
            if self.signatures == MAX_SIGNATURES {
                return false;
            }
            self.signatures += 1;
            if !last.is_signed_by(issuer) {
                continue;
            }
            self.path.push(issuer);
            if is_trusted {
                match (self.check)(&self.path) {
                    Ok(()) => return true,
                    Err(why) => self.refusal = Some(why),
                }
            } else if self.extend() {
                return true;
            }
            self.path.pop();
        }
        false
    }
}
