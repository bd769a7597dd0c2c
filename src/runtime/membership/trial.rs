//! Tries out what a change of members will depend on, before the change is made.
//!
//! A tool names the new addresses to all roles. Each role looks them up itself, and sends a probe there, from a socket
//! like those of the protocol's messages. The role at the address tells the tool whose probes have arrived. An answer
//! to a probe would prove less: a firewall lets answers through where it drops everything else.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::paxos::AcceptorId;
use crate::runtime::identity::Party;

/// Other addresses replace the ones on trial only after this time, so two tools take turns.
const TURN: Duration = Duration::from_millis(500);

/// Addresses that no tool has named for this time are forgotten, so that their names are not looked up for ever.
const FORGOTTEN: Duration = Duration::from_secs(5);

/// A change names the addresses of one member.
const MOST_ADDRESSES: usize = 2;

/// The number of probes that a role remembers: two of each role in the largest cluster.
const MOST_PROBES: usize = 512;

/// The part of a [`Greeting`](super::Greeting) that belongs to a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trial {
    /// A tool asks for probes to these addresses, and for the role's findings.
    Ask {
        /// The name of the trial, which its probes repeat.
        number: u64,
        addresses: Vec<String>,
    },
    Probe(u64),
    Found(Findings),
}

/// What a role tells a tool that plans a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The name of the trial.
    pub number: u64,
    /// The roles whose probes of this trial have arrived.
    pub reached_by: Vec<String>,
    /// The acceptors that do not answer this leader.
    pub silent: Vec<AcceptorId>,
    /// The size of a leader's state machine.
    pub state: Option<Room>,
    /// The largest state that the role's memory allows, and its free disk.
    pub room: Room,
}

/// Sizes in memory and on disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    pub memory: u64,
    pub disk: u64,
}

impl Room {
    /// The room of a role whose system does not tell.
    pub const UNKNOWN: Room = Room { memory: u64::MAX, disk: u64::MAX };
}

/// The addresses that a role probes, and the probes that have reached it.
#[derive(Debug, Default)]
pub struct Trials {
    tried: Option<Tried>,
    probes: VecDeque<(u64, String)>,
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
            self.probes.truncate(MOST_PROBES - 1);
            self.probes.push_front(probe);
        }
    }

    pub fn reached_by(&self, number: u64) -> Vec<String> {
        self.probes.iter().filter(|(of, _)| *of == number).map(|(_, role)| role.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::paxos::LeaderId;
    use crate::runtime::keys::Access;
    use crate::runtime::membership::Greeting;
    use crate::runtime::wire::{Header, encode_one, open};

    #[test]
    fn a_trial_follows_the_fields_of_0_1_2_and_needs_the_key_of_a_member() {
        let trial = Some(Trial::Ask { number: 1, addresses: vec!["node4:7101".to_owned()] });
        let plain = Greeting { asks: true, ..Greeting::default() };
        for greeting in [plain.clone(), Greeting { trial, ..plain.clone() }] {
            let frame = encode_one(Header::NOBODYS, &greeting).unwrap();
            let frame = open(&frame).unwrap();
            assert_eq!(frame.message::<Greeting>().unwrap(), greeting);
            assert_eq!(codec::take::<Greeting>(&mut frame.body()).unwrap(), plain);
            assert_eq!(Access::Writer.permits(&frame), greeting.trial.is_none());
        }
    }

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
