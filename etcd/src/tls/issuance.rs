//! The policies under which certificates are issued (RFC 5280, 6.1).
//!
//! They matter only if an authority demands that a chain has one. Any policy will do then, so the RFC's tree shrinks to
//! its last level.

use std::collections::BTreeSet;

const ANY_POLICY: &str = "2.5.29.32.0";

/// What a certificate says about policies. Each is named by its identifier.
#[derive(Debug, Default)]
pub struct Issuance {
    pub policies: BTreeSet<String>,
    /// Pairs of the issuer's policy, and one that stands for it below this certificate.
    pub mappings: Vec<(String, String)>,
    /// Each is the number of further certificates after which the rule holds.
    pub demands_policy: Option<u32>,
    pub forbids_mapping: Option<u32>,
    pub forbids_any: Option<u32>,
    /// True if its subject is its issuer, as when an authority changes its key. It is not counted then.
    pub is_self_issued: bool,
}

/// Takes a chain from the holder upwards, without the trusted certificate. Returns false if it lacks a policy that it needs.
pub fn is_valid(chain: &[&Issuance]) -> bool {
    let Some((holder, authorities)) = chain.split_first() else { return true };
    let mut expected = BTreeSet::from([ANY_POLICY]);
    let [mut until_demanded, mut until_no_mapping, mut until_no_any] = [u32::MAX; 3];
    for authority in authorities.iter().rev() {
        if authority.mappings.iter().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY) {
            return false;
        }
        let valid =
            authority.continue_from(&expected, until_no_any > 0 || authority.is_self_issued);
        expected = authority.map(&valid, until_no_mapping > 0);
        let count_down = |left: u32, own: Option<u32>| {
            left.saturating_sub((!authority.is_self_issued).into()).min(own.unwrap_or(u32::MAX))
        };
        until_demanded = count_down(until_demanded, authority.demands_policy);
        until_no_mapping = count_down(until_no_mapping, authority.forbids_mapping);
        until_no_any = count_down(until_no_any, authority.forbids_any);
    }
    let is_demanded = until_demanded <= 1 || holder.demands_policy == Some(0);
    !is_demanded || !holder.continue_from(&expected, until_no_any > 0).is_empty()
}

impl Issuance {
    /// Returns the policies that hold for the chain down to this certificate.
    fn continue_from<'a>(
        &'a self,
        expected: &BTreeSet<&'a str>,
        allows_any: bool,
    ) -> BTreeSet<&'a str> {
        let named = self.policies.iter().map(String::as_str).filter(|it| *it != ANY_POLICY);
        let mut valid: BTreeSet<&str> =
            named.filter(|it| expected.contains(it) || expected.contains(ANY_POLICY)).collect();
        if allows_any && self.policies.contains(ANY_POLICY) {
            valid.extend(expected);
        }
        valid
    }

    /// Returns what the next certificate must name to continue one of these policies.
    fn map<'a>(&'a self, valid: &BTreeSet<&'a str>, allows_mapping: bool) -> BTreeSet<&'a str> {
        let mut expected = valid.clone();
        for (from, _) in &self.mappings {
            expected.remove(from.as_str());
        }
        for (from, to) in &self.mappings {
            if allows_mapping && (valid.contains(from.as_str()) || valid.contains(ANY_POLICY)) {
                expected.insert(to);
            }
        }
        expected
    }
}
