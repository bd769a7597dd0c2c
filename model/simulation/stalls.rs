//! Runs in which all disks stall at once, as on shared storage, and the check that a stall costs nothing once it is over.
//!
//! Other runs only have to recover in the end. Here nothing else is in the way, so each request has a deadline.

use std::time::Duration;

use fastrand::Rng;

use super::Failure;
use super::faults::{Fault, Planned, REST};
use super::scenario::{Load, Machine, Network, Scenario, Time, Uses, magnitude};
use super::world::World;
use crate::config::sample::TOLERANT_TIMING;
use crate::model::lab::chaos::plan::{File, FileMember};

/// The time at which the first primary serves.
const BEGINS: Time = Duration::from_secs(2);

/// The longest time that a request may take without a fault, or after the end of a stall.
const MAX_DELAY: Duration = Duration::from_secs(1);

impl Scenario {
    pub fn is_stall(seed: u64) -> bool {
        seed % 30 == 24
    }

    /// Keeps the keys and the segments of this scenario, and draws all else anew. Some time after the stall, one member
    /// fails for good.
    pub(super) fn into_stall(self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x0005_7a11);
        let size = random.choice([3, 3, 5]).unwrap_or(3);
        let member = |number: u16| FileMember {
            name: format!("n{number}"),
            leader: Some(7000 + number),
            acceptor: Some(8000 + number),
        };
        let members: Vec<FileMember> = (1..=size).map(member).collect();
        let mtu = self.network.mtu;
        let delay = Duration::from_micros(magnitude(random, 20, 2_000));
        let timing = if random.bool() { TOLERANT_TIMING } else { "" };
        let settings = format!("[timing]\n{timing}[network]\ndatagram = {mtu}\n");

        let lasts = Duration::from_millis(random.u64(200..6_000));
        let stall = Planned { at: BEGINS, lasts, fault: Fault::Stall };
        let calm = BEGINS + lasts + REST + REST.mul_f64(random.f64());
        let victim = random.usize(..members.len());
        let failure = match random.bool() {
            true => Fault::Power(vec![victim]),
            false => Fault::cut_off(random, victim, members.len()),
        };
        let failure = Planned::until_served(failure, calm);
        Scenario {
            machines: members.iter().map(|_| Machine::draw(random, 5_000)).collect(),
            gaps: vec![0; members.len()],
            file: File { members, quorums: None, settings, ..self.file },
            network: Network { delay, jitter: delay, mtu, ..Network::default() },
            load: load(random),
            uses: Uses {
                keys: self.uses.keys,
                plain_store: true,
                deadlines: true,
                ..Uses::default()
            },
            faults: vec![stall, failure],
            calm,
            backups: None,
            has_stranger: false,
            past: 0,
            ..self
        }
    }

    /// Lets all disks stall during some of the cuts, and so in the middle of other faults.
    pub(super) fn with_stalls(mut self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x0057_a115);
        let mut stalls = Vec::new();
        for planned in &self.faults {
            if matches!(planned.fault, Fault::Cut(..)) && random.u8(..5) == 0 {
                stalls.push(Planned { fault: Fault::Stall, ..*planned });
            }
        }
        self.faults.extend(stalls);
        self
    }
}

/// Some clients have no commands left after the stall, so that no further sync shows the disks to be fast again.
fn load(random: &mut Rng) -> Load {
    Load {
        clients: random.usize(1..=3),
        at_once: random.usize(1..=8),
        commands: magnitude(random, 25, 100),
        rest: Duration::from_millis(200),
        keys: 3,
        value: 0,
        locks: false,
    }
}

impl World<'_> {
    /// Checks that no request has waited longer than the faults of its own time explain.
    pub(super) fn check_deadlines(&self) -> Result<(), Failure> {
        if !self.scenario.uses.deadlines {
            return Ok(());
        }
        for exchange in self.clients.iter().flat_map(|client| &client.exchanges) {
            let asked = Duration::from_nanos(exchange.asked);
            let answered = Duration::from_nanos(exchange.answered);
            let faults = self.scenario.faults.iter().filter(|planned| planned.at <= answered);
            let possible = faults.map(|planned| self.service_resumes(planned));
            let late = answered.saturating_sub(possible.fold(asked.max(BEGINS), Time::max));
            if late > MAX_DELAY {
                return Err(Failure::new(format!(
                    "a request from {asked:.3?} was answered at {answered:.3?}, {late:.3?} after the cluster could serve"
                )));
            }
        }
        Ok(())
    }

    /// The time from which this fault no longer keeps the cluster from serving.
    fn service_resumes(&self, planned: &Planned) -> Time {
        if matches!(planned.fault, Fault::Stall) {
            return planned.at + planned.lasts;
        }
        let timing = &self.config.timing;
        let election = timing.election.as_ref().map_or(Duration::ZERO, |range| range.end);
        let resend = timing.resend.as_ref().map_or(Duration::ZERO, |range| range.end);
        // An idle primary that hears nothing takes longest to be replaced.
        let resignation = 2 * (self.config.limits.patience + 2) * resend;
        planned.at + resignation + election
    }
}
