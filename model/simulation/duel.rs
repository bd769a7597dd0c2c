//! Short runs in which primaries are deposed in quick succession, each at an awkward moment.
//!
//! Other runs spend most of their time on heartbeats, and have few elections. But most faults of Paxos show only where
//! a ballot overtakes another one while messages of both are under way.

use std::time::Duration;

use fastrand::Rng;

use super::faults::{Fault, Planned, REST};
use super::moments::Moment;
use super::scenario::{
    Load, Machine, Network, Scenario, Time, Uses, magnitude, settings, with_snapshots,
};
use crate::model::lab::chaos::plan::{File, FileMember};

/// The time at which the first primary has been elected.
const BEGINS: Time = Duration::from_millis(500);
const LASTS: Duration = Duration::from_secs(5);

impl Scenario {
    pub fn is_duel(seed: u64) -> bool {
        seed % 6 == 1
    }

    /// Keeps the segments, queues and keys of this scenario, and draws all else anew.
    pub(super) fn into_duel(self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x0000_d0e1);
        let size = random.choice([3, 3, 3, 5]).unwrap_or(3);
        let member = |number: u16| FileMember {
            name: format!("n{number}"),
            leader: Some(7000 + number),
            acceptor: Some(8000 + number),
        };
        let members: Vec<FileMember> = (1..=size).map(member).collect();
        let network = network(random, self.network);
        let settings = settings(random, &network);
        let settings = with_snapshots(self.seed, settings);
        Scenario {
            machines: members.iter().map(|_| Machine::draw(random, 5_000)).collect(),
            gaps: vec![0; members.len()],
            backups: (random.u8(..3) == 0).then_some(members.len()),
            faults: faults(random, members.len()),
            file: File { members, quorums: None, settings, ..self.file },
            calm: BEGINS + LASTS + REST,
            load: load(random),
            uses: Uses { bursts: false, ..self.uses },
            has_stranger: false,
            past: 0,
            network,
            ..self
        }
    }
}

/// A fast network, in which some datagrams arrive after several elections.
fn network(random: &mut Rng, network: Network) -> Network {
    let delay = Duration::from_micros(magnitude(random, 200, 8_000));
    let (lost, late) = (random.u32(..50), random.u32(..300));
    Network { delay, jitter: delay * 2, lost, late, spoiled: 0, ..network }
}

/// Few keys and small values, all the time.
fn load(random: &mut Rng) -> Load {
    Load {
        clients: random.usize(2..=4),
        at_once: random.usize(1..=3),
        commands: 150,
        rest: Duration::from_millis(random.u64(20..100)),
        keys: random.u64(1..=3),
        value: 0,
        locks: random.bool(),
    }
}

/// Each fault lasts for about one election, and the next one does not wait for its end.
fn faults(random: &mut Rng, members: usize) -> Vec<Planned> {
    use Moment::{Campaign, Choice, Election, Promise, Proposal, Read};
    let (mut all, mut at) = (Vec::new(), BEGINS);
    while at < BEGINS + LASTS {
        let fault = match random.u8(..8) {
            0 => Fault::Kill(0, random.usize(..4)),
            1 => Fault::Power(Vec::new()),
            2 | 3 => Fault::Pause(0),
            _ => Fault::Cut(Vec::new(), 100),
        };
        let moments = [Proposal, Proposal, Proposal, Read, Choice, Election, Campaign, Promise];
        let fault = match random.choice(moments).filter(|_| random.u8(..5) > 0) {
            Some(moment) => Fault::At(moment, Box::new(fault)),
            None => Fault::cut(random, members),
        };
        all.push(Planned { at, lasts: Duration::from_millis(random.u64(150..600)), fault });
        at += Duration::from_millis(random.u64(100..500));
    }
    all
}
