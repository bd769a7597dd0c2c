//! Keeps the state of a role (a leader or an acceptor) for the preflight checks that precede a change of membership.
//!
//! Before an operator's tool adds or moves a member, it checks that all roles can reach the new addresses. The tool
//! asks each role to send a **probe** (a test message) there, and then asks the new member which roles' probes it has
//! received. The [messages](crate::wire::trial) call such a check a **trial**.

use std::time::{Duration, Instant};

use synod_paxos::{Invariants, holds};

use crate::bounded::BoundedQueue;
use crate::membership::party::Party;

/// How long one preflight check (of the addresses of a new member) runs before another may replace it. Two concurrent
/// checks thus take turns.
const MIN_TURN: Duration = Duration::from_millis(500);

/// A preflight check (of the addresses of a new member) ends if no request for it has arrived for this long. Otherwise
/// the transport would keep resolving the tested host names for ever.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of addresses that are tested before a change of membership. The test concerns one member, which
/// has one address for its leader and one for its acceptor.
const MAX_ADDRESSES: usize = 2;

/// The maximum number of received probes (messages that test connectivity) to remember. This is enough for two from
/// each leader and acceptor of the largest cluster.
const MAX_PROBES: usize = 512;

/// A role's state for the preflight checks that precede a change of membership: the addresses to which it sends probes
/// (test messages), and the probes that it has received.
#[derive(Debug)]
pub struct Trials {
    targets: Option<Targets>,
    /// The received test messages, each as the id of its preflight check and the name of its sender.
    probes: BoundedQueue<(u64, String)>,
}

impl Default for Trials {
    fn default() -> Self {
        Trials { targets: None, probes: BoundedQueue::new(MAX_PROBES) }
    }
}

/// The addresses whose reachability is being tested before a change of membership.
#[derive(Debug)]
struct Targets {
    addresses: Vec<String>,
    /// The ids under which the transport sends to these addresses.
    parties: Vec<Party>,
    first_request: Instant,
    last_request: Instant,
}

impl Trials {
    /// Handles a request to test whether `addresses` are reachable, and returns the ids to which test messages must be
    /// sent. Returns no ids if a test of other addresses has only just begun, or if the number of addresses is invalid.
    ///
    /// If the addresses are new, calls `register`, which must give them to the transport and return their ids.
    pub fn on_ask(
        &mut self,
        addresses: &[String],
        now: Instant,
        register: impl FnOnce() -> Vec<Party>,
    ) -> Vec<Party> {
        if let Some(targets) = &mut self.targets {
            if targets.addresses == addresses {
                targets.last_request = now;
                return targets.parties.clone();
            }
            if now < targets.first_request + MIN_TURN {
                return Vec::new();
            }
        }
        if addresses.is_empty() || addresses.len() > MAX_ADDRESSES {
            return Vec::new();
        }
        let parties = register();
        self.targets = Some(Targets {
            addresses: addresses.to_vec(),
            parties: parties.clone(),
            first_request: now,
            last_request: now,
        });
        parties
    }

    /// Forgets the addresses under test. Call this after a change of membership, which removes them from the transport.
    pub fn on_members(&mut self) {
        self.targets = None;
    }

    /// Ends the current preflight check (of the addresses of a new member) if requests for it have stopped. Returns
    /// true if the check has ended. The caller must then remove the tested addresses from the transport.
    pub fn expire(&mut self, now: Instant) -> bool {
        let expired = self.targets.take_if(|targets| now >= targets.last_request + IDLE_TIMEOUT);
        expired.is_some()
    }

    /// Records that a test message of the preflight check `number` has arrived from `role`.
    pub fn on_probe(&mut self, number: u64, role: String) {
        let probe = (number, role);
        if !self.probes.contains(&probe) {
            self.probes.push_evicting(probe);
        }
    }

    pub fn invariants(&self) -> Invariants {
        let addresses = self.targets.as_ref().map_or(0, |targets| targets.addresses.len());
        holds(addresses <= MAX_ADDRESSES, "too many addresses are on trial")?;
        self.probes.invariants("too many probes are kept")
    }

    /// Returns the names of the roles from which a test message of the preflight check `number` has arrived.
    pub fn reached_by(&self, number: u64) -> Vec<String> {
        let probes = self.probes.iter().filter(|(check, _)| *check == number);
        probes.map(|(_, role)| role.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::LeaderId;

    use super::*;

    #[test]
    fn two_tools_take_turns_and_a_tool_that_is_gone_is_forgotten() {
        let mut trials = Trials::default();
        let start = Instant::now();
        let mut probes = |host: &str, after: Duration| {
            let register = || vec![Party::Leader(LeaderId(0))];
            !trials.on_ask(&[format!("{host}:1")], start + after, register).is_empty()
        };
        assert!(probes("one", Duration::ZERO) && !probes("two", MIN_TURN / 2));
        assert!(probes("one", MIN_TURN) && probes("two", MIN_TURN) && !probes("one", MIN_TURN));
        assert!(
            !trials.expire(start + IDLE_TIMEOUT) && trials.expire(start + MIN_TURN + IDLE_TIMEOUT)
        );
    }

    #[test]
    fn a_probe_counts_only_for_its_own_trial_and_old_ones_make_room() {
        let mut trials = Trials::default();
        for number in (0..=MAX_PROBES as u64).flat_map(|number| [number; 2]) {
            trials.on_probe(number, "n1/leader".to_owned());
        }
        assert_eq!([0, 1].map(|number| trials.reached_by(number).len()), [0, 1]);
    }
}
