//! A role's part in [trials](crate::wire::trial).

use std::time::{Duration, Instant};

use crate::bounded::BoundedQueue;
use crate::membership::party::Party;
use crate::paxos::{Invariants, holds};

/// Other addresses replace the ones on trial only after this time, so two tools take turns.
const TURN: Duration = Duration::from_millis(500);

/// Addresses that no tool has named for this time are forgotten, so that their names are not looked up for ever.
const FORGOTTEN: Duration = Duration::from_secs(5);

/// A change names the addresses of one member.
const MOST_ADDRESSES: usize = 2;

/// The number of probes that a role remembers: two of each role in the largest cluster.
const MOST_PROBES: usize = 512;

/// The addresses that a role probes, and the probes that have reached it.
#[derive(Debug)]
pub struct Trials {
    tried: Option<Tried>,
    probes: BoundedQueue<(u64, String)>,
}

impl Default for Trials {
    fn default() -> Self {
        Trials { tried: None, probes: BoundedQueue::new(MOST_PROBES) }
    }
}

#[derive(Debug)]
struct Tried {
    addresses: Vec<String>,
    /// The parties under which the role's transport knows the addresses.
    parties: Vec<Party>,
    since: Instant,
    asked_at: Instant,
}

impl Trials {
    /// The parties to probe for a tool that names these addresses. `place` gives new addresses to the transport.
    pub fn on_ask(
        &mut self,
        addresses: &[String],
        now: Instant,
        place: impl FnOnce() -> Vec<Party>,
    ) -> Vec<Party> {
        match &mut self.tried {
            Some(tried) if tried.addresses == addresses => {
                tried.asked_at = now;
                tried.parties.clone()
            }
            Some(tried) if now < tried.since + TURN => Vec::new(),
            _ if !(1..=MOST_ADDRESSES).contains(&addresses.len()) => Vec::new(),
            _ => {
                let (addresses, parties) = (addresses.to_vec(), place());
                let tried = Tried { addresses, parties, since: now, asked_at: now };
                self.tried.insert(tried).parties.clone()
            }
        }
    }

    /// The transport has got the addresses of an epoch, and has dropped all others.
    pub fn on_members(&mut self) {
        self.tried = None;
    }

    /// Ends a trial that no tool asks for any more. Returns true if its addresses must be taken from the transport.
    pub fn expire(&mut self, now: Instant) -> bool {
        self.tried.take_if(|tried| now >= tried.asked_at + FORGOTTEN).is_some()
    }

    pub fn on_probe(&mut self, number: u64, role: String) {
        let probe = (number, role);
        if !self.probes.contains(&probe) {
            self.probes.push_evicting(probe);
        }
    }

    pub fn invariants(&self) -> Invariants {
        let addresses = self.tried.as_ref().map_or(0, |tried| tried.addresses.len());
        holds(addresses <= MOST_ADDRESSES, "too many addresses are on trial")?;
        self.probes.invariants("too many probes are kept")
    }

    pub fn reached_by(&self, number: u64) -> Vec<String> {
        self.probes.iter().filter(|(of, _)| *of == number).map(|(_, role)| role.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::LeaderId;

    #[test]
    fn two_tools_take_turns_and_a_tool_that_is_gone_is_forgotten() {
        let (mut trials, start) = (Trials::default(), Instant::now());
        let mut probes = |host: &str, after: Duration| {
            let place = || vec![Party::Leader(LeaderId(0))];
            !trials.on_ask(&[format!("{host}:1")], start + after, place).is_empty()
        };
        assert!(probes("one", Duration::ZERO) && !probes("two", TURN / 2));
        assert!(probes("one", TURN) && probes("two", TURN) && !probes("one", TURN));
        assert!(!trials.expire(start + FORGOTTEN) && trials.expire(start + TURN + FORGOTTEN));
    }

    #[test]
    fn a_probe_counts_only_for_its_own_trial_and_old_ones_make_room() {
        let mut trials = Trials::default();
        for number in (0..=MOST_PROBES as u64).flat_map(|number| [number; 2]) {
            trials.on_probe(number, "n1/leader".to_owned());
        }
        assert_eq!([0, 1].map(|number| trials.reached_by(number).len()), [0, 1]);
    }
}
